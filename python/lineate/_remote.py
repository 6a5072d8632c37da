"""URLs of object stores, and Delta tables. The program reads them, so that rules, credentials and names are its own."""

from __future__ import annotations

import contextlib
import os
import re
import shutil
import tempfile
import weakref
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from . import _program
from ._local import is_url_of_pyarrow, local_path
from ._progress import Progress, shown
from ._upload import FileSource, Source

_URL = re.compile(r"(s3|gs|az)://", re.IGNORECASE)


class _Directory:
    """A temporary directory, which is removed with the last reference to this."""

    def __init__(self) -> None:
        self.path = Path(tempfile.mkdtemp(prefix="lineate-"))
        self.remove = weakref.finalize(self, shutil.rmtree, self.path, ignore_errors=True)

    def size(self) -> int:
        with contextlib.suppress(OSError):  # The program removes its files if it fails.
            return sum(file.stat().st_size for file in self.path.iterdir())
        return 0


@dataclass(frozen=True)
class _Copy(FileSource):
    """A temporary file with the content of an object or the rows of a table."""

    origin: str
    directory: _Directory

    @property
    def name(self) -> str:
        return self.origin


def needs_copy(path: str | os.PathLike[str]) -> bool:
    """Whether it is a URL of an object store, or the directory of a Delta table."""
    text = os.fsdecode(path)
    return bool(_URL.match(text) or (text and os.path.isdir(local_path(path, or_url=True) / "_delta_log")))


def argument(path: str | os.PathLike[str]) -> str:
    """A path that the program does not take for an option."""
    text = os.fsdecode(path)
    return f"./{text}" if text.startswith("-") else text


def copies_of(paths: Sequence[str | os.PathLike[str]], on_progress: Progress | None) -> list[Source]:
    """Local copies of the files that URLs and Delta tables stand for. They are removed with the last one of them."""
    directory = _Directory()
    words = ("transfer", "get", *map(argument, paths), "--into", str(directory.path))
    try:
        with shown(on_progress) as report:
            found, _ = _program.run(*words, meanwhile=lambda: report("downloading bytes", directory.size(), None))
    except BaseException:
        directory.remove()
        raise
    return [_Copy(Path(file["path"]), file["name"], directory) for file in found["files"]]


@contextlib.contextmanager
def staged(path: str | os.PathLike[str]) -> Iterator[Path]:
    """The local file to write in place of a path or a URL. It is copied to the URL only if the block succeeds."""
    text = os.fsdecode(path) if isinstance(path, str | os.PathLike) else ""
    if not (is_url_of_pyarrow(text) or _URL.match(text)):
        yield local_path(path, or_url=True)
        return
    with tempfile.TemporaryDirectory(prefix="lineate-") as directory:
        file = Path(directory, "file")
        yield file
        # Programs rely on what only PyArrow has, such as profiles, and options in the URL.
        if is_url_of_pyarrow(text):
            from pyarrow import fs

            fs.copy_files(str(file), text)
        else:
            _program.run("transfer", "put", str(file), "--output", text)
