"""A Feast repository whose `feature_store.yaml` names a store of Lineate, through the public API of Feast.

Several tests are about what other stores of Feast get wrong, and have the number of the issue there.
"""

import datetime
import socket
import threading
from collections.abc import Iterator
from pathlib import Path

import pandas as pd
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import uvicorn
from feast import (
    BigQuerySource,
    Entity,
    FeatureService,
    FeatureStore,
    FeatureView,
    Field,
    FileSource,
    PushSource,
    ValueType,
)
from feast.data_format import DeltaFormat
from feast.data_source import PushMode
from feast.feature_server import get_app
from feast.infra.offline_stores.file_source import SavedDatasetFileStorage
from feast.offline_server import OfflineServer
from feast.on_demand_feature_view import on_demand_feature_view
from feast.protos.feast.types.EntityKey_pb2 import EntityKey
from feast.protos.feast.types.Value_pb2 import Value
from feast.repo_config import RepoConfig
from feast.types import Float64, Int32, Int64, Json, Map, String

import lineate
from lineate.feast import sources, views
from lineate.feast.online import _row

CONFIGURATION = """
project: shop
provider: local
registry: registry.db
entity_key_serialization_version: 3
offline_store: {type: lineate.feast.OfflineStore, store: ../store}
online_store: {type: lineate.feast.OnlineStore, store: ../store}
batch_engine: {type: lineate.feast.ComputeEngine}
"""
NOW = pd.Timestamp.now("UTC").floor("s")
HOUR = pd.Timedelta("1h")

driver = Entity(name="driver", join_keys=["driver_id"], value_type=ValueType.INT64)
street = Entity(name="street", join_keys=["street"], value_type=ValueType.STRING)
house = Entity(name="house", join_keys=["house"], value_type=ValueType.STRING)
stats = FileSource(
    name="stats",
    path="stats.parquet",
    timestamp_field="event_timestamp",
    created_timestamp_column="created",
    field_mapping={"Rate": "rate"},
)
pushed = PushSource(name="pushed", batch_source=stats)
drivers = FeatureView(
    name="drivers",
    entities=[driver],
    source=pushed,
    ttl=datetime.timedelta(hours=24),
    schema=[Field(name="rate", dtype=Float64), Field(name="trips", dtype=Int64)],
)
addresses = FeatureView(
    name="addresses",
    entities=[street, house],
    source=FileSource(name="addresses", path="addresses.parquet", timestamp_field="event_timestamp"),
    schema=[Field(name="people", dtype=Int64)],
)
model = FeatureService(name="model", features=[drivers])


@on_demand_feature_view(sources=[drivers], schema=[Field(name="twice", dtype=Float64)])
def doubled(inputs: pd.DataFrame) -> pd.DataFrame:
    return pd.DataFrame({"twice": inputs["rate"] * 2})


@pytest.fixture(scope="module")
def repository(tmp_path_factory) -> Iterator[FeatureStore]:
    """A repository after `feast apply` and `feast materialize`."""
    root = tmp_path_factory.mktemp("feast") / "repository"
    root.mkdir()
    (root / "feature_store.yaml").write_text(CONFIGURATION)
    hours = [5, 1, 2, 50]
    rows = {"driver_id": [1, 1, 2, 3], "Rate": [0.5, 0.25, 0.75, 1.0], "trips": pd.array([1, 2, None, 4], "Int64")}
    times = [NOW - hour * HOUR for hour in hours]
    pd.DataFrame({**rows, "event_timestamp": times, "created": times}).to_parquet(root / "stats.parquet")
    homes = {"street": ["1", "11"], "house": ["12", "2"], "people": [3, 4], "event_timestamp": [NOW - HOUR] * 2}
    pd.DataFrame(homes).to_parquet(root / "addresses.parquet")
    store = FeatureStore(str(root))
    store.apply([driver, street, house, stats, pushed, drivers, addresses, model, doubled])
    store.materialize_incremental(datetime.datetime.now(datetime.timezone.utc))
    yield store
    for opened in views._stores.values():
        opened.close()


def online(repository: FeatureStore, *drivers: int, features=("drivers:trips",)) -> dict:
    return repository.get_online_features(list(features), [{"driver_id": one} for one in drivers]).to_dict()


def entities(**columns) -> pd.DataFrame:
    return pd.DataFrame({"event_timestamp": NOW, **columns})


