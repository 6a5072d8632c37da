"""Stages, renames and deletions with MLflow's own client, and uploads that are cut off."""

import contextlib
import json
import re
import socket
import time
import urllib.error
import urllib.request
from concurrent.futures import ThreadPoolExecutor

import churn
import lineate
import mlflow
import pytest
from mlflow import MlflowClient
from mlflow.exceptions import MlflowException
from mlflow.models import Model
from mlflow.store.artifact.artifact_repository_registry import get_artifact_repository
from program import DEADLINE_S, serving

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore")]

PART_BYTES = 2 * 1024 * 1024


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with serving(tmp_path_factory.mktemp("changes")) as started, lineate.connect(started.address) as store:
        churn.prepare(store)
        yield started


@pytest.fixture
def client(server):
    before = mlflow.get_tracking_uri()
    mlflow.set_tracking_uri(f"http://{server.address}")
    yield MlflowClient()
    mlflow.set_tracking_uri(before)


def register(client, name, *contents):
    """A version for each content, with one file that has it. Returns the last one."""
    for content in contents:
        run = client.create_run("0").info
        client.log_text(run.run_id, content, "model/weights.txt")
        version = client.create_model_version(name, f"{run.artifact_uri}/model", run.run_id)
    return version


def weights(uri):
    with open(f"{mlflow.artifacts.download_artifacts(uri)}/weights.txt") as file:
        return file.read()


def refusal(call, *arguments, **options):
    with pytest.raises(MlflowException) as refused:
        call(*arguments, **options)
    return f"{refused.value.error_code} {refused.value.message}"


@contextlib.contextmanager
def recording(server):
    """A list that gets the ids of the records that were made meanwhile, oldest first."""
    first, ids = server.client.json("cluster", "status")["ledger_entries"], []
    yield ids
    query = f"SELECT id FROM system.lineage_nodes WHERE entry >= {first} AND kind <> 'agent' ORDER BY entry"
    ids += [json.loads(row)["id"] for row in server.client.run("sql", query, "--format", "json").stdout.splitlines()]


def erase(server, *nodes):
    """Erases the texts of those nodes that have any."""
    ran = [server.client.run("erase", node, "--yes") for node in nodes]
    assert any(one.code == 0 for one in ran) and all(one.code == 0 or "principal" in one.stderr for one in ran), ran


def artifact(server, method, path, content=None):
    """The status and the body of an answer about a file."""
    url = f"http://{server.address}/api/2.0/mlflow-artifacts/artifacts/{path}"
    try:
        with urllib.request.urlopen(urllib.request.Request(url, content, method=method)) as answer:
            return answer.status, answer.read()
    except urllib.error.HTTPError as refused:
        return refused.code, refused.read()


def test_versions_move_through_stages(client):
    client.create_registered_model("Staged")
    register(client, "Staged", "one", "two", "three")

    def latest(*stages):
        return {one.current_stage: one.version for one in client.get_latest_versions("Staged", list(stages))}

    assert client.transition_model_version_stage("Staged", "2", "production").current_stage == "Production"
    client.transition_model_version_stage("Staged", "1", "Production")
    assert latest() == {"None": "3", "Production": "2"} and latest("staging") == {}
    assert (weights("models:/Staged/Production"), weights("models:/Staged/latest")) == ("two", "three")
    client.transition_model_version_stage("Staged", "1", "Production", archive_existing_versions=True)
    assert latest("Production", "Archived") == {"Production": "1", "Archived": "2"}
    model = client.get_registered_model("Staged")
    assert (sorted(one.version for one in model.latest_versions), model.aliases) == (["1", "2", "3"], {})
    client.delete_model_version("Staged", "1")
    assert latest("Production") == {}
    assert "not a stage" in refusal(client.transition_model_version_stage, "Staged", "2", "Live")
    assert "not a stage" in refusal(latest, "Live")
    assert "can be archived" in refusal(client.transition_model_version_stage, "Staged", "2", "None", True)


