"""Lookups whose request or reply does not fit into one message."""

from __future__ import annotations

from typing import Any

import pyarrow as pa

from . import _pieces, _wire
from ._client import Client, warn
from ._connection import Retry
from ._served import split_schema
from .errors import LineateError, ResourceExhaustedError, lost_connection
from .features import Features


class _JoinedFeatures(Features):
    """Features that came in several replies. A column can be too large for one array, so they are a table."""

    def __init__(self, replies: list[Any], entities: Any, project: str) -> None:
        table = pa.concat_tables(pa.ipc.open_stream(reply.features).read_all() for reply in replies)
        schema, model, service = split_schema(table.schema)
        super().__init__(_without_features(replies, table.num_columns), schema, entities, project)
        self._of_model(model, service)
        self._batch = table.replace_schema_metadata(schema.metadata)

    def to_arrow(self) -> pa.Table:
        """The features as a PyArrow table."""
        return self._batch


def look_up(client: Client, request: Any, entities: Any, refusal: ResourceExhaustedError) -> Features:
    """Repeats a lookup in pieces if it was refused because of its size. Otherwise raises the refusal."""
    if refusal._code != "too_large":
        raise refusal
    connection, content = client.connection, request.SerializeToString()
    retry = Retry(connection)
    while True:
        try:
            pieces = connection.stream("Online.GetFeaturesInPieces", _pieces.cut(content))
            replies = [_wire.GetFeaturesReply.FromString(reply) for reply in _pieces.joined(pieces)]
            if not replies:
                raise lost_connection("its answer has no result")
            break
        except LineateError as error:
            retry.wait_if_unavailable(error)
    connection.has_seen(replies[0].read_point_us)
    warn(replies[0].notices)
    return _JoinedFeatures(replies, entities, request.service.rpartition("/")[0])


def _without_features(replies: list[Any], columns: int) -> Any:
    """One reply for the entities of all."""
    first = replies[0]
    whole = _wire.GetFeaturesReply(service=first.service, as_of_us=first.as_of_us, mode=first.mode, views=first.views)
    whole.entities = sum(reply.entities for reply in replies)
    parts = [(reply.statuses, reply.entities) for reply in replies]
    whole.statuses = b"".join(part[at * rows : (at + 1) * rows] for at in range(columns) for part, rows in parts)
    for reply in replies[1:]:
        for view, later in zip(whole.views, reply.views, strict=True):
            view.event_times_us.extend(later.event_times_us)
    return whole
