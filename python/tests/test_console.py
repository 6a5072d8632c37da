"""The console, as people use it in Chromium. Each question is asked with the script of the pages, and without it."""

import csv
import io
import os
import re
import shutil
import signal
import subprocess
import urllib.parse
import warnings
from types import SimpleNamespace

import lineate
import pytest
import shop
from axe_playwright_python.sync_playwright import Axe
from playwright.sync_api import Locator, Page, expect, sync_playwright
from program import DEADLINE_S, Lineate, _started, binary, environment, serving
from shop import HOSTILE, ask

BROWSERS = ("chromium", "chromium-browser", "google-chrome")
PAGES = [
    "",
    "search?q=amount",
    "node?name=view:spending",
    "node?name=view:odd",
    "feature?view=view:spending&name=amount",
    "feature?view=view:recent&name=spent_7d",
    "feature?view=view:odd&name=motto",
    "node?name=service:checkout",
    "node?name=dataset:labelled",
    "node?name=model:churn",
    "node?name=load:l1",
    "lineage",
    "lineage?name=model:churn@production",
    "sql",
    "operations",
]
expect.set_options(timeout=DEADLINE_S * 250)


@pytest.fixture(scope="module")
def world(tmp_path_factory):
    """The shop on a server with grants: `admin` may do everything, and `ann` may read the project `shop`."""
    with serving(tmp_path_factory.mktemp("console")) as server, warnings.catch_warnings():
        warnings.simplefilter("ignore", lineate.DataWarning)
        with lineate.connect(server.address) as store:
            prediction = shop.fill(server, store)
        token = server.client.json("access", "grant", "admin", "--role", "operate")["token"]
        admin = Lineate(server.directory, ("--addr", server.address, "--token", token))
        reader = admin.json("access", "grant", "ann", "--role", "read", "--project", "shop")["token"]
        yield SimpleNamespace(
            address=server.address, admin=admin, prediction=prediction, tokens={"admin": token, "ann": reader}
        )


def settling(action):
    """Lets an action wait for the whole page. Playwright ends a click when the next page only begins to arrive."""

    def act_and_settle(target, *arguments, **options):
        result = action(target, *arguments, **options)
        settled(target if isinstance(target, Page) else target.page)
        return result

    return act_and_settle


@pytest.fixture(scope="module")
def browser():
    """Chromium. After `goto`, and after `click` or `press` on an element, the page is complete."""
    found = [path for path in map(shutil.which, BROWSERS) if path]
    if not found:
        pytest.skip("skip[no-chromium]: the console was not opened in a browser")
    with sync_playwright() as playwright, pytest.MonkeyPatch.context() as patch:
        for owner, action in [(Page, "goto"), (Locator, "click"), (Locator, "press")]:
            patch.setattr(owner, action, settling(getattr(owner, action)))
        yield playwright.chromium.launch(executable_path=found[0])


@pytest.fixture
def visit(browser, world):
    """Opens a page. At the end, none may have run foreign code, broken its policy or asked another host."""
    contexts, faults = [], []

    def open_page(path="", caller="admin", script=True, **options):
        context = browser.new_context(
            base_url=f"http://{world.address}/",
            java_script_enabled=script,
            http_credentials={"username": "any", "password": world.tokens[caller]},
            **options,
        )
        contexts.append(context)
        context.set_default_timeout(DEADLINE_S * 1000)
        page = context.new_page()
        page.on("dialog", lambda dialog: (faults.append(dialog.message), dialog.dismiss()))
        page.on("pageerror", faults.append)
        page.on("console", lambda line: "Security Policy" in line.text and faults.append(line.text))
        page.on("request", lambda sent: sent.url.startswith(f"http://{world.address}/") or faults.append(sent.url))
        page.goto(path or "./")
        return page

    yield open_page
    for context in contexts:
        context.close()
    assert faults == []


both_ways = pytest.mark.parametrize(
    "script", [True, pytest.param(False, marks=pytest.mark.long)], ids=["script", "no_script"]
)


def card(page, title):
    return page.locator("section", has=page.get_by_role("heading", name=title, exact=True))


def row(scope, text):
    return scope.locator("tbody tr", has_text=text)


def figure(page, label):
    return page.locator(".figures > div", has=page.get_by_text(label, exact=True)).locator("dd")


def search(page, text):
    page.get_by_role("searchbox").fill(text)
    page.get_by_role("searchbox").press("Enter")
    expect(page.locator("h1")).to_contain_text("Results for")


