"""In a store that is in use, `dataset certify` writes what its script accepts, or refuses and names the cause."""

import datetime
import json
import shutil
import subprocess
import time
from unittest import mock

import pytest
from program import DEADLINE_S, binary, environment, module_of, serving

HEAD = """
project: shop
entities: [{name: card, keys: [{name: id, type: int64}]}, {name: shop, keys: [{name: m, type: int64}]}]
"""
AMOUNT, FEE = "{name: amount, type: int64}", "{name: fee, type: int64}"
# More keys than ranges of buckets, so that the stored order is not that of the load.
KEYS = range(40)


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    with serving(tmp_path_factory.mktemp("in_use")) as server:
        yield server.client


def define(store, name, features=AMOUNT, more="", others=""):
    view = f"{{name: {name}, entity: card, event_time: at, features: [{features}]{more}}}"
    store.json("apply", "-", "--yes", "--empty", stdin=f"{HEAD}views: [{view}{others}]")


def load(store, view, keys=KEYS, at="2024-01-01T00:00:00Z", command="ingest", **more):
    lines = [",".join(["id,at,amount", *more]), *(",".join(map(str, [key, at, key, *more.values()])) for key in keys)]
    return store.json(command, view, store.write("rows.csv", "\n".join(lines)))


def create(store, name, feature, *words, keys=KEYS, at="2024-06-01T00:00:00Z"):
    store.json("apply", "-", "--yes", stdin=f"{HEAD}services: [{{name: {name}, features: [{feature}]}}]")
    store.write("labels.csv", "id,event_timestamp\n" + "".join(f"{key},{at}\n" for key in keys))
    store.json("dataset", "create", name, "--spine", "labels.csv", "--service", name, *words)


def assert_certified(store, name):
    assert store.run("dataset", "certify", name, "--output", name).stdout.startswith("✓")
    leaks = module_of(store.directory / name / "leaks.py")
    evidence = (store.directory / name / "evidence.cbor").read_bytes()
    leaks.verify.check(evidence)
    assert leaks.check(leaks.Evidence(evidence)) == 0


def refusal(store, name):
    message = store.refused("dataset", "certify", name, "--output", "refused", kind="not_found")
    assert not [*store.directory.glob("refused"), *store.directory.glob(".lineate-*")]
    return message


def test_a_derived_view_is_certified_also_if_its_input_has_lost_rows(store):
    derived = ', {name: ratios, entity: card, sql: "SELECT id, amount / avg(amount) OVER () AS ratio FROM base"}'
    define(store, "base", others=derived)
    first = load(store, "base")
    store.json("refresh", "ratios", "--at", "2024-02-01T00:00:00Z")
    load(store, "base", range(20, 60), "2024-02-02T00:00:00Z")
    store.json("refresh", "ratios", "--at", "2024-03-01T00:00:00Z")
    create(store, "derived", "ratios.ratio", "--split", "key:80,20")
    store.json("erase", f"load:l{first['load_id']}", "--what", "hashes", "--yes")
    assert_certified(store, "derived")
    create(store, "unhashed", "base.amount")
    assert f"the hashes of load:l{first['load_id']} of view base were erased" in refusal(store, "unhashed")


def test_an_earlier_version_is_certified_with_the_rows_of_a_later_one(store):
    define(store, "grown")
    load(store, "grown")
    define(store, "grown", f"{AMOUNT}, {FEE}")
    load(store, "grown", at="2024-01-02T00:00:00Z", fee=1)
    load(store, "grown", range(9), "2024-01-03T00:00:00Z", "push", fee=2)
    create(store, "narrow", "grown@v1.amount")
    assert_certified(store, "narrow")


def test_rows_of_fills_and_releases_are_certified(store):
    define(store, "copied", "{name: amount, type: int32}")
    load(store, "copied")
    define(store, "copied", more=", rules: [{name: small, check: amount < 50, else: hold}]")
    store.json("fill", "copied")
    load(store, "copied", range(30, 90), "2024-01-02T00:00:00Z")
    define(store, "copied", f"{AMOUNT}, {FEE}")
    store.json("fill", "copied", "--from", "copied_held")
    fees = "id,at,fee\n" + "".join(f"{key},2024-01-01T00:00:00Z,3\n" for key in KEYS)
    store.json("fill", "copied", "--values", store.write("fees.csv", fees))
    create(store, "filled", "copied.amount, copied.fee", keys=range(90))
    assert_certified(store, "filled")


def test_sets_are_certified_after_an_erasure(store):
    for view, command in (("loaded", "ingest"), ("pushed", "push")):
        define(store, view)
        load(store, view, [1000, 1001], command=command)
    create(store, "with_person", "loaded.amount", keys=[1000, 1001])
    create(store, "before", "loaded.amount", keys=[1000])
    store.json("erase", "--entity", "card=1001", "--order", "request", "--yes")
    create(store, "after", "pushed.amount", keys=[1000])
    assert_certified(store, "with_person")
    assert_certified(store, "before")
    assert_certified(store, "after")
    checks = store.json("dataset", "verify", "with_person")["checks"]
    assert checks[-1] == {"name": "rows unchanged since the last erasure", "count": 1, "bytes": 0}


