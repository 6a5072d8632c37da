"""What training sets and models would have got from other rows. Derived views are computed again from these rows."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field, replace
from math import inf

from . import answers, periods
from .answers import Point
from .definitions import INPUTS, LISTED, WRITTEN
from .model import Model, Reading, Refresh, TrainingSet, View, Write

Source = TrainingSet | Reading
"""What a model can learn from."""
OF_BOTH_VIEWS = ("risk", *LISTED)
"""How the columns begin that depend on `limits` and on `pay`."""


@dataclass(eq=False)
class Experiment:
    """A store in which the rows `without` never came, and all readers see the rows `late` up to the commit `up_to`.

    That holds for readers before `end`. Late rows that were withdrawn after `end` are wrong, and so left out. The
    rows `others` are late in the same way, but are seen up to `end`.
    """

    model: Model
    without: frozenset = frozenset()
    late: frozenset = frozenset()
    up_to: int = 0
    end: int = 0
    recomputes: bool = True
    others: frozenset = frozenset()
    _results: dict = field(default_factory=dict, init=False)

    def values(self, source: Source) -> list[dict]:
        """The rows of a training set, or one row with all that a run has read."""
        if isinstance(source, TrainingSet):
            points = [(label, _Altered(label["time"], source.mode, source.snapshot, self)) for label in source.rows]
            return [answers.added(source.service, label, point, source.target) for label, point in points]
        view = source.view
        if view.inputs:
            found = answers.derived(view, _Altered(source.snapshot, "default", source.snapshot, self))
            return [{view.name: {card: value for card, value in found.items() if value != answers.EXPIRED}}]
        return [{view.name: list(filter(_Altered(inf, "event", source.snapshot, self).sees, view.history.rows))}]

    def seen_from(self, point: Point) -> Point:
        return _Altered(point.time, point.mode, point.snapshot, self)

    def result(self, view, refresh) -> dict:
        """A refresh keeps its result unless the experiment changes it. An erasure may have changed its inputs, too."""
        if refresh not in self._results:
            at = refresh.time, "default", refresh.commit - 1
            usual, altered = (
                answers.query(view, point, self.model.profile_table) for point in (Point(*at), _Altered(*at, self))
            )
            self._results[refresh] = altered if self.recomputes and altered != usual else refresh.result
        return self._results[refresh]


@dataclass(frozen=True)
class _Altered(Point):
    experiment: Experiment | None = None

    def sees(self, row) -> bool:
        experiment = self.experiment
        if self.snapshot < experiment.end and (row in experiment.late or row in experiment.others):
            if experiment.end < row.withdrawn <= (self.time if self.mode == "served" else answers.NEWEST):
                return False
            up_to = experiment.up_to if row in experiment.late else experiment.end
            return Point(self.time, self.mode, max(self.snapshot, up_to)).sees(row)
        return row not in experiment.without and super().sees(row)

    def result(self, view, refresh) -> dict:
        return self.experiment.result(view, refresh)


def changed_without(model: Model, rows: list, sources: list[Source]) -> list[Source]:
    """Those that would be different without some rows, and without the copies that fills and releases have made."""
    gone = set(rows)
    written = [row for row in rows_of(model, *WRITTEN) if row.original]
    for copy in sorted(written, key=lambda row: row.commit):
        if copy.original in gone:
            gone.add(copy)
    usual, altered = (Experiment(model, recomputes=False), Experiment(model, without=frozenset(gone)))
    first_commit = min((row.commit for row in gone), default=inf)
    later = [source for source in sources if first_commit <= source.snapshot]
    return [source for source in later if usual.values(source) != altered.values(source)]


@dataclass
class LateChange:
    """What the rows of a period do to a training set or a reading. The counts are of labels, by column."""

    is_changed: bool
    """Whether the period changes a value, also through derived views, and not back to the stored one."""
    changed: Counter
    """The same without computing derived views again."""
    differing: Counter
    """The values from this view that are not the stored ones at the end of the period, for any reason."""


def late_changes(model: Model, view: str, after: int, up_to: int) -> dict[Source, LateChange]:
    """The changes if readers had waited for the writes and withdrawals of a view between two commit times."""
    late = frozenset(rows_of(model, view))
    usual = Experiment(model, recomputes=False)
    direct = [Experiment(model, late=late, up_to=commit, end=up_to, recomputes=False) for commit in (after, up_to)]
    recomputed = [replace(experiment, recomputes=True) for experiment in direct]
    made_before, made_again = (replace(one, others=frozenset(rows_of(model, *WRITTEN))) for one in direct)

    def change(source: Source) -> LateChange:
        stored = source.rows if isinstance(source, TrainingSet) else usual.values(source)
        first, last = (experiment.values(source) for experiment in direct)
        differing = _differences(last, stored)
        changed = differing & _differences(last, first)
        has_lists = source.snapshot < up_to and any(column.startswith(LISTED) for column in last[0])
        if has_lists or (differing and "risk" in last[0]):
            # A column from both views takes its other input from the end of the period, too.
            again = made_again.values(source)
            mixed = {cell for cell in _differences(again, stored) if cell[1].startswith(OF_BOTH_VIEWS)}
            differing = {cell for cell in differing if not cell[1].startswith(OF_BOTH_VIEWS)} | mixed
            changed &= differing
            if listed := {cell for cell in changed if cell[1].startswith(LISTED)}:
                changed -= listed - _differences(again, made_before.values(source))
        is_changed = bool(changed)
        # A later refresh does not change what was served.
        if not is_changed and source.mode != "served" and source.views() & INPUTS.keys():
            first, last = (experiment.values(source) for experiment in recomputed)
            of_derived = _differences(last, stored) & _differences(last, first)
            is_changed = any(not column.startswith(OF_BOTH_VIEWS) for _, column in of_derived)
        return LateChange(is_changed, *(Counter(column for _, column in cells) for cells in (changed, differing)))

    return {source: change(source) for source in model.sources()}


def may_have_read(model: Model, write: Write) -> list[Source]:
    """Those that read a view while it had the rows of a write, or a refresh, fill or release that could see them."""
    reached = [write, *(replace(one, withdrawn=write.withdrawn) for one in write.rewritten)]

    def has_rows(view: str, period: periods.Period, first: float, last: int) -> bool:
        of_view = [one for one in reached if one.view.removesuffix("_held") == view]
        return any(
            one.commit <= last and first < one.withdrawn and periods.overlap(one.period, period) for one in of_view
        )

    for later in sorted(model.writes + model.withdrawn, key=lambda one: one.commit):
        if later.kind in ("refresh", "fill", "release"):
            read = later.rows()[0].scans if later.kind == "refresh" else {later.view: periods.ALWAYS}
            if any(has_rows(view, period, later.commit - 1, later.commit - 1) for view, period in read.items()):
                reached.append(later)

    def is_reached(source: Source) -> bool:
        if isinstance(source, Reading):
            return has_rows(source.view.name, periods.ALWAYS, source.snapshot, source.snapshot)
        # The mode `served` also sees rows that were withdrawn between the first label and the snapshot.
        first = min(source.label_times[0], source.snapshot) if source.mode == "served" else source.snapshot
        views = source.read_views()
        return any(has_rows(view.name, periods.joined(source, view), first, source.snapshot) for view in views)

    return list(filter(is_reached, model.sources()))


def must_be_replaced(model: Model, view: View, refresh: Refresh) -> bool:
    """Whether rows that were withdrawn since a refresh have changed its result, or were within its scans."""
    gone = {
        row: refresh.scans[source.name]
        for source in view.inputs
        for row in source.history.rows
        if row.commit < refresh.commit < row.withdrawn < inf
    }
    is_changed = Experiment(model, without=frozenset(gone)).result(view, refresh) != refresh.result
    return is_changed or any(periods.includes(scan, row.time) for row, scan in gone.items())


def depending_on(model: Model, views: set[str]) -> list[Source]:
    """Those that read one of some views, directly or through derived views."""
    for name, inputs in INPUTS.items():
        views = views | {name} if views.intersection(inputs) else views
    return [source for source in model.sources() if source.views() & views]


def rows_of(model: Model, *views: str) -> list:
    """The rows or refreshes of all versions of some views, with the held and the withdrawn ones."""
    return [row for name in views for view in model.histories(name) for row in view.history.rows + view.history.held]


def _differences(rows: list[dict], others: list[dict]) -> set[tuple[int, str]]:
    """The row and column of each value that the other rows do not have."""
    pairs = enumerate(zip(rows, others, strict=True))
    return {(place, column) for place, (row, other) in pairs for column in row if row[column] != other[column]}
