"""Several processes open one directory: they share a server, and go on without the one that started it."""

import contextlib
import fcntl
import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest
from program import ROOT, Lineate, binary, environment, serving

import lineate

VIEW = lineate.View("v", lineate.Entity("user", {"k": "int64"}), {"x": "int64"})
OPENING = "import lineate, sys; store = lineate.open(sys.argv[1]); print(store.address, flush=True); sys.stdin.read()"


@contextlib.contextmanager
def another(directory) -> Iterator[tuple[subprocess.Popen, str]]:
    """Another process that has opened a directory, and the address of its server. It ends at the end of its input."""
    variables = environment(LINEATE_BIN=str(binary()), PYTHONPATH=str(ROOT / "python"))
    words = [sys.executable, "-c", OPENING, directory]
    with subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=variables) as process:
        yield process, process.stdout.readline().decode().strip()


@pytest.fixture
def directory(tmp_path, monkeypatch):
    monkeypatch.setenv("LINEATE_BIN", str(binary()))
    return tmp_path / "store"


def row(number: int) -> dict:
    return {"k": number, "event_timestamp": "2024-01-01T00:00:00Z", "x": number}


def keys(store: lineate.Store) -> list[int]:
    return store.sql("SELECT k FROM v__history ORDER BY k").to_arrow()["k"].to_pylist()


@pytest.mark.parametrize(
    "ends",
    [
        pytest.param("the first process", marks=pytest.mark.long),
        "the first process, killed",
        pytest.param("the server, killed", marks=pytest.mark.long),
    ],
)
def test_a_store_stays_open_without_the_process_that_opened_it_first(directory, ends):
    with another(directory) as (first, address):
        store, third = lineate.open(directory), lineate.open(directory)
        assert store.address == third.address == address
        store.apply(VIEW, quiet=True)
        store.push(VIEW, row(0))
        if ends == "the first process, killed":
            first.kill()
        elif ends == "the server, killed":
            os.kill(int((directory / "LOCK").read_text().split()[1]), signal.SIGKILL)
    # The next requests come together, from two stores and several threads.
    with ThreadPoolExecutor(8) as threads:
        assert set(threads.map(lambda number: (store, third)[number % 2].push(VIEW, row(number)), range(1, 9))) == {1}
    assert store.address == third.address != address
    store.close()
    assert keys(third) == list(range(9))
    third.close()
    Lineate(directory.parent).verified()
    with pytest.raises(lineate.InvalidError, match="closed"):
        third.views()


def test_a_directory_that_is_opened_several_times_at_once_has_one_server(directory):
    with ThreadPoolExecutor(4) as threads:
        stores = list(threads.map(lineate.open, [directory] * 4))
    assert len({store.address for store in stores}) == 1
    for store in stores:
        # The server of one that is closed may be that of the others.
        assert store.views() == []
        store.close()


def test_no_empty_store_takes_the_place_of_one_that_was_removed(directory):
    with another(directory):
        store = lineate.open(directory)
    shutil.rmtree(directory)
    with pytest.raises(lineate.NotFoundError, match="any more"):
        store.views()
    store.close()
    assert not directory.exists()


def test_the_server_of_an_operator_is_not_replaced(directory, monkeypatch):
    monkeypatch.setattr("lineate._connection.Retry._LONGEST_PAUSE_S", 0.01)
    with serving(directory.parent) as server:
        store = lineate.open(directory)
        assert store.address == server.address
    with pytest.raises(lineate.UnavailableError, match="lost"):
        store.views()
    store.close()
    Lineate(directory.parent).json("show")


def test_a_directory_that_a_command_uses_is_not_waited_for_without_end(directory, monkeypatch):
    monkeypatch.setattr("lineate._program._LOCK_PATIENCE_S", 0)
    Lineate(directory.parent).json("init")
    with (directory / "LOCK").open("r+") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        for address, advice in [("", "with `lineate.connect`"), ("address unix:none/socket\n", "unix:none/socket")]:
            lock.seek(0)
            lock.write(f"pid 7\n{address}")
            lock.flush()
            with pytest.raises(lineate.UnavailableError, match=f"in use by process 7.*{advice}"):
                lineate.open(directory)


def test_on_windows_open_refuses_and_says_what_to_do(tmp_path, monkeypatch):
    monkeypatch.setattr("lineate._program._IS_WINDOWS", True)
    with pytest.raises(lineate.UnsupportedError, match=r"lineate serve --data-dir .*store.*lineate\.connect"):
        lineate.open(tmp_path / "store")
    assert not (tmp_path / "store").exists()
