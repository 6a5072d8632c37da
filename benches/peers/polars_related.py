"""Features over orders and their articles by Polars, tuned by hand.

Key and time become one sorted number, the place. So a window is a range of rows that two binary searches find, and one
more search finds the version of an article. Departments become numbers, and each order is summed once.
"""

import polars as pl
import related
import windows
from related import CODES, WINDOW_US
from request import Timer
from windows import TIME

KEY_STEP = 1 << 45
"""More than the microseconds that the events and one window cover, so that no window reaches another key."""


def main() -> None:
    files = windows.read()
    timer = Timer.start()
    lines, articles, labels = map(pl.read_parquet, (files.events, related.articles(files), files.labels))
    timer.step("read")
    lines = lines.select(_place("customer_id"), "order_id", "article_id", "amount").sort("place")
    asked = labels.with_row_index("label").with_columns(_place("customer_id")).sort("place")
    orders = lines.group_by("order_id").agg(pl.first("place"), pl.sum("amount")).sort("place")
    baskets = _in_windows(asked, orders, "amount").group_by("label").agg(largest_basket=pl.max("amount"))
    result = labels.lazy().with_row_index("label")
    for found in (_pooled(_in_windows(asked, lines, "article_id"), articles), baskets):
        result = result.join(found, on="label", how="left", maintain_order="left")
    joined = result.drop("label").collect()
    timer.step("join")
    joined.write_parquet(files.output)
    timer.step("write")
    windows.answer("Polars", pl.__version__, files, timer)


def _place(key: str) -> pl.Expr:
    return (pl.col(key) * KEY_STEP + pl.col(TIME).to_physical()).alias("place")


def _in_windows(asked: pl.DataFrame, events: pl.DataFrame, column: str) -> pl.LazyFrame:
    """A row for each label and each event in its window, with the label's time and a column of the event."""
    start, end = (events["place"].search_sorted(asked["place"] - back, side="left") for back in (WINDOW_US, 0))
    ranges = asked.with_columns(start=start, end=end).lazy().filter(pl.col("start") < pl.col("end"))
    rows = ranges.select("label", TIME, row=pl.int_ranges("start", "end", dtype=pl.UInt32)).explode("row")
    return rows.select("label", TIME, pl.lit(events[column]).gather(pl.col("row")))


def _pooled(bought: pl.LazyFrame, articles: pl.DataFrame) -> pl.LazyFrame:
    names = articles["department"].unique().sort()
    code = pl.col("department").cast(pl.Enum(names)).to_physical().cast(pl.UInt32)
    versions = articles.select(_place("article_id"), "price", code=code).sort("place")
    rows = bought.select("label", row=pl.lit(versions["place"]).search_sorted(_place("article_id"), side="right") - 1)
    prices, codes = (pl.lit(versions[name]).gather(pl.col("row")) for name in ("price", "code"))
    pairs = rows.select(prices, pair=pl.col("label") * CODES + codes).group_by("pair").agg(pl.len(), pl.sum("price"))
    # The least name wins a tie.
    packed = pl.col("len") * CODES + (CODES - 1 - pl.col("pair") % CODES)
    pooled = (
        pairs.with_columns(label=pl.col("pair") // CODES, packed=packed)
        .group_by("label")
        .agg(pl.max("packed"), different_department=pl.len(), mean_price=pl.sum("price") / pl.sum("len"))
    )
    usual = pl.lit(names).gather(CODES - 1 - pl.col("packed") % CODES)
    return pooled.with_columns(usual_department=usual).drop("packed")


if __name__ == "__main__":
    main()
