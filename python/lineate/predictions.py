"""A log of predictions: which model made each of them, and from which values.

The log is a view with a row for each prediction, so everything that works for a view works for it: queries, exports,
retention and access. The server defines it, and chooses its columns.

Writing never delays the prediction of a lookup. One thread sends what waits, all of it at once. If the process is
killed, what waits is lost. A fork of the process begins with an empty log, which it writes itself.
"""

from __future__ import annotations

import bisect
import logging
import operator
import random
import threading
import time
import uuid
import weakref
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, SupportsFloat

import pyarrow as pa

from . import _columns, _fork, _types, _wire
from ._actions import with_actions
from ._values import plain
from .batch import FeatureBatch
from .definitions import Duration, duration_us
from .errors import InvalidError, UnavailableError, WrongTypeError, unexpected
from .features import Features, _ipc
from .rows import without_extensions

if TYPE_CHECKING:
    from .store import Store

_log = logging.getLogger("lineate")
_METHOD = "Serving.LogPredictionRows"
_REQUEST_ROWS = 10_000
_REQUEST_BYTES = 8 * 1024 * 1024
_REQUEST_ID_BYTES = 255
_EXIT_PATIENCE_S = 10
_UTC_US = pa.timestamp("us", "UTC")


@dataclass(frozen=True)
class _Logged:
    """Predictions of one lookup or batch that are to be written."""

    features: Features | FeatureBatch
    outputs: pa.Array
    ids: Sequence[str]
    request_id: str | None
    kept: Sequence[tuple[int, int]]
    """For each prediction that is written, its position among the entities and among the outputs. Sorted."""

    @property
    def service(self) -> str:
        """The version of the service, with its project if the caller named it."""
        project = self.features._project if isinstance(self.features, Features) else ""
        return "/".join(filter(None, (project, self.features.service)))

    def parts(self) -> Iterator[tuple[pa.Table, pa.Table]]:
        """The `predictions` and the `values` of requests."""
        start = 0
        for values in self._values():
            end = start + values.num_rows
            kept = self.kept[bisect.bisect_left(self.kept, (start,)) : bisect.bisect_left(self.kept, (end,))]
            if kept:
                own = {
                    "prediction_id": pa.array([self.ids[output] for _, output in kept], pa.string()),
                    "output": self.outputs.take([output for _, output in kept]),
                    "as_of": pa.array([self.features.as_of] * len(kept), _UTC_US),
                    "at": pa.array([self.features.at] * len(kept), _UTC_US),
                }
                if self.request_id:
                    own["request_id"] = pa.array([self.request_id] * len(kept), pa.string())
                yield pa.table(own), values.take([row - start for row, _ in kept])
            start = end

    def _values(self) -> Iterator[pa.Table]:
        """What was sent for the entities, and their features."""
        if isinstance(self.features, FeatureBatch):
            yield from (without_extensions(pa.Table.from_batches([rows])) for rows in self.features.batches())
        else:
            tables = (self.features._sent(), without_extensions(self.features.to_arrow()))
            named = (zip(table.column_names, table.columns, strict=True) for table in tables)
            yield pa.table({name: column for columns in named for name, column in columns})

    def __len__(self) -> int:
        return len(self.kept)


