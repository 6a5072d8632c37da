"""A log of predictions: which model made each of them, and from which values.

The log is a view with a row for each prediction, so everything that works for a view works for it: queries, exports,
retention and access. No service reads it. So its rows take no memory from lookups, and its definition can grow without
a confirmation. It only grows: a view that loses a column, or gets another type for one, begins without rows.

Writing never delays a prediction. One thread pushes what waits, all of it at once. If the process is killed, what waits
is lost. A fork of the process begins with an empty log, which it writes itself.

An erasure finds the predictions about a person by the column `service` and the names of the key columns. So these names
never change; `crates/replica/src/foreign_keys/prediction_logs.rs` computes them, too.
"""

from __future__ import annotations

import datetime
import logging
import random
import threading
import uuid
import weakref
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any, SupportsFloat

import pyarrow as pa

from . import _columns, _fork, _types, _wire
from ._names import name, names
from ._push import Push
from ._values import plain
from ._yaml import definitions_yaml
from .definitions import Duration, Entity, Feature, View, duration_us
from .errors import (
    AlreadyExistsError,
    ConflictError,
    InvalidError,
    MissingColumnError,
    NotFoundError,
    UnavailableError,
    WrongTypeError,
    unexpected,
)
from .features import Features
from .rows import without_extensions

if TYPE_CHECKING:
    from .store import Store

_log = logging.getLogger("lineate")
_KEY = "prediction_id"
_TIME = "as_of"
_AT = "looked_up_at"
"""Has the `at` of a lookup that is too long ago for `as_of`, from which the retention counts."""
_FIXED = {"model": "string", "service": "string"}
_OUTPUT = "output"
_EXIT_PATIENCE_S = 10
_ATTEMPTS = 10
"""How often a column is added anew because other definitions changed meanwhile."""
_UTC_US = pa.timestamp("us", "UTC")


@dataclass(frozen=True)
class _Logged:
    """Predictions of one lookup that are to be written."""

    features: Features
    outputs: pa.Array
    ids: Sequence[str]
    rows: Sequence[int]
    """Which predictions of the lookup are written."""

    @property
    def service(self) -> str:
        """The version of the service, with its project if the caller named it."""
        return "/".join(filter(None, (self.features._project, self.features.service)))

    def __len__(self) -> int:
        return len(self.rows)


class PredictionLog:
    """The predictions of a model. `Store.log_predictions` makes one. Safe to use from several threads.

    What waits is written at the end of the process, except in those of `multiprocessing`: call `close` there.
    """

    def __init__(
        self,
        store: Store,
        model: str,
        output: str | None,
        sample: float,
        retention: Duration | None,
        most_waiting: int,
    ) -> None:
        if not (isinstance(sample, SupportsFloat) and 0 < sample <= 1):
            raise InvalidError(f"the sample is {sample!r}; expected the share of predictions to keep, such as 0.1")
        node = store._client.node(model if model.startswith("model:") else f"model:{model}")
        shown = store._client.connection.read("Lineage.Show", _wire.ShowNodeRequest(node=node))
        version = shown.node.title.removeprefix("model:")
        self._sample = sample
        self._writer = _Writer(_Table(store, version, output, retention), most_waiting)
        # Also at the end of the process.
        self._close = weakref.finalize(self, self._writer.close)

    @property
    def view(self) -> str:
        """The name of the view with the predictions."""
        return self._writer.table.view.name

    @property
    def model(self) -> str:
        """The version of the model, `project/name@vN`."""
        return self._writer.table.model

    @property
    def left_out(self) -> int:
        """How many predictions could not be written. Those that the sample leaves out do not count."""
        return self._writer.left_out

    def add(self, features: Features, outputs: Any, *, ids: Sequence[str] | None = None) -> list[str | None]:
        """Logs the prediction for each entity of a lookup, and returns their ids. Those that are not kept have None.
        Never waits.

        `outputs` is a list, an array, a column of a data frame, or one value for one entity. `ids` are new UUIDs,
        unless you have others, such as those of requests.
        """
        if not isinstance(features, Features):
            raise unexpected(features, "what `store.get` returned")
        values = _values(outputs, self._writer.table.output)
        if len(values) != len(features) or (ids is not None and len(ids) != len(values)):
            raise InvalidError(f"there are {len(values)} predictions for {len(features)} entities; each needs one")
        found = [str(uuid.uuid4()) for _ in range(len(values))] if ids is None else list(ids)
        rows = [row for row in range(len(found)) if self._sample == 1 or random.random() < self._sample]
        if not self._writer.put(_Logged(features, values, found, rows)):
            rows = []
        kept = set(rows)
        return [one if row in kept else None for row, one in enumerate(found)]

    def flush(self, timeout_s: float | None = None) -> bool:
        """Waits until everything that was added is written. Returns false if that takes longer than `timeout_s`."""
        return self._writer.flush(timeout_s)

    def close(self) -> None:
        """Writes what waits, for ten seconds at most, and takes no more."""
        self._close()

    def __repr__(self) -> str:
        return f"<PredictionLog {self.view} of {self.model}>"


