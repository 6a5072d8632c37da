"""The console of a governed bank with 30 views, in Chromium at 1,360 pixels.

If `CONSOLE_SCREENSHOTS` names a directory, the test of the layout saves a picture of each page there.
"""

import json
import os
import re
import warnings
from collections.abc import Callable, Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import SimpleNamespace

import lineate
import pyarrow as pa
import pytest
import test_console
from playwright.sync_api import Page, expect
from program import Lineate, serving
from test_console import card, figure, row, search

pytestmark = pytest.mark.long
browser, visit = test_console.browser, test_console.visit
Visit = Callable[..., Page]
SCREEN = {"width": 1360, "height": 900}
CUSTOMERS = range(20)
LOADED = ["bureau", *(f"customer_account_monthly_summary_{number}" for number in range(27))]
FEATURE = "outstanding_balance_of_revolving_credit"
VALIDATOR = "validation.office@model-risk.example.com"
MODEL = "node?name=model:risk@production"
PAGES = [
    "",
    "search",
    "search?kind=feature&internal=1",
    "checks",
    "check?project=credit&name=model:risk@production",
    "node?name=view:bureau",
    f"node?name=view:{LOADED[1]}",
    "node?name=view:risk_predictions",
    f"feature?view=view:bureau&name={FEATURE}",
    "node?name=service:scoring",
    "node?name=service:everything",
    "node?name=dataset:loans",
    "node?name=load:l1",
    MODEL,
    "lineage?name=model:risk@production",
    "operations",
    "predictions",
    "predictions?project=credit",
    "explain?project=credit&prediction=application-2",
    "audit",
]
# The tables and boxes that reach beyond what their card shows without scrolling.
CUT_OFF = """() => [...document.querySelectorAll(".card table, .graph .box")].flatMap((part) => {
  const [own, rim] = [part, part.closest(".graph, .card")].map((one) => one.getBoundingClientRect());
  const beyond = Math.max(rim.left - own.left, own.right - rim.right, rim.top - own.top, own.bottom - rim.bottom);
  return part.checkVisibility() && beyond > 1 ? [part.closest(".card").querySelector("h2").textContent] : [];
})"""


def definitions() -> str:
    stored = {"entity": "customer", "event_time": "at", "features": [{"name": FEATURE, "type": "float64"}]}
    derived = {
        "debt": f"SELECT id, sum({FEATURE}) AS total FROM bureau__events GROUP BY id",
        "burden": "SELECT id, max(total) AS highest FROM debt__events GROUP BY id",
    }
    views = [{"name": name, "owner": "retail.credit.data@example.com", **stored} for name in LOADED]
    views += [{"name": name, "entity": "customer", "sql": sql} for name, sql in derived.items()]
    services = {"scoring": [*LOADED[:5], "burden"], "everything": LOADED}
    return json.dumps(
        {
            "project": "credit",
            "entities": [{"name": "customer", "keys": [{"name": "id", "type": "int64"}]}],
            "views": views,
            "services": [{"name": name, "features": [f"{one}.*" for one in of]} for name, of in services.items()],
        }
    )


def train(client: Lineate, store: lineate.Store) -> None:
    """Registers two versions of `risk`, whose trainer reports an AUC of 0.99."""
    client.json("apply", "-", stdin=definitions())
    at = (datetime.now(UTC) - timedelta(days=9)).isoformat()
    for number, view in enumerate(LOADED[:5]):
        name = f"{view}_export_from_core_banking_system.csv"
        client.write(name, f"id,at,{FEATURE}\n" + "".join(f"{one},{at},{one / 7 + number}\n" for one in CUSTOMERS))
        client.json("ingest", view, name)
    for view in ("debt", "burden"):
        client.json("refresh", view)
    labels = pa.table({"id": CUSTOMERS, "event_timestamp": [datetime.now(UTC)] * 20, "bad": [0, 1] * 10})
    loans = store.training_set(labels, "scoring", name="loans")
    for depth in (3, 4):
        with store.run("train"):
            store.register_model("risk", datasets=[loans], metrics={"auc": 0.99}, parameters={"depth": depth})


@pytest.fixture(scope="module")
def world(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SimpleNamespace]:
    with serving(tmp_path_factory.mktemp("bank")) as server, warnings.catch_warnings():
        warnings.simplefilter("ignore", lineate.DataWarning)
        token = server.client.json("access", "grant", "admin", "--role", "operate")["token"]
        admin = Lineate(server.directory, ("--addr", server.address, "--token", token))
        with lineate.connect(server.address, token=token) as store:
            train(admin, store)
            admin.json("access", "govern", "credit", "--keep", "400d")
            granted = admin.json("access", "grant", VALIDATOR, "--role", "write", "--project", "credit")
            with lineate.connect(server.address, token=granted["token"]) as validator:
                validator.evaluate("risk@v1", "loans@v1", [0.3] * 20, label="bad")
                validator.evaluate("risk@v2", "loans@v1", [0.3, 0.3, 0.3, 0.8] * 5, label="bad")
            store.evaluate("risk@v2", "loans@v1", [0.1, 0.9] * 10, label="bad")
            admin.json("apply", "-", stdin="project: credit\nmonitors: [{model: risk@production}]")
            admin.run("check")
            for version in ("risk@v1", "risk@v2"):
                store.promote(version, "production")
            model = store.model("risk@v2")
            log = store.log_predictions(model)
            # The last one repeats an id, so it is held.
            for customer, output in [(1, 0.25), (2, 0.5), (1, 0.75)]:
                log.add(store.get(model, {"id": customer}), output, ids=[f"application-{customer}"])
                log.flush()
        admin.json("erase", "--entity", "customer=19", "--order", "request 1", "--yes")
        yield SimpleNamespace(address=server.address, admin=admin, tokens={"admin": token})


