"""The Python package on a real store: ordinary data in, features and training sets out."""

import asyncio
import dataclasses
import datetime
import decimal
import stat
import subprocess
import sys
import uuid
from pathlib import Path

import numpy as np
import pandas as pd
import polars as pl
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import stock
from program import ROOT, Lineate, binary, environment

import lineate

START = pd.Timestamp("2024-01-01", tz="UTC")
FRAME = pd.DataFrame(
    {
        "user_id": [1, 2, 3],
        "event_timestamp": [START, START, START + pd.Timedelta("1D")],
        "amount": [1.5, float("nan"), 3.5],
        "visits": pd.array([2**53 + 1, None, 3], dtype="Int64"),
    }
)
USER = lineate.Entity("user", {"user_id": "int64"})
SPEND = lineate.View("spend", USER, {"amount": "float64", "visits": "int64"})
SERVICE = lineate.Service("spend_model", [SPEND])


@pytest.fixture
def store(opened):
    opened.apply(SPEND, SERVICE, quiet=True)
    return opened


def rows(frame: pd.DataFrame) -> list[dict]:
    return frame.astype(object).where(frame.notna(), None).to_dict("records")


FORMS = {
    "pandas": lambda frame: frame,
    "pandas_with_named_index": lambda frame: frame.set_index("user_id"),
    "pandas_categories": lambda frame: frame.astype({"user_id": "category"}),
    "pandas_filtered": lambda frame: pd.concat([frame, frame]).iloc[len(frame) :],
    "polars": pl.from_pandas,
    "polars_lazy": lambda frame: pl.from_pandas(frame).lazy(),
    "arrow_table": lambda frame: pa.Table.from_pandas(frame, preserve_index=False),
    "arrow_batch": lambda frame: pa.RecordBatch.from_pandas(frame, preserve_index=False),
    "arrow_reader": lambda frame: pa.Table.from_pandas(frame, preserve_index=False).to_reader(1),
    "columns": lambda frame: {name: frame[name].array for name in frame},
    "dictionaries": rows,
}


@pytest.mark.parametrize("form", FORMS)
def test_rows_of_every_form_go_in_as_they_are(shared, form):
    view = lineate.View(f"from_{form}", USER, SPEND.features)
    service = lineate.Service(f"{form}_model", [view.use(alias="spend")])
    shared.apply(view, service, quiet=True)
    assert shared.ingest(view, FORMS[form](FRAME)) == len(FRAME)
    assert shared.push(view, FORMS[form](FRAME)) == len(FRAME)
    features = shared.get(service, [{"user_id": number} for number in (1, 2, 3, 4)])
    assert [row["spend__visits"] for row in features] == [2**53 + 1, None, 3, None]
    assert [features.status(row, "spend__visits") for row in range(4)] == ["present", "null", "present", "absent"]
    assert features[2]["spend__amount"] == 3.5


def test_a_row_of_a_data_frame_goes_in(store):
    for _, row in FRAME.iterrows():
        assert store.push("spend", row) == 1
    assert store.get(SERVICE, FRAME.iloc[2][["user_id"]])[0] == {"spend__amount": 3.5, "spend__visits": 3}
    assert store.get(SERVICE, {"user_id": 2})[0] == {"spend__amount": None, "spend__visits": None}


def test_files_go_in_once(store, tmp_path):
    FRAME.to_parquet(tmp_path / "spend.parquet")
    assert store.ingest("spend", tmp_path / "spend.parquet") == 3
    with pytest.warns(lineate.DataWarning, match="again=True"):
        assert store.ingest("spend", [tmp_path / "spend.parquet"]) == 0
    assert store.ingest("spend", str(tmp_path / "spend.parquet"), again=True) == 3


