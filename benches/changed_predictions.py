"""Compares `recall --predictions --changed --output` with a training set that has as many labels.

    PYTHONPATH=python:python/tests .venv/bin/python benches/changed_predictions.py target/release/lineate

Every prediction has read the bad load. It exits with 1 if an answer is wrong or the goal is missed. It needs Linux and
the packages of `python/requirements.txt`.
"""

from __future__ import annotations

import argparse
import contextlib
import os
import statistics
import subprocess
import sys
import tempfile
import time
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

import lineate
import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
from bench.running import Section

# The helpers of the tests have no types, and are not on the path of mypy.
from program import binary, environment, serving  # type: ignore[import-not-found]

FEATURES = [f"f{number}" for number in range(10)]
ROUNDS = 10
"""How often each customer is scored."""
MOST_RATIO = 3
PATIENCE_S = 600
POLL_S = 0.005
TRAINING = "dataset create --service risk --spine labels.parquet --output training.parquet"


@dataclass(frozen=True)
class CommandCost:
    """The memory is the most that each process has had resident."""

    seconds: float
    server_mib: float
    command_mib: float


def people(customers: int) -> pa.Table:
    """The right rows. The key of a customer is the position of its row."""
    values = dict(zip(FEATURES, np.random.default_rng(1).random((len(FEATURES), customers)), strict=True))
    at = pa.repeat(datetime(2024, 1, 1, tzinfo=UTC), customers)
    return pa.table({"id": np.arange(customers), "at": at, **values})


def prepare(directory: Path, right: pa.Table, wrong_every: int) -> str:
    """Logs predictions from a bad load, writes a label for each, and replaces the load. Returns its node."""
    ids = right["id"].to_numpy()
    wrong = right.drop_columns("f0").append_column("f0", [np.where(ids % wrong_every, right["f0"], -1.0)])
    customer = lineate.Entity("customer", {"id": "int64"})
    view = lineate.View("people", customer, dict.fromkeys(FEATURES, "float64"), event_time="at")
    labels = []
    with serving(directory) as server, lineate.connect(server.address) as store:
        store.apply(view, lineate.Service("risk", [view]), quiet=True)
        bad = store.ingest(view, wrong)
        with contextlib.closing(store.log_predictions(store.register_model("risk"))) as log:
            for seed in range(ROUNDS):
                keys = pa.table({"id": np.random.default_rng(seed).permutation(ids)})
                features = store.get_batch("risk", keys)
                log.add(features, keys["id"].cast("float64"))
                labels.append(keys.append_column("at", pa.repeat(features.as_of, len(keys))))
        store.ingest(view, right, replace=bad, yes=True)
    pq.write_table(pa.concat_tables(labels), directory / "labels.parquet")
    return bad.node


def peak_mib(process: int) -> float:
    """The most resident memory that a process has had, or 0 if it is ending."""
    words = Path(f"/proc/{process}/status").read_text().partition("VmHWM:")[2].split()
    return int(words[0]) / 1024 if words else 0


def run(directory: Path, line: str) -> CommandCost:
    """Each command has a new process of the server, so that its peak is its own."""
    with serving(directory) as server:
        words = [binary(), "--addr", server.address, *line.split(), "--format", "json"]
        began, command_mib = time.perf_counter(), 0.0
        with subprocess.Popen(words, cwd=directory, env=environment(), stdout=subprocess.DEVNULL) as command:
            # The peak that `wait4` reports would include the memory of this script.
            while command.poll() is None and time.perf_counter() - began < PATIENCE_S:
                command_mib = max(command_mib, peak_mib(command.pid))
                time.sleep(POLL_S)
            command.kill()
        if command.returncode:
            raise SystemExit(f"`lineate {line}` has failed")
        return CommandCost(time.perf_counter() - began, peak_mib(server.process.pid), command_mib)


def check(directory: Path, right: pa.Table, wrong_every: int) -> None:
    """Ends the benchmark unless exactly the predictions with a wrong value are listed, with all their values."""
    found = pq.read_table(directory / "changed.parquet").sort_by("id")
    rows = right.take(np.arange(0, len(right), wrong_every).repeat(ROUNDS))
    wanted = {f"{role}.people__{name}": rows[name] for role in ("served", "corrected") for name in FEATURES}
    wanted |= {"id": rows["id"], "output": rows["id"]}
    wanted |= {"served.people__f0": np.full(len(rows), -1.0), "status": np.full(len(rows), "changed")}
    if wrong := [name for name, values in wanted.items() if not np.array_equal(found[name], values)]:
        raise SystemExit(f"{len(found)} predictions are listed for {len(rows)}, and these columns are wrong: {wrong}")
    if len(found["prediction_id"].unique()) != len(rows):
        raise SystemExit("a prediction is listed twice")
    trained = pq.read_table(directory / "training.parquet", columns=["id", "people__f0"])
    if len(trained) != ROUNDS * len(right) or trained["people__f0"] != right["f0"].take(trained["id"]):
        raise SystemExit("the training set is wrong")


def compare(predictions: int, wrong_every: int, pairs: int) -> float:
    """Prints two rows of the table, and returns the median ratio. The commands take turns in going first."""
    right = people(predictions // ROUNDS)
    costs: dict[str, list[CommandCost]] = {"training set": [], "`--changed`": []}
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        recall = f"recall {prepare(directory, right, wrong_every)} --predictions --changed --output changed.parquet"
        for pair in range(pairs):
            turns = list(zip(costs.values(), (f"{TRAINING} pair{pair}", recall), strict=True))
            for measured, line in reversed(turns) if pair % 2 else turns:
                measured.append(run(directory, line))
            check(directory, right, wrong_every)
            for file in ("training.parquet", "changed.parquet"):
                (directory / file).unlink()
    ratios = [changed.seconds / training.seconds for training, changed in zip(*costs.values(), strict=True)]
    ratio = f"{statistics.median(ratios):.2f}x ({min(ratios):.2f} to {max(ratios):.2f})"
    for (title, measured), shown in zip(costs.items(), ("", ratio), strict=True):
        seconds = statistics.median(cost.seconds for cost in measured)
        memory = f"{max(one.server_mib for one in measured):.0f} | {max(one.command_mib for one in measured):.0f}"
        print(f"| {title} | {ROUNDS * len(right):,} | {seconds:.2f} | {shown} | {memory} |", flush=True)
    return float(statistics.median(ratios))


def main(_section: Section) -> bool:
    """Prints a table in Markdown, and returns whether the goal is met."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("lineate", type=Path, help="a release build")
    parser.add_argument("--predictions", type=int, default=1_000_000, help="a first store has a tenth of them")
    parser.add_argument("--wrong-every", type=int, default=40, metavar="N", help="one of N customers has a bad value")
    parser.add_argument("--pairs", type=int, default=5, help="the turns of each command")
    options = parser.parse_args()
    os.environ["LINEATE_BIN"] = str(options.lineate.resolve())
    print("| command | rows | seconds | ratio (range) | peak of the server, MiB | peak of the command, MiB |")
    print("|---|---:|---:|---:|---:|---:|")
    compare(options.predictions // 10, options.wrong_every, options.pairs)
    is_met = compare(options.predictions, options.wrong_every, options.pairs) <= MOST_RATIO
    print(f"\nThe goal of at most {MOST_RATIO}x at full size is {'met' if is_met else 'MISSED'}.", file=sys.stderr)
    return is_met


if __name__ == "__main__":
    sys.exit(0 if main(Section("")) else 1)
