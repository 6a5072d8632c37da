"""The project that MLflow's client writes to: in a new store, and in one with several."""

import contextlib
from concurrent.futures import ThreadPoolExecutor

import mlflow
import pytest
from mlflow import MlflowClient
from mlflow.entities import ViewType
from mlflow.exceptions import MlflowException
from mlflow.tracking.request_header import registry
from mlflow.tracking.request_header.abstract_request_header_provider import RequestHeaderProvider
from program import serving

pytestmark = pytest.mark.filterwarnings("ignore")

DEFINITIONS = """
project: {}
entities: [{{name: customer, keys: [{{name: id, type: int64}}]}}]
views: [{{name: sales, entity: customer, event_time: at, features: [{{name: x, type: float64}}]}}]
"""


@pytest.fixture
def server(tmp_path):
    before = mlflow.get_tracking_uri()
    with serving(tmp_path) as started:
        mlflow.set_tracking_uri(f"http://{started.address}")
        yield started
    mlflow.set_tracking_uri(before)


def apply(server, project):
    """Defines a project, and returns what the command printed."""
    ran = server.client.run("apply", server.client.write(f"{project}.yaml", DEFINITIONS.format(project)))
    assert "applied" in ran.stdout and "meantime" not in ran.stdout, ran
    return ran.stdout


def title(server, node):
    return server.client.json("trace", node)["nodes"][0]["title"]


@contextlib.contextmanager
def calling(token, project=None):
    """A client with a token, and with a plug-in that names a project."""

    class Project(RequestHeaderProvider):
        def in_context(self):
            return project is not None

        def request_headers(self):
            return {"lineate-project": project}

    providers = registry._request_header_provider_registry
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("MLFLOW_TRACKING_TOKEN", token)
        patch.setattr(providers, "_registry", [*providers, Project()])
        yield MlflowClient()


def train(client, content):
    """Makes an experiment, a run, a file and a model, whose names are the same in every project."""
    run = client.create_run(client.create_experiment("fraud")).info
    client.log_metric(run.run_id, "auc", 0.5)
    client.log_text(run.run_id, content, "model/weights.txt")
    client.create_registered_model("fraud")
    client.create_model_version("fraud", f"{run.artifact_uri}/model", run.run_id)
    return run


def seen(client):
    runs = client.search_runs([client.get_experiment_by_name("fraud").experiment_id])
    with open(f"{mlflow.artifacts.download_artifacts('models:/fraud/1')}/weights.txt") as file:
        return [run.info.run_id for run in runs], file.read()


def test_a_new_store_is_empty_and_takes_runs(server):
    client = MlflowClient()
    assert [one.name for one in client.search_experiments()] == ["Default"] and client.search_runs(["0"]) == []
    assert client.search_registered_models() == [] and client.search_model_versions() == []
    with ThreadPoolExecutor(4) as pool:
        runs = {run.info.run_id for run in pool.map(client.create_run, "0000")}
    assert "`shop` becomes the default project" in apply(server, "shop")
    assert title(server, "view:sales") == "view:shop/sales@v1"
    assert {run.info.run_id for run in client.search_runs(["0"])} == runs
    client.set_terminated(runs.pop())
    train(client, "weights")
    assert "default project" not in apply(server, "ads") and title(server, "model:fraud") == "model:shop/fraud@v1"
    server.client.verified()


def test_the_models_of_a_new_store_keep_their_names(server):
    client = MlflowClient()
    run = train(client, "weights")
    assert "`lineate default-project shop`" in apply(server, "shop")
    assert title(server, "model:fraud") == "model:default/fraud@v1"
    assert seen(client) == ([run.run_id], "weights")


def test_only_a_writer_makes_the_first_project(server):
    admin = server.client.json("access", "grant", "admin", "--role", "operate")["token"]
    reader = server.client.json("--token", admin, "access", "grant", "ann", "--role", "read")["token"]
    with calling(reader) as client:
        assert client.search_registered_models() == []
        with pytest.raises(MlflowException, match="needs the role `write`"):
            client.create_experiment("fraud")
    with calling(admin) as client:
        assert client.get_experiment(client.create_experiment("fraud")).name == "fraud"


