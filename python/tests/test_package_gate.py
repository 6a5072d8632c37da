"""Evaluations, slices, the gate of promotions, and the documents about a model."""

import asyncio
import pickle
import re
from xml.etree import ElementTree

import churn
import lineate
import numpy as np
import pandas as pd
import pyarrow as pa
import pytest
from program import serving
from sklearn import metrics


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with serving(tmp_path_factory.mktemp("gate")) as started:
        yield started


@pytest.fixture(scope="module")
def store(server):
    with lineate.connect(server.address) as connected:
        churn.prepare(connected)
        yield connected


@pytest.fixture(scope="module")
def holdout(store):
    """The test set, with the outputs of a good model, and of one that is wrong for a part of one region."""
    rows = store.dataset("holdout").to_pandas()
    good = churn.scores(rows["usage__amount"])
    is_hit = (rows["usage__region"] == churn.ODD_REGION) & (rows["usage__plan"] == "plus") & (rows.index % 3 > 0)
    return rows.assign(good=good, bad=np.where(is_hit, 1 - good, good))


def version(store, name, outputs=None):
    model = store.register_model(name, datasets=["seen"])
    if outputs is not None:
        store.evaluate(model, "holdout@v1", outputs, label="churned")
    return model


def test_the_metrics_are_those_of_scikit_learn_however_the_outputs_come(store, holdout, tmp_path):
    model, labels, scores = version(store, "scored"), holdout["churned"], holdout["bad"].to_numpy()
    expected = {
        "accuracy": metrics.accuracy_score(labels, scores >= 0.5),
        "auc": metrics.roc_auc_score(labels, scores),
        "brier": metrics.brier_score_loss(labels, scores),
        "f1": metrics.f1_score(labels, scores >= 0.5),
        "precision": metrics.precision_score(labels, scores >= 0.5),
        "recall": metrics.recall_score(labels, scores >= 0.5),
        "mae": metrics.mean_absolute_error(labels, scores),
        "rmse": metrics.mean_squared_error(labels, scores) ** 0.5,
        "average_precision": metrics.average_precision_score(labels, scores),
        "log_loss": metrics.log_loss(labels, scores),
        "r2": metrics.r2_score(labels, scores),
    }
    frame = pd.DataFrame({"id": holdout["customer_id"], "output": scores})
    frame.to_csv(tmp_path / "outputs.csv", index=False)
    columns = [scores, scores.reshape(-1, 1), scores.tolist(), holdout["bad"], pa.chunked_array([scores])]
    for outputs in (*columns, frame, pa.table({"score": scores}), tmp_path / "outputs.csv"):
        result = store.evaluate("scored@v1", store.dataset("holdout"), outputs, label="churned")
        assert result.metrics == pytest.approx(expected)
    queried = store.sql("SELECT output FROM scored_evaluation__dataset")
    assert store.evaluate(model, "holdout", queried, label="churned").metrics == result.metrics
    assert (result.model, result.test) == (model.name, "main/holdout@v1")
    assert "auc 0." in repr(result) and "brier" in result._repr_html_()


@pytest.mark.parametrize("precision", ["float32", "float64"])
def test_certain_scores_are_clipped_as_in_scikit_learn(store, holdout, precision):
    scores = holdout["bad"].round().to_numpy(precision)
    found = store.evaluate(version(store, "certain"), "holdout", scores, label="churned").metrics
    assert found["log_loss"] == pytest.approx(metrics.log_loss(holdout["churned"], scores), rel=1e-5)
    assert found["average_precision"] == pytest.approx(metrics.average_precision_score(holdout["churned"], scores))


def test_wrong_outputs_say_what_is_right(store, holdout):
    model, scores = version(store, "mistaken"), holdout["good"].to_numpy()
    for outputs, label, advice in (
        (scores[1:], "churned", "999 outputs for the 1000 rows.*even if its label is null"),
        (np.stack([1 - scores, scores], axis=1), "churned", r"\[:, 1\]"),
        (np.append(scores[1:], np.nan), "churned", "output 1000 is null, NaN or infinite"),
        (scores, "churn", "no column `churn`"),
    ):
        with pytest.raises(lineate.InvalidError, match=advice):
            store.evaluate(model, "holdout", outputs, label=label)
    parts = store.training_set(holdout.iloc[:, :3], "churn", name="parts", mode="event", split="key:80,20")
    with pytest.raises(lineate.InvalidError, match="more outputs than the .* rows of the part `test` of parts@v1"):
        store.evaluate(model, parts.split("test"), scores, label="churned")
    with pytest.raises(lineate.InvalidError, match="puts rows of one `usage__region` into different parts"):
        store.evaluate(model, parts.split("test"), scores, label="churned", group="usage__region")


