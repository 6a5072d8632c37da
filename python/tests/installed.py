"""Programs of others that a test installs when it first needs them, in `target/tools`."""

import fcntl
import os
import shutil
import subprocess
import sys
from collections.abc import Callable
from importlib.util import find_spec
from pathlib import Path

from program import ROOT

TOOLS = ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "tools"


def directory(name: str, pins: str, install: Callable[[Path], object]) -> Path:
    """Returns the directory of a tool. `install` fills it, unless it has done so for the same pins."""
    TOOLS.mkdir(parents=True, exist_ok=True)
    path, stamp = TOOLS / name, TOOLS / name / "pins.txt"
    with (TOOLS / f"{name}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not stamp.exists() or stamp.read_text() != pins:
            shutil.rmtree(path, ignore_errors=True)
            path.mkdir()
            install(path)
            stamp.write_text(pins)
    return path


def required(program: str) -> str:
    """Returns a program that the machine must have."""
    found = shutil.which(program)
    assert found, f"this test needs `{program}` on the PATH"
    return found


def azurite() -> Path:
    """Returns Azurite's server for blobs."""
    return npm("azurite") / "node_modules/.bin/azurite-blob"


def npm(name: str) -> Path:
    """Returns a copy of a directory beside this file, with the packages of its lock file."""
    lists = Path(__file__).parent / name

    def install(path: Path) -> None:
        shutil.copytree(lists, path, dirs_exist_ok=True)
        subprocess.run([required("npm"), "ci", "--ignore-scripts", "--no-audit", "--no-fund"], cwd=path, check=True)

    return directory(name, "".join(file.read_text() for file in sorted(lists.iterdir())), install)


def pip(name: str, *packages: str) -> Path:
    """Returns a directory for the path of Python with some pinned packages, but without their dependencies."""

    def install(path: Path) -> None:
        words = ["install", "--quiet", "--no-deps", "--target", path, *packages]
        subprocess.run([sys.executable, "-m", "pip", *words], check=True)

    return directory(name, " ".join(packages), install)


def crate(name: str, version: str, features: str) -> Path:
    """Returns the directory with the programs of a crate."""
    words = ["install", "--locked", "--debug", f"{name}@{version}", "--features", features]

    def install(path: Path) -> None:
        subprocess.run([required("cargo"), *words, "--root", path], check=True)

    return directory(name, " ".join(words), install) / "bin"


def go(module: Path) -> Path | None:
    """A `go` that is new enough for a module, unlike Debian's: that of the machine, or one from conda-forge."""
    own = shutil.which("go")
    if own and subprocess.run([own, "list", "-m"], cwd=module, capture_output=True).returncode == 0:
        return Path(own)
    return conda("go", "go-nocgo=1.27") / "go" if shutil.which("micromamba") else None


def conda(name: str, package: str) -> Path:
    """Returns the directory with the programs of a package from conda-forge."""

    def install(path: Path) -> None:
        create = ["create", "--quiet", "--yes", "--override-channels", "--channel", "conda-forge"]
        subprocess.run([required("micromamba"), *create, "--prefix", path / "prefix", package], check=True)

    return directory(name, package, install) / "prefix/bin"


def oldest_python() -> Path:
    """Returns the oldest Python that the package supports."""
    return conda("oldest-python", "python=3.12") / "python"


def python_environment(name: str, python: Path | str, packages: Path) -> Path:
    """Returns a virtual environment of a Python with exactly the packages of a list."""

    def install(path: Path) -> None:
        subprocess.run([python, "-m", "venv", "--without-pip", path], check=True)
        target = ["--python", path / "bin" / "python"]
        # `cargo xtask` leaves uv out if it would bypass the index of pip.
        tool = ["uv", "--system-certs", "pip", "install", *target] if find_spec("uv") else ["pip", *target, "install"]
        subprocess.run([sys.executable, "-m", *tool, "--quiet", "--no-deps", "--requirement", packages], check=True)

    return directory(name, f"{Path(python).resolve()}\n{packages.read_text()}", install)


def debian(name: str, *packages: str) -> Path:
    """Returns a directory with the files of Debian's packages, and of what they need and the machine lacks.

    They are only unpacked, so none of their scripts runs, and no service starts.
    """

    def install(path: Path) -> None:
        (path / "archives/partial").mkdir(parents=True)
        download = ["install", "--download-only", "--reinstall", "--no-install-recommends", "--yes", "-qq"]
        subprocess.run(
            [required("apt-get"), *download, f"-oDir::Cache::archives={path}/archives", *packages], check=True
        )
        for archive in path.glob("archives/*.deb"):
            subprocess.run(["dpkg-deb", "--extract", archive, path], check=True)
        shutil.rmtree(path / "archives")

    return directory(name, " ".join(packages), install)


def jar(group: str, name: str, version: str) -> Path:
    """Returns a jar from Maven, without its dependencies."""
    artifact = f"{group}:{name}:{version}"

    def install(path: Path) -> None:
        copy = ["org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy", f"-Dartifact={artifact}"]
        subprocess.run([required("mvn"), "--batch-mode", "--quiet", *copy, f"-DoutputDirectory={path}"], check=True)

    return directory(name, artifact, install) / f"{name}-{version}.jar"


def maven_archive(name: str, artifact: str) -> Path:
    """Returns a directory with the files of an archive from Maven, given as `GROUP:NAME:VERSION:TYPE:CLASSIFIER`."""

    def install(path: Path) -> None:
        unpack = ["org.apache.maven.plugins:maven-dependency-plugin:3.11.0:unpack", f"-Dartifact={artifact}"]
        command = [required("mvn"), "--batch-mode", "--quiet", *unpack, f"-DoutputDirectory={path}"]
        subprocess.run(command, cwd=path, check=True)

    return directory(name, artifact, install)


def jars(name: str, *artifacts: str) -> Path:
    """Returns a directory with jars from Maven, each given as `GROUP:NAME:VERSION`, and all that they need."""
    named = "<groupId>{}</groupId><artifactId>{}</artifactId><version>{}</version>".format
    needed = "".join(f"<dependency>{named(*artifact.split(':'))}</dependency>" for artifact in artifacts)
    project = f"<modelVersion>4.0.0</modelVersion>{named('lineate', name, 1)}<dependencies>{needed}</dependencies>"

    def install(path: Path) -> None:
        (path / "pom.xml").write_text(f"<project>{project}</project>")
        copy = ["org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy-dependencies", "-DincludeScope=runtime"]
        subprocess.run([required("mvn"), "--batch-mode", "--quiet", *copy], cwd=path, check=True)

    return directory(name, " ".join(artifacts), install) / "target/dependency"
