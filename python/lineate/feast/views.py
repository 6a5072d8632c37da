"""Feature views of Feast as views of a store.

A feature view has a view and a service of the same name. What Feast writes offline or online goes to this view. Numbers
get the widest type, so that every file and every value fits.
"""

from __future__ import annotations

import hashlib
import json
import logging
import re
import threading
import weakref
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from .. import _wire
from .._names import name, names
from ..definitions import Entity, Feature, Service, View, duration_text
from ..errors import ConflictError, LineateError, NotFoundError, PermissionDeniedError, UnsupportedError
from ..store import Store, connect, open_store
from .repository import feast_type, is_computed

SOURCE = "feast_source"
"""The tag of a view with the name of its source in Feast."""
ALIAS = "feast"
"""The alias of a view in its service."""
NO_ENTITY = "__dummy_id"
"""The key of feature views without an entity. It has one value, which is in no file."""
_FEATURE_SERVICE = "feast_service"
"""The tag of a service with the name of its feature service in Feast."""
_SERVED = "feast_online"
"""The tag of a view's own service, if a repository has this store as its online store."""
_HISTORICAL_SERVICE = re.compile(r"feast_[0-9a-f]{12}|feast_[0-9a-f]{16}")
"""The names that the offline store and the server give to the services of historical features."""
_WIDEST = {"int32": "int64", "float32": "float64"}

_log = logging.getLogger("lineate")
# A lookup needs only the first one, so it never waits for a change.
_opening, _defining = threading.Lock(), threading.Lock()
_stores: dict[tuple[str, str], Store] = {}
_defined: weakref.WeakKeyDictionary[Store, dict[str, tuple[View, bool]]] = weakref.WeakKeyDictionary()
"""The views by their names, and whether each has a service."""
_services: weakref.WeakKeyDictionary[Store, tuple[list[View], list[Service]]] = weakref.WeakKeyDictionary()
"""The feature services that were defined last, with the views that they read."""


def store_of(config: Any, where: str | None) -> Store:
    """The store of a plug-in: in a directory that is relative to the repository, or at an address."""
    project = name(config.project)
    place = where or ""
    is_directory = bool(place) and ":" not in place
    if is_directory:
        place = str(Path(config.repo_path or ".", place).resolve())
    with _opening:
        known = _stores.get((place, project))
        if known is None or not known._is_open:
            known = open_store(place, project=project) if is_directory else connect(place or None, project=project)
            _stores[place, project] = known
        return known


@dataclass(frozen=True)
class Table:
    """A feature view of Feast as a view."""

    view: View
    columns: Mapping[str, str]
    """The column of each key and feature, by its name in Feast."""
    keys: list[str]
    """The join keys in Feast."""


def table_of(feature_view: Any) -> Table:
    """The view for a feature view, or for an on-demand feature view that is written when it changes."""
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
        columns[field.name]: _feature(_type(field), columns[field.name], renamed[field.name])
        for field in features
        if field.name not in copies
    }
    stored |= {copies[field.name]: _type(field) for field in features if field.name in copies}
    view = View(
        name(feature_view.name),
        Entity(name("_".join([*keys, *dict.fromkeys(types.values())])), {columns[key]: types[key] for key in keys}),
        stored,
        event_time=columns[event],
        created_time=columns[created] if created else None,
        ttl=getattr(feature_view, "ttl", None) or None,
        naive_times="utc",
        sources={columns[one]: renamed[one] for one in (*keys, *times) if columns[one] != renamed[one]},
        owner=feature_view.owner or None,
        description=feature_view.description or None,
        # Features that Feast computes are not in the source.
        tags={**feature_view.tags, **({SOURCE: source.name} if source and not is_computed(feature_view) else {})},
    )
    return Table(view, columns | copies, keys)


def time_feature(time: str) -> str:
    """The feature that repeats the event time or the created time."""
    return name(f"feast_{time}")