def test_several_classes_have_the_macro_averages_of_scikit_learn(store, holdout):
    random = np.random.default_rng(5)
    # One class is never predicted, and another one is never right.
    labels, outputs = random.choice(["a", "b", "c"], 1000), random.choice(["d", "b", "a"], 1000)
    test = store.training_set(holdout.iloc[:, :2].assign(kind=labels), "churn", name="kinds", mode="event")
    found = store.evaluate(version(store, "sorter"), test, outputs.tolist(), label="kind").metrics
    shares = metrics.precision_recall_fscore_support(labels, outputs, average="macro", zero_division=0)
    expected = dict(zip(["precision_macro", "recall_macro", "f1_macro"], shares, strict=False))
    assert found == pytest.approx(expected | {"accuracy": metrics.accuracy_score(labels, outputs)}, rel=1e-12)


@pytest.fixture(scope="module")
def offers(store):
    """Shuffled requests with 1 to 6 offers each, a few without a label. 300 of the 400 are in the test part."""
    random = np.random.default_rng(53)
    requests = random.permutation(np.repeat(np.arange(400), random.integers(1, 7, 400)))
    rows = pd.DataFrame({"customer_id": requests % churn.CUSTOMERS, "request": [f"r{one}" for one in requests]})
    rows["event_timestamp"] = [churn.day(-9 if one < 100 else -8) for one in requests]
    rows["stars"] = random.choice([0, 1, 3, np.nan], len(rows), p=[0.6, 0.2, 0.15, 0.05])
    rows["device"] = np.where(requests >= 340, "watch", "phone")
    rows["brand"] = random.choice(["a", "b"], len(rows))
    return store.training_set(rows, "churn", name="offers", mode="event", split=f"time:{churn.day(-8):%Y-%m-%d}")


def of_rankings(rows, k):
    """ndcg@k by scikit-learn, and recall@k as the mean over all orders of tied rows."""
    ndcg, recall = [], []
    for _, group in rows.dropna(subset="stars").groupby("request"):
        stars, scores = group["stars"].to_numpy(float), group["score"].to_numpy()
        # It refuses a single row. An irrelevant one in the last place changes nothing.
        ndcg.append(metrics.ndcg_score([[*stars, 0]], [[*scores, -99]], k=k))
        chances = [np.clip((k - (scores > one).sum()) / (scores == one).sum(), 0, 1) for one in scores[stars > 0]]
        recall.append(np.mean(chances) if chances else 0)
    return {f"ndcg@{k}": np.mean(ndcg), f"recall@{k}": np.mean(recall)}


def test_rankings_of_a_test_split_have_the_ndcg_of_scikit_learn(store, offers):
    model, test = version(store, "orderer"), offers.split("test")
    rows = test.to_pandas()
    rows["score"] = np.random.default_rng(1).integers(0, 3, len(rows)) / 4
    result = store.evaluate(model, test, rows["score"], label="stars", group="request", k=[2, 10])
    found = {name: value for name, value in result.metrics.items() if "@" in name}
    assert found.keys() == {"ndcg@2", "recall@2", "ndcg@10", "recall@10"}
    expected = of_rankings(rows, 2)
    assert {name: found[name] for name in expected} == pytest.approx(expected, rel=1e-12)
    assert (result.split, result.group, len(store.dataset(result.outputs))) == ("test", "request", len(rows))
    for options, advice in (({"k": 3}, "`k` needs `group`"), ({"group": "stars"}, "makes no groups")):
        with pytest.raises(lineate.InvalidError, match=advice):
            store.evaluate(model, test, rows["score"], label="stars", **options)


