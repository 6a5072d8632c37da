"""Erasures replace the hashes of the rows that they leave, so training sets are certified after them."""

import datetime
import json
import re
import struct
import subprocess
import sys
import tarfile
import zipfile
from pathlib import Path

import blake3
import cbor2
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq
import pytest
from program import DEADLINE_S, ROOT, Lineate, module_of, running_cluster, serving
from test_cluster_values import Cluster

DEFINITIONS = """
project: shop
entities: [{name: card, keys: [{name: id, type: int64}]}, {name: shop, keys: [{name: m, type: int64}]}]
views:
- {name: pay, entity: card, event_time: at, identity: row,
   features: [{name: m, type: int64}, {name: amount, type: int64}, {name: note, type: string}]}
- {name: takings, entity: shop, events: pay, aggregates: [{name: took, sum: amount, over: [36500d]}]}
services:
- {name: cards, features: [pay.amount]}
- {name: shops, features: ["takings.*"]}
"""
# More keys than ranges of buckets, so that the stored order is not that of the load.
CARDS = range(40)
# The note of one loaded row. Compression leaves it as it is.
MARK = "Qz7Xw1Kj9Vb3Lp5T"
VERIFIED = "the store says that until then they matched the hash from their arrival"


def fill(store: Lineate) -> None:
    """A load and a stream, with a row of every card in each."""
    store.json("apply", "-", stdin=DEFINITIONS)
    for day, command in enumerate(["ingest", "push"], start=1):
        notes = {20: MARK} if command == "ingest" else {}
        lines = [
            f"{card},2024-01-0{day}T00:00:00Z,{card % 2},{card},{notes.get(card, 'AZ'[card % 2])}" for card in CARDS
        ]
        store.json(command, "pay", store.write(f"{command}.csv", "\n".join(["id,at,m,amount,note", *lines])))


def create(store: Lineate, name: str, service: str = "cards", keys=range(10)) -> None:
    header = f"{'id' if service.startswith('cards') else 'm'},event_timestamp\n"
    labels = store.write("labels.csv", header + "".join(f"{key},2024-06-01T00:00:00Z\n" for key in keys))
    store.json("dataset", "create", name, "--spine", labels, "--service", service)


def erase(store: Lineate, card: int) -> list[str]:
    return store.json("erase", "--entity", f"card={card}", "--order", "request", "--yes")["left"]


def check(directory: Path) -> subprocess.CompletedProcess:
    line = [sys.executable, directory / "leaks.py"]
    return subprocess.run(line, capture_output=True, text=True, timeout=DEADLINE_S, check=False)


def certified(store: Lineate, name: str, output: str | None = None) -> list[str]:
    """What the checker says about erased rows."""
    directory = store.directory / (output or name)
    assert store.json("dataset", "certify", name, "--output", directory)["certified"]
    ended = check(directory)
    assert ended.returncode == 0, ended.stdout + ended.stderr
    return [line for line in ended.stdout.splitlines() if "erased" in line]


def refusal(store: Lineate, name: str) -> str:
    return store.refused("dataset", "certify", name, "--output", "refused", kind="not_found")


def hashes_in(directory: Path) -> list[tuple[str, bytes]]:
    """The salted hashes in the evidence of a certificate, each with the kind of its record."""
    items = cbor2.loads((directory / "evidence.cbor").read_bytes())[3]
    texts = [(cbor2.loads(entry)[2], text) for entry, _, texts, _ in items for _, text in texts]
    return [(kind, cbor2.loads(text)[1][0]) for kind, text in texts if text.startswith(b"\xa2\x00\x01")]


def stored_bytes(directory: Path) -> bytes:
    return b"".join(path.read_bytes() for path in directory.rglob("*") if path.is_file())


def crc32c(data: bytes) -> bytes:
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = (crc >> 1) ^ (0x82F63B78 * (crc & 1))
    return struct.pack("<I", crc ^ 0xFFFFFFFF)


