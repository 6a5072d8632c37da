"""Revision 4 keeps floats beside decimals, and quotients can have 256 bits. Earlier definitions keep their values."""

import json
import math
import re
import subprocess
import urllib.request
from collections.abc import Iterator
from datetime import UTC, datetime
from decimal import Decimal
from pathlib import Path

import adbc_driver_flightsql.dbapi as flight_sql
import duckdb
import lineate
import pyarrow as pa
import pytest
from program import ROOT, Server, serving
from test_third_revision import is_shown_outdated, named

WEI = 10**30
THIRD = f"{WEI // 3}.33333333333333333"
ROWS = pa.table(
    {
        "i": range(8),
        "event_timestamp": [datetime(2024, 1, 1, tzinfo=UTC)] * 8,
        "price": pa.array(
            [None, None, None, None, *map(Decimal, ("0", "19.99", "0.10", "1234567.89"))], pa.decimal128(12, 2)
        ),
        "x": [1e-20, 1e20, math.nan, 1 / 3, 1e-20, 19.99, None, -math.inf],
        "single": pa.array([1e-10, 1e20, math.nan, 0.1, 1e-10, 19.99, 0.1, None], pa.float32()),
        "u": pa.array([None, None, None, None, 0, 2**63, 5, None], pa.uint64()),
        "n": [None, None, None, 1, 0, -1, None, 3],
        "wei": pa.array([Decimal(WEI), Decimal(1), *[None] * 6], pa.decimal128(38, 0)),
    }
)
TYPES = {"price": "decimal(12,2)", "x": "float64", "single": "float32", "u": "uint64", "n": "int64"}
MIXED = [
    "coalesce(price, x)",
    "CASE WHEN i < 5 THEN x ELSE price END",
    "CASE WHEN i > 6 THEN 0 WHEN i > 4 THEN price ELSE x END",
]


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    with serving(tmp_path_factory.mktemp("numbers")) as started:
        yield started


@pytest.fixture(scope="module")
def store(server: Server) -> Iterator[lineate.Store]:
    with lineate.connect(server.address) as opened:
        view = lineate.View("t", lineate.Entity("item", {"i": "int64"}), TYPES | {"wei": "decimal(38,0)"})
        opened.apply(view, quiet=True)
        opened.push("t", ROWS)
        yield opened


def shown(value: object) -> str:
    if isinstance(value, list):
        return str([shown(item) for item in value])
    return repr(float(value) + 0) if isinstance(value, int | float | Decimal) else str(value)


def rows(table: pa.Table) -> list[tuple]:
    return sorted(zip(*([shown(value) for value in column.to_pylist()] for column in table.columns), strict=True))


def check(store: lineate.Store, statement: str, of_duckdb: str = "") -> None:
    with duckdb.connect() as other:
        other.from_arrow(ROWS).create("t")
        expected = other.sql(of_duckdb or statement).to_arrow_table()
    assert rows(store.sql(statement).to_arrow()) == rows(expected), statement


@pytest.mark.parametrize(
    "value",
    [
        *MIXED,
        *(f"{name}({both})" for name in ("ifnull", "greatest", "least", "nullif") for both in ("price, x", "x, price")),
        "coalesce(u, n, x)",
        "coalesce(price, 1e-20)",
        "least(price, 1e20)",
        "coalesce(price, x) / 3 + 1",
        "[price, x]",
        "list_concat([price], [x])",
        "CASE WHEN i < 5 THEN [x] ELSE [price] END",
        "(CASE WHEN i < 5 THEN {'a': x} ELSE {'a': price} END)['a']",
        "array_has_any([19.99, 1e-20], [coalesce(price, 0)])",
        "price IN (x, 7)",
        "u IN (n, x)",
        "u BETWEEN n AND x",
        "price >= 1e-20",
        "price < 1e20",
        "price = single",
        "coalesce(single, price) = 0.1",
        "coalesce(single, price) = single",
        "CAST(price AS DECIMAL(38, 10)) = 19.99",
        "coalesce(price, (SELECT x FROM t WHERE i = 0))",
    ],
)
def test_a_float_keeps_its_value_beside_a_decimal(store: lineate.Store, value: str) -> None:
    check(store, f"SELECT i, {value} FROM t")


