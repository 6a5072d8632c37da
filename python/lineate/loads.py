"""Loads, what one would change, and which live models read its rows."""

from __future__ import annotations

import logging
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from . import _wire
from ._change import UPLOAD
from ._client import Client
from ._connection import Retry
from ._progress import Progress
from ._times import Time, from_us
from ._upload import Source, upload_again
from .errors import LineateError
from .withdrawals import Withdrawal

_log = logging.getLogger("lineate")


class Load(int):
    """A load. As a number, it is how many rows `ingest` has added: 0 if the view had the data already.

    `withdraw`, `trace` and the parameter `replace` of `ingest` take it.
    """

    node: str
    """Its node in the lineage graph, such as `load:l2`. If the view had the data already, that of the earlier load."""
    view: str
    """The version of the view, such as `weather@v1`."""
    already_loaded: bool
    """Whether the view had the data already."""
    commit_time: Time
    """When its rows were committed."""

    @property
    def rows(self) -> int:
        """How many rows were added."""
        return int(self)

    def _repr_pretty_(self, printer: Any, is_cycle: bool) -> None:
        """What a notebook shows. The bare number 0 would look like a load that has failed."""
        if self.already_loaded:
            printer.text(f"no rows were added: {self.view} has {self.node} already")
        else:
            printer.text(f"{self.node} added {self.rows:,} {'row' if self.rows == 1 else 'rows'} to {self.view}")


def _load_of(report: Any, reference: str) -> Load:
    """`reference` is the view as the request has named it."""
    project, slash, _ = reference.rpartition("/")
    load = Load(0 if report.already_loaded else report.rows)
    load.node, load.view = f"load:{project}{slash}l{report.load_id}", report.view
    load.already_loaded, load.commit_time = report.already_loaded, from_us(report.commit_time_us)
    return load


@dataclass(frozen=True)
class LiveModel:
    """A version of a model that has an alias."""

    name: str
    """The version, such as `flights/late@v3`."""
    aliases: tuple[str, ...]
    """Its aliases, such as `production`."""
    views: tuple[str, ...]
    """The view versions through which it reads the rows."""


@dataclass(frozen=True)
class PlannedDrift:
    """How far a load would move the current values of a whole view, as the `max_drift` of a mirror measures it."""

    keys: int
    """How many keys have a current row."""
    deleted_keys: int
    """How many of them would lose it."""
    distance: Mapping[str, float]
    """For each feature, how far its values would move, from 0 to 1. Times and nested values are left out."""
    missing: Mapping[str, float]
    """For each feature but times, the difference in the share of missing values."""


@dataclass(frozen=True)
class IngestPlan:
    """What a load would do now. Current values are those that a lookup returns; a missing one counts as null."""

    view: str
    """The version of the view, such as `weather@v1`."""
    rows: int
    """How many rows would be loaded. Data that the view has already is skipped."""
    entities: int
    """How many entities these rows are about."""
    changed_entities: int
    """For how many of them a current value would change."""
    new_entities: int
    """How many of the changed ones have no current row yet."""
    changed_values: Mapping[str, int]
    """For each feature, how many current values would change, if any would."""
    live_models: tuple[LiveModel, ...] = ()
    """The live models that would read the rows, of any version."""
    earlier_versions: tuple[IngestPlan, ...] = ()
    """The plans for earlier versions that would get the rows, too."""
    removed_entities: int = 0
    """With `replace="all"`, how many other entities would lose their current row. Their values count as changed."""
    withdrawal: Withdrawal | None = None
    """The loads that `replace="all"` would withdraw, and what they have reached."""
    drift: PlannedDrift | None = field(default=None, compare=False)
    """How far the whole view would move. A view of events has none."""


def _plan_of(message: Any) -> IngestPlan:
    def of(view: Any, **rest: Any) -> IngestPlan:
        entities = (view.entities, view.changed_entities, view.new_entities)
        changed = dict(sorted(view.changed_values.items()))
        if view.HasField("drift"):
            shares = (dict(sorted(of_features.items())) for of_features in (view.drift.distance, view.drift.missing))
            rest["drift"] = PlannedDrift(view.drift.keys, view.drift.deleted_keys, *shares)
        return IngestPlan(view.view, view.rows, *entities, changed, removed_entities=view.removed_entities, **rest)

    models = tuple(LiveModel(live.model, tuple(live.aliases), tuple(live.views)) for live in message.live_models)
    first, *earlier = message.views
    withdrawal = Withdrawal.of(message.withdrawal) if message.HasField("withdrawal") else None
    return of(first, live_models=models, earlier_versions=tuple(of(view) for view in earlier), withdrawal=withdrawal)


def _log_readers(view: str, live_models: Iterable[Any]) -> None:
    names = ", ".join(f"{live.model} ({', '.join(live.aliases)})" for live in live_models)
    if names:
        _log.info("live models read the new rows of %s: %s", view, names)


def _unmatched(report: Any) -> list[str]:
    """The warning about values without a row, if there are any."""
    rows = f"{report.unmatched:,} row{'s' if report.unmatched > 1 else ''}"
    examples = "; ".join(report.unmatched_examples)
    text = f"left out {rows} without a row of equal keys and times in {report.view}, such as {examples}"
    return [text] if report.unmatched else []


def _send_files(
    client: Client, method: str, request: Any, sources: Sequence[Source], on_progress: Progress | None
) -> Any:
    """Uploads files, and sends a request with them that can be repeated, and so needs no session."""
    connection = client.connection
    with client.uploads(sources, on_progress) as uploads:
        retry = Retry(connection, Retry.PATIENT_ATTEMPTS)
        while True:
            del request.files[:]
            for sent in uploads:
                request.files.append(_wire.IngestFile(upload_id=sent.upload_id, name=sent.source.name, hash=sent.hash))
            try:
                return connection.follow(method, request, on_progress)
            except LineateError as error:
                if error._remedy != UPLOAD:
                    retry.wait_if_unavailable(error)
                    continue
                retry.count(error)
                upload_again(connection, uploads, Retry(connection, Retry.PATIENT_ATTEMPTS))
