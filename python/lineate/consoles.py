"""The link to the console of a store. For a store on a Unix socket, `lineate ui` provides a private port.

The newest link has what it needs: it takes its port from an earlier link of this process, and keeps its server running.
If a notebook runs again, a variable can hold the `Store` of the first run for any time, with its port and its server.
"""

from __future__ import annotations

import json
import os
import subprocess
import tempfile
import threading
import weakref
from collections.abc import Callable
from html import escape
from urllib.parse import urlsplit

from . import _program
from .errors import InvalidError, closed


class ConsoleLink(str):
    """The address of a console. A notebook shows it as a link."""

    def _repr_html_(self) -> str:
        return f'<p>The console is at <a href="{escape(self)}" target="_blank" rel="noreferrer">{escape(self)}</a></p>'


_relays: weakref.WeakValueDictionary[int | None, _Relay] = weakref.WeakValueDictionary()
"""The relays of this process, by port."""


class _Relay:
    """The process behind a link. It also ends by itself, when its server does."""

    stop: Callable[[], object]

    def __init__(self, address: str, port: int) -> None:
        # Keeps the server running if another `Store` has started it. A store without a console lets it end, so that
        # opening a directory again can change its `connections`.
        self._owner = _program.owner_of(address)
        if earlier := _relays.get(port):
            earlier.stop()
        words = [_program.program(), "ui", "--addr", address, "--port", str(port), "--no-open", "--format", "json"]
        with tempfile.TemporaryFile() as log:
            self.process = subprocess.Popen(
                words,
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=log,
                env=_program._environment(),
                start_new_session=True,  # Ctrl-C interrupts a cell of a notebook, and not the console.
            )
            self.stop = weakref.finalize(self, _stop, self.process, os.getpid())
            url = _url_of(self.process)
            if url is None:
                self.stop()
                log.seek(0)
                raise _program._error(log.read().decode(errors="replace"))
        self.address, self.link, self.port = address, ConsoleLink(url), urlsplit(url).port
        _relays[self.port] = self

    def serves(self, address: str, port: int | None) -> bool:
        return self.address == address and (not port or port == self.port) and self.process.poll() is None


class _Console:
    """The console of one `Store`. It has at most one port."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._relay: _Relay | None = None
        self._is_closed = False

    def link(self, address: str, port: int | None, *, has_tls: bool) -> ConsoleLink:
        """Returns the same link for as long as it works."""
        if port is not None and (type(port) is not int or not 0 <= port <= 65535):
            raise InvalidError(f"`port` is a number up to 65535, and not {port!r}")
        with self._lock:
            if self._is_closed:
                raise closed()
            if not address.startswith("unix:"):
                own = ConsoleLink(f"{'https' if has_tls else 'http'}://{address}/")
                if port:
                    raise InvalidError(f"this server has the console on its own port, at {own}; leave out `port`")
                return own
            if self._relay is None or not self._relay.serves(address, port):
                relay = _Relay(address, port or 0)  # If this fails, the present link stays.
                self._stop_relay()
                self._relay = relay
            return self._relay.link

    def close(self) -> None:
        with self._lock:
            self._is_closed = True
            self._stop_relay()

    def _stop_relay(self) -> None:
        relay, self._relay = self._relay, None
        if relay:
            relay.stop()


def _url_of(process: subprocess.Popen[bytes]) -> str | None:
    """The link in the document that `lineate ui` prints once it listens; none if it ends before."""
    text = b""
    for line in process.stdout or ():
        text += line
        try:
            return str(json.loads(text)["url"])
        except json.JSONDecodeError:
            continue
    return None


def _stop(process: subprocess.Popen[bytes], owner: int) -> None:
    # A fork, such as a worker of a data loader, must not end the console of its parent.
    if os.getpid() == owner:
        process.kill()
        process.wait()
    if process.stdout:
        process.stdout.close()
