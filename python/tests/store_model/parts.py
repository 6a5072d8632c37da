"""Makes training sets in parts, one request at a time, so that any other operations can come between these.

A join or a commit may be refused only for a cause that the model knows, and must name it. A set that is committed has
the values that a join at its snapshot has then.
"""

import re
import time
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import pairwise
from random import Random

import lineate
from lineate import _parts, _wire
from lineate._part_files import Directory
from lineate._times import from_us
from program import DEADLINE_S
from shop import ask

from . import comparisons
from .comparisons import Difference, _spine, expect, expect_refusal, expect_rows, rows_of
from .definitions import DAY_US
from .model import SetInParts, TrainingSet
from .operations import operation
from .session import Session

LABELS = 24
SAMPLE_ROWS = 2
"""So few that the sample misses most of what concerns a set."""
RETENTION_DAYS = 5
"""The longest TTL of `limits`."""


@dataclass
class Making:
    """A set between its begin and its commit. The caller still has it after a restore."""

    operation: int
    begun: SetInParts
    job: _parts.Job
    waiting: list[list[dict]]
    """The labels of the parts that are not joined yet."""
    data_dir: str
    erasures: int
    written: list[_parts.Written] = field(default_factory=list)
    parts: list[list[dict]] = field(default_factory=list)


@operation(0, "begun")
class BeginParts:
    """Divides labels at random, and takes the snapshot. It abandons the set that was being made."""

    seed: int
    service: str
    mode: str
    has_target: bool = False
    is_earlier: bool = False
    """Whether it names an earlier snapshot."""

    @classmethod
    def draw(cls, session, random):
        if not session.making and random.random() < 0.1:
            service = random.choice([*session.model.newest_services(), "cards"])
            mode, has_target = random.choice(comparisons.MODES), random.random() < 0.3
            return cls(random.randrange(1000), service, mode, has_target, random.random() < 0.15)

    def run(self, session):
        model, random = session.model, Random(self.seed)
        if not (service := model.newest_services().get(self.service)):
            return
        everything = comparisons.labels_for(session, random, service)
        # No erasure takes a label without keys, so a set is never empty.
        keyless = next(label for label in everything if not any(label.get(key) for key in ("card", "shop")))
        labels = [*everything[: LABELS - 1], keyless]
        cuts = [0, *sorted(random.sample(range(1, LABELS), random.randint(1, 3))), LABELS]
        target = comparisons.target_of(session, service, self.mode) if self.has_target else None
        snapshot, now = random.choice(model.moments) if self.is_earlier else None, session.now()
        making = _parts.begin(
            session.store,
            _spine(labels).schema,
            service.reference,
            output=session.directory / f"parts{session.operation}",
            name=f"parts{session.operation}",
            time="time",
            mode=self.mode,
            snapshot=snapshot and from_us(snapshot),
            **comparisons.target_arguments(target),
        )
        waiting = [labels[start:end] for start, end in pairwise(cuts)]
        begun = SetInParts(f"bank/parts{session.operation}@v1", service, self.mode, snapshot or now, [], target)
        session.making = Making(session.operation, begun, making.job, waiting, session.data_dir, len(model.erasures))
        yield "begun"


@operation(0, "joined")
class JoinPart:
    """Joins the next part, and compares its file with the model."""

    @classmethod
    def draw(cls, session, random):
        return cls() if session.making and session.making.waiting and random.random() < 0.4 else None

    def run(self, session):
        model, making = session.model, session.making
        if not (making and making.waiting):
            return
        labels, begun = making.waiting.pop(0), making.begun
        kept = [label for label in labels if not model.is_erased(label, label["time"])]
        join = partial(making.job.join, session.store._client.connection, _spine(labels).to_batches())
        if comparisons.answerable(session, begun.service.read_views(), kept, begun.mode, begun.snapshot) != kept:
            if not _causes(session):
                comparisons.expect_unanswerable(join)
            session.making = None
            return
        try:
            written = join()
        except lineate.LineateError as error:
            yield _refused(session, error)
            return
        directory = Directory(making.job.location)
        found = [row for one in written for batch in _parts.read_part(directory, one.part) for row in rows_of(batch)]
        making.written += written
        making.parts += [found] * len(written)
        _check_accepted(session, "part")
        expect_rows("part", begun.name, found, begun.joined(kept))
        yield "joined"


