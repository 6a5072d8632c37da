"""A wide view with a text or an input of an expression is matched twice for each window of labels."""

import json

import lineate
import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from program import serving

pytestmark = pytest.mark.filterwarnings("ignore::lineate.DataWarning")
DAY_US, START_US, TIME = 86_400_000_000, 1_704_067_200_000_000, pa.timestamp("us", "UTC")
KEYS, DAYS = 2_000, 5


def define(store, numbers):
    """The text is in the middle of the numbers, and the expression reads a hidden feature."""
    names = [*numbers[:10], "city", *numbers[10:]]
    features = [{"name": name, "type": "string" if name == "city" else "float64"} for name in [*names, "bonus"]]
    view = {"name": "v", "entity": "e", "event_time": "at", "ttl": "2d", "features": features}
    starts = range(0, len(names), 10)
    aliases = [{"view": "v", "as": f"a{first}", "features": names[first : first + 10]} for first in starts]
    selected = [{"view": "v", "features": names}, {"view": "v", "features": ["bonus"], "hidden": True}]
    services = [
        {"name": "whole", "features": selected, "on_demand": [{"name": "total", "expression": "v__f0 + v__bonus"}]},
        {"name": "cut", "features": aliases},
    ]
    entity = {"name": "e", "keys": [{"name": "key", "type": "int64"}]}
    store.apply(json.dumps({"project": "p", "entities": [entity], "views": [view], "services": services}), quiet=True)


def load(store, numbers):
    """Each key has a row for each day. The values of a row follow from its number."""
    row = np.arange(KEYS * DAYS)
    values = {name: row + column / 1024 for column, name in enumerate(numbers)}
    values |= {"city": [f"city {number}" for number in row], "bonus": row * 2.0}
    store.ingest("v", pa.table({"key": row % KEYS, "at": pa.array(START_US + row // KEYS * DAY_US, TIME), **values}))


def labels(count):
    """Returns labels at noon, and the row of each. Some have an unknown key, and some an expired row."""
    chance = np.random.default_rng(1)
    keys, days = chance.integers(KEYS + 100, size=count), chance.integers(DAYS + 3, size=count)
    times = pa.array(START_US + days * DAY_US + DAY_US // 2, TIME)
    rows = np.where((keys < KEYS) & (days <= DAYS), np.minimum(days, DAYS - 1) * KEYS + keys, np.nan)
    return pa.table({"key": keys, "event_timestamp": times}), rows


def test_a_view_that_is_matched_twice_has_right_values_and_counts_each_label_once(tmp_path):
    numbers = [f"f{column}" for column in range(30)]
    spine, rows = labels(500)
    with serving(tmp_path) as server, lineate.connect(server.address) as store:
        define(store, numbers)
        load(store, numbers)
        training = store.training_set(spine, "whole")
        found = training.to_arrow()
        assert training.verify()

    for column, name in enumerate(numbers):
        np.testing.assert_array_equal(found[f"v__{name}"].to_numpy(), rows + column / 1024)
    np.testing.assert_array_equal(found["total"].to_numpy(), rows * 3)
    assert found["v__city"].to_pylist() == [None if np.isnan(row) else f"city {row:.0f}" for row in rows]
    assert training.matches["v"].filled == np.count_nonzero(~np.isnan(rows))


@pytest.mark.long
def test_a_wide_view_with_text_reads_no_more_than_under_aliases(tmp_path):
    numbers = [f"f{column}" for column in range(400)]
    pq.write_table(labels(200_000)[0], tmp_path / "labels.parquet")
    with serving(tmp_path) as server, lineate.connect(server.address) as store:
        define(store, numbers)
        load(store, numbers)

        def bytes_read(service):
            words = ["dataset", "create", service, "--service", service, "--spine", "labels.parquet", "--explain"]
            return sum(view["bytes_read"] for view in server.client.json(*words)["costs"])

        assert 0 < bytes_read("whole") <= 1.5 * bytes_read("cut")
