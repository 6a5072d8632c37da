"""Upgrades of the program and of definitions."""

import json
from collections.abc import Iterator
from dataclasses import replace
from random import Random

from . import comparisons
from .comparisons import expect
from .definitions import INPUTS, LATEST_REVISION, WRITTEN, document
from .operations import ChangeSchema, Push, _draw_rows, operation
from .session import Session


@operation(0, "changed nothing")
class Upgrade:
    """Applies the present definitions again, with `--upgrade`. They have the latest revision, so nothing may change."""

    @classmethod
    def draw(cls, session: Session, random: Random) -> "Upgrade | None":
        # It takes no number from `random`, so the other operations of each seed stay as they are.
        return cls() if session.operation % 6 == 0 else None

    def run(self, session: Session) -> Iterator[str]:
        model, store, path = session.model, session.store, session.directory / "upgraded.yaml"
        shapes = model.shapes()
        path.write_text(json.dumps(document(shapes, shapes, model.rules, model.profile_table, session.setup.source)))
        before = store.views() + store.services()
        plan = store.apply(path, upgrade=True, quiet=True)
        expect("upgrade", "the changes", [one.name for one in plan.changes if one.kind != "unchanged"], [])
        expect("upgrade", "the warnings", [warning for warning in plan.warnings if "revision" in warning], [])
        expect("upgrade", "the versions", store.views() + store.services(), before)
        yield "changed nothing"


@operation(0)
class UpgradeStore:
    """Opens the store of release 0.13 with this program, and then upgrades its definitions. Rows are pushed in between.

    The earlier versions keep the rules of revision 5, and the new ones get copies of their rows, whose created times
    the model does not know. No other operation knows two revisions at once, so only `Verify` can follow.
    """

    seed: int
    limits: list[dict]
    pay: list[dict]

    @classmethod
    def draw(cls, session: Session, random: Random) -> "UpgradeStore":
        return cls(random.randrange(1000), *(_draw_rows(session, random, view) for view in WRITTEN))

    def run(self, session: Session) -> Iterator[str]:
        model = session.model
        random = Random(self.seed)
        yield from ChangeSchema("pay", "second key").run(session)
        session.stop()
        session.is_earlier_release = False
        session.start()
        for view in WRITTEN:
            yield from Push(view, getattr(self, view)).run(session)
        comparisons.lookups(session, random)
        comparisons.training_sets(session, random)

        earlier = model.newest_services()["both"]
        shapes = {name: replace(shape, revision=LATEST_REVISION) for name, shape in model.shapes().items()}
        session.define(shapes, shapes, upgrade=True)
        # A derived view that a correction cannot affect keeps its results. Any other one starts empty.
        for name in INPUTS:
            if self._keeps_results(session, name):
                model.view(name).history = earlier.views[name].history
        for service in (earlier, model.newest_services()["both"]):
            comparisons._lookup(session, service)
            for mode in ("event", "known") if service is earlier else ("event",):
                comparisons.training_set(session, random, service, mode, has_target=False)
        for stored in random.choices(model.training_sets, k=5):
            comparisons.stored_training_set(session, stored)
        yield "upgraded"

    @staticmethod
    def _keeps_results(session: Session, view: str) -> bool:
        return session.store.history(view).to_arrow().num_rows > 0
