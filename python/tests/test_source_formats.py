"""Protobuf, unions of Avro, keys and OAuth, with librdkafka's mock broker."""

import base64
import datetime
import http.server
import io
import json
import queue
import subprocess
import threading
import uuid

import confluent_kafka
import fastavro
import lineate
import pytest
from google.protobuf import type_pb2
from program import DEADLINE_S, binary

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
        sent_at = datetime.datetime(2024, 1, 1, tzinfo=datetime.UTC)
        self.producer.produce("orders", value, key, partition=0, timestamp=int(sent_at.timestamp()) * 1000, **options)

    def follow(self, definitions=DEFINITIONS, **source):
        assert self.producer.flush(DEADLINE_S) == 0
        source = json.dumps({"connection": "events", "topic": "orders"} | source)
        self.store.apply(definitions.replace("SOURCE", source), quiet=True, yes=True)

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


def test_a_small_binary_number_is_no_key_of_a_registry(world):
    world.send((7).to_bytes(8, "big"), '{"id": 1, "number": 2}')
    world.follow(DEFINITIONS.replace("id: __key.id, ", "").replace("__schema", "__key"))
    assert world.rows() == [(1, 2, "\0\0\0\0\0\0\0\7")]


def test_an_id_keeps_the_quotes_that_stored_events_have(world):
    world.send('"o1"', '{"id": 1, "number": 2}')
    events = DEFINITIONS.replace("event_time: at", "event_time: at\n    identity: [kind]")
    world.follow(events.replace("id: __key.id, ", "").replace("__schema", "__key"))
    assert world.rows() == [(1, 2, '"o1"')]


def test_a_flat_message_has_a_feature_with_a_path_under_its_own_name(world):
    world.send(None, '{"id": 1, "number": 2, "kind": "paid"}')
    world.follow(DEFINITIONS.replace("__key.id", "card.id").replace("__schema", "order.kind"))
    assert world.rows() == [(1, 2, "paid")]


def test_a_retry_decodes_a_key_that_no_column_needed_when_it_was_rejected(world):
    schema = record("Paid", id="long", number="int")
    value = b"\0\0\0\0\2" + avro(schema, {"id": 1, "number": 2})
    world.send(avro("string", "u1"), value, headers={"__key_schema_id": b"\0\0\0\0\1"})
    without_key = DEFINITIONS.replace("id: __key.id, ", "")
    world.follow(without_key, format="avro")
    assert world.rows() == []

    world.follow(without_key.replace("__schema", "__key"), format="avro")
    world.web.schemas["ids/2"] = {"schema": json.dumps(schema)}
    assert world.store.retry_source("orders").still_rejected == 1
    world.web.schemas["ids/1"] = {"schema": '"string"'}
    assert world.store.retry_source("orders").repaired == 1
    assert world.rows() == [(1, 2, "u1")]


@pytest.mark.long
def test_an_erasure_finds_a_person_in_decoded_keys_and_spares_the_others(world):
    key = record("Key", id="long")
    world.web.schemas["ids/1"] = {"schema": json.dumps(key)}

    def send_for_both():
        for card in (70707, 80808):
            for number in (1, "many"):
                world.send(b"\0\0\0\0\1" + avro(key, {"id": card}), json.dumps({"number": number}))
        assert world.producer.flush(DEADLINE_S) == 0

    send_for_both()
    world.follow()
    assert len(world.rows()) == 2
    words = ["erase", "--entity", "card=70707", "--order", "ticket", "--yes"]
    subprocess.run([binary(), "--addr", world.store.address, *words], check=True, timeout=DEADLINE_S)
    send_for_both()
    assert world.rows() == [(80808, 1, None)]
    kept = world.store.sql("SELECT message_key FROM orders_rejected__history").to_arrow()["message_key"].drop_null()
    assert [json.loads(one)["__key"] for one in kept.to_pylist()] == [{"id": 80808}] * 2


def test_a_rare_field_can_be_accepted_while_the_others_stay_watched(world):
    def doubt_after(value):
        world.send('{"id": 1}', value)
        assert world.producer.flush(DEADLINE_S) == 0
        return world.store.wait_for_source("orders", timeout=DEADLINE_S).doubt or ""

    world.follow(DEFINITIONS.replace("__schema", "rare"))
    assert "no row so far has a field for `kind`" in doubt_after('{"number": 1}')
    assert world.store.resume_source("orders", accept_gap=True) == "rows may lack a field for `kind`"
    assert not doubt_after('{"number": 2}')
    assert "no field for `number`, while" in doubt_after('{"count": 3}')


def test_a_refused_client_tries_again_and_shows_no_secret(world):
    world.follow(connection="oauth")
    login = base64.b64encode(f"lineate:{SECRET}".encode()).decode()
    for _ in range(2):
        asked = world.web.logins.get(timeout=DEADLINE_S)
        assert asked == (f"Basic {login}", b"grant_type=client_credentials&scope=read+kafka")
    [status] = world.store.sources()
    assert "invalid_client" in status.error and SECRET not in status.error


def test_a_retry_takes_a_plain_key_that_could_be_avro(world: World) -> None:
    world.send("2", '{"count": 3, "number": "three", "other": "drei"}')
    plain = DEFINITIONS.replace("__key.id", "__key").replace(", from: __schema", "")
    world.follow(plain)
    assert world.rows() == []
    for field, repaired in [("other", 0), ("count", 1)]:
        world.follow(plain.replace("int32", f"int32, from: {field}"))
        assert world.store.retry_source("orders").repaired == repaired
    assert world.rows() == [(2, 3, None)]
