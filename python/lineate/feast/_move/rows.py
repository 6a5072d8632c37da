"""Compares all rows of a source with those that are read back from the store, one range at a time.

Of the stored rows with the same key, event time and created time, the last one counts.
"""

from __future__ import annotations

import hashlib
import heapq
from collections import Counter
from collections.abc import Iterable, Iterator
from datetime import datetime
from typing import Any, NamedTuple

import pyarrow as pa

from ...store import Store
from ..sources import fitted, source_column, times_of
from ..translation import Table, types_of
from .origin import Range
from .report import Subject
from .values import values_of

Key = tuple[Any, ...]
Event = tuple[Key, int]
"""A key, and an event time in microseconds."""

SAMPLED_EVENTS = 100
_MOST_TIES = 200_000
_BATCH_ROWS = 4096
_NO_TIME = -(2**63)


class _Version(NamedTuple):
    """The last rows of an event with one created time. A join uses the greatest version."""

    rank: tuple[int, int]
    digests: tuple[bytes, ...]
    """The distinct hashes of their features. Two are a tie, and none is a deletion."""


_Versions = dict[int | None, _Version]
"""By their created times."""


class RowCheck:
    """Checks the ranges of one view, and keeps what the comparison of answers needs."""

    def __init__(self, store: Store, table: Table, subject: Subject, seed: int) -> None:
        self._store, self._view, self._subject, self._seed = store, table.view, subject, seed
        self._keys = [table.columns[key] for key in table.keys]
        self.sample: list[Event] = []
        self.ties: set[Event] = set()
        self.rows_per_key = 0
        """At least the number of events of the most frequent key."""

    def check(self, part: Range) -> None:
        """Counts each event that either system has in a range."""
        theirs = self._events(fitted(part.rows, self._view).to_batches(_BATCH_ROWS), is_stored=False)
        self._add_to_sample(theirs)
        self.rows_per_key += max(Counter(key for key, _ in theirs).values(), default=0)
        ours = self._events(self._history(part.start, part.end), is_stored=True)
        for event, wanted in theirs.items():
            kind, detail = _result(wanted, ours.get(event, {}))
            self._subject.checks["rows"].add(kind, detail)
            if kind == "tie" and len(self.ties) < _MOST_TIES:
                self.ties.add(event)
        self._check_extra(ours.keys() - theirs.keys(), ours, part)
        self._subject.facts["source_rows"] += part.rows.num_rows
        self._subject.ranges.append({"range": str(part), "feast": _summary(theirs), "lineate": _summary(ours)})

    def sample_before(self, end: datetime) -> None:
        """Takes the sample from the store, for a source that has no later rows."""
        newest = f' ORDER BY "{self._view.event_time}" DESC LIMIT {SAMPLED_EVENTS}'
        self._add_to_sample(self._events(self._history(None, end, newest), is_stored=True))

    def _add_to_sample(self, events: Iterable[Event]) -> None:
        self.sample = heapq.nsmallest(SAMPLED_EVENTS, [*self.sample, *events], lambda one: _digest((self._seed, one)))

    def _check_extra(self, extra: set[Event], ours: dict[Event, _Versions], part: Range) -> None:
        """Counts the events that only the store has. A deletion is no difference unless it hides an earlier row."""
        tally, deletions = self._subject.checks["rows"], {event for event in extra if not _standing(ours[event])}
        if extra - deletions:
            tally.add("different", "the source lacks a row of the store", len(extra - deletions))
        keys = {key for key, _ in deletions}
        with_row = self._with_row_before(keys, part.start)
        for event in sorted((event for event in ours if event[0] in keys), key=lambda event: event[1]):
            if event not in deletions:
                with_row.add(event[0])
            elif event[0] in with_row:
                tally.add("different", "a deletion in the store hides a row")

    def _with_row_before(self, keys: set[Key], end: datetime | None) -> set[Key]:
        """The keys whose last row before a time is no deletion."""
        last: dict[Key, tuple[int, _Version]] = {}
        for batch in self._history(None, end) if keys and end else ():
            for (key, time_us), _, row in self._rows(batch, is_stored=True):
                if key in keys and (key not in last or last[key] < (time_us, row)):
                    last[key] = (time_us, row)
        return {key for key, (_, row) in last.items() if row.digests}

    def _history(self, start: datetime | None, end: datetime | None, rest: str = "") -> Iterator[pa.RecordBatch]:
        bounds = ((">=", start), ("<", end))
        where = " AND ".join(f"\"{self._view.event_time}\" {sign} '{at.isoformat()}'" for sign, at in bounds if at)
        query = f'SELECT * FROM "{self._view.name}__history" WHERE {where or "true"}{rest}'
        return self._store.sql(query).batches(rows=_BATCH_ROWS)

    def _events(self, batches: Iterable[pa.RecordBatch], *, is_stored: bool) -> dict[Event, _Versions]:
        found: dict[Event, _Versions] = {}
        for event, created_us, row in (one for batch in batches for one in self._rows(batch, is_stored)):
            versions = found.setdefault(event, {})
            last = versions.setdefault(created_us, row)
            if row.rank > last.rank:
                versions[created_us] = row
            elif row.rank == last.rank and row.digests != last.digests:
                both = tuple({*last.digests, *row.digests}) if last.digests and row.digests else ()
                versions[created_us] = _Version(row.rank, both)
        return found

    def _rows(self, batch: pa.RecordBatch, is_stored: bool) -> Iterator[tuple[Event, int | None, _Version]]:
        view, types, count = self._view, types_of(self._view), batch.num_rows

        def column(name: str) -> pa.Array:
            return batch[name if is_stored else source_column(view, name)]

        def micros(name: str | None) -> list[Any]:
            return list(times_of(column(name)).cast(pa.int64()).to_pylist()) if name else [None] * count

        def tuples(names: list[str]) -> Iterable[tuple[Any, ...]]:
            return (
                zip(*(values_of(column(name), types[name]) for name in names), strict=True) if names else [()] * count
            )

        events = zip(tuples(self._keys), micros(view.event_time), strict=True)
        commits = micros("__commit_time") if is_stored else [_NO_TIME] * count
        deleted = batch["__deleted"].to_pylist() if is_stored else [False] * count
        rows = zip(events, micros(view.created_time), commits, deleted, tuples(sorted(view.features)), strict=True)
        for event, created_us, commit_us, is_deleted, values in rows:
            rank = (commit_us if created_us is None else created_us, commit_us)
            yield event, created_us, _Version(rank, () if is_deleted else (_digest(values),))


