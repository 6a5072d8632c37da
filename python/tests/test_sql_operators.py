"""Joins, set operations, aggregates, frames and subqueries have the answers of DuckDB."""

import itertools
import math
import random
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal

import duckdb
import lineate
import pyarrow as pa
import pytest
from program import serving

START = datetime(2024, 1, 1, tzinfo=UTC)
ITEM = lineate.Entity("item", {"i": "int64"})
COLUMNS = {
    "g": ("int64", [0, 1, 2, 3, 4, None]),
    "n": ("int64", [-3, 0, 1, 2, 7, None, None]),
    "x": ("float64", [9.99, 9.99, 0.1, -2.5, 3.0, 999999999.0, None]),
    "odd": ("float64", [math.nan, -math.nan, math.inf, -math.inf, 0.0, -0.0, 1.0, -2.0, 9.0, 9.0, None]),
    "price": ("decimal(12, 2)", [Decimal("0.01"), Decimal("0.02"), Decimal("19.25"), None, None]),
    "d": ("date", [date(2024, 1, day) for day in (1, 2, 3, 5, 31)]),
    "sent": ("uint64", [0, 1, 5, 2**40, None]),
}
TABLES = """WITH a(k, of_a) AS (VALUES (1, 10), (2, 20), (4, 40), (NULL, 0)),
    b(k, of_b) AS (VALUES (1, 11), (1, 12), (3, 31), (NULL, 1)), c(k, of_c) AS (VALUES (3, 32), (4, 42), (5, 52)) """
JOINS = ["INNER", "LEFT", "RIGHT", "FULL"]
MOST = 2**63 - 1


def rows(table: pa.Table) -> list[tuple]:
    """Sorted, with ten digits of each number."""

    def shown(value) -> str:
        return f"{float(value) + 0:.10g}" if isinstance(value, int | float | Decimal) else str(value)

    return sorted(zip(*([shown(value) for value in column.to_pylist()] for column in table.columns), strict=True))


@pytest.fixture(scope="module")
def check(shared):
    """Compares a statement over `TABLES` and the view `t`."""
    chosen = random.Random(1)
    values = {name: chosen.choices(among, k=60) for name, (_, among) in COLUMNS.items()}
    values["sent"] = pa.array(values["sent"], pa.uint64())
    table = pa.table({"i": range(60), "event_timestamp": [START] * 60} | values)
    shared.apply(lineate.View("t", ITEM, {name: kind for name, (kind, _) in COLUMNS.items()}), quiet=True)
    shared.push("t", table)
    with duckdb.connect() as other:
        other.from_arrow(table).create("t")

        def compare(statement: str) -> None:
            expected = other.sql(TABLES + statement).to_arrow_table()
            assert rows(shared.sql(TABLES + statement).to_arrow()) == rows(expected), statement

        yield compare


@pytest.mark.parametrize("kind", JOINS)
@pytest.mark.parametrize(("left", "right"), ["ab", "ba"])
def test_the_key_of_using_is_that_of_the_side_with_a_row(check, left, kind, right):
    joined = f"{left} {kind} JOIN {right} USING (k)"
    check(f"SELECT k, of_a, of_b FROM (SELECT * FROM {joined}) AS j")
    check(f"SELECT k AS either, a.k AS one, b.k AS other FROM {left} NATURAL {kind} JOIN {right}")
    check(f"SELECT k, count(*) FROM {joined} GROUP BY k HAVING k > 1 ORDER BY k")
    check(f"SELECT a.* FROM {joined} WHERE b.k IS NULL")
    check(f"SELECT j.k FROM ({joined}) AS j")


@pytest.mark.parametrize(("first", "second"), list(itertools.product(JOINS, JOINS)))
def test_joins_with_using_can_be_chained(check, first, second):
    for joined in (
        f"c {first} JOIN a USING (k) {second} JOIN b USING (k)",
        f"b {first} JOIN (c {second} JOIN a USING (k)) USING (k)",
    ):
        check(f"SELECT k, named, of_a, of_b, of_c FROM (SELECT *, k AS named FROM {joined}) AS j")


