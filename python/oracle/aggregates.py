"""The contract of aggregates read aloud: for every label, look at every event of its key. For small inputs.

At time T, the rows that the mode admits are grouped into events: by the keys of both views, the event time and the
identity. A row with a null id is an event of its own. The row of greatest rank stands for its event, which counts if
that row is no tombstone and `T - offset - window <= event_time < T - offset`. The window `all` has no start. Lists are
by falling event time, then ids, then the values of all `last_k` of the view, with nulls lowest.
With a step, `T - offset` is first rounded down to a multiple of it; `local_days` has the steps of whole days. With
`by`, the events that are then in the window are grouped, and the result maps each value of `by` to the function of its
group.

DuckDB evaluates expressions, so they must mean the same there as in DataFusion. Its integer literals are narrower, and
it takes -0.0 for 0.0 in comparisons.
"""

import decimal
import math
import statistics
import struct
from collections import Counter, defaultdict
from dataclasses import replace
from fractions import Fraction
from typing import Any

import duckdb
import pyarrow as pa

from .decay import decayed
from .definitions import Aggregate, InputError, View
from .exact import exact_sum, nearest
from .tables import Log, key_column
from .window import engine

_TIME = pa.timestamp("us", "UTC")
MOST_GROUPS = 10_000


class Windows:
    """The events that each label sees."""

    def __init__(
        self, view: View, log: Log, keys: list[pa.Array], times_us: list[int], mode: str, snapshot_us: int | None
    ) -> None:
        assert view.events is not None
        self._view, self._events, self._times_us = view, view.events, times_us
        self._columns = _columns(view.events, log)
        self._evaluated = {name: self._columns[name] for name in self._columns.column_names}
        self._event_us = log.event_us.to_pylist()
        self._created_us, self._commit_us = log.created_us.to_pylist(), log.commit_us.to_pylist()
        self._deleted = log.deleted.to_pylist()
        self._identities = self._identify()
        self._places = self._places_in_lists()
        ordinals = log.ordinal.to_pylist()

        def rank(row: int) -> tuple[int, ...]:
            created, commit = self._created_us[row], self._commit_us[row]
            return (self._event_us[row], commit if created is None else created, commit, ordinals[row])

        own_keys = [key_column(self._columns[key.name], key.type, key.name).to_pylist() for key in view.keys]
        named = [tuple(column[row] for column in own_keys) for row in range(len(ordinals))]
        # All versions of an event compete under each key that one of them names.
        keys_of_event = defaultdict(set)
        for identity, named_key in zip(self._identities, named, strict=True):
            keys_of_event[identity].add(named_key)
        rows_of_key = defaultdict(list)
        for row in sorted(range(len(ordinals)), key=rank, reverse=True):
            if snapshot_us is None or self._commit_us[row] <= snapshot_us:
                for named_key in keys_of_event[self._identities[row]]:
                    rows_of_key[named_key].append(row)
        asked = zip(times_us, zip(*(key.to_pylist() for key in keys), strict=True), strict=True)
        self._seen = [
            None if None in key else [row for row in self._standing(rows_of_key[key], time, mode) if named[row] == key]
            for time, key in asked
        ]

    def feature(self, name: str) -> pa.Array:
        """The values of a feature for all labels."""
        aggregate = next(one for one in self._view.features if isinstance(one, Aggregate) and one.name == name)
        column = self._evaluate(self._events.event_time if aggregate.value == "*" else aggregate.value)
        values = column.to_pylist()
        conditions = [[aggregate.keeps_nulls or value is not None for value in values]]
        conditions += [self._evaluate(aggregate.where).to_pylist()] if aggregate.where else []
        conditions += [[one == wanted for one in self._columns[by].to_pylist()] for by, wanted in aggregate.bucket]
        is_counted = [all(of_row) for of_row in zip(*conditions, strict=True)]
        if aggregate.by:
            values = list(zip(self._evaluate(aggregate.by).to_pylist(), values, strict=True))

        def result(time_us: int, rows: list[int]) -> Any:
            events = [(self._event_us[row], values[row]) for row in rows if is_counted[row]]
            return value_at(aggregate, events, time_us, column.type)

        labels = zip(self._times_us, self._seen, strict=True)
        found = [None if rows is None else result(time_us, rows) for time_us, rows in labels]
        return pa.array(found, result_type(aggregate, column.type))

    def _identify(self) -> list[object]:
        """For each row, what it shares with the other versions of its event."""
        if self._events.identity is None:
            return list(range(len(self._event_us)))
        names = [*(key.name for key in self._events.keys), *self._events.identity]
        parts = zip(self._event_us, *(self._columns[name].to_pylist() for name in names), strict=True)
        return [row if None in part else tuple(map(_ordered, part)) for row, part in enumerate(parts)]

    def _places_in_lists(self) -> list[tuple[Any, ...]]:
        """For each row, what `last_k` sorts it by."""
        listed = [one.value for one in self._view.features if isinstance(one, Aggregate) and one.function == "last_k"]
        columns = [self._evaluate(value).to_pylist() for value in (*(self._events.identity or ()), *listed)]
        rows = zip(self._event_us, *columns, strict=True)
        return [tuple((value is not None, _ordered(value)) for value in row) for row in rows]

    def _standing(self, rows: list[int], time_us: int, mode: str) -> list[int]:
        """The rows that stand for the events before a time, in the order of lists."""
        winners: dict[object, int] = {}
        for row in rows:
            if self._event_us[row] < time_us and self._is_admitted(row, time_us, mode):
                winners.setdefault(self._identities[row], row)
        live = [row for row in winners.values() if not self._deleted[row]]
        return sorted(live, key=self._places.__getitem__, reverse=True)

    def _is_admitted(self, row: int, time_us: int, mode: str) -> bool:
        created, commit = self._created_us[row], self._commit_us[row]
        if mode == "served":
            return bool(commit <= time_us) and self._is_admitted(row, time_us, "known")
        return mode == "event" or bool((commit if created is None else created) <= time_us)

    def _evaluate(self, expression: str) -> pa.ChunkedArray:
        if expression not in self._evaluated:
            self._evaluated[expression] = evaluate(expression, self._columns)
        return self._evaluated[expression]


