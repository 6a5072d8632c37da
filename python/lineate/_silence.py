"""Streams of answers that do not stay silent for ever.

While a server works without a result, it sends empty messages to clients that ask for them. So a longer silence means
that the answer is lost.
"""

from __future__ import annotations

import math
import threading
import time
from collections.abc import Callable
from typing import Any

from .errors import LineateError, TimedOutError, lost_connection

KEEP_ALIVE = "lineate-keep-alive"
"""Metadata of the request. That of the answer says after how many seconds the server sends an empty message."""
EMPTY = object()
"""An empty message."""
_BEGINNING_S = 310.0
"""How long the first answer may take. Servers give up a moment before."""
_MISSED = 4
"""How many empty messages in a row may be missing."""
_CHECK_S = 5.0
_UNKNOWN = "if the request was a change, it may still take effect"


def non_empty(read: Callable[[bytes], Any]) -> Callable[[bytes], Any]:
    """Reads the messages of a stream."""
    return lambda message: read(message) if message else EMPTY


class SilenceWatch:
    """Reads a stream. Another thread cancels it if the server is silent for too long."""

    def __init__(self, call: Any) -> None:
        self._call = call
        self._has_begun = False
        self._longest_s = _BEGINNING_S
        self._waits_since_s: float | None = None
        self._ended = threading.Event()
        self.silence: LineateError | None = None
        """Why the stream was cancelled, if it was."""
        threading.Thread(target=self._watch, name="lineate-silence", daemon=True).start()

    def next(self) -> Any:
        """The next message, or None at the end."""
        self._waits_since_s = time.monotonic()
        if not self._has_begun:
            pause_s = dict(self._call.initial_metadata() or ()).get(KEEP_ALIVE)
            self._longest_s = _MISSED * float(pause_s) if pause_s else math.inf
            self._has_begun, self._waits_since_s = True, time.monotonic()
        message = next(self._call, None)
        self._waits_since_s = None
        return message

    def end(self) -> None:
        """Ends the other thread."""
        self._ended.set()

    def _watch(self) -> None:
        while not self._ended.wait(_CHECK_S):
            since_s = self._waits_since_s
            if since_s is not None and time.monotonic() - since_s > self._longest_s:
                why = f"the server was silent for {self._longest_s:.0f} s"
                self.silence = lost_connection(why) if self._has_begun else TimedOutError(f"{why}; {_UNKNOWN}")
                self._call.cancel()
                return
