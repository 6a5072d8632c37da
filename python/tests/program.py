"""The real binary as a stranger runs it: a process per command, JSON in and out, a server on a loopback port."""

import contextlib
import fcntl
import importlib.util
import json
import os
import re
import secrets
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
KINDS = {"invalid", "not_found", "already_exists", "conflict", "not_leader", "unavailable", "resource_exhausted"}
KINDS |= {"unauthenticated", "permission_denied", "corrupt", "internal"}
FOREIGN = ("LINEATE_", "OTEL_", "RUST_")
DEADLINE_S = 120
# The panics of libraries on hostile or damaged bytes are caught in silence; any that is heard is a bug.
PANIC = re.compile(r"panicked at")


def binary() -> Path:
    """The program: `LINEATE_BIN`, or what `cargo build` left."""
    default = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")) / "quick/lineate"
    program = Path(os.environ.get("LINEATE_BIN", default))
    advice = "run `cargo build --profile quick -p lineate`, or name one in LINEATE_BIN"
    assert program.exists(), f"there is no {program}; {advice}"
    return program.resolve()


def module_of(script: Path):
    """A script that the program wrote, as a module of its own. Other tests have scripts of the same name.

    The modules beside it are the same for all of them, and are imported once.
    """
    spec = importlib.util.spec_from_file_location(f"{script.stem}_{secrets.token_hex(8)}", script)
    module = sys.modules[spec.name] = importlib.util.module_from_spec(spec)
    sys.path.insert(0, str(script.parent))
    try:
        spec.loader.exec_module(module)
    finally:
        sys.path.pop(0)
    return module


def environment(**more: str) -> dict[str, str]:
    """The environment of a process, without what would send its commands or its traces elsewhere."""
    kept = {name: value for name, value in os.environ.items() if not name.startswith(FOREIGN)}
    return kept | more


@dataclass
class Run:
    """The result of a run of the program."""

    words: tuple[str, ...]
    code: int
    stdout: str
    stderr: str

    def document(self) -> dict:
        """The one JSON document of a run that succeeded."""
        assert self.code == 0, f"{self.words} ended with {self.code}: {self.stderr}"
        return json.loads(self.stdout)

    def findings(self) -> list[dict]:
        """What `verify` found, whether that was something or nothing."""
        report = json.loads(self.stdout)
        assert report["verified"] == (report["findings"] == []) == (self.code == 0), self
        return report["findings"]

    def error(self) -> dict:
        """The error of a run that failed: one JSON document on standard error, nothing on standard output."""
        assert self.code in (1, 2), f"{self.words} ended with {self.code}: {self.stdout} {self.stderr}"
        assert self.stdout == "", f"{self.words}: {self.stdout}"
        document = json.loads(self.stderr)
        assert set(document) == {"error"}
        assert set(document["error"]) - {"actions"} == {"kind", "message", "details"}
        assert document["error"]["kind"] in KINDS
        return document["error"]


@dataclass
class Lineate:
    """The program in a directory, with the words that say which store is meant."""

    directory: Path
    target: tuple[str, ...] = ("--data-dir", "store")

    def run(self, *words: str | Path, stdin: str | bytes = b"", env: dict[str, str] | None = None) -> Run:
        """Runs a command as it is written."""
        line = tuple(str(word) for word in (*self.target, *words))
        given = stdin.encode() if isinstance(stdin, str) else stdin
        ended = subprocess.run(
            [binary(), *line],
            cwd=self.directory,
            input=given,
            capture_output=True,
            env=env or environment(),
            timeout=DEADLINE_S,
            check=False,
        )
        return Run(line, ended.returncode, ended.stdout.decode(), ended.stderr.decode())

    def json(self, *words: str | Path, stdin: str | bytes = b"") -> dict:
        """Runs a command that must succeed, and returns its document."""
        return self.run(*words, "--format", "json", stdin=stdin).document()

    def refused(self, *words: str | Path, stdin: str | bytes = b"", kind: str = "invalid") -> str:
        """Runs a command that must fail with this kind of error, and returns its message."""
        run = self.run(*words, "--format", "json", stdin=stdin)
        error = run.error()
        assert run.code == 1, run
        assert error["kind"] == kind, error
        return error["message"]

    def rows(self) -> int:
        """The rows of the store, sealed and open."""
        status = self.json("cluster", "status")
        return status["sealed_rows"] + status["open_rows"]

    def verified(self) -> None:
        """Re-hashes and re-proves the whole store."""
        report = self.json("verify")
        assert report["verified"] and report["findings"] == [], report

    def write(self, name: str, content: str | bytes) -> Path:
        """Writes a file beside the store."""
        path = self.directory / name
        path.write_bytes(content.encode() if isinstance(content, str) else content)
        return path


