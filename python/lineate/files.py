"""How files are read."""

from __future__ import annotations

import dataclasses
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Any, Literal

from . import _wire
from .errors import InvalidError, check_texts, unexpected

_FLAGS = {"nulls": "--null-text", "time_formats": "--time-format"}
"""The options that are lists, with the flags that are repeated for them."""


@dataclass(frozen=True, kw_only=True)
class FileOptions:
    """What the content of files does not say: `FileOptions(date_order="dmy", time_zone="Europe/Berlin")`.

    What a call does not state is taken from the view, then found in the files, or refused if it is ambiguous.
    """

    separator: str | None = None
    """What separates the fields of CSV: one character."""
    nulls: Sequence[str] = ()
    """Fields of CSV that are null in every column, also among texts."""
    decimal_mark: Literal["point", "comma"] | None = None
    """What stands before the fraction of a number."""
    date_order: Literal["dmy", "mdy"] | None = None
    """The order of a date such as `03/04/2024`."""
    time_formats: Sequence[str] = ()
    """Formats of times and dates, as `strptime` takes them, or `excel` for days as spreadsheets count them."""
    time_zone: str | None = None
    """The zone of times that have none: a name such as `Europe/Berlin`, or an offset."""
    skip_rows: int | None = None
    """The number of lines above the header of CSV."""
    skip_footer: int | None = None
    """The number of rows below the table, such as totals."""
    encoding: str | None = None
    """The encoding of CSV that is not UTF-8, such as `windows-1250`."""
    sheet: str | None = None
    """The name of the sheet of a workbook."""
    date_and_time: str | None = None
    """A column with dates and the column with their times of day, such as `"Date,Time"`."""

    def __post_init__(self) -> None:
        check_texts(separator=self.separator, time_zone=self.time_zone)
        check_texts(decimal_mark=self.decimal_mark, date_order=self.date_order)
        check_texts(encoding=self.encoding, sheet=self.sheet, date_and_time=self.date_and_time)
        for name in _FLAGS:
            given = getattr(self, name)
            texts = [given] if isinstance(given, str) else given
            if not isinstance(texts, Sequence) or not all(isinstance(text, str) for text in texts):
                raise unexpected(given, f"a list of texts for `{name}`")
            object.__setattr__(self, name, tuple(texts))
        for name, lines in (("skip_rows", self.skip_rows), ("skip_footer", self.skip_footer)):
            if lines is not None and not (type(lines) is int and 0 <= lines < 2**32):
                raise InvalidError(f"`{name}` is {lines!r}; expected a number of lines")

    def document(self) -> dict[str, Any]:
        """The stated options, as in a YAML file."""
        stated = {name: value for name, value in dataclasses.asdict(self).items() if value not in (None, ())}
        return {name: list(value) if name in _FLAGS else value for name, value in stated.items()}


def _stated(files: FileOptions | None) -> dict[str, Any]:
    if files is not None and not isinstance(files, FileOptions):
        raise unexpected(files, "`lineate.FileOptions` for `files`")
    return files.document() if files else {}


def _message(files: FileOptions | None) -> Any:
    """The options in a request. None if none is stated."""
    stated = _stated(files)
    return _wire.FileOptions(**stated) if stated else None


def _words(files: FileOptions | None) -> Iterator[str]:
    """The options on the command line."""
    for name, value in _stated(files).items():
        flag = _FLAGS.get(name, f"--{name.replace('_', '-')}")
        yield from (f"{flag}={one}" for one in (value if name in _FLAGS else [value]))
