"""Follows the rows of a write that replace earlier versions."""

from collections.abc import Iterator
from itertools import groupby

from . import answers, delays
from .comparisons import _query, expect, rows_of
from .model import View
from .session import Session


def follow(session: Session, name: str, commit: int) -> Iterator[str]:
    """Learns the created times that the server has taken from its clock, and yields the effects of a commit."""
    for view in session.model.histories(name):
        held = delays.ever_held(session.model, name)
        written = [row for row in view.history.rows if row.commit == commit]
        if dated := [row for row in written if delays.needs_its_time(view, row, held)]:
            files = [list(rows) for _, rows in groupby(dated, lambda row: row.is_of_file and row.message[0])]
            for rows, time in zip(files, _times_of_dating(session, view, commit, len(files)), strict=True):
                for row in rows:
                    row.created = row.known = time
            yield "won against a stated time"
    yield from _effects_of_versions(session.model.view(name), commit)


def _times_of_dating(session: Session, view: View, commit: int, count: int) -> list[int]:
    """The server reads its clock once for a push, and once for each file of a load."""
    stored = rows_of(_query(session, f'SELECT known_at, __commit_time FROM "{view.reference}__history"'))
    times = [row["known_at"] for row in stored if session.settled <= row["known_at"] <= row["__commit_time"] == commit]
    # The other corrections of the write show its commit, or the time just before a dated one.
    earlier = set(times) - {commit}
    times = sorted(time for time in earlier if time + 1 not in earlier)[-count:] or times[:1]
    expect("correction", f"how often {view.reference} has dated rows during a write", len(times), count)
    return times


def _effects_of_versions(view: View, commit: int) -> Iterator[str]:
    """Those of the rows of a commit that have replaced a version."""
    before = {
        answers.event_of(view.shape, row): row
        for row in answers.events(view, answers.Point(commit, snapshot=commit - 1))
    }
    for row in answers.versions(view, answers.Point(commit)):
        if row.commit == commit and (old := before.get(answers.event_of(view.shape, row))):
            if answers.is_late_change(view, row, answers.Point(commit)):
                yield "counted from its commit"
            if old.key("shop") not in (None, row.key("shop")):
                yield "moved to another shop"
            if old.created and not row.created and not view.shape.identity:
                yield "won without a created time"
