"""A draft of the technical documentation that Annex IV of Regulation (EU) 2024/1689 lists, with its nine points."""

from __future__ import annotations

import datetime
from collections.abc import Iterable, Iterator, Mapping

from .. import _text
from ._document import Document, Section
from ._facts import Facts, Watched, shown_time

_Statement = tuple[str, str]
"""What is said, and the record or result that says so."""

_POINTS = {
    "1. General description": (
        "What the system is meant for, and who provides it.",
        "The hardware and other software that it needs or works with, and what its updates require.",
        "The forms in which it is supplied, pictures of a product that contains it, its user interface, and the "
        "instructions for deployers.",
    ),
    "2. Elements and development": (
        "How it was developed, its design and architecture with their reasons, and the computing resources used.",
        "Where the data comes from, and how it was selected, labelled and cleaned.",
        "The assessment of human oversight, changes that are planned in advance, and cybersecurity.",
        "How it was tested for robustness and for discrimination, and the dated and signed test reports.",
    ),
    "3. Monitoring, functioning and control": (
        "What it can and cannot do, and the accuracy to expect for the people whom it is meant for.",
        "Unintended outcomes that can be foreseen, and what could endanger health, safety or fundamental rights.",
        "How people oversee it and interpret its outputs, and what its inputs must be like.",
    ),
    "4. Choice of the metrics": ("Why these metrics suit this system.",),
    "5. Risk management": ("The system for managing risks that Article 9 asks for.",),
    "6. Changes during the lifecycle": ("Why these changes were made, and changes outside of the store.",),
    "7. Standards": ("The harmonised standards that were applied, or how the requirements are met without them.",),
    "8. EU declaration of conformity": ("A copy of the declaration under Article 47. Only the provider can make it.",),
    "9. Monitoring after it is placed on the market": (
        "The plan that Article 72 asks for, with who acts on an alert, and how.",
    ),
}
"""The points, and what people must write for each."""


def write(facts: Facts) -> Document:
    """Fills in what the records say."""
    filled = {1: _versions, 2: _development, 3: _groups, 6: _changes, 9: _monitors}
    sections = []
    for number, (heading, for_people) in enumerate(_POINTS.items(), 1):
        rows = list(dict.fromkeys(filled[number](facts))) if number in filled else []
        notes = ["The store has no record or result for this point."] if number in filled and not rows else []
        sections.append(Section(heading, ["Statement", "Record or result"], rows, notes, for_people))
    notes = [
        "This is a draft along the nine points of Annex IV of Regulation (EU) 2024/1689, the AI Act. It is incomplete, "
        "and makes no claim of conformity. The tables repeat what the store has recorded about one model, and the "
        "marked parts are for people to write. Work from the official text, which asks for more than these hints.",
        f"Written at {shown_time(datetime.datetime.now(datetime.UTC))}. {facts.ledger}",
    ]
    if left_out := facts.shown.detail.related_left_out + facts.shown.detail.moves_left_out:
        notes.append(f"{left_out:,} related records were too many to read, and are left out.")
    if not facts.sources.is_complete:
        notes.append("Its lineage is too large to read, so views and training sets may be missing.")
    return Document(f"Draft of the technical documentation of {facts.name}", notes, sections)


def _versions(facts: Facts) -> Iterator[_Statement]:
    model, own = facts.model, _record(facts.model.record)
    yield f"The model is {facts.name}, registered at {shown_time(model.commit_time_us)}.", own
    for earlier in [one for one in facts.versions if one.version < model.version][-1:]:
        yield f"It follows {earlier.name}@v{earlier.version}.", _record(earlier.record)
    for move in {move.alias: move for move in facts.shown.detail.moves if move.alias in model.aliases}.values():
        yield f"It has had the alias {move.alias} since {shown_time(move.commit_time_us)}.", _record(move.record)
    for file in model.files:
        yield f"Its file {file.path} has {file.bytes:,} bytes and the SHA-256 hash {file.sha256}.", own
    for service in facts.services:
        columns = ", ".join(f"{feature.column} ({feature.type})" for feature in service.features)
        yield f"It was trained with the service {service.name}@v{service.version}: {columns}.", _record(service.record)
    if environment := facts.shown.environment():
        yield f"Its training ran with: {', '.join(environment[0].splitlines())}", _record(environment[1])


