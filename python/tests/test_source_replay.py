"""Replays. The oracle is a second view that has read the same source with the right definition from the start."""

import datetime
import random

import lineate
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from deltalake import write_deltalake
from program import Lineate

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore::lineate.DataWarning")]

DAY = datetime.datetime(2024, 1, 1, tzinfo=datetime.UTC)
RIGHT = {"id": "buyer", "at": "paid", "amount": "gross", "type": "int64", "more": ", {name: tax, type: int64}"}
MISTAKES = {
    "added": {"more": ""},
    "value": {"amount": "net"},
    "key": {"id": "seller"},
    "time": {"at": "sent"},
    "type": {"type": "float64"},
}
VIEW = """
project: shop
entities: [{{name: customer, keys: [{{name: id, type: int64}}]}}]
views:
  - name: {name}
    entity: customer
    event_time: at
    created_time: known_at
    identity: {identity}
    from: {{id: {id}, at: {at}}}
    features: [{{name: number, type: int64}}, {{name: amount, type: {type}, from: {amount}}}{more}]
    source: {{connection: lake, {origin}, every: 1h}}
"""


class Lake:
    def __init__(self, directory, store):
        self.directory = directory
        self.store = store
        self.identity = "row"
        self.is_delta = False
        self.writes = 0

    def define(self, name, **mistake):
        origin = "delta: table" if self.is_delta else 'files: "*.parquet"'
        path = self.directory / "view.yaml"
        path.write_text(VIEW.format(name=name, identity=self.identity, origin=origin, **RIGHT | mistake))
        self.store.apply(path, yes=True)

    def write(self, numbers):
        self.writes += 1
        values = random.Random(self.writes)
        rows = [
            {"number": number, "buyer": number % 3, "seller": number % 2, "paid": DAY, "sent": DAY.replace(day=2)}
            | {name: values.randrange(1000) for name in ("gross", "net", "tax")}
            for number in numbers
        ]
        if self.is_delta:
            write_deltalake(self.directory / "table", pa.Table.from_pylist(rows), mode="append")
        else:
            pq.write_table(pa.Table.from_pylist(rows), self.directory / f"{self.writes}.parquet")
        self.store.wait_for_source("orders")

    def versions(self, view):
        """The values of each version of each event, and the times from which they count."""
        known = "coalesce(known_at, __commit_time)"
        query = f"SELECT *, {known} AS known FROM {view}__history ORDER BY number, known, __commit_time"
        rows = self.store.sql(query).to_arrow().to_pylist()
        if self.identity != "row":
            rows = {(row["id"], row["at"], row["number"], row["known"]): row for row in rows}.values()
        values = [[row.get(name) for name in ("id", "at", "number", "amount", "tax")] for row in rows]
        return values, [row["known"] for row in rows]


@pytest.fixture
def lake(tmp_path):
    directory = tmp_path / "lake"
    directory.mkdir()
    connections = [{"name": "lake", "projects": ["shop"], "url": directory.as_uri()}]
    with lineate.open(tmp_path / "store", connections=connections) as store:
        yield Lake(directory, store)


@pytest.mark.parametrize("mistake", MISTAKES)
@pytest.mark.parametrize(("identity", "is_delta"), [("row", False), ("[number]", False), ("[number]", True)])
def test_a_replayed_view_has_the_right_values_at_its_earlier_times(lake, identity, is_delta, mistake):
    lake.identity = identity
    lake.is_delta = is_delta
    lake.define("right")
    lake.define("orders", **MISTAKES[mistake])
    # The second file corrects two events. A table has only one version of each.
    for numbers in (range(6), range(6, 10) if is_delta else range(4, 8)):
        lake.write(numbers)
        lake.store.wait_for_source("right")
    _, times = lake.versions("orders")
    lake.define("orders")

    before = lake.versions("orders")
    assert lake.store.replay_source("orders", plan=True).load is None
    assert lake.versions("orders") == before
    assert lake.store.replay_source("orders").load
    assert lake.versions("orders") == (lake.versions("right")[0], times)
    again = lake.store.replay_source("orders")
    assert (again.load, again.unchanged, again.kept) == (None, 10, 0)


def test_lost_rows_stay_and_withdrawn_ones_return_after_a_confirmation(lake):
    lake.define("orders", more="")
    for numbers in (range(3), range(3, 5), range(5, 6)):
        lake.write(numbers)
    _, times = lake.versions("orders")
    (lake.directory / "2.parquet").unlink()
    lake.store.withdraw("load:l3", yes=True)
    lake.define("orders")
    with pytest.raises(lineate.InvalidError, match="withdrawn rows would return"):
        lake.store.replay_source("orders")
    replayed = lake.store.replay_source("orders", yes=True)
    assert (replayed.replaced, replayed.kept, replayed.returned) == (3, 2, 1)
    assert lake.versions("orders")[1] == times
    with pytest.raises(lineate.LineateError, match="a replay has rewritten these rows"):
        lake.store.withdraw("load:l1", yes=True)


def test_an_erased_person_stays_out(lake):
    lake.define("orders", more="")
    lake.write(range(6))
    program = Lineate(lake.directory, ("--addr", lake.store.address))
    program.json("erase", "--entity", "customer=1", "--order", "request 1", "--yes")
    lake.define("orders")
    assert lake.store.replay_source("orders").replaced == 4
    assert [row[0] for row in lake.versions("orders")[0]] == [0, 2, 0, 2]
