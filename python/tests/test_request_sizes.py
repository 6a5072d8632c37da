"""A small request that would expand to gigabytes is refused first, by a server whose memory is capped."""

import contextlib
import http.client
import itertools
import json
import queue
import re
import resource
import secrets
import socket
import urllib.error
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc
import lineate
import pyarrow as pa
import pytest
from lineate import _pieces, _wire
from program import DEADLINE_S, serving

CAP_BYTES = 3 << 30
MOST_GROWTH_MIB = 700
BASE = """
project: p
entities: [{name: e, keys: [{name: id, type: int64}]}]
views:
  - {name: v, entity: e, event_time: t, identity: [], features: [{name: x, type: int64}]}
  - {name: vectors, entity: e, event_time: t, features: [{name: x, type: "vector<float32,65536>"}]}
  - {name: lists, entity: e, event_time: t, features: [{name: x, type: "list<vector<float32,65536>>"}]}
  - {name: texts, entity: e, event_time: t, features: [{name: x, type: string}]}
services: [{name: s, features: [v.x]}, {name: vectors, features: [vectors.x]}, {name: texts, features: [texts.x]}]
"""
ROW = {"id": 1, "t": "2024-01-01T00:00:00Z", "x": None}


def peak_mib(server):
    return int(re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{server.process.pid}/status").read_text())[1]) >> 10


@pytest.fixture(scope="module")
def limited(tmp_path_factory):
    """A test with a parameter for this gets a new server, which has no freed memory to use again."""
    with serving(tmp_path_factory.mktemp("capped")) as server:
        resource.prlimit(server.process.pid, resource.RLIMIT_DATA, (CAP_BYTES, CAP_BYTES))
        server.client.json("apply", "-", stdin=BASE)
        yield server


@pytest.fixture
def capped(limited):
    Path(f"/proc/{limited.process.pid}/clear_refs").write_text("5")  # Resets the peak.
    before = peak_mib(limited)
    yield limited
    assert peak_mib(limited) - before < MOST_GROWTH_MIB
    assert post(limited, "/v1/lookup/s", {"entities": [{"id": 1}]})[0] == 200


def post(server, path, body):
    text = body if isinstance(body, str) else json.dumps(body)
    headers = {"content-type": "application/json"}
    request = urllib.request.Request(f"http://{server.address}{path}", text.encode(), headers)
    try:
        answer = urllib.request.urlopen(request, timeout=DEADLINE_S)
    except urllib.error.HTTPError as refusal:
        answer = refusal
    with answer:
        return answer.status, answer.read().decode()


def field(number, content):
    """A field of protobuf with a length."""
    return bytes([number << 3 | 2]) + _wire.Piece(data=content).SerializeToString()[1:]


def aggregates(views, windows, **more):
    over = [f"{hours + 1}h" for hours in range(windows)]
    one = {"name": "f", "sum": "x", "over": over, "for_each": {"x": list(range(64))}} | more
    return [{"name": f"a{number}", "entity": "e", "events": "v", "aggregates": [one]} for number in range(views)]


@pytest.mark.parametrize(
    ("definitions", "why"),
    [
        (lambda: {"views": aggregates(1, 20_000)}, "1280000 features"),
        (lambda: {"views": aggregates(300, 64)}, "several steps"),
        (lambda: {"views": aggregates(1, 64, description="d" * 500_000)}, "several steps"),
        (lambda: {"views": aggregates(1, 64), "services": [{"name": "w", "features": ["a0.*"] * 5_000}]}, "16384"),
        (lambda: {"checks": [{"name": f"c{n}", "fails": "SELECT 1"} for n in range(5_000)]}, "5000 checks"),
    ],
)
@pytest.mark.long
def test_definitions_are_counted_before_they_are_expanded(capped, definitions, why):
    assert why in capped.client.refused("apply", "-", stdin=json.dumps({"project": "p"} | definitions()))


@pytest.mark.parametrize(
    ("path", "around", "item", "count", "why"),
    [
        ("/v1/sql", '{"statement": "SELECT ?", "parameters": [%s]}', "1", 7_000_000, "too many values"),
        ("/v1/sql", '{"statement": "SELECT ?", "parameters": [%s]}', "1", 500_000, "500000 parameters"),
        ("/v1/lookup/s", '{"entities": [%s]}', '{"id":1}', 1_700_000, "too many values"),
        ("/lineate.v1.Catalog/Apply", '{"files": [%s]}', "{}", 5_000_000, "too many values"),
        ("/get-online-features", '{"feature_service": "s", "entities": {"id": [%s]}}', "1", 7_000_000, "too many"),
        ("/push", '{"feature_view_name": "v", "df": {"NAME": [%s]}}', "1", 60_000, "too many"),
        ("/push", '{"feature_view_name": "v", "df": {"x": [%s]}}', "1", 70_000, "at most 65536"),
        ("/api/v1/lineage/batch", "[%s]", "1", 1_000_000, "1000000 events"),
    ],
)
def test_json_is_counted_before_it_is_expanded(capped, path, around, item, count, why):
    body = around.replace("NAME", "n" * 100_000) % ",".join([item] * count)
    status, answer = post(capped, path, body)
    assert why in answer and status == 400


def test_protobuf_is_counted_before_it_is_decoded(capped):
    empty_files = b"\x0a\x00" * 8_000_000
    with grpc.insecure_channel(capped.address) as channel, pytest.raises(grpc.RpcError, match="too many values"):
        channel.unary_unary("/lineate.v1.Catalog/Apply")(empty_files, timeout=DEADLINE_S)


def test_messages_inside_messages_are_counted_too(capped):
    lookup = field(3, b"\x0a\x00" * 8_000_000)
    dataset = field(1, b"/lineate.v1.CreateDatasetRequest") + field(2, b"\x5a\x00" * 8_000_000)
    with grpc.insecure_channel(capped.address) as channel:
        pieces = (piece.SerializeToString() for piece in _pieces.cut(lookup))
        with pytest.raises(grpc.RpcError, match="too many values"):
            list(channel.stream_stream("/lineate.v1.Online/GetFeaturesInPieces")(pieces, timeout=DEADLINE_S))
        act = channel.unary_stream("/arrow.flight.protocol.FlightService/DoAction")
        with pytest.raises(grpc.RpcError, match="too many values"):
            list(act(field(1, b"create_dataset") + field(2, dataset), timeout=DEADLINE_S))


def test_aliases_are_counted_across_files(capped):
    checks = ", ".join(["{name: c, fails: &long %s}" % ("x" * 300_000), *["{name: c, fails: *long}"] * 90])
    files = [{"name": "f", "yaml": f"project: p\nchecks: [{checks}]"}] * 40
    assert "several steps" in post(capped, "/lineate.v1.Catalog/Apply", {"files": files})[1]


def test_symlinks_do_not_repeat_a_long_name(capped):
    facets = {"symlinks": {"identifiers": [{"namespace": "n", "name": "t"}] * 20_000}}
    event = {"eventTime": ROW["t"], "dataset": {"namespace": "n", "name": "d" * 500_000, "facets": facets}}
    assert post(capped, "/api/v1/lineage", event)[0] == 201


@pytest.mark.long
def test_null_vectors_are_counted_before_they_are_built(capped):
    assert "unpacked batch" in post(capped, "/v1/push/vectors", [ROW] * 20_000)[1]
    assert "even if they are null" in post(capped, "/v1/push/lists", ROW | {"x": [None] * 20_000})[1]
    with lineate.connect(capped.address) as store:
        for view, rows in {"vectors": [ROW] * 20_000, "lists": [ROW | {"x": [None] * 20_000}]}.items():
            with pytest.raises(lineate.ResourceExhaustedError, match="unpacked"):
                store.push(view, pa.Table.from_pylist(rows))


@pytest.mark.parametrize("service", ["vectors", "texts"])
def test_a_lookup_does_not_repeat_long_rows(capped, service):
    assert post(capped, "/v1/push/texts", ROW | {"x": "x" * 400_000})[0] == 200
    request = {"feature_service": service, "entities": {"id": [1] * 10_000}}
    assert "too large" in post(capped, "/get-online-features", request)[1]


def test_large_lookups_at_once_share_the_memory(limited):
    """Alone, each takes 384 MiB until it is refused."""
    assert post(limited, "/v1/push/texts", ROW | {"x": "x" * 400_000})[0] == 200
    requests = [
        ("/get-online-features", {"feature_service": "texts", "entities": {"id": [1] * 5_000}}),
        ("/v1/lookup/texts", {"entities": [{"id": 1}] * 5_000}),
    ]
    with ThreadPoolExecutor(16) as threads:
        answers = list(threads.map(lambda request: post(limited, *request), requests * 8))
    expected = {422: "its rows take", 503: "too large for now|retry later"}
    assert [text for status, text in answers if status not in expected or not re.search(expected[status], text)] == []
    assert peak_mib(limited) < 2048
    status, text = post(limited, *requests[0])
    assert (status, "its rows take" in text) == (422, True), "the memory was released"
    entities = json.loads(post(limited, "/v1/lookup/texts", {"entities": [{"id": 1}] * 3})[1])["entities"]
    assert [entity["features"]["texts__x"]["value"] for entity in entities] == ["x" * 400_000] * 3


def packed_push(batches, x=None):
    """The messages of a push. Each batch is compressed, and has 60 MB once it is unpacked. A key is null."""
    rows = pa.table({"id": [None, *range(59)], "t": [ROW["t"]] * 60, "x": x or ["x" * 1_000_000] * 60})
    packed = pa.BufferOutputStream()
    with pa.ipc.new_stream(packed, rows.schema, options=pa.ipc.IpcWriteOptions(compression="zstd")) as writer:
        writer.write_table(rows)
    schema, *batch = (one.serialize().to_pybytes() for one in pa.ipc.MessageReader.open_stream(packed.getvalue()))
    stream = b"".join([schema, *batch * batches, packed.getvalue().to_pybytes()[-8:]])
    sent = _wire.PushRequest(batch=_wire.PushBatch(sequence=1, arrow_ipc=stream))
    return [one.SerializeToString() for one in (_wire.PushRequest(open=_wire.PushOpen(view="texts")), sent)]


@pytest.mark.parametrize("has_dictionaries", [False, True])
def test_the_compressed_batches_of_one_push_are_counted_together(capped, has_dictionaries):
    x = pa.DictionaryArray.from_arrays([0] * 60, ["x" * 60_000_000]) if has_dictionaries else None
    with grpc.insecure_channel(capped.address) as channel, pytest.raises(grpc.RpcError, match="once decompressed"):
        list(channel.stream_stream("/lineate.v1.Store/Push")(iter(packed_push(100, x)), timeout=DEADLINE_S))


@pytest.mark.long
def test_pushes_that_wait_for_memory_count_their_rows(limited):
    """Messages above 1 MiB are decoded on many threads at once."""
    messages = packed_push(1, pa.array([secrets.token_hex(20_000) + "x" * 950_000 for _ in range(60)]))
    with grpc.insecure_channel(limited.address) as channel:
        push = channel.stream_stream("/lineate.v1.Store/Push")
        calls = [push(iter(messages), timeout=DEADLINE_S) for _ in range(64)]
        refusals = [call.details() for call in calls]
    assert [text for text in refusals if not re.search("`id`|retry later", text)] == []
    assert peak_mib(limited) < 2048


LARGE = 15 << 20
PUSH, LOOKUP = "/lineate.v1.Store/Push", "/lineate.v1.Online/GetFeatures"
FLIGHT = "/arrow.flight.protocol.FlightService/"


def large_push():
    """The messages of a push of one row. A field that the server does not know makes the second one large."""
    batch = _wire.PushBatch(sequence=1, ndjson=json.dumps(ROW).encode())
    opening = _wire.PushRequest(open=_wire.PushOpen(view="v")).SerializeToString()
    return [opening, _wire.PushRequest(batch=batch).SerializeToString() + field(15, bytes(LARGE))]


def stalled(server, path, sent):
    """A connection that has sent a part of a large message. No client of gRPC can do that, and HTTP/1.1 is simpler."""
    host, port = server.address.split(":")
    connection = socket.create_connection((host, int(port)), DEADLINE_S)
    head = (
        f"POST {path} HTTP/1.1\r\nhost: {host}\r\ncontent-type: application/grpc\r\ncontent-length: {5 + LARGE}\r\n\r\n"
    )
    connection.sendall(head.encode() + b"\0" + LARGE.to_bytes(4, "big"))
    connection.sendall(sent)
    return connection


@pytest.mark.long
def test_messages_that_arrive_share_the_memory_and_leave_room_for_others(capped):
    """Together they have more than the cap."""
    methods = [PUSH, LOOKUP, "/lineate.v1.Store/Upload", *(FLIGHT + it for it in ("DoPut", "DoExchange", "DoGet"))]
    nearly_all = bytes(LARGE - 1)
    with contextlib.ExitStack() as connections:
        for path in itertools.islice(itertools.cycle(methods), 240):
            connections.enter_context(stalled(capped, path, nearly_all))
        with lineate.connect(capped.address) as store:
            store.push("v", [ROW | {"x": 7}])
            assert store.get("s", {"id": 1})[0]["v__x"] == 7
        rows = "".join(f"{number},{ROW['t']},{number}\n" for number in range(2, 100_000))
        capped.client.json("ingest", "v", capped.client.write("chunks.csv", "id,t,x\n" + rows))


@pytest.mark.long
@pytest.mark.parametrize("limited", ["new"], indirect=True)
def test_a_stream_does_not_keep_the_memory_of_its_last_message(capped):
    messages, requests = large_push(), queue.SimpleQueue()
    with grpc.insecure_channel(capped.address) as channel:
        push, calls = channel.stream_stream(PUSH), []
        for _ in range(64):
            calls.append(push(itertools.chain(messages, iter(requests.get, None)), timeout=DEADLINE_S))
            assert _wire.PushAck.FromString(next(calls[-1])).rows == 1
        for _ in calls:
            requests.put(None)
        assert [list(call) for call in calls] == [[]] * 64


def test_large_messages_on_one_connection_are_written_or_refused(capped):
    messages = large_push()
    with grpc.insecure_channel(capped.address) as channel:
        calls = [channel.stream_stream(PUSH)(iter(messages), timeout=DEADLINE_S) for _ in range(48)]
        for call in calls:
            with contextlib.suppress(grpc.RpcError):
                list(call)
        refusals = [(call.code(), call.details()) for call in calls if call.code() != grpc.StatusCode.OK]
    assert len(refusals) < 48
    assert [it for it in refusals if it[0] != grpc.StatusCode.UNAVAILABLE or "retry later" not in it[1]] == []


def test_a_stalled_message_is_given_up(tmp_path):
    (tmp_path / "server.yaml").write_text("bounds: {send_timeout: 1s}")
    with serving(tmp_path, LINEATE_CONFIG="server.yaml") as server, stalled(server, LOOKUP, bytes(100_000)) as sender:
        answer = http.client.HTTPResponse(sender)
        answer.begin()
        assert answer.getheader("grpc-status") == "14" and "again" in answer.getheader("grpc-message")


def test_a_push_of_feast_can_have_millions_of_values(capped):
    """Writing them takes long, so it is enough that the request gets as far as its view."""
    columns = {f"c{number}": [1] * 65_000 for number in range(65)}
    status, answer = post(capped, "/push", {"feature_view_name": "nowhere", "df": columns})
    assert status == 404 and "nowhere" in answer