def _standing(versions: _Versions) -> set[int | None]:
    """The created times of the versions that are no deletions."""
    return {created_us for created_us, one in versions.items() if one.digests}


def _result(wanted: _Versions, found: _Versions) -> tuple[str, str]:
    if not found or not max(found.values()).digests:
        return "different", "the store lacks a row of the source"
    dated, standing = wanted.keys() - {None}, _standing(found)
    # A row without a created time gets one when it is copied, and is left out beside a row that has one.
    if not dated <= standing or len(standing - dated) > (None in wanted):
        return "different", "an event has other created times"
    pairs = [(max(wanted.values()), max(found.values())), *((wanted[one], found[one]) for one in dated)]
    if any(not set(ours.digests) <= set(theirs.digests) for theirs, ours in pairs):
        return "different", "a row has other values"
    return "tie" if len(max(wanted.values()).digests) > 1 else "equal", ""


def _summary(events: dict[Event, _Versions]) -> dict[str, Any]:
    """The count of the rows that joins use, and a hash that does not depend on their order."""
    winners = ((event, sorted(max(versions.values()).digests)) for event, versions in events.items())
    hashes = [int.from_bytes(_digest(one), "big") for one in winners if one[1]]
    return {"rows": len(hashes), "hash": f"{sum(hashes) % 2**128:032x}"}


def _digest(value: Any) -> bytes:
    return hashlib.blake2b(repr(value).encode(), digest_size=16).digest()
