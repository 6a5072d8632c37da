"""The archive of a decision shows that decision, has the records behind its values, and fails without them."""

import base64
import json
import subprocess
import sys
import zipfile
from datetime import UTC, datetime
from pathlib import Path

import blake3
import cbor2
import lineate
import pytest
from program import serving
from test_evidence import answers, opened, without

pytestmark = pytest.mark.filterwarnings("ignore::lineate.DataWarning")

Files = dict[str, bytes]
# A float cannot hold it.
KEY = 2**53 + 1
DEFINITIONS = """\
project: credit
entities: [{name: customer, keys: [{name: id, type: int64}]}]
views:
  - {name: people, entity: customer, event_time: at, features: [{name: job, type: string}]}
  - {name: scores, entity: customer, event_time: at, features: [{name: score, type: int64}]}
  - {name: payments, entity: customer, event_time: at, identity: row, features: [{name: amount, type: int64}]}
  - {name: past, entity: customer, events: payments, aggregates: [{name: spent, sum: amount, over: [all]}]}
services: [{name: scoring, features: [people.job, scores.score, past.spent_all]}]
"""
LOADS = [
    ("people", "wrong.csv", f"id,at,job\n{KEY},2024-01-01T00:00:00Z,<b>cook</b>\n"),
    ("payments", "daily.csv", f"id,at,amount\n{KEY},2024-01-01T00:00:00Z,1\n"),
    ("payments", "daily.csv", f"id,at,amount\n{KEY},2024-01-02T00:00:00Z,2\n"),
    ("people", "zq-other.csv", "id,at,job\n1,2024-01-01T00:00:00Z,nurse\n"),
]
CHANGES = ["removed", "altered", "removed with its record", "without a withdrawal", "without a file"]


@pytest.fixture(scope="module")
def files(tmp_path_factory: pytest.TempPathFactory) -> Files:
    """The archive of a decision whose model was made from none of its rows."""
    with serving(tmp_path_factory.mktemp("decision")) as server, lineate.connect(server.address) as store:
        client = server.client
        client.json("apply", "-", stdin=DEFINITIONS)
        for view, name, rows in LOADS:
            client.write(name, rows)
            client.json("ingest", view, name)
        since = datetime.now(UTC).isoformat()
        store.push("scores", [{"id": KEY, "at": "2024-01-01T00:00:00Z", "score": 6}])
        store.register_model("risk")
        log = store.log_predictions("risk@v1")
        log.add(store.get("scoring", {"id": KEY}), 0.875, ids=["p1"])
        log.close()
        client.json("withdraw", "load:l1", "--reason", "zq-wrong-jobs", "--yes")
        client.json("withdraw", "load:l4", "--reason", "zq-other", "--yes")
        client.json("withdraw", "view:scores", "--since", since, "--reason", "zq-wrong-scores", "--yes")
        client.json("explain", "p1", "--output", "decision.zip")
        with zipfile.ZipFile(server.directory / "decision.zip") as archive:
            return {name: archive.read(name) for name in archive.namelist()}


def verified(files: Files, directory: Path) -> subprocess.CompletedProcess[str]:
    with zipfile.ZipFile(directory / "given.zip", "w") as archive:
        for name, content in files.items():
            archive.writestr(name, content)
    (directory / "verify.py").write_bytes(files["verify.py"])
    words = [sys.executable, "verify.py", "given.zip"]
    return subprocess.run(words, cwd=directory, capture_output=True, text=True, check=False)


def shown(files: Files, directory: Path) -> str:
    (directory / "index.html").write_bytes(files["index.html"])
    return opened(directory / "index.html", directory / "profile")


def changed(files: Files, change: str) -> Files:
    """The archive after a change, with a proof and a page that match it."""

    def lacking(text: bytes) -> Files:
        items = cbor2.loads(files["evidence.cbor"])[3]
        (place,) = (place for place, item in enumerate(items) if text in cbor2.dumps(item))
        return {"evidence.cbor": without(files["evidence.cbor"], place)}

    if change == "removed":
        edits = {"explanation.json": b"", "explanation.salt": b""}
    elif change == "altered":
        edits = {"explanation.json": files["explanation.json"].replace(b'"withdrawn": true', b'"withdrawn": false')}
    elif change == "removed with its record":
        edits = {"explanation.json": b"", **lacking(b"explanation")}
    else:
        edits = lacking(b"wrong.csv" if change == "without a file" else b"zq-wrong-jobs")
    page = files["index.html"]
    for name, content in edits.items():
        page = page.replace(base64.b64encode(files[name]), base64.b64encode(content))
    return {name: content for name, content in (files | edits | {"index.html": page}).items() if content}


def test_it_has_the_records_of_its_values_and_no_others(files: Files) -> None:
    evidence = files["evidence.cbor"]
    assert [blake3.blake3(rows.encode()).digest() in evidence for _, _, rows in LOADS] == [True, True, True, False]
    assert [text in evidence for text in (b"zq-wrong-jobs", b"zq-wrong-scores", b"zq-other")] == [True, True, False]
    assert json.loads(files["explanation.json"])["lacks_records"] is False


