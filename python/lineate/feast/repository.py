"""Converts a Feast repository: `python -m lineate.feast feature_repo/ > features.yaml`.

Feast itself reads the repository, so it has to be installed. What has no counterpart is named, with what to do instead.
Data is not copied: the header of the file has the commands that load it.
"""

from __future__ import annotations

import contextlib
import copy
import importlib.util
import json
import os
import re
import sys
import warnings
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pyarrow as pa
import pyarrow.dataset as ds
import pyarrow.parquet as pq

from .._local import local_path
from .._names import name as _name
from .._types import of_arrow
from .._yaml import definitions_yaml
from ..definitions import Definition, Entity, Service
from ..errors import InvalidError, NotFoundError, UnsupportedError
from ..store import Store
from .translation import (
    NO_ENTITY,
    Selection,
    Table,
    declared_type,
    feast_type,
    is_computed,
    select,
    service_of,
    table_of,
    with_entities,
)
from .views import _service_tags, as_stored, keeping_types, stored_alias

_KEY_TYPES = {"STRING": "string", "INT32": "int64", "INT64": "int64", "BYTES": "bytes", "BOOL": "bool"}
_KEY_TYPES |= {"UNIX_TIMESTAMP": "timestamp", "UUID": "uuid", "TIME_UUID": "uuid"}
_NO_ENTITY = "__dummy"


@dataclass
class Repository:
    """A Feast repository as Lineate sees it."""

    project: str
    definitions: list[Definition] = field(default_factory=list)
    files: dict[str, Path] = field(default_factory=dict)
    """The data of each view that is in a file."""
    left_out: list[str] = field(default_factory=list)
    """What has no counterpart, and what to do instead."""

    def yaml(self) -> str:
        """The definition file. Comments say how to load the data, and what is left out."""
        comments = ["Made from a Feast repository. Read it, then:", "  lineate apply THIS_FILE"]
        comments += [f"  lineate ingest {view} {path}" for view, path in self.files.items()]
        if self.left_out:
            comments += ["", "Not here:", *(f"  {text}" for text in self.left_out)]
        header = "".join(f"# {line}".rstrip() + "\n" for text in comments for line in text.split("\n"))
        return header + definitions_yaml(self.definitions, self.project)


def read(path: str | os.PathLike[str]) -> Repository:
    """Reads the repository in a directory with a `feature_store.yaml`.

    Raises:
        NotFoundError: There is none, or Feast is not installed.
        InvalidError: Feast cannot read it.
    """
    root = root_of(path)
    with inside(root):
        from feast.repo_operations import parse_repo

        # The rest of the file is about stores, whose libraries may be missing here.
        project = re.search(r"^project:\s*[\"']?([^\s\"'#]+)", Path("feature_store.yaml").read_text(), flags=re.M)
        try:
            contents = parse_repo(Path.cwd())
        except Exception as error:
            raise InvalidError(f"Feast cannot read `{path}`: {type(error).__name__}: {error}") from error
        return _converted(project[1] if project else "main", root, contents)


def root_of(path: str | os.PathLike[str]) -> Path:
    """The directory with `feature_store.yaml`. It fails if there is none, or if Feast is not installed."""
    given = local_path(path)
    places = [root for root in (given, given / "feature_repo") if (root / "feature_store.yaml").exists()]
    if not places:
        raise NotFoundError(f"there is no feature_store.yaml in `{path}`; name the directory of a Feast repository")
    if importlib.util.find_spec("feast") is None:
        raise NotFoundError("Feast has to read its repository, and is not installed: pip install feast")
    return places[0]


@contextlib.contextmanager
def inside(root: Path) -> Iterator[None]:
    """Feast finds files and modules from its root only, and warns of its own definitions."""
    before = Path.cwd()
    os.chdir(root)
    sys.path.insert(0, str(Path.cwd()))
    try:
        # Recorded, because Feast resets the filters.
        with warnings.catch_warnings(record=True), contextlib.redirect_stdout(sys.stderr):
            yield
    finally:
        sys.path.remove(str(Path.cwd()))
        os.chdir(before)