def repeated_times(view: View) -> dict[str, str]:
    """The times of a view that are also features, with these features."""
    times = [time for time in (view.event_time, view.created_time) if time]
    return {time: time_feature(time) for time in times if time_feature(time) in view.features}


def types_of(view: View) -> dict[str, str]:
    """The types of the keys and features of a view."""
    assert isinstance(view.entity, Entity)
    features = {column: one.type if isinstance(one, Feature) else one for column, one in view.features.items()}
    return {**view.entity.keys, **features}


def _type(field: Any) -> str:
    found = feast_type(field.dtype) or "json"
    for narrow, wide in _WIDEST.items():
        found = found.replace(narrow, wide)
    return found


def _feature(data_type: str, column: str, in_source: str) -> str | Feature:
    return data_type if column == in_source else Feature(data_type, in_source)


def define(store: Store, feature_views: Iterable[Any], *, is_written_online: bool = False) -> list[Table]:
    """Defines the views of feature views, if they are new or have changed, with a service for lookups.

    A feature view that was deleted and is made again gets its service when Feast writes to it online. Until then, Feast
    expects no answers.
    """
    tables = [table_of(one) for one in feature_views]
    with _defining:
        known = _defined.setdefault(store, {})
        views = [table.view for table in tables]
        new = [view for view in views if known.get(view.name) not in ((view, True), (view, is_written_online))]
        if new:
            deleted = set() if is_written_online else without_service(store)
            services = [
                Service(view.name, [view.use(alias=ALIAS)], tags=_service_tags(store, view.name) or {})
                for view in new
                if view.name not in deleted
            ]
            _apply(store, new, services)
            known |= {view.name: (view, view.name not in deleted) for view in new}
    return tables


def serve(store: Store, view: View) -> None:
    """Notes that a repository serves a view from this store, and lets new rows ignore its earlier versions.

    This is not for pushes. An application with an earlier registry would retire the services of the current one.
    """
    tags = _service_tags(store, view.name)
    if tags is not None and _SERVED not in tags:
        service = Service(view.name, [dict(view.use(alias=ALIAS))], tags=tags | {_SERVED: "true"})
        store.apply(service, yes=True, quiet=True)
    _release_earlier_versions(store, view)


def define_if_only_offline(store: Store, config: Any, feature_view: Any) -> None:
    """Updates a view that no repository serves. `feast apply` tells only the online store of changes."""
    is_plug_in = getattr(config.online_store, "type", "").startswith("lineate.feast.")
    if is_plug_in and config.online_store.store == config.offline_store.store:
        return
    tags = _service_tags(store, name(feature_view.name))
    if tags is not None and _SERVED not in tags:
        (table,) = define(store, [feature_view])
        _release_earlier_versions(store, table.view)


def _service_tags(store: Store, service: str) -> dict[str, str] | None:
    """The tags of a service; none if it does not exist."""
    try:
        return dict(store._describe("service", service).service.annotations.tags)
    except NotFoundError:
        return None


def stored_view(store: Store, feature_view: Any) -> View:
    """The view of a feature view as the store has it. It is defined if it is new, but never changed."""
    try:
        stored = store.view(name(feature_view.name))
    except NotFoundError:
        return define(store, [feature_view])[0].view
    if not isinstance(stored, View):
        raise UnsupportedError(f"the store has aggregates that are called `{stored.name}`; rename the feature view")
    return stored


def fingerprint(view: View, *more: str) -> str:
    """A hash of the parts of a definition that Feast sets, and that decide the values of its features."""
    features = {column: getattr(feature, "source", None) for column, feature in view.features.items()}
    times = [view.event_time, view.created_time, duration_text(view.ttl)]
    parts = [types_of(view), features, times, dict(view.sources), view.tags.get(SOURCE), *more]
    return hashlib.sha256(json.dumps(parts, sort_keys=True).encode()).hexdigest()[:12]