class _Table:
    """The view with the predictions. Its columns are added when the first prediction has them.

    Features are typed columns and not one JSON text, so that queries can compare them and models can train on them.
    """

    def __init__(self, store: Store, model: str, output: str | None, retention: Duration | None) -> None:
        self._store = store
        self.model = model
        self.output = output and output.replace(" ", "").lower()
        self._project, _, full_name = model.partition("/")
        title = name(f"{full_name.partition('@')[0]}_predictions")
        self._reference = f"{self._project}/{title}"
        self.view = View(title, Entity("prediction", {_KEY: "string"}), _FIXED, event_time=_TIME)
        self._columns: dict[str, Mapping[str, tuple[str, str]]] = {}
        """The column of each feature, key and value of a request, and its type, by the version of the service."""
        self._at_columns: dict[str, str] = {}
        """The column for `_AT`, by the version of the service."""
        self._warned: set[str] = set()
        # Now, so that the caller sees what is wrong.
        columns = self._add({_OUTPUT: self.output} if self.output else {}, retention)
        self._outputs = {self.output: columns[_OUTPUT]} if self.output else {}
        """The column of predictions, by their type."""

    def write(self, service: str, logged: Iterable[_Logged]) -> None:
        """Writes predictions with features of one service."""
        if service not in self._columns:
            self._columns[service] = self._columns_of(service)
        # Callers may send their keys with different types.
        tables: dict[pa.Schema, list[pa.Table]] = {}
        for rows in (self._rows(one, self._columns[service]) for one in logged):
            tables.setdefault(rows.schema, []).append(rows)
        for parts in tables.values():
            self._push(pa.concat_tables(parts))

    def _push(self, rows: pa.Table) -> None:
        # Without warnings about converted numbers, which would be raised here.
        opening = _wire.PushOpen(view=self._reference)
        try:
            pushed = Push(self._store._client, opening).run(self._with_all_columns(rows))
        except (MissingColumnError, NotFoundError):
            # Another process has added columns, or removed the view.
            self._add({})
            pushed = Push(self._store._client, opening).run(self._with_all_columns(rows))
        for notice in pushed.notices:
            if notice.kind == _wire.Notice.KIND_REDEFINED and notice.message not in self._warned:
                self._warned.add(notice.message)
                _log.warning("%s", notice.message)

    def _columns_of(self, service: str) -> Mapping[str, tuple[str, str]]:
        """Adds what a service looks up, and what it is asked with."""
        found = self._store._describe("service", service).service
        types = {column.name: column.type for column in found.keys}
        types |= {feature.column: feature.type for feature in found.features}
        types |= {column.name: column.type for column in found.request}
        titles = names(types, {_KEY, _TIME, _OUTPUT, *_FIXED})
        columns = self._add({titles[one]: data_type for one, data_type in types.items()})
        places = {one: (columns[titles[one]], data_type) for one, data_type in types.items()}
        sources = self._key_sources(found)
        return places | {source: places[key] for source, key in sources.items() if source not in places}

    def _key_sources(self, service: Any) -> dict[str, str]:
        """The keys of a service by the names that they have in the data, which a lookup may use instead."""
        used = {(one.view, tuple(one.key_columns)) for one in service.features if one.view}
        sources = {}
        for title, columns in sorted(used):
            view = self._store._describe("view", f"{service.project}/{title}").view
            for key, column in zip(view.keys, columns, strict=True):
                if key.name == column and column in view.sources:
                    sources[view.sources[column]] = column
        return sources

    def _output_column(self, values: pa.Array) -> str:
        if pa.types.is_null(values.type):
            return _OUTPUT
        data_type = self.output or _types.of_arrow(values.type)
        if data_type not in self._outputs:
            self._outputs[data_type] = self._add({_OUTPUT: data_type})[_OUTPUT]
        return self._outputs[data_type]

    def _add(self, wanted: Mapping[str, str], retention: Duration | None = None) -> dict[str, str]:
        """Adds columns with these types to the view, and returns their names there."""
        version = None
        for _ in range(_ATTEMPTS):
            known = self._known()
            types = {one: found.type if isinstance(found, Feature) else found for one, found in known.features.items()}
            columns = _places(wanted, types)
            added = {**self.view.features, **{columns[title]: data_type for title, data_type in wanted.items()}}
            features = {**known.features, **{one: added[one] for one in added if one not in known.features}}
            view = replace(known, features=features)
            if retention:
                # Only rows that are no answer any more can be removed.
                view = replace(view, ttl=retention, retention=retention)
            if view == known or (version is not None and self._is_applied(view, version)):
                self.view = view
                for title in (title for title, column in columns.items() if title != column):
                    where = f"those of type {wanted[title]} are in `{columns[title]}`"
                    _log.warning("`%s` of %s has values of type %s; %s", title, self._reference, types[title], where)
                return columns
            # The view is read after this. If it changes after that, nothing is applied: this definition would lack what
            # another process has added.
            version = self._apply(f"project: {self._project}\n", plan_only=True).catalog_version
        raise ConflictError("the definitions of the store changed again and again; try again later")

    def _known(self) -> View:
        """The view as it is in the store; without columns if there is none."""
        try:
            known = self._store.view(self._reference)
        except NotFoundError:
            return replace(self.view, features={})
        if known.event_time != _TIME:
            advice = "rename it, or register the model with another name"
            raise AlreadyExistsError(f"`{self._reference}` exists, and is no log of predictions; {advice}")
        return known

    def _is_applied(self, view: View, version: int) -> bool:
        """Applies a definition. Returns false if the definitions of the store are newer than `version`."""
        yaml = definitions_yaml([view], self._project)
        if self._apply(yaml, plan_only=True).old_rows:
            # The server refuses to remove rows without a confirmation, and says how many there are.
            self._apply(yaml)
            return True
        try:
            self._apply(yaml, confirmed_version=version)
        except ConflictError:
            return False
        return True

    def _apply(self, yaml: str, **options: Any) -> Any:
        """Plans or applies a definition file."""
        request = _wire.ApplyRequest(files=[_wire.DefinitionFile(name="predictions", yaml=yaml)], **options)
        client = self._store._client
        return (client.connection.read if request.plan_only else client.change)("Catalog.Apply", request)

    def _rows(self, logged: _Logged, columns: Mapping[str, tuple[str, str]]) -> pa.Table:
        """The columns of the view that a lookup has."""
        features, rows = logged.features, pa.array(logged.rows, pa.int64())
        would_expire = self._would_expire(features)
        as_of = pa.array([features.as_of if would_expire else features.at] * len(logged), _UTC_US)
        found: dict[str, Any] = {
            _KEY: pa.array(logged.ids, pa.string()).take(rows),
            _TIME: as_of,
            "model": pa.array([self.model] * len(logged), pa.string()),
            "service": pa.array([logged.service] * len(logged), pa.string()),
            self._output_column(logged.outputs): logged.outputs.take(rows),
        }
        if would_expire:
            found[self._at_column(logged.service)] = pa.array([features.at] * len(logged), _UTC_US)
        for table in (features._sent(), without_extensions(features.to_arrow())):
            sent = set(table.column_names)
            # A key comes before its other names.
            for one, (column, data_type) in columns.items():
                if one in sent and column not in found:
                    found[column] = _types.read(table[one], data_type).take(rows)
        return pa.table(found)

    def _at_column(self, service: str) -> str:
        """Adds the column for `_AT`. It has another name if the service has a column of this one."""
        if service not in self._at_columns:
            column = self._add({_AT: "timestamp"})[_AT]
            if any(column == taken for taken, _ in self._columns[service].values()):
                other = name(_AT, [_AT])
                column = self._add({other: "timestamp"})[other]
            self._at_columns[service] = column
        return self._at_columns[service]

    def _would_expire(self, features: Features) -> bool:
        """Whether a prediction would be too old for the log at once, if it had the time that was looked up."""
        ttl = self.view.ttl
        return ttl is not None and features.as_of - features.at >= datetime.timedelta(microseconds=duration_us(ttl))

    def _with_all_columns(self, rows: pa.Table) -> pa.Table:
        for missing in self.view.features.keys() - set(rows.column_names):
            rows = rows.append_column(missing, pa.nulls(rows.num_rows))
        return rows