def test_no_entity_row_is_lost_or_moved_feast_6787(repository):
    asked = entities(driver_id=[3, 9, 1, 1, 1], label=range(5))
    asked.loc[4, "event_timestamp"] = NOW - 3 * HOUR
    found = repository.get_historical_features(asked, ["drivers:rate", "drivers:trips"]).to_df()
    pd.testing.assert_frame_equal(found[asked.columns], asked, check_dtype=False)
    assert found["rate"].fillna(-1).tolist() == [-1, -1, 0.25, 0.25, 0.5]


def test_integers_with_nulls_stay_integers_feast_4274(repository):
    found = repository.get_historical_features(entities(driver_id=[1, 2]), ["drivers:trips"]).to_df()
    assert found["trips"].dtype == pd.Int64Dtype() and found["trips"].tolist() == [2, pd.NA]


def test_keys_of_several_columns_are_kept_apart_feast_6488(repository):
    asked = entities(street=["1", "11", "1"], house=["12", "2", "2"])
    found = repository.get_historical_features(asked, ["addresses:people"]).to_df()
    assert found["people"].fillna(0).tolist() == [3, 4, 0]
    keys = [{"street": "11", "house": "2"}, {"street": "1", "house": "2"}]
    assert repository.get_online_features(["addresses:people"], keys).to_dict()["people"] == [4, None]


def test_an_expired_row_is_no_answer_feast_6821(repository):
    assert online(repository, 1, 3, 9)["trips"] == [2, None, None]
    answer = repository.get_online_features(["drivers:trips"], [{"driver_id": 3}, {"driver_id": 9}]).to_dict(True)
    assert answer["trips__ts"] == [(NOW - 50 * HOUR).timestamp(), 0], "it says how old the row is"


def test_features_are_found_without_entities_feast_1611(repository):
    between = {"start_date": (NOW - 3 * HOUR).to_pydatetime(), "end_date": NOW.to_pydatetime()}
    found = repository.get_historical_features(features=["drivers:rate"], **between).to_df()
    assert found[["driver_id", "rate"]].values.tolist() == [[2, 0.75], [1, 0.25]]


def test_values_that_were_known_later_can_be_left_out_feast_6615(repository):
    late = {"driver_id": [20], "event_timestamp": [NOW - 2 * HOUR], "created": [NOW], "Rate": [1.5], "trips": [7]}
    repository.write_to_offline_store("drivers", pd.DataFrame(late))
    asked = entities(driver_id=[20]).assign(event_timestamp=NOW - HOUR)
    for only_known, trips in ((False, [7]), (True, [pd.NA])):
        job = repository.get_historical_features(asked, ["drivers:trips"], filter_by_created_timestamp=only_known)
        assert job.to_df()["trips"].astype("Int64").tolist() == trips


def test_an_older_row_does_not_replace_a_newer_one_feast_5163(repository):
    row = {"driver_id": 30, "created": NOW, "rate": 0.0}
    rows = [{**row, "event_timestamp": NOW - hour * HOUR, "trips": hour} for hour in (1, 2)]
    for one in rows:
        repository.push("pushed", pd.DataFrame([one]))
    assert online(repository, 30)["trips"] == [1]


def test_what_is_pushed_offline_is_online_too(repository):
    row = {"driver_id": [31], "event_timestamp": [NOW - HOUR], "created": [NOW], "Rate": [0.5], "trips": [5]}
    repository.push("pushed", pd.DataFrame(row), to=PushMode.OFFLINE)
    answer = repository.get_online_features(model, [{"driver_id": 31}]).to_dict()
    assert (answer["rate"], answer["trips"]) == ([0.5], [5])


def test_on_demand_features_are_computed_on_both_sides(repository):
    features = ["drivers:rate", "doubled:twice"]
    found = repository.get_historical_features(entities(driver_id=[2]), features, full_feature_names=True).to_df()
    assert found["doubled__twice"].tolist() == [1.5]
    assert online(repository, 2, features=features)["twice"] == [1.5]


def test_a_view_is_joined_twice_under_other_names(repository):
    trips = drivers[["trips"]]
    two = FeatureService(
        name="two",
        features=[trips.with_name(one).with_join_key_map({"driver_id": one}) for one in ("before", "after")],
    )
    repository.apply([two])
    found = repository.get_historical_features(entities(before=[1], after=[2]), two, full_feature_names=True).to_df()
    assert found[["before__trips", "after__trips"]].fillna(0).values.tolist() == [[2, 0]]


