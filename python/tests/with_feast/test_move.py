"""`move` and `compare`, with Feast's own stores."""

import json
import random
import sys
from collections.abc import Iterator
from dataclasses import replace
from datetime import timedelta
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import feast
import lineate
import numpy as np
import pandas as pd
import psycopg
import pytest
from feast.infra.offline_stores.dask import DaskOfflineStore
from feast.repo_operations import init_repo, parse_repo
from feast.types import Array, Float32, Float64, Int64, String, UnixTimestamp
from feast.utils import _get_fields_with_aliases
from lineate.feast import sources, views
from lineate.feast.__main__ import main
from lineate.feast._move import answers, origin
from lineate.feast.expressions import expressions_of
from lineate.feast.translation import Output
from program import Lineate
from source_servers import HOST
from source_servers import postgresql as postgresql

pytestmark = pytest.mark.long

NOW, DAY = pd.Timestamp.now("UTC").floor("s"), timedelta(days=1)
USER = feast.Entity(name="user", join_keys=["Id"], value_type=feast.ValueType.INT64)


@pytest.fixture
def store(place: Lineate, monkeypatch: pytest.MonkeyPatch) -> Iterator[lineate.Store]:
    monkeypatch.chdir(place.directory)
    monkeypatch.setattr(answers, "SAMPLED_EVENTS", 10)
    with lineate.open("store", project="shop") as opened:
        yield opened


def run(command: str, *words: str) -> dict[str, Any]:
    """The report. The files of the repository must stay as they are."""

    def files() -> dict[Path, bytes]:
        return {path: path.read_bytes() for path in Path("shop").rglob("*") if path.is_file()}

    before = files()
    code = main([command, "shop", "--store", "store", *words])
    report = json.loads(Path("moved/report.json").read_text())
    assert files() == before and code == (1 if report["unaccepted"] else 0)
    return report


def repository(**settings: Any) -> feast.FeatureStore:
    Path("shop").mkdir(exist_ok=True)
    usual = {"project": "shop", "provider": "local", "registry": "registry.db", "online_store": {"path": "online.db"}}
    Path("shop/feature_store.yaml").write_text(json.dumps(usual | {"entity_key_serialization_version": 3} | settings))
    return feast.FeatureStore(str(Path("shop").resolve()))


def scores(rows: pd.DataFrame, **options: Any) -> feast.FeatureView:
    rows.to_parquet("shop/scores.parquet")
    source = feast.FileSource(name="file", path="scores.parquet", timestamp_field="ts")
    usual = {"name": "Scores", "entities": [USER], "schema": [feast.Field(name="Score", dtype=Float32)]}
    return feast.FeatureView(source=source, **usual | options)


def history() -> pd.DataFrame:
    return pd.DataFrame([{"Id": n % 7, "ts": NOW - (n + 1) * DAY, "Score": n / 2} for n in range(60)])


def database_of(uri: str, postgresql: Any) -> dict[str, Any]:
    place = {"host": HOST, "port": postgresql.port, "database": uri.rpartition("/")[2]}
    return place | {"type": "postgres", "user": "postgres", "password": "unused", "sslmode": "disable"}


def test_what_feast_init_generates_is_moved_once(store: lineate.Store) -> None:
    init_repo("shop", "local")
    with lineate.feast.repository.inside(Path("shop/feature_repo")):
        contents, fs = parse_repo(Path.cwd()), feast.FeatureStore(str(Path.cwd()))
        fs.apply([one for kind in contents for one in kind])
        fs.materialize(NOW - 30 * DAY, NOW, ["driver_hourly_stats", "driver_hourly_stats_fresh"])
    del sys.modules["feature_definitions"]
    report = run("move")
    # That view has no rows.
    assert report["unaccepted"] == ["not-compared:driver_quality_labels"]
    assert report["totals"]["rows_equal"] > 3600 and report["totals"]["changed_by_default_mode"] > 0
    view = store.view("driver_hourly_stats_fresh")
    assert (view.entity.name, view.features["conv_rate"]) == ("driver", "float32")
    assert view.tags["feast_push_source"] == "driver_stats_push_source"
    before = store.views(), store.services()
    again = run("move", "--accept", "not-compared:driver_quality_labels")
    assert again["passed"] and again["totals"]["stored_rows"] == 0 and again["run"] == "run:shop/feast_move@v2"
    assert (store.views(), store.services()) == before and not store.datasets()
    views.end_lookups(store, [view])
    assert "feast_push_source" not in store.view(view.name).tags and store.views() == before[0]


