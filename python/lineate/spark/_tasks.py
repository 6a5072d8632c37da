"""Running functions as tasks of Spark, with a connection to the store of the driver."""

from __future__ import annotations

import contextlib
import os
import pickle
import re
import threading
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

import pyarrow as pa

from .. import errors
from .._client import warn
from .._connection import Access, Connection
from ..errors import ConflictError, InvalidError, LineateError, UnsupportedError, needing, unexpected
from ..store import Store

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, SparkSession

_OLDEST = (4, 1)
_RAISED = re.compile(r"^\s*lineate\.errors\.(\w+): (.*)$", re.M)
"""An error of this package in the traceback of a task."""
_CHECKSUMS = tuple(
    f"spark.sql.shuffle.orderIndependentChecksum.{name}"
    for name in ("enabled", "enableFullRetryOnMismatch", "enableQueryLevelRollbackOnMismatch")
)
"""With these settings, Spark notices if a lost part of a shuffle has other rows when it is computed again."""
_ROWS_CHANGED = re.compile(
    r"stage failure: (A shuffle map stage with|Task with) indeterminate|failure: cannot rollback"
)
"""How it ends the job then, unless it can repeat all tasks that have read the former rows."""


def check_types(store: object, *, spark: object = NotImplemented, frame: object = NotImplemented) -> None:
    """Checks the installed PySpark, and the arguments that are given."""
    with needing("pyspark", "`lineate.spark`"):
        import pyspark
    if tuple(map(int, re.findall(r"\d+", pyspark.__version__)[:2])) < _OLDEST:
        raise UnsupportedError(f"`lineate.spark` needs PySpark 4.1 or later, but this is {pyspark.__version__}")
    # Spark Connect has classes of its own.
    if spark is not NotImplemented and not hasattr(type(spark), "createDataFrame"):
        raise unexpected(spark, "a `SparkSession`")
    if not isinstance(store, Store):
        raise unexpected(store, "a store, from `lineate.connect`")
    if frame is not NotImplemented:
        if not isinstance(frame, pyspark.sql.DataFrame):
            raise unexpected(frame, "a `DataFrame` of Spark; the methods of the store take other rows")
        if frame.isStreaming:
            raise InvalidError("the data frame is a stream; call this for each of its batches, in `foreachBatch`")


@dataclass(frozen=True, repr=False)
class _SentAccess(Access):
    """With the content of its files, which executors need not have."""

    contents: Mapping[str, bytes] = field(default_factory=dict)

    def pem(self, path: str) -> bytes:
        return self.contents[path]


@dataclass(frozen=True, repr=False)
class Reach:
    """How tasks reach a store. It travels with their code, and not in options or settings, which Spark shows."""

    address: str
    project: str | None
    timeout_s: float | None
    token: str | None
    token_file: str | None
    """If an executor has this file, too, it gets the token from there, which can be renewed during a long job."""
    files: tuple[str | None, str | None, str | None]
    contents: Mapping[str, bytes]

    @classmethod
    def of(cls, spark: SparkSession, store: Store) -> Reach:
        """The addresses, project, token and certificates of a store."""
        connection = store._client.connection
        is_socket = any(address.startswith("unix:") for address in connection.addresses)
        if is_socket and not (spark.conf.get("spark.master", "") or "").startswith("local"):
            advice = "serve it with `lineate serve`, and use `lineate.connect`"
            raise InvalidError(f"executors on other machines cannot reach a store of `lineate.open`; {advice}")
        access = connection._access
        files = (access.tls_ca, access.tls_cert, access.tls_key) if access.tls_ca and not is_socket else (None,) * 3
        token = dict(connection._headers).get("authorization", "").removeprefix("Bearer ")
        contents = {path: access.pem(path) for path in files if path}
        token_file = connection._about_client._path
        return cls(store.address, store._client.project, connection._timeout_s, token, token_file, files, contents)

    @contextlib.contextmanager
    def connected(self) -> Iterator[Connection]:
        """A connection for one task."""
        has_file = self.token_file and os.path.isfile(self.token_file) and os.access(self.token_file, os.R_OK)
        access = _SentAccess(f"@{self.token_file}" if has_file else self.token, *self.files, self.contents)
        with contextlib.closing(Connection(self.address, access, self.project, self.timeout_s)) as connection:
            yield connection


