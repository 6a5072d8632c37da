"""Rows of any kind, as bytes for an upload or a push.

Tables go as Arrow, and dictionaries as lines of typed JSON: there the server sees which columns a row lacks. No value
changes on the way, except that the NaN of pandas is null. Named levels of a pandas index are columns, and an index
without a name is left out.
"""

from __future__ import annotations

import contextlib
import functools
import io
import os
import sys
import tempfile
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import IO, TYPE_CHECKING, Any, Protocol, Union

import pyarrow as pa

from . import _chunks, _columns
from ._client import warn
from ._frames import unreadable
from ._upload import CHUNK_BYTES, BytesSource, Source
from ._values import typed_lines
from .errors import ConflictError, LineateError, MissingColumnError, WrongTypeError, unexpected
from .rows import Rows

if TYPE_CHECKING:
    import pandas
    import polars

    from .aio import AsyncRows


class ArrowStream(Protocol):
    """A table of any library that exports Arrow."""

    def __arrow_c_stream__(self, requested_schema: Any = None) -> Any:
        """The rows."""


# With `Union`, because `|` takes no names that only type checkers know.
RowsLike = Union[
    "pandas.DataFrame",
    "pandas.Series",
    "polars.DataFrame",
    "polars.LazyFrame",
    pa.Table,
    pa.RecordBatch,
    pa.RecordBatchReader,
    ArrowStream,
    Rows,
    "AsyncRows[Rows]",
    Mapping[str, Any],
    Sequence[Mapping[str, Any]],
    Iterator[Any],
    Sequence[ArrowStream],
]
"""Rows in memory: a table, a dictionary of columns, one dictionary, a list of them, or tables in an iterator."""
Path = str | os.PathLike[str]
Data = RowsLike | Path | Sequence[Path]
"""Rows in memory, or files with them."""

IsConverted = Callable[[str], bool]
"""Whether the server converts the column with this name to a type of its own. Other columns keep their types."""
IsBytes = Callable[[str, Sequence[str]], bool]
"""Whether the server converts the column with this name to bytes, given the names of all columns."""

BATCH_ROWS = 65_536
"""Rows of one Arrow message."""
_EXPECTED = "a table of pandas, Polars or PyArrow, a list of dictionaries, or paths for a load or labels"
_COMPRESSED = pa.ipc.IpcWriteOptions(compression="lz4")


@dataclass
class TableSource:
    """A table, as a stream of Arrow messages."""

    name: str
    table: pa.Table | pa.RecordBatchReader
    stored_chunks: Sequence[Rows] = ()
    """Those of its chunks that came out of a store, for the lineage."""
    _is_read: bool = False

    @property
    def size(self) -> None:
        """Unknown, because the rows are compressed on the way."""

    def chunks(self) -> Iterator[bytes]:
        if self._is_read and not isinstance(self.table, pa.Table):
            raise ConflictError(f"cannot send `{self.name}` again, because it can only be read once; make it again")
        self._is_read = True
        yield from arrow_chunks(self.table.schema, batches(self.table))


@dataclass(frozen=True)
class _KeptSource:
    """The bytes of a source in a temporary file."""

    name: str
    file: IO[bytes]
    size: int

    def chunks(self) -> Iterator[bytes]:
        self.file.seek(0)
        while chunk := self.file.read(CHUNK_BYTES):
            yield chunk


def rereadable(source: Source, files: contextlib.ExitStack) -> Source:
    """A source that can be sent twice. A stream of batches is first written to a file, which `files` removes."""
    if not isinstance(source, TableSource) or isinstance(source.table, pa.Table):
        return source
    file = files.enter_context(tempfile.TemporaryFile())
    file.writelines(source.chunks())
    return _KeptSource(source.name, file, file.tell())


def arrow_chunks(schema: pa.Schema, rows: Iterator[pa.RecordBatch]) -> Iterator[bytes]:
    """Batches as a compressed stream of Arrow messages."""
    sink = io.BytesIO()
    with pa.ipc.new_stream(sink, schema, options=_COMPRESSED) as writer:
        for batch in rows:
            writer.write_batch(batch)
            yield from _taken(sink)
    yield from _taken(sink)


