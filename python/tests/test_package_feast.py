"""Feast: its repositories on a store, and as definitions."""

import json
import tarfile
import threading
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from types import SimpleNamespace

import feast_packages
import lineate
import lineate.feast
import pyarrow as pa
import pyarrow.flight as flight
import pyarrow.parquet as pq
import pytest
from lineate._client import Client
from lineate._connection import Access
from lineate.feast import sources, views
from program import ROOT, serving


@pytest.mark.long
def test_feast_repositories_work_on_a_store_and_become_definitions():
    """Runs everything in `with_feast` in one process, because it takes seconds to import Feast."""
    ended = feast_packages.run("-m", "pytest", "tests/with_feast", "-o", "filterwarnings=", "--durations=5")
    printed = ended.stdout.decode()
    assert ended.returncode == 0 and " passed" in printed, printed + ended.stderr.decode()


def test_a_directory_without_a_repository_is_refused(tmp_path):
    with pytest.raises(lineate.NotFoundError, match="feature_store.yaml"):
        lineate.feast.read(tmp_path)


def test_feast_keeps_the_rules_that_a_view_was_given(place):
    entity, rules = lineate.Entity("e", {"k": "int64"}), [lineate.Rule("positive", "x > 0", "reject")]
    with serving(place.directory) as server, lineate.connect(server.address, project="shop") as store:
        store.apply(lineate.View("v", entity, {"x": "int64"}, rules=rules, fresh="2h"), quiet=True)
        before = store.view("v")
        views._apply(store, [lineate.View("v", entity, {"x": "int64", "y": "int64"})], [])
        after = store.view("v")
    assert (list(after.features), list(after.rules), after.fresh) == (["x", "y"], rules, before.fresh)


def test_feast_goes_on_without_upgrading_a_view(place):
    with tarfile.open(ROOT / "crates/lineate/tests/fixtures/revision-5.tar.gz") as archive:
        archive.extractall(place.directory, filter="data")
    with serving(place.directory) as server, lineate.connect(server.address, project="shop") as store:
        profile = views.with_own_times(store.view("profile"))
        new = views.with_own_times(lineate.View("new", profile.entity, {"x": "int64"}))
        views._apply(store, [profile, new], [lineate.Service("tiers", ["profile.tier", "new.x"])])
        # The corrected revision has tier 2.
        assert store.get("tiers", {"id": 1})[0]["profile__tier"] == 1
        with pytest.raises(lineate.ConflictError, match="profile@v1 has revision 5"):
            views._apply(store, [replace(profile, ttl="30d")], [])
        assert store._describe("view", "profile").view.version == 1


def test_commands_of_feast_need_a_role_in_the_one_project_that_has_their_view(place):
    place.json("init")
    admin = place.json("access", "grant", "admin", "--role", "operate")["token"]
    rows = pa.table({"k": [1], "event_timestamp": pa.array([0], pa.timestamp("us", "UTC")), "x": [2]})
    view = lineate.View("v", lineate.Entity("e", {"k": "int64"}), {"x": "int64"})
    command = {"feature_view_names": ["v"], "data_source_proto": '{"name": "v"}', "project": "shop"}
    command |= {"feature_refs": ["v:x"], "retrieve_func": "get_historical_features", "data_source_name": "saved"}
    with serving(place.directory) as server, flight.connect(f"grpc://{server.address}") as client:
        for project in ("shop", "depot"):
            with lineate.connect(server.address, project=project, token=admin) as store:
                store.apply(view, quiet=True)
        grant = ("access", "grant", "--project", "shop", "--token", admin)
        reader, writer = (server.client.json(*grant, role, "--role", role)["token"] for role in ("read", "write"))

        def put(api: str, token: str) -> None:
            descriptor = flight.FlightDescriptor.for_command(json.dumps({"api": api, **command}))
            options = flight.FlightCallOptions(headers=[(b"authorization", f"Bearer {token}".encode())])
            stream, _ = client.do_put(descriptor, rows.schema, options)
            stream.write_table(rows)
            stream.close()

        put("validate_data_source", reader)
        for api in ("offline_write_batch", "write_logged_features", "persist"):
            with pytest.raises(flight.FlightUnauthorizedError):
                put(api, reader)
        put("offline_write_batch", writer)
        put("persist", writer)
        with pytest.raises(pa.ArrowInvalid, match="the projects `depot` and `shop` both have `v`"):
            put("offline_write_batch", admin)


def test_a_lookup_does_not_wait_for_an_upload(tmp_path, monkeypatch):
    address, config = "127.0.0.1:1", SimpleNamespace(project="shop", repo_path=None)
    store = lineate.Store(Client(address, "shop", Access()))
    monkeypatch.setitem(views._stores, (address, "shop"), store)
    has_begun, may_end = threading.Event(), threading.Event()
    monkeypatch.setattr(sources, "_send", lambda *_, **__: has_begun.set() or may_end.wait(60))
    pq.write_table(pa.table({"k": [1], "x": [2]}), tmp_path / "rows.parquet")
    view = lineate.View("v", lineate.Entity("e", {"k": "int64"}), {"x": "int64"})
    with ThreadPoolExecutor() as threads:
        files = sources._Files("rows", [sources._Part(str(tmp_path / "rows.parquet"))])
        upload = threads.submit(sources._load, store, files, view, None)
        try:
            assert has_begun.wait(60)
            assert threads.submit(views.store_of, config, address).result(10) is store
        finally:
            may_end.set()
        upload.result()
