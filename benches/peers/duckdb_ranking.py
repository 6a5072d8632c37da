"""Offsets, counts of values, totals of all time, unique values and half-lives by DuckDB, tuned by hand.

Key and time become one number, the place. The events and the edges of all windows are sorted together by it, and one
pass computes running values, which an edge reads where it stands. That is an as-of join with a single sort. An
aggregate follows from the running values at its edges. There are few categories, so each has running values of its own.
"""

from collections.abc import Callable

import duckdb
import ranking
import request
import windows
from ranking import CODES, KEY_STEP
from windows import KEY, TIME, Files

Connection = duckdb.DuckDBPyConnection


def main() -> None:
    group, files = ranking.read()
    with duckdb.connect(config={**request.beside(files.output)}) as connection:
        timer = request.Timer.start()
        connection.execute(_read(files))
        timer.step("read")
        result = f"SELECT {KEY}, {TIME}, found.* EXCLUDE (label) FROM labels JOIN ({GROUPS[group](connection)}) found"
        connection.execute(f"COPY ({result} USING (label) ORDER BY label) TO '{files.output}' (FORMAT parquet)")
        timer.step("join")
    windows.answer("DuckDB", duckdb.__version__, files, timer)


def _read(files: Files) -> str:
    """Numbers the keys of the labels as `k`. Events of other keys are left out."""
    place = f"k, epoch_us({TIME}) AS t, k * {KEY_STEP} + epoch_us({TIME}) AS place"
    return f"""
        CREATE TABLE keys AS SELECT *, row_number() OVER () AS k FROM (SELECT DISTINCT {KEY} FROM '{files.labels}');
        CREATE TABLE labels AS SELECT file_row_number AS label, {KEY}, {TIME}, {place}
            FROM read_parquet('{files.labels}', file_row_number = true) JOIN keys USING ({KEY});
        CREATE VIEW events AS SELECT {place}, amount, merchant_id, category
            FROM '{files.events}' JOIN keys USING ({KEY})"""


def _at_edges(events: str, running: dict[str, str], edges_us: list[int]) -> str:
    """For each label, `NAME_0` is a running value over the events before its first edge, and so on."""
    # The lowest bit puts an edge before an event of the same place.
    rows = [f"SELECT * REPLACE (place * 2 + 1 AS place) FROM ({events})"]
    for edge, back_us in enumerate(edges_us):
        rows.append(f"SELECT (place - {back_us}) * 2 AS place, label, {edge} AS edge FROM labels")
    values = ", ".join(f"{value} OVER (ROWS UNBOUNDED PRECEDING) AS {name}" for name, value in running.items())
    by_edge = ", ".join(
        f"any_value(CASE WHEN edge = {edge} THEN {name} END) AS {name}_{edge}"
        for edge in range(len(edges_us))
        for name in running
    )
    return f"""(
        SELECT label, {by_edge}
        FROM (SELECT label, edge, {values} FROM (FROM ({" UNION ALL BY NAME ".join(rows)}) ORDER BY place))
        WHERE label IS NOT NULL GROUP BY label)"""


def _offsets(_: Connection) -> str:
    # A merchant enters the window with a payment after a longer pause, and leaves it with the last one before a pause.
    events = f"""
        SELECT place, amount,
            (lag(merchant_id) OVER () = merchant_id AND place - lag(place) OVER () <= {ranking.FORTNIGHT_US})
                IS NOT TRUE AS is_first,
            (lead(merchant_id) OVER () = merchant_id AND lead(place) OVER () - place <= {ranking.FORTNIGHT_US})
                IS NOT TRUE AS is_last
        FROM (SELECT place, amount, merchant_id FROM events ORDER BY merchant_id, place)"""
    running = {
        "n": "count(amount)",
        "total": "sum(coalesce(amount, 0))",
        "firsts": "count(nullif(is_first, false))",
        "lasts": "count(nullif(is_last, false))",
    }
    lags = ", ".join(
        f"n_{end} - n_{end + 1} AS count_{name}, total_{end} - total_{end + 1} AS sum_{name}"
        for end, name in enumerate(ranking.LAGS_US)
    )
    edges = _at_edges(events, running, [weeks * ranking.WEEK_US for weeks in range(len(ranking.LAGS_US) + 1)])
    return f"SELECT label, {lags}, firsts_2 - lasts_4 AS merchants_14d_before_14d FROM {edges}"


