"""The report of the leaks of a training set."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any

from . import _html
from ._actions import with_actions


@dataclass(frozen=True)
class LeakFinding:
    """A feature, or the split, that a rule suspects or has shown to leak."""

    feature: str | None
    """Its column in the training set. None for the split."""
    kind: str
    """The rule: `later_time`, `open_period`, `restated`, `missing_refresh`, `tells_label` or `shared_split`."""
    certainty: str
    """`fact` or `suspicion`."""
    view: str | None
    """The alias of the view in which the cause lies."""
    column: str | None
    """The column of that view, or of the labels, that shows the leak."""
    labels: int
    """The number of affected labels. It is an estimate if the rule has read a sample."""
    message: str
    """The cause and its cure. All features with one cause have the same message."""
    why: str | None
    """Why it is accepted, if it is."""


@dataclass(frozen=True, repr=False)
class LeakReport:
    """What `TrainingSet.leaks` has found. It is true if it has no findings, which does not show that nothing leaks."""

    dataset: str
    label: str | None
    """The column with which the features were compared."""
    rows: int
    findings: list[LeakFinding]
    """One for each cause and feature."""
    accepted: list[LeakFinding]
    """The findings that a view or the service accepts."""
    strongest: dict[str, float]
    """The features that tell the label best, with their AUC or rank correlation."""
    not_checked: list[str]
    """What the rules have not decided, or cannot see."""

    @classmethod
    def _of(cls, message: Any) -> LeakReport:
        return cls(
            message.dataset,
            message.label or None,
            message.rows,
            _findings(message.causes, message.actions),
            _findings(message.accepted, message.actions),
            {one.feature: one.strength for one in message.strongest},
            [with_actions(what, message.actions) for what in message.not_checked],
        )

    def __bool__(self) -> bool:
        return not self.findings

    def _verdict(self) -> str:
        causes = len({finding.message for finding in self.findings})
        if not causes:
            return f"no leak found in {self.dataset}"
        return f"{self.dataset} has {causes} finding{'s' * (causes != 1)}"

    def _causes(self) -> list[tuple[str, str, str]]:
        """The state, the rule and the message of each cause."""
        causes = [(one.certainty, one.kind, one.message) for one in self.findings]
        causes += [("accepted", one.kind, f"{one.message} Reason: {one.why}") for one in self.accepted]
        return list(dict.fromkeys(causes))

    def _strongest(self) -> str:
        return ", ".join(f"{feature} {strength:.2f}" for feature, strength in self.strongest.items())

    def __repr__(self) -> str:
        lines = [f"{state} ({kind}): {message}" for state, kind, message in self._causes()]
        lines += [f"strongest: {self._strongest()}"] if self.strongest else []
        lines += [f"not checked: {what}" for what in self.not_checked]
        return "\n  ".join([self._verdict(), *lines])

    def _repr_html_(self) -> str:
        facts = [("rows", f"{self.rows:,}")]
        facts += [("label", self.label)] if self.label else []
        facts += [("strongest", self._strongest())] if self.strongest else []
        causes = _html.table(["Finding", "Rule", "Cause"], self._causes()) if self._causes() else ""
        not_checked = _html.table(["Not checked"], [[what] for what in self.not_checked])
        return _html.section(self._verdict(), facts, causes, not_checked)


def _findings(causes: Iterable[Any], actions: Iterable[Any]) -> list[LeakFinding]:
    return [
        LeakFinding(
            finding.feature or None,
            cause.kind,
            cause.certainty,
            cause.view or None,
            finding.column or None,
            finding.labels,
            with_actions(cause.message, actions),
            finding.why or None,
        )
        for cause in causes
        for finding in cause.findings
    ]
