"""A view follows the files of its source, and stores only what has changed."""

import random
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import lineate
import pandas as pd
import pyarrow as pa
import pytest
import requests
from feast import Entity, FeatureService, FeatureStore, FeatureView, Field, FileSource, PushSource, ValueType
from feast.repo_config import RepoConfig
from feast.types import Float64, Int64, UnixTimestamp
from lineate.feast import sources, views
from program import serving

NOW = pd.Timestamp.now("UTC").floor("s")
HOUR = pd.Timedelta("1h")
user = Entity(name="user", join_keys=["id"], value_type=ValueType.INT64)
Row = tuple[int, int, int, float]
"""A key, the ages of the event time and the created time in hours, and a value."""


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Any]:
    with serving(tmp_path_factory.mktemp("server")) as running:
        yield running
        for opened in views._stores.values():
            opened.close()


def frame(*rows: Row) -> pd.DataFrame:
    timed = [(key, NOW - event * HOUR, NOW - created * HOUR, x) for key, event, created, x in rows]
    return pd.DataFrame(timed, columns=["id", "ts", "created", "x"])


class Repository:
    """A project with the feature view `v`, whose source is one file."""

    def __init__(
        self, root: Path, server: Any, project: str, dtype: Any = Float64, *, created: str = "created", **parts: Any
    ) -> None:
        self.path = root / "rows.parquet"
        plug_ins = {
            "offline_store": {"type": "lineate.feast.OfflineStore", "store": server.address},
            "online_store": {"type": "lineate.feast.OnlineStore", "store": server.address},
            "batch_engine": {"type": "lineate.feast.ComputeEngine"},
        }
        config = RepoConfig(
            project=project,
            provider="local",
            registry=str(root / f"{project}.db"),
            entity_key_serialization_version=3,
            **plug_ins | parts,
        )
        config.repo_path = root
        self.feast, self.store = FeatureStore(config=config), views.store_of(config, server.address)
        files = FileSource(name="rows", path=str(self.path), timestamp_field="ts", created_timestamp_column=created)
        self.source = PushSource(name="stream", batch_source=files)
        self.define("v", x=dtype)

    def define(self, name: str, **features: Any) -> FeatureView:
        schema = [Field(name=feature, dtype=dtype) for feature, dtype in features.items()]
        view = FeatureView(name=name, entities=[user], schema=schema, source=self.source, ttl=10 * HOUR)
        self.feast.apply([user, view])
        return view

    def publish(self, *rows: Row) -> int:
        """Materializes a file with these rows, and returns by how many the history has grown."""
        frame(*rows).to_parquet(self.path)
        before = self.store.history("v").to_arrow().num_rows
        self.feast.materialize(NOW - 99 * HOUR, NOW)
        return self.store.history("v").to_arrow().num_rows - before

    def online(self, *keys: int) -> list[Any]:
        return self.feast.get_online_features(["v:x"], {"id": list(keys)}).to_dict()["x"]

    def historical(self, key: int, *ages: int, **options: Any) -> list[Any]:
        labels = pd.DataFrame({"id": key, "event_timestamp": [NOW - age * HOUR for age in ages]})
        return self.feast.get_historical_features(labels, ["v:x"], **options).to_arrow()["x"].to_pylist()


def changed(chance: random.Random, files: list[list[Row]], has_created: bool) -> list[Row]:
    """An earlier file, or the last one with removed, changed and added rows. No two rows tie."""
    if len(files) % 3 == 0:
        return chance.choice(files[1:-1])
    rows = {row[:3]: chance.choice([row[3], row[3], chance.random()]) for row in files[-1] if chance.random() < 0.7}
    for _ in range(30):
        age = chance.randrange(1, 26, 3)
        rows[chance.randrange(12), age, chance.randint(0, age) if has_created else age] = chance.random()
    return [(*times, x) for times, x in rows.items()]


def answers(repository: Repository, labels: pd.DataFrame | None, **options: Any) -> dict[tuple[int, Any], float | None]:
    rows = repository.feast.get_historical_features(labels, ["v:x"], **options).to_arrow().to_pylist()
    return {(row["id"], row["event_timestamp"]): row["x"] for row in rows}


