"""What the readers of all systems have in common."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Protocol

import pyarrow as pa


class ReadError(Exception):
    """A failure whose message says what to do."""


@dataclass(frozen=True)
class Opening:
    """The first request of the server."""

    database: str
    connection: str
    options: dict[str, str]
    """With the secrets."""
    directory: str | None
    """Local files are only read below it."""
    table: str
    """A schema or namespace, a dot, and a table."""


@dataclass(frozen=True)
class Selection:
    """The second request of the server."""

    columns: list[str]
    types: dict[str, str]
    """Those of the features that are whole columns, as a definition writes them."""
    cursor: str | None
    """If set, each batch has its values in UTC as a further, last column."""
    zone: str | None
    """That of cursor values without one."""
    range: dict[str, int | None] | None
    """The wanted cursor values `from` and `to`, inclusive, in microseconds since 1970."""
    most_rows: int


class Table(Protocol):
    """An open table."""

    columns: list[str]
    state: str | None
    """Equal for equal contents, if the system can tell."""
    written_at: int | None
    """When it was last written, in microseconds since 1970, if the system can tell."""
    origin: str
    """For the lineage: the statement or the snapshot that `read` has read."""
    greatest_cursor: int | None
    """That of the whole table, once a range of it was read."""

    def read(self, selection: Selection) -> Iterator[pa.RecordBatch]:
        """The rows. Each batch can have other types."""
