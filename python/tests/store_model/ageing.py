"""What an old store needs: erasures that wait for a sweep, training sets without rows, and lineage that knows time."""

import time
from collections.abc import Iterator
from random import Random

import lineate
from lineate._times import to_us

from . import comparisons, operations
from .comparisons import Difference, _query, expect, rows_of
from .definitions import CARDS, DAY_US, SHOPS, WRITTEN
from .model import ErasureRequest, SetInParts, TrainingSet
from .operations import _aged, _draw_rows, operation
from .parts import _wait
from .session import Session

WITHIN_DAYS = 28
SHORT_DEADLINE_S = 4
SECOND_US = 1_000_000


@operation(0, "requested")
class RequestErasure:
    """Changes no rows. No run lasts until the request is due."""

    entity: str
    key: int

    @classmethod
    def draw(cls, session: Session, random: Random) -> "RequestErasure":
        # One card always stays.
        can_take_card = len(session.model.erasures) + len(session.model.requests) < len(CARDS) - 1
        if can_take_card and random.random() < 0.6:
            return cls("card", random.choice(CARDS))
        return cls("shop", random.choice(SHOPS))

    def run(self, session: Session) -> Iterator[str]:
        if self.entity not in ("card", session.model.view("pay").shape.shop_name):
            return
        before = session.now()
        deadline = to_us(_request(session, self.entity, self.key, f"{WITHIN_DAYS}d"))
        requested = deadline - WITHIN_DAYS * DAY_US
        expect("requests", "whether the deadline counts from now", before <= requested <= session.now(), True)
        session.model.requests.append(ErasureRequest(self.entity, self.key, deadline))
        comparisons.waiting_erasures(session)
        yield "requested"


@operation(0, "swept")
class Sweep:
    """Repeats the last request without any time to wait, which serves all of them."""

    @classmethod
    def draw(cls, session: Session, random: Random) -> "Sweep":
        return cls()

    def run(self, session: Session) -> Iterator[str]:
        model = session.model
        requests = model.requests
        # A restore can go back to before the second key.
        if not requests or any(one.entity not in ("card", model.view("pay").shape.shop_name) for one in requests):
            return
        for request in requests:
            later = [write for write in model.writes if write.commit > request.deadline - WITHIN_DAYS * DAY_US]
            rows = [row for write in later if write.view in WRITTEN for row in write.rows()]
            if any(row.key(request.entity) == request.key for row in rows):
                yield "took later rows"
        now = session.now()
        self.sweep(session, requests[-1])
        model.erase_together([(one.entity, one.key, now) for one in requests])
        comparisons.waiting_erasures(session)
        for stored in model.training_sets[-3:]:
            comparisons.stored_training_set(session, stored)
        yield "swept"

    def sweep(self, session: Session, last: ErasureRequest) -> None:
        _request(session, last.entity, last.key, "0s")


@operation(0, "swept", "took later rows")
class AwaitSweep(Sweep):
    """Repeats the last request with a short deadline. The server must serve all of them unasked, also after a crash."""

    kill: bool

    @classmethod
    def draw(cls, session: Session, random: Random) -> "AwaitSweep":
        return cls(random.random() < 0.5)

    def sweep(self, session: Session, last: ErasureRequest) -> None:
        deadline = to_us(_request(session, last.entity, last.key, f"{SHORT_DEADLINE_S}s"))
        if self.kill:
            session.server.kill()
            _restart(session)

        def ends() -> dict[int, int | None]:
            found = rows_of(_query(session, "SELECT deadline, done FROM system.erasures"))
            return {row["deadline"]: row["done"] for row in found}

        _wait("the sweep", lambda: ends()[deadline] is not None, pause_s=0.5)
        due = deadline - SHORT_DEADLINE_S * SECOND_US // 4
        expect("requests", "whether the sweep has waited until it was due", ends()[deadline] >= due, True)


@operation(0, "removed")
class RemoveRows:
    """Takes the rows, or the sample, of the training set that is `age` sets before the newest one."""

    age: int

    @classmethod
    def draw(cls, session: Session, random: Random) -> "RemoveRows":
        return cls(random.randrange(6))

    def run(self, session: Session) -> Iterator[str]:
        if not (stored := _aged(session.model.training_sets, self.age)):
            return
        kept = _in_store(stored)
        try:
            session.store.remove(stored.node, rows_only=True, yes=True)
        except lineate.ConflictError:
            if not kept.is_removed:
                raise
            yield "refused"
            return
        if kept.is_removed:
            raise Difference("removal", stored.name, "removed again", "refused")
        kept.is_removed = True
        comparisons.stored_training_set(session, stored)
        yield "removed" if kept is stored else "removed a sample"


