"""`run.base_model`, with directories that are laid out like the caches of hubs. `heavy/with_hubs.py` has real ones."""

import asyncio
import hashlib
import itertools
import os
import shutil
import subprocess
import warnings
from concurrent.futures import ThreadPoolExecutor

import lineate
import pytest
from lineate import _base_models, _hubs
from program import Lineate

COMMIT, NEXT_COMMIT = "a1" * 20, "b2" * 20
FILES = {"config.json": b"{}", "model.safetensors": b"weights", "1_Pooling/config.json": b"[]"}


@pytest.fixture
def store(opened):
    opened.apply(lineate.View("usage", lineate.Entity("customer", {"id": "int64"}), {"amount": "float64"}), quiet=True)
    return opened


def sha256(content):
    return hashlib.sha256(content).hexdigest()


def written(root, files):
    for path, content in files.items():
        (root / path).parent.mkdir(parents=True, exist_ok=True)
        (root / path).write_bytes(content)
    return root


def snapshot(cache, files, commit=COMMIT):
    """As Hugging Face keeps it: links to blobs."""
    repository = written(cache / "models--acme--Tiny-LM", {f"blobs/{sha256(one)}": one for one in files.values()})
    for path, content in files.items():
        link = repository / "snapshots" / commit / path
        link.parent.mkdir(parents=True, exist_ok=True)
        link.symlink_to(os.path.relpath(repository / "blobs" / sha256(content), link.parent))
    return repository / "snapshots" / commit


def tune(store, model, path, **named):
    with store.run("tune") as run:
        base = run.base_model(path, **named)
        run.model(model, {"weights": model.encode()})
    return base


def tuned_from(store, base):
    return {node.title for node in store.trace(base, down=True).nodes if node.kind == "model"} - {base.node}


def last_run(store, tmp_path):
    runs = Lineate(tmp_path, ("--addr", store.address)).json("run", "list")["runs"]
    return next(run for run in runs if run["job"] == "tune")


def test_a_trace_finds_all_that_was_tuned_from_the_same_files(store, tmp_path):
    base = tune(store, "first", snapshot(tmp_path / "cache", FILES))
    listing = "".join(f"{sha256(FILES[path])}  {path}\n" for path in sorted(FILES)).encode()
    assert base.name == "main/base_acme_tiny_lm@v1"
    assert base.parameters == {"name": "acme/Tiny-LM", "revision": COMMIT, "sha256": sha256(listing)}
    assert {path.name: path.read_bytes() for path in base.download(tmp_path / "pulled").iterdir()} == {
        "SHA256SUMS": listing
    }
    litter = {".cache/huggingface/time": b"1", ".git/HEAD": b"2", "1_Pooling/__pycache__/a.pyc": b"3"}
    assert tune(store, "second", written(tmp_path / "copy", FILES | litter), revision="7") == base
    run = last_run(store, tmp_path)
    assert run["parameters"] == {"base_model.base_acme_tiny_lm@v1": f"copy@7 sha256:{sha256(listing)}"}
    assert [(one["node"], one["role"]) for one in run["inputs"]] == [(base.node, "base_model")]
    # A model of the store is recognised, so a trace goes on through it.
    assert tune(store, "third", store.model("second").download(tmp_path / "again")).name == "main/second@v1"
    newer = tune(store, "other", snapshot(tmp_path / "cache", FILES | {"model.safetensors": b"new"}, NEXT_COMMIT))
    assert newer.name == "main/base_acme_tiny_lm@v2" and tuned_from(store, newer) == {"model:main/other@v1"}
    assert tuned_from(store, base) == {f"model:main/{name}@v1" for name in ("first", "second", "third")}
    assert base.node in {node.title for node in store.trace("model:third").nodes}
    assert store.verify()


@pytest.mark.long
@pytest.mark.parametrize("order", list(itertools.permutations(["part", "whole", "copy"])), ids="-".join)
def test_the_same_files_have_one_version_whatever_came_before(store, tmp_path, order):
    more = FILES | {"tokenizer.json": b"words"}
    paths = {"part": snapshot(tmp_path / "a", FILES), "whole": snapshot(tmp_path / "b", more)}
    paths["copy"] = written(tmp_path / "copy", more)
    bases = {name: tune(store, name, paths[name]) for name in order}
    assert bases["whole"] == bases["copy"]
    assert tuned_from(store, bases["copy"]) >= {"model:main/whole@v1", "model:main/copy@v1"}
    assert "model:main/part@v1" in tuned_from(store, bases["part"])