def test_what_is_not_taken_as_it_is_becomes_a_warning_at_the_line_of_the_caller(store):
    frame = FRAME.assign(note="x").rename(columns={"amount": "Total"})
    with pytest.warns(lineate.DataWarning) as warned:
        store.ingest("spend", frame, columns={"amount": "Total"})
    assert [warning.filename for warning in warned] == [__file__] * len(warned)
    assert any("`note`" in str(warning.message) for warning in warned)
    with pytest.raises(lineate.InvalidError, match="note"):
        store.ingest("spend", frame, columns={"amount": "Total"}, strict=True, again=True)


# The other view of the service has no rows.
@pytest.mark.filterwarnings("ignore:no label found a row")
@pytest.mark.parametrize("release", ["this", "earlier"])
def test_every_type_comes_back_as_it_went_in(opened, tmp_path, monkeypatch, release):
    if release == "earlier":
        # As with PyArrow before version 26, which cannot read and write vectors that are null.
        monkeypatch.setattr("lineate._parquet._KNOWS_NULL_VECTORS", False)
    opened.apply(stock.DEFINITIONS, quiet=True)
    assert opened.ingest("stock", stock.table()) == stock.ROWS
    labels = stock.table().select(["sku", "site", "known"])
    made = opened.training_set(labels, "shelf", time="known")
    opened.export("stock", tmp_path / "stock.parquet")
    history = [opened.history("stock").to_arrow(), pq.read_table(tmp_path / "stock.parquet")]
    for table in (made.to_arrow(), pa.Table.from_batches(made.batches(rows=1)), *history):
        table = table.sort_by("sku")
        for name in stock.FEATURES:
            column = table[name if name in table.column_names else f"stock__{name}"]
            assert str(column.to_pylist()) == str(stock.table()[name].to_pylist()), name
    assert made.to_polars()["stock__views"].to_list() == stock.FEATURES["views"][2]
    assert made.to_pandas()["stock__views"].tolist()[:2] == stock.FEATURES["views"][2][:2]


def test_dictionaries_take_every_type_of_python(opened):
    types = {
        "b": "bool",
        "t": "timestamp",
        "d": "date",
        "u": "uuid",
        "c": "decimal(10,2)",
        "x": "bytes",
        "l": "list<int64>",
    }
    values = {
        "b": True,
        "t": datetime.datetime(2024, 1, 1, tzinfo=datetime.timezone.utc),
        "d": datetime.date(2024, 1, 1),
        "u": uuid.UUID(int=7),
        "c": decimal.Decimal("1.25"),
        "x": b"\x00\xff",
        "l": [1, 2],
    }
    view = lineate.View("v", USER, types)
    opened.apply(view, lineate.Service("s", [view]), quiet=True)
    assert opened.push(view, {"user_id": np.int64(1), "event_timestamp": START, **values}) == 1
    (features,) = opened.get("s", {"user_id": np.int64(1)})
    assert {name.removeprefix("v__"): value for name, value in features.items()} == values


def test_a_training_set_keeps_labels_and_is_repeatable(store, tmp_path):
    store.ingest("spend", FRAME)
    times = [START - pd.Timedelta("1s"), START, START]
    labels = pd.DataFrame({"user_id": [1, 1, 2], "event_timestamp": times, "bought": [True, False, True]})
    made = store.training_set(labels, SERVICE)
    frame = made.to_pandas()
    pd.testing.assert_frame_equal(frame[labels.columns], labels, check_dtype=False)
    assert frame["spend__visits"].tolist() == [pd.NA, 2**53 + 1, pd.NA]
    assert made.matches["spend"].filled == 2 and made.matches["spend"].null == 1
    assert made.verify() and store.verify()
    again = store.training_set(labels, SERVICE, snapshot=made.snapshot)
    assert again.version == made.version + 1 and again.hashes == made.hashes
    made.save(tmp_path / "made.parquet")
    assert pq.read_table(tmp_path / "made.parquet") == store.dataset("spend_model@v1").to_arrow()
    assert not store.diff(made, made)
    assert "Training set" in made._repr_html_()


