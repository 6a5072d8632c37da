"""A monitor's skew, against the differences between live lookups and a training set for their times."""

import datetime
import re

import lineate
import pandas as pd
import pytest
from program import serving
from shop import ask

USER = lineate.Entity("user", {"id": "int64"})
HOUR, DAY = datetime.timedelta(hours=1), datetime.timedelta(days=1)


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    with serving(tmp_path_factory.mktemp("skew")) as server, lineate.connect(server.address) as store:
        yield store


class ServedModel:
    """A model that has made a prediction for each user. Its view and its service have its name."""

    def __init__(self, store, name, mode=None, users=200, age=None):
        self.store, self.name, self.mode, self.ids = store, name, mode, list(range(users))
        self.now = datetime.datetime.now(datetime.UTC)
        view = lineate.View(name, USER, {"x": "float64", "same": "int64"}, event_time="ts", identity=[])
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
        return self.store.ingest(self.name, pd.DataFrame({"id": range(users), "ts": self.now - age, "x": x, "same": 1}))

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
    model.load(50, 30 * HOUR, 1.0)
    model.check(after=None)
    assert "kept__x (skew)" not in recorded()