@pytest.mark.parametrize(
    ("statement", "names"),
    [
        ("SELECT * FROM b JOIN a USING (k)", ["of_b", "k", "of_a"]),
        ("SELECT * FROM b RIGHT JOIN a USING (k)", ["of_b", "k", "of_a"]),
        ("SELECT * FROM b FULL JOIN a USING (k)", ["k", "of_b", "of_a"]),
        ("SELECT count(k), sum(of_a) FROM b LEFT JOIN a USING (k)", ["count(b.k)", "sum(a.of_a)"]),
        ("SELECT k * 0.5, max(k) FROM a GROUP BY 1", ["a.k * Float64(0.5)", "max(a.k)"]),
        ("SELECT * FROM a EXCEPT ALL SELECT * FROM b", ["k", "of_a"]),
    ],
)
def test_corrections_do_not_show_in_the_columns(shared, statement, names):
    assert shared.sql(TABLES + statement).to_arrow().column_names == names


@pytest.mark.parametrize("operation", ["EXCEPT ALL", "INTERSECT ALL", "EXCEPT", "INTERSECT"])
def test_set_operations_count_rows(check, operation):
    for left, right in [("g", "n"), ("g, d", "g, d"), ("odd", "-odd"), ("n", "x"), ("[g]", "[n]"), ("1", "1")]:
        check(f"SELECT {left} FROM t {operation} SELECT {right} FROM t WHERE i % 3 = 0")
    check(f"SELECT count(*) FROM (SELECT g FROM t {operation} SELECT k FROM b {operation} SELECT n FROM t) AS s")


@pytest.mark.parametrize(
    "call",
    [
        *(f"{name}({of})" for name in ("sum", "avg", "min", "max") for of in ("x", "odd", "n", "price")),
        *(f"{name}(x)" for name in ("stddev", "stddev_pop", "var_samp", "var_pop", "median")),
        *(
            f"{name}(x, i * i)"
            for name in ("covar_pop", "covar_samp", "regr_avgx", "regr_avgy", "regr_sxx", "regr_syy")
        ),
        "sum(coalesce(sent, 0))",
        "max(ifnull(price, x))",
        "max(CAST(odd AS REAL))",
        "sum(DISTINCT n)",
        "count(DISTINCT odd)",
        "bit_xor(n)",
        "sum(x) FILTER (WHERE n > 0)",
        "quantile_cont(x, 0.9)",
    ],
)
def test_aggregates_of_all_rows_of_groups_and_of_frames(check, call):
    check(f"SELECT {call} FROM t")
    check(f"SELECT i % 23, {call} FROM t GROUP BY 1")
    frames = ["2 PRECEDING", "BETWEEN 5 PRECEDING AND 2 PRECEDING", "BETWEEN 1 FOLLOWING AND UNBOUNDED FOLLOWING"]
    calls = ", ".join(f'{call} OVER (PARTITION BY i % 2 ORDER BY i ROWS {frame}) AS "{frame}"' for frame in frames)
    check(f"SELECT i, {calls} FROM t")


@pytest.mark.parametrize("name", ["corr", "regr_slope", "regr_intercept", "regr_r2", "regr_sxy"])
def test_regressions_over_large_numbers(check, name):
    call = f"{name}(i * i, 1704067200 + 6000 * i)"
    check(f"SELECT g, {call} FROM t GROUP BY g")
    check(f"SELECT i, {call} OVER (ORDER BY i ROWS BETWEEN 2 PRECEDING AND 2 FOLLOWING) FROM t")


