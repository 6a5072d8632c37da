"""Views follow tables of real databases through the reader in Python. Queries of the table are the oracle."""

import contextlib
import datetime as dt
import os
import secrets
import signal
import uuid
from collections.abc import Iterator
from decimal import Decimal
from pathlib import Path
from typing import Any

import installed
import lineate
import psycopg
import pytest
import sqlalchemy
from feed_servers import Mysql, request_json
from followed import Followed, store_with
from program import free_port
from source_oracle import CheckedView, Row, Shape, System, follow_random_changes
from source_servers import HOST, Postgresql, Server
from warehouse_systems import SqlTable, mysql_driver, reader_variables

pytestmark = pytest.mark.filterwarnings("ignore::lineate.DataWarning")

CURSOR = {"cursor": "updated_at", "settle": "1s", "compare": "1d"}
TIME = dt.datetime(2024, 1, 2, 3, 4, 5, 678901, dt.UTC)
# For each column: its type in the database and in the view, a value in SQL, and that of the view.
MYSQL_COLUMNS = {
    "large": ("bigint", "int64", "9007199254740993", 9007199254740993),
    "huge": ("bigint unsigned", "decimal(20,0)", "18446744073709551615", Decimal(2**64 - 1)),
    "ratio": ("float", "float32", "2.25", 2.25),
    "is_open": ("bool", "bool", "true", True),
    "is_set": ("bit(1)", "bool", "0", False),
    "label": ("varchar(9)", "string", "'tea'", "tea"),
    "plan": ("enum('a', 'b')", "string", "'b'", "b"),
    "price": ("decimal(30,3)", "decimal(30,3)", "-12345678901234567890.123", Decimal("-12345678901234567890.123")),
    "born": ("date", "date", "'1960-05-01'", dt.date(1960, 5, 1)),
    # The server is at +05:00, and the view says that times without a zone are those of Berlin.
    "instant": ("timestamp(6) NULL", "timestamp", "'2024-01-02 08:04:05.678901'", TIME),
    "on_the_wall": ("datetime(6)", "timestamp", "'2024-01-02 04:04:05.678901'", TIME),
    "span": ("time", "duration", "'-25:00:01'", -dt.timedelta(hours=25, seconds=1)),
    "raw": ("blob", "bytes", "x'00ff'", b"\x00\xff"),
    "document": ("json", "json", """'{"a": [1, 2.5]}'""", '{"a": [1, 2.5]}'),
    "scores": ("json", "list<int32>", "'[1, null]'", [1, None]),
}
POSTGRESQL_COLUMNS = {
    "is_open": ("bool", "bool", "true", True),
    "instant": ("timestamptz", "timestamp", "'2024-01-02 08:04:05.678901+05'", TIME),
    "token": ("uuid", "uuid", f"'{uuid.UUID(int=7)}'", uuid.UUID(int=7)),
    "document": ("jsonb", "json", """'"1"'""", '"1"'),
    "counts": ("jsonb", "map<string,int64>", """'{"a": 1}'""", [("a", 1)]),
    "prices": ("numeric(9,2)[]", "list<decimal(9,2)>", "'{1.5,NULL}'", [Decimal("1.50"), None]),
}


@pytest.fixture(scope="module")
def mysql() -> Iterator[Mysql]:
    with Mysql() as server:
        server.query("mysql", "SET GLOBAL time_zone = '+05:00'")
        yield server


def mysql_table(server: Mysql, **source: Any) -> SqlTable:
    variables, database = reader_variables(mysql_driver()), server.database()
    table = SqlTable(f"mysql+pymysql://root@{HOST}:{server.port}/{database}", database, **source)
    table.variables = variables
    return table


@contextlib.contextmanager
def store_for(uri: str, directory: Path) -> Iterator[lineate.Store]:
    connection = {"name": "dwh", "database": "sql", "allow": ["*"], "options": {"uri": uri}}
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PYTHONPATH", reader_variables(mysql_driver())["PYTHONPATH"])
        with store_with(directory / "store", connection | {"environment": ["PYTHONPATH"]}) as store:
            yield store


@pytest.mark.parametrize("shape", ["states", "events"])
@pytest.mark.parametrize("source", [{}, CURSOR], ids=["mirror", "cursor"])
def test_a_view_equals_its_table_in_mysql(mysql: Mysql, tmp_path: Path, source: dict[str, str], shape: Shape) -> None:
    follow_random_changes(mysql_table(mysql, **source), shape, tmp_path, seed=3, steps=9, changes_per_step=2)


def typed_rows(columns: dict[str, tuple[str, str, str, Any]], time_type: str) -> str:
    """Makes the table `typed`. Its second row has only nulls."""
    kinds = ", ".join(f"{name} {kind}" for name, (kind, *_) in columns.items())
    values = ", ".join(value for *_, value, _ in columns.values())
    return f"""
        CREATE TABLE typed (id bigint, at {time_type}, {kinds});
        INSERT INTO typed VALUES (1, '2024-03-01', {values}); INSERT INTO typed (id, at) VALUES (2, '2024-03-01')"""