@operation(0, "removed", "removed a sample", "spared a young set", "spared a live model", "spared a gate")
class ExpireSets:
    """Lets all training sets get older than `retention_s`, joins a young one, and sets `training_set_retention`.

    Meanwhile, `live_model` has an alias. The setting is taken back, since the model does not know when it acts again.
    """

    retention_s: int
    live_model: str | None

    @classmethod
    def draw(cls, session: Session, random: Random) -> "ExpireSets":
        return cls(random.choice([1, 5]), random.choice([None, *cls.promotable(session)]))

    @staticmethod
    def promotable(session: Session) -> dict[str, TrainingSet]:
        served = [one for one in session.model.training_sets if one.service.reference in session.model.services]
        return {node.removeprefix("model:"): stored for stored in served for node in stored.models}

    def run(self, session: Session) -> Iterator[str]:
        model = session.model
        live = self.promotable(session).get(self.live_model)
        needed = live if live and f"model:{self.live_model}" not in live.querying_models else None
        expired = [one for one in model.all_sets() if one is not needed and not _in_store(one).is_removed]
        if not (awaited := next((one for one in expired if one.has_stored_rows()), None)):
            return
        if live:
            session.store.promote(self.live_model, "kept")
        time.sleep(self.retention_s * 17 / 16)
        young_until = session.now() + self.retention_s * SECOND_US
        list(operations.Join(0, "event").run(session))
        young = model.training_sets[-1]

        _restart(session, LINEATE_TRAINING_SET_RETENTION=f"{self.retention_s}s")
        _wait("the retention of training sets", lambda: session.store.dataset(awaited.name).rows_removed)
        _restart(session)

        if session.now() >= young_until:
            young.is_removed = session.store.dataset(young.name).rows_removed
        if not young.is_removed:
            yield "spared a young set"
        for stored in expired:
            _in_store(stored).is_removed = True
            yield "removed" if stored.is_removed else "removed a sample"
        for stored in model.training_sets:
            comparisons.stored_training_set(session, stored)
        for name in model.test_sets_of_gates:
            expect("removal", f"whether {name} has lost its rows", session.store.dataset(name).rows_removed, False)
            yield "spared a gate"
        if live:
            # The service of a live model cannot be retired.
            session.store.remove(f"model:{self.live_model.partition('@')[0]}@kept", yes=True)
            if not _in_store(live).is_removed:
                yield "spared a live model"


OF_AGEING = (RequestErasure, Sweep, RemoveRows)
OF_TIMERS = (AwaitSweep, ExpireSets)
"""These wait for the clock."""


def draw_single_days(session: Session, random: Random) -> Iterator[object]:
    """Loads of one day each, before and after labels of one day. Other loads and labels nearly always overlap."""

    def load(view: str) -> operations.Load:
        day = random.randint(-6, 0)
        rows = [row | {"time": day, "created": day} for row in _draw_rows(session, random, view)]
        return operations.Load(view, rows, None)

    view = random.choice(WRITTEN)
    day = random.randint(-5, 0)
    first_load = session.operation
    yield load(view)
    yield operations.Refresh("grade", day - random.choice([0, 0, 1, 4]), False, 0)
    service = random.choice(list(session.model.newest_services()))
    yield operations.Join(0, random.choice(["event", "event", "known"]), service, random.random() < 0.4, day=day)
    training = session.operation
    yield operations.Train("registered", 0)
    if random.random() < 0.4:
        yield RemoveRows(0)
    late_load = session.operation
    yield load(view)
    yield operations.Recall(late_load, view, "write")
    yield operations.Withdraw(first_load, view)
    yield operations.Promote(training, random.random() < 0.5)
    yield operations.RefreshOutdated()


def draw_proofs(session: Session, random: Random) -> Iterator[object]:
    """Certifies an earlier training set and a new one, and the new one again after a sweep."""
    yield operations.Certify(random.randrange(4))
    yield operations.Join(random.randrange(1000), random.choice(comparisons.MODES), "cards")
    yield operations.Certify(0)
    yield RequestErasure("card", random.choice(CARDS))
    yield from [Sweep(), operations.Certify(0), operations.Rehash("limits")]


def draw_refused_certificate(session: Session) -> Iterator[object]:
    """Few erasures leave a set that the join no longer gives, so a random choice would miss it."""
    for age, stored in enumerate(reversed(session.model.training_sets)):
        if stored.is_rewritten and stored.has_stored_rows() and not stored.is_repeatable():
            yield operations.Certify(age)
            return


def _in_store(stored: TrainingSet) -> TrainingSet:
    return stored.sample if isinstance(stored, SetInParts) else stored


def _restart(session: Session, **variables: str) -> None:
    session.stop()
    session.start(**variables)


def _request(session: Session, entity: str, key: int, within: str):
    return session.store.request_erasure(entity, [key], order="law", within=within, yes=True)
