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
def test_the_values_of_an_outdated_refresh_are_undecided(store, days):
    bad = load(store, days, {2: 999})
    store.refresh("recent")
    score(store, "a", "derived")
    load(store, 2, {2: 21}, replace=bad)
    store.refresh_outdated()
    score(store, "after", "derived")
    found = store.changed_predictions(bad)
    undecided = found.undecided.sort_by("prediction_id").to_pydict()
    assert (found.predictions.num_rows, undecided["prediction_id"]) == (0, ["a1", "a2", "a3"])
    assert undecided["corrected.people__income"] == [10, 21, 30]
    assert undecided["corrected.recent__top"] == [None] * 3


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
