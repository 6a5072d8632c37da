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
    store.apply(lineate.Service(f"of_{name}", [view, *windows]), yes=True, quiet=True)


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
    assert store.fill(name, values=export) == (3 if created_time else 1)
    assert store.fill(name, values=export) == 0
    assert {mode: trained(1, mode) for mode in before} == before
    assert dict(store.get(f"of_{name}@v1", KEYS)[0]) == live
    after = trained(2, None)
    for tips in (f"{name}_user__tip_all", f"{name}_shop__tip_all"):
        assert after[tips] == ([33, 33, 3, 3] if created_time else [3] * 4)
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


def test_a_new_delay_of_events_warns_that_an_export_has_the_old_one(store):
    # A stated `known_at` overrides the delay, so training would keep its skew while the monitor passes.
    def apply(delay):
        view = lineate.View("slower", USER, {"x": "int64"}, event_time="ts", created_time=f"ts + {delay}", identity=[])
        return store.apply(view, yes=True, quiet=True)

    apply("1m")
    assert "an export has the old delay in `known_at`" in str(apply("2h"))
    with pytest.raises(lineate.InvalidError, match="first change the export's `known_at`"):
        store.fill("slower")


def test_a_load_counts_its_rows_that_lose(store):
    define(store, "losing", ["amount"], created_time="known", identity=["n"])
    store.push("losing", [event(n, amount=1) for n in (1, 2, 3, None)])
    rows = [event(n, amount=2, known=TIME) for n in (1, 2, 3, 4, None)] + [event(3, amount=3, known=None)]
    with pytest.warns(lineate.DataWarning, match=r"lose to stored versions .*fill.*\(2 rows\)"):
        store.ingest("losing", rows)


def test_a_plain_view_has_each_row_once_and_warns_old_jobs(store):
    define(store, "plain", ["amount"])
    store.push("plain", [event(0, amount=1), event(0, amount=2), event(0, id=2, amount=10)])
    store.push("plain", event(0, id=2, amount=None, __deleted=True))
    define(store, "plain", ["amount", "tip"])
    store.fill("plain", values=[{"id": 1, "ts": TIME, "tip": 3}])
    assert store.sql("SELECT amount, tip FROM plain__events").to_arrow().to_pylist() == [{"amount": 2, "tip": 3}]
    for write in (store.push, store.ingest):
        with pytest.warns(lineate.DataWarning, match="loses its backfilled values"):
            write("plain@v1", [event(0, amount=2)])
