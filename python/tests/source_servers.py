"""The servers that sources read: Apache Kafka, PostgreSQL, and SeaweedFS for S3. Each is the real one, on loopback.

A file of tests imports the fixtures `kafka`, `postgresql` or `s3`. Other programs write `with Kafka() as kafka:`.
"""

import contextlib
import datetime
import ipaddress
import json
import os
import secrets
import shutil
import signal
import subprocess
import tempfile
import time
from pathlib import Path

import installed
import pytest
from program import DEADLINE_S, free_port

HOST = "127.0.0.1"


class Server:
    """A process with a temporary directory. `with` starts it, and removes both in the end."""

    # How to end it at once, with all its children.
    END = signal.SIGKILL

    def __enter__(self):
        # Not a directory of pytest: another user must get there, and the path of a socket must be short.
        self.directory = Path(tempfile.mkdtemp(prefix=f"lineate-{type(self).__name__.lower()}-"))
        self.process = None
        with contextlib.ExitStack() as failed:
            failed.push(self)
            self.prepare()
            self.start()
            failed.pop_all()
        return self

    def __exit__(self, *_):
        self.end(self.END)
        shutil.rmtree(self.directory)

    def spawn(self, *command, **options):
        with (self.directory / "log").open("ab") as log:
            self.process = subprocess.Popen(command, cwd=self.directory, stdout=log, stderr=log, **options)

    def run(self, *command, **options):
        """Runs a program that must succeed."""
        run = subprocess.run(command, cwd=self.directory, capture_output=True, text=True, timeout=DEADLINE_S, **options)
        assert run.returncode == 0, f"{command}\n{run.stdout}{run.stderr}"

    def end(self, how):
        if self.process:
            self.process.send_signal(how)
            self.process.wait(DEADLINE_S)

    def until(self, is_ready, *failures):
        """Waits until a function returns something true. Until then it may raise these exceptions."""
        deadline = time.monotonic() + DEADLINE_S
        while True:
            with contextlib.suppress(*failures):
                if is_ready():
                    return
            is_hopeful = self.process.poll() is None and time.monotonic() < deadline
            assert is_hopeful, (self.directory / "log").read_text(errors="replace")[-8000:]
            time.sleep(0.1)


