"""URLs in the place of paths, with SeaweedFS for S3. Also Delta tables as input, and loads with a name."""

import json
import random
import re
from datetime import UTC, datetime

import deltalake
import lineate
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from lineate import _parts
from program import Lineate
from pyarrow.fs import FileSelector
from source_servers import s3  # noqa: F401
from test_object_stores import azure

pytestmark = pytest.mark.filterwarnings("ignore::lineate.DataWarning")
THING = lineate.Entity("thing", {"id": "int64"})
TIME = datetime(2024, 1, 1, tzinfo=UTC)


class Bucket:
    """A bucket, as other programs see it."""

    def __init__(self, server):
        self.url, self.fs, self.env = server.bucket(), server.fs, server.env
        self.name = self.url.removeprefix("s3://")

    def write(self, key, text=""):
        with self.fs.open_output_stream(f"{self.name}/{key}") as stream:
            stream.write(text.encode())

    def read(self, key):
        with self.fs.open_input_stream(f"{self.name}/{key}") as stream:
            return stream.read()

    def table(self, key):
        return pq.read_table(pa.BufferReader(self.read(key)))

    def keys(self, prefix):
        found = self.fs.get_file_info(FileSelector(f"{self.name}/{prefix}", recursive=True, allow_not_found=True))
        return sorted(file.path.removeprefix(f"{self.name}/") for file in found if file.is_file)


@pytest.fixture(scope="module")
def bucket(s3):  # noqa: F811
    return Bucket(s3)


@pytest.fixture(autouse=True)
def program(shared, bucket, tmp_path, monkeypatch):
    """The command line. It and the package get credentials; the server, which runs already, has none."""
    for name, value in bucket.env.items():
        monkeypatch.setenv(name, value)
    monkeypatch.chdir(tmp_path)
    return Lineate(tmp_path, ("--addr", shared.address))


def define(store, name, features=None, **more):
    view = lineate.View(name, THING, features or {"x": "int64"}, event_time="ts", **more)
    store.apply(lineate.Service(name, [view]), quiet=True, yes=True)


def rows(*values):
    return pa.table({"id": list(values), "ts": [TIME] * len(values), "x": list(values)})


def csv(value):
    return f"id,ts,x\n{value},2024-01-01T00:00:00Z,{value}\n"


def stored(store, view, column="x"):
    return store.history(view).to_arrow().sort_by("id")[column].to_pylist()


def test_a_prefix_is_read_like_a_directory(shared, program, bucket):
    define(shared, "sales", {"x": "int64", "city": "string"})
    for key, text in {"city=Bonn/a.csv": csv(1), "city=Kiel/b.csv": csv(2), "_SUCCESS": "", "_tmp/c": csv(3)}.items():
        bucket.write(f"sales/{key}", text)
    sales = f"{bucket.url}/sales"
    names = [source["name"] for source in program.json("ingest", "sales", sales)["sources"]]
    expected = [f"{sales}/city=Bonn/a.csv", f"{sales}/city=Kiel/b.csv"]
    assert [re.sub(r" \(ETag [0-9a-f-]+\)$", "!", name) for name in names] == [f"{name}!" for name in expected]
    assert stored(shared, "sales", "city") == ["Bonn", "Kiel"]

    bucket.write("sales/city=Ulm/d.csv", csv(4))
    assert shared.ingest("sales", f"{sales}/*/?.csv") == 1
    assert stored(shared, "sales", "city") == ["Bonn", "Kiel", "Ulm"]
    view, _ = lineate.infer(f"{sales}/", "inferred", keys="id")
    assert set(view.features) == {"x", "city"}
    labels = shared.training_set(f"{sales}/city=Kiel/b.csv", "sales")
    assert labels.to_arrow()["sales__x"].to_pylist() == [2]

    bucket.write("ice/metadata/v1.metadata.json", "{}")
    bucket.write("ice/data/a.csv", csv(5))
    assert "Iceberg" in program.refused("ingest", "sales", f"{bucket.url}/ice/data/a.csv")
    assert "no such object" in program.refused("ingest", "sales", f"{sales}/none.csv", kind="not_found")


def test_an_output_is_whole_and_only_replaced_on_request(shared, program, bucket):
    define(shared, "out", {"x": "bytes"})
    # More than one part of an upload.
    values = [random.Random(seed).randbytes(60_000) for seed in range(100)]
    shared.ingest("out", pa.table({"id": range(100), "ts": [TIME] * 100, "x": values}))
    export = ("export", "out", "--output", f"{bucket.url}/out/a.parquet")
    bucket.write("out/a.parquet", "mine")
    assert "--force" in program.refused(*export, kind="already_exists")
    assert bucket.read("out/a.parquet") == b"mine"
    program.json(*export, "--force")
    assert bucket.table("out/a.parquet").sort_by("id")["x"].to_pylist() == values


def test_the_package_saves_to_a_url_unless_reading_fails(shared, bucket, monkeypatch):
    define(shared, "saved")
    shared.ingest("saved", rows(1))
    shared.export("saved", f"{bucket.url}/saved/a.parquet")
    assert bucket.table("saved/a.parquet")["x"].to_pylist() == [1]

    def fail(*_):
        raise RuntimeError("the server went away")

    history = shared.history("saved")
    monkeypatch.setattr(type(history), "batches", fail)
    with pytest.raises(RuntimeError):
        history.save(f"{bucket.url}/saved/b.parquet")
    assert bucket.keys("saved") == ["saved/a.parquet"]


