"""Arrow's JDBC driver, at the address that the manual shows."""

import datetime
import json
import re
import shutil
import subprocess
from pathlib import Path

import adbc_driver_flightsql.dbapi as flight_sql
import installed
import pyarrow as pa
import pytest
import stock
from program import DEADLINE_S, ROOT, Lineate, clustered, serving

pytestmark = pytest.mark.long

PAGE = (ROOT / "docs/integrate/tools.md").read_text()
OPTIONS = re.search(r"jdbc:arrow-flight-sql://127.0.0.1:7401(\?\w+=\w+)", PAGE)[1]
FEATURES = {"day": "date", "wait": "duration", "price": "decimal(12,2)", "small": "int32", "large": "uint64"}
DEFINITIONS = {
    "project": "trips",
    "entities": [{"name": "trip", "keys": [{"name": "id", "type": "int64"}]}],
    "views": [
        {
            "name": "trips",
            "entity": "trip",
            "event_time": "t",
            "features": [{"name": name, "type": words} for name, words in FEATURES.items()],
        }
    ],
}
ROWS = [
    (1, "2024-01-01T10:00:00Z", "2024-01-01", "30m", "12.34", 1, 1),
    (2, "2024-01-01T10:00:00.000500Z", "2024-01-02", "2h", "12.35", 2, 2**63),
    (3, "2025-06-01T20:00:00Z", "2025-06-01", "3d", "-0.01", 3, 2**64 - 1),
]


class Failed(Exception):
    """The driver threw an exception."""


def prepare(program: Lineate) -> None:
    program.json("apply", "-", stdin=json.dumps(DEFINITIONS))
    lines = [json.dumps(dict(zip(["id", "t", *FEATURES], row, strict=True))) for row in ROWS]
    program.json("push", "trips/trips", stdin="\n".join(lines))


def url(address: str, more: str = "") -> str:
    return f"jdbc:arrow-flight-sql://{address}{OPTIONS}{more}"


@pytest.fixture(scope="module")
def java(tmp_path_factory):
    """Starts `Jdbc.java`, and yields a function that sends it a request."""
    if not (shutil.which("javac") and shutil.which("mvn")):
        pytest.skip("skip[no-java]: the driver needs Java, and is fetched with Maven")
    classes, source = tmp_path_factory.mktemp("classes"), Path(__file__).parent / "Jdbc.java"
    subprocess.run(["javac", "-Xlint:all", "-Werror", "-d", classes, source], check=True, timeout=DEADLINE_S)
    # 18.3.0 cannot read times with a zone.
    driver = installed.jar("org.apache.arrow", "flight-sql-jdbc-driver", "18.2.0")
    options = ["--add-opens=java.base/java.nio=ALL-UNNAMED", "-Duser.timezone=UTC", "-Dfile.encoding=UTF-8"]
    command = ["java", *options, "-XX:TieredStopAtLevel=1", "--class-path", f"{driver}:{classes}", "Jdbc"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, encoding="utf-8") as java:

        def ask(*words: str) -> list[str]:
            print(*words, sep="\t", file=java.stdin, flush=True)
            outcome, *answer = java.stdout.readline().removesuffix("\n").split("\t")
            if outcome != "ok":
                raise Failed(*answer)
            return answer

        try:
            yield ask
        finally:
            java.kill()


@pytest.fixture(scope="module")
def address(served) -> str:
    prepare(served.client)
    return served.address


@pytest.fixture
def jdbc(java, address):
    java("connect", url(address, "&lineate-project=trips"))
    yield java
    java("close")


def selected(jdbc, condition: str, *parameters: str) -> list[int]:
    return list(map(int, jdbc("values", f"SELECT id FROM trips WHERE {condition} ORDER BY id", *parameters)))


