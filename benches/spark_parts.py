"""Measures how a training set in parts grows with the nodes that join it, and what these need for it.

    PYTHONPATH=python:python/tests .venv/bin/python benches/spark_parts.py target/release/lineate

One node and a cluster of three take turns with the same labels. Each node gets the same share of a processor, as if it
had a machine of its own. Threads send the parts with the steps of Spark's tasks. Spark itself does not run, because on
one machine it would take most of the processors. Then all nodes join ten times the labels, without a limit.

It needs Linux, the right to make control groups, and the packages of `python/requirements.txt`.
"""

from __future__ import annotations

import argparse
import contextlib
import logging
import os
import shutil
import statistics
import sys
import tempfile
import time
import warnings
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

import lineate
import numpy as np
import pyarrow as pa
from bench.running import Section
from lineate import _buckets, _parts

# The helpers of the tests have no types, and are not on the path of mypy.
from node_usage import measured  # type: ignore[import-not-found]
from program import running_cluster, serving  # type: ignore[import-not-found]

DEFINITIONS = """
project: main
entities: [{name: card, keys: [{name: card_id, type: int64}]}]
views:
  - {name: payments, entity: card, event_time: at, identity: row, features: [{name: amount, type: float64}]}
  - name: stats
    entity: card
    events: payments
    aggregates:
      - {name: count, count: "*", over: [1h, 1d, 7d, 30d]}
      - {name: sum, sum: amount, over: [1h, 1d, 7d, 30d]}
      - {name: avg, avg: amount, over: [1h, 1d, 7d, 30d]}
      - {name: max, max: amount, over: [1h, 1d, 7d, 30d]}
services:
  - name: fraud
    features: ["stats.*"]
    request: [{name: amount, type: float64}]
    on_demand: [{name: ratio, expression: amount / stats__avg_30d}]
"""
START_US, PERIOD_US = 1_704_067_200_000_000, 60 * 86_400_000_000
EVENTS_PER_CARD = 100
TASKS_PER_NODE = 2
WANTED_SPEED = 2.0
PERIOD_OF_SHARE_US = 10_000
IDLE_S, PATIENCE_S = 0.3, 300
MIB = 2**20


@dataclass(frozen=True)
class Nodes:
    """A store, and the process and the directory of each of its nodes."""

    store: lineate.Store
    nodes: list[tuple[int, Path]]

    def cpu_s(self) -> float:
        """The processor time of all nodes. Linux derives the number of this clock from that of the process."""
        return sum(time.clock_gettime(~process << 3 | 2) for process, _ in self.nodes)

    def settle(self) -> None:
        """Waits until their background work is done."""
        deadline = time.monotonic() + PATIENCE_S
        while time.monotonic() < deadline:
            before = self.cpu_s()
            time.sleep(IDLE_S)
            if self.cpu_s() - before < len(self.nodes) * IDLE_S / 10:
                return
        raise SystemExit("the nodes stay busy")


@dataclass(frozen=True)
class Cost:
    """What one training set took."""

    joins_s: float
    whole_s: float
    """With the snapshot, the sample and the commit."""
    cpu_s: float
    bytes: int


@contextlib.contextmanager
def cpu_share(process: int, percent: int) -> Iterator[None]:
    """Limits a process to a part of one processor, as `src/load/share.rs` does."""
    groups = Path("/sys/fs/cgroup/cpu" if Path("/sys/fs/cgroup/cpu").is_dir() else "/sys/fs/cgroup")
    group, quota_us = groups / f"lineate-bench-{process}", PERIOD_OF_SHARE_US * percent // 100
    group.mkdir()
    try:
        if (group / "cpu.max").exists():
            (group / "cpu.max").write_text(f"{quota_us} {PERIOD_OF_SHARE_US}")
        else:
            (group / "cpu.cfs_period_us").write_text(str(PERIOD_OF_SHARE_US))
            (group / "cpu.cfs_quota_us").write_text(str(quota_us))
        (group / "cgroup.procs").write_text(str(process))
        yield
    finally:
        with contextlib.suppress(OSError):  # The process may have ended.
            (groups / "cgroup.procs").write_text(str(process))
        group.rmdir()


def payments(rows: int, cards: int, seed: int) -> pa.Table:
    chance = np.random.default_rng(seed)
    times = pa.array(START_US + chance.integers(PERIOD_US, size=rows), pa.timestamp("us", "UTC"))
    return pa.table({"card_id": chance.integers(cards, size=rows), "at": times, "amount": chance.gamma(2, 30, rows)})


def divided(labels: pa.Table, rows: int) -> list[pa.Table]:
    """The partitions that `lineate.spark.training_set` has Spark make."""
    cards = labels["card_id"].combine_chunks()
    ordered = labels.take(np.lexsort([cards.to_numpy(), _buckets.buckets([cards], ["int64"]).to_numpy()]))
    return [ordered.slice(start, rows) for start in range(0, len(ordered), rows)]


