"""Streams rows as numbered batches of a session. A batch that is sent again after a lost connection is written once."""

from __future__ import annotations

import queue
from collections import deque
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any

from . import _wire
from ._change import NEW_EPOCH, NEW_SESSION
from ._client import Client
from ._connection import Retry
from ._rows import batches, ipc_stream, is_row, is_rows, rows_to_arrow
from ._values import typed_lines
from .errors import InvalidError, LineateError, UnavailableError, lost_connection

_IN_FLIGHT = 16
_BATCH_ROWS = 10_000
_BATCH_BYTES = 8 * 1024 * 1024


@dataclass
class Pushed:
    """The result of a push."""

    rows: int = 0
    last_commit_us: int | None = None
    notices: list[Any] = field(default_factory=list)


@dataclass(frozen=True)
class Payload:
    """Encoded rows."""

    kind: str
    content: bytes
    rows: int


def payloads(data: Any) -> Iterator[Payload]:
    """The content of each batch."""
    if is_row(data):
        data = [data]
    if is_rows(data):
        for start in range(0, len(data), _BATCH_ROWS):
            rows = data[start : start + _BATCH_ROWS]
            yield Payload("ndjson", typed_lines(rows), len(rows))
        return
    for batch in batches(rows_to_arrow(data), _BATCH_ROWS):
        parts = -(-batch.nbytes // _BATCH_BYTES) or 1
        rows = -(-batch.num_rows // parts) or 1
        for start in range(0, batch.num_rows, rows):
            part = batch.slice(start, rows)
            yield Payload("arrow_ipc", ipc_stream(part), part.num_rows)


def _next(contents: Iterator[Payload]) -> Payload | None:
    """The next batch, if there is one."""
    try:
        return next(contents, None)
    except UnavailableError as error:
        # Rows from another server. A new attempt would find no more of them, and take that for their end.
        raise InvalidError(f"the rows cannot be read: {error}") from error


class Push:
    """One push. The session is returned only if every batch was answered, so its next number is certain."""

    def __init__(self, client: Client, opening: Any) -> None:
        self._client = client
        self._opening = opening
        self._session = client.sessions.borrow()
        self._may_replace_session = True
        self._retry = Retry(client.connection)
        self._unanswered: deque[Any] = deque()
        self._result = Pushed()
        self._sent_rows = 0

    def run(self, data: Any) -> Pushed:
        """Sends all rows and waits for all answers."""
        contents = payloads(data)
        is_complete = False
        while not is_complete:
            try:
                self._connect(contents)
                is_complete = True
            except LineateError as error:
                self._prepare_again(error)
        self._client.sessions.give_back(self._session)
        return self._result

    def _connect(self, contents: Iterator[Payload]) -> None:
        """Opens a stream, sends unanswered batches again, and then the others."""
        requests: queue.SimpleQueue[Any] = queue.SimpleQueue()
        session = _wire.Session(session_id=self._session.session_id, epoch=self._session.epoch)
        self._opening.session.CopyFrom(session)
        requests.put(_wire.PushRequest(open=self._opening))
        for batch in self._unanswered:
            requests.put(_wire.PushRequest(batch=batch))
        answers = self._client.connection.stream("Store.Push", iter(requests.get, None))
        has_more = True
        try:
            while True:
                while has_more and len(self._unanswered) < _IN_FLIGHT:
                    payload = _next(contents)
                    has_more = payload is not None
                    if payload:
                        requests.put(_wire.PushRequest(batch=self._numbered(payload)))
                if not has_more:
                    requests.put(None)
                answer = next(answers, None)
                if answer is not None:
                    self._answered(answer)
                elif has_more or self._unanswered:
                    raise lost_connection("it ended the push")
                else:
                    return
        finally:
            requests.put(None)

    def _numbered(self, payload: Payload) -> Any:
        batch = _wire.PushBatch(
            sequence=self._session.sequence,
            first_row=self._sent_rows + 1,
            fingerprint=self._client.sessions.fingerprint(payload.content),
            **{payload.kind: payload.content},
        )
        self._session.sequence += 1
        self._sent_rows += payload.rows
        self._unanswered.append(batch)
        return batch

    def _answered(self, answer: Any) -> None:
        self._unanswered.popleft()
        self._retry.succeeded()
        self._may_replace_session = False
        self._result.rows += answer.rows
        if answer.rows:
            self._result.last_commit_us = answer.commit_time_us
        for notice in answer.notices:
            known = next((known for known in self._result.notices if _is_same(known, notice)), None)
            if known is None:
                self._result.notices.append(notice)
            else:
                known.rows += notice.rows

    def _prepare_again(self, error: LineateError) -> None:
        """Replaces a session that was used before and is not valid any more, or waits."""
        if error._remedy in (NEW_SESSION, NEW_EPOCH) and self._may_replace_session:
            self._session = self._client.sessions.open()
            self._may_replace_session = False
            for batch in self._unanswered:
                batch.sequence = self._session.sequence
                self._session.sequence += 1
        else:
            self._may_replace_session = False
            self._retry.be_patient_if_refused(error)
            self._retry.wait_if_unavailable(error)


def _is_same(one: Any, other: Any) -> bool:
    """Whether two notices differ at most in their rows."""
    return all(getattr(one, name) == getattr(other, name) for name in ("code", "file", "column", "message"))
