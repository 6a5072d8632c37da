"""PyDeequ checks exported training sets, by `examples/tools/deequ_checks.py`."""

import json

import installed
import pandas as pd
import pytest
from environments import environment
from loyalty import EXAMPLES, LABELS, PURCHASES, served_shop

SETTINGS = ["spark.driver.host=127.0.0.1", "spark.ui.enabled=false", "spark.sql.shuffle.partitions=1"]

shop = pytest.fixture(served_shop, name="shop")


def expected_metrics(labels, purchases):
    """What Deequ must measure, by a join in pandas. A purchase is known after a day, and expires after 60."""
    known = purchases.assign(known=purchases["date"] + pd.Timedelta(days=1)).sort_values("known")
    times = {"left_on": "event_timestamp", "right_on": "known"}
    joined = pd.merge_asof(labels.sort_values("event_timestamp"), known, by="customer_id", **times)
    found = joined[joined["event_timestamp"] - joined["date"] <= pd.Timedelta(days=60)]
    return {
        "Size": len(labels),
        "Uniqueness": (~labels.duplicated(["customer_id", "event_timestamp"], keep=False)).mean(),
        "Completeness": len(found) / len(labels),
        "Minimum": found["purchases"].min(),
        "Mean": found["amount"].mean(),
    }


def test_deequ_passes_a_good_training_set_and_finds_cents_and_repeated_labels(shop):
    # Spark 3.5 does not start on Java 25.
    java = installed.conda("java-17", "openjdk=17").parent
    tool, jar = environment("pydeequ"), installed.jar("com.amazon.deequ", "deequ", "2.0.7-spark-3.5")
    in_cents, repeated = PURCHASES.assign(amount=PURCHASES["amount"] * 100), pd.concat([LABELS, LABELS[:10]])
    cases = {"good": (LABELS, PURCHASES), "broken": (repeated, in_cents)}
    files = [shop.directory / f"{name}.parquet" for name in cases]
    for file, (labels, purchases) in zip(files, cases.values(), strict=True):
        shop.store.ingest("purchases", purchases, replace="all", yes=True)
        training_set = shop.store.training_set(labels, "loyalty", name=file.stem)
        shop.client.json("dataset", "pull", training_set.name, "--output", file)

    options = ["--master", "local[1]", "--jars", jar, *(word for one in SETTINGS for word in ("--conf", one))]
    variables = shop.variables(tool, JAVA_HOME=str(java), SPARK_VERSION="3.5", SPARK_LOCAL_IP="127.0.0.1")
    printed = tool.run("spark-submit", *options, EXAMPLES / "deequ_checks.py", *files, cwd=shop.directory, **variables)
    good, broken = (json.loads(line) for line in printed.splitlines() if line.startswith("{"))

    assert good["failed"] == []
    assert [one.partition("(")[0] for one in broken["failed"]] == ["UniquenessConstraint", "MeanConstraint"]
    for result, case in zip((good, broken), cases.values(), strict=True):
        assert result["metrics"] == pytest.approx(expected_metrics(*case), rel=1e-12)
