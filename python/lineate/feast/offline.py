"""The offline store of a Feast repository.

Historical features are a training set of the store. Every row of the entity data frame is in the result, in its order,
and integers stay integers.
"""

from __future__ import annotations

import hashlib
import json
import logging
import uuid
from collections.abc import Callable, Mapping
from datetime import datetime
from functools import cached_property
from pathlib import Path
from typing import Any

import pandas as pd
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.dataset as ds
import pyarrow.parquet as pq
from feast.errors import SavedDatasetLocationAlreadyExists
from feast.infra.offline_stores import offline_store as feast
from feast.infra.offline_stores.file_source import FileLoggingDestination, FileSource, SavedDatasetFileStorage
from feast.infra.offline_stores.offline_utils import infer_event_timestamp_from_entity_df
from feast.on_demand_feature_view import OnDemandFeatureView
from feast.repo_config import FeastConfigBaseModel
from feast.utils import compute_non_entity_date_range

from .. import _wire
from .._local import local_path
from .._names import names
from .._rows import to_arrow
from ..definitions import Entity, Service, View
from ..errors import InvalidError, MissingColumnError, MissingKeyError, UnsupportedError, WrongTypeError
from ..rows import to_pandas, without_extensions
from ..store import Store
from .sources import dataset, fitted_column, has_pushed_rows, offline_copy, uncover_pushed, with_all_rows
from .views import (
    NO_ENTITY,
    SOURCE,
    Table,
    check_sources,
    define,
    define_if_only_offline,
    repeated_times,
    store_of,
    table_of,
    types_of,
)

_TIME = "event_timestamp"
_POSITION = "feast_position"
_UPDATE_VIEW = (
    "update the view: with `feast apply` in the repository that serves it, or if none does, by asking for its "
    "historical features"
)
_log = logging.getLogger("lineate")


class OfflineStoreConfig(FeastConfigBaseModel):  # type: ignore
    """The part `offline_store` of `feature_store.yaml`."""

    type: str = "lineate.feast.OfflineStore"
    store: str | None = None
    """A directory, `HOST:PORT` or `unix:PATH`. Without it, that of `lineate.connect()`."""


class OfflineStore(feast.OfflineStore):  # type: ignore
    """Joins and writes features in a store."""

    supports_filter_by_created_timestamp = True

    @staticmethod
    def get_historical_features(
        config: Any,
        feature_views: list[Any],
        feature_refs: list[str],
        entity_df: pd.DataFrame | str | None,
        registry: Any,
        project: str,
        full_feature_names: bool = False,
        **options: Any,
    ) -> HistoricalFeatures:
        """`entity_df` can also be a query in the SQL of Lineate."""
        computed = OnDemandFeatureView.get_requested_odfvs(feature_refs, project, registry)
        return HistoricalFeatures(config, feature_views, feature_refs, entity_df, full_feature_names, computed, options)

    @staticmethod
    def pull_all_from_table_or_query(
        config: Any,
        data_source: Any,
        join_key_columns: list[str],
        feature_name_columns: list[str],
        timestamp_field: str,
        created_timestamp_column: str | None = None,
        start_date: datetime | None = None,
        end_date: datetime | None = None,
    ) -> Rows:
        columns = [*join_key_columns, *feature_name_columns, timestamp_field]
        columns += [created_timestamp_column] if created_timestamp_column else []
        wanted = columns if feature_name_columns else None
        return Rows(
            config, lambda: _between(_source(config, data_source, wanted), timestamp_field, start_date, end_date)
        )

    @staticmethod
    def pull_latest_from_table_or_query(
        config: Any,
        data_source: Any,
        join_key_columns: list[str],
        feature_name_columns: list[str],
        timestamp_field: str,
        created_timestamp_column: str | None,
        start_date: datetime,
        end_date: datetime,
    ) -> Rows:
        columns = [*join_key_columns, *feature_name_columns, timestamp_field]
        times = [timestamp_field, *([created_timestamp_column] if created_timestamp_column else [])]

        def latest() -> pa.Table:
            wanted = [*columns, *times[1:]] if feature_name_columns else None
            rows = _between(_source(config, data_source, wanted), timestamp_field, start_date, end_date)
            in_order = rows.append_column("__row", pa.array(range(rows.num_rows), pa.int64()))
            in_order = in_order.sort_by([(time, "ascending") for time in times])
            # The last one of several rows with the same times was written last.
            last = in_order.group_by(join_key_columns, use_threads=False).aggregate([("__row", "last")])
            return rows.take(last["__row_last"])

        return Rows(config, latest)

    @staticmethod
    def offline_write_batch(
        config: Any, feature_view: Any, table: pa.Table, progress: Callable[[int], Any] | None
    ) -> None:
        store = store_of(config, config.offline_store.store)
        define_if_only_offline(store, config, feature_view)
        (found,) = define(store, [feature_view])
        rows = _renamed(table, found)
        store.push(found.view.name, rows)
        if found.view.event_time in rows.column_names:
            uncover_pushed(store, config, found.view, rows[found.view.event_time])
        if progress:
            progress(table.num_rows)

    @staticmethod
    def write_logged_features(config: Any, data: Any, source: Any, logging_config: Any, registry: Any) -> None:
        destination = logging_config.destination
        if not isinstance(destination, FileLoggingDestination):
            raise UnsupportedError(
                f"logs go to files, not to a {type(destination).__name__}; use FileLoggingDestination"
            )
        ds.write_dataset(
            pq.read_table(data, coerce_int96_timestamp_unit="us") if isinstance(data, Path) else data,
            FileSource.get_uri_for_file_path(config.repo_path, destination.path),
            format="parquet",
            basename_template=f"{uuid.uuid4().hex}-{{i}}.parquet",
            partitioning=destination.partition_by,
            existing_data_behavior="overwrite_or_ignore",
        )


