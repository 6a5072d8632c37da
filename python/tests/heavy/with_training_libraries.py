"""Training sets in the libraries that learn from them, and the examples for these."""

from pathlib import Path

import pytest
from environments import environment
from program import binary
from trained import check_example


@pytest.mark.parametrize(
    ("tool", "tests"), [("torch", "data_loader"), ("training", "hugging_face")], ids=["torch", "datasets"]
)
def test_a_library_reads_a_training_set(tool, tests):
    file = Path(__file__).parent / "library_readers.py"
    environment(tool).run("python", "-m", "pytest", file, "-k", tests, LINEATE_BIN=str(binary()))


@pytest.mark.parametrize(("name", "tool"), [("xgboost", "training"), ("lightgbm", "training"), ("pytorch", "torch")])
def test_an_example_trains_a_model_that_is_better_than_chance(tmp_path, name, tool):
    check_example(environment(tool).program("python"), name, tmp_path)
