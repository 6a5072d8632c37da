"""A wrong or late load reaches only the training sets whose labels could read its event times."""

from datetime import UTC, datetime

import lineate
import pytest
from program import serving
from test_impact import BY_SHOP, PAY, PLAIN, Project, day, event, names, paid

pytestmark = pytest.mark.filterwarnings("ignore::lineate.DataWarning")

EXPIRING = PLAIN % ("plain", ", ttl: 2d")
DOUBLED = "{name: doubled, entity: card, ttl: 1d, sql: 'SELECT id, 2 * amount AS twice FROM plain'}"


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with serving(tmp_path_factory.mktemp("label_times")) as running:
        yield running


def reached(project: Project, load: str) -> set[str]:
    return names(project.store.withdraw(load, plan=True).datasets)


def test_labels_reach_back_by_ttls_and_windows_and_ahead_by_targets(server):
    views = [PAY, BY_SHOP.replace("[30d]", "[2d], offset: [1d]"), EXPIRING]
    services = {"latest": "[pay.amount]", "window": "['by_shop.*']", "ttl": "[plain.amount]"}
    project = Project(server, "reaches", views, services)
    events = {on: project.load("pay", event(1, on, on)) for on in (16, 17, 21)}
    states = {on: project.load("plain", paid(1, on, on)) for on in (17, 18, 20, 21, 25, 26)}
    # All labels are of day 20.
    for service in services:
        project.train(service, id=[1], m=[7])
    targets = {"later": lineate.Target("plain.amount", after="5d")}
    project.store.training_set([{"id": 1, "at": day(20)}], "ttl", time="at", name="ahead", targets=targets)
    assert [reached(project, load) for load in events.values()] == [{"latest"}, {"latest", "window"}, set()]
    both = {"ttl", "ahead"}
    assert [reached(project, load) for load in states.values()] == [set(), both, both, set(), {"ahead"}, set()]


def test_only_the_refreshes_that_labels_see_pass_a_load_on(server):
    project = Project(server, "passed", [EXPIRING, DOUBLED], {"twice": "[doubled.twice]"})
    loads = [project.load("plain", paid(1, on, on)) for on in (10, 17, 25)]
    for on in (11, 19, 26):
        project.store.refresh("doubled", at=day(on))
    project.train("twice")
    assert [reached(project, load) for load in loads] == [set(), {"twice"}, set()]
    late = [project.load("plain", paid(2, on, on)) for on in (10, 18, 25)]
    assert [project.recall(load)[1] for load in late] == [set(), {"twice"}, set()]


def test_a_set_without_rows_keeps_its_times(server):
    project = Project(server, "emptied", [EXPIRING], {"ttl": "[plain.amount]"})
    project.load("plain", paid(1, 19, 1))
    project.train("ttl")
    project.store.remove("dataset:ttl@v1", rows_only=True, yes=True)
    late = [project.load("plain", paid(1, on, on)) for on in (17, 20, 21)]
    assert [project.recall(load)[1] for load in late] == [set(), {"ttl"}, set()]


@pytest.mark.long
@pytest.mark.parametrize("write", ["load", "push"])
def test_a_served_set_is_marked_only_if_a_label_could_see_the_rows(server, write):
    views = [PLAIN % ("plain", ""), DOUBLED]
    project = Project(server, f"served_{write}", views, {"direct": "[plain.amount]", "twice": "[doubled.twice]"})
    store = project.store
    project.load("plain", paid(1, 18, 1))
    began = datetime.now(UTC)
    if write == "load":
        wrong = [project.load("plain", paid(1, 19, 50))]
    else:
        store.push("plain", [paid(1, 19, 50)])
        wrong = ["view:plain", "--since", began.isoformat()]
    store.refresh("doubled")
    before = datetime.now(UTC)
    project.program.json("withdraw", *wrong, "--yes")
    withdrawn = datetime.now(UTC)

    def trained(service: str, *times: datetime, snapshot: datetime | None = None) -> tuple[list[int], bool]:
        labels = [{"id": 1, "at": time} for time in times]
        stored = store.training_set(labels, service, time="at", name=service, mode="served", snapshot=snapshot)
        model = store.register_model(service, datasets=[stored])
        return stored.to_arrow().columns[-1].to_pylist(), "withdrawn" in project.mark(f"model:{model.name}")

    assert trained("direct", before, withdrawn) == ([50, 1], True)
    assert trained("direct", withdrawn, snapshot=before) == ([50], True)
    assert trained("twice", before) == ([100], True)
    assert [trained("direct", withdrawn), trained("twice", withdrawn)] == [([1], False), ([2], False)]