def define_offline_copy(store: Store, view: View) -> View:
    """Defines a view with the same columns and no service for lookups, if it is new or has changed."""
    tags = {tag: value for tag, value in view.tags.items() if tag != SOURCE}
    copy = replace(view, name=name(f"feast_offline_{view.name}"), tags=tags)
    with _defining:
        known = _defined.setdefault(store, {})
        if known.get(copy.name) != (copy, False):
            _apply(store, [copy], [])
            _release_earlier_versions(store, copy)
            known[copy.name] = (copy, False)
    return copy


def _apply(store: Store, views: list[View], services: list[Service]) -> None:
    """Applies definitions. Views that change keep their rows."""
    # `feast apply` has no question that could be answered.
    plan = store.apply(*(_with_rules(store, view) for view in views), *services, yes=True, quiet=True)
    lacking = {change.name for change in plan.changes if _lacks_rows(change.consequences)}
    for view in views:
        if any(one.startswith(f"view {view.name}@") for one in lacking):
            _fill(store, view)


def _release_earlier_versions(store: Store, view: View) -> None:
    """Retires Feast's services that read other rows than those of the newest version. New rows would have to fit them.

    Services that were defined in Lineate stay, and the server keeps those of models with an alias.
    """
    for version in range(1, store._describe("view", view.name).view.version):
        try:
            readers = store.retire(f"view:{view.name}@v{version}", plan=True)
        except (ConflictError, NotFoundError, PermissionDeniedError) as error:
            # Usually it has the rows of the newest version, or no readers. Otherwise a refused write says what to do.
            _log.debug("no service of %s@v%d is retired: %s", view.name, version, error)
            continue
        for reader in readers:
            try:
                _retire_if_of_feast(store, reader, view)
            except LineateError as error:
                _log.warning("new rows of %s must still fit %s: %s", view.name, reader, error)


def _retire_if_of_feast(store: Store, node: str, view: View) -> None:
    """Retires a version of a service that was defined for Feast. A feature service first gets a newer one."""
    service, _, version = node.removeprefix("service:").partition("@v")
    newest = store._describe("service", service).service
    if _FEATURE_SERVICE in newest.annotations.tags:
        if newest.version == int(version):
            _renew_service(store, newest)
    elif newest.name != view.name and not _HISTORICAL_SERVICE.fullmatch(newest.name):
        return
    store.retire(node, reason="the feature view was changed", yes=True)


def _renew_service(store: Store, service: Any) -> None:
    """Moves a feature service to the newest views, so that it answers until a materialization defines it again."""
    parts = []
    for alias in dict.fromkeys(feature.alias for feature in service.features):
        features = [feature for feature in service.features if feature.alias == alias]
        view = store.view(features[0].view.partition("@")[0])
        assert isinstance(view.entity, Entity)
        old_keys = [key.name for key in store._describe("view", features[0].view).view.keys]
        mapped = zip(old_keys, features[0].key_columns, strict=True)
        keys = {key: column for key, column in mapped if key in view.entity.keys}
        if kept := [feature.feature for feature in features if feature.feature in view.features]:
            parts.append(dict(view.use(*kept, alias=alias, keys=keys)))
    if parts:
        store.apply(Service(service.name, parts, tags=dict(service.annotations.tags)), yes=True, quiet=True)


def _with_rules(store: Store, view: View) -> View:
    """Keeps the rules, the freshness and the source that the view was given in Lineate. Feast knows none of them."""
    try:
        stored = store.view(view.name)
    except NotFoundError:
        return view
    if not isinstance(stored, View):
        return view
    return replace(view, rules=stored.rules, fresh=stored.fresh, source=stored.source)


def _lacks_rows(consequences: list[str]) -> bool:
    """Whether a new version lacks rows of the previous one. After a change of the time to live, it has them all."""
    return any(" starts empty: " in one or "only later versions have" in one for one in consequences)


