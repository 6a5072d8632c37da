"""`recall --predictions --changed` must list exactly the predictions that differ in the second history.

A feature may only be undecided for a cause that the model knows. All other features of that prediction must be right.
"""

import re
from collections.abc import Iterator
from random import Random

import lineate
import pyarrow as pa
from lineate._times import to_us

from . import origins
from .comparisons import expect, expect_rows, rows_of
from .model import Model, Prediction, Write
from .operations import Load, _draw_rows, operation
from .predictions import LEARNED, SCORER, Predict, _check_models, _writes
from .second_history import SecondHistory
from .session import Session

CAUSES = ("a refresh", "a copy", "an erasure", "an altered value")


@operation(
    0,
    *("changed", "spared a reader", "only by the replacement", "replaced twice", "all clear", "named a model"),
    *(f"undecided after {cause}" for cause in CAUSES),
)
class RecallChanged:
    """Asks about the load of an earlier operation. It can be withdrawn or replaced."""

    operation: int

    @classmethod
    def draw(cls, session: Session, random: Random) -> "RecallChanged | None":
        loads = _loads(session.model)
        return cls(random.choice(loads).operation) if loads else None

    def run(self, session: Session) -> Iterator[str]:
        model = session.model
        if not (bad := next((one for one in _loads(model) if one.operation == self.operation), None)):
            return
        found = session.store.changed_predictions(bad.record)
        second = SecondHistory(model, bad, _repairs(session, bad, found))
        _check_models(model, bad, found)
        listed = _listed(model, found)
        gaps = [why for why in found.incomplete if not LEARNED.fullmatch(why)]
        if not second.may_be_incomplete():
            # An overwritten file looks like a repair.
            doubts = "may repair this load|dated by their arrival|has a later version"
            unexplained = [why for why in gaps if not re.search(doubts, why)]
            expect("changed predictions", "why they are incomplete", unexplained, [])
        for prediction in model.predictions:
            # The server lacks these predictions or their right rows, and has said so.
            if not (gaps and (prediction.is_erased or second.skips_version(prediction))):
                yield from _check(second, prediction, listed.get(prediction.id))
        expect("changed predictions", "whether all is clear", found.all_clear, not (listed or found.incomplete))
        yield from ["all clear"] * found.all_clear
        yield from ["named a model"] * (gaps != found.incomplete)


def draw_bad_load(session: Session, random: Random, view: str) -> Iterator[object]:
    """A load, predictions, and a replacement that keeps some rows. No refresh or erasure between them excuses doubt."""
    bad, rows = session.operation, _draw_rows(session, random, view)
    yield Load(view, rows, None)
    yield Predict.draw(session, random)
    yield Load(view, [row for row in rows if random.random() < 0.6] + _draw_rows(session, random, view)[:2], bad)
    yield RecallChanged(bad)


def _repairs(session: Session, bad: Write, found: lineate.ChangedPredictions) -> tuple[Write, ...]:
    """The loads that the server has taken for repairs. They may only have later versions of the withdrawn files."""
    if not (numbers := re.findall(r"load:l(\d+) counts as a replacement", str(found.warnings))):
        return ()
    loads = session.store.sql(f"SELECT committed FROM system.loads WHERE load IN ({', '.join(numbers)})").to_arrow()
    commits = {to_us(time) for time in loads["committed"].to_pylist()}
    model, last = session.model, bad.last_remainder()
    repairs = tuple(write for write in model.writes + model.withdrawn if write.commit in commits)
    withdrawn = bad.files.keys() - (last.files if last in model.writes else {}).keys()
    others = {path for write in repairs for path in write.files} - withdrawn
    expect("changed predictions", "the files of repairs that were not withdrawn", others, set())
    return repairs


def _loads(model: Model) -> list[Write]:
    return [write for write in _writes(model) if write.kind in ("load", "file")]


def _listed(model: Model, found: lineate.ChangedPredictions) -> dict[str, dict]:
    """The row of each prediction in either list."""
    changed, undecided = _cells(found.predictions), _cells(found.undecided)
    for rows, wanted in ((changed, ("changed", False)), (undecided, ("undecided", True))):
        for row in rows:
            expect("changed predictions", "a status and its reason", (row["status"], "reason" in row), wanted)
    ids = [row["prediction_id"] for row in changed + undecided]
    kept = [one.id for one in model.predictions if not one.is_erased]
    expect("changed predictions", "unknown or repeated ids", sorted(ids), sorted(set(ids) & set(kept)))
    if ids:
        expect("changed predictions", "how many were searched", found.searched, len(kept))
    return dict(zip(ids, changed + undecided, strict=True))


def _cells(table: pa.Table) -> list[dict]:
    """Rows without their nulls. A feature with two types has two columns, which become one."""
    return [
        {re.sub(r"\.\d+$", "", name): value for name, value in row.items() if value is not None}
        for row in rows_of(table)
    ]


def _check(second: SecondHistory, prediction: Prediction, row: dict | None) -> Iterator[str]:
    served, corrected = origins.served(prediction), second.features(prediction)
    differing = {column for column in served if served[column] != corrected[column]}
    has_used_it = bool(origins.changed_without(second.model, prediction, {second.bad.commit}))
    named = set(row["features"]) if row else set()
    expect("changed predictions", f"what is not named for {prediction.id}", differing - named, set())
    if row is None:
        yield from ["spared a reader"] * has_used_it
        return

    unknown = {}
    if row["status"] == "undecided":
        missing = [column for column in named if f"corrected.{column}" not in row]
        unknown = {column: cause for column in missing if (cause := second.doubt(prediction, column))}
        expect("undecided predictions", f"whether {prediction.id} has a cause: {row['reason']}", True, bool(unknown))
    expect("changed predictions naming too much", prediction.id, named - differing - unknown.keys(), set())
    expect("changed predictions", f"whether {prediction.id} names a feature", bool(named), True)

    logged = served | prediction.altered
    wanted = prediction.entity | {"as_of": prediction.as_of, "model": prediction.model}
    wanted |= {"output": 0.5} if prediction.model == SCORER else {}
    wanted |= {f"served.{column}": value for column, value in logged.items()}
    for column in served.keys() - unknown.keys():
        wanted[f"corrected.{column}"] = (corrected if column in differing else logged)[column]
    expect_rows("corrected values", prediction.id, [{name: row.get(name) for name in wanted}], [wanted])

    yield from {f"undecided after {cause}" for cause in unknown.values()}
    if not unknown:
        yield "changed"
        yield from ["only by the replacement"] * (not has_used_it)
        yield from ["replaced twice"] * (len(second.chain) > 2)