def test_a_gate_judges_whole_groups_of_its_part(store, offers):
    def define(**more):
        expect = ["ndcg@3 >= 0.3", "recall@1 >= current.recall@1"]
        gate = lineate.Gate(test, label="stars", group="request", expect=expect, **more)
        store.apply(lineate.Monitor("ranker@production", gate=gate), quiet=True)

    test, train = offers.split("test"), offers.split("train")
    stars = test.to_pandas()["stars"].fillna(0).to_numpy(float)
    define(slices=["device"], uses=3)  # With that of the test above.
    good, bad, other = (version(store, "ranker") for _ in range(3))
    # Another part is no evaluation for the gate, and no use of its labels.
    store.evaluate(other, train, [0.5] * len(train), label="stars")
    with pytest.raises(lineate.GateError, match=r'store.dataset\("offers@v1"\).split\("test"\)'):
        store.promote(other, "production")
    store.evaluate(good, test, stars, label="stars")
    store.evaluate(bad, test, -stars, label="stars")
    (result,) = store.check(good).results
    assert {one.column for one in result.findings} == {"(uses)", "(all rows)", "device = phone"}
    assert "not judged in 1 of the slices" in result.detail
    store.promote(good, "production")
    with pytest.raises(lineate.GateError, match="recall@1 >= current.recall@1 does not hold"):
        store.promote(bad, "production")
    define(slices=["brand"])
    (result,) = store.check(good).results
    assert result.state == "unknown"
    assert any("only some rows of a group" in (one.detail or "") for one in result.findings)


@pytest.mark.parametrize(
    ("settings", "advice"),
    [
        ({"expect": "ndcg@5 > 0.5"}, "such as `group: request_id`"),
        ({"expect": "f1 > 0.5", "group": "request"}, "`group` is only for"),
        ({"expect": "f1 > 50"}, "between 0 and 1"),
        ({"expect": ["log_loss < 2", "r2 > -2", "average_precision > 80"]}, "> 80`: this metric lies between"),
        ({"expect": "r2 > 80"}, "at most 1"),
        ({"expect": "f1 > 0.5", "split": "train"}, "`test` or `validation`"),
    ],
)
def test_a_gate_that_cannot_work_is_refused(store, settings, advice):
    with pytest.raises(lineate.InvalidError, match=advice):
        store.plan(lineate.Monitor("odd@production", gate=lineate.Gate("offers@v1", label="stars", **settings)))


def test_a_plan_says_what_the_test_set_of_a_gate_lacks(store, offers):
    def warnings(test, **settings):
        gate = lineate.Gate(test, expect="f1 > 0.5", **settings)
        changes = store.plan(lineate.Monitor("odd@production", gate=gate)).changes
        return [one for change in changes if "odd@" in change.name for one in change.consequences]

    assert warnings("offers@v1", label="stars", split="test") == warnings("later@v1", label="stars") == []
    column, part = warnings("holdout@v1", label="churnd", split="test")
    assert "no version can pass its gate: the test set has no column `churnd`" in column
    assert "holdout@v1 is not split" in part


def test_a_quiet_apply_logs_what_a_gate_loses_and_that_a_query_fails(store, caplog):
    def logged(quiet=True, **settings):
        caplog.clear()
        store.apply(lineate.Monitor("route@production", **settings), quiet=quiet)
        return [one.getMessage().removeprefix("monitor route@production: ") for one in caplog.records]

    gate = {"test": "holdout@v1", "label": "churned", "expect": "auc > 0.5"}
    logged(gate=lineate.Gate(**gate, approvers="ann"))
    assert logged(gate=lineate.Gate(**gate)) == ["its gate loses its approvers, so a promotion needs no approval"]
    assert logged(quiet=False) == logged(gate=lineate.Gate(**gate)) == []
    assert logged(max_age="90d") == ["its gate is removed, so any version can get the alias"]
    (failure,) = logged(quiet=False, labels="SELECT prediction_id, label FROM absent", expect="auc > 0.5")
    assert "its query fails" in failure and logged() == []


def scored_slices(errors, groups):
    """SliceLine's score of the groups of two columns and of their pairs, with pandas."""
    found = {}
    for keys in ([groups[0]], [groups[1]], groups):
        for names, own in errors.groupby(keys):
            score = 0.95 * (own.mean() / errors.mean() - 1) - 0.05 * (len(errors) / len(own) - 1)
            found |= {" and ".join(names): score} if score > 0 and len(own) >= 30 else {}
    return found


def test_slices_find_where_a_model_is_worst(store, holdout):
    result = store.evaluate(version(store, "sliced"), "holdout", holdout["bad"], label="churned")
    groups = [f"{name} = " + holdout[f"usage__{name}"] for name in ("region", "plan")]
    distances = (holdout["bad"] - holdout["churned"]).abs()
    for error, errors in ((None, distances > 0.5), ("squared", distances**2), ("absolute", distances)):
        found = result.slices(["region", "plan"], error=error).to_pandas()
        assert dict(zip(found["slice"], found["score"], strict=True)) == pytest.approx(scored_slices(errors, groups))
        assert found["slice"][0] == f"region = {churn.ODD_REGION} and plan = plus"
        assert found["score"].is_monotonic_decreasing
    assert "<b>" not in result.slices(["region"])._repr_html_()
    for columns, error, advice in (
        (["size"], None, "no column `size`"),
        ("plan", None, "a list of columns"),
        (["plan"], "log", "`wrong`, `squared` or `absolute`"),
    ):
        with pytest.raises(lineate.InvalidError, match=advice):
            result.slices(columns, error=error)


