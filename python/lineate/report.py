"""The result of a verification."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from . import _html


@dataclass(frozen=True)
class Finding:
    """A problem."""

    kind: str
    subject: str
    problem: str


@dataclass(frozen=True, repr=False)
class VerifyReport:
    """What was checked and found. It is true if no problem was found; `checks` also counts what was skipped."""

    verified: bool
    checks: dict[str, int]
    """How many items were checked, by the kind of check."""
    findings: list[Finding]
    head: str
    """The state of the ledger, `SIZE:ROOT`. Keep it, and a later verification can prove that nothing before was
    changed."""
    not_compared: int = 0
    """How many training sets or parts could not be compared in full. `checks` says why."""

    @classmethod
    def of(cls, message: Any) -> VerifyReport:
        """The report in a message."""
        checks = {check.name: check.count for check in message.checks}
        findings = [Finding(finding.kind, finding.subject, finding.problem) for finding in message.findings]
        head = f"{message.checkpoint.size}:{message.checkpoint.root.hex()}"
        return cls(message.verified, checks, findings, head, message.not_compared)

    def __bool__(self) -> bool:
        return self.verified

    def _verdict(self) -> str:
        if not self:
            return "NOT verified"
        return "partly verified" if self.not_compared else "verified"

    def __repr__(self) -> str:
        lines = [f"{count:,} {name}" for name, count in self.checks.items()]
        lines += [f"{finding.subject}: {finding.problem}" for finding in self.findings]
        return "\n".join([self._verdict(), *(f"  {line}" for line in lines)])

    def _repr_html_(self) -> str:
        checks = _html.table(["Check", "Items"], [(name, count) for name, count in self.checks.items() if count])
        rows = [[finding.subject, finding.problem] for finding in self.findings]
        findings = _html.table(["What", "Problem"], rows) if rows else ""
        return _html.section(self._verdict().capitalize(), [("ledger", self.head)], checks, findings)
