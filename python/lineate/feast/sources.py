"""Loads the files of Feast's sources into views.

Lookups must not return a row of a source before it is materialized. So the view of a feature view only gets the rows up
to the end of its materializations. If historical features need later ones, they are read from its offline copy: a second
view that no lookup reads, with the whole source and all rows of the first one (`docs/design/apis.md#feast`).

One view is not enough. Lookups as of the materialized end would miss pushed rows, and only the plug-ins know that end.
If only the rows that labels need were loaded, later labels would still change what is served.
"""

from __future__ import annotations

import functools
import glob
import hashlib
import logging
import threading
import warnings
import weakref
from dataclasses import dataclass, replace
from datetime import datetime
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.dataset as ds

from .. import _wire
from .._client import DataWarning
from .._names import name
from .._paths import refuse_parts_of_tables
from .._values import text
from ..definitions import View
from ..errors import InvalidError, MissingColumnError, NotFoundError, WrongTypeError
from ..lineage import _DIRECTION_UP
from ..store import Store
from .views import (
    NO_ENTITY,
    SOURCE,
    Table,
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
_ENDINGS = (".parquet", ".parq", ".pq")
"""Of the files that Feast reads in a directory."""

_PARQUET = ds.ParquetFileFormat(read_options=ds.ParquetReadOptions(coerce_int96_timestamp_unit="us"))
"""As nanoseconds, the times of Spark would wrap outside of the years 1677 to 2262."""

_log = logging.getLogger("lineate")
_loading = threading.Lock()
_loaded: weakref.WeakKeyDictionary[Store, dict[tuple[str, str], tuple[View, _Part, datetime | None]]]
_loaded = weakref.WeakKeyDictionary()
"""What was loaded last, by the name of a view and the path of a file."""


@dataclass(frozen=True)
class _Part:
    """A file of a source on this machine, or all files of a source elsewhere."""

    path: str
    version: tuple[int, int] | None = None
    """The modification time and the size of a file on this machine."""

    def open(self) -> ds.Dataset:
        return ds.dataset(self.path, format=_PARQUET)


def materialize(store: Store, config: Any, feature_view: Any, view: View, end: datetime) -> None:
    """Loads the rows of the source up to an event time, inclusive."""
    check_sources([feature_view])
    for part in _parts(config, feature_view.batch_source, may_be_empty=_is_streamed(feature_view)):
        _load(store, part, view, end)


def with_all_rows(store: Store, config: Any, feature_view: Any, table: Table) -> Table:
    """The table from which historical features are read: this one, or a copy if reading it would change lookups."""
    define_if_only_offline(store, config, feature_view)
    stored = stored_view(store, feature_view)
    if fingerprint(stored) != fingerprint(table.view):
        return replace(table, view=_copy_for_definition(store, config, feature_view, table.view, stored))
    if not has_files(feature_view):
        return table
    source, end = feature_view.batch_source, feature_view.most_recent_end_time
    parts = _parts(config, source, may_be_empty=_is_streamed(feature_view))
    if any(end is None or _has_rows_after(part, table.view, end) for part in parts):
        return replace(table, view=offline_copy(store, config, source, table.view))
    materialize(store, config, feature_view, table.view, end)
    return table


def _copy_for_definition(store: Store, config: Any, feature_view: Any, wanted: View, stored: View) -> View:
    """Brings the offline copy for a definition that differs from the stored one up to date, and returns it."""
    parts = []
    if has_files(feature_view):
        parts = _parts(config, feature_view.batch_source, may_be_empty=_is_streamed(feature_view))
    # Rules only check new rows, so other rules need another copy.
    digest = fingerprint(wanted, *map(repr, stored.rules))
    copy = define_offline_copy(store, replace(wanted, name=f"{wanted.name}_{digest}", rules=stored.rules))
    _log.warning("the store defines %s differently, so %s is read; it can have withdrawn rows", stored.name, copy.name)
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", DataWarning)
        # Pushed rows are only in the stored view.
        if stored.tags.get(SOURCE) == wanted.tags.get(SOURCE) and _has_rows(store, stored):
            _fill_below_files(store, copy, stored, parts, is_streamed=_is_streamed(feature_view))
    for part in parts:
        _load(store, part, copy, None)
    return copy


def _fill_below_files(store: Store, copy: View, stored: View, parts: list[_Part], *, is_streamed: bool) -> None:
    """Copies the rows of a view, so that they hide no feature that only the files have."""
    before_us = _last_commit_us(store, stored)
    try:
        store.fill(copy.name, from_view=stored.name)
    except InvalidError as error:
        lost = f"this definition cannot read the rows that were pushed to {stored.name}"
        if is_streamed or not parts or has_pushed_rows(store, stored):
            raise InvalidError(f"{lost} ({error}); use the served definition, or another name for the view") from error
        _log.warning("this definition reads only its files, and not the rows of %s: %s", stored.name, error)
        return
    if copy.features.items() <= stored.features.items() and copy.created_time == stored.created_time:
        return
    # The copied rows have nulls for other features, and the later of two rows wins. So each file is loaded once more
    # for each state of the view. A named load is also made up for after a crash.
    after_us = _last_commit_us(store, stored)
    for part in parts:
        once = hashlib.sha256(f"{part.path} {before_us} {after_us}".encode()).hexdigest()
        store.ingest(copy.name, _rows(part.open(), copy, None), name=part.path, once=once)


def _last_commit_us(store: Store, view: View) -> int:
    batches = store.history(view).batches(columns=["__commit_time"])
    return max((pc.max(batch.column(0)).value for batch in batches if batch.num_rows), default=0)


def offline_copy(store: Store, config: Any, source: Any, view: View) -> View:
    """Brings the offline copy of a view up to date, and returns it."""
    # Only a feature view says whether rows are pushed to its source. If they were, the view has some.
    parts = _parts(config, source, may_be_empty=True) or _parts(config, source, may_be_empty=_has_rows(store, view))
    copy = define_offline_copy(store, view)
    for part in parts:
        _load(store, part, copy, None)
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", DataWarning)
        # Pushed rows are only written to the view, whichever client sends them.
        store.fill(copy.name, from_view=view)
    return copy


def dataset(config: Any, source: Any) -> ds.Dataset:
    """All files of a source."""
    paths = [part.path for part in _parts(config, source, may_be_empty=False)]
    return ds.dataset(paths[0] if "://" in paths[0] else paths, format=_PARQUET)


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


def _load(store: Store, part: _Part, view: View, end: datetime | None) -> None:
    """Loads the rows up to an event time, or all of them. The server skips data that the view has already."""
    if end is not None and not _has_rows_after(part, view, end):
        end = None
    with _loading, warnings.catch_warnings():
        # A feature view has as many columns of its source as it needs, and files are offered again and again.
        warnings.simplefilter("ignore", DataWarning)
        loaded = _loaded.setdefault(store, {})
        if part.version and loaded.get((view.name, part.path)) == (view, part, end):
            return
        files = part.open()
        if part.version and end is None and _fits(files.schema, view):
            store.ingest(view.name, part.path)
        else:
            store.ingest(view.name, _rows(files, view, end), name=part.path)
        loaded[view.name, part.path] = (view, part, end)


def _rows(files: ds.Dataset, view: View, end: datetime | None) -> pa.RecordBatchReader:
    """Streams the rows up to an event time, or all of them, as the view takes them."""

    def chosen(rows: pa.Table) -> pa.Table:
        if end is not None:
            # A row without a time stays, so that the server refuses it.
            rows = rows.filter(pc.less_equal(_times(rows[_time_column(view)]), pa.scalar(end, _UTC)).fill_null(True))
        return fitted(rows, view)

    tables = (chosen(pa.Table.from_batches([batch])) for batch in files.to_batches())
    schema = fitted(files.schema.empty_table(), view).schema
    return pa.RecordBatchReader.from_batches(schema, (batch for rows in tables for batch in rows.to_batches()))


def _has_rows_after(part: _Part, view: View, end: datetime) -> bool:
    newest_us = (_remembered_newest_us if part.version else _newest_us)(part, _time_column(view))
    return newest_us is not None and newest_us > pa.scalar(end, _UTC).value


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
        newest = [pc.max(_times(batch[column])).value for batch in files.to_batches(columns=[column])]
    except (pa.ArrowInvalid, pa.ArrowNotImplementedError) as error:
        raise WrongTypeError(f"`{column}` of {part.path} has no times; write it as timestamps: {error}") from error
    return max((time for time in newest if time is not None), default=None)


_remembered_newest_us = functools.lru_cache(_REMEMBERED_FILES)(_newest_us)


def _time_column(view: View) -> str:
    """The column of the source with the event times."""
    return view.sources.get(view.event_time, view.event_time)


def _times(values: Any) -> Any:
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
        in_source = getattr(view.features.get(column), "source", None) or view.sources.get(column, column)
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
