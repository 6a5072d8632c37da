"""Views of tables without times."""

from dataclasses import replace
from datetime import datetime, timezone

import lineate
import pytest

pytestmark = pytest.mark.filterwarnings("ignore::lineate.DataWarning")

PRODUCTS = lineate.View("products", lineate.Entity("product", {"id": "int64"}), {"price": "int64"}, event_time="")
LONG_AGO = datetime(1950, 5, 13, tzinfo=timezone.utc)
DRIVERS = """driverId,driverRef,code,dob,nationality
1,hamilton,HAM,1985-01-07,British
2,michael,MSC,1969-01-03,German
3,mick,MSC,1999-03-22,German
"""


def define(store: lineate.Store, name: str) -> None:
    store.apply(lineate.Service(name, [replace(PRODUCTS, name=name)]), quiet=True)


def rows(*prices: int) -> list[dict[str, int]]:
    return [{"id": key, "price": price} for key, price in enumerate(prices)]


def prices(store: lineate.Store, name: str, at: datetime | None = None) -> list[int | None]:
    keys = [{"id": 0}, {"id": 1}]
    found = store.training_set([key | {"event_timestamp": at} for key in keys], name) if at else store.get(name, keys)
    return found.to_arrow()[f"{name}__price"].to_pylist()


def test_only_the_first_load_reaches_earlier_labels(shared):
    define(shared, "changing")
    shared.ingest("changing", rows(1))
    between = datetime.now(timezone.utc)
    with pytest.warns(lineate.DataWarning, match="count from now on"):
        shared.ingest("changing", rows(2, 3))
    assert prices(shared, "changing") == [2, 3]
    shared.ingest("changing", rows(1))
    assert prices(shared, "changing") == [1, 3]
    shared.push("changing", rows(4))
    assert prices(shared, "changing") == prices(shared, "changing", datetime.now(timezone.utc)) == [4, 3]
    assert prices(shared, "changing", LONG_AGO) == prices(shared, "changing", between) == [1, None]
    assert {change.kind for change in shared.plan(shared.view("changing")).changes} == {"unchanged"}


def test_a_replacement_corrects_the_first_load(shared):
    define(shared, "mended")
    load = shared.ingest("mended", rows(1, 1))
    load = shared.ingest("mended", rows(2, 2), replace=load, yes=True)
    assert prices(shared, "mended", LONG_AGO) == [2, 2]
    shared.push("mended", rows(3))
    with pytest.raises(lineate.InvalidError, match="from when it counts"):
        shared.ingest("mended", rows(4, 4), replace=load, yes=True)
    dated = [row | {"since": LONG_AGO} for row in rows(4, 4)]
    shared.ingest("mended", dated, columns={"event_time": "since"}, replace=load, yes=True)
    assert (prices(shared, "mended", LONG_AGO), prices(shared, "mended")) == ([4, 4], [3, 4])


@pytest.mark.parametrize("field", ["ttl", "retention", "fresh"])
def test_durations_need_an_event_time(shared, field):
    with pytest.raises(lineate.InvalidError, match=f"`{field}` needs an `event_time`"):
        shared.plan(replace(PRODUCTS, **{field: "1d"}))


def test_a_date_of_birth_is_no_event_time(shared, tmp_path):
    path = tmp_path / "drivers.csv"
    path.write_text(DRIVERS)
    with pytest.warns(lineate.DataWarning, match="no event time"):
        view, service = lineate.infer(path, "drivers")
    assert (list(view.entity.keys), view.event_time, view.ttl, view.features["dob"]) == (
        ["driver_id"],
        "",
        None,
        "date",
    )
    shared.apply(view, service, quiet=True)
    assert shared.ingest("drivers", path) == 3
    assert lineate.infer(path, "drivers", time="dob")[0].event_time == "dob"


def test_a_push_brings_an_erased_key_back_and_a_load_does_not(place):
    def times() -> str:
        return str(
            place.json(
                "sql", "SELECT 'at ' || CAST(event_time AS VARCHAR) AS t FROM drivers__history WHERE driver_id = 1"
            )
        )

    path = place.write("drivers.csv", DRIVERS)
    assert place.run("apply", "-", stdin=place.run("infer", path).stdout).code == 0
    place.json("ingest", "drivers", path)
    assert "at 1900-01-01" in times()
    place.json("erase", "--entity", "driver=1", "--order", "request 1", "--yes")
    place.json("ingest", "drivers", path, "--again")
    assert "at " not in times()
    assert place.run("push", "drivers", path).code == 0
    assert "at 2" in times()
