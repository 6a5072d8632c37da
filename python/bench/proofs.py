"""What certificates and recalls cost."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

import pyarrow.parquet as pq

import lineate

from .lookups import fill
from .running import Section, Spread, history, labels, program, timed

PEAK = """
import os, sys
_, status, usage = os.wait4(os.posix_spawn(sys.executable, [sys.executable, *sys.argv[1:]], os.environ), 0)
print(usage.ru_maxrss)
sys.exit(os.waitstatus_to_exitcode(status))
"""
"""Runs a script, and then prints its peak memory in KiB. Linux counts the parent's peak too, so it must be small."""


def certificate(scratch: Path, scale: float, runs: int) -> Section:
    """A million labels with features of 20 views with a million rows each."""
    rows, views = int(1_000_000 * scale), 20
    files = [scratch / f"v{view}.parquet" for view in range(views)]
    for seed, file in enumerate(files):
        pq.write_table(history(seed, rows, rows // 10, 1), file)
    written: list[float] = []
    checked: list[float] = []
    with lineate.open(scratch / "certificate") as store:
        fill(store, files)
        store.training_set(labels(0, rows, rows // 10, rows), "model")
        with timed(written):
            program("--addr", store.address, "dataset", "certify", "model", "--output", scratch / "certified")
    with timed(checked):
        printed = subprocess.check_output([sys.executable, "-c", PEAK, scratch / "certified/leaks.py"])
    megabytes = int(printed.split()[-1]) // 1024
    section = Section(
        "Certificates",
        [
            "`lineate dataset certify` writes everything that shows that a training set was joined correctly, by the "
            "times that its rows state. `leaks.py`, a script in that directory, checks it without Lineate. "
            "This is one run."
        ],
    )
    what = f"checking {rows:,} labels with {views} views of {rows:,} rows"
    section.at_most(60, " s", what, Spread.of(checked))
    lines = [
        ["`lineate dataset certify`", str(Spread.of(written)), "-"],
        ["`leaks.py`", str(Spread.of(checked)), f"{megabytes:,}"],
    ]
    section.table(what, ["what", "seconds", "peak MB"], lines)
    return section


def recall(scratch: Path, scale: float, runs: int) -> Section:
    """A thousand corrected rows against a thousand training sets of a thousand labels."""
    rows, sets, late = int(1_000_000 * scale), max(10, int(1_000 * scale)), max(10, int(1_000 * scale))
    keys = rows // 10
    file, seconds = scratch / "v0.parquet", list[float]()
    pq.write_table(history(0, rows, keys, 5), file)
    with lineate.open(scratch / "recall") as store:
        fill(store, [file])
        for seed in range(sets):
            store.training_set(labels(seed, 1_000, keys, rows), "model", name=f"set{seed}")
        # Other values at the times of the rows that are there.
        store.ingest("v0", history(1, rows, keys, 5).slice(rows // 2, late))
        for _ in range(runs):
            with timed(seconds):
                found = json.loads(program("--addr", store.address, "--format", "json", "recall", "load:l2"))
    section = Section("Recall", ["`lineate recall` names the training sets that late rows would change."])
    what = f"{late:,} late rows against {sets:,} training sets"
    section.at_most(1, " s", what, Spread.of(seconds))
    lines = [[f"{found['compared']:,}", f"{len(found['datasets']):,}", str(Spread.of(seconds))]]
    section.table(what, ["compared", "of these would change", "seconds"], lines)
    return section