@pytest.mark.parametrize(
    ("condition", "parameter", "ids"),
    [
        ("t < ?", "timestamp 2025-01-01 00:00:00", [1, 2]),
        ("t = ?", "timestamp 2024-01-01 10:00:00", [1]),
        ("t > ?", "timestamp 2024-01-01 10:00:00", [2, 3]),
        ("t >= ?", "timestamp 2024-01-01 10:00:00.001", [3]),
        ("t < ?", "timestamp 9999-12-31 00:00:00", [1, 2, 3]),
        ("t < ?", "null", []),
        ("t IN (?)", "timestamp 2025-06-01 20:00:00", [3]),
        ("t BETWEEN ? AND now()", "timestamp 2025-01-01 00:00:00", [3]),
        ("t - ? > INTERVAL '1 day'", "timestamp 2024-01-01 00:00:00", [3]),
        ("date_trunc('day', t) = ?", "timestamp 2024-01-01 00:00:00", [1, 2]),
        ("t < CAST(? AS TIMESTAMP)", "timestamp 2025-01-01 00:00:00", [1, 2]),
        ("t = ?::TIMESTAMPTZ", "timestamp 2025-06-01 20:00:00", [3]),
        ("t = to_timestamp(?)", "string 2024-01-01T10:00:00.000500Z", [2]),
        ("t AT TIME ZONE 'Asia/Tokyo' = ?", "timestamp 2025-06-01 20:00:00", [3]),
        ("CAST(t AT TIME ZONE 'Asia/Tokyo' AS TIMESTAMP) = ?", "timestamp 2025-06-02 05:00:00", [3]),
        ("CAST(t AS TIME) > ?", "time 19:59:59", [3]),
        ("day = ?", "date 2024-01-02", [2]),
        ("CAST(t AS DATE) < ?", "date 2024-01-02", [1, 2]),
        ("wait > CAST(? AS INTERVAL)", "string 1 hour", [2, 3]),
        ("price > ?", "decimal 12.34", [2]),
        ("price > CAST(? AS DECIMAL(12, 3))", "string 12.345", [2]),
        ("small < ?", f"long {2**32 + 2}", [1, 2, 3]),
        ("large = ?", f"decimal {2**64 - 1}", [3]),
        ("id + CAST(? AS BIGINT) = 12", "string 10", [2]),
    ],
)
def test_a_parameter_selects_the_rows_that_it_means(jdbc, condition, parameter, ids):
    assert selected(jdbc, condition, parameter) == ids


@pytest.mark.parametrize(
    ("condition", "parameter"),
    [("t < ?", "date 2025-01-01"), ("day < ?", "timestamp 2025-01-01 00:00:00"), ("price > ?", "decimal 12.345")],
)
def test_a_parameter_that_the_driver_cannot_send_is_refused(java, address, condition, parameter):
    # After such an error, the driver reports a leak of its own if the connection is closed.
    java("connect", url(address, "&lineate-project=trips"))
    with pytest.raises(Failed, match="not yet supported|scale must equal"):
        selected(java, condition, parameter)


def test_other_drivers_keep_their_types_and_every_digit(address):
    with flight_sql.connect(f"grpc://{address}", autocommit=True) as connection, connection.cursor() as cursor:
        statement = "SELECT large FROM trips.trips WHERE t = ? AND small < ? AND t = CAST(? AS TIMESTAMP)"
        assert cursor.adbc_prepare(statement).types == [stock.UTC_US, pa.int32(), pa.string()]
        time = datetime.datetime.fromisoformat(ROWS[1][1])
        rows = cursor.execute(statement, (time, 3, time)).fetch_arrow_table()
        assert rows["large"] == pa.chunked_array([[2**63]], pa.uint64())


@pytest.mark.parametrize("time", ["t", "t AT TIME ZONE 'Asia/Tokyo'", "t AT TIME ZONE '-05:00'"])
def test_a_time_is_the_same_instant_with_any_zone(jdbc, time):
    instants = jdbc("instants", f"SELECT {time} FROM trips ORDER BY id")
    assert instants == [row[1] for row in ROWS]


def test_every_type_is_read(jdbc):
    def values(column: str, table: str = "shop.stock ORDER BY sku") -> list[str]:
        return jdbc("values", f"SELECT {column} FROM {table}")

    assert [name for name in stock.FEATURES if values(name)[2] != "null"] == []
    assert values("views")[:2] == [str(2**53 + 1), str(-(2**63))]
    assert list(map(json.loads, values("colours"))) == [{"red": 1, "blue": None}, {}, None]
    assert values("cost")[:2] == ["1E-9", f"{-(10**28)}.000000000"]
    assert values("expires")[:2] == ["2013-06-01", "1969-12-31"]
    assert values("restocked")[:2] == ["1970-01-01 00:00:00.0", "1969-12-31 23:59:59.999999"]
    assert values("large", "trips ORDER BY id") == [str(row[-1]) for row in ROWS]
    assert values("wait", "trips ORDER BY id") == ["PT30M", "PT2H", "PT72H"]


