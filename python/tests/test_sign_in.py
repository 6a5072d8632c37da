"""People and workloads sign in with a real provider of OpenID Connect, in Chromium, in commands and in Python."""

import asyncio
import contextlib
import http.client
import json
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

import lineate
import lineate.aio
import pyarrow as pa
import pytest
import redis
import test_console
from identity_provider import Provider, encoded, new_key, until
from playwright.sync_api import Page, expect
from program import DEADLINE_S, Lineate, Server, free_port, serving

browser = test_console.browser
long = pytest.mark.long

COOKIE = "__Host-lineate"
RENEWED_S = 8
DEFINITIONS = """
project: credit
entities: [{name: user, keys: [{name: k, type: int64}]}]
views: [{name: v, entity: user, event_time: event_timestamp, features: [{name: x, type: int64}]}]
services: [{name: s, features: ["v.*"]}]
"""
ROW = {"k": 1, "event_timestamp": "2024-01-01T00:00:00Z", "x": 7}


@dataclass
class World:
    """A provider, and the settings of servers that trust it."""

    directory: Path
    address: str
    provider: Provider

    @property
    def console(self) -> str:
        return f"http://{self.address}"

    def serve(self, name="store", listen=None, keys_file=None, cluster="{}"):
        (self.directory / "oidc.secret").write_text(self.provider.secret + "\n")
        console = {"url": self.console, "client_secret_file": "oidc.secret", "scopes": self.provider.scopes}
        source = {"keys_file": keys_file} if keys_file else {"console": console}
        corp = {"name": "corp", "issuer": self.provider.issuer, "audience": "lineate", **source}
        (self.directory / f"{name}.yaml").write_text(f"oidc: [{json.dumps(corp)}]\ncluster: {cluster}\n")
        variables = {"LINEATE_CONFIG": f"{name}.yaml", "LINEATE_RESP": "127.0.0.1:0"}
        return serving(self.directory, name, listen or self.address, **variables)


@contextlib.contextmanager
def new_world(directory):
    address = f"127.0.0.1:{free_port()}"
    with Provider(directory, f"http://{address}") as provider:
        yield World(directory, address, provider)


def fill(server: Server) -> Lineate:
    """Adds a row, which analysts may read and the job `nightly` may write. Returns the program as the operator."""
    server.client.json("apply", server.client.write("credit.yaml", DEFINITIONS))
    with lineate.connect(server.address) as store:
        store.push("credit/v", [ROW])
    admin = calling(server, server.client.json("access", "grant", "admin", "--role", "operate")["token"])
    admin.json("access", "grant", "group:corp:analysts", "--role", "read", "--project", "credit")
    admin.json("access", "grant", "user:corp:nightly", "--role", "write", "--project", "credit")
    return admin


def calling(server: Server, token: str) -> Lineate:
    return Lineate(server.directory, ("--addr", server.address, "--token", token))


def ask(server: Server, token: str) -> tuple[int, str]:
    """The status and the text of the answer to one request, which is not repeated."""
    with contextlib.closing(http.client.HTTPConnection(server.address, timeout=DEADLINE_S)) as connection:
        connection.request("GET", "/openapi.json", headers={"authorization": f"Bearer {token}"})
        response = connection.getresponse()
        return response.status, response.read().decode()


def value(store) -> int:
    return store.get("credit/s", {"k": 1})[0]["v__x"]


def sign_in(page, address: str, name: str) -> None:
    page.goto(address)
    page.get_by_label("Name").fill(name)
    page.get_by_role("button", name="Continue").click()


@pytest.fixture(scope="module")
def running(tmp_path_factory):
    """A provider and a server that stay up."""
    with new_world(tmp_path_factory.mktemp("sign_in")) as world:
        world.provider.start(new_key("one"))
        with world.serve() as server:
            yield world, server, fill(server)


@pytest.fixture
def world(tmp_path):
    """A provider that is not started yet."""
    with new_world(tmp_path) as world:
        yield world


@pytest.fixture
def page(browser):
    """A tab without cookies. At the end, no page may have broken its policy or asked another host."""
    faults = []
    with contextlib.closing(browser.new_context()) as context:
        context.set_default_timeout(DEADLINE_S * 1000)
        page = context.new_page()
        page.on("console", lambda line: "Security Policy" in line.text and faults.append(line.text))
        page.on("request", lambda sent: sent.url.startswith("http://127.0.0.1:") or faults.append(sent.url))
        yield page
    assert faults == []