class Rows(feast.RetrievalJob):  # type: ignore
    """Rows that are read when they are first needed."""

    full_feature_names = False
    on_demand_feature_views: list[Any] = []
    metadata: Any = None

    def __init__(self, config: Any, read: Callable[[], pa.Table]) -> None:
        self._config = config
        self._read = read

    @cached_property
    def _table(self) -> pa.Table:
        return self._read()

    def _to_arrow_internal(self, timeout: int | None = None) -> pa.Table:
        return self._table

    def _to_df_internal(self, timeout: int | None = None) -> pd.DataFrame:
        return to_pandas(self._table)

    def to_df(self, validation_reference: Any = None, timeout: int | None = None) -> pd.DataFrame:
        """Integers with nulls have the type `Int64`. Feast would make floats of them."""
        return to_pandas(self.to_arrow(validation_reference=validation_reference, timeout=timeout))

    def persist(self, storage: Any, allow_overwrite: bool = False, timeout: int | None = None) -> None:
        if not isinstance(storage, SavedDatasetFileStorage):
            raise UnsupportedError(
                f"data sets are saved in files, not in a {type(storage).__name__}; use SavedDatasetFileStorage"
            )
        path = local_path(FileSource.get_uri_for_file_path(self._config.repo_path, storage.file_options.uri))
        if path.exists() and not allow_overwrite:
            raise SavedDatasetLocationAlreadyExists(location=str(path))
        if path.suffix != ".parquet":
            path.mkdir(parents=True, exist_ok=True)
            path /= "data.parquet"
        pq.write_table(self.to_arrow(), path)


