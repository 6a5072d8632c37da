"""Connections to the nodes of a cluster, and retries.

One node is in use at a time. If it fails, it is the next one's turn. Retries go on for longer than a cluster takes to
elect a leader, and end soon if too few nodes are left to elect one. A node that is only busy stays in use, and the
next one gets this request.

After a failure, the connections to that address are replaced: a load balancer may choose another node, and the TLS
files may have changed. Requests in flight finish on the old connections.

Every request has an end: a timeout, or for a stream of answers a limit on the silence of the server.
"""

from __future__ import annotations

import os
import queue
import random
import re
import threading
import time
import weakref
from collections.abc import Callable, Generator
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import quote

import grpc

from . import _fork, _release, _wire
from ._http import LOOKUP, HttpLookups
from ._local import local_path
from ._progress import Progress, shown
from ._silence import EMPTY, KEEP_ALIVE, SilenceWatch, non_empty
from ._spread import Holders, Spread
from ._tls import Handshakes, TlsFiles, handshake_problem
from ._token import Headers
from .errors import InvalidError, LineateError, TimedOutError, UnavailableError, closed, from_rpc, lost_connection

DEFAULT_ADDRESS = "127.0.0.1:7401"

_UNIX = "unix:"
_MESSAGE_BYTES = 17 * 1024 * 1024
_ANSWER_TIMEOUT_S = 10
_HEAD_START_S = 0.3
"""How long a server has to answer before the next one is asked as well."""
_OPTIONS = [
    ("grpc.max_receive_message_length", _MESSAGE_BYTES),
    ("grpc.max_send_message_length", _MESSAGE_BYTES),
    # Retries have their own pauses, so a server that is back is found at once.
    ("grpc.initial_reconnect_backoff_ms", 50),
    ("grpc.max_reconnect_backoff_ms", 500),
    # Despite its name, this is no pause, but the time that connecting and the handshakes may take.
    ("grpc.min_reconnect_backoff_ms", 5_000),
    # A node that restarts can get a new IP address. The default is 30 seconds.
    ("grpc.dns_min_time_between_resolutions_ms", 500),
    ("grpc.enable_http_proxy", 0),
    # Otherwise older releases of gRPC let a new channel in a fork share the connection of the parent.
    ("grpc.use_local_subchannel_pool", 1),
]
_LOOKUP_TIMEOUT_S = 30.0
"""How long a lookup may take, with all its attempts."""
_REQUEST_TIMEOUT_S = 300.0
"""How long any other request with one answer may take."""
_SEARCH_PAUSE_S = 2.0
"""The time between two searches for nodes."""
_SEARCH_TIMEOUT_S = 2.0
_RECONNECT_PAUSE_S = 2.0
"""How long new connections stay despite failures, so that short timeouts neither abort nor multiply handshakes."""
_MISSING_NODES = "missing_nodes"
"""The detail of an error that lists nodes without which the cluster has no majority."""
_UNIX_AUTHORITY = [("grpc.default_authority", "localhost")]
"""Without it, gRPC names the path of the socket as the host. Its slashes are escaped, which HTTP/2 servers refuse."""
_KEEPALIVE = [("grpc.keepalive_time_ms", 20_000), ("grpc.keepalive_timeout_ms", 10_000)]
_KEEPALIVE_OF_CLUSTER = [
    ("grpc.keepalive_time_ms", 2_000),
    ("grpc.keepalive_timeout_ms", 5_000),
    # Newer releases of gRPC use this instead. A single server keeps the default of a minute, since it may only be busy.
    ("grpc.http2.ping_timeout_ms", 5_000),
    # A request that waits sends no data, but pings.
    ("grpc.http2.max_pings_without_data", 0),
]
"""Another node answers soon. A ping can wait behind data that is sent, so this is not too short for a slow network."""


