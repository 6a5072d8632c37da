"""What can happen to a topic of Apache Kafka, to its broker and to the servers that read it."""

import contextlib
import decimal
import itertools
import json
import threading
from concurrent.futures import ThreadPoolExecutor

import installed
import lineate
import pytest
from program import DEADLINE_S, Lineate, serving
from source_servers import Kafka, done
from test_derived_views import eventually
from test_source_kafka import DAY, FIELDS, World, begin, open_connection, payment, served_with
from test_sources import three_nodes

pytestmark = pytest.mark.filterwarnings("ignore::lineate.DataWarning")


@pytest.fixture(scope="module")
def broker():
    installed.required("java")
    with Kafka() as broker:
        yield broker


@pytest.fixture
def world(broker, tmp_path):
    with served_with(broker, tmp_path) as world:
        yield world


def payments(cards):
    return [payment(card) for card in cards]


def error_in(world, topic, state, part=""):
    """Waits until a source is in a state, with an error that has this part. Returns the error."""
    statement = f"SELECT state, coalesce(error, '') FROM system.sources WHERE view = '{topic}'"
    return eventually(lambda: world.rows(statement)[0], lambda found: found[0] == state and part in found[1])[1]


def followed(world, cards, **options):
    """A new topic with payments of some cards, which are in its view."""
    topic = world.broker.topic(**options)
    world.send(topic, payments(cards), key="same")
    world.follow(topic)
    world.wait(topic)
    return topic


def expire(world, topic, partition, before):
    from confluent_kafka import TopicPartition

    done(world.broker.admin.delete_records([TopicPartition(topic, partition, before)]))


def add_partitions(world, topic, total):
    from confluent_kafka import KafkaException
    from confluent_kafka.admin import NewPartitions

    done(world.broker.admin.create_partitions([NewPartitions(topic, total)]))
    world.broker.until(lambda: len(world.broker.ends(topic)) == total, KafkaException)


def earliest_message(world, topic):
    """The offset of the first message that partition 0 still has."""
    from confluent_kafka import Consumer, TopicPartition

    with contextlib.closing(Consumer(world.broker.settings(**{"group.id": "test"}))) as consumer:
        consumer.assign([TopicPartition(topic, 0, 0)])
        return consumer.poll(DEADLINE_S).offset()


def test_a_gap_stops_the_source_until_it_is_accepted(world):
    topic = followed(world, range(5))
    # What was read may expire.
    world.store.pause_source(topic)
    expire(world, topic, 0, before=5)
    world.store.resume_source(topic)
    assert world.wait(topic).state == "following"

    world.store.pause_source(topic)
    add_partitions(world, topic, 2)
    world.send(topic, payments(range(5, 10)))
    world.send(topic, payments([20, 21]), partition=1)
    expire(world, topic, 0, before=8)
    expire(world, topic, 1, before=1)
    world.store.resume_source(topic)
    lost = "offsets 5 to 7 of partition 0, 0 to 0 of partition 1"
    assert f"`lineate source resume {topic} --accept-gap`" in error_in(world, topic, "stopped", lost)
    assert world.ids(topic) == [0, 1, 2, 3, 4]

    assert lost in world.store.resume_source(topic, accept_gap=True)
    assert world.wait(topic).position == "next offsets 10, 2"
    assert world.ids(topic) == [0, 1, 2, 3, 4, 8, 9, 21]


def test_compaction_is_no_gap_even_if_it_removes_the_last_message(world):
    config = {"cleanup.policy": "compact", "segment.ms": "100", "min.cleanable.dirty.ratio": "0.01"}
    topic, cards = followed(world, [0], config=config), itertools.count(1)
    world.store.pause_source(topic)

    def overwrite():
        world.send(topic, [payment(next(cards))], key="same")
        return earliest_message(world, topic)

    eventually(overwrite, lambda earliest: earliest > 2)
    world.store.resume_source(topic)
    sent = next(cards)
    assert world.wait(topic).position == f"next offset {sent}"
    first, second, *_ = ids = world.ids(topic)
    assert first == 0 and ids[1:] == list(range(second, sent)) and second > 2


