"""The TLS files of a connection, TLS for lookups over HTTP/1.1, and the reason why a handshake fails."""

from __future__ import annotations

import contextlib
import os
import socket
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING

from .errors import InvalidError

if TYPE_CHECKING:
    import ssl

_PROBE_TIMEOUT_S = 2.0


class TlsFiles:
    """Reads the files again for each new connection."""

    def __init__(self, read: Callable[[str], bytes]) -> None:
        self._read = read
        self._last: dict[str, tuple[str, bytes]] = {}
        """The content of each file, after its absolute path, because the working directory can change."""

    def pem(self, path: str) -> bytes:
        """The content of a file. While the file is missing or empty, its last content stays."""
        if path not in self._last:
            content = self._read(path)
            self._last[path] = (os.path.abspath(path), content)
            return content
        absolute, content = self._last[path]
        if os.path.isfile(absolute):  # A pipe can only be read once.
            # A Spark task only has the contents that were sent to it, under their original paths.
            with contextlib.suppress(InvalidError, KeyError):
                content = self._read(absolute) or content
        self._last[path] = (absolute, content)
        return content

    def on_disk(self, path: str) -> str:
        """The absolute path of a file that was read.

        Raises:
            ValueError: The file does not have that content.
        """
        absolute, content = self._last[path]
        if not os.path.isfile(absolute) or Path(absolute).read_bytes() != content:
            raise ValueError(f"{path} cannot be read again")
        return absolute


class Handshakes:
    """Secures sockets with the files that gRPC uses. It trusts no authority of the system."""

    def __init__(self, files: TlsFiles, authority: str, certificate: str | None, key: str | None) -> None:
        self._files = files
        self._authority = authority
        self._identity = [path for path in (certificate, key) if path]
        self._last: tuple[list[bytes], ssl.SSLContext] | None = None
        """The contents of the files, and their context. Threads replace both at once."""

    def secure(self, plain: socket.socket, host: str) -> socket.socket:
        """Takes over a socket, and verifies that the server has a certificate for `host`.

        Raises:
            OSError: The handshake failed.
            ValueError: The files cannot be used in this way.
        """
        with plain:
            contents = [self._files.pem(path) for path in (self._authority, *self._identity)]
            last = self._last
            if last is None or last[0] != contents:
                last = self._last = (contents, self._context(contents[0]))
            return last[1].wrap_socket(plain, server_hostname=host)

    def _context(self, authority: bytes) -> ssl.SSLContext:
        try:
            import ssl
        except ImportError:
            raise ValueError("Python was built without TLS") from None

        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        # gRPC accepts a common name in fewer cases than OpenSSL, so such certificates are left to gRPC.
        context.hostname_checks_common_name = False
        context.set_alpn_protocols(["http/1.1"])
        context.load_verify_locations(cadata=authority.decode("ascii", "ignore"))
        if self._identity:
            # `ssl` only reads keys from files. A key that is only in memory is never written to one.
            certificate, key = map(self._files.on_disk, self._identity)
            context.load_cert_chain(certificate, key, password="")
        return context


def handshake_problem(address: str, authority: bytes | None, certificate: str | None, key: str | None) -> str | None:
    """What is wrong with TLS between this client and a server, or None if nothing is found.

    gRPC often says only that the socket was closed, so this makes a handshake of its own. It sends no request.
    """
    try:
        import ssl
    except ImportError:  # Python can be built without it.
        return None

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.set_alpn_protocols(["h2"])
    if authority is not None:
        try:
            context.load_verify_locations(cadata=authority.decode("ascii", "ignore"))
        except (OSError, ValueError):
            return "`tls_ca` has no certificate in PEM"
        try:
            if certificate and key and os.path.isfile(certificate) and os.path.isfile(key):
                context.load_cert_chain(certificate, key, password="")
        except OSError:
            return "`tls_cert` and `tls_key` are not a certificate and its unencrypted key in PEM"
    host, _, port = address.rpartition(":")
    try:
        with socket.create_connection((host.strip("[]"), int(port)), _PROBE_TIMEOUT_S) as plain:
            with context.wrap_socket(plain, server_hostname=host.strip("[]")) as secured:
                secured.recv(1)  # A server refuses the certificate of a client after the handshake.
    except ssl.SSLCertVerificationError as error:
        if authority is None:
            return f"{address} takes TLS only; name the authority of its certificate with `tls_ca`"
        why = error.verify_message.rstrip(".")
        return f"the certificate of {address} is not accepted ({why}); check `tls_ca` and the name in the address"
    except ssl.SSLError as error:
        if authority is None or isinstance(error, ssl.SSLEOFError | ssl.SSLZeroReturnError):
            return None
        if "ALERT" in str(error):
            return f"{address} refuses this client ({error.reason}); check `tls_cert` and `tls_key`"
        return f"{address} does not answer with TLS; if it has none, leave out `tls_ca` and `LINEATE_TLS_CA`"
    except (OSError, ValueError):
        pass
    return None
