"""What `nightly_before.tar.gz` has: a store of release 0.19 with a history and eight nightly loads.

`LINEATE_BIN=PROGRAM python nightly_before.py` makes it with that release, and writes the lookups between the loads to
`nightly_before.json`. It needs `faketime`.
"""

import json
import os
import subprocess
import time
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

from archived_store import archiving

ARCHIVE = Path(__file__).with_suffix(".tar.gz")
LOOKUPS = Path(__file__).with_suffix(".json")
DEFINITIONS = """
project: shop
entities: [{name: customer, keys: [{name: id, type: int64}]}]
views:
  - {name: orders, entity: customer, event_time: at, identity: [number],
     features: [{name: number, type: int64}, {name: amount, type: int64}]}
  - {name: profile, entity: customer, event_time: at, features: [{name: tier, type: int64}]}
  - {name: scores, entity: customer, event_time: at, created_time: known, features: [{name: score, type: int64}]}
  - {name: stats, entity: customer, events: orders, aggregates: [{name: spent, sum: amount, over: [3d, all]}]}
  - {name: totals, entity: customer, sql: 'SELECT id, count(*) AS orders FROM orders__events GROUP BY id'}
services: [{name: model, features: [stats.*, profile.tier, scores.score, totals.orders]}]
"""
CUSTOMERS = range(4)
NIGHTS = range(1, 9)
# The history of this customer is loaded weeks late, as that of a second region would be.
LATECOMER = 9

type Row = dict[str, Any]


def moment(day: int, hour: int) -> datetime:
    """Day 0 is that of the first load."""
    return datetime(2024, 6, 1, tzinfo=UTC) + timedelta(days=day, hours=hour)


def run(when: datetime, *words: str, stdin: str = "") -> Any:
    """Runs a command at a time. Without the file `CLOCK`, the time since the last one is no jump of the clock."""
    Path("store/CLOCK").unlink(missing_ok=True)
    clock = {"FAKETIME": f"{when.timestamp() - time.time():+.0f}"}
    command = [os.environ["LINEATE_BIN"], "--data-dir", "store", *words, "--format", "json"]
    done = subprocess.run(command, input=stdin, stdout=subprocess.PIPE, text=True, env=os.environ | clock, check=True)
    return json.loads(done.stdout)


def load(when: datetime, view: str, rows: list[Row]) -> None:
    Path("rows.ndjson").write_text("".join(json.dumps(row, default=datetime.isoformat) + "\n" for row in rows))
    run(when, "ingest", view, "rows.ndjson")


def order(customer: int, day: int, hour: int, amount: int) -> Row:
    return {"id": customer, "at": moment(day, hour), "number": 100 * day + hour, "amount": amount}


def load_night(night: int, profiles: list[Row]) -> None:
    """Loads the rows of the day before, with late rows and corrections. The profiles are exported whole each night."""
    day, begin = night - 1, moment(night, 2)
    orders = [order(customer, day, 15, 10 * night + customer) for customer in CUSTOMERS]
    orders += [order(night % 4, day - 2, 18, 500), order((night + 1) % 4, day - 1, 15, 7)]
    load(begin, "orders", orders)

    profiles.append({"id": night % 4, "at": moment(day, 16), "tier": night})
    profiles[-3]["tier"] += 100
    load(begin + timedelta(minutes=1), "profile", profiles)

    scores = [{"id": key, "at": moment(day, 17), "known": moment(day, 19), "score": night} for key in CUSTOMERS]
    # An older version of a stored row, which no lookup returns.
    scores.append({"id": 0, "at": moment(day - 1, 17), "known": moment(day - 1, 18), "score": -1})
    load(begin + timedelta(minutes=2), "scores", scores)
    run(begin + timedelta(minutes=3), "refresh", "totals")


def look_up(when: datetime) -> list[Row]:
    answer = run(when, "get", "model", *(f"--entity=id={customer}" for customer in CUSTOMERS))
    return [
        {"id": customer, "event_timestamp": answer["as_of"]}
        | {column: found["value"] for column, found in entity["features"].items()}
        for customer, entity in zip(CUSTOMERS, answer["entities"], strict=True)
    ]


def main() -> None:
    with archiving(ARCHIVE):
        run(moment(0, 8), "apply", "-", stdin=DEFINITIONS)
        days = range(-40, 0)
        profiles = [{"id": day % 4, "at": moment(day, 16), "tier": 0} for day in days]
        load(moment(0, 9), "orders", [order(day % 4, day, 15, 1) for day in days])
        load(moment(0, 10), "profile", profiles)
        scores = [{"id": day % 4, "at": moment(day, 17), "known": moment(day, 19), "score": 0} for day in days]
        load(moment(0, 11), "scores", scores)

        lookups: list[Row] = []
        for night in NIGHTS:
            lookups += look_up(moment(night, 1))
            load_night(night, profiles)
            lookups += look_up(moment(night, 12))
        load(moment(9, 2), "orders", [order(LATECOMER, day, 15, 3) for day in days])

        labels = "id,event_timestamp\n" + "".join(f"{one['id']},{one['event_timestamp']}\n" for one in lookups)
        run(moment(9, 3), "dataset", "create", "leaky", "--service", "model", "--spine", "-", stdin=labels)
        LOOKUPS.write_text("[\n" + ",\n".join(json.dumps(lookup) for lookup in lookups) + "\n]\n")


if __name__ == "__main__":
    main()