class PredictionLog:
    """The predictions of a model. `Store.log_predictions` makes one. Safe to use from several threads.

    What waits is written at the end of the process, except in those of `multiprocessing`: call `close` there.
    """

    def __init__(
        self,
        store: Store,
        model: str,
        output: str | None,
        sample: float,
        retention: Duration | None,
        most_waiting: int,
    ) -> None:
        if not (isinstance(sample, SupportsFloat) and 0 < sample <= 1):
            raise InvalidError(f"the sample is {sample!r}; expected the share of predictions to keep, such as 0.1")
        self._sample = sample
        self._writer = _Writer(_Table(store, model, output, retention), most_waiting)
        # Also at the end of the process.
        self._close = weakref.finalize(self, self._writer.close)

    @property
    def view(self) -> str:
        """The name of the view with the predictions."""
        return self._writer.table.view

    @property
    def model(self) -> str:
        """The version of the model, `project/name@vN`."""
        return self._writer.table.model

    @property
    def left_out(self) -> int:
        """How many predictions could not be written. Those that the sample leaves out do not count."""
        return self._writer.left_out

    def add(
        self,
        features: Features | FeatureBatch,
        outputs: Any,
        *,
        ids: Sequence[str] | None = None,
        rows: Iterable[int] | None = None,
        request_id: str | None = None,
    ) -> list[str | None]:
        """Logs the prediction for each entity of a lookup, and returns their ids. Those that are not kept have None.
        For the result of `get`, it never waits. For that of `get_batch`, it waits until all are written, or raises.

        `outputs` is a list, an array, a column of a data frame, or one value for one entity. `ids` are new UUIDs,
        unless you have others. With `rows`, only the entities at these positions are logged, such as the candidates
        that were shown, and `outputs` and `ids` have one value for each of them. `request_id` is stored with each
        prediction.
        """
        if not isinstance(features, Features | FeatureBatch):
            raise unexpected(features, "what `store.get` returned, or `store.get_batch`")
        if request_id is not None and not isinstance(request_id, str):
            raise unexpected(request_id, "text for `request_id`")
        if request_id and len(request_id.encode()) > _REQUEST_ID_BYTES:
            raise InvalidError(f"the request id is too long; it may have {_REQUEST_ID_BYTES} bytes")
        chosen = range(len(features)) if rows is None else _positions(rows, len(features))
        values = _values(outputs, self._writer.table.output)
        if len(values) != len(chosen) or (ids is not None and len(ids) != len(values)):
            raise InvalidError(f"there are {len(values)} predictions for {len(chosen)} entities; each needs one")
        found = [_new_id() for _ in range(len(values))] if ids is None else list(ids)
        kept = [(row, at) for at, row in enumerate(chosen) if self._sample == 1 or random.random() < self._sample]
        logged = _Logged(features, values, found, request_id, sorted(kept))
        if isinstance(features, FeatureBatch):
            self._writer.write_now(logged)
        elif not self._writer.put(logged):
            kept = []
        written = {at for _, at in kept}
        return [one if at in written else None for at, one in enumerate(found)]

    def flush(self, timeout_s: float | None = None) -> bool:
        """Waits until everything that was added is written. Returns false if that takes longer than `timeout_s`."""
        return self._writer.flush(timeout_s)

    def close(self) -> None:
        """Writes what waits, for ten seconds at most, and takes no more."""
        self._close()

    def __repr__(self) -> str:
        return f"<PredictionLog {self.view} of {self.model}>"


class _Table:
    """The view with the predictions."""

    def __init__(self, store: Store, model: str, output: str | None, retention: Duration | None) -> None:
        self._store = store
        self.output = output and output.replace(" ", "").lower()
        self._warned: set[str] = set()
        self.model = store._client.reference(model.removeprefix("model:"))
        request = _wire.LogPredictionRowsRequest(model=self.model, output_type=self.output)
        if retention:
            request.retention = f"{duration_us(retention)}us"
        # Now, so that the caller sees what is wrong.
        defined = store._client.connection.read(_METHOD, request)
        self.model = defined.model
        self.view: str = defined.view
        self._warn(defined.notices)

    def write(self, service: str, logged: Iterable[_Logged], goes_on: Callable[[], bool]) -> None:
        """Writes predictions with features of one service."""
        # Callers may send their keys with different types.
        groups: dict[tuple[pa.Schema, pa.Schema], list[tuple[pa.Table, pa.Table]]] = {}
        for own, values in (part for one in logged for part in one.parts()):
            groups.setdefault((own.schema, values.schema), []).append((own, values))
        for parts in groups.values():
            own, values = map(pa.concat_tables, zip(*parts, strict=True))
            self.send(service, own, values, goes_on)

    def send(self, service: str, own: pa.Table, values: pa.Table, goes_on: Callable[[], bool]) -> None:
        """Writes predictions in as many requests as they need.

        While no server answers and `goes_on` returns true, a request is repeated with the same position, so that it
        takes effect once.
        """
        if len(own) > _REQUEST_ROWS or (len(own) > 1 and own.nbytes + values.nbytes > _REQUEST_BYTES):
            half = len(own) // 2
            self.send(service, own[:half], values[:half], goes_on)
            self.send(service, own[half:], values[half:], goes_on)
            return
        while True:
            try:
                return self._send_request(service, own, values, goes_on)
            except UnavailableError:
                # If it goes on, what failed came before the predictions were sent, such as opening a session.
                if not goes_on():
                    raise

    def _send_request(self, service: str, own: pa.Table, values: pa.Table, goes_on: Callable[[], bool]) -> None:
        output = self.output or _types.of_arrow(own["output"].type)
        request = _wire.LogPredictionRowsRequest(
            model=self.model, service=service, predictions=_ipc(own), values=_ipc(values), output_type=output
        )
        self._warn(self._store._client.change(_METHOD, request, goes_on=goes_on).notices)

    def _warn(self, notices: Iterable[Any]) -> None:
        for notice in notices:
            is_news = notice.code in ("redefined", "column_renamed", "rows_held")
            if is_news and notice.message not in self._warned:
                self._warned.add(notice.message)
                _log.warning("%s", with_actions(notice.message, notice.actions))


