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


def test_a_pushed_file_keeps_the_columns_of_an_earlier_version(server, store, tmp_path):
    def push(row: str) -> dict:
        (tmp_path / "rows.csv").write_text(f"id,ts,a,b\n{row}\n")
        return server.client.json("push", "pay", tmp_path / "rows.csv")

    define(store, "pay", "ab")
    push("1,2024-01-01T00:00:00Z,1,2")
    define(store, "pay", "a")
    notices = push("1,2024-01-02T00:00:00Z,3,4")["notices"]
    assert [notice["column"] for notice in notices] == ["b"]
    assert served(store, "of_pay@v1") == [3, 4]
    assert served(store, "of_pay@v2") == [3]

    # A column that no version needs can have any values.
    server.client.json("retire", "service:of_pay@v1", "--yes")
    push("1,2024-01-03T00:00:00Z,5,text")
    assert served(store, "of_pay@v2") == [5]
