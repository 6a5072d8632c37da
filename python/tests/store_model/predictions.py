"""Logs predictions, explains them, and recalls those of a write. None of this changes the rows of the model.

Like a claim, an answer must name each write without which a value differs, and no write that the rule clears. After an
erasure, it may instead say that it cannot know.
"""

import re
from pathlib import PurePath

import lineate
import pyarrow as pa
from lineate import _wire
from lineate._times import from_us, to_us
from lineate.features import _ipc
from lineate.rows import without_extensions

from . import experiments, origins
from .comparisons import Difference, _entities, expect
from .definitions import LISTED
from .model import Model, Prediction, Write
from .operations import operation
from .serving import as_in_arrow
from .session import TIMESTAMP, Session

SCORER = "bank/scorer@v1"
ALTERED = {"by_card__count_2d": 1000}
"""A value that no lookup has, in any mode."""
LEARNED = re.compile(r"(model:\S+) (?:may have )?learned from these rows.*, and made (\d+) of the searched predictions")
COMPUTED = ("refresh", "fill", "release")
"""The kinds of writes that read other ones."""


@operation(0, "logged", "altered a value")
class Predict:
    """Logs a prediction for each entity of a lookup. All services share one log, whose columns thus change."""

    service: str
    alters: bool = False
    """Whether the first prediction is logged with another value than it got."""

    @classmethod
    def draw(cls, session, random):
        return cls(random.choice([*session.model.newest_services(), "cards"]), random.random() < 0.5)

    def run(self, session):
        model, store = session.model, session.store
        if not (service := model.newest_services().get(self.service)):
            return
        if not _scored(model):
            store.register_model("scorer")
        entities = {f"p{session.operation}-{row}": entity for row, entity in enumerate(_entities(service))}
        features = store.get(service.reference, list(entities.values()))
        values = dict(zip(features.to_arrow().column_names, without_extensions(features.to_arrow()), strict=True))
        altered = {column: value for column, value in ALTERED.items() if self.alters and column in values}
        for column, value in altered.items():
            values[column] = pa.array([value, *values[column].to_pylist()[1:]], values[column].type)

        as_of = pa.array([features.as_of] * len(entities), TIMESTAMP)
        own = pa.table({"prediction_id": list(entities), "output": [0.5] * len(entities), "as_of": as_of})
        sent = pa.table(pa.Table.from_pylist(list(entities.values())).to_pydict() | values)
        request = _wire.LogPredictionRowsRequest(
            model=SCORER, service=service.reference, predictions=_ipc(own), values=_ipc(sent), output_type="float64"
        )
        store._client.change("Serving.LogPredictionRows", request)
        model.log(session.operation, SCORER, service, to_us(features.as_of), entities)[0].altered = altered
        yield "logged"
        if altered:
            yield "altered a value"


@operation(0, "differs", "named a load", "named an input", "spared a load", "withdrawn", "after an erasure")
class Explain:
    """Explains the prediction at a position among those of an earlier operation."""

    operation: int
    position: int

    @classmethod
    def draw(cls, session, random):
        model, scored = session.model, _scored(session.model)
        intact = [one for one in scored if not one.precedes_erasure]
        computed = [write for write in _writes(model) if write.kind in COMPUTED]
        groups = [[one for one in intact if _changing(model, one, writes)] for writes in (model.withdrawn, computed)]
        groups += [[one for one in intact if one.altered], scored]
        chosen = random.choice(random.choice([group for group in groups if group]))
        return cls(chosen.operation, _logged_by(model, chosen.operation).index(chosen))

    def run(self, session):
        for prediction in _logged_by(session.model, self.operation)[self.position : self.position + 1]:
            try:
                found = session.store.explain(prediction.id)
            except lineate.NotFoundError:
                expect("explain", f"whether {prediction.id} was erased", True, prediction.is_erased)
                yield "erased"
                return
            expect("explain", f"whether {prediction.id} was erased", False, prediction.is_erased)
            yield from _check_values(session.model, prediction, found)
            yield from _check_origins(session, prediction, found)


