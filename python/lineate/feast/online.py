"""The online store of a Feast repository.

A lookup returns the newest row by event time, in whatever order rows are written, and none that is older than the time
to live of its feature view.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from datetime import datetime, timezone
from typing import Any

import pyarrow as pa
from feast.infra.online_stores import online_store as feast
from feast.infra.supported_async_methods import SupportedAsyncMethods
from feast.protos.feast.types.Value_pb2 import Value
from feast.repo_config import FeastConfigBaseModel
from feast.type_map import feast_value_type_to_python_type, python_values_to_proto_values

from .._times import in_calendar
from ..errors import InvalidError, NotFoundError, UnsupportedError
from ..features import MOST_ENTITIES, Features
from ..store import Store
from .sources import uncover_pushed
from .views import (
    NO_ENTITY,
    Table,
    check_sources,
    define,
    end_lookups,
    serve,
    store_of,
    table_of,
    without_service,
)

Row = tuple["datetime | None", "dict[str, Any] | None"]


class OnlineStoreConfig(FeastConfigBaseModel):  # type: ignore
    """The part `online_store` of `feature_store.yaml`."""

    type: str = "lineate.feast.OnlineStore"
    store: str | None = None
    """A directory, `HOST:PORT` or `unix:PATH`. Without it, that of `lineate.connect()`."""


class OnlineStore(feast.OnlineStore):  # type: ignore
    """Reads and writes features in a store."""

    @property
    def async_supported(self) -> Any:
        return SupportedAsyncMethods(read=True, write=True)

    def _store(self, config: Any) -> Store:
        return store_of(config, config.online_store.store)

    def update(
        self,
        config: Any,
        tables_to_delete: Sequence[Any],
        tables_to_keep: Sequence[Any],
        entities_to_delete: Sequence[Any],
        entities_to_keep: Sequence[Any],
        partial: bool,
    ) -> None:
        """Defines views. Those that are deleted keep their rows, from which training sets were made; `lineate remove`
        removes them. They have no answers until they are made again and written to."""
        if getattr(config.offline_store, "type", None) == "lineate.feast.OfflineStore":
            # Before anything is applied. Another offline store reads other sources.
            check_sources(tables_to_keep)
        store = self._store(config)
        end_lookups(store, tables_to_delete)
        for table in define(store, [one for one in tables_to_keep if getattr(one, "write_to_online_store", True)]):
            serve(store, table.view)

    def teardown(self, config: Any, tables: Sequence[Any], entities: Sequence[Any]) -> None:
        """Keeps the rows, as `update` does."""
        end_lookups(self._store(config), tables)

    def online_write_batch(
        self,
        config: Any,
        table: Any,
        data: list[tuple[Any, dict[str, Any], datetime, datetime | None]],
        progress: Callable[[int], Any] | None,
    ) -> None:
        store = self._store(config)
        (found,) = define(store, [table], is_written_online=True)
        rows = [_row(found, *one) for one in data]
        # Feast passes `progress` when its own engine copies a source, and not for a push.
        if progress and found.view.created_time:
            _push_rows_of_source(store, found.view.name, rows)
        else:
            store.push(found.view.name, rows)
        uncover_pushed(store, config, found.view, pa.array([one[2] for one in data], pa.timestamp("us", "UTC")))
        if progress:
            progress(len(data))

    def online_read(
        self, config: Any, table: Any, entity_keys: list[Any], requested_features: list[str] | None = None
    ) -> list[Row]:
        store, found = self._store(config), table_of(table)
        types = {field.name: field.dtype.to_value_type() for field in table.features}
        wanted = {name: types[name] for name in requested_features or types if name in types}
        rows: list[Row] = []
        for start in range(0, len(entity_keys), MOST_ENTITIES):
            keys = entity_keys[start : start + MOST_ENTITIES]
            try:
                rows += _rows(store.get(found.view.name, _columns(found, keys)), found, wanted)
            except NotFoundError:
                if found.view.name not in without_service(store):
                    raise
                # Nothing was written since it was deleted and made again.
                rows += [(None, None)] * len(keys)
        return rows

    async def online_write_batch_async(self, *arguments: Any, **named: Any) -> None:
        await asyncio.to_thread(self.online_write_batch, *arguments, **named)

    async def online_read_async(self, *arguments: Any, **named: Any) -> list[Row]:
        return await asyncio.to_thread(self.online_read, *arguments, **named)

    def write_precomputed_vector(self, *arguments: Any, **named: Any) -> None:
        """Refuses them: a lookup takes as long without."""
        raise UnsupportedError("lookups need no precomputed vectors; remove `precompute_online` of the service")

    def retrieve_online_documents(self, *arguments: Any, **named: Any) -> Any:
        """Refuses to search for similar vectors."""
        raise UnsupportedError("there is no search for similar vectors; keep another online store for it")

    retrieve_online_documents_v2 = retrieve_online_documents

    def _is_versioned_read_supported(self) -> bool:
        return False


def _push_rows_of_source(store: Store, view: str, rows: list[dict[str, Any]]) -> None:
    """The rows keep their created times, so that historical features are those of the source."""
    try:
        store.push(view, rows, past="restate")
    except InvalidError:
        # No push can restate in a view with a delay. Any other error comes again.
        store.push(view, rows)


def _row(table: Table, key: Any, values: dict[str, Any], event: datetime, created: datetime | None) -> dict[str, Any]:
    """A row as the view has it."""
    row: dict[str, Any] = dict.fromkeys(table.view.features)
    named = dict(zip(key.join_keys, key.entity_values, strict=True)) or {NO_ENTITY: Value(string_val="")}
    for name, value in {**values, **named}.items():
        if name in table.columns:
            row[table.columns[name]] = _python(value)
    row[table.view.event_time] = _with_zone(event)
    if table.view.created_time:
        row[table.view.created_time] = created and _with_zone(created)
    return row


def _python(value: Any) -> Any:
    # JSON stays text, as a column of JSON takes it.
    if value.WhichOneof("val") == "json_val":
        return value.json_val
    if value.WhichOneof("val") == "json_list_val":
        return list(value.json_list_val.val)
    found = feast_value_type_to_python_type(value)
    return sorted(found) if isinstance(found, set) else found


def _with_zone(time: datetime) -> datetime:
    return time.replace(tzinfo=timezone.utc) if time.tzinfo is None else time


def _columns(table: Table, keys: list[Any]) -> dict[str, list[Any]]:
    """The keys of a lookup."""
    rows = [dict(zip(key.join_keys, key.entity_values, strict=True)) for key in keys]
    if table.keys == [NO_ENTITY]:
        return {table.columns[NO_ENTITY]: [""] * len(keys)}
    return {table.columns[key]: [_python(row[key]) for row in rows] for key in table.keys}


def _rows(features: Features, table: Table, wanted: dict[str, Any]) -> list[Row]:
    """What Feast expects: a time and the features for each entity, or twice None. An expired row only has a time."""
    answered = features.to_arrow()
    alias = answered.column_names[0].partition("__")[0]
    columns = {name: f"{alias}__{table.columns[name]}" for name in wanted}
    found = in_calendar(lambda rows: {name: rows[column].to_pylist() for name, column in columns.items()}, answered)
    values = {name: _protos(found[name], wanted[name]) for name in columns}
    any_column = answered.column_names[0]
    rows: list[Row] = []
    for row in range(len(features)):
        match features.status(row, any_column):
            case "present" | "null":
                rows.append((features.event_time(row, any_column), {name: values[name][row] for name in wanted}))
            case "expired":
                rows.append((features.event_time(row, any_column), {}))
            case _:
                rows.append((None, None))
    return rows


def _protos(values: list[Any], value_type: Any) -> list[Any]:
    """Values in the messages of Feast."""
    if "MAP" in value_type.name:
        values = [value and dict(value) for value in values]
    elif value_type.name.endswith("_SET"):
        values = [value and set(value) for value in values]
    found: list[Any] = python_values_to_proto_values(values, value_type)
    return found
