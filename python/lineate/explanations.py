"""What a model got for a prediction, and the predictions that used some rows."""

from __future__ import annotations

import dataclasses
import json
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any

import pyarrow as pa

from . import _shown_explanation, _text, _wire
from ._actions import with_actions
from ._client import Client, warn
from ._connection import Retry
from ._progress import Progress, shown
from ._times import Time, from_us, to_us
from ._warnings import advice_of
from .errors import InvalidError, LineateError, UnavailableError, check_texts
from .loads import Load

_PREDICTIONS = pa.schema(
    {
        "prediction_id": pa.string(),
        "as_of": pa.timestamp("us", "UTC"),
        "model": pa.string(),
        "features": pa.list_(pa.string()),
    }
)
_UNDECIDED = _PREDICTIONS.append(pa.field("reason", pa.string()))


@dataclass(frozen=True)
class ExplainedFeature:
    """A value that a model got, and where it came from. Values are those of JSON, so a time is text."""

    value: Any
    """The logged value."""
    matches: bool | None
    """Whether a repeated lookup has this value. `None` if that cannot be known."""
    withdrawn: bool | None
    """Whether it came from rows that are withdrawn by now. `None` if that cannot be known."""
    loads: list[str]
    """The loads with its rows."""
    files: list[str]
    """The files of `loads` and `input_loads`."""
    input_loads: list[str]
    """The loads that those were computed from."""
    possible_loads: list[str]
    """Loads that may have contributed to it. For example, a job read their view without recording which rows."""
    pushes: list[str]
    """The views whose pushed rows it came from."""
    sources: list[str]
    """Data in other systems, such as the offsets of a topic."""
    left_out: int
    """How many entries these lists lack, at least."""
    view: str | None
    """Its view. `None` for an on-demand feature."""
    status: str | None
    """For the value of one row: `present`, `null`, `absent`, `deleted` or `expired`."""
    event_time: str | None
    """The event time of that row."""
    expression: str | None
    """The expression of an on-demand feature."""
    inputs: list[str]
    """The stored features and the values of the request that this uses."""
    repeated: Any
    """The value of the repeated lookup, if `matches` is false."""
    unknown: list[str]
    """Why something cannot be known."""


@dataclass(frozen=True, repr=False)
class Explanation:
    """A logged prediction: its model, and each value with the loads and files behind it.

    Notebooks and `print` show it as a table.
    """

    prediction_id: str
    """Its id."""
    as_of: Time
    """The time of its lookup."""
    model: str
    """The version of the model, `project/name@vN`."""
    aliases: list[str]
    """The aliases of this version at `as_of`."""
    output: Any
    """What it predicted."""
    service: str
    """The version of the service."""
    keys: dict[str, Any]
    """The keys that were looked up."""
    request: dict[str, Any]
    """The other values that were sent."""
    approvals: list[dict[str, Any]]
    """The approvals of the version at `as_of`."""
    logged_at: Time
    """When it was logged."""
    later_rows: int
    """How many rows with its id were written later."""
    log_withdrawn: bool
    """Whether its row was withdrawn from the log."""
    other_models: list[str]
    """Other models and versions that have logged the same id."""
    mode: str
    """The time mode that reproduces most of the logged values. It is `served`, unless another one reproduces more."""
    features: dict[str, ExplainedFeature]
    """By name, in the order of the service."""
    other_scorings: list[dict[str, Any]] = dataclasses.field(default_factory=list)
    """The other rows with its id in its log, each with `model`, `logged_at` and `held`."""
    model_warning: str | None = None
    """Says that the model learned from rows that are withdrawn by now, or may have."""

    def __repr__(self) -> str:
        return _shown_explanation.summary(self)

    def __str__(self) -> str:
        return _shown_explanation.as_text(self)

    def _repr_html_(self) -> str:
        return _shown_explanation.as_html(self)


@dataclass(frozen=True)
class RecalledPredictions:
    """The logged predictions that used some rows, in no particular order."""

    predictions: pa.Table
    """Has the columns `prediction_id`, `as_of`, `model`, and the `features` that came from the rows."""
    undecided: pa.Table
    """The predictions of which the store cannot tell, with a further column `reason`."""
    searched: int
    """How many predictions were searched."""
    incomplete: list[str]
    """Why further predictions may have used the rows."""

    @property
    def all_clear(self) -> bool:
        """Whether no logged prediction can have used the rows."""
        return not (self.predictions.num_rows or self.undecided.num_rows or self.incomplete)

    def __repr__(self) -> str:
        return _summary(self, "used the rows")


@dataclass(frozen=True)
class ChangedPredictions:
    """The logged predictions whose features would have been different without some rows, in no particular order."""

    predictions: pa.Table
    """Has their ids, times, models, keys and outputs, and each feature as `served.NAME` and `corrected.NAME`.

    Each has at least one certain change. `undecided_features` names the features whose corrected values are unknown.
    """
    undecided: pa.Table
    """Those that cannot be recomputed, with the same columns. `reason` says why, and unknown values are null."""
    searched: int
    """How many predictions were searched."""
    incomplete: list[str]
    """Why further predictions may have been different, such as a model that learned from the rows."""
    warnings: list[str] = dataclasses.field(default_factory=list)
    """What was assumed, such as that a load has no replacement. Each is also shown as a `DataWarning`."""

    @property
    def all_clear(self) -> bool:
        """Whether every logged prediction would have been the same."""
        return not (self.predictions.num_rows or self.undecided.num_rows or self.incomplete)

    @property
    def corrected(self) -> pa.Table:
        """What the model should have got for each of `predictions`: its id, keys, request values and features."""
        return self._inputs("corrected")

    @property
    def served(self) -> pa.Table:
        """What the model got, with the rows and columns of `corrected`."""
        return self._inputs("served")

    def __repr__(self) -> str:
        return _summary(self, "would have had other values")

    def _inputs(self, role: str) -> pa.Table:
        columns = {"prediction_id": self.predictions["prediction_id"]}
        for field in self.predictions.schema:
            if (field.metadata or {}).get(b"lineate.role") in (b"sent", role.encode()):
                name = field.name.removeprefix(f"{role}.")
                # A key such as `status` has a number in `predictions`, where its name is taken.
                plain = name.partition(".")[0]
                columns[name if plain in columns else plain] = self.predictions[field.name]
        return pa.table(columns)