@operation(0, "listed", "spared others", "through a computed load", "after a withdrawal", "pushed rows", "agreed")
class RecallPredictions:
    """Recalls a write that has a record, or else all rows of its view since then. It can be withdrawn."""

    operation: int
    view: str

    @classmethod
    def draw(cls, session, random):
        model, recent = session.model, _scored(session.model)[-12:]
        writes = [write for write in _writes(model) if write.kind != "discard"]
        used = [write for write in writes if any(_changing(model, one, [write]) for one in recent)]
        withdrawn = [write for write in used if write in model.withdrawn]
        if groups := [group for group in (withdrawn, withdrawn, used, used, writes) if group]:
            write = random.choice(random.choice(groups))
            return cls(write.operation, write.view)

    def run(self, session):
        model = session.model
        write = next((one for one in _writes(model) if (one.operation, one.view) == (self.operation, self.view)), None)
        if write and write.record:
            found, commits = session.store.recall_predictions(write.record), {write.commit}
        elif write:
            found = session.store.recall_predictions(f"view:{write.view}", since=from_us(write.commit - 1))
            commits = {one.commit for one in _writes(model) if one.view == write.view and one.commit >= write.commit}
        else:
            return
        _check_models(model, write, found)
        effects = set(_check_recall(model, commits, found))
        yield from effects
        if "listed" in effects and write in model.withdrawn:
            yield "after a withdrawal"
        if write.record:
            yield from _check_agreement(session, write, found)
        elif "listed" in effects:
            yield "pushed rows"


OF_PREDICTIONS = (Predict, Explain, RecallPredictions)
"""Some steps have all of these, in this order."""


def _check_values(model: Model, prediction: Prediction, found: lineate.Explanation):
    """The values are those of the log, and match unless the log has others than were served."""
    served, service = origins.served(prediction), prediction.service
    facts = found.model, found.service, to_us(found.as_of), found.keys | found.request, found.later_rows
    wanted = prediction.model, f"bank/{service.reference}", prediction.as_of, prediction.entity, 0
    expect("explain", prediction.id, facts, wanted)
    expect("explain", f"the other rows of {prediction.id}", found.other_scorings, [])
    if prediction.model == SCORER:
        expect("explain", "the warning about a model without inputs", found.model_warning, None)
    values = {column: as_in_arrow(feature.value) for column, feature in found.features.items()}
    expect("explained values", prediction.id, values, served | prediction.altered)
    for column, feature in found.features.items():
        where, matches = f"{prediction.id}, {column}", column not in prediction.altered
        if prediction.precedes_erasure and feature.matches is None and feature.unknown:
            continue
        expect("matches", where, feature.matches, matches)
        if not matches and not prediction.precedes_erasure:
            expect("matches", f"the repeated value of {where}", feature.repeated, served[column])
            yield "differs"
    if prediction.precedes_erasure:
        yield "after an erasure"


