"""The files of sources, and the values that Feast's clients write."""

import datetime
import json
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import lineate
import pandas as pd
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from feast import (
    BatchFeatureView,
    Entity,
    FeatureService,
    FeatureStore,
    FeatureView,
    Field,
    FileSource,
    PushSource,
    ValueType,
)
from feast.repo_config import RepoConfig
from feast.types import Float64, Int64, Json, Map, Struct, UnixTimestamp
from lineate.feast import views
from program import serving

NOW = pd.Timestamp.now("UTC").floor("s")
HOUR = pd.Timedelta("1h")
shop = Entity(name="shop", join_keys=["shop_id"], value_type=ValueType.INT64)


@pytest.fixture(scope="module")
def address(tmp_path_factory) -> Iterator[str]:
    with serving(tmp_path_factory.mktemp("server")) as server:
        yield server.address
        for opened in views._stores.values():
            opened.close()


def repository(root: Path, address: str, online_store: dict | None = None) -> FeatureStore:
    config = RepoConfig(
        project="shops",
        provider="local",
        registry=str(root / "registry.db"),
        entity_key_serialization_version=3,
        offline_store={"type": "lineate.feast.OfflineStore", "store": address},
        online_store=online_store or {"type": "lineate.feast.OnlineStore", "store": address},
        batch_engine={"type": "lineate.feast.ComputeEngine"},
    )
    return FeatureStore(config=config)


def sales(name: str, path: Path, *, is_pushed: bool = False, **features) -> FeatureView:
    source = FileSource(name=name, path=str(path), timestamp_field="ts")
    source = PushSource(name=f"{name}_pushed", batch_source=source) if is_pushed else source
    schema = [Field(name=feature, dtype=dtype) for feature, dtype in (features or {"x": Float64}).items()]
    return FeatureView(name=name, entities=[shop], schema=schema, source=source)


@pytest.mark.parametrize(("name", "path"), [("endings", "data"), ("pattern", "data/day*"), ("all", "data/*")])
def test_a_source_has_all_files_that_feast_reads(tmp_path, address, name, path):
    (tmp_path / "data/day3.parquet").mkdir(parents=True)
    (tmp_path / "data/_SUCCESS").touch()
    for key, file in enumerate(["day1.parq", "day2.pq", "day3.parquet/part-0.parquet"]):
        pd.DataFrame({"shop_id": [key], "ts": NOW - HOUR, "x": key + 0.5}).to_parquet(tmp_path / "data" / file)
    store = repository(tmp_path, address)
    store.apply([shop, sales(name, tmp_path / path)])
    store.materialize(NOW - 2 * HOUR, NOW)
    assert store.get_online_features([f"{name}:x"], {"shop_id": [0, 1, 2]}).to_dict()["x"] == [0.5, 1.5, 2.5]


def test_only_a_push_source_may_have_no_file(tmp_path, address):
    store = repository(tmp_path, address)
    store.apply([shop, sales("lost", tmp_path / "*.parquet"), sales("live", tmp_path / "none", is_pushed=True)])
    asked = pd.DataFrame({"shop_id": [1], "event_timestamp": NOW})
    with pytest.raises(lineate.NotFoundError, match="the source `lost` has no Parquet file"):
        store.materialize(NOW - HOUR, NOW, ["lost"])
    with pytest.raises(lineate.NotFoundError, match="the source `lost` has no Parquet file"):
        store.get_historical_features(asked, ["lost:x"]).to_df()
    store.materialize(NOW - HOUR, NOW, ["live"])
    store.push("live_pushed", pd.DataFrame({"shop_id": [1], "ts": NOW - HOUR, "x": 1.5}))
    assert store.get_historical_features(asked, ["live:x"]).to_df()["x"].tolist() == [1.5]


@pytest.mark.parametrize("client", ["plug_in", "remote"])
def test_documents_maps_structs_and_early_times_are_written_as_they_are(tmp_path, address, client):
    types = {"born": UnixTimestamp, "doc": Json, "tags": Map, "place": Struct({"floor": Int64})}
    store = repository(tmp_path, address)
    store.apply([shop, sales(client, tmp_path / "none", is_pushed=True, **types)])
    if client == "remote":
        store = repository(tmp_path, address, {"type": "remote", "path": f"http://{address}"})
    born = [datetime.datetime(year, 5, 1, tzinfo=datetime.UTC) for year in (1965, 1971)]
    documents = [{"a": [1, None]}, "text"]
    rows = {"shop_id": [1, 2], "ts": NOW, "born": born, "doc": [json.dumps(one) for one in documents]}
    store.write_to_online_store(client, pd.DataFrame(rows | {"tags": [{"a": "b"}] * 2, "place": [{"floor": 3}] * 2}))
    with lineate.connect(address, project="shops") as lineage:
        found = lineage.get(client, {"shop_id": [1, 2]}).to_dict()
    assert found["feast__born"] == born and list(map(json.loads, found["feast__doc"])) == documents
    assert found["feast__tags"] == [[("a", "b")]] * 2 and found["feast__place"] == [{"floor": 3}] * 2


