"""Measures training sets with offsets, counts of values, totals of all time, unique values and half-lives.

    PYTHONPATH=python:python/tests .venv/bin/python benches/ranking_features.py target/release/lineate

Polars and DuckDB compute the same values in the same run. A second store has ten times the events of the same cards, to
show how the time of a training set and the memory of `over: all` grow. The group `windows` has plain windows, for
comparison. It needs Linux and the packages of `python/requirements.txt`. The program needs no SQL.

With `--against`, another release takes the place of the peers. Before 0.11, that needs `--only windows`.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import logging
import os
import statistics
import subprocess
import sys
import tempfile
import time
import urllib.request
import warnings
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import lineate
import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq
from bench.running import Section, Spread

# The helpers of the tests have no types, and are not on the path of mypy.
from program import ROOT, Server, binary, serving  # type: ignore[import-not-found]

WINDOWS = ["1h", "1d", "7d", "30d"]
LAGS = {"over": ["7d"], "offset": ["0s", "7d", "14d", "21d"]}
GROUPS: dict[str, list[dict[str, Any]]] = {
    "offsets": [
        {"name": "count", "count": "*", **LAGS},
        {"name": "sum", "sum": "amount", **LAGS},
        {"name": "merchants", "distinct": "merchant_id", "over": ["14d"], "offset": ["14d"]},
    ],
    "counts": [
        {"name": "top", "top_k": "category", "k": 3, "over": ["30d"]},
        {"name": "mode", "mode": "category", "over": ["30d"]},
        {"name": "mix", "histogram": "category", "k": 8, "over": ["30d"]},
    ],
    "lifetime": [
        {"name": "count", "count": "*", "over": ["all"]},
        *({"name": function, function: "amount", "over": ["all"]} for function in ("sum", "avg", "max")),
        {"name": "last", "last_k": "merchant_id", "k": 10, "over": ["all"]},
    ],
    "unique": [{"name": "recent", "last_k": "category", "k": 5, "unique": True, "over": ["30d"]}],
    "decay": [
        {"name": "pace", "count": "*", "half_life": "7d", "over": ["28d"]},
        {"name": "heat", "sum": "amount", "half_life": "7d", "over": ["28d"]},
    ],
    "windows": [
        {"name": "count", "count": "*", "over": WINDOWS},
        *({"name": function, function: "amount", "over": WINDOWS} for function in ("sum", "avg", "max")),
    ],
}
"""The aggregates of each training set. `peers/ranking.py` and `peers/windows.py` have the same numbers."""
PEERS = ("Polars", "DuckDB")

START_MS, PERIOD_MS = 1_704_067_200_000, 60 * 86_400_000
EVENTS_PER_CARD, EVENTS_PER_LABEL, SKEW = 100, 10, 1.05
CATEGORIES, MERCHANTS = 20, 1_000
ROWS_AT_ONCE, KEYS_AT_ONCE = 1_000_000, 1_000
WANTED_SPEED, LINEAR = 3.0, 12.0
"""Ten times the events may take `LINEAR` times as long. Sorting grows a little faster than the events."""
CLEARLY_SLOWER = 1.5
"""A peer that takes so many times as long as the other one runs only once."""
IDLE_S, PATIENCE_S = 0.3, 300


@dataclass(frozen=True)
class Data:
    """Generated files, in a directory that also gets the store and the results."""

    directory: Path
    events: int
    cards: pa.Array

    @property
    def payments(self) -> Path:
        return self.directory / "payments.parquet"

    @property
    def labels(self) -> Path:
        return self.directory / "labels.parquet"


@dataclass(frozen=True)
class Cost:
    """What one training set took."""

    seconds: float
    cpu_s: float


@dataclass(frozen=True)
class Served:
    """A server that has loaded the events, and a client of it."""

    data: Data
    server: Server
    store: lineate.Store

    def cpu_s(self) -> float:
        """The processor time of all its threads. Linux derives the number of this clock from that of the process."""
        return time.clock_gettime(~self.server.process.pid << 3 | 2)

    def settle(self) -> None:
        """Waits until its background work is done."""
        deadline = time.monotonic() + PATIENCE_S
        while time.monotonic() < deadline:
            before = self.cpu_s()
            time.sleep(IDLE_S)
            if self.cpu_s() - before < IDLE_S / 20:
                return
        raise SystemExit("the server stays busy")

    def metric(self, name: str) -> float:
        """The sum of the lines of a metric."""
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with opener.open(f"http://{self.server.address}/metrics") as page:
            return sum(float(line.split()[-1]) for line in page.read().decode().splitlines() if line.startswith(name))

    def mib(self, field: str) -> float:
        """A line of the status of the process."""
        return int(Path(f"/proc/{self.server.process.pid}/status").read_text().partition(field)[2].split()[0]) / 1024

    def define(self, groups: list[str]) -> None:
        """Applies some groups."""
        self.store.apply(definitions(groups), quiet=True)
        self.settle()

    def make(self, group: str) -> Cost:
        """Times a training set from the upload of the labels to the Parquet file of the client."""
        cpu_s, since = self.cpu_s(), time.perf_counter()
        self.store.training_set(self.data.labels, group).save(self.data.directory / "Lineate.parquet")
        return Cost(time.perf_counter() - since, self.cpu_s() - cpu_s)


def definitions(groups: list[str]) -> str:
    """The events, and for each group a view and a service of its name."""
    columns = {"payment_id": "int64", "amount": "float64", "merchant_id": "int64", "category": "string"}
    payments = {"name": "payments", "entity": "card", "event_time": "event_timestamp", "identity": ["payment_id"]}
    features = [{"name": name, "type": kind} for name, kind in columns.items()]
    views = [{"name": name, "entity": "card", "events": "payments", "aggregates": GROUPS[name]} for name in groups]
    document = {
        "project": "main",
        "entities": [{"name": "card", "keys": [{"name": "card_id", "type": "string"}]}],
        "views": [{**payments, "features": features}, *views],
        "services": [{"name": name, "features": [f"{name}.*"]} for name in groups],
    }
    return json.dumps(document, indent=1)


def generate(directory: Path, events: int, cards: int, labels: int) -> Data:
    """Writes payments in the order of their times, which all differ. A label has the card and the time of a payment."""
    directory.mkdir()
    chance, step_ms = np.random.default_rng(1), PERIOD_MS // events
    # The order of the keys says nothing about their frequency.
    data = Data(directory, events, pa.array([f"card-{card * 0x9E37_79B1 % 2**32:08x}" for card in range(cards)]))
    categories = pa.array([f"category-{number}" for number in range(CATEGORIES)])

    def zipf(values: int, rows: int) -> Any:
        weights = np.arange(1, values + 1) ** -SKEW
        return chance.choice(values, rows, p=weights / weights.sum())

    def batch(first: int) -> pa.Table:
        rows = np.arange(first, min(first + ROWS_AT_ONCE, events))
        times_ms, owners = START_MS + rows * step_ms + chance.integers(step_ms, size=len(rows)), zipf(cards, len(rows))
        # Each card has its own favourites.
        merchants = (zipf(MERCHANTS, len(rows)) + owners) % MERCHANTS
        columns = {
            "card_id": data.cards.take(owners),
            "event_timestamp": pa.array(times_ms * 1000, pa.timestamp("us", "UTC")),
            "payment_id": rows,
            "amount": np.ceil(chance.lognormal(3.5, 1.3, len(rows)) * 100) / 100,
            "merchant_id": merchants,
            "category": categories.take(merchants % CATEGORIES),
        }
        return pa.table(columns)

    drawn, asked = chance.integers(events, size=labels), []
    with contextlib.ExitStack() as files:
        for first in range(0, events, ROWS_AT_ONCE):
            table = batch(first)
            if first == 0:
                writer = files.enter_context(pq.ParquetWriter(data.payments, table.schema, compression="zstd"))
            writer.write_table(table)
            inside = drawn[(first <= drawn) & (drawn < first + len(table))]
            asked.append(table.select(["card_id", "event_timestamp"]).take(inside - first))
    pq.write_table(pa.concat_tables(asked).take(chance.permutation(labels)), data.labels, compression="zstd")
    return data


@contextlib.contextmanager
def started(data: Data) -> Iterator[Served]:
    """Serves the store beside the files, with default settings."""
    with serving(data.directory) as server, lineate.connect(server.address) as store:
        yield Served(data, server, store)


@contextlib.contextmanager
def loaded(data: Data) -> Iterator[Served]:
    """Loads the events, and restarts the server, so that it has no memory left from the load."""
    with started(data) as served:
        served.define([])
        served.store.ingest("payments", data.payments)
        served.settle()
    with started(data) as served:
        yield served


def run_peer(peer: str, group: str, data: Data) -> Cost:
    """Runs a peer in a process of its own. Starting Python and importing the engine are not timed."""
    script = ROOT / "benches/peers" / f"{peer.lower()}_{'prefix_sums' if group == 'windows' else 'ranking'}.py"
    words = [sys.executable, script, "--events", data.payments, "--labels", data.labels]
    words += ["--output", data.directory / f"{peer}.parquet", *([] if group == "windows" else ["--group", group])]
    variables = {**os.environ, "PYTHONPATH": str(ROOT / "python")}
    answer = json.loads(subprocess.run(words, check=True, stdout=subprocess.PIPE, env=variables).stdout)
    return Cost(sum(answer["seconds"].values()), answer["cpu_seconds"])


def leaves(column: pa.Array) -> list[pa.Array]:
    """The lengths of a column's lists, and their plain values. A map is a list of keys and values."""
    if pa.types.is_map(column.type):
        return leaves(column.cast(pa.list_(pa.struct([column.type.key_field, column.type.item_field]))))
    if pa.types.is_list(column.type) or pa.types.is_large_list(column.type):
        return [pc.list_value_length(column), *leaves(column.flatten())]
    if pa.types.is_struct(column.type):
        return [leaf for field in column.flatten() for leaf in leaves(field)]
    return [column]


