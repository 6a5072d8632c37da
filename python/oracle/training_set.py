"""The training set: the spine's columns as they are, the targets, `alias__feature` for every feature of the service,
and its on-demand features. Hidden features are left out.

A target is its feature at the label's time plus `after`, in mode `event`. It is null if that time is later than
`complete_until`, which is the snapshot by default.
"""

import functools
from collections.abc import Callable

import pyarrow as pa
import pyarrow.compute as pc

from . import brute, lists, window
from .aggregates import Windows, evaluate
from .definitions import InputError, Service, Target, Use, View, duration_us
from .tables import Load, Log, key_column, micros, plain, read_log

MODES = ("known", "event", "served", "default")
ENGINES = ("window", "brute")

Features = Callable[[str], pa.Array | pa.ChunkedArray]
"""Returns the values of any feature of a view, for all labels."""


def training_set(
    service: Service,
    spine: pa.Table,
    loads: dict[str, list[Load]],
    mode: str = "default",
    engine: str = "window",
    time_column: str = "event_timestamp",
    snapshot_us: int | None = None,
    targets: dict[str, Target] | None = None,
    complete_until_us: int | None = None,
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

    def look_up(view: View, keys: list[pa.Array], times_us: pa.Array, mode: str) -> Features:
        named = zip(keys, view.keys, strict=True)
        keys = [_one(key_column(pa.chunked_array([values]), key.type, key.name)) for values, key in named]
        view_mode = "known" if mode == "default" else mode
        log = log_of(view.events or view)
        if view.events:
            return Windows(view, log, keys, times_us.to_pylist(), view_mode, snapshot_us).feature
        # The window takes a tombstone for the end of its key.
        if engine == "brute" or (view.identity is not None and pc.any(log.deleted).as_py()):
            listed = [key.to_pylist() for key in keys]
            found = brute.winners(view, log, listed, times_us.to_pylist(), view_mode, snapshot_us)
            rows = pa.array(found, pa.int64())
        else:
            rows = window.winners(view, log, keys, times_us, view_mode, snapshot_us)
        return lambda name: log.features[name].take(rows)

    @functools.cache
    def features_of(use_of: str, mode: str, after_us: int) -> Features:
        """The features of an alias, or else of a view with the spine's keys, so long after the labels."""
        use = service.uses.get(use_of) or _direct_use(service, use_of)
        later_us = pc.add_checked(times_us, after_us)
        keys = []
        for column, wanted in zip(use.spine_keys, use.view.keys, strict=True):
            source, is_feature, feature = column.partition(".")
            values = pa.table({column: features_of(source, mode, after_us)(feature)}) if is_feature else spine
            given = _one(plain(values[column]))
            keys.append(lists.repeated(given, wanted.type) if pa.types.is_map(given.type) else given)
        key_lists = next((key for key in keys if pa.types.is_list(key.type)), None)
        if key_lists is None:
            return look_up(use.view, keys, later_us, mode)
        # Each element is a label of its own, with the time and the other keys of its list.
        owners = lists.owners(key_lists)
        element_keys = [key.flatten() if key is key_lists else key.take(owners) for key in keys]
        of_elements = look_up(use.view, element_keys, later_us.take(owners), mode)
        return lambda name: lists.gathered(key_lists, of_elements(name), use.pool)

    def target_column(target: Target) -> pa.Array | pa.ChunkedArray:
        source, _, feature = target.feature.partition(".")
        after_us, until_us = duration_us(target.after), snapshot_us if complete_until_us is None else complete_until_us
        is_complete = [until_us is None or time_us + after_us <= until_us for time_us in times_us.to_pylist()]
        rows = pa.array([row if complete else None for row, complete in enumerate(is_complete)], pa.int64())
        return features_of(source, "event", after_us)(feature).take(rows)

    def with_column(table: pa.Table, name: str, values: pa.Array | pa.ChunkedArray) -> pa.Table:
        if name in table.column_names:
            raise InputError(f"the spine already has a column `{name}`")
        return table.append_column(name, values)

    result = spine
    for name, target in (targets or {}).items():
        result = with_column(result, name, target_column(target))
    for alias, feature in (*service.outputs, *service.hidden):
        result = with_column(result, f"{alias}__{feature.name}", features_of(alias, mode, 0)(feature.name))
    for one in service.on_demand:
        result = with_column(result, one.name, evaluate(one.expression.replace("as_of()", f'"{time_column}"'), result))
    hidden = [f"{alias}__{feature.name}" for alias, feature in service.hidden]
    return result.drop_columns(hidden + [one.name for one in service.on_demand if one.hidden])


def _direct_use(service: Service, name: str) -> Use:
    if name not in service.views:
        raise InputError(f"no view `{name}`; there are {', '.join(sorted(service.views))}")
    view = service.views[name]
    return Use(view, name, tuple(key.name for key in view.keys))


def _one(column: pa.ChunkedArray) -> pa.Array:
    return pa.concat_arrays(column.chunks) if column.num_chunks else pa.array([], column.type)
