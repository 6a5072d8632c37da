"""Checks the arguments of definitions. The server could only name a line of the JSON that is made of them."""

from __future__ import annotations

import datetime
import functools
from collections.abc import Iterable
from types import UnionType
from typing import Any

from .errors import InvalidError, WrongTypeError

_Single = str | int | float | datetime.timedelta | None
"""Where the server expects text, it also takes a number."""


def check_single(definition: object, **expected: str) -> None:
    """Checks that each of these fields has one value, if the definition has the field."""
    for name, what in expected.items():
        value = getattr(definition, name, None)
        if not isinstance(value, _Single) and not _is_left_out(value):
            raise _wrong(definition, name, f"give {what}")


def check_several(definition: object, **expected: str) -> None:
    """Checks that each of these fields has text, or a flat list."""
    for name, what in expected.items():
        value = getattr(definition, name)
        is_nested = isinstance(value, list | tuple) and not all(isinstance(one, _Single) for one in value)
        if is_nested or not isinstance(value, Iterable | None):
            raise _wrong(definition, name, f"give {what} as text, or a list of such texts")


def check_instance(definition: object, name: str, kinds: type | UnionType, expected: str) -> None:
    """Checks that a field has one of some types, or is left out."""
    value = getattr(definition, name)
    if not isinstance(value, kinds) and not _is_left_out(value):
        raise _wrong(definition, name, f"give {expected}")


def check_values(definition: object, name: str, kinds: type | UnionType, expected: str) -> None:
    """Checks that a field is a dictionary whose values have one of some types."""
    # A series of pandas is no `Mapping`, but has items.
    if not hasattr(getattr(definition, name), "items"):
        raise _wrong(definition, name, f"give a dictionary that has for each name {expected}")
    for key, value in getattr(definition, name).items():
        if not isinstance(value, kinds):
            raise WrongTypeError(
                f"`{name}` of `{type(definition).__name__}` has {_shown(value)} for `{key}`; give {expected}"
            )


def needing_windows[Class: type](function: Class) -> Class:
    """Makes the class of an aggregate say how to write a time zone, or a missing `over`, which stays required."""
    initialise = vars(function)["__init__"]

    @functools.wraps(initialise)
    def checked(self: object, *arguments: Any, **options: Any) -> None:
        if "over" not in options:
            advice = 'add `over="30d"` for the last 30 days, or `over="all"` for all earlier events'
            raise WrongTypeError(f"`{type(self).__name__}` needs a window; {advice}")
        if "time_zone" in options:
            advice = 'steps follow the zone of the events, so add `files=FileOptions(time_zone="...")` to their `View`'
            raise WrongTypeError(f"`{type(self).__name__}` has no `time_zone`; {advice}")
        initialise(self, *arguments, **options)

    function.__init__ = checked  # type: ignore[misc]
    return function


def check_windows(aggregate: object) -> None:
    """Checks that the windows and offsets of an aggregate are durations."""
    for name in ("over", "offset"):
        value = getattr(aggregate, name)
        if isinstance(value, Iterable) and not isinstance(value, list | tuple):
            continue
        for one in value if isinstance(value, list | tuple) else [value]:
            if not isinstance(one, str | datetime.timedelta | None):
                days = one if type(one) is int and one >= 0 else 7
                raise _wrong(aggregate, name, f'write a duration with its unit, such as "{days}d", or a `timedelta`')


def check_not_column(text: object, *, with_view: bool) -> None:
    """Checks that a feature is not named like its column in a result, `VIEW__FEATURE`."""
    if isinstance(text, str) and "__" in text and "." not in text:
        view, _, feature = text.partition("__")
        wanted = f"{view}.{feature}" if with_view else feature
        raise InvalidError(f"`{text}` is the name of a column in results; to name that feature, write `{wanted}`")


def _is_left_out(value: object) -> bool:
    return isinstance(value, list | dict) and not value


def _wrong(definition: object, name: str, advice: str) -> WrongTypeError:
    return WrongTypeError(f"`{name}` of `{type(definition).__name__}` is {_shown(getattr(definition, name))}; {advice}")


def _shown(value: object) -> str:
    """A plain value as it was written. Of any other, such as a list of views, only its type."""
    parts = value if isinstance(value, list | tuple) else [value]
    is_plain = all(isinstance(one, _Single | list | tuple) for one in parts)
    return repr(value) if is_plain else f"a `{type(value).__name__}`"
