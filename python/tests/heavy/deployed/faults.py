"""The timed drills: clients, with and without a balancer, during faults."""

import signal
import time

from deployed.clients import Clients
from deployed.network import GATEWAY, sh, until
from deployed.release import Release

FAULT_S = 20
UNREADY_WITHIN_S = 4
BETWEEN_NODES = "LF LG FL GL FG GF"


def rolling(release: Release) -> None:
    clients = _serve(release)
    release.kubelet.dns_delay_s = 20
    release.values["image"] = {"tag": "next"}
    release.helm()
    assert {release.pod(node).container["image"] for node in (1, 2, 3)} == {"lineate:next"}
    release.wait_until_fine()
    clients.judge("an upgrade, with names that follow 20 s late", is_planned=True)
    clients.finish()


def vanish(release: Release) -> None:
    clients = _serve(release)
    (leader,) = release.nodes("leads")
    release.network.unplug(release.pod(leader).host)
    release.pod(leader).send(signal.SIGSTOP)
    _expect_unready(release, clients, leader)
    time.sleep(2 * FAULT_S)
    release.pod(leader).send(signal.SIGKILL)
    sh(f"kubectl delete pod lineate-{leader}")
    release.wait_until_fine()
    clients.wait_for_answers()
    clients.judge("the leader's machine vanishes, and its pod gets another address")
    clients.finish()


def partitions(release: Release) -> None:
    clients = _serve(release)
    _cut(release, clients, "the leader is cut from the nodes", "LF LG FL GL", unready="L")
    _cut(release, clients, "a follower is cut from the nodes", "FL FG LF GF", unready="F")
    _cut(release, clients, "the leader hears no node", "FL GL", unready="L")
    _cut(release, clients, "no node hears the leader", "LF LG", unready="L")
    _cut(release, clients, "the leader is cut from one follower", "LF FL")
    _cut(release, clients, "10 % are lost between nodes", BETWEEN_NODES, percent=10)
    _cut(release, clients, "no node hears another", BETWEEN_NODES)
    _cut(release, clients, "the leader is cut from all", "LF LG FL GL LC CL", unready="L")
    clients.finish()


def delay(release: Release) -> None:
    release.network.delay_s = 0.008
    clients = _serve(release)
    _cut(release, clients, "round trips of 32 ms between nodes, and 1 % are lost", BETWEEN_NODES, percent=1)
    clients.finish()


def _serve(release: Release) -> Clients:
    release.install()
    release.start_balancer()
    clients = Clients(balanced=True)
    time.sleep(5)
    clients.judge("no fault", is_planned=True)
    return clients


def _cut(release: Release, clients: Clients, title: str, links: str, percent: int = 100, unready: str = "") -> None:
    """`links` has pairs of source and target. L is the leader, F and G follow, and C is the host of the clients."""
    (leader,) = release.nodes("leads")
    nodes = dict(zip("LFG", [leader, *sorted({1, 2, 3} - {leader})], strict=True))
    hosts = {letter: release.pod(node).host for letter, node in nodes.items()} | {"C": GATEWAY}
    for source, target in links.split():
        release.network.drop(hosts[source], hosts[target], percent)
    if unready:
        _expect_unready(release, clients, nodes[unready])
    time.sleep(FAULT_S)
    release.network.heal()
    release.wait_until_fine()
    clients.wait_for_answers()
    clients.judge(title, has_majority=(links, percent) != (BETWEEN_NODES, 100))


def _expect_unready(release: Release, clients: Clients, node: int) -> None:
    seconds = until(lambda: not release.pod(node).is_ready, FAULT_S)
    seen = f"pod {node} was unready after {seconds:.1f} s"
    print(seen)
    if seconds > UNREADY_WITHIN_S:
        clients.misses.append(seen)
