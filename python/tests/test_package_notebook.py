"""The tutorial runs from its first cell to its last. `UPDATE_EXPECT=1` writes what it shows into the notebook."""

import json
import os
import warnings
import xml.etree.ElementTree as ElementTree
from datetime import UTC, datetime

import notebook
from program import ROOT, binary

import lineate
from lineate import _svg

TUTORIAL = ROOT / "examples/tutorial.ipynb"


def test_the_tutorial_runs_and_shows_pictures(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("LINEATE_BIN", str(binary()))
    found = notebook.run(TUTORIAL)
    shown = [data for cell in found["cells"] for output in cell.get("outputs", []) for data in [output.get("data", {})]]
    pages = ["".join(data["text/html"]) for data in shown if "text/html" in data]
    assert sum("<svg" in page for page in pages) == 1 and any("Training set" in page for page in pages)
    assert any("load l1 of purchases" in page for page in pages)
    texts = ["".join(data.get("text/plain", "")) for data in shown]
    assert any(text.startswith("0.") and float(text) > 0.6 for text in texts), texts
    assert any(text.startswith("verified\n") for text in texts)
    if os.environ.get("UPDATE_EXPECT") == "1":
        TUTORIAL.write_text(json.dumps(found, indent=1, ensure_ascii=False) + "\n")


def test_the_tutorial_runs_twice_in_one_kernel_with_equal_results_and_no_warning(tmp_path, monkeypatch, caplog):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("LINEATE_BIN", str(binary()))
    cells = json.loads(TUTORIAL.read_text())["cells"]
    code = "".join(line for cell in cells if cell["cell_type"] == "code" for line in cell["source"])
    assert not any(way in code for way in ("warnings", "logging", "quiet", "stderr", "%%capture", "yes=True"))

    names, results = {}, []
    with warnings.catch_warnings(record=True) as caught:
        # This also overrides the filters of the tests.
        warnings.simplefilter("always")
        for _ in range(2):
            shown = json.dumps(notebook.run(TUTORIAL, names))
            assert "warning" not in shown.lower()
            with lineate.open("store") as store:
                assert store.dataset("purchases_model").leaks(label="came_back").findings == []
                stored = store.history("purchases").to_arrow()
                lookup = store.get(names["service"], {"customer_id": 7}, at="2024-03-01T00:00:00Z").to_arrow()
            results.append((stored, lookup, names["frame"].to_csv(), names["auc"], names["load"].node))
    assert [str(one.message) for one in caught] == [] and caplog.messages == []
    assert results[0] == results[1] and results[0][0].num_rows == len(names["purchases"])


def test_the_tutorial_gives_the_values_of_a_fresh_store_each_time_if_its_data_ends_now(tmp_path, monkeypatch):
    """The last rows of a later run have happened after the first write, which must not make the view live."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("LINEATE_BIN", str(binary()))
    monkeypatch.setattr("lineate.withdrawals.is_confirmed", lambda _: True)
    fixed_start = json.dumps('pd.Timestamp("2024-01-01", tz="UTC")')[1:-1]
    assert fixed_start in TUTORIAL.read_text()
    recent = tmp_path / "recent.ipynb"
    recent.write_text(TUTORIAL.read_text().replace(fixed_start, "pd.Timestamp.now('UTC') - pd.Timedelta(days=119)"))

    names, values, loads = {}, [], set()
    for _ in range(3):
        began = datetime.now(UTC)
        notebook.run(recent, names)
        assert names["purchases"]["date"].max() >= began
        assert names["seen"].notna().all(axis="columns").mean() > 0.5
        values.append(names["seen"].to_csv())
        loads.add(names["load"].node)
    # The store of the first run is a fresh one.
    assert values == [values[0]] * 3 and len(loads) == 3


def test_a_drawing_holds_names_from_elsewhere_as_text():
    hostile = "\"><script>alert('&')</script>"
    boxes = {str(number): _svg.Box("model", hostile, hostile) for number in range(3)}
    drawing = _svg.draw(boxes, [("0", "1"), ("1", "2"), ("2", "0"), ("0", "2")])
    ElementTree.fromstring(drawing)
    assert "<script" not in drawing


def test_a_drawing_puts_what_was_made_to_the_right():
    boxes = {name: _svg.Box("view", name, "") for name in "abcd"}
    edges = [("a", "b"), ("b", "c"), ("a", "c"), ("b", "d")]
    assert _svg._without_shortcuts(edges) == [("a", "b"), ("b", "c"), ("b", "d")]
    assert _svg._layers(list(boxes), edges) == [["a"], ["b"], ["c", "d"]]
    many = {str(number): _svg.Box("view", "x", "") for number in range(1_000)}
    assert "800 more" in _svg.draw(many, [])


def test_tables_hold_text_from_elsewhere_as_text():
    view = lineate.View("<b>", "e", {"<i>": "int64"}, owner="<script>")
    service = lineate.Service("<b>", [view, "<i>"], request={"<i>": "int64"}, on_demand={"x": "1 <i> 2"})
    model = lineate.Model("<b>", ["<i>"], "<i>", {"<i>": "<i>"}, {"auc": 0.5}, {"<i>": ""}, [])
    for shown in (view, service, model):
        page = shown._repr_html_()
        assert not any(tag in page for tag in ("<script", "<i>", "<b><b>")) and "&lt;i&gt;" in page
