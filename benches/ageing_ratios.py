"""The parts of `ageing.py` that compare a young store with one that is old in a single respect."""

from __future__ import annotations

import contextlib
import datetime
import itertools
import json
import secrets
import sys
import time
from collections import defaultdict
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

import lineate as ln
import numpy as np
import pyarrow as pa
from ageing_server import (
    DAY,
    HOUR,
    USER,
    MeasuredServer,
    OperationCost,
    csv_file,
    files_and_bytes,
    measured_server,
    median_cost,
    user_view,
)

NOW = datetime.datetime.now(datetime.UTC).replace(microsecond=0)
REPEATS = 9
# Enough for their mean to include compactions, and the packing of texts.
MEASURED_LOADS = 256
# Their median leaves out the one in which the server may store the state of many thousand earlier loads.
MEASURED_ROUNDS = 3
FILES_A_ROUND = 1_000
# Fewer than the heavy requests that a server admits, because its own checks can be among these.
LOADING_CLIENTS = 5
SOURCES = 70
# A source looks at its folder once in this time, and is checked twice.
SOURCE_PERIOD_S = 60
RESULTS_A_DAY = 2_880
LOGGED_AT_ONCE = 200
LOGGED_A_ROUND = 65_536


def grow_loads(server: MeasuredServer, loads: int, versions: int, most_s: float) -> int:
    """Brings the view `sales` to a number of loads, unless that takes too long. Returns how many the store has.

    A million files with rows would take more than an hour. So these files are empty, and each is a load in every live
    version of the view. The ledger and the state get all loads, but each history only gets its share of them.
    """

    def load_empty_files(numbers: range) -> None:
        # The further column keeps the server from recognising an earlier file.
        files = ((f"{number}.csv", f"id,ts,x,unused{secrets.token_hex(8)}\n".encode()) for number in numbers)
        server.load_unchecked("sales", files)

    began = time.monotonic()
    stored = server.count("system.loads")
    with ThreadPoolExecutor(LOADING_CLIENTS) as pool:
        while stored < loads and time.monotonic() - began < most_s:
            numbers = range(stored, loads, versions)[:FILES_A_ROUND]
            before = server.records()
            list(pool.map(load_empty_files, [numbers[client::LOADING_CLIENTS] for client in range(LOADING_CLIENTS)]))
            # A load and its file have a record each.
            added = (server.records() - before) // 2
            assert added, "the server refuses the loads"
            stored += added
            print(f"{stored:,} of {loads:,} loads after {time.monotonic() - began:.0f} s", file=sys.stderr)
    return server.count("system.loads")


def define_versions(server: MeasuredServer, versions: int) -> None:
    """Gives `sales` versions with a history each, and defines one service that reads them all."""
    for version in range(1, versions + 1):
        column = f"t{version}"
        sales = ln.View("sales", USER, {"x": "float64"}, event_time=column, sources={column: "ts"}, fresh="10d")
        server.apply(ln.Service(f"keeps{version}", [sales]))
        server.load(f"sales@v{version}", "first.csv", csv_file(range(10), NOW - DAY, version))
    query = f"SELECT id, max(x) AS top FROM sales__history WHERE t{versions} > now() - INTERVAL '2 hours' GROUP BY id"
    every_version = [{"view": f"sales@v{version}", "as": f"sales{version}"} for version in range(1, versions + 1)]
    server.apply(ln.Service("risk", [*every_version, ln.View("peak", USER, sql=query), user_view("rare")]))
    server.load("rare", "prices.csv", csv_file(range(10), NOW - DAY))


def measure_loads(directory: Path, loads: int, versions: int, growth_s: float) -> Iterator[tuple[str, float]]:
    """Grows a new or kept store, and yields its figures with a live model that was made from all its loads.

    The server that has grown it is also measured, because a new one would first scrub all files for minutes.
    """
    is_new = not (directory / "store").exists()
    with measured_server(directory) as server:
        if is_new:
            define_versions(server, versions)
        yield "loads", grow_loads(server, loads, versions, growth_s)
        server.wait_for_scrubber()
        yield "ledger records", server.records()
        yield "files", files_and_bytes(directory / "store")[0]
        yield "memory after loading, MB", server.memory_bytes() / 1e6
        yield from measure_daily_work(server, f"sales@v{versions}")
        yield from measure_lineage(server)
    with measured_server(directory) as server:
        yield "start, ms", server.start_ms
        yield "memory after a start, MB", server.memory_bytes() / 1e6


