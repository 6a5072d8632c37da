"""Refuses a server that is older than this package, because it would ignore the fields that it does not know.

A cluster counts as old until all its nodes are upgraded, since any node can pass a request on to the leader. The level
of its store says when that is. The level never falls, and a release that lacks it does not start. So one good answer
holds for all nodes, and for good. The Rust client has the same rule.
"""

from __future__ import annotations

from typing import Any

from .errors import LineateError, ServerTooOldError, UnavailableError


class _UnfinishedUpgradeError(ServerTooOldError, UnavailableError):
    """The node is new enough, but its cluster is not. The level rises soon after the last upgrade, so it is retried."""

    kind = "unavailable"


def refusal(health: Any) -> LineateError | None:
    """Why a node with this `HealthReply` must not get requests. None if it may."""
    from . import __version__  # The package defines it after it has imported this module.

    # The minor number of a release is also the greatest level that it supports.
    level = int(__version__.split(".")[1])
    if health.common_level >= level:
        return None
    if health.supported_level < level:
        release = f"0.{health.supported_level}" if health.supported_level else "0.19 or earlier"
        return ServerTooOldError(
            f"the server runs Lineate {release}, which is older than this package (0.{level}); upgrade the server "
            "first, or install the package of its release"
        )
    if not health.reads and health.reasons:
        return UnavailableError("; ".join(health.reasons))
    return _UnfinishedUpgradeError(
        f"the cluster still works as Lineate 0.{health.common_level}, which is older than this package (0.{level}); "
        "upgrade all its servers first, or install the package of that release; `lineate cluster status` shows which "
        "node is old or missing"
    )
