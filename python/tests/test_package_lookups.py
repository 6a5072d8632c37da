"""Lookups of the Python package: over HTTP/1.1 if that works, and with the same answers as over gRPC."""

import contextlib
import os
import socket
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor

import lineate
import pyarrow as pa
import pytest
import stock
from lineate import _wire
from lineate._connection import Connection
from lineate._http import LOOKUP, HttpLookups
from lineate._one_row import OneRowReader
from losing import losing
from program import serving

VIEW = lineate.View("v", lineate.Entity("user", {"k": "int64"}), {"x": "int64"})
REQUEST = _wire.GetFeaturesRequest(service="s")
REPLY = _wire.GetFeaturesReply(service="s@v1")
MESSAGE = b"\0\0\0\0\x06" + REPLY.SerializeToString()
HEAD = b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n"
RESPONSE = HEAD + b"5\r\n" + MESSAGE[:5] + b"\r\n6\r\n" + MESSAGE[5:] + b"\r\n0\r\n\r\n"


@pytest.fixture(scope="module")
def store(shared) -> lineate.Store:
    """The feature `v__x` of each key below 100 is the key."""
    shared.apply(VIEW, lineate.Service("s", [VIEW]), quiet=True)
    shared.push(VIEW, [{"k": key, "event_timestamp": "2024-01-01T00:00:00Z", "x": key} for key in range(100)])
    return shared


def forbid_grpc(monkeypatch) -> None:
    method = Connection._method

    def other(self, name, position=None, **named):
        assert name != LOOKUP, "a lookup went over gRPC"
        return method(self, name, position, **named)

    monkeypatch.setattr(Connection, "_method", other)


@contextlib.contextmanager
def answering(*responses: Callable[[socket.socket], object]) -> Iterator[str]:
    """The address of a server that reads one request on each connection, and calls the next function."""

    def serve() -> None:
        for respond in responses:
            with listener.accept()[0] as connection, contextlib.suppress(ConnectionError):
                connection.recv(4096)
                respond(connection)

    with socket.create_server(("127.0.0.1", 0)) as listener:
        thread = threading.Thread(target=serve, daemon=True)
        thread.start()
        yield f"127.0.0.1:{listener.getsockname()[1]}"
        thread.join()


def hang(connection: socket.socket) -> None:
    connection.recv(1)


def test_replies_and_errors_need_no_grpc(store, monkeypatch):
    forbid_grpc(monkeypatch)
    assert store.get("s", {"k": 7})[0] == {"v__x": 7}
    with pytest.raises(lineate.NotFoundError, match="main/t"):
        store.get("t", {"k": 7})
    with pytest.raises(lineate.WrongTypeError, match="one"):
        store.get("s", {"k": ["one"]})
    # This reply takes several reads.
    assert store.get("s", {"k": [7] * 10_000}).to_dict() == {"v__x": [7] * 10_000}


def test_lookups_have_the_token(place, monkeypatch):
    forbid_grpc(monkeypatch)
    place.json("init")
    token = place.json("access", "grant", "admin", "--role", "operate")["token"]
    with serving(place.directory) as server:
        with lineate.connect(server.address, token=token) as known, pytest.raises(lineate.NotFoundError):
            known.get("s", {"k": 1})
        with lineate.connect(server.address, token="wrong") as stranger, pytest.raises(lineate.UnauthenticatedError):
            stranger.get("s", {"k": 1})
        file = place.write("token", "wrong")
        with lineate.connect(server.address, token=f"@{file}") as renewed:
            # While the file is empty, the last token stays.
            for text, is_known in [("", False), (token, True), ("", True)]:
                file.write_text(text)
                with pytest.raises(lineate.NotFoundError if is_known else lineate.UnauthenticatedError):
                    renewed.get("s", {"k": 1})


def test_no_token_is_sent_as_several_headers():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        lookups = HttpLookups(f"127.0.0.1:{listener.getsockname()[1]}", [("authorization", "a\r\nb: c")], 1, 100)
        assert lookups.look_up(REQUEST, 1) is None


def test_a_proxy_that_only_speaks_grpc_still_passes_lookups_on(store):
    with losing(store.address, LOOKUP) as (address, lost), lineate.connect(address) as behind:
        assert [behind.get("s", {"k": key})[0]["v__x"] for key in range(3)] == [0, 1, 2]
        assert lost == [LOOKUP]