@dataclass(frozen=True)
class Access:
    """How servers know the client, and the client knows them. Files are in PEM."""

    token: str | None = None
    """Text, or `@FILE` with it."""
    tls_ca: str | None = None
    """The authority that signed the certificates of the servers. Without it, there is no TLS."""
    tls_cert: str | None = None
    tls_key: str | None = None

    def check_paths(self) -> None:
        """Refuses URLs, also for files that this connection would not read."""
        for path in filter(None, (self.tls_ca, self.tls_cert, self.tls_key)):
            local_path(path)

    @classmethod
    def of_environment(cls) -> Access:
        """`LINEATE_TOKEN`, `LINEATE_TLS_CA`, `LINEATE_TLS_CERT` and `LINEATE_TLS_KEY`, as for the program."""
        names = ("TOKEN", "TLS_CA", "TLS_CERT", "TLS_KEY")
        return cls(*(os.environ.get(f"LINEATE_{name}") or None for name in names))

    def channel(self, address: str, *, of_cluster: bool, files: TlsFiles | None = None) -> grpc.Channel:
        """A channel that connects with the first request."""
        options = _OPTIONS + (_KEEPALIVE_OF_CLUSTER if of_cluster else _KEEPALIVE)
        if address.startswith(_UNIX):
            # Without TLS, since nothing leaves this machine.
            path = quote(address.removeprefix(_UNIX))
            return grpc.insecure_channel(_UNIX + path, options=options + _UNIX_AUTHORITY)
        if not self.tls_ca:
            return grpc.insecure_channel(address, options=options)
        pem = files.pem if files else self.pem
        key, certificate = (pem(path) if path else None for path in (self.tls_key, self.tls_cert))
        credentials = grpc.ssl_channel_credentials(pem(self.tls_ca), key, certificate)
        return grpc.secure_channel(address, credentials, options=options)

    def pem(self, path: str) -> bytes:
        """The content of one of its files."""
        return _read(path)

    def lookups(
        self, address: str, headers: list[tuple[str, str]], *, of_cluster: bool, files: TlsFiles
    ) -> HttpLookups:
        """The faster way for lookups."""
        tls = Handshakes(files, self.tls_ca, self.tls_cert, self.tls_key) if self.tls_ca else None
        # A server that hangs is given up after the same time as over gRPC.
        keepalive = dict(_KEEPALIVE_OF_CLUSTER if of_cluster else _KEEPALIVE)
        silence_ms = keepalive["grpc.keepalive_time_ms"] + keepalive["grpc.keepalive_timeout_ms"]
        return HttpLookups(address, headers, silence_ms / 1000, _MESSAGE_BYTES, tls)


