"""The Python package when answers are lost, servers are away, and requests are wrong."""

import socket
import ssl
import threading
import time
from dataclasses import replace
from types import SimpleNamespace

import grpc
import pandas as pd
import pytest
from fake_server import answering
from losing import losing
from program import Lineate, binary, serving

import lineate
from lineate import _wire
from lineate._client import Client
from lineate._connection import Access, Connection, Retry
from lineate._push import Push
from lineate._silence import KEEP_ALIVE
from lineate.definitions import duration_s
from lineate.errors import _from_detail, from_document, lost_connection

START = pd.Timestamp("2024-01-01", tz="UTC")
VIEW = lineate.View("v", lineate.Entity("user", {"k": "int64"}), {"x": "int64"})
SERVICE = lineate.Service("s", [VIEW])


def frame(count: int) -> pd.DataFrame:
    return pd.DataFrame({"k": range(count), "event_timestamp": START, "x": 1})


def dated() -> pd.DataFrame:
    """Measurements as many libraries return them, with their times in an index without a name."""
    return pd.DataFrame({"k": 1, "x": 1}, index=pd.date_range("2024-01-01", periods=3, tz="UTC"))


def rows(store: lineate.Store) -> int:
    return store.history(VIEW).to_arrow().num_rows


CHANGES = ("Catalog.ApplyWithProgress", "Store.Upload", "Store.Ingest", "Store.Push", "Datasets.Create", "Runs.Start")
CHANGES += ("Runs.RecordEvent", "Models.Register", "Models.Promote", "Store.OpenSession", "Datasets.Download")


def test_a_change_whose_answer_is_lost_takes_effect_once(opened):
    with losing(opened.address, *CHANGES) as (address, lost), lineate.connect(address) as store:
        store.apply(VIEW, SERVICE, quiet=True)
        assert store.ingest(VIEW, frame(5), again=True) == 5
        assert store.push(VIEW, frame(35_000)) == 35_000
        with store.run("train") as run:
            made = store.training_set(frame(3)[["k", "event_timestamp"]], SERVICE)
            assert made.to_pandas()["v__x"].tolist() == [1, 1, 1]
            model = run.model("m", {"weights": b"12"})
        store.promote(model, "production")
        assert sorted(lost) == sorted(CHANGES)
    assert rows(opened) == 35_005
    assert (made.version, model.name) == (1, "main/m@v1")
    assert opened.trace("model:m@production").nodes[0].title == "model:main/m@v1"
    assert run.node == "run:main/train@v1"


def test_an_upload_that_the_server_lost_is_sent_again(opened, monkeypatch):
    opened.apply(VIEW, quiet=True)
    first, upload = [], opened._client.upload
    monkeypatch.setattr(
        opened._client, "upload", lambda source, _: first[0] if first else first.append(upload(source)) or first[0]
    )
    # An upload can be used once, so the second load finds that it is gone.
    assert [opened.ingest(VIEW, frame(3), again=True) for _ in range(2)] == [3, 3]


def test_another_node_answers_if_one_is_away(opened):
    with lineate.connect(f"127.0.0.1:1,{opened.address}") as store:
        store.apply(VIEW, quiet=True)
        # As if the node in use had failed.
        store._client.connection.turn(store._client.connection.current)
        assert store.ingest(VIEW, frame(2)) == 2
        assert rows(store) == 2


def test_all_nodes_are_asked_once_more_if_one_says_that_there_is_no_majority(monkeypatch):
    monkeypatch.setattr(Retry, "_MAJORITY_PATIENCE_S", 0)
    retry = Retry(SimpleNamespace(addresses=["a", "b"], current=0), attempts=100)
    missing = lineate.UnavailableError("no majority", details={"missing_nodes": "2, 3"})
    for error in (missing, lineate.UnavailableError("starting"), missing, lost_connection("gone")):
        retry.count(error)
    with pytest.raises(lineate.UnavailableError, match="no majority"):
        retry.count(lost_connection("gone"))


