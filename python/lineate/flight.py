"""Rows that a server streams over Arrow Flight: the history of a view, and the result of a query.

`pyarrow.flight` is not used: it has no calls but those of Flight, and some builds of PyArrow lack it.
"""

from __future__ import annotations

import contextlib
import io
import re
from abc import abstractmethod
from collections.abc import Iterator, Sequence
from functools import cached_property
from typing import Any

import pyarrow as pa

from . import _active_runs, _wire
from ._client import Client, warn
from ._view_rows import ViewRows
from .errors import InvalidError, LineateError
from .rows import BATCH_ROWS, checked_columns, to_pandas

_MARKER = b"\xff\xff\xff\xff"
_ALIGNMENT = 8
_SHOWN_ROWS = 10
_PATH, _COMMAND = 1, 2
"""What a descriptor has."""
_STATEMENT = "type.googleapis.com/arrow.flight.protocol.sql.CommandStatementQuery"
_WIDE_QUOTIENTS = "/*+ wide */"
"""The comment that gives the quotients of a statement 256 bits."""

_WARNINGS = b"lineate.warnings"
"""The key in the metadata of the columns that are announced for a query. Each line of its value is a warning."""


class Stream(ViewRows):
    """Rows that are streamed each time they are read."""

    def __init__(self, client: Client) -> None:
        self._client = client

    @abstractmethod
    def _descriptor(self) -> Any:
        """What to ask the server for."""

    @cached_property
    def _info(self) -> Any:
        return self._client.connection.read("FlightService.GetFlightInfo", self._descriptor())

    @cached_property
    def schema(self) -> pa.Schema:
        return pa.ipc.read_schema(pa.py_buffer(self._info.schema))

    def _unrecorded_batches(
        self, columns: Sequence[str] | None = None, rows: int = BATCH_ROWS
    ) -> Iterator[pa.RecordBatch]:
        chosen = checked_columns(self.schema, columns)
        for endpoint in self._info.endpoint:
            messages = self._client.connection.stream("FlightService.DoGet", endpoint.ticket)
            reader = pa.ipc.open_stream(_Messages(messages))
            for batch in reader:
                for start in range(0, batch.num_rows, rows):
                    part = batch.slice(start, rows)
                    # Several columns of a query can have one name.
                    yield part if columns is None else part.select(chosen)

    def _repr_html_(self) -> str:
        with contextlib.closing(self.batches(rows=_SHOWN_ROWS)) as batches:  # type: ignore[type-var]
            first = next(batches, None)
        table = pa.Table.from_batches([first] if first else [], self.schema)
        more = "" if table.num_rows < _SHOWN_ROWS else f"<p>the first {_SHOWN_ROWS} rows</p>"
        return f"{to_pandas(table)._repr_html_()}{more}"


class History(Stream):
    """All rows of a view up to now, sorted by key, with their event, created and commit times."""

    def __init__(self, client: Client, view: str) -> None:
        super().__init__(client)
        self._view = view

    def _descriptor(self) -> Any:
        return _wire.FlightDescriptor(type=_PATH, path=["view", self._client.reference(self._view)])

    def _inputs(self) -> Sequence[Any]:
        rows = _wire.ViewTicket.FromString(self._info.endpoint[0].ticket.ticket).rows
        return [_wire.RunInput(node=f"view:{self._info.flight_descriptor.path[1]}", up_to_us=rows.up_to_us)]

    def __repr__(self) -> str:
        return f"<History of {self._view}: `to_pandas()` reads it>"


