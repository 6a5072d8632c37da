"""Training sets in parts, without Spark: the steps of `proto/lineate/v1/parts.proto`.

`begin` returns a `Making`. Tasks in any process call `join` of its `job`, and its `commit` records what they wrote.
`make` does all that in one process. `listing`, `verify_part` and `read_part` are for a set that exists.
"""

from __future__ import annotations

import bisect
import contextlib
import itertools
import os
import random
import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

import pyarrow as pa

from . import _buckets, _parquet, _patience, _pieces, _wire
from ._client import Client, warn
from ._connection import Connection
from ._part_files import Directory, Part, location_of
from ._progress import Progress
from ._rows import TableSource
from ._times import TimeLike, to_us
from ._warnings import of_parts
from .errors import (
    CorruptError,
    InternalError,
    InvalidError,
    LineateError,
    NotFoundError,
    ResourceExhaustedError,
    TooManyEntitiesError,
    check_texts,
    lost_connection,
)
from .report import Finding, VerifyReport
from .rows import BATCH_ROWS
from .targets import Target
from .targets import _messages as _target_messages

if TYPE_CHECKING:
    from .definitions import Service
    from .store import Store
    from .training_set import TrainingSet

MOST_PARTS = 16_384
MOST_LABELS = 1_048_576
"""Of one part."""
_REQUEST_BYTES = 64 * 1024 * 1024
_GATHERED_BYTES = 48 * 1024 * 1024
"""The size of the labels at which a part ends, however few they are."""
_FINDINGS = 1000
_ROW_INDEX = re.compile(r"|__index_level_.*|Unnamed: 0(\..*)?", re.S)
"""The columns of labels that the server leaves out."""
_HEALTH_TIMEOUT_S = 2.0


@dataclass(frozen=True)
class Written:
    """A part that was joined and written, and is not committed yet."""

    part: Part
    receipt: bytes
    notices: tuple[bytes, ...]
    """Encoded, because messages cannot be pickled."""