def check_agreement(ours: pa.Table, theirs: pa.Table, peer: str) -> None:
    """Compares all values. The peers subtract running totals, so their floats only have to be close."""

    def agree(left: pa.Array, right: pa.Array) -> bool:
        if not pa.types.is_floating(left.type):
            return bool(left.equals(right.cast(left.type)))
        floats = (one.to_numpy(zero_copy_only=False) for one in (left, right))
        return np.allclose(next(floats), next(floats), rtol=1e-5, atol=1e-4, equal_nan=True)

    for name in ours.column_names:
        left, right = (leaves(column.combine_chunks()) for column in (ours[name], theirs[name.rpartition("__")[2]]))
        if len(left) != len(right) or not all(map(agree, left, right)):
            raise SystemExit(f"{peer} does not agree with Lineate in `{name}`")


def spread(values: list[float]) -> str:
    """The median, the least and the most."""
    middle, low, high = (f"{of(values):.3g}" for of in (statistics.median, min, max))
    return f"{middle} ({low} to {high})" if len(values) > 1 else middle


def median_s(costs: list[Cost]) -> float:
    """The median of the elapsed times."""
    return statistics.median(cost.seconds for cost in costs)


def add_speed(section: Section, what: str, wanted: float, ours: list[Cost], peers: dict[str, list[Cost]]) -> None:
    """Adds the ratio to the fastest peer to the goals."""
    peer = min(peers, key=lambda name: median_s(peers[name]))
    own_s, peer_s = (Spread.of([cost.seconds for cost in costs]) for costs in (ours, peers[peer]))
    section.at_least(wanted, "x", f"{what}: times as fast as {peer}, the fastest peer", peer_s.over(own_s))


