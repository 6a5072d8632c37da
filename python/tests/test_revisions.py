"""Definitions of an earlier release keep their values, wrong ones too, until they are upgraded."""

import json
import subprocess
import sys
import urllib.request

import lineate
import pytest
from program import DEADLINE_S, ROOT, Lineate, serving

WRAPPED, PRODUCT = -1_294_967_296, 3_000_000_000
FIRST = [WRAPPED, WRAPPED, WRAPPED, 10, [1, 3, 2]]
CORRECTED = [PRODUCT, PRODUCT, PRODUCT, 20, [3, 2, 1]]
AFFECTED = {"view:sales", "view:profile", "view:recent", "view:worth", "service:churn", "service:plain"}


@pytest.fixture
def server(tmp_path):
    subprocess.run(["tar", "-xf", ROOT / "crates/lineate/tests/fixtures/revision-1.tar.gz"], cwd=tmp_path, check=True)
    with serving(tmp_path) as started:
        yield started


def values(store, service):
    found = store.json("get", service, "--entity", "id=1", "--entity", "id=2", "--entity", "id=3")["entities"]
    wanted = [(0, "total"), (0, "recent__spent_36500d"), (0, "worth__cents")]
    wanted += [(1, "sales__cents"), (2, "recent__last_36500d")]
    return [found[entity]["features"][column]["value"] for entity, column in wanted]


def nodes(plan, is_wanted):
    return {f"{one['what']}:{one['name'].split('@')[0]}" for one in plan["changes"] if is_wanted(one)}


def is_warned(change):
    return any("--upgrade" in line for line in change["details"])


def certified(store, name):
    run = store.run("dataset", "certify", name, "--output", name, "--format", "json")
    report = json.loads(run.stdout)
    line = [sys.executable, store.directory / name / "leaks.py"]
    ended = subprocess.run(line, capture_output=True, text=True, timeout=DEADLINE_S, check=False)
    unchecked = [line.split(":")[0] for line in ended.stdout.splitlines() if "not recomputed" in line]
    assert ended.returncode == (2 if unchecked else 0), ended.stdout + ended.stderr
    assert (run.code, report["not_recomputed_columns"]) == (1 if unchecked else 0, unchecked)
    return report["corrected_columns"], unchecked


def test_an_unchanged_file_is_refused_and_the_affected_definitions_warn(server):
    store = server.client
    assert "view sales@v1 has revision 1" in store.refused("apply", "shop.yaml", "--yes", kind="conflict")
    store.json("refresh", "worth")
    assert values(store, "churn") == FIRST
    for node in AFFECTED:
        kind, name = node.split(":")
        with urllib.request.urlopen(f"http://{server.address}/node?name={kind}:shop/{name}") as page:
            shown = [store.run("show", node).stdout, page.read().decode()]
        assert ["apply --upgrade" in text for text in shown] == [True, True], node


def test_a_new_name_gets_the_latest_revision_and_warns_of_its_inputs(server):
    store = server.client
    service = '{name: new, features: ["sales.*"], on_demand: [{name: n, expression: sales__cents * sales__items}]}'
    store.json("apply", "-", stdin=f"project: shop\nservices: [{service}]")
    assert store.json("get", "new", "--entity", "id=1")["entities"][0]["features"]["n"]["value"] == PRODUCT
    assert "reads sales@v1 of revision 1" in store.json("show", "service:new")["revision_warning"]

    # An upgrade includes the views that a file only reads.
    store.json("apply", "-", "--upgrade", "--yes", stdin=f"project: shop\nservices: [{service}]")
    assert store.json("show", "service:new")["revision_warning"] is None


