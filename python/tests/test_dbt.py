"""dbt reports to a server with its wrapper for OpenLineage, as it is. It needs an earlier protobuf, so its packages are apart."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from program import DEADLINE_S, environment

pytestmark = pytest.mark.long

PACKAGES = Path(sys.prefix, "dbt")
PROJECT = {
    "dbt_project.yml": "name: sums\nversion: '1.0'\nprofile: sums\n",
    "profiles.yml": "sums: {target: dev, outputs: {dev: {type: duckdb, path: sums.duckdb}}}\n",
    "models/orders.sql": "SELECT range AS id, range / 2 AS amount FROM range(10)\n",
    "models/totals.sql": "SELECT sum(amount) AS total FROM {{ ref('orders') }}\n",
}


def test_dbt_reports_its_models_and_what_they_read(served, tmp_path):
    if not PACKAGES.exists():
        pytest.skip("skip[no-dbt]: its packages are not in the environment of the tests")
    for name, text in PROJECT.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(text)
    programs = PACKAGES / "bin"
    variables = environment(
        OPENLINEAGE_URL=f"http://{served.address}",
        OPENLINEAGE_NAMESPACE="shop",
        PATH=os.pathsep.join([str(programs), os.environ["PATH"]]),
        PYTHONPATH=os.pathsep.join([str(PACKAGES), str(Path(__file__).parent / "absent")]),
    )
    for number in (1, 2):
        command = [programs / "dbt-ol", "run", "--profiles-dir", "."]
        ended = subprocess.run(
            command, cwd=tmp_path, env=variables, capture_output=True, timeout=DEADLINE_S, check=False
        )
        assert ended.returncode == 0, ended.stdout.decode() + ended.stderr.decode()
        runs = {run["job"]: run for run in served.client.json("run", "list")["runs"]}
        totals = runs["sums_main_sums_totals"]
        assert (totals["state"], totals["parent"]) == ("completed", f"run:shop/dbt_run_sums@v{number}")
        made_from = served.client.json("trace", totals["last_event"])["nodes"]
        # Not the one before, although dbt reports the start of all models before the end of any.
        models = {f"run:shop/sums_main_sums_{model}@v{number}" for model in ("orders", "totals")}
        assert {node["title"] for node in made_from if node["kind"] == "run"} == models
