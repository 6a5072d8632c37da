"""Each way to read a governed project leaves a row in `system.reads`, and a line for a collector."""

import json
from collections import Counter

import pytest
from test_protected_records import Caller, callers, granted

pytestmark = pytest.mark.filterwarnings("ignore::lineate.DataWarning")

COLUMNS = ("caller", "action", "object", "outcome")
SERVICE = "service:credit/people_scoring@v1"
LOOKUP = "/v1/lookup/people_scoring"


def summed(rows):
    """An interval can end between two requests."""
    sums = Counter()
    for row in rows:
        sums[tuple(row[name] for name in COLUMNS)] += row["requests"]
    return sums


def test_lookups_downloads_backups_and_refusals_are_rows_and_log_lines(tmp_path):
    for admin, _ in callers(tmp_path, LINEATE_LOG="lineate_audit=info", LINEATE_LOG_FORMAT="json"):
        reader, stranger = granted(admin, "reader", "read", "credit"), granted(admin, "stranger", "read", "other")
        grant = ("access", "grant", "scorer", "--role", "serve", "--project", "credit", "--service", "people_scoring")
        scorer = Caller(admin.server, admin.program.json(*grant)["token"])
        admin.program.json("access", "govern", "credit", "--keep", "400d")
        with reader.store, stranger.store, scorer.store:
            for caller, key in ((reader, 1), (reader, 2), (scorer, 1)):
                assert caller.http(LOOKUP, {"entities": [{"id": key}]})[0] == 200
            assert stranger.http(LOOKUP, {"entities": [{"id": 1}]})[0] == 403
            assert reader.store.dataset("people_set").to_arrow().num_rows == 4
            reader.program.refused("sql", "SELECT * FROM system.reads", kind="permission_denied")
        admin.program.json("backup", "backups")

        rows = admin.store.sql("SELECT * FROM system.reads").to_arrow().to_pylist()
        assert summed(rows) == {
            ("reader", "lookup", SERVICE, "allowed"): 2,
            ("scorer", "lookup", SERVICE, "allowed"): 1,
            ("stranger", "lookup", "service:credit/people_scoring", "refused"): 1,
            ("reader", "download", "dataset:credit/people_set@v1", "allowed"): 1,
            ("admin", "download", "project:credit", "allowed"): 1,
        }
        # Only the lookups of `read` have keys. Those of `serve` may be about anyone.
        for key, expected in ((1, {"reader": True, "scorer": False}), (3, {"scorer": False})):
            admin.program.json("report", "--entity", f"customer={key}", "--output", f"about{key}")
            reads = map(json.loads, (tmp_path / f"about{key}/reads.ndjson").read_text().splitlines())
            assert {read["caller"]: read["certain"] for read in reads if read["action"] == "lookup"} == expected

    lines = [json.loads(line) for line in (tmp_path / "server.log").read_text().splitlines() if line.startswith("{")]
    logged = [line.get("fields", line) for line in lines if line["target"] == "lineate_audit"]
    assert summed(line for line in logged if line["object"] != "entity:credit/customer") == summed(rows)
