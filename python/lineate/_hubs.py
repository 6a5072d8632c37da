"""The files of a pretrained model on this machine: their hashes, and what the cache of a hub says about them.

No package of a hub is imported.
"""

from __future__ import annotations

import hashlib
import os
import re
import stat
from collections.abc import Mapping
from pathlib import Path
from urllib.parse import urlsplit

from ._local import local_path
from ._model_files import _sha256
from .errors import InvalidError, NotFoundError, ResourceExhaustedError, unexpected

_MOST_ENTRIES = 20_000
_DESCRIPTOR_BYTES = 16 * 1024
Origin = tuple[str, str]
"""A name, and a revision, which is empty if it is unknown."""


def place(path: str | os.PathLike[str]) -> Path:
    """The absolute path of a model. A link to a file keeps its name, because Hugging Face links to nameless blobs."""
    if path == "":
        raise unexpected(path, "the path of a directory or file")
    found = local_path(path)
    if not os.path.exists(found):
        raise NotFoundError(f"there is no directory or file `{found}`; download the model, and give its local path")
    if not found.is_dir():
        return found.parent.resolve() / found.name
    found = found.resolve()
    if found.name.startswith("models--") and (found / "snapshots").is_dir():
        raise InvalidError(f"`{found}` has all revisions of a model; name one of the directories in its `snapshots`")
    return found


def is_content(path: str) -> bool:
    """Whether a path inside a model counts. Tools leave hidden files and bytecode, which differ between machines."""
    return not any(part.startswith(".") or part == "__pycache__" for part in path.split("/"))


def hashes(root: Path) -> dict[str, str]:
    """The SHA-256 hash of each file, by its path inside the model. Links are followed."""
    try:
        files = {inside: _sha256(path) for inside, path in _files(root).items()}
    except OSError as error:
        raise InvalidError(f"cannot read {error.filename or root}: {error.strerror}; download it again") from error
    if not files:
        raise InvalidError(f"`{root}` has no files, except hidden ones; name the directory with the weights")
    return files


def _files(root: Path) -> dict[str, Path]:
    files, waiting, seen = {}, [root], 0
    while waiting:
        path = waiting.pop()
        mode = path.stat().st_mode
        if stat.S_ISREG(mode):
            files[root.name if path == root else path.relative_to(root).as_posix()] = path
        elif stat.S_ISDIR(mode):
            entries = [entry for entry in path.iterdir() if is_content(entry.name)]
            waiting += entries
            seen += len(entries)
        else:
            raise InvalidError(f"`{path}` is a device, pipe or socket; expected only files and directories")
        if seen > _MOST_ENTRIES:
            advice = "name the directory of one model"
            raise ResourceExhaustedError(f"`{root}` has more than {_MOST_ENTRIES:,} files and directories; {advice}")
    return files


def listing(files: Mapping[str, str]) -> bytes:
    """Hashes as `sha256sum` prints them, in the order of the bytes of their paths."""
    lines = []
    for path, sha256 in sorted((os.fsencode(path), sha256) for path, sha256 in files.items()):
        escaped = path.replace(b"\\", b"\\\\").replace(b"\n", b"\\n").replace(b"\r", b"\\r")
        lines.append(b"%s%s  %s\n" % (b"" if escaped == path else b"\\", sha256.encode(), escaped))
    return b"".join(lines)


def digest(files: Mapping[str, str]) -> str:
    """The hash of a model: that of its only file, whatever its name is, or else that of the listing."""
    return next(iter(files.values())) if len(files) == 1 else hashlib.sha256(listing(files)).hexdigest()


def origin(path: Path) -> Origin:
    """The name and revision that the place of a model tells."""
    found = _of_hugging_face(path) or _of_tf_hub(path) or _of_torch_hub(path)
    name, revision = found or (path.name if path.is_dir() else path.stem, "")
    return _printable(name), _printable(revision)


def _printable(text: str) -> str:
    return os.fsencode(text).decode(errors="backslashreplace")


def _of_hugging_face(path: Path) -> Origin | None:
    """`models--OWNER--NAME/snapshots/COMMIT`, or something inside it."""
    found = re.search(r"/models--([^/]+)/snapshots/([^/]+)(.*)", path.as_posix())
    return (found[1].replace("--", "/") + found[3], found[2]) if found else None


def _of_tf_hub(path: Path) -> Origin | None:
    """`HASH`, beside `HASH.descriptor.txt` with its URL. Only the path of that is kept: the rest may have secrets."""
    try:
        with open(f"{path}.descriptor.txt", "rb") as file:
            found = re.match(r"Module: (.+)", file.read(_DESCRIPTOR_BYTES).decode(errors="replace"))
        if not found:
            return None
        handle = re.sub(r"\.(tar\.gz|tgz|tar)$", "", urlsplit(found[1].strip()).path.strip("/"))
    except (OSError, ValueError):
        return None
    name, _, version = handle.rpartition("/")
    if name and version.isdecimal():
        return name, version
    return (handle, "") if handle else None


def _of_torch_hub(path: Path) -> Origin | None:
    """`checkpoints/NAME-HASH.pth`, or `OWNER_REPOSITORY_REF` with the code."""
    if path.parent.name == "checkpoints" and path.is_file():
        found = re.fullmatch(r"(.+)-([0-9a-f]{8,64})\..+", path.name)
        return (found[1], found[2]) if found else None
    is_cached = path.parent.name == "hub" or (path.parent / "trusted_list").is_file()
    if not (is_cached and (path / "hubconf.py").is_file()):
        return None
    # Both a repository and a ref can have underscores. With more than two, only a usual ref shows where it begins.
    usual = r"([^_]+)_(.+)_(main|master|v\d[\d.]*|[0-9a-f]{40})"
    found = re.fullmatch(r"([^_]+)_([^_]+)_([^_]+)", path.name) or re.fullmatch(usual, path.name)
    return (f"{found[1]}/{found[2]}", found[3]) if found else None