def stored_rows(data: object) -> Rows | None:
    """The data if it comes out of a store, such as the result of a query. Those of `lineate.aio` count, too."""
    rows = data.sync if type(data).__module__ == f"{__package__}.aio" and hasattr(data, "sync") else data
    return rows if isinstance(rows, Rows) else None


def _taken(sink: io.BytesIO) -> Iterator[bytes]:
    """Takes everything out of a buffer."""
    content = sink.getvalue()
    sink.seek(0)
    sink.truncate()
    for start in range(0, len(content), CHUNK_BYTES):
        yield content[start : start + CHUNK_BYTES]


def batches(table: pa.Table | pa.RecordBatchReader, rows: int = BATCH_ROWS) -> Iterator[pa.RecordBatch]:
    """Its batches, none of them longer than `rows`."""
    if isinstance(table, pa.Table):
        yield from table.to_batches(max_chunksize=rows)
        return
    for batch in table:
        for start in range(0, batch.num_rows, rows):
            yield batch.slice(start, rows)


def ipc_stream(batch: pa.RecordBatch) -> bytes:
    """A batch as an Arrow stream of its own."""
    sink = io.BytesIO()
    with pa.ipc.new_stream(sink, batch.schema) as writer:
        writer.write_batch(batch)
    return sink.getvalue()


def is_row(data: object) -> bool:
    """Whether this is one row, and not a dictionary of columns."""
    return isinstance(data, Mapping) and not all(_is_column(value) for value in data.values())


def _is_column(value: object) -> bool:
    return isinstance(value, list | tuple | range | pa.Array | pa.ChunkedArray) or getattr(value, "ndim", 0) > 0


def is_rows(data: object) -> bool:
    """Whether this is a list of dictionaries."""
    return isinstance(data, Sequence) and not isinstance(data, str) and all(isinstance(row, Mapping) for row in data)


def source(data: Any, name: str | None) -> Source:
    """Rows of a view as the content of an upload."""
    name = name or described(data)
    if is_row(data):
        data = [data]
    if is_rows(data):
        return BytesSource(name, typed_lines(data))
    stored: list[Rows] = []
    return TableSource(name, to_arrow(data, _always, stored), stored)


def labels_source(data: Any, name: str, is_converted: IsConverted, is_bytes: IsBytes) -> Source:
    """Labels as the content of an upload."""
    if is_row(data):
        data = [data]
    if is_rows(data) and not data:
        return BytesSource(name, b"")  # The server says that there are none.
    stored: list[Rows] = []
    table = rows_table(data, is_converted) if is_rows(data) else to_arrow(data, is_converted, stored)
    if isinstance(table, pa.Table) and isinstance(data, Mapping | Sequence):
        # The server reports those of the columns that it converts.
        kept = [name for name in table.column_names if _columns.has_nan(table[name]) and not _is_arrow(data, name)]
        advice = "NaN is kept, although it is a missing value in a pandas data frame; write None for one"
        warn((), [f"column `{name}`: {advice}" for name in kept])
        if is_rows(data):
            mixed = [name for name in table.column_names if _columns.is_json(table[name])]
            warn((), [f"column `{name}`: its values have no common type, so each is kept as JSON" for name in mixed])
            table = _with_base64(table, is_bytes)
    return TableSource(name, table, stored)


def _with_base64(table: pa.Table, is_bytes: IsBytes) -> pa.Table:
    """Lets the server read text for bytes as base64, as it does in the dictionaries of a push."""
    for position, field in enumerate(table.schema):
        if pa.types.is_string(field.type) and is_bytes(field.name, table.column_names):
            warn((), [f"column `{field.name}`: text is read as base64; to use the text itself, encode it as bytes"])
            table = table.set_column(position, field.name, _columns.as_in_lookups(table.column(position)))
    return table


