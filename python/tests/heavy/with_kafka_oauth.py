"""OAuth with Apache Kafka. Its default validator takes unsigned tokens, but checks their subject and their expiry."""

import base64
import http.server
import json
import threading
import time

import installed
import lineate
import pytest
from program import DEADLINE_S
from source_servers import HOST, Kafka
from test_source_kafka import World, open_connection, payment

pytestmark = pytest.mark.filterwarnings("ignore::lineate.DataWarning")

# A client renews its session in the last tenth of this time, which must be long enough on a busy machine.
LIFETIME_S = 30
# With the last setting, the broker ends a session when its token expires.
SETTINGS = """
sasl.enabled.mechanisms=OAUTHBEARER
listener.name.secure.oauthbearer.sasl.jaas.config=\
org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required unsecuredLoginStringClaim_sub="broker";
connections.max.reauth.ms=3600000
"""


class KafkaWithOAuth(Kafka):
    def prepare(self):
        super().prepare()
        with (self.directory / "broker.properties").open("a") as settings:
            settings.write(SETTINGS)


class TokenRequest(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        parts = [{"alg": "none"}, {"sub": Kafka.USER, "exp": time.time() + LIFETIME_S}]
        token = "".join(
            base64.urlsafe_b64encode(json.dumps(part).encode()).decode().rstrip("=") + "." for part in parts
        )
        self.server.tokens.append(token)
        self.send_response_only(200)
        self.end_headers()
        self.wfile.write(json.dumps({"access_token": token, "expires_in": LIFETIME_S}).encode())


@pytest.fixture
def provider():
    with http.server.ThreadingHTTPServer((HOST, 0), TokenRequest) as provider:
        provider.tokens = []
        threading.Thread(target=provider.serve_forever, daemon=True).start()
        yield provider
        provider.shutdown()


def test_a_source_signs_in_and_outlasts_its_tokens(provider, tmp_path):
    installed.required("java")
    secret = tmp_path / "oauth.secret"
    secret.write_text("the-secret-of-the-client")
    with KafkaWithOAuth() as broker:
        connection = open_connection(broker) | {
            "kafka": broker.secure_brokers,
            "options": {
                "security.protocol": "SASL_SSL",
                "ssl.ca.location": str(broker.certificate),
                "sasl.mechanism": "OAUTHBEARER",
                "sasl.oauthbearer.token.endpoint.url": f"http://{HOST}:{provider.server_port}/token",
                "sasl.oauthbearer.client.id": "lineate",
            },
            "secret_files": {"sasl.oauthbearer.client.secret": str(secret)},
        }
        with lineate.open(tmp_path / "store", connections=[connection]) as store:
            world = World(broker, None, store)
            topic = broker.topic()
            world.follow(topic)
            store.wait_for_source(topic, timeout=DEADLINE_S)
            # A reader that has failed cannot start again without it.
            secret.unlink()
            first_tokens = len(provider.tokens)

            end = time.monotonic() + 2.5 * LIFETIME_S
            sent = 0
            while time.monotonic() < end:
                world.send(topic, [payment(sent)])
                sent += 1
                assert store.wait_for_source(topic, timeout=DEADLINE_S).state == "following"
            assert sorted(store.history(topic).to_arrow()["id"].to_pylist()) == list(range(sent))
            assert len(provider.tokens) > first_tokens