def test_an_upgrade_is_confirmed_and_leaves_earlier_versions_as_they_were(server):
    store = server.client
    refused = store.run("apply", "shop.yaml", "--upgrade", "--format", "json").error()["message"]
    assert "recent__last_36500d is computed by another revision" in refused
    plan = store.json("apply", "shop.yaml", "--upgrade", "--yes")
    assert nodes(plan, lambda change: change["kind"] == "changed") == AFFECTED | {"view:sales_held"}
    assert not nodes(plan, is_warned)
    store.json("refresh", "worth", "--at", "2024-01-01T01:00:00Z")
    assert (values(store, "churn@v1"), values(store, "churn")) == (FIRST, CORRECTED)
    assert store.json("dataset", "verify", "early")["verified"]
    for flags in ([], ["--upgrade"]):
        assert not store.json("apply", "shop.yaml", *flags)["applied"]
    store.json("dataset", "create", "late", "--spine", "labels.csv", "--service", "churn", "--mode", "event")
    assert certified(store, "early") == ([], [])
    assert certified(store, "late") == (["recent__spent_36500d", "total"],) * 2


def test_a_removed_feature_that_is_put_back_has_its_rows_again(server):
    store = server.client
    view = "project: shop\nviews: [{name: sales, entity: customer, event_time: at, created_time: known, "
    store.json("apply", "shop.yaml", "--upgrade", "--yes")
    store.json("apply", "-", "--yes", stdin=view + "identity: [sale], features: [{name: sale, type: int64}]}]")
    store.json("apply", "shop.yaml", "--yes")
    store.json("refresh", "worth")
    assert values(store, "churn") == CORRECTED


def test_an_undone_rename_keeps_all_rows_and_an_undone_addition_asks(shared):
    def apply(features, rule="", **options):
        rules = f"{{name: small, check: {rule}, else: hold}}" if rule else ""
        text = f"""
project: main
entities: [{{name: thing, keys: [{{name: id, type: int64}}]}}]
views: [{{name: undo, entity: thing, event_time: at, features: [{features}], rules: [{rules}]}}]
services: [{{name: undo, features: [undo.*]}}]
"""
        return shared.apply(text, quiet=True, **options)

    first = "{name: a, type: int64}"
    apply(first)
    apply("{name: b, was: a, type: int64}", "b < 10")
    with pytest.warns(UserWarning, match="small"):
        shared.push("undo", [{"id": id, "at": "2024-01-01T00:00:00Z", "b": 7 * id} for id in (1, 2)])
    apply(first, yes=True)
    Lineate(ROOT, ("--addr", shared.address)).json("fill", "undo", "--from", "undo_held")
    assert shared.get("undo", {"id": [1, 2]}).to_arrow()["undo__a"].to_pylist() == [7, 14]
    apply(first + ", {name: c, type: int64}")
    with pytest.raises(lineate.LineateError, match="undo__c is gone"):
        apply(first)
    assert "let services read `undo@v3`" in str(apply(first, yes=True))


def test_apply_warns_about_integer_division_and_the_history_of_events(server):
    text = """
project: shop
views:
  - {name: a, entity: customer, sql: "SELECT id, sum(cents) AS cents FROM sales__history GROUP BY id"}
  - {name: b, entity: customer, sql: "SELECT id, sum(cents) / count(*) AS cents FROM sales__events GROUP BY id"}
  - {name: c, entity: customer, events: sales, aggregates: [{name: n, sum: cents / items, over: [1d]}]}
  - {name: d, entity: customer, event_time: at, features: [], rules: [{name: r, check: id / 2 > 0, else: warn}]}
  - {name: f, entity: customer, sql: "SELECT id, sum(score) AS score FROM profile__history GROUP BY id"}
  - {name: g, entity: customer, sql: "SELECT id, max(score) AS score FROM profile__history GROUP BY id"}
services: [{name: e, features: [c.n_1d], on_demand: [{name: half, expression: c__n_1d / 2}]}]
"""
    plan = server.client.json("apply", "-", "--plan", stdin=text)

    def warned(word):
        return nodes(plan, lambda one: any(line.startswith("warning") and word in line for line in one["details"]))

    assert warned("has each event once") == {"view:a"}
    assert warned("takes a row twice") == {"view:f"}
    assert warned("CAST") == {"view:b", "view:c", "view:d", "service:e"}
