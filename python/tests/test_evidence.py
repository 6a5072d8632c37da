"""The archive for an auditor: checked by its own script, in a browser, and by what others wrote."""

import base64
import hashlib
import html
import json
import re
import shutil
import subprocess
import sys
import zipfile
from collections.abc import Callable
from pathlib import Path
from xml.etree import ElementTree

import cbor2
import pytest
import stock
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey
from program import DEADLINE_S, ROOT, Lineate, environment, serving
from scitt_cose import verify_receipt

BROWSERS = ("chromium", "chromium-browser", "google-chrome")
QUIET = ("--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking")
LABELS = "sku,site,at,late\nsku0,7,2013-06-02T00:00:00Z,true\nsku1,7,2013-06-03T00:00:00Z,false\n"


@pytest.fixture(scope="module")
def collected(tmp_path_factory):
    """The unpacked archive of a model, in a directory, and the public key."""
    directory = tmp_path_factory.mktemp("evidence")
    store = Lineate(directory)
    stock.prepare(store)
    store.write("labels.csv", LABELS)
    store.json("dataset", "create", "spring", "--spine", "labels.csv", "--service", "shelf", "--time", "at")
    store.json("model", "register", "late", "--dataset", "spring", "--param", "seed=7", "--code", "zq-revision")
    store.json("approve", "model:late", "--note", "zq-approval")
    store.json("ledger", "new-key", "key.pem")
    with serving(directory, LINEATE_SIGNING_KEY="key.pem") as server:
        server.client.json("evidence", "model:late", "--output", "late.zip")
        verifier = server.client.json("ledger", "checkpoint")["verifier"]
    with zipfile.ZipFile(directory / "late.zip") as archive:
        assert archive.testzip() is None
        archive.extractall(directory / "late")
    return directory / "late", verifier


def verify(script: Path, *words: str | Path) -> subprocess.CompletedProcess:
    line = [sys.executable, script, *words]
    return subprocess.run(line, capture_output=True, text=True, timeout=DEADLINE_S, check=False)


def test_the_script_checks_the_archive_with_the_trusted_key(collected):
    directory, verifier = collected
    script = directory / "verify.py"
    for words in [(), (directory.with_suffix(".zip"), verifier)]:
        ended = verify(script, *words)
        assert ended.returncode == 0, ended.stderr
        assert f"signed by {verifier}" in ended.stdout
    name, key_id, _ = verifier.split("+", 2)
    wrong = f"{name}+{key_id}+{base64.b64encode(bytes([1]) + bytes(32)).decode()}"
    ended = verify(script, directory / "evidence.cbor", wrong)
    assert ended.returncode == 1
    assert "not one of this ledger" in ended.stderr


def signing(store: Lineate, keys: str, *words: str) -> dict:
    """Runs a command that signs with these keys."""
    return store.run(*words, "--format", "json", env=environment(LINEATE_SIGNING_KEY=keys)).document()


def handed_over(store: Lineate, before: str, after: str) -> tuple[Path, str]:
    """An archive that is signed with the key after another one, and the public key of that one."""
    trusted = signing(store, before, "ledger", "checkpoint")["verifier"]
    signing(store, f"{after},{before}", "ledger", "replace-key")
    archive = f"{after}.zip"
    signing(store, after, "evidence", "view:stock", "--output", archive)
    return store.directory / archive, trusted


@pytest.fixture(scope="module")
def followed(tmp_path_factory):
    """The archives of a store that was created with a key, and of the one that was restored from it."""
    store = Lineate(tmp_path_factory.mktemp("keys"))
    for key in ("first.pem", "second.pem", "third.pem"):
        store.json("ledger", "new-key", key)
    store.json("init", "--signing-key", "first.pem")
    store.write("stock.yaml", stock.DEFINITIONS)
    store.json("apply", "stock.yaml")
    archives = [handed_over(store, "first.pem", "second.pem")]
    store.json("backup", "backups")
    restored = Lineate(store.directory, ("--data-dir", "restored"))
    restored.json("restore", "backups", "--no-later-erasures")
    return [*archives, handed_over(restored, "second.pem", "third.pem")]


def test_the_script_follows_the_keys_from_that_of_the_first_record(followed):
    for archive, trusted in followed:
        ended = verify(ROOT / "crates/evidence/src/archive/verify.py", archive, trusted)
        assert ended.returncode == 0, ended.stderr
        assert "signed by" in ended.stdout and trusted not in ended.stdout


def script_of(directory: Path):
    sys.path.insert(0, str(directory))
    try:
        import verify as script
    finally:
        sys.path.pop(0)
    return script


def test_a_record_behind_the_end_of_the_ledger_is_refused(collected):
    script = script_of(collected[0])
    with pytest.raises(ValueError, match="not in the ledger"):
        script.root_of([(3, bytes(32)), (9, bytes(32))], 0, 4, [bytes(32), bytes(32)])


