"""Tables that were not made for Lineate go through the whole package: scikit-learn's, those of Vega, and a year of
flights."""

import os
import warnings
from pathlib import Path

import pandas as pd
import pytest
import sklearn.datasets
from program import ROOT
from vega_datasets import local_data

import lineate

FLIGHTS = Path(os.environ.get("LINEATE_FLIGHTS", ROOT / ".venv/flights"))

# These tables have no zones.
pytestmark = pytest.mark.filterwarnings("ignore:.*times without a zone read as UTC")


def load(store: lineate.Store, view: lineate.View | str, frame: pd.DataFrame) -> None:
    """Loads a table in which several rows can have the same key and time."""
    with warnings.catch_warnings():
        warnings.filterwarnings("ignore", message=".* a later row of this load", category=lineate.DataWarning)
        assert store.ingest(view, frame) == len(frame)


def around(store: lineate.Store, frame: pd.DataFrame, name: str, **known) -> pd.DataFrame:
    """Defines, loads and joins a table with itself, and returns it as it comes back."""
    view, service = lineate.infer(frame, name, **known)
    store.apply(view, service, quiet=True)
    load(store, view, frame)
    labels = frame.reset_index() if frame.index.names != [None] else frame
    keys = [view.sources.get(key, key) for key in view.entity.keys]
    time = view.sources.get(view.event_time, view.event_time)
    labels = labels[[*keys, time]].rename(columns=dict(zip(keys, view.entity.keys, strict=True)))
    made = store.training_set(labels, service, time=time)
    sources = [one.source if isinstance(one, lineate.Feature) else column for column, one in view.features.items()]
    return made.to_pandas(columns=made.features).set_axis(sources, axis="columns")


@pytest.mark.parametrize("name", ["iris", "wine", "breast_cancer", "diabetes"])
def test_a_table_of_scikit_learn_comes_back_bit_for_bit(shared, name):
    frame = getattr(sklearn.datasets, f"load_{name}")(as_frame=True).frame
    frame = frame.rename_axis("sample").assign(measured=pd.Timestamp("2024-01-01"))
    back = around(shared, frame, name, keys="sample")
    pd.testing.assert_frame_equal(back, frame.drop(columns="measured").reset_index(drop=True), check_exact=True)


# Each time begins a month or a year, and each row is its own label.
@pytest.mark.filterwarnings("ignore:each event time begins a", "ignore:labels have exactly the event time")
@pytest.mark.parametrize("name", ["stocks", "iowa_electricity"])
def test_a_table_of_vega_comes_back_bit_for_bit(shared, name):
    frame = getattr(local_data, name)()
    back = around(shared, frame, name)
    # Of several rows with one key and time the last one counts.
    keys = [column for column in frame if column not in back]
    last = frame.groupby(keys)[list(back.columns)].transform("last")
    pd.testing.assert_frame_equal(back, last, check_exact=True)


# Only the weather is loaded, and only of the airports that planes leave from.
@pytest.mark.filterwarnings("ignore:no label found a row")
def test_a_year_of_flights_gets_the_weather_of_its_time(opened):
    if not FLIGHTS.exists():
        pytest.skip("skip[flights-data]: there are no flights; `cargo xtask python` makes them")
    opened.apply(ROOT / "examples/flights/flights.yaml", quiet=True)
    weather = pd.read_parquet(FLIGHTS / "weather_log.parquet")
    load(opened, "weather", weather)
    labels = pd.read_parquet(FLIGHTS / "labels.parquet").head(20_000)
    made = opened.training_set(labels, "delay_model", name="flights")
    frame = made.to_pandas()
    assert len(frame) == len(labels) and frame["arrived_late"].equals(
        labels["arrived_late"].astype(frame["arrived_late"].dtype)
    )
    # The same by pandas: the newest row that was known at departure.
    known = weather.sort_values(["event_timestamp", "created_timestamp"])
    for row in frame.sample(50, random_state=0).itertuples():
        at = row.event_timestamp
        seen = known[(known.origin == row.origin) & (known.event_timestamp <= at) & (known.created_timestamp <= at)]
        seen = seen[seen.event_timestamp >= at - pd.Timedelta("3h")]
        expected = seen.temp.iloc[-1] if len(seen) else float("nan")
        assert row.weather__temp == expected or (pd.isna(row.weather__temp) and pd.isna(expected))
