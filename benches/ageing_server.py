"""A server for `ageing.py`, which tells what an operation has cost it. It needs Linux."""

from __future__ import annotations

import contextlib
import datetime
import http.client
import os
import re
import statistics
import subprocess
import time
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import grpc
import lineate as ln
from lineate import _wire

# The helpers of the tests have no types, and are not on the path of mypy.
from program import Lineate, Server, environment, serving  # type: ignore[import-not-found]

USER = ln.Entity("user", {"id": "int64"})
HOUR = datetime.timedelta(hours=1)
DAY = datetime.timedelta(days=1)
PATIENCE_S = 600
# An idle server moves a few bytes to wake its threads.
IDLE_BYTES = 4_096
# A server reads all its files once, from ten seconds after its start.
SCRUBBER_START_S = 11
SCRUBBED_BYTES_A_SECOND = 4 * 1024 * 1024
# Without a further thread for each stream, the client leaves more of the machine to the server.
CHANNEL_OPTIONS = [("grpc.enable_http_proxy", 0), ("SingleThreadedUnaryStream", 1)]


@dataclass(frozen=True)
class OperationCost:
    """What a server has spent."""

    processor_ms: float
    """With that of its processes for SQL."""
    read_bytes: float
    """With those that came from the page cache."""


def median_cost(costs: list[OperationCost]) -> OperationCost:
    """Leaves out the few operations that background work has overlapped."""
    return OperationCost(
        statistics.median(cost.processor_ms for cost in costs), statistics.median(cost.read_bytes for cost in costs)
    )


def user_view(name: str, **settings: Any) -> ln.View:
    """A view for the rows of `csv_file`."""
    return ln.View(name, USER, {"x": "float64"}, event_time="ts", **settings)


def csv_file(users: Iterable[int], at: datetime.datetime, value: float = 1.5) -> bytes:
    """One row for each user."""
    rest = f"{at.isoformat()},{value}"
    return ("id,ts,x\n" + "".join(f"{user},{rest}\n" for user in users)).encode()


def files_and_bytes(directory: Path) -> tuple[int, int]:
    """Counts the files below a directory, and the space that they take."""
    sizes = []
    for parent, _, names in os.walk(directory):
        for name in names:
            with contextlib.suppress(FileNotFoundError):
                sizes.append(os.stat(f"{parent}/{name}").st_blocks * 512)
    return len(sizes), sum(sizes)


def processor_ms(process: int) -> float:
    """Reads the clock that `clock_getcpuclockid` names, because `/proc` counts in steps of 10 ms."""
    return time.clock_gettime(~process << 3 | 2) * 1e3


