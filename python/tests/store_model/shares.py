"""A second project, whose service selects features that `bank` shares with it.

Its training sets and models are among `Model.sources`, so each withdrawal, recall and erasure in `bank` must name them
like its own, also after a revocation.
"""

import contextlib
import json
from collections.abc import Iterator
from random import Random

import lineate

from . import answers, comparisons, periods
from .answers import Point
from .comparisons import MODES, Difference, expect, expect_rows, rows_of
from .definitions import CONSUMER, CONSUMING_SERVICE, SERVICES, shared_features
from .model import Service, TrainingSet
from .operations import _aged, operation
from .session import Session

SHARED_VIEWS = SERVICES[CONSUMING_SERVICE]


@operation(0, "shared", "shared again")
class Share:
    view: str

    def run(self, session: Session) -> Iterator[str]:
        consumer = session.model.consumer
        if self.view not in consumer.shared:
            features = shared_features(session.model.view("limits").shape)[self.view]
            _access(session, "share", self.view, "--features", ",".join(features))
            consumer.shared.add(self.view)
            for service in consumer.services:
                read = service.read_views()[SHARED_VIEWS.index(self.view)]
                versions = session.model.versions[read.name]
                if any(later.history is not read.history for later in versions[versions.index(read) :]):
                    consumer.left_behind.add((service.reference, self.view))
            yield "shared again" if consumer.services else "shared"


@operation(0, "revoked", "named a set")
class Unshare:
    view: str

    def run(self, session: Session) -> Iterator[str]:
        consumer = session.model.consumer
        if self.view not in consumer.shared:
            return
        plan = _access(session, "unshare", self.view, "--plan")
        named = {title.rpartition(":")[2] for title in plan["services"] + plan["datasets"]}
        wanted = {one.reference for one in consumer.services if (one.reference, self.view) not in consumer.left_behind}
        wanted |= {one.name for one in consumer.training_sets if one.service.reference in wanted}
        expect("unshare", "the services and training sets in its plan", named, wanted)
        _check_listing(session)
        _access(session, "unshare", self.view)
        consumer.shared.remove(self.view)
        yield "revoked"
        if consumer.training_sets:
            yield "named a set"


@operation(0, "applied", "refused")
class SelectShared:
    """Applies the consumer's service, with the newest versions of the views. Its earlier versions stay."""

    def run(self, session: Session) -> Iterator[str]:
        model = session.model
        # `*` has only the shared features.
        features = [f"bank/limits.{model.view('limits').shape.amount_name}", "bank/by_card.*", "bank/grade.*"]
        with lineate.connect(session.server.address, project=CONSUMER) as store:
            if not _is_all_shared(session):
                with _expect_refusal("a service without its shares", "share"):
                    _apply(store, features)
                yield "refused"
                return
            for private in ("bank/limits.emb", "bank/by_card.max_2d", "bank/pay.pid"):
                with _expect_refusal(private, ""):
                    _apply(store, [*features, private])
            _apply(store, features)
            reference = store.get(CONSUMING_SERVICE, {"card": 0}).service.removeprefix(f"{CONSUMER}/")
        views = {name: model.view(name) for name in model.versions}
        model.consumer.services.append(Service(CONSUMING_SERVICE, f"{CONSUMER}/{reference}", views))
        yield "applied"


@operation(0, "joined", "read an earlier version", "refused", "found a rewritten set")
class Consume:
    """Reads the consumer's stored sets. Then it looks up, joins and trains with the service of `age` versions ago."""

    seed: int
    mode: str
    age: int = 0

    def run(self, session: Session) -> Iterator[str]:
        model, random = session.model, Random(self.seed)
        _check_listing(session)
        if not (service := _aged(model.consumer.services, self.age)):
            return
        drawn, now = comparisons.labels_for(session, random, service), session.now()
        labels = comparisons.answerable(session, service.read_views(), drawn, self.mode, now)
        with lineate.connect(session.server.address, project=CONSUMER) as store:
            yield from _check_stored_sets(session, store)

            def join() -> lineate.TrainingSet:
                return store.training_set(comparisons._spine(labels), service.reference, time="time", mode=self.mode)

            if not _can_answer(session, service):
                for read in (join, lambda: store.get(service.reference, {"card": 1})):
                    with _expect_refusal(service.reference, "no longer shares"):
                        read()
                yield "refused"
                return
            comparisons._lookup(session, service)
            comparisons._lookup(session, service, Point(random.choice(model.moments), self.mode))
            found = join()
            kept = [label for label in labels if not model.is_erased(label, label["time"])]
            rows = answers.joined(service, kept, self.mode, now)
            expect("share", f"the project of {found.name}", found.name.partition("/")[0], CONSUMER)
            expect_rows("shared training set", f"{found.name}, mode {self.mode}", rows_of(found.to_arrow()), rows)
            trained = store.register_model(f"consumer{session.operation}", datasets=[found])
        times = periods.around([row["time"] for row in rows])
        stored = TrainingSet(found.name, service, self.mode, now, rows, models=[trained.node], label_times=times)
        model.consumer.training_sets.append(stored)
        yield "joined"
        if any(view is not model.view(view.name) for view in service.read_views()):
            yield "read an earlier version"


OF_SHARES = (Share, Unshare, SelectShared, Consume)


def draw(session: Session, random: Random) -> Iterator[object]:
    """What the two projects do with their shares in a step. Most of the time, all views are shared."""
    if _is_all_shared(session) and random.random() < 0.25:
        yield Unshare(random.choice(SHARED_VIEWS))
    else:
        missing = [view for view in SHARED_VIEWS if view not in session.model.consumer.shared]
        yield from (Share(view) for view in missing if random.random() < 0.8)
    if not session.model.consumer.services or random.random() < 0.3:
        yield SelectShared()
    yield Consume(random.randrange(1000), random.choice(MODES), random.choice([0, 0, 1]))


def _access(session: Session, action: str, view: str, *words: str) -> dict:
    return session.server.client.json("access", action, f"bank/{view}", "--with", CONSUMER, *words)


def _apply(store: lineate.Store, features: list[str]) -> None:
    document = {"project": CONSUMER, "services": [{"name": CONSUMING_SERVICE, "features": features}]}
    store.apply(json.dumps(document, indent=1), yes=True, quiet=True)


def _is_all_shared(session: Session) -> bool:
    return session.model.consumer.shared == set(SHARED_VIEWS)


def _can_answer(session: Session, service: Service) -> bool:
    return _is_all_shared(session) and service.reference not in dict(session.model.consumer.left_behind)


def _check_listing(session: Session) -> None:
    listed = {(one["view"], one["with"]) for one in session.server.client.json("access", "shares")["shares"]}
    expect("share", "the list", listed, {(f"bank/{view}", CONSUMER) for view in session.model.consumer.shared})


def _check_stored_sets(session: Session, store: lineate.Store) -> Iterator[str]:
    """They keep their rows after a revocation, and lose those of an erased card."""
    for stored in session.model.consumer.training_sets:
        if stored.is_removed or _can_answer(session, stored.service):
            comparisons.stored_training_set(session, stored)
        else:
            expect_rows("stored training set", stored.name, rows_of(store.dataset(stored.name).to_arrow()), stored.rows)
        if stored.is_rewritten:
            yield "found a rewritten set"


@contextlib.contextmanager
def _expect_refusal(what: str, words: str) -> Iterator[None]:
    try:
        yield
    except (lineate.ConflictError, lineate.InvalidError, lineate.NotFoundError) as error:
        if words not in str(error):
            raise
    else:
        raise Difference("share", what, "allowed", "refused")
