"""Large erasures and retentions write one table for each view, from which training sets are certified."""

import datetime
import tarfile
import time
from pathlib import Path

import cbor2
import pyarrow.compute as pc
import pyarrow.parquet as pq
import pytest
from archived_store import archiving
from program import DEADLINE_S, Lineate, module_of, serving
from test_certificate_erasures import (
    VERIFIED,
    certified,
    change_a_stored_row,
    create,
    erase,
    fill,
    hashes_in,
    refusal,
    stored_bytes,
)

pytestmark = pytest.mark.long

# Running this file with release 0.15 as LINEATE_BIN writes it.
AGED_STORE = Path(__file__).with_name("aged_before.tar.gz")
EXPIRING = """
project: shop
entities: [{name: card, keys: [{name: id, type: int64}]}]
views: [{name: pay, entity: card, event_time: at, ttl: 1d, %s features: [{name: amount, type: int64}]}]
services: [{name: cards, features: [pay.amount]}]
"""


def fill_eight(store: Lineate) -> None:
    """Seven loads and a stream. Each has the cards from 30 to 35."""
    fill(store)
    for day in range(3, 9):
        lines = [f"{card},2024-01-0{day}T00:00:00Z,1,{day},A" for card in range(30, 36)]
        store.json("ingest", "pay", store.write("more.csv", "\n".join(["id,at,m,amount,note", *lines])))


def evidence_of(store: Lineate, name: str) -> tuple[int, list]:
    """The size of the ledger, and the items of a certificate."""
    evidence = cbor2.loads((store.directory / name / "evidence.cbor").read_bytes())
    return int(evidence[2].splitlines()[1]), evidence[3]


def table_hashes(items: list) -> list[bytes]:
    pages = [texts for _, record, texts, _ in items if cbor2.loads(record)[2].get(2) == "row_table"]
    return [entry[3] for texts in pages for _, text in texts if text[0] == 0x82 for entry in cbor2.loads(text)[0]]


def test_further_erasures_add_two_records_and_nothing_to_the_evidence(place):
    fill_eight(place)
    create(place, "few")
    certified(place, "few", "untouched")
    erase(place, 30)
    certified(place, "few", "once")
    for card in (31, 32, 33):
        erase(place, card)
    (said,) = certified(place, "few", "often")
    assert "32 rows of 8 " in said and "the other 84" in said and said.endswith(VERIFIED)
    size, items = evidence_of(place, "once")
    later_size, later_items = evidence_of(place, "often")
    assert (later_size - size, len(later_items)) == (3 * 2, len(items))
    place.verified()

    # No hash is left that covers an erased row.
    arrived = [one for kind, one in hashes_in(place.directory / "untouched") if kind in ("load", "seal")]
    earlier = arrived + table_hashes(items)
    kept = stored_bytes(place.directory / "store") + stored_bytes(place.directory / "often")
    assert [one in kept for one in earlier] == [False] * 16

    leaks = module_of(place.directory / "often/leaks.py")
    file = place.directory / "often/views/pay@v1.parquet"
    rows = pq.read_table(file)
    pq.write_table(rows.set_column(rows.column_names.index("m"), "m", pc.add(rows["m"], 1)), file)
    with pytest.raises(ValueError, match="the rows of load 1 in pay were changed"):
        leaks.check(leaks.Evidence((place.directory / "often/evidence.cbor").read_bytes()))


def test_changed_rows_get_no_hash_even_if_the_table_is_made_anew(place):
    fill_eight(place)
    change_a_stored_row(place)
    assert any(line.startswith("the rows of load:shop/l1 did not match") for line in erase(place, 30))
    place.json("erase", "load:l2", "--what", "hashes", "--yes")
    create(place, "few")
    assert "lineate rehash shop/pay@v1" in refusal(place, "few")
    assert place.run("rehash", "pay").code == 1
    assert "the rows of load:l1 of view pay did not match their hash" in refusal(place, "few")
    place.json("withdraw", "load:l1", "--reason", "changed", "--yes")
    create(place, "without")
    (said,) = certified(place, "without")
    assert "without comparing them" in said


def test_a_restored_store_continues_the_table(tmp_path):
    restored = Lineate(tmp_path, ("--data-dir", "restored"))
    with serving(tmp_path) as server:
        fill_eight(server.client)
        erase(server.client, 30)
        server.client.json("backup", "backups")
        erase(server.client, 31)
        restored.json("restore", "backups", "--erasures-from", server.address)
    create(restored, "few")
    (said,) = certified(restored, "few")
    assert "16 rows of 8 " in said and said.endswith(VERIFIED)
    restored.verified()


