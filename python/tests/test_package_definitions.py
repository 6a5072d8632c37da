"""Definitions in Python: their words, files of them on the command line, and what `infer` makes of events."""

import datetime
import re
import sys

import lineate
import numpy as np
import pandas as pd
import pytest
import yaml
from program import ROOT, Lineate, environment

USER = lineate.Entity("user", {"user_id": "int64"})
EVENTS = """
import lineate

user = lineate.Entity("user", {"user_id": "int64"})
clicks = lineate.View("clicks", user, {"item": "string"}, identity=["item"])
"""
DEFINITIONS = """
import lineate
from events import clicks, user

print("noise")
project = "shop"
_stats = lineate.Aggregates("stats", user, events=clicks, features={"likes": lineate.TopK("item", k=3, over="90d")})
services = [lineate.Service("ranker", [_stats])]
gate = lineate.Gate("holdout@v1", split="test", label="clicked", group="request_id", expect="ndcg@10 >= 0.4")
monitor = lineate.Monitor("ranker@production", gate=gate)
named = lineate.Check("named", "SELECT * FROM clicks WHERE item IS NULL", every="6h")
if __name__ == "__main__":
    raise SystemExit("it was run as a program")
"""


def test_new_aggregates_are_read_back_as_they_were_applied(shared):
    events = lineate.View("buys", USER, {"item": "string", "amount": "float64"}, identity="row")
    features = {
        "day_before": lineate.Distinct("item", over=["7d", "28d"], offset=["0d", "28d"], for_each={"item": ["a b"]}),
        "likes": lineate.TopK("item", k=3, over=["90d"]),
        "usual": lineate.Mode("item", over=["90d"], offset=["1d"]),
        "mix": lineate.Histogram("item", k=64, over=["365d"]),
        "bought": lineate.Count(by="item", over=["7d"]),
        "spent": lineate.Sum("amount", over=["7d", "all"]),
        "recent": lineate.LastK("item", k=5, unique=True, over=["30d"]),
        "heat": lineate.Sum("amount", half_life="14d", over=["896d"]),
        "whole": lineate.LastK("amount", k=5, nulls="keep", over=["7d"], step="1d"),
        "buzz": lineate.Count(half_life="1h", over=["1d"]),
    }
    shared.apply(lineate.Aggregates("habits", USER, events, features), quiet=True)
    stored = shared.view("habits")
    assert stored.features == features
    assert str(shared.plan(f"project: main\n{stored}")).startswith("nothing to change")


def test_services_and_monitors_are_printed_with_the_words_of_yaml():
    vectors = lineate.View("vectors", USER, {"emb": "vector<float32,2>"})
    used = vectors.use("emb", alias="h", keys={"user_id": "stats.last_all"}, pool="avg", hidden=True)
    service = lineate.Service("s", [used], on_demand={"a": lineate.OnDemand("1 + 1", hidden=True), "b": "a"})
    assert str(service).splitlines()[3:] == [
        "      - {view: vectors, features: [emb], as: h, keys: {user_id: stats.last_all}, pool: avg, hidden: true}",
        "    on_demand:",
        '      - {name: a, expression: "1 + 1", hidden: true}',
        "      - {name: b, expression: a}",
    ]
    gate = lineate.Gate("holdout@v1", label="y", expect="f1 >= 0.5", slices="region", uses=3)
    monitor = lineate.Monitor("m@live", window=datetime.timedelta(hours=6), limits={"a__b": 0.3}, gate=gate)
    of_gate = {"test": "holdout@v1", "label": "y", "expect": ["f1 >= 0.5"], "slices": ["region"], "uses": 3}
    expected = {"model": "m@live", "window": "6h", "limits": {"a__b": 0.3}, "gate": of_gate}
    assert yaml.safe_load(str(monitor)) == {"monitors": [expected]}


def test_an_option_that_does_not_exist_names_the_way_out():
    with pytest.raises(lineate.WrongTypeError, match="divide a `Sum` by a `Count`"):
        lineate.Avg("amount", half_life="1d", over="7d")
    with pytest.raises(lineate.InvalidError, match="`mean` is not a pool for view `vectors`; write one of avg, sum"):
        lineate.View("vectors", USER).use(pool="mean")


