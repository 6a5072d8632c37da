"""`max_drift`: what stops a mirror, what never does, and what the stop says. The model of the store has sequences."""

import contextlib
import json
import random
import shutil
import sqlite3
from datetime import UTC, datetime, timedelta

import deltalake
import lineate
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from followed import Followed
from program import DEADLINE_S, Lineate, serving
from test_alert_formats import chat
from warehouse_systems import reader_variables

pytestmark = pytest.mark.filterwarnings("ignore::lineate.DataWarning")

BY_SOURCE = {"from": {"at": "__timestamp"}}
SPEND = {"spend": "float64"}
NOW = datetime.now(UTC).replace(microsecond=0)
DAY = timedelta(days=1)


def accounts(keys, factor=1, **constants):
    """Any twenty neighbouring keys have the same amounts."""
    return [{"id": key, "spend": (1.5 + key % 20) * factor, **constants} for key in keys]


class Shop:
    """A server with a folder and a database of SQLite."""

    def __init__(self, directory, store, program: Lineate):
        self.lake, self.database, self.store, self.program = directory / "lake", directory / "dwh.db", store, program

    def export(self, name, rows, file="all"):
        """Returns the source of the folder."""
        (self.lake / name).mkdir(exist_ok=True)
        pq.write_table(pa.Table.from_pylist(rows), self.lake / "part")
        (self.lake / "part").replace(self.lake / name / f"{file}.parquet")
        return {"connection": "lake", "files": f"{name}/*.parquet", "changes": "mirror"}

    def overwrite(self, name, rows):
        """Returns the source of the Delta table."""
        deltalake.write_deltalake(self.lake / name, pa.Table.from_pylist(rows), mode="overwrite")
        return {"connection": "lake", "delta": name, "changes": "mirror"}

    def mirror(self, name, source, features=SPEND, *, is_read=True, **view):
        """A mirror that has read its source. With `is_read`, a live model reads all its features."""
        followed = Followed(self.store, name, source | {"max_drift": 0.3}, features, **view)
        followed.wait()
        if is_read:
            self.promote(name, name)
        return followed

    def promote(self, model, service):
        self.store.training_set([{"id": 0, "event_timestamp": NOW}], service, name=f"{model}_labels")
        self.program.json("model", "register", model, "--dataset", f"{model}_labels")
        self.program.json("model", "promote", f"{model}@v1", "production")

    def served(self, name, keys, feature="spend"):
        return self.store.get(name, {"id": keys}).to_dict()[f"{name}__{feature}"]


@pytest.fixture(scope="module")
def alerts():
    with chat() as receiver:
        yield receiver


@pytest.fixture(scope="module")
def shop(tmp_path_factory, alerts):
    directory = tmp_path_factory.mktemp("drift")
    (directory / "lake").mkdir()
    database = {"database": "sql", "options": {"uri": f"sqlite:///{directory / 'dwh.db'}"}, "allow": ["main.*"]}
    connections = [
        {"name": "lake", "projects": ["shop"], "url": (directory / "lake").as_uri()},
        {"name": "dwh", "projects": ["shop"], "environment": ["PYTHONPATH"], **database},
    ]
    settings = {"connections": connections, "alerts": [{"url": alerts[0], "format": "slack"}]}
    (directory / "server.yaml").write_text(json.dumps(settings))
    with (
        serving(directory, LINEATE_CONFIG="server.yaml", **reader_variables()) as server,
        lineate.connect(server.address) as store,
    ):
        yield Shop(directory, store, server.client)


