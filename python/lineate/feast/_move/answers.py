"""Asks both systems the same questions, and names each difference.

Lineate answers with lookups at the time of each label. They follow the rules of training sets, but store no keys.
"""

from __future__ import annotations

import math
import sys
from collections import defaultdict
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from typing import Any, NamedTuple

import pyarrow as pa

from ..._times import from_us, to_us
from ...errors import InvalidError
from ...features import MOST_ENTITIES
from ...store import Store
from ..repository import Conversion
from ..sources import times_of
from ..translation import NO_ENTITY, Output, Selection
from .labels import TIME, Label, LabelFile, sampled
from .origin import Origin
from .report import KINDS, Subject
from .rows import SAMPLED_EVENTS, RowCheck
from .values import TIMESTAMP, as_float32, canonical, distance, is_null, values_of

_NUMBER = "lineate_label"
_MOST_PAIRS = 2_000_000
"""Feast's file store pairs each label with all rows of its key, in memory."""
_MOST_ANSWERS = 200_000
_SECOND_US = 1_000_000


class Answer(NamedTuple):
    """A canonical value, with the event time of its row if that is known."""

    value: Any = None
    time_us: int | None = None
    is_expired: bool = False


Answers = list[dict[str, Answer]]
"""For each label, by the columns of the service."""


class Result(NamedTuple):
    """What the comparison of one value has found."""

    kind: str
    difference: float
    """How far the numbers of both systems are apart, or 0."""


Results = dict[int, dict[str, Result]]
"""By the number of a label, and the columns of the service."""


