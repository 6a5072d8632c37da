"""The types that Spark lacks. They are converted without loss, as in Delta tables (`crates/delta/src/columns.rs`)."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING

import pyarrow as pa

from .._client import warn
from ..errors import WrongTypeError

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

_UUID = pa.binary(16)
_DECIMAL_DIGITS = 38
_PLAIN = {
    pa.uint8(): pa.int16(),
    pa.uint16(): pa.int32(),
    pa.uint32(): pa.int64(),
    pa.uint64(): pa.decimal128(20, 0),
    pa.float16(): pa.float32(),
    pa.date64(): pa.date32(),
    pa.large_string(): pa.string(),
    pa.large_binary(): pa.binary(),
}
"""Labels can have any type of Arrow."""


def schema_for_spark(schema: pa.Schema) -> pa.Schema:
    """The columns of `for_spark`."""
    empty = [pa.nulls(0, field.type) for field in schema]
    return for_spark(pa.record_batch(empty, names=schema.names)).schema


def for_spark(batch: pa.RecordBatch) -> pa.RecordBatch:
    """Rows of a store, in types that Spark has."""
    columns = []
    for name, column in zip(batch.schema.names, batch.columns, strict=True):
        try:
            columns.append(_converted(column))
        except pa.ArrowException as error:
            raise WrongTypeError(f"Spark has no type for the values of `{name}` ({column.type}): {error}") from error
    return pa.record_batch(columns, names=batch.schema.names)


def _converted(column: pa.Array) -> pa.Array:
    kind, types = column.type, pa.types
    if isinstance(kind, pa.BaseExtensionType):
        return _converted(column.storage)
    if types.is_dictionary(kind):
        return _converted(column.dictionary).take(column.indices)
    if types.is_struct(kind):
        parts = [_converted(part) for part in column.flatten()]
        return pa.StructArray.from_arrays(parts, [field.name for field in kind], mask=column.is_null())
    if types.is_map(kind):
        keys, items = (_converted(column.values.field(at)) for at in (0, 1))
        converted = pa.map_(keys.type, items.type)
        entries = pa.StructArray.from_arrays([keys, items], fields=[converted.key_field, converted.item_field])
        return _with_children(column, converted, entries)
    if types.is_list(kind):
        values = _converted(column.values)
        return _with_children(column, pa.list_(values.type), values)
    if types.is_fixed_size_list(kind) or types.is_large_list(kind):
        return _converted(column.cast(pa.list_(kind.value_type)))
    if kind == _UUID:
        return pa.array(map(_uuid_text, column.to_pylist()), pa.string())
    if types.is_duration(kind):
        return column.cast(pa.duration("us")).cast(pa.int64())
    return column.cast(_plain(kind))


def _with_children(column: pa.Array, kind: pa.DataType, values: pa.Array) -> pa.Array:
    return pa.Array.from_buffers(kind, len(column), column.buffers()[:2], offset=column.offset, children=[values])


def _uuid_text(value: bytes | None) -> str | None:
    if value is None:
        return None
    text = value.hex()
    return f"{text[:8]}-{text[8:12]}-{text[12:16]}-{text[16:20]}-{text[20:]}"


def _plain(kind: pa.DataType) -> pa.DataType:
    types = pa.types
    if types.is_timestamp(kind):
        return pa.timestamp("us", kind.tz and "UTC")
    if types.is_decimal(kind):
        fits = 0 <= kind.scale <= kind.precision <= _DECIMAL_DIGITS
        return pa.decimal128(kind.precision, kind.scale) if fits else pa.string()
    if types.is_time(kind) or types.is_string_view(kind):
        return pa.string()
    if types.is_fixed_size_binary(kind) or types.is_binary_view(kind):
        return pa.binary()
    return _PLAIN.get(kind, kind)


def schema_for_store(frame: DataFrame, types: Mapping[str, str]) -> pa.Schema:
    """The columns of a frame as they are sent. `types` has those that the store expects for some of them.

    The store converts all that `for_spark` returns, except that it takes no bare number for a duration.
    """
    fields = []
    for field in frame.limit(0).toArrow().schema:
        kind = _with_durations(field.type, types.get(field.name, ""))
        if kind != field.type:
            warn((), [f"column `{field.name}`: whole numbers for durations are read as microseconds"])
        fields.append(pa.field(field.name, kind))
    return pa.schema(fields)


def for_store(batches: Iterator[pa.RecordBatch], schema: pa.Schema) -> Iterator[pa.RecordBatch]:
    """The rows of a task, with the columns of `schema_for_store`."""
    return (batch.rename_columns(schema.names).cast(schema) for batch in batches if batch.num_rows)


def _with_durations(kind: pa.DataType, expected: str) -> pa.DataType:
    outer, _, inner = expected.removesuffix(">").partition("<")
    if expected == "duration" and kind == pa.int64():
        return pa.duration("us")
    if outer == "list" and pa.types.is_list(kind):
        return pa.list_(kind.value_field.with_type(_with_durations(kind.value_type, inner)))
    if outer == "map" and pa.types.is_map(kind):
        item = _with_durations(kind.item_type, inner.partition(",")[2])
        return pa.map_(kind.key_field, kind.item_field.with_type(item))
    if outer == "struct" and pa.types.is_struct(kind):
        parts = dict(_fields(inner))
        return pa.struct([field.with_type(_with_durations(field.type, parts.get(field.name, ""))) for field in kind])
    return kind


def _fields(text: str) -> Iterator[tuple[str, str]]:
    """The names and types in `a:int64,b:map<string,bool>`."""
    depth = start = 0
    for at, letter in enumerate(f"{text},"):
        depth += (letter in "<(") - (letter in ">)")
        if letter == "," and not depth:
            name, _, kind = text[start:at].partition(":")
            yield name, kind
            start = at + 1
