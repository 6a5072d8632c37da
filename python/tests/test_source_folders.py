"""Folders that are edited: what a mirror must not delete, and what the check says without `changes`."""

import contextlib
import re
import shutil
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import lineate
import pytest
from followed import Followed, store_with
from program import DEADLINE_S, binary
from source_servers import S3, s3  # noqa: F401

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

    def run(self, *words: str) -> str:
        command = [binary(), "--addr", self.store.address, *words]
        return subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True, timeout=DEADLINE_S).stdout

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


@pytest.mark.parametrize("is_paused", [False, True])
def test_only_the_oldest_partitions_can_go_without_a_doubt(folders: Folders, is_paused: bool) -> None:
    name = f"landing_{is_paused:d}"
    days = [folders.put(f"{name}/day={day}/a.csv", {day: day}) for day in range(3)]
    with folders.follow(name) as view:
        view.wait()
        for file, is_doubted in [(days[0], False), (days[2], True)]:
            with view.paused() if is_paused else contextlib.nullcontext():
                file.unlink()
            assert bool(view.wait().doubt) == is_doubted


def test_a_partition_that_is_emptied_and_later_gets_other_rows_is_doubted(folders: Folders) -> None:
    first = folders.put("refilled/day=1/a.csv", {1: 10})
    with folders.follow("refilled") as view:
        view.wait()
        first.unlink()
        view.wait()
        folders.put("refilled/day=1/b.csv", {2: 20})
        assert view.wait().doubt


def test_a_missing_column_hides_no_stored_value(folders: Folders) -> None:
    folders.write("partial/whole.csv", "id,at,n,m\n1,2024-01-02T00:00:00Z,1,5\n")
    source = {"connection": "lake", "files": "partial"}
    with Followed(folders.store, "partial", source, {"n": "int64", "m": "int64"}) as view:
        view.wait()
        for day in (1, 2, 3):
            folders.write(f"partial/{day}.csv", f"id,at,n\n1,2024-01-0{day}T00:00:00Z,2\n")
        folders.put("partial/other_key.csv", {2: 20})
        assert view.values("m", [1, 2]) == [5, None]
        assert [row["place"] for row in view.rejected()] == ["partial/2.csv", "partial/3.csv"]


def test_the_lineage_has_mirrored_files(folders: Folders) -> None:
    first = folders.put("traced/a.csv", {1: 7001})
    with folders.follow("traced", "mirror") as view:
        for name, values in [("a", {1: 7001}), ("b", {2: 7002}), ("b", {2: 7003})]:
            file = folders.put(f"traced/{name}.csv", values)
            view.wait()
            assert f"traced/{name}.csv" in folders.run("trace", "--file", str(file))
        assert "traced/a.csv" in folders.run("trace", "--file", str(first))
        before = view.history("n")
        compacted = folders.put("traced/all.csv", {1: 7001, 2: 7003})
        assert view.history("n") == before
        assert "traced/all.csv" in folders.run("trace", "--file", str(compacted))


@pytest.mark.parametrize("way_out", ["ids", "withdrawals"])
def test_a_mirror_of_events_without_ids_goes_on_as_its_error_says(folders: Folders, way_out: str) -> None:
    folders.put(f"{way_out}/a.csv", {1: 10, 2: 20})
    with folders.follow(way_out, "mirror", identity="row") as view:
        view.wait()
        folders.put(f"{way_out}/a.csv", {1: 10, 3: 30})
        error = view.error("stopped")
        if way_out == "ids":
            folders.follow(way_out, "mirror", identity=["n"])
        else:
            [load] = re.findall(r"load:l\d+", error)
            folders.run("withdraw", load, "--reason", "rewritten", "--yes")
        folders.store.resume_source(way_out)
        assert view.values("n", [1, 2, 3]) == [10, None, 30]


def test_a_mirror_keeps_its_doubt_about_a_renamed_column(folders: Folders) -> None:
    folders.write("renamed/old.csv", "id,at,n,m\n1,2024-01-01T00:00:00Z,1,5\n")
    source = {"connection": "lake", "files": "renamed", "changes": "mirror"}
    with Followed(folders.store, "renamed", source, {"n": "int64", "m": "int64"}) as view:
        view.wait()
        for value in (6, 7):
            folders.write("renamed/recent.csv", f"id,at,n,other\n2,2024-01-01T00:00:00Z,1,{value}\n")
            assert "`m`" in view.wait().doubt
        folders.write("renamed/old.csv", "id,at,n,m\n1,2024-01-01T00:00:00Z,2,5\n")
        assert "`m`" in view.wait().doubt
        folders.write("renamed/recent.csv", "id,at,n,m\n2,2024-01-01T00:00:00Z,1,7\n")
        assert view.wait().doubt is None


def test_a_bucket_is_mirrored(s3: S3, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:  # noqa: F811
    for name, value in s3.env.items():
        monkeypatch.setenv(name, value)
    url = s3.bucket()
    folder = f"{url.removeprefix('s3://')}/sales"

    def upload(name: str, key: int, value: int) -> None:
        with s3.fs.open_output_stream(f"{folder}/{name}") as stream:
            stream.write(f"id,at,n\n{key},2024-01-01T00:00:00Z,{value}\n".encode())

    upload("a.csv", 1, 10)
    upload("b.csv", 2, 20)
    with store_with(tmp_path / "store", {"name": "lake", "url": url}) as store:
        view = Folders(tmp_path, store).follow("sales", "mirror")
        assert view.values("n", [1, 2]) == [10, 20]
        upload("a.csv", 1, 11)
        upload("c.csv", 3, 30)
        s3.fs.delete_file(f"{folder}/b.csv")
        assert view.values("n", [1, 2, 3]) == [11, None, 30]
        assert store.check("source:sales").passed


def test_no_doubt_hides_one_that_accepting_would_end(folders: Folders) -> None:
    file = folders.write("twofold/a.ndjson", '{"id": 1, "at": "2024-01-01T00:00:00Z", "n": 1}\n')
    source = {"connection": "lake", "files": "twofold", "changes": "mirror"}
    with Followed(folders.store, "twofold", source, {"n": "int64", "never": "int64"}) as view:
        assert "`never`" in view.wait().doubt
        shutil.rmtree(file.parent)
        doubt = view.wait().doubt
        assert "not mounted" in doubt
        assert "`never`" in doubt
