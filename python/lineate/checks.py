"""The results of checks, monitors and gates."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from dataclasses import dataclass, field
from html import escape
from typing import Any

from . import _html, _text, _wire
from ._actions import with_actions
from ._client import Client, warn
from ._progress import Progress
from ._times import Time, from_us
from .errors import GateError, LineateError

PASSED = "passed"
_STATES = ("failed", "unknown", PASSED)
_SHOWN_SKEW = 10
_COLUMNS = ("about", "state", "statistic", "value", "limit", "detail")


@dataclass(frozen=True)
class CheckFinding:
    """The outcome of a part of a check, such as a column of a monitor or a slice of a gate."""

    column: str
    """What it is about: a column, a slice, or something else in parentheses, such as `(age)`."""
    state: str
    """`passed`, `failed`, or `unknown` if it cannot be computed."""
    statistic: str | None
    """What `value` is, such as `distance`."""
    value: float | None
    limit: float | None
    window: Time | None
    """The start of the window in which it was measured."""
    detail: str
    _is_uncompared: bool = field(default=False, repr=False, compare=False)


@dataclass(frozen=True, repr=False)
class CheckResult:
    """The result of a check, a monitor or a gate. It is true if it has passed."""

    project: str
    check: str
    """`NAME`, `view:NAME` for `fresh`, `source:VIEW`, `model:NAME@ALIAS` or `gate:NAME@ALIAS`."""
    state: str
    """`passed`, `failed`, or `unknown` if it cannot be computed."""
    statistic: str | None
    value: float | None
    limit: float | None
    window: Time | None
    detail: str
    findings: list[CheckFinding]
    models: list[str]
    """The versions with an alias that depend on it, such as `churn@v3`."""
    query: str | None
    """A query that finds the rows."""
    checked_at: Time | None
    since: Time | None
    """Since when it has had this state, if it is recorded."""
    record: str
    """The record of its definition, or of the report of a gate."""

    def __bool__(self) -> bool:
        return self.state == PASSED

    def __repr__(self) -> str:
        return _text.line(f"<CheckResult {self.check}: {': '.join(filter(None, [self.state, _detail(self)]))}>")

    def __str__(self) -> str:
        return repr(CheckReport([self]))

    def _repr_html_(self) -> str:
        return _result_html(self, self.check, is_open=True)


@dataclass(frozen=True, repr=False)
class CheckReport:
    """The results of some checks. It is true if all have passed."""

    results: list[CheckResult]

    @property
    def passed(self) -> bool:
        """Whether none has failed or is unknown."""
        return all(self.results)

    def __bool__(self) -> bool:
        return self.passed

    def __repr__(self) -> str:
        lines = []
        for result in self.results:
            lines.append(_text.line(f"{result.state}: {self._name(result)}: {_detail(result)}").removesuffix(":"))
            if not result:
                bad = [_row(finding) for finding in result.findings if finding.state != PASSED]
                more = _text.table(_COLUMNS, bad).splitlines() if bad else []
                more += [_text.line(f"{name}: {value}") for name, value in _advice(result)]
                lines += [f"  {line}" for line in more]
            else:
                lines += [f"  {one.statistic} {one.value:.4g}" for one in result.findings if _is_metric(one)]
            # Without `max_skew`, these pass.
            skewed = [one for one in result.findings if one.statistic == "skew" and one.state == PASSED and one.value]
            lines += [f"  {_text.line(f'{one.column}: {one.detail}')}" for one in skewed[:_SHOWN_SKEW]]
        return "\n".join([*lines, self._counts()])

    def _repr_html_(self) -> str:
        parts = [_result_html(result, self._name(result), is_open=not result) for result in self.results]
        return f"<div><p><b>{self._counts()}</b></p>{''.join(parts)}</div>"

    def _name(self, result: CheckResult) -> str:
        has_several = any(other.project != result.project for other in self.results)
        return f"{result.check} of {result.project}" if has_several else result.check

    def _counts(self) -> str:
        states = [result.state for result in self.results]
        counts = ", ".join(f"{states.count(state)} {state}" for state in _STATES if state in states)
        return counts or "no checks are defined"


def run(client: Client, node: str | None, at_us: int | None, on_progress: Progress | None = None) -> CheckReport:
    """Runs the checks about a node, or all of them."""
    request = _wire.RunChecksRequest(at_us=at_us)
    if node is None:
        request.project = client.project or ""
    elif node.startswith("source:"):
        request.node = f"source:{client.reference(node.removeprefix('source:'))}"
    else:
        request.node = client.node(node if ":" in node else f"check:{node}")
    report = client.connection.follow_again("Checks.Run", request, on_progress)
    return CheckReport([result_of(message) for message in report.results])


@contextlib.contextmanager
def reporting_gate(client: Client, model: str, alias: str) -> Iterator[None]:
    """Adds the report of the gate to its refusal."""
    try:
        yield
    except GateError as refusal:
        # The refusal says enough by itself.
        with contextlib.suppress(LineateError):
            results = run(client, f"model:{model}", None).results
            own = [result for result in results if result.check.endswith(f"@{alias}")]
            refusal.report = CheckReport(own) if own else None
        raise


def promote(client: Client, model: str, alias: str, despite: str | None) -> None:
    """Promotes a version, and warns if it was made from withdrawn rows, or may have been."""
    with reporting_gate(client, model, alias):
        moved = client.change("Models.Promote", _wire.PromoteModelRequest(model=model, alias=alias, despite=despite))
    if moved.lacks_inputs:
        warn((), [f"{moved.model} records no inputs, so withdrawn rows cannot be ruled out"])
        return
    try:
        mark = client.connection.read("Lineage.Show", _wire.ShowNodeRequest(node=moved.model_record)).withdrawal
    except LineateError as error:
        # The alias has moved, so the promotion must not seem to have failed.
        warn((), [f"cannot tell whether {moved.model} was made from withdrawn rows: {error}"])
    else:
        warn((), [f"{moved.model} was {mark}"] if mark else [])


def approve(client: Client, node: str, alias: str | None, note: str) -> str:
    """Records an approval, and returns the id of its record."""
    if alias is None:
        given = client.change("Lineage.Approve", _wire.ApproveRequest(node=client.node(node), note=note))
    else:
        request = _wire.ApproveForRequest(node=client.node(node), alias=alias, note=note)
        given = client.change("Approvals.Approve", request)
    warn((), [given.warning] if given.warning else [])
    return str(given.record)


def result_of(message: Any) -> CheckResult:
    """The result in a message."""
    return CheckResult(
        project=message.project,
        check=message.check,
        **_outcome(message.summary, message.actions),
        findings=[
            CheckFinding(finding.column, **_outcome(finding, message.actions), _is_uncompared=finding.is_uncompared)
            for finding in message.findings
        ],
        models=list(message.models),
        query=message.query or None,
        checked_at=_time(message, "checked_at_us"),
        since=_time(message, "since_us"),
        record=message.record,
    )


def _outcome(finding: Any, actions: Any) -> dict[str, Any]:
    numbers = {name: getattr(finding, name) if finding.HasField(name) else None for name in ("value", "limit")}
    detail = with_actions(finding.detail, actions)
    texts = {"state": finding.state, "statistic": finding.statistic or None, "detail": detail}
    return numbers | texts | {"window": _time(finding, "window_us")}


def _time(message: Any, name: str) -> Time | None:
    return from_us(getattr(message, name)) if message.HasField(name) else None


def _is_metric(finding: CheckFinding) -> bool:
    """Whether it is about a condition of `expect`. These name their findings, as in `(auc >= 0.7)`."""
    return finding.value is not None and finding.column.startswith(f"({finding.statistic} ")


def _detail(result: CheckResult) -> str:
    """What there is to say after the state."""
    return result.detail.removeprefix(f"{result.state}: ")


def _result_html(result: CheckResult, name: str, *, is_open: bool) -> str:
    rows = [[_text.cell(value) for value in _row(finding)] for finding in result.findings]
    table = _html.table([column.capitalize() for column in _COLUMNS], rows) if rows else ""
    advice = "".join(f"<p>{what}: <code>{escape(value)}</code></p>" for what, value in _advice(result))
    title = f"<b>{escape(result.state)}</b> {escape(name)}: {escape(_detail(result))}"
    return f"<details{' open' if is_open else ''}><summary>{title}</summary>{table}{advice}</details>"


def _row(finding: CheckFinding) -> list[object]:
    return [finding.column, finding.state, finding.statistic, finding.value, finding.limit, finding.detail]


def _advice(result: CheckResult) -> list[tuple[str, str]]:
    """What to look at."""
    facts = [("models", ", ".join(result.models)), ("rows", result.query)]
    return [(name, value) for name, value in facts if value]