@pytest.mark.parametrize(("paused", "messages"), [("server", 8), ("source", 8), (None, 1)])
def test_a_recreated_topic_stops_the_source_and_is_then_read_from_its_start(world, paused, messages):
    topic = world.broker.topic()
    world.send(topic, ["old", payment(1), payment(2)])
    world.follow(topic)
    world.wait(topic)
    if paused == "source":
        world.store.pause_source(topic)
    # With 8 messages, the old offsets exist again before the reader looks.
    with world.server.paused() if paused == "server" else contextlib.nullcontext():
        world.broker.delete(topic)
        world.broker.topic(name=topic)
        world.send(topic, ["new", *payments(range(11, 10 + messages))])
    if paused == "source":
        world.store.resume_source(topic)
    error_in(world, topic, "stopped", "was recreated")
    assert world.ids(topic) == [1, 2]

    assert "is read from its start" in world.store.resume_source(topic, accept_gap=True)
    world.send(topic, [payment(30)])
    world.wait(topic)
    assert world.ids(topic) == [1, 2, *range(11, 10 + messages), 30]
    rejected = world.rows(f"SELECT place, payload FROM {topic}_rejected ORDER BY payload")
    assert rejected == [(f"{topic}#2/0/0", "new"), (f"{topic}/0/0", "old")]
    assert [origin.split(":")[0] for origin in world.origins(topic)] == [
        f"topic {topic} of events",
        f"topic {topic}#2 of events",
    ]


def test_waiting_covers_partitions_that_were_just_added(world):
    topic = followed(world, [1])
    add_partitions(world, topic, 3)
    world.send(topic, payments([2, 3]), partition=2)
    assert world.wait(topic).position == "next offsets 1, 0, 2"
    assert world.ids(topic) == [1, 2, 3]


def test_since_skips_older_messages_wherever_they_are(world):
    topic, day_ms = world.broker.topic(partitions=2), int(DAY.timestamp() * 1000)
    for card, (partition, time_ms) in enumerate([(0, day_ms - 1), (0, day_ms), (1, day_ms - 1)]):
        world.send(topic, [payment(card)], partition, timestamp=time_ms)
    world.follow(topic, since=DAY.isoformat())
    assert world.wait(topic).position == "next offsets 2, 1"
    world.store.pause_source(topic)
    world.send(topic, [payment(3)], 1, timestamp=day_ms - 1)
    world.store.resume_source(topic)
    assert world.wait(topic).position == "next offsets 2, 2"
    assert world.ids(topic) == [1]


def test_messages_behind_an_open_transaction_are_lag(world):
    topic = followed(world, [1])
    producer = world.transactional(topic)
    begin(producer, topic, [payment(2)])
    world.send(topic, [payment(3)])
    (held,) = eventually(world.store.sources, lambda found: "open transaction" in str(found[0].notices))
    assert (held.state, held.behind, world.ids(topic)) == ("following", 2, [1]) and held.lag_seconds > 4
    with pytest.raises(lineate.TimedOutError):
        world.store.wait_for_source(topic, timeout=1)
    producer.abort_transaction(DEADLINE_S)
    # The broker can write the marker of the abort after the wait has begun.
    assert world.wait(topic).position in ("next offset 3", "next offset 4")
    assert world.ids(topic) == [1, 3]


def test_every_codec_is_read_also_from_the_middle_of_a_batch(world):
    from confluent_kafka import Producer

    topic, day_ms = world.broker.topic(partitions=4), int(DAY.timestamp() * 1000)
    for partition, codec in enumerate(["gzip", "snappy", "lz4", "zstd"]):
        producer = Producer(world.broker.settings(**{"compression.type": codec, "linger.ms": 10_000}))
        producer.list_topics(topic, DEADLINE_S)
        for offset in range(100):
            producer.produce(topic, payment(100 * partition + offset), None, partition, timestamp=day_ms + offset - 60)
        assert producer.flush(DEADLINE_S) == 0
    world.follow(topic, since=DAY.isoformat())
    world.wait(topic)
    assert world.ids(topic) == [card for card in range(400) if card % 100 >= 60]


def test_an_unknown_topic_is_waited_for_and_not_created(world):
    topic = "topic_that_comes_later"
    world.follow(topic)
    error_in(world, topic, "retrying", f"Kafka has no topic `{topic}`")
    # This would fail if it existed.
    world.broker.topic(name=topic)
    world.send(topic, [payment(1)])
    world.wait(topic)
    assert world.ids(topic) == [1]


def test_a_wrong_password_is_named_and_the_right_one_needs_no_restart(world, tmp_path):
    topic, secret = world.broker.topic(), tmp_path / "kafka.secret"
    world.send(topic, [payment(1)])
    secret.write_text("not-the-password")
    world.follow(topic, connection="secure")
    assert "not-the-password" not in error_in(world, topic, "retrying", "invalid credentials")
    secret.write_text(world.broker.PASSWORD)
    world.wait(topic)
    assert world.ids(topic) == [1]


