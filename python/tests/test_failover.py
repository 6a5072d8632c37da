"""A cluster with TLS that loses and gains nodes: its clients, its probes, and `lineate health`."""

import contextlib
import fcntl
import http.client
import socket
import ssl
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import lineate
import pytest
from program import DEADLINE_S, Lineate, Server, binary, free_port, serving
from test_late_half_close import GOAWAY, SETTINGS, frame, read_until
from test_package_reconnects import ROW, VIEW, Balancer


def until(holds: Callable[[], object]) -> None:
    deadline_s = time.monotonic() + DEADLINE_S
    while not holds():
        assert time.monotonic() < deadline_s
        time.sleep(0.1)


class Cluster:
    """Three nodes, whose settings are laid out as Kubernetes mounts a ConfigMap."""

    def __init__(self, directory: Path, running: contextlib.ExitStack) -> None:
        self.directory, self._running, self._port = directory, running, free_port(1, 2, 3, 4)
        Lineate(directory, ()).json("cluster", "certificates", "--nodes", "4", "--output", "keys")
        self.authority = directory / "keys/authority.pem"
        self.tls = ssl.create_default_context(cafile=self.authority)
        self.tls.verify_flags &= ~ssl.VERIFY_X509_STRICT
        self.list_nodes(1, 2, 3)
        self.nodes = [self.start(number) for number in (1, 2, 3)]
        self.addresses = ",".join(node.address for node in self.nodes)
        self.program(self.addresses).json("cluster", "found")
        with self.connect(self.addresses) as store:
            store.apply(VIEW, lineate.Service("s", [VIEW]), quiet=True)
            store.push(VIEW, ROW)
        until(lambda: all(self.probe(node) == 200 for node in self.nodes))

    def list_nodes(self, *numbers: int) -> None:
        version, keys = Path(tempfile.mkdtemp(dir=self.directory)), self.authority.parent
        nodes = ", ".join(f"{number}: '127.0.0.1:{self._port + number}'" for number in numbers)
        for node in range(1, 5):
            files = f"certificate: {keys}/node-{node}.pem, key: {keys}/node-{node}.key, authority: {self.authority}"
            (version / f"{node}.yaml").write_text(f"tls: {{{files}}}\ncluster: {{node: {node}, nodes: {{{nodes}}}}}")
        (self.directory / "..next").symlink_to(version)
        (self.directory / "..next").replace(self.directory / "..data")

    def start(self, number: int) -> Server:
        (self.directory / f"{number}.yaml").symlink_to(f"..data/{number}.yaml")
        node = self._running.enter_context(serving(self.directory, f"data{number}", LINEATE_CONFIG=f"{number}.yaml"))
        self._running.callback(node.kill)
        return node

    def program(self, address: str) -> Lineate:
        return Lineate(self.directory, ("--addr", address, "--tls-ca", str(self.authority)))

    def connect(self, address: str) -> lineate.Store:
        return lineate.connect(address, tls_ca=self.authority)

    def probe(self, node: Server, query: str = "") -> int:
        connection = http.client.HTTPSConnection(node.address, timeout=DEADLINE_S, context=self.tls)
        with contextlib.closing(connection):
            connection.request("GET", f"/health/ready{query}")
            return connection.getresponse().status

    def isolate_first(self) -> None:
        for node in self.nodes[1:]:
            self._running.enter_context(node.paused())

    def logged(self, text: str) -> int:
        return (self.directory / "server.log").read_text().count(text)


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    with binary().open("rb") as lock, contextlib.ExitStack() as running:
        fcntl.flock(lock, fcntl.LOCK_EX)  # One cluster at a time, as in `running_cluster`.
        yield Cluster(tmp_path, running)


@pytest.mark.long
@pytest.mark.parametrize("fault", ["hangs", "dies"])
def test_lookups_and_writes_leave_a_leader_that_fails(cluster: Cluster, fault: str) -> None:
    with cluster.connect(cluster.addresses) as store, contextlib.ExitStack() as faults:
        connection = store._client.connection
        until(lambda: store.get("s", {"k": 1}) and connection._leader() + 1 == connection._leading)
        store.get("s", {"k": 1})
        leader = cluster.nodes[connection._leader()]
        if fault == "hangs":
            faults.enter_context(leader.paused())
        else:
            leader.kill()
        assert store.get("s", {"k": 1})[0] == {"v__x": 7}
        store.push(VIEW, ROW | {"k": 2})
        assert store.get("s", {"k": 2})[0] == {"v__x": 7}
        assert cluster.program(cluster.addresses).rows() == 2