def test_a_stage_passes_the_gate_of_the_alias_with_its_name(server, client):
    with lineate.connect(server.address) as store:
        churn.monitor(store, "gated@production", churn.GATE)
        good = churn.scores(store.dataset("holdout").to_pandas()["usage__amount"])
        for outputs in (good, 1 - good):
            store.evaluate(store.register_model("gated", datasets=["seen"]), "holdout@v1", outputs, label="churned")
        client.transition_model_version_stage("gated", "1", "Production")
        assert store.model("gated@production").name.endswith("gated@v1")
        assert "does not pass the gate" in refusal(
            client.transition_model_version_stage, "gated", "2", "PRODUCTION", True
        )
        client.transition_model_version_stage("gated", "2", "Staging")
        assert [one.version for one in client.get_latest_versions("gated", ["Production"])] == ["1"]
        assert store.model("gated@production").name.endswith("gated@v1")


def test_a_model_that_was_deleted_counts_from_one_again(server, client):
    client.create_registered_model("Again")
    register(client, "Again", "old", "older")
    client.transition_model_version_stage("Again", "1", "Production")
    client.delete_model_version("Again", "2")
    client.delete_registered_model("Again")
    client.create_registered_model("Again")
    first = register(client, "Again", "new")
    assert (first.version, first.current_stage, first.tags) == ("1", "None", {"lineate.model": "again@v3"})
    client.delete_model_version("Again", register(client, "Again", "second").version)
    assert register(client, "Again", "third").version == "3"
    client.set_registered_model_alias("Again", "champion", "1")
    assert weights("models:/Again/1") == weights("models:/Again@champion") == "new"
    assert server.client.json("trace", "model:again@champion")["nodes"][0]["title"] == "model:main/again@v3"
    assert "copy_model_version" in refusal(client.rename_registered_model, "Again", "Other")
    assert weights(f"models:/Other/{client.copy_model_version('models:/Again/1', 'Other').version}") == "new"


def test_an_experiment_is_renamed_and_its_old_name_is_free(client):
    first = client.create_experiment("draft")
    run = client.create_run(first).info.run_id
    client.rename_experiment(first, "final")
    assert client.get_experiment_by_name("draft") is None
    assert client.get_experiment_by_name("final").experiment_id == first
    assert "RESOURCE_ALREADY_EXISTS" in refusal(client.create_experiment, "final")
    second = client.create_experiment("draft")
    assert client.get_experiment_by_name("draft").experiment_id == second != first
    assert "RESOURCE_ALREADY_EXISTS" in refusal(client.rename_experiment, second, "final")
    listed = [(one.name, one.experiment_id) for one in client.search_experiments()]
    assert sorted(one for one in listed if one[1] in (first, second)) == [("draft", second), ("final", first)]
    assert [[one.info.run_id for one in client.search_runs([id])] for id in (first, second)] == [[run], []]
    client.delete_experiment(second)
    assert "restore it first" in refusal(client.rename_experiment, second, "other")


def test_deleted_artifacts_are_hidden_and_versions_keep_them(client):
    client.create_registered_model("Kept")
    run = client.get_run(register(client, "Kept", "kept").run_id).info
    for path in ("a/b/c.txt", "a/d.txt", "ab.txt"):
        client.log_text(run.run_id, path, path)
    files = get_artifact_repository(run.artifact_uri)

    def listed(path=None):
        return [file.path for file in client.list_artifacts(run.run_id, path)]

    files.delete_artifacts("a/d.txt")
    assert listed("a") == ["a/b"]
    for _ in range(2):
        files.delete_artifacts("a")
    assert (listed(), listed("a/b")) == (["ab.txt", "model"], [])
    with pytest.raises(MlflowException):
        mlflow.artifacts.load_text(f"{run.artifact_uri}/a/b/c.txt")
    client.log_text(run.run_id, "again", "a/b/c.txt")
    assert mlflow.artifacts.load_text(f"{run.artifact_uri}/a/b/c.txt") == "again"
    files.delete_artifacts()
    assert (listed(), weights("models:/Kept/1")) == ([], "kept")
    own = get_artifact_repository(client.get_model_version_download_uri("Kept", "1"))
    with pytest.raises(Exception, match="never changes"):
        own.delete_artifacts()


