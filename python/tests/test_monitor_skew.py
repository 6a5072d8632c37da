"""A monitor's skew, against the differences between live lookups and a training set for their times."""

import datetime
import re

import lineate
import pandas as pd
import pytest
from program import serving
from shop import ask
from test_derived_views import eventually

USER = lineate.Entity("user", {"id": "int64"})
HOUR, DAY = datetime.timedelta(hours=1), datetime.timedelta(days=1)


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with serving(tmp_path_factory.mktemp("skew")) as server:
        yield server


@pytest.fixture(scope="module")
def store(server):
    with lineate.connect(server.address) as store:
        yield store


class ServedModel:
    """A model that has made a prediction for each user. Its view and its service have its name."""

    def __init__(self, store, name, mode=None, users=200, age=None, **settings):
        self.store, self.name, self.mode, self.ids = store, name, mode, list(range(users))
        self.now = datetime.datetime.now(datetime.UTC)
        view = lineate.View(name, USER, {"x": "float64", "same": "int64"}, event_time="ts", identity=[], **settings)
        sums = lineate.Aggregates(f"{name}_sums", USER, view, {"x": lineate.Sum("x", over="7d")})
        service = lineate.Service(name, [view, sums], on_demand={"twice": f"2 * {name}__x"})
        store.apply(view, sums, service, quiet=True)
        self.first_load = self.load(users, 72 * HOUR, 1.0)
        training = self.training(store.get(name, {"id": 0}).as_of)
        store.promote(store.register_model(name, datasets=[training]), "production")
        self.served = store.get(name, {"id": self.ids}, **({"at": self.now - age, "mode": "event"} if age else {}))
        log = store.log_predictions(f"{name}@production")
        self.predictions = list(log.add(self.served, [0.5] * users))
        log.close()

    def load(self, users, age, x):
        rows = pd.DataFrame({"id": range(users), "ts": self.now - age, "x": x, "same": 1})
        return self.store.ingest(self.name, rows, past="restate")

    def training(self, at):
        return self.store.training_set(pd.DataFrame({"id": self.ids, "event_timestamp": at}), self.name, mode=self.mode)

    def true_shares(self):
        training = self.training(self.served.at)
        trained, served = training.to_pandas(), self.served.to_pandas()
        shares = {name: (trained[name] != served[name]).mean() for name in training.features}
        return {name: share for name, share in shares.items() if share}

    def check(self, after=DAY, **settings):
        self.store.apply(lineate.Monitor(f"{self.name}@production", **settings), quiet=True)
        at = self.served.at + after if after else None
        (result,) = self.store.check(f"model:{self.name}@production", at=at).results
        return result, {one.column: one for one in result.findings if one.statistic == "skew"}


def shares(findings):
    return {name: one.value for name, one in findings.items()}


def test_late_rows_are_reported_with_their_delay_and_fail_only_above_a_limit(store):
    model = ServedModel(store, "tardy")
    assert "no skew in a sample of 200" in model.check()[0].detail
    model.load(80, 2 * HOUR, 5.0)
    result, found = model.check()
    assert shares(found) == model.true_shares() == dict.fromkeys(["tardy__x", "tardy_sums__x_7d", "twice"], 0.4)
    assert result.state == "passed" and "no skew" not in result.detail
    assert "late rows of `tardy`" in repr(lineate.CheckReport([result]))
    for one in found.values():
        assert "late rows of `tardy`" in one.detail and "created_time: ts + 2h" in one.detail
        assert "corrections" not in one.detail
        assert any(prediction in one.detail for prediction in model.predictions[:80])
    assert [model.check(max_skew=limit)[0].state for limit in (0, 0.39, 0.4)] == ["failed", "failed", "passed"]
    assert model.check(max_skew=0, ignore=["tardy", "tardy_sums", "twice"])[0].state == "passed"


def test_corrections_are_found_in_a_bounded_sample_of_earlier_periods(store):
    model = ServedModel(store, "mended", users=3000)
    model.load(1500, 72 * HOUR, 5.0)
    _, found = model.check(after=60 * DAY)
    assert len(found) == 3 and shares(found) == pytest.approx(model.true_shares(), abs=0.08)
    for one in found.values():
        assert "of 1000 sampled" in one.detail and "corrections of `mended`" in one.detail
        assert "late rows" not in one.detail
    assert model.check(after=100 * DAY)[1] == {}


