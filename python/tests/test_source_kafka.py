"""Topics of Apache Kafka as sources. `heavy/with_kafka.py` has what can go wrong with them."""

import base64
import contextlib
import datetime
import decimal
import http.server
import json
import socket
import ssl
import threading
import urllib.parse

import lineate
import pytest
from program import DEADLINE_S, serving
from source_servers import kafka  # noqa: F401

pytestmark = pytest.mark.filterwarnings("ignore::lineate.DataWarning")

DAY = datetime.datetime(2024, 1, 1, tzinfo=datetime.UTC)
# A view has the name of its topic.
DEFINITIONS = """
project: main
entities: [{name: card, keys: [{name: id, type: int64}]}]
views:
  - name: TOPIC
    entity: card
    event_time: paid_at
    identity: row
    features:
      - {name: amount, type: "decimal(9,2)"}
      - {name: channel, type: string}
      - {name: kafka_partition, type: int32, from: __partition}
      - {name: kafka_offset, type: int64, from: __offset}
    source: SOURCE
services: [{name: of_TOPIC, features: [TOPIC.amount]}]
"""
CHANNEL = {"type": "enum", "name": "bank.Channel", "symbols": ["web", "shop"]}
FIELDS = [
    {"name": "id", "type": "long"},
    {"name": "paid_at", "type": {"type": "long", "logicalType": "timestamp-millis"}},
    {"name": "amount", "type": {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}},
]


class Registry(http.server.ThreadingHTTPServer):
    """Stands in for a schema registry, with TLS and a password. Each subject has one version."""

    USER, PASSWORD = "schemas", "the-password-of-the-registry"

    def __init__(self, broker):
        super().__init__(("127.0.0.1", 0), RegistryRequest)
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(broker.certificate, broker.key)
        self.socket = tls.wrap_socket(self.socket, server_side=True)
        self.url, self.certificate = f"https://127.0.0.1:{self.server_port}", broker.certificate
        self.documents = {}
        self.refusal = None
        """A status with which it answers everything."""

    def register(self, subject, document):
        number = len(self.documents) + 1
        registered = {"schemaType": "AVRO"} | document | {"id": number, "subject": subject, "version": 1}
        self.documents[f"/schemas/ids/{number}"] = self.documents[f"/subjects/{subject}/versions/1"] = registered
        return registered

    def serialized(self, topic, fields, rows):
        """The values that Confluent's serializer makes of some rows. Their schema can use `CHANNEL`."""
        from confluent_kafka.schema_registry import Schema, SchemaReference, SchemaRegistryClient
        from confluent_kafka.schema_registry.avro import AvroSerializer
        from confluent_kafka.serialization import MessageField, SerializationContext

        self.register("channel", {"schema": json.dumps(CHANNEL)})
        record = json.dumps({"type": "record", "name": "Payment", "namespace": "bank", "fields": fields})
        schema = Schema(record, "AVRO", [SchemaReference("bank.Channel", "channel", 1)])
        login = {"basic.auth.user.info": f"{self.USER}:{self.PASSWORD}", "ssl.ca.location": str(self.certificate)}
        with SchemaRegistryClient({"url": self.url} | login) as client:
            serialize = AvroSerializer(client, schema)
            return [serialize(row, SerializationContext(topic, MessageField.VALUE)) for row in rows]


