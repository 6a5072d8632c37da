"""A governed project keeps its record of reads through failovers, erasures, restores and retention."""

import contextlib
import json
import time
from collections import Counter

import lineate
import pytest
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import padding, rsa
from identity_provider import encoded, until
from program import Lineate, free_port, serving

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore::lineate.DataWarning")]

DEFINITIONS = """
project: credit
entities: [{name: customer, keys: [{name: id, type: int64}]}]
views: [{name: people, entity: customer, event_time: at, features: [{name: income, type: float64}]}]
services: [{name: scoring, features: [people.income]}]
"""
ROWS = "id,at,income\n" + "".join(f"{key},2024-01-01T00:00:00Z,{key}\n" for key in range(20))
LOOKUPS = "SELECT caller, requests FROM system.reads WHERE action = 'lookup' AND object LIKE 'service:%'"
ISSUER = "https://jobs.example.com"


def calling(server, token):
    return Lineate(server.directory, ("--addr", server.address, "--token", token))


def govern(server):
    """Loads some rows, and returns the token of the operator."""
    server.client.json("apply", "-", stdin=DEFINITIONS)
    server.client.write("people.csv", ROWS)
    server.client.json("ingest", "people", "people.csv")
    server.client.json("access", "govern", "credit", "--keep", "400d")
    return server.client.json("access", "grant", "admin", "--role", "operate")["token"]


def lookups(program):
    """The number of recorded lookups of each caller."""
    run, sums = program.run("sql", LOOKUPS, "--csv"), Counter()
    assert run.code == 0, run
    for line in run.stdout.splitlines()[1:]:
        caller, requests = line.split(",")
        sums[caller] += int(requests)
    return sums


def readers(program, key):
    """The callers that a report names as certain readers of a customer."""
    directory = program.directory / f"report{time.time_ns()}"
    program.json("report", "--entity", f"customer={key}", "--output", directory)
    reads = map(json.loads, (directory / "reads.ndjson").read_text().splitlines())
    return {read["caller"] for read in reads if read["certain"] and read["object"].startswith("service:")}


def signed_token(keys_file, subject):
    """Writes a new public key, and returns a token that it verifies."""
    key = rsa.generate_private_key(65_537, 2_048)
    public = {"kty": "RSA", "kid": "k", "e": "AQAB", "n": encoded(key.public_key().public_numbers().n.to_bytes(256))}
    keys_file.write_text(json.dumps({"keys": [public]}))
    claims = {"iss": ISSUER, "aud": "lineate", "sub": subject, "exp": int(time.time()) + 3_600}
    text = ".".join(encoded(json.dumps(part).encode()) for part in ({"alg": "RS256", "kid": "k"}, claims))
    return f"{text}.{encoded(key.sign(text.encode(), padding.PKCS1v15(), hashes.SHA256()))}"


def test_reads_on_followers_count_once_after_a_failover_and_on_a_new_node(tmp_path):
    job, port = signed_token(tmp_path / "jobs.jwks", "nightly"), free_port(1, 2, 3)
    provider = {"name": "jobs", "issuer": ISSUER, "audience": "lineate", "keys_file": "jobs.jwks"}
    with contextlib.ExitStack() as running:

        def start(node, count):
            peers = ", ".join(f'{other + 1}: "127.0.0.1:{port + other}"' for other in range(count))
            cluster = f"{{node: {node}, nodes: {{{peers}}}, election_timeout: 4s}}"
            (tmp_path / f"{node}.yaml").write_text(f"oidc: [{json.dumps(provider)}]\ncluster: {cluster}\n")
            return running.enter_context(serving(tmp_path, f"node{node}", LINEATE_CONFIG=f"{node}.yaml"))

        nodes = {node: start(node, 3) for node in (1, 2, 3)}
        nodes[1].client.json("cluster", "found")
        token = govern(nodes[1])
        admin = {node: calling(server, token) for node, server in nodes.items()}
        admin[1].json("access", "grant", "user:jobs:nightly", "--role", "write", "--project", "credit")
        admin[1].json("cluster", "lead", "1")
        with lineate.connect(nodes[2].address, token=job) as store:
            store.promote(store.register_model("risk"), "production")
            log = store.log_predictions("risk@production")
            log.add(store.get("scoring", {"id": [7, 8]}), [0.875, 0.25], ids=["p7", "p8"])
            log.close()
            explained = calling(nodes[3], job).json("explain", "p7")
            assert explained["features"]["people__income"]["files"] == ["people.csv"]
            for _ in range(9):
                store.get("scoring", {"id": 7})
            # Unless an interval has just ended, the follower still has these lookups in its buffer.
            nodes[1].kill()
        expected = {"user:jobs:nightly": 10}
        until(lambda: admin[2].run("sql", LOOKUPS).code == 0 and lookups(admin[2]).total() >= 10)

        # The new node takes the vote of the dead one.
        for node in (2, 3):
            nodes[node].stop()
            nodes[node] = start(node, 4)
        nodes[4] = start(4, 4)
        admin = {node: calling(nodes[node], token) for node in (2, 3, 4)}
        until(lambda: admin[2].run("show").code == 0)
        admin[2].json("cluster", "replace", "4", "--vote-of", "1")
        admin[2].json("cluster", "remove", "1")
        for node, program in admin.items():
            assert lookups(program) == expected
            assert (readers(program, 7), readers(program, 9)) == ({"user:jobs:nightly"}, set())
            assert calling(nodes[node], job).json("explain", "p7") == explained
            found = calling(nodes[node], job).run("recall", "load:l1", "--predictions", "--format", "json")
            assert {one["prediction_id"] for one in json.loads(found.stdout)["predictions"]} == {"p7", "p8"}
        admin[4].json("explain", "p7", "--output", "decision.zip")
        admin[2].json("cluster", "compare")
        admin[4].verified()


def test_sealed_reads_follow_erasures_restores_and_the_last_keep(tmp_path):
    with serving(tmp_path) as server:
        admin = calling(server, govern(server))
        token = admin.json("access", "grant", "ada", "--role", "read", "--project", "credit")["token"]
        with lineate.connect(server.address, token=token) as store:
            # Each erasure seals the tags, so that there are enough segments for a compaction.
            for key in range(10):
                store.get("scoring", {"id": [key, 18, 19]})
                assert lookups(admin) == {"ada": key + 1}
                admin.json("erase", "--entity", f"customer={key}", "--order", "a request", "--yes")
        assert (readers(admin, 0), readers(admin, 19)) == (set(), {"ada"})
        admin.verified()
        admin.json("backup", "backups")
        admin.json("erase", "--entity", "customer=18", "--order", "a request", "--yes")
        admin.json("access", "revoke", "ada")
        admin.json("erase", "agent:ada", "--what", "principal", "--yes")

    store, restored = Lineate(tmp_path), Lineate(tmp_path, ("--data-dir", "restored"))
    restored.json("restore", "backups", "--erasures-from", "store")
    for program in (store, restored):
        assert lookups(program) == {"(erased)": 10}
        assert (readers(program, 18), readers(program, 19)) == (set(), {"(erased)"})
        program.verified()

    store.json("access", "govern", "credit", "--stop")
    store.json("get", "scoring", "--entity", "id=19")
    assert lookups(store) == {"(erased)": 10}
    store.json("access", "govern", "credit", "--keep", "1s")
    store.json("access", "govern", "credit", "--stop")
    until(lambda: not lookups(store))
    store.verified()