@pytest.mark.parametrize(
    ("value", "of_duckdb"),
    [
        ("coalesce(price, single)", "coalesce(price, CAST(single AS DOUBLE))"),
        ("nvl2(n, price, x)", "CASE WHEN n IS NOT NULL THEN price ELSE x END"),
        ("nvl2(CAST(n AS TEXT), price, x)", "CASE WHEN n IS NOT NULL THEN price ELSE x END"),
        ("nvl2(x, price, 0)", "CASE WHEN x IS NOT NULL THEN price ELSE 0 END"),
        ("CAST(price AS DECIMAL(60, 10)) = 19.99", "price = 19.99"),
    ],
)
def test_forms_that_duckdb_writes_otherwise(store: lineate.Store, value: str, of_duckdb: str) -> None:
    check(store, f"SELECT i, {value} FROM t", f"SELECT i, {of_duckdb} FROM t")


@pytest.mark.parametrize(
    "statement",
    [
        *(
            f"SELECT {left} FROM t {operation} SELECT {right} FROM t"
            for operation in ("UNION", "UNION ALL", "INTERSECT", "EXCEPT", "EXCEPT ALL")
            for left, right in (("price", "x"), ("x", "price"))
        ),
        "SELECT u FROM t UNION ALL SELECT n FROM t UNION ALL SELECT x FROM t",
        "SELECT price FROM t UNION ALL SELECT 1e-20",
        "SELECT i FROM t WHERE price IN (SELECT x FROM t)",
        "SELECT i FROM t WHERE x IN (SELECT price FROM t)",
        "SELECT a.i, b.i AS j FROM t a JOIN t b ON a.price = b.x",
        "SELECT a.i, b.i AS j FROM t a JOIN t b ON a.price = b.single",
        "SELECT k FROM (SELECT price AS k FROM t) a FULL JOIN (SELECT x AS k FROM t) b USING (k)",
        "SELECT i FROM t WHERE price > ALL (SELECT x FROM t WHERE i = 0)",
        "VALUES (CAST(1.5 AS DECIMAL(4, 2))), (1e-20), (NULL), (CAST('NaN' AS DOUBLE))",
        "VALUES (CAST(1.256 AS DECIMAL(4, 2))), (CAST(CAST(0.111 AS DOUBLE) AS DECIMAL(4, 2)))",
        "VALUES (coalesce(CAST(NULL AS DECIMAL(4, 2)), 1e-20)), (CAST(2 AS DECIMAL(4, 2)))",
        "VALUES (CASE WHEN false THEN 1 ELSE 0.5 END), (2)",
        "VALUES (+0.111::DECIMAL(4, 2))",
        "VALUES (DOUBLE '0.1'), (0.5::REAL)",
    ],
)
@pytest.mark.long
def test_operators_keep_floats(store: lineate.Store, statement: str) -> None:
    check(store, statement)


@pytest.mark.parametrize("mixed", MIXED)
@pytest.mark.parametrize(
    "statement",
    [
        "SELECT {0}, count(*) FROM t GROUP BY {0} HAVING {0} > 0 ORDER BY {0}",
        "SELECT DISTINCT {0} FROM t",
        "SELECT avg({0}), sum({0}), max({0}) FROM t WHERE i IN (0, 3)",
        "SELECT i, min({0}) OVER (ORDER BY i ROWS 1 PRECEDING), rank() OVER (ORDER BY {0} NULLS LAST) FROM t",
        "SELECT i, (SELECT count(*) FROM t WHERE t.x = m.v) FROM {1}",
        "SELECT i, (SELECT count(*) FROM t WHERE t.price = m.v) FROM {1}",
        "SELECT i FROM {1} WHERE EXISTS (SELECT 1 FROM t WHERE t.price < m.v)",
        "SELECT m.i, o.j FROM {1}, LATERAL (SELECT t.i AS j FROM t WHERE t.price = m.v) o",
        "SELECT unnest([v, 1]) FROM {1}",
        "WITH RECURSIVE r(k, v) AS (SELECT 1, {0} FROM t "
        "UNION ALL SELECT k + 1, v / 4 FROM r WHERE k < 3) SELECT * FROM r",
        "WITH RECURSIVE r(k, v) AS (SELECT 1, {0} FROM t WHERE i IN (0, 3) "
        "UNION ALL SELECT k + 1, CAST(v AS DECIMAL(12, 2)) FROM r WHERE k < 2) SELECT * FROM r",
    ],
)
@pytest.mark.long
def test_such_a_value_can_be_used_anywhere(store: lineate.Store, statement: str, mixed: str) -> None:
    check(store, statement.format(mixed, f"(SELECT i, {mixed} AS v FROM t) m"))