def _check_origins(session: Session, prediction: Prediction, found: lineate.Explanation):
    model = session.model
    writes = {write.commit: write for write in _writes(model) if write.commit <= prediction.as_of}
    changes = {commit: origins.changed_without(model, prediction, {commit}) for commit in writes}
    pushed = {commit for commit, write in writes.items() if not write.record}
    files = {commit: f"{write.operation}.parquet" for commit, write in writes.items() if write.kind == "load"}
    withdrawn = {one.commit for write in model.withdrawn for one in (write, *write.rewritten)}

    for column, origin in origins.by_rule(model, prediction).items():
        feature, where = found.features[column], f"{prediction.id}, {column}"
        decisive = {commit for commit, columns in changes.items() if column in columns}
        needed = decisive | origin.own
        certain, possible, lacks_positions = _withdrawn_for(model, origin, withdrawn)
        is_in_doubt = prediction.precedes_erasure or column in prediction.altered or lacks_positions
        allowed = {True} if needed & certain else {True, False} if origin.possible & possible else {False}
        # With many withdrawals behind a computed load, the server does not follow all of them.
        allowed |= {None} if is_in_doubt or len(allowed) > 1 else set()
        if prediction.precedes_erasure and feature.unknown:
            # It has used the rows that are left, which can be others.
            if needed & certain and feature.withdrawn is False:
                raise Difference("withdrawn", where, False, "true or unknown")
            continue
        if feature.withdrawn not in allowed:
            raise Difference("withdrawn", where, feature.withdrawn, allowed)

        loads, named = _commits(session, feature.loads), _commits(session, feature.loads + feature.input_loads)
        named_files = {PurePath(path).name for path in feature.files}
        missing = _shown(writes, needed - pushed - named) + [files[one] for one in needed & files.keys()]
        missing += ["pushed rows"] * bool(needed & pushed and not feature.pushes)
        expect("explain", f"what is not named for {where}", [one for one in missing if one not in named_files], [])

        cleared = writes.keys() - origin.possible
        needless = _shown(writes, cleared & (named | _commits(session, feature.possible_loads)))
        needless += sorted(named_files & {files[commit] for commit in cleared & files.keys()})
        needless += feature.pushes * (not origin.possible & pushed)
        expect("explain naming too much", where, needless, [])
        if not origin.is_derived:
            expect(
                "explain",
                f"the loads with the rows of {where}",
                loads - (origin.elsewhere - origin.own),
                origin.own - pushed,
            )

        yield from ["named a load"] * bool((decisive & origin.own) - pushed)
        yield from ["named an input"] * bool(decisive - origin.own - pushed)
        yield from ["spared a load"] * bool(cleared - pushed)
        yield from ["withdrawn"] * bool(decisive & withdrawn)
        if decisive - origin.own:
            yield from (f"through a {writes[one].kind}" for one in origin.own if writes[one].kind in COMPUTED)
        if column.startswith(LISTED):
            yield from (f"listed rows of {writes[commit].view}" for commit in decisive)


def _withdrawn_for(model: Model, origin: origins.Origin, withdrawn: set[int]) -> tuple[set[int], set[int], bool]:
    """The writes that must count as withdrawn for a feature, and those that may. Rows of files that stayed do not.

    The third result says whether a load can lack held or erased rows, so that its files cannot be told apart.
    """
    certain, possible, lacks_positions = set(withdrawn), set(withdrawn), False
    for write in model.withdrawn:
        last = write.last_remainder()
        rows = {row for row in origin.used + origin.moved if row.commit == write.commit}
        if last.commit in withdrawn or not rows:
            continue
        gone = {row for row in rows if row.message[0] not in last.files.values()}
        if gone != rows and gone.isdisjoint(origin.used):
            certain.remove(write.commit)
        if not gone and write.commit not in origin.inputs:
            possible.remove(write.commit)
        has_held = any(row.commit == write.commit for history in write.histories for row in history.held)
        lacks_positions |= has_held or bool(model.erasures)
    return certain, possible, lacks_positions


def _check_models(model: Model, write: Write, found: lineate.RecalledPredictions):
    """A recall names the models that would have learned something else, and counts their predictions."""
    counts = {match[1]: int(match[2]) for match in map(LEARNED.fullmatch, found.incomplete) if match}
    logged = [f"model:{one.model}" for one in model.predictions if not one.is_erased]
    expect("recalled models", "their predictions", counts, {title: logged.count(title) for title in counts})
    expect("recalled models", "whether one without inputs is named", f"model:{SCORER}" in counts, False)
    changed = experiments.changed_without(model, write.rows(), [one for one in model.training_sets if one.models])
    learned = {title for stored in changed for title in stored.models}
    expect("recalled models", "those that are not named", learned - counts.keys(), set())