def test_numbers_are_sliced_in_deciles_and_rows_without_a_label_do_not_count(store, holdout):
    size = np.arange(1.0, 1001)
    labels = holdout.iloc[:, :2].assign(size=size, spent=np.where(size > 990, np.nan, size))
    labels["kind"] = np.where(size % 2, "odd", "even")
    test = store.training_set(labels, "churn", name="spending", mode="event")
    model, awaiting = version(store, "spender"), lineate.aio.AsyncStore(store)

    async def slices(outputs, label):
        result = await awaiting.evaluate(model, test, outputs, label=label)
        return (await result.slices(["size"])).to_arrow().select(["slice", "rows", "error"]).to_pylist()

    outputs = size + np.where((size > 200) & (size <= 300), 2.5, 0) + np.where(size > 900, 1.5, 0)
    assert asyncio.run(slices(outputs, "spent")) == [
        {"slice": "200 < size <= 300", "rows": 100, "error": 6.25},
        {"slice": "size > 900", "rows": 90, "error": 2.25},
    ]
    classes = np.where(size <= 100, "odd", labels["kind"])
    assert asyncio.run(slices(classes, "kind")) == [{"slice": "size <= 100", "rows": 100, "error": 0.5}]
    assert asyncio.run(slices(size, "spent")) == []


def test_the_gate_refuses_a_version_that_fails_in_a_slice(store, holdout):
    churn.monitor(store, "gated@production", churn.GATE)
    good, bad = version(store, "gated"), version(store, "gated", holdout["bad"])
    with pytest.raises(
        lineate.GateError, match=r'store.evaluate\("gated@v1", "holdout@v1", outputs, label="churned"\)'
    ):
        store.promote(good, "production")
    store.evaluate(good, "holdout", holdout["good"], label="churned")
    store.promote(good, "production")
    with pytest.raises(lineate.ConflictError, match=r'store.check\("model:main/gated@v2"\)') as refused:
        store.promote("gated@v2", "production")
    (result,) = pickle.loads(pickle.dumps(refused.value)).report.results
    accuracies = {one.column: one.state for one in result.findings if one.statistic.startswith("accuracy")}
    assert (result.check, result.state, accuracies["(all rows)"]) == ("gate:gated@production", "failed", "passed")
    assert [name for name, state in accuracies.items() if state == "failed"] == [f"region = {churn.ODD_REGION}"]
    assert "<b>north" not in refused.value.report._repr_html_()
    assert store.model("gated@production").name == good.name and not store.check(bad)
    store.promote(bad, "staging")
    store.promote(bad, "production", despite="the north is closed")
    assert store.model("gated@production").name == bad.name
    assert "because: the north is closed" in str(store.document(bad, "annex-iv"))
    assert "infra-4" not in points(store.document(bad, "ml-test-score"))
    store.promote(good, "production")


@pytest.mark.filterwarnings("ignore")
def test_the_aliases_of_mlflow_pass_the_gate(server, store, holdout):
    from mlflow import MlflowClient
    from mlflow.exceptions import MlflowException

    churn.monitor(store, "tracked@champion", churn.GATE)
    for outputs in ("good", "bad"):
        version(store, "tracked", holdout[outputs])
    client = MlflowClient(f"http://{server.address}", f"http://{server.address}")
    client.set_registered_model_alias("tracked", "champion", "1")
    with pytest.raises(MlflowException, match="tracked@v2 does not pass the gate of `champion`.*accuracy") as refused:
        client.set_registered_model_alias("tracked", "champion", "2")
    assert refused.value.error_code != "INTERNAL_ERROR"
    assert client.get_model_version_by_alias("tracked", "champion").version == "1"


