"""What an old store needs: erasures that wait for a sweep, training sets without rows, and lineage that knows time."""

from collections.abc import Iterator
from random import Random

import lineate
from lineate._times import to_us

from . import comparisons, operations
from .comparisons import Difference, expect
from .definitions import CARDS, DAY_US, SHOPS, WRITTEN
from .model import ErasureRequest, SetInParts
from .operations import _aged, _draw_rows, operation
from .session import Session

WITHIN_DAYS = 28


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
        _request(session, requests[-1].entity, requests[-1].key, "0s")
        model.erase_together([(one.entity, one.key, now) for one in requests])
        comparisons.waiting_erasures(session)
        for stored in model.training_sets[-3:]:
            comparisons.stored_training_set(session, stored)
        yield "swept"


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
        kept = stored.sample if isinstance(stored, SetInParts) else stored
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


OF_AGEING = (RequestErasure, Sweep, RemoveRows)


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


def _request(session: Session, entity: str, key: int, within: str):
    return session.store.request_erasure(entity, [key], order="law", within=within, yes=True)
