"""A wrong or late load reaches only the training sets whose labels could read its event times."""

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
