"""Feast's definitions as those of Lineate, for the plug-ins, the converter and `move`. Nothing here reads a store."""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from typing import Any

from .._names import name, names
from ..definitions import Entity, Feature, Service, View
from ..errors import UnsupportedError
from .expressions import Expression, expressions_of

SOURCE = "feast_source"
"""The tag of a view with the name of its source in Feast."""
PUSH_SOURCE = "feast_push_source"
"""The tag of a view with the name of its push source."""
NAMES = "feast_names"
"""The tag of a view or service with Feast's names of its columns, as a JSON object."""
FEATURE_SERVICE = "feast_service"
"""The tag of a service with the name of its feature service in Feast."""
NO_ENTITY = "__dummy_id"
"""The key of feature views without an entity. It has one value, which is in no file."""

_TYPES = {
    "String": "string",
    "Bytes": "bytes",
    "PdfBytes": "bytes",
    "ImageBytes": "bytes",
    "Bool": "bool",
    "Int32": "int32",
    "Int64": "int64",
    "Float32": "float32",
    "Float64": "float64",
    "UnixTimestamp": "timestamp",
    "ZonedTimestamp": "timestamp",
    "Uuid": "uuid",
    "TimeUuid": "uuid",
    "Json": "json",
    "Map": "map<string,string>",
    "ScalarMap": "map<string,string>",
    "Decimal": "decimal(38,9)",
}


@dataclass(frozen=True)
class Table:
    """A feature view of Feast as a view."""

    view: View
    columns: Mapping[str, str]
    """The column of each key and feature, by its name in Feast."""
    keys: list[str]
    """The join keys in Feast."""
    declared: Mapping[str, str]
    """The type that Feast declares for each feature, by its column."""


def table_of(feature_view: Any, source_types: Mapping[str, str] | None = None) -> Table:
    """The view for a feature view, or for an on-demand feature view that is written when it changes.

    Numbers get the widest type, so that every file and every value fits, unless `source_types` has that of a feature.
    """
    keys = [field.name for field in feature_view.entity_columns] or [NO_ENTITY]
    types = {field.name: _type(field) for field in feature_view.entity_columns} or {NO_ENTITY: "string"}
    source = getattr(feature_view, "batch_source", None)
    event = (source and source.timestamp_field) or "event_timestamp"
    created = (source and source.created_timestamp_column) or None
    features = [field for field in feature_view.features if field.name not in types]
    times = [time for time in (event, created) if time]
    columns = names([*keys, *times, *(field.name for field in features if field.name not in times)])
    in_source = {feature: column for column, feature in (source.field_mapping if source else {}).items()}
    renamed = {one: in_source.get(one, one) for one in columns} | {NO_ENTITY: name(NO_ENTITY)}
    # A column cannot be both a time and a feature, so a time that the schema lists is stored twice.
    copies = {field.name: time_feature(columns[field.name]) for field in features if field.name in times}
    stored = {
        columns[field.name]: _feature(
            field, (source_types or {}).get(field.name), columns[field.name], renamed[field.name]
        )
        for field in features
        if field.name not in copies
    }
    stored |= {copies[field.name]: _type(field) for field in features if field.name in copies}
    entity = "_".join(feature_view.entities or keys)
    spellings = {column: one for one, column in (columns | copies).items() if one not in (column, NO_ENTITY)}
    stream = getattr(feature_view, "stream_source", None) or getattr(feature_view, "source", None)
    tags = {
        # Features that Feast computes are not in the source.
        SOURCE: source.name if source and not is_computed(feature_view) else None,
        PUSH_SOURCE: stream.name if stream and type(stream).__name__ == "PushSource" else None,
    }
    view = View(
        name(feature_view.name),
        Entity(name(entity), {columns[key]: types[key] for key in keys}),
        stored,
        event_time=columns[event],
        created_time=columns[created] if created else None,
        ttl=getattr(feature_view, "ttl", None) or None,
        naive_times="utc",
        sources={columns[one]: renamed[one] for one in (*keys, *times) if columns[one] != renamed[one]},
        owner=feature_view.owner or None,
        description=feature_view.description or None,
        tags={**feature_view.tags, **{tag: text for tag, text in tags.items() if text}, **_names_tag(spellings)},
    )
    declared = {(columns | copies)[field.name]: declared_type(field) for field in features}
    return Table(with_own_times(view), columns | copies, keys, declared)


def with_own_times(view: View) -> View:
    """Lets rows count from their own times, as in Feast, unless the view says otherwise.

    Without a created time, Feast gives a corrected row to all labels. A view that states both settings also means the
    same in every revision, so a store of an earlier release needs no copy of its rows.
    """
    past = "keep" if view.created_time else "restate"
    return replace(view, counts_from=view.counts_from or "own_time", past=view.past or past)


def time_feature(time: str) -> str:
    """The feature that repeats the event time or the created time."""
    return name(f"feast_{time}")


