"""A definition object that was edited is applied with its service, or reported when it is used."""

import dataclasses

import lineate
import pytest

pytestmark = pytest.mark.filterwarnings("ignore::lineate.DataWarning", "error:the object")
USER = lineate.Entity("user", {"id": "int64"})
EVENTS = lineate.View("events", USER, {"x": "int64"}, event_time="ts", identity="row")
LABELS = [{"id": 1, "ts": "2024-01-02T00:00:00Z"}]


def stats(where=None):
    return lineate.Aggregates("stats", USER, EVENTS, {"total": lineate.Sum("x", over="7d", where=where)})


@pytest.mark.parametrize("hold", [lambda view: view, lambda view: view.use("total_7d")])
def test_the_views_of_a_service_are_applied_and_compared(opened, hold):
    first, edited = (lineate.Service("s", [hold(view)]) for view in (stats(), stats("x > 1")))
    opened.apply(first, quiet=True)
    opened.ingest(EVENTS, [{"id": 1, "ts": "2024-01-01T00:00:00Z", "x": x} for x in (1, 2)])

    def total(service):
        return opened.training_set(LABELS, service, time="ts").to_arrow()["stats__total_7d"][0].as_py()

    assert total(first) == 3
    with pytest.warns(lineate.DataWarning, match="`s` differs.*view stats"):
        assert total(edited) == 3
    opened.apply(edited, quiet=True, yes=True)
    assert total(edited) == 2
    with pytest.warns(lineate.DataWarning, match="`s` differs"):
        opened.get(first, {"id": 1})
    with pytest.raises(lineate.InvalidError, match="two different views"):
        opened.plan(first, dataclasses.replace(edited, name="other"))


def test_a_service_that_cannot_be_applied_can_still_name_a_stored_one(opened):
    service = lineate.Service("s", [stats(), stats("x > 1").use("total_7d", alias="other")])
    opened.apply(stats(), service, quiet=True)
    with pytest.warns(lineate.DataWarning, match="two different views"):
        assert opened.get(service, {"id": 1}).to_arrow()["other__total_7d"].to_pylist() == [0]


def test_an_edit_in_place_is_noticed(opened):
    view = dataclasses.replace(EVENTS, features={"x": "int64"})
    opened.apply(f"project: main\n{view}", lineate.Service("s", [view]), quiet=True)
    opened.push(view, LABELS[0] | {"x": 1})
    view.features["x"] = "float64"
    with pytest.warns(lineate.DataWarning, match="`events` differs"):
        opened.push(view, LABELS[0] | {"x": 1})