def test_new_sets_are_certified_between_retentions_and_erasures(tmp_path):
    now = datetime.datetime.now(datetime.UTC)
    with serving(tmp_path) as server:
        store = server.client
        store.json("apply", "-", stdin=EXPIRING % "")
        for command, ages in (("ingest", [900]), ("ingest", [900, 200, 0]), ("push", [900, 200, 0])):
            lines = [f"{card},{(now - datetime.timedelta(age)).isoformat()},1" for age in ages for card in range(3)]
            store.json(command, "pay", store.write("rows.csv", "\n".join(["id,at,amount", *lines])))
        labels = store.write("labels.csv", f"id,event_timestamp\n0,{now.isoformat()}\n")

        def assert_certified(name: str, rows: int) -> None:
            store.json("dataset", "create", name, "--spine", labels, "--service", "cards")
            said = certified(store, name)[-1]
            assert f"the other {rows} " in said and said.endswith(VERIFIED)

        for card, days, kept, left in ((1, 400, 12, 8), (2, 100, 4, 2)):
            store.json("apply", "-", "--yes", stdin=EXPIRING % f"retention: {days}d,")
            deadline = time.monotonic() + DEADLINE_S
            while store.rows() != kept:
                assert time.monotonic() < deadline
            assert_certified(f"expired{card}", kept)
            erase(store, card)
            assert_certified(f"erased{card}", left)
        assert store.json("rehash", "pay")["records"] == 0
        store.verified()


def age(directory: Path) -> None:
    """A retention empties one load and divides another, between two erasures."""
    with serving(directory) as server:
        store = server.client
        store.json("apply", "-", stdin=EXPIRING % "")
        for years in ([1900], [1900, 2019], [2020], [2021], [2022], [2023], [2024]):
            lines = [f"{card},{year}-06-01T00:00:00Z,{year}" for year in years for card in range(5)]
            store.json("ingest", "pay", store.write("rows.csv", "\n".join(["id,at,amount", *lines])))
        erase(store, 4)
        store.json("apply", "-", "--yes", stdin=EXPIRING % "retention: 36500d,")
        deadline = time.monotonic() + DEADLINE_S
        while store.rows() != 24:
            assert time.monotonic() < deadline
        erase(store, 3)


@pytest.mark.parametrize("rehashes", [False, True])
def test_a_store_that_aged_below_level_16_is_certified_and_stops_growing(place, rehashes):
    with tarfile.open(AGED_STORE) as archive:
        archive.extractall(place.directory, filter="data")
    place.verified()
    create(place, "few", f"cards@v{place.json('show', 'service:cards')['version']}", keys=[0])
    assert "lineate rehash shop/pay@v2" in refusal(place, "few")
    if rehashes:
        assert place.json("rehash", "pay")["records"] == 1
        certified(place, "few", "rehashed")
    for card in (2, 1):
        assert not [line for line in erase(place, card) if "hash" in line]
        *_, divided, whole = certified(place, "few", f"without{card}")
        assert f"the other {card} " in divided and "without comparing them" in divided
        assert f"the other {5 * card} " in whole and whole.endswith(VERIFIED)
    assert evidence_of(place, "without1")[0] - evidence_of(place, "without2")[0] == 2
    place.verified()


def test_later_erasures_find_the_paths_that_an_earlier_search_has_passed(tmp_path):
    with serving(tmp_path) as server:
        store = server.client
        fill(store)

        def load(folder: str, card: int, shop: int) -> None:
            (tmp_path / folder).mkdir()
            rows = f"id,at,m,amount,note\n{card},2024-02-01T00:00:00Z,{shop},1,A"
            store.json("ingest", "pay", store.write(f"{folder}/rows.csv", rows))

        def erased_paths(key: str) -> int:
            return len(store.json("erase", "--entity", key, "--order", "request", "--yes")["queries"])

        load("id=71", 71, 0)
        load("m=72", 1, 72)
        load("day=71", 2, 0)
        assert erased_paths("card=70") == 0
        load("id=73", 73, 0)
        assert [erased_paths(key) for key in ("card=71", "shop=72", "card=73")] == [1, 1, 1]


if __name__ == "__main__":
    with archiving(AGED_STORE):
        age(Path.cwd())