def test_history_is_exported_with_its_times(store, tmp_path):
    store.ingest("spend", FRAME)
    store.push("spend", {"user_id": 9, "event_timestamp": START, "amount": 1, "visits": 1})
    store.export("spend", tmp_path / "spend.parquet")
    table = pq.read_table(tmp_path / "spend.parquet")
    assert sorted(table["user_id"].to_pylist()) == [1, 2, 3, 9]
    assert "__commit_time" in table.column_names


def test_a_change_of_live_answers_has_to_be_confirmed(store, capsys):
    store.ingest("spend", FRAME)
    changed = lineate.View("spend", USER, {"amount": "float64", "visits": "int64"}, ttl=datetime.timedelta(hours=1))
    definitions = (changed, lineate.Service("spend_model", [changed]))
    assert store.plan(*definitions).confirmations
    with pytest.raises(lineate.LineateError, match="spend_model"):
        store.apply(*definitions)
    assert "callers of" in capsys.readouterr().out
    assert store.view("spend").ttl is None
    assert store.apply(*definitions, yes=True).applied
    assert store.view("spend").ttl == datetime.timedelta(hours=1)


def test_a_view_is_described_as_it_was_defined(opened):
    view = lineate.View(
        "spend",
        USER,
        {
            "amount": lineate.Feature("float64", source="Total Amount"),
            "visits": "int64",
            "refunds": lineate.Feature("int64", description="sent back,\nin a month"),
        },
        event_time="at",
        created_time="known",
        ttl=datetime.timedelta(days=1, hours=12),
        naive_times="utc",
        sources={"at": "When"},
        owner="ada",
        tags={"team": "a"},
    )
    opened.apply(view, quiet=True)
    assert opened.view("spend") == view
    assert opened.views() == ["main/spend@v1"]
    assert "Total" not in view._repr_html_() and "amount" in view._repr_html_()


def test_definitions_are_found_in_a_frame(opened):
    now = pd.Timestamp.now("UTC").floor("s")
    dates = pd.date_range(end=now, periods=4, freq="12h")
    sales = pd.DataFrame({"customer_id": [7, 8, 7, 8], "date": dates, "Total Amount": [12.5, 20.0, 7.25, 3.0]})
    view, service = lineate.infer(sales, "sales")
    opened.apply(view, service, quiet=True)
    opened.ingest(view, sales)
    assert opened.get(service, {"customer_id": 7})[0] == {"sales__total_amount": 7.25}
    with pytest.raises(lineate.InvalidError, match="`keys`"):
        lineate.infer(sales[["date"]], "sales")
    view, _ = lineate.infer(sales.assign(churned=True), "sales", label="churned")
    assert list(view.features) == ["total_amount"]
    view, _ = lineate.infer(sales.assign(churned=True), "scores")
    rest = lineate.Service("rest", [view.use(exclude=["churned"])])
    opened.apply(view, rest, quiet=True)
    assert list(opened.get(rest, {"customer_id": 7})[0]) == ["scores__total_amount"]


def test_values_of_a_day_and_local_times_are_warned_of(opened):
    dates = pd.date_range("2024-01-01", periods=12, tz="UTC")
    rain = pd.DataFrame({"station": "s", "date": dates, "total": range(12)})
    with pytest.warns(lineate.DataWarning, match=r"add `created_time: date \+ 1d`"):
        view, service = lineate.infer(rain, "rain")
    view = dataclasses.replace(view, created_time="date + 1d")
    opened.apply(view, service, quiet=True)
    assert opened.view("rain").created_time == view.created_time
    opened.ingest("rain", rain)
    made = opened.training_set(rain[["station", "date"]], service, time="date").to_pandas()
    assert made["rain__total"].tolist() == [pd.NA, *range(11)]
    assert str(opened.apply(opened.view("rain"), quiet=True)) == "nothing to change in project main"
    assert repr(opened.apply(opened.view("rain"))) == "<Plan: nothing applied in project main>"

    local = rain.assign(date=dates.tz_localize(None), station="t")
    opened.apply(dataclasses.replace(view, name="local", naive_times="utc"), quiet=True)
    assert opened.ingest("local", local) == opened.push("local", local) == len(local)
    with pytest.warns(lineate.DataWarning, match="times in `date` have no zone.*time_zone"):
        lineate.infer(local.assign(date=local["date"] + pd.Timedelta("9h")), "local")
    mixed = [dates[0].tz_convert("US/Eastern"), *local["date"][1:]]
    with pytest.raises(lineate.WrongTypeError, match="11 of 12 times in `date` have no zone"):
        opened.ingest("local", local.assign(date=pd.Series(mixed, dtype=object)))