def check_typed_rows(store: lineate.Store, schema: str, columns: dict[str, tuple[str, str, str, Any]]) -> None:
    features = {name: kind for name, (_, kind, *_) in columns.items()}
    source = {"connection": "dwh", "table": f"{schema}.typed"}
    Followed(store, "typed", source, features, files={"time_zone": "Europe/Berlin"}).wait()
    rows = store.history("typed").to_arrow().sort_by("id").select(list(features)).to_pylist()
    assert rows == [{name: value for name, (*_, value) in columns.items()}, dict.fromkeys(features)]


def test_the_values_of_mysql_arrive(mysql: Mysql, tmp_path: Path) -> None:
    database = mysql.database()
    mysql.query(database, typed_rows(MYSQL_COLUMNS, "datetime"))
    with store_for(f"mysql+pymysql://root@{HOST}:{mysql.port}/{database}", tmp_path) as store:
        check_typed_rows(store, database, MYSQL_COLUMNS)


def test_the_values_of_postgresql_arrive(tmp_path: Path) -> None:
    with Postgresql() as server:
        uri = server.database()
        with psycopg.connect(uri) as session:
            session.execute(typed_rows(POSTGRESQL_COLUMNS, "timestamptz"))
        with store_for(uri.replace("postgresql:", "postgresql+psycopg:"), tmp_path) as store:
            check_typed_rows(store, "public", POSTGRESQL_COLUMNS)


@pytest.mark.parametrize(("kind", "hour"), [("timestamp", 4), ("datetime", 8)])
def test_a_cursor_of_mysql_is_in_the_right_zone(mysql: Mysql, tmp_path: Path, kind: str, hour: int) -> None:
    """A second row follows the first by a second, so a bound in another zone would skip it or repeat the first."""
    database = mysql.database()
    mysql.query(database, f"CREATE TABLE things (id int, at {kind}, n int)")
    mysql.query(database, "INSERT INTO things VALUES (1, '2024-03-01 09:00:00', 1)")
    source = {"connection": "dwh", "table": f"{database}.things", "cursor": "at", "compare": "1d", "every": "1s"}
    with store_for(f"mysql+pymysql://root@{HOST}:{mysql.port}/{database}", tmp_path) as store:
        view = Followed(store, "things", source, {"n": "int64"}, files={"time_zone": "Europe/Berlin"})
        view.watch(lambda: view.status().lag_seconds is not None)
        mysql.query(database, "UPDATE things SET n = 9; INSERT INTO things VALUES (2, '2024-03-01 09:00:01', 2)")
        view.watch(lambda: store.get("things", {"id": [2]}).to_dict()["things__n"] == [2])
        rows = store.history("things").to_arrow().sort_by("id").select(["at", "n"]).to_pylist()
    times = [dt.datetime(2024, 3, 1, hour, 0, second, tzinfo=dt.UTC) for second in (0, 1)]
    assert rows == [{"at": times[0], "n": 1}, {"at": times[1], "n": 2}]


def children_of(process: int) -> list[int]:
    return [int(one) for file in Path(f"/proc/{process}/task").glob("*/children") for one in file.read_text().split()]


@pytest.mark.parametrize("killed", ["child", "server", "session"])
def test_a_kill_during_a_reading_of_mysql_changes_nothing(mysql: Mysql, tmp_path: Path, killed: str) -> None:
    """The view `gated` holds back its last rows while another session has a lock."""
    rows, table = 40_000, mysql_table(mysql)
    database = table.source["table"].partition(".")[0]
    table.source["table"] = f"{database}.gated"
    table.execute(f"""
        CREATE VIEW gated AS SELECT * FROM followed
        WHERE event < {rows - 100} OR GET_LOCK('{database}', 600) + RELEASE_LOCK('{database}') > 0""")
    table.execute("ALTER TABLE followed ADD PRIMARY KEY (event)")
    table.insert([{"event": one, "id": one, "at": TIME, "amount": 1} for one in range(rows)])
    waiting = "SELECT id FROM information_schema.processlist WHERE state = 'User lock' AND db = DATABASE()"

    def totals() -> list[Any]:
        found = view.store.sql("SELECT count(*), sum(amount) FROM followed").to_arrow()
        return [column[0].as_py() for column in found.columns]

    with contextlib.closing(CheckedView(table, "states", tmp_path)) as view:
        view.start()
        view.define()
        view.store.wait_for_source("followed")
        with table.engine.connect() as gate:
            gate.exec_driver_sql(f"DO GET_LOCK('{database}', 600)")
            table.execute("UPDATE followed SET amount = 2", first="DELETE FROM followed WHERE event < 10")
            mysql.until(lambda: mysql.query(database, waiting) or view.store.wait_for_source("followed", 0.1), OSError)
            [[session]] = mysql.query(database, waiting)
            [child] = children_of(view.server.process.pid)
            if killed == "server":
                view.server.kill()
                view.close()
                view.start()
            elif killed == "child":
                os.kill(child, signal.SIGKILL)
            else:
                mysql.query(database, f"KILL {session}")
            mysql.until(lambda: not Path(f"/proc/{child}/cwd").exists())
            assert totals() == [rows, rows]
        view.store.wait_for_source("followed")
        assert totals() == [rows - 10, 2 * (rows - 10)]


