"""Moves a Feast repository: `python -m lineate.feast feature_repo/ > features.yaml`.

Feast itself reads the repository, so it has to be installed. What has no counterpart is named, with what to do instead.
Data is not copied: the header of the file has the commands that load it.
"""

from __future__ import annotations

import argparse
import contextlib
import os
import re
import sys
import warnings
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.dataset as ds
import pyarrow.parquet as pq

from .._local import local_path
from .._names import name as _name
from .._types import of_arrow
from .._yaml import definitions_yaml
from ..definitions import Definition, Entity, Feature, Service, View
from ..errors import InvalidError, LineateError, NotFoundError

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
        header = "".join(f"# {line}".rstrip() + "\n" for line in comments)
        return header + definitions_yaml(self.definitions, self.project)


def read(path: str | os.PathLike[str]) -> Repository:
    """Reads the repository in a directory with a `feature_store.yaml`.

    Raises:
        NotFoundError: There is none, or Feast is not installed.
        InvalidError: Feast cannot read it.
    """
    given = local_path(path)
    places = [root for root in (given, given / "feature_repo") if (root / "feature_store.yaml").exists()]
    if not places:
        raise NotFoundError(f"there is no feature_store.yaml in `{path}`; name the directory of a Feast repository")
    with _quietly(places[0]):
        try:
            from feast.repo_operations import parse_repo
        except ImportError:
            raise NotFoundError("Feast has to read its repository, and is not installed: pip install feast") from None
        # The rest of the file is about stores, whose libraries may be missing here.
        project = re.search(r"^project:\s*[\"']?([^\s\"'#]+)", Path("feature_store.yaml").read_text(), flags=re.M)
        try:
            contents = parse_repo(Path.cwd())
        except Exception as error:
            raise InvalidError(f"Feast cannot read `{path}`: {type(error).__name__}: {error}") from error
        return _Reader(project[1] if project else "main", places[0], contents).read()


@contextlib.contextmanager
def _quietly(root: Path) -> Iterator[None]:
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


