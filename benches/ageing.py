"""Measures what work costs in an old store. It exits with 1 if a goal is missed or a part fails.

    PYTHONPATH=python:python/tests .venv/bin/python benches/ageing.py target/release/lineate

By default, it takes a governed store through three years. `--only` selects other parts. All times are processor times
of the server. It needs Linux, faketime and the packages of `python/requirements.txt`. A `TMPDIR` in memory is faster.
"""

from __future__ import annotations

import argparse
import os
import statistics
import sys
import tempfile
import time
import traceback
import warnings
from dataclasses import dataclass
from pathlib import Path

import lineate
import program  # type: ignore[import-not-found]
from ageing_plot import plot_svg
from ageing_ratios import (
    LOGGED_A_ROUND,
    measure_erasures,
    measure_governed_log,
    measure_loads,
    measure_quiet_sources,
)
from ageing_server import PATIENCE_S, median_cost
from ageing_years import AgeingStore, WeekReport
from bench.running import Section

# Sweeps and retentions repeat every three and four weeks, so a mean of twelve has whole cycles of both.
MEAN_WEEKS = 12
FEW_LOADS = 1_000
ERASED_LOADS = 48
SCREEN_LINES = 60


@dataclass(frozen=True)
class ComparedFigure:
    """A figure of a young and an old store, with its goal if it has one."""

    name: str
    young: float
    old: float
    most_ratio: float | None = None
    most: float | None = None


def shown(value: float) -> str:
    """A number for a table."""
    return f"{value:,.0f}" if abs(value) >= 100 or value == int(value) else f"{value:.2f}"


def print_table(header: list[str], rows: list[list[str]]) -> None:
    """Prints Markdown."""
    for cells in (header, ["---", *["---:"] * (len(header) - 1)], *rows):
        print(f"| {' | '.join(cells)} |")
    print(flush=True)


def print_comparison(young: str, old: str, figures: list[ComparedFigure]) -> bool:
    """Returns whether all goals are met."""
    rows = []
    all_met = True
    for figure in figures:
        goal = ""
        is_met = True
        if figure.most_ratio is not None:
            goal = f"at most {figure.most_ratio} times"
            is_met = figure.old <= figure.most_ratio * figure.young
        elif figure.most is not None:
            goal = f"at most {figure.most}"
            is_met = figure.old <= figure.most
        all_met &= is_met
        ratio = shown(figure.old / figure.young) if figure.young else ""
        rows.append([figure.name, shown(figure.young), shown(figure.old), ratio, goal if is_met else f"MISSED: {goal}"])
    print_table(["", young, old, "ratio", "goal"], rows)
    return all_met


