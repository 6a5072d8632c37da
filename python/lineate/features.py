"""Features that were looked up."""

from __future__ import annotations

import datetime
import decimal
import math
import uuid
from collections.abc import Container, Iterator, Mapping, Sequence
from functools import cached_property
from typing import TYPE_CHECKING, Any, overload

import pyarrow as pa

from . import _columns, _wire
from ._one_row import OneRowReader
from ._rows import ipc_stream, is_row, is_rows, rows_table, rows_to_arrow
from ._times import Time, from_us, in_calendar
from ._values import text
from .errors import InvalidError, MissingKeyError, TooManyEntitiesError, unexpected
from .rows import to_pandas

if TYPE_CHECKING:
    import pandas

MOST_ENTITIES = 10_000
"""What a server answers at once."""
_INT64_END = 2**63
_STRICT = {"lineate.strict": "true"}
"""Asks the server to refuse columns that the service does not need, as it does for text and numbers."""
_STATUSES = ("unknown", "present", "null", "absent", "expired")


class Features(Sequence[dict[str, Any]]):
    """A row for each entity, in their order: `features[0]["weather__temp"]`."""

    def __init__(
        self, reply: Any, schema: pa.Schema, entities: Any = (), project: str = "", reader: OneRowReader | None = None
    ) -> None:
        self._reply = reply
        self._schema = schema
        self._entities = entities
        self._project = project
        self._reader = reader if reply.entities == 1 else None
        self._at_us: int | None = None
        self._model: str | None = None

    def _of_model(self, model: str | None, service: str) -> Features:
        if model:
            self._model, self._project = model, service.rpartition("/")[0]
        return self

    def _asked_at(self, at_us: int | None) -> Features:
        self._at_us = at_us
        return self

    @property
    def service(self) -> str:
        """The version of the service."""
        return str(self._reply.service)

    @property
    def model(self) -> str | None:
        """The version of the model, `project/name@vN`, if the lookup named one."""
        return self._model

    @property
    def as_of(self) -> Time:
        """When the store was read. Rows that were written later do not count."""
        return from_us(self._reply.as_of_us)

    @property
    def at(self) -> Time:
        """The time for which the values were looked up: the `at` of the lookup, or else `as_of`."""
        return self.as_of if self._at_us is None else from_us(self._at_us)

    @property
    def mode(self) -> str:
        """Which rows count at another time than now: `served`, `known`, `event`, or `default` for that of each view."""
        return str(self._reply.mode)

    @cached_property
    def _batch(self) -> pa.RecordBatch:
        messages = pa.ipc.MessageReader.open_stream(self._reply.features)
        message = messages.read_next_message()
        # The schema comes first, unless it was known.
        batch = messages.read_next_message() if message.type == "schema" else message
        return pa.ipc.read_record_batch(batch, self._schema)

    @cached_property
    def _rows(self) -> list[dict[str, Any]]:
        if self._reader:
            return [dict(zip(self._reader.names, self._values(self._reader), strict=True))]
        found: list[dict[str, Any]] = in_calendar(lambda rows: rows.to_pylist(), self._batch)
        return found

    def _values(self, reader: OneRowReader) -> list[Any]:
        try:
            return reader.read(self._reply.features, lambda column: self._batch.column(column).to_pylist()[0])
        except OverflowError:
            return in_calendar(lambda rows: [column.to_pylist()[0] for column in rows.columns], self._batch)

    def __len__(self) -> int:
        return int(self._reply.entities)

    @overload
    def __getitem__(self, index: int) -> dict[str, Any]: ...
    @overload
    def __getitem__(self, index: slice) -> list[dict[str, Any]]: ...
    def __getitem__(self, index: int | slice) -> dict[str, Any] | list[dict[str, Any]]:
        return self._rows[index]

    def __iter__(self) -> Iterator[dict[str, Any]]:
        return iter(self._rows)

    @property
    def entities(self) -> pa.Table:
        """The keys that were looked up, and what was sent beside them."""
        if is_rows(self._entities):
            return rows_table(self._entities)
        sent = self._sent()
        return pa.table([_columns.unwrapped(column) for column in sent.columns], names=sent.column_names)

    def _sent(self) -> pa.Table:
        """The entities as the server reads them."""
        if isinstance(self._entities, pa.Table):
            return self._entities
        return _table(self._entities) if is_rows(self._entities) else pa.table(self._entities)

    def status(self, row: int, feature: str) -> str:
        """Why a feature has a value or not: `present`, `null`, `absent` or `expired`."""
        column = self._batch.schema.get_field_index(feature)
        if column < 0 or not 0 <= row < len(self):
            raise InvalidError(f"there is no feature `{feature}` of entity {row}")
        return _STATUSES[self._reply.statuses[column * len(self) + row]]

    def event_time(self, row: int, feature: str) -> Time | None:
        """When the row that a feature is from happened; none for a computed feature, or without a row."""
        column = self._batch.schema.get_field_index(feature)
        if self.status(row, feature) in ("absent", "unknown"):
            return None
        times = (view.event_times_us[row] for view in self._reply.views if column in view.columns)
        return next(map(from_us, times), None)

    def to_dict(self) -> dict[str, list[Any]]:
        """The values of each feature, by its name."""
        if self._reader:
            return {name: [value] for name, value in zip(self._reader.names, self._values(self._reader), strict=True)}
        columns: dict[str, list[Any]] = in_calendar(lambda rows: rows.to_pydict(), self._batch)
        return columns

    def to_arrow(self) -> pa.Table:
        """The features as a PyArrow table."""
        return pa.Table.from_batches([self._batch])

    def to_pandas(self) -> pandas.DataFrame:
        """The features as a pandas data frame."""
        return to_pandas(self.to_arrow())

    def __repr__(self) -> str:
        return f"<Features of {self.service} for {len(self)} entities, as of {self.at.isoformat()}>"

    def _repr_html_(self) -> str:
        return str(self.to_pandas()._repr_html_())


