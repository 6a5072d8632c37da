"""From when each row of a write counts, by the rule in `docs/time.md`, and which rows the store adds for that."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import takewhile
from math import inf

from . import answers
from .definitions import DAY_US
from .model import Row, View

DATED_MARK, DELAY_MARK = 7, 6
"""The microseconds in which the store's time ends, if it stands for a stated time or for the delay."""
MARKS = (DATED_MARK, DELAY_MARK)


@dataclass(frozen=True)
class Version:
    """A written or held row, as a later row is compared with it."""

    time: int
    known: int
    values: dict | None
    mark: int | None
    """Set if the row has not stated the time `known`."""
    is_held: bool = False


@dataclass
class Dating:
    """One write to one version of a view."""

    view: View
    held: list[Row]
    """All rows that rules have held for the view, even if they were discarded since."""
    commit: int
    sent: Callable[[int], int]
    """Returns the time with a mark at which the write was sent."""
    restates: bool
    has_unique_ids: bool
    is_file: bool
    effects: list[str] = field(default_factory=list)

    def stored(self, rows: list[Row]) -> list[Row]:
        """The rows that the store keeps for those of the write, in their order."""
        if any(row.is_live for row in rows):
            return self._arriving(rows)
        events: dict[tuple, list[Row]] = {}
        for row in rows:
            events.setdefault(self._name(row), []).append(row)
        stored = []
        for of_event in events.values():
            versions = self._versions(of_event[0]) or self._left_behind(of_event, rows)
            stated = self._stated_times(of_event, versions)
            times = sorted(set(stated.values()))
            last = [row for row in of_event if stated[row] == times[-1]][-1]
            for time, next_stated in zip(times, [*times[1:], None], strict=True):
                stored += self._take_tied([row for row in of_event if stated[row] == time], versions, next_stated, last)
        return sorted(stored, key=lambda row: row.ordinal)

    def _arriving(self, rows: list[Row]) -> list[Row]:
        """Live rows get no time. One is left out if a version of its event has stated a later one."""
        if not self.view.shape.has_stated_column:
            return rows
        stored = answers.history(self.view)

        def is_old(row: Row) -> bool:
            times = [one.stated or one.known for one in stored if self._name(one) == self._name(row)]
            times += [one.stated for one in rows if one.stated and self._name(one) == self._name(row)]
            return bool(row.stated) and max(times) > row.stated

        kept = [row for row in rows if not is_old(row)]
        self.effects += ["left out"] * (len(rows) - len(kept)) + ["arrived"] * len(kept)
        return kept

    def stored_as_held(self, held: list[Row], passed: list[Row]) -> list[Row]:
        """The same for the held rows of the write. Among them, a deletion stands for a row that overwrites one."""
        overwriting = [one for one in passed if any(answers.overwrites(self.view.shape, one, row) for row in held)]
        rows = sorted(held + [replace(one, deleted=True) for one in overwriting], key=lambda row: row.ordinal)
        # The rows that pass count as versions, too. Only the time of the held ones matters here.
        ordinals = {row.ordinal for row in held}
        of_held = [row for row in passed if self._name(row) in map(self._name, held)]
        stored = [row for row in self.stored(of_held + rows) if row.ordinal in ordinals and not row.deleted]
        return self._after_passing_changes(stored, held, of_held)

    def _after_passing_changes(self, stored: list[Row], held: list[Row], passed: list[Row]) -> list[Row]:
        """The passing rows are dated alone. A held row that states a later time must not lose to one that is dated."""
        # The held rows show the time of sending only if one of them gets it, so it is not asked for yet.
        next_millisecond = self.commit - self.commit % 1000 + 1000
        alone = replace(self, sent=lambda mark: next_millisecond + mark, effects=[]).stored(passed)
        dated = {row.ordinal for row in alone if row.created == next_millisecond + DATED_MARK}
        changes = {self._name(row): row.created for row in passed if row.ordinal in dated}

        def repeated(row: Row) -> list[Row]:
            own = next(one for one in held if one.ordinal == row.ordinal)
            is_later = own.created and own.created > changes.get(self._name(own), inf)
            return [row, self._at(row, self.sent(DATED_MARK))] if is_later and row.created < self.commit else [row]

        return [one for row in stored for one in repeated(row)]

    # What a row is compared with.

    def _name(self, row: Row) -> tuple:
        event = answers.event_of(self.view.shape, row)
        return (row.card, row.values["pid"], "at any time") if self.has_unique_ids and event != row.place else event

    def _values(self, row: Row) -> dict | None:
        return None if row.deleted else {name: row.values.get(name) for name in self.view.shape.features()}

    def _has_delay(self, row: Row) -> bool:
        return self.view.shape.is_delayed and row.created == self.view.shape.delayed(row.time)

    def _stated_times(self, rows: list[Row], versions: list[Version]) -> dict[Row, float]:
        """A row with the delay comes first, unless it ends the write with new values for a stored event."""
        stated = {row: -inf if self._has_delay(row) else row.created or inf for row in rows}
        is_change = versions and not any(self._equals(rows[-1], one) for one in versions)
        if is_change and not self.restates and self._has_delay(rows[-1]) and not all(map(self._has_delay, rows)):
            stated[rows[-1]] = inf
        return stated

    def _mark(self, time: int | None) -> int | None:
        marks = MARKS if self.view.shape.is_delayed else (DATED_MARK,)
        return time % 1000 if time and time % 1000 in marks and time > self.commit - DAY_US else None

    def _versions(self, row: Row) -> list[Version]:
        """Those of the event of a row, in the order in which they count."""
        rows = [one for one in self.held + self.view.history.rows if self._name(one) == self._name(row)]
        first = min(rows, key=lambda one: (one.commit, one.ordinal), default=None)
        versions = []
        for one in sorted(rows, key=lambda one: (one not in self.held, one.commit, one.ordinal)):
            is_held = one in self.held
            if one.withdrawn < inf or (is_held and one.deleted):
                continue
            known = one.created or one.commit
            mark = DELAY_MARK if self._has_delay(one) else None if one is first else self._mark(one.created)
            versions.append(Version(one.time, known, self._values(one), mark, is_held))
        return sorted(versions, key=lambda version: version.known)

    def _left_behind(self, of_event: list[Row], rows: list[Row]) -> list[Version]:
        """If the write deletes an event with the same key and id, a row for a new event time is a change of that."""
        row = of_event[0]
        if self.restates or self.view.shape.identity != "id" or all(one.deleted for one in of_event):
            return []
        same = [one for one in rows if one.deleted and (one.card, one.values["pid"]) == (row.card, row.values["pid"])]
        left = [last.known for one in same for last in self._versions(one)[-1:] if last.values]
        return [Version(row.time, max(left), None, DATED_MARK)] if left else []

    def _equals(self, row: Row, version: Version) -> bool:
        return self._values(row) == version.values and (row.deleted or row.time == version.time)

    # The rule.

    def _decide(self, row: Row, rivals: list[Version]) -> tuple[str, int | None]:
        """Returns `own`, `repeated`, `old` or `dated`, and the time from which the row counts, if it ever does."""
        own, has_delay = row.created, self._has_delay(row)
        if not own or not rivals:
            return "own", own or self.commit
        times = {one.known for one in rivals}
        if self._mark(own) and not has_delay and own not in times:
            own += DATED_MARK + 1 - own % 1000
        is_new_time = own > max(times) or (own not in times and any(one.mark != DATED_MARK for one in rivals))
        if self.restates or (is_new_time and not has_delay):
            return "own", own

        # An old row does not undo a change that has stated a later time, or none. A row with the delay is only taken
        # for an old one in a file, which repeats its unchanged rows.
        def overtakes(version: Version) -> bool:
            can_overtake = (self.is_file and not version.mark) if has_delay else version.mark != DATED_MARK
            return can_overtake and version.known > own

        by_now = [one for one in rivals if one.known <= max(own, self.commit)]
        if any(map(overtakes, by_now)):
            itself = [one for one in by_now if one.known >= own and not overtakes(one) and self._equals(row, one)]
            if itself:
                winner = [one for one in rivals if one.known == itself[0].known][-1]
                return "old", winner.known if self._equals(row, winner) else None
            if not has_delay:
                return "old", None

        if equal := list(takewhile(partial(self._equals, row), reversed(by_now))):
            return "repeated", max(own, equal[-1 if has_delay else 0].known)
        return "dated", own

    def _may_outlive(self, row: Row, latest: Row, versions: list[Version]) -> bool:
        """A new change in a watched file is stored, since a later file that replaces it can be withdrawn by itself."""
        is_new = not any(self._equals(row, one) for one in versions)
        is_replaced = latest.ordinal > row.ordinal and all(one.known < (latest.created or -inf) for one in versions)
        return self.is_file and is_new and is_replaced

    def _take_tied(self, tied: list[Row], versions: list[Version], next_stated: float | None, latest: Row) -> list[Row]:
        """Of rows with the same stated time, the last one is the version. Those before it get its time, and lose."""
        last = {row.time: row for row in tied}
        with_values = [row for row in tied if row is last[row.time] and not row.deleted]
        stored = []
        for row in with_values[-1:] + [row for _, row in sorted(last.items()) if row.deleted]:
            if taken := self._take(row, versions, next_stated, latest, is_moving=bool(with_values)):
                losers = [one for one in tied if one.time == row.time and one is not row]
                stored += [self._at(one, taken[0].created) for one in losers] + taken
        return stored

    def _take(
        self, row: Row, versions: list[Version], next_stated: float | None, latest: Row, *, is_moving: bool
    ) -> list[Row]:
        """Returns the row with its created time, and the rows that go with it. Adds all of them to `versions`.

        `latest` is the write's row for this event with the latest stated time.
        """
        # A unique id has versions at any event time. But to delete a time that it leaves says nothing about the others.
        at_own_time = [one for one in versions if one.time == row.time]
        has_left = bool(at_own_time and _event_times(versions)) and row.time not in _event_times(versions)
        is_of_id = self.has_unique_ids and not (row.deleted and (is_moving or has_left))
        rivals = _without_moves(versions) if is_of_id else at_own_time
        outcome, known = self._decide(row, rivals)
        if self.has_unique_ids and not is_of_id and row.created and rivals and not rivals[-1].values:
            outcome, known = "old", rivals[-1].known
        if not known or (outcome == "dated" and next_stated and not self._may_outlive(row, latest, versions)):
            self.effects.append("left out")
            return []
        if outcome == "dated":
            known = self._now_or(row, known)
        self.effects += [outcome] * (outcome != "own")
        stored = [self._at(row, row.created and known)]

        def add(time: int, start: int, *, is_deleted: bool) -> None:
            created = start if row.created or start > self.commit else None
            stored.append(self._at(replace(row, time=time, deleted=is_deleted), created))
            _insert(versions, Version(time, start, self._values(stored[-1]), self._mark(start)))

        until = known
        for old in self._superseded(row, rivals, outcome, known, next_stated):
            until = old.known
            others = {one.time for one in rivals if one.known == old.known and one.values and not one.is_held}
            for time in others - {row.time}:
                add(time, old.known, is_deleted=True)
            if not self._equals(row, old):
                self.effects.append("restated" if old.known == known else "superseded a dated row")
                if old.known > known and (old.time == row.time or old.known % 1000 in MARKS):
                    add(row.time, old.known, is_deleted=row.deleted)

        # An event with a unique id has one event time, also if an old row is put between two versions.
        later = next((one for one in rivals if one.known > until and not one.is_held), None)
        if is_of_id and outcome in ("own", "dated"):
            for time in _event_times(versions, known) - {row.time}:
                self.effects.append("moved")
                add(time, known, is_deleted=True)
            if later and later.time != row.time and not row.deleted:
                add(row.time, later.known, is_deleted=True)
        elif is_of_id and not later:
            for time in _event_times(versions) - {row.time}:
                add(time, self._now_or(row, known), is_deleted=True)

        mark = DELAY_MARK if self._has_delay(row) else self._mark(known) if outcome != "own" else None
        _insert(versions, Version(row.time, known, self._values(row), mark))
        return stored

    def _superseded(
        self, row: Row, rivals: list[Version], outcome: str, known: int, next_stated: float | None
    ) -> list[Version]:
        """The version that a row restates, and those that only outrank the row because the store has dated them."""
        superseded, is_unbroken = [], True
        for version in {one.known: one for one in rivals}.values():
            is_later = version.known > known
            if version.known == known:
                is_superseded = self.restates
            elif outcome == "old" or version.known >= (next_stated or inf):
                is_superseded = False
            elif outcome != "own":
                is_superseded = is_later and version.mark is not None
            elif version.mark == DELAY_MARK and self._has_delay(row):
                is_superseded = self.restates
            else:
                is_superseded = is_later and is_unbroken and version.mark == version.known % 1000
            superseded += [version] * is_superseded
            is_unbroken = is_superseded or not is_later
        return superseded

    def _now_or(self, row: Row, earliest: int) -> int:
        """The time at which a row was sent, unless that is too early."""
        return earliest if earliest > self.commit else self.sent(DELAY_MARK if self._has_delay(row) else DATED_MARK)

    def _at(self, row: Row, created: int | None) -> Row:
        return self.view.stored(replace(row, created=created), row.commit, row.ordinal)


def _insert(versions: list[Version], version: Version) -> None:
    versions.insert(sum(one.known <= version.known for one in versions), version)


def _without_moves(versions: list[Version]) -> list[Version]:
    """A deletion with which an event leaves one time for another is no version of that event."""
    places = [(one, _event_times(versions, one.known)) for one in versions]
    return [one for one, times in places if not times or (one.values and (one.is_held or one.time in times))]


def _event_times(versions: list[Version], known: float = inf) -> set[int]:
    """Those at which the view has an event, as it was known at some time."""
    last = {one.time: one for one in versions if one.known <= known and not one.is_held}
    return {time for time, version in last.items() if version.values}
