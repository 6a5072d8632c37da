"""Single values of Python, as the server reads them: typed JSON and text (`docs/formats/typed-lines.md`).

Nothing here knows the type of a column, so nothing here decides what a value means for it. Values keep their kind on
the way, and the server converts or refuses them.
"""

from __future__ import annotations

import base64
import datetime
import decimal
import json
import math
import struct
import uuid
from collections.abc import Iterable, Mapping
from typing import Any

from .errors import WrongTypeError

MISSING_TYPES = ("NoneType", "NaTType", "NAType")
"""The names of the types of None and of the missing values of pandas."""
_LINE_MARK = "\f"
_TAG = "__lineate"
_AS_THEY_ARE = frozenset({type(None), bool, int, str})
_PLAIN = _AS_THEY_ARE | {float, datetime.datetime, datetime.date, datetime.timedelta}
_CALENDAR_UNITS = ("[Y]", "[M]", "[W]", "[D]")
_ADVICE = {"Period": "convert it with `.to_timestamp()`"}
_MICROSECOND = datetime.timedelta(microseconds=1)
_encode = json.JSONEncoder(ensure_ascii=False, check_circular=False).encode


def typed_lines(rows: Iterable[Mapping[str, Any]]) -> bytes:
    """Rows as lines of typed JSON."""
    try:
        return "".join(map(_line, rows)).encode()
    except WrongTypeError:
        raise
    except (ValueError, RecursionError) as error:
        raise WrongTypeError(f"a row cannot be sent: {error}") from error


def typed_json(value: Any, *, nan_is_null: bool) -> str | None:
    """A value as typed JSON; none if it is missing."""
    typed = _typed(value, nan_is_null)
    return None if typed is None else _encode(typed)


def of_typed_json(text: str) -> Any:
    """The value of `typed_json`. Times, dates and UUIDs stay text."""
    return json.loads(text, object_hook=_untagged)


def plain_json(value: Any) -> str | None:
    """A value as JSON for other programs; none if it is missing. JSON has no NaN, so that is null."""

    def as_text(tagged: dict[str, Any]) -> Any:
        found = _untagged(tagged)
        if isinstance(found, float | bytes | datetime.timedelta):
            raise unsendable(found, "JSON has no such values")
        return str(found) if isinstance(found, decimal.Decimal) else found

    typed = typed_json(value, nan_is_null=True)
    return _encode(json.loads(typed, object_hook=as_text)) if typed and _TAG in typed else typed


def text(value: Any) -> str:
    """A value as the server reads it from text."""
    match value := plain(value):
        case bool():
            return "true" if value else "false"
        case str():
            return str.__str__(value)  # Of a member of an enum, too.
        case int():
            return int.__repr__(value)
        case float():
            return float.__repr__(value)
        case datetime.datetime():
            offset = value.utcoffset()
            # RFC 3339 has no seconds in offsets, which zones have for times before about 1900.
            return (_in_utc(value) if offset and offset.seconds % 60 else value).isoformat()
        case datetime.date():
            return value.isoformat()
        case decimal.Decimal() | uuid.UUID():
            return str(value)
        case _:
            raise unsendable(value)


def plain(value: Any) -> Any:
    """The value without the types of numpy and the missing values of pandas, also inside of lists and dictionaries."""
    if type(value) in _PLAIN:
        return value
    if isinstance(value, Mapping):
        return {name: plain(inner) for name, inner in value.items()}
    if isinstance(value, list | tuple | set | frozenset):
        return [plain(inner) for inner in value]
    if type(value).__name__ in MISSING_TYPES:
        return None
    return _of_array(value) if hasattr(value, "tolist") and not isinstance(value, memoryview) else value


def unsendable(value: Any, advice: str | None = None) -> WrongTypeError:
    """The error about a value that no column takes."""
    kind = type(value).__name__
    advice = advice or _ADVICE.get(kind, "convert it to a plain value")
    return WrongTypeError(f"`{value!r:.60}` of type {kind} cannot be sent; {advice}")


def _in_utc(time: datetime.datetime) -> datetime.datetime:
    try:
        return time.astimezone(datetime.UTC)
    except OverflowError:
        raise unsendable(time, "in UTC, it is outside of the years 1 to 9999") from None


