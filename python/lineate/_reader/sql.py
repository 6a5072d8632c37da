"""Reads a table of any database that SQLAlchemy has a dialect for. Names are quoted by the dialect, never pasted."""

from __future__ import annotations

import datetime
import json
from collections.abc import Iterable, Iterator, Sequence
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc
import sqlalchemy

from .tables import Opening, ReadError, Selection

_UTC = pa.timestamp("us", "UTC")
_ROWS_AT_ONCE = 16_384
_MYSQL = ("mysql", "mariadb")
_MYSQL_TIMESTAMP = 7
"""The code of the type whose values MySQL returns in the zone of the session."""


class SqlTable:
    """A table or view, with the connection that reads it."""

    state = None

    def __init__(self, opening: Opening) -> None:
        others = {name: value for name, value in opening.options.items() if name != "uri"}
        try:
            url = sqlalchemy.make_url(opening.options["uri"]).update_query_dict(others)
            engine = sqlalchemy.create_engine(url, poolclass=sqlalchemy.NullPool)
        except sqlalchemy.exc.NoSuchModuleError as error:
            dialect = str(error).rpartition(":")[2]
            raise ReadError(f"SQLAlchemy has no dialect `{dialect}`; install its package with `pip install`") from None
        except (sqlalchemy.exc.ArgumentError, ValueError):
            raise ReadError("`uri` is no URL of SQLAlchemy, such as mysql+pymysql://USER:PASSWORD@HOST/DB") from None
        self._connection = engine.connect()
        self._is_mysql = engine.dialect.name in _MYSQL
        if self._is_mysql:
            self._connection.exec_driver_sql("SET time_zone = '+00:00'")

        schema, _, name = opening.table.partition(".")
        self._table = sqlalchemy.table(name, schema=schema)
        nothing = sqlalchemy.select(sqlalchemy.literal_column("*")).select_from(self._table).where(sqlalchemy.false())
        with self._connection.execute(nothing) as result:
            self.columns = list(result.keys())
            codes = [column[1] for column in result.cursor.description] if self._is_mysql else []
        self._in_utc = {name for name, code in zip(self.columns, codes) if code == _MYSQL_TIMESTAMP}  # noqa: B905
        self.origin = ""
        self.greatest_cursor: int | None = None

    def read(self, selection: Selection) -> Iterator[pa.RecordBatch]:
        """The rows, in the order of the cursor if only a range of it is wanted."""
        names = list(dict.fromkeys([*selection.columns, *filter(None, [selection.cursor])]))
        statement = sqlalchemy.select(*map(sqlalchemy.column, names)).select_from(self._table)
        if selection.cursor and selection.range:
            conditions = self._conditions(selection.cursor, selection.range, selection.zone)
            statement = statement.where(*conditions).order_by(sqlalchemy.column(selection.cursor))
        self.origin = _abridged(" ".join(str(statement.compile(self._connection)).split()))

        for batch in self._batches(statement, names, min(selection.most_rows, _ROWS_AT_ONCE)):
            columns = [batch[name] for name in selection.columns]
            if selection.cursor:
                columns.append(_in_utc(batch[selection.cursor], selection.cursor, selection.zone))
            yield pa.record_batch(columns, [*selection.columns, *(["cursor"] if selection.cursor else [])])

    def _conditions(self, name: str, wanted: dict[str, int | None], zone: str | None) -> list[Any]:
        """Those for a range of the cursor. Its greatest value tells how the bounds must be written."""
        cursor: Any = sqlalchemy.column(name)
        greatest = self._connection.scalar(sqlalchemy.select(sqlalchemy.func.max(cursor)).select_from(self._table))
        if greatest is None:
            return [sqlalchemy.false()]
        values = _as_times(self._column(name, [greatest]), name)
        self.greatest_cursor = _in_utc(values, name, zone)[0].value
        has_zone = values.type.tz is not None

        def bound(micros: int) -> Any:
            time = pa.array([micros], pa.timestamp("us", "UTC" if has_zone else zone))
            is_aware = has_zone and not self._is_mysql
            value = (time if is_aware else pc.local_timestamp(time))[0].as_py()
            return sqlalchemy.literal(value, sqlalchemy.DateTime(timezone=is_aware))

        first, last = wanted["from"], wanted["to"]
        conditions = [] if last is None else [cursor <= bound(last)]
        return conditions if first is None else [*conditions, cursor >= bound(first)]

    def _batches(self, statement: Any, names: list[str], rows_at_once: int) -> Iterator[pa.RecordBatch]:
        # With a cursor on the server, SQLAlchemy fetches ahead, so its rows must not be taken from the driver.
        is_streamed = self._connection.dialect.supports_server_side_cursors
        with self._connection.execution_options(stream_results=is_streamed).execute(statement) as result:
            chunks = None if is_streamed else _arrow_chunks(result.cursor, rows_at_once)
            if chunks is not None:
                for chunk in chunks:
                    yield from pa.table(chunk).rename_columns(names).to_batches()
                return
            while rows := result.fetchmany(rows_at_once):
                columns = zip(names, zip(*rows, strict=True), strict=True)
                yield pa.record_batch([self._column(name, values) for name, values in columns], names)

    def _column(self, name: str, values: Sequence[Any]) -> pa.Array:
        """Values that have no common type become text. The view then converts or rejects each of them."""
        if name in self._in_utc:
            values = [one.replace(tzinfo=datetime.timezone.utc) if _is_time(one) else one for one in values]
        if not isinstance(next((one for one in values if one is not None), None), dict):
            try:
                return pa.array(values)
            except (pa.ArrowException, OverflowError, TypeError):
                pass
        return pa.array([_text(one) for one in values], pa.string())