def _summary(found: RecalledPredictions | ChangedPredictions, what: str) -> str:
    counts = f"{found.predictions.num_rows:,} of {_text.counted(found.searched, 'logged prediction')} {what}"
    parts = [f"all clear: {counts}" if found.all_clear else counts]
    if found.undecided.num_rows:
        parts.append(f"{found.undecided.num_rows:,} undecided")
    parts += [f"incomplete: {_text.line(reason)}" for reason in found.incomplete]
    return f"<{type(found).__name__}: {'; '.join(parts)}>"


def explain(client: Client, prediction_id: str, model: str) -> Explanation:
    """`model` is a node, or empty."""
    project, _, name = client.reference(model.removeprefix("model:")).rpartition("/")
    request = _wire.ExplainRequest(prediction_id=prediction_id, project=project or client.project or "", model=name)
    document = json.loads(client.connection.read("Explanations.Explain", request).json)
    features = {column: _read(ExplainedFeature, one) for column, one in document["features"].items()}
    times = {time: from_us(to_us(document[time]) or 0) for time in ("as_of", "logged_at")}
    return _read(Explanation, document | times | {"features": features})


def recall(client: Client, node: str | Load | Iterable[str | Load], since_us: int | None) -> RecalledPredictions:
    """Begins again while the server is unavailable."""
    request = _request(client, node, since_us)
    retry = Retry(client.connection)
    while True:
        try:
            return _receive(client, request)
        except LineateError as error:
            retry.wait_if_unavailable(error)


def changed(
    client: Client, node: str | Load | Iterable[str | Load], since_us: int | None, on_progress: Progress | None
) -> ChangedPredictions:
    """Begins again while the server is unavailable."""
    request = _request(client, node, since_us)
    retry = Retry(client.connection)
    with shown(on_progress) as report:
        while True:
            try:
                return _receive_changed(client, request, report)
            except LineateError as error:
                retry.wait_if_unavailable(error)


def _request(client: Client, node: str | Load | Iterable[str | Load], since_us: int | None) -> Any:
    named = [node] if isinstance(node, str | bytes | Load) or not isinstance(node, Iterable) else list(node)
    if not named:
        raise InvalidError("name at least one load")
    nodes = []
    for one in named:
        name = one.node if isinstance(one, Load) else one
        check_texts(node=name)
        nodes.append(client.node(name))
    return _wire.RecallPredictionsRequest(nodes=nodes, since_us=since_us)


def _receive_changed(client: Client, request: Any, report: Progress) -> ChangedPredictions:
    sure, undecided, pieces = [], [], []
    for part in client.connection.stream("Explanations.ChangedPredictions", request):
        pieces.append(part.rows.data)
        if part.rows.is_last:
            rows = pa.ipc.open_stream(b"".join(pieces)).read_all()
            pieces.clear()
            sure.append(rows.filter(rows["reason"].is_null()))
            undecided.append(rows.filter(rows["reason"].is_valid()))
        if part.HasField("progress"):
            report(part.progress.phase, part.progress.done, None)
        if part.HasField("summary"):
            tables = (pa.concat_tables(sure), pa.concat_tables(undecided))
            summary = part.summary
            incomplete = [with_actions(why, summary.actions) for why in summary.incomplete]
            warnings = advice_of(summary)
            warn((), warnings)
            return ChangedPredictions(*tables, summary.searched, incomplete, warnings)
    raise UnavailableError("the list of predictions has ended early")


def _receive(client: Client, request: Any) -> RecalledPredictions:
    sure, undecided = [_PREDICTIONS.empty_table()], [_UNDECIDED.empty_table()]
    for part in client.connection.stream("Explanations.RecallPredictions", request):
        sure.append(_table(part.predictions).drop_columns("reason"))
        undecided.append(_table(part.undecided))
        if part.HasField("summary"):
            tables = (pa.concat_tables(sure), pa.concat_tables(undecided))
            return RecalledPredictions(*tables, part.summary.searched, list(part.summary.incomplete))
    raise UnavailableError("the list of predictions has ended early")


def _table(predictions: Any) -> pa.Table:
    columns = {
        "prediction_id": [one.prediction_id for one in predictions],
        "as_of": [one.as_of_us for one in predictions],
        "model": [one.model for one in predictions],
        "features": [list(one.features) for one in predictions],
        "reason": [one.reason for one in predictions],
    }
    return pa.table(columns, schema=_UNDECIDED)


def _read[Read: (ExplainedFeature, Explanation)](kind: type[Read], document: dict[str, Any]) -> Read:
    """Ignores what later servers add."""
    return kind(**{field.name: document[field.name] for field in dataclasses.fields(kind) if field.name in document})