@pytest.mark.filterwarnings("ignore:.*count as known from this load on")
def test_one_row_and_columns_without_values_go_in(opened):
    view = lineate.View("spend", USER, {"amount": "float64", "note": "string"}, created_time="known")
    opened.apply(view, quiet=True)
    row = {"user_id": 1, "event_timestamp": START, "known": pd.NaT, "amount": pd.NA, "note": None}
    assert opened.ingest(view, row) == 1
    frame = pd.DataFrame({"user_id": [1], "event_timestamp": [START], "amount": [1.5]})
    frame = frame.assign(known=pd.NaT, note=float("nan"))
    assert opened.ingest(view, frame) == opened.push(view, frame) == 1


def test_a_feature_that_is_the_label_is_named(opened):
    frame = pd.DataFrame({"user_id": range(10), "event_timestamp": START, "bought": [1, 0] * 5, "amount": 1.5})
    view, service = lineate.infer(frame, "spend")
    opened.apply(view, service, quiet=True)
    opened.ingest(view, frame)
    with pytest.warns(lineate.DataWarning, match="`spend__bought` to `bought`;"):
        opened.training_set(frame[["user_id", "event_timestamp", "bought"]], service)


def test_a_run_belongs_to_the_newest_store_that_is_open(store):
    lineate.connect(store.address, project="other").close()
    with lineate.run("train") as run:
        pass
    assert store.trace(run).nodes[0].title == "run:main/train@v1"


def test_only_what_is_not_in_use_is_removed(store):
    with pytest.raises(lineate.ConflictError, match="used by service:spend_model@v1"):
        store.remove(SPEND, yes=True)
    assert store.remove(SERVICE, reason="tidying", yes=True) == ["service:main/spend_model@v1"]
    assert store.remove("view:spend", yes=True) == ["view:main/spend@v1"]
    assert store.remove("project:main", yes=True) == ["project:main"]


def test_a_removal_has_to_be_confirmed(store, capsys):
    assert store.remove(SERVICE, plan=True) == ["service:main/spend_model@v1"]
    with pytest.raises(lineate.ConflictError, match="yes=True"):
        store.remove(SERVICE)
    assert capsys.readouterr().out == "to be removed:\n  service:main/spend_model@v1\n"
    assert store.get(SERVICE, {"user_id": 1})


def test_everything_in_a_store_is_listed(store):
    store.ingest("spend", FRAME)
    for _ in range(2):
        made = store.training_set(FRAME[["user_id", "event_timestamp"]], SERVICE)
    model = store.register_model("m", {"weights": b"1"}, datasets=[made], metrics={"auc": 0.5})
    assert (store.views(), store.services()) == (["main/spend@v1"], ["main/spend_model@v1"])
    assert store.datasets() == [made.name] == ["main/spend_model@v2"]
    assert store.models() == [model]


