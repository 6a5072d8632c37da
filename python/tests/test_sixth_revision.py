"""Definitions of revision 5, in a store of release 0.13, keep their values until they are upgraded."""

import subprocess
from datetime import UTC, datetime
from pathlib import Path

import lineate
import pytest
from program import ROOT, serving
from test_third_revision import is_shown_outdated, named

# For each correction, a feature that shows it, with its values in revisions 5 and 6.
CORRECTED = {
    "by_customer__spent_all": (70, 100),
    "by_store__pages_all": (5, 0),
    "profile__tier": (1, 2),
    "is_high": (None, True),
}
VIEWS = {"view:payments", "view:visits", "view:by_customer", "view:by_store", "view:profile"}
AFFECTED = VIEWS | {"service:churn", "service:plain"}
KEYS = {"id": 1, "store_id": 7}


@pytest.mark.filterwarnings("ignore::lineate.DataWarning")
def test_the_fifth_revision_keeps_its_values_until_it_is_upgraded(tmp_path: Path) -> None:
    subprocess.run(["tar", "-xf", ROOT / "crates/lineate/tests/fixtures/revision-5.tar.gz"], cwd=tmp_path, check=True)
    fifth, sixth = map(list, zip(*CORRECTED.values(), strict=True))
    with serving(tmp_path) as server, lineate.connect(server.address) as store:

        def answers(service: str) -> list:
            """The first feature is for a label before the correction was pushed. The others are live."""
            label = KEYS | {"event_timestamp": datetime(2024, 1, 2, tzinfo=UTC)}
            (trained,) = store.training_set([label], service).to_arrow().to_pylist()
            live = store.get(service, KEYS)[0]
            first, *others = CORRECTED
            return [trained[first], *(live[name] for name in others)]

        assert answers("churn@v1") == fifth
        for node in AFFECTED:
            assert is_shown_outdated(server, node) == [True, True], node
        assert "--upgrade" in server.client.refused("apply", "shop.yaml", "--yes", kind="conflict")

        plan = server.client.json("apply", "shop.yaml", "--upgrade", "--yes")
        assert named(plan, "revision: 5 -> 8") == AFFECTED and not named(plan, "--upgrade")
        assert answers("churn") == sixth
        assert answers("churn@v1") == fifth
        assert server.client.json("dataset", "verify", "early")["verified"]


def test_a_derived_view_of_an_earlier_revision_starts_empty_when_it_is_upgraded(tmp_path: Path) -> None:
    # This store has a derived view.
    subprocess.run(["tar", "-xf", ROOT / "crates/lineate/tests/fixtures/revision-3.tar.gz"], cwd=tmp_path, check=True)
    definitions = """project: shop
views:
  - {name: wallet, entity: customer, event_time: at, features: [{name: coins, type: int64}]}
  - {name: worth, entity: customer, ttl: 30d, sql: 'SELECT id, coins FROM wallet'}
"""
    with serving(tmp_path) as server:
        plan = server.client.json("apply", "-", "--upgrade", "--yes", stdin=definitions)
    assert "view:worth" in named(plan, "revision: 3 -> 8")
    assert named(plan, "starts empty: `lineate refresh worth`") == {"view:worth"}


def test_one_upgrade_moves_a_derived_view_to_its_corrected_input(tmp_path: Path) -> None:
    subprocess.run(["tar", "-xf", ROOT / "crates/lineate/tests/fixtures/revision-5.tar.gz"], cwd=tmp_path, check=True)
    derived = "{name: tiers, entity: customer, sql: 'SELECT id, tier FROM profile'}"
    definitions = tmp_path / "shop.yaml"
    definitions.write_text(definitions.read_text().replace("services:", f"  - {derived}\nservices:"))
    with serving(tmp_path) as server:
        server.client.json("apply", "-", stdin=f"project: shop\nviews: [{derived}]")
        plan = server.client.json("apply", "shop.yaml", "--upgrade", "--yes")
        assert named(plan, "inputs: profile@v1 -> profile@v2") == {"view:tiers"}
        assert not server.client.json("apply", "shop.yaml", "--upgrade", "--yes")["applied"]
