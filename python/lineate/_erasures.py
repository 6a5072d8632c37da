"""Requests to erase the rows of people before a deadline."""

from __future__ import annotations

import datetime
import numbers
import uuid
from collections.abc import Iterable, Mapping

from . import _wire
from ._client import Client, warn
from ._times import from_us
from .definitions import Duration, duration_us
from .errors import ConflictError, WrongTypeError, check_texts
from .plan import is_confirmed


def request_erasure(
    client: Client, entity: str, keys: Iterable[object], *, order: str, within: Duration, yes: bool
) -> datetime.datetime:
    """Records the request, and returns its deadline."""
    check_texts(entity=entity, order=order)
    # A string or a tuple could be meant as one key. Its parts would be the keys of other people.
    if isinstance(keys, str | bytes | tuple | Mapping) or not isinstance(keys, Iterable):
        raise WrongTypeError("`keys` must be a list, such as [17], or [(17, 'DE')] for a key of two columns")
    request = _wire.ScheduleErasureRequest(order=order, within_us=duration_us(within))
    for key in keys:
        values = key if isinstance(key, tuple) else (key,)
        request.entities.add(entity=client.reference(entity), values=[_text_of(value) for value in values])
    if not yes and not is_confirmed(f"Erase all rows of these keys of {entity} permanently within {within}?"):
        raise ConflictError("erasing cannot be undone, and was not confirmed; `yes=True` confirms it")
    scheduled = client.change("Erasures.Schedule", request)
    left = list(scheduled.left)
    if scheduled.needs_sweep:
        swept = client.connection.follow_again("Erasures.Sweep", _wire.SweepRequest(entities=request.entities), None)
        left = list(swept.left)
        if swept.models:
            left.append(f"these models may have to be trained again: {', '.join(swept.models)}")
    warn((), left)
    return from_us(scheduled.deadline_us)


def _text_of(value: object) -> str:
    if isinstance(value, bool) or not isinstance(value, str | numbers.Integral | uuid.UUID):
        raise WrongTypeError(f"write a key of type {type(value).__name__} as text, as for `lineate erase`")
    return str(value)
