"""A document, as Markdown and as HTML."""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from html import escape
from pathlib import Path

from .. import _text
from ..rows import writing

_FOR_PEOPLE = "To be written by a person:"
_MARKUP = re.compile(r"[\\`*\[\]<|&~$]|(?<!\w)_+|_+(?!\w)")
"""What Markdown would act on inside of a line. Underscores inside of a word mean nothing."""
_LINK = re.compile(
    r"((?<![\w`])@[\w/-]+|(?:https?://|www\.)[^\s`|<>]+(?<![.,;:])|(?<![\w.+-])[\w.+-]+@[\w-]+(?:\.[\w-]+)+)",
    re.IGNORECASE,
)
"""Mentions and addresses. GitHub finds them even behind a backslash, but not in code."""


@dataclass(frozen=True)
class Section:
    """A part of a document. Only the cells of its table can have text of users."""

    heading: str
    columns: Sequence[str] = ()
    rows: Sequence[Sequence[str]] = ()
    notes: Sequence[str] = ()
    """Paragraphs before the table."""
    for_people: Sequence[str] = ()
    """What the store cannot say."""


class Document:
    """A document about a model. `Store.document` makes one, and `str` returns it as Markdown."""

    score: float | None
    """The ML Test Score, from 0 to 7; None for another document."""

    def __init__(
        self, title: str, notes: Sequence[str], sections: Sequence[Section], score: float | None = None
    ) -> None:
        self._sections = [Section(title, notes=notes), *sections]
        self.score = score

    def save(self, path: str | os.PathLike[str]) -> None:
        """Writes it as Markdown, or as a page if the name ends with `.html`."""
        with writing(path):
            head = f'<!doctype html>\n<meta charset="utf-8">\n<title>{escape(self._sections[0].heading)}</title>\n'
            is_page = Path(path).suffix.lower() in (".html", ".htm")
            Path(path).write_text(f"{head}{self._repr_html_()}\n" if is_page else str(self), encoding="utf-8")

    def __repr__(self) -> str:
        blocks = (block for place, one in enumerate(self._sections) for block in _markdown(one, 2 if place else 1))
        return "\n\n".join(blocks) + "\n"

    def _repr_html_(self) -> str:
        blocks = (block for place, one in enumerate(self._sections) for block in _html(one, 2 if place else 1))
        return f"<div>{''.join(blocks)}</div>"


def _markdown(section: Section, level: int) -> Iterator[str]:
    yield f"{'#' * level} {_literal(section.heading)}"
    yield from map(_literal, section.notes)
    if section.rows:
        rows = [section.columns, ["---"] * len(section.columns), *section.rows]
        yield "\n".join(f"| {' | '.join(map(_literal, row))} |" for row in rows)
    yield from (f"> **{_FOR_PEOPLE}** {_literal(part)}" for part in section.for_people)


def _literal(text: str) -> str:
    parts = _LINK.split(_text.line(text))
    return "".join(f"`{part}`" if place % 2 else _escaped(part) for place, part in enumerate(parts))


def _escaped(text: str) -> str:
    return _MARKUP.sub(lambda found: "".join(f"\\{mark}" for mark in found[0]), text)


def _html(section: Section, level: int) -> Iterator[str]:
    yield f"<h{level}>{escape(section.heading)}</h{level}>"
    yield from (f"<p>{escape(note)}</p>" for note in section.notes)
    if section.rows:
        body = "".join(_row("td", row) for row in section.rows)
        yield f"<table><thead>{_row('th', section.columns)}</thead><tbody>{body}</tbody></table>"
    yield from (f"<blockquote><b>{_FOR_PEOPLE}</b> {escape(part)}</blockquote>" for part in section.for_people)


def _row(tag: str, cells: Iterable[str]) -> str:
    style = "text-align:left;overflow-wrap:anywhere"
    return "<tr>" + "".join(f'<{tag} style="{style}">{escape(_text.line(cell))}</{tag}>' for cell in cells) + "</tr>"
