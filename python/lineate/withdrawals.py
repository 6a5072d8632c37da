"""Rows that were taken back, and what they had reached."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any

from . import _wire
from ._actions import with_actions
from ._client import Client, warn
from ._connection import Retry
from ._times import Time, from_us
from .errors import ConflictError
from .plan import is_confirmed


@dataclass(frozen=True)
class PossiblyAffected:
    """A service, training set, model or load that may depend on the rows. The lineage does not show if it does."""

    node: str
    """Its title."""
    reason: str
    """Why it is not certain."""
    models: list[str]
    """For a training set: the models that were made with it."""


@dataclass(frozen=True)
class Withdrawal:
    """A load or pushed rows that are withdrawn, or would be. Each list has at most 1,000 entries."""

    title: str
    """Such as `load:flights/l2`, `a.csv of load:flights/l2`, or `pushes to view:flights/weather`."""
    rows: int
    """How many rows."""
    at: Time | None
    """When they were withdrawn. `None` for a plan."""
    services: list[str]
    """The services that read them."""
    datasets: list[str]
    """The training sets that were made with them."""
    models: list[str]
    """The models that learned from them."""
    computed: dict[str, str]
    """The loads that were computed from them and stay, each with the command that withdraws it. A plan also has those
    that would be computed again, with an empty command."""
    possibly_affected: list[PossiblyAffected] = field(default_factory=list)
    """The entries of these lists that are only possibly affected. The others are affected."""
    incomplete: str | None = None
    """Why the lists may lack something. `None` if they are complete."""
    _steps: dict[str, list[Any]] = field(default_factory=dict, repr=False, compare=False)
    """The actions of each command in `computed`."""

    @classmethod
    def of(cls, message: Any) -> Withdrawal:
        """The withdrawal in a message."""
        return cls(
            message.title,
            message.rows,
            from_us(message.commit_time_us) if message.record else None,
            list(message.services),
            list(message.datasets),
            [model.model for model in message.models],
            {load.load: load.command for load in message.computed},
            [PossiblyAffected(one.node, one.reason, list(one.models)) for one in message.possibly_affected],
            message.incomplete or None,
            {load.load: list(load.actions) for load in message.computed},
        )

    def __str__(self) -> str:
        lists = {
            "read by": self.services,
            "training sets": self.datasets,
            "models": self.models,
            "loads that will be computed again": [load for load, command in self.computed.items() if not command],
            "computed loads, which stay": [
                f"{load} ({self._advice(load)})" for load, command in self.computed.items() if command
            ],
            "only possibly affected": [one.node for one in self.possibly_affected],
            "not complete": [self.incomplete] if self.incomplete else [],
        }
        first = f"{'withdrawn' if self.at else 'to be withdrawn'}: {self.title}, {self.rows:,} rows"
        return "\n".join([first, *(f"  {what}: {', '.join(names)}" for what, names in lists.items() if names)])

    def _advice(self, load: str) -> str:
        """The command of a computed load, in the terms of this package."""
        steps = self._steps.get(load, [])
        return with_actions(", then ".join(step.text for step in steps), steps) or f"`{self.computed[load]}`"


def withdraw(
    client: Client,
    node: str,
    since_us: int | None,
    until_us: int | None,
    reason: str,
    *,
    plan: bool,
    yes: bool,
    file: str | None = None,
) -> Withdrawal:
    """Plans a withdrawal, and carries it out if it is confirmed."""
    request = _wire.WithdrawRequest(
        node=client.node(node), since_us=since_us, until_us=until_us, reason=reason, plan=True
    )
    if file is not None:
        request.node += f"#{file}"
    report = _send(client, request)
    # An earlier call may have ended after its withdrawal, and before it had computed everything again.
    if not plan and (not report.already_withdrawn or report.computed):
        _confirm(report, yes=yes)
        request.plan = False
        if report.HasField("until_us"):
            request.until_us = report.until_us
        report = _send(client, request)
    # Computing again is a part of the call, and so no warning.
    warn([notice for notice in report.notices if notice.code != "computed_again"])
    return Withdrawal.of(report)


def confirm_replacement(client: Client, load: str, *, yes: bool) -> None:
    """Asks the user unless `yes` is set. The warnings about the withdrawal are shown in both cases."""
    planned = _send(client, _wire.WithdrawRequest(node=load, plan=True))
    _confirm(planned, yes=yes)
    warn(planned.notices)


def _send(client: Client, request: Any) -> Any:
    return client.connection.follow_again("Store.Withdraw", request, None, Retry.PATIENT_ATTEMPTS)


def _confirm(planned: Any, *, yes: bool) -> None:
    if not yes and not planned.already_withdrawn:
        print(Withdrawal.of(planned))
        if not is_confirmed("Withdraw for good?"):
            raise ConflictError("a withdrawal is final, and was not confirmed; `yes=True` confirms it")
