"""The created times of streamed corrections in a view with a delay, where they are stored, copied or downloaded.

Such a correction counts from when it was made (`answers.is_late_change`). These rules keep it so, and let it win.
"""

from dataclasses import replace

from . import answers
from .answers import Point


def needs_its_time(view, row) -> bool:
    """Whether a new correction is stored with the present time, since it would lose to an earlier one without that."""
    if not answers.is_streamed_undated(view, row):
        return False
    same = _versions_of(view, row, answers.history(view))
    if _repeats_first_version(row, [one for one in same if one.commit < row.commit]):
        return False
    stated = [(one.commit, one.ordinal) for one in same if row.created < one.created <= row.commit]
    return any(one.commit < row.commit for one in same) and bool(stated) and max(stated) < (row.commit, row.ordinal)


def _repeats_first_version(row, stored: list) -> bool:
    """Whether a row equals a first version whose correction states a time. Copies count as neither."""
    written = [one for one in stored if one.original is None]
    first_commit = min((one.commit for one in stored), default=None)
    first = [one for one in written if (one.commit, one.created, one.deleted) == (first_commit, row.created, False)]
    is_repeat = any(all(one.values.get(name) == value for name, value in row.values.items()) for one in first)
    return is_repeat and not row.deleted and any(row.created < one.created <= row.commit for one in written)


def corrects_before_fill(view, source, row) -> bool:
    """Whether all rows that `view` has of an event were streamed to `source`, too, and are corrections there."""
    own = _versions_of(view, row, answers.history(view))
    earlier = _versions_of(view, row, answers.history(source))
    commits = {one.commit for one in own}
    if not own or not commits <= {one.commit for one in earlier}:
        return False
    if not all(answers.is_streamed_undated(view, one) and one.created < one.commit for one in own):
        return False
    winner = max(earlier, key=lambda one: (one.created, one.commit))
    return winner.commit in commits and any(one.commit < min(commits) for one in earlier)


def stated(view, row):
    """A row as a download or a migration has it. A late change states its commit, but overtakes no greater version."""
    present = Point(answers.NEWEST)
    if not answers.is_late_change(view, row, present):
        return row
    same = answers.visible(view, present, _versions_of(view, row, view.history.rows))
    times = [
        one.commit if answers.is_late_change(view, one, present) else one.created for one in same[same.index(row) :]
    ]
    return replace(row, created=max(row.created, min(times)))


def released_at(view, row, written: list, held: list) -> int:
    """The created time that a release gives a row. A correction gets its commit, unless it overtakes a later row so."""
    if not answers.is_streamed_undated(view, row):
        return row.created
    corrects = any(one.commit < row.commit for one in _versions_of(view, row, written + held))
    later = [one for one in _versions_of(view, row, held) if (one.commit, one.ordinal) > (row.commit, row.ordinal)]
    overtakes = any(one.created <= row.commit and not answers.is_streamed_undated(view, one) for one in later)
    return max(row.created, row.commit) if corrects and not overtakes else row.created


def _versions_of(view, row, rows: list) -> list:
    return [one for one in rows if answers.event_of(view.shape, one) == answers.event_of(view.shape, row)]