@pytest.mark.long
def test_a_client_behind_a_balancer_leaves_a_node_that_hangs(cluster: Cluster) -> None:
    first, second, _ = cluster.nodes
    with contextlib.closing(Balancer(first.address)) as balancer:
        # Shorter than the silence after which a single server is given up.
        options = {"tls_ca": cluster.authority, "timeout": "25s"}
        with lineate.connect(balancer.address, **options) as store:
            store.get("s", {"k": 1})
            balancer.target = second.address
            with first.paused():
                assert store.get("s", {"k": 1})[0] == {"v__x": 7}


@pytest.mark.long
def test_an_isolated_node_is_only_ready_for_stale_lookups(cluster: Cluster) -> None:
    node = cluster.nodes[0]
    cluster.isolate_first()
    time.sleep(3)
    assert cluster.probe(node) == 503
    assert [cluster.probe(node, f"?stale={stale}") for stale in ("10m", "1s", "soon")] == [200, 503, 400]
    assert "is not ready" in cluster.program(node.address).refused("health", kind="unavailable")


@pytest.mark.long
@pytest.mark.parametrize("was_stale", [True, False])
def test_an_isolated_node_only_keeps_connections_that_are_idle_or_have_stale_lookups(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch, was_stale: bool
) -> None:
    monkeypatch.setattr("lineate._http._IDLE_S", -1)
    address = cluster.nodes[0].address
    host, port = address.split(":")
    with contextlib.closing(Balancer(address)) as balancer, cluster.connect(balancer.address) as store:
        store.get("s", {"k": 1}, stale="1h" if was_stale else None)
        balancer.close()
        cluster.isolate_first()
        time.sleep(4)
        if was_stale:
            store.get("s", {"k": 1}, stale="1h")
        # The second connection is opened after the node has begun to close them.
        for _ in range(2):
            # The server would give up a client that answers no pings after 30 seconds.
            plain = socket.create_connection((host, int(port)), 18)
            with cluster.tls.wrap_socket(plain, server_hostname=host) as other, other.makefile("rb") as incoming:
                other.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + frame(SETTINGS, 0, 0))
                read_until(incoming, GOAWAY, 0, 0)
        assert store.get("s", {"k": 1}, stale="1h")[0] == {"v__x": 7}


@pytest.mark.long
def test_nodes_follow_their_settings_without_a_restart(cluster: Cluster) -> None:
    program, changed = cluster.program(cluster.addresses), "the addresses of the nodes changed"
    cluster.list_nodes()
    until(lambda: cluster.logged("cannot use the changed settings") >= 3)
    cluster.list_nodes(1, 2, 3, 4)
    fourth = cluster.start(4)
    assert "no cluster yet" in cluster.program(fourth.address).refused("health", kind="unavailable")
    until(lambda: cluster.logged(changed) == 3)
    program.json("cluster", "replace", "4", "--without-vote")
    until(lambda: cluster.program(fourth.address).run("health").code == 0)

    cluster.list_nodes(1, 2, 3)
    until(lambda: cluster.logged("node 4 is not among the nodes"))
    assert cluster.logged(changed) == 3, "a member keeps its address"
    program.json("cluster", "remove", "4")
    until(lambda: cluster.logged(changed) == 6)


def test_health_needs_no_token_and_fails_without_an_answer(place: Lineate) -> None:
    place.json("init")
    place.json("access", "grant", "admin", "--role", "operate")
    assert place.run("health").code == 2
    with serving(place.directory) as server:
        assert server.client.json("health", "--timeout", "1m")["servers"][0]["state"] == "ready"
        with server.paused():
            assert "did not answer" in server.client.refused("health", "--timeout", "1s", kind="unavailable")
    server.client.refused("health", kind="unavailable")
