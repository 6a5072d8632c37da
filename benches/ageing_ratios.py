"""The parts of `ageing.py` that compare a young store with one that is old in a single respect."""

from __future__ import annotations

import contextlib
import datetime
import json
import sys
import time
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

import grpc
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

# The helpers of the tests have no types, and are not on the path of mypy.
from program import copied  # type: ignore[import-not-found]

NOW = datetime.datetime.now(datetime.timezone.utc).replace(microsecond=0)
REPEATS = 9
# Enough for their mean to include compactions, and the packing of texts.
MEASURED_LOADS = 400
FILES_A_ROUND = 2_000
UPLOAD_ATTEMPTS = 4
SOURCES = 70
# A source looks at its folder once in this time, and is checked twice.
SOURCE_PERIOD_S = 60
RESULTS_A_DAY = 2_880
LOGGED_AT_ONCE = 200
LOGGED_A_ROUND = 65_536


def grow_loads(directory: Path, loads: int, versions: int) -> None:
    """Brings the view `sales` to a number of loads. It continues with a store that is there.

    A million files with rows would take more than an hour. So these files are empty, and each is a load in every live
    version of the view. The ledger and the state get all loads, but each history only gets its share of them.
    """
    is_new = not (directory / "store").exists()
    with measured_server(directory) as server:
        if is_new:
            define_versions(server, versions)

        def load_empty_file(number: int) -> None:
            for attempts_left in reversed(range(UPLOAD_ATTEMPTS)):
                try:
                    # The further column keeps the server from recognising an earlier file.
                    return server.load("sales", f"{number}.csv", f"id,ts,x,unused{number}\n".encode())
                except grpc.RpcError as error:
                    # The server can close a connection after some thousand uploads.
                    if error.code() != grpc.StatusCode.UNAVAILABLE or not attempts_left:
                        raise

        stored = server.count("system.loads")
        numbers = range(stored, loads, versions)
        with ThreadPoolExecutor(8) as pool:
            for first in range(0, len(numbers), FILES_A_ROUND):
                print(f"{numbers[first]:,} of {loads:,} loads", file=sys.stderr)
                list(pool.map(load_empty_file, numbers[first : first + FILES_A_ROUND]))
        assert server.count("system.loads") >= loads
        server.wait_until_idle(2)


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


def measure_loads(grown: Path, scratch: Path, versions: int) -> dict[str, float]:
    """Measures a copy of a store from `grow_loads`, with a live model that was made from all its loads."""
    view = f"sales@v{versions}"
    # The new rows must be within the window of the query, however long the store took to grow.
    hour_ago = datetime.datetime.now(datetime.timezone.utc).replace(microsecond=0) - HOUR
    with measured_server(copied(grown, scratch)) as server:
        server.wait_for_scrubber()
        figures = {
            "ledger records": server.records(),
            "files": files_and_bytes(scratch / "store")[0],
            "memory, MB": server.memory_bytes() / 1e6,
            "start, ms": server.start_ms,
            "training set and model, ms": server.cost(
                lambda: server.promote(server.train(range(10), NOW))
            ).processor_ms,
        }

        def load_row(number: int) -> None:
            at = hour_ago + datetime.timedelta(seconds=number)
            server.load(view, f"row{number}.csv", csv_file([number % 10], at))

        def load_rows() -> None:
            for number in range(MEASURED_LOADS):
                load_row(number)
            server.wait_until_idle(1.5)

        figures["load, ms"] = server.cost(load_rows).processor_ms / MEASURED_LOADS
        costs = defaultdict(list)
        for repeat in range(REPEATS):
            # After a new load, no answer can come from a cache.
            load_row(MEASURED_LOADS + repeat)
            server.wait_until_idle()
            costs["refresh, ms"].append(server.cost(server.store.refresh, "peak"))
            costs["check, ms"].append(server.cost(server.store.check, "view:sales"))
            costs["view's page, ms"].append(server.cost(server.page, "/node?name=view:sales"))
        figures |= {name: median_cost(each).processor_ms for name, each in costs.items()}
        return figures | measure_lineage(server)


def measure_lineage(server: MeasuredServer) -> dict[str, float]:
    """Measures the answers about the model of `measure_loads`, and counts those that are refused or incomplete."""
    figures: dict[str, float] = {}
    answers: dict[str, str] = {}

    def ask(name: str, line: str) -> None:
        run = server.server.client.run(*line.split())
        print(run.stderr, end="", file=sys.stderr)
        if run.code == 0:
            answers[name] = run.stdout

    for name, line in {
        "trace": "trace model:risk@v1",
        "erase --plan": "erase --entity user=5 --plan --format json",
        "evidence": "evidence model:risk@v1 --output risk.zip",
    }.items():
        figures[f"{name}, ms"] = server.cost(ask, name, line).processor_ms
    trace = answers.get("trace", "")
    plan = json.loads(answers.get("erase --plan", "{}"))
    has_evidence = "evidence" in answers
    return figures | {
        "trace, lines": len(trace.splitlines()),
        "incomplete traces": "not complete" in trace or "prices.csv" not in trace,
        "incomplete plans": not plan.get("models") or bool(plan["incomplete"]),
        "refused evidence": not has_evidence,
        "evidence, MB": (server.directory / "risk.zip").stat().st_size / 1e6 if has_evidence else 0,
    }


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
        views = [user_view(name, source={"connection": "lake", "files": f"{name}/*.csv"}) for name in names]
        server.apply(ln.Service("risk", views))
        for name in names:
            server.store.wait_for_source(name)
        server.promote(server.train([1], NOW))
        rows = SOURCES * RESULTS_A_DAY
        for days_ago in range(days, 0, -1):
            times_us = int((NOW - days_ago * DAY).timestamp()) * 10**6 + np.arange(rows) * (86_400 * 10**6 // rows)
            results = {
                "check": [f"source:{name}" for name in names] * RESULTS_A_DAY,
                "column": pa.repeat("", rows),
                "state": pa.repeat("passed", rows),
                "checked_at": pa.array(times_us, pa.timestamp("us", "UTC")),
            }
            server.store.push("check_results", pa.table(results), allow_absent=True)
        server.wait_until_idle(1)
        # The first round of checks reads the new results, and the scrubber runs.
        time.sleep(SOURCE_PERIOD_S * 3 / 4)
        server.wait_until_idle(1)
        return server.cost(time.sleep, SOURCE_PERIOD_S).processor_ms / (SOURCE_PERIOD_S * 1e3) * 100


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
