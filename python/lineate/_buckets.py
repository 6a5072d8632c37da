"""The buckets of entity keys (`docs/formats/key.md`). They only decide which labels are joined together, so a wrong one
costs time, and changes no value."""

from __future__ import annotations

import uuid
from collections.abc import Callable, Sequence
from typing import Any

import pyarrow as pa

from .errors import needing

BUCKETS = 1024
RANGE_BUCKETS = 64
"""The buckets of one of the 16 ranges."""


def _signed(tag: bytes, size: int) -> Callable[[int], bytes]:
    sign = 1 << (8 * size - 1)
    return lambda value: tag + (value + sign).to_bytes(size, "big")


def _escaped(tag: bytes) -> Callable[[bytes], bytes]:
    return lambda value: tag + value.replace(b"\0", b"\0\xff") + b"\0\0"


def _uuid(value: bytes) -> bytes:
    return b"\x07" + (value if len(value) == 16 else uuid.UUID(value.decode()).bytes)


_KEYS: dict[str, tuple[list[pa.DataType], Callable[[Any], bytes]]] = {
    "bool": ([pa.bool_()], lambda value: b"\x01\x01" if value else b"\x01\x00"),
    "int64": ([pa.int64()], _signed(b"\x02", 8)),
    "string": ([pa.string(), pa.binary()], _escaped(b"\x03")),
    "bytes": ([pa.binary()], _escaped(b"\x04")),
    "date": ([pa.date32(), pa.int32()], _signed(b"\x05", 4)),
    "timestamp": ([pa.timestamp("us", "UTC"), pa.int64()], _signed(b"\x06", 8)),
    "uuid": ([pa.binary()], _uuid),
    "uint64": ([pa.uint64()], lambda value: b"\x08" + value.to_bytes(8, "big")),
}
"""For each type of key, the casts of a column, and the encoding of a value after them."""


def buckets(columns: Sequence[pa.Array], types: Sequence[str]) -> pa.Array:
    """The bucket of each row of some key columns, at least one. It is 0 for a key that is null or of a wrong type."""
    import pyarrow.compute as pc

    with needing("blake3", "dividing labels by their keys"):
        from blake3 import blake3

    try:
        encoded = [_encoded(column, data_type) for column, data_type in zip(columns, types, strict=True)]
    except (pa.ArrowException, ValueError, KeyError):
        # The server converts more, and says what is wrong with the rest.
        return pa.repeat(pa.scalar(0, pa.int32()), len(columns[0]))
    keys = pc.binary_join_element_wise(b"\x01", *encoded, b"").dictionary_encode()
    found = [int.from_bytes(blake3(key).digest(2), "little") % BUCKETS for key in keys.dictionary.to_pylist()]
    return pa.array(found, pa.int32()).take(keys.indices).fill_null(0)


def _encoded(column: pa.Array, data_type: str) -> pa.Array:
    casts, encode = _KEYS[data_type]
    if isinstance(column, pa.ExtensionArray):
        column = column.storage
    for cast in casts:
        column = column.cast(cast)
    distinct = column.dictionary_encode()
    return pa.array(map(encode, distinct.dictionary.to_pylist()), pa.binary()).take(distinct.indices)
