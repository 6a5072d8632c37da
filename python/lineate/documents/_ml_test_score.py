"""The ML Test Score (Breck and others, 2017): the least of four sums, over seven tests each."""

from __future__ import annotations

import datetime
import re
from collections.abc import Iterator

from ..checks import PASSED, CheckFinding
from ._document import Document, Section
from ._facts import Facts, Watched, shown_time

_RECENT = datetime.timedelta(days=7)
_NOTE = re.compile(r"\s*mlts\s+(data|model|infra|monitor)(?:structure|ing)?-([1-7])\s*:", re.IGNORECASE)
_AREAS = {"data": "Data", "model": "Model", "infra": "Infrastructure", "monitor": "Monitoring"}
_TESTS = {
    "data": (
        "Expectations of the features are written down and checked",
        "Each feature helps",
        "Each feature is worth its cost",
        "The features follow the policies that apply to them",
        "Personal data is protected along the pipeline",
        "Adding a feature takes little time",
        "The code that computes features has tests",
    ),
    "model": (
        "The specification of the model is reviewed and versioned",
        "Offline metrics move with the effect in production",
        "The hyperparameters were tuned",
        "It is known what an old model costs",
        "It beats a simpler model",
        "It is good enough in each slice that matters",
        "It was examined for fairness between groups of people",
    ),
    "infra": (
        "Training can be repeated with the same result",
        "The code of the model has unit tests",
        "The pipeline is tested from end to end",
        "A version is judged before it is served",
        "One prediction can be followed step by step",
        "A version first gets a small share of the requests",
        "Going back to an earlier version is quick and safe",
    ),
    "monitor": (
        "A change of what the model depends on is announced",
        "Served inputs meet their expectations",
        "Features are the same in training and in serving",
        "The model is not too old",
        "Its outputs are finite",
        "Its speed and its use of memory have not become worse",
        "Its quality on served requests has not become worse",
    ),
}

_Passed = tuple[str, str, Watched]
"""A test, what has passed for it, and the result that says so."""


def write(facts: Facts) -> Document:
    """Scores each test."""
    now = datetime.datetime.now(datetime.UTC)
    earned: dict[str, tuple[float, str, str]] = {}
    for approval in facts.approvals:
        if found := _NOTE.match(approval.note):
            who = approval.statement(shown_time(approval.time))
            statement = f"{who}: {approval.note[found.end() :]}"
            earned[f"{found[1].lower()}-{found[2]}"] = (0.5, statement, f"record {approval.record}")
    for test, statement, watched in _passed(facts, now - _RECENT):
        earned[test] = (1, statement, watched.source)
    sums, sections = {}, []
    for area, heading in _AREAS.items():
        tests = {f"{area}-{number}": text for number, text in enumerate(_TESTS[area], 1)}
        scored = {test: earned.get(test, (0, "", "")) for test in tests}
        rows = [[test, tests[test], f"{points:g}", *evidence] for test, (points, *evidence) in scored.items()]
        sums[heading] = sum(points for points, _, _ in scored.values())
        columns = ["Test", "What it asks", "Points", "Evidence", "Record or result"]
        sections.append(Section(f"{heading}: {sums[heading]:g} of 7", columns, rows))
    score = float(min(sums.values()))
    listed = ", ".join(f"{heading} {points:g}" for heading, points in sums.items())
    notes = [
        f"The score is {score:g}, the least of four sums: {listed}.",
        "The rubric is that of Breck, Cai, Nielsen, Salib and Sculley (2017). A check that has passed in the last "
        f"{_RECENT.days} days, at its last run, earns a point for data-1, model-6, infra-4, monitor-1 to "
        "monitor-5 or monitor-7. A test "
        "without one earns half a point if a person has done it, and approves the version, or one of its training "
        f'sets, services or views: lineate approve model:{facts.name} --note "mlts data-2: what was done".',
        f"Written at {shown_time(now)} about record {facts.model.record}. {facts.ledger}",
    ]
    return Document(f"ML Test Score of {facts.name}", notes, sections, score)


def _passed(facts: Facts, since: datetime.datetime) -> Iterator[_Passed]:
    def is_recent(watched: Watched) -> bool:
        return watched.result.checked_at is not None and watched.result.checked_at >= since

    for watched in filter(is_recent, facts.checks):
        result = watched.result
        if facts.version not in result.models:
            continue
        if result.check.startswith("model:"):
            yield from _of_monitor(watched)
        elif result and ":" not in result.check:
            yield "data-1", f"A check of its data has passed: {'; '.join(watched.definition)}", watched
    # A version that overruled a gate is `current` now, and would be compared with itself.
    overruled = {watched.result.check for watched in facts.reports if not watched.result}
    is_judged_first = _is_judged_first(facts)
    for watched in (*facts.trials, *filter(is_recent, facts.reports)):
        if watched.result and watched.result.check not in overruled:
            if is_judged_first:
                yield "infra-4", f"It has passed the gate of {watched.alias}: {watched.result.detail}", watched
            if slices := {finding.column for finding in watched.result.findings if _is_column(finding)}:
                yield "model-6", f"The expectations of the gate hold in slices such as {min(slices)}", watched


def _is_judged_first(facts: Facts) -> bool:
    """Whether it has had no alias yet, or passed a gate and got no gated alias in another way."""
    passed = {watched.alias for watched in facts.reports if watched.result}
    others = {watched.alias for watched in (*facts.trials, *facts.reports)} - passed
    return not facts.had_alias() or (bool(passed) and not any(map(facts.had_alias, others)))


def _of_monitor(watched: Watched) -> Iterator[_Passed]:
    """Each part of a monitor counts by itself."""
    skew = [one for one in watched.result.findings if one.statistic == "skew"]
    findings = [one for one in watched.result.findings if one.statistic != "skew"]
    if watched.result:
        yield (
            "monitor-1",
            "The monitor has passed, so no feature that it watches has another definition than in training",
            watched,
        )
    columns = [one for one in findings if _is_column(one) and not one._is_uncompared]
    quality = [finding for finding in findings if re.fullmatch(r"\(\w+ [<>]=? .*\)", finding.column)]
    parts = {
        "monitor-2": (columns, "No watched feature is too often missing or out of range in two windows in a row"),
        "monitor-3": (columns, "No watched feature is too far from the training set in two windows in a row"),
        "monitor-4": ([one for one in findings if one.column == "(age)"], "The version is within its max_age"),
        "monitor-5": ([one for one in findings if one.column == "(outputs)"], "No output is null, NaN or infinite"),
        "monitor-7": (quality, f"With late labels, these hold: {', '.join(one.column[1:-1] for one in quality)}"),
    }
    # Skew without a limit passes, but contradicts that training and serving compute the same values.
    if any(one.state != PASSED or (one.value and one.limit is None) for one in skew):
        del parts["monitor-3"]
    for test, (own, statement) in parts.items():
        if own and all(finding.state == PASSED for finding in own):
            yield test, statement, watched


def _is_column(finding: CheckFinding) -> bool:
    """Whether it is about a feature or a slice."""
    return not finding.column.startswith("(")