def settled(page):
    """Waits until the slow parts of a page are there."""
    page.wait_for_load_state()
    expect(page.locator("[data-load][aria-busy]")).to_have_count(0)
    return page


@both_ways
def test_does_this_feature_exist(visit, script):
    page = visit(script=script)
    search(page, "VELOCITY card")
    expect(row(page.locator("main"), "")).to_have_count(1)
    expect(row(page.locator("main"), "amount")).to_contain_text("ada@example.com")
    page.locator("main").get_by_role("link", name="amount").click()
    expect(row(card(page, "Used by"), "churn@v1")).to_contain_text("production")
    if not script:
        page.get_by_role("link", name="Show the histogram").click()
    values = [shop.amount(customer, number) for customer in range(20) for number in range(shop.DAYS)] + [999.0]
    expect(card(page, "Values").locator(".facts")).to_contain_text(re.compile(r"Rows121\s+Missing0%.*Least0.5", re.S))
    bars = card(page, "Values").locator("svg rect title").all_text_contents()
    assert sum(int(bar.rpartition(": ")[2]) for bar in bars) == len(values)
    for low, high, count in (
        found.groups() for bar in bars if (found := re.fullmatch(r"(\d+) to below (\d+): (\d+)", bar))
    ):
        assert int(count) == sum(int(low) <= value < int(high) for value in values)
    search(page, "nothing_like_it")
    expect(page.locator("main")).to_contain_text("Nothing has all these words")


@both_ways
def test_can_i_rely_on_this_view(visit, script):
    page = visit(script=script)
    expect(row(card(page, "Needs attention"), "")).to_have_count(1)
    card(page, "Needs attention").get_by_role("link", name="shop/stale@v1").click()
    expect(page.locator(".notice")).to_contain_text("Its newest row is 5 days old, and rows live for 1h")
    search(page, "team=risk")
    page.locator("main").get_by_role("link", name="spending").click()
    expect(page.locator(".title")).to_contain_text("fresh")
    for label, text in [("Rows", "121"), ("Time to live", "30d"), ("Newest event", "2 h ago"), ("Live models", "1")]:
        expect(figure(page, label)).to_contain_text(text)
    expect(card(page, "Definition")).to_contain_text("ada@example.com")
    expect(row(card(page, "Loads"), "l6").last).to_contain_text("last-a.csv and 1 more")
    expect(card(page, "Used by")).to_contain_text("shop/checkout@v1")


@both_ways
def test_what_did_the_model_get_for_this_prediction(visit, world, script):
    page = visit("node?name=model:churn@production", script=script)
    page.get_by_label("Prediction id").fill(world.prediction)
    page.get_by_role("button", name="Find the prediction").click()
    got = card(page, "What the model got")
    expect(got.locator(".facts")).to_contain_text(re.compile(r"shop/churn@v1.*0\.25.*customer_id 7", re.S))
    expect(row(got, "spending__amount")).to_contain_text("75.5present2 h")
    expect(row(got, "recent__spent_7d")).to_contain_text("7.5present")
    expect(row(got, "stale__score")).to_contain_text("nullexpired5 days")
    expect(got).not_to_contain_text("differs")
    row(got, "spending__amount").get_by_role("button", name="Rows").click()
    expect(row(page, "999.0")).to_contain_text(re.compile("not known yet.*pushed"))
    expect(row(page, "returned")).to_contain_text("75.5")
    assert "?" not in page.url, "keys stay out of addresses"
    row(page, "returned").get_by_role("link", name="last-b.csv").click()
    expect(page.locator("h1")).to_have_text("last-b.csv")


def test_lookup_by_key_and_time_leads_to_the_events_of_a_window(visit):
    page = visit("node?name=service:checkout")
    page.get_by_label("customer_id").fill("seven")
    page.get_by_role("button", name="Look up").click()
    expect(page.locator(".notice")).to_contain_text("seven")
    page.get_by_label("customer_id").fill("7")
    page.get_by_label("Time").fill(f"{shop.day(1):%Y-%m-%d %H:%M:%S}")
    page.get_by_role("button", name="Look up").click()
    expect(row(card(page, "Values"), "spending__amount")).to_contain_text("71.5")
    # Its key is a feature, and its events are found by a second key.
    expect(row(card(page, "Values"), "by_town__sold_7d")).to_contain_text("1present")
    row(card(page, "Values"), "by_town__sold_7d").get_by_role("button").click()
    expect(page.locator("h1")).to_have_text("town = Bonn")
    expect(row(page, "in the window")).to_have_count(1)


