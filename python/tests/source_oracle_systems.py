"""The systems that `source_oracle` changes and queries: PostgreSQL, Delta tables of delta-rs, and folders."""

import shutil
import uuid
from collections.abc import Callable
from pathlib import Path
from typing import Any

import deltalake
import psycopg
import pyarrow as pa
import pyarrow.dataset as ds
import pyarrow.parquet as pq
from psycopg.rows import dict_row
from source_oracle import SCHEMA, Row, System

INSERT = "INSERT INTO followed (event, id, at, amount) VALUES (%(event)s, %(id)s, %(at)s, %(amount)s)"
UPDATE = "UPDATE followed SET id = %(id)s, at = %(at)s, amount = %(amount)s, updated_at = now() WHERE event = %(event)s"


def with_added_columns(rows: list[Row], schema: pa.Schema) -> pa.Table:
    """They get the value 1 where a row lacks them."""
    return pa.Table.from_pylist([dict.fromkeys(schema.names, 1) | row for row in rows], schema)


class PostgresqlTable(System):
    """`public.followed`, which also has the columns `updated_at` and `created_at`."""

    def __init__(self, uri: str, **source: Any) -> None:
        self.uri = uri
        self.connection = {"database": "postgresql", "allow": ["public.*"], "options": {"uri": uri}}
        self.source = {"table": "public.followed", **source}
        self.has_primary_key = "cursor" not in source
        event = "event int8 PRIMARY KEY" if self.has_primary_key else "event int8"
        others = "id int8, at timestamptz, amount int8, updated_at timestamptz DEFAULT now()"
        self.execute(f"CREATE TABLE followed ({event}, {others}, created_at timestamptz DEFAULT now())")

    def execute(self, statement: str, values: Row | None = None) -> None:
        with psycopg.connect(self.uri) as session:
            session.execute(statement, values)

    def query(self) -> list[Row]:
        with psycopg.connect(self.uri, row_factory=dict_row) as session:
            return session.execute("SELECT * FROM followed").fetchall()

    def insert(self, rows: list[Row]) -> None:
        with psycopg.connect(self.uri) as session:
            session.cursor().executemany(INSERT, rows)

    def update(self, row: Row) -> None:
        self.execute(UPDATE, row)

    def delete(self, event: int) -> None:
        self.execute(f"DELETE FROM followed WHERE event = {event}")

    def overwrite(self, rows: list[Row]) -> None:
        with psycopg.connect(self.uri) as session:
            session.execute("DELETE FROM followed")
            session.cursor().executemany(INSERT, rows)

    def restore(self, checkpoint: list[Row]) -> None:
        """Like a dump, it brings back old values of the cursor."""
        insert = "INSERT INTO followed VALUES (%(event)s, %(id)s, %(at)s, %(amount)s, %(updated_at)s)"
        with psycopg.connect(self.uri) as session:
            session.execute("DELETE FROM followed")
            session.cursor().executemany(insert, checkpoint)

    def add_column(self, name: str) -> None:
        self.execute(f"ALTER TABLE followed ADD COLUMN {name} int8 DEFAULT 1")


class DeltaTable(System):
    """It has a change feed, unless it is mirrored."""

    def __init__(self, lake: Path, **source: Any) -> None:
        self.path = lake / "followed"
        self.connection = {"url": lake.as_uri()}
        self.source = {"delta": "followed", **source}
        feed = None if source.get("changes") == "mirror" else {"delta.enableChangeDataFeed": "true"}
        deltalake.write_deltalake(self.path, SCHEMA.empty_table(), configuration=feed)

    def _table(self) -> deltalake.DeltaTable:
        return deltalake.DeltaTable(self.path)

    def _with_all_columns(self, rows: list[Row]) -> pa.Table:
        return with_added_columns(rows, pa.schema(self._table().schema().to_arrow()))

    def query(self) -> list[Row]:
        rows = deltalake.QueryBuilder().register("followed", self._table()).execute("SELECT * FROM followed")
        return pa.table(rows.read_all()).to_pylist()

    def insert(self, rows: list[Row]) -> None:
        deltalake.write_deltalake(self.path, self._with_all_columns(rows), mode="append")

    def update(self, row: Row) -> None:
        self._table().update(new_values=row, predicate=f"event = {row['event']}")

    def delete(self, event: int) -> None:
        self._table().delete(f"event = {event}")

    def overwrite(self, rows: list[Row]) -> None:
        deltalake.write_deltalake(self.path, self._with_all_columns(rows), mode="overwrite")

    def add_column(self, name: str) -> None:
        self._table().alter.add_columns(deltalake.Field(name, "long"))

    def checkpoint(self) -> int:
        return self._table().version()

    def restore(self, checkpoint: int) -> None:
        if checkpoint < self._table().version():
            self._table().restore(checkpoint)


class MirroredFolder(System):
    """Files of Parquet. An update overwrites them in place, and an overwrite of the table gives them new names."""

    def __init__(self, lake: Path) -> None:
        self.path = lake / "followed"
        self.path.mkdir(parents=True)
        self.connection = {"url": lake.as_uri()}
        self.source = {"files": "followed/**/*.parquet", "changes": "mirror"}
        self.schema = SCHEMA

    def _edit(self, edited: Callable[[list[Row]], list[Row]]) -> None:
        for file in list(self.path.iterdir()):
            before = pq.read_table(file).to_pylist()
            after = edited(before)
            if not after:
                file.unlink()
            elif after != before:
                pq.write_table(pa.Table.from_pylist(after, self.schema), file)

    def query(self) -> list[Row]:
        return ds.dataset(self.path, self.schema).to_table().to_pylist()

    def insert(self, rows: list[Row]) -> None:
        for start in range(0, len(rows), 3):
            some = with_added_columns(rows[start : start + 3], self.schema)
            pq.write_table(some, self.path / f"part-{uuid.uuid4()}.parquet")

    def update(self, row: Row) -> None:
        self._edit(lambda rows: [row if old["event"] == row["event"] else old for old in rows])

    def delete(self, event: int) -> None:
        self._edit(lambda rows: [row for row in rows if row["event"] != event])

    def overwrite(self, rows: list[Row]) -> None:
        shutil.rmtree(self.path)
        self.path.mkdir()
        self.insert(rows)

    def add_column(self, name: str) -> None:
        self.schema = self.schema.append(pa.field(name, pa.int64()))

    def checkpoint(self) -> Path:
        return shutil.copytree(self.path, self.path.with_name(f"backup-{uuid.uuid4()}"))

    def restore(self, checkpoint: Path) -> None:
        """The files come back with their names and modification times."""
        shutil.rmtree(self.path)
        shutil.copytree(checkpoint, self.path)
