"""Compares the first reading of a mirrored table of MySQL or Iceberg with a job that reads it and calls `ingest`.

    PYTHONPATH=python:python/tests .venv/bin/python benches/warehouse_mirror.py target/release/lineate

It needs Linux, micromamba for MySQL, the packages of `python/requirements.txt`, and a build with connectors.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import os
import resource
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import lineate
import pyarrow as pa

# The helpers of the tests have no types, and are not on the path of mypy.
from feed_servers import Mysql  # type: ignore[import-not-found]
from program import serving  # type: ignore[import-not-found]
from warehouse_systems import local_catalog, mysql_driver, reader_variables  # type: ignore[import-not-found]

PATIENCE_S = 900
ROWS_IN_FILE = 100_000
TOTALS = "SELECT count(*), sum(id * balance) FROM accounts"
FILL_MYSQL = """
CREATE TABLE accounts (id bigint PRIMARY KEY, at datetime(6), balance bigint, score double, owner varchar(32));
SET cte_max_recursion_depth = {rows};
INSERT INTO accounts WITH RECURSIVE numbers (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM numbers WHERE n < {rows})
SELECT n, '2024-03-01' + INTERVAL n SECOND, n % 997, n / 8, lpad(n, 32, 'x') FROM numbers
"""
# The jobs run in a process of their own, as the reader does. They get the store's address, the URI and the table.
JOBS = {
    "sql": """
import sys, lineate, pyarrow as pa, sqlalchemy
address, uri, table = sys.argv[1:]
with sqlalchemy.create_engine(uri).connect() as session:
    result = session.execution_options(stream_results=True).exec_driver_sql(f"SELECT * FROM {table}")
    names = list(result.keys())
    batches = [pa.record_batch(list(map(pa.array, zip(*rows))), names) for rows in result.partitions(16384)]
lineate.connect(address).ingest("accounts", pa.Table.from_batches(batches))
""",
    "iceberg": """
