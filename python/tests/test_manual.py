"""The manual shows what the program does."""

import difflib
import json
import os
import runpy
import shutil
import subprocess
from pathlib import Path

import manual
import pytest
import yaml
from jsonschema import Draft7Validator
from program import ROOT, binary

LONG_PAGES = {"erasing", "integrate-tools", "operate-cluster"}
# `test_recipes` runs that page.
PAGES = [page for page in manual.pages() if manual.name(page) != "recipes"]
# Its examples need Spark, so `heavy/spark_jobs.py` runs them.
SPARK_PAGE = manual.DOCS / "models/spark.md"
# These folders describe the product, and have no steps that a reader follows.
FOLDERS_WITHOUT_STEPS = {"design", "formats", "reference"}


@pytest.fixture(scope="module")
def reader(tmp_path_factory):
    return manual.Reader(tmp_path_factory.mktemp("manual"))


@pytest.mark.parametrize(
    "page",
    [pytest.param(page, marks=pytest.mark.long) if manual.name(page) in LONG_PAGES else page for page in PAGES],
    ids=manual.name,
)
def test_examples_print_what_their_page_shows(reader, page, tmp_path):
    if page == ROOT / "README.md" and (first_build := os.environ.get("LINEATE_FIRST_BUILD")):
        assert "without SQL" in subprocess.check_output([first_build, "--version"], text=True)
        reader = manual.Reader(tmp_path, Path(first_build).resolve())
    if "$ curl" in page.read_text() and not shutil.which("curl"):
        pytest.skip("skip[no-curl]: the commands of the guide were not run")
    shown, printed = page.read_text().splitlines(), reader.follow(page).splitlines()
    difference = "\n".join(difflib.unified_diff(shown, printed, "shown", "printed", lineterm=""))
    assert not difference, f"{difference}\nif that is right, run `python python/tests/manual.py {page}`"


def test_every_page_that_is_marked_as_tested_is_run():
    # This search is wider than that of `manual.pages`, so it finds a mistyped mark and a page in an unforeseen place.
    search = ["git", "grep", "--untracked", "-ilE", "^ *<!-- *tested", "--", "*.md"]
    marked = {ROOT / path for path in subprocess.check_output(search, cwd=ROOT, text=True).splitlines()}
    assert marked == set(manual.pages())
    names = [manual.name(page) for page in marked]
    assert len(set(names)) == len(names), "two pages would share a directory"
    assert set(names) >= LONG_PAGES


def test_a_guide_in_a_folder_cannot_lose_its_mark():
    guides = [page for page in manual.DOCS.glob("*/**/*.md") if FOLDERS_WITHOUT_STEPS.isdisjoint(page.parts[-2:])]
    unmarked = [page for page in guides if manual.steps(page.read_text()) and page not in manual.pages()]
    assert unmarked == [SPARK_PAGE], "put <!-- tested --> below the title, or <!-- not run --> before each example"


def test_a_page_continues_after_one_in_another_folder(reader, tmp_path):
    (tmp_path / "first.md").write_text("<!-- tested -->\n```console\n$ echo kept > note\n```\n")
    (tmp_path / "folder").mkdir()
    text = "<!-- tested after ../first.md -->\n```console\n$ cat note\n{}```\n"
    (tmp_path / "folder/second.md").write_text(text.format(""))
    assert reader.follow(tmp_path / "folder/second.md") == text.format("kept\n")


@pytest.mark.parametrize(
    ("shown", "printed", "agrees"),
    [
        ("at 2027-01-02T03:04:05.6Z  0123456789ab in 3 ms", "at 2031-11-12T13:14:15Z 123456789012 in 1.2 s", True),
        ("b3:ce9866cf2247aeec 0a1b2c3d", "b3:207583402ce0eb98 20758340", True),
        ("in 20270102T030405Z", "in 20311112T131415Z", True),
        ("at 2024-01-02T00:00:00Z", "at 2024-01-03T00:00:00Z", False),
        ("amount 0.12345678", "amount 0.12345679", False),
        ("4 rows", "5 rows", False),
        ("a\n...\nd ... f", "a\nb\nc\nd e f", True),
        ("a\n...\nd", "a\nd\ne", False),
        ("", "warning", False),
    ],
)
def test_only_what_differs_between_runs_is_masked(shown, printed, agrees):
    assert manual.agrees(shown, printed) == agrees


def test_wrong_output_is_corrected_and_a_failing_command_is_noticed(reader, tmp_path):
    text = '<!-- tested -->\n```csv title="a"\n1\n```\n```console\n$ cat \\\n a\n{}```\n```python\nprint(2)\n```\n{}'
    (tmp_path / "wrong.md").write_text(text.format("7\n", ""))
    assert reader.follow(tmp_path / "wrong.md") == text.format("1\n", "\n```text\n2\n```\n")
    (tmp_path / "failing.md").write_text("<!-- tested -->\n```console\n$ false\n```\n")
    with pytest.raises(AssertionError, match="ended with 1"):
        reader.follow(tmp_path / "failing.md")


def test_the_reference_is_current():
    pages = runpy.run_path(str(ROOT / "python/docs/reference.py"))["pages"](str(binary()))
    assert [path.name for path, text in pages.items() if path.read_text() != text] == [], "run `cargo xtask docs`"


def validator(place, kind: str) -> Draft7Validator:
    schema = place.json("schema", kind)
    Draft7Validator.check_schema(schema)
    return Draft7Validator(schema)


def as_json(text: str):
    """YAML as an editor validates it: dates and the keys of maps are strings."""
    return json.loads(json.dumps(yaml.safe_load(text), default=str))


@pytest.mark.parametrize(("kind", "implied"), [("definitions", {"project": "any"}), ("settings", {})])
def test_the_yaml_of_the_manual_and_the_examples_fits_the_schema(place, kind, implied):
    schema = validator(place, kind)
    texts = [path.read_text() for path in [*ROOT.glob("examples/*/*.yaml"), *ROOT.glob("cluster/*node*.yaml")]]
    for page in manual.DOCS.rglob("*.md"):
        texts += [block["body"] for block in manual.BLOCK.finditer(page.read_text()) if block["language"] == "yaml"]
    files = [file for file in map(as_json, texts) if isinstance(file, dict)]
    files = [file for file in files if file.keys() & schema.schema["properties"].keys()]
    assert len(files) >= 4
    for file in files:
        schema.validate(implied | file)


@pytest.mark.parametrize(
    "mistake",
    [
        "view: []",
        "entities: [{name: Customer}]",
        "views: [{name: a, event_time: t, features: [{name: x}]}]",
        "views: [{name: a, event_time: t, identity: x, features: [{name: x, type: int64}]}]",
        "services: [{name: a, features: [sales]}]",
    ],
)
def test_the_schema_finds_mistakes_that_apply_refuses(place, mistake):
    text = f"project: shop\n{mistake}\n"
    assert not validator(place, "definitions").is_valid(as_json(text))
    place.refused("apply", "-", stdin=text)
