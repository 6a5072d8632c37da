"""How far a result of pandas, which can compute with 32 bits, may be from that of SQL, which has 64.

No share of the result bounds this, since `x - mean` loses its digits near the mean. So each step carries its error.
"""

from __future__ import annotations

import math
from typing import NamedTuple

_LEAST_FLOAT32 = 2.0**-149


class Estimate(NamedTuple):
    """A number, and the most that rounding can have changed it."""

    value: float
    error: float = 0.0
    bits: int = 0
    """32 for a float32, and 64 for any other column. A constant has 0, because it takes those of the other operand."""

    def rounded(self, bits: int) -> Estimate:
        """The number after it became a float of so many bits."""
        size = abs(self.value) + self.error
        if bits == 32:
            return Estimate(self.value, self.error + size * 2.0**-24 + _LEAST_FLOAT32, bits)
        # Both systems round to 64 bits, and equal numbers stay equal.
        return Estimate(self.value, self.error and self.error + 2 * size * 2.0**-53, bits)


def combined(left: Estimate, symbol: str, right: Estimate) -> Estimate:
    """The result of `+`, `-`, `*` or `/`. Its error is not finite if a divisor may be zero."""
    bits = max(left.bits, right.bits)
    left, right = left.rounded(bits), right.rounded(bits)
    cross_error = abs(left.value) * right.error + abs(right.value) * left.error
    if symbol == "*":
        return Estimate(left.value * right.value, cross_error + left.error * right.error).rounded(bits)
    if symbol == "/":
        least_square = abs(right.value) * (abs(right.value) - right.error)
        if least_square <= 0:
            return Estimate(math.nan, math.inf)
        return Estimate(left.value / right.value, cross_error / least_square).rounded(bits)
    total = left.value + right.value if symbol == "+" else left.value - right.value
    return Estimate(total, left.error + right.error).rounded(bits)
