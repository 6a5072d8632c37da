"""Arithmetic on decimals and written numbers is exact where its result is compared, rounded or cast."""

import random
import urllib.parse
import urllib.request
import warnings
from datetime import UTC, datetime
from decimal import Decimal
from fractions import Fraction

import adbc_driver_flightsql.dbapi as flight_sql
import duckdb
import lineate
import pyarrow as pa
import pytest
from program import serving
from shop import ask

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
WARNING = "has become a float"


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
        "SELECT id FROM items WHERE discount - 0.01 = 0.06",
        "SELECT id FROM items WHERE wide * 1.1 + 0.000000000000000001 > 0.077",
        "SELECT id FROM items WHERE wide * 0.5 + 1.000000000000000001 > 1.035",
        "SELECT id FROM items WHERE id * 0.07 = 7",
        "SELECT id FROM items WHERE discount = (SELECT 0.06 + 0.01)",
        "WITH c AS (SELECT 0.06 + 0.01 AS r) SELECT id FROM items WHERE discount = (SELECT r FROM c)",
        "WITH c AS (SELECT 0.06 + 0.01 AS r) SELECT id FROM items LEFT JOIN c ON id > 0 WHERE abs(discount) = r",
        "SELECT id FROM items, (VALUES (0.01), (0.02)) AS c(r) WHERE discount - r = 0.06",
        "SELECT id FROM items WHERE discount IN (SELECT discount * 0.1 FROM items)",
        "SELECT id FROM items WHERE discount >= ALL (SELECT discount * 0.07 FROM items)",
        "SELECT id FROM items a WHERE discount * 0.1 = (SELECT 0.1 * max(wide) FROM items b WHERE b.id = a.id)",
        "SELECT id FROM items a WHERE 0.3 = (SELECT count(*) * 0.1 + 0.3 FROM items b WHERE b.id = a.id + 195)",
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
        if cents in CENTS:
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
    assert ids(store, "VALUES (1.0 / 3), (CAST(0.25 AS DECIMAL(4, 2)))") == [0.25, 1 / 3]
    assert ids(store, "SELECT id FROM items WHERE ratio = 0.06 + 0.01") == []
    assert ids(store, "SELECT id FROM items WHERE coalesce(ratio, discount) = 0.06 + 0.01") == []
    assert ids(store, "SELECT max(id) FROM items WHERE ratio BETWEEN discount - 1 AND 0.06 + 0.01") == [6]
    assert 7 not in ids(store, "SELECT id FROM items WHERE least(discount, 0.06 + 0.01) = ratio")
    assert ids(store, "SELECT id FROM items WHERE discount = 6 / 2 * 0.1") == [30]
    assert ids(store, "SELECT id FROM items WHERE discount = 1 / 2 + 0.25") == [25]
    assert ids(store, "SELECT id FROM items WHERE CAST(discount AS DOUBLE) - 0.01 = 0.06") == []
    assert ids(store, "SELECT max(id) FROM items WHERE discount BETWEEN ratio - 1 AND 0.06 + 0.01") == [7]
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
    ("value", "expected"),
    [
        ("round(discount * 0.5, 2)", 0.04),
        ("round(discount / 2.0, id - 5)", 0.04),
        ("trunc(discount * 3.0, 2)", 0.21),
        ("round(discount * 500.0, -1)", 40.0),
        ("round(wide * wide * 0.5, 4)", 0.0025),
        ("round(discount / 0.0)", float("inf")),
        ("nullif(discount - 0.01, 0.05)", 0.06),
        ("CAST(discount * 0.5 AS DECIMAL(50, 2))", Decimal("0.04")),
        ("CAST(discount * -100.0 AS INT)", -7),
    ],
)
def test_a_rounded_result_is_exact_and_keeps_its_type(store, value, expected):
    (found,) = ids(store, f"SELECT {value} FROM items WHERE id = 7")
    assert (found, type(found)) == (expected, type(expected))


def test_a_join_on_exact_arithmetic_stays_a_hash_join(store):
    statement = "SELECT a.id FROM items a JOIN items b ON a.wide * 0.1 = b.discount / 3.0"
    assert ids(store, statement) == list(range(-100, 101, 10))
    assert "HashJoinExec" in str(store.sql(f"EXPLAIN {statement}").to_arrow().to_pylist())


