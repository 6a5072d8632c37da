"""Columns of Python values as Arrow (`docs/formats/typed-lines.md`).

PyArrow finds one type for all values of a column, and changes those of another kind: a time after a date loses its
hours, and text beside bytes becomes bytes. So it only gets columns whose values are of one kind. Other columns go as
typed JSON, which the server reads value by value, like the rows of dictionaries.
"""

from __future__ import annotations

import datetime
import decimal
import functools
import itertools
import math
import uuid
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from ._values import MISSING_TYPES, of_typed_json, plain, plain_json, typed_json
from .errors import WrongTypeError

_JSON, _FLOATS, _LOOKUP = "__lineate_json", "__lineate_floats", "__lineate_lookup"
"""The only field of a struct that wraps a column. It tells the server how to read the values."""
_KINDS: tuple[tuple[str, Any], ...] = (
    ("booleans", bool),
    ("integers", int),
    ("floats", float),
    ("text", str),
    ("bytes", bytes | bytearray | memoryview),
    ("decimals", decimal.Decimal),
    ("times", datetime.datetime),
    ("dates", datetime.date),
    ("durations", datetime.timedelta),
    ("UUIDs", uuid.UUID),
    ("lists", list | tuple | set | frozenset),
    ("dictionaries", Mapping),
)
_NUMBERS = {"integers", "floats", "decimals"}
_EXACT_TOGETHER = ({"integers", "floats"}, {"integers", "decimals"})
"""Kinds for which PyArrow finds a type that changes no value, or fails."""
CONVERSION_ERRORS = (pa.ArrowException, TypeError, ValueError, OverflowError, RecursionError)
"""What is raised for values that Arrow has no type for."""


class MixedZonesError(ValueError):
    """Only some times of a column have a zone. PyArrow would read the others as UTC."""

    def __init__(self, naive: int, times: int) -> None:
        super().__init__(naive, times)
        self.count = f"{naive:,} of {times:,}"

    def __str__(self) -> str:
        return f"{self.count} times have no zone"


class _NotPlainError(TypeError):
    """Values of numpy are among values of other types."""


class _JsonType(pa.ExtensionType):  # type: ignore
    """The type of Arrow for JSON, which PyArrow lacks before version 19."""

    def __init__(self) -> None:
        super().__init__(pa.string(), "arrow.json")

    def __arrow_ext_serialize__(self) -> bytes:
        return b""

    @classmethod
    def __arrow_ext_deserialize__(cls, storage_type: pa.DataType, serialized: bytes) -> _JsonType:
        return cls()


@dataclass
class _Survey:
    """What a column has, at any depth."""

    has_nan: bool = False
    """Among numbers. Elsewhere, it can only be a missing value."""
    has_lists: bool = False
    has_dictionaries: bool = False
    has_nanoseconds: bool = False


def to_convert(values: Any, *, nan_is_null: bool, lists_as_json: bool = False) -> Any:
    """A column that the server converts to the type of a key, a time, a feature or a value of a request."""
    try:
        values, survey = _surveyed(values)
        keeps_nan = survey.has_nan and not nan_is_null
        if survey.has_dictionaries:
            return _as_json_if_possible(values, survey, nan_is_null)
        if not (survey.has_lists and (keeps_nan or lists_as_json or _are_maps(values))):
            column = _array(values, survey, nan_is_null)
            if not keeps_nan:
                return column
            if all(value is None or isinstance(value, float) for value in values):
                return _wrapped(_FLOATS, column)
    except MixedZonesError:
        raise
    except CONVERSION_ERRORS:
        pass
    return as_json(values, nan_is_null)


def floats_to_convert(column: Any) -> Any:
    """Like `to_convert`, for a column that was made from an array of numpy."""
    return _wrapped(_FLOATS, column) if has_nan(column) else column


def to_keep(values: Any, *, nan_is_null: bool) -> Any:
    """A column with the type of its values. Lists of pairs that have no type as lists are maps.

    Raises:
        ValueError: There is no such type. PyArrow also raises the other `CONVERSION_ERRORS`.
    """
    try:
        return _kept(*_surveyed(values), nan_is_null)
    except ValueError:
        if not _are_maps(values):
            raise
    maps = [one if isinstance(one, list) else None for one in values]
    pairs = [pair for one in maps for pair in one or ()]
    ends = list(itertools.accumulate((len(one or ()) for one in maps), initial=0))
    # A null offset makes a null map.
    offsets = [None if one is None else start for one, start in zip(maps, ends, strict=False)] + ends[-1:]
    keys = pa.array([key for key, _ in pairs], pa.string())
    items = to_keep([item for _, item in pairs], nan_is_null=nan_is_null)
    return pa.MapArray.from_arrays(pa.array(offsets, pa.int32()), keys, items)


