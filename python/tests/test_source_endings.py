"""A stored row ends when its source replaces it, despite future rows and erased second keys."""

import datetime

import deltalake
import lineate
import pyarrow as pa
import pytest
from test_source_changes import DEFINITIONS, Topic, row, time, topic  # noqa: F401
from test_source_replay import Lake, lake  # noqa: F401

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore::lineate.DataWarning")]

FUTURE_S = 75 * 365 * 86_400
SHOPS = """
project: main
entities: [{name: customer, keys: [{name: id, type: int64}]}, {name: shop, keys: [{name: shop, type: int64}]}]
views:
  - {name: v, entity: customer, event_time: made, created_time: known, identity: [number], SOURCE,
     features: [{name: number, type: int64}, {name: shop, type: int64}, {name: amount, type: float64}]}
  - {name: w, entity: shop, events: v, aggregates: [{name: n, count: "*", over: [1d]}]}
"""


def sender(feed, changes, waits):
    """Returns a function that writes or deletes the only row of customer 1."""
    rows = [None]

    def send(second, after):
        if changes == "debezium":
            feed.change("d" if not after else "u" if rows[-1] else "c", second, rows[-1], after)
        else:
            feed.send(after, second, key="1")
        rows.append(after)
        if waits:
            feed.wait()

    return send


@pytest.mark.parametrize("waits", [False, True], ids=["together", "apart"])
@pytest.mark.parametrize("changes", ["upsert", "debezium"])
def test_a_key_with_future_rows_is_deleted_and_comes_back(topic, changes, waits):  # noqa: F811
    def served():
        assert topic.wait().rejected == 0
        labels = [{"id": 1, "event_timestamp": time(second)} for second in (9, FUTURE_S + 2, FUTURE_S + 3)]
        trained = topic.store.training_set(labels, "s").to_arrow().sort_by("event_timestamp")
        past, *future = trained["v__amount"].to_pylist()
        assert past == 5
        return {*topic.served(1), *future}

    topic.follow(f"changes: {changes}")
    send = sender(topic, changes, waits)
    send(1, row(1, 5))
    for second in (2, 3):
        send(second, row(1, 6, second, made=time(FUTURE_S + second).isoformat()))
    send(10, None)
    assert served() == {None}
    send(11, row(1, 7))
    assert served() == {7}
    send(12, row(1, 8, 12))
    assert served() == {8}
    send(13, None)
    assert served() == {None}


@pytest.mark.parametrize("waits", [False, True], ids=["together", "apart"])
@pytest.mark.parametrize("updated_at", [0, 11], ids=["constant_time", "lagging_time"])
def test_a_key_that_came_back_with_an_old_time_gets_its_updates(topic, updated_at, waits):  # noqa: F811
    topic.follow("changes: upsert")
    send = sender(topic, "upsert", waits)
    for second, after in [(1, row(1, 5)), (10, None), (13, row(1, 6)), (16, row(1, 7, updated_at))]:
        send(second, after)
    topic.wait()
    assert list(topic.served(1)) == [7]
    send(13, row(1, 6))
    topic.wait()
    assert list(topic.served(1)) == [7]


@pytest.mark.parametrize("waits", [False, True], ids=["together", "apart"])
@pytest.mark.parametrize("moved_to", [0, FUTURE_S], ids=["same_time", "later_time"])
@pytest.mark.parametrize("changes", ["upsert", "debezium"])
def test_a_change_to_an_erased_second_key_ends_the_event(topic, changes, moved_to, waits):  # noqa: F811
    keys = "from: {id: __key}, " * (changes == "upsert")
    source = f"{keys}source: {{connection: c, topic: t, changes: {changes}}}"
    topic.store.apply(SHOPS.replace("SOURCE", source), quiet=True)
    topic.store.request_erasure("shop", [72], order="law", within="0s", yes=True)
    sender(topic, changes, waits)(1, row(1, 5, number=2, shop=72))
    send = sender(topic, changes, waits)
    send(1, row(1, 5, shop=71))
    send(2, row(1, 6, shop=72, made=time(moved_to).isoformat()))
    assert topic.wait().rejected == 0
    assert topic.rows("SELECT shop FROM v__events") == []
    assert topic.rows("SELECT id FROM v__history WHERE shop = 72 OR amount = 6 OR number = 2") == []
    send(3, row(1, 7, shop=73))
    topic.wait()
    assert topic.rows("SELECT shop FROM v__events") == [(73,)]


