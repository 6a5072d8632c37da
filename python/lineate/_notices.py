"""The notices of many parts, as a few."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Any

from . import _wire

_MOST = 20
_OF_ONE = "in one of several parts: "


def merged(notices: Iterable[Any]) -> list[Any]:
    """Adds up the rows of equal notices. Of those that differ only in numbers and examples, the first one stays."""
    found: dict[tuple[str, str], Any] = {}
    for notice in notices:
        kind = (notice.column, re.sub(r"\d[\d,.]*|(?<=such as ).*", "", notice.message))
        known = found.setdefault(kind, _wire.Notice(column=notice.column, message=notice.message))
        if known.message.removeprefix(_OF_ONE) == notice.message:
            known.rows += notice.rows
        elif not known.message.startswith(_OF_ONE):
            known.message = _OF_ONE + known.message
    more = [_wire.Notice(message=f"the parts have {len(found) - _MOST:,} more notices")]
    return list(found.values())[:_MOST] + more * (len(found) > _MOST)
