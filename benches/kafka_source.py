"""Measures how a view follows a topic: its speed beside other ways to write the rows, its delay and its memory.

    PYTHONPATH=python:python/tests .venv/bin/python benches/kafka_source.py target/release/lineate

It starts one broker of Apache Kafka, and a new store for each measurement. It needs Linux, Java, Maven, the packages of
`python/requirements.txt`, and a build with connectors. The part `formats` also needs the server of PostgreSQL.
"""

from __future__ import annotations

import argparse
import contextlib
import datetime
import functools
import http.client
import json
import os
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import lineate
import pyarrow as pa
import pyarrow.compute as pc
from bench.running import Section, Spread
from confluent_kafka import Consumer, Producer, TopicPartition

# The helpers of the tests have no types, and are not on the path of mypy.
from feed_servers import Apicurio  # type: ignore[import-not-found]
from kafka_formats import FEATURES, FLAT_JSON, SCHEMA, MessageFormat, captured_update, debezium, parse_json, protobuf
from program import Server, binary, serving  # type: ignore[import-not-found]
from source_servers import Kafka  # type: ignore[import-not-found]

KEYS = 10_000
PARTITIONS = 4
BATCH_MESSAGES = 10_000
PATIENCE_S = 600
# Longer than a message waits for others of its commit.
PAUSE_S = 0.12
LOOKUP_PAUSE_S = 0.001
START = datetime.datetime(2024, 1, 1, tzinfo=datetime.UTC)
PARTS = ("json", "formats", "against")


@dataclass(frozen=True)
class Backlog:
    """A topic with the payments from 0 on."""

    broker: Kafka
    topic: str
    messages: int
    format: MessageFormat = FLAT_JSON
    registry: str | None = None


