"""On-demand features: everyone who asks gets what a training set has."""

import datetime
import json

import pandas as pd
import pyarrow as pa
import pyarrow.flight as flight
import pytest
import redis
from program import serving

import lineate

START = datetime.datetime(2024, 1, 1, tzinfo=datetime.UTC)
CUSTOMER = lineate.Entity("customer", {"customer": "int64"})
SPENDING = lineate.View("spending", CUSTOMER, {"average": "float64"})
RISK = lineate.Service(
    "risk",
    [SPENDING],
    request={"amount": "float64", "items": "int64"},
    on_demand={"ratio": "amount / spending__average", "price": "CAST(amount AS BIGINT) / items"},
)
ROWS = [{"customer": number, "event_timestamp": START, "average": average} for number, average in ((1, 8.0), (2, None))]
PAYMENTS = [
    {"customer": 1, "amount": 4.0, "items": 2},
    {"customer": 1, "amount": 400.5, "items": 0},
    {"customer": 2, "amount": 4.0, "items": None},
    {"customer": 3, "amount": None, "items": 1},
]
RATIOS, PRICES = [0.5, 50.0625, None, None], [2, None, None, None]


@pytest.mark.filterwarnings("ignore:`price`, an on-demand feature, failed once")
def test_lookups_and_training_sets_have_the_same_values(opened):
    plan = opened.apply(SPENDING, RISK, quiet=True)
    assert "ratio float64 = amount / spending__average" in str(plan)
    opened.push(SPENDING, ROWS)
    features = opened.get(RISK, PAYMENTS)
    assert [row["ratio"] for row in features] == RATIOS
    assert [row["price"] for row in features] == PRICES
    assert [features.status(row, "price") for row in range(4)] == ["present", "null", "null", "null"]
    assert features.event_time(0, "ratio") is None

    labels = pd.DataFrame(PAYMENTS).convert_dtypes().assign(event_timestamp=START, late=[0, 1, 0, 1])
    made = opened.training_set(labels, RISK)
    table = made.to_arrow()
    assert table.column_names[-4:] == ["late", "spending__average", "ratio", "price"]
    assert (table["ratio"].to_pylist(), table["price"].to_pylist()) == (RATIOS, PRICES)
    assert opened.verify(made).verified


def test_what_is_missing_or_wrong_is_said(opened):
    opened.apply(SPENDING, RISK, quiet=True)
    with pytest.raises(lineate.MissingRequestDataError, match="amount.*beside the keys"):
        opened.get(RISK, {"customer": 1, "items": 2})
    with pytest.raises(lineate.MissingRequestDataError, match="amount.*beside the keys"):
        opened.training_set([{"customer": 1, "items": 2, "event_timestamp": START}], RISK)
    for expression, why in [("now()", "does not always return the same"), ("spending__averag", "spending__averag")]:
        with pytest.raises(lineate.InvalidError, match=why):
            opened.apply(SPENDING, lineate.Service("other", [SPENDING], on_demand={"x": expression}), quiet=True)


DEFINITIONS = """
project: shop
entities: [{name: customer, keys: [{name: customer, type: int64}]}]
views: [{name: spending, entity: customer, event_time: at, features: [{name: average, type: float64}]}]
services:
  - name: risk
    features: [spending.average]
    request: [{name: amount, type: float64}]
    on_demand: [{name: ratio, expression: amount / spending__average}]
"""


def test_every_protocol_returns_them(place):
    place.write("shop.yaml", DEFINITIONS)
    details = place.json("apply", "shop.yaml")["changes"][-1]["details"]
    assert details[1:] == ["requests have amount float64", "ratio float64 = amount / spending__average"]
    row = {"customer": 1, "at": "2024-01-01T00:00:00Z", "average": 8}
    with serving(place.directory, LINEATE_RESP="127.0.0.1:0") as server:
        server.client.json("push", "spending", stdin=json.dumps(row) + "\n")
        (answer,) = server.client.json("get", "risk", "--entity", "customer=1,amount=4.5")["entities"]
        assert answer["features"]["ratio"] == {"value": 0.5625, "status": "present", "event_time": None}
        assert server.client.json("show", "service:risk")["features"][1]["expression"] == "amount / spending__average"

        host, port = server.resp.rsplit(":", 1)
        with redis.Redis(host, int(port)) as client:
            fields = ["ratio", "@status", "@event_time"]
            assert client.hmget("risk:1:4.5", fields) == [b"0.5625", b"present", b""]
            assert client.hgetall("risk:1:4.5").keys() == {b"spending__average", b"ratio"}
            with pytest.raises(redis.ResponseError, match="expected customer:amount after the service"):
                client.hget("risk:1", "ratio")

        entities = pa.table({"customer": [1, 2], "amount": [4.5, 4.5]})
        with flight.connect(f"grpc://{server.address}") as client:
            writer, reader = client.do_exchange(flight.FlightDescriptor.for_path("service", "risk"))
            with writer:
                writer.begin(entities.schema)
                writer.write_table(entities)
                writer.done_writing()
                assert reader.read_chunk().data["ratio"].to_pylist() == [0.5625, None]
