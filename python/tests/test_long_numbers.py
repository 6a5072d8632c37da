"""A constant keeps its digits beside a decimal, and the decimal keeps its own."""

import random
from collections.abc import Iterator
from datetime import UTC, date, datetime
from decimal import Decimal

import adbc_driver_flightsql.dbapi as flight_sql
import lineate
import pyarrow as pa
import pytest
from program import Server, serving
from random_expressions import Expression, random_rows
from test_random_expressions import IDS, Routes, differences

BIG, HUGE = 10**20 + 1, 10**30
WEI = [BIG - 1, BIG, -BIG, HUGE, HUGE + 1, 0]
NEAR = Decimal("1.000000000000000001")
HALF = Decimal("0.5")
ROWS = pa.table(
    {
        "i": range(6),
        "event_timestamp": [datetime(2024, 1, 1, tzinfo=UTC)] * 6,
        "wei": pa.array(map(Decimal, WEI), pa.decimal128(38, 0)),
        "amount": pa.array([Decimal(1), NEAR, HALF, Decimal("0.500000000000000001"), None, 0], pa.decimal128(38, 18)),
        "x": [1e20, 1e30, 0.1, None, 1e50, 0.0],
        "single": pa.array([1e20, 1e30, 0.1, None, None, 0.0], pa.float32()),
        "n": [2**53, 2**53 + 1, 3, None, -1, 0],
    }
)
TYPES = {"wei": "decimal(38,0)", "amount": "decimal(38,18)", "x": "float64", "single": "float32", "n": "int64"}


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    with serving(tmp_path_factory.mktemp("digits")) as started:
        yield started


@pytest.fixture(scope="module")
def store(server: Server) -> Iterator[lineate.Store]:
    with lineate.connect(server.address) as opened:
        opened.apply(lineate.View("t", lineate.Entity("thing", {"i": "int64"}), TYPES), quiet=True)
        opened.push("t", ROWS)
        yield opened


def values(store: lineate.Store, statement: str) -> list:
    return store.sql(statement).to_arrow()[0].to_pylist()


@pytest.mark.parametrize(
    ("condition", "rows"),
    [
        (f"wei = {BIG}", [1]),
        (f"wei = -{BIG}", [2]),
        (f"wei = -({BIG}.0)", [2]),
        ("wei = 1.00000000000000000001e20", [1]),
        ("wei = 1e30", [3]),
        (f"wei IN ({BIG}, {HUGE + 1}, 0.5, 7, 8)", [1, 4]),
        (f"wei BETWEEN {BIG} AND {HUGE}", [1, 3]),
        (f"wei BETWEEN 1e-20 AND {BIG - 1}", [0]),
        (f"wei - {BIG - 1} = 1", [1]),
        (f"wei < {10**50} AND wei > -1e300", [0, 1, 2, 3, 4, 5]),
        (f"CASE wei WHEN {BIG} THEN true WHEN 0.5 THEN true END", [1]),
        (f"array_has([{BIG}, 0], wei)", [1, 5]),
        (f"wei IN (SELECT {BIG})", [1]),
        (f"wei IN (SELECT {BIG - 1}.0)", [0]),
        (f"wei = (SELECT {BIG - 1}.0)", [0]),
        (f"{BIG}.0 IN (SELECT wei FROM t) AND i = 0", [0]),
        (f"(amount, i) IN (({NEAR}, 1), (0.5, 2), (0.5, 3))", [1, 2]),
        ("wei > 0.5", [0, 1, 3, 4]),
        ("wei > (SELECT 0.5)", [0, 1, 3, 4]),
        (f"amount = {NEAR}", [1]),
        (f"amount - {NEAR} = 0", [1]),
        (f"amount < {HUGE}", [0, 1, 2, 3, 5]),
        (f"array_has([{NEAR}, 0.5, 0], amount)", [1, 2, 5]),
        ("amount = 1.0 / 2", [2]),
        ("amount IN (VALUES (0.5), (1))", [0, 2]),
        ("n = 9007199254740993.0", [1]),
        ("n > -9223372036854775809", [0, 1, 2, 4, 5]),
        (f"x = {BIG}", [0]),
        (f"x IN ({HUGE}, {10**50}, 0.10000000000000001)", [1, 2, 4]),
        (f"x < {10**80}", [0, 1, 2, 4, 5]),
        (f"single IN ({BIG}, 1e30, 0.10000000000000001)", [0, 1, 2]),
        ("wei = 100_000_000_000_000_000_001", [1]),
        ("i = 0_1", [1]),
        ("CAST(i AS DECIMAL(12, 2)) < (SELECT 1e30)", [0, 1, 2, 3, 4, 5]),
        ("CAST(i AS DECIMAL(12, 2)) > (SELECT 3.14159265358979323846)", [4, 5]),
        ("CAST(i AS DECIMAL(12, 2)) IN (VALUES (2.0), (1e30))", [2]),
    ],
)
def test_conditions(store: lineate.Store, condition: str, rows: list[int]) -> None:
    assert values(store, f"SELECT i FROM t WHERE {condition} ORDER BY i") == rows