def test_a_person_signs_in_gets_a_token_and_signs_out(running, page):
    world, server, _ = running
    # She is in 151 groups, of which one has a grant. Only the provider's UserInfo endpoint lists them.
    sign_in(page, f"{world.console}/search?q=v", "ann")
    expect(page).to_have_url(f"{world.console}/search?q=v")
    (cookie,) = (cookie for cookie in page.context.cookies() if cookie["name"] == COOKIE)
    assert (cookie["httpOnly"], cookie["secure"], cookie["sameSite"]) == (True, True, "Lax")
    assert cookie["expires"] <= time.time() + 3_601 and len(cookie["value"]) < 300

    page.get_by_role("banner").get_by_role("link", name="user:corp:ann").click()
    expect(page.get_by_role("main")).to_contain_text("group:corp:analysts")
    with lineate.connect(server.address, token=page.locator("#token").inner_text()) as store:
        assert value(store) == 7
        with pytest.raises(lineate.PermissionDeniedError):
            store.push("credit/v", [ROW])

    page.get_by_role("link", name="Go to the console").click()
    page.get_by_role("button", name="Sign out").click()
    expect(page.get_by_role("heading")).to_have_text("Signed out")
    assert COOKIE not in [cookie["name"] for cookie in page.context.cookies()]


def test_a_browser_can_still_be_asked_for_a_token(running):
    _, server, _ = running
    for page, expected in [("/", (303, None)), ("/?with=token", (401, 'Basic realm="lineate"'))]:
        with contextlib.closing(http.client.HTTPConnection(server.address, timeout=DEADLINE_S)) as connection:
            connection.request("GET", page, headers={"accept": "text/html"})
            response = connection.getresponse()
            assert (response.status, response.getheader("www-authenticate")) == expected


@long
def test_a_person_without_a_role_learns_the_name_for_a_grant(running, page):
    world, _, admin = running
    sign_in(page, f"{world.console}/signin/token", "<b>bob")
    expect(page.get_by_role("main")).to_contain_text("You are user:corp:<b>bob.")
    assert page.goto(world.console).status == 403
    admin.json("access", "grant", "user:corp:<b>bob", "--role", "read", "--project", "credit")
    assert page.goto(world.console).status == 200
    admin.json("access", "revoke", "user:corp:<b>bob")
    assert page.goto(world.console).status == 403


@long
def test_a_sign_in_stays_in_the_console_and_in_its_browser(running, page):
    world, _, _ = running
    visited = []
    page.on("request", lambda sent: visited.append(sent.url))
    sign_in(page, f"{world.console}/signin?next={world.provider.issuer}/", "ann")
    expect(page).to_have_url(f"{world.console}/")
    (returned,) = (address for address in visited if address.startswith(f"{world.console}/signin/done"))
    assert page.goto(returned).status == 400
    expect(page.get_by_role("main")).to_contain_text("invalid_grant")
    page.context.clear_cookies()
    assert page.goto(returned).status == 400
    expect(page.get_by_role("main")).to_contain_text("began in another browser")


@long
def test_a_workload_uses_its_token_in_every_client_and_renews_the_file(running, tmp_path):
    world, server, _ = running
    file, token, without_role = tmp_path / "token.jwt", world.provider.token(), world.provider.token("hourly")
    file.write_text(token)
    calling(server, f"@{file}").json("get", "credit/s", "--entity", "k=1")
    host, port = server.resp.split(":")
    with redis.Redis(host, int(port), password=token) as connection:
        assert connection.hget("credit/s:1", "v__x") == b"7"

    # Playwright may have an event loop on this thread.
    with lineate.connect(server.address, token=f"@{file}") as store, ThreadPoolExecutor(1) as thread:
        runner = asyncio.Runner()

        def run(work):
            return thread.submit(runner.run, work).result()

        awaited = run(lineate.aio.connect(server.address, token=f"@{file}"))
        over_http_flight_and_asyncio = [
            lambda: value(store),
            lambda: store.history("credit/v").to_arrow()["x"][0].as_py(),
            lambda: run(awaited.get("credit/s", {"k": 1}))[0]["v__x"],
        ]
        for read in over_http_flight_and_asyncio:
            assert read() == 7
            file.write_text(without_role)
            with pytest.raises(lineate.PermissionDeniedError):
                read()
            file.write_text(world.provider.token() + "\n")
            assert read() == 7
        run(awaited.close())
        thread.submit(runner.close).result()


