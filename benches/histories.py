"""Writes a history or labels as a pipeline would, with PyArrow's defaults and zstd.

Rows of a history are in the order of time. Their keys are in random order, each row is created some minutes after
its event, and floats have all their digits. No row overtakes another one, so that the plain as-of joins of the peers,
which know one time, give the right answer. Labels are in no order. The same arguments give the same rows.
"""

import argparse
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import date, timedelta
from itertools import pairwise
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
from numpy.typing import NDArray

FIRST_DAY = date(2025, 1, 1)
START_US = 1_735_689_600_000_000
MINUTE_US = 60_000_000
DAY_US = 24 * 60 * MINUTE_US
GROUP_ROWS = 1024 * 1024
"""PyArrow's default for a row group."""
TIME = pa.timestamp("us", tz="UTC")


@dataclass(frozen=True)
class Asked:
    output: Path
    seed: int
    rows: int
    entities: int
    days: int
    keys: str
    skewed: bool
    mixed: bool
    daily: bool
    labels: bool


class Entities:
    """The same entities for every seed."""

    def __init__(self, asked: Asked) -> None:
        random, count = np.random.default_rng(0), asked.entities
        ids = random.choice(10**12, count, replace=False)
        if asked.keys == "texts":
            regions = [f"region-{number:04}" for number in ids % 100]
            self.keys = pa.table({"region": regions, "id": [f"thing-{number}" for number in ids]})
        elif asked.keys == "uuids":
            uuids = pa.Array.from_buffers(pa.binary(16), count, [None, pa.py_buffer(random.bytes(16 * count))])
            self.keys = pa.table({"id": uuids.cast(pa.uuid())})
        else:
            self.keys = pa.table({"id": ids})
        self.skewed = asked.skewed

    def draw(self, random: np.random.Generator, rows: int) -> dict[str, pa.ChunkedArray]:
        """Key columns. If they are skewed, the n-th entity has about 1/n of the rows of the first."""
        count = self.keys.num_rows
        if self.skewed:
            drawn = np.minimum(((count + 1) ** random.random(rows)).astype(np.int64), count) - 1
        else:
            drawn = random.integers(count, size=rows)
        keys = self.keys.take(drawn)
        return dict(zip(keys.column_names, keys.columns, strict=True))


def features(random: np.random.Generator, rows: int, mixed: bool) -> dict[str, pa.Array]:
    """Five floats, or two floats, a count and two texts, of which a fifth are null."""
    floats = [random.normal(100, 15, rows), random.lognormal(3, 1, rows)]
    if not mixed:
        floats += [random.random(rows), random.exponential(50, rows), random.normal(0, 1, rows)]
        return {name: pa.array(values) for name, values in zip("abcde", floats, strict=True)}

    def nulls() -> NDArray[np.bool_]:
        return random.random(rows) < 0.2

    def texts(pattern: str, distinct: int) -> pa.Array:
        values = pa.array([pattern.format(number) for number in range(distinct)])
        return values.take(pa.array(random.integers(distinct, size=rows), mask=nulls()))

    numbers = [pa.array(values, mask=nulls()) for values in [*floats, random.poisson(20, rows)]]
    columns = [*numbers, texts("category {}", 40), texts("/shop/products/{}", 50_000)]
    return dict(zip("abcde", columns, strict=True))


def history(asked: Asked, parts: int) -> Iterator[pa.Table]:
    """The rows in parts, which cover equal times."""
    random, entities = np.random.default_rng(asked.seed), Entities(asked)
    bounds = [(asked.rows * part // parts, START_US + asked.days * DAY_US * part // parts) for part in range(parts + 1)]
    last_created = START_US
    for (first, start_us), (end, end_us) in pairwise(bounds):
        rows = end - first
        event = np.sort(random.integers(start_us, end_us, rows))
        created = np.sort(event + random.exponential(10 * MINUTE_US, rows).astype(np.int64))
        created = np.maximum(created, last_created + 1 + np.arange(rows))
        last_created = created.max(initial=last_created)
        times = {"event_timestamp": pa.array(event, TIME), "created_timestamp": pa.array(created, TIME)}
        yield pa.table(entities.draw(random, rows) | times | features(random, rows, asked.mixed))


def labels(asked: Asked) -> Iterator[pa.Table]:
    random, entities = np.random.default_rng(asked.seed), Entities(asked)
    for first in range(0, asked.rows, GROUP_ROWS):
        rows = min(GROUP_ROWS, asked.rows - first)
        times = pa.array(START_US + random.integers(asked.days * DAY_US, size=rows), TIME)
        others = {"event_timestamp": times, "target": pa.array(random.integers(2, size=rows))}
        yield pa.table(entities.draw(random, rows) | others)


def write(path: Path, tables: Iterator[pa.Table]) -> None:
    first = next(tables)
    with pq.ParquetWriter(path, first.schema, compression="zstd") as writer:
        writer.write_table(first)
        for table in tables:
            writer.write_table(table)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--output", required=True, type=Path, help="a file, or with --daily a new directory")
    for number in ["--seed", "--rows", "--entities"]:
        parser.add_argument(number, required=True, type=int)
    parser.add_argument("--days", type=int, default=90)
    parser.add_argument("--keys", choices=["integers", "texts", "uuids"], default="integers")
    parser.add_argument("--skewed", action="store_true", help="few entities have most rows")
    parser.add_argument("--mixed", action="store_true", help="texts and nulls among the features")
    parser.add_argument("--daily", action="store_true", help="a file for each day")
    parser.add_argument("--labels", action="store_true", help="labels instead of a history")
    asked = Asked(**vars(parser.parse_args()))
    if asked.labels:
        write(asked.output, labels(asked))
    elif asked.daily:
        asked.output.mkdir()
        for day, table in enumerate(history(asked, asked.days)):
            write(asked.output / f"{FIRST_DAY + timedelta(days=day)}.parquet", iter([table]))
    else:
        write(asked.output, history(asked, -(-asked.rows // GROUP_ROWS)))


if __name__ == "__main__":
    main()
