"""Spark makes the training sets of Lineate from its Delta tables, with `examples/spark`."""

import json

import installed
import pyarrow.parquet as pq
import pytest
from deltalake import DeltaTable
from environments import environment
from oracle.compare import compare
from program import ROOT, Lineate
from test_delta import LINKED, expected, exported, linked, python  # noqa: F401 (fixtures)


@pytest.mark.parametrize(("kind", "table"), [("exported", "tables/weather"), ("linked", LINKED)])
def test_spark_makes_the_same_training_sets(kind: str, table: str, request: pytest.FixtureRequest):
    installed.required("java")
    interpreter = str(environment("spark").program("python"))
    store: Lineate = request.getfixturevalue(kind)
    script = """
import json, sys
from pyspark.sql import SparkSession
from pyspark.sql.types import StructType
from training_set import MODES, with_features
options = {
    "spark.driver.host": "127.0.0.1",
    "spark.sql.parquet.outputTimestampType": "TIMESTAMP_MICROS",
    "spark.sql.shuffle.partitions": "2",
    "spark.ui.enabled": "false",
}
spark = SparkSession.builder.master("local[2]").config(map=options).getOrCreate()
table, schema, files = json.loads(sys.argv[1])
rows = spark.read.schema(StructType.fromJson(schema)).option("basePath", table).parquet(*files)
labels = spark.read.parquet("labels.parquet")
for mode in MODES:
    found = with_features(
        labels, rows, view="weather", keys={"origin": "origin"}, event_time="event_timestamp",
        created_time="created_timestamp", ttl="3 HOURS", features=["temp"], mode=mode,
    )
    found.orderBy("flight").coalesce(1).write.parquet(f"spark/{mode}")
"""
    # Its packages for Delta come from Maven, so it gets the columns and the files that another reader of the log lists.
    path = str(store.directory / table)
    log = DeltaTable(path)
    listed = json.dumps([path, json.loads(log.schema().to_json()), log.file_uris()])
    python(interpreter, script, listed, path=ROOT / "examples/spark", directory=store.directory)
    for mode in ("known", "event", "served"):
        found = pq.read_table(store.directory / "spark" / mode)
        result = compare(expected(store, mode), found)
        assert result.equal, (mode, result.differences)