@long
def test_expired_unsigned_and_foreign_tokens_are_refused(running, world):
    own, server, _ = running
    world.provider.start(new_key("one"))
    _, claims, _ = own.provider.token().split(".")
    unsigned = encoded(json.dumps({"alg": "none"}).encode())
    expired = own.provider.token("brief")
    until(lambda: ask(server, expired)[0] == 401)
    for token, why in [
        (expired, "has expired"),
        (f"{unsigned}.{claims}.", "signed with RS256 or ES256"),
        (own.provider.token(audience="other"), "another audience"),
        (world.provider.token(), "not in the setting `oidc`"),
    ]:
        assert why in calling(server, token).refused("get", "credit/s", "--entity", "k=1", kind="unauthenticated")


@long
def test_a_provider_publishes_its_next_key_and_then_signs_with_it(world):
    old, new = new_key("old"), new_key("new")
    world.provider.start(old, new)
    began_s = time.monotonic()
    with world.serve() as server:
        fill(server)
        assert ask(server, world.provider.token())[0] == 200
        world.provider.start(new, old)
        assert ask(server, world.provider.token())[0] == 200

        # Tokens with an unknown key cause one fetch a minute at most.
        world.provider.start(new_key("unannounced"))
        token = world.provider.token()
        statuses = {ask(server, token)[0] for _ in range(20)}
        assert world.provider.fetches() <= (time.monotonic() - began_s) // 60
        assert statuses == {401} or world.provider.fetches()


@long
def test_a_key_that_leaves_the_file_ends_its_tokens(world):
    file = world.directory / "corp.jwks"
    world.provider.start(new_key("old"))
    file.write_bytes(world.provider.public_keys())
    with world.serve(keys_file=file.name) as server:
        fill(server)
        old = world.provider.token()
        assert ask(server, old)[0] == 200
        world.provider.start(new_key("new"))
        new = world.provider.token()
        assert ask(server, new)[0] == 401
        file.write_bytes(world.provider.public_keys())
        until(lambda: ask(server, old)[0] == 401)
        assert ask(server, new)[0] == 200


@long
def test_an_outage_of_the_provider_stops_only_what_needs_it(world, page):
    key = new_key("one")
    world.provider.start(key)
    with world.serve() as server:
        admin = fill(server)
        sign_in(page, world.console, "ann")
        expect(page.get_by_role("banner")).to_contain_text("user:corp:ann")
        unseen = world.provider.token()
        world.provider.stop()
        assert ask(server, unseen)[0] == 200

    with world.serve() as server:
        admin.json("access", "list")
        assert page.goto(world.console).status == 200
        assert page.goto(f"{world.console}/signin").status == 503
        token = admin.json("access", "grant", "olga", "--role", "operate")["token"]
        with contextlib.closing(
            page.context.browser.new_context(http_credentials={"username": "any", "password": token})
        ) as context:
            tab = context.new_page()
            assert tab.goto(world.console).status == 503
            tab.get_by_role("link", name="Use a token instead").click()
            expect(tab.get_by_role("navigation", name="Main")).to_be_visible()
            assert tab.goto(f"{world.console}/operations").status == 200
        status, why = ask(server, unseen)
        assert status == 503 and "could not be fetched yet" in why
        world.provider.start(key)
        until(lambda: ask(server, unseen)[0] == 200)


@contextlib.contextmanager
def two_nodes(world: World) -> Iterator[tuple[Server, Server]]:
    port = free_port(1)
    nodes = f'{{1: "127.0.0.1:{port}", 2: "127.0.0.1:{port + 1}"}}'
    with (
        world.serve("one", cluster=f"{{node: 1, nodes: {nodes}, election_timeout: 4s}}") as one,
        world.serve("two", "127.0.0.1:0", cluster=f"{{node: 2, nodes: {nodes}, election_timeout: 4s}}") as two,
    ):
        one.client.json("cluster", "found")
        until(lambda: all(node.client.run("show").code == 0 for node in (one, two)))
        fill(one)
        until(lambda: ask(two, "unknown")[0] == 401)
        yield one, two


