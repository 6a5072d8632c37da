"""Sums with a half-life h, in which an event at time t weighs `2^(-(T - t)/h)` at time T.

With `t = q·h + r`, the term of a value x is `round(x · exp2(r/h)) · 2^q`. With `T = Q·h + R`, the result is
`round(sum · 2^-Q) · exp2(-R/h)`, where the sum is exact.
"""

import decimal
import functools
import itertools
import math
import sys
from fractions import Fraction
from typing import Any

from .exact import exact_sum, nearest

LAST_PLACES = 5
"""The accepted error, in units of 2^-52 of the sum of the weighted magnitudes."""
_LN_2 = 0.6931471805599453
_COEFFICIENTS = list(itertools.accumulate(range(1, 18), lambda last, n: last * _LN_2 / n, initial=1.0))


def decayed(events: list[tuple[int, Any]], time_us: int, half_life_us: int) -> float:
    """The decayed sum of some event times and values, in every bit. Asserts that it is close to the true one."""
    whole, rest_us = divmod(time_us, half_life_us)
    products = [float(value) * exp2(event_us % half_life_us / half_life_us) for event_us, value in events]
    if not all(map(math.isfinite, products)):
        return exact_sum([product for product in products if not math.isfinite(product)])
    scales = [Fraction(2) ** (event_us // half_life_us - whole) for event_us, _ in events]
    total = sum(Fraction(product) * scale for product, scale in zip(products, scales, strict=True))
    result = nearest(total) * exp2(-rest_us / half_life_us)
    assert is_close(result, events, time_us, half_life_us), f"{result} is not the decayed sum of {events} at {time_us}"
    return result


def exp2(y: float) -> float:
    """`2^y` from -1 to 1, by 18 terms of its series. The order of the operations is part of the contract."""
    result = 0.0
    for coefficient in reversed(_COEFFICIENTS):
        result = result * y + coefficient
    return result


def is_close(result: float, events: list[tuple[int, Any]], time_us: int, half_life_us: int) -> bool:
    """Whether a result is within `LAST_PLACES` of the mathematical value of finite events, or has overflowed."""
    with decimal.localcontext(decimal.Context(prec=60, Emin=decimal.MIN_EMIN, Emax=decimal.MAX_EMAX)):
        at_time = _growth(time_us, half_life_us)
        terms = [decimal.Decimal(value) * _growth(event_us, half_life_us) / at_time for event_us, value in events]
        # Values of both signs can cancel, and their errors do not. Subnormal floats have fewer digits.
        magnitude = sum(max(abs(term), decimal.Decimal(sys.float_info.min)) for term in terms)
        if math.isinf(result):
            return 2 * magnitude > sys.float_info.max
        return abs(decimal.Decimal(result) - sum(terms)) * 2**52 <= LAST_PLACES * magnitude


@functools.cache
def _growth(time_us: int, half_life_us: int) -> decimal.Decimal:
    """`2^(t/h)`."""
    return decimal.Decimal(2) ** (decimal.Decimal(time_us) / half_life_us)