def test_with_a_delay_a_correction_makes_no_skew_but_a_moved_event_is_reported(store):
    model = ServedModel(store, "shifted", created_time="ts + 1m")
    changed = pd.DataFrame({"id": range(80), "ts": model.now - 72 * HOUR, "x": 5.0, "same": 1})
    store.push("shifted", changed)
    assert shares(model.check()[1]) == model.true_shares() == {}

    store.push("shifted", changed.assign(__deleted=True))
    store.push("shifted", changed.assign(ts=model.now - 71 * HOUR))
    result, found = model.check(max_skew=0.1)
    assert shares(found) == model.true_shares() == dict.fromkeys(["shifted__x", "shifted_sums__x_7d", "twice"], 0.4)
    assert result.state == "failed"


def test_the_mode_of_the_training_set_counts(store):
    model = ServedModel(store, "exact", mode="served")
    model.load(80, 2 * HOUR, 5.0)
    result, found = model.check(max_skew=0)
    assert (result.state, found, model.true_shares()) == ("passed", {}, {})


def test_withdrawn_rows_are_counted_apart_and_prove_nothing(store):
    model = ServedModel(store, "undone")
    store.withdraw(model.first_load, yes=True)
    result, found = model.check(max_skew=0.1)
    assert result.state == "unknown" and "no skew" not in model.check()[0].detail
    assert found["undone__x"].value is None and "200 with withdrawn rows" in found["undone__x"].detail


@pytest.mark.parametrize("is_named", [True, False])
def test_the_rows_that_a_repair_adds_are_counted_apart(store, is_named):
    """A load is cut off after 150 of 200 users, so the other lookups have used no withdrawn row."""
    name = "cut_named" if is_named else "cut_unnamed"
    view = lineate.View(name, USER, {"x": "float64"}, event_time="ts", identity=[])
    sums = lineate.Aggregates(f"{name}_sums", USER, view, {"x": lineate.Sum("x", over="7d")})
    store.apply(lineate.Service(name, [view, sums]), quiet=True)
    whole = pd.DataFrame({"id": range(200), "ts": ago(30 * HOUR), "x": 1.0})
    cut = store.ingest(view, whole.head(150))
    check = monitored(store, name, {"id": list(range(200))})
    if is_named:
        store.ingest(view, whole, replace=cut, yes=True)
    else:
        store.withdraw(cut, yes=True)
        store.ingest(view, whole)
    result, found = check()
    assert result.state == "passed" and shares(found) == {f"{name}__x": 0, f"{name}_sums__x_7d": 0}
    for one in found.values():
        assert one.detail.endswith("from 0 of 150 sampled predictions; 50 with replaced rows are counted apart")

    # The replacement does not excuse rows that are late for later lookups, although these read it.
    check = monitored(store, name, {"id": list(range(200))})
    store.ingest(view, whole.head(80).assign(ts=ago(2 * HOUR), x=5.0))
    result, found = check()
    assert result.state == "failed" and shares(found) == {f"{name}__x": 0.4, f"{name}_sums__x_7d": 0.4}


def test_a_column_of_created_times_is_not_to_be_replaced_by_a_delay(store):
    view = lineate.View("stamped", USER, {"x": "float64"}, event_time="ts", created_time="known_at")
    store.apply(lineate.Service("stamped", [view]), quiet=True)
    store.ingest(view, pd.DataFrame({"id": range(200), "ts": ago(DAY), "known_at": ago(DAY), "x": 1.0}))
    check = monitored(store, "stamped", {"id": list(range(200))})
    store.ingest(view, pd.DataFrame({"id": range(80), "ts": ago(2 * HOUR), "known_at": ago(HOUR), "x": 5.0}))
    detail = check()[1]["stamped__x"].detail
    assert "after 2h, later than their `known_at` says" in detail and "created_time:" not in detail


def test_late_rows_of_a_shared_view_name_no_private_column(tmp_path):
    with serving(tmp_path) as server, lineate.connect(server.address, project="bank") as owner:
        times = {"event_time": "defaulted_at", "created_time": "defaulted_at + 1m"}
        debts = lineate.View("debts", USER, {"x": "int64"}, identity=[], **times)
        owner.apply(debts, lineate.Aggregates("counts", USER, debts, {"n": lineate.Count(over="7d")}), quiet=True)
        owner.ingest(debts, pd.DataFrame({"id": range(120), "defaulted_at": ago(5 * DAY), "x": 1}))
        server.client.run("access", "share", "bank/counts", "--with", "shop", "--features", "n_7d")
        with lineate.connect(server.address, project="shop") as consumer:
            consumer.apply("project: shop\nservices: [{name: risk, features: [bank/counts.n_7d]}]", quiet=True)
            check = monitored(consumer, "risk", {"id": list(range(120))})
            owner.push(debts, pd.DataFrame({"id": range(120), "defaulted_at": ago(3 * HOUR), "x": 1}))
            (found,) = check()[1].values()
    assert "late rows of `counts` usually arrive after 3h, so tell their owner, or create the" in found.detail
    assert not any(private in found.detail for private in ("defaulted_at", "debts", "created_time"))