def served(store: FeatureStore, view: str, feature: str = "x"):
    return store.get_online_features([f"{view}:{feature}"], {"shop_id": [1]}).to_dict()[feature][0]


def historical(store: FeatureStore, view: str, feature: str = "x", key: int = 1):
    asked = pd.DataFrame({"shop_id": [key], "event_timestamp": NOW})
    return store.get_historical_features(asked, [f"{view}:{feature}"]).to_arrow()[feature][0].as_py()


def test_training_in_a_notebook_does_not_change_what_is_served(tmp_path, address):
    path = tmp_path / "rows.parquet"
    pd.DataFrame({"shop_id": 1, "ts": [NOW - 5 * HOUR, NOW - HOUR], "x": [1.0, 2.0], "y": [3, 4]}).to_parquet(path)
    view = sales("shared", path, is_pushed=True)
    production = repository(tmp_path, address)
    production.apply([shop, view])
    production.materialize(NOW - 9 * HOUR, NOW - 3 * HOUR)
    production.push("shared_pushed", pd.DataFrame({"shop_id": [2], "ts": NOW, "x": 7.0}))

    notebook = repository(tmp_path / "notebook", address, {"type": "sqlite", "path": str(tmp_path / "online.db")})
    notebook.apply([shop, view])
    assert historical(notebook, "shared") == 2.0 and served(production, "shared") == 1.0

    view.ttl = datetime.timedelta(minutes=1)
    notebook.apply([view])
    assert historical(notebook, "shared") is None and served(production, "shared") == 1.0

    notebook.apply([sales("shared", path, is_pushed=True, x=Float64, y=Int64)])
    assert historical(notebook, "shared", key=2) == 7.0
    production.materialize(NOW - 9 * HOUR, NOW)
    assert historical(notebook, "shared", "y") == 4, "production's row without `y` does not hide that of the file"
    assert "shops/shared@v1" in views.store_of(production.config, address).views()


def test_another_online_store_trains_without_withdrawn_and_held_rows(tmp_path, address):
    path = tmp_path / "rows.parquet"
    pd.DataFrame({"shop_id": [1, 2], "ts": NOW - HOUR, "x": [1.0, -2.0]}).to_parquet(path)
    view = sales("checked", path)
    store = repository(tmp_path, address, {"type": "sqlite", "path": str(tmp_path / "online.db")})
    store.apply([shop, view])
    store.materialize(NOW - 2 * HOUR, NOW)
    lineage = views.store_of(store.config, address)
    (table,) = views.define(lineage, [view])
    lineage.apply(replace(table.view, rules=[lineate.Rule("positive", "x >= 0", "hold")]), yes=True, quiet=True)
    load = lineage.ingest("checked", pd.DataFrame({"shop_id": [1], "ts": NOW, "x": 9.0}))
    assert historical(store, "checked") == 9.0
    lineage.withdraw(load, reason="wrong", yes=True)
    assert historical(store, "checked") == 1.0
    view.ttl = datetime.timedelta(days=1)
    store.apply([view])
    assert historical(store, "checked", key=2) is None and lineage.view("checked").ttl

    # Once another repository serves the view, this one reads a copy.
    repository(tmp_path / "production", address).apply([shop, sales("checked", path)])
    assert historical(store, "checked", key=2) is None and not lineage.view("checked").ttl


def test_another_online_store_follows_a_changed_type(tmp_path, address):
    store = repository(tmp_path, address, {"type": "sqlite", "path": str(tmp_path / "online.db")})
    for value, dtype in ((1, Int64), (1.5, Float64)):
        pd.DataFrame({"shop_id": [1], "ts": NOW - HOUR, "x": value}).to_parquet(tmp_path / "rows.parquet")
        store.apply([shop, sales("elsewhere", tmp_path / "rows.parquet", x=dtype)])
        store.materialize(NOW - 2 * HOUR, NOW)
        assert historical(store, "elsewhere") == served(store, "elsewhere") == value


