"""Revision 3 corrects large quotients, some types and two subqueries. Definitions of revision 2 keep their values."""

import json
import subprocess
import sys
import urllib.request
from collections.abc import Iterator
from decimal import Decimal
from pathlib import Path

import adbc_driver_flightsql.dbapi as flight_sql
import duckdb
import lineate
import polars
import pyarrow as pa
import pytest
from program import DEADLINE_S, ROOT, Lineate, Server, serving

WEI = 10**30
WALLETS = """
project: shop
views:
  - name: wallet
    entity: customer
    event_time: at
    identity: []
    features:
      - {name: wei, type: "decimal(38,0)"}
      - {name: price, type: "decimal(12,2)"}
      - {name: sent, type: uint64}
      - {name: got, type: uint64}
"""
# The stored `recent`, `worth`, `churn` and `plain` have revision 2, and so have their new versions.
SECOND = (
    WALLETS
    + """
  - name: recent
    entity: customer
    events: wallet
    aggregates: [{name: net, last_k: sent - got, k: 1, over: [36500d]}]
  - {name: worth, entity: customer, sql: "SELECT id, sent - got AS net FROM wallet"}
services:
  - name: churn
    features: ["wallet.*", "recent.*", "worth.*"]
    on_demand:
      - {name: third, expression: wallet__wei / 3}
      - {name: net, expression: wallet__sent - wallet__got}
      - {name: paid, expression: "ifnull(wallet__price, 0)"}
  - name: plain
    features: ["wallet.*"]
    on_demand:
      - {name: third, expression: wallet__price / 3}
      - {name: owes, expression: "coalesce(wallet__price, 0) > 5 AND wallet__sent - wallet__got < 0"}
"""
)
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
    return [features[name]["value"] for name in ("third", "net", "recent__net_36500d", "worth__net")]


def test_the_level_7_store_needs_no_upgrade(server: Server) -> None:
    assert not named(server.client.json("apply", "shop.yaml", "--upgrade"), "revision")
    assert server.client.json("show", "view:worth")["revision"] == 2


def test_the_second_revision_keeps_its_values_until_it_is_upgraded(server: Server) -> None:
    store = server.client
    assert named(store.json("apply", "-", "--yes", stdin=SECOND), "--upgrade") == AFFECTED
    store.write("wallet.csv", f"id,at,wei,price,sent,got\n1,2024-01-01T00:00:00Z,{WEI},19.25,3,5\n")
    store.json("ingest", "wallet", "wallet.csv")
    store.json("refresh", "worth", "--at", "2024-01-01T01:00:00Z")
    assert looked_up(store, "churn") == [None, "-2", ["-2"], "-2"]
    assert [store.json("show", node)["revision"] for node in ("view:wallet", "service:churn")] == [3, 2]
    for node in [*AFFECTED, "view:sales", "service:plain"]:
        assert is_shown_outdated(server, node) == [node in AFFECTED] * 2, node
    store.json("dataset", "create", "second", "--spine", "labels.csv", "--service", "churn", "--mode", "event")
    assert not store.json("apply", "-", stdin=SECOND)["applied"]

    refused = store.run("apply", "-", "--upgrade", "--format", "json", stdin=SECOND).error()["message"]
    assert "third is computed by another revision" in refused
    plan = store.json("apply", "-", "--upgrade", "--yes", stdin=SECOND)
    assert named(plan, "revision: 2 -> 3") == AFFECTED and not named(plan, "--upgrade")
    store.json("refresh", "worth", "--at", "2024-01-01T01:00:00Z")
    assert looked_up(store, "churn") == [f"{WEI // 3}.333333", -2, [-2], -2]
    assert looked_up(store, "churn@v2") == [None, "-2", ["-2"], "-2"]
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


ROW = f"""(SELECT CAST('{WEI}' AS DECIMAL(38, 0)) AS wei, CAST(1 AS DECIMAL(38, 0)) AS one, 4 AS n, 0.1 AS x,
    CAST('19.25' AS DECIMAL(12, 2)) AS price, nullif(CAST(3 AS BIGINT UNSIGNED), CAST(0 AS BIGINT UNSIGNED)) AS u,
    nullif(CAST(5 AS BIGINT UNSIGNED), CAST(0 AS BIGINT UNSIGNED)) AS v) AS t"""
THIRD = Decimal(f"{WEI // 3}.333333")


