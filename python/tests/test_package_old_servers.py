"""The package sends no request to a server that is older than itself, or to a cluster with such a node."""

import asyncio
import contextlib
from collections.abc import Callable, Iterator
from typing import Any

import grpc
import lineate
import lineate.aio
import pytest
from fake_server import LEVEL, answering, health
from lineate import _wire
from lineate._connection import Access, Connection, Retry

ROW = {"k": 1, "event_timestamp": "2024-01-01T00:00:00Z", "x": 7}


class Node:
    """Gives some answers to `Health` in turn, and then keeps the last one. Counts the requests."""

    def __init__(self, *answers: Any) -> None:
        self.answers = answers
        self.health_requests = 0
        self.other_requests = 0

    def _health(self) -> Any:
        self.health_requests += 1
        return self.answers[min(self.health_requests, len(self.answers)) - 1]

    def _other(self, request: bytes, context: Any) -> bytes:
        self.other_requests += 1
        return b""

    @contextlib.contextmanager
    def serving(self) -> Iterator[str]:
        other = grpc.unary_unary_rpc_method_handler(self._other)
        with answering(self._health, CountRows=other, OpenSession=other) as address:
            yield address


def count_rows(connection: Connection) -> None:
    connection.read("Store.CountRows", _wire.CountRowsRequest())


@pytest.fixture(autouse=True)
def short_pauses(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Retry, "_LONGEST_PAUSE_S", 0.0)


@pytest.mark.parametrize(("level", "release"), [(0, "0.19 or earlier"), (LEVEL - 1, f"0.{LEVEL - 1}")])
@pytest.mark.parametrize(
    "ask",
    [
        lambda store: store.views(),
        lambda store: store.get("s", {"k": 1}),
        lambda store: store.push("v", ROW),
        lambda store: store.ingest("v", [ROW], once="monday"),
        lambda store: store.sql("SELECT 1").to_arrow(),
    ],
    ids=["read", "lookup", "push", "load", "flight"],
)
def test_an_older_server_is_refused(ask: Callable[[lineate.Store], object], level: int, release: str) -> None:
    node = Node(health(level, level))
    with node.serving() as address, lineate.connect(address) as store:
        with pytest.raises(lineate.ServerTooOldError) as raised:
            ask(store)
    assert str(raised.value) == (
        f"the server runs Lineate {release}, which is older than this package (0.{LEVEL}); upgrade the server first, "
        "or install the package of its release"
    )
    assert node.other_requests == 0


def test_asyncio_refuses_an_older_server() -> None:
    async def look_up(address: str) -> None:
        async with await lineate.aio.connect(address) as store:
            await store.get("s", {"k": 1})

    with Node(health(0, 0)).serving() as address, pytest.raises(lineate.ServerTooOldError):
        asyncio.run(look_up(address))


def test_a_connection_without_a_greeting_asks_before_its_first_request() -> None:
    """`lineate.open` and the tasks of Spark make such connections."""
    for node, requests in [(Node(health()), 2), (Node(health(0, 0)), 0)]:
        with node.serving() as address, contextlib.closing(Connection(address, Access())) as connection:
            with contextlib.suppress(lineate.ServerTooOldError):
                count_rows(connection)
                count_rows(connection)
        assert (node.health_requests, node.other_requests) == (1, requests)


@pytest.mark.parametrize("level", [LEVEL, LEVEL + 1])
def test_a_server_that_is_new_enough_is_asked_once(level: int) -> None:
    node = Node(health(level, level))
    with node.serving() as address, lineate.connect(address) as store:
        count_rows(store._client.connection)
        count_rows(store._client.connection)
    assert (node.health_requests, node.other_requests) == (1, 2)


def test_a_new_node_of_a_mixed_cluster_is_refused() -> None:
    node = Node(health(LEVEL, LEVEL - 1))
    with node.serving() as address, lineate.connect(address) as store:
        with pytest.raises(lineate.ServerTooOldError, match=f"the cluster still works as Lineate 0.{LEVEL - 1}"):
            count_rows(store._client.connection)
    assert node.other_requests == 0


def test_a_request_waits_until_the_cluster_has_raised_its_level() -> None:
    mixed = health(LEVEL, LEVEL - 1)
    node = Node(mixed, mixed, health())
    with node.serving() as address, lineate.connect(address) as store:
        count_rows(store._client.connection)
        count_rows(store._client.connection)
    assert (node.health_requests, node.other_requests) == (3, 2)


def test_a_node_that_waits_for_its_cluster_says_so_or_is_left() -> None:
    waiting = Node(_wire.HealthReply(supported_level=LEVEL, reasons=["this node belongs to no cluster yet"]))
    member = Node(health())
    with waiting.serving() as first, member.serving() as second:
        with lineate.connect(first) as store, pytest.raises(lineate.UnavailableError, match="no cluster yet"):
            count_rows(store._client.connection)
        with lineate.connect(f"{first},{second}") as store:
            count_rows(store._client.connection)
    assert (waiting.other_requests, member.other_requests) == (0, 1)