@both_ways
def test_what_breaks_if_this_file_is_wrong(visit, script):
    page = visit("node?name=view:spending", script=script)
    card(page, "Loads").get_by_role("link", name="day-2.csv").click()
    page.get_by_role("link", name="What depends on it").click()
    expect(page.locator(".notice")).to_contain_text("One live model")
    names = ["day-2.csv", "spending@v1", "checkout@v1", "labelled@v1", "labelled@v2", "churn@v1", "churn@v2"]
    assert sorted(page.locator("svg .name").all_text_contents()) == sorted(names)
    expect(row(card(page, "Nodes"), "churn@v1")).to_contain_text("production")
    with page.expect_download() as download:
        page.get_by_role("link", name="Download as CSV").click()
    nodes = list(csv.DictReader(io.StringIO(download.value.path().read_text())))
    assert len(nodes) == len(names)
    assert [node["node"] for node in nodes if node["aliases"] == "production"] == ["model:shop/churn@v1"]
    # The last files came after the labels, but before the training sets, so only time tells them apart.
    page.get_by_label("As recorded at").fill(nodes[0]["recorded"])
    page.get_by_role("button", name="Show").click()
    expect(page.locator("svg .name")).to_have_text(names[:3])


@both_ways
def test_should_this_version_be_live(visit, world, script):
    alias, note = f"live_{str(script).lower()}", f"checked {script} {HOSTILE}"
    page = visit(script=script)
    card(page, "Live models").get_by_role("link", name="shop/churn@v1").click()
    page.get_by_role("link", name="v2 is newer").click()
    expect(figure(page, "auc")).to_contain_text("0.78+0.07 against v1")
    expect(row(card(page, "Parameters"), "depth")).to_contain_text("53changed")
    drawn = set(page.locator("svg .name").all_text_contents())
    assert {"churn@v2", "labelled@v2", "checkout@v1", "spending@v1", "7 files", "recent@v1", "orders@v1"} <= drawn
    if not script:
        page.get_by_role("link", name="Show what differs").click()
    expect(row(page, "Code")).to_contain_text("rev-2rev-1")
    page.goto("node?name=model:churn@v2")
    page.get_by_role("button", name="Verify").click()
    expect(page.locator("h1")).to_have_text("Verified")
    page.get_by_role("link", name="model:shop/churn@v2").click()
    page.get_by_label("Note").fill(note)
    page.get_by_role("button", name="Approve").click()
    expect(row(card(page, "Approvals"), note)).to_contain_text("admin")
    page.get_by_label("Alias", exact=True).fill(alias)
    page.get_by_role("button", name="Promote v2").click()
    expect(page.locator(".title")).to_contain_text(alias)
    assert alias in world.admin.json("model", "list")["models"][0]["aliases"]
    world.admin.json("remove", f"model:churn@{alias}", "--yes")


@pytest.mark.long
def test_keyboard_is_enough_to_search_and_to_follow_lineage(visit):
    page = visit()
    page.keyboard.press("/")
    page.keyboard.type("churn")
    expect(page.get_by_role("status")).to_contain_text("result")
    expect(page.locator(".suggestions td").first).to_contain_text("churn v2")
    page.keyboard.press("Escape")
    expect(page.locator(".suggestions")).to_be_hidden()
    page.keyboard.type(" production")
    expect(page.locator(".suggestions")).to_be_visible()
    page.keyboard.press("ArrowDown")
    page.keyboard.press("Enter")
    expect(page.locator("h1")).to_have_text("churn")
    settled(page).keyboard.press("Tab")
    expect(page.get_by_role("link", name="Skip to the content")).to_be_focused()
    page.keyboard.press("Enter")
    for _ in range(20):
        page.keyboard.press("Tab")
        if "Training set" in page.locator(".caption").text_content():
            break
    page.keyboard.press("Enter")
    expect(page.locator("h1")).to_have_text("labelled")
    page.goto("sql")
    page.get_by_label("Statement").press_sequentially("SELECT 6 * 7 AS answer")
    page.keyboard.press("Control+Enter")
    expect(card(page, "Result").locator("td")).to_have_text("42")


@pytest.mark.long
def test_keyboard_reaches_and_sends_the_forms(visit):
    def send(page, field, text):
        for _ in range(80):
            page.keyboard.press("Tab")
            if page.evaluate("document.activeElement.name") == field:
                break
        page.keyboard.type(text)
        page.keyboard.press("Enter")
        return page

    expect(card(send(visit("node?name=service:checkout"), "key.customer_id", "3"), "Values")).to_contain_text("35.5")
    expect(card(send(visit("node?name=view:orders"), "note", "typed"), "Approvals")).to_contain_text("typed")