def test_a_wrong_argument_is_refused_where_it_is_written():
    view, gate = lineate.View("v", USER), {"test": "t@v1", "label": "y", "expect": "f1 > 0"}
    for make, advice in [
        (lambda: lineate.Count(over=7), '`over` of `Count` is 7; write a duration with its unit, such as "7d"'),
        (lambda: lineate.Count(over="7d", offset=0), '"0d"'),
        (lambda: lineate.Sum("a", over=["1d", 28]), '"28d"'),
        (lambda: lineate.TopK(["a", "b"], k=3, over="7d"), "give one column or expression"),
        (lambda: lineate.Count(over="7d", where=["a", "b"]), "join several with AND"),
        (lambda: lineate.Percentile("a", at=[0.5, 0.9], over="7d"), "give one `float`"),
        (lambda: lineate.Gate(**gate, group=["a", "b"]), "`group` of `Gate` is ['a', 'b']; give one column"),
        (lambda: lineate.Gate(**gate, slices=[["a", "b"]]), "give a column as text, or a list"),
        (lambda: lineate.Monitor("m@live", expect=0.7), "give a condition as text"),
        (lambda: lineate.Monitor("m@live", labels=pd.DataFrame()), "is a `DataFrame`; give one query"),
        (lambda: view.use(keys={"dest": "st__seq_all"}), "write `st.seq_all`"),
        (lambda: view.use(exclude=["v__a"]), "write `a`"),
        (lambda: view.use(["a", "b"]), "a list needs `*`"),
        (lambda: lineate.Service("s", ["v__a"]), "write `v.a`"),
    ]:
        with pytest.raises(lineate.InvalidError, match=re.escape(advice)):
            make()


def test_advice_in_yaml_is_also_given_in_python(shared):
    events = lineate.View("taps", USER, {"hit": "bool"}, identity="row")

    def stats(aggregate, of=events):
        return lineate.Aggregates("tapped", USER, of, {"n": aggregate})

    for definition, advice in [
        (stats(lineate.Count(over="900d", half_life="3d")), '`over: [768d]` (in Python, `over=["768d"]`)'),
        (stats(lineate.Sum("hit", over="1d")), '(in Python, `Count(where="hit")`)'),
        (stats(lineate.Count(over="1d"), lineate.View("taps", USER, {"hit": "bool"})), '`identity="row"`'),
        (lineate.Service("twice", [events, events]), "with `as` (in Python, `use(alias=...)`)"),
    ]:
        with pytest.raises(lineate.InvalidError, match=re.escape(advice)):
            shared.plan(definition)


def test_numbers_and_empty_lists_stand_for_text_where_the_server_takes_them(shared):
    events = lineate.View("taps", USER, {"hit": "bool"}, identity="row")
    ones = lineate.Sum(1, over="1d", where=[], description=2024)
    assert "view ones@v1" in str(shared.plan(lineate.Aggregates("ones", USER, events, {"n": ones})))


def apply(place: Lineate, *words: str):
    variables = environment(PYTHONPATH=str(ROOT / "python"))
    return place.run("apply", *words, "--python", sys.executable, "--format", "json", env=variables)


def test_python_files_are_planned_and_applied_like_yaml(place):
    place.write("events.py", EVENTS)
    place.write("definitions.py", DEFINITIONS)
    planned = apply(place, "definitions.py", "events.py", "--plan")
    names = {change["name"] for change in planned.document()["changes"]}
    assert names >= {"user", "clicks@v1", "stats@v1", "ranker@v1", "named", "ranker@production"}
    assert "noise" in planned.stderr and not (place.directory / "store").exists()
    assert apply(place, "definitions.py").document()["applied"]
    # It names no project, so it belongs to the default one.
    assert {change["kind"] for change in apply(place, "events.py", "--plan").document()["changes"]} == {"unchanged"}


@pytest.mark.parametrize(
    ("text", "advice"),
    [
        (f"{EVENTS}input()", "bad.py, line 6: EOFError"),
        (f"{EVENTS}other = lineate.View('clicks', user)", "the view `clicks` has two different definitions"),
        (f"{EVENTS}lineate.Store.apply(None, clicks)", "line 6: the file calls `store.apply` itself"),
        (f"{EVENTS}gate = lineate.Gate('t@v1', label='y', expect='f1 > 0')", "`gate` is a gate of no monitor"),
        ("limit = 3", "bad.py has no definitions"),
    ],
)
def test_a_wrong_python_file_says_why_and_makes_no_store(place, text, advice):
    place.write("bad.py", text)
    run = apply(place, "bad.py")
    assert run.code == 1 and advice in run.error()["message"] and not (place.directory / "store").exists()


def test_a_python_without_pyarrow_is_told_of_the_option(place):
    place.write("pyarrow.py", "raise ModuleNotFoundError('pyarrow')")
    place.write("events.py", EVENTS)
    run = apply(place, "events.py")
    assert run.code == 1 and "name another Python with --python" in run.stderr


def test_inferred_events_of_one_second_all_count(shared):
    start = pd.Timestamp("2024-03-01T09:00:07Z")
    frame = pd.DataFrame({"user_id": [1, 1, 1, 2], "event_timestamp": start + pd.to_timedelta([0, 0, 5, 9], "s")})
    frame["taste"] = list(np.random.default_rng(1).random((4, 8), dtype=np.float32))
    view, _ = lineate.infer(frame, "visits")
    assert (view.identity, view.features) == ("row", {"taste": "vector<float32,8>"})
    counts = lineate.Aggregates("counts", view.entity, view, {"visits": lineate.Count(over="1d")})
    shared.apply(counts, lineate.Service("visitors", [counts]), quiet=True)
    shared.ingest(view, frame)
    assert shared.get("visitors", {"user_id": 1}, at="2024-03-02", mode="event")[0] == {"counts__visits_1d": 3}