@dataclass
class Server:
    """A server in a process of its own."""

    process: subprocess.Popen
    directory: Path
    address: str
    resp: str | None = None
    """Where it answers Redis clients, if `LINEATE_RESP` says so."""
    ended: bool = False

    @property
    def client(self) -> Lineate:
        """The program, asking this server."""
        return Lineate(self.directory, ("--addr", self.address))

    def reports_read(self) -> int:
        """How many reports of MLflow and OpenLineage it has read again. It needs `LINEATE_LOG=lineate=debug`."""
        log = (self.directory / "server.log").read_text()
        return sum(map(int, re.findall(r"reading earlier reports records=(\d+)", log)))

    @contextlib.contextmanager
    def paused(self) -> Iterator[None]:
        """None of its threads runs for a while."""
        self.process.send_signal(signal.SIGSTOP)
        try:
            # A signal takes a moment. WNOWAIT leaves the exit code to `process`, should it have ended.
            os.waitid(os.P_PID, self.process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)
            yield
        finally:
            self.process.send_signal(signal.SIGCONT)

    def stop(self) -> None:
        """Asks it to finish what is under way and to end."""
        self.ended = True
        self.process.send_signal(signal.SIGTERM)
        assert self.process.wait(DEADLINE_S) == 0, (self.directory / "server.log").read_text()

    def kill(self) -> None:
        """Ends it as a power cut of the process would."""
        self.ended = True
        self.process.kill()
        self.process.wait()


@contextlib.contextmanager
def serving(
    directory: Path, data_dir: str = "store", listen: str = "127.0.0.1:0", **variables: str
) -> Iterator[Server]:
    """Serves a store on a port of its own. On leaving it must end well, unless it was ended before."""
    words = ["serve", "--data-dir", data_dir, "--listen", listen, "--format", "json"]
    log = directory / "server.log"
    with log.open("ab") as stderr:
        process = subprocess.Popen(
            [binary(), *words],
            cwd=directory,
            stdout=subprocess.PIPE,
            stderr=stderr,
            env=environment(**variables),
        )
    try:
        started = _started(process, log)
        server = Server(process, directory, started["address"], started["resp"])
        yield server
        if not server.ended:
            server.stop()
        assert not PANIC.search(log.read_text()), log.read_text()
    finally:
        process.kill()
        process.wait()
        process.stdout.close()


def clock_at(now: datetime) -> dict[str, str]:
    """The variables of a server whose clock starts at this time. It needs `faketime`, and then `accept-clock`."""
    library = subprocess.check_output(["faketime", "-m", "-f", "+0", "printenv", "LD_PRELOAD"], text=True).strip()
    offset = f"{now.timestamp() - time.time():+.0f}"
    return {"LD_PRELOAD": library, "FAKETIME": offset, "FAKETIME_DONT_FAKE_MONOTONIC": "1"}


@contextlib.contextmanager
def clustered(directory: Path) -> Iterator[list[str]]:
    """The addresses of the servers of a `running_cluster`."""
    with running_cluster(directory) as started:
        yield started["addresses"]


@contextlib.contextmanager
def running_cluster(directory: Path) -> Iterator[dict]:
    """What `cluster up` says about three servers that are one store. A busy machine does not replace their leader."""
    with turn_for_cluster():
        yield from _cluster(directory)


@contextlib.contextmanager
def turn_for_cluster() -> Iterator[None]:
    """Only one cluster runs at a time in all processes of the tests, so a test must not start one inside of another."""
    # The program is the file that all these processes share. Closing it releases the lock.
    with binary().open("rb") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield


def _cluster(directory: Path) -> Iterator[dict]:
    variables = environment(LINEATE_ELECTION_TIMEOUT="4s")
    words = ["cluster", "up", "--data-dir", "cluster", "--port", str(free_port(1, 10, 11, 20, 21)), "--format", "json"]
    log = directory / "cluster.log"
    with log.open("ab") as stderr:
        process = subprocess.Popen(
            [binary(), *words], cwd=directory, stdout=subprocess.PIPE, stderr=stderr, env=variables
        )
    try:
        yield _started(process, log)
    finally:
        process.send_signal(signal.SIGTERM)
        process.wait(DEADLINE_S)
        process.stdout.close()


def free_port(*others: int) -> int:
    """A port that is free, as are those higher by `others`. Systems give none of these to programs that ask for any."""
    while True:
        # Above the ports that the Rust tests reserve.
        port = 30_000 + secrets.randbelow(2_700)
        with contextlib.suppress(OSError), contextlib.ExitStack() as taken:
            for more in (0, *others):
                taken.enter_context(socket.create_server(("127.0.0.1", port + more)))
            return port


def _started(process: subprocess.Popen, log: Path) -> dict:
    """The document a server prints once it listens."""
    text = ""
    for line in process.stdout:
        text += line.decode()
        with contextlib.suppress(json.JSONDecodeError):
            return json.loads(text)
    raise AssertionError(f"the server did not start: {text} {log.read_text()}")


def copied(path: Path, to: Path) -> Path:
    """A copy of a file or a directory, without the room that files have left. No process has a store in it open."""
    subprocess.run(["cp", "-r", "--sparse=always", path, to], check=True)
    return to