def test_what_has_no_name_gets_one(client):
    run = client.create_run("0")
    name = run.info.run_name
    assert re.fullmatch(r"[a-z]+-[a-z]+-\d+", name) and run.data.tags["mlflow.runName"] == name
    assert run.info.run_id in [one.info.run_id for one in client.search_runs(["0"], f"tags.mlflow.runName = '{name}'")]
    assert client.create_run("0", tags={"mlflow.runName": "mine"}).info.run_name == "mine"
    model = client.create_logged_model("0")
    assert re.fullmatch(r"[a-z]+-[a-z]+-\d+", model.name) and client.get_logged_model(model.model_id).name == model.name


def test_models_of_older_clients_are_listed_in_a_tag(client):
    run = client.create_run("0").info.run_id
    models = [Model(path, run, flavors={"python_function": {"config": {"a": 1}, "env": "e"}}) for path in "ab"]
    for model in models:
        client._record_logged_model(run, model)
    assert json.loads(client.get_run(run).data.tags["mlflow.log-model.history"]) == [m.get_tags_dict() for m in models]


def test_a_deleted_run_takes_no_reports(client):
    experiment = client.create_experiment("closed")
    run = client.create_run(experiment).info.run_id
    reports = (
        lambda: client.log_metric(run, "loss", 1.0),
        lambda: client.log_param(run, "depth", 4),
        lambda: client.set_tag(run, "team", "a"),
        lambda: client.set_terminated(run),
    )
    for delete, restore, id in (
        (client.delete_run, client.restore_run, run),
        (client.delete_experiment, client.restore_experiment, experiment),
    ):
        delete(id)
        for report in reports:
            assert re.match("INVALID_PARAMETER_VALUE.*restore it first", refusal(report))
        restore(id)
    assert client.get_run(run).data.metrics == {}
    for report in reports:
        report()
    assert client.get_run(run).data.metrics == {"loss": 1.0}


def test_searches_take_what_mlflow_takes(client):
    experiment = client.create_experiment("searched")
    # MLflow compares with the text between the outer quotes, as it is.
    runs = [client.create_run(experiment, tags={"a": tag}).info for tag in ("it's", "it''s")]

    def found(query):
        return [one.info.run_id for one in client.search_runs([experiment, "404"], query)]

    assert found('tags.a = "it\'s"') == found(f"attributes.artifact_uri = '{runs[0].artifact_uri}'") == [runs[0].run_id]
    assert found("tags.a = 'it''s' and tags.a != ''") == [runs[1].run_id]
    assert client.search_runs(["404"]) == [] and client.search_logged_models(["404"]) == []


def test_an_upload_that_is_cut_off_and_repeated_is_stored_once(server):
    path = "/api/2.0/mlflow-artifacts/artifacts/0/r/artifacts/large"
    # The first two parts are equal.
    content = bytes(2 * PART_BYTES) + b"a" * PART_BYTES + b"end"

    def records():
        return server.client.json("cluster", "status")["ledger_entries"]

    def send(content, sent):
        host, port = server.address.rsplit(":", 1)
        with socket.create_connection((host, int(port)), DEADLINE_S) as connection:
            head = f"PUT {path} HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\ncontent-length: {len(content)}\r\n\r\n"
            connection.sendall(head.encode() + content[:sent])
            if sent < len(content):
                deadline = time.monotonic() + DEADLINE_S
                while records() < before + 2 and time.monotonic() < deadline:
                    time.sleep(0.02)
                connection.shutdown(socket.SHUT_WR)
            return connection.makefile("rb").read()

    def stored():
        with urllib.request.urlopen(f"http://{server.address}{path}") as answer:
            return answer.read()

    urllib.request.urlopen(urllib.request.Request(f"http://{server.address}{path}", b"small", method="PUT")).close()
    before = records()
    for _ in range(3):
        assert b" 200 " not in send(content, 2 * PART_BYTES + 9)
        assert (records(), stored()) == (before + 2, b"small")
    assert b" 200 " in send(content, len(content))
    assert (records(), stored() == content) == (before + 5, True)
    other = content[:PART_BYTES] + b"b" * PART_BYTES
    assert b" 200 " in send(other, len(other)) and stored() == other