@pytest.mark.long
def test_a_trace_finds_later_parts_of_one_commit_unless_a_file_differs(store, tmp_path):
    base, more = tune(store, "first", snapshot(tmp_path / "a", FILES)), FILES | {"tokenizer.json": b"words"}
    later = tune(store, "second", snapshot(tmp_path / "b", more))
    tune(store, "copied", written(tmp_path / "copy", more))
    tune(store, "third", snapshot(tmp_path / "c", FILES | {"model.safetensors": b"changed"}))
    assert tuned_from(store, base) == {later.node, *(f"model:main/{name}@v1" for name in ("first", "second", "copied"))}
    # A branch can move.
    branch = {"name": "lm", "revision": "main"}
    before = tune(store, "fourth", written(tmp_path / "d", {"a": b"1", "b": b"2"}), **branch)
    tune(store, "fifth", written(tmp_path / "d", {"c": b"3"}), **branch)
    assert tuned_from(store, before) == {"model:main/fourth@v1"}


def test_no_run_waits_for_an_erased_version(store, tmp_path, monkeypatch):
    monkeypatch.setattr(_base_models, "_PAUSE_S", None)
    written(tmp_path, {"bert.pt": b"weights", "renamed.pt": b"weights"})
    base = tune(store, "first", tmp_path / "bert.pt")
    Lineate(tmp_path, ("--addr", store.address)).json("erase", base.node, "--yes")
    assert tune(store, "second", tmp_path / "bert.pt").name == base.name
    assert tune(store, "third", tmp_path / "renamed.pt").name == "main/base_renamed@v1"


@pytest.mark.parametrize(("name", "start"), [("患者モデル", "base"), ("患者 v2", "base_v2"), ("++", "base")])
def test_a_name_that_loses_its_letters_gets_its_hash(store, tmp_path, name, start):
    base = tune(store, "first", written(tmp_path / "lm", FILES), name=name)
    assert base.name == f"main/{start}_{sha256(f'base {name}'.encode())[:8]}@v1"


def test_a_base_model_after_the_model_is_warned_of(store, tmp_path):
    early, late = (written(tmp_path / name, {"w": name.encode()}) for name in ("early", "late"))
    with store.run("tune") as run, warnings.catch_warnings():
        warnings.simplefilter("error")
        run.base_model(early)
        run.model("tuned", {"weights": b"tuned"})
        run.base_model(early)
        with pytest.warns(UserWarning, match="base_late@v1 is not in the lineage of model:main/tuned@v1") as warned:
            base = run.base_model(late)
    assert warned[0].filename == __file__ and tuned_from(store, base) == set()


@pytest.mark.long
def test_runs_that_begin_together_name_one_version(store, tmp_path):
    path = written(tmp_path / "lm", FILES)
    with ThreadPoolExecutor(6) as threads:
        bases = list(threads.map(lambda number: tune(store, f"tuned_{number}", path), range(6)))
    assert {base.name for base in bases} == {store.model("base_lm").name} == {"main/base_lm@v1"}
    assert len(tuned_from(store, bases[0])) == 6


def test_a_run_that_died_while_recording_blocks_no_other(store, tmp_path, monkeypatch):
    monkeypatch.setattr(_base_models, "_PATIENCE_S", 0.3)
    path = written(tmp_path / "lm", FILES)
    assert _base_models._claim(store._client, "main", _base_models.Local.read(path, None, None), [])
    base = tune(store, "first", path)
    assert tune(store, "second", path) == base and len(tuned_from(store, base)) == 2


def test_no_other_model_gets_a_version(store, tmp_path):
    store.register_model("base_lm", {"weights": b"own"})
    first = tune(store, "first", written(tmp_path / "a", {"w": b"1"}), name="lm")
    second = tune(store, "second", written(tmp_path / "b", {"w": b"2"}), name="LM")
    assert len({"main/base_lm@v1", first.name, second.name}) == 3
    assert first.name.endswith("@v1") and second.name.endswith("@v1")
    store.register_model("without_files")
    assert tune(store, "third", written(tmp_path / "c", {"w": b""})).name == "main/base_c@v1"


def test_each_project_has_its_own(store, tmp_path):
    path = written(tmp_path / "lm", FILES)
    tune(store, "first", path)
    store.apply("project: other\nentities: [{name: user, keys: [{name: id, type: int64}]}]\n", quiet=True)

    async def in_other():
        async with await lineate.aio.connect(store.address, project="other") as other, other.run("tune") as run:
            return await run.base_model(path)

    assert asyncio.run(in_other()).name == "other/base_lm@v1"


def test_one_file_has_its_own_hash_under_any_name(store, tmp_path):
    written(tmp_path, {"checkpoints/resnet18-f37072fd.pth": b"weights", "renamed.pt": b"weights"})
    base = tune(store, "first", tmp_path / "checkpoints/resnet18-f37072fd.pth")
    assert base.parameters == {"name": "resnet18", "revision": "f37072fd", "sha256": sha256(b"weights")}
    assert tune(store, "second", tmp_path / "renamed.pt") == base


