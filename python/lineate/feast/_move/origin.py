"""Feast's registry and stores, which are only read."""

from __future__ import annotations

import copy
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from ...errors import InvalidError, NotFoundError, UnsupportedError
from ..repository import file_schema
from ..sources import times_of
from ..translation import NO_ENTITY, declared_type
from .values import TIMESTAMP

RANGE_VALUES = 2_000_000
"""About so many values are copied and compared at once."""
_LIST_VALUES = 256
"""What a list counts, since its length is not known before it is read."""
_EARLIEST = datetime(1, 1, 2, tzinfo=UTC)
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_MARGIN = timedelta(days=1)
"""More than the offset of any time zone."""


@dataclass(frozen=True)
class Range:
    """The rows of a source from `start` until before `end`. None is no bound."""

    start: datetime | None
    end: datetime | None
    rows: pa.Table
    position: str
    """Such as `2 of 7`."""

    def __str__(self) -> str:
        return "..".join(time.isoformat() if time else "" for time in (self.start, self.end))


class Origin:
    """The repository in the working directory."""

    def __init__(self) -> None:
        import feast

        self.version = str(getattr(feast, "__version__", "unknown"))
        self.store = feast.FeatureStore(repo_path=str(Path.cwd()))
        config = self._config = self.store.config
        if config.offline_store.type.startswith("lineate."):
            raise UnsupportedError("the offline store of this repository is Lineate already; configure the earlier one")
        # Feast would report each query of the comparison to these.
        config.mlflow_config = config.openlineage_config = config._mlflow = config._openlineage = None
        self.store._registry = _read_only_registry(config)
        # A historical query changes the cached views without an entity, after which their lookups fail.
        self.online = feast.FeatureStore(repo_path=str(Path.cwd()), config=config)
        self.online._registry = _read_only_registry(config)
        self.joins_in_memory = config.offline_store.type in ("dask", "file")
        kinds = ["entities", "feature_views", "stream_feature_views", "label_views", "on_demand_feature_views"]
        self.contents = SimpleNamespace()
        for kind in [*kinds, "feature_services", "permissions"]:
            listed: list[Any] = getattr(self.store.registry, f"list_{kind}", lambda _: [])(config.project)
            setattr(self.contents, kind, sorted(listed, key=lambda one: one.name))
        if not any(getattr(self.contents, kind) for kind in kinds[1:]):
            raise NotFoundError(f"Feast's registry has no view in the project `{config.project}`; run `feast apply`")

    def has_online_store(self) -> bool:
        """Whether there is one to ask. SQLite would create a missing file."""
        online = self._config.online_store
        return online is not None and (online.type != "sqlite" or Path(online.path).exists())

    def schema(self, view: Any) -> pa.Schema | None:
        """The columns of a view's source, if it can be read."""
        try:
            return file_schema(view.batch_source) or self._rows(view, _EPOCH, _EPOCH).schema
        except Exception:  # Reading its rows reports the error.
            return None

    def ranges(self, view: Any, since: datetime | None) -> Iterator[Range]:
        """All rows of a view's source from a time on, in ascending ranges without gaps."""
        time = _in_source(view, view.batch_source.timestamp_field)
        width = sum(_LIST_VALUES if "list" in declared_type(one) else 1 for one in view.features)
        size = max(RANGE_VALUES // (width + len(view.entity_columns) + 8), 1)
        # The file store reads the whole source for any range, so it is asked once.
        whole = self._rows(view, since, None) if self.joins_in_memory else None
        bounds = self._bounds(view, since, size) if whole is None else _every(whole[time], size)
        starts = [since, *sorted({bound for bound in bounds if since is None or bound > since})]
        for number, (start, end) in enumerate(zip(starts, [*starts[1:], None], strict=True), 1):
            rows = self._covering(view, start, end, since) if whole is None else whole
            if rows[time].null_count:
                raise InvalidError(f"{rows[time].null_count} rows have no `{time}`; correct the source")
            for bound, is_inside in ((start, pc.greater_equal), (end, pc.less)):
                if bound:
                    rows = rows.filter(is_inside(times_of(rows[time]), pa.scalar(bound, TIMESTAMP)))
            yield Range(start, end, rows.replace_schema_metadata(), f"{number} of {len(starts)}")

    def _covering(self, view: Any, start: datetime | None, end: datetime | None, since: datetime | None) -> pa.Table:
        """At least the rows of a range. A warehouse can shift it, by reading times without a zone as local ones."""
        if since is None or start != since:
            rows = self._rows(view, start, end)
            times = times_of(rows[_in_source(view, view.batch_source.timestamp_field)])
            # Each bound but `since` is the time of a row, so a shifted range lacks one of them.
            if all(pc.any(pc.equal(times, pa.scalar(bound, TIMESTAMP))).as_py() for bound in (start, end) if bound):
                return rows
        return self._rows(view, start and max(start, _EARLIEST) - _MARGIN, end and end + _MARGIN)

    def _bounds(self, view: Any, since: datetime | None, size: int) -> list[datetime]:
        """Event times with about `size` rows between them. They decide only the memory, not which rows are read."""
        source = view.batch_source
        time = _in_source(view, source.timestamp_field)
        narrow = self._pull(view, since, None, is_narrow=True)
        if not hasattr(source, "path"):
            quoted = f"`{time}`" if self._config.offline_store.type == "bigquery" else f'"{time}"'
            try:
                columns = f"{quoted}, ROW_NUMBER() OVER (ORDER BY {quoted}) AS n"
                query = f"SELECT * FROM (SELECT {columns} FROM ({narrow.to_sql()}) a) b WHERE MOD(n, {size}) = 0"
                marks = type(source)(name=source.name, query=query, timestamp_field=time)
                return list(times_of(self._job(marks, [], [], time).to_arrow()[time]).drop_null().to_pylist())
            except Exception as error:  # Not every store has this SQL.
                print(f"{view.name}: reading all event times to plan ranges ({type(error).__name__})", file=sys.stderr)
        return _every(_with_source_names(narrow.to_arrow(), source)[time], size)

    def _rows(self, view: Any, start: datetime | None, end: datetime | None) -> pa.Table:
        return _with_source_names(self._pull(view, start, end).to_arrow(), view.batch_source)

    def _pull(self, view: Any, start: datetime | None, end: datetime | None, *, is_narrow: bool = False) -> Any:
        # Some offline stores, such as Spark's, apply the mapping to their result. Without a mapping, all agree.
        # Only a nested field keeps it, because Spark selects none without another name.
        source = copy.copy(view.batch_source)
        source.field_mapping = {column: name for column, name in source.field_mapping.items() if "." in column}
        time, created = _in_source(view, source.timestamp_field), _in_source(view, source.created_timestamp_column)
        keys = [_in_source(view, one.name) for one in view.entity_columns if one.name != NO_ENTITY]
        features = [_in_source(view, one.name) for one in view.features]
        features = [one for one in features if one not in (*keys, time, created)]
        if is_narrow:
            # No features would mean all columns.
            return self._job(source, [], [*keys, *features][:1], time, None, start, end)
        return self._job(source, keys, features, time, created if created not in ("", time) else None, start, end)

    def _job(
        self,
        source: Any,
        keys: list[str],
        features: list[str],
        time: str,
        created: str | None = None,
        start: datetime | None = None,
        end: datetime | None = None,
    ) -> Any:
        if start is None and end is None and type(source).__name__ != "FileSource":
            start = _EARLIEST  # Feast's SQL is invalid without a bound.
        return self.store._get_provider().offline_store.pull_all_from_table_or_query(
            config=self._config,
            data_source=source,
            join_key_columns=keys,
            feature_name_columns=features,
            timestamp_field=time,
            created_timestamp_column=created,
            start_date=start,
            end_date=end,
        )


def _in_source(view: Any, name: str) -> str:
    return next((column for column, one in view.batch_source.field_mapping.items() if one == name), name)


def _with_source_names(rows: pa.Table, source: Any) -> pa.Table:
    """Undoes the `field_mapping` for nested fields, if an offline store has applied it."""
    nested = {name: column for column, name in source.field_mapping.items() if "." in column}
    renamed = {name: column for name, column in nested.items() if column not in rows.column_names}
    return rows.rename_columns([renamed.get(name, name) for name in rows.column_names])


def _every(column: pa.ChunkedArray, size: int) -> list[datetime]:
    times = times_of(column).drop_null().sort()
    return [times[position].as_py() for position in range(size, len(times), size)]


def _read_only_registry(config: Any) -> Any:
    """Feast's own classes create a missing registry when they open it, and migrate an old one."""

    def refuse(*_: Any) -> None:
        raise NotFoundError("the repository has no registry yet; run `feast apply`")

    settings = config.registry
    migrations = ("_sync_feast_metadata_to_projects_table", "_maybe_init_project_metadata")
    if settings.registry_type == "remote":
        return None  # Feast opens it.
    if settings.registry_type == "sql":
        from feast.infra.registry.sql import SqlRegistry

        if settings.path.startswith("sqlite:///") and not Path(settings.path[10:].partition("?")[0]).exists():
            refuse()
        reader = type("Reader", (SqlRegistry,), dict.fromkeys(migrations, lambda *_: None))
        return reader(settings.model_copy(update={"schema_mode": "skip"}), config.project, None)
    if settings.registry_type != "file":
        raise UnsupportedError(
            f"Feast writes to a {settings.registry_type} when it opens it; run `feast serve_registry`, and move a copy "
            "of the repository with `registry_type: remote`"
        )
    from feast.infra.registry.registry import Registry

    return type("Reader", (Registry,), {"commit": refuse})(config.project, settings, Path.cwd(), config.auth_config)
