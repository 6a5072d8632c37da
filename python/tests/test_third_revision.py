"""Revision 3 corrects floats beside decimals, and two subqueries. Definitions of revision 2 keep their values."""

import json
import subprocess
import sys
import urllib.request
from collections.abc import Iterator
from decimal import Decimal
from pathlib import Path

import lineate
import pyarrow as pa
import pytest
from program import DEADLINE_S, ROOT, Lineate, Server, serving

WALLETS = """
project: shop
views:
  - name: wallet
    entity: customer
    event_time: at
    identity: []
    features:
      - {name: price, type: "decimal(12,2)"}
      - {name: guess, type: float64}
"""
# The stored `recent`, `worth`, `churn` and `plain` have revision 2, and so have their new versions.
SECOND = (
    WALLETS
    + """
  - name: recent
    entity: customer
    events: wallet
    aggregates: [{name: net, last_k: "coalesce(price, guess)", k: 1, over: [36500d]}]
  - {name: worth, entity: customer, sql: "SELECT id, ifnull(price, guess) AS net FROM wallet"}
services:
  - name: churn
    features: ["wallet.*", "recent.*", "worth.*"]
    on_demand:
      - {name: net, expression: "least(wallet__price, wallet__guess)"}
  - name: plain
    features: ["wallet.*"]
    on_demand:
      - {name: third, expression: wallet__price / 3}
      - {name: owes, expression: "coalesce(wallet__price, 0) > wallet__guess"}
"""
)
ZERO = "0.000000000000000"
AFFECTED = {"view:recent", "view:worth", "service:churn"}


@pytest.fixture
def server(tmp_path: Path) -> Iterator[Server]:
    subprocess.run(["tar", "-xf", ROOT / "crates/lineate/tests/fixtures/level-7.tar.gz"], cwd=tmp_path, check=True)
    with serving(tmp_path) as started:
        yield started


def named(plan: dict, word: str) -> set[str]:
    """The definitions whose change has a word."""
    return {f"{one['what']}:{one['name'].split('@')[0]}" for one in plan["changes"] if word in json.dumps(one)}


def is_shown_outdated(server: Server, node: str) -> list[bool]:
    kind, name = node.split(":")
    with urllib.request.urlopen(f"http://{server.address}/node?name={kind}:shop/{name}") as page:
        return ["apply --upgrade" in text for text in (server.client.run("show", node).stdout, page.read().decode())]


def looked_up(store: Lineate, service: str) -> list:
    features = store.json("get", service, "--entity", "id=1")["entities"][0]["features"]
    return [features[name]["value"] for name in ("net", "recent__net_36500d", "worth__net")]


def test_the_level_7_store_needs_no_upgrade(server: Server) -> None:
    assert not named(server.client.json("apply", "shop.yaml", "--upgrade"), "revision")
    assert server.client.json("show", "view:worth")["revision"] == 2


def test_the_second_revision_keeps_its_values_until_it_is_upgraded(server: Server) -> None:
    store = server.client
    assert named(store.json("apply", "-", "--yes", stdin=SECOND), "--upgrade") == AFFECTED
    store.write("wallet.csv", "id,at,price,guess\n1,2024-01-01T00:00:00Z,,1e-20\n")
    store.json("ingest", "wallet", "wallet.csv")
    store.json("refresh", "worth", "--at", "2024-01-01T01:00:00Z")
    assert looked_up(store, "churn") == [ZERO, [ZERO], ZERO]
    assert [store.json("show", node)["revision"] for node in ("view:wallet", "service:churn")] == [3, 2]
    for node in [*AFFECTED, "view:sales", "service:plain"]:
        assert is_shown_outdated(server, node) == [node in AFFECTED] * 2, node
    store.json("dataset", "create", "second", "--spine", "labels.csv", "--service", "churn", "--mode", "event")
    assert not store.json("apply", "-", stdin=SECOND)["applied"]

    refused = store.run("apply", "-", "--upgrade", "--format", "json", stdin=SECOND).error()["message"]
    assert "net is computed by another revision" in refused
    plan = store.json("apply", "-", "--upgrade", "--yes", stdin=SECOND)
    assert named(plan, "revision: 2 -> 3") == AFFECTED and not named(plan, "--upgrade")
    store.json("refresh", "worth", "--at", "2024-01-01T01:00:00Z")
    assert looked_up(store, "churn") == [1e-20, [1e-20], 1e-20]
    assert looked_up(store, "churn@v2") == [ZERO, [ZERO], ZERO]
    assert store.json("dataset", "verify", "second")["verified"]

    store.json("dataset", "create", "third", "--spine", "labels.csv", "--service", "churn", "--mode", "event")
    # Plain DataFusion computes these columns in another way, which the checker says instead of calling them wrong.
    assert "not recomputed" in store.run("dataset", "certify", "third", "--output", "proof").stdout
    line = [sys.executable, store.directory / "proof/leaks.py"]
    ended = subprocess.run(line, capture_output=True, text=True, timeout=DEADLINE_S, check=False)
    assert ended.returncode == 2 and "not recomputed" in ended.stdout, ended.stdout + ended.stderr


