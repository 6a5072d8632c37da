"""Offsets, counts of values, totals of all time, unique values and half-lives by Polars, tuned by hand.

Key and time become one sorted number, the place. So a window is a range of rows that two binary searches find, and an
aggregate follows from running values at its ends. There are few categories, so each has a running value of its own.
"""

from collections.abc import Callable
from math import log

import polars as pl
import ranking
import windows
from ranking import CODES, KEY_STEP
from request import Timer
from windows import KEY, TIME

PLACE = (pl.col(KEY).to_physical().cast(pl.Int64) * KEY_STEP + pl.col(TIME).to_physical()).alias("place")


def main() -> None:
    group, files = ranking.read()
    columns, features = GROUPS[group]
    timer = Timer.start()
    events = pl.read_parquet(files.events, columns=[KEY, TIME, *columns])
    labels = pl.read_parquet(files.labels)
    timer.step("read")
    # Both columns exist at the same time, so they share the numbers of their categories.
    events, asked = (frame.with_columns(pl.col(KEY).cast(pl.Categorical)) for frame in (events, labels))
    asked = asked.with_columns(PLACE).with_row_index("label").sort("place")
    found = features(events.with_columns(PLACE).sort("place"), asked)
    result = labels.hstack(found.with_columns(asked["label"]).sort("label").drop("label"))
    timer.step("join")
    result.write_parquet(files.output)
    timer.step("write")
    windows.answer("Polars", pl.__version__, files, timer)


def _offsets(events: pl.DataFrame, asked: pl.DataFrame) -> pl.DataFrame:
    places, totals, columns = events["place"], _totals(events["amount"]), {}
    edges = [_before(places, asked["place"] - weeks * ranking.WEEK_US) for weeks in range(len(ranking.LAGS_US) + 1)]
    for name, end, start in zip(ranking.LAGS_US, edges, edges[1:], strict=False):
        columns[f"count_{name}"] = end - start
        columns[f"sum_{name}"] = totals.gather(end) - totals.gather(start)
    # A merchant enters the window with a payment after a longer pause, and leaves it with the last one before a pause.
    window_us, place = ranking.FORTNIGHT_US, pl.col("place")
    visits = events.select("merchant_id", "place").sort("merchant_id", maintain_order=True)
    is_first = ((pl.col("merchant_id").diff() != 0) | (place.diff() > window_us)).fill_null(True)
    visits = visits.with_columns(is_first=is_first, is_last=is_first.shift(-1, fill_value=True))
    firsts, lasts = (visits["place"].filter(visits[name]).sort() for name in ("is_first", "is_last"))
    end = asked["place"] - window_us
    columns["merchants_14d_before_14d"] = _before(firsts, end) - _before(lasts, end - window_us)
    return pl.DataFrame(columns)