@pytest.fixture(scope="module")
def live(store, holdout):
    """A version that has passed everything that the store can check."""
    base = version(store, "churn")
    with store.run("train", code="abc123", parameters={"note": "a | b\n# <script>"}) as run:
        run.inputs(base.node, role="base_model")
        model = store.register_model("churn", datasets=["seen"], metrics={"auc": 0.99})
    store.evaluate(model, "holdout", holdout["good"], label="churned")
    labels = "    labels: SELECT prediction_id, churned AS label FROM outcomes\n    labels_after: 1d\n"
    churn.load_outcomes(store, churn.serve(store, model.name))
    churn.monitor(store, "churn@production", f"{labels}    max_age: 90d\n    expect: [auc >= 0.7]{churn.GATE}")
    store.apply("project: main\nchecks: [{name: positive, fails: SELECT 1 FROM usage WHERE amount < 0}]", quiet=True)
    store.promote(model, "production")
    assert store.check("positive") and store.check("model:churn@production")
    return model


def table_rows(document):
    page = ElementTree.fromstring(document._repr_html_())
    return [[cell.text or "" for cell in row] for row in page.findall(".//tbody/tr")]


def points(document):
    return {test: float(earned) for test, _, earned, *_ in table_rows(document) if earned != "0"}


def test_the_store_alone_scores_at_most_one_and_approvals_add_halves(server, store, live):
    automatic = dict.fromkeys(["data-1", "model-6", "infra-4", *(f"monitor-{one}" for one in (1, 2, 3, 4, 5, 7))], 1)
    document = store.document("churn@production", "ml-test-score")
    assert (document.score, points(document), len(table_rows(document))) == (1, automatic, 28)
    notes = {
        "mlts data-2: each was left out once": "dataset:seen@v1",
        "mlts data-1: looked at": live.node,
        "MLTS model-5: beats the mean": live.node,
        "mlts infra-1: trained twice": live.node,
        "mlts infrastructure-1: trained again": live.node,
        "mlts data-8: there is no such test": live.node,
        "mlts model-3: about another version": "model:churn@v1",
    }
    records = [server.client.json("approve", node, "--note", note)["record"] for note, node in notes.items()]
    document = store.document(live, "ml-test-score")
    assert (document.score, points(document)) == (1.5, automatic | {"data-2": 0.5, "model-5": 0.5, "infra-1": 0.5})
    assert records[0] in str(document) and "each was left out once" in str(document)
    assert all("b3:" in source for _, _, earned, _, source in table_rows(document) if earned != "0")
    assert points(store.document("churn@v1", "ml-test-score")).keys() == {"data-2", "model-3"}


def test_each_statement_of_annex_iv_names_a_record_that_exists(server, store, live, tmp_path):
    document = store.document(live, "annex-iv")
    parts = dict(re.findall(r"^## (\d)\. (.*?)(?=^## |\Z)", str(document), flags=re.M | re.S))
    assert list(parts) == list("123456789") and all("To be written by a person" in part for part in parts.values())
    assert [number for number, part in parts.items() if "| Statement |" in part] == list("12369")
    assert "makes no claim of conformity" in str(document) and document.score is None
    for number, said in (
        ("1", "It follows churn@v1"),
        ("1", "Its training ran with"),
        ("2", "model:main/churn@v1 in the role base_model"),
        ("2", "seen@v1 was made with 4,000 rows"),
        ("2", "did not compute: auc 0.99"),
        ("2", "with churned of main/holdout@v1: accuracy 0.9"),
        ("3", "For the group region = south, accuracy is 0.9"),
        ("6", "gave the alias production to main/churn@v2"),
        ("9", "The outcome of model:churn@production is passed"),
    ):
        assert said in parts[number]
    records = {re.fullmatch(r".* (b3:[0-9a-f]{64})", source)[1] for _, source in table_rows(document)}
    assert all(store.trace(record, depth=0).nodes[0].id == record for record in records)
    assert r"a \| b # \<script>" in parts["2"] and r"\<b>north\</b> \| \*x\*" in parts["3"]
    assert any(churn.ODD_REGION in statement for statement, _ in table_rows(document))
    document.save(tmp_path / "annex.md")
    document.save(tmp_path / "annex.html")
    assert (tmp_path / "annex.md").read_text("utf-8") == str(document)
    assert document._repr_html_() in (tmp_path / "annex.html").read_text("utf-8")
    with pytest.raises(lineate.InvalidError, match="cannot write"):
        document.save(tmp_path / "missing/annex.md")


def test_a_model_without_any_evidence_has_documents_too(store):
    model = store.register_model("bare")
    assert points(store.document(model, "ml-test-score")) == {}
    assert re.findall(r"## (\d).*\n\nThe store has no record", str(store.document(model, "annex-iv")))[-2:] == [
        "3",
        "9",
    ]
    with pytest.raises(lineate.InvalidError, match="annex-iv and ml-test-score"):
        store.document(model, "model-card")