def repeated_times(view: View) -> dict[str, str]:
    """The times of a view that are also features, with these features."""
    times = [time for time in (view.event_time, view.created_time) if time]
    return {time: time_feature(time) for time in times if time_feature(time) in view.features}


def types_of(view: View) -> dict[str, str]:
    """The types of the keys and features of a view."""
    features = {column: one.type if isinstance(one, Feature) else one for column, one in view.features.items()}
    return {**(view.entity.keys if isinstance(view.entity, Entity) else {}), **features}


@dataclass(frozen=True)
class Output:
    """A column that a service returns."""

    reference: str
    """`VIEW:FEATURE` in Feast."""
    declared: str
    """The type that Feast declares."""
    view: str | None = None
    """The feature view that stores it; none for an on-demand feature."""
    keys: tuple[str, ...] = ()
    """The columns of a request to Feast that have the keys of this view."""
    inputs: tuple[str, ...] = ()
    """The references of the stored features from which it is computed."""
    expression: Expression | None = None
    """What computes an on-demand feature."""
    input_names: tuple[tuple[str, str], ...] = ()
    """Each column of this expression, with its reference in Feast or its name in a request to Feast."""


@dataclass
class Selection:
    """A service, and how to ask Feast for the same."""

    service: Service
    outputs: dict[str, Output]
    reads: list[tuple[str, tuple[str, ...]]]
    """Each feature view, with the columns of a request to Feast that have its keys."""
    sent: dict[str, tuple[str, str]]
    """The name and type here of each column of a request to Feast."""


def service_of(feature_service: Any, tables: Mapping[str, Table], on_demand: Mapping[str, Any]) -> Selection:
    """The service for a feature service. It fails like `select`."""
    owner, description = feature_service.owner or None, feature_service.description or None
    tags = {**feature_service.tags, FEATURE_SERVICE: feature_service.name}
    empty = Service(name(feature_service.name), [], owner=owner, description=description, tags=tags)
    return select(empty, feature_service.feature_view_projections, tables, on_demand)


def select(
    empty: Service,
    projections: Iterable[Any],
    tables: Mapping[str, Table],
    on_demand: Mapping[str, Any],
    alias: str | None = None,
) -> Selection:
    """Fills a service with Feast's projections of views. `alias` replaces the prefix of its columns.

    Raises:
        UnsupportedError: It would lack a column.
    """
    found, computed = Selection(empty, {}, [], {}), []
    for part in projections:
        if getattr(part, "version_tag", None) is not None:
            raise UnsupportedError(f"it names a version of `{part.name}`")
        if part.name in on_demand:
            computed.append(part)
            continue
        table = _table(tables, part.name)
        features = [one for one, column in table.columns.items() if column in table.view.features]
        listed = [one.name for one in part.features] or part.desired_features or features
        chosen = [one for one in listed if one not in table.keys]
        if missing := set(chosen) - set(features):
            raise UnsupportedError(f"it needs `{part.name}:{min(missing)}`, which is left out")
        prefix = alias or name(part.name_alias or part.name)
        keys = _read(found, part.name, table, chosen, prefix, part.join_key_map, hidden=False)
        for one in chosen:
            column, reference = table.columns[one], f"{part.name_alias or part.name}:{one}"
            found.outputs[f"{prefix}__{column}"] = Output(reference, table.declared[column], part.name, keys)
    for part in computed:
        _compute(found, part, on_demand[part.name], tables)
    if not found.service.features:
        raise UnsupportedError("it reads no stored feature")
    spellings = {column: one.reference for column, one in found.outputs.items()}
    spellings = {column: one for column, one in spellings.items() if one.replace(":", "__") != column}
    found.service = replace(found.service, tags={**empty.tags, **_names_tag(spellings)})
    return found


def _table(tables: Mapping[str, Table], view: str) -> Table:
    if view not in tables:
        raise UnsupportedError(f"it needs `{view}`, which is left out")
    return tables[view]


def _read(
    found: Selection, view: str, table: Table, features: list[str], alias: str, mapped: Mapping[str, str], hidden: bool
) -> tuple[str, ...]:
    """Adds stored features to a service, and returns the columns that have their keys."""
    keys = {table.columns[key]: name(column) for key, column in mapped.items()}
    columns = [table.columns[one] for one in features]
    used = table.view.use(*columns, alias=None if alias == table.view.name else alias, keys=keys, hidden=hidden)
    # A plain dictionary only names the view, so applying the service leaves the view as it is.
    found.service = replace(found.service, features=[*found.service.features, dict(used)])
    for key in table.keys:
        column = table.columns[key]
        found.sent[mapped.get(key, key)] = (keys.get(column, column), types_of(table.view)[column])
    asked = tuple(mapped.get(key, key) for key in table.keys)
    if (view, asked) not in found.reads:
        found.reads.append((view, asked))
    return asked


