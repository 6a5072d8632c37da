"""Old data does not silently bring back a version of an event that an erased version had replaced."""

import lineate
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from program import Lineate
from test_source_replay import DAY, lake  # noqa: F401

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore::lineate.DataWarning")]

DEFINITIONS = """
project: shop
entities:
  - {name: customer, keys: [{name: id, type: int64}]}
  - {name: seller, keys: [{name: seller_id, type: int64}]}
views:
  - name: sales
    entity: customer
    event_time: at
    created_time: known_at
    identity: [sale]
    features: [{name: sale, type: int64}, {name: seller_id, type: int64}]
    source: {connection: lake, files: "*.parquet", every: 1h OPTIONS}
  - {name: sold, entity: seller, events: sales, aggregates: [{name: count, count: "*", over: [1d]}]}
"""
# By sale, its seller. Seller 8 is erased: sale 1 has moved to that seller, and sale 2 away from it.
FIRST = {1: 7, 2: 8, 3: 7}
SECOND = {1: 8, 2: 7}


class Sales:
    def __init__(self, place, options=""):
        self.store, self.directory = place.store, place.directory
        self.store.apply(DEFINITIONS.replace(" OPTIONS", options), yes=True)
        self.write("1", FIRST)
        self.write("2", SECOND)
        program = Lineate(self.directory, ("--addr", self.store.address))
        program.json("erase", "--entity", "seller=8", "--order", "request 1", "--yes")
        assert self.stored() == {2, 3}

    def write(self, name, sellers):
        rows = [{"id": 1, "at": DAY, "sale": sale, "seller_id": seller} for sale, seller in sellers.items()]
        pq.write_table(pa.Table.from_pylist(rows), self.directory / f"{name}.parquet")
        return self.store.wait_for_source("sales")

    def stored(self):
        return set(self.store.sql("SELECT sale FROM sales__history").to_arrow()["sale"].to_pylist())


@pytest.mark.parametrize("options", ["", ", changes: mirror"])
def test_a_replay_leaves_it_out(lake, options):  # noqa: F811
    sales = Sales(lake, options)
    assert lake.store.replay_source("sales").added == 0
    assert sales.stored() == {2, 3}


def test_a_replay_without_the_erased_version_needs_a_confirmation(lake):  # noqa: F811
    sales = Sales(lake, ", changes: append")
    sales.write("2", {2: 7})
    assert lake.store.replay_source("sales", plan=True).added == 1
    with pytest.raises(lineate.InvalidError, match=r"erased by a second key \(1\)"):
        lake.store.replay_source("sales")
    assert lake.store.replay_source("sales", yes=True).added == 1


def test_a_mirror_leaves_it_out(lake):  # noqa: F811
    sales = Sales(lake, ", changes: mirror")
    sales.write("2", SECOND | {4: 7})
    assert sales.stored() == {2, 3, 4}


def test_an_overwritten_file_with_it_is_a_doubt(lake):  # noqa: F811
    sales = Sales(lake, ", changes: append")
    assert not sales.write("2", SECOND | {3: 6}).doubt
    assert "an erased one had replaced" in sales.write("1", FIRST | {3: 5}).doubt


def test_loading_it_again_warns(lake):  # noqa: F811
    Sales(lake)
    rows = pa.table({"id": [1], "at": [DAY], "known_at": [DAY], "sale": [1], "seller_id": [7]})
    with pytest.warns(lineate.DataWarning, match="erased by a second key"):
        lake.store.ingest("sales", rows, again=True)


def test_the_plan_warns_before_a_source_starts_over(lake):  # noqa: F811
    Sales(lake)
    moved = DEFINITIONS.replace(" OPTIONS", "").replace('files: "*.parquet"', "delta: sales")
    assert "erased by a second key" in " ".join(lake.store.plan(moved).confirmations)
