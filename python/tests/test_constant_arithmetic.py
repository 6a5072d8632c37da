"""Arithmetic on constants is exact if a query compares its result with a decimal."""

import random
from datetime import UTC, datetime
from decimal import Decimal
from fractions import Fraction

import adbc_driver_flightsql.dbapi as flight_sql
import duckdb
import lineate
import pyarrow as pa
import pytest
from program import serving

CENTS = range(-100, 101)
ITEM = lineate.Entity("item", {"id": "int64"})
ROWS = pa.table(
    {
        "id": CENTS,
        "event_timestamp": [datetime(2024, 1, 1, tzinfo=UTC)] * len(CENTS),
        "discount": pa.array([Decimal(cents) / 100 for cents in CENTS], pa.decimal128(15, 2)),
        "wide": pa.array([Decimal(cents) / 100 for cents in CENTS], pa.decimal128(38, 18)),
        "ratio": [cents / 100 for cents in CENTS],
    }
)
TYPES = {"discount": "decimal(15,2)", "wide": "decimal(38,18)", "ratio": "float64"}
WARNING = "arithmetic on constants uses floats"


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with serving(tmp_path_factory.mktemp("constants")) as server:
        yield server


@pytest.fixture(scope="module")
def store(server):
    with lineate.connect(server.address) as store:
        store.apply(lineate.View("items", ITEM, TYPES), quiet=True)
        store.ingest("items", ROWS)
        yield store


def ids(store, statement):
    return sorted(store.sql(statement).to_arrow()[0].to_pylist())


@pytest.mark.parametrize(
    "statement",
    [
        # The condition of query 6 of TPC-H.
        "SELECT id FROM items WHERE discount BETWEEN 0.06 - 0.01 AND 0.06 + 0.01",
        "SELECT id FROM items WHERE wide BETWEEN 0.06 - 0.01 AND 0.06 + 0.01",
        "SELECT id FROM items WHERE -(0.06 + 0.01) = discount",
        "SELECT id FROM items WHERE discount IN (0.1 * 3, 1000.06 - 1000, 0.5)",
        "SELECT id FROM items WHERE CASE discount WHEN 0.1 + 0.2 THEN true END",
        "SELECT id FROM items WHERE coalesce(discount, 0) = 0.1 + 0.2",
        "SELECT id FROM items WHERE CASE WHEN id < 0 THEN 0 ELSE discount END = 0.1 + 0.2",
        "SELECT id FROM items WHERE wide * 1000000000000000000 = 1.1 * 500000000000000000",
        "SELECT count(*) + grouping(discount <= 0.06 + 0.01) FROM items GROUP BY ROLLUP (discount <= 0.06 + 0.01)",
        "SELECT id FROM items GROUP BY id HAVING sum(discount) = 0.1 + 0.2",
        "SELECT id FROM items GROUP BY id HAVING sum(CASE WHEN id < 0 THEN 0 ELSE discount END) = 0.1 + 0.2",
        "SELECT id FROM (SELECT id, CASE WHEN id < 0 THEN 0 ELSE discount END AS d FROM items) WHERE d = 0.1 + 0.2",
        "SELECT id FROM (SELECT 0 AS id, 0 AS d UNION ALL SELECT id, discount FROM items) WHERE d = 0.1 + 0.2",
        "SELECT id FROM items WHERE CASE WHEN id < 0 THEN 0.06 + 0.01 ELSE discount END = 0.06 + 0.01",
        "SELECT id FROM items WHERE least(discount, 0.06 + 0.01) = 0.07",
        "SELECT id FROM items WHERE nullif(discount, 0.06 + 0.01) IS NULL",
        "SELECT count(*) FILTER (WHERE discount <= 0.06 + 0.01) FROM items",
        "SELECT count(*) FROM items GROUP BY discount <= 0.06 + 0.01",
        "SELECT count(*) OVER (PARTITION BY discount <= 0.06 + 0.01) FROM items",
        "SELECT a.id FROM items a JOIN items b ON a.id = b.id AND b.discount = 0.1 + 0.2",
        "SELECT id FROM items WHERE id IN (SELECT id FROM items WHERE discount = 0.1 + 0.2)",
        "SELECT id FROM items a WHERE EXISTS (SELECT 1 FROM items b WHERE b.id = a.id AND a.discount = 0.1 + 0.2)",
    ],
)
def test_a_query_has_the_rows_of_duckdb(store, statement):
    expected = sorted(row[0] for row in duckdb.from_arrow(ROWS).query("items", statement).fetchall())
    assert expected
    assert ids(store, statement) == expected


