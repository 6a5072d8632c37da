"""Takes the requests of a server from the standard input, and sends frames to the standard output."""

from __future__ import annotations

import contextlib
import json
import os
import queue
import shutil
import struct
import sys
import threading
import urllib.parse
from collections.abc import Iterator
from typing import Any, BinaryIO, NoReturn

import pyarrow as pa

from .tables import Opening, ReadError, Selection, Table

_GREETING = b"lineate-reader 1\n"
_FRAME_BYTES = 16 * 1024 * 1024
"""A larger batch is sent in slices."""
_EXTRAS = {"sqlalchemy": "sql", "pyiceberg": "iceberg"}


def serve() -> None:
    """Answers the two requests of one reading, and ends the process."""
    sys.stdout.flush()
    output = os.fdopen(os.dup(1), "wb")
    output.write(_GREETING)
    requests = _requests()
    opening = Opening(**requests.get())
    # What a driver prints, also in C, must not damage a frame, and can have a password in any spelling.
    for printed in (1, 2):
        os.dup2(os.open(os.devnull, os.O_WRONLY), printed)

    try:
        table = _open(opening)
        described = {"columns": table.columns, "state": table.state, "written_at": table.written_at}
        _send(output, b"T", json.dumps(described).encode())
        rows = 0
        for batch in table.read(Selection(**requests.get())):
            rows += batch.num_rows
            for stream in _streams(batch):
                _send(output, b"R", stream)
        trailer = {"rows": rows, "origin": table.origin, "greatest_cursor": table.greatest_cursor}
        _send(output, b"E", json.dumps(trailer).encode())
    except BaseException as error:  # Drivers raise classes of their own, or call `sys.exit`.
        _send(output, b"F", _without_passwords(_describe(error), opening).encode(errors="replace"))
    _end(0)


def _end(code: int) -> NoReturn:
    """A driver's threads must not keep the process. A server that was killed cannot remove the private directory."""
    directory = os.environ.get("TMPDIR", "")
    with contextlib.suppress(OSError):
        if os.path.basename(directory).startswith("lineate-reader-") and os.path.samefile(directory, os.curdir):
            shutil.rmtree(directory, ignore_errors=True)
    os._exit(code)


def _requests() -> queue.Queue[dict[str, Any]]:
    """Reads them on a thread, which ends the process when the server has closed the input or has died."""
    requests: queue.Queue[dict[str, Any]] = queue.Queue()
    # A driver that asks for a password must not take a request.
    lines = os.fdopen(os.dup(0), "rb")
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)

    def follow() -> None:
        try:
            for line in lines:
                requests.put(json.loads(line))
        finally:
            _end(1)

    threading.Thread(target=follow, daemon=True).start()
    return requests


def _open(opening: Opening) -> Table:
    if opening.database == "iceberg":
        from .iceberg import IcebergTable

        return IcebergTable(opening)
    from .sql import SqlTable

    return SqlTable(opening)


def _streams(batch: pa.RecordBatch) -> Iterator[pa.Buffer]:
    """Arrow streams of a bounded size, each with the schema."""
    if batch.nbytes > _FRAME_BYTES and batch.num_rows > 1:
        half = batch.num_rows // 2
        yield from _streams(batch.slice(0, half))
        yield from _streams(batch.slice(half))
    elif batch.num_rows:
        stream = pa.BufferOutputStream()
        with pa.ipc.new_stream(stream, batch.schema) as writer:
            writer.write_batch(batch)
        yield stream.getvalue()


def _send(output: BinaryIO, kind: bytes, content: bytes | pa.Buffer) -> None:
    try:
        output.write(kind + struct.pack("<I", len(content)))
        output.write(content)
        output.flush()
    except BrokenPipeError:
        _end(1)


def _describe(error: BaseException) -> str:
    if isinstance(error, ReadError):
        return str(error)
    if isinstance(error, ModuleNotFoundError) and error.name:
        module = error.name.partition(".")[0]
        extra = _EXTRAS.get(module)
        if extra:
            return f"{sys.executable} lacks `{module}`; run `pip install './python[{extra}]'` in the repository"
        return f"{sys.executable} lacks the module `{module}`; install the driver that has it with `pip install`"
    # SQLAlchemy wraps the error of a driver, and adds the statement and a link.
    cause = getattr(error, "orig", None) or error
    return f"{type(cause).__name__}: {' '.join(str(cause).split())}"


def _without_passwords(message: str, opening: Opening) -> str:
    """The server hides the secrets as they are written. A driver has decoded the password and the query of a URL."""
    secrets: list[str] = []
    for value in opening.options.values():
        _, is_url, rest = value.partition("://")
        if is_url:
            address, _, query = rest.partition("?")
            password = rest.rpartition("@")[0].partition(":")[2] if "@" in address or "@" in query else ""
            secrets += [password, urllib.parse.unquote(password)]
            secrets += [one for name, one in urllib.parse.parse_qsl(query) if _is_secret(name)]
    for secret in sorted(filter(None, secrets), key=len, reverse=True):
        message = message.replace(secret, "***")
    return message


def _is_secret(name: str) -> bool:
    return any(word in name.lower() for word in ("password", "pwd", "secret", "token", "key", "credential", "odbc"))