def evaluate(expression: str, rows: pa.Table) -> pa.ChunkedArray:
    """An expression for each row, or null if it fails."""
    with engine().cursor() as db:
        db.execute("SET SESSION integer_division = true; SET preserve_insertion_order = true")
        db.register("input_rows", rows)
        try:
            return db.sql(f"SELECT TRY({expression}) AS value FROM input_rows").to_arrow_table()["value"]
        except duckdb.Error as cause:
            raise InputError(f"DuckDB cannot evaluate `{expression}`: {cause}") from cause


def value_at(aggregate: Aggregate, events: list[tuple[int, Any]], time_us: int, kind: pa.DataType) -> Any:
    """An aggregate at a time, from the event times and values of all events that count then, the latest first.

    With `by`, each value is a pair of the group and the input.
    """
    inside = [(event_us, value) for event_us, value in events if aggregate.covers(event_us, time_us)]
    if aggregate.by:
        return _of_groups(aggregate, [pair for _, pair in inside], kind)
    if aggregate.half_life_us is None:
        return compute(aggregate, [value for _, value in inside], kind)
    amounts = [(event_us, 1 if aggregate.function == "count" else value) for event_us, value in inside]
    return decayed(amounts, time_us, aggregate.half_life_us)


def compute(aggregate: Aggregate, values: list[Any], kind: pa.DataType) -> Any:
    """The function of the values in a window, of which the latest is first."""
    count = len(values)
    match aggregate.function:
        case "count":
            return count
        case "distinct":
            return len(set(map(_ordered, values)))
        case "sum" if pa.types.is_integer(kind):
            return sum(values) if -(2**63) <= sum(values) < 2**63 else None
        case "sum" if pa.types.is_decimal(kind):
            digits = int(sum(map(Fraction, values)) * 10**kind.scale)
            return decimal.Decimal(f"{digits}e{-kind.scale}") if abs(digits) < 10**38 else None
        case "sum":
            return exact_sum(values)
        case _ if not values:
            return None
        case "avg" if pa.types.is_decimal(kind):
            return nearest(statistics.mean(map(Fraction, values)))
        case "variance" if pa.types.is_decimal(kind):
            return nearest(statistics.pvariance([Fraction(value) for value in values]))
        case "avg":
            return exact_sum(values) / count
        case "variance" if not all(map(math.isfinite, values)):
            return math.nan
        case "variance":
            exact = [Fraction(value) for value in values]
            return nearest(count * sum(value * value for value in exact) - sum(exact) ** 2) / count**2
        case "min":
            return min(values, key=_ordered)
        case "max":
            return max(values, key=_ordered)
        case "percentile":
            rank = max(1, math.ceil(Fraction(str(aggregate.at)) * count))
            return sorted((_eight_bits(float(value)) for value in values), key=_ordered)[rank - 1]
        case "mode":
            return _by_count(values)[0][0]
        case "top_k":
            return [value for value, _ in _by_count(values)[: aggregate.k]]
        case "histogram":
            return [(_text(value), times) for value, times in _by_count(values)[: aggregate.k]]
        case "last_k" if aggregate.unique:
            first_of_each: dict[Any, Any] = {}
            for value in values:
                first_of_each.setdefault(_ordered(value), value)
            return list(first_of_each.values())[: aggregate.k]
        case "last_k":
            return values[: aggregate.k]
    raise InputError(f"`{aggregate.function}` is not a function")


