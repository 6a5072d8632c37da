"""Several tables as one stream, such as the chunks in which the client of a warehouse returns a large result.

Drivers choose the types of each chunk by its values, and a stream has one schema. So the chunks wait in a temporary
file until the last one is known.
"""

from __future__ import annotations

import tempfile
from collections.abc import Iterable, Iterator
from typing import IO

import pyarrow as pa

from . import _columns
from .errors import InvalidError, WrongTypeError

_COMPRESSED = pa.ipc.IpcWriteOptions(compression="lz4")


def joined(chunks: Iterable[pa.Table]) -> pa.RecordBatchReader:
    """The rows of all chunks in order, with types that hold all their values. Only one chunk is in memory at a time."""
    file = tempfile.TemporaryFile(prefix="lineate-")
    try:
        schema: pa.Schema | None = None
        starts: dict[int, int] = {}
        for number, chunk in enumerate(chunks, 1):
            # The types of a chunk without rows are only a guess of the driver.
            if not starts:
                schema = pa.schema([field.with_nullable(True) for field in chunk.schema])
            if chunk.num_rows:
                schema = _widened(schema, chunk.schema, number)
                starts[number] = file.tell()
                with pa.ipc.new_stream(file, chunk.schema, options=_COMPRESSED) as writer:
                    writer.write_table(chunk)
        if schema is None:
            raise InvalidError("the iterator has no tables; if it was read before, make it again")
    except BaseException:
        file.close()
        raise
    return pa.RecordBatchReader.from_batches(schema, _batches(file, starts, schema))


def _widened(earlier: pa.Schema, chunk: pa.Schema, number: int) -> pa.Schema:
    """The columns of the earlier chunks, with types that also fit another chunk."""
    if chunk.names == earlier.names and chunk.types == earlier.types:
        return earlier
    if sorted(chunk.names) != sorted(earlier.names):
        columns = f"the columns {', '.join(chunk.names)}, but those before it have {', '.join(earlier.names)}"
        raise InvalidError(f"table {number} has {columns}; give all of them the same columns")
    fields = []
    for field in earlier:
        own_type = chunk.field(field.name).type
        common_type = _common_type(field.type, own_type)
        if common_type is None:
            types = f"{own_type} in table {number}, but {field.type} before it"
            raise WrongTypeError(f"column `{field.name}` is {types}; give it one type in all tables")
        fields.append(field.with_type(common_type))
    return pa.schema(fields)


def _common_type(first: pa.DataType, second: pa.DataType) -> pa.DataType | None:
    """None if there is no type for the values of both."""
    if first == second or pa.types.is_null(second):
        return first
    if pa.types.is_null(first):
        return second
    # PyArrow would round decimals to floats, and merge the structs that tell the server how to read a column.
    both = (first, second)
    is_rounded = any(map(pa.types.is_decimal, both)) and any(map(pa.types.is_floating, both))
    if is_rounded or any(map(_columns.is_wrapped, both)):
        return None
    try:
        return pa.unify_schemas([pa.schema({"column": one}) for one in both], promote_options="permissive").types[0]
    except pa.ArrowException:
        return None


def _batches(file: IO[bytes], starts: dict[int, int], schema: pa.Schema) -> Iterator[pa.RecordBatch]:
    """Reads the chunks back. `starts` has the position of each in the file, by its number."""
    with file:
        for number, start in starts.items():
            file.seek(start)
            for batch in pa.ipc.open_stream(file):
                columns = batch.columns if batch.schema.names == schema.names else map(batch.column, schema.names)
                widened = [_cast(column, field, number) for column, field in zip(columns, schema, strict=True)]
                yield pa.RecordBatch.from_arrays(widened, schema=schema)


def _cast(column: pa.Array, field: pa.Field, number: int) -> pa.Array:
    if column.null_count == len(column):
        return pa.nulls(len(column), field.type)
    try:
        return column if column.type == field.type else column.cast(field.type)
    except pa.ArrowException as error:
        problem = f"column `{field.name}` of table {number} does not fit {field.type}, which other tables need"
        raise WrongTypeError(f"{problem}: {error}; give it one type in all tables") from error
