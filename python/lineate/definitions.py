"""Definitions of entities, feature views, aggregates of events, feature services, checks and monitors.

They say the same as a YAML file, whose fields `lineate apply --help` explains.
"""

from __future__ import annotations

import datetime
import functools
import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import KW_ONLY, dataclass, field
from typing import TYPE_CHECKING, Any, ClassVar

from . import _html
from ._fields import (
    check_instance,
    check_not_column,
    check_several,
    check_single,
    check_values,
    check_windows,
    needing_windows,
)
from ._times import TimeLike, from_us, to_us
from .errors import InvalidError, WrongTypeError
from .files import FileOptions, _stated

if TYPE_CHECKING:
    from .training_set import TrainingSetFacts

Duration = str | datetime.timedelta
"""`3h`, `1d12h`, or a `timedelta`."""
_EVENT_TIME = "event_timestamp"
_ONE_ENTITY = "one `Entity`, its name, or None; an entity can have several keys"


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
class Rule:
    """A condition that each new row of a view must meet: `Rule("positive", "amount >= 0", "reject")`."""

    name: str
    check: str
    """The condition, in SQL. Null passes."""
    otherwise: str = "warn"
    """`else` in YAML. `warn` writes a row that breaks it, `reject` refuses its load or batch, and `hold` keeps it in
    `VIEW_held` until `Store.fill` releases it."""

    def document(self) -> dict[str, Any]:
        """The rule as in a YAML file."""
        return {"name": self.name, "check": self.check, "else": self.otherwise}


@dataclass(frozen=True)
class Accept:
    """A finding of `TrainingSet.leaks` that is no leak: `Accept("later_time", "country", why="it never changes")`."""

    kind: str
    """The rule. An accepted `restated` covers only the writes before it was applied with its present reason."""
    feature: str | None = None
    """A feature of the view, or a column of the service. None for all."""
    _: KW_ONLY
    why: str
    """The reason. It is recorded."""

    def document(self) -> dict[str, Any]:
        """The finding as in a YAML file."""
        return _without_empty({"kind": self.kind, "feature": self.feature}) | {"why": self.why}


def _accept_document(accept: Sequence[Accept | Mapping[str, str]]) -> dict[str, Any]:
    if not isinstance(accept, list | tuple) or not all(isinstance(one, Accept | Mapping) for one in accept):
        example = '[lineate.Accept("later_time", "country", why="it never changes")]'
        raise WrongTypeError(f"`accept` must be a list of findings, such as {example}")
    return _without_empty({"accept": [one.document() if isinstance(one, Accept) else dict(one) for one in accept]})


class _Use(dict[str, Any]):
    """Some features of a view, as in a YAML file. It keeps the view, which is applied with the service."""

    view: _Usable


class _Usable:
    """Has features that a service can use."""

    name: str

    def use(
        self,
        *features: str,
        exclude: Sequence[str] = (),
        alias: str | None = None,
        keys: Mapping[str, str] | None = None,
        pool: str | None = None,
        hidden: bool = False,
    ) -> dict[str, Any]:
        """Features of this view for a service. If none is named, all of them but those of `exclude`. `alias` is the
        prefix of their columns, and `keys` maps keys of the view to columns of a request, or to features of another
        view of the service: `{"merchant_id": "cards.home_merchant"}`.

        If that feature is a list or a `Count` with `by`, each of its keys is looked up, and the results are lists.
        `pool` combines them instead: `avg`, `sum`, `min`, `max`, `distinct`, `mode` or `histogram`. `hidden` features
        are only for keys and on-demand features, and are not returned."""
        pools = ("avg", "sum", "min", "max", "distinct", "mode", "histogram")
        if pool is not None and pool not in pools:
            advice = f"write one of {', '.join(pools)}, or leave it out to get a list"
            raise InvalidError(f"`{pool}` is not a pool for view `{self.name}`; {advice}")
        if any(isinstance(feature, list | tuple) for feature in features):
            raise WrongTypeError('`use` takes features one by one, as in `use("a", "b")`; a list needs `*` before it')
        fields = {
            "view": self.name,
            "features": list(features),
            "exclude": list(exclude),
            "as": alias,
            "keys": dict(keys or {}),
            "pool": pool,
            "hidden": hidden or None,
        }
        used = _Use(_without_empty(fields))
        for feature in (*features, *used.get("exclude", ())):
            check_not_column(feature, with_view=False)
        for source in used.get("keys", {}).values():
            check_not_column(source, with_view=True)
        used.view = self
        return used


