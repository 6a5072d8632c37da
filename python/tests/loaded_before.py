"""Data that `loaded_before.tar.gz` has. `LINEATE_BIN=PROGRAM python loaded_before.py` makes that store with a program
of compatibility level 6."""

from pathlib import Path

import lineate
import pyarrow as pa
from archived_store import archiving
from program import Lineate

ARCHIVE = Path(__file__).with_suffix(".tar.gz")
DEFINITIONS = """
project: main
entities: [{name: thing, keys: [{name: id, type: int64}]}]
views:
  - {name: sales, entity: thing, event_time: ts, identity: row, features: [{name: x, type: int64}%s]}
  - {name: days, entity: thing, event_time: ts, created_time: ts + 1d, files: {time_zone: America/New_York},
     features: [{name: x, type: int64}]}
services: [{name: daily, features: [days.x], on_demand: [{name: square, expression: days__x * days__x}]}]
"""
WITH_SHOP = DEFINITIONS % ", {name: shop, type: string}"
TIME = "2024-01-01T00:00:00Z"
FILES = {
    "early/shop=a/0.csv": f"id,ts,x\n1,{TIME},1\n",
    "late/shop=a/0.csv": f"id,ts,x\n2,{TIME},1\n",
    "late/shop=b/0.csv": f"id,ts,x\n2,{TIME},1\n",
    "inside/shop=a/0.csv": f"id,ts,x\n3,{TIME},1\n",
    "inside/shop=a/1.csv": f"id,ts,x,shop\n4,{TIME},1,a\n",
    "plain.csv": f"id,ts,x,shop\n5,{TIME},1,a\n",
}
TABLE = pa.table({"id": [6, 7], "ts": [TIME] * 2, "x": [1, 1], "shop": ["a", "b"]})
ROWS = [{"id": 8, "ts": TIME, "x": 1, "shop": "a"}]


def write(files):
    for name, text in files.items():
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_text(text)


def main():
    with archiving(ARCHIVE):
        write(FILES)
        with lineate.open("store") as store:
            store.apply(DEFINITIONS % "")
            store.ingest("sales", "early")
            store.apply(WITH_SHOP)
            for data in ("late", "plain.csv", TABLE, ROWS):
                store.ingest("sales", data)
            store.ingest("days", {"id": 1, "ts": "2024-03-10", "x": 1})
        Lineate(Path("inside/shop=a"), ("--data-dir", "../../store")).json("ingest", "sales", "0.csv", "1.csv")


if __name__ == "__main__":
    main()