@long
def test_a_browser_comes_back_to_another_node_and_all_nodes_know_it(world, page):
    world.provider.start(new_key("one"))
    with two_nodes(world) as (one, two):
        sign_in(page, f"http://{two.address}/search", "ann")
        expect(page).to_have_url(f"{world.console}/search")
        for node in (one, two):
            page.goto(f"http://{node.address}/")
            expect(page.get_by_role("banner")).to_contain_text("user:corp:ann")
            # One of the two passes the push on to the leader.
            with lineate.connect(node.address, token=world.provider.token()) as store:
                store.push("credit/v", [ROW])


def token_of(page: Page, world: World, name: str, consent: str = "Allow") -> str:
    """Signs in, and answers the provider's question whether the sign-in may be renewed."""
    sign_in(page, f"{world.console}/signin/token", name)
    page.get_by_role("button", name=consent).click()
    return page.locator("#token").inner_text()


@long
def test_a_person_who_denies_renewals_is_signed_in_without_them(world: World, page: Page) -> None:
    world.provider.start(new_key("one"), renewed_s=600)
    with world.serve() as server:
        fill(server)
        with lineate.connect(server.address, token=token_of(page, world, "ann", consent="Deny")) as store:
            assert value(store) == 7
        assert world.provider.refresh_tokens() == []


@long
def test_a_sign_in_is_renewed_for_every_client_until_it_is_disabled(world: World, page: Page) -> None:
    world.provider.start(new_key("one"), renewed_s=RENEWED_S)
    with world.serve() as server:
        fill(server).json("access", "grant", "group:corp:analysts", "--role", "write", "--project", "credit")
        token = token_of(page, world, "ann")
        batch = pa.RecordBatch.from_pylist([ROW | {"event_timestamp": datetime(2024, 1, 2, tzinfo=UTC)}])

        def slowly() -> Iterator[pa.RecordBatch]:
            for key in range(RENEWED_S + 2):
                yield batch.set_column(0, "k", pa.array([key]))
                time.sleep(1)

        host, port = server.resp.split(":")
        with (
            lineate.connect(server.address, token=token) as store,
            redis.Redis(host, int(port), password=token) as resp,
        ):
            assert (value(store), resp.hget("credit/s:1", "v__x")) == (7, b"7")
            store.ingest("credit/v", pa.RecordBatchReader.from_batches(batch.schema, slowly()))
            assert (value(store), resp.hget("credit/s:1", "v__x")) == (7, b"7")
        calling(server, token).json("get", "credit/s", "--entity", "k=1")
        page.reload()
        expect(page.locator("#token")).to_have_text(token)

        world.provider.set_accounts(ann=["others"])
        until(lambda: ask(server, token)[0] == 403)
        world.provider.set_accounts(ann=None)
        until(lambda: ask(server, token)[0] == 401)
        shown = ask(server, token)[1] + (world.directory / "server.log").read_text()
        assert "does not renew it" in shown
        assert not any(secret in shown for secret in [token, *world.provider.refresh_tokens()])


@long
def test_a_sign_in_is_not_extended_during_an_outage(world: World, page: Page) -> None:
    world.provider.start(new_key("one"), renewed_s=RENEWED_S)
    with world.serve() as server:
        fill(server)
        token = token_of(page, world, "ann")
        world.provider.stop()
        until(lambda: ask(server, token)[0] == 503)
        with contextlib.closing(http.client.HTTPConnection(server.address, timeout=DEADLINE_S)) as connection:
            connection.request("GET", "/?with=token", headers={"accept": "text/html", "cookie": f"{COOKIE}={token}"})
            assert connection.getresponse().status == 401


@long
def test_all_nodes_share_a_refresh_token_that_rotates(world: World, page: Page) -> None:
    world.provider.start(new_key("one"), renewed_s=RENEWED_S)
    with two_nodes(world) as nodes, ThreadPoolExecutor(4) as threads:
        token = token_of(page, world, "ann")

        def has_rotated_thrice() -> bool:
            assert set(threads.map(lambda node: ask(node, token)[0], nodes * 2)) == {200}
            return len(world.provider.refresh_tokens()) > 3

        until(has_rotated_thrice)


@long
def test_signing_out_ends_the_renewals_on_all_nodes(world: World, page: Page) -> None:
    world.provider.start(new_key("one"), renewed_s=RENEWED_S)
    with two_nodes(world) as nodes:
        token = token_of(page, world, "ann")
        assert [ask(node, token)[0] for node in nodes] == [200, 200]
        page.get_by_role("button", name="Sign out").click()
        expect(page.get_by_role("heading")).to_have_text("Signed out")
        until(lambda: all("you have signed out" in ask(node, token)[1] for node in nodes))