@pytest.fixture(scope="module")
def remote(repository) -> Iterator[FeatureStore]:
    """The repository on a machine that reaches the store through `feast serve` and `feast serve_offline`."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        # Its timer would reload the registry while a later test applies something, which is then lost.
        online = uvicorn.Server(uvicorn.Config(get_app(repository, registry_ttl_sec=0), log_level="error"))
        thread = threading.Thread(target=online.run, kwargs={"sockets": [listener]})
        thread.start()
        offline = OfflineServer(repository, "grpc+tcp://127.0.0.1:0", host="127.0.0.1")
        yield FeatureStore(
            config=RepoConfig(
                project="shop",
                provider="local",
                registry=str(Path(repository.repo_path, "registry.db")),
                entity_key_serialization_version=3,
                online_store={"type": "remote", "path": f"http://127.0.0.1:{listener.getsockname()[1]}"},
                offline_store={"type": "remote", "host": "127.0.0.1", "port": offline.port},
            )
        )
        offline.shutdown()
        online.should_exit = True
        thread.join()


def test_other_machines_use_the_protocols_of_feast(remote):
    assert online(remote, 1, 3)["trips"] == [2, None]
    row = {"driver_id": 40, "event_timestamp": NOW - HOUR, "created": NOW, "rate": 0.5, "trips": 8}
    remote.push("pushed", pd.DataFrame([row]))
    assert online(remote, 40)["trips"] == [8]
    found = remote.get_historical_features(entities(driver_id=[2, 9, 1]), ["drivers:rate"]).to_df()
    assert found["rate"].fillna(-1).tolist() == [0.75, -1, 0.25]


def test_a_saved_data_set_is_read_again(repository):
    job = repository.get_historical_features(entities(driver_id=[1, 2]), ["drivers:rate"])
    repository.create_saved_dataset(from_=job, name="saved", storage=SavedDatasetFileStorage("saved.parquet"))
    assert sorted(repository.get_saved_dataset("saved").to_df()["rate"]) == [0.25, 0.75]


def test_another_online_store_can_be_filled(repository):
    """What Feast's own engine reads to fill Redis, for example."""
    source = repository.get_feature_view("drivers").batch_source
    latest = repository._get_provider().offline_store.pull_latest_from_table_or_query(
        config=repository.config,
        data_source=source,
        join_key_columns=["driver_id"],
        feature_name_columns=["Rate"],
        timestamp_field="event_timestamp",
        created_timestamp_column="created",
        start_date=(NOW - 4 * HOUR).to_pydatetime(),
        end_date=NOW.to_pydatetime(),
    )
    found = latest.to_df().set_index("driver_id")["Rate"]
    assert found.loc[[1, 2]].tolist() == [0.25, 0.75] and 3 not in found


def parquet(repository: FeatureStore, name: str, **features) -> FeatureView:
    """A feature view that was applied and never read. Its file has one row with these values, and a number as the key."""
    row = {feature: [value] for feature, (value, _) in features.items()}
    row |= {"street": [7], "event_timestamp": [NOW - HOUR]}
    pd.DataFrame(row).to_parquet(Path(repository.repo_path, f"{name}.parquet"))
    source = FileSource(name=f"{name} rows", path=f"{name}.parquet", timestamp_field="event_timestamp")
    schema = [Field(name=feature, dtype=dtype) for feature, (_, dtype) in features.items()]
    schema.append(Field(name="street", dtype=String))
    view = FeatureView(name=name, entities=[street], source=source, schema=schema)
    repository.apply([view])
    return view


def test_the_file_of_a_source_need_not_have_the_declared_types(repository):
    parquet(repository, "houses", colours=({"door": "red", "roof": None}, Map), floors=(2, Int32))
    found = repository.get_historical_features(entities(street=[7, 8]), ["houses:colours", "houses:floors"]).to_df()
    assert found["street"].tolist() == [7, 8] and found["floors"].fillna(0).tolist() == [2, 0]
    assert found["colours"].tolist() == [[("door", "red")], None]


def test_the_engine_of_feast_finds_rows_that_were_never_asked_for(repository):
    source = parquet(repository, "trees", height=(2.5, Float64)).batch_source
    columns = {"join_key_columns": ["street"], "feature_name_columns": ["height"], "timestamp_field": "event_timestamp"}
    offline_store = repository._get_provider().offline_store
    job = offline_store.pull_all_from_table_or_query(repository.config, source, **columns)
    assert job.to_df()["height"].tolist() == [2.5]