def to_keep_or_json(values: Any, *, is_sample: bool = False) -> Any:
    """Like `to_keep`, for the values of rows. If they have no common type, each of them is JSON.

    A sample gets types that later rows fit, too: JSON for lists and dictionaries, and text for UUIDs.
    """
    if is_sample or not hasattr(pa, "uuid"):
        values = [str(value) if isinstance(value, uuid.UUID) else value for value in values]
    try:
        values, survey = _surveyed(values)
        if not (is_sample and (survey.has_lists or survey.has_dictionaries)):
            return _kept(values, survey, False)
    except MixedZonesError:
        raise
    except CONVERSION_ERRORS:
        pass
    texts = pa.array([plain_json(value) for value in values], pa.string())
    return (pa.json_() if hasattr(pa, "json_") else _JsonType()).wrap_array(texts)


def is_json(column: Any) -> bool:
    """Whether a column has the type of Arrow for JSON."""
    return getattr(column.type, "extension_name", None) == "arrow.json"


def has_nan(column: Any) -> bool:
    """Whether this is a column of floats with a NaN."""
    if pa.types.is_float16(column.type):
        return any(value != value for value in column.to_pylist())
    return pa.types.is_floating(column.type) and bool(pc.any(pc.is_nan(column)).as_py())


def as_in_lookups(column: Any) -> Any:
    """A column that a lookup took, for a view. The server reads it as it did then."""
    return _wrapped(_LOOKUP, column)


def is_wrapped(data_type: pa.DataType) -> bool:
    """Whether this is the type of a column that only the server can read."""
    return pa.types.is_struct(data_type) and data_type.num_fields == 1 and data_type[0].name in (_JSON, _FLOATS)


def unwrapped(column: pa.ChunkedArray) -> Any:
    """A column of `to_convert` with the type of its values."""
    if not is_wrapped(column.type):
        return column
    (values,) = column.flatten()
    if column.type[0].name == _FLOATS:
        return values
    return to_keep_or_json([cell and of_typed_json(cell) for cell in values.to_pylist()])


def of_rows(column: Any) -> Any:
    """Lets the server read a column of typed JSON as it reads the dictionaries of a push. Others stay as they are."""
    if not (is_wrapped(column.type) and column.type[0].name == _JSON):
        return column
    if isinstance(column, pa.ChunkedArray):
        return pa.chunked_array([of_rows(chunk) for chunk in column.chunks])
    return pa.StructArray.from_arrays(column.flatten(), fields=[column.type[0].with_metadata({"lineate.rows": "1"})])


def _are_maps(values: Any) -> bool:
    """Whether these are maps as pandas gets them from Arrow: lists of tuples of a text and a value."""
    has_pairs = False
    for one in values:
        if isinstance(one, list):
            are_pairs = all(isinstance(pair, tuple) and len(pair) == 2 and isinstance(pair[0], str) for pair in one)
            if not are_pairs or len(dict(one)) < len(one):
                return False
            has_pairs |= bool(one)
        elif type(one).__name__ not in MISSING_TYPES and not (isinstance(one, float) and math.isnan(one)):
            return False
    return has_pairs


def _wrapped(name: str, column: Any) -> Any:
    if isinstance(column, pa.ChunkedArray):
        return pa.chunked_array([_wrapped(name, chunk) for chunk in column.chunks], pa.struct({name: column.type}))
    return pa.StructArray.from_arrays([column], [name])


def as_json(values: Any, nan_is_null: bool) -> Any:
    """A column of typed JSON, which the server reads value by value."""
    return _wrapped(_JSON, pa.array([typed_json(value, nan_is_null=nan_is_null) for value in values], pa.string()))


def _as_json_if_possible(values: Any, survey: _Survey, nan_is_null: bool) -> Any:
    """Dictionaries can be structs, maps or JSON. If they have what no feature can have, the view may leave them out."""
    try:
        return as_json(values, nan_is_null)
    except WrongTypeError:
        return _array(values, survey, nan_is_null)


