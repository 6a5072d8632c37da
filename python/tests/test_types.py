"""`uint64`, `duration` and views without keys, on every way into and out of a store."""

import json
import urllib.request
import uuid
from datetime import UTC, datetime, timedelta
from decimal import Decimal

import lineate
import numpy as np
import pandas as pd
import pyarrow as pa
import pytest
import redis
from deltalake import DeltaTable
from program import binary, module_of, serving

pytestmark = pytest.mark.filterwarnings("ignore::lineate.DataWarning")

HOUR = timedelta(hours=1)
START = datetime.now(UTC).replace(microsecond=0) - 3 * HOUR
BIG, MOST = 2**63 + 5, 2**64 - 1
LONG, SHORT = timedelta(days=2), timedelta(microseconds=-1_500_001)
DEFINITIONS = """
Project: p
entities: [{name: user, keys: [{name: id, type: UInt64}]}]
views:
  - name: visits
    entity: user
    event_time: ts
    identity: ROW
    features: [{name: hash, type: uint64}, {name: wait, type: Duration}, {name: waits, type: "list<duration>"}]
  - {name: fx, event_time: ts, TTL: 1D, features: [{name: rate, type: float64}]}
  - name: own
    entity: user
    events: visits
    aggregates:
      - {name: total, SUM: wait, over: [1D]}
      - {name: least, min: wait, over: [1d]}
      - {name: last, last_k: hash, k: 2, over: [1d]}
  - {name: everyone, events: visits, aggregates: [{name: hashes, distinct: hash, over: [1d]}]}
services:
  - name: mixed
    features: [visits.*, fx.*, own.*, everyone.*]
    on_demand:
      - {name: same, expression: "coalesce(visits__hash, visits__hash)"}
      - {name: twice, expression: visits__wait + visits__wait}
  - {name: slow, features: [visits.wait], on_demand: [{name: is_slow, expression: visits__wait > INTERVAL '1 day'}]}
  - {name: rates, features: [fx.*, everyone.*]}
"""
VISITS = [
    {"id": BIG, "ts": START, "hash": 7, "wait": SHORT, "waits": None},
    {"id": BIG, "ts": START + HOUR, "hash": MOST, "wait": LONG, "waits": [SHORT, None]},
    {"id": 3, "ts": START, "hash": 0, "wait": SHORT, "waits": []},
]
RATES = {"fx__rate": 1.2, "everyone__hashes_1d": 3}
OF_BIG = RATES | {
    "visits__hash": MOST,
    "visits__wait": LONG,
    "visits__waits": [SHORT, None],
    "own__total_1d": LONG + SHORT,
    "own__least_1d": SHORT,
    "own__last_1d": [MOST, 7],
    "same": MOST,
    "twice": 2 * LONG,
}


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with serving(tmp_path_factory.mktemp("types"), LINEATE_RESP="127.0.0.1:0") as server:
        yield server


@pytest.fixture(scope="module")
def store(server):
    """Each view has a load and a push."""
    server.client.json("apply", server.client.write("first.yaml", ("\ufeff" + DEFINITIONS).encode("utf-16-be")))
    with lineate.connect(server.address) as store:
        store.ingest("visits", pd.DataFrame(VISITS[1:]))
        store.push("visits", VISITS[0])
        store.ingest("fx", [{"ts": START, "rate": 1.1}])
        store.push("fx", {"ts": START + HOUR, "rate": 1.2})
        yield store


def test_definitions_can_have_any_byte_order_mark(server, store):
    for encoding in ("utf-8", "utf-16-le", "utf-16-be"):
        content = ("\ufeff" + DEFINITIONS).encode(encoding)
        assert {one["kind"] for one in server.client.json("apply", "-", stdin=content)["changes"]} == {"unchanged"}
        store.apply(server.client.write("again.yaml", content), quiet=True)
    assert store.get("mixed", {"id": BIG}).service.endswith("@v1")
    assert "save it as UTF-8" in server.client.refused("apply", "-", stdin=b"project: \xe4")


