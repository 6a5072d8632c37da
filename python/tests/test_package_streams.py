"""Chunks of a large result go in as one load, and rows come out as Arrow streams."""

import contextlib
import datetime as dt
import decimal
import itertools
import sqlite3
import uuid

import duckdb
import lineate
import pandas as pd
import polars as pl
import pyarrow as pa
import pytest
from lineate import Entity, Service, View

USER = Entity("user", {"id": "int64"})
TIME = dt.datetime(2024, 1, 1, tzinfo=dt.UTC)
TENTH = decimal.Decimal("0.1")
MAP_OF_DECIMALS, MAP_OF_FLOATS = (pa.map_(pa.string(), item) for item in (pa.decimal128(1, 1), pa.float64()))
NUMBERS = itertools.count()
MANY = 70_000
"""More rows than one batch has."""

pytestmark = pytest.mark.filterwarnings("ignore::lineate.DataWarning")


def define(store, **features):
    view = View(f"view{next(NUMBERS)}", USER, features, event_time="at")
    store.apply(Service(view.name, [view]), quiet=True)
    return view.name


def chunk(key, value, kind=None):
    return pa.table({"id": [key], "at": [TIME], "x": pa.array([value], kind)})


def stored(store, view, column="x"):
    return store.history(view).to_arrow().sort_by("id")[column].to_pylist()


@pytest.mark.parametrize("container", [iter, list])
def test_chunks_of_any_library_and_width_are_one_load(shared, container):
    view = define(shared, x="int64")
    chunks = [
        chunk(0, "a guess")[:0],
        chunk(1, None, pa.string()),
        chunk(2, 7, pa.int8()).to_batches()[0],
        chunk(3, 700, pa.int16()).select([2, 1, 0]).to_pandas(),
        pl.from_arrow(chunk(4, 2**60 + 1)),
        chunk(5, 1, pa.uint8()).to_reader(),
    ]
    assert shared.ingest(view, container(chunks)) == 5
    assert stored(shared, view) == [None, 7, 700, 2**60 + 1, 1]
    assert len(set(shared.history(view).to_arrow().column(-1).to_pylist())) == 1, "they have one commit time"


def objects(key, value):
    return pd.DataFrame({"id": [key], "at": [TIME], "x": pd.Series([value], dtype=object)})


def categories(key, value, indices):
    return chunk(key, value, pa.dictionary(indices, pa.string()))


@pytest.mark.parametrize(
    ("kind", "first", "second", "values"),
    [
        ("decimal(20,1)", chunk(1, TENTH), chunk(2, -(2**63)), [TENTH, -(2**63)]),
        ("decimal(20,1)", chunk(1, TENTH), chunk(2, 127, pa.int8()), [TENTH, 127]),
        ("list<decimal(20,1)>", chunk(1, [TENTH]), chunk(2, [2**60 + 1]), [[TENTH], [2**60 + 1]]),
        ("timestamp", chunk(1, TIME, pa.timestamp("s", "Asia/Tokyo")), chunk(2, TIME), [TIME, TIME]),
        ("string", categories(1, "a", pa.int8()), chunk(2, "b"), ["a", "b"]),
        ("string", categories(1, "a", pa.int8()), categories(2, "b", pa.int16()), ["a", "b"]),
        ("vector<float64,1>", chunk(1, [1], pa.list_(pa.int8(), 1)), chunk(2, [0.1]), [[1], [0.1]]),
        ("struct<a:int64>", chunk(1, {"a": None}), chunk(2, {"a": 7}), [{"a": None}, {"a": 7}]),
        ("list<struct<a:int64>>", objects(1, []), objects(2, [{"a": 1}]), [[], [{"a": 1}]]),
        ("map<string,int64>", objects(1, []), objects(2, [("a", 1)]), [[], [("a", 1)]]),
        ("json", objects(1, {"a": 1}), objects(2, [1, 2]), ['{"a": 1}', "[1, 2]"]),
        ("uint64", objects(1, 2**64 - 1), objects(2, 1), [2**64 - 1, 1]),
    ],
)
@pytest.mark.parametrize("order", [iter, reversed])
def test_chunks_with_other_types_keep_their_values(shared, kind, first, second, values, order):
    view = define(shared, x=kind)
    assert shared.ingest(view, order([first, second])) == 2
    assert stored(shared, view) == values


def test_the_chunks_of_read_sql_are_the_same_data_as_its_whole_result(shared):
    view = define(shared, x="int64", note="string")
    rows = [(1, 1, None), (2, 2, None), (3, None, "a"), (4, 4, "b"), (5, None, None)]
    with contextlib.closing(sqlite3.connect(":memory:")) as database:
        database.execute("CREATE TABLE users (id, x, note, at DEFAULT '2024-01-01T00:00:00Z')")
        database.executemany("INSERT INTO users (id, x, note) VALUES (?, ?, ?)", rows)
        loads = [shared.ingest(view, pd.read_sql("SELECT * FROM users", database, chunksize=n)) for n in (2, None)]
    assert loads == [5, 0]
    assert list(zip(*(stored(shared, view, name) for name in ("id", "x", "note")), strict=True)) == rows


