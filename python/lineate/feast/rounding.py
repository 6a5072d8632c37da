"""How far a result of pandas, which can compute with 32 bits, may be from that of SQL, which has 64.

No share of the result bounds this, since `x - mean` loses its digits near the mean. So each step carries its error.
"""

from __future__ import annotations

import math
from typing import NamedTuple

_RELATIVE_ERROR, _LEAST_FLOAT32 = 2.0**-24, 2.0**-149


class Estimate(NamedTuple):
    """A number, and the most that rounding can have changed it."""

    value: float
    error: float = 0.0

    def rounded(self) -> Estimate:
        """The number after it became a float32."""
        return Estimate(self.value, self.error + (abs(self.value) + self.error) * _RELATIVE_ERROR + _LEAST_FLOAT32)


def combined(left: Estimate, symbol: str, right: Estimate) -> Estimate:
    """The result of `+`, `-`, `*` or `/`. Its error is not finite if a divisor may be zero."""
    left, right = left.rounded(), right.rounded()
    cross_error = abs(left.value) * right.error + abs(right.value) * left.error
    if symbol == "*":
        return Estimate(left.value * right.value, cross_error + left.error * right.error).rounded()
    if symbol == "/":
        least_square = abs(right.value) * (abs(right.value) - right.error)
        if least_square <= 0:
            return Estimate(math.nan, math.inf)
        return Estimate(left.value / right.value, cross_error / least_square).rounded()
    total = left.value + right.value if symbol == "+" else left.value - right.value
    return Estimate(total, left.error + right.error).rounded()
