"""The most memory and disk that the nodes of a store use while something is done. It needs Linux."""

import contextlib
import os
import threading
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

PAUSE_S = 0.05


@dataclass
class Usage:
    """In bytes."""

    memory: int = 0
    """The peak of the resident memory of the process."""
    disk: int = 0
    """By how much its directory has grown at most."""


def disk_bytes(directory: Path) -> int:
    total = 0
    for parent, _, names in os.walk(directory):
        for name in names:
            with contextlib.suppress(FileNotFoundError):
                total += os.stat(Path(parent, name)).st_blocks * 512
    return total


@contextlib.contextmanager
def measured(nodes: Sequence[tuple[int, Path]]) -> Iterator[list[Usage]]:
    """Takes the process and the data directory of each node. The figures are there when the block has ended."""
    usages, ended = [Usage() for _ in nodes], threading.Event()
    before = [disk_bytes(directory) for _, directory in nodes]
    for process, _ in nodes:
        # This resets the peak.
        Path(f"/proc/{process}/clear_refs").write_text("5")

    def watch() -> None:
        is_last = False
        while not is_last:
            is_last = ended.wait(PAUSE_S)
            for usage, (_, directory), size in zip(usages, nodes, before, strict=True):
                usage.disk = max(usage.disk, disk_bytes(directory) - size)

    watcher = threading.Thread(target=watch)
    watcher.start()
    try:
        yield usages
    finally:
        ended.set()
        watcher.join()
    for usage, (process, _) in zip(usages, nodes, strict=True):
        usage.memory = int(Path(f"/proc/{process}/status").read_text().partition("VmHWM:")[2].split()[0]) * 1024
