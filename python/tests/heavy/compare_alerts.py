"""The packages `cloudevents` and `standardwebhooks` accept the alerts of a server."""

import base64
import contextlib
import json
import queue
import secrets
import threading
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from http.server import BaseHTTPRequestHandler, HTTPServer

import pyarrow as pa
import pytest
from program import DEADLINE_S
from watched import START, TIME, watching

CHECK = "project: main\nchecks: [{name: no_debts, fails: SELECT 1 FROM accounts WHERE balance < 0}]\n"


def new_secret() -> str:
    return "whsec_" + base64.b64encode(secrets.token_bytes(32)).decode()


@contextlib.contextmanager
def receiving() -> Iterator[tuple[str, queue.Queue]]:
    """An address on the loopback device that fails its first request, and the requests."""
    from cloudevents.core.bindings.http import HTTPMessage

    requests: queue.Queue[HTTPMessage] = queue.Queue()
    statuses = iter([503])

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            requests.put(HTTPMessage(dict(self.headers), self.rfile.read(int(self.headers["content-length"]))))
            self.send_response(next(statuses, 204))
            self.end_headers()

        def log_message(self, *_: object) -> None:
            """Keeps the output of the tests clean."""

    with HTTPServer(("127.0.0.1", 0), Handler) as receiver:
        threading.Thread(target=receiver.serve_forever, daemon=True).start()
        try:
            yield f"http://127.0.0.1:{receiver.server_port}/alerts", requests
        finally:
            receiver.shutdown()


def accepted(request, secret: str):
    """The event of a request whose signature holds, and holds for no other secret or body."""
    from cloudevents.core.bindings.http import from_http_event
    from standardwebhooks import Webhook, WebhookVerificationError

    document = Webhook(secret).verify(request.body, request.headers)
    for other_secret, body in [(new_secret(), request.body), (secret, request.body + b" ")]:
        with pytest.raises(WebhookVerificationError):
            Webhook(other_secret).verify(body, request.headers)
    event = from_http_event(request)
    # The package makes up an id and a time if an event has none.
    assert event.get_id() == document["id"] == request.headers["webhook-id"]
    assert event.get_time() == datetime.fromisoformat(document["time"])
    assert abs(datetime.now(UTC) - event.get_time()) < timedelta(seconds=2 * DEADLINE_S)
    assert (event.get_specversion(), event.get_datacontenttype()) == ("1.0", "application/json")
    assert event.get_type() == f"dev.lineate.check.{event.get_data()['state']}"
    return event


def test_each_state_is_a_signed_cloud_event_and_a_retry_keeps_its_id(tmp_path):
    secret, settings = new_secret(), tmp_path / "server.yaml"
    (tmp_path / "hook.secret").write_text(secret + "\n")
    with receiving() as (url, requests):
        settings.write_text(json.dumps({"alerts": [{"url": url, "secret_file": "hook.secret"}]}))
        with watching(tmp_path, LINEATE_CONFIG=str(settings)) as server:

            def next_event():
                return accepted(requests.get(timeout=DEADLINE_S), secret)

            server.store.training_set(server.add_view("accounts", pa.table({"balance": [-5.0]})), "accounts")
            server.store.promote(server.store.register_model("credit", datasets=["accounts"]), "production")
            server.store.apply(CHECK, quiet=True)
            failed, again = next_event(), next_event()
            server.store.ingest("accounts", {"id": 0, TIME: START + timedelta(days=1), "balance": 5.0})
            assert server.client.run("check").code == 0
            passed = next_event()
            # The model has no log.
            server.store.apply("project: main\nmonitors: [{model: credit@production}]\n", quiet=True)
            unknown = next_event()
    assert (again.get_attributes(), again.get_data()) == (failed.get_attributes(), failed.get_data())
    events = [failed, passed, unknown]
    assert [(event.get_subject(), event.get_data()["state"]) for event in events] == [
        ("no_debts", "failed"),
        ("no_debts", "passed"),
        ("model:credit@production", "unknown"),
    ]
    assert failed.get_data()["models"] == unknown.get_data()["models"] == ["credit@v1"]
    assert len({event.get_id() for event in events}) == 3
    assert len({event.get_source() for event in events}) == 1