def _kept(values: Any, survey: _Survey, nan_is_null: bool) -> Any:
    """Like `_array`. Hashes are often beyond int64, for which PyArrow does not try uint64."""
    try:
        return _array(values, survey, nan_is_null)
    except OverflowError:
        known = [None if nan_is_null and isinstance(value, float) and math.isnan(value) else value for value in values]
        if not all(value is None or type(value) is int for value in known):
            raise
        return pa.array(known, pa.uint64())


def _array(values: Any, survey: _Survey, nan_is_null: bool) -> Any:
    if survey.has_nan and not nan_is_null:
        return pa.array(plain(values), from_pandas=False)
    column = pa.array(values, from_pandas=True)
    if not survey.has_nanoseconds:
        return column
    if pa.types.is_duration(column.type):
        return pa.array(values, pa.duration("ns"), from_pandas=True)
    if not pa.types.is_timestamp(column.type):
        raise ValueError("a time in it is finer than a microsecond")
    return pa.array(values, pa.timestamp("ns", column.type.tz), from_pandas=True)


def _surveyed(values: Any) -> tuple[Any, _Survey]:
    """The values as PyArrow can take them, and what they have."""
    try:
        _survey(values, survey := _Survey())
    except _NotPlainError:
        values = plain(values)
        _survey(values, survey := _Survey())
    return values, survey


def _survey(values: list[Any], survey: _Survey) -> None:
    """Checks that values are of one kind, and likewise what is nested in them."""
    types = {one for one in set(map(type, values)) if one.__name__ not in MISSING_TYPES}
    if any(one.__module__.startswith("numpy") for one in types):
        return _survey_numpy(values, types, survey)
    kinds = set(map(_kind, types))
    if "floats" in kinds and not kinds <= _NUMBERS and all(one != one for one in values if isinstance(one, float)):
        kinds.remove("floats")
    if len(kinds) > 1 and kinds not in _EXACT_TOGETHER:
        raise ValueError(f"it has {' and '.join(sorted(kinds))}")
    if kinds & {"floats", "decimals"}:
        survey.has_nan |= any(one != one for one in values if isinstance(one, float | decimal.Decimal))
    elif kinds == {"times"}:
        times = [one for one in values if isinstance(one, datetime.datetime) and one == one]
        if 0 < (naive := sum(time.tzinfo is None for time in times)) < len(times):
            raise MixedZonesError(naive, len(times))
        survey.has_nanoseconds |= types != {datetime.datetime} and any(getattr(one, "nanosecond", 0) for one in times)
    elif kinds == {"durations"}:
        survey.has_nanoseconds |= any(isinstance(one, datetime.timedelta) and _has_nanoseconds(one) for one in values)
    elif kinds == {"lists"}:
        survey.has_lists = True
        lists = (one for one in values if isinstance(one, list | tuple | set | frozenset))
        _survey(list(itertools.chain.from_iterable(lists)), survey)
    elif kinds == {"dictionaries"}:
        survey.has_dictionaries = True
        fields: dict[Any, list[Any]] = {}
        for name, inner in itertools.chain.from_iterable(one.items() for one in values if isinstance(one, Mapping)):
            fields.setdefault(name, []).append(inner)
        for of_field in fields.values():
            _survey(of_field, survey)


def _has_nanoseconds(duration: datetime.timedelta) -> bool:
    return bool(getattr(duration, "nanoseconds", 0))


def _survey_numpy(values: list[Any], types: set[type], survey: _Survey) -> None:
    """PyArrow keeps scalars of one type, and flat arrays of one type."""
    present = [one for one in values if type(one) in types]
    if any(one.__name__ == "ndarray" for one in types):
        present = [one for one in present if type(one) is not float or one == one]  # NaN for a missing array.
    (of_values, data_type, dimensions), *others = {
        (type(one), getattr(one, "dtype", None), getattr(one, "ndim", 0)) for one in present
    }
    kind = getattr(data_type, "kind", "O")
    if others or of_values.__module__ != "numpy" or kind not in "biufMm" or dimensions > 1:
        raise _NotPlainError
    survey.has_lists |= dimensions == 1
    if kind in "fM" and any((one != one).any() for one in present):
        if kind == "M" or not dimensions:
            raise _NotPlainError
        survey.has_nan = True


@functools.lru_cache(256)
def _kind(of_value: type) -> str:
    return next((kind for kind, types in _KINDS if issubclass(of_value, types)), of_value.__name__)
