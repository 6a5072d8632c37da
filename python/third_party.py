"""Collects the licences of all that the program is built from, for the wheel and the container image.

    python third_party.py LICENSE-THIRD-PARTY.txt

The texts are files of the packages in `Cargo.lock`. Those that bring a library in C, such as OpenSSL or librdkafka,
also bring its licences. It needs only Cargo and Python's standard library.
"""

from __future__ import annotations

import argparse
import html
import json
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parent.parent
"""Its `rust-toolchain.toml` chooses the compiler."""
_NOTICE = re.compile(r"(^|/)(\.?licen[cs]e|unlicense|copying|copyright|notice)", re.IGNORECASE)
_CODE = {".c", ".h", ".pm", ".py", ".rs", ".sh"}
_RULE = "=" * 100
_INTRODUCTION = """\
Lineate is built from the packages below. Each text is printed once, after the names of the files that have it.

The list is that of the largest build for this system, with the packages that only run during the build. Some packages
have licences for parts that are not compiled, such as scripts, or offer a choice of licences. All are printed."""


def notices() -> str:
    """The licences of all packages, and of the standard library of Rust."""
    files_by_text: dict[str, list[str]] = {}
    for name, text in [*(one for package in _packages() for one in _of_package(package)), _of_rust()]:
        files_by_text.setdefault(text.strip("\n"), []).append(name)
    sections = ("\n".join([_RULE, *names, _RULE, "", text]) for text, names in files_by_text.items())
    return "\n\n".join([_INTRODUCTION, *sections]) + "\n"


def write(path: Path) -> None:
    """Writes the notices to a file."""
    path.write_text(notices(), encoding="utf-8")


def _packages() -> list[dict[str, Any]]:
    """The packages of others that the program needs. OpenSSL is one that is needed by a build script."""
    host = _output("rustc", "--print", "host-tuple").strip()
    program = ("--manifest-path", "crates/lineate/Cargo.toml", "--features", "vendored-openssl")
    command = ("cargo", "metadata", "--locked", "--format-version=1", "--filter-platform", host, *program)
    metadata = json.loads(_output(*command))
    needs = {
        node["id"]: [need["pkg"] for need in node["deps"] if any(use["kind"] != "dev" for use in need["dep_kinds"])]
        for node in metadata["resolve"]["nodes"]
    }
    reached, pending = set(), [metadata["resolve"]["root"]]
    while pending:
        if (package := pending.pop()) not in reached:
            reached.add(package)
            pending += needs[package]
    of_others = (package for package in metadata["packages"] if package["id"] in reached and package["source"])
    return sorted(of_others, key=lambda package: (package["name"], package["version"]))


def _of_package(package: dict[str, Any]) -> Iterator[tuple[str, str]]:
    """The name and the text of each of its licence files, at any depth."""
    directory, name = Path(package["manifest_path"]).parent, f"{package['name']} {package['version']}"
    everything = (path.relative_to(directory) for path in directory.rglob("*"))
    found = {path for path in everything if _NOTICE.search(path.as_posix()) and path.suffix not in _CODE}
    if package["license_file"]:
        found.add(Path(package["license_file"]))
    files = sorted(path for path in found if (directory / path).is_file())
    for path in files:
        yield f"{name}: {path.as_posix()}", (directory / path).read_text(encoding="utf-8", errors="replace")
    if not files:
        if not package["license"]:
            raise SystemExit(f"{name} states no licence, so it cannot be shipped")
        stated = {"Licence": package["license"], "Authors": ", ".join(package["authors"])}
        stated["Repository"] = package["repository"]
        lines = (f"{key}: {value}" for key, value in stated.items() if value)
        yield f"{name}: Cargo.toml, since it has no licence file", "\n".join(lines)


def _of_rust() -> tuple[str, str]:
    """The notice of the standard library. Only a compiler that is not from rustup can lack it."""
    name = f"the standard library of {_output('rustc', '--version').strip()}"
    page = Path(_output("rustc", "--print", "sysroot").strip(), "share/doc/rust/COPYRIGHT-library.html")
    if not page.is_file():
        return name, "Licence: MIT OR Apache-2.0\nRepository: https://github.com/rust-lang/rust"
    text = html.unescape(re.sub(r"<[^>]*>", "", page.read_text(encoding="utf-8")))
    return f"{name}: {page.name}", re.sub(r"\n\s*\n", "\n\n", text)


def _output(*command: str) -> str:
    return subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, encoding="utf-8", check=True).stdout


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("file", type=Path)
    write(parser.parse_args().file)
