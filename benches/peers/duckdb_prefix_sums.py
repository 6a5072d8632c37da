"""Windows by DuckDB, tuned by hand, because its window frames are several times slower.

ASOF joins find the first and the last event of a window. Its sum is the difference of their running totals. A window
overlaps two aligned blocks of its own length, so its maximum is the greater of two running maxima: one forwards from
the start of the later block, and one backwards from the end of the earlier one. Block and cents are packed into one
integer, so that the running maxima need no partitions.

The packing needs amounts in cents, times in milliseconds within 140 days, and fewer than 2^28 events.
"""

import duckdb
import request
import windows
from windows import KEY, TIME, WINDOWS_US, Files

WINDOWS_MS = {name: window_us // 1000 for name, window_us in WINDOWS_US.items()}
BLOCKS_PER_KEY = 4096
BLOCK_STEP = 1 << 32
TIME_STEP = 1 << 28
"""A time is multiplied by this, and the number of a row is added, so that an ASOF join has no ties."""


def main() -> None:
    files = windows.read()
    with duckdb.connect(config={**request.beside(files.output)}) as connection:
        timer = request.Timer.start()
        connection.execute(_read(files))
        timer.step("read")
        connection.execute(_running_values())
        connection.execute(f"COPY ({_features()}) TO '{files.output}' (FORMAT parquet)")
        timer.step("join")
    windows.answer("DuckDB", duckdb.__version__, files, timer)


def _read(files: Files) -> str:
    """Numbers the keys of the labels as `k`, and counts milliseconds `t` from the start of the earliest window."""
    numbered = f"k, epoch_ms({TIME}) - getvariable('origin') AS t"
    return f"""
        SET VARIABLE origin = (
            SELECT epoch_ms(min({TIME})) - {max(WINDOWS_MS.values())}
            FROM read_parquet(['{files.events}', '{files.labels}'], union_by_name = true));
        CREATE TABLE keys AS SELECT *, row_number() OVER () AS k FROM (SELECT DISTINCT {KEY} FROM '{files.labels}');
        CREATE TABLE labels AS SELECT file_row_number AS label, {KEY}, {TIME}, {numbered}
            FROM read_parquet('{files.labels}', file_row_number = true) JOIN keys USING ({KEY});
        CREATE VIEW events AS SELECT {numbered}, amount FROM '{files.events}' JOIN keys USING ({KEY})"""


def _block(window_ms: int, key: str = "k", time: str = "t") -> str:
    return f"({key} * {BLOCKS_PER_KEY} + ({time}) // {window_ms})"


def _running_values() -> str:
    """`forwards` has count and total up to each event, and `backwards` those before it."""

    def maxima(sign: str) -> str:
        return ", ".join(
            f"max({sign}{_block(window_ms)} * {BLOCK_STEP} + round(amount * 100)::BIGINT) OVER so_far AS packed_{name}"
            for name, window_ms in WINDOWS_MS.items()
        )

    so_far = "WINDOW so_far AS (ROWS UNBOUNDED PRECEDING)"
    return f"""
        CREATE TABLE forwards AS
            SELECT k, t, amount, row_number() OVER () AS n, sum(amount) OVER so_far AS total, {maxima("")}
            FROM (FROM events ORDER BY k, t) {so_far};
        CREATE TABLE backwards AS SELECT k, t, n - 1 AS n, total - amount AS total, {maxima("-")}
            FROM (SELECT k, t, amount, n, total FROM forwards ORDER BY n DESC) {so_far}"""


def _cents(packed: str, block: str) -> str:
    """The running maximum, if it belongs to the block."""
    return f"CASE WHEN ({packed}) >> 32 = {block} THEN ({packed}) & {BLOCK_STEP - 1} END"


def _features() -> str:
    later_cents, edges, packed, at_start, features = [], [], [], [], []
    for number, (name, window_ms) in enumerate(WINDOWS_MS.items()):
        later_cents.append(f"{_cents(f'packed_{name}', _block(window_ms, 'labels.k', 'labels.t'))} AS later_{name}")
        start = f"t - {window_ms}"
        edges.append(f"SELECT label, k, {number} AS w, {start} AS t, {_block(window_ms, time=start)} AS b FROM labels")
        packed.append(f"WHEN {number} THEN packed_{name}")
        at_start += [f"max({column}) FILTER (w = {number}) AS {column}_{name}" for column in ("n", "total", "earlier")]
        features += [
            f"greatest(n - n_{name}, 0) AS count_{name}",
            f"CASE WHEN count_{name} > 0 THEN total - total_{name} ELSE 0 END AS sum_{name}",
            f"sum_{name} / nullif(count_{name}, 0) AS avg_{name}",
            f"greatest(later_{name}, earlier_{name}) / 100 AS max_{name}",
        ]
    return f"""
        WITH ends AS (
            SELECT label, {KEY}, {TIME}, n, total, {", ".join(later_cents)}
            FROM labels ASOF LEFT JOIN forwards
                ON labels.k = forwards.k AND labels.t * {TIME_STEP} > forwards.t * {TIME_STEP} + n),
        first_events AS (
            SELECT label, w, n, total, {_cents(f"CASE w {' '.join(packed)} END", "-b")} AS earlier
            FROM ({" UNION ALL ".join(edges)}) edges ASOF LEFT JOIN backwards
                ON edges.k = backwards.k AND edges.t * {TIME_STEP} <= backwards.t * {TIME_STEP} + n),
        starts AS (SELECT label, {", ".join(at_start)} FROM first_events GROUP BY label)
        SELECT {KEY}, {TIME}, {", ".join(features)} FROM ends JOIN starts USING (label) ORDER BY label"""


if __name__ == "__main__":
    main()