def test_a_registry_that_refuses_rejects_no_message(world):
    topic, paid = world.broker.topic(), {"id": 1, "paid_at": DAY, "amount": decimal.Decimal("1.50")}
    world.send(topic, world.registry.serialized(topic, FIELDS, [paid]))
    world.registry.refusal = 503
    world.follow(topic, connection="secure", format="avro")
    # A 404 without the code for an unknown schema is from something else at that URL.
    for status, advice in [(503, "answers 503"), (401, "registry.password"), (404, "check `registry`")]:
        world.registry.refusal = status
        error_in(world, topic, "retrying", advice)
    world.registry.refusal = None
    assert (world.wait(topic).rejected, world.ids(topic)) == (0, [1])


class Traffic:
    """Sends transactions until it is stopped. Every third is aborted, and each has a bad message."""

    def __init__(self, world, topic):
        self.producer, self.topic = world.transactional(topic), topic
        self.good, self.bad = [], []
        self.stopped, self.turn = threading.Event(), threading.Lock()

    def run(self):
        for number in itertools.count():
            cards, bad = range(20 * number, 20 * (number + 1)), payment(-number, "plenty")
            with self.turn:
                begin(self.producer, self.topic, [*payments(cards), bad], partition=number % 4)
                if number % 3 == 2:
                    self.producer.abort_transaction(DEADLINE_S)
                else:
                    self.producer.commit_transaction(DEADLINE_S)
                    self.good += cards
                    self.bad.append(bad)
            if self.stopped.wait(0.05):
                return

    def assert_all_once(self, world):
        assert world.wait(self.topic).rejected == len(self.bad)
        assert world.ids(self.topic) == self.good
        rejected = world.rows(f"SELECT payload FROM {self.topic}_rejected__history WHERE payload IS NOT NULL")
        assert sorted(json.loads(payload)["id"] for (payload,) in rejected) == sorted(
            json.loads(payload)["id"] for payload in self.bad
        )


def leader_among(servers):
    def leads(server):
        run = server.client.run("cluster", "status", "--format", "json")
        return run.code == 0 and run.document()["log"]["leads"]

    return eventually(lambda: list(filter(leads, servers)), lambda found: len(found) == 1)[0]


@contextlib.contextmanager
def through(broker, server):
    with lineate.connect(server.address) as store:
        yield World(broker, server, store)


def test_every_message_arrives_once_despite_faults_and_a_restore(broker, tmp_path):
    topic, connections = broker.topic(partitions=4), [open_connection(broker)]
    with three_nodes(tmp_path, connections) as servers, contextlib.ExitStack() as stack:

        def catch_up(running):
            """Returns when a leader has committed messages that were sent after this call."""
            before = len(traffic.good)
            eventually(lambda: len(traffic.good) > before + 200 or sending.done(), bool)
            with through(broker, leader_among(running)) as world:
                world.wait(topic)

        with through(broker, servers[0]) as world:
            world.follow(topic)
            traffic = Traffic(world, topic)
        sending = stack.enter_context(ThreadPoolExecutor()).submit(traffic.run)
        stack.callback(traffic.stopped.set)

        for turn in range(2):
            catch_up(servers)
            leader = leader_among(servers)
            leader.kill()
            servers.remove(leader)
            catch_up(servers)
            servers.append(stack.enter_context(serving(leader.directory, LINEATE_CONFIG="server.yaml")))
            if turn == 0:
                leader_among(servers).client.json("backup", tmp_path / "backups")

            # When it wakes, its reader has messages that the next leader has committed.
            leader = leader_among(servers)
            with leader.paused():
                catch_up([server for server in servers if server is not leader])

        with traffic.turn, through(broker, leader_among(servers)) as world:
            broker.kill()
            try:
                error_in(world, topic, "retrying", "Kafka cannot be reached")
                assert world.store.sources()[0].lag_seconds > 5
            finally:
                broker.start()
        catch_up(servers)
        traffic.stopped.set()
        sending.result()
        for server in servers:
            with through(broker, server) as world:
                traffic.assert_all_once(world)
            server.client.verified()

    Lineate(tmp_path, ("--data-dir", "restored")).json("restore", "backups", "--no-later-erasures")
    (tmp_path / "server.yaml").write_text(json.dumps({"connections": connections}))
    with serving(tmp_path, "restored", LINEATE_CONFIG="server.yaml") as server, through(broker, server) as world:
        assert [source.state for source in world.store.sources()] == ["paused"]
        assert 0 < len(world.ids(topic)) < len(traffic.good)
        world.store.resume_source(topic)
        traffic.assert_all_once(world)
