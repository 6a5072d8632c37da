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
        ([chunk(1, decimal.Decimal("0.1")), chunk(2, 0.5)], "`x` is double in table 2"),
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


def test_a_stream_of_a_wrong_query_raises_the_error_of_the_store(shared):
    with pytest.raises(lineate.LineateError, match="nowhere"):
        pa.table(shared.sql("SELECT * FROM nowhere"))
