"""Data is loaded exactly once, however it is batched and under whichever path it is named."""

import contextlib
import tarfile
from pathlib import Path

import lineate
import loaded_before as before
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from loaded_before import FILES, TIME, write
from program import Lineate, binary

pytestmark = pytest.mark.filterwarnings("ignore::lineate.DataWarning")
THING = lineate.Entity("thing", {"id": "int64"})
EVENT = FILES["early/shop=a/0.csv"]


@pytest.fixture(autouse=True)
def _in_own_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def define(store, name, identity="row", **features):
    view = lineate.View(name, THING, {"x": "int64", **features}, event_time="ts", identity=identity)
    store.apply(view, quiet=True, yes=True)


def table(**columns):
    return pa.table({"id": [1, 1, 1], "ts": [TIME] * 3, "x": [1, 2, 3], **columns})


@pytest.mark.parametrize("identity", ["row", None])
def test_a_table_is_known_by_its_rows(shared, identity):
    name, notes = f"tables_{identity}".lower(), pa.array(["a", None, ""])
    define(shared, name, identity)
    rows = table(note=notes)
    assert shared.ingest(name, rows) == 3
    for same in (
        pa.Table.from_batches(rows.to_batches(1)),
        rows.to_reader(2),
        rows.select([3, 2, 1, 0]),
        rows.to_pandas(),
        table(note=notes.dictionary_encode()),
        table(note=notes.cast(pa.string_view())),
    ):
        assert shared.plan_ingest(name, same).rows == shared.ingest(name, same) == 0
    # Without `identity: row`, the last row wins, so another order is other data.
    assert shared.ingest(name, rows.take([2, 0, 1])) == (0 if identity else 3)
    assert shared.ingest(name, rows.take([0, 1, 2, 2, 2])) == 5


def test_every_value_counts_in_a_table_even_if_the_view_leaves_it_out(shared):
    define(shared, "typed")
    for column in (
        pa.array([True, False, None]),
        pa.array([0.0, -0.0, None]),
        pa.array([b"ab", b"cd", None], pa.binary(2)),
        pa.array([[1], [1, None], []]),
        pa.array([[1], [1, None], None], pa.list_view(pa.int32())),
        pa.array([[1.0, 2.0], [2.0, 1.0], None], pa.list_(pa.float32(), 2)),
        pa.array([{"a": "x"}, {"a": None}, None]),
        pa.array([{"a": 1}, {"b": 1}, {}], pa.map_(pa.string(), pa.int64())),
    ):
        rows = table(more=column)
        loads = (rows, rows.take([2, 1, 0]).to_reader(2), table(more=column.take([1, 0, 2])))
        assert [shared.ingest("typed", one) for one in loads] == [3, 0, 3], column.type
    rows = table().to_pylist()
    assert [shared.ingest("typed", one) for one in (rows, rows[::-1], rows[1:])] == [3, 0, 2]


def test_a_stream_in_a_file_is_known_alone_and_among_others(shared):
    define(shared, "streams")
    for name, rows in {"a.arrows": table(), "b.arrows": table().slice(1)}.items():
        with pa.ipc.new_stream(name, rows.schema) as writer:
            writer.write_table(rows)
    assert [shared.ingest("streams", path) for path in ("a.arrows", "*.arrows", "b.arrows")] == [3, 2, 0]
    # Another release of Arrow can write other bytes for the same rows.
    for name, rows in {"a.arrows": table(), "b.arrows": table().slice(1), "c.arrows": table().slice(2)}.items():
        with pa.ipc.new_stream(name, rows.schema, options=pa.ipc.IpcWriteOptions(compression="lz4")) as writer:
            writer.write_table(rows)
    assert [shared.ingest("streams", "*.arrows") for _ in range(2)] == [1, 0]


def test_a_partition_counts_from_inside_as_from_outside(shared):
    define(shared, "inside", shop="string")
    write({f"t/shop={shop}/0.csv": EVENT for shop in "abc"})
    with contextlib.chdir("t/shop=a"):
        assert shared.ingest("inside", "0.csv") == 1
    Lineate(Path("t/shop=b"), ("--addr", shared.address)).json("ingest", "inside", ".")
    assert shared.ingest("inside", "t") == 1
    assert sorted(shared.history("inside").to_arrow()["shop"].to_pylist()) == ["a", "b", "c"]


def test_a_file_of_an_unknown_partition_is_never_skipped_in_silence(opened):
    define(opened, "v")
    write({"0.csv": EVENT, "t/shop=a/0.csv": EVENT, "t/shop=b/0.csv": EVENT})
    opened.ingest("v", "0.csv")
    define(opened, "v", shop="string")
    with pytest.warns(lineate.DataWarning, match="only one of their paths names the partition"):
        assert opened.ingest("v", "t/shop=a") == 0
    with pytest.raises(lineate.InvalidError, match='replace="load:l1"'):
        opened.ingest("v", "t")
    assert opened.ingest("v", "t", replace="load:l1", yes=True) == 2
    assert sorted(opened.history("v").to_arrow()["shop"].to_pylist()) == ["a", "b"]