@dataclass(frozen=True)
class View(_Usable):
    """Rows with features of an entity: `View("weather", airport, {"temp": "float64"}, ttl="3h")`."""

    name: str
    entity: Entity | str | None
    """None for features that are the same for every entity, such as an exchange rate."""
    features: Mapping[str, str | Feature] = field(default_factory=dict)
    event_time: str = _EVENT_TIME
    """The column that says when it happened. Empty for a table without times, such as products."""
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
    _: KW_ONLY
    identity: Sequence[str] | None = None
    """Makes the rows events, for `Aggregates`. Rows with the same keys, event time and values of these features are
    versions of one event. With `"row"`, every row is an event."""
    sql: str | None = None
    """Makes it a derived view, whose rows and features are those of this query. It returns one row for each key."""
    refresh: Duration | Mapping[str, Duration | TimeLike] | None = None
    """How often the query runs: `"1d"`, or `{"every": "1d", "since": "2026-01-01"}`. With `since`, an `until`
    ends the schedule. Also see `Store.refresh`."""
    inputs: Sequence[str] = field(default_factory=list)
    """Earlier versions of the views that `sql` reads, such as `["sales@v1"]`. By default, it reads the newest ones."""
    files: FileOptions | None = None
    """How its files are read."""
    rules: Sequence[Rule] = field(default_factory=list)
    """What each new row must meet. Changing them makes no new version."""
    fresh: Duration | None = None
    """Adds a check that fails if no row has an event time within so long. A mirror of states also passes if it was
    compared with its source in that time, unless the newest file or table version is older."""
    source: Mapping[str, Any] | None = None
    """Where the server reads its rows, as in a YAML file: `{"connection": "lake", "files": "sales/*.csv"}`. `every`,
    `settle` and `compare` can be a `timedelta`, and `since` a date or a time."""
    past: str | None = None
    """From when a correction or deletion counts if it leaves its created time alone. With `"keep"`, it counts
    from when it is written. With `"restate"`, it replaces the old row for earlier labels too. This concerns pushes and
    loads that do not choose themselves; a source always keeps the past. Changing it makes no new version, and None
    leaves it as it is. A new view keeps the past."""
    counts_from: str | None = None
    """With `"own_time"`, every row counts from its created time, and the view never becomes live. With `"arrival"`,
    the view is live at once. By default, it becomes live with the first row that happened after its first write.
    Changing it makes no new version, and None leaves it as it is."""
    unique_ids: bool | None = None
    """Declares that an id of `identity` occurs once for each key, so that an event whose time is corrected counts once.
    Changing it makes no new version, and None leaves it as it is."""
    accept: Sequence[Accept | Mapping[str, str]] = field(default_factory=list)
    """Findings of `TrainingSet.leaks` that are no leaks in any service. Changing them makes no new version."""

    def __post_init__(self) -> None:
        _check_types(f"features of view `{self.name}`", self.features, or_feature=True)
        check_instance(self, "entity", Entity | str | None, _ONE_ENTITY)
        if not isinstance(self.rules, list | tuple) or not all(isinstance(one, Rule) for one in self.rules):
            example = '[lineate.Rule("positive", "amount >= 0", "reject")]'
            raise WrongTypeError(f"the rules of view `{self.name}` must be a list of rules, such as {example}")
        if self.source is not None and not isinstance(self.source, Mapping):
            example = '{"connection": "lake", "files": "sales/*.csv"}'
            raise WrongTypeError(f"the source of view `{self.name}` must be a dictionary, such as {example}")

    def document(self) -> dict[str, Any]:
        """The view as in a YAML file."""
        features = [
            (feature if isinstance(feature, Feature) else Feature(feature)).document(name)
            for name, feature in self.features.items()
        ]
        fields = {
            "name": self.name,
            "entity": _name(self.entity),
            "sql": self.sql,
            "inputs": _texts(self.inputs),
            "refresh": _schedule(self.refresh),
            "event_time": None if self.sql and self.event_time == _EVENT_TIME else self.event_time or None,
            "created_time": self.created_time,
            "counts_from": self.counts_from,
            "past": self.past,
            "ttl": duration_text(self.ttl),
            "retention": duration_text(self.retention),
            "fresh": duration_text(self.fresh),
            "naive_times": self.naive_times,
            "files": _stated(self.files),
            "from": dict(self.sources),
            "owner": self.owner,
            "description": self.description,
            "tags": dict(self.tags),
        }
        document = _without_empty(fields)
        if self.source is not None:
            document["source"] = _source(self.source)
        if self.identity is not None:
            document["identity"] = self.identity if isinstance(self.identity, str) else list(self.identity)
        if self.unique_ids is not None:
            document["unique_ids"] = self.unique_ids
        if features or not self.sql:
            document["features"] = features
        rules = _without_empty({"rules": [rule.document() for rule in self.rules]})
        return document | rules | _accept_document(self.accept)

    def __str__(self) -> str:
        return _yaml_text(self)

    def _repr_html_(self) -> str:
        document = self.document()
        features = document.pop("features", [])
        rules = [list(rule.values()) for rule in document.pop("rules", [])]
        facts = [(name, _flat(value)) for name, value in document.items() if name != "name"]
        rows = [[feature["name"], feature["type"], feature.get("description", "")] for feature in features]
        width = 3 if any(description for *_, description in rows) else 2
        tables = [_html.table(["Feature", "Type", "Description"][:width], [row[:width] for row in rows])]
        tables += [_html.table(["Rule", "Check", "Else"], rules)] if rules else []
        return _html.section(f"View {self.name}", facts, *tables)


