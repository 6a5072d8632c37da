"""A client may end its stream of requests after the reply.

If the server resets such streams, their last frames count as errors, and HTTP/2 closes the connection. With gRPC's own
client that is a race, so these tests write the frames themselves.
"""

import socket

import pytest
from program import DEADLINE_S, serving

DATA, HEADERS, RESET, SETTINGS, GOAWAY = 0, 1, 3, 4, 7
END_STREAM, END_HEADERS = 1, 4
LAST_CHUNK = b"\0\0\0\0\x05\x0a\x01x\x10\x01"
"""A whole upload of one byte. The other methods refuse it."""


def frame(kind: int, flags: int, stream: int, payload: bytes = b"") -> bytes:
    return len(payload).to_bytes(3) + bytes([kind, flags]) + stream.to_bytes(4) + payload


def call(stream: int, method: str) -> bytes:
    headers = {":method": "POST", ":scheme": "http", ":authority": "localhost", ":path": f"/lineate.v1.{method}"}
    headers["content-type"] = "application/grpc"
    literals = "".join(f"\0{chr(len(name))}{name}{chr(len(value))}{value}" for name, value in headers.items())
    return frame(HEADERS, END_HEADERS, stream, literals.encode()) + frame(DATA, 0, stream, LAST_CHUNK)


def read_until(incoming, kind: int, flags: int, stream: int) -> None:
    while True:
        head = incoming.read(9)
        incoming.read(int.from_bytes(head[:3]))
        if (head[3], head[4] & flags, int.from_bytes(head[5:])) == (kind, flags, stream):
            return
        assert head[3] not in (RESET, GOAWAY)


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with serving(tmp_path_factory.mktemp("half_close")) as started:
        yield started


@pytest.mark.parametrize("method", ["Store/Upload", "Store/Push", "Datasets/Preview"])
def test_only_a_stream_that_stays_open_is_reset(server, method):
    host, port = server.address.rsplit(":", 1)
    with socket.create_connection((host, int(port)), DEADLINE_S) as connection, connection.makefile("rb") as incoming:
        connection.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + frame(SETTINGS, 0, 0))
        for stream in (1, 3, 5):
            connection.sendall(call(stream, method))
            read_until(incoming, HEADERS, END_STREAM, stream)
            connection.sendall(frame(DATA, END_STREAM, stream))
        connection.sendall(call(7, method))
        read_until(incoming, HEADERS, END_STREAM, 7)
        read_until(incoming, RESET, 0, 7)


def test_a_connection_outlives_many_frames_that_follow_a_reset(server):
    host, port = server.address.rsplit(":", 1)
    with socket.create_connection((host, int(port)), DEADLINE_S) as connection, connection.makefile("rb") as incoming:
        connection.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + frame(SETTINGS, 0, 0))
        for stream in range(1, 50, 2):
            connection.sendall(call(stream, "Store/Upload"))
            read_until(incoming, HEADERS, END_STREAM, stream)
            connection.sendall(frame(RESET, 0, stream, bytes(4)) + frame(DATA, END_STREAM, stream))
            read_until(incoming, RESET, 0, stream)
