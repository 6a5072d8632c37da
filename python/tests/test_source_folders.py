"""Folders that are edited: what a mirror must not delete, and what the check says without `changes`."""

import shutil
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import lineate
import pytest
from followed import Followed, store_with

# Files settle for a second at each step.
pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore::lineate.DataWarning")]


@dataclass
class Folders:
    directory: Path
    store: lineate.Store

    def write(self, path: str, text: str) -> Path:
        file = self.directory / path
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)
        return file

    def put(self, path: str, values: dict[int, Any]) -> Path:
        return self.write(path, "id,at,n\n" + "".join(f"{key},2024-01-01T00:00:00Z,{n}\n" for key, n in values.items()))

    def follow(self, name: str, changes: str | None = None, **view: Any) -> Followed:
        source = {"connection": "lake", "files": name} | ({"changes": changes} if changes else {})
        return Followed(self.store, name, source, {"n": "int64"}, **view)


@pytest.fixture(scope="module")
def folders(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Folders]:
    directory = tmp_path_factory.mktemp("folders")
    with store_with(tmp_path_factory.mktemp("mirror") / "store", {"name": "lake", "url": directory.as_uri()}) as store:
        yield Folders(directory, store)


def test_a_mirror_deletes_nothing_while_its_folder_is_incomplete(folders: Folders) -> None:
    folders.put("careful/a.csv", {1: 10})
    second = folders.put("careful/b.csv", {2: 20})
    with folders.follow("careful", "mirror") as view:
        assert view.values("n", [1, 2]) == [10, 20]
        for broken in ("", "id,at,n\n2,never,1\n"):
            second.write_text(broken)
            assert view.values("n", [1, 2]) == [10, 20]
            assert [row["place"] for row in view.rejected()] == ["careful/b.csv"]

        shutil.rmtree(second.parent)
        assert "not mounted" in view.wait().doubt
        staging = second.with_name("_temporary")
        staging.mkdir(parents=True)
        folders.put("careful/c.csv", {1: 10})
        view.until(lambda status: any("_temporary" in notice for notice in status.notices))
        folders.put("careful/d.csv", {2: 20})
        staging.rmdir()
        assert view.history("id", "n") == [(1, 10), (2, 20)]
        assert folders.store.check("source:careful").passed


def test_files_without_times_are_a_snapshot_that_does_not_expire(folders: Folders) -> None:
    folders.write("untimed/n=1/a.csv", "id,note\n1,x\n2,y\n")
    second = folders.write("untimed/n=2/b.json", '{"id": 3}\n')
    with folders.follow("untimed", "mirror", ttl="8s", **{"from": {"at": "__timestamp"}}) as view:
        assert view.values("n", [1, 2, 3]) == [1, 1, 2]
        second.unlink()
        view.until(lambda _: view.history("id").count((1,)) >= 3)
        assert view.values("n", [1, 2, 3]) == [1, 1, None]


@pytest.mark.parametrize(("changes", "new_name", "left"), [("mirror", "a", None), ("append", "b", 20)])
def test_removed_rows_fail_the_check_until_the_source_says_what_they_mean(
    folders: Folders, changes: str, new_name: str, left: int | None
) -> None:
    first = folders.put(f"{changes}/a.csv", {1: 10, 2: 20})
    view = folders.follow(changes)
    view.wait()
    first.unlink()
    folders.put(f"{changes}/{new_name}.csv", {1: 11})
    assert f"`changes: {changes}`" in view.wait().doubt
    with view.paused():
        pass
    assert view.wait().doubt
    with folders.follow(changes, changes) as view:
        assert view.values("n", [1, 2]) == [11, left]
        assert view.status().doubt is None


def test_a_file_that_grows_and_an_inbox_that_is_cleaned_up_raise_no_doubt(folders: Folders) -> None:
    first = folders.put("inbox/a.csv", {1: 10})
    with folders.follow("inbox") as view:
        view.wait()
        folders.put("inbox/a.csv", {1: 11, 2: 20})
        assert view.wait().doubt is None
        first.unlink()
        folders.put("inbox/b.csv", {3: 30})
        assert view.wait().doubt is None
