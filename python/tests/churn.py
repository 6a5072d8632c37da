"""A store for the tests of monitors, gates and documents: customers, a model of who leaves, and its predictions.

Days are counted from today. The model is trained on the days -30 to -11, and serves from -8 on. On the days -5 and -4,
its amounts are a thousand times too large.
"""

import datetime

import lineate
import numpy as np
import pandas as pd

CUSTOMERS = 200
TRAINED, SERVED, FAULTY = range(-30, -10), range(-8, 1), (-5, -4)
TODAY = datetime.datetime.now(datetime.UTC).replace(hour=0, minute=0, second=0, microsecond=0)
ODD_REGION = "<b>north</b> | *x*"

GATE = """
    gate:
      test: holdout@v1
      label: churned
      expect: [accuracy >= 0.8, brier <= current.brier + 0.05]
      slices: [region]
"""


def day(number: float) -> datetime.datetime:
    return TODAY + datetime.timedelta(days=number)


def usage(days, random) -> pd.DataFrame:
    """A row for each customer and day."""
    rows = pd.DataFrame([(one, day(number)) for number in days for one in range(CUSTOMERS)])
    rows.columns = ["customer_id", "event_timestamp"]
    rows["amount"] = random.normal(50, 10, len(rows)).round(2)
    rows["region"] = random.choice([ODD_REGION, "south", "west"], len(rows))
    rows["plan"] = random.choice(["basic", "plus"], len(rows))
    return rows


def scores(amounts) -> np.ndarray:
    """The model. Customers leave if their amount is below 45."""
    return np.where(np.asarray(amounts) < 45, 0.9, 0.1)


def prepare(store: lineate.Store) -> None:
    """Loads the rows, and makes the training sets `seen` and `holdout`."""
    customer = lineate.Entity("customer", {"customer_id": "int64"})
    features = {"amount": "float64", "region": "string", "plan": "string"}
    view = lineate.View("usage", customer, features, created_time="known_at")
    store.apply(view, lineate.Service("churn", [view]), quiet=True)
    random = np.random.default_rng(32)
    rows = usage(range(TRAINED[0], 1), random)
    rows["churned"] = (rows["amount"] < 45) ^ (random.random(len(rows)) < 0.05)
    rows.loc[rows["event_timestamp"].isin([day(number) for number in FAULTY]), "amount"] *= 1000
    store.ingest("usage", rows.drop(columns="churned").assign(known_at=rows["event_timestamp"]))
    labels = rows[["customer_id", "event_timestamp", "churned"]]
    times = labels["event_timestamp"]
    store.training_set(labels[times <= day(TRAINED[-1])], "churn", name="seen", mode="event")
    store.training_set(labels[times.between(day(-10), day(-6))], "churn", name="holdout", mode="event")


def serve(store: lineate.Store, model: str) -> pd.DataFrame:
    """Logs a prediction for each customer and day, and returns their ids, days and outputs."""
    log, served = store.log_predictions(model), []
    for number in SERVED:
        features = store.get("churn", {"customer_id": list(range(CUSTOMERS))}, at=day(number), mode="event")
        outputs = scores(features.to_arrow()["usage__amount"])
        served.append(pd.DataFrame({"prediction_id": log.add(features, outputs), "day": number, "output": outputs}))
    assert log.flush(30) and log.left_out == 0
    log.close()
    return pd.concat(served, ignore_index=True)


def load_outcomes(store: lineate.Store, served: pd.DataFrame, wrong_day: int | None = None) -> None:
    """Labels that agree with the predictions, except on one day."""
    entity = lineate.Entity("outcome", {"prediction_id": "string"})
    store.apply(lineate.View("outcomes", entity, {"churned": "bool"}), quiet=True)
    churned = (served["output"] > 0.5) ^ (served["day"] == wrong_day)
    store.ingest("outcomes", served[["prediction_id"]].assign(churned=churned, event_timestamp=TODAY))


def monitor(store: lineate.Store, model: str, settings: str = "") -> None:
    store.apply(f"project: main\nmonitors:\n  - model: {model}\n{settings}", quiet=True)
