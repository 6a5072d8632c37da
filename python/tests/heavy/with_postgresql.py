"""Sources in PostgreSQL: many writers, missed rows, rights, TLS, outages and replicas."""

import contextlib
import os
import random
import shutil
import time
from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest
from followed import store_with
from source_servers import HOST, Postgresql, self_signed
from test_source_postgresql import KEYS, Database, connection_to

N = {"n": "int32"}
DAY = "2024-03-01"


@pytest.fixture(scope="module")
def server():
    with Postgresql() as started:
        yield started


@contextlib.contextmanager
def reading(directory, uri, *connections):
    with psycopg.connect(uri, autocommit=True) as session:
        with store_with(directory / "store", *(connections or [connection_to(uri)])) as store:
            yield Database(uri, session, store)


@pytest.fixture
def database(server, tmp_path):
    with reading(tmp_path, server.database()) as opened:
        yield opened


def test_slow_writers_lose_and_double_nothing(database):
    def write(writer):
        choose = random.Random(writer)
        with psycopg.connect(database.uri) as session:
            for number in range(60):
                session.execute("INSERT INTO busy (id, n) VALUES (%s, %s)", (writer, number))
                # Some transactions take longer than `settle`.
                session.execute("SELECT pg_sleep(%s)", (choose.choices([0, 0.2, 2.5], [85, 12, 3])[0],))
                session.commit()

    database.run(f"CREATE TABLE busy ({KEYS}, n int4)")
    with database.by_cursor("busy", N, {"every": "1s"}, identity="row") as view:
        with ThreadPoolExecutor(8) as writers:
            list(writers.map(write, range(8)))
        assert view.history("id", "n") == [(writer, number) for writer in range(8) for number in range(60)]


def test_a_long_range_is_cut_between_cursor_values(database):
    # The 250,000th row is in the middle of those with its cursor value.
    rows = f"SELECT i, '{DAY}Z'::timestamptz + i / 7000 * interval '1s', 1 FROM generate_series(0, 299999) i"
    database.run(f"CREATE TABLE long ({KEYS}, n int4); INSERT INTO long {rows}")
    with database.by_cursor("long", N, identity="row") as view:
        view.wait()
        history = database.store.history("long").to_arrow()
    commits = history.group_by("__commit_time").aggregate([("id", "count_distinct")]).sort_by("__commit_time")
    assert (history.num_rows, commits["id_count_distinct"].to_pylist()) == (300_000, [252_000, 48_000])


@pytest.mark.parametrize(("identity", "expected"), [({}, [1, 1, 2, 3, 3]), ({"identity": "row"}, [1, 3])])
def test_a_missed_row_is_a_doubt_until_its_gap_is_accepted(database, identity, expected):
    database.run(f"CREATE TABLE past ({KEYS}, n int4); INSERT INTO past VALUES (1, '{DAY} 12:30Z', 1)")
    with database.by_cursor("past", N, **identity) as view:
        assert view.wait().doubt is None
        with view.paused():
            database.run(f"INSERT INTO past VALUES (2, '{DAY} 12:10Z', 1), (3, '2024-04-01Z', 1)")
        assert "at least 1 row that was not read" in view.wait().doubt
        # The newest row is a month later by now.
        with view.paused():
            pass
        assert f"between {DAY}T12:00" in view.wait().doubt
        database.store.pause_source("past")
        assert view.accept_gap()
        with view.paused():
            pass
        assert view.history("id") == [(number,) for number in expected]
        assert view.status().doubt is None


def test_since_skips_older_rows_and_a_null_cursor_is_a_doubt(database):
    rows = f"(1, '-infinity', 1), (2, '{DAY} 11:59:59.999999Z', 1), (3, '{DAY} 12:00Z', 1)"
    database.run(f"CREATE TABLE some_days ({KEYS}, n int4); INSERT INTO some_days VALUES {rows}")
    with database.by_cursor("some_days", N, {"since": f"{DAY}T12:00:00Z"}) as view:
        assert view.history("id") == [(3,)]
        with view.paused():
            database.run("INSERT INTO some_days VALUES (4, NULL, 1)")
        assert view.wait().doubt.startswith("rows whose `at` is null")


def test_a_replaced_view_and_a_refreshed_copy_go_on(database):
    shown = "CREATE VIEW shown AS SELECT * FROM base"
    database.run(f"CREATE TABLE base ({KEYS}, n int4); INSERT INTO base VALUES (1, '{DAY}Z', 1); {shown}")
    database.run("CREATE MATERIALIZED VIEW copied AS SELECT * FROM base")
    with database.by_cursor("shown", N) as view, database.by_cursor("copied", N) as copy:
        assert view.history("id") == copy.history("id") == [(1,)]
        database.run(f"INSERT INTO base (id) VALUES (2); DROP VIEW shown; {shown}; REFRESH MATERIALIZED VIEW copied")
        assert view.history("id") == copy.history("id") == [(1,), (2,)]


