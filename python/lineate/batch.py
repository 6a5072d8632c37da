"""The features of any number of entities at one time, for batch scoring."""

from __future__ import annotations

import contextlib
import shutil
import tempfile
import weakref
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

import pyarrow as pa

from . import _active_runs, _pieces, _wire
from ._client import Client, warn
from ._connection import Retry
from ._needs import converted_labels
from ._rows import ipc_stream, is_row, is_rows, rows_table, to_arrow
from ._served import is_model, served, split_schema
from ._times import Time, from_us
from ._view_rows import ViewRows
from .errors import InvalidError, LineateError, WrongTypeError, lost_connection
from .rows import BATCH_ROWS, Rows, checked_columns, writing

_REQUEST_ENTITIES = 262_144
_REQUEST_BYTES = 16 * 1024 * 1024


class FeatureBatch(ViewRows):
    """A row for each entity: its columns, then the features in the order of training.

    The rows are in a temporary file that is removed with this object.
    """

    def __init__(self, client: Client, request: Any, entities: Any) -> None:
        directory = tempfile.mkdtemp(prefix="lineate-")
        weakref.finalize(self, shutil.rmtree, directory, ignore_errors=True)
        self._path = Path(directory, "rows.arrows")
        self._client = client
        self._rows = 0
        self._model: str | None = None
        table = None if entities is None else _table(client, request, entities)
        retry = Retry(client.connection)
        while True:
            try:
                self._header = self._download(client, request, table)
                break
            except InvalidError as error:
                if isinstance(error, WrongTypeError) or not is_model(request.service):
                    raise
                # The service explains what is missing.
                self._model, request.service = _served(client, request)
            except LineateError as error:
                retry.wait_if_unavailable(error)
        self._record_read()

    def _download(self, client: Client, first: Any, entities: pa.Table | None) -> Any:
        """Writes all rows to the file, and returns the header of the first answer."""
        headers: list[Any] = []
        self._rows = 0
        with writing(self._path), contextlib.ExitStack() as stack:
            for part in [None] if entities is None else _encoded(entities):
                # Later requests get the time and the version of the service that the first one got.
                request = _wire.GetBatchRequest(origin=headers[0].origin) if headers else first
                if part is not None:
                    request.entities, request.first_row = part, self._rows
                events = client.connection.stream("Online.GetBatch", request)
                opening = next(events, None)
                if opening is None:
                    raise lost_connection("its answer has no result")
                if not headers:
                    self._schema, model, _ = split_schema(pa.ipc.open_stream(opening.header.schema).schema)
                    self._model = model or self._model
                    writer = stack.enter_context(pa.ipc.new_stream(str(self._path), self._schema))
                headers.append(opening.header)
                for rows in _pieces.joined(event.rows for event in events):
                    for batch in pa.ipc.open_stream(rows):
                        writer.write_batch(batch)
                        self._rows += batch.num_rows
        warn(notice for header in headers for notice in header.notices)
        return headers[0]

    @property
    def schema(self) -> pa.Schema:
        return self._schema

    @property
    def features(self) -> list[str]:
        """The columns that are features, in the order that they have in training sets."""
        return list(self._schema.names[len(self._schema) - self._header.features :])

    @property
    def service(self) -> str:
        """The version of the service, `project/name@vN`."""
        return str(self._header.origin.service)

    @property
    def model(self) -> str | None:
        """The version of the model, `project/name@vN`, if the batch was asked for with one."""
        return self._model

    @property
    def at(self) -> Time:
        """The time for which all rows have their features."""
        return from_us(self._header.origin.at_us)

    @property
    def as_of(self) -> Time:
        """Rows that were written later are not in it."""
        return from_us(self._header.origin.as_of_us)

    @property
    def mode(self) -> str:
        """Which rows count at another time than now, as in `Features.mode`."""
        return str(self._header.origin.mode)

    def _inputs(self) -> Sequence[Any]:
        origin = self._header.origin
        return _active_runs.inputs_of_answer(origin.service, origin, origin.at_us)

    def _unrecorded_batches(
        self, columns: Sequence[str] | None = None, rows: int = BATCH_ROWS
    ) -> Iterator[pa.RecordBatch]:
        chosen = checked_columns(self._schema, columns)
        with pa.OSFile(str(self._path)) as file:
            for batch in pa.ipc.open_stream(file):
                for start in range(0, batch.num_rows, rows):
                    yield batch.slice(start, rows).select(chosen)

    def __len__(self) -> int:
        return self._rows

    def __repr__(self) -> str:
        size = f"{len(self):,} rows, {len(self.features)} features of {self.service}"
        return f"<FeatureBatch: {size}, at {self.at.isoformat()}>"


def _served(client: Client, request: Any) -> tuple[str, str]:
    return served(client, request.service, request.at_us if request.HasField("at_us") else None)


def _table(client: Client, request: Any, entities: Any) -> pa.Table:
    """Entities as a table. The columns that the service does not need keep their types."""
    if isinstance(entities, Rows):
        return entities.to_arrow()

    def describe() -> Any:
        service = _served(client, request)[1] if is_model(request.service) else request.service
        return client.connection.read("Catalog.Describe", _wire.DescribeRequest(node=f"service:{service}")).service

    is_converted = converted_labels(describe, None)
    entities = [entities] if is_row(entities) else entities
    table = rows_table(entities, is_converted) if is_rows(entities) else to_arrow(entities, is_converted)
    return table if isinstance(table, pa.Table) else table.read_all()


def _encoded(entities: pa.Table) -> Iterator[bytes]:
    """The entities in parts that fit into a request, at least one."""
    start, at_once = 0, _REQUEST_ENTITIES
    while True:
        part = entities.slice(start, at_once)
        batches = part.combine_chunks().to_batches() or [pa.RecordBatch.from_pylist([], entities.schema)]
        encoded = ipc_stream(batches[0])
        if len(encoded) > _REQUEST_BYTES:
            if part.num_rows <= 1:
                raise InvalidError(f"entity {start + 1} has more than {_REQUEST_BYTES} bytes; leave out some columns")
            at_once = part.num_rows // 2
            continue
        yield encoded
        start += batches[0].num_rows
        if start >= entities.num_rows:
            return
