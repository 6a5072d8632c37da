"""Uploads of files and rows."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Protocol

from . import _wire
from ._connection import Connection, Retry
from ._local import local_path
from ._progress import Progress, shown
from .errors import ConflictError, InvalidError, LineateError, NotFoundError, ResourceExhaustedError

CHUNK_BYTES = 1024 * 1024
LOAD_FILES = 4096
"""The most files of one load that a server takes."""
_UPLOAD_HOLD = "lineate-upload-hold"


class Source(Protocol):
    """Bytes with a name. A source that can be read again returns the same bytes again."""

    @property
    def name(self) -> str:
        """The name, for records and reports."""

    @property
    def size(self) -> int | None:
        """The number of bytes, if it is known before they are read."""

    def chunks(self) -> Iterator[bytes]:
        """The bytes, in chunks of at most `CHUNK_BYTES`."""


@dataclass(frozen=True)
class FileSource:
    """A local file."""

    path: Path

    @property
    def name(self) -> str:
        return str(self.path)

    @property
    def size(self) -> int | None:
        with contextlib.suppress(OSError):  # `chunks` says what is wrong.
            return self.path.stat().st_size
        return None

    def chunks(self) -> Iterator[bytes]:
        try:
            with self.path.open("rb") as file:
                while chunk := file.read(CHUNK_BYTES):
                    yield chunk
        except OSError as error:
            raise InvalidError(f"cannot read {self.path}: {error.strerror}") from error


@dataclass(frozen=True)
class BytesSource:
    """Bytes in memory."""

    name: str
    content: bytes

    @property
    def size(self) -> int:
        return len(self.content)

    def chunks(self) -> Iterator[bytes]:
        for start in range(0, len(self.content), CHUNK_BYTES):
            yield self.content[start : start + CHUNK_BYTES]


@dataclass
class Uploaded:
    """A finished upload. It is repeated if the server has lost it."""

    source: Source
    upload_id: str
    hash: str


def file_source(path: str | os.PathLike[str]) -> FileSource:
    """A file that can be read to its end."""
    found = local_path(path)
    if not found.exists():
        raise NotFoundError(f"there is no file `{found}`")
    if not found.is_file():
        raise InvalidError(f"`{found}` is a {'directory' if found.is_dir() else 'device or pipe'}; expected a file")
    return FileSource(found)


@contextlib.contextmanager
def holding_uploads(connection: Connection, files: int) -> Iterator[str]:
    """Begins a load of so many files, and yields the id of a hold for their uploads, which can be empty.

    When the block or the process ends, the server removes the held uploads that were not used.
    """
    if files > LOAD_FILES:
        raise ResourceExhaustedError(
            f"too many files: {files}, but the limit for one load is {LOAD_FILES}; load them in parts"
        )
    hold = ""
    with contextlib.closing(connection.stream("Store.HoldUploads", _wire.HoldUploadsRequest())) as holds:
        # If the server is unavailable, uploads work without a hold.
        with contextlib.suppress(LineateError, StopIteration):
            hold = next(holds).hold_id
        yield hold


def upload(
    connection: Connection, source: Source, report: Progress, hold: str = "", node: int | None = None
) -> Uploaded:
    """Uploads once."""
    failures: list[BaseException] = []
    headers = ((_UPLOAD_HOLD, hold),) if hold else ()
    try:
        reply = connection.call("Store.Upload", _requests(source, failures, report), node=node, headers=headers)
    except LineateError:
        if not failures:
            raise
    if failures:
        # The upload is incomplete, so the server discards it. The reason is here.
        raise failures[0]
    return Uploaded(source, reply.upload_id, reply.hash)


def upload_patiently(
    connection: Connection,
    source: Source,
    on_progress: Progress | None = None,
    retry: Retry | None = None,
    hold: str = "",
) -> Uploaded:
    """Uploads, again while the server is unavailable."""
    retry = retry or Retry(connection)
    with shown(on_progress) as report:
        while True:
            try:
                return upload(connection, source, report, hold)
            except LineateError as error:
                retry.wait_if_unavailable(error)


def upload_again(connection: Connection, uploads: list[Uploaded], retry: Retry) -> None:
    """Repeats uploads that the server has lost."""
    for lost in uploads:
        sent = upload_patiently(connection, lost.source, retry=retry)
        if sent.hash != lost.hash:
            raise ConflictError(
                f"cannot upload `{lost.source.name}` again: it has changed, or it can only be read once"
            )
        lost.upload_id = sent.upload_id


def _requests(source: Source, failures: list[BaseException], report: Progress) -> Iterator[Any]:
    """The chunks. Only the last request says that the upload is complete, so an error leaves nothing behind."""
    try:
        size, sent = source.size, 0
        for chunk in source.chunks():
            yield _wire.UploadRequest(chunk=chunk)
            sent += len(chunk)
            report("uploading bytes", sent, size)
    except Exception as error:  # It is raised where the caller sees it, not in the thread of gRPC.
        failures.append(error)
        return
    yield _wire.UploadRequest(last=True)
