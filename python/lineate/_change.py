"""Changes as numbered requests of a session, so that a change that is sent again after a lost answer takes effect once.

A session is an ordered stream, so each change borrows one for itself and returns it afterwards, even if it failed. The
next change continues the numbering. The server may still expect the previous number: that request may have been
rejected before it reached the log, or had nothing to do. Then the session is reopened, which starts its next epoch at
1.
"""

from __future__ import annotations

import hashlib
import os
import threading
from collections.abc import Callable
from dataclasses import dataclass
from types import TracebackType
from typing import Any

from . import _fork, _wire
from ._connection import Connection, Retry
from ._upload import Uploaded, upload_again
from .errors import LineateError, ResourceExhaustedError, UnavailableError

_IDLE_SESSIONS = 8
_FINGERPRINT_BYTES = 16
NEW_SESSION, NEW_EPOCH, UPLOAD = 1, 2, 3
"""The remedies of an error (`ErrorDetail.Remedy`)."""


@dataclass
class Session:
    """A session and its next request number."""

    session_id: int
    epoch: int
    sequence: int = 1


class Sessions:
    """The idle sessions of a client, and the secret of its fingerprints."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        self._secret = os.urandom(32)
        _fork.begin(self)

    def begin(self) -> None:
        """Starts without sessions. Those of another process continue there."""
        self._idle: list[Session] = []
        self._lock = threading.Lock()

    def fingerprint(self, content: bytes) -> bytes:
        """Identifies the content of a request, and reveals nothing about it, because it is keyed with a secret."""
        return hashlib.blake2b(content, key=self._secret, digest_size=_FINGERPRINT_BYTES).digest()

    def borrow(self) -> Session:
        """An idle session, or a new one."""
        with self._lock:
            if self._idle:
                return self._idle.pop()
        return self.open()

    def open(self, session_id: int | None = None) -> Session:
        """Opens a session, or starts the next epoch of one. Running this twice leaves an unused one, which the server
        removes."""
        request = _wire.OpenSessionRequest(session_id=session_id)
        opened = self._connection.read("Store.OpenSession", request)
        return Session(opened.session_id, opened.epoch)

    def give_back(self, session: Session) -> None:
        """Keeps a session for the next change."""
        with self._lock:
            if len(self._idle) < _IDLE_SESSIONS:
                self._idle.append(session)


class Change:
    """A change that is sent until its outcome is known."""

    def __init__(
        self,
        sessions: Sessions,
        connection: Connection,
        content: bytes,
        attempts: int,
        timeout_s: float | None,
        goes_on: Callable[[], bool] | None = None,
    ) -> None:
        self._sessions = sessions
        self._connection = connection
        self._fingerprint = sessions.fingerprint(content)
        self._session: Session | None = None
        self._retry = Retry(connection, attempts, timeout_s=timeout_s, goes_on=goes_on)
        self.may_have_taken_effect = False

    def __enter__(self) -> Change:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if self._session:
            self._session.sequence += 1
            self._sessions.give_back(self._session)

    @property
    def left_s(self) -> float | None:
        """The time that is left for it. None if it has a stream of answers, which can take any time."""
        return self._retry.left_s

    def position(self) -> Any:
        """The position to send it with: the same for each attempt, unless the session has to be replaced."""
        self._session = self._session or self._sessions.borrow()
        session = self._session
        return _wire.RequestPosition(
            session_id=session.session_id,
            epoch=session.epoch,
            sequence=session.sequence,
            fingerprint=self._fingerprint,
        )

    def again(self, error: LineateError, uploads: list[Uploaded]) -> None:
        """Prepares the next attempt: replaces a lost session or upload, or waits. Raises the error if that would not
        help."""
        if error._remedy == UPLOAD and uploads:
            self._retry.count(error)
            upload_again(self._connection, uploads, Retry(self._connection, Retry.PATIENT_ATTEMPTS))
            self._retry.restart_clock()
        elif error._remedy == NEW_EPOCH:
            self._retry.count(error)
            self._session = self._sessions.open(self._session.session_id if self._session else None)
            self.may_have_taken_effect = False
        elif error._remedy == NEW_SESSION:
            self._session = None
            if self.may_have_taken_effect:
                raise error
            self._retry.count(error)
            self._session = self._sessions.open()
        else:
            # If an earlier attempt may have taken effect, a full server does not tell whether it did.
            may_pass = isinstance(error, ResourceExhaustedError) and self.may_have_taken_effect
            if not (isinstance(error, UnavailableError) or may_pass):
                raise error
            self.may_have_taken_effect = True
            self._retry.wait(error)
