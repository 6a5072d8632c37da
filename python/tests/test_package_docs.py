"""The Python guide and the definition file run as they are written. `test_cli_tour.py` runs the README."""

import ast
import asyncio
import re

import pandas as pd
import pytest
from program import ROOT, binary

import lineate

NOW = pd.Timestamp.now("UTC").floor("s")


@pytest.fixture
def names(tmp_path, monkeypatch):
    """What the guide supposes: a definition file and a model."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("LINEATE_BIN", str(binary()))
    (tmp_path / "model.joblib").write_bytes(b"model")
    (tmp_path / "features.yaml").write_text("project: main\n")
    found = {}
    yield found
    found["store"].close()


def blocks(page: str, language: str) -> list[str]:
    return re.findall(rf"^```{language}\n(.*?)^```", (ROOT / page).read_text(), flags=re.M | re.S)


def test_the_definition_file_of_the_reference_is_applied_and_used(place):
    (text,) = blocks("docs/definitions.md", "yaml")
    changes = place.json("apply", place.write("shop.yaml", text))["changes"]
    assert [change["name"] for change in changes] == ["customer", "sales@v1", "sales_model@v1", "gift_model@v1"]
    time = f"{NOW:%Y-%m-%dT%H:%M:%S}"
    place.write("sales.csv", f"Customer,date,loaded_at,Total Amount,items\n7,{time},{time},12.5,2\n")
    place.json("ingest", "sales", "sales.csv")
    (answer,) = place.json("get", "gift_model", "--entity", "customer_id=7,friend_id=7,paid=25")["entities"]
    assert answer["features"]["friend__amount"]["value"] == 12.5
    assert answer["features"]["ratio"]["value"] == 2.0


def test_the_definitions_of_windows_are_applied_and_used(opened):
    (text,) = blocks("docs/windows.md", "yaml")
    (features,) = blocks("docs/windows.md", "text")
    cards = "  - {name: cards, entity: card, event_time: at, features: [{name: limit, type: int64}, {name: home_merchant, type: int64}]}\n"
    opened.apply(text.replace("services:\n", f"{cards}services:\n") + f"  - name: home\n    {features}", quiet=True)
    paid = {"card_id": "a", "merchant_id": 7, "paid_at": NOW - pd.Timedelta("1min"), "amount": 12.5, "channel": "web"}
    opened.push("payments", [paid | {"payment_id": one} for one in ("first", "second", "second")])
    opened.push("cards", {"card_id": "b", "at": NOW, "limit": 100, "home_merchant": 7})
    (found,) = opened.get("fraud", {"card_id": "a", "merchant_id": 7})
    assert list(found.values()) == [25.0, 25.0, 2, 0, [12.5, 12.5], 1, 12.5]
    assert opened.get("home", {"card_id": "b"})[0] == {"cards__limit": 100, "home__cards_1d": 1, "home__p95_7d": 12.5}


def test_the_guide_runs_from_its_first_line_to_its_last(names, monkeypatch):
    *most, with_asyncio = blocks("docs/python.md", "python")
    for block in most:
        if "store.diff" in block:
            names["store"].register_model("churn")
        exec(block, names)
    assert names["features"][0]["sales__amount"] == 12.5
    opened, connect = names["store"], lineate.aio.connect
    monkeypatch.setattr(lineate.aio, "connect", lambda address: connect(opened.address))
    page = compile(with_asyncio, "guide", "exec", ast.PyCF_ALLOW_TOP_LEVEL_AWAIT)
    asyncio.run(eval(page, names))
    assert len(names["features"]) == 1
    names["store"].sync.close()
    names["store"] = opened
