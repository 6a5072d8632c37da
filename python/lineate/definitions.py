"""Definitions of entities, feature views and feature services.

They say the same as a YAML file, whose fields `lineate apply --help` explains.
"""

from __future__ import annotations

import datetime
import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from . import _html
from .errors import InvalidError, WrongTypeError

Duration = str | datetime.timedelta
"""`3h`, `1d12h`, or a `timedelta`."""


@dataclass(frozen=True)
class Entity:
    """What a row is about, with its keys in order and their types: `Entity("airport", {"origin": "string"})`."""

    name: str
    keys: Mapping[str, str]
    description: str | None = None

    def __post_init__(self) -> None:
        _check_types(f"keys of entity `{self.name}`", self.keys)

    def document(self) -> dict[str, Any]:
        """The entity as in a YAML file."""
        keys = [{"name": name, "type": data_type} for name, data_type in self.keys.items()]
        return _without_empty({"name": self.name, "keys": keys, "description": self.description})

    def __str__(self) -> str:
        return _yaml_text(self)


@dataclass(frozen=True)
class Feature:
    """A feature with more than a type."""

    type: str
    source: str | None = None
    """The name of its column in the data, if it is another one."""
    was: str | None = None
    """Its name in the previous version of the view. It keeps its values."""
    description: str | None = None

    def document(self, name: str) -> dict[str, Any]:
        """The feature as in a YAML file."""
        fields = {
            "name": name,
            "type": self.type,
            "was": self.was,
            "from": self.source,
            "description": self.description,
        }
        return _without_empty(fields)


@dataclass(frozen=True)
class View:
    """Rows with features of an entity: `View("weather", airport, {"temp": "float64"}, ttl="3h")`."""

    name: str
    entity: Entity | str
    features: Mapping[str, str | Feature]
    event_time: str = "event_timestamp"
    """The column that says when it happened."""
    created_time: str | None = None
    """When it was known: a column, or so long after the event time, such as `date + 1d`."""
    ttl: Duration | None = None
    """How long a row is an answer; without it, for ever."""
    retention: Duration | None = None
    """How long rows are kept after their event time; without it, for ever."""
    naive_times: str | None = None
    """`utc` reads times without a zone as UTC. Otherwise they are refused."""
    sources: Mapping[str, str] = field(default_factory=dict)
    """For keys and times: the name of the column in the data, if it is another one."""
    owner: str | None = None
    description: str | None = None
    tags: Mapping[str, str] = field(default_factory=dict)

    def __post_init__(self) -> None:
        _check_types(f"features of view `{self.name}`", self.features, or_feature=True)

    def use(
        self,
        *features: str,
        exclude: Sequence[str] = (),
        alias: str | None = None,
        keys: Mapping[str, str] | None = None,
    ) -> dict[str, Any]:
        """Features of this view for a service. If none is named, all of them but those of `exclude`. `alias` is the
        prefix of their columns, and `keys` maps keys of the view to columns of a request."""
        fields = {
            "view": self.name,
            "features": list(features),
            "exclude": list(exclude),
            "as": alias,
            "keys": dict(keys or {}),
        }
        return _without_empty(fields)

    def document(self) -> dict[str, Any]:
        """The view as in a YAML file."""
        features = [
            (feature if isinstance(feature, Feature) else Feature(feature)).document(name)
            for name, feature in self.features.items()
        ]
        fields = {
            "name": self.name,
            "entity": self.entity.name if isinstance(self.entity, Entity) else self.entity,
            "event_time": self.event_time,
            "created_time": self.created_time,
            "ttl": duration_text(self.ttl),
            "retention": duration_text(self.retention),
            "naive_times": self.naive_times,
            "from": dict(self.sources),
            "owner": self.owner,
            "description": self.description,
            "tags": dict(self.tags),
        }
        return _without_empty(fields) | {"features": features}

    def __str__(self) -> str:
        return _yaml_text(self)

    def _repr_html_(self) -> str:
        document = self.document()
        features = document.pop("features")
        facts = [(name, _flat(value)) for name, value in document.items() if name != "name"]
        rows = [[feature["name"], feature["type"], feature.get("description", "")] for feature in features]
        return _html.section(f"View {self.name}", facts, _html.table(["Feature", "Type", "Description"], rows))


