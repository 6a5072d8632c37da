"""The directory with the files of a training set in parts. Only clients touch it, with their own credentials."""

from __future__ import annotations

import contextlib
import json
import os
import re
import secrets
import tempfile
from collections.abc import Collection, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import pyarrow as pa
import pyarrow.parquet as pq

from ._local import local_path
from .errors import AlreadyExistsError, ConflictError, CorruptError, InvalidError, NotFoundError, needing, unexpected

MANIFEST = "_lineate.json"
_CLAIM = "_lineate-writing-"
"""How the name of the file begins that reserves a directory for one job. Readers of Parquet skip names with `_`."""
_OWN = re.compile(r"part-[0-9a-f]{32}\.parquet|_part-[0-9a-f]{32}\.parquet\.tmp")
_URL = re.compile(r"[A-Za-z][A-Za-z0-9+.-]+://")
_OBJECT_STORES = ("s3", "gcs", "abfs")
"""They have no directories, and rename by copying. An object has its content only when all of it was written."""
_CHUNK_BYTES = 8 * 1024 * 1024


@dataclass(frozen=True)
class Part:
    """A file of a training set in parts."""

    name: str
    hash: str
    bytes: int
    rows: int

    @classmethod
    def of(cls, message: Any) -> Part:
        """The part in a message."""
        return cls(message.name, message.hash, message.bytes, message.rows)


def location_of(output: str | os.PathLike[str]) -> str:
    """A directory as it is recorded: an absolute path, or a URL."""
    if not isinstance(output, str | os.PathLike):
        raise unexpected(output, "the path or the URL of a directory")
    text = os.fsdecode(output)
    if not text:
        raise InvalidError("`output` is empty; name a directory")
    if not _URL.match(text):
        return os.path.abspath(local_path(text))
    # Options could also send the credentials of a reader to another server.
    # A password with `/`, as keys of AWS often have, looks like a port that is no number.
    if "?" in text or urlsplit(text).password is not None or re.match(r"[^/]*//[^/:\[]*:(?!\d+/).*@", text):
        advice = "set variables such as `AWS_ACCESS_KEY_ID` and `AWS_ENDPOINT_URL` instead"
        raise InvalidError(f"the URL of a training set is recorded, so it cannot have credentials or options; {advice}")
    # That is what Hadoop calls S3.
    return re.sub(r"^s3a://", "s3://", text).rstrip("/")


