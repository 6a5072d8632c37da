"""A pushed correction or deletion counts from its commit, even if its view has a delay."""

import lineate as ln
import pandas as pd
import pytest

USER = ln.Entity("user", {"id": "int64"})
DAY = pd.Timedelta(days=1)
PAID = pd.Timestamp("2024-03-01", tz="UTC")
COLUMNS = {"payment": "int64", "amount": "int64"}


def row(user, amount, **more):
    return {"id": user, "ts": PAID, "payment": 1, "amount": amount, **more}


def trained(store, service, users, at):
    labels = [{"id": user, "event_timestamp": at} for user in users]
    return store.training_set(labels, service).to_arrow().columns[-1].to_pylist()


@pytest.mark.parametrize("has_identity", [False, True])
def test_only_first_versions_and_repairs_keep_the_delay(shared, has_identity):
    name = "events" if has_identity else "rows"
    identity = ["payment"] if has_identity else None
    view = ln.View(name, USER, COLUMNS, event_time="ts", created_time="ts + 1m", identity=identity)
    read = ln.Aggregates("most", USER, view, {"amount": ln.Max("amount", over="all")}) if has_identity else view
    service = f"of_{name}"
    shared.apply(ln.Service(service, [read]), yes=True, quiet=True)
    users = corrected, deleted, repeated, stated, repaired, other_event = range(6)
    shared.push(view, [row(user, 10) for user in users])
    shared.push(view, [row(corrected, 20), row(repeated, 10), row(other_event, 20, payment=2)])
    shared.push(view, [row(deleted, 10) | {"__deleted": True}])
    shared.push(view, [row(stated, 20, known_at=PAID + DAY)])
    shared.ingest(view, [row(repaired, 20)], past="restate")

    assert trained(shared, service, users, pd.Timestamp.now("UTC")) == [20, None, 10, 20, 20, 20]
    assert trained(shared, service, users, PAID + 2 * DAY) == [10, 10, 10, 20, 20, 20 if has_identity else 10]


def test_a_correction_without_a_created_time_wins_from_its_commit(shared):
    view = ln.View("dated", USER, COLUMNS, event_time="ts", created_time="seen")
    shared.apply(ln.Service("of_dated", [view]), yes=True, quiet=True)
    shared.push(view, [row(1, 10, seen=PAID), row(1, 20, seen=None)])
    assert trained(shared, "of_dated", [1], PAID + DAY) == [10]
    assert trained(shared, "of_dated", [1], pd.Timestamp.now("UTC")) == [20]