@pytest.mark.parametrize(
    ("value", "right"),
    [
        (f"{BIG}", Decimal(BIG)),
        ("-9223372036854775809", Decimal(-(2**63) - 1)),
        (f"{10**50 + 1}", Decimal(10**50 + 1)),
        (f"{BIG} * 3 + n", Decimal(3 * BIG + 2**53 + 1)),
        (f"{3 * BIG} / 3", Decimal(BIG)),
        (f"{HUGE + 7} % 10", Decimal(7)),
        (f"CAST({BIG} AS TEXT)", str(BIG)),
        (f"CAST({NEAR} AS DECIMAL(38, 18))", NEAR),
        ("CAST(1e30 AS DECIMAL(38, 0))", Decimal(HUGE)),
        ("least(wei, 1e30)", Decimal(BIG)),
        (f"greatest(amount, {NEAR}1)", Decimal(f"{NEAR}1")),
        (f"CASE WHEN i = 1 THEN {HUGE + 1} ELSE 0.5 END", Decimal(HUGE + 1)),
        ("coalesce(wei, 1e-20)", Decimal(BIG)),
        ("nullif(wei, 1e-20)", Decimal(BIG)),
        ("coalesce(wei, abs(0.5), round(0.25, 1))", Decimal(BIG)),
        (f"lag(amount, 1, {NEAR}) OVER (ORDER BY i)", NEAR),
        ("coalesce(wei, (SELECT 0.0))", Decimal(BIG)),
        ("coalesce(wei, -(0.5), 1.0 / 4)", Decimal(BIG)),
        ("coalesce(wei, CASE WHEN i > 0 THEN 0 ELSE 0.5 END)", Decimal(BIG)),
        ("list_concat([wei], [19.99, 1])", [Decimal(BIG), Decimal("19.99"), Decimal(1)]),
        (f"1 / {BIG}", 1e-20),
        (f"x / {HUGE}", 1.0),
        (f"CAST(2 AS DECIMAL(38, 0)) / {BIG}", 2e-20),
        (f"single * {HUGE} > 1e59", True),
        (f"coalesce(x, {BIG})", 1e30),
        (f"sqrt({BIG})", 1e10),
        (f"log10({HUGE})", 30.0),
        ("3.14159265358979323846 * 2", 6.283185307179586),
        ("coalesce(wei, CAST(0 AS DOUBLE))", 1e20),
        (f"count(*) OVER (ORDER BY wei RANGE {BIG} PRECEDING)", 1),
        ("nvl2(i > 0, n, 0)", 2**53 + 1),
        ("nvl2(x, n, 0)", 2**53 + 1),
        ("nvl2([i], 'a', 'b')", "a"),
        ("nvl2(event_timestamp, wei, 0.5)", Decimal(BIG)),
        ("nvl2(n, true, false)", True),
        ("nvl2(n, [1], [2])", [1]),
        ("nvl2('a', 1, 2)", 1),
        ("nvl2('a', amount, 0)", NEAR),
        ("nvl2('a', DATE '2024-01-01', NULL)", date(2024, 1, 1)),
        ("nvl2(event_timestamp, DATE '2024-01-01', NULL)", date(2024, 1, 1)),
        ("nvl2(event_timestamp, 'a', 'b')", "a"),
        ("nvl2(wei, amount, 0)", NEAR),
        ("i * 1_000", 1000),
        ("-1_000.000_5e3", -1000000.5),
        ("1.5_5", 1.55),
        ("10L", 10),
        ("0x10", b"\x10"),
        (f"array_has([CAST({BIG} AS DOUBLE)], x)", False),
    ],
)
def test_values(store: lineate.Store, value: str, right: object) -> None:
    [found] = values(store, f"SELECT {value} FROM t WHERE i = 1")
    assert (found, type(found)) == (right, type(right))


