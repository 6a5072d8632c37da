"""The example that builds a fraud model from raw payments, at a small size."""

import re
import subprocess
import sys

import pytest
from program import DEADLINE_S, ROOT, binary, environment


@pytest.mark.long
def test_the_model_beats_guessing_and_lookups_count_pushed_payments(tmp_path):
    variables = environment(LINEATE_BIN=str(binary()), PYTHONPATH=str(ROOT / "python"))
    line = [sys.executable, "-B", ROOT / "examples/fraud/train.py", "--cards", "100"]
    ended = subprocess.run(line, cwd=tmp_path, env=variables, capture_output=True, text=True, timeout=DEADLINE_S)
    assert ended.returncode == 0, ended.stdout + ended.stderr
    precision, guessing = re.search(r"average precision (\S+); guessing has (\S+)", ended.stdout).groups()
    assert float(precision) > 10 * float(guessing) > 0
    assert "model:main/fraud@v1" in ended.stdout and "simulator" in ended.stdout
    assert re.findall(r"(\d+) payments in the last hour", ended.stdout) == ["0", "1", "2", "3"]