def compare_speed(section: Section, served: Served, group: str, runs: int) -> list[Cost]:
    """Prints a row of the table, and returns Lineate's runs. The programs take turns."""
    ours: list[Cost] = []
    peers: dict[str, list[Cost]] = {peer: [] for peer in PEERS}
    for run in range(runs):
        ours.append(served.make(group))
        served.settle()
        for peer, costs in peers.items():
            if run == 0 or costs[0].seconds < CLEARLY_SLOWER * min(other[0].seconds for other in peers.values()):
                costs.append(run_peer(peer, group, served.data))
    for peer in PEERS:
        results = [pq.read_table(served.data.directory / f"{name}.parquet") for name in ("Lineate", peer)]
        check_agreement(results[0], results[1], peer)
    speed = min(map(median_s, peers.values())) / median_s(ours)
    add_speed(section, f"training set for ranking, {group}", 1 if group == "windows" else WANTED_SPEED, ours, peers)
    goal = "" if group == "windows" else "met" if speed >= WANTED_SPEED else "**missed**"
    seconds = " | ".join(spread([cost.seconds for cost in costs]) for costs in (ours, *peers.values()))
    cpu_s = " / ".join(f"{statistics.median(cost.cpu_s for cost in costs):.3g}" for costs in (ours, *peers.values()))
    print(f"| {group} | {seconds} | {cpu_s} | {speed:.2f}x | {goal} |", flush=True)
    return ours


