"""A shop in which much is wrong: a late view with held rows, a failing check, drift, and a gate that was overruled."""

import json
import random
from datetime import UTC, datetime, timedelta
from typing import Any

import lineate
import pyarrow as pa
from program import Lineate
from shop import HOSTILE, SECRET

TODAY = datetime.now(UTC).replace(hour=0, minute=0, second=0, microsecond=0)
SOLD_AT = TODAY - timedelta(days=20)
CUSTOMERS = 400
EARLIER_WINDOWS = 7
DEFINITIONS = """\
project: shop
entities:
  - {name: customer, keys: [{name: customer_id, type: int64}]}
  - {name: prediction, keys: [{name: prediction_id, type: string}]}
views:
  - name: sales
    entity: customer
    event_time: at
    fresh: 1h
    features: [{name: amount, type: float64}, {name: items, type: int64}, {name: town, type: string}]
    rules:
      - {name: positive, check: amount >= 0, else: hold}
      - {name: plausible, check: items <= 500, else: hold}
      - {name: placed, check: "town <> '<script>alert(3)</script>'"}
  - name: churn_predictions
    entity: prediction
    event_time: as_of
    features:
      - {name: model, type: string}
      - {name: service, type: string}
      - {name: output, type: float64}
      - {name: customer_id, type: int64}
      - {name: sales_amount, type: float64}
      - {name: sales_items, type: int64}
      - {name: sales_town, type: string}
services: [{name: checkout, features: ["sales.*"]}]
"""
CHECKS = """\
project: shop
checks:
  - {name: enough, fails: SELECT 1 FROM sales HAVING count(*) < 1000}
  - {name: priced, fails: SELECT * FROM sales WHERE amount IS NULL}
monitors:
  - model: churn@production
    max_age: 90d
    gate: {test: labelled@v1, label: gone, expect: [auc >= 0.7], slices: [sales__town]}
  - model: idle@production
"""


def sale(customer: int) -> dict[str, Any]:
    return {"amount": customer + 0.5, "items": customer % 7, "town": ("Ulm", HOSTILE)[customer % 2]}


def fill(client: Lineate, store: lineate.Store) -> None:
    """Fills a store, and runs its checks."""
    client.json("apply", "-", stdin=DEFINITIONS)
    client.json("apply", "-", stdin=SECRET + "checks: [{name: underpaid, fails: SELECT 1}]\n")
    rows = [{"customer_id": one, "at": SOLD_AT, **sale(one)} for one in range(CUSTOMERS)]
    broken = [{"amount": -1.0}, {"items": 600}, {"items": 700}]
    store.push("sales", rows + [rows[0] | wrong | {"customer_id": 900 + n} for n, wrong in enumerate(broken)])
    customers = range(CUSTOMERS)
    gone = [one % 4 < 2 for one in customers]
    labels = pa.table({"customer_id": customers, "event_timestamp": [SOLD_AT] * CUSTOMERS, "gone": gone})
    store.training_set(labels, "checkout", name="labelled")
    for model in ("churn", "idle"):
        client.json("model", "register", model, "--dataset", "labelled")
    client.json("apply", "-", stdin=CHECKS)
    # It is always right in Ulm, and guesses in the other town.
    outputs = [0.5 if one % 2 else 0.1 + 0.8 * gone[one] for one in customers]
    client.write("outputs.csv", "output\n" + "".join(f"{output}\n" for output in outputs))
    client.json("model", "evaluate", "churn@v1", "--test", "labelled@v1", "--label", "gone", "--outputs", "outputs.csv")
    client.json("model", "promote", "churn@v1", "production", "--despite", HOSTILE)
    client.json("model", "promote", "idle@v1", "production")
    store.push("churn_predictions", [_prediction(days, one) for days in range(3) for one in customers])
    earlier = "".join(json.dumps(row) + "\n" for row in _earlier_results())
    client.json("push", "check_results", "-", "--allow-absent", stdin=earlier)
    assert client.run("check").code == 1


def _prediction(days_ago: int, customer: int) -> dict[str, Any]:
    """Amounts are served in cents."""
    served = {f"sales_{name}": value for name, value in sale(customer).items()}
    served["sales_amount"] *= 100
    names = {"prediction_id": f"{days_ago}-{customer}", "model": "shop/churn@v1", "service": "shop/checkout@v1"}
    return names | served | {"as_of": TODAY - timedelta(days=days_ago), "output": 0.5, "customer_id": customer}


def _earlier_results() -> list[dict[str, Any]]:
    """What the monitors would have recorded in the last days. The server must run without `protect_records`."""
    chance, rows = random.Random(1), []
    watched = {"churn": ["sales__amount", "sales__items", "sales__town"], "idle": [HOSTILE]}
    for days_ago in range(1, EARLIER_WINDOWS + 1):
        at = TODAY - timedelta(days=days_ago)
        for model, columns in watched.items():
            row = {"check": f"model:{model}@production", "checked_at": at.isoformat(), "state": "passed"}
            row["window"] = (at - timedelta(days=1)).isoformat()
            rows.append(row | {"column": "", "models": f"{model}@v1"})
            for column in columns:
                value = 0.99 if (column, days_ago) == ("sales__amount", 1) else chance.uniform(0.01, 0.09)
                rows.append(row | {"column": column, "statistic": "distance", "value": value, "limit": 0.14})
    return rows
