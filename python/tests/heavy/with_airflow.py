"""Airflow runs `examples/tools/airflow_dag.py`, and its OpenLineage provider reports to the server."""

import json
import shlex
import shutil

import pytest
from environments import environment
from loyalty import EXAMPLES, FEW, LABELS, PURCHASES, served_shop
from program import binary

TASKS = ("load", "check", "training_set", "train", "promote")
COMPLETED = {"loyalty": ["completed"]} | {f"loyalty_{task}": ["completed"] for task in TASKS}

shop = pytest.fixture(served_shop, name="shop")


@pytest.fixture(scope="module")
def home(tmp_path_factory):
    """The directory of Airflow, with the DAG."""
    home = tmp_path_factory.mktemp("airflow")
    (home / "dags").mkdir()
    shutil.copy(EXAMPLES / "airflow_dag.py", home / "dags")
    return home


@pytest.fixture
def run_dag(home, shop):
    airflow = environment("airflow")
    variables = shop.variables(
        airflow, AIRFLOW_HOME=str(home), AIRFLOW__CORE__LOAD_EXAMPLES="false", OPENLINEAGE_URL=f"http://{shop.address}"
    )
    if not (home / "airflow.db").exists():
        airflow.run("airflow", "db", "migrate", **variables)

    def run(purchases, patience_s=120):
        files = {"purchases": shop.file("purchases.parquet", purchases), "labels": shop.file("labels.parquet", LABELS)}
        words = ["dags", "test", "loyalty", "--conf", json.dumps(files)]
        airflow.run("airflow", *words, **variables, AIRFLOW__SENSORS__DEFAULT_TIMEOUT=str(patience_s))

    return run


def after_the_first(shop, command, script):
    """Runs a line of the shell when the tasks have run a command of the program for the first time."""
    program, seen = shop.directory / "bin" / "lineate", shlex.quote(str(shop.directory / "seen"))
    program.unlink()
    program.write_text(f"""#!/bin/sh
real={shlex.quote(str(binary()))}
"$real" "$@"; code=$?
if [ "$1" = {command} ] && [ ! -e {seen} ]; then touch {seen}; {script}; fi
exit $code
""")
    program.chmod(0o755)


def states(shop):
    """The states of the runs of each job, oldest first."""
    found = {}
    for run in sorted(shop.client.json("run", "list", "--all")["runs"], key=lambda run: run["version"]):
        found.setdefault(run["job"], []).append(run["state"])
    return found


def test_the_model_leads_to_the_tasks_and_a_retried_task_loads_once(shop, run_dag):
    after_the_first(shop, "ingest", "exit 1")
    run_dag(PURCHASES)

    assert states(shop) == COMPLETED | {"loyalty_load": ["failed", "completed"]}
    assert shop.made_from("model:loyalty@production", "load") == ["load:main/l1"]
    assert shop.loaded_rows() == len(PURCHASES)
    # The first try made the load, though it failed afterwards.
    tasks = [f"run:main/loyalty_{task}@v1" for task in ("load", "train", "training_set")]
    assert shop.made_from("model:loyalty@production", "run") == tasks
    runs = shop.client.json("run", "list", "--all")["runs"]
    assert {run["parent"] for run in runs if run["job"] != "loyalty"} == {"run:main/loyalty@v1"}
    assert all(run["environment"].startswith("Airflow 3.") for run in runs)


def test_training_waits_until_the_check_passes(shop, run_dag):
    late = shop.file("late.parquet", PURCHASES[~FEW])
    after_the_first(shop, "check", f'[ $code = 1 ] && "$real" ingest purchases {shlex.quote(late)}')
    run_dag(PURCHASES[FEW])

    assert states(shop) == COMPLETED
    files = [node.note for node in shop.store.trace("model:loyalty@production").nodes if node.kind == "source"]
    assert late in files


def test_no_model_is_trained_or_promoted_while_the_check_fails(shop, run_dag):
    with pytest.raises(AssertionError, match="Sensor has timed out"):
        run_dag(PURCHASES[FEW], patience_s=1)

    assert states(shop) == {"loyalty": ["failed"], "loyalty_load": ["completed"], "loyalty_check": ["failed"]}
    assert not shop.store.models()
