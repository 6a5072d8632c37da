"""The histories of one order that mix routes or options: restatements, replacements and held rows."""

import secrets
import warnings
from dataclasses import replace
from datetime import UTC, datetime

import lineate
import pyarrow as pa
import pytest
from history_table.histories import DAY, SECOND
from history_table.routes import TIMESTAMP

pytestmark = pytest.mark.filterwarnings("ignore::lineate.DataWarning")

CUSTOMER = lineate.Entity("customer", {"id": "int64"})
ORDERED = datetime.now(UTC).replace(microsecond=0) - 3 * DAY
DATED, RESTATED = "count from now on", "earlier labels"
"""Words of the notices about rows that the store has dated, and about restated rows."""
WITH_OLD_TIMES = pytest.mark.parametrize("times", ["fixed", "delay"])


class Order:
    """One order in a view of its own. Its changes leave the created time alone, and a lookup follows each write."""

    def __init__(self, store: lineate.Store, times: str, **settings: object) -> None:
        self.store, self.times = store, times
        created_time = "ts + 1s" if times == "delay" else "made"
        name, features = f"orders_{secrets.token_hex(4)}", {"n": "int64", "amount": "int64"}
        self.view = lineate.View(name, CUSTOMER, features, "ts", created_time, identity=["n"], **settings)
        store.apply(lineate.Service(name, [self.view]), quiet=True)
        self.lookups: list[int | None] = []
        self.label_times = [ORDERED + DAY]
        self.notices = ""
        """Those of the last write."""

    def write(self, route: str, amount: int, **options: object) -> object:
        """`route` is `push` or `ingest`."""
        columns = {"id": [1], "n": [1], "ts": [ORDERED], "amount": [amount]}
        if self.times != "delay":
            columns["made"] = pa.array([ORDERED + SECOND if self.times == "fixed" else None], TIMESTAMP)
        with warnings.catch_warnings(record=True) as caught:
            warnings.simplefilter("always")
            written = getattr(self.store, route)(self.view.name, pa.table(columns), **options)
        self.notices = "\n".join(str(warning.message) for warning in caught)
        self.look_up()
        return written

    def release(self) -> None:
        self.store.apply(replace(self.view, rules=[holding(0)]), quiet=True)
        self.store.fill(self.view.name, from_view=f"{self.view.name}_held")
        self.look_up()

    def look_up(self) -> None:
        found = self.store.get(self.view.name, {"id": [1]})
        self.lookups.append(found[0][f"{self.view.name}__amount"])
        self.label_times.append(found.as_of)

    def labels(self) -> list[int | None]:
        """The values of a label from before all writes, and of those at the times of the lookups."""
        spine = [{"id": 1, "event_timestamp": time} for time in self.label_times]
        return self.store.training_set(spine, self.view.name).to_arrow()[f"{self.view.name}__amount"].to_pylist()


def holding(amount: int) -> lineate.Rule:
    return lineate.Rule("usual", f"amount <> {amount}", "hold")


@WITH_OLD_TIMES
@pytest.mark.parametrize("route", ["push", "ingest"])
@pytest.mark.parametrize("of_view", [None, "keep", "restate"])
@pytest.mark.parametrize("of_request", [None, "keep", "restate"])
def test_the_request_chooses_the_past_and_then_the_view(shared, times, route, of_view, of_request):
    order = Order(shared, times, past=of_view)
    order.write("ingest", 100)
    assert DATED not in order.notices and RESTATED not in order.notices

    order.write(route, 70, past=of_request)

    restates = (of_request or of_view) == "restate"
    assert order.lookups == [100, 70]
    assert order.labels() == ([70, 70, 70] if restates else [100, 100, 70])
    if of_request or (times, route) == ("delay", "push"):
        assert DATED not in order.notices and RESTATED not in order.notices
    elif restates:
        assert RESTATED in order.notices and DATED not in order.notices
    else:
        assert DATED in order.notices and "past" in order.notices


@WITH_OLD_TIMES
@pytest.mark.parametrize("route", ["push", "ingest"])
def test_a_restating_write_supersedes_the_changes_that_the_store_has_dated(shared, times, route):
    order = Order(shared, times)
    order.write("ingest", 100)
    order.write("push", 70)
    order.write("push", 60)

    order.write(route, 50, past="restate")
    order.write("push", 40)

    assert order.lookups == [100, 70, 60, 50, 40]
    assert order.labels() == [50, 50, 50, 50, 50, 40]


@WITH_OLD_TIMES
@pytest.mark.parametrize("is_corrected", [False, True])
def test_a_replacement_restates_even_if_the_view_keeps_the_past(shared, times, is_corrected):
    order = Order(shared, times, past="keep")
    load = order.write("ingest", 100)
    order.write("push", 70 if is_corrected else 100)

    with pytest.raises(lineate.InvalidError, match="`replace` or `past`"):
        order.write("ingest", 50, replace=load, yes=True, past="keep")
    order.write("ingest", 50, replace=load, yes=True)

    assert order.lookups[-1] == 50
    assert order.labels() == [50, 50, 50, 50]


@pytest.mark.parametrize("times", ["fixed", "absent", "delay"])
@pytest.mark.parametrize("route", ["push", "ingest"])
def test_a_held_correction_counts_from_when_it_was_written(shared, times, route):
    order = Order(shared, times, past="keep", rules=[holding(70)])
    order.write(route, 100)
    order.write(route, 70)

    order.release()

    assert order.lookups == [100, 100, 70]
    assert order.labels() == [None if times == "absent" else 100, 100, 70, 70]


@pytest.mark.parametrize("times", ["fixed", "absent", "delay"])
@pytest.mark.parametrize("route", ["push", "ingest"])
def test_the_correction_of_a_held_row_is_a_change_and_outlasts_its_release(shared, times, route):
    order = Order(shared, times, past="keep", rules=[holding(100)])
    order.write(route, 100)
    order.write(route, 70)
    assert order.labels() == [None, None, 70]

    order.release()

    # Without created times, the correction has replaced the held row.
    released = None if times == "absent" else 100
    assert order.lookups == [None, 70, 70]
    assert order.labels() == [released, released, 70, 70]