def kinds_of(data: bytes) -> list[str]:
    """The kind of each record of evidence."""
    return [cbor2.loads(item[0])[2] for item in cbor2.loads(data)[3]]


def without(data: bytes, left_out: int) -> bytes:
    """The same evidence without one of its records. The proof is a valid one for the others."""
    evidence = cbor2.loads(data)
    leaves = [(cbor2.loads(item[0])[1], hashlib.sha256(b"\x00" + item[0]).digest()) for item in evidence[3]]
    wanted, old, new = leaves[left_out][0], evidence[4][::-1], []

    def root(part: list, start: int, end: int) -> tuple[bytes, bool]:
        """The root of a part of the tree, and whether it has other records than that one."""
        if not part:
            new.append(old[-1])
            return old.pop(), False
        if end - start == 1:
            if part[0][0] == wanted:
                new.append(part[0][1])
            return part[0][1], part[0][0] != wanted
        middle, proved = start + (1 << ((end - start - 1).bit_length() - 1)), len(new)
        left = root([leaf for leaf in part if leaf[0] < middle], start, middle)
        right = root([leaf for leaf in part if leaf[0] >= middle], middle, end)
        whole = hashlib.sha256(b"\x01" + left[0] + right[0]).digest()
        if not (left[1] or right[1]):
            new[proved:] = [whole]
        return whole, left[1] or right[1]

    root(leaves, 0, int(evidence[2].split("\n")[1]))
    items = evidence[3][:left_out] + evidence[3][left_out + 1 :]
    return cbor2.dumps(evidence | {3: items, 4: new})


def test_a_record_that_was_left_out_is_missed(collected):
    """All of those from which the model was made. Others, such as approvals, have the same proof."""
    directory, verifier = collected
    script, data = script_of(directory), (directory / "evidence.cbor").read_bytes()
    missed = set()
    for place, kind in enumerate(kinds_of(data)):
        # Without these, it is not known who signed.
        if kind in ("genesis", "signing_key"):
            continue
        try:
            script.check(without(data, place), verifier)
        except ValueError as error:
            assert "is missing, from which this was made" in str(error), (kind, error)
            missed.add(kind)
    assert missed == {"source", "view", "service", "load", "dataset", "run", "model"}


def test_folded_evidence_may_lack_only_what_brought_rows(collected):
    script = script_of(collected[0])

    def entry(record: bytes, kind: str, fields: dict) -> tuple:
        return {2: kind, 3: record}, b"", cbor2.dumps({2: fields})

    entries = [entry(b"set", "dataset", {9: [b"all"]}), entry(b"all", "collection", {1: [b"load"]})]
    assert script.check_complete(b"set", entries, True) == 1
    assert script.check_complete(b"set", entries[:1], True) == 1
    without_view = [*entries, entry(b"load", "load", {1: b"view", 2: [b"view"]})]
    without_service = [entry(b"set", "dataset", {3: b"service"})]
    for given, is_folded in [(entries, False), (entries[:1], False), (without_view, True), (without_service, True)]:
        with pytest.raises(ValueError, match="is missing"):
            script.check_complete(b"set", given, is_folded)


def test_every_changed_byte_is_found(collected, tmp_path):
    directory, verifier = collected
    script = script_of(directory)
    data = (directory / "evidence.cbor").read_bytes()
    script.check(data, verifier)
    # The records begin behind the checkpoint, whose last signature may have bits that Base64 ignores.
    start = data.index(b"\n", data.index("\u2014 lineate.dev".encode()))
    unseen = []
    for place in range(start + 1, len(data), 7):
        changed = bytearray(data)
        changed[place] ^= 1
        try:
            script.check(bytes(changed), verifier)
        except Exception:  # noqa: BLE001 - whatever it is, it was found
            continue
        unseen.append(place)
    assert unseen == []


def test_the_receipt_is_one_of_the_ledger(collected):
    directory, verifier = collected
    public = Ed25519PublicKey.from_public_bytes(base64.b64decode(verifier.split("+", 2)[2])[1:])
    key = public.public_bytes(serialization.Encoding.PEM, serialization.PublicFormat.SubjectPublicKeyInfo)
    proof = (directory / "subject.tlog-proof").read_text()
    entry = base64.b64decode(re.search(r"^extra (.*)$", proof, flags=re.M)[1])
    receipt = (directory / "subject.cose").read_bytes()
    checked = verify_receipt(receipt, leaf_entry_hex=entry.hex(), log_public_key_pem=key)
    assert checked.ok, checked.errors


def browser() -> str:
    """A browser, or a skip."""
    found = [path for path in map(shutil.which, BROWSERS) if path]
    if not found:
        pytest.skip("skip[no-chromium]: the page of an archive was not opened in a browser")
    return found[0]


