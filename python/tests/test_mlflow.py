"""MLflow's own client, with a store as its tracking server and registry."""

import urllib.request
import warnings
from concurrent.futures import ThreadPoolExecutor

import mlflow
import pandas as pd
import pytest
import stock
from mlflow import MlflowClient
from mlflow.entities import Metric, ViewType
from mlflow.exceptions import MlflowException
from program import Lineate, serving

with warnings.catch_warnings():
    # It warns of its own types when it is first used.
    warnings.simplefilter("ignore")
    import mlflow.pyfunc

pytestmark = pytest.mark.filterwarnings("ignore")


class Echo(mlflow.pyfunc.PythonModel):
    """A model that returns what it gets."""

    def predict(self, context, model_input, params=None):
        return model_input


@pytest.fixture(scope="module")
def tracked(served):
    """The shared server, as the address of everything that MLflow records."""
    served.client.write("labels.csv", "sku,site,event_timestamp\nsku0,7,2013-06-02T00:00:00Z\n")
    served.client.json("dataset", "create", "sold", "--spine", "labels.csv", "--service", "shelf")
    mlflow.set_tracking_uri(f"http://{served.address}")
    return served


@pytest.fixture(scope="module")
def trained(tracked, tmp_path_factory):
    """A run that made a model, as a training script reports it."""
    labels = pd.DataFrame({"sku": ["sku0"], "sold": [1]})
    report = tmp_path_factory.mktemp("report") / "report.bin"
    # More than one part.
    report.write_bytes(bytes(range(256)) * 10_000)
    mlflow.set_experiment("Stock-Forecast")
    with mlflow.start_run(run_name="first try") as run:
        mlflow.log_params({"trees": 20, "depth": 4})
        mlflow.log_param("seed", 7)
        for step, loss in enumerate((0.9, 0.4, 0.5)):
            mlflow.log_metric("loss", loss, step=step)
        mlflow.set_tag("team", "a")
        mlflow.log_input(mlflow.data.from_pandas(labels, source="/data/x.csv", name="sold@v1"), context="training")
        mlflow.log_artifact(str(report), "reports")
        saved = mlflow.pyfunc.log_model(
            name="model", python_model=Echo(), pip_requirements=["pandas"], registered_model_name="Echo"
        )
    MlflowClient().set_registered_model_alias("Echo", "champion", "1")
    return run.info.run_id, saved


def test_runs_models_and_aliases_are_in_the_lineage(tracked, trained):
    run_id, _ = trained
    store = tracked.client
    run = next(run for run in store.json("run", "list")["runs"] if run["job"] == "stock_forecast")
    assert (run["id"].replace("-", ""), run["state"]) == (run_id, "completed")
    assert run["parameters"] == {"depth": "4", "seed": "7", "trees": "20"}
    assert run["metrics"] == {"loss": "0.5"}
    assert run["inputs"] == [{"node": "dataset:shop/sold@v1", "role": "training"}]
    nodes = store.json("trace", "model:echo@champion")["nodes"]
    assert {"model:shop/echo@v1", "dataset:shop/sold@v1", "load:shop/l1"} <= {node["title"] for node in nodes}
    files = store.json("show", "model:echo")["fields"]["artifact"]
    assert files["bytes"] > 0
    tracked.client.verified()


def test_what_was_logged_comes_back(trained):
    run_id, saved = trained
    client = MlflowClient()
    run = client.get_run(run_id)
    assert (run.info.run_name, run.info.status) == ("first try", "FINISHED")
    assert (run.data.params, run.data.metrics) == ({"trees": "20", "depth": "4", "seed": "7"}, {"loss": 0.5})
    assert run.data.tags["team"] == "a"
    assert client.get_experiment_by_name("Stock-Forecast").experiment_id == run.info.experiment_id
    assert [(point.step, point.value) for point in client.get_metric_history(run_id, "loss")] == [
        (0, 0.9),
        (1, 0.4),
        (2, 0.5),
    ]
    assert [file.path for file in client.list_artifacts(run_id)] == ["reports"]
    report = client.download_artifacts(run_id, "reports/report.bin")
    with open(report, "rb") as file:
        assert file.read() == bytes(range(256)) * 10_000
    rows = pd.DataFrame({"a": [1, 2]})
    for uri in ("models:/Echo@champion", "models:/Echo/1", "models:/Echo/latest", saved.model_uri):
        assert mlflow.pyfunc.load_model(uri).predict(rows).equals(rows), uri


