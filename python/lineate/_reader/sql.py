"""Reads a table of any database that SQLAlchemy has a dialect for. Names are quoted by the dialect, never pasted."""

from __future__ import annotations

import datetime
from collections.abc import Iterable, Iterator, Sequence
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc
import sqlalchemy

from .tables import Opening, ReadError, Selection
from .values import column, for_feature, is_text

_UTC = pa.timestamp("us", "UTC")
_ROWS_AT_ONCE = 16_384
_DAY_US = 86_400_000_000
_MYSQL = ("mysql", "mariadb")
_MYSQL_TIMESTAMP = 7
"""The code of the type whose values MySQL returns in the zone of the session."""


class SqlTable:
    """A table or view, with the connection that reads it."""

    state: str | None = None
    written_at: int | None = None

    def __init__(self, opening: Opening) -> None:
        others = {name: value for name, value in opening.options.items() if name != "uri"}
        try:
            url = sqlalchemy.make_url(opening.options["uri"]).update_query_dict(others)
            # A driver that parsed JSON would return the document `"1"` as the text of the document `1`.
            parsing = {"json_deserializer": _as_written} if url.get_backend_name() == "postgresql" else {}
            engine = sqlalchemy.create_engine(url, poolclass=sqlalchemy.NullPool, **parsing)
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
        nothing: Any = sqlalchemy.select("*").select_from(self._table).where(sqlalchemy.false())
        with self._connection.execute(nothing) as result:
            self.columns = list(result.keys())
            codes = [described[1] for described in result.cursor.description] if self._is_mysql else []
        self._in_utc = {name for name, code in zip(self.columns, codes) if code == _MYSQL_TIMESTAMP}  # noqa: B905
        self.origin = ""
        self.greatest_cursor: int | None = None

    def read(self, selection: Selection) -> Iterator[pa.RecordBatch]:
        """The rows, in the order of the cursor if only a range of it is wanted."""
        names = list(dict.fromkeys([*selection.columns, *filter(None, [selection.cursor])]))
        statement: Any = sqlalchemy.select(*map(sqlalchemy.column, names)).select_from(self._table)
        if selection.cursor and selection.range:
            conditions = self._conditions(selection.cursor, selection.range, selection.zone)
            statement = statement.where(*conditions).order_by(sqlalchemy.column(selection.cursor))
        self.origin = _abridged(" ".join(str(statement.compile(self._connection)).split()))

        for batch in self._batches(statement, names, selection):
            columns = [for_feature(name, batch[name], selection.types.get(name, "")) for name in selection.columns]
            rows = pa.record_batch(columns, selection.columns)
            if selection.cursor:
                times = _in_utc(batch[selection.cursor], selection.cursor, selection.zone)
                rows = pa.record_batch([*columns, times], [*selection.columns, "cursor"])
                if selection.range:
                    rows = rows.filter(_is_within(times, selection.range))
            yield rows

    def close(self) -> None:
        """A child need not call this, since it ends after one reading."""
        self._connection.close()

    def _conditions(self, name: str, wanted: dict[str, int | None], zone: str | None) -> list[Any]:
        """Those for a range of the cursor. Its greatest value tells how the bounds must be written."""
        cursor: Any = sqlalchemy.column(name)
        greatest = self._connection.scalar(sqlalchemy.select(sqlalchemy.func.max(cursor)).select_from(self._table))
        if greatest is None:
            return [sqlalchemy.false()]
        stored = self._column(name, [greatest], "")
        self.greatest_cursor = _in_utc(stored, name, zone)[0].value
        first, last = wanted["from"], wanted["to"]

        def bound(micros: int, days_beyond: int) -> Any:
            if is_text(stored.type):
                # Only its date sorts alike in all spellings and offsets. `read` leaves out the surplus.
                day = datetime.date(1970, 1, 1) + datetime.timedelta(days=micros // _DAY_US + days_beyond)
                return sqlalchemy.literal(day.isoformat())
            has_zone = stored.type.tz is not None
            time = pa.array([micros], pa.timestamp("us", "UTC" if has_zone else zone))
            is_aware = has_zone and not self._is_mysql
            value = (time if is_aware else pc.local_timestamp(time))[0].as_py()
            return sqlalchemy.literal(value, sqlalchemy.DateTime(timezone=is_aware))

        conditions = [] if last is None else [cursor <= bound(last, 2)]
        return conditions if first is None else [*conditions, cursor >= bound(first, -1)]

    def _batches(self, statement: Any, names: list[str], selection: Selection) -> Iterator[pa.RecordBatch]:
        rows_at_once = min(selection.most_rows, _ROWS_AT_ONCE)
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
                arrays = [self._column(name, values, selection.types.get(name, "")) for name, values in columns]
                yield pa.record_batch(arrays, names)

    def _column(self, name: str, values: Sequence[Any], feature_type: str) -> pa.Array:
        if name in self._in_utc:
            values = [one.replace(tzinfo=datetime.UTC) if _is_time(one) else one for one in values]
        return column(name, values, feature_type)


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
    if is_text(values.type):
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
            advice = "give the view `naive_times: utc`, or a `time_zone` in its `files`"
            raise ReadError(f"the cursor `{name}` has no time zone; {advice}")
        times = pc.assume_timezone(times, zone, ambiguous="latest", nonexistent="latest")
    return times.cast(_UTC)


def _is_time(value: object) -> bool:
    return isinstance(value, datetime.datetime)


def _is_within(times: pa.Array, wanted: dict[str, int | None]) -> pa.Array:
    micros, first, last = times.cast(pa.int64()), wanted["from"], wanted["to"]
    is_within = pc.is_valid(micros) if last is None else pc.less_equal(micros, last)
    return is_within if first is None else pc.and_(is_within, pc.greater_equal(micros, first))


def _as_written(document: str | bytes) -> str:
    return document if isinstance(document, str) else bytes(document).decode()


def _abridged(statement: str, most: int = 400) -> str:
    """A wide table has a long list of columns."""
    return statement if len(statement) <= most else f"{statement[: most // 2]} ... {statement[-most // 2 :]}"
