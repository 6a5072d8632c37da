"""The `lineate` program: where it is, and the server over a directory.

A server listens on a Unix socket that only this user can open. It ends with the process that started it, also if that
is killed: a shell waits for the end of a pipe that only this process and its forks can write, and then stops the
server. Other processes that used it start a new one. They would have to do that after a crash, too, so nothing counts
the users of a server to keep it alive.
"""

from __future__ import annotations

import contextlib
import functools
import json
import os
import re
import shutil
import signal
import socket
import subprocess
import sys
import sysconfig
import tempfile
import threading
import time
import weakref
from collections.abc import Callable
from pathlib import Path
from typing import IO, Any

from . import _fork, _wire
from ._actions import with_actions
from ._local import local_path
from .errors import LineateError, NotFoundError, UnavailableError, UnsupportedError, closed, from_document

_IS_WINDOWS = sys.platform == "win32"
_STOP_TIMEOUT_S = 30
_FOREIGN = ("LINEATE_",)
_UNIX = "unix:"
_PLACE = "lineate-open-"
"""How the name of a directory begins in which `lineate.open` makes a socket."""
_SOCKET = "socket"
_SETTINGS = "settings.json"
"""Beside the socket, until the server has read it. Other users could see secrets on a command line."""
_SOCKET_PATH_BYTES = 100
"""What every system allows for the path of a socket."""
_PROBE_TIMEOUT_S = 1.0
_MEANWHILE_S = 0.2
_LOCK_PATIENCE_S = 10.0
"""How long to wait for that process to say where it listens, or to end."""
_LOCK_PAUSE_S = 0.1
# `$0` is the directory of the socket. The shell closes its own standard output, so that the end of the server ends the
# pipe.
_GUARD = f"""
"$@" </dev/null & server=$!
exec >&-
read _
kill $server 2>/dev/null
wait $server
rm -f "$0/{_SOCKET}" "$0/{_SETTINGS}"
rmdir "$0"
"""
_owners: weakref.WeakValueDictionary[str, Server] = weakref.WeakValueDictionary()
"""The objects that have started servers in this process, by address."""


def program() -> str:
    """The path of the program: `LINEATE_BIN`, or the one installed beside this package, or the one on the `PATH`."""
    named = os.environ.get("LINEATE_BIN")
    if named:
        local_path(named)
    beside = Path(sysconfig.get_path("scripts"), "lineate.exe" if _IS_WINDOWS else "lineate")
    found = named or (str(beside) if beside.is_file() else shutil.which("lineate"))
    if not found:
        where = f"there is none for {sys.platform} in this package, and none on the PATH"
        raise NotFoundError(f"the program `lineate` is missing: {where}; use `lineate.connect` with a server elsewhere")
    return found


def run(*words: str, meanwhile: Callable[[], None] = lambda: None) -> tuple[Any, list[str]]:
    """Runs a command that needs no store, and returns its JSON document and its warnings. Calls `meanwhile` a few times
    a second."""
    command = [program(), *words, "--format", "json"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, env=_environment()) as process:
        try:
            while (printed := _printed(process)) is None:
                meanwhile()
        except BaseException:
            # After an interrupt, it removes its temporary files and aborts its uploads.
            process.send_signal(signal.SIGTERM if _IS_WINDOWS else signal.SIGINT)
            raise
    said = printed[1].decode(errors="replace")
    if process.returncode:
        raise _error(said)
    return json.loads(printed[0]), _warnings(said)


def _printed(process: subprocess.Popen[bytes]) -> tuple[bytes, bytes] | None:
    """The standard output and error of a process, if it ends soon."""
    try:
        return process.communicate(timeout=_MEANWHILE_S)
    except subprocess.TimeoutExpired:
        return None


class Server:
    """The server over a directory, which all processes share that open it.

    The first one runs it. When it ends with that process, the next request of another one starts a new server. The lock
    of the store decides which process does, and the others find the address in the directory.
    """

    def __init__(self, directory: str, settings: str | None = None) -> None:
        # A loopback port with a token in a private file would need a second kind of access beside grants, and another
        # way to end the server with its parent.
        if _IS_WINDOWS:
            raise UnsupportedError(
                "`lineate.open` needs a Unix socket to keep other users out, and cannot use one on Windows; "
                f'run `lineate serve --data-dir "{directory}"` and call `lineate.connect()`. '
                "All users of this machine can reach that server until you run `lineate access grant`"
            )
        # The process may change its working directory before it needs this again.
        self.directory = os.path.abspath(directory)
        self._settings = settings
        self.is_own = False
        """Whether this object has started the server, and so with its settings."""
        self._own = _Own()
        self.stop = weakref.finalize(self, self._own.stop)
        with self._own.lock:
            self.address = self._found()

    @property
    def is_of_package(self) -> bool:
        """Whether `lineate.open` started it, here or in another process. Any other server is not replaced: its operator
        may be restarting it, which would fail while the store is in use."""
        return Path(self.address).parent.name.startswith(_PLACE)

    def address_now(self) -> str:
        """The address after a connection was lost: the same one, or that of a new server if the other one has ended."""
        with self._own.lock:
            if _has_ended(self.address):
                if not Path(self.directory, "FORMAT").exists():
                    raise NotFoundError(f"there is no store in {self.directory} any more; `lineate.open` makes one")
                self.address = self._found()
            return self.address

    def _found(self) -> str:
        """Starts a server, or finds that of another process."""
        since_s = time.monotonic()
        while True:
            try:
                started = self._own.start(self.directory, self._settings)
                self.is_own = True
                _owners[started] = self
                return started
            except UnavailableError as error:
                if error._code != "store_in_use":
                    raise
                address = _address_in(self.directory)
                if address and not _has_ended(address):
                    self.is_own = False
                    return address
                # It starts or stops, or is a command without an address.
                if time.monotonic() - since_s > _LOCK_PATIENCE_S:
                    raise
            time.sleep(_LOCK_PAUSE_S)


