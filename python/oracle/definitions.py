"""Reads the YAML that `lineate apply` reads: entities, views, services."""

import itertools
import re
from dataclasses import dataclass, field, replace
from pathlib import Path

import pyarrow as pa
import yaml

from . import local_days

_SECONDS = {"w": 604_800, "d": 86_400, "h": 3_600, "m": 60, "s": 1}
FUNCTIONS = ("count", "sum", "avg", "min", "max", "variance", "distinct", "percentile", "last_k")
FUNCTIONS += ("top_k", "mode", "histogram")
_DURATION = re.compile(r"(?:\d+(?:ms|us|[wdhms]))+")
_DURATION_PART = re.compile(r"(\d+)(ms|us|[wdhms])")


class InputError(Exception):
    """The definitions or the files are wrong; the message says what would be right."""


@dataclass(frozen=True)
class Column:
    name: str
    type: pa.DataType


@dataclass(frozen=True)
class Aggregate:
    """One feature of a view of aggregates. Its type follows from its values."""

    name: str
    function: str
    value: str
    """A column, an expression, or `*`."""
    window_us: int | None
    """None for `all`."""
    where: str | None = None
    bucket: tuple[tuple[str, object], ...] = ()
    """Columns, each with the value that it must have."""
    at: float | None = None
    k: int | None = None
    offset_us: int = 0
    unique: bool = False
    half_life_us: int | None = None
    step_us: int = 1
    keeps_nulls: bool = False
    by: str | None = None
    """A column or an expression. Each of its values has a window of its own."""
    time_zone: str = "UTC"
    """That of the events. Steps of whole days follow it."""

    def covers(self, event_us: int, time_us: int) -> bool:
        """Whether the window at a time has an event time."""
        length_us = self.window_us or 0
        if self.step_us % local_days.DAY_US == 0:
            zone = local_days.zone_named(self.time_zone)
            start_us, end_us = local_days.bounds(zone, self.step_us, self.offset_us, length_us, time_us)
        else:
            end_us = (time_us - self.offset_us) // self.step_us * self.step_us
            start_us = end_us - length_us
        return event_us < end_us and (self.window_us is None or start_us <= event_us)


@dataclass(frozen=True)
class View:
    name: str
    keys: tuple[Column, ...]
    event_time: str
    created_time: str | None
    ttl_us: int | None
    naive_utc: bool
    features: tuple[Column, ...] | tuple[Aggregate, ...]
    identity: tuple[str, ...] | None = None
    """The features that identify an event. None if every row is one, or if the rows are not events."""
    events: "View | None" = None
    """The view that it aggregates, if it does."""
    time_zone: str = "UTC"


@dataclass(frozen=True)
class Use:
    """One view as a service uses it: under an alias, with its keys taken from these spine columns, in order.

    A key that comes from a feature has `alias.feature` instead of a column.
    """

    view: View
    alias: str
    spine_keys: tuple[str, ...]
    features: list[Column] = field(default_factory=list)
    pool: str | None = None
    """How the rows of a list of keys become one value."""


@dataclass(frozen=True)
class OnDemand:
    name: str
    expression: str
    hidden: bool


@dataclass(frozen=True)
class Service:
    name: str
    uses: dict[str, Use]
    """By alias."""
    outputs: list[tuple[str, Column]]
    """Alias and feature of each output column, in order."""
    hidden: list[tuple[str, Column]] = field(default_factory=list)
    """The same for the features that only keys and expressions read."""
    on_demand: list[OnDemand] = field(default_factory=list)
    views: dict[str, View] = field(default_factory=dict)
    """All views of the file, by name. A target can read one that the service does not."""


@dataclass(frozen=True)
class Target:
    """A label from later events: `VIEW.FEATURE`, at the time of the label plus `after`."""

    feature: str
    after: str


def duration_us(text: str) -> int:
    """Microseconds of `3h`, `1d12h`, `500us`."""
    if not _DURATION.fullmatch(str(text)):
        raise InputError(f"`{text}` is not a duration; write it as `1d12h` or `500us`")
    units = {"us": 1, "ms": 1_000} | {unit: seconds * 1_000_000 for unit, seconds in _SECONDS.items()}
    return sum(int(number) * units[unit] for number, unit in _DURATION_PART.findall(text))