def _line(row: Mapping[str, Any]) -> str:
    return f"{_LINE_MARK}{_encode(_typed(row, False))}\n"


def _of_array(value: Any) -> Any:
    """An array or a scalar of numpy, or of a library like it. `tolist` makes numbers of some times and durations."""
    kind = getattr(getattr(value, "dtype", None), "kind", None)
    if kind in ("M", "m") and value.ndim:
        return [plain(inner) for inner in value]
    if kind == "M":
        return _of_datetime64(value[()])
    if kind == "m":
        return _of_timedelta64(value[()])
    found = value.tolist()
    if type(found) is type(value):  # A float with more than 64 bits.
        if float(value) != value and value == value:
            raise unsendable(value, "it has more digits than a float64")
        return float(value)
    return found if kind in ("b", "i", "u") or (kind == "f" and value.dtype.itemsize <= 8) else plain(found)


def _of_datetime64(time: Any) -> Any:
    """A date or a time without a zone. Text if Python has no such time, so that the server says what is wrong."""
    if time != time:
        return None
    whole = time.astype("datetime64[D]" if str(time.dtype).endswith(_CALENDAR_UNITS) else "datetime64[us]")
    found = whole.item()
    return found if isinstance(found, datetime.date) and whole.astype(time.dtype) == time else str(time)


def _of_timedelta64(duration: Any) -> datetime.timedelta | None:
    if duration != duration:
        return None
    if not str(duration.dtype).endswith(("[Y]", "[M]", "timedelta64")):
        whole = duration.astype("timedelta64[us]")
        if whole.astype(duration.dtype) == duration:
            return int(whole.astype("int64")) * _MICROSECOND
    raise unsendable(duration, "a duration has whole microseconds, in a unit of fixed length")


def _duration_text(duration: datetime.timedelta) -> str:
    """Only those of pandas have nanoseconds, which the server refuses."""
    whole_us = (duration.days * 86_400 + duration.seconds) * 1_000_000 + duration.microseconds
    nanoseconds = getattr(duration, "nanoseconds", 0)
    return f"{whole_us * 1_000 + nanoseconds}ns" if nanoseconds else f"{whole_us}us"


def _typed(value: Any, nan_is_null: bool) -> Any:
    """What is encoded as JSON for a value."""
    if type(value) in _AS_THEY_ARE:
        return value
    match value:
        case float():
            if math.isfinite(value):
                return value
            return None if nan_is_null and math.isnan(value) else {_TAG: f"float:{struct.pack('>d', value).hex()}"}
        case int() | str():
            return value
        case datetime.date() if value == value:  # NaT is one, too.
            return text(value)
        case datetime.timedelta():
            return {_TAG: f"duration:{_duration_text(value)}"}
        case dict() | Mapping():
            found = {
                name if type(name) is str else _name(name): _typed(inner, nan_is_null) for name, inner in value.items()
            }
            if _TAG in found:
                raise unsendable(value, f"the key `{_TAG}` is reserved")
            if len(found) < len(value):
                raise unsendable(value, "two of its keys are the same text")
            return found
        case list() | tuple() | set() | frozenset():
            return [_typed(inner, nan_is_null) for inner in value]
        case bytes() | bytearray() | memoryview():
            return {_TAG: f"bytes:{base64.b64encode(value).decode()}"}
        case decimal.Decimal():
            return {_TAG: f"decimal:{value}"} if value.is_finite() else _typed(float(value), nan_is_null)
    found = plain(value)
    return text(value) if found is value else _typed(found, nan_is_null)


def _name(key: Any) -> str:
    """The key of a dictionary as text."""
    return str(key) if isinstance(key, bool) else text(key)


def _untagged(found: dict[str, Any]) -> Any:
    if _TAG not in found:
        return found
    kind, _, content = found[_TAG].partition(":")
    if kind == "float":
        return struct.unpack(">d", bytes.fromhex(content))[0]
    if kind == "duration":
        if not content.endswith("us"):
            raise unsendable(content, "it is finer than a microsecond")
        return int(content.removesuffix("us")) * _MICROSECOND
    return base64.b64decode(content) if kind == "bytes" else decimal.Decimal(content)