def _compute(found: Selection, part: Any, view: Any, tables: Mapping[str, Table]) -> None:
    """Adds the features of an on-demand view to a service, with hidden copies of their inputs."""
    columns: dict[str, tuple[str, str]] = {}
    references: dict[str, str] = {}
    for source in view.source_feature_view_projections.values():
        if source.name_alias or source.join_key_map:
            raise UnsupportedError(f"it reads `{source.name}` under another name or key")
        table, alias = _table(tables, source.name), name(f"input_{len(found.service.features)}")
        stored = [one for one, column in table.columns.items() if column in table.view.features]
        features = [one.name for one in source.features if one.name in stored] or stored
        _read(found, source.name, table, features, alias, {}, hidden=True)
        for one in features:
            column = f"{alias}__{table.columns[one]}"
            data_type = types_of(table.view)[table.columns[one]]
            columns[f"{source.name}__{one}"] = (column, data_type)
            columns[one] = (column, "ambiguous" if one in columns else data_type)
            references[column] = f"{source.name}:{one}"
    request, expressions = dict(found.service.request), dict(found.service.on_demand)
    for one in (one for source in view.source_request_sources.values() for one in source.schema):
        if one.name not in found.sent:
            column = name(one.name, [column for column, _ in found.sent.values()])
            request[column] = _type(one)
            found.sent[one.name] = (column, request[column])
        columns[one.name] = found.sent[one.name]
    declared = {one.name: declared_type(one) for one in part.features or view.features}
    in_feast = references | {column: one for one, (column, _) in found.sent.items()}
    for feature, expression in expressions_of(view, columns, declared).items():
        column = name(feature, [*expressions, *(column for column, _ in found.sent.values())])
        expressions[column] = expression.sql
        inputs = tuple(sorted(references[one] for _, one in expression.inputs if one in references))
        found.outputs[column] = Output(
            f"{part.name_alias or part.name}:{feature}",
            declared[feature],
            inputs=inputs,
            expression=expression,
            input_names=tuple((one, in_feast[one]) for _, one in expression.inputs),
        )
    found.service = replace(found.service, request=request, on_demand=expressions)


def with_entities(
    views: Iterable[View], existing: Mapping[str, Mapping[str, str]], *, prefers_keys: bool = False
) -> list[View]:
    """Names an entity after its keys and their types if the store does so, or if Feast's name has other keys.

    With `prefers_keys`, so is an entity that the store lacks. Programs rely on these names of the plug-ins.
    """
    known, found = dict(existing), []
    for view in views:
        entity = view.entity
        if isinstance(entity, Entity):
            keys = entity.keys
            spelled = json.loads(view.tags.get(NAMES, "{}"))
            by_keys = name("_".join([*(spelled.get(key, key) for key in keys), *dict.fromkeys(keys.values())]))
            is_preferred = by_keys in existing or (prefers_keys and entity.name not in existing)
            if is_preferred or list(known.setdefault(entity.name, keys).items()) != list(keys.items()):
                entity = replace(entity, name=by_keys)
        found.append(replace(view, entity=entity))
    return found


def with_stored_types(table: Table, stored: View) -> View:
    """The view with the types that it has in a store, if they are the declared ones or wider."""
    features, types = dict(table.view.features), types_of(stored)
    for column, feature in features.items():
        if types.get(column) in (table.declared[column], widest(table.declared[column])):
            features[column] = replace(feature, type=types[column]) if isinstance(feature, Feature) else types[column]
    return replace(table.view, features=features)


def is_computed(feature_view: Any) -> bool:
    """Whether Feast computes the features from the columns of the source, so that the source has none."""
    parts = ("feature_transformation", "aggregations", "udf", "source_views")
    return any(getattr(feature_view, part, None) for part in parts)


def feast_type(data_type: Any) -> str | None:
    """A type of Feast; none if there is no such type here."""
    if fields := getattr(data_type, "fields", None):
        inner = {name(key): feast_type(one) for key, one in fields.items()}
        return None if None in inner.values() else f"struct<{','.join(f'{key}:{one}' for key, one in inner.items())}>"
    if base := getattr(data_type, "base_type", None):
        element = feast_type(base)
        return element and f"list<{element}>"
    return _TYPES.get(str(data_type))


def declared_type(field: Any) -> str:
    """The type of a field of Feast. One that the converter has inferred is text already."""
    return field.dtype if isinstance(field.dtype, str) else feast_type(field.dtype) or "json"


def widest(data_type: str) -> str:
    """The type with numbers of 64 bits."""
    return data_type.replace("int32", "int64").replace("float32", "float64")


def _type(field: Any) -> str:
    return widest(declared_type(field))


def _feature(field: Any, data_type: str | None, column: str, in_source: str) -> str | Feature:
    source = None if column == in_source else in_source
    found = Feature(data_type or _type(field), source, description=field.description or None)
    return found.type if found == Feature(found.type) else found


def _names_tag(spellings: Mapping[str, str]) -> dict[str, str]:
    return {NAMES: json.dumps(spellings, sort_keys=True)} if spellings else {}