def load(path: str | Path, service_name: str) -> Service:
    """The service of this name with everything it uses."""
    document = yaml.safe_load(Path(path).read_text())
    entities = {entity["name"]: entity for entity in document.get("entities", [])}
    # The rows of a derived view are not in any file.
    written = [view for view in document.get("views", []) if "sql" not in view]
    views = {view["name"]: _view(view, entities) for view in written if "events" not in view}
    views |= {view["name"]: _aggregates(view, entities, views) for view in written if "events" in view}
    services = {service["name"]: service for service in document.get("services", [])}
    return _service(_known(services, service_name, "service"), views)


def _known(things: dict, name: str, what: str):
    if name not in things:
        raise InputError(f"no {what} `{name}`; there are {', '.join(sorted(things)) or 'none'}")
    return things[name]


def _view(raw: dict, entities: dict) -> View:
    entity = _known(entities, raw["entity"], "entity")
    created = raw.get("created_time")
    return View(
        name=raw["name"],
        keys=tuple(_column(key) for key in entity["keys"]),
        event_time=raw["event_time"],
        created_time=created,
        ttl_us=duration_us(raw["ttl"]) if raw.get("ttl") is not None else None,
        naive_utc=raw.get("naive_times") == "utc",
        features=tuple(_column(feature) for feature in raw["features"]),
        identity=tuple(raw["identity"]) if isinstance(raw.get("identity"), list) else None,
        time_zone=raw.get("files", {}).get("time_zone", "UTC"),
    )


def _aggregates(raw: dict, entities: dict, views: dict[str, View]) -> View:
    events = _known(views, raw["events"], "view of events")
    keys = tuple(_column(key) for key in _known(entities, raw["entity"], "entity")["keys"])
    features = tuple(feature for aggregate in raw["aggregates"] for feature in _expanded(aggregate, events.time_zone))
    return replace(events, name=raw["name"], keys=keys, ttl_us=None, features=features, identity=None, events=events)


def _expanded(raw: dict, time_zone: str = "UTC") -> list[Aggregate]:
    """A feature for each bucket, window and offset."""
    functions = [function for function in FUNCTIONS if function in raw]
    if len(functions) != 1:
        raise InputError(f"aggregate `{raw['name']}` needs exactly one of {', '.join(FUNCTIONS)}")
    columns = sorted(raw.get("for_each", {}))
    return [
        Aggregate(
            name="_".join([raw["name"].rstrip("_"), *map(_in_name, values), window, *_before(offset)]),
            function=functions[0],
            value=raw[functions[0]].strip(),
            window_us=None if window == "all" else duration_us(window),
            where=raw.get("where"),
            bucket=tuple(zip(columns, values, strict=True)),
            at=raw.get("at"),
            k=raw.get("k"),
            offset_us=duration_us(offset),
            unique=raw.get("unique", False),
            half_life_us=duration_us(raw["half_life"]) if "half_life" in raw else None,
            step_us=duration_us(raw.get("step", "1us")),
            keeps_nulls=raw.get("nulls") == "keep",
            by=raw.get("by"),
            time_zone=time_zone,
        )
        for values in itertools.product(*(raw["for_each"][column] for column in columns))
        for window in _listed(raw["over"])
        for offset in _listed(raw.get("offset") or "0s")
    ]


def _listed(one_or_many: str | list[str]) -> list[str]:
    return one_or_many if isinstance(one_or_many, list) else [one_or_many]


def _before(offset: str) -> list[str]:
    return ["before", offset] if duration_us(offset) else []


def _in_name(value: object) -> str:
    sign = ["minus"] if re.fullmatch(r"-0*[1-9]\d*", str(value)) else []
    return "_".join(sign + re.findall("[a-z0-9]+", str(value).lower()))


def _column(raw: dict) -> Column:
    return Column(raw["name"], arrow_type(raw["type"]))