class Retry:
    """Counts the failures of one request, and waits between its attempts."""

    ATTEMPTS = 8
    PATIENT_ATTEMPTS = 16
    """For changes, whose outcome the caller must know: longer than a server takes to restart."""
    _FIRST_PAUSE_S = 0.05
    _LONGEST_PAUSE_S = 2.0
    _MAJORITY_PATIENCE_S = 1.0
    """How long to go on after a node has said that there is no majority. It has waited for longer than an election."""
    _MAJORITY_PAUSE_S = 0.25
    _BUSY_GROWTH = 4
    """By how much the pauses for a busy node grow. If it stays busy, retries are a part of its load."""

    def __init__(
        self,
        connection: Connection,
        attempts: int = ATTEMPTS,
        *,
        timeout_s: float | None = None,
        node: int | None = None,
        goes_on: Callable[[], bool] | None = None,
    ) -> None:
        self._connection = connection
        self._attempts = attempts
        self._goes_on = goes_on
        """While it returns true, a request for an unavailable server gets its attempts and its time again."""
        self._timeout_s = timeout_s
        """How long the request may take. None for a stream of answers."""
        self.restart_clock()
        self._failures = 0
        self._refusal: LineateError | None = None
        self._no_majority: tuple[float, int] | None = None
        """When a node first said so, and the number of failures then. None if another one said something else since."""
        self.node = connection.current if node is None else node
        """The node of the next attempt, for requests that any node answers."""

    def restart_clock(self) -> None:
        """Gives the request its whole time again, after something else that it needed was done."""
        self._began_s = time.monotonic()

    @property
    def left_s(self) -> float | None:
        """The time that is left for the request."""
        if self._timeout_s is None:
            return None
        return max(self._timeout_s - (time.monotonic() - self._began_s), 0.0)

    def count(self, error: LineateError) -> None:
        """Counts a failure. Raises the error if there is no attempt left.

        If the connection was lost, what another node said explains more, and is raised instead.
        """
        self._failures += 1
        if not error._is_lost_connection:
            first = self._no_majority or (time.monotonic(), self._failures)
            self._no_majority = first if _MISSING_NODES in error.details else None
        left_s = self.left_s
        is_late = isinstance(error, TimedOutError) or (left_s is not None and left_s <= self._pause_s())
        if is_late or self._is_used_up(error) or self._lacks_majority():
            if isinstance(error, UnavailableError) and self._goes_on and self._goes_on():
                self.succeeded()
                self.restart_clock()
                return
            raise self._refusal if error._is_lost_connection and self._refusal else error
        is_refusal = isinstance(error, UnavailableError) and not error._is_lost_connection
        if is_refusal and len(self._connection.addresses) > 1:
            self._refusal = error

    def _is_used_up(self, error: LineateError) -> bool:
        """Whether all attempts were made. The last one is repeated on the other nodes, unless the cluster is busy.

        Otherwise the last attempts could all go to nodes that are down, while the others serve.
        """
        others = len(self._connection.addresses) - 1 if error._retry_after_s is None else 0
        return self._failures >= self._attempts + others

    def _pause_s(self) -> float:
        if self._failures >= self._attempts:
            return 0.0
        return min(self._FIRST_PAUSE_S * 2 ** (self._failures - 1), self._LONGEST_PAUSE_S)

    def _lacks_majority(self) -> bool:
        """Whether there is no hope: a node said that the cluster has no majority, and all nodes were asked since."""
        if self._no_majority is None:
            return False
        since, failures = self._no_majority
        were_all_asked = self._failures - failures >= len(self._connection.addresses)
        return were_all_asked and time.monotonic() - since >= self._MAJORITY_PATIENCE_S

    def wait(self, error: LineateError) -> None:
        """Waits before the next attempt, on the next node. Raises the error if there is none left."""
        if isinstance(error, TimedOutError) and not error.details:
            # There is no other attempt, but the node may hang.
            self._connection.turn(self.node)
        self.count(error)
        busy_s = error._retry_after_s
        if busy_s is None:
            self._connection.turn(self.node)
            pause_s = self._pause_s()
        else:
            # Requests that were refused together must not return together.
            pause_s = busy_s * self._BUSY_GROWTH ** (self._failures - 1) * random.uniform(1, 2)
        time.sleep(min(pause_s, self._MAJORITY_PAUSE_S if self._no_majority else self._LONGEST_PAUSE_S))
        self.node = self._connection.current

    def wait_if_unavailable(self, error: LineateError) -> None:
        """As `wait`, but raises every error that waiting does not help against."""
        if not (isinstance(error, UnavailableError) or error._is_lost_connection):
            raise error
        self.wait(error)

    def be_patient_if_refused(self, error: LineateError) -> None:
        """Allows more attempts while the server answers, since it may only lack the memory for now."""
        self._attempts = self.ATTEMPTS if error._is_lost_connection else self.PATIENT_ATTEMPTS

    def succeeded(self) -> None:
        """Starts to count anew."""
        self._failures, self._refusal, self._no_majority = 0, None, None


class _Seen:
    """The greatest read point of all answers to lookups. Safe to use from several threads."""

    def __init__(self) -> None:
        self.point_us: int | None = None
        _fork.begin(self)

    def begin(self) -> None:
        """Makes the lock. A fork keeps the point, so its answers are not older than those before the fork."""
        self._lock = threading.Lock()

    def advance(self, point_us: int) -> None:
        """Notes the read point of an answer. Answers can arrive out of order."""
        with self._lock:
            if self.point_us is None or point_us > self.point_us:
                self.point_us = point_us


@dataclass(eq=False)
class _Transport:
    """The connections to one address. They close when the last reference is dropped, so each request holds one."""

    channel: grpc.Channel
    lookups: HttpLookups
    kept_until_s: float
    """Failures before this time are ignored."""
    has_failed: bool = False
    staleness_us: int = 0
    """The greatest staleness of a lookup on the channel. A node that is not ready keeps the channel for so long."""
    methods: dict[tuple[str, bool], Any] = field(default_factory=dict)


