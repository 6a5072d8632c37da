"""Alerts at the real Alertmanager and at a receiver that answers as Slack does, and what reports may contain."""

import contextlib
import json
import queue
import shutil
import subprocess
import threading
import time
import urllib.request
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest
from program import DEADLINE_S, free_port, serving

SHOP = """\
project: shop
entities: [{name: customer, keys: [{name: id, type: int64}]}]
views: [{name: sales, entity: customer, event_time: at, features: [{name: note, type: string}]}]
checks: [{name: has_sales, fails: SELECT 1 FROM sales HAVING count(*) = 0}]
"""
SALE = json.dumps({"id": 1, "at": "2024-01-01T00:00:00Z", "note": "ann@example.com"})


def until(read):
    deadline = time.monotonic() + DEADLINE_S
    while not (found := read()):
        assert time.monotonic() < deadline
        time.sleep(0.1)
    return found


@contextlib.contextmanager
def chat(*answers):
    """Yields an address and its requests. It first returns `answers`, each a status with headers."""
    requests, first = queue.Queue(), iter(answers)

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            body = json.loads(self.rfile.read(int(self.headers["content-length"])))
            is_read = self.headers["content-type"] == "application/json" and "text" in body
            status, headers = next(first, (200 if is_read else 400, {}))
            requests.put((time.monotonic(), status, body.get("text")))
            self.send_response(status)
            for name, value in (headers | {"content-length": "0"}).items():
                self.send_header(name, value)
            self.end_headers()

        def log_message(self, *_):
            """Keeps the output of the tests clean."""

    with HTTPServer(("127.0.0.1", 0), Handler) as receiver:
        threading.Thread(target=receiver.serve_forever, args=[0.05], daemon=True).start()
        try:
            yield f"http://127.0.0.1:{receiver.server_port}/services/T0/B0/token", requests
        finally:
            receiver.shutdown()


@contextlib.contextmanager
def alerting(directory, *addresses):
    settings = directory / "server.yaml"
    settings.write_text(json.dumps({"alerts": addresses}))
    with serving(directory, LINEATE_CONFIG=str(settings)) as server:
        server.client.json("apply", "-", stdin=SHOP)
        yield server.client


def of_addresses(client):
    """The state and detail that each address has as a check."""
    checks = json.loads(client.run("check", "--last", "--format", "json").stdout)["checks"]
    return sorted((one["state"], one["detail"]) for one in checks if one["check"].startswith("alerts:"))


@pytest.fixture
def alertmanager(tmp_path):
    program = shutil.which("prometheus-alertmanager") or shutil.which("alertmanager")
    if not program:
        pytest.skip("skip[no-alertmanager]: no alert was sent to Alertmanager")
    settings, address = tmp_path / "alertmanager.yaml", f"127.0.0.1:{free_port()}"
    settings.write_text("route: {receiver: none}\nreceivers: [{name: none}]\n")
    flags = {"config.file": settings, "storage.path": tmp_path / "alerts", "web.listen-address": address}
    words = [f"--{name}={value}" for name, value in (flags | {"cluster.listen-address": ""}).items()]
    with subprocess.Popen([program, *words], stderr=subprocess.DEVNULL) as process:
        try:
            yield f"http://{address}"
        finally:
            process.kill()


def firing(alertmanager):
    """The alerts by their checks. `None` if Alertmanager does not listen yet."""
    with contextlib.suppress(OSError), urllib.request.urlopen(f"{alertmanager}/api/v2/alerts") as reply:
        return {one["labels"]["check"]: one for one in json.load(reply)}


