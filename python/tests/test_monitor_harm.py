"""A monitor fails for harm, and passes harmless changes. Days are counted from the first one of the training set."""

import datetime
import json
import logging
import re

import lineate
import numpy as np
import pandas as pd
import pyarrow as pa
import pytest
from program import Lineate, serving
from shop import ask

pytestmark = pytest.mark.filterwarnings("ignore::lineate.DataWarning")
START = datetime.datetime(2024, 1, 18, tzinfo=datetime.UTC)
DAY = datetime.timedelta(days=1)
USER = lineate.Entity("user", {"id": "int64"})
ROWS, TRAINED_DAYS = 400, 21
CLEAN, HARMED = (21, 22, 23, 24, 80, 81, 350, 351), (30, 31)
TYPES = {
    "postcode": "string",
    "renamed": "string",
    "order": "string",
    "channel": "string",
    "code": "int64",
    "flag": "bool",
    "refund": "float64",
    "wind": "float64",
    "dead": "vector<float32,4>",
    "constant": "vector<float32,4>",
    "tags": "list<string>",
    "basket": "list<int64>",
    "total": "float64",
    "cents": "float64",
    "has_bought": "bool",
    "weekday": "string",
    "month": "int64",
    "seen_at": "timestamp",
    "frozen": "float64",
}


def day(number):
    return START + number * DAY


def clean(number, chance):
    def postcodes():
        return [f"zip-{one}" for one in chance.integers(2_000, size=ROWS)]

    def embeddings():
        vectors = chance.normal(size=(ROWS, 4))
        return (vectors / np.linalg.norm(vectors, axis=1, keepdims=True)).astype("float32").tolist()

    def rare():
        return chance.choice(3, ROWS, p=[0.57, 0.4, 0.03])

    return {
        "postcode": postcodes(),
        "renamed": postcodes(),
        "order": [f"{number}-{row}" for row in range(ROWS)],
        "channel": np.array(["web", "app", "phone"])[rare()],
        "code": rare(),
        "flag": chance.random(ROWS) < 0.02,
        "refund": np.where(chance.random(ROWS) < 0.03, chance.exponential(20, ROWS), 0),
        # Its days differ so much that no distance is unusual.
        "wind": chance.normal(10 * (number % 5), 2, ROWS),
        "dead": embeddings(),
        "constant": embeddings(),
        "tags": [list(chance.choice(["a", "b", "c"], size)) for size in chance.integers(1, 4, ROWS)],
        "basket": [list(range(size)) for size in chance.integers(1, 6, ROWS)],
        "total": chance.gamma(4, size=ROWS) * (number + 5),
        "cents": chance.gamma(4, size=ROWS) * (number + 5),
        "has_bought": chance.random(ROWS) < 1 - 0.9 * 0.98**number,
        "weekday": [f"{day(number):%a}"] * ROWS,
        "month": [day(number).month] * ROWS,
        "seen_at": [day(number)] * ROWS,
        "frozen": np.linspace(1, 9, ROWS) * (number + 5),
    }


def harmed(columns):
    return columns | {
        "postcode": ["unknown"] * ROWS,
        "renamed": [one.upper() for one in columns["renamed"]],
        "order": ["none"] * ROWS,
        "channel": np.where(columns["channel"] == "phone", "web", columns["channel"]),
        "code": columns["code"] % 2,
        "flag": [False] * ROWS,
        "refund": [0.0] * ROWS,
        "wind": [20.0] * ROWS,
        "dead": [[0.0] * 4] * ROWS,
        "constant": [[0.5] * 4] * ROWS,
        "tags": [["other"] * len(one) for one in columns["tags"]],
        "basket": [one[:1] for one in columns["basket"]],
        "total": [0.0] * ROWS,
        "cents": columns["cents"] * 100,
        "has_bought": [False] * ROWS,
        "weekday": ["?"] * ROWS,
        "frozen": [200.0] * ROWS,
    }


def keys(number):
    return {"id": list(range(number * ROWS, (number + 1) * ROWS)), "event_timestamp": [day(number)] * ROWS}


