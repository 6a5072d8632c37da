"""Lineage, recalls, erasures and the log of reads follow a shared view into the project of its consumer."""

import json
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import lineate
import pytest
from program import Lineate, clustered, serving
from two_teams import KEYS, LABELS, PRIVATE, Teams, ingest, two_teams

pytestmark = [pytest.mark.filterwarnings("ignore::lineate.DataWarning"), pytest.mark.long]

COPIES = ("risk_set__dataset", "borrowed_set__dataset", "risk_predictions", "borrowed_predictions")
HIDDEN = "a project that you cannot read"


@pytest.fixture
def teams(tmp_path: Path) -> Iterator[Teams]:
    with serving(tmp_path) as server, two_teams(tmp_path, server.address) as found:
        yield found


def sql(program: Lineate, statement: str) -> list[dict]:
    run = program.run("sql", statement, "--format", "json")
    assert run.code == 0, run.stderr
    return [json.loads(line) for line in run.stdout.splitlines()]


def keys_in(program: Lineate, table: str) -> list[int]:
    return [row["id"] for row in sql(program, f"SELECT id FROM {table} ORDER BY id")]


def reads_of_consumer(program: Lineate) -> set[tuple[str, str]]:
    wanted = "caller = 'consumer' AND project = 'crm' AND outcome = 'allowed'"
    return {(row["action"], row["object"]) for row in sql(program, f"SELECT * FROM system.reads WHERE {wanted}")}


def test_traces_certificates_recalls_and_withdrawals_reach_the_consumer(teams: Teams, tmp_path: Path) -> None:
    admin, owner, consumer = teams.admin, teams.owner, teams.consumer
    assert "model:fraud/risk@v1" in owner.run("trace", teams.load, "--down").stdout
    assert teams.load in consumer.run("trace", "model:fraud/risk").stdout
    views = consumer.json("dataset", "show", "fraud/risk_set")["views"]
    assert sorted(views) == ["crm/contact@v1", "crm/profile@v1", "profile@v1"]

    admin.json("dataset", "certify", "fraud/risk_set", "--output", "certificate")
    checked = subprocess.run(
        [sys.executable, "leaks.py"], cwd=tmp_path / "certificate", capture_output=True, check=False
    )
    assert checked.returncode == 0, checked

    # The consumer's view of the same name is another one.
    own = ingest(consumer, "fraud/profile", "tenure", "2", day="2024-02-01")
    assert [one["dataset"] for one in admin.json("recall", own)["datasets"]] == ["dataset:fraud/risk_set@v1"]
    late = ingest(owner, "crm/profile", f"tenure,{PRIVATE}_note", "8,x", day="2024-02-01")
    assert len(admin.json("recall", late)["datasets"]) == 2
    assert HIDDEN in owner.json("recall", late)["incomplete"]

    for options in (("--predictions",), ("--predictions", "--changed")):
        assert HIDDEN in json.dumps(owner.json("recall", teams.load, *options))
        assert len(admin.json("recall", teams.load, *options)["predictions"]) == 6
    assert "model:fraud/borrowed@v1" in json.dumps(admin.json("withdraw", teams.load, "--plan"))
    owner.json("withdraw", teams.load, "--reason", "wrong", "--yes")
    explain = ("explain", "risk101", "--project", "fraud")
    features = consumer.json(*explain)["features"]
    assert (features["profile__tenure"]["withdrawn"], features["own__tenure"]["withdrawn"]) == (True, False)

    gate = "{test: risk_set@v1, label: bad, expect: [auc >= 0.1]}"
    teams.store.apply(f"project: fraud\nmonitors: [{{model: risk@gated, gate: {gate}}}]", quiet=True)
    teams.store.evaluate("risk@v1", "risk_set@v1", [0.1, 0.9, 0.1], label="bad")
    with pytest.raises(lineate.LineateError, match="withdrawn"):
        teams.store.promote("risk@v1", "gated")

    # A consumer can log any key, so repeating a lookup would outlast the share.
    teams.unshare()
    assert "no longer shares" in consumer.refused(*explain, kind="conflict")
    assert admin.json(*explain)["features"]["profile__tenure"]["matches"]
    recalled = consumer.json("recall", own)
    assert "no longer shares" in recalled["incomplete"] and not recalled["datasets"]
    assert admin.json("recall", own)["datasets"]


