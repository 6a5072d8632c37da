"""Lookups over HTTP/1.1, on the thread of the caller (`docs/design/apis.md#the-python-package`).

A call of `grpcio` takes several times as long as the server needs for a small lookup. The server answers the same
messages over HTTP/1.1, where a lookup is one write and one read. Lookups change nothing, so if the answer is neither a
reply nor an error of Lineate, the caller sends the lookup over gRPC instead.

The other ways cost more:
- a long-lived stream of gRPC needs a new method with deadlines and access for each message, and `grpcio` passes each of
  its messages between threads;
- HTTP/2 in Python needs HPACK, flow control, and a thread that answers pings while the connection is idle;
- RESP needs another port, and its errors have no details.

Downloads stay on gRPC, because an error at their end is in the trailer, which this client does not get.
"""

from __future__ import annotations

import base64
import contextlib
import math
import re
import socket
import time
import weakref
from collections.abc import Sequence
from typing import Any

from google.protobuf.message import DecodeError

from . import _wire
from ._tls import Handshakes
from .errors import LineateError, from_status, lost_connection, timed_out

LOOKUP = "Online.GetFeatures"

_CONNECTIONS = 4
"""To one server, at most. Each has only one lookup in flight, which the server never refuses for overload. Further
threads use gRPC, where they share a connection."""
_REQUEST_BYTES = 16 * 1024
"""Larger lookups take so long that the time of a gRPC call does not matter."""
_HEAD_BYTES = 64 * 1024
_READ_BYTES = 64 * 1024
_CONNECT_TIMEOUT_S = 0.25
_IDLE_S = 5.0
"""A connection that was idle for longer is replaced. Servers close it after ten seconds."""
_PAUSE_S = 10.0
"""How long lookups use gRPC after a failure."""
_LONGEST_TIMEOUT_MS = 99_999_999
_PREFIX_BYTES = 5
"""Before a message of gRPC: whether it is compressed, and its length."""
_OK = b"HTTP/1.1 200 "
_CHUNKED = b"\r\ntransfer-encoding: chunked\r\n"
_EMPTY = b"\r\ncontent-length: 0\r\n"
_STATUS = re.compile(rb"\r\ngrpc-status-details-bin: ([A-Za-z0-9+/=]+)\r\n")
_HEADER_VALUE = re.compile("[ -~]*")
_METHOD = _wire.METHODS[LOOKUP]

_Idle = tuple[socket.socket | None, float]
"""A connection, if it is open, and when it was last used."""


class HttpLookups:
    """Sends lookups to one server. Safe to use from several threads, but not from a fork."""

    def __init__(
        self,
        address: str,
        headers: Sequence[tuple[str, str]],
        silence_s: float,
        reply_bytes: int,
        tls: Handshakes | None = None,
    ) -> None:
        """`silence_s` is how long the server may send nothing before it counts as lost, and `reply_bytes` the limit on
        the size of a reply. A Unix socket never uses `tls`."""
        self._tls = tls
        self._path = address.removeprefix("unix:") if address.startswith("unix:") else None
        self._address = address
        self._silence_s = silence_s
        self._reply_bytes = reply_bytes
        self._head = (headers, self._encode(headers))
        """The headers of the last lookup, and the head with them. Threads replace both at once."""
        can_connect = not self._path or hasattr(socket, "AF_UNIX")  # Not on Windows.
        self._paused_until_s = -math.inf if can_connect else math.inf
        # A thread takes one out while it uses it. `pop` and `append` are atomic, so there is no lock.
        self._idle: list[_Idle] = [(None, 0.0)] * _CONNECTIONS
        self._close_idle = weakref.finalize(self, _close_all, self._idle)

    def look_up(self, request: Any, timeout_s: float, headers: Sequence[tuple[str, str]] | None = None) -> Any:
        """Returns the reply, or None if the lookup has to be sent over gRPC. `headers` replace the earlier ones.

        Raises:
            LineateError: The server refused the lookup, or did not answer in time.
        """
        now_s, message = time.monotonic(), request.SerializeToString()
        earlier, head = self._head
        if headers is not None and headers is not earlier:
            head = self._encode(headers)
            self._head = (headers, head)
        if not head or now_s < self._paused_until_s or timeout_s <= 0 or len(message) > _REQUEST_BYTES:
            return None
        try:
            connection, used_s = self._idle.pop()
        except IndexError:
            return None
        reusable = None
        try:
            if connection is None or now_s - used_s > _IDLE_S:
                _close(connection)
                connection = self._connect(min(timeout_s, _CONNECT_TIMEOUT_S))
            exchange = _Exchange(connection, now_s + timeout_s, self._silence_s)
            exchange.send(self._request(head, message, timeout_s))
            answer = exchange.answer(self._reply_bytes)
            reusable = connection
        except LineateError:
            self._pause()
            raise
        except (OSError, ValueError, DecodeError):
            self._pause()
            return None
        finally:
            # Also after Ctrl-C. Otherwise the next lookup would read the answer to this one.
            if reusable is None:
                _close(connection)
            self._idle.append((reusable, now_s))
            if not self._close_idle.alive:
                _close_all(self._idle)
        if isinstance(answer, LineateError):
            raise answer
        return answer

    def close(self) -> None:
        """Closes all connections. One that is in use is closed after its lookup."""
        self._close_idle()

    def _pause(self) -> None:
        self._paused_until_s = time.monotonic() + _PAUSE_S

    def _encode(self, headers: Sequence[tuple[str, str]]) -> bytes:
        """The part of the head that all lookups share. It is empty if a header cannot be sent as it is."""
        host = "localhost" if self._path else self._address
        fields = [("host", host), ("content-type", "application/grpc"), *headers]
        lines = [f"POST {_METHOD.path} HTTP/1.1", *(f"{name}: {value}" for name, value in fields)]
        return "\r\n".join(lines).encode() if all(map(_HEADER_VALUE.fullmatch, lines)) else b""

    def _request(self, head: bytes, message: bytes, timeout_s: float) -> bytes:
        timeout_ms = min(math.ceil(timeout_s * 1000), _LONGEST_TIMEOUT_MS)
        body = b"\0" + len(message).to_bytes(4, "big") + message
        return b"%b\r\ngrpc-timeout: %dm\r\ncontent-length: %d\r\n\r\n%b" % (head, timeout_ms, len(body), body)

    def _connect(self, timeout_s: float) -> socket.socket:
        if self._path is None:
            host, _, port = self._address.rpartition(":")
            opened = socket.create_connection((host.strip("[]"), int(port)), timeout_s)
            opened.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            return self._tls.secure(opened, host.strip("[]")) if self._tls else opened
        opened = socket.socket(socket.AF_UNIX)
        try:
            opened.settimeout(timeout_s)
            opened.connect(self._path)
        except OSError:
            opened.close()
            raise
        return opened