def test_random_arithmetic_finds_the_decimal_of_its_exact_result(store):
    rng, cases = random.Random(0), {}
    while len(cases) < 200:
        numbers = [f"{rng.randint(1, 99) / rng.choice([10, 100])}" for _ in range(3)]
        form = f"({{}} {rng.choice('+-*/')} {{}}) {rng.choice('+-*/')} {{}}"
        exact = [f"Fraction('{number}')" for number in numbers]
        cents = eval(form.format(*exact), {"Fraction": Fraction}) * 100
        first = eval(form[: form.index(")") + 1].format(*exact), {"Fraction": Fraction})
        # A quotient that does not end stays a float.
        if cents in CENTS and (first * 10**12).denominator == 1:
            cases[form.format(*numbers)] = int(cents)
    columns = ", ".join(f"max(id) FILTER (WHERE discount = {text}) AS c{n}" for n, text in enumerate(cases))
    (found,) = store.sql(f"SELECT {columns} FROM items").to_arrow().to_pylist()
    assert dict(zip(cases, found.values(), strict=True)) == cases


@pytest.mark.parametrize("discount", [0.06, Decimal("0.06")])
def test_a_parameter_counts_as_a_constant(store, server, discount):
    with flight_sql.connect(f"grpc://{server.address}", autocommit=True) as connection, connection.cursor() as cursor:
        cursor.execute("SELECT id FROM items WHERE discount = $1 + 0.01", (discount,))
        assert cursor.fetchall() == [(7,)]


def test_the_queries_of_table_functions_are_corrected(store):
    store.apply(lineate.Service("ratios", ["items.ratio"]), quiet=True)
    labels = "SELECT id, event_timestamp FROM items WHERE discount = 0.06 + 0.01"
    assert ids(store, f"SELECT id FROM training_set(({labels}), 'ratios')") == [7]
    assert ids(store, "SELECT mean FROM profile((SELECT id FROM items WHERE discount = 0.06 + 0.01))") == [7]


def test_floats_and_integers_keep_their_arithmetic(store):
    assert ids(store, "SELECT 0.06 + 0.01") == [0.06 + 0.01]
    assert ids(store, "SELECT id FROM items WHERE ratio = 0.06 + 0.01") == []
    assert ids(store, "SELECT id FROM items WHERE coalesce(ratio, discount) = 0.06 + 0.01") == []
    assert ids(store, "SELECT max(id) FROM items WHERE ratio BETWEEN discount - 1 AND 0.06 + 0.01") == [6]
    assert 7 not in ids(store, "SELECT id FROM items WHERE least(discount, 0.06 + 0.01) = ratio")
    assert ids(store, "SELECT id FROM items WHERE discount = 6 / 2 * 0.1") == [30]
    assert ids(store, "SELECT id FROM items WHERE discount = 1 / 2 + 0.25") == [25]
    assert ids(store, "SELECT max(id) FROM items WHERE discount < 1.0 / 3") == [33]
    assert ids(store, "SELECT count(*) FROM items WHERE discount < 0.1 / 0") == [len(CENTS)]


