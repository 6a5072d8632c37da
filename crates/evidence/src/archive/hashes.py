"""Hashes Arrow columns by value, whole buffers at a time: docs/formats/logical-hash.md written again. Needs pyarrow and blake3."""

import struct

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from blake3 import blake3

SIMPLE = "bool int32 int64 float32 float64 string bytes timestamp date uuid json".split()
KEYS = "bool int64 string bytes date timestamp uuid uint64".split()


def type_text(form: list) -> str:
    """The text with which a type of a definition is hashed."""
    kind, details = form
    if kind < len(SIMPLE):
        return SIMPLE[kind]
    if kind == 11:
        return f"decimal({details[0]},{details[1]})"
    if kind == 12:
        return f"list<{type_text(details[0])}>"
    if kind == 13:
        return f"map<string,{type_text(details[0])}>"
    if kind == 14:
        return "struct<" + ",".join(f"{name}:{type_text(of)}" for name, of in details[0]) + ">"
    if kind in (16, 17):
        return "uint64" if kind == 16 else "duration(us)"
    return f"vector<{'float64' if details[0] else 'float32'},{details[1]}>"


def derive(what: str, data: bytes) -> bytes:
    return blake3(data, derive_key_context=f"lineate logical hash v1 {what}").digest()


def digest(data: bytes) -> bytes:
    return blake3(data, max_threads=blake3.AUTO).digest()


def text(value: str) -> bytes:
    return struct.pack("<Q", len(value.encode())) + value.encode()


def plain(array: pa.Array) -> pa.Array:
    """The values without extension type, dictionary or run-end encoding."""
    if isinstance(array, pa.ExtensionArray):
        return plain(array.storage)
    if pa.types.is_dictionary(array.type):
        return plain(array.dictionary_decode())
    return plain(pc.run_end_decode(array)) if pa.types.is_run_end_encoded(array.type) else array


def lengths(values: np.ndarray) -> bytes:
    return digest(values.astype("<u4").tobytes())


def parts(array: pa.Array) -> list[bytes]:
    """The parts of a node, of an array without nulls."""
    kind, start, count = array.type, array.offset, len(array)
    if pa.types.is_map(kind):
        offsets = array.offsets.to_numpy()
        first, last = int(offsets[0]), int(offsets[-1])
        keys, items = array.keys[first:last], array.items[first:last]
        return [lengths(np.diff(offsets)), node(keys), node(items)]
    if pa.types.is_list(kind) or pa.types.is_large_list(kind):
        return [lengths(pc.list_value_length(array).to_numpy()), node(array.flatten())]
    if pa.types.is_fixed_size_list(kind):
        return [node(array.flatten())]
    if pa.types.is_struct(kind):
        return [node(child) for child in array.flatten()]
    if pa.types.is_string(kind) or pa.types.is_large_string(kind) or pa.types.is_binary(kind) or pa.types.is_large_binary(kind):
        is_large = pa.types.is_large_string(kind) or pa.types.is_large_binary(kind)
        _, offsets, data = array.buffers()
        offsets = np.frombuffer(offsets or bytes(8), "<i8" if is_large else "<i4")[start : start + count + 1]
        first, last = int(offsets[0]), int(offsets[-1])
        return [lengths(np.diff(offsets)), digest(data.slice(first, last - first) if data else b"")]
    if pa.types.is_boolean(kind):
        return [digest(array.to_numpy(zero_copy_only=False).astype("u1").tobytes())]
    width, data = kind.bit_width // 8, array.buffers()[1]
    return [digest(data.slice(start * width, count * width) if data else b"")]


def node(array: pa.Array) -> bytes:
    array = plain(array)
    valid = np.packbits(array.is_valid().to_numpy(zero_copy_only=False), bitorder="little").tobytes()
    head = struct.pack("<Q", len(array)) + digest(valid)
    if pa.types.is_null(array.type):
        return derive("node", head)
    return derive("node", head + b"".join(parts(array.drop_null() if array.null_count else array)))


def column_hash(type_name: str, column: pa.Array | pa.ChunkedArray) -> bytes:
    """The hash of a column, whose type has this text."""
    if isinstance(column, pa.ChunkedArray):
        column = column.combine_chunks()
    return derive("column", text(type_name) + node(column))


def table_hash(columns: list[tuple[str, str, pa.ChunkedArray]]) -> bytes:
    """The hash of columns, each with its name and the text of its type."""
    return derive("table", b"".join(text(name) + column_hash(kind, column) for name, kind, column in columns))