@pytest.mark.parametrize("pulls_latest", [False, True])
def test_the_function_of_a_view_gets_all_columns_of_its_source(tmp_path, address, pulls_latest):
    def to_euros(rows):
        return rows.assign(x=rows["cents"] / 100)

    pd.DataFrame({"shop_id": [1], "ts": NOW - HOUR, "cents": 500}).to_parquet(tmp_path / "rows.parquet")
    plain = sales(f"prices_{pulls_latest}", tmp_path / "rows.parquet")
    function = {"mode": "pandas", "udf": to_euros, "udf_string": "to_euros", "online": True}
    source = plain.batch_source
    view = BatchFeatureView(name=plain.name, entities=[shop], schema=plain.schema, source=source, **function)
    store = repository(tmp_path, address)
    store.config.materialization_config.pull_latest_features = pulls_latest
    store.apply([shop, view])
    store.materialize(NOW - 2 * HOUR, NOW)
    assert served(store, view.name) == historical(store, view.name) == 5.0


def test_numbers_in_a_map_never_become_strings(tmp_path, address):
    path = tmp_path / "rows.parquet"
    rows = {"shop_id": [1], "ts": [NOW - HOUR], "x": [{"books": 1.5}]}
    pq.write_table(pa.table(rows | {"x": pa.array([[("books", 1.5)]], pa.map_(pa.string(), pa.float64()))}), path)
    store = repository(tmp_path, address)
    store.apply([shop, sales("baskets", path, x=Map)])
    with pytest.raises(lineate.WrongTypeError):
        store.materialize(NOW - 2 * HOUR, NOW)
    with pytest.raises(lineate.WrongTypeError):
        store.write_to_online_store("baskets", pd.DataFrame(rows))
    pq.write_table(pa.table(rows), path)
    with pytest.raises(lineate.WrongTypeError, match="`books` has values of type double; declare .* `Struct`"):
        store.materialize(NOW - 2 * HOUR, NOW)
    store.apply([sales("baskets", path, x=Struct({"books": Float64}))])
    store.materialize(NOW - 2 * HOUR, NOW)
    assert served(store, "baskets") == {"books": 1.5}


def test_rows_are_written_after_a_feature_is_removed_and_another_gets_a_new_type(tmp_path, address):
    path = tmp_path / "rows.parquet"
    pd.DataFrame({"shop_id": [1], "ts": NOW - 3 * HOUR, "x": 1, "y": 2}).to_parquet(path)
    store = repository(tmp_path, address)
    view = sales("changed", path, is_pushed=True, x=Int64, y=Int64)
    store.apply([shop, view, FeatureService(name="ranking", features=[view])])
    assert historical(store, "changed") == 1
    store.materialize(NOW - 9 * HOUR, NOW - 3 * HOUR)
    assert historical(store, "changed") == 1
    lineage = views.store_of(store.config, address)
    lineage.apply(lineate.Service("native", ["changed.y"]), quiet=True)

    view = sales("changed", path, is_pushed=True)
    store.apply([view, FeatureService(name="ranking", features=[view])])
    row = pd.DataFrame({"shop_id": [1], "ts": NOW - 2 * HOUR, "x": 1.5})
    with pytest.raises(lineate.InvalidError, match="retire"):
        store.push("changed_pushed", row)
    assert lineage.retire("view:changed@v1", yes=True) == ["service:shops/native@v1"]
    store.push("changed_pushed", row)
    assert lineage.get("ranking", {"shop_id": 1}).to_dict() == {"changed__x": [1.5]}

    row.assign(ts=NOW - HOUR, x=2.5).to_parquet(path)
    assert historical(store, "changed") == 2.5
    store.materialize(NOW - 9 * HOUR, NOW)
    assert served(store, "changed") == 2.5

    # A push from an application with another registry begins like this.
    other = store.get_feature_view("changed")
    other.features = [Field(name="x", dtype=Int64)]
    views.define(lineage, [other], is_written_online=True)
    assert lineage.get("ranking@v2", {"shop_id": 1}).to_dict() == {"changed__x": [2.5]}


def test_a_schema_may_list_the_time_of_its_source(tmp_path, address):
    row = pd.DataFrame({"shop_id": [1], "ts": NOW - 2 * HOUR, "x": 1.5})
    row.to_parquet(tmp_path / "rows.parquet")
    store = repository(tmp_path, address)
    store.apply([shop, sales("timed", tmp_path / "rows.parquet", x=Float64, ts=UnixTimestamp)])
    store.materialize(NOW - 9 * HOUR, NOW)
    assert served(store, "timed", "ts") == historical(store, "timed", "ts") == NOW - 2 * HOUR
    for write, time in ((store.write_to_offline_store, NOW - HOUR), (store.write_to_online_store, NOW)):
        write("timed", row.assign(ts=time))
        assert served(store, "timed", "ts") == time


