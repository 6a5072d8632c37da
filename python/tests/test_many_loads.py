"""Views with so many loads that pages, traces and evidence do not list them, and that their texts are packed."""

import contextlib
import urllib.request
import zipfile
from datetime import UTC, datetime
from pathlib import Path

import cbor2
import grpc
import lineate
import pytest
from lineate import _wire
from program import Lineate, serving
from test_derived_views import eventually
from test_evidence import opened, verify

BUSY = lineate.View("busy", lineate.Entity("user", {"id": "int64"}), {"x": "float64"}, event_time="ts")


def load(store: lineate.Store, directory: Path, number: int, files: int = 1) -> None:
    folder = directory / "files" / f"zq-{number:04}"
    folder.mkdir(parents=True)
    for key in range(number * files, (number + 1) * files):
        (folder / f"{key}.csv").write_text(f"id,ts,x\n{key},2024-01-01T00:00:00Z,1.5\n")
    store.ingest("busy", folder)


@pytest.mark.long
def test_the_page_of_a_view_counts_all_its_loads_and_files(tmp_path: Path) -> None:
    with serving(tmp_path) as server, lineate.connect(server.address) as store:
        store.apply(lineate.Service("reader", [BUSY]), yes=True, quiet=True)
        for number in range(1_003):
            load(store, tmp_path, number)
        server.client.json("withdraw", "load:l5", "--yes")
        direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with direct.open(f"http://{server.address}/node?name=view:busy") as reply:
            page = reply.read().decode()
    for expected in ("1,003 files", "1,002 loads", "withdrawn rows", "only files, views and services"):
        assert expected in page


@pytest.mark.long
def test_folded_archives_verify_and_earlier_clients_get_all_records(tmp_path: Path) -> None:
    with serving(tmp_path) as server, lineate.connect(server.address) as store:
        store.apply(lineate.Service("reader", [BUSY]), yes=True, quiet=True)
        for number in range(66):
            load(store, tmp_path, number, files=76)
        labels = [{"id": 1, "ts": datetime.now(UTC)}]
        store.register_model("risk", datasets=[store.training_set(labels, "reader", name="labelled", time="ts")])
        log = store.log_predictions("risk@v1")
        log.add(store.get("reader", {"id": 1}), 0.5, ids=["p1"])
        log.close()
        server.client.json("withdraw", "load:l40", "--yes")
        server.client.json("evidence", "model:risk@v1", "--output", "model.zip")
        server.client.json("explain", "p1", "--output", "prediction.zip")
        with grpc.insecure_channel(server.address, [("grpc.enable_http_proxy", 0)]) as channel:
            request = _wire.ExplainRequest(prediction_id="p1").SerializeToString()
            parts = channel.unary_stream("/lineate.v1.Explanations/Archive")(request)
            unfolded = b"".join(_wire.EvidencePart.FromString(part).data for part in parts)
    for name in ("model", "prediction"):
        with zipfile.ZipFile(tmp_path / f"{name}.zip") as archive:
            archive.extractall(tmp_path / name)
            evidence = archive.read("evidence.cbor")
        assert len(cbor2.loads(evidence)[3]) < 200
        assert b"zq-0039" in evidence
        ended = verify(tmp_path / name / "verify.py")
        assert ended.returncode == 0, ended.stderr
        assert "left out and not checked" in ended.stdout
    page = opened(tmp_path / "model/index.html", tmp_path / "profile")
    assert "left out and not checked" in page
    assert "withdrawal" in page
    # The first file is the evidence: a map of five fields, which begins with its version.
    assert unfolded.startswith(bytes.fromhex("a50001"))


@pytest.mark.long
def test_a_folded_archive_has_the_run_of_a_load_of_its_decision(tmp_path: Path) -> None:
    with serving(tmp_path) as server, lineate.connect(server.address) as store:
        store.apply(lineate.Service("reader", [BUSY]), yes=True, quiet=True)
        for number in range(66):
            with store.run("nightly"):
                load(store, tmp_path, number, files=76)
        labels = [{"id": 1, "ts": datetime.now(UTC)}]
        store.register_model("risk", datasets=[store.training_set(labels, "reader", name="labelled", time="ts")])
        log = store.log_predictions("risk@v1")
        log.add(store.get("reader", {"id": 20 * 76}), 0.5, ids=["p1"])
        log.close()
        server.client.json("explain", "p1", "--output", "prediction.zip")
    with zipfile.ZipFile(tmp_path / "prediction.zip") as archive:
        evidence = archive.read("evidence.cbor")
        archive.extractall(tmp_path)
    assert len(cbor2.loads(evidence)[3]) < 200
    assert b"zq-0020" in evidence
    ended = verify(tmp_path / "verify.py")
    assert "left out and not checked" in ended.stdout, ended.stderr


def files_with(directory: Path, text: bytes) -> int:
    count = 0
    for file in directory.rglob("*"):
        with contextlib.suppress(FileNotFoundError, IsADirectoryError):
            count += text in file.read_bytes()
    return count


@pytest.mark.long
def test_a_time_before_a_pack_is_restored_without_a_text_that_was_erased_from_the_pack(tmp_path: Path) -> None:
    restored = Lineate(tmp_path, ("--data-dir", "restored"))
    with serving(tmp_path) as server, lineate.connect(server.address) as store:
        store.apply(BUSY, yes=True, quiet=True)
        server.client.json("backup", "backups")
        for number in range(5):
            load(store, tmp_path, number)
        early = datetime.now(UTC).isoformat()
        for number in range(5, 140):
            load(store, tmp_path, number)
        (data,) = (blobs.parent for blobs in tmp_path.glob("*/blobs") if blobs.parent.name != "backups")
        eventually(lambda: files_with(data / "blobs", b"zq-"), lambda files: files < 40)
        server.client.json("backup", "backups")
        server.client.json("erase", "load:l1", "--yes")
        assert files_with(data, b"zq-0000") == 0
        restored.json("restore", "backups", "--at", early, "--erasures-from", server.address)
        server.client.json("backup", "backups")
        server.client.json("backup", "prune", "backups", "--keep", "1")
    restored.json("verify")
    assert [files_with(tmp_path / "restored", path) for path in (b"zq-0000", b"zq-0004", b"zq-0005")] == [0, 1, 0]
    assert [files_with(tmp_path / "backups", path) for path in (b"zq-0000", b"zq-0004")] == [0, 1]
