"""Builds the manual as a site in `target/site`, and installs MkDocs for that. Any warning fails the build.

The site needs no server and no network. Files outside `docs` that its pages link to become pages, too.
"""

import os
import re
import shutil
import subprocess
import sys
import venv
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
DOCS = ROOT / "docs"
TOOLS = ROOT / "target/site-tools"
# The environment of the tests may have it. It is faster than pip.
UV = ROOT / ".venv/bin/uv"
PAGES = ROOT / "target/site-pages"
REQUIREMENTS = ROOT / "python/requirements-site.txt"
# A link to source code elsewhere becomes plain text.
PUBLISHED = {"docs", "examples", "cluster", "proto", "schemas"}
# The contributors' book, which the search leaves out.
BOOK = [
    *(DOCS / name for name in ("contributors.md", "design", "formats", "testing.md")),
    *(ROOT / name for name in ("ARCHITECTURE.md", "CONTRIBUTING.md", "benches", "crates", "jepsen", "python/tests")),
]
DOWNLOADS = {".png", ".svg", ".ipynb"}
CODE_OR_LINK = re.compile(r"^```(?s:.*?)^```|\[(?P<text>[^\[\]]*)\]\((?P<path>[^):#\s]+)(?P<anchor>#[^)]*)?\)", re.M)


def install() -> Path:
    """Returns a Python that has the pinned packages."""
    python, stamp = TOOLS / "bin/python", TOOLS / "requirements.txt"
    if not stamp.exists() or stamp.read_text() != REQUIREMENTS.read_text():
        has_uv = UV.exists()
        venv.create(TOOLS, clear=True, with_pip=not has_uv)
        with_uv = [str(UV), "--system-certs", "pip", "install", "--python", str(python)]
        with_pip = [str(python), "-m", "pip", "install", "--no-compile"]
        subprocess.run([*(with_uv if has_uv else with_pip), "--quiet", "-r", REQUIREMENTS], check=True)
        shutil.copy(REQUIREMENTS, stamp)
    return python


def place(source: Path) -> Path:
    """Where a file or a directory of the checkout is among the pages."""
    path = PAGES / (source.relative_to(DOCS) if source.is_relative_to(DOCS) else "files" / source.relative_to(ROOT))
    if source.is_dir():
        return path / "contents.md"
    return path if source.suffix in {".md", *DOWNLOADS} else path.with_name(f"{path.name}.md")


def markdown(source: Path) -> str:
    """The page of a file or a directory. A search finds guides first, and neither source code nor `BOOK`."""
    if source.suffix == ".md":
        if any(source.is_relative_to(part) for part in BOOK):
            return f"---\nsearch: {{exclude: true}}\n---\n{source.read_text()}"
        boost = 0.1
        if source.is_relative_to(DOCS):
            boost = 0.5 if source.parent == DOCS / "reference" else 2
        return f"---\nsearch: {{boost: {boost}}}\n---\n{source.read_text()}"
    head = f"---\nsearch: {{exclude: true}}\n---\n# {source.relative_to(ROOT)}\n\n"
    if source.is_dir():
        listed = subprocess.check_output(["git", "ls-files"], cwd=source, text=True)
        return head + "".join(f"- [`{name}`]({name})\n" for name in listed.splitlines())
    return f"{head}````{source.suffix.lstrip('.')}\n{source.read_text()}````\n"


def publish(source: Path) -> None:
    """Writes the page of a file, and of all that it links to."""
    page = place(source)
    if page.exists():
        return
    page.parent.mkdir(parents=True, exist_ok=True)
    if source.suffix in DOWNLOADS:
        shutil.copy(source, page)
        return

    def relink(link: re.Match[str]) -> str:
        if not link["path"]:
            return link[0]
        target = ((source if source.is_dir() else source.parent) / link["path"]).resolve()
        if not target.exists():
            # MkDocs reports it.
            return link[0]
        if target.suffix not in {".md", ".svg"} and target.relative_to(ROOT).parts[0] not in PUBLISHED:
            return link["text"]
        publish(target)
        return f"[{link['text']}]({os.path.relpath(place(target), page.parent)}{link['anchor'] or ''})"

    # Links can lead back here.
    page.touch()
    page.write_text(CODE_OR_LINK.sub(relink, markdown(source)))


def main() -> int:
    python = install()
    shutil.rmtree(PAGES, ignore_errors=True)
    for source in sorted(DOCS.rglob("*.md")):
        publish(source)
    shutil.copytree(Path(__file__).with_name("assets"), PAGES / "assets")
    build = [str(python), "-m", "mkdocs", "build", "--strict", "--config-file", "python/docs/mkdocs.yml"]
    code = subprocess.run(build, cwd=ROOT, check=False).returncode
    if code == 0:
        print(f"open {(ROOT / 'target/site/index.html').as_uri()}")
    return code


if __name__ == "__main__":
    sys.exit(main())
