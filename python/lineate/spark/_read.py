"""Views and training sets as data frames."""

from __future__ import annotations

import functools
import math
import tempfile
from collections.abc import Callable, Iterator, Sequence
from typing import TYPE_CHECKING, Any

import pyarrow as pa

from .. import _active_runs, _parts, _patience, _wire
from .._part_files import Directory
from ..errors import InvalidError
from ..flight import _PATH, _framed
from ..store import Store, Thing, _node
from ..training_set import _Part
from . import _tasks, _types

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, SparkSession

_VIEW_PARTITION_ROWS = 2_000_000
"""A range of buckets is divided if it would have more rows."""


def read(spark: SparkSession, store: Store, node: Thing) -> DataFrame:
    """The rows of `view:NAME` or `dataset:NAME` as a data frame. It also takes a `View` or a `TrainingSet`.

    Of a view, these are all rows that are committed at this call, as in `Store.history`, however late the frame is
    computed. A distributed set is read from the files that were recorded, and a task fails if one was changed.
    The view or the set becomes an input of the active run.

    A `uuid` and `json` become text, a `uint64` a decimal, a vector an array, and a `duration` its microseconds.
    """
    _tasks.check_types(store, spark=spark)
    client = store._client
    kind, _, name = _node(node).partition(":")
    if kind not in ("view", "dataset") or not name:
        raise InvalidError(f"`{_node(node)}` has no rows to read; write `view:NAME` or `dataset:NAME`")
    found = store.dataset(name) if kind == "dataset" else None
    if found is not None:
        part = node._part if isinstance(node, _Part) else _active_runs.ALL_PARTS
        _active_runs.record_read(client, [found.node], part=part)
    if found is not None and found._is_in_parts:
        listed = _parts.listing(client, found.name)
        frame = _frame(spark, _parts.schema_of(listed), len(listed.parts), functools.partial(_part_rows, listed))
    else:
        reach = _tasks.Reach.of(spark, store)
        path = [kind, client.reference(name) if found is None else found.name]
        descriptor = _wire.FlightDescriptor(type=_PATH, path=path)
        info = _patience.read(client.connection, "FlightService.GetFlightInfo", descriptor)
        tickets = [endpoint.ticket.ticket for endpoint in info.endpoint]
        if kind == "view":
            tickets = _divided(tickets, info.total_records)
            _active_runs.record_read(client, [f"view:{info.flight_descriptor.path[1]}"], "input")
        schema = pa.ipc.read_schema(pa.py_buffer(info.schema))
        frame = _frame(spark, schema, len(tickets), functools.partial(_ticket_rows, reach, tickets))
    return frame.where(frame["split"] == node._part) if isinstance(node, _Part) else frame


def _frame(
    spark: SparkSession, schema: pa.Schema, count: int, rows_of: Callable[[int], Iterator[pa.RecordBatch]]
) -> DataFrame:
    from pyspark.sql.pandas.types import from_arrow_schema

    def task(batches: Iterator[pa.RecordBatch]) -> Iterator[pa.RecordBatch]:
        for number in _tasks.numbers_in(batches):
            yield from map(_types.for_spark, rows_of(number))

    columns = from_arrow_schema(_types.schema_for_spark(schema), prefer_timestamp_ntz=True)
    return _tasks.numbers(spark, count).mapInArrow(task, columns)


def _divided(tickets: Sequence[bytes], rows: int) -> list[bytes]:
    """The tickets for the ranges of a view, each divided by buckets if the view is large."""
    pieces = max(math.ceil(rows / (len(tickets) * _VIEW_PARTITION_ROWS)), 1)
    found = []
    for encoded in tickets:
        ticket = _wire.ViewTicket.FromString(encoded)
        first, end = ticket.rows.first_bucket, ticket.rows.end_bucket
        step = math.ceil((end - first) / pieces)
        for start in range(first, end, step):
            ticket.rows.first_bucket, ticket.rows.end_bucket = start, min(start + step, end)
            found.append(ticket.SerializeToString())
    return found


def _part_rows(listed: _parts.Listing, number: int) -> Iterator[pa.RecordBatch]:
    return _parts.read_part(Directory(listed.location), listed.parts[number])


def _ticket_rows(reach: _tasks.Reach, tickets: Sequence[bytes], number: int) -> Iterator[pa.RecordBatch]:
    """All rows wait in a file before Spark gets the first one. So another node can take over if a stream breaks, and a
    slow job does not occupy the server."""
    ticket: Any = _wire.Ticket(ticket=tickets[number])
    with tempfile.TemporaryFile(prefix="lineate-") as file:
        with reach.connected() as connection:

            def attempt(node: int) -> None:
                file.seek(0)
                file.truncate()
                file.writelines(map(_framed, connection.stream("FlightService.DoGet", ticket, node=node)))

            _patience.patiently(attempt, _patience.in_turn(connection, _tasks.turn()))
        file.seek(0)
        yield from pa.ipc.open_stream(file)
