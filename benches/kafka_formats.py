"""The payments of `kafka_source.py` as messages of Debezium and of Protobuf, and how Python decodes them quickly."""

from __future__ import annotations

import contextlib
import datetime
import json
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

import psycopg
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.json as arrow_json
from confluent_kafka import Consumer, TopicPartition

# The helpers of the tests are not on the path of mypy.
from feed_servers import Debezium, LogicalPostgresql  # type: ignore[import-not-found]
from program import DEADLINE_S  # type: ignore[import-not-found]
from protobuf_messages import message_classes, register_files, wire_header  # type: ignore[import-not-found]
from source_servers import Kafka  # type: ignore[import-not-found]

FEATURES = {"serial": "int64", "amount": "float64", "merchant": "string", "country": "string", "is_online": "bool"}
SCHEMA = pa.schema({"id": "int64", "paid_at": pa.timestamp("us", "UTC"), **FEATURES})
TABLE = """
CREATE TABLE payments (
  id int8 PRIMARY KEY, paid_at timestamptz, serial int8, amount float8, merchant text, country text, is_online bool
);
INSERT INTO payments VALUES (0)
"""
PROTO = """
syntax = "proto3";
package bank;
import "google/protobuf/timestamp.proto";
message Payment {
  int64 id = 1;
  google.protobuf.Timestamp paid_at = 2;
  int64 serial = 3;
  double amount = 4;
  string merchant = 5;
  string country = 6;
  bool is_online = 7;
}
"""


@dataclass(frozen=True)
class MessageFormat:
    """`encode` makes a key and a value of a card and its payment in flat JSON. `decode` makes rows of many values."""

    name: str
    source: dict[str, str]
    encode: Callable[[int, bytes], tuple[bytes | None, bytes]]
    decode: Callable[[list[bytes]], pa.Table]


def parse_json(values: list[bytes], schema: pa.Schema = SCHEMA) -> pa.Table:
    """PyArrow parses all at once, and skips the fields that the schema lacks."""
    options = arrow_json.ParseOptions(explicit_schema=schema, unexpected_field_behavior="ignore")
    whole = arrow_json.ReadOptions(block_size=64 << 20, use_threads=False)
    return arrow_json.read_json(pa.BufferReader(b"\n".join(values)), whole, options)


FLAT_JSON = MessageFormat("flat JSON", {}, lambda _, payment: (None, payment), parse_json)


def captured_update(broker: Kafka) -> tuple[bytes, bytes]:
    """The key and the value that real Debezium sends for an update of a payment, with their schemas."""
    with LogicalPostgresql() as postgresql, Debezium(broker) as worker:
        uri = postgresql.database()
        with psycopg.connect(uri, autocommit=True) as session:
            session.execute(TABLE)
            with worker.capturing(uri, "payments") as topic:
                session.execute("UPDATE payments SET amount = 1")
                worker.flush(uri)
    with contextlib.closing(
        Consumer(broker.settings(**{"group.id": "bench", "enable.auto.commit": False}))
    ) as consumer:
        consumer.assign([TopicPartition(topic, number, 0) for number in range(len(broker.ends(topic)))])
        _snapshot, update = consumer.consume(2, DEADLINE_S)
        return update.key() or b"", update.value() or b""


def debezium(update: tuple[bytes, bytes], has_schema: bool) -> MessageFormat:
    """Each message is this update, with another row."""

    def template(message: bytes, field: str) -> bytes:
        wrapper = json.loads(message)
        wrapper["payload"][field] = "%b"
        text = json.dumps(wrapper if has_schema else wrapper["payload"], separators=(",", ":"))
        return text.replace('"%b"', "%b").encode()

    key = template(update[0], "id")
    value = template(update[1], "after")
    change = pa.schema({"op": pa.string(), "after": pa.struct(SCHEMA)})

    def decode(values: list[bytes]) -> pa.Table:
        if has_schema:
            changes = pa.Table.from_struct_array(
                parse_json(values, pa.schema({"payload": pa.struct(change)}))["payload"]
            )
        else:
            changes = parse_json(values, change)
        if not pc.all(pc.is_in(changes["op"], pa.array(["r", "c", "u"]))).as_py():
            raise SystemExit("this consumer deletes no rows")
        return pa.Table.from_struct_array(changes["after"])

    name = "Debezium with schemas" if has_schema else "Debezium without schemas"
    return MessageFormat(
        name, {"changes": "debezium"}, lambda card, row: (key % str(card).encode(), value % row), decode
    )


def protobuf(registry: str) -> MessageFormat:
    """The consumer has the compiled class, so it asks no registry. It makes neither dictionaries nor `datetime`s."""
    files = {"payment.proto": PROTO}
    header = wire_header(register_files(registry, files)["payment.proto"])
    payment_class = message_classes(files)["bank.Payment"]

    def encode(_card: int, payment: bytes) -> tuple[None, bytes]:
        fields: dict[str, Any] = json.loads(payment)
        fields["paid_at"] = datetime.datetime.fromisoformat(fields["paid_at"])
        return None, header + payment_class(**fields).SerializeToString()

    def decode(values: list[bytes]) -> pa.Table:
        parse = payment_class.FromString
        rows = []
        for value in values:
            paid = parse(value.removeprefix(header))
            at = paid.paid_at
            micros = at.seconds * 1_000_000 + at.nanos // 1_000
            rows.append((paid.id, micros, paid.serial, paid.amount, paid.merchant, paid.country, paid.is_online))
        return pa.Table.from_struct_array(pa.array(rows, pa.struct(SCHEMA)))

    return MessageFormat("Protobuf", {"format": "protobuf"}, encode, decode)
