"""`store.ui()` and `lineate ui` open the console of a private store, and leave the store private."""

import gc
import http.client
import re
import socket
import subprocess
from urllib.parse import urljoin, urlsplit

import lineate
import pytest
from program import DEADLINE_S, ROOT, Lineate, _started, binary, environment, free_port, serving

FORM = {"content-type": "application/x-www-form-urlencoded"}


def ask(url, method="GET", body=None, headers=None):
    address = urlsplit(url)
    connection = http.client.HTTPConnection(address.netloc, timeout=DEADLINE_S)
    try:
        connection.request(method, url.removeprefix(f"http://{address.netloc}"), body, headers or {})
        response = connection.getresponse()
        return response.status, response.read().decode()
    finally:
        connection.close()


def test_the_link_opens_pages_assets_and_forms(shared, capsys):
    link = shared.ui()
    assert re.fullmatch(r"http://127\.0\.0\.1:\d+/[0-9a-f]{32}/", link) and shared.ui() == link
    assert link in capsys.readouterr().out and f'href="{link}"' in link._repr_html_()
    status, page = ask(link)
    assert status == 200 and "First steps" in page
    addresses = {urljoin(link, found) for found in re.findall(r'(?:href|src)="([^"#]+)"', page)}
    own = [address for address in addresses if address.startswith("http://127.0.0.1")]
    refused = {address.removeprefix(link) for address in own if ask(address)[0] != 200}
    assert len(own) > 10 and refused == {"health", "metrics", "openapi.json"}
    assert ask(f"{link}verify", "POST", "", FORM)[0] == 200
    assert ask(f"{link}verify", "POST", "", FORM | {"sec-fetch-site": "cross-site"})[0] == 403


def test_every_request_needs_the_secret(shared):
    link = shared.ui()
    port, secret = link.removesuffix("/").rsplit("/", 1)
    wrong = secret[:-1] + ("1" if secret.endswith("0") else "0")
    for path in ("/", "/sql", "/assets/console.css", f"/{wrong}/", f"/{secret[:-1]}/", f"/{secret}0/", f"/?{secret}"):
        status, text = ask(port + path)
        assert status == 403 and secret not in text, path


def test_the_port_has_all_pages_of_the_console_and_nothing_else(shared):
    link = shared.ui()
    pages = set(re.findall(r'\.route\(\s*"/([^"{]*)"', (ROOT / "crates/console/src/lib.rs").read_text()))
    routes = set(re.findall(r'route\("/([^"]*)"', (ROOT / "crates/service/src/routes/table.rs").read_text()))
    passed = {path for path in routes if "only the pages of the console" not in ask(link + path)[1]}
    assert passed == pages | {"assets/*"}, "`PAGES` in `console_relay.rs` must list the pages of the console"
    assert ask(f"{link}assets/../metrics")[0] == 404


def test_the_port_closes_with_the_store(opened):
    first, port = opened.ui(), free_port()
    chosen = opened.ui(port=port)
    assert urlsplit(chosen).port == port and urlsplit(chosen).path != urlsplit(first).path
    opened.close()
    for link in (first, chosen):
        with pytest.raises(ConnectionRefusedError):
            ask(link)
    with pytest.raises(lineate.InvalidError, match="closed"):
        opened.ui()


def test_a_port_that_is_taken_is_named_and_the_link_stays(opened):
    link = opened.ui()
    with socket.create_server(("127.0.0.1", 0)) as taken, pytest.raises(lineate.InvalidError, match="another port"):
        opened.ui(port=taken.getsockname()[1])
    assert ask(link)[0] == 200 and opened.ui() == link


@pytest.mark.parametrize("name", ["store", "another"])
def test_a_port_goes_to_the_store_that_asked_for_it_last(opened, tmp_path, name):
    # In the second run of a notebook, a variable such as a run still holds the store of the first.
    port = free_port()
    first = opened.ui(port=port)
    with lineate.open(tmp_path / name) as store:
        second = store.ui(port=port)
        assert urlsplit(second).port == port and ask(second)[0] == 200 and ask(first)[0] == 403
    with pytest.raises(ConnectionRefusedError):
        ask(second)
    assert ask(opened.ui(port=port))[0] == 200


@pytest.mark.parametrize("ends", ["closed", "dropped"])
def test_a_link_outlives_the_variable_that_started_its_server(place, monkeypatch, ends):
    # Later cells of the second run release the store of the first, whose server the link leads to.
    monkeypatch.setenv("LINEATE_BIN", str(binary()))
    earlier, store = lineate.open(place.directory / "store"), lineate.open(place.directory / "store")
    link = store.ui()
    del earlier
    gc.collect()
    assert ask(link)[0] == 200 and store.views() == [] and store.ui() == link
    if ends == "closed":
        store.close()
    else:
        del store
        gc.collect()
    with pytest.raises(ConnectionRefusedError):
        ask(link)
    place.json("show")  # The server has released the directory.


def test_the_command_joins_a_store_that_python_has_open_and_ends_with_it(opened, place):
    words = [binary(), "--data-dir", "store", "ui", "--format", "json"]
    with subprocess.Popen(words, cwd=place.directory, stdout=subprocess.PIPE, env=environment()) as process:
        try:
            assert ask(_started(process, place.write("no.log", ""))["url"])[0] == 200
            address = opened.address
            opened.close()
            assert process.wait(DEADLINE_S) == 0
        finally:
            process.kill()
    assert "with --data-dir instead" in Lineate(place.directory, ("--addr", address)).run("ui").stderr


def test_a_server_with_a_port_has_its_own_console(place):
    with serving(place.directory) as server, lineate.connect(server.address) as store:
        own = f"http://{server.address}/"
        assert store.ui() == own and ask(own)[0] == 200
        assert own in place.run("ui", "--port", "0").stderr and own in server.client.run("ui").stderr
