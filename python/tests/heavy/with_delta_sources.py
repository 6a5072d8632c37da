"""Sources in Delta tables: identities, gaps, features of the protocol, files elsewhere, and a table in S3."""

import base64
import datetime as dt
import json
import os
import shutil
import string
import struct

import pyarrow as pa
import pytest
from deltalake import DeltaTable, write_deltalake
from followed import Followed, store_with
from source_servers import S3
from test_source_delta import AT, FEED, N, lake, rows  # noqa: F401

B85 = f"{string.digits}{string.ascii_uppercase}{string.ascii_lowercase}!#$%&()*+-;<=>?@^_`{{|}}~"
Z85 = f"{string.digits}{string.ascii_lowercase}{string.ascii_uppercase}.-:+=^!/*?&<>()[]{{}}@%$#"


@pytest.fixture
def here(lake):  # noqa: F811
    return lake


def entry(table, version):
    return table / f"_delta_log/{version:020}.json"


def actions(table, version, kind):
    return [
        action[kind] for action in map(json.loads, entry(table, version).read_text().splitlines()) if kind in action
    ]


def commit(table, version, *lines):
    """Writes a version that delta-rs cannot write."""
    (hidden := table / "entry").write_text("\n".join(map(json.dumps, lines)))
    hidden.rename(entry(table, version))


def deletion_vector(*deleted):
    """An inline one: a magic number, and a Roaring bitmap with one array of row numbers."""
    count = len(deleted)
    bitmap = struct.pack(f"<IQIIIHHI{count}H", 1681511377, 1, 0, 12346, 1, 0, count - 1, 16, *deleted)
    text = base64.b85encode(bitmap, pad=True).decode().translate(str.maketrans(B85, Z85))
    return {"storageType": "i", "pathOrInlineDv": text, "sizeInBytes": len(bitmap), "cardinality": count}


def test_of_two_appended_rows_the_later_one_wins_in_a_snapshot(here):
    for value in range(5):
        here.write("repeated", rows({1: value}))
    with here.follow("repeated") as view:
        assert view.values("n", [1]) == [4]


def test_rows_have_the_times_of_their_versions(here):
    table, times = here.directory / "timed", [AT + dt.timedelta(days=days) for days in (1, 2, 0)]
    here.write("timed", rows({1: 0}).drop_columns("at"), configuration=FEED)
    os.utime(entry(table, 0), (times[0].timestamp(),) * 2)
    with here.follow("timed", **{"from": {"at": "__timestamp"}}) as view:
        view.wait()
        with view.paused():
            for version in (1, 2):
                here.table("timed").update({"n": str(version)})
                os.utime(entry(table, version), (times[version].timestamp(),) * 2)
        # The clock of the last one has stepped back.
        assert view.history("n", "at") == [(0, times[0]), (1, times[1]), (2, times[1] + dt.timedelta(microseconds=1))]


def test_an_updated_event_is_deleted_and_written_again(here):
    here.write("events", rows({1: 10}, event=["a"]), configuration=FEED)
    with here.follow("events", N | {"event": "string"}, identity=["event"]) as view:
        view.wait()
        here.table("events").update({"event": "'b'"})
        assert view.history("event", "__deleted") == [("a", False), ("a", True), ("b", False)]


def test_rows_without_identity_stop_at_an_update_but_not_at_a_merge_that_inserts(here):
    def merge(values):
        merging = here.table("log").merge(rows(values), "s.id = t.id", source_alias="s", target_alias="t")
        merging.when_matched_update_all().when_not_matched_insert_all().execute()

    here.write("log", rows({1: 10}), configuration=FEED)
    with here.follow("log", identity="row") as view:
        view.wait()
        merge({2: 20})
        assert view.history("id", "n") == [(1, 10), (2, 20)]
        merge({1: 11, 3: 30})
        assert "identity: row" in view.error("stopped")
        assert "updates and deletions of version 2 are left out" in view.accept_gap()
        assert view.history("id", "n") == [(1, 10), (2, 20), (3, 30)]


def test_turning_the_feed_on_is_enough_to_go_on(here):
    here.write("later", rows({1: 10, 2: 20}))
    with here.follow("later") as view:
        view.wait()
        here.table("later").delete("id = 1")
        view.error("stopped")
        here.table("later").alter.set_table_properties(FEED)
        here.store.resume_source("later")
        assert view.values("n", [1, 2]) == [None, 20]


def test_expired_versions_are_named_and_the_rest_is_read_once(here):
    here.write("expired", rows({0: 0}))
    with here.follow("expired", identity="row") as view:
        view.wait()
        with view.paused():
            for version in range(1, 5):
                here.write("expired", rows({version: version}))
                if version == 3:
                    here.table("expired").create_checkpoint()
            for version in range(3):
                entry(here.directory / "expired", version).unlink()
        assert view.error("stopped").startswith("versions 1 to 2 ")
        assert "versions 1 to 2 are lost" in view.accept_gap()
        assert view.history("id") == [(0,), (3,), (4,)]