def sample_source(data: Any) -> Source:
    """Rows that have no view yet, with the types of their values."""
    rows = [data] if is_row(data) else data
    if not is_rows(rows):
        return TableSource(described(data), _without_types_of_nulls(to_arrow(data), _always))
    if not rows:
        return BytesSource(described(data), b"")
    column = functools.partial(_columns.to_keep_or_json, is_sample=True)
    names = dict.fromkeys(name for row in rows for name in row)
    columns = {str(name): _named(name, rows, column, [row.get(name) for row in rows]) for name in names}
    return TableSource(described(data), pa.table(columns))


def described(data: object) -> str:
    """What data without a file is called: `pandas.DataFrame`."""
    package = type(data).__module__.partition(".")[0]
    return type(data).__name__ if package == "builtins" else f"{package}.{type(data).__name__}"


def rows_to_arrow(data: Any) -> pa.Table | pa.RecordBatchReader:
    """As `to_arrow`, for rows of a view or entities of a lookup, of which the server converts every column."""
    return to_arrow(data, _always)


def _always(name: str) -> bool:
    return True


def _never(name: str) -> bool:
    return False


def to_arrow(
    data: Any, is_converted: IsConverted = _never, stored: list[Rows] | None = None
) -> pa.Table | pa.RecordBatchReader:
    """A table of pandas, Polars, PyArrow, DuckDB, or any other library that exports Arrow; or a dictionary of
    columns. Chunks that come out of a store are added to `stored`."""
    try:
        table = _table(data, is_converted, stored)
    except LineateError:
        raise
    except _columns.CONVERSION_ERRORS as error:
        raise WrongTypeError(f"the {described(data)} cannot be read: {unreadable(data, error)}") from error
    return _without_types_of_nulls(table, is_converted)


def rows_table(rows: Sequence[Mapping[str, Any]], is_converted: IsConverted = _never) -> pa.Table:
    """Rows that have the same columns as a table."""
    names = dict.fromkeys(name for row in rows for name in row)
    for number, row in enumerate(rows, 1):
        if len(row) < len(names):
            missing = next(name for name in names if name not in row)
            why = f"row {number} has no `{missing}`, which other rows have; write None for an unknown value"
            raise MissingColumnError(why, details={"column": str(missing)})

    def column(name: str) -> Any:
        to_convert = functools.partial(_columns.to_convert, nan_is_null=False, lists_as_json=True)
        make = to_convert if is_converted(name) else _columns.to_keep_or_json
        return _columns.of_rows(_named(name, rows, make, [row[name] for row in rows]))

    return pa.table({str(name): column(name) for name in names})


def _table(data: Any, is_converted: IsConverted, stored: list[Rows] | None = None) -> pa.Table | pa.RecordBatchReader:
    if isinstance(data, pa.Table | pa.RecordBatchReader):
        return data
    if (rows := stored_rows(data)) is not None:
        return rows.to_arrow()
    if isinstance(data, pa.RecordBatch):
        return pa.Table.from_batches([data])
    pandas = sys.modules.get("pandas")
    if pandas and isinstance(data, pandas.Series) and data.index.inferred_type == "string":
        data = data.to_frame().T  # One row, as `iloc` and `iterrows` return it.
    if pandas and isinstance(data, pandas.DataFrame):
        return _from_pandas(data, is_converted)
    polars = sys.modules.get("polars")
    if polars and isinstance(data, polars.LazyFrame):
        data = data.collect()
    if polars and isinstance(data, polars.DataFrame):
        return _from_polars(data, is_converted)
    if hasattr(data, "__arrow_c_stream__"):
        return pa.RecordBatchReader.from_stream(data)
    if isinstance(data, Mapping):
        return pa.table({name: _column(name, data, is_converted) for name in data})
    if isinstance(data, Iterator | list | tuple):
        return _chunks.joined(_chunk(data, one, is_converted, stored) for one in data)
    raise unexpected(data, _EXPECTED)


def _chunk(data: Any, chunk: Any, is_converted: IsConverted, stored: list[Rows] | None) -> pa.Table:
    """One of the tables of an iterator or a list."""
    rows = stored_rows(chunk)
    if rows is None and not (hasattr(type(chunk), "columns") or hasattr(chunk, "__arrow_c_stream__")):
        raise unexpected(data, _EXPECTED)
    if rows is not None and stored is not None:
        stored.append(rows)
    table = _table(chunk, is_converted)
    return _without_types_of_nulls(table if isinstance(table, pa.Table) else table.read_all(), is_converted)