def opened(page: Path, profile: Path) -> str:
    """What the body of a page has after its script has run, without network."""
    # Its sandbox does not work for root.
    words = ["--headless", "--no-sandbox", *QUIET, "--proxy-server=127.0.0.1:9", f"--user-data-dir={profile}"]
    ended = subprocess.run(
        [browser(), *words, "--timeout=60000", "--dump-dom", page.as_uri()],
        capture_output=True,
        env=environment(),
        timeout=DEADLINE_S,
        check=True,
    )
    return ended.stdout.decode().partition("<body")[2].partition("<script")[0]


def drawn(page: str) -> tuple[list[str], set[tuple[str, str]]]:
    """The titles of the boxes in the picture of a page, and those at the two ends of each line."""
    svg = ElementTree.fromstring(re.search(r"<svg.*</svg>", page, flags=re.S)[0])
    boxes = [
        (node.findtext("title"), *(float(node.find("rect").get(name)) for name in ("x", "y", "width", "height")))
        for node in svg.iter("g")
    ]

    def at(x: float, y: float) -> str:
        (title,) = (title for title, left, top, wide, high in boxes if 0 <= x - left <= wide and 0 <= y - top <= high)
        return title

    lines = ([float(number) for number in re.findall(r"[-\d.]+", line.get("d"))] for line in svg.iter("path"))
    return [box[0] for box in boxes], {(at(*line[:2]), at(*line[-2:])) for line in lines}


def answers(page: str) -> dict[str, str]:
    """The text of each section of a page by its heading, in order."""
    sections = re.findall(r"<section[^>]*><h2[^>]*>(.*?)</h2>(.*?)</section>", page, flags=re.S)
    return {heading: " ".join(html.unescape(re.sub(r"<[^>]*>", " ", rest)).split()) for heading, rest in sections}


def test_the_page_shows_and_checks_the_evidence_offline(collected, tmp_path):
    directory, _ = collected
    page = opened(directory / "index.html", tmp_path / "profile")
    assert page.startswith(' data-state="good"'), page[:2_000]
    for text in ["model:shop/late@v1", "zq-revision", "zq-approval"]:
        assert text in page, text
    nodes, edges = drawn(page)
    views = ["view:shop/sales@v1", "view:shop/stock@v1"]
    made_from = {
        "model:shop/late@v1": ["run:shop/late"],
        "run:shop/late": ["dataset:shop/spring@v1"],
        "dataset:shop/spring@v1": ["labels.csv", "load:shop/l1", "load:shop/l2", "service:shop/shelf@v1"],
        "service:shop/shelf@v1": views,
        "load:shop/l1": ["stock.parquet", "view:shop/stock@v1"],
        "load:shop/l2": ["sale.ndjson", "view:shop/sales@v1"],
    }
    assert edges == {(node, source) for node, sources in made_from.items() for source in sources}
    assert sorted(nodes) == sorted({node for edge in edges for node in edge})


def test_the_page_opens_with_the_four_answers(collected, tmp_path):
    directory, verifier = collected
    shown = answers(opened(directory / "index.html", tmp_path / "profile"))
    assert list(shown)[:4] == ["Which model?", "From what?", "Approved by whom?", "Do the proofs hold?"]
    model, inputs, approval, proofs = list(shown.values())[:4]
    assert model.startswith("late@v1 project shop")
    assert inputs.startswith("spring@v1 training set, 2 rows")
    assert all(text in inputs for text in ["stock@v1", "sales@v1", "2 loads, 3 sources"]), inputs
    assert re.fullmatch(r"local:\S+ self-approved .* UTC note zq-approval", approval), approval
    # Not every browser knows Ed25519.
    assert (proofs.startswith("Intact and signed") and verifier in proofs) or proofs.startswith("Signature not checked")


@pytest.fixture(scope="module")
def reported(tmp_path_factory):
    """The page of a model without approval or signature, from five loads of a view. Its run names a set twice."""
    store = Lineate(tmp_path_factory.mktemp("reported"))
    stock.prepare(store)
    for sold in range(2, 6):
        store.json("ingest", "sales", store.write(f"sale{sold}.ndjson", stock.sale(sold=sold)))
    store.write("labels.csv", LABELS)
    store.json("dataset", "create", "spring", "--spine", "labels.csv", "--service", "shelf", "--time", "at")
    inputs = ("--input", "training=dataset:spring", "--input", "test=dataset:spring")
    store.json("run", "start", "train", *inputs, "--param", "note=<b>zq</b>")
    store.json("model", "register", "late", "--run", "train")
    store.json("evidence", "model:late", "--output", "late.zip")
    with zipfile.ZipFile(store.directory / "late.zip") as archive:
        page = Path(archive.extract("index.html", store.directory))
    return opened(page, store.directory / "profile")


