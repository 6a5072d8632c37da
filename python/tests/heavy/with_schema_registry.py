"""Keys and values in Avro and Protobuf, whose schemas are in a real registry: Apicurio, through Confluent's API."""

import json
from collections.abc import Iterator
from decimal import Decimal
from pathlib import Path
from typing import Any

import lineate
import pytest
from confluent_kafka import Producer
from confluent_kafka.schema_registry import Schema, SchemaReference, SchemaRegistryClient, topic_subject_name_strategy
from confluent_kafka.schema_registry.avro import AvroSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from feed_servers import Apicurio
from followed import Followed, store_with
from program import DEADLINE_S
from protobuf_messages import message_classes, register_files, wire_header
from source_servers import Kafka
from test_source_kafka import CHANNEL, DAY, FIELDS

pytestmark = pytest.mark.filterwarnings("ignore::lineate.DataWarning")

PROTO_FILES = {
    "currency.proto": 'syntax = "proto3"; package shop; enum Currency { EUR = 0; USD = 1; }',
    "money.proto": """
        syntax = "proto3";
        package shop;
        import "currency.proto";
        message Money { sint64 cents = 1; Currency currency = 2; }
    """,
    "orders.proto": """
        syntax = "proto3";
        package shop;
        import "google/protobuf/timestamp.proto";
        import "money.proto";
        message Customer { int64 id = 1; }
        message Order {
          message Viewed { string page = 1; }
          message Paid { google.protobuf.Timestamp at = 1; Money price = 2; optional int32 points = 3; }
        }
    """,
}
ORDERS = """
project: shop
entities: [{name: customer, keys: [{name: id, type: int64}]}]
views:
  - name: orders
    entity: customer
    event_time: at
    from: {id: __key.id}
    features:
      - {name: cents, type: int64, from: price.cents}
      - {name: currency, type: string, from: price.currency}
      - {name: points, type: int32}
    source: SOURCE
"""


@pytest.fixture(scope="module")
def broker() -> Iterator[Kafka]:
    with Kafka() as server:
        yield server


@pytest.fixture(scope="module")
def registry() -> Iterator[Apicurio]:
    with Apicurio() as server:
        yield server


@pytest.fixture
def store(broker: Kafka, registry: Apicurio, tmp_path: Path) -> Iterator[lineate.Store]:
    connection = {"name": "events", "kafka": broker.brokers, "registry": registry.url, "allow": ["topic_*"]}
    with store_with(tmp_path / "store", connection) as opened:
        yield opened


def source_with(broker: Kafka, messages: list[tuple[bytes | None, bytes | None]], **settings: Any) -> dict[str, Any]:
    """The source for a new topic with these keys and values."""
    topic = broker.topic()
    producer = Producer(broker.settings(**{"enable.idempotence": True}))
    for key, value in messages:
        producer.produce(topic, value, key)
    assert producer.flush(DEADLINE_S) == 0
    return {"connection": "events", "topic": topic, "every": None, **settings}


def avro(registry: Apicurio, name: str, fields: list[dict], row: dict, *references: SchemaReference) -> bytes:
    """Confluent's serializer registers a record, and writes a row of it."""
    schema = Schema(json.dumps({"type": "record", "name": name, "fields": fields}), "AVRO", list(references))
    with SchemaRegistryClient({"url": registry.url}) as client:
        serialize = AvroSerializer(client, schema, conf={"subject.name.strategy": topic_subject_name_strategy})
        return serialize(row, SerializationContext(name, MessageField.VALUE))


def test_avro_gains_a_reference_and_an_unknown_schema_is_rejected(
    broker: Kafka, registry: Apicurio, store: lineate.Store
) -> None:
    with SchemaRegistryClient({"url": registry.url}) as client:
        client.register_schema("channel", Schema(json.dumps(CHANNEL), "AVRO"))
    paid = {"id": 1, "paid_at": DAY, "amount": Decimal("-1.50")}
    older = avro(registry, "Payment", FIELDS, paid)
    fields = [*FIELDS, {"name": "channel", "type": "bank.Channel", "default": "web"}]
    reference = SchemaReference("bank.Channel", "channel", 1)
    newer = avro(registry, "Payment", fields, paid | {"id": 2, "channel": "shop"}, reference)
    unknown = b"\0\0\1\0\0" + older[5:]
    source = source_with(broker, [(None, older), (None, unknown), (None, newer)], format="avro")
    view = Followed(store, "payments", source, {"amount": "decimal(9,2)", "channel": "string"}, event_time="paid_at")
    assert view.history(*paid, "channel") == [(1, DAY, paid["amount"], None), (2, DAY, paid["amount"], "shop")]
    [rejected] = view.rejected()
    assert "the registry does not know it" in rejected["error"]


def test_a_tombstone_deletes_the_key_that_it_has_in_avro(
    broker: Kafka, registry: Apicurio, store: lineate.Store
) -> None:
    first, second = (avro(registry, "Key", [{"name": "id", "type": "long"}], {"id": key}) for key in (1, 2))
    profile = avro(registry, "Profile", [{"name": "plan", "type": "string"}], {"plan": "gold"})
    source = source_with(broker, [(first, profile), (second, profile), (first, None)], format="avro", changes="upsert")
    view = Followed(store, "profiles", source, {"plan": "string"}, **{"from": {"id": "__key.id", "at": "__timestamp"}})
    assert view.values("plan", [1, 2]) == [None, "gold"]
    assert view.rejected() == []


def test_protobuf_follows_references_and_message_indexes(
    broker: Kafka, registry: Apicurio, store: lineate.Store
) -> None:
    schema_id = register_files(registry.url, PROTO_FILES)["orders.proto"]
    classes = message_classes(PROTO_FILES)
    order = classes["shop.Order"]
    paid = wire_header(schema_id, 1, 1)
    values = [
        paid + order.Paid(at=DAY, price={"cents": -(2**60) - 1, "currency": "USD"}, points=0).SerializeToString(),
        wire_header(schema_id, 1, 0) + order.Viewed(page="home").SerializeToString(),
        paid + order.Paid(at=DAY, price={}).SerializeToString(),
        paid + order.Paid(at=DAY).SerializeToString(),
    ]
    keys = [wire_header(schema_id) + classes["shop.Customer"](id=key).SerializeToString() for key in range(len(values))]
    source = source_with(broker, list(zip(keys, values, strict=True)), format="protobuf", where={"__schema": "Paid"})
    store.apply(ORDERS.replace("SOURCE", json.dumps(source)), quiet=True)
    assert store.wait_for_source("orders", timeout=DEADLINE_S).rejected == 0
    rows = store.sql('SELECT id, "at", cents, currency, points FROM orders__history ORDER BY id').to_arrow()
    assert [tuple(row.values()) for row in rows.to_pylist()] == [
        (0, DAY, -(2**60) - 1, "USD", 0),
        (2, DAY, 0, "EUR", None),
        (3, DAY, None, None, None),
    ]
