"""Weights & Biases, offline, and TensorBoard. What they wrote is read with their own code."""

import json

import customers
import pytest
from environments import environment

READ_EVENTS = """
import json, sys
from tensorboard.backend.event_processing.event_accumulator import EventAccumulator

print(json.dumps([[one.step, one.value] for one in EventAccumulator(sys.argv[1]).Reload().Scalars("loss")]))
"""


@pytest.fixture(scope="module")
def trained(tmp_path_factory):
    directory = tmp_path_factory.mktemp("trackers")
    with customers.served(directory) as (server, store):

        def python(*arguments):
            variables = {"LINEATE_ADDR": server.address, **customers.home(directory / "home")}
            return environment("torch").run("python", *arguments, cwd=directory, **variables)

        python(customers.EXAMPLES / "wandb_tensorboard.py")
        yield server, store.model("churn"), python


def test_the_runs_name_each_other(trained):
    server, model, python = trained
    theirs = json.loads(python("-m", "wandb", "leet", "summary", "wandb"))
    (ours,) = server.client.json("run", "list")["runs"]
    assert ours["parameters"] == model.parameters == {"wandb_id": theirs["run_id"], "wandb_project": theirs["project"]}
    assert theirs["config"] == {"lineate_run": "run:main/train@v1", "lineate_run_id": ours["id"]}
    assert theirs["summary"]["lineate_model"] == model.node


def test_tensorboard_reads_the_events_of_a_pulled_model(trained):
    server, model, python = trained
    server.client.json("model", "pull", "churn", "--output", "pulled")
    steps, losses = zip(*json.loads(python("-c", READ_EVENTS, "pulled/logs")), strict=True)
    assert steps == tuple(range(20)) and losses[-1] == model.metrics["loss"] < losses[0]
