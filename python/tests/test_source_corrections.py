"""Sources whose first definition was wrong, and is corrected as their messages advise."""

import deltalake
import lineate
import pyarrow as pa
import pytest
from program import DEADLINE_S
from test_source_changes import DEFINITIONS, row, topic  # noqa: F401

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore::lineate.DataWarning")]


def test_debezium_is_advised_and_a_retry_takes_its_tombstones(topic):  # noqa: F811
    topic.follow("format: json")
    topic.change("c", 1, after=row(1, 5))
    topic.change("c", 2, after=row(2, 6))
    topic.change("d", 3, before=row(2, 6))
    topic.send(None, 3, "2")
    assert topic.wait().rejected == 4
    errors = topic.rows("SELECT error FROM v_rejected")
    topic.follow("changes: debezium")
    topic.store.retry_source("v")
    assert topic.served(1, 2) == [5, None]
    assert topic.wait().rejected == 0
    assert all("`changes: debezium`" in error for (error,) in errors)


def test_a_retried_tombstone_spares_a_key_that_came_back(topic):  # noqa: F811
    topic.follow("format: json")
    topic.send(row(1, 5), 1, "1")
    topic.send(row(2, 6), 1, "2")
    topic.wait()
    topic.send(None, 2, "1")
    topic.send(None, 2, "2")
    topic.send(row(2, 7), 3, "2")
    assert topic.wait().rejected == 2
    topic.follow("changes: upsert")
    topic.store.retry_source("v")
    assert topic.served(1, 2) == [None, 7]
    [(error,)] = topic.rows("SELECT error FROM v_rejected")
    assert "send the deletion again" in error


def test_another_condition_names_the_replay(topic, capsys):  # noqa: F811
    topic.follow("where: {type: payed}")
    topic.store.apply(DEFINITIONS.replace("VIEW", "").replace("SOURCE", "where: {type: paid}"))
    assert '`store.replay_source("v", plan=True)`' in capsys.readouterr().out


def test_a_mirror_of_delta_is_compared_when_its_condition_changes(tmp_path):
    deltalake.write_deltalake(tmp_path / "lake/t", pa.Table.from_pylist([row(1, 5.0), row(2, 6.0, number=2)]))
    connection = {"name": "c", "projects": ["main"], "url": (tmp_path / "lake").as_uri()}
    definitions = DEFINITIONS.replace("VIEW", "").replace("topic: t", "delta: t, changes: mirror")
    with lineate.open(tmp_path / "store", connections=[connection]) as store:
        for source, expected in [
            ("where: {number: 1}", [5, None]),
            ("where: {number: 2}", [None, 6]),
            ("every: 1m", [5, 6]),
        ]:
            store.apply(definitions.replace("SOURCE", source), quiet=True)
            store.wait_for_source("v", timeout=DEADLINE_S)
            assert store.get("s", {"id": [1, 2]}).to_dict()["v__amount"] == expected