def test_a_lost_column_is_retried_and_nothing_is_skipped(database):
    database.run(f"CREATE TABLE moved ({KEYS}, score int4); INSERT INTO moved (id, score) VALUES (1, 1)")
    with database.by_cursor("moved", {"score": "int32"}) as view:
        view.wait()
        database.run("ALTER TABLE moved RENAME score TO other; INSERT INTO moved (id, other) VALUES (2, 2)")
        assert "score" in view.error("retrying")
        database.run("ALTER TABLE moved RENAME other TO score")
        assert view.history("id", "score") == [(1, 1), (2, 2)]


def test_a_cursor_needs_a_known_zone(database):
    database.run("CREATE TABLE counted (id int8, at timestamptz, n int4, serial int8)")
    with database.by_cursor("counted", N, {"cursor": "serial"}) as view:
        assert "is not a timestamp" in view.error("retrying")
    name = database.uri.rpartition("/")[2]
    database.run(f"CREATE TABLE naive (id int8, at timestamp, n int4); INSERT INTO naive VALUES (1, '{DAY}', 1)")
    database.run(f"ALTER DATABASE {name} SET TimeZone = 'Europe/London'")
    with database.by_cursor("naive", N, naive_times="utc") as view:
        assert "has no time zone" in view.error("retrying")
        database.run(f"ALTER ROLE postgres IN DATABASE {name} SET TimeZone = 'UTC'")
        assert view.history("id") == [(1,)]


def test_a_role_needs_to_see_all_sessions_and_all_rows(server, tmp_path):
    uri = server.database()
    with reading(tmp_path, uri, connection_to(uri.replace("postgres@", "plain@"))) as database:
        database.run(f"CREATE ROLE plain LOGIN; CREATE TABLE events ({KEYS}, n int4)")
        database.run("CREATE TABLE guarded (id int8, n int4); INSERT INTO guarded VALUES (1, 1)")
        database.run(f"INSERT INTO events VALUES (1, '{DAY}Z', 1); GRANT SELECT ON events, guarded TO plain")
        with database.by_cursor("events", N) as view:
            assert 'GRANT pg_read_all_stats TO "plain"' in view.error("retrying")
            database.run("GRANT pg_read_all_stats TO plain")
            assert view.history("id") == [(1,)]
        with database.as_snapshots("guarded", N) as view:
            assert view.values("n", [1]) == [1]
            database.run("ALTER TABLE guarded ENABLE ROW LEVEL SECURITY")
            assert "row-level security" in view.error("retrying")
            assert database.store.get("guarded", {"id": [1]}).to_dict() == {"guarded__n": [1]}


def test_an_outage_is_retried(tmp_path):
    with Postgresql() as server, reading(tmp_path, uri := server.database()) as database:
        database.run(f"CREATE TABLE steady ({KEYS}, n int4); INSERT INTO steady (id) VALUES (1)")
        with database.by_cursor("steady", N, identity="row") as view:
            view.wait()
            server.stop()
            assert "connection `crm`" in view.error("retrying")
            server.start()
            with psycopg.connect(uri) as session:
                session.execute("INSERT INTO steady (id) VALUES (2)")
            assert view.history("id") == [(1,), (2,)]


class Encrypted(Postgresql):
    """It has a self-signed certificate for its address, and wants TLS and a password from the role `careful`."""

    def prepare(self):
        super().prepare()
        data = self.directory / "data"
        self.certificate, key = self_signed(data)
        key.chmod(0o600)
        os.chown(key, data.stat().st_uid, data.stat().st_gid)
        with (data / "postgresql.conf").open("a") as settings:
            settings.write(f"ssl = on\nssl_cert_file = '{self.certificate}'\nssl_key_file = '{key}'\n")
        rules = ["hostssl all careful all scram-sha-256", "host all postgres all trust"]
        (data / "pg_hba.conf").write_text("\n".join(rules))


def test_tls_checks_what_sslmode_asks_for(server, tmp_path):
    other, _ = self_signed(tmp_path)
    with Encrypted() as encrypted:
        uri = encrypted.database()
        careful, own = uri.replace("postgres@", "careful:a%2Fsecret@"), encrypted.certificate
        # The same server under a name that its certificate lacks.
        misnamed = f"{careful.replace(HOST, 'localhost')}?hostaddr={HOST}&sslrootcert={own}"
        cases = {
            careful: None,
            f"{careful}?sslmode=require&channel_binding=require": None,
            f"{careful}?sslmode=verify-full&sslrootcert={own}": None,
            f"{misnamed}&sslmode=verify-ca": None,
            f"{misnamed}&sslmode=verify-full": "not valid for name",
            f"{careful}?sslmode=require&sslrootcert={other}": "invalid peer certificate",
            f"{careful}?sslrootcert=system": "invalid peer certificate",
            f"{careful}?sslmode=disable": "no encryption",
            careful.replace("a%2Fsecret", "wrong-secret"): "password authentication failed",
            f"{server.database()}?sslmode=require": "does not support TLS",
        }
        connections = [connection_to(case, f"case{number}") for number, case in enumerate(cases)]
        with reading(tmp_path, uri, *connections) as database:
            database.run("CREATE ROLE careful LOGIN PASSWORD 'a/secret' IN ROLE pg_read_all_data")
            for number, (case, refusal) in enumerate(cases.items()):
                database.run(f"CREATE TABLE t{number} AS SELECT 1 AS id, 1 AS n")
                with database.as_snapshots(f"t{number}", N, f"case{number}") as view:
                    if refusal:
                        error = view.error("retrying")
                        assert refusal in error and "secret" not in error, case
                    else:
                        assert view.values("n", [1]) == [1], case


