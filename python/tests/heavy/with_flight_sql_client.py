"""The command-line client of the crate arrow-flight."""

import subprocess

import installed
import pytest
import stock
from program import DEADLINE_S, Lineate, serving


@pytest.fixture
def served(tmp_path):
    stock.prepare(Lineate(tmp_path))
    with serving(tmp_path) as server:
        yield server


def test_the_program_of_arrow_flight_lists_tables_and_runs_statements(served):
    program = installed.crate("arrow-flight", "60.3.0", "cli,flight-sql,tls-ring") / "flight_sql_client"
    host, port = served.address.rsplit(":", 1)

    def rows(*words: str) -> list[list[str]]:
        """The cells of the table that it prints, without the names of the columns."""
        command = [program, "--host", host, "--port", port, *words]
        shown = subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True, timeout=DEADLINE_S).stdout
        lines = [line.strip("|").split("|") for line in shown.splitlines() if line.startswith("|")]
        return [[cell.strip() for cell in line] for line in lines[1:]]

    assert rows("catalogs") == [["lineate"]]
    assert rows("db-schemas", "lineate") == [["lineate", "shop"], ["lineate", "system"]]
    assert rows("table-types") == [["SYSTEM TABLE"], ["TABLE"]]
    assert rows("tables", "lineate", "--table-filter", "sales") == [["lineate", "shop", "sales", "TABLE"]]
    assert rows("statement-query", "SELECT sku FROM stock__history ORDER BY sku") == [["sku0"], ["sku1"], ["sku2"]]
    # It converts each value to the type that the server reports, and sends them in this order.
    statement = "SELECT sku, site FROM stock__history WHERE sku = $1 AND site = $2"
    assert rows("prepared-statement-query", statement, "-p", "$1=sku2", "-p", "$2=7") == [["sku2", "7"]]
