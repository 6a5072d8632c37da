"""The withdrawal of one file, together with other writers, readers and failures."""

import contextlib
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import lineate
import pytest
from program import Lineate, clustered, serving

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore::lineate.DataWarning")]

AT = "2024-01-01T00:00:00Z"
DEFINITIONS = """
project: bank
entities:
  - {name: card, keys: [{name: id, type: int64}]}
  - {name: shop, keys: [{name: shop_id, type: int64}]}
views:
  - {name: plain, entity: card, event_time: at, features: [{name: n, type: int64}, {name: shop_id, type: int64}]}
  - name: paid
    entity: card
    event_time: at
    created_time: known
    identity: []
    features: [{name: n, type: int64}, {name: shop_id, type: int64}]
    rules: [{name: positive, check: n > 0, else: hold}]
  - {name: sales, entity: shop, events: paid, aggregates: [{name: total, sum: n, over: [3650d]}]}
services:
  - {name: plain, features: [plain.n]}
  - {name: sales, features: [sales.total_3650d]}
"""


def load(store: lineate.Store, directory: Path, view: str, **files: list[tuple[int, int, int]]) -> lineate.Load:
    """Each row has a card, a shop and a value."""
    for name, rows in files.items():
        lines = "".join(f"{card},{AT},,{shop},{n}\n" for card, shop, n in rows)
        (directory / f"{name}.csv").write_text(f"id,at,known,shop_id,n\n{lines}")
    return store.ingest(view, [directory / f"{name}.csv" for name in files])


def column(store: lineate.Store, query: str) -> list[Any]:
    return sorted(store.sql(query).to_arrow().column(0).to_pylist())


def sales(store: lineate.Store) -> list[int]:
    return store.get("sales", {"shop_id": [7, 8]}).to_dict()["sales__total_3650d"]


def withdraw_a_move(store: lineate.Store, directory: Path) -> None:
    """The bad file moves a payment to another shop."""
    first = [(9, 7, -1), (1, 7, 1), (2, 7, 2)]
    loaded = load(store, directory, "paid", a=first, bad=[(1, 8, 100), (8, 8, -2)], c=[(3, 8, 4)])
    assert sales(store) == [2, 104]
    store.withdraw(loaded, file="bad.csv", yes=True)
    assert sales(store) == [3, 4]


def test_second_keys_after_a_crash_and_an_erasure(tmp_path: Path) -> None:
    Lineate(tmp_path).json("apply", "-", stdin=DEFINITIONS)
    with serving(tmp_path) as server:
        with lineate.connect(server.address) as store:
            withdraw_a_move(store, tmp_path)
        server.kill()
    with serving(tmp_path) as server, lineate.connect(server.address) as store:
        assert sales(store) == [3, 4]
        assert column(store, "SELECT id FROM paid_held") == [9]
        server.client.json("erase", "--entity", "card=1", "--order", "ticket", "--yes")
        assert sales(store) == [2, 4]
        store.training_set([{"shop_id": 7, "at": datetime.now(UTC)}], "sales", time="at", name="set")
        server.client.json("dataset", "certify", "set", "--output", "certificate")
        server.client.verified()


def test_through_a_follower_and_after_a_change_of_leader(tmp_path: Path) -> None:
    with clustered(tmp_path) as addresses:
        program = Lineate(tmp_path, ["--addr", addresses[-1]])
        program.json("apply", "-", stdin=DEFINITIONS)
        program.json("cluster", "lead", "1")
        with lineate.connect(addresses[-1]) as store:
            withdraw_a_move(store, tmp_path)
        program.json("cluster", "lead", "2")
        for address in addresses:
            with lineate.connect(address) as store:
                assert sales(store) == [3, 4]


def test_large_files_in_two_versions(tmp_path: Path) -> None:
    Lineate(tmp_path).json("apply", "-", stdin=DEFINITIONS)
    with serving(tmp_path) as server, lineate.connect(server.address) as store:
        store.ingest("plain", [{"id": -1, "at": AT, "shop_id": 7, "n": 0}])
        store.apply(DEFINITIONS.replace("n, type: int64", "n, type: float64", 1), quiet=True, yes=True)
        files = {name: [(key, 7, n) for key in range(n, 300_000, 3)] for n, name in enumerate(["a", "bad", "c"])}
        loaded = load(store, tmp_path, "plain", **files)
        labels = [{"id": key, "at": datetime.now(UTC)} for key in range(3)]
        store.withdraw(loaded, file="bad.csv", yes=True)
        for service in ("plain@v1", "plain@v2"):
            for mode, values in [("event", [0, None, 2]), ("served", [0, 1, 2])]:
                made = store.training_set(labels, service, time="at", name="set", mode=mode)
                assert made.to_arrow()["plain__n"].to_pylist() == values
        assert column(store, "SELECT count(*) FROM plain__history WHERE id >= 0 GROUP BY n") == [100_000] * 2


@pytest.mark.parametrize("write", ["push", "ingest"])
def test_a_correction_that_is_written_meanwhile_wins(tmp_path: Path, write: str) -> None:
    """The corrections close in on the last check. An earlier one makes the withdrawal fail."""
    Lineate(tmp_path).json("apply", "-", stdin=DEFINITIONS)
    with serving(tmp_path) as server, lineate.connect(server.address) as store, ThreadPoolExecutor(1) as pool:
        delay = 0.02
        for key in range(1, 25):
            loaded = load(store, tmp_path, "plain", a=[(key, 7, 1)], bad=[(-key, 7, 100)])
            withdrawing = pool.submit(store.withdraw, loaded, file="bad.csv", yes=True)
            time.sleep(delay)
            getattr(store, write)("plain", [{"id": key, "at": AT, "shop_id": 7, "n": 2}])
            bad: int | None = 100
            with contextlib.suppress(lineate.ConflictError):
                withdrawing.result()
                bad = None
            delay = min(delay * (1.3 if bad else 0.8), 1)
            assert store.get("plain", {"id": [key, -key]}).to_dict()["plain__n"] == [2, bad]