class Directory:
    """A local directory, or one at any URL that PyArrow knows."""

    def __init__(self, location: str) -> None:
        self.location = location_of(location)
        with self._trying("open"):
            self._files, self._path = _file_system(self.location)

    @contextlib.contextmanager
    def _trying(self, what: str) -> Iterator[None]:
        try:
            yield
        except (OSError, pa.ArrowException) as error:
            raise InvalidError(f"cannot {what} {self.location}: {error}") from error

    def _at(self, name: str) -> str:
        return f"{self._path}/{name}"

    def sizes(self) -> dict[str, int | None]:
        """The size of each file in it, by name. A directory has none."""
        from pyarrow import fs

        with self._trying("list"):
            listed = self._files.get_file_info(fs.FileSelector(self._path, allow_not_found=True))
        return {info.base_name: info.size for info in listed}

    def size(self, name: str) -> int | None:
        """The size of a file; None if there is none."""
        with self._trying(f"read {name} in"):
            size: int | None = self._files.get_file_info(self._at(name)).size
        return size

    def write(self, name: str, content: bytes | bytearray) -> None:
        """Writes a file, which nothing sees before it is whole."""
        with self._trying(f"write {name} to"):
            is_whole_at_once = self._files.type_name in _OBJECT_STORES
            path = self._at(name if is_whole_at_once else f"_{name}.tmp")
            with self._files.open_output_stream(path, compression=None) as file:
                file.write(content)
            if self._files.type_name == "local":
                with open(path, "rb+") as written:
                    os.fsync(written.fileno())
            if not is_whole_at_once:
                self._files.move(path, self._at(name))

    def delete(self, name: str) -> None:
        """Deletes a file if it is there."""
        with self._trying(f"delete {name} in"), contextlib.suppress(FileNotFoundError):
            self._files.delete_file(self._at(name))

    # Making a training set.

    def claim(self) -> str:
        """Reserves it for one job, which may then delete parts in it. Returns the name of the file that says so.

        Raises:
            AlreadyExistsError: It has a training set or other Parquet files, or another job has reserved it.
        """
        self._check_unused()
        claim = _CLAIM + secrets.token_hex(8)
        if self._files.type_name not in _OBJECT_STORES:
            with self._trying("create"):
                self._files.create_dir(self._path)
        self.write(claim, b"")
        try:
            # Of two jobs that begin together, at least one sees the other.
            self._check_unused(claim)
        except BaseException:
            self.delete(claim)
            raise
        return claim

    def _check_unused(self, own: str = "") -> None:
        sizes = self.sizes()
        if MANIFEST in sizes:
            raise AlreadyExistsError(f"{self.location} has a training set already; choose a new directory")
        if any(_CLAIM in name and name != own for name in sizes):
            advice = "choose a new directory, or delete this one if that job has ended"
            raise AlreadyExistsError(f"another job has begun to write to {self.location}; {advice}")
        # Programs that read the directory also read `day=1/…`.
        found = [name for name, size in sizes.items() if name.endswith(".parquet") or (size is None and "=" in name)]
        if found:
            raise AlreadyExistsError(f"{self.location} has other data, such as {min(found)}; choose a new directory")

    def check_claim(self, claim: str) -> None:
        """Checks that a job still writes to it."""
        if self.size(claim) is None:
            advice = "`output` must be a directory that the driver and all executors share, such as s3://bucket/sets/a"
            raise ConflictError(f"the job has ended, or {self.location} is another directory on this machine; {advice}")

    def first_columns(self, part: Part, count: int) -> pa.Table:
        """Some columns of a part that this job has written, without reading the rest of its file."""
        with self._trying(f"read {part.name} in"), self._files.open_input_file(self._at(part.name)) as file:
            opened = pq.ParquetFile(file)
            names = opened.schema_arrow.names[:count]
            return opened.read(names).select(names)

    def release(self, claim: str, kept: Collection[str]) -> None:
        """Ends a job, and deletes its other parts. A task that is still running then deletes its own."""
        self.delete(claim)
        for name in self.sizes():
            if _OWN.fullmatch(name) and name not in kept:
                self.delete(name)

    def describe(self, dataset: str, record: str, parts: Collection[Part]) -> None:
        """Writes the file that tells other programs that the training set is complete."""
        described = {"dataset": dataset, "record": record, "rows": sum(part.rows for part in parts)}
        self.write(MANIFEST, json.dumps(described | {"parts": list(map(vars, parts))}, indent=1).encode())

    # Reading one.

    def chunks(self, part: Part) -> Iterator[bytes]:
        """The content of a part. Only its size is checked.

        Raises:
            NotFoundError: It is missing.
            CorruptError: It has another size.
        """
        size = self.size(part.name)
        if size is None:
            raise NotFoundError(
                f"{part.name} is missing in {self.location}; restore it, or make the training set again"
            )
        if size != part.bytes:
            raise self._changed(part, f"it has {size:,} bytes instead of {part.bytes:,}")
        with self._trying(f"read {part.name} in"), self._files.open_input_stream(self._at(part.name)) as file:
            while chunk := file.read(_CHUNK_BYTES):
                yield chunk

    @contextlib.contextmanager
    def fetched(self, part: Part) -> Iterator[Path]:
        """A temporary copy of a part, after checking its hash."""
        with needing("blake3", "reading a training set in parts"):
            from blake3 import blake3

        with tempfile.TemporaryDirectory(prefix="lineate-") as directory:
            path, hasher = Path(directory, "part.parquet"), blake3()
            with path.open("wb") as file:
                for chunk in self.chunks(part):
                    hasher.update(chunk)
                    file.write(chunk)
            if hasher.hexdigest() != part.hash.removeprefix("b3:"):
                raise self._changed(part, f"its hash is {hasher.hexdigest()} instead of {part.hash}")
            yield path

    def _changed(self, part: Part, how: str) -> CorruptError:
        return CorruptError(f"{part.name} in {self.location} was changed: {how}; restore it, or make the set again")


def _file_system(location: str) -> tuple[Any, str]:
    from pyarrow import fs

    if not _URL.match(location):
        return fs.LocalFileSystem(), location
    endpoint = os.environ.get("AWS_ENDPOINT_URL_S3") or os.environ.get("AWS_ENDPOINT_URL")
    if location.startswith("s3://") and endpoint:
        # From a URL, PyArrow would ask Amazon for the region of the bucket.
        region = os.environ.get("AWS_REGION") or os.environ.get("AWS_DEFAULT_REGION") or "us-east-1"
        return fs.S3FileSystem(endpoint_override=endpoint, region=region), location.removeprefix("s3://")
    if location.startswith("az://"):
        raise InvalidError("PyArrow does not know `az://`; write abfss://CONTAINER@ACCOUNT.dfs.core.windows.net/PREFIX")
    files, path = fs.FileSystem.from_uri(location)
    return files, path.rstrip("/")
