"""Clients of Feast that ask a server of Lineate as if it were one of Feast's: only the address changes.

The server is a cluster, so each of its nodes is asked.
"""

import datetime
from collections.abc import Iterator
from pathlib import Path

import pandas as pd
import pyarrow as pa
import pytest
import requests
from feast import Entity, FeatureService, FeatureStore, FeatureView, Field, FileSource, PushSource, ValueType
from feast.errors import FeastError, FeastObjectNotFoundException
from feast.feature_logging import LoggingConfig
from feast.infra.offline_stores.file_source import FileLoggingDestination, SavedDatasetFileStorage
from feast.repo_config import RepoConfig
from feast.types import Float64, Int64
from program import Lineate, clustered

import lineate
from lineate.feast import views

CONFIGURATION = """
project: shop
provider: local
registry: registry.db
entity_key_serialization_version: 3
offline_store: {{type: lineate.feast.OfflineStore, store: "{address}"}}
online_store: {{type: lineate.feast.OnlineStore, store: "{address}"}}
batch_engine: {{type: lineate.feast.ComputeEngine}}
"""
DEFINITIONS = """
project: depot
entities: [{name: item, keys: [{name: sku, type: string}]}]
views: [{name: stock, entity: item, event_time: at, features: [{name: pieces, type: int64}]}]
services: [{name: shelf, features: ["stock.*"]}]
"""
NOW = pd.Timestamp.now("UTC").floor("s")
HOUR = pd.Timedelta("1h")

driver = Entity(name="driver", join_keys=["driverId"], value_type=ValueType.INT64)
stats = FileSource(
    name="stats", path="stats.parquet", timestamp_field="event_timestamp", created_timestamp_column="created"
)
pushed = PushSource(name="pushed", batch_source=stats)
drivers = FeatureView(
    name="Drivers",
    entities=[driver],
    source=pushed,
    ttl=datetime.timedelta(hours=24),
    schema=[Field(name="rate", dtype=Float64), Field(name="trips", dtype=Int64)],
)
model = FeatureService(name="driver-model", features=[drivers[["trips"]]])


def ago(hours: int) -> datetime.datetime:
    return (NOW - hours * HOUR).to_pydatetime()


@pytest.fixture(scope="module")
def addresses(tmp_path_factory) -> Iterator[list[str]]:
    with clustered(tmp_path_factory.mktemp("cluster")) as addresses:
        yield addresses


@pytest.fixture(scope="module")
def repository(tmp_path_factory, addresses) -> Iterator[FeatureStore]:
    """A repository whose plug-ins filled the cluster."""
    root = tmp_path_factory.mktemp("feast")
    (root / "feature_store.yaml").write_text(CONFIGURATION.format(address=addresses[0]))
    times = [NOW - hour * HOUR for hour in (5, 1, 2, 50)]
    rows = {"driverId": [1, 1, 2, 3], "rate": [0.5, 0.25, 0.75, 1.0], "trips": pd.array([1, 2, None, 4], "Int64")}
    pd.DataFrame({**rows, "event_timestamp": times, "created": times}).to_parquet(root / "stats.parquet")
    store = FeatureStore(str(root))
    store.apply([driver, stats, pushed, drivers, model])
    store.materialize_incremental(datetime.datetime.now(datetime.timezone.utc))
    yield store
    for opened in views._stores.values():
        opened.close()


@pytest.fixture(scope="module", params=range(3))
def remote(request, repository, addresses) -> FeatureStore:
    return remote_store(repository, addresses[request.param])


def remote_store(repository: FeatureStore, address: str) -> FeatureStore:
    """Feast on a machine that reaches one of the nodes, and nothing else."""
    host, port = address.rsplit(":", 1)
    return FeatureStore(
        config=RepoConfig(
            project="shop",
            provider="local",
            registry=str(Path(repository.repo_path, "registry.db")),
            entity_key_serialization_version=3,
            online_store={"type": "remote", "path": f"http://{host}:{port}"},
            offline_store={"type": "remote", "host": host, "port": int(port)},
        )
    )


def test_feast_looks_features_up(remote):
    keys = [{"driverId": one} for one in (1, 2, 3, 9)]
    found = remote.get_online_features(["Drivers:rate", "Drivers:trips"], keys).to_dict()
    assert found == {"driverId": [1, 2, 3, 9], "rate": [0.25, 0.75, None, None], "trips": [2, None, None, None]}
    found = remote.get_online_features(["Drivers:trips"], keys, full_feature_names=True).to_dict()
    assert found["Drivers__trips"] == [2, None, None, None]
    assert remote.get_online_features(model, keys[:1]).to_dict() == {"driverId": [1], "trips": [2]}


def test_feast_writes_rows_that_are_found_at_once(remote):
    row = {"driverId": 40, "event_timestamp": NOW - HOUR, "created": NOW, "rate": 0.5, "trips": 8}
    remote.push("pushed", pd.DataFrame([row]))
    assert remote.get_online_features(["Drivers:trips"], [{"driverId": 40}]).to_dict()["trips"] == [8]


