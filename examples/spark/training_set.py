"""Adds features to labels in Spark, as they were known at each label's time: what `lineate dataset create` does.

The rows come from a Delta table that `lineate export VIEW --as delta` keeps up to date (docs/delta.md). Each key is
sorted by time once, so the work grows with the number of rows and labels, and not with their product.

    spark-submit --packages io.delta:delta-spark_2.13:4.0.1 training_set.py tables/weather labels.parquet training
"""

import sys
from collections.abc import Mapping, Sequence

from pyspark.sql import DataFrame, SparkSession, Window
from pyspark.sql import functions as F

MODES = ("known", "event", "served")


def with_features(
    labels: DataFrame,
    rows: DataFrame,
    *,
    view: str,
    keys: Mapping[str, str],
    event_time: str,
    created_time: str | None = None,
    ttl: str | None = None,
    features: Sequence[str],
    mode: str | None = None,
    time: str = "event_timestamp",
    has_identity: bool = False,
) -> DataFrame:
    """The labels with the columns `view__feature`.

    `keys` maps the keys of the view to columns of the labels. `ttl` is an interval, such as "3 HOURS". `mode` is that
    of `lineate dataset create`, and by default that of the view. For a `--snapshot`, leave out the rows with a later
    `__commit_time` first. For a service with several views, add the features of one after the other.
    Set `has_identity` if the view has an `identity`, unless its version has revision 1.

    Aggregates over windows are not computed here: only `lineate dataset create` has their exact values.
    """
    for column in keys.values():
        alias, _, feature = column.partition(".")
        if feature and not {column, alias} & set(labels.columns):
            advice = f"add the features of `{alias}` first, and then name the column `{alias}__{feature}`"
            raise ValueError(f"the key `{column}` comes from a feature; {advice}")
    for feature in features:
        if feature not in rows.columns:
            raise ValueError(f"the rows have no `{feature}`; if it is an aggregate, use `lineate dataset create`")
    default = "known" if created_time else "event"
    mode = mode or default
    if mode not in MODES:
        raise ValueError(f"`{mode}` is not a mode; expected one of {', '.join(MODES)}")
    if "__load_time" in rows.columns:
        # A table in place has the commit times of loads in a column of their own.
        rows = rows.withColumn("__commit_time", F.coalesce("__commit_time", "__load_time"))
    if has_identity and created_time:
        rows = rows.withColumn(created_time, F.coalesce(created_time, "__commit_time"))
    # When a row counts: it happened, its producer knew it, and in mode `served` it was also in the store.
    moments = [F.col(event_time)]
    if created_time and mode != "event":
        moments.append(F.coalesce(F.col(created_time), F.col("__commit_time")))
    if mode == "served":
        moments.append(F.col("__commit_time"))
    # Of the rows that count, the greatest wins. A created time that is null is the least.
    rank = F.struct(event_time, *([created_time] if created_time else []), "__commit_time", "__ordinal")
    known = rows.select(
        *keys,
        (F.greatest(*moments) if len(moments) > 1 else moments[0]).alias("__moment"),
        rank.alias("__rank"),
        F.struct(F.col(event_time).alias("__event_time"), "__deleted", *features).alias("__row"),
    )
    asked = labels.select(
        *(F.col(column).alias(key) for key, column in keys.items()),
        F.col(time).alias("__moment"),
        F.struct("*").alias("__label"),
    )
    # A range includes the rows of the same moment.
    by_time = Window.partitionBy(*keys).orderBy("__moment")
    until_then = by_time.rangeBetween(Window.unboundedPreceding, Window.currentRow)
    joined = (
        known.unionByName(asked, allowMissingColumns=True)
        .withColumn("__row", F.max_by("__row", "__rank").over(until_then))
        .where("__label IS NOT NULL")
    )
    is_valid = ~F.col("__row.__deleted")
    if ttl:
        is_valid &= F.col("__row.__event_time") >= F.col("__moment") - F.expr(f"INTERVAL {ttl}")
    found = (F.when(is_valid, F.col(f"__row.{feature}")).alias(f"{view}__{feature}") for feature in features)
    return joined.select("__label.*", *found)


def main(table: str, labels: str, output: str) -> None:
    spark = SparkSession.builder.getOrCreate()
    training_set = with_features(
        spark.read.parquet(labels),
        spark.read.format("delta").load(table),
        view="weather",
        keys={"origin": "origin"},
        event_time="event_timestamp",
        created_time="created_timestamp",
        ttl="3 HOURS",
        features=["temp"],
    )
    training_set.write.parquet(output)


if __name__ == "__main__":
    main(*sys.argv[1:])