@pytest.mark.parametrize(
    "statement",
    [
        "{} UNION ALL VALUES (0.0)",
        "VALUES (0.0), (NULL), (1) UNION {}",
        "{} UNION ALL SELECT * FROM (VALUES (0.5), (19.99)) v",
        "{} UNION ALL (SELECT 0.5 ORDER BY 1 LIMIT 1)",
        "SELECT 0.5 UNION SELECT 1 UNION {}",
        "SELECT 1 UNION ALL VALUES (0.5) UNION ALL {}",
        "{} UNION ALL SELECT unnest([0.5, 1.5])",
        "{} UNION ALL SELECT max(z) FROM (SELECT DISTINCT 0.5 AS z FROM t)",
        f"{{}} EXCEPT VALUES ({BIG - 1}.0)",
        "WITH c AS (SELECT 0.0 AS z) SELECT coalesce(wei, z) FROM ({}), c",
        f"SELECT wei FROM ({{}}) LEFT JOIN (VALUES ({BIG - 1}.0)) v(z) ON wei = z WHERE z IS NULL",
        "SELECT v FROM (SELECT 0.5 AS z) c, LATERAL (SELECT wei AS v FROM ({}) WHERE coalesce(wei, z) > 1e20) o",
        f"VALUES ({BIG}), (0.5)",
        f"VALUES (CAST(1 AS DECIMAL(4, 2))), ({BIG}.0)",
    ],
)
def test_a_constant_from_elsewhere_leaves_a_decimal_exact(store: lineate.Store, statement: str) -> None:
    found = values(store, statement.format("SELECT wei FROM t WHERE i = 1"))
    assert max(value for value in found if value is not None) == BIG


@pytest.mark.parametrize(
    ("statement", "why"),
    [
        (f"SELECT {10**80}", "at most 76 digits"),
        (f"SELECT amount FROM t UNION ALL SELECT {NEAR}", "cast the constant"),
        (f"SELECT i FROM t WHERE amount IN (SELECT {NEAR})", "cast the constant"),
        (f"SELECT i FROM t WHERE amount = 1.{'0' * 80}1", "cast the constant"),
        ("SELECT wei FROM t UNION ALL VALUES (1e30)", "cast the constant"),
        ("SELECT wei FROM t UNION ALL VALUES (1e-20)", "cast the constant"),
        ("SELECT [wei] FROM t UNION ALL SELECT [0.5]", "cast the constant"),
        (f"SELECT {HUGE + 1} UNION ALL SELECT 0.5", "cast the constant"),
        (f"SELECT array_has([{BIG}], x) FROM t", "write an exponent"),
        (f"SELECT array_append([1.5], {BIG})", "write an exponent"),
        *((f"SELECT {it}", f"`{it}` is not a number") for it in ("0b101", "0o17", "0X1F")),
        *((f"SELECT {it}", "Unexpected character '_'") for it in ("1__000", "1._5")),
        ("SELECT nvl2(n, [1], true) FROM t", "must have one type"),
        ("SELECT n = ANY(SELECT i FROM t) FROM t", "write it as a join"),
        ("SELECT count(CASE WHEN n > ALL(SELECT i FROM t) THEN 1 END) FROM t", "write it as a join"),
        ("WITH RECURSIVE r(v) AS (SELECT 1 UNION ALL SELECT v + 1.5 FROM r WHERE v < 4) FROM r", "no fraction"),
    ],
)
def test_refusals(store: lineate.Store, statement: str, why: str) -> None:
    with pytest.raises(lineate.InvalidError, match=why):
        values(store, statement)