def read_schema(reply: Any) -> pa.Schema:
    """The columns of a reply that begins with them."""
    return pa.ipc.open_stream(reply.features).schema


def request(
    service: str, entities: Any, at_us: int | None, mode: str | None = None, typed: Container[tuple[str, str]] = ()
) -> tuple[Any, Any]:
    """A lookup, and its entities as rows, columns or a table. Few entities go as text and numbers, which is faster
    than Arrow; the server knows their types.

    As text, a float or a boolean would also fit a column of strings. So these go as Arrow, unless the service and the
    column are in `typed`: the server has taken such values there before.
    """
    message = _wire.GetFeaturesRequest(service=service, at_us=at_us, mode=mode or "")
    if entities is None or (isinstance(entities, Mapping) and not entities):
        message.columns.SetInParent()
        return message, _without_columns(1)
    if is_rows(entities) and entities and not any(entities):
        entities = _without_columns(len(entities))
    if _is_list_of_keys(entities):
        ((name, values),) = entities.items()
        _check_number(len(values))
        _fill(message.columns.columns.add(name=name), values, False)
        return message, {name: values.copy()}
    if is_row(entities):
        entities = [entities]
    if is_rows(entities) and entities:
        _check_number(len(entities))
        names = entities[0].keys()
        if any(entity.keys() != names for entity in entities):
            raise MissingKeyError("the entities have different keys; give each of them every key")
        for name in names:
            if not isinstance(name, str):
                raise unexpected(name, "text for the name of a key")
        # A log of predictions reads them later, when the caller may have changed them.
        rows, columns = [dict(entity) for entity in entities], message.columns.columns
        if not all(_fill(columns.add(name=one), [row[one] for row in rows], (service, one) in typed) for one in names):
            has_none = any(value is None for row in rows for value in row.values())
            message.arrow_ipc = _ipc(_table(rows).replace_schema_metadata(None if has_none else _STRICT))
        return message, rows
    # Without entities, the server says which keys are missing.
    found = rows_to_arrow(pa.table({}) if is_rows(entities) else entities)
    table = found if isinstance(found, pa.Table) else found.read_all()
    _check_number(table.num_rows)
    message.arrow_ipc = _ipc(table)
    return message, table


