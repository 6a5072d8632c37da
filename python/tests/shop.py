"""A small shop with what the console shows: loads, windows, two models and logged predictions, and a second project."""

import html
import json
import urllib.error
import urllib.request
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

import pyarrow as pa

HOSTILE = "<img src=x onerror=alert(1)>\"'</textarea></title><script>alert(2)</script>"
FORMULA = "=1+1.csv"
DEFINITIONS = """\
project: shop
entities:
  - {name: customer, keys: [{name: customer_id, type: int64}]}
  - {name: town, keys: [{name: town, type: string}]}
views:
  - name: spending
    entity: customer
    event_time: at
    created_time: known
    ttl: 30d
    owner: ada@example.com
    description: What a customer spends, each day
    tags: {team: risk}
    features:
      - {name: amount, type: float64, description: Velocity of card payments}
      - {name: town, type: string}
  - {name: orders, entity: customer, event_time: at, identity: row,
     features: [{name: price, type: float64}, {name: town, type: string}]}
  - {name: recent, entity: customer, events: orders, aggregates: [{name: spent, sum: price, over: [7d]}]}
  - {name: by_town, entity: town, events: orders, aggregates: [{name: sold, count: "*", over: [7d]}]}
  - {name: stale, entity: customer, event_time: at, ttl: 1h, features: [{name: score, type: int64}]}
  - name: odd
    entity: town
    event_time: at
    owner: HOSTILE
    description: HOSTILE
    tags: {note: HOSTILE}
    features: [{name: motto, type: string, description: HOSTILE}]
services:
  - name: checkout
    features: ["spending.*", "recent.*", stale.score, {view: by_town, keys: {town: spending.town}}]
  - {name: towns, description: HOSTILE, features: [odd.motto]}
""".replace("HOSTILE", json.dumps(HOSTILE))
SECRET = """\
project: payroll
entities: [{name: employee, keys: [{name: id, type: int64}]}]
views: [{name: salaries, entity: employee, event_time: at, description: Velocity of raises,
         features: [{name: amount, type: float64}]}]
services: [{name: pay, features: [salaries.amount]}]
"""
DAYS = 6
NOW = datetime.now(UTC).replace(microsecond=0)


def day(number):
    """The time of a daily load. The last one was two hours ago."""
    return NOW - timedelta(days=DAYS - 1 - number, hours=2)


def amount(customer, number):
    return customer * 10 + number + 0.5


def fill(server, store):
    """Fills the store of a server, and returns the id of a prediction for customer 7."""
    client = server.client
    client.json("apply", "-", stdin=DEFINITIONS)
    client.json("apply", "-", stdin=SECRET)
    for number in range(DAYS):
        at = day(number).isoformat()
        rows = [f"{one},{at},{at},{amount(one, number)},{('Ulm', 'Bonn')[one % 2]}\n" for one in range(20)]
        header = "customer_id,at,known,amount,town\n"
        # The last load has two files, and customer 7 is in the second one.
        parts = {f"day-{number}.csv": rows} if number < DAYS - 1 else {"last-a.csv": rows[:5], "last-b.csv": rows[5:]}
        for name, part in parts.items():
            client.write(name, header + "".join(part))
        client.json("ingest", "spending", *parts)
    store.push("orders", [{"customer_id": 7, "at": day(n), "price": 2.5, "town": "Bonn"} for n in range(3)])
    store.push("stale", [{"customer_id": 7, "at": day(0), "score": 3}])
    client.write(FORMULA, "town,at,motto\nUlm,2024-01-01T00:00:00Z,=2+2\n")
    client.json("ingest", "odd", FORMULA)
    store.push("odd", [{"town": HOSTILE, "at": day(0), "motto": HOSTILE}])
    for version, (auc, depth) in enumerate([(0.71, 3), (0.78, 5)], 1):
        customers = list(range(10 * version))
        labels = pa.table({"customer_id": customers, "event_timestamp": [day(4)] * len(customers)})
        labels = labels.append_column("left", pa.array([one % 3 == 0 for one in customers]))
        store.training_set(labels, "checkout", name="labelled")
        facts = ["--metric", f"auc={auc}", "--param", f"depth={depth}", "--param", f"note={HOSTILE}"]
        client.json("model", "register", "churn", "--dataset", "labelled", "--code", f"rev-{version}", *facts)
    store.promote("churn@v1", "production")
    log = store.log_predictions("churn@production")
    [prediction] = log.add(store.get("checkout", {"customer_id": 7}), 0.25)
    assert log.flush(60)
    # A correction that comes after the prediction.
    store.push("spending", [{"customer_id": 7, "at": day(5), "known": NOW, "amount": 999.0, "town": "Bonn"}])
    return prediction


@dataclass
class Answer:
    """What a server answered over HTTP."""

    status: int
    headers: object
    body: str

    @property
    def json(self):
        assert self.headers["content-type"] == "application/json", self
        return json.loads(self.body)

    @property
    def text(self):
        return html.unescape(self.body)


class _Stay(urllib.request.HTTPRedirectHandler):
    def redirect_request(self, *_):
        return None


def ask(address, path, body=None, token=None, **headers):
    """Sends a request, with POST if it has a body. Anything but bytes is sent as JSON."""
    data = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
    headers = {name.replace("_", "-"): value for name, value in headers.items()}
    headers |= {"authorization": f"Bearer {token}"} if token else {}
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), _Stay)
    try:
        answer = opener.open(urllib.request.Request(f"http://{address}{path}", data, headers), timeout=120)
    except urllib.error.HTTPError as refusal:
        answer = refusal
    with answer:
        return Answer(answer.status, answer.headers, answer.read().decode())