import sys, lineate, pyiceberg.catalog
address, uri, table = sys.argv[1:]
rows = pyiceberg.catalog.load_catalog("crm", uri=uri).load_table(table).scan().to_arrow()
lineate.connect(address).ingest("accounts", rows)
""",
}


@dataclass(frozen=True)
class Table:
    """A filled table, and the settings of a connection to it."""

    name: str
    rows: int
    connection: dict[str, Any]


@dataclass(frozen=True)
class Cost:
    """Processor time and memory are those of the server and the process in Python, without the database."""

    seconds: float
    processor_seconds: float
    peak_mib: float


@contextlib.contextmanager
def in_mysql(rows: int) -> Iterator[Table]:
    """Starts a server."""
    with Mysql() as server:
        database = server.database()
        server.query(database, FILL_MYSQL.format(rows=rows))
        uri = f"mysql+pymysql://root@127.0.0.1:{server.port}/{database}"
        connection = {"database": "sql", "allow": ["*"], "options": {"uri": uri}, "environment": ["PYTHONPATH"]}
        yield Table(f"{database}.accounts", rows, connection)


@contextlib.contextmanager
def in_iceberg(rows: int) -> Iterator[Table]:
    """The same rows, in local files."""
    with tempfile.TemporaryDirectory() as name, local_catalog(Path(name, "lake"), "crm") as (catalog, connection):
        for start in range(1, rows + 1, ROWS_IN_FILE):
            ids = range(start, min(start + ROWS_IN_FILE, rows + 1))
            columns = {
                "id": ids,
                "at": pa.array([(1_709_251_200 + one) * 1_000_000 for one in ids], pa.timestamp("us")),
                "balance": [one % 997 for one in ids],
                "score": [one / 8 for one in ids],
                "owner": [str(one).rjust(32, "x") for one in ids],
            }
            part = pa.table(columns)
            catalog.create_table_if_not_exists("crm.accounts", part.schema).append(part)
        yield Table("crm.accounts", rows, connection)


def definitions(source: dict[str, str] | None) -> str:
    """The view `accounts`."""
    types = {"balance": "int64", "score": "float64", "owner": "string"}
    features = [{"name": name, "type": kind} for name, kind in types.items()]
    view = {"name": "accounts", "entity": "account", "event_time": "at", "naive_times": "utc", "features": features}
    entity = {"name": "account", "keys": [{"name": "id", "type": "int64"}]}
    return json.dumps({"project": "main", "entities": [entity], "views": [view | {"source": source}]})


class MemoryPeaks(threading.Thread):
    """Follows the most resident memory that a server and its children have had."""

    def __init__(self, server: int) -> None:
        super().__init__(daemon=True)
        self.server, self.has_ended = server, threading.Event()
        self.child_mib = 0.0
        self.start()

    def run(self) -> None:
        """A child ends after its reading, and its figures with it."""
        while not self.has_ended.wait(0.05):
            for file in Path(f"/proc/{self.server}/task").glob("*/children"):
                with contextlib.suppress(OSError, IndexError):
                    self.child_mib = max([self.child_mib, *map(peak_mib, map(int, file.read_text().split()))])

    def total_mib(self) -> float:
        """The sum of both peaks, although they need not be at the same time."""
        self.has_ended.set()
        return self.child_mib + peak_mib(self.server)


def peak_mib(process: int) -> float:
    """The most resident memory that a process has had."""
    return int(Path(f"/proc/{process}/status").read_text().partition("VmHWM:")[2].split()[0]) / 1024


def processor_seconds(server: int) -> float:
    """Those of a server, of its ended children, and of the ended children of this process."""
    ticks = Path(f"/proc/{server}/stat").read_text().rpartition(")")[2].split()[11:15]
    jobs = resource.getrusage(resource.RUSAGE_CHILDREN)
    return sum(map(int, ticks)) / os.sysconf("SC_CLK_TCK") + jobs.ru_utime + jobs.ru_stime


def measure(table: Table, *, mirrors: bool) -> Cost:
    """Fills the view of a new store, and checks it."""
    variables = reader_variables(mysql_driver())
    with tempfile.TemporaryDirectory() as name:
        connection = {"name": "crm", "projects": ["main"], **table.connection}
        Path(name, "server.yaml").write_text(json.dumps({"connections": [connection]}))
        with (
            serving(Path(name), LINEATE_CONFIG="server.yaml", **variables) as server,
            lineate.connect(server.address) as store,
        ):
            process = server.process.pid
            memory, before, since = MemoryPeaks(process), processor_seconds(process), time.perf_counter()
            store.apply(definitions({"connection": "crm", "table": table.name} if mirrors else None), quiet=True)
            # `wait_for_source` would ask for a second reading.
            while mirrors and not (status := store.sources()[0]).position:
                if status.error or time.perf_counter() - since > PATIENCE_S:
                    raise SystemExit(f"the source does not catch up: {status}")
                time.sleep(0.05)
            if not mirrors:
                job = [JOBS[connection["database"]], server.address, connection["options"]["uri"], table.name]
                subprocess.run([sys.executable, "-c", *job], env=variables, check=True)
            cost = Cost(time.perf_counter() - since, processor_seconds(process) - before, memory.total_mib())
            found = [column[0].as_py() for column in store.sql(TOTALS).to_arrow().columns]
    if found != (expected := [table.rows, sum(one * (one % 997) for one in range(1, table.rows + 1))]):
        raise SystemExit(f"`{TOTALS}` returns {found} instead of {expected}")
    return cost


def main() -> None:
    """Prints a table in Markdown."""
    systems = {"mysql": in_mysql, "iceberg": in_iceberg}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", nargs="?", default=os.environ.get("LINEATE_BIN"), help="default: LINEATE_BIN")
    parser.add_argument("--rows", type=int, default=1_000_000, help="a second table has a tenth of them")
    parser.add_argument("--only", choices=systems)
    arguments = parser.parse_args()
    if not arguments.program or not Path(arguments.program).is_file():
        parser.error("name the file of a release build of `lineate`, here or in LINEATE_BIN")
    os.environ["LINEATE_BIN"] = arguments.program
    print("| system | measure | mirror | compared with | ratio | goal |\n|---|---|---:|---:|---:|---:|")
    for system in [arguments.only] if arguments.only else systems:
        with systems[system](arguments.rows // 10) as table:
            tenth = measure(table, mirrors=True)
        with systems[system](arguments.rows) as table:
            job, mirror = measure(table, mirrors=False), measure(table, mirrors=True)
        figures = [
            ("seconds, beside the job", mirror.seconds, job.seconds, 1.5),
            ("processor seconds, beside the job", mirror.processor_seconds, job.processor_seconds, 1.5),
            ("peak MiB, beside a tenth of the rows", mirror.peak_mib, tenth.peak_mib, 2),
        ]
        for name, own, other, goal in figures:
            print(f"| {system} | {name} | {own:.1f} | {other:.1f} | {own / other:.2f} | {goal} |", flush=True)


if __name__ == "__main__":
    main()