def define_services(store: Store, registry: Any, project: str) -> None:
    """Defines the feature services of a repository, for clients that ask the server for them. Feast asks for views.

    Left out are services that need what Feast computes or a version of a view, and those that are called like a view,
    which has a service.
    """
    found = {one.name: one for one in registry.list_feature_views(project)}
    taken = {name(one) for one in found}

    def is_known(part: Any) -> bool:
        return part.name in found and getattr(part, "version_tag", None) is None

    asked = [one for one in registry.list_feature_services(project) if name(one.name) not in taken]
    asked = [one for one in asked if all(map(is_known, one.feature_view_projections))]
    read = list(dict.fromkeys(part.name for one in asked for part in one.feature_view_projections))
    tables = dict(zip(read, define(store, [found[one] for one in read]), strict=True))
    services = [
        Service(
            name(one.name),
            [_use(tables[part.name], part) for part in one.feature_view_projections],
            tags={_FEATURE_SERVICE: one.name},
        )
        for one in asked
    ]
    wanted = ([table.view for table in tables.values()], services)
    if services and _services.get(store) != wanted:
        store.apply(*services, yes=True, quiet=True)
        # Services that an earlier release defined have no tag until now.
        for table in tables.values():
            _release_earlier_versions(store, table.view)
        _services[store] = wanted


def _use(table: Table, part: Any) -> dict[str, Any]:
    """The features of a view that a feature service has."""
    keys = {table.columns[key]: name(column) for key, column in part.join_key_map.items()}
    alias = name(part.name_alias) if part.name_alias else None
    # A plain dictionary only names the view, so applying the service leaves the view as it is.
    return dict(table.view.use(*(table.columns[one.name] for one in part.features), alias=alias, keys=keys))


def without_service(store: Store) -> set[str]:
    """The views that are not looked up: those of deleted feature views, and offline copies."""
    found: dict[str, set[str]] = {"entity": set(), "view": set(), "service": set()}
    request = _wire.ListCatalogRequest(project=store._client.project)
    for one in store._client.connection.read("Catalog.List", request).definitions:
        kind = one.WhichOneof("definition")
        found[kind].add(getattr(one, kind).name)
    return found["view"] - found["service"]


def end_lookups(store: Store, feature_views: Iterable[Any]) -> None:
    """Removes the services of deleted feature views. Their rows stay, because training sets were made from them."""
    for view in [name(one.name) for one in feature_views]:
        with _defining:
            _defined.setdefault(store, {}).pop(view, None)
            try:
                store.remove(f"service:{view}", reason="the feature view was deleted", yes=True)
            except NotFoundError:
                continue
            except LineateError as error:
                _log.warning("the deleted feature view %s still has answers: %s", view, error)


def _fill(store: Store, view: View) -> None:
    """Brings the rows of earlier versions into the newest one, which may begin without any."""
    try:
        store.fill(view)
    except LineateError as error:
        _log.warning("rows of earlier versions of %s are not in the newest one: %s", view.name, error)


def has_files(feature_view: Any) -> bool:
    """Whether the source is a file or a directory with features."""
    source = getattr(feature_view, "batch_source", None)
    return isinstance(getattr(source, "path", None), str) and not is_computed(feature_view)


def check_sources(feature_views: Iterable[Any]) -> None:
    """Checks that the data of all feature views can be loaded.

    Raises:
        UnsupportedError: Some is in another system or format. The error names all of it.
    """
    found = {}
    for one in feature_views:
        source = getattr(one, "batch_source", None)
        if source is None or is_computed(one):
            continue
        if not has_files(one):
            found[one.name] = (
                f"the data of feature view `{one.name}` is in a {type(source).__name__}, which only its own offline "
                "store reads; keep that one with `lineate.feast.OnlineStore`, or export the data to Parquet"
            )
        elif type(source.file_format).__name__ not in ("NoneType", "ParquetFormat"):
            found[one.name] = f"the data of feature view `{one.name}` is not Parquet; export it to Parquet"
    if found:
        raise UnsupportedError("; ".join(found.values()), details=found)