@pytest.mark.parametrize(
    "statement",
    [
        "SELECT i FROM t ORDER BY odd, i LIMIT 22",
        "SELECT n, (i + g) % n FROM t WHERE n <> 0",
        "SELECT g, coalesce(max(price), avg(x)) / 3 FROM t GROUP BY g",
        "SELECT t.i, t.sent - u.sent FROM t JOIN t AS u ON u.i = t.i + 1 AND t.sent >= u.sent",
        "SELECT odd, count(*) FROM t GROUP BY odd",
        "SELECT odd, -x, count(*) FROM t GROUP BY ROLLUP (odd, -x)",
        "SELECT DISTINCT odd FROM t ORDER BY odd",
        "SELECT DISTINCT ON (odd) i FROM t ORDER BY odd, i",
        "SELECT count(*) FROM t GROUP BY [odd]",
        "SELECT count(DISTINCT odd), count(DISTINCT x), array_agg(i ORDER BY odd, i) FROM t",
        "SELECT len FROM (SELECT array_length(array_agg(DISTINCT odd ORDER BY odd)) AS len FROM t) AS s",
        "SELECT i, rank() OVER (ORDER BY odd), count(*) OVER (PARTITION BY odd) FROM t",
        "SELECT t.i, u.i AS j FROM t JOIN t AS u USING (odd)",
        "SELECT t.i, u.i AS j FROM t JOIN t AS u ON t.odd = -u.odd",
        "SELECT i FROM t WHERE odd IN (SELECT abs(odd) FROM t)",
        "SELECT i FROM t WHERE odd NOT IN (SELECT abs(odd) FROM t WHERE odd IS NOT NULL)",
        "SELECT i FROM t WHERE odd > ALL (SELECT u.x FROM t AS u WHERE u.x > 0)",
        "SELECT i, (SELECT count(*) FROM t AS u WHERE u.odd = t.odd) FROM t",
        "SELECT g, percentile_cont(0.37) WITHIN GROUP (ORDER BY x DESC) FROM t GROUP BY g",
        "SELECT avg(DISTINCT price), sum(DISTINCT n), quantile_cont(DISTINCT x, 0.3) FROM t",
        "SELECT i, sum(n) OVER (ORDER BY d RANGE 2 PRECEDING) FROM t",
        """SELECT i,
            sum(n) OVER (ORDER BY d RANGE BETWEEN INTERVAL '30 days' PRECEDING AND INTERVAL '1 second' PRECEDING),
            rank() OVER (ORDER BY d), count(*) OVER (ORDER BY d DESC RANGE INTERVAL '36 hours' PRECEDING) FROM t""",
        "SELECT k, (SELECT max(of_b) FROM b WHERE b.k = a.k HAVING count(*) < 2) FROM a",
        "SELECT k, (SELECT count(*) FROM b WHERE b.k = a.k HAVING count(*) > 1) FROM a",
        "SELECT k FROM a GROUP BY k HAVING count(*) - 1 IN (SELECT count(*) FROM b WHERE b.k = a.k)",
        "SELECT k FROM c WHERE EXISTS (SELECT 1 FROM a FULL JOIN b USING (k) WHERE of_b + 1 = of_c)",
        "SELECT k, count(*) FROM a RIGHT JOIN b USING (k) GROUP BY b.k",
        "SELECT k + 1, count(*) FROM b NATURAL RIGHT JOIN a LEFT JOIN c USING (k) GROUP BY a.k",
        "SELECT k, count(*) FROM a FULL JOIN b USING (k) GROUP BY a.k, b.k",
        "SELECT k, (SELECT sum(n) FROM (SELECT n FROM t WHERE floor(i * 0.25) = a.k) AS s) FROM a",
        "SELECT k, (SELECT count(*) FROM (SELECT DISTINCT g FROM t WHERE i % 7 = a.k) s JOIN b ON b.k = g) FROM a",
        "SELECT k FROM a WHERE EXISTS (SELECT 1 FROM (SELECT g, count(*) FROM t WHERE i % 3 = a.k GROUP BY g) s)",
        "SELECT k, (SELECT count(*) FROM t WHERE g + 1 = a.k AND g - 1 = a.k - 2) FROM a",
        "SELECT k FROM a WHERE EXISTS (SELECT DISTINCT 1 FROM (SELECT * FROM b WHERE b.k = a.k LIMIT 1) AS s)",
        "SELECT i FROM t WHERE odd IN (SELECT u.odd FROM t AS u WHERE u.odd > t.x)",
        "SELECT i FROM t WHERE x >= ALL (SELECT DISTINCT u.x FROM t AS u WHERE u.x < t.n)",
        "SELECT i FROM t WHERE EXISTS (SELECT 1 FROM t AS u WHERE u.odd = t.odd GROUP BY u.odd HAVING count(*) > 8)",
        "SELECT k, (SELECT count(*) FROM b, b AS other WHERE b.k = a.k AND other.k = a.k) FROM a",
        "SELECT k FROM a WHERE EXISTS (SELECT * FROM b JOIN c ON of_b < of_c WHERE c.k = a.k)",
        "SELECT k FROM a WHERE k IN (SELECT b.k FROM b, c WHERE c.k = a.k + 2)",
        "SELECT k, m, rank() OVER (ORDER BY m) FROM a, LATERAL (SELECT count(*) AS m FROM b WHERE b.k = a.k) AS s",
    ],
)
def test_keys_frames_and_subqueries(check, statement):
    check(statement)