def test_tables_stay_in_their_cards_and_graphs_open_whole(visit: Visit) -> None:
    page, faults = visit(viewport=SCREEN), {}

    def check(name: str) -> None:
        if cut_off := page.evaluate(CUT_OFF):
            faults[name] = set(cut_off)
        if directory := os.environ.get("CONSOLE_SCREENSHOTS"):
            page.screenshot(path=Path(directory, re.sub(r"\W+", "-", name) + ".png"), full_page=True)

    for path in PAGES:
        answer = page.goto(path or "./")
        assert answer and answer.ok, path
        check(path or "home")
    page.goto(MODEL)
    page.get_by_label("Prediction id").fill("application-1")
    for button, heading in [("Find the prediction", "What the model got"), ("Rows", "Rows")]:
        page.get_by_role("button", name=button).first.click()
        expect(card(page, heading)).to_be_visible()
        check(heading)
    assert faults == {}


def test_shrunk_graph_can_be_enlarged_and_fitted_again(visit: Visit) -> None:
    page = visit("lineage?name=model:risk@production", viewport=SCREEN)
    page.get_by_role("button", name="Actual size").click()
    assert "Graph" in page.evaluate(CUT_OFF)
    page.get_by_role("button", name="Fit").click()
    assert page.evaluate(CUT_OFF) == []


def test_graph_keeps_the_edge_beside_a_derived_view(visit: Visit) -> None:
    page = visit(MODEL)
    names = page.locator(".box .name").all_text_contents()
    ends = page.locator(".line").evaluate_all("lines => lines.map(({dataset}) => [+dataset.from, +dataset.to])")
    edges = {(names[start], names[end]) for start, end in ends}
    assert {("bureau@v1", "scoring@v1"), ("burden@v1", "scoring@v1")} <= edges
    assert not {("bureau@v1", "loans@v1"), ("debt@v1", "scoring@v1")} & edges


def test_catalog_hides_internal_views_until_they_are_asked_for(visit: Visit) -> None:
    page = visit(script=False)
    expect(figure(page, "Features")).to_have_text("30")
    figure(page, "Views").get_by_role("link", name="30").click()
    expect(row(page, "")).to_have_count(30)
    page.get_by_role("link", name="Show them").click()
    for name in ("check_results", "risk_predictions", "risk_predictions_held"):
        expect(page.get_by_role("link", name=name, exact=True)).to_be_visible()
    page.get_by_role("link", name=re.compile(r"^Features \d")).click()
    page.get_by_role("link", name="Hide them").click()
    expect(row(page, "")).to_have_count(30)
    # No view of a user has this word.
    search(page, "check_results")
    expect(page.locator("main").get_by_role("link", name="check_results")).to_be_visible()


def test_headline_is_the_evaluation_of_the_validator(visit: Visit) -> None:
    page = visit()
    expect(row(card(page, "Live models"), "risk@v2")).to_contain_text("auc 0.75")
    page.goto(MODEL)
    expect(figure(page, "auc")).to_contain_text("0.75+0.25 against v1")
    expect(page.locator(".lead")).to_contain_text(f"evaluated on credit/loans@v1 by {VALIDATOR}")
    expect(row(card(page, "Evaluations"), "")).to_contain_text(["admin", VALIDATOR])
    expect(row(card(page, "Metrics"), "auc")).to_contain_text("0.99")


def test_monitor_has_no_result_from_before_the_alias_moved(visit: Visit, world: SimpleNamespace) -> None:
    for path in ("", MODEL, "checks"):
        expect(visit(path).locator("main")).not_to_contain_text("no version has the alias")
    for version in ("risk@v1", "risk@v2"):
        world.admin.run("check")
        world.admin.json("model", "promote", version, "production")
        expect(row(visit("checks"), "risk@production").get_by_role("link", name=version)).to_be_visible()


def test_records_are_described_as_they_are_now_and_in_words(visit: Visit) -> None:
    page = visit(MODEL)
    card(page, "Training").get_by_role("link", name="credit/train").click()
    expect(card(page, "Record")).to_contain_text(re.compile(r"State\s*completed"))
    page.goto("node?name=load:l1")
    expect(card(page, "Related records")).to_contain_text("Hash of the rows left after an erasure")
    expect(page.locator("main")).not_to_contain_text("remaining_rows")


def test_erasure_says_what_has_lost_rows(visit: Visit) -> None:
    page = visit("audit")
    for source in ("view:credit/bureau@v1 · load:credit/l1", "dataset:credit/loans@v1"):
        expect(row(card(page, "Erasures in the ledger"), source)).to_contain_text("1 row")
    page.goto("node?name=dataset:loans")
    expect(figure(page, "Rows")).to_contain_text("20 before erasures")
    expect(card(page, "Matches")).to_contain_text("No counts are available")
    expect(card(visit(), "Recent changes")).to_contain_text("Erasure of 1 row")


def test_explanation_tells_files_with_similar_names_apart(visit: Visit) -> None:
    page = visit("explain?project=credit&prediction=application-2", viewport=SCREEN)
    for view in LOADED[:5]:
        expect(card(page, "What the model got")).to_contain_text(f"{view}_export_from_core_banking_system.csv")


def test_governed_log_does_not_advise_a_fill(visit: Visit) -> None:
    page = visit("node?name=view:risk_predictions")
    expect(card(page, "Held rows")).to_contain_text("cannot be released")
    expect(page.locator("main")).not_to_contain_text("lineate fill")
