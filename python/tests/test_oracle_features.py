"""The oracle's offsets, counts of values, half-lives, targets and lists of keys, on cases that are worked by hand."""

import math
import struct

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from oracle import decay, definitions
from oracle.definitions import Target
from oracle.tables import Load
from oracle.training_set import training_set
from worlds import UTC_US

DEFINITIONS = """
entities: [{name: user, keys: [{name: u, type: int64}]}, {name: item, keys: [{name: i, type: int64}]}]
views:
  - name: clicks
    entity: user
    event_time: event_timestamp
    created_time: known
    identity: row
    features: [{name: i, type: int64}, {name: liked, type: bool}]
  - {name: items, entity: item, event_time: event_timestamp, features: [{name: emb, type: "list<float64>"}]}
  - name: s
    entity: user
    events: clicks
    aggregates:
      - {name: n, count: "*", over: [2us, all], offset: [0s, 3us]}
      - {name: top, top_k: i, k: 2, over: [9us]}
      - {name: mode, mode: i, over: [2us]}
      - {name: mix, histogram: i, k: 9, over: [9us]}
      - {name: likes, histogram: liked, k: 9, over: [9us]}
      - {name: unique, last_k: i, k: 3, unique: true, over: [9us]}
      - {name: last, last_k: i, k: 4, over: [all]}
      - {name: heat, sum: i, half_life: 1us, over: [3us]}
  - name: g
    entity: user
    events: clicks
    aggregates:
      - {name: n, count: "*", by: i, over: [4us]}
      - {name: total, sum: i, by: liked, over: [3us, 9us]}
      - {name: rated, count: liked, by: i, over: [9us]}
  - {name: hits, entity: item, events: clicks, aggregates: [{name: n, count: "*", over: [9us]}]}
services:
  - name: related
    features:
      - g.*
      - {view: items, keys: {i: g.n_4us}, pool: avg}
      - {view: hits, as: each, keys: {i: g.n_4us}}
      - {view: hits, as: sum, keys: {i: g.n_4us}, pool: sum}
      - {view: hits, as: mix, keys: {i: g.n_4us}, pool: histogram}
  - name: ranker
    features:
      - s.*
      - {view: items, as: each, keys: {i: s.last_all}}
      - {view: items, as: pooled, keys: {i: s.last_all}, pool: avg}
  - name: quiet
    features: [{view: s, features: [n_all], hidden: true}]
    on_demand: [{name: twice, expression: 2 * s__n_all, hidden: true}, {name: more, expression: twice + u}]
"""


@pytest.fixture
def compute(tmp_path):
    def times(*micros):
        return pa.array(micros, UTC_US)

    clicks = {"u": [1] * 5, "event_timestamp": times(1, 2, 3, 4, 5), "known": times(1, 5, 3, 4, 5)}
    clicks |= {"i": [10, 9, 10, 9, 7], "liked": [True, False, None, None, None]}
    items = {"i": [9, 10], "event_timestamp": times(0, 0), "emb": [[1.0, 2.0], [4.0, -1.0]]}
    for name, columns in {"clicks": clicks, "items": items}.items():
        pq.write_table(pa.table(columns), tmp_path / name)
    (tmp_path / "definitions").write_text(DEFINITIONS)

    def compute(service, user, time_us, **more):
        labels = pa.table({"u": [user], "event_timestamp": times(time_us)})
        loads = {name: [Load((tmp_path / name,))] for name in ("clicks", "items")}
        found = training_set(definitions.load(tmp_path / "definitions", service), labels, loads, **more)
        return found.drop_columns(labels.column_names).to_pylist()[0]

    return compute


def test_a_user_with_five_clicks(compute):
    assert compute("ranker", 1, 6) == {
        "s__n_2us": 2,
        # The click at 2 was not known at 3, but is at 6.
        "s__n_2us_before_3us": 2,
        "s__n_all": 5,
        "s__n_all_before_3us": 2,
        "s__top_9us": [9, 10],
        "s__mode_2us": 7,
        "s__mix_9us": [("9", 2), ("10", 2), ("7", 1)],
        "s__likes_9us": [("false", 1), ("true", 1)],
        "s__unique_9us": [7, 9, 10],
        "s__last_all": [7, 9, 10, 9],
        "s__heat_3us": 7 / 2 + 9 / 4 + 10 / 8,
        "each__emb": [None, [1.0, 2.0], [4.0, -1.0], [1.0, 2.0]],
        "pooled__emb": [2.0, 1.0],
    }


def test_groups_and_their_counts_as_keys(compute):
    assert compute("related", 1, 6) == {
        # The first click on 10 is outside the window.
        "g__n_4us": [("7", 1), ("9", 2), ("10", 1)],
        "g__total_3us": None,
        "g__total_9us": [("false", 9), ("true", 10)],
        "g__rated_9us": [("9", 1), ("10", 1)],
        "items__emb": [2.0, 1.0],
        "each__n_9us": [1, 2, 2, 2],
        "sum__n_9us": 7,
        "mix__n_9us": [("2", 3), ("1", 1)],
    }
    assert set(compute("related", 2, 6).values()) == {None}


def test_without_clicks_only_counts_and_decayed_sums_have_a_value(compute):
    found = {name: value for name, value in compute("ranker", 2, 6).items() if value is not None}
    assert found == {f"s__{name}": 0 for name in ("n_2us", "n_2us_before_3us", "n_all", "n_all_before_3us", "heat_3us")}


def test_hidden_features_are_read_but_not_returned(compute):
    assert compute("quiet", 1, 6) == {"more": 11}


def test_a_target_counts_late_events_and_is_null_until_it_is_complete(compute):
    targets = {"next": Target("s.n_2us", after="2us")}
    assert compute("quiet", 1, 1, targets=targets, complete_until_us=3) == {"next": 2, "more": 1}
    assert compute("quiet", 1, 1, targets=targets, complete_until_us=2) == {"next": None, "more": 1}


def test_exp2_has_the_bits_of_the_contract():
    vectors = {0: "3ff0000000000000", 1: "4000000000000000", -1: "3fe0000000000000", 1e-9: "3ff00000002fa1f9"}
    vectors |= {0.5: "3ff6a09e667f3bcc", 1 / 3: "3ff428a2f98d728b", 0.999: "3ffffa52de61c11f"}
    vectors |= {-0.5: "3fe6a09e667f3bcc", -1 / 3: "3fe965fea53d6e3d", -0.999: "3fe002d711c79a95"}
    assert {y: struct.pack(">d", decay.exp2(y)).hex() for y in vectors} == vectors


def test_a_decayed_value_must_be_close_to_the_true_one():
    events, true = [(10**15, 3.0)], 3 / math.sqrt(2)
    assert decay.is_close(decay.decayed(events, 10**15 + 7, 14), events, 10**15 + 7, 14)
    assert decay.is_close(true, events, 10**15 + 7, 14)
    assert not decay.is_close(true + 8 * math.ulp(true), events, 10**15 + 7, 14)
