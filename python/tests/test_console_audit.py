"""Lists of predictions, archives, reports and the page of an auditor, over HTTP and in Chromium."""

import csv
import html
import io
import json
import re
import subprocess
import sys
import urllib.parse
import zipfile
from collections.abc import Callable, Iterator
from pathlib import Path
from types import SimpleNamespace

import lineate
import pandas as pd
import pytest
import test_console
from axe_playwright_python.sync_playwright import Axe
from playwright.sync_api import Locator, Page, expect
from program import Lineate, serving
from shop import HOSTILE, Answer, ask
from test_console import both_ways, card, row

browser, visit = test_console.browser, test_console.visit
Visit = Callable[..., Page]
LIST = "Newest first"
ODD_ID, ODD_KEY = f" {HOSTILE}\nx", "firm's: <b>"
DEFINITIONS = """\
project: %s
entities: [{name: customer, keys: [{name: id, type: string}]}]
views: [{name: people, entity: customer, event_time: at, features: [{name: income, type: float64}]}]
services: [{name: scoring, features: [people.income]}]
"""
GATE = """\
monitors:
  - model: risk@production
    gate: {test: loans@v1, label: bad, expect: [auc >= 0.7], approvers: [cro]}
"""


def fill(store: lineate.Store, project: str) -> None:
    """Loads some customers, and registers three versions of `risk`, of which the first is live."""
    now, day = pd.Timestamp.now("UTC").floor("s"), pd.Timedelta(days=1)
    keys = ["c01", "c02", "gone", "leaving", "quiet", ODD_KEY]
    store.ingest(f"{project}/people", pd.DataFrame({"id": keys, "at": now - 9 * day, "income": 30.0}))
    labels = pd.DataFrame({"id": keys[:2], "event_timestamp": now - 5 * day, "bad": [0, 1]})
    loans = store.training_set(labels, f"{project}/scoring", name=f"{project}/loans")
    for depth in range(3):
        store.register_model(f"{project}/risk", datasets=[loans], parameters={"depth": depth})
    store.promote(f"{project}/risk@v1", "production")


def score(store: lineate.Store, version: str, key: str, ids: list[str], outputs: list[float]) -> None:
    model = store.model(version)
    log = store.log_predictions(model)
    log.add(store.get(model, [{"id": key}] * len(ids)), outputs, ids=ids)
    log.flush()


@pytest.fixture(scope="module")
def world(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SimpleNamespace]:
    """`credit` is governed, and `lab` is not. `cro` audits `credit`, `dev` reads it, and `dpo` audits `lab`."""
    with serving(tmp_path_factory.mktemp("audit")) as server:
        client, file = server.client, server.directory / "definitions.yaml"
        with lineate.connect(server.address) as store:
            for project in ("credit", "lab"):
                file.write_text(DEFINITIONS % project)
                client.json("apply", str(file), "--yes")
                fill(store, project)
            file.write_text(DEFINITIONS % "credit" + GATE)
            client.json("apply", str(file), "--yes")
            client.json("access", "govern", "credit", "--keep", "400d")
            score(store, "credit/risk@v1", "c02", [f"b{number}" for number in range(110)], [0.0] * 110)
            for version, output in [(1, 0.25), (1, 0.625), (2, 0.75)]:
                score(store, f"credit/risk@v{version}", "c01", ["again"], [output])
            score(store, "credit/risk@v1", ODD_KEY, [ODD_ID], [0.125])
            score(store, "lab/risk@v1", "c01", ["often"] * 120, [number + 0.5 for number in range(120)])
        client.json("erase", "--entity", "credit/customer=gone", "--order", HOSTILE, "--yes")
        client.json("erase", "--entity", "credit/customer=leaving", "--order", "=1+1", "--within", "28d", "--yes")
        tokens = {"admin": client.json("access", "grant", "admin", "--role", "operate")["token"]}
        admin = Lineate(server.directory, ("--addr", server.address, "--token", tokens["admin"]))
        for name, role, project in [("cro", "audit", "credit"), ("dev", "read", "credit"), ("dpo", "audit", "lab")]:
            tokens[name] = admin.json("access", "grant", name, "--role", role, "--project", project)["token"]
        cro = Lineate(server.directory, ("--addr", server.address, "--token", tokens["cro"]))
        cro.json("approve", "model:credit/risk@v3", "--for", "production", "--note", "fine")
        yield SimpleNamespace(address=server.address, tokens=tokens, cro=cro)


def post(world: SimpleNamespace, path: str, caller: str = "cro", **fields: str) -> Answer:
    return ask(world.address, path, urllib.parse.urlencode(fields).encode(), world.tokens[caller])


def hidden(answer: Answer, name: str) -> list[str]:
    return [html.unescape(value) for value in re.findall(f'name="{name}" value="([^"]*)"', answer.body)]


def download(button: Locator, name: str) -> Path:
    with button.page.expect_download() as started:
        button.click()
    assert started.value.suggested_filename == name
    return Path(started.value.path())