def test_definitions_have_the_rule_of_queries(store):
    condition = "discount - 0.01 = 0.06"
    plan = store.apply(
        lineate.View("kept", ITEM, sql=f"SELECT id, {condition} AS found FROM items"),
        lineate.Service("offers", ["items.discount"], on_demand={"found": f"items__{condition}"}),
        quiet=True,
    )
    store.refresh("kept")
    assert not any(WARNING in warning for warning in plan.warnings)
    assert ids(store, "SELECT id FROM kept WHERE found") == [7]
    assert store.get("offers", {"id": [6, 7]}).to_arrow()["found"].to_pylist() == [False, True]


@pytest.mark.parametrize(
    ("statement", "is_warned"),
    [
        ("SELECT id, round(sum(discount * NUMBER), 2) AS v FROM items GROUP BY id", True),
        ("SELECT id, part > 0.1 AS v FROM (SELECT id, discount * NUMBER AS part FROM items)", True),
        ("SELECT id, CAST(max(discount * NUMBER) OVER () AS DECIMAL(9, 2)) AS v FROM items", True),
        ("SELECT id, [discount * NUMBER][1] = wide AS v FROM items", True),
        ("SELECT id, round(sum(discount) * NUMBER, 2) AS v FROM items GROUP BY id", False),
        ("SELECT id, round(sum(ratio * discount * NUMBER), 2) AS v FROM items GROUP BY id", False),
        ("SELECT id, round(sum(CAST(discount AS DOUBLE) * NUMBER), 2) AS v FROM items GROUP BY id", False),
        ("SELECT id, part > 0.1 AS v FROM (SELECT id, round(discount * NUMBER, 2) AS part FROM items)", False),
        ("SELECT id, round(max(round(discount * NUMBER, 3)), 2) AS v FROM items GROUP BY id", True),
        ("SELECT id, round(max(round(discount * NUMBER, 2)), 2) AS v FROM items GROUP BY id", False),
        ("SELECT id, round(max(round(discount * NUMBER, 3)), 0) AS v FROM items GROUP BY id", False),
        ("SELECT id, CAST(max(round(discount * NUMBER, 3)) AS DECIMAL(9, 2)) AS v FROM items GROUP BY id", True),
        ("SELECT id, CAST(max(round(discount * NUMBER, 2)) AS DECIMAL(9, 2)) AS v FROM items GROUP BY id", False),
    ],
)
def test_a_value_that_is_not_followed_gets_a_warning_whose_cast_helps(store, statement, is_warned):
    cast = "CAST(1.19 AS DECIMAL(3, 2))"
    for number, expected in (("1.19", is_warned), (cast, False)):
        text = statement.replace("NUMBER", number)
        with warnings.catch_warnings(record=True, action="always", category=lineate.DataWarning) as caught:
            assert not store.sql(text).to_arrow().schema.metadata
        planned = [one for one in store.plan(lineate.View("totals", ITEM, sql=text)).warnings if WARNING in one]
        assert [cast in str(one.message) for one in caught] == [cast in one for one in planned] == [True] * expected


def test_the_command_the_console_and_the_json_api_warn(store, server):
    statement = "SELECT round(sum(discount * 0.5), 2) FROM items"
    assert WARNING in server.client.run("sql", statement).stderr
    form = urllib.parse.urlencode({"statement": statement}).encode()
    origin = f"http://{server.address}"
    with urllib.request.urlopen(urllib.request.Request(f"{origin}/sql", form, {"Origin": origin})) as page:
        assert WARNING in page.read().decode()
    (warning,) = ask(server.address, "/v1/sql", {"statement": statement}).json["warnings"]
    assert WARNING in warning
    assert ask(server.address, "/v1/sql", {"statement": "SELECT 1 AS n"}).json == {"columns": ["n"], "rows": [{"n": 1}]}


