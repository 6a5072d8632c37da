"""Erased people stay out: old events on every route, and all rows of a key that was erased for good."""

import datetime
import json
import os
import signal
from collections.abc import Iterator
from pathlib import Path

import lineate
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from lineate import _wire
from program import DEADLINE_S, Lineate, running_cluster
from test_alert_formats import until
from test_cluster_values import Cluster
from test_erasure_sweeps import ADA, BOB, CY, column, fill
from test_source_changes import EVENTS, Topic, row, topic  # noqa: F401

pytestmark = pytest.mark.filterwarnings("ignore::lineate.DataWarning")

OLD = datetime.datetime(2024, 1, 1, tzinfo=datetime.UTC)
FUTURE = "2100-01-01T00:00:00Z"
LEFT_OUT = "rows were left out"
ORDERS = """
project: shop
entities: [{name: user, keys: [{name: k, type: int64}]}, {name: seller, keys: [{name: seller, type: int64}]}]
views:
- {name: orders, entity: user, event_time: at, OPTIONS
   features: [{name: n, type: int64}, {name: seller, type: int64}, {name: amount, type: int32}]}
services: [{name: s, features: [orders.n]}]
"""
WITH_IDS = "created_time: known, identity: [n],"
SALES = "- {name: sales, entity: seller, events: orders, aggregates: [{name: count, count: '*', over: [1d]}]}\nservices"
FILES = "source: {connection: lake, files: '*.parquet', every: 1h},"
MIRROR = FILES.replace("1h", "1h, changes: mirror")


@pytest.fixture
def store(tmp_path: Path) -> Iterator[lineate.Store]:
    (tmp_path / "lake").mkdir()
    lake = {"name": "lake", "projects": ["shop"], "url": (tmp_path / "lake").as_uri()}
    with lineate.open(tmp_path / "store", connections=[lake]) as opened:
        yield opened


def now() -> datetime.datetime:
    return datetime.datetime.now(datetime.UTC)


def define(store: lineate.Store, options: str, *, has_sales: bool = False) -> None:
    text = ORDERS.replace("OPTIONS", options)
    store.apply(text.replace("services", SALES) if has_sales else text, yes=True, quiet=True)


def order(
    key: int, number: int, at: datetime.datetime, known: datetime.datetime | None = None, seller: int = 70
) -> dict[str, object]:
    return {"k": key, "n": number, "at": at, "known": known or at, "seller": seller, "amount": 5}


def send(store: lineate.Store, folder: Path, route: str, *orders: dict[str, object]) -> None:
    table = pa.Table.from_pylist(list(orders))
    if route in ("push", "ingest"):
        getattr(store, route)("orders", table)
        return
    pq.write_table(table, folder / "written")
    name = "all" if route == "mirror" else len(list((folder / "lake").iterdir()))
    (folder / "written").replace(folder / "lake" / f"{name}.parquet")
    settle(store)


def settle(store: lineate.Store) -> None:
    status = store.wait_for_source("orders", timeout=DEADLINE_S)
    assert (status.rejected, status.doubt or None) == (0, None)


def erase(store: lineate.Store, entity: str, key: int, *, for_good: bool = False) -> None:
    store.request_erasure(entity, [key], order="case 7", within="0s", for_good=for_good, yes=True)


def numbers(store: lineate.Store) -> list[int]:
    return sorted(store.history("orders").to_arrow()["n"].to_pylist())


@pytest.mark.parametrize("route", ["push", "ingest", "files"])
def test_an_event_that_was_known_before_the_erasure_stays_out(store: lineate.Store, tmp_path: Path, route: str) -> None:
    define(store, WITH_IDS + FILES * (route == "files"), has_sales=True)
    erase(store, "user", 1)
    erase(store, "seller", 71)
    moved = [order(1, 1, now(), OLD), order(2, 2, now(), OLD, seller=71)]
    others = [order(1, 3, now()), order(2, 4, now(), seller=71), order(2, 5, now(), OLD)]
    if route == "files":
        send(store, tmp_path, route, *moved, *others)
    else:
        with pytest.warns(lineate.DataWarning, match=LEFT_OUT):
            send(store, tmp_path, route, *moved, *others)
    assert numbers(store) == [3, 4, 5]


def test_a_state_with_an_old_created_time_is_accepted(store: lineate.Store, tmp_path: Path) -> None:
    define(store, "created_time: known,")
    erase(store, "user", 1)
    send(store, tmp_path, "push", order(1, 1, now(), OLD))
    assert numbers(store) == [1]


