"""Training sets as they are read, and the runs that use them. The heavy tests have the libraries that learn."""

import hashlib
import sys

import numpy as np
import pandas as pd
import pyarrow as pa
import pytest
from program import Lineate

import lineate
from lineate import _wire
from lineate.training_set import _size_and_data

START = pd.Timestamp("2024-01-01", tz="UTC")
ROWS = 300_000
TYPES = {"number": "int64", "maybe": "int64", "share": "float32", "flag": "bool", "place": "vector<float32,2>"}


@pytest.fixture(scope="module")
def made(shared) -> lineate.TrainingSet:
    """More rows than a loader holds at a time. Only one key has features."""
    view = lineate.View("v", lineate.Entity("user", {"k": "int64"}), TYPES)
    shared.apply(view, lineate.Service("s", [view]), quiet=True)
    row = {"event_timestamp": START, "share": 0.5, "flag": True, "place": [1.0, 2.0]}
    shared.push(view, [row | {"k": 0, "number": 7, "maybe": None}, row | {"k": 1, "number": 8, "maybe": 9}])
    times = [START + pd.Timedelta("1h")] * ROWS
    return shared.training_set({"k": np.arange(ROWS) % 2, "row": range(ROWS), "event_timestamp": times}, "s")


@pytest.mark.parametrize(
    ("method", "library"),
    [("to_torch", "torch"), ("to_huggingface", "datasets"), ("to_polars", "polars"), ("to_pandas", "pandas")],
)
def test_a_missing_library_is_named_with_how_to_install_it(made, monkeypatch, method, library):
    monkeypatch.setitem(sys.modules, library, None)
    monkeypatch.delitem(sys.modules, "lineate._torch", raising=False)
    monkeypatch.delattr(lineate, "_torch", raising=False)
    with pytest.raises(lineate.MissingLibraryError, match=f"`{method}` needs .*: pip install {library}$") as raised:
        getattr(made, method)()
    assert isinstance(raised.value, ImportError) and raised.value.name == library


def test_batches_need_little_memory(made):
    before = pa.total_allocated_bytes()
    most, rows = 0, 0
    for batch in made.batches(rows=10_000, columns=["row"]):
        most, rows = max(most, pa.total_allocated_bytes() - before), rows + batch.num_rows
    assert rows == ROWS and most < made.to_arrow().nbytes / 2


@pytest.mark.parametrize(
    "columns",
    [
        *(pytest.param(columns, marks=pytest.mark.long) for columns in (None, ["v__share"], ["row"])),
        ["v__maybe", "weight", "k", "v__share", "price"],
    ],
)
def test_a_large_data_frame_equals_that_of_pyarrow_without_a_copy_in_arrow(shared, made, columns, monkeypatch):
    numbers = np.arange(ROWS)
    labels = {"price": pa.array(numbers / 2, mask=numbers % 7 == 0), "k": numbers % 3, "weight": numbers / 4}
    labels |= {"unknown": pa.nulls(ROWS, pa.float64())}
    labels |= {"row": numbers, "event_timestamp": pd.Series([START + pd.Timedelta("1h")]).repeat(ROWS).array}
    floats = shared.training_set(labels, "s", name="floats")
    expected, read, whole = lineate.Rows.to_pandas(floats, columns=columns), lineate._parquet.read, []
    monkeypatch.setattr("lineate._parquet.read", lambda path, names: whole.extend(names) or read(path, names))
    frame = floats.to_pandas(columns=columns)
    pd.testing.assert_frame_equal(frame, expected, check_exact=True)
    assert not {"price", "weight", "v__share"} & set(whole)
    frame.iloc[0, 0] = 1  # It is not read-only.


@pytest.mark.parametrize("length", [1, 127, 128, 2**20])
def test_downloaded_data_is_not_copied_unless_its_event_has_other_fields(length):
    data = b"\x80" * length
    for others in ({}, {"bytes": 7}, {"dataset": "main/s@v1"}):
        size, found = _size_and_data(_wire.DownloadDatasetEvent(data=data, **others).SerializeToString())
        assert (size, bytes(found), isinstance(found, memoryview)) == (others.get("bytes", 0), data, not others)


@pytest.mark.filterwarnings("ignore:no label found a row")
def test_a_run_records_what_was_used_made_and_measured(opened, tmp_path):
    view = lineate.View("v", lineate.Entity("user", {"k": "int64"}), {"x": "int64"})
    opened.apply(view, lineate.Service("s", [view]), quiet=True)
    labels = pd.DataFrame({"k": [1], "event_timestamp": START})
    opened.training_set(labels, "s", name="old")
    (tmp_path / "model/deep").mkdir(parents=True)
    (tmp_path / "model/deep/weights").write_bytes(b"1")
    with lineate.run("train", parameters={"trees": 2}, code="abc") as run:
        opened.ingest(view, labels.assign(x=1))
        opened.dataset("old")
        assert "old@v1" in str(run._message.inputs), "it is recorded before the next event"
        run.metrics(auc=np.float32(0.5), rows=3)
        first = run.model("m", tmp_path / "model", metrics={"auc": 0.5}, parameters={"depth": 3})
    assert first.datasets == ["main/old@v1"] and first.files == {"deep/weights": hashlib.sha256(b"1").hexdigest()}
    with pytest.raises(ZeroDivisionError), lineate.run("train", parameters={"trees": 3}, code="abd") as failed:
        opened.register_model("m", {"deep/weights": b"2"}, datasets=["old"])
        print(1 / 0)
    shown = Lineate(tmp_path, ("--addr", opened.address)).json("run", "list", "--all")["runs"]
    assert [one["state"] for one in shown] == ["completed", "failed"]
    assert shown[0]["parameters"] == {"depth": "3", "trees": "2"} and shown[0]["metrics"] == {"auc": "0.5", "rows": "3"}
    assert f"numpy=={np.__version__}" in shown[0]["environment"]
    assert "load:main/l1" in str(opened.trace(run, down=True))
    differences = str(opened.diff("model:m@v1", "model:m@v2"))
    assert "trees: 2 -> 3" in differences and "abc -> abd" in differences
    assert failed.node in str(opened.trace("model:m@v2")) and opened.verify()
