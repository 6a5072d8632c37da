"""Loads the files of Feast's sources into views. The server compares them with the view, and stores the differences.

Lookups must not return a row of a source before it is materialized. So the view of a feature view only gets the rows up
to the end of its materializations. If historical features need later ones, they are read from its offline copy:
a second view that no lookup reads, with the whole source and all rows of the first one (`docs/design/apis.md#feast`).

One view is not enough. Lookups as of the materialized end would miss pushed rows, and only the plug-ins know that end.
If only the rows that labels need were loaded, later labels would still change what is served.
"""

from __future__ import annotations

import functools
import glob
import itertools
import logging
import re
import warnings
import weakref
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import datetime, timezone
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.dataset as ds

from .. import _wire
from .._client import DataWarning
from .._names import name
from .._paths import refuse_parts_of_tables
from .._rows import TableSource
from .._upload import FileSource, Source
from .._values import text
from ..definitions import View
from ..errors import InvalidError, LineateError, MissingColumnError, NotFoundError, WrongTypeError
from ..lineage import _DIRECTION_UP
from ..loads import _send_files
from ..store import Store
from .views import (
    _SERVED,
    NO_ENTITY,
    SOURCE,
    Table,
    _service_tags,
    check_sources,
    define_if_only_offline,
    define_offline_copy,
    fingerprint,
    has_files,
    repeated_times,
    stored_view,
    types_of,
)

_UTC = pa.timestamp("us", "UTC")
_REMEMBERED_FILES = 4096
_MOST_FILES = 4000
"""Of one comparison. The server takes 4,096."""
_MARK = ", from Feast"
"""Ends the names of the loads whose rows go when the source loses them."""
_LATE_US = 60_000_000
"""Younger rows are pushed without looking for a deletion, so that streams need no query."""
_BELOW = tuple("/[!_.]*" * depth for depth in range(1, 5))
"""Patterns of the files that a directory contributes, down to four levels. The server takes 16 patterns."""
_ENDINGS = (".parquet", ".parq", ".pq")
"""Of the files that Feast reads in a directory."""

_PARQUET = ds.ParquetFileFormat(read_options=ds.ParquetReadOptions(coerce_int96_timestamp_unit="us"))
"""As nanoseconds, the times of Spark would wrap outside of the years 1677 to 2262."""

_log = logging.getLogger("lineate")
_equal: weakref.WeakKeyDictionary[Store, dict[str, object]] = weakref.WeakKeyDictionary()
"""By the name of a view: its definition, files and loads when a comparison last found no difference."""


@dataclass(frozen=True)
class _Part:
    """A file of a source on this machine, or all files of a source elsewhere."""

    path: str
    version: tuple[int, int] | None = None
    """The modification time and the size of a file on this machine."""

    def open(self) -> ds.Dataset:
        return ds.dataset(self.path, format=_PARQUET)


@dataclass(frozen=True)
class _Files:
    """All files of a source."""

    name: str
    parts: Sequence[_Part]
    places: Sequence[str] = ()
    """Patterns of their paths. Releases up to 0.16 named each load after its file, and so does `lineate ingest`."""


@dataclass(frozen=True)
class _FittedFiles:
    """An upload of files as a view takes them. They are only opened while they are sent."""

    name: str
    paths: str | list[str]
    view: View
    end: datetime | None
    size: None = None

    def chunks(self) -> Iterator[bytes]:
        files = ds.dataset(self.paths, format=_PARQUET)
        return TableSource(self.name, _rows(files.scanner().to_reader(), self.view, self.end)).chunks()


def copy_range(
    store: Store,
    view: View,
    rows: pa.Table | pa.RecordBatchReader,
    *,
    name: str,
    start: datetime | None = None,
    end: datetime | None = None,
) -> int:
    """Makes a view answer like the rows of its source from `start` to before `end`. Returns how many rows differed."""
    upload = TableSource(name, fitted(rows, view) if isinstance(rows, pa.Table) else _rows(rows, view, None))
    last_us = None if end is None else _us(end) - 1
    request = _wire.IngestDifferencesRequest(first_us=None if start is None else _us(start), last_us=last_us)
    return _send(store, view, name, request, [upload])


