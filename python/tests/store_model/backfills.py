"""`fill --values` for events: at every time, the named events have their value, and all else is as before.

Which rows the server copies for this is its own choice. So the model takes over the copies, and checks that promise.
"""

from collections import Counter
from collections.abc import Iterator
from dataclasses import replace
from itertools import product
from random import Random

import lineate

from . import answers
from .answers import Point
from .comparisons import Difference, expect, rows_of
from .definitions import CARDS
from .model import Model, Row, View
from .operations import ChangeSchema, _brief, operation
from .session import Session


@operation(0, "filled")
class FillEvents:
    """Sets `extra` in some events of `pay`. It adds that feature if the view lacks it."""

    rows: list[dict]

    @classmethod
    def draw(cls, session: Session, random: Random) -> "FillEvents | None":
        view = session.model.view("pay")
        rows = answers.history(view)
        if session.is_earlier_release or session.model.is_mirrored("pay") or not rows:
            return None
        # One event can refuse the whole file, so such events are rare.
        if random.random() < 0.8:
            rows = [row for row in rows if not _refusals(session.model, row)] or rows
        named = [
            {name: session.cells(row)[name] for name in ("card", "time", "pid")} for row in random.choices(rows, k=5)
        ]
        return cls([_brief(cells | {"extra": random.choice([0.5, 8.0, 9.5])}) for cells in named])

    def run(self, session: Session) -> Iterator[str]:
        model = session.model
        yield from ChangeSchema("pay", "added").run(session)
        view = model.view("pay")
        rows = [session.row("pay", cells) for cells in self.rows]
        if view.shape.identity == "time":
            # Without ids, a copy that breaks a rule is held, which the model does not follow.
            rows = [row for row in rows if "rule" not in _refusals(model, row)]
        if not (view.shape.has_extra and rows):
            return
        ids = ["pid"] if view.shape.identity == "id" else []
        try:
            changed = session.store.fill(
                "pay", values=session.table("pay", rows).select(["card", "time", *ids, "extra"])
            )
        except lineate.InvalidError as error:
            if not any(words in str(error) for row in rows for words in _refusals(model, row)):
                raise
            yield "refused"
            return
        expect("backfill", "whether the events have an identity", True, view.shape.identity != "row")

        before = replace(view, history=replace(view.history, rows=list(view.history.rows)))
        if changed:
            commit = session.report.commit_time_us
            session.wrote("fill", "pay", commit, session.report.record, [view.history])
            session.changed_at(commit)
            view.history.rows += _copies(session, view, commit)
            yield "filled"
        values = {answers.event_of(view.shape, row): row.values["extra"] for row in rows}
        times = {time for row in view.history.rows for time in (row.time, max(row.time, row.known), row.commit)}
        for time, mode in product(sorted(times), ("default", "event")):
            point = Point(time, mode)
            found = _content(view, point, {})
            wanted = _content(before, point, values)
            expect("backfill", point, list(found - wanted), list(wanted - found))


def _refusals(model: Model, named: Row) -> set[str]:
    """Words of the errors that a value for an event may cause."""
    view = model.view("pay")
    tied = [row for row in answers.history(view) if (row.card, row.time) == (named.card, named.time)]
    same = [row for row in tied if answers.event_of(view.shape, row) == answers.event_of(view.shape, named)]
    causes = {
        "without ids": view.shape.identity == "row",
        "lacks an id": view.shape.identity == "id" and any(row.values["pid"] is None for row in tied),
        "was corrected": len({row.values.get("extra") for row in same} - {None}) > 1,
        "rule": any(model.verdict("pay", row) in ("held", "rejected") for row in tied),
    }
    return {words for words, applies in causes.items() if applies}


def _copies(session: Session, view: View, commit: int) -> list[Row]:
    """The rows of a commit in the server. Each must repeat a version that counts, but for `extra`."""
    exported = rows_of(session.store.history(view.reference).to_arrow())
    copies = []
    for copy in session.rows_of_commit(view, exported, commit):
        known = answers.visible(view, Point(max(copy.time, copy.created or commit)), view.history.rows)
        originals = [row for row in known if _other_cells(row) == _other_cells(copy)]
        if not originals:
            raise Difference("backfill", "a copy", copy, "no such version was known at its created time")
        copies.append(replace(copy, original=originals[-1], is_filled=True))
    return copies


def _other_cells(row: Row) -> tuple:
    return row.card, row.time, row.deleted, row.values["pid"], row.values["shop"], row.values["amount"]


def _content(view: View, point: Point, values: dict) -> Counter:
    """The events and the latest row of each card at a point, if some events had other values of `extra`."""
    rows = [("event", row) for row in answers.events(view, point)]
    rows += [("latest", row) for card in CARDS if (row := answers.winner(view, card, point)) and not row.deleted]
    return Counter(
        (role, *_other_cells(row), values.get(answers.event_of(view.shape, row), row.values.get("extra")))
        for role, row in rows
    )