def test_alertmanager_fires_until_a_check_passes_or_is_removed(tmp_path, alertmanager):
    until(lambda: firing(alertmanager) == {})
    with alerting(tmp_path, {"url": alertmanager, "format": "alertmanager"}) as client:
        client.json("apply", "-", stdin="project: shop\nchecks: [{name: broken, fails: SELECT 1 FROM nowhere}]")
        until(lambda: len(firing(alertmanager)) == 2)
        alert, broken = (firing(alertmanager)[name] for name in ("has_sales", "broken"))
        labels = {"alertname": "LineateCheck", "severity": "warning", "project": "shop", "state": "failed"}
        assert labels.items() <= alert["labels"].items() and broken["labels"]["state"] == "unknown"
        assert alert["annotations"]["summary"] == "Check `has_sales` of project `shop` has failed"
        assert alert["annotations"]["description"] == "its query returns 1 row"
        assert not alert["annotations"].get("models")
        assert of_addresses(client) == [("passed", "the address has accepted its alerts")]
        client.json("push", "sales", stdin=SALE)
        client.run("check", "has_sales")
        until(lambda: list(firing(alertmanager)) == ["broken"])
        client.json("remove", "check:broken", "--yes")
        until(lambda: firing(alertmanager) == {})


def test_chat_gets_each_change_after_the_pause_it_asks_for_and_nothing_once_gone(tmp_path):
    with chat((429, {"Retry-After": "3"})) as (url, requests), chat((410, {})) as (gone, refused):
        with alerting(tmp_path, {"url": url, "format": "slack"}, {"url": gone, "format": "slack"}) as client:
            (asked, _, first), (again, status, text) = (requests.get(timeout=DEADLINE_S) for _ in range(2))
            assert again - asked >= 3 and (status, text) == (200, first)
            assert text.startswith("Check `has_sales` of project `shop` has failed\nits query returns 1 row\n")
            client.json("push", "sales", stdin=SALE)
            client.run("check", "has_sales")
            assert requests.get(timeout=DEADLINE_S)[2].startswith("Check `has_sales` of project `shop` passes again")
            (state, detail), accepted = of_addresses(client)
            assert (state, accepted[0], refused.qsize()) == ("failed", "passed", 1) and "410 Gone" in detail


def test_an_alert_names_the_live_models_of_a_training_set(tmp_path):
    with chat() as (url, requests), alerting(tmp_path, {"url": url, "format": "slack"}) as client:
        client.json("apply", "-", stdin="project: shop\nservices: [{name: notes, features: [sales.note]}]")
        client.json("push", "sales", stdin=SALE)
        labels = client.write("labels.csv", "id,event_timestamp\n1,2024-02-01T00:00:00Z\n")
        for name in ("checked", "apart"):
            client.json("dataset", "create", name, "--spine", labels, "--service", "notes")
            client.json("model", "register", name, "--dataset", name)
            client.json("model", "promote", f"{name}@v1", "production")
        client.json("apply", "-", stdin="project: shop\nchecks: [{name: empty, fails: SELECT 1 FROM checked__dataset}]")
        while not (text := requests.get(timeout=DEADLINE_S)[2]).startswith("Check `empty`"):
            pass
        assert text.endswith("\nModels at risk: `checked@v1`")
        (result,) = json.loads(client.run("check", "has_sales", "--format", "json").stdout)["checks"]
        assert sorted(result["models"]) == ["apart@v1", "checked@v1"]


def test_settings_without_a_needed_secret_or_with_an_unknown_format_are_refused(place):
    for more, advice in (({}, "set `secret_file`"), ({"format": "teams"}, "cloudevents, slack or alertmanager")):
        settings = place.write("server.yaml", json.dumps({"alerts": [{"url": "http://127.0.0.1/", **more}]}))
        run = place.run("serve", "--listen", "127.0.0.1:0", "--config", settings)
        assert run.code == 2 and advice in run.stderr, run


def test_reports_leave_out_the_row_that_a_cast_failed_on(place):
    place.json("apply", "-", stdin=SHOP.replace("HAVING count(*) = 0", "WHERE CAST(note AS INT) > 0"))
    place.json("push", "sales", stdin=SALE)
    assert "ann@example.com" in place.run("check", "--markdown", "report.md", "--junit", "report.xml").stdout
    for name in ("report.md", "report.xml"):
        report = (place.directory / name).read_text()
        assert "it cannot be computed" in report and "example.com" not in report
