"""Requests of a job with many tasks. They wait much longer than those of a person, and go to other nodes meanwhile."""

from __future__ import annotations

import random
import time
from collections.abc import Callable, Sequence
from typing import Any

from . import _upload
from ._change import Change
from ._client import Client
from ._connection import Connection, Retry
from ._upload import Source, Uploaded
from .errors import InternalError, LineateError, NotLeaderError, UnavailableError

BUSY_S = 3600.0
"""How long a request waits for its turn."""
DOWN_S = 300.0
"""How long it waits while no node accepts requests."""
_FIRST_PAUSE_S = 0.1
_LONGEST_PAUSE_S = 8.0


def is_busy(error: LineateError) -> bool:
    """Whether a node has refused a request only because of other requests."""
    return error._code == "busy" or error._retry_after_s is not None


def _is_passing(error: LineateError) -> bool:
    return is_busy(error) or error._is_lost_connection or isinstance(error, UnavailableError | NotLeaderError)


class _Patience:
    """The pauses of one request. They are random, so that tasks that were refused together do not return together."""

    def __init__(self, down_s: float) -> None:
        self._down_s = down_s
        self._began_s = time.monotonic()
        self._down_since_s: float | None = None
        self._pause_s = _FIRST_PAUSE_S

    def wait(self, errors: Sequence[LineateError]) -> None:
        """Waits after some nodes have failed. Raises the error that says most if the time is over."""
        now_s = time.monotonic()
        busy = next(filter(is_busy, errors), None)
        self._down_since_s = None if busy else self._down_since_s or now_s
        if now_s - self._began_s >= BUSY_S or now_s - (self._down_since_s or now_s) >= self._down_s:
            error = busy or min(errors, key=lambda one: one._is_lost_connection)
            error._add(f"the request was repeated for {now_s - self._began_s:.0f} s")
            raise error
        time.sleep(random.uniform(0, self._pause_s))
        self._pause_s = min(2 * self._pause_s, _LONGEST_PAUSE_S)


def in_turn(connection: Connection, turn: int, preferred: Sequence[int] = ()) -> list[int]:
    """The positions of all addresses, the preferred ones first. Successive turns begin with different ones."""

    def rotated(nodes: Sequence[int]) -> list[int]:
        return [nodes[(turn + step) % len(nodes)] for step in range(len(nodes))]

    return rotated(preferred) + rotated([node for node in range(len(connection.addresses)) if node not in preferred])


def patiently[Result](attempt: Callable[[int], Result], nodes: Sequence[int], down_s: float = DOWN_S) -> Result:
    """Tries something that can be repeated on one node after the other, until one is neither busy nor unavailable."""
    patience = _Patience(down_s)
    while True:
        errors = []
        for node in nodes:
            try:
                return attempt(node)
            except LineateError as error:
                if not _is_passing(error):
                    raise
                errors.append(error)
        patience.wait(errors)


def when_not_busy[Result](attempt: Callable[[], Result]) -> Result:
    """Repeats an ordinary request while the server is busy. It has its own retries for all else."""
    patience = _Patience(DOWN_S)
    while True:
        try:
            return attempt()
        except LineateError as error:
            if not is_busy(error):
                raise
            patience.wait([error])


def read(connection: Connection, method: str, request: Any, down_s: float = DOWN_S) -> Any:
    """Sends a request with one answer that can be repeated."""

    def attempt(node: int) -> Any:
        return connection.call(method, request, timeout_s=connection.timeout_s, node=node)

    return patiently(attempt, in_turn(connection, connection.current), down_s)


def upload(connection: Connection, source: Source, turn: int = 0, hold: str = "") -> Uploaded:
    """Uploads something that can be read again."""

    def attempt(node: int) -> Uploaded:
        return _upload.upload(connection, source, lambda phase, done, total: None, hold, node)

    return patiently(attempt, in_turn(connection, turn))


class PatientChange:
    """A long change, which takes effect once however often it is sent."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self.may_have_taken_effect = False
        """Whether it was sent, and not refused for certain."""

    def send(
        self,
        method: str,
        request: Any,
        uploads: Sequence[Uploaded] = (),
        fill: Callable[[Any, list[Uploaded]], None] = lambda request, uploads: None,
    ) -> Any:
        """As `Client.change`."""
        connection, sent, patience = self._client.connection, list(uploads), _Patience(DOWN_S)
        content = method.encode() + request.SerializeToString(deterministic=True)
        with Change(self._client.sessions, connection, content, Retry.PATIENT_ATTEMPTS, None) as change:
            while True:
                node = connection.current
                try:
                    request.position.CopyFrom(change.position())
                    fill(request, sent)
                    self.may_have_taken_effect = True
                    return connection.follow(method, request, None, node=node)
                except LineateError as error:
                    is_unknown = isinstance(error, UnavailableError | InternalError) and not is_busy(error)
                    change.may_have_taken_effect |= is_unknown
                    self.may_have_taken_effect = change.may_have_taken_effect
                    if _is_passing(error):
                        connection.turn(node)
                        patience.wait([error])
                    else:
                        change.again(error, sent)