class Replica(Postgresql):
    """A standby of another server."""

    def __init__(self, primary):
        self.primary = primary

    def prepare(self):
        super().prepare()
        shutil.rmtree(self.directory / "data")
        words = ("--pgdata", "data", "--write-recovery-conf", "--checkpoint", "fast", "--username", "postgres")
        self.run(self.programs() / "pg_basebackup", *words, "-h", HOST, "-p", str(self.primary.port), **self._user)
        # It then asks an idle primary for a sign of life every two seconds.
        with (self.directory / "data/postgresql.conf").open("a") as settings:
            settings.write("wal_receiver_timeout = 4s\n")


def test_a_replica_that_lags_and_is_promoted_loses_nothing(tmp_path):
    with Postgresql() as primary:
        uri = primary.database()
        with psycopg.connect(uri) as session:
            session.execute(f"CREATE TABLE copied ({KEYS}, n int4); INSERT INTO copied (id) VALUES (1)")
        with Replica(primary) as replica:
            standby_uri = uri.replace(f":{primary.port}/", f":{replica.port}/")
            with (
                reading(tmp_path, uri, connection_to(standby_uri)) as database,
                psycopg.connect(standby_uri, autocommit=True) as standby,
                database.by_cursor("copied", N, identity="row") as view,
            ):
                assert view.history("id") == [(1,)]
                assert any("is a replica" in notice for notice in view.status().notices)
                standby.execute("SELECT pg_wal_replay_pause()")
                replica.until(
                    lambda: standby.execute("SELECT pg_get_wal_replay_pause_state()").fetchone() == ("paused",)
                )
                since = time.monotonic()
                database.run("INSERT INTO copied (id) VALUES (2)")
                # The source does not claim to be complete beyond what the replica has.
                status = view.until(lambda _: time.monotonic() - since > 5)
                assert status.lag_seconds > 5
                standby.execute("SELECT pg_wal_replay_resume()")
                assert view.history("id") == [(1,), (2,)]
                standby.execute("SELECT pg_promote()")
                standby.execute("INSERT INTO copied (id) VALUES (3)")
                assert view.history("id") == [(1,), (2,), (3,)]


def test_a_logical_replica_that_stalls_loses_nothing(tmp_path):
    with Postgresql() as server:
        origin = server.database()
        with psycopg.connect(origin, autocommit=True) as session:
            session.execute("ALTER SYSTEM SET wal_level = logical")
            session.execute("ALTER SYSTEM SET wal_receiver_timeout = '4s'")
            session.execute("ALTER SYSTEM SET wal_retrieve_retry_interval = '200ms'")
        server.stop()
        server.start()
        with psycopg.connect(origin, autocommit=True) as publisher, reading(tmp_path, server.database()) as copy:
            publisher.execute(f"CREATE TABLE copied ({KEYS}, n int4); CREATE PUBLICATION rows FOR TABLE copied")
            publisher.execute("SELECT pg_create_logical_replication_slot('feed', 'pgoutput')")
            copy.run(f"CREATE TABLE copied ({KEYS}, n int4, CONSTRAINT stall CHECK (id <> 1))")
            copy.run("CREATE VIEW shown AS SELECT * FROM copied")
            options = "create_slot = false, copy_data = false"
            copy.run(f"CREATE SUBSCRIPTION feed CONNECTION '{origin}' PUBLICATION rows WITH ({options})")
            # The row with the earlier cursor is committed later, and replication stalls between the two.
            with psycopg.connect(origin) as earlier:
                earlier.execute("INSERT INTO copied (id) VALUES (1)")
                publisher.execute("INSERT INTO copied (id) VALUES (2)")
            with copy.by_cursor("shown", N, identity="row") as view:
                assert "the subscription `feed`" in view.error("retrying")
                copy.run("ALTER TABLE copied DROP CONSTRAINT stall")
                view.until(lambda status: any("logical replica" in notice for notice in status.notices))
                assert view.history("id") == [(1,), (2,)]
                # After a migration, applications write the table themselves.
                copy.run("ALTER SUBSCRIPTION feed DISABLE")
                copy.run("INSERT INTO copied (id) VALUES (3)")
                view.until(lambda status: any("`feed` is disabled" in notice for notice in status.notices))
                assert view.history("id") == [(1,), (2,), (3,)]
