"""Features whose definitions are not applied."""

from __future__ import annotations

import contextlib
import itertools
import shutil
import tempfile
import weakref
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pyarrow as pa

from . import _html, _pieces, _text
from ._client import Client, warn
from ._connection import Retry
from ._progress import Progress, shown
from ._times import Time, from_us, without_infinity
from ._upload import Source
from ._view_rows import ViewRows
from .errors import InvalidError, LineateError, lost_connection
from .rows import BATCH_ROWS, checked_columns, writing

_METHOD = "Datasets.Preview"
_REQUEST_BYTES = 64 * 1024 * 1024
_SHOWN_ROWS = 10


class Preview(ViewRows):
    """The rows that a training set would have: the columns of the labels, then the targets, then the features.

    The store keeps nothing of it. The rows are in a temporary file that is removed with this object.
    Notebooks and `print` show the first ten.
    """

    def __init__(self, client: Client, request: Any, on_progress: Progress | None) -> None:
        directory = tempfile.mkdtemp(prefix="lineate-")
        weakref.finalize(self, shutil.rmtree, directory, ignore_errors=True)
        self._path = Path(directory, "rows.arrows")
        self._client = client
        self._rows = 0
        content, retry = request.SerializeToString(), Retry(client.connection)
        while True:
            try:
                events = client.connection.stream(_METHOD, _pieces.cut(content))
                with contextlib.closing(events), shown(on_progress) as report:
                    notices = self._download(events, report)
                break
            except LineateError as error:
                retry.wait_if_unavailable(error)
        warn(notices)
        self._record_read()

    def _download(self, events: Iterator[Any], report: Progress) -> list[Any]:
        """Writes all rows to the file, and returns the notices."""
        self._header, self._rows = _header_of(events, report), 0
        self._schema = pa.ipc.open_stream(self._header.schema).schema
        notices: list[Any] = []

        def pieces() -> Iterator[Any]:
            for event in events:
                if event.HasField("end"):
                    notices.extend(event.end.notices)
                    return
                yield event.rows
            raise lost_connection("its answer ended before the last rows")

        with writing(self._path), pa.ipc.new_stream(str(self._path), self._schema) as writer:
            for rows in _pieces.joined(pieces()):
                for batch in pa.ipc.open_stream(rows):
                    writer.write_batch(batch)
                    self._rows += batch.num_rows
                report("joining labels", self._rows, None)
        return notices

    @property
    def schema(self) -> pa.Schema:
        return self._schema

    @property
    def features(self) -> list[str]:
        """The columns that are features."""
        return list(self._schema.names[len(self._schema) - self._header.features :])

    @property
    def as_of(self) -> Time:
        """Rows that were written later are not in it."""
        return from_us(self._header.as_of_us)

    def _inputs(self) -> Sequence[Any]:
        return list(self._header.views)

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
        return f"<Preview: {len(self):,} rows, {len(self.features)} features>"

    def __str__(self) -> str:
        return "\n".join([_text.table(list(map(_text.line, self._schema.names)), self._first_rows()), self._extent()])

    def _repr_html_(self) -> str:
        return f"<div>{_html.table(self._schema.names, self._first_rows())}<p>{self._extent()}</p></div>"

    def _first_rows(self) -> list[list[str]]:
        tables = (without_infinity(pa.Table.from_batches([batch])) for batch in self.batches(rows=_SHOWN_ROWS))
        rows = (row for table in tables for row in zip(*table.columns, strict=True))
        return [[_shown(value) for value in row] for row in itertools.islice(rows, _SHOWN_ROWS)]

    def _extent(self) -> str:
        first = f"the first {_SHOWN_ROWS} of " if len(self) > _SHOWN_ROWS else ""
        return f"{first}{_text.counted(len(self), 'row')}, {_text.counted(len(self.features), 'feature')}"


def _shown(value: pa.Scalar) -> str:
    try:
        # As a float of Python, the float32 0.1 would be 0.10000000149011612.
        return _text.value((value.cast(pa.string()) if pa.types.is_float32(value.type) else value).as_py())
    except OverflowError:
        return "(outside of the years 1 to 9999)"


def _header_of(events: Iterable[Any], report: Progress) -> Any:
    for event in events:
        if event.HasField("header"):
            return event.header
        progress = event.progress
        report(progress.phase, progress.done, progress.total if progress.HasField("total") else None)
    raise lost_connection("its answer has no result")


def _needs_of(client: Client, request: Any) -> Any:
    """What the labels of a request need, in the form of a described service. The request has no labels yet."""
    content, retry = request.SerializeToString(), Retry(client.connection)
    while True:
        try:
            with contextlib.closing(client.connection.stream(_METHOD, _pieces.cut(content))) as events:
                return SimpleNamespace(keys=_header_of(events, lambda *_: None).inputs, request=[])
        except LineateError as error:
            retry.wait_if_unavailable(error)


def _add_labels(request: Any, sources: Iterable[Source]) -> None:
    """Reads labels into a request, and stops as soon as they are too large."""
    room = _REQUEST_BYTES - request.ByteSize()
    for source in sources:
        content = bytearray()
        for chunk in source.chunks():
            content += chunk
            if len(content) > room:
                limit = f"the labels and definitions of a preview have at most {_REQUEST_BYTES >> 20} MiB"
                raise InvalidError(f"{limit}; take a sample, or leave out columns")
        room -= len(content)
        request.labels.add(name=source.name, content=bytes(content))
