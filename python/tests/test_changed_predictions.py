"""`recall --predictions --changed` lists the predictions that got wrong values, with the right ones."""

import csv
from datetime import UTC, datetime, timedelta

import lineate
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from program import serving

pytestmark = pytest.mark.filterwarnings("ignore::lineate.DataWarning")

NOW = datetime.now(UTC)
DEFINITIONS = """\
project: credit
entities: [{name: customer, keys: [{name: id, type: int64}]}]
views:
  - name: people
    entity: customer
    event_time: at
    identity: []
    features: [{name: income, type: int64}]
  - name: totals
    entity: customer
    events: people
    aggregates: [{name: earned, sum: income, over: [30d]}]
  - name: recent
    entity: customer
    sql: SELECT id, max(income) AS top FROM people__history WHERE "at" > now() - INTERVAL '5 days' GROUP BY id
services:
  - {name: scoring, features: [people.income]}
  - {name: derived, features: [people.income, recent.top]}
  - name: windows
    features: [totals.earned_30d]
    request: [{name: status, type: int64}]
    on_demand: [{name: rest, expression: totals__earned_30d - status}]
"""


@pytest.fixture
def server(tmp_path):
    with serving(tmp_path) as server:
        yield server


@pytest.fixture
def store(server):
    with lineate.connect(server.address) as store:
        store.apply(DEFINITIONS, quiet=True)
        store.register_model("risk")
        load(store, 20, {1: 10, 2: 20, 3: 30})
        yield store


def load(store, days, incomes, replace=None):
    rows = {"id": list(incomes), "at": [NOW - timedelta(days=days)] * len(incomes), "income": list(incomes.values())}
    options = {"replace": replace.node, "yes": True} if replace else {}
    return store.ingest("people", pa.table(rows), **options)


def score(store, prefix, service="scoring", sent=None, **options):
    log = store.log_predictions("risk@v1")
    features = store.get(service, {"id": [1, 2, 3]} | (sent or {}), **options)
    log.add(features, [0.25, 0.5, 0.75], ids=[f"{prefix}{key}" for key in (1, 2, 3)])
    log.close()


def corrected(store, bad, feature="people__income"):
    found = store.changed_predictions(bad)
    assert found.undecided.to_pylist() == []
    return sorted((row["prediction_id"], row[feature]) for row in found.corrected.to_pylist())


def test_the_last_replacement_takes_the_place_of_the_load(store):
    score(store, "before")
    bad = load(store, 2, {1: 11, 2: 999})
    score(store, "a")
    assert corrected(store, bad) == [("a1", 10), ("a2", 20)]
    second = load(store, 2, {1: 11, 2: 21, 3: 31}, replace=bad)
    score(store, "b")
    assert corrected(store, bad) == [("a2", 21), ("a3", 31)]
    third = load(store, 2, {1: 11, 2: 22}, replace=second)
    assert corrected(store, bad) == [("a2", 22), ("b2", 22), ("b3", 30)]
    store.withdraw(third.node, yes=True)
    assert corrected(store, bad) == [("a1", 10), ("a2", 20), ("b1", 10), ("b2", 20), ("b3", 30)]


def test_a_replacement_loses_to_a_correction_that_came_after_the_load(store):
    bad = load(store, 2, {1: 999})
    load(store, 2, {1: 12})
    score(store, "a")
    load(store, 2, {1: 11}, replace=bad)
    assert store.changed_predictions(bad).all_clear


def test_windows_and_expressions_are_computed_again(store):
    bad = load(store, 2, {1: 1, 2: 999})
    score(store, "a", "windows", {"status": [4, 5, 6]})
    load(store, 2, {1: 1, 2: 2}, replace=bad)
    found = store.changed_predictions(bad)
    sent = {"prediction_id": "a2", "id": 2, "status": 5}
    assert found.served.to_pylist() == [sent | {"totals__earned_30d": 1019, "rest": 1014}]
    assert found.corrected.to_pylist() == [sent | {"totals__earned_30d": 22, "rest": 17}]


