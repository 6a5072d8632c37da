"""The outputs of a model on a test set: their metrics, and the slices in which they are worst."""

from __future__ import annotations

import os
import sys
from collections.abc import Iterable, Sequence
from functools import cached_property
from numbers import Integral
from typing import Any

import pyarrow as pa

from . import _html, _text, _wire
from ._change import UPLOAD
from ._client import Client, warn
from ._connection import Retry
from ._progress import Progress
from ._queries import RowsSource
from ._rows import TableSource, source, stored_rows
from ._upload import Source, file_source
from .errors import InvalidError, LineateError, WrongTypeError, check_texts, unexpected
from .predictions import _values
from .statistics import Statistics
from .training_set import TrainingSet, TrainingSetFacts, _Part

_OUTPUTS = "outputs"


class Evaluation:
    """How good a version of a model is on a test set. `Store.evaluate` makes one."""

    model: str
    """The version, `project/name@vN`."""
    test: str
    """The test set, likewise."""
    split: str | None
    """The part of the test set that was evaluated, unless it was all rows."""
    label: str
    group: str | None
    """The column that says which rows were ranked together."""
    outputs: str
    """The training set with the rows of the test set, and the outputs as the last column of its labels."""
    metrics: dict[str, float]
    """The metrics that such labels and outputs have, such as `auc` and `f1`. A `group` adds `ndcg@10` and `recall@10`,
    or those of another `k`."""
    record: str

    def __init__(self, client: Client, message: Any) -> None:
        self._client = client
        self.model, self.test, self.label = message.model, message.test, message.label
        self.split, self.group = message.split or None, message.group or None
        self.outputs, self.record = message.outputs, message.record
        self.metrics = dict(sorted(message.metrics.items()))

    def slices(self, columns: Sequence[str], *, error: str | None = None) -> Statistics:
        """Where the model is worse than on all rows: `slice`, `rows`, mean `error`, and by SliceLine's `score`.

        Slices are the groups of each of these columns and of each pair, with at least 30 rows. A column with more than
        ten numbers is cut into deciles. A feature needs no prefix if only one view has it.

        The `error` of a row is `wrong` (1 for a wrong class, with a threshold of 0.5 for scores), `squared` or
        `absolute`. The default is `wrong` if there is an accuracy, and otherwise `squared`.
        """
        # Importing the functions of Arrow takes a while.
        from . import _slices

        check_texts(error=error)
        if isinstance(columns, str) or not hasattr(columns, "__iter__"):
            raise unexpected(columns, 'a list of columns, such as ["region", "plan"]')
        rows = self._rows
        chosen: dict[str, str] = {}
        for name in columns:
            chosen.setdefault(self._column(name), name)
        if not chosen:
            raise InvalidError('name the columns whose groups are slices, such as ["region", "plan"]')
        label, output = self._column(self.label), [name for name in rows.columns if name not in rows.features][-1]
        table = rows.to_arrow(columns=list(dict.fromkeys([label, output, *chosen])))
        errors = _slices.errors(table[label], table[output], error, has_classes="accuracy" in self.metrics)
        return Statistics(_slices.worst({name: table[column] for column, name in chosen.items()}, errors))

    @cached_property
    def _rows(self) -> TrainingSet:
        request = _wire.ShowDatasetRequest(dataset=self.outputs)
        return _Outputs(self._client, self._client.connection.read("Datasets.Show", request))

    def _column(self, name: str) -> str:
        """The column with a name, or the only feature that has it in its view."""
        names = list(self._rows.columns)
        found = [name] if name in names else [column for column in names if column.partition("__")[2] == name != ""]
        if len(found) > 1:
            raise InvalidError(f"several views have `{name}`; write {' or '.join(found)}")
        if not found:
            raise InvalidError(f"{self.test} has no column `{name}`; the columns are {', '.join(names)}")
        return found[0]

    def __repr__(self) -> str:
        metrics = ", ".join(f"{name} {_text.cell(value)}" for name, value in self.metrics.items())
        part = f", {self.split}" if self.split else ""
        return f"<Evaluation of {self.model} on {self.test}{part}: {metrics}>"

    def _repr_html_(self) -> str:
        table = _html.table(["Metric", "Value"], [[name, _text.cell(value)] for name, value in self.metrics.items()])
        facts = [("test set", self.test), ("split", self.split), ("label", self.label), ("group", self.group)]
        return _html.section(f"Evaluation of {self.model}", [(name, fact) for name, fact in facts if fact], table)


