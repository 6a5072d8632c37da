"""The wheel brings the program and the package. It is packed from the program that is built already."""

import os
import shutil
import stat
import subprocess
import sys
import sysconfig
import zipfile
from pathlib import Path

import pytest
from program import ROOT, binary, environment

# Answers as cargo does after it has built the program.
CARGO = """#!{python}
import json, os, subprocess, sys

cargo, program = {cargo!r}, {program!r}
if sys.argv[1] != "rustc":
    os.execvp(cargo, [cargo, *sys.argv[1:]])
manifest = sys.argv[sys.argv.index("--manifest-path") + 1]
command = [cargo, "metadata", "--no-deps", "--offline", "--format-version=1", "--manifest-path", manifest]
metadata = subprocess.check_output(command)
package = next(package for package in json.loads(metadata)["packages"] if package["name"] == "lineate")
artifact = dict(package_id=package["id"], manifest_path=package["manifest_path"], features=[], filenames=[program])
profile = dict(opt_level="0", debuginfo=0, debug_assertions=False, overflow_checks=False, test=False)
artifact |= dict(target=package["targets"][0], profile=profile, executable=program, fresh=True)
print(json.dumps(dict(reason="compiler-artifact") | artifact))
print(json.dumps(dict(reason="build-finished", success=True)))
"""

FIRST_MINUTE = """
import pandas as pd
import lineate

sales = pd.DataFrame({"customer_id": [7, 8], "date": pd.Timestamp("2024-01-01", tz="UTC"), "amount": [12.5, 20.0]})
with lineate.open("store") as store:
    view, service = lineate.infer(sales, "sales")
    store.apply(view, service)
    store.ingest(view, sales)
    print(store.get(service, {"customer_id": 7}, at="2024-01-02T00:00:00Z")[0])
"""


@pytest.fixture(scope="module")
def wheel(tmp_path_factory) -> Path:
    directory = tmp_path_factory.mktemp("wheel")
    cargo = directory / "cargo"
    real = os.environ.get("CARGO") or shutil.which("cargo")
    # Without what a debugger needs, and without compression, this takes seconds instead of a minute.
    program = directory / "lineate"
    subprocess.run(["strip", "-o", program, binary()], check=True)
    cargo.write_text(CARGO.format(python=sys.executable, cargo=real, program=str(program)))
    cargo.chmod(0o755)
    variables = environment(CARGO=str(cargo), PATH=os.pathsep.join([str(directory), os.environ["PATH"]]))
    subprocess.run([sys.executable, "third_party.py", "LICENSE-THIRD-PARTY.txt"], cwd=ROOT / "python", check=True)
    command = [sys.executable, "-m", "maturin", "build", "--compression-method", "stored", "--out", str(directory)]
    # This program needs the OpenSSL of the system, which a real wheel compiles in.
    command += ["--auditwheel", "skip"]
    made = subprocess.run(command, cwd=ROOT / "python", env=variables, capture_output=True, check=False)
    assert made.returncode == 0, made.stdout.decode() + made.stderr.decode()
    (path,) = directory.glob("*.whl")
    return path


@pytest.mark.long
def test_the_wheel_holds_the_package_the_program_and_nothing_else(wheel):
    names = {Path(name).parts[0] for name in zipfile.ZipFile(wheel).namelist()}
    assert {name.partition("-")[0] for name in names} == {"lineate"}
    files = {str(path.relative_to(ROOT / "python")) for path in (ROOT / "python/lineate").rglob("*.py")}
    assert files < set(zipfile.ZipFile(wheel).namelist())
    assert "lineate/py.typed" in zipfile.ZipFile(wheel).namelist()
    (notices,) = (name for name in zipfile.ZipFile(wheel).namelist() if name.endswith("/LICENSE-THIRD-PARTY.txt"))
    assert b"librdkafka/LICENSES.txt" in zipfile.ZipFile(wheel).read(notices)


@pytest.mark.long
def test_a_program_that_is_built_already_is_not_compiled_again(wheel, tmp_path):
    build = [sys.executable, "-m", "pip", "wheel", "--quiet", "--no-deps", "--no-build-isolation", "--no-index"]
    variables = environment(LINEATE_BIN=str(binary()), PATH=str(tmp_path))  # There is no cargo.
    subprocess.run([*build, "--wheel-dir", str(tmp_path), str(ROOT / "python")], env=variables, check=True)
    (path,) = tmp_path.glob("lineate-*-py3-none-any.whl")
    alone, whole = zipfile.ZipFile(path), zipfile.ZipFile(wheel)
    package = {name for name in whole.namelist() if name.startswith("lineate/")}
    assert {name for name in alone.namelist() if name.startswith("lineate/")} == package
    assert _needs(alone) == _needs(whole)


def test_a_source_distribution_that_could_not_be_built_is_refused():
    build = [sys.executable, "-c", "import build_package; build_package.build_sdist('.')"]
    refused = subprocess.run(build, cwd=ROOT / "python", capture_output=True, check=False)
    assert refused.returncode and b"cargo xtask wheel" in refused.stderr


def test_a_copy_of_the_directory_says_what_it_lacks(tmp_path):
    (tmp_path / "python").mkdir()
    build = [sys.executable, "-c", "import build_package; build_package.build_wheel('.')"]
    variables = environment(PYTHONPATH=str(ROOT / "python"))
    refused = subprocess.run(build, cwd=tmp_path / "python", env=variables, capture_output=True, check=False)
    assert refused.returncode and b"in a checkout" in refused.stderr


def _needs(wheel: zipfile.ZipFile) -> set[str]:
    (metadata,) = (name for name in wheel.namelist() if name.endswith(".dist-info/METADATA"))
    fields = ("Name", "Version", "Requires-Python", "Requires-Dist")
    return {line.replace(" ", "") for line in wheel.read(metadata).decode().splitlines() if line.startswith(fields)}


@pytest.mark.long
def test_an_empty_environment_does_the_whole_job(wheel, tmp_path):
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", "environment"], cwd=tmp_path, check=True)
    python = tmp_path / "environment/bin/python"
    install = [sys.executable, "-m", "pip", "--python", str(python), "install", "--quiet", "--no-deps", "--no-index"]
    subprocess.run([*install, str(wheel)], check=True)
    # What the package needs is taken from the environment of the tests.
    (site,) = (tmp_path / "environment/lib").glob("python*/site-packages")
    (site / "tests.pth").write_text(sysconfig.get_path("purelib") + "\n")
    variables = {name: value for name, value in environment().items() if name != "PYTHONPATH"}
    ended = subprocess.run([python, "-c", FIRST_MINUTE], cwd=tmp_path, env=variables, capture_output=True, check=False)
    assert ended.stdout.decode().splitlines()[-1:] == ["{'sales__amount': 12.5}"], ended.stderr.decode()
    program = tmp_path / "environment/bin/lineate"
    assert program.stat().st_mode & stat.S_IXUSR
    assert subprocess.run([program, "--version"], capture_output=True, check=True).stdout.startswith(b"lineate ")