class HistoricalFeatures(Rows):
    """An entity data frame with features. The store keeps it as a training set."""

    def __init__(
        self,
        config: Any,
        feature_views: list[Any],
        feature_refs: list[str],
        entity_df: pd.DataFrame | str | None,
        full_feature_names: bool,
        computed: list[Any],
        options: Mapping[str, Any],
    ) -> None:
        super().__init__(config, self._join)
        self._views = feature_views
        self._refs = feature_refs
        self._entity_df = entity_df
        self._options = options
        self.full_feature_names = full_feature_names
        self.on_demand_feature_views = computed

    @property
    def metadata(self) -> Any:
        """Feast keeps it with a saved data set."""
        time = self._time
        keys = [column for column in self._entities if column != time]
        times = self._entities[time]
        return feast.RetrievalMetadata(self._refs, keys, times.min(), times.max())

    @cached_property
    def _store(self) -> Store:
        return store_of(self._config, self._config.offline_store.store)

    @cached_property
    def _tables(self) -> list[Table]:
        """The views, with all data of their sources."""
        for view in self._views:
            if getattr(view.projection, "version_tag", None) is not None:
                name = view.projection.name_to_use()
                raise UnsupportedError(f"`{name}` names a version; only Feast's own stores have them")
        check_sources(self._views)
        return [with_all_rows(self._store, self._config, view, table_of(view)) for view in self._views]

    @cached_property
    def _entities(self) -> pd.DataFrame:
        if isinstance(self._entity_df, str):
            return self._store.sql(self._entity_df).to_pandas()
        return self._all_entities() if self._entity_df is None else self._entity_df

    @cached_property
    def _time(self) -> str:
        """The column with the times of the entities."""
        return str(infer_event_timestamp_from_entity_df(dict(self._entities.dtypes)))

    def _all_entities(self) -> pd.DataFrame:
        """Every key and event time that a feature view has between two times."""
        keys = self._tables[0].keys
        if any(table.keys != keys for table in self._tables):
            raise InvalidError(
                "the feature views have different keys; an entity data frame has to say which belong together"
            )
        start, end = compute_non_entity_date_range(
            self._views, start_date=self._options.get("start_date"), end_date=self._options.get("end_date")
        )
        found = []
        for table in self._tables:
            columns = [*(table.columns[key] for key in keys), table.view.event_time]
            rows = _standing_rows(self._store, table.view, columns)
            found.append(_between(rows, table.view.event_time, start, end).rename_columns([*keys, _TIME]))
        rows = pa.concat_tables(found).group_by([*keys, _TIME]).aggregate([])
        return to_pandas(rows.sort_by([(name, "ascending") for name in [_TIME, *keys]]))

    def _join(self) -> pa.Table:
        entities, time = self._entities, self._time
        labels = {_TIME: pa.array(pd.to_datetime(entities[time], utc=True), pa.timestamp("us", "UTC"), safe=False)}
        types = {
            self._column(view, key): types_of(table.view)[table.columns[key]]
            for view, table in zip(self._views, self._tables, strict=True)
            for key in table.keys
        }
        labels[_POSITION] = pa.array(range(len(entities)), pa.int64())
        asked = names(types, [_TIME, _POSITION])
        for column, sent in asked.items():
            labels[sent] = fitted_column(self._key(column), types[column])
        features: list[Mapping[str, Any]] = []
        output: dict[str, str] = {}
        for position, (view, table) in enumerate(zip(self._views, self._tables, strict=True)):
            prefix = f"{view.projection.name_to_use()}:"
            chosen = [ref.removeprefix(prefix) for ref in self._refs if ref.startswith(prefix)]
            if chosen:
                alias = f"v{position}"
                keys = {table.columns[key]: asked[self._column(view, key)] for key in table.keys}
                features.append(dict(table.view.use(*(table.columns[one] for one in chosen), alias=alias, keys=keys)))
                shown = f"{view.projection.name_alias or view.name}__" if self.full_feature_names else ""
                output |= {f"{shown}{one}": f"{alias}__{table.columns[one]}" for one in chosen}
        digest = hashlib.sha256(json.dumps(features).encode()).hexdigest()
        service = Service(f"feast_{digest[:12]}", features, description="features that a Feast repository asked for")
        self._store.apply(service, yes=True, quiet=True)
        # Like Feast, the default mode filters only the views that have a created time.
        mode = None if self._options.get("filter_by_created_timestamp") else "event"
        # Feast's rows count from their own times in every revision, so its requests need not wait for an upgrade.
        version = self._store._describe("service", service.name).service.version
        made = self._store.training_set(pa.table(labels), f"{service.name}@v{version}", mode=mode)
        joined = without_extensions(made.to_arrow(columns=[_POSITION, *output.values()]))
        if joined.num_rows < len(entities):
            # A training set leaves out the labels of erased keys. Feast returns every row, so these get nulls.
            joined = joined.take(pc.index_in(labels[_POSITION], joined[_POSITION].combine_chunks()))
        result = pa.Table.from_pandas(entities, preserve_index=False)
        for name, column in output.items():
            result = result.append_column(name, joined[column])
        return result

    @staticmethod
    def _column(view: Any, key: str) -> str:
        """The column of the entity data frame for a key."""
        return str(view.projection.join_key_map.get(key, key))

    def _key(self, column: str) -> pa.Array | pa.ChunkedArray:
        if column == NO_ENTITY:
            return pa.array([""] * len(self._entities), pa.string())
        if column not in self._entities:
            raise MissingKeyError(f"the entity data frame has no column `{column}`; it has {', '.join(self._entities)}")
        return to_arrow(self._entities[[column]]).column(0)