def test_a_broken_export_stops_its_source_sends_an_alert_and_changes_no_lookup(shop, alerts):
    view = shop.mirror("broken", shop.export("broken", accounts(range(5000))), ttl="3d", **BY_SOURCE)
    (first_reading,) = {row["at"] for row in shop.store.history("broken").to_arrow().to_pylist()}
    shop.export("broken", accounts(range(2000), factor=100))

    error = view.error("stopped")
    expiry = (first_reading + 3 * DAY).strftime("%Y-%m-%dT%H:%M:%SZ")
    facts = (
        f"keep the earlier values until these expire at {expiry}; "
        "it would delete 3,000 of 5,000 keys, which would hit broken@production; "
        "`spend` would move by a distance of 1.00, which would hit broken@production"
    )
    assert facts in error
    assert shop.served("broken", [0, 4999]) == [1.5, 20.5]
    assert shop.store.history("broken").to_arrow().num_rows == 5000
    while facts not in alerts[1].get(timeout=DEADLINE_S)[2]:
        pass
    with pytest.raises(lineate.ConflictError, match="max_drift"):
        shop.store.replay_source("broken")

    assert view.accept_gap() == "the next reading may delete 60 % of the keys, move `spend` by a distance of 1.00"
    assert view.values("spend", [0, 4999]) == [150.0, None]


def test_thirty_nights_with_ordinary_changes_pass(shop):
    chance, rows = random.Random(7), {}
    features = SPEND | {"plan": "string", "updated": "timestamp", "due": "date"}

    def change(key):
        rows[key] = {"id": key, "spend": chance.lognormvariate(3, 1), "plan": chance.choice(["free", "free", "pro"])}

    def of_night(night):
        """Each night moves all times."""
        return [row | {"updated": NOW + night * DAY, "due": NOW.date() + night * DAY} for row in rows.values()]

    for key in range(400):
        change(key)
    view = shop.mirror("nightly", shop.overwrite("nightly", of_night(0)), features, **BY_SOURCE)
    for night in range(1, 31):
        for key in chance.sample(sorted(rows), 12):
            change(key)
        for key in chance.sample(sorted(rows), 4):
            del rows[key]
            change(max(rows) + 1)
        shop.overwrite("nightly", of_night(night))
        assert view.wait().state == "following"
    assert shop.served("nightly", list(rows)) == [row["spend"] for row in rows.values()]


def test_an_added_file_is_measured_and_rows_count_before_their_delay_has_passed(shop):
    today = NOW - timedelta(hours=1)
    view = shop.mirror("daily", shop.export("daily", accounts(range(200), at=today - 2 * DAY)), created_time="at + 1d")
    shop.export("daily", accounts(range(200), at=today - DAY), file="day1")
    view.wait()
    shop.export("daily", accounts(range(200), factor=100, at=today), file="day2")

    assert "`spend` would move by a distance of 1.00" in (error := view.error("stopped"))
    assert "lookups keep the earlier values;" in error
    assert shop.store.history("daily").to_arrow().num_rows == 400


def test_expired_keys_may_go_but_expired_values_are_still_compared(shop):
    view = shop.mirror("expiring", shop.export("expiring", accounts(range(600), at=NOW - 3 * DAY)), ttl="2d")
    shop.export("expiring", accounts(range(200), factor=100, at=NOW))
    error = view.error("stopped")
    assert "`spend` would move" in error and "delete" not in error and "the earlier values have expired" in error

    shop.export("expiring", accounts(range(200), at=NOW))
    shop.store.resume_source("expiring")
    assert view.values("spend", [0, 599]) == [1.5, None]


def test_people_who_are_erased_or_wait_for_it_do_not_count(shop):
    first = 100_000
    view = shop.mirror("erased", shop.export("erased", accounts(range(first, first + 500))), **BY_SOURCE)
    for keys, flags in [(range(200, 260), []), (range(260, 500), ["--within", "28d"])]:
        entities = [f"--entity=thing={first + key}" for key in keys]
        shop.program.json("erase", *entities, "--order", "request", "--yes", *flags)
    shop.export("erased", accounts(range(first, first + 200)))
    assert view.values("spend", [first, first + 499]) == [1.5, None]


