"""A new version of a service of revision 6 gets the corrections of revision 7."""

import json
import subprocess
import sys
from datetime import UTC, datetime
from decimal import Decimal
from pathlib import Path

import lineate
import pytest
from program import ROOT, serving

LOCAL = "(asked AT TIME ZONE 'America/Denver')"
# For each correction, an expression that shows it, with its values in revisions 6 and 7.
CORRECTED = {
    "round(price * 0.5, 2)": (9.99, 10.0),
    "price - 19.98 = 0.01": (False, True),
    "CAST(ceil(CAST(price * 5 - 90 AS DECIMAL(3, 2))) AS BIGINT)": (None, 10),
    "cardinality([price]) + 1": (Decimal(2), 2),
    f"hour(date_bin(INTERVAL '1 day', {LOCAL}))": (18, 0),
    f"hour({LOCAL} - INTERVAL '1 day')": (None, 2),
    "hour(CAST(date_trunc('day', (asked + INTERVAL '46 days') AT TIME ZONE 'Africa/Cairo') AS TIMESTAMP))": (1, 0),
}
REQUEST = {"id": 1, "price": Decimal("19.99"), "asked": datetime(2024, 3, 11, 8, 30, tzinfo=UTC)}


@pytest.mark.filterwarnings("ignore::lineate.DataWarning")
def test_a_new_version_does_not_inherit_the_mistakes_of_the_sixth_revision(tmp_path: Path) -> None:
    subprocess.run(["tar", "-xf", ROOT / "crates/lineate/tests/fixtures/level-14.tar.gz"], cwd=tmp_path, check=True)
    features = {f"f{number}": text for number, text in enumerate(CORRECTED)}
    request = {"price": "decimal(12,2)", "asked": "timestamp"}
    with serving(tmp_path) as server, lineate.connect(server.address, project="shop") as store:
        service = lineate.Service("churn", ["profile.tier"], request=request, on_demand=features)
        store.apply(service, yes=True, upgrade=True, quiet=True)
        found = store.get("churn", REQUEST)[0]
    assert [repr(found[name]) for name in features] == [repr(seventh) for _, seventh in CORRECTED.values()]


def test_a_certificate_names_only_the_columns_that_the_checker_cannot_repeat(tmp_path: Path) -> None:
    view = lineate.View("v", lineate.Entity("thing", {"id": "int64"}), {"price": "decimal(12,2)", "n": "list<int64>"})
    features = {
        "half": "round(v__price * 0.5, 2)",
        "is_high": "v__price * 0.5 > 1",
        "size": "coalesce(cardinality(v__n), 0) + 1",
        "whole": "ceil(v__price)",
    }
    row = {"id": 1, "event_timestamp": REQUEST["asked"]}
    with serving(tmp_path) as server, lineate.connect(server.address) as store:
        store.apply(lineate.Service("s", [view], on_demand=features), quiet=True)
        store.ingest(view, [row | {"price": REQUEST["price"], "n": [4, 5]}])
        store.training_set([row], "s", name="d")
        run = server.client.run("dataset", "certify", "d", "--output", "proof", "--format", "json")
    assert json.loads(run.stdout)["not_recomputed_columns"] == ["half"]
    checked = subprocess.run([sys.executable, "leaks.py"], cwd=tmp_path / "proof", capture_output=True, text=True)
    assert "not checked: half; all other columns are right" in checked.stderr, checked.stdout
