"""Profiles and drift, from the SQL functions of these names, and how they are shown."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterator, Mapping, Sequence
from html import escape
from typing import TYPE_CHECKING, Any

import pyarrow as pa

from . import _text, _wire
from ._client import Client
from ._rows import stored_rows
from .definitions import Aggregates, View
from .errors import NotFoundError, unexpected
from .flight import History, Query, _Summary
from .rows import BATCH_ROWS, Rows, checked_columns
from .training_set import TrainingSetFacts, _Part

if TYPE_CHECKING:
    from .aio import AsyncRows

type Source = str | View | Aggregates | TrainingSetFacts | Rows | AsyncRows[Rows]
"""Rows that the store has: a training set, a view, the name of a table, or a query."""

_TABLE = re.compile(r"(?:(?P<kind>view|dataset):)?(?:(?P<project>\w+)[/.])?(?P<name>\w+(?:@\w+)?)")
_BINS = "bins"
_COUNTS = {"histogram": "count", "reference": "reference", "current": "current"}
"""The columns with histograms, and the field of the bins that has their counts."""
_BARS = "·▁▂▃▄▅▆▇█"
"""The characters of a histogram, by their height."""
_BAR_WIDTH, _BAR_STEP = 8, 3
_NAMED_BINS = 10
_SHOWN_ROWS = 200


class Statistics(Rows):
    """A small table in memory: a row for each column of a profile or of drift, or for each slice of an evaluation.

    Terminals and notebooks show it with its histograms. `to_pandas` and `to_arrow` have the exact values, and `bins`.
    """

    def __init__(self, table: pa.Table) -> None:
        self._table = table

    @property
    def schema(self) -> pa.Schema:
        return self._table.schema

    def batches(self, *, columns: Sequence[str] | None = None, rows: int = BATCH_ROWS) -> Iterator[pa.RecordBatch]:
        yield from self._table.select(checked_columns(self.schema, columns)).to_batches(rows)

    def __len__(self) -> int:
        return int(self._table.num_rows)

    def __repr__(self) -> str:
        columns, rows, more = self._shown()
        return "\n".join([_text.table(columns, ([row[name] for name in columns] for row in rows)), *more])

    def _repr_html_(self) -> str:
        columns, rows, more = self._shown()
        head = "".join(f'<th style="text-align:left">{escape(name)}</th>' for name in columns)
        body = "".join(f"<tr>{''.join(_cell(row, name) for name in columns)}</tr>" for row in rows)
        after = "".join(f"<p>{text}</p>" for text in more)
        return f"<table><thead><tr>{head}</tr></thead><tbody>{body}</tbody></table>{after}"

    def _shown(self) -> tuple[list[str], list[dict[str, Any]], list[str]]:
        """The columns that have something to show, the first rows, and a line about the others."""
        table = self._table
        columns = [name for name in table.column_names if name != _BINS and table[name].null_count < max(len(self), 1)]
        more = [f"and {len(self) - _SHOWN_ROWS:,} more"] if len(self) > _SHOWN_ROWS else []
        return columns, table.slice(0, _SHOWN_ROWS).to_pylist(), more


def profile(client: Client, rows: Source) -> Statistics:
    """Describes each column."""
    return Statistics(_Summary(client, f"SELECT * FROM profile({_subquery(client, rows)})").to_arrow())


def drift(client: Client, reference: Source, current: Source) -> Statistics:
    """Compares the columns that have the same names."""
    statement = f"SELECT * FROM drift({_subquery(client, reference)}, {_subquery(client, current)})"
    return Statistics(_Summary(client, statement).to_arrow())


def _subquery(client: Client, source: Source) -> str:
    # A query can end with a comment.
    return f"({_statement(client, source).strip().rstrip(';')}\n)"


def _statement(client: Client, source: Source) -> str:
    found = stored_rows(source)
    match source if found is None else found:
        case Query() as query:
            return query._statement
        case History() as history:
            return _select(history._client.reference(history._view), "__history")
        case _Part() as part:
            return f"{_select(part.name, '__dataset')} WHERE split = '{part._part}'"
        case TrainingSetFacts() as whole:
            return _select(whole.name, "__dataset")
        case View() | Aggregates() as view:
            return _select(view.name)
        case str() as text:
            named = _TABLE.fullmatch(text.strip())
            if not named:
                return text
            name = "/".join(filter(None, (named["project"], named["name"])))
            is_dataset = named["kind"] == "dataset" if named["kind"] else _is_only_dataset(client, name)
            return _select(name, "__dataset" if is_dataset else "")
    raise unexpected(source, "rows of the store: a training set, a view, the name of a table, or a query")


def _is_only_dataset(client: Client, name: str) -> bool:
    """Whether a training set has a name, and no view."""
    if "__" in name or name.startswith(("system/", "information_schema/")):
        return False
    reference = client.reference(name)
    try:
        client.connection.read("Catalog.Describe", _wire.DescribeRequest(node=f"view:{reference}"))
    except NotFoundError:
        with contextlib.suppress(NotFoundError):
            client.connection.read("Datasets.Show", _wire.ShowDatasetRequest(dataset=reference))
            return True
    return False


def _select(reference: str, suffix: str = "") -> str:
    parts = (part.replace('"', '""') for part in f"{reference}{suffix}".split("/"))
    return "SELECT * FROM " + ".".join(f'"{part}"' for part in parts)


def _cell(row: Mapping[str, Any], name: str) -> str:
    value = row[name]
    if name in _COUNTS and value:
        return f'<td style="text-align:left">{_histogram(value, row[_BINS], _COUNTS[name])}</td>'
    side = "right" if isinstance(value, int | float) else "left"
    return f'<td style="text-align:{side}">{escape(_text.cell(value))}</td>'


def _histogram(bars: str, bins: Sequence[Mapping[str, Any]], count: str) -> str:
    """The bars that a terminal shows, as a picture whose title names the largest bins."""
    top = (len(_BARS) - 1) * _BAR_STEP
    heights = (max(_BARS.find(bar), 0) * _BAR_STEP for bar in bars)
    shapes = "".join(
        f'<rect x="{place * _BAR_WIDTH}" y="{top - height}" width="{_BAR_WIDTH - 1}" height="{height + 1}"/>'
        for place, height in enumerate(heights)
    )
    largest = sorted((one for one in bins if one[count]), key=lambda one: -one[count])[:_NAMED_BINS]
    title = "\n".join(f"{_text.line(one['bin'])}: {one[count]:,} rows" for one in largest)
    size = f'width="{len(bars) * _BAR_WIDTH}" height="{top + 1}"'
    color = "#d9822b" if count == "current" else "#4c86c6"
    return f'<svg role="img" {size} fill="{color}"><title>{escape(title)}</title>{shapes}</svg>'
