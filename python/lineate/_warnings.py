"""The notices of a call as a few warnings, one for each cause."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, NamedTuple

from . import _wire
from ._actions import with_actions

_SHORT_CHARACTERS = 50
"""Several remainders of at most this length share a line."""
_MOST_OF_PARTS = 20
_OF_ONE_PART = "in one of several parts: "


class Line(NamedTuple):
    """A warning in the terms of this package."""

    text: str
    code: str = ""
    """Empty for a warning that is only a text."""
    rows: int = 0

    @classmethod
    def of(cls, notice: Any, before: str = "") -> Line:
        """The line of a notice of the server. `before` names what it is about."""
        column = f"column `{notice.column}`: " if notice.column else ""
        return cls(before + column + with_actions(notice.message, notice.actions), notice.code, notice.rows)

    def __str__(self) -> str:
        return self.text + (f" ({self.rows:,} row{'s' if self.rows > 1 else ''})" if self.rows else "")


def by_cause(lines: Iterable[Line]) -> list[Line]:
    """The first line of each cause in full, so that filters still match it, followed by how the others begin.

    Lines have one cause if they have the same code, and end in the same explanation.
    """
    causes: dict[tuple[str, str], list[Line]] = {}
    for line in {str(line): line for line in lines}.values():
        causes.setdefault((line.code, _clauses(line.text)[-1]), []).append(line)

    merged = []
    for first, *others in causes.values():
        remainders = [str(other._replace(text=_without_common_end(other.text, first.text))) for other in others]
        if remainders and all(len(one) <= _SHORT_CHARACTERS and ", " not in one for one in remainders):
            remainders = [", ".join(remainders)]
        merged.append(Line("\n  likewise ".join([str(first), *remainders]), first.code))
    return merged


def advice_of(report: Any) -> list[str]:
    """The `warnings` of a report, in the terms of this package."""
    return [with_actions(warning, report.actions) for warning in report.warnings]


def of_parts(notices: Iterable[Any]) -> list[Any]:
    """The notices of many parts, as a few. Adds up the rows of equal ones. Of those that differ only in their `cause`,
    the first one stays."""
    found: dict[tuple[str, str, str], Any] = {}
    varying = set()
    for notice in notices:
        key = (notice.code, notice.column, notice.message.replace(notice.cause, ""))
        if key not in found:
            found[key] = _wire.Notice()
            found[key].CopyFrom(notice)
        elif found[key].cause == notice.cause:
            found[key].rows += notice.rows
        else:
            varying.add(key)
    for key in varying:
        found[key].message = _OF_ONE_PART + found[key].message

    kept = list(found.values())[:_MOST_OF_PARTS]
    if left_out := len(found) - len(kept):
        kept.append(_wire.Notice(code="notices_left_out", message=f"the parts have {left_out:,} more notices"))
    return kept


def _without_common_end(text: str, first: str) -> str:
    """A text without the last clauses that the first one of its cause has, too."""
    clauses, first_clauses = _clauses(text), _clauses(first)
    while len(clauses) > 1 and first_clauses and clauses[-1] == first_clauses.pop():
        clauses.pop()
    return "".join(clauses)


def _clauses(text: str) -> list[str]:
    """Cuts a text before each punctuation mark that a space follows."""
    starts = [at for at in range(1, len(text) - 1) if text[at] in ".:;," and text[at + 1] == " "]
    return [text[start:end] for start, end in zip([0, *starts], [*starts, len(text)], strict=True)]