@pytest.mark.parametrize(
    ("number", "kind", "arithmetic", "is_equal"),
    [
        ("1500000000000000000", "DECIMAL(38, 0)", "1.5 * 1000000000000000000", True),
        ("1500000000000000001", "DECIMAL(38, 0)", "1.5 * 1000000000000000000", False),
        ("100000000000000000000000", "DECIMAL(38, 0)", "100000 * 1e18", True),
        ("99999999999999991611392", "DECIMAL(38, 0)", "100000 * 1e18", False),
        ("-1234567890123450000", "DECIMAL(38, 0)", "-1.23456789012345 * 1e18", True),
        ("0.75", "DECIMAL(38, 18)", "6 / 2 * 0.25", True),
        ("0.750000000000000001", "DECIMAL(38, 18)", "6 / 2 * 0.25", False),
        ("0.3", "DECIMAL(3, 2)", "(1 + 2) * 0.1", True),
        ("0.7", "DECIMAL(3, 2)", "(2 * 5 - 3) * 0.1", True),
    ],
)
@pytest.mark.parametrize("source", ["", "FROM items WHERE id = 0"])
def test_all_digits_of_the_decimal_count(store, number, kind, arithmetic, is_equal, source):
    assert ids(store, f"SELECT CAST('{number}' AS {kind}) = {arithmetic} {source}") == [is_equal]


@pytest.mark.parametrize("limit", ["500.0", "1000 * 0.5", "(0.1 + 0.2) * 1000"])
def test_a_constant_can_be_beyond_the_type_of_the_decimal(store, limit):
    assert ids(store, f"SELECT id FROM items WHERE wide * wide < {limit}") == list(CENTS)
    assert ids(store, f"SELECT id FROM items WHERE wide * wide BETWEEN 0.99 AND {limit}") == [-100, 100]


def test_right_doubles_stay_floats_where_decimals_would_overflow(store):
    assert ids(store, "SELECT id FROM items WHERE wide BETWEEN 0.5 * 0.5 AND 1e100") == list(range(25, 101))
    assert ids(store, "SELECT id FROM items WHERE wide IN (0.5 + 0.25, 1e100)") == [75]
    assert ids(store, "SELECT id FROM items WHERE nullif(100 * 1e18, wide) > 0") == list(CENTS)


def test_a_column_keeps_its_name(store):
    names = store.sql("SELECT discount <= 0.06 + 0.01 FROM items").to_arrow().schema.names
    assert names == ["items.discount <= Float64(0.06) + Float64(0.01)"]


@pytest.mark.parametrize(
    ("condition", "is_warned"),
    [
        ("discount <= 0.06 + 0.01", True),
        ("discount <= 0.07", False),
        ("discount <= 0.5 + 0.25", False),
        ("wide <= 0.5 + 0.25", True),
        ("ratio <= 0.06 + 0.01", False),
    ],
)
def test_apply_warns_about_a_definition_that_keeps_the_float(store, condition, is_warned):
    features = ["items.discount", "items.wide", "items.ratio"]
    for definition in [
        lineate.View("cheap", ITEM, sql=f"SELECT id, {condition} AS is_cheap FROM items"),
        lineate.Service("offers", features, on_demand={"is_cheap": f"items__{condition}"}),
        lineate.View("ruled", ITEM, TYPES, rules=[lineate.Rule("cheap", condition)]),
    ]:
        assert any(WARNING in warning for warning in store.plan(definition).warnings) == is_warned, definition.name


@pytest.mark.parametrize(("column", "is_warned"), [("discount", True), ("ratio", False)])
def test_apply_warns_if_a_value_only_turns_out_to_be_a_decimal(store, column, is_warned):
    total = f"sum(CASE WHEN id < 0 THEN 0 ELSE {column} END)"
    view = lineate.View("totals", ITEM, sql=f"SELECT id, {total} = 0.1 + 0.2 AS found FROM items GROUP BY id")
    assert any(WARNING in warning for warning in store.plan(view).warnings) == is_warned


def test_a_derived_view_keeps_the_values_of_its_revision(store):
    store.apply(lineate.View("kept", ITEM, sql="SELECT id, discount <= 0.06 + 0.01 AS low FROM items"), quiet=True)
    store.refresh("kept")
    assert ids(store, "SELECT max(id) FROM kept WHERE low") == [6]
