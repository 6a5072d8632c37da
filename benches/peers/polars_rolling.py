"""Windows by Polars as its manual suggests: the labels between the events, and `rolling` for each window."""

import polars as pl
import windows
from request import Timer
from windows import KEY, TIME, WINDOWS_US


def main() -> None:
    files = windows.read()
    timer = Timer.start()
    events = pl.read_parquet(files.events, columns=[KEY, TIME, "amount"])
    labels = pl.read_parquet(files.labels)
    timer.step("read")
    result = labels.hstack(_features(events, labels))
    timer.step("join")
    result.write_parquet(files.output)
    timer.step("write")
    windows.answer("Polars", pl.__version__, files, timer)


def _features(events: pl.DataFrame, labels: pl.DataFrame) -> pl.DataFrame:
    both = pl.concat([events, labels.with_row_index("label")], how="diagonal")
    # Numbers are sorted and grouped faster than texts.
    both = both.with_columns(pl.col(KEY).cast(pl.Categorical).to_physical()).sort(KEY, TIME)
    is_label = both["label"].is_not_null()
    amount = pl.col("amount")
    features = both.select("label").filter(is_label)
    for name, window_us in WINDOWS_US.items():
        rolled = both.rolling(TIME, period=f"{window_us}us", closed="left", group_by=KEY).agg(
            amount.count().alias(f"count_{name}"), amount.sum().alias(f"sum_{name}"), amount.max().alias(f"max_{name}")
        )
        count = pl.col(f"count_{name}")
        average = pl.when(count > 0).then(pl.col(f"sum_{name}") / count).alias(f"avg_{name}")
        features = features.hstack(rolled.drop(KEY, TIME).filter(is_label).with_columns(average))
    return features.sort("label").drop("label")


if __name__ == "__main__":
    main()
