"""A backfill gives every version of a row its value, and changes nothing else."""

import lineate
import pandas as pd
import pytest

pytestmark = pytest.mark.filterwarnings("ignore::lineate.DataWarning")

USER = lineate.Entity("user", {"id": "int64"})
SHOP = lineate.Entity("shop", {"shop": "int64"})
TIME = pd.Timestamp("2024-01-01", tz="UTC")
KEYS = {"id": 1, "shop": 7}


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    with lineate.open(tmp_path_factory.mktemp("backfills") / "store") as opened:
        yield opened


def define(store, name: str, summed: list[str], **options) -> None:
    """Applies a view, and the service `of_NAME` with its latest row and, for events, its sums by both keys."""
    view = lineate.View(name, USER, dict.fromkeys(["n", "shop", *summed], "int64"), event_time="ts", **options)
    sums = {column: lineate.Sum(column, over="all") for column in summed}
    entities = [USER, SHOP] if "identity" in options else []
    windows = [lineate.Aggregates(f"{name}_{entity.name}", entity, view, sums) for entity in entities]
    store.apply(lineate.Service(f"of_{name}", [view, *windows]), yes=True, quiet=True, empty=True)


def event(n: int | None, **columns) -> dict:
    return KEYS | {"ts": TIME, "n": n} | columns


@pytest.mark.parametrize(("name", "created_time"), [("dated", "known"), ("delayed", "ts + 1m"), ("undated", None)])
def test_all_versions_get_the_value_and_no_other_column_changes(store, name, created_time):
    def now() -> dict:
        return KEYS | {"event_timestamp": store.get(f"of_{name}", KEYS).as_of}

    def trained(version: int, mode: str | None):
        return store.training_set(labels, f"of_{name}@v{version}", mode=mode).to_arrow().to_pydict()

    define(store, name, ["amount"], created_time=created_time, identity=["n"])
    labels = []
    writes = [
        [event(1, amount=1), event(2, amount=10), event(3, amount=100)],
        [event(1, amount=2)],
        [event(2, amount=None, __deleted=True)],
        [event(4, amount=1000)],
    ]
    for rows in writes:
        store.push(name, rows)
        labels.append(now())
    before = {mode: trained(1, mode) for mode in ("event", "known", "served")}
    live = dict(store.get(f"of_{name}", KEYS)[0])

    define(store, name, ["amount", "tip"], created_time=created_time, identity=["n"])
    export = [event(1, amount=2, tip=3), event(2, amount=10, tip=30)]
    assert store.fill(name, values=export) == 3
    assert store.fill(name, values=export) == 0
    assert {mode: trained(1, mode) for mode in before} == before
    assert dict(store.get(f"of_{name}@v1", KEYS)[0]) == live
    after = trained(2, None)
    for tips in (f"{name}_user__tip_all", f"{name}_shop__tip_all"):
        assert after[tips] == [33, 33, 3, 3]
        assert store.get(f"of_{name}", KEYS)[0][tips] == 3


def test_values_that_would_change_other_answers_are_refused(store):
    define(store, "refused", ["amount"], created_time="known", identity=["n"])
    store.push("refused", event(1, amount=1))
    store.push("refused", [event(1, amount=2), event(None, amount=5)])
    define(store, "refused", ["amount", "tip"], created_time="known", identity=["n"])
    for values, why in [
        ({"id": 1, "ts": TIME, "tip": 1}, "lacks `n`"),
        (event(1, amount=2), "`amount` was corrected"),
        (event(1, tip=1), "lacks an id"),
    ]:
        with pytest.raises(lineate.InvalidError, match=why):
            store.fill("refused", values=[values])


def sums_after(store, name: str, *waits: str) -> list[int]:
    """The sums for labels some time after the events, and the live one. Both keys must agree."""
    labels = [KEYS | {"event_timestamp": TIME + pd.Timedelta(wait)} for wait in waits]
    rows = [*store.training_set(labels, f"of_{name}").to_arrow().to_pylist(), store.get(f"of_{name}", KEYS)[0]]
    by_user, by_shop = ([row[f"{name}_{key}__amount_all"] for row in rows] for key in ("user", "shop"))
    assert by_user == by_shop
    return by_user


@pytest.mark.long
def test_filled_events_get_a_new_delay_and_count_once(store):
    define(store, "slower", ["amount"], created_time="ts + 1m", identity=["n"])
    store.push("slower", [event(n, amount=10**n) for n in (1, 2, 3, 4)] + [event(None, amount=1)] * 2)
    store.push("slower", event(1, amount=20))
    store.push("slower", event(2, amount=None, __deleted=True))
    store.push("slower", event(3, amount=2000, known_at=TIME + pd.Timedelta("30m")))
    define(store, "slower", ["amount"], created_time="ts + 2h", identity=["n"])
    store.push("slower", [event(4, amount=20000), event(None, amount=1)])
    assert store.fill("slower") == 10
    assert store.fill("slower") == 0
    assert sums_after(store, "slower", "1h", "3h") == [0, 12113, 22023]

    # Both earlier histories have all events now.
    store.push("slower", event(None, amount=1))
    define(store, "slower", ["amount"], created_time="ts + 4h", identity=["n"])
    store.fill("slower")
    assert store.fill("slower") == 0
    assert sums_after(store, "slower", "3h", "5h") == [0, 12114, 22024]


def test_a_longer_delay_does_not_undo_a_correction(store):
    def apply(delay):
        view = lineate.View("longer", USER, {"n": "int64"}, event_time="ts", created_time=delay)
        store.apply(lineate.Service("of_longer", [view]), yes=True, quiet=True)

    apply("ts + 1m")
    store.push("longer", [{"id": key, "ts": TIME, "n": 1} for key in (1, 2)])
    store.push("longer", {"id": 1, "ts": TIME, "n": 2, "known_at": TIME + pd.Timedelta("30m")})
    apply("ts + 2h")
    store.fill("longer")
    assert store.fill("longer") == 0
    assert store.get("of_longer@v2", {"id": [1, 2]}).to_dict()["longer__n"] == [2, 1]