def _source(config: Any, source: Any, columns: list[str] | None) -> pa.Table:
    """Columns of a source: from the view that has its rows, or from its files, such as those of a saved data set.

    None means all columns, which only the files have. Feast asks for them by naming no features, to run a function.
    """
    if columns is None:
        return _of_files(config, source, None)
    # A time can also be among the features.
    columns = list(dict.fromkeys(columns))
    store = store_of(config, config.offline_store.store)
    request = _wire.ListCatalogRequest(project=store._client.project)
    # The views that have only some of the features, with a column that each one lacks.
    incomplete: dict[str, str] = {}
    for one in store._client.connection.read("Catalog.List", request).definitions:
        view = one.view
        if one.WhichOneof("definition") == "view" and view.annotations.tags.get(SOURCE) == source.name:
            if view.events or view.sql:
                raise UnsupportedError(
                    f"the store computes the view `{view.name}`, so it has not the rows of `{source.name}`; "
                    f"remove its tag `{SOURCE}`"
                )
            in_source = {view.sources.get(name, name): name for name in (column.name for column in _all_columns(view))}
            if in_source.keys() >= set(columns):
                whole = store.view(view.name)
                if isinstance(source, FileSource):
                    try:
                        whole = offline_copy(store, config, source, whole)
                    except (MissingColumnError, WrongTypeError) as error:
                        # With another online store, `feast apply` does not tell this one of a changed feature view.
                        if has_pushed_rows(store, whole):
                            raise InvalidError(
                                f"the files of `{source.name}` do not fit the view {view.name}, which has pushed rows "
                                f"({error}); correct the files, or {_UPDATE_VIEW}"
                            ) from error
                        _log.warning("%s is read without the rows of %s: %s", source.name, view.name, error)
                        continue
                rows = _standing_rows(store, whole, [in_source[column] for column in columns])
                return without_extensions(rows).rename_columns(columns)
            if any(view.sources.get(feature.name, feature.name) in columns for feature in view.features):
                incomplete[view.name] = next(column for column in columns if column not in in_source)
    for name, missing in incomplete.items():
        if has_pushed_rows(store, store.view(name)):
            raise InvalidError(
                f"the view {name} has pushed rows of `{source.name}`, but lacks `{missing}`; {_UPDATE_VIEW}; "
                "if another feature view of this source is meant, ask for the historical features of that one"
            )
    return _of_files(config, source, columns)


def _standing_rows(store: Store, view: View, columns: list[str]) -> pa.Table:
    """Columns of the history of a view, without deletions and the rows that were replaced."""
    assert isinstance(view.entity, Entity)
    identity = [*view.entity.keys, view.event_time, *([view.created_time] if view.created_time else [])]
    identity += [column for column in view.identity or () if column in view.features]
    rows = store.history(view).to_arrow(columns=[*dict.fromkeys([*columns, *identity]), "__deleted", "__commit_time"])
    order = pc.sort_indices(rows["__commit_time"])
    in_order = without_extensions(rows.select(identity)).take(order).append_column("__row", order)
    rows = rows.take(in_order.group_by(identity, use_threads=False).aggregate([("__row", "last")])["__row_last"])
    return rows.filter(pc.invert(rows["__deleted"])).select(columns)


def _of_files(config: Any, source: Any, columns: list[str] | None) -> pa.Table:
    if not isinstance(source, FileSource):
        raise UnsupportedError(f"the rows of `{source.name}` are not in the store, and only a FileSource can be read")
    return dataset(config, source).to_table(columns)


def _all_columns(view: Any) -> list[Any]:
    times = [time for time in (view.event_time, view.created_time) if time]
    return [*view.keys, *view.features, *(_wire.Column(name=time) for time in times)]


def _between(rows: pa.Table, time: str, start: datetime | None, end: datetime | None) -> pa.Table:
    """The rows between two times, with both."""
    times = pc.cast(rows[time], pa.timestamp("us"))
    for limit, compare in ((start, pc.greater_equal), (end, pc.less_equal)):
        if limit is not None:
            moment = pd.Timestamp(limit).tz_convert(None) if limit.tzinfo else pd.Timestamp(limit)
            chosen = compare(times, pa.scalar(moment.to_pydatetime(), pa.timestamp("us")))
            rows, times = rows.filter(chosen), times.filter(chosen)
    return rows


def _renamed(rows: pa.Table, table: Table) -> pa.Table:
    """The rows with the columns of the view. They have the names of the source, or those of the features."""
    found, types = {}, types_of(table.view)
    times = {feature: time for time, feature in repeated_times(table.view).items()}
    for name, column in table.columns.items():
        feature = table.view.features.get(column)
        in_source = getattr(feature, "source", None) or table.view.sources.get(times.get(column, column), name)
        present = next((one for one in (name, in_source) if one in rows.column_names), None)
        if present is not None:
            found[column] = fitted_column(rows[present], types.get(column, "timestamp"))
        elif name == NO_ENTITY:
            found[column] = pa.array([""] * rows.num_rows, pa.string())
        elif column == table.view.created_time:
            found[column] = pa.nulls(rows.num_rows)
    return pa.table({time: found[feature] for feature, time in times.items() if feature in found} | found)