def test_every_node_is_asked_after_the_last_pause(monkeypatch):
    pauses, left = [], []
    monkeypatch.setattr(time, "sleep", pauses.append)
    retry = Retry(SimpleNamespace(addresses=list("abcde"), current=0, turn=left.append), attempts=3)
    for _ in range(6):
        retry.wait(lost_connection("gone"))
    with pytest.raises(lineate.UnavailableError, match="gone"):
        retry.wait(lost_connection("gone"))
    assert (pauses, len(left)) == ([0.05, 0.1, 0, 0, 0, 0], 6)


def test_sessions_are_used_again_and_replaced_if_the_store_is_another(opened, tmp_path):
    opened.apply(VIEW, quiet=True)
    assert [opened.push(VIEW, {"k": 1, "event_timestamp": START, "x": number}) for number in range(3)] == [1, 1, 1]
    (session,) = opened._client.sessions._idle
    session.session_id += 1_000
    assert opened.push(VIEW, {"k": 1, "event_timestamp": START, "x": 9}) == 1
    opened._client.sessions._idle[0].sequence += 5
    assert opened.push(VIEW, {"k": 1, "event_timestamp": START, "x": 9}) == 1
    opened._client.sessions._idle[0].sequence += 5
    assert opened.ingest(VIEW, frame(1)) == 1
    assert rows(opened) == 6


