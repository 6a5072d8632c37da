"""A view equals the table that the reader in Python reads for it, and earlier labels keep their values."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from source_oracle import Shape, System, follow_random_changes
from warehouse_systems import IcebergTable, SqlTable, local_catalog

pytestmark = pytest.mark.filterwarnings("ignore::lineate.DataWarning")

ONE_OF_EACH = [("mirror", "states"), ("cursor", "events"), ("iceberg", "events")]
OTHER_SHAPES = [("mirror", "events"), ("cursor", "states"), ("iceberg", "states")]


@pytest.fixture
def system(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[System]:
    if request.param == "iceberg":
        with local_catalog(tmp_path / "lake", "other") as (catalog, connection):
            yield IcebergTable(catalog, connection)
    else:
        source = {"cursor": "updated_at", "settle": "1s", "compare": "1d"} if request.param == "cursor" else {}
        yield SqlTable(f"sqlite:///{tmp_path}/warehouse.db", "main", **source)


@pytest.mark.parametrize(
    ("system", "shape"),
    [pytest.param(*case, marks=[] if case[0] == "mirror" else pytest.mark.long) for case in ONE_OF_EACH],
    indirect=["system"],
)
def test_a_view_equals_its_table_after_each_kind_of_change(system: System, shape: Shape, tmp_path: Path) -> None:
    follow_random_changes(system, shape, tmp_path, seed=0, steps=1, changes_per_step=9)


@pytest.mark.long
@pytest.mark.parametrize("seed", [1, 2])
@pytest.mark.parametrize(("system", "shape"), ONE_OF_EACH + OTHER_SHAPES, indirect=["system"])
def test_a_view_equals_its_table_after_many_changes(system: System, shape: Shape, tmp_path: Path, seed: int) -> None:
    follow_random_changes(system, shape, tmp_path, seed, steps=9, changes_per_step=seed)
