"""Compares all rows of a source with those that are read back from the store, one range at a time.

Of the rows with the same key and event time, those with the latest created time count, as in a join.
"""

from __future__ import annotations

import hashlib
import heapq
from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from datetime import datetime
from typing import Any

import pyarrow as pa

from ...definitions import duration_us
from ...store import Store
from ..sources import fitted
from ..translation import Table, types_of
from .origin import Range
from .report import Subject
from .values import times_of, values_of

Key = tuple[Any, ...]
Event = tuple[Key, int]
"""A key, and an event time in microseconds."""

SAMPLED_EVENTS = 100
_MOST_EXPLAINED = 200_000
_BATCH_ROWS = 4096
_DELETED = b""
_NO_TIME = -(2**63)


@dataclass(slots=True)
class _Winner:
    """The rows of an event that rank highest."""

    rank: tuple[int, int]
    created_us: int | None
    digests: tuple[bytes, ...]
    """The distinct hashes of their features. Two are a tie."""
    versions: int = 1
    """All rows of the event."""


class RowCheck:
    """Checks the ranges of one view, and keeps what the comparison of answers needs."""

    def __init__(self, store: Store, table: Table, subject: Subject, seed: int) -> None:
        self._store, self._view, self._subject, self._seed = store, table.view, subject, seed
        self._keys = [table.columns[key] for key in table.keys]
        self._ttl_us = duration_us(table.view.ttl) if table.view.ttl else None
        self._covers: set[Event] = set()
        self._expiring: dict[Key, tuple[Event, int]] = {}
        """Covers that are the last row of their key so far, with the time at which the repeated row has expired."""
        self.sample: list[Event] = []
        self.explained: dict[Event, str] = {}
        """The events for which the answers may differ, with the kind of difference."""
        self.rows_per_key = 0
        """At least the number of events of the most frequent key."""

    def check(self, part: Range) -> None:
        """Counts each event that either system has in a range."""
        theirs = self._winners(fitted(part.rows, self._view).to_batches(_BATCH_ROWS), is_stored=False)
        self._add_to_sample(theirs)
        self.rows_per_key += max(Counter(key for key, _ in theirs).values(), default=0)
        ours = self._winners(self._history(part.start, part.end), is_stored=True)
        for event, wanted in theirs.items():
            self._count(event, *_result(wanted, ours.get(event)))
        self._check_extra(ours.keys() - theirs.keys(), ours, part)
        self._subject.facts["source_rows"] += part.rows.num_rows
        self._subject.ranges.append({"range": str(part), "feast": _summary(theirs), "lineate": _summary(ours)})

    def sample_before(self, end: datetime) -> None:
        """Takes the sample from the store, for a source that has no later rows."""
        newest = f' ORDER BY "{self._view.event_time}" DESC LIMIT {SAMPLED_EVENTS}'
        self._add_to_sample(self._winners(self._history(None, end, newest), is_stored=True))

    def _add_to_sample(self, events: Iterable[Event]) -> None:
        self.sample = heapq.nsmallest(SAMPLED_EVENTS, [*self.sample, *events], lambda one: _digest((self._seed, one)))

    def _count(self, event: Event, kind: str, detail: str) -> None:
        self._subject.checks["rows"].add(kind, detail)
        if kind in ("tie", "removed") and len(self.explained) < _MOST_EXPLAINED:
            self.explained[event] = kind

    def _check_extra(self, extra: set[Event], ours: dict[Event, _Winner], part: Range) -> None:
        """Counts the events that only the store has, and takes covers out of `ours`.

        A cover hides a row that the source has lost. It repeats the key's previous row, or is a deletion if there is
        none within the TTL.
        """
        keys = {key for key, _ in extra}
        standing = self._last_before(keys, part.start)
        keys.update(self._expiring)
        for event in sorted((event for event in ours if event[0] in keys), key=lambda event: event[1]):
            (key, time_us), row = event, ours[event]
            cover, expiry_us = self._expiring.pop(key, (event, time_us))
            if expiry_us < time_us:
                self._count(cover, "removed", "")
            if event not in extra:
                standing[key] = (time_us, row.rank, row.digests)
                continue
            since_us, _, digests = standing.get(key, (time_us, None, (_DELETED,)))
            expected = (_DELETED,) if self._ttl_us and time_us > since_us + self._ttl_us else digests
            is_deleted = row.digests == (_DELETED,)
            if not (set(row.digests) <= set(expected) and (is_deleted or row.versions > 1)):
                self._count(event, "different", "the source lacks a row of the store")
                continue
            del ours[event]
            if len(self._covers) < _MOST_EXPLAINED:
                self._covers.add(event)
            if self._ttl_us and not is_deleted:
                self._expiring[key] = (event, since_us + self._ttl_us + 1)
        if part.end is None:
            for cover, _ in self._expiring.values():
                self._count(cover, "removed", "")

    def _last_before(self, keys: set[Key], end: datetime | None) -> dict[Key, tuple[Any, ...]]:
        """The time, rank and digests of each key's last row that is no cover."""
        found: dict[Key, tuple[Any, ...]] = {}
        for batch in self._history(None, end) if keys and end else ():
            for (key, time_us), one in self._winners([batch], is_stored=True).items():
                if key in keys and (key, time_us) not in self._covers:
                    found[key] = max(found.get(key, ()), (time_us, one.rank, one.digests))
        return found

    def _history(self, start: datetime | None, end: datetime | None, rest: str = "") -> Iterator[pa.RecordBatch]:
        bounds = ((">=", start), ("<", end))
        where = " AND ".join(f"\"{self._view.event_time}\" {sign} '{at.isoformat()}'" for sign, at in bounds if at)
        query = f'SELECT * FROM "{self._view.name}__history" WHERE {where or "true"}{rest}'
        return self._store.sql(query).batches(rows=_BATCH_ROWS)

    def _winners(self, batches: Iterable[pa.RecordBatch], *, is_stored: bool) -> dict[Event, _Winner]:
        found: dict[Event, _Winner] = {}
        for event, row in (one for batch in batches for one in self._rows(batch, is_stored)):
            best = found.setdefault(event, row)
            if best is row:
                continue
            best.versions += 1
            if row.rank > best.rank:
                best.rank, best.created_us, best.digests = row.rank, row.created_us, row.digests
            elif row.rank == best.rank and row.digests[0] not in best.digests:
                best.digests += row.digests
        return found

    def _rows(self, batch: pa.RecordBatch, is_stored: bool) -> Iterator[tuple[Event, _Winner]]:
        view, types, count = self._view, types_of(self._view), batch.num_rows

        def column(name: str) -> pa.Array:
            in_source = getattr(view.features.get(name), "source", None) or view.sources.get(name, name)
            return batch[name if is_stored else in_source]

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
            yield event, _Winner(rank, created_us, (_DELETED if is_deleted else _digest(values),))


def _result(wanted: _Winner, found: _Winner | None) -> tuple[str, str]:
    if found is None:
        return "different", "the store lacks a row of the source"
    if not set(found.digests) <= set(wanted.digests):
        return "different", "a row has other values"
    # A correction can be stored with a later created time, so that it wins.
    is_raised = found.versions > 1 and found.rank > wanted.rank
    if wanted.created_us not in (None, found.created_us) and not is_raised:
        return "different", "a row has another created time"
    return "tie" if len(wanted.digests) > 1 else "equal", ""


def _summary(winners: dict[Event, _Winner]) -> dict[str, Any]:
    """The count, and a hash that does not depend on the order."""
    total = sum(int.from_bytes(_digest((event, sorted(one.digests))), "big") for event, one in winners.items())
    return {"rows": len(winners), "hash": f"{total % 2**128:032x}"}


def _digest(value: Any) -> bytes:
    return hashlib.blake2b(repr(value).encode(), digest_size=16).digest()
