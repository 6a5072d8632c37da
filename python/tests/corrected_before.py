"""Data that `corrected_before.tar.gz` has. `LINEATE_BIN=PROGRAM python corrected_before.py` makes that store with a
program of compatibility level 17, which stores pushed corrections with the time of the delay."""

import os
import tarfile
from pathlib import Path

import lineate as ln
import loaded_before
import pandas as pd
from archived_store import archiving

ARCHIVE = Path(__file__).with_suffix(".tar.gz")
USER = ln.Entity("user", {"id": "int64"})
PAID = pd.Timestamp("2024-03-01", tz="UTC")
VIEWS = ("days", "repaired", "joined", "current", "ruled", "changed")
# The versions of the view `days` keep its revision.
WITH_Y = loaded_before.WITH_SHOP.replace("int64}]}\nservices", "int64}, {name: y, type: int64}]}\nservices")


def define(store, name, columns=("amount",), created_time="ts + 1m", **options):
    view = ln.View(name, USER, dict.fromkeys(columns, "int64"), event_time="ts", created_time=created_time, **options)
    store.apply(view, ln.Service(f"of_{name}", [f"{name}.amount"]), empty=True, upgrade=True, yes=True, quiet=True)


def row(user, amount, **more):
    return {"id": user, "ts": PAID, "amount": amount, **more}


def correct_two_and_repair_one(store, name):
    store.push(name, [row(1, 10), row(2, 10)])
    store.push(name, [row(1, 20), row(2, 20)])
    store.ingest(name, [row(2, 30)], past="restate")


def write(store, name):
    """Defines one of `VIEWS`, and writes its rows and corrections."""
    if name == "days":
        store.apply(WITH_Y, yes=True, quiet=True)
        for user, x in [(8, 10), (8, 20), (9, 10), (9, 20)]:
            store.push(name, {"id": user, "ts": PAID, "x": x, "y": None})
    elif name == "repaired":
        define(store, name)
        correct_two_and_repair_one(store, name)
    elif name == "joined":
        define(store, name, ("other", "amount"))
        for amount in (10, 20):
            store.push(name, [row(user, amount, other=0) for user in (1, 2)])
    elif name == "current":
        define(store, name, ("other", "amount"))
        # With so many rows, scans read segments directly.
        store.ingest(name, pd.DataFrame(row(range(20_000), 10, other=0)))
        store.push(name, row(1, 20, other=0))
    elif name == "ruled":
        define(store, name, rules=[ln.Rule("small", "amount < 15", "hold")])
        store.push(name, [row(1, 10), row(3, 10)])
        store.push(name, [row(user, 20) for user in (1, 2, 3)])
        store.push(name, row(3, 12, known_at=PAID + pd.Timedelta(days=1)))
    else:
        define(store, name)
        store.ingest(name, [row(1, 10)])
        for amount in (20, 21):
            store.push(name, row(1, amount))


def unpack(directory):
    with tarfile.open(ARCHIVE) as archive:
        archive.extractall(directory, filter="data")


def main():
    with archiving(ARCHIVE):
        with tarfile.open(loaded_before.ARCHIVE) as archive:
            archive.extractall(".", filter="data")
        # Two days after that store was written.
        os.environ["FAKETIME"] = f"{int(os.environ['FAKETIME'][:-1]) + 2}d"
        with ln.open("store") as store:
            for name in VIEWS:
                write(store, name)


if __name__ == "__main__":
    main()
