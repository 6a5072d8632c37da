"""Spreads linearizable lookups over the nodes of a cluster (`docs/design/lookups.md#clients-choose-the-node`).

A lookup goes to the leader if no other one is in flight. Otherwise it goes to the node with the fewest. The Rust client
has the same rule, in `spread.rs`.

Both prefer nodes that hold the only entity of a lookup. The Rust client computes its range of buckets. That needs
BLAKE3, which the standard library lacks, so this one remembers the ranges that nodes have told it.
"""

from __future__ import annotations

import math
import threading
import time
from collections.abc import Collection, Sequence

from . import _fork

_PATIENCE_S = 0.05
"""How long another node may take, in addition to `_SLOWER` times what the leader takes."""
_SLOWER = 4
_SLOWEST_COUNTS_S = 1.0
"""How long the slowest answer of the leader counts."""
_LACKS_S = 10.0
"""How long a node counts as lacking a range. Ranges move when the members change."""
_ENTITIES = 65_536
"""The most entities whose ranges are remembered."""


class Holders:
    """Which nodes lack which entities. An entity is any hash of it. There is no lock: a wrong hint is harmless."""

    def __init__(self, addresses: int) -> None:
        self._addresses = addresses
        self.ranges: dict[int, int] = {}
        """The range of each entity that a node has lacked."""
        self._lacks_until_s: dict[tuple[int, int], float] = {}

    def note_lack(self, node: int, entity: int, bucket_range: int) -> None:
        """Notes that a node had to ask another one for an entity."""
        if len(self.ranges) >= _ENTITIES:
            self.ranges.clear()
        self.ranges[entity] = bucket_range
        self._lacks_until_s[node, bucket_range] = time.monotonic() + _LACKS_S

    def lacking(self, entity: int) -> list[int]:
        """The nodes that are known to lack an entity."""
        found, now_s = self.ranges.get(entity, -1), time.monotonic()
        return [node for node in range(self._addresses) if self._lacks_until_s.get((node, found), 0.0) > now_s]


class Spread:
    """The lookups in flight at each address. Safe to use from several threads."""

    def __init__(self, addresses: int) -> None:
        self._addresses = addresses
        self._turn = 0
        """The node that wins the next tie."""
        self._slowest = (math.inf, -math.inf)
        """The longest time that the leader took lately, and when."""
        _fork.begin(self)

    def begin(self) -> None:
        """Makes the lock. A fork has no lookups in flight."""
        self._lock = threading.Lock()
        self._in_flight = [0] * self._addresses

    @property
    def is_busy(self) -> bool:
        """Whether a lookup is in flight."""
        return any(self._in_flight)

    def patience_s(self, timeout_s: float) -> float | None:
        """How long another node may take. None if a lookup may not have the time for a second attempt."""
        slower_s = self._slowest[0] * _SLOWER
        return min(_PATIENCE_S + slower_s, timeout_s / 2) if slower_s < timeout_s else None

    def enter(self, leader: int, numbers: Sequence[int] = (), lacking: Collection[int] = ()) -> int:
        """Chooses the leader, or one of the nodes with a number, if possible not one that is `lacking`. The lookup
        counts there until `leave`."""
        with self._lock:
            node = leader
            if numbers and self.is_busy:
                in_turn = (place % self._addresses for place in range(self._turn, self._turn + self._addresses))
                known = (one for one in in_turn if one == leader or numbers[one])
                node = min(known, key=lambda one: (one in lacking, self._in_flight[one]))
                self._turn = node + 1
            self._in_flight[node] += 1
            return node

    def leave(self, node: int) -> None:
        """Stops counting a lookup."""
        with self._lock:
            self._in_flight[node] -= 1

    def note_time(self, began_s: float) -> None:
        """Notes that a lookup was answered on its usual way."""
        now_s = time.monotonic()
        slowest_s, at_s = self._slowest
        if now_s - began_s >= slowest_s or now_s - at_s >= _SLOWEST_COUNTS_S:
            self._slowest = (now_s - began_s, now_s)