def test_each_change_fails_and_an_interrupted_move_continues(
    store: lineate.Store, monkeypatch: pytest.MonkeyPatch
) -> None:
    fs, rows, copy_range = repository(), history(), sources.copy_range
    fs.apply([USER, scores(rows, online=False)])
    monkeypatch.setattr(origin, "RANGE_VALUES", 200)
    errors = [lineate.UnavailableError("the server is gone"), KeyboardInterrupt()]

    def interrupted(*arguments: Any, **named: Any) -> int:
        if named["end"] is None:
            raise errors.pop()
        return copy_range(*arguments, **named)

    with monkeypatch.context() as patch:
        patch.setattr(sources, "copy_range", interrupted)
        assert [main(["move", "shop", "--store", "store"]) for _ in range(2)] == [130, 1]
    assert not Path("moved/report.json").exists()
    assert run("compare")["totals"]["rows_different"] == 20
    report = run("move")
    assert report["passed"] and report["totals"]["stored_rows"] == 20
    assert [one["feast"] == one["lineate"] for one in report["results"][0]["ranges"]] == [True] * 3

    value, time = rows.copy(), rows.copy()
    value.loc[30, "Score"] += 1e-12
    time.loc[30, "ts"] += timedelta(microseconds=1)
    for changed in (time, rows[:-1], value):
        scores(changed)
        assert run("compare", "--accept", "rounded")["unaccepted"] == ["different:Scores"]
    assert run("compare", "--since", (NOW - 5 * DAY).isoformat())["passed"]
    scores(rows)
    renamed = replace(store.view("scores"), features={"points": lineate.Feature("float64", was="score")})
    store.apply(renamed, yes=True, quiet=True)
    assert "different:Scores" in run("compare")["unaccepted"]


def test_a_move_follows_a_repaired_source(store: lineate.Store, monkeypatch: pytest.MonkeyPatch) -> None:
    fs, rows = repository(), history()
    fs.apply([USER, scores(rows, online=False), scores(rows, name="brief", online=False, ttl=8 * DAY)])
    monkeypatch.setattr(origin, "RANGE_VALUES", 200)
    assert run("move")["passed"]
    rows.loc[3, "Score"] = -1
    scores(rows.drop([37, 59]))
    report = run("move")
    assert report["passed"] and report["totals"]["stored_rows"] == 6
    scores(rows.drop([37, 59, 52]))
    assert run("move")["passed"]
    store.push("scores", [{"id": 1, "ts": NOW - 20.5 * DAY, "__deleted": True}])
    assert run("compare")["totals"]["rows_different"] == 1


def test_a_row_that_a_later_one_corrects_is_compared_too(store: lineate.Store) -> None:
    fs, rows = repository(), history()[:2].assign(Id=1, created=lambda rows: rows.ts, ts=NOW - 9 * DAY)
    view = scores(rows, online=False)
    view.batch_source.created_timestamp_column = "created"
    fs.apply([USER, view])
    assert run("move")["passed"]
    for changed in (rows.assign(Score=[0.0, 9.0]), rows[:1]):
        scores(changed)
        assert not run("compare")["passed"] and run("move")["passed"]