def test_runs_are_searched(trained):
    run_id, _ = trained
    with mlflow.start_run(run_name="second try"):
        mlflow.log_metric("loss", 0.1)
        with mlflow.start_run(nested=True):
            pass

    def found(query: str) -> list[str]:
        runs = mlflow.search_runs(filter_string=query, order_by=["metrics.loss ASC"], output_format="list")
        return [run.info.run_name for run in runs]

    assert found("metrics.loss < 1")[:2] == ["second try", "first try"]
    assert found("params.trees = '20' and tags.team LIKE 'a%'") == ["first try"]
    assert found("dataset.name = 'sold@v1' and datasets.context = 'training'") == ["first try"]
    assert found("attributes.status = 'FAILED'") == []
    assert found(f"attributes.run_id IN ('{run_id}') and tags.none IS NULL") == ["first try"]
    for query in ("metrics.loss ~ 1", "metrics.loss == 0.1", "tags.team ! 'a'"):
        with pytest.raises(MlflowException, match="not understood"):
            found(query)


def test_searches_are_sorted(tracked):
    client = MlflowClient()
    for name in ("sort-a", "sort-c", "sort-b"):
        client.create_experiment(name)
        client.create_registered_model(name)
    query = "name LIKE 'sort-%'"
    for search in (client.search_experiments, client.search_registered_models):
        for order, expected in (("name ASC", "abc"), ("name DESC", "cba")):
            assert [found.name[-1] for found in search(filter_string=query, order_by=[order])] == list(expected)
    assert [found.name[-1] for found in client.search_experiments(filter_string=query)] == list("bca")
    run = client.create_run("0").info.run_id
    for _ in range(3):
        client.create_model_version("sort-a", "s3://bucket/model", run)
    for order, expected in (("version_number ASC", [1, 2, 3]), ("version_number DESC", [3, 2, 1])):
        versions = client.search_model_versions("name='sort-a'", order_by=["name ASC", order])
        assert [int(version.version) for version in versions] == expected


def test_models_are_searched_by_their_metrics(tracked):
    client = MlflowClient()
    experiment = client.create_experiment("measured")
    run, evaluation = (client.create_run(experiment).info.run_id for _ in range(2))
    models = [client.create_logged_model(experiment, name, run).model_id for name in ("good", "bad", "new")]
    for model, auc in zip(models, (0.9, 0.4), strict=False):
        client.log_metric(run, "auc", 0.3, step=1, model_id=model)
        client.log_metric(evaluation, "auc", auc, step=2, model_id=model, dataset_name="test", dataset_digest="7")

    def found(query: str | None = None, **wanted) -> list[str]:
        return [model.name for model in client.search_logged_models([experiment], query, **wanted)]

    assert found("metrics.auc > 0.5") == ["good"]
    assert found("metrics.auc > 0.5", datasets=[{"dataset_name": "train"}]) == []
    assert found(datasets=[{"dataset_name": "test", "dataset_digest": "7"}]) == ["bad", "good"]
    assert found(order_by=[{"field_name": "metrics.auc", "ascending": False}]) == ["good", "bad", "new"]
    with pytest.raises(MlflowException, match="cannot be searched by"):
        found("auc > 0.5")
    metrics = client.get_logged_model(models[0]).metrics
    assert {(metric.value, metric.dataset_name, metric.run_id) for metric in metrics} == {
        (0.3, None, run),
        (0.9, "test", evaluation),
    }


def test_a_version_has_the_files_of_the_model_that_it_names(tracked, trained):
    client, rows = MlflowClient(), pd.DataFrame({"a": [1, 2]})
    client.create_registered_model("Staged")
    client.create_model_version("Staged", f"runs:/{trained[0]}/model", trained[0])
    client.copy_model_version("models:/Staged/1", "Released")
    for name in ("Staged", "Released"):
        assert mlflow.pyfunc.load_model(f"models:/{name}/1").predict(rows).equals(rows), name
        assert tracked.client.json("show", f"model:{name.lower()}")["fields"]["artifact"]["bytes"] > 0
    tracked.client.json("model", "register", "bare", "--dataset", "sold")
    with pytest.raises(MlflowException, match="not registered with MLflow"):
        mlflow.pyfunc.load_model("models:/bare/1")
    with pytest.raises(MlflowException, match="names no version"):
        client.create_model_version("Staged", "models:/Staged@champion", trained[0])


