"""What a refresh of a derived view has written."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from ._times import Time, from_us


@dataclass(frozen=True)
class Refresh:
    """The rows of one derived view for one time."""

    view: str
    """The version of the view, such as `card_profile@v1`."""
    at: Time
    """The event time of the rows."""
    rows: int
    """How many rows the query returned."""
    vanished: int
    """How many keys it no longer returned. They have no features from then on."""

    @classmethod
    def of(cls, message: Any) -> Refresh:
        """The refresh in a message."""
        return cls(message.view, from_us(message.at_us), message.rows, message.vanished)
