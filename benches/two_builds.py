"""Compares the processor time that two builds of `lineate` take for lookups from memory.

    python3 benches/two_builds.py OLD NEW

Both serve the same rows, and take short turns, so that changes in the speed of the machine affect them alike. It needs
Linux, `redis-benchmark`, `redis-cli` and `h2load`.

With `--pushes`, it compares pushes of fresh events to a view with a second key, and needs the Python package instead.
With `--dating`, it compares the elapsed time of pushes and loads whose rows the store must search for earlier versions.
With `--sums`, it compares training sets and lookups with sums of decimals of 18 digits.
With `--leaks`, it compares the processor time of training sets, which shows the cost of their search for leaks.
"""

from __future__ import annotations

import argparse
import collections
import contextlib
import itertools
import json
import random
import socket
import statistics
import subprocess
import tempfile
import time
import urllib.request
import warnings
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    import numpy as np
    import pyarrow as pa
    from numpy.typing import NDArray

KEYS = 100_000
FEATURES = [f"f{number}" for number in range(20)]
LOOKUP = "/lineate.v1.Online/GetFeatures"
PATIENCE_S = 60
DAY_US = 86_400_000_000
START_US = 1_577_836_800_000_000
"""The first day of the histories, in 2020."""
WRITERS = 4
SALES, BUYERS, SALE_DAYS, LABELS = 2_000_000, 2_000, 25, 200_000
DATED_VIEWS = {"column": "known_at", "delay": "at + 1s"}
"""The `created_time` of each kind of view."""
LEAKING_VIEWS = ("no_rule", "later_time", "open_period", "restated")
LABEL_COUNTS = (20_000, 2_000_000)
SCHEDULED_DAYS, SCHEDULED_KEYS = 20, 5_000


@dataclass(frozen=True)
class Server:
    """A running build."""

    process: int
    port: int
    resp_port: int

    def seconds(self) -> float:
        """The processor time of all its threads. Linux derives the number of this clock from that of the process."""
        return time.clock_gettime(~self.process << 3 | 2)

    def metrics(self, prefix: str) -> float:
        """The sum of the metrics whose lines begin with a prefix."""
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with opener.open(f"http://127.0.0.1:{self.port}/metrics") as page:
            lines = page.read().decode().splitlines()
        return sum(float(line.split()[-1]) for line in lines if line.startswith(prefix))


def key(number: int) -> str:
    """The form in which `redis-benchmark` writes random numbers."""
    return f"{number:012}"


