"""Builds the package for `pip install ./python`.

If `LINEATE_BIN` names a program that is built already, nothing is compiled: the wheel has only the Python part, which
uses that program. Otherwise maturin compiles the program and adds it, with the licences of its parts.
"""

from __future__ import annotations

import base64
import hashlib
import os
import shutil
import tomllib
import zipfile
from pathlib import Path
from typing import Any

import maturin
import third_party

__all__ = ["UnsupportedOperation", "build_editable", "build_sdist", "build_wheel", "get_requires_for_build_wheel"]

_TAG = "py3-none-any"


class UnsupportedOperation(Exception):
    """PEP 517 wants this name."""


def build_sdist(sdist_directory: str, config_settings: Any = None) -> str:
    """The program is made from files of the whole repository, and maturin can only pack those of this directory and of crates."""
    raise UnsupportedOperation("there is no source distribution; build a wheel with `pip wheel` or `cargo xtask wheel`")


def get_requires_for_build_wheel(config_settings: Any = None) -> list[str]:
    """What pip has to install first. Without cargo, maturin asks for a package that installs it."""
    return [] if os.environ.get("LINEATE_BIN") else maturin.get_requires_for_build_wheel(config_settings)


def build_wheel(wheel_directory: str, config_settings: Any = None, metadata_directory: str | None = None) -> str:
    """Writes the wheel, and returns its name."""
    if not Path("../Cargo.toml").exists():
        raise FileNotFoundError("the rest of the repository is missing; run `pip install ./python` in a checkout")
    if not os.environ.get("LINEATE_BIN"):
        _write_notices()
        return maturin.build_wheel(wheel_directory, config_settings, metadata_directory)
    project = tomllib.loads(Path("pyproject.toml").read_text(encoding="utf-8"))["project"]
    version = tomllib.loads(Path("../Cargo.toml").read_text(encoding="utf-8"))["workspace"]["package"]["version"]
    name = f"{project['name']}-{version}"
    metadata = [
        "Metadata-Version: 2.1",
        f"Name: {project['name']}",
        f"Version: {version}",
        f"Summary: {project['description']}",
        f"Requires-Python: {project['requires-python']}",
        *(f"Requires-Dist: {need}" for need in project["dependencies"]),
    ]
    for extra, needs in project["optional-dependencies"].items():
        metadata += [f"Provides-Extra: {extra}", *(f"Requires-Dist: {need} ; extra == '{extra}'" for need in needs)]
    wheel = ["Wheel-Version: 1.0", "Generator: lineate", "Root-Is-Purelib: true", f"Tag: {_TAG}"]
    package = [path for path in sorted(Path(project["name"]).rglob("*")) if path.is_file() and path.suffix != ".pyc"]
    files = {path.as_posix(): path.read_bytes() for path in package}
    files[f"{name}.dist-info/METADATA"] = _lines(metadata)
    files[f"{name}.dist-info/WHEEL"] = _lines(wheel)
    record = [f"{path},sha256={_digest(content)},{len(content)}" for path, content in files.items()]
    files[f"{name}.dist-info/RECORD"] = _lines([*record, f"{name}.dist-info/RECORD,,"])
    with zipfile.ZipFile(Path(wheel_directory, f"{name}-{_TAG}.whl"), "w", zipfile.ZIP_DEFLATED) as packed:
        for path, content in files.items():
            packed.writestr(path, content)
    return f"{name}-{_TAG}.whl"


def build_editable(wheel_directory: str, config_settings: Any = None, metadata_directory: str | None = None) -> str:
    """Like `build_wheel`, for `pip install --editable`. It always compiles the program."""
    _write_notices()
    return maturin.build_editable(wheel_directory, config_settings, metadata_directory)


def _write_notices() -> None:
    if not shutil.which("cargo"):
        # As maturin would, which has asked for this package.
        import puccinialin  # type: ignore[import-not-found]

        os.environ.update(puccinialin.setup_rust())
    third_party.write(Path("LICENSE-THIRD-PARTY.txt"))


def _lines(lines: list[str]) -> bytes:
    return "".join(f"{line}\n" for line in lines).encode()


def _digest(content: bytes) -> str:
    return base64.urlsafe_b64encode(hashlib.sha256(content).digest()).rstrip(b"=").decode()