@pytest.mark.long
def test_it_says_that_it_lacks_the_records_of_rows_that_are_gone(tmp_path: Path) -> None:
    definitions = """\
project: credit
entities: [{name: card, keys: [{name: card, type: int64}]}, {name: shop, keys: [{name: shop, type: int64}]}]
views:
  - {name: pay, entity: card, event_time: at, identity: row, features: [{name: shop, type: int64}]}
  - {name: by_shop, entity: shop, events: pay, aggregates: [{name: last, max: shop, over: [all]}]}
services: [{name: scoring, features: [by_shop.last_all]}]
"""
    with serving(tmp_path) as server, lineate.connect(server.address) as store:
        client = server.client
        client.json("apply", "-", stdin=definitions)
        client.write("pay.csv", "card,at,shop\n1,2024-01-01T00:00:00Z,7\n")
        client.json("ingest", "pay", "pay.csv")
        store.register_model("risk")
        log = store.log_predictions("risk@v1")
        log.add(store.get("scoring", {"shop": 7}), 0.875, ids=["p1"])
        log.close()
        client.json("erase", "--entity", "card=1", "--order", "request 1", "--yes")
        client.json("explain", "p1", "--output", "decision.zip")
    with zipfile.ZipFile(tmp_path / "decision.zip") as archive:
        files = {name: archive.read(name) for name in archive.namelist()}
    assert "may lack records" in verified(files, tmp_path).stdout
    assert "may lack records" in answers(shown(files, tmp_path))["Which decision?"]


def test_it_has_the_withdrawal_of_the_prediction_itself(tmp_path: Path) -> None:
    with serving(tmp_path) as server, lineate.connect(server.address) as store:
        client = server.client
        client.json("apply", "-", stdin=DEFINITIONS)
        store.register_model("risk")
        for name in ("p1", "p2"):
            since = datetime.now(UTC).isoformat()
            log = store.log_predictions("risk@v1")
            log.add(store.get("scoring", {"id": KEY}), 0.875, ids=[name])
            log.close()
            client.json("withdraw", "view:risk_predictions", "--since", since, "--reason", f"zq-{name}", "--yes")
        client.json("explain", "p1", "--output", "decision.zip")
    with zipfile.ZipFile(tmp_path / "decision.zip") as archive:
        files = {name: archive.read(name) for name in archive.namelist()}
    assert verified(files, tmp_path).returncode == 0
    explanation = json.loads(files["explanation.json"])
    assert (explanation["log_withdrawn"], explanation["lacks_records"]) == (True, False)
    assert [reason in files["evidence.cbor"] for reason in (b"zq-p1", b"zq-p2")] == [True, False]


def test_the_script_names_the_withdrawn_values(files: Files, tmp_path: Path) -> None:
    ended = verified(files, tmp_path)
    assert ended.returncode == 0, ended.stderr
    assert "2 of 3 values came from rows that were withdrawn: people__job, scores__score" in ended.stdout


@pytest.mark.parametrize("change", CHANGES)
def test_the_script_finds_a_change(files: Files, tmp_path: Path, change: str) -> None:
    ended = verified(changed(files, change), tmp_path)
    assert (ended.returncode, ended.stderr[:11]) == (1, "not intact:")
    assert "explanation" in ended.stderr


def test_the_script_compares_the_copy_in_the_page(files: Files, tmp_path: Path) -> None:
    page = changed(files, "altered")["index.html"]
    assert "different explanations" in verified(files | {"index.html": page}, tmp_path).stderr
    bare = {name: changed(files, "removed with its record")[name] for name in ("evidence.cbor", "verify.py")}
    assert "explanation.json is missing" in verified(bare | {"index.html": page}, tmp_path).stderr
    assert "proves nothing about any prediction" in verified(bare, tmp_path).stdout


@pytest.mark.long
def test_the_page_opens_with_the_decision(files: Files, tmp_path: Path) -> None:
    page = shown(files, tmp_path)
    decision, origins, *_ = answers(page).values()
    assert decision.startswith("credit/risk@v1 predicted 0.875 2 of 3 values came from rows that were withdrawn")
    assert f"id={KEY}" in decision
    assert "<b>cook</b>" in decision
    assert "1 warning about the decision" in page
    assert "load:credit/l1 has a withdrawal : zq-wrong-jobs" in origins


@pytest.mark.long
@pytest.mark.parametrize("change", CHANGES)
def test_the_page_finds_a_change(files: Files, tmp_path: Path, change: str) -> None:
    page = shown(changed(files, change), tmp_path)
    assert page.startswith(' data-state="bad"')
    assert "explanation" in answers(page)["Do the proofs hold?"]
    assert "0.875" not in page