def test_apply_warns_if_a_feature_rounds_the_float_of_another(store):
    features = {"half": "items__discount * 0.5", "shown": "round(half, 2)", "twice": "half * 2"}
    plan = store.plan(lineate.Service("halves", ["items.discount"], on_demand=features))
    (warning,) = (one for one in plan.warnings if WARNING in one)
    assert "shown: " in warning and "CAST(0.5 AS DECIMAL(2, 1))" in warning


HALF = "CAST(0.5 AS DECIMAL(2, 1))"
SALES = lineate.View("sales", ITEM, {"price": "decimal(12,2)", "rate": "float64"}, identity="row")


def advises_a_cast(store, definition_with):
    """Whether the plan names the cast for 0.5, once. With that cast, it must not warn."""
    warned, cured = (
        [one for one in store.plan(definition_with(number)).warnings if WARNING in one] for number in ("0.5", HALF)
    )
    assert cured == [] and [HALF in one for one in warned] in ([], [True])
    return bool(warned)


@pytest.mark.parametrize(
    ("function", "value", "options", "is_warned"),
    [
        (lineate.Sum, "price * NUMBER", {}, True),
        (lineate.Sum, "round(price * NUMBER, 2)", {}, True),
        (lineate.Sum, "price * NUMBER -- the seller's share", {"by": "price"}, True),
        (lineate.Max, "PRICE * NUMBER", {}, True),
        (lineate.LastK, '"price" - NUMBER', {"k": 2}, True),
        (lineate.Max, "round(price * NUMBER, 2)", {}, False),
        (lineate.Avg, "price * NUMBER", {}, True),
        (lineate.Sum, "price * NUMBER", {"half_life": "1h"}, False),
        (lineate.Sum, "price * rate * NUMBER", {}, False),
        (lineate.Sum, "CAST(price AS DOUBLE) * NUMBER", {}, False),
    ],
)
def test_apply_warns_if_a_window_keeps_a_float_of_decimals(store, function, value, options, is_warned):
    def windows(number):
        half = function(value.replace("NUMBER", number), over=["1d", "7d"], **options)
        return lineate.Aggregates("paid", ITEM, events=SALES, features={"half": half})

    assert advises_a_cast(store, windows) == is_warned


@pytest.mark.parametrize(
    ("value", "is_warned"),
    [
        ("max(price) * NUMBER", True),
        ("sum(price * NUMBER)", True),
        ("sum(round(price * NUMBER, 2))", True),
        ("round(max(price) * NUMBER, 2)", False),
        ("max(CAST(price AS DOUBLE)) * NUMBER", False),
        ("count(*) * NUMBER", False),
    ],
)
def test_apply_warns_if_a_derived_view_stores_a_float_of_decimals(store, value, is_warned):
    def derived(number):
        query = f"SELECT id, {value.replace('NUMBER', number)} AS half FROM sales__events GROUP BY id"
        return lineate.View("halves", ITEM, sql=query)

    store.apply(SALES, quiet=True)
    assert advises_a_cast(store, derived) == is_warned
    assert not store.sql(derived("0.5").sql).to_arrow().schema.metadata, "a query stores nothing, and does not warn"


def warnings_about_averages(store, service):
    return [one for one in store.plan(service).warnings if "an `avg` of decimals is a float" in one]


@pytest.mark.parametrize(
    ("value", "expression", "is_warned"),
    [
        ("price", "round(MEAN, 2)", True),
        ("price", "trunc(MEAN, 2)", True),
        ("price", "CAST(MEAN AS DECIMAL(12, 2))", True),
        ("price", "round(coalesce(MEAN, 0), 2)", True),
        ("price", "sales__price > 3 * MEAN", True),
        ("price", "round(half, 2)", True),
        (f"price * {HALF}", "round(MEAN, 2)", True),
        ("price", "round(MEAN, 0)", False),
        ("price", "sales__price > MEAN", False),
        ("price", "MEAN >= 9.995", False),
        ("price", "floor(MEAN)", False),
        ("price", "CAST(round(MEAN) AS DECIMAL(12, 2))", False),
        ("price", "sales__price / MEAN", False),
        ("price", "round(MEAN * sales__rate, 2)", False),
        ("price", "round(CAST(MEAN AS DOUBLE), 2)", False),
        ("rate", "round(MEAN, 2)", False),
    ],
)
def test_apply_warns_if_a_feature_rounds_an_average_of_decimals(store, value, expression, is_warned):
    paid = lineate.Aggregates("paid", ITEM, events=SALES, features={"mean": lineate.Avg(value, over="7d")})
    on_demand = {"half": "paid__mean_7d / 2", "shown": expression.replace("MEAN", "paid__mean_7d")}
    found = warnings_about_averages(store, lineate.Service("offers", [SALES, paid], on_demand=on_demand))
    assert ["shown: " in one for one in found] == [True] * is_warned