@pytest.mark.parametrize(
    ("chunks", "why"),
    [
        ([chunk(1, 1), chunk(2, 2).drop_columns("x")], "table 2 has the columns id, at, but"),
        ([chunk(1, 1), chunk(2, "two")], "`x` is string in table 2, but int64 before it"),
        ([chunk(1, TENTH), chunk(2, 0.5)], "`x` is double in table 2"),
        ([chunk(1, [TENTH]), chunk(2, [0.5])], "`x` is list<item: double> in table 2"),
        ([chunk(1, {"a": TENTH}), chunk(2, {"a": 0.5})], "`x` is struct<a: double> in table 2"),
        ([chunk(1, [("a", TENTH)], MAP_OF_DECIMALS), chunk(2, [("a", 0.5)], MAP_OF_FLOATS)], "`x` is map<"),
        ([chunk(1, "a"), chunk(2, b"b")], "`x` is binary in table 2, but string before it"),
        ([chunk(1, ["a"]), chunk(2, [b"b"])], "`x` is list<item: binary> in table 2"),
        ([chunk(1, TIME), chunk(2, TIME.replace(tzinfo=None))], r"`x` is timestamp\[us\] in table 2"),
        ([objects(1, {"a": 1}), chunk(2, "{}")], "`x` is string in table 2, but Python objects before it"),
        ([chunk(1, 1).append_column("x", [[1]]), chunk(2, 0.5).append_column("x", [[1]])], "`x`"),
        ([chunk(1, 2**60 + 1), chunk(2, 2.0)], "`x` of table 1 does not fit double"),
        ([chunk(1, 1), {"id": 2}], "a table of pandas"),
        ([], "the iterator has no tables"),
    ],
)
def test_chunks_that_do_not_fit_together_load_nothing(shared, chunks, why):
    view = define(shared, x="int64")
    with pytest.raises(lineate.InvalidError, match=why):
        shared.ingest(view, iter(chunks))
    assert stored(shared, view) == []


def test_an_iterator_that_fails_loads_nothing_and_leaves_the_name_free(shared):
    def interrupted():
        yield chunk(1, 1)
        raise ConnectionResetError("the warehouse has gone")

    view = define(shared, x="int64")
    with pytest.raises(ConnectionResetError):
        shared.ingest(view, interrupted(), once="today")
    assert shared.ingest(view, iter([chunk(1, 1), chunk(2, 2)]), once="today") == 2


@pytest.fixture(scope="module")
def results(shared):
    view = define(shared, x="int64", token="uuid")
    ids = list(range(MANY))
    shared.ingest(view, pa.table({"id": ids, "at": [TIME] * MANY, "x": ids, "token": [str(uuid.UUID(int=1))] * MANY}))
    labels = pa.table({"id": ids, "event_timestamp": [TIME + dt.timedelta(days=1)] * MANY})
    training = shared.training_set(labels, view, mode="event", split="key:80,20")
    return {
        "training set": training,
        "part": training.split("test"),
        "batch": shared.get_batch(view),
        "query": shared.sql(f"SELECT * FROM {view}"),
        "no rows": shared.sql(f"SELECT * FROM {view} WHERE id < 0"),
        "history": shared.history(view),
    }


@pytest.mark.parametrize("kind", ["training set", "part", "batch", "query", "no rows", "history"])
def test_other_libraries_read_rows_as_streams(results, kind):
    rows = results[kind]
    expected = rows.to_arrow().sort_by("id")
    ids = expected["id"].to_pylist()
    assert pa.table(rows).sort_by("id").equals(expected)
    assert pl.DataFrame(rows)["id"].sort().to_list() == ids
    with duckdb.connect() as database:
        assert database.sql("SELECT id FROM rows ORDER BY id").fetchall() == [(one,) for one in ids]


def test_a_query_that_fails_after_its_first_rows_ends_no_stream_quietly(shared):
    numbers = f"SELECT value FROM generate_series(1, {2 * MANY})"
    rows = shared.sql(f"SELECT CAST(CASE WHEN value < {2 * MANY} THEN '1' ELSE 'x' END AS BIGINT) FROM ({numbers})")
    reader = pa.RecordBatchReader.from_stream(rows)
    assert reader.read_next_batch().num_rows
    with pytest.raises(pa.ArrowInvalid, match="Cannot cast string 'x'"):
        reader.read_all()


def test_a_stream_of_a_wrong_query_raises_the_error_of_the_store(shared):
    with pytest.raises(lineate.LineateError, match="nowhere"):
        pa.table(shared.sql("SELECT * FROM nowhere"))
