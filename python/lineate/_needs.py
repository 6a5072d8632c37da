"""What a service needs from entities and labels, for sending them, and for errors about what they lack."""

from __future__ import annotations

import functools
from collections.abc import Callable, Iterable, Sequence
from typing import Any

from . import _wire
from ._client import Client
from .errors import InvalidError, LineateError, MissingKeyError, MissingRequestDataError

_TIME = "event_timestamp"
"""The column with the times of labels, unless the caller names another one."""


def explained(error: InvalidError, client: Client, service: str, has: Callable[[str], bool]) -> InvalidError:
    """The error, with all that the service needs if something of it is missing.

    If the error has no code, `has` tells which columns are there.
    """
    code = error.details.get("code")
    if code not in (None, "missing_key", "missing_request_data"):
        return error
    request = _wire.DescribeRequest(node=f"service:{service}")
    try:
        found = client.connection.call("Catalog.Describe", request, timeout_s=client.connection.timeout_s).service
    except LineateError:
        return error  # The first one says more.
    name = f"{found.project}/{found.name}@v{found.version}"
    if code == "missing_key" or any(not has(key.name) for key in found.keys):
        return MissingKeyError(f"{error.message}; the keys of {name} are {_listed(found.keys)}", details=error.details)
    if code or any(not has(column.name) for column in found.request):
        why = f"{name} computes features from {_listed(found.request)}, so send that beside the keys"
        return MissingRequestDataError(f"{error.message}; {why}", details=error.details)
    return error


def converted_labels(describe: Callable[[], Any], time: str | None) -> Callable[[str], bool]:
    """Returns whether the server converts a column of labels. The service is only described if that is asked.

    The server also finds columns whose names differ in case and punctuation. Those go with their own types.
    """

    @functools.cache
    def needed() -> set[str]:
        service = describe()
        return {time or _TIME, *(column.name for column in (*service.keys, *service.request))}

    return lambda name: name in needed()


def bytes_labels(describe: Callable[[], Any]) -> Callable[[str, Sequence[str]], bool]:
    """Returns whether the server converts a column of labels to bytes."""

    def is_bytes(name: str, names: Sequence[str]) -> bool:
        service = describe()
        needed = [column.name for column in (*service.keys, *service.request) if column.type == "bytes"]
        # A column that is missing is also found under a name that differs in case and punctuation.
        return name in needed or any(_letters(one) == _letters(name) and one not in names for one in needed)

    return is_bytes


def _letters(name: str) -> str:
    return "".join(filter(str.isalnum, name)).lower()


def _listed(columns: Iterable[Any]) -> str:
    return ", ".join(f"`{column.name}` ({column.type})" for column in columns)