@pytest.mark.long
@pytest.mark.parametrize(("scheme", "width"), [("light", 1400), ("dark", 375)])
def test_every_page_passes_axe_and_fits_its_screen(visit, world, scheme, width):
    page = visit(color_scheme=scheme, viewport={"width": width, "height": 900})

    def check(name):
        expect(page.locator("input[type=search]")).to_be_visible()
        assert page.evaluate("document.documentElement.scrollWidth") <= width, name
        violations = Axe().run(page).response["violations"]
        assert [(one["id"], one["nodes"][0]["html"], one["nodes"][0]["failureSummary"]) for one in violations] == [], (
            name
        )

    for path in [*PAGES, "node?name=view:nowhere", "node?name=service:checkout"]:
        page.goto(path or "./")
        check(path)
    page.get_by_label("Prediction id").fill(world.prediction)
    for button, heading in [("Find the prediction", "What the model got"), ("Rows", "Rows")]:
        page.get_by_role("button", name=button).first.click()
        expect(card(page, heading)).to_be_visible()
        check(button)
    for path, button, heading in [
        ("node?name=model:churn", "Verify", "Checks"),
        ("sql?statement=SELECT 1", "Run", "Result"),
    ]:
        page.goto(path)
        page.get_by_role("button", name=button).click()
        expect(card(page, heading)).to_be_visible()
        check(button)
    page.get_by_role("searchbox").fill("spend")
    expect(page.locator(".suggestions")).to_be_visible()
    check("suggestions")


def test_reader_of_one_project_sees_no_other_and_changes_nothing(visit, world):
    page = visit(caller="ann")
    for path in [*PAGES, "search", "search?q=velocity", "search?project=payroll&kind=view"]:
        assert page.goto(path or "./").status == 200, path
        assert not re.search("salaries|raises|>payroll<", page.locator("main").inner_html()), path
        expect(page.get_by_role("button", name=re.compile("Approve|Promote"))).to_have_count(0)
    for path in ["node?name=view:payroll/salaries", "feature?view=view:payroll/salaries&name=amount"]:
        assert page.goto(path).status == 403
    page.goto("operations")
    expect(card(page, "Access")).to_contain_text("Only operators")
    for path, form in [
        ("/lineage.csv?name=view:payroll/salaries", None),
        ("/profile?name=view:payroll/salaries&feature=amount", None),
        ("/lookup", b"name=service:payroll/pay&key.id=1"),
        ("/lookup", b"project=payroll&prediction=1"),
        ("/rows", b'name=view:payroll/salaries&key=["1"]'),
        ("/sql", b"statement=SELECT * FROM payroll.salaries"),
        ("/approve", b"name=model:churn"),
        ("/promote", b"name=model:churn@v2&alias=production"),
        ("/verify", b""),
    ]:
        assert ask(world.address, path, form, world.tokens["ann"]).status == 403, path
        assert ask(world.address, path, form).status == 401, path
    expect(row(card(visit("operations"), "Access"), "ann")).to_contain_text("read in shop")


def test_hostile_names_and_values_stay_text(visit):
    page = visit("node?name=view:odd")
    expect(page.locator(".lead")).to_have_text(HOSTILE)
    card(page, "Definition").get_by_role("link", name=HOSTILE, exact=True).click()
    expect(page.get_by_role("searchbox")).to_have_value(HOSTILE)
    expect(row(page.locator("main"), "odd").first).to_contain_text(HOSTILE)
    page.goto("feature?view=view:odd&name=motto")
    expect(row(card(page, "Values"), HOSTILE)).to_be_visible()
    page.goto("node?name=service:towns")
    page.get_by_role("textbox", name="town").fill(HOSTILE)
    page.get_by_role("button", name="Look up").click()
    expect(row(card(page, "Values"), "odd__motto")).to_contain_text(HOSTILE)
    page.get_by_role("button", name="Rows").click()
    expect(row(page, "returned")).to_contain_text(HOSTILE)
    statement = 'SELECT motto AS "</textarea><b>" FROM odd ORDER BY motto'
    page.goto("sql?" + urllib.parse.urlencode({"statement": statement}))
    expect(card(page, "Result")).to_have_count(0)
    page.get_by_role("button", name="Run").click()
    expect(card(page, "Result").locator("th, td")).to_have_text(["</textarea><b>", HOSTILE, "=2+2"])
    expect(page.get_by_label("Statement")).to_have_value(statement)
    with page.expect_download() as download:
        page.get_by_role("button", name="Download as CSV").click()
    assert list(csv.reader(io.StringIO(download.value.path().read_text())))[1:] == [[HOSTILE], ["'=2+2"]]
    assert f"'{shop.FORMULA}" in page.request.get("lineage.csv?name=view:odd").text()


