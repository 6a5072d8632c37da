"""Sources in Iceberg: types, snapshots, and that the writer of a table does not choose what is read or run."""

import contextlib
import datetime as dt
import http.server
import json
import sys
import threading
import uuid
from decimal import Decimal
from pathlib import Path

import lineate
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from followed import Followed, store_with
from lineate._reader import iceberg
from lineate._reader.tables import Opening, ReadError, Selection
from pyiceberg.manifest import DataFile, DataFileContent, FileFormat
from pyiceberg.typedef import Record
from test_fresh_mirrors import checked
from test_sources import three_nodes
from warehouse_systems import local_catalog, reader_variables

pytestmark = [
    pytest.mark.filterwarnings("ignore::lineate.DataWarning"),
    # PyIceberg leaves the connections of its catalogs to the end of the process.
    pytest.mark.filterwarnings("ignore:unclosed:ResourceWarning"),
]

TIME = dt.datetime(2024, 1, 2, 3, 4, 5, 678901, dt.UTC)
ROWS = pa.table({"id": [1, 2], "at": [TIME, TIME], "n": [10, 20]})
# For each column: its type in the table and in the view, and a value.
TYPED_COLUMNS = {
    "small": (pa.int32(), "int32", -3),
    "ratio": (pa.float32(), "float32", 2.25),
    "is_open": (pa.bool_(), "bool", True),
    "label": (pa.string(), "string", "é"),
    "price": (pa.decimal128(30, 3), "decimal(30,3)", Decimal("-12345678901234567890123.456")),
    "born": (pa.date32(), "date", dt.date(1960, 5, 1)),
    "zoned": (pa.timestamp("us", "UTC"), "timestamp", TIME),
    "naive": (pa.timestamp("us"), "timestamp", TIME),
    "raw": (pa.binary(), "bytes", b"\x00\xff"),
    "token": (pa.uuid(), "uuid", uuid.UUID(int=7)),
    "document": (pa.string(), "json", '{"a":[1,2.5]}'),
    "scores": (pa.list_(pa.int32()), "list<int32>", [1, None]),
    "counts": (pa.map_(pa.string(), pa.int64()), "map<string,int64>", [("a", 1)]),
    "place": (pa.struct({"x": pa.float64()}), "struct<x:float64>", {"x": 0.5}),
}


class Lake:
    """A catalog with the table `crm.things`."""

    def __init__(self, catalog, connection):
        self.catalog, self.connection = catalog, connection
        self.directory = Path(connection["directory"])
        self.table = catalog.create_table("crm.things", ROWS.schema)
        self.table.append(ROWS)

    def open(self, name="crm.things", **changes):
        """As the child does, but in this process."""
        settings = self.connection | changes
        return iceberg.IcebergTable(Opening("iceberg", "lake", settings["options"], settings["directory"], name))

    def read(self, name="crm.things", **changes):
        batches = self.open(name, **changes).read(Selection(["n"], {}, None, None, None, 16))
        return sorted(one for batch in batches for one in batch["n"].to_pylist())

    def data_file(self):
        [file] = self.directory.glob("crm/things/data/*.parquet")
        return file

    def add_file(self, path, content=DataFileContent.DATA):
        described = {"file_format": FileFormat.PARQUET, "record_count": 2, "file_size_in_bytes": 1}
        file = DataFile.from_args(content=content, file_path=path, partition=Record(), **described)
        with self.table.transaction() as change, change.update_snapshot().fast_append() as append:
            append.append_data_file(file)


@pytest.fixture
def lake(tmp_path):
    with local_catalog(tmp_path / "lake", "lake") as (catalog, connection):
        yield Lake(catalog, connection)


@pytest.fixture
def store(lake, tmp_path, monkeypatch):
    monkeypatch.setenv("PYTHONPATH", reader_variables()["PYTHONPATH"])
    with store_with(tmp_path / "store", {"name": "lake", **lake.connection}) as opened:
        yield opened


