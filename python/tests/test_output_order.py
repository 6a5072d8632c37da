"""`evaluate` matches outputs with rows by position, and warns if pandas shows that their order has changed."""

import datetime as dt
import warnings

import lineate
import pandas as pd
import pytest
from lineate import Entity, Service, View

TIME = dt.datetime(2024, 1, 1, tzinfo=dt.UTC)
IN_ORDER = pd.Series([0.9, 0.1, 0.8, 0.2])


@pytest.fixture(scope="module")
def evaluated(shared):
    """Returns the AUC of some outputs, and the number of warnings."""
    view = View("plans", Entity("user", {"id": "int64"}), {"price": "float64"}, event_time="at")
    shared.apply(Service("churn", [view]), quiet=True)
    with warnings.catch_warnings(action="ignore"):
        test = shared.training_set([{"id": n, "event_timestamp": TIME, "left": n % 2 == 0} for n in range(4)], "churn")
    model = shared.register_model("churn", datasets=[test])

    def evaluate(outputs):
        with warnings.catch_warnings(record=True, action="always", category=lineate.DataWarning) as said:
            auc = shared.evaluate(model, test, outputs, label="left").metrics["auc"]
        return auc, sum("sort_index()" in str(one.message) for one in said)

    return evaluate


def test_sorted_outputs_get_a_warning_whose_advice_helps(evaluated):
    ranked = IN_ORDER.sort_values()
    assert evaluated(ranked) == evaluated(ranked.to_frame("output")) == (0.25, 1)
    assert evaluated(IN_ORDER.set_axis([3, 5, 8, 13]).sort_values()) == (0.25, 1)
    assert evaluated(ranked.sort_index()) == (1.0, 0)
    assert evaluated(ranked.to_numpy()) == (0.25, 0)


@pytest.mark.parametrize("index", [[3, 5, 8, 13], [0, 1, 0, 1], list("dcba"), pd.Index([7, 2, 9, 1], name="id")])
def test_an_index_that_shows_no_other_order_gets_none(evaluated, index):
    assert evaluated(IN_ORDER.set_axis(index)) == (1.0, 0)
