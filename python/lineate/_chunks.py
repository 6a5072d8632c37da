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


class _NoCommonTypeError(Exception):
    """No type holds the values of two others."""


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
    has_same_order = chunk.names == earlier.names
    if not has_same_order and sorted(chunk.names) != sorted(set(earlier.names)):
        columns = f"the columns {', '.join(chunk.names)}, but those before it have {', '.join(earlier.names)}"
        raise InvalidError(f"table {number} has {columns}; give all of them the same columns")
    fields = []
    for field, own in zip(earlier, chunk if has_same_order else map(chunk.field, earlier.names), strict=True):
        try:
            fields.append(field.with_type(_common_type(field.type, own.type)))
        except (_NoCommonTypeError, pa.ArrowException):
            types = f"{_type_name(own.type)} in table {number}, but {_type_name(field.type)} before it"
            raise WrongTypeError(f"column `{field.name}` is {types}; give it one type in all tables") from None
    return pa.schema(fields)


def _type_name(data_type: pa.DataType) -> str:
    return "Python objects" if _columns.is_wrapped(data_type) else str(data_type)


def _common_type(first: pa.DataType, second: pa.DataType) -> pa.DataType:
    """A type for the values of both. PyArrow only chooses among numbers, units and sizes: at any depth, it would also
    round decimals to floats, and take text for bytes."""
    if first == second or pa.types.is_null(second):
        return first
    if pa.types.is_null(first):
        return second
    both = (first, second)
    if any(map(_columns.is_wrapped, both)):
        return _type_of_objects(*sorted(both, key=_columns.is_wrapped))
    if pa.types.is_dictionary(first) != pa.types.is_dictionary(second):
        return _common_type(*(one.value_type if pa.types.is_dictionary(one) else one for one in both))
    if all(map(pa.types.is_dictionary, both)):
        indices, values = (_common_type(*(getattr(one, part) for one in both)) for part in ("index_type", "value_type"))
        return pa.dictionary(indices, values)
    if all(map(pa.types.is_struct, both)):
        types = {field.name: field.type for field in first}
        return pa.struct(types | {one.name: _common_type(types.get(one.name, one.type), one.type) for one in second})
    if all(map(pa.types.is_map, both)):
        return pa.map_(_common_type(first.key_type, second.key_type), _common_type(first.item_type, second.item_type))
    if all(map(_is_list, both)):
        element = _common_type(first.value_type, second.value_type)
        first, second = (_list_of(element, like=one) for one in both)
    elif all(pa.types.is_timestamp(one) and one.tz for one in both):
        second = pa.timestamp(second.unit, first.tz)
    elif any(map(pa.types.is_decimal, both)):
        first, second = map(_as_decimal, both)
    elif _is_text(first) != _is_text(second):
        raise _NoCommonTypeError
    schemas = [pa.schema({"column": one}) for one in (first, second)]
    return pa.unify_schemas(schemas, promote_options="permissive").types[0]


def _type_of_objects(other: pa.DataType, wrapped: pa.DataType) -> pa.DataType:
    """Beside Python objects without a type, values go as in one data frame. Text could be read as something else."""
    is_ambiguous = _is_text(other) or isinstance(other, pa.BaseExtensionType | pa.DictionaryType)
    if is_ambiguous or _columns.is_wrapped(other) or not _is_text(wrapped[0].type):
        raise _NoCommonTypeError
    return wrapped


def _is_text(data_type: pa.DataType) -> bool:
    return bool(pa.types.is_string(data_type) or pa.types.is_large_string(data_type))


def _is_list(data_type: pa.DataType) -> bool:
    return type(data_type) in (pa.ListType, pa.LargeListType, pa.FixedSizeListType)


def _list_of(element: pa.DataType, *, like: pa.DataType) -> pa.DataType:
    return pa.large_list(element) if pa.types.is_large_list(like) else pa.list_(element, getattr(like, "list_size", -1))


def _as_decimal(data_type: pa.DataType) -> pa.DataType:
    """PyArrow would give integers one digit less than its own cast needs."""
    if pa.types.is_integer(data_type):
        return pa.decimal128(len(str(2**data_type.bit_width)), 0)
    if not pa.types.is_decimal(data_type):
        raise _NoCommonTypeError
    return data_type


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
    if column.type == field.type:
        return column
    if _columns.is_wrapped(field.type):
        return _columns.as_json(column.to_pylist(), nan_is_null=False)
    try:
        return column.cast(field.type)
    except pa.ArrowException as error:
        problem = f"column `{field.name}` of table {number} does not fit {field.type}, which other tables need"
        raise WrongTypeError(f"{problem}: {error}; give it one type in all tables") from error