def materialize(store: Store, config: Any, feature_view: Any, view: View, end: datetime) -> None:
    """Loads the rows of the source up to an event time, inclusive."""
    check_sources([feature_view])
    _load(store, _files_of(config, feature_view.batch_source, may_be_empty=_is_streamed(feature_view)), view, end)


def uncover_pushed(store: Store, config: Any, view: View, event_times: Any) -> None:
    """Removes the deletions of lost rows if they hide older rows, which were just pushed with these times."""
    first, last = pc.min_max(times_of(event_times)).values()
    if _engine_pushes(config) or not first.is_valid or first.value > _us(datetime.now(timezone.utc)) - _LATE_US:
        return
    history, time = f'"{view.name}__history"', f'"{view.event_time}"'
    keys = "".join(f' AND d."{key}" = p."{key}"' for key in types_of(view) if key not in view.features)
    since, until = (f"to_timestamp_micros({one.value})" for one in (first, last))
    deletions = f"SELECT * FROM {history} WHERE __deleted AND {time} >= {since}"
    pushed = f"SELECT * FROM {history} WHERE NOT __deleted AND {time} BETWEEN {since} AND {until}"
    hiding = f"({deletions}) d JOIN ({pushed}) p ON p.{time} <= d.{time} AND p.__commit_time > d.__commit_time{keys}"
    try:
        if any(batch.num_rows for batch in store.sql(f"SELECT 1 FROM {hiding} LIMIT 1")._unrecorded_batches()):
            columns = [*types_of(view), *filter(None, (view.event_time, view.created_time))]
            empty = TableSource(view.name, pa.table({source_column(view, one): pa.nulls(0) for one in columns}))
            # No row is in this range, but a comparison also checks the deletions after it.
            _send(store, view, view.name, _wire.IngestDifferencesRequest(last_us=-(2**63)), [empty])
    except LineateError as error:
        _log.warning("until the next materialization, deletions can hide rows pushed to %s: %s", view.name, error)


def with_all_rows(store: Store, config: Any, feature_view: Any, table: Table) -> Table:
    """The table from which historical features are read: this one, or a copy if reading it would change lookups."""
    define_if_only_offline(store, config, feature_view)
    stored = stored_view(store, feature_view)
    if fingerprint(stored) != fingerprint(table.view):
        return replace(table, view=_copy_for_definition(store, config, feature_view, table.view, stored))
    if not has_files(feature_view):
        return table
    source, end = feature_view.batch_source, feature_view.most_recent_end_time
    files = _files_of(config, source, may_be_empty=_is_streamed(feature_view))
    needs_copy = end is None or _engine_pushes(config)
    if any(needs_copy or _has_rows_after(part, table.view, end) for part in files.parts):
        return replace(table, view=offline_copy(store, config, source, table.view))
    # The files of a notebook can lack rows that production serves.
    is_served = _SERVED in (_service_tags(store, stored.name) or {})
    if _load_if_changed(store, files, table.view, end, plan=is_served) and is_served:
        return replace(table, view=_copy_for_definition(store, config, feature_view, table.view, stored))
    return table


def _engine_pushes(config: Any) -> bool:
    """Whether Feast's own engine pushes the rows of sources to the views, where they stay if a source loses them."""
    online, engine = (getattr(part, "type", "") for part in (config.online_store, config.batch_engine))
    return online.startswith("lineate.feast.") and not engine.startswith("lineate.feast.")


def _copy_for_definition(store: Store, config: Any, feature_view: Any, wanted: View, stored: View) -> View:
    """Brings the offline copy for a definition or files that differ from the stored ones up to date, and returns it."""
    files = _Files(wanted.name, [])
    if has_files(feature_view):
        files = _files_of(config, feature_view.batch_source, may_be_empty=_is_streamed(feature_view))
    # Rules only check new rows, so other rules need another copy.
    digest = fingerprint(wanted, *map(repr, stored.rules))
    copy = define_offline_copy(store, replace(wanted, name=f"{wanted.name}_{digest}", rules=stored.rules))
    _log.warning(
        "%s has another definition or other rows, so %s is read; it can have withdrawn rows", stored.name, copy.name
    )
    # Pushed rows are only in the stored view.
    if stored.tags.get(SOURCE) == wanted.tags.get(SOURCE) and _has_rows(store, stored):
        try:
            _fill(store, copy, stored)
        except InvalidError as error:
            lost = f"this definition cannot read the rows that were pushed to {stored.name}"
            if _is_streamed(feature_view) or not files.parts or has_pushed_rows(store, stored):
                advice = "use the served definition, or another name for the view"
                raise InvalidError(f"{lost} ({error}); {advice}") from error
            _log.warning("this definition reads only its files, and not the rows of %s: %s", stored.name, error)
    _load_if_changed(store, files, copy, None)
    return copy