def test_a_model_stands_for_the_service_that_it_was_trained_with(store):
    store.ingest("spend", FRAME)
    labels = FRAME[["user_id", "event_timestamp"]]
    model = store.register_model("m", {"weights": b"1"}, datasets=[store.training_set(labels, SERVICE)])
    store.promote(model, "production")
    promoted = pd.Timestamp.now("UTC")
    newer = lineate.Service("other", [SPEND.use("amount")])
    store.apply(newer, quiet=True)
    store.register_model("m", {"weights": b"2"}, datasets=[store.training_set(labels, newer)])
    store.promote("m@v2", "production")
    for name, at, service in [
        (model, None, "spend_model@v1"),
        ("model:m@v1", None, "spend_model@v1"),
        ("model:m@production", None, "other@v1"),
        ("model:m@production", promoted, "spend_model@v1"),
    ]:
        assert store.get(name, {"user_id": 1}, at=at).service == service
    with pytest.raises(lineate.NotFoundError, match="had no alias `production` at 2024-01-01"):
        store.get("model:m@production", {"user_id": 1}, at="2024-01-01")
    store.register_model("n", {"weights": b"1"})
    with pytest.raises(lineate.NotFoundError, match="no training set"):
        store.get("model:n", {"user_id": 1})


def test_a_view_with_a_new_name_gets_the_rows_of_the_old_one(store):
    store.ingest("spend", FRAME)
    store.apply(lineate.View("spending", USER, SPEND.features), quiet=True)
    assert store.fill("spending", from_view=SPEND) == len(FRAME)


def test_a_date_is_its_midnight_in_utc(store):
    store.ingest("spend", FRAME)
    for at in ("2024-01-02", datetime.date(2024, 1, 2), "2024-01-02T00:00:00Z", START + pd.Timedelta("1D")):
        assert store.get(SERVICE, {"user_id": 3}, at=at, mode="event")[0]["spend__amount"] == 3.5
    assert store.get(SERVICE, {"user_id": 3}, at="2024-01-01", mode="event").status(0, "spend__amount") == "absent"


def test_a_training_set_says_how_many_labels_lack_features(store):
    store.ingest("spend", FRAME)
    labels = pd.DataFrame({"user_id": range(10), "event_timestamp": START + pd.Timedelta("1D")})
    with pytest.warns(lineate.DataWarning, match="7 of 10 labels have no features of `spend`: for 7 no row was known"):
        made = store.training_set(labels, SERVICE)
    assert repr(made).endswith("2 features of spend_model@v1; 7 rows lack those of spend>")
    assert repr(store.training_set(labels[1:4], SERVICE)).endswith("2 features of spend_model@v1>")


def test_advice_about_an_empty_view_names_the_call_in_python(store):
    service = lineate.Service("bare", ["bare.*"])
    store.apply(lineate.View("bare", USER, SPEND.features), service, quiet=True)
    with pytest.warns(lineate.DataWarning, match="load some with `store.ingest`"):
        store.training_set(FRAME[["user_id", "event_timestamp"]], service)


def test_a_query_says_when_it_runs_and_why_it_finds_nothing(store):
    assert repr(store.sql("DROP TABLE spend")) == "<Query 'DROP TABLE spend': `to_pandas()` runs it>"
    store.apply(lineate.View("old", USER, SPEND.features, ttl="1d"), quiet=True)
    assert store.sql("SELECT * FROM old").to_pandas().empty
    store.ingest("old", FRAME)
    assert store.sql("SELECT * FROM old__history WHERE user_id = 7").to_pandas().empty
    with pytest.warns(lineate.DataWarning, match=r'`store.history\("old"\)` or the table `old__history`') as warned:
        assert store.sql("SELECT * FROM old").to_pandas().empty
    assert [warning.filename for warning in warned] == [__file__]


def test_data_without_a_file_has_the_name_that_the_caller_gives(store):
    store.ingest("spend", FRAME, name="warehouse.spend")
    made = store.training_set(FRAME[["user_id", "event_timestamp"]], SERVICE)
    assert "warehouse.spend" in str(store.trace(made))


