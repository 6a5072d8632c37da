"""Sources in databases of SQLAlchemy: types, cursors, faults of drivers, and what the child process gets."""

import contextlib
import ctypes
import datetime as dt
import json
import os
import select
import sqlite3
import uuid
from decimal import Decimal
from pathlib import Path

import lineate
import pyarrow as pa
import pytest
from followed import Followed, store_with
from lineate._reader import protocol, sql
from lineate._reader.tables import Opening, ReadError, Selection
from program import DEADLINE_S, Lineate, serving
from warehouse_systems import reader_variables

pytestmark = pytest.mark.filterwarnings("ignore::lineate.DataWarning")

PASSWORD, ENCODED_PASSWORD = "p@ss/w0rd", "p%40ss%2Fw0rd"
# The number of this call of Linux, on all processors.
PIDFD_OPEN = 434
AT = "'2024-03-01T09:00:00Z'"
N = {"n": "int64"}
TIME = dt.datetime(2024, 1, 2, 3, 4, 5, 678901, dt.UTC)
# For each column: its type in the view, a value in SQLite, and that of the view.
TYPED_COLUMNS = {
    "large": ("int64", "9007199254740993", 9007199254740993),
    "ratio": ("float64", "2.25", 2.25),
    "is_open": ("bool", "1", True),
    "is_closed": ("bool", "0", False),
    "label": ("string", "'é'", "é"),
    "price": ("decimal(9,2)", "12.34", Decimal("12.34")),
    "exact": ("decimal(30,3)", "'-12345678901234567890123.456'", Decimal("-12345678901234567890123.456")),
    "born": ("date", "'1960-05-01'", dt.date(1960, 5, 1)),
    "zoned": ("timestamp", "'2024-01-02 05:04:05.678901+02:00'", TIME),
    "local": ("timestamp", "'2024-01-02 04:04:05.678901'", TIME),
    "raw": ("bytes", "x'00ff'", b"\x00\xff"),
    "document": ("json", """'{"a":[1,2.5]}'""", '{"a":[1,2.5]}'),
    "scores": ("list<int32>", "'[1, null]'", [1, None]),
    "counts": ("map<string,int64>", """'{"a": 1}'""", [("a", 1)]),
    "embedding": ("vector<float32,2>", "'[0.5, 1]'", [0.5, 1.0]),
    "only_nulls": ("float64", "NULL", None),
}


class Warehouse:
    """A file of SQLite. The connection `dwh` reads it, and so does `faulty`, with the driver in `reader_path`."""

    def __init__(self, directory: Path) -> None:
        self.directory, self.file = directory, directory / "warehouse.db"
        package = directory / "site/faulty_driver-1.dist-info"
        package.mkdir(parents=True)
        (package / "METADATA").write_text("Name: faulty_driver\nVersion: 1\n")
        (package / "entry_points.txt").write_text("[sqlalchemy.dialects]\nfaulty = faulty_driver:Dialect\n")
        (directory / "faulty.secret").write_text(f"faulty://reader:{ENCODED_PASSWORD}@/{self.file}\n")
        os.mkfifo(directory / "hanging")
        self.set_fault("")
        self.variables = reader_variables(package.parent) | {"LISTED": "yes", "UNLISTED": "yes"}
        shared = {"projects": ["shop"], "database": "sql", "allow": ["main.*"], "environment": ["PYTHONPATH", "LISTED"]}
        self.connections = [
            shared | {"name": "dwh", "options": {"uri": f"sqlite:///{self.file}"}},
            shared | {"name": "faulty", "secret_files": {"uri": str(directory / "faulty.secret")}},
            shared | {"name": "without_package", "options": {"uri": "sqlite://"}, "environment": []},
        ]

    def run(self, statements: str) -> None:
        with contextlib.closing(sqlite3.connect(self.file)) as session:
            session.executescript(statements)

    def set_fault(self, fault: str) -> None:
        (self.directory / "fault").write_text(fault)

    def seen_by_driver(self) -> dict:
        return json.loads((self.directory / "seen.json").read_text())

    @contextlib.contextmanager
    def ending_hanging_child(self):
        """Waits until a child has sent its rows and hangs. It must end after the block."""
        with open(os.open(self.directory / "hanging", os.O_RDWR), "rb", buffering=0) as pipe:
            assert select.select([pipe], [], [], DEADLINE_S)[0], "no child hangs"
            # Some builds of Python lack `os.pidfd_open`.
            child = ctypes.CDLL(None).syscall(PIDFD_OPEN, int(pipe.read(32)), 0)
            assert child >= 0, "the child has ended too early"
        yield
        assert select.select([child], [], [], DEADLINE_S)[0], "the child goes on"
        os.close(child)

    @contextlib.contextmanager
    def server(self, **variables: str):
        (self.directory / "server.yaml").write_text(json.dumps({"connections": self.connections}))
        with serving(self.directory, LINEATE_CONFIG="server.yaml", **self.variables | variables) as server:
            with lineate.connect(server.address) as self.store:
                yield server

    def follow(self, name: str, features=N, source=None, **view) -> Followed:
        source = {"connection": "dwh", "table": f"main.{name}", **(source or {})}
        return Followed(self.store, name, source, features, **view)


