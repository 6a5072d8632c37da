"""What every request says about the client. A token in a file is read again when the file changes."""

from __future__ import annotations

import contextlib
import os
import re
import stat
import time

from ._local import local_path
from .errors import InvalidError

_REREAD_PAUSE_S = 1.0
"""How often a file is read that looks unchanged. Two writes can have the same length and time."""
_TOKEN_BYTES = 32 * 1024
"""Servers take no longer headers."""
_TOKEN = re.compile("[!-~]+")

_Fields = list[tuple[str, str]]


class Headers:
    """The token, which is text or `@FILE`, and other headers. Safe to use from several threads, and from a fork."""

    def __init__(self, token: str | None, others: _Fields) -> None:
        self._others = others
        self._path: str | None = None
        if token and token.startswith("@"):
            name = token[1:]
            self._path = os.path.abspath(local_path(name))
            try:
                token = _read(self._path)
            except OSError as error:
                raise InvalidError(f"cannot read {name}: {error.strerror}") from error
            except ValueError as error:
                raise InvalidError(f"{name} has no token: it is not a short text") from error
        self._last: tuple[_Fields, tuple[int, int, int] | None, float] = (self._with(token), None, 0.0)
        """The headers, and the version of the file and the time at which it was read. Threads replace all at once."""

    def current(self) -> _Fields:
        """The headers of a request that is sent now. While the file is missing or has no token, the last one stays."""
        headers, known, read_s = self._last
        if self._path is None:
            return headers
        try:
            status = os.stat(self._path)
        except OSError:
            return headers
        version, now_s = (status.st_ino, status.st_size, status.st_mtime_ns), time.monotonic()
        # A pipe can only be read once.
        if (version != known or now_s - read_s >= _REREAD_PAUSE_S) and stat.S_ISREG(status.st_mode):
            with contextlib.suppress(OSError, ValueError):
                if _TOKEN.fullmatch(token := _read(self._path)):
                    headers = self._with(token)
            self._last = (headers, version, now_s)
        return headers

    def _with(self, token: str | None) -> _Fields:
        return [("authorization", f"Bearer {token}"), *self._others] if token else self._others


def _read(path: str) -> str:
    with open(path, "rb") as file:
        content = file.read(_TOKEN_BYTES + 1)
    if len(content) > _TOKEN_BYTES:
        raise ValueError("too long for a token")
    return content.decode().strip()