@pytest.mark.parametrize(
    ("ask", "error", "said"),
    [
        (lambda store: store.get("t", {"k": 1}), lineate.NotFoundError, "main/t"),
        (lambda store: store.get("s", {"q": 1}), lineate.MissingKeyError, "`k` (int64)"),
        (lambda store: store.get("s", {"k": "one"}), lineate.WrongTypeError, "one"),
        (lambda store: store.get("s", {"k": 2**63}), lineate.WrongTypeError, str(2**63)),
        (lambda store: store.get("s", [{"k": 1}, {"q": 1}]), lineate.MissingKeyError, "every key"),
        (lambda store: store.get("s", [{"k": None}, {"q": 1}]), lineate.MissingKeyError, "every key"),
        (lambda store: store.get("s", {"k": 1}, at="noon"), lineate.InvalidError, "2013-06-01T12:00:00Z"),
        (lambda store: store.get("s", {"k": list(range(10_001))}), lineate.TooManyEntitiesError, "10000"),
        (lambda store: store.ingest("w", frame(1)), lineate.NotFoundError, "main/w"),
        (lambda store: store.ingest("v", frame(1).drop(columns="x")), lineate.MissingColumnError, "`x`"),
        (lambda store: store.ingest("v", frame(1).assign(x="word")), lineate.WrongTypeError, "int64"),
        (lambda store: store.ingest("v", frame(2).assign(x=[1, "word"])), lineate.WrongTypeError, "is `word`"),
        (lambda store: store.push("v", frame(2).assign(x=["1", "a"])), lineate.WrongTypeError, '`df["x"].iloc[1]`'),
        (lambda store: store.ingest("v", dated()), lineate.MissingColumnError, 'names="event_timestamp")` makes it'),
        (lambda store: lineate.infer(dated(), "w"), lineate.InvalidError, 'names="date")` makes it'),
        (
            lambda store: lineate.infer(dated()[["x"]] / 2, "w"),
            lineate.InvalidError,
            "; also, no column says what a row is about",
        ),
        (lambda store: lineate.View("w", VIEW.entity, {"x": float}), lineate.WrongTypeError, '"float64"'),
        (lambda store: lineate.View("w", VIEW.entity, ["x"]), lineate.WrongTypeError, "expected a dictionary"),
        (lambda store: lineate.Entity("w", "k"), lineate.WrongTypeError, "expected a dictionary"),
        (lambda store: lineate.Service("w", VIEW), lineate.WrongTypeError, "[view]"),
        (lambda store: store.apply([VIEW]), lineate.WrongTypeError, "`list`"),
        (lambda store: store.apply(replace(VIEW, tags=["new"])), lineate.WrongTypeError, "a definition"),
        (lambda store: store.ingest(None, frame(1)), lineate.WrongTypeError, "a view"),
        (lambda store: store.trace(7), lineate.WrongTypeError, "model:churn@v1"),
        (lambda store: store.history("v").save("none/x.parquet"), lineate.InvalidError, "none/x.parquet"),
        (lambda store: store.register_model("m", {"weights": None}), lineate.WrongTypeError, "a file"),
        (lambda store: store.register_model("m", parameters=SimpleNamespace(a=1)), lineate.WrongTypeError, "`vars`"),
        (lambda store: lineate.open(None), lineate.WrongTypeError, "a directory"),
        (lambda store: lineate.open(""), lineate.InvalidError, "empty"),
        (lambda store: lineate.connect(7401), lineate.InvalidError, "HOST:PORT"),
        (lambda store: store.push("v", {"k": 1, "event_timestamp": START, "x": 1.5}), lineate.WrongTypeError, "`x`"),
        (lambda store: store.ingest("v", 7), lineate.WrongTypeError, "pandas"),
        (lambda store: store.ingest("v", "no.csv"), lineate.NotFoundError, "no.csv"),
        (lambda store: store.push("v", {"k": 1}), lineate.MissingColumnError, "event_timestamp"),
        (
            lambda store: store.push("v", [{"k": 1, "event_timestamp": START, "x": object()}]),
            lineate.WrongTypeError,
            "object",
        ),
        (lambda store: store.training_set(frame(1), "s", time="when"), lineate.MissingColumnError, "when"),
        (lambda store: store.training_set(frame(1).drop(columns="k"), "s"), lineate.MissingKeyError, "`k` (int64)"),
        (lambda store: store.apply("project: p\nviws: []\n"), lineate.InvalidError, "viws"),
        (lambda store: store.trace("model:none"), lineate.NotFoundError, "none"),
        (lambda store: store.register_model("m", metrics={"auc": "good"}), lineate.InvalidError, "auc"),
        (lambda store: lineate.connect("nowhere"), lineate.InvalidError, "HOST:PORT"),
        (lambda store: lineate.connect(store.address, token=3), lineate.WrongTypeError, "text for `token`"),
        (lambda store: lineate.connect(store.address, project=3), lineate.WrongTypeError, "text for `project`"),
        (lambda store: store.get("s", {1: 1}), lineate.WrongTypeError, "the name of a key"),
        (lambda store: store.get("s", {"k": 1}, mode=3), lineate.WrongTypeError, "text for `mode`"),
        (lambda store: store.ingest("v", frame(1), name=3), lineate.WrongTypeError, "text for `name`"),
        (lambda store: store.ingest("v", frame(1), columns=["x"]), lineate.WrongTypeError, "dictionary of names"),
        (lambda store: store.push("v", frame(1), columns={"x": 1}), lineate.WrongTypeError, "dictionary of names"),
        (lambda store: store.training_set(frame(1), "s", time=3), lineate.WrongTypeError, "text for `time`"),
        (lambda store: store.training_set([__file__] * 2, "s"), lineate.InvalidError, "named twice"),
        (lambda store: store.dataset(3), lineate.WrongTypeError, "expected a name"),
        (lambda store: store.sql(3), lineate.WrongTypeError, "text for `statement`"),
        (lambda store: store.history("v").to_arrow(columns="x"), lineate.WrongTypeError, "a list of columns"),
        (lambda store: store.export("v", 3), lineate.WrongTypeError, "the path of a file"),
        (lambda store: store.trace("view:v", depth=-1), lineate.InvalidError, "a number of steps"),
        (lambda store: store.promote("m", 3), lineate.WrongTypeError, "text for `alias`"),
        (lambda store: store.log_predictions("m", sample="all"), lineate.InvalidError, "such as 0.1"),
    ],
)
def test_every_error_is_an_exception_that_says_what_is_wrong(shared, ask, error, said):
    shared.apply(VIEW, SERVICE, quiet=True)
    with pytest.raises(error) as raised:
        ask(shared)
    assert said in str(raised.value), raised.value


def test_a_busy_node_passes_one_lookup_on_and_stays_in_use(monkeypatch):
    connection, asked = Connection("127.0.0.1:1,127.0.0.1:2", Access()), []

    def call(method, request, *, node, timeout_s):
        asked.append(node)
        if len(asked) < 3:
            raise lineate.UnavailableError("busy", retry_after_s=0.001)
        return "an answer"

    monkeypatch.setattr(connection, "call", call)
    assert connection.read("Online.GetFeatures", None) == "an answer"
    assert (asked, connection.current) == ([0, 1, 0], 0)


