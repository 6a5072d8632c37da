"""`lineate report` writes the rows that an erasure would take, and nothing of other people."""

import json
import math
from datetime import UTC, datetime

import lineate
import pyarrow as pa
import pytest
from program import Lineate, clustered, serving

pytestmark = pytest.mark.filterwarnings("ignore::lineate.DataWarning")

DEFINITIONS = """
project: credit
entities:
  - {name: customer, keys: [{name: id, type: int64}]}
  - {name: card, keys: [{name: card, type: int64}]}
  - {name: pair, keys: [{name: id, type: int64}, {name: shop, type: int64}]}
views:
  - name: people
    entity: customer
    event_time: ts
    ttl: 36500d
    retention: 36500d
    features:
      - {name: income, type: int64}
      - {name: ratio, type: float64}
      - {name: photo, type: bytes}
      - {name: friends, type: "list<int64>"}
    rules: [{name: positive, check: income > 0, else: hold}]
  - {name: pay, entity: card, event_time: ts, identity: [],
     features: [{name: id, type: int64}, {name: amount, type: int64}]}
  - {name: spent, entity: customer, events: pay, aggregates: [{name: total, sum: amount, over: [30d]}]}
  - {name: visits, entity: pair, event_time: ts, features: [{name: times, type: int64}]}
  - {name: copied, entity: card, event_time: ts, features: [{name: income, type: int64}]}
services:
  - {name: scoring, features: [people.income]}
  - name: social
    features: [people.income, people.friends, {view: people, as: known, keys: {id: people.friends}, features: [income]}]
  - name: transfer
    features:
      - {view: people, as: payer, keys: {id: sender}, features: [income]}
      - {view: people, as: payee, keys: {id: receiver}, features: [income]}
"""
LARGE = 2**63 - 1
# The income of customer 8, which no report about customer 7 may have.
SECRET = 88_888_888


def day(number: int) -> datetime:
    return datetime(2024, 1, number, microsecond=1, tzinfo=UTC)


def person(key: int, on: int, income: int, friends: list[int]) -> dict:
    return {"id": key, "ts": day(on), "income": income, "ratio": math.nan, "photo": b"\x00\xff", "friends": friends}


def fill(store: lineate.Store) -> None:
    store.apply(DEFINITIONS, quiet=True)
    store.ingest("people", pa.Table.from_pylist([person(7, 1, LARGE, [8]), person(8, 1, SECRET, [7])]))
    store.ingest("people", pa.Table.from_pylist([person(7, 2, 1, [8])]))
    store.withdraw("load:l2", yes=True)
    store.push("people", pa.Table.from_pylist([person(7, 3, -5, [8]), person(7, 4, 70, [8])]))
    store.push("pay", [{"card": 1, "ts": day(1), "id": key, "amount": amount} for key, amount in ((7, 3), (8, SECRET))])
    store.ingest("copied", store.sql("SELECT id AS card, ts, income FROM people"))
    for service, keys in (
        ("scoring", {"id": [8, 7]}),
        ("social", {"id": [8, 7]}),
        ("transfer", {"sender": [8, 8], "receiver": [8, 7]}),
    ):
        labels = store.training_set(pa.table({**keys, "at": [day(9)] * 2}), service, time="at", name=service)
        log = store.log_predictions(store.register_model(service, datasets=[labels]))
        log.add(store.get(service, keys), [0.25, 0.75], ids=["other", "own"])
        assert log.flush(30)
        log.close()


def lines(directory, path: str) -> list[dict]:
    return [json.loads(line) for line in (directory / path).read_text().splitlines()]


def counts(report: dict) -> dict:
    return {(kind, one["name"]): one["rows"] for kind in ("views", "datasets") for one in report[kind]}


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with serving(tmp_path_factory.mktemp("report")) as running:
        token = running.client.json("access", "grant", "admin", "--role", "operate")["token"]
        running.admin = Lineate(running.directory, (*running.client.target, "--token", token))
        with lineate.connect(running.address, token=token) as store:
            fill(store)
        yield running


def caller(server, name: str, role: str, project: str = "credit") -> Lineate:
    token = server.admin.json("access", "grant", name, "--role", role, "--project", project)["token"]
    return Lineate(server.directory, (*server.client.target, "--token", token))


@pytest.fixture(scope="module")
def written(server):
    server.admin.json("report", "--entity", "customer=7", "--output", "person")
    return server.directory / "person"


def test_it_has_the_rows_that_the_plan_counts(server, written):
    report = json.loads((written / "report.json").read_text())
    plan = server.admin.json("erase", "--entity", "customer=7", "--plan")
    assert counts(report) == counts(plan) and report["models"] == plan["models"] != []
    for part in report["views"] + report["datasets"]:
        assert len(lines(written, part["file"])) == part["rows"] > 0
    retention = {view["file"]: view["retention"] for view in report["views"]}
    assert (retention["views/people.ndjson"], retention["views/pay.ndjson"]) == ("36500d", None)
    for place in ("view credit/copied@v1 keeps values", "view credit/visits has the key", "it is not governed"):
        assert any(place in limit for limit in report["not_searched"]), place
    assert report["incomplete"] is None and lines(written, "reads.ndjson") == []


