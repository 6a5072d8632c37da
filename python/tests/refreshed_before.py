"""What `refreshed_before.tar.gz` has. `LINEATE_BIN=PROGRAM python refreshed_before.py` makes that store with a program
of compatibility level 6."""

from pathlib import Path

import lineate
from archived_store import archiving
from test_derived_views import day, paid

ARCHIVE = Path(__file__).with_suffix(".tar.gz")
VIEWS = ["undone", "anew", "orphaned", "between"]
DEFINITIONS = """
project: main
entities: [{name: card, keys: [{name: card_id, type: int64}]}]
services: [{name: s, features: [undone.*, anew.*, orphaned.*, between.*]}]
views:
  - {name: pay, entity: card, event_time: paid_at, created_time: known_at,
     features: [{name: amount, type: int64}, {name: channel, type: string}]}
  - {name: ruled, entity: card, event_time: at, features: [{name: x, type: float64}],
     rules: [{name: small, check: x ^ 2 < 9}]}
""" + "".join(
    f"  - {{name: {name}, entity: card, sql: 'SELECT card_id, amount FROM pay WHERE amount > 0'}}\n" for name in VIEWS
)


def main():
    """Each view is refreshed for day 4, which lacks card 1, and then for day 2, which has it."""
    with archiving(ARCHIVE):
        with lineate.open("store") as store:
            store.apply(DEFINITIONS)
            store.push("pay", [paid(1, 1, 10), paid(1, 3.5, 0)])
            for name in VIEWS:
                store.refresh(name, at=day(4))
                store.refresh(name, at=day(2))
            store.refresh("anew", at=day(2), again=True)
            store.withdraw("load:l5", yes=True)
            store.training_set([{"card_id": 1, "event_timestamp": day(number)} for number in (3, 5)], "s")


if __name__ == "__main__":
    main()
