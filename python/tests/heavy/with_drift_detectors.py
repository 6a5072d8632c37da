"""Alibi Detect and Great Expectations read a training set and a log, by `examples/tools/drift_detectors.py`."""

import json

import numpy as np
import pandas as pd
import pytest
from environments import environment
from loyalty import EXAMPLES, served_shop

CUSTOMERS = 1000

shop = pytest.fixture(served_shop, name="shop")


def test_both_find_the_column_that_changed_and_none_otherwise(shop):
    tools, store = environment("drift"), shop.store
    random, today = np.random.default_rng(33), pd.Timestamp.now("UTC").floor("D")

    def load(days_ago, factor=1):
        """New values for all customers. Every tenth has no amount. Returns labels at the end of that day."""
        rows = pd.DataFrame({"customer_id": range(CUSTOMERS), "date": today - pd.Timedelta(days=days_ago)})
        rows["amount"] = np.where(rows.index % 10 == 0, np.nan, factor * random.gamma(3.0, 10.0, CUSTOMERS))
        rows["purchases"] = random.poisson(8, CUSTOMERS)
        rows["total"] = random.gamma(8.0, 30.0, CUSTOMERS)
        store.ingest("purchases", rows)
        return rows[["customer_id"]].assign(date=rows["date"] + pd.Timedelta(days=1))

    def changed_for_a_new_version():
        model = store.register_model("loyalty", datasets=[training_set])
        store.promote(model, "production")
        log = store.log_predictions(model)
        log.add(store.get("loyalty", {"customer_id": list(range(CUSTOMERS))}), np.full(CUSTOMERS, 0.5))
        assert log.flush(60) and log.left_out == 0
        log.close()
        script = EXAMPLES / "drift_detectors.py"
        return json.loads(tools.run("python", script, "loyalty@production", **shop.variables(tools)))

    training_set = store.training_set(load(days_ago=3), "loyalty", time="date")
    load(days_ago=2, factor=2)
    assert changed_for_a_new_version() == dict.fromkeys(["alibi_detect", "great_expectations"], ["purchases_amount"])
    # The predictions of the version before are still in the log, and do not count.
    load(days_ago=1)
    assert changed_for_a_new_version() == {"alibi_detect": [], "great_expectations": []}
