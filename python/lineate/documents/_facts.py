"""What the store knows about a version of a model. Each part is read once, when a template asks for it."""

from __future__ import annotations

import contextlib
from collections.abc import Iterable
from dataclasses import dataclass
from functools import cached_property
from typing import Any

from .. import _wire
from .._client import Client
from .._times import Time, from_us
from ..checks import CheckResult, result_of
from ..errors import NotFoundError, PermissionDeniedError
from ._records import Approval, Shown

_UP = 1
_TRACE_PAGES = 100
"""The most pages of a trace that are read. Each has up to 10,000 records."""


@dataclass(frozen=True)
class Sources:
    """The nodes of the views and training sets in the lineage of a version, nearest first."""

    views: list[Any]
    datasets: list[Any]
    is_complete: bool


@dataclass(frozen=True)
class Watched:
    """The result of a check, with what only documents need of it."""

    result: CheckResult
    definition: list[str]
    despite: str = ""
    is_report: bool = False
    """Whether it is the report of a gate that was recorded with a promotion."""

    @property
    def alias(self) -> str:
        """The alias of a gate or monitor."""
        return self.result.check.rpartition("@")[2]

    @property
    def source(self) -> str:
        """How a statement names it."""
        result = self.result
        when = f"at {shown_time(result.checked_at)}" if result.checked_at else "(not run yet)"
        return f"result of {result.check} {when}, {'record' if self.is_report else 'defined by'} {result.record}"


class Facts:
    """The records and results of a version."""

    def __init__(self, client: Client, model: str) -> None:
        self._client = client
        self.model = client.connection.read("Models.Show", _wire.ShowModelRequest(model=model))
        self.version = f"{self.model.name}@v{self.model.version}"
        self.name = f"{self.model.project}/{self.version}"
        self.shown = Shown(client, self.model.record)

    @property
    def ledger(self) -> str:
        """The sentence that says how far the ledger was read."""
        head = self.shown.detail.checkpoint
        return f"The head of the ledger was {head.size}:{head.root.hex()}; lineate show ID shows each record."

    @cached_property
    def versions(self) -> list[Any]:
        """All versions of the model, oldest first."""
        request = _wire.ListModelsRequest(project=self.model.project, all_versions=True)
        listing = self._client.connection.read("Models.List", request)
        return [one for one in listing.models if one.name == self.model.name]

    @cached_property
    def datasets(self) -> list[Any]:
        """Its training sets that still exist."""
        used = (title for title, role, _ in self.shown.inputs() if role == "training" and title.startswith("dataset:"))
        names = [*self.model.datasets, *(title.removeprefix("dataset:") for title in used)]
        return self._existing("Datasets.Show", (_wire.ShowDatasetRequest(dataset=one) for one in self._full(names)))

    @cached_property
    def services(self) -> list[Any]:
        """The versions of the services of these training sets."""
        return [one.service for one in self._described("service", (dataset.service for dataset in self.datasets))]

    @cached_property
    def sources(self) -> Sources:
        """What the server's trace finds, also behind derived views, windows, queries and other models."""
        nodes: dict[str, Any] = {}
        read: set[str] = set()
        request = _wire.TraceRequest(node=self.model.record, direction=_UP)
        for _ in range(_TRACE_PAGES):
            page = self._client.connection.read("Lineage.Trace", request)
            nodes |= {node.id: node for node in page.nodes if node.kind in ("view", "dataset")}
            # A trace also has the earlier versions of a view, which need not have given any data.
            read |= {edge.to for edge in page.edges if edge.role != "was_revision_of"}
            if page.complete:
                break
            request = _wire.TraceRequest(cursor=page.cursor)
        views = [node for node in nodes.values() if node.kind == "view" and node.id in read]
        return Sources(views, [node for node in nodes.values() if node.kind == "dataset"], page.complete)

    @cached_property
    def views(self) -> list[Any]:
        """The definitions of these views, unless they were removed or the caller may not read their project."""
        names = (node.title.removeprefix("view:") for node in self.sources.views)
        return [one.view for one in self._described("view", names)]

    def show(self, record: str) -> Shown:
        """Another node with its related records."""
        return Shown(self._client, record)

    def had_alias(self, alias: str | None = None) -> bool:
        """Whether it has had this alias, or any. True if that cannot be ruled out."""
        detail = self.shown.detail
        own = (move.alias for move in detail.moves if move.to == detail.node.title)
        return bool(detail.moves_left_out) or any(alias in (None, one) for one in own)

    @cached_property
    def approvals(self) -> list[Approval]:
        """Those of the version, its training sets, and their services and views."""
        others = [self.show(one.record) for one in (*self.datasets, *self.services, *self.views)]
        return [approval for shown in (self.shown, *others) for approval in shown.approvals()]

    @cached_property
    def checks(self) -> list[Watched]:
        """The last results of the model's monitors, and of the checks that name this version."""
        report = self._client.connection.read("Checks.List", _wire.ListChecksRequest(project=self.model.project))
        monitor = f"model:{self.model.name}@"
        own = (one for one in report.results if one.check.startswith(monitor) or self.version in one.models)
        return [Watched(result_of(one), list(one.definition)) for one in own]

    @cached_property
    def reports(self) -> list[Watched]:
        """The reports of the gates through which it was promoted, oldest first."""
        return [Watched(result_of(one), [], one.despite, is_report=True) for one in self.model.gates]

    @cached_property
    def trials(self) -> list[Watched]:
        """What the gates of the model say about it now."""
        request = _wire.RunChecksRequest(node=f"model:{self.name}")
        try:
            report = self._client.connection.follow_again("Checks.Run", request, None)
        except NotFoundError:
            return []
        return [Watched(result_of(one), list(one.definition)) for one in report.results]

    def _described(self, kind: str, names: Iterable[str]) -> list[Any]:
        requests = (_wire.DescribeRequest(node=f"{kind}:{name}") for name in self._full(names))
        return self._existing("Catalog.Describe", requests)

    def _full(self, names: Iterable[str]) -> Iterable[str]:
        return dict.fromkeys(name if "/" in name else f"{self.model.project}/{name}" for name in names)

    def _existing(self, method: str, requests: Iterable[Any]) -> list[Any]:
        found = []
        for request in requests:
            with contextlib.suppress(NotFoundError, PermissionDeniedError):
                found.append(self._client.connection.read(method, request))
        return found


def shown_time(time: Time | int) -> str:
    """A time, or its microseconds, to the second."""
    return f"{from_us(time) if isinstance(time, int) else time:%Y-%m-%dT%H:%M:%SZ}"
