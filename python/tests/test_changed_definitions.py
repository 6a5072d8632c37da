"""Writes and promotions after a definition has changed."""

import lineate
import pandas as pd
import pytest
from program import serving

pytestmark = pytest.mark.filterwarnings("ignore::lineate.DataWarning")

USER = lineate.Entity("user", {"id": "int64"})
TIME = pd.Timestamp("2024-01-01", tz="UTC")


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with serving(tmp_path_factory.mktemp("changed")) as started:
        yield started


@pytest.fixture(scope="module")
def store(server):
    with lineate.connect(server.address) as connected:
        yield connected


def define(store, name: str, features: str, **options) -> None:
    """Applies a view with an integer feature for each letter, and the service `of_NAME`."""
    view = lineate.View(name, USER, dict.fromkeys(features, "int64"), event_time="ts", **options)
    store.apply(view, lineate.Service(f"of_{name}", [view]), yes=True, quiet=True)


def served(store, service: str) -> list:
    return list(store.get(service, {"id": 1})[0].values())


def test_fill_advises_no_second_load_of_events_without_ids(store):
    define(store, "clicks", "a", identity="row")
    with pytest.raises(lineate.InvalidError, match="count twice, so replace each earlier load"):
        store.fill("clicks", values=pd.DataFrame([{"id": 1, "ts": TIME, "a": 1}]))


def test_a_pushed_file_keeps_the_columns_of_an_earlier_version(server, store, tmp_path):
    def push(row: str) -> dict:
        (tmp_path / "rows.csv").write_text(f"id,ts,a,b\n{row}\n")
        return server.client.json("push", "pay", tmp_path / "rows.csv")

    define(store, "pay", "ab")
    push("1,2024-01-01T00:00:00Z,1,2")
    define(store, "pay", "a")
    notices = push("1,2024-01-02T00:00:00Z,3,4")["notices"]
    assert [notice["column"] for notice in notices] == ["b"]
    assert served(store, "of_pay@v1") == [3, 4]
    assert served(store, "of_pay@v2") == [3]

    # A column that no version needs can have any values.
    server.client.json("retire", "service:of_pay@v1", "--yes")
    push("1,2024-01-03T00:00:00Z,5,text")
    assert served(store, "of_pay@v2") == [5]


def test_a_gate_judges_a_version_on_its_own_definitions(store):
    def labelled(name: str, days: int):
        labels = [{"id": n, "event_timestamp": TIME + pd.Timedelta(days=days), "y": n} for n in (0, 1)]
        return store.training_set(labels, "of_sales", name=name)

    def is_refused(why: str) -> None:
        with pytest.raises(lineate.GateError, match=why):
            store.promote(model, "production")

    define(store, "sales", "a")
    store.push("sales", {"id": 1, "ts": TIME, "a": 1})
    holdout = labelled("holdout", 9)
    gate = lineate.Gate(holdout, label="y", expect="accuracy >= 0.9")
    store.apply(lineate.Monitor("m@production", gate=gate), quiet=True)
    define(store, "sales", "a", ttl="5d")
    training = labelled("training", 1)
    model = store.register_model("m", datasets=[training])

    # The training set has the same outcomes, but at other times.
    for test in (holdout, training):
        store.evaluate(model, test, [0, 1], label="y")
        is_refused("holdout@v1 has another definition of sales__a")
    renewed = labelled("holdout", 9)
    store.evaluate(model, renewed, [0, 0], label="y")
    store.evaluate(model, holdout, [0, 1], label="y")
    is_refused("accuracy >= 0.9 does not hold")
    store.evaluate(model, renewed, [0, 1], label="y")
    store.promote(model, "production")