def _fill(store: Store, copy: View, view: View) -> None:
    """Copies the rows of a view. They can be outdated or lack features, so the files must be compared afterwards."""
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", DataWarning)
        store.fill(copy.name, from_view=view.name)


def offline_copy(store: Store, config: Any, source: Any, view: View) -> View:
    """Brings the offline copy of a view up to date, and returns it."""
    files = _files_of(config, source, may_be_empty=True)
    if not files.parts:
        # Only a feature view says whether rows are pushed to its source. If they were, the view has some.
        files = _files_of(config, source, may_be_empty=_has_rows(store, view))
    copy = define_offline_copy(store, view)
    # Pushed rows are only written to the view, whichever client sends them.
    _fill(store, copy, view)
    _load_if_changed(store, files, copy, None)
    return copy


def dataset(config: Any, source: Any) -> ds.Dataset:
    """All files of a source."""
    paths = [part.path for part in _parts(config, source, may_be_empty=False)]
    return ds.dataset(paths[0] if "://" in paths[0] else paths, format=_PARQUET)


def _files_of(config: Any, source: Any, *, may_be_empty: bool) -> _Files:
    uri = source.get_uri_for_file_path(config.repo_path, source.path).removeprefix("file://")
    if "://" in uri:
        places = [glob.escape(uri), *(glob.escape(uri.rstrip("/")) + below for below in _BELOW)]
    else:
        path = Path(uri)
        # The server only accepts `**` as a whole part of a path.
        pattern = Path(*(part if part == "**" else re.sub(r"\*+", "*", part) for part in path.parts))
        place = glob.escape(str(path)) if path.exists() else str(pattern)
        places = [place, *(place + below + ending for below in _BELOW for ending in _ENDINGS)]
    return _Files(source.name, _parts(config, source, may_be_empty=may_be_empty), places)


def _parts(config: Any, source: Any, *, may_be_empty: bool) -> list[_Part]:
    """The files of a source: a file, those in a directory, or those that a pattern matches."""
    uri = source.get_uri_for_file_path(config.repo_path, source.path).removeprefix("file://")
    if "://" in uri:
        return [_Part(uri)]
    matches = [uri] if Path(uri).exists() else glob.glob(uri, recursive=True)
    files = sorted({file for match in matches for file in _files(Path(match), is_named=match == uri)})
    if not files and not may_be_empty:
        raise NotFoundError(
            f"the source `{source.name}` has no Parquet file at {uri}; correct its `path`, or use a PushSource if "
            f"its rows are only pushed; files in a directory must end with one of {', '.join(_ENDINGS)}"
        )
    refuse_parts_of_tables(files)
    return [_Part(str(file), (file.stat().st_mtime_ns, file.stat().st_size)) for file in files]


def _files(path: Path, *, is_named: bool) -> list[Path]:
    """The files in a directory, or a file itself. One that a pattern matches may be a marker, such as `_SUCCESS`."""
    if path.is_dir():
        # Spark keeps unfinished copies in `_temporary`.
        files = (file for file in path.rglob("*") if file.suffix in _ENDINGS and file.is_file())
        return [file for file in files if not any(part.startswith(("_", ".")) for part in file.relative_to(path).parts)]
    return [path] if is_named or path.suffix in _ENDINGS or not path.name.startswith(("_", ".")) else []


def _is_streamed(feature_view: Any) -> bool:
    """Whether rows are pushed or streamed to a feature view, so that its source needs no files."""
    return getattr(feature_view, "stream_source", None) is not None


def _has_rows(store: Store, view: View) -> bool:
    return any(batch.num_rows for batch in store.history(view).batches(columns=[view.event_time]))