def test_a_stored_subquery_that_is_wrong_warns_until_it_is_upgraded(server: Server) -> None:
    store = server.client
    query = "SELECT id, 1 AS n FROM t WHERE EXISTS (SELECT * FROM a, t AS b WHERE b.k = t.k + 1)"

    def file(features_of_a: str, sql: str = query) -> str:
        views = [
            "{name: t, entity: customer, event_time: at, features: [{name: k, type: int64}]}",
            f"{{name: a, entity: customer, event_time: at, features: [{features_of_a}]}}",
            f"{{name: worth, entity: customer, sql: '{sql}'}}",
        ]
        return f"project: shop\nviews: [{', '.join(views)}]"

    def keys() -> list[int]:
        store.json("refresh", "worth")
        return [
            json.loads(row)["id"]
            for row in store.run("sql", "SELECT id FROM worth", "--format", "json").stdout.splitlines()
        ]

    store.json("apply", "-", "--yes", stdin=file(""))
    # With a second column `k`, the stored query has the form that its revision gets wrong.
    confused = file("{name: k, type: int64}")
    assert named(store.json("apply", "-", "--yes", stdin=confused), "several columns named `k`") == {"view:worth"}
    for view, rows in [("t", [(1, 10), (2, 11)]), ("a", [(1, 12)])]:
        store.write(f"{view}.csv", "id,k,at\n" + "".join(f"{id},{k},2024-01-01T00:00:00Z\n" for id, k in rows))
        store.json("ingest", view, f"{view}.csv")
    assert keys() == [2]
    assert is_shown_outdated(server, "view:worth") == [True, True]
    changed = file("{name: k, type: int64}", query.replace("1 AS n", "2 AS n"))
    assert "--upgrade" in store.refused("apply", "-", "--yes", stdin=changed)

    plan = store.json("apply", "-", "--upgrade", "--yes", stdin=confused)
    assert named(plan, "revision: 2 -> 3") == {"view:worth"} and not named(plan, "warning")
    assert keys() == [1]
    assert is_shown_outdated(server, "view:worth") == [False, False]


ROW = """(SELECT CAST(1 AS DECIMAL(38, 0)) AS one, 4 AS n, 0.1 AS x, CAST('19.25' AS DECIMAL(12, 2)) AS price,
    nullif(CAST(3 AS BIGINT UNSIGNED), CAST(0 AS BIGINT UNSIGNED)) AS u,
    nullif(CAST(5 AS BIGINT UNSIGNED), CAST(0 AS BIGINT UNSIGNED)) AS v) AS t"""


@pytest.mark.parametrize(
    ("expression", "kind", "value"),
    [
        ("ifnull(nullif(price, price), x / 3)", pa.float64(), 0.1 / 3),
        ("least(price, x * 1e-20)", pa.float64(), 0.1 * 1e-20),
        ("coalesce(price, x) / 3", pa.float64(), 19.25 / 3),
        ("CASE WHEN n < 0 THEN price ELSE x END * 3 + 1", pa.float64(), 0.1 * 3 + 1),
        ("avg(greatest(price, x)) / 7", pa.float64(), 19.25 / 7),
        # Fewer places for large types, or integers for unsigned results, would make these 0.
        ("one / 3000000", pa.decimal128(38, 17), Decimal("0.00000033333333333")),
        ("sum(coalesce(u, 0)) / sum(coalesce(v, 0))", pa.decimal128(38, 17), Decimal("0.6")),
        ("sum(u - v) / 3", pa.decimal128(38, 17), Decimal("-0.66666666666666667")),
    ],
)
def test_types_of_results(shared: lineate.Store, expression: str, kind: pa.DataType, value: object) -> None:
    found = shared.sql(f"SELECT {expression} FROM {ROW}").to_arrow()
    assert (found.schema.types, found[0].to_pylist()) == ([kind], [value])


def test_labels_have_the_types_of_their_query(server: Server) -> None:
    values = "CASE WHEN n = 0 THEN 1 ELSE 0.5 END AS half, least(price, x * 1e-20) AS tiny"
    labels = f"SELECT 1 AS id, now() AS event_timestamp, {values} FROM {ROW}"
    found = server.client.json("sql", f"SELECT half, tiny FROM training_set(({labels}), 'plain')")
    assert found == {"half": 0.5, "tiny": 0.1 * 1e-20}
    labels = "SELECT 1 AS id, now() AS event_timestamp, 1 AS label UNION ALL SELECT 2, now(), 0.5"
    assert server.client.json("sql", f"SELECT sum(label) AS n FROM training_set(({labels}), 'plain')") == {"n": 1.5}