@pytest.mark.parametrize("how", ["bare", "with_test_set", "queried", "queried_with_test_set"])
def test_a_gate_finds_the_definitions_of_a_version_however_it_was_registered(store, how):
    def labelled(name: str, service: str, days: int = 9):
        labels = [{"id": n, "event_timestamp": TIME + pd.Timedelta(days=days), "y": n} for n in (0, 1)]
        return store.training_set(labels, f"of_{how}@{service}", name=f"{how}_{name}")

    define(store, how, "a")
    holdout = labelled("holdout", "v1")
    gate = lineate.Gate(holdout, label="y", expect="accuracy >= 0.9")
    store.apply(lineate.Monitor(f"{how}@production", gate=gate), quiet=True)
    define(store, how, "a", ttl="5d")
    training = labelled("training", "v2", days=1)
    with store.run("train", code="") as run:
        if "queried" in how:
            run.inputs(store.sql(f"SELECT * FROM {how}_training__dataset"))
        elif how != "bare":
            training.to_arrow()
        if "with_test_set" in how:
            holdout.to_arrow()
        model = run.model(how)

    for outdated in (holdout, labelled("copy", "v1")):
        store.evaluate(model, outdated, [0, 1], label="y")
        with pytest.raises(lineate.GateError, match=f"has another definition of {how}__a"):
            store.promote(model, "production")
    store.evaluate(model, labelled("renewed", "v2"), [0, 1], label="y")
    store.promote(model, "production")

    # A version that has only the test set is served with its definitions.
    earlier = store.register_model(how, datasets=[holdout])
    store.evaluate(earlier, holdout, [0, 1], label="y")
    store.promote(earlier, "production")


def test_a_load_reports_rows_that_collapse_until_the_identity_tells_them_apart(store):
    # Only the first row is lost. The others are repeated exactly, have no id, or have another key.
    lines = [(1, 1, 60), (1, 2, 30), (1, 1, 10), (1, 2, 30), (1, None, 1), (1, None, 2), (2, 1, 5)]
    rows = [{"id": key, "ts": TIME, "p": product, "a": amount} for key, product, amount in lines]
    define(store, "lines", "pa", identity=["p"])
    with pytest.warns(lineate.DataWarning, match="1 row has the same key and times .* the same id but other values"):
        store.ingest("lines", rows)
    define(store, "lines", "pa", identity=["p", "a"])
    assert store.sql("SELECT sum(a) AS total FROM lines__events").to_arrow().to_pylist() == [{"total": 108}]


def test_undoing_two_removals_at_once_brings_the_rows_back(store):
    define(store, "undone", "abc")
    store.push("undone", {"id": 1, "ts": TIME, "a": 1, "b": 2, "c": 3})
    for features in ("bc", "c", "abc"):
        define(store, "undone", features)
    assert served(store, "of_undone") == [1, 2, 3]


def test_a_view_does_not_return_to_wider_rows_that_lack_a_later_feature(store):
    define(store, "regrown", "abc")
    define(store, "regrown", "x")
    store.push("regrown", {"id": 1, "ts": TIME, "x": 7})
    for features in ("y", "abcx"):
        define(store, "regrown", features)
    assert served(store, "of_regrown") == [None, None, None, 7]


def test_a_set_without_feature_values_does_not_hide_the_slices_of_a_gate(store):
    define(store, "regions", "a")
    labels = [{"id": n // 100, "event_timestamp": TIME, "y": n % 2} for n in range(200)]
    empty = store.training_set(labels, "of_regions", name="without_values")
    store.push("regions", [{"id": n, "ts": TIME, "a": n} for n in (0, 1)])
    holdout = store.training_set(labels, "of_regions", name="by_region")
    gate = lineate.Gate(holdout, label="y", expect="accuracy >= 0.7", slices=["regions__a"])
    store.apply(lineate.Monitor("sliced@production", gate=gate), quiet=True)
    model = store.register_model("sliced", datasets=[empty])
    for test in (holdout, empty):
        store.evaluate(model, test, [0] * 100 + [0, 1] * 50, label="y")
        with pytest.raises(lineate.GateError, match="in regions__a = 0, accuracy"):
            store.promote(model, "production")
