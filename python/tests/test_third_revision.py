"""Revision 3 corrects two forms of subquery. Definitions of revision 2 keep their values."""

import json
import subprocess
import urllib.request
from collections.abc import Iterator
from decimal import Decimal
from pathlib import Path

import lineate
import pytest
from program import ROOT, Server, serving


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


def test_a_plan_shows_the_upgrade_of_the_level_7_store_and_changes_nothing(server: Server) -> None:
    changed = named(server.client.json("apply", "shop.yaml", "--plan"), "revision: 2 -> 8")
    assert {"view:sales", "view:profile", "view:recent", "view:worth"} <= changed
    assert server.client.json("show", "view:worth")["revision"] == 2


def test_a_subquery_that_revision_2_gets_wrong_comes_with_an_upgrade(server: Server) -> None:
    store = server.client
    query = "SELECT id, 1 AS n FROM t WHERE EXISTS (SELECT * FROM a, t AS b WHERE b.k = t.k + 1)"

    def file(features_of_a: str) -> str:
        views = [
            "{name: t, entity: customer, event_time: at, features: [{name: k, type: int64}]}",
            f"{{name: a, entity: customer, event_time: at, features: [{features_of_a}]}}",
            f"{{name: worth, entity: customer, sql: '{query}'}}",
        ]
        return f"project: shop\nviews: [{', '.join(views)}]"

    def keys() -> list[int]:
        store.json("refresh", "worth")
        return [
            json.loads(row)["id"]
            for row in store.run("sql", "SELECT id FROM worth", "--format", "json").stdout.splitlines()
        ]

    # With a second column `k`, the query has the form that the revision of the view gets wrong.
    confused = file("{name: k, type: int64}")
    assert is_shown_outdated(server, "view:worth") == [True, True]
    plan = store.json("apply", "-", "--upgrade", "--yes", stdin=confused)
    assert named(plan, "revision: 2 -> 8") == {"view:worth"} and not named(plan, "several columns named")
    for view, rows in [("t", [(1, 10), (2, 11)]), ("a", [(1, 12)])]:
        store.write(f"{view}.csv", "id,k,at\n" + "".join(f"{id},{k},2024-01-01T00:00:00Z\n" for id, k in rows))
        store.json("ingest", view, f"{view}.csv")
    assert keys() == [1]
    assert is_shown_outdated(server, "view:worth") == [False, False]


@pytest.mark.parametrize(
    ("ratio", "value"),
    [
        ("CAST(1 AS DECIMAL(38, 0)) / 3000000", "0.00000033333333333"),
        ("sum(coalesce(u, 0)) / sum(coalesce(v, 0))", "0.6"),
        ("sum(u - v) / 3", "-0.66666666666666667"),
    ],
)
def test_ratios_of_large_and_unsigned_types_keep_their_places(shared: lineate.Store, ratio: str, value: str) -> None:
    u, v = (f"nullif(CAST({n} AS BIGINT UNSIGNED), CAST(0 AS BIGINT UNSIGNED))" for n in (3, 5))
    found = shared.sql(f"SELECT {ratio} FROM (SELECT {u} AS u, {v} AS v) AS t").to_arrow()
    assert found[0].to_pylist() == [Decimal(value)]


def test_labels_have_the_types_of_their_query(server: Server) -> None:
    labels = (
        "SELECT 1 AS id, now() AS event_timestamp, CASE WHEN n = 0 THEN 1 ELSE 0.5 END AS half FROM (SELECT 4 AS n)"
    )
    assert server.client.json("sql", f"SELECT half FROM training_set(({labels}), 'plain@v1')") == {"half": 0.5}
    labels = "SELECT 1 AS id, now() AS event_timestamp, 1 AS label UNION ALL SELECT 2, now(), 0.5"
    assert server.client.json("sql", f"SELECT sum(label) AS n FROM training_set(({labels}), 'plain@v1')") == {"n": 1.5}
