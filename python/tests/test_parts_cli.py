"""A training set in parts on the command line, in the console and in evidence."""

import json
import shutil
import subprocess
import sys
import zipfile
from datetime import UTC, datetime

import cbor2
import lineate
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from blake3 import blake3
from lineate import _parts
from program import DEADLINE_S, Lineate, serving
from shop import ask
from test_evidence import opened as in_browser

pytestmark = pytest.mark.filterwarnings("ignore::lineate.DataWarning")
TIME = datetime(2024, 1, 1, tzinfo=UTC)
PARTS, ROWS = 4, 20


def labels(ids) -> pa.Table:
    return pa.table({"id": list(ids), "ts": [TIME] * len(ids), "late": [one % 2 == 0 for one in ids]})


def in_parts(store, name, output, **options):
    """Makes a training set, and returns its files in order."""
    tables = [labels(range(first, ROWS, PARTS)) for first in range(PARTS)]
    made = _parts.make(store, tables, "things", name=name, output=output, **options)
    return [part.name for part in _parts.listing(store._client, made.name).parts]


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    """A store with a port, for the console."""
    with serving(tmp_path_factory.mktemp("server")) as server, lineate.connect(server.address) as store:
        yield store


@pytest.fixture(scope="module")
def program(shared, tmp_path_factory):
    """The command line, at a store with the ordinary training set `whole`."""
    view = lineate.View("things", lineate.Entity("thing", {"id": "int64"}), {"x": "int64"}, event_time="ts")
    shared.apply(lineate.Service("things", [view]), quiet=True)
    shared.ingest("things", pa.table({"id": range(ROWS), "ts": [TIME] * ROWS, "x": range(100, 100 + ROWS)}))
    shared.training_set(labels(range(3)), "things", name="whole")
    return Lineate(tmp_path_factory.mktemp("parts"), ("--addr", shared.address))


@pytest.fixture(scope="module")
def fraud(shared, program):
    """The files of the training set `fraud`, which is newer than `whole`, and has the model `detector`."""
    names = in_parts(shared, "fraud", program.directory / "fraud", split="key:50,50")
    program.json("model", "register", "detector", "--dataset", "fraud")
    return [program.directory / "fraud" / name for name in names]


def test_all_parts_are_verified_and_a_sample_says_that_it_is_one(program, fraud):
    for words in [(), ("--parts", "99")]:
        report = program.json("dataset", "verify", "fraud", *words)
        assert (report["verified"], report["subject"]) == (True, "dataset main/fraud@v1")
        counts = {"all": PARTS, "checked": PARTS, "not_checked": 0, "sample": None, "failed": []}
        assert report["parts"] == counts | {"location": str(fraud[0].parent)}
    report = program.json("dataset", "verify", "fraud", "--parts", "3")
    assert report["subject"] == "a sample of 3 of the 4 parts of dataset main/fraud@v1"
    assert (report["parts"]["checked"], report["parts"]["not_checked"]) == (3, 1)
    assert set(report["parts"]["sample"]) < {file.name for file in fraud}
    text = program.run("dataset", "verify", "fraud", "--parts", "3").stdout
    assert text.startswith("✓ a sample of 3 of the 4 parts") and "not checked  1;" in text


def test_missing_and_changed_files_are_findings(program, fraud, tmp_path):
    moved = shutil.copytree(fraud[0].parent, tmp_path / "moved")
    missing, longer, changed, _ = (moved / file.name for file in fraud)
    missing.unlink()
    longer.write_bytes(longer.read_bytes() + b"!")
    changed.write_bytes(changed.read_bytes()[::-1])
    run = program.run("dataset", "verify", "fraud", "--location", moved, "--format", "json")
    found = [(finding["subject"], finding["kind"]) for finding in run.findings()]
    assert found == [(missing.name, "not_found"), (longer.name, "corrupt"), (changed.name, "corrupt")]
    assert run.findings()[2]["found"] == f"b3:{blake3(changed.read_bytes()).hexdigest()}"
    parts = json.loads(run.stdout)["parts"]
    assert (run.code, parts["checked"], parts["failed"]) == (1, PARTS, [name for name, _ in found])


def test_a_location_stays_text_and_can_be_erased(shared, program, tmp_path):
    directory = tmp_path / "a\u202e<b> c"
    in_parts(shared, "odd", directory)
    for command in ("show", "verify"):
        run = program.run("dataset", command, "odd")
        assert run.code == 0 and "<b> c" in run.stdout and "\u202e" not in run.stdout, run
    assert "&#60;b&#62; c" in ask(shared.address, "/node?name=dataset:odd").body

    program.json("erase", "dataset:odd@v1", "--what", "path", "--yes")
    assert program.json("dataset", "show", "odd")["parts"]["location"] is None
    run = program.run("dataset", "verify", "odd")
    assert run.code == 2 and "was erased" in run.stderr and "--location" in run.stderr
    assert program.json("dataset", "verify", "odd", "--location", directory)["verified"]


def test_a_location_can_be_a_file_url(shared, program, tmp_path):
    in_parts(shared, "spelled", (tmp_path / "a b").as_uri())
    assert program.json("dataset", "verify", "spelled")["parts"]["location"] == str(tmp_path / "a b")


def test_an_ordinary_set_has_no_parts(program):
    assert program.json("dataset", "show", "whole")["parts"] is None
    for words in [("--parts", "1"), ("--location", ".")]:
        run = program.run("dataset", "verify", "whole", *words)
        assert run.code == 2 and f"{words[0]} is for a training set in parts" in run.stderr


