"""The sample rows of a view and the outputs of a model in the console, in Chromium."""

import math
import random
import warnings
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace

import lineate
import numpy as np
import pyarrow as pa
import pytest
import test_console
from axe_playwright_python.sync_playwright import Axe
from playwright.sync_api import expect
from program import Lineate, serving
from shop import HOSTILE, ask
from test_console import both_ways, card, row

browser, visit = test_console.browser, test_console.visit
TODAY = datetime.now(UTC).replace(hour=0, minute=0, second=0, microsecond=0)
OUTPUTS, SAMPLE = "Outputs over time", "Sample rows"
LOGS = {"churn": "float64", "kind": "string", "ranks": '"list<float64>"'}
LOG = """
  - name: {0}_predictions
    entity: prediction
    event_time: as_of
    features: [{{name: model, type: string}}, {{name: service, type: string}}, {{name: output, type: {1}}}]"""
DEFINITIONS = f"""
project: shop
entities:
  - {{name: customer, keys: [{{name: customer_id, type: int64}}]}}
  - {{name: prediction, keys: [{{name: prediction_id, type: string}}]}}
views:
  - name: sales
    entity: customer
    event_time: at
    identity: []
    features:
      - {{name: share, type: float64}}
      - {{name: amount, type: float64}}
      - {{name: taste, type: "list<float64>"}}
      - {{name: note, type: string}}
  - {{name: recent, entity: customer, events: sales, aggregates: [{{name: n, count: "*", over: [7d]}}]}}
{"".join(LOG.format(*log) for log in LOGS.items())}
services: [{{name: checkout, features: [sales.share]}}]
monitors: [{", ".join(f"{{model: {model}@production}}" for model in (*LOGS, "idle"))}]
"""


def scores(days_ago):
    """They rise over time. Nothing was predicted five days ago."""
    chance = random.Random(days_ago)
    return [] if days_ago == 5 else [chance.betavariate(2 + (20 - days_ago) / 4, 8) for _ in range(50)]


def predictions(model, days_ago, outputs):
    named = {"model": f"shop/{model}", "service": "shop/checkout@v1", "as_of": TODAY - timedelta(days=days_ago)}
    return [named | {"prediction_id": f"{model}-{days_ago}-{n}", "output": one} for n, one in enumerate(outputs)]


@pytest.fixture(scope="module")
def world(tmp_path_factory):
    """A governed shop: `admin` may do everything, `ann` may read it, and `bob` may only read another project."""
    with serving(tmp_path_factory.mktemp("values")) as server, warnings.catch_warnings():
        warnings.simplefilter("ignore", lineate.DataWarning)
        client = server.client
        client.json("apply", "-", stdin=DEFINITIONS)
        with lineate.connect(server.address) as store:
            sale = {"at": TODAY, "share": 1 / 3, "amount": 12345.67, "taste": [2 / 3, 0.5], "note": HOSTILE}
            store.push("sales", [sale | {"customer_id": one} for one in range(25)])
            store.training_set(pa.table({"customer_id": [1], "event_timestamp": [TODAY]}), "checkout", name="set")
            for model in (*LOGS, "idle"):
                client.json("model", "register", model, "--dataset", "set")
                client.json("model", "promote", f"{model}@v1", "production")
            logged = [one for days in range(20) for one in predictions("churn@v1", days, scores(days))]
            left_out = predictions("churn@v1", 40, [9.0]) + predictions("churn@v2", 1, [9.0])
            store.push(
                "churn_predictions", [*logged, *left_out, logged[0] | {"prediction_id": "x", "output": math.nan}]
            )
            # A backtest, long ago.
            kinds = {900: ["a"], 401: ["a", "a", "a", HOSTILE], 400: ["a", HOSTILE]}
            store.push("kind_predictions", [one for days in kinds for one in predictions("kind@v1", days, kinds[days])])
            store.push("ranks_predictions", predictions("ranks@v1", 1, [[0.25, 0.75], [0.75, 1.25]]))
        client.json("apply", "-", stdin="project: lab\nentities: [{name: rat, keys: [{name: id, type: int64}]}]")
        tokens = {"admin": client.json("access", "grant", "admin", "--role", "operate")["token"]}
        admin = Lineate(server.directory, ("--addr", server.address, "--token", tokens["admin"]))
        for name, project in (("ann", "shop"), ("bob", "lab")):
            tokens[name] = admin.json("access", "grant", name, "--role", "read", "--project", project)["token"]
        admin.json("access", "govern", "shop", "--keep", "400d")
        yield SimpleNamespace(address=server.address, admin=admin, tokens=tokens)


def table_of(chart):
    return [line.locator("td").all_text_contents() for line in chart.locator("tbody tr").all()]


