"""`fresh` fails for a mirror whose job has died, and passes for one whose states are only quiet."""

import contextlib
import datetime
import os
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import lineate
import psycopg
import pyarrow as pa
import pytest
from deltalake import write_deltalake
from followed import Followed, store_with
from source_servers import Postgresql, postgresql  # noqa: F401
from test_sources import three_nodes

pytestmark = pytest.mark.filterwarnings("ignore::lineate.DataWarning")
HOUR, MONTH = datetime.timedelta(hours=1), datetime.timedelta(days=30)
N = {"n": "int64"}
# The settings of each kind of view.
STATES: dict[str, Any] = {"created_time": "known_at", "fresh": "2h"}
UNTIMED_STATES: dict[str, Any] = {"from": {"at": "__timestamp"}, "fresh": "2h"}
EVENTS = STATES | {"identity": ["n"]}
NO_ROW = "no row has an event time in the last 2h"
COMPARED = "it was compared with its source in the last 2h"
NOT_WRITTEN = "nothing was written to its source in the last 2h"


def ago(age: datetime.timedelta) -> datetime.datetime:
    return datetime.datetime.now(datetime.UTC) - age


def checked(store: lineate.Store, view: str, **when: Any) -> Any:
    """The result of `fresh`, without that of the source."""
    (result,) = [one for one in store.check(f"view:shop/{view}", **when).results if one.check.startswith("view:")]
    return result


def freshness(view: Followed, **when: Any) -> tuple[str, str]:
    """The state and the detail once the source has caught up. Ages of seconds become `moments`."""
    view.wait()
    result = checked(view.store, view.name, **when)
    return result.state, re.sub(r"\b(\d+m)?\d+s\b", "moments", result.detail)


class Export:
    """A folder or a Delta table with one row, which a job writes anew."""

    def __init__(self, root: Path, name: str, kind: str) -> None:
        self.name, self.kind, self.directory = f"{name}_{kind}", kind, root / f"{name}_{kind}"
        self.newest = "the newest file" if kind == "files" else "the newest table version"

    def write(self, event_time: datetime.datetime, written: datetime.datetime) -> None:
        if self.kind == "files":
            self.directory.mkdir(exist_ok=True)
            file = self.directory / "all.csv"
            file.write_text(f"id,at,n\n1,{event_time.isoformat()},5\n")
        else:
            write_deltalake(self.directory, pa.table({"id": [1], "at": [event_time], "n": [5]}), mode="overwrite")
            file = max(self.directory.glob("_delta_log/*.json"))
        os.utime(file, (written.timestamp(), written.timestamp()))

    def mirror(self, store: lineate.Store, settings: dict[str, Any]) -> Followed:
        source = {"connection": "lake", self.kind: self.name, "changes": "mirror"}
        return Followed(store, self.name, source, N, **settings)


