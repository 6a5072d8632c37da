"""`explain` and `recall --predictions` with backtests, repeated ids, and models that learned from a bad load."""

import re
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace

import lineate
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from program import serving
from shop import ask

pytestmark = pytest.mark.filterwarnings("ignore::lineate.DataWarning")

DEFINITIONS = """\
project: credit
entities: [{name: customer, keys: [{name: id, type: int64}]}]
views: [{name: people, entity: customer, event_time: at, features: [{name: income, type: float64}]}]
services: [{name: scoring, features: [people.income]}]
"""


def ago(days):
    return datetime.now(UTC) - timedelta(days=days)


@pytest.fixture(scope="module", params=["plain", "governed"])
def world(request, tmp_path_factory):
    """The id `a1` is scored by the challenger v2, by the live v1, and by v1 again after a bad load."""
    with serving(tmp_path_factory.mktemp("scorings")) as server, lineate.connect(server.address) as store:

        def load(days, income):
            return store.ingest("people", pa.table({"id": [7], "at": [ago(days)], "income": [income]}))

        def score(version, output, prediction="a1", **options):
            log = store.log_predictions(version)
            log.add(store.get("scoring", {"id": 7}, **options), output, ids=[prediction])
            log.close()

        server.client.json("apply", "-", stdin=DEFINITIONS)
        learned = load(100, 30.0)
        loans = store.training_set(pa.table({"id": [7], "event_timestamp": [ago(50)]}), "scoring", name="loans")
        store.promote(store.register_model("risk", datasets=[loans]), "production")
        store.register_model("risk", parameters={"depth": 4})
        unused = load(60, 29.0)
        load(40, 31.0)
        if request.param == "governed":
            server.client.json("access", "govern", "credit", "--keep", "400d")
        score("risk@v2", 0.5, "backtest", at=ago(30), mode="served")
        score("risk@v2", 0.75)
        score("risk@v1", 0.25)
        bad = load(1, 0.0)
        score("risk@v1", 0.875)
        store.withdraw(learned.node, yes=True)
        yield SimpleNamespace(server=server, client=server.client, store=store, learned=learned, unused=unused, bad=bad)


def page(world, prediction, near=""):
    return ask(world.server.address, "/explain", f"project=credit&prediction={prediction}&near={near}".encode()).text


def test_a_backtest_says_when_it_was_logged(world):
    logged = world.client.json("explain", "backtest")["logged_at"]
    assert re.search(f"logged +{logged}", world.client.run("explain", "backtest").stdout)
    assert "Logged" in page(world, "backtest")


def test_recall_searches_every_row_of_an_id(world):
    found = world.store.recall_predictions(world.bad)
    assert [(row["prediction_id"], row["model"]) for row in found.predictions.to_pylist()] == [("a1", "credit/risk@v1")]
    assert (found.searched, found.incomplete, found.all_clear) == (4, [], False)
    assert world.store.recall_predictions(world.unused).all_clear


def test_explain_honours_the_version_and_lists_the_other_rows(world):
    assert world.store.explain("a1").output == 0.75
    for model in ("risk@v1", "risk@production"):
        found = world.store.explain("a1", model=model)
        assert (found.model, found.output, found.other_models) == ("credit/risk@v1", 0.25, ["credit/risk@v2"])
        assert [one["model"] for one in found.other_scorings] == ["credit/risk@v2", "credit/risk@v1"]
        assert found.features["people__income"].matches
        assert "has not logged" in world.client.refused("explain", "backtest", "--model", model, kind="not_found")


def test_a_model_that_learned_from_a_load_prevents_the_all_clear(world):
    found = world.store.recall_predictions(world.learned)
    assert (found.predictions.num_rows, found.all_clear) == (0, False)
    assert found.incomplete == ["model:credit/risk@v1 learned from these rows, and made 2 of the searched predictions"]
    warning = "model:credit/risk@v1 learned from rows that are withdrawn"
    assert world.store.explain("a1", model="risk@v1").model_warning == warning
    assert warning in world.client.run("explain", "a1", "--model", "risk@v1").stdout
    assert "learned from rows" in page(world, "a1", "risk@v1")
    assert world.store.explain("a1", model="risk@v2").model_warning is None


def test_a_model_whose_run_names_a_view_may_have_learned_from_fresh_pushes(world):
    since = ago(0)
    world.store.push("people", [{"id": 8, "at": ago(1), "income": 1.0}])
    with world.store.run("train", code="") as run:
        run.inputs("view:people")
        run.model("fresh")
    [why] = world.store.recall_predictions("view:people", since=since).incomplete
    assert why.startswith("model:credit/fresh@v1 may have learned")


def test_a_prediction_that_a_rule_holds_counts_once_before_and_after_its_release(tmp_path):
    with serving(tmp_path) as server, lineate.connect(server.address) as store:
        store.apply(DEFINITIONS, quiet=True)
        load = store.ingest("people", pa.table({"id": [7], "at": [ago(1)], "income": [1.0]}))
        log = store.log_predictions(store.register_model("risk"))
        log.add(store.get("scoring", {"id": 7}), 0.25, ids=["low"])
        assert log.flush(30)
        view = store.view("risk_predictions")
        store.apply(replace(view, rules=[lineate.Rule("usual", "output < 0.5", "hold")]), yes=True, quiet=True)
        log.add(store.get("scoring", {"id": 7}), 0.75, ids=["high"])
        log.close()

        def check(rows_in_log):
            assert store.sql("SELECT * FROM risk_predictions").to_arrow().num_rows == rows_in_log
            assert sorted(store.recall_predictions(load).predictions["prediction_id"].to_pylist()) == ["high", "low"]
            found = store.explain("high")
            assert (found.output, found.other_scorings) == (0.75, [])

        check(rows_in_log=1)
        store.apply(replace(view, rules=[lineate.Rule("usual", "output < 1.0", "hold")]), yes=True, quiet=True)
        server.client.json("fill", "risk_predictions", "--from", "risk_predictions_held")
        check(rows_in_log=2)


@pytest.mark.long
def test_a_prediction_that_a_fill_copies_counts_once(tmp_path):
    with serving(tmp_path) as server, lineate.connect(server.address) as store:
        store.apply(DEFINITIONS, quiet=True)
        load = store.ingest("people", pa.table({"id": [7], "at": [ago(1)], "income": [1.0]}))
        for model in ("risk", "other"):
            log = store.log_predictions(store.register_model(model))
            log.add(store.get("scoring", {"id": 7}), 0.25, ids=[model])
            log.close()

        def recalled_after_fill(*words):
            assert server.client.json("fill", *words)["rows"] > 0
            found = store.recall_predictions(load)
            return sorted(found.predictions["prediction_id"].to_pylist()), found.searched

        outputs = store.sql("SELECT prediction_id, as_of, output * 2 AS output FROM risk_predictions").to_arrow()
        pq.write_table(outputs, tmp_path / "outputs.parquet")
        with_values = recalled_after_fill("risk_predictions", "--values", "outputs.parquet")
        # The earlier version is not searched, so its copies must be.
        store.apply(replace(store.view("other_predictions"), created_time="known"), yes=True, quiet=True)
        from_version = recalled_after_fill("other_predictions")
        from_log = recalled_after_fill("other_predictions", "--from", "risk_predictions")
        assert [with_values, from_version, from_log] == [(["other", "risk"], 2)] * 3