def test_values_are_exact_also_in_withdrawn_and_held_rows(written):
    people = sorted(lines(written, "views/people.ndjson"), key=lambda row: row["ts"])
    assert [(row["income"], row["__withdrawn"]) for row in people] == [(LARGE, False), (1, True), (70, False)]
    first = [people[0][column] for column in ("id", "ts", "ratio", "photo", "friends")]
    assert first == [7, "2024-01-01T00:00:00.000001Z", "NaN", "AP8=", [8]]
    assert [row["income"] for row in lines(written, "views/people_held.ndjson")] == [-5]
    assert [row["amount"] for row in lines(written, "views/pay.ndjson")] == [3]
    label = {"id": 7, "at": "2024-01-09T00:00:00.000001Z", "people__income": 70}
    assert lines(written, "datasets/scoring@v1.ndjson") == [label]
    (prediction,) = lines(written, "views/scoring_predictions.ndjson")
    assert [prediction[column] for column in ("prediction_id", "people_income", "output")] == ["own", 70, 0.75]


def test_values_of_other_people_are_withheld(written):
    assert not [path.name for path in written.rglob("*json") if str(SECRET) in path.read_text()]
    social = {row["prediction_id"]: row for row in lines(written, "views/social_predictions.ndjson")}
    assert (social["own"]["output"], social["own"]["__withheld"]) == (0.75, ["known_income"])
    assert {"id", "output", "people_income"} <= set(social["other"]["__withheld"]) - set(social["other"])
    (transfer,) = lines(written, "views/transfer_predictions.ndjson")
    assert (transfer["payee_income"], transfer["__withheld"]) == (70, ["payer_income"])
    (label,) = lines(written, "datasets/transfer@v1.ndjson")
    assert (label["payee__income"], label["__withheld"]) == (70, ["payer__income"])


def test_a_refused_report_leaves_nothing_and_replaces_nothing(server):
    (server.directory / "taken").mkdir()
    before = set(server.directory.iterdir())
    server.admin.refused("report", "--entity", "customer=7", "--output", "taken", kind="already_exists")
    server.admin.refused("report", "--entity", "client=7", "--output", "new", kind="not_found")
    assert set(server.directory.iterdir()) == before and not list((server.directory / "taken").iterdir())


def test_auditors_report_and_plan_but_do_not_erase(server):
    auditor, writer = caller(server, "validator", "audit"), caller(server, "trainer", "write")
    rows, texts = ("erase", "--entity", "customer=7"), ("erase", "load:l1")
    assert counts(auditor.json("report", "--entity", "customer=7", "--output", "audited")) == counts(
        auditor.json(*rows, "--plan")
    )
    assert auditor.json(*texts, "--plan")["texts"]
    for words in (rows, texts):
        auditor.refused(*words, "--order", "1", "--yes", kind="permission_denied")
        writer.refused(*words, "--plan", kind="permission_denied")
    writer.refused("report", "--entity", "customer=7", "--output", "no", kind="permission_denied")


def test_reads_are_listed_and_a_report_is_one_of_them(server, written):
    server.admin.json("access", "govern", "credit", "--keep", "400d")
    reader, auditor = caller(server, "analyst", "read"), caller(server, "officer", "audit")
    reader.json("get", "scoring", "--entity", "id=7")
    reader.json("get", "transfer", "--entity", "sender=8,receiver=8")
    assert reader.run("sql", "SELECT max(income) FROM people").code == 0
    for name in ("first", "second"):
        auditor.json("report", "--entity", "customer=7", "--output", name)
    reads = lines(server.directory / "second", "reads.ndjson")
    assert {(row["caller"], row["action"], row["object"], row["certain"]) for row in reads} == {
        ("analyst", "lookup", "service:credit/scoring@v1", True),
        ("analyst", "query", "view:credit/people@v1", False),
        ("officer", "download", "entity:credit/customer", True),
    }


@pytest.mark.long
def test_every_node_of_a_cluster_writes_the_same_report(tmp_path):
    with clustered(tmp_path) as addresses:
        with lineate.connect(addresses[0]) as store:
            fill(store)
        for number, address in enumerate(addresses):
            node = Lineate(tmp_path, ("--addr", address))
            report = node.json("report", "--entity", "customer=7", "--output", f"from{number}")
            assert counts(report) == counts(node.json("erase", "--entity", "customer=7", "--plan"))
            people = lines(tmp_path / f"from{number}", "views/people.ndjson")
            assert sorted(row["income"] for row in people) == [1, 70, LARGE]
