"""Old files in object stores, as moto answers for S3, and Azurite for Azure."""

import base64
import contextlib
import email.utils
import hashlib
import hmac
import json
import os
import random
import re
import shutil
import socket
import subprocess
import sys
import time
import urllib.parse
import urllib.request
from collections.abc import Callable, Iterator
from dataclasses import dataclass

import installed
import pytest
from program import DEADLINE_S, Lineate, Server, copied, environment, free_port, serving

DEFINITIONS = """
project: shop
entities: [{name: customer, keys: [{name: customer, type: int64}]}]
views: [{name: notes, entity: customer, event_time: at, features: [{name: text, type: string}]}]
services: [{name: texts, features: [notes.text]}]
"""
CUSTOMERS = 2_000
# Moves files at once, and logs much.
SETTINGS = "objects: {after: 0s}\ntelemetry: {log: debug}\n"
S3_CREDENTIALS = {"AWS_ACCESS_KEY_ID": "the-key-of-this-test", "AWS_SECRET_ACCESS_KEY": "the-secret-of-this-test"}
# Azurite has this one account.
ACCOUNT = "devstoreaccount1"
ACCOUNT_KEY = "Eby8vdM02xNOcqFlqUwJPLlmEtlCDXJ1OUzFT50uSRZ6IFsuFq2UVErCz4I6tq/K1SZFPTOtr/KBHBeksoGMGw=="


@dataclass
class Bucket:
    """A bucket, or a container."""

    address: str
    """Of the object store."""
    settings: dict[str, str]
    """What a server needs in its environment."""
    secret: str
    listed: Callable[[], str]
    """Returns its content as XML."""

    def files(self) -> set[str]:
        """The names of the objects with files, without their parts."""
        return set(re.findall(r"<(?:Key|Name)>(lineate/[^/<]*/[^/<]*)/[^/<]*<", self.listed()))


def asked(address: str, method: str = "GET", data: bytes | None = None, **headers: str) -> str:
    named = {name.replace("_", "-"): value for name, value in headers.items()}
    request = urllib.request.Request(address, data, {"Content-Type": "text/plain"} | named, method=method)
    with urllib.request.urlopen(request, timeout=DEADLINE_S) as answer:
        return answer.read().decode()


@contextlib.contextmanager
def started(*command: str) -> Iterator[str]:
    """Runs a program that listens on a port, and returns its address."""
    port = free_port()
    words = [word.replace("PORT", str(port)) for word in command]
    process = subprocess.Popen(words, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)

    def listens() -> bool:
        with socket.socket() as client:
            return client.connect_ex(("127.0.0.1", port)) == 0

    try:
        until(listens)
        yield f"http://127.0.0.1:{port}"
    finally:
        process.kill()
        process.wait()


def bucket_of_s3(address: str, listed: Callable[[], str]) -> Bucket:
    settings = {
        "LINEATE_OBJECTS": "s3://bucket/lineate",
        "AWS_ENDPOINT_URL": address,
        "AWS_ALLOW_HTTP": "true",
        "AWS_REGION": "us-east-1",
    }
    return Bucket(address, settings | S3_CREDENTIALS, "of-this-test", listed)


@contextlib.contextmanager
def s3() -> Iterator[Bucket]:
    with started(sys.executable, "-m", "moto.server", "-H", "127.0.0.1", "-p", "PORT") as address:
        asked(f"{address}/bucket", "PUT")
        yield bucket_of_s3(address, lambda: asked(f"{address}/bucket?list-type=2"))


@contextlib.contextmanager
def azure() -> Iterator[Bucket]:
    if not shutil.which("npm"):
        pytest.skip("skip[no-npm]: Azurite is fetched with npm")
    azurite = str(installed.azurite())
    options = ("--inMemoryPersistence", "--skipApiVersionCheck", "--silent", "--disableTelemetry")
    with started(azurite, "--blobHost", "127.0.0.1", "--blobPort", "PORT", *options) as address:

        def signed(method: str, **parameters: str) -> str:
            """A request for the container, signed as Azure wants it. The parameters are in order."""
            date, version = email.utils.formatdate(usegmt=True), "2021-08-06"
            lines = [method, *[""] * 4, "text/plain", *[""] * 6, f"x-ms-date:{date}", f"x-ms-version:{version}"]
            lines += [f"/{ACCOUNT}/{ACCOUNT}/container", *(f"{name}:{value}" for name, value in parameters.items())]
            signature = hmac.digest(base64.b64decode(ACCOUNT_KEY), "\n".join(lines).encode(), hashlib.sha256)
            return asked(
                f"{address}/{ACCOUNT}/container?{urllib.parse.urlencode(parameters)}",
                method,
                x_ms_date=date,
                x_ms_version=version,
                Authorization=f"SharedKey {ACCOUNT}:{base64.b64encode(signature).decode()}",
            )

        signed("PUT", restype="container")
        settings = {
            "LINEATE_OBJECTS": "az://container/lineate",
            "AZURE_STORAGE_USE_EMULATOR": "true",
            "AZURITE_BLOB_STORAGE_URL": address,
        }
        yield Bucket(address, settings, ACCOUNT_KEY, lambda: signed("GET", comp="list", restype="container"))


