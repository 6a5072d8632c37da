"""The hashes that an upgrade computes for streamed rows, checked by the script of a certificate, which shares no code
with Lineate."""

import subprocess
import sys
import tarfile

import pytest
from program import DEADLINE_S, ROOT

FIXTURE = ROOT / "crates/lineate/tests/fixtures/format-2.tar.gz"


@pytest.mark.long
def test_old_and_new_training_sets_of_an_upgraded_store_are_certified(place):
    with tarfile.open(FIXTURE) as archive:
        archive.extractall(place.directory, filter="data")
    assert place.json("upgrade")["upgraded"]
    # This one also reads the rows that were unsealed.
    place.json("dataset", "create", "shop/new", "--spine", "labels.csv", "--service", "shop/churn@v2")
    for name in ["busy", "new"]:
        place.json("dataset", "certify", f"shop/{name}", "--output", place.directory / name)
        line = [sys.executable, place.directory / name / "leaks.py"]
        ended = subprocess.run(line, capture_output=True, text=True, timeout=DEADLINE_S, check=False)
        assert ended.returncode == 0, ended.stdout + ended.stderr
        assert "rows are those that the ledger recorded" in ended.stdout
