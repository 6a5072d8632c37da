"""Measures the time and the memory that a server takes to compare a table of PostgreSQL with its view, at two sizes.

    PYTHONPATH=python:python/tests .venv/bin/python benches/table_comparison.py target/release/lineate

It needs Linux, the server of PostgreSQL, the packages of `python/requirements.txt`, and a build with connectors.
"""

from __future__ import annotations

import argparse
import json
import os
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path

import lineate
import psycopg
from bench.running import Section

# The helpers of the tests have no types, and are not on the path of mypy.
from program import serving  # type: ignore[import-not-found]
from source_servers import Postgresql  # type: ignore[import-not-found]

PATIENCE_S = 600
DEFINITIONS = """
project: main
entities: [{name: account, keys: [{name: id, type: int64}]}]
views:
  - name: accounts
    entity: account
    event_time: seen_at
    created_time: known_at
    from: {seen_at: __timestamp}
    features: [{name: balance, type: int64}, {name: owner, type: string}]
    source: {connection: crm, table: public.accounts, changes: mirror, every: 1d}
"""
# What is done to the table before each comparison.
STEPS = {
    "all rows are new": ["INSERT INTO accounts SELECT n, n % 997, md5(n::text) FROM generate_series(1, {rows}) n"],
    "nothing has changed": [],
    "1 % updated, 1 % deleted": [
        "UPDATE accounts SET balance = balance + 1 WHERE id % 100 = 0",
        "DELETE FROM accounts WHERE id % 100 = 1",
    ],
}
TOTALS = "SELECT count(*), sum(id), sum(id * balance), min(owner), max(owner) FROM accounts"


@dataclass(frozen=True)
class ComparisonCost:
    """The memory is the most that the server has had resident, before the comparison and after it."""

    seconds: float
    before_mib: float
    peak_mib: float


def peak_mib(process: int) -> float:
    """The most resident memory that a process has had."""
    return int(Path(f"/proc/{process}/status").read_text().partition("VmHWM:")[2].split()[0]) / 1024


def compare(store: lineate.Store, process: int) -> ComparisonCost:
    """Lets the paused source catch up."""
    before_mib = peak_mib(process)
    since = time.perf_counter()
    store.resume_source("accounts")
    store.wait_for_source("accounts", timeout=PATIENCE_S)
    cost = ComparisonCost(time.perf_counter() - since, before_mib, peak_mib(process))
    store.pause_source("accounts")
    return cost


def check(store: lineate.Store, statement: str, expected: object) -> None:
    """Ends the benchmark unless a query returns this row."""
    found = tuple(column[0].as_py() for column in store.sql(statement).to_arrow().columns)
    if found != expected:
        raise SystemExit(f"`{statement}` returns {found} instead of {expected}")


def measure(uri: str, rows: int) -> dict[str, ComparisonCost]:
    """Each step has a new process of the server, so that its peak is its own."""
    connection = {
        "name": "crm",
        "projects": ["main"],
        "database": "postgresql",
        "allow": ["public.*"],
        "options": {"uri": uri},
    }
    costs = {}
    changed_rows = 0
    with tempfile.TemporaryDirectory() as name, psycopg.connect(uri, autocommit=True) as session:
        Path(name, "server.yaml").write_text(json.dumps({"connections": [connection]}))
        session.execute("CREATE TABLE accounts (id int8 PRIMARY KEY, balance int8, owner text)")
        for step, statements in STEPS.items():
            with serving(Path(name), LINEATE_CONFIG="server.yaml") as server, lineate.connect(server.address) as store:
                if not store.sources():
                    store.apply(DEFINITIONS, quiet=True)
                    store.wait_for_source("accounts", timeout=PATIENCE_S)
                    store.pause_source("accounts")
                changed_rows += sum(session.execute(statement.format(rows=rows)).rowcount for statement in statements)
                costs[step] = compare(store, server.process.pid)
                check(store, TOTALS, session.execute(TOTALS).fetchone())
                check(store, "SELECT count(*) FROM accounts__history", (changed_rows,))
    return costs


def main(_section: Section) -> None:
    """Prints a table in Markdown."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", nargs="?", default=os.environ.get("LINEATE_BIN"), help="default: LINEATE_BIN")
    parser.add_argument("--rows", type=int, default=300_000, help="the second table has ten times as many")
    arguments = parser.parse_args()
    if not arguments.program or not Path(arguments.program).is_file():
        parser.error("name the file of a release build of `lineate`, here or in LINEATE_BIN")
    os.environ["LINEATE_BIN"] = arguments.program
    with Postgresql() as postgresql:
        costs = {rows: measure(postgresql.database(), rows) for rows in (arguments.rows, 10 * arguments.rows)}
    print("| comparison | rows | seconds | before, MiB | peak, MiB | ratio of peaks |\n|---|---:|---:|---:|---:|---:|")
    for step in STEPS:
        for rows, of_size in costs.items():
            cost = of_size[step]
            ratio = cost.peak_mib / costs[arguments.rows][step].peak_mib
            memory = f"{cost.before_mib:.0f} | {cost.peak_mib:.0f} | {ratio:.2f}"
            print(f"| {step} | {rows:,} | {cost.seconds:.1f} | {memory} |")


if __name__ == "__main__":
    main(Section(""))