@dataclass(frozen=True)
class Service:
    """The features that a model reads: `Service("delay_model", [weather, "route.delay"])`."""

    name: str
    features: Sequence[View | str | Mapping[str, Any]]
    """Views with all their features, `view.feature`, or what `View.use` returns."""
    request: Mapping[str, str] = field(default_factory=dict)
    """What requests and labels have beside the keys, with their types: `{"amount": "float64"}`."""
    on_demand: Mapping[str, str] = field(default_factory=dict)
    """Features that are computed for each request and label, in SQL: `{"ratio": "amount / customer__average"}`."""
    owner: str | None = None
    description: str | None = None
    tags: Mapping[str, str] = field(default_factory=dict)

    def __post_init__(self) -> None:
        _check_types(f"request data of service `{self.name}`", self.request)
        if isinstance(self.features, str | View) or not isinstance(self.features, Sequence):
            found = type(self.features).__name__
            expected = "expected a list, such as [view]"
            raise WrongTypeError(f"the features of service `{self.name}` are a {found}; {expected}")

    def document(self) -> dict[str, Any]:
        """The service as in a YAML file."""
        features = [f"{used.name}.*" if isinstance(used, View) else used for used in self.features]
        fields = {
            "request": [{"name": name, "type": data_type} for name, data_type in self.request.items()],
            "on_demand": [{"name": name, "expression": text} for name, text in self.on_demand.items()],
            "owner": self.owner,
            "description": self.description,
            "tags": dict(self.tags),
        }
        return {"name": self.name, "features": features} | _without_empty(fields)

    def __str__(self) -> str:
        return _yaml_text(self)

    def _repr_html_(self) -> str:
        document = self.document()
        facts = [(name, _flat(document[name])) for name in ("owner", "description", "tags") if name in document]
        rows = []
        for used in self.features:
            if isinstance(used, View):
                features = used.document()["features"]
                rows += [[f"{used.name}__{feature['name']}", feature["type"]] for feature in features]
            else:
                rows.append([_flat(used), ""])
        rows += [[name, f"= {expression}"] for name, expression in self.on_demand.items()]
        rows += [[name, f"{data_type}, sent with the keys"] for name, data_type in self.request.items()]
        return _html.section(f"Service {self.name}", facts, _html.table(["Feature", "Type"], rows))


Definition = Entity | View | Service


def _yaml_text(definition: Definition) -> str:
    from ._yaml import definition_yaml  # It imports this module.

    return definition_yaml(definition)


def definitions_document(definitions: Iterable[Definition], project: str) -> dict[str, Any]:
    """The content of a definition file with these definitions, and the entities of the views among them."""
    found = list(definitions)
    used = (view.entity for view in found if isinstance(view, View))
    named: list[Definition] = [entity for entity in used if isinstance(entity, Entity)]
    document: dict[str, Any] = {"project": project}
    for key, kind in (("entities", Entity), ("views", View), ("services", Service)):
        chosen = {one.name: one.document() for one in named + found if isinstance(one, kind)}
        if chosen:
            document[key] = list(chosen.values())
    return document


_UNITS = {"d": 86_400_000_000, "h": 3_600_000_000, "m": 60_000_000, "s": 1_000_000, "ms": 1_000, "us": 1}
_DURATION = re.compile(f"([0-9]+({'|'.join(_UNITS)}))+")
_DURATION_PART = re.compile("([0-9]+)([a-z]+)")


def duration_text(duration: Duration | None) -> str | None:
    """A duration as in a YAML file: `1d12h`."""
    if not isinstance(duration, datetime.timedelta):
        return duration
    left, text = duration // datetime.timedelta(microseconds=1), ""
    for unit, size in _UNITS.items():
        count, left = divmod(left, size)
        text += f"{count}{unit}" if count else ""
    return text or "0s"


def duration_us(duration: Duration) -> int:
    """The microseconds of a duration, which may be zero."""
    if isinstance(duration, datetime.timedelta):
        if duration.days >= 0:
            return duration // datetime.timedelta(microseconds=1)
    elif isinstance(duration, str) and _DURATION.fullmatch(duration):
        return sum(int(count) * _UNITS[unit] for count, unit in _DURATION_PART.findall(duration))
    raise _not_a_duration(duration)


def duration_s(duration: Duration) -> float:
    """The seconds of a duration that is not zero."""
    seconds = duration_us(duration) / 1e6
    if not seconds:
        raise _not_a_duration(duration)
    return seconds


def _not_a_duration(duration: object) -> InvalidError:
    return InvalidError(f"`{duration}` is not a duration; write it as 10s, 1m30s or 500ms")


_OF_PYTHON = {bool: "bool", int: "int64", float: "float64", str: "string", bytes: "bytes"}


def _check_types(what: str, types: Any, *, or_feature: bool = False) -> None:
    """Checks that each name has a type, which is text."""
    if not isinstance(types, Mapping):
        found = type(types).__name__
        advice = 'expected a dictionary with their types, such as {"age": "int64"}; `lineate.infer` finds them in data'
        raise WrongTypeError(f"the {what} are a {found}; {advice}")
    for name, data_type in types.items():
        if not isinstance(data_type, str) and not (or_feature and isinstance(data_type, Feature)):
            wanted = _OF_PYTHON.get(data_type, "int64") if isinstance(data_type, type) else "int64"
            raise WrongTypeError(
                f'the {what}: the type of `{name}` is {data_type!r}; write it as text, such as "{wanted}"'
            )


def _without_empty(fields: Mapping[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in fields.items() if value not in (None, [], {})}


def _flat(value: Any) -> str:
    return ", ".join(f"{key}: {inner}" for key, inner in value.items()) if isinstance(value, dict) else str(value)
