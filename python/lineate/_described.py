"""Definitions from the documents of a server, which are definition files in JSON. Applying one changes nothing."""

from __future__ import annotations

import dataclasses
import datetime
import json
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from ._times import Time, from_us, to_us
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
    duration_us,
)
from .errors import UnsupportedError
from .files import FileOptions

_FUNCTIONS = {
    one._FUNCTION: one
    for one in (Count, Sum, Avg, Min, Max, Variance, Distinct, Percentile, LastK, TopK, Mode, Histogram)
}


def view_of(described: Any) -> View | Aggregates:
    """The view in a reply of `Describe`. A setting of its document becomes the argument with the same name.

    Raises:
        UnsupportedError: This package cannot say the same, so applying the result would change the view.
    """
    resolved = described.view
    (settings,) = json.loads(described.document)["views"]
    arguments = _converted(settings, _VIEW_SETTINGS)
    arguments["entity"] = Entity(resolved.entity, {key.name: key.type for key in resolved.keys})
    if "aggregates" in arguments:
        arguments["features"] = _aggregates(resolved.name, arguments.pop("aggregates"))
        # With its version, so that the object of an earlier version keeps its events.
        arguments["events"] = resolved.events
        return _build(Aggregates, arguments)
    arguments["sources"] = arguments.pop("from", {})
    if "sql" not in arguments:
        # `View` has a default for it. In a file, a view that names none has no times.
        arguments.setdefault("event_time", "")
    return _build(View, arguments)


def _build[Built](kind: type[Built], arguments: Mapping[str, Any]) -> Built:
    assert dataclasses.is_dataclass(kind)
    if unknown := arguments.keys() - {field.name for field in dataclasses.fields(kind)}:
        raise UnsupportedError(f"this package does not know the setting `{min(unknown)}`; upgrade it")
    return kind(**arguments)


def _converted(settings: Mapping[str, Any], conversions: Mapping[str, Callable[[Any], Any]]) -> dict[str, Any]:
    return {name: conversions[name](value) if name in conversions else value for name, value in settings.items()}


def _aggregates(view: str, listed: Sequence[Mapping[str, Any]]) -> dict[str, Aggregate]:
    aggregates: dict[str, Aggregate] = {}
    for settings in listed:
        arguments = dict(settings)
        name = arguments.pop("name")
        if name in aggregates:
            raise UnsupportedError(
                f"view `{view}` has several aggregates that are called `{name}`, which a dictionary cannot hold; "
                f"`lineate show view:{view} --format yaml` exports them"
            )
        function = next((function for function in _FUNCTIONS if function in arguments), None)
        if function is None:
            raise UnsupportedError(f"this package does not know the function of `{name}` in view `{view}`; upgrade it")
        arguments["value"] = arguments.pop(function)
        aggregates[name] = _build(_FUNCTIONS[function], arguments)
    return aggregates


def _features(listed: Sequence[Mapping[str, str]]) -> dict[str, str | Feature]:
    features: dict[str, str | Feature] = {}
    for settings in listed:
        feature = Feature(settings["type"], settings.get("from"), description=settings.get("description"))
        features[settings["name"]] = feature.type if feature == Feature(feature.type) else feature
    return features


def _schedule(refresh: Mapping[str, str]) -> Any:
    schedule = _converted(refresh, {"every": _duration, "since": _time, "until": _time})
    return schedule if "since" in schedule else schedule["every"]


def _source(source: Mapping[str, Any]) -> dict[str, Any]:
    return _converted(source, {"every": _duration, "settle": _duration, "compare": _duration, "since": _time})


def _duration(text: str) -> datetime.timedelta:
    return datetime.timedelta(microseconds=duration_us(text))


def _time(text: str) -> Time:
    time_us = to_us(text)
    assert time_us is not None
    return from_us(time_us)


_VIEW_SETTINGS: dict[str, Callable[[Any], Any]] = {
    "ttl": _duration,
    "retention": _duration,
    "fresh": _duration,
    "features": _features,
    "refresh": _schedule,
    "source": _source,
    "files": lambda files: _build(FileOptions, files),
    "rules": lambda rules: [Rule(rule["name"], rule["check"], rule["else"]) for rule in rules],
    "accept": lambda accept: [_build(Accept, finding) for finding in accept],
}
"""The settings that have another type in Python than in a file. All others are passed as they are."""