def test_a_changed_where_may_drop_keys_but_not_change_the_others(shop):
    def table(factor):
        return accounts(range(60), factor, plan="pro") + accounts(range(200, 800), 1000, plan="free")

    view = shop.mirror("filtered", shop.overwrite("filtered", table(1)), **BY_SOURCE)
    with view.paused():
        shop.overwrite("filtered", table(100))
        view.source["where"] = {"plan": "pro"}
        view.define(SPEND)
    error = view.error("stopped")
    assert "`spend` would move" in error and "delete" not in error

    shop.overwrite("filtered", table(1))
    shop.store.resume_source("filtered")
    assert view.values("spend", [0, 799]) == [1.5, None]
    assert 150.0 not in shop.store.history("filtered").to_arrow()["spend"].to_pylist()
    shop.overwrite("filtered", accounts(range(200), plan="pro"))
    view.wait()
    shop.overwrite("filtered", accounts(range(40), plan="pro"))
    assert "it would delete 160 of 200 keys" in view.error("stopped")


@pytest.mark.parametrize("setting", ["where", "deleted"])
def test_changed_conditions_do_not_excuse_the_keys_that_the_table_has_lost(shop, setting):
    name, condition = f"shrunk_{setting}", {"plan": "pro" if setting == "where" else "free"}
    pro, free = accounts(range(200), plan="pro"), accounts(range(200, 700), plan="free")
    view = shop.mirror(name, shop.overwrite(name, pro + free), **BY_SOURCE)
    with view.paused():
        shop.overwrite(name, free)
        view.source[setting] = condition
        view.define(SPEND)
    assert "lookups keep the earlier values; it would delete 200 of 200 keys" in view.error("stopped")
    assert "(drift)" in [one.column for one in shop.store.check(f"source:{name}").results[0].findings]

    shop.overwrite(name, pro + free)
    shop.store.resume_source(name)
    assert view.values("spend", [199, 200]) == [20.5, None]


def test_changed_conditions_are_also_excused_beside_an_appended_version(shop):
    view = shop.mirror("closed", shop.overwrite("closed", accounts(range(200), at=NOW - 2 * DAY, plan="pro")))
    with view.paused():
        closed = pa.Table.from_pylist(accounts(range(150), at=NOW - DAY, plan="none"))
        deltalake.write_deltalake(shop.lake / "closed", closed, mode="append")
        view.source["deleted"] = {"plan": "none"}
        view.define(SPEND)
    assert view.values("spend", [149, 150]) == [None, 11.5]


def test_conditions_that_changed_without_max_drift_excuse_nothing_later(shop):
    view = shop.mirror("unguarded", shop.overwrite("unguarded", accounts(range(200), plan="pro")), **BY_SOURCE)
    with view.paused():
        view.source["where"] = {"plan": "pro"}
        view.define(SPEND)
        del view.source["max_drift"]
        view.define(SPEND)
    shop.overwrite("unguarded", accounts(range(200), factor=2, plan="pro"))
    assert view.values("spend", [0]) == [3.0]

    with view.paused():
        view.source["max_drift"] = 0.3
        view.define(SPEND)
        shop.overwrite("unguarded", accounts(range(200), factor=2, plan="free"))
    assert "it would delete 200 of 200 keys" in view.error("stopped")


@pytest.mark.parametrize("name", ["dated_with_a_limit", "dated_without", "dated_and_replaced"])
def test_changed_conditions_count_from_their_reading_and_not_from_a_waiting_version(shop, name):
    def table(factor):
        return accounts(range(100), factor, plan="pro") + accounts(range(100, 200), plan="free")

    limit = {"max_drift": 0.3} if name == "dated_with_a_limit" else {}
    view = Followed(shop.store, name, shop.overwrite(name, table(1)) | limit, SPEND, **BY_SOURCE)
    view.wait()
    with view.paused():
        if name == "dated_and_replaced":
            shutil.rmtree(shop.lake / name)
        shop.overwrite(name, table(2))
        labels = [{"id": 100, "event_timestamp": shop.store.get(name, {"id": 100}).as_of}]
        view.source["where"] = {"plan": "pro"}
        view.define(SPEND)
    assert view.values("spend", [0, 100]) == [3.0, None]
    assert shop.store.training_set(labels, name).to_arrow()[f"{name}__spend"].to_pylist() == [1.5]