def _counts(connection: Connection) -> str:
    codes, events = _categories(connection)
    running = {f"c{code}": f"count(CASE WHEN code = {code} THEN 1 END)" for code in codes}
    # The least name wins a tie.
    packed = [f"(c{code}_0 - c{code}_1) * {CODES} + {CODES - 1 - code}" for code in codes]
    edges = _at_edges(events, running, [0, ranking.MONTH_US])
    return f"""
        SELECT label, names[:{ranking.TOP}] AS top_30d, names[1] AS mode_30d,
            map(names, [one // {CODES} FOR one IN best]) AS mix_30d
        FROM (
            SELECT label, {_greatest(packed, ranking.HISTOGRAM)} AS best,
                [getvariable('names')[{CODES} - one % {CODES}] FOR one IN best] AS names
            FROM {edges})"""


def _lifetime(_: Connection) -> str:
    # An event carries the latest merchants, and the running values of its key. A label needs only the last event.
    latest = ", ".join(f"lag(merchant_id, {back}) OVER so_far AS m{back}" for back in range(ranking.LAST))
    listed = ", ".join(f"m{back}" for back in range(ranking.LAST))
    return f"""
        SELECT label, coalesce(n, 0) AS count_all, coalesce(total, 0) AS sum_all, total / n AS avg_all,
            most AS max_all, [{listed}][:n] AS last_all
        FROM labels ASOF LEFT JOIN (
            SELECT k, t, {latest}, row_number() OVER so_far AS n,
                sum(amount) OVER so_far AS total, max(amount) OVER so_far AS most
            FROM events WINDOW so_far AS (PARTITION BY k ORDER BY t ROWS UNBOUNDED PRECEDING)
        ) running ON labels.k = running.k AND labels.t > running.t"""


def _unique(connection: Connection) -> str:
    codes, events = _categories(connection)
    # The lowest bit of a place is that of `_at_edges`.
    running = {f"c{code}": f"max(CASE WHEN code = {code} THEN place // 2 ELSE 0 END)" for code in codes}
    packed = [f"greatest(c{code}_0 - (place - {ranking.MONTH_US}) + 1, 0) * {CODES} + {code}" for code in codes]
    best = _greatest(packed, ranking.LAST_UNIQUE)
    return f"""
        SELECT label, [getvariable('names')[one % {CODES} + 1] FOR one IN {best}] AS recent_30d
        FROM {_at_edges(events, running, [0])} JOIN labels USING (label)"""


def _decay(connection: Connection) -> str:
    # The events cover few half-lives, so one origin serves for all weights.
    connection.execute("SET VARIABLE origin = (SELECT min(t) FROM labels)")
    weight = f"exp((t - getvariable('origin')) * (ln(2) / {ranking.HALF_LIFE_US}))"
    running = {"pace": "sum(coalesce(weight, 0))", "heat": "sum(coalesce(weight * amount, 0))"}
    edges = _at_edges(f"SELECT place, amount, {weight} AS weight FROM events", running, [0, ranking.DECAY_WINDOW_US])
    return f"""
        SELECT label, (pace_0 - pace_1) / {weight} AS pace_28d, (heat_0 - heat_1) / {weight} AS heat_28d
        FROM {edges} JOIN labels USING (label)"""


def _categories(connection: Connection) -> tuple[range, str]:
    """The numbers of the sorted names, and a query for the events with these numbers."""
    connection.execute("""
        CREATE TYPE categories AS ENUM (SELECT DISTINCT category FROM events ORDER BY category);
        SET VARIABLE names = enum_range(NULL::categories)""")
    ((count,),) = connection.sql("SELECT len(getvariable('names'))").fetchall()
    return range(count), "SELECT place, enum_code(category::categories) AS code FROM events"


def _greatest(packed: list[str], k: int) -> str:
    """A list of the greatest values that have something above their category, or null if there are none."""
    return f"nullif(list_reverse_sort([one FOR one IN [{', '.join(packed)}] IF one >= {CODES}])[:{k}], [])"


GROUPS: dict[str, Callable[[Connection], str]] = {
    "offsets": _offsets,
    "counts": _counts,
    "lifetime": _lifetime,
    "unique": _unique,
    "decay": _decay,
}
"""For each group, returns a query with `label` and the features."""

if __name__ == "__main__":
    main()