@pytest.mark.parametrize(
    ("seed", "created", "parts"), [(1, "created", {}), (2, "", {}), (3, "created", {"batch_engine": "local"})]
)
def test_a_changing_source_answers_like_the_file_store_of_feast(
    tmp_path: Path, server: Any, seed: int, created: str, parts: dict[str, Any]
) -> None:
    ours = Repository(tmp_path, server, f"changing{seed}", created=created, **parts)
    of_feast = {"offline_store": "file", "online_store": {"type": "sqlite", "path": str(tmp_path / "online.db")}}
    theirs = Repository(tmp_path, server, "oracle", created=created, batch_engine="local", **of_feast)
    times = [(key, NOW - age * HOUR) for key in range(12) for age in range(-11, 27)]
    labels = pd.DataFrame(times, columns=["id", "event_timestamp"])
    chance = random.Random(seed)
    files: list[list[Row]] = [[]]
    for step in range(5):
        files.append(rows := changed(chance, files, bool(created)))
        written = frame(*rows)
        written.to_parquet(ours.path)
        # Without a materialization, an offline copy is read.
        is_materialized = step != 3
        if is_materialized:
            ours.publish(*rows)
        for only_known in (True, False):
            expected = dict.fromkeys(times) | answers(theirs, labels, filter_by_created_timestamp=only_known)
            assert answers(ours, labels, filter_by_created_timestamp=only_known) == expected, (step, only_known)
        period = {"start_date": NOW - 99 * HOUR, "end_date": NOW}
        events = zip(written["id"], written["ts"], strict=True)
        assert answers(ours, None, **period) == {event: expected[event] for event in events}, step
        pull = ours.feast._get_provider().offline_store.pull_all_from_table_or_query
        pulled = pull(ours.feast.config, ours.source.batch_source, ["id"], ["x"], "ts", created, **period)
        assert sorted(pulled.to_df()["x"]) == sorted(written["x"]), step
        if is_materialized and not parts:
            # The present is between two labels, and has the rows of the later one.
            assert ours.online(*range(12)) == [expected[key, NOW + HOUR] for key in range(12)], step
            assert ours.publish(*rows) == 0, step


def test_old_rows_go_without_a_rewrite_and_hide_no_later_push(tmp_path: Path, server: Any) -> None:
    repository = Repository(tmp_path, server, "rolling")
    rows = [(1, age, age, float(age)) for age in (6, 4, 2)]
    repository.publish(*rows)
    assert repository.publish(*rows[1:]) == 1 and repository.historical(1, 5, 3) == [None, 4.0]
    repository.feast.push("stream", frame((1, 7, 7, 7.0)))
    assert repository.historical(1, 5, 3) == [7.0, 4.0]


def test_a_lost_key_is_served_again_after_an_older_push(tmp_path: Path, server: Any) -> None:
    repository, kept = Repository(tmp_path, server, "uncovered"), (1, 2, 2, 1.0)
    repository.publish(kept, (2, 2, 2, 99.0), (3, 2, 2, 99.0))
    repository.publish(kept)
    repository.feast.push("stream", frame((2, 5, 5, 2.0)))
    assert repository.online(1, 2, 3) == [1.0, 2.0, None]
    repository.feast.write_to_offline_store("v", frame((3, 5, 5, 3.0)))
    assert repository.online(1, 2, 3) == [1.0, 2.0, 3.0] and repository.publish(kept) == 0


def test_training_has_an_older_row_that_was_pushed_to_the_server(tmp_path: Path, server: Any) -> None:
    repository, kept = Repository(tmp_path, server, "direct"), (1, 2, 2, 1.0)
    repository.publish(kept, (2, 2, 2, 99.0))
    repository.publish(kept)
    assert repository.historical(2, 3, 0) == [None, None]
    repository.store.push("v", frame((2, 5, 5, 2.0)))
    assert repository.historical(2, 3, 0) == [2.0, 2.0]
    repository.publish(kept)
    assert repository.online(1, 2) == [1.0, 2.0]


