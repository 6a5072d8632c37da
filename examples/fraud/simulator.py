"""Synthetic card payments. Some cards are stolen, and then used several times within minutes."""

import random
from datetime import datetime, timedelta
from typing import Any

DAYS, MERCHANTS = 60, 200
CARELESS_MERCHANTS = 10
"""Thieves prefer the merchants with the lowest numbers."""


def payments(cards: int, end: datetime, seed: int = 7) -> list[dict[str, Any]]:
    """The payments of the days before a time, in the order of their times. `is_fraud` is what a model is to learn."""
    chance = random.Random(seed)
    found: list[dict[str, Any]] = []

    def pay(card: int, at: datetime, merchant: int, amount: float, *, is_fraud: bool) -> None:
        # Some terminals report their payments hours later.
        delay = timedelta(hours=chance.uniform(1, 12)) if chance.random() < 0.03 else timedelta(seconds=1)
        found.append(
            {
                "payment_id": f"p{len(found)}",
                "card_id": card,
                "merchant_id": merchant,
                "paid_at": at,
                "known_at": min(at + delay, end),
                "amount": round(amount, 2),
                "channel": "web" if chance.random() < (0.8 if is_fraud else 0.3) else "shop",
                "is_fraud": is_fraud,
            }
        )

    for card in range(cards):
        usual = chance.lognormvariate(3, 0.7)
        for _ in range(chance.randint(10, 80)):
            at = end - timedelta(days=chance.uniform(0.1, DAYS))
            pay(card, at, chance.randrange(MERCHANTS), usual * chance.lognormvariate(0, 0.6), is_fraud=False)
        if chance.random() < 0.2:
            at = end - timedelta(days=chance.uniform(0.1, DAYS))
            for _ in range(chance.randint(2, 8)):
                at += timedelta(minutes=chance.uniform(1, 15))
                merchant = chance.randrange(CARELESS_MERCHANTS if chance.random() < 0.5 else MERCHANTS)
                pay(card, at, merchant, chance.lognormvariate(3.8, 0.8), is_fraud=True)
    return sorted(found, key=lambda payment: payment["paid_at"])


def late_report(cards: range, now: datetime, *, is_faulty: bool) -> list[dict[str, Any]]:
    """Three honest payments of each card, from earlier days. A fault dates those of every fifth card minutes ago."""
    return [
        {
            "payment_id": f"late{card}-{age}",
            "card_id": card,
            "merchant_id": MERCHANTS - 1,
            "paid_at": now - (timedelta(minutes=age) if is_faulty and card % 5 == 0 else timedelta(days=age)),
            "known_at": now,
            "amount": 30.0,
            "channel": "web",
        }
        for card in cards
        for age in (2, 3, 4)
    ]