def test_a_feature_view_that_was_deleted_has_no_answers_until_it_is_written_again(repository):
    view = parquet(repository, "gardens", area=(10, Int64))

    def answers() -> list:
        return repository.get_online_features(["gardens:area"], [{"street": "7"}]).to_dict()["area"]

    repository.materialize_incremental(NOW.to_pydatetime(), ["gardens"])
    assert answers() == [10]
    repository.apply([], objects_to_delete=[view], partial=False)
    repository.apply([view])
    assert answers() == [None]
    found = repository.get_historical_features(entities(street=["7"]), ["gardens:area"]).to_df()
    assert found["area"].tolist() == [10] and answers() == [None]
    repository.materialize_incremental(NOW.to_pydatetime(), ["gardens"])
    assert answers() == [10]


@pytest.fixture(params=["lineate.feast.ComputeEngine", "local"])
def with_engine(request, repository) -> FeatureStore:
    """Another repository on the same store, with each batch engine."""
    project = request.param.replace(".", "_")
    root = Path(repository.repo_path).with_name(project)
    root.mkdir()
    configuration = CONFIGURATION.replace("lineate.feast.ComputeEngine", request.param)
    (root / "feature_store.yaml").write_text(configuration.replace("shop", project))
    return FeatureStore(str(root))


def test_lookups_only_return_what_is_materialized_or_pushed(with_engine):
    repository = with_engine
    times = [NOW - hours * HOUR for hours in (5, 3, 1, 1)]
    rows = {"driver_id": [1, 1, 1, 2], "trips": [5, 3, 1, 21], "event_timestamp": times}
    pd.DataFrame(rows).to_parquet(Path(repository.repo_path, "trips.parquet"))
    source = PushSource(name="pushed", batch_source=FileSource(path="trips.parquet", timestamp_field="event_timestamp"))
    view = FeatureView(name="drivers", entities=[driver], source=source, schema=[Field(name="trips", dtype=Int64)])
    repository.apply([driver, view])

    def historical(time: pd.Timestamp) -> list:
        asked = entities(driver_id=[1, 2]).assign(event_timestamp=time)
        return repository.get_historical_features(asked, ["drivers:trips"]).to_df()["trips"].tolist()

    assert historical(NOW) == [1, 21] and online(repository, 1, 2)["trips"] == [None, None]
    repository.materialize((NOW - 9 * HOUR).to_pydatetime(), (NOW - 3 * HOUR).to_pydatetime())
    assert online(repository, 1, 2)["trips"] == [3, None], "the end is included"
    assert historical(NOW) == [1, 21] and online(repository, 1, 2)["trips"] == [3, None]

    # After the end, and before a row of the source that is not materialized.
    repository.push("pushed", pd.DataFrame([{"driver_id": 1, "event_timestamp": NOW - 2 * HOUR, "trips": 2}]))
    assert online(repository, 1, 2)["trips"] == [2, None]
    assert historical(NOW - 2 * HOUR) == [2, pd.NA] and historical(NOW) == [1, 21]

    repository.materialize_incremental(NOW.to_pydatetime())
    assert online(repository, 1, 2)["trips"] == historical(NOW) == [1, 21]
    repository.materialize((NOW - 9 * HOUR).to_pydatetime(), (NOW - 4 * HOUR).to_pydatetime())
    assert online(repository, 1, 2)["trips"] == [1, 21], "an earlier end takes nothing back"


@pytest.mark.parametrize("kind", ["naive", "zoned", "date", "text"])
def test_the_end_is_compared_with_times_of_every_kind(repository, kind):
    times = pd.Series(pd.to_datetime(["2024-01-01", "2024-01-02"]))
    zoned = times.dt.tz_localize("UTC").dt.tz_convert("US/Pacific")
    column = {"naive": times, "zoned": zoned, "date": times.dt.date, "text": zoned.astype(str)}[kind]
    view = parquet(repository, f"times_{kind}", day=(0, Int64))
    rows = pd.DataFrame({"street": 7, "day": [1, 2], "event_timestamp": column})
    rows.to_parquet(Path(repository.repo_path, view.batch_source.path))
    for end, day in (("2023-12-31T23:59:59Z", None), ("2024-01-01T23:59:59Z", 1), ("2024-01-02T00:00:00Z", 2)):
        repository.materialize(pd.Timestamp("2023-01-01T00:00Z"), pd.Timestamp(end), [view.name])
        assert repository.get_online_features([f"{view.name}:day"], [{"street": "7"}]).to_dict()["day"] == [day]