def test_a_backtest_is_corrected_in_its_own_mode(store):
    bad = load(store, 2, {1: 11, 2: 999})
    score(store, "a", at=NOW - timedelta(days=1), mode="event")
    load(store, 2, {1: 11, 2: 21}, replace=bad)
    assert corrected(store, bad) == [("a2", 21)]


@pytest.mark.parametrize("days", [2, 10], ids=["read the load", "missed the replacement"])
def test_a_replaced_refresh_decides_the_predictions_that_used_the_old_one(store, days):
    bad = load(store, days, {2: 999})
    store.refresh("recent")
    score(store, "a", "derived")
    load(store, 2, {2: 21}, replace=bad)
    score(store, "after", "derived")
    assert corrected(store, bad, "recent__top") == [("a2", 21)]


@pytest.mark.parametrize(("days", "is_decided"), [(3, False), (10, True)], ids=["read", "not read"])
@pytest.mark.parametrize("route", ["ingest", "push"])
def test_a_repeated_refresh_that_has_read_newer_rows_stays_undecided(server, store, route, days, is_decided):
    bad = load(store, 2, {2: 999})
    store.refresh("recent")
    score(store, "a", "derived")
    getattr(store, route)("people", [{"id": 2, "at": NOW - timedelta(days=days), "income": 500}])
    load(store, 2, {2: 21}, replace=bad)
    (changed,) = store.changed_predictions(bad).predictions.to_pylist()
    wanted = (21, None) if is_decided else (None, ["recent__top"])
    assert (changed["corrected.recent__top"], changed["undecided_features"]) == wanted
    (printed,) = server.client.json("recall", bad.node, "--predictions", "--changed")["predictions"]
    assert ("recent__top" in (printed.get("undecided_features") or [])) != is_decided


def test_a_key_that_only_the_repeated_refresh_has_ends_with_the_next_refresh(store):
    bad = load(store, 10, {2: 999})
    store.refresh("recent", at=NOW - timedelta(days=7))
    score(store, "a", "derived")
    store.refresh("recent")
    score(store, "b", "derived")
    load(store, 10, {1: 11, 2: 21}, replace=bad)
    assert corrected(store, bad, "recent__top") == [("a1", 11), ("a2", 21), ("b1", None), ("b2", None)]


@pytest.fixture
def bad_nights(store):
    """Customer 1 is wrong on both nights, customer 2 on the first, and customer 3 on the second."""
    bad = [load(store, 3, {1: 900, 2: 900}), load(store, 2, {1: 800, 3: 800})]
    score(store, "a", "windows", {"status": [0, 0, 0]})
    return bad


def test_several_loads_are_corrected_together(server, store, bad_nights):
    first, second = bad_nights
    load(store, 3, {1: 1, 2: 1}, replace=first)
    load(store, 2, {1: 2, 3: 2}, replace=second)

    assert corrected(store, bad_nights, "rest") == [("a1", 13), ("a2", 21), ("a3", 32)]
    assert corrected(store, first, "rest") == [("a1", 13), ("a2", 21)]
    assert corrected(store, second, "rest") == [("a1", 13), ("a3", 32)]
    assert store.recall_predictions([first, second.node]).predictions.num_rows == 3
    for options in (["--predictions"], ["--predictions", "--changed"]):
        assert len(server.client.json("recall", first.node, second.node, *options)["predictions"]) == 3
    with pytest.raises(lineate.InvalidError, match="at least one load"):
        store.changed_predictions([])


def test_a_load_that_is_neither_named_nor_withdrawn_still_counts(store, bad_nights):
    assert corrected(store, bad_nights[0], "rest") == [("a1", 810), ("a2", 20)]
    assert corrected(store, bad_nights, "rest") == [("a1", 10), ("a2", 20), ("a3", 30)]


def test_one_file_can_replace_several_loads(store, bad_nights, tmp_path):
    rows = {"id": [1, 1], "at": [NOW - timedelta(days=days) for days in (3, 2)], "income": [1, 2]}
    pq.write_table(pa.table(rows), tmp_path / "both.parquet")
    for bad in bad_nights:
        store.ingest("people", tmp_path / "both.parquet", replace=bad, yes=True)
    assert corrected(store, bad_nights[1], "rest") == [("a1", 13), ("a3", 30)]