def test_the_conditions_of_a_source_that_becomes_a_mirror_count_from_their_reading(shop):
    source = shop.overwrite("promoted", accounts([0], plan="pro") + accounts([100], plan="free"))
    del source["changes"]
    view = Followed(shop.store, "promoted", source, SPEND, **BY_SOURCE)
    view.wait()
    labels = [{"id": 100, "event_timestamp": shop.store.get("promoted", {"id": 100}).as_of}]
    view.source |= {"changes": "mirror", "where": {"plan": "pro"}}
    view.define(SPEND)
    assert view.values("spend", [0, 100]) == [1.5, None]
    assert shop.store.training_set(labels, "promoted").to_arrow()["promoted__spend"].to_pylist() == [1.5]


def test_the_new_versions_of_a_delta_table_are_measured_as_one(shop):
    view = shop.mirror("versioned", shop.overwrite("versioned", accounts(range(200))), **BY_SOURCE)
    with view.paused():
        shop.overwrite("versioned", accounts(range(1)))
        shop.overwrite("versioned", accounts(range(200)))
    assert view.wait().state == "following"
    with view.paused():
        for keys in (160, 120, 100):
            shop.overwrite("versioned", accounts(range(keys)))
    assert "it would delete 100 of 200 keys" in view.error("stopped")


def test_a_skipped_version_cannot_lose_an_appended_update_in_silence(shop):
    view = shop.mirror("appended", shop.overwrite("appended", accounts(range(200))), **BY_SOURCE)
    with view.paused():
        for key in (0, 1):
            deltalake.write_deltalake(shop.lake / "appended", pa.Table.from_pylist(accounts([key], 2)), mode="append")
    assert "different rows for one key and time" in view.error("retrying")
    with pytest.raises(lineate.ConflictError, match="is retrying"):
        shop.store.retry_source("appended")
    shop.store.pause_source("appended")


def test_rare_texts_may_change_but_not_collapse_into_one(shop):
    def coded(code):
        return [{"id": key, "code": code(key)} for key in range(120)]

    view = shop.mirror("coded", shop.overwrite("coded", coded("a{}".format)), {"code": "string"}, **BY_SOURCE)
    shop.overwrite("coded", coded("b{}".format))
    assert view.values("code", [7]) == ["b7"]
    shop.overwrite("coded", coded(lambda _: "unknown"))
    assert "`code` would move by a distance of 1.00" in view.error("stopped")


def test_a_retry_of_rejected_rows_is_measured(shop):
    rule = {"name": "plausible", "check": "spend < 100", "else": "reject"}
    view = shop.mirror("retried", shop.overwrite("retried", accounts(range(200))), rules=[rule], **BY_SOURCE)
    shop.overwrite("retried", accounts(range(200), factor=100))
    assert view.wait().rejected == 200
    view.view["rules"] = []
    view.define(SPEND)
    with pytest.raises(lineate.ConflictError, match="`spend` would move"):
        shop.store.retry_source("retried")
    assert shop.served("retried", [0]) == [1.5]


def test_an_acceptance_ends_also_if_the_broken_file_was_removed(shop):
    view = shop.mirror("mended", shop.export("mended", accounts(range(200), at=NOW - 3 * DAY)))
    shop.export("mended", accounts(range(200), factor=100, at=NOW - 2 * DAY), file="bad")
    view.error("stopped")
    (shop.lake / "mended/bad.parquet").unlink()
    view.accept_gap()
    view.wait()
    shop.export("mended", accounts(range(200), factor=-7, at=NOW - DAY), file="worse")
    assert "`spend` would move" in view.error("stopped")


def test_a_warehouse_stops_for_a_feature_that_a_model_reads_under_an_earlier_name(shop):
    with contextlib.closing(sqlite3.connect(shop.database, isolation_level=None)) as database:
        database.execute("CREATE TABLE balances (id INTEGER, spend REAL)")
        database.executemany("INSERT INTO balances VALUES (:id, :spend)", accounts(range(200)))
        source = {"connection": "dwh", "table": "main.balances"}
        view = shop.mirror("balances", source, is_read=False, **BY_SOURCE)
        service = {"name": "scored", "features": ["balances.spend"]}
        shop.store.apply(json.dumps({"project": "shop", "services": [service]}))
        shop.promote("score", "scored")
        view.define({"amount": {"type": "float64", "was": "spend", "from": "spend"}})
        database.execute("UPDATE balances SET spend = NULL WHERE id < 120")
    database.close()
    wanted = "the share of missing values in `amount` would change by 0.60, which would hit score@production"
    assert wanted in view.error("stopped")


