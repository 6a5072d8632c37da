"""The result of a query as rows to load or as labels, and the run that records what the query has read."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

from . import _wire
from ._client import Client
from ._rows import arrow_chunks, described, stored_rows
from .flight import Query
from .rows import Rows

_JOB = "sql"
"""The job of the runs that stand for queries."""


@dataclass(frozen=True)
class RowsSource:
    """Rows of a store, which are streamed each time they are sent."""

    name: str
    rows: Rows

    @classmethod
    def of(cls, rows: Rows, name: str | None) -> RowsSource:
        """A query is called by its statement, unless it has a name."""
        return cls(name or (rows._statement if isinstance(rows, Query) else described(rows)), rows)

    @property
    def size(self) -> None:
        """Unknown."""

    def chunks(self) -> Iterator[bytes]:
        # A query is recorded as a whole. A training set that it only takes labels from is no training data of the run.
        batches = self.rows._unrecorded_batches() if isinstance(self.rows, Query) else self.rows.batches()
        return arrow_chunks(self.rows.schema, batches)


def query_of(data: object) -> Query | None:
    """The query whose result some data is."""
    rows = stored_rows(data)
    return rows if isinstance(rows, Query) else None


def record(client: Client, query: Query, target: str, parent: str) -> Any:
    """Records a query as a run with what it reads, in the project of the name `target`, and returns that run. Returns
    None if it reads nothing of this store, or the server is older."""
    if set(query._client.connection.addresses).isdisjoint(client.connection.addresses):
        return None
    inputs = _wire.QueryInputs.FromString(query._info.app_metadata).inputs
    if not inputs:
        return None
    project, slash, _ = target.rpartition("/")
    request = _wire.StartRunRequest(job=f"{project}{slash}{_JOB}", parent=parent, state="completed", inputs=inputs)
    return client.change("Runs.Start", request)