class _Writer:
    """The predictions that wait, and the thread that writes them."""

    def __init__(self, table: _Table, most_waiting: int) -> None:
        self.table = table
        self._most_waiting = most_waiting
        _fork.begin(self)

    def begin(self) -> None:
        """Starts without predictions. Those of another process are written there."""
        self.left_out = 0
        self._changed = threading.Condition()
        self._thread: threading.Thread | None = None
        self._waiting: list[_Logged] = []
        self._rows = 0
        """The predictions that wait or are being written."""
        self._is_closed = False

    def put(self, logged: _Logged) -> bool:
        """Adds predictions to those that wait. Returns false if there are too many."""
        with self._changed:
            self._check_open()
            if self._rows + len(logged) > self._most_waiting:
                self._leave_out(len(logged), f"{self._rows:,} others wait")
                return False
            if len(logged):
                self._waiting.append(logged)
                self._rows += len(logged)
                if self._thread is None:
                    self._thread = threading.Thread(target=self._run, name="lineate-predictions", daemon=True)
                    self._thread.start()
                self._changed.notify_all()
            return True

    def write_now(self, logged: _Logged) -> None:
        """Writes any number of predictions on this thread, with one part of them in memory at a time."""
        self._check_open()
        for own, values in logged.parts():
            self.table.send(logged.service, own, values, goes_on=lambda: False)

    def _check_open(self) -> None:
        if self._is_closed:
            raise InvalidError(f"the log of {self.table.model} is closed")

    def flush(self, timeout_s: float | None) -> bool:
        with self._changed:
            return self._changed.wait_for(lambda: not self._rows, timeout_s)

    def close(self) -> None:
        if not self.flush(_EXIT_PATIENCE_S):
            _log.warning("the server did not take the last %d predictions of %s in time", self._rows, self.table.model)
        with self._changed:
            self._is_closed = True
            self._changed.notify_all()

    def _run(self) -> None:
        while True:
            with self._changed:
                self._changed.wait_for(lambda: self._waiting or self._is_closed)
                taken, self._waiting = self._waiting, []
            if not taken:
                return
            for service in dict.fromkeys(one.service for one in taken):
                self._write(service, [one for one in taken if one.service == service])

    def _write(self, service: str, logged: Sequence[_Logged]) -> None:
        """Writes predictions. While no server answers, it goes on trying until the log is closed."""
        failure: Exception | None = UnavailableError("not written yet")
        if not self._is_closed:
            try:
                self.table.write(service, logged, lambda: not self._is_closed)
                failure = None
            except Exception as error:  # This thread has to go on.
                failure = error
        rows = sum(map(len, logged))
        with self._changed:
            if failure:
                self._leave_out(rows, str(failure))
            self._rows -= rows
            self._changed.notify_all()

    def _leave_out(self, rows: int, why: str) -> None:
        if not self.left_out:
            _log.warning("predictions of %s are not logged: %s", self.table.model, why)
        self.left_out += rows


def _new_id() -> str:
    """A UUID of version 7. It begins with the time, so a governed log need not search old segments for it."""
    milliseconds = f"{time.time_ns() // 1_000_000:012x}"
    after_version = str(uuid.uuid4())[15:]
    return f"{milliseconds[:8]}-{milliseconds[8:]}-7{after_version}"


def _positions(rows: Iterable[int], entities: int) -> Sequence[int]:
    """The positions of some entities, each at most once."""
    try:
        given = list(rows)
        positions = [operator.index(row) for row in given if not isinstance(row, bool)]
    except TypeError:
        raise unexpected(rows, "a list of positions for `rows`") from None
    if len(set(positions)) != len(given) or not all(0 <= row < entities for row in positions):
        raise InvalidError(f"`rows` must be positions of the {entities} entities, from 0, each at most once")
    return positions


def _values(outputs: Any, data_type: str | None) -> pa.Array:
    """Predictions as a column."""
    nan_is_null = type(outputs).__module__.startswith("pandas")
    # Of Polars and of PyArrow. `plain` knows numpy, pandas and PyTorch.
    for method in ("to_list", "to_pylist"):
        if hasattr(outputs, method):
            outputs = getattr(outputs, method)()
    outputs = plain(outputs)
    values = outputs if isinstance(outputs, list | tuple) else [outputs]
    is_list = data_type is None or data_type.startswith(("list<", "vector<"))
    if not is_list and all(isinstance(value, list) and len(value) == 1 for value in values):
        values = [value for (value,) in values]  # A matrix with one column, as many models return it.
    try:
        column = _columns.to_keep(values, nan_is_null=nan_is_null)
        # Only the server can tell what a dictionary or a NaN means for the type.
        is_for_server = data_type and (pa.types.is_struct(column.type) or _columns.has_nan(column))
        return _columns.to_convert(values, nan_is_null=nan_is_null) if is_for_server else column
    except _columns.CONVERSION_ERRORS as error:
        raise WrongTypeError(f"the predictions cannot be read: {error}") from error
