"""The TLS files of a connection, and the reason why a handshake fails."""

from __future__ import annotations

import contextlib
import os
import socket
from collections.abc import Callable

from .errors import InvalidError

_PROBE_TIMEOUT_S = 2.0


class TlsFiles:
    """Reads the files again for each new channel."""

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
