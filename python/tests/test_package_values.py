"""What only Python has: NaN for a missing value, the types of numpy and pandas, and columns of objects."""

import datetime
import enum
import itertools
import json
import math
import random
import struct
import uuid
from decimal import Decimal

import lineate
import numpy as np
import pandas as pd
import pyarrow as pa
import pytest
from program import serving
from routes import Routes

pytestmark = pytest.mark.filterwarnings("ignore:no label found a row", "ignore:.*labels have no features")

NOON = datetime.datetime(2024, 1, 1, 12, tzinfo=datetime.UTC)
NAIVE = NOON.replace(tzinfo=None)
NAMES = (f"v{number}" for number in itertools.count())
FORMS = {
    "rows": lambda columns: [dict(zip(columns, row, strict=True)) for row in zip(*columns.values(), strict=True)],
    "columns": lambda columns: columns,
    "frame": lambda columns: pd.DataFrame({name: pd.Series(one, dtype=object) for name, one in columns.items()}),
}
every_form = pytest.mark.parametrize("form", FORMS)


def define(store, data_type: str, key: str = "int64", **more) -> str:
    """A view with the feature `x`, and a service of the same name that also returns the `y` of requests."""
    # An on-demand feature cannot be a list, a map or a struct.
    name, same = next(NAMES), "nullif(y IS NOT NULL, false)" if "<" in data_type else "y"
    view = lineate.View(name, lineate.Entity(f"by_{key}", {"id": key}), {"x": data_type}, **more)
    asking = lineate.Service(f"{name}_asked", [view], request={"y": data_type}, on_demand={"same": same})
    store.apply(view, lineate.Service(name, [view.use(alias="v")]), asking, quiet=True)
    return name


def timed(form: str, **columns):
    count = len(next(iter(columns.values())))
    return FORMS[form]({"id": list(range(count)), "event_timestamp": [NOON] * count} | columns)


def pushed(store, form: str, data_type: str, values: list, **more) -> list:
    view = define(store, data_type, **more)
    store.push(view, timed(form, x=values))
    return store.get(view, {"id": list(range(len(values)))}).to_dict()["v__x"]


@every_form
@pytest.mark.parametrize(
    ("data_type", "value"),
    [
        ("string", "Oslo"),
        ("int64", 2**60 + 3),
        ("bool", True),
        ("timestamp", NOON),
        ("json", "[]"),
        ("list<int64>", [1]),
    ],
)
def test_nan_is_null_in_rows_labels_and_requests_unless_they_have_floats(shared, form, data_type, value):
    view = define(shared, data_type)
    for values in ([value, math.nan], [np.float32("nan")]):
        expected = [*values[:-1], None]
        shared.push(view, timed(form, x=values))
        asked = {"id": list(range(len(values))), "y": values}
        found = shared.get(f"{view}_asked", FORMS[form](asked)).to_dict()
        assert found[f"{view}__x"] == expected
        assert found["same"] == [one and (True if "<" in data_type else one) for one in expected]
    assert shared.training_set(timed(form, y=values), f"{view}_asked").to_arrow()["same"].to_pylist() == [None]


@every_form
def test_nan_is_no_key(shared, form):
    view = define(shared, "int64", key="string")
    shared.push(view, timed(form, id=["NaN", "nan"], x=[1, 2]))
    with pytest.raises(lineate.InvalidError, match="`id`: must not be null"):
        shared.ingest(view, timed(form, id=["a", math.nan], x=[1, 2]))
    assert shared.get(view, FORMS[form]({"id": [math.nan]})).to_dict() == {"v__x": [None]}


@pytest.mark.parametrize("form", ["rows", "columns", "arrays"])
def test_a_dictionary_keeps_nan_for_floats_and_says_so(shared, form):
    view = define(shared, "float64")

    def data(name: str, with_time: bool = True):
        columns = {"id": [1], **({"event_timestamp": [NOON]} if with_time else {}), name: [math.nan]}
        return columns | {name: np.array([math.nan])} if form == "arrays" else FORMS[form](columns)

    with pytest.warns(lineate.DataWarning, match="column `x`: NaN is kept"):
        shared.push(view, data("x"))
    with pytest.warns(lineate.DataWarning, match="column `y`: NaN is kept"):
        features = shared.get(f"{view}_asked", data("y", with_time=False))
    assert repr(list(features[0].values())) == "[nan, nan]" and repr(features.entities["y"].to_pylist()) == "[nan]"
    for name, service in [("y", f"{view}_asked"), ("target", view)]:
        with pytest.warns(lineate.DataWarning, match=f"column `{name}`: NaN is kept"):
            assert math.isnan(shared.training_set(data(name), service).to_arrow()[name][0].as_py())


