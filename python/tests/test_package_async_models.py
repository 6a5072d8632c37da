"""A model of `lineate.aio` is taken wherever a model is."""

import asyncio
from datetime import UTC, datetime

import lineate


def test_an_awaited_model_is_looked_up_and_promoted(opened):
    view = lineate.View("usage", lineate.Entity("customer", {"id": "int64"}), {"amount": "float64"})
    opened.apply(view, lineate.Service("churn", [view]), quiet=True)
    time = datetime(2024, 1, 1, tzinfo=UTC)
    opened.push(view, {"id": 7, "event_timestamp": time, "amount": 1.5})
    seen = opened.training_set([{"id": 7, "event_timestamp": time.replace(day=2)}], "churn", mode="event")
    opened.register_model("churn", datasets=[seen])

    async def use():
        store = lineate.aio.AsyncStore(opened)
        model = await store.model("churn")
        await store.promote(model, "champion")
        batch = await store.get_batch(service=model)
        return (await store.get(model, {"id": 7})).to_dict(), (await batch.to_arrow())["usage__amount"].to_pylist()

    assert asyncio.run(use()) == ({"usage__amount": [1.5]}, [1.5])
    assert opened.model("churn@champion").name == "main/churn@v1"