@dataclass(frozen=True)
class Served:
    """A new store with the empty view `payments`, and a client of it."""

    server: Server
    store: lineate.Store

    def define(self, **more: object) -> None:
        """Applies the view, with further fields."""
        features = [{"name": name, "type": kind} for name, kind in FEATURES.items()]
        definitions = {
            "project": "main",
            "entities": [{"name": "card", "keys": [{"name": "id", "type": "int64"}]}],
            "views": [{"name": "payments", "entity": "card", "event_time": "paid_at", "features": features, **more}],
            "services": [{"name": "fraud", "features": ["payments.*"]}],
        }
        self.store.apply(json.dumps(definitions, indent=1), quiet=True)

    def follow(self, topic: str, **settings: str) -> None:
        """Gives the view a source, and waits until it has caught up."""
        self.define(source={"connection": "events", "topic": topic, **settings})
        self.store.wait_for_source("payments", timeout=PATIENCE_S)

    def latest(self, serial: int) -> dict[str, Any]:
        """Looks up the card of a payment."""
        features = self.store.get("fraud", {"id": serial % KEYS})[0]
        return {name: features[f"payments__{name}"] for name in FEATURES}

    def peak_mib(self) -> float:
        """The most resident memory that the server has had."""
        status = Path(f"/proc/{self.server.process.pid}/status").read_text()
        return int(status.partition("VmHWM:")[2].split()[0]) / 1024

    def check(self, messages: int) -> None:
        """Checks that each payment is stored once, and all values of the last hundred."""
        serials = self.store.history("payments").to_arrow(columns=["serial"])["serial"]
        totals = {"rows": len(serials), "distinct": pc.count_distinct(serials).as_py(), "sum": pc.sum(serials).as_py()}
        if totals != {"rows": messages, "distinct": messages, "sum": messages * (messages - 1) // 2}:
            raise SystemExit(f"{messages} messages were sent, but the view has {totals}")
        for serial in range(max(messages - 100, 0), messages):
            sent, found = json.loads(payment(serial)), self.latest(serial)
            if found != {name: sent[name] for name in FEATURES}:
                raise SystemExit(f"{sent} was sent, but a lookup returns {found}")

    def check_all_values(self, messages: int) -> None:
        """Checks that the history has exactly the payments, whatever their format was."""
        stored = self.store.history("payments").to_arrow(columns=SCHEMA.names)
        if not stored.select(SCHEMA.names).cast(SCHEMA).sort_by("serial").equals(all_payments(messages)):
            raise SystemExit("the view has other values than were sent")


@dataclass(frozen=True)
class Measurement:
    """One backlog that was written to one store."""

    rows_per_s: float
    peak_mib: float


def payment(serial: int) -> bytes:
    """A message. The cards take turns, and each payment is a second after the previous one."""
    paid_at, mixed = (START + datetime.timedelta(seconds=serial)).isoformat(), serial * 2_654_435_761 % 2**32
    return (
        f'{{"id":{serial % KEYS},"paid_at":"{paid_at}","serial":{serial},"amount":{mixed % 100_000 / 100},'
        f'"merchant":"merchant-{mixed % 4_999}","country":"{("DE", "FR", "US")[mixed % 3]}",'
        f'"is_online":{"true" if mixed % 7 < 3 else "false"}}}'
    ).encode()


@functools.cache
def all_payments(messages: int) -> pa.Table:
    """The rows of a backlog, in order."""
    return parse_json([payment(serial) for serial in range(messages)])


def produce(broker: Kafka, messages: int, form: MessageFormat = FLAT_JSON, registry: str | None = None) -> Backlog:
    """Fills a new topic. The messages of a card are in one partition."""
    topic, producer = broker.topic(PARTITIONS), Producer(broker.settings(**{"enable.idempotence": True}))
    for first in range(0, messages, 5 * BATCH_MESSAGES):
        for serial in range(first, min(first + 5 * BATCH_MESSAGES, messages)):
            key, value = form.encode(serial % KEYS, payment(serial))
            producer.produce(topic, value, key, partition=serial % KEYS % PARTITIONS)
        producer.flush(PATIENCE_S)
    if sum(broker.ends(topic)) != messages:
        raise SystemExit("the broker has not taken all messages")
    return Backlog(broker, topic, messages, form, registry)


@contextlib.contextmanager
def new_store(broker: Kafka, registry: str | None = None) -> Iterator[Served]:
    """Serves a store with default settings, and removes it afterwards."""
    connection = {"name": "events", "projects": ["main"], "kafka": broker.brokers, "allow": ["topic_*"]}
    if registry:
        connection["registry"] = registry
    with tempfile.TemporaryDirectory() as name:
        Path(name, "server.yaml").write_text(json.dumps({"connections": [connection]}))
        with serving(Path(name), LINEATE_CONFIG="server.yaml") as server, lineate.connect(server.address) as store:
            served = Served(server, store)
            served.define()
            yield served


def consumed(backlog: Backlog) -> Iterator[list[bytes]]:
    """Batches of values. To be fast, the consumer joins no group, commits no offsets, and knows where to stop."""
    # By default, librdkafka pauses for a second whenever its queue is full.
    settings = {"group.id": "bench", "enable.auto.commit": False, "fetch.queue.backoff.ms": 10}
    with contextlib.closing(Consumer(backlog.broker.settings(**settings))) as consumer:
        # With `OFFSET_BEGINNING` in place of 0, it would wait half a second before its first fetch.
        consumer.assign([TopicPartition(backlog.topic, number, 0) for number in range(PARTITIONS)])
        for left in range(backlog.messages, 0, -BATCH_MESSAGES):
            messages = consumer.consume(min(left, BATCH_MESSAGES), PATIENCE_S)
            yield [message.value() or b"" for message in messages]


def by_source(served: Served, backlog: Backlog) -> None:
    """The server reads the topic."""
    served.follow(backlog.topic, **backlog.format.source)


def by_arrow(served: Served, backlog: Backlog) -> None:
    """Python decodes the batches. They are one push, so several are in flight."""
    tables = map(backlog.format.decode, consumed(backlog))
    batches = (batch for table in tables for batch in table.to_batches())
    served.store.push("payments", pa.RecordBatchReader.from_batches(SCHEMA, batches))


def by_http(served: Served, backlog: Backlog) -> None:
    """The server parses the batches. A thread posts one while the next is consumed."""
    connection = http.client.HTTPConnection(served.server.address, timeout=PATIENCE_S)

    def post(lines: bytes) -> None:
        connection.request("POST", "/v1/push/payments", lines)
        reply = connection.getresponse()
        text = reply.read().decode()
        if reply.status != http.HTTPStatus.OK:
            raise SystemExit(f"a push has failed: {text}")

    with contextlib.closing(connection), ThreadPoolExecutor(1) as thread:
        posted = thread.submit(connection.connect)
        for lines in map(b"\n".join, consumed(backlog)):
            posted.result()
            posted = thread.submit(post, lines)
        posted.result()


def measure(write: Callable[[Served, Backlog], object], backlog: Backlog, checks_all: bool = False) -> Measurement:
    """Times a way to write a backlog to a new store."""
    with new_store(backlog.broker, backlog.registry) as served:
        since = time.perf_counter()
        write(served, backlog)
        # Before the check, whose export takes memory.
        measurement = Measurement(backlog.messages / (time.perf_counter() - since), served.peak_mib())
        served.check(backlog.messages)
        if checks_all:
            served.check_all_values(backlog.messages)
    return measurement


def spread(values: list[float], digits: int = 0) -> str:
    """The median, the least and the most."""
    middle, low, high = (f"{of(values):,.{digits}f}" for of in (statistics.median, min, max))
    return f"{middle} ({low} to {high})"


def add_speed(section: Section, form: MessageFormat, ratios: list[float]) -> None:
    """Adds the ratio to a consumer to the goals."""
    section.at_least(1, "x", f"topic of {form.name}: times as fast as a Python consumer", Spread.of(ratios))


def compare_speed(section: Section, backlog: Backlog, rounds: int) -> list[Measurement]:
    """Prints a table, and returns the measurements of the source. The ways take turns in going first."""
    with tempfile.NamedTemporaryFile(suffix=".ndjson") as file:
        # This also warms up the broker.
        file.writelines(b"\n".join(values) + b"\n" for values in consumed(backlog))
        file.flush()
        ways: list[tuple[str, Callable[[Served, Backlog], object]]] = [
            ("the source", by_source),
            ("Python, `store.push` of Arrow", by_arrow),
            ("Python, lines over HTTP", by_http),
            ("`lineate push` of a file", lambda served, _: served.server.client.json("push", "payments", file.name)),
        ]
        results: dict[str, list[Measurement]] = {name: [] for name, _ in ways}
        for turn in range(rounds):
            first = turn % len(ways)
            for name, write in ways[first:] + ways[:first]:
                results[name].append(measure(write, backlog))
    of_source = results["the source"]
    print(f"\n| {backlog.messages:,} messages | rows/s | speed of the source, times this |\n|---|---:|---:|")
    to_consumers = []
    for name, runs in results.items():
        ratios = [ours.rows_per_s / run.rows_per_s for ours, run in zip(of_source, runs, strict=True)]
        ratio = "" if runs is of_source else spread(ratios, 2)
        print(f"| {name} | {spread([run.rows_per_s for run in runs])} | {ratio} |", flush=True)
        if name.startswith("Python"):
            to_consumers.append(ratios)
    add_speed(section, backlog.format, min(to_consumers, key=statistics.median))
    return of_source


def print_pairs(
    name: str, ours: Callable[[], Measurement], other: Callable[[], Measurement], pairs: int
) -> list[float]:
    """Prints a row with both speeds, and returns their ratio within each pair. The two take turns in going first."""
    our_speeds: list[float] = []
    other_speeds: list[float] = []
    sides = [(ours, our_speeds), (other, other_speeds)]
    for _ in range(pairs):
        for run, speeds in sides:
            speeds.append(run().rows_per_s)
        sides.reverse()
    ratios = [first / second for first, second in zip(our_speeds, other_speeds, strict=True)]
    print(f"| {name} | {spread(our_speeds)} | {spread(other_speeds)} | {spread(ratios, 2)} |", flush=True)
    return ratios


def warm_up(backlog: Backlog) -> None:
    """Lets the broker serve a backlog once, and Python load what decodes it."""
    for values in consumed(backlog):
        backlog.format.decode(values[:1])


def compare_programs(backlog: Backlog, earlier: str, pairs: int) -> None:
    """Prints the speed of the source beside that of an earlier program."""
    present = os.environ["LINEATE_BIN"]

    def run(program: str) -> Measurement:
        os.environ["LINEATE_BIN"] = program
        try:
            return measure(by_source, backlog, checks_all=True)
        finally:
            os.environ["LINEATE_BIN"] = present

    warm_up(backlog)
    print(f"\n| {pairs} pairs | this program, rows/s | {earlier}, rows/s | ratio |\n|---|---:|---:|---:|")
    print_pairs(f"{backlog.messages:,} of {backlog.format.name}", lambda: run(present), lambda: run(earlier), pairs)


def compare_formats(section: Section, broker: Kafka, messages: int, pairs: int) -> None:
    """Prints the speed of the source beside that of a consumer in Python, for Debezium and Protobuf."""
    update = captured_update(broker)
    print(f"\n| {pairs} pairs | the source, rows/s | Python, rows/s | ratio |\n|---|---:|---:|---:|")
    with Apicurio() as registry:
        # A schema makes a message several times as long.
        sizes = [
            (debezium(update, has_schema=False), messages),
            (debezium(update, has_schema=True), messages // 4),
            (protobuf(registry.url), messages),
        ]
        for form, count in sizes:
            backlog = produce(broker, count, form, registry.url)
            warm_up(backlog)
            source = functools.partial(measure, by_source, backlog, checks_all=True)
            python = functools.partial(measure, by_arrow, backlog, checks_all=True)
            add_speed(section, form, print_pairs(f"{count:,} of {form.name}", source, python, pairs))


def report_latency(broker: Kafka, samples: int) -> None:
    """Prints the time from `produce` until a lookup has the message. A first message warms up."""
    topic, producer = broker.topic(PARTITIONS), Producer(broker.settings(**{"linger.ms": 0}))
    pauses = {f"after a pause of {1000 * PAUSE_S:.0f} ms": PAUSE_S, "right after the previous one": 0.0}
    millis: dict[str, list[float]] = {name: [] for name in pauses}
    with new_store(broker) as served:

        def delay_ms(serial: int) -> float:
            since = time.perf_counter()
            producer.produce(topic, payment(serial), partition=serial % KEYS % PARTITIONS)
            while served.latest(serial)["serial"] != serial:
                if time.perf_counter() - since > PATIENCE_S:
                    raise SystemExit(f"message {serial} does not arrive: {served.store.sources()}")
                time.sleep(LOOKUP_PAUSE_S)
            return 1000 * (time.perf_counter() - since)

        served.follow(topic)
        delay_ms(0)
        for serial, name in enumerate(list(pauses) * samples, 1):
            time.sleep(pauses[name])
            millis[name].append(delay_ms(serial))
        served.check(1 + len(pauses) * samples)
    print(f"\n| from produce to lookup, {samples} messages each | median, ms | p99, ms |\n|---|---:|---:|")
    for name, delays in millis.items():
        p99 = statistics.quantiles(delays, n=100, method="inclusive")[98]
        print(f"| {name} | {statistics.median(delays):.1f} | {p99:.1f} |", flush=True)


def report_memory(backlog: Backlog, runs: list[Measurement]) -> None:
    """Prints the memory of these runs of the source, and of one with ten times the backlog and the same keys."""
    large = measure(by_source, produce(backlog.broker, 10 * backlog.messages))
    peaks = [run.peak_mib for run in runs]
    print("\n| backlog | rows/s | peak memory of the server, MiB | ratio |\n|---:|---:|---:|---:|")
    print(f"| {backlog.messages:,} | {spread([run.rows_per_s for run in runs])} | {spread(peaks)} | |")
    ratio = large.peak_mib / statistics.median(peaks)
    print(f"| {10 * backlog.messages:,} | {large.rows_per_s:,.0f} | {large.peak_mib:,.0f} | {ratio:.2f} |")


def main(section: Section) -> None:
    """Prints tables in Markdown, and adds the goals to a section of the report."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", nargs="?", default=os.environ.get("LINEATE_BIN"), help="default: LINEATE_BIN")
    parser.add_argument("--messages", type=int, default=400_000, help="the backlog; one run has ten times as many")
    parser.add_argument("--rounds", type=int, default=5, help="the runs of each way to write")
    parser.add_argument("--samples", type=int, default=200, help="the single messages for each latency")
    parser.add_argument("--against", metavar="PROGRAM", help="an earlier program to compare with, in twice the rounds")
    parser.add_argument("--only", nargs="+", choices=PARTS, default=PARTS, help="the parts to run")
    arguments = parser.parse_args()
    if (arguments.against or arguments.only == ["against"]) and not Path(arguments.against or "").is_file():
        parser.error("name the file of an earlier program with --against")
    if not arguments.program or not Path(arguments.program).is_file():
        parser.error("name the file of a release build of `lineate`, here or in LINEATE_BIN")
    if arguments.messages < KEYS or arguments.rounds < 1 or arguments.samples < 2:
        parser.error(f"it needs at least {KEYS} messages, 1 round and 2 samples")
    os.environ["LINEATE_BIN"] = arguments.program
    print(subprocess.run([binary(), "--version"], check=True, capture_output=True, text=True).stdout, file=sys.stderr)
    print(
        f"{KEYS:,} keys, {PARTITIONS} partitions, {len(payment(arguments.messages))} bytes in a message of flat JSON."
    )
    print(f"Rounds: {arguments.rounds}. Cells have their median, with the least and the most.", flush=True)
    with Kafka() as broker:
        backlog = produce(broker, arguments.messages)
        if "against" in arguments.only and arguments.against:
            compare_programs(backlog, arguments.against, 2 * arguments.rounds)
        if "json" in arguments.only:
            runs = compare_speed(section, backlog, arguments.rounds)
            report_latency(broker, arguments.samples)
            report_memory(backlog, runs)
        if "formats" in arguments.only:
            compare_formats(section, broker, arguments.messages, arguments.rounds)


if __name__ == "__main__":
    main(Section(""))