class _Reader:
    def __init__(self, project: str, root: Path, contents: Any) -> None:
        self._root = root
        self._contents = contents
        self._found = Repository(_name(project))
        self._entities = {entity.name: entity for entity in contents.entities}
        self._views: dict[str, View] = {}

    def read(self) -> Repository:
        contents = self._contents
        for view in [*contents.feature_views, *contents.stream_feature_views, *getattr(contents, "label_views", [])]:
            self._read_view(view)
        for view in contents.on_demand_feature_views:
            advice = "compute it where you use the features, or write its results into a view"
            self._leave_out("on-demand view", view.name, advice)
        for service in contents.feature_services:
            self._read_service(service)
        for permission in contents.permissions:
            self._leave_out("permission", permission.name, "grant roles with `lineate access grant`")
        self._found.definitions = [*self._views.values(), *self._found.definitions]
        return self._found

    def _leave_out(self, what: str, name: str, advice: str) -> None:
        text = f"{what} `{name}`: {advice}"
        if text not in self._found.left_out:
            self._found.left_out.append(text)

    def _read_view(self, view: Any) -> None:
        source = view.batch_source
        schema = self._schema(source)
        event_time = source and (source.timestamp_field or _only_time(schema))
        if not event_time:
            self._leave_out("view", view.name, "it has no source with a time; set `timestamp_field`")
            return
        if getattr(view, "aggregations", None):
            # Its source has events, so loading it would put single values where Feast has aggregates.
            advice = "Feast aggregates it; define a view of its events with `identity`, and a view of `aggregates`"
            self._leave_out("view", view.name, advice)
            return
        if is_computed(view):
            advice = "Feast computes it; define a view of its source and one with `sql`, or load the computed rows"
            self._leave_out("view", view.name, advice)
            return
        entity = self._entity(view, schema)
        renamed = {feature: column for column, feature in source.field_mapping.items()}
        features = {one.name: self._type(view, one, schema) for one in view.features if one.name not in entity.keys}
        times = {time for time in (event_time, source.created_timestamp_column) if time}
        if not features:
            # Feast finds them in the source when the repository is applied.
            taken = {*times, *entity.keys}
            found = {source.field_mapping.get(one.name, one.name): one for one in schema or () if one.name not in taken}
            features = {name: of_arrow(one.type) for name, one in found.items() if name not in taken}
        for time in sorted(times & features.keys()):
            del features[time]
            self._leave_out("feature", f"{view.name}.{time}", "it is a time of the view; load a copy of the column")
        if not features:
            self._leave_out("view", view.name, "only its source knows its features; list them in its `schema`")
            return
        name = _name(view.name)
        columns = [*entity.keys, *times]
        keys = {_name(key): data_type for key, data_type in entity.keys.items()}
        self._views[view.name] = View(
            name,
            Entity(_name(entity.name), keys) if keys else None,
            {_name(one): _feature(one, data_type, renamed) for one, data_type in features.items()},
            event_time=_name(event_time),
            created_time=_name(source.created_timestamp_column) if source.created_timestamp_column else None,
            ttl=getattr(view, "ttl", None) or None,
            naive_times="utc",
            sources={_name(one): renamed.get(one, one) for one in columns if renamed.get(one, one) != _name(one)},
            owner=view.owner or None,
            description=view.description or None,
            tags=dict(view.tags),
        )
        path = getattr(source, "path", None)
        if path and schema is not None:
            self._found.files[name] = self._root / path
        else:
            place = f"{type(source).__name__} {source.name}"
            self._leave_out("data in", place, f"export it, then `lineate ingest {name} FILE`")

    def _schema(self, source: Any) -> pa.Schema | None:
        """The columns of a source, if it is a Parquet file here, or a directory of them."""
        try:
            # The files of a Delta table also have the rows that were deleted.
            if Path(source.path).is_dir() and not Path(source.path, "_delta_log").exists():
                files = ds.dataset(source.path, format="parquet", partitioning="hive")
                return files.schema if files.files else None
            return pq.read_schema(source.path)
        except (AttributeError, TypeError, OSError, pa.ArrowException):
            return None

    def _entity(self, view: Any, schema: pa.Schema | None) -> Entity:
        """The entity of a view. Several entities of Feast are one with several keys here, and none has no keys."""
        keys: dict[str, str] = {}
        names = [name for name in view.entities or () if name != _NO_ENTITY]
        for name in names:
            entity = self._entities.get(name)
            key = entity.join_key if entity else name
            declared = _KEY_TYPES.get(entity.value_type.name) if entity else None
            columns = {one.name: _TYPES.get(str(one.dtype), "string") for one in view.entity_columns}
            in_source = schema is not None and key in schema.names
            found = of_arrow(schema.field(key).type) if schema is not None and in_source else columns.get(key)
            keys[key] = declared or {"int32": "int64"}.get(found or "", found) or "string"
            if not (declared or found):
                self._leave_out(
                    "type of the key", key, "Feast does not say it, so it is `string` here; change it if it is not"
                )
        return Entity("_".join(names), keys)

    def _type(self, view: Any, one: Any, schema: pa.Schema | None) -> str:
        if one.vector_index and one.vector_length:
            return f"vector<float32,{one.vector_length}>"
        found = feast_type(one.dtype)
        renamed = {feature: column for column, feature in view.batch_source.field_mapping.items()}
        column = renamed.get(one.name, one.name)
        if (found or "").startswith("map") and schema is not None and column in schema.names:
            return of_arrow(schema.field(column).type)  # Files often have a struct instead.
        if found is None:
            self._leave_out("type of the feature", f"{view.name}.{one.name}", f"{one.dtype} is `json` here")
        return found or "json"

    def _read_service(self, service: Any) -> None:
        features: list[View | Mapping[str, Any]] = []
        for used in service.feature_view_projections:
            view = self._views.get(used.name)
            if view is None:
                self._leave_out("part of the service", f"{service.name}.{used.name}", "that view is not here")
                continue
            chosen = [_name(one.name) for one in used.features]
            if chosen:
                chosen = [one for one in chosen if one not in (view.event_time, view.created_time)]
                if not chosen:
                    self._leave_out("part of the service", f"{service.name}.{used.name}", "it has only times")
                    continue
            everything = set(chosen) >= set(view.features) or not chosen
            alias = _name(used.name_alias) if used.name_alias else None
            keys = {_name(key): _name(column) for key, column in used.join_key_map.items()}
            if everything and not (alias or keys):
                features.append(view)
            else:
                features.append(view.use(*([] if everything else chosen), alias=alias, keys=keys))
        if features:
            name, tags = _name(service.name), dict(service.tags)
            owner, description = service.owner or None, service.description or None
            self._found.definitions.append(Service(name, features, owner=owner, description=description, tags=tags))
        else:
            self._leave_out("service", service.name, "nothing of it is here")


def _only_time(schema: pa.Schema | None) -> str | None:
    """The event time that Feast infers for a source: its only column of timestamps."""
    times = [column.name for column in schema or () if pa.types.is_timestamp(column.type)]
    return times[0] if len(times) == 1 else None


def _feature(name: str, data_type: str, renamed: Mapping[str, str]) -> str | Feature:
    source = renamed.get(name, name)
    return data_type if source == _name(name) else Feature(data_type, source)


def is_computed(feature_view: Any) -> bool:
    """Whether Feast computes the features from the columns of the source, so that the source has none."""
    parts = ("feature_transformation", "aggregations", "udf", "source_views")
    return any(getattr(feature_view, part, None) for part in parts)


def feast_type(data_type: Any) -> str | None:
    """A type of Feast; none if there is no such type here."""
    if fields := getattr(data_type, "fields", None):
        inner = {_name(name): feast_type(one) for name, one in fields.items()}
        return None if None in inner.values() else f"struct<{','.join(f'{name}:{one}' for name, one in inner.items())}>"
    if base := getattr(data_type, "base_type", None):
        element = feast_type(base)
        return element and f"list<{element}>"
    return _TYPES.get(str(data_type))


def main() -> None:
    """Prints the definition file."""
    about = "Prints Lineate definitions for a Feast repository."
    parser = argparse.ArgumentParser(prog="python -m lineate.feast", description=about)
    parser.add_argument("repository", help="the directory with feature_store.yaml")
    try:
        print(read(parser.parse_args().repository).yaml(), end="")
    except LineateError as error:
        raise SystemExit(f"error: {error}") from None
