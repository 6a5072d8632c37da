"""Data frames as loads. Tasks upload, and the driver commits what their successful attempts name."""

from __future__ import annotations

import functools
import tempfile
import uuid
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import TYPE_CHECKING

import pyarrow as pa

from .. import _patience, _warnings, _wire
from .._change import UPLOAD
from .._client import warn
from .._rows import arrow_chunks
from .._upload import LOAD_FILES, FileSource, holding_uploads
from ..definitions import View
from ..errors import InvalidError, LineateError, UnavailableError, check_texts
from ..loads import Load, _load_of, _log_readers
from ..store import Store, _check_columns, _name
from . import _tasks, _types

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

_ROUNDS = 4
"""How often the tasks run if the server loses their uploads."""


def ingest(
    store: Store,
    view: str | View,
    frame: DataFrame,
    *,
    once: str | None = None,
    past: str | None = None,
    counts_from: str | None = None,
    columns: Mapping[str, str] | None = None,
    strict: bool = False,
    name: str | None = None,
) -> Load:
    """Loads a data frame into a view as one atomic change. A failed or repeated task loses and doubles nothing.

    Rows are never skipped because the view has them already. So name a load that a scheduler may repeat with `once`: if
    the view has a load of this name, nothing is loaded. `past`, `counts_from`, `columns`, `strict` and `name` are as
    for `Store.ingest`.

    It takes the types that `read` returns. If the leader changes before the commit, the frame is computed again.
    """
    _tasks.check_types(store, frame=frame)
    check_texts(once=once, name=name)
    _check_columns(columns)
    if once == "":
        raise InvalidError("`once` needs a name that is not empty")
    client, name = store._client, name or "pyspark.DataFrame"
    reach = _tasks.Reach.of(frame.sparkSession, store)
    store._edits.warn_if_edited(view)
    schema = _types.schema_for_store(frame, _types_of(store, _name(view), columns or {}))
    request = _wire.IngestRequest(
        view=client.reference(_name(view)),
        once=once or f"spark-{uuid.uuid4()}",
        past=client.past(past),
        counts_from=client.counts_from(counts_from),
        columns=columns,
        strict=bool(strict),
        run=store._run_id(),
    )
    change, rows_in_doubt = _patience.PatientChange(client), 0
    for _ in range(_ROUNDS):
        with holding_uploads(client.connection, 1) as hold:
            sent = _tasks.results(frame.coalesce(LOAD_FILES), functools.partial(_uploaded, reach, schema, hold))
            if not sent:
                empty = schema.empty_table()
                return store.ingest(
                    view,
                    empty,
                    once=once,
                    past=past,
                    counts_from=counts_from,
                    columns=columns,
                    strict=strict,
                    name=name,
                )
            del request.files[:]
            for number, (upload_id, content, _) in enumerate(sent, 1):
                request.files.add(upload_id=upload_id, hash=content, name=f"{name} (part {number})")
            try:
                report = change.send("Store.Ingest", request)
            except LineateError as error:
                if error._remedy != UPLOAD:
                    raise
                if change.may_have_taken_effect:
                    rows_in_doubt = sum(rows for _, _, rows in sent)
                continue
        if report.already_loaded and not once:
            # An earlier round has taken effect after all.
            report.already_loaded, report.rows = False, rows_in_doubt
        skipped = f"nothing was loaded: {report.view} has a load named `{once}` already"
        if rows_in_doubt:
            skipped = f"{report.view} has one load named `{once}`; an answer was lost, so it may be this one"
        warn(_warnings.of_parts(report.notices), [skipped] if report.already_loaded else _warnings.advice_of(report))
        _log_readers(report.view, report.live_models)
        return _load_of(report, request.view)
    advice = "it keeps them for an hour, and while it leads; load a smaller frame, or compute it first with `persist`"
    raise UnavailableError(f"the server has lost the uploads of the tasks {_ROUNDS} times: {advice}")


def _types_of(store: Store, view: str, columns: Mapping[str, str]) -> dict[str, str]:
    """The types of the features of a view, by their names in the frame."""
    features = _patience.when_not_busy(lambda: store._describe("view", view)).view.features
    return {columns.get(feature.name, feature.name): feature.type for feature in features}


def _uploaded(
    reach: _tasks.Reach, schema: pa.Schema, hold: str, batches: Iterator[pa.RecordBatch]
) -> list[tuple[str, str, int]]:
    """The id, hash and rows of the upload of a task, if it has any rows. They wait in a file for their turn."""
    rows = 0

    def counted(batch: pa.RecordBatch) -> pa.RecordBatch:
        nonlocal rows
        rows += batch.num_rows
        return batch

    with tempfile.TemporaryDirectory(prefix="lineate-") as directory:
        path = Path(directory, "rows.arrows")
        with path.open("wb") as file:
            file.writelines(arrow_chunks(schema, map(counted, _types.for_store(batches, schema))))
        if not rows:
            return []
        with reach.connected() as connection:
            sent = _patience.upload(connection, FileSource(path), _tasks.turn(), hold)
    return [(sent.upload_id, sent.hash, rows)]