def _service(raw: dict, views: dict[str, View]) -> Service:
    uses: dict[str, Use] = {}
    outputs: list[tuple[str, Column]] = []
    hidden: list[tuple[str, Column]] = []
    for item in raw["features"]:
        view, alias, spine_keys, wanted = _item(item, views)
        options = item if isinstance(item, dict) else {}
        use = uses.setdefault(alias, Use(view, alias, spine_keys, pool=options.get("pool")))
        if (use.view, use.spine_keys, use.pool) != (view, spine_keys, options.get("pool")):
            raise InputError(f"`{alias}` stands for two views, sets of keys or pools in service `{raw['name']}`")
        by_name = {feature.name: feature for feature in view.features}
        for name in wanted or by_name:
            feature = _known(by_name, name, f"feature of view `{view.name}`")
            if feature in use.features:
                raise InputError(f"`{alias}.{name}` occurs twice in service `{raw['name']}`")
            use.features.append(feature)
            (hidden if options.get("hidden") else outputs).append((alias, feature))
    on_demand = [OnDemand(one["name"], one["expression"], one.get("hidden", False)) for one in raw.get("on_demand", [])]
    return Service(raw["name"], uses, outputs, hidden, on_demand, views)


def _item(item: str | dict, views: dict[str, View]) -> tuple[View, str, tuple[str, ...], list[str]]:
    """View, alias, spine columns of the keys, and the features named (none means all)."""
    if isinstance(item, str):
        view_name, _, feature = item.partition(".")
        view = _known(views, view_name, "view")
        wanted = [] if feature in ("", "*") else [feature]
        return view, view.name, tuple(key.name for key in view.keys), wanted
    view = _known(views, item["view"], "view")
    renamed = item.get("keys", {})
    for name in renamed:
        _known({key.name: key for key in view.keys}, name, f"key of view `{view.name}`")
    spine_keys = tuple(renamed.get(key.name, key.name) for key in view.keys)
    wanted = [name for name in item.get("features", []) if name != "*"]
    return view, item.get("as", view.name), spine_keys, wanted


_SIMPLE = {
    "bool": pa.bool_(),
    "int32": pa.int32(),
    "int64": pa.int64(),
    "float32": pa.float32(),
    "float64": pa.float64(),
    "string": pa.string(),
    "bytes": pa.binary(),
    "timestamp": pa.timestamp("us", "UTC"),
    "date": pa.date32(),
    "uuid": pa.binary(16),
    "json": pa.string(),
}


def arrow_type(text: str) -> pa.DataType:
    """The Arrow type of a feature. Of the extension types uuid and json this is the storage."""
    parsed, rest = _parse_type(text.replace(" ", ""))
    if rest:
        raise InputError(f"`{text}` is not a type: `{rest}` is left over")
    return parsed


def _parse_type(text: str) -> tuple[pa.DataType, str]:
    word = re.match(r"\w*", text).group()
    rest = text[len(word):]
    if word in _SIMPLE:
        return _SIMPLE[word], rest
    if word == "decimal" and (found := re.match(r"\((\d+),(\d+)\)", rest)):
        return pa.decimal128(int(found[1]), int(found[2])), rest[found.end():]
    if word == "vector" and (found := re.match(r"<(float32|float64),(\d+)>", rest)):
        item = pa.field("item", _SIMPLE[found[1]], nullable=False)
        return pa.list_(item, int(found[2])), rest[found.end():]
    if word == "list" and rest.startswith("<"):
        item, rest = _parse_type(rest[1:])
        return pa.list_(pa.field("item", item)), _after(rest, ">")
    if word == "map" and rest.startswith("<string,"):
        value, rest = _parse_type(rest[len("<string,"):])
        return pa.map_(pa.string(), value), _after(rest, ">")
    if word == "struct" and rest.startswith("<"):
        fields = []
        while rest[0] in "<,":
            name, _, rest = rest[1:].partition(":")
            data_type, rest = _parse_type(rest)
            fields.append(pa.field(name, data_type))
        return pa.struct(fields), _after(rest, ">")
    raise InputError(f"`{text}` does not begin with a type")


def _after(text: str, mark: str) -> str:
    if not text.startswith(mark):
        raise InputError(f"expected `{mark}` before `{text}`")
    return text[len(mark):]
