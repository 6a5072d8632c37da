"""Arrow's JDBC driver, at the address that the manual shows."""

import re
import subprocess
from pathlib import Path

import installed
import stock
from program import DEADLINE_S, ROOT, Lineate, serving


def test_jdbc_logs_in_lists_tables_and_binds_parameters(tmp_path):
    # 18.3.0 cannot read times with a zone.
    driver = installed.jar("org.apache.arrow", "flight-sql-jdbc-driver", "18.2.0")
    java = [installed.required("java"), "--add-opens=java.base/java.nio=ALL-UNNAMED", "--class-path", driver]
    options = re.search(r"`jdbc:arrow-flight-sql://127.0.0.1:7401(.*?)`", (ROOT / "docs/sql.md").read_text())[1]
    place = Lineate(tmp_path)
    stock.prepare(place)
    token = place.json("access", "grant", "ann", "--role", "operate")["token"]
    with serving(tmp_path) as server:
        command = [
            *java,
            Path(__file__).parent / "Query.java",
            f"jdbc:arrow-flight-sql://{server.address}{options}",
            token,
        ]
        ended = subprocess.run(command, capture_output=True, text=True, timeout=DEADLINE_S)
    assert ended.returncode == 0, ended.stderr
    assert ended.stdout.split() == ["sales", str(2**53 + 1), str(-(2**63)), "null", "17", "3"]