def change_a_stored_row(place: Lineate) -> None:
    """Changes a value in the segments that have it, and the checksums in their key indexes."""
    blobs = {path: path.read_bytes() for path in (place.directory / "store/blobs").glob("??/*")}
    segments = {path: old for path, old in blobs.items() if old.startswith(b"PAR1") and MARK.encode() in old}
    assert segments
    for segment, old in segments.items():
        new, checksum = old.replace(MARK.encode(), MARK[::-1].encode()), crc32c(old)
        ((index, keys),) = [one for one in blobs.items() if one[1].startswith(b"LNTKEYIX") and checksum in one[1]]
        body, footer = keys[:-68].replace(checksum, crc32c(new)), keys[-68:]
        start = footer[:48] + crc32c(body[struct.unpack_from("<Q", footer)[0] :])
        for path, content in ((segment, new), (index, body + start + crc32c(start) + footer[56:])):
            path.unlink()
            path.write_bytes(content)


@pytest.mark.long
def test_sets_from_before_between_and_after_two_erasures_are_certified(tmp_path):
    with serving(tmp_path) as server:
        store = server.client
        fill(store)
        create(store, "before")
        create(store, "totals_before", "shops", [0, 1])
        assert certified(store, "before", "untouched") == []
        erase(store, 30)
        create(store, "between")
        assert len(certified(store, "between", "once")) == 2
        began = datetime.datetime.now(datetime.UTC)
        erase(store, 31)
        create(store, "after", keys=CARDS)
        create(store, "totals_after", "shops", [0, 1])
        for name, order in (("before", "after"), ("between", "after"), ("after", "before"), ("totals_after", "before")):
            said = certified(store, name)
            (time,) = {re.search(r"since (\S+),", line)[1] for line in said}
            assert datetime.datetime.fromisoformat(time) > began
            assert said == [
                f"pay@v1: 2 rows of {what} were erased, and the other 38 are unchanged since {time}, "
                f"{order} the training set was made; {VERIFIED}"
                for what in ("load 1", "a stream")
            ]
        assert "removed events that view takings@v1 reads; create it again" in refusal(store, "totals_before")
        assert store.json("rehash", "pay")["records"] == 0
        store.verified()

    # Whatever could confirm a guess of the erased rows is missing: the hashes of files, and all earlier ones.
    assert sorted(kind for kind, _ in hashes_in(tmp_path / "after")) == ["assertion", "assertion", "dataset"]
    earlier = {one for name in ("untouched", "once") for kind, one in hashes_in(tmp_path / name) if kind != "dataset"}
    file = blake3.blake3((tmp_path / "ingest.csv").read_bytes())
    assert file.digest() in earlier and file.hexdigest().encode() in stored_bytes(tmp_path / "untouched")
    archive = stored_bytes(tmp_path / "after")
    assert [one for one in earlier if one in archive or one.hex().encode() in archive] == []
    replaced, kept = hashes_in(tmp_path / "once"), stored_bytes(tmp_path / "store")
    assert [one in kept for kind, one in replaced if kind == "assertion"] == [False, False]


def test_the_evidence_of_a_model_lacks_the_hash_of_a_file_whose_load_has_lost_rows(place):
    fill(place)
    other = place.write("other.csv", "id,at,m,amount,note\n1,2024-01-03T00:00:00Z,1,1,A")
    place.json("ingest", "pay", other)
    erase(place, 30)
    create(place, "later")
    place.json("model", "register", "risk", "--dataset", "later")
    place.json("evidence", "model:risk@v1", "--output", "risk.zip")
    with zipfile.ZipFile(place.directory / "risk.zip") as archive:
        content = b"".join(map(archive.read, archive.namelist()))
    files = [blake3.blake3(path.read_bytes()) for path in (place.directory / "ingest.csv", other)]
    found = [(file.digest() in content, file.hexdigest()[:12].encode() in content) for file in files]
    assert found == [(False, False), (True, True)]
    as_before = {"LINEATE_PROTECT_RECORDS": "false"}
    assert place.run("evidence", "model:risk@v1", "--output", "whole.zip", env=as_before).code == 0
    with zipfile.ZipFile(place.directory / "whole.zip") as archive:
        assert files[0].digest() in archive.read("evidence.cbor")