def test_differences_are_named_and_accepted_by_name(store: lineate.Store) -> None:
    fs = repository()
    rows = [(1, 1, 0.1), (2, 20, 2.0), (3, 1, 3.0), (4, 1, 4.0), (4, 1, 5.0), (5, 0.1, 6.0)]
    frame = pd.DataFrame([{"Id": key, "ts": NOW - age * DAY, "Score": score} for key, age, score in rows])
    view = scores(frame, ttl=9 * DAY)

    def on_demand(name: str, function: Any) -> feast.OnDemandFeatureView:
        schema = [feast.Field(name=name, dtype=Float64)]
        return feast.OnDemandFeatureView(name=name, sources=[view], schema=schema, udf=function, udf_string=name)

    twice = on_demand("twice", lambda rows: pd.DataFrame({"twice": rows["Score"].astype(float) * 2}))
    rank = on_demand("rank", lambda rows: pd.DataFrame({"rank": rows["Score"].rank()}))
    fs.apply([USER, view, twice, rank, feast.FeatureService(name="model", features=[view, rank])])
    fs.materialize(NOW - 30 * DAY, NOW - DAY / 2)
    fs.write_to_online_store("Scores", pd.DataFrame({"Id": [3], "ts": NOW, "Score": 7.0}))
    kinds = ["expired", "not-materialized", "only-online", "rounded", "tie"]
    expected = {f"{kind}:{name}" for kind in kinds for name in ("Scores", "twice")} | {
        "left-out:rank",
        "left-out:model",
    }
    assert {*run("move")["unaccepted"], "tie:twice"} == expected
    assert not any("model" in one for one in store.services())
    # A wrong value is not excused by its age.
    fs.write_to_online_store("Scores", pd.DataFrame({"Id": [2], "ts": NOW - 20 * DAY, "Score": 8.0}))
    report = run("compare", "--accept", ",".join(kinds), "--accept", "left-out:rank")
    assert report["unaccepted"] == ["different:Scores", "different:twice", "left-out:model"]


def test_arithmetic_with_32_bits_is_rounded_and_anything_more_is_different(
    store: lineate.Store, monkeypatch: pytest.MonkeyPatch, capsys: Any
) -> None:
    fs, rows = repository(), history().assign(Score=np.linspace(0.11, 0.37, 60, dtype="float32"))
    rows.loc[::2, "Score"] = np.float32(0.23)
    view = scores(rows, online=False)

    def computed(rows: pd.DataFrame) -> pd.DataFrame:
        # At the mean, no digit of `scaled` is the same in both systems.
        scaled = (rows["Score"] - 0.23) / 0.07
        return pd.DataFrame({"percent": (rows["Score"] * 100).astype("float64"), "scaled": scaled.astype("float64")})

    schema = [feast.Field(name=name, dtype=Float64) for name in ("percent", "scaled")]
    on_demand = feast.OnDemandFeatureView(name="shares", sources=[view], schema=schema, udf=computed, udf_string="-")
    fs.apply([USER, view, on_demand])
    report = run("move")
    assert report["unaccepted"] == ["rounded:shares"]
    largest = report["results"][1]["checks"]["historical"]["largest_differences"]
    assert largest.keys() == {"rounded: shares:percent", "rounded: shares:scaled"}
    assert all(1e-9 < one < 2e-6 for one in largest.values())
    assert "rounded: shares:percent (the largest difference of numbers is " in capsys.readouterr().out

    wrong = Path("moved/features.yaml").read_text().replace("CAST(100 AS DOUBLE))", "100.0) + 0.001")
    store.apply(wrong, yes=True, quiet=True)
    report = run("compare", "--accept", "rounded")
    assert report["unaccepted"] == ["different:shares"]
    largest = report["results"][1]["checks"]["historical"]["largest_differences"]
    assert largest["different: shares:percent"] == pytest.approx(0.001, rel=0.01)


@pytest.mark.parametrize(
    "function",
    [
        lambda x, y: x * 0.1 - y,
        lambda x, y: (x - 0.3) / (y + 1e-3),
        lambda x, y: 7 / x * y * y + 1e6 - 1e6,
        lambda x, y: (x * 0.1).astype("float64") + 1e9 - y,
    ],
)
def test_the_bound_of_rounding_holds_for_numpy(function: Any) -> None:
    transformation = SimpleNamespace(udf=lambda rows: rows)
    view = SimpleNamespace(mode="pandas", feature_transformation=transformation)
    columns = expressions_of(view, {name: (name, "float32") for name in "xy"}, dict.fromkeys("xy", "float32"))
    expression = function(columns["x"], columns["y"])
    for x, y in np.random.default_rng(1).normal(0.3, 0.2, (2000, 2)).astype("float32"):
        estimate = expression.estimate({"x": float(x), "y": float(y)})
        assert estimate.value == function(np.float64(x), np.float64(y))
        assert abs(float(function(x, y)) - estimate.value) <= estimate.error


