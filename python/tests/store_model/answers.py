"""What reads return, by brute force over the rows of the model. Times are microseconds."""

from dataclasses import dataclass, replace
from math import inf

from .definitions import CARDS, DAY_US, GRADE_TTL_DAYS, INPUTS, SERVICES, WINDOW_DAYS

ABSENT, EXPIRED = "absent", "expired"
NEWEST = 2**63
"""A snapshot that sees every commit."""
DERIVED_FEATURE = {"profile": "total", "grade": "excess"}


@dataclass(frozen=True)
class Point:
    """The time of a label or a lookup, its mode, and the commit time up to which it sees changes."""

    time: int
    mode: str = "default"
    snapshot: int = NEWEST

    def sees(self, row) -> bool:
        """Whether a row or a refresh is visible."""
        horizon = min(self.snapshot, self.time) if self.mode == "served" else self.snapshot
        # Without a column of created times, only the explicit mode `known` waits for the commit.
        known = row.commit if self.mode == "known" and row.known == -inf else row.known
        is_known = self.mode == "event" or known <= self.time
        return row.commit <= horizon < row.withdrawn and row.time <= self.time and is_known

    def result(self, view, refresh) -> dict:
        """What a refresh has stored. An experiment computes it again."""
        return refresh.result


def rank(shape, row) -> tuple:
    """The order of the rows of a key. A missing created time is the commit time in events, and else the lowest."""
    created = row.known if shape.identity or row.created is not None else -inf
    return row.time, created, row.commit, row.ordinal


def event_of(shape, row) -> tuple:
    """What the versions of one event have in common."""
    if shape.identity == "row" or (shape.identity == "id" and row.values["pid"] is None):
        return row.place
    return row.card, row.time, row.values["pid"] if shape.identity == "id" else None


def history(view, snapshot: int = NEWEST) -> list:
    """All versions of all rows."""
    return [row for row in view.history.rows if row.commit <= snapshot < row.withdrawn]


def latest(view, card: int | None, point: Point):
    """The row of a key, `ABSENT` or `EXPIRED`."""
    rows = [row for row in view.history.rows if row.card == card and point.sees(row)]
    row = max(rows, key=lambda row: rank(view.shape, row), default=None)
    if row is None or row.deleted:
        return ABSENT
    return EXPIRED if view.shape.ttl_days and row.time < point.time - view.shape.ttl_days * DAY_US else row


def current(view, point: Point) -> list:
    """The row of each key that has one."""
    return [row for card in CARDS if (row := latest(view, card, point)) not in (ABSENT, EXPIRED)]


def events(view, point: Point, key: str | None = None, value: int | None = None) -> list:
    """The version of each event that counts. With a key, only rows with this value of it take part."""
    rows = [row for row in view.history.rows if (not key or row.key(key) == value) and point.sees(row)]
    last = {event_of(view.shape, row): row for row in sorted(rows, key=lambda row: rank(view.shape, row))}
    return [row for row in last.values() if not row.deleted]


def windows(view, key: str, value: int | None, point: Point) -> dict:
    """The aggregates of a key."""

    def recency(row) -> tuple:
        pid = row.values["pid"] if view.shape.identity == "id" else None
        return row.time, pid or "", row.values["amount"] or 0

    counted = sorted(events(view, point, key, value), key=recency, reverse=True)
    found = {}
    for days in WINDOW_DAYS:
        rows = [row.values for row in counted if point.time - days * DAY_US <= row.time < point.time]
        amounts = [row["amount"] for row in rows if row["amount"] is not None]
        found[f"count_{days}d"] = len(rows)
        found[f"sum_{days}d"] = sum(amount for amount in amounts if amount > 0)
        found[f"max_{days}d"] = max(amounts, default=None)
        found[f"ids_{days}d"] = len({row["pid"] for row in rows} - {None})
        found[f"last_{days}d"] = amounts[:3] or None
    return dict.fromkeys(found, ABSENT) if value is None else found


def derived(view, point: Point) -> dict:
    """The value, or `EXPIRED`, of each key in the refresh that counts."""
    visible = filter(point.sees, view.history.rows)
    refresh = max(visible, key=lambda one: (one.time, one.known, one.commit), default=None)
    if refresh is None:
        return {}
    is_expired = view.name == "grade" and refresh.time < point.time - GRADE_TTL_DAYS * DAY_US
    result = point.result(view, refresh)
    return dict.fromkeys(result, EXPIRED) if is_expired else result


def query(view, point: Point, profile_table: str) -> dict:
    """What the SQL of a derived view returns."""
    if view.name == "grade":
        profile, limits = view.inputs
        limit = {row.card: row.values["amount"] for row in current(limits, point)}
        totals = derived(profile, replace(point, mode="event"))
        return {card: None if limit.get(card) is None else total - limit[card] for card, total in totals.items()}
    (pay,) = view.inputs
    rows = {
        "pay": current(pay, point),
        "pay__events": events(pay, point),
        "pay__history": [row for row in pay.history.rows if point.sees(row) and not row.deleted],
    }[profile_table]
    totals = {card: sum(row.values["amount"] or 0 for row in rows if row.card == card) for card in CARDS}
    return {card: total for card, total in totals.items() if total % 3}


def features(service, entity: dict, point: Point) -> dict:
    """The answer of a service, with `ABSENT` and `EXPIRED` in the place of values."""
    answer = {}
    for name in SERVICES[service.name]:
        if name in INPUTS:
            found = {DERIVED_FEATURE[name]: derived(service.views[name], point).get(entity["card"], ABSENT)}
        elif name.startswith("by_"):
            key = name.removeprefix("by_")
            found = windows(service.views["pay"], key, entity[key], point)
        else:
            view = service.views[name]
            row = latest(view, entity["card"], point)
            found = {
                column: row if row in (ABSENT, EXPIRED) else row.values.get(feature)
                for feature, (column, _) in view.shape.features().items()
            }
        answer |= {f"{name}__{column}": value for column, value in found.items()}
    if "paid" in entity:
        limit = answer[f"limits__{service.views['limits'].shape.amount_name}"]
        risk = entity["paid"] * limit + answer["by_card__sum_30d"] if isinstance(limit, int) else None
        answer["risk"] = risk if risk is not None and -(2**63) <= risk < 2**63 else None
    return answer


def joined(service, labels: list[dict], mode: str, snapshot: int) -> list[dict]:
    """The rows of a training set."""
    return [label | nulled(features(service, label, Point(label["time"], mode, snapshot))) for label in labels]


def nulled(answer: dict) -> dict:
    """An answer without its statuses."""
    return {column: None if value in (ABSENT, EXPIRED) else value for column, value in answer.items()}
