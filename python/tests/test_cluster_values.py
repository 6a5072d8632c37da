"""Releases, fills, repairs, erasures, gates and monitors give the right answers on all nodes, through a follower."""

import datetime
import json
import os
import signal
from concurrent.futures import ThreadPoolExecutor

import lineate
import pyarrow as pa
import pytest
from program import Lineate, running_cluster
from test_derived_views import day, eventually
from test_held_rows import ENTITIES, TIME

pytestmark = pytest.mark.filterwarnings("ignore::lineate.DataWarning")
COLUMNS = pa.schema({"id": "int64", "ts": TIME, "known": TIME, "pid": "string", "m": "int64", "n": "int64"})
DEFINITIONS = """views:
- {name: limits, entity: card, event_time: ts, features: [{name: most, type: %s}]}
- {name: pay, entity: card, event_time: ts, created_time: known, identity: [pid],
   features: [{name: pid, type: string}, {name: m, type: int64}, {name: n, type: int64}],
   rules: [{name: small, check: n < %d, else: hold}]}
- {name: stats, entity: shop, events: pay, aggregates: [{name: took, sum: n, over: [36500d]}]}
- {name: sums, entity: card, sql: 'SELECT id, sum(n) AS total FROM pay__events GROUP BY id'}
- {name: twice, entity: card, sql: 'SELECT id, 2 * total AS total FROM sums'}
services:
- {name: s, features: [pay.n, pay.m, {view: stats, keys: {m: pay.m}}]}
- {name: limits, features: [limits.most]}
- {name: totals, features: [twice.total]}
"""
CARDS = [1, 2, 3]


def payments(*rows: tuple) -> pa.Table:
    """Each row has a card, a day, an id, a shop and an amount, but no created time."""
    named = [{"id": card, "ts": day(at), "pid": pid, "m": shop, "n": n} for card, at, pid, shop, n in rows]
    return pa.Table.from_pylist(named, COLUMNS)


class Cluster:
    def __init__(self, directory, started: dict):
        self.nodes = [Lineate(directory, ("--addr", address)) for address in started["addresses"]]
        self.processes = started["processes"]

    def leader(self) -> int:
        def leading():
            runs = [node.run("cluster", "status", "--format", "json") for node in self.nodes]
            return [number for number, run in enumerate(runs) if run.code == 0 and run.document()["log"]["leads"]]

        return eventually(leading, lambda found: len(found) == 1)[0]

    def follower(self) -> Lineate:
        return self.nodes[self.leader() - 1]

    def expect(self, service: str, column: str, values: list) -> None:
        for node in self.nodes:
            with connected(node) as store:
                assert store.get(service, {"id": CARDS}).to_arrow()[column].to_pylist() == values, node.target


def connected(node: Lineate) -> lineate.Store:
    return lineate.connect(node.target[1])


def gate_and_monitor(cluster: Cluster) -> None:
    """A model learns from a load that is withdrawn, and is served another definition."""
    follower, ids = cluster.follower(), list(range(100, 200))
    risk = """views: [{name: risk, entity: card, event_time: ts, ttl: %s, features: [{name: x, type: int64}]}]
services: [{name: risk, features: [risk.x]}]
"""
    with connected(follower) as store:
        store.apply(ENTITIES + risk % "36500d", quiet=True)
        rows = follower.write("risk.csv", "id,ts,x\n" + "".join(f"{one},{day(1).isoformat()},{one}\n" for one in ids))
        load = follower.json("ingest", "risk", rows)["load_id"]
        labels = [{"id": one, "event_timestamp": day(2), "bad": one % 2} for one in ids]
        store.training_set(labels, "risk", name="risky", mode="event")
        gate = "{test: risky@v1, label: bad, expect: [auc >= 0.7]}"
        store.apply(ENTITIES + f"monitors: [{{model: m@production, gate: {gate}}}]", quiet=True)
        versions = [store.register_model("m", datasets=["risky"]) for _ in range(2)]
        for version in versions:
            store.evaluate(version, "risky@v1", [one % 2 for one in ids], label="bad")
        store.promote(versions[0], "production")
        store.apply(ENTITIES + risk % "30000d", yes=True, quiet=True)
        log, features = store.log_predictions(versions[0]), store.get("risk", {"id": ids})
        log.add(features, [0.5] * len(ids))
        log.close()
        (result,) = store.check("model:m@production", at=features.as_of + datetime.timedelta(days=1)).results
        found = {one.column: one.state for one in result.findings}
        assert (found["risk__x"], found["(service risk@v2)"], found["(view risk)"]) == ("passed", "failed", "failed")
        assert not store.check("model:m@production")
        store.withdraw(f"load:l{load}", yes=True)
    forged = {"check": "model:m@production", "column": "", "checked_at": features.as_of.isoformat(), "state": "passed"}
    for node in cluster.nodes:
        assert "made from withdrawn" in node.refused("model", "promote", "m@v2", "production", kind="conflict")
        node.refused("push", "check_results", "--allow-absent", stdin=json.dumps(forged), kind="permission_denied")
        last = json.loads(node.run("check", "--last", "--format", "json").stdout)["checks"]
        assert [(one["state"], one["models"]) for one in last] == [("failed", ["m@v1"])]