def test_the_training_set_is_listed_once(reported):
    inputs = answers(reported)["From what?"]
    assert inputs.count("spring@v1") == 1 and "(test and training)" in inputs, inputs


def test_the_page_claims_no_approval_or_signature_that_it_lacks(reported):
    shown = answers(reported)
    assert shown["Approved by whom?"] == "No approval in this archive"
    assert shown["Do the proofs hold?"].startswith("Consistent, but not signed")


def test_values_stay_text(reported):
    assert "<b>" not in reported and "note <b>zq</b>" in answers(reported)["How it was trained"]


def test_many_loads_of_a_view_share_a_box(reported):
    _, edges = drawn(reported)
    loads = "5 loads of view:shop/sales@v1"
    assert {("dataset:shop/spring@v1", loads), (loads, "5 sources"), (loads, "view:shop/sales@v1")} <= edges


# Runs in the frame of a page. It reports what is too wide, and how large the text of the graph is on the screen.
MEASURE = """<script>new MutationObserver(() => {
  const graph = document.getElementById('graph');
  const { left, right } = graph.getBoundingClientRect();
  const parts = [...graph.querySelectorAll('rect, path, text')].map((part) => part.getBoundingClientRect());
  parent.document.querySelector('output').textContent = JSON.stringify({
    boxes: graph.querySelectorAll('.node').length,
    outside: parts.filter((part) => part.left < left || part.right > right).length,
    scrolls: document.documentElement.scrollWidth > document.documentElement.clientWidth,
    scale: Math.round(graph.getScreenCTM().a * 10) / 10,
  });
}).observe(document.body, { attributeFilter: ['data-ready'] });</script>"""


@pytest.mark.long
@pytest.mark.parametrize("width", [375, 1280])
def test_the_graph_fits_the_page(collected, tmp_path, width):
    # The window of a browser cannot be as narrow as a phone, but a frame can.
    source = (collected[0] / "index.html").read_text().replace("<body>", f"<body>{MEASURE}")
    frame = f'<iframe width="{width}" height="4000" srcdoc="{html.escape(source)}"></iframe>'
    (tmp_path / "framed.html").write_text(f'<meta charset="utf-8"><body><output></output>{frame}')
    measured = re.search(r"<output>(.*?)</output>", opened(tmp_path / "framed.html", tmp_path / "profile"))[1]
    assert json.loads(measured) == {"boxes": 11, "outside": 0, "scrolls": False, "scale": 1}


@pytest.mark.long
def test_the_page_follows_the_keys_from_that_of_the_first_record(followed, tmp_path):
    for number, (archive, _) in enumerate(followed):
        with zipfile.ZipFile(archive) as files:
            files.extract("index.html", tmp_path / str(number))
        page = opened(tmp_path / str(number) / "index.html", tmp_path / "profile")
        assert page.startswith(' data-state="good"'), page[:2_000]
        # Not every browser knows Ed25519.
        assert "An earlier key did not sign" not in page


def with_change(directory: Path, change: Callable[[bytes], bytes], place: Path) -> str:
    """What the page shows of other evidence."""
    source = (directory / "index.html").read_text()
    evidence = (directory / "evidence.cbor").read_bytes()
    changed = change(evidence)
    assert changed != evidence
    encoded = [base64.b64encode(data).decode() for data in (evidence, changed)]
    assert encoded[0] in source
    (place / "changed.html").write_text(source.replace(*encoded))
    return opened(place / "changed.html", place / "profile")


def test_the_page_finds_a_changed_record(collected, tmp_path):
    page = with_change(collected[0], lambda data: data.replace(b"zq-revision", b"zq-revisiom"), tmp_path)
    assert page.startswith(' data-state="bad"'), page[:2_000]
    assert answers(page)["Do the proofs hold?"].startswith("No.") and "late@v1" not in page


def test_the_page_misses_a_record_that_was_left_out(collected, tmp_path):
    def without_load(data: bytes) -> bytes:
        return without(data, next(place for place, kind in enumerate(kinds_of(data)) if kind == "load"))

    page = with_change(collected[0], without_load, tmp_path)
    assert page.startswith(' data-state="bad"') and "is missing, from which this was made" in page, page[:2_000]


def test_the_page_finds_a_wrong_signature(collected, tmp_path):
    directory, _ = collected
    signature = (directory / "checkpoint.txt").read_bytes().rstrip()[-60:-20]
    page = with_change(directory, lambda data: data.replace(signature, signature.swapcase()), tmp_path)
    # Not every browser knows Ed25519.
    assert page.startswith(' data-state="bad"') or "cannot check the signature" in page, page[:2_000]
    assert "Intact and signed" not in page
    assert "zq-approval" not in page or "cannot check the signature" in page
