"""Python with Feast. It needs another pandas than the tests, so its packages are in a directory of their own."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from program import ROOT, binary, environment

PACKAGES = Path(sys.prefix, "feast/site-packages")


def run(*words: str | Path) -> subprocess.CompletedProcess[bytes]:
    """Runs Python with Feast."""
    if not PACKAGES.exists():
        pytest.skip("skip[no-feast]: its packages are not in the environment of the tests")
    paths = [PACKAGES, ROOT / "python", ROOT / "python/tests", ROOT / "python/tests/absent"]
    variables = environment(LINEATE_BIN=str(binary()), PYTHONPATH=os.pathsep.join(map(str, paths)))
    command = [sys.executable, *words]
    return subprocess.run(command, cwd=ROOT / "python", env=variables, capture_output=True, check=False)