def _counts(events: pl.DataFrame, asked: pl.DataFrame) -> pl.DataFrame:
    names, codes = _categories(events)
    start, end = _window(events, asked, ranking.MONTH_US)
    running = codes.select((pl.col("code") == code).cum_sum().shift(1).alias(str(code)) for code in range(len(names)))
    running = running.fill_null(0)
    counts = running.select(pl.all().gather(end) - pl.all().gather(start))
    # The least name wins a tie.
    packed = [pl.col(str(code)) * CODES + (CODES - 1 - code) for code in range(len(names))]
    best = counts.select(best=_greatest(packed, ranking.HISTOGRAM))
    name = _name(CODES - 1 - pl.element() % CODES, names)
    return best.select(
        top_30d=pl.col("best").list.head(ranking.TOP).list.eval(name),
        mode_30d=_name(CODES - 1 - pl.col("best").list.first() % CODES, names),
        mix_30d=pl.col("best").list.eval(pl.struct(key=name, value=pl.element() // CODES)),
    )


def _lifetime(events: pl.DataFrame, asked: pl.DataFrame) -> pl.DataFrame:
    start, end = _window(events, asked, KEY_STEP // 2)
    totals, count = _totals(events["amount"]), end - start
    total = totals.gather(end) - totals.gather(start)
    maxima = events.select(pl.col("amount").cum_max().over(KEY)).to_series()
    rows = pl.DataFrame({"count_all": count, "sum_all": total, "end": end})
    has_events, merchants = pl.col("count_all") > 0, pl.lit(events["merchant_id"])
    latest = [merchants.gather((pl.col("end") - back).clip(0)) for back in range(1, ranking.LAST + 1)]
    return rows.select(
        "count_all",
        "sum_all",
        avg_all=pl.when(has_events).then(pl.col("sum_all") / pl.col("count_all")),
        max_all=pl.when(has_events).then(pl.lit(maxima).gather((pl.col("end") - 1).clip(0))),
        last_all=pl.when(has_events).then(_list(latest).list.head(pl.col("count_all"))),
    )


def _unique(events: pl.DataFrame, asked: pl.DataFrame) -> pl.DataFrame:
    names, codes = _categories(events)
    start, end = _window(events, asked, ranking.MONTH_US)
    # For each category, the number of its latest event before the end of the window, counted from 1.
    number = pl.int_range(1, pl.len() + 1, dtype=pl.UInt32)
    latest = codes.select(
        (number * (pl.col("code") == code)).cum_max().shift(1, fill_value=0).gather(end).alias(str(code))
        for code in range(len(names))
    )
    packed = [(pl.col(str(code)).cast(pl.Int64) - start) * CODES + code for code in range(len(names))]
    best = _greatest(packed, ranking.LAST_UNIQUE)
    return latest.select(recent_30d=best.list.eval(_name(pl.element() % CODES, names)))


def _decay(events: pl.DataFrame, asked: pl.DataFrame) -> pl.DataFrame:
    start, end = _window(events, asked, ranking.DECAY_WINDOW_US)
    # The events cover few half-lives, so one origin serves for all weights.
    weight = ((pl.col(TIME).to_physical() - events[TIME].to_physical().min()) * (log(2) / ranking.HALF_LIFE_US)).exp()
    weights, at_labels = (frame.select(weight).to_series() for frame in (events, asked))
    totals = {"pace_28d": _totals(weights), "heat_28d": _totals(weights * events["amount"])}
    return pl.DataFrame({name: (one.gather(end) - one.gather(start)) / at_labels for name, one in totals.items()})


def _before(places: pl.Series, asked: pl.Series) -> pl.Series:
    """How many places are less than each of the asked ones."""
    return places.search_sorted(asked, "left").cast(pl.Int32)


def _window(events: pl.DataFrame, asked: pl.DataFrame, window_us: int) -> tuple[pl.Series, pl.Series]:
    """The first row of each window, and the first one after it."""
    return _before(events["place"], asked["place"] - window_us), _before(events["place"], asked["place"])


def _totals(values: pl.Series) -> pl.Series:
    """The sum before each row, and that of all rows."""
    return pl.concat([pl.Series([0.0]), values.cum_sum()], rechunk=True)


def _categories(events: pl.DataFrame) -> tuple[pl.Series, pl.DataFrame]:
    """The sorted names, and for each event the number of its name. A last row stands for the end of all events."""
    names = events["category"].unique().sort()
    codes = events["category"].cast(pl.Enum(names)).to_physical()
    return names, pl.DataFrame({"code": codes.extend_constant(0, 1)})


def _greatest(packed: list[pl.Expr], k: int) -> pl.Expr:
    """A list of the greatest values that have something above their category, or null if there are none."""
    found = pl.sum_horizontal(one >= CODES for one in packed).clip(upper_bound=k)
    # This is several times as fast as `list.sort`.
    return pl.when(found > 0).then(_list(packed).list.eval(pl.element().sort(descending=True)).list.head(found))


def _list(items: list[pl.Expr]) -> pl.Expr:
    """Like `concat_list`, but many times as fast."""
    return pl.concat_arr(items).arr.to_list()


def _name(code: pl.Expr, names: pl.Series) -> pl.Expr:
    return code.cast(pl.UInt8).cat.to(pl.Enum(names))


GROUPS: dict[str, tuple[list[str], Callable[[pl.DataFrame, pl.DataFrame], pl.DataFrame]]] = {
    "offsets": (["amount", "merchant_id"], _offsets),
    "counts": (["category"], _counts),
    "lifetime": (["amount", "merchant_id"], _lifetime),
    "unique": (["category"], _unique),
    "decay": (["amount"], _decay),
}
"""The columns that each group reads, and its features for the sorted events and labels."""

if __name__ == "__main__":
    main()
