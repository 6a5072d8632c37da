"""`show --format yaml` gives back what was applied, and applying that changes nothing."""

import json
import os

import lineate
import pytest
import yaml
from lineate.definitions import definitions_document
from program import Lineate, binary
from random_definitions import Document, RandomProject

SEED = int(os.environ.get("LINEATE_SEED", "32"))
SMALL = """
project: shop
entities: [{name: customer, keys: [{name: id, type: int64}]}]
views:
  - {name: sales, entity: customer, event_time: at, owner: ada, tags: {a: b}, features: [{name: amount, type: int64}]}
services: [{name: old, features: [sales.*]}]
"""


def apply(place: Lineate, file: str | Document) -> dict:
    return place.json("apply", "-", "--yes", stdin=file if isinstance(file, str) else json.dumps(file))


def export(place: Lineate, *node: str) -> str:
    run = place.run("show", *node, "--format", "yaml")
    assert run.code == 0, run
    return run.stdout


def assert_changes_nothing(place: Lineate, file: str) -> None:
    plan = apply(place, file)
    assert [change for change in plan["changes"] if change["kind"] != "unchanged"] == [], file
    assert not plan["applied"], file


@pytest.mark.parametrize("seed", range(SEED, SEED + 3))
def test_the_export_of_random_definitions_changes_nothing(place, monkeypatch, seed):
    project = RandomProject(seed)
    apply(place, project.file)
    exported = export(place)
    assert_changes_nothing(place, exported)

    # A file that omits `past` would change nothing either, so the settings are compared, as another parser reads them.
    views = {view["name"]: view for view in yaml.safe_load(exported)["views"]}
    assert views.keys() == {view["name"] for view in project.file["views"]}
    for stated in project.file["views"]:
        found = views[stated["name"]]
        assert found.keys() == stated.keys()
        texts = ("owner", "description", "tags", "sql", "past", "identity")
        assert [found.get(name) for name in texts] == [stated.get(name) for name in texts]

    apply(place, project.later_file())
    exported = export(place, "project:shop")
    assert "inputs: [sales0@v1]" in exported and "events: sales0@v1" in exported
    assert_changes_nothing(place, exported)
    assert_changes_nothing(place, export(place, project.random.choice(["view:sales0", "service:model0"])))

    monkeypatch.setenv("LINEATE_BIN", str(binary()))
    with lineate.open(place.directory / "store") as store:
        # A dictionary cannot hold two aggregates with one name.
        objects = [store.view(name) for name, view in views.items() if "'twice'" not in str(view)]
    # A server would ask for the connections of the sources.
    assert_changes_nothing(place, json.dumps(definitions_document(objects, "shop")))


def test_an_export_lacks_erased_texts_and_retired_services(place):
    apply(place, SMALL)
    place.json("erase", "view:sales", "--what", "owner", "--yes")
    place.json("retire", "service:old", "--yes")
    exported = export(place)
    assert not any(word in exported for word in ("ada", "erased", "services")), exported
    assert_changes_nothing(place, exported)


def test_aggregates_stay_as_they_are_after_a_change_of_their_events(place):
    sales = {"name": "sales", "entity": "customer", "event_time": "at", "identity": "row"}
    sales["features"] = [{"name": "amount", "type": "int64"}]
    spent = {"name": "spent", "sum": "amount", "over": ["30d"], "step": "1d"}
    stats = {"name": "stats", "entity": "customer", "events": "sales", "aggregates": [spent]}
    apply(place, {"project": "shop", "entities": yaml.safe_load(SMALL)["entities"], "views": [sales, stats]})
    for change in ({"files": {"time_zone": "Europe/Berlin"}}, {"retention": "7d"}):
        apply(place, {"project": "shop", "views": [sales | change]})
        assert_changes_nothing(place, export(place))


def test_a_gate_keeps_an_erased_approver_until_its_approvers_change(place):
    gate = {"test": "holdout@v1", "label": "bad", "expect": ["auc >= 0.7"], "approvers": ["ada", "zoe"]}
    apply(place, SMALL)
    apply(place, {"project": "shop", "monitors": [{"model": "churn@production", "gate": gate}]})
    place.json("erase", "agent:zoe", "--what", "principal", "--yes")
    exported = export(place)
    assert "(erased)" in exported and "zoe" not in exported, exported
    assert_changes_nothing(place, exported)
    assert "cannot be an approver" in place.refused("apply", "-", stdin=exported.replace("ada", "bob"))


def test_inputs_must_be_versions_that_the_query_reads(place):
    apply(place, SMALL)
    view = {"name": "doubled", "entity": "customer", "sql": "SELECT id, 2 * amount AS twice FROM sales"}
    for pinned, why in [("sales", "is no version"), ("sales@v2", "does not read"), ("other@v1", "does not read")]:
        file = json.dumps({"project": "shop", "views": [view | {"inputs": [pinned]}]})
        assert why in place.refused("apply", "-", stdin=file)


def test_only_definitions_of_projects_that_exist_are_exported(place):
    apply(place, SMALL)
    for node, code, why in [("project:shops", 1, "did you mean `shop`"), ("load:l1", 2, "as text or json")]:
        run = place.run("show", node, "--format", "yaml")
        assert (run.code, run.stdout) == (code, "") and why in run.stderr, run


def test_the_message_of_a_view_has_the_settings_from_which_0_19_builds_a_definition(place, monkeypatch):
    sales = {
        "name": "sales",
        "entity": "customer",
        "event_time": "at",
        "created_time": "known_at",
        "features": [{"name": "receipt", "type": "int64"}],
        "identity": ["receipt"],
        "unique_ids": True,
        "past": "keep",
        "retention": "2d",
        "accept": [{"kind": "later_time", "why": "it is planned"}],
    }
    refresh = {"every": "1d", "since": "2024-01-01", "until": "2024-01-02"}
    sql = "SELECT id, count(*) AS sales FROM sales GROUP BY id"
    counts = {"name": "counts", "entity": "customer", "sql": sql, "refresh": refresh}
    apply(place, {"project": "shop", "entities": yaml.safe_load(SMALL)["entities"], "views": [sales, counts]})

    monkeypatch.setenv("LINEATE_BIN", str(binary()))
    with lineate.open(place.directory / "store") as store:
        stored, derived = (store._describe("view", name).view for name in ("sales", "counts"))
    day_us = 86_400_000_000
    assert (stored.unique_ids, stored.past, stored.retention_us) == (True, "keep", 2 * day_us)
    assert [(one.kind, one.why) for one in stored.accept] == [("later_time", "it is planned")]
    assert (derived.refresh_every_us, derived.refresh_until_us - derived.refresh_since_us) == (day_us, day_us)
