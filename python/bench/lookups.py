"""`Store.get` beside Feast with Redis, and beside redis-py: 50 features of five views."""

from __future__ import annotations

import json
import os
import shutil
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pyarrow.parquet as pq

import lineate
from lineate._program import _address

from .running import FEAST, Section, Spread, environment, history, program

VIEWS, FEATURES = 5, 10
SECONDS = 2
TIMED_LOOKUPS = 2_000
PEERS = {"lineate": "**Lineate**, `Store.get`", "redis": "redis-py", "feast": "Feast with Redis"}


def run(scratch: Path, scale: float, runs: int) -> Section:
    entities = max(200, int(10_000 * scale))
    files = [scratch / f"v{view}.parquet" for view in range(VIEWS)]
    for seed, file in enumerate(files):
        pq.write_table(history(seed, entities, entities, FEATURES), file)
    with ExitStack() as running:
        store = running.enter_context(lineate.open(scratch / "lookups"))
        fill(store, files)
        path, port = running.enter_context(redis_server())
        # Feast does not connect to Unix sockets.
        addresses = {"lineate": store.address, "redis": path, "feast": f"127.0.0.1:{port}"}
        peers = {name: running.enter_context(Peer(name, address, files)) for name, address in addresses.items()}
        answers = {name: peer.ask(0, 0) for name, peer in peers.items()}
        assert answers["lineate"] == answers["redis"] == answers["feast"], answers
        taken: dict[tuple[int, str], list[list[float]]] = {}
        for _ in range(runs):
            for count in (1, 100):
                for name, peer in peers.items():
                    taken.setdefault((count, name), []).append(peer.ask(count, SECONDS))
    section = Section(
        "Python: lookups",
        [
            "`Store.get` of 50 features of five views, in one process after the other, each with one request under "
            "way. **redis-py**, with hiredis, reads a hash for each entity and view, all with one request. **Feast** "
            "has the same rows in Redis. It connects over TCP, and the others over Unix sockets."
        ],
    )
    for count in (1, 100):
        rates, p99s, rows = {}, {}, []
        for name, title in PEERS.items():
            rounds = taken[count, name]
            rates[name] = Spread.of([1e3 * count * VIEWS * FEATURES * len(one) / sum(one) for one in rounds])
            quantiles = [statistics.quantiles(one, n=100, method="inclusive") for one in rounds]
            p50, p99s[name] = (Spread.of([one[place] for one in quantiles]) for place in (49, 98))
            ratio = rates["lineate"].median / rates[name].median
            rows.append([title, str(rates[name]), f"{ratio:.3g}x", str(p50), str(p99s[name])])
        of_whom = "one entity" if count == 1 else f"{count} entities"
        section.table(f"50 features of {of_whom}", ["client", "values/s", "Lineate is", "p50 ms", "p99 ms"], rows)
        of_feast = rates["lineate"].over(rates["feast"])
        section.at_least(20, "x", f"values/s of `Store.get` for {of_whom}, times Feast", of_feast)
        of_redis = p99s["lineate"].over(p99s["redis"])
        section.at_most(1, "x", f"p99 of `Store.get` for {of_whom}, times redis-py", of_redis)
    compare_tls(section, scratch, files, runs)
    return section


def compare_tls(section: Section, scratch: Path, files: list[Path], runs: int) -> None:
    """Adds the processor time of the client for a lookup over TCP, with and without TLS."""
    keys = scratch / "certificates"
    program("cluster", "certificates", "--output", keys)
    identity: list[str | Path] = ["--tls-cert", keys / "node-1.pem", "--tls-key", keys / "node-1.key"]
    with (
        lineate_server(scratch / "plain") as plain_address,
        lineate_server(scratch / "tls", *identity) as tls_address,
        lineate.connect(plain_address) as plain,
        lineate.connect(tls_address, tls_ca=keys / "authority.pem") as secured,
    ):
        for store in (plain, secured):
            fill(store, files)
        rounds = [(processor_us(plain), processor_us(secured)) for _ in range(runs)]
    without, with_tls = (Spread.of(costs) for costs in zip(*rounds, strict=True))
    rows = [["plain text", str(without)], ["TLS", str(with_tls)]]
    section.table("Processor time of the client for one entity", ["connection", "µs"], rows)
    section.at_most(1.3, "x", "processor time of `Store.get` with TLS, times plain text", with_tls.over(without))


def processor_us(store: lineate.Store) -> float:
    """The mean of a lookup on an open connection, in all threads of this process."""
    store.get("model", {"id": 0})
    began_s = time.process_time()
    for number in range(TIMED_LOOKUPS):
        store.get("model", {"id": number % 200})[0]
    return (time.process_time() - began_s) / TIMED_LOOKUPS * 1e6


@contextmanager
def lineate_server(directory: Path, *options: str | Path) -> Iterator[str]:
    """The address of a server on a loopback port."""
    command = [os.environ["LINEATE_BIN"], "serve", "--listen", "127.0.0.1:0", "--format", "json", "--data-dir"]
    quiet = {**os.environ, "LINEATE_LOG": "warn"}
    with subprocess.Popen([*command, directory, *options], stdout=subprocess.PIPE, env=quiet) as process:
        try:
            address = _address(process.stdout) if process.stdout else None
            assert address, "the server ended"
            yield address
        finally:
            process.terminate()


def fill(store: lineate.Store, files: list[Path]) -> None:
    """Defines a view for each file, and the service `model` with all of them."""
    key = lineate.Entity("item", {"id": "int64"})
    views = []
    for file in files:
        names = [name for name in pq.read_schema(file).names if name.startswith("f")]
        views.append(lineate.View(file.stem, key, dict.fromkeys(names, "float64")))
    store.apply(*views, lineate.Service("model", views), quiet=True)
    for view, file in zip(views, files, strict=True):
        store.ingest(view, file)


@contextmanager
def redis_server() -> Iterator[tuple[str, int]]:
    """The Unix socket and the port of a Redis that keeps everything in memory."""
    if not shutil.which("redis-server"):
        raise SystemExit("redis-server is missing; Debian has a package of this name")
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    # The path of a socket must be short.
    with tempfile.TemporaryDirectory(prefix="redis-") as directory:
        path = f"{directory}/socket"
        command = ["redis-server", "--bind", "127.0.0.1", "--port", str(port), "--unixsocket", path]
        command += ["--save", "", "--appendonly", "no"]
        process = subprocess.Popen(command, cwd=directory, stdout=subprocess.DEVNULL)
        try:
            while not Path(path).exists():
                assert process.poll() is None, "redis-server ended"
                time.sleep(0.05)
            yield path, port
        finally:
            process.terminate()
            process.wait()


class Peer:
    """A process that looks up features."""

    def __init__(self, name: str, address: str, files: list[Path]) -> None:
        packages = [FEAST] if name == "feast" else []
        self._process = subprocess.Popen(
            [sys.executable, "-W", "ignore", "-m", "bench.peer", name, address, *files],
            env=environment(*packages),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL if name == "feast" else None,
            text=True,
        )

    def ask(self, entities: int, seconds: float) -> list[float]:
        """Latencies in milliseconds; for no entities, the features of some."""
        assert self._process.stdin and self._process.stdout
        self._process.stdin.write(f"{entities} {seconds}\n")
        self._process.stdin.flush()
        found: list[float] = json.loads(self._process.stdout.readline())
        return found

    def __enter__(self) -> Peer:
        return self

    def __exit__(self, *_: object) -> None:
        assert self._process.stdin and self._process.stdout
        self._process.stdin.close()
        self._process.stdout.close()
        self._process.wait()
