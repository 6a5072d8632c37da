"""Types as definitions have them, and the types of Arrow that they stand for."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

import pyarrow as pa

from ._names import name


def of_arrow(data_type: pa.DataType) -> str:
    """The type for a column of Arrow."""
    if pa.types.is_struct(data_type):
        return f"struct<{','.join(f'{name(one.name)}:{of_arrow(one.type)}' for one in data_type)}>"
    if pa.types.is_map(data_type):
        return f"map<string,{of_arrow(data_type.item_type)}>"
    if pa.types.is_list(data_type) or pa.types.is_large_list(data_type):
        return f"list<{of_arrow(data_type.value_type)}>"
    names: Iterable[tuple[Any, str]] = (
        (pa.types.is_boolean, "bool"),
        (pa.types.is_int32, "int32"),
        (pa.types.is_integer, "int64"),
        (pa.types.is_float32, "float32"),
        (pa.types.is_floating, "float64"),
        (pa.types.is_timestamp, "timestamp"),
        (pa.types.is_date, "date"),
        (pa.types.is_duration, "duration"),
        (pa.types.is_binary, "bytes"),
        (pa.types.is_large_binary, "bytes"),
    )
    return next((found for fits, found in names if fits(data_type)), "string")
