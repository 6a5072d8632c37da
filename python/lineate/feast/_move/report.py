"""The results of a comparison. They have counts, names, times and the largest differences.

Only error messages can have keys or values.
"""

from __future__ import annotations

import contextlib
import traceback
from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from typing import Any

from ...errors import InvalidError, UnavailableError

KINDS = {
    "failed": "an error ended the copy or the comparison",
    "different": "the systems disagree",
    "left-out": "it was not converted",
    "not-compared": "there were no values to compare",
    "only-online": "Feast serves a pushed row that no source has",
    "not-materialized": "Lineate serves a row that Feast's online store does not have yet",
    "expired": "Feast serves a row that is older than the TTL, and Lineate serves null",
    "tie": "rows have the same key and times, but other values",
    "rounded": "the numbers differ only as 32 bits and 64 do",
}
"""All results but `equal` and `null`, the worst first."""
_ONLY_BY_NAME = ("failed", "different")
_CHECKS = ("definition", "rows", "historical", "online")


@dataclass
class Tally:
    """The results of one check of a view or service."""

    counts: Counter[str] = field(default_factory=Counter)
    details: Counter[str] = field(default_factory=Counter)
    largest_differences: dict[str, float] = field(default_factory=dict)
    """For those details that are about `different` or `rounded` numbers."""

    def add(self, kind: str, detail: str = "", count: int = 1, difference: float = 0.0) -> None:
        """Counts a result. The detail is a column or a reason."""
        self.counts[kind] += count
        if kind in KINDS:
            named = f"{kind}: {detail or KINDS[kind]}"
            self.details[named] += count
            if kind in ("different", "rounded") and difference > self.largest_differences.get(named, 0.0):
                self.largest_differences[named] = difference

    @contextlib.contextmanager
    def attempt(self) -> Iterator[None]:
        """Counts an error, so that the other views are still moved."""
        try:
            yield
        except UnavailableError:
            raise  # Each further check would wait for the server, too.
        except Exception as error:  # Each store of Feast has its own errors.
            modules = (frame.f_globals.get("__name__", "") for frame, _ in traceback.walk_tb(error.__traceback__))
            where = " in Feast" if any(module.startswith("feast.") for module in modules) else ""
            self.add("failed", f"{type(error).__name__}{where}: {error}")

    def __str__(self) -> str:
        kinds = [kind for kind in ("equal", *KINDS) if self.counts[kind]]
        uncounted = ("failed", "left-out", "not-compared")
        return ", ".join(kind if kind in uncounted else f"{self.counts[kind]:,} {kind}" for kind in kinds) or "-"


@dataclass
class Subject:
    """A view, a service, or something that was left out."""

    kind: str
    name: str
    checks: dict[str, Tally] = field(default_factory=lambda: {check: Tally() for check in _CHECKS})
    ranges: list[dict[str, Any]] = field(default_factory=list)
    facts: Counter[str] = field(default_factory=Counter)
    """Counts that are no differences."""


class Report:
    """All results, and which of them the user accepts."""

    def __init__(self, accepted: Iterable[str]) -> None:
        self.subjects: list[Subject] = []
        self.accepted: list[str] = []
        for one in (one for text in accepted for one in text.split(",")):
            words, colon, name = one.strip().partition(":")
            kind = words.replace(" ", "-")
            if kind not in KINDS:
                raise InvalidError(f"`{kind}` is no result; `--accept` takes {', '.join(KINDS)}")
            if kind in _ONLY_BY_NAME and not name:
                raise InvalidError(f"`{kind}` is only accepted for one view or service; write `--accept {kind}:NAME`")
            self.accepted.append(f"{kind}{colon}{name}")

    def subject(self, kind: str, name: str) -> Subject:
        """Adds a line."""
        self.subjects.append(Subject(kind, name))
        return self.subjects[-1]

    def unaccepted(self) -> list[str]:
        """What fails the comparison, as `KIND:NAME`."""
        found = {(kind, one.name) for one in self.subjects for tally in one.checks.values() for kind in tally.counts}
        named = {f"{kind}:{name}" for kind, name in found if kind in KINDS and kind not in self.accepted}
        return sorted(named - set(self.accepted))

    def totals(self) -> Counter[str]:
        """The counts of all subjects."""
        found: Counter[str] = Counter()
        for one in self.subjects:
            found.update(one.facts)
            for check, tally in one.checks.items():
                found.update({f"{check}_{kind.replace('-', '_')}": count for kind, count in tally.counts.items()})
        return found

    def document(self) -> dict[str, Any]:
        """The report as JSON."""
        results = [
            vars(one) | {"checks": {check: vars(tally) for check, tally in one.checks.items()}} for one in self.subjects
        ]
        unaccepted = self.unaccepted()
        return {"passed": not unaccepted, "unaccepted": unaccepted, "totals": self.totals(), "results": results}

    def lines(self) -> Iterator[str]:
        """A table, and the reasons for what is not equal."""
        rows = [["NAME", *map(str.upper, _CHECKS[1:])]]
        compared = [one for one in self.subjects if not one.checks["definition"].counts["left-out"]]
        rows += [[one.name, *(str(one.checks[check]) for check in _CHECKS[1:])] for one in compared]
        widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
        for row in rows:
            yield "  " + "   ".join(map(str.ljust, row, widths)).rstrip()
        yield ""
        for one in self.subjects:
            for check, tally in one.checks.items():
                for detail in tally.details:
                    if detail.startswith(("failed", "different", "left-out", "not-compared", "rounded")):
                        largest = tally.largest_differences.get(detail)
                        size = f" (the largest difference of numbers is {largest:.3g})" if largest else ""
                        yield f"{one.kind} {one.name}, {check}: {detail}{size}"
        for kind, meaning in KINDS.items():
            if names := [one.partition(":")[2] for one in self.unaccepted() if one.startswith(f"{kind}:")]:
                yield f"{kind}: {meaning}; to allow it, add `--accept {kind}:{names[0] if len(names) == 1 else 'NAME'}`"
