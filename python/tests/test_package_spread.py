"""Lookups of the Python package that are sent at the same time: all nodes answer them, and none fails for that."""

import asyncio
import itertools
import os
import signal
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor

import lineate
import lineate.aio
import pytest
from lineate import _wire
from lineate._connection import Access, Connection
from lineate.errors import lost_connection, timed_out
from program import DEADLINE_S, clustered

VIEW = lineate.View("v", lineate.Entity("user", {"k": "int64"}), {"x": "int64"})
ANSWERED = 'lineate_requests_total{method="/lineate.v1.Online/GetFeatures",code="Ok"}'
LOOKUPS = 36
VALUES = itertools.count()


@pytest.fixture(scope="module")
def directory(tmp_path_factory):
    return tmp_path_factory.mktemp("spread")


@pytest.fixture(scope="module")
def addresses(directory):
    with clustered(directory) as found:
        with lineate.connect(",".join(found)) as store:
            store.apply(VIEW, lineate.Service("s", [VIEW]), quiet=True)
        yield found


def metric(address, name):
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(f"http://{address}/metrics") as page:
        lines = page.read().decode().splitlines()
    return next((float(line.removeprefix(name)) for line in lines if line.startswith(f"{name} ")), 0)


def with_threads(store):
    with ThreadPoolExecutor(6) as threads:
        return list(threads.map(lambda _: store.get("s", {"k": 1})[0], range(LOOKUPS)))


def with_asyncio(store):
    async def look_up():
        awaited = lineate.aio.AsyncStore(store)
        return [found[0] for found in await asyncio.gather(*(awaited.get("s", {"k": 1}) for _ in range(LOOKUPS)))]

    return asyncio.run(look_up())


@pytest.mark.parametrize("look_up", [with_threads, with_asyncio])
def test_all_nodes_answer_with_the_last_write_and_one_that_hangs_fails_no_lookup(addresses, directory, look_up):
    leader = next(node for node, address in enumerate(addresses) if metric(address, "lineate_leads"))

    def write_and_look_up():
        value = next(VALUES)
        writer.push(VIEW, {"k": 1, "event_timestamp": "2024-01-01T00:00:00Z", "x": value})
        assert look_up(store) == [{"v__x": value}] * LOOKUPS

    def expect_spread():
        deadline = time.monotonic() + DEADLINE_S
        while True:
            before = [metric(address, ANSWERED) for address in addresses]
            write_and_look_up()
            grown = [metric(address, ANSWERED) - count for address, count in zip(addresses, before, strict=True)]
            if min(grown) >= 4:
                return
            assert time.monotonic() < deadline, grown

    with lineate.connect(",".join(addresses)) as store, lineate.connect(addresses[leader]) as writer:
        expect_spread()
        follower = (leader + 1) % 3 + 1
        process = int((directory / f"cluster/node-{follower}/LOCK").read_text().split()[1])
        os.kill(process, signal.SIGSTOP)
        try:
            write_and_look_up()
        finally:
            os.kill(process, signal.SIGCONT)
        expect_spread()


@pytest.mark.parametrize(
    ("error", "is_avoided"),
    [(timed_out("a lookup"), True), (lost_connection("it died"), True), (lineate.InvalidError("too old"), False)],
)
def test_the_leader_answers_what_another_node_does_not(monkeypatch, error, is_avoided):
    connection, asked = Connection("127.0.0.1:1,127.0.0.1:2", Access()), []
    connection._numbers, connection._leading = [7, 8], 7

    def call(method, request, *, node, timeout_s):
        asked.append((node, timeout_s <= 15))
        if node == 1:
            raise error
        return _wire.GetFeaturesReply(nodes={"answering": 7, "leading": 7})

    monkeypatch.setattr(connection, "call", call)
    monkeypatch.setattr(connection, "_search", lambda: None)
    for _ in range(2):
        connection.look_up(_wire.GetFeaturesRequest())
    assert asked == [(0, False)] * 2, "a lone lookup goes to the leader, with all its time"
    asked.clear()
    connection._spread.enter(0)
    for _ in range(2):
        connection.look_up(_wire.GetFeaturesRequest())
    assert asked == [(1, True), (0, False), *([] if is_avoided else [(1, True)]), (0, False)]
    assert (connection.current, connection._spread._in_flight) == (0, [1, 0])


def test_lookups_of_one_entity_go_to_the_nodes_that_hold_it(monkeypatch):
    connection, asked = Connection(",".join(f"127.0.0.1:{port}" for port in range(1, 6)), Access()), []
    connection._numbers, connection._leading = [1, 2, 3, 4, 5], 1
    holders = {7: {2, 3, 4}, 8: {0, 1, 2}}

    def call(method, request, *, node, timeout_s):
        (key,) = request.columns.columns[0].integers.values
        asked.append(node)
        hint = {} if node in holders[key] else {"holding": 3, "range": key}
        return _wire.GetFeaturesReply(nodes={"answering": node + 1, "leading": 1} | hint)

    def nodes_asked_for(key):
        asked.clear()
        for _ in range(12):
            columns = {"columns": [{"name": "k", "integers": {"values": [key]}}]}
            connection.look_up(_wire.GetFeaturesRequest(service="s", columns=columns))
        return set(asked)

    monkeypatch.setattr(connection, "call", call)
    assert nodes_asked_for(7) == {0}, "lone lookups go to the leader"
    for node in range(5):
        connection._spread.enter(node)
    for key, nodes in holders.items():
        assert nodes_asked_for(key) > nodes
        assert nodes_asked_for(key) == nodes
    now_s = time.monotonic()
    monkeypatch.setattr("lineate._spread.time.monotonic", lambda: now_s + 11)
    assert nodes_asked_for(7) == set(range(5)), "ranges can move"