def test_a_feature_that_fails_on_a_small_sample_is_named_once(store):
    model = ServedModel(store, "small", users=24)
    model.load(12, 2 * HOUR, 5.0)
    result, found = model.check(max_skew=0.05)
    assert result.state == found["small__x"].state == "failed"
    assert result.detail.count("small__x") == 1 and "3 features are above max_skew" in result.detail
    (gap,) = (one for one in result.findings if one.column == "(skew)")
    assert gap.detail.endswith("to rule out skew in small__same")


def test_skew_is_recorded_beside_drift_and_without_the_id_of_a_prediction(store):
    def recorded():
        rows = store.sql("""SELECT * FROM check_results WHERE "check" = 'model:kept@production'""").to_arrow()
        return {row["column"]: row for row in rows.to_pylist()}

    model = ServedModel(store, "kept", age=DAY)
    model.load(50, 30 * HOUR, 5.0)
    result, _ = model.check(after=None)
    rows = recorded()
    assert rows["kept__x (skew)"]["value"] == 0.25 and len(rows) == len(result.findings) + 1
    assert not any(prediction in str(rows) for prediction in model.predictions)
    page = re.sub("<[^>]*>", "", ask(store.address, "/check?project=main&name=model:kept@production").text)
    assert "training differs from 50 of 200" in page and "kept__x (skew)" not in page
    assert "late rows of kept " in page
    assert any(prediction in page for prediction in model.predictions[:50])
    model.load(50, 30 * HOUR, 1.0)
    model.check(after=None)
    assert "kept__x (skew)" not in recorded()


def monitored(store, name, request, between=lambda: None, **when):
    """Logs a lookup of a service for a new model with its name. Returns its check, with `max_skew: 0`."""
    served = store.get(name, request, **when)
    between()
    training = store.training_set(pd.DataFrame(request | {"event_timestamp": served.at}), name)
    store.promote(store.register_model(name, datasets=[training]), "production")
    log = store.log_predictions(f"{name}@production")
    log.add(served, [0.5] * len(served))
    log.close()
    store.apply(lineate.Monitor(f"{name}@production", max_skew=0), quiet=True)

    def check():
        (result,) = store.check(f"model:{name}@production", at=served.at + DAY).results
        return result, {one.column: one for one in result.findings if one.statistic == "skew"}

    return check


def ago(age):
    return datetime.datetime.now(datetime.UTC) - age


@pytest.mark.filterwarnings("ignore::lineate.DataWarning")
def test_awkward_values_and_a_push_before_the_log_are_no_skew(store):
    types = {"small": "float32", "odd": "float64", "many": "list<float32>", "doc": "json", "seen": "timestamp"}
    view = lineate.View("exotic", USER, types, event_time="ts", identity=[])
    windows = {"mean": lineate.Avg("small", over="7d"), "n": lineate.Count(over="1d")}
    computed = {
        "filled": "coalesce(exotic__small, 0.1) * tip",
        "micros": "date_part('microsecond', as_of())",
    }
    views = [view, lineate.Aggregates("exotics", USER, view, windows)]
    store.apply(lineate.Service("exotic", views, request={"tip": "float32"}, on_demand=computed), quiet=True)
    odd = [float("nan"), float("inf"), -0.0, None]
    same = {"ts": ago(HOUR), "doc": '{"b": 1.10,  "a": 2}', "seen": ago(DAY)}
    rows = [same | {"id": n, "small": n / 7, "odd": odd[n % 4], "many": [0.1, *odd][: n % 6]} for n in range(150)]
    store.push(view, rows)

    def push():
        store.push(view, [row | {"ts": datetime.datetime.now(datetime.UTC), "small": 9.0} for row in rows])

    result, found = monitored(store, "exotic", {"id": list(range(200)), "tip": [0.3] * 200}, push)()
    assert found == {} and "no skew in a sample of 200" in result.detail


