"""Writes and promotions after a definition has changed."""

import lineate
import pandas as pd
import pytest
from program import serving

pytestmark = pytest.mark.filterwarnings("ignore::lineate.DataWarning")

USER = lineate.Entity("user", {"id": "int64"})
TIME = pd.Timestamp("2024-01-01", tz="UTC")


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with serving(tmp_path_factory.mktemp("changed")) as started:
        yield started


@pytest.fixture(scope="module")
def store(server):
    with lineate.connect(server.address) as connected:
        yield connected


def define(store, name: str, features: str, **options) -> None:
    """Applies a view with an integer feature for each letter, and the service `of_NAME`."""
    view = lineate.View(name, USER, dict.fromkeys(features, "int64"), event_time="ts", **options)
    store.apply(view, lineate.Service(f"of_{name}", [view]), yes=True, quiet=True)


def served(store, service: str) -> list:
    return list(store.get(service, {"id": 1})[0].values())


def test_fill_advises_no_second_load_of_events_without_ids(store):
    define(store, "clicks", "a", identity="row")
    with pytest.raises(lineate.InvalidError, match="count twice, so replace each earlier load"):
        store.fill("clicks", values=pd.DataFrame([{"id": 1, "ts": TIME, "a": 1}]))