@needing_windows
@dataclass(frozen=True)
class Aggregate:
    """A function of the events in some windows, such as `Sum`. Events whose value is null are skipped."""

    _FUNCTION: ClassVar[str]

    value: str
    """A column of the events, or an expression in SQL over their columns."""
    _: KW_ONLY
    over: Duration | Sequence[Duration]
    """The windows. Each is a feature, such as `spent_1h`. At a time, it has the events of so long before it.
    `"all"` has all earlier events."""
    offset: Duration | Sequence[Duration] | None = None
    """How long before that time the windows end. Each offset has its own features, such as `spent_7d_before_28d`. An
    offset of zero gives the plain name."""
    step: Duration | None = None
    """Makes windows of whole hours, days or weeks, such as `"1d"` for daily totals. Days are those of the events'
    `time_zone`, and weeks begin on Monday. Without it, the windows slide."""
    by: str | None = None
    """For `Count`, `Sum`, `Avg`, `Min` and `Max`: a column or an expression that groups the events. The result is a map
    with an entry for each of its values."""
    where: str | None = None
    """A condition in SQL that events must meet."""
    for_each: Mapping[str, Sequence[str | int | bool]] = field(default_factory=dict)
    """Values of columns that get features of their own: `{"channel": ["web"]}` makes `spent_web_1h`."""
    description: str | None = None

    def __post_init__(self) -> None:
        if type(self) is Aggregate:
            raise WrongTypeError("an `Aggregate` has no function; use `Count`, `Sum` or another one")
        if not isinstance(self.for_each, Mapping) or any(isinstance(one, str) for one in self.for_each.values()):
            raise WrongTypeError('`for_each` is a dictionary of lists, such as {"channel": ["web", "shop"]}')
        check_single(self, value="one column or expression, as text", where="one condition; join several with AND")
        check_single(self, k="one `int`", at="one `float`", half_life="one duration", description="text")
        check_single(self, step="one duration", nulls='"keep" or "skip"', by="one column or expression, as text")
        check_windows(self)

    def document(self, name: str) -> dict[str, Any]:
        """The aggregate as in a YAML file."""
        fields = {
            "name": name,
            self._FUNCTION: self.value,
            "by": self.by,
            **{parameter: getattr(self, parameter, None) for parameter in ("at", "k")},
            "unique": getattr(self, "unique", None) or None,
            "nulls": getattr(self, "nulls", None),
            "half_life": duration_text(getattr(self, "half_life", None)),
            "over": _duration_texts(self.over),
            "offset": _duration_texts(self.offset),
            "step": duration_text(self.step),
            "where": self.where,
            "for_each": {column: list(values) for column, values in self.for_each.items()},
            "description": self.description,
        }
        return _without_empty(fields)


