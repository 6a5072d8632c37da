"""What the source of a view is doing, and what a retry has done."""

from __future__ import annotations

import time
from dataclasses import dataclass
from typing import Any

from . import _wire
from ._actions import with_actions
from ._client import Client
from ._connection import Retry
from ._progress import Progress
from .definitions import Duration, duration_us
from .errors import InvalidError, LineateError

_LONGEST_WAIT_US = 2**63
"""A request can state it, and no caller waits longer."""


@dataclass(frozen=True)
class SourceStatus:
    """The source of a view, as the leader knows it."""

    project: str
    view: str
    origin: str
    """What it reads, such as `topic payments of events`."""
    state: str
    """`following`, `retrying`, `paused` or `stopped`."""
    observed: bool
    """Whether the leader has reached it or failed to. If not, `following` is only what it should be doing."""
    position: str
    """How far it is committed, for people. Empty at first."""
    behind: int | None
    """The offsets, files or versions that are not committed yet, if that is known."""
    lag_seconds: float | None
    """The age of the newest moment up to which everything is committed, if that is known."""
    rejected: int
    """The messages and files that are in the view `VIEW_rejected` now."""
    error: str | None
    """Why it is retrying or stopped."""
    doubt: str | None
    """Why it may have missed rows, although it follows."""
    notices: list[str]
    """What was left out, renamed or converted lately, and what causes lag."""


@dataclass(frozen=True)
class RetriedMessages:
    """What became of the rejected messages and files of a source."""

    repaired: int
    """Those that are no longer rejected."""
    still_rejected: int


@dataclass(frozen=True)
class ReplayedSource:
    """What a replay has done, or would do."""

    load: str | None
    """Its load, such as `load:l7`, if anything was committed."""
    replaced: int
    """The rows that get other values, keys or times."""
    added: int
    """The rows that the newest version lacked."""
    returned: int
    """The withdrawn rows that count again."""
    unchanged: int
    """The rows that are as the source has them."""
    kept: int
    """The rows that stay, because the source no longer has them or they were not read again."""
    left_behind: int
    """The rows that only an earlier version of the view has."""
    unfit: int
    """The messages that do not fit the view or its rules. Their earlier rows stay."""
    removed: int
    """The rows whose messages `where` leaves out now."""
    skipped: int
    """The messages in a topic with updates or deletions whose rows were not found. They are not replayed."""
    notices: tuple[str, ...]
    """What the counts do not show."""
    rewrites: bool
    """Whether its load takes the place of earlier loads and pushes."""


def _replay(client: Client, request: Any, on_progress: Progress | None) -> ReplayedSource:
    report = client.connection.follow_again("Sources.Replay", request, on_progress, Retry.PATIENT_ATTEMPTS)
    if report.confirmation and not request.plan:
        confirmation = with_actions(report.confirmation, report.actions)
        raise InvalidError(f"{confirmation}; nothing was replayed, and `yes=True` confirms it")
    return ReplayedSource(
        load=report.load or None,
        replaced=report.replaced,
        added=report.added,
        returned=report.returned,
        unchanged=report.unchanged,
        kept=report.kept,
        left_behind=report.left_behind,
        unfit=report.unfit,
        removed=report.removed,
        skipped=report.skipped,
        notices=tuple(with_actions(notice, report.actions) for notice in report.notices),
        rewrites=report.rewrites,
    )


def _status_of(message: Any) -> SourceStatus:
    texts = {name: with_actions(getattr(message, name), message.actions) or None for name in ("error", "doubt")}
    return SourceStatus(
        project=message.project,
        view=message.view,
        origin=message.origin,
        state=message.state,
        observed=message.observed,
        position=message.position,
        behind=message.behind if message.HasField("behind") else None,
        lag_seconds=message.lag_us / 1e6 if message.HasField("lag_us") else None,
        rejected=message.rejected,
        notices=[with_actions(notice, message.actions) for notice in message.notices],
        **texts,
    )


def _wait(client: Client, view: str, timeout: float | Duration | None, on_progress: Progress | None) -> SourceStatus:
    limit_us, since_s = None if timeout is None else _limit_us(timeout), time.monotonic()
    retry = Retry(client.connection, Retry.PATIENT_ATTEMPTS)
    while True:
        # The next leader gets the time that is left.
        left_us = None if limit_us is None else max(limit_us - round((time.monotonic() - since_s) * 1e6), 0)
        request = _wire.WaitForSourceRequest(view=client.reference(view), timeout_us=left_us)
        try:
            return _status_of(client.connection.follow("Sources.Wait", request, on_progress))
        except LineateError as error:
            retry.wait_if_unavailable(error)


def _limit_us(timeout: float | Duration) -> int:
    if not isinstance(timeout, int | float):
        return min(duration_us(timeout), _LONGEST_WAIT_US)
    if not timeout >= 0:
        raise InvalidError(f"`timeout` is {timeout}; it is a number of seconds, or a duration such as `2m`")
    return round(min(timeout * 1e6, _LONGEST_WAIT_US))