@pytest.mark.long
def test_the_evidence_of_a_model_lacks_the_hashes_of_a_removed_version(place):
    """The erasure only finds the copies of the rows, so the first load has lost none."""
    head = DEFINITIONS.partition("views:")[0]
    view = "views: [{name: pay, entity: card, event_time: at, features: [{name: amount, type: %s}]}]\n"
    place.json("apply", "-", stdin=head + view % "int32")
    file = place.write("old.csv", "id,at,amount\n1,2024-01-01T00:00:00Z,5\n30,2024-01-01T00:00:00Z,6\n")
    place.json("ingest", "pay", file)
    place.json("apply", "-", "--yes", stdin=head + view % "int64")
    place.json("fill", "pay")
    place.json("remove", "view:pay@v1", "--yes")
    place.json("apply", "-", stdin=head + "services: [{name: cards, features: [pay.amount]}]")
    create(place, "few")
    place.json("model", "register", "risk", "--dataset", "few")

    def hashed(name: str) -> set[str]:
        place.json("evidence", "model:risk@v1", "--output", f"{name}.zip")
        with zipfile.ZipFile(place.directory / f"{name}.zip") as archive:
            archive.extractall(place.directory / name)
        digest = blake3.blake3(file.read_bytes()).digest()
        return {kind for kind, one in hashes_in(place.directory / name) if kind == "load" or one == digest}

    assert hashed("before") == {"source", "load"}
    erase(place, 30)
    assert hashed("after") == set()


@pytest.mark.parametrize("source", ["load 1", pytest.param("a stream", marks=pytest.mark.long)])
def test_the_checker_finds_rows_that_were_changed_after_the_erasure(place, source):
    fill(place)
    erase(place, 30)
    create(place, "later")
    place.json("dataset", "certify", "later", "--output", "later")
    leaks, file = module_of(place.directory / "later/leaks.py"), place.directory / "later/views/pay@v1.parquet"
    evidence, rows = leaks.Evidence((place.directory / "later/evidence.cbor").read_bytes()), pq.read_table(file)
    # No label reads this row.
    is_it = pc.and_(pc.equal(rows["id"], 39), pc.equal(rows["__load"].is_valid(), source == "load 1"))
    amounts = pc.if_else(is_it, pa.scalar(0, pa.int64()), rows["amount"])
    pq.write_table(rows.set_column(rows.column_names.index("amount"), "amount", amounts), file)
    with pytest.raises(ValueError, match=f"the rows of {source} in pay were changed"):
        leaks.check(evidence)
    pq.write_table(rows.filter(pc.invert(is_it)), file)
    with pytest.raises(ValueError, match=f"38 of the 39 rows of {source}"):
        leaks.check(evidence)


@pytest.mark.long
def test_rows_that_were_changed_before_an_erasure_are_erased_and_get_no_hash(place):
    fill(place)
    change_a_stored_row(place)
    create(place, "early")
    assert "load:shop/l1: its rows do not match their hash" in refusal(place, "early")

    (warning,) = [line for line in erase(place, 30) if "hash" in line]
    assert warning.startswith("the rows of load:shop/l1 did not match their hash")
    assert place.rows() == 78
    create(place, "late")
    assert "found that the rows of load:l1 of view pay did not match their hash" in refusal(place, "late")
    run = place.run("rehash", "pay", "--format", "json")
    assert (run.code, json.loads(run.stdout)["records"]) == (1, 0)

    place.json("withdraw", "load:l1", "--reason", "changed", "--yes")
    create(place, "without")
    assert len(certified(place, "without")) == 1


def test_stored_rows_that_were_changed_after_an_erasure_are_not_certified(place):
    fill(place)
    erase(place, 30)
    change_a_stored_row(place)
    create(place, "later")
    assert "load:shop/l1: its rows do not match their hash" in refusal(place, "later")