def has_pushed_rows(store: Store, view: View) -> bool:
    """Whether rows were pushed to a view, or to one that it was filled from. That needs no push source."""
    request = _wire.TraceRequest(node=store._client.node(f"view:{view.name}"), direction=_DIRECTION_UP)
    while True:
        page = store._client.connection.read("Lineage.Trace", request)
        if any(node.kind == "seal" or node.HasField("unsealed") for node in page.nodes):
            return True
        if page.complete:
            return False
        request = _wire.TraceRequest(cursor=page.cursor)


def _load_if_changed(store: Store, files: _Files, view: View, end: datetime | None, *, plan: bool = False) -> int:
    """Like `_load`, but spares repeated requests for historical features the upload."""
    of_view = f"project = '{store._client.project}' AND view = '{view.name}'"
    query = store.sql(f"SELECT max(committed), count(withdrawn) FROM system.loads WHERE {of_view}")
    # A row that is pushed later can be hidden by the deletion of a lost one.
    history, time = f'"{view.name}__history"', f'"{view.event_time}"'
    deleted = f"SELECT max({time}) FROM {history} WHERE __deleted"
    hidden = store.sql(f"SELECT count(*) FROM {history} WHERE {time} <= ({deleted})")
    state = (view, files, end, [batch.to_pylist() for one in (query, hidden) for batch in one._unrecorded_batches()])
    equal = _equal.setdefault(store, {})
    if equal.get(view.name) == state:
        return 0
    differences = _load(store, files, view, end, plan=plan)
    if not differences and all(part.version for part in files.parts):
        equal[view.name] = state
    return differences


def _load(store: Store, files: _Files, view: View, end: datetime | None, *, plan: bool = False) -> int:
    """Stores the differences up to an event time, or all of them, and returns their number. A plan only counts them."""
    if not files.parts:
        return 0
    if end is not None and not any(_has_rows_after(part, view, end) for part in files.parts):
        end = None
    last_us = None if end is None else _us(end)
    request = _wire.IngestDifferencesRequest(last_us=last_us, earlier_names=files.places, plan=plan)
    try:
        return _send(store, view, files.name, request, list(_uploads(files.parts, view, end)))
    except InvalidError as error:
        if error._code != "not_comparable":
            raise
    # Nothing shows that the view equals its files.
    return 1 if plan else _load_whole(store, files, view, end)


def _load_whole(store: Store, files: _Files, view: View, end: datetime | None) -> int:
    """Loads each file that the view has not seen, and returns the number of rows."""
    _log.warning("%s has ids or derives its times, so it keeps rows that its source loses; withdraw those", view.name)
    count = 0
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", DataWarning)
        for part in files.parts:
            if _is_sent_unchanged(part, view, end):
                count += store.ingest(view.name, part.path, past="restate").rows
            else:
                rows = _rows(part.open().scanner().to_reader(), view, end)
                count += store.ingest(view.name, rows, name=part.path, past="restate").rows
    return count


def _is_sent_unchanged(part: _Part, view: View, end: datetime | None) -> bool:
    return bool(part.version) and not (end and _has_rows_after(part, view, end)) and _fits(part.open().schema, view)


def _uploads(parts: Sequence[_Part], view: View, end: datetime | None) -> Iterator[Source]:
    """Files are sent as they are where that is possible, so that the lineage has their hashes."""
    if len(parts) > _MOST_FILES:
        for _, alike in itertools.groupby(parts, lambda part: part.open().schema):
            paths = [part.path for part in alike]
            yield _FittedFiles(f"{len(paths):,} files from {Path(paths[0]).name} on", paths, view, end)
        return
    for part in parts:
        if _is_sent_unchanged(part, view, end):
            yield FileSource(Path(part.path))
        else:
            yield _FittedFiles(part.path, part.path, view, end)


def _send(store: Store, view: View, source: str, request: Any, uploads: Sequence[Source]) -> int:
    request.view, request.name = store._client.reference(view.name), source + _MARK
    request.run = store._run_id()
    request.earlier_names.append(f"**/*{_MARK}")
    return int(_send_files(store._client, "Store.IngestDifferences", request, uploads, None).rows)


def _us(time: datetime) -> int:
    return int(pa.scalar(time, _UTC).value)