class Tier(str, enum.Enum):  # noqa: UP042 (its `str` differs from its value)
    GOLD = "gold"


@every_form
@pytest.mark.filterwarnings("ignore::lineate.DataWarning")
@pytest.mark.parametrize(
    ("data_type", "values", "expected"),
    [
        (
            "timestamp",
            [np.datetime64("1971-01-01T12:00", "ns"), np.datetime64("NaT", "us")],
            [NOON.replace(year=1971), None],
        ),
        ("timestamp", [NOON.date(), NAIVE], [NOON.replace(hour=0), NOON]),
        ("list<timestamp>", [np.array([NAIVE], "datetime64[ns]")], [[NOON]]),
        ("date", [np.datetime64("2024-01"), np.datetime64("2024-01-01")], [NOON.date()] * 2),
        ("int64", [np.int64(2**60 + 3), np.float32(1), pd.NA], [2**60 + 3, 1, None]),
        ("string", [Tier.GOLD, np.str_("a")], ["gold", "a"]),
        ("json", [{"a": math.nan, "b": [NOON.date()]}, '{"a": 1}'], ['{"a": null, "b": ["2024-01-01"]}', '{"a": 1}']),
        ("map<string,int64>", [{"tea": 1}, {"jam": None}, [("a", 2)]], [[("tea", 1)], [("jam", None)], [("a", 2)]]),
        ("struct<a:int64,b:bool>", [{"a": 1}, {"b": True}], [{"a": 1, "b": None}, {"a": None, "b": True}]),
    ],
)
def test_objects_mean_the_same_in_every_form(shared, form, data_type, values, expected):
    assert pushed(shared, form, data_type, values, naive_times="utc") == expected


@every_form
def test_nanoseconds_are_rounded_down_with_a_warning(shared, form):
    with pytest.warns(lineate.DataWarning, match="rounded down"):
        assert pushed(shared, form, "timestamp", [pd.Timestamp(NOON) + pd.Timedelta("999ns")]) == [NOON]


@every_form
@pytest.mark.parametrize(
    ("data_type", "values", "why"),
    [
        ("timestamp", [NOON, NAIVE], "no zone"),
        ("list<timestamp>", [[NOON], [NAIVE]], "no zone"),
        ("date", [NOON.date(), NAIVE], "expected a date"),
        ("int64", [np.datetime64(NAIVE, "ns")], "expected int64"),
        ("int64", [np.timedelta64(5, "ns")], "expected int64|cannot be sent"),
        ("int64", [pd.Period("2023-01", "M")], "to_timestamp"),
        ("int64", [2**64], "does not fit"),
        ("bytes", [b"a", "no gold"], "expected bytes"),
        ("json", ["gold"], "is not JSON"),
        ("json", [{"a": b"gold"}], "found bytes"),
        ("map<string,int64>", [{1: 1, "1": 2}], "the same text"),
    ],
)
def test_objects_that_would_change_are_refused_in_every_form(shared, form, data_type, values, why):
    with pytest.raises(lineate.InvalidError, match=why):
        pushed(shared, form, data_type, values, naive_times="utc")


def test_text_for_bytes_is_base64_in_rows_and_refused_in_columns(shared):
    with pytest.warns(lineate.DataWarning, match="column `x`: text is read as base64"):
        assert pushed(shared, "rows", "bytes", ["Z29sZA==", b"gold"]) == [b"gold", b"gold"]
    for form, values in itertools.product(["columns", "frame"], [["gold"], [b"a", "gold"]]):
        with pytest.raises(lineate.InvalidError, match="expected bytes"):
            pushed(shared, form, "bytes", values)


def test_text_for_bytes_is_base64_in_rows_of_labels(shared):
    view = define(shared, "bytes", key="bytes")
    shared.push(view, timed("rows", id=[b"gold"], x=[b"found"]))
    labels = timed("rows", id=["Z29sZA=="], y=["AP8="], note=["AP8="])
    with pytest.warns(lineate.DataWarning, match="text is read as base64"):
        found = shared.training_set(labels, f"{view}_asked").to_arrow(columns=[f"{view}__x", "same", "note"])
    assert list(found.to_pylist()[0].values()) == [b"found", b"\0\xff", "AP8="]