def test_an_erased_entity_has_null_historical_features(tmp_path):
    path = tmp_path / "rows.parquet"
    pd.DataFrame({"shop_id": [1, 2, 3], "ts": NOW - HOUR, "x": [1.0, 2.0, 3.0]}).to_parquet(path)
    (tmp_path / "server").mkdir()
    with serving(tmp_path / "server") as server:
        store = repository(tmp_path, server.address)
        store.apply([shop, sales("erased", path)])
        store.materialize(NOW - 2 * HOUR, NOW)
        server.client.json("erase", "--entity", "shops/shop_id_int64=2", "--order", "a request", "--yes")
        asked = pd.DataFrame({"shop_id": [3, 2, 1], "event_timestamp": NOW})
        assert store.get_historical_features(asked, ["erased:x"]).to_arrow()["x"].to_pylist() == [3.0, None, 1.0]


def test_training_refuses_a_definition_that_would_lose_pushed_rows(tmp_path, address):
    path = tmp_path / "rows.parquet"
    pd.DataFrame({"shop_id": [1], "ts": NOW - 2 * HOUR, "x": [1]}).to_parquet(path)
    production = repository(tmp_path, address)
    production.apply([shop, sales("retyped", path, is_pushed=True)])
    production.push("retyped_pushed", pd.DataFrame({"shop_id": [1], "ts": NOW - HOUR, "x": [2.5]}))
    root = tmp_path / "notebook"
    root.mkdir()
    notebook = repository(root, address, {"type": "sqlite", "path": str(root / "online.db")})
    notebook.apply([shop, sales("retyped", path, is_pushed=True, x=Int64)])
    with pytest.raises(lineate.InvalidError, match="cannot read the rows that were pushed"):
        historical(notebook, "retyped")
    notebook.apply([sales("retyped", path, x=Int64)])
    with pytest.raises(lineate.InvalidError, match="cannot read the rows that were pushed"):
        historical(notebook, "retyped")


def test_materializing_a_changed_type_does_not_lose_pushed_rows(tmp_path, address):
    path = tmp_path / "rows.parquet"
    pd.DataFrame({"shop_id": [2], "ts": NOW - HOUR, "x": 1}).to_parquet(path)
    store = repository(tmp_path, address, {"type": "sqlite", "path": str(tmp_path / "online.db")})
    store.apply([shop, sales("widened", path, x=Int64)])
    store.write_to_offline_store("widened", pd.DataFrame({"shop_id": [1], "ts": NOW - HOUR, "x": 7}))
    pd.DataFrame({"shop_id": [2], "ts": NOW - HOUR, "x": 1.5}).to_parquet(path)
    store.apply([sales("widened", path)])
    with pytest.raises(lineate.InvalidError, match="which has pushed rows"):
        store.materialize(NOW - 2 * HOUR, NOW)
    assert historical(store, "widened") == 7.0
    store.materialize(NOW - 2 * HOUR, NOW)
    assert served(store, "widened") == 7.0


@pytest.mark.long
def test_materializing_an_added_feature_does_not_lose_pushed_rows(tmp_path, address):
    path = tmp_path / "rows.parquet"
    pd.DataFrame({"shop_id": [1], "ts": NOW - 2 * HOUR, "x": 1.0}).to_parquet(path)
    store = repository(tmp_path, address, {"type": "sqlite", "path": str(tmp_path / "online.db")})
    view = sales("grown", path)
    store.apply([shop, view])
    store.write_to_offline_store("grown", pd.DataFrame({"shop_id": [1], "ts": NOW - HOUR, "x": 7.0}))
    pd.read_parquet(path).assign(y=2.0).to_parquet(path)

    # The pushed rows have nothing for a view with other features of the source.
    schema = [Field(name="y", dtype=Float64)]
    store.apply([FeatureView(name="sibling", entities=[shop], schema=schema, source=view.batch_source)])
    store.materialize(NOW - 3 * HOUR, NOW, ["sibling"])
    assert served(store, "sibling", "y") == 2.0

    store.apply([sales("grown", path, x=Float64, y=Float64)])
    with pytest.raises(lineate.InvalidError, match="has pushed rows of `grown`, but lacks `y`"):
        store.materialize(NOW - 3 * HOUR, NOW, ["grown"])
    assert historical(store, "grown") == 7.0
    store.materialize(NOW - 3 * HOUR, NOW, ["grown"])
    assert served(store, "grown") == 7.0