def _without_types_of_nulls(table: Any, is_converted: IsConverted) -> pa.Table | pa.RecordBatchReader:
    """A column without values fits every type. Pandas has floats for texts that are all missing, and times without a
    zone."""
    if isinstance(table, pa.Table):
        for position, (name, column) in enumerate(zip(table.column_names, table.columns, strict=True)):
            if 0 < len(column) == column.null_count and is_converted(name):
                table = table.set_column(position, name, pa.nulls(len(column)))
    return table


def _from_pandas(frame: Any, is_converted: IsConverted) -> pa.Table:
    named = [level for level in frame.index.names if level is not None and level not in frame.columns]
    if named:
        frame = frame.reset_index(level=named)
    has_objects = [data_type == object for data_type in frame.dtypes]  # noqa: E721
    if not any(has_objects):
        return pa.Table.from_pandas(frame, preserve_index=False)
    typed = pa.Table.from_pandas(frame.loc[:, [not one for one in has_objects]], preserve_index=False)
    others = iter(typed.columns)
    columns = [
        _of_objects(str(name), frame, column.tolist(), is_converted, nan_is_null=True) if is_objects else next(others)
        for (name, column), is_objects in zip(frame.items(), has_objects, strict=True)
    ]
    return pa.table(columns, names=[str(name) for name in frame.columns], metadata=typed.schema.metadata)


def _from_polars(frame: Any, is_converted: IsConverted) -> pa.Table:
    """Polars exports a column of Python objects as their addresses."""
    polars = sys.modules["polars"]
    objects = [name for name, data_type in frame.schema.items() if data_type == polars.Object]
    typed = frame.with_columns([polars.lit(None).alias(name) for name in objects]) if objects else frame
    # A Polars without these levels exports the oldest types by default.
    level = {"compat_level": polars.CompatLevel.oldest()} if hasattr(polars, "CompatLevel") else {}
    table = typed.to_arrow(**level)
    for name in objects:
        column = _of_objects(name, frame, frame[name].to_list(), is_converted, nan_is_null=False)
        table = table.set_column(table.column_names.index(name), name, column)
    return table


def _column(name: str, columns: Mapping[str, Any], is_converted: IsConverted) -> Any:
    """A column of a dictionary of columns."""
    values = columns[name]
    if _is_arrow(columns, name):
        return values
    is_of_pandas = type(values).__module__.startswith("pandas")
    kind = getattr(getattr(values, "dtype", None), "kind", None)
    is_objects = values.dtype == object if is_of_pandas else kind in ("O", "S", "U") or getattr(values, "ndim", 1) > 1
    if is_objects or not hasattr(values, "__array__"):
        return _of_objects(name, columns, list(values), is_converted, nan_is_null=is_of_pandas)
    if kind == "f" and not is_of_pandas and is_converted(name):
        return _columns.floats_to_convert(pa.array(values))
    return values


def _is_arrow(data: Any, name: str) -> bool:
    return isinstance(data, Mapping) and isinstance(data[name], pa.Array | pa.ChunkedArray)


def _of_objects(name: str, data: Any, values: list[Any], is_converted: IsConverted, *, nan_is_null: bool) -> Any:
    make = _columns.to_convert if is_converted(name) else _columns.to_keep
    return _named(name, data, functools.partial(make, nan_is_null=nan_is_null), values)


def _named(name: str, data: Any, make: Callable[[list[Any]], Any], values: list[Any]) -> Any:
    """Makes a column of some data. An error says which one."""
    try:
        return make(values)
    except _columns.MixedZonesError as error:
        why = f"{error.count} times in `{name}` have no zone, so it is not clear when they are; see `tz_localize`"
        raise WrongTypeError(f"the {described(data)} cannot be read: {why}") from None
    except _columns.CONVERSION_ERRORS as error:
        raise WrongTypeError(f"the {described(data)} cannot be read: {unreadable(data, error, name)}") from error