def test_only_a_later_plain_version_with_an_erased_second_key_ends_it(topic):  # noqa: F811
    topic.store.apply(SHOPS.replace("SOURCE", "source: {connection: c, topic: t}"), quiet=True)
    topic.store.request_erasure("shop", [72], order="law", within="0s", yes=True)
    for shop, known, expected in [(71, 2, [(71,)]), (72, 1, [(71,)]), (72, 3, [])]:
        topic.send(row(1, 5, shop=shop, known=time(known).isoformat()), 5)
        topic.wait()
        assert topic.rows("SELECT shop FROM v__events") == expected


@pytest.mark.parametrize(("options", "mode"), [("", "append"), ("", "overwrite"), (", changes: mirror", "overwrite")])
def test_a_row_of_a_table_with_an_erased_second_key_ends_the_event(lake, options, mode):  # noqa: F811
    def write(shop):
        rows = pa.Table.from_pylist([row(1, 5.0, shop=shop, made=time(0), known=time(shop))])
        feed = {"delta.enableChangeDataFeed": "true"}
        deltalake.write_deltalake(lake.directory / "sales", rows, mode=mode, configuration=feed)

    def shops():
        assert lake.store.wait_for_source("v").rejected == 0
        return lake.store.sql("SELECT shop FROM v__events").to_arrow()["shop"].to_pylist()

    write(71)
    source = f"source: {{connection: lake, delta: sales{options}}}"
    lake.store.apply(SHOPS.replace("main", "shop").replace("SOURCE", source), quiet=True)
    assert shops() == [71]
    lake.store.request_erasure("shop", [72], order="law", within="0s", yes=True)
    write(72)
    assert shops() == []


@pytest.mark.parametrize("options", ["", ", changes: mirror"])
def test_a_table_deletes_a_key_that_was_updated_into_the_future(lake, options):  # noqa: F811
    def write(key, amount, second):
        rows = pa.Table.from_pylist([row(key, amount, made=time(second), known=time(0))])
        feed = {"delta.enableChangeDataFeed": "true"}
        deltalake.write_deltalake(lake.directory / "plans", rows, mode="overwrite", configuration=feed)

    write(1, 5.0, 0)
    definitions = DEFINITIONS.replace("main", "shop").replace("VIEW", "")
    lake.store.apply(definitions.replace("c, topic: t, SOURCE", f"lake, delta: plans{options}"), quiet=True)
    lake.store.wait_for_source("v")
    for key, second in [(1, FUTURE_S), (2, 0)]:
        write(key, 6.0, second)
        lake.store.wait_for_source("v")
    labels = [{"id": 1, "event_timestamp": time(FUTURE_S + second)} for second in (-1, 1)]
    assert lake.store.training_set(labels, "s").to_arrow()["v__amount"].to_pylist() == [None, None]


def test_the_check_fails_if_an_update_into_the_future_hides_earlier_rows(lake):  # noqa: F811
    def write(*seconds):
        rows = pa.Table.from_pylist([row(1, 5.0, made=time(second), known=time(0)) for second in seconds])
        feed = {"delta.enableChangeDataFeed": "true"}
        deltalake.write_deltalake(lake.directory / "plans", rows, mode="overwrite", configuration=feed)

    write(0, 1)
    definitions = DEFINITIONS.replace("main", "shop").replace("VIEW", "")
    lake.store.apply(definitions.replace("c, topic: t, SOURCE", "lake, delta: plans"), quiet=True)
    assert not lake.store.wait_for_source("v").doubt
    write(0, FUTURE_S)
    assert "earlier rows" in (lake.store.wait_for_source("v").doubt or "")
    write(0, 2, FUTURE_S)
    assert not lake.store.wait_for_source("v").doubt


def test_one_read_with_both_versions_ends_the_event(lake):  # noqa: F811
    def append(number, *shops):
        rows = [row(1, 5.0, number=number, shop=shop, made=time(0), known=time(shop)) for shop in shops]
        deltalake.write_deltalake(lake.directory / "sales", pa.Table.from_pylist(rows), mode="append")

    append(1, 71)
    source = "source: {connection: lake, delta: sales}"
    lake.store.apply(SHOPS.replace("main", "shop").replace("SOURCE", source), quiet=True)
    lake.store.wait_for_source("v")
    lake.store.request_erasure("shop", [72], order="law", within="0s", yes=True)
    append(2, 71, 72)
    lake.store.wait_for_source("v")
    assert lake.store.sql("SELECT number FROM v__events").to_arrow()["number"].to_pylist() == [1]