@pytest.mark.parametrize("time_type", ["int64", "float64"])
@pytest.mark.parametrize(
    ("function", "most"),
    [
        (lambda rows: (rows.end - rows.start) / 60, 0),
        (lambda rows: rows.start + rows.rate - rows.end, 0),
        (lambda rows: rows.rate.astype("float64") * 1e9, 0),
        (lambda rows: rows.start + rows.rate * 60 - rows.end, 1e-5),
    ],
)
def test_steps_with_64_bits_explain_no_difference(function: Any, most: float, time_type: str) -> None:
    """As float32, these seconds since 1970 would be up to a minute off."""
    transformation = SimpleNamespace(udf=lambda rows: rows)
    view = SimpleNamespace(mode="pandas", feature_transformation=transformation)
    types = {"start": time_type, "end": time_type, "rate": "float32"}
    columns = expressions_of(view, {name: (name, kind) for name, kind in types.items()}, types)
    expression = function(SimpleNamespace(**columns))
    assert expression.estimate({"start": 1.7e9, "end": 1.7e9 + 90, "rate": 0.25}).error <= most


def test_a_list_that_a_function_passes_on_has_no_bound_of_rounding() -> None:
    view = SimpleNamespace(mode="pandas", feature_transformation=SimpleNamespace(udf=lambda rows: rows))
    (expression,) = expressions_of(view, {"x": ("x", "list<float64>")}, {"x": "list<float64>"}).values()
    output = Output("same:x", "list<float64>", expression=expression, input_names=(("x", "v:x"),))
    assert answers._most_rounding(output, {"v:x": [0.5]}) == 0


@pytest.mark.parametrize("is_read_in_ranges", [False, True])
@pytest.mark.parametrize(
    "mapping", [{"raw": "Score", "who": "Id", "at": "ts"}, {"Score": "Id", "Id": "Score"}, {"raw.score": "Score"}]
)
def test_an_offline_store_may_return_mapped_names(
    store: lineate.Store, monkeypatch: pytest.MonkeyPatch, mapping: dict[str, str], is_read_in_ranges: bool
) -> None:
    """Feast's store for Spark names its columns with `_get_fields_with_aliases`. Here the file store does, too."""
    pull, open_origin = DaskOfflineStore.pull_all_from_table_or_query, origin.Origin.__init__

    def pull_like_spark(**arguments: Any) -> Any:
        rows = pull(**arguments).to_arrow()
        _, names = _get_fields_with_aliases(rows.column_names, arguments["data_source"].field_mapping)
        return SimpleNamespace(to_arrow=lambda: rows.rename_columns(names))

    def open_as_warehouse(self: origin.Origin) -> None:
        open_origin(self)
        self.joins_in_memory = not is_read_in_ranges

    fs, in_source = repository(), {name: column for column, name in mapping.items()}
    schema = [feast.Field(name="Id", dtype=Int64), feast.Field(name="Score", dtype=Float64)]
    view = scores(history().rename(columns=in_source), schema=schema, online=False)
    view.batch_source.field_mapping, view.batch_source.timestamp_field = mapping, in_source.get("ts", "ts")
    fs.apply([USER, view])
    monkeypatch.setattr(DaskOfflineStore, "pull_all_from_table_or_query", staticmethod(pull_like_spark))
    monkeypatch.setattr(origin.Origin, "__init__", open_as_warehouse)
    monkeypatch.setattr(origin, "RANGE_VALUES", 200)
    assert run("move")["results"][0]["checks"]["rows"]["counts"] == {"equal": 60}
    stored = store.history("scores").to_pandas()
    assert sorted(zip(stored["score"], stored["id"], strict=True)) == [(n / 2, n % 7) for n in range(60)]


def test_mapped_keys_python_functions_and_views_without_an_entity(store: lineate.Store) -> None:
    fs, rows = repository(), history().assign(rate=1.5, seen=NOW, nothing=float("nan"), tags=[["a", "b"]] * 60)
    schema = [feast.Field(name="seen", dtype=UnixTimestamp), feast.Field(name="tags", dtype=Array(String))]
    view = scores(rows, schema=schema)
    rates = scores(rows, name="rates", entities=[], schema=[feast.Field(name="rate", dtype=Float64)])
    empty = scores(rows, name="empty", schema=[feast.Field(name="nothing", dtype=Float64)])
    other = view.with_name("Other").with_join_key_map({"Id": "Friend"})
    stops = scores(rows, name="stops")
    function = {"mode": "python", "udf": lambda rows: {"y": [x * -2 for x in rows["Score"]]}, "udf_string": "y"}
    negated = feast.OnDemandFeatureView(
        name="negated", sources=[stops], schema=[feast.Field(name="y", dtype=Float64)], **function
    )
    fs.apply([USER, view, rates, empty, stops, negated, feast.FeatureService(name="rates", features=[other, rates])])
    fs.materialize(NOW - 90 * DAY, NOW)
    assert run("move")["unaccepted"] == ["not-compared:empty"]