def test_values_hold_a_long_number_and_a_fraction(store: lineate.Store) -> None:
    assert values(store, f"VALUES (-0.5), ({HUGE + 1}), (NULL), (2)") == [-HALF, HUGE + 1, None, 2]
    assert values(store, f"VALUES ({BIG}), (1.5e-20)") == [BIG, Decimal("1.5e-20")]


def test_an_alias_can_follow_a_number_without_a_space(store: lineate.Store) -> None:
    found = store.sql('SELECT 1a, 2e, 3_a, 4_x, 7e_y, 0b, 5 _000, 6"_0", 1_000k, 1e1_0m').to_arrow().to_pylist()
    assert found == [{"a": 1, "e": 2, "_a": 3, "_x": 4, "e_y": 7, "b": 0, "_000": 5, "_0": 6, "k": 1000, "m": 1e10}]


def test_a_constant_of_an_outer_query(store: lineate.Store) -> None:
    has_half = "EXISTS (SELECT 1 FROM t WHERE amount = z AND i = k)"
    assert values(store, f"SELECT k FROM (VALUES (2, 0.5), (3, 0.5)) c(k, z) WHERE {has_half}") == [2]


def test_a_recursive_query_takes_whole_floats_and_written_casts(store: lineate.Store) -> None:
    for step in ("v * 2.0", "CAST(v * 2.1 AS BIGINT)"):
        rounds = f"WITH RECURSIVE r(v) AS (SELECT 1 UNION ALL SELECT {step} FROM r WHERE v < 4)"
        assert values(store, f"{rounds} SELECT v FROM r ORDER BY v") == [1, 2, 4]


def test_close_numbers_make_different_columns(store: lineate.Store) -> None:
    counts = ", ".join(f"count(*) FILTER (WHERE wei >= {bound})" for bound in (BIG - 1, BIG))
    assert [column[0].as_py() for column in store.sql(f"SELECT {counts} FROM t").to_arrow().columns] == [4, 3]


def test_prepared_statements(server: Server, store: lineate.Store) -> None:
    with flight_sql.connect(f"grpc://{server.address}", autocommit=True) as connection, connection.cursor() as cursor:
        statement = f"SELECT {BIG} AS a, amount - {NEAR} AS b FROM t WHERE wei = {BIG} AND i > $1"
        assert cursor.adbc_execute_schema(statement).types == [pa.decimal128(38, 0), pa.decimal128(38, 18)]
        cursor.execute(statement, (0,))
        assert cursor.fetchall() == [(BIG, 0)]


@pytest.mark.filterwarnings("ignore::lineate.DataWarning")
def test_all_routes(store: lineate.Store) -> None:
    rows = random_rows(random.Random(0), len(IDS))
    rows = rows.set_column(rows.column_names.index("small_1"), "small_1", pa.array(IDS))
    wei = f"(small_1 + {BIG - 1})"
    expressions = [
        Expression(wei, False, [Decimal(BIG - 1 + row) for row in IDS], []),
        Expression(f"{wei} = {BIG}", True, [row == 1 for row in IDS], []),
        Expression(f"{wei} IN ({BIG}.0, {BIG + 2}, 0.5, 7)", True, [row in (1, 3) for row in IDS], []),
        Expression(f"small_1 * {HUGE} > 0.5", True, [row > 0 for row in IDS], []),
        Expression(f"coalesce({wei}, -(0.5))", False, [Decimal(BIG - 1 + row) for row in IDS], []),
        Expression("nvl2(small_1 > 1, small_1, 0)", False, IDS, []),
    ]
    routes = Routes(store, "long", rows, expressions)
    assert not [difference for key in routes.expressions for difference in differences(routes, key)]