def test_withdrawn_pushes_are_left_out_as_well(store):
    since = datetime.now(UTC)
    store.push("people", [{"id": key, "at": NOW - timedelta(days=3), "income": 900} for key in (1, 2)])
    bad = load(store, 2, {1: 800})
    score(store, "a", "windows", {"status": [0, 0, 0]})
    store.withdraw("view:people", since=since, until=datetime.now(UTC), yes=True)
    assert corrected(store, bad, "rest") == [("a1", 10)]


def test_the_replacements_in_a_period_count(store):
    since = datetime.now(UTC)
    bad = [load(store, days, {1: 900, 2: days}) for days in (3, 2)]
    score(store, "a", "windows", {"status": [0, 0, 0]})
    load(store, 3, {1: 1, 2: 3}, replace=bad[0])
    assert "no replacement for 1 of the loads" in str(store.changed_predictions("view:people", since=since).warnings)

    load(store, 2, {1: 1, 2: 2}, replace=bad[1])
    found = store.changed_predictions("view:people", since=since)
    assert (found.corrected.select(["id", "rest"]).to_pylist(), found.warnings) == ([{"id": 1, "rest": 12}], [])


def test_the_repair_of_a_bad_repair_counts_in_a_period_that_begins_after_the_first_load(store):
    first = load(store, 2, {1: 900, 2: 21})
    since = datetime.now(UTC)
    bad_repair = load(store, 2, {1: 10, 2: 21}, replace=first)
    score(store, "a")
    load(store, 2, {1: 11, 2: 21}, replace=bad_repair)

    found = store.changed_predictions("view:people", since=since)
    assert found.corrected.select(["id", "people__income"]).to_pylist() == [{"id": 1, "people__income": 11}]
    assert corrected(store, bad_repair) == corrected(store, first) == [("a1", 11)]


def test_a_backtest_is_decided_however_many_commits_it_has(store):
    log = store.log_predictions("risk@v1")
    for hours in range(140):
        log.add(store.get("scoring", {"id": 1}, at=NOW - timedelta(days=10, hours=hours)), 0.5)
        log.flush()
    log.close()
    found = store.recall_predictions("load:l1")
    assert (found.predictions.num_rows, found.undecided.num_rows) == (140, 0)


def test_a_model_that_learned_from_the_load_prevents_the_all_clear(store):
    bad = load(store, 2, {2: 999})
    loans = store.training_set(pa.table({"id": [2], "event_timestamp": [NOW]}), "scoring", name="loans")
    store.register_model("risk", datasets=[loans])
    found = store.changed_predictions(bad)
    assert (found.corrected.num_rows, found.all_clear) == (0, False)


def test_files_have_every_scoring_of_an_id_and_keep_text_as_text(server, store, tmp_path):
    server.client.json("access", "govern", "credit", "--keep", "400d")
    bad = load(store, 2, {2: 999})
    score(store, "=A")
    score(store, "=A")
    command = ("recall", bad.node, "--predictions", "--changed")
    assert [one["features"] for one in server.client.json(*command)["predictions"]] == [["people__income"]] * 2
    for name in ("list.csv", "list.parquet"):
        report = server.client.json(*command, "--output", str(tmp_path / name))
        assert (report["changed"], report["undecided"], report["searched"]) == (2, 0, 6)
    names = ("prediction_id", "id", "output", "served.people__income", "corrected.people__income")
    rows = pq.read_table(tmp_path / "list.parquet").to_pylist()
    assert [[row[name] for name in names] for row in rows] == [["=A2", 2, 0.5, 999, 20]] * 2
    rows = csv.DictReader((tmp_path / "list.csv").read_text().splitlines())
    assert [[row[name] for name in names] for row in rows] == [["'=A2", "2", "0.5", "999", "20"]] * 2
