"""What a notebook or a terminal shows: plans, warnings, errors, previews, explanations and checks."""

import warnings
from dataclasses import replace
from datetime import UTC, datetime

import lineate
import pandas as pd
import pyarrow as pa
import pytest
from lineate._warnings import Line, by_cause
from lineate.plan import Change

MARKUP = "<script>alert('&')</script>"
DAY = datetime(2024, 1, 1, tzinfo=UTC)
USER = lineate.Entity("user", {"id": "int64"})


def is_escaped(page: str) -> bool:
    return "<script" not in page and "&lt;script&gt;" in page


def test_a_load_warns_once_of_all_unused_columns(shared):
    view = lineate.View("narrow", USER, {"x": "int64"})
    shared.apply(view, quiet=True)
    rows = pa.table({"id": [1], "event_timestamp": [DAY.isoformat()], "x": [1], "a": [1], "b": [1], "c": [1]})
    with pytest.warns(lineate.DataWarning) as caught:
        shared.ingest(view, rows)
    unused, converted = sorted(str(one.message) for one in caught)
    assert unused.startswith("column `a`: ") and unused.endswith("\n  likewise column `b`, column `c`")
    assert converted == "column `event_timestamp`: text read as timestamp"
    assert {one.message.code for one in caught} == {"column_ignored", "converted"}
    assert {one.filename for one in caught} == {__file__}


def test_warnings_of_one_cause_are_merged_and_keep_every_name_and_number():
    lines = [
        Line("1,200 of 2,000 labels found no event in view a@v1, and have only zeros; load the events", "no_match"),
        Line("column `x`: int32 read as int64", "converted"),
        Line("1,900 of 2,000 labels found no event in view b@v1, and have only zeros; load the events", "no_match"),
        Line("column `y`: int32 read as float64", "converted"),
        Line("rule `low`: is broken", "rule_broken", 1),
        Line("rule `high`: is broken", "rule_broken", 1_000),
        Line("rule `other`: is broken", "rows_held", 2),
        Line("column `x`: int32 read as int64", "converted"),
    ]
    assert by_cause(lines) == [
        Line(f"{lines[0]}\n  likewise 1,900 of 2,000 labels found no event in view b@v1", "no_match"),
        lines[1],
        lines[3],
        Line("rule `low`: is broken (1 row)\n  likewise rule `high` (1,000 rows)", "rule_broken"),
        Line("rule `other`: is broken (2 rows)", "rows_held"),
    ]


def test_a_merged_warning_ends_with_its_sentence():
    first, second = (Line(f"it reads the latest event of `{view}`. If that is deleted, it is absent") for view in "ab")
    assert by_cause([first, second]) == [Line(f"{first}\n  likewise it reads the latest event of `b`")]


def test_a_plan_has_only_what_changes_and_then_each_kind_of_warning_once(shared, capsys):
    events = lineate.View("clicks", USER, {"n": "int64"}, identity="row")
    features = {"n": lineate.Count("n > 0", over="1d")}
    counts = [lineate.Aggregates(name, USER, events, features) for name in ("one", "two", "six")]
    plan = shared.apply(*counts)
    printed = capsys.readouterr().out
    assert printed.count("includes false") == 1 and len(plan.warnings) == 3
    assert printed.splitlines()[-2].startswith("warning: view one@v1: ")
    assert printed.splitlines()[-1] == "  likewise view two@v1, view six@v1"

    plan = shared.plan(*counts, lineate.View("later", USER, {"x": "int64"}))
    assert str(plan).splitlines()[:3] == ["project main", "+ view later@v1  new", "    1 feature of entity user"]
    assert "unchanged" not in str(plan) and sum(change.kind == "unchanged" for change in plan.changes) == 5


