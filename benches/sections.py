"""Runs one of the scripts beside it, and prints its tables as a section of the report, in JSON.

It needs the packages of `python/requirements.txt`, `python` and `python/tests` in PYTHONPATH, and the program in
LINEATE_BIN. If a script needs something else that is missing, the section says so.
"""

from __future__ import annotations

import argparse
import contextlib
import importlib
import io
import json
import os
import re
import shutil
import stat
import subprocess
import sys
import tempfile
from collections.abc import Callable
from dataclasses import asdict, dataclass
from pathlib import Path

from bench.running import Section, program

# The helpers of the tests have no types, and are not on the path of mypy.
from source_servers import Kafka, Postgresql  # type: ignore[import-not-found]
from spark_parts import cpu_share


def can_limit_processors() -> bool:
    """Tries it with a process that waits for the end of its input."""
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as waiting:
        try:
            with cpu_share(waiting.pid, 50):
                return True
        except OSError:
            return False


SQL, CONNECTORS = "a program with SQL", "a program with connectors"
JAVA, POSTGRESQL = "Java with Maven", "the server of PostgreSQL"
FAKETIME, GROUPS = "faketime", "the right to make control groups"
IS_AVAILABLE: dict[str, Callable[[], object]] = {
    SQL: lambda: b"with SQL" in program("--version"),
    CONNECTORS: lambda: b"with connectors" in program("--version"),
    JAVA: Kafka.is_available,
    POSTGRESQL: Postgresql.programs,
    FAKETIME: lambda: shutil.which("faketime"),
    GROUPS: can_limit_processors,
}


@dataclass(frozen=True)
class Workload:
    """A script, and how the report runs it."""

    title: str
    about: str
    command: str
    """The module and its options."""
    sizes: dict[str, tuple[int, int]]
    """The full and the least value of each option that `--scale` changes."""
    needs: tuple[str, ...] = ()


WORKLOADS = {
    "ranking-features": Workload(
        "Features for ranking",
        "A training set for each kind of aggregate. Lineate has loaded the events before. A peer without a range was "
        "far behind the other one, and ran once.",
        "ranking_features --runs {runs}",
        {"events": (2_000_000, 1_000)},
    ),
    "related-tables": Workload(
        "Related tables",
        "Features over orders and their articles, which Lineate has loaded before. Lookups have five runs, and the "
        "larger store has one.",
        "related_tables --runs {runs}",
        {"events": (1_000_000, 1_000)},
        (SQL,),
    ),
    "kafka-source": Workload(
        "Topics",
        "A source reads flat JSON from Kafka. Speeds are compared within a round. The larger backlog has one run.",
        "kafka_source --only json --rounds {runs}",
        {"messages": (400_000, 10_000), "samples": (200, 2)},
        (CONNECTORS, JAVA),
    ),
    "kafka-formats": Workload(
        "Formats of topics",
        "A source reads Debezium and Protobuf, in turns with a Python consumer. Ratios are those within a pair.",
        "kafka_source --only formats --rounds {runs}",
        {"messages": (400_000, 10_000)},
        (CONNECTORS, JAVA, POSTGRESQL),
    ),
    "table-comparison": Workload(
        "Mirrored tables",
        "The time and the memory that a server takes to compare a table of PostgreSQL with its view.",
        "table_comparison",
        {"rows": (300_000, 1_000)},
        (SQL, CONNECTORS, POSTGRESQL),
    ),
    "changed-predictions": Workload(
        "Changed predictions",
        "`recall --predictions --changed` beside a training set with as many labels. One prediction in 40 has changed. "
        "Ratios are those within a pair, and memory is the most of all runs.",
        "changed_predictions --pairs {runs}",
        {"predictions": (1_000_000, 10_000)},
        (SQL,),
    ),
    "spark-parts": Workload(
        "Training sets in parts",
        "Threads send the parts instead of Spark. Ratios are those within a turn. The last table has one run.",
        "spark_parts --runs {runs}",
        {"events": (1_000_000, 1_000), "labels": (500_000, 500), "part-rows": (21_000, 250)},
        (SQL, GROUPS),
    ),
    "ageing": Workload(
        "Years of a store",
        "A small governed store does its daily work under a moved clock. Times are processor times of the server.",
        "ageing --only years",
        {"weeks": (157, 2)},
        (SQL, FAKETIME),
    ),
    "ageing-records": Workload(
        "Many erasures, results and predictions",
        "Processor times of the server, in a new store and in one that is old in one respect.",
        "ageing --only erasures sources log",
        {"erasures": (500, 5), "result-days": (400, 1), "predictions": (2_097_152, 1)},
        (SQL,),
    ),
    "ageing-loads": Workload(
        "Very many loads",
        "Processor times of the server. The earlier loads are empty files in 20 versions of one view.",
        "ageing --only loads",
        {"loads": (100_000, 1_000)},
        (SQL,),
    ),
}


def paragraphs(printed: str) -> list[str]:
    """Splits Markdown at empty lines. The report has no verdicts, so a last column of goals is left out."""
    blocks = [block.strip() for block in printed.split("\n\n") if block.strip()]
    return [re.sub(r"(?m)[^|\n]*\|$", "", one) if re.match(r".*\| goal[^|]*\|\n", one) else one for one in blocks]


def measure(name: str, scratch: Path, scale: float, runs: int) -> Section:
    """A wrong answer ends the process. A missed goal does not."""
    workload = WORKLOADS[name]
    if missing := [need for need in workload.needs if not IS_AVAILABLE[need]()]:
        return Section("", skipped=[f"{name}: it needs {' and '.join(missing)}"])
    section = Section(workload.title, [f"{workload.about} See the [method](../docs/design/benchmarks.md)."])
    # PostgreSQL can run as another user, who must reach its directory.
    if POSTGRESQL not in workload.needs or all(
        one.stat().st_mode & stat.S_IXOTH for one in (scratch, *scratch.parents)
    ):
        tempfile.tempdir = str(scratch)
    else:
        section.notes.append("The stores were in the system's temporary directory, which can be on another disk.")
    module, *options = workload.command.format(runs=runs).split()
    options += [f"--{option}={max(least, int(full * scale))}" for option, (full, least) in workload.sizes.items()]
    sys.argv = [module, os.environ["LINEATE_BIN"], *options]
    with contextlib.redirect_stdout(io.StringIO()) as printed:
        importlib.import_module(module).main(section)
    section.paragraphs += paragraphs(printed.getvalue())
    return section


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("workload", choices=WORKLOADS)
    parser.add_argument("scratch", type=Path, help="an empty directory on the disk to measure")
    parser.add_argument("--scale", type=float, default=1, help="a share of the rows, to try it")
    parser.add_argument("--runs", type=int, default=3, help="how often figures are taken")
    asked = parser.parse_args()
    with os.fdopen(os.dup(sys.stdout.fileno()), "w") as answer:
        # What children such as Maven print must not get into the JSON.
        os.dup2(sys.stderr.fileno(), sys.stdout.fileno())
        json.dump(asdict(measure(asked.workload, asked.scratch.resolve(), asked.scale, asked.runs)), answer)


if __name__ == "__main__":
    main()
