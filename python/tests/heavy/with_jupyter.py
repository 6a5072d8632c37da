"""The tutorial runs in a real kernel. The gate runs its cells without one."""

import json
import shutil

from customers import home
from environments import ROOT, environment
from program import Lineate, binary


def shown(notebook):
    """For each cell, in which forms its result is shown."""
    cells = (cell for cell in json.loads(notebook.read_text())["cells"] if cell["cell_type"] == "code")
    return [
        {kind: "".join(text) for one in cell["outputs"] for kind, text in one.get("data", {}).items()} for cell in cells
    ]


def test_the_tutorial_runs_in_a_kernel(tmp_path):
    tutorial = ROOT / "examples/tutorial.ipynb"
    shutil.copy(tutorial, tmp_path)
    variables = {"LINEATE_BIN": str(binary()), **home(tmp_path / "home")}
    environment("jupyter").run("jupyter-execute", "--inplace", tutorial.name, cwd=tmp_path, **variables)
    ran = json.loads((tmp_path / tutorial.name).read_text())
    cells = [cell for cell in ran["cells"] if cell["cell_type"] == "code"]
    assert all("shell.execute_reply" in cell["metadata"]["execution"] for cell in cells)
    assert [one["text"] for cell in cells for one in cell["outputs"] if one.get("name") == "stderr"] == []
    results = shown(tmp_path / tutorial.name)
    assert [set(one) for one in results] == [set(one) for one in shown(tutorial)]
    assert sum("<svg" in one.get("text/html", "") for one in results) == 1
    assert any(one.get("text/plain", "").startswith("verified\n") for one in results)
    assert [model["name"] for model in Lineate(tmp_path).json("model", "list")["models"]] == ["loyalty"]