def test_form_of_another_site_is_refused_and_our_pages_cannot_be_framed(world):
    token, form = world.tokens["admin"], b"name=model:churn@v2&alias=stolen"
    for path in ["/promote", "/approve", "/sql", "/v1/sql", "/v1/push/odd", "/lineate.v1.Models/Promote"]:
        for headers in [{"origin": "http://site.test"}, {"origin": "null", "sec_fetch_site": "cross-site"}]:
            assert ask(world.address, path, form, token, **headers).status == 403, path
    assert ask(world.address, "/promote?" + form.decode(), token=token).status == 405
    assert "stolen" not in str(world.admin.json("model", "list"))
    assert "frame-ancestors 'none'" in ask(world.address, "/", token=token).headers["content-security-policy"]


def test_commands_and_python_on_the_pages_run_and_addresses_are_relative(world):
    variables = environment(LINEATE_ADDR=world.address, LINEATE_TOKEN=world.tokens["admin"])
    variables["PATH"] = f"{binary().parent}{os.pathsep}{variables['PATH']}"
    hostile = urllib.parse.urlencode({"name": "service:towns", "key.town": f"{HOSTILE},$(exit 1)=%", "at": shop.NOW})
    forms = [("/lookup", hostile.encode()), ("/rows", b'name=view:by_town&key=["it\'s"]')]
    # Two pages only have patterns, such as NAME.
    pages = [(f"/{path}", None) for path in PAGES if path not in ("lineage", "node?name=service:checkout")]
    snippets = set()
    for path, form in pages + forms:
        answer = ask(world.address, path, form, world.tokens["admin"])
        assert answer.status == 200 and not re.search(r'(href|src|action)="(/|\w+://)', answer.body), path
        snippets |= set(re.findall(r"<figcaption>(Terminal|Python)</figcaption><pre>(.*?)</pre>", answer.text, re.S))
    assert len(snippets) > 20
    with lineate.connect(world.address, token=world.tokens["admin"]) as store:
        for kind, text in sorted(snippets):
            if kind == "Python":
                exec(text, {"store": store})
                continue
            options = {"cwd": world.admin.directory, "env": variables, "capture_output": True, "timeout": DEADLINE_S}
            ended = subprocess.run(["sh", "-ec", text], check=False, **options)
            assert ended.returncode == 0, (text, ended.stderr)


def test_search_is_the_same_in_the_command_and_in_sql_and_follows_changes(tmp_path):
    with serving(tmp_path) as server:
        client = server.client

        def found(*words):
            return [(one["kind"], one["name"]) for one in client.json("search", *words)["results"]]

        def selected(statement):
            return ask(server.address, "/v1/sql", {"statement": statement}).json["rows"]

        assert found() == [] and "lineate infer" in ask(server.address, "/").text
        assert all(ask(server.address, f"/{path}").status == 200 for path in ("search", "lineage", "sql", "operations"))
        client.json("apply", "-", stdin=shop.DEFINITIONS)
        assert found("velocity") == found("spending.amount") == [("feature", "amount")]
        assert found("ada@") == found("team=risk") == [("view", "spending")]
        assert found("town", "--kind", "view")[0] == ("view", "by_town")
        assert selected("SELECT view, name, owner, tags FROM system.features WHERE description LIKE 'Velocity%'") == [
            {"view": "spending", "name": "amount", "owner": "ada@example.com", "tags": "team=risk"}
        ]
        assert selected("SELECT DISTINCT description FROM system.services WHERE name = 'towns'") == [
            {"description": HOSTILE}
        ]
        with lineate.connect(server.address) as store, store.run("train") as run:
            run.metrics(auc=0.5)
            run.inputs("view:spending")
            run.model("churn")
        assert "auc</dt><dd>0.5" in ask(server.address, "/node?name=model:churn").text
        assert "shop/churn@v1" in ask(server.address, "/node?name=view:spending").text
        assert selected("SELECT model, metric, value FROM system.model_metrics") == [
            {"model": "churn", "metric": "auc", "value": 0.5}
        ]
        client.json("apply", "-", stdin=shop.DEFINITIONS.replace("ada@", "grace@"))
        assert (found("ada@"), found("grace@")) == ([], [("view", "spending")])
        client.json("erase", "view:spending", "--what", "owner", "--yes")
        assert found("grace@") == [] and selected("SELECT * FROM system.views WHERE owner LIKE 'grace%'") == []
        client.json("remove", "service:towns", "--yes")
        assert found("towns") == [] and "was removed" in ask(server.address, "/node?name=service:towns@v1").text


