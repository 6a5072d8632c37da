"""A DAG for Airflow 3: loads purchases, waits until their checks pass, trains a model and promotes it.

Workers need the program `lineate`, scikit-learn, pandas, PyArrow and apache-airflow-providers-openlineage:

    lineate apply loyalty.yaml
    export LINEATE_ADDR=localhost:7401 OPENLINEAGE_URL=http://localhost:7401
    airflow dags test loyalty --conf '{"purchases": "/data/purchases.parquet", "labels": "/data/labels.parquet"}'
    lineate trace model:loyalty@production

The provider reports each try of a task as a run. `--run` says that this run made the load, training set or model.
"""

import json
import subprocess
import tempfile
from datetime import timedelta
from typing import Any

from airflow.providers.openlineage.plugins.macros import lineage_run_id
from airflow.sdk import dag, get_current_context, task


def lineate(*words: str) -> Any:
    """Runs a command, and returns its result. Errors go to the log of the task."""
    return json.loads(subprocess.check_output(["lineate", *words, "--format", "json"]))


def this_run() -> str:
    return f"--run={lineage_run_id(get_current_context()['ti'])}"


@task(retries=2, retry_delay=timedelta(seconds=5))
def load(purchases: str) -> None:
    """Can be tried again: a file that the view has is skipped."""
    lineate("ingest", "purchases", purchases, this_run())


@task.sensor(poke_interval=5, exponential_backoff=True, max_wait=600)
def check() -> bool:
    """Waits, for as long as Airflow's `[sensors] default_timeout` allows."""
    return subprocess.run(["lineate", "check", "view:purchases"]).returncode == 0


@task
def training_set(labels: str) -> str:
    made = lineate("dataset", "create", "loyalty", "--service", "loyalty", "--spine", labels, this_run())
    return f"loyalty@v{made['version']}"


@task
def train(dataset: str) -> str:
    import joblib
    import pandas as pd
    from sklearn.ensemble import HistGradientBoostingClassifier

    with tempfile.TemporaryDirectory() as directory:
        rows, file = f"{directory}/rows.parquet", f"{directory}/model.joblib"
        lineate("dataset", "pull", dataset, "--output", rows)
        frame = pd.read_parquet(rows)
        joblib.dump(HistGradientBoostingClassifier().fit(frame.filter(like="purchases__"), frame["came_back"]), file)
        model = lineate("model", "register", "loyalty", "--dataset", dataset, "--artifact", file, this_run())
    return f"loyalty@v{model['version']}"


@task
def promote(model: str) -> None:
    lineate("model", "promote", model, "production")


@dag(params={"purchases": "purchases.parquet", "labels": "labels.parquet"}, max_active_runs=1)
def loyalty() -> None:
    dataset = training_set("{{ params.labels }}")
    load("{{ params.purchases }}") >> check() >> dataset
    promote(train(dataset))


loyalty()
