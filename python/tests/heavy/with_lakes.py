"""The recipes of `docs/integrate/python.md` for Iceberg and for a warehouse. PostgreSQL stands in for the warehouse."""

import re

import lineate
import pytest
from environments import ROOT, environment
from program import binary
from source_servers import Postgresql

CUSTOMER = lineate.Entity("customer", {"customer_id": "int64"})
# Events without an id, so a row that is loaded twice is there twice.
SALES = lineate.View("sales", CUSTOMER, {"amount": "float64"}, event_time="date", identity="row")
APPEND = """
import datetime, sys
import pyarrow as pa
from pyiceberg.catalog import load_catalog

date = datetime.datetime(2024, 3, 5, 10, tzinfo=datetime.timezone.utc)
rows = pa.Table.from_pylist([{"customer_id": 7, "date": date, "amount": float(sys.argv[1])}])
catalog = load_catalog("lake")
catalog.create_namespace_if_not_exists("shop")
catalog.create_table_if_not_exists("shop.sales", rows.schema).append(rows)
"""
EXECUTE = """
import sys
from adbc_driver_postgresql import dbapi

with dbapi.connect(sys.argv[1], autocommit=True) as connection, connection.cursor() as cursor:
    cursor.execute(sys.argv[2])
"""


@pytest.fixture
def job(tmp_path, monkeypatch):
    """Runs the recipe that has some text, and returns the amounts in the view."""
    monkeypatch.setenv("LINEATE_BIN", str(binary()))
    blocks = re.findall(r"```python\n(.*?)```", (ROOT / "docs/integrate/python.md").read_text(), re.S)
    with lineate.open(tmp_path / "store") as store:
        store.apply(SALES, quiet=True)

        def run(text, **variables):
            (recipe,) = (block for block in blocks if text in block)
            script = f"import lineate\nstore = lineate.open('store')\n{recipe}"
            environment("lakes").run("python", "-c", script, cwd=tmp_path, **variables)
            return sorted(store.history("sales").to_arrow()["amount"].to_pylist())

        yield run


def test_a_retried_load_from_iceberg_loads_once(job, tmp_path):
    catalog = {
        "PYICEBERG_CATALOG__LAKE__URI": f"sqlite:///{tmp_path}/catalog.db",
        "PYICEBERG_CATALOG__LAKE__WAREHOUSE": (tmp_path / "warehouse").as_uri(),
    }
    environment("lakes").run("python", "-c", APPEND, "1.5", **catalog)
    assert job("pyiceberg", **catalog) == [1.5]
    environment("lakes").run("python", "-c", APPEND, "2.5", **catalog)
    assert job("pyiceberg", **catalog) == [1.5]


def test_a_retried_load_from_a_warehouse_loads_once(job):
    with Postgresql() as server:
        uri = server.database()

        def execute(statement):
            environment("lakes").run("python", "-c", EXECUTE, uri, statement)

        execute("CREATE TABLE sales (customer_id bigint, date timestamptz, amount numeric(10, 2))")
        execute("INSERT INTO sales VALUES (7, '2024-03-05 10:00Z', 1.5), (7, '2024-03-06 10:00Z', 9)")
        assert job("adbc", WAREHOUSE_URI=uri) == [1.5]
        execute("INSERT INTO sales VALUES (7, '2024-03-05 11:00Z', 2.5)")
        assert job("adbc", WAREHOUSE_URI=uri) == [1.5]