@pytest.mark.parametrize(
    ("feature", "pool", "expression", "is_warned"),
    [
        ("items.discount", "avg", "round(others__discount, 2)", True),
        ("items.discount", "sum", "round(others__discount, 1)", False),
        ("items.ratio", "avg", "round(others__ratio, 2)", False),
        ("tariffs.prices", "avg", "round(others__prices[1], 2)", True),
        ("paid.mean_7d", "max", "round(others__mean_7d, 2)", True),
        ("paid.mean_7d", "max", "others__mean_7d > 0.3", False),
        ("paid.mean_7d", "sum", "others__mean_7d > 0.3", True),
        ("paid.mean_7d", None, "round(others__mean_7d[1], 2)", True),
    ],
)
def test_an_average_of_decimals_is_followed_through_a_list_of_keys(store, feature, pool, expression, is_warned):
    views = {
        "items": lineate.View("items", ITEM, TYPES),
        "tariffs": lineate.View("tariffs", ITEM, {"prices": "list<decimal(12,2)>"}),
        "paid": lineate.Aggregates("paid", ITEM, events=SALES, features={"mean": lineate.Avg("price", over="7d")}),
    }
    baskets = lineate.View("baskets", ITEM, {"members": "list<int64>"})
    view, name = feature.split(".")
    others = views[view].use(name, alias="others", keys={"id": "baskets.members"}, pool=pool)
    store.apply(baskets, views[view], quiet=True)
    service = lineate.Service("bundles", [baskets, others], on_demand={"shown": expression})
    assert len(warnings_about_averages(store, service)) == is_warned


@pytest.fixture(scope="module")
def bills(store):
    """A service with averages of decimals and of floats, and a training set of it."""
    means = {"price": lineate.Avg("price", over="7d"), "rate": lineate.Avg("rate", over="7d")}
    store.apply(lineate.Service("bills", [lineate.Aggregates("mean", ITEM, events=SALES, features=means)]), quiet=True)
    with warnings.catch_warnings(action="ignore", category=lineate.DataWarning):
        store.training_set(ROWS.select(["id", "event_timestamp"]), "bills", name="billed")


@pytest.mark.usefixtures("bills")
@pytest.mark.parametrize("table", ["billed__dataset", "training_set((SELECT id, event_timestamp FROM items), 'bills')"])
@pytest.mark.parametrize(
    ("statement", "is_warned"),
    [
        ("SELECT round(mean__price_7d, 2) FROM TABLE", True),
        ("SELECT round(highest, 2) FROM (SELECT max(mean__price_7d) AS highest FROM TABLE)", True),
        ("SELECT id FROM items WHERE discount > (SELECT 3 * min(mean__price_7d) FROM TABLE)", True),
        ("SELECT round(1.19 * mean__price_7d, 2) FROM TABLE", True),
        ("SELECT * FROM profile((SELECT round(mean__price_7d, 2) AS rounded FROM TABLE))", True),
        ("SELECT round(mean__price_7d, 2) FROM TABLE GROUP BY ROLLUP(id, mean__price_7d)", True),
        ("SELECT round(max(mean__price_7d), 2) FROM TABLE GROUP BY ROLLUP(id)", True),
        ("SELECT round(any_value(mean__price_7d), 2) FROM TABLE GROUP BY id", True),
        ("SELECT round(item, 2) FROM (SELECT id, unnest([mean__price_7d]) AS item FROM TABLE)", True),
        ("SELECT round(array_sort(array_agg(mean__price_7d), 'DESC')[1], 2) FROM TABLE", True),
        ("SELECT round(mean__rate_7d, 2) FROM TABLE GROUP BY ROLLUP(mean__price_7d, mean__rate_7d)", False),
        ("SELECT round(item, 2) FROM (SELECT mean__price_7d, unnest([mean__rate_7d]) AS item FROM TABLE)", False),
        ("SELECT CAST(round(mean__price_7d) AS DECIMAL(12, 2)) FROM TABLE", False),
        ("SELECT * FROM TABLE WHERE mean__price_7d > 9.995", False),
        ("SELECT round(CAST(mean__price_7d AS DOUBLE), 2) FROM TABLE", False),
        ("SELECT round(mean__rate_7d, 2), mean__price_7d / 2 FROM TABLE", False),
    ],
)
def test_a_query_warns_if_it_rounds_an_average_of_decimals(store, table, statement, is_warned):
    with warnings.catch_warnings(record=True, action="always", category=lineate.DataWarning) as caught:
        store.sql(statement.replace("TABLE", table)).to_arrow()
    assert ["an `avg` of decimals is a float" in str(one.message) for one in caught] == [True] * is_warned