def test_an_error_says_by_a_code_what_exactly_is_wrong(shared):
    shared.apply(VIEW, SERVICE, quiet=True)
    for ask, code, column in [
        (lambda: shared.get("s", {"q": 1}), "missing_key", "k"),
        (lambda: shared.get("s", {"k": 1, "q": 1}), "unknown_column", "q"),
        (lambda: shared.push("v", {"k": 1, "event_timestamp": START}), "missing_column", "x"),
        (lambda: shared.training_set(frame(1).drop(columns="k"), "s"), "missing_key", "k"),
        (lambda: shared.ingest("v", frame(1).assign(x="word")), "wrong_type", "x"),
    ]:
        with pytest.raises(lineate.InvalidError) as raised:
            ask()
        details = raised.value.details
        assert (details["code"], details["column"]) == (code, column), raised.value


def test_a_code_of_a_later_release_keeps_the_class_of_its_kind():
    newer = _wire.ErrorDetail(kind="invalid", message="wrong", details={"code": "of_a_later_release"})
    assert type(_from_detail(newer)) is lineate.InvalidError


def test_only_the_actions_of_an_error_are_shown_in_python():
    action = {"name": "resume_source", "arguments": {"view": "sales"}, "text": "`lineate source resume sales`"}
    message = "the value is `--cascade`; run `lineate source resume sales`"
    printed = {"kind": "unavailable", "message": message, "details": {"retry_after_us": 5}, "actions": [action]}
    error = from_document(printed)
    assert type(error) is lineate.UnavailableError
    assert error.message == 'the value is `--cascade`; run `store.resume_source("sales")`'


def test_lookups_go_to_the_leader_once_it_is_known(monkeypatch):
    connection, asked = Connection("127.0.0.1:1,127.0.0.1:2,127.0.0.1:3", Access()), []
    nodes = {0: 7, 1: 8, 2: 9}

    def call(method, request, *, node, timeout_s):
        asked.append(node)
        if len(asked) == 5:
            raise lost_connection("it died")
        leading = 9 if len(asked) < 6 else 8
        return _wire.GetFeaturesReply(nodes={"answering": nodes[node], "leading": leading})

    monkeypatch.setattr(connection, "call", call)
    monkeypatch.setattr(connection, "_search", lambda: connection._numbers.__setitem__(slice(None), nodes.values()))
    for _ in range(6):
        connection.look_up(_wire.GetFeaturesRequest())
    # The first answer says who leads, and a search finds the node. When it fails, the one in use answers.
    assert asked == [0, 0, 2, 2, 2, 0, 1]
    assert connection.current == 0


def test_a_request_without_an_answer_ends_when_its_time_is_over():
    is_over = threading.Event()
    hang = grpc.unary_unary_rpc_method_handler(lambda request, context: is_over.wait() and b"")
    with answering(CountRows=hang, OpenSession=hang) as address:
        client = Client(address, None, Access(), timeout_s=0.3)
        for ask in (
            lambda: client.connection.read("Store.CountRows", _wire.CountRowsRequest()),
            lambda: client.change("Models.Promote", _wire.PromoteModelRequest(model="m", alias="production")),
        ):
            with pytest.raises(lineate.TimedOutError, match="may still take effect") as raised:
                ask()
            assert isinstance(raised.value, TimeoutError)
        is_over.set()
        client.connection.close()


def test_durations_are_text_or_a_timedelta():
    assert [duration_s(text) for text in ("1m30s", "500ms", pd.Timedelta(minutes=1))] == [90, 0.5, 60]
    for wrong in ("soon", "10", "0s"):
        with pytest.raises(lineate.InvalidError, match="10s"):
            duration_s(wrong)