def test_labels_that_feast_drops_for_sharing_one_key_are_no_differences(store: lineate.Store) -> None:
    fs, rows = repository(), history()[:6].assign(Id=1, item=range(6), Score=1.0, price=2.5, ts=NOW - DAY)
    item = feast.Entity(name="item", value_type=feast.ValueType.INT64)
    prices = scores(rows, name="prices", entities=[item], schema=[feast.Field(name="price", dtype=Float64)])
    view = scores(rows)
    fs.apply([USER, item, view, prices, feast.FeatureService(name="ranking", features=[view, prices])])
    fs.materialize(NOW - 2 * DAY, NOW)
    report = run("move")
    assert report["passed"] and report["totals"]["labels_that_feast_refuses"] > 0


def test_a_repository_on_postgresql(
    store: lineate.Store, postgresql: Any, monkeypatch: pytest.MonkeyPatch, capsys: Any
) -> None:
    from feast.infra.offline_stores.contrib.postgres_offline_store.postgres_source import PostgreSQLSource

    uri = postgresql.database()
    database = database_of(uri, postgresql)
    registry = {"registry_type": "sql", "path": uri.replace("postgresql:", "postgresql+psycopg:")}
    with psycopg.connect(uri, autocommit=True) as session:

        def contents() -> dict[str, list[Any]]:
            tables = session.execute("SELECT tablename FROM pg_tables WHERE schemaname = 'public'").fetchall()
            return {table: session.execute(f'SELECT * FROM "{table}"').fetchall() for (table,) in tables}

        session.execute(
            """CREATE TABLE trips AS SELECT n % 20 AS "Id", now() - n * interval '1 hour' AS ts, now() AS created,
            (n / 7.0)::real AS rate, nullif(n % 5, 0) AS stops, 'c' || n AS town FROM generate_series(1, 500) n"""
        )
        times = {"timestamp_field": "ts", "created_timestamp_column": "created"}
        source = PostgreSQLSource(name="trips", query="SELECT * FROM trips", field_mapping={"town": "city"}, **times)
        schema = [
            feast.Field(name=name, dtype=one) for name, one in {"rate": Float32, "stops": Int64, "city": String}.items()
        ]
        view = feast.FeatureView(name="trips", entities=[USER], schema=schema, source=source, ttl=2 * DAY)
        fs = repository(offline_store=database, online_store=database, registry=registry)
        fs.apply([USER, view, feast.FeatureService(name="model", features=[view[["rate"]]])])
        fs.materialize(NOW - 30 * DAY, NOW)
        history().to_parquet("labels.parquet")
        monkeypatch.setattr(origin, "RANGE_VALUES", 1800)
        before, report = contents(), run("move", "--labels", "labels.parquet")
        assert report["passed"] and report["totals"]["rows_equal"] == 500 and contents() == before
        assert [one["feast"]["rows"] for one in report["results"][0]["ranges"]] == [149, 150, 150, 51]
        assert "all event times" not in capsys.readouterr().err
        assert run("move")["totals"]["stored_rows"] == 0
        session.execute("UPDATE trips SET stops = 0 WHERE town = 'c250'")
        assert run("compare")["unaccepted"] == ["different:trips"]


@pytest.mark.parametrize("zone", ["Europe/Berlin", "America/New_York"])
def test_ranges_lose_no_rows_in_a_warehouse_with_local_times(
    store: lineate.Store, postgresql: Any, monkeypatch: pytest.MonkeyPatch, zone: str
) -> None:
    from feast.infra.offline_stores.contrib.postgres_offline_store.postgres_source import PostgreSQLSource

    uri = postgresql.database()
    with psycopg.connect(uri, autocommit=True) as session:
        session.execute(
            """CREATE TABLE trips AS SELECT n % 20 AS "Id", timestamp '2024-01-01' + n * interval '10 minutes' AS ts,
            n AS stops FROM generate_series(1, 500) n"""
        )
    monkeypatch.setenv("PGTZ", zone)
    source = PostgreSQLSource(name="trips", table="trips", timestamp_field="ts")
    schema = [feast.Field(name="stops", dtype=Int64)]
    view = feast.FeatureView(name="trips", entities=[USER], schema=schema, source=source, online=False)
    repository(offline_store=database_of(uri, postgresql)).apply([USER, view])
    monkeypatch.setattr(origin, "RANGE_VALUES", 1500)
    assert run("move")["totals"]["stored_rows"] == 500
    totals = run("move", "--since", "2024-01-03")["totals"]
    assert (totals["stored_rows"], totals["rows_equal"]) == (0, 213)


