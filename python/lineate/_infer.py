"""Definitions for data that has none yet."""

from __future__ import annotations

import os
import tempfile
from collections.abc import Sequence
from pathlib import Path

from . import _program
from ._client import warn
from ._frames import has_unnamed_times, named_index
from ._paths import is_stream, paths_of, read_stream, sources_of
from ._remote import argument, needs_copy
from ._rows import Data, sample_source
from .definitions import Entity, Feature, Service, View
from .errors import InvalidError, LineateError
from .files import FileOptions, _words

_IN_INDEX = f"the index has times; {named_index('date')}"


def infer(
    data: Data,
    name: str,
    *,
    keys: str | Sequence[str] = (),
    time: str | None = None,
    label: str | None = None,
    files: FileOptions | None = None,
    no_key: bool = False,
    no_time: bool = False,
) -> tuple[View, Service]:
    """Finds keys, times, types and a time to live in data, and returns a view and a service with all its features.

    `data` and `files` are as in `Store.ingest`. `keys` and `time` name the columns that say what a row is about and
    when it happened, if their names and values do not tell. `label` is the column that a model predicts, which does not
    become a feature. With `no_key`, all rows are about one thing. Print the view, and use `dataclasses.replace` to
    change it. Embeddings get a vector type. A table without times gets `event_time=""` if it has one row for each key.
    `no_time` says that it is such a table, although a column, such as a year of release, looks like a time.

    Raw events get an `identity`, so that all events of one key and time count, but only if some rows share their keys
    and time, or a column of ids tells them apart. Otherwise, add one before you define `Aggregates` over them:
    `dataclasses.replace(view, identity="row")`, or `identity=[]` if the keys and the time identify an event.

    A `DataWarning` says if each time begins a day, because values of the whole day are known at its end, which
    `created_time="date + 1d"` says. Another one says if times have no zone, because they are read as UTC.
    """
    words = [word for key in ([keys] if isinstance(keys, str) else keys) for word in ("--key", key)]
    words += ["--time", time] if time else []
    words += ["--label", label] if label else []
    words += ["--no-key"] if no_key else []
    words += ["--no-time"] if no_time else []
    words += _words(files)
    with tempfile.TemporaryDirectory(prefix="lineate-") as directory:
        paths = [_readable(path, Path(directory, str(number))) for number, path in enumerate(paths_of(data))]
        if not paths:
            paths = [str(Path(directory, name))]
            Path(paths[0]).write_bytes(b"".join(sample_source(data).chunks()))
        try:
            document, warnings = _program.run("infer", *paths, "--view", name, *words)
        except LineateError as error:
            if error._code == "no_time" and has_unnamed_times(data):
                error._add(_IN_INDEX)
            # The program speaks of the temporary file.
            raise type(error)(error.message.replace(f"{directory}{os.sep}", ""), details=error.details) from None
    (entity,), (view,), (service,) = (document[part] for part in ("entities", "views", "services"))
    if not view["event_time"] and not no_time and has_unnamed_times(data):
        raise InvalidError(f"no column says when its row happened, but {_IN_INDEX}, or name another one with `time`")
    warn((), warnings)
    found = View(
        view["name"],
        Entity(entity["name"], {key["name"]: key["type"] for key in entity["keys"]}),
        {one["name"]: Feature(one["type"], one["from"]) if "from" in one else one["type"] for one in view["features"]},
        event_time=view["event_time"] or "",
        created_time=view.get("created_time"),
        ttl=view.get("ttl"),
        naive_times=view.get("naive_times"),
        sources=view.get("from", {}),
        identity=view.get("identity"),
        files=FileOptions(**view["files"]) if "files" in view else None,
    )
    # By name, so that applying the service does not undo changes to the view.
    return found, Service(service["name"], [f"{found.name}.*"])


def _readable(path: str | os.PathLike[str], copy: Path) -> str:
    """A path as an argument of the program. What only this process can read is copied."""
    if is_stream(path):
        copy.write_bytes(read_stream(path).content)
        return str(copy)
    if not needs_copy(path):
        sources_of([path])  # It raises the same errors as for a load.
    return argument(path)
