"""A refresh depends on the loads that it could read, and withdrawals and `refresh --outdated` agree."""

from datetime import datetime

import lineate
import pytest
from test_derived_views import day, derived, paid, payments, rows_at
from test_refresh_order import last_load

RECENT = "SELECT card_id, max(amount) AS top FROM {}__events WHERE paid_at > now() - INTERVAL '2 days' GROUP BY card_id"


def daily(store: lineate.Store, name: str, sql: str, **options: str) -> list[str]:
    """Loads a payment at noon of four days, and refreshes a view at each next midnight. Returns the loads."""
    store.apply(payments(name, **options), derived(f"{name}_top", sql.format(name)), quiet=True)
    loads = []
    for number in range(1, 5):
        store.ingest(name, [paid(1, number - 0.5, number)])
        loads.append(last_load(store))
        store.refresh(f"{name}_top", at=day(number))
    return loads


def repeated(store: lineate.Store, name: str) -> list[int]:
    return [(one.at - day(0)).days for one in store.refresh_outdated(name)]


def refreshed_after(store: lineate.Store, name: str, time: datetime) -> list[int]:
    """The days for which a view has got rows since a time."""
    rows = store.sql(f"SELECT event_time, __commit_time FROM {name}_top__history").to_arrow().to_pylist()
    return sorted({(row["event_time"] - day(0)).days for row in rows if row["__commit_time"] > time})


def test_a_late_row_repeats_only_the_refreshes_that_read_its_time(shared):
    daily(shared, "sliding", RECENT)
    shared.apply(derived("sliding_twice", "SELECT card_id, 2 * top AS twice FROM sliding_top"), quiet=True)
    for number in (2, 4):
        shared.refresh("sliding_twice", at=day(number))
    shared.push("sliding", [paid(2, 0.5, 7)])
    assert repeated(shared, "sliding") == [1, 2, 2]
    assert [rows_at(shared, "sliding_twice", day(4)), repeated(shared, "sliding")] == [[(1, 8)], []]


@pytest.mark.long
@pytest.mark.parametrize(
    ("name", "sql", "options", "days"),
    [
        ("bounded", RECENT, {}, [2, 3]),
        ("expiring", "SELECT card_id, amount FROM {}", {"ttl": "1d"}, [2]),
        # A later row hides the one that the condition wants.
        ("hidden", "SELECT card_id, amount FROM {} WHERE paid_at < TIMESTAMP '2024-01-02 00:00:00'", {}, [2, 3, 4]),
        ("rescanned", RECENT.replace("{}", "{0}") + " UNION ALL SELECT 9, count(*) FROM {0}__history", {}, [2, 3, 4]),
    ],
)
def test_a_withdrawal_reaches_the_refreshes_that_are_then_replaced(shared, name, sql, options, days):
    wrong = daily(shared, name, sql, **options)[1]
    assert len(shared.withdraw(wrong, plan=True).computed) == len(days)
    done = shared.withdraw(wrong, yes=True)
    assert (refreshed_after(shared, name, done.at), done.computed, repeated(shared, name)) == (days, {}, [])


@pytest.mark.filterwarnings("ignore::lineate.DataWarning")
def test_a_replacement_repairs_earlier_labels_at_the_times_to_which_it_moves_rows(shared):
    first = daily(shared, "redated", RECENT)[0]
    shared.apply(lineate.Service("redated", [derived("redated_top", RECENT.format("redated"))]), quiet=True)
    shared.ingest("redated", [paid(1, 3.7, 50)], replace=first, yes=True)
    made = shared.training_set([{"card_id": 1, "event_timestamp": day(4)}], "redated", mode="known")
    assert made.to_arrow()["redated_top__top"].to_pylist() == [50]


@pytest.mark.filterwarnings("ignore::lineate.DataWarning")
def test_a_replacement_is_an_input_wherever_it_has_taken_rows_away(shared):
    first = daily(shared, "moved", RECENT)[0]
    replacement = shared.ingest("moved", [paid(1, -100, 1)], replace=first, yes=True)
    assert repeated(shared, "moved") == []
    assert len(shared.withdraw(replacement, plan=True).computed) == 2