def typed_columns(message: Any, entities: Any) -> list[tuple[str, str]]:
    """What `request` may add to its `typed` after the server has answered this lookup."""
    if not (message.arrow_ipc and isinstance(entities, list)):
        return []
    return [(message.service, name) for name, value in entities[0].items() if _is_float_or_bool(value)]


def column_names(entities: Any) -> list[str]:
    """The columns of entities that `request` has returned."""
    if isinstance(entities, pa.Table):
        return list(entities.column_names)
    return list(entities[0] if is_rows(entities) else entities)


def _without_columns(entities: int) -> pa.Table:
    """The entities of a service without keys."""
    return pa.table({"": pa.nulls(entities)}).select([])


def _is_list_of_keys(entities: Any) -> bool:
    """Whether this is a dictionary with one list of integers or texts. Of several columns, the service may not need
    all, and the server only ignores such columns in Arrow."""
    if type(entities) is not dict or len(entities) != 1:
        return False
    ((name, values),) = entities.items()
    return type(name) is str and type(values) is list and set(map(type, values)) in ({int}, {str})


def _check_number(entities: int) -> None:
    if entities > MOST_ENTITIES:
        advice = "split the lookup, or make a training set"
        raise TooManyEntitiesError(f"there are {entities} entities, but the limit is {MOST_ENTITIES}; {advice}")


def _fill(column: Any, values: list[Any], is_typed: bool) -> bool:
    """Writes values as numbers, bytes or text. Returns false if only Arrow can tell the server what they are."""
    types = set(map(type, values))
    if types == {str}:
        column.texts.values.extend(values)
    elif types == {int} and min(values) >= -_INT64_END and max(values) < _INT64_END:
        column.integers.values.extend(values)
    elif types == {bytes}:
        column.blobs.values.extend(values)
    elif all(_is_written_as_text(value) or (is_typed and _is_float_or_bool(value)) for value in values):
        column.texts.values.extend(map(text, values))
    else:
        return False
    return True


def _is_written_as_text(value: Any) -> bool:
    """Whether the text of a value means the same as the value, for a column of any type."""
    if isinstance(value, decimal.Decimal):
        return value.is_finite()
    if isinstance(value, str | int | uuid.UUID | datetime.date):
        return not isinstance(value, bool) and value == value
    return _kind_in_numpy(value) in ("i", "u", "M") and bool(value == value)


def _is_float_or_bool(value: Any) -> bool:
    return (isinstance(value, float | bool) or _kind_in_numpy(value) in ("f", "b")) and math.isfinite(value)


def _kind_in_numpy(value: Any) -> str | None:
    """The kind of a scalar of numpy."""
    return getattr(value.dtype, "kind", None) if getattr(value, "ndim", None) == 0 else None


def _table(rows: Sequence[Mapping[str, Any]]) -> pa.Table:
    """Entities as Arrow, with the meaning that `_fill` gives them."""
    table = rows_table(rows, lambda name: True)
    for position, name in enumerate(table.column_names):
        values = [row[name] for row in rows]
        present = [value for value in values if value is not None]
        if any(type(value) is not int for value in present) and all(map(_is_written_as_text, present)):
            texts = pa.array([None if value is None else text(value) for value in values], pa.string())
            table = table.set_column(position, name, texts)
    return table


def _ipc(table: pa.Table) -> bytes:
    batches = table.combine_chunks().to_batches()
    return ipc_stream(batches[0] if batches else pa.RecordBatch.from_pylist([], table.schema))
