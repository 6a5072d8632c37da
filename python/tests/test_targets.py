"""Labels from later events, wherever a column of a training set is used."""

import pickle
import re

import lineate
import pytest
from lineate import Target
from program import Lineate, module_of

pytestmark = pytest.mark.filterwarnings("ignore::lineate.DataWarning")

DEFINITIONS = """
project: shop
entities:
  - {name: customer, keys: [{name: customer_id, type: int64}]}
  - {name: branch, keys: [{name: branch_id, type: int64}]}
views:
  - {name: profiles, entity: customer, event_time: at, features: [{name: age, type: int64}]}
  - name: purchases
    entity: customer
    event_time: at
    created_time: known
    identity: []
    features: [{name: branch_id, type: int64}]
  - {name: stats, entity: customer, events: purchases, aggregates: [{name: trips, count: "*", over: [7d]}]}
  - {name: sales, entity: branch, events: purchases, aggregates: [{name: sold, count: "*", over: [7d]}]}
services:
  - {name: churn, features: [profiles.age]}
"""
TRIPS = {"trips": Target("stats.trips_7d", after="7d")}


def day(number):
    return f"2024-03-{number:02}T00:00:00Z"


def purchases(*events):
    """All become known long after the labels."""
    return [{"customer_id": who, "at": day(at), "known": day(30), "branch_id": where} for who, at, where in events]


LABELS = [
    {"customer_id": who, "branch_id": where, "event_timestamp": day(at)}
    for who, where, at in [(7, 1, 1), (8, 2, 1), (7, 1, 8), (8, 1, 9)]
]


@pytest.fixture
def shop(opened):
    opened.apply(DEFINITIONS, quiet=True)
    opened.ingest("profiles", [{"customer_id": who, "at": day(1), "age": 30 + who} for who in (7, 8)])
    return opened


def column(made, name):
    return made.to_arrow()[name].to_pylist()


def test_a_target_is_a_label_with_the_lineage_of_a_feature(shop, tmp_path, capsys):
    program = Lineate(tmp_path, ("--addr", shop.address))
    # The first event is exactly at the time of a label, and the third exactly seven days later.
    load = shop.ingest("purchases", purchases((7, 1, 1), (7, 5, 2), (7, 8, 1), (8, 2, 2)))
    assert (load, load.node, load.view, load.already_loaded) == (4, "load:l2", "purchases@v1", False)
    assert pickle.loads(pickle.dumps(load)).node == load.node and repr(load) == "4"
    targets = TRIPS | {"sold": Target("sales.sold_7d", after="7d")}
    with pytest.warns(lineate.DataWarning) as said:
        made = shop.training_set(LABELS, "churn", targets=targets, complete_until=day(15), split="time:2024-03-05")
    assert any("`trips`: null for 1 of 4 labels" in str(one.message) for one in said)
    assert list(made.columns)[3:] == ["trips", "sold", "split", "profiles__age"] and made.features == ["profiles__age"]
    assert (column(made, "trips"), column(made, "sold")) == ([2, 1, 1, None], [1, 2, 1, None])
    assert made.targets["trips"] == Target("stats@v1.trips_7d", after="7d")
    assert column(shop.sql("SELECT sum(trips) AS total FROM churn__dataset"), "total") == [4]

    model = shop.register_model("stays", datasets=[made])
    assert shop.evaluate(model, made, [2.0, 1.0, 4.0, 0.0], label="trips").metrics["mae"] == 1.0
    assert "load:shop/l2" in [node.title for node in shop.trace(model).nodes]
    assert "model:shop/stays@v1" in [node.title for node in shop.trace("view:stats", down=True).nodes]
    assert shop.withdraw(load, plan=True).models == ["model:shop/stays@v1"]
    with pytest.raises(lineate.ConflictError, match="used by dataset:churn@v1"):
        shop.remove("view:stats", plan=True)

    program.json("dataset", "certify", "churn", "--output", "certificate")
    leaks = module_of(tmp_path / "certificate/leaks.py")
    assert leaks.check(leaks.Evidence((tmp_path / "certificate/evidence.cbor").read_bytes())) == 0
    assert "trips: is a label; every value is stats.trips_7d at the later time" in capsys.readouterr().out

    # The second event would only change a value that is null.
    late = shop.ingest("purchases", purchases((8, 3, 3), (8, 10, 3)))
    (changed,) = program.json("recall", late.node)["datasets"]
    assert (changed["changed"], changed["columns"]) == (1, [{"name": "trips", "changed": 1}])
    assert made.verify().verified
    again = shop.training_set(LABELS, "churn", targets=TRIPS)
    assert column(again, "trips") == [2, 2, 1, 1]
    assert any("sales@v1.sold_7d after 7d" in one.left for one in shop.diff(made, again).differences)

    # Only a target has this entity.
    program.json("erase", "--entity", "branch=2", "--order", "case 7", "--yes")
    assert column(shop.dataset("churn@v1"), "branch_id") == [1, 1, 1]


