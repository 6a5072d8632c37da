"""Features in front of a model that speaks the Open Inference Protocol.

A request has the keys of entities instead of features. The features are looked up, and sent to the model (a transformer
of KServe), or returned (a step in a pipeline of Seldon):

python -m lineate.inference --service sales_model --log churn@production
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import json
import logging
import math
import urllib.error
import urllib.request
from collections.abc import Awaitable, Callable, Mapping
from typing import Any

import pyarrow as pa

from .errors import (
    InvalidError,
    LineateError,
    NotFoundError,
    PermissionDeniedError,
    ResourceExhaustedError,
    TooManyEntitiesError,
    UnavailableError,
)
from .features import Features
from .predictions import PredictionLog
from .rows import without_extensions
from .store import Store, connect

_BODY_BYTES = 16 * 1024 * 1024
_PREDICTOR_TIMEOUT_S = 30
_STATUSES: tuple[tuple[type[LineateError], int], ...] = (
    (NotFoundError, 404),
    (InvalidError, 400),
    (TooManyEntitiesError, 413),
    (ResourceExhaustedError, 429),
    (UnavailableError, 503),
)
_DATATYPES = (
    (pa.types.is_boolean, "BOOL"),
    (pa.types.is_int32, "INT32"),
    (pa.types.is_uint64, "UINT64"),
    (pa.types.is_integer, "INT64"),
    (pa.types.is_float32, "FP32"),
    (pa.types.is_floating, "FP64"),
    (pa.types.is_string, "BYTES"),
)
_FLOATS = ("FP16", "FP32", "FP64", "BF16")
Message = dict[str, Any]

_log = logging.getLogger("lineate")


class Transformer:
    """Looks up the features of a service for each inference. It is an ASGI application, so `uvicorn` serves it."""

    def __init__(
        self,
        store: Store,
        service: str,
        *,
        name: str = "model",
        predictor: str | None = None,
        matrix: str | None = "input-0",
        missing: float | None = None,
        log: PredictionLog | None = None,
        ids_as_output: bool = False,
    ) -> None:
        """`predictor` is the `HOST:PORT` of the model, which has the same `name` there. Without one, the answer has the
        features.

        All features go as one tensor that is called `matrix`, or each as its own if that is None. The protocol has no
        nulls: `missing` takes their place. Without it, they are refused. `log` keeps the first output of each answer, of
        any type if it was made with `output=None`. The answer has their ids as a list in the parameter `prediction_ids`.
        The protocol allows no lists there, so strict clients need `ids_as_output`: then they are the output `prediction_id`.
        """
        self._store = store
        self._service = service
        self._name = name
        self._predictor = predictor
        self._matrix = matrix
        self._missing = missing
        self._log = log
        self._ids_as_output = ids_as_output

    def infer(self, request: Mapping[str, Any]) -> Message:
        """Answers an inference request."""
        features = self._store.get(self._service, _keys(request))
        tensors = self._tensors(features)
        same = {"id": request["id"]} if "id" in request else {}
        if self._predictor is None:
            return {"model_name": self._name, **same, "outputs": tensors}
        answer = self._predict({**same, "inputs": tensors})
        if self._log and answer.get("outputs"):
            try:
                ids = self._log.add(features, _by_row(answer["outputs"][0], len(features)))
                if self._ids_as_output:
                    tensor = {"name": "prediction_id", "shape": [len(ids)], "datatype": "BYTES"}
                    answer["outputs"] = [*answer["outputs"], {**tensor, "data": [one or "" for one in ids]}]
                else:
                    answer["parameters"] = {**(answer.get("parameters") or {}), "prediction_ids": ids}
            except (LineateError, KeyError, TypeError, ValueError) as error:
                # The caller has to get its answer.
                _log.warning("the predictions of a request are not logged: %s", error)
        return answer

    def _tensors(self, features: Features) -> list[Message]:
        table = without_extensions(features.to_arrow())
        tensors = [self._tensor(name, table[name]) for name in table.column_names]
        if self._matrix is None:
            return tensors
        texts = [tensor["name"] for tensor in tensors if tensor["datatype"] == "BYTES"]
        if texts:
            advice = "send each feature as a tensor of its own, with `matrix=None` or `--matrix ''`"
            raise InvalidError(f"feature `{texts[0]}` is text, which is in no matrix; {advice}")
        rows = zip(*(tensor["data"] for tensor in tensors), strict=True)
        data = [float(value) for row in rows for value in row]
        return [{"name": self._matrix, "shape": [len(features), len(tensors)], "datatype": "FP64", "data": data}]

    def _tensor(self, name: str, column: pa.ChunkedArray) -> Message:
        """A feature as a tensor."""
        datatype = next((datatype for fits, datatype in _DATATYPES if fits(column.type)), None)
        if datatype is None:
            raise InvalidError(f"feature `{name}` is {column.type}, for which the protocol has no tensor")
        data = [self._stand_in(name, datatype) if _is_missing(value) else value for value in column.to_pylist()]
        if None in data:
            raise InvalidError(
                f"feature `{name}` has no value for an entity; `missing` says what the model takes for it"
            )
        return {"name": name, "shape": [len(data)], "datatype": datatype, "data": data}

    def _stand_in(self, name: str, datatype: str) -> Any:
        """The value for a missing one, with the type of its tensor. A matrix has only floats."""
        missing = self._missing
        if self._matrix is not None or datatype in _FLOATS or not isinstance(missing, int | float):
            return missing
        if datatype == "BYTES":
            return f"{missing:g}"
        if not float(missing).is_integer() or (datatype == "BOOL" and missing not in (0, 1)):
            raise InvalidError(f"feature `{name}` has no value for an entity, and {missing} is no {datatype}")
        return bool(missing) if datatype == "BOOL" else int(missing)

    def _predict(self, request: Message) -> Message:
        url = f"http://{self._predictor}/v2/models/{self._name}/infer"
        body = json.dumps(request, allow_nan=False).encode()
        sent = urllib.request.Request(url, body, {"content-type": "application/json"})
        try:
            with urllib.request.urlopen(sent, timeout=_PREDICTOR_TIMEOUT_S) as answer:
                found: Message = json.load(answer)
                return found
        except urllib.error.HTTPError as error:
            kind = InvalidError if error.code < 500 else UnavailableError
            with error:
                reason = error.read(1000).decode(errors="replace")
            raise kind(f"the model refused the features: {reason}") from error
        except OSError as error:
            raise UnavailableError(f"the model at {self._predictor} does not answer: {error}") from error

    def _check_store(self) -> None:
        """Raises unless the store answers this caller."""
        try:
            self._store.views()
        except PermissionDeniedError:
            # The role `serve` lists nothing. A lookup checks access before it misses its keys.
            with contextlib.suppress(InvalidError):
                self._store.get(self._service)

    def _answer(self, method: str, path: str, body: bytes) -> tuple[int, Message]:
        """The status and the answer for a request."""
        model = f"/v2/models/{self._name}"
        if method == "POST" and path == f"{model}/infer":
            try:
                return 200, self.infer(_parsed(body))
            except LineateError as error:
                return next((code for kind, code in _STATUSES if isinstance(error, kind)), 500), {"error": str(error)}
        if method == "GET" and path in ("/v2/health/ready", f"{model}/ready"):
            try:
                self._check_store()
            except LineateError as error:
                return 503, {"name": self._name, "ready": False, "error": str(error)}
            return 200, {"name": self._name, "ready": True}
        answers: dict[str, Message] = {
            "/v2": {"name": "lineate", "version": "2", "extensions": []},
            "/v2/health/live": {"live": True},
            model: {"name": self._name, "platform": "lineate", "inputs": [], "outputs": []},
        }
        if method == "GET" and path in answers:
            return 200, answers[path]
        return 404, {"error": f"there is no {method} {path}; the model is `{self._name}`"}

    async def __call__(
        self,
        scope: Message,
        receive: Callable[[], Awaitable[Message]],
        send: Callable[[Message], Awaitable[None]],
    ) -> None:
        if scope["type"] == "lifespan":
            while (await receive())["type"] != "lifespan.shutdown":
                await send({"type": "lifespan.startup.complete"})
            await send({"type": "lifespan.shutdown.complete"})
            return
        body, has_more = b"", True
        while has_more and len(body) <= _BODY_BYTES:
            message = await receive()
            body, has_more = body + message.get("body", b""), message.get("more_body", False)
        if has_more:
            status, answer = 413, {"error": f"the request is too large; the limit is {_BODY_BYTES} bytes"}
        else:
            status, answer = await asyncio.to_thread(self._answer, scope["method"], scope["path"].rstrip("/"), body)
        headers = [(b"content-type", b"application/json")]
        await send({"type": "http.response.start", "status": status, "headers": headers})
        await send({"type": "http.response.body", "body": json.dumps(answer).encode()})


def _parsed(body: bytes) -> Message:
    try:
        found = json.loads(body)
    except ValueError as error:
        raise InvalidError(f"the request is not JSON: {error}") from error
    if not isinstance(found, dict):
        raise InvalidError("the request is not an object with `inputs`")
    return found


def _keys(request: Mapping[str, Any]) -> dict[str, list[Any]]:
    """The values of each input. They may be nested like its shape."""
    try:
        return {tensor["name"]: _flat(tensor["data"]) for tensor in request["inputs"]}
    except (KeyError, TypeError) as error:
        raise InvalidError(f"each of `inputs` needs a `name` and `data`: {error!r}") from error


def _flat(data: Any) -> list[Any]:
    return [value for part in data for value in _flat(part)] if isinstance(data, list) else [data]


def _by_row(output: Mapping[str, Any], rows: int) -> list[Any]:
    """An output with one value, or a list of them, for each entity."""
    values = _flat(output["data"])
    if output["datatype"] in _FLOATS:
        values = [float(value) for value in values]  # JSON may have 1 for 1.0.
    width = len(values) // rows if rows else 0
    return values if width <= 1 else [values[start : start + width] for start in range(0, len(values), width)]


def _is_missing(value: Any) -> bool:
    """Whether JSON has no number for it."""
    return value is None or (isinstance(value, float) and not math.isfinite(value))


def main() -> None:
    """Serves a transformer. KServe adds the options with an underscore."""
    parser = argparse.ArgumentParser(prog="python -m lineate.inference", description=__doc__)
    parser.add_argument("--service", required=True, help="the features that the model takes")
    parser.add_argument("--log", metavar="MODEL", help="log the predictions of this model, such as churn@production")
    parser.add_argument(
        "--ids-as-output", action="store_true", help="return the ids of logged predictions as a tensor, for strict clients"
    )
    parser.add_argument("--missing", type=float, help="what the model takes for a feature without a value")
    parser.add_argument(
        "--matrix", default="input-0", help="the name of the tensor with all features; if it is empty, each has its own"
    )
    parser.add_argument("--model_name", default="model", help="the name of the model in requests")
    parser.add_argument("--predictor_host", help="HOST:PORT of the model; without it, features are returned")
    parser.add_argument("--http_port", type=int, default=8080)
    chosen, _ = parser.parse_known_args()
    try:
        import uvicorn
    except ImportError:
        raise SystemExit("error: this needs uvicorn: pip install uvicorn") from None
    try:
        store = connect()
        log = store.log_predictions(chosen.log, output=None) if chosen.log else None
    except LineateError as error:
        raise SystemExit(f"error: {error}") from None
    transformer = Transformer(
        store,
        chosen.service,
        name=chosen.model_name,
        predictor=chosen.predictor_host,
        matrix=chosen.matrix or None,
        missing=chosen.missing,
        log=log,
        ids_as_output=chosen.ids_as_output,
    )
    uvicorn.run(transformer, host="0.0.0.0", port=chosen.http_port)


if __name__ == "__main__":
    main()