def test_a_view_with_ids_gets_whole_files(tmp_path: Path, server: Any, caplog: Any) -> None:
    repository = Repository(tmp_path, server, "ids", Int64)
    store, view = repository.store, replace(repository.store.view("v"), identity=["x"])
    sums = lineate.Aggregates("sums", view.entity, view, {"x": lineate.Sum("x", over="1d")})
    store.apply(lineate.Service("total", [sums]), yes=True, quiet=True)
    rows = [(1, 5, 5, 1), (1, 5, 5, 2), (1, 3, 3, 4), (1, -3, 0, 8)]
    assert [repository.publish(*rows) for _ in range(2)] == [3, 0] and "keeps rows" in caplog.text
    assert store.get("total", {"id": [1]}).to_arrow()["sums__x_1d"].to_pylist() == [7]
    repository.publish(*rows[:3])
    assert repository.online(1) == repository.historical(1, 0) == [4]


def test_windows_do_not_count_lost_rows(tmp_path: Path, server: Any) -> None:
    repository = Repository(tmp_path, server, "windows", created="")
    store, view = repository.store, replace(repository.store.view("v"), identity=[])
    sums = lineate.Aggregates("sums", view.entity, view, {"x": lineate.Sum("x", over="1d")})
    store.apply(lineate.Service("total", [sums]), yes=True, quiet=True)
    rows = pa.table(frame((1, 8, 8, 1.0), (1, 6, 6, 2.0), (1, 4, 4, 4.0)))
    sources.copy_range(store, view, rows, name="all")
    between = [{"id": 1, "event_timestamp": pd.Timestamp.now("UTC")}]
    assert sources.copy_range(store, view, rows.slice(1, 1), name="all") == 2
    assert store.get("total", {"id": [1]}).to_arrow()["sums__x_1d"].to_pylist() == [2.0]
    with pytest.raises(lineate.InvalidError, match="mode known cannot answer"):
        store.training_set(between, "v", mode="known")


def test_a_restored_file_gives_its_earlier_answers(tmp_path: Path, server: Any) -> None:
    repository = Repository(tmp_path, server, "restored")
    good = [(1, 8, 8, 1.0), (1, 8, 6, 2.0), (1, 2, 2, 3.0), (2, 12, 12, 4.0), (3, 5, 5, 5.0)]
    bad = [*good[:-1], (1, 8, 5, 99.0), (1, 4, 4, 99.0), (2, 5, 5, 99.0), (3, 5, 5, 99.0), (4, 1, 1, 99.0)]
    assert repository.publish(*good) == 5
    for _ in range(2):
        repository.publish(*bad)
        assert repository.online(1, 2, 3, 4) == [3.0, 99.0, 99.0, 99.0]
        repository.publish(*good)
        assert repository.online(1, 2, 3, 4) == [3.0, None, 5.0, None]
    assert repository.historical(1, 7, 5, 3, 0) == [2.0, 2.0, 2.0, 3.0]
    assert repository.historical(1, 7, 5, 3, filter_by_created_timestamp=True) == [1.0, 2.0, 2.0]
    assert repository.historical(2, 4, 2, 1) == [4.0, 4.0, None], "the TTL counts from the remaining row"
    assert repository.publish(*reversed(good)) == 0
    assert repository.publish(*good, (3, 1, 1, 6.0)) == 1


def test_pushed_rows_stay_also_in_a_new_version(tmp_path: Path, server: Any) -> None:
    repository = Repository(tmp_path, server, "pushed", Int64)
    kept, lost_later = (1, 5, 5, 1), (4, 1, 1, 99)
    repository.publish(kept, (2, 1, 1, 99), lost_later)
    repository.feast.push("stream", frame((1, 5, 5, 6), (2, 3, 3, 7), (3, 3, 3, 8)))
    repository.publish(kept, lost_later)
    assert repository.publish(kept, lost_later) == 0
    assert repository.online(1, 2, 3, 4) == [6, 7, 8, 99]
    repository.define("v", x=Float64)
    repository.publish(kept)
    assert repository.online(2, 3, 4) == [7.0, 8.0, None]