def of_customer(page: Page, key: str) -> Locator:
    page.get_by_role("navigation", name="Main").get_by_role("link", name="Predictions").click()
    page.get_by_label("Key", exact=True).fill(key)
    page.get_by_role("button", name="List the predictions").click()
    expect(card(page, LIST)).to_be_visible()
    assert "?" not in page.url, "keys stay out of addresses"
    return card(page, LIST)


@both_ways
def test_pages_of_a_model_have_each_row_once(visit: Visit, script: bool) -> None:
    page = visit("node?name=model:credit/risk@v1", "dev", script)
    page.get_by_role("link", name="List its predictions").click()
    ids: list[str] = []
    for span in ("1 to 50", "51 to 100", "101 to 113"):
        if ids:
            page.get_by_role("button", name="Older").click()
        expect(card(page, LIST)).to_contain_text(f"{span} of 113")
        ids += card(page, LIST).locator("td:first-child .code").all_text_contents()
    assert ids[1:3] == ["again", "again"]
    assert sorted(ids[3:]) == sorted(f"b{number}" for number in range(110))
    expect(page.get_by_role("button", name=re.compile("Older|Archive"))).to_have_count(0)


@both_ways
def test_repeated_id_leads_to_its_own_row(visit: Visit, script: bool, tmp_path: Path) -> None:
    page = visit(caller="cro", script=script)
    listed = of_customer(page, "c01")
    expect(row(listed, "")).to_contain_text(["0.75", "0.625", "0.25"])
    expect(row(listed, "0.625")).to_contain_text("held")
    files = [download(row(listed, "0.625").get_by_role("button", name="Archive"), "decision.zip")]
    row(listed, "0.625").get_by_role("button", name="Explain").click()
    expect(card(page, "What the model got").locator(".facts")).to_contain_text("0.625")
    files.append(download(page.get_by_role("button", name="Download the archive"), "decision.zip"))
    for file in files:
        with zipfile.ZipFile(file) as archive:
            assert json.loads(archive.read("explanation.json"))["output"] == 0.625
            archive.extractall(tmp_path)
    subprocess.run([sys.executable, "verify.py"], cwd=tmp_path, check=True)


def test_row_is_explained_however_often_its_id_was_logged(world: SimpleNamespace) -> None:
    listed = post(world, "/predictions", "dpo", project="lab")
    assert "1 to 50 of 120" in listed.text
    position = list(dict.fromkeys(hidden(listed, "row")))[5]
    explained = post(world, "/explain", "dpo", project="lab", prediction="often", row=position)
    assert re.search(r"Predicted(<[^>]*>|\s)*114\.5", explained.text)
    assert post(world, "/explain", "dpo", project="lab", prediction="often", row="1.0.none").status == 404


def test_archive_counts_only_the_rows_after_the_chosen_one(visit: Visit) -> None:
    chosen = row(card(visit("predictions?project=lab", "dpo"), LIST), "114.5")
    with zipfile.ZipFile(download(chosen.get_by_role("button", name="Archive"), "decision.zip")) as archive:
        assert json.loads(archive.read("explanation.json"))["later_rows"] == 5


def test_row_of_a_version_counts_only_the_rows_after_it(tmp_path: Path) -> None:
    with serving(tmp_path) as server, lineate.connect(server.address) as store:
        server.client.json("apply", "-", stdin=DEFINITIONS % "lab")
        fill(store, "lab")
        score(store, "lab/risk@v1", "c01", ["often"] * 120, [number + 0.5 for number in range(120)])
        score(store, "lab/risk@v2", "c01", ["often"], [0.25])
        assert [store.explain("often", model=f"risk@v{version}").later_rows for version in (1, 2)] == [120, 0]


def test_form_begins_with_an_entity_of_its_project(visit: Visit) -> None:
    expect(visit("predictions?project=lab").get_by_label("Entity")).to_have_value("lab/customer")


def test_placeholder_of_a_time_can_be_typed(world: SimpleNamespace) -> None:
    assert ask(world.address, "/lineage?name=model:credit/risk@v1&at=now", token=world.tokens["dev"]).status == 200


def test_list_of_a_person_counts_predictions_without_keys_and_drops_erased_ones(tmp_path: Path) -> None:
    applications = """\
project: credit
entities: [{name: application, keys: [{name: number, type: int64}]}]
views: [{name: forms, entity: application, event_time: at, features: [{name: amount, type: int64}]}]
services: [{name: screening, features: [forms.amount]}]
"""
    with serving(tmp_path) as server, lineate.connect(server.address) as store:
        for definitions in (DEFINITIONS % "credit", applications):
            server.client.json("apply", "-", stdin=definitions)
        for model, service, key in [("risk", "scoring", {"id": "c01"}), ("screen", "screening", {"number": 1})]:
            store.register_model(model)
            log = store.log_predictions(f"{model}@v1")
            log.add(store.get(service, key), 0.5, ids=[f"zq-{model}"])
            log.close()

        def listed(model: str) -> str:
            form = f"project=credit&entity=credit/customer&key=c01&model={model}"
            return ask(server.address, "/predictions", form.encode()).text

        assert "Not searched: 1 prediction without a key of credit/customer" in listed("")
        assert "zq-risk" in listed("risk")
        assert "Not searched" not in listed("risk")
        server.client.json("erase", "--entity", "customer=c01", "--order", "request 1", "--yes")
        assert "No logged prediction matches" in listed("risk")