@needing_windows
@dataclass(frozen=True)
class Count(Aggregate):
    """The number of events, or of those with a value: `Count(over=["1h"])`."""

    _FUNCTION = "count"
    value: str = "*"
    half_life: Duration | None = field(default=None, kw_only=True)
    """Halves the weight of an event whenever it gets so much older. The result is a float."""


@needing_windows
@dataclass(frozen=True)
class Sum(Aggregate):
    """The exact sum, rounded once: `Sum("amount", over=["1h", "30d"])`. It is 0 without events."""

    _FUNCTION = "sum"
    half_life: Duration | None = field(default=None, kw_only=True)
    """Halves the weight of an event whenever it gets so much older. The result is a float."""


class Avg(Aggregate):
    """The exact sum, divided by the count."""

    _FUNCTION = "avg"

    if not TYPE_CHECKING:  # Type checkers keep the inherited signature.

        @functools.wraps(Aggregate.__init__)
        def __init__(self, *arguments: Any, **options: Any) -> None:
            if "half_life" in options:
                advice = "for a decayed mean, divide a `Sum` by a `Count` with that `half_life` in an on-demand feature"
                raise WrongTypeError(f"`Avg` has no `half_life`; {advice}")
            super().__init__(*arguments, **options)


class Min(Aggregate):
    """The least value."""

    _FUNCTION = "min"


class Max(Aggregate):
    """The greatest value."""

    _FUNCTION = "max"


class Variance(Aggregate):
    """The population variance."""

    _FUNCTION = "variance"


class Distinct(Aggregate):
    """The exact number of distinct values."""

    _FUNCTION = "distinct"


@needing_windows
@dataclass(frozen=True)
class Percentile(Aggregate):
    """The value with the nearest rank, to eight significant bits: `Percentile("amount", at=0.95, over=["7d"])`."""

    _FUNCTION = "percentile"
    at: float
    """From 0 to 1."""


@needing_windows
@dataclass(frozen=True)
class LastK(Aggregate):
    """A list of the latest values, the latest first: `LastK("amount", k=3, over=["1d"])`."""

    _FUNCTION = "last_k"
    k: int
    unique: bool = field(default=False, kw_only=True)
    """Whether only the latest event of each value counts."""
    nulls: str | None = field(default=None, kw_only=True)
    """`"keep"` gives an event without a value a null in the list, so that lists with the same window and filter are
    aligned. By default, it is skipped."""


@needing_windows
@dataclass(frozen=True)
class TopK(Aggregate):
    """A list of the most frequent values: `TopK("category", k=3, over="90d")`. Of equally frequent ones, the least
    comes first."""

    _FUNCTION = "top_k"
    k: int


class Mode(Aggregate):
    """The most frequent value, or the least of several: `Mode("store_id", over="90d")`."""

    _FUNCTION = "mode"


@needing_windows
@dataclass(frozen=True)
class Histogram(Aggregate):
    """A map of the `k` most frequent values to their counts: `Histogram("genre", k=64, over="365d")`."""

    _FUNCTION = "histogram"
    k: int