@pytest.mark.filterwarnings("ignore::lineate.DataWarning")
@pytest.mark.parametrize(
    ("data_type", "sent", "meant"),
    [
        ("bytes", ["Z29sZA==", b"gold"], [b"gold", b"gold"]),
        ("list<bytes>", [["Z29sZA=="], [b"gold"]], [[b"gold"], [b"gold"]]),
        ("struct<b:bytes>", [{"b": "Z29sZA=="}], [{"b": b"gold"}]),
    ],
)
def test_text_for_bytes_is_base64_in_rows_of_any_shape(shared, data_type, sent, meant):
    asked = f"{define(shared, data_type)}_asked"
    assert pushed(shared, "rows", data_type, sent) == meant
    assert shared.training_set(timed("rows", y=sent), asked).to_arrow()["y"].to_pylist() == meant
    same = shared.get(asked, [{"id": 0, "y": value} for value in sent]).to_dict()["same"]
    assert same == (meant if data_type == "bytes" else [True] * len(sent))
    with pytest.raises(lineate.InvalidError, match="expected bytes"):
        shared.training_set(timed("frame", y=sent), asked)


@pytest.mark.filterwarnings("ignore::lineate.DataWarning")
def test_text_for_a_key_of_bytes_is_base64_under_another_spelling(shared):
    view = define(shared, "int64", key="bytes")
    shared.push(view, timed("rows", id=[b"gold"], x=[7]))
    renamed = shared.training_set([{"ID": "Z29sZA==", "event_timestamp": NOON}], view).to_arrow()
    assert renamed["v__x"].to_pylist() == [7]


def test_hashes_beyond_int64_can_be_missing_in_a_frame(shared):
    labels = timed("frame", hash=[0, 0]).assign(hash=pd.Series([2**63 + 5, math.nan], dtype=object))
    hashes = shared.training_set(labels, define(shared, "int64")).to_arrow()["hash"]
    assert hashes == pa.chunked_array([[2**63 + 5, None]], pa.uint64())


def test_periods_are_refused_as_features_and_keys(shared):
    view, months = define(shared, "int64"), pd.PeriodIndex(["2023-01"], freq="M")
    frame = pd.DataFrame({"id": [1], "event_timestamp": NOON, "x": months})
    for rows in (frame, frame.astype({"x": "category"}), {"id": [1], "event_timestamp": [NOON], "x": months}):
        with pytest.raises(lineate.InvalidError, match="Period"):
            shared.push(view, rows)
    with pytest.raises(lineate.InvalidError, match="Period"):
        shared.get(view, pd.DataFrame({"id": months}))


def test_a_key_is_found_by_what_it_was_written_with(shared):
    keys = [Tier.GOLD, uuid.UUID(int=7), NOON.date(), Decimal("1.10")]
    view = define(shared, "int64", key="string")
    for number, key in enumerate(keys):
        shared.push(view, {"id": key, "event_timestamp": NOON, "x": number})
        assert shared.get(view, {"id": key})[0] == {"v__x": number}
        assert shared.get(view, [{"id": key}, {"id": None}]).to_dict() == {"v__x": [number, None]}
    view = define(shared, "int64", key="timestamp", naive_times="utc")
    shared.push(view, {"id": NOON.replace(year=1971), "event_timestamp": NOON, "x": 1})
    assert shared.get(view, {"id": np.datetime64("1971-01-01T12:00", "ns")})[0] == {"v__x": 1}


def test_a_column_too_many_is_refused_in_the_first_lookup_and_later(shared):
    service = f"{define(shared, 'float64')}_asked"
    for _ in range(2):
        with pytest.raises(lineate.InvalidError, match="`z`"):
            shared.get(service, {"id": 1, "y": 0.5, "z": 1})
        assert shared.get(service, {"id": 1, "y": 0.5})[0]["same"] == 0.5


def test_labels_in_dictionaries_keep_their_types_as_in_a_frame(shared):
    view = define(shared, "int64")
    columns = {"raw": [b"gold", None], "city": ["Oslo", math.nan], "cost": [Decimal("1.10"), None], "seen": [[1], []]}
    found = [shared.training_set(timed(form, **columns), view).to_arrow(columns=list(columns)) for form in FORMS]
    assert found == [pa.table(columns | {"city": ["Oslo", None]})] * len(FORMS)
    with pytest.warns(lineate.DataWarning, match="`any`: its values have no common type"):
        assert shared.training_set(timed("rows", any=[1, "a"]), view).to_arrow()["any"].to_pylist() == ["1", '"a"']
    for form in FORMS:
        hashes = shared.training_set(timed(form, hash=[2**63 + 5, 1]), view).to_arrow()["hash"]
        assert hashes == pa.chunked_array([[2**63 + 5, 1]], pa.uint64())
    with pytest.raises(lineate.WrongTypeError, match="`at`: it has dates and times"):
        shared.training_set(timed("frame", at=[NOON.date(), NAIVE]), view)