def test_a_label_with_the_name_of_a_hidden_average_is_a_plain_float(store):
    paid = lineate.Aggregates("veiled", ITEM, events=SALES, features={"mean": lineate.Avg("price", over="7d")})
    service = lineate.Service("veils", [paid.use(hidden=True)], on_demand={"is_dear": "veiled__mean_7d > 10"})
    store.apply(paid, service, quiet=True)
    labels = "SELECT id, event_timestamp, ratio AS veiled__mean_7d FROM items WHERE id = 26"
    with warnings.catch_warnings(action="error", category=lineate.DataWarning):
        assert ids(store, f"SELECT round(veiled__mean_7d, 1) FROM training_set(({labels}), 'veils')") == [0.3]


@pytest.mark.parametrize(
    ("expression", "is_warned"),
    [
        ("array_sum([DECIMAL, DECIMAL]) = 1", True),
        ("round(list_avg([DECIMAL, DECIMAL]), 2)", True),
        ("2.5 * array_product([DECIMAL]) > 1", True),
        ("array_sum([DECIMAL, DECIMAL])", False),
        ("CAST(array_sum([DECIMAL]) AS DOUBLE) = 1", False),
        ("round(array_avg([FLOAT]), 2)", False),
        ("round(array_avg([1, 2, 4]), 2)", False),
    ],
)
def test_a_function_that_makes_floats_of_listed_decimals_gets_a_warning(store, expression, is_warned):
    def of_columns(prefix):
        return expression.replace("DECIMAL", f"{prefix}discount").replace("FLOAT", f"{prefix}ratio")

    with warnings.catch_warnings(record=True, action="always", category=lineate.DataWarning) as caught:
        store.sql(f"SELECT {of_columns('')} AS v FROM items").to_arrow()
    planned = store.plan(lineate.Service("lists", ["items.*"], on_demand={"shown": of_columns("items__")})).warnings
    assert ["is done with floats in `array_" in str(one.message) for one in caught] == [True] * is_warned
    assert sum("is done with floats in `array_" in one for one in planned) == is_warned


def test_a_sum_divided_by_a_count_rounds_an_average_exactly(store):
    totals = {"spent": lineate.Sum("price", over="all"), "times": lineate.Count("price", over="all")}
    paid = lineate.Aggregates("totals", ITEM, events=SALES, features=totals)
    mean = {"mean": "round(totals__spent_all / totals__times_all, 2)"}
    store.apply(lineate.Service("means", [paid], on_demand=mean), quiet=True)
    sold = {"id": [1] * 3, "event_timestamp": ROWS["event_timestamp"][:3], "rate": [1.0] * 3}
    store.ingest(SALES, pa.table(sold | {"price": [Decimal("9.99"), Decimal("10.00"), None]}))
    assert store.get("means", {"id": [1, 2]}).to_dict()["mean"] == [Decimal("10.00"), None]