def watch(store, model, training, settings=""):
    """Gives a new version the alias that is monitored, and returns its log."""
    version = store.register_model(model, datasets=[training])
    store.promote(version, "production")
    store.apply(f"project: main\nmonitors: [{{model: {model}@production, {settings}}}]", quiet=True)
    return store.log_predictions(version)


def serve(store, log, service, ids, **when):
    features = store.get(service, {"id": ids}, **when)
    log.add(features, [0.5] * len(ids))
    assert log.flush(60) and log.left_out == 0
    return features


def judged(store, model, at):
    (result,) = [one for one in store.check(f"model:{model}@production", at=at).results if model in one.check]
    return result


def failed(result):
    return {one.column: one for one in result.findings if one.state != "passed"}


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    """With a server, which has a console."""
    with serving(tmp_path_factory.mktemp("harm")) as server, lineate.connect(server.address) as store:
        yield store


@pytest.fixture(scope="module")
def store(shared):
    view, chance = lineate.View("v", USER, TYPES), np.random.default_rng(48)
    shared.apply(lineate.Service("wide", [view]), quiet=True)
    days = {number: clean(number, chance) for number in (*range(TRAINED_DAYS), *CLEAN, *HARMED)}
    days |= {number: harmed(days[number]) for number in HARMED}
    tables = [pa.table(keys(number) | columns) for number, columns in days.items()]
    shared.ingest(view, pa.concat_tables(tables))
    labels = pa.concat_tables(pa.table(keys(number)) for number in range(TRAINED_DAYS))
    log = watch(shared, "wide", shared.training_set(labels, "wide", mode="event"))
    for number in (*CLEAN, *HARMED):
        serve(shared, log, "wide", keys(number)["id"], at=day(number), mode="event")
    log.close()
    return shared


def test_clean_days_pass_also_when_trends_and_the_calendar_have_gone_on(store):
    for number in CLEAN:
        result = judged(store, "wide", day(number + 1))
        assert [one for one in result.findings if one.value > one.limit] == [], number
        assert result.state == "passed", number


def test_a_column_that_is_not_compared_is_named(store):
    result = judged(store, "wide", day(23))
    assert result.detail.endswith("; not compared: v__month, v__seen_at")
    details = {one.column: one.detail for one in result.findings}
    assert "calendar" in details["v__month"] and "only missing values" in details["v__seen_at"]
    assert "only the length and the first element are compared: v__tags, v__basket;" in result.detail
    assert "another encoder can be missed: v__dead, v__constant;" in result.detail
    assert "trend" in details["v__total"] and not details["v__postcode"]


def test_a_column_whose_rare_values_can_be_lost_unnoticed_is_named(store):
    """Half of the postcodes can go without moving the shares of their groups, so a plain `passed` would be false."""
    result = judged(store, "wide", day(23))
    (caveat,) = [part for part in result.detail.split("; ") if "compared only in groups" in part]
    assert set(caveat.split(": ")[1].split(", ")) == {"v__postcode", "v__renamed", "v__order"}


def test_a_feature_that_only_a_smaller_training_set_has_is_named(shared):
    """Only the largest training set is compared, so `pair__b` can die while the monitor passes."""
    view, ids = lineate.View("pair", USER, {"a": "float64", "b": "float64"}), list(range(200))
    shared.apply(
        lineate.Service("pair_ab", [view], request={"tip": "float64"}, on_demand={"due": "2 * tip"}), quiet=True
    )
    shared.apply(lineate.Service("pair_a", ["pair.a"]), quiet=True)
    rows = pd.DataFrame({"id": ids, "event_timestamp": START, "a": np.array(ids, float), "b": 1.0})
    shared.ingest(view, pd.concat([rows, rows.assign(event_timestamp=day(1), b=0.0)], ignore_index=True))
    labels = rows[["id", "event_timestamp"]]
    large = shared.training_set(labels, "pair_a", mode="event")
    small = shared.training_set(labels.head(100).assign(tip=1.0, label=0), "pair_ab", mode="event")
    version = shared.register_model("pair", datasets=[small, large])
    shared.promote(version, "production")
    shared.apply("project: main\nmonitors: [{model: pair@production}]", quiet=True)
    log = shared.log_predictions(version)
    log.add(shared.get("pair_ab", {"id": ids, "tip": [1.0] * len(ids)}, at=day(1), mode="event"), [0.5] * len(ids))
    log.close()

    result = judged(shared, "pair", day(2))
    assert result.state == "passed", result.detail
    assert result.detail.endswith("; not in the largest training set, so not compared: due, pair__b, tip")