def test_the_plan_of_a_changed_service_leaves_out_the_expressions_that_stay(shared):
    view = lineate.View("base", USER, {"x": "int64"})
    service = lineate.Service("sums", [view], on_demand=dict.fromkeys(["kept", "edited", "dropped"], "base__x + 1"))
    shared.apply(service, quiet=True)
    on_demand = {"kept": "base__x + 1", "edited": "base__x + 2", "added": "base__x + 3"}
    plan = shared.plan(replace(service, on_demand=on_demand))
    assert str(plan).splitlines()[3:8] == [
        "    edited int64 = base__x + 2",
        "    added int64 = base__x + 3",
        "    edited: base__x + 1 -> base__x + 2",
        "    + added",
        "    - dropped",
    ]
    assert "kept" not in str(plan) and "kept int64 = base__x + 1" in plan.changes[-1].details


def test_a_plan_keeps_what_follows_for_an_unchanged_definition():
    changes = [
        Change("unchanged", "monitor m@live", [], ["its gate is removed"]),
        Change("changed", "view v@v2", ["+ x"], [], _news=("+ x",), _warnings=(Line("view v@v2: mind this"),)),
    ]
    assert str(lineate.Plan(changes, False, ["callers get other answers"], 1)).splitlines() == [
        "~ view v@v2  changed",
        "    + x",
        "= monitor m@live  unchanged",
        "    -> its gate is removed",
        "warning: view v@v2: mind this",
        "! callers get other answers",
    ]


def test_a_notebook_shows_the_line_of_the_user_and_the_message(shared):
    with pytest.raises(lineate.NotFoundError) as raised:
        shared.view("nowhere")
    raised.value.add_note("a note")
    line = f'{__file__}, line {raised.tb.tb_lineno}: shared.view("nowhere")'
    assert raised.value._render_traceback_() == [line, f"NotFoundError: {raised.value.message}", "a note"]
    assert lineate.InvalidError("never raised")._render_traceback_() == ["InvalidError: never raised"]


@pytest.mark.parametrize(
    ("define", "message"),
    [
        (
            lambda view: lineate.Service("s", [view], on_demand={"y": len}),
            "`on_demand` of `Service` has .* for `y`.*SQL",
        ),
        (lambda view: lineate.Service("s", [view], on_demand=len), "`on_demand` of `Service` .* a dictionary"),
        (lambda view: lineate.OnDemand(lambda row: 1), "`expression` of `OnDemand` is a `function`; give SQL"),
        (
            lambda view: lineate.Aggregates("a", USER, [view, view], {}),
            "`events` of `Aggregates` is a `list`; give one",
        ),
        (lambda view: lineate.Aggregates("a", [USER], view, {}), "`entity` of `Aggregates` is a `list`; give one"),
        (lambda view: replace(view, entity=[USER, USER]), "`entity` of `View` is a `list`; give one `Entity`"),
    ],
)
def test_an_argument_of_a_wrong_type_is_named_with_what_it_takes(define, message):
    with pytest.raises(lineate.WrongTypeError, match=message):
        define(lineate.View("v", USER, {"x": "int64"}))


def test_an_empty_list_is_no_entity_and_a_series_is_a_dictionary():
    assert lineate.View("v", [], {"x": "int64"}).document() == lineate.View("v", None, {"x": "int64"}).document()
    assert lineate.Aggregates("a", [], "v", {}).document() == lineate.Aggregates("a", None, "v", {}).document()
    service = lineate.Service("s", ["v.x"], on_demand=pd.Series({"y": "v__x + 1"}))
    assert service.document()["on_demand"] == [{"name": "y", "expression": "v__x + 1"}]


def test_a_preview_shows_times_that_python_does_not_have(shared):
    view = lineate.View("terms", USER, {"until": "timestamp"})
    shared.apply(view, quiet=True)
    until = pa.array([2**63 - 1, 2**60], pa.timestamp("us", "UTC"))
    shared.ingest(view, pa.table({"id": [1, 2], "event_timestamp": [DAY] * 2, "until": until}))
    labels = pa.table({"id": [1, 2], "event_timestamp": [datetime.now(UTC)] * 2})
    _, infinite, distant, _ = str(shared.preview(labels, lineate.Service("termed", [view]))).splitlines()
    assert "9999-12-31" in infinite and distant.endswith("(outside of the years 1 to 9999)")