def until(happened: Callable[[], object]) -> None:
    end = time.monotonic() + DEADLINE_S
    while not happened():
        assert time.monotonic() < end, "it did not happen"
        time.sleep(0.1)


def load(place: Lineate, client: Lineate) -> None:
    """Loads a file that is large enough to be moved."""
    choose = random.Random(7)
    notes = [
        {"customer": customer, "at": "2024-01-01T00:00:00Z", "text": choose.randbytes(600).hex()}
        for customer in range(CUSTOMERS)
    ]
    client.json("apply", place.write("definitions.yaml", DEFINITIONS))
    client.json("ingest", "notes", place.write("notes.ndjson", "\n".join(map(json.dumps, notes))))


@contextlib.contextmanager
def served(place: Lineate, bucket: Bucket) -> Iterator[Server]:
    """A server that moves files at once and logs much, with a file that is large enough."""
    settings = place.write("lineate.yaml", SETTINGS)
    # A bucket without TLS must work on a machine without authorities.
    no_authorities = {"SSL_CERT_FILE": os.devnull, "SSL_CERT_DIR": os.devnull}
    with serving(place.directory, LINEATE_CONFIG=str(settings), **no_authorities, **bucket.settings) as server:
        load(place, server.client)
        yield server
    files = [path for path in place.directory.rglob("*") if path.is_file()]
    assert [path for path in files if bucket.secret.encode() in path.read_bytes()] == []


@pytest.mark.parametrize("store", [s3, pytest.param(azure, marks=pytest.mark.long)])
def test_files_move_to_a_bucket_until_their_rows_are_erased(place, store):
    with store() as bucket:
        with served(place, bucket) as server:
            client = server.client

            def has_moved() -> bool:
                return client.json("cluster", "status")["moved_files"] == 1

            until(has_moved)
            (moved,) = bucket.files()
            client.verified()
            client.json("backup", "backups")
            erased = client.json("erase", "--entity", "customer=7", "--order", "a letter", "--yes")
            assert erased["left"] == [] and moved not in bucket.files()
            until(has_moved)
            client.verified()

        # A command that opens the store itself reads the file there as well, if it knows the place.
        there = environment(**bucket.settings)
        for env, expected in ((there, set()), (environment(), {"unavailable"})):
            run = place.run("verify", "--format", "json", env=env)
            assert {finding["kind"] for finding in run.findings()} == expected, run
        entities = ("--entity", "customer=7", "--entity", "customer=8")
        run = place.run("get", "texts", *entities, "--format", "json", env=there)
        found = [entity["features"]["notes__text"]["status"] for entity in run.document()["entities"]]
        assert found == ["absent", "present"]

    # The backup has the file.
    restored = Lineate(place.directory, ("--data-dir", "restored"))
    restored.json("restore", "backups", "--no-later-erasures")
    restored.verified()


# Not s3s-fs: it checks the condition of a write and writes without a lock, so two claims at the same time can both win.
@pytest.mark.long
@pytest.mark.parametrize("store", [s3, azure])
def test_only_one_of_two_copies_of_a_store_changes_its_bucket(place, store):
    load(place, place)
    copied(place.directory / "store", place.directory / "copy")
    settings = str(place.write("lineate.yaml", SETTINGS))
    with store() as bucket, contextlib.ExitStack() as running:
        variables = {"LINEATE_CONFIG": settings, **bucket.settings}
        servers = [running.enter_context(serving(place.directory, name, **variables)) for name in ("store", "copy")]

        def moved_files() -> int:
            return sum(server.client.json("cluster", "status")["moved_files"] for server in servers)

        until(moved_files)
        # From now on, only the claim to the bucket changes. It is renewed if no other server has written it meanwhile.
        claimed = bucket.listed()
        until(lambda: bucket.listed() != claimed)
        assert (moved_files(), len(bucket.files())) == (1, 1)


@pytest.mark.long
def test_a_store_works_without_its_bucket(place):
    with s3() as bucket:
        # From now on, it knows no credentials.
        asked(f"{bucket.address}/moto-api/reset-auth", "POST", b"0")
        with served(place, bucket) as server:

            def health() -> dict:
                return json.loads(asked(f"http://{server.address}/health"))

            until(lambda: health()["reasons"])
            refused = "the object store cannot be used: the credentials are refused, or do not allow this"
            assert (health()["state"], health()["reasons"]) == ("ready", [refused])
            server.client.verified()