@pytest.mark.parametrize(
    ("expression", "is_warned"),
    [
        ('round("half", 2)', True),
        ("round(HALF, 2)", True),
        ("/* it's shown */ round(half, 2)", True),
        ("length('round(half, 2)') + half", False),
    ],
)
def test_a_float_is_followed_through_a_feature_however_its_name_is_written(store, expression, is_warned):
    def service(number):
        on_demand = {"half": f"sales__price * {number}", "shown": expression}
        return lineate.Service("invoices", [SALES], on_demand=on_demand)

    assert advises_a_cast(store, service) == is_warned


def test_a_float_that_is_too_long_to_follow_gets_the_warning(store):
    def service(number):
        on_demand = {"half": f"sales__price * {number} /* {'long ' * 1_000} */", "shown": "round(half, 2)"}
        return lineate.Service("invoices", [SALES], on_demand=on_demand)

    assert advises_a_cast(store, service)


def test_a_quotient_with_a_length_keeps_its_fraction_or_warns(store):
    with pytest.warns(lineate.DataWarning, match="drops the fraction"):
        assert ids(store, "SELECT 3 / n FROM (SELECT cardinality([1, 2]) AS n)") == [1]
    with pytest.warns(lineate.DataWarning, match="drops the fraction"):
        store.sql("SELECT * FROM profile((SELECT 3 / n AS share FROM (SELECT cardinality([1, 2]) AS n)))").to_arrow()
    assert ids(store, "SELECT 3 / cardinality([1, 2])") == [Decimal("1.5")]
    assert ids(store, "SELECT 3.0 / cardinality([1, 2])") == [1.5]


SIZES = "(SELECT id, [3, 4] AS list, cardinality([id, id]) AS n FROM items WHERE id = 3)"


@pytest.mark.parametrize(
    ("query", "state"),
    [
        # Release 0.17 found a row, so these must not pass.
        (f"SELECT 1 FROM {SIZES} WHERE id / n > 1", "unknown"),
        (f"WITH s(a, b, c) AS {SIZES} SELECT 1 FROM s HAVING sum(a) / sum(c) > 1", "unknown"),
        (f"SELECT 1 FROM (SELECT 3 AS m UNION ALL SELECT n FROM {SIZES}) WHERE 3 / m > 1", "unknown"),
        ("SELECT 1 FROM (SELECT array_dims([1, 2]) AS dims) WHERE 3 / dims[1] > 1", "unknown"),
        # The cures, and quotients that are what they were.
        (f"SELECT 1 FROM {SIZES} WHERE CAST(id AS DOUBLE) / n > 1", "failed"),
        (f"SELECT 1 FROM {SIZES} WHERE id / CAST(n AS BIGINT) > 1", "passed"),
        (f"SELECT 1 FROM {SIZES} WHERE id / cardinality(list) > 1", "failed"),
        (f"SELECT 1 FROM {SIZES} WHERE cardinality([1, 2, 3]) / cardinality(list) > 1", "passed"),
        (f"SELECT 1 FROM {SIZES} WHERE list[n] / 3 > 1", "passed"),
        (f"SELECT 1 FROM {SIZES} HAVING count(n) / 2 > 0", "passed"),
    ],
)
def test_a_check_never_loses_the_fraction_of_a_quotient_with_a_length(store, query, state):
    plan = store.apply(lineate.Check("sizes", query), yes=True, quiet=True)
    (result,) = store.check("sizes").results
    assert result.state == state
    assert ("cast the length" in str(plan)) == ("cast the length" in result.detail) == (state == "unknown")


def test_apply_warns_if_a_check_rounds_a_float(store):
    check = lineate.Check("halves", "SELECT 1 FROM items HAVING round(sum(discount * 0.5), 2) > 1")
    (warning,) = store.apply(check, quiet=True).warnings
    assert WARNING in warning and store.check("halves").passed


def test_columns_of_one_name_are_read(store):
    query = store.sql("SELECT a.id, b.id FROM items a JOIN items b ON b.id = a.id + 1 WHERE a.id = 1")
    assert [column.to_pylist() for column in query.to_arrow().columns] == [[1], [2]]
    assert query.to_pandas().to_numpy().tolist() == [[1, 2]]
    with pytest.raises(lineate.InvalidError, match="several columns `id`"):
        query.to_arrow(columns=["id"])