def test_a_source_that_is_materialized_to_its_end_is_stored_once(repository):
    parquet(repository, "lamps", watts=(40, Int64))
    repository.materialize_incremental(NOW.to_pydatetime(), ["lamps"])
    found = repository.get_historical_features(entities(street=["7"]), ["lamps:watts"]).to_df()
    store = views.store_of(repository.config, "../store")
    assert found["watts"].tolist() == [40] and [one for one in store.views() if "lamps" in one] == ["shop/lamps@v1"]


def test_an_applied_feature_view_needs_no_copy_for_its_definition(repository):
    store = views.store_of(repository.config, "../store")
    for view in repository.list_feature_views():
        assert views.fingerprint(store.view(view.name)) == views.fingerprint(views.table_of(view).view)


def test_historical_features_follow_a_changed_feature_view(repository, caplog):
    view = parquet(repository, "signs", width=(2, Int64))
    asked = entities(street=["7"])
    assert repository.get_historical_features(asked, ["signs:width"]).to_df()["width"].tolist() == [2]
    view.ttl = datetime.timedelta(minutes=1)
    repository.apply([view])
    assert repository.get_historical_features(asked, ["signs:width"]).to_df()["width"].isna().all()
    assert "cannot be filled" not in caplog.text


def test_a_directory_of_spark_keeps_its_late_times_and_has_no_hidden_rows(repository, tmp_path):
    never = pa.table({"until": pa.array([datetime.datetime(9999, 12, 31)], pa.timestamp("us"))})
    for folder in (tmp_path, tmp_path / "_temporary"):
        folder.mkdir(exist_ok=True)
        pq.write_table(never, folder / "part.parquet", use_deprecated_int96_timestamps=True, store_schema=False)
    source = FileSource(path=str(tmp_path), timestamp_field="until")
    assert sources.dataset(repository.config, source).to_table() == never


def test_a_source_without_times_is_refused(repository):
    view = parquet(repository, "benches", seats=(3, Int64))
    for column, error in (("at", lineate.MissingColumnError), ("event_timestamp", lineate.WrongTypeError)):
        rows = pd.DataFrame({"street": [7], "seats": [3], column: ["noon"]})
        rows.to_parquet(Path(repository.repo_path, view.batch_source.path))
        with pytest.raises(error, match="benches.parquet"):
            repository.materialize_incremental(NOW.to_pydatetime(), ["benches"])


def test_json_text_is_stored_as_a_document(opened):
    view = FeatureView(name="notes", entities=[driver], source=pushed, schema=[Field(name="note", dtype=Json)])
    view.entity_columns = [Field(name="driver_id", dtype=Int64)]
    (table,) = views.define(opened, [view], is_written_online=True)
    key = EntityKey(join_keys=["driver_id"], entity_values=[Value(int64_val=1)])
    row = _row(table, key, {"note": Value(json_val='{"a":1}')}, NOW.to_pydatetime(), None)
    opened.push(table.view, row)
    assert list(opened.get(table.view.name, {"driver_id": 1})[0].values()) == ['{"a":1}']


def test_what_does_not_work_is_named(repository):
    with pytest.raises(lineate.MissingKeyError, match="no column `driver_id`"):
        repository.get_historical_features(entities(label=[1]), ["drivers:rate"]).to_df()
    with pytest.raises(lineate.UnsupportedError, match="similar vectors"):
        repository.retrieve_online_documents_v2(["drivers:rate"], query=[0.5], top_k=1)


def test_everything_that_is_not_supported_is_named_before_anything_is_applied(repository):
    schema = [Field(name="s", dtype=String)]
    delta = FileSource(path="delta", timestamp_field="at", file_format=DeltaFormat())
    table = BigQuerySource(table="project.data.rows", timestamp_field="at")
    new = [
        FeatureView(name=name, entities=[driver], source=source, schema=schema)
        for name, source in {"in_delta": delta, "in_big_query": table, "in_parquet": stats}.items()
    ]
    with pytest.raises(lineate.UnsupportedError, match="`in_delta` is not Parquet.*BigQuerySource") as raised:
        repository.apply(new)
    assert list(raised.value.details) == ["in_delta", "in_big_query"]
    assert not {view.name for view in repository.list_feature_views()} & {view.name for view in new}
