"""The files that paths stand for. `crates/lineate/src/inputs/walk.rs` has the same rules."""

from __future__ import annotations

import fnmatch
import itertools
import os
import re
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import TypeGuard

from ._local import local_path
from ._progress import Progress
from ._remote import copies_of, needs_copy
from ._upload import BytesSource, FileSource, Source, file_source
from .errors import InvalidError, NotFoundError

Paths = Sequence[str | os.PathLike[str]]

_MOST_ENTRIES = 200_000
_DOCUMENT_NAMES = {"readme", "license", "changelog", "manifest"}
_DOCUMENT_EXTENSIONS = {"md", "rst", "html", "pdf", "yaml", "yml", "toml", "py", "ipynb", "sql", "sh", "png"}


def paths_of(data: object) -> Paths:
    """The paths that some data is: one, several, or none if it is rows."""
    given = data if isinstance(data, list | tuple) else [data]
    return given if _are_paths(given) else []


def _are_paths(given: Sequence[object]) -> TypeGuard[Paths]:
    return all(isinstance(one, str | os.PathLike) for one in given)


def sources_of(paths: Paths, on_progress: Progress | None = None) -> list[Source]:
    """The files of paths, directories, patterns, URLs and Delta tables, in order."""
    sources: list[Source] = []
    for are_copied, group in itertools.groupby(paths, needs_copy):
        some = list(group)
        sources += copies_of(some, on_progress) if are_copied else _local_sources(some)
    return sources


def _local_sources(paths: Paths) -> list[Source]:
    """`-` and open pipes are read into memory."""
    sources: list[Source] = []
    for given in paths:
        path = local_path(given)
        if not os.fspath(given):
            raise NotFoundError("the path is empty; name a file or a directory")
        if is_stream(given):
            sources.append(read_stream(given))
        else:
            sources += [FileSource(_with_partitions(file)) for file in _Walk(path).files()]
    return sources


def refuse_parts_of_tables(paths: Sequence[Path]) -> None:
    """Refuses paths in a table whose log says which files count, also if a link leads into it or out of it."""
    checked: set[Path] = set()
    for path in paths:
        for real in (path.resolve(),) if path.is_dir() else (path.resolve().parent, path.parent.resolve()):
            for directory in (real, *real.parents):
                if directory in checked:
                    break
                checked.add(directory)
                if found := _table_format(directory):
                    inside = "" if directory == path.resolve() else f"in `{directory}`, which is "
                    raise InvalidError(
                        f"`{path}` is {inside}a table of {found}, and can have files whose rows were deleted or "
                        "replaced; read it with its library, and pass the rows"
                    )


def _with_partitions(file: Path) -> Path:
    """The absolute path if the working directory is in a partition, such as `city=Berlin`, so that its value counts."""
    return file.absolute() if not file.is_absolute() and "=" in os.getcwd() else file


def is_stream(given: str | os.PathLike[str]) -> bool:
    """Whether it is standard input, or a pipe that is open already. That has no name in the file system."""
    return given == "-" or (Path(given).is_fifo() and not os.path.exists(os.path.realpath(given)))


def read_stream(given: str | os.PathLike[str]) -> BytesSource:
    """All of standard input or of a pipe."""
    if given != "-":
        return BytesSource(os.fspath(given), Path(given).read_bytes())
    if not hasattr(sys.stdin, "buffer") or sys.stdin.isatty():
        raise InvalidError("`-` is standard input, which is no file or pipe here; name a file")
    return BytesSource("standard input", sys.stdin.buffer.read())


class _Walk:
    """Finds the files of one path. A path that exists is never a pattern."""

    def __init__(self, argument: Path) -> None:
        self._argument = argument
        self._files: set[Path] = set()
        self._entries = 0

    def files(self) -> list[Path]:
        """At least one, sorted."""
        path = self._argument
        if not os.path.lexists(path) and _is_pattern(str(path)):
            self._add_matches(Path(), path.parts)
            why = f"no file matches the pattern `{path}`"
        else:
            self._add(path, ())
            why = f"the directory `{path}` has no files, except those whose names begin with `_` or `.`"
        if not self._files:
            raise NotFoundError(why)
        files = sorted(self._files, key=lambda file: file.parts)
        refuse_parts_of_tables(files)
        return files

    def _add(self, path: Path, above: tuple[Path, ...]) -> None:
        """Adds a file, or all files below a directory. `above` has the real paths of those that led to it."""
        if not path.is_dir():
            self._files.add(file_source(path).path)
            return
        real = path.resolve()
        if real in above:
            raise InvalidError(f"`{path}` links to a directory that it is in; remove the link")
        if _table_format(path):
            refuse_parts_of_tables([path])
        for entry in self._listed(path):
            if _is_hidden(entry):
                continue
            if _is_document(entry):
                advice = "move it away, or name the files with a pattern such as `*.parquet`"
                raise InvalidError(f"`{entry}` does not look like data; {advice}")
            self._add(entry, (*above, real))

    def _add_matches(self, path: Path, parts: Sequence[str]) -> None:
        """Adds what matches the remaining parts of a pattern, below a path that matches those before them."""
        if not parts:
            self._add(path, ())
            return
        part, *rest = parts
        if os.path.lexists(path / part):
            self._add_matches(path / part, rest)
        elif not _is_pattern(part) or not path.is_dir():
            return
        elif part == "**" and rest:
            # As in a shell, it does not follow links.
            for entry in self._listed(path):
                if entry.is_dir() and not entry.is_symlink() and not _is_hidden(entry):
                    self._add_matches(entry, parts)
            self._add_matches(path, rest)
        else:
            for entry in self._listed(path):
                if fnmatch.fnmatchcase(entry.name, part) and (part.startswith((".", "_")) or not _is_hidden(entry)):
                    self._add_matches(entry, rest)

    def _listed(self, directory: Path) -> list[Path]:
        try:
            entries = sorted(directory.iterdir())
        except OSError as error:
            raise InvalidError(f"cannot read {directory}: {error.strerror}") from error
        self._entries += len(entries)
        if self._entries > _MOST_ENTRIES:
            raise InvalidError(f"`{self._argument}` has more than {_MOST_ENTRIES} entries; name a part of it")
        return entries


def _is_pattern(text: str) -> bool:
    return any(sign in text for sign in "*?[")


def _is_hidden(entry: Path) -> bool:
    """Whether it is a marker, a checksum or unfinished work, such as `_SUCCESS`. A partition like `_day=1` is not."""
    name = entry.name
    if name.startswith("_"):
        return not ("=" in name and entry.is_dir())
    return name.startswith(".") or name.endswith("_$folder$")


def _is_document(entry: Path) -> bool:
    is_named_so = entry.stem.lower() in _DOCUMENT_NAMES or entry.suffix[1:].lower() in _DOCUMENT_EXTENSIONS
    return is_named_so and not entry.is_dir()


def _table_format(directory: Path) -> str | None:
    """The format of a directory in which a log says which files count."""
    if (directory / "_delta_log").is_dir():
        return "Delta Lake"
    if (directory / ".hoodie").is_dir():
        return "Hudi"
    # Iceberg numbers these files. Other tools describe a document in one, such as `report.pdf.metadata.json`.
    names = (file.name for file in directory.glob("metadata/*.metadata.json"))
    return "Iceberg" if any(re.match("v?[0-9]", name) for name in names) else None
