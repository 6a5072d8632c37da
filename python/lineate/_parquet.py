"""Reads Parquet files, also with vectors of which some are null.

PyArrow before version 26 neither reads nor writes those (https://github.com/apache/arrow/issues/35692). There, they
are read and written as lists of any length. Before version 18, it reads JSON as bytes, which are cast to text.
"""

from __future__ import annotations

import base64
import math
import os
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq

_PYARROW = int(pa.__version__.partition(".")[0])
_KNOWS_JSON = _PYARROW >= 18
_KNOWS_NULL_VECTORS = _PYARROW >= 26
_PIECE_ROWS = 262_144
_MAGIC = b"PAR1"
_SCHEMA = b"ARROW:schema"
"""The name of the metadata that says which lists are vectors."""


def read_schema(path: Path) -> pa.Schema:
    """The columns of a file, with the types that `read` returns."""
    if not _KNOWS_JSON:
        footer = pq.read_metadata(path)
        if any(column.logical_type.type == "JSON" for column in footer.schema):
            return pa.ipc.read_schema(pa.py_buffer(base64.b64decode(footer.metadata[_SCHEMA])))
    return pq.read_schema(path)


def read(path: Path, columns: Sequence[str]) -> pa.Table:
    """Columns of a file, mapped into memory."""
    file, types = _opened(path, memory_map=True)
    return _typed(file.read(columns=columns), types)


def read_floats(path: Path, columns: Sequence[str], data_type: pa.DataType) -> Any:
    """Columns of one type of floats as a NumPy array, `[columns, rows]`. Nulls are NaN.

    Memory that a process uses for the first time takes longer than decoding. So each thread decodes a small piece at a
    time, and there is no second copy of the columns.
    """
    import numpy

    shape = (len(columns), pq.read_metadata(path).num_rows)
    # Unlike NumPy, Arrow uses the memory of earlier data frames again.
    memory = pa.allocate_buffer(math.prod(shape) * data_type.bit_width // 8)
    matrix = numpy.frombuffer(memory, data_type.to_pandas_dtype()).reshape(shape)
    threads = min(pa.cpu_count(), len(columns))

    def fill(first: int) -> None:
        with pq.ParquetFile(path, memory_map=True, pre_buffer=False) as file:
            for column in range(first, len(columns), threads):
                start = 0
                for piece in file.iter_batches(_PIECE_ROWS, columns=[columns[column]], use_threads=False):
                    _copy_floats(piece.column(0), matrix[column, start : start + len(piece)])
                    start += len(piece)

    with ThreadPoolExecutor(threads, "lineate-read") as pool:
        list(pool.map(fill, range(threads)))
    return matrix


def read_batches(
    path: Path, columns: Sequence[str], rows: int, row_groups: Sequence[int] | None = None
) -> Iterator[pa.RecordBatch]:
    """Columns of a file or of some row groups, at most so many rows at a time."""
    file, types = _opened(path, memory_map=False)
    with file:
        for batch in file.iter_batches(rows, row_groups=row_groups, columns=columns):
            yield from _typed(pa.Table.from_batches([batch]), types).to_batches()


def writable(rows: pa.Table) -> pa.Table:
    """The same rows, as they can be written."""
    return rows if _KNOWS_NULL_VECTORS else rows.cast(writable_schema(rows.schema))


def writable_schema(schema: pa.Schema) -> pa.Schema:
    """The columns of `writable`."""
    return schema if _KNOWS_NULL_VECTORS else pa.schema([field.with_type(_list(field.type)) for field in schema])


def _copy_floats(floats: pa.Array, target: Any) -> None:
    """Copies floats into a NumPy array of their length. With nulls, `to_numpy` would copy them once more."""
    import numpy

    validity, values = floats.buffers()
    rows = slice(floats.offset, floats.offset + len(floats))
    target[:] = numpy.frombuffer(values, target.dtype, rows.stop)[rows]
    if floats.null_count:
        is_null = numpy.unpackbits(~numpy.frombuffer(validity, numpy.uint8), bitorder="little").view(bool)
        target[numpy.flatnonzero(is_null[rows])] = numpy.nan


def _list(data_type: pa.DataType) -> pa.DataType:
    is_vector = pa.types.is_fixed_size_list(data_type)
    return pa.list_(data_type.value_field) if is_vector else data_type


def _opened(path: Path, *, memory_map: bool) -> tuple[pq.ParquetFile, pa.Schema | None]:
    """A file, and the types that its columns are to get if they have others."""
    schema = read_schema(path)
    if _KNOWS_NULL_VECTORS or not any("fixed_size_list" in str(data_type) for data_type in schema.types):
        return pq.ParquetFile(path, memory_map=memory_map), None if _KNOWS_JSON else schema
    with path.open("rb") as file:
        file.seek(-8, os.SEEK_END)
        length = int.from_bytes(file.read(4), "little")
        file.seek(-8 - length, os.SEEK_END)
        footer = file.read()
    # Under another name of the same length, PyArrow does not find it.
    metadata = pq.read_metadata(pa.BufferReader(_MAGIC + footer.replace(_SCHEMA, _SCHEMA.upper())))
    return pq.ParquetFile(path, metadata=metadata, memory_map=memory_map), schema


def _typed(rows: pa.Table, types: pa.Schema | None) -> pa.Table:
    return rows.cast(pa.schema([types.field(name) for name in rows.column_names])) if types else rows
