"""Times, which are microseconds since 1970 on the wire."""

from __future__ import annotations

import contextlib
import datetime
import re
from collections.abc import Callable
from typing import Any, TypeVar

import pyarrow as pa
import pyarrow.compute as pc

from .errors import InvalidError

Time = datetime.datetime
TimeLike = datetime.date | str
"""A time with a zone, or a date, which stands for its midnight in UTC. Both can be text."""
_DATE = re.compile("[0-9]{4}-[0-9]{2}-[0-9]{2}")
_EPOCH = datetime.datetime(1970, 1, 1, tzinfo=datetime.timezone.utc)
_MICROSECOND = datetime.timedelta(microseconds=1)
_OUTSIDE = "outside of the years 1 to 9999, which are all that Python has"
_INFINITE: dict[pa.DataType, tuple[int, datetime.date, datetime.date]] = {
    pa.timestamp("us", "UTC"): (2**63 - 1, datetime.datetime.min, datetime.datetime.max),
    pa.date32(): (2**31 - 1, datetime.date.min, datetime.date.max),
}
"""How a type stores `infinity`, and its first and last value in Python."""
_Values = TypeVar("_Values")


def to_us(time: TimeLike | None) -> int | None:
    """The microseconds of a time. Text is in the form of RFC 3339."""
    if time is None:
        return None
    if isinstance(time, str):
        text = f"{time}T00:00:00Z" if _DATE.fullmatch(time) else time
        try:
            time = datetime.datetime.fromisoformat(text.replace("Z", "+00:00"))
        except ValueError:
            raise InvalidError(f"`{time}` is not a time; write it like 2013-06-01T12:00:00Z") from None
        if time.tzinfo is None:
            raise InvalidError(f"`{text}` has no time zone; if it is UTC, write {time.isoformat()}Z")
    elif isinstance(time, datetime.date) and not isinstance(time, datetime.datetime):
        time = datetime.datetime.combine(time, datetime.time(), datetime.timezone.utc)
    if not isinstance(time, datetime.datetime):
        raise InvalidError(f"`{time}` is not a time; write it like 2013-06-01T12:00:00Z")
    if time.tzinfo is None:
        raise InvalidError(f"`{time}` has no time zone; add one, such as `tzinfo=datetime.timezone.utc`")
    return (time - _EPOCH) // _MICROSECOND


def from_us(time_us: int) -> Time:
    """The time, in UTC."""
    try:
        return _EPOCH + time_us * _MICROSECOND
    except OverflowError:
        raise InvalidError(f"the time {time_us}us is {_OUTSIDE}") from None


def without_infinity(table: pa.Table) -> pa.Table:
    """The table with Python's last and first time or date in place of `infinity` and `-infinity`."""
    for position, field in enumerate(table.schema):
        if not pa.types.is_temporal(field.type) or field.type not in _INFINITE:
            continue
        infinity, first, last = _INFINITE[field.type]
        for stored, shown in ((-infinity, first), (infinity, last)):
            is_infinite = pc.equal(table.column(position), pa.scalar(stored, field.type))
            if pc.any(is_infinite).as_py():
                column = pc.if_else(is_infinite, pa.scalar(shown, field.type), table.column(position))
                table = table.set_column(position, field, column)
    return table


def in_calendar(convert: Callable[[Any], _Values], rows: pa.Table | pa.RecordBatch) -> _Values:
    """Converts rows to values of Python. Only if that fails, it looks for `infinity`."""
    with contextlib.suppress(OverflowError):
        return convert(rows)
    try:
        return convert(without_infinity(rows if isinstance(rows, pa.Table) else pa.Table.from_batches([rows])))
    except OverflowError as error:
        raise outside_of_calendar(error) from error


def outside_of_calendar(error: Exception) -> InvalidError:
    """The error about a value of Arrow that is no `datetime`."""
    return InvalidError(f"a time or a date is {_OUTSIDE} ({error}); `to_arrow()` returns it unchanged")