@dataclass(frozen=True)
class Aggregates(_Usable):
    """A view whose features the store computes from events, whenever they are read:
    `Aggregates("card_stats", card, events=payments, features={"spent": Sum("amount", over=["1h", "30d"])})`."""

    name: str
    entity: Entity | str | None
    """That of the events, or another one whose keys are among their features. None aggregates all events."""
    events: View | str
    """A view with an `identity`, which is then applied with this one, or the name of one."""
    features: Mapping[str, Aggregate]
    """The aggregates, by the start of the names of their features."""
    owner: str | None = None
    description: str | None = None
    tags: Mapping[str, str] = field(default_factory=dict)
    accept: Sequence[Accept | Mapping[str, str]] = field(default_factory=list, kw_only=True)
    """Findings of `TrainingSet.leaks` that are no leaks in any service. Changing them makes no new version."""

    def __post_init__(self) -> None:
        found = self.features
        if not isinstance(found, Mapping) or not all(isinstance(one, Aggregate) for one in found.values()):
            example = '{"spent": lineate.Sum("amount", over=["1h"])}'
            raise WrongTypeError(f"the features of `{self.name}` must be a dictionary of aggregates, such as {example}")
        check_instance(self, "events", View | str, "one `View` or its name; each needs its own `Aggregates`")
        check_instance(self, "entity", Entity | str | None, _ONE_ENTITY)

    def document(self) -> dict[str, Any]:
        """The view as in a YAML file."""
        fields = {
            "name": self.name,
            "entity": _name(self.entity),
            "events": _name(self.events),
            "owner": self.owner,
            "description": self.description,
            "tags": dict(self.tags),
        }
        aggregates = {"aggregates": [one.document(name) for name, one in self.features.items()]}
        return _without_empty(fields) | aggregates | _accept_document(self.accept)

    def __str__(self) -> str:
        return _yaml_text(self)

    def _repr_html_(self) -> str:
        document = self.document()
        aggregates = document.pop("aggregates")
        facts = [(name, _flat(value)) for name, value in document.items() if name != "name"]
        rows = []
        for one in aggregates:
            name, windows, description = one.pop("name"), one.pop("over", []), one.pop("description", "")
            offsets = ", ".join(one.pop("offset", []))
            rows.append([name, _flat(one), ", ".join(windows) + (offsets and f" before {offsets}"), description])
        table = _html.table(["Aggregate", "Function", "Windows", "Description"], rows)
        return _html.section(f"Aggregates {self.name}", facts, table)


@dataclass(frozen=True)
class OnDemand:
    """An on-demand feature with more than an expression: `OnDemand("stats__spent_7d / 7", hidden=True)`."""

    expression: str
    """In SQL."""
    hidden: bool = field(default=False, kw_only=True)
    """Whether it is only for later on-demand features, and is not returned."""

    def __post_init__(self) -> None:
        check_single(self, expression="SQL as text")

    def document(self, name: str) -> dict[str, Any]:
        """The feature as in a YAML file."""
        return {"name": name, "expression": self.expression} | _without_empty({"hidden": self.hidden or None})