def revoke_one_project(cluster: Cluster) -> None:
    follower = cluster.follower()
    admin = ("--token", follower.json("access", "grant", "admin", "--role", "operate")["token"])
    token = follower.json("access", "grant", "both", "--project", "main", *admin)["token"]
    follower.json("access", "grant", "both", "--project", "other", *admin)
    lookup = ("get", "risk", "--entity", "id=1", "--token", token)
    follower.json("access", "revoke", "both", "--only", "other", *admin)
    for node in cluster.nodes:
        node.json(*lookup)
    follower.json("access", "revoke", "both", "--only", "main", *admin)
    for node in cluster.nodes:
        node.refused(*lookup, kind="permission_denied")


@pytest.mark.long
def test_a_cluster_releases_fills_repairs_and_erases_through_a_follower(tmp_path):
    with running_cluster(tmp_path) as started:
        cluster = Cluster(tmp_path, started)
        follower = cluster.follower()
        with connected(follower) as store:
            store.apply(ENTITIES + DEFINITIONS % ("int32", 100), quiet=True)
            assert follower.json("cluster", "status")["level"] >= 7
            store.ingest("pay", payments((1, 1, "a", 77, 2000), (2, 1, "b", 88, 300), (3, 1, "c", 88, 5)))
            store.push("pay", payments((1, 1, "a", 77, 20)))
            store.apply(ENTITIES + DEFINITIONS % ("int32", 10_000), yes=True, quiet=True)

            # The leader dies at some point of the release, which is then repeated.
            leader = cluster.processes[cluster.leader()]
            with ThreadPoolExecutor() as threads:
                threads.submit(follower.run, "fill", "pay", "--from", "pay_held")
                follower.run("cluster", "status")
                os.kill(leader, signal.SIGKILL)
            eventually(lambda: follower.run("fill", "pay", "--from", "pay_held"), lambda run: run.code == 0)
            for node in cluster.nodes:
                eventually(lambda node=node: node.run("get", "s", "--entity", "id=1"), lambda run: run.code == 0)
            cluster.expect("s", "pay__n", [20, 300, 5])
            cluster.expect("s", "stats__took_36500d", [20, 305, 305])
            assert store.sql("SELECT n FROM pay__history").to_arrow().num_rows == 3

        follower = cluster.follower()
        with connected(follower) as store:
            store.push("limits", [{"id": card, "ts": day(1), "most": card} for card in CARDS])
            store.apply(ENTITIES + DEFINITIONS % ("int64", 10_000), yes=True, quiet=True, empty=True)
            store.push("limits@v1", {"id": 3, "ts": day(1), "most": 33})
            store.push("limits", {"id": 2, "ts": day(1), "most": 22})
            assert store.fill("limits") > 0 and store.fill("limits") == 0
            cluster.expect("limits", "limits__most", [1, 22, 33])

            store.push("pay", payments((2, 1, "b", 88, 30)))
            wrong = follower.write("wrong.csv", f"id,ts,known,pid,m,n\n3,{day(2).isoformat()},,d,88,9000\n")
            load = follower.json("ingest", "pay", wrong)["load_id"]
            now = store.get("s", {"id": 1}).as_of
            for view in ("sums", "twice"):
                store.refresh(view, at=now)
            cluster.expect("totals", "twice__total", [40, 60, 18_010])
            store.withdraw(f"load:l{load}", yes=True)
            cluster.expect("totals", "twice__total", [40, 60, 10])

            store.training_set([{"id": card, "event_timestamp": now} for card in CARDS], "s", name="d")
            follower.json("erase", "--entity", "shop=77", "--order", "request", "--yes")
            cluster.expect("s", "pay__n", [None, 30, 5])
        for node in cluster.nodes:
            left = node.run("sql", "SELECT id, pay__n, pay__m, stats__took_36500d FROM d__dataset ORDER BY id", "--csv")
            assert left.stdout.split()[1:] == ["1,,,", "2,30,88,35", "3,5,88,35"]
            node.verified()
        follower.json("cluster", "compare")
        gate_and_monitor(cluster)
        revoke_one_project(cluster)
