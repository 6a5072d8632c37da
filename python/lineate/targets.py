"""Labels that the store computes from later rows."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from . import _wire
from .definitions import Duration, duration_us
from .errors import InvalidError, check_texts, unexpected

_LONGEST_US = 2**63 - 1
_EXAMPLE = 'Target("stats.trips_28d", after="28d")'


@dataclass(frozen=True)
class Target:
    """A label that is the value of a feature some time after each label: `Target("stats.trips_28d", after="28d")`.

    It is computed in mode `event`, and is never served. The service need not read its view.
    """

    feature: str
    """The feature, `VIEW.FEATURE` or `VIEW@vN.FEATURE`."""
    after: Duration
    """How long after its label a value is for."""

    def __post_init__(self) -> None:
        check_texts(feature=self.feature)
        if not 0 < duration_us(self.after) <= _LONGEST_US:
            raise InvalidError(f"a target cannot be `{self.after}` after its label; write a time such as 28d")


def _messages(targets: Mapping[str, Target] | None) -> list[Any]:
    if targets is None:
        return []
    if not isinstance(targets, Mapping):
        raise unexpected(targets, f'targets by their names, such as {{"trips": {_EXAMPLE}}}')
    for name, target in targets.items():
        if not isinstance(name, str):
            raise unexpected(name, "text for the name of a target")
        if not isinstance(target, Target):
            raise unexpected(
                target, f"a `Target` for `{name}`: a feature some time after each label, such as {_EXAMPLE}"
            )
    return [
        _wire.Target(name=name, feature=target.feature, after_us=duration_us(target.after))
        for name, target in targets.items()
    ]
