"""Models that are served: the log of their predictions, FastAPI, and the Open Inference Protocol."""

import asyncio
import http.server
import json
import subprocess
import sys
import threading
from collections.abc import Iterator

import numpy as np
import pandas as pd
import polars as pl
import pyarrow as pa
import pytest
from program import ROOT, Lineate, binary, environment
from trained import check_example

import lineate
from lineate.inference import Transformer

START = pd.Timestamp("2024-01-01", tz="UTC")
VIEW = lineate.View("spend", lineate.Entity("user", {"k": "int64"}), {"amount": "float64", "visits": "int64"})
SERVICE = lineate.Service("s", [VIEW])


@pytest.fixture
def store(opened) -> lineate.Store:
    """A store with features of two users, and two versions of a model."""
    opened.apply(VIEW, SERVICE, quiet=True)
    rows = [{"k": 1, "amount": 1.5, "visits": 3}, {"k": 2, "amount": 2.5, "visits": None}]
    opened.push(VIEW, [{"event_timestamp": START, **row} for row in rows])
    for content in (b"1", b"2"):
        opened.register_model("churn", {"weights": content})
    opened.promote("churn@v1", "production")
    return opened


def test_one_command_shows_the_model_and_the_values_behind_a_prediction(store, tmp_path):
    log = store.log_predictions("churn@production")
    features = store.get(SERVICE, [{"k": 1}, {"k": np.int64(2)}])
    first, second = log.add(features, np.array([0.25, 0.5]))
    assert log.flush(60) and log.left_out == 0
    place = Lineate(tmp_path, ("--addr", store.address))
    found = place.json("sql", f"SELECT * FROM churn_predictions WHERE prediction_id = '{second}'")
    expected = {"model": "main/churn@v1", "output": 0.5, "k": 2, "spend_amount": 2.5, "spend_visits": None}
    assert {name: found.get(name) for name in expected} == expected
    table = store.sql("SELECT prediction_id, as_of, output FROM churn_predictions ORDER BY output")
    frame = table.to_pandas()
    assert frame["prediction_id"].tolist() == [first, second]
    assert set(frame["as_of"]) == {features.as_of}
    assert "prediction_id" in table._repr_html_()


def test_a_log_grows_with_its_service(store):
    old, new = (store.log_predictions("churn") for _ in range(2))
    features = store.get(SERVICE, {"k": 1})
    assert old.add(features, 0.1) != [None] and old.flush(60)
    more = lineate.View("age", VIEW.entity, {"years": "int64"})
    store.apply(more, lineate.Service("s", [VIEW, more]), quiet=True, yes=True)
    new.add(store.get("s", {"k": 1}), 0.2)
    assert new.flush(60)
    # It does not know the new column yet.
    old.add(features, 0.3)
    store.close()
    assert (old.left_out, new.left_out) == (0, 0)


def outputs(store: lineate.Store, columns: str = "output", model: str = "churn") -> pd.DataFrame:
    """What a log has, in the order of the predictions."""
    return store.sql(f"SELECT {columns} FROM {model}_predictions ORDER BY prediction_id").to_pandas()


def test_what_a_request_has_beside_the_keys_is_logged(store):
    risk = lineate.Service("risk", [VIEW], request={"paid": "float64"}, on_demand={"ratio": "paid / spend__amount"})
    store.apply(risk, quiet=True)
    log = store.log_predictions("churn")
    # Web services often have text only.
    for number, entity in enumerate([{"k": 1, "paid": 3.0}, {"k": "1", "paid": "4.5"}]):
        log.add(store.get(risk, entity), 0.5, ids=[str(number)])
    assert log.flush(60) and log.left_out == 0
    assert outputs(store, "k, paid, ratio").values.tolist() == [[1, 3.0, 2.0], [1, 4.5, 3.0]]


def test_a_column_whose_type_changes_keeps_its_values(store, caplog):
    log = store.log_predictions("churn")
    log.add(store.get("s", {"k": 1}), 0.5, ids=["1"])
    assert log.flush(60)
    words = lineate.View("words", VIEW.entity, {"amount": "string"})
    store.apply(words, lineate.Service("s", [words.use(alias="spend")]), quiet=True, yes=True)
    store.push(words, {"event_timestamp": START, "k": 1, "amount": "much"})
    log.add(store.get("s", {"k": 1}), 0.25, ids=["2"])
    named = store.log_predictions("churn", output="string")
    named.add(store.get("s", {"k": 1}), "stays", ids=["3"])
    assert log.flush(60) and named.flush(60)
    found = outputs(store, "output, output_string, spend_amount, spend_amount_string")
    expected = [[0.5, None, 1.5, None], [0.25, None, None, "much"], [None, "stays", None, "much"]]
    assert found.astype(object).where(found.notna(), None).values.tolist() == expected
    assert "`output_string`" in caplog.text and "`spend_amount_string`" in caplog.text