@dataclass
class AnswerCheck:
    """Compares the historical and online features of services."""

    origin: Origin
    store: Store
    conversion: Conversion
    rows: Mapping[str, RowCheck]
    seed: int
    labels: LabelFile | None

    def check(self, selection: Selection, subject: Subject) -> None:
        """Counts the result of each value."""
        checks = ["historical"]
        if all(self.conversion.feature_views[view].online for view, _ in selection.reads):
            if self.origin.has_online_store():
                checks.append("online")
            else:
                subject.checks["online"].add("not-compared", "Feast has no online store")
        for check in checks:
            with subject.checks[check].attempt():
                self._count(selection, subject, check)

    def _count(self, selection: Selection, subject: Subject, check: str) -> None:
        tally, with_values = subject.checks[check], set()
        for batch in self._batches(selection):
            labels = _distinct(selection, [replace(one, time_us=None) for one in batch] if check == "online" else batch)
            subject.facts[f"{check}_labels"] += len(labels)
            print(f"{subject.name}: {check} features of {subject.facts[f'{check}_labels']:,} labels", file=sys.stderr)
            ours = self._of_lineate(selection, labels)
            results = self._results(selection, labels, ours)
            subject.facts["labels_that_feast_refuses"] += len(labels) - len(results)
            for column, (kind, difference) in (one for row in results.values() for one in row.items()):
                output = selection.outputs[column]
                tally.add(kind, output.reference, difference=difference)
                if kind != "null":
                    with_values.add(output.view or output.reference)
            if check == "historical" and subject.kind == "view":
                self._count_default_mode(selection, subject, labels, ours)
        for part in sorted({one.view or one.reference for one in selection.outputs.values()} - with_values):
            tally.add("not-compared", f"`{part}` has no values")

    def _count_default_mode(self, selection: Selection, subject: Subject, labels: list[Label], ours: Answers) -> None:
        has_created_time = self.conversion.tables[subject.name].view.created_time
        known = self._of_lineate(selection, labels, "known") if has_created_time else ours
        for row, by_default in zip(ours, known, strict=True):
            for column in (column for column, one in row.items() if one.value is not None):
                subject.facts["values_in_mode_event"] += 1
                subject.facts["changed_by_default_mode"] += repr(row[column].value) != repr(by_default[column].value)

    def _batches(self, selection: Selection) -> Iterator[list[Label]]:
        size = max(min(MOST_ENTITIES, _MOST_ANSWERS // len(selection.outputs)), 25)
        if self.origin.joins_in_memory:
            rows_per_key = max(self.rows[view].rows_per_key for view, _ in selection.reads)
            size = max(min(size, _MOST_PAIRS // (rows_per_key + 1)), 25)
        events = min(SAMPLED_EVENTS, size // 5)
        now_us = times_of(self.store.sql("SELECT now()").to_arrow()[0])[0].value
        if labels := sampled(selection, self.conversion.tables, self.rows, self.seed, events, now_us):
            yield labels
        if self.labels and self.labels.fits(selection):
            yield from self.labels.batches(selection, self.seed, size)

    def _results(self, selection: Selection, labels: list[Label], ours: Answers) -> Results:
        """Asks Feast, and compares each value."""
        numbers = list(range(len(labels)))
        try:
            theirs = self._of_feast(selection, labels)
        except (TypeError, ValueError, ZeroDivisionError):
            # A function in Python can fail for a null, for which SQL returns null.
            computed = selection.service.on_demand
            numbers = [row for row in numbers if all(ours[row][column].value is not None for column in computed)]
            if len(numbers) == len(labels):
                raise
            theirs = self._of_feast(selection, [labels[row] for row in numbers]) if numbers else []
        answered = dict(zip(numbers, theirs, strict=True))
        if self.origin.joins_in_memory:
            answered = _without_dropped(selection, labels, answered)
        found = {
            row: {
                one: Result(
                    self._kind(selection, one, labels[row], answer[one], ours[row][one]),
                    distance(answer[one].value, ours[row][one].value),
                )
                for one in selection.outputs
            }
            for row, answer in answered.items()
        }
        self._explain_by_inputs(selection, labels, found)
        return found

    def _kind(self, selection: Selection, column: str, label: Label, theirs: Answer, ours: Answer) -> str:
        output = selection.outputs[column]
        kind = _by_value(output, theirs.value, ours.value)
        if kind != "different" or output.view is None:
            return kind
        key = tuple(label.values[one] for one in output.keys)
        is_tie = (key, ours.time_us) in self.rows[output.view].ties
        if label.time_us is not None:
            return "tie" if is_tie and not ours.is_expired else kind
        # Feast's online times have whole seconds.
        if theirs.time_us is not None and (ours.time_us is None or theirs.time_us > ours.time_us):
            return "only-online"
        if ours.time_us is None:
            return kind
        if theirs.time_us is None or theirs.time_us + _SECOND_US <= ours.time_us:
            return "expired" if ours.is_expired else "not-materialized"
        if ours.is_expired:
            (then,) = self._of_lineate(selection, [replace(label, time_us=ours.time_us)])
            if is_tie or _by_value(output, theirs.value, then[column].value) != "different":
                return "expired"
        return "tie" if is_tie else kind

    def _explain_by_inputs(self, selection: Selection, labels: list[Label], found: Results) -> None:
        """Gives an on-demand feature that differs the worst result of its inputs, or `rounded` if that suffices."""
        differing = [
            (row, one) for row in found for one in selection.service.on_demand if found[row][one].kind == "different"
        ]

        # The stored features that they read: their results, and their values in Lineate.
        kinds: dict[tuple[int, str], str] = {}
        values = {row: dict(labels[row].values) for row, _ in differing}
        for view in {one.partition(":")[0] for _, column in differing for one in selection.outputs[column].inputs}:
            own = self.conversion.of_views[view]
            asked = _distinct(own, labels)
            ours = self._of_lineate(own, asked)
            results = self._results(own, asked, ours)
            numbers = {_identity(own, label): number for number, label in enumerate(asked)}
            for row in values:
                number = numbers[_identity(own, labels[row])]
                for column, output in own.outputs.items():
                    kinds[row, output.reference] = results[number][column].kind
                    values[row][output.reference] = ours[number][column].value

        for row, column in differing:
            output, difference = selection.outputs[column], found[row][column].difference
            causes = {kinds[row, one] for one in output.inputs}
            if 0 < difference <= _most_rounding(output, values[row]):
                causes.add("rounded")
            found[row][column] = Result(next((kind for kind in KINDS if kind in causes), "different"), difference)

    def _of_lineate(self, selection: Selection, labels: list[Label], mode: str = "event") -> Answers:
        by_time = defaultdict(list)
        for row, label in enumerate(labels):
            by_time[label.time_us].append(row)
        found: Answers = [{} for _ in labels]
        for time_us, rows in by_time.items():
            sent = [{name: labels[row].values[one] for one, (name, _) in selection.sent.items()} for row in rows]
            when: dict[str, Any] = {} if time_us is None else {"at": from_us(time_us), "mode": mode}
            features = self.store.get(selection.service.name, sent, **when)
            table = features.to_arrow()
            _check_names(set(table.column_names), set(selection.outputs))
            for column, output in selection.outputs.items():
                for position, value in enumerate(values_of(table[column], output.declared)):
                    event_us = to_us(features.event_time(position, column))
                    found[rows[position]][column] = Answer(
                        value, event_us, features.status(position, column) == "expired"
                    )
        return found

    def _of_feast(self, selection: Selection, labels: list[Label]) -> Answers:
        services = (name for name, one in self.conversion.of_services.items() if one is selection)
        references = [one.reference for one in selection.outputs.values()]
        features = next(map(self.origin.store.get_feature_service, services), references)
        sent = {one: [label.values[one] for label in labels] for one in selection.sent}
        for one in (one for one, (_, data_type) in selection.sent.items() if data_type == "float64"):
            sent[one] = [None if value is None else float(value) for value in sent[one]]
        ask = self._online if labels[0].time_us is None else self._historical
        return ask(selection, features, sent, labels)

    def _online(self, selection: Selection, features: Any, sent: dict[str, Any], labels: list[Label]) -> Answers:
        entities = sent or {NO_ENTITY: [""] * len(labels)}
        reply = self.origin.online.get_online_features(features, entities, full_feature_names=True)
        columns = reply.to_dict(include_event_timestamps=True)
        found: Answers = [{} for _ in labels]
        for column, output in selection.outputs.items():
            name = output.reference.replace(":", "__")
            if output.view is None and name not in columns:
                # With full names, Feast leaves out the features of the mode `python`.
                name = output.reference.partition(":")[2]
                alone = self.origin.online.get_online_features([output.reference], entities)
                columns |= alone.to_dict(include_event_timestamps=True)
            for row, value, seconds in zip(found, columns[name], columns[f"{name}__ts"], strict=True):
                time_us = None if value is None and not seconds else seconds * _SECOND_US
                row[column] = Answer(canonical(value, output.declared), time_us)
        return found

    def _historical(self, selection: Selection, features: Any, sent: dict[str, Any], labels: list[Label]) -> Answers:
        times = pa.array([label.time_us for label in labels], TIMESTAMP)
        frame = pa.table({**sent, TIME: times, _NUMBER: range(len(labels))}).to_pandas(coerce_temporal_nanoseconds=True)
        table = self.origin.store.get_historical_features(frame, features, full_feature_names=True).to_arrow()
        numbers = table[_NUMBER].to_pylist()
        # Some stores leave out a label without features, or repeat one for a tie.
        found: Answers = [defaultdict(Answer) for _ in labels]
        for column, output in selection.outputs.items():
            values = values_of(table[output.reference.replace(":", "__")], output.declared)
            for row, value in zip(numbers, values, strict=True):
                if repr(found[row].setdefault(column, Answer(value)).value) != repr(value):
                    found[row][column] = Answer(object())
        return found


def _by_value(output: Output, theirs: Any, ours: Any) -> str:
    if is_null(theirs) and is_null(ours):
        return "null"
    if repr(theirs) == repr(ours):
        return "equal"
    is_rounded = "float32" in output.declared and repr(as_float32(theirs)) == repr(as_float32(ours))
    return "rounded" if is_rounded else "different"


def _most_rounding(output: Output, values: Mapping[str, Any]) -> float:
    """How much computing with 32 bits can change an on-demand feature with these inputs. It is 0 without a bound."""
    inputs = {column: values[name] for column, name in output.input_names}
    if output.expression is None or not all(isinstance(value, int | float) for value in inputs.values()):
        return 0.0
    error = output.expression.estimate({column: float(value) for column, value in inputs.items()}).error
    return error if math.isfinite(error) else 0.0


def _identity(selection: Selection, label: Label) -> tuple[Any, ...]:
    return (label.time_us, *(label.values[key] for _, keys in selection.reads for key in keys))


def _distinct(selection: Selection, labels: list[Label]) -> list[Label]:
    """One label for each key and time, because Feast's file store drops the others."""
    return list({_identity(selection, label): label for label in labels}.values())


def _without_dropped(
    selection: Selection, labels: list[Label], answered: dict[int, dict[str, Answer]]
) -> dict[int, dict[str, Answer]]:
    """Feast's file store keeps one of the labels that have the same time and the same key for its first view."""

    def events(row: int) -> set[tuple[Any, ...]]:
        return {(labels[row].time_us, keys, *map(labels[row].values.get, keys)) for _, keys in selection.reads}

    kept = {event for row, answer in answered.items() if answer for event in events(row)}
    return {row: answer for row, answer in answered.items() if answer or kept.isdisjoint(events(row))}


def _check_names(found: set[str], wanted: set[str]) -> None:
    if found != wanted:
        raise InvalidError(f"only one of the systems returns {', '.join(sorted(found ^ wanted))}")