class Conversion:
    """The definitions for the contents of a repository or a registry. Its dictionaries have Feast's names as keys.

    With a store, what is defined there keeps its names and types. Without one, the file must still fit the stores and
    callers of an earlier conversion: numbers have their declared widths, and services have only stored features.
    """

    def __init__(self, contents: Any, schema_of: Callable[[Any], pa.Schema | None], store: Store | None = None) -> None:
        self.feature_views: dict[str, Any] = {}
        self.tables: dict[str, Table] = {}
        self.of_views: dict[str, Selection] = {}
        """The own service of each feature view and on-demand view."""
        self.of_services: dict[str, Selection] = {}
        self.left_out: list[tuple[str, str, str]] = []
        """The kind and name of what has no counterpart, and what to do instead."""
        self._store = store
        descriptions = {_name(one.name): one.description or None for one in contents.entities}
        for view in _stored_views(contents):
            with self._or_left_out("view", view.name):
                self._add_view(view, schema_of, descriptions)
        views = [table.view for table in self.tables.values()]
        views = as_stored(store, views) if store else with_entities(views, {})
        self.tables = {one: replace(self.tables[one], view=view) for one, view in zip(self.tables, views, strict=True)}
        if store:
            self._add_services(store, contents)
        else:
            self._add_stored_parts(contents)
        for permission in contents.permissions:
            self.left_out.append(("permission", permission.name, "grant roles with `lineate access grant`"))

    def repository(self, project: str) -> Repository:
        """What the definition file has."""
        services = [one.service for one in (*self.of_views.values(), *self.of_services.values())]
        left_out = [f"{kind} `{name}`: {advice}" for kind, name, advice in self.left_out]
        return Repository(_name(project), [*(table.view for table in self.tables.values()), *services], {}, left_out)

    @contextlib.contextmanager
    def _or_left_out(self, kind: str, name: str, advice: str = "") -> Iterator[None]:
        try:
            yield
        except UnsupportedError as error:
            self.left_out.append((kind, name, f"{error}{advice}"))

    def _add_view(
        self, view: Any, schema_of: Callable[[Any], pa.Schema | None], descriptions: Mapping[str, str | None]
    ) -> None:
        _check_view(view)
        if any(table.view.name == _name(view.name) for table in self.tables.values()):
            raise UnsupportedError(f"another view is called `{_name(view.name)}` here, too; rename one")
        table = table_of(view, _source_types(view, schema_of(view), as_they_are=self._store is None))
        found = keeping_types(self._store, table) if self._store else table.view
        assert isinstance(found.entity, Entity)
        # Only the plug-ins need a key for a view without an entity.
        keys = [key for key in table.keys if key != NO_ENTITY]
        entity = replace(found.entity, description=descriptions.get(found.entity.name)) if keys else None
        self.tables[view.name] = replace(table, view=replace(found, entity=entity), keys=keys)
        self.feature_views[view.name] = view
        stream = getattr(view, "stream_source", None)
        if stream is not None and type(stream).__name__ != "PushSource":
            advice = f"push its rows to `{found.name}`"
            if options := getattr(stream, "kafka_options", None):
                source = f"source: {{connection: kafka, topic: {json.dumps(options.topic)}}}"
                advice = f"give the server a connection, and add this to the view `{found.name}`:\n    {source}"
            self.left_out.append(("stream source", stream.name, advice))

    def _add_services(self, store: Store, contents: Any) -> None:
        taken = {_name(one.name) for one in contents.feature_services}
        on_demand: dict[str, Any] = {}
        for view in [*self.feature_views.values(), *contents.on_demand_feature_views]:
            name = _name(f"{view.name}_view", taken) if _name(view.name) in taken else _name(view.name)
            taken.add(name)
            alias, tags = stored_alias(store, name), _service_tags(store, name)
            whole = SimpleNamespace(name=view.name, name_alias=None, features=[], desired_features=[], join_key_map={})
            computed = {} if view.name in self.tables else {view.name: view}
            with self._or_left_out("on-demand view", view.name, "; write it as `on_demand` of a service"):
                empty = Service(name, [], description=(computed and view.description) or None, tags=tags or {})
                self.of_views[view.name] = select(empty, [whole], self.tables, computed, alias)
                on_demand |= computed
        for service in contents.feature_services:
            with self._or_left_out("service", service.name):
                self._add_service(service, on_demand)

    def _add_service(self, service: Any, on_demand: Mapping[str, Any]) -> None:
        if any(one.service.name == _name(service.name) for one in self.of_services.values()):
            raise UnsupportedError(f"another service is called `{_name(service.name)}` here, too; rename one")
        self.of_services[service.name] = service_of(service, self.tables, on_demand)

    def _add_stored_parts(self, contents: Any) -> None:
        for view in contents.on_demand_feature_views:
            self.left_out.append(("on-demand view", view.name, "use `move`, or write it as `on_demand` of a service"))
        for declared in contents.feature_services:
            service = copy.copy(declared)
            service.feature_view_projections = []
            for part in declared.feature_view_projections:
                with self._or_left_out("part of the service", f"{service.name}.{part.name}"):
                    service.feature_view_projections.append(self._stored_part(part))
            with self._or_left_out("service", service.name):
                self._add_service(service, {})

    def _stored_part(self, declared: Any) -> Any:
        """A projection without the times of its view. One with all features has them in the order of the view."""
        if declared.name not in self.tables:
            raise UnsupportedError("that view is not here")
        part, stored = copy.copy(declared), {one.name for one in self.feature_views[declared.name].features}
        chosen = [one for one in declared.features if one.name in stored]
        if declared.features and not chosen:
            raise UnsupportedError("it has only times")
        part.features = [] if len(chosen) == len(stored) else chosen
        return part


def _stored_views(contents: Any) -> list[Any]:
    return [*contents.feature_views, *contents.stream_feature_views, *getattr(contents, "label_views", [])]