def measure_memory(served: Served) -> list[float]:
    """Serves only `over: all`. Returns the MiB of the cache, of the process, and at its peak, with all cards cached."""
    served.define(["lifetime"])
    cards = served.data.cards
    for is_cached in (False, True):
        misses, counted = served.metric("lineate_cache_misses_total"), 0
        for first in range(0, len(cards), KEYS_AT_ONCE):
            found = served.store.get("lifetime", pa.table({"card_id": cards[first : first + KEYS_AT_ONCE]}))
            counted += pc.sum(found.to_arrow()["lifetime__count_all"]).as_py()
        if counted != served.data.events:
            raise SystemExit(f"lookups count {counted} events of {served.data.events}")
        if is_cached and served.metric("lineate_cache_misses_total") != misses:
            raise SystemExit("some cards do not stay in memory")
        served.settle()
    return [served.metric("lineate_cache_bytes") / 2**20, served.mib("RssAnon:"), served.mib("VmHWM:")]


def measure(section: Section, directory: Path, events: int, groups: list[str], runs: int, grows: bool) -> None:
    """Prints the tables."""
    cards, labels, memory = events // EVENTS_PER_CARD, events // EVENTS_PER_LABEL, {}
    print(f"{events:,} events of {cards:,} cards, {labels:,} labels. All values are compared with both peers.")
    print(f"Runs: {runs}. Cells have their median, with the least and the most.\n")
    times = " | ".join(f"{name}, s" for name in ("Lineate", *PEERS))
    print(f"| group | {times} | processor of each, s | speed, times the faster peer's | goal of {WANTED_SPEED:g}x |")
    print("|---|---:|---:|---:|---:|---:|---|", flush=True)
    with loaded(generate(directory / "small", events, cards, labels)) as served:
        if grows and "lifetime" in groups:
            memory[events] = measure_memory(served)
        served.define(groups)
        small = {group: compare_speed(section, served, group, runs) for group in groups}
    if not grows:
        return
    print(f"\n| group | processor, s | with {10 * events:,} events, once | ratio | goal of {LINEAR:g}x |")
    print("|---|---:|---:|---:|---|", flush=True)
    with loaded(generate(directory / "large", 10 * events, cards, labels)) as served:
        if memory:
            memory[10 * events] = measure_memory(served)
        served.define(groups)
        for group, costs in small.items():
            before, after = statistics.median(cost.cpu_s for cost in costs), served.make(group).cpu_s
            goal = "met" if after <= LINEAR * before else "**missed**"
            print(f"| {group} | {before:.3g} | {after:.3g} | {after / before:.2f}x | {goal} |", flush=True)
    if memory:
        print("\n| events served `over: all` | cache, MiB | process, MiB | its peak, MiB |\n|---:|---:|---:|---:|")
        for count, sizes in memory.items():
            print(f"| {count:,} | {' | '.join(f'{size:.1f}' for size in sizes)} |")
        print("\nAll events are older than a day. Those of the last day would be kept one by one.")


