"""What the peers of the workload `windows` are asked.

For each label: count, sum, average and maximum of the amounts of its card, from the label's time minus a window up to,
but without, that time. An empty window has a count and a sum of 0, and otherwise nulls. The output has the columns of
the labels and the features, in the order of the labels.
"""

import argparse
from dataclasses import dataclass
from pathlib import Path

import pyarrow.parquet as pq
import request

HOUR_US = 3_600_000_000
WINDOWS_US = {"1h": HOUR_US, "1d": 24 * HOUR_US, "7d": 168 * HOUR_US, "30d": 720 * HOUR_US}
KEY = "card_id"
TIME = "event_timestamp"


@dataclass(frozen=True)
class Files:
    events: Path
    labels: Path
    output: Path


def read() -> Files:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    for name in ("--events", "--labels", "--output"):
        parser.add_argument(name, required=True, type=Path, metavar="FILE")
    arguments = parser.parse_args()
    return Files(arguments.events, arguments.labels, arguments.output)


def answer(engine: str, version: str, files: Files, timer: request.Timer) -> None:
    request.figures(engine, version, pq.read_metadata(files.output).num_rows, timer, {})
