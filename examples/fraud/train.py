"""Builds a fraud model from raw, synthetic payments, scores new ones, and finds whom a bad file has harmed."""

import argparse
import pickle
import tempfile
from datetime import UTC, datetime
from pathlib import Path

import lineate
import pandas as pd
import simulator
from sklearn.ensemble import RandomForestClassifier
from sklearn.metrics import average_precision_score

DECLINE_FROM = 0.5
"""The risk from which a payment is declined."""

card = lineate.Entity("card", {"card_id": "int64"})
merchant = lineate.Entity("merchant", {"merchant_id": "int64"})
payments = lineate.View(
    "payments",
    card,
    {"payment_id": "string", "merchant_id": "int64", "amount": "float64", "channel": "string"},
    event_time="paid_at",
    created_time="known_at",
    identity=["payment_id"],
)
by_card = lineate.Aggregates(
    "by_card",
    card,
    events=payments,
    features={
        "payments": lineate.Count(over=["1h", "1d"]),
        "spent": lineate.Sum("amount", over=["1h"], for_each={"channel": ["web", "shop"]}),
        "usual": lineate.Avg("amount", over=["30d"]),
    },
)
by_merchant = lineate.Aggregates(
    "by_merchant",
    merchant,
    events=payments,
    features={
        "cards": lineate.Distinct("card_id", over=["7d"]),
        "large": lineate.Count(over=["30d"], where="amount > 100"),
    },
)
service = lineate.Service(
    "fraud",
    [by_card, by_merchant],
    request={"amount": "float64"},
    on_demand={"ratio": "amount / by_card__usual_30d"},
)


def inputs(features: pd.DataFrame) -> pd.DataFrame:
    """What the model reads, from a training set or from a lookup."""
    return features.filter(regex="^by_|^ratio$").astype("float64")


def train(store: lineate.Store, history: pd.DataFrame) -> RandomForestClassifier:
    """Trains a model on the earlier payments, tests it on the later ones, and registers it."""
    with store.run("train") as run:
        store.ingest(payments, history.drop(columns="is_fraud"), name="simulator")
        labels = history[["card_id", "merchant_id", "paid_at", "amount", "is_fraud"]]
        rows = store.training_set(labels, service, time="paid_at").to_pandas()
        split = len(rows) * 4 // 5
        earlier, later = rows[:split], rows[split:]

        model = RandomForestClassifier(n_estimators=30, min_samples_leaf=3, random_state=0)
        model.fit(inputs(earlier), earlier["is_fraud"])
        precision = average_precision_score(later["is_fraud"], model.predict_proba(inputs(later))[:, 1])
        registered = run.model("fraud", {"model.pickle": pickle.dumps(model)}, metrics={"precision": precision})
    print(f"average precision {precision:.2f}; guessing has {later['is_fraud'].mean():.2f}")
    print(store.trace(registered))
    return model


def serve(store: lineate.Store, model: RandomForestClassifier) -> None:
    """Scores payments with a stolen card. Each is pushed, so the next lookup counts it."""
    for number in range(4):
        request = {"card_id": 0, "merchant_id": 3, "amount": 80.0}
        features = store.get(service, request)
        risk = model.predict_proba(inputs(features.to_pandas()))[0, 1]
        print(f"{features[0]['by_card__payments_1h']} payments in the last hour: risk {risk:.2f}")
        # Without `known_at`, a payment is known from when the store has it.
        store.push(payments, request | {"payment_id": f"new{number}", "paid_at": features.as_of, "channel": "web"})


def decide(store: lineate.Store, model: RandomForestClassifier, cards: range) -> None:
    """Scores a payment of each card, and logs the predictions."""
    features = store.get(service, [{"card_id": number, "merchant_id": 50, "amount": 40.0} for number in cards])
    log = store.log_predictions("fraud")
    log.add(features, model.predict_proba(inputs(features.to_pandas()))[:, 1], ids=[f"order{one}" for one in cards])
    log.close()


def load_bad_file(store: lineate.Store, model: RandomForestClassifier) -> lineate.Load:
    """Loads a file with wrong times, makes decisions, and only then replaces the file. Returns the bad load."""
    cards, now = range(1, 51), datetime.now(UTC)
    with tempfile.TemporaryDirectory() as directory:
        faulty, repaired = Path(directory, "report.parquet"), Path(directory, "repaired.parquet")
        pd.DataFrame(simulator.late_report(cards, now, is_faulty=True)).to_parquet(faulty)
        pd.DataFrame(simulator.late_report(cards, now, is_faulty=False)).to_parquet(repaired)
        bad = store.ingest(payments, faulty)
        decide(store, model, cards)
        store.ingest(payments, repaired, replace=bad, reason="wrong times", yes=True)
    return bad


def recall(store: lineate.Store, model: RandomForestClassifier, bad: lineate.Load) -> None:
    """Prints the decisions that would have been different with the repaired file."""
    found = store.changed_predictions(bad)
    print(
        f"{len(found.predictions)} of {found.searched} predictions got wrong values, {len(found.undecided)} undecided"
    )
    for reason in found.incomplete:
        print(f"incomplete: {reason}")

    scores = found.predictions.select(["prediction_id", "card_id", "output"]).to_pandas()
    scores["corrected"] = model.predict_proba(inputs(found.corrected.to_pandas()))[:, 1]
    different = scores[(scores["output"] >= DECLINE_FROM) != (scores["corrected"] >= DECLINE_FROM)]
    print(f"{len(different)} decisions would have been different")
    for order, card_id, risk, corrected in different.sort_values("card_id").itertuples(index=False):
        decision = "declined" if risk >= DECLINE_FROM else "approved"
        print(f"{order}: card {card_id} was {decision} at risk {risk:.2f}, which should have been {corrected:.2f}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--store", default="store", help="the directory of the store")
    parser.add_argument("--cards", type=int, default=2_000, help="how many cards to simulate")
    options = parser.parse_args()
    history = pd.DataFrame(simulator.payments(options.cards, end=datetime.now(UTC)))
    with lineate.open(options.store) as store:
        store.apply(payments, by_card, by_merchant, service)
        model = train(store, history)
        serve(store, model)
        recall(store, model, load_bad_file(store, model))


if __name__ == "__main__":
    main()
