"""Checks FORMAT, the Raft log and HIGH_WATER of a data directory, by data-dir.md and raft-log.md. Needs blake3, and no code of Lineate.

usage: python verify_log.py DIR

It changes nothing, and a server may be running. The hashes of the log have no key: it finds damage, and files of another copy, but not an
intruder who computes them again.
"""

import pathlib
import re
import struct
import sys
import uuid

from blake3 import blake3

SECTOR = 512
FORMAT = re.compile(rb"lineate store\nformat 4\nid ([0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12})\nlog founded\n")
FILE_HEADER = struct.Struct("<8sI4x16sQQQQ32sI")
FRAME_HEADER = struct.Struct("<4sIIB3xQ16sI")
HIGH_WATER = struct.Struct("<8sIQ32sI")


def expect(is_right: object, problem: str) -> None:
    if not is_right:
        raise ValueError(problem)


def crc(data: bytes) -> int:
    """CRC-32C. Slow, so it is only used for headers: the chain covers the records."""
    value = 0xFFFFFFFF
    for byte in data:
        value ^= byte
        for _ in range(8):
            value = value >> 1 ^ (0x82F63B78 if value & 1 else 0)
    return value ^ 0xFFFFFFFF


def sealed(file: int, offset: int, data: bytes) -> int:
    return crc(struct.pack("<QQ", file, offset) + data)


def mark(file: int, offset: int, frame: int) -> bytes:
    return struct.pack("<4sIQ", b"LNMK", sealed(file, offset, struct.pack("<Q", frame)), frame)


def unit(file: int, offset: int, frame: int, chain: bytes, kind: int, count: int, records: bytes) -> tuple[bytes, bytes]:
    """The bytes of the unit with these records, and the chain after it."""
    chain = blake3(struct.pack("<QB", frame, kind) + records, key=chain).digest()
    header = FRAME_HEADER.pack(b"LNFR", len(records), count, kind, frame, chain[:16], 0)[:-4]
    header += struct.pack("<I", sealed(file, offset + 16, header))
    whole = mark(file, offset, frame - 1) + header + records + struct.pack("<4sI", b"LNND", crc(struct.pack("<Q", frame)))
    return whole + bytes(-len(whole) % SECTOR), chain


def first_chain(data: bytes) -> bytes:
    return blake3(data[: FILE_HEADER.size], derive_key_context="lineate 2026 raft log chain v1").digest()


def check_file(path: pathlib.Path, store: bytes, before: tuple | None, chains: dict[int, bytes]) -> tuple:
    """Adds the chain after each frame. Returns what the next file must say: its number, its first frame, and the end and chain here."""
    data, name = path.read_bytes(), f"log/{path.name}"
    expect(len(data) > SECTOR, f"{name} was cut")
    magic, version, its_store, file, length, frame, *previous, checksum = FILE_HEADER.unpack_from(data)
    is_intact = (magic, version, checksum) == (b"LINEALOG", 1, sealed(file, 0, data[:96]))
    expect(is_intact and (path.name, len(data)) == (f"{file:016x}.log", length), f"{name} was cut, renamed or overwritten")
    expect(its_store == store, f"{name} is of another store than FORMAT names")
    expect(before in (None, (file, frame, *previous)), f"{name} does not continue the file before it")
    offset, chain = SECTOR, first_chain(data)
    while offset < length:
        _, size, count, kind, *_ = FRAME_HEADER.unpack_from(data, offset + 16)
        expected, after = unit(file, offset, frame, chain, kind, count, data[offset + 60 : offset + 60 + size])
        if not data.startswith(expected, offset):
            break
        chains[frame] = chain = after
        offset, frame = offset + len(expected), frame + 1
    # Only an append that was never acknowledged may follow. It has no mark of its own.
    for later in range(offset + SECTOR, length, SECTOR):
        if data.startswith(b"LNMK", later):
            is_marked = data.startswith(mark(file, later, *struct.unpack_from("<Q", data, later + 8)), later)
            expect(not is_marked, f"{name} is damaged at offset {offset}: frame {frame} and all later ones are affected")
    return file + 1, frame, offset, chain


def check(directory: pathlib.Path) -> str:
    found = FORMAT.fullmatch((directory / "FORMAT").read_bytes())
    expect(found, "FORMAT is damaged, so it is not known whose store this is")
    store = uuid.UUID(found[1].decode())
    # Before the log, which a server may append to meanwhile.
    data = (directory / "HIGH_WATER").read_bytes()
    expect(len(data) == HIGH_WATER.size, "HIGH_WATER is damaged")
    magic, version, acknowledged, chain, checksum = HIGH_WATER.unpack(data)
    expect((magic, version, checksum) == (b"LINEHIGH", 1, crc(data[:-4])), "HIGH_WATER is damaged")
    before, chains = None, {}
    for path in sorted(directory.glob("log/*.log")):
        before = check_file(path, store.bytes, before, chains)
    expect(chains, "log/ has no frames")
    first, last = min(chains), max(chains)
    expect(acknowledged <= last, f"log/ ends with frame {last}, but HIGH_WATER says that frame {acknowledged} was acknowledged")
    expect(chains.get(acknowledged, chain) == chain, f"log/ has another frame {acknowledged} than HIGH_WATER says")
    return f"frames {first} to {last} of store {store} are intact"


def main() -> int:
    try:
        print(check(pathlib.Path(sys.argv[1])))
    except (ValueError, OSError) as error:
        print(f"not intact: {error}", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