def test_events_that_could_count_twice_are_not_filled(store):
    def apply(delay, identity):
        view = lineate.View("twice", USER, {"n": "int64"}, event_time="ts", created_time=delay, identity=identity)
        return str(store.apply(view, yes=True, quiet=True, empty=True))

    row = {"id": 1, "ts": TIME, "n": 1}
    apply("ts + 1m", "row")
    store.push("twice", row)
    assert "store.fill(" in apply("ts + 2h", "row")
    store.push("twice@v2", row)
    with pytest.raises(lineate.InvalidError, match="may repeat or correct"):
        store.fill("twice")
    assert "an export has the old delay in `known_at`" in apply("ts + 3h", ["n"])
    with pytest.raises(lineate.InvalidError, match="the same `identity`"):
        store.fill("twice")


def test_a_load_counts_its_rows_that_lose(store):
    define(store, "losing", ["amount"], created_time="known", identity=["n"])
    store.push("losing", [event(n, amount=1) for n in (1, 2, 3, None)])
    rows = [event(n, amount=2, known=TIME) for n in (1, 2, 3, 4, None)] + [event(3, amount=3, known=None)]
    with pytest.warns(lineate.DataWarning, match=r"lose to stored versions .*fill.*\(2 rows\)"):
        store.ingest("losing", rows)


def test_a_plain_view_has_each_row_once_and_old_jobs_keep_its_values(store):
    define(store, "plain", ["amount"])
    store.push("plain", [event(0, amount=1), event(0, amount=2), event(0, id=2, amount=10)])
    store.push("plain", event(0, id=2, amount=None, __deleted=True))
    define(store, "plain", ["amount", "tip"])
    store.fill("plain", values=[{"id": 1, "ts": TIME, "tip": 3}])
    assert store.sql("SELECT amount, tip FROM plain__events").to_arrow().to_pylist() == [{"amount": 2, "tip": 3}]
    for write, amount in ((store.push, 5), (store.ingest, 6)):
        write("plain@v1", [event(0, amount=amount), event(0, id=3, amount=1)], past="restate")
        found = store.sql("SELECT amount, tip FROM plain__events ORDER BY id").to_arrow().to_pylist()
        assert found == [{"amount": amount, "tip": 3}, {"amount": 1, "tip": None}]


def test_a_backfill_follows_the_withdrawal_of_its_rows(store):
    def events() -> list[tuple]:
        found = store.sql("SELECT n, amount, tip, fee FROM undone__events ORDER BY n").to_arrow().to_pylist()
        return [tuple(row.values()) for row in found]

    define(store, "undone", ["amount"], identity=["n"])
    store.ingest("undone", [event(1, amount=1), event(2, amount=2)])
    wrong = store.ingest("undone", [event(2, amount=200), event(3, amount=300)], past="restate")
    define(store, "undone", ["amount", "tip", "fee"], identity=["n"])
    for feature, factor in (("tip", 10), ("fee", 100)):
        store.fill("undone", values=[{"id": 1, "ts": TIME, "n": n, feature: factor * n} for n in (1, 2, 3)])
    store.push("undone", event(1, amount=5, tip=7, fee=None))

    assert store.withdraw(wrong, yes=True).computed == {}
    assert events() == [(1, 5, 7, None), (2, 2, 20, 200)]

    # A new training set still leads to the files of the first load, the tips and the fees, and to its labels.
    training = store.training_set([KEYS | {"event_timestamp": TIME + pd.Timedelta(days=1)}], "of_undone")
    assert sum(node.kind == "source" for node in store.trace(training).nodes) == 4


def test_a_fill_follows_a_withdrawal_and_keeps_later_corrections(store):
    def apply(amount: str) -> None:
        view = lineate.View("refilled", USER, {"n": "int64", "amount": amount}, event_time="ts", identity=["n"])
        store.apply(view, yes=True, quiet=True)

    def row(n: int, amount: int) -> dict:
        return {"id": 1, "ts": TIME + pd.Timedelta(hours=n), "n": n, "amount": amount}

    apply("int32")
    store.ingest("refilled", [row(1, 10), row(2, 20)])
    wrong = store.ingest("refilled", [row(3, 9000)])
    apply("int64")
    store.push("refilled", row(1, 11))
    assert store.withdraw(wrong, yes=True).computed == {}
    found = store.sql("SELECT amount FROM refilled__events ORDER BY n").to_arrow()
    assert found["amount"].to_pylist() == [11, 20]


def test_a_lookup_gets_the_latest_event_that_is_not_deleted(store):
    def amounts() -> list[int | None]:
        found = store.get("of_cancelled", KEYS)
        trained = store.training_set([KEYS | {"event_timestamp": found.as_of}], "of_cancelled").to_arrow()
        queried = store.sql("SELECT max(amount) AS amount FROM cancelled").to_arrow()
        return [found[0]["cancelled__amount"], trained["cancelled__amount"][0].as_py(), queried["amount"][0].as_py()]

    define(store, "cancelled", ["amount"], identity=["n"])
    times = {1: TIME, 2: TIME + pd.Timedelta(days=1), 3: TIME + pd.Timedelta(days=1)}
    store.ingest("cancelled", [event(n, ts=time, amount=10 * n) for n, time in times.items()])
    for deleted, remaining in ((2, 30), (3, 10), (1, None)):
        store.push("cancelled", event(deleted, ts=times[deleted], amount=None) | {"__deleted": True})
        assert amounts() == [remaining] * 3