@pytest.mark.parametrize("left", ["price", "coalesce(price, x)"])
def test_asof_joins_compare_floats(store: lineate.Store, left: str) -> None:
    tables = f"(SELECT i, {left} AS v FROM t WHERE price >= 0) a ASOF {{}} (SELECT x FROM t WHERE x > 0) b"
    check(
        store,
        f"SELECT i, x FROM {tables.format('JOIN')} MATCH_CONDITION (a.v >= b.x)",
        f"SELECT i, x FROM {tables.format('LEFT JOIN')} ON a.v >= b.x",
    )


def test_columns_keep_their_names_and_constants_stay_exact(store: lineate.Store) -> None:
    found = store.sql("SELECT coalesce(price, x), [price, x], coalesce(price, 0.5) FROM t").to_arrow()
    assert found.column_names == ["coalesce(t.price,t.x)", "make_array(t.price,t.x)", "coalesce(t.price,Float64(0.5))"]
    assert found.schema.types == [pa.float64(), pa.list_(pa.float64()), pa.decimal128(30, 15)]
    assert store.sql("SELECT price FROM t UNION ALL SELECT 0.5").schema.types == [pa.decimal128(30, 15)]


def test_prepared_statements_announce_the_types_that_they_return(server: Server, store: lineate.Store) -> None:
    with flight_sql.connect(f"grpc://{server.address}", autocommit=True) as connection, connection.cursor() as cursor:
        statement = "SELECT coalesce(price, x) AS v FROM t WHERE i = $1"
        assert cursor.adbc_execute_schema(statement).types == [pa.float64()]
        cursor.execute(statement, (0,))
        assert cursor.fetchall() == [(1e-20,)]
        cursor.execute("SELECT coalesce(price, $1) FROM t WHERE i = 0", (1e-20,))
        assert cursor.fetchall() == [(1e-20,)]


@pytest.mark.parametrize(
    ("statement", "kind", "values"),
    [
        ("SELECT wei / 3 FROM t WHERE i < 2 ORDER BY i", pa.decimal256(76, 17), [THIRD, "0.33333333333333333"]),
        ("SELECT wei / 3 FROM t WHERE i = 1", pa.decimal128(38, 17), ["0.33333333333333333"]),
        ("SELECT avg(wei) FROM t; -- all", pa.decimal256(76, 17), [f"{WEI // 2}.5"]),
        ("SELECT sum(wei) / count(wei) FROM t", pa.decimal256(76, 17), [f"{WEI // 2}.5"]),
        ("SELECT avg(wei) OVER () FROM t LIMIT 1", pa.decimal256(76, 17), [f"{WEI // 2}.5"]),
        ("SELECT CAST(avg(wei) AS DECIMAL(38, 4)) FROM t", pa.decimal128(38, 4), [f"{WEI // 2}.5"]),
        ("SELECT avg(CASE WHEN i = 1 THEN 0 ELSE wei END) FROM t", pa.decimal256(76, 17), [f"{WEI // 2}"]),
        ("SELECT sum(v) / 3 FROM (SELECT -1 AS v UNION ALL SELECT wei FROM t)", pa.decimal256(76, 17), [THIRD]),
        ("SELECT wei / 3 / wei FROM t WHERE i = 0", pa.decimal128(38, 17), ["0.33333333333333333"]),
        ("SELECT count(*) FROM t WHERE wei > (SELECT avg(price) FROM t)", pa.int64(), ["1"]),
        ("SELECT count(*) FROM t HAVING avg(wei) > 0.5 AND avg(wei) < 1e30", pa.int64(), ["8"]),
    ],
)
def test_large_quotients(store: lineate.Store, statement: str, kind: pa.DataType, values: list[str]) -> None:
    found = store.sql(statement).to_arrow()
    assert (found.schema.types, found[0].to_pylist()) == ([kind], [Decimal(value) for value in values])