def test_a_missing_registry_is_not_created(store: lineate.Store, capsys: Any) -> None:
    repository()
    assert main(["move", "shop", "--store", "store"]) == 1
    assert "feast apply" in capsys.readouterr().err and not Path("shop/registry.db").exists()


@pytest.mark.parametrize(("entity", "width"), [("id_int64", "float64"), ("user", "float32")])
def test_stored_names_and_types_stay(store: lineate.Store, entity: str, width: str) -> None:
    fs, rows = repository(), history().astype({"Score": "float32"})
    fs.apply([USER, scores(rows, online=False), scores(rows, name="later", online=False)])
    view = views.table_of(fs.get_feature_view("Scores"), {"Score": width}).view
    store.apply(replace(view, entity=lineate.Entity(entity, {"id": "int64"})), quiet=True)
    assert run("move")["passed"]
    views.define(store, fs.list_feature_views())
    assert all(one.endswith("@v1") for one in [*store.views(), *store.services()])
    assert store.view("later").entity.name == entity


@pytest.mark.parametrize(
    ("mode", "function", "sql"),
    [
        ("pandas", lambda rows: rows.assign(y=1 - rows.x), 'CAST((1 - "x") AS DOUBLE)'),
        ("python", lambda rows: {"y": [x / 2.0 for x in rows["x"]]}, '(CAST("x" AS DOUBLE) / 2.0)'),
        ("pandas", lambda rows: rows.assign(y=rows.x - rows.x.mean()), None),
        ("pandas", lambda rows: rows.assign(y=rows.x * random.random()), None),
        ("python", lambda rows: {"y": [0 if x is None else x for x in rows["x"]]}, None),
        ("python", lambda rows: {"y": [x - rows["x"][0] for x in rows["x"]]}, None),
    ],
)
def test_only_arithmetic_within_a_row_is_translated(mode: str, function: Any, sql: str | None) -> None:
    view = SimpleNamespace(mode=mode, singleton=False, feature_transformation=SimpleNamespace(udf=function))
    try:
        found = expressions_of(view, {"x": ("x", "int64")}, {"y": "float64"})["y"].sql
    except lineate.UnsupportedError:
        found = None
    assert found == sql


@pytest.mark.parametrize(
    ("function", "reason"),
    [
        (lambda rows: rows.assign(y=np.log1p(rows.x)), " (it uses `log1p`)"),
        (lambda rows: rows.assign(y=rows.x.fillna(0)), " (it uses `fillna`)"),
        (lambda rows: rows.fillna(0), " (it uses `fillna`)"),
        (lambda rows: rows.assign(y=rows.x**2), " (it uses `**`)"),
        (lambda rows: rows.assign(y=7 % rows.x), " (it uses `%`)"),
        (lambda rows: rows.assign(y=abs(rows.x)), " (it uses `abs`)"),
        (lambda rows: rows.assign(y=rows.x > 1), " (it has a condition)"),
        (lambda rows: rows.assign(y=rows), " (it has a value that is neither a column nor a finite number)"),
        (lambda rows: rows.assign(z=rows.x), " (it does not return `y`)"),
        (lambda rows: rows.assign(y=rows.x[0]), ""),
    ],
)
def test_the_reason_for_leaving_out_a_function_names_only_what_its_author_wrote(function: Any, reason: str) -> None:
    view = SimpleNamespace(mode="pandas", feature_transformation=SimpleNamespace(udf=function))
    with pytest.raises(lineate.UnsupportedError) as refusal:
        expressions_of(view, {"x": ("x", "int64")}, {"y": "float64"})
    assert str(refusal.value) == f"it does more than arithmetic and casts{reason}"
