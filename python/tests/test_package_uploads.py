"""Loads of many files with the Python package."""

import time

import lineate
import pytest
from program import serving

VIEW = lineate.View("v", lineate.Entity("user", {"k": "int64"}), {"x": "int64"})


def files(directory, count):
    paths = [directory / f"{number}.csv" for number in range(count)]
    for number, path in enumerate(paths):
        path.write_text(f"k,event_timestamp,x\n{number},2024-01-01T00:00:00Z,1\n")
    return paths


@pytest.mark.long
def test_too_many_files_are_refused_before_any_is_sent(opened, tmp_path):
    opened.apply(VIEW, quiet=True)
    reports = []
    with pytest.raises(lineate.ResourceExhaustedError, match="too many files: 4097, but the limit .* is 4096"):
        opened.ingest(VIEW, files(tmp_path, 1) * 4097, on_progress=lambda *report: reports.append(report))
    assert reports == []


def test_a_load_that_fails_between_two_files_leaves_no_upload(tmp_path):
    paths = files(tmp_path, 3)
    with serving(tmp_path) as server, lineate.connect(server.address) as store:
        store.apply(VIEW, quiet=True)
        waiting = tmp_path / "store" / "tmp"
        counts = []

        def remove_last(*_):
            counts.append(len(list(waiting.glob("upload-*"))))
            paths[-1].unlink(missing_ok=True)

        with pytest.raises(lineate.InvalidError, match="cannot read"):
            store.ingest(VIEW, paths, on_progress=remove_last)
        assert max(counts) >= 1
        deadline = time.monotonic() + 60
        while list(waiting.glob("upload-*")):
            assert time.monotonic() < deadline
            time.sleep(0.01)
        assert store.ingest(VIEW, paths[:2]) == 2


@pytest.mark.long
def test_an_erasure_removes_the_upload_of_a_refused_command(tmp_path):
    [labels] = files(tmp_path, 1)
    with serving(tmp_path) as server, lineate.connect(server.address) as store:
        store.apply(VIEW, quiet=True)
        server.client.refused("dataset", "create", "set", "--spine", labels.name, "--service", "typo", kind="not_found")
        assert server.client.json("erase", "--entity", "user=0", "--order", "case 1", "--yes")["left"] == []
        assert list((tmp_path / "store" / "tmp").glob("upload-*")) == []


@pytest.mark.long
@pytest.mark.filterwarnings("ignore::lineate.DataWarning")
def test_an_evaluation_sends_lost_outputs_again(opened, tmp_path, monkeypatch):
    opened.apply(VIEW, lineate.Service("s", [VIEW]), quiet=True)
    opened.ingest(VIEW, files(tmp_path, 2))
    labels = [{"k": k, "event_timestamp": "2024-01-02T00:00:00Z", "y": k} for k in (0, 1)]
    holdout = opened.training_set(labels, "s")
    model = opened.register_model("m")
    upload = opened._client.upload
    sent = []

    def losing_the_first(*arguments):
        sent.append(upload(*arguments))
        sent[0].upload_id = "1"
        return sent[-1]

    monkeypatch.setattr(opened._client, "upload", losing_the_first)
    assert opened.evaluate(model, holdout, [0.1, 0.9], label="y").metrics["auc"] == 1
    assert len(sent) == 2
