"""Lookups of the Python package that may be stale: they need no leader, and never go back in time."""

import asyncio
import contextlib
import datetime
import os
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest
from program import clustered

import lineate
import lineate.aio
from lineate import _wire
from lineate._connection import Access, Connection

VIEW = lineate.View("v", lineate.Entity("user", {"k": "int64"}), {"x": "int64"})


@pytest.fixture(scope="module")
def directory(tmp_path_factory) -> Path:
    return tmp_path_factory.mktemp("stale")


@pytest.fixture(scope="module")
def addresses(directory) -> Iterator[list[str]]:
    """A cluster in which the feature `v__x` of key 1 is 1."""
    with clustered(directory) as found:
        with lineate.connect(",".join(found)) as store:
            store.apply(VIEW, lineate.Service("s", [VIEW]), quiet=True)
            push(store, 1)
        yield found


@pytest.fixture(params=["http", "grpc"])
def transport(request, monkeypatch) -> None:
    """Lets lookups use only one of their two transports."""
    if request.param == "grpc":
        monkeypatch.setattr("lineate._http.HttpLookups.look_up", lambda *_, **__: None)
        return
    method, connect = Connection._method, Connection._connect

    def after_a_stale_lookup(*arguments):
        """The first one would use gRPC."""
        made = connect(*arguments)
        made.staleness_us = 2**64
        return made

    def other(self, name, position=None, **named):
        assert name != "Online.GetFeatures", "a lookup went over gRPC"
        return method(self, name, position, **named)

    monkeypatch.setattr(Connection, "_method", other)
    monkeypatch.setattr(Connection, "_connect", after_a_stale_lookup)


def push(store: lineate.Store, key: int) -> None:
    store.push(VIEW, {"k": key, "event_timestamp": "2024-01-01T00:00:00Z", "x": key})


@contextlib.contextmanager
def hanging(directory: Path, nodes: set[int]) -> Iterator[None]:
    """Pauses nodes of the cluster in a directory. Each has its process id in its lock file."""
    processes = [int((directory / f"cluster/node-{node}/LOCK").read_text().split()[1]) for node in nodes]
    try:
        for process in processes:
            os.kill(process, signal.SIGSTOP)
        yield
    finally:
        for process in processes:
            os.kill(process, signal.SIGCONT)


@pytest.mark.usefixtures("transport")
def test_an_answer_of_another_node_is_not_older(addresses):
    with lineate.connect(",".join(addresses)) as store:
        for node in (0, 1, 2):
            store._client.connection.current = node
            # Now this node knows a point that is recent enough, and the next lookup finds a later one.
            store.get("s", {"k": 1}, stale="1h")
            push(store, 1)
            with pytest.MonkeyPatch.context() as patch:
                patch.setattr(Connection, "_leader", lambda _, other=(node + 1) % 3: other)
                newest = store.get("s", {"k": 1})
            store._client.connection.current = node
            assert store.get("s", {"k": 1}, stale="1h").as_of >= newest.as_of


@pytest.mark.usefixtures("transport")
@pytest.mark.parametrize("node", [1, 2, 3])
def test_a_node_answers_while_the_others_hang(addresses, directory, node):
    async def get() -> lineate.Features:
        async with await lineate.aio.connect(addresses[node - 1]) as other:
            return await other.get("s", {"k": 1}, stale=datetime.timedelta.max)

    with lineate.connect(addresses[node - 1]) as store:
        assert store.get("s", {"k": 1}, stale="1h")[0] == {"v__x": 1}
        with hanging(directory, {1, 2, 3} - {node}):
            assert store.get("s", {"k": 1}, stale="1h")[0] == {"v__x": 1}
            assert asyncio.run(get())[0] == {"v__x": 1}


def test_only_stale_lookups_stay_on_their_node_and_say_what_was_seen(monkeypatch):
    connection, asked = Connection("127.0.0.1:1,127.0.0.1:2", Access()), []
    points = iter([10, 30, 20, 40, 40])

    def call(method, request, *, node, timeout_s):
        asked.append((node, request.max_staleness_us, request.seen_us if request.HasField("seen_us") else None))
        return _wire.GetFeaturesReply(read_point_us=next(points))

    monkeypatch.setattr(connection, "call", call)
    monkeypatch.setattr(connection, "_leader", lambda: 1)
    for max_staleness_us in (5, 0, 5, 5, 0):
        connection.look_up(_wire.GetFeaturesRequest(), max_staleness_us)
    assert asked == [(0, 5, None), (1, 0, None), (0, 5, 30), (0, 5, 30), (1, 0, None)]


def test_staleness_is_a_duration_and_may_be_zero(addresses):
    with lineate.connect(",".join(addresses)) as store:
        for key, zero in enumerate(["0s", datetime.timedelta(0)], 2):
            push(store, key)
            assert store.get("s", {"k": key}, stale=zero)[0] == {"v__x": key}
        for wrong in (2, True, "2", "", "-2s", datetime.timedelta(seconds=-2)):
            with pytest.raises(lineate.InvalidError, match="is not a duration"):
                store.get("s", {"k": 1}, stale=wrong)