def test_every_version_has_its_files_for_both_clients(tracked, tmp_path):
    store, client = tracked.client, MlflowClient()

    def files(directory):
        return {str(path.relative_to(directory)): path.read_text() for path in directory.rglob("*.txt")}

    def both(name, version):
        ours, theirs = tmp_path / f"{name}{version}", tmp_path / f"mlflow-{name}{version}"
        store.json("model", "pull", f"{name}{version.replace('/', '@v')}", "--output", ours)
        mlflow.artifacts.download_artifacts(f"models:/{name}{version}", dst_path=str(theirs))
        assert files(ours) == files(theirs)
        return files(ours)

    first = {"a.txt": "1", "inner/b c.txt": "2"}
    (tmp_path / "made/inner").mkdir(parents=True)
    for name, text in first.items():
        (tmp_path / "made" / name).write_text(text)
    store.json("model", "register", "native", "--dataset", "sold", "--artifact", tmp_path / "made")
    store.json("model", "promote", "native@v1", "production")
    assert both("native", "@production") == first
    client.copy_model_version("models:/native/1", "copied")
    store.json("remove", "model:native@production", "--yes")
    store.json("remove", "model:native@v1", "--yes")
    assert both("copied", "/1") == first

    run = client.create_run("0").info.run_id
    client.log_artifacts(run, str(tmp_path / "made"), "made")
    client.create_registered_model("logged")
    for source in ("made", "made/a.txt"):
        client.create_model_version("logged", f"runs:/{run}/{source}", run)
    client.log_text(run, "replaced", "made/a.txt")
    assert (both("logged", "/1"), both("logged", "/2")) == (first, {"a.txt": "1"})


def test_a_version_keeps_its_files_when_its_source_is_deleted(tracked):
    client, rows = MlflowClient(), pd.DataFrame({"a": [1, 2]})
    with mlflow.start_run(experiment_id=client.create_experiment("kept")) as run:
        saved = mlflow.pyfunc.log_model(name="m", python_model=Echo(), pip_requirements=["pandas"])
    for name, source in (("Tried", saved.model_uri), ("OfRun", f"runs:/{run.info.run_id}/m")):
        client.create_registered_model(name)
        client.create_model_version(name, source, model_id=saved.model_id)
    client.copy_model_version("models:/Tried/1", "Checked")
    client.copy_model_version("models:/Checked/1", "Live")
    location = client.get_logged_model(saved.model_id).artifact_location
    client.create_logged_model(run.info.experiment_id, "m", run.info.run_id)
    client.delete_logged_model(saved.model_id)
    assert client.get_model_version_download_uri("Tried", "1") == location
    client.delete_model_version("Tried", "1")
    client.delete_registered_model("Checked")
    tracked.client.json("remove", "model:checked@v1", "--yes")
    client.copy_model_version("models:/Live/1", "Later")
    for name in ("OfRun", "Live", "Later"):
        assert client.get_model_version_download_uri(name, "1") == location, name
    assert mlflow.pyfunc.load_model("models:/Live/1").predict(rows).equals(rows)
    assert client.get_model_version("Live", "1").source == "models:/Checked/1"
    for source in ("models:/Tried/1", saved.model_uri):
        with pytest.raises(MlflowException, match="does not exist"):
            client.create_model_version("Live", source)


def test_logged_models_are_searched_by_their_status(tracked):
    client = MlflowClient()
    experiment = client.create_experiment("statuses")
    for status in ("READY", "FAILED", "PENDING"):
        model = client.create_logged_model(experiment, status.lower())
        if status != "PENDING":
            client.finalize_logged_model(model.model_id, status)
    for query, expected in (
        ("status = 'READY'", {"ready"}),
        ("status != 'READY'", {"failed", "pending"}),
        ("status IN ('FAILED', 'PENDING')", {"failed", "pending"}),
        ("status LIKE 'F%'", {"failed"}),
        ("status = 'LOGGED_MODEL_UPLOAD_FAILED'", {"failed"}),
    ):
        assert {model.name for model in client.search_logged_models([experiment], query)} == expected, query


