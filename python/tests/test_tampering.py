"""Every way to tamper with every file of a store: it is found, or it heals and changes nothing.

What an intruder changes as a whole, such as by putting back an older copy, is found with a head of the ledger from before.
"""

import base64
import json
import runpy
import shutil
import struct
import uuid
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

import pytest
import stock
from blake3 import blake3
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey
from program import ROOT, Lineate, clustered, copied, environment, serving
from scitt_cose import verify_consistency

LABELS = "sku,site,event_timestamp\nsku0,7,2013-06-02T00:00:00Z\n"
MADE = ("dataset:shop/first@v1", "model:shop/m@v1", "dataset:shop/later@v1")
MODEL = "the files of a model can have any content"
OUTSIDE = runpy.run_path(str(ROOT / "docs/formats/verify_log.py"))
"""A script that was written by the documents alone."""


@dataclass
class Copies:
    """A directory with a store, an older copy of it, a fork of that copy, and another store."""

    directory: Path
    head: str
    """The newest head of the ledger."""

    def restored(self) -> Lineate:
        """The store as it was."""
        self.put_back("newest")
        return Lineate(self.directory)

    def put_back(self, copy: str) -> None:
        """Puts a copy in the place of the store."""
        shutil.rmtree(self.directory / "store", ignore_errors=True)
        copied(self.directory / copy, self.directory / "store")

    def verify(self) -> str:
        """What is found in the store; nothing if it is intact, and has the head."""
        run = Lineate(self.directory).run("verify", "--head", self.head, "--format", "json")
        if run.stdout:
            report = json.loads(run.stdout)
            assert report["verified"] == (report["findings"] == []) == (run.code == 0)
            return "".join(json.dumps(finding) for finding in report["findings"])
        error = json.loads(run.stderr.splitlines()[-1])["error"]
        assert error["kind"] == "corrupt", error
        return error["message"]

    def outside(self) -> str:
        """What the script finds in FORMAT, the log and HIGH_WATER; nothing if they are intact."""
        try:
            OUTSIDE["check"](self.directory / "store")
        except (ValueError, OSError) as error:
            return str(error).replace(str(self.directory), "")
        return ""

    def continues(self) -> bool:
        """Whether `scitt-cose` accepts the store's proof that its ledger begins with the one of the head."""
        size, root = self.head.split(":")
        proof = Lineate(self.directory).json("ledger", "prove", "--since", size)
        claim = (proof["root"], int(size), proof["size"], proof["path"])
        assert verify_consistency(proof["old"].split(":")[1], *claim)
        return verify_consistency(root, *claim)


@pytest.fixture(scope="module")
def copies(tmp_path_factory) -> Copies:
    directory = tmp_path_factory.mktemp("copies")
    stock.make(Lineate(directory, ("--data-dir", "other")))
    store = Lineate(directory)
    stock.prepare(store)
    store.write("labels.csv", LABELS)
    store.write("model.bin", MODEL)
    store.json("dataset", "create", "first", "--spine", "labels.csv", "--service", "shelf")
    store.json("model", "register", "m", "--dataset", "first", "--artifact", "model.bin")
    # Afterwards, there is a checkpoint of the state.
    store.json("erase", "--entity", "item=sku2:7", "--order", "request 4711", "--yes")
    copied(directory / "store", directory / "older")
    store.json("push", "sales", "sale.ndjson")
    store.json("dataset", "create", "later", "--spine", "labels.csv", "--service", "shelf")
    copied(directory / "store", directory / "newest")
    newest = store.json("verify")
    fork = Lineate(directory, ("--data-dir", copied(directory / "older", directory / "forked").name))
    while fork.json("verify")["size"] <= newest["size"]:
        fork.json("model", "register", "forked", "--dataset", "first")
    return Copies(directory, newest["head"])


def write(path: Path, content: bytes) -> None:
    path.chmod(0o644)
    path.write_bytes(content)


def flip(path: Path) -> None:
    content = bytearray(path.read_bytes())
    # In the middle of what is used: some files have room at their end.
    at = len(content.rstrip(b"\0")) // 2
    at += next(offset for offset, byte in enumerate(content[at:]) if byte)
    content[at] ^= 0x41
    write(path, content)