def test_a_recreated_table_stops_and_places_stay_unique(here):
    here.write("again", rows({1: 10, 2: 2**40}))
    with here.follow("again", {"n": "int32"}) as view:
        assert view.wait().rejected == 1
        [earlier] = view.rejected()
        with view.paused():
            shutil.rmtree(here.directory / "again")
            # A rejection with the same error and payload would keep its first place.
            here.write("again", rows({1: 10, 2: 2**41}))
            here.write("again", rows({3: 30}))
        assert "was recreated" in view.error("stopped")
        assert "read from its start" in view.accept_gap()
        assert view.values("n", [1, 2, 3]) == [10, None, 30]
        # The comparison clears the rejection of the old table.
        [later] = view.rejected()
        assert later["place"] != earlier["place"] and view.status().rejected == 1


def test_a_column_that_was_added_meanwhile_is_null_in_earlier_versions(here):
    here.write("wider", rows({1: 10}))
    with here.follow("wider") as view:
        view.wait()
        with view.paused():
            here.write("wider", rows({2: 20}))
            here.write("wider", rows({3: 30}, note=["new"]), schema_mode="merge")
            view.define(N | {"note": "string"})
        assert (view.values("n", [2, 3]), view.values("note", [2, 3])) == ([20, 30], [None, "new"])


def test_mapped_columns_follow_their_renaming(here):
    table, nested = here.directory / "mapped", {"inner": "struct<a:int64>"}
    here.write("mapped", rows({1: 10}, inner=[{"a": 1}]), configuration={"delta.columnMapping.mode": "name"})
    with here.follow("mapped", N | nested) as view:
        assert view.values("inner", [1]) == [{"a": 1}]
        with view.paused():
            here.write("mapped", rows({2: 20}, inner=[{"a": 2}]))
            [metadata] = actions(table, 0, "metaData")
            renamed = metadata["schemaString"].replace('"name":"n"', '"name":"N"')
            commit(table, 2, {"metaData": metadata | {"schemaString": renamed}})
        assert (view.values("n", [2]), view.values("inner", [2])) == ([20], [{"a": 2}])


def test_deletion_vectors_hide_delete_and_restore_rows(here):
    table, ids = here.directory / "vectors", [0, 1, 1500, 2499]
    here.write("vectors", rows({key: key for key in range(2500)}), configuration=FEED)
    [plain] = actions(table, 0, "add")
    first, second = (plain | {"deletionVector": deletion_vector(*deleted)} for deleted in ([0, 1500], [0, 2499]))
    features = {"readerFeatures": ["deletionVectors"], "writerFeatures": ["deletionVectors", "changeDataFeed"]}
    protocol = {"minReaderVersion": 3, "minWriterVersion": 7, **features}
    commit(table, 1, {"protocol": protocol}, {"remove": plain}, {"add": first})
    with here.follow("vectors") as view:
        assert view.values("n", ids) == [None, 1, None, 2499]
        commit(table, 2, {"remove": first}, {"add": second})
        assert view.values("n", ids) == [None, 1, 1500, None]
        assert len(view.history("id")) == 2498 + 2


@pytest.mark.parametrize("way", ["parent", "absolute", "link"])
def test_a_file_outside_of_the_connection_is_not_read(here, way):
    table, outside = here.directory / way, here.directory.parent / f"outside_{way}"
    write_deltalake(outside, rows({9: 90}))
    [add] = actions(outside, 0, "add")
    here.write(way, rows({1: 10}))
    (table / "linked").symlink_to(outside)
    directory = {"parent": f"../../{outside.name}", "absolute": outside.as_uri(), "link": "linked"}[way]
    with here.follow(way) as view:
        view.wait()
        commit(table, 1, {"add": add | {"path": f"{directory}/{add['path']}"}})
        assert "leads outside of the `url` of the connection" in view.error("retrying")
        assert here.store.history(way).to_arrow()["id"].to_pylist() == [1]


def test_a_version_with_more_updates_than_fit_in_memory(here):
    count = 1_800_000
    ids, at = pa.array(range(count)), pa.repeat(pa.scalar(AT, pa.timestamp("us", "UTC")), count)
    here.write("large", rows({-2: 0, -1: 0, 0: 0, 1: 0}), configuration=FEED)
    here.write("large", pa.table({"id": ids, "at": at, "n": ids}).slice(2))
    with here.follow("large"):
        here.store.wait_for_source("large", timeout="20m")
        here.write("large", pa.table({"id": ids, "at": at, "n": ids}), mode="overwrite")
        here.store.wait_for_source("large", timeout="20m")
        history = here.store.history("large").to_arrow()
    assert history.num_rows == (2 + count) + count + 2
    assert sorted(history.filter(history["__deleted"])["id"].to_pylist()) == [-2, -1]


def test_a_table_in_s3(tmp_path):
    with S3() as s3:
        url, settings = f"{s3.bucket()}/lake", {name.lower(): value for name, value in s3.env.items()}
        del settings["aws_ec2_metadata_disabled"]
        write_deltalake(f"{url}/far", rows({1: 10, 2: 20}), configuration=FEED, storage_options=settings)
        with store_with(tmp_path / "store", {"name": "lake", "url": url, "options": settings}) as store:
            with Followed(store, "far", {"connection": "lake", "delta": "far"}, N) as view:
                assert view.values("n", [1, 2]) == [10, 20]
                DeltaTable(f"{url}/far", storage_options=settings).update({"id": "3"}, predicate="id = 1")
                assert view.values("n", [1, 2, 3]) == [None, 20, 10]
