"""`apply --upgrade`. All definitions of a new store have the latest revision, so it must change nothing."""

import json
from collections.abc import Iterator
from random import Random

from .comparisons import expect
from .definitions import document
from .operations import operation
from .session import Session


@operation(0, "changed nothing")
class Upgrade:
    """Applies the present definitions again, with `--upgrade`."""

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
