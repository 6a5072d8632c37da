"""Explanations, recalls and withdrawals know which rows are in a window with a step."""

import lineate
import pytest
from program import Lineate

pytestmark = pytest.mark.filterwarnings("ignore::lineate.DataWarning")

CUSTOMER = lineate.Entity("customer", {"id": "int64"})
PAYMENTS = lineate.View("payments", CUSTOMER, {"amount": "int64"}, event_time="at", identity=[])
AT = "2024-03-10T03:00:00Z"
# At that time, the window is March 8. A sliding one would have the last two of these events.
EVENTS = {"07T23:59:59": False, "08T00:00:00": True, "08T23:59:59": True, "09T00:00:00": False}


def test_only_the_loads_of_whole_days_are_behind_a_value(opened, tmp_path):
    spent = lineate.Sum("amount", over="1d", offset="6h", step="1d")
    days = lineate.Aggregates("days", CUSTOMER, PAYMENTS, {"spent": spent})
    opened.apply(lineate.Service("scoring", [days]), quiet=True)
    labels = [{"id": 1, "event_timestamp": AT}]
    # A recall counts the labels that a load would change in the sets from before it.
    opened.training_set(labels, "scoring", name="earlier")
    loads = {}
    for position, (time, is_inside) in enumerate(EVENTS.items()):
        load = opened.ingest(PAYMENTS, [{"id": 1, "at": f"2024-03-{time}Z", "amount": 10**position}])
        loads[load.node] = is_inside
    opened.register_model("risk", datasets=[opened.training_set(labels, "scoring")])
    log = opened.log_predictions("risk@v1")
    log.add(opened.get("scoring", {"id": 1}, at=AT, mode="event"), 0.5, ids=["p"])
    log.close()

    (explained,) = opened.explain("p").features.values()
    assert (explained.value, explained.matches) == (110, True)
    assert sorted(title.rpartition("/")[2] for title in explained.loads) == ["l2", "l3"]
    program = Lineate(tmp_path, ("--addr", opened.address))
    for load, is_inside in loads.items():
        assert opened.recall_predictions(load).predictions.num_rows == is_inside, load
        assert sum(found["changed"] for found in program.json("recall", load)["datasets"]) == is_inside, load
        if is_inside:
            assert len(opened.withdraw(load, plan=True).models) == 1, load