def test_erasing_and_removing_change_no_number_and_no_stage(server, client):
    client.create_registered_model("m")
    register(client, "m", "v1", "v2", "v3")
    server.client.json("remove", "model:m@v3", "--yes")
    with recording(server) as requests:
        client.delete_registered_model("m")
    client.create_registered_model("m")
    register(client, "m", "v4", "v5", "v6", "v7")
    with recording(server) as later:
        client.transition_model_version_stage("m", "1", "Production")
        client.transition_model_version_stage("m", "3", "Production", archive_existing_versions=True)
        client.transition_model_version_stage("m", "4", "Production")
        client.delete_model_version("m", "4")
    client.set_registered_model_alias("m", "champion", "3")

    def check():
        listed = sorted((one.version, one.current_stage) for one in client.search_model_versions("name = 'm'"))
        assert listed == [("1", "Archived"), ("2", "None"), ("3", "Production")]
        loaded = [weights(f"models:/m{which}") for which in ("/Production", "@champion", "/3", "/1")]
        assert loaded == ["v6", "v6", "v6", "v4"]

    check()
    for nodes in (["model:m@v4"], ["model:m@v7", "model:m@v1"], requests + later):
        erase(server, *nodes)
        check()
    server.client.json("remove", "model:m@v2", "--yes")
    check()


def test_versions_that_are_registered_at_once_have_no_gaps(client):
    def create(_):
        return int(client.create_model_version("Parallel", "s3://bucket/model").version)

    for _ in range(3):
        client.create_registered_model("Parallel")
        with ThreadPoolExecutor(12) as pool:
            assert sorted(pool.map(create, range(12))) == list(range(1, 13))
        client.delete_registered_model("Parallel")


def test_a_deletion_keeps_the_versions_that_have_another_name_in_mlflow(server, client):
    client.create_registered_model("Two-Names")
    register(client, "Two-Names", "erased", "kept")
    erase(server, "model:two_names@v1")
    client.delete_registered_model("two_names")
    assert weights("models:/Two-Names/2") == "kept" and client.search_model_versions("name = 'two_names'") == []


def test_erasing_a_deletion_brings_no_file_back(server, client):
    for deleted in ("0/y/ada", "0/y/ada/f"):
        artifact(server, "PUT", "0/y/ada/f", b"first")
        with recording(server) as second:
            artifact(server, "PUT", "0/y/ada/f", b"second")
        with recording(server) as deletion:
            artifact(server, "DELETE", deleted)
        for records in (deletion, second):
            erase(server, *records)
            assert artifact(server, "GET", "0/y/ada/f")[0] == 404
            assert get_artifact_repository("mlflow-artifacts:/0/y").list_artifacts() == []


def test_a_file_outlives_the_erasure_of_the_one_that_it_replaced(server):
    with recording(server) as first:
        artifact(server, "PUT", "0/z/f", bytes(2 * PART_BYTES) + b"one")
    artifact(server, "PUT", "0/z/f", bytes(2 * PART_BYTES) + b"two")
    erase(server, *first)
    assert artifact(server, "GET", "0/z/f") == (200, bytes(2 * PART_BYTES) + b"two")


@pytest.mark.parametrize("part", [0, 1])
def test_a_file_with_an_erased_part_is_refused(server, client, part):
    with recording(server) as records:
        artifact(server, "PUT", f"0/p{part}/f", bytes(PART_BYTES) + b"end")
    erase(server, records[part])
    status, body = artifact(server, "GET", f"0/p{part}/f")
    assert status == 400 and b"was erased" in body
    name = client.create_registered_model(f"Cut{part}").name
    assert "was erased" in refusal(client.create_model_version, name, f"mlflow-artifacts:/0/p{part}")


def test_a_report_does_not_read_the_tags_of_its_experiment(tmp_path):
    with serving(tmp_path, LINEATE_LOG="lineate=debug") as server:
        client = MlflowClient(f"http://{server.address}")
        experiment = client.create_experiment("tagged")
        run = client.create_run(experiment).info.run_id
        client.delete_experiment(experiment)
        client.restore_experiment(experiment)

        def read_for_a_report(step):
            before = server.reports_read()
            client.log_metric(run, "loss", 1.0, step=step)
            return server.reports_read() - before

        few = read_for_a_report(0)
        for number in range(20):
            client.set_experiment_tag(experiment, "number", number)
        assert read_for_a_report(1) == few