def turn() -> int:
    """A number that differs between neighbouring tasks, and between the attempts of one."""
    from pyspark import TaskContext

    context = TaskContext.get()
    return int(context.partitionId() + context.attemptNumber()) if context else 0


def numbers(spark: SparkSession, count: int, tasks: int | None = None) -> DataFrame:
    """The numbers below `count` in the column `id`, by default each in a partition of its own."""
    return spark.range(0, count, 1, min(count, tasks or count))


def numbers_in(batches: Iterator[pa.RecordBatch]) -> Iterator[int]:
    """Those that a task has got."""
    for batch in batches:
        yield from batch.column(0).to_pylist()


class _Checksums:
    """Threads share the settings of a session, so these are restored when the last job of this process has ended."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._jobs = 0
        self._changed: list[tuple[SparkSession, str, str | None]] = []

    def _turn_on(self, spark: SparkSession, name: str) -> bool:
        """Returns false if the session refuses the setting, as serverless platforms do."""
        with contextlib.suppress(Exception):
            if (before := spark.conf.get(name, None)) != "true":
                spark.conf.set(name, "true")
                self._changed.append((spark, name, before))
            return True
        return False

    @contextlib.contextmanager
    def turned_on(self, spark: SparkSession) -> Iterator[None]:
        try:
            with self._lock:
                self._jobs += 1
                refused = [name for name in _CHECKSUMS if not self._turn_on(spark, name)]
            if refused:
                risk = "a repeated shuffle can lose or double rows unnoticed; read a frame that varies from files"
                warn((), [f"Spark refuses the setting `{refused[0]}`, so {risk}"])
            yield
        finally:
            with self._lock:
                self._jobs -= 1
                while self._changed and not self._jobs:
                    session, name, before = self._changed.pop()
                    # The session may have ended.
                    with contextlib.suppress(Exception):
                        if before is None:
                            session.conf.unset(name)
                        else:
                            session.conf.set(name, before)


_checksums = _Checksums()


def rows_changed() -> ConflictError:
    """The error for a job whose tasks have read different versions of a shuffle."""
    return ConflictError(
        "Spark computed a lost part of the data frame again and got other rows, so some may be lost or doubled, and "
        "nothing was recorded; try again, or write the frame to files first and read it from those"
    )


def results[Result](frame: DataFrame, work: Callable[[Iterator[pa.RecordBatch]], list[Result]]) -> list[Result]:
    """What a function returns for all partitions, in their order. Spark keeps only one attempt for each.

    The function gets the columns under other names.
    """

    def task(batches: Iterator[pa.RecordBatch]) -> Iterator[pa.RecordBatch]:
        yield pa.record_batch({"result": pa.array([pickle.dumps(work(batches))], pa.binary())})

    with _checksums.turned_on(frame.sparkSession), own_errors():
        # It would take a name with a dot for the field of a struct.
        rows = frame.toDF(*(f"c{at}" for at in range(len(frame.columns)))).mapInArrow(task, "result binary").collect()
    return [result for row in rows for result in pickle.loads(row[0])]


@contextlib.contextmanager
def own_errors() -> Iterator[None]:
    """If a job fails with an error of this package or because its rows changed, raises that instead of Spark's."""
    try:
        yield
    except LineateError:
        raise
    except Exception as error:
        if _ROWS_CHANGED.search(str(error)):
            raise rows_changed() from error
        found = _RAISED.findall(str(error))
        kind: Any = getattr(errors, found[-1][0], None) if found else None
        if not (isinstance(kind, type) and issubclass(kind, LineateError)):
            raise
        raise kind(found[-1][1]) from error