@pytest.mark.parametrize(
    "condition",
    [
        "k - 2 IN (SELECT count(*) {rows})",
        "k + 11 IN (SELECT max(of_b) {rows})",
        "k IN (SELECT coalesce(sum(of_b), 2) {rows} HAVING count(*) < a.k)",
        "k > ALL (SELECT count(*) + 2 {rows})",
        "k > ANY (SELECT count(*) {rows})",
        "EXISTS (SELECT max(of_b) {rows})",
        "EXISTS (SELECT 1 {rows} HAVING count(*) < 2)",
        "EXISTS (SELECT 1 {rows} HAVING count(*) > 1 AND min(of_b) > 3 LIMIT 1)",
        "EXISTS (SELECT 1 {rows} GROUP BY b.k HAVING count(*) > 1)",
        "EXISTS (SELECT 1 {rows} LIMIT 1)",
        "EXISTS (SELECT 1 {rows} OFFSET 1)",
        "EXISTS (SELECT 1 {rows} ORDER BY of_b LIMIT 1 OFFSET 2)",
        "EXISTS (SELECT DISTINCT b.k {rows} OFFSET 1)",
        "k IN (SELECT row_number() OVER (PARTITION BY b.k ORDER BY of_b) AS r {rows})",
    ],
)
def test_correlated_subqueries_count_no_rows_too(check, condition):
    written = condition.format(rows="FROM b WHERE b.k = a.k")
    check(f"SELECT of_a FROM a WHERE {written}")
    check(f"SELECT of_a FROM a WHERE NOT ({written})")


