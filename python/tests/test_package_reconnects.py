"""The Python package behind a load balancer, with TLS files that are wrong or change, and with interrupted uploads."""

import contextlib
import gc
import shutil
import socket
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import lineate
import pytest
from lineate import _upload, _wire
from lineate._connection import Access, Retry
from lineate._tls import TlsFiles
from program import DEADLINE_S, Lineate, Server, free_port, serving
from test_package_lookups import REQUEST, forbid_grpc

VIEW = lineate.View("v", lineate.Entity("user", {"k": "int64"}), {"x": "int64"})
ROW = {"k": 1, "event_timestamp": "2024-01-01T00:00:00Z", "x": 7}


class Balancer:
    """Passes each new TCP connection to `target`, and leaves open ones alone."""

    def __init__(self, target: str) -> None:
        self.target = target
        self.connections: list[threading.Thread] = []
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{self._listener.getsockname()[1]}"
        threading.Thread(target=self._accept, daemon=True).start()

    def close(self) -> None:
        with self._listener, contextlib.suppress(OSError):
            self._listener.shutdown(socket.SHUT_RDWR)

    def _accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                relay = threading.Thread(target=self._relay, args=[self._listener.accept()[0]], daemon=True)
                self.connections.append(relay)
                relay.start()

    def _relay(self, client: socket.socket) -> None:
        host, port = self.target.split(":")
        with client, contextlib.suppress(OSError), socket.create_connection((host, int(port))) as node:
            answers = threading.Thread(target=self._copy, args=[node, client], daemon=True)
            answers.start()
            self._copy(client, node)
            answers.join()

    @staticmethod
    def _copy(source: socket.socket, target: socket.socket) -> None:
        with contextlib.suppress(OSError):
            while data := source.recv(65_536):
                target.sendall(data)
        with contextlib.suppress(OSError):
            target.shutdown(socket.SHUT_RDWR)


