"""`ingest --replace all`: the view must have the rows that it would have if each of its loads had been replaced."""

from collections.abc import Iterator
from random import Random

import pyarrow as pa

from . import claims
from .comparisons import expect
from .operations import _any_view, _draw_rows, _write, _write_of, operation
from .session import Session


@operation(0, "filled an empty view", "replaced several loads", "changed nothing again", "replaced pushed rows")
class ReplaceAll:
    """Makes some rows the only load of a view, and then sends them again."""

    view: str
    rows: list[dict]

    @classmethod
    def draw(cls, session: Session, random: Random, view: str | None = None) -> "ReplaceAll":
        view = view or _any_view(random)
        return cls(view, _draw_rows(session, random, view))

    def run(self, session: Session) -> Iterator[str]:
        model = session.model
        rows = [session.row(self.view, cells) for cells in self.rows]
        if all(model.verdict(self.view, row) != "written" for row in rows):
            return
        table = session.table(self.view, rows)
        writes = [write for write in model.writes if write.view == self.view]

        def load(table: pa.Table) -> tuple[int, str]:
            session.store.ingest(self.view, table, replace="all", yes=bool(writes))
            for write in writes:
                model.withdraw(write, session.report.commit_time_us)
            return session.report.commit_time_us, session.report.record

        yield from _write(session, "load", self.view, self.rows, load, restates=True)
        if not (new := _write_of(session, session.operation, self.view)):
            return
        report = session.report
        expect("all loads", "whether any was withdrawn", report.HasField("withdrawal"), bool(writes))
        yield from ["filled an empty view"] * (not writes) + ["replaced several loads"] * (len(writes) > 1)

        if any(write.kind == "push" for write in writes):
            yield "replaced pushed rows"
            return

        # Each load has a withdrawal of its own, and the report names all that these name.
        named = set()
        for write in writes:
            session.store.withdraw(write.record, plan=True)
            alone = session.report
            named |= set(alone.datasets)
            yield from claims.withdrawal(session, write, alone)
        expect("all loads", "the training sets", sorted(report.withdrawal.datasets), sorted(named))
        yield from claims.recall(session, self.view, new)

        again = session.store.ingest(self.view, table, replace="all")
        expect("all loads", "the same rows again", (again.already_loaded, session.report.record), (True, new.record))
        yield "changed nothing again"


OF_ALL_LOADS = (ReplaceAll,)
"""They have sequences of their own, since most views of the other ones get pushes."""
