"""Rows that `held_before.tar.gz` holds. This makes that store with a program of compatibility level 6, and with commit
times that are behind every clock. It needs `faketime`.

    LINEATE_BIN=PROGRAM python held_before.py
"""

import datetime
from pathlib import Path

import lineate
import pyarrow as pa
from archived_store import archiving

ARCHIVE = Path(__file__).with_suffix(".tar.gz")
DAY = datetime.datetime(2024, 1, 1, tzinfo=datetime.UTC)
TIME = pa.timestamp("us", "UTC")
COLUMNS = pa.schema({"id": "int64", "pid": "string", "n": "int64", "known": TIME, "ts": TIME})
VIEWS = ("summed", "served")


def definitions(limit):
    events = f"""entity: card, event_time: ts, created_time: known, identity: [pid],
     features: [{{name: pid, type: string}}, {{name: n, type: int64}}],
     rules: [{{name: small, check: n < {limit}, else: hold}}]"""
    return f"""
project: main
entities: [{{name: card, keys: [{{name: id, type: int64}}]}}]
views:
  - {{name: summed, {events}}}
  - {{name: served, {events}}}
  - {{name: stats, entity: card, events: summed, aggregates: [{{name: spent, sum: n, over: [36500d]}}]}}
services: [{{name: s, features: [served.n, "stats.*"]}}]
"""


def table(*rows):
    return pa.Table.from_pylist([dict(zip(COLUMNS.names, (*row, DAY), strict=True)) for row in rows], COLUMNS)


def hold(store, view):
    # Card 1 has two equal events that are released, and card 2 one that this release drops as replaced.
    store.apply(definitions(100), yes=True)
    store.ingest(view, table((1, None, 150, None), (1, None, 150, None), (2, "a", 160, DAY)))
    store.push(view, table((2, "a", 2, DAY)))
    store.apply(definitions(200), yes=True)
    store.fill(view, from_view=f"{view}_held")
    # Cards 3 and 7 wait, 4 is discarded, and 5 is corrected. The order of the two rows of card 6 is not recorded.
    store.push(view, table((3, "a", 300, DAY), (4, "a", 400, DAY), (5, "a", 500, None), (7, "a", 700, None)))
    store.push(f"{view}_held", {"id": 4, "ts": DAY, "known": DAY, "__deleted": True})
    store.push(view, table((5, "a", 5, store.get("s", {"id": [5]}).as_of), (6, "a", 600, DAY), (6, "a", 6, DAY)))


def main():
    with archiving(ARCHIVE):
        with lineate.open("store") as store:
            for view in VIEWS:
                hold(store, view)


if __name__ == "__main__":
    main()
