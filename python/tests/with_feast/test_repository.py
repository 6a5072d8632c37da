"""Feast repositories become definitions that a store takes, with the data that they name."""

import sys
from collections.abc import Iterator
from pathlib import Path

import pandas as pd
import pytest
from feast.repo_operations import init_repo
from program import Lineate

import lineate.feast

# A repository with what the templates lack.
DEFINITIONS = """
from datetime import timedelta
from feast import BatchFeatureView, Entity, FeatureService, FeatureView, Field, FileSource, ValueType
from feast.types import Array, Float64, Int64, String, UnixTimestamp

driver = Entity(name="driver", join_keys=["driver_id"], value_type=ValueType.INT64)
customer = Entity(name="customer", join_keys=["customer_id"])
trips = FileSource(
    name="trips", path="trips.parquet", timestamp_field="At",
    field_mapping={"Total Fare": "fare", "cust": "customer_id"},
)
both = FeatureView(
    name="Trips", entities=[driver, customer], source=trips, ttl=timedelta(hours=36), owner="ada@example.com",
    schema=[Field(name="fare", dtype=Float64), Field(name="stops", dtype=Array(String))],
)
found = FeatureView(name="found", entities=[driver], source=trips)
alone = FeatureView(name="alone", entities=[], source=trips, schema=[Field(name="fare", dtype=Float64)])
halved = BatchFeatureView(
    name="halved", entities=[driver], source=trips, schema=[Field(name="fare", dtype=Float64)],
    mode="pandas", udf=lambda rows: rows.assign(fare=rows["fare"] / 2), udf_string="halve",
)
parts = FeatureView(
    name="parts", entities=[driver], source=FileSource(name="parts", path="parts"),
    schema=[Field(name="tip", dtype=Float64), Field(name="At", dtype=UnixTimestamp)],
)
last = both[["fare"]].with_name("last").with_join_key_map({"driver_id": "other_driver"})
service = FeatureService(name="model", features=[last, found, alone, parts])
"""


@pytest.fixture(autouse=True)
def forgotten(place: Lineate) -> Iterator[None]:
    """The modules of a repository have the same names as those of the next one."""
    yield
    for name, module in list(sys.modules.items()):
        if (getattr(module, "__file__", None) or "").startswith(str(place.directory)):
            del sys.modules[name]


@pytest.mark.parametrize("template", ["local", "gcp", "spark"])
def test_a_template_is_applied_as_it_is_printed(place: Lineate, monkeypatch, template: str):
    monkeypatch.chdir(place.directory)
    init_repo("shop", template)
    text = lineate.feast.read("shop").yaml()
    plan = place.json("apply", place.write("shop.yaml", text))
    assert plan["applied"] and {"driver_hourly_stats@v1"} <= {change["name"] for change in plan["changes"]}
    if template == "local":
        loads = [line.split()[2:] for line in text.splitlines() if line.startswith("#   lineate ingest")]
        assert len(loads) == 3 and "on-demand view `transformed_conv_rate`" in text
        assert sum(place.json(*load)["rows"] for load in loads) > 0
        features = place.json("get", "driver_activity_v1", "--entity", "driver_id=1001")["entities"][0]["features"]
        assert features["driver_hourly_stats__conv_rate"]["status"] in ("present", "expired")
    elif template == "gcp":
        assert "BigQuerySource driver_hourly_stats_source`: export it" in text


def test_names_keys_and_mappings_of_a_repository_are_kept(place: Lineate, monkeypatch):
    monkeypatch.chdir(place.directory)
    repository = Path("repository")
    repository.mkdir()
    (repository / "feature_store.yaml").write_text("project: taxi\nregistry: registry.db\nprovider: local\n")
    (repository / "definitions.py").write_text(DEFINITIONS)
    times = pd.to_datetime(["2024-01-01T00:00:00"])
    row = {"At": times, "driver_id": [7], "cust": ["a"], "Total Fare": [12.5], "stops": [["x"]]}
    pd.DataFrame(row).to_parquet(repository / "trips.parquet")
    pd.DataFrame(row | {"tip": [1.5]}).to_parquet(repository / "parts", partition_cols=["driver_id"])
    text = lineate.feast.read(repository).yaml()
    assert "`alone`" not in text and "lineate ingest alone" in text
    assert "view `halved`: Feast computes it" in text and "lineate ingest halved" not in text
    place.json("apply", place.write("taxi.yaml", text))
    place.json("ingest", "trips", "repository/trips.parquet")
    place.json("ingest", "found", "repository/trips.parquet")
    place.json("ingest", "alone", "repository/trips.parquet")
    assert "lineate ingest parts repository/parts" in text and "feature `parts.At`" in text
    place.json("ingest", "parts", "repository/parts")
    key = "other_driver=7,driver_id=7,customer_id=a"
    answer = place.json("get", "taxi/model", "--entity", key, "--at", "2024-01-02T12:00:00Z")
    features = {name: one["value"] for name, one in answer["entities"][0]["features"].items()}
    assert features["last__fare"] == features["found__fare"] == features["alone__fare"] == 12.5
    assert features["parts__tip"] == 1.5
