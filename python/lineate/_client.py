"""What every request needs: a connection, sessions for changes, and the project of names without one."""

from __future__ import annotations

import contextlib
import warnings
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any

from . import _wire
from ._change import Change, Sessions
from ._connection import Access, Connection, Retry
from ._progress import Progress
from ._upload import Source, Uploaded, holding_uploads, upload_patiently
from ._warnings import Line, by_cause
from .errors import InvalidError, LineateError, unexpected
from .files import FileOptions, _message


class DataWarning(UserWarning):
    """The call succeeded, but something needs your attention, such as a column that was left out or converted.

    The warnings of a call that have one cause are merged: the first in full, then `likewise` and the others.
    """

    code: str = ""
    """Why the server warns, such as `column_ignored`. Empty for a warning that has no code."""


class Client:
    """Sends requests. Safe to use from several threads."""

    def __init__(
        self,
        address: str,
        project: str | None,
        access: Access,
        timeout_s: float | None = None,
        address_now: Callable[[], str] | None = None,
    ) -> None:
        self.connection = Connection(address, access, project, timeout_s, address_now)
        self.sessions = Sessions(self.connection)
        self.project = project

    def __deepcopy__(self, memo: dict[int, Any]) -> Client:
        """A copy of some rows shares their connection, which cannot be copied."""
        return self

    def file_options(self, files: FileOptions | None) -> Any:
        """The options for a request. The server checks them now, so that a mistake shows before a long upload."""
        options = _message(files)
        if options is not None:
            self.connection.read("Store.CheckFileOptions", options)
        return options

    def past(self, past: str | None) -> str:
        """The `past` for a request."""
        if past not in (None, "keep", "restate"):
            raise InvalidError(f'`past` is "keep" or "restate", and not {past!r}')
        return past or ""

    def counts_from(self, counts_from: str | None) -> str:
        """The `counts_from` for a request."""
        if counts_from not in (None, "own_time", "arrival"):
            raise InvalidError(f'`counts_from` is "own_time" or "arrival", and not {counts_from!r}')
        return counts_from or ""

    def upload(self, source: Source, on_progress: Progress | None = None) -> Uploaded:
        """Uploads a file or rows for a later change."""
        return upload_patiently(self.connection, source, on_progress)

    @contextlib.contextmanager
    def uploads(self, sources: Sequence[Source], on_progress: Progress | None = None) -> Iterator[list[Uploaded]]:
        """Uploads the files of a load. If it fails or is interrupted, the server removes them."""
        if len(sources) == 1:
            # A single file is used as soon as it has arrived.
            yield [self.upload(sources[0], on_progress)]
            return
        with holding_uploads(self.connection, len(sources)) as hold:
            yield [upload_patiently(self.connection, source, on_progress, hold=hold) for source in sources]

    def change(
        self,
        method: str,
        request: Any,
        *,
        uploads: Iterable[Uploaded] = (),
        fill: Callable[[Any, list[Uploaded]], None] = lambda request, uploads: None,
        on_progress: Progress | None = None,
        attempts: int = Retry.PATIENT_ATTEMPTS,
        goes_on: Callable[[], bool] | None = None,
    ) -> Any:
        """Sends a change until its outcome is known. `fill` writes the uploads into the request.

        The request must name its uploads by their hashes before, because their ids differ between attempts.
        """
        sent = list(uploads)
        content = method.encode() + request.SerializeToString(deterministic=True)
        has_stream = _wire.METHODS[method].returns_stream
        timeout_s = None if has_stream else self.connection.timeout_s
        with Change(self.sessions, self.connection, content, attempts, timeout_s, goes_on) as change:
            while True:
                request.position.CopyFrom(change.position())
                fill(request, sent)
                try:
                    if has_stream:
                        return self.connection.follow(method, request, on_progress)
                    return self.connection.call(method, request, timeout_s=change.left_s)
                except LineateError as error:
                    change.again(error, sent)

    def reference(self, text: str) -> str:
        """A reference as the server is to read it: `[project/]name[@vN]`."""
        if not isinstance(text, str):
            raise unexpected(text, "a name")
        return f"{self.project}/{text}" if self.project and text and "/" not in text else text

    def node(self, text: str) -> str:
        """A node as the server is to read it: `KIND:[project/]name`. Hashes and agents are of no project."""
        kind, colon, name = text.partition(":")
        return f"{kind}:{self.reference(name)}" if colon and kind not in ("b3", "source", "agent") else text


def warn(notices: Iterable[Any], said: Iterable[str] = ()) -> None:
    """Shows notices as one warning for each cause, at the line of the caller outside of this package."""
    for line in by_cause([*map(Line, said), *map(Line.of, notices)]):
        warning = DataWarning(line.text)
        warning.code = line.code
        warnings.warn(warning, stacklevel=_level_of_caller())


def _level_of_caller() -> int:
    """The number of frames between `warn` and the first one outside of this package."""
    import sys

    frame, level = sys._getframe(1), 1
    package = __name__.partition(".")[0]
    while frame.f_back and frame.f_globals.get("__name__", "").partition(".")[0] == package:
        frame, level = frame.f_back, level + 1
    return level
