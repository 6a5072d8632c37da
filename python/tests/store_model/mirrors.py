"""A mirrored folder: the view gets what the files have, only differences are written, and earlier labels see no change.

The model takes over the rows of each comparison, and checks these promises.
"""

from collections.abc import Iterator
from dataclasses import replace
from math import inf
from random import Random

from . import answers
from .answers import Point
from .comparisons import Difference, _query, expect, rows_of
from .definitions import CARDS
from .model import Model, Row, View
from .operations import _brief, _draw_rows, _now, operation
from .session import Session
from .watched_files import WAIT_S, WriteFile, new_loads, rows_in_files


@operation(8, "inserted", "updated", "deleted", "held", "wrote nothing")
class MirrorFile:
    """Adds or rewrites a file."""

    name: str
    rows: list[dict]

    @classmethod
    def draw(cls, session: Session, random: Random) -> "MirrorFile":
        name = random.choice("abc")
        file = session.files.get(f"x/{name}.parquet")
        rows = [session.cells(row) for row in file.rows] if file else []
        if not rows or random.random() < 0.8:
            rows = [row | random.choice([{}, {}, {"amount": random.randrange(80)}]) for row in rows]
            rows = [row for row in rows if random.random() < 0.7]
            rows += map(cls.fitting, _draw_rows(session, random, session.model.watch.view))
        return cls(name, list(map(_brief, rows)))

    @staticmethod
    def fitting(cells: dict) -> dict:
        """A row that has an id, is from before the run, and is rejected by no rule."""
        times = {name: min(cells[name], 0) for name in ("time", "created") if isinstance(cells.get(name), int)}
        amount = cells.get("amount") and min(cells["amount"], 89)
        return {"pid": "a"} | cells | {"time": 0, "created": None, "deleted": None, "amount": amount} | times

    def run(self, session: Session) -> Iterator[str]:
        WriteFile(self.name, self.rows, _now(session)).write(session)
        yield from ()


@operation(2, "deleted", "updated")
class DeleteFile:
    """The last file stays, since an empty folder is taken for a missing mount."""

    path: str

    @classmethod
    def draw(cls, session: Session, random: Random) -> "DeleteFile | None":
        return cls(random.choice(sorted(session.files))) if len(session.files) > 1 else None

    def run(self, session: Session) -> Iterator[str]:
        if len(session.files) > 1 and session.files.pop(self.path, None):
            (session.lake / self.path).unlink()
        yield from ()


OF_MIRRORS = (MirrorFile, DeleteFile)


def follow(session: Session) -> Iterator[str]:
    """Follows every operation, since a new version of the view is compared, too."""
    model = session.model
    watch = model.watch
    if not (watch and watch.changes == "mirror" and session.files) or watch.is_paused:
        return
    files = {path: file.operation for path, file in session.files.items()}
    is_whole = watch.compared is not model.view(watch.view) or not watch.read.items() <= files.items()
    if watch.compared and watch.compared.history is not model.view(watch.view).history:
        # Otherwise, an empty version waits for a fill.
        session.store.resume_source(watch.view, accept_gap=True)
    if is_whole or files != watch.read:
        session.store.wait_for_source(watch.view, timeout=WAIT_S)
        yield from _take_comparison(session)
        for view in model.receivers(watch.view):
            # Files that were only added need not undo a withdrawal.
            added = {number for path, number in files.items() if is_whole or path not in watch.read}
            _check_rows(session, view, added)
            if is_whole:
                _check_nothing_else(session, view)
    watch.read = files
    watch.compared = model.view(watch.view)
    watch.unchanged_until = session.now()


def _folder(session: Session, view: View) -> dict[tuple, Row]:
    """The row that counts for each event: that with the latest created time, and then the last one."""
    rows = rows_in_files(session, view, with_erased=bool(view.shape.identity))
    last = {answers.event_of(view.shape, row): row for row in sorted(rows, key=lambda row: row.created or inf)}
    # An erased version takes its event with it, unless a rule would hold it.
    staying = {row.message for row in rows_in_files(session, view)}
    hold_from = session.model.rules[view.name].hold_from
    staying |= {row.message for row in rows if row.values["amount"] is not None and row.values["amount"] >= hold_from}
    return {event: row for event, row in last.items() if row.message in staying}