def test_points_of_a_metric_are_ordered_as_in_mlflow(tracked):
    client = MlflowClient()
    run = client.create_run("0").info.run_id
    client.log_batch(run, [Metric("a", 9.0, 5, 1), Metric("a", 10.0, 5, 1), Metric("b", -1.0, 5, 0)])
    client.log_batch(run, [Metric("a", 20.0, 6, 0), Metric("b", -2.0, 5, 0)])
    assert client.get_run(run).data.metrics == {"a": 10.0, "b": -1.0}
    assert [point.value for point in client.get_metric_history(run, "a")] == [9.0, 10.0, 20.0]
    here = next(one for one in tracked.client.json("run", "list", "--all")["runs"] if one["id"].replace("-", "") == run)
    assert {key: float(value) for key, value in here["metrics"].items()} == {"a": 10.0, "b": -1.0}


def test_a_browser_saves_an_artifact_and_does_not_show_it(tracked):
    client = MlflowClient()
    run = client.create_run("0").info.run_id
    client.log_text(run, "<b>x</b>", "notes.html")
    url = f"http://{tracked.address}/api/2.0/mlflow-artifacts/artifacts/0/{run}/artifacts/notes.html"
    with urllib.request.urlopen(url, timeout=60) as answer:
        headers = [answer.headers[name] for name in ("Content-Type", "X-Content-Type-Options", "Content-Disposition")]
        assert (headers, answer.read()) == (["application/octet-stream", "nosniff", "attachment"], b"<b>x</b>")


def test_similar_names_are_different_aliases(tracked):
    client = MlflowClient()
    run = client.create_run("0").info.run_id
    client.create_registered_model("Ranked")
    for number, alias in enumerate(("Best-One", "best_one"), 1):
        client.create_model_version("Ranked", f"s3://bucket/ranked/{number}", run)
        client.set_registered_model_alias("Ranked", alias, str(number))
    for number, alias in enumerate(("Best-One", "best_one"), 1):
        version = client.get_model_version_by_alias("Ranked", alias)
        assert (version.version, version.aliases) == (str(number), [alias])
    assert client.get_registered_model("Ranked").aliases == {"Best-One": "1", "best_one": "2"}
    tracked.client.json("model", "promote", "ranked@v2", "best_one")
    assert client.get_model_version_by_alias("Ranked", "Best-One").version == "2"


def test_similar_names_are_different_models(tracked):
    client = MlflowClient()
    run = client.create_run("0").info.run_id
    for name in ("fraud-model", "fraud_model"):
        client.create_registered_model(name)
        version = client.create_model_version(name, f"s3://bucket/{name}", run)
        client.set_registered_model_alias(name, "champion", version.version)
        client.create_model_version(name, f"s3://bucket/{name}/new", run)
    for name in ("fraud-model", "fraud_model"):
        champion = client.get_model_version_by_alias(name, "champion")
        assert (champion.version, champion.source) == ("1", f"s3://bucket/{name}")
        assert len(client.search_model_versions(f"name='{name}'")) == 2
    assert tracked.client.json("show", "model:fraud_model")["title"] == "model:shop/fraud_model@v2"


@pytest.mark.long
def test_a_report_reads_no_more_than_the_first_ones(tmp_path):
    stock.prepare(Lineate(tmp_path))
    with serving(tmp_path, LINEATE_LOG="lineate=debug") as server:
        client = MlflowClient(f"http://{server.address}")
        experiment = client.create_experiment("long")

        def read_for_reports(run: str) -> int:
            before = server.reports_read()
            for step in range(5):
                client.log_metric(run, "loss", 1 / (step + 1), step=10_000 + step)
            return server.reports_read() - before

        new, old = (client.create_run(experiment).info.run_id for _ in range(2))
        with ThreadPoolExecutor(16) as pool:
            list(pool.map(lambda step: client.log_metric(old, "loss", 1.0, step=step), range(200)))
        for run in (new, old):
            client.log_metric(run, "loss", 1.0, step=200)
        assert 0 < read_for_reports(old) <= 2 * read_for_reports(new)
        client.log_metric(old, "loss", 7.0, step=1)
        runs = server.client.json("run", "list", "--all")["runs"]
    run = next(run for run in runs if run["id"].replace("-", "") == old)
    assert run["metrics"] == {"loss": "0.2"}