@dataclass(frozen=True)
class Job:
    """What tasks need to know of a training set that is being made. It can be pickled."""

    ticket: bytes
    location: str
    claim: str
    schema: pa.Schema
    """The columns of the labels."""
    part_rows: int
    sample_rows: int
    bucket_keys: tuple[tuple[str, str], ...]
    """The name and the type of each column of the labels by whose bucket they are best divided."""
    holders: tuple[tuple[int, ...], ...]
    """For each range of buckets, the positions of the addresses that hold its files. Empty if all do."""

    def join(self, connection: Connection, labels: Iterable[pa.RecordBatch], turn: int = 0) -> list[Written]:
        """Joins any number of labels, and writes them as parts, in order. One part is in memory at a time.

        Tasks with successive turns begin with different nodes.
        """
        directory = Directory(self.location)
        directory.check_claim(self.claim)
        written: list[Written] = []
        for gathered in _gathered(labels, self.part_rows):
            nodes = _patience.in_turn(connection, turn + len(written), self._holders_of(gathered))
            for content, one in self._joined(connection, gathered, nodes):
                directory.write(one.part.name, content)
                written.append(one)
                if directory.size(self.claim) is None:
                    # This attempt has outlasted its job, which has cleaned up without this file.
                    directory.delete(one.part.name)
                    directory.check_claim(self.claim)
        return written

    def _holders_of(self, labels: pa.Table) -> tuple[int, ...]:
        if not (self.holders and self.bucket_keys):
            return ()
        middle = labels.slice(labels.num_rows // 2, 1)
        keys = [middle[name].combine_chunks() for name, _ in self.bucket_keys]
        bucket: int = _buckets.buckets(keys, [data_type for _, data_type in self.bucket_keys])[0].as_py()
        return self.holders[bucket // _buckets.RANGE_BUCKETS]

    def _joined(
        self, connection: Connection, labels: pa.Table, nodes: Sequence[int]
    ) -> Iterator[tuple[bytearray, Written]]:
        """One part, or several if the labels or their features are too large."""
        try:
            content, joined = join_part(connection, self.ticket, labels, nodes)
        except TooManyEntitiesError:
            if labels.num_rows == 1:
                raise
        else:
            left_out = sum(notice.rows for notice in joined.notices if notice.code == "erased")
            if not labels.num_rows - left_out <= joined.file.rows <= labels.num_rows:
                raise InternalError(f"a part of {labels.num_rows:,} labels has {joined.file.rows:,} rows; report this")
            notices = tuple(notice.SerializeToString() for notice in joined.notices)
            yield content, Written(Part.of(joined.file), joined.receipt, notices)
            return
        half = labels.num_rows // 2
        yield from self._joined(connection, labels.slice(0, half), nodes)
        yield from self._joined(connection, labels.slice(half), nodes)

    def chosen(self, parts: Sequence[Part]) -> list[tuple[Part, list[int]]]:
        """A uniform random sample of the rows of all parts: the parts that have some, and which ones."""
        starts = [0, *itertools.accumulate(part.rows for part in parts)]
        found: dict[int, list[int]] = {}
        for row in sorted(random.sample(range(starts[-1]), min(starts[-1], self.sample_rows))):
            position = bisect.bisect_right(starts, row) - 1
            found.setdefault(position, []).append(row - starts[position])
        return [(parts[position], rows) for position, rows in found.items()]

    def sample(self, part: Part, rows: Sequence[int]) -> pa.Table:
        """The labels in some rows of a written part."""
        # The server may have renamed them.
        own = sum(not _ROW_INDEX.fullmatch(name) for name in self.schema.names)
        return Directory(self.location).first_columns(part, own).take(rows)


def join_part(connection: Connection, ticket: bytes, labels: pa.Table, nodes: Sequence[int]) -> tuple[bytearray, Any]:
    """The file of one part, and its `JoinedPart`, from the first of some nodes that has time for it."""
    request = _wire.JoinPartRequest(ticket=ticket, labels=encoded(labels)).SerializeToString()
    if len(request) > _REQUEST_BYTES:
        raise TooManyEntitiesError(f"a label has {len(request):,} bytes, but the limit is {_REQUEST_BYTES:,}")

    def attempt(node: int) -> tuple[bytearray, Any]:
        content = bytearray()
        for event in connection.stream("Parts.Join", _pieces.cut(request), node=node):
            content += event.data
            if event.HasField("part") and len(content) == event.part.file.bytes:
                return content, event.part
        raise lost_connection("the part is incomplete")

    return _patience.patiently(attempt, nodes)


def encoded(rows: pa.Table) -> bytes:
    """Rows as an Arrow stream."""
    sink = pa.BufferOutputStream()
    with pa.ipc.new_stream(sink, rows.schema) as writer:
        writer.write_table(rows, BATCH_ROWS)
    content: bytes = sink.getvalue().to_pybytes()
    return content


def _gathered(batches: Iterable[pa.RecordBatch], rows: int) -> Iterator[pa.Table]:
    """The same rows, in tables of at most so many."""
    waiting: list[pa.RecordBatch] = []
    room, size = rows, 0
    for batch in batches:
        while batch.num_rows:
            waiting.append(batch.slice(0, room))
            batch, room, size = (
                batch.slice(waiting[-1].num_rows),
                room - waiting[-1].num_rows,
                size + waiting[-1].nbytes,
            )
            if not room or size >= _GATHERED_BYTES:
                yield pa.Table.from_batches(waiting)
                waiting, room, size = [], rows, 0
    if waiting:
        yield pa.Table.from_batches(waiting)


class Making:
    """A training set that is being made. If its `with` block ends before the commit, its files are deleted."""

    def __init__(self, store: Store, job: Job, warnings: Sequence[str]) -> None:
        self.job = job
        self._store = store
        self._warnings = warnings
        self._change = _patience.PatientChange(store._client)

    def __enter__(self) -> Making:
        return self

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        if not self._change.may_have_taken_effect:
            # The first error says more.
            with contextlib.suppress(LineateError):
                Directory(self.job.location).release(self.job.claim, ())
        elif isinstance(error, LineateError):
            advice = "`store.datasets()` shows whether it was"
            error._add(f"the training set may have been recorded, so its files stay in {self.job.location}; {advice}")

    def commit(
        self,
        written: Sequence[Written],
        sample: Callable[[list[tuple[Part, list[int]]]], Iterable[pa.Table]] | None = None,
    ) -> TrainingSet:
        """Records some parts as the training set, and deletes all others.

        `sample` returns `Job.sample` for each of some parts and rows. Without it, this process reads them.
        """
        from .training_set import TrainingSet

        job, client, parts = self.job, self._store._client, [one.part for one in written]
        directory = Directory(job.location)
        _check_parts(directory, parts)
        chosen = job.chosen(parts)
        sampled = pa.concat_tables(sample(chosen) if sample else itertools.starmap(job.sample, chosen))
        sent = _patience.upload(client.connection, TableSource("sample", sampled.combine_chunks()))
        request = _wire.CommitDatasetRequest(
            ticket=job.ticket,
            receipts=[one.receipt for one in written],
            location=job.location,
            sample_upload_id=sent.hash,
            run=self._store._run_id(),
        )

        def fill(request: Any, uploads: list[Any]) -> None:
            request.sample_upload_id = uploads[0].upload_id

        made = self._change.send("Parts.Commit", request, [sent], fill)
        found, untidy = TrainingSet(client, made), []
        try:
            directory.release(job.claim, {part.name for part in parts})
            directory.describe(found.name, made.record, parts)
        except LineateError as error:
            untidy = [f"{found.name} was recorded, but its directory may have parts that are not in it: {error}"]
        notices = (_wire.Notice.FromString(notice) for one in written for notice in one.notices)
        warn([*of_parts(notices), *made.notices], [*untidy, *self._warnings, *made.warnings, *found._gaps()])
        return self._store._used(found)


def _check_parts(directory: Directory, parts: Sequence[Part]) -> None:
    if not any(part.rows for part in parts):
        raise InvalidError("there are no labels, or all are of erased entities; a training set needs at least one")
    if len(parts) > MOST_PARTS:
        advice = "use fewer labels, or fewer columns of them"
        raise ResourceExhaustedError(
            f"the training set has {len(parts):,} parts, the limit is {MOST_PARTS:,}; {advice}"
        )
    sizes = directory.sizes()
    if lost := next((part for part in parts if sizes.get(part.name) != part.bytes), None):
        raise CorruptError(f"{lost.name} was written, but is missing or changed in {directory.location}; try again")


def begin(
    store: Store,
    schema: pa.Schema,
    service: str | Service,
    *,
    output: str | os.PathLike[str],
    name: str | None = None,
    time: str | None = None,
    mode: str | None = None,
    snapshot: TimeLike | None = None,
    split: str | None = None,
    targets: Mapping[str, Target] | None = None,
    complete_until: TimeLike | None = None,
    part_rows: int | None = None,
    wait: bool = True,
    on_progress: Progress | None = None,
) -> Making:
    """Takes the snapshot for labels with some columns, and reserves the directory. Use the result in a `with` block."""
    from .store import _name

    check_texts(name=name, time=time, mode=mode, split=split)
    if part_rows is not None and not (isinstance(part_rows, int) and 0 < part_rows <= MOST_LABELS):
        raise InvalidError(f"`part_rows` is {part_rows!r}; expected a whole number from 1 to {MOST_LABELS:,}")
    client, directory = store._client, Directory(location_of(output))
    store._edits.warn_if_edited(service)
    service_name = client.reference(_name(service))
    request = _wire.BeginDatasetRequest(
        name=client.reference(name or service_name.partition("@")[0]),
        service=service_name,
        labels=encoded(pa.Table.from_batches([], schema)),
        time_column=time or "",
        mode=mode or "",
        snapshot_us=to_us(snapshot),
        split=split or "",
        targets=_target_messages(targets),
        complete_until_us=to_us(complete_until),
    )
    if wait and snapshot is None:
        _wait_for_refreshes(client.connection, request, on_progress)
    begun = _patience.read(client.connection, "Parts.Begin", request)
    keys = tuple((key.name, key.type) for key in begun.bucket_keys)
    numbers = _numbers(client.connection) if begun.holders else []
    holders = tuple(tuple(at for at, number in enumerate(numbers) if number in one.nodes) for one in begun.holders)
    job = Job(
        ticket=begun.ticket,
        location=directory.location,
        claim=directory.claim(),
        schema=schema,
        part_rows=part_rows or max(min(begun.part_rows, MOST_LABELS), 1),
        sample_rows=begun.sample_rows,
        bucket_keys=keys if all(key in schema.names for key, _ in keys) else (),
        holders=holders,
    )
    return Making(store, job, list(begun.warnings))


def _wait_for_refreshes(connection: Connection, request: Any, on_progress: Progress | None) -> None:
    """Waits for the scheduled refreshes that are due."""

    def attempt(node: int) -> None:
        connection.follow("Parts.WaitForRefreshes", request, on_progress, node=node)

    _patience.patiently(attempt, _patience.in_turn(connection, connection.current))


def _numbers(connection: Connection) -> list[int]:
    """The number of the node at each address; 0 if it does not answer."""
    numbers = [0] * len(connection.addresses)
    for node in range(len(numbers)):
        with contextlib.suppress(LineateError):
            health = connection.call("Admin.Health", _wire.HealthRequest(), timeout_s=_HEALTH_TIMEOUT_S, node=node)
            numbers[node] = health.node
    return numbers


def make(store: Store, tables: Iterable[pa.Table], service: str | Service, **options: Any) -> TrainingSet:
    """Makes a training set in this process, with the options of `begin`. Each table of labels becomes one part or more,
    and the rows keep their order."""
    tables = iter(tables)
    first = next(tables, None)
    if first is None:
        raise InvalidError("there are no labels; a training set needs at least one")
    with begin(store, first.schema, service, **options) as making:
        written: list[Written] = []
        for table in itertools.chain([first], tables):
            written += making.job.join(store._client.connection, table.to_batches(), len(written))
        return making.commit(written)


@dataclass(frozen=True)
class Listing:
    """The files of a training set in parts, as they were recorded."""

    dataset: str
    location: str
    parts: tuple[Part, ...]

    def chosen(self, count: int | None) -> list[int]:
        """The positions of so many random parts, or of all."""
        if count is not None and not (isinstance(count, int) and count > 0):
            raise InvalidError(f"`parts` is {count!r}; expected how many parts to verify, at least 1, or None for all")
        return sorted(random.sample(range(len(self.parts)), min(count or len(self.parts), len(self.parts))))


def listing(client: Client, dataset: str) -> Listing:
    """The parts of a training set, by its full name.

    Raises:
        NotFoundError: Its location was erased.
    """
    request = _wire.ShowDatasetRequest(dataset=dataset)
    listed = _patience.when_not_busy(lambda: client.connection.read("Parts.List", request))
    if not listed.location:
        raise NotFoundError(f"the location of {listed.dataset} was erased, so its parts cannot be found; make it again")
    return Listing(listed.dataset, listed.location, tuple(map(Part.of, listed.parts)))


def read_part(
    directory: Directory, part: Part, columns: Sequence[str] | None = None, rows: int = BATCH_ROWS
) -> Iterator[pa.RecordBatch]:
    """The rows of a part, after checking its hash."""
    with directory.fetched(part) as path:
        yield from _parquet.read_batches(path, _parquet.read_schema(path).names if columns is None else columns, rows)


def schema_of(listed: Listing) -> pa.Schema:
    """The columns of all parts."""
    with Directory(listed.location).fetched(min(listed.parts, key=lambda part: part.bytes)) as path:
        return _parquet.read_schema(path)


def verify_part(
    connection: Connection, listed: Listing, position: int, down_s: float = _patience.DOWN_S
) -> VerifyReport:
    """Has a node check the file of a part, and join its labels again."""
    part = listed.parts[position]
    try:
        content = b"".join(Directory(listed.location).chunks(part))
    except (NotFoundError, CorruptError) as error:
        return VerifyReport(False, {}, [Finding(error.kind, part.name, error.message)], "")
    request = _wire.VerifyPartRequest(dataset=listed.dataset, part=position, content=content).SerializeToString()
    del content

    def attempt(node: int) -> Any:
        return connection.follow("Parts.Verify", _pieces.cut(request), lambda phase, done, total: None, node=node)

    report = VerifyReport.of(_patience.patiently(attempt, _patience.in_turn(connection, position), down_s))
    findings = [
        one if part.name in one.subject else Finding(one.kind, f"{part.name}: {one.subject}", one.problem)
        for one in report.findings
    ]
    return VerifyReport(report.verified, report.checks, findings, report.head, report.not_compared)


def report_of(listed: Listing, reports: Sequence[VerifyReport]) -> VerifyReport:
    """One report for those of some parts."""
    checks = {"parts checked": len(reports)}
    if len(reports) < len(listed.parts):
        checks["parts not checked"] = len(listed.parts) - len(reports)
    for name, count in itertools.chain.from_iterable(report.checks.items() for report in reports):
        checks[name] = checks.get(name, 0) + count
    findings = [finding for report in reports for finding in report.findings]
    if len(findings) > _FINDINGS:
        findings[_FINDINGS:] = [Finding("corrupt", listed.dataset, f"{len(findings) - _FINDINGS:,} more problems")]
    heads = [report.head for report in reports if report.head]
    head = max(heads, key=lambda head: int(head.partition(":")[0]), default="")
    not_compared = sum(report.not_compared for report in reports)
    return VerifyReport(bool(reports) and all(reports), checks, findings, head, not_compared)