@pytest.mark.long
def test_the_parts_of_a_training_set_are_verified_in_their_bucket(shared, program, bucket):
    define(shared, "parted")
    shared.ingest("parted", rows(1, 2))
    _parts.make(shared, [rows(id).drop_columns("x") for id in (1, 2)], "parted", output=f"{bucket.url}/parted")
    assert program.json("dataset", "verify", "parted")["parts"]["checked"] == 2
    missing, changed = (key for key in bucket.keys("parted") if key.endswith(".parquet"))
    bucket.fs.delete_file(f"{bucket.name}/{missing}")
    bucket.write(changed, "other")
    findings = program.run("dataset", "verify", "parted", "--format", "json").findings()
    assert {f"parted/{one['subject']}": one["kind"] for one in findings} == {missing: "not_found", changed: "corrupt"}


def test_a_delta_table_is_read_at_its_current_version(shared, program, bucket):
    define(shared, "lake", identity="row")
    url = f"{bucket.url}/lake"
    for table, options in (("lake", None), (url, bucket.env)):
        deltalake.write_deltalake(table, rows(9), storage_options=options)
        deltalake.write_deltalake(table, rows(1, 2), mode="overwrite", storage_options=options)
    assert [source["name"] for source in program.json("ingest", "lake", url)["sources"]] == [f"{url} (Delta version 1)"]
    assert shared.ingest("lake", "lake") == 0
    assert stored(shared, "lake") == [1, 2]


def test_an_export_keeps_a_delta_table_up_to_date(shared, program, bucket):
    define(shared, "copied")
    url = f"{bucket.url}/copied"
    export = ("export", "copied", "--as", "delta", "--output", url)
    shared.ingest("copied", rows(1))
    assert program.json(*export)["version"] == 0
    shared.ingest("copied", rows(2))
    bucket.write("copied/lineate-of-a-killed-export.parquet", "rows")
    report = program.json(*export, "--vacuum", "0s")
    assert (report["version"], report["written_rows"], report["deleted_files"]) == (1, 1, 1)
    files = deltalake.DeltaTable(url, storage_options=bucket.env).file_uris()
    assert sorted(bucket.table(file.removeprefix(f"{bucket.url}/"))["x"][0].as_py() for file in files) == [1, 2]
    assert "history of a view" in program.refused("ingest", "copied", url)


def test_backups_are_incremental_pruned_and_restored(opened, bucket, tmp_path):
    program, url = Lineate(tmp_path, ("--addr", opened.address)), f"{bucket.url}/backups"
    define(opened, "kept")
    opened.ingest("kept", rows(1))
    first = program.json("backup", url)
    opened.ingest("kept", rows(2))
    second = program.json("backup", url)
    assert 0 < second["copied_bytes"] < second["bytes"]

    orphan = f"backups/blobs/00/{'0' * 64}"
    bucket.write(orphan, "of an unfinished backup")
    assert program.json("backup", "prune", url, "--keep", "1")["removed"] == [first["backup"]]
    assert bucket.read("backups/LOCK") == b""
    blobs = bucket.keys("backups/blobs")
    assert orphan not in blobs and len(blobs) == second["files"]

    restored = Lineate(tmp_path, ("--data-dir", "restored"))
    restored.json("restore", url, "--erasures-from", url)
    restored.json("export", "kept", "--output", "kept.parquet")
    assert sorted(pq.read_table("kept.parquet")["x"].to_pylist()) == [1, 2]

    assert program.json("backup", "verify", url)["verified"]
    bucket.write(blobs[0], "damaged")
    damaged = program.run("backup", "verify", url, "--format", "json")
    assert (damaged.code, json.loads(damaged.stdout)["verified"]) == (1, False)


def test_a_refusal_is_an_error_without_credentials(shared, program, bucket, monkeypatch, tmp_path):
    define(shared, "refused")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "a-wrong-secret")
    url = f"{bucket.url}/refused"
    for words in (
        ("backup", url),
        ("ingest", "refused", url),
        ("ingest", "refused", "s3://key:a-wrong-secret@bucket/a.csv"),
        ("export", "refused", "--output", f"{url}/a.csv", "--force"),
        ("export", "refused", "--output", url, "--as", "delta"),
    ):
        message = program.run(*words, "--format", "json").error()["message"]
        assert "credentials" in message and "a-wrong-secret" not in message, message
    assert bucket.keys("refused") == list(tmp_path.iterdir()) == []


@pytest.mark.long
def test_azure_is_written_and_read(shared, program, monkeypatch):
    define(shared, "blue")
    define(shared, "again")
    shared.ingest("blue", rows(1))
    with azure() as container:
        for name, value in container.settings.items():
            monkeypatch.setenv(name, value)
        shared.export("blue", "az://container/blue/a.parquet")
        program.json("ingest", "again", "az://container/blue")
        for _ in range(2):
            program.json("export", "blue", "--as", "delta", "--output", "az://container/table", "--vacuum", "0s")
    assert stored(shared, "again") == [1]


def test_a_load_with_a_name_happens_once(shared, program):
    define(shared, "named", identity="row")
    assert shared.ingest("named", rows(1), once="monday") == 1
    with pytest.warns(lineate.DataWarning, match="named `monday`"):
        assert shared.ingest("named", rows(1, 2), once="monday") == 0
    assert program.json("ingest", "named", program.write("a.csv", csv(3)), "--once", "monday")["already_loaded"]
    assert program.json("ingest", "named", "a.csv", "--once", "tuesday")["rows"] == 1
    assert stored(shared, "named") == [1, 3]
    with pytest.raises(lineate.InvalidError, match="excludes"):
        shared.ingest("named", rows(4), once="friday", again=True)
