"""Runs the Rust test that compares windows with the values of Chronon. The repository does not have these values."""

import os
import subprocess
from pathlib import Path

import installed
from program import ROOT

FILES = ("ev.csv", "chronon_windows_expected.jsonl")


def test_windows_have_the_values_of_chronon():
    values = Path(os.environ.get("LINEATE_CHRONON", "")).resolve()
    advice = f"set LINEATE_CHRONON to a directory with {' and '.join(FILES)}, or pass -k 'not chronon'"
    assert all((values / name).exists() for name in FILES), advice
    test = ["xtask", "test", "--", "--package", "lineate-aggregate", "--tests", "chronon"]
    variables = os.environ | {"LINEATE_CHRONON": str(values)}
    ended = subprocess.run(
        [installed.required("cargo"), *test], cwd=ROOT, env=variables, capture_output=True, text=True
    )
    assert ended.returncode == 0 and "values are equal" in ended.stderr, ended.stdout + ended.stderr
