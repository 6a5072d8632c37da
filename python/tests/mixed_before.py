"""Refreshes whose results a program of compatibility level 6 has mixed. `LINEATE_BIN=PROGRAM python mixed_before.py`
makes `mixed_before.tar.gz` with such a program."""

from pathlib import Path

import lineate
from archived_store import archiving
from test_derived_views import day, derived, paid, payments

ARCHIVE = Path(__file__).with_suffix(".tar.gz")
CARDS = list(range(8))
DAYS = {"withdrawn": [2, 3, 4], "then_earlier": [4, 4, 2], "then_later": [2, 2, 4], "intact": [2, 4, 3]}
"""The days for which each view is refreshed, in order. The second refresh of `withdrawn` is withdrawn."""


def result(place: int) -> list[int | None]:
    """The amounts in a view's first, second or third refresh. Each combination of the three has one card."""
    return [place + 1 if card >> place & 1 else None for card in CARDS]


def refresh(store, name: str, days: list[int]) -> None:
    def push(place: int) -> None:
        store.push(f"of_{name}", [paid(card, days[place], result(place)[card] or 0) for card in CARDS])

    view = derived(name, f"SELECT card_id, amount FROM of_{name} WHERE amount > 0")
    store.apply(payments(f"of_{name}"), view, lineate.Service(name, [view]))
    # These come first, so that no refresh is outdated by late rows.
    for number in set(days):
        push(days.index(number))
    for place, number in enumerate(days):
        if number in days[:place]:
            push(place)
        store.refresh(name, at=day(number), again=True)


def main() -> None:
    with archiving(ARCHIVE), lineate.open("store") as store:
        for name, days in DAYS.items():
            refresh(store, name, days)
        store.withdraw("load:l2", yes=True)
        reader = derived("reader", "SELECT card_id, amount FROM withdrawn")
        store.apply(reader, lineate.Service("reader", [reader]))
        store.refresh("reader", at=day(4))
        store.training_set([{"card_id": card, "event_timestamp": day(4)} for card in CARDS], "then_earlier")


if __name__ == "__main__":
    main()
