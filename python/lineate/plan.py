"""What definitions change, and who has to agree to it."""

from __future__ import annotations

import re
import sys
from dataclasses import dataclass, field
from typing import Any

from ._merged_warnings import merged_warnings
from .definitions import duration_text
from .errors import in_python

_MARKS = {1: ("+", "new"), 2: ("~", "changed"), 3: ("=", "unchanged")}
_WARNING = "warning: "
_OF_MEMORY = ("lookups need ", "for `over: all`, they also need ")
_EXPRESSION = re.compile(r"(\w+) \S+ = ")
"""The detail of a service that has the name, the type and the expression of an on-demand feature."""


@dataclass(frozen=True)
class Change:
    """The change of one definition."""

    kind: str
    """`new`, `changed` or `unchanged`."""
    name: str
    """The kind and name with the new version, such as `view weather@v2`."""
    details: list[str]
    consequences: list[str]


@dataclass(frozen=True)
class Plan:
    """What definitions change, or have changed."""

    changes: list[Change]
    applied: bool
    confirmations: list[str]
    """What has to be confirmed: services that answer differently, sources that start anew, rows that are removed."""
    catalog_version: int
    project: str = ""
    """The project of the definitions."""
    _was_printed: bool = field(default=False, init=False, compare=False)

    @classmethod
    def of(cls, message: Any) -> Plan:
        """The plan in a message."""
        changes = [
            Change(
                _MARKS.get(change.kind, ("?", "unknown"))[1],
                f"{change.what} {change.name}",
                [in_python(line) if line.startswith(_WARNING) else line for line in change.details],
                [in_python(consequence) for consequence in change.consequences],
            )
            for change in message.changes
        ]
        confirmations = [_answers(service) for service in message.changed_answers]
        confirmations += [_old_rows(old) for old in message.old_rows]
        return cls(changes, message.applied, confirmations, message.catalog_version, message.project)

    @property
    def warnings(self) -> list[str]:
        """What may be wrong with the definitions, also with unchanged ones. Each begins with the definition's name."""
        lines = ((change.name, line) for change in self.changes for line in change.details)
        return [f"{name}: {line.removeprefix(_WARNING)}" for name, line in lines if line.startswith(_WARNING)]

    def _of_watches(self) -> list[str]:
        """The consequences for monitors and checks, such as a removed gate. Each begins with the definition's name."""
        watches = (change for change in self.changes if change.name.startswith(("monitor ", "check ")))
        return [f"{change.name}: {consequence}" for change in watches for consequence in change.consequences]

    def _as_printed(self) -> Plan:
        """Marks a plan whose text the caller has seen, so that a notebook does not show that text again."""
        object.__setattr__(self, "_was_printed", True)
        return self

    def _has_changes(self) -> bool:
        return any(change.kind != "unchanged" for change in self.changes)

    def _in_project(self) -> str:
        return f" in project {self.project}" if self.project else ""

    def __str__(self) -> str:
        warnings = [_WARNING + warning for warning in merged_warnings(self.warnings)]
        if not self._has_changes():
            notes = [f"{change.name}: {note}" for change in self.changes for note in change.consequences]
            return "\n".join([f"nothing to change{self._in_project()}", *notes, *warnings])

        # What changes comes first. An unchanged definition is only named if something follows for it.
        marks = {word: mark for mark, word in _MARKS.values()}
        lines = [f"project {self.project}"] if self.project else []
        changed = [change for change in self.changes if change.kind != "unchanged"]
        affected = [change for change in self.changes if change.kind == "unchanged" and change.consequences]
        for change in [*changed, *affected]:
            lines.append(f"{marks.get(change.kind, '?')} {change.name}  {change.kind}")
            lines += [f"    {detail}" for detail in _news(change)]
            lines += [f"    -> {consequence}" for consequence in change.consequences]
        return "\n".join([*lines, *warnings, *(f"! {confirmation}" for confirmation in self.confirmations)])

    def __repr__(self) -> str:
        if not self.applied:
            return f"<Plan: nothing applied{self._in_project()}>" if self._was_printed else str(self)
        counts = ", ".join(
            f"{sum(change.kind == word for change in self.changes)} {word}" for _, word in _MARKS.values()
        )
        return f"<Plan: applied{self._in_project()}, {counts}>"


def _news(change: Change) -> list[str]:
    """The details without warnings, memory for windows without events, and expressions that a changed service keeps."""
    details = [detail for detail in change.details if not detail.startswith(_WARNING)]
    if any(": now about 0 events," in detail for detail in details):
        return [detail for detail in details if not detail.startswith(_OF_MEMORY)]
    if change.kind == "new" or not change.name.startswith("service "):
        return details
    # Other details begin with `+ NAME` or `NAME: ` if that feature is added or changed.
    touched = {detail.removeprefix("+ ").partition(": ")[0] for detail in details}
    return [detail for detail in details if not (found := _EXPRESSION.match(detail)) or found[1] in touched]


def _answers(service: Any) -> str:
    names = getattr(service, "from")
    if names.startswith("source:"):
        return f"the source of {names.removeprefix('source:')} starts anew: {'; '.join(service.differences)}"
    names = names if names == service.to else f"{names} -> {service.to}"
    return f"callers of {names} get other answers: {'; '.join(service.differences)}"


def _old_rows(old: Any) -> str:
    import datetime

    kept_for = duration_text(datetime.timedelta(microseconds=old.kept_for_us))
    return f"{old.rows:,} of {old.all:,} rows of {old.view} are older than {kept_for}: they are removed for ever"


def is_confirmed(question: str) -> bool:
    """Asks on the terminal or in a notebook. Without either, nothing is confirmed."""
    if not (sys.stdin and sys.stdin.isatty()) and "ipykernel" not in sys.modules:
        return False
    try:
        return input(f"{question} Type yes to confirm: ").strip() == "yes"
    except (EOFError, NotImplementedError):  # A kernel raises the second if its notebook runs without a person.
        return False
