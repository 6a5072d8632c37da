"""Writes a log of predictions with `apply` and pushes, for servers before 0.9, which cannot do that themselves.

An erasure finds the predictions about a person by the column `service` and the names of the key columns. So these names
never change; the server has them in `crates/replica/src/foreign_keys/prediction_logs.rs`.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import TYPE_CHECKING, Any

import pyarrow as pa
import pyarrow.compute as pc

from . import _types, _wire
from ._names import name, names
from ._push import Push
from ._yaml import definitions_yaml
from .definitions import Duration, Entity, Feature, View, duration_us
from .errors import AlreadyExistsError, ConflictError, MissingColumnError, NotFoundError

if TYPE_CHECKING:
    from .store import Store

_log = logging.getLogger("lineate")
_KEY = "prediction_id"
_TIME = "as_of"
_AT = "looked_up_at"
"""Has the `at` of a lookup that is too long ago for `as_of`, from which the retention counts."""
_FIXED = {"model": "string", "service": "string"}
_OUTPUT = "output"
_REQUEST = "request_id"
_ATTEMPTS = 10
"""How often a column is added anew because other definitions changed meanwhile."""


class OlderLog:
    """The view with the predictions. Its columns are added when the first prediction has them."""

    def __init__(self, store: Store, model: str, output: str | None, retention: Duration | None) -> None:
        self._store = store
        shown = store._client.connection.read("Lineage.Show", _wire.ShowNodeRequest(node=f"model:{model}"))
        self.model: str = shown.node.title.removeprefix("model:")
        self._project, _, full_name = self.model.partition("/")
        title = name(f"{full_name.partition('@')[0]}_predictions")
        self._reference = f"{self._project}/{title}"
        self.view = View(title, Entity("prediction", {_KEY: "string"}), _FIXED, event_time=_TIME)
        self._columns: dict[str, Mapping[str, tuple[str, str]]] = {}
        """The column of each feature, key and value of a request, and its type, by the version of the service."""
        self._others: dict[tuple[str, str, str], str] = {}
        """The column for values that are not from the service, by its version, their title and their type."""
        # Now, so that the caller sees what is wrong.
        self._add({_OUTPUT: output} if output else {}, retention)

    def write(
        self, service: str, own: pa.Table, values: pa.Table, output: str, goes_on: Callable[[], bool]
    ) -> list[Any]:
        """Writes the `predictions` and `values` of a `LogPredictionRowsRequest`, and returns the notices."""
        if service not in self._columns:
            self._columns[service] = self._columns_of(service)
        rows = self._rows(service, own, values, output)
        # Without warnings about converted numbers, which would be raised here.
        opening = _wire.PushOpen(view=self._reference)
        try:
            pushed = Push(self._store._client, opening, goes_on).run(self._with_all_columns(rows))
        except (MissingColumnError, NotFoundError):
            # Another process has added columns, or removed the view.
            self._add({})
            pushed = Push(self._store._client, opening, goes_on).run(self._with_all_columns(rows))
        return pushed.notices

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

    def _other(self, service: str, title: str, data_type: str) -> str:
        """Adds a column for values that are not from the service. It has another name if the service has this one."""
        if (service, title, data_type) not in self._others:
            column = self._add({title: data_type})[title]
            if any(column == taken for taken, _ in self._columns[service].values()):
                other = name(title, [title])
                column = self._add({other: data_type})[other]
            self._others[service, title, data_type] = column
        return self._others[service, title, data_type]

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

    def _rows(self, service: str, own: pa.Table, values: pa.Table, output: str) -> pa.Table:
        """The columns of the view that some predictions have."""
        found: dict[str, Any] = {
            _KEY: own[_KEY],
            _TIME: own["at"],
            "model": pa.array([self.model] * len(own), pa.string()),
            "service": pa.array([service] * len(own), pa.string()),
        }
        if not pa.types.is_null(own[_OUTPUT].type):
            found[self._other(service, _OUTPUT, output)] = own[_OUTPUT]
        if _REQUEST in own.column_names:
            found[self._other(service, _REQUEST, "string")] = own[_REQUEST]
        if self.view.ttl is not None:
            # With the time that it was looked up for, such a prediction would be too old for the log at once.
            ages_us = pc.subtract(own[_TIME], own["at"]).cast(pa.int64())
            is_old = pc.greater_equal(ages_us, duration_us(self.view.ttl))
            if pc.any(is_old).as_py():
                found[_TIME] = pc.if_else(is_old, own[_TIME], own["at"])
                found[self._other(service, _AT, "timestamp")] = pc.if_else(is_old, own["at"], None)
        sent = set(values.column_names)
        # A key comes before its other names.
        for one, (column, data_type) in self._columns[service].items():
            if one in sent and column not in found:
                found[column] = _types.read(values[one], data_type)
        return pa.table(found)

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
