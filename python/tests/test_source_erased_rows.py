"""An erased person does not come back through old rows that get a new time."""

import subprocess

import pytest
from program import DEADLINE_S, binary
from source_servers import postgresql  # noqa: F401
from test_source_postgresql import KEYS, database  # noqa: F401

pytestmark = pytest.mark.long


def test_a_cursor_accepts_an_erased_key_only_after_it_has_left(database):  # noqa: F811
    database.run(f"CREATE TABLE members ({KEYS}, n int4); INSERT INTO members (id, n) VALUES (1, 1)")
    with database.by_cursor("members", {"n": "int32"}) as view:
        view.wait()
        view.erase(1)
        database.run("UPDATE members SET at = now()")
        assert view.history("n") == []
        database.run("DELETE FROM members")
        view.wait()
        database.run("INSERT INTO members (id, n) VALUES (1, 2)")
        assert view.history("n") == [(2,)]


def test_a_created_time_shows_that_a_moved_event_is_old(database):  # noqa: F811
    database.run(f"CREATE TABLE visits ({KEYS}, known timestamptz DEFAULT now(), n int4)")
    database.run("INSERT INTO visits (id, n) VALUES (2, 1)")
    with database.by_cursor("visits", {"n": "int32"}, identity="row", created_time="known") as view:
        view.wait()
        view.erase(2)
        database.run("INSERT INTO visits (id, n) VALUES (2, 2)")
        database.run("UPDATE visits SET at = now() WHERE n = 1")
        assert view.history("n") == [(2,)]


def test_a_moved_event_of_an_erased_second_key_stays_out(database):  # noqa: F811
    database.run(f"CREATE TABLE sales ({KEYS}, sale int8, seller_id int8)")
    database.run("INSERT INTO sales (id, sale, seller_id) VALUES (3, 1, 7), (3, 2, 8)")
    windows = """
project: shop
entities: [{name: seller, keys: [{name: seller_id, type: int64}]}]
views: [{name: sold, entity: seller, events: sales, aggregates: [{name: count, count: "*", over: [1d]}]}]
"""
    with database.by_cursor("sales", {"sale": "int64", "seller_id": "int64"}, identity=["sale"]) as view:
        database.store.apply(windows, quiet=True, yes=True)
        view.wait()
        words = ["erase", "--entity", "seller=7", "--order", "ticket", "--yes"]
        subprocess.run([binary(), "--addr", database.store.address, *words], check=True, timeout=DEADLINE_S)
        view.wait()
        database.run("UPDATE sales SET at = now() WHERE sale = 1")
        database.run("INSERT INTO sales (id, sale, seller_id) VALUES (3, 3, 7)")
        assert view.history("sale") == [(2,), (3,)]
