"""Makes columns of Arrow from the values of a driver. Only the server converts them to the types of the view.

The exception is what many databases have no type for: their booleans are 0 and 1, and their lists and maps are JSON.
"""

from __future__ import annotations

import datetime
import uuid
from collections.abc import Sequence
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from .._values import plain_json, text, typed_json
from .tables import ReadError

_NESTED = ("list<", "map<", "struct<", "vector<")
_BITS = {b"\x00": 0, b"\x01": 1}
"""MySQL's `BIT(1)`."""
_TYPED_JSON = "__lineate_json"
"""The field of a wrapped column (`docs/formats/typed-lines.md`)."""


def column(name: str, values: Sequence[Any], feature_type: str) -> pa.Array:
    """`feature_type` is empty if the column is no feature. Values that have no common type become text."""
    first = next((one for one in values if one is not None), None)
    if feature_type.startswith(_NESTED):
        return pa.array([one if isinstance(one, str) else typed_json(one, nan_is_null=False) for one in values])
    if feature_type == "bool" and isinstance(first, bytes):
        values = [_BITS.get(one, one) for one in values]
    # Arrow would give all objects the same fields, and all numbers of a document the same type.
    if feature_type != "json" and not isinstance(first, (dict, list, uuid.UUID, datetime.time)):
        try:
            return pa.array(values)
        except (pa.ArrowException, OverflowError, TypeError):
            pass
    return pa.array([_text(name, one) for one in values], pa.string())


def for_feature(name: str, values: pa.Array, feature_type: str) -> pa.Array:
    """Reads 0 and 1 as booleans, and marks text for a nested type as JSON."""
    if feature_type == "bool" and (pa.types.is_integer(values.type) or pa.types.is_decimal(values.type)):
        is_true = pc.equal(values, 1)
        if pc.any(pc.and_not(pc.not_equal(values, 0), is_true)).as_py():
            raise ReadError(f"column `{name}` has other numbers than 0 and 1, so it is no `bool`; change its type")
        return is_true
    if feature_type.startswith(_NESTED) and is_text(values.type):
        return pa.StructArray.from_arrays([values.cast(pa.string())], [_TYPED_JSON])
    return values


def is_text(kind: pa.DataType) -> bool:
    """Drivers differ in the width of their offsets."""
    return bool(pa.types.is_string(kind) or pa.types.is_large_string(kind))


def _text(name: str, value: object) -> str | None:
    if value is None or isinstance(value, str):
        return value
    if isinstance(value, (bytes, bytearray, memoryview)):
        raise ReadError(f"column `{name}` has bytes where text is needed; convert them in a view of the database")
    if isinstance(value, (dict, list, tuple)):
        return plain_json(value)
    return text(value) if isinstance(value, (bool, datetime.date)) else str(value)