@pytest.fixture(scope="module")
def root(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("exports")


@pytest.fixture(scope="module")
def store(root: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[lineate.Store]:
    with store_with(tmp_path_factory.mktemp("fresh") / "store", {"name": "lake", "url": root.as_uri()}) as store:
        yield store


@pytest.mark.parametrize("kind", ["files", "delta"])
@pytest.mark.parametrize(("name", "settings"), [("timed", STATES), ("untimed", UNTIMED_STATES)])
def test_quiet_states_are_fresh_only_while_their_source_is_written(
    store: lineate.Store, root: Path, kind: str, name: str, settings: dict[str, Any]
) -> None:
    export, long_ago = Export(root, name, kind), ago(MONTH)
    export.write(long_ago, written=long_ago)
    with export.mirror(store, settings) as view:
        expected = f"{NOT_WRITTEN}; {export.newest} is 30d old; the view last changed moments ago"
        assert freshness(view) == ("failed", expected)
        export.write(long_ago, written=ago(HOUR))
        state, detail = freshness(view)
        assert state == "passed" and f"; {export.newest} is 1h old; " in detail
        assert len(view.history("n")) == 1
        assert freshness(view, at=ago(-1.5 * HOUR))[0] == "failed"


@pytest.mark.parametrize("kind", ["files", "delta"])
def test_only_their_times_make_events_fresh(store: lineate.Store, root: Path, kind: str) -> None:
    export = Export(root, "events", kind)
    export.write(ago(MONTH), written=ago(HOUR))
    with export.mirror(store, EVENTS) as view:
        expected = f"{NO_ROW}; {export.newest} is 1h old; the view last changed moments ago"
        assert freshness(view) == ("failed", expected)
        export.write(ago(HOUR), written=ago(HOUR / 2))
        assert freshness(view)[0] == "passed"


def test_a_folder_that_has_lost_its_files_is_not_fresh(store: lineate.Store, root: Path) -> None:
    export = Export(root, "emptied", "files")
    export.write(ago(MONTH), written=ago(HOUR))
    with export.mirror(store, STATES) as view:
        assert freshness(view)[1].startswith(COMPARED)
        (export.directory / "all.csv").unlink()
        state, detail = freshness(view)
        assert state == "failed" and "its source has no data" in detail


def test_a_restart_does_not_make_a_dead_export_fresh(tmp_path: Path) -> None:
    """The rows have the time of their comparison, and the new server has not seen the files."""
    export, connection = Export(tmp_path, "dead", "files"), {"name": "lake", "url": tmp_path.as_uri()}
    export.write(ago(MONTH), written=ago(MONTH))
    with store_with(tmp_path / "store", connection) as store, export.mirror(store, UNTIMED_STATES) as view:
        assert freshness(view)[0] == "failed"
    with store_with(tmp_path / "store", connection) as store:
        result = checked(store, export.name)
        assert result.state == "unknown" and "its source is not running" in result.detail


def test_every_node_of_a_cluster_judges_a_quiet_mirror_alike(tmp_path: Path) -> None:
    lake = tmp_path / "lake"
    lake.mkdir()
    export = Export(lake, "quiet", "files")
    connections = [{"name": "lake", "projects": ["shop"], "url": lake.as_uri()}]
    with three_nodes(tmp_path, connections) as servers, contextlib.ExitStack() as opened:
        stores = [opened.enter_context(lineate.connect(server.address, project="shop")) for server in servers]
        # Its age is shown in minutes, and the nodes can take one to start.
        export.write(ago(MONTH), written=ago(HOUR))

        def results() -> set[tuple[str, str]]:
            view.wait()
            return {(one.state, one.detail.split("; the view")[0]) for one in (checked(at, view.name) for at in stores)}

        with export.mirror(stores[-1], STATES) as view:
            assert results() == {("passed", f"{COMPARED}; the newest file is 1h old")}
            export.write(ago(MONTH), written=ago(MONTH))
            assert results() == {("failed", f"{NOT_WRITTEN}; the newest file is 30d old")}
            (export.directory / "all.csv").unlink()
            assert results() == {("failed", f"{NOT_WRITTEN}; its source has no data")}


def test_a_comparison_with_postgresql_counts_only_for_states(postgresql: Postgresql, tmp_path: Path) -> None:  # noqa: F811
    uri = postgresql.database()
    connection = {"name": "crm", "database": "postgresql", "allow": ["public.*"], "options": {"uri": uri}}
    with psycopg.connect(uri, autocommit=True) as session, store_with(tmp_path / "store", connection) as store:
        session.execute("CREATE TABLE old (id int8, at timestamptz, n int8, updated timestamptz)")
        session.execute("INSERT INTO old VALUES (1, '2024-03-01Z', 5, '2024-03-01Z')")
        cursor = {"cursor": "updated", "compare": "1h", "settle": "1s"}
        for how, reading in (("snapshots", {}), ("cursor", cursor)):
            source = {"connection": "crm", "table": "public.old"} | reading
            with Followed(store, f"states_{how}", source, N, **STATES) as view:
                assert freshness(view) == ("passed", f"{COMPARED}; the view last changed moments ago")
            with Followed(store, f"events_{how}", source, N, **EVENTS) as view:
                assert freshness(view) == ("failed", f"{NO_ROW}; the view last changed moments ago")


def test_delta_events_without_ids_and_times_are_fresh_by_their_version(store: lineate.Store, root: Path) -> None:
    """Such a mirror only follows the versions, since it cannot compare its events."""
    export = Export(root, "rows", "delta")
    export.write(ago(MONTH), written=ago(HOUR))
    with export.mirror(store, UNTIMED_STATES | {"identity": "row"}) as view:
        state, detail = freshness(view)
        assert state == "passed" and f"; {export.newest} is 1h old; " in detail


def test_a_file_from_the_future_does_not_hide_a_dead_export(store: lineate.Store, root: Path) -> None:
    export = Export(root, "future", "files")
    export.write(ago(MONTH), written=ago(-MONTH))
    with export.mirror(store, STATES) as view:
        state, detail = freshness(view)
        assert state == "unknown" and "; the newest file is dated in the future, so write it again; " in detail
        # Clocks differ a little.
        export.write(ago(MONTH), written=ago(-HOUR / 60))
        assert freshness(view)[0] == "passed"