def test_verify_names_an_erasure_that_only_took_values(store):
    events = "{name: visits, entity: card, event_time: at, identity: row, features: [{name: m, type: int64}]}"
    shops = "{name: shops, entity: shop, event_time: at, features: [{name: size, type: int64}]}"
    store.json("apply", "-", "--yes", stdin=f"{HEAD}views: [{events}, {shops}]")
    store.json("ingest", "visits", store.write("visits.csv", "id,at,m\n2000,2024-01-01T00:00:00Z,7\n"))
    store.json("ingest", "shops", store.write("shops.csv", "m,at,size\n7,2024-01-01T00:00:00Z,3\n"))
    create(store, "joined", "visits.m, {view: shops, features: [size], keys: {m: visits.m}}", keys=[2000])
    store.json("erase", "--entity", "shop=7", "--order", "request", "--yes")
    assert "an erasure removed values" in store.refused("dataset", "verify", "joined", kind="not_found")
    assert "an erasure removed values of visits__m; create it again" in refusal(store, "joined")


def test_a_load_that_has_lost_all_its_rows_needs_no_hash(store):
    define(store, "emptied")
    load(store, "emptied")
    load(store, "emptied", [3000])
    store.json("erase", "--entity", "card=3000", "--order", "request", "--yes")
    create(store, "rest", "emptied.amount")
    assert_certified(store, "rest")


def test_success_depends_on_whether_a_correction_changes_a_value(store):
    squares = ", {name: squares, entity: card, events: small, aggregates: [{name: all, sum: n * n, over: [36500d]}]}"
    define(store, "small", "{name: n, type: int32}", ", identity: row", squares)
    service = (
        '{name: squared, features: [small.n, "squares.*"], on_demand: [{name: own, expression: small__n * small__n}]}'
    )
    store.json("apply", "-", "--yes", stdin=f"{HEAD}services: [{service}]")
    columns = ["squares__all_36500d", "own"]
    for name, value, differing in (("fitting", 5, []), ("wrapping", 50_000, columns)):
        store.json("ingest", "small", store.write("small.csv", f"id,at,n\n1,2024-01-01T00:00:00Z,{value}\n"))
        store.write("labels.csv", "id,event_timestamp\n1,2024-06-01T00:00:00Z\n")
        store.json("dataset", "create", name, "--spine", "labels.csv", "--service", "squared")
        run = store.run("dataset", "certify", name, "--output", name, "--format", "json")
        report = json.loads(run.stdout)
        assert (report["corrected_columns"], report["not_recomputed_columns"]) == (columns, differing)
        with mock.patch("sys.argv", ["leaks.py"]):
            checked = module_of(store.directory / name / "leaks.py").main()
        assert (run.code, report["certified"], checked) == ((1, False, 2) if differing else (0, True, 0))


def test_a_retention_is_named_as_the_cause(store):
    define(store, "aging", more=", ttl: 1d")
    load(store, "aging", at="2020-01-01T00:00:00Z")
    load(store, "aging", at=datetime.datetime.now(datetime.UTC).isoformat())
    create(store, "aged", "aging.amount", at="2020-01-01T12:00:00Z")
    define(store, "aging", more=", ttl: 1d, retention: 30d")
    deadline = time.monotonic() + DEADLINE_S
    while store.run("dataset", "verify", "aged").code == 0 and time.monotonic() < deadline:
        time.sleep(0.1)
    assert "were removed by the retention of view" in refusal(store, "aged")


@pytest.mark.skipif(not shutil.which("faketime"), reason="skip[no-faketime]: faketime is not installed")
def test_no_success_is_reported_if_corrected_commit_times_can_matter(place):
    apply = [binary(), "--data-dir", "store", "apply", place.write("shop.yaml", HEAD)]
    subprocess.run(["faketime", "-m", "-f", "+365d", *apply], cwd=place.directory, env=environment(), check=True)
    # Without this file, the host seems to have been restarted.
    (place.directory / "store/CLOCK").unlink()
    place.json("accept-clock", datetime.datetime.now(datetime.UTC).isoformat())
    with serving(place.directory) as server:
        store = server.client
        define(store, "ahead")
        load(store, "ahead")
        for mode in ("event", "served"):
            create(store, mode, "ahead.amount", "--mode", mode, at=datetime.datetime.now(datetime.UTC).isoformat())
        assert_certified(store, "event")
        run = store.run("dataset", "certify", "served", "--output", "served")
        assert run.code == 1 and "✓" not in run.stdout and "corrections of the store's clock" in run.stdout