@pytest.mark.long
def test_many_harmless_withdrawals_from_a_collection_do_not_hide_a_harmful_one(server):
    project = Project(server, "collected", [EXPIRING], {"ttl": "[plain.amount]"})
    read = project.load("plain", paid(1, 19, 1))
    unread = [project.load("plain", paid(card, 10 if card % 2 else 25, 1)) for card in range(70)]
    project.train("ttl")
    for load in unread[:10]:
        project.store.withdraw(load, yes=True)
    assert project.mark("model:ttl@v1") == ""
    project.store.withdraw(read, yes=True)
    assert "withdrawn" in project.mark("model:ttl@v1")


@pytest.mark.long
def test_a_gate_refuses_a_model_only_if_one_of_its_sets_could_read_the_load(server):
    project = Project(server, "gated", [EXPIRING], {"ttl": "[plain.amount]"})
    store = project.store
    loads = {on: project.load("plain", paid(1, on, on)) for on in (9, 15, 19)}

    def training_set(on: int) -> lineate.TrainingSet:
        labels = [{"id": card, "at": day(on), "bad": card} for card in (0, 1)]
        return store.training_set(labels, "ttl", time="at", name=f"day{on}")

    def promote(*datasets: lineate.TrainingSet) -> None:
        model = store.register_model("risk", datasets=list(datasets))
        store.evaluate(model, test_set, [0.1, 0.9], label="bad")
        store.promote(model, "production")
        assert store.model("risk@production").name == model.name

    early, late, test_set = (training_set(on) for on in (10, 20, 21))
    promote(late)
    gate = "{model: risk@production, gate: {test: day21@v1, label: bad, expect: [auc >= 0.9]}}"
    store.apply(f"project: gated\nmonitors: [{gate}]", quiet=True)
    store.withdraw(loads[15], yes=True)
    promote(early, late)
    store.withdraw(loads[9], yes=True)
    with pytest.raises(lineate.GateError, match="made from withdrawn"):
        promote(early, late)
    promote(late)
    promote(training_set(10), late)


@pytest.mark.long
def test_each_load_that_shows_in_a_value_reaches_its_set(server):
    views = [
        PAY.replace("identity: []", "identity: [], ttl: 3d"),
        "{name: shops, entity: shop, event_time: ts, ttl: 5d, features: [{name: stars, type: int64}]}",
        BY_SHOP.replace("over: [30d]", "over: [4d], offset: [4d], step: 4d"),
        "{name: past, entity: card, events: pay, aggregates: [{name: seen, last_k: m, k: 2, over: [7d]}]}",
        "{name: ever, entity: card, events: pay, aggregates: [{name: most, max: amount, over: [all]}]}",
    ]
    services = {
        "stepped": "['by_shop.*']",
        "lifetime": "['ever.*']",
        "chained": "[pay.m, {view: shops, keys: {m: pay.m}}]",
        "listed": "[past.seen_7d, {view: shops, keys: {m: past.seen_7d}, pool: avg}]",
    }
    project = Project(server, "shown", views, services)
    # Each day has a card and a shop of its own, so a value shows which loads were read.
    days = range(7, 23)
    events = [project.load("pay", paid(on, on, 1, m=on, tip=0)) for on in days]
    shops = [project.load("shops", {"m": on, "ts": day(on), "stars": 1}) for on in days]
    labels = [{"id": on, "m": on, "at": day(20)} for on in days]
    sets = {name: project.store.training_set(labels, name, time="at", name=name).to_arrow() for name in services}
    for loads, readers in ((events, list(services)), (shops, ["chained", "listed"])):
        named = [reached(project, load) for load in loads]
        assert named[0] <= {"lifetime"} and not named[-1]
        for reader in readers:
            values = sets[reader].columns[-1].to_pylist()
            assert any(values), reader
            assert all(reader in sets_of_load for sets_of_load, value in zip(named, values, strict=True) if value)