def test_lineage_follows_rows_through_versions_and_withdrawals_and_to_models_that_only_ask(tmp_path):
    with serving(tmp_path) as server, lineate.connect(server.address) as store, warnings.catch_warnings():
        warnings.simplefilter("ignore", lineate.DataWarning)
        client, prediction = server.client, shop.fill(server, store)

        def nodes(name, up, down):
            table = ask(server.address, f"/lineage.csv?name={name}&up={up}&down={down}").body
            return {one["path"] or one["node"]: one for one in csv.DictReader(io.StringIO(table))}

        # A second version has the same rows. The service stays on the first one.
        old = "      - {name: town, type: string}\n"
        views = shop.DEFINITIONS.partition("services:")[0]
        client.json("apply", "-", stdin=views.replace(old, old + "      - {name: age, type: int64}\n"))
        client.write("late.csv", f"customer_id,at,known,amount,town,age\n1,{shop.NOW},{shop.NOW},1,Ulm,30\n")
        client.json("ingest", "spending", "late.csv")
        files = {f"day-{number}.csv" for number in range(5)} | {"last-a.csv", "last-b.csv", "late.csv"}
        for name in ["view:spending@v1", "view:spending@v2", "service:checkout"]:
            assert {node for node in nodes(name, "all", 0) if node.endswith(".csv")} == files, name
        assert "model:shop/churn@v2" in nodes("view:spending@v2", 0, "all")
        reached = set(nodes("load:l8", 0, "all")) - {"load:shop/l8", "view:shop/spending@v1", "view:shop/spending@v2"}
        assert reached == {"service:shop/checkout@v1", "model:shop/churn@v1"}
        assert "late.csv" not in nodes("model:churn@v1", "all", 0)

        client.json("withdraw", "load:l6", "--reason", "wrong", "--yes")
        found = nodes("view:spending", 1, 0)
        assert {node for node, one in found.items() if one["withdrawal"]} == {"last-a.csv", "last-b.csv"}
        # The labels are of the day before that load.
        assert not nodes("view:spending", 0, "all")["model:shop/churn@v1"]["withdrawal"]
        client.json("withdraw", "load:l5", "--reason", "wrong", "--yes")
        assert "withdrawn" in nodes("view:spending", 0, "all")["model:shop/churn@v1"]["withdrawal"]
        got = ask(server.address, "/lookup", f"project=shop&prediction={prediction}".encode()).text
        assert "Rows of spending@v1 were withdrawn" in got
        assert re.findall(r">(last-.\.csv)<", ask(server.address, "/lineage?name=LAST-A").text) == ["last-a.csv"]
        assert [one["node"] for one in client.json("search", "production")["results"]] == ["model:shop/churn@v1"]
        form = dict(re.findall(r'name="(name|feature|key|at|mode)" value="(.*?)">', got)[:5])
        assert "withdrawn since" in ask(server.address, "/rows", urllib.parse.urlencode(form).encode()).text

        # A third one starts empty.
        client.json("apply", "-", "--empty", stdin=views.replace("amount, type: float64", "amount, type: string"))
        assert list(nodes("view:spending@v3", "all", "all")) == ["view:shop/spending@v3"]
        for _ in range(3):
            store.register_model("churn", datasets=["labelled"])
        assert "4 versions" in ask(server.address, "/node?name=dataset:labelled").text
        assert len(nodes("dataset:labelled", 0, 1)) == 5


def test_ui_serves_a_store_that_exists(place):
    assert "no store" in place.run("ui").stderr and not (place.directory / "store").exists()
    place.json("init")
    words = [binary(), "--data-dir", "store", "ui", "--port", "0", "--format", "json"]
    with subprocess.Popen(words, cwd=place.directory, stdout=subprocess.PIPE, env=environment()) as process:
        try:
            started = _started(process, place.write("no.log", ""))
            assert started["url"] == f"http://{started['address']}/"
            assert "First steps" in ask(started["address"], "/").text
        finally:
            process.send_signal(signal.SIGINT)
    assert process.returncode == 0