def _check_view(view: Any) -> None:
    if getattr(view, "aggregations", None):
        # Its source has events, so loading it would put single values where Feast has aggregates.
        raise UnsupportedError(
            "Feast aggregates it; define a view of its events with `identity`, and a view of `aggregates`"
        )
    if is_computed(view):
        raise UnsupportedError(
            "Feast computes it; define a view of its source and one with `sql`, or load the computed rows"
        )
    if not (view.batch_source and view.batch_source.timestamp_field):
        raise UnsupportedError("it has no source with a time; set `timestamp_field`")
    if not view.features:
        raise UnsupportedError("only its source knows its features; list them in its `schema`")


def _columns(source: Any, schema: pa.Schema | None) -> dict[str, pa.DataType]:
    """The columns of a source, by their names in a view."""
    return {source.field_mapping.get(one.name, one.name): one.type for one in schema or ()}


def _source_types(view: Any, schema: pa.Schema | None, *, as_they_are: bool) -> dict[str, str]:
    """The types of the features that do not get the widest one."""
    columns, found = _columns(view.batch_source, schema), {}
    for one in view.features:
        declared, column = declared_type(one), columns.get(one.name, pa.null())
        is_vector = getattr(one, "vector_index", False) and one.vector_length
        if is_vector and (as_they_are or of_arrow(column) != "list<float64>"):
            found[one.name] = f"vector<float32,{one.vector_length}>"
        elif declared.startswith("map") and pa.types.is_nested(column):
            # Files often have a struct instead.
            has_texts = pa.types.is_struct(column) and all(of_arrow(entry.type) == "string" for entry in column)
            found[one.name] = declared if has_texts and not as_they_are else of_arrow(column)
        elif as_they_are or declared == of_arrow(column):
            found[one.name] = declared
    return found


def file_schema(source: Any) -> pa.Schema | None:
    """The columns of a source, if it is a Parquet file here, or a directory of them."""
    try:
        # The files of a Delta table also have the rows that were deleted.
        if Path(source.path).is_dir() and not Path(source.path, "_delta_log").exists():
            files = ds.dataset(source.path, format="parquet", partitioning="hive")
            return files.schema if files.files else None
        return pq.read_schema(source.path)
    except (AttributeError, TypeError, OSError, pa.ArrowException):
        return None


def _converted(project: str, root: Path, contents: Any) -> Repository:
    notes: list[str] = []
    entities = {entity.name: entity for entity in contents.entities}
    views = [_inferred(view, entities, notes) for view in _stored_views(contents)]
    inferred = contents._asdict() | {"feature_views": views, "stream_feature_views": [], "label_views": []}
    conversion = Conversion(SimpleNamespace(**inferred), lambda view: file_schema(view.batch_source))
    found = conversion.repository(project)
    for name, table in conversion.tables.items():
        source = conversion.feature_views[name].batch_source
        if file_schema(source) is None:
            advice = f"export it, then `lineate ingest {table.view.name} FILE`"
            notes.append(f"data in `{type(source).__name__} {source.name}`: {advice}")
        else:
            found.files[table.view.name] = root / source.path
    found.left_out += dict.fromkeys(notes)
    return found


def _inferred(declared: Any, entities: Mapping[str, Any], notes: list[str]) -> Any:
    """A view with the time, keys and features that `feast apply` would find, without asking a warehouse."""
    view = SimpleNamespace(**vars(declared))
    source = view.batch_source = copy.copy(declared.batch_source)
    if source is None:
        return view
    schema = file_schema(source)
    source.timestamp_field = source.timestamp_field or _only_time(schema)
    types = {name: of_arrow(one) for name, one in _columns(source, schema).items()}
    listed = {one.name: declared_type(one) for one in view.entity_columns}
    in_file = {name: one for name, one in types.items() if name not in source.field_mapping.values()}
    keys = {}
    for name in (name for name in view.entities or () if name != _NO_ENTITY):
        entity = entities.get(name)
        key = entity.join_key if entity else name
        keys[key] = (entity and _KEY_TYPES.get(entity.value_type.name)) or in_file.get(key) or listed.get(key)
        if not keys[key]:
            notes.append(
                f"type of the key `{key}`: Feast does not say it, so it is `string` here; change it if it is not"
            )
    view.entity_columns = [SimpleNamespace(name=key, dtype=dtype or "string") for key, dtype in keys.items()]
    times = {source.timestamp_field, source.created_timestamp_column}
    times |= {source.field_mapping.get(time) for time in times}
    for one in view.features:
        if one.name in times:
            notes.append(f"feature `{view.name}.{one.name}`: it is a time of the view; `move` stores a copy of it")
        elif feast_type(one.dtype) is None:
            notes.append(f"type of the feature `{view.name}.{one.name}`: {one.dtype} is `json` here")
    in_source = [SimpleNamespace(name=name, dtype=dtype, description="") for name, dtype in types.items()]
    features = [one for one in view.features if one.name not in keys] or in_source
    view.features = [one for one in features if one.name not in {*keys, *times}]
    return view


def _only_time(schema: pa.Schema | None) -> str | None:
    """The event time that Feast infers for a source: its only column of timestamps."""
    times = [column.name for column in schema or () if pa.types.is_timestamp(column.type)]
    return times[0] if len(times) == 1 else None