def _check_recall(model: Model, commits: set[int], found: lineate.RecalledPredictions):
    listed, undecided = _features(found.predictions), _features(found.undecided)
    kept = [one.id for one in model.predictions if not one.is_erased]
    ids = found.predictions["prediction_id"].to_pylist() + found.undecided["prediction_id"].to_pylist()
    expect("recalled predictions", "unknown or repeated ids", sorted(ids), sorted(set(ids) & set(kept)))
    if ids:
        expect("recalled predictions", "how many were searched", found.searched, len(kept))
    doubts = [why for why in found.incomplete if not LEARNED.fullmatch(why)]
    if not model.erasures:
        expect("recalled predictions", "why they are incomplete", doubts, [])

    for prediction in model.predictions:
        # No write can change a prediction from before it.
        is_later = min(commits) <= prediction.as_of
        rule = origins.by_rule(model, prediction) if is_later else {}
        changed = origins.changed_without(model, prediction, commits) if is_later else set()
        own = {column for column, origin in rule.items() if origin.own & commits}
        features = listed.get(prediction.id, set())
        if prediction.precedes_erasure:
            is_told = doubts if prediction.is_erased else features or prediction.id in undecided
            if changed and not is_told:
                raise Difference("recalled predictions", prediction.id, "cleared", f"changed in {sorted(changed)}")
            yield from ["erased" if prediction.is_erased else "after an erasure"] * bool(changed)
            continue
        possible = {column for column, origin in rule.items() if origin.possible & commits}
        expect("recalled predictions", f"what is not named for {prediction.id}", (changed | own) - features, set())
        expect("recalled predictions naming too much", prediction.id, features - possible, set())
        doubted = undecided.get(prediction.id)
        if doubted is not None and not (doubted and doubted <= prediction.altered.keys()):
            raise Difference("recalled predictions", prediction.id, f"undecided in {sorted(doubted)}", "decided")
        yield from ["listed"] * bool(changed)
        yield from ["through a computed load"] * bool(changed - own)
        yield from ["spared others"] * (is_later and not possible)


def _check_agreement(session: Session, write: Write, found: lineate.RecalledPredictions):
    """`explain` names a load for just the features that its recall has. This asks a listed and another one."""
    listed = _features(found.predictions)
    later = [one for one in session.model.predictions if write.commit <= one.as_of and not one.is_erased]
    for prediction in {one.id in listed: one for one in later}.values():
        features = session.store.explain(prediction.id).features.items()
        named = {column for column, one in features if write.commit in _commits(session, one.loads + one.input_loads)}
        expect("explain and recall", prediction.id, listed.get(prediction.id, set()), named)
        yield from ["agreed"] * bool(named)


def _writes(model: Model) -> list[Write]:
    return model.writes + model.withdrawn


def _logged_by(model: Model, number: int) -> list[Prediction]:
    return [one for one in model.predictions if one.operation == number]


def _scored(model: Model) -> list[Prediction]:
    """Those of `Predict`. Comparisons log others."""
    return [one for one in model.predictions if one.model == SCORER]


def _changing(model: Model, prediction: Prediction, writes: list[Write]) -> set[str]:
    return origins.changed_without(model, prediction, {write.commit for write in writes})


def _features(predictions: pa.Table) -> dict[str, set[str]]:
    return {row["prediction_id"]: set(row["features"]) for row in predictions.to_pylist()}


def _shown(writes: dict[int, Write], commits: set[int]) -> list[str]:
    return [f"the {writes[one].kind} of operation {writes[one].operation} to {writes[one].view}" for one in commits]


def _commits(session: Session, titles: list[str]) -> set[int]:
    """The commit times of loads. One write has several if it holds rows, or feeds earlier versions."""
    known = session.model.load_commits
    for title in set(titles) - known.keys():
        known[title] = to_us(session.store.trace(title, depth=0).nodes[0].time)
    return {known[title] for title in titles}
