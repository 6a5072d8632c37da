"""Training sets warn about values that look right, but are too early or incomplete. Other warnings fail a test."""

from datetime import UTC, datetime, timedelta

import lineate
import pytest
from test_derived_views import CARD, day, derived

CARDS = range(20)


def labels(cards, at: datetime) -> list[dict]:
    return [{"card_id": card, "event_timestamp": at} for card in cards]


def windows(store, name: str) -> None:
    events = lineate.View(name, CARD, {"amount": "int64"}, event_time="at", identity=[])
    sums = lineate.Aggregates(f"{name}_sums", CARD, events, {"total": lineate.Sum("amount", over="7d")})
    store.apply(sums, lineate.Service(name, [sums]), quiet=True)


def test_labels_without_events_are_counted_if_they_are_the_most(shared):
    windows(shared, "sparse")
    with pytest.warns(lineate.DataWarning, match="20 of 20 labels found no event"):
        shared.training_set(labels(CARDS, day(2)), "sparse")
    shared.push("sparse", [{"card_id": card, "at": day(1), "amount": 1} for card in CARDS])
    with pytest.warns(lineate.DataWarning, match="30 of 50 labels found no event"):
        shared.training_set(labels(range(50), day(2)), "sparse")
    with pytest.warns(lineate.DataWarning, match="20 of 20 labels found no event"):
        shared.training_set(labels(CARDS, day(9)), "sparse")
    shared.training_set(labels(range(30), day(2)), "sparse")


def test_events_that_add_up_to_zero_cause_no_warning(shared):
    windows(shared, "zeros")
    shared.push("zeros", [{"card_id": card, "at": day(1), "amount": 0} for card in CARDS])
    assert set(shared.training_set(labels(CARDS, day(2)), "zeros").to_arrow().columns[-1].to_pylist()) == {0}


def test_labels_after_the_snapshot_are_counted(shared):
    windows(shared, "ahead")
    now = datetime.now(UTC)
    with pytest.warns(lineate.DataWarning, match="2 of 5 labels lie after the snapshot"):
        shared.training_set(labels([1, 2, 3], now) + labels([1, 2], now + timedelta(hours=1)), "ahead")


def behind_derived_views(store, name: str, days: list[float], **options) -> None:
    source = lineate.View(name, CARD, {"amount": "int64"}, event_time="at", **options)
    lower = derived(f"{name}_lower", f"SELECT card_id, max(amount) AS most FROM {name}__history GROUP BY card_id")
    upper = derived(f"{name}_upper", f"SELECT card_id, most FROM {name}_lower")
    store.apply(source, lower, upper, lineate.Service(name, [upper]), quiet=True)
    store.push(name, [{"card_id": card, "at": day(at), "amount": 1} for card in CARDS for at in days])
    store.refresh(upper, at=day(2))


@pytest.mark.filterwarnings("error::lineate.DataWarning")
def test_the_total_of_the_own_day_is_found_behind_derived_views(shared):
    behind_derived_views(shared, "daily", [1, 2, 3])
    with pytest.warns(
        lineate.DataWarning, match=r"view daily@v1 \(read by .* daily_upper@v1.*`created_time: at \+ 1d`"
    ):
        shared.training_set(labels(CARDS, day(2)), "daily")
    behind_derived_views(shared, "dated", [1, 2, 3], created_time="at + 1d")
    shared.training_set(labels(CARDS, day(2)), "dated")
    behind_derived_views(shared, "single", [1.013, 2.71])
    shared.training_set(labels(CARDS, day(2)), "single")