def owner_of(address: str) -> Server | None:
    """The object that has started a server, if it is in this process. The server stops when that object is freed."""
    return _owners.get(address)


class _Own:
    """The process of a server, if this process runs one."""

    def __init__(self) -> None:
        self._end: Callable[[], None] | None = None
        self._is_closed = False
        _fork.begin(self)

    def begin(self) -> None:
        """Makes the lock, which is held while a server starts or stops."""
        self.lock = threading.Lock()

    def start(self, directory: str, settings: str | None) -> str:
        """Starts a server, and returns its address."""
        if self._is_closed:
            raise closed()
        self._end_process()
        found, place = program(), _private_directory()
        listen = f"unix:{place}/{_SOCKET}"
        words = [found, "serve", "--data-dir", directory, "--listen", listen, "--format", "json"]
        if settings:
            Path(place, _SETTINGS).write_text(settings, encoding="utf-8")
            words += ["--config", f"{place}/{_SETTINGS}"]
        log = tempfile.TemporaryFile()
        process = subprocess.Popen(
            ["sh", "-c", _GUARD, place, *words],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=log,
            env=_environment(),
            start_new_session=True,  # Ctrl-C interrupts a cell of a notebook, and not the server.
        )
        assert process.stdout
        address = _address(process.stdout)
        Path(place, _SETTINGS).unlink(missing_ok=True)
        self._end = functools.partial(_stop, process, log, os.getpid())
        if address is None:
            log.seek(0)
            said = log.read().decode(errors="replace")
            self._end_process()
            raise _error(said)
        return address

    def stop(self) -> None:
        """Stops the server, and starts no other one."""
        with self.lock:
            self._is_closed = True
            self._end_process()

    def _end_process(self) -> None:
        end, self._end = self._end, None
        if end:
            end()


def _address_in(directory: str) -> str | None:
    """The address of the server that has locked a directory, if it listens already."""
    try:
        lock = Path(directory, "LOCK").read_text()
    except OSError:
        return None
    found = re.search(r"^address (.+)$", lock, flags=re.M)
    return found[1] if found else None


def _has_ended(address: str) -> bool:
    """Whether no server listens on a Unix socket. A server removes the file before it closes the socket."""
    if not address.startswith(_UNIX):
        return False
    with socket.socket(socket.AF_UNIX) as probe:
        probe.settimeout(_PROBE_TIMEOUT_S)
        try:
            probe.connect(address.removeprefix(_UNIX))
        except (FileNotFoundError, ConnectionRefusedError):
            return True
        except OSError:  # It is busy, or of another user.
            return False
    return False


def _private_directory() -> str:
    """A new directory that only this user can open. Its path is short enough for a socket.

    It is outside of the data directory, where a socket would get in the way of programs that copy the store.
    """
    place = tempfile.mkdtemp(prefix=_PLACE)
    if len(os.fsencode(f"{place}/{_SOCKET}")) > _SOCKET_PATH_BYTES:
        os.rmdir(place)
        place = tempfile.mkdtemp(prefix=_PLACE, dir="/tmp")
    return place


def _address(stdout: IO[bytes]) -> str | None:
    """The address in the document that a server prints once it listens; none if it ends before."""
    text = ""
    for line in stdout:
        text += line.decode()
        try:
            return str(json.loads(text)["address"])
        except json.JSONDecodeError:
            continue
    return None


def _stop(process: subprocess.Popen[bytes], log: IO[bytes], owner: int) -> None:
    """Lets the server finish the requests in flight."""
    assert process.stdin and process.stdout
    with contextlib.suppress(BrokenPipeError):
        if os.getpid() == owner:
            # Forks, such as the workers of a data loader, keep the pipe open. The shell also stops at a line.
            process.stdin.write(b"\n")
        process.stdin.close()
    # If it needs longer, it ends by itself.
    with contextlib.suppress(subprocess.TimeoutExpired):
        process.wait(_STOP_TIMEOUT_S)
    process.stdout.close()
    log.close()


def _warnings(stderr: str) -> list[str]:
    """The warnings on standard error, each a JSON document on a line. Its log can be there, too."""
    lines = (line for line in stderr.splitlines() if line.startswith('{"warning":'))
    warnings = (json.loads(line)["warning"] for line in lines)
    return [
        with_actions(warning["message"], [_wire.Action(**action) for action in warning.get("actions", ())])
        for warning in warnings
    ]


def _error(stderr: str) -> LineateError:
    """What the program said on standard error: a JSON document, after its log."""
    for line in reversed(stderr.splitlines()):
        try:
            return from_document(json.loads(line)["error"])
        except (ValueError, KeyError, TypeError):
            continue
    return UnavailableError(f"the program `lineate` ended unexpectedly: {stderr.strip()[-2000:]}")


def _environment() -> dict[str, str]:
    """The environment without settings that are meant for another server or client."""
    kept = {name: value for name, value in os.environ.items() if not name.startswith(_FOREIGN)}
    return kept | {"LINEATE_LOG": "warn", "LINEATE_PYTHON": sys.executable}