@dataclass(frozen=True)
class MeasuredServer:
    """A running server, with its clients."""

    server: Server
    store: ln.Store
    channel: grpc.Channel
    directory: Path
    start_ms: float
    """The processor time until it listened."""
    listening_since: float
    """By `time.monotonic`."""

    def apply(self, *definitions: Any) -> None:
        """Applies definitions without a question."""
        self.store.apply(*definitions, yes=True, quiet=True)

    def command(self, line: str) -> str:
        """Runs a command that must succeed, and returns its output."""
        run = self.server.client.run(*line.split())
        assert run.code == 0, f"{line}: {run.stdout}{run.stderr}"
        return str(run.stdout)

    def count(self, rows: str) -> int:
        """Counts rows, which are named as after `FROM`."""
        return int(self.store.sql(f"SELECT count(*) FROM {rows}").to_arrow()[0][0].as_py())

    def page(self, path: str) -> bytes:
        """Fetches a page of the console."""
        with contextlib.closing(http.client.HTTPConnection(self.server.address, timeout=PATIENCE_S)) as connection:
            connection.request("GET", path)
            response = connection.getresponse()
            assert response.status == 200, f"{path}: {response.status}"
            return response.read()

    def load(self, view: str, name: str, content: bytes) -> None:
        """Loads one file of at most 1 MiB. The server works as for `store.ingest`, but the client much less."""
        chunk = _wire.UploadRequest(chunk=content, last=True).SerializeToString()
        upload = _wire.UploadReply.FromString(self.channel.unary_unary("/lineate.v1.Store/Upload")(chunk))
        request = _wire.IngestRequest(view=view)
        request.files.add(upload_id=upload.upload_id, name=name, hash=upload.hash)
        list(self.channel.unary_stream("/lineate.v1.Store/Ingest")(request.SerializeToString()))

    def load_unchecked(self, view: str, files: Iterable[tuple[str, bytes]]) -> None:
        """Like `load` for each name and content. It skips progress and results, so count the loads afterwards."""
        with contextlib.closing(http.client.HTTPConnection(self.server.address, timeout=PATIENCE_S)) as connection:

            def call(method: str, message: bytes) -> bytes:
                # A message of gRPC follows a byte of flags, and four with its length.
                body = len(message).to_bytes(5, "big") + message
                connection.request("POST", f"/lineate.v1.Store/{method}", body, {"content-type": "application/grpc"})
                return connection.getresponse().read()[5:]

            for name, content in files:
                chunk = _wire.UploadRequest(chunk=content, last=True).SerializeToString()
                upload = _wire.UploadReply.FromString(call("Upload", chunk))
                request = _wire.IngestRequest(view=view)
                request.files.add(upload_id=upload.upload_id, name=name, hash=upload.hash)
                call("Ingest", request.SerializeToString())

    def train(self, users: Iterable[int], at: datetime.datetime) -> ln.TrainingSet:
        """Makes the next version of the training set `labels` from the service `risk`."""
        labels = [{"id": user, "ts": at, "y": user % 2} for user in users]
        return self.store.training_set(labels, "risk", name="labels", time="ts")

    def promote(self, training: ln.TrainingSet) -> None:
        """Registers the next version of the model `risk`, and puts it into production."""
        self.store.promote(self.store.register_model("risk", datasets=[training]), "production")

    def records(self) -> int:
        """The size of the ledger."""
        return int(self.server.client.json("cluster", "status")["ledger_entries"])

    def memory_bytes(self) -> int:
        """Its resident memory, without mapped files."""
        return self._counter("status", "RssAnon") * 1024

    def cost(self, operation: Callable[..., object], *arguments: object, **options: object) -> OperationCost:
        """Calls a function, and returns what the server has spent meanwhile."""
        read_before = self._counter("io", "rchar")
        before = self._processor_times()
        operation(*arguments, **options)
        spent = sum(ms - before.get(process, 0) for process, ms in self._processor_times().items())
        return OperationCost(spent, self._counter("io", "rchar") - read_before)

    def cost_since_start(self) -> OperationCost:
        """What it has spent since it listens, without its processes for SQL. The bytes include those of the start."""
        return OperationCost(processor_ms(self.server.process.pid) - self.start_ms, self._counter("io", "rchar"))

    def wait_until_idle(self, quiet_s: float = 0.05) -> None:
        """Returns once the server has read and written nothing for a while, and none of its threads wants to run."""
        deadline = time.monotonic() + PATIENCE_S
        while time.monotonic() < deadline:
            before = self._moved_bytes()
            time.sleep(quiet_s)
            is_running = any(stat.rpartition(") ")[2][0] in "RD" for stat in self._thread_files("stat"))
            if self._moved_bytes() - before < IDLE_BYTES and not is_running:
                return
        raise TimeoutError("the server's background work does not end")

    def wait_for_scrubber(self) -> None:
        """Keeps the daily search for damaged files out of the measurements that follow."""
        deadline = time.monotonic() + PATIENCE_S
        while time.monotonic() < deadline:
            self.wait_until_idle(1)
            # It reads the log at once, and then sleeps for as long as its pace demands.
            (scrubbed,) = re.findall(rb"^lineate_scrubbed_bytes_total\S* (\S+)", self.page("/metrics"), re.MULTILINE)
            if time.monotonic() - self.listening_since > SCRUBBER_START_S + float(scrubbed) / SCRUBBED_BYTES_A_SECOND:
                return
        raise TimeoutError("the server's scrubber does not end")

    def _moved_bytes(self) -> int:
        return self._counter("io", "rchar") + self._counter("io", "wchar")

    def _counter(self, file: str, name: str) -> int:
        return int(Path(f"/proc/{self.server.process.pid}/{file}").read_text().partition(f"{name}:")[2].split()[0])

    def _thread_files(self, name: str) -> list[str]:
        texts = []
        threads = f"/proc/{self.server.process.pid}/task"
        for thread in os.listdir(threads):
            # The thread may have ended.
            with contextlib.suppress(OSError), open(f"{threads}/{thread}/{name}", "rb", buffering=0) as file:
                texts.append(file.read().decode())
        return texts

    def _processor_times(self) -> dict[int, float]:
        times = {}
        for child in map(int, " ".join(self._thread_files("children")).split()):
            with contextlib.suppress(OSError):
                times[child] = processor_ms(child)
        return times | {self.server.process.pid: processor_ms(self.server.process.pid)}


@contextlib.contextmanager
def measured_server(directory: Path, **variables: str) -> Iterator[MeasuredServer]:
    """Serves `directory/store`, which is created if it is missing."""
    directory.mkdir(parents=True, exist_ok=True)
    with serving(directory, LINEATE_LOG="warn", **variables) as server:
        start_ms = processor_ms(server.process.pid)
        channel = grpc.insecure_channel(server.address, CHANNEL_OPTIONS)
        with channel, ln.connect(server.address) as store:
            yield MeasuredServer(server, store, channel, directory, start_ms, time.monotonic())


def server_at(directory: Path, now: datetime.datetime) -> contextlib.AbstractContextManager[MeasuredServer]:
    """Serves the store with a clock that starts at this time.

    A clock that moves while the server runs would read a file whenever it is asked, which distorts all costs.
    """
    library = subprocess.check_output(["faketime", "-m", "-f", "+0", "printenv", "LD_PRELOAD"], text=True).strip()
    offset = f"{now.timestamp() - time.time():+.0f}"
    clock = {"LD_PRELOAD": library, "FAKETIME": offset, "FAKETIME_DONT_FAKE_MONOTONIC": "1"}
    # A server looks for old rows at its start, but only if it trusts its clock by then.
    if (directory / "store").exists():
        run = Lineate(directory).run("accept-clock", now.isoformat(), env=environment(**clock))
        assert run.code == 0, run.stderr
    return measured_server(directory, LINEATE_KEEP_FOR_BACKUPS="8d", **clock)
