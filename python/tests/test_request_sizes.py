"""A small request that would expand to gigabytes is refused first, by a server whose memory is capped."""

import json
import re
import resource
import urllib.error
import urllib.request
from pathlib import Path

import grpc
import pytest
from program import DEADLINE_S, serving

CAP_BYTES = 3 << 30
MOST_GROWTH_MIB = 400
BASE = """
project: p
entities: [{name: e, keys: [{name: id, type: int64}]}]
views: [{name: v, entity: e, event_time: t, identity: [], features: [{name: x, type: int64}]}]
services: [{name: s, features: [v.x]}]
"""


def peak_mib(server):
    return int(re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{server.process.pid}/status").read_text())[1]) >> 10


@pytest.fixture
def capped(tmp_path):
    with serving(tmp_path) as server:
        resource.prlimit(server.process.pid, resource.RLIMIT_DATA, (CAP_BYTES, CAP_BYTES))
        server.client.json("apply", "-", stdin=BASE)
        before = peak_mib(server)
        yield server
        assert peak_mib(server) - before < MOST_GROWTH_MIB
        server.client.json("get", "s", "--entity", "id=1")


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
        ("/api/v1/lineage/batch", "[%s]", "1", 1_000_000, "1000000 events"),
    ],
)
def test_json_is_counted_before_it_is_expanded(capped, path, around, item, count, why):
    body = around.replace("NAME", "n" * 100_000) % ",".join([item] * count)
    request = urllib.request.Request(f"http://{capped.address}{path}", body.encode())
    request.add_header("content-type", "application/json")
    with pytest.raises(urllib.error.HTTPError) as refused:
        urllib.request.urlopen(request, timeout=DEADLINE_S)
    with refused.value as answer:
        assert why in answer.read().decode() and answer.code == 400


def test_protobuf_is_counted_before_it_is_decoded(capped):
    empty_files = b"\x0a\x00" * 8_000_000
    with grpc.insecure_channel(capped.address) as channel, pytest.raises(grpc.RpcError, match="too many values"):
        channel.unary_unary("/lineate.v1.Catalog/Apply")(empty_files, timeout=DEADLINE_S)
