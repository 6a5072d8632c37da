"""Pieces of text for terminals."""

from __future__ import annotations

import unicodedata
from collections.abc import Iterable, Sequence

_HIDDEN = {"Cc", "Cf", "Cs", "Zl", "Zp"}
"""The categories of characters that move the cursor, or change how others are shown."""
_VALUE_CHARACTERS = 60


def line(text: str) -> str:
    """Text on one line, with control characters spelled out."""
    shown = (
        one.encode("unicode_escape").decode() if unicodedata.category(one) in _HIDDEN else one
        for one in " ".join(text.split())
    )
    return "".join(shown)


def cell(value: object) -> str:
    """A value for people. A float has four significant digits, or all of its whole part."""
    if isinstance(value, float):
        return f"{value:,.0f}" if 1e4 <= abs(value) < 1e15 else f"{value:.4g}"
    if isinstance(value, int) and not isinstance(value, bool):
        return f"{value:,}"
    return "" if value is None else line(str(value))


def value(found: object) -> str:
    """A value of the user's data, with all digits of a number, because it may be a key. A long one is cut."""
    return "null" if found is None else shortened(str(found))


def shortened(text: str) -> str:
    """The start of a text, on one line."""
    return line(text[:_VALUE_CHARACTERS]) + ("…" if len(text) > _VALUE_CHARACTERS else "")


def counted(count: int, noun: str) -> str:
    """Such as `1 row` or `2 rows`."""
    return f"{count:,} {noun}{'' if count == 1 else 's'}"


def table(columns: Sequence[str], rows: Iterable[Sequence[object]]) -> str:
    """A table. Columns of numbers are aligned to the right."""
    found = list(rows)
    cells = [list(columns), *([cell(value) for value in row] for row in found)]
    widths = [max(map(len, column)) for column in zip(*cells, strict=True)]
    has_numbers = [any(isinstance(row[place], int | float) for row in found) for place in range(len(columns))]
    aligns = [str.rjust if is_number else str.ljust for is_number in has_numbers]
    return "\n".join(
        "  ".join(align(text, width) for text, width, align in zip(row, widths, aligns, strict=True)).rstrip()
        for row in cells
    )