def test_feast_gets_training_sets(remote, addresses):
    asked = pd.DataFrame({"event_timestamp": NOW, "driverId": [2, 9, 1, 1], "label": [0, 1, 0, 1]}, index=[3, 2, 1, 0])
    asked.loc[0, "event_timestamp"] = NOW - 3 * HOUR
    found = remote.get_historical_features(asked, ["Drivers:rate"]).to_df()
    assert found["driverId"].tolist() == [2, 9, 1, 1] and found["label"].tolist() == [0, 1, 0, 1]
    assert found["rate"].fillna(-1).tolist() == [0.75, -1, 0.25, 0.5]
    found = remote.get_historical_features(asked, model, full_feature_names=True).to_df()
    assert found["Drivers__trips"].fillna(-1).tolist() == [-1, -1, 2, 1]
    client = Lineate(Path.cwd(), ("--addr", ",".join(addresses)))
    made = [one["name"] for one in client.json("dataset", "list")["datasets"]]
    assert len([name for name in made if "feast_" in name]) == 2


def rows_of(job, *columns: str) -> list[tuple]:
    """Some columns of the rows from the file, sorted. Other tests write other drivers."""
    rows = [row for row in job.to_arrow().to_pylist() if row["driverId"] < 10]
    return sorted(tuple(row[column] for column in columns) for row in rows)


def test_entities_come_from_a_period_or_a_query(remote):
    job = remote.get_historical_features(features=["Drivers:rate"], start_date=ago(3), end_date=ago(0))
    assert rows_of(job, "driverId", "event_timestamp", "rate") == [(1, ago(1), 0.25), (2, ago(2), 0.75)]
    job = remote.get_historical_features(features=["Drivers:rate"], end_date=ago(3))
    assert rows_of(job, "driverId", "rate") == [(1, 0.5)]
    query = 'SELECT driverid AS "driverId", event_timestamp FROM drivers__history WHERE driverid = 1'
    assert rows_of(remote.get_historical_features(query, ["Drivers:rate"]), "rate") == [(0.25,), (0.5,)]


def test_an_entity_time_with_nanoseconds_sees_no_later_row(remote):
    times = pd.Series([(NOW - HOUR).as_unit("ns") + pd.Timedelta(nanos, "ns") for nanos in (-1, 0, 999)])
    asked = pd.DataFrame({"driverId": 1, "event_timestamp": times})
    found = remote.get_historical_features(asked, ["Drivers:rate"]).to_df()
    assert found["rate"].tolist() == [0.5, 0.25, 0.25]
    assert found["event_timestamp"].tolist() == times.dt.floor("us").tolist()


def test_feast_pulls_the_rows_of_a_source(remote):
    offline = remote._get_provider().offline_store
    asked = (remote.config, stats, ["driverId"], ["rate", "trips"], "event_timestamp", "created")
    job = offline.pull_all_from_table_or_query(*asked, ago(5), ago(2))
    assert rows_of(job, "driverId", "trips", "created") == [(1, 1, ago(5)), (2, None, ago(2))]
    # The time to live does not count.
    job = offline.pull_latest_from_table_or_query(*asked, ago(60), ago(0))
    assert rows_of(job, "driverId", "rate") == [(1, 0.25), (2, 0.75), (3, 1.0)]


@pytest.mark.parametrize("pulls_latest", [False, True])
def test_feast_infers_features_and_materializes_them_elsewhere(remote, tmp_path, pulls_latest):
    config = RepoConfig(
        project="shop",
        provider="local",
        registry=str(tmp_path / "registry.db"),
        entity_key_serialization_version=3,
        online_store={"type": "sqlite", "path": str(tmp_path / "online.db")},
        offline_store=remote.config.offline_store.model_dump(),
        materialization={"pull_latest_features": pulls_latest},
    )
    store = FeatureStore(config=config)
    store._get_provider().validate_data_source(config, stats)
    store.apply([driver, FeatureView(name="Drivers", entities=[driver], source=stats)])
    inferred = {field.name: field.dtype for field in store.get_feature_view("Drivers").features}
    assert inferred == {"rate": Float64, "trips": Int64}
    store.materialize(ago(24), ago(0))
    found = store.get_online_features(["Drivers:rate"], [{"driverId": one} for one in (1, 2, 3)]).to_dict()
    assert found["rate"] == [0.25, 0.75, None]


def test_feast_writes_to_the_offline_store(remote):
    key = remote.config.offline_store.port
    row = {"driverId": key, "event_timestamp": NOW - HOUR, "created": NOW, "rate": 0.5, "trips": 9}
    remote.write_to_offline_store("Drivers", pd.DataFrame([row]))
    assert remote.get_online_features(["Drivers:trips"], [{"driverId": key}]).to_dict()["trips"] == [9]


