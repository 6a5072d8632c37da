"""Mode `known`, explanations, derived views and gates after one file of a load was withdrawn."""

import json
import zipfile
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import lineate
import pytest
from program import Lineate, serving

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore::lineate.DataWarning")]

DEFINITIONS = """
project: bank
entities: [{name: card, keys: [{name: id, type: int64}]}]
views:
  - {name: paid, entity: card, event_time: at, identity: [], features: [{name: n, type: int64}]}
  - {name: sums, entity: card, events: paid, aggregates: [{name: total, sum: n, over: [3650d]}]}
  - {name: peaks, entity: card, sql: "SELECT id, max(n) OVER () AS n FROM paid"}
services:
  - {name: paid, features: [paid.n]}
  - {name: sums, features: [sums.total_3650d]}
  - {name: scoring, features: [paid.n, sums.total_3650d, peaks.n]}
"""
FILES = {"a.csv": (1, 10), "bad.csv": (2, 2000), "c.csv": (3, 30)}
CARDS = {"id": [1, 2, 3]}


@pytest.fixture
def store(tmp_path: Path) -> Iterator[lineate.Store]:
    for name, (card, n) in FILES.items():
        (tmp_path / name).write_text(f"id,at,n\n{card},2024-01-01T00:00:00Z,{n}\n")
    Lineate(tmp_path).json("apply", "-", stdin=DEFINITIONS)
    with serving(tmp_path) as server, lineate.connect(server.address) as store:
        yield store


def now() -> datetime:
    return datetime.now(UTC)


def labels(*times: datetime) -> list[dict[str, Any]]:
    return [{"id": card, "at": at} for at in times for card in CARDS["id"]]


def trained(store: lineate.Store, *times: datetime, mode: str | None = "known", service: str = "paid") -> list[Any]:
    made = store.training_set(labels(*times), service, time="at", name="set", mode=mode)
    return made.to_arrow().columns[-1].to_pylist()


def test_the_files_that_stay_count_from_their_first_load(store: lineate.Store, tmp_path: Path) -> None:
    before = now()
    load = store.ingest("paid", [tmp_path / name for name in FILES], counts_from="arrival")
    between = now()
    assert trained(store, between) == [10, 2000, 30]
    store.withdraw(load, file="bad.csv", yes=True)
    store.withdraw(load, file="c.csv", yes=True)
    assert trained(store, before, now()) == [None, None, None, 10, None, None]
    assert trained(store, between, mode=None) == [10, None, None]
    assert trained(store, between, mode="served") == [10, 2000, 30]
    Lineate(tmp_path, ["--addr", store.address]).json("dataset", "verify", "set@v1")
    for service in ("paid", "sums"):
        assert trained(store, between, service=service)[0] == 10
    store.withdraw(load, file="a.csv", yes=True)
    assert trained(store, between) == [None, None, None]


def test_a_replacement_counts_from_the_arrival_of_its_load(store: lineate.Store, tmp_path: Path) -> None:
    load = store.ingest("paid", [tmp_path / name for name in FILES], counts_from="arrival")
    between = now()
    store.ingest("paid", tmp_path / "a.csv", replace=load, yes=True)
    assert trained(store, between, now()) == [10, None, None] * 2


def test_a_new_created_time_is_that_of_the_first_load(store: lineate.Store, tmp_path: Path) -> None:
    before = now()
    load = store.ingest("paid", [tmp_path / name for name in FILES], counts_from="arrival")
    between = now()
    store.withdraw(load, file="bad.csv", yes=True)
    store.withdraw(load, file="c.csv", yes=True)
    store.apply(DEFINITIONS.replace("event_time: at", "event_time: at, created_time: known"), quiet=True, yes=True)
    store.fill("paid")
    assert trained(store, before, between, mode=None) == [None, None, None, 10, None, None]


def test_explanations_tell_the_files_apart(store: lineate.Store, tmp_path: Path) -> None:
    def withdrawn(feature: str) -> list[bool | None]:
        return [store.explain(f"p{card}").features[feature].withdrawn for card in CARDS["id"]]

    load = store.ingest("paid", [tmp_path / name for name in FILES])
    store.refresh("peaks")
    store.promote(store.register_model("risk"), "production")
    log = store.log_predictions("risk@production")
    log.add(store.get("scoring", CARDS), [0.1, 0.9, 0.2], ids=["p1", "p2", "p3"])
    log.close()
    for name, wanted in [("bad.csv", [False, True, False]), ("c.csv", [False, True, True]), ("a.csv", [True] * 3)]:
        store.withdraw(load, file=name, yes=True)
        assert withdrawn("peaks__n") == [True] * 3
        path = tmp_path / f"{name}.zip"
        Lineate(tmp_path, ["--addr", store.address]).json("explain", "p1", "--output", str(path))
        with zipfile.ZipFile(path) as archive:
            [document] = [json.loads(archive.read(one)) for one in archive.namelist() if "explanation.json" in one]
        assert document["features"]["paid__n"]["withdrawn"] == wanted[0]
        assert withdrawn("paid__n") == withdrawn("sums__total_3650d") == wanted


def test_gates_pass_once_derived_views_are_computed_again(store: lineate.Store, tmp_path: Path) -> None:
    def training_set(name: str) -> lineate.TrainingSet:
        rows = [{"id": card, "at": now(), "bad": card // 3} for card in (1, 3)]
        return store.training_set(rows, "scoring", time="at", name=name)

    def promote(dataset: lineate.TrainingSet) -> None:
        model = store.register_model("risk", datasets=[dataset])
        store.evaluate(model, test_set, [0.1, 0.9], label="bad")
        store.promote(model, "production")

    load = store.ingest("paid", [tmp_path / name for name in FILES])
    store.refresh("peaks")
    early = training_set("early")
    store.withdraw(load, file="bad.csv", yes=True)
    assert store.get("scoring", CARDS).to_dict()["peaks__n"] == [30, None, 30]
    clean, test_set = training_set("clean"), training_set("test")
    promote(clean)
    gate = "{model: risk@production, gate: {test: test@v1, label: bad, expect: [auc >= 0.9]}}"
    store.apply(f"project: bank\nmonitors: [{gate}]", quiet=True)
    with pytest.raises(lineate.GateError, match="made from withdrawn"):
        promote(early)
    promote(clean)
