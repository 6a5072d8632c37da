"""Rows of a store as rows to load or as labels, and the run that records where they were read."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Any

from . import _wire
from ._client import Client
from ._rows import TableSource, arrow_chunks, described, stored_rows
from ._upload import Source
from ._view_rows import ViewRows
from .errors import InvalidError, NotFoundError, PermissionDeniedError
from .flight import Query
from .rows import Rows

_JOB = "sql"
"""The job of the runs that stand for queries and other reads of views."""

REFUSALS = (PermissionDeniedError, NotFoundError, InvalidError)
"""Why a read is not recorded although it has succeeded: another connection made it, its share has ended or its view
was removed since, or it has too many views for one record."""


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
        batches = self.rows._unrecorded_batches() if isinstance(self.rows, ViewRows) else self.rows.batches()
        return arrow_chunks(self.rows.schema, batches)


def query_of(data: object) -> Query | None:
    """The query whose result some data is."""
    rows = stored_rows(data)
    return rows if isinstance(rows, Query) else None


def view_rows_of(data: object) -> ViewRows | None:
    """The data, if it was read from views."""
    rows = stored_rows(data)
    return rows if isinstance(rows, ViewRows) else None


def view_rows_in(sources: Sequence[Source]) -> list[ViewRows]:
    """What was read from views for some sources: all rows of one, or some of its chunks."""
    whole = [one.rows for one in sources if isinstance(one, RowsSource)]
    chunks = [rows for one in sources if isinstance(one, TableSource) for rows in one.stored_chunks]
    return [rows for rows in (*whole, *chunks) if isinstance(rows, ViewRows)]


def inputs_in(client: Client, rows: ViewRows) -> Sequence[Any]:
    """What some rows were read from. Empty if they are of another store."""
    is_of_store = not set(rows._client.connection.addresses).isdisjoint(client.connection.addresses)
    return rows._inputs() if is_of_store else []


def record(client: Client, inputs: Sequence[Any], target: str, parent: str) -> Any:
    """Records a read as a run with these inputs, in the project of the name `target`, and returns that run."""
    project, slash, _ = target.rpartition("/")
    request = _wire.StartRunRequest(job=f"{project}{slash}{_JOB}", parent=parent, state="completed", inputs=inputs)
    return client.change("Runs.Start", request)