def reads(world):
    """The recorded reads of the shop by `ann`."""
    with lineate.connect(world.address, token=world.tokens["admin"]) as store:
        found = store.sql("SELECT * FROM system.reads WHERE project = 'shop'").to_arrow().to_pylist()
    return [str(read) for read in found if "ann" in read.values()]


def test_sample_is_only_read_on_a_click_and_is_recorded(visit, world):
    page = visit("node?name=view:shop/sales", caller="ann")
    sample = card(page, SAMPLE)
    assert [read for read in reads(world) if "sales" in read] == []
    sample.get_by_role("button", name="Show sample rows").click()
    expect(row(sample, "")).to_have_count(10)
    assert len([read for read in reads(world) if "sales" in read]) == 1
    first = row(sample, "").first
    expect(first).to_contain_text("0.333312345.67[0.6667,0.5]")
    expect(first.get_by_text("0.3333")).to_have_attribute("title", str(1 / 3))
    expect(first.get_by_text(HOSTILE, exact=True)).to_be_visible()
    expect(page.locator("main img, main script")).to_have_count(0)
    assert Axe().run(page).response["violations"] == []


def test_without_the_script_the_sample_is_the_result_of_its_query(visit):
    page = visit("node?name=view:shop/recent", script=False)
    card(page, SAMPLE).get_by_role("link", name="sales").click()
    page.get_by_role("button", name="Show sample rows").click()
    expect(row(card(page, "Result"), str(1 / 3))).to_have_count(10)


def test_a_refused_sample_says_why_and_can_be_tried_again(visit):
    sample = card(visit("node?name=view:shop/sales"), SAMPLE)
    sample.locator("[name=statement]").evaluate("field => field.value = 'SELECT * FROM gone'")
    sample.get_by_role("button").click()
    expect(sample).to_contain_text("gone")
    expect(sample.get_by_role("button")).to_be_visible()


@both_ways
def test_outputs_are_drawn_for_each_window_of_the_live_version(visit, world, script):
    before = len(reads(world))
    page = visit("node?name=model:shop/churn", caller="ann", script=script)
    if not script:
        page.get_by_role("link", name="Show the outputs").click()
    chart = card(page, OUTPUTS)
    expect(chart.get_by_role("img", name="output over time").locator("circle")).to_have_count(19)
    expect(chart).to_contain_text("951 predictions in 20 windows")
    for days_ago, (start, count, *figures) in zip(range(19, -1, -1), table_of(chart), strict=True):
        of_day = scores(days_ago)
        assert (start[:10], int(count)) == (f"{TODAY - timedelta(days=days_ago):%F}", len(of_day) + (days_ago == 0))
        wanted = [np.mean(of_day), *np.percentile(of_day, [10, 90], method="inverted_cdf")] if of_day else []
        assert [float(one) for one in figures if one] == [float(f"{one:.4g}") for one in wanted]
    heights = [float(dot.get_attribute("cy")[:-1]) for dot in chart.locator("circle").all()]
    means = [np.mean(scores(days)) for days in range(19, -1, -1) if days != 5]
    assert np.corrcoef(heights, means)[0, 1] == pytest.approx(-1, abs=1e-4)
    assert len(reads(world)) > before


def test_classes_of_a_backtest_lists_and_no_outputs_are_shown(visit):
    page = visit("node?name=model:shop/kind")
    charts = card(page, OUTPUTS).locator(".chart")
    expect(charts.locator(".name")).to_have_text(["share of “a”", f"share of “{HOSTILE}”"])
    assert [line[1:] for line in table_of(charts.first)] == [["4", "0.75"], ["2", "0.5"]]
    expect(page.locator("main img, main script")).to_have_count(0)
    page.goto("check?project=shop&name=model:ranks@production")
    expect(charts.locator(".name")).to_have_text(["output[1]", "output[2]"])
    assert [line[1:] for line in table_of(charts.last)] == [["2", "1", "0.75", "1.25"]]
    page.goto("node?name=model:shop/idle")
    expect(card(page, OUTPUTS)).to_contain_text("has not logged a prediction yet")


def test_listed_predictions_have_four_digits(visit):
    page = visit("predictions?project=shop&model=churn@v1")
    shown = {cell.get_attribute("title"): cell.text_content() for cell in page.locator("td .value[title]").all()}
    assert len(shown) > 40 and all(short == f"{float(exact):.4g}" for exact, short in shown.items()), shown


def test_a_reader_of_another_project_gets_neither(world):
    path, token = "/check?project=shop&name=model:churn@production&show=outputs", world.tokens["bob"]
    assert ask(world.address, path, token=token).status == 403
    sample = b'part=1&project=lab&statement=SELECT * FROM "shop"."sales@v1__history" LIMIT 10'
    assert ask(world.address, "/sql", sample, token=token).status == 403
