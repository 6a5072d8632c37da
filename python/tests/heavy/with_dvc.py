"""DVC runs `examples/tools/dvc.yaml`. CML is not run: the report that it would post is read by a parser of Markdown."""

import shutil

import pandas as pd
import pytest
from environments import environment
from loyalty import EXAMPLES, FEW, LABELS, PURCHASES, served_shop
from markdown_it import MarkdownIt

shop = pytest.fixture(served_shop, name="shop")


@pytest.fixture
def repro(shop):
    """Runs `dvc repro` on purchases, in a project with the example."""
    dvc, project = environment("pipelines"), shop.directory
    for name in ("dvc.yaml", "dvc_train.py", "loyalty.yaml"):
        shutil.copy(EXAMPLES / name, project)
    shop.file("labels.parquet", LABELS)
    own = {f"DVC_{kind}_DIR": str(project / "dvc_home") for kind in ("SITE_CACHE", "GLOBAL_CONFIG", "SYSTEM_CONFIG")}
    # In CI, DVC does not ask for its newest release.
    variables = shop.variables(dvc, CI="true", **own)
    dvc.run("dvc", "init", "--no-scm", cwd=project, **variables)

    def run(purchases):
        purchases.to_csv(project / "purchases.csv", index=False)
        return dvc.run("dvc", "repro", cwd=project, **variables)

    return run


def came_of(shop, file):
    nodes = shop.client.json("trace", "--file", file)["nodes"]
    return sorted(node["title"] for node in nodes if node["kind"] in ("load", "dataset", "model"))


def report(shop):
    """The report as a forge shows it, on one line."""
    return MarkdownIt("commonmark").enable("table").render((shop.directory / "report.md").read_text()).replace("\n", "")


def test_the_file_of_a_stage_leads_to_the_models_that_came_of_it(shop, repro):
    first = PURCHASES[PURCHASES["date"] < pd.Timestamp("2024-05-01", tz="UTC")]
    repro(first)
    assert came_of(shop, "purchases.parquet") == ["dataset:main/loyalty@v1", "load:main/l1", "model:main/loyalty@v1"]
    assert came_of(shop, "labels.parquet") == ["dataset:main/loyalty@v1", "model:main/loyalty@v1"]
    assert came_of(shop, "model.joblib") == came_of(shop, "purchases.parquet"), "it leads to what the model came of"
    assert "<td>✅ passed</td><td>main</td><td>enough_customers</td>" in report(shop)

    assert "Stage 'train' didn't change" in repro(first)
    assert shop.store.model("loyalty").name == "main/loyalty@v1"

    repro(PURCHASES)
    assert came_of(shop, "purchases.parquet") == ["dataset:main/loyalty@v2", "load:main/l2", "model:main/loyalty@v2"]


def test_a_failing_check_stops_the_stages_and_leaves_its_report(shop, repro):
    with pytest.raises(AssertionError, match="failed to reproduce 'check'"):
        repro(PURCHASES[FEW])
    assert not shop.store.models()
    shown = report(shop)
    assert shown.startswith("<h1>Checks: 1 failed</h1><table>")
    assert "<td>❌ failed</td><td>main</td><td>enough_customers</td><td>its query returns 1 row</td>" in shown
    assert "<pre><code>SELECT 1 FROM purchases__history HAVING count(DISTINCT customer_id) &lt; 300" in shown
    # CML uploads the local files that a report shows or links to.
    assert "<img" not in shown and "<a " not in shown