@pytest.mark.parametrize("route", ["derived", "expression"])
def test_a_stop_follows_a_feature_through_other_definitions_to_the_model(shop, route):
    name, features = f"behind_{route}", SPEND | {"unread": "float64"}
    source = shop.overwrite(name, accounts(range(200), unread=1.0))
    view = shop.mirror(name, source, features, is_read=False, **BY_SOURCE)
    if route == "derived":
        doubled = {"name": "doubled", "entity": "thing", "sql": f"SELECT id, spend * 2 AS twice FROM {name}"}
        reader = {"views": [doubled], "services": [{"name": route, "features": ["doubled.twice"]}]}
    else:
        hidden = {"view": name, "features": ["spend"], "hidden": True}
        twice = {"name": "twice", "expression": f"{name}__spend * 2"}
        reader = {"services": [{"name": route, "features": [hidden], "on_demand": [twice]}]}
    shop.store.apply(json.dumps({"project": "shop", **reader}), quiet=True)
    shop.promote(route, route)

    shop.overwrite(name, accounts(range(200), factor=100, unread=1000.0))
    error = view.error("stopped")
    assert f"`spend` would move by a distance of 1.00, which would hit {route}@production" in error
    assert "unread" not in error


def test_rows_that_a_rule_holds_do_not_count(shop):
    rule = {"name": "plausible", "check": "spend < 100", "else": "hold"}
    view = shop.mirror("ruled", shop.export("ruled", accounts(range(200))), rules=[rule], **BY_SOURCE)
    shop.export("ruled", accounts(range(200), factor=100))
    assert view.values("spend", [0]) == [1.5]


@pytest.mark.parametrize(
    ("source", "view", "advice"),
    [
        ({"files": "*", "changes": "mirror", "max_drift": 1.5}, {}, "from 0 to 1"),
        ({"files": "*", "changes": "mirror", "max_drift": -0.1}, {}, "from 0 to 1"),
        ({"files": "*", "changes": "mirror"}, {"identity": ["spend"]}, "view of events"),
        ({"files": "*"}, {}, "changes: mirror"),
        ({"delta": "t", "changes": "append"}, {}, "changes: mirror"),
        ({"connection": "dwh", "table": "main.t", "cursor": "at", "compare": "1d"}, {}, "commits rows before"),
    ],
)
def test_apply_refuses_the_setting_where_it_could_not_stop_a_table(shop, source, view, advice):
    with pytest.raises(lineate.InvalidError, match=advice):
        Followed(shop.store, "refused", {"connection": "lake", "max_drift": 0.3} | source, SPEND, **view)


def test_the_plan_of_a_load_has_the_statistics_of_the_whole_view(shop):
    features = [{"name": "spend", "type": "float64"}, {"name": "plan", "type": "string"}]
    view = {"name": "loaded", "entity": "thing", "event_time": "at", "features": features}
    entity = {"name": "thing", "keys": [{"name": "id", "type": "int64"}]}
    shop.store.apply(json.dumps({"project": "shop", "entities": [entity], "views": [view]}))
    shop.store.ingest("loaded", accounts(range(20_000), at=NOW - DAY, plan="pro", __deleted=False))

    changed = accounts(range(4000), factor=100, at=NOW, plan=None, __deleted=False)
    deleted = accounts(range(4000, 8000), at=NOW, plan="pro", __deleted=True)
    drift = shop.store.plan_ingest("loaded", changed + deleted).drift
    assert (drift.keys, drift.deleted_keys) == (20_000, 4000)
    assert (drift.distance, drift.missing) == ({"plan": 0, "spend": 0.25}, {"plan": 0.25, "spend": 0})