def test_a_learned_limit_that_cannot_fail_is_named(shared):
    """The training set has one day that is unlike all others."""
    view, chance = lineate.View("sky", USER, {"storm": "float64", "calm": "float64"}), np.random.default_rng(3)
    shared.apply(lineate.Service("skies", [view]), quiet=True)
    days = [
        keys(number) | {"storm": chance.normal(100 * (number == 9), 1, ROWS), "calm": chance.normal(size=ROWS)}
        for number in range(TRAINED_DAYS + 1)
    ]
    shared.ingest(view, pa.concat_tables(map(pa.table, days)))
    labels = pa.concat_tables(pa.table(keys(number)) for number in range(TRAINED_DAYS))
    log = watch(shared, "skies", shared.training_set(labels, "skies", mode="event"))
    serve(shared, log, "skies", keys(TRAINED_DAYS)["id"], at=day(TRAINED_DAYS), mode="event")
    log.close()

    result = judged(shared, "skies", day(TRAINED_DAYS + 1))
    assert result.detail.endswith("too high to fail, so state one in `limits`: sky__storm")
    shared.apply("project: main\nmonitors: [{model: skies@production, limits: {sky__storm: 0.5}}]", quiet=True)
    assert "too high" not in judged(shared, "skies", day(TRAINED_DAYS + 1)).detail


def test_each_kind_of_harm_fails_its_column(store):
    found = failed(judged(store, "wide", day(32)))
    assert found.keys() == {f"v__{name}" for name in TYPES} - {"v__month", "v__seen_at"}
    assert {one.state for one in found.values()} == {"failed"}
    for name in ("channel", "code", "flag", "refund", "wind", "frozen"):
        assert found[f"v__{name}"].statistic == "lost", name
    for name, aspect in (("dead", "norm"), ("constant", "projection"), ("tags", "first element"), ("basket", "length")):
        assert found[f"v__{name}"].statistic.endswith(f"({aspect})"), name
    assert (found["v__renamed"].statistic, found["v__renamed"].value) == ("outside", pytest.approx(1))


def test_a_lookup_of_the_past_is_logged_with_its_time(store):
    features = store.get("wide", {"id": 0}, at=day(3), mode="event")
    assert features.at == day(3) < features.as_of
    present = store.get("wide", {"id": 0})
    assert present.at == present.as_of
    logged = store.sql("SELECT DISTINCT as_of FROM wide_predictions__history").to_arrow()["as_of"].to_pylist()
    assert sorted(logged) == sorted(day(number) for number in (*CLEAN, *HARMED))


def test_a_lookup_from_before_the_retention_is_kept_with_its_time(store):
    log = store.log_predictions(store.register_model("brief"), retention="1d")
    features = serve(store, log, "wide", [0], at=day(3), mode="event")
    log.close()
    kept = store.sql("SELECT as_of, looked_up_at FROM brief_predictions").to_arrow().to_pylist()
    assert kept == [{"as_of": features.as_of, "looked_up_at": day(3)}]


