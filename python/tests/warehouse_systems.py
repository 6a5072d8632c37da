"""The systems that the reader in Python reads, for `source_oracle`: databases of SQLAlchemy, and Iceberg."""

import contextlib
import datetime as dt
import os
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import installed
import sqlalchemy
from program import ROOT
from pyiceberg.catalog.sql import SqlCatalog
from pyiceberg.expressions import EqualTo
from pyiceberg.types import LongType
from source_oracle import SCHEMA, Row, System
from source_oracle_systems import with_added_columns

COLUMNS = "event bigint, id bigint, at datetime, amount bigint, updated_at datetime(6)"
INSERT = "INSERT INTO followed (event, id, at, amount, updated_at) VALUES (:event, :id, :at, :amount, :updated_at)"
UPDATE = "UPDATE followed SET id = :id, at = :at, amount = :amount, updated_at = :updated_at WHERE event = :event"


def reader_variables(*more: Path) -> dict[str, str]:
    """With these, a server runs the reader of this checkout. Its connections must list `PYTHONPATH`."""
    path = [ROOT / "python", ROOT / "python/tests/reader_path", *more]
    return {"LINEATE_PYTHON": sys.executable, "PYTHONPATH": os.pathsep.join(map(str, path))}


def mysql_driver() -> Path:
    """Installs PyMySQL, lets this process import it, and returns its directory."""
    directory = installed.pip("pymysql", "PyMySQL==1.2.4")
    sys.path.append(str(directory))
    return directory


class SqlTable(System):
    """`followed`, which also has the column `updated_at`. Its times are in UTC, and have no zone."""

    variables = reader_variables()

    def __init__(self, uri: str, schema: str, **source: Any) -> None:
        self.engine = sqlalchemy.create_engine(uri, poolclass=sqlalchemy.NullPool)
        self.connection = {"database": "sql", "allow": ["*"], "options": {"uri": uri}, "environment": ["PYTHONPATH"]}
        self.source = {"table": f"{schema}.followed", **source}
        self.execute(f"CREATE TABLE followed ({COLUMNS})")

    def view_settings(self) -> dict[str, Any]:
        return {"naive_times": "utc"}

    def execute(self, statement: str, rows: list[Row] | None = None, first: str | None = None) -> None:
        """Rows without `updated_at` get the present time."""
        now = {"updated_at": dt.datetime.now(dt.UTC)}
        values = [{name: _without_zone(value) for name, value in (now | row).items()} for row in rows or []]
        with self.engine.begin() as session:
            if first:
                session.exec_driver_sql(first)
            session.execute(sqlalchemy.text(statement), values or None)

    def query(self) -> list[Row]:
        with self.engine.connect() as session:
            rows = session.exec_driver_sql("SELECT * FROM followed").mappings().all()
        return [{**row, "at": dt.datetime.fromisoformat(f"{row['at']}Z")} for row in rows]

    def insert(self, rows: list[Row]) -> None:
        self.execute(INSERT, rows)

    def update(self, row: Row) -> None:
        self.execute(UPDATE, [row])

    def delete(self, event: int) -> None:
        self.execute(f"DELETE FROM followed WHERE event = {event}")

    def overwrite(self, rows: list[Row]) -> None:
        """The rows of a checkpoint come back with their old values of the cursor, as late rows do."""
        self.execute(INSERT, rows, first="DELETE FROM followed")

    def add_column(self, name: str) -> None:
        self.execute(f"ALTER TABLE followed ADD COLUMN {name} bigint DEFAULT 1")


def _without_zone(value: object) -> object:
    return value.replace(tzinfo=None).isoformat(" ") if isinstance(value, dt.datetime) else value


@contextlib.contextmanager
def local_catalog(lake: Path, name: str) -> Iterator[tuple[SqlCatalog, dict[str, Any]]]:
    """A catalog in SQLite with the namespace `crm`, and the settings of a connection of this name to it."""
    lake.mkdir()
    uri = f"sqlite:///{lake}.db"
    with SqlCatalog(name, uri=uri, warehouse=lake.as_uri()) as catalog:
        catalog.create_namespace("crm")
        connection = {"database": "iceberg", "allow": ["crm.*"], "options": {"uri": uri}, "directory": str(lake)}
        yield catalog, connection | {"environment": ["PYTHONPATH"]}


class IcebergTable(System):
    """PyIceberg writes it. A restore returns to an earlier snapshot."""

    variables = reader_variables()

    def __init__(self, catalog: SqlCatalog, connection: dict[str, Any]) -> None:
        self.table = catalog.create_table("crm.followed", SCHEMA)
        self.connection = connection
        self.source = {"table": "crm.followed"}

    def _with_all_columns(self, rows: list[Row]) -> Any:
        return with_added_columns(rows, self.table.schema().as_arrow())

    def query(self) -> list[Row]:
        return self.table.scan().to_arrow().to_pylist()

    def insert(self, rows: list[Row]) -> None:
        self.table.append(self._with_all_columns(rows))

    def update(self, row: Row) -> None:
        self.table.overwrite(self._with_all_columns([row]), EqualTo("event", row["event"]))

    def delete(self, event: int) -> None:
        self.table.delete(EqualTo("event", event))

    def overwrite(self, rows: list[Row]) -> None:
        self.table.overwrite(self._with_all_columns(rows))

    def add_column(self, name: str) -> None:
        self.table.update_schema().add_column(name, LongType()).commit()

    def checkpoint(self) -> int:
        return self.table.metadata.current_snapshot_id

    def restore(self, checkpoint: int) -> None:
        self.table.manage_snapshots().set_current_snapshot(snapshot_id=checkpoint).commit()
