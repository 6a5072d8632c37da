"""The same for programs with `asyncio`. Requests run in threads, so the event loop goes on.

async with await lineate.aio.connect("host:7401") as store:
    features = await store.get("delay_model", {"origin": "JFK"})
    frame = await store.sql("SELECT * FROM weather").to_pandas()

Each class has the methods of the one without `Async`, which is its `sync`.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Coroutine, Iterable, Mapping, Sequence
from pathlib import Path
from types import TracebackType
from typing import Any, Concatenate, Generic, ParamSpec, TypeVar

import pyarrow as pa

from .batch import FeatureBatch
from .definitions import View
from .evaluations import Evaluation
from .features import Features
from .models import Model
from .predictions import PredictionLog
from .previews import Preview
from .rows import BATCH_ROWS, Rows
from .runs import Run
from .store import Store
from .store import connect as _connect
from .store import open_store as _open
from .training_set import TrainingSet, TrainingSetFacts

_P = ParamSpec("_P")
_R = TypeVar("_R")
_Sync = TypeVar("_Sync", covariant=True)
_SomeRows = TypeVar("_SomeRows", bound=Rows, covariant=True)
_Made = TypeVar("_Made")


class _Async(Generic[_Sync]):
    """Something whose requests are awaited."""

    def __init__(self, sync: _Sync) -> None:
        self.sync = sync


async def _in_thread(method: Callable[..., _R], /, *args: Any, **kwargs: Any) -> _R:
    """Calls a method of a class without `Async`, which takes a model of this module as its `sync`."""

    def plain(value: Any) -> Any:
        return value.sync if isinstance(value, AsyncModel) else value

    return await asyncio.to_thread(method, *map(plain, args), **{name: plain(one) for name, one in kwargs.items()})


def _awaited(
    method: Callable[Concatenate[_Sync, _P], _R],
) -> Callable[Concatenate[_Async[_Sync], _P], Coroutine[Any, Any, _R]]:
    """A method, to be awaited."""

    async def call(self: _Async[_Sync], /, *args: _P.args, **kwargs: _P.kwargs) -> _R:
        return await _in_thread(method, self.sync, *args, **kwargs)

    call.__doc__ = method.__doc__
    return call


def _made(
    make: Callable[[_R], _Made], method: Callable[Concatenate[_Sync, _P], _R]
) -> Callable[Concatenate[_Async[_Sync], _P], Coroutine[Any, Any, _Made]]:
    """A method to be awaited, whose result has such methods, too."""

    async def call(self: _Async[_Sync], /, *args: _P.args, **kwargs: _P.kwargs) -> _Made:
        return make(await _in_thread(method, self.sync, *args, **kwargs))

    call.__doc__ = method.__doc__
    return call


class AsyncRows(_Async[_SomeRows]):
    """Rows that come out of a store."""

    save = _awaited(Rows.save)
    to_arrow = _awaited(Rows.to_arrow)
    to_huggingface = _awaited(Rows.to_huggingface)
    to_pandas = _awaited(Rows.to_pandas)
    to_polars = _awaited(Rows.to_polars)

    def __repr__(self) -> str:
        return repr(self.sync)

    async def schema(self) -> pa.Schema:
        """The columns."""
        return await asyncio.to_thread(lambda: self.sync.schema)

    async def batches(
        self, *, columns: Sequence[str] | None = None, rows: int = BATCH_ROWS
    ) -> AsyncIterator[pa.RecordBatch]:
        """The rows in order, at most `rows` at a time."""
        batches = self.sync.batches(columns=columns, rows=rows)
        while (batch := await asyncio.to_thread(next, batches, None)) is not None:
            yield batch


class AsyncTrainingSet(TrainingSetFacts, AsyncRows[TrainingSet]):
    """A version of a training set. It never changes."""

    def __init__(self, sync: TrainingSet) -> None:
        TrainingSetFacts.__init__(self, sync._message)
        AsyncRows.__init__(self, sync)

    to_torch = _awaited(TrainingSet.to_torch)
    verify = _awaited(TrainingSet.verify)
    leaks = _awaited(TrainingSet.leaks)

    def split(self, part: str) -> AsyncTrainingSet:
        """The rows of one part of a training set that is split: `train`, `validation` or `test`."""
        return AsyncTrainingSet(self.sync.split(part))

    def __len__(self) -> int:
        return len(self.sync)

    async def path(self) -> Path:
        """The downloaded Parquet file. It is removed with this object; `save` makes a copy."""
        return await asyncio.to_thread(lambda: self.sync.path)


class AsyncFeatureBatch(AsyncRows[FeatureBatch]):
    """The features of many entities at one time. `sync` has its times and its service."""

    @property
    def features(self) -> list[str]:
        """The columns that are features, in the order that they have in training sets."""
        return self.sync.features

    def __len__(self) -> int:
        return len(self.sync)


class AsyncPreview(AsyncRows[Preview]):
    """Features whose definitions are not applied."""

    @property
    def features(self) -> list[str]:
        """The columns that are features."""
        return self.sync.features

    def __len__(self) -> int:
        return len(self.sync)


class AsyncModel(_Async[Model]):
    """A version of a model. `sync` has its fields."""

    @property
    def node(self) -> str:
        """Its node in the lineage graph."""
        return self.sync.node

    download = _awaited(Model.download)


class AsyncEvaluation(_Async[Evaluation]):
    """How good a version of a model is on a test set."""

    @property
    def metrics(self) -> dict[str, float]:
        """The metrics that the server has computed, by name."""
        return self.sync.metrics

    slices = _awaited(Evaluation.slices)


class AsyncRun(_Async[Run]):
    """A run of a job. It starts with its `async with` block."""

    def __init__(self, start: Callable[[], Run]) -> None:
        self._start = start

    @property
    def id(self) -> str:
        """The UUID."""
        return self.sync.id

    @property
    def node(self) -> str:
        """Its node in the lineage graph."""
        return self.sync.node

    base_model = _awaited(Run.base_model)
    finish = _awaited(Run.finish)
    inputs = _awaited(Run.inputs)
    metrics = _awaited(Run.metrics)
    model = _awaited(Run.model)
    outputs = _awaited(Run.outputs)
    parameters = _awaited(Run.parameters)

    async def __aenter__(self) -> AsyncRun:
        self.sync = await asyncio.to_thread(self._start)
        # Not in a thread, which has a context of its own.
        self.sync._enter(is_async=True)
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.sync._leave()
        await asyncio.to_thread(self.sync._end, kind)


class AsyncPredictionLog(_Async[PredictionLog]):
    """The predictions of a model."""

    @property
    def view(self) -> str:
        """The name of the view with the predictions."""
        return self.sync.view

    @property
    def model(self) -> str:
        """The version of the model, `project/name@vN`."""
        return self.sync.model

    @property
    def left_out(self) -> int:
        """How many predictions could not be written."""
        return self.sync.left_out

    def add(
        self,
        features: Features | FeatureBatch,
        outputs: Any,
        *,
        ids: Sequence[str] | None = None,
        rows: Iterable[int] | None = None,
        request_id: str | None = None,
    ) -> list[str | None]:
        """As `PredictionLog.add`, which only waits for a batch. Call it with `asyncio.to_thread` then."""
        return self.sync.add(features, outputs, ids=ids, rows=rows, request_id=request_id)

    close = _awaited(PredictionLog.close)
    flush = _awaited(PredictionLog.flush)


class AsyncStore(_Async[Store]):
    """A store."""

    @property
    def address(self) -> str:
        """Where the server listens, `HOST:PORT` or `unix:PATH`."""
        return self.sync.address

    apply = _awaited(Store.apply)
    approve = _awaited(Store.approve)
    backdate = _awaited(Store.backdate)
    check = _awaited(Store.check)
    close = _awaited(Store.close)
    dataset = _made(AsyncTrainingSet, Store.dataset)
    datasets = _awaited(Store.datasets)
    diff = _awaited(Store.diff)
    document = _awaited(Store.document)
    drift = _awaited(Store.drift)
    evaluate = _made(AsyncEvaluation, Store.evaluate)
    explain = _awaited(Store.explain)
    export = _awaited(Store.export)
    fill = _awaited(Store.fill)
    get = _awaited(Store.get)
    get_batch = _made(AsyncFeatureBatch, Store.get_batch)
    ingest = _awaited(Store.ingest)
    log_predictions = _made(AsyncPredictionLog, Store.log_predictions)
    model = _made(AsyncModel, Store.model)
    models = _awaited(Store.models)
    pause_source = _awaited(Store.pause_source)
    plan = _awaited(Store.plan)
    plan_ingest = _awaited(Store.plan_ingest)
    preview = _made(AsyncPreview, Store.preview)
    profile = _awaited(Store.profile)
    promote = _awaited(Store.promote)
    push = _awaited(Store.push)
    changed_predictions = _awaited(Store.changed_predictions)
    recall_predictions = _awaited(Store.recall_predictions)
    refresh = _awaited(Store.refresh)
    refresh_outdated = _awaited(Store.refresh_outdated)
    withdraw = _awaited(Store.withdraw)
    register_model = _awaited(Store.register_model)
    remove = _awaited(Store.remove)
    request_erasure = _awaited(Store.request_erasure)
    sweep_erasures = _awaited(Store.sweep_erasures)
    admit = _awaited(Store.admit)
    resume_source = _awaited(Store.resume_source)
    retire = _awaited(Store.retire)
    replay_source = _awaited(Store.replay_source)
    retry_source = _awaited(Store.retry_source)
    services = _awaited(Store.services)
    sources = _awaited(Store.sources)
    trace = _awaited(Store.trace)
    training_set = _made(AsyncTrainingSet, Store.training_set)
    ui = _awaited(Store.ui)
    verify = _awaited(Store.verify)
    view = _awaited(Store.view)
    views = _awaited(Store.views)
    wait_for_source = _awaited(Store.wait_for_source)

    def history(self, view: str | View) -> AsyncRows[Rows]:
        """All rows of a view that are written by now, with their times."""
        return AsyncRows(self.sync.history(view))

    def sql(self, statement: str) -> AsyncRows[Rows]:
        """The result of a query, such as `await store.sql("SELECT * FROM weather").to_pandas()`."""
        return AsyncRows(self.sync.sql(statement))

    def run(self, job: str, *, parameters: Mapping[str, Any] | None = None, code: str | None = None) -> AsyncRun:
        """A run of a job. Use it in an `async with` statement."""
        return AsyncRun(lambda: self.sync.run(job, parameters=parameters, code=code))

    async def __aenter__(self) -> AsyncStore:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.close()


def _opened(function: Callable[_P, Store]) -> Callable[_P, Coroutine[Any, Any, AsyncStore]]:
    async def call(*args: _P.args, **kwargs: _P.kwargs) -> AsyncStore:
        return AsyncStore(await asyncio.to_thread(function, *args, **kwargs))

    call.__doc__ = function.__doc__
    return call


connect = _opened(_connect)
open = _opened(_open)