@pytest.fixture(scope="module")
def plain(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    with serving(tmp_path_factory.mktemp("plain")) as server:
        with lineate.connect(server.address) as store:
            store.apply(VIEW, lineate.Service("s", [VIEW]), quiet=True)
            store.push(VIEW, ROW)
        yield server


@pytest.fixture(scope="module")
def keys(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Has the certificates of two authorities in `old` and `new`, each with the settings of a server."""
    place = Lineate(tmp_path_factory.mktemp("keys"), ())
    for name in ("old", "new"):
        made = place.directory / name
        assert place.run("cluster", "certificates", "--output", made).code == 0
        files = f"certificate: {made}/node-1.pem, key: {made}/node-1.key, authority: {made}/authority.pem"
        place.write(f"{name}.yaml", f"tls: {{{files}}}")
    return place.directory


@pytest.fixture(scope="module")
def secured(keys: Path) -> Iterator[Server]:
    with serving(keys, LINEATE_CONFIG="old.yaml") as server:
        yield server


@pytest.fixture
def balancer(plain: Server) -> Iterator[Balancer]:
    with contextlib.closing(Balancer(plain.address)) as made:
        yield made


def time_out(store: lineate.Store, server: Server) -> None:
    with server.paused(), pytest.raises(lineate.TimedOutError):
        store._client.connection.call("Admin.Health", _wire.HealthRequest(), timeout_s=0.05)


def test_a_client_of_a_balancer_leaves_a_node_that_is_not_ready(plain: Server, balancer: Balancer, keys: Path) -> None:
    port = free_port(1, 2)
    nodes = ", ".join(f"{number + 1}: '127.0.0.1:{port + number}'" for number in range(3))
    (keys / "waiting.yaml").write_text(f"cluster: {{node: 1, nodes: {{{nodes}}}}}")
    with serving(keys, "waiting", LINEATE_CONFIG="waiting.yaml") as waiting:
        for ask in (lambda one: one.get("s", {"k": 1}), lambda one: one.views()):
            balancer.target = waiting.address
            with lineate.connect(balancer.address) as store:
                balancer.target = plain.address
                assert ask(store)


def test_timeouts_replace_a_connection_once(plain: Server, balancer: Balancer, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("lineate._connection._RECONNECT_PAUSE_S", 3600, raising=False)
    with lineate.connect(balancer.address) as store:
        for _ in range(3):
            time_out(store, plain)
            assert store.views()
        old, _new = balancer.connections
        gc.collect()
        old.join(DEADLINE_S)
        assert not old.is_alive()


def test_a_stream_outlives_a_reconnect_but_not_the_store(plain: Server, balancer: Balancer) -> None:
    with lineate.connect(balancer.address) as store:
        holds = store._client.connection.stream("Store.HoldUploads", _wire.HoldUploadsRequest())
        next(holds)
        time_out(store, plain)
        assert store.views()
        gc.collect()
        assert [one.is_alive() for one in balancer.connections] == [True, True]
    with pytest.raises(lineate.UnavailableError, match="Channel closed"):
        next(holds)


def test_stale_lookups_keep_their_connection(plain: Server, balancer: Balancer) -> None:
    with lineate.connect(balancer.address) as store:
        store.get("s", {"k": 1}, stale="1h")
        balancer.close()
        time_out(store, plain)
        assert store.get("s", {"k": 1}, stale="1h")[0] == {"v__x": 7}


@pytest.mark.long
def test_a_request_with_tls_leaves_a_node_that_hangs(secured: Server, keys: Path) -> None:
    with serving(keys, "second", LINEATE_CONFIG="old.yaml") as second:
        both = f"{secured.address},{second.address}"
        # By default, gRPC waits a minute for the answer to a ping.
        with lineate.connect(both, tls_ca=keys / "old/authority.pem", timeout="40s") as store:
            with (secured, second)[store._client.connection.current].paused():
                assert store.views() == []


def test_changed_tls_files_are_read_again(keys: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    address = f"127.0.0.1:{free_port()}"
    monkeypatch.chdir(shutil.copytree(keys / "old", tmp_path / "client"))
    with serving(tmp_path, listen=address, LINEATE_CONFIG=str(keys / "old.yaml")) as server:
        store = lineate.connect(address, tls_ca="authority.pem", tls_cert="node-2.pem", tls_key="node-2.key")
        server.kill()
    monkeypatch.chdir(tmp_path)
    shutil.copytree(keys / "new", "client", dirs_exist_ok=True)
    with serving(tmp_path, listen=address, LINEATE_CONFIG=str(keys / "new.yaml")), store:
        assert store.views() == []


@pytest.fixture
def patient_handshakes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("lineate._http._CONNECT_TIMEOUT_S", DEADLINE_S)


def is_answered_fast(address: str, *files: Path) -> bool:
    access = Access(None, *map(str, files))
    with contextlib.closing(access.lookups(address, [], of_cluster=False, files=TlsFiles(access.pem))) as lookups:
        try:
            return lookups.look_up(REQUEST, DEADLINE_S) is not None
        except lineate.NotFoundError:
            return True


@pytest.mark.usefixtures("patient_handshakes")
def test_fast_lookups_verify_both_ends(
    secured: Server, plain: Server, keys: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    authority = keys / "old/authority.pem"
    monkeypatch.setenv("SSL_CERT_FILE", str(authority))
    assert is_answered_fast(secured.address, authority)
    assert not is_answered_fast(secured.address, keys / "new/authority.pem")
    assert not is_answered_fast(secured.address.replace("127.0.0.1", "[::ffff:127.0.0.1]"), authority)
    assert not is_answered_fast(secured.address, authority, keys / "new/node-2.pem", keys / "new/node-2.key")
    assert not is_answered_fast(secured.address, authority, keys / "old/node-2.pem")
    assert not is_answered_fast(plain.address, authority)


@pytest.mark.usefixtures("patient_handshakes")
def test_fast_lookups_show_the_current_certificate(keys: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    place, address = Lineate(tmp_path), f"127.0.0.1:{free_port()}"
    place.json("init")
    place.json("access", "grant", "admin", "--role", "operate")
    forbid_grpc(monkeypatch)
    monkeypatch.setattr("lineate._http._IDLE_S", -1)
    monkeypatch.chdir(shutil.copytree(keys / "old", tmp_path / "client"))
    with contextlib.ExitStack() as stack:
        store = None
        for name in ("old", "new"):
            shutil.copytree(keys / name, ".", dirs_exist_ok=True)
            with serving(tmp_path, listen=address, LINEATE_CONFIG=str(keys / f"{name}.yaml")) as server:
                files: dict[str, Any] = {"tls_ca": "authority.pem", "tls_cert": "node-2.pem", "tls_key": "node-2.key"}
                store = store or stack.enter_context(lineate.connect(address, **files))
                with pytest.raises(lineate.PermissionDeniedError, match="`node-2` has a certificate"):
                    store._client.connection.look_up(REQUEST)
                server.kill()


def test_a_lookup_works_after_its_key_was_removed(secured: Server, keys: Path, tmp_path: Path) -> None:
    old, key = keys / "old", Path(shutil.copy(keys / "old/node-2.key", tmp_path))
    with lineate.connect(
        secured.address, tls_ca=old / "authority.pem", tls_cert=old / "node-2.pem", tls_key=key
    ) as store:
        key.unlink()
        with pytest.raises(lineate.NotFoundError):
            store._client.connection.look_up(REQUEST)


def test_a_removed_tls_file_keeps_its_content(secured: Server, keys: Path, tmp_path: Path) -> None:
    authority = Path(shutil.copy(keys / "old/authority.pem", tmp_path))
    with lineate.connect(secured.address, tls_ca=authority) as store:
        authority.unlink()
        time_out(store, secured)
        assert store.views() == []


@pytest.mark.parametrize(
    ("files", "said"),
    [
        ([], "takes TLS only"),
        (["new/authority.pem"], "certificate of .* is not accepted"),
        (["old.yaml"], "`tls_ca` has no certificate"),
        (["old/authority.pem", "new/node-2.pem", "new/node-2.key"], "refuses this client"),
        (["old/authority.pem", "old/node-2.pem", "new/node-2.key"], "not a certificate and its"),
    ],
)
def test_a_mistake_with_tls_is_named(secured: Server, keys: Path, files: list[str], said: str) -> None:
    paths = (keys / name for name in files)
    options: dict[str, Any] = dict(zip(("tls_ca", "tls_cert", "tls_key"), paths, strict=False))
    with pytest.raises(lineate.UnavailableError, match=said):
        lineate.connect(secured.address, **options)


def test_a_wrong_name_and_a_server_without_tls_are_named(secured: Server, plain: Server, keys: Path) -> None:
    other_name = secured.address.replace("127.0.0.1", "[::ffff:127.0.0.1]")
    for address, said in [(other_name, "mismatch"), (plain.address, "does not answer with TLS")]:
        with pytest.raises(lineate.UnavailableError, match=said):
            lineate.connect(address, tls_ca=keys / "old/authority.pem")


def test_an_interrupted_upload_is_retried_a_few_times(plain: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    requests, left = _upload._requests, Retry.ATTEMPTS + 2

    def interrupted(*arguments: Any) -> Iterator[Any]:
        nonlocal left
        left -= 1
        return (request for request in requests(*arguments) if left < 0 or not request.last)

    monkeypatch.setattr(_upload, "_requests", interrupted)
    monkeypatch.setattr(Retry, "_LONGEST_PAUSE_S", 0.0)
    file = plain.client.write("rows.csv", "k,event_timestamp,x\n2,2024-01-01T00:00:00Z,1\n")
    before = plain.client.rows()
    with lineate.connect(plain.address) as store:
        with pytest.raises(lineate.InvalidError, match="the upload was interrupted"):
            store.ingest(VIEW, file)
        assert store.ingest(VIEW, file) == 1
    assert plain.client.rows() == before + 1


def test_an_interrupted_request_in_pieces_counts_as_a_lost_connection(plain: Server) -> None:
    with lineate.connect(plain.address) as store, pytest.raises(lineate.InvalidError, match="last piece") as raised:
        list(store._client.connection.stream("Online.GetFeaturesInPieces", iter([_wire.Piece(data=b"a")])))
    assert raised.value._is_lost_connection