def test_decimals_have_their_scale(jdbc):
    assert jdbc("types", "SELECT price FROM trips WHERE id = 1") == ["DECIMAL 12 2"]
    assert jdbc("types", "SELECT CAST(sum(price) AS DECIMAL(20, 4)) FROM trips") == ["DECIMAL 20 4"]
    assert jdbc("columns", "trips", "price") == ["DECIMAL", "12", "2"]


def test_all_that_tools_ask_about_the_database_is_answered(jdbc):
    facts = dict(fact.split("=", 1) for fact in jdbc("facts"))
    assert len(facts) > 140
    thrown = {name: value for name, value in facts.items() if value.startswith("throws")}
    # The driver does not implement a few methods, whatever the server says.
    assert {name: value for name, value in thrown.items() if "implement this method" not in value} == {}
    assert [facts[name] for name in ("getDatabaseProductName", "supportsTransactions")] == ["Lineate", "false"]
    escape = facts["getSearchStringEscape"]
    assert jdbc("tables", "shop", f"sales{escape}_{escape}_%") == ["sales__events", "sales__history"]


@pytest.mark.parametrize(
    ("fact", "statement"),
    [
        ("supportsUnionAll", "SELECT 1 UNION ALL SELECT 2"),
        ("supportsFullOuterJoins", "SELECT a.id FROM trips AS a FULL JOIN trips AS b ON a.id = b.small"),
        ("supportsGroupByUnrelated", "SELECT count(*) FROM trips GROUP BY day"),
        ("supportsOrderByUnrelated", "SELECT id FROM trips ORDER BY -small"),
        ("supportsSubqueriesInQuantifieds", "SELECT id FROM trips WHERE id > ANY (SELECT small FROM trips)"),
        ("supportsCorrelatedSubqueries", "SELECT 1 FROM trips a WHERE EXISTS (SELECT 1 FROM trips WHERE id = a.id)"),
        ("isCatalogAtStart", "SELECT id FROM lineate.trips.trips"),
        ("supportsLikeEscapeClause", "SELECT sku FROM shop.stock WHERE sku LIKE 'sku!_' ESCAPE '!'"),
        ("supportsPositionedUpdate", "UPDATE trips SET small = 1"),
    ],
)
def test_what_the_database_says_about_itself_is_true(jdbc, fact, statement):
    try:
        jdbc("values", statement)
        works = "true"
    except Failed:
        works = "false"
    assert f"{fact}={works}" in jdbc("facts")


def test_the_address_can_name_the_only_catalog(java, address):
    java("connect", url(address, "&catalog=lineate"))
    assert java("values", "SELECT 1") == ["1"]
    # The driver closes the session, and then tries that again on its closed channel.
    with pytest.raises(Failed, match="Channel shutdown invoked"):
        java("close")
    with pytest.raises(Failed, match="lineate-project=NAME"):
        java("connect", url(address, "&catalog=trips"))


def test_a_token_is_an_option_or_a_password(java, place):
    prepare(place)
    token = place.json("access", "grant", "ann", "--role", "operate")["token"]
    with serving(place.directory) as server:
        for login in ([url(server.address), "anyone", token], [url(server.address, f"&token={token}")]):
            java("connect", *login)
            assert selected(java, "true") == [1, 2, 3]
            java("close")
        with pytest.raises(Failed, match="UNAUTHENTICATED"):
            java("connect", url(server.address, "&catalog=lineate"))


def test_every_node_of_a_cluster_knows_the_driver(java, tmp_path):
    """A follower passes some requests on to the leader."""
    with clustered(tmp_path) as addresses:
        prepare(Lineate(tmp_path, ("--addr", ",".join(addresses))))
        for address in addresses:
            java("connect", url(address, "&catalog=lineate"))
            assert selected(java, "t < ?", "timestamp 2025-01-01 00:00:00") == [1, 2]
            test_other_drivers_keep_their_types_and_every_digit(address)