def cut(path: Path) -> None:
    content = path.read_bytes()
    write(path, content[: len(content.rstrip(b"\0")) // 2])


def empty(path: Path) -> None:
    write(path, b"")


def delete(path: Path) -> None:
    path.unlink()


def reorder(path: Path) -> None:
    content = path.read_bytes()
    used = len(content.rstrip(b"\0"))
    write(path, content[used // 2 : used] + content[: used // 2] + content[used:])


def reorder_entries(path: Path) -> None:
    """Exchanges two frames of a log. Each of them stays intact."""
    content, sector = path.read_bytes(), 512
    units = [at for at in range(0, len(content.rstrip(b"\0")), sector) if content[at + 16 : at + 20] == b"LNFR"]
    one, other = (slice(at, at + sector) for at in units[-3:-1])
    changed = bytearray(content)
    changed[one], changed[other] = content[other], content[one]
    write(path, changed)


TAMPERING = (flip, cut, empty, delete, reorder)

FOUND = ("FORMAT", "log/*.log")
HEALS = ("LOCK", "CLOCK", "kv/conf", "kv/db", "kv/snap.*", "kv/SYNCED")
"""Files that are made again: the stored state from its checkpoint and the log."""

KINDS = {
    "segment, labels or training set": b"PAR1",
    "key index": b"LNTKEYIX",
    "sealed texts": b"LINETEXT",
    "checkpoint of the state": b"LINECKPT",
    "model file": MODEL.encode(),
}
"""How blobs begin. `crates/node/tests/it/ledger_files.rs` damages the only other kind, because it takes 65,536 records."""


def test_no_kind_of_file_is_left_out(copies):
    copies.restored()
    store = copies.directory / "store"
    known = {path for file in (*FOUND, *HEALS, "HIGH_WATER") for path in store.glob(file)}
    of_kinds = {kind: blobs(store, kind) for kind in KINDS}
    assert all(of_kinds.values()), of_kinds
    assert known.union(*of_kinds.values()) == {path for path in store.rglob("*") if path.is_file()}


@pytest.mark.parametrize("tamper", TAMPERING)
@pytest.mark.parametrize("file", [*FOUND, *HEALS])
def test_a_file_beside_the_blobs(copies, file, tamper):
    copies.restored()
    (path,) = (copies.directory / "store").glob(file)
    tamper(path)
    for found in (copies.outside(), copies.verify()):
        if file in HEALS:
            assert found == ""
        else:
            assert "log" in found if file.startswith("log") else file in found


@pytest.mark.parametrize("tamper", [flip, cut, empty, reorder])
def test_the_mark_of_the_last_entry(copies, tamper):
    copies.restored()
    tamper(copies.directory / "store/HIGH_WATER")
    assert "HIGH_WATER" in copies.outside() and "HIGH_WATER" in copies.verify()


def swap(copies: Copies, part: str, source: str) -> None:
    """Replaces a part of the store with that of another copy."""
    path, other = copies.directory / "store" / part, copies.directory / source / part
    if path.is_dir():
        shutil.rmtree(path)
        copied(other, path)
    else:
        write(path, other.read_bytes())


@pytest.mark.long
@pytest.mark.parametrize(
    ("part", "source", "expected"),
    [
        ("FORMAT", "other", "belongs to another store"),
        ("log", "other", "belongs to another store"),
        # A mark from before the first entry of the log says nothing, and is replaced.
        ("HIGH_WATER", "other", ""),
        ("HIGH_WATER", "older", ""),
        ("blobs", "other", MADE[2]),
        ("kv", "other", ""),
        ("log", "older", "older copy"),
        ("blobs", "older", MADE[2]),
        ("kv", "older", ""),
        ("log", "forked", "log"),
        ("HIGH_WATER", "forked", "log"),
        ("blobs", "forked", MADE[2]),
    ],
)
def test_parts_of_another_copy(copies, part, source, expected):
    copies.restored()
    swap(copies, part, source)
    assert bool(copies.outside()) == (bool(expected) and part != "blobs")
    found = copies.verify()
    assert expected in found and bool(expected) == bool(found), found
    assert found or copies.continues()


def test_the_state_of_a_fork(copies):
    """It is refused if it is ahead of the log, and otherwise made again."""
    copies.restored()
    swap(copies, "kv", "forked")
    found = copies.verify()
    assert "entries are lost" in found if found else copies.continues(), found


def test_entries_of_the_log_in_another_order(copies):
    copies.restored()
    (path,) = (copies.directory / "store/log").glob("*.log")
    reorder_entries(path)
    assert "and all later ones are affected" in copies.outside()
    assert "log" in copies.verify()


def forge(store: Path, old: bytes, new: bytes) -> None:
    """Replaces bytes in the entries of the log, and computes all its checksums and hashes again."""
    (path,) = (store / "log").glob("*.log")
    content, file, offset = bytearray(path.read_bytes()), int(path.stem, 16), 512
    chain = OUTSIDE["first_chain"](bytes(content[:offset]))
    assert old in content
    while content.startswith(b"LNFR", offset + 16):
        _, size, count, kind, frame, *_ = OUTSIDE["FRAME_HEADER"].unpack_from(content, offset + 16)
        records, at = content[offset + 60 : offset + 60 + size].replace(old, new), 0
        while at < size:
            end = at + 32 + struct.unpack_from("<I", records, at + 24)[0]
            checksum = OUTSIDE["sealed"](file, offset + 60 + at, records[at : at + 28] + records[at + 32 : end])
            struct.pack_into("<I", records, at + 28, checksum)
            at = end
        unit, chain = OUTSIDE["unit"](file, offset, frame, chain, kind, count, bytes(records))
        content[offset : offset + len(unit)] = unit
        offset += len(unit)
    write(path, content)
    mark = struct.pack("<8sIQ32s", b"LINEHIGH", 1, frame, chain)
    write(store / "HIGH_WATER", mark + struct.pack("<I", OUTSIDE["crc"](mark)))


def test_a_log_that_was_rewritten_with_its_hashes(tmp_path):
    """Its hashes have no key. Only a kept head finds this, and only in what the ledger has: not in rows that are not sealed yet."""
    store = Lineate(tmp_path)
    stock.prepare(store)
    store.write("labels.csv", LABELS)
    store.json("dataset", "create", "honest", "--spine", "labels.csv", "--service", "shelf")
    store.json("push", "sales", stdin='{"sku": "sku0", "site": 7, "at": "2013-06-09T00:00:00Z", "sold": 1234567}\n')
    copies = Copies(tmp_path, store.json("verify")["head"])

    forge(tmp_path / "store", struct.pack("<q", 1234567), struct.pack("<q", 7654321))
    assert copies.outside() == copies.verify() == ""
    store.json("export", "sales", "--output", "sales.csv")
    assert "7654321" in (tmp_path / "sales.csv").read_text()

    forge(tmp_path / "store", b"honest", b"forged")
    assert copies.outside() == ""
    assert "the ledger was changed" in copies.verify()
    assert not copies.continues()


def test_an_older_copy_and_a_fork_are_not_the_ledger_that_was_there(copies):
    copies.put_back("older")
    assert "older copy" in copies.verify()
    copies.put_back("forked")
    assert "the ledger was changed" in copies.verify()
    assert not copies.continues()


def blobs(store: Path, kind: str) -> list[Path]:
    """The blobs of a kind."""
    files = (path for path in (store / "blobs").rglob("*") if path.is_file())
    return sorted(path for path in files if path.read_bytes().startswith(KINDS[kind]))


def exchange(path: Path) -> None:
    """Exchanges the content of a blob with that of another. Blobs never change, so none has an older copy or a fork."""
    store = path.parents[2]
    other = next(other for kind in ("model file", "key index") for other in blobs(store, kind) if other != path)
    content = path.read_bytes()
    write(path, other.read_bytes())
    write(other, content)


def check_blobs(store: Lineate, files: dict[Path, str]) -> None:
    """Checks that `verify` names the same damaged blobs as `blake3`, and what needs them. `files` has their kinds."""
    damaged = [path for path in files if not path.exists() or blake3(path.read_bytes()).hexdigest() != path.name]
    findings = store.run("verify", "--format", "json").findings()
    assert len(findings) == len(damaged) > 0, (findings, damaged)
    for path in damaged:
        (finding,) = (finding for finding in findings if path.name in finding["subject"])
        assert finding["needed_by"] or files[path] == "checkpoint of the state", finding


def all_blobs(store: Path) -> dict[Path, str]:
    return {path: kind for kind in KINDS for path in blobs(store, kind)}


@pytest.mark.long
@pytest.mark.parametrize("kind", KINDS)
def test_every_blob_under_a_stopped_server(copies, kind):
    """Each blob of a kind is damaged, and each way is tried."""
    copies.restored()
    store, ways = copies.directory / "store", (*TAMPERING, exchange)
    files, paths = all_blobs(store), blobs(store, kind)
    for number in range(max(len(paths), len(ways))):
        program = copies.restored()
        ways[number % len(ways)](paths[number % len(paths)])
        check_blobs(program, files)


@pytest.mark.long
def test_blobs_under_a_running_server(copies, tmp_path):
    store = copied(copies.directory / "newest", tmp_path / "store")
    files = all_blobs(store)
    before = {path: path.read_bytes() for path in files}
    with serving(tmp_path) as server:
        for kind in KINDS:
            for tamper in (*TAMPERING, exchange):
                tamper(blobs(store, kind)[0])
                check_blobs(server.client, files)
                for path, content in before.items():
                    if not path.exists() or path.read_bytes() != content:
                        path.unlink(missing_ok=True)
                        path.write_bytes(content)
        server.client.verified()


@contextmanager
def tampered(path: Path, tamper: Callable[[Path], None], kept: Path) -> Iterator[None]:
    """Tampers with a file for a while. It stays the same file, because a server can have it open. `kept` is a free name."""
    content = path.read_bytes()
    kept.hardlink_to(path)
    tamper(path)
    yield
    write(kept, content)
    if not path.exists():
        path.hardlink_to(kept)
    kept.unlink()


RUNNING = {
    "FORMAT": ("the data directory", "flip cut empty delete reorder other", ""),
    "log/*.log": ("the Raft log", "flip cut empty delete reorder reorder_entries older forked other", ""),
    # An older mark is valid: it is not synced. So is any other one with fewer frames than the log.
    "HIGH_WATER": ("the Raft log", "flip cut empty delete reorder", "older forked other"),
    "kv/conf": ("the stored state", "flip cut reorder", "empty delete"),
    # A byte can be in a page that is no longer used.
    "kv/db": ("the stored state", "cut empty delete reorder older forked other", "flip"),
    "kv/snap.*": ("the stored state", "flip cut empty reorder", "delete older forked"),
    "kv/SYNCED": ("the stored state", "flip cut empty reorder", "delete older forked"),
    "CLOCK": (None, "", "flip cut empty delete reorder older"),
    "LOCK": (None, "", "flip cut empty delete reorder older"),
}
"""For each file: what `verify` calls it, the damage that it must find, and the damage that can be harmless."""


@pytest.mark.long
@pytest.mark.parametrize(
    ("file", "only"),
    [
        *((file, None) for file in ("FORMAT", *HEALS, "HIGH_WATER")),
        # Putting a log back loses what the server has appended since. That would be found in place of the next damage.
        *(("log/*.log", way) for way in RUNNING["log/*.log"][1].split()),
    ],
)
def test_a_file_under_a_running_server(copies, file, only, tmp_path):
    subject, harmful, harmless = RUNNING[file]
    ways = {tamper.__name__: tamper for tamper in (*TAMPERING, reorder_entries)}
    for copy in ("older", "forked", "other"):
        ways[copy] = lambda path, copy=copy: write(path, next((copies.directory / copy).glob(file)).read_bytes())
    copies.restored()
    with serving(copies.directory) as server:
        server.client.verified()
        assert copies.outside() == ""
        (path,) = (copies.directory / "store").glob(file)
        for way in [only] if only else (*harmless.split(), *harmful.split()):
            with ExitStack() as damage:
                # The server writes some of these files by itself, which can repair them. That must not go unseen.
                with server.paused():
                    damage.enter_context(tampered(path, ways[way], tmp_path / "kept"))
                    damaged = path.exists() and path.read_bytes()
                assert file not in FOUND or file.split("/")[0] in copies.outside(), way
                found = [finding["subject"] for finding in server.client.run("verify", "--format", "json").findings()]
                is_rewritten = damaged != (path.exists() and path.read_bytes())
            assert found == [subject] or (found == [] and (is_rewritten or way in harmless.split())), (way, found)
        if file in HEALS:
            flip(path)
        server.kill()
    if file in HEALS:
        assert copies.verify() == "" and copies.continues()


@pytest.mark.long
def test_the_file_that_says_which_node_of_a_cluster_it_is(tmp_path):
    def of_another_cluster(path: Path) -> None:
        lines = path.read_text().splitlines(keepends=True)
        path.write_text("".join(f"store {uuid.uuid4()}\n" if line.startswith("store ") else line for line in lines))

    def without_a_voter(path: Path) -> None:
        path.write_text("".join(path.read_text().splitlines(keepends=True)[:-1]))

    with clustered(tmp_path) as addresses:
        nodes = [Lineate(tmp_path, ("--addr", address)) for address in addresses]
        members = sorted(tmp_path.glob("cluster/node-*/MEMBER"))
        for place, node in enumerate(nodes):
            node.verified()
            for tamper in (*TAMPERING, replacing(members[place - 1]), of_another_cluster, without_a_voter):
                with tampered(members[place], tamper, tmp_path / "kept"):
                    found = node.run("verify", "--format", "json").findings()
                assert [finding["subject"] for finding in found] == ["the data directory"], (place, tamper)
            node.verified()


@pytest.fixture(scope="module")
def backups(copies) -> Path:
    """Two backups of the store, from different seconds. `other-backups` beside them has one of another store."""
    store = copies.restored()
    another = copied(copies.directory / "other", copies.directory / "another")
    Lineate(copies.directory, ("--data-dir", another.name)).json("backup", "other-backups")
    first = store.json("backup", "backups")["backup"]
    # Backups of the same second have the name of the first one, and a number.
    while True:
        store.json("model", "register", "later", "--dataset", "first")
        name = store.json("backup", "backups")["backup"]
        if not name.startswith(first):
            return copies.directory / "backups"
        (copies.directory / "backups/backups" / name).unlink()


def check_backups(backups: Path, path: Path, tamper: Callable[[Path], None]) -> None:
    """Checks that `backup verify` names a file while it is tampered with."""
    with tampered(path, tamper, backups.with_name("kept")):
        run = Lineate(backups.parent).run("backup", "verify", backups.name)
    is_gone = path.name == "STORE" and tamper is delete
    assert run.code == 1 and ("no backups" if is_gone else path.name) in run.stdout + run.stderr, (path, tamper, run)


def replacing(source: Path) -> Callable[[Path], None]:
    return lambda path: write(path, source.read_bytes())


def test_every_blob_of_a_backup(backups):
    """Each blob is damaged, and each way is tried."""
    listed = "".join(manifest.read_text() for manifest in (backups / "backups").iterdir())
    paths = sorted(path for path in (backups / "blobs").glob("*/*") if path.name in listed)
    assert len(paths) > 2 * len(TAMPERING)
    for number, path in enumerate(paths):
        ways = (*TAMPERING, replacing(paths[number - 1]))
        check_backups(backups, path, ways[number % len(ways)])
    assert Lineate(backups.parent).json("backup", "verify", backups.name)["problems"] == []


def test_the_manifests_of_backups(backups):
    older, last = sorted((backups / "backups").iterdir())
    (foreign,) = (backups.parent / "other-backups/backups").iterdir()
    for path, other in ((older, last), (last, older)):
        for tamper in (flip, cut, empty, reorder, replacing(other), replacing(foreign)):
            check_backups(backups, path, tamper)
    with tampered(last, replacing(older), backups.with_name("kept")):
        program = Lineate(backups.parent, ("--data-dir", "new"))
        assert last.name in program.refused("restore", backups.name, "--no-later-erasures", kind="corrupt")


def test_the_file_that_says_whose_backups_they_are(backups):
    for tamper in (*TAMPERING, replacing(backups.parent / "other-backups/STORE")):
        check_backups(backups, backups / "STORE", tamper)


def back_up(store: Lineate, directory: str, key: str) -> dict:
    """Makes a backup, which this key signs."""
    return store.run("backup", directory, "--format", "json", env=environment(LINEATE_SIGNING_KEY=key)).document()


@pytest.fixture
def signed(tmp_path) -> tuple[Lineate, Path, str]:
    """A store with a key, the manifest of its backup in `backups`, and the verifier."""
    store = Lineate(tmp_path)
    stock.prepare(store)
    store.json("ledger", "new-key", "key.pem")
    head = store.run("ledger", "checkpoint", "--format", "json", env=environment(LINEATE_SIGNING_KEY="key.pem"))
    store.json("erase", "--entity", "item=sku2:7", "--order", "request 4711", "--yes")
    backup = back_up(store, "backups", "key.pem")
    assert backup["verifier"] == head.document()["verifier"]
    return store, tmp_path / "backups/backups" / backup["backup"], backup["verifier"]


def rewrite(manifest: Path, change: Callable[[str], str]) -> None:
    """Changes the lines of a manifest, and gives it the hash that fits."""
    text = "".join(map(change, manifest.read_text().splitlines(keepends=True)[:-1]))
    write(manifest, f"{text}hash b3:{blake3(text.encode()).hexdigest()}\n".encode())


def without(name: str) -> Callable[[str], str]:
    return lambda line: "" if line.startswith(f"{name} ") else line


def test_an_outside_tool_checks_the_signature_of_a_backup(signed):
    store, manifest, verifier = signed
    _, _, *lines, signature, _ = manifest.read_text().splitlines(keepends=True)
    name, _, key = verifier.split("+", 2)
    message = b"lineate 2026 backup v1\0" + blake3("".join(lines).encode()).digest() + name.encode()
    Ed25519PublicKey.from_public_bytes(base64.b64decode(key)[1:]).verify(bytes.fromhex(signature.split()[2]), message)

    assert store.json("backup", "verify", "backups", "--verifier", verifier)["verifiers"] == [verifier]
    new = Lineate(store.directory, ("--data-dir", "new"))
    assert new.json("restore", "backups", "--no-later-erasures", "--verifier", verifier)["verifier"] == verifier


def test_a_manifest_that_was_removed(signed):
    store, first, verifier = signed
    middle, last = (first.with_name(back_up(store, "backups", "key.pem")["backup"]) for _ in range(2))
    kept = store.directory / "kept"

    def missed(*options: str) -> list[str]:
        run = store.run("backup", "verify", "backups", "--verifier", verifier, *options, "--format", "json")
        return [name for problem in json.loads(run.stdout)["problems"] for name in problem["backups"]]

    # An outside tool needs no more than these lines.
    assert f"\nprevious {first.name}\n" in middle.read_text() and f"\nprevious {middle.name}\n" in last.read_text()
    with tampered(middle, delete, kept):
        assert missed() == [middle.name]
        # The line is signed, so it cannot be changed to hide the gap.
        intact = last.read_bytes()
        rewrite(last, without("previous"))
        assert missed() == [last.name]
        write(last, intact)
    # The directory looks as it does after pruning, or as it did before the last backup.
    for end in (first, last):
        with tampered(end, delete, kept):
            assert missed() == [] and missed("--expect", end.name) == [end.name]
    store.json("backup", "prune", "backups", "--keep", "2")
    assert missed("--expect", middle.name, "--expect", last.name) == []


def test_a_backup_that_was_rewritten_with_its_hashes(signed):
    store, manifest, verifier = signed
    new = Lineate(store.directory, ("--data-dir", "new"))

    def check(why: str, *options: str) -> None:
        run = store.run("backup", "verify", "backups", *options, "--format", "json")
        (problem,) = json.loads(run.stdout)["problems"]
        assert run.code == 1 and why in problem["problem"] and problem["backups"] == [manifest.name], run
        assert why in new.refused("restore", "backups", "--no-later-erasures", *options, kind="corrupt")

    rewrite(manifest, without("erased_key"))
    check("its signature is wrong")
    rewrite(manifest, without("signature"))
    check("it is not signed", "--verifier", verifier)
    # Without the key, this looks like a backup of an earlier release.
    assert store.json("backup", "verify", "backups")["unsigned"] == [manifest.name]
    restored = new.run("restore", "backups", "--no-later-erasures")
    assert restored.code == 0 and "there is no signature" in restored.stdout, restored


def test_the_backup_of_a_fork_with_another_key(signed):
    store, _, verifier = signed
    store.json("ledger", "new-key", "other.pem")
    both = environment(LINEATE_SIGNING_KEY="other.pem,key.pem")
    store.run("ledger", "replace-key", "--format", "json", env=both).document()
    other = back_up(store, "forked", "other.pem")["verifier"]
    run = store.run("backup", "verify", "forked", "--verifier", verifier)
    assert run.code == 1 and "another key" in run.stdout, run
    assert store.json("backup", "verify", "forked", "--verifier", verifier, "--verifier", other)["verified"]


def test_a_new_backup_takes_no_log_from_a_forged_one(signed):
    store, manifest, _ = signed
    forged = b"not a part of the log"
    name = blake3(forged).hexdigest()
    blob = store.directory / "backups/blobs" / name[:2] / name
    blob.parent.mkdir(exist_ok=True)
    blob.write_bytes(forged)
    rewrite(manifest, lambda line: f"{line}log b3:{name} {len(forged)}\n" if line.startswith("log_record ") else line)
    rewrite(manifest, lambda line: line * 2 if name in line else line)
    rewrite(manifest, without("signature"))
    assert name not in manifest.with_name(back_up(store, "backups", "key.pem")["backup"]).read_text()


def test_a_backup_is_made_although_the_key_is_missing(signed):
    store, _, _ = signed
    run = store.run("backup", "backups", "--format", "json")
    assert run.document()["verifier"] is None and "the backup is not signed" in run.stderr, run