def test_a_window_that_starts_before_its_label_gets_a_notice(shop):
    lags = {"trips": lineate.Count(over="7d", offset=["0d", "1d"]), "ever": lineate.Count(over="all")}
    shop.apply(lineate.Aggregates("lags", "customer", "purchases", lags), quiet=True)
    features = {"exact": "trips_7d", "early": "trips_7d_before_1d", "ever": "ever_all"}
    targets = {name: Target(f"lags.{feature}", after="7d") for name, feature in features.items()}
    with pytest.warns(lineate.DataWarning) as said:
        shop.training_set(LABELS, "churn", targets=targets)
    early, ever = (str(one.message) for one in said if "can leak the target" in str(one.message))
    assert "`early`" in early and "take it 8d after the label" in early
    assert "`ever`" in ever and "a window of 7d instead of `all`" in ever


def test_a_window_of_whole_days_only_starts_before_labels_during_a_day(shop):
    trips = {"trips": lineate.Count(over="7d", step="1d")}
    shop.apply(lineate.Aggregates("days", "customer", "purchases", trips), quiet=True)
    noon = LABELS[0] | {"event_timestamp": "2024-03-01T12:00:00Z"}
    for labels, affected in [(LABELS, []), ([*LABELS, noon], ["1 of 5"])]:
        with pytest.warns(lineate.DataWarning) as said:
            shop.training_set(labels, "churn", targets={"trips": Target("days.trips_7d", after="7d")})
        notices = "\n".join(str(one.message) for one in said)
        assert re.findall(r"can leak the target(?:; this affects the (\d of \d))?", notices) == affected


def test_a_preview_notices_where_pushed_rows_end(shop):
    shop.push("purchases", purchases((7, 10, 1)))
    with pytest.warns(lineate.DataWarning, match="for 2 of 4 labels, 7d after their times is later than the last row"):
        shop.preview(LABELS, service="churn", targets=TRIPS)


def test_a_gap_keeps_targets_out_of_the_next_part(shop, tmp_path):
    labels = [{"customer_id": 7, "event_timestamp": day(at)} for at in (2, 3, 9, 10, 14, 20)]
    for gap, reaching, parts in [
        ("", ["2"], "train train train validation validation test"),
        (",gap=1d", ["1"], "train train gap validation validation test"),
        (",gap=7d", [], "train gap gap validation gap test"),
    ]:
        with pytest.warns(lineate.DataWarning) as said:
            made = shop.training_set(labels, "churn", targets=TRIPS, split=f"time:2024-03-10,2024-03-20{gap}")
        notices = "\n".join(str(one.message) for one in said)
        assert column(made, "split") == parts.split()
        assert len(made.split("train")) == made.split_rows["train"] == parts.count("train")
        assert made.verify().verified
        assert re.findall(r"for (\d) of 6 labels, the target reaches .*`,gap=7d`", notices) == reaching
    assert "1 test · 3 gap" in Lineate(tmp_path, ("--addr", shop.address)).run("dataset", "show", made.name).stdout


def test_a_target_from_a_row_before_its_label_gets_a_notice(shop):
    shop.apply(lineate.View("plans", "customer", {"tier": "int64"}, event_time="at", ttl="10d"), quiet=True)
    # These rows are expired, earlier than the label, at its time, and later. Customer 30 has none.
    shop.ingest("plans", [{"customer_id": at, "at": day(at), "tier": at} for at in (1, 9, 10, 11)])
    labels = [{"customer_id": who, "event_timestamp": day(10)} for who in (1, 9, 10, 11, 30)]
    labels.append({"customer_id": 11, "event_timestamp": day(19)})
    targets = {"tier": Target("plans.tier", after="7d")}
    with pytest.warns(lineate.DataWarning) as said:
        made = shop.training_set(labels, "churn", targets=targets, complete_until=day(20))
    assert column(made, "tier") == [None, 9, 10, 11, None, None]
    assert any("for 2 of 6 labels, the value is from a row at or before" in str(one.message) for one in said)


def test_a_wrong_target_is_refused_and_nothing_is_recorded(shop):
    for options, why in [
        ({"targets": {"x": Target("stats.trips_8d", after="7d")}}, "did you mean `trips_7d`"),
        ({"targets": {"x": Target("trips_7d", after="7d")}}, "write VIEW.FEATURE"),
        ({"targets": {"y": "text"}}, "`str` is not understood; expected a `Target` for `y`: a feature some time after"),
        ({"targets": {"branch_id": TRIPS["trips"]}}, "branch_id"),
        ({"targets": TRIPS, "complete_until": "2999-01-01"}, "choose an earlier time for `complete_until`"),
    ]:
        with pytest.raises(lineate.InvalidError, match=why):
            shop.training_set(LABELS, "churn", **options)
    assert shop.datasets() == []
