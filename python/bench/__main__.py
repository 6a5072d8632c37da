"""Measures the package beside other tools. The report in `benches` has all of it; by hand, it prints tables.

cargo build --release -p lineate
LINEATE_BIN=$PWD/../target/release/lineate ../.venv/bin/python -m bench lookups frames
"""

from __future__ import annotations

import argparse
import json
import os
import tempfile
import warnings
from dataclasses import asdict
from pathlib import Path

from . import installation, lookups, proofs, training

SECTIONS = {
    "lookups": (lookups.run, "Store.get beside redis-py and Feast with Redis (2 minutes)"),
    "frames": (training.frames, "a million labels with 25 features to pandas (half a minute)"),
    "flights": (training.flights, "the flights of 2013, beside Feast on DuckDB (a minute, 9 GB)"),
    "certificate": (proofs.certificate, "proving the join of a training set (2 minutes)"),
    "recall": (proofs.recall, "late rows against a thousand training sets (half a minute)"),
    "install": (installation.run, "from a wheel in target/wheels to a verified model (a minute)"),
}


def main() -> None:
    about = "\n".join(f"  {name:<12}{what}" for name, (_, what) in SECTIONS.items())
    parser = argparse.ArgumentParser(
        prog="python -m bench", description=__doc__, epilog=about, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("sections", nargs="+", choices=list(SECTIONS), metavar="SECTION")
    parser.add_argument("--scale", type=float, default=1, help="a share of the rows, to try it")
    parser.add_argument("--runs", type=int, default=5, help="how often figures are taken")
    parser.add_argument("--scratch", help="a directory on the disk to measure")
    parser.add_argument("--json", action="store_true", help="print what the report reads")
    asked = parser.parse_args()
    if "LINEATE_BIN" not in os.environ:
        parser.error("LINEATE_BIN has to name the program, of a release build")
    # Sources repeat their times and have more columns than are used.
    warnings.simplefilter("ignore")
    for name in asked.sections:
        with tempfile.TemporaryDirectory(prefix="bench-", dir=asked.scratch) as scratch:
            section = SECTIONS[name][0](Path(scratch), asked.scale, asked.runs)
        print(json.dumps(asdict(section)) if asked.json else section)


if __name__ == "__main__":
    main()
