"""Plans, warnings and errors that a new user meets, and whether their advice works."""

import re
from dataclasses import replace
from datetime import UTC, datetime, timedelta

import lineate
import pandas as pd
import pytest
from program import Lineate

DAY = datetime(2017, 1, 1, 9, 30, tzinfo=UTC)
USER = lineate.Entity("user", {"id": "int64"})
LABELS = pd.DataFrame({"id": [1], "event_timestamp": DAY + timedelta(hours=1)})


def events(name, **options):
    return lineate.View(name, USER, {"kind": "int64"}, event_time="at", identity="row", **options)


def counts(name, view):
    features = {"some": lineate.Count(where="kind = 2", over="30d"), "all": lineate.Count(over="30d")}
    return lineate.Aggregates(name, USER, view, features)


def test_a_float_with_too_many_places_for_its_decimal_loads_once_it_is_rounded(shared):
    prices = lineate.View("prices", USER, {"price": "decimal(12,2)"}, event_time="at", created_time="at + 0s")
    shared.apply(prices, quiet=True)
    frame = pd.DataFrame({"id": [1], "at": DAY, "price": 0.1 + 0.2})
    with pytest.raises(lineate.WrongTypeError, match="round the column"):
        shared.ingest(prices, frame)
    with pytest.warns(lineate.DataWarning, match="floats read as decimal"):
        assert shared.ingest(prices, frame.round({"price": 2})) == 1


def test_a_preview_has_the_warnings_of_its_plan(shared):
    posts = events("posts", created_time="at + 0s")
    shared.apply(posts, quiet=True)
    shared.ingest(posts, pd.DataFrame({"id": 1, "at": DAY, "kind": [1, 2]}))
    service = lineate.Service("s", [counts("n", posts)], on_demand={"share": "n__some_30d / n__all_30d"})
    plan = shared.plan(service)
    (planned,) = plan.warnings
    assert "now about 0 events" in str(plan.changes) and "lookups need" not in str(plan)
    lifetime = lineate.Aggregates("n", USER, posts, {"ever": lineate.Count(over="all")})
    assert "they also need" in str(shared.plan(lifetime).changes) and "also need" not in str(shared.plan(lifetime))
    with pytest.warns(lineate.DataWarning) as caught:
        shared.preview(LABELS, service)
    assert [str(one.message) for one in caught] == [planned.replace("s@v1", "`s`")]


def test_the_plan_of_the_command_leaves_out_what_stays(shared, tmp_path):
    def definitions(edited):
        return f"""
            project: main
            entities: [{{name: user, keys: [{{name: id, type: int64}}]}}]
            views:
              - {{name: base, entity: user, event_time: at, identity: row, features: [{{name: x, type: int64}}]}}
              - {{name: counted, entity: user, events: base, aggregates: [{{name: n, count: "*", over: [7d]}}]}}
            services:
              - name: sums
                features: [base.x]
                on_demand: [{{name: kept, expression: base__x + 1}}, {{name: edited, expression: base__x + {edited}}}]
        """

    program = Lineate(tmp_path, ("--addr", shared.address))
    printed = program.run("apply", "-", "--plan", stdin=definitions(2)).stdout
    assert "from the events of base" in printed and "0 events" not in printed
    assert "now about 0 events" in str(program.json("apply", "-", stdin=definitions(2))["changes"])
    printed = program.run("apply", "-", "--plan", stdin=definitions(3)).stdout
    assert printed.splitlines()[:2] == ["project main", "~ service sums@v2  changed"]
    assert "base__x + 3" in printed and "kept" not in printed and "= view" not in printed
    changes = program.json("apply", "-", "--plan", stdin=definitions(3))["changes"]
    assert [change["kind"] for change in changes] == ["unchanged", "unchanged", "unchanged", "changed"]
    assert any(detail.startswith("kept ") for detail in changes[-1]["details"])


def test_null_keys_are_counted_and_swapped_columns_are_named(shared):
    view = events("owned")
    shared.apply(view, quiet=True)
    data = pd.DataFrame({"id": pd.array([1, None, None, 4], "Int64"), "at": DAY, "kind": 1})
    with pytest.raises(lineate.InvalidError, match=r"key the view by an id.* 2 of 4 rows lack it, and `df.dropna"):
        shared.ingest(view, data)

    data = data.dropna(subset="id").rename(columns={"at": "CreationDate"})
    with pytest.raises(lineate.InvalidError, match=r'swap the two sides.*`columns=\{"at": "CreationDate"\}`'):
        shared.ingest(view, data, columns={"CreationDate": "at"})
    for rows in (data, __file__):
        with pytest.raises(lineate.NotFoundError, match=re.escape("`store.ingest(view, data)`")):
            shared.ingest(rows, "owned")
    assert shared.ingest(view, data, columns={"at": "CreationDate"}) == 2


