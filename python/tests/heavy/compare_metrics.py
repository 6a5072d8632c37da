"""Evaluations and monitors have the metrics of scikit-learn, and slices have the scores of `sliceline`."""

from collections.abc import Iterator
from itertools import pairwise

import numpy as np
import pandas as pd
import pyarrow as pa
import pytest
from sklearn import metrics
from watched import DAY, SEED, START, Watched, watching

ROWS = 6_000
KINDS = ["scores", "tied_scores", "rare_labels", "decisions", "classes", "amounts"]


def predictions(kind: str) -> tuple[np.ndarray, np.ndarray]:
    """Labels and outputs."""
    chance = np.random.default_rng([SEED, KINDS.index(kind)])
    if kind == "amounts":
        labels = chance.lognormal(3, 1, ROWS)
        return labels, labels + chance.normal(2, 10, ROWS)
    if kind == "classes":
        labels = chance.integers(0, 5, ROWS)
        return labels, np.where(chance.random(ROWS) < 0.7, labels, chance.integers(0, 5, ROWS))
    scores = chance.beta(1, 30, ROWS) if kind == "rare_labels" else chance.random(ROWS)
    labels = (chance.random(ROWS) < scores).astype(int)
    # A tenth of the tied scores are exactly the threshold.
    return labels, {"tied_scores": scores.round(1), "decisions": scores.round()}.get(kind, scores)


def of_scikit_learn(kind: str, labels: np.ndarray, outputs: np.ndarray) -> dict[str, float]:
    found = {
        "mae": metrics.mean_absolute_error(labels, outputs),
        "rmse": metrics.root_mean_squared_error(labels, outputs),
        "r2": metrics.r2_score(labels, outputs),
    }
    if kind == "amounts":
        return found
    decided, average, end = (outputs, "macro", "_macro") if kind == "classes" else (outputs >= 0.5, "binary", "")
    shares = metrics.precision_recall_fscore_support(labels, decided, average=average, zero_division=0)
    found |= {name + end: share for name, share in zip(("precision", "recall", "f1"), shares, strict=False)}
    if kind == "classes":
        return found | {"accuracy": metrics.accuracy_score(labels, outputs)}
    return found | {
        "accuracy": metrics.accuracy_score(labels, outputs >= 0.5),
        "auc": metrics.roc_auc_score(labels, outputs),
        "brier": metrics.brier_score_loss(labels, outputs),
        "average_precision": metrics.average_precision_score(labels, outputs),
        "log_loss": metrics.log_loss(labels, outputs),
    }


@pytest.fixture
def server(tmp_path) -> Iterator[Watched]:
    with watching(tmp_path) as server:
        yield server


@pytest.mark.parametrize("kind", KINDS)
def test_an_evaluation_has_the_metrics_of_scikit_learn(server, kind):
    labels, outputs = predictions(kind)
    keys = server.add_view("things", pa.table({"size": np.arange(ROWS)}))
    # Rows without a label do not count.
    has_label = np.arange(ROWS) % 7 > 0
    spine = keys.assign(truth=pd.Series(labels).convert_dtypes().where(has_label))
    server.store.training_set(spine, "things", name="holdout")
    server.store.register_model("judged")
    file = server.client.directory / "outputs.parquet"
    pd.DataFrame({"output": outputs}).to_parquet(file)
    found = server.client.json(
        "model", "evaluate", "judged@v1", "--test", "holdout@v1", "--label", "truth", "--outputs", file
    )
    assert found["metrics"] == pytest.approx(of_scikit_learn(kind, labels[has_label], outputs[has_label]), rel=1e-12)


@pytest.mark.parametrize("kind", KINDS)
def test_late_labels_give_the_metrics_of_scikit_learn(server, kind):
    labels, outputs = predictions(kind)
    days = np.arange(ROWS) % 4
    times = pd.Series(START + pd.to_timedelta(days, "D"))
    keys = server.add_view("things", pa.table({"size": np.arange(ROWS)}), times)
    served = server.store.training_set(keys, "things").to_pandas()
    has_label = np.arange(ROWS) % 7 > 0
    server.add_view("outcomes", pa.table({"prediction": served.index.astype(str), "truth": labels}).filter(has_label))
    # The last window whose labels are complete at the end of the fourth day.
    counted = has_label & (days == 1)
    wanted = of_scikit_learn(kind, labels[counted], outputs[counted])
    query = "SELECT prediction AS prediction_id, truth AS label FROM outcomes"
    expect = [f"{metric} >= 0" for metric in wanted]
    server.serve("judged", "things", served, outputs.astype(float), labels=query, labels_after="2d", expect=expect)
    found = {finding["statistic"]: finding["value"] for finding in server.check("judged", START + 4 * DAY)["findings"]}
    assert {metric: found.get(metric) for metric in wanted} == pytest.approx(wanted, rel=1e-12)
    assert found["share"] == pytest.approx(counted.sum() / (days == 1).sum())


@pytest.mark.parametrize("error", ["wrong", "squared", "absolute"])
def test_slices_are_those_of_sliceline(server, error):
    from sliceline import Slicefinder

    chance = np.random.default_rng(SEED)
    region = chance.choice(["north", "east", "south", "west", "islands"], ROWS, p=[0.4, 0.3, 0.2, 0.08, 0.02])
    plan, age = chance.choice(["free", "basic", "pro"], ROWS), chance.normal(40, 12, ROWS)
    noise = 0.15 + 2 * (region == "islands") + ((plan == "pro") & (age > 50)) + 0.3 * (region == "south")
    labels = chance.integers(0, 2, ROWS)
    outputs = (labels + chance.normal(0, noise)).clip(0, 1)
    keys = server.add_view("people", pa.table({"region": region, "plan": plan, "age": age}))
    holdout = server.store.training_set(keys.assign(truth=labels), "people")
    result = server.store.evaluate(server.store.register_model("judged"), holdout, outputs, label="truth")
    found = result.slices(["region", "plan", "age"], error=error).to_arrow().to_pylist()

    edges = np.quantile(age, np.arange(1, 10) / 10, method="inverted_cdf")
    deciles = [f"age <= {edges[0]}", *(f"{low} < age <= {high}" for low, high in pairwise(edges)), f"age > {edges[-1]}"]
    conditions = ["region = " + region, "plan = " + plan, np.array(deciles)[np.searchsorted(edges, age)]]
    distances = abs(labels - outputs)
    errors = {"wrong": (labels != (outputs >= 0.5)).astype(float), "squared": distances**2, "absolute": distances}
    finder = Slicefinder(alpha=0.95, k=1_000, max_l=2, min_sup=30, verbose=False)
    finder.fit(np.column_stack(conditions).astype(object), errors[error])
    wanted = {
        " and ".join(filter(None, parts)): (one["slice_size"], one["slice_average_error"], one["slice_score"])
        for parts, one in zip(finder.top_slices_, finder.top_slices_statistics_, strict=True)
    }
    assert len(wanted) >= 5
    assert {row["slice"] for row in found} == set(wanted)
    for row in found:
        assert (row["rows"], row["error"], row["score"]) == pytest.approx(wanted[row["slice"]], rel=1e-9), row
    assert found[0]["slice"] == next(iter(wanted))