@pytest.mark.long
def test_a_hash_of_remaining_rows_is_only_erased_by_its_word(place):
    fill(place)
    erase(place, 30)
    create(place, "later")
    place.json("erase", "load:l1", "--yes")
    assert len(certified(place, "later")) == 2
    place.json("erase", "load:l1", "--what", "hashes", "--yes")
    assert "the hashes of load:l1 of view pay were erased" in refusal(place, "later")
    assert place.json("rehash", "pay")["rows"] == 39
    load, stream = certified(place, "later", "again")
    assert "an operator recorded a hash" in load and stream.endswith(VERIFIED)


@pytest.mark.long
def test_an_operator_records_the_hash_that_an_earlier_release_left_out(place):
    with tarfile.open(ROOT / "crates/lineate/tests/fixtures/format-4.tar.gz") as archive:
        archive.extractall(place.directory, filter="data")
    place.json("dataset", "create", "shop/early_set", "--spine", "labels.csv", "--service", "shop/churn@v2")
    since, command = re.search(r"sales from (\S+) to .*`lineate (.*)`", refusal(place, "shop/early_set")).groups()
    assert place.json(*command.split())["records"] == 1
    assert place.json(*command.split())["records"] == 0
    unverified = "an operator recorded a hash without comparing them with the one from their arrival"
    (said,) = certified(place, "shop/early_set", "early")
    assert said.endswith(f"after the training set was made; {unverified}")

    # A later erasure compares the rows with that hash, which does not make it a better one.
    rows = pq.read_table(next((place.directory / "early/views").glob("sales*")))
    customer = rows.filter(pc.field("__commit_time") == datetime.datetime.fromisoformat(since))["id"][0]
    place.json("erase", "--entity", f"shop/customer={customer}", "--order", "request", "--yes")
    place.json("dataset", "create", "shop/late_set", "--spine", "labels.csv", "--service", "shop/churn@v2")
    in_row_table = "the store once hashed them without comparing them with the hash from their arrival"
    later = [line for line in certified(place, "shop/late_set", "late") if line.endswith(in_row_table)]
    assert len(later) == 1 and said.partition(",")[0] != later[0].partition(",")[0]
    assert "before the training set was made" in later[0]
    place.verified()


@pytest.mark.long
def test_a_restore_erases_the_replaced_hash_and_records_another(tmp_path):
    with serving(tmp_path) as server:
        store, restored = server.client, Lineate(tmp_path, ("--data-dir", "restored"))
        fill(store)
        erase(store, 30)
        create(store, "first")
        certified(store, "first")
        store.json("backup", "backups")
        erase(store, 31)
        restored.json("restore", "backups", "--erasures-from", server.address)
    replaced = [one for kind, one in hashes_in(tmp_path / "first") if kind == "assertion"]
    assert [one in stored_bytes(tmp_path / "backups") for one in replaced] == [True, True]
    create(restored, "second")
    said = certified(restored, "second")
    assert ["2 rows of" in line and line.endswith(VERIFIED) for line in said] == [True, True]
    restored.verified()
    assert [one in stored_bytes(tmp_path / "restored") for one in replaced] == [False, False]


def test_a_repeated_erasure_names_what_is_left_again(place):
    fill(place)
    create(place, "totals", "shops", [0, 1])
    left = erase(place, 30)
    assert "shop/totals@v1" in " ".join(left)
    assert erase(place, 30) == left


@pytest.mark.long
def test_a_follower_erases_rehashes_and_certifies(tmp_path):
    with running_cluster(tmp_path) as started:
        cluster = Cluster(tmp_path, started)
        follower = cluster.follower()
        fill(follower)
        erase(follower, 30)
        follower.json("erase", "load:l1", "--what", "hashes", "--yes")
        assert follower.json("rehash", "pay")["records"] == 1
        erase(follower, 31)
        create(follower, "later", keys=CARDS)
        load, stream = certified(follower, "later")
        assert "2 rows of load 1" in load and "an operator recorded" in load and stream.endswith(VERIFIED)
        for node in cluster.nodes:
            node.verified()
