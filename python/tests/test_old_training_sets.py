"""Training sets and predictions after removals of rows and erasures."""

import datetime

import lineate
import pytest
from program import serving
from test_derived_views import eventually

NOW = datetime.datetime.now(datetime.UTC)
DEFINITIONS = """
project: credit
entities: [{name: customer, keys: [{name: id, type: int64}]}, {name: shop, keys: [{name: shop_id, type: int64}]}]
views:
  - name: payments
    entity: customer
    event_time: at
    identity: []
    features: [{name: shop_id, type: int64}, {name: amount, type: int64}]
  - {name: spending, entity: customer, events: payments, aggregates: [{name: spent, sum: amount, over: [30d]}]}
  - {name: sales, entity: shop, events: payments, aggregates: [{name: sold, sum: amount, over: [2d, 30d]}]}
services: [{name: own, features: ["spending.*"]}, {name: both, features: ["spending.*", "sales.*"]}]
"""
LABELS = [{"id": key, "shop_id": 1, "event_timestamp": NOW} for key in range(4)]


@pytest.fixture
def credit(tmp_path):
    with serving(tmp_path) as server, lineate.connect(server.address) as store:
        server.client.json("apply", "-", "--yes", stdin=DEFINITIONS)
        at = NOW - datetime.timedelta(days=10)
        store.ingest("payments", [{"id": key, "at": at, "shop_id": 1, "amount": 5} for key in range(4)])
        yield server.client, store


def erase(program, key):
    return program.json("erase", "--entity", key, "--order", "ticket", "--yes")


def test_a_set_loses_its_rows_and_keeps_its_model(credit):
    program, store = credit
    made = store.training_set(LABELS, "own", name="loans")
    model = store.register_model("risk", datasets=[made])
    with pytest.raises(lineate.ConflictError, match="`rows_only=True` removes its rows"):
        store.remove(made, yes=True)
    with pytest.raises(lineate.InvalidError, match="is for stored training sets"):
        store.remove(model, rows_only=True, yes=True)
    assert store.remove(made, rows_only=True, yes=True) == ["the rows of dataset:credit/loans@v1"]
    assert store.dataset("loans").rows_removed
    for command in ("pull", "verify"):
        assert "were removed" in program.refused("dataset", command, "loans", kind="not_found")
    assert store.verify(model).checks["training sets not compared, their rows were removed"] == 1
    store.ingest("payments", [{"id": 0, "at": NOW - datetime.timedelta(days=1), "shop_id": 1, "amount": 1}])
    assert "its rows were removed" in str(program.json("recall", "view:payments"))
    assert erase(program, "customer=1")["models"] == [model.node]
    assert not any(store.dataset("loans").hashes.values())
    assert store.verify()


def test_a_retention_takes_the_sets_that_no_live_model_or_gate_needs(tmp_path):
    labels = [label | {"bad": label["id"] % 2} for label in LABELS]
    gate = "monitors: [{model: risk@next, gate: {test: holdout@v1, label: bad, expect: [auc >= 0.5]}}]"
    with serving(tmp_path) as server, lineate.connect(server.address) as store:
        server.client.json("apply", "-", "--yes", stdin=DEFINITIONS)
        live, tested, _ = (store.training_set(labels, "own", name=name) for name in ("live", "tested", "holdout"))
        model = store.register_model("risk", datasets=[live])
        store.evaluate(model, tested, [0.1, 0.9, 0.1, 0.9], label="bad")
        store.promote(model, "production")
        server.client.json("apply", "-", "--yes", stdin=DEFINITIONS + gate)
        unused = store.register_model("risk", datasets=[store.training_set(labels, "own", name="old")])
    with serving(tmp_path, LINEATE_TRAINING_SET_RETENTION="1ms") as server, lineate.connect(server.address) as store:
        eventually(lambda: store.dataset("old").rows_removed, bool)
        sets = server.client.json("dataset", "list")["datasets"]
        assert [one["name"] for one in sets if one["rows_removed"]] == ["old"]
        assert store.verify(unused) and store.verify()


def test_the_remaining_rows_verify_after_each_erasure(credit):
    program, store = credit
    sets = {"verified": store.training_set(LABELS, "own"), "partly verified": store.training_set(LABELS, "both")}
    for left in (3, 2):
        erase(program, f"customer={left}")
        for verdict, made in sets.items():
            report = store.verify(made)
            assert repr(report).startswith(verdict)
            assert report.checks["rows unchanged since the last erasure"] == left
        assert sets["verified"].verify()
        why = program.refused("dataset", "verify", sets["partly verified"].name, kind="not_found")
        assert "its rows are unchanged since the last erasure, but the join cannot" in why


def test_only_windows_that_could_have_an_erased_event_are_undecided(credit):
    program, store = credit
    log = store.log_predictions(store.register_model("risk"))
    log.add(store.get("both", {"id": [0], "shop_id": [2]}), [0.5], ids=["p"])
    log.flush()

    def undecided():
        return {name for name, feature in store.explain("p").features.items() if feature.unknown}

    erase(program, "customer=3")
    assert undecided() == {"sales__sold_30d"}
    erase(program, "shop=1")
    assert undecided() == {"sales__sold_30d", "spending__spent_30d"}