def test_each_project_has_its_own_experiments_files_and_models(server):
    for project in ("shop", "ads"):
        apply(server, project)
    admin = server.client.json("access", "grant", "admin", "--role", "operate")["token"]
    writer = grant(server, admin, "ann", "write", "ads")
    with calling(admin) as client:
        shop = train(client, "of shop")
    with calling(writer) as client:
        ads = train(client, "of ads")
        # The same path in another project is another file.
        path = mlflow.store.artifact.artifact_repository_registry.get_artifact_repository(shop.artifact_uri)
        assert path.list_artifacts() == []
        path.log_artifact(server.client.write("weights.txt", "replaced"), "model")
        path.delete_artifacts()
    for token, project in ((writer, None), (writer, "ads"), (admin, "ads")):
        with calling(token, project) as client:
            assert seen(client) == ([ads.run_id], "of ads")
    for project in (None, "shop"):
        with calling(admin, project) as client:
            assert seen(client) == ([shop.run_id], "of shop")
            assert mlflow.artifacts.load_text(f"{shop.artifact_uri}/model/weights.txt") == "of shop"
    for token, project, why in ((writer, "shop", "needs the role"), (admin, "nothing", "no project")):
        with calling(token, project) as client, pytest.raises(MlflowException, match=why):
            client.create_experiment("other")
    with calling(admin, "ads") as client:
        experiment = client.create_experiment("only of ads")
    server.client.json("--token", admin, "default-project", "ads")
    with calling(admin) as client:
        assert client.get_experiment(experiment).name == "only of ads"


def grant(server, admin, name, role, project):
    return server.client.json("--token", admin, "access", "grant", name, "--role", role, "--project", project)["token"]


def test_deletions_of_the_former_default_project_stay_there(server):
    for project in ("shop", "ads"):
        apply(server, project)
    with calling("", "ads") as client:
        ads = train(client, "of ads")
        client.set_registered_model_alias("fraud", "champion", "1")
    with calling("") as client:
        shop = train(client, "of shop")
        client.set_model_version_tag("fraud", "1", "of", "shop")
        client.delete_registered_model("fraud")
        client.delete_experiment(shop.experiment_id)
    server.client.json("default-project", "ads")
    with calling("") as client:
        assert seen(client) == ([ads.run_id], "of ads")
        champion = client.get_model_version_by_alias("fraud", "champion")
        assert (champion.version, champion.tags) == ("1", {})
        assert sorted(one.name for one in client.search_experiments(ViewType.ALL)) == ["Default", "fraud"]
        client.log_metric(ads.run_id, "auc", 0.6)
        client.create_run(ads.experiment_id)
    with calling("", "shop") as client:
        assert client.search_registered_models() == []
        assert client.get_experiment(shop.experiment_id).lifecycle_stage == "deleted"


def test_a_name_in_a_project_that_the_caller_cannot_read_is_free(server):
    MlflowClient().create_registered_model("fraud", description="of default")
    apply(server, "shop")
    admin = server.client.json("access", "grant", "admin", "--role", "operate")["token"]
    with calling(grant(server, admin, "ann", "write", "shop")) as client:
        assert not client.create_registered_model("fraud").description


@pytest.mark.parametrize("is_chosen", [False, True])
def test_only_an_operator_changes_the_default_project(server, is_chosen):
    MlflowClient().create_experiment("early")
    admin = server.client.json("access", "grant", "admin", "--role", "operate")["token"]
    file = server.client.write("shop.yaml", DEFINITIONS.format("shop"))

    def default():
        return server.client.json("--token", admin, "show")["default_project"]

    writer = grant(server, admin, "ann", "write", "shop")
    assert "needs the role `operate`" in server.client.run("--token", writer, "apply", file).stdout
    assert "nothing to change" in server.client.run("--token", writer, "apply", file).stdout
    # A server that is killed between the two commands of an operator's request leaves the same state.
    server.client.json("--token", admin, "apply", file, "--plan")
    assert default() == "default"
    if is_chosen:
        server.client.json("--token", admin, "default-project", "default")
    printed = server.client.run("--token", admin, "apply", file).stdout
    assert default() == ("default" if is_chosen else "shop")
    assert ("nothing to change" if is_chosen else "`shop` becomes the default project") in printed
    assert "nothing to change" in server.client.run("--token", admin, "apply", file).stdout


def test_a_default_project_that_was_chosen_stays(server):
    MlflowClient().create_experiment("early")
    server.client.json("default-project", "default")
    assert "stays `default`" in apply(server, "shop") and server.client.json("show")["default_project"] == "default"
