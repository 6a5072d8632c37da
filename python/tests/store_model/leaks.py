"""`dataset leaks` and `accept`. A report always answers and changes nothing, and its facts follow from the rows."""

import json
from collections.abc import Iterator
from random import Random

import lineate

from . import answers
from .answers import ABSENT, EXPIRED, Point
from .comparisons import expect, expect_refusal, present_lookups
from .definitions import document
from .model import Row, SetInParts, TrainingSet, View
from .operations import _aged, operation
from .session import Session

KINDS = ("later_time", "open_period", "restated", "missing_refresh", "tells_label", "shared_split")


@operation(0, "found nothing", "found a restated value", "refused")
class SearchLeaks:
    """Searches the training set that is `age` sets before the newest one. Its first column serves as the label."""

    age: int

    @classmethod
    def draw(cls, session: Session, random: Random) -> "SearchLeaks":
        return cls(random.randrange(random.choice([4, 4, 20])))

    def run(self, session: Session) -> Iterator[str]:
        if not (stored := _aged(session.model.training_sets, self.age)):
            return
        searched = stored.sample if isinstance(stored, SetInParts) else stored
        if searched.is_removed:
            with expect_refusal("leaks", searched):
                session.store.dataset(stored.name).leaks()
            yield "refused"
            return

        before = _recorded(session)
        report = _report(session, stored)
        expect("leaks", "what the store has", _recorded(session), before)
        findings = report.findings + report.accepted
        if stored.mode == "served":
            expect("leaks", "the findings of mode served", {one.kind for one in findings} & set(KINDS[:4]), set())
        if stored.has_stored_rows() and "limits" in stored.views():
            view = stored.service.views["limits"]
            column = f"limits__{view.shape.amount_name}"
            is_named = any((one.kind, one.feature) == ("restated", column) for one in findings)
            if _has_restated_amount(stored, view):
                expect("leaks", f"whether {column} of {stored.name} is restated", is_named, True)
                yield "found a restated value"
            if any(view.history.is_thinned for view in stored.read_views()) and not stored.is_repeatable():
                expect("leaks", "whether it lists the retention", "retention" in str(report.not_checked), True)
        yield from ["found nothing"] * (not findings)


@operation(0, "accepted")
class AcceptLeaks:
    """Lets each service accept every kind, and takes that back. No version and no value may change."""

    def run(self, session: Session) -> Iterator[str]:
        model = session.model
        stored = next((one for one in reversed(model.training_sets) if one.has_stored_rows()), None)
        open_before, names = stored and _report(session, stored).findings, _names(session)
        definitions = document(model.shapes(), model.shapes(), model.rules, model.profile_table, session.setup.source)
        for service in definitions["services"]:
            service["accept"] = [{"kind": kind, "why": "it is a test"} for kind in KINDS]
        path = session.directory / "accepting.yaml"
        path.write_text(json.dumps(definitions))
        session.store.apply(path, quiet=True)
        expect("accept", "the versions", _names(session), names)
        present_lookups(session)
        if open_before:
            report = _report(session, stored)
            expect("accept", "the open findings", report.findings, [])
            lost = {(one.kind, one.feature) for one in open_before} - {
                (one.kind, one.feature) for one in report.accepted
            }
            expect("accept", "the findings that it does not list", lost, set())
        session.define(model.shapes(), model.shapes())
        if open_before:
            expect("accept", "the findings after it is taken back", _report(session, stored).findings, open_before)
            yield "accepted"


OF_LEAKS = (SearchLeaks, AcceptLeaks)
"""They change no rows. A fixed sequence has their effects."""


def draw(session: Session, random: Random) -> Iterator[object]:
    if not session.is_earlier_release:
        yield SearchLeaks.draw(session, random)
        yield from [AcceptLeaks()] * (random.random() < 0.15)


def _report(session: Session, stored: TrainingSet) -> lineate.LeakReport:
    found = session.store.dataset(stored.name)
    return found.leaks(label=found._message.columns[0].name)


def _names(session: Session) -> list[str]:
    return session.store.views() + session.store.services() + session.store.datasets()


def _recorded(session: Session) -> tuple:
    return _names(session), session.store.sql("SELECT record FROM system.loads ORDER BY 1").to_arrow().to_pylist()


def _has_restated_amount(stored: TrainingSet, view: View) -> bool:
    """Whether a label has read a row that was committed after it, and whose first write with the same times differs."""
    rows = answers.history(view, stored.snapshot)

    def times(row: Row) -> tuple:
        return row.card, row.time, row.created

    def is_restated(label: dict) -> bool:
        read = answers.latest(view, label["card"], Point(label["time"], stored.mode, stored.snapshot))
        if read in (ABSENT, EXPIRED) or read.commit <= label["time"]:
            return False
        earlier = [row for row in rows if times(row) == times(read) and row.commit < read.commit]
        return bool(earlier) and all(
            not row.deleted and row.values["amount"] != read.values["amount"] for row in earlier
        )

    return any(map(is_restated, stored.rows))