def test_a_preview_shows_its_first_rows(shared):
    view = lineate.View("notes", USER, {"note": "string", "share": "float32"})
    shared.apply(view, quiet=True)
    share = pa.array([0.1, None], pa.float32())
    shared.ingest(
        view, pa.table({"id": [1000, 1001], "event_timestamp": [DAY] * 2, "note": [MARKUP, "x" * 999], "share": share})
    )
    labels = pa.table({"id": range(1000, 1012), "event_timestamp": [datetime.now(UTC)] * 12})
    preview = shared.preview(labels, lineate.Service("noted", [view]))
    header, first, second, *_, last = lines = str(preview).splitlines()
    assert header.split() == ["id", "event_timestamp", "notes__note", "notes__share"]
    assert first.split()[0] == "1000" and first.split()[-2:] == [MARKUP, "0.1"]
    assert second.split()[-2:] == ["x" * 60 + "…", "null"]
    assert (len(lines), last) == (12, "the first 10 of 12 rows, 2 features")
    page = preview._repr_html_()
    assert is_escaped(page) and page.count("<tr>") == 11 and repr(preview) == "<Preview: 12 rows, 2 features>"


def test_an_explanation_is_a_table_and_its_repr_counts_what_is_in_doubt(shared):
    view = lineate.View("people", USER, {"town": "string", "age": "int64"})
    shared.apply(lineate.Service("scoring", [view], on_demand={"months": "people__age * 12"}), quiet=True)
    load = shared.ingest(view, pa.table({"id": [7], "event_timestamp": [DAY], "town": [MARKUP], "age": [30]}))
    with warnings.catch_warnings(action="ignore", category=lineate.DataWarning):
        shared.promote(shared.register_model("risk"), "production")
    log = shared.log_predictions("risk@production")
    log.add(shared.get("scoring", {"id": [7]}), [0.875], ids=[MARKUP])
    log.close()
    explanation = shared.explain(MARKUP)
    assert repr(explanation) == f"<Explanation {MARKUP}: output 0.875 of main/risk@v1, 3 features>"
    assert is_escaped(explanation._repr_html_()) and explanation._repr_html_().count("<tr>") == 4
    assert str(explanation).splitlines()[-2].split()[:3] == ["people__age", "30", "matches"]

    shared.withdraw(load, yes=True)
    explanation = shared.explain(MARKUP)
    assert "3 features, 3 withdrawn" in repr(explanation) and str(explanation).count("matches, withdrawn") == 3
    differing = replace(explanation.features["months"], matches=False, repeated=5)
    unknown = replace(differing, matches=None, unknown=["its rows were erased"])
    doubtful = replace(explanation, features={"a": differing, "b": unknown}, model_warning=MARKUP, prediction_id="p")
    assert repr(doubtful).endswith(f"1 differing from a repeated lookup, 2 withdrawn, 1 not fully known; {MARKUP}>")
    page = doubtful._repr_html_()
    assert is_escaped(page) and "a repeated lookup has 5" in page and "its rows were erased" in page

    # The table of a notebook ends before the last of these.
    sound = dict.fromkeys(map(str, range(300)), replace(differing, matches=True, withdrawn=False))
    assert "301 features, 1 differing" in replace(explanation, features=sound | {"last": differing})._repr_html_()


def test_one_result_of_a_check_has_a_line_and_a_table(shared):
    shared.apply(lineate.Check("never", "SELECT '<script>' AS x"), quiet=True)
    (result,) = shared.check("never").results
    assert repr(result).startswith("<CheckResult never: failed: ") and len(repr(result)) < 100
    finding = lineate.CheckFinding(MARKUP, "failed", "distance", 0.123456, 0.1, None, MARKUP)
    result = replace(result, findings=[finding], detail=MARKUP)
    assert is_escaped(result._repr_html_()) and ">0.1235<" in result._repr_html_() and "0.1235" in str(result)
