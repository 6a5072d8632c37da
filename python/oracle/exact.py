"""Exact numbers, rounded once."""

import math
from fractions import Fraction
from typing import Any


def exact_sum(values: list[Any]) -> float:
    """The float nearest to the sum of some floats, or of some integers."""
    if any(map(math.isnan, values)) or (math.inf in values and -math.inf in values):
        return math.nan
    if math.inf in values or -math.inf in values:
        return math.inf if math.inf in values else -math.inf
    try:
        # `fsum` would round each integer first. An exact zero has no sign.
        return (math.fsum(values) if values and isinstance(values[0], float) else float(sum(values))) + 0.0
    except OverflowError:
        # Also raised if only a part of the sum is too large.
        return nearest(sum(map(Fraction, values)))


def nearest(exact: Fraction | int) -> float:
    """The nearest float, with ties to even."""
    try:
        return float(exact)
    except OverflowError:
        return math.inf if exact > 0 else -math.inf
