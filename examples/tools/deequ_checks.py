"""PyDeequ checks a training set that was exported to Parquet. It needs Java 17, but no connection to Lineate.

    pip install pydeequ==1.4.0 "pyspark==3.5.*"
    mvn dependency:copy -Dartifact=com.amazon.deequ:deequ:2.0.7-spark-3.5 -DoutputDirectory=.
    lineate dataset pull loyalty --output loyalty.parquet
    SPARK_VERSION=3.5 spark-submit --jars deequ-2.0.7-spark-3.5.jar deequ_checks.py loyalty.parquet

Prints a line of JSON for each file, with the constraints that fail and the metrics behind all constraints.
"""

import json
import sys
from typing import Any

from pydeequ.checks import Check, CheckLevel
from pydeequ.verification import VerificationResult, VerificationSuite
from pyspark.sql import SparkSession


def verified(spark: SparkSession, path: str) -> dict[str, Any]:
    """Checks a training set of the service in `loyalty.yaml`."""
    check = (
        Check(spark, CheckLevel.Error, "loyalty")
        .hasSize(lambda rows: rows >= 1000)
        .hasUniqueness(["customer_id", "event_timestamp"], lambda share: share == 1)
        # A customer without a recent purchase has no features.
        .hasCompleteness("purchases__amount", lambda share: share >= 0.8)
        .hasMin("purchases__purchases", lambda least: least >= 1)
        .hasMean("purchases__amount", lambda mean: 20 <= mean <= 40)
    )
    result = VerificationSuite(spark).onData(spark.read.parquet(path)).addCheck(check).run()
    constraints = VerificationResult.checkResultsAsJson(spark, result)
    return {
        "failed": [one["constraint"] for one in constraints if one["constraint_status"] != "Success"],
        "metrics": {one["name"]: one["value"] for one in VerificationResult.successMetricsAsJson(spark, result)},
    }


if __name__ == "__main__":
    session = SparkSession.builder.getOrCreate()
    try:
        for file in sys.argv[1:]:
            print(json.dumps(verified(session, file)))
    finally:
        # The thread that runs the lambdas for Deequ would keep the process alive.
        session.sparkContext._gateway.shutdown_callback_server()
        session.stop()
