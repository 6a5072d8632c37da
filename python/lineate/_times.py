"""Times, which are microseconds since 1970 on the wire."""

from __future__ import annotations

import datetime
import re

from .errors import InvalidError

Time = datetime.datetime
TimeLike = datetime.date | str
"""A time with a zone, or a date, which stands for its midnight in UTC. Both can be text."""
_DATE = re.compile("[0-9]{4}-[0-9]{2}-[0-9]{2}")
_EPOCH = datetime.datetime(1970, 1, 1, tzinfo=datetime.timezone.utc)
_MICROSECOND = datetime.timedelta(microseconds=1)
_OUTSIDE = "outside of the years 1 to 9999, which are all that Python has"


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


def outside_of_calendar(error: Exception) -> InvalidError:
    """The error about a value of Arrow that is no `datetime`, such as `infinity` of DuckDB."""
    return InvalidError(f"a time or a date is {_OUTSIDE} ({error}); `to_arrow()` returns it unchanged")