def _arrow_chunks(cursor: Any, rows_at_once: int) -> Iterable[pa.Table | pa.RecordBatch] | None:
    """The result as Arrow, if the driver has that: ADBC and DuckDB, Snowflake, or Databricks."""
    for method in ("fetch_record_batch", "fetch_arrow_batches"):
        if hasattr(cursor, method):
            chunks: Iterable[pa.Table | pa.RecordBatch] = getattr(cursor, method)()
            return chunks
    if not hasattr(cursor, "fetchmany_arrow"):
        return None

    def tables() -> Iterator[pa.Table]:
        while (table := cursor.fetchmany_arrow(rows_at_once)).num_rows:
            yield table

    return tables()


def _as_times(values: pa.Array, name: str) -> pa.Array:
    """The values of a cursor as timestamps. Some databases keep them as text."""
    if pa.types.is_timestamp(values.type):
        return values.cast(pa.timestamp("us", values.type.tz), safe=False)
    if pa.types.is_null(values.type):
        return values.cast(_UTC)
    if pa.types.is_string(values.type) or pa.types.is_large_string(values.type):
        for time_type in (pa.timestamp("us"), _UTC):
            try:
                return values.cast(time_type)
            except pa.ArrowInvalid:
                pass
    raise ReadError(
        f"the cursor `{name}` has values that are no timestamps; name a column that is set to the time of each "
        "write, or remove `cursor` and `compare` to mirror the table"
    )


def _in_utc(values: pa.Array, name: str, zone: str | None) -> pa.Array:
    """A local time that occurs twice is the later one, so that no row counts too early."""
    times = _as_times(values, name)
    if times.type.tz is None:
        if zone is None:
            raise ReadError(
                f"the cursor `{name}` has no time zone; give the view `naive_times: utc`, or a `time_zone` in its `files`"
            )
        times = pc.assume_timezone(times, zone, ambiguous="latest", nonexistent="latest")
    return times.cast(_UTC)


def _is_time(value: object) -> bool:
    return isinstance(value, datetime.datetime)


def _text(value: object) -> str | None:
    if value is None or isinstance(value, str):
        return value
    if isinstance(value, (dict, list)):
        return json.dumps(value, default=str)
    return value.isoformat() if isinstance(value, datetime.date) else str(value)


def _abridged(statement: str, most: int = 400) -> str:
    """A wide table has a long list of columns."""
    return statement if len(statement) <= most else f"{statement[: most // 2]} ... {statement[-most // 2 :]}"