def print_growth(ages: list[int], series: dict[str, list[float]], retention_days: int) -> None:
    """Growth counts from when the retention removes as many rows as arrive."""
    filling_weeks = sum(age <= retention_days * 17 / 16 for age in ages)
    weeks = min(MEAN_WEEKS, (len(ages) - filling_weeks) // 2)
    if not weeks:
        print("The store is too young for its growth to be known; raise --weeks or lower --retention-days.\n")
        return
    periods = [slice(0, weeks), slice(filling_weeks, filling_weeks + weeks), slice(-weeks, None)]
    years_between = (ages[-weeks] - ages[filling_weeks]) / 365
    rows = []
    for name, values in series.items():
        new, full, old = (statistics.mean(values[period]) for period in periods)
        rows.append([name, *map(shown, (new, full, old, (old - full) / years_between))])
    titles = [f"days {ages[period][0] - 6:,} to {ages[period][-1]:,}" for period in periods]
    print_table(["", *titles, "growth in a year"], rows)


def run_years(directory: Path, options: argparse.Namespace) -> bool:
    """All operations together. Its only goal is that each of them succeeds."""
    store = AgeingStore(directory, options.retention_days, options.loads_a_day)
    store.create()
    weeks = []
    try:
        for _ in range(options.weeks):
            weeks.append(store.pass_week())
            if store.weeks % MEAN_WEEKS == 0:
                print(f"{store.weeks} of {options.weeks} weeks", file=sys.stderr)
    finally:
        if weeks:
            report_weeks(weeks, options)
    rows = [[name, shown(cost.processor_ms)] for name, cost in store.release_model().items()]
    print_table([f"a new model on day {weeks[-1].age_days:,}", "ms"], rows)
    return True


def report_weeks(weeks: list[WeekReport], options: argparse.Namespace) -> None:
    """Writes the plot, and prints the growth."""
    ages = [week.age_days for week in weeks]
    series = {f"{name}, ms": [week.costs[name].processor_ms for week in weeks] for name in weeks[0].costs}
    series |= {name: [week.sizes[name] for week in weeks] for name in weeks[0].sizes}
    options.plot.parent.mkdir(parents=True, exist_ok=True)
    options.plot.write_text(plot_svg(ages, series, options.retention_days))
    print(f"The plot is in {options.plot}.", file=sys.stderr)
    print_growth(ages, series, options.retention_days)


def run_loads(directory: Path, options: argparse.Namespace) -> bool:
    """A thousand loads against very many."""
    young = dict(measure_loads(directory / "young", FEW_LOADS, options.versions, PATIENCE_S))
    grown = (options.keep or directory) / f"loads-in-{options.versions}-versions"
    old: dict[str, float] = {}
    try:
        for name, value in measure_loads(grown, options.loads, options.versions, 60 * options.growth_minutes):
            old[name] = value
            print(f"{name}: {shown(young[name])}, then {shown(value)}", file=sys.stderr)
    finally:
        all_met = print_loads(young, old)
    if old["loads"] < options.loads:
        print(f"MISSED: the store did not reach {options.loads:,} loads; raise --growth-minutes.\n", flush=True)
        return False
    return all_met


def print_loads(young: dict[str, float], old: dict[str, float]) -> bool:
    """Compares the figures that the old store has. Returns whether they meet their goals."""
    ratios: dict[str, float] = dict.fromkeys(["load, ms", "refresh, ms", "check, ms", "view's page, ms"], 2)
    limits = dict.fromkeys(["incomplete traces", "incomplete plans", "refused evidence"], 0)
    limits["evidence, MB"] = 20
    limits["trace, lines"] = SCREEN_LINES
    figures = [ComparedFigure(name, young[name], old[name], ratios.get(name), limits.get(name)) for name in old]
    return print_comparison("young store", "old store", figures)


def run_erasures(directory: Path, options: argparse.Namespace) -> bool:
    """The median of the first five erasures against that of the last five."""
    reports = measure_erasures(directory, options.erasures, ERASED_LOADS)
    first = median_cost([report.cost for report in reports[:5]])
    last = median_cost([report.cost for report in reports[-5:]])
    figures = [
        ComparedFigure("erasure, ms", first.processor_ms, last.processor_ms, most_ratio=2),
        ComparedFigure("read, MB", first.read_bytes / 1e6, last.read_bytes / 1e6),
        ComparedFigure("new records", reports[0].records, reports[-1].records, most=12),
    ]
    return print_comparison("first erasure", f"erasure {options.erasures:,}", figures)


def run_sources(directory: Path, options: argparse.Namespace) -> bool:
    """Quiet sources without earlier results, and with all that a store keeps."""
    young = measure_quiet_sources(directory / "young", 0)
    old = measure_quiet_sources(directory / "old", options.result_days)
    figure = ComparedFigure("70 quiet sources, % of a core", young, old, most=2)
    return print_comparison("no results", f"{options.result_days} days of results", [figure])


def run_log(directory: Path, options: argparse.Namespace) -> bool:
    """A new governed log against the worst moment of a growing one."""
    rounds = max(1, options.predictions // LOGGED_A_ROUND)
    new, *later = measure_governed_log(directory, rounds)
    slowest = max(later, key=lambda cost: cost.processor_ms)
    figures = [
        ComparedFigure("logging 200 predictions, ms", new.processor_ms, slowest.processor_ms, most_ratio=4),
        ComparedFigure("read, kB", new.read_bytes / 1e3, slowest.read_bytes / 1e3),
    ]
    return print_comparison("new log", f"worst up to {rounds * LOGGED_A_ROUND:,} predictions", figures)


PARTS = {"years": run_years, "loads": run_loads, "erasures": run_erasures, "sources": run_sources, "log": run_log}


def run_part(part: str, options: argparse.Namespace) -> bool | None:
    """Returns whether it has met its goals. After a failure, it shows the end of each log, and returns None."""
    began = time.monotonic()
    with tempfile.TemporaryDirectory() as directory:
        try:
            return PARTS[part](Path(directory, part), options)
        except Exception:
            traceback.print_exc()
            for log in Path(directory).rglob("server.log"):
                print(*log.read_text().splitlines()[-SCREEN_LINES:], sep="\n", file=sys.stderr)
            print(f"FAILED: the part {part} did not end.\n", flush=True)
            return None
        finally:
            print(f"The part {part} took {time.monotonic() - began:.0f} s.", file=sys.stderr)


def main(_section: Section) -> bool:
    """Runs the chosen parts, each with stores of its own. Returns whether all goals are met."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("lineate", type=Path, help="a release build")
    parser.add_argument("--only", nargs="+", choices=PARTS, default=["years"])
    parser.add_argument("--plot", type=Path, default=Path("target/ageing.svg"), help="years: the SVG file to write")
    parser.add_argument("--keep", type=Path, help="loads: keep the old store in this directory, and continue with it")
    for flag, default, meaning in (
        ("--weeks", 157, "years: the final age"),
        ("--retention-days", 400, "years: how long rows, predictions and reads are kept"),
        ("--loads-a-day", 2, "years: the files of a day"),
        ("--loads", 1_000_000, "loads: how many the old store has"),
        ("--growth-minutes", 120, "loads: when to measure the old store even if it has fewer"),
        ("--versions", 20, "loads: how many versions of the view share them; fewer take longer"),
        ("--erasures", 500, "erasures: how many"),
        ("--result-days", 400, "sources: the days of results, with 201,600 rows each"),
        ("--predictions", 32 * LOGGED_A_ROUND, "log: its final size"),
    ):
        parser.add_argument(flag, type=int, default=default, metavar="N", help=f"{meaning} (default: {default:,})")
    options = parser.parse_args()
    os.environ["LINEATE_BIN"] = str(options.lineate.resolve())
    warnings.simplefilter("ignore", lineate.DataWarning)
    # In an old store, a command or the end of a server can take longer than a test allows.
    program.DEADLINE_S = PATIENCE_S
    are_met = [run_part(part, options) for part in options.only]
    if None in are_met:
        raise SystemExit("a part has failed")
    return all(are_met)


if __name__ == "__main__":
    sys.exit(0 if main(Section("")) else 1)