def _take_comparison(session: Session) -> Iterator[str]:
    model = session.model
    name = model.watch.view
    loads = new_loads(session)
    if not loads:
        yield "wrote nothing"
        return
    expect("mirror", "the commits of a comparison", len(loads), 1)
    ((commit, record),) = loads.items()
    histories = []
    for view in model.receivers(name):
        folder = _folder(session, view)
        stored = _versions(view)
        for row in session.rows_of_commit(view, rows_of(session.store.history(view.reference).to_arrow()), commit):
            event = answers.event_of(view.shape, row)
            expect("mirror", f"the verdict on {row}", "written", model.verdict(name, row))
            if event in stored:
                _check_change(model, view, stored[event], row, folder.get(event))
            message = folder[event].message if event in folder and folder[event].values == _values(view, row) else None
            # A replay need not reach the versions that another row has replaced.
            for old in view.history.rows:
                if answers.event_of(view.shape, old) == event and old.message != message:
                    old.message = None
            view.history.rows.append(replace(row, is_streamed=True, message=message))
            histories.append(view.history)
            yield "deleted" if row.deleted else "updated" if event in stored else "inserted"
    newest = model.view(name)
    held = rows_of(_query(session, f"SELECT * FROM {name}_held__history WHERE NOT __deleted"))
    for row in session.rows_of_commit(newest, held, commit):
        expect("mirror", f"the verdict on {row}", "held", model.verdict(name, row))
        newest.history.held.append(replace(row, is_streamed=True))
        histories.append(newest.history)
        yield "held"
    if not histories:
        # A load without rows only records that a file has new bytes.
        yield "wrote nothing"
        return
    session.wrote("file", name, commit, record, list(dict.fromkeys(histories)))
    session.changed_at(commit)


def _check_change(model: Model, view: View, old: Row, new: Row, in_file: Row | None) -> None:
    if _values(view, old) == _values(view, new):
        raise Difference("mirror", old, "written again", "unchanged")
    has_advanced = in_file and in_file.created == new.created and new.known > old.known
    if view.shape.is_dated and not has_advanced and new.known < model.watch.unchanged_until:
        raise Difference("mirrored past", new, f"known at {new.known}", f"made after {model.watch.unchanged_until}")


def _check_rows(session: Session, view: View, operations: set[int]) -> None:
    """The view has the rows from the files of some operations."""
    stored = _versions(view)
    for event, row in _folder(session, view).items():
        if row.message[0] in operations and session.model.verdict(view.name, row) == "written":
            expect("mirror", f"{view.reference}, {event}", _values(view, stored.get(event)), row.values)


def _check_nothing_else(session: Session, view: View) -> None:
    """No other event counts. Without an identity, no other row is the latest one of its key."""
    folder = _folder(session, view)
    now = Point(session.now(), "event")
    if view.shape.identity:
        further = [row for row in answers.events(view, now) if answers.event_of(view.shape, row) not in folder]
        expect("mirror", f"the events that only {view.reference} has", further, [])
        return
    for card in CARDS:
        latest = max((row for row in folder.values() if row.card == card), key=lambda row: row.time, default=None)
        found = _values(view, answers.winner(view, card, now))
        is_held = latest and session.model.verdict(view.name, latest) == "held"
        has_ended = latest and not found and answers.has_expired(view, latest, now)
        if not is_held and not has_ended:
            expect("mirror", f"card {card} in {view.reference}", found, _values(view, latest))


def _versions(view: View) -> dict[tuple, Row]:
    return {answers.event_of(view.shape, row): row for row in answers.versions(view, Point(inf, "event"))}


def _values(view: View, row: Row | None) -> dict | None:
    return {name: row.values.get(name) for name in view.shape.features()} if row and not row.deleted else None
