"""Plays the patterns of the manual forward in time, and compares training with what live lookups have returned."""

import contextlib
import shutil
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path

import lineate as ln
import pytest
from program import clock_at, serving

CARD = ln.Entity("card", {"card": "int64"})
SHOP = ln.Entity("shop", {"shop": "int64"})
CARDS = list(range(5))
KEYS = {"card": CARDS, "shop": CARDS}
LATE_FEATURE = "orders__day"
START = datetime(2024, 3, 10, tzinfo=UTC)
DAY = timedelta(days=1)
HOUR = timedelta(hours=1)


def define(store: ln.Store, *summed: str) -> None:
    """Applies one service with all patterns. `summed` are the columns of payments that it adds up."""
    # These two views never become live. So labels can be dates, and the monitor has late rows to find.
    days = ln.View("days", CARD, {"spent": "int64"}, "date", "date + 1d", identity=[], counts_from="own_time")
    week = ln.Aggregates("week", CARD, days, {"spent": ln.Sum("spent", over=["1d", "7d"], step="1d")})
    orders = ln.View("orders", CARD, {"day": "int64"}, event_time="ts", counts_from="own_time")
    columns = dict.fromkeys(["id", "shop", *summed], "int64")
    payments = ln.View("payments", CARD, columns, event_time="ts", created_time="ts + 1m", identity=["id"])
    sums = {column: ln.Sum(column, over="7d") for column in summed}
    windows = [ln.Aggregates(f"by_{entity.name}", entity, payments, sums) for entity in (CARD, SHOP)]
    store.apply(ln.Service("fraud", [week, orders, payments, *windows]), yes=True, quiet=True)


@contextlib.contextmanager
def running_at(directory: Path, now: datetime) -> Iterator[ln.Store]:
    """Serves the store with a clock that starts at this time."""
    with serving(directory, **clock_at(now)) as server:
        server.client.json("accept-clock", now.isoformat())
        with ln.connect(server.address) as store:
            yield store


def predict(store: ln.Store, notes: list[dict]) -> datetime:
    """Looks up all cards live, notes and logs the answers, and returns the time of the lookup."""
    served = store.get("fraud", KEYS)
    notes += [{"card": card, "shop": card, "event_timestamp": served.at, **served[card]} for card in CARDS]
    with contextlib.closing(store.log_predictions("fraud@production")) as log:
        log.add(served, [0.5] * len(CARDS))
    return served.at


def play_three_days(directory: Path) -> tuple[list[dict], list[dict]]:
    """Returns the notes of two lookups a day, and the first version of each payment."""
    notes: list[dict] = []
    payments: list[dict] = []
    for day, hour in enumerate([1, 12, 23]):
        midnight = START + day * DAY
        now = midnight + hour * HOUR
        with running_at(directory, now) as store:
            if day == 0:
                define(store, "amount")
                store.push("days", [{"card": 0, "date": START - age * DAY, "spent": 1} for age in range(2, 10)])
                training = store.training_set([{"card": 0, "shop": 0, "event_timestamp": START}], "fraud")
                store.promote(store.register_model("fraud", datasets=[training]), "production")
            store.push("days", {"card": 0, "date": midnight - DAY, "spent": 10 ** (day + 1)})

            # The orders of two cards miss the first lookup.
            orders = [{"card": card, "ts": now - 2 * HOUR, "day": day} for card in CARDS]
            store.push("orders", orders[2:])
            looked_up_at = predict(store, notes)
            store.push("orders", orders[:2])

            # Payments arrive with their declared delay, just after that lookup.
            paid_at = looked_up_at - timedelta(minutes=1) + timedelta(microseconds=1)
            fresh = [{"card": card, "ts": paid_at, "id": day, "shop": card, "amount": 100} for card in CARDS]
            store.push("payments", fresh)
            payments += fresh
            if day == 1:
                store.push("payments", [payments[0] | {"amount": 70}, payments[1] | {"shop": 2}])
            if day == 2:
                store.push("payments", payments[1] | {"shop": 2, "__deleted": True})
            predict(store, notes)
    return notes, payments


def trained(store: ln.Store, notes: list[dict]) -> list[dict]:
    """A training set in the default mode, for the keys and times of the notes."""
    labels = [{name: note[name] for name in (*KEYS, "event_timestamp")} for note in notes]
    return store.training_set(labels, "fraud").to_arrow().to_pylist()


def values(rows: list[dict], feature: str, card: int | None = None) -> list:
    return [row[feature] for row in rows if card in (None, row["card"])]


@pytest.mark.skipif(not shutil.which("faketime"), reason="skip[no-faketime]: faketime is not installed")
@pytest.mark.filterwarnings("ignore::lineate.DataWarning")
def test_training_sees_what_serving_saw(tmp_path: Path) -> None:
    notes, payments = play_three_days(tmp_path)
    # Serving had whole days and the corrected amount. The moved payment counted for one shop, and then for none.
    assert values(notes, "week__spent_1d", 0) == [10, 10, 100, 100, 1000, 1000]
    assert values(notes, "week__spent_7d", 0) == [16, 16, 115, 115, 1114, 1114]
    assert values(notes, "by_card__amount_7d", 0) == [0, 100, 100, 170, 170, 270]
    assert values(notes, "by_shop__amount_7d", 1) == [0, 100, 100, 100, 100, 200]
    assert values(notes, "by_shop__amount_7d", 2) == [0, 100, 100, 300, 300, 300]

    with running_at(tmp_path, START + 3 * DAY + 12 * HOUR) as store:
        # Training equals the notes. For daily totals, it also does if its labels are dates.
        training = trained(store, notes)
        for feature in notes[0].keys() - {LATE_FEATURE}:
            assert values(training, feature) == values(notes, feature), feature
        dated = [note | {"event_timestamp": START + (note["event_timestamp"] - START).days * DAY} for note in notes]
        at_midnight = trained(store, dated)
        for feature in ("week__spent_1d", "week__spent_7d"):
            assert values(at_midnight, feature) == values(notes, feature), feature

        # The monitor reports the share of the late events, and no other skew.
        differing = sum(row[LATE_FEATURE] != note[LATE_FEATURE] for row, note in zip(training, notes, strict=True))
        assert differing / len(notes) == 0.2
        store.apply(ln.Monitor("fraud@production"), quiet=True)
        (result,) = store.check("model:fraud@production").results
        assert {one.column: one.value for one in result.findings if one.statistic == "skew"} == {LATE_FEATURE: 0.2}

        # A backfill gives each payment its tip, and changes no other column, in training or live.
        live = list(store.get("fraud", KEYS))
        define(store, "amount", "tip")
        store.fill(
            "payments", values=[{name: row[name] for name in ("card", "ts", "id")} | {"tip": 1} for row in payments]
        )
        filled_training = trained(store, notes)
        filled_live = list(store.get("fraud", KEYS))
        assert values(filled_training, "by_shop__tip_7d", 2) == [0, 1, 1, 3, 3, 3]
        assert [row["by_card__tip_7d"] for row in filled_live] == [3, 2, 3, 3, 3]
        for before, after in zip(training + live, filled_training + filled_live, strict=True):
            assert {name: after[name] for name in before} == dict(before)
