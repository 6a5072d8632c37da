"""Rows that were read from views, and which a run that uses them therefore records."""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Iterator, Sequence
from typing import Any

import pyarrow as pa

from . import _active_runs
from ._client import Client
from .rows import BATCH_ROWS, Rows


class ViewRows(Rows):
    """The result of a query, the history of a view, a batch of features, or a preview."""

    _client: Client

    @abstractmethod
    def _inputs(self) -> Sequence[Any]:
        """What the rows were read from, as messages `RunInput`."""

    @abstractmethod
    def _unrecorded_batches(
        self, columns: Sequence[str] | None = None, rows: int = BATCH_ROWS
    ) -> Iterator[pa.RecordBatch]:
        """As `batches`, for a caller that records the inputs itself."""

    def _record_read(self) -> None:
        _active_runs.record_rows(self._client, self._inputs())

    def batches(self, *, columns: Sequence[str] | None = None, rows: int = BATCH_ROWS) -> Iterator[pa.RecordBatch]:
        # A read that fails before its first rows records nothing. These rows can be loaded before the next ones come.
        batches = self._unrecorded_batches(columns, rows)
        first = next(batches, None)
        self._record_read()
        if first is not None:
            yield first
            yield from batches

    def to_arrow(self, *, columns: Sequence[str] | None = None) -> pa.Table:
        """All rows as a PyArrow table."""
        table = self._table_of(self._unrecorded_batches(columns), columns)
        self._record_read()
        return table