def test_reads_are_a_click_away_without_a_script(visit: Visit, world: SimpleNamespace) -> None:
    assert post(world, "/predictions", "dev", project="credit").status == 200
    page = visit("audit", "cro", False)
    page.get_by_role("link", name="Show the newest reads").click()
    expect(card(page, "Reads")).to_contain_text("risk_predictions")


def test_odd_ids_and_keys_stay_text(visit: Visit) -> None:
    page = visit(caller="cro")
    only = row(of_customer(page, ODD_KEY), "")
    expect(only).to_contain_text(ODD_KEY)
    with zipfile.ZipFile(download(only.get_by_role("button", name="Archive"), "decision.zip")) as archive:
        assert json.loads(archive.read("explanation.json"))["prediction_id"] == ODD_ID
    with zipfile.ZipFile(download(page.get_by_role("button", name="Download the report"), "report.zip")) as report:
        assert json.loads(report.read("report.json"))["entities"][0]["key"] == [ODD_KEY]
    only.get_by_role("button", name="Explain").click()
    expect(card(page, "What the model got")).to_contain_text("0.125")


def test_report_has_the_files_of_the_command(visit: Visit, world: SimpleNamespace, tmp_path: Path) -> None:
    written = tmp_path / "c01"
    world.cro.json("report", "--entity", "credit/customer=c01", "--output", str(written))
    page = visit("audit", "cro")
    page.get_by_label("Key", exact=True).fill("c01")
    with zipfile.ZipFile(download(page.get_by_role("button", name="Download the report"), "report.zip")) as report:
        names = [path.relative_to(written).as_posix() for path in written.rglob("*json")]
        assert sorted(report.namelist()) == sorted(names)
        for name in set(names) - {"report.json", "reads.ndjson"}:
            assert report.read(name) == (written / name).read_bytes()


def test_auditor_has_one_page(visit: Visit, world: SimpleNamespace) -> None:
    assert post(world, "/predictions", "dev", project="credit").status == 200
    page = visit("audit", "cro")
    expect(page.locator(".notice")).to_contain_text(re.compile("is governed.*400d"))
    expect(row(card(page, "Waiting approvals"), "")).to_contain_text("credit/risk@v2")
    expect(row(card(page, "Reads"), "devqueryview:credit/risk_predictions@").first).to_contain_text("allowed")
    expect(row(card(page, "Grants"), "dev")).to_contain_text("read")
    expect(row(card(page, "Grants"), "dpo")).to_have_count(0)
    expect(card(page, "Erasures in the ledger")).to_contain_text(HOSTILE)
    requests = card(page, "Erasures with a deadline")
    expect(row(requests, "=1+1")).to_contain_text("waiting")
    table = download(requests.get_by_role("button", name="Download as CSV"), "result.csv").read_text()
    assert [request["reason"] for request in csv.DictReader(io.StringIO(table))] == ["'=1+1"]
    other = visit("audit", "dpo")
    expect(other.locator(".notice")).to_contain_text("is not governed")
    expect(other.locator("main")).not_to_contain_text(re.compile(r"credit|onerror|=1\+1"))


def test_roles_decide(world: SimpleNamespace) -> None:
    for caller in ("dev", "dpo"):
        assert ask(world.address, "/audit?project=credit", token=world.tokens[caller]).status == 403
        assert ask(world.address, "/audit?project=credit&part=1", token=world.tokens[caller]).status == 403
        assert post(world, "/archive", caller, project="credit", prediction="again").status == 403
        assert post(world, "/report", caller, entity="credit/customer", key="c01").status == 403
    assert post(world, "/predictions", "dpo", project="credit").status == 403
    assert "You audit no project" in ask(world.address, "/audit", token=world.tokens["dev"]).text


def test_mistake_is_never_an_empty_list(world: SimpleNamespace) -> None:
    for fields in [
        {"project": "none"},
        {"model": "rsik"},
        {"model": "risk@production"},
        {"before": "x"},
        {"entity": "lab/customer", "key": "c01"},
    ]:
        answer = post(world, "/predictions", "admin", **{"project": "credit", **fields})
        assert answer.status in (400, 404), fields
        assert LIST not in answer.text
    unscored = post(world, "/predictions", project="credit", entity="credit/customer", key="quiet")
    assert "No logged prediction matches" in unscored.text


@pytest.mark.long
@pytest.mark.parametrize("width", [1360, 375])
def test_pages_are_accessible_and_fit(visit: Visit, width: int) -> None:
    for path in ("predictions", "predictions?project=credit", "audit"):
        page = visit(path, viewport={"width": width, "height": 900})
        found = Axe().run(page)
        assert found.violations_count == 0, found.generate_report()
        assert page.evaluate("document.documentElement.scrollWidth") <= width, path
