"""Definitions from the descriptions of a server. Applying one of them changes nothing."""

from __future__ import annotations

import datetime
import itertools
import json
import re
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

from ._times import from_us
from .definitions import (
    Accept,
    Aggregate,
    Aggregates,
    Avg,
    Count,
    Distinct,
    Entity,
    Feature,
    Histogram,
    LastK,
    Max,
    Min,
    Mode,
    Percentile,
    Rule,
    Sum,
    TopK,
    Variance,
    View,
    duration_text,
)
from .errors import UnsupportedError
from .files import _of_message

_FUNCTIONS = {
    one._FUNCTION: one
    for one in (Count, Sum, Avg, Min, Max, Variance, Distinct, Percentile, LastK, TopK, Mode, Histogram)
}
_NO_OFFSET = "0d"


def view_of(found: Any) -> View:
    """A view that has rows."""
    times = {"ttl": found.ttl_us, "retention": found.retention_us, "fresh": found.fresh_us}
    common: dict[str, Any] = {key: _duration(us) for key, us in times.items() if found.HasField(f"{key}_us")}
    common |= _annotations(found)
    if found.HasField("sql"):
        return View(found.name, _entity(found), sql=found.sql, refresh=_schedule(found), **common)
    sources = dict(found.sources)
    created_time = found.created_time or None
    if sources.get(created_time, "").startswith(f"{found.event_time} + "):
        # It follows from the event time, as in `date + 1d`.
        created_time = sources.pop(created_time)
    descriptions = dict(found.annotations.columns)
    features = {
        column.name: Feature(column.type, sources.pop(column.name, None), description=descriptions.get(column.name))
        for column in found.features
    }
    if found.HasField("identity"):
        common["identity"] = "row" if found.identity.is_row else list(found.identity.features)
    return View(
        found.name,
        _entity(found),
        {name: feature.type if feature == Feature(feature.type) else feature for name, feature in features.items()},
        event_time=found.event_time,
        created_time=created_time,
        past=found.past or None,
        unique_ids=found.unique_ids or None,
        naive_times="utc" if found.naive_times_are_utc else None,
        sources=sources,
        files=_of_message(found.file_options) if found.HasField("file_options") else None,
        source=_source(found.source) if found.HasField("source") else None,
        rules=[Rule(rule.name, rule.check, rule.otherwise) for rule in found.rules],
        **common,
    )


def aggregates_of(found: Any, events: Any) -> Aggregates:
    """A view of aggregates. The server has a feature for each bucket, window and offset, which are joined again.

    Raises:
        UnsupportedError: `Aggregates` cannot say the same.
    """
    types = {column.name: column.type for column in (*events.keys, *events.features)}
    parts = [
        _part(found, column.name, aggregate, types)
        for column, aggregate in zip(found.features, found.aggregates, strict=True)
    ]
    features: dict[str, Aggregate] = {}
    for name, group in itertools.groupby(parts, key=lambda part: part[0]):
        joined = _joined([aggregate for _, aggregate in group])
        if joined is None or name in features:
            raise UnsupportedError(
                f"view `{found.name}` has several aggregates that are called `{name}`, which a dictionary cannot hold; "
                "`lineate show` shows them"
            )
        features[name] = joined
    return Aggregates(found.name, _entity(found), found.events, features, **_annotations(found))


def _part(view: Any, feature: str, found: Any, types: Mapping[str, str]) -> tuple[str, Aggregate]:
    """The aggregate that has only this feature, with its name."""
    function = found.function.removesuffix("_by")
    if function not in _FUNCTIONS:
        raise UnsupportedError(f"this package does not know `{found.function}` in view `{view.name}`; upgrade it")
    # The name ends with the words of the values of its bucket, with its window, and with its offset if it has one.
    start, offset = feature.rsplit("_before_", 1) if found.offset_us else (feature, _NO_OFFSET)
    texts = found.bucket.values()
    words = sum(len(re.findall("[A-Za-z0-9]+", text)) + bool(re.fullmatch("-0*[1-9][0-9]*", text)) for text in texts)
    name, *_, window = start.rsplit("_", words + 1)
    parameters = {parameter: getattr(found, parameter) for parameter in ("at", "k") if found.HasField(parameter)}
    if found.unique:
        parameters["unique"] = True
    if found.keeps_nulls:
        parameters["nulls"] = "keep"
    if found.HasField("step_us"):
        parameters["step"] = duration_text(_duration(found.step_us))
    if found.HasField("half_life_us"):
        parameters["half_life"] = duration_text(_duration(found.half_life_us))
    return name, _FUNCTIONS[function](
        found.value,
        over=[window],
        offset=[offset],
        by=found.by or None,
        where=found.filter or None,
        for_each={column: [_value(text, types[column])] for column, text in sorted(found.bucket.items())},
        description=view.annotations.columns.get(feature),
        **parameters,
    )


def _joined(parts: Sequence[Any]) -> Aggregate | None:
    """The aggregate that has exactly the features of these, in their order; none if there is no such one."""
    first: Aggregate = parts[0]
    if any(part.for_each.keys() != first.for_each.keys() for part in parts):
        return None
    over = list(dict.fromkeys(part.over[0] for part in parts))
    offsets = list(dict.fromkeys(part.offset[0] for part in parts))
    for_each = {column: list(dict.fromkeys(part.for_each[column][0] for part in parts)) for column in first.for_each}
    expanded = [
        replace(
            first,
            over=[window],
            offset=[offset],
            for_each={column: [one] for column, one in zip(for_each, values, strict=True)},
        )
        for *values, window, offset in itertools.product(*for_each.values(), over, offsets)
    ]
    joined = replace(first, over=over, offset=None if offsets == [_NO_OFFSET] else offsets, for_each=for_each)
    return joined if expanded == list(parts) else None


def _value(text: str, data_type: str) -> str | int | bool:
    if data_type == "string":
        return text
    return text == "true" if data_type == "bool" else int(text)


def _schedule(found: Any) -> datetime.timedelta | dict[str, Any] | None:
    if not found.HasField("refresh_every_us"):
        return None
    every = _duration(found.refresh_every_us)
    if not found.HasField("refresh_since_us"):
        return every
    until = {"until": from_us(found.refresh_until_us)} if found.HasField("refresh_until_us") else {}
    return {"every": every, "since": from_us(found.refresh_since_us), **until}


def _source(found: Any) -> dict[str, Any]:
    names = filter(found.HasField, ("files", "topic", "format", "table", "cursor", "delta", "changes", "max_drift"))
    source = {name: getattr(found, name) for name in ("connection", *names)}
    times = {"every": found.every_us, "settle": found.settle_us, "compare": found.compare_us}
    source |= {name: _duration(us) for name, us in times.items() if found.HasField(f"{name}_us")}
    source |= {"since": from_us(found.since_us)} if found.HasField("since_us") else {}
    conditions = {"where": found.where_json, "deleted": found.deleted_json}
    source |= {name: json.loads(text) for name, text in conditions.items() if text}
    # Only a view with a created time may state it.
    return source | ({} if found.known == "arrival" else {"known": found.known})


def _entity(view: Any) -> Entity:
    return Entity(view.entity, {column.name: column.type for column in view.keys})


def _annotations(view: Any) -> dict[str, Any]:
    found = view.annotations
    accept = [Accept(one.kind, one.feature or None, why=one.why) for one in view.accept]
    described = {"owner": found.owner or None, "description": found.description or None, "tags": dict(found.tags)}
    return described | {"accept": accept}


def _duration(duration_us: int) -> datetime.timedelta:
    return datetime.timedelta(microseconds=duration_us)
