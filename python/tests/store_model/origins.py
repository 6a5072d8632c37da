"""Which writes a prediction depends on, by experiment and by the rule of `docs/audit/predictions.md`.

A write is given by its commit time.
"""

from dataclasses import dataclass, field

from . import answers
from .answers import Point
from .definitions import DAY_US, INPUTS, OF_LIST, OF_MAP
from .experiments import Experiment
from .model import Model, Prediction, Row


@dataclass(frozen=True)
class Origin:
    """What the rule says about a feature."""

    own: set[int]
    """The writes of the rows that it has used, or its refresh."""
    inputs: set[int]
    """The writes that a refresh, fill or release among these can have read."""
    is_derived: bool = False
    """If so, the server can also name loads of its own, which have only deletions."""
    elsewhere: set[int] = field(default_factory=set)
    """The writes by which events that name its shop in some version count for another one, or for none."""
    used: tuple[Row, ...] = ()
    """The rows behind `own`."""
    moved: tuple[Row, ...] = ()
    """The rows behind `elsewhere`."""

    @property
    def possible(self) -> set[int]:
        return self.own | self.inputs | self.elsewhere


def served(prediction: Prediction) -> dict:
    """The values of its lookup."""
    return answers.nulled(answers.features(prediction.service, prediction.entity, _point(prediction)))


def changed_without(model: Model, prediction: Prediction, commits: set[int]) -> set[str]:
    """The features that would have had other values without some writes, and without the copies of their rows."""

    def is_gone(row) -> bool:
        return row.commit in commits or (isinstance(row, Row) and row.original is not None and is_gone(row.original))

    rows = [row for view in set(prediction.service.sources()) for row in view.history.rows]
    if not (gone := frozenset(row for row in rows if row.commit <= prediction.as_of and is_gone(row))):
        return set()
    point = Experiment(model, without=gone).seen_from(_point(prediction))
    values = answers.nulled(answers.features(prediction.service, prediction.entity, point))
    return {column for column, value in served(prediction).items() if values[column] != value}


def by_rule(model: Model, prediction: Prediction) -> dict[str, Origin]:
    """The origin of each feature."""
    views, point = prediction.service.views, _point(prediction)

    def earlier(names: set[str], commit: int) -> set[int]:
        writes = model.writes + model.withdrawn
        return {write.commit for write in writes if write.view in names and write.commit <= commit}

    def origin(column: str) -> Origin:
        if (prefix := column.partition("__")[0]) in INPUTS:
            view = views[prefix]
            refresh = answers.last_refresh(view, point)
            own = {refresh.commit} if refresh and not answers.has_expired(view, refresh, point) else set()
            last = max((one.commit for one in view.history.rows if one.commit <= point.time), default=0)
            return Origin(own, earlier({source.name for source in view.sources()}, last), is_derived=True)
        used = _used_rows(prediction, column)
        moved = _rows_elsewhere(prediction) if prefix == "by_shop" else []
        copied = [earlier({name}, row.commit) for name, row in used + moved if row.original]
        return Origin(
            {row.commit for _, row in used},
            set().union(*copied),
            elsewhere={row.commit for _, row in moved},
            used=tuple(row for _, row in used),
            moved=tuple(row for _, row in moved),
        )

    return {column: origin(column) for column in served(prediction)}


def _used_rows(prediction: Prediction, column: str) -> list[tuple[str, Row]]:
    """Those behind a feature that is not of a derived view, each with the name of its view."""
    views, entity, point = prediction.service.views, prediction.entity, _point(prediction)

    def winner(name: str, card: int) -> list[tuple[str, Row]]:
        """A deletion, and the event that takes its place."""
        rows = dict.fromkeys(find(views[name], card, point) for find in (answers.winner, answers.remaining))
        return [(name, row) for row in rows if row and not answers.has_expired(views[name], row, point)]

    def events(key: str, covers) -> list[tuple[str, Row]]:
        return [("pay", row) for row in answers.versions(views["pay"], point, key, entity[key]) if covers(row.time)]

    def window(key: str, days: int) -> list[tuple[str, Row]]:
        return events(key, lambda time: point.time - days * DAY_US <= time < point.time)

    def habit(name: str) -> list[tuple[str, Row]]:
        aggregate = next(one for one in answers.habits_of(views["pay"].shape) + answers.GROUPS if one.name == name)
        return events("card", lambda time: aggregate.covers(time, point.time))

    view, _, feature = column.partition("__")
    if column == "risk":
        return winner("limits", entity["card"]) + window("card", 30)
    if column == "stamp":
        return habit("spent_all")
    if column.startswith(OF_MAP):
        cards = answers.visited(answers.counted(views["pay"], "card", entity["card"], point), point.time)
        return habit("visits_3d") + [used for card in cards for used in winner("limits", card)]
    if column.startswith(OF_LIST):
        peers = answers.habits(answers.counted(views["pay"], "card", entity["card"], point), point.time)["peers_all"]
        return habit("peers_all") + [used for peer in peers or [] for used in winner("limits", peer)]
    if view in ("habits", "groups"):
        return habit(feature)
    if view.startswith("by_"):
        return window(view.removeprefix("by_"), int(feature.rpartition("_")[2].removesuffix("d")))
    return winner(view, entity["card"])


def _rows_elsewhere(prediction: Prediction) -> list[tuple[str, Row]]:
    pay = prediction.service.views["pay"]
    shop = prediction.entity["shop"]
    of_shop = {answers.event_of(pay.shape, row) for row in pay.history.rows if row.key("shop") == shop}
    rows = answers.versions(pay, _point(prediction)) if pay.shape.revision >= 6 else []
    return [("pay", row) for row in rows if row.key("shop") != shop and answers.event_of(pay.shape, row) in of_shop]


def _point(prediction: Prediction) -> Point:
    return Point(prediction.as_of, "served")