def test_types_are_inferred_from_the_values_of_dictionaries(shared):
    rows = timed("rows", user_id=[1, 2], raw=[b"a", b"b"], city=["Oslo", math.nan], more=[{"a": 1}, {"b": 2}])
    rows = [row | {"token": uuid.UUID(int=row["id"])} for row in rows]
    view, service = lineate.infer(rows, "inferred", keys="user_id")
    assert view.features == {"id": "int64", "raw": "bytes", "city": "string", "more": "json", "token": "string"}
    shared.apply(view, service, quiet=True)
    assert shared.ingest(view, rows) == 2


@pytest.mark.parametrize(
    ("data_type", "sent", "logged"),
    [
        ("string", math.nan, None),
        ("bytes", "Z29sZA==", b"gold"),
        ("timestamp", np.datetime64(NAIVE, "ns"), NOON),
        ("map<string,int64>", {"a": 1}, [("a", 1)]),
    ],
)
def test_a_prediction_is_logged_with_the_values_that_the_lookup_used(shared, data_type, sent, logged):
    view = define(shared, data_type, naive_times="utc")
    log = shared.log_predictions(shared.register_model(view, {"weights": b"1"}))
    entity = {"id": 1, "y": sent}
    features = shared.get(f"{view}_asked", entity)
    entity["id"] = 2
    log.add(features, pd.Series([math.nan]))
    assert log.flush() and not log.left_out
    found = shared.history(log.view).to_arrow(columns=["id", "y", "output"]).to_pylist()
    assert found == [{"id": 1, "y": logged, "output": None}]


FIRST_TIME, LAST_TIME = (
    time.replace(tzinfo=datetime.UTC) for time in (datetime.datetime.min, datetime.datetime.max)
)


@pytest.mark.parametrize(
    ("data_type", "stored", "infinity", "first", "last"),
    [
        ("timestamp", pa.timestamp("us", "UTC"), 2**63 - 1, FIRST_TIME, LAST_TIME),
        ("date", pa.date32(), 2**31 - 1, datetime.date.min, datetime.date.max),
    ],
)
def test_infinity_is_the_last_time_of_python_and_others_that_it_lacks_are_errors(
    shared, data_type, stored, infinity, first, last
):
    view = define(shared, data_type)
    long_ago = pa.array([1 - 2**63] * 3, pa.timestamp("us", "UTC"))
    values = pa.array([infinity - 1, infinity, -infinity], stored)
    shared.push(view, pa.table({"id": [1, 2, 3], "event_timestamp": long_ago, "x": values}))
    both = shared.get(view, {"id": [2, 3]})
    assert shared.get(view, {"id": 2})[0] == both[0] == {"v__x": last}
    assert both.to_dict()["v__x"] == both.to_pandas()["v__x"].tolist() == [last, first]
    assert both.to_arrow()["v__x"].chunk(0).equals(values[1:])
    one, two = shared.get(view, {"id": 1}), shared.get(view, {"id": [1, 1]})
    readers = [lambda: one[0], one.to_dict, lambda: two[0], two.to_dict, lambda: one.event_time(0, "v__x")]
    for read in readers + [one.to_pandas] * (data_type == "date"):
        with pytest.raises(lineate.InvalidError, match="outside of the years 1 to 9999"):
            read()
    assert one.to_arrow()["v__x"].chunk(0).equals(values[:1])
    too_late = datetime.datetime.max.replace(tzinfo=datetime.timezone(datetime.timedelta(seconds=-30)))
    with pytest.raises(lineate.InvalidError, match="outside of the years 1 to 9999"):
        shared.push(view, timed("rows", x=[too_late]))