class _Outputs(TrainingSet):
    """A test set with the outputs of a model."""

    def _record_read(self) -> None:
        """A run that looks at an evaluation does not train on it."""


def evaluate(
    client: Client,
    model: str,
    test: str | TrainingSetFacts,
    outputs: Any,
    label: str,
    on_progress: Progress | None,
    *,
    group: str | None = None,
    k: int | Sequence[int] = (),
) -> Evaluation:
    """Uploads the outputs, and has the server evaluate them."""
    check_texts(label=label, group=group)
    rows = stored_rows(test)
    split = rows._part if isinstance(rows, _Part) else None
    if not isinstance(test, str | TrainingSetFacts):
        raise unexpected(test, "a training set, or its name")
    content = _source(outputs)
    _warn_if_reordered(outputs)
    request = _wire.EvaluateModelRequest(
        model=client.reference(model.removeprefix("model:")),
        test=test.removeprefix("dataset:") if isinstance(test, str) else test.name,
        label=label,
        outputs_name=content.name,
        split=split,
        group=group,
        k=_cutoffs(k),
    )
    # A repetition is no further use of the test set.
    retry = Retry(client.connection, Retry.PATIENT_ATTEMPTS)
    while True:
        request.outputs_upload_id = client.upload(content, on_progress).upload_id
        try:
            return Evaluation(client, client.connection.follow("Models.Evaluate", request, on_progress))
        except LineateError as error:
            if error._remedy == UPLOAD:
                retry.count(error)
            else:
                retry.wait_if_unavailable(error)


def _warn_if_reordered(outputs: Any) -> None:
    """`to_pandas` numbers the rows, and pandas keeps these numbers when it sorts or shuffles. An index with a name,
    with other values or with repeated numbers says nothing about the order."""
    pandas = sys.modules.get("pandas")
    if not (pandas and isinstance(outputs, pandas.Series | pandas.DataFrame)):
        return
    index = outputs.index
    if (
        index.name is None
        and index.inferred_type == "integer"
        and index.is_unique
        and not index.is_monotonic_increasing
    ):
        problem = "the index of the outputs is not in ascending order, but they are matched with the rows by position"
        advice = "pass `outputs.sort_index()` if the rows were sorted or shuffled, and otherwise `outputs.to_numpy()`"
        warn((), [f"{problem}; {advice}"])


def _cutoffs(k: Any) -> list[int]:
    listed = list(k) if isinstance(k, Iterable) else [k]
    if not all(isinstance(one, Integral) and 0 < int(one) < 2**32 for one in listed):
        raise InvalidError(f"`k` is {k!r}; expected how many rows of each group count, such as 10 or [1, 5, 10]")
    return [int(one) for one in listed]


def _source(outputs: Any) -> Source:
    if isinstance(outputs, str | os.PathLike):
        return file_source(outputs)
    if (rows := stored_rows(outputs)) is not None:
        return RowsSource.of(rows, _OUTPUTS)
    if hasattr(type(outputs), "columns"):
        return source(outputs, _OUTPUTS)
    column = outputs if isinstance(outputs, pa.Array | pa.ChunkedArray) else _column(outputs)
    if pa.types.is_nested(column.type):
        advice = "of the probabilities of two classes, pass those of the second one: `predict_proba(rows)[:, 1]`"
        raise WrongTypeError(f"each row needs one output, and these are {column.type}; {advice}")
    return TableSource(_OUTPUTS, pa.table({"output": column}))


def _column(outputs: Any) -> pa.Array:
    column = _values(outputs, None)
    # A matrix with one column, as many models return it.
    is_matrix = pa.types.is_list(column.type) and column.value_lengths().unique().to_pylist() == [1]
    column = column.flatten() if is_matrix else column
    # The log loss clips scores by the precision of their type.
    is_single = str(getattr(outputs, "dtype", "")).lower().endswith("float32")
    return column.cast(pa.float32()) if is_single and pa.types.is_floating(column.type) else column