def test_errors_name_parameters_and_not_options(store):
    with pytest.raises(lineate.InvalidError, match=r"`columns=\{\"amount\": \"amounts\"\}`"):
        store.ingest("spend", FRAME.rename(columns={"amount": "amounts"}))
    with pytest.raises(lineate.InvalidError, match="if it is UTC, write 2024-01-01T12:00:00Z"):
        store.get(SERVICE, {"user_id": 1}, at="2024-01-01T12:00:00")
    store.ingest("spend", FRAME)
    shorter = lineate.View("spend", USER, SPEND.features, ttl="1d")
    with pytest.raises(lineate.ConflictError, match="`yes=True`"):
        store.apply(shorter, SERVICE, quiet=True)


def test_asyncio_does_the_whole_job(store):
    async def work() -> None:
        async with await lineate.aio.connect(store.address) as shared:
            await shared.ingest("spend", FRAME)
            found = await asyncio.gather(*(shared.get("spend_model", {"user_id": 1}) for _ in range(20)))
            assert {features[0]["spend__amount"] for features in found} == {1.5}
            async with shared.run("train", code="") as run:
                made = await shared.training_set(FRAME[["user_id", "event_timestamp"]], SERVICE)
                assert len(await made.to_pandas()) == len(made) == 3 and await made.verify()
                model = await run.model("m", {"weights": b"1"})
            assert model.datasets == [made.name]
            await shared.register_model("n", datasets=[made])
            log = await shared.log_predictions("m")
            log.add(found[0], 0.5)
            assert await log.flush()
            assert (await shared.sql("SELECT output FROM m_predictions").to_arrow())["output"].to_pylist() == [0.5]
            batches = [batch.num_rows async for batch in shared.history("spend").batches(rows=2)]
            assert sum(batches) == 3 and max(batches) <= 2
            with pytest.raises(ZeroDivisionError):
                async with shared.run("train", code=""):
                    print(1 / 0)
            assert run.node in str(await shared.trace(model))

    asyncio.run(work())
    assert store.sql("SELECT 1 AS one").to_pandas()["one"].tolist() == [1]


@pytest.mark.parametrize("kind", [lineate.Store, lineate.TrainingSet, lineate.Run, lineate.PredictionLog])
def test_asyncio_lacks_nothing(kind):
    asynchronous = getattr(lineate.aio, f"Async{kind.__name__}")
    assert [name for name in dir(kind) if not name.startswith("_") and not hasattr(asynchronous, name)] == []


def test_a_second_process_uses_the_same_server(store, tmp_path):
    script = f"import lineate; print(lineate.open({str(tmp_path / 'store')!r}).address)"
    variables = environment(LINEATE_BIN=str(binary()), PYTHONPATH=str(ROOT / "python"))
    ended = subprocess.run([sys.executable, "-c", script], capture_output=True, env=variables, check=True)
    assert ended.stdout.decode().strip() == store.address


def test_other_users_cannot_reach_an_opened_store(store):
    socket = Path(store.address.removeprefix("unix:"))
    assert [stat.S_IMODE(path.stat().st_mode) for path in (socket, socket.parent)] == [0o600, 0o700]
    store.close()
    assert not socket.parent.exists()


def test_a_server_ends_with_the_process_that_opened_it(tmp_path):
    script = "import lineate, os; lineate.open('store'); os.kill(os.getpid(), 9)"
    variables = environment(LINEATE_BIN=str(binary()), PYTHONPATH=str(ROOT / "python"))
    subprocess.run([sys.executable, "-c", script], cwd=tmp_path, env=variables, check=False)
    # The lock is free as soon as the server has ended.
    for _ in range(100):
        if Lineate(tmp_path).run("show").code == 0:
            return
    raise AssertionError("the server is still there")


def test_a_reply_without_the_schema_that_is_known_is_read(store):
    store.ingest("spend", FRAME)
    first, again = (store.get("spend_model", {"user_id": 1}) for _ in range(2))
    assert again[0] == first[0] and again.to_arrow() == first.to_arrow()
    reply = type(first._reply)(entities=1, features=first._batch.serialize().to_pybytes())
    assert lineate.Features(reply, first._schema)[0] == first[0]
