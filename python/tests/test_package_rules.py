"""Rules, `fresh` and checks, through the Python package."""

import asyncio
import dataclasses
import datetime

import lineate
import pytest
from lineate import Rule
from program import Lineate

NOW = datetime.datetime.now(datetime.UTC)
BUYER = lineate.Entity("buyer", {"buyer_id": "int64"})
RULES = [
    Rule("positive", "amount >= 0", "reject"),
    Rule("plausible", "items BETWEEN 1 AND 500", "hold"),
    Rule("priced", "amount IS NOT NULL"),
]


def sales(store, name, **more):
    view = lineate.View(name, BUYER, {"amount": "float64", "items": "int64"}, **more)
    store.apply(view, quiet=True)
    return view


def sale(buyer, amount=1.0, items=1, time=NOW):
    return {"buyer_id": buyer, "amount": amount, "items": items, "event_timestamp": time}


def buyers(store, table):
    return sorted(store.sql(f"SELECT buyer_id FROM {table}").to_arrow()["buyer_id"].to_pylist())


def test_rules_and_fresh_come_back_from_the_server_and_from_yaml(shared):
    view = sales(shared, "declared", rules=RULES, fresh=datetime.timedelta(hours=2))
    assert shared.view("declared") == view
    assert '- {name: positive, check: "amount >= 0", else: reject}' in str(view) and "fresh: 2h" in str(view)
    assert str(shared.plan(f"project: main\n{view}")) == "nothing to change in project main"
    assert "amount &gt;= 0" in view._repr_html_()
    shared.apply(dataclasses.replace(view, rules=RULES[:1], fresh=None), quiet=True)
    assert (shared.view("declared@v1").rules, shared.view("declared").fresh) == (RULES[:1], None)
    assert "main/declared@v2" not in shared.views()


def test_wrong_rules_say_what_is_right(shared):
    with pytest.raises(lineate.WrongTypeError, match=r"list of rules, such as \[lineate.Rule"):
        sales(shared, "wrong", rules=["amount >= 0"])
    with pytest.raises(lineate.InvalidError, match="`warn`, `reject` or `hold`"):
        sales(shared, "wrong", rules=[Rule("positive", "amount >= 0", "drop")])


@pytest.mark.parametrize("way", ["ingest", "push"])
def test_broken_rows_are_reported_held_or_refused(shared, way):
    view, write = sales(shared, f"by_{way}", rules=RULES), getattr(shared, way)
    with pytest.warns(lineate.DataWarning) as caught:
        write(view, [sale(1), sale(2, amount=None), sale(3, items=900), sale(4, items=0)])
    held, written = sorted(str(warning.message) for warning in caught)
    assert "`plausible`" in held and f"held in `by_{way}_held`" in held and "(2 rows)" in held
    assert "`priced`" in written and "are written" in written and "(1 row)" in written
    assert {warning.filename for warning in caught} == {__file__}
    with pytest.raises(lineate.InvalidError, match="`positive`"):
        write(view, [sale(5), sale(6, amount=-1.0)])
    assert (buyers(shared, view.name), buyers(shared, f"{view.name}_held")) == ([1, 2], [3, 4])


@pytest.mark.filterwarnings("ignore::lineate.DataWarning")
def test_fill_releases_the_rows_that_pass_now(shared):
    view = sales(shared, "relaxed", rules=RULES)
    shared.ingest(view, [sale(1, items=900), sale(2, items=0)])
    shared.apply(dataclasses.replace(view, rules=[Rule("plausible", "items >= 1", "hold")]), quiet=True)
    assert shared.fill(view, from_view="relaxed_held") == 1
    assert (buyers(shared, "relaxed"), buyers(shared, "relaxed_held")) == ([1], [2])


def test_erasing_a_person_reaches_held_rows(shared, tmp_path):
    view = sales(shared, "personal", rules=RULES)
    with pytest.warns(lineate.DataWarning, match="held"):
        shared.ingest(view, [sale(71, items=900), sale(72, items=900)])
    Lineate(tmp_path, ("--addr", shared.address)).json("erase", "--entity", "buyer=71", "--order", "case 7", "--yes")
    assert buyers(shared, "personal_held__history") == [72]


def test_fresh_is_a_check_of_its_view(shared):
    view = sales(shared, "timely", fresh="2h")
    now = datetime.datetime.now(datetime.UTC)
    shared.push(view, sale(1, time=now))
    report = shared.check(view)
    assert report and report.passed and repr(report).endswith("1 passed")
    (late,) = shared.check(view, at=now + datetime.timedelta(hours=3)).results
    assert (late.check, late.state, late.since, bool(late)) == ("view:timely", "failed", None, False)
    recorded = shared.sql("SELECT state FROM check_results WHERE \"check\" = 'view:timely'")
    assert recorded.to_arrow()["state"].to_pylist() == ["passed"]


def test_a_check_shows_the_query_that_finds_its_rows(shared):
    shared.push(sales(shared, "priced"), [sale(1), sale(2, amount=-3.0)])
    fails = "SELECT buyer_id, '<i>' AS mark FROM priced WHERE amount < 0"
    checks = f'  - {{name: negative, fails: "{fails}"}}\n  - {{name: lost, fails: SELECT 1 FROM nowhere}}'
    shared.apply(f"project: main\nchecks:\n{checks}", quiet=True)
    report = shared.check("negative")
    (result,) = report.results
    assert not report.passed and result.state == "failed" and result.record.startswith("b3:")
    assert shared.sql(result.query).to_arrow()["buyer_id"].to_pylist() == [2]
    assert repr(report).startswith("failed: negative") and f"rows: {fails}" in repr(report)
    assert "&lt;i&gt;" in report._repr_html_() and "<i>" not in report._repr_html_()
    everything = asyncio.run(lineate.aio.AsyncStore(shared).check())
    assert {"negative": "failed", "lost": "unknown"}.items() <= {
        one.check: one.state for one in everything.results
    }.items()
    assert not shared.check("check:lost").passed
    assert shared.remove("check:lost", yes=True) == ["check:main/lost"]
    with pytest.raises(lineate.NotFoundError, match="negative"):
        shared.check("lost")
