"""Aggregates with `by`: their types, their use in expressions, and their limits."""

import datetime
import statistics
from decimal import Decimal

import lineate
import pyarrow as pa
import pytest
from lineate import _wire

pytestmark = pytest.mark.filterwarnings("ignore::lineate.DataWarning")

BUYER = lineate.Entity("buyer", {"buyer_id": "int64"})
COLUMNS = {"invoice": "int64", "price": "float64", "tax": "decimal(9,2)"}
LINES = lineate.View("lines", BUYER, COLUMNS, event_time="ts", created_time="ts + 1m", identity="row")
NOW = datetime.datetime.now(datetime.UTC).replace(microsecond=0)
SOLD_AT = NOW - datetime.timedelta(days=1)


def test_maps_are_the_same_in_lookups_and_training_sets(shared: lineate.Store) -> None:
    features = {
        "total": lineate.Sum("price", by="invoice", over="7d"),
        "tax": lineate.Sum("tax", by="invoice", over="7d"),
        "last": lineate.Max("ts", by="invoice", over="7d"),
        "dear": lineate.Count(by="price > 3", over="7d"),
    }
    expressions = {
        "largest": "array_max(map_values(baskets__total_7d))",
        "second": "map_extract(baskets__total_7d, '2')[1]",
    }
    baskets = lineate.Aggregates("baskets", BUYER, LINES, features)
    shared.apply(lineate.Service("spending", [baskets], on_demand=expressions), quiet=True)
    common = {"buyer_id": 1, "ts": SOLD_AT, "tax": Decimal("0.25")}
    lines = [(10, 4.0), (2, 1.5), (10, 2.0), (None, 9.0), (3, None)]
    shared.ingest(LINES, [{"invoice": invoice, "price": price, **common} for invoice, price in lines])
    expected = {
        "baskets__total_7d": [("2", 1.5), ("10", 6.0)],
        "baskets__tax_7d": [("2", Decimal("0.25")), ("3", Decimal("0.25")), ("10", Decimal("0.50"))],
        "baskets__last_7d": [("2", SOLD_AT), ("3", SOLD_AT), ("10", SOLD_AT)],
        "baskets__dear_7d": [("false", 2), ("true", 2)],
        "largest": 6.0,
        "second": 1.5,
    }
    training = shared.training_set([{"buyer_id": buyer, "event_timestamp": NOW} for buyer in (1, 2)], "spending")
    offline = training.to_arrow(columns=training.features).to_pylist()
    assert offline == [expected, dict.fromkeys(expected)]
    assert [shared.get("spending", {"buyer_id": buyer})[0] for buyer in (1, 2)] == offline


def test_pools_of_texts_share_two_maps_of_one_view(shared: lineate.Store) -> None:
    invoice = lineate.Entity("invoice", {"invoice": "int64"})
    tills = lineate.View("tills", invoice, {"till": "string"}, event_time="ts", created_time="ts + 1m")
    counts = {"each": lineate.Count(by="invoice", over="7d")}
    counts["odd"] = lineate.Count(by="invoice", over="7d", where="invoice % 2 = 1")
    visits = lineate.Aggregates("visits", BUYER, LINES, counts)
    uses = [
        tills.use("till", alias=f"{name}_{pool}", keys={"invoice": f"visits.{name}_7d"}, pool=pool)
        for pool in ("mode", "distinct")
        for name in counts
    ]
    shared.apply(
        lineate.Service("habits", [visits.use(*(f"{name}_7d" for name in counts), hidden=True), *uses]), quiet=True
    )
    texts = {one: ["z", "", None, "a till with a long name", "b"][one % 5] for one in range(200)}
    shared.ingest(tills, [{"invoice": one, "ts": SOLD_AT, "till": text} for one, text in texts.items()])
    bought = {100 + step: [one * step % 211 for one in range(40 * step)] for step in range(1, 9)}
    common = {"ts": SOLD_AT, "price": 1.0, "tax": Decimal("0.25")}
    shared.ingest(LINES, [{"buyer_id": buyer, "invoice": one, **common} for buyer in bought for one in bought[buyer]])

    expected: list[dict[str, object]] = []
    for invoices in bought.values():
        expected.append({})
        for name, counted in (("each", invoices), ("odd", [one for one in invoices if one % 2])):
            found = [text for one in counted if (text := texts.get(one)) is not None]
            expected[-1][f"{name}_mode__till"] = min(statistics.multimode(found), default=None)
            expected[-1][f"{name}_distinct__till"] = len(set(found)) if counted else None
    assert [shared.get("habits", {"buyer_id": buyer})[0] for buyer in bought] == expected
    # More elements than are gathered at once.
    labels = [
        {"buyer_id": buyer, "event_timestamp": NOW - datetime.timedelta(seconds=age)}
        for age in range(60)
        for buyer in bought
    ]
    training = shared.training_set(labels, "habits")
    assert training.to_arrow(columns=training.features).to_pylist() == expected * 60