def _rows(batches: pa.RecordBatchReader, view: View, end: datetime | None) -> pa.RecordBatchReader:
    """Streams the rows up to an event time, or all of them, as the view takes them."""

    def chosen(rows: pa.Table) -> pa.Table:
        if end is not None:
            times = times_of(rows[source_column(view, view.event_time)])
            # A row without a time stays, so that the server refuses it.
            rows = rows.filter(pc.less_equal(times, pa.scalar(end, _UTC)).fill_null(True))
        return fitted(rows, view)

    tables = (chosen(pa.Table.from_batches([batch])) for batch in batches)
    schema = fitted(batches.schema.empty_table(), view).schema
    return pa.RecordBatchReader.from_batches(schema, (batch for rows in tables for batch in rows.to_batches()))


def _has_rows_after(part: _Part, view: View, end: datetime) -> bool:
    newest_us = (_remembered_newest_us if part.version else _newest_us)(part, source_column(view, view.event_time))
    return newest_us is not None and newest_us > _us(end)


def _newest_us(part: _Part, column: str) -> int | None:
    """The greatest event time; none if there are no rows."""
    files = part.open()
    if column not in files.schema.names:
        raise MissingColumnError(
            f"{part.path} has no column `{column}`; set `timestamp_field` of its source to one of "
            f"{', '.join(files.schema.names)}",
            details={"column": column},
        )
    try:
        newest = [pc.max(times_of(batch[column])).value for batch in files.to_batches(columns=[column])]
    except (pa.ArrowInvalid, pa.ArrowNotImplementedError) as error:
        raise WrongTypeError(f"`{column}` of {part.path} has no times; write it as timestamps: {error}") from error
    return max((time for time in newest if time is not None), default=None)


_remembered_newest_us = functools.lru_cache(_REMEMBERED_FILES)(_newest_us)


def source_column(view: View, column: str) -> str:
    """What the source calls a column of a view."""
    return getattr(view.features.get(column), "source", None) or view.sources.get(column, column)


def times_of(values: Any) -> Any:
    """Timestamps, dates or texts as times. Those without a zone are UTC, as in Feast."""
    if pa.types.is_temporal(values.type):
        return values.cast(_UTC, safe=False)
    texts = values.cast(pa.string())
    try:
        return texts.cast(_UTC)
    except pa.ArrowInvalid:
        return texts.cast(pa.timestamp("us")).cast(_UTC)


def _fits(schema: pa.Schema, view: View) -> bool:
    """Whether the view takes the columns of a source as they are."""
    empty = schema.empty_table()
    return bool(fitted(empty, view).schema == empty.schema)


def fitted(rows: pa.Table, view: View) -> pa.Table:
    """Rows of a source as the view takes them, with a key for feature views without an entity."""
    for time, feature in repeated_times(view).items():
        if view.sources.get(time, time) in rows.column_names and feature not in rows.column_names:
            rows = rows.append_column(feature, rows[view.sources.get(time, time)])
    for column, data_type in types_of(view).items():
        in_source = source_column(view, column)
        if in_source in rows.column_names:
            values = rows[in_source]
            if (found := fitted_column(values, data_type)) is not values:
                rows = rows.set_column(rows.column_names.index(in_source), in_source, found)
        elif column == name(NO_ENTITY):
            rows = rows.append_column(column, pa.array([""] * rows.num_rows, pa.string()))
    return rows


def fitted_column(values: pa.ChunkedArray, data_type: str) -> pa.ChunkedArray:
    """Values as a column of this type takes them. Other stores of Feast ignore the declared types, so there are numbers
    for texts. And pandas writes dictionaries as structs, in which a key that is missing is null."""
    if data_type == "string" and pa.types.is_integer(values.type):
        return values.cast(pa.string())
    if data_type == "map<string,string>" and pa.types.is_struct(values.type):
        _check_texts(values.type)
        rows = [row and [(key, text(one)) for key, one in row.items() if one is not None] for row in values.to_pylist()]
        return pa.chunked_array([rows], pa.map_(pa.string(), pa.string()))
    return values


def _check_texts(entries: pa.StructType) -> None:
    """Refuses dictionaries with other values than strings, which a map would return as strings."""
    for entry in entries:
        found = entry.type.value_type if pa.types.is_dictionary(entry.type) else entry.type
        if str(found) not in ("string", "large_string", "string_view", "null"):
            raise WrongTypeError(
                f"a `Map` holds only strings, but its key `{entry.name}` has values of type {found}; "
                "declare the feature as a `Struct` with the type of each key, or as `Json` and write JSON text"
            )