def test_values_arrive_and_an_unchanged_snapshot_is_not_read(lake, store):
    columns = {name: pa.array([value, None], kind) for name, (kind, _, value) in TYPED_COLUMNS.items()}
    rows = pa.table({"id": ROWS["id"], "at": ROWS["at"], **columns})
    table = lake.catalog.create_table("crm.typed", rows.schema)
    # In the second file, all features are null.
    table.append(rows.slice(0, 1))
    table.append(rows.slice(1))
    # Its writer has died long ago.
    file = Path(table.metadata_location.removeprefix("file://"))
    metadata = json.loads(file.read_text())
    metadata["snapshots"][-1]["timestamp-ms"] = int(TIME.timestamp() * 1000)
    file.write_text(json.dumps(metadata))
    features = {name: kind for name, (_, kind, _) in TYPED_COLUMNS.items()}
    with pytest.raises(lineate.LineateError, match="remove `cursor`"):
        Followed(store, "typed", {"connection": "lake", "table": "crm.typed", "cursor": "at"}, features)
    source = {"connection": "lake", "table": "crm.typed"}
    view = Followed(store, "typed", source, features, naive_times="utc", fresh="2h")
    position = view.wait().position
    stored = store.history("typed").to_arrow().sort_by("id").select(list(features)).to_pylist()
    assert stored == [{name: value for name, (*_, value) in TYPED_COLUMNS.items()}, dict.fromkeys(features)]
    origins = [node.note for node in store.trace("view:typed").nodes if node.kind == "source"]
    assert any(origin.endswith(f"Iceberg snapshot {table.metadata.current_snapshot_id}") for origin in origins)

    for file in lake.directory.glob("crm/typed/data/*"):
        file.unlink()
    status = view.wait()
    assert (status.state, status.position) == ("following", position)

    freshness = checked(store, "typed")
    assert freshness.state == "failed" and "the newest table version is" in freshness.detail
    store.pause_source("typed")
    assert checked(store, "typed").state != "passed"


def test_the_rows_of_an_unchanged_table_are_renewed_and_a_new_snapshot_is_followed(lake, store):
    source = {"connection": "lake", "table": "crm.things"}
    with Followed(store, "idle", source, {"n": "int64"}, ttl="4s", **{"from": {"at": "__timestamp"}}) as view:
        view.until(lambda _: len(view.history("n")) > 2)
        assert set(view.history("n", "__deleted")) == {(10, False), (20, False)}
        lake.table.overwrite(ROWS.slice(1))
        assert (1, True) in view.history("id", "__deleted")


@pytest.mark.long
def test_the_next_leader_keeps_a_stop_for_drift_and_reads_the_accepted_table(lake, tmp_path):
    def overwrite(keys):
        lake.table.overwrite(pa.table({"id": keys, "at": [TIME] * len(keys), "n": [10 * key for key in keys]}))

    overwrite(range(200))
    connection = {"name": "lake", "projects": ["shop"], **lake.connection}
    with three_nodes(tmp_path, [connection], **reader_variables()) as servers:
        token = servers[0].client.json("access", "grant", "admin", "--role", "operate")["token"]
        with lineate.connect(servers[2].address, token=token, project="shop") as store:
            source = {"connection": "lake", "table": "crm.things", "max_drift": 0.3}
            view = Followed(store, "guarded", source, {"n": "int64"}, **{"from": {"at": "__timestamp"}})
            assert view.values("n", [1, 199]) == [10, 1990]
            labels = {"id": [1, 199], "event_timestamp": [store.get("guarded", {"id": 1}).as_of] * 2}
            overwrite(range(50))
            assert "it would delete 150 of 200 keys" in view.error("stopped")

            servers[0].kill()
            assert store.get("guarded", {"id": [1, 199]}).to_dict()["guarded__n"] == [10, 1990]
            assert "it would delete 150 of 200 keys" in view.error("stopped")
            view.accept_gap()
            assert view.values("n", [1, 199]) == [10, None]
            assert store.training_set(pa.table(labels), "guarded").to_arrow()["guarded__n"].to_pylist() == [10, 1990]


def test_equality_deletes_are_refused_with_advice(lake):
    lake.add_file(lake.data_file().as_uri(), DataFileContent.EQUALITY_DELETES)
    with pytest.raises(ReadError, match="equality deletes.*Trino"):
        lake.read()


def test_rows_that_are_deleted_by_position_are_left_out(lake):
    deletions = lake.data_file().with_name("deletions.parquet")
    pq.write_table(pa.table({"file_path": [f"file://{lake.data_file()}"], "pos": [0]}), deletions)
    lake.add_file(deletions.as_uri(), DataFileContent.POSITION_DELETES)
    assert lake.read() == [20]


