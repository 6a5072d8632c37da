"""Fills are the only writes that a mirrored view takes from its users."""

from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from deltalake import write_deltalake
from followed import Followed, store_with

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore::lineate.DataWarning")]


@dataclass
class Mirror:
    lake: Path
    view: Followed

    def overwrite(self, values: dict[int, int]) -> None:
        write_tables(self.lake, values)
        self.view.wait()


def write_tables(lake: Path, values: dict[int, int]) -> None:
    rows = pa.Table.from_pylist([{"id": key, "at": "2024-01-01T00:00:00Z", "n": n} for key, n in values.items()])
    write_deltalake(lake / "table", rows, mode="overwrite")
    pq.write_table(rows, lake / "rows.parquet")


@pytest.fixture(params=[{"files": "*.parquet"}, {"delta": "table"}], ids=["files", "delta"])
def mirror(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Mirror]:
    lake = tmp_path / "lake"
    write_tables(lake, {1: 10})
    source = {"connection": "lake", "changes": "mirror", **request.param}
    rules = [{"name": "small", "check": "n < 100", "else": "hold"}]
    with store_with(tmp_path / "store", {"name": "lake", "url": lake.as_uri()}) as store:
        view = Followed(store, "v", source, {"n": "int64"}, created_time="known_at", rules=rules)
        view.wait()
        yield Mirror(lake, view)


def test_released_rows_only_stay_if_the_table_still_has_them(mirror: Mirror) -> None:
    view = mirror.view
    mirror.overwrite({1: 100, 2: 200, 3: 300})
    mirror.overwrite({1: 10, 3: 300})
    view.view["rules"][0]["check"] = "n < 1000"
    view.define({"n": "int64"})
    view.wait()
    view.store.fill("v", from_view="v_held")
    assert view.values("n", [1, 2, 3]) == [10, None, 300]
    written = view.history("id")
    mirror.overwrite({1: 10, 3: 300})
    assert view.history("id") == written


@pytest.mark.parametrize(("remedy", "history"), [("fill", [(10.0,), (11.0,)]), ("accept", [(11.0,)])])
def test_an_empty_version_is_not_compared(mirror: Mirror, remedy: str, history: list[tuple[float]]) -> None:
    view = mirror.view
    mirror.overwrite({1: 11})
    view.define({"n": "float64"})
    assert 'store.fill("v")' in view.error("retrying")
    if remedy == "fill":
        view.store.fill("v")
    else:
        view.accept_gap()
        assert view.history("n") == history
        view.store.replay_source("v", yes=True)
        # The replay copies that row to when it was first known.
        history = history * 2
    assert view.history("n") == history


def test_a_mirror_goes_on_in_a_version_that_apply_has_filled(mirror: Mirror) -> None:
    mirror.overwrite({1: 11})
    mirror.view.define({"n": "float64"}, empty=False)
    mirror.overwrite({1: 12})
    assert mirror.view.history("n") == [(10.0,), (11.0,), (12.0,)]


def test_apply_suggests_no_fill_that_a_mirror_refuses(mirror: Mirror) -> None:
    definitions = """
        project: shop
        entities: [{name: thing, keys: [{name: id, type: int64}]}]
        views:
          - {name: MODE, entity: thing, event_time: at, features: [{name: n, type: int64}],
             source: {connection: lake, delta: table, changes: MODE}}
    """
    assert "a new name" in str(mirror.view.store.apply(definitions.replace("MODE", "append"), quiet=True))
    assert "a new name" not in str(mirror.view.store.apply(definitions.replace("MODE", "mirror"), quiet=True))


def test_apply_says_how_a_changed_type_keeps_the_past(mirror: Mirror, caplog: pytest.LogCaptureFixture) -> None:
    view = mirror.view
    mirror.overwrite({1: 11})
    with view.paused():
        view.define({"n": "float64"})
        view.store.fill("v")
    mirror.overwrite({1: 11})
    assert view.history("n") == [(10.0,), (11.0,)]
    assert "to keep the past" in caplog.text
