"""Checks, monitors and the gate of a store of level 6, in which callers could write results."""

import datetime
import json
import tarfile

import lineate
import pytest
from program import ROOT, environment, serving
from test_derived_views import eventually

pytestmark = pytest.mark.filterwarnings("ignore::lineate.DataWarning")
UNPROTECTED = environment(LINEATE_PROTECT_RECORDS="false")
# Their periods never end during a test.
CHECKS = """project: shop
checks:
  - {name: good, every: 36500d, fails: SELECT 1 FROM sales WHERE amount < 0}
  - {name: low, every: 36500d, fails: SELECT 1 FROM sales WHERE id = 99}
"""
WITH_TTL = """project: shop
views: [{name: sales, entity: customer, event_time: at, ttl: 36500d, features: [{name: amount, type: float64}]}]
services: [{name: churn, features: [sales.amount]}]
"""


@pytest.fixture
def old(place):
    with tarfile.open(ROOT / "crates/lineate/tests/fixtures/level-6.tar.gz") as archive:
        archive.extractall(place.directory, filter="data")
    return place


def last(program, **options):
    report = json.loads(program.run("check", "--last", "--format", "json", **options).stdout)
    return {one["check"]: one for one in report["checks"] if one["check"] in ("good", "low")}


def states(program, **options):
    return [one["state"] for one in last(program, **options).values()]


def test_only_results_that_the_store_wrote_count_also_after_callers_could_write_them(old):
    def forge(command):
        """Writes as a caller could before."""
        now = datetime.datetime.now(datetime.UTC).isoformat()
        row = {"check": "low", "column": "", "checked_at": now, "state": "passed"}
        row |= dict.fromkeys(["statistic", "value", "limit", "window", "detail", "models", "since", "alert"])
        row |= dict.fromkeys(["code", "example_row", "actions"])
        assert old.run(command, "check_results", old.write("row.ndjson", json.dumps(row)), env=UNPROTECTED).code == 0
        assert states(old, env=UNPROTECTED) == ["passed", "passed"]

    def seal():
        old.json("dataset", "create", "sealing", "--spine", "keys.csv", "--service", "results")

    old.write("keys.csv", "check,column,event_timestamp\nlow,none,2024-01-01T00:00:00Z\n")
    old.json("apply", "-", stdin=CHECKS + "services: [{name: results, features: [check_results.state]}]")
    for name in ("good", "low"):
        old.json("check", name)
    seal()
    old.json("push", "sales", stdin='{"id": 99, "at": "2024-02-01T00:00:00Z", "amount": 1}')
    assert old.run("check", "low").code == 1

    # The failure and the forged row are in one run, so neither counts. Nor does the pass before them.
    forge("push")
    assert states(old) == ["passed", "unknown"]
    assert "cannot be told from rows that a caller wrote" in last(old)["low"]["detail"]
    with serving(old.directory) as server:
        eventually(lambda: states(server.client), lambda found: found == ["passed", "failed"])
    computed = last(old)

    # A run without rows of the store and a load are certainly a caller's.
    seal()
    for command in ("push", "ingest"):
        forge(command)
        assert last(old) == computed
    seal()
    assert last(old) == computed
    old.verified()


def test_the_gate_and_the_monitor_know_a_withdrawal_and_a_new_definition(old):
    with serving(old.directory) as server, lineate.connect(server.address, project="shop") as store:
        store.apply(WITH_TTL, yes=True, upgrade=True, quiet=True)
        log = store.log_predictions("churn@production")
        features = store.get("churn", {"id": [1]})
        log.add(features, [0.5])
        log.close()
        (result,) = store.check("model:churn@production", at=features.as_of + datetime.timedelta(days=1)).results
        assert (result.state, list(result.models)) == ("failed", ["churn@v1"])
        assert result.detail.startswith("failed: (service churn@v2), (view sales)")

        store.withdraw("load:l1", reason="wrong units", yes=True)
        refusal = server.client.refused("model", "promote", "churn@v2", "production", kind="conflict")
        assert "auc >= 0.7" in refusal and "made from withdrawn load:shop/l1" in refusal
        with pytest.warns(lineate.DataWarning, match="made from withdrawn"):
            store.promote("churn@v1", "production")
        server.client.verified()