def measure_daily_work(server: MeasuredServer, view: str) -> Iterator[tuple[str, float]]:
    """Puts a model into production, and measures the work that must not depend on the number of loads."""
    # The labels must follow all loads, and the new rows must be within the window of the query.
    now = datetime.datetime.now(datetime.UTC)
    yield "training set and model, ms", server.cost(lambda: server.promote(server.train(range(10), now))).processor_ms
    server.wait_until_idle(1.5)
    numbers = itertools.count()

    def load_rows(loads: int, quiet_s: float) -> None:
        for number in itertools.islice(numbers, loads):
            at = now - HOUR + datetime.timedelta(seconds=number)
            server.load(view, f"row{number}.csv", csv_file([number % 10], at))
        server.wait_until_idle(quiet_s)

    rounds = [server.cost(load_rows, MEASURED_LOADS, 1.5) for _ in range(MEASURED_ROUNDS)]
    yield "load, ms", median_cost(rounds).processor_ms / MEASURED_LOADS
    costs = defaultdict(list)
    for _ in range(REPEATS):
        # After a new load, no answer can come from a cache.
        load_rows(1, 0.05)
        costs["refresh, ms"].append(server.cost(server.store.refresh, "peak"))
        costs["check, ms"].append(server.cost(server.store.check, "view:sales"))
        costs["view's page, ms"].append(server.cost(server.page, "/node?name=view:sales"))
    for name, each in costs.items():
        yield name, median_cost(each).processor_ms


def measure_lineage(server: MeasuredServer) -> Iterator[tuple[str, float]]:
    """Measures the answers about the live model, and counts those that are refused or incomplete."""
    answers: list[str] = []

    def ask(line: str) -> None:
        run = server.server.client.run(*line.split())
        print(run.stderr, end="", file=sys.stderr)
        answers.append(run.stdout if run.code == 0 else "")

    archive = server.directory / "risk.zip"
    archive.unlink(missing_ok=True)
    yield "evidence, ms", server.cost(ask, f"evidence model:risk@production --output {archive.name}").processor_ms
    has_evidence = bool(answers.pop())
    yield "refused evidence", not has_evidence
    yield "evidence, MB", archive.stat().st_size / 1e6 if has_evidence else 0

    yield "trace, ms", server.cost(ask, "trace model:risk@production").processor_ms
    trace = answers.pop()
    yield "trace, lines", len(trace.splitlines())
    yield "incomplete traces", "not complete" in trace or "prices.csv" not in trace

    # Only the first plan after a start searches all paths.
    for name in ("first erase --plan, ms", "next erase --plan, ms"):
        yield name, server.cost(ask, "erase --entity user=5 --plan --format json").processor_ms
    plans = [json.loads(answer or "{}") for answer in answers]
    yield "incomplete plans", sum(not plan.get("models") or bool(plan["incomplete"]) for plan in plans)


@dataclass(frozen=True)
class ErasureReport:
    """What one erasure has cost, and added to the ledger."""

    cost: OperationCost
    records: int


def measure_erasures(directory: Path, erasures: int, loads: int) -> list[ErasureReport]:
    """Erases one user after another, each of whom is in all loads and a training set. Nine in ten users stay."""
    users = range(10 * erasures)
    reports = []
    with measured_server(directory) as server:
        server.apply(ln.Service("risk", [user_view("sales")]))
        for hours_ago in range(loads, 0, -1):
            server.load("sales", f"{hours_ago}.csv", csv_file(users, NOW - hours_ago * HOUR))
        server.promote(server.train(users, NOW))
        server.wait_until_idle()
        for user in users[::10]:
            before = server.records()
            cost = server.cost(server.command, f"erase --entity user={user} --order ticket --yes")
            reports.append(ErasureReport(cost, server.records() - before))
            if len(reports) % 50 == 0:
                print(f"erasure {len(reports)} of {erasures}: {cost.processor_ms:.0f} ms", file=sys.stderr)
        assert server.count("sales__history") == loads * (len(users) - erasures)
    return reports


