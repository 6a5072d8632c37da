"""Training sets in the libraries that learn from them, and the examples. What is not installed is skipped."""

import hashlib
import importlib.util
import pickle
import subprocess
import sys

import numpy as np
import pandas as pd
import pyarrow as pa
import pytest
from program import ROOT, Lineate, binary, environment

import lineate
from lineate import _wire
from lineate.training_set import _size_and_data

START = pd.Timestamp("2024-01-01", tz="UTC")
ROWS = 300_000
TYPES = {"number": "int64", "maybe": "int64", "share": "float32", "flag": "bool", "place": "vector<float32,2>"}


def needs(*libraries: str) -> None:
    missing = [library for library in libraries if not importlib.util.find_spec(library)]
    if missing:
        pytest.skip(f"skip[no-training-library]: {', '.join(missing)} is not installed")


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


@pytest.mark.parametrize("workers", [0, 2])
def test_a_data_loader_yields_every_row_once(made, workers):
    needs("torch")
    import torch

    for shuffle in (False, True):
        loader = made.to_torch(
            columns=["row", "v__number", "v__maybe"], batch_size=50_000, shuffle=shuffle, num_workers=workers
        )
        batches = list(loader)
        found = torch.cat([batch["row"] for batch in batches])
        assert torch.equal(found.sort().values, torch.arange(ROWS))
        assert shuffle != torch.equal(found, torch.arange(ROWS)) or workers
        assert batches[0]["v__number"].dtype == torch.int64 and batches[0]["v__maybe"].dtype == torch.float64
        odd = batches[0]["row"] % 2 == 1
        assert batches[0]["v__maybe"][odd].eq(9).all() and batches[0]["v__maybe"][~odd].isnan().all()


def test_a_data_loader_with_a_label_yields_matrices(made):
    needs("torch")
    import torch

    features, label = next(iter(made.to_torch("row", batch_size=2)))
    assert label.tolist() == [0, 1]
    expected = torch.tensor([[7, float("nan"), 0.5, 1, 1, 2], [8, 9, 0.5, 1, 1, 2]])
    assert torch.equal(features.nan_to_num(-1), expected.nan_to_num(-1)) and features.dtype == torch.float32
    with pytest.raises(lineate.InvalidError, match="event_timestamp"):
        made.to_torch(columns=["event_timestamp"])


def test_a_hugging_face_dataset_is_mapped_into_memory(made):
    needs("datasets")
    dataset = made.to_huggingface(columns=["row", "v__maybe"])
    assert len(dataset) == ROWS and dataset[1] == {"row": 1, "v__maybe": 9}
    assert dataset[::100_000]["row"] == [0, 100_000, 200_000]
    assert len(pickle.loads(pickle.dumps(dataset))) == ROWS


def test_batches_need_little_memory(made):
    before = pa.total_allocated_bytes()
    most, rows = 0, 0
    for batch in made.batches(rows=10_000, columns=["row"]):
        most, rows = max(most, pa.total_allocated_bytes() - before), rows + batch.num_rows
    assert rows == ROWS and most < made.to_arrow().nbytes / 2


@pytest.mark.parametrize("columns", [None, ["v__share"], ["row"], ["v__maybe", "weight", "k", "v__share", "price"]])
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


@pytest.mark.parametrize(
    ("name", "library"),
    [("scikit_learn", "sklearn"), ("xgboost", "xgboost"), ("lightgbm", "lightgbm"), ("pytorch", "torch")],
)
def test_an_example_trains_a_model_that_is_better_than_chance(tmp_path, name, library):
    needs(library)
    variables = environment(LINEATE_BIN=str(binary()), PYTHONPATH=str(ROOT / "python"))
    script = ROOT / f"examples/python/train_{name}.py"
    ended = subprocess.run([sys.executable, script], cwd=tmp_path, env=variables, capture_output=True, check=False)
    printed = ended.stdout.decode()
    assert ended.returncode == 0, printed + ended.stderr.decode()
    words = next(line.split() for line in printed.splitlines() if line.startswith(("auc ", "loss ")))
    assert float(words[1]) > 0.6 if words[0] == "auc" else float(words[1]) < 0.69
    assert f"model:main/loyalty_{name}@v1" in printed and "pandas.DataFrame" in printed