def test_loads_of_whole_files_are_repaired_but_not_by_training(tmp_path: Path, server: Any) -> None:
    repository = Repository(tmp_path, server, "repaired")
    good = (1, 5, 5, 1.0)
    repository.publish(good)
    frame(good, (1, 1, 1, 99.0)).to_parquet(repository.path)
    repository.store.ingest("v", repository.path)
    repository.store.ingest("v", frame((2, 1, 1, 2.0)), name=f"/backfill{repository.path}.old")
    frame(good).to_parquet(repository.path)
    assert repository.historical(1, 0) == [1.0] and repository.online(1) == [99.0]
    assert repository.publish(good) == -1 and repository.online(1, 2) == [1.0, 2.0]


def test_a_star_in_a_path_stays_in_its_directory(tmp_path: Path, server: Any) -> None:
    repository = Repository(tmp_path, server, "starred")
    store, source = repository.store, FileSource(name="a/b", path=str(tmp_path / "*.parquet"), timestamp_field="ts")
    repository.publish((1, 5, 5, 1.0))
    store.ingest("v", frame((2, 1, 1, 2.0)), name=str(tmp_path / "lost.parquet"))
    store.ingest("v", frame((3, 1, 1, 3.0)), name=str(tmp_path / "backfill" / "kept.parquet"))
    sources._load(store, sources._files_of(repository.feast.config, source, may_be_empty=False), store.view("v"), None)
    assert repository.online(1, 2, 3) == [1.0, None, 3.0]


def test_a_hidden_directory_is_no_part_of_a_source(tmp_path: Path, server: Any) -> None:
    repository = Repository(tmp_path, server, "hidden")
    store, source = repository.store, FileSource(name="all", path=str(tmp_path), timestamp_field="ts")
    repository.publish((1, 5, 5, 1.0))
    store.ingest("v", frame((2, 1, 1, 2.0)), name=str(tmp_path / "monday" / "lost.parquet"))
    store.ingest("v", frame((3, 1, 1, 3.0)), name=str(tmp_path / "_backfill" / "kept.parquet"))
    sources._load(store, sources._files_of(repository.feast.config, source, may_be_empty=False), store.view("v"), None)
    assert repository.online(1, 2, 3) == [1.0, None, 3.0]


def test_a_backfill_that_was_loaded_with_the_source_stays(tmp_path: Path, server: Any) -> None:
    repository, backfill = Repository(tmp_path, server, "mixed"), tmp_path / "zero.parquet"
    repository.publish((1, 5, 5, 1.0))
    frame((1, 5, 5, 1.0), (3, 5, 5, 3.0)).to_parquet(repository.path)
    frame((2, 1, 1, 2.0)).to_parquet(backfill)
    repository.store.ingest("v", [repository.path, backfill])
    assert repository.publish((1, 5, 5, 1.0)) == 1
    assert repository.online(1, 2, 3) == [1.0, 2.0, None]


def test_erased_and_held_rows_are_not_stored_again(tmp_path: Path, server: Any) -> None:
    repository = Repository(tmp_path, server, "erased")
    store, rows = repository.store, [(1, 5, 5, 1.0), (2, 5, 5, 2.0), (3, 5, 5, -3.0)]
    view = replace(store.view("v"), rules=[lineate.Rule("positive", "x > 0", "hold")])
    store.apply(view, yes=True, quiet=True)
    repository.publish(*rows, (4, 5, 5, 4.0))
    server.client.json("erase", "--entity", f"erased/{view.entity.name}=2", "--order", "a request", "--yes")
    assert repository.publish(*rows) == 1
    assert repository.online(1, 2, 3, 4) == [1.0, None, None, None]
    assert store.history("v_held").to_arrow().num_rows == 1