def test_lookups_skip_the_maps_that_they_do_not_use(shared: lineate.Store) -> None:
    rate = lineate.Entity("rate", {"rate_id": "int64"})
    rates = lineate.View("rates", rate, {"points": "int64"}, event_time="ts", created_time="ts + 1m")
    features = {
        "unused": lineate.Sum("price", by="invoice", over="7d"),
        "parity": lineate.Count(by="invoice % 2", over=["3d", "7d"]),
        "lines": lineate.Count(over="7d"),
    }
    mixed = lineate.Aggregates("mixed", BUYER, LINES, features)
    points = rates.use("points", keys={"rate_id": "mixed.parity_7d"}, pool="sum")
    shared.apply(lineate.Service("bonus", [mixed.use("lines_7d"), points]), quiet=True)
    shared.ingest(rates, [{"rate_id": 1, "ts": SOLD_AT, "points": 3}])
    common = {"buyer_id": 50, "ts": SOLD_AT, "price": 1.0, "tax": Decimal("0.25")}
    shared.ingest(LINES, pa.Table.from_pylist([{"invoice": one, **common} for one in range(10_001)]))
    expected = {"mixed__lines_7d": 10_001, "rates__points": 15_000}
    assert shared.get("bonus", {"buyer_id": 50})[0] == expected
    assert shared.get("bonus", {"buyer_id": 50}, at=NOW)[0] == expected


def test_aliases_with_the_same_keys_each_get_their_maps(shared: lineate.Store) -> None:
    features = {"buyers": lineate.Count(by="invoice", over="7d"), "lines": lineate.Count(over="7d")}
    peers = lineate.Aggregates("peers", BUYER, LINES, features)
    keys = {"buyer_id": "peers.buyers_7d"}
    uses = [peers.use("lines_7d", alias="one", keys=keys), peers.use("buyers_7d", alias="two", keys=keys)]
    shared.apply(lineate.Service("circle", [peers.use("buyers_7d", hidden=True), *uses]), quiet=True)
    shared.ingest(LINES, [{"buyer_id": 70, "invoice": 70, "ts": SOLD_AT, "price": 1.0, "tax": Decimal("0.25")}])
    for at in (None, NOW):
        found = shared.get("circle", {"buyer_id": 70}, at=at).to_arrow()
        assert found["two__buyers_7d"].to_pylist() == [[[("70", 1)]]]


def test_listed_values_keep_their_types_and_nulls(shared: lineate.Store) -> None:
    values = {"int32": -3, "int64": 2**40, "float32": 1.5, "float64": 0.1, "string": "größer", "bool": True}
    slip = lineate.Entity("slip", {"slip_id": "int64"})
    columns = {f"a_{kind}": kind for kind in values}
    slips = lineate.View("slips", slip, columns, event_time="ts", created_time="ts + 1m")
    seen = lineate.Aggregates("seen", BUYER, LINES, {"each": lineate.Count(by="invoice", over="7d")})
    uses = [seen.use("each_7d", hidden=True), slips.use(*columns, keys={"slip_id": "seen.each_7d"})]
    shared.apply(lineate.Service("listed", uses), quiet=True)
    row = {f"a_{kind}": value for kind, value in values.items()}
    shared.ingest(slips, [{"slip_id": 1, "ts": SOLD_AT, **row}, {"slip_id": 2, "ts": SOLD_AT, **dict.fromkeys(row)}])
    common = {"buyer_id": 60, "ts": SOLD_AT, "price": 1.0, "tax": Decimal("0.25")}
    shared.ingest(LINES, [{"invoice": one, **common} for one in range(3)])
    expected = {f"slips__{name}": [None, value, None] for name, value in row.items()}
    assert shared.get("listed", {"buyer_id": 60})[0] == expected