@pytest.mark.parametrize(("full_names", "column"), [(False, "rate"), (True, "Drivers__rate")])
def test_a_saved_data_set_is_a_training_set(remote, full_names, column):
    name = f"saved_{remote.config.offline_store.port}_{column}"
    storage = SavedDatasetFileStorage(f"data/{name}.parquet")

    def save(key: int, **options) -> list[tuple]:
        asked = pd.DataFrame({"driverId": [key], "event_timestamp": NOW})
        job = remote.get_historical_features(asked, ["Drivers:rate"], full_feature_names=full_names)
        remote.create_saved_dataset(job, name, storage, **options)
        return rows_of(remote.get_saved_dataset(name), "driverId", column)

    assert save(1) == [(1, 0.25)]
    with pytest.raises(pa.ArrowException, match="is saved already"):
        save(2)
    assert save(2, allow_overwrite=True) == [(2, 0.75)]


def test_logged_features_are_rows_of_a_view(remote, addresses):
    features = {"driverid": "int64", "drivers_trips": "int64", "drivers_trips_timestamp": "timestamp"}
    features |= {"drivers_trips_status": "int32", "log_date": "date"}
    request = lineate.Entity("request", {"request_id": "string"})
    log = lineate.View("driver_model_log", request, features, event_time="log_timestamp", tags={"feast_source": "logs"})
    with lineate.connect(addresses[0], project="shop") as store:
        store.apply(log, quiet=True)
    logging = LoggingConfig(FileLoggingDestination(path="logs"))
    service = FeatureService(name=model.name, features=[drivers[["trips"]]], logging_config=logging)
    row = {"driverId": 1, "Drivers__trips": 2, "Drivers__trips__timestamp": ago(1), "Drivers__trips__status": 1}
    row |= {"__log_timestamp": ago(0), "__log_date": NOW.date(), "__request_id": str(remote.config.offline_store.port)}
    remote.write_logged_features(pa.Table.from_pylist([row]), service)
    job = remote._get_provider().retrieve_feature_service_logs(service, ago(1), ago(0), remote.config, remote.registry)
    assert row in job.to_arrow().to_pylist()


def test_feast_shows_what_is_wrong(remote):
    with pytest.raises(FeastError, match="did you mean `rate`"):
        remote.get_online_features(["Drivers:rates"], [{"driverId": 1}])
    with pytest.raises(FeastObjectNotFoundException, match="did you mean `drivers`"):
        remote.get_online_features(["Driver:rate"], [{"driverId": 1}])
    offline = remote._get_provider().offline_store
    job = offline.pull_all_from_table_or_query(remote.config, stats, ["driverId"], ["rates"], "event_timestamp")
    with pytest.raises(pa.ArrowInvalid, match="`drivers`, which has no column `rates`"):
        job.to_df()
    with pytest.raises(pa.ArrowInvalid, match="not the result of `pull_all_from_table_or_query`"):
        job.persist(SavedDatasetFileStorage("pulled.parquet"))
    with pytest.raises(pa.ArrowKeyError, match="no view has the rows of the data source `other`"):
        offline.validate_data_source(remote.config, FileSource(name="other", path="other.parquet"))


def test_the_server_lacks_rows_that_are_not_materialized(repository, addresses):
    """Also if the plug-ins have them in an offline copy."""
    times = [NOW - 5 * HOUR, NOW - HOUR]
    rows = pd.DataFrame({"driverId": 1, "event_timestamp": times, "stars": [3, 4]})
    rows.to_parquet(Path(repository.repo_path, "ratings.parquet"))
    source = FileSource(name="ratings", path="ratings.parquet", timestamp_field="event_timestamp")
    ratings = FeatureView(name="ratings", entities=[driver], source=source, schema=[Field(name="stars", dtype=Int64)])
    repository.apply([source, ratings])
    repository.materialize(ago(9), ago(3), ["ratings"])
    asked = pd.DataFrame({"driverId": [1], "event_timestamp": NOW})
    assert rows_of(repository.get_historical_features(asked, ["ratings:stars"]), "stars") == [(4,)]
    remote = remote_store(repository, addresses[0])
    assert rows_of(remote.get_historical_features(asked, ["ratings:stars"]), "stars") == [(3,)]
    repository.materialize(ago(3), ago(0), ["ratings"])
    assert rows_of(remote.get_historical_features(asked, ["ratings:stars"]), "stars") == [(4,)]


def test_a_project_of_lineate_answers_below_its_name(repository, addresses, tmp_path):
    client = Lineate(tmp_path, ("--addr", addresses[0]))
    client.json("apply", client.write("depot.yaml", DEFINITIONS))
    for address, pieces in zip(addresses, (7, 8, 9), strict=True):
        url = f"http://{address}/feast/depot"
        time = (NOW + pieces * pd.Timedelta("1ms") - HOUR).isoformat()
        rows = {"push_source_name": "stock", "df": {"sku": ["a"], "at": [time], "pieces": [pieces]}}
        assert requests.post(f"{url}/push", json=rows, timeout=60).status_code == 200
        question = {"feature_service": "shelf", "entities": {"sku": ["a", "b"]}}
        answer = requests.post(f"{url}/get-online-features", json=question, timeout=60).json()
        assert answer["metadata"]["feature_names"] == ["sku", "pieces"]
        assert answer["results"][1]["values"] == [pieces, None]
        assert answer["results"][1]["statuses"] == ["PRESENT", "NOT_FOUND"]
        assert requests.get(f"http://{address}/health", timeout=60).status_code == 200
