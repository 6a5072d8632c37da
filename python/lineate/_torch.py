"""PyTorch data loaders over a Parquet file. They hold a few batches in memory, also with several workers."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import torch
from torch.utils.data import DataLoader, IterableDataset, get_worker_info

from ._parquet import read_batches
from .errors import InvalidError
from .rows import BATCH_ROWS

if TYPE_CHECKING:
    from .training_set import TrainingSet

_SHUFFLED_ROWS = 131_072


@dataclass(frozen=True)
class Reading:
    """What to read, and how."""

    path: Path
    columns: list[str]
    label: str | None
    batch_rows: int
    shuffle: bool


def loader(reading: Reading, workers: int, owner: TrainingSet) -> Any:
    """Yields dictionaries of tensors; with a label, pairs of a matrix of float32 and the labels.

    The file exists as long as its owner, so the data loader and its iterators keep that.
    """
    schema = pq.read_schema(reading.path)
    for name in [*reading.columns, *([reading.label] if reading.label else [])]:
        if not is_numeric(schema.field(name).type):
            raise InvalidError(f"column `{name}` is {schema.field(name).type}, which has no tensor; leave it out")
    return _Loader(_Batches(reading, owner), batch_size=None, num_workers=workers)


def is_numeric(data_type: pa.DataType) -> bool:
    """Whether a column of this type can be a tensor."""
    if pa.types.is_fixed_size_list(data_type):
        return is_numeric(data_type.value_type)
    checks = (pa.types.is_integer, pa.types.is_floating, pa.types.is_boolean)
    return any(check(data_type) for check in checks)


class _Loader(DataLoader):  # type: ignore
    """Records its training set in the run that iterates over it. Workers in other processes cannot."""

    def __iter__(self) -> Any:
        if (owner := getattr(self.dataset, "owner", None)) is not None:
            owner._record_read()
        return super().__iter__()


class _Batches(IterableDataset):  # type: ignore
    """The batches. Each worker reads row groups of its own."""

    def __init__(self, reading: Reading, owner: object) -> None:
        self.reading = reading
        self.owner = owner

    def __getstate__(self) -> dict[str, Any]:
        """What a worker in another process needs. The owner stays in this one."""
        return {"reading": self.reading}

    def __iter__(self) -> Iterator[Any]:
        reading, worker = self.reading, get_worker_info()
        file = pq.ParquetFile(reading.path)
        with_nulls = _columns_with_nulls(file)
        groups = list(range(file.num_row_groups))
        random = np.random.default_rng(int(torch.empty((), dtype=torch.int64).random_())) if reading.shuffle else None
        if worker:
            groups = groups[worker.id :: worker.num_workers]
        if random:
            random.shuffle(groups)
        names = [*reading.columns, *([reading.label] if reading.label else [])]
        # Whole batches, so that only the last one of a worker is smaller.
        window = -(-_SHUFFLED_ROWS // reading.batch_rows) * reading.batch_rows if random else reading.batch_rows
        for table in _windows(read_batches(reading.path, names, BATCH_ROWS, groups), window):
            if random:
                table = table.take(random.permutation(table.num_rows))
            for start in range(0, table.num_rows, reading.batch_rows):
                yield self._tensors(table.slice(start, reading.batch_rows), with_nulls)

    def _tensors(self, table: pa.Table, with_nulls: set[str]) -> Any:
        columns = {name: _tensor(table[name], name in with_nulls) for name in table.column_names}
        if not self.reading.label:
            return columns
        rows = table.num_rows
        features = [columns[name].reshape(rows, -1).to(torch.float32) for name in self.reading.columns]
        return torch.cat(features, dim=1), columns[self.reading.label]


def _windows(batches: Iterator[pa.RecordBatch], rows: int) -> Iterator[pa.Table]:
    """The same rows, `rows` at a time."""
    waiting: list[pa.RecordBatch] = []
    count = 0
    for batch in batches:
        waiting.append(batch)
        count += batch.num_rows
        if count >= rows:
            table = pa.Table.from_batches(waiting)
            whole = count - count % rows
            for start in range(0, whole, rows):
                yield table.slice(start, rows)
            waiting, count = table.slice(whole).to_batches(), count - whole
    if count:
        yield pa.Table.from_batches(waiting)


def _tensor(column: pa.ChunkedArray, has_nulls: bool) -> torch.Tensor:
    """A column as a tensor. A null is NaN, so a column with nulls anywhere in the file is float64."""
    array = column.combine_chunks()
    if pa.types.is_fixed_size_list(array.type):
        size = array.type.list_size
        # The values under a null are there, and mean nothing.
        values = (
            array.flatten()
            if not array.null_count
            else pa.array([v for row in array.to_pylist() for v in row or [None] * size], array.type.value_type)
        )
        return torch.from_numpy(np.array(values.to_numpy(zero_copy_only=False))).reshape(-1, size)
    if has_nulls and not pa.types.is_floating(array.type):
        array = (
            array.cast(pa.int8()).cast(pa.float64()) if pa.types.is_boolean(array.type) else array.cast(pa.float64())
        )
    return torch.from_numpy(np.array(array.to_numpy(zero_copy_only=False)))


def _columns_with_nulls(file: pq.ParquetFile) -> set[str]:
    found = set()
    for group in range(file.num_row_groups):
        for column in range(file.metadata.num_columns):
            chunk = file.metadata.row_group(group).column(column)
            if not chunk.statistics or chunk.statistics.null_count != 0:
                found.add(chunk.path_in_schema)
    return found