def test_a_recall_goes_on_if_late_rows_give_too_many_groups(shared: lineate.Store) -> None:
    slips = lineate.View("late_lines", BUYER, {"invoice": "int64"}, event_time="ts", identity="row")
    tally = lineate.Aggregates("tally", BUYER, slips, {"lines": lineate.Count(by="invoice", over="7d")})
    shared.apply(lineate.Service("tallied", [tally]), quiet=True)
    shared.ingest(slips, [{"buyer_id": buyer, "invoice": 0, "ts": SOLD_AT} for buyer in (1, 2)])
    for buyer, name in ((1, "crowded"), (2, "roomy")):
        shared.training_set([{"buyer_id": buyer, "event_timestamp": NOW}], "tallied", name=name)
    rows = [{"buyer_id": 1, "invoice": one, "ts": SOLD_AT} for one in range(1, 10_001)]
    late = shared.ingest(slips, pa.Table.from_pylist([*rows, {"buyer_id": 2, "invoice": 1, "ts": SOLD_AT}]))

    reply = shared._client.connection.read("Lineage.Recall", _wire.RecallRequest(node=shared._client.node(late.node)))
    (changed,), (refused,) = reply.datasets, reply.possibly_changed
    assert ("roomy" in changed.dataset, "crowded" in refused.node, reply.compared) == (True, True, 1)
    assert "`lines_7d` of tally@v1" in refused.reason


@pytest.mark.long
def test_large_maps_are_whole_or_refused(shared: lineate.Store) -> None:
    invoices = lineate.Aggregates("invoices", BUYER, LINES, {"lines": lineate.Count(by="invoice", over="7d")})
    size = {"size": "CAST(cardinality(invoices__lines_7d) AS BIGINT)"}
    shared.apply(lineate.Service("sizes", [invoices.use("lines_7d", hidden=True)], on_demand=size), quiet=True)
    common = {"ts": SOLD_AT, "price": 1.0, "tax": Decimal("0.25")}
    rows = [{"buyer_id": count, "invoice": one, **common} for count in (10_000, 10_001) for one in range(count)]
    shared.ingest(LINES, pa.Table.from_pylist(rows))

    # One sweep has no room for the maps of so many labels.
    labels = [{"buyer_id": 10_000, "event_timestamp": NOW - datetime.timedelta(seconds=age)} for age in range(700)]
    assert shared.training_set(labels, "sizes").to_arrow()["size"].to_pylist() == [10_000] * len(labels)
    assert shared.get("sizes", {"buyer_id": 10_000})[0] == {"size": 10_000}
    with pytest.raises(lineate.LineateError, match="more than 10000 groups"):
        shared.get("sizes", {"buyer_id": 10_001})
    with pytest.raises(lineate.LineateError, match="more than 10000 groups"):
        shared.training_set([{"buyer_id": 10_001, "event_timestamp": NOW}], "sizes").to_arrow()


@pytest.mark.long
def test_labels_keep_their_order_if_their_keys_exceed_the_memory(shared: lineate.Store) -> None:
    invoice = lineate.Entity("invoice", {"invoice": "int64"})
    fees = lineate.View("fees", invoice, {"fee": "int64", "payee": "string"}, event_time="ts", created_time="ts + 1m")
    paid = lineate.Aggregates("paid", BUYER, LINES, {"lines": lineate.Count(by="invoice", over="7d")})
    keys = {"invoice": "paid.lines_7d"}
    uses = [fees.use("fee", keys=keys, pool="sum"), fees.use("payee", alias="usual", keys=keys, pool="mode")]
    uses.append(paid.use("lines_7d", hidden=True))
    due = {"due": "fees__fee + tip"}
    shared.apply(lineate.Service("dues", uses, request={"tip": "int64"}, on_demand=due), quiet=True)
    shared.ingest(fees, [{"invoice": one, "ts": SOLD_AT, "fee": one, "payee": str(one)} for one in range(4_000)])
    common = {"ts": SOLD_AT, "price": 1.0, "tax": Decimal("0.25")}
    buyers = range(1_000, 1_020)
    rows = [{"buyer_id": buyer, "invoice": one, **common} for buyer in buyers for one in range(buyer, 4_000)]
    shared.ingest(LINES, pa.Table.from_pylist(rows))

    # These have 7 million keys, which take more than 512 MiB.
    asked = [*buyers, *[None, 999] * 30] * 120
    labels = [{"buyer_id": buyer, "tip": tip, "event_timestamp": NOW} for tip, buyer in enumerate(asked)]
    training = shared.training_set(labels, "dues")
    expected = [
        {"tip": tip, "usual__payee": str(buyer), "due": sum(range(buyer, 4_000)) + tip}
        if buyer is not None and buyer in buyers
        else {"tip": tip, "usual__payee": None, "due": None}
        for tip, buyer in enumerate(asked)
    ]
    assert training.to_arrow(columns=list(expected[0])).to_pylist() == expected
    assert training.verify()