def _development(facts: Facts) -> Iterator[_Statement]:
    model, run = facts.model, _record(facts.model.run)
    if model.code:
        yield f"The revision of the training code is {model.code}.", run
    if model.parameters:
        yield f"The parameters of the training are: {_pairs(model.parameters)}.", run
    for (title, role), record in {(title, role): record for title, role, record in facts.shown.inputs()}.items():
        yield f"The training run used {title} in the role {role}.", _record(record)
    if facts.shown.detail.withdrawal:
        yield f"It is marked: {facts.shown.detail.withdrawal}.", _record(model.record)
    yield from _data(facts)
    if model.metrics:
        stated = f"The trainer has stated these metrics, which the store did not compute: {_pairs(model.metrics)}."
        yield stated, _record(model.record)
    for one in model.evaluations:
        rows = f"the part {one.split} of {one.test}" if one.split else one.test
        ranked = f", ranked within each {one.group}" if one.group else ""
        tested = f"At {shown_time(one.commit_time_us)}, the store compared its outputs with {one.label} of {rows}"
        yield f"{tested}{ranked}: {_pairs(one.metrics)}.", _record(one.record)
    for watched in facts.reports:
        despite = f" It was promoted all the same, because: {watched.despite}" if watched.despite else ""
        yield f"{_outcome(watched)}{despite}", watched.source
    for alias in sorted({one.alias for one in facts.trials} - {one.alias for one in facts.reports}):
        own = (move for move in facts.shown.detail.moves if (move.alias, move.to) == (alias, f"model:{facts.name}"))
        if move := next(own, None):
            yield f"It got the alias {alias} without a gate, which was defined later.", _record(move.record)
    for approval in facts.approvals:
        who = approval.statement(shown_time(approval.time))
        yield f"{who}: {approval.note}" if approval.note else f"{who}.", _record(approval.record)


def _data(facts: Facts) -> Iterator[_Statement]:
    for one in facts.datasets:
        name, shown = f"{one.name}@v{one.version}", facts.show(one.record)
        # The record has the rows that the model was trained on. An erasure leaves fewer.
        size = f"{shown.detail.node.rows:,} rows and {len(one.columns)} columns"
        made = f"from {', '.join(one.views) or 'no view'} as they were at {shown_time(one.snapshot_us)}"
        split = f" It is split by {one.split}." if one.split else ""
        yield f"The training set {name} was made with {size}, {made}.{split}", _record(one.record)
        if one.HasField("parts"):
            yield f"The rows of {name} are in files outside the store, which no erasure changes.", _record(one.record)
        for rows, erasure in shown.erasures():
            what = f"{rows:,} of the rows" if rows else "some values"
            what += " of the store's sample" * one.HasField("parts")
            yield f"At {shown_time(erasure.commit_time_us)}, an erasure removed {what} of {name}.", _record(erasure.id)
    described = {one.record for one in (*facts.datasets, *facts.views)}
    for view in facts.views:
        project = "" if view.project == facts.model.project else f"{view.project}/"
        name, features = f"{project}{view.name}@v{view.version}", ", ".join(one.name for one in view.features)
        inputs = ", ".join(sorted({one.view for one in view.column_sources}))
        computed = f" It is computed from {inputs}." if inputs else ""
        yield f"The view {name} describes {view.entity} with {features}.{computed}", _record(view.record)
    for node in (*facts.sources.datasets, *facts.sources.views):
        if node.id not in described:
            yield f"Its lineage also has {node.title}.", _record(node.id)


def _groups(facts: Facts) -> Iterator[_Statement]:
    """The last report of each gate, or else what the gates say now."""
    reports: Iterable[Watched] = {one.result.check: one for one in facts.reports}.values() or facts.trials
    for watched in reports:
        for finding in watched.result.findings:
            if finding.column == "(uses)" or finding.statistic is None:
                continue
            group = "all rows" if finding.column == "(all rows)" else f"the group {finding.column}"
            measured = f"{finding.statistic.partition(' ')[0]} is {_text.cell(finding.value) or 'unknown'}"
            yield f"For {group}, {measured}; the expectation {finding.statistic}: {finding.state}.", watched.source


def _changes(facts: Facts) -> Iterator[_Statement]:
    for one in facts.versions:
        data = f", trained on {', '.join(one.datasets)}" if one.datasets else ""
        yield (
            f"{one.name}@v{one.version} was registered at {shown_time(one.commit_time_us)}{data}.",
            _record(one.record),
        )
    for move in facts.shown.detail.moves:
        before, after = (title.removeprefix("model:") for title in (getattr(move, "from"), move.to))
        change = f"gave the alias {move.alias} to {after}" if after else f"removed the alias {move.alias}"
        who = facts.shown.text(move.principal) or "someone"
        previous = f" Before, {before} had it." if before else ""
        yield f"At {shown_time(move.commit_time_us)}, {who} {change}.{previous}", _record(move.record)


def _monitors(facts: Facts) -> Iterator[_Statement]:
    for watched in facts.checks:
        result = watched.result
        yield f"{result.check} is defined as: {'; '.join(watched.definition)}.", _record(result.record)
        if facts.version in result.models:
            yield _outcome(watched), watched.source


def _outcome(watched: Watched) -> str:
    result = watched.result
    return f"The outcome of {result.check} is {result.state}{f' ({result.detail})' if result.detail else ''}."


def _pairs(values: Mapping[str, object]) -> str:
    return ", ".join(f"{name} {_text.cell(value)}" for name, value in sorted(values.items()))


def _record(record: str) -> str:
    return f"record {record}"