class Trino(Server):
    """One node, whose only plug-in keeps tables in memory."""

    def prepare(self) -> None:
        self.programs, self.port = installed.conda("trino", "trino-server=434"), free_port()
        self.home = self.programs.parent / "opt/trino-server"
        (self.directory / "etc/catalog").mkdir(parents=True)
        (self.directory / "etc/catalog/memory.properties").write_text("connector.name=memory\n")
        (self.directory / "plugin").mkdir()
        (self.directory / "plugin/memory").symlink_to(self.home / "plugin/memory")
        settings = {
            "node.environment": "test",
            "node.bind-ip": HOST,
            "node.internal-address": HOST,
            "http-server.http.port": self.port,
            "discovery.uri": f"http://{HOST}:{self.port}",
        }
        lines = [f"{name}={value}\n" for name, value in settings.items()]
        (self.directory / "etc/config.properties").write_text("".join(lines))

    def start(self) -> None:
        java = (self.programs / "java", "-Xmx1g", "-XX:TieredStopAtLevel=1", "-Djdk.attach.allowAttachSelf=true")
        self.spawn(*java, "-Dconfig=etc/config.properties", "-cp", f"{self.home}/lib/*", "io.trino.server.TrinoServer")
        self.until(lambda: not request_json("GET", f"http://{HOST}:{self.port}/v1/info")["starting"], OSError)


@pytest.fixture(scope="module")
def trino() -> Iterator[Trino]:
    with Trino() as server:
        yield server


class TrinoView(System):
    """Tables in memory cannot be updated, so each change replaces a view with all rows."""

    def __init__(self, uri: str, **source: Any) -> None:
        self.engine = sqlalchemy.create_engine(uri)
        self.name = f"default.followed_{secrets.token_hex(4)}"
        self.connection = {"database": "sql", "allow": ["*"], "options": {"uri": uri}, "environment": ["PYTHONPATH"]}
        self.source = {"table": self.name, **source}
        self.added: list[str] = []
        self.rows: list[Row] = []

    def query(self) -> list[Row]:
        if not self.rows:  # The first rows create the view.
            return []
        with self.engine.connect() as session:
            return [dict(row) for row in session.exec_driver_sql(f"SELECT * FROM {self.name}").mappings()]

    def overwrite(self, rows: list[Row]) -> None:
        def literal(value: Any) -> str:
            if isinstance(value, int):
                return f"BIGINT '{value}'"
            return f"TIMESTAMP '{value.astimezone(dt.UTC):%Y-%m-%d %H:%M:%S.%f} UTC' AT TIME ZONE 'Asia/Kolkata'"

        names = ["event", "id", "at", "amount", "updated_at", *self.added]
        defaults = {"updated_at": dt.datetime.now(dt.UTC), **dict.fromkeys(self.added, 1)}
        values = ", ".join(f"({', '.join(literal((defaults | row)[name]) for name in names)})" for row in rows)
        select = f"SELECT * FROM (VALUES {values}) AS rows ({', '.join(names)})"
        with self.engine.connect() as session:
            session.exec_driver_sql(f"CREATE OR REPLACE VIEW {self.name} AS {select}")
        self.rows = [defaults | row for row in rows]

    def insert(self, rows: list[Row]) -> None:
        self.overwrite([*self.rows, *rows])

    def update(self, row: Row) -> None:
        self.overwrite([row if old["event"] == row["event"] else old for old in self.rows])

    def delete(self, event: int) -> None:
        self.overwrite([row for row in self.rows if row["event"] != event])

    def add_column(self, name: str) -> None:
        self.added.append(name)
        self.overwrite(self.rows)


@pytest.mark.parametrize(("source", "shape"), [({}, "states"), (CURSOR, "events")], ids=["mirror", "cursor"])
def test_a_view_equals_its_table_in_trino(
    trino: Trino, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, source: dict[str, str], shape: Shape
) -> None:
    driver = installed.pip("trino-client", "trino==0.341.0", "lz4==4.4.5", "tzlocal==5.4.5")
    monkeypatch.syspath_prepend(driver)
    table = TrinoView(f"trino://lineate@{HOST}:{trino.port}/memory", **source)
    table.variables = reader_variables(driver)
    follow_random_changes(table, shape, tmp_path, seed=4, steps=5, changes_per_step=2)
