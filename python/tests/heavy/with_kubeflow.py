"""The local runner of Kubeflow Pipelines runs `examples/tools/kubeflow_pipeline.py`, and its compiler takes it."""

import pytest
import yaml
from environments import environment
from loyalty import EXAMPLES, LABELS, PURCHASES, served_shop

PIPELINE = EXAMPLES / "kubeflow_pipeline.py"
GATE = """
project: main
monitors: [{model: loyalty@production, gate: {test: holdout@v1, label: came_back, expect: [auc >= 0.6]}}]
"""

shop = pytest.fixture(served_shop, name="shop")


@pytest.fixture(scope="module")
def kubeflow():
    return environment("pipelines")


def test_a_good_model_is_promoted_and_a_bad_one_stops_at_the_gate(kubeflow, shop):
    is_test = LABELS["event_timestamp"] == LABELS["event_timestamp"].max()
    shop.store.ingest("purchases", PURCHASES)
    shop.store.training_set(LABELS[is_test], "loyalty", name="holdout")
    shop.store.apply(GATE, quiet=True)

    def run(labels):
        file = shop.file("labels.parquet", labels)
        kubeflow.run("python", PIPELINE, shop.address, file, cwd=shop.directory, **shop.variables(kubeflow))

    run(LABELS[~is_test])
    model = shop.store.model("loyalty@production")
    assert (model.name, model.datasets) == ("main/loyalty@v1", ["main/loyalty@v1"])
    assert model.parameters["kubeflow_run"].isdigit()
    assert len(shop.store.dataset("loyalty@v1").to_arrow()) == (~is_test).sum()
    assert shop.made_from("model:loyalty@production", "load") == ["load:main/l1"]

    with pytest.raises(AssertionError, match="GateError"):
        run(LABELS[~is_test].assign(came_back=~LABELS["came_back"]))
    assert shop.store.model("loyalty@v2").datasets == ["main/loyalty@v2"]
    assert shop.store.model("loyalty@production").name == "main/loyalty@v1"


def test_the_pipeline_compiles(kubeflow, tmp_path):
    compiled = tmp_path / "pipeline.yaml"
    words = ["dsl", "compile", "--py", PIPELINE, "--output", compiled]
    kubeflow.run("kfp", *words, HOME=str(tmp_path), PYTHONDONTWRITEBYTECODE="1")
    tasks = yaml.safe_load(compiled.read_text())["root"]["dag"]["tasks"]
    after = {name: task.get("dependentTasks", []) for name, task in tasks.items()}
    assert after == {"importer": [], "training-set": ["importer"], "train": ["training-set"], "promote": ["train"]}
    assert not tasks["training-set"]["cachingOptions"] and not tasks["promote"]["cachingOptions"]