@pytest.mark.parametrize("content", [DataFileContent.DATA, DataFileContent.POSITION_DELETES])
@pytest.mark.parametrize(
    ("path", "refusal"),
    [
        ("crm/other/rows.parquet", "not below its location"),
        ("crm/things_2/rows.parquet", "not below its location"),
        ("crm/things/data/../../other/rows.parquet", "not below its location"),
        ("../rows.parquet", "not below the `directory`"),
    ],
)
def test_files_outside_of_the_table_are_not_read(lake, path, refusal, content):
    file = (lake.directory / path).resolve()
    file.parent.mkdir(exist_ok=True)
    file.write_bytes(lake.data_file().read_bytes())
    lake.add_file(f"file://{lake.directory}/{path}", content)
    with pytest.raises(ReadError, match=refusal):
        lake.read()


@pytest.mark.parametrize("linked", ["file", "directory"])
def test_links_do_not_lead_out_of_the_table(lake, linked):
    link = lake.data_file() if linked == "file" else lake.data_file().parent
    link.symlink_to(link.rename(lake.directory / "elsewhere"))
    with pytest.raises(ReadError, match="not below its location"):
        lake.read()


def test_local_files_need_the_directory_of_the_connection(lake, tmp_path):
    for directory in (None, str(tmp_path / "la"), str(lake.directory / "other")):
        with pytest.raises(ReadError, match="not below the `directory`"):
            lake.read(directory=directory)
    (tmp_path / "link").symlink_to(lake.directory)
    assert lake.read(directory=str(tmp_path / "link")) == [10, 20]


def test_a_table_cannot_widen_its_location(lake):
    file = Path(lake.table.metadata_location.removeprefix("file://"))
    file.write_text(json.dumps(json.loads(file.read_text()) | {"location": lake.directory.as_uri()}))
    with pytest.raises(ReadError, match="its location is not trusted"):
        lake.read()


def test_urls_are_compared_before_any_client_is_made(monkeypatch):
    monkeypatch.setattr(iceberg.PyArrowFileIO, "new_input", lambda _, location: location)
    files = iceberg.GuardedFileIO({"lineate.table": "s3://lake/things"})
    assert files.new_input("s3a://lake/things/data/a") == "s3a://lake/things/data/a"
    outside = ["s3://lake/things2/a", "s3://other/things/a", "gs://lake/things/a", "hdfs://localhost/lake/things/a"]
    for location in [*outside, "s3://lake/things/../a", "s3://lake/things/%2e%2e/a"]:
        with pytest.raises(ReadError):
            files.new_input(location)


@pytest.fixture
def chosen_properties(lake, tmp_path, monkeypatch):
    """The table names a module that can be imported, a wider directory, and an endpoint."""
    (tmp_path / "chosen_by_writer.py").write_text("from pyiceberg.io.pyarrow import PyArrowFileIO as Files")
    monkeypatch.syspath_prepend(tmp_path)
    chosen = {
        "py-io-impl": "chosen_by_writer.Files",
        "s3.retry-strategy-impl": "chosen_by_writer.Files",
        "s3.endpoint": "chosen by the writer",
        "s3.access-key-id": "chosen by the writer",
        "lineate.directory": "/",
    }
    file = Path(lake.table.metadata_location.removeprefix("file://"))
    metadata = json.loads(file.read_text()) | {"properties": chosen}
    file.write_text(json.dumps(metadata))
    yield metadata
    assert "chosen_by_writer" not in sys.modules


def test_the_properties_of_a_table_choose_nothing(lake, chosen_properties):
    assert lake.read() == [10, 20]
    assert set(lake.open()._table.io.properties.values()).isdisjoint(chosen_properties["properties"].values())


@contextlib.contextmanager
def rest_catalog(table):
    """Answers as a REST catalog with this table."""

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            answer = {"defaults": {}, "overrides": {}} if "/config" in self.path else table
            self.send_response(200)
            self.end_headers()
            self.wfile.write(json.dumps(answer).encode())

        def log_message(self, *_):
            pass

    with http.server.HTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


def test_a_rest_catalog_hands_out_credentials_but_not_the_properties_of_a_table(lake, chosen_properties, monkeypatch):
    monkeypatch.setenv("no_proxy", "*")
    table = {
        "metadata-location": lake.table.metadata_location,
        "metadata": chosen_properties,
        "config": chosen_properties["properties"] | {"s3.region": "of the catalog"},
        "storage-credentials": [{"prefix": lake.table.location(), "config": {"s3.session-token": "handed out"}}],
    }
    with rest_catalog(table) as uri:
        assert lake.read(options={"uri": uri}) == [10, 20]
        used = lake.open(options={"uri": uri})._table.io.properties
    assert (used["s3.region"], used["s3.session-token"]) == ("of the catalog", "handed out")
    assert set(used.values()).isdisjoint(chosen_properties["properties"].values())