def write_data(directory: Path) -> None:
    """Half of the features are integers, and half are floats with all digits."""
    types, chance = ["int64", "float64"] * (len(FEATURES) // 2), random.Random(1)
    features = [{"name": name, "type": kind} for name, kind in zip(FEATURES, types, strict=True)]
    definitions = {
        "project": "bench",
        "entities": [{"name": "card", "keys": [{"name": "id", "type": "string"}]}],
        "views": [{"name": "v", "entity": "card", "event_time": "at", "features": features}],
        "services": [{"name": "s", "features": ["v.*"]}],
    }
    (directory / "definitions.yaml").write_text(json.dumps(definitions))
    with (directory / "rows.ndjson").open("w") as file:
        for number in range(KEYS):
            values = (chance.randrange(10**6) if kind == "int64" else chance.random() for kind in types)
            row = {"id": key(number), "at": "2024-01-01T00:00:00Z", **dict(zip(FEATURES, values, strict=True))}
            print(json.dumps(row), file=file)


def free_port() -> int:
    """A port on loopback."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return int(listener.getsockname()[1])


def check_values(server: Server) -> None:
    """An unknown key is answered sooner, and the programs that send the load do not read the answers."""
    words = ["redis-cli", "-p", str(server.resp_port), "HMGET", f"s:{key(1)}", *(f"v__{name}" for name in FEATURES)]
    values = subprocess.run(words, check=True, capture_output=True, text=True).stdout.split()
    if len([float(value) for value in values]) != len(FEATURES):
        raise SystemExit("a lookup lacks values")


@contextlib.contextmanager
def serving(program: Path, directory: Path, store: str) -> Iterator[Server]:
    """Loads a store, and serves it with all rows in memory."""
    command = [str(program.resolve()), "--data-dir", store]
    for words in (["apply", "definitions.yaml"], ["ingest", "v", "rows.ndjson"]):
        subprocess.run([*command, *words], cwd=directory, check=True, capture_output=True)
    port, resp_port = free_port(), free_port()
    ports = ["--listen", f"127.0.0.1:{port}", "--resp", f"127.0.0.1:{resp_port}"]
    quiet = subprocess.DEVNULL
    with subprocess.Popen([*command, "serve", *ports], cwd=directory, stdout=quiet, stderr=quiet) as process:
        try:
            server, deadline = Server(process.pid, port, resp_port), time.monotonic() + PATIENCE_S
            while True:
                with contextlib.suppress(OSError):
                    if server.metrics("lineate_cache_entries") == KEYS:
                        break
                if time.monotonic() > deadline:
                    raise SystemExit(f"{program} does not get all keys into memory")
                time.sleep(0.1)
            yield server
        finally:
            process.terminate()


def hmget(lookups: int, pipeline: int) -> Callable[[Server], int]:
    """Asks for all features of random keys. `redis-benchmark` fails at the first error."""

    def ask(server: Server) -> int:
        load = f"redis-benchmark -p {server.resp_port} -n {lookups} -P {pipeline} -r {KEYS} HMGET s:__rand_int__"
        subprocess.run([*load.split(), *(f"v__{name}" for name in FEATURES)], check=True, capture_output=True)
        return lookups

    return ask


def field(number: int, content: bytes) -> bytes:
    """A field of protobuf with less than 16 KiB."""
    high, low = divmod(len(content), 128)
    return bytes([number << 3 | 2, *([low | 128, high] if high else [low])]) + content


def get_features(lookups: int, keys: int, directory: Path) -> Callable[[Server], int]:
    """Repeats one request over gRPC."""
    texts = b"".join(field(1, key(number).encode()) for number in random.Random(2).sample(range(KEYS), keys))
    message = field(1, b"s") + field(3, field(1, field(1, b"id") + field(2, texts)))
    request = directory / f"request-{keys}"
    request.write_bytes(b"\0" + len(message).to_bytes(4) + message)
    answered = f'lineate_requests_total{{method="{LOOKUP}",code="Ok"}}'

    def ask(server: Server) -> int:
        before = server.metrics(answered)
        load = f"h2load -n {lookups} -c 16 -H content-type:application/grpc -H te:trailers"
        url = f"http://127.0.0.1:{server.port}{LOOKUP}"
        subprocess.run([*load.split(), "-d", str(request), url], check=True, capture_output=True)
        if server.metrics(answered) - before != lookups:
            raise SystemExit("some lookups over gRPC have failed")
        return lookups

    return ask


def add_events(directory: Path) -> None:
    """Adds payments of cards to the definitions, and their aggregates by merchant."""
    file = directory / "definitions.yaml"
    definitions = json.loads(file.read_text())
    features = [{"name": name, "type": "int64"} for name in ("payment", "merchant_id", "amount")]
    taken = {"name": "taken", "sum": "amount", "over": ["1d"]}
    definitions["entities"].append({"name": "merchant", "keys": [{"name": "merchant_id", "type": "int64"}]})
    definitions["views"] += [
        {"name": "payments", "entity": "card", "event_time": "at", "identity": ["payment"], "features": features},
        {"name": "stats", "entity": "merchant", "events": "payments", "aggregates": [taken]},
    ]
    definitions["services"].append({"name": "risk", "features": ["stats.*"]})
    file.write_text(json.dumps(definitions))


def push_events(batches: int, rows: int) -> Callable[[Server], int]:
    """Pushes payments that have just happened."""
    import lineate
    import pyarrow as pa

    def ask(server: Server) -> int:
        with lineate.connect(f"127.0.0.1:{server.port}") as store:
            for _ in range(batches):
                now = time.time_ns() // 1000
                numbers = range(now - rows, now)
                columns = {
                    "id": [key(number % KEYS) for number in numbers],
                    "at": pa.array(numbers, pa.timestamp("us", "UTC")),
                    "payment": numbers,
                    "merchant_id": [number % 997 for number in numbers],
                    "amount": [1] * rows,
                }
                store.push("payments", pa.table(columns))
        return batches * rows

    return ask


@dataclass(frozen=True)
class Writes:
    """A way to write orders. Each turn has new orders, so that none is a change."""

    title: str
    view: str
    batches: Callable[[int], Iterator[pa.Table]]
    """The rows of a writer. The argument differs for each turn and writer."""
    is_load: bool = False
    writers: int = 1

    def seconds(self, server: Server, view: str, turn: int) -> float:
        """The elapsed time of a turn."""
        import lineate

        def write(number: int) -> None:
            with lineate.connect(f"127.0.0.1:{server.port}") as store:
                for rows in self.batches(number):
                    # A view with a delay gets no created times.
                    given = rows.drop_columns("known_at") if "delay" in view else rows
                    (store.ingest if self.is_load else store.push)(view, given)

        began = time.perf_counter()
        with ThreadPoolExecutor(self.writers) as pool:
            list(pool.map(write, range(turn * self.writers, (turn + 1) * self.writers)))
        return time.perf_counter() - began


def orders(customers: NDArray[np.int64], times: NDArray[np.int64]) -> pa.Table:
    """Orders that were known at their event times."""
    import pyarrow as pa

    at = pa.array(times, pa.timestamp("us", "UTC"))
    return pa.table({"customer": customers, "at": at, "known_at": at, "order_id": times, "amount": times % 1000})


def ways_to_write() -> list[Writes]:
    """Fresh rows, loads of one day each, and years of history in the order of its keys."""
    import numpy as np

    def fresh(batches: int, rows: int) -> Iterator[pa.Table]:
        for _ in range(batches):
            times = time.time_ns() // 1000 - np.arange(rows)[::-1]
            yield orders(times % KEYS, times)

    def day(number: int) -> Iterator[pa.Table]:
        chance = np.random.default_rng(number)
        times = START_US + number * DAY_US + np.sort(chance.integers(DAY_US, size=200_000))
        yield orders(chance.integers(KEYS, size=len(times)), times)

    def history(number: int) -> Iterator[pa.Table]:
        """Each writer has 1,000 customers of its own, with 20 orders each."""
        chance = np.random.default_rng(number)
        for customers in np.split(number * 1000 + np.arange(1000), 10):
            times = START_US + np.sort(chance.integers(1000 * DAY_US, size=(len(customers), 20)))
            yield orders(customers.repeat(20), times.ravel())

    return [
        Writes("fresh pushes of 1 row", "single", lambda _: fresh(200, 1)),
        Writes("fresh pushes of 5,000 rows", "fresh", lambda _: fresh(10, 5_000)),
        Writes("loads that collide with nothing", "days", day, is_load=True),
        Writes(f"history from {WRITERS} writers", "history", history, writers=WRITERS),
    ]


def add_orders(directory: Path) -> None:
    """Adds views with ids to the definitions, and their twins with `identity: row`, whose rows have no versions."""
    file = directory / "definitions.yaml"
    definitions = json.loads(file.read_text())
    definitions["entities"].append({"name": "customer", "keys": [{"name": "customer", "type": "int64"}]})
    features = [{"name": name, "type": "int64"} for name in ("order_id", "amount")]
    for writes, (kind, created_time) in itertools.product(ways_to_write(), DATED_VIEWS.items()):
        view = {"entity": "customer", "event_time": "at", "created_time": created_time, "features": features}
        definitions["views"] += [
            view | {"name": f"{writes.view}_{kind}_ids", "identity": ["order_id"]},
            view | {"name": f"{writes.view}_{kind}_rows", "identity": "row"},
        ]
    file.write_text(json.dumps(definitions))


def compare_dating(old: Server, new: Server, pairs: int) -> None:
    """Prints the speed of the new build with ids, as a share of the old build's and of its own with `identity: row`."""
    print("| writes | created time | of the old build (quartiles) | of `identity: row` (quartiles) |")
    print("|---|---|---:|---:|")
    for writes, kind in itertools.product(ways_to_write(), DATED_VIEWS):
        rivals = [(new, "ids"), (old, "ids"), (new, "rows")]
        seconds: dict[tuple[Server, str], list[float]] = {rival: [] for rival in rivals}
        for turn in range(pairs + 1):
            for server, identity in rivals if turn % 2 else reversed(rivals):
                seconds[server, identity].append(writes.seconds(server, f"{writes.view}_{kind}_{identity}", turn))

        # The first turn warms up.
        ours, *others = (seconds[rival][1:] for rival in rivals)
        shares = [statistics.quantiles(theirs / own for own, theirs in zip(ours, one, strict=True)) for one in others]
        cells = " | ".join(f"{middle:.0%} ({low:.0%} to {high:.0%})" for low, middle, high in shares)
        print(f"| {writes.title} | {kind} | {cells} |", flush=True)


def add_sales(directory: Path) -> None:
    """Adds sales to the definitions, and sums of their prices. The service `baskets` has a sum for each shop."""
    file = directory / "definitions.yaml"
    definitions = json.loads(file.read_text())
    features = [{"name": "price", "type": "decimal(18,2)"}, {"name": "shop", "type": "int64"}]
    sales = {"name": "sales", "entity": "buyer", "event_time": "at", "identity": "row", "features": features}
    definitions["entities"].append({"name": "buyer", "keys": [{"name": "buyer", "type": "int64"}]})
    definitions["views"].append(sales | {"created_time": "known_at"})
    windows: dict[str, dict[str, object]] = {
        "totals": {"over": ["1d", "7d", "30d", "all"]},
        "baskets": {"over": ["7d"], "by": "shop"},
    }
    for name, settings in windows.items():
        spent = {"name": "spent", "sum": "price", **settings}
        definitions["views"].append({"name": name, "entity": "buyer", "events": "sales", "aggregates": [spent]})
        definitions["services"].append({"name": name, "features": [f"{name}.*"]})
    file.write_text(json.dumps(definitions))


def sales_and_labels() -> tuple[pa.Table, pa.Table]:
    """Both are from the last days. Every other buyer has some late sales, for which a sweep takes another way."""
    import numpy as np
    import pyarrow as pa

    chance, now, time_type = np.random.default_rng(3), time.time_ns() // 1000, pa.timestamp("us", "UTC")
    buyers, times = chance.integers(BUYERS, size=SALES), now - chance.integers(SALE_DAYS * DAY_US, size=SALES)
    is_late = (buyers % 2 == 1) & (chance.random(SALES) < 0.05)
    sales = {
        "buyer": buyers,
        "at": pa.array(times, time_type),
        "known_at": pa.array(np.minimum(times + is_late * DAY_US, now), time_type),
        "price": pa.array(chance.integers(10**17, size=SALES)).cast(pa.decimal128(19, 0)).view(pa.decimal128(18, 2)),
        "shop": chance.integers(5, size=SALES),
    }
    label_times = pa.array(now - chance.integers(SALE_DAYS * DAY_US, size=LABELS), time_type)
    return pa.table(sales), pa.table({"buyer": chance.integers(BUYERS, size=LABELS), "event_timestamp": label_times})


def train(service: str, labels: pa.Table) -> Callable[[Server], int]:
    """Builds a training set. Each turn of a server lacks one more label, so that no set is reused."""
    import lineate

    turns: collections.Counter[Server] = collections.Counter()

    def ask(server: Server) -> int:
        turns[server] += 1
        with lineate.connect(f"127.0.0.1:{server.port}") as store:
            store.training_set(labels.slice(turns[server]), service)
        return len(labels) - turns[server]

    return ask


def look_up(service: str, rounds: int) -> Callable[[Server], int]:
    """Asks for all buyers, 500 at a time."""
    import lineate
    import pyarrow as pa

    def ask(server: Server) -> int:
        batches = pa.table({"buyer": range(BUYERS)}).to_batches(500)
        with lineate.connect(f"127.0.0.1:{server.port}") as store:
            for batch in batches * rounds:
                store.get(service, pa.table(batch))
        return BUYERS * rounds

    return ask


def compare_sums(servers: list[Server], pairs: int) -> None:
    """Prints the processor time for each label and each key, once both builds have given the same sums."""
    import lineate

    (sales, labels), built = sales_and_labels(), []
    for server in servers:
        with lineate.connect(f"127.0.0.1:{server.port}") as store:
            store.ingest("sales", sales)
            built.append([store.training_set(labels, service).to_arrow() for service in ("totals", "baskets")])
    if built[0] != built[1]:
        raise SystemExit("the builds have different sums")

    print("| sums of decimal(18,2) | old, us | new, us | ratio (quartiles) |\n|---|---:|---:|---:|")
    compare("a label, 4 windows", train("totals", labels), servers, pairs)
    compare("a label, with `by`", train("baskets", labels), servers, pairs)
    compare("a key of a lookup, 4 windows", look_up("totals", 20), servers, pairs)
    compare("a key of a lookup, with `by`", look_up("baskets", 5), servers, pairs)
    misses = [server.metrics("lineate_cache_misses_total") for server in servers]
    for server, service in itertools.product(servers, ("totals", "baskets")):
        look_up(service, 1)(server)
    if misses != [server.metrics("lineate_cache_misses_total") for server in servers]:
        raise SystemExit("some keys were not in memory")


def add_leaking_views(directory: Path) -> None:
    """Adds a service for each rule that reads rows, one for a view that no rule reads, and one for all of them.

    A further one has a derived view, whose labels are searched for missing refreshes.
    """
    file = directory / "definitions.yaml"
    definitions = json.loads(file.read_text())
    definitions["entities"].append({"name": "customer", "keys": [{"name": "customer", "type": "int64"}]})
    amount, seen = {"name": "amount", "type": "int64"}, {"name": "seen", "type": "timestamp"}
    for name in LEAKING_VIEWS:
        features = [amount, seen] if name == "later_time" else [amount]
        definitions["views"].append({"name": name, "entity": "customer", "event_time": "at", "features": features})
        definitions["services"].append({"name": name, "features": [f"{name}.amount"]})
    definitions["services"].append({"name": "together", "features": [f"{name}.amount" for name in LEAKING_VIEWS]})
    definitions["services"].append({"name": "scheduled", "features": ["scheduled.amount"]})
    since = time.strftime("%Y-%m-%d", time.gmtime(time.time() - SCHEDULED_DAYS * DAY_US / 1e6))
    query = f"SELECT CAST(id AS BIGINT) AS customer, f0 AS amount FROM v WHERE CAST(id AS BIGINT) < {SCHEDULED_KEYS}"
    refresh = {"every": "1d", "since": since}
    definitions["views"].append({"name": "scheduled", "entity": "customer", "sql": query, "refresh": refresh})
    file.write_text(json.dumps(definitions))


def compare_leaks(old: Server, new: Server, pairs: int) -> None:
    """Prints what a training set costs in each build. The search for leaks may add 5 % or 0.2 s, whichever is more."""
    import lineate
    import numpy as np
    import pyarrow as pa

    # Leaks are what this data is made of.
    warnings.simplefilter("ignore", lineate.DataWarning)
    chance, utc = np.random.default_rng(1), pa.timestamp("us", "UTC")
    customers, times = np.arange(KEYS).repeat(10), START_US + chance.integers(365 * DAY_US, size=10 * KEYS)
    rows = {"customer": customers, "at": pa.array(times, utc), "amount": times % 1000}
    loads = [(name, rows) for name in ("no_rule", "restated")] + [
        ("restated", rows | {"amount": times % 999}),
        ("later_time", rows | {"seen": pa.array(np.full(len(times), START_US + 400 * DAY_US), utc)}),
        ("open_period", rows | {"at": pa.array(times - times % DAY_US, utc)}),
    ]
    with contextlib.ExitStack() as connections:
        stores = {one: connections.enter_context(lineate.connect(f"127.0.0.1:{one.port}")) for one in (old, new)}
        for store, (view, columns) in itertools.product(stores.values(), loads):
            store.ingest(view, pa.table(columns))
        for store in stores.values():
            while len(store.history("scheduled").to_arrow()) <= SCHEDULED_DAYS * SCHEDULED_KEYS:
                time.sleep(1)

        print("| service | labels | old, s | new, s | added, s (quartiles) | allowed, s |")
        print("|---|---:|---:|---:|---:|---:|")
        for count, service in itertools.product(LABEL_COUNTS, (*LEAKING_VIEWS, "together", "scheduled")):
            at = pa.array(START_US + chance.integers(365 * DAY_US, size=count), utc)
            if service == "scheduled":
                at = pa.array(time.time_ns() // 1000 - chance.integers(SCHEDULED_DAYS * DAY_US, size=count), utc)
            labels = pa.table({"customer": chance.integers(KEYS, size=count), "event_timestamp": at})
            seconds: dict[Server, list[float]] = {old: [], new: []}
            for turn in range(pairs + 1):
                for server in (old, new) if turn % 2 else (new, old):
                    began = server.seconds()
                    stores[server].training_set(labels, service)
                    seconds[server].append(server.seconds() - began)

            # The first turn warms up.
            before, after = seconds[old][1:], seconds[new][1:]
            low, added, high = statistics.quantiles(ours - theirs for theirs, ours in zip(before, after, strict=True))
            medians = f"{statistics.median(before):.3f} | {statistics.median(after):.3f}"
            allowed = max(0.2, 0.05 * statistics.median(before))
            cells = f"{medians} | {added:.3f} ({low:.3f} to {high:.3f}) | {allowed:.3f}"
            print(f"| {service} | {count:,} | {cells} |", flush=True)


def compare(name: str, ask: Callable[[Server], int], servers: list[Server], pairs: int) -> None:
    """Prints a row of the table. The first pair warms up, and the builds take turns in going first."""
    micros: dict[Server, list[float]] = {server: [] for server in servers}
    for pair in range(pairs + 1):
        for server in servers if pair % 2 else reversed(servers):
            before = server.seconds()
            lookups = ask(server)
            micros[server].append(1e6 * (server.seconds() - before) / lookups)
    old, new = (micros[server][1:] for server in servers)
    low, middle, high = statistics.quantiles([after / before for before, after in zip(old, new, strict=True)])
    times = f"{statistics.median(old):.3g} | {statistics.median(new):.3g}"
    print(f"| {name} | {times} | {middle:.2f}x ({low:.2f} to {high:.2f}) |", flush=True)


def main() -> None:
    """Prints a table in Markdown."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("programs", type=Path, nargs=2, metavar="LINEATE", help="the old build, and the new one")
    parser.add_argument("--pairs", type=int, default=31, help="the turns of each build")
    parser.add_argument("--pushes", action="store_true", help="compare pushes instead of lookups")
    parser.add_argument("--dating", action="store_true", help="compare writes to views with a created time and ids")
    parser.add_argument("--sums", action="store_true", help="compare training sets and lookups with sums of decimals")
    parser.add_argument("--leaks", action="store_true", help="compare training sets whose views have leaks")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as name, contextlib.ExitStack() as running:
        directory = Path(name)
        write_data(directory)
        if arguments.pushes:
            add_events(directory)
        if arguments.dating:
            add_orders(directory)
        if arguments.sums:
            add_sales(directory)
        if arguments.leaks:
            add_leaking_views(directory)
        stores = zip(arguments.programs, ("old", "new"), strict=True)
        servers = [running.enter_context(serving(program, directory, store)) for program, store in stores]
        if arguments.leaks:
            compare_leaks(servers[0], servers[1], arguments.pairs)
            return
        if arguments.dating:
            compare_dating(servers[0], servers[1], arguments.pairs)
            return
        if arguments.sums:
            compare_sums(servers, arguments.pairs)
            return
        if arguments.pushes:
            print("| pushed event | old, us | new, us | ratio (quartiles) |\n|---|---:|---:|---:|")
            for batches, rows in ((200, 1), (100, 100), (10, 5_000)):
                compare(f"in batches of {rows}", push_events(batches, rows), servers, arguments.pairs)
            return
        for server in servers:
            check_values(server)
        print("| lookup | old, us | new, us | ratio (quartiles) |\n|---|---:|---:|---:|")
        for title, ask in {
            "`HMGET`": hmget(16_000, 1),
            "`HMGET`, 16 at a time": hmget(80_000, 16),
            "gRPC, 1 key": get_features(4_800, 1, directory),
            "gRPC, 100 keys": get_features(1_600, 100, directory),
        }.items():
            compare(title, ask, servers, arguments.pairs)
        if any(server.metrics("lineate_cache_misses_total") for server in servers):
            raise SystemExit("some keys were not in memory")


if __name__ == "__main__":
    main()
