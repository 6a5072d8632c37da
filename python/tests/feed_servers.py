"""The servers around Kafka: Debezium in Kafka Connect, and Apicurio's schema registry. Both are real, on loopback."""

import contextlib
import json
import urllib.request
from collections.abc import Iterator
from typing import Any

import installed
from program import DEADLINE_S, free_port
from source_servers import HOST, Kafka, Postgresql, Server

JAVA_OPTIONS = ("-Xmx512m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC")


def request_json(method: str, url: str, document: object = None) -> Any:
    body = None if document is None else json.dumps(document).encode()
    request = urllib.request.Request(url, body, {"Content-Type": "application/json"}, method=method)
    with urllib.request.urlopen(request, timeout=DEADLINE_S) as reply:
        return json.loads(reply.read() or "null")


class LogicalPostgresql(Postgresql):
    """Its log has what Debezium needs."""

    OPTIONS = ("-c", "wal_level=logical", "-c", "max_replication_slots=100")


class Debezium(Server):
    """A worker of Kafka Connect. All that shapes its messages has its default, so they are JSON with schemas."""

    JARS = (
        "org.apache.kafka:connect-runtime:4.4.0",
        "org.apache.kafka:connect-json:4.4.0",
        "io.debezium:debezium-connector-postgres:3.7.1.Final",
        "io.debezium:debezium-embedded:3.7.1.Final",
        "org.slf4j:slf4j-simple:1.7.36",
    )
    JSON_CONVERTER = "org.apache.kafka.connect.json.JsonConverter"

    def __init__(self, broker: Kafka) -> None:
        self.broker = broker

    def prepare(self) -> None:
        self.url = f"http://{HOST}:{free_port()}"
        settings = {
            "bootstrap.servers": self.broker.brokers,
            "listeners": self.url,
            "key.converter": self.JSON_CONVERTER,
            "value.converter": self.JSON_CONVERTER,
            "offset.storage.file.filename": "offsets",
            "offset.flush.interval.ms": 100,
            "plugin.discovery": "service_load",
        }
        lines = [f"{name}={value}\n" for name, value in settings.items()]
        (self.directory / "worker.properties").write_text("".join(lines))

    def start(self) -> None:
        java = (installed.required("java"), *JAVA_OPTIONS, "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn")
        jars = f"{installed.jars('debezium', *self.JARS)}/*"
        self.spawn(*java, "--class-path", jars, "org.apache.kafka.connect.cli.ConnectStandalone", "worker.properties")
        self.until(lambda: request_json("GET", f"{self.url}/connectors") == [], OSError)

    @contextlib.contextmanager
    def capturing(self, uri: str, table: str, settings: dict[str, str] | None = None) -> Iterator[str]:
        """Runs the only connector of a database. Yields the topic of a table, when that has its snapshot."""
        import psycopg

        with psycopg.connect(uri) as session:
            session.execute("CREATE TABLE markers (id serial PRIMARY KEY)")
            name = session.info.dbname
            port = session.info.port
        topic = self.broker.topic(partitions=2, name=f"{name}.public.{table}")
        connector = {
            "connector.class": "io.debezium.connector.postgresql.PostgresConnector",
            "database.hostname": HOST,
            "database.port": str(port),
            "database.user": "postgres",
            "database.dbname": name,
            "plugin.name": "pgoutput",
            "slot.name": name,
            "topic.prefix": name,
            "poll.interval.ms": "20",
            "key.converter": self.JSON_CONVERTER,
            "value.converter": self.JSON_CONVERTER,
        }
        request_json("PUT", f"{self.url}/connectors/{name}/config", connector | (settings or {}))
        try:
            self.flush(uri)
            yield topic
        finally:
            request_json("DELETE", f"{self.url}/connectors/{name}")

    def flush(self, uri: str) -> None:
        """Waits until Kafka has all changes of a database. Only then does Debezium confirm them to PostgreSQL."""
        import psycopg

        slot = "FROM pg_replication_slots WHERE database = current_database() AND confirmed_flush_lsn"
        with psycopg.connect(uri, autocommit=True) as session:
            self.until(lambda: session.execute(f"SELECT 1 {slot} IS NOT NULL").fetchone())
            end = session.execute("SELECT pg_current_wal_insert_lsn()").fetchone()

            def is_confirmed() -> bool:
                # It confirms only positions of changes, so there must be later ones.
                session.execute("INSERT INTO markers DEFAULT VALUES")
                return bool(session.execute(f"SELECT 1 {slot} > %s", end).fetchone())

            self.until(is_confirmed)


class Apicurio(Server):
    """It keeps its schemas in memory. `url` has Confluent's API."""

    ARCHIVE = "io.apicurio:apicurio-registry-app:2.3.1.Final:tar.gz:all"

    def prepare(self) -> None:
        self.port = free_port()
        self.url = f"http://{HOST}:{self.port}/apis/ccompat/v6"

    def start(self) -> None:
        [jar] = installed.maven_archive("apicurio", self.ARCHIVE).glob("*-runner.jar")
        address = (f"-Dquarkus.http.host={HOST}", f"-Dquarkus.http.port={self.port}")
        self.spawn(installed.required("java"), *JAVA_OPTIONS, *address, "-jar", jar)
        self.until(lambda: request_json("GET", f"{self.url}/subjects") == [], OSError)