def test_what_cannot_be_logged_is_said_at_once(store):
    other = lineate.View("other_predictions", VIEW.entity, {"x": "int64"})
    store.apply(other, quiet=True)
    store.register_model("other")
    with pytest.raises(lineate.AlreadyExistsError, match="other_predictions"):
        store.log_predictions("other")
    with pytest.raises(lineate.InvalidError, match="number"):
        store.log_predictions("churn", output="number")
    with pytest.raises(lineate.WrongTypeError, match="what `store.get` returned"):
        store.log_predictions("churn").add({"k": 1}, 0.5)


FORKING = """
import os, signal, sys, threading
import lineate

with lineate.connect(sys.argv[1]) as store:
    log = store.log_predictions("churn")
    features = store.get("s", {"k": 1})
    # The first prediction is being written during the fork.
    table, may_write = log._writer.table, threading.Event()
    write = table.write
    table.write = lambda *rows: may_write.wait() and write(*rows)
    log.add(features, 0.5)
    fork = os.fork()
    signal.alarm(60)
    may_write.set()
    if not fork:
        log.flush()
        log.add(features, 0.25)
        log.close()
        os._exit(log.left_out)
    assert os.waitpid(fork, 0)[1] == 0
    log.add(features, 0.75)
"""


def test_a_fork_and_its_parent_log_their_own_predictions(store):
    variables = environment(PYTHONPATH=str(ROOT / "python"))
    command = [sys.executable, "-c", FORKING, store.address]
    ended = subprocess.run(command, env=variables, capture_output=True, check=False)
    assert ended.returncode == 0, ended.stderr.decode()
    assert sorted(outputs(store)["output"]) == [0.25, 0.5, 0.75]


def test_predictions_of_every_library_are_logged(store):
    log, features = store.log_predictions("churn"), store.get(SERVICE, [{"k": 1}, {"k": 2}])
    values = [0.25, 0.5]
    forms = [values, np.array(values), np.array([values]).T, pd.Series(values), pl.Series(values), pa.array(values)]
    for form in [*forms, pa.chunked_array([values])]:
        assert None not in log.add(features, form)
    assert log.flush(60) and log.left_out == 0
    assert sorted(outputs(store)["output"]) == sorted(values * 7)
    with pytest.raises(lineate.WrongTypeError):
        log.add(features, [0.25, "much"])


@pytest.mark.parametrize("output", [None, "struct<label:string,top_score:float64>"])
def test_the_fields_of_a_prediction_may_have_capitals_and_punctuation(store, output):
    log = store.log_predictions("churn", output=output)
    log.add(store.get(SERVICE, {"k": 1}), [{"Label": "stays", "top-score": 0.5}])
    assert log.flush(60) and log.left_out == 0
    logged = store.history(log.view).to_arrow(columns=["output"]).to_pylist()
    assert logged == [{"output": {"label": "stays", "top_score": 0.5}}]


def test_what_waits_is_limited_and_sampled_and_written_at_the_end(store):
    log = store.log_predictions("churn", sample=0.5, most_waiting=600)
    features = store.get(SERVICE, [{"k": 1}] * 1_000)
    kept = [one for one in log.add(features, [1] * 1_000) if one]
    assert 300 < len(kept) <= 600
    log.close()
    assert store.sql("SELECT count(*) AS n FROM churn_predictions").to_arrow()["n"].to_pylist() == [len(kept)]
    full = store.log_predictions("churn", most_waiting=10)
    assert full.add(features, [1] * 1_000) == [None] * 1_000 and full.left_out == 1_000
    with pytest.raises(lineate.InvalidError, match="2 predictions for 1000"):
        full.add(features, [1, 2])
    with pytest.raises(lineate.NotFoundError, match="none"):
        store.log_predictions("none")


async def asked(app, method: str, path: str, body: bytes = b"", query: str = "") -> tuple[int, dict]:
    """The answer of an ASGI application."""
    sent: list[dict] = []

    async def receive() -> dict:
        return {"type": "http.request", "body": body}

    async def send(message: dict) -> None:
        sent.append(message)

    scope = {"type": "http", "asgi": {"version": "3.0"}, "http_version": "1.1", "scheme": "http", "root_path": ""}
    scope |= {"method": method, "path": path, "raw_path": path.encode(), "query_string": query.encode()}
    scope |= {"headers": [], "client": ("127.0.0.1", 1), "server": ("127.0.0.1", 80)}
    await app(scope, receive, send)
    return sent[0]["status"], json.loads(b"".join(message.get("body", b"") for message in sent[1:]))