def test_a_range_changes_no_other_times(tmp_path: Path, server: Any) -> None:
    repository = Repository(tmp_path, server, "ranges")
    store, view = repository.store, repository.store.view("v")
    rows = pa.table(frame((1, 8, 8, 1.0), (1, 6, 6, 2.0), (2, 4, 4, 3.0)))
    middle = {"name": "middle", "start": NOW - 6 * HOUR, "end": NOW - 4 * HOUR}
    assert sources.copy_range(store, view, rows, **middle) == 1
    assert sources.copy_range(store, view, rows.to_reader(), name="all") == 2
    assert [sources.copy_range(store, view, rows.slice(0, 0), **middle) for _ in range(2)] == [1, 0]
    assert repository.online(1, 2) == [1.0, 3.0]


def test_the_server_knows_spellings_and_push_sources(tmp_path: Path, server: Any) -> None:
    repository = Repository(tmp_path, server, "spelled")
    scores = repository.define("Scores", CreditScore=Float64, ts=UnixTimestamp)
    repository.feast.apply([FeatureService(name="risk", features=[scores[["CreditScore"]]])])
    repository.feast.materialize(NOW - HOUR, NOW)

    def post(route: str, **body: Any) -> Any:
        answer = requests.post(f"http://{server.address}/feast/spelled/{route}", json=body, timeout=60)
        assert answer.ok, answer.text
        return answer

    def get(**body: Any) -> dict[str, Any]:
        answer = post("get-online-features", entities={"id": [1]}, **body).json()
        values = [column["values"][0] for column in answer["results"]]
        return dict(zip(answer["metadata"]["feature_names"], values, strict=True))

    times = dict.fromkeys(["ts", "created"], [NOW.isoformat()])
    post("push", push_source_name="stream", df={"id": [1], "x": [1.0], "CreditScore": [2.0], **times})
    assert get(feature_service="risk") == {"id": 1, "CreditScore": 2.0}
    assert get(feature_service="risk", full_feature_names=True) == {"id": 1, "Scores__CreditScore": 2.0}
    assert get(features=["v:x", "Scores:ts"]) == {"id": 1, "x": 1.0, "ts": NOW.timestamp()}


def test_a_push_fails_if_one_view_of_its_source_refuses_it(tmp_path: Path, server: Any) -> None:
    repository = Repository(tmp_path, server, "partly")
    repository.define("w", y=Float64)

    def push(x: Any, y: Any) -> requests.Response:
        rows = {"id": [1], "x": [x], "y": [y], "ts": [NOW.isoformat()], "created": [NOW.isoformat()]}
        body = {"push_source_name": "stream", "df": rows}
        return requests.post(f"http://{server.address}/feast/partly/push", json=body, timeout=60)

    answers = [push(1.0, "text"), push("text", 2.0), push(3.0, 4.0)]
    assert [answer.status_code for answer in answers] == [400, 400, 200]
    assert "the rows were written to `v`, but the push stopped at `w`: " in answers[0].text
    assert "were written" not in answers[1].text
    found = repository.feast.get_online_features(["v:x", "w:y"], {"id": [1]}).to_dict()
    assert (found["x"], found["y"]) == ([3.0], [4.0])


def test_an_earlier_model_passes_its_gate_in_a_governed_project(tmp_path: Path, server: Any) -> None:
    repository = Repository(tmp_path, server, "governed")
    store = repository.store
    server.client.json("access", "govern", "governed", "--keep", "400d")
    repository.publish(*((key, 5, 5, float(key)) for key in range(4)), (2, 1, 1, 99.0))
    labels = pd.DataFrame({"id": range(4), "event_timestamp": NOW, "label": [0, 1, 0, 1]})
    training, test = store.training_set(labels[:2], "v", name="train"), store.training_set(labels[2:], "v", name="test")
    gate = lineate.Gate(test, label="label", expect="auc >= 0.9")
    store.apply(lineate.Monitor("risk@production", gate=gate), yes=True, quiet=True)
    model = store.register_model("risk", datasets=[training])
    store.evaluate(model, test, [0.1, 0.9], label="label")
    repository.publish((0, 5, 5, 7.0), (2, 5, 5, 2.0))
    assert repository.online(0, 1, 2) == [7.0, None, 2.0]
    store.promote(model, "production")