def test_a_fill_leaves_out_old_events_of_a_new_second_key(store: lineate.Store, tmp_path: Path) -> None:
    define(store, WITH_IDS)
    erase(store, "seller", 71)
    send(store, tmp_path, "push", order(2, 1, now(), OLD, seller=71), order(2, 2, now(), seller=71))
    assert numbers(store) == [1, 2]
    text = ORDERS.replace("OPTIONS", WITH_IDS).replace("services", SALES)
    store.apply(text.replace("int32", "'decimal(18,0)'"), yes=True, quiet=True, empty=True)
    with pytest.warns(lineate.DataWarning, match=LEFT_OUT):
        store.fill("orders")
    assert numbers(store) == [2]


def test_a_mirror_accepts_a_person_who_was_deleted_and_then_erased(store: lineate.Store, tmp_path: Path) -> None:
    define(store, "created_time: known," + MIRROR)
    send(store, tmp_path, "mirror", order(2, 2, OLD))
    erase(store, "user", 1)
    settle(store)
    send(store, tmp_path, "mirror", order(1, 1, now()), order(2, 2, OLD))
    assert numbers(store) == [1, 2]


@pytest.mark.parametrize("route", ["push", "ingest", "files", "mirror"])
def test_a_key_stays_out_until_it_is_admitted(store: lineate.Store, tmp_path: Path, route: str) -> None:
    define(store, WITH_IDS + {"files": FILES, "mirror": MIRROR}.get(route, ""), has_sales=True)
    erase(store, "user", 1, for_good=True)
    erase(store, "seller", 71, for_good=True)
    # An ordinary erasure does not let the key in again.
    erase(store, "user", 1)
    meanwhile, other = now(), order(2, 3, OLD)
    send(store, tmp_path, route, order(1, 1, meanwhile), order(2, 2, meanwhile, seller=71), other)
    assert numbers(store) == [3]

    store.admit("user", [1], order="contract 8")
    if route == "mirror":
        settle(store)
    returned = [order(1, 1, meanwhile), order(1, 4, now()), order(2, 5, now(), seller=71)]
    send(store, tmp_path, route, *returned, *[other] * (route == "mirror"))
    assert numbers(store) == [3, 4]


def test_labels_and_held_rows_stay_out(store: lineate.Store, tmp_path: Path) -> None:
    define(store, "created_time: known, rules: [{name: small, check: n < 5, else: hold}],")
    erase(store, "user", 1, for_good=True)
    send(store, tmp_path, "push", order(1, 8, now()), order(2, 9, now()))
    assert store.sql("SELECT k FROM orders_held").to_arrow()["k"].to_pylist() == [2]
    labels = [{"k": key, "event_timestamp": now()} for key in (1, 2)]
    assert store.training_set(labels, "s").to_arrow()["k"].to_pylist() == [2]


def test_predictions_and_refreshes_leave_the_key_out(store: lineate.Store, tmp_path: Path) -> None:
    query = "SELECT seller, count(*) AS total FROM orders__events GROUP BY seller"
    counts = f"- {{name: counts, entity: seller, sql: '{query}'}}\nservices"
    store.apply(ORDERS.replace("OPTIONS", WITH_IDS).replace("services", counts), yes=True, quiet=True)
    erase(store, "user", 1, for_good=True)
    erase(store, "seller", 71, for_good=True)

    # Without aggregates by the seller, its key is only a feature of the orders.
    send(store, tmp_path, "push", order(2, 1, now()), order(2, 2, now(), seller=71))
    store.refresh("counts")
    assert store.history("counts").to_arrow()["seller"].to_pylist() == [70]
    store.register_model("churn", {"weights": b"1"})
    log = store.log_predictions("churn")
    log.add(store.get("s", {"k": [1, 2]}), [0.5, 0.5])
    assert log.flush(DEADLINE_S)
    assert store.history(log.view).to_arrow()["k"].to_pylist() == [2]