def test_a_diff_with_an_ordinary_version_claims_no_changed_column(shared, program, tmp_path):
    shared.training_set(labels(range(ROWS)), "things", name="mixed")
    in_parts(shared, "mixed", tmp_path / "mixed")
    shared.training_set(labels(range(ROWS)).append_column("weight", [[1.0] * ROWS]), "things", name="mixed")
    for other, columns in [("v1", []), ("v3", ["weight"])]:
        found = program.json("diff", f"dataset:mixed@{other}", "dataset:mixed@v2")
        differences = [one for pair in found["changed"] for one in pair["differences"]]
        assert [one["of"] for one in differences if one["what"] == "column"] == columns
        assert "its values were not compared" in str(found["caveats"])


def test_show_and_list_name_the_parts(program, fraud):
    size = {"files": PARTS, "bytes": sum(file.stat().st_size for file in fraud)}
    shown = program.json("dataset", "show", "fraud")
    assert shown["parts"] == size | {"location": str(fraud[0].parent), "sample_rows": ROWS}
    assert (shown["rows"], shown["files"], shown["download_hash"]) == (ROWS, [], None)
    assert sum(shown["split"]["rows"].values()) == shown["matches"][0]["filled"] == ROWS
    text = program.run("dataset", "show", "fraud").stdout
    assert "4 parts outside the store" in text and str(fraud[0].parent) in text and "HASH" not in text
    fields = program.json("show", "dataset:fraud")["fields"]
    assert fields["sample_rows"] == ROWS and "sample_hashes" in fields and not {"files", "hashes"} & set(fields)
    listed = {one["name"]: one["parts"] for one in program.json("dataset", "list")["datasets"]}
    assert (listed["fraud"], listed["whole"]) == (size, None)
    head, *lines = program.run("dataset", "list").stdout.splitlines()
    assert head.endswith("PARTS") and next(line for line in lines if "/fraud@" in line).endswith(" 4")


@pytest.mark.parametrize(
    "line",
    [
        "dataset pull fraud",
        "dataset pull fraud --output rows.parquet",
        "dataset pull fraud --split test --output rows.csv",
        "dataset certify fraud --output certificate",
        "model evaluate detector@v1 --test fraud --label late --outputs scores.csv",
    ],
)
def test_what_needs_rows_is_refused_by_name(program, fraud, line):
    program.write("scores.csv", "output\n" + "0.5\n" * ROWS)
    before = set(program.directory.iterdir())
    message = program.run(*line.split(), "--format", "json").error()["message"]
    assert "fraud@v1" in message and "in parts" in message, message
    assert set(program.directory.iterdir()) == before


@pytest.mark.long
def test_a_large_ordinary_set_is_one_download_and_one_certificate(shared, program):
    ids = pa.array([row % ROWS for row in range(200_000)])
    shared.training_set(pa.table({"id": ids, "ts": pa.repeat(TIME, len(ids))}), "things", name="large")
    shown = program.json("dataset", "show", "large")
    assert len(shown["files"]) > 1
    assert program.json("dataset", "certify", "large", "--output", "large")["certified"]
    rows = program.directory / "large/rows.parquet"
    assert shown["download_hash"] == f"b3:{blake3(rows.read_bytes()).hexdigest()}"
    assert pq.read_table(rows)["id"].combine_chunks() == ids
    subprocess.run([sys.executable, rows.with_name("leaks.py")], timeout=DEADLINE_S, check=True)


@pytest.fixture(scope="module")
def archive(program, fraud):
    """The unpacked evidence of the model."""
    program.json("evidence", "model:detector", "--output", "detector.zip")
    with zipfile.ZipFile(program.directory / "detector.zip") as packed:
        packed.extractall(program.directory / "detector")
    return program.directory / "detector"


def test_evidence_has_the_location_and_the_hashes_of_the_parts(archive, fraud):
    subprocess.run([sys.executable, archive / "verify.py"], timeout=DEADLINE_S, check=True)
    texts = [text for item in cbor2.loads((archive / "evidence.cbor").read_bytes())[3] for _, text in item[2]]
    assert bytes(fraud[0].parent) in texts
    assert cbor2.dumps({0: 1, 1: [blake3(file.read_bytes()).digest() for file in fraud]}) in texts


@pytest.mark.long
def test_the_page_of_the_evidence_tells_the_parts_from_the_sample(program, fraud, tmp_path):
    program.json("evidence", "dataset:fraud", "--output", tmp_path / "fraud.zip")
    with zipfile.ZipFile(tmp_path / "fraud.zip") as packed:
        packed.extract("index.html", tmp_path)
    page = in_browser(tmp_path / "index.html", tmp_path / "profile")
    for text in ("4 files outside the store", str(fraud[0].parent), "hash of its values in the sample"):
        assert text in page


def test_the_console_offers_nothing_that_needs_rows(shared, fraud):
    page = ask(shared.address, "/node?name=dataset:fraud")
    assert page.status == 200 and str(fraud[0].parent) in page.text and "--parts 5" in page.text
    for offer in ("Query its rows", "dataset pull", "to_pandas", "Show the profile", "Hash of the values"):
        assert offer not in page.text
        assert offer in ask(shared.address, "/node?name=dataset:whole").text
    profile = ask(shared.address, "/profile?name=dataset:fraud")
    assert profile.status == 200 and "in parts" in profile.text


def test_a_verification_of_ancestry_says_that_it_left_the_parts_out(shared, program, fraud):
    for node in ("dataset:fraud", "model:detector"):
        checks = [check["name"] for check in program.json("verify", node)["checks"]]
        assert any("in parts" in name and "not" in name for name in checks), checks
        page = ask(shared.address, "/verify", f"name={node}".encode())
        assert page.status == 200 and "in parts" in page.text