@dataclass(frozen=True)
class Service:
    """The features that a model reads: `Service("delay_model", [weather, "route.delay"])`."""

    name: str
    features: Sequence[View | Aggregates | str | Mapping[str, Any]]
    """Views with all their features, `view.feature`, or what `View.use` returns. Views that are given as objects are
    applied with the service."""
    request: Mapping[str, str] = field(default_factory=dict)
    """What requests and labels have beside the keys, with their types: `{"amount": "float64"}`."""
    on_demand: Mapping[str, str | OnDemand] = field(default_factory=dict)
    """Features that are computed for each request and label, in SQL: `{"ratio": "amount / customer__average"}`."""
    owner: str | None = None
    description: str | None = None
    tags: Mapping[str, str] = field(default_factory=dict)
    accept: Sequence[Accept | Mapping[str, str]] = field(default_factory=list, kw_only=True)
    """Findings of `TrainingSet.leaks` that are no leaks in its training sets. Changing them makes no new version."""

    def __post_init__(self) -> None:
        _check_types(f"request data of service `{self.name}`", self.request)
        if isinstance(self.features, str) or not isinstance(self.features, Sequence):
            found = type(self.features).__name__
            expected = "expected a list, such as [view]"
            raise WrongTypeError(f"the features of service `{self.name}` are a {found}; {expected}")
        for used in self.features:
            check_not_column(used, with_view=True)
        # The server also takes a number for an expression.
        expression = 'an expression in SQL as text, such as "amount / 100", or an `OnDemand`'
        check_values(self, "on_demand", str | int | float | OnDemand, expression)

    def document(self) -> dict[str, Any]:
        """The service as in a YAML file."""
        features = [f"{used.name}.*" if isinstance(used, _Usable) else used for used in self.features]
        features = [dict(used) if isinstance(used, _Use) else used for used in features]
        fields = {
            "request": [{"name": name, "type": data_type} for name, data_type in self.request.items()],
            "on_demand": [
                (one if isinstance(one, OnDemand) else OnDemand(one)).document(name)
                for name, one in self.on_demand.items()
            ],
            "owner": self.owner,
            "description": self.description,
            "tags": dict(self.tags),
        }
        return {"name": self.name, "features": features} | _without_empty(fields) | _accept_document(self.accept)

    def __str__(self) -> str:
        return _yaml_text(self)

    def _repr_html_(self) -> str:
        document = self.document()
        facts = [(name, _flat(document[name])) for name in ("owner", "description", "tags") if name in document]
        rows = []
        for used in self.features:
            if isinstance(used, View) and not used.sql:
                features = used.document()["features"]
                rows += [[f"{used.name}__{feature['name']}", feature["type"]] for feature in features]
            else:
                # Only the store knows the types of what it computes.
                rows.append([f"{used.name}.*" if isinstance(used, _Usable) else _flat(used), ""])
        for one in document.get("on_demand", []):
            rows.append([one["name"], f"= {one['expression']}{', hidden' if 'hidden' in one else ''}"])
        rows += [[name, f"{data_type}, sent with the keys"] for name, data_type in self.request.items()]
        return _html.section(f"Service {self.name}", facts, _html.table(["Feature", "Type"], rows))


@dataclass(frozen=True)
class Check:
    """A query whose rows are failures: `Check("positive", "SELECT * FROM sales WHERE amount < 0")`."""

    name: str
    fails: str
    """The query. The check fails if it returns a row."""
    _: KW_ONLY
    every: Duration | None = None
    """How often a server runs it; by default, every hour."""

    def __post_init__(self) -> None:
        check_single(self, fails="one query, as text", every="one duration")

    def document(self) -> dict[str, Any]:
        """The check as in a YAML file."""
        return {"name": self.name, "fails": self.fails} | _without_empty({"every": duration_text(self.every)})

    def __str__(self) -> str:
        return _yaml_text(self)