@pytest.fixture(scope="module")
def warehouse(tmp_path_factory):
    """`lineate.open` names its own interpreter."""
    made = Warehouse(tmp_path_factory.mktemp("warehouse"))
    with pytest.MonkeyPatch.context() as patch:
        for name in ("PYTHONPATH", "LISTED", "UNLISTED"):
            patch.setenv(name, made.variables[name])
        with store_with(made.directory / "store", *made.connections) as made.store:
            yield made


def in_this_process(uri: str, table: str = "main.things") -> sql.SqlTable:
    return sql.SqlTable(Opening("sql", "dwh", {"uri": uri}, None, table))


def test_values_arrive_and_odd_names_are_quoted(warehouse):
    table, column = 'a "b"; DROP TABLE typed; --', 'x" FROM y; :z ?%s'
    quoted_table, quoted_column = ('"' + name.replace('"', '""') + '"' for name in (table, column))
    values = ", ".join(value for _, value, _ in TYPED_COLUMNS.values())
    warehouse.run(f"""
        CREATE TABLE {quoted_table} (id, at, {quoted_column}, "order", unused, {", ".join(TYPED_COLUMNS)});
        INSERT INTO {quoted_table} VALUES (1, {AT}, 7, '{{"total": 8}}', 9, {values});
        INSERT INTO {quoted_table} (id, at) VALUES (2, {AT})""")
    features = {name: kind for name, (kind, *_) in TYPED_COLUMNS.items()}
    features |= {"odd": {"type": "int64", "from": column}, "total": {"type": "int64", "from": "order.total"}}
    view = {"files": {"time_zone": "Europe/Berlin"}}
    with warehouse.follow("typed", features, {"table": f"main.{table}", "every": None}, **view) as typed:
        status = typed.wait()
    rows = warehouse.store.history("typed").to_arrow().sort_by("id").select(list(features)).to_pylist()
    expected = {name: value for name, (*_, value) in TYPED_COLUMNS.items()} | {"odd": 7, "total": 8}
    assert rows == [expected, dict.fromkeys(features)]
    assert "not in the view, and left out: `unused`" in status.notices

    [origin] = [node.note for node in warehouse.store.trace("view:typed").nodes if node.kind == "source"]
    assert f'SELECT id, at, {quoted_column}, "order", large' in origin and origin.endswith(f"main.{quoted_table}")
    client = Lineate(warehouse.directory, ("--addr", warehouse.store.address))
    assert "every 1h" in client.run("show", "view:typed").stdout


def test_a_cursor_reads_new_rows_and_a_lower_one_starts_a_comparison(warehouse):
    warehouse.run("CREATE TABLE orders (id, at, n); INSERT INTO orders VALUES (1, '2024-03-01T09:00:00Z', 1)")
    source = {"cursor": "at", "compare": "1d", "every": "1s"}

    def until_served(values):
        """Unlike `Followed.until`, it does not ask for a comparison."""
        view.watch(lambda: warehouse.store.get("orders", {"id": [1, 2, 3]}).to_dict()["orders__n"] == values)

    with warehouse.follow("orders", source=source) as view:
        view.watch(lambda: view.status().lag_seconds is not None)
        warehouse.run("BEGIN; DELETE FROM orders; INSERT INTO orders VALUES (2, '2024-03-01T10:00:00Z', 2); COMMIT")
        until_served([1, 2, None])
        warehouse.run("BEGIN; DELETE FROM orders; INSERT INTO orders VALUES (3, '2024-02-01T09:00:00Z', 3); COMMIT")
        until_served([None, None, 3])