def _places(wanted: Mapping[str, str], present: Mapping[str, str]) -> dict[str, str]:
    """A column for each title: the one of this name, or another one if that has values of another type."""
    found: dict[str, str] = {}
    for title, data_type in wanted.items():
        text = f"{title} {data_type}"
        own = name(text, {*wanted, *found.values()})
        candidates = (title, own, name(text, [own]))
        found[title] = next(one for one in candidates if present.get(one, data_type) == data_type)
    return found


class _Writer:
    """The predictions that wait, and the thread that writes them."""

    def __init__(self, table: _Table, most_waiting: int) -> None:
        self.table = table
        self._most_waiting = most_waiting
        _fork.begin(self)

    def begin(self) -> None:
        """Starts without predictions. Those of another process are written there."""
        self.left_out = 0
        self._changed = threading.Condition()
        self._thread: threading.Thread | None = None
        self._waiting: list[_Logged] = []
        self._rows = 0
        """The predictions that wait or are being written."""
        self._is_closed = False

    def put(self, logged: _Logged) -> bool:
        """Adds predictions to those that wait. Returns false if there are too many."""
        with self._changed:
            if self._is_closed:
                raise InvalidError(f"the log of {self.table.model} is closed")
            if self._rows + len(logged) > self._most_waiting:
                self._leave_out(len(logged), f"{self._rows:,} others wait")
                return False
            if len(logged):
                self._waiting.append(logged)
                self._rows += len(logged)
                if self._thread is None:
                    self._thread = threading.Thread(target=self._run, name="lineate-predictions", daemon=True)
                    self._thread.start()
                self._changed.notify_all()
            return True

    def flush(self, timeout_s: float | None) -> bool:
        with self._changed:
            return self._changed.wait_for(lambda: not self._rows, timeout_s)

    def close(self) -> None:
        if not self.flush(_EXIT_PATIENCE_S):
            _log.warning("the server did not take the last %d predictions of %s in time", self._rows, self.table.model)
        with self._changed:
            self._is_closed = True
            self._changed.notify_all()

    def _run(self) -> None:
        while True:
            with self._changed:
                self._changed.wait_for(lambda: self._waiting or self._is_closed)
                taken, self._waiting = self._waiting, []
            if not taken:
                return
            for service in dict.fromkeys(one.service for one in taken):
                self._write(service, [one for one in taken if one.service == service])

    def _write(self, service: str, logged: Sequence[_Logged]) -> None:
        """Writes predictions. While no server answers, it goes on trying until the log is closed."""
        failure: Exception | None = UnavailableError("not written yet")
        while isinstance(failure, UnavailableError) and not self._is_closed:
            try:
                self.table.write(service, logged)
                failure = None
            except Exception as error:  # This thread has to go on.
                failure = error
        rows = sum(map(len, logged))
        with self._changed:
            if failure:
                self._leave_out(rows, str(failure))
            self._rows -= rows
            self._changed.notify_all()

    def _leave_out(self, rows: int, why: str) -> None:
        if not self.left_out:
            _log.warning("predictions of %s are not logged: %s", self.table.model, why)
        self.left_out += rows


def _values(outputs: Any, data_type: str | None) -> pa.Array:
    """Predictions as a column."""
    nan_is_null = type(outputs).__module__.startswith("pandas")
    # Of Polars and of PyArrow. `plain` knows numpy, pandas and PyTorch.
    for method in ("to_list", "to_pylist"):
        if hasattr(outputs, method):
            outputs = getattr(outputs, method)()
    outputs = plain(outputs)
    values = outputs if isinstance(outputs, list | tuple) else [outputs]
    is_list = data_type is None or data_type.startswith(("list<", "vector<"))
    if not is_list and all(isinstance(value, list) and len(value) == 1 for value in values):
        values = [value for (value,) in values]  # A matrix with one column, as many models return it.
    try:
        column = _columns.to_keep(values, nan_is_null=nan_is_null)
        # Only the server can tell what a dictionary or a NaN means for the type.
        is_for_server = data_type and (pa.types.is_struct(column.type) or _columns.has_nan(column))
        return _columns.to_convert(values, nan_is_null=nan_is_null) if is_for_server else column
    except _columns.CONVERSION_ERRORS as error:
        raise WrongTypeError(f"the predictions cannot be read: {error}") from error
