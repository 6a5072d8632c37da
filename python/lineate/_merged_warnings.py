"""One warning for each kind. Warnings are of one kind if they differ only in names and numbers."""

from __future__ import annotations

import re
from collections.abc import Iterable

_NAME_OR_NUMBER = re.compile(r"`[^`]*`|[\w/]+@v\d+(?: as \w+)?|\b\d(?:[\d,.:TZ-]*[\dZ])?(?: rows?)?")
_CLAUSE_START = re.compile(r"(?=[.:;,] )")
_SHORT_CHARACTERS = 50
"""Several remainders of at most this length share a line."""


def merged_warnings(texts: Iterable[str]) -> list[str]:
    """The first warning of each kind in full, so that filters still match it, followed by how the others begin."""
    by_kind: dict[str, list[str]] = {}
    for text in dict.fromkeys(texts):
        by_kind.setdefault(_NAME_OR_NUMBER.sub("_", text), []).append(text)

    merged = []
    for first, *others in by_kind.values():
        remainders = [_without_common_end(other, first) for other in others]
        if remainders and all(len(one) <= _SHORT_CHARACTERS and ", " not in one for one in remainders):
            remainders = [", ".join(remainders)]
        merged.append("\n  likewise ".join([first, *remainders]))
    return merged


def _without_common_end(text: str, first: str) -> str:
    """A warning without the last clauses that the first one of its kind has, too."""
    clauses, first_clauses = _CLAUSE_START.split(text), _CLAUSE_START.split(first)
    while len(clauses) > 1 and first_clauses and clauses[-1] == first_clauses.pop():
        clauses.pop()
    return "".join(clauses)
