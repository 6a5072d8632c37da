"""An erasure reaches the rejected messages of a source, and the lineage leads from training sets to what it read."""

import datetime
import json
import shutil

import lineate
import pyarrow as pa
import pytest
from deltalake import write_deltalake
from program import Lineate, module_of, serving

pytestmark = pytest.mark.filterwarnings("ignore::lineate.DataWarning")

TIME = datetime.datetime(2024, 1, 1, tzinfo=datetime.UTC)
ERASED = "a placeholder, which replaces the message once that is erased"
WAIT_S = 120


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    directory = tmp_path_factory.mktemp("sources")
    (directory / "lake").mkdir()
    lake = {"name": "lake", "projects": ["bank"], "url": (directory / "lake").as_uri()}
    (directory / "server.yaml").write_text(json.dumps({"connections": [lake]}))
    with serving(directory, LINEATE_CONFIG="server.yaml") as started:
        yield started


@pytest.fixture(scope="module")
def store(server):
    with lineate.connect(server.address) as connected:
        yield connected


def append(server, table, *rows):
    """Each row has a card, a shop and an amount."""
    rows = [{"card": card, "time": TIME, "shop": shop, "amount": amount} for card, shop, amount in rows]
    write_deltalake(server.directory / "lake" / table, pa.Table.from_pylist(rows), mode="append")


def view(name, limit=1000, **more):
    """It follows the table of its name, and rejects amounts from `limit` on."""
    return {
        "name": name,
        "entity": "card",
        "event_time": "time",
        "features": [{"name": "shop", "type": "string"}, {"name": "amount", "type": "int64"}],
        "rules": [{"name": "possible", "check": f"amount < {limit}", "else": "reject"}],
        "source": {"connection": "lake", "delta": name, "every": "1s"},
    } | more


def define(server, store, *views, services=()):
    keys = {"card": "int64", "shop": "string"}
    entities = [{"name": name, "keys": [{"name": name, "type": kind}]} for name, kind in keys.items()]
    document = {"project": "bank", "entities": entities, "views": views, "services": services}
    store.apply(server.client.write("bank.yaml", json.dumps(document)), yes=True, quiet=True)


def test_rejected_messages_lose_their_payload_and_keep_their_place(server, store):
    shops = {7001: "heliotrope", 7002: 'the "marigold"', 7003: "umbrella", 7004: "juniper"}
    append(server, "pay", *((card, shop, 5000) for card, shop in shops.items()), (7005, "quince", 5))
    count = {"name": "count", "count": "*", "over": ["2d"]}
    by_shop = {"name": "by_shop", "entity": "shop", "events": "pay", "aggregates": [count]}
    define(server, store, view("pay", identity="row"), by_shop)
    store.wait_for_source("pay", timeout=WAIT_S)
    server.client.json("backup", "backups")

    def erase(entity):
        words = ["erase", "--entity", entity, "--order", "case 7"]
        planned, erased = server.client.json(*words, "--plan"), server.client.json(*words, "--yes")
        assert planned["views"] == erased["views"] == [{"name": "bank/pay_rejected@v1", "rows": 1}]
        for left in (" ".join(planned["left"]), " ".join(erased["left"])):
            assert "the source of view bank/pay (Delta table pay of lake)" in left and "rejected files" not in left

    erase("card=7001")
    erase('shop=the "marigold"')
    # This message is older than the erasure, and arrives after it.
    store.pause_source("pay")
    append(server, "pay", (7006, "of card 7003", 5000))
    erase("card=7003")
    store.resume_source("pay")
    assert store.wait_for_source("pay", timeout=WAIT_S).rejected == 5

    errors = store.sql("SELECT error FROM pay_rejected").to_arrow()["error"].to_pylist()
    assert (len(errors), errors.count(ERASED)) == (5, 4)
    statement = "SELECT payload FROM pay_rejected__history WHERE payload IS NOT NULL"
    payloads = store.sql(statement).to_arrow()["payload"].to_pylist()
    assert [json.loads(payload)["card"] for payload in payloads] == [7004]

    # A restore knows only the tags of the keys.
    restored = Lineate(server.directory, ("--data-dir", "restored"))
    restored.json("restore", "backups", "--erasures-from", server.address)
    left = restored.run("sql", statement, "--format", "json").stdout
    assert [shop for shop in ("heliotrope", "marigold", "umbrella", "juniper") if shop in left] == ["juniper"]


def test_the_lineage_has_retried_messages_and_accepted_gaps(server, store):
    append(server, "limits", (8001, "fennel", 5000))
    services = [{"name": "cards", "features": ["limits.*"]}]
    define(server, store, view("limits"), services=services)
    store.wait_for_source("limits", timeout=WAIT_S)
    labels = pa.table({"card": [8001], "time": [TIME]})
    before = store.training_set(labels, "cards", time="time", name="before")
    define(server, store, view("limits", 9000), services=services)
    assert store.retry_source("limits").repaired == 1
    after = store.training_set(labels, "cards", time="time", name="after")

    (source,) = (node.id for node in store.trace(after.node).nodes if "retried messages of" in (node.note or ""))
    assert after.node in [node.title for node in store.trace(source, down=True).nodes]
    assert [one["dataset"] for one in server.client.json("recall", source)["datasets"]] == [before.node]
    assert not server.client.json("recall", "view:limits_rejected")["all_clear"]
    (seal,) = (node.id for node in store.trace(after.node).nodes if node.kind == "seal")
    server.client.json("erase", seal, "--what", "path", "--yes")
    assert [node.note for node in store.trace(after.node).nodes if node.id == source] == ["(erased)"]

    # The gap is recorded about a later version than the training set has read.
    store.pause_source("limits")
    define(server, store, view("limits", 9000, ttl="3d"), services=services)
    shutil.rmtree(server.directory / "lake" / "limits")
    append(server, "limits", (8002, "fennel", 5))
    store.resume_source("limits")
    with pytest.raises(lineate.LineateError, match="stopped"):
        store.wait_for_source("limits", timeout=WAIT_S)
    assert store.resume_source("limits", accept_gap=True)
    store.wait_for_source("limits", timeout=WAIT_S)

    certified = server.client.json("dataset", "certify", after.name, "--output", "proof")
    assert [gap["view"] for gap in certified["accepted_gaps"]] == ["bank/limits"]
    proof = server.directory / "proof"
    said = module_of(proof / "verify.py").check((proof / "evidence.cbor").read_bytes())
    assert "limits may lack or repeat rows, because a gap in its source was accepted" in said