@pytest.mark.parametrize("request_column", ["asked_at", "looked_up_at"])
def test_a_lookup_from_before_the_retention_counts_for_its_own_time(shared, request_column):
    name, ids = f"old_{request_column}", list(range(100))
    view = lineate.View(name, USER, {"x": "float64"})
    request, computed = {request_column: "timestamp"}, {"is_asked": f"{request_column} IS NOT NULL"}
    shared.apply(lineate.Service(name, [view], request=request, on_demand=computed), quiet=True)
    rows = [{"id": one, "event_timestamp": day(number), "x": one + 1e3 * number} for number in (0, 5) for one in ids]
    shared.ingest(view, pa.Table.from_pylist(rows))
    sent = {"id": ids, request_column: [day(9)] * len(ids)}
    training = shared.training_set(pd.DataFrame(sent | {"event_timestamp": START}), name, mode="event")
    watch(shared, name, training).close()
    log = shared.log_predictions(f"{name}@v1", retention="1d")
    features = shared.get(name, sent, at=day(3), mode="event")
    logged = log.add(features, [0.5] * len(ids))
    log.close()

    then = judged(shared, name, day(4))
    assert (then.state, then.detail[:15]) == ("passed", "100 predictions"), then.detail
    assert "has 0 predictions of this version" in judged(shared, name, features.as_of + DAY).detail
    wrong = {"prediction_id": "wrong", "model": "none@v1", f"{name}_x": 0.25}
    row = shared.sql(f"SELECT * FROM {name}_predictions WHERE id = 7").to_arrow().to_pylist()[0]
    shared.push(f"{name}_predictions", row | wrong)
    for prediction, differs in ((logged[7], False), ("wrong", True)):
        form = f"project=main&prediction={prediction}&near={name}"
        page = ask(shared.address, "/lookup", form.encode()).text
        assert f"{day(3):%Y-%m-%d}" in page
        assert ("differs" in page, "a later lookup for this time" in page) == (differs, not differs)
    kept = shared.sql(f"SELECT DISTINCT {request_column} AS asked FROM {name}_predictions").to_arrow()
    assert kept["asked"].to_pylist() == [day(9)]
    if request_column == "asked_at":
        assert shared.sql(then.query).to_arrow().num_rows == 100


def test_a_failure_ends_only_with_a_window_within_all_limits(shared):
    view = lineate.View("turns", USER, {"a": "float64", "b": "float64"})
    shared.apply(lineate.Service("turns", [view]), quiet=True)
    # The column that is far off on each day. `-` is a clean day, and a space one without predictions.
    faults, ids = "-aabab-baa bab", list(range(100))
    rows = [
        {"id": one, "event_timestamp": day(number), "a": one + 1e3 * (bad == "a"), "b": one + 1e3 * (bad == "b")}
        for number, bad in enumerate(faults)
        for one in ids
    ]
    shared.ingest(view, pa.Table.from_pylist(rows))
    training = shared.training_set(pd.DataFrame({"id": ids, "event_timestamp": START}), "turns", mode="event")
    log = watch(shared, "turns", training, "limits: {turns__a: 0.3, turns__b: 0.3}")
    for number in (number for number, bad in enumerate(faults) if bad != " "):
        serve(shared, log, "turns", ids, at=day(number), mode="event")
    states = "".join(judged(shared, "turns", day(number + 1)).state[0] for number in range(len(faults)))
    assert states == "ppffffpppfuuff"

    # A past window is judged for the version that had the alias then.
    shared.promote(shared.register_model("turns", datasets=[training]), "production")
    result = judged(shared, "turns", day(3))
    assert (result.state, result.models) == ("failed", ["turns@v1"])