def test_every_protocol_returns_the_same_values(server, store):
    assert store.get("mixed", {"id": BIG})[0] == OF_BIG
    assert store.get("mixed", {"id": np.array([BIG, 4], "uint64")}).to_dict()["fx__rate"] == [1.2, 1.2]
    assert store.get_batch("mixed").to_arrow().sort_by("id").to_pylist()[1] == OF_BIG | {"id": BIG}
    assert store.get("slow", {"id": [BIG, 3]}).to_dict()["is_slow"] == [True, False]
    host, port = server.resp.split(":")
    with redis.Redis(host, int(port), decode_responses=True) as client:
        assert client.hmget(f"mixed:{BIG}", ["visits__hash", "visits__wait"]) == [str(MOST), "PT172800S"]
        assert client.hgetall("rates:") == {name: str(value) for name, value in RATES.items()}

    def of_feast(service, entities):
        body = json.dumps({"feature_service": service, "entities": entities}).encode()
        url = f"http://{server.address}/get-online-features"
        with urllib.request.urlopen(urllib.request.Request(url, body, {"content-type": "application/json"})) as answer:
            return [column["values"] for column in json.load(answer)["results"]]

    assert of_feast("mixed", {"id": [BIG]})[:3] == [[BIG], [MOST], ["PT172800S"]]
    assert of_feast("rates", {}) == [[1.2], [3]]


def test_a_service_without_keys_needs_no_entity(server, store):
    assert list(store.get("rates")) == list(store.get("rates", {})) == [RATES]
    assert list(store.get("rates", [{}, {}])) == [RATES, RATES]
    assert store.get("rates", at=START + HOUR / 2)[0]["fx__rate"] == 1.1
    assert server.client.json("get", "rates")["entities"][0]["features"]["fx__rate"]["value"] == 1.2
    assert "--entity id=VALUE" in server.client.run("get", "mixed").stderr
    with pytest.raises(lineate.MissingKeyError):
        store.get("mixed")
    assert "has no keys" in server.client.refused("erase", "--entity", "global=1", "--plan")


def test_training_sets_verify_and_have_a_certificate(server, store):
    times = [START + 2 * HOUR, START + HOUR / 2, START - HOUR]
    alone = store.training_set({"event_timestamp": times}, "rates").to_arrow()
    assert (alone["fx__rate"].to_pylist(), alone["everyone__hashes_1d"].to_pylist()) == ([1.2, 1.1, None], [3, 2, 0])
    made = store.training_set({"id": [BIG, 3, None], "event_timestamp": times}, "mixed", name="made")
    assert made.to_arrow(columns=list(OF_BIG)).to_pylist()[0] == OF_BIG
    made.verify()
    server.client.json("dataset", "certify", "made", "--output", "certificate")
    leaks = module_of(server.directory / "certificate/leaks.py")
    assert leaks.check(leaks.Evidence((server.directory / "certificate/evidence.cbor").read_bytes())) == 0


def test_sql_and_derived_views_keep_the_types(store):
    def rows(statement):
        return [tuple(row.values()) for row in store.sql(statement).to_arrow().to_pylist()]

    assert rows(f"SELECT hash, wait, rate FROM visits, fx WHERE id = {BIG}") == [(MOST, LONG, 1.2)]
    assert rows("SELECT count(*) FROM fx__history") == [(2,)]
    for condition in ("wait > INTERVAL '1 day'", "wait BETWEEN INTERVAL '1 day' AND INTERVAL '3 days'"):
        assert rows(f"SELECT id FROM visits WHERE {condition}") == [(BIG,)]
    sql = "SELECT max(hash) AS hash, max(wait) AS wait FROM visits"
    store.apply(lineate.View("most", None, sql=sql), quiet=True)
    store.refresh("most")
    assert rows("SELECT hash, wait FROM most") == [(MOST, LONG)]


def test_exports_load_back(server, store):
    features = {"hash": "uint64", "wait": "duration", "waits": "list<duration>"}
    for kind in ("csv", "ndjson", "parquet"):
        server.client.json("sql", "SELECT * FROM visits__history", "--output", f"visits.{kind}")
        store.apply(lineate.View(f"of_{kind}", "user", features, event_time="ts"), quiet=True)
        store.ingest(f"of_{kind}", server.directory / f"visits.{kind}")
        found = store.sql(f"SELECT id, ts, hash, wait, waits FROM of_{kind}__history ORDER BY id DESC, ts")
        assert found.to_arrow().to_pylist() == VISITS
    server.client.json("export", "visits", "--as", "delta", "--output", "delta")
    last = DeltaTable(server.directory / "delta").to_pyarrow_table(engine="datafusion").sort_by("hash").to_pylist()[-1]
    assert (last["hash"], last["wait"], last["waits"]) == (Decimal(MOST), 172_800_000_000, [-1_500_001, None])


