"""Runs each line of its input as Spark SQL, and prints the rows as a line of JSON. It needs PySpark."""

import json
import sys

from pyspark.sql import SparkSession

# None of these changes the format of what Spark writes.
SETTINGS = {
    "spark.driver.host": "127.0.0.1",
    "spark.driver.extraJavaOptions": "-XX:TieredStopAtLevel=1 -XX:ReservedCodeCacheSize=256m -XX:+UseSerialGC",
    "spark.ui.enabled": "false",
    "spark.ui.showConsoleProgress": "false",
    "spark.log.level": "error",
    "spark.databricks.delta.snapshotPartitions": "1",
    "spark.sql.catalog.spark_catalog": "org.apache.spark.sql.delta.catalog.DeltaCatalog",
    "spark.sql.codegen.wholeStage": "false",
    "spark.sql.extensions": "io.delta.sql.DeltaSparkSessionExtension",
    "spark.sql.session.timeZone": "Asia/Tokyo",
    "spark.sql.shuffle.partitions": "1",
}


def main(jars: str) -> None:
    session = SparkSession.builder.master("local[2]").config(map=SETTINGS).config("spark.jars", jars).getOrCreate()
    for statement in sys.stdin:
        print(json.dumps([row.asDict() for row in session.sql(statement).collect()], default=str), flush=True)
    session.stop()


if __name__ == "__main__":
    main(sys.argv[1])
