"""Protobuf, unions of Avro, keys and OAuth, with librdkafka's mock broker."""

import base64
import datetime
import http.server
import io
import json
import queue
import threading
import uuid

import lineate
import pytest
from program import DEADLINE_S

confluent_kafka = pytest.importorskip("confluent_kafka")
fastavro = pytest.importorskip("fastavro")
pytestmark = pytest.mark.filterwarnings("ignore::lineate.DataWarning")

SECRET = "the-secret-of-the-client"
DEFINITIONS = """
project: main
entities: [{name: card, keys: [{name: id, type: int64}]}]
views:
  - name: orders
    entity: card
    event_time: at
    from: {id: __key.id, at: __timestamp}
    features: [{name: number, type: int32}, {name: kind, type: string, from: __schema}]
    source: SOURCE
services: [{name: latest, features: [orders.number]}]
"""


def record(name, **fields):
    return {"type": "record", "name": name, "fields": [{"name": field, "type": kind} for field, kind in fields.items()]}


def avro(schema, value):
    written = io.BytesIO()
    fastavro.schemaless_writer(written, schema, value)
    return written.getvalue()


class Request(http.server.BaseHTTPRequestHandler):
    """Stands in for a registry, and for a provider of tokens that refuses everyone."""

    def do_GET(self):
        found = self.server.schemas.get(self.path.removeprefix("/schemas/"))
        self.answer(200 if found else 404, found or {"error_code": 40403})

    def do_POST(self):
        self.server.logins.put((self.headers["Authorization"], self.rfile.read(int(self.headers["Content-Length"]))))
        self.answer(401, {"error": "invalid_client", "error_description": SECRET})

    def answer(self, status, document):
        self.send_response_only(status)
        self.end_headers()
        self.wfile.write(json.dumps(document).encode())


class World:
    def __init__(self, store, producer, web):
        self.store = store
        self.producer = producer
        self.web = web

    def send(self, key, value, **options):
        sent_at = datetime.datetime(2024, 1, 1, tzinfo=datetime.timezone.utc)
        self.producer.produce("orders", value, key, partition=0, timestamp=int(sent_at.timestamp()) * 1000, **options)

    def follow(self, **source):
        assert self.producer.flush(DEADLINE_S) == 0
        source = json.dumps({"connection": "events", "topic": "orders"} | source)
        self.store.apply(DEFINITIONS.replace("SOURCE", source), quiet=True)

    def rows(self):
        self.store.wait_for_source("orders", timeout=DEADLINE_S)
        found = self.store.sql("SELECT id, number, kind FROM orders ORDER BY id").to_arrow()
        return [tuple(row.values()) for row in found.to_pylist()]


@pytest.fixture
def world(tmp_path):
    producer = confluent_kafka.Producer({"test.mock.num.brokers": 1, "log_level": 0})
    [broker] = producer.list_topics("orders", timeout=DEADLINE_S).brokers.values()
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Request) as web:
        web.schemas = {}
        web.logins = queue.Queue()
        threading.Thread(target=web.serve_forever, args=(0.01,), daemon=True).start()
        url = f"http://127.0.0.1:{web.server_port}"
        events = {"projects": ["main"], "kafka": f"{broker.host}:{broker.port}", "registry": url, "allow": ["orders"]}
        oauth = {
            "security.protocol": "SASL_PLAINTEXT",
            "sasl.mechanism": "OAUTHBEARER",
            "sasl.oauthbearer.method": "oidc",
            "sasl.oauthbearer.token.endpoint.url": url,
            "sasl.oauthbearer.client.id": "lineate",
            "sasl.oauthbearer.client.secret": SECRET,
            "sasl.oauthbearer.scope": "read kafka",
        }
        connections = [events | {"name": "events"}, events | {"name": "oauth", "options": oauth}]
        with lineate.open(tmp_path / "store", connections=connections) as store:
            yield World(store, producer, web)
        web.shutdown()


def test_the_last_message_wins_if_the_records_of_a_union_alternate(world):
    union = [record("shop.Paid", number="long"), record("shop.Refunded", unused=record("Empty"), number="int")]
    guid = uuid.UUID(int=7)
    world.web.schemas[f"guids/{guid}"] = {"schema": json.dumps(union)}
    last = {}
    for number in range(200):
        kind = "Refunded" if number % 2 else "Paid"
        value = avro(union, (f"shop.{kind}", {"number": number, "unused": {}}))
        world.send(json.dumps({"id": number % 7}), value, headers={"__value_schema_id": b"\1" + guid.bytes})
        last[number % 7] = (number % 7, number, kind)
    world.follow(format="avro")
    assert world.rows() == sorted(last.values())


def test_a_retry_decodes_protobuf_and_its_keys_once_the_registry_has_their_schemas(world):
    type_pb2 = pytest.importorskip("google.protobuf.type_pb2")
    key = record("Key", id="long")
    for card, number in [(1, 0), (2, -5)]:
        value = type_pb2.EnumValue(name="x", number=number).SerializeToString()
        world.send(b"\0\0\0\0\1" + avro(key, {"id": card}), b"\0\0\0\0\2\2\2" + value)
    world.follow(format="protobuf")
    assert world.rows() == []

    text = 'syntax = "proto3"; package shop; message Other {} message Paid { string name = 1; int32 number = 2; }'
    world.web.schemas["ids/2"] = {"schemaType": "PROTOBUF", "schema": text}
    assert world.store.retry_source("orders").still_rejected == 2
    world.web.schemas["ids/1"] = {"schema": json.dumps(key)}
    assert world.store.retry_source("orders").repaired == 2
    assert world.rows() == [(1, 0, "Paid"), (2, -5, "Paid")]


def test_a_refused_client_tries_again_and_shows_no_secret(world):
    world.follow(connection="oauth")
    login = base64.b64encode(f"lineate:{SECRET}".encode()).decode()
    for _ in range(2):
        asked = world.web.logins.get(timeout=DEADLINE_S)
        assert asked == (f"Basic {login}", b"grant_type=client_credentials&scope=read+kafka")
    [status] = world.store.sources()
    assert "invalid_client" in status.error and SECRET not in status.error