@dataclass(frozen=True)
class Gate:
    """The test that a version must pass to get the alias of a `Monitor`:
    `Gate("holdout@v1", label="churned", expect=["auc >= 0.8"])`."""

    test: str | TrainingSetFacts
    """The test set: a name with its version, a training set, or a part of one such as `training.split("test")`."""
    _: KW_ONLY
    label: str
    """Its column with the true outcomes."""
    expect: str | Sequence[str]
    """Conditions on metrics, such as `"f1 >= 0.6"` or `"ndcg@10 >= current.ndcg@10 - 0.01"`."""
    split: str | None = None
    """`test` or `validation`, to use only that part of a training set that is split."""
    group: str | None = None
    """For `ndcg@k` and `recall@k`: the column that says which rows are ranked together."""
    slices: str | Sequence[str] = ()
    """Columns for each of whose values the conditions must hold, too."""
    uses: int | None = None
    """How many versions may be evaluated on the same labels."""
    approvers: str | Sequence[str] | None = None
    """Callers, users or groups of which one must evaluate and approve a version, such as `"group:corp:model-risk"`."""

    def __post_init__(self) -> None:
        check_single(self, label="one column", group="one column", split='"test" or "validation"', uses="one `int`")
        check_several(self, expect="a condition", slices="a column", approvers="a name")
        self._tested()

    def _tested(self) -> tuple[str | None, str, str | None]:
        """The project of the test set, its name and its part, as far as they are known."""
        from .training_set import TrainingSetFacts  # It imports this module.

        test = getattr(self.test, "sync", self.test)
        if not isinstance(test, str | TrainingSetFacts):
            raise WrongTypeError('the test set of a gate is a training set, or its name, such as "holdout@v1"')
        part = getattr(test, "_part", None)
        if part and self.split not in (None, part):
            raise InvalidError(f"the gate has the part `{part}` of a training set, and another `split`; leave that out")
        project, _, name = (test if isinstance(test, str) else test.name).rpartition("/")
        return project or None, name, part or self.split

    def document(self) -> dict[str, Any]:
        """The gate as in a YAML file."""
        _, test, split = self._tested()
        fields = {"test": test, "split": split, "label": self.label, "group": self.group}
        rest = {"slices": _texts(self.slices), "uses": self.uses}
        # An empty list is sent and refused. Without it, the gate would silently need no approval.
        approvers = {} if self.approvers is None else {"approvers": _texts(self.approvers)}
        return _without_empty(fields) | {"expect": _texts(self.expect)} | _without_empty(rest) | approvers


@dataclass(frozen=True)
class Monitor:
    """Compares the logged predictions of a model with its training set: `Monitor("churn@production")`."""

    model: str
    """The model and its alias."""
    _: KW_ONLY
    window: Duration | None = None
    """The monitoring period; by default, a day."""
    max_age: Duration | None = None
    """The monitor fails if the version is older than this."""
    labels: str | None = None
    """A query that returns the true outcomes, in the columns `prediction_id` and `label`."""
    labels_after: Duration | None = None
    """How long outcomes take to arrive."""
    expect: str | Sequence[str] = ()
    """Conditions on the metrics that are computed from `labels`, such as `"auc >= 0.7"`."""
    limits: Mapping[str, float] = field(default_factory=dict)
    """Drift thresholds from 0 to 1, instead of the learned ones: `{"sales__items": 0.3}`."""
    ignore: str | Sequence[str] = ()
    """Columns or views whose drift and skew are not watched."""
    gate: Gate | None = None
    """What a version must achieve to get the alias. Applying the monitor without it removes the gate of the alias."""
    max_skew: float | None = None
    """The monitor fails if a feature differs from training in a greater share of the predictions, such as 0.05."""

    def __post_init__(self) -> None:
        if not isinstance(self.model, str):
            raise WrongTypeError('a monitor names its model and the alias as text, such as "churn@production"')
        if not isinstance(self.gate, Gate | None):
            example = 'lineate.Gate("holdout@v1", label="churned", expect=["auc >= 0.8"])'
            raise WrongTypeError(f"the gate of monitor `{self.model}` must be a gate, such as {example}")
        check_single(self, labels="one query, as text")
        check_single(self, window="one duration", max_age="one duration", labels_after="one duration")
        check_several(self, expect="a condition", ignore="a column or view")

    @property
    def name(self) -> str:
        """The same as `model`, because an alias has one monitor."""
        return self.model

    def document(self) -> dict[str, Any]:
        """The monitor as in a YAML file."""
        fields = {
            "model": self.model,
            "window": duration_text(self.window),
            "max_age": duration_text(self.max_age),
            "max_skew": self.max_skew,
            "labels": self.labels,
            "labels_after": duration_text(self.labels_after),
            "expect": _texts(self.expect),
            "limits": dict(self.limits),
            "ignore": _texts(self.ignore),
            "gate": self.gate.document() if self.gate else None,
        }
        return _without_empty(fields)

    def __str__(self) -> str:
        return _yaml_text(self)