def test_keys_from_features_name_the_late_view(store):
    homes = lineate.View("homes", USER, {"nearest": "int64"}, event_time="ts")
    towns = lineate.View("towns", lineate.Entity("town", {"town": "int64"}), {"size": "int64"}, event_time="ts")
    store.apply(lineate.Service("moved", [homes, towns.use("size", keys={"town": "homes.nearest"})]), quiet=True)
    store.push(homes, [{"id": n, "ts": ago(DAY), "nearest": n // 50} for n in range(200)])
    store.push(towns, [{"town": n, "ts": ago(DAY), "size": n} for n in range(4)])
    check = monitored(store, "moved", {"id": list(range(200))})
    store.push(homes, [{"id": n, "ts": ago(HOUR), "nearest": 1} for n in range(30)])
    size = check()[1]["towns__size"]
    assert size.value == 30 / 200 and "late rows of `homes`" in size.detail and "`towns`" not in size.detail


def test_erased_events_are_counted_apart(server, store):
    """The predictions are about users, so they stay when a payer is erased."""
    payer = lineate.Entity("payer", {"payer": "int64"})
    paid = lineate.View("paid", payer, {"id": "int64"}, event_time="ts", identity=["id"])
    got = lineate.Aggregates("got", USER, paid, {"n": lineate.Count(over="7d")})
    store.apply(lineate.Service("got", [got]), quiet=True)
    store.push(paid, [{"payer": n // 50, "ts": ago(DAY), "id": n} for n in range(200)])
    check = monitored(store, "got", {"id": list(range(200))})
    server.client.json("erase", "--entity", "payer=3", "--order", "request 1", "--yes")
    result, found = check()
    assert result.state == "passed" and result.detail.startswith("200 predictions")
    assert shares(found) == {"got__n_7d": 0} and "50 with erased rows" in found["got__n_7d"].detail


@pytest.mark.long
@pytest.mark.filterwarnings("ignore::lineate.DataWarning")
def test_rows_that_a_retention_has_removed_are_counted_apart(store):
    def view(**more):
        return lineate.View("aged", USER, {"x": "int64"}, event_time="ts", ttl="2d", **more)

    store.apply(lineate.Service("aged", [view()]), quiet=True)
    store.ingest("aged", [{"id": n, "ts": ago(31 * DAY), "x": n} for n in range(50)])
    check = monitored(store, "aged", {"id": list(range(200))}, at=ago(30 * DAY))
    store.apply(view(retention="5d"), yes=True, quiet=True)
    eventually(lambda: store.sql("SELECT * FROM aged__history").to_arrow().num_rows, lambda rows: rows == 0)
    result, found = check()
    assert (result.state, shares(found)) == ("passed", {"aged__x": 0})
    assert "50 with expired rows" in found["aged__x"].detail


def test_a_recorded_finding_names_its_prediction_until_that_is_erased(tmp_path):
    with serving(tmp_path) as server, lineate.connect(server.address) as store:
        model = ServedModel(store, "gone", age=DAY)
        model.load(1, 30 * HOUR, 5.0)
        model.check(after=None)

        def shown():
            page = ask(store.address, "/check?project=main&name=model:gone@production").text
            last = server.client.run("check", "--last", "--format", "json").stdout
            return [model.predictions[0] in text for text in (page, last)]

        before = shown()
        server.client.json("erase", "--entity", "user=0", "--order", "request 1", "--yes")
        assert (before, shown()) == ([True, True], [False, False])


def test_rows_of_another_project_are_not_compared_once_the_store_has_grants(tmp_path):
    with serving(tmp_path) as server:
        with lineate.connect(server.address, project="main") as store:
            model = ServedModel(store, "theirs")
            training = model.training(model.served.at)
            model.load(80, 2 * HOUR, 5.0)
        with lineate.connect(server.address, project="ours") as store:
            store.apply(lineate.Monitor("m@production", max_skew=0), quiet=True)
            with store.run("train") as run:
                run.inputs(f"dataset:{training.name}", role="training")
                run.model("m", {"weights": b"1"})
            store.promote("m@v1", "production")
            log = store.log_predictions("m@production")
            log.add(model.served, [0.5] * 200)
            log.close()
            (before,) = store.check("model:ours/m@production", at=model.served.at + DAY).results
        token = server.client.json("access", "grant", "admin", "--role", "operate")["token"]
        with lineate.connect(server.address, token=token) as store:
            (after,) = store.check("model:ours/m@production", at=model.served.at + DAY).results
    assert (before.state, after.state) == ("failed", "unknown") and "only a model in project main" in after.detail
    assert all(one.statistic != "skew" for one in after.findings)
