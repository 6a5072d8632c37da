"""Hosts in network namespaces, with DNS and faults. Clients and all tools run on the host `GATEWAY`."""

import fcntl
import itertools
import json
import os
import queue
import signal
import struct
import subprocess
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

GATEWAY = "192.0.2.1"
NAMESPACE = "features"
DOMAIN = f"{NAMESPACE}.svc.cluster.local"
TUNSETIFF, TAP_WITHOUT_HEADER = 0x400454CA, 0x1002


def sh(command: str, stdin: str = "", *, fails: bool = False) -> str:
    """Returns the output of a command, or its errors if it must fail."""
    words = ["bash", "-euo", "pipefail", "-c", command]
    run = subprocess.run(words, input=stdin, capture_output=True, text=True, timeout=660, check=False)
    assert (run.returncode != 0) == fails, f"{command}\n{run.stdout}{run.stderr}"
    return (run.stderr if fails else run.stdout).strip()


def spawn(command: str) -> subprocess.Popen[bytes]:
    """Starts a tool, which ends with the namespace of processes."""
    with open(f"{command.split()[0]}.log", "a") as log:
        return subprocess.Popen(command.split(), stdin=subprocess.DEVNULL, stdout=log, stderr=log)


def until(condition: Callable[[], object], seconds: float = 240) -> float:
    """Returns the seconds until a condition holds. Until then it may fail to connect."""
    began = time.monotonic()
    while time.monotonic() - began < seconds:
        with suppress(OSError):
            if condition():
                return time.monotonic() - began
        time.sleep(0.1 if seconds < 30 else 0.5)
    raise AssertionError(f"still false after {seconds} s")


def namespaces() -> list[str]:
    return [os.readlink(f"/proc/self/ns/{kind}") for kind in ("net", "mnt", "pid")]


def check_isolation(outer: list[str]) -> None:
    """Exits unless this process has namespaces other than `outer`, and a network that nothing has used."""
    if len(outer) != 3 or set(outer) & set(namespaces()):
        raise SystemExit("a drill needs its own namespaces")
    links = json.loads(sh("ip -json link"))
    if any("UP" in link["flags"] for link in links) or sh("ip route show table all"):
        raise SystemExit("a drill needs a network without routes")
    if " shared:" in Path("/proc/self/mountinfo").read_text():
        raise SystemExit("a drill needs private mounts")


class Network:
    def __init__(self, outer: list[str]) -> None:
        check_isolation(outer)
        self.delay_s = 0.0
        """For each way to and from hosts that are added later."""
        self._numbers = itertools.count(11)
        self._names = ""
        search = f"{DOMAIN} svc.cluster.local cluster.local"
        Path("resolv.conf").write_text(f"nameserver {GATEWAY}\nsearch {search}\noptions ndots:5\n")
        sh(f"""mount --no-mtab --bind resolv.conf /etc/resolv.conf; mount --no-mtab -t tmpfs run /run
            ip link set lo up; ip link add br0 address 02:00:00:00:00:01 up type bridge
            ip addr add {GATEWAY}/24 dev br0; touch hosts""")
        self._dns = spawn(f"dnsmasq -d -C /dev/null --no-resolv --no-hosts --local=/#/ -H {Path.cwd()}/hosts")
        until(lambda: "/hosts" in Path("dnsmasq.log").read_text(), 20)

    def publish(self, addresses: dict[str, str]) -> None:
        """Sets all names of pods. The Services with one address are on the gateway."""
        names = f"{GATEWAY} kubernetes.default.svc.cluster.local lineate-clients.{DOMAIN}\n"
        names += "".join(f"{address} {name}.{DOMAIN}\n" for name, address in addresses.items())
        if names != self._names:
            self._names = names
            Path("hosts").write_text(names)
            self._dns.send_signal(signal.SIGHUP)

    def add_host(self) -> str:
        """Returns a new address, which is also the name of its namespace."""
        number = next(self._numbers)
        host = f"192.0.2.{number}"
        sh(f"ip netns add {host}")
        if self.delay_s:
            near, far = _tap(f"v{number}"), _tap("eth0")
            sh(f"ip link set eth0 netns {host}")
            _delay(near, far, self.delay_s)
            _delay(far, near, self.delay_s)
        else:
            sh(f"ip link add v{number} type veth peer name eth0 netns {host}")
        sh(f"""ip link set v{number} master br0 up; ip -n {host} addr add {host}/24 dev eth0
            ip -n {host} link set eth0 up; ip -n {host} link set lo up""")
        return host

    def unplug(self, host: str) -> None:
        sh(f"ip -n {host} link set eth0 down")

    def drop(self, source: str, target: str, percent: int) -> None:
        inside = "" if target == GATEWAY else f"ip netns exec {target}"
        some = f"numgen random mod 100 < {percent}" if percent < 100 else ""
        chain = "add table ip f; add chain ip f i { type filter hook input priority 0; }"
        sh(f"{inside} nft '{chain}; add rule ip f i ip saddr {source} {some} drop'")

    def heal(self) -> None:
        sh("nft flush ruleset; ip -all netns exec nft flush ruleset")


def _tap(name: str) -> int:
    device = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", name.encode(), TAP_WITHOUT_HEADER))
    return device


def _delay(source: int, target: int, delay_s: float) -> None:
    """Passes frames on later, until the process ends. Not every kernel has netem."""
    frames: queue.Queue[tuple[bytes, float]] = queue.Queue(10_000)

    def receive() -> None:
        while frame := os.read(source, 65536):
            frames.put((frame, time.monotonic() + delay_s))

    def send() -> None:
        for frame, due in iter(frames.get, None):
            time.sleep(max(0, due - time.monotonic()))
            with suppress(OSError):  # The link is down.
                os.write(target, frame)

    for work in (receive, send):
        threading.Thread(target=work, daemon=True).start()
