"""The main paths of the package. `test_package_oldest.py` runs these tests with `requirements-oldest.txt`."""

import asyncio
import multiprocessing
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from uuid import UUID

import google.protobuf
import grpc
import lineate
import lineate.aio
import pandas as pd
import polars as pl
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from program import ROOT, serving

START = datetime(2024, 1, 1, tzinfo=UTC)
LABELS = {"k": [1, 2], "event_timestamp": [START + timedelta(hours=1)] * 2}
VALUES = {
    "bool": True,
    "int32": -7,
    "int64": 2**53 + 1,
    "float32": 0.5,
    "float64": 0.1,
    "string": "größer",
    "bytes": b"\x00\xff",
    "timestamp": START,
    "date": date(1969, 12, 31),
    "duration": timedelta(seconds=90),
    "decimal(12,2)": Decimal("12.34"),
    "uuid": UUID(int=7),
    "json": '{"a":1}',
    "list<json>": ["1", None],
    "map<string,json>": {"a": "[]"},
    "struct<doc:json,raw:bytes>": {"doc": "true", "raw": b"\xff"},
    "vector<float32,2>": [1.0, 2.0],
}
# PyArrow returns maps as pairs, and has no type for UUIDs before version 18.
RETURNED = VALUES | {"uuid": UUID(int=7).bytes, "map<string,json>": [("a", "[]")]}


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    with serving(tmp_path_factory.mktemp("oldest")) as server, lineate.connect(server.address) as store:
        define(store, "plain", ["float64"])
        yield store


def define(store: lineate.Store, name: str, types: list[str]) -> None:
    """Defines a view and a service with a feature of each type. The key 1 has values, and the key 2 nulls."""
    features = {f"x{number}": data_type for number, data_type in enumerate(types)}
    view = lineate.View(name, lineate.Entity("e", {"k": "int64"}), features)
    store.apply(view, lineate.Service(name, [view]), quiet=True)
    rows = [{feature: VALUES[data_type] for feature, data_type in features.items()}, dict.fromkeys(features)]
    store.push(view, [{"k": key, "event_timestamp": START} | row for key, row in enumerate(rows, 1)])


def test_the_pinned_releases_are_imported():
    pins = (ROOT / "python/requirements-oldest.txt").read_text()
    modules = {"grpcio": grpc, "protobuf": google.protobuf, "pyarrow": pa, "pandas": pd, "polars": pl}
    for name, module in modules.items():
        assert f"\n{name}=={module.__version__}\n" in pins


# Files with vectors are read in another way.
@pytest.mark.parametrize(("name", "types"), [("every", list(VALUES)), ("no_vector", list(VALUES)[:-1])])
def test_every_type_has_the_same_value_on_every_route(store, tmp_path, name, types):
    define(store, name, types)
    expected = [[RETURNED[data_type] for data_type in types], [None] * len(types)]
    made = store.training_set(LABELS, name, name=name)
    features, columns = made.features, [f"x{number}" for number in range(len(types))]
    looked_up = store.get(name, {"k": [1, 2]})
    store.history(name).save(tmp_path / "history.parquet")
    tables = {
        "lookup": looked_up.to_arrow(),
        "training set": made.to_arrow(columns=features),
        "batches": pa.Table.from_batches(made.batches(rows=1), made.schema).select(features),
        "history": store.history(name).to_arrow().sort_by("k").select(columns),
        "saved": pq.read_table(tmp_path / "history.parquet").sort_by("k").select(columns),
        "query": store.sql(f'SELECT * FROM "{name}" ORDER BY k').to_arrow(columns=columns),
    }
    for route, table in tables.items():
        assert [list(row.values()) for row in table.to_pylist()] == expected, route
    assert list(store.get(name, {"k": 1})[0].values()) == expected[0]
    pd.testing.assert_frame_equal(made.to_pandas(columns=features), looked_up.to_pandas())
    document = features[types.index("json")]
    assert made.to_polars(columns=[document])[document].to_list() == [VALUES["json"], None]

    # What was read can be written again.
    store.ingest(
        name,
        tables["training set"]
        .rename_columns(columns)
        .append_column("k", [[3, 4]])
        .append_column("event_timestamp", [[START] * 2]),
    )
    assert list(store.get(name, {"k": [3, 4]})) == list(looked_up)


@pytest.mark.parametrize(
    ("name", "frame"), [("arrow", pa.table), ("pandas", pd.DataFrame), ("polars", pl.DataFrame), ("lazy", pl.LazyFrame)]
)
def test_frames_are_rows_labels_and_entities(store, name, frame):
    rows = frame({"k": [1, 2], "at": [START] * 2, "amount": [0.5, None], "note": ["a", "b"]})
    view, service = lineate.infer(rows, name, keys="k")
    store.apply(view, service, quiet=True)
    assert store.ingest(view, rows) == 2
    expected = {f"{name}__amount": [0.5, None], f"{name}__note": ["a", "b"]}
    assert store.get(service, frame({"k": [1, 2]})).to_arrow().to_pydict() == expected
    made = store.training_set(frame(LABELS), service)
    assert made.to_polars(columns=made.features).to_dict(as_series=False) == expected


def test_a_model_is_traced_and_logs_predictions(store):
    with store.run("train"):
        made = store.training_set(LABELS, "plain")
        model = store.register_model("churn", {"weights": b"1"}, datasets=[made])
    assert made.verify() and "view:main/plain@v1" in str(store.trace(model))
    log = store.log_predictions(model)
    log.add(store.get("plain", {"k": 1}), 0.25)
    log.close()
    assert store.history(log.view).to_arrow(columns=["k", "output"]).to_pylist() == [{"k": 1, "output": 0.25}]


def test_a_directory_is_opened_and_errors_have_their_kind(tmp_path):
    with lineate.open(tmp_path / "store") as store, pytest.raises(lineate.NotFoundError, match="no definitions yet"):
        store.view("absent")


def test_a_coroutine_looks_features_up(store):
    async def look_up():
        async with await lineate.aio.connect(store.address) as connected:
            return await connected.get("plain", {"k": 1})

    assert asyncio.run(look_up())[0] == {"plain__x0": 0.1}


def test_a_fork_of_a_connected_process_connects(store):
    views = store.views()

    def work():
        assert lineate.connect(store.address).views() == views
        assert store.views() == views

    fork = multiprocessing.get_context("fork").Process(target=work, daemon=True)
    fork.start()
    fork.join(60)
    assert fork.exitcode == 0 and store.views() == views
