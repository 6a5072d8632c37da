"""Paths on this machine. `crates/lineate/src/local_path.rs` has the same rule."""

from __future__ import annotations

import os
import re
from pathlib import Path

from .errors import InvalidError, unexpected

_URL = re.compile(r"([A-Za-z][A-Za-z0-9+.:-]+):[/\\]")
"""One slash is enough, since `pathlib` drops the second. One letter is a drive of Windows."""
_URL_OF_PYARROW = re.compile(r"file:/|(s3|gc?s|abfss?|hdfs|viewfs|hf|fsspec\+\w+)://")
_SPELLINGS = {
    **dict.fromkeys(("s3a", "s3n"), "s3://BUCKET/PREFIX"),
    **dict.fromkeys(("abfs", "abfss"), "az://CONTAINER/PREFIX, and set AZURE_STORAGE_ACCOUNT_NAME"),
}
"""What to write for the schemes of Hadoop."""


def is_url_of_pyarrow(path: object) -> bool:
    """Whether PyArrow opens it as a URL."""
    return isinstance(path, str | os.PathLike) and bool(_URL_OF_PYARROW.match(os.fsdecode(path)))


def local_path(path: str | os.PathLike[str], *, or_url: bool = False) -> Path:
    """The path of a file or directory. Every local path from a caller passes through here, so none is a URL.

    `or_url` is for the message: the caller takes URLs of object stores, too, and has found that this is none.
    """
    if not isinstance(path, str | os.PathLike):
        raise unexpected(path, "the path of a file")
    if url := _URL.match(os.fsdecode(path)):
        if or_url and url[1] in _SPELLINGS:
            raise InvalidError(f"instead of `{url[1]}://…`, write {_SPELLINGS[url[1]]}")
        supported = "strings that begin with s3://, gs:// or az://" if or_url else "local paths"
        # The rest of a URL can contain a password.
        raise InvalidError(
            f"`{url[1]}://…` is a URL, but only {supported} are supported here; use a local path, and copy the files "
            f"with another tool (for a directory that is called `{url[1]}:`, write its absolute path)"
        )
    return Path(path)