@pytest.mark.parametrize(
    ("expression", "kind", "value"),
    [
        ("wei / 3", pa.decimal128(38, 6), THIRD),
        ("avg(wei)", pa.decimal128(38, 6), WEI),
        ("avg(wei) OVER ()", pa.decimal128(38, 6), WEI),
        ("avg(DISTINCT wei) / 3", pa.decimal128(38, 6), THIRD),
        ("sum(wei) / count(*)", pa.decimal128(38, 6), WEI),
        ("avg(wei) + avg(price)", pa.decimal128(38, 6), Decimal(f"{WEI + 19}.25")),
        ("coalesce(wei / nullif(n - 1, 0), 0.0)", pa.decimal128(38, 6), THIRD),
        ("round(wei / 3, 2)", pa.decimal128(38, 2), Decimal(f"{WEI // 3}.33")),
        ("wei / 1000000000000000000", pa.decimal128(38, 17), 10**12),
        ("one / 3 * 3000000000", pa.decimal128(38, 6), 10**9),
        ("CAST(one / 3000000 AS DECIMAL(38, 17))", pa.decimal128(38, 17), Decimal("0.00000033333333333")),
        ("price / 3", pa.decimal128(38, 17), Decimal("6.41666666666666667")),
        ("sum(price * n) / sum(n - 1)", pa.decimal128(38, 17), Decimal("25.66666666666666667")),
        ("avg(price * n)", pa.decimal128(38, 17), 77),
        ("sum(price * n) - avg(price)", pa.decimal128(38, 17), Decimal("57.75")),
        ("u - v", pa.int64(), -2),
        ("(u - v) * 2 + 1", pa.int64(), -3),
        ("(u - v) / 4", pa.decimal128(25, 4), Decimal("-0.5")),
        ("ifnull(u - v, 0) / 3", pa.decimal128(38, 17), Decimal("-0.66666666666666667")),
        ("ifnull(u, 0) / v", pa.decimal128(38, 17), Decimal("0.6")),
        ("ifnull(one / 3, 0) * 3000000000", pa.decimal128(38, 6), 10**9),
        ("ifnull(price * n, 0) / 3", pa.decimal128(38, 17), Decimal("25.66666666666666667")),
        ("sum(u - v)", pa.int64(), -2),
        ("abs(u - v)", pa.int64(), 2),
        ("greatest(u - v, 0)", pa.int64(), 0),
        ("CASE WHEN v > u THEN v - u ELSE 0 END", pa.int64(), 2),
        ("coalesce(u, 0) - ifnull(v, 0)", pa.int64(), -2),
        ("coalesce(u - v, 0.5)", pa.float64(), -2),
        *((f"{name}(u, 0)", pa.uint64(), 3) for name in ("ifnull", "nvl", "coalesce", "greatest", "nullif")),
        ("CASE WHEN n > 0 THEN u ELSE 0 END", pa.uint64(), 3),
        *(
            (f"{name}(price, {zero})", pa.decimal128(12, 2), Decimal("19.25"))
            for name in ("ifnull", "nvl", "coalesce", "greatest", "nullif")
            for zero in ("0", "0.0")
        ),
        ("CASE WHEN n < 0 THEN 0 ELSE price END", pa.decimal128(12, 2), Decimal("19.25")),
        ("ifnull(nullif(price, price), x / 3)", pa.float64(), 0.1 / 3),
        ("least(price, x * 1e-20)", pa.float64(), 0.1 * 1e-20),
    ],
)
def test_types_of_results(shared: lineate.Store, expression: str, kind: pa.DataType, value: object) -> None:
    found = shared.sql(f"SELECT {expression} FROM {ROW}").to_arrow()
    assert (found.schema.types, found[0].to_pylist()) == ([kind], [value])


def test_columns_keep_their_names(shared: lineate.Store) -> None:
    found = shared.sql(f"SELECT u - v, wei / 3 + 1, coalesce(u - v, 0) FROM {ROW}").to_arrow()
    assert found.column_names == ["t.u - t.v", "t.wei / Int64(3) + Int64(1)", "coalesce(t.u - t.v,Int64(0))"]


@pytest.mark.parametrize("key", ["u - v", "wei / 3", "coalesce(u, 0)"])
def test_a_narrowed_value_can_be_the_key_of_groups(shared: lineate.Store, key: str) -> None:
    found = shared.sql(f"SELECT {key} AS k, ({key}) * 2 AS twice FROM {ROW} GROUP BY {key} HAVING {key} <> 0")
    (row,) = found.to_arrow().to_pylist()
    assert float(row["twice"]) == 2 * float(row["k"]) != 0


def test_labels_have_the_types_of_their_query(server: Server) -> None:
    values = "CASE WHEN n = 0 THEN 1 ELSE 0.5 END AS half, coalesce(u, 0) AS views, wei / 3 AS third"
    labels = f"SELECT 1 AS id, now() AS event_timestamp, {values} FROM {ROW}"
    found = server.client.json("sql", f"SELECT half, views, third FROM training_set(({labels}), 'plain')")
    assert found == {"half": 0.5, "views": 3, "third": str(THIRD)}
    labels = "SELECT 1 AS id, now() AS event_timestamp, 1 AS label UNION ALL SELECT 2, now(), 0.5"
    assert server.client.json("sql", f"SELECT sum(label) AS n FROM training_set(({labels}), 'plain')") == {"n": 1.5}


def test_clients_read_large_quotients(server: Server) -> None:
    query = f"SELECT avg(wei) / 3 AS third FROM {ROW}"
    with flight_sql.connect(f"grpc://{server.address}", autocommit=True) as connection, connection.cursor() as cursor:
        cursor.execute(query)
        table = cursor.fetch_arrow_table()
    assert polars.from_arrow(table)["third"].to_list() == table.to_pandas()["third"].tolist() == [THIRD]
    assert duckdb.from_arrow(table).fetchall() == [(THIRD,)]
    printed = server.client.json("sql", query.replace(" FROM", ", sum(u - v) AS net FROM"))
    assert printed == {"third": str(THIRD), "net": -2}