@pytest.fixture
def predictor() -> Iterator[str]:
    """A model that adds up its features, one row after the other."""

    class Model(http.server.BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            (tensor,) = json.loads(self.rfile.read(int(self.headers["content-length"])))["inputs"]
            sums = np.array(tensor["data"]).reshape(tensor["shape"]).sum(axis=1).tolist()
            output = {"name": "sum", "shape": [len(sums)], "datatype": "FP64", "data": sums}
            body = json.dumps({"model_name": "model", "outputs": [output]}).encode()
            self.send_response(200)
            self.send_header("content-length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, *_: object) -> None:
            pass

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Model) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"127.0.0.1:{server.server_port}"
        server.shutdown()


def test_an_inference_request_with_keys_reaches_the_model_with_features(store, predictor):
    keys = {"inputs": [{"name": "k", "shape": [2], "datatype": "INT64", "data": [1, 2]}]}
    log = store.log_predictions("churn@v2")
    app = Transformer(store, "s", predictor=predictor, missing=0, log=log)

    def infer(app: Transformer) -> tuple[int, dict]:
        return asyncio.run(asked(app, "POST", "/v2/models/model/infer", json.dumps(keys).encode()))

    status, answer = infer(app)
    assert (status, answer["outputs"][0]["data"]) == (200, [4.5, 2.5])
    assert log.flush(60)
    logged = store.sql("SELECT prediction_id, output FROM churn_predictions ORDER BY output DESC").to_pandas()
    assert logged["prediction_id"].tolist() == answer["parameters"]["prediction_ids"]
    _, strict = infer(Transformer(store, "s", predictor=predictor, missing=0, log=log, ids_as_output=True))
    log.close()
    outputs = store.sql("SELECT prediction_id, output FROM churn_predictions").to_pandas().set_index("prediction_id")
    assert outputs["output"][strict["outputs"][1]["data"]].tolist() == [4.5, 2.5] and "parameters" not in strict
    (tensor,) = infer(Transformer(store, "s", missing=-1))[1]["outputs"]
    assert (tensor["shape"], tensor["data"]) == ([2, 2], [1.5, 3, 2.5, -1])
    _, visits = infer(Transformer(store, "s", matrix=None, missing=0.0))[1]["outputs"]
    assert (visits["datatype"], json.dumps(visits["data"])) == ("INT64", "[3, 0]")
    assert infer(Transformer(store, "s", matrix=None, missing=0.5))[0] == 400
    status, answer = infer(Transformer(store, "s"))
    assert status == 400 and "spend__visits" in answer["error"]
    assert infer(Transformer(store, "t"))[0] == 404
    assert asyncio.run(asked(app, "GET", "/v2/health/ready"))[0] == 200


def test_predictions_of_every_type_are_logged(store, monkeypatch):
    keys = {"inputs": [{"name": "k", "data": [1, 2]}]}
    tensors = {
        "text": ({"datatype": "BYTES", "shape": [2], "data": ["stays", "leaves"]}, ["stays", "leaves"]),
        "flag": ({"datatype": "BOOL", "shape": [2, 1], "data": [True, False]}, [True, False]),
        "share": ({"datatype": "FP32", "shape": [2], "data": [1, 0]}, [1.0, 0.0]),
        "shares": ({"datatype": "FP64", "shape": [2, 2], "data": [1, 0, 0.5, 0.5]}, [[1.0, 0.0], [0.5, 0.5]]),
    }
    for name, (tensor, expected) in tensors.items():
        store.register_model(name)
        log = store.log_predictions(name, output=None)
        app = Transformer(store, "s", predictor="model", missing=0, log=log)
        monkeypatch.setattr(app, "_predict", lambda request, tensor=tensor: {"outputs": [tensor]})
        ids = app.infer(keys)["parameters"]["prediction_ids"]
        assert log.flush(60) and log.left_out == 0
        found = store.sql(f"SELECT prediction_id, output FROM {name}_predictions").to_arrow().to_pylist()
        logged = {row["prediction_id"]: row["output"] for row in found}
        assert [logged[one] for one in ids] == expected
    # An answer without a value for each entity reaches the caller, too.
    monkeypatch.setattr(app, "_predict", lambda request: {"outputs": [{"datatype": "FP64", "data": [1.0]}]})
    assert app.infer(keys) == {"outputs": [{"datatype": "FP64", "data": [1.0]}]}


@pytest.mark.long
def test_the_example_with_fastapi_serves_the_example_model(tmp_path, monkeypatch):
    examples = ROOT / "examples/python"
    check_example(sys.executable, "scikit_learn", tmp_path)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("LINEATE_BIN", str(binary()))
    monkeypatch.syspath_prepend(examples)
    import serve_fastapi

    status, answer = asyncio.run(asked(serve_fastapi.app, "GET", "/customers/7", query="at=2024-06-01T00:00:00Z"))
    assert status == 200 and 0 <= answer["chance"] <= 1, answer
    serve_fastapi.log.close()
    ids = serve_fastapi.store.sql("SELECT prediction_id FROM loyalty_scikit_learn_predictions").to_arrow()
    assert ids["prediction_id"].to_pylist() == [answer["prediction_id"]]
    serve_fastapi.store.close()