def test_each_thread_gets_its_own_answers(store):
    keys = [*range(100)] * 3
    with ThreadPoolExecutor(12) as threads:
        assert list(threads.map(lambda key: store.get("s", {"k": key})[0]["v__x"], keys)) == keys


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_a_fork_does_not_use_the_connections_of_its_parent(store, monkeypatch):
    forbid_grpc(monkeypatch)

    def is_right(key: int) -> bool:
        return all(store.get("s", {"k": key})[0] == {"v__x": key} for _ in range(100))

    assert is_right(1)
    child = os.fork()
    if not child:
        try:
            os._exit(0 if is_right(2) else 1)
        finally:
            os._exit(1)
    assert is_right(3)
    assert os.waitpid(child, 0)[1] == 0


def test_a_response_is_read_however_it_is_split():
    def byte_by_byte(connection: socket.socket) -> None:
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        for byte in RESPONSE:
            connection.send(bytes([byte]))
            time.sleep(0.001)

    with answering(byte_by_byte) as address:
        assert HttpLookups(address, [], 30, 100).look_up(REQUEST, 30) == REPLY


@pytest.mark.parametrize(
    "response",
    [
        *(RESPONSE[:length] for length in (0, 20, len(HEAD) + 10, len(RESPONSE) - 1)),
        RESPONSE * 2,
        RESPONSE.replace(b"200 OK", b"502 Bad Gateway"),
        RESPONSE.replace(b"\x06", b"\x07"),
        RESPONSE.replace(REPLY.SerializeToString(), b"\xff" * 6),
        HEAD + b"0\r\n\r\n",
        HEAD + b"-1\r\n",
        HEAD + b"FFFFFFFF\r\n",
        b"HTTP/1.1 200 OK\r\ngrpc-status: 12\r\ncontent-length: 0\r\n\r\n",
    ],
)
def test_after_any_other_response_lookups_are_left_to_grpc(response):
    with answering(lambda connection: connection.sendall(response)) as address:
        lookups = HttpLookups(address, [], 30, 100)
        # The server would not answer the second one.
        assert [lookups.look_up(REQUEST, 30) for _ in range(2)] == [None, None]


def test_a_server_that_hangs_is_lost_unless_the_time_is_over_first():
    with answering(hang, hang) as address:
        with pytest.raises(lineate.TimedOutError):
            HttpLookups(address, [], 30, 100).look_up(REQUEST, 0.2)
        with pytest.raises(lineate.UnavailableError, match="lost"):
            HttpLookups(address, [], 0.2, 100).look_up(REQUEST, 30)


def test_the_answer_to_an_interrupted_lookup_is_not_that_of_the_next(store, monkeypatch):
    def interrupt(*_):
        raise KeyboardInterrupt

    forbid_grpc(monkeypatch)
    with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):
        patch.setattr("lineate._http._Exchange.answer", interrupt)
        store.get("s", {"k": 1})
    assert store.get("s", {"k": 2})[0] == {"v__x": 2}


def test_one_entity_has_the_values_that_pyarrow_reads(served):
    with lineate.connect(served.address) as shop:
        # The first reply has the schema, and the last key is unknown.
        for row in [0, *range(stock.ROWS + 1)]:
            features = shop.get("shelf", {"sku": f"sku{row}", "site": 7})
            # As text, because NaN equals nothing, and -0.0 equals 0.0.
            assert repr(list(features)) == repr(features.to_arrow().to_pylist())
            assert repr(features.to_dict()) == repr(features.to_arrow().to_pydict())


def test_only_nested_and_other_rare_types_are_left_to_pyarrow():
    batch = stock.table().slice(1, 1).to_batches()[0]
    values = OneRowReader(batch.schema).read(batch.serialize().to_pybytes(), lambda column: ...)
    read = [name for name, value in zip(batch.schema.names, values, strict=True) if value is not ...]
    assert read == ["sku", "site", "in_stock", "units", "views", "weight", "price", "title", "image"]
    views = pa.record_batch({"text": pa.array(["a" * 20], pa.string_view()), "number": [1]})
    assert OneRowReader(views.schema).read(views.serialize().to_pybytes(), lambda column: ...) == [..., ...]


def test_a_dictionary_of_columns_is_read_like_a_table(store):
    keys = [1, 2]
    features = store.get("s", {"k": keys})
    keys.clear()
    assert features.entities == pa.table({"k": [1, 2]})
    for columns in ({"k": ["1", "2"]}, {"k": [1, 2], "other": [3, 4]}):
        assert store.get("s", columns).to_dict() == features.to_dict() == {"v__x": [1, 2]}
    with pytest.raises(lineate.MissingKeyError, match=r"`k` \(int64\)"):
        store.get("s", {"q": [1]})