def make(nodes: Nodes, partitions: list[pa.Table], output: Path) -> Cost:
    """Makes a training set, and leaves its files in `output`."""
    shutil.rmtree(output, ignore_errors=True)
    connection, cpu_s, since = nodes.store._client.connection, nodes.cpu_s(), time.perf_counter()
    with _parts.begin(nodes.store, partitions[0].schema, "fraud", output=output) as making:

        def task(turn: int) -> list[_parts.Written]:
            return making.job.join(connection, partitions[turn].to_batches(), turn)

        joining = time.perf_counter()
        with ThreadPoolExecutor(TASKS_PER_NODE * len(nodes.nodes)) as threads:
            written = [one for some in threads.map(task, range(len(partitions))) for one in some]
        joins_s = time.perf_counter() - joining
        made = making.commit(written)
    size = sum(one.part.bytes for one in written)
    if len(made) != sum(map(len, partitions)):
        raise SystemExit(f"{made} lacks labels")
    return Cost(joins_s, time.perf_counter() - since, nodes.cpu_s() - cpu_s, size)


def spread(values: list[float]) -> str:
    return f"{statistics.median(values):.2f} ({min(values):.2f} to {max(values):.2f})"


def speed(stores: list[Nodes], partitions: list[pa.Table], directory: Path, percent: int, runs: int) -> None:
    costs: list[list[Cost]] = [[] for _ in stores]
    with contextlib.ExitStack() as shares:
        for process, _ in (node for nodes in stores for node in nodes.nodes):
            shares.enter_context(cpu_share(process, percent))
        for _ in range(runs):
            for nodes, found in zip(stores, costs, strict=True):
                found.append(make(nodes, partitions, directory / "set"))
                nodes.settle()
    one, three = (nodes.store.dataset("fraud") for nodes in stores)
    if one.matches != three.matches or not three.verify():
        raise SystemExit("the training sets are not right")
    print(f"\nEach node has {percent} % of a processor. Medians of {runs} turns, with the least and the most.\n")
    print("| nodes | joins, s | with sample and commit, s | processor time of all nodes, s |\n|---|---:|---:|---:|")
    for nodes, found in zip(stores, costs, strict=True):
        cells = (spread([getattr(cost, field) for cost in found]) for field in ("joins_s", "whole_s", "cpu_s"))
        print(f"| {len(nodes.nodes)} | {' | '.join(cells)} |")
    joins = [alone.joins_s / shared.joins_s for alone, shared in zip(*costs, strict=True)]
    whole = [alone.whole_s / shared.whole_s for alone, shared in zip(*costs, strict=True)]
    verdict = "met" if statistics.median(joins) >= WANTED_SPEED else "NOT met"
    print(f"\nThree nodes join {spread(joins)} times as fast as one.")
    print(f"The goal of {WANTED_SPEED:.0f} is {verdict}.", file=sys.stderr)
    print(f"With sample and commit, they are {spread(whole)} times as fast.")


def growth(stores: list[Nodes], sizes: list[list[pa.Table]], directory: Path) -> None:
    print("\nWithout a limit. Memory is the peak of each process, and disk the most by which its directory grew.\n")
    print("| nodes | labels | parts, MiB | s | memory, MiB | disk, MiB |\n|---|---:|---:|---:|---:|---:|")
    for nodes in stores:
        for partitions in sizes:
            with measured(nodes.nodes) as usages:
                cost = make(nodes, partitions, directory / "set")
                nodes.settle()
            memory = ", ".join(f"{usage.memory / MIB:.0f}" for usage in usages)
            disk = ", ".join(f"{usage.disk / MIB:.1f}" for usage in usages)
            size = f"{sum(map(len, partitions)):,} | {cost.bytes / MIB:,.0f}"
            print(f"| {len(nodes.nodes)} | {size} | {cost.whole_s:.1f} | {memory} | {disk} |")


def main(_section: Section) -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", type=Path, help="a release build, with SQL")
    parser.add_argument("--events", type=int, default=1_000_000)
    parser.add_argument("--labels", type=int, default=500_000)
    parser.add_argument("--part-rows", type=int, default=21_000, help="the labels of a part")
    parser.add_argument("--percent", type=int, default=40, help="the share of a processor that each node gets")
    parser.add_argument("--runs", type=int, default=3)
    options = parser.parse_args()
    os.environ["LINEATE_BIN"] = str(options.program.resolve())
    warnings.simplefilter("ignore", lineate.DataWarning)
    logging.getLogger("lineate").setLevel(logging.ERROR)

    cards = options.events // EVENTS_PER_CARD
    sizes = [divided(payments(times * options.labels, cards, 2), options.part_rows) for times in (1, 10)]
    with contextlib.ExitStack() as started:
        directory = Path(started.enter_context(tempfile.TemporaryDirectory(prefix="lineate-parts-")))
        server, cluster = started.enter_context(serving(directory)), started.enter_context(running_cluster(directory))
        members = [(process, directory / f"cluster/node-{at}") for at, process in enumerate(cluster["processes"], 1)]
        stores = [
            Nodes(started.enter_context(lineate.connect(server.address)), [(server.process.pid, directory / "store")]),
            Nodes(started.enter_context(lineate.connect(",".join(cluster["addresses"]))), members),
        ]
        for nodes in stores:
            nodes.store.apply(DEFINITIONS, quiet=True)
            nodes.store.ingest("payments", payments(options.events, cards, 1))
            make(nodes, sizes[0], directory / "set")
            nodes.settle()
        print(f"{options.events:,} events of {cards:,} cards, {options.labels:,} labels in {len(sizes[0])} parts.")
        speed(stores, sizes[0], directory, options.percent, options.runs)
        growth(stores, sizes, directory)


if __name__ == "__main__":
    main(Section(""))