@pytest.mark.parametrize("write", ["push", "ingest"])
def test_a_write_with_an_erased_second_key_warns_of_the_earlier_version(lake, write):  # noqa: F811
    lake.store.apply(SHOPS.replace("main", "shop").replace(" SOURCE,", ""), quiet=True)
    lake.store.request_erasure("shop", [72], order="law", within="0s", yes=True)
    rows = [row(1, 5.0, shop=shop, made=time(0), known=time(shop)) for shop in (71, 72)]
    with pytest.warns(lineate.DataWarning, match="the earlier version still counts"):
        getattr(lake.store, write)("v", pa.Table.from_pylist(rows))


@pytest.mark.parametrize("is_number", [False, True], ids=["timestamp", "number"])
def test_a_table_ends_a_state_that_was_dated_hours_ahead(lake: Lake, is_number: bool) -> None:  # noqa: F811
    start = datetime.datetime.now(datetime.UTC)

    def write(*states: tuple[int, int]) -> None:
        times = [(key, start + datetime.timedelta(hours=hours)) for key, hours in states]
        rows = [row(key, 5.0, made=int(at.timestamp()) if is_number else at, known=time(0)) for key, at in times]
        feed = {"delta.enableChangeDataFeed": "true"}
        table = pa.Table.from_pylist(rows)
        deltalake.write_deltalake(lake.directory / "plans", table, mode="overwrite", configuration=feed)

    write((1, -2), (2, -2), (2, 3))
    definitions = DEFINITIONS.replace("main", "shop").replace("VIEW", "")
    lake.store.apply(definitions.replace("c, topic: t, SOURCE", "lake, delta: plans"), quiet=True)
    lake.store.wait_for_source("v")
    for hours in (1, 3):
        write((1, hours), (2, -2), (2, 3))
    write((2, -2))
    assert lake.store.wait_for_source("v").rejected == 0
    labels = [
        {"id": key, "event_timestamp": start + datetime.timedelta(hours=hours)}
        for key, hours in [(1, -1), (1, 0.5), (2, 1), (1, 2), (1, 4)]
    ]
    trained = lake.store.training_set(labels, "s").to_arrow().sort_by("event_timestamp")
    assert trained["v__amount"].to_pylist() == [5, None, 5, None, None]


@pytest.mark.parametrize(("is_tombstone", "ahead"), [(True, FUTURE_S), (False, FUTURE_S), (False, 100)])
def test_a_deletion_of_too_many_future_rows_is_rejected(topic: Topic, is_tombstone: bool, ahead: int) -> None:  # noqa: F811
    topic.follow("changes: upsert")
    for second in range(1_025):
        topic.send(row(1, 5, made=time(ahead + second).isoformat()), 1, key="1")
    topic.wait()
    topic.send(None if is_tombstone else row(1, 5, 2) | {"__deleted": "true"}, 2, key="1")
    assert topic.wait().rejected == 1
    assert topic.store.retry_source("v").still_rejected == 1
    [(error,)] = topic.rows("SELECT error FROM v_rejected")
    assert "too many rows" in error


def test_an_upsert_only_fails_the_check_if_it_loses_to_a_state_ahead(topic: Topic) -> None:  # noqa: F811
    topic.follow("changes: upsert")
    for second, sent in [(1, 1), (500, 500), (1, 1), (1, 600), (2, 700)]:
        topic.send(row(1, second, made=time(second).isoformat()), sent, key="1")
        assert not topic.wait().doubt
    topic.send(row(1, 6, 800, made=time(FUTURE_S).isoformat()), 800, key="1")
    topic.send(row(1, 7, 900), 900, key="1")
    assert "later event time" in (topic.wait().doubt or "")
    topic.store.resume_source("v", accept_gap=True)
    assert not topic.wait().doubt


@pytest.mark.parametrize("source", ["format: json", "changes: upsert"])
def test_a_change_with_two_old_times_spares_earlier_labels(topic: Topic, source: str) -> None:  # noqa: F811
    topic.follow(source)
    for amount in [5, 6, 5, 7]:
        topic.send(row(1, amount, 1), 1, key="1")
        assert not topic.wait().doubt
        assert (topic.served(1, at=time(2)), topic.served(1)) == ([5], [amount])


def test_an_event_that_moves_backwards_many_times_counts_once(topic: Topic) -> None:  # noqa: F811
    topic.follow("changes: upsert", "identity: [number], from: {id: __key},")
    for step in range(100):
        topic.send(row(1, step, step, made=time(-step).isoformat()), step, key="1")
        if step >= 98:
            topic.wait()
    assert topic.rows("SELECT amount FROM v__events") == [(99,)]
