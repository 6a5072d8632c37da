"""Windows by Polars, tuned by hand.

Key and time become one sorted number, so a window is a range of rows that two binary searches find. Its sum is the
difference of two running totals. Its maximum is that of two overlapping blocks whose length is a power of two.
"""

import polars as pl
import windows
from request import Timer
from windows import KEY, TIME, WINDOWS_US

KEY_STEP = 1 << 44
"""More microseconds than the events and the longest window cover, so that no window reaches another key."""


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
    # Both columns exist at the same time, so they share the numbers of their categories.
    events, labels = (frame.with_columns(pl.col(KEY).cast(pl.Categorical)) for frame in (events, labels))
    place = (pl.col(KEY).to_physical().cast(pl.Int64) * KEY_STEP + pl.col(TIME).to_physical()).alias("place")
    places, amounts = events.select(place, "amount").sort("place").get_columns()
    order, asked = labels.select(place).with_row_index("label").sort("place").get_columns()

    end = places.search_sorted(asked, "left").cast(pl.Int32)
    starts = [places.search_sorted(asked - window_us, "left").cast(pl.Int32) for window_us in WINDOWS_US.values()]
    totals = pl.concat([pl.Series([0.0]), amounts.cum_sum()], rechunk=True)
    total_at_end = totals.gather(end)
    maxima = _maxima(amounts, pl.concat(starts), pl.concat([end] * len(starts)))

    columns = {"label": order}
    for number, (name, start) in enumerate(zip(WINDOWS_US, starts, strict=True)):
        count, total = end - start, total_at_end - totals.gather(start)
        columns[f"count_{name}"] = count
        columns[f"sum_{name}"] = total
        columns[f"avg_{name}"] = (total / count).fill_nan(None)
        columns[f"max_{name}"] = maxima.slice(number * len(end), len(end))
    return pl.DataFrame(columns).sort("label").drop("label")


def _maxima(values: pl.Series, start: pl.Series, end: pl.Series) -> pl.Series:
    """The maximum of each range of values; null if it is empty."""
    length = pl.col("end") - pl.col("start")
    ranges = pl.DataFrame({"start": start, "end": end}).with_row_index("range").filter(length > 0)
    by_level = ranges.with_columns(level=31 - length.bitwise_leading_zeros()).partition_by("level", as_dict=True)
    maxima = pl.repeat(float("nan"), len(start), eager=True)
    # At each level, the maximum of the `size` values from each row on.
    blocks, level = values, 0
    while by_level:
        size = 1 << level
        if (some := by_level.pop((level,), None)) is not None:
            maxima.scatter(some["range"], _greater(blocks.gather(some["start"]), blocks.gather(some["end"] - size)))
        if by_level:
            blocks, level = _greater(blocks.head(-size), blocks.tail(-size)), level + 1
    return maxima.fill_nan(None)


def _greater(left: pl.Series, right: pl.Series) -> pl.Series:
    return pl.DataFrame({"left": left, "right": right}).max_horizontal()


if __name__ == "__main__":
    main()
