"""Content that can be larger than one message."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any

from . import _wire
from .errors import lost_connection

_PIECE_BYTES = 1024 * 1024


def cut(content: bytes) -> Iterator[Any]:
    """The pieces of some content, at least one."""
    for start in range(0, max(len(content), 1), _PIECE_BYTES):
        end = start + _PIECE_BYTES
        yield _wire.Piece(data=content[start:end], is_last=end >= len(content))


def joined(pieces: Iterable[Any]) -> Iterator[bytes]:
    """Each content that some pieces have."""
    parts: list[bytes] = []
    for piece in pieces:
        parts.append(piece.data)
        if piece.is_last:
            yield b"".join(parts)
            parts = []
    if parts:
        raise lost_connection("its answer ended before the last piece")