@operation(0, "committed", "after a write")
class CommitParts:
    """Joins the remaining parts, commits all, and registers a model from the set."""

    seed: int = 0

    @classmethod
    def draw(cls, session, random):
        return cls(random.randrange(1000)) if session.making and random.random() < 0.3 else None

    def run(self, session):
        while session.making and session.making.waiting:
            yield from JoinPart().run(session)
        model, store, making = session.model, session.store, session.making
        if not making:
            return
        rows = [row for part in making.parts for row in part]
        sampled = Random(self.seed).sample(rows, min(SAMPLE_ROWS, len(rows)))
        sample = _spine([{name: row[name] for name in making.job.schema.names} for row in sampled])
        try:
            found = _parts.Making(store, making.job, []).commit(making.written, lambda _: [sample])
        except lineate.LineateError as error:
            yield _refused(session, error)
            return

        _check_accepted(session, "commit")
        stored, session.making = making.begun, None
        expect_rows("commit", stored.name, rows, stored.joined(rows))
        expect("commit", "its name and its rows", (found.name, len(found)), (stored.name, len(rows)))
        stored.rows, stored.parts = rows, making.parts
        stored.sample = TrainingSet(stored.name, stored.service, stored.mode, stored.snapshot, sampled, stored.target)
        comparisons.add_training_set(session, stored)
        stored.models.append(store.register_model(f"model{session.operation}", datasets=[found]).node)
        comparisons.stored_training_set(session, stored)
        connection = store._client.connection
        with expect_refusal("verifying it as a whole", stored):
            connection.follow("Datasets.Verify", _wire.VerifyDatasetRequest(dataset=stored.name), None)
        with expect_refusal("download", stored):
            list(connection.stream("Datasets.Download", _wire.DownloadDatasetRequest(dataset=stored.name)))

        yield "committed"
        if any(write.operation > making.operation for write in model.writes):
            yield "after a write"
        if any(stored.snapshot < write.withdrawn for write in model.withdrawn):
            yield "after a withdrawal"


@operation(0)
class VerifyParts:
    """Verifies every part of every set."""

    def run(self, session):
        for stored in session.model.training_sets:
            if isinstance(stored, SetInParts):
                yield from comparisons.stored_parts(session, stored)


@operation(0)
class Expire:
    """Gives `limits` a retention, and waits until its old rows are gone.

    Only joins, sweeps and proofs can follow. The model does not know when a retention takes the rows of later writes.
    """

    def run(self, session):
        model = session.model
        shapes = model.shapes()
        session.define(shapes | {"limits": replace(shapes["limits"], retention_days=RETENTION_DAYS)}, shapes)
        view, before = model.view("limits"), session.now() - RETENTION_DAYS * DAY_US
        kept = [row for row in view.history.rows if row.time >= before]
        if kept != view.history.rows:
            view.history.rows, view.history.is_thinned = kept, True
            request = _wire.DescribeRequest(node=f"view:{view.reference}")
            connection = session.store._client.connection
            _wait("the retention", lambda: connection.read("Catalog.Describe", request).view.removed_before_us != 0)
            yield "removed rows"


@operation(0)
class AwaitCompaction:
    """Waits until the running server has rewritten segments. Earlier operations must have written enough of them."""

    def run(self, session):
        def has_rewritten() -> bool:
            metrics = ask(session.server.address, "/metrics").text
            return bool(re.search(r"^lineate_rewritten_segment_bytes_total [1-9]", metrics, re.M))

        _wait("a compaction", has_rewritten)
        yield "compacted"


OF_PARTS = (JoinPart, CommitParts, BeginParts)
"""Each is drawn after every operation that can change rows, in this order."""
AFTER_PARTS = (VerifyParts, Expire, AwaitCompaction)
"""These are never drawn."""


def _causes(session: Session) -> dict[str, str]:
    """What has happened that can end the set that is being made, and a word of the error about each."""
    model, making = session.model, session.making
    causes = {"an erasure": "eras"} if len(model.erasures) > making.erasures else {}
    if making.data_dir != session.data_dir:
        return causes | {"a restore": "restored"}
    if making.begun.service.reference not in model.services:
        causes["a retirement"] = "retired"
    if any(view.history.is_thinned for view in making.begun.read_views()):
        causes["a retention"] = "retention"
    return causes


def _check_accepted(session: Session, route: str) -> None:
    """A retention need not end a set whose labels lack no rows. Every other cause must."""
    causes = _causes(session).keys() - {"a retention"}
    expect(route, f"what has not ended {session.making.begun.name}", causes, set())


def _refused(session: Session, error: lineate.LineateError) -> str:
    """Gives up the set, and returns the effect."""
    name, causes = session.making.begun.name, _causes(session)
    named = next((cause for cause, word in causes.items() if word in str(error)), None)
    if named is None:
        raise Difference("parts", name, error, list(causes) or "accepted")
    expect("parts", f"whether {name} exists after a refusal", name in session.store.datasets(), False)
    session.making = None
    return f"refused after {named}"


def _wait(what: str, is_done: Callable[[], bool], pause_s: float = 0.05) -> None:
    deadline = time.monotonic() + DEADLINE_S
    while not is_done():
        expect("waiting", f"whether {what} is overdue", time.monotonic() > deadline, False)
        time.sleep(pause_s)
