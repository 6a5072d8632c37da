"""The routes on which `label_oracle` gets changes to a view: loads, pushes, and each kind of source."""

import json
import uuid
from datetime import datetime
from pathlib import Path
from typing import Any

import confluent_kafka
import lineate
import pyarrow as pa
import pyarrow.parquet as pq
from label_oracle import Change, Feed, Play, Row
from program import DEADLINE_S
from source_oracle import SCHEMA, System
from source_oracle_systems import MirroredFolder

TOPIC = "payments"
TIME = pa.timestamp("us", "UTC")
WITH_REPORTED = SCHEMA.append(pa.field("reported", TIME))
WRITTEN = pa.schema([*WITH_REPORTED, ("tip", pa.int64()), ("__deleted", pa.bool_())])


def cells(play: Play, row: Row) -> dict[str, Any]:
    """All that a writer says about a row, apart from its deletion."""
    return {"event": row.event, "id": row.id, "at": row.at, "amount": row.amount} | play.created.cells(row)


def table(play: Play, rows: list[Row]) -> pa.Table:
    """Each view ignores the columns that it lacks."""
    written = [cells(play, row) | {"tip": tip(row), "__deleted": row.is_deleted} for row in rows]
    schema = WRITTEN.append(pa.field("known_at", TIME)) if play.created.column == "known_at" else WRITTEN
    return pa.Table.from_pylist(written, schema)


def tip(row: Row) -> int:
    """All versions of an event have the same one."""
    return row.event % 7


def saved(play: Play, rows: list[Row], folder: Path | None = None) -> Path:
    """A new file with these rows."""
    path = (folder or play.directory) / f"{uuid.uuid4()}.parquet"
    pq.write_table(table(play, rows), path)
    return path


def rows_of(changes: list[Change]) -> list[Row]:
    return [change.after for change in changes]


class Loads(Feed):
    """Each load has only the changes."""

    def write(self, play: Play, view: str, changes: list[Change]) -> lineate.Load:
        return play.store.ingest(view, saved(play, rows_of(changes)))


class Exports(Feed):
    """Each load has the whole table, so most of its rows are stored already."""

    def write(self, play: Play, view: str, changes: list[Change]) -> None:
        play.store.ingest(view, saved(play, list(play.rows.values())))


class Pushes(Feed):
    def write(self, play: Play, view: str, changes: list[Change]) -> None:
        play.store.push(view, table(play, rows_of(changes)))


class WatchedFiles(Feed):
    """Each new file has only the changes."""

    def __init__(self, lake: Path) -> None:
        self.folder = lake / "payments"
        self.folder.mkdir(parents=True)
        self.connection = {"url": lake.as_uri()}
        self.source = {"files": "payments/*.parquet"}

    def write(self, play: Play, view: str, changes: list[Change]) -> None:
        saved(play, rows_of(changes), self.folder)


class Topic(Feed):
    """One partition on the mock broker of librdkafka. `changes` is the setting of the source."""

    def __init__(self, changes: str | None = None) -> None:
        self.changes = changes
        self.producer = confluent_kafka.Producer({"test.mock.num.brokers": 1, "log_level": 0})
        (broker,) = self.producer.list_topics(TOPIC, timeout=DEADLINE_S).brokers.values()
        self.connection = {"kafka": f"{broker.host}:{broker.port}", "allow": [TOPIC]}
        self.source = {"topic": TOPIC} | ({"changes": changes} if changes else {})
        if changes == "upsert":
            self.settings = {"from": {"id": "__key.id"}}

    def write(self, play: Play, view: str, changes: list[Change]) -> None:
        for change in changes:
            key = {"id": change.after.id, "event": change.after.event}
            value = self._message(play, change)
            text = value and json.dumps(value, default=datetime.isoformat)
            self.producer.produce(TOPIC, text, json.dumps(key), partition=0)
        assert self.producer.flush(DEADLINE_S) == 0

    def _message(self, play: Play, change: Change) -> dict[str, Any] | None:
        row = change.after
        after = None if row.is_deleted else cells(play, row)
        if self.changes == "upsert":
            return after
        if self.changes == "debezium":
            before = change.before and cells(play, change.before)
            kind = "d" if row.is_deleted else "u" if before else "c"
            made_ms = int((row.changed_at or row.at).timestamp() * 1000)
            return {"op": kind, "before": before, "after": after, "source": {"ts_ms": made_ms}}
        return cells(play, row) | {"__deleted": row.is_deleted}


class Table(Feed):
    """A table or mirrored folder of `source_oracle`."""

    def __init__(self, system: System) -> None:
        self.system = system
        self.connection, self.source = system.connection, system.source
        self.variables, self.settings = system.variables, system.view_settings()

    def write(self, play: Play, view: str, changes: list[Change]) -> None:
        self.system.insert([cells(play, change.after) for change in changes if not change.before])
        for row in (change.after for change in changes if change.before):
            if row.is_deleted:
                self.system.delete(row.event)
            else:
                self.system.update(cells(play, row))


def dated_mirror(lake: Path) -> Table:
    """A mirrored folder whose rows have the column `reported`."""
    folder = MirroredFolder(lake)
    folder.schema = WITH_REPORTED
    return Table(folder)
