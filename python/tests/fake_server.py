"""A server on the loopback device that answers as a test tells it."""

import contextlib
from collections.abc import Callable, Iterator
from concurrent import futures
from typing import Any

import grpc
import lineate
from lineate import _wire

LEVEL = int(lineate.__version__.split(".")[1])
"""The level that the package needs."""


def health(supported_level: int = LEVEL, common_level: int = LEVEL) -> Any:
    """The health of a node that is ready."""
    return _wire.HealthReply(reads=True, writes=True, supported_level=supported_level, common_level=common_level)


@contextlib.contextmanager
def answering(health_now: Callable[[], Any] = health, **methods: Any) -> Iterator[str]:
    """The address of a server with some methods of the store."""
    tell_health = grpc.unary_unary_rpc_method_handler(lambda request, context: health_now().SerializeToString())
    handlers = [
        grpc.method_handlers_generic_handler("lineate.v1.Admin", {"Health": tell_health}),
        grpc.method_handlers_generic_handler("lineate.v1.Store", methods),
    ]
    server = grpc.server(futures.ThreadPoolExecutor(4), handlers=handlers)
    port = server.add_insecure_port("127.0.0.1:0")
    server.start()
    try:
        yield f"127.0.0.1:{port}"
    finally:
        server.stop(None).wait()