class RegistryRequest(http.server.BaseHTTPRequestHandler):
    def answer(self):
        registry, path = self.server, urllib.parse.urlsplit(self.path).path
        sent = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        login = base64.b64encode(f"{registry.USER}:{registry.PASSWORD}".encode()).decode()
        if refusal := registry.refusal or (self.headers["Authorization"] != f"Basic {login}" and 401):
            status, document = refusal, {"error_code": refusal, "message": "refused"}
        elif sent:
            status, document = 200, registry.register(path.split("/")[2], json.loads(sent))
        elif path in registry.documents:
            status, document = 200, registry.documents[path]
        else:
            status, document = 404, {"error_code": 40403, "message": "not found"}
        body = json.dumps(document).encode()
        self.send_response_only(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    do_GET = do_POST = answer


class World:
    """A broker and a server. Its connection `events` is open, and `secure` has TLS, SCRAM and the registry."""

    def __init__(self, broker, server, store, registry=None):
        self.broker, self.server, self.store, self.registry = broker, server, store, registry

    def follow(self, topic, **source):
        source = json.dumps({"connection": "events", "topic": topic} | source)
        self.store.apply(DEFINITIONS.replace("TOPIC", topic).replace("SOURCE", source), quiet=True)

    def send(self, topic, values, partition=0, settings=None, **options):
        from confluent_kafka import Producer

        producer = Producer(self.broker.settings(**{"enable.idempotence": True}, **settings or {}))
        for value in values:
            producer.produce(topic, value, partition=partition, **options)
        assert producer.flush(DEADLINE_S) == 0

    def transactional(self, name):
        from confluent_kafka import Producer

        producer = Producer(self.broker.settings(**{"transactional.id": name}))
        producer.init_transactions(DEADLINE_S)
        return producer

    def wait(self, topic):
        return self.store.wait_for_source(topic, timeout=DEADLINE_S)

    def rows(self, statement):
        return [tuple(row.values()) for row in self.store.sql(statement).to_arrow().to_pylist()]

    def ids(self, topic):
        return [card for (card,) in self.rows(f"SELECT id FROM {topic}__history ORDER BY id")]

    def origins(self, topic):
        """The sources in the lineage of a new training set."""
        trained = self.store.training_set([{"id": 1, "event_timestamp": DAY}], f"of_{topic}", mode="event")
        notes = [node.note or "" for node in self.store.trace(trained, all_loads=True).nodes if node.kind == "source"]
        return sorted(note for note in notes if note.startswith("topic "))


def payment(card, amount=1.5):
    return json.dumps({"id": card, "paid_at": DAY.isoformat(), "amount": amount})


def begin(producer, topic, values, partition=0):
    """Leaves a transaction open whose messages the broker has."""
    producer.begin_transaction()
    for value in values:
        producer.produce(topic, value, partition=partition)
    assert producer.flush(DEADLINE_S) == 0


def open_connection(broker):
    return {"name": "events", "projects": ["main"], "kafka": broker.brokers, "allow": ["topic_*"]}


@contextlib.contextmanager
def served_with(broker, directory):
    """A `World`. The passwords are in the files `kafka.secret` and `registry.secret`."""
    secrets = {"sasl.password": directory / "kafka.secret", "registry.password": directory / "registry.secret"}
    secrets["sasl.password"].write_text(f"{broker.PASSWORD}\n")
    secrets["registry.password"].write_text(Registry.PASSWORD)
    options = {
        "security.protocol": "SASL_SSL",
        "sasl.mechanism": "SCRAM-SHA-512",
        "sasl.username": broker.USER,
        "ssl.ca.location": broker.certificate,
        "registry.username": Registry.USER,
        "registry.ca.location": broker.certificate,
    }
    with Registry(broker) as registry, contextlib.ExitStack() as stack:
        threading.Thread(target=registry.serve_forever, daemon=True).start()
        stack.callback(registry.shutdown)
        secure = {"name": "secure", "kafka": broker.secure_brokers, "registry": registry.url}
        secure |= {"options": options, "secret_files": secrets}
        connections = [open_connection(broker), open_connection(broker) | secure]
        (directory / "server.yaml").write_text(json.dumps({"connections": connections}, default=str))
        server = stack.enter_context(serving(directory, LINEATE_CONFIG="server.yaml"))
        yield World(broker, server, stack.enter_context(lineate.connect(server.address)), registry)


@pytest.fixture(scope="module")
def world(kafka, tmp_path_factory):  # noqa: F811
    with served_with(kafka, tmp_path_factory.mktemp("kafka")) as world:
        yield world


def test_a_server_ends_well_while_its_readers_start(tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        connection = {"name": "events", "projects": ["main"], "kafka": f"127.0.0.1:{silent.getsockname()[1]}"}
        connection |= {"allow": ["topic"], "options": {"security.protocol": "SSL"}}
        (tmp_path / "server.yaml").write_text(json.dumps({"connections": [connection]}))
        for start in range(8):
            # At its end, this asserts the exit code.
            with serving(tmp_path, LINEATE_CONFIG="server.yaml") as server, lineate.connect(server.address) as store:
                if start == 0:
                    World(None, server, store).follow("topic")
                assert len(store.sources()) == 1


def test_json_arrives_once_without_aborted_messages_and_is_traced(world):
    topic = world.broker.topic(partitions=2)
    world.send(topic, [payment(1), "{broken", None])
    world.send(topic, [b"\0\0\0\0\x07" + payment(2).encode()], partition=1)
    world.follow(topic)
    world.wait(topic)
    producer = world.transactional(topic)
    for card, end in [(3, producer.commit_transaction), (99, producer.abort_transaction)]:
        begin(producer, topic, [payment(card)])
        end(DEADLINE_S)

    status = world.wait(topic)
    # The markers of the transactions have the offsets 4 and 6.
    assert (status.state, status.position, status.behind, status.rejected) == ("following", "next offsets 7, 1", 0, 2)
    found = world.rows(f"SELECT id, amount, kafka_partition, kafka_offset FROM {topic}__history ORDER BY id")
    assert found == [(1, 1.5, 0, 0), (2, 1.5, 1, 0), (3, 1.5, 0, 3)]
    broken, tombstone = world.rows(f"SELECT place, payload, error FROM {topic}_rejected ORDER BY place")
    assert (broken[:2], tombstone[:2]) == ((f"{topic}/0/1", "{broken"), (f"{topic}/0/2", None))
    assert "the message has no value" in tombstone[2]
    assert world.origins(topic) == [f"topic {topic} of events: offsets 0 to 3 of partition 0, 0 to 0 of partition 1"]


def test_a_backlog_of_several_batches_arrives_once_and_keeps_its_places(world):
    topic, unused = world.broker.topic(), "x" * 900_000
    # Five large messages fill a batch.
    values = [f'{payment(card)[:-1]}, "unused": "{unused}"}}' if card % 6 else "{broken" for card in range(24)]
    world.send(topic, values)
    world.follow(topic)

    assert world.wait(topic).position == "next offset 24"
    found = world.rows(f"SELECT id, kafka_offset FROM {topic}__history ORDER BY id")
    assert found == [(card, card) for card in range(24) if card % 6]
    assert set(world.rows(f"SELECT place FROM {topic}_rejected")) == {(f"{topic}/0/{at}",) for at in range(0, 24, 6)}


def test_avro_of_two_schemas_arrives_over_tls_for_a_user_without_groups(world):
    topic, paid = world.broker.topic(), {"paid_at": DAY, "amount": decimal.Decimal("12.50")}
    first, second = world.registry.serialized(topic, FIELDS, [paid | {"id": 1}, paid | {"id": 3}])
    with_channel = [*FIELDS, {"name": "channel", "type": ["null", "bank.Channel"], "default": None}]
    (newer,) = world.registry.serialized(topic, with_channel, [paid | {"id": 2, "channel": "shop"}])
    bad = {
        first[:-1]: "it ends too early",
        b"\0\0\0\x10\0" + first[5:]: "schema 4096 cannot be used: the registry does not know it",
        b"\xff\xfe": "is not Avro from a schema registry",
    }
    world.send(topic, [first, newer, *bad, second])
    world.follow(topic, connection="secure", format="avro")

    assert world.wait(topic).position == "next offset 6"
    found = world.rows(f"SELECT id, paid_at, amount, channel, kafka_offset FROM {topic}__history ORDER BY id")
    assert found == [(1, DAY, 12.5, None, 0), (2, DAY, 12.5, "shop", 1), (3, DAY, 12.5, None, 5)]
    rejected = world.rows(f"SELECT payload, payload_bytes, error FROM {topic}_rejected ORDER BY place")
    for (text, other, error), (value, why) in zip(rejected, bad.items(), strict=True):
        assert (other or text.encode()) == value and why in error

    # The registry gets the schema that it lacked.
    world.registry.documents["/schemas/ids/4096"] = world.registry.documents[f"/schemas/ids/{first[4]}"]
    retried = world.store.retry_source(topic)
    assert (retried.repaired, retried.still_rejected) == (1, 2)
    found = world.rows(f"SELECT id, paid_at, amount FROM {topic}__history WHERE kafka_offset = 3")
    assert found == [(1, DAY, 12.5)]
    assert world.rows(f"SELECT payload, payload_bytes, error FROM {topic}_rejected ORDER BY place") == rejected[::2]


def test_messages_without_any_feature_fail_the_check_until_one_has_a_value(world):
    topic = world.broker.topic()
    misnamed = json.dumps({"id": 1, "paid_at": DAY.isoformat(), "sum": 1.5})
    world.follow(topic)
    whole = json.dumps(json.loads(payment(2)) | {"channel": "web"})
    for message, state in [(misnamed, "failed"), (payment(2), "failed"), (whole, "passed"), (misnamed, "passed")]:
        world.send(topic, [message])
        world.wait(topic)
        # A new task knows nothing but what is stored.
        world.store.pause_source(topic)
        world.store.resume_source(topic)
        world.wait(topic)
        assert world.store.check(f"source:{topic}").results[0].state == state


def test_placeholders_of_debezium_are_rejected_with_advice(world):
    topic = world.broker.topic()
    changes = [
        {"id": 1, "channel": "web"},
        {"id": 2, "channel": "web"},
        {"id": 1, "channel": "__debezium_unavailable_value"},
        {"id": 1, "channel": "", "paid_at": "1970-01-01T00:00:00.000000Z", "__deleted": "true"},
        {"id": 2, "channel": "__debezium_unavailable_value", "__deleted": "true"},
        # Another producer means this time.
        {"id": 3, "channel": "web", "paid_at": "1970-01-01T00:00:00Z"},
        {"id": 3, "paid_at": "1970-01-01T00:00:00Z", "__deleted": True},
    ]
    world.send(topic, [json.dumps({"paid_at": DAY.isoformat()} | change) for change in changes])
    of_states = DEFINITIONS.replace("    identity: row\n", "").replace("SOURCE", "{connection: events, topic: TOPIC}")
    world.store.apply(of_states.replace("TOPIC", topic), quiet=True)
    world.wait(topic)

    assert world.rows(f"SELECT id, channel FROM {topic}") == [(1, "web")]
    (update,), (deletion,) = world.rows(f"SELECT error FROM {topic}_rejected ORDER BY place")
    assert "REPLICA IDENTITY FULL" in update and "`from: {paid_at: __timestamp}`" in deletion


@pytest.mark.long
def test_one_feature_is_a_doubt_if_its_field_seems_to_have_another_name(world):
    topic = world.broker.topic()
    world.follow(topic)

    def doubt_after(count, **fields):
        world.send(topic, [json.dumps({"id": 1, "paid_at": DAY.isoformat(), "amount": 1.5} | fields)] * count)
        return world.wait(topic).doubt or ""

    assert "no row so far has a field for `channel`;" in doubt_after(1, trace="a")
    # A rare feature is no doubt once it has come, whatever other fields come.
    assert not doubt_after(1, channel="web")
    assert not doubt_after(1000, span="b")
    # A regular one is, once a new field has come in its place.
    assert not doubt_after(1000, channel="web")
    assert not doubt_after(1000, span="b")
    assert "no field for `channel`, while" in doubt_after(1, medium="web")
    assert not doubt_after(1, channel=None)


def test_a_feature_from_a_nested_field_is_read_and_missed_when_it_is_renamed(world):
    topic = world.broker.topic()
    world.send(topic, [json.dumps({"id": 1, "paid_at": DAY.isoformat(), "amount": 1.5, "more": {"channel": "web"}})])
    nested = DEFINITIONS.replace("type: string", "type: string, from: more.channel")
    nested = nested.replace("SOURCE", "{connection: events, topic: TOPIC}")
    world.store.apply(nested.replace("TOPIC", topic), quiet=True)
    assert not world.wait(topic).doubt
    assert world.rows(f"SELECT channel FROM {topic}__history") == [("web",)]
    world.send(topic, [json.dumps({"id": 1, "paid_at": DAY.isoformat(), "amount": 1.5, "more": {"medium": "web"}})])
    assert "no field for `channel`, while" in (world.wait(topic).doubt or "")