@pytest.mark.parametrize("spelling", ["%Y-%m-%d %H:%M:%S", "%Y-%m-%dT%H:%M:%S.%f", "%Y-%m-%dT%H:%M:%S%z"])
def test_a_range_of_a_cursor_is_exact_in_each_spelling(tmp_path, spelling):
    start = dt.datetime(2024, 3, 1, tzinfo=dt.timezone(dt.timedelta(hours=-11)))
    times = [start + dt.timedelta(hours=hours) for hours in range(200)]
    with contextlib.closing(sqlite3.connect(tmp_path / "db")) as session, session:
        session.execute("CREATE TABLE things (id, at)")
        session.executemany("INSERT INTO things VALUES (?, ?)", enumerate(time.strftime(spelling) for time in times))
    first, last, greatest = (int(times[index].timestamp()) * 1_000_000 for index in (70, 90, 199))
    with contextlib.closing(in_this_process(f"sqlite:///{tmp_path}/db")) as table:
        batches = table.read(Selection(["id"], {}, "at", "-11:00", {"from": first, "to": last}, 16))
        assert [one for batch in batches for one in batch["id"].to_pylist()] == list(range(70, 91))
        assert table.greatest_cursor == greatest


def test_the_values_of_other_drivers_keep_their_meaning():
    def sent(values, kind):
        return sql.for_feature("x", sql.column("x", values, kind), kind).to_pylist()

    assert sent([b"\x01", None, b"\x00"], "bool") == sent([Decimal(1), None, Decimal(0)], "bool") == [True, None, False]
    assert sent([[1, 2.5], {"a": 1}, {"b": True}, 3], "json") == ["[1, 2.5]", '{"a": 1}', '{"b": true}', "3"]
    assert sent([[Decimal("1.5")]], "list<float64>") == [{"__lineate_json": '[{"__lineate": "decimal:1.5"}]'}]
    assert sent([2**64 - 1, 1], "decimal(20,0)") == ["18446744073709551615", "1"]
    assert sent([uuid.UUID(int=1)], "string") == [str(uuid.UUID(int=1))]
    assert sent([dt.time(1, 2)], "string") == ["01:02:00"]
    assert sql.column("x", [None, None], "int64").type == pa.null()
    with pytest.raises(ReadError, match="other numbers than 0 and 1"):
        sent([0, 2], "bool")
    with pytest.raises(ReadError, match="has bytes"):
        sent([1, b"a"], "string")


@pytest.mark.filterwarnings("ignore:Cannot disable autocommit")
def test_a_driver_that_returns_arrow_is_read_in_arrow(tmp_path):
    """ADBC reads a view of the store itself."""
    rows = pa.table({"id": [1, 2], "at": [TIME, TIME], "n": [0, 1]})
    with serving(tmp_path) as server, lineate.connect(server.address) as store:
        entity = lineate.Entity("thing", {"id": "int64"})
        store.apply(lineate.View("things", entity, event_time="at", features=N), quiet=True)
        store.ingest("things", rows)
        with contextlib.closing(in_this_process(f"adbc+flightsql://{server.address}?tls=false")) as table:
            read = pa.Table.from_batches(table.read(Selection(["id", "n"], {"n": "bool"}, None, None, None, 16)))
    assert read.sort_by("id").to_pydict() == {"id": [1, 2], "n": [False, True]}


def test_times_without_a_zone_need_one_in_the_view(warehouse):
    warehouse.run("CREATE TABLE naive (id, at, n); INSERT INTO naive VALUES (1, '2024-03-01 09:00:00', 1)")
    with warehouse.follow("naive") as view:
        assert view.values("n", [1]) == [None]
        assert "naive_times: utc" in view.rejected()[0]["error"]
    with contextlib.closing(in_this_process(f"sqlite:///{warehouse.file}", "main.naive")) as table:
        with pytest.raises(ReadError, match="the cursor `at` has no time zone; give the view `naive_times: utc`"):
            list(table.read(Selection(["id"], {}, "at", None, None, 16)))


@pytest.mark.parametrize(
    ("source", "refusal"),
    [({"cursor": "at"}, "add `compare: 1d`"), ({"table": "other.things"}, "does not allow `other.things`")],
)
def test_apply_refuses(warehouse, source, refusal):
    with pytest.raises(lineate.LineateError, match=refusal):
        warehouse.follow("refused", source=source)


