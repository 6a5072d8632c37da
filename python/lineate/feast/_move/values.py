"""Values of both systems in one form, in which equal values have the same `repr`. No digit is dropped."""

from __future__ import annotations

import json
import math
from ctypes import c_float
from datetime import UTC, date, datetime, time
from decimal import Decimal
from typing import Any
from uuid import UUID

import pyarrow as pa

TIMESTAMP = pa.timestamp("us", "UTC")


def values_of(column: Any, data_type: str) -> list[Any]:
    """The canonical values of a column of Arrow, for a column of this type in the store."""
    values: list[Any] = column.to_pylist()
    if data_type != "json" and (pa.types.is_integer(column.type) or pa.types.is_string(column.type)):
        return values
    return [canonical(value, data_type) for value in values]


def canonical(value: Any, data_type: str = "") -> Any:
    """One value. Whole floats become integers, because pandas makes floats of integers beside a null."""
    match value:
        case float():
            return int(value) if value.is_integer() else value
        case str() if data_type == "json":
            try:
                return canonical(json.loads(value))
            except ValueError:
                return value
        case dict() | list() if data_type.startswith("map"):
            # A file has a map as a struct, with nulls for the keys of other rows.
            return canonical({key: one for key, one in dict(value).items() if one is not None})
        case dict():
            return {key: canonical(value[key]) for key in sorted(value)}
        case list() | tuple():
            return [canonical(one, data_type[5:-1] if data_type.startswith("list<") else "") for one in value]
        case set():
            return canonical(sorted(value))
        case datetime():
            moment = value.astimezone(UTC) if value.tzinfo else value
            has_more_digits = getattr(moment, "nanosecond", 0)
            return moment if has_more_digits else datetime.combine(moment.date(), moment.time(), UTC)
        case date():
            return datetime.combine(value, time(), UTC)
        case Decimal() if data_type.startswith("float") or not value.is_finite() or float(value) == value:
            return canonical(float(value))
        case Decimal():
            return int(value) if value == int(value) else value.as_integer_ratio()
        case UUID():
            return str(value)
    return value


def is_null(value: Any) -> bool:
    """Whether an answer has no value. Those of Feast pass through pandas, which does not tell null from NaN."""
    return value is None or (isinstance(value, float) and value != value)


def distance(theirs: Any, ours: Any) -> float:
    """How far two numbers are apart, or the elements of two lists at most. It is 0 if no finite number says that."""
    if isinstance(theirs, list) and isinstance(ours, list) and len(theirs) == len(ours):
        return max(map(distance, theirs, ours), default=0.0)
    if type(theirs) in (int, float) and type(ours) in (int, float) and math.isfinite(theirs - ours):
        return float(abs(theirs - ours))
    return 0.0


def as_float32(value: Any) -> Any:
    """A canonical value with its numbers rounded to 32 bits."""
    if isinstance(value, list):
        return [as_float32(one) for one in value]
    return c_float(value).value if type(value) in (int, float) else value