def test_sha256sum_checks_the_files_whatever_their_names_are(store, tmp_path):
    names = ["a b", "new\nline", "back\\slash", "ü", os.fsdecode(b"\xff")]
    path = written(tmp_path / os.fsdecode(b"lm\xfe"), {name: os.fsencode(name) for name in names})
    base = tune(store, "first", path)
    assert base.parameters["name"] == "lm\\xfe"
    listing = base.download(tmp_path / "pulled") / "SHA256SUMS"
    checked = subprocess.run(["sha256sum", "--check", "--strict", listing], cwd=path, capture_output=True, check=True)
    assert checked.stdout.count(b": OK\n") == len(names)


@pytest.mark.parametrize(
    ("path", "expected"),
    [
        (f"models--gpt2/snapshots/{COMMIT}", ("gpt2", COMMIT)),
        (f"models--acme--lm/snapshots/{COMMIT}/unet", ("acme/lm/unet", COMMIT)),
        ("hub/pytorch_vision_v0.10.0", ("pytorch/vision", "v0.10.0")),
        ("hub/acme_my_nets_main", ("acme/my_nets", "main")),
        ("hub/acme_nets_release_2", ("acme_nets_release_2", "")),
        ("work/my_own_nets", ("my_own_nets", "")),
    ],
)
def test_a_path_tells_the_name_and_the_revision(tmp_path, path, expected):
    assert _hubs.origin(written(tmp_path / path, {"hubconf.py": b""})) == expected


@pytest.mark.parametrize(
    ("descriptor", "expected"),
    [
        (b"Module: https://hub.example/google/nnlm/2\nDownload Time: 2024", ("google/nnlm", "2")),
        (b"Module: https://ada:secret@hub.example/nnlm/2.tar.gz?token=secret\r\n", ("nnlm", "2")),
        (b"Module: https://hub.example/nnlm.tgz", ("nnlm", "")),
        (b"Module: https://[", ("0a1b", "")),
        (b"\xff", ("0a1b", "")),
    ],
)
def test_a_descriptor_tells_them(tmp_path, descriptor, expected):
    written(tmp_path, {"0a1b.descriptor.txt": descriptor, "0a1b/saved_model.pb": b""})
    assert _hubs.origin(tmp_path / "0a1b") == expected


def test_links_keep_the_origin(tmp_path):
    cached = snapshot(tmp_path, FILES)
    (tmp_path / "current").symlink_to(cached)
    assert _hubs.origin(_hubs.place(tmp_path / "current")) == ("acme/Tiny-LM", COMMIT)
    assert _hubs.origin(_hubs.place(cached / "model.safetensors")) == ("acme/Tiny-LM/model.safetensors", COMMIT)


def test_bad_input_is_refused_and_records_nothing(store, tmp_path, monkeypatch):
    good, broken = snapshot(tmp_path / "good", FILES), snapshot(tmp_path / "broken", FILES)
    shutil.rmtree(broken.parents[1] / "blobs")
    (written(tmp_path / "loop", FILES) / "again").symlink_to(".")
    os.mkfifo(written(tmp_path / "pipe", FILES) / "pipe")
    refused = [
        ("acme/Tiny-LM", {}, lineate.NotFoundError, "download the model"),
        ("a\0b", {}, lineate.NotFoundError, "no directory or file"),
        ("", {}, lineate.InvalidError, "expected the path"),
        (None, {}, lineate.InvalidError, "expected the path"),
        (good.parents[1], {}, lineate.InvalidError, "all revisions"),
        (broken, {}, lineate.InvalidError, "download it again"),
        (tmp_path / "loop", {}, lineate.InvalidError, "cannot read"),
        (tmp_path / "pipe", {}, lineate.InvalidError, "pipe or socket"),
        (written(tmp_path / "empty", {".hidden": b""}), {}, lineate.InvalidError, "has no files"),
        (good, {"name": " "}, lineate.InvalidError, "the name of the base model"),
        (good, {"name": "x" * 2000}, lineate.InvalidError, "the name of the base model"),
        (good, {"revision": "a\nb"}, lineate.InvalidError, "the revision of the base model"),
        (good, {"revision": 2}, lineate.InvalidError, "revision"),
    ]
    with store.run("tune") as run:
        for path, named, kind, said in refused:
            with pytest.raises(kind, match=said):
                run.base_model(path, **named)
        monkeypatch.setattr(_hubs, "_MOST_ENTRIES", 3)
        with pytest.raises(lineate.ResourceExhaustedError, match="more than 3 files"):
            run.base_model(good)
    assert store.models() == [] and last_run(store, tmp_path)["inputs"] == []
