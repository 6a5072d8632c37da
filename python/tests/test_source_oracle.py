"""A view equals the table that it follows, whatever happens to that table. The other system is the oracle."""

from pathlib import Path

import lineate
import pytest
from source_oracle import Shape, System, follow_random_changes
from source_oracle_systems import DeltaTable, MirroredFolder, PostgresqlTable
from source_servers import postgresql  # noqa: F401

pytestmark = pytest.mark.filterwarnings("ignore::lineate.DataWarning")

ONE_OF_EACH = [
    ("snapshots", "states"),
    ("delta", "events"),
    ("mirrored_delta", "states"),
    ("folder", "events"),
]
OTHER_SHAPES = [
    ("snapshots", "events"),
    ("cursor", "events"),
    ("cursor", "states"),
    ("cursor_with_created_time", "events"),
    ("delta", "states"),
    ("mirrored_delta", "events"),
    ("folder", "states"),
]


@pytest.fixture
def system(request: pytest.FixtureRequest, tmp_path: Path) -> System:
    lake = tmp_path / "lake"
    if request.param == "folder":
        return MirroredFolder(lake)
    if request.param == "delta":
        return DeltaTable(lake)
    if request.param == "mirrored_delta":
        return DeltaTable(lake, changes="mirror")
    uri = request.getfixturevalue("postgresql").database()
    if request.param == "snapshots":
        return PostgresqlTable(uri)
    if request.param == "cursor":
        return PostgresqlTable(uri, cursor="updated_at", settle="1s", every="1s", compare="1s")
    # With rarer comparisons, the cursor is the first to see most changes.
    table = PostgresqlTable(uri, cursor="updated_at", settle="1s", every="1s", compare="4s")
    table.created_time = "created_at"
    return table


@pytest.mark.parametrize(("system", "shape"), ONE_OF_EACH, indirect=["system"])
def test_a_view_equals_its_table_after_each_kind_of_change(system: System, shape: Shape, tmp_path: Path) -> None:
    follow_random_changes(system, shape, tmp_path, seed=0, steps=3, changes_per_step=3)


@pytest.mark.long
@pytest.mark.parametrize("seed", [1, 2])
@pytest.mark.parametrize(("system", "shape"), ONE_OF_EACH + OTHER_SHAPES, indirect=["system"])
def test_a_view_equals_its_table_after_many_changes(system: System, shape: Shape, tmp_path: Path, seed: int) -> None:
    follow_random_changes(system, shape, tmp_path, seed, steps=18, changes_per_step=seed)


@pytest.mark.long
@pytest.mark.parametrize(
    ("fault", "failure"),
    [("no deletions", "lookups: "), ("no replay", r"'added_\d+': None")],
)
def test_the_oracle_notices_a_fault(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, fault: str, failure: str) -> None:
    table = DeltaTable(tmp_path / "lake")
    if fault == "no deletions":
        table.source["changes"] = "append"
    else:
        monkeypatch.setattr(lineate.Store, "replay_source", lambda *_, **__: None)
    with pytest.raises(AssertionError, match=failure):
        follow_random_changes(table, "events", tmp_path, seed=1, steps=9)