def test_integers_beside_nulls_stay_integers_in_pandas(shared):
    big = 2**60 + 3
    widths = [f"{sign}Int{bits}" for sign in ("", "U") for bits in (8, 16, 32, 64)]
    labels = {width.lower(): pa.array([np.iinfo(width.lower()).max, None], width.lower()) for width in widths}
    nested = {
        "seen": pa.array([[big, None], None]),
        "place": pa.array([{"n": big}, None]),
        "counts": pa.array([{"a": big, "b": None}, None], pa.map_(pa.string(), pa.int64())),
        "deep": pa.array([[{"n": [big, None]}], None]),
    }
    view = define(shared, "list<int64>")
    shared.push(view, timed("rows", x=[[big, None]]))
    made = shared.training_set(pa.table(timed("columns", **labels, **nested)), view)
    for frame in (made.to_pandas(), shared.sql(f"SELECT * FROM {view}__dataset ORDER BY id").to_pandas()):
        assert [str(frame[name].dtype) for name in labels] == widths
        assert [frame[name][0] for name in labels] == [column[0].as_py() for column in labels.values()]
        first = frame.iloc[0]
        found = [first["seen"][0], first["place"]["n"], first["counts"][0][1], first["deep"][0]["n"][0]]
        assert list(map(repr, found)) == [repr(big)] * 4
    assert list(shared.get(view, {"id": 0}).to_pandas()["v__x"][0]) == [big, None]
    assert list(shared.history(view).to_pandas()["x"][0]) == [big, None]


def test_numbers_keep_their_bits_through_the_json_of_feast_and_mlflow(tmp_path):
    chance = random.Random(1)
    doubles = [-0.0, 5e-324, 0.9452706955539223, *(chance.random() for _ in range(200))]
    (single,) = struct.unpack(">f", bytes.fromhex("15ae43fd"))
    digits = "12345678901234567890.123456789"
    with serving(tmp_path) as server:
        routes = Routes(server.address, tmp_path)

        def asked(data_type: str, values: str, count: int = 1) -> list:
            service = f"{define(routes.store, data_type)}_asked"
            entities = f'{{"id": {[2**63 - 1] * count}, "y": {values}}}'
            answer = routes.post("/get-online-features", f'{{"feature_service": "{service}", "entities": {entities}}}')
            assert answer["results"][0]["values"] == [2**63 - 1] * count
            return answer["results"][-1]["values"]

        assert repr(asked("float64", json.dumps(doubles), len(doubles))) == repr(doubles)
        assert np.float32(asked("float32", f"[{single!r}]")[0]) == single
        assert asked("decimal(38,9)", f"[{digits}]") == [digits]
        assert asked("timestamp", "[-147398400]") == [-147398400]

        def mlflow(method: str, **request) -> dict:
            return routes.post(f"/api/2.0/mlflow/{method}", json.dumps(request))

        experiment = mlflow("experiments/create", name="floats")["experiment_id"]
        run = mlflow("runs/create", experiment_id=experiment)["run"]["info"]["run_id"]
        metrics = [{"key": f"m{at}", "value": value, "timestamp": 1, "step": 0} for at, value in enumerate(doubles)]
        mlflow("runs/log-batch", run_id=run, metrics=metrics)
        (found,) = mlflow("runs/search", experiment_ids=[experiment])["runs"]
        values = {metric["key"]: metric["value"] for metric in found["data"]["metrics"]}
        assert repr([values[metric["key"]] for metric in metrics]) == repr(doubles)
        routes.close()


def test_floats_are_rounded_with_a_notice_and_never_for_another_version(shared):
    def version(data_type: str) -> lineate.View:
        return lineate.View("rounded", lineate.Entity("by_int64", {"id": "int64"}), {"x": data_type})

    third = pa.table(timed("columns", x=[1 / 3]))
    shared.apply(version("float64"), quiet=True)
    shared.push("rounded", third)
    narrower = [version("float32"), lineate.Service("rounded", ["rounded.*"])]
    with pytest.raises(lineate.InvalidError, match="does not fit float32"):
        shared.apply(*narrower, quiet=True, yes=True)
    shared.apply(*narrower, quiet=True, yes=True, empty=True)
    with pytest.warns(lineate.DataWarning, match="rounded to the nearest float32"):
        shared.push("rounded", third)
    shared.apply(version("float64"), quiet=True, yes=True)
    for write in (shared.push, shared.ingest):
        with pytest.raises(lineate.InvalidError, match="does not fit float32"):
            write("rounded", third)


def test_json_that_an_export_has_quoted_is_reported_when_it_is_loaded(shared, tmp_path):
    view, file = define(shared, "json"), tmp_path / "rows.ndjson"
    file.write_text(json.dumps({"id": 1, "event_timestamp": NOON.isoformat(), "x": '{"a": 1}'}))
    with pytest.warns(lineate.DataWarning, match="spells a JSON document stays a string"):
        shared.ingest(view, file)