def test_a_schedule_ends_at_until(shared):
    sales = events("sales", created_time="at + 0s")
    shared.apply(sales, quiet=True)
    shared.ingest(sales, pd.DataFrame({"id": 1, "at": DAY, "kind": [1]}))
    # Without its end, it would have more periods than a schedule catches up.
    schedule = {"every": "10m", "since": DAY, "until": DAY + timedelta(minutes=20)}
    totals = lineate.View(
        "totals", USER, sql="SELECT id, count(*) AS n FROM sales__events GROUP BY id", refresh=schedule
    )
    shared.apply(totals, quiet=True)
    assert shared.view("totals").refresh == schedule | {"every": timedelta(minutes=10)}

    shared.refresh(totals)
    times = sorted(shared.history("totals").to_arrow()["event_time"].to_pylist())
    # The last one is the refresh for the present that was asked for.
    assert times[:-1] == [DAY + timedelta(minutes=minutes) for minutes in (0, 10, 20)]
    for wrong in ({"every": "1d", "until": DAY}, schedule | {"since": DAY + timedelta(days=1)}):
        with pytest.raises(lineate.InvalidError, match="needs a `since`"):
            shared.plan(replace(totals, refresh=wrong))


def test_a_passed_monitor_shows_its_metric():
    findings = [
        lineate.CheckFinding("(labels)", "passed", "share", 1.0, None, None, "all have one"),
        lineate.CheckFinding("(auc >= 0.7)", "passed", "auc", 0.716, 0.7, None, "it is 0.7160"),
    ]
    result = lineate.CheckResult("main", "model:m@live", "passed", *[None] * 4, "", findings, [], *[None] * 3, "")
    assert str(result).splitlines() == ["passed: model:m@live", "  auc 0.716", "1 passed"]


@pytest.mark.parametrize(
    ("mistake", "advice"),
    [
        (lambda store: store.training_set("s", LABELS), "`store.training_set(labels, service)`"),
        (lambda store: store.training_set(LABELS, ["posts.kind"]), "an applied `Service` or its name"),
        (lambda store: store.training_set(LABELS, "s", split=0.2), '"key:80,20"'),
        (lambda store: store.preview(lineate.Service("s", ["posts.*"]), LABELS), "`store.preview(labels, service)`"),
        (lambda store: store.get({"id": 1}, "s"), "`store.get(service, entities)`"),
        (lambda store: store.ingest(LABELS, events("posts")), "`store.ingest(view, data)`"),
        (lambda _: lineate.Sum("amount"), '`Sum` needs a window; add `over="30d"`'),
        (lambda _: lineate.Avg("amount", "7d"), '`Avg` needs a window; add `over="30d"`'),
        (lambda _: lineate.TopK("kind", k=3), '`TopK` needs a window; add `over="30d"`'),
        (lambda _: lineate.Sum("amount", over="7d", time_zone="Europe/Berlin"), "add `files=FileOptions(time_zone="),
        (lambda store: store.get("s", 1), '{"user_id": 7}'),
        (lambda store: store.get("s", ["a", "b"]), '{"user_id": [7, 8]}'),
    ],
)
def test_a_wrong_argument_gets_an_example(shared, mistake, advice):
    with pytest.raises(lineate.WrongTypeError, match=re.escape(advice)):
        mistake(shared)


@pytest.mark.parametrize(
    ("where", "advice"),
    [
        ('kind = "paid"', "Text takes single quotes: 'paid'"),
        ('kind = "Paid"', "Text takes single quotes: 'Paid'"),
        ("kind <> Paid", "Text takes single quotes: 'Paid'"),
        ("kind IN (1, paid)", "Text takes single quotes: 'paid'"),
        ("kind = paid twice", "text takes single quotes"),
        ("knd = 2", "Did you mean 'kind'"),
    ],
)
def test_text_in_a_condition_gets_its_quotes(shared: lineate.Store, where: str, advice: str) -> None:
    features = {"some": lineate.Count(where=where, over="30d")}
    with pytest.raises(lineate.InvalidError, match=advice) as caught:
        shared.plan(lineate.Aggregates("quoted", USER, events("texts"), features))
    assert str(caught.value).count("single quotes") == advice.count("single quotes")


def test_a_file_is_not_opened_as_a_store(tmp_path):
    (tmp_path / "sales.csv").write_text("id\n1\n")
    with pytest.raises(lineate.UnavailableError, match=r"is a file.*`store.ingest` loads.*Python's own `open`"):
        lineate.open(tmp_path / "sales.csv")