class Query(Stream):
    """The result of a query in SQL. The query runs each time the rows are read, and ends if they are not read on."""

    def __init__(self, client: Client, statement: str) -> None:
        super().__init__(client)
        self._statement = statement

    def _descriptor(self) -> Any:
        statement = _wire.CommandStatementQuery(query=self._statement)
        command = _wire.FlightCommand(type_url=_STATEMENT, value=statement.SerializeToString())
        return _wire.FlightDescriptor(type=_COMMAND, cmd=command.SerializeToString())

    @cached_property
    def schema(self) -> pa.Schema:
        announced = pa.ipc.read_schema(pa.py_buffer(self._info.schema))
        metadata = dict(announced.metadata or {})
        if _WARNINGS not in metadata:
            return announced
        warn([], metadata.pop(_WARNINGS).decode().splitlines())
        return announced.with_metadata(metadata) if metadata else announced.remove_metadata()

    def _inputs(self) -> Sequence[Any]:
        return list(_wire.QueryInputs.FromString(self._info.app_metadata).inputs)

    def _record_read(self) -> None:
        _active_runs.record_read(self._client, self._training_sets(), part=_active_runs.ALL_PARTS)
        _active_runs.record_rows(self._client, [one for one in self._inputs() if not one.node.startswith("dataset:")])

    def to_arrow(self, *, columns: Sequence[str] | None = None) -> pa.Table:
        """All rows as a PyArrow table. Quotients of decimals have 256 bits if one of them needs that."""
        try:
            return super().to_arrow(columns=columns)
        except InvalidError as error:
            if error._code != "needs_wide_quotients":
                raise
        return Stream.to_arrow(type(self)(self._client, f"{self._statement}\n{_WIDE_QUOTIENTS}"), columns=columns)

    def _unrecorded_batches(
        self, columns: Sequence[str] | None = None, rows: int = BATCH_ROWS
    ) -> Iterator[pa.RecordBatch]:
        is_empty = True
        for batch in super()._unrecorded_batches(columns, rows):
            is_empty = is_empty and not batch.num_rows
            yield batch
        if is_empty:
            why: list[str] = []
            # It is only advice.
            with contextlib.suppress(LineateError):
                why = list(self._expired())
            warn([], why)

    def _training_sets(self) -> Iterator[str]:
        """The nodes of the training sets whose rows it reads."""
        yield from (one.node for one in self._inputs() if one.node.startswith("dataset:"))

    def _expired(self) -> Iterator[str]:
        """Says which views of the query have rows, but none within their time to live."""
        request = _wire.ListCatalogRequest(project=self._client.project or "")
        listing = self._client.connection.read("Catalog.List", request)
        project = self._client.project or listing.default_project
        views = [one.view for one in listing.definitions if one.view.project == project and one.view.HasField("ttl_us")]
        for name in (view.name for view in views if re.search(rf"\b{view.name}\b", self._statement)):
            if self._has_no_row(name) and not self._has_no_row(f"{name}__history"):
                advice = f'`store.history("{name}")` or the table `{name}__history` has all of them'
                yield f"`{name}` has no rows within its time to live; {advice}"

    def _has_no_row(self, table: str) -> bool:
        first = Query(self._client, f"SELECT 1 FROM {table} LIMIT 1")
        return not any(batch.num_rows for batch in Stream._unrecorded_batches(first))

    def __repr__(self) -> str:
        return f"<Query {self._statement!r}: `to_pandas()` runs it>"


class _Summary(Query):
    """Statistics of rows. A run that looks at those of a training set does not train on it."""

    def _training_sets(self) -> Iterator[str]:
        return iter(())


class _Messages(io.RawIOBase):
    """Flight messages as one Arrow stream: a marker, the length of the header, the padded header, and the body."""

    def __init__(self, messages: Iterator[Any]) -> None:
        self._messages = messages
        self._left = memoryview(b"")

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        while not self._left:
            message = next(self._messages, None)
            if message is None:
                return 0
            self._left = memoryview(_framed(message))
        target = memoryview(buffer).cast("B")
        size = min(len(target), len(self._left))
        target[:size] = self._left[:size]
        self._left = self._left[size:]
        return size


def _framed(message: Any) -> bytes:
    header = message.data_header
    padding = -len(header) % _ALIGNMENT
    length = (len(header) + padding).to_bytes(4, "little")
    return b"".join((_MARKER, length, header, bytes(padding), message.data_body))
