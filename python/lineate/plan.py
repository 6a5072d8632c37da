"""What definitions change, and who has to agree to it."""

from __future__ import annotations

import sys
from dataclasses import dataclass, field
from typing import Any

from . import _wire
from ._actions import with_actions
from ._warnings import Line, by_cause
from .definitions import duration_text

_MARKS = {1: ("+", "new"), 2: ("~", "changed"), 3: ("=", "unchanged")}


@dataclass(frozen=True)
class Change:
    """The change of one definition."""

    kind: str
    """`new`, `changed` or `unchanged`."""
    name: str
    """The kind and name with the new version, such as `view weather@v2`."""
    details: list[str]
    consequences: list[str]
    _news: tuple[str, ...] = field(default=(), repr=False, compare=False)
    """The details that are worth showing, without the warnings."""
    _warnings: tuple[Line, ...] = field(default=(), repr=False, compare=False)
    _lacks_rows: bool = field(default=False, repr=False, compare=False)
    """Whether a view lacks rows of its previous version. After a change of the time to live, it has them all."""

    @classmethod
    def _of(cls, message: Any) -> Change:
        name = f"{message.what} {message.name}"
        warnings = [notice for notice in message.notices if notice.severity == _wire.Notice.SEVERITY_WARNING]
        notes = [Line.of(notice).text for notice in message.notices if notice not in warnings]
        advice = [action for notice in message.notices for action in notice.actions]
        return cls(
            _MARKS.get(message.kind, ("?", "unknown"))[1],
            name,
            [with_actions(detail, advice) for detail in message.details],
            [with_actions(consequence, message.actions) for consequence in message.consequences],
            (*message.news, *notes),
            tuple(Line.of(notice, before=f"{name}: ") for notice in warnings),
            message.lacks_rows,
        )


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
    upgrades: list[str] = field(default_factory=list)
    """What is only applied with `upgrade=True`: upgrades that copy rows, or can change a lookup."""
    _was_printed: bool = field(default=False, init=False, compare=False)

    @classmethod
    def of(cls, message: Any) -> Plan:
        """The plan in a message."""
        changes = [Change._of(change) for change in message.changes]
        confirmations = [_answers(service) for service in message.changed_answers]
        confirmations += [_old_rows(old) for old in message.old_rows]
        upgrades = list(message.upgrades)
        return cls(changes, message.applied, confirmations, message.catalog_version, message.project, upgrades)

    @property
    def warnings(self) -> list[str]:
        """What may be wrong with the definitions, also with unchanged ones. Each begins with the definition's name."""
        return [warning.text for change in self.changes for warning in change._warnings]

    def _warnings_by_cause(self) -> list[str]:
        return [line.text for line in by_cause(warning for change in self.changes for warning in change._warnings)]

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
        warnings = [f"warning: {warning}" for warning in self._warnings_by_cause()]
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
            lines += [f"    {detail}" for detail in change._news]
            lines += [f"    -> {consequence}" for consequence in change.consequences]
        consents = [*(f"needs upgrade=True: {upgrade}" for upgrade in self.upgrades), *self.confirmations]
        return "\n".join([*lines, *warnings, *(f"! {consent}" for consent in consents)])

    def __repr__(self) -> str:
        if not self.applied:
            return f"<Plan: nothing applied{self._in_project()}>" if self._was_printed else str(self)
        counts = ", ".join(
            f"{sum(change.kind == word for change in self.changes)} {word}" for _, word in _MARKS.values()
        )
        return f"<Plan: applied{self._in_project()}, {counts}>"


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
