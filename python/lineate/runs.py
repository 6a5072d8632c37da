"""Runs of jobs: what a training or an import used, made and measured.

Inside a `with` block of a run, everything that its store loads, makes or registers names the run, and the training sets
and views that are read are its inputs.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
import platform
import subprocess
import sys
import warnings
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from importlib import metadata
from pathlib import Path
from types import TracebackType
from typing import TYPE_CHECKING, Any

from . import _active_runs, _base_models, _queries, _wire
from ._client import warn
from ._connection import Retry
from ._local import local_path
from ._rows import stored_rows
from ._upload import BytesSource, Source, Uploaded, file_source
from .errors import InvalidError, LineateError, NotFoundError, PermissionDeniedError, unexpected
from .training_set import _Part

if TYPE_CHECKING:
    from .aio import AsyncRows
    from .models import Model
    from .rows import Rows
    from .store import Store

Files = str | os.PathLike[str] | Mapping[str, bytes | str | os.PathLike[str]]
"""A file, a directory, or files and bytes by their paths inside the model."""

_RECORDED_READS = 100
"""How many reads of one view or service a run records with their rows. Each costs two writes, and seals pushed rows."""

_log = logging.getLogger("lineate")


def active(store: Store) -> Run | None:
    """The run in whose `with` block the caller is, if it belongs to this store."""
    run = _active_runs.innermost()
    return run if run and run._store is store else None


@contextlib.contextmanager
def pushing(store: Store, view: str) -> Iterator[None]:
    """Tells the active run of a push: before it, as it can fail halfway, and after it, as it can read its rows."""
    if run := active(store):
        run._pushes_to(view)
    yield
    if run:
        run._pushes_to(view)


class Run:
    """A run of a job. `Store.run` makes one."""

    def __init__(self, store: Store, job: str, parameters: Mapping[str, Any], code: str | None) -> None:
        self._store = store
        request = _wire.StartRunRequest(
            job=store._client.reference(job),
            code=code_revision() if code is None else code,
            environment=environment(),
            parameters=_texts(parameters),
        )
        self._message = store._client.change("Runs.Start", request)
        self._started_us: int = self._message.commit_time_us
        self._inputs: dict[str, str] = {}
        self._read_by_queries: set[str] = set()
        self._recorded_reads: set[bytes] = set()
        self._reads_by_node: Counter[str] = Counter()
        self._refused_reads: set[str] = set()
        self._inputs_when_pushed: Counter[str] = Counter()
        self._parts_read: dict[str, set[str]] = {}
        self._part_parameters: set[str] = set()
        self._has_ended = False

    @property
    def id(self) -> str:
        """The UUID."""
        return str(self._message.run_id)

    @property
    def node(self) -> str:
        """Its node in the lineage graph."""
        return f"run:{self._message.project}/{self._message.job}@v{self._message.version}"

    def parameters(self, values: Mapping[str, Any] | None = None, /, **named: Any) -> None:
        """Records parameters, such as `run.parameters(trees=200)`."""
        self._record(parameters=_texts({**(values or {}), **named}))

    def metrics(self, values: Mapping[str, float] | None = None, /, **named: float) -> None:
        """Records metrics, such as `run.metrics(auc=0.71)`."""
        self._record(metrics=_numbers({**(values or {}), **named}))

    def inputs(self, *nodes: str | Rows | AsyncRows[Rows], role: str = "input") -> None:
        """Records what the run used: `view:weather`, `dataset:delays@v1`, `source:b3:…` for a file, or the result of
        `store.sql`, `history`, `get_batch` or `preview`, which stands for the rows that it reads. What is read inside
        the `with` block is recorded without this call."""
        client = self._store._client
        named = [client.node(node) for node in nodes if isinstance(node, str)]
        for data in (node for node in nodes if not isinstance(node, str)):
            rows = _queries.view_rows_of(data)
            if rows is None:
                raise unexpected(data, "text such as `view:weather`, or the result of `store.sql`")
            read = _queries.inputs_in(client, rows)
            if read and not (role == "input" and self._has_recorded(read)):
                self._record_rows(read, role)
            self._read_by_queries.update(one.node for one in read if one.node.startswith("dataset:"))
        self._add_inputs(dict.fromkeys(named, role))

    def base_model(
        self, path: str | os.PathLike[str], *, name: str | None = None, revision: str | None = None
    ) -> Model:
        """Records the pretrained model that the run tunes, from its local directory or file. Call it before `model`.
        `store.trace(base, down=True)` then finds every model of the project that was tuned from the same files.

        The caches of Hugging Face, PyTorch Hub and TF Hub tell `name` and `revision`. Elsewhere, the name is that of
        the path. The result is a version of the model `base_NAME`, with the parameters `name`, `revision` and `sha256`.
        The weights are not uploaded: its only file, `SHA256SUMS`, has their hashes. Hidden files do not count.

        If a model of the project has these files already, it is the result, whatever its name is. Other files of the same
        name and commit are another version, which a trace from the earlier one reaches. A parameter of the run keeps
        the name, revision and hash that it had here.
        """
        local = _base_models.Local.read(path, name, revision)
        base = _base_models.recorded(self._store._client, self._message.project, local)
        is_new = base.node not in self._inputs
        self._add_inputs({base.node: "base_model"})
        self.parameters({f"base_model.{base.name.partition('/')[2]}": local})
        if is_new and (made := [node for node in self._message.outputs if node.startswith("model:")]):
            late = f"{base.node} is not in the lineage of {', '.join(made)}, which this run has registered already"
            warnings.warn(f"{late}; call `base_model` before `model`", stacklevel=2)
        return base

    def outputs(self, *nodes: str) -> None:
        """Records what the run made. What was made inside its `with` block is recorded already."""
        self._record(outputs=[self._store._client.node(node) for node in nodes])

    def model(
        self,
        name: str,
        files: Files | None = None,
        *,
        metrics: Mapping[str, float] | None = None,
        parameters: Mapping[str, Any] | None = None,
    ) -> Model:
        """Registers the model that the run trained, with its files. The training sets that the run read are its
        ancestors, also if they were removed since. A `DataWarning` says if it seems to lack one."""
        self._warn_if_untrained(name)
        datasets = self._kept(self._training_sets())
        while True:
            try:
                return self._store.register_model(
                    name, files, datasets=datasets, metrics=metrics, parameters=parameters, run=self
                )
            except NotFoundError:
                # One may have been removed during the upload.
                kept = self._kept(datasets)
                if kept == datasets:
                    raise
                datasets = kept

    def finish(self, state: str = "completed") -> None:
        """Ends the run: `completed`, `failed` or `aborted`."""
        self._record(state=state)
        self._has_ended = True

    def _training_sets(self) -> list[str]:
        """The versions that it has read, in order. Those of other projects are ancestors only through the run."""
        own, found = f"{self._message.project}/", []
        recorded = [one.node.removeprefix("dataset:") for one in self._message.inputs if one.role == "training"]
        for node, role in self._inputs.items():
            name = node.removeprefix("dataset:")
            name = name if "/" in name else own + name
            if role == "training" and node.startswith("dataset:") and name.startswith(own):
                # Without a version, it means the one that was the newest then.
                found += [name] if "@" in name else [one for one in recorded if one.startswith(f"{name}@")]
        return list(dict.fromkeys(found))

    def _warn_if_untrained(self, model: str) -> None:
        """A run with other inputs may need no training set, so it is only told of sets that it seems to have missed."""
        inputs = {one.node: one.role for one in self._message.inputs}
        if "training" in inputs.values() or "training" in self._inputs.values():
            return
        named = {*inputs, *self._read_by_queries}
        missed = [node for node in _active_runs.last_training_sets(self._store._client) if node not in named]
        if inputs and not missed:
            return
        advice = "read its rows inside the `with` block"
        if missed:
            naming = f'`run.inputs("{missed[-1]}", role="training")`'
            advice = f"this process has read {', '.join(missed)} outside of the run; {advice}, or first call {naming}"
        warn((), [f"the model `{model}` has no training set, so it cannot be looked up or monitored; {advice}"])

    def _kept(self, datasets: list[str]) -> list[str]:
        """Those that were not removed. The others stay inputs of the run, and so ancestors of its models."""
        kept = []
        for dataset in datasets:
            with contextlib.suppress(NotFoundError):
                self._store._client.connection.read("Datasets.Show", _wire.ShowDatasetRequest(dataset=dataset))
                kept.append(dataset)
        return kept

    def _uses(self, node: str, role: str) -> None:
        """Records an input, unless it was named before, perhaps with another role."""
        named = {*self._inputs, *self._read_by_queries, *(one.node for one in self._message.inputs)}
        if node not in named:
            self._add_inputs({node: role})

    def _has_read(self, inputs: Sequence[Any]) -> None:
        """Records as much of a read as the store accepts, and warns once of each other input."""
        new = [one for one in inputs if one.node not in self._refused_reads and not self._has_recorded([one])]
        try:
            self._record_read(new)
        except _queries.REFUSALS as error:
            if len(new) > 1:
                for one in new:
                    self._has_read([one])
            else:
                self._refused_reads.add(new[0].node)
                warn((), [f"the lineage of {self.node} lacks what it has read of {new[0].node}: {error.message}"])

    def _record_read(self, inputs: Sequence[Any]) -> None:
        """A lookup, or a read after very many others, only names its service or view, which stands for all rows that
        are visible during the run."""
        listed = []
        for one in inputs:
            has_known_rows = one.HasField("up_to_us") or one.node.startswith("dataset:")
            # Rows from before the run may have been withdrawn since, so the name of their view does not stand for them.
            is_of_the_past = one.HasField("up_to_us") and one.up_to_us < self._started_us
            if is_of_the_past or (has_known_rows and self._reads_by_node[one.node] < _RECORDED_READS):
                listed.append(one)
            elif one.node not in self._inputs:
                self._add_inputs({one.node: "input"})
        if listed:
            self._record_rows(listed, "input")

    def _pushes_to(self, view: str) -> None:
        """Pushed rows name no run, so their view becomes an output. An output only depends on the inputs before it."""
        if (inputs := len(self._inputs)) > self._inputs_when_pushed[view]:
            # The push itself explains these errors.
            with contextlib.suppress(NotFoundError, InvalidError, PermissionDeniedError):
                self.outputs(f"view:{view}")
                self._inputs_when_pushed[view] = inputs

    def _has_recorded(self, inputs: Sequence[Any]) -> bool:
        return all(one.SerializeToString() in self._recorded_reads for one in inputs)

    def _record_rows(self, inputs: Sequence[Any], role: str) -> None:
        """Records a read as a run of its own, which lists the loads and is an input of this one."""
        recorded = _queries.record(self._store._client, inputs, f"{self._message.project}/", self.id)
        self._add_inputs({recorded.record: role})
        self._recorded_reads.update(one.SerializeToString() for one in inputs)
        self._reads_by_node.update({one.node for one in inputs})

    def _add_inputs(self, inputs: Mapping[str, str]) -> None:
        # Each is sent once: `view:weather` may mean a newer version later.
        new = {node: role for node, role in inputs.items() if self._inputs.get(node) != role}
        if new:
            self._record(inputs=[_wire.RunInput(node=node, role=role) for node, role in new.items()])
            self._inputs |= new

    def _record(self, *, attempts: int = Retry.PATIENT_ATTEMPTS, **fields: Any) -> None:
        request = _wire.RunEventRequest(run=self.id, **fields)
        self._message = self._store._client.change("Runs.RecordEvent", request, attempts=attempts)

    def __enter__(self) -> Run:
        self._enter(is_async=False)
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._leave()
        self._end(kind)

    def _enter(self, *, is_async: bool) -> None:
        self._token = _active_runs.enter(self, is_async=is_async)

    def _leave(self) -> None:
        """What comes next is not of this run."""
        _active_runs.leave(self, self._token)

    def _end(self, kind: type[BaseException] | None) -> None:
        """Records how the block ended."""
        if kind is None:
            self.finish()
            return
        state = "aborted" if issubclass(kind, KeyboardInterrupt | asyncio.CancelledError) else "failed"
        try:
            self._record(state=state, attempts=Retry.ATTEMPTS)
        except LineateError as failure:
            # The caller has to see the error of the block, which may well have the same cause.
            _log.warning("cannot record that %s %s: %s", self.node, state, failure)

    def __repr__(self) -> str:
        return f"<Run {self.node.removeprefix('run:')}: {self._message.state}>"


def trained_parts(run: Run | None, datasets: Iterable[object]) -> dict[str, str]:
    """The parameters that say on which parts of its training sets a model was trained. Those are the parts among
    `datasets`, or else `train` and `validation` as far as the run has read them. A run that has not read `train`
    got its rows in another way, so all rows count."""
    named: dict[str, set[str]] = {}
    for rows in map(stored_rows, datasets):
        if isinstance(rows, _Part):
            named.setdefault(rows.node, set()).add(rows._part)
    read = {} if run is None else run._parts_read.copy()
    parts_by_node = {node: parts - {"test"} for node, parts in read.items() if "train" in parts} | named

    parameters = {}
    for node, parts in parts_by_node.items():
        if _active_runs.ALL_PARTS not in parts:
            parameters[f"parts_of_{node}"] = ", ".join(sorted(parts))
    if run is None:
        return parameters
    # A parameter stays with the run, so that of an earlier model must be overwritten.
    run._part_parameters.update(parameters)
    return dict.fromkeys(run._part_parameters, _active_runs.ALL_PARTS) | parameters


def code_revision() -> str:
    """The git revision of the working directory, with `-dirty` if files differ from it; empty outside of a
    repository."""
    try:
        command = ["git", "describe", "--always", "--abbrev=40", "--dirty", "--exclude=*"]
        return subprocess.run(command, capture_output=True, check=True, timeout=10).stdout.decode().strip()
    except (OSError, subprocess.SubprocessError):
        return ""


def environment() -> str:
    """Python, the system, and every installed package with its version."""
    packages = {f"{package.metadata['Name']}=={package.version}" for package in metadata.distributions()}
    system = f"Python {platform.python_version()} on {sys.platform} {platform.machine()}"
    return "\n".join([system, *sorted(packages, key=str.lower)])


def uploads(store: Store, files: Files | None) -> dict[str, Uploaded]:
    """Uploads the files of a model, by their paths inside it."""
    return {path: store._client.upload(source) for path, source in _sources(files).items()}


def _sources(files: Files | None) -> dict[str, Source]:
    if files is None:
        return {}
    if isinstance(files, Mapping):
        return {
            path: BytesSource(path, content) if isinstance(content, bytes) else file_source(content)
            for path, content in files.items()
        }
    root = local_path(files)
    if not root.is_dir():
        return {root.name: file_source(root)}
    found: Iterable[Path] = sorted(path for path in root.rglob("*") if path.is_file())
    return {path.relative_to(root).as_posix(): file_source(path) for path in found}


def _texts(values: Mapping[str, Any]) -> dict[str, str]:
    return {name: str(value) for name, value in _checked(values).items()}


def _checked(values: Mapping[str, Any]) -> Mapping[str, Any]:
    if not isinstance(values, Mapping):
        raise unexpected(values, "a dictionary; `vars` makes one of an object")
    return values


def _numbers(values: Mapping[str, float]) -> dict[str, str]:
    texts = {}
    for name, value in _checked(values).items():
        try:
            texts[name] = repr(value) if type(value) is int else repr(float(value))
        except (TypeError, ValueError):
            raise InvalidError(f"the metric `{name}` is `{value!r}`; expected a number") from None
    return texts
