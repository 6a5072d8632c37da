"""Views of tables without times."""

import json
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import replace
from datetime import UTC, datetime

import lineate
import pytest
from program import serving
from routes import Routes

pytestmark = pytest.mark.filterwarnings("ignore::lineate.DataWarning")

PRODUCTS = lineate.View("products", lineate.Entity("product", {"id": "int64"}), {"price": "int64"}, event_time="")
LONG_AGO = datetime(1950, 5, 13, tzinfo=UTC)
DRIVERS = """driverId,driverRef,code,dob,nationality
1,hamilton,HAM,1985-01-07,British
2,michael,MSC,1969-01-03,German
3,mick,MSC,1999-03-22,German
"""
HOLDING = """project: main
entities: [{name: product, keys: [{name: id, type: int64}]}]
views:
  - name: products
    entity: product
    features: [{name: price, type: int64}]
    rules: [{name: plausible, check: price <= 500, else: hold}]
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
    between = datetime.now(UTC)
    with pytest.warns(lineate.DataWarning, match="count from now on"):
        shared.ingest("changing", rows(2, 3))
    assert prices(shared, "changing") == [2, 3]
    shared.ingest("changing", rows(1))
    assert prices(shared, "changing") == [1, 3]
    assert shared.ingest("changing", rows(1)) == 0
    shared.push("changing", rows(4))
    assert prices(shared, "changing") == prices(shared, "changing", datetime.now(UTC)) == [4, 3]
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


@pytest.mark.parametrize("name", ["withdrawn_first", "loaded_first"])
def test_a_replacement_that_is_dated_by_its_arrival_gives_no_all_clear(shared, name):
    define(shared, name)
    shared.ingest(name, rows(1))
    bad = shared.ingest(name, rows(1, 1))
    shared.register_model(name, {"weights": name.encode()})
    log = shared.log_predictions(name)
    log.add(shared.get(name, {"id": 0}), [0.5])
    log.close()
    if name == "withdrawn_first":
        shared.withdraw(bad, yes=True)
        repair = shared.ingest(name, rows(2, 1), replace=bad, yes=True)
    else:
        repair = shared.ingest(name, rows(2, 1))
        shared.ingest(name, rows(2, 1), replace=bad, yes=True)
    undated = shared.changed_predictions(bad)

    dated = [row | {"event_time": LONG_AGO} for row in rows(2, 1)]
    shared.ingest(name, dated, replace=repair, yes=True)
    found = shared.changed_predictions(bad)
    assert (found.corrected[f"{name}__price"].to_pylist(), found.incomplete) == ([2], [])
    assert "count from a later time" in "".join(undated.incomplete)


@pytest.mark.parametrize(
    ("name", "text", "why"),
    [
        ("a.csv", "id,price\n0,1\n0,2\n", "several rows for a key"),
        ("a.csv", "id,price,updatedAt\n0,1,2024-01-01\n", "the data has `updatedAt`"),
        ("a.ndjson", '{"id":0,"price":1,"ts":"2024-01-01"}\n', "the data has `ts`"),
        ("date=2024-01-01/a.csv", "id,price\n0,1\n", "the data has `date`"),
        ("a.csv", "id,price,event_time\n0,1,2024-01-01T00:00:00Z\n1,2,\n", "event_time"),
        ("a.ndjson", '{"id":0,"price":1}\n{"id":1,"price":2,"event_time":"2024-01-01T00:00:00Z"}\n', "or in none"),
    ],
)
def test_a_first_load_with_signs_of_times_is_refused(shared, tmp_path, name, text, why):
    define(shared, "forgotten")
    path = tmp_path / name
    path.parent.mkdir(exist_ok=True)
    path.write_text(text)
    with pytest.raises(lineate.InvalidError, match=why):
        shared.ingest("forgotten", path)
    assert prices(shared, "forgotten") == [None, None]


def test_a_time_with_an_unusual_name_causes_warnings(shared):
    define(shared, "unusual")
    with pytest.warns(lineate.DataWarning, match="labels of any time"):
        shared.ingest("unusual", [{"id": 0, "price": 1, "paid": LONG_AGO}])
    plan = shared.plan(replace(PRODUCTS, name="unusual", event_time="paid"))
    assert "also after a fill" in "".join(plan.warnings)


@pytest.mark.parametrize(("name", "price", "earlier"), [("same_data", 1, 1), ("newer_data", 2, None)])
def test_a_new_version_gives_no_newer_values_to_earlier_labels(shared, name, price, earlier):
    define(shared, name)
    shared.ingest(name, rows(1))
    retyped = replace(PRODUCTS, name=name, features={"price": "float64"})
    shared.apply(lineate.Service(name, [retyped]), yes=True, quiet=True, empty=True)
    shared.ingest(name, rows(price))
    assert prices(shared, name, LONG_AGO) == [earlier, None]
    shared.fill(name)
    assert (prices(shared, name, LONG_AGO), prices(shared, name)) == ([1, None], [price, None])


def test_an_export_keeps_its_times_when_it_is_loaded(shared, tmp_path):
    define(shared, "exported")
    define(shared, "reloaded")
    shared.ingest("exported", rows(1))
    shared.push("exported", rows(2, 3))
    shared.export("exported", tmp_path / "rows.parquet")
    shared.ingest("reloaded", tmp_path / "rows.parquet")
    assert (prices(shared, "reloaded", LONG_AGO), prices(shared, "reloaded")) == ([1, None], [2, 3])


def test_a_row_that_is_read_and_pushed_back_changes_no_earlier_label(shared):
    define(shared, "edited")
    shared.ingest("edited", rows(1, 2))
    shared.push("edited", rows(3))
    between = datetime.now(UTC)
    first, second = shared.sql("SELECT * FROM edited ORDER BY id").to_arrow().to_pylist()
    with pytest.warns(lineate.DataWarning, match="count from now on"):
        shared.push("edited", [first | {"price": 9, "__deleted": False}, second | {"__deleted": True}])
    assert prices(shared, "edited") == [9, None]
    assert (prices(shared, "edited", LONG_AGO), prices(shared, "edited", between)) == ([1, 2], [3, 2])

    shared.push("edited", second | {"price": 7}, columns={"event_time": "event_time"})
    assert prices(shared, "edited", LONG_AGO) == [1, 7]
    with pytest.warns(lineate.DataWarning, match="also change earlier labels"):
        shared.ingest("edited", [second | {"price": 8}])
    assert prices(shared, "edited", LONG_AGO) == [1, 8]


def test_a_push_keeps_the_times_that_it_has_not_read(shared):
    define(shared, "stated")
    shared.ingest("stated", rows(1))
    later = LONG_AGO.replace(year=1960)
    history = [{"id": 0, "price": 3, "event_time": later}, {"id": 0, "price": 2, "event_time": LONG_AGO}]
    for _ in range(2):
        with pytest.warns(lineate.DataWarning, match="also change earlier labels"):
            shared.push("stated", history)
        assert [prices(shared, "stated", at)[0] for at in (LONG_AGO, later, None)] == [2, 3, 3]

    shared.push("stated", history[1])
    assert prices(shared, "stated") == [3, None]

    # An edited row can be pushed back twice, and beside a row whose time is meant.
    for price in (4, 5):
        shared.push("stated", history[0] | {"price": price})
    shared.push("stated", [history[0] | {"price": 6}, {"id": 1, "price": 7, "event_time": later}])
    assert (prices(shared, "stated", later), prices(shared, "stated")) == ([3, 7], [6, 7])


def test_an_edited_row_may_have_lost_its_microseconds(shared):
    define(shared, "rounded")
    shared.push("rounded", {"id": 0, "price": 1, "event_time": LONG_AGO.replace(microsecond=1_500)})
    shared.push("rounded", {"id": 0, "price": 2, "event_time": LONG_AGO.replace(microsecond=1_000)})
    assert (prices(shared, "rounded", LONG_AGO.replace(second=1)), prices(shared, "rounded")) == ([1, None], [2, None])


def test_an_edit_may_return_to_a_value_that_was_corrected(shared):
    define(shared, "returned")
    shared.ingest("returned", rows(1))
    [read] = shared.sql("SELECT * FROM returned").to_arrow().to_pylist()
    shared.push("returned", read | {"price": 7}, columns={"event_time": "event_time"})
    shared.push("returned", read)
    assert (prices(shared, "returned", LONG_AGO), prices(shared, "returned")) == ([7, None], [1, None])


@pytest.mark.parametrize(("name", "price", "latest"), [("repeated_in_v1", 1, 2), ("edited_in_v1", 3, 3)])
def test_a_row_that_only_an_earlier_version_stores_is_compared_with_that(shared, name, price, latest):
    define(shared, name)
    shared.ingest(name, rows(1))
    [read] = shared.sql(f"SELECT * FROM {name}").to_arrow().to_pylist()
    shared.push(name, rows(2))
    shared.apply(replace(PRODUCTS, name=name, features={"price": "float64"}), yes=True, quiet=True, empty=True)
    shared.push(name, read | {"price": price})
    assert (prices(shared, name, LONG_AGO), prices(shared, name)) == ([1, None], [latest, None])


def test_a_value_for_a_feature_of_a_new_version_is_an_edit(shared):
    define(shared, "stocked")
    shared.ingest("stocked", rows(1))
    [read] = shared.sql("SELECT * FROM stocked").to_arrow().to_pylist()
    newer = replace(PRODUCTS, name="stocked", features={"price": "float64", "stock": "int64"})
    shared.apply(newer, yes=True, quiet=True, empty=True)
    renamed = {"price": "float64", "inventory": lineate.Feature("int64", was="stock")}
    shared.apply(replace(newer, features=renamed), yes=True, quiet=True)
    shared.push("stocked", read | {"inventory": 5})
    [stored] = shared.sql("SELECT inventory, event_time FROM stocked__history").to_arrow().to_pylist()
    assert (stored["inventory"], stored["event_time"] > LONG_AGO) == (5, True)


def test_a_row_that_was_deleted_for_all_labels_comes_back_from_now_on(shared):
    define(shared, "undeleted")
    shared.ingest("undeleted", rows(1))
    [read] = shared.sql("SELECT * FROM undeleted").to_arrow().to_pylist()
    shared.push("undeleted", read | {"__deleted": True}, columns={"event_time": "event_time"})
    shared.push("undeleted", read | {"price": 9})
    assert (prices(shared, "undeleted", LONG_AGO), prices(shared, "undeleted")) == ([None, None], [9, None])

    # A deletion that is sent again does not overtake that row.
    shared.push("undeleted", read | {"__deleted": True})
    assert prices(shared, "undeleted") == [9, None]
    newer = replace(PRODUCTS, name="undeleted", features={"price": "float64", "stock": "int64"})
    shared.apply(newer, yes=True, quiet=True, empty=True)
    shared.push("undeleted", read | {"stock": 5, "__deleted": True})
    assert prices(shared, "undeleted") == [9, None]


def test_an_edit_that_is_pushed_as_by_feast_changes_no_earlier_label(tmp_path):
    with serving(tmp_path) as server, lineate.connect(server.address) as store:
        define(store, "feasted")
        store.ingest("feasted", rows(1))
        edited = {"id": [0], "price": [2], "event_time": ["1900-01-01T00:00:00Z"]}
        with closing(Routes(server.address, server.directory)) as routes:
            routes.post("/push", json.dumps({"feature_view_name": "feasted", "df": edited}))
        assert (prices(store, "feasted", LONG_AGO), prices(store, "feasted")) == ([1, None], [2, None])


def test_the_times_that_a_client_of_feast_chooses_are_kept(tmp_path):
    with serving(tmp_path) as server, lineate.connect(server.address) as store:
        define(store, "daily")
        with closing(Routes(server.address, server.directory)) as routes:
            for price in (1, 2, 1):
                sent = {"id": [0], "price": [price], "event_timestamp": ["2020-01-01T00:00:00Z"]}
                routes.post("/push", json.dumps({"feature_view_name": "daily", "df": sent}))
                assert prices(store, "daily") == [price, None]


def test_a_feature_may_have_the_name_that_feast_gives_to_times(tmp_path):
    with serving(tmp_path) as server, lineate.connect(server.address) as store:
        view = replace(PRODUCTS, name="launched", features={"event_timestamp": "timestamp"})
        store.apply(lineate.Service("launched", [view]), quiet=True)
        sent = {"id": [0], "event_timestamp": [LONG_AGO.isoformat()]}
        with closing(Routes(server.address, server.directory)) as routes:
            routes.post("/push", json.dumps({"feature_view_name": "launched", "df": sent}))
        assert store.get("launched", {"id": 0})[0]["launched__event_timestamp"] == LONG_AGO


def test_a_push_corrects_a_held_row(place):
    assert place.run("apply", "-", stdin=HOLDING).code == 0
    place.json("ingest", "products", place.write("products.csv", "id,price\n0,1\n1,700\n"))
    place.json("push", "products", place.write("right.csv", "id,price,event_time\n1,7,1900-01-01T00:00:00Z\n"))
    assert place.run("apply", "-", stdin=HOLDING.replace("500", "1000")).code == 0
    place.json("fill", "products", "--from", "products_held")
    found = place.run("sql", "SELECT price, date_part('year', event_time) FROM products__history WHERE id = 1", "--csv")
    assert found.stdout.splitlines()[1:] == ["7,1900"]


def test_only_one_of_some_simultaneous_loads_is_the_first(shared):
    for attempt in range(5):
        name = f"raced_{attempt}"
        define(shared, name)
        with ThreadPoolExecutor(4) as pool:
            list(pool.map(shared.ingest, [name] * 4, [rows(price) for price in range(4)]))
        stored = shared.sql(f"SELECT event_time FROM {name}__history").to_arrow()["event_time"].to_pylist()
        assert sorted(time < LONG_AGO for time in stored) == [False, False, False, True]


def test_files_with_earlier_times_cause_notices(place):
    first, other = place.write("prices.csv", "id,price\n0,1\n"), place.write("other.csv", "id,price\n1,2\n")
    dated = place.write("dated.csv", "id,price,event_time\n0,3,1900-01-01T00:00:00Z\n")
    assert place.run("apply", "-", stdin=place.run("infer", first).stdout).code == 0
    assert "earlier labels" not in str(place.json("ingest", "prices", first))
    assert "`event_time` is left out" in str(place.json("push", "prices", dated))
    assert "also change earlier labels" in str(place.json("ingest", "prices", other, dated))


def test_mode_known_advises_what_such_a_table_can_do(shared):
    define(shared, "moded")
    shared.ingest("moded", rows(1))
    with pytest.warns(lineate.DataWarning, match="leave out the mode"):
        shared.training_set([{"id": 0, "event_timestamp": LONG_AGO}], "moded", mode="known")


def test_a_view_with_the_default_event_time_says_how_to_do_without(shared):
    shared.apply(lineate.View("defaulted", PRODUCTS.entity, PRODUCTS.features), quiet=True)
    with pytest.raises(lineate.InvalidError, match="define the view without an event time"):
        shared.ingest("defaulted", rows(1))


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


def test_infer_asks_for_a_key_with_an_unusual_name_before_a_time(tmp_path):
    path = tmp_path / "airports.csv"
    path.write_text("faa,name,alt\n04G,Lansdowne,1044\n06A,Moton Field,264\n")
    with pytest.raises(lineate.InvalidError, match=r"^no column has the name of a key; if each row is about its `faa`"):
        lineate.infer(path, "airports")
    assert lineate.infer(path, "airports", keys=["faa"])[0].event_time == ""


def test_infer_can_be_told_that_a_year_is_no_event_time(shared, tmp_path):
    path = tmp_path / "films.csv"
    path.write_text("movieId,title,year\n1,Heat,1995\n2,Fargo,1996\n")
    with pytest.raises(lineate.InvalidError, match="`no_time=True`"):
        lineate.infer(path, "films")
    path.write_text("movieId,title,year,release_date\n1,Heat,1995,1995-12-15\n2,Fargo,1996,1996-03-08\n")
    view, service = lineate.infer(path, "films", no_time=True)
    assert (view.event_time, view.features["release_date"]) == ("", "date")
    shared.apply(view, service, quiet=True)
    assert shared.ingest("films", path) == 2

    path.write_text("movieId,rating,date\n1,4,2024-01-01\n1,5,2024-01-02\n")
    with pytest.raises(lineate.InvalidError, match="needs one row for each key"):
        lineate.infer(path, "films", no_time=True)
    path.write_text("movieId,title,event_time\n1,Heat,2024-01-01\n")
    with pytest.raises(lineate.InvalidError, match="cannot be a feature"):
        lineate.infer(path, "films", no_time=True)


@pytest.mark.parametrize(
    ("columns", "times"),
    [
        ("sold_at,reported_at", ("sold_at", "reported_at")),
        ("reported_at,closed_at", ("reported_at", None)),
        ("sold_at,reported_stolen_at", ("sold_at", None)),
        ("sold_at,reported_at,created_at", ("sold_at", "created_at")),
    ],
)
def test_infer_takes_a_later_report_as_the_created_time(tmp_path, columns, times):
    path = tmp_path / "sales.csv"
    values = ",".join(f"2024-01-01T09:1{minute}:00Z" for minute, _ in enumerate(columns.split(",")))
    path.write_text(f"customer_id,{columns},amount\n7,{values},12.5\n")
    view, _ = lineate.infer(path, "sales")
    assert (view.event_time, view.created_time) == times


def test_a_push_brings_an_erased_key_back_and_a_load_does_not(place):
    def times() -> str:
        query = "SELECT 'at ' || CAST(event_time AS VARCHAR) AS t FROM drivers__history WHERE driver_id = 1"
        found = place.run("sql", query, "--csv")
        assert found.code == 0, found.stderr
        return found.stdout

    path = place.write("drivers.csv", DRIVERS)
    assert place.run("apply", "-", stdin=place.run("infer", path).stdout).code == 0
    place.json("ingest", "drivers", path)
    assert "at 1900-01-01" in times()
    place.json("erase", "--entity", "driver=1", "--order", "request 1", "--yes")
    place.json("ingest", "drivers", path, "--again")
    assert "at " not in times()
    assert place.run("push", "drivers", path).code == 0
    assert "at 2" in times()
