"""Features that were looked up."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from functools import cached_property
from typing import TYPE_CHECKING, Any, overload

import pyarrow as pa

from . import _wire
from ._one_row import OneRowReader
from ._rows import ipc_stream, is_row, is_rows, rows_table, text, to_arrow
from ._times import Time, from_us
from .errors import InvalidError, MissingKeyError, TooManyEntitiesError, unexpected
from .rows import to_pandas

if TYPE_CHECKING:
    import pandas

MOST_ENTITIES = 10_000
"""What a server answers at once."""
_INT64_END = 2**63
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

    @property
    def service(self) -> str:
        """The version of the service."""
        return str(self._reply.service)

    @property
    def as_of(self) -> Time:
        """The time for which this is valid. A training set has the same values for it."""
        return from_us(self._reply.as_of_us)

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
        rows: list[dict[str, Any]] = self._batch.to_pylist()
        return rows

    def _values(self, reader: OneRowReader) -> list[Any]:
        return reader.read(self._reply.features, lambda column: self._batch.column(column).to_pylist()[0])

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
        return rows_table(self._entities) if is_rows(self._entities) else to_arrow(self._entities)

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
        columns: dict[str, list[Any]] = self._batch.to_pydict()
        return columns

    def to_arrow(self) -> pa.Table:
        """The features as a PyArrow table."""
        return pa.Table.from_batches([self._batch])

    def to_pandas(self) -> pandas.DataFrame:
        """The features as a pandas data frame."""
        return to_pandas(self.to_arrow())

    def __repr__(self) -> str:
        return f"<Features of {self.service} for {len(self)} entities, as of {self.as_of.isoformat()}>"

    def _repr_html_(self) -> str:
        return str(self.to_pandas()._repr_html_())


def read_schema(reply: Any) -> pa.Schema:
    """The columns of a reply that begins with them."""
    return pa.ipc.open_stream(reply.features).schema


def request(service: str, entities: Any, at_us: int | None, mode: str | None = None) -> tuple[Any, Any]:
    """A lookup, and its entities as rows, columns or a table. Few entities go as text and numbers, which is faster
    than Arrow; the server knows their types."""
    message = _wire.GetFeaturesRequest(service=service, at_us=at_us, mode=mode or "")
    if _is_list_of_keys(entities):
        ((name, values),) = entities.items()
        _check_number(len(values))
        _fill(message.columns.columns.add(name=name), values)
        return message, {name: values.copy()}
    if is_row(entities):
        entities = [entities]
    if is_rows(entities) and entities:
        _check_number(len(entities))
        names = entities[0].keys()
        if any(entity.keys() != names for entity in entities):
            raise MissingKeyError("the entities have different keys; give each of them every key")
        if not _has_null(entities):
            for name in names:
                if not isinstance(name, str):
                    raise unexpected(name, "text for the name of a key")
                _fill(message.columns.columns.add(name=name), [entity[name] for entity in entities])
            return message, entities
        entities = rows_table(entities)
    elif is_rows(entities):
        entities = pa.table({})  # The server says which keys are missing.
    found = to_arrow(entities)
    table = (found if isinstance(found, pa.Table) else found.read_all()).combine_chunks()
    _check_number(table.num_rows)
    batches = table.to_batches()
    message.arrow_ipc = ipc_stream(batches[0] if batches else pa.RecordBatch.from_pylist([], table.schema))
    return message, table


def column_names(entities: Any) -> list[str]:
    """The columns of entities that `request` has returned."""
    if isinstance(entities, pa.Table):
        return list(entities.column_names)
    return list(entities[0] if is_rows(entities) else entities)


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


def _has_null(entities: Sequence[Mapping[str, Any]]) -> bool:
    return any(value is None for entity in entities for value in entity.values())


def _fill(column: Any, values: list[Any]) -> None:
    types = set(map(type, values))
    if types == {str}:
        column.texts.values.extend(values)
    elif types == {int} and min(values) >= -_INT64_END and max(values) < _INT64_END:
        column.integers.values.extend(values)
    elif types == {bytes}:
        column.blobs.values.extend(values)
    else:
        column.texts.values.extend(map(text, values))