@pytest.mark.long
def test_all_routes_return_a_large_quotient_or_say_how(server: Server, store: lineate.Store) -> None:
    statement = "SELECT wei / 3 AS third FROM t WHERE i = 0"
    assert server.client.json("sql", statement) == {"third": THIRD}
    assert server.client.run("sql", statement, "--csv").stdout.split() == ["third", THIRD]
    body = json.dumps({"statement": statement}).encode()
    request = urllib.request.Request(f"http://{server.address}/v1/sql", body, {"Content-Type": "application/json"})
    with urllib.request.urlopen(request) as reply:
        assert json.load(reply)["rows"] == [{"third": THIRD}]
    assert store.sql(statement).to_pandas()["third"].tolist() == [Decimal(THIRD)]
    with flight_sql.connect(f"grpc://{server.address}", autocommit=True) as connection, connection.cursor() as cursor:
        with pytest.raises(Exception, match=re.escape("end the statement with /*+ wide */")):
            cursor.execute(statement)
            cursor.fetchall()
        cursor.execute(f"{statement} /*+ wide */")
        assert cursor.fetchall() == [(Decimal(THIRD),)]
        cursor.execute("SELECT CAST(wei / 3 AS DOUBLE) FROM t WHERE i = 0")
        assert cursor.fetchall() == [(WEI / 3,)]


@pytest.mark.long
def test_a_late_overflow_gives_no_row_twice(store: lineate.Store) -> None:
    wei = f"CASE WHEN value < 400000 THEN CAST(value AS DECIMAL(38, 0)) ELSE CAST('{WEI}' AS DECIMAL(38, 0)) END"
    found = store.sql(f"SELECT value, {wei} / 3 > 1 AS is_large FROM generate_series(1, 400000) ORDER BY 1").to_arrow()
    assert found["value"].to_pylist() == list(range(1, 400001))
    found = store.sql(f"SELECT value, {wei} / 3 AS third FROM generate_series(1, 400000)").to_arrow()
    assert sorted(found["value"].to_pylist()) == list(range(1, 400001))


def test_a_derived_view_refuses_a_quotient_that_its_type_cannot_hold(server: Server, store: lineate.Store) -> None:
    view = "views: [{name: thirds, entity: item, sql: 'SELECT i, wei / 3 AS third FROM t'}]"
    server.client.json("apply", "-", stdin=f"project: main\n{view}")
    assert "cast this result to DOUBLE" in server.client.refused("refresh", "thirds")


def test_the_third_revision_keeps_its_values_until_it_is_upgraded(tmp_path: Path) -> None:
    subprocess.run(["tar", "-xf", ROOT / "crates/lineate/tests/fixtures/revision-3.tar.gz"], cwd=tmp_path, check=True)
    views = {"view:wallet", "view:recent", "view:worth", "view:means"}
    affected, zero = views | {"service:churn", "service:plain"}, "0.000000000000000"
    with serving(tmp_path) as server:
        client = server.client

        def looked_up(service: str) -> list:
            features = client.json("get", service, "--entity", "id=1")["entities"][0]["features"]
            return [features[name]["value"] for name in ("paid", "recent__paid_36500d", "worth__paid", "third")]

        client.json("refresh", "worth")
        assert looked_up("churn") == [zero, [zero], zero, None]
        for node in affected:
            assert is_shown_outdated(server, node) == [True, True], node
        assert "--upgrade" in client.refused("apply", "shop.yaml", "--yes", kind="conflict")

        plan = client.json("apply", "shop.yaml", "--upgrade", "--yes")
        assert named(plan, "revision: 3 -> 8") == affected and not named(plan, "--upgrade")
        client.json("refresh", "worth")
        assert looked_up("churn") == [1e-20, [1e-20], 1e-20, f"{WEI // 3}.3333"]
        assert looked_up("churn@v1") == [zero, [zero], zero, None]
        assert client.json("dataset", "verify", "early")["verified"]

        client.json("dataset", "create", "later", "--spine", "labels.csv", "--service", "churn", "--mode", "event")
        certified = client.run("dataset", "certify", "later", "--output", "proof")
        assert all(column in certified.stdout + certified.stderr for column in ("paid", "third"))


@pytest.mark.parametrize(("value", "right"), [("1_000", 1000), ("nvl2('a', 1, 2) AS n", 1)])
def test_a_new_query_of_an_old_view_is_read_by_the_latest_revision(tmp_path: Path, value: str, right: int) -> None:
    subprocess.run(["tar", "-xf", ROOT / "crates/lineate/tests/fixtures/revision-3.tar.gz"], cwd=tmp_path, check=True)
    file = tmp_path / "shop.yaml"
    query = f"SELECT id, v FROM (SELECT id FROM wallet) w, (SELECT {value}) c(v)"
    file.write_text(re.sub(r"SELECT id, sum.*GROUP BY id", query, file.read_text()))
    with serving(tmp_path) as server:
        server.client.json("apply", "shop.yaml", "--yes", "--upgrade")
        server.client.json("refresh", "means")
        assert server.client.json("sql", "SELECT v FROM means WHERE id = 1") == {"v": right}
