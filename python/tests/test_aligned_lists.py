"""Lists of `last_k` that keep their nulls: in expressions, and as keys."""

import datetime

import lineate
import pytest

pytestmark = pytest.mark.filterwarnings("ignore::lineate.DataWarning")

DRIVER = lineate.Entity("driver", {"driver_id": "int64"})
COLUMNS = {"grid": "int64", "finish": "int64"}
RACES = lineate.View("races", DRIVER, COLUMNS, event_time="ts", created_time="ts + 1m", identity=[])
PLACES = lineate.View("places", lineate.Entity("place", {"place": "int64"}), {"points": "int64"}, event_time="ts")


def form(nulls: str | None, **on_demand: str) -> lineate.Service:
    lists = {name: lineate.LastK(name, k=2, over="all", nulls=nulls) for name in COLUMNS}
    keys = {"place": "last.finish_all"}
    points = [PLACES.use("points", keys=keys), PLACES.use("points", alias="mean", keys=keys, pool="avg")]
    return lineate.Service("form", [lineate.Aggregates("last", DRIVER, RACES, lists), *points], on_demand=on_demand)


def day(number: int) -> datetime.datetime:
    return datetime.datetime(2024, 3, number, tzinfo=datetime.UTC)


@pytest.mark.parametrize(
    ("expressions", "warnings"),
    [
        ({"a": "last__grid_all[1] - last__finish_all[1]", "b": "a + 1"}, 1),
        ({"a": "last__grid_all[1]", "b": "a - last__finish_all[1]"}, 1),
        ({"a": "last__grid_all[1] * places__points[1]"}, 1),
        ({"a": "last__finish_all[1] * places__points[1]"}, 0),
    ],
)
def test_a_plan_warns_of_lists_that_skip_different_events(shared, expressions, warnings):
    for nulls, expected in [(None, warnings), ("keep", 0)]:
        assert sum("`nulls: keep`" in one for one in shared.plan(form(nulls, **expressions)).warnings) == expected


def test_a_null_keeps_its_place_in_lookups_and_training_sets(shared):
    shared.apply(form("keep", gained="last__grid_all[2] - last__finish_all[2]"), quiet=True)
    races = [{"ts": day(1), "grid": 5, "finish": 4}, {"ts": day(8), "grid": 20, "finish": None}]
    shared.ingest(RACES, [{"driver_id": 1, **race} for race in races])
    # A null must not be taken for the key 0.
    shared.ingest(PLACES, [{"place": 4, "ts": day(1), "points": 12}, {"place": 0, "ts": day(1), "points": 99}])
    expected = {
        "last__grid_all": [20, 5],
        "last__finish_all": [None, 4],
        "places__points": [None, 12],
        "mean__points": 12.0,
        "gained": 1,
    }
    training = shared.training_set([{"driver_id": 1, "event_timestamp": day(9)}], "form")
    assert training.to_arrow(columns=training.features).to_pylist() == [expected]
    assert shared.get("form", {"driver_id": 1})[0] == expected
