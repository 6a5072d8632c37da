"""Follows a push or a load in the model, with the times that the server has taken from its clock."""

from collections import Counter
from collections.abc import Iterator
from dataclasses import replace
from functools import cache, partial

from . import answers
from .comparisons import _query, expect, rows_of
from .dating import Dating
from .model import History, Row, View
from .session import Session

MILLISECOND_US = 1000


def write(
    session: Session, name: str, rows: list[Row], commit: int, *, restates: bool = False
) -> tuple[list[History], list[str]]:
    """Writes rows by the rule. Returns the histories that they are for, and the effects."""
    model, effects = session.model, []
    held = [row for view in model.histories(name) for row in view.history.held]
    has_unique_ids, is_file = model.rules[name].unique_ids, any(row.is_of_file for row in rows)

    def dating(view: View, table: str) -> Dating:
        sent = cache(partial(_time_of_sending, session, table, view.shape.known_name, commit))
        return Dating(view, held, commit, sent, restates, has_unique_ids, is_file, effects)

    is_dated = model.view(name).shape.is_dated and not session.is_earlier_release
    histories = model.write(name, rows, commit, dating if is_dated else None)
    for view in model.receivers(name) if is_dated and (has_unique_ids or model.view(name).shape.is_delayed) else []:
        _take_further_rows(session, view, commit)
    return histories, effects + list(effects_of_versions(model.view(name), commit))


def _take_further_rows(session: Session, view: View, commit: int) -> None:
    """The server may repeat a row at further times, or delete a moved event again. That must change no event."""
    exported = session.rows_of_commit(view, rows_of(session.store.history(view.reference).to_arrow()), commit)
    own = [row for row in view.history.rows if row.commit == commit]
    expected = Counter(map(_cells, own))
    further = []
    for row in exported:
        expected[_cells(row)] -= 1
        same = [one for one in own if (one.card, one.values) == (row.card, row.values)]
        if same and expected[_cells(row)] < 0:
            copy = replace(same[-1], time=row.time, created=row.created, deleted=row.deleted)
            further.append(view.stored(copy, commit, -1))

    def events(at: int) -> Counter:
        return Counter((row.card, row.time, str(row.values)) for row in answers.events(view, answers.Point(at)))

    times = {time for row in view.history.rows + further for time in (row.time, row.known)} if further else set()
    before = {time: events(time) for time in times}
    view.history.rows += further
    expect(
        "dating", f"the times at which {further} change events", [at for at in times if events(at) != before[at]], []
    )


def _cells(row: Row) -> tuple:
    return row.card, row.time, row.created, row.deleted, str(row.values)


def _time_of_sending(session: Session, table: str, column: str, commit: int, mark: int) -> int:
    """It is after earlier lookups, at most a millisecond after the commit, and past when the write returns."""
    stored = rows_of(_query(session, f'SELECT {column} AS created, __commit_time FROM "{table}__history"'))
    times = {row["created"] for row in stored if row["__commit_time"] == commit and row["created"]}
    latest = min(commit + MILLISECOND_US, session.now())
    marked = {time for time in times if session.settled < time <= latest and time % MILLISECOND_US == mark}
    expect("dating", f"the times of sending among {times} in {table}, for the commit {commit}", len(marked), 1)
    (time,) = marked
    session.name_time(f"sent{session.operation} to {table} with {mark}", time)
    return time


def effects_of_versions(view: View, commit: int) -> Iterator[str]:
    """Those of the rows of a commit that have replaced a version."""
    before = {
        answers.event_of(view.shape, row): row
        for row in answers.events(view, answers.Point(commit, snapshot=commit - 1))
    }
    for row in answers.versions(view, answers.Point(commit)):
        if row.commit == commit and (old := before.get(answers.event_of(view.shape, row))):
            if old.key("shop") not in (None, row.key("shop")):
                yield "moved to another shop"
            if old.created and not row.created and not view.shape.identity:
                yield "won without a created time"
