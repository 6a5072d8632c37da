"""Downloads the files of a model.

Nothing is written outside of the directory, and no file gets its name before all files have arrived with their hashes.
A new directory appears as a whole.
"""

from __future__ import annotations

import hashlib
import os
import tempfile
from collections.abc import Mapping
from pathlib import Path, PurePath

from . import _wire
from ._client import Client
from ._connection import Retry
from ._progress import shown
from .errors import AlreadyExistsError, CorruptError, InvalidError, LineateError
from .rows import writing

_READ_BYTES = 1024 * 1024


def download(client: Client, model: str, files: Mapping[str, str], directory: Path, force: bool) -> None:
    """Writes files, which are given with their SHA-256 hashes, to a directory."""
    if not files:
        # The server says why there are none.
        list(client.connection.stream("Models.DownloadFile", _wire.DownloadModelFileRequest(model=model)))
    with writing(directory):
        exists = directory.is_dir()
        if os.path.lexists(directory) and not exists:
            raise InvalidError(f"{directory} is not a directory; name one")
        missing = [path for path, sha256 in files.items() if _is_missing(_place(directory, path), sha256, force)]
        if not missing:
            return
        beside = directory if exists else directory.parent
        beside.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(".part", ".lineate-", beside) as part:
            received = {path: Path(part, f"{number}.part") for number, path in enumerate(missing)}
            for path, temporary in received.items():
                _receive(client, model, path, files[path], temporary)
            root = directory if exists else Path(part, "model")
            for path, temporary in received.items():
                target = _place(root, path)
                target.parent.mkdir(parents=True, exist_ok=True)
                # It can have come meanwhile, or the file system does not tell two names apart.
                if _is_missing(target, files[path], force and exists):
                    temporary.replace(target)
            if not exists:
                root.rename(directory)


def _place(directory: Path, inside: str) -> Path:
    """Where a file of a model belongs. Refuses a path that would lead out of the directory, also through a link."""
    path = directory
    for depth, name in enumerate(inside.split("/")):
        if depth and (path.is_symlink() or path.is_file()):
            raise InvalidError(f"{path} is a file or a link, but the model has a directory there; name another place")
        if name in ("", "..") or "\0" in name or PurePath(name).name != name:
            raise InvalidError(f"cannot write {directory}: {inside!r} is not a path inside it")
        path /= name
    return path


def _is_missing(path: Path, sha256: str, force: bool) -> bool:
    """Whether a file has to be written. Refuses to replace another one without `force`."""
    if not os.path.lexists(path):
        return True
    if path.is_dir():
        raise InvalidError(f"{path} is a directory, but the model has a file there; name another directory")
    if path.is_file() and not path.is_symlink() and _sha256(path) == sha256:
        return False
    if not force:
        raise AlreadyExistsError(f"{path} exists with other content; name another directory, or say `force=True`")
    return True


def _sha256(path: Path) -> str:
    found = hashlib.sha256()
    with path.open("rb") as file:
        while data := file.read(_READ_BYTES):
            found.update(data)
    return found.hexdigest()


def _receive(client: Client, model: str, path: str, sha256: str, temporary: Path) -> None:
    request, retry = _wire.DownloadModelFileRequest(model=model, path=path), Retry(client.connection)
    while True:
        try:
            found = hashlib.sha256()
            with temporary.open("wb") as file, shown(None) as report:
                for event in client.connection.stream("Models.DownloadFile", request):
                    data = event.data
                    file.write(data)
                    found.update(data)
                    report("downloading bytes", file.tell(), None)
                file.flush()
                os.fsync(file.fileno())
            break
        except LineateError as error:
            retry.wait_if_unavailable(error)
    if found.hexdigest() != sha256:
        raise CorruptError(f"file {path!r} of model {model} does not have its recorded hash")