class Connection:
    """One channel for each address, and connections for lookups."""

    def __init__(
        self,
        address: str,
        access: Access,
        project: str | None = None,
        timeout_s: float | None = None,
        address_now: Callable[[], str] | None = None,
    ) -> None:
        access.check_paths()
        self._access = access
        self._tls_files = TlsFiles(access.pem)
        self._timeout_s = timeout_s
        self._address_now = address_now
        """Where the server is after a connection to it was lost, if that can change."""
        self._is_lost = False
        self._is_closed = False
        self._is_new_enough = False
        """Whether all nodes are known to have the release of this package, or a later one."""
        # The project is that of the tables in a query. All other names are sent with theirs.
        self._about_client = Headers(access.token, [("lineate-project", project)] if project else [])
        self.addresses = [_checked(part) for part in address.split(",")]
        self._is_cluster = len(self.addresses) > 1
        """Whether another node may answer if one is silent."""
        self.current = 0
        self._numbers = [0] * len(self.addresses)
        """The number of the node at each address; 0 if it is unknown, or failed since."""
        self._leading = 0
        """The number of the node that leads; 0 if it is unknown."""
        self._searched_s = -_SEARCH_PAUSE_S
        self._seen = _Seen()
        self._spread, self._holders = Spread(len(self.addresses)), Holders(len(self.addresses))
        _fork.begin(self)
        self._open()

    def begin(self) -> None:
        """Makes the lock for opening and closing transports. A signal handler may close them, so it is reentrant."""
        self._lock = threading.RLock()

    @property
    def timeout_s(self) -> float:
        """How long a request with one answer may take, with all its attempts."""
        return self._timeout_s or _REQUEST_TIMEOUT_S

    @property
    def _headers(self) -> list[tuple[str, str]]:
        return self._about_client.current()

    def _open(self) -> None:
        with self._lock:
            self._transports = [self._connect(address) for address in self.addresses]
            self._replaced: weakref.WeakSet[_Transport] = weakref.WeakSet()
            self._for_stale_lookups: dict[int, _Transport] = {}
        # Last, because other threads use the channels from now on.
        self._process = os.getpid()

    def _connect(self, address: str, kept_s: float = 0.0) -> _Transport:
        of_cluster = self._is_cluster
        channel = self._access.channel(address, of_cluster=of_cluster, files=self._tls_files)
        lookups = self._access.lookups(address, self._headers, of_cluster=of_cluster, files=self._tls_files)
        return _Transport(channel, lookups, time.monotonic() + kept_s)

    def _transport(self, node: int | None) -> _Transport:
        """The transport to the node in use, or to another one. If it has failed, it is replaced first."""
        self._renew()
        node = self.current if node is None else node
        if self._transports[node].has_failed:
            with self._lock:
                if self._is_closed:
                    raise closed()
                if self._transports[node].has_failed:
                    self._replaced.add(self._transports[node])
                    self._transports[node] = self._connect(self.addresses[node], _RECONNECT_PAUSE_S)
        return self._transports[node]

    def wait_for_answer(self) -> None:
        """Finds the first node that answers. If one does not answer soon, the next one is asked as well.

        Raises:
            UnavailableError: None does.
        """
        method = "Admin.Health"
        errors: dict[int, LineateError] = {}
        answered: queue.SimpleQueue[tuple[int, Any]] = queue.SimpleQueue()
        for position in range(len(self.addresses)):
            ask = self._method(method, position).future
            call = ask(_wire.HealthRequest(), timeout=_ANSWER_TIMEOUT_S, metadata=self._headers)
            call.add_done_callback(lambda call, position=position: answered.put((position, call)))
            is_last = position + 1 == len(self.addresses)
            while len(errors) <= position:
                try:
                    node, call = answered.get(timeout=None if is_last else _HEAD_START_S)
                except queue.Empty:
                    break
                failure = call.exception()
                error = from_rpc(failure, method) if failure else None
                if not isinstance(error, UnavailableError):
                    # The first request meets any other error, too, and says more about it.
                    self.current = node
                    self._is_new_enough = not failure and _release.refusal(call.result()) is None
                    if not (failure or self._is_cluster) and call.result().node:
                        # The address may be that of a balancer. The pings of an open channel cannot be changed.
                        self._is_cluster = True
                        self._open()
                        self.wait_for_answer()
                    return
                errors[node] = error
        where = " or ".join(self.addresses)
        advice = "start one with `lineate serve --data-dir DIR`, or open a directory with `lineate.open(DIR)`"
        problems = (self._tls_problem(self.addresses[node]) for node in errors if errors[node]._is_lost_connection)
        advice = next(filter(None, problems), advice)
        raise UnavailableError(f"no lineate server answers at {where}; {advice}") from errors[min(errors)]

    def _tls_problem(self, address: str) -> str | None:
        if address.startswith(_UNIX):
            return None
        authority = self._tls_files.pem(self._access.tls_ca) if self._access.tls_ca else None
        return handshake_problem(address, authority, self._access.tls_cert, self._access.tls_key)

    def turn(self, failed: int) -> None:
        """Turns to the next node. If `failed` is not the node in use, another thread has turned already."""
        self._numbers[failed] = 0
        if failed == self.current:
            self.current = (failed + 1) % len(self.addresses)

    def close(self) -> None:
        """Closes all channels."""
        with self._lock:
            self._is_closed = True
            transports = [*self._transports, *self._replaced]
        for transport in transports:
            transport.channel.close()
            transport.lookups.close()

    def call(
        self,
        method: str,
        request: Any,
        *,
        timeout_s: float | None = None,
        node: int | None = None,
        headers: tuple[tuple[str, str], ...] = (),
    ) -> Any:
        """Sends a request once, to the node in use or another one, and returns the reply.

        `request` is an iterator if the method takes a stream.
        """
        node = self.current if node is None else node
        if not self._is_new_enough and not method.startswith("Admin."):
            began_s = time.monotonic()
            self._check_release(node, timeout_s)
            if timeout_s is not None:
                timeout_s = max(timeout_s - (time.monotonic() - began_s), 0.0)
        transport = self._transport(node)
        staleness_us = request.max_staleness_us if method == LOOKUP else 0
        if staleness_us:
            # Without a majority, a balancer takes no new connections, but the old ones still answer these lookups.
            transport = self._for_stale_lookups.setdefault(node, transport)
        try:
            if staleness_us > transport.staleness_us:
                # This one uses the channel, since the connections of HTTP/1.1 do not outlast a pause.
                transport.staleness_us = staleness_us
            elif method == LOOKUP and timeout_s is not None:
                deadline_s = time.monotonic() + timeout_s
                if (reply := transport.lookups.look_up(request, timeout_s, self._headers)) is not None:
                    return reply
                timeout_s = max(deadline_s - time.monotonic(), 0.0)
            try:
                send = self._method(method, node, transport=transport)
                return send(request, timeout=timeout_s, metadata=[*self._headers, *headers])
            except grpc.RpcError as error:
                raise self._failure(error, method) from None
        except UnavailableError as error:
            self._note_failure(transport, error)
            if staleness_us and error._retry_after_s is None:
                self._for_stale_lookups.pop(node, None)
            raise

    def _check_release(self, node: int | None, timeout_s: float | None) -> None:
        """Asks a node whether it may get requests. A failure counts as one of the request, which retries as usual."""
        # `Health` needs no token, and no server records it as a read.
        timeout_s = self.timeout_s if timeout_s is None else timeout_s
        # A new cluster has its level only after its first election, which can outlast the pauses between all retries.
        health = self.call("Admin.Health", _wire.HealthRequest(wait_for_level=True), timeout_s=timeout_s, node=node)
        if refusal := _release.refusal(health):
            raise self._note_failure(self._transport(node), refusal)
        self._is_new_enough = True

    def _failure(self, error: grpc.RpcError, method: str) -> LineateError:
        found = from_rpc(error, method)
        self._is_lost |= found._is_lost_connection
        return found

    def _note_failure(self, transport: _Transport, error: LineateError) -> LineateError:
        """Lets the next request connect anew, if that can help. Returns the error."""
        if not isinstance(error, UnavailableError) or error._retry_after_s is not None:
            return error
        if len(self.addresses) == 1:
            can_help = not self.addresses[0].startswith(_UNIX)
        else:
            # Spread lookups have very short timeouts, and pings find a node that hangs.
            can_help = not isinstance(error, TimedOutError)
        if can_help and time.monotonic() >= transport.kept_until_s:
            transport.has_failed = True
        return error

    def stream(
        self, method: str, request: Any, *, encoded: bool = False, node: int | None = None
    ) -> Generator[Any, None, None]:
        """Sends a request once and returns the stream of replies. With `encoded`, they are bytes."""
        if not self._is_new_enough:
            self._check_release(node, None)
        transport = self._transport(node)
        send = self._method(method, node, encoded=encoded, transport=transport)
        call = send(request, metadata=[*self._headers, (KEEP_ALIVE, "1")])
        watch = SilenceWatch(call)
        try:
            while (reply := watch.next()) is not None:
                if reply is not EMPTY:
                    yield reply
        except grpc.RpcError as error:
            raise self._note_failure(transport, watch.silence or self._failure(error, method)) from None
        finally:
            watch.end()
            call.cancel()

    def read(self, method: str, request: Any) -> Any:
        """Sends a request that changes nothing, again while the server is unavailable."""
        return self._read(method, request, Retry(self, timeout_s=self.timeout_s))

    def _read(self, method: str, request: Any, retry: Retry) -> Any:
        while True:
            try:
                return self.call(method, request, timeout_s=retry.left_s, node=retry.node)
            except LineateError as error:
                asked = retry.node
                retry.wait_if_unavailable(error)
                if error._retry_after_s is not None:
                    # Another node may be less busy.
                    retry.node = (asked + 1) % len(self.addresses)

    def look_up(self, request: Any, max_staleness_us: int = 0) -> Any:
        """Looks up features. Any node answers. A lone lookup goes to the leader, and several at once are spread.

        A lookup that may be stale needs no leader, so it goes to the node in use.
        """
        if max_staleness_us:
            request.max_staleness_us = max_staleness_us
            # Without staleness every answer is current, so none can go back in time.
            if self._seen.point_us is not None:
                request.seen_us = self._seen.point_us
        node = self.current if max_staleness_us else self._leader()
        retry = Retry(self, timeout_s=self._timeout_s or _LOOKUP_TIMEOUT_S, node=node)
        # A lookup of the past reads segments, so its time says nothing about a node.
        if len(self.addresses) == 1 or max_staleness_us or request.HasField("at_us"):
            reply = self._read(LOOKUP, request, retry)
        else:
            reply = self._read_spread(LOOKUP, request, retry)
        self._seen.advance(reply.read_point_us)
        if reply.HasField("nodes"):
            self._numbers[retry.node], self._leading = reply.nodes.answering, reply.nodes.leading
            if reply.nodes.holding:
                self._holders.note_lack(retry.node, _entity(request), reply.nodes.range)
        return reply

    def _read_spread(self, method: str, request: Any, retry: Retry) -> Any:
        """As `_read`, but while other lookups are in flight, another node may get one short attempt first.

        Whatever goes wrong there, the lookup keeps all its attempts and at least half of its time.
        """
        if self._spread.is_busy:
            self._search_if_due()
        patience_s = self._spread.patience_s(retry.left_s or 0.0)
        lacking = self._holders.lacking(_entity(request)) if self._holders.ranges else ()
        node = self._spread.enter(retry.node, self._numbers if patience_s else (), lacking)
        if node != retry.node:
            try:
                reply = self.call(method, request, timeout_s=patience_s, node=node)
            except LineateError as error:
                if isinstance(error, UnavailableError) and error._retry_after_s is None:
                    self._numbers[node] = 0
            else:
                retry.node = node
                return reply
            finally:
                self._spread.leave(node)
            node = retry.node = self._spread.enter(self._leader())
        try:
            began_s = time.monotonic()
            reply = self._read(method, request, retry)
        finally:
            self._spread.leave(node)
        self._spread.note_time(began_s)
        return reply

    def has_seen(self, read_point_us: int) -> None:
        """Notes the read point of a lookup that was answered in another way."""
        self._seen.advance(read_point_us)

    def _leader(self) -> int:
        """The node that leads, if it is known and has answered since it last failed. Otherwise the one in use."""
        if len(self.addresses) == 1 or not self._leading:
            return self.current
        found = next((node for node, number in enumerate(self._numbers) if number == self._leading), None)
        if found is None:
            self._search_if_due()
        return self.current if found is None else found

    def _search_if_due(self) -> None:
        if 0 in self._numbers and time.monotonic() - self._searched_s >= _SEARCH_PAUSE_S:
            self._searched_s = time.monotonic()
            self._search()

    def _search(self) -> None:
        """Asks all unknown nodes who they are, and does not wait for them."""

        def note(call: Any, position: int) -> None:
            if failure := call.exception():
                self._note_failure(self._transports[position], from_rpc(failure, "Admin.Health"))
            elif call.result().reads:
                self._numbers[position] = call.result().node

        for position, number in enumerate(self._numbers):
            if not number:
                ask = self._method("Admin.Health", position).future
                call = ask(_wire.HealthRequest(), timeout=_SEARCH_TIMEOUT_S, metadata=self._headers)
                call.add_done_callback(lambda call, position=position: note(call, position))

    def follow(self, method: str, request: Any, on_progress: Progress | None, *, node: int | None = None) -> Any:
        """Sends a long request once and returns its result, which comes after its progress."""
        with shown(on_progress) as report:
            for event in self.stream(method, request, node=node):
                name = event.WhichOneof("event")
                if name == "progress":
                    progress = event.progress
                    report(progress.phase, progress.done, progress.total if progress.HasField("total") else None)
                elif name:
                    return getattr(event, name)
        raise lost_connection("its answer has no result")

    def follow_again(
        self, method: str, request: Any, on_progress: Progress | None, attempts: int = Retry.ATTEMPTS
    ) -> Any:
        """As `follow`, for a request that can be repeated: again while the server is unavailable."""
        retry = Retry(self, attempts)
        while True:
            try:
                return self.follow(method, request, on_progress)
            except LineateError as error:
                retry.wait_if_unavailable(error)

    def _renew(self) -> None:
        """Replaces the connections in a fork, and if the server has moved."""
        if self._is_closed:
            raise closed()
        if self._process != os.getpid():
            self._open()  # Channels do not work in a copy of the process that opened them.
        if self._is_lost and self._address_now:
            self._follow_server(self._address_now())

    def _method(
        self, name: str, position: int | None = None, *, encoded: bool = False, transport: _Transport | None = None
    ) -> Any:
        """A method of the node in use, or of another one. `transport` is that of the node, if the caller holds it."""
        if self._is_closed:
            raise closed()
        transport = transport or self._transport(position)
        known = transport.methods.get((name, encoded))
        if known is None:
            method = _wire.METHODS[name]
            channel = transport.channel
            make = {
                (False, False): channel.unary_unary,
                (False, True): channel.unary_stream,
                (True, False): channel.stream_unary,
                (True, True): channel.stream_stream,
            }[method.takes_stream, method.returns_stream]
            decode = bytes if encoded else method.reply.FromString
            read = non_empty(decode) if method.returns_stream else decode
            known = make(method.path, method.request.SerializeToString, read)
            transport.methods[name, encoded] = known
        return known

    def _follow_server(self, address: str) -> None:
        """Uses the server that answers instead of the one to which the connection was lost."""
        self._is_lost = False
        if self.addresses != [address]:
            self.addresses = [address]
            self._open()


def _entity(request: Any) -> int:
    """Tells the entities of lookups apart."""
    return hash((request.service, request.arrow_ipc, request.columns.SerializeToString()))


def _read(path: str) -> bytes:
    try:
        return local_path(path).read_bytes()
    except OSError as error:
        raise InvalidError(f"cannot read {path}: {error.strerror}") from error


def _checked(address: str) -> str:
    """An address without its scheme, unless that is `unix:`."""
    if address.strip().startswith(_UNIX) and address.strip() != _UNIX:
        return address.strip()
    text = re.sub(r"^(https?|grpc(\+tls)?)://", "", address.strip()).rstrip("/")
    host, _, port = text.rpartition(":")
    if not host or not port.isdecimal() or int(port) > 65_535 or any(letter in text for letter in " /"):
        raise InvalidError(f"`{address}` is not an address; write HOST:PORT, such as {DEFAULT_ADDRESS}, or unix:PATH")
    return text