def test_a_file_that_was_named_without_its_partition_undoes_no_correction(shared):
    define(shared, "corrected", None, shop="string")
    files = {"0.csv": EVENT, "1.csv": FILES["plain.csv"]}
    write(files | {f"shop=a/{name}": text for name, text in files.items()} | {"shop=b/other.csv": EVENT})
    shared.ingest("corrected", list(files))
    with contextlib.chdir("shop=a"):
        assert shared.ingest("corrected", list(files)) == 0
    assert shared.ingest("corrected", "shop=b") == 1
    assert shared.ingest("corrected", "shop=a", again=True) == 2


def test_a_partition_is_known_to_a_version_without_its_column(shared):
    define(shared, "widened")
    define(shared, "widened", shop="string")
    write({f"t/shop={shop}/0.csv": EVENT for shop in "ab"})
    assert [shared.ingest(view, "t") for view in ("widened", "widened@v1")] == [2, 0]


@pytest.fixture
def old(monkeypatch):
    monkeypatch.setenv("LINEATE_BIN", str(binary()))
    with tarfile.open(before.ARCHIVE) as archive:
        archive.extractall(filter="data")
    with lineate.open(Path("store").absolute()) as store:
        yield store


def test_what_an_earlier_release_loaded_is_still_known(old):
    write(FILES)
    for data in ("early", "late", "inside", "plain.csv", before.TABLE, before.ROWS):
        assert old.ingest("sales", data) == 0, data
    with contextlib.chdir("inside/shop=a"):
        assert old.ingest("sales", ["0.csv", "1.csv"]) == 0
    write({"early/shop=b/0.csv": EVENT, "late/shop=c/0.csv": FILES["late/shop=a/0.csv"]})
    assert [old.ingest("sales", ["early", "late"]) for _ in range(2)] == [2, 0]
    assert len(old.history("sales").to_arrow()) == 11


def test_a_short_day_that_was_counted_in_utc_can_be_corrected(old):
    old.ingest("days", {"id": 1, "ts": "2024-03-10", "x": 2})
    assert old.get("daily", {"id": 1}).to_arrow()["days__x"].to_pylist() == [2]


def test_an_old_definition_is_refused_until_it_is_upgraded(old):
    assert all(words in str(old.plan(before.WITH_SHOP)) for words in ("upgrade=True", "daily@v2"))
    with pytest.raises(lineate.ConflictError, match="upgrade=True"):
        old.apply(before.WITH_SHOP, yes=True, quiet=True)
    assert old.apply(before.WITH_SHOP, upgrade=True, yes=True).applied
    assert old.plan(before.WITH_SHOP).warnings == []
    assert old.ingest("sales", before.TABLE) == 0


@pytest.mark.parametrize("route", ["table", "stream", "query", "file", "command"])
def test_a_load_without_rows_leaves_its_name_free(shared, tmp_path, route):
    name, program = f"early_{route}", Lineate(tmp_path, ("--addr", shared.address))
    define(shared, name)

    def load(rows):
        pq.write_table(rows, "day.parquet")
        if route == "command":
            return program.json("ingest", name, "day.parquet", "--once", "today")["rows"]
        query = f"SELECT 1 AS id, now() AT TIME ZONE 'UTC' AS ts, value AS x FROM range({len(rows)})"
        data = {"table": rows, "stream": rows.to_reader(), "query": shared.sql(query), "file": "day.parquet"}
        return shared.ingest(name, data[route], once="today")

    assert [load(rows) for rows in (table()[:0], table()[:0], table(), table()[:2], table()[:0])] == [0, 0, 3, 0, 0]
    assert len(shared.history(name).to_arrow()) == 3


def test_a_name_is_taken_if_one_file_has_rows(shared):
    define(shared, "partly_early")
    pq.write_table(table()[:0], "a.parquet")
    pq.write_table(table(), "b.parquet")
    assert shared.ingest("partly_early", ["a.parquet"], once="today") == 0
    assert shared.ingest("partly_early", ["a.parquet", "b.parquet"], once="today") == 3
    assert shared.ingest("partly_early", table(x=[4, 5, 6]), once="today") == 0


def test_a_name_is_taken_if_all_rows_are_held(shared):
    rules = [lineate.Rule("small", "x < 0", "hold")]
    shared.apply(lineate.View("doubtful", THING, {"x": "int64"}, event_time="ts", rules=rules), quiet=True)
    shared.ingest("doubtful", table()[:1], once="today")
    with pytest.warns(lineate.DataWarning, match="has a load named `today` already"):
        assert shared.ingest("doubtful", table(x=[-1, -2, -3]), once="today") == 0


def test_a_named_table_is_known_by_its_rows_but_another_name_loads_them_again(shared):
    define(shared, "named_tables")
    assert shared.ingest("named_tables", table().to_reader(1), once="monday") == 3
    assert shared.ingest("named_tables", table().to_reader(2)) == 0
    assert shared.ingest("named_tables", table().to_reader(2), once="tuesday") == 3
    assert shared.history("named_tables").to_arrow().num_rows == 6
