"""The training set: the spine's columns as they are, then `alias__feature` for every feature of the service."""

import functools
from collections.abc import Callable

import pyarrow as pa

from . import brute, window
from .aggregates import Windows
from .definitions import InputError, Service, View
from .tables import Load, Log, key_column, micros, plain, read_log

MODES = ("known", "event", "served", "default")
ENGINES = ("window", "brute")


def training_set(
    service: Service,
    spine: pa.Table,
    loads: dict[str, list[Load]],
    mode: str = "default",
    engine: str = "window",
    time_column: str = "event_timestamp",
    snapshot_us: int | None = None,
) -> pa.Table:
    """Computes it with one of the engines. Mode `default` is each view's own."""
    sent = (column for use in service.uses.values() for column in use.spine_keys if "." not in column)
    for needed in (time_column, *sent):
        if needed not in spine.column_names:
            raise InputError(f"the spine has no column `{needed}`; it has {', '.join(spine.column_names)}")
    times_us = _one(micros(plain(spine[time_column]), time_column))
    if times_us.null_count:
        raise InputError(f"`{time_column}` of the spine has nulls")

    @functools.cache
    def log_of(view: View) -> Log:
        if view.name not in loads:
            raise InputError(f"no log was given for view `{view.name}`")
        return read_log(view, loads[view.name])

    @functools.cache
    def features_of(alias: str) -> Callable[[str], pa.Array | pa.ChunkedArray]:
        """Returns the values of any feature of a view, for all labels."""
        view, keys = service.uses[alias].view, []
        for column, key in zip(service.uses[alias].spine_keys, view.keys, strict=True):
            source, is_feature, feature = column.partition(".")
            values = pa.table({column: features_of(source)(feature)}) if is_feature else spine
            keys.append(_one(key_column(values[column], key.type, column)))
        view_mode = view.default_mode if mode == "default" else mode
        log = log_of(view.events or view)
        if view.events:
            return Windows(view, log, keys, times_us.to_pylist(), view_mode, snapshot_us).feature
        if engine == "brute":
            lists = [key.to_pylist() for key in keys]
            found = brute.winners(view, log, lists, times_us.to_pylist(), view_mode, snapshot_us)
            rows = pa.array(found, pa.int64())
        else:
            rows = window.winners(view, log, keys, times_us, view_mode, snapshot_us)
        return lambda name: log.features[name].take(rows)

    result = spine
    for alias, feature in service.outputs:
        name = f"{alias}__{feature.name}"
        if name in result.column_names:
            raise InputError(f"the spine already has a column `{name}`")
        result = result.append_column(name, features_of(alias)(feature.name))
    return result


def _one(column: pa.ChunkedArray) -> pa.Array:
    return pa.concat_arrays(column.chunks) if column.num_chunks else pa.array([], column.type)
