"""The package works with the oldest Python that it supports, and exactly the lower bounds of its dependencies."""

import shutil
import subprocess
import tomllib

import installed
import pytest
from packaging.requirements import Requirement
from packaging.version import Version
from program import DEADLINE_S, ROOT, binary, environment

PINS = ROOT / "python/requirements-oldest.txt"


def versions(requirements: list[str], operator: str) -> dict[str, list[Version]]:
    found = (Requirement(line) for line in requirements if line and not line.startswith("#"))
    return {one.name: [Version(part.version) for part in one.specifier if part.operator == operator] for one in found}


def test_the_pins_are_the_lower_bounds():
    bounds = versions(tomllib.loads((ROOT / "python/pyproject.toml").read_text())["project"]["dependencies"], ">=")
    pins = versions(PINS.read_text().splitlines(), "==")
    assert {name: pins.get(name) for name in bounds} == bounds


def test_the_main_paths_work_with_the_lower_bounds():
    if not shutil.which("micromamba"):
        pytest.skip("skip[no-oldest-packages]: their Python is fetched with micromamba")
    python = installed.python_environment("oldest-packages", installed.oldest_python(), PINS) / "bin/python"
    variables = environment(LINEATE_BIN=str(binary()), PYTHONPATH=str(ROOT / "python"))
    # The fixtures of the other tests need a later PyArrow.
    command = [python, "-m", "pytest", "--noconftest", "-o", "filterwarnings=", "tests/oldest_packages.py"]
    ended = subprocess.run(
        command, cwd=ROOT / "python", env=variables, capture_output=True, text=True, timeout=DEADLINE_S
    )
    assert ended.returncode == 0, ended.stdout + ended.stderr