def test_a_stream_ends_if_its_server_is_silent_and_not_while_it_works(monkeypatch):
    monkeypatch.setattr("lineate._silence._CHECK_S", 0.01)
    is_over = threading.Event()

    def events(request, context):
        context.send_initial_metadata(((KEEP_ALIVE, "0.1"),))
        for _ in range(10):
            time.sleep(0.1)
            yield b""
        yield _wire.FillEvent(progress=_wire.Progress(phase="reading")).SerializeToString()
        is_over.wait()

    with answering(Fill=grpc.unary_stream_rpc_method_handler(events)) as address:
        connection, phases = Connection(address, Access()), []
        with pytest.raises(lineate.UnavailableError, match="silent"):
            for event in connection.stream("Store.Fill", _wire.FillRequest()):
                phases.append(event.progress.phase)
        assert phases == ["reading"]
        is_over.set()
        connection.close()


@pytest.mark.parametrize(
    ("failure", "attempts"),
    [(lineate.UnavailableError, Retry.PATIENT_ATTEMPTS), (lost_connection, Retry.ATTEMPTS)],
)
def test_a_push_waits_longer_for_a_busy_server_than_for_a_lost_one(monkeypatch, failure, attempts):
    monkeypatch.setattr(Retry, "_LONGEST_PAUSE_S", 0.0)
    session, opened = _wire.Session(session_id=1, epoch=1).SerializeToString(), []

    def stream(method, requests):
        opened.append(method)
        raise failure("retry later")

    with answering(OpenSession=grpc.unary_unary_rpc_method_handler(lambda request, context: session)) as address:
        client = Client(address, None, Access())
        monkeypatch.setattr(client.connection, "stream", stream)
        with pytest.raises(lineate.UnavailableError, match="retry later"):
            Push(client, _wire.PushOpen(view="v")).run(frame(1))
        client.connection.close()
    assert opened == ["Store.Push"] * attempts


def test_a_server_that_is_down_is_named(tmp_path):
    with pytest.raises(lineate.UnavailableError, match="127.0.0.1:1.*lineate serve"):
        lineate.connect("127.0.0.1:1")
    assert issubclass(lineate.UnavailableError, ConnectionError)


def test_a_run_whose_server_is_gone_raises_the_error_of_its_block(opened, caplog, monkeypatch):
    monkeypatch.setattr("lineate._connection.Retry._LONGEST_PAUSE_S", 0.01)
    opened.apply(VIEW, quiet=True)
    with pytest.raises(ZeroDivisionError), opened.run("train", code=""):
        opened._server.stop()
        print(1 / 0)
    assert "run:main/train@v1 failed" in caplog.text


def test_a_store_that_cannot_be_opened_says_why(tmp_path, monkeypatch):
    monkeypatch.setenv("LINEATE_BIN", str(binary()))
    (tmp_path / "store").write_text("a file")
    with pytest.raises(lineate.LineateError, match="store"):
        lineate.open(tmp_path / "store")
    assert Lineate(tmp_path).run("show").code != 0


def test_a_server_with_tls_knows_a_client_by_its_token(tmp_path):
    place = Lineate(tmp_path, ())
    made = place.run("cluster", "certificates", "--nodes", "1", "--name", "localhost", "--output", "certs")
    assert made.code == 0, made
    store = Lineate(tmp_path)
    store.json("init")
    token = store.json("access", "grant", "admin", "--role", "operate")["token"]
    place.write("tls.yaml", "tls: {certificate: certs/node-1.pem, key: certs/node-1.key}")
    with serving(tmp_path, LINEATE_CONFIG="tls.yaml") as server:
        address = f"localhost:{server.address.rpartition(':')[2]}"
        known = {"tls_ca": tmp_path / "certs/authority.pem"}
        with lineate.connect(address, token=token, **known) as connected:
            assert connected.apply(VIEW, quiet=True).applied
        with lineate.connect(address, **known) as stranger, pytest.raises(lineate.UnauthenticatedError):
            stranger.views()
        with pytest.raises(lineate.UnavailableError, match="no lineate server answers"):
            lineate.connect(address, token=token)
        earlier = ssl.create_default_context(cafile=known["tls_ca"])
        earlier.maximum_version = ssl.TLSVersion.TLSv1_2
        host, port = address.split(":")
        with socket.create_connection((host, int(port))) as plain, pytest.raises(ssl.SSLError, match="(?i)version"):
            earlier.wrap_socket(plain, server_hostname=host)
