"""npm's `oidc-provider` on loopback, with keys that the tests make."""

import base64
import json
import re
import secrets
import shutil
import subprocess
import time
import urllib.parse
import urllib.request
from pathlib import Path

import installed
import pytest
from cryptography.hazmat.primitives.asymmetric import rsa
from program import DEADLINE_S, free_port


def encoded(content: bytes) -> str:
    return base64.urlsafe_b64encode(content).decode().rstrip("=")


def new_key(name: str) -> dict:
    """A private key for RS256, as a JWK."""
    key = rsa.generate_private_key(65_537, 2_048).private_numbers()
    numbers = {"n": key.public_numbers.n, "e": key.public_numbers.e, "d": key.d, "p": key.p, "q": key.q}
    numbers |= {"dp": key.dmp1, "dq": key.dmq1, "qi": key.iqmp}
    parts = {part: encoded(number.to_bytes((number.bit_length() + 7) // 8)) for part, number in numbers.items()}
    return {"kty": "RSA", "kid": name, **parts}


def until(read):
    """Waits until a function returns something true, and returns that."""
    deadline = time.monotonic() + DEADLINE_S
    while not (value := read()):
        assert time.monotonic() < deadline, "the state was not reached"
        time.sleep(0.05)
    return value


class Provider:
    """It keeps its address and its secret when it is started again. `console` is the one that browsers return to."""

    def __init__(self, directory: Path, console: str):
        if not shutil.which("npm"):
            pytest.skip("skip[no-npm]: the provider for sign-in is fetched with npm")
        self._script = installed.npm("oidc") / "provider.mjs"
        self._directory, self._console, self._port = directory, console, free_port()
        self._process = None
        self.scopes = ["groups"]
        self.issuer = f"http://127.0.0.1:{self._port}"
        # A client must escape some of these characters.
        self.secret = secrets.token_urlsafe(32) + "+/:%"

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.stop()

    def start(self, *keys: dict, renewed_s: int | None = None) -> None:
        """Publishes these keys, and signs with the first one. With `renewed_s`, it renews sign-ins for that long."""
        self.stop()
        self.scopes = ["groups", "offline_access"] if renewed_s else ["groups"]
        settings, log = self._directory / "provider.json", self._directory / "provider.log"
        clients = {"consoles": [self._console], "secret": self.secret}
        settings.write_text(json.dumps({"port": self._port, "keys": keys, "renewed_s": renewed_s, **clients}))
        with log.open("wb") as output:
            words = [installed.required("node"), self._script, settings]
            self._process = process = subprocess.Popen(words, stdout=output, stderr=output)
        until(lambda: "listening" in log.read_text() or process.poll() is not None)
        assert process.poll() is None, log.read_text()

    def stop(self) -> None:
        if self._process:
            self._process.kill()
            self._process.wait()

    def token(self, client: str = "nightly", audience: str = "lineate") -> str:
        """A token for a workload. Those of the client `brief` last for a second."""
        form = urllib.parse.urlencode({"grant_type": "client_credentials", "resource": f"urn:{audience}"})
        password = base64.b64encode(f"{client}:{urllib.parse.quote_plus(self.secret)}".encode()).decode()
        request = urllib.request.Request(f"{self.issuer}/token", form.encode(), {"authorization": f"Basic {password}"})
        return json.loads(_read(request))["access_token"]

    def set_accounts(self, **accounts: list[str] | None) -> None:
        """Sets the groups of some people. None disables a person."""
        settings, changed = self._directory / "provider.json", self._directory / "provider.new"
        changed.write_text(json.dumps(json.loads(settings.read_text()) | {"accounts": accounts}))
        changed.replace(settings)

    def refresh_tokens(self) -> list[str]:
        """Those that it has issued since it started."""
        return re.findall(r"^refresh token (\S+)$", (self._directory / "provider.log").read_text(), re.MULTILINE)

    def public_keys(self) -> bytes:
        return _read(f"{self.issuer}/jwks")

    def fetches(self) -> int:
        """How often its keys were fetched since it started."""
        return (self._directory / "provider.log").read_text().count("keys fetched")


def _read(request) -> bytes:
    without_proxy = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with without_proxy.open(request, timeout=DEADLINE_S) as response:
        return response.read()