def test_each_side_erases_only_its_own_entity_and_is_told_of_the_other(teams: Teams) -> None:
    erased = teams.consumer.json("erase", "--entity", "fraud/customer=101", "--order", "case 1", "--yes")
    assert "ask an operator of crm" in " ".join(erased["left"])
    assert keys_in(teams.admin, "crm.profile") == keys_in(teams.admin, "fraud.borrowed_set__dataset") == KEYS

    query = "SELECT id, at AS event_timestamp FROM fraud.profile WHERE id <> 102"
    teams.consumer.json("dataset", "create", "fraud/others", "--service", "fraud/borrowed", "--spine-sql", query)
    plan = ("erase", "--entity", "crm/customer=102", "--plan")
    found = teams.admin.json(*plan)
    assert found["queries"] == ["dataset:fraud/others@v1"]
    assert "view fraud/profile has the key columns of crm/customer" in " ".join(found["left"])
    assert HIDDEN in teams.owner.json(*plan)["incomplete"]


def test_reads_and_erasures_hold_on_a_follower_after_revoking_and_a_restore(tmp_path: Path) -> None:
    with clustered(tmp_path) as addresses:
        logs = {one: Lineate(tmp_path, ("--addr", one)).json("cluster", "status")["log"] for one in addresses}
        follower = next(address for address, log in logs.items() if not log["leads"])
        with two_teams(tmp_path, follower) as teams:
            teams.store.preview(LABELS, service="borrowed").to_arrow()
            teams.store.get("borrowed", {"id": 102})
            teams.unshare()
            teams.store.dataset("risk_set").to_arrow()
            assert keys_in(teams.consumer, "fraud.borrowed_set__dataset") == KEYS
            expected = {
                ("lookup", "service:fraud/borrowed@v1"),
                ("query", "service:fraud/borrowed"),
                ("query", "service:fraud/risk@v1"),
                ("download", "dataset:fraud/risk_set@v1"),
                ("query", "dataset:fraud/borrowed_set@v1"),
            }
            assert reads_of_consumer(teams.owner) >= expected
            teams.owner.json("report", "--entity", "crm/customer=102", "--output", "about")
            reads = map(json.loads, (tmp_path / "about/reads.ndjson").read_text().splitlines())
            assert "service:fraud/borrowed@v1" in {read["object"] for read in reads if read["certain"]}

            teams.admin.json("backup", "before")
            teams.owner.json("erase", "--entity", "crm/customer=102", "--order", "case 2", "--yes")
            for table in COPIES:
                assert keys_in(teams.consumer, f"fraud.{table}") == [101, 103], table
            assert keys_in(teams.consumer, "fraud.profile") == KEYS
            restored = Lineate(tmp_path, ("--data-dir", "restored"))
            restored.json("restore", "before", "--erasures-from", follower, "--token", teams.admin.target[-1])

    with serving(tmp_path, "restored") as server:
        owner, consumer = (
            Lineate(tmp_path, ("--addr", server.address, *one.target[2:])) for one in (teams.owner, teams.consumer)
        )
        owner.json("erase", "--entity", "crm/customer=103", "--order", "case 3", "--yes")
        for table in COPIES:
            assert keys_in(consumer, f"fraud.{table}") == [101], table
        assert reads_of_consumer(owner) >= expected | {("query", "dataset:fraud/risk_set@v1")}
        assert "no longer shares" in consumer.refused("get", "fraud/risk", "--entity", "id=101", kind="conflict")