def test_registered_models_are_those_of_the_store(tracked, trained):
    tracked.client.json("model", "register", "late", "--dataset", "sold")
    client = MlflowClient()
    assert {"Echo", "late"} <= {model.name for model in client.search_registered_models()}
    assert [version.version for version in client.search_model_versions("name='late'")] == ["1"]
    client.set_model_version_tag("Echo", "1", "checked", "yes")
    assert client.get_model_version("Echo", "1").tags == {"checked": "yes"}
    assert client.get_model_version_by_alias("Echo", "champion").run_id == trained[0]


def test_a_run_has_one_name(tracked):
    client = MlflowClient()
    run = client.create_run("0", run_name="draft").info.run_id
    assert client.get_run(run).data.tags["mlflow.runName"] == "draft"
    client.set_tag(run, "mlflow.runName", "final")
    assert client.get_run(run).info.run_name == "final"
    client.update_run(run, name="published")
    for query in ("tags.mlflow.runName = 'published'", "attributes.`Run Name` = 'published'"):
        assert [found.info.run_id for found in client.search_runs(["0"], query)] == [run], query


def test_what_is_deleted_is_hidden_and_stays_in_the_lineage(tracked):
    client = MlflowClient()
    experiment = client.create_experiment("Old-Forecast", tags={"team": "a"})
    with mlflow.start_run(experiment_id=experiment, run_name="old") as run:
        mlflow.set_tags({"kept": "1", "gone": "2"})
        mlflow.delete_tag("gone")
        mlflow.pyfunc.log_model(name="m", python_model=Echo(), pip_requirements=["pandas"], registered_model_name="Old")

    def found(view: int) -> list[str]:
        return [run.info.run_name for run in client.search_runs([experiment], run_view_type=view)]

    assert "gone" not in client.get_run(run.info.run_id).data.tags and found(ViewType.ACTIVE_ONLY) == ["old"]
    client.delete_run(run.info.run_id)
    assert (found(ViewType.ACTIVE_ONLY), found(ViewType.DELETED_ONLY), found(ViewType.ALL)) == ([], ["old"], ["old"])
    client.restore_run(run.info.run_id)
    client.delete_experiment(experiment)
    assert client.get_run(run.info.run_id).info.lifecycle_stage == "deleted"
    assert "Old-Forecast" not in [one.name for one in client.search_experiments()]
    client.restore_experiment(experiment)
    client.set_experiment_tag(experiment, "team", "b")
    assert client.get_experiment(experiment).tags["team"] == "b" and found(ViewType.ACTIVE_ONLY) == ["old"]

    client.set_registered_model_tag("Old", "team", "a")
    client.update_registered_model("Old", "the first one")
    client.set_model_version_tag("Old", "1", "checked", "yes")
    client.delete_model_version_tag("Old", "1", "checked")
    client.update_model_version("Old", "1", "of March")
    assert (client.get_registered_model("Old").tags, client.get_registered_model("Old").description) == (
        {"team": "a"},
        "the first one",
    )
    version = client.get_model_version("Old", "1")
    assert (version.tags, version.description) == ({}, "of March")
    client.delete_registered_model("Old")
    assert client.search_model_versions("name='Old'") == []
    with pytest.raises(MlflowException, match="Old"):
        client.get_registered_model("Old")
    assert client.create_registered_model("Old").tags == {}
    assert tracked.client.json("trace", "model:old@v1")["nodes"][0]["title"] == "model:shop/old@v1"


def test_refusals_have_the_codes_that_clients_expect(trained):
    client = MlflowClient()
    assert client.get_experiment_by_name("nothing") is None
    for request, code in (
        (lambda: client.create_experiment("Stock-Forecast"), "RESOURCE_ALREADY_EXISTS"),
        (lambda: client.create_registered_model("Echo"), "RESOURCE_ALREADY_EXISTS"),
        (lambda: client.get_run("0" * 32), "RESOURCE_DOES_NOT_EXIST"),
        (lambda: client.get_registered_model("nothing"), "RESOURCE_DOES_NOT_EXIST"),
        (lambda: client.log_param(trained[0], "trees", "21"), "INVALID_PARAMETER_VALUE"),
        (lambda: client.delete_tag(trained[0], "nothing"), "RESOURCE_DOES_NOT_EXIST"),
        (lambda: client.delete_registered_model_alias("Echo", "champion"), "ENDPOINT_NOT_FOUND"),
    ):
        with pytest.raises(MlflowException) as refusal:
            request()
        assert refusal.value.error_code == code
