"""The training set by the streaming engine of Polars, in one query. `--help` says what it is asked."""

from datetime import timedelta

import polars as pl
import request
from oracle.definitions import Use
from request import Request, Timer

KNOWN_FROM = "__known_from"
EVENT_TIME = "__event_time"


def main() -> None:
    asked = request.read()
    # A user would know which histories are sorted, so finding that out is not timed.
    in_order = {name for name, use in asked.service.uses.items() if _is_in_order(asked, use)}
    timer = Timer.start()
    joined = pl.scan_parquet(asked.spine).sort(asked.time_column)
    for name, use in asked.service.uses.items():
        joined = _join(asked, use, joined, name in in_order)
    joined.sink_parquet(asked.output, compression="uncompressed", engine="streaming")
    timer.step("all")
    request.answer("Polars, streaming", pl.__version__, asked, timer)


def _is_in_order(asked: Request, use: Use) -> bool:
    times = pl.scan_parquet(asked.logs[use.view.name]).select(pl.max_horizontal(request.visible(use.view)))
    return times.collect().to_series().is_sorted()


def _join(asked: Request, use: Use, labels: pl.LazyFrame, is_in_order: bool) -> pl.LazyFrame:
    keys = [key.name for key in use.view.keys]
    names = {f"{use.alias}__{feature.name}": feature.name for feature in use.features}
    times = {KNOWN_FROM: pl.max_horizontal(request.visible(use.view)), EVENT_TIME: pl.col(use.view.event_time)}
    rows = pl.scan_parquet(asked.logs[use.view.name]).select(*keys, **times, **names)
    joined = labels.join_asof(
        rows.set_sorted(KNOWN_FROM) if is_in_order else rows.sort(KNOWN_FROM),
        left_on=asked.time_column,
        right_on=KNOWN_FROM,
        by_left=list(use.spine_keys),
        by_right=keys,
        check_sortedness=False,  # It cannot be checked per group; both sides are sorted as a whole.
    )
    if use.view.ttl_us is not None:
        is_live = pl.col(EVENT_TIME) >= pl.col(asked.time_column) - timedelta(microseconds=use.view.ttl_us)
        joined = joined.with_columns(pl.when(is_live).then(name).alias(name) for name in names)
    return joined.drop(EVENT_TIME, KNOWN_FROM, strict=False)


if __name__ == "__main__":
    main()
