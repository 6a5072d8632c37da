"""Tests that import PyTorch or Hugging Face. `with_training_libraries.py` starts them, with these packages."""

import pickle

import lineate
import pytest
import test_package_training
from test_package_training import ROWS

made = test_package_training.made


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    with lineate.open(tmp_path_factory.mktemp("shared") / "store") as store:
        yield store


@pytest.mark.parametrize("workers", [0, 2])
def test_a_data_loader_yields_every_row_once(made, workers):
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
    import torch

    features, label = next(iter(made.to_torch("row", batch_size=2)))
    assert label.tolist() == [0, 1]
    expected = torch.tensor([[7, float("nan"), 0.5, 1, 1, 2], [8, 9, 0.5, 1, 1, 2]])
    assert torch.equal(features.nan_to_num(-1), expected.nan_to_num(-1)) and features.dtype == torch.float32
    with pytest.raises(lineate.InvalidError, match="event_timestamp"):
        made.to_torch(columns=["event_timestamp"])


def test_a_hugging_face_dataset_is_mapped_into_memory(made):
    dataset = made.to_huggingface(columns=["row", "v__maybe"])
    assert len(dataset) == ROWS and dataset[1] == {"row": 1, "v__maybe": 9}
    assert dataset[::100_000]["row"] == [0, 100_000, 200_000]
    assert len(pickle.loads(pickle.dumps(dataset))) == ROWS
