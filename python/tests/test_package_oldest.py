"""The package works with exactly the lower bounds of its dependencies. They are in a directory of their own."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
import tomllib
from packaging.requirements import Requirement
from packaging.version import Version
from program import DEADLINE_S, ROOT, binary, environment

PACKAGES = Path(sys.prefix, "oldest")


def versions(requirements: list[str], operator: str) -> dict[str, list[Version]]:
    found = (Requirement(line) for line in requirements if line and not line.startswith("#"))
    return {one.name: [Version(part.version) for part in one.specifier if part.operator == operator] for one in found}


def test_the_pins_are_the_lower_bounds():
    bounds = versions(tomllib.loads((ROOT / "python/pyproject.toml").read_text())["project"]["dependencies"], ">=")
    pins = versions((ROOT / "python/requirements-oldest.txt").read_text().splitlines(), "==")
    assert {name: pins.get(name) for name in bounds} == bounds


def test_the_main_paths_work_with_the_lower_bounds():
    if not (PACKAGES / "pyarrow").exists():
        pytest.skip("skip[no-oldest-packages]: `cargo xtask python` installs them for Python 3.11 and 3.12")
    paths = os.pathsep.join([str(PACKAGES), str(ROOT / "python")])
    variables = environment(LINEATE_BIN=str(binary()), PYTHONPATH=paths)
    # The fixtures of the other tests need a later PyArrow.
    command = [sys.executable, "-m", "pytest", "--noconftest", "-o", "filterwarnings=", "tests/oldest_packages.py"]
    ended = subprocess.run(
        command, cwd=ROOT / "python", env=variables, capture_output=True, text=True, timeout=DEADLINE_S
    )
    assert ended.returncode == 0, ended.stdout + ended.stderr