Definition = Entity | View | Aggregates | Service | Check | Monitor


def _yaml_text(definition: Definition) -> str:
    from ._yaml import definition_yaml  # It imports this module.

    return definition_yaml(definition)


def _held_views(definitions: Sequence[Definition]) -> list[View | Aggregates]:
    """The views that the services among some definitions hold as objects."""
    lists = (one.features for one in definitions if isinstance(one, Service))
    views = (getattr(used, "view", used) for features in lists for used in features)
    return [view for view in views if isinstance(view, View | Aggregates)]


def _with_views(definitions: Sequence[Definition]) -> list[Definition]:
    """The definitions, after the views that their services hold. A view that is given itself takes precedence."""
    given = {one.name for one in definitions if isinstance(one, _Usable)}
    held: dict[str, View | Aggregates] = {}
    for view in _held_views(definitions):
        if view.name not in given:
            first = held.setdefault(view.name, view)
            if first is not view and first.document() != view.document():
                raise InvalidError(f"services hold two different views that are called `{view.name}`; use one of them")
    return [*held.values(), *definitions]


def definitions_document(definitions: Iterable[Definition], project: str) -> dict[str, Any]:
    """The content of a definition file with these definitions, and the entities and events of the views among them."""
    given = list(definitions)
    events = (view.events for view in given if isinstance(view, Aggregates))
    found = [*(view for view in events if isinstance(view, View)), *given]
    used = (view.entity for view in found if isinstance(view, View | Aggregates))
    named: list[Definition] = [entity for entity in used if isinstance(entity, Entity)]
    document: dict[str, Any] = {"project": project}
    for monitor in (one for one in given if isinstance(one, Monitor)):
        # A file names only training sets of its own project, which can have one of the same name.
        of_test = monitor.gate._tested()[0] if monitor.gate else None
        if of_test and project not in ("", of_test):
            where = f"the test set of `{monitor.model}` is in the project `{of_test}`"
            raise InvalidError(f"{where}; a gate needs one in its own project, `{project}`")
    kinds = {"entities": Entity, "views": _Usable, "services": Service, "checks": Check, "monitors": Monitor}
    for key, kind in kinds.items():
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


def _duration_texts(durations: Duration | Sequence[Duration] | None) -> list[str | None]:
    """One or several durations, as in a YAML file."""
    if durations is None:
        return []
    listed = [durations] if isinstance(durations, Duration) else durations
    return [duration_text(duration) for duration in listed]


def _texts(texts: str | Sequence[str]) -> list[str]:
    return [texts] if isinstance(texts, str) else list(texts)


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


def _name(definition: Entity | View | str | None) -> str | None:
    return definition.name if isinstance(definition, Entity | View) else definition


def _schedule(refresh: Any) -> dict[str, Any]:
    """When a derived view is refreshed, as in a YAML file."""
    schedule = dict(refresh) if isinstance(refresh, Mapping) else {"every": refresh}
    ends_us = {end: to_us(schedule.get(end)) for end in ("since", "until")}
    ends = {end: None if time_us is None else from_us(time_us).isoformat() for end, time_us in ends_us.items()}
    return _without_empty(schedule | {"every": duration_text(schedule.get("every")), **ends})


def _source(source: Mapping[str, Any]) -> dict[str, Any]:
    """The source of a view, as in a YAML file."""
    since_us = to_us(source.get("since"))
    texts = {name: duration_text(source.get(name)) for name in ("every", "settle", "compare")}
    return _without_empty({**source, **texts, "since": None if since_us is None else from_us(since_us).isoformat()})


def _without_empty(fields: Mapping[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in fields.items() if value not in (None, [], {})}


def _flat(value: Any) -> str:
    return ", ".join(f"{key}: {inner}" for key, inner in value.items()) if isinstance(value, dict) else str(value)