@pytest.mark.parametrize(
    ("statement", "why"),
    [
        (TABLES + "SELECT k FROM c WHERE EXISTS (SELECT 1 FROM a NATURAL JOIN b WHERE k = 1)", "with its table"),
        ("SELECT * FROM t TABLESAMPLE BERNOULLI (10) WHERE i = 1", "TABLESAMPLE"),
        ("SELECT count(*) OVER (ORDER BY event_timestamp RANGE 30 PRECEDING) FROM t", "needs a unit"),
        ("SELECT i FROM t WHERE n > ANY (SELECT u.n FROM t AS u WHERE u.g = t.g LIMIT 1)", "LIMIT"),
        *(
            (f"SELECT {rest.format(f'FROM (VALUES (1, {MOST}), (1, 1)) AS v(g, n)')}", "overflow")
            for rest in (
                "sum(n) {}",
                "sum(n) {} GROUP BY g",
                "sum(DISTINCT n), count(*) {}",
                "sum(n) OVER () {}",
                "sum(n) OVER (ORDER BY n ROWS 1 PRECEDING) {}",
                "sum(DISTINCT n) OVER (ORDER BY n ROWS 1 PRECEDING) {}",
                "sum(INTERVAL '2000000 hours') {}",
                f"sum(CAST('{'9' * 38}' AS DECIMAL(38, 0))) {{}}",
            )
        ),
        ("SELECT sum(TIMESTAMP '2200-01-01' - TIMESTAMP '2000-01-01') FROM range(2000)", "overflow"),
    ],
)
@pytest.mark.usefixtures("check")
def test_what_would_be_wrong_is_refused(shared, statement, why):
    with pytest.raises(lineate.InvalidError, match=why):
        shared.sql(statement).to_arrow()


@pytest.mark.parametrize(
    ("statement", "value"),
    [
        (f"SELECT sum(n) FROM (VALUES ({MOST}), (5), (-6)) AS v(n)", MOST - 1),
        ("SELECT avg(TIMESTAMP '2200-01-01' - TIMESTAMP '2000-01-01') FROM range(2000)", timedelta(days=73_049)),
        ("SELECT sum(INTERVAL '1 month -2 days -1 second') FROM range(3)", (3, -6, -3_000_000_000)),
        ("SELECT CAST(median(CAST(n AS DECIMAL(4, 1))) AS DOUBLE) FROM (VALUES (0.1), (0.4)) AS v(n)", 0.25),
    ],
)
def test_only_the_result_has_to_fit(shared, statement, value):
    assert shared.sql(statement).to_arrow()[0].to_pylist() == [value]


@pytest.mark.parametrize(
    ("name", "condition"),
    [
        ("confused", "g IN (SELECT a.g FROM t AS a, t AS b WHERE b.g = t.n)"),
        ("unmatched", "EXISTS (SELECT * FROM t a LEFT JOIN t b ON a.g = b.g + 1 WHERE b.g = t.g)"),
        ("merged", "0 < (SELECT count(*) FROM t AS a WHERE a.g + 1 = t.g AND a.g - 1 = t.n)"),
        ("joined", "EXISTS (SELECT * FROM t a JOIN t b ON a.i = b.i WHERE b.i = t.g)"),
        ("by_name", "EXISTS (SELECT * FROM t a JOIN t b USING (i) WHERE b.i = t.g)"),
        ("listed", "EXISTS (SELECT * FROM t a, t c, t b WHERE a.i = c.i AND c.i = b.i AND b.i = t.g)"),
    ],
)
def test_a_derived_view_has_the_rows_of_its_subquery(shared, check, name, condition):
    query = f"SELECT i, n FROM t WHERE {condition}"
    plan = shared.apply(f"project: main\nviews: [{{name: {name}, entity: item, sql: '{query}'}}]", quiet=True)
    shared.refresh(name)
    check(query)
    stored = rows(shared.sql(f"SELECT i, n FROM {name}").to_arrow())
    assert stored == rows(shared.sql(query).to_arrow()) != [] and not plan.warnings


def test_the_time_of_a_lookup_after_a_crash_is_not_in_the_future(tmp_path):
    view = lineate.View("counts", ITEM, {"n": "int64"})
    for crashes in range(5):
        with serving(tmp_path) as server, lineate.connect(server.address) as store:
            if crashes == 0:
                store.apply(view, lineate.Service("counted", [view]), quiet=True)
                store.push(view, {"i": 1, "n": 5, "event_timestamp": START})
            as_of = store.get("counted", {"i": 1}).as_of.isoformat()
            assert store.sql(f"SELECT n FROM counts FOR SYSTEM_TIME AS OF '{as_of}'").to_arrow().num_rows == 1
            server.kill()
