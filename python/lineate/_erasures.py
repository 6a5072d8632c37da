"""Requests to erase the rows of people before a deadline, their sweeps, and the admission of erased keys."""

from __future__ import annotations

import datetime
import numbers
import uuid
from collections.abc import Iterable, Mapping
from typing import Any

from . import _wire
from ._actions import with_actions
from ._client import Client, warn
from ._times import from_us
from .definitions import Duration, duration_us
from .errors import ConflictError, WrongTypeError, check_texts
from .plan import is_confirmed


def request_erasure(
    client: Client, entity: str, keys: Iterable[object], *, order: str, within: Duration, for_good: bool, yes: bool
) -> datetime.datetime:
    """Records the request, and returns its deadline."""
    check_texts(entity=entity, order=order)
    request = _wire.ScheduleErasureRequest(order=order, within_us=duration_us(within))
    _add_keys(request, client.reference(entity), keys)
    afterwards = ", and keep later ones out" if for_good else ""
    _confirm(f"Erase all rows of these keys of {entity} permanently within {within}{afterwards}?", yes)
    scheduled = client.change("Exclusions.Schedule" if for_good else "Erasures.Schedule", request)
    left = _places_left(scheduled)
    if scheduled.needs_sweep:
        swept = client.connection.follow_again("Erasures.Sweep", _wire.SweepRequest(entities=request.entities), None)
        left = _places_left(swept)
        if swept.models:
            left.append(f"these models may have to be trained again: {', '.join(swept.models)}")
    warn((), left)
    return from_us(scheduled.deadline_us)


def sweep_erasures(client: Client, *, yes: bool) -> None:
    """Erases the keys of all waiting requests, and waits for that."""
    _confirm("Erase the rows of all waiting requests permanently now?", yes)
    warn((), _places_left(client.connection.follow_again("Erasures.Sweep", _wire.SweepRequest(), None)))


def admit(client: Client, entity: str, keys: Iterable[object], *, order: str) -> None:
    """Lets new rows of keys in again that were erased for good."""
    check_texts(entity=entity, order=order)
    request = _wire.AdmitRequest(order=order)
    _add_keys(request, client.reference(entity), keys)
    client.change("Exclusions.Admit", request)


def _places_left(report: Any) -> list[str]:
    """What an erasure does not reach, and what to do about it in the terms of this package."""
    return [with_actions(place, report.actions) for place in report.left]


def _confirm(question: str, yes: bool) -> None:
    if not yes and not is_confirmed(question):
        raise ConflictError("erasing cannot be undone, and was not confirmed; `yes=True` confirms it")


def _add_keys(request: Any, entity: str, keys: Iterable[object]) -> None:
    # A string or a tuple could be meant as one key. Its parts would be the keys of other people.
    if isinstance(keys, str | bytes | tuple | Mapping) or not isinstance(keys, Iterable):
        raise WrongTypeError("`keys` must be a list, such as [17], or [(17, 'DE')] for a key of two columns")
    for key in keys:
        values = key if isinstance(key, tuple) else (key,)
        request.entities.add(entity=entity, values=[_text_of(value) for value in values])


def _text_of(value: object) -> str:
    if isinstance(value, bool) or not isinstance(value, str | numbers.Integral | uuid.UUID):
        raise WrongTypeError(f"write a key of type {type(value).__name__} as text, as for `lineate erase`")
    return str(value)
