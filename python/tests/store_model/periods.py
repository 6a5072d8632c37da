"""The event times that a reader could read, and those that a write has. Both ends of a period belong to it.

These rules only say what the server must spare. What it must name follows from experiments, which know no periods.
"""

from collections.abc import Collection
from dataclasses import replace
from math import inf

from . import answers
from .definitions import DAY_US, PROFILE_WINDOW_DAYS, TARGET_DAYS

Period = tuple[float, float]
ALWAYS: Period = (-inf, inf)


def around(times: Collection[int]) -> Period:
    return min(times), max(times)


def overlap(one: Period, other: Period) -> bool:
    return one[0] <= other[1] and other[0] <= one[1]


def includes(period: Period, time: int) -> bool:
    return period[0] <= time <= period[1]


def of_write(write) -> Period:
    """A push shares its period with all pushes in its seal, which the model does not know."""
    if write.kind not in ("load", "refresh"):
        return ALWAYS
    times = [row.time for row in write.rows()]
    is_empty = not any(row.commit == write.commit for row in write.histories[0].rows)
    return around(times + [write.commit] * is_empty)


def scanned(source, point: answers.Point, profile_table: str) -> Period:
    """What a refresh reads of one of its inputs."""
    if source.sources()[0].shape.revision < 6:
        return ALWAYS
    if source.inputs:
        last = answers.last_refresh(source, replace(point, mode="event"))
        return last.time if last else -inf, point.time
    first, last = -inf, point.time
    if source.shape.has_profile_window:
        first, last = (point.time - days * DAY_US for days in PROFILE_WINDOW_DAYS)
    if source.name == "pay" and profile_table != "pay":
        return first, last
    # A row after the window hides the earlier ones of its key.
    return max(first, point.time - answers.ttl_us(source)), point.time


def joined(stored, view) -> Period:
    """At least what a training set reads of a view. Some aggregates of `pay` have no first time."""
    first, last = stored.label_times
    if view.name == "pay":
        return -inf, last + (TARGET_DAYS * DAY_US if stored.target else 0)
    return first - answers.ttl_us(view), last