def compare_releases(directory: Path, events: int, groups: list[str], runs: int, other: str) -> None:
    """Prints the speed beside another program's. Each has its own store, and goes first in every other turn."""
    print("| group | this program, s | the other, s | processor of each, s | speed in each turn, times the other's |")
    print("|---|---:|---:|---:|---:|", flush=True)
    with contextlib.ExitStack() as servers:
        pair = []
        for name, program in (("this", binary()), ("other", other)):
            os.environ["LINEATE_BIN"] = str(program)
            data = generate(directory / name, events, events // EVENTS_PER_CARD, events // EVENTS_PER_LABEL)
            pair.append(servers.enter_context(loaded(data)))
            pair[-1].define(groups)
        for group in groups:
            costs: tuple[list[Cost], list[Cost]] = ([], [])
            for run in range(runs):
                for side in (run % 2, 1 - run % 2):
                    costs[side].append(pair[side].make(group))
                    pair[side].settle()
            ours, theirs = (pq.read_table(served.data.directory / "Lineate.parquet") for served in pair)
            if not ours.equals(theirs):
                raise SystemExit(f"the programs do not agree in `{group}`")
            seconds = " | ".join(spread([cost.seconds for cost in of_side]) for of_side in costs)
            cpu_s = " / ".join(f"{statistics.median(cost.cpu_s for cost in of_side):.3g}" for of_side in costs)
            speed = spread([second.seconds / first.seconds for first, second in zip(*costs, strict=True)])
            print(f"| {group} | {seconds} | {cpu_s} | {speed} |", flush=True)


def main(section: Section) -> None:
    """Prints tables in Markdown, and adds the goals to a section of the report."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", nargs="?", default=os.environ.get("LINEATE_BIN"), help="default: LINEATE_BIN")
    parser.add_argument("--events", type=int, default=2_000_000, help="the second store has ten times as many")
    parser.add_argument("--runs", type=int, default=3, help="of each training set beside the peers")
    parser.add_argument("--only", nargs="+", choices=GROUPS, default=list(GROUPS), help="some of the groups")
    parser.add_argument("--no-growth", action="store_true", help="leave out the second store")
    parser.add_argument("--against", metavar="PROGRAM", help="compare with another build of `lineate` instead")
    arguments = parser.parse_args()
    if arguments.against and not Path(arguments.against).is_file():
        parser.error(f"there is no file {arguments.against}")
    if not arguments.program or not Path(arguments.program).is_file():
        parser.error("name the file of a release build of `lineate`, here or in LINEATE_BIN")
    if not 1_000 <= arguments.events <= 100_000_000 or arguments.runs < 1:
        parser.error("it needs 1,000 to 100,000,000 events, and at least 1 run")
    os.environ["LINEATE_BIN"] = arguments.program
    # Like the peers' events, these have no created time, which the store warns about.
    logging.getLogger("lineate").setLevel(logging.ERROR)
    warnings.simplefilter("ignore", lineate.DataWarning)
    print(subprocess.run([binary(), "--version"], check=True, capture_output=True, text=True).stdout, file=sys.stderr)
    with tempfile.TemporaryDirectory() as name:
        if arguments.against:
            compare_releases(Path(name), arguments.events, arguments.only, arguments.runs, arguments.against)
        else:
            measure(
                section, Path(name), arguments.events, arguments.only, arguments.runs, grows=not arguments.no_growth
            )


if __name__ == "__main__":
    main(Section(""))