def test_an_admission_needs_a_key_that_was_erased_for_good(store: lineate.Store, tmp_path: Path) -> None:
    define(store, "created_time: known,")
    erase(store, "user", 1, for_good=True)
    erase(store, "user", 2)
    with pytest.raises(lineate.ConflictError, match="nothing was admitted"):
        store.admit("user", [1, 2], order="contract 8")

    # The request of a key that is admitted before its sweep becomes an ordinary one.
    send(store, tmp_path, "push", order(3, 9, OLD))
    store.request_erasure("user", [3], order="case 7", within="28d", for_good=True, yes=True)
    store.admit("user", [3], order="contract 8")
    store.sweep_erasures(yes=True)
    send(store, tmp_path, "push", *(order(key, key, now()) for key in (1, 2, 3)))
    assert numbers(store) == [2, 3]

    # The backup of an earlier release asks like this.
    with pytest.raises(lineate.LineateError, match="erased for good"):
        request = _wire.ListErasedRequest(knows_waiting_keys=True)
        store._client.connection.follow_again("Backups.ListErased", request, None)


def command(place: Lineate, key: str, *options: str) -> dict:
    return place.json("erase", "--entity", f"user={key}", "--order", "case 7", *options)


def accepted(place: Lineate) -> list[str]:
    """Pushes a row of the future for each person, and returns those that are stored."""
    mark = int(now().timestamp() * 1_000_000)
    rows = "k,at,n\n" + "".join(f"{key},{FUTURE},{mark}\n" for key in (ADA, BOB, CY))
    place.json("push", "users", place.write("rows.csv", rows))
    return column(place, "k", f"users__history WHERE n = {mark}")


def test_restarts_and_restores_keep_the_same_keys_out(tmp_path: Path) -> None:
    place = Lineate(tmp_path)
    fill(place)
    place.json("backup", "early")
    assert [command(place, ADA, "--plan", *more)["kept_out"] for more in ([], ["--for-good"])] == [0, 1]
    assert command(place, ADA, "--for-good", "--yes")["rows"] == 1
    assert command(place, ADA, "--plan")["kept_out"] == 1
    command(place, BOB, "--for-good", "--yes")
    command(place, CY, "--for-good", "--within", "28d", "--yes")
    assert accepted(place) == [CY]
    place.json("backup", "middle")
    assert command(place, BOB, "--admit", "--yes")["admitted"] == 1
    assert command(place, BOB, "--plan")["kept_out"] == 0
    place.json("backup", "late")
    place.verified()

    for backups, later in [("early", "store"), ("middle", "late")]:
        restored = Lineate(tmp_path, ("--data-dir", f"from-{backups}"))
        restored.json("restore", backups, "--erasures-from", later)
        assert accepted(restored) == [BOB, CY]
        restored.json("erase", "--within", "0s", "--yes")
        assert accepted(restored) == [BOB]
        restored.verified()
    manifests = [path.read_text() for path in (tmp_path / "late").rglob("*") if is_manifest(path)]
    assert [(text.count("\nexclusion "), ADA in text) for text in manifests] == [(3, False)]


def is_manifest(path: Path) -> bool:
    return path.is_file() and path.read_bytes().startswith(b"lineate backup\nformat 7\n")


@pytest.mark.long
@pytest.mark.parametrize("source", ["format: json", "changes: upsert"])
def test_a_topic_goes_on_without_the_key(topic: Topic, source: str) -> None:  # noqa: F811
    topic.follow(source, EVENTS * (source == "format: json"))
    topic.store.request_erasure("customer", [9_001], order="case 7", within="0s", for_good=True, yes=True)
    future = 2_000_000_000
    for message in (row(9_001, 5, future), row(9_001, "heliotrope", future), row(2, "marigold"), row(2, 6)):
        topic.send(message, future)
    assert not topic.wait().doubt
    assert topic.rows("SELECT id FROM v__history") == [(2,)]
    payloads = topic.rows("SELECT payload FROM v_rejected__history WHERE payload IS NOT NULL")
    assert [json.loads(payload)["id"] for (payload,) in payloads] == [2]


@pytest.mark.long
def test_the_next_leader_keeps_the_key_out(tmp_path: Path) -> None:
    with running_cluster(tmp_path) as started:
        cluster = Cluster(tmp_path, started)
        leader, place = cluster.processes[cluster.leader()], cluster.follower()
        fill(place)
        for key in (ADA, BOB):
            command(place, key, "--for-good", "--yes")
        command(place, BOB, "--admit", "--yes")
        os.kill(leader, signal.SIGKILL)
        until(lambda: place.run("sql", "SELECT k FROM users").code == 0)
        assert accepted(place) == [BOB, CY]