def _of_groups(aggregate: Aggregate, pairs: list[tuple[Any, Any]], kind: pa.DataType) -> list[tuple[str, Any]] | None:
    """The entries of a map, by ascending group. Python orders texts like their bytes in UTF-8."""
    groups = defaultdict(list)
    for group, value in pairs:
        if group is not None and value is not None:
            groups[group].append(value)
    if len(groups) > MOST_GROUPS:
        raise InputError(f"`{aggregate.name}` has {len(groups)} groups; the most is {MOST_GROUPS}")
    return [(_text(group), compute(aggregate, groups[group], kind)) for group in sorted(groups)] or None


def _by_count(values: list[Any]) -> list[tuple[Any, int]]:
    """Each value with its count: the most frequent first, and of equally frequent ones the least."""

    def place(value: Any, times: int) -> tuple[int, Any]:
        return -times, value.encode() if isinstance(value, str) else value

    return sorted(Counter(values).items(), key=lambda counted: place(*counted))


def _text(value: str | int | bool | decimal.Decimal) -> str:
    """A value as the key of a histogram."""
    if isinstance(value, decimal.Decimal):
        return f"{value:f}"
    return str(value).lower() if isinstance(value, bool) else str(value)


def _eight_bits(value: float) -> float:
    """Rounds away the last 45 bits of a float, with ties to even."""
    if not math.isfinite(value):
        return value
    (bits,) = struct.unpack("<Q", struct.pack("<d", value))
    return float(struct.unpack("<d", struct.pack("<Q", round(Fraction(bits, 2**45)) * 2**45))[0])


def _ordered(value: Any) -> Any:
    """A float as its place in the total order, so that -0.0 is below 0.0 and a NaN equals itself."""
    if not isinstance(value, float):
        return value
    (bits,) = struct.unpack("<Q", struct.pack("<d", value))
    return bits if bits < 2**63 else 2**63 - 1 - bits


def result_type(aggregate: Aggregate, values: pa.DataType) -> pa.DataType:
    """The type of an aggregate of such values."""
    function = aggregate.function
    if aggregate.by:
        return pa.map_(pa.string(), result_type(replace(aggregate, by=None), values))
    if aggregate.half_life_us is not None:
        return pa.float64()
    if function == "histogram":
        return pa.map_(pa.string(), pa.int64())
    if function in ("count", "distinct") or (function == "sum" and pa.types.is_integer(values)):
        return pa.int64()
    if function == "sum" and pa.types.is_decimal(values):
        return pa.decimal128(38, values.scale)
    if function in ("last_k", "top_k"):
        return pa.list_(values)
    return values if function in ("min", "max", "mode") else pa.float64()


def _columns(events: View, log: Log) -> pa.Table:
    """The keys, times and features by their names."""
    columns = {events.event_time: log.event_us.cast(_TIME)}
    if events.created_time:
        columns[events.created_time] = log.created_us.cast(_TIME)
    for key, values in zip(events.keys, log.keys, strict=True):
        columns[key.name] = (values.cast(pa.int32()) if pa.types.is_date32(key.type) else values).cast(key.type)
    return pa.table(columns | {name: log.features[name] for name in log.features.column_names})