def measure_quiet_sources(directory: Path, days: int) -> float:
    """The percentage of a core that a server takes for sources without new files, after some days of results."""
    names = [f"quiet{number}" for number in range(SOURCES)]
    lake = directory / "lake"
    for name in names:
        (lake / name).mkdir(parents=True)
        (lake / name / "only.csv").write_bytes(csv_file([1], NOW - DAY))
    connection = {"name": "lake", "projects": ["main"], "url": lake.as_uri()}
    # Only without this protection may a caller write the results of the past.
    (directory / "server.yaml").write_text(json.dumps({"connections": [connection], "protect_records": False}))
    with measured_server(directory, LINEATE_CONFIG="server.yaml") as server:
        # This defines the view of results. The sources come later, because their checks would read it after each push.
        server.apply(user_view("checked", fresh="10d"))
        push_results(server, names, days)
        views = [user_view(name, source={"connection": "lake", "files": f"{name}/*.csv"}) for name in names]
        server.apply(ln.Service("risk", views))
        for name in names:
            server.store.wait_for_source(name)
        server.promote(server.train([1], NOW))
        # The first round of checks reads all results.
        server.wait_for_scrubber()
        time.sleep(SOURCE_PERIOD_S / 2)
        server.wait_until_idle(1)
        began = datetime.datetime.now(datetime.UTC)
        cost = server.cost(time.sleep, SOURCE_PERIOD_S)
        passed = server.count(f"check_results__history WHERE checked_at > '{began.isoformat()}' AND state = 'passed'")
        assert passed >= SOURCES, f"only {passed} checks have passed meanwhile"
        return cost.processor_ms / (SOURCE_PERIOD_S * 1e3) * 100


def push_results(server: MeasuredServer, sources: list[str], days: int) -> None:
    """Writes what the checks of some sources would have left in the past days."""
    rows = len(sources) * RESULTS_A_DAY
    results = {
        "check": pa.array([f"source:{name}" for name in sources] * RESULTS_A_DAY),
        "column": pa.repeat("", rows),
        "state": pa.repeat("passed", rows),
    }
    for days_ago in range(days, 0, -1):
        times_us = int((NOW - days_ago * DAY).timestamp()) * 10**6 + np.arange(rows) * (86_400 * 10**6 // rows)
        results["checked_at"] = pa.array(times_us, pa.timestamp("us", "UTC"))
        server.store.push("check_results", pa.table(results), allow_absent=True)
        if days_ago % 50 == 0:
            print(f"{days - days_ago} of {days} days of results", file=sys.stderr)
    server.wait_until_idle(1)


def measure_governed_log(directory: Path, rounds: int) -> list[OperationCost]:
    """The cost of logging 200 predictions in a new log, and after each round of many more.

    It rises and falls with the number of small segments, so the last round alone could hide the worst case.
    """
    with measured_server(directory) as server:
        store = server.store
        server.apply(ln.Service("risk", [user_view("sales")]))
        server.command("access govern main --keep 400d")
        store.ingest("sales", server.server.client.write("all.csv", csv_file(range(LOGGED_A_ROUND), NOW - DAY)))
        server.promote(server.train([1], NOW))
        few = store.get("risk", {"id": list(range(LOGGED_AT_ONCE))})
        many = store.get_batch("model:risk@production")
        with contextlib.closing(store.log_predictions("risk@production")) as log:

            def log_few() -> None:
                log.add(few, [0.5] * LOGGED_AT_ONCE)
                log.flush()

            def measure() -> OperationCost:
                server.wait_until_idle(0.3)
                return median_cost([server.cost(log_few) for _ in range(REPEATS)])

            costs = [measure()]
            for _ in range(rounds):
                log.add(many, np.full(LOGGED_A_ROUND, 0.5))
                log.flush()
                costs.append(measure())
        logged = rounds * LOGGED_A_ROUND + len(costs) * REPEATS * LOGGED_AT_ONCE
        assert server.count("risk_predictions__history") == logged
    return costs