class _Exchange:
    """One request and its response. A response in another form than that of Lineate is a `ValueError`."""

    def __init__(self, connection: socket.socket, deadline_s: float, silence_s: float) -> None:
        self._connection = connection
        self._deadline_s = deadline_s
        self._silence_s = silence_s
        self._received = bytearray()
        self._position = 0

    def send(self, request: bytes) -> None:
        """Sends the request."""
        self._limit_wait()
        self._connection.sendall(request)

    def answer(self, reply_bytes: int) -> Any:
        """Reads the whole response. Returns the reply, or the error with which the server refused the lookup."""
        # A server that only speaks HTTP/2 sends no lines, so this does not wait for the end of one.
        if self._read(len(_OK)) != _OK:
            raise ValueError("not a response of gRPC")
        head = self._read_through(b"\r\n\r\n")
        if _CHUNKED in head:
            body = self._read_chunks(_PREFIX_BYTES + reply_bytes)
        elif _EMPTY in head:
            body = b""
        else:
            raise ValueError("the length of the body is unknown")
        if self._position != len(self._received):
            raise ValueError("more than one response")
        if body:
            if body[0] or int.from_bytes(body[1:_PREFIX_BYTES], "big") != len(body) - _PREFIX_BYTES:
                raise ValueError("not one uncompressed message")
            return _METHOD.reply.FromString(body[_PREFIX_BYTES:])
        status = _STATUS.search(head)
        # gRPC leaves out the padding of Base64.
        error = from_status(base64.b64decode(status[1] + b"==")) if status else None
        if error is None:
            raise ValueError("an error without details")
        return error

    def _read_chunks(self, most_bytes: int) -> bytes:
        chunks, total = [], 0
        while size := int(self._read_through(b"\r\n"), 16):
            total += size
            if size < 0 or total > most_bytes:
                raise ValueError("the body is too large")
            chunks.append(self._read(size))
            self._read_line_end()
        self._read_line_end()
        return b"".join(chunks)

    def _read_line_end(self) -> None:
        if self._read(2) != b"\r\n":
            raise ValueError("a chunk is longer than its size")

    def _read(self, size: int) -> bytearray:
        start = self._position
        self._position += size
        while len(self._received) < self._position:
            self._receive()
        return self._received[start : self._position]

    def _read_through(self, end: bytes) -> bytearray:
        start = self._position
        while (found := self._received.find(end, start)) < 0:
            if len(self._received) - start > _HEAD_BYTES:
                raise ValueError("a line is too long")
            self._receive()
        self._position = found + len(end)
        return self._received[start : self._position]

    def _receive(self) -> None:
        self._limit_wait()
        try:
            received = self._connection.recv(_READ_BYTES)
        except TimeoutError:
            if time.monotonic() >= self._deadline_s:
                raise timed_out(LOOKUP) from None
            raise lost_connection("the server was silent for too long") from None
        if not received:
            raise ConnectionResetError
        self._received += received

    def _limit_wait(self) -> None:
        left_s = self._deadline_s - time.monotonic()
        if left_s <= 0:
            raise timed_out(LOOKUP)
        self._connection.settimeout(min(left_s, self._silence_s))


def _close(connection: socket.socket | None) -> None:
    if connection is not None:
        connection.close()


def _close_all(idle: list[_Idle]) -> None:
    with contextlib.suppress(IndexError):
        while True:
            _close(idle.pop()[0])