def test_only_a_change_of_what_the_model_reads_fails_its_definitions(shared, caplog, tmp_path):
    now, ids = datetime.datetime.now(datetime.UTC), list(range(100))

    def apply(over=("7d",), total="x", share="stats__total_7d / 99", doubled="2 * x AS doubled", more=None):
        events = lineate.View("events", USER, {"x": "float64", **(more or {})}, identity=[])
        stats = lineate.Aggregates("stats", USER, events, {"total": lineate.Sum(total, over=list(over))})
        shared.apply(events, quiet=True, yes=True)
        derived = lineate.View("twice", USER, sql=f"SELECT id, {doubled} FROM events")
        service = lineate.Service("sums", [stats, derived], on_demand={"share": share})
        shared.apply(service, quiet=True, yes=True)

    def served(model, service="sums"):
        """What fails after a new model of the first training set was served, and what its log has warned of."""
        caplog.clear()
        with caplog.at_level(logging.WARNING, "lineate"):
            at = serve(shared, watch(shared, model, training), service, ids).as_of + DAY
        return {
            name: one.detail for name, one in failed(judged(shared, model, at)).items() if name[0] == "("
        }, caplog.text

    apply()
    shared.ingest("events", pd.DataFrame({"id": ids, "event_timestamp": now - DAY, "x": np.array(ids, float)}))
    shared.refresh("twice")
    training = shared.training_set(
        pd.DataFrame({"id": ids, "event_timestamp": datetime.datetime.now(datetime.UTC)}), "sums"
    )

    apply(
        over=("1d", "7d"), share="stats__total_7d/99", doubled="3 * x AS tripled, 2 * x AS doubled", more={"y": "int64"}
    )
    assert served("added") == ({}, "")

    # Its distribution stays the same.
    apply(share="1 - stats__total_7d / 99", more={"y": "int64"})
    found, warned = served("mirrored")
    assert list(found) == ["(service sums@v3)"] and "another definition of share;" in found["(service sums@v3)"]
    assert "trained on main/sums@v1, but gets another definition of share from main/sums@v3" in warned
    assert served("pinned", "sums@v1") == ({}, "")
    # Every client that logs predictions is told.
    row = {"prediction_id": "p", "as_of": now.isoformat(), "model": "mirrored@v1", "service": "sums@v3"}
    client, push = Lineate(tmp_path, ("--addr", shared.address)), ("push", "mirrored_predictions", "-")
    notices = client.json(*push, "--allow-absent", stdin=json.dumps(row))["notices"]
    assert [one["message"] in warned for one in notices if one["kind"] == "redefined"] == [True]

    apply(total="x + 0.001", doubled="2.001 * x AS doubled", more={"y": "int64"})
    found, warned = served("redefined")
    assert found.keys() == {"(service sums@v4)", "(view stats)", "(view twice)"}
    assert "of share, stats__total_7d, twice__doubled;" in found["(service sums@v4)"]
    assert "of share, stats__total_7d, twice__doubled from" in warned


def test_a_key_or_time_from_another_column_is_another_definition(shared):
    def apply(**sources):
        view = lineate.View("paid", USER, {"x": "float64"}, sources=sources)
        shared.apply(lineate.Service("paid", [view]), quiet=True, yes=True)

    apply(id="payer")
    shared.ingest("paid", pd.DataFrame({"payer": [1], "event_timestamp": START, "x": 1.0}))
    labels = pd.DataFrame({"id": [1], "event_timestamp": START})
    watch(shared, "paid", shared.training_set(labels, "paid", mode="event"))
    for sources in ({"id": "payee"}, {"id": "payer", "event_timestamp": "settled"}):
        apply(**sources)
        assert "(view paid)" in failed(judged(shared, "paid", None)), sources


def test_the_console_profiles_as_sql_does_and_shows_vectors_and_queries_as_such(shared):
    def shown(path, form=None):
        return " ".join(re.sub("<[^>]*>", " ", ask(shared.address, path, form).text).split())

    view = lineate.View("odd", USER, {"x": "float64", "embedding": "vector<float32,64>"})
    shared.apply(lineate.Service("odd", [view]), quiet=True)
    rows = {"id": [0, 1, 2, 3], "event_timestamp": [START] * 4, "x": [1.5, 4.5, np.inf, np.nan]}
    shared.ingest(view, pa.table(rows | {"embedding": [[place + 0.5 for place in range(64)]] * 4}))
    (profile,) = shared.profile("SELECT x FROM odd").to_arrow().to_pylist()
    assert [profile[name] for name in ("missing", "min", "mean", "max")] == [2, 1.5, 3, 4.5]
    assert "Missing 50.0% (2) Least 1.5 Mean 3 Greatest 4.5" in shown("/profile?name=view:odd&feature=x")
    assert "[0.5,1.5,2.5,3.5,…] 64 values" in shown("/lookup", b"name=service:odd&key.id=1")
    shared.training_set(shared.sql("SELECT id, event_timestamp FROM odd WHERE x / 2 = 0.75"), "odd", mode="event")
    assert "FROM odd WHERE x / 2 = 0.75 Query 1 before" in shown("/lineage?name=dataset:odd")