def test_a_faulty_driver_changes_nothing_and_shows_no_secret(warehouse):
    warehouse.run(f"CREATE TABLE frail (id, at, n); INSERT INTO frail VALUES (1, {AT}, 1), (2, {AT}, 2)")
    errors = {
        "dies": "has ended before the last row, so nothing was written (signal: 9",
        "no trailer": "has ended before the last row, so nothing was written (exit status: 0)",
        "loses rows": "has sent 0 rows, but counted 1",
        "quotes": "PermissionError: *** is not the password of",
    }

    def served():
        return warehouse.store.get("frail", {"id": [1, 2]}).to_dict()["frail__n"]

    # This driver prints its password on both outputs.
    with warehouse.follow("frail", source={"connection": "faulty", "every": "1s"}) as view:
        view.watch(lambda: served() == [1, 2])
        seen = warehouse.seen_by_driver()
        with view.paused():
            warehouse.run("DELETE FROM frail WHERE id = 1; UPDATE frail SET n = 3")
            warehouse.set_fault("hangs")
        with warehouse.ending_hanging_child():
            warehouse.store.pause_source("frail")
        for fault, error in errors.items():
            warehouse.set_fault(fault)
            warehouse.store.resume_source("frail")
            status = view.until(lambda status, error=error: error in (status.error or ""))
            warehouse.store.pause_source("frail")
            assert (status.state, served()) == ("retrying", [1, 2])
            assert "w0rd" not in status.error
        warehouse.set_fault("")
        warehouse.store.resume_source("frail")
        assert view.values("n", [1, 2]) == [None, 3]

    assert (seen["files"], seen["mode"], Path(seen["directory"]).exists()) == ([], 0o700, False)
    assert (seen["password"], seen["arguments"], seen["input"]) == (PASSWORD, ["-m", "lineate.reader"], "")
    # Python sets `LC_CTYPE` itself.
    assert seen["variables"].keys() - {"LC_CTYPE"} == {"PYTHONPATH", "LISTED", "TMPDIR"}
    assert seen["variables"]["TMPDIR"] == seen["directory"]


def test_the_child_ends_with_a_server_that_is_killed(tmp_path):
    warehouse = Warehouse(tmp_path)
    warehouse.run(f"CREATE TABLE things (id, at, n); INSERT INTO things VALUES (1, {AT}, 1)")
    warehouse.set_fault("hangs")
    with warehouse.server() as server:
        warehouse.follow("things", source={"connection": "faulty"})
        with warehouse.ending_hanging_child():
            server.kill()
    assert not Path(warehouse.seen_by_driver()["directory"]).exists()

    with warehouse.server(LINEATE_PYTHON=str(tmp_path / "no-python")):
        view = warehouse.follow("things", source={"connection": "faulty"})
        error = view.error("retrying")
        assert "no-python cannot be started" in error and "pip install './python[sql,iceberg]'" in error
        assert warehouse.store.history("things").to_arrow().num_rows == 0


def test_a_missing_package_is_named_with_the_command_to_install_it(warehouse):
    with warehouse.follow("lacking", source={"connection": "without_package"}) as view:
        error = view.error("retrying")
    assert "No module named" in error and "pip install './python[sql,iceberg]'" in error

    assert "pip install './python[sql]'" in protocol._describe(ModuleNotFoundError(name="sqlalchemy"))
    with pytest.raises(ReadError, match="no dialect `unknown`; install its package with `pip install`"):
        in_this_process("unknown://")
    with pytest.raises(ModuleNotFoundError) as missing:
        in_this_process("sqlite+pysqlcipher://")
    assert "lacks the module `pysqlcipher3`; install the driver" in protocol._describe(missing.value)


def test_a_reading_that_a_caller_has_asked_for_keeps_its_source_retrying(warehouse):
    warehouse.run(f"CREATE TABLE retyped (id, at, n); INSERT INTO retyped VALUES (1, {AT}, 1)")
    with warehouse.follow("retyped") as view:
        view.wait()
        warehouse.run("UPDATE retyped SET n = 'five'")
        error = view.error("retrying")
        # Several further attempts begin meanwhile.
        for _ in range(10):
            with pytest.raises(lineate.LineateError, match="it is retrying"):
                warehouse.store.wait_for_source("retyped", timeout=0.5)
        assert view.status().error == error


def test_reports_leave_out_the_error_of_a_source_that_has_only_retried(warehouse, tmp_path):
    # Like most databases, SQLite quotes the value on which a view fails.
    warehouse.run(f"""
        CREATE TABLE paths (id, path); INSERT INTO paths VALUES (7, 'card-4711');
        CREATE VIEW quoting AS SELECT id, {AT} AS at, json_extract('{{"n": 1}}', path) AS n FROM paths""")
    program = Lineate(tmp_path, ("--addr", warehouse.store.address))
    with warehouse.follow("quoting") as view:
        assert "card-4711" in view.error("retrying")
        checked = program.run("check", "source:quoting", "--markdown", "report.md", "--junit", "report.xml")
    assert "card-4711" in checked.stdout
    for name in ("report.md", "report.xml"):
        published = (tmp_path / name).read_text()
        assert "it has only retried" in published and "card-4711" not in published