def test_files_have_them_as_people_write_them(server, store):
    store.apply(lineate.View("written", None, {"hash": "uint64", "wait": "duration"}), quiet=True)
    lines = ['2024-01-01T00:00:00Z,"18,446,744,073,709,551,615",-1 days +23:00:00', "2024-01-02T00:00:00Z,NA,NA"]
    store.ingest("written", server.client.write("written.csv", "\n".join(["event_timestamp,hash,wait", *lines])))
    found = store.sql("SELECT hash, wait FROM written__history ORDER BY event_timestamp").to_arrow()
    assert found.to_pydict() == {"hash": [MOST, None], "wait": [-HOUR, None]}


@pytest.mark.parametrize(
    ("data_type", "values", "why"),
    [
        ("duration", [90], "has no unit"),
        ("duration", [pd.Timedelta("1001ns")], "finer than a microsecond"),
        ("duration", [np.timedelta64(1, "M")], "fixed length"),
        ("float64", [HOUR], "total_seconds"),
        ("uint64", [-1], "does not fit uint64"),
        ("uint64", [2**64], "does not fit uint64"),
    ],
)
def test_what_would_change_is_refused(store, data_type, values, why):
    store.apply(lineate.View(f"of_{data_type}", None, {"x": data_type}), quiet=True)
    for rows in ({"event_timestamp": [START], "x": values}, {"event_timestamp": START, "x": values[0]}):
        with pytest.raises(lineate.InvalidError, match=why):
            store.push(f"of_{data_type}", rows)


def test_what_would_be_inexact_cannot_be_defined(store):
    for aggregate in (lineate.Sum("hash", over="1d"), lineate.Avg("wait", over="1d")):
        with pytest.raises(lineate.InvalidError, match="CAST"):
            store.apply(lineate.Aggregates("wrong", "user", "visits", {"x": aggregate}), quiet=True)


def test_sums_of_unsigned_values_and_of_durations_are_exact_or_null(store):
    sums = {"twice": "visits__hash + visits__hash", "long": "visits__wait + INTERVAL '1 day' > INTERVAL '30 hours'"}
    store.apply(lineate.Service("sums", ["visits.*"], on_demand=sums), quiet=True)
    found = [store.get("sums", {"id": BIG}, at=at, mode="event")[0] for at in (START, START + HOUR)]
    assert [(row["twice"], row["long"]) for row in found] == [(14, False), (None, True)]


def test_infer_finds_the_types_and_names_what_it_leaves_out(monkeypatch):
    monkeypatch.setenv("LINEATE_BIN", str(binary()))
    columns = {"ts": [START] * 2, "wait": pa.array([1, 2], pa.duration("s")), "clock": [START.time()] * 2}
    columns["flags"] = pa.array([[(True, 1)]] * 2, pa.map_(pa.bool_(), pa.int64()))
    for ids, expected in [
        ([BIG, 1], "uint64"),
        (pa.array([Decimal(1), Decimal(2)], pa.decimal128(38, 0)), "int64"),
        ([uuid.uuid4(), uuid.uuid4()], "uuid"),
    ]:
        with pytest.warns(lineate.DataWarning, match="`flags` is left out"):
            view, _ = lineate.infer({"user_id": ids} | columns, "v")
        assert (view.entity.keys, view.features) == ({"user_id": expected}, {"wait": "duration", "clock": "duration"})


def test_an_erasure_reaches_the_aggregates_of_everyone(server, store):
    store.push("visits", {"id": MOST, "ts": START, "hash": 8, "wait": HOUR, "waits": None})
    assert store.get("rates")[0]["everyone__hashes_1d"] == 4
    server.client.json("erase", "--entity", f"user={MOST}", "--order", "case 7", "--yes")
    assert store.get("mixed", {"id": MOST})[0]["visits__hash"] is None
    assert store.get("rates")[0] == RATES
    server.client.verified()
