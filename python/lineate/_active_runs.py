"""The runs whose `with` blocks are open, and which of them some rows are read in."""

from __future__ import annotations

import contextvars
import os
import threading
from collections import deque
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from . import _wire
from ._client import Client, warn
from .errors import PermissionDeniedError

if TYPE_CHECKING:
    from .features import Features
    from .runs import Run

ALL_PARTS = "all"
"""Stands for all rows of a training set, where a part of its split could be named."""


@dataclass(frozen=True)
class _Block:
    process: int
    earlier_threads: frozenset[threading.Thread] | None
    """`None` in an event loop, whose threads also work for other tasks, and get the context of each."""

    def has_started(self, thread: threading.Thread) -> bool:
        return self.earlier_threads is not None and thread not in self.earlier_threads


_enclosing: contextvars.ContextVar[tuple[Run, ...]] = contextvars.ContextVar("lineate_runs", default=())
_open: dict[Run, _Block] = {}
_last_training_sets: deque[tuple[frozenset[str], str]] = deque(maxlen=5)
"""The last training sets that this process has read, each with the addresses of its store."""


def enter(run: Run, *, is_async: bool) -> contextvars.Token[tuple[Run, ...]]:
    """Opens the block of a run."""
    _open[run] = _Block(os.getpid(), None if is_async else frozenset(threading.enumerate()))
    return _enclosing.set((*_enclosing.get(), run))


def leave(run: Run, token: contextvars.Token[tuple[Run, ...]]) -> None:
    """Closes the block of a run."""
    _open.pop(run, None)
    _enclosing.reset(token)


def innermost() -> Run | None:
    """The run in whose block the caller is."""
    return next(reversed(_enclosing.get()), None)


def record_read(client: Client, nodes: Iterable[str], role: str = "training", part: str | None = None) -> None:
    """Makes some nodes, by default training sets, inputs of the run that reads them, if there is one. `part` says which
    rows were read, if any: a part of a split, or `ALL_PARTS`."""
    nodes = list(nodes)
    for node in nodes:
        read = (frozenset(client.connection.addresses), node)
        if role == "training" and read not in _last_training_sets.copy():
            _last_training_sets.append(read)
    if run := _reader(client):
        for node in nodes:
            if part:
                run._parts_read.setdefault(node, set()).add(part)
            try:
                run._uses(node, role)
            except PermissionDeniedError:
                if client is run._store._client:
                    raise
                warn([], [f"{node} is not recorded as an input of {run.node}, whose connection may not read it"])


def last_training_sets(client: Client) -> list[str]:
    """The nodes of the last few training sets that this process has read from a store, in a run or not."""
    own = client.connection.addresses
    return [node for addresses, node in _last_training_sets.copy() if not addresses.isdisjoint(own)]


def record_rows(client: Client, inputs: Sequence[Any]) -> None:
    """Makes rows of a store inputs of the run that has read them, if there is one. Each input is a
    `RunInput`. A view or service without `up_to_us` stands for all rows that are visible during the run."""
    if inputs and (run := _reader(client)):
        run._has_read(inputs)


def record_lookup(client: Client, features: Features) -> None:
    """Names the service of a lookup once. A record of the rows would make each lookup wait for a write. Only what was
    served in the past needs one, because these rows may not be visible any more."""
    if _open:
        service = "/".join(filter(None, (features._project, features.service)))
        if features._at_us is not None and features.mode == "served":
            record_rows(client, inputs_of_answer(service, features._reply, features._at_us))
        else:
            record_rows(client, [_wire.RunInput(node=f"service:{service}")])


def inputs_of_answer(service: str, answer: Any, at_us: int) -> list[Any]:
    """The rows behind the reply to a lookup, or behind the origin of a batch, as messages `RunInput`."""
    # What was served at an earlier time has the rows of that time, also those that were withdrawn since.
    times = {answer.read_point_us}
    if answer.mode == "served" and at_us < answer.as_of_us:
        # After a correction of the clock, the commit time of `at` is not known here.
        times = {at_us} if answer.as_of_us == answer.read_point_us else {*times, at_us}
    return [_wire.RunInput(node=f"service:{service}", up_to_us=min(time, answer.read_point_us)) for time in times]


def _reader(client: Client) -> Run | None:
    """A new thread has no context. It belongs to a run if it was started while only that one was open."""
    addresses = set(client.connection.addresses)
    blocks = {
        run: block
        for run, block in _open.copy().items()
        if block.process == os.getpid()
        and not run._has_ended
        and not addresses.isdisjoint(run._store._client.connection.addresses)
    }
    if enclosing := _enclosing.get():
        return next((run for run in reversed(enclosing) if run in blocks), None)
    starters = [run for run, block in blocks.items() if block.has_started(threading.current_thread())]
    return starters[0] if len(starters) == 1 else None
