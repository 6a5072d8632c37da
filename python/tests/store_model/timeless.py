"""`tiers`, a table without times that has a row for each card (`docs/time.md#tables-without-times`).

Only its own service reads it. Erasures, restarts and restores reach it like the other views.
"""

import json
import warnings
from collections.abc import Iterator
from random import Random

import pyarrow as pa
import pyarrow.parquet as pq

from . import comparisons
from .comparisons import expect
from .definitions import CARDS
from .model import Model, Row
from .operations import operation
from .session import Session

BEGINNING_US = -2_208_988_800_000_000
"""The time of a first load: January 1, 1900."""
DEFINITIONS = {
    "project": "bank",
    "views": [{"name": "tiers", "entity": "card", "features": [{"name": "tier", "type": "int64"}]}],
    "services": [{"name": "tiered", "features": ["tiers.*"]}],
}


@operation(0, "counted for all labels", "counted from now", "left out an erased card")
class LoadTiers:
    """The tier of each card becomes the number of the operation."""

    cards: list[int]

    def run(self, session: Session) -> Iterator[str]:
        model = session.model
        kept = [card for card in self.cards if not model.is_erased({"card": card}, BEGINNING_US)]
        if not kept:
            return
        path = session.directory / f"{session.operation}.parquet"
        pq.write_table(_prepare(session, self.cards), path)
        with warnings.catch_warnings(record=True) as notices:
            warnings.simplefilter("always")
            session.store.ingest("tiers", path)
        is_first = not any("count from now on" in str(notice.message) for notice in notices)
        # If all rows were withdrawn or erased, it depends on their compaction.
        if _rows(model) or not model.tiers:
            expect("tiers", "whether a load is the first", is_first, not model.tiers)
        commit = session.report.commit_time_us
        _note(session, session.report.record, kept, BEGINNING_US if is_first else commit, commit)
        yield "counted for all labels" if is_first else "counted from now"
        if kept != self.cards:
            yield "left out an erased card"


@operation(0, "written", "brought an erased card back")
class PushTiers:
    cards: list[int]

    def run(self, session: Session) -> Iterator[str]:
        rows = _prepare(session, self.cards)
        if session.operation % 2:
            # The rows of a first load are read, edited and pushed back. The others state no time.
            read = {row.card for row in _rows(session.model) if row.time == BEGINNING_US}
            times = [BEGINNING_US if card in read else None for card in self.cards]
            rows = rows.append_column("event_time", pa.array(times, pa.timestamp("us", "UTC")))
        with warnings.catch_warnings():
            warnings.filterwarnings("ignore", "(?s).*count from now on")
            session.store.push("tiers", rows)
        now = session.now()
        _note(session, "", self.cards, now, now)
        is_back = any(session.model.is_erased({"card": card}, BEGINNING_US) for card in self.cards)
        yield "brought an erased card back" if is_back else "written"


@operation(0, "withdrawn")
class WithdrawTiers:
    """Withdraws the load of an operation."""

    operation: int

    def run(self, session: Session) -> Iterator[str]:
        record, rows = session.model.tiers.get(self.operation, ("", []))
        if record and rows:
            session.store.withdraw(record, yes=True)
            rows.clear()
            yield "withdrawn"


@operation(0, "compared")
class CompareTiers:
    """Compares lookups, and labels from around 1900 and after each write."""

    def run(self, session: Session) -> Iterator[str]:
        model, now = session.model, session.now()
        if not model.tiers:
            return
        found = session.store.get("tiered", [{"card": card} for card in CARDS]).to_arrow()
        expect("tiers", "lookups", found["tiers__tier"].to_pylist(), [_tier(model, card, now) for card in CARDS])
        times = sorted({BEGINNING_US - 1, BEGINNING_US, 0, now, *(row.commit for row in _rows(model))})
        labels = [{"card": card, "time": time} for card in CARDS for time in times]
        labels = [label for label in labels if not model.is_erased(label, label["time"])]
        joined = session.store.preview(comparisons._spine(labels), service="tiered", time="time", mode="event")
        wanted = [label | {"tiers__tier": _tier(model, **label)} for label in labels]
        comparisons.expect_rows("tiers", "a preview", comparisons.rows_of(joined.to_arrow()), wanted)
        yield "compared"


OF_TIMELESS = (LoadTiers, PushTiers, WithdrawTiers, CompareTiers)


def draw(session: Session, random: Random) -> Iterator[object]:
    """The operations of one step."""
    if session.model.tiers and random.random() < 0.3:
        yield WithdrawTiers(random.choice(list(session.model.tiers)))
    else:
        yield random.choice([LoadTiers, LoadTiers, PushTiers])(random.sample(CARDS, random.randint(1, 3)))
    yield CompareTiers()


def _prepare(session: Session, cards: list[int]) -> pa.Table:
    """Defines the view before its first write, and returns the rows to write."""
    if not session.model.tiers:
        session.store.apply(json.dumps(DEFINITIONS, indent=1), quiet=True)
    return pa.table({"card": cards, "tier": [session.operation] * len(cards)})


def _note(session: Session, record: str, cards: list[int], time: int, commit: int) -> None:
    rows = [Row(card, time, None, {"tier": session.operation}, commit=commit) for card in cards]
    session.model.tiers[session.operation] = (record, rows)


def _rows(model: Model) -> list[Row]:
    """The rows that count, in the order of their times."""
    written = [row for _, rows in model.tiers.values() for row in rows]
    return [row for row in written if not model.is_erased({"card": row.card}, row.commit)]


def _tier(model: Model, card: int, time: int) -> int | None:
    return next((row.values["tier"] for row in reversed(_rows(model)) if row.card == card and row.time <= time), None)