class Kafka(Server):
    """One broker. `brokers` is open to all.

    `secure_brokers` needs TLS, with the authority in the file `certificate`, and SCRAM-SHA-512 as `USER` with
    `PASSWORD`. This user may read all topics, and has no other right, so none for consumer groups.
    """

    USER, PASSWORD = "reader", "the-password-of-this-test"
    JARS = ("org.apache.kafka:kafka_2.13:4.4.0", "org.slf4j:slf4j-simple:1.7.36")

    @staticmethod
    def is_available():
        return bool(shutil.which("java") and shutil.which("mvn"))

    def prepare(self):
        port = free_port(1, 2)
        self.brokers, self.secure_brokers, controller = (f"{HOST}:{port + more}" for more in range(3))
        self.certificate, self.key = self_signed(self.directory)
        (self.directory / "keystore.pem").write_text(self.key.read_text() + self.certificate.read_text())
        settings = {
            "node.id": 1,
            "process.roles": "broker,controller",
            "log.dirs": "data",
            "listeners": f"OPEN://{self.brokers},SECURE://{self.secure_brokers},CONTROLLER://{controller}",
            "listener.security.protocol.map": "OPEN:PLAINTEXT,SECURE:SASL_SSL,CONTROLLER:PLAINTEXT",
            "inter.broker.listener.name": "OPEN",
            "controller.listener.names": "CONTROLLER",
            "controller.quorum.voters": f"1@{controller}",
            "ssl.keystore.type": "PEM",
            "ssl.keystore.location": "keystore.pem",
            "sasl.enabled.mechanisms": "SCRAM-SHA-512",
            "listener.name.secure.scram-sha-512.sasl.jaas.config": (
                "org.apache.kafka.common.security.scram.ScramLoginModule required;"
            ),
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users": "User:ANONYMOUS",
            "offsets.topic.num.partitions": 1,
            "offsets.topic.replication.factor": 1,
            "transaction.state.log.num.partitions": 1,
            "transaction.state.log.replication.factor": 1,
            "transaction.state.log.min.isr": 1,
            # The timestamps of tests can be years old. Topics are created on first use, as by default.
            "log.retention.ms": -1,
            "log.cleaner.backoff.ms": 500,
            "log.cleaner.dedupe.buffer.size": 4 << 20,
        }
        lines = [f"{name}={value}\n" for name, value in settings.items()]
        (self.directory / "broker.properties").write_text("".join(lines))
        options = ("-Xmx512m", "-XX:TieredStopAtLevel=1", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn")
        self._java = ("java", *options, "--class-path", f"{installed.jars('kafka', *self.JARS)}/*")
        user = f"SCRAM-SHA-512=[name={self.USER},password={self.PASSWORD}]"
        words = ("--config", "broker.properties", "--cluster-id", "LineateTestsOfSourcesA", "--add-scram", user)
        self.run(*self._java, "kafka.tools.StorageTool", "format", *words)

    def start(self):
        """Starts it, also after `kill`, with the same ports and messages."""
        from confluent_kafka import KafkaException, admin

        self.spawn(*self._java, "kafka.Kafka", "broker.properties")
        self.admin = admin.AdminClient(self.settings(**{"reconnect.backoff.max.ms": 200}))
        self.until(lambda: self.admin.list_topics(timeout=1).brokers, KafkaException)
        topics = (admin.ResourceType.TOPIC, "*", admin.ResourcePatternType.LITERAL)
        may_read = (f"User:{self.USER}", "*", admin.AclOperation.READ, admin.AclPermissionType.ALLOW)
        done(self.admin.create_acls([admin.AclBinding(*topics, *may_read)]))

    def kill(self):
        self.end(signal.SIGKILL)

    def settings(self, **more):
        """For a client of `confluent_kafka`."""
        return {"bootstrap.servers": self.brokers, "log_level": 0, **more}

    def topic(self, partitions=1, name=None, config=None):
        """Creates an empty topic, and returns its name when it takes messages."""
        from confluent_kafka import KafkaException
        from confluent_kafka.admin import NewTopic

        name = name or f"topic_{secrets.token_hex(4)}"
        done(self.admin.create_topics([NewTopic(name, partitions, 1, config=config or {})]))
        self.until(lambda: self.ends(name) == [0] * partitions, KafkaException, KeyError)
        return name

    def delete(self, topic):
        done(self.admin.delete_topics([topic]))
        self.until(lambda: topic not in self.admin.list_topics(timeout=DEADLINE_S).topics)

    def ends(self, topic):
        """The offset that the next message of each partition gets."""
        from confluent_kafka import TopicPartition
        from confluent_kafka.admin import OffsetSpec

        # A question about one topic could create it.
        count = len(self.admin.list_topics(timeout=DEADLINE_S).topics[topic].partitions)
        asked = {TopicPartition(topic, partition): OffsetSpec.latest() for partition in range(count)}
        answers = self.admin.list_offsets(asked)
        return [answers[partition].result(DEADLINE_S).offset for partition in asked]


class Postgresql(Server):
    """It trusts every user of this machine. Its superuser is `postgres`."""

    END = signal.SIGQUIT
    # A user and a group without rights. PostgreSQL refuses to run as root.
    USER_ID = 65_534
    OPTIONS: tuple[str, ...] = ()

    @staticmethod
    def programs():
        """The directory with `initdb` and `postgres`, if they are installed."""
        on_path = shutil.which("initdb")
        found = [Path(on_path).resolve()] if on_path else sorted(Path("/usr/lib/postgresql").glob("*/bin/initdb"))
        return found[-1].parent if found else None

    def prepare(self):
        self.port = free_port()
        self._user = {"user": self.USER_ID, "group": self.USER_ID, "extra_groups": []} if os.getuid() == 0 else {}
        if self._user:
            os.chown(self.directory, self.USER_ID, self.USER_ID)
        words = ("--username", "postgres", "--auth", "trust", "--encoding", "UTF8", "--locale", "C", "--no-sync")
        self.run(self.programs() / "initdb", "--pgdata", "data", *words, **self._user)

    def start(self):
        """Starts it, also after `stop`, with the same port and databases."""
        import psycopg

        words = ("-D", "data", "-h", HOST, "-p", str(self.port), "-k", "", "-c", "fsync=off", *self.OPTIONS)
        self.spawn(self.programs() / "postgres", *words, **self._user)
        self.until(lambda: self._execute("SELECT 1"), psycopg.OperationalError)

    def stop(self):
        """Ends its sessions, and then the server."""
        self.end(signal.SIGINT)

    def database(self):
        """Creates an empty database, and returns its URI for the superuser."""
        name = f"database_{secrets.token_hex(4)}"
        self._execute(f"CREATE DATABASE {name}")
        return self._uri(name)

    def _uri(self, database):
        return f"postgresql://postgres@{HOST}:{self.port}/{database}"

    def _execute(self, statement):
        import psycopg

        with psycopg.connect(self._uri("postgres"), autocommit=True) as session:
            return session.execute(statement).statusmessage


class S3(Server):
    """SeaweedFS, which checks signatures. `env` has the variables for a client, and `fs` is one of pyarrow."""

    KEY, SECRET, REGION = "the-key-of-this-test", "the-secret-of-this-test", "us-east-1"

    @staticmethod
    def is_available():
        return bool(shutil.which("micromamba"))

    def prepare(self):
        # Otherwise the SDK in pyarrow can ask the metadata service of a cloud.
        os.environ["AWS_EC2_METADATA_DISABLED"] = "true"
        from pyarrow.fs import AwsStandardS3RetryStrategy, S3FileSystem

        self.port = free_port(*range(1, 8))
        self.env = {
            "AWS_ACCESS_KEY_ID": self.KEY,
            "AWS_SECRET_ACCESS_KEY": self.SECRET,
            "AWS_REGION": self.REGION,
            "AWS_ENDPOINT_URL": f"http://{HOST}:{self.port}",
            "AWS_ALLOW_HTTP": "true",
            "AWS_EC2_METADATA_DISABLED": "true",
        }
        self.fs = S3FileSystem(
            access_key=self.KEY,
            secret_key=self.SECRET,
            region=self.REGION,
            endpoint_override=self.env["AWS_ENDPOINT_URL"],
            allow_bucket_creation=True,
            request_timeout=DEADLINE_S,
            retry_strategy=AwsStandardS3RetryStrategy(max_attempts=1),
        )
        keys = [{"accessKey": self.KEY, "secretKey": self.SECRET}]
        user = {"name": "test", "credentials": keys, "actions": ["Admin", "Read", "Write", "List"]}
        (self.directory / "users.json").write_text(json.dumps({"identities": [user]}))
        (self.directory / "data").mkdir()

    def start(self):
        parts = [f"{part}.port{kind}" for part in ("s3", "master", "volume", "filer") for kind in ("", ".grpc")]
        options = {name: self.port + more for more, name in enumerate(parts)} | {
            "dir": "data",
            "ip": HOST,
            "ip.bind": HOST,
            "master.telemetry": "false",
            "master.peers": "none",
            "master.volumeSizeLimitMB": 256,
            "volume.max": 1000,
            "filer.localSocket": self.directory / "filer.sock",
            "s3": "true",
            "s3.config": "users.json",
            "s3.localSocket": self.directory / "s3.sock",
            "s3.port.iceberg": 0,
        }
        weed = installed.conda("seaweedfs", "seaweedfs=4.18") / "weed"
        # Each bucket has volumes of its own, by default seven at a time.
        variables = os.environ | {"WEED_MASTER_VOLUME_GROWTH_COPY_1": "1"}
        self.spawn(weed, "server", *(f"-{name}={value}" for name, value in options.items()), env=variables)
        self.until(self.bucket, OSError)

    def end(self, how):
        super().end(how)
        for port in range(self.port, self.port + 8):
            for left_over in Path("/tmp").glob(f"seaweedfs-*-grpc-{port}.sock"):
                left_over.unlink()

    def bucket(self):
        """Creates an empty bucket, and returns its URL. `fs` takes paths without `s3://`.

        Just after the start, the first write to a second bucket can take 15 seconds.
        """
        name = f"bucket-{secrets.token_hex(4)}"
        self.fs.create_dir(name)
        return f"s3://{name}"


def done(futures):
    """Waits for an operation of Kafka's `AdminClient`."""
    return [future.result(DEADLINE_S) for future in futures.values()]


def self_signed(directory):
    """Writes a certificate for the loopback address and its key, and returns both paths."""
    from cryptography import x509
    from cryptography.hazmat.primitives import hashes, serialization
    from cryptography.hazmat.primitives.asymmetric import ec

    key, name = ec.generate_private_key(ec.SECP256R1()), x509.Name.from_rfc4514_string("CN=test")
    now, day = datetime.datetime.now(datetime.UTC), datetime.timedelta(days=1)
    unsigned = x509.CertificateBuilder(name, name, key.public_key(), x509.random_serial_number(), now - day, now + day)
    hosts = x509.SubjectAlternativeName([x509.IPAddress(ipaddress.ip_address(HOST))])
    certificate = unsigned.add_extension(hosts, critical=False).sign(key, hashes.SHA256())
    pem, paths = serialization.Encoding.PEM, (directory / "certificate.pem", directory / "key.pem")
    paths[0].write_bytes(certificate.public_bytes(pem))
    paths[1].write_bytes(key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()))
    return paths


@pytest.fixture(scope="session")
def kafka():
    if not Kafka.is_available():
        pytest.skip("skip[no-java]: Kafka needs Java, and is fetched with Maven")
    with Kafka() as server:
        yield server


@pytest.fixture(scope="session")
def postgresql():
    if not Postgresql.programs():
        pytest.skip("skip[no-postgresql]: its server is not installed")
    with Postgresql() as server:
        yield server


@pytest.fixture(scope="session")
def s3():
    if not S3.is_available():
        pytest.skip("skip[no-seaweedfs]: SeaweedFS is fetched with micromamba")
    with S3() as server:
        yield server
