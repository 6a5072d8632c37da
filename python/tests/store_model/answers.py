"""What reads return, by brute force over the rows of the model. Times are microseconds."""

from dataclasses import dataclass, replace
from decimal import Decimal
from functools import lru_cache
from hashlib import md5
from math import fmod, inf

import pyarrow as pa
from lineate._times import from_us
from oracle.aggregates import value_at
from oracle.definitions import _expanded
from oracle.lists import POOLS, pool_of, pooled

from . import definitions
from .definitions import CARDS, DAY_US, GRADE_TTL_DAYS, INPUTS, PEER_MODULUS, SERVICES, TARGET_DAYS, WINDOW_DAYS

ABSENT, EXPIRED = "absent", "expired"
NEWEST = 2**63
"""A snapshot that sees every commit."""
DERIVED_FEATURE = {"profile": "total", "grade": "excess"}
PLAIN_PAY = definitions.Shape(has_created=False, has_extra=False)


@lru_cache
def habits_of(pay: definitions.Shape) -> list:
    zone = definitions.LOCAL_ZONE if pay.has_local_days else "UTC"
    aggregates = definitions.habits(replace(pay, amount_name="amount"))
    return [feature for aggregate in aggregates for feature in _expanded(aggregate, zone)]


HABITS = habits_of(PLAIN_PAY)
GROUPS = [
    feature
    for aggregate in definitions.groups(definitions.Shape(has_created=False, has_extra=False))
    for feature in _expanded(aggregate)
]
SCORES = {
    pid: weight + int.from_bytes(md5(pid.encode()).digest()[8:], "little") % 100
    for pid, weight in definitions.WEIGHTS.items()
}
RATED_WELL = {pid for pid, rating in definitions.RATINGS.items() if rating > definitions.GOOD_RATING}
Events = tuple[tuple[int, str, str | None, int | None], ...]
"""The time, the id that orders ties, the `pid` and the amount of each event."""
_remembered = lru_cache(maxsize=2**15)
"""Experiments ask for the same events and times again and again."""


@dataclass(frozen=True)
class Point:
    """The time of a label or a lookup, its mode, and the commit time up to which it sees changes."""

    time: int
    mode: str = "default"
    snapshot: int = NEWEST

    def sees(self, row) -> bool:
        """Whether a refresh or a row is visible."""
        horizon = min(self.snapshot, self.time) if self.mode == "served" else self.snapshot
        # Without a column of created times, only the explicit mode `known` waits for the commit.
        known = row.commit if self.mode == "known" and row.known == -inf else row.known
        is_known = self.mode == "event" or known <= self.time
        return row.commit <= horizon < row.withdrawn and row.time <= self.time and is_known

    def result(self, view, refresh) -> dict:
        """What a refresh has stored. An experiment computes it again."""
        return refresh.result


@dataclass(frozen=True)
class Target:
    """The label `later`: the sum of a key in the window that begins at the label's time."""

    pay: object
    key: str
    complete_until: int | None = None

    def value(self, label: dict, point: Point) -> int | str | None:
        later = replace(point, time=point.time + TARGET_DAYS * DAY_US, mode="event")
        if later.time > (self.complete_until or point.snapshot):
            return None
        return windows(counted(self.pay, self.key, label[self.key], later), later.time)[f"sum_{TARGET_DAYS}d"]


@dataclass(frozen=True)
class TimeSplit:
    """The times at which two parts of a training set begin. The labels of the days before each are in no part."""

    validation: int
    test: int
    gap_days: int

    def text(self) -> str:
        gap = f",gap={self.gap_days}d" if self.gap_days else ""
        return f"time:{from_us(self.validation).isoformat()},{from_us(self.test).isoformat()}{gap}"

    def part_of(self, time: int) -> str:
        if any(start - self.gap_days * DAY_US <= time < start for start in (self.validation, self.test)):
            return "gap"
        return "train" if time < self.validation else "validation" if time < self.test else "test"


def rank(shape, row) -> tuple:
    """The order of the rows of a key."""
    created = row.known if shape.ranks_undated_by_commit or row.created is not None else -inf
    return row.time, created, row.commit, row.ordinal


def event_of(shape, row) -> tuple:
    """What the versions of one event have in common."""
    if shape.identity == "row" or (shape.identity == "id" and row.values["pid"] is None):
        return row.place
    return row.card, row.time, row.values["pid"] if shape.identity == "id" else None


def overwrites(shape, later, row) -> bool:
    """Whether a row follows another one in their write, and has the same event and created time."""
    is_same_version = (event_of(shape, later), later.created) == (event_of(shape, row), row.created)
    return is_same_version and later.ordinal > row.ordinal


def history(view, snapshot: int = NEWEST) -> list:
    """All versions of all rows."""
    return [row for row in view.history.rows if row.commit <= snapshot < row.withdrawn]


def visible(view, point: Point, rows: list) -> list:
    """Those of some rows of a view that a point sees, the greatest last."""
    return sorted(filter(point.sees, rows), key=lambda row: rank(view.shape, row))


def winner(view, card: int | None, point: Point):
    """The greatest row of a key, if it has any. It can be a deletion, or have expired."""
    rows = visible(view, point, [row for row in view.history.rows if row.card == card])
    return rows[-1] if rows else None


def remaining(view, card: int | None, point: Point):
    """The winner. If that deletes an event, the latest event that is not deleted takes its place."""
    row = winner(view, card, point)
    if row and row.deleted and view.shape.revision >= 8 and view.shape.identity in ("id", "time"):
        return max(events(view, point, "card", card), key=lambda one: rank(view.shape, one), default=row)
    return row


def ttl_us(view) -> float:
    days = view.shape.ttl_days if view.shape else GRADE_TTL_DAYS if view.name == "grade" else None
    return days * DAY_US if days else inf


def has_expired(view, row, point: Point) -> bool:
    """Whether a row or a refresh is older than the TTL of its view."""
    return row.time < point.time - ttl_us(view)


def latest(view, card: int | None, point: Point):
    """The row of a key, `ABSENT` or `EXPIRED`."""
    row = remaining(view, card, point)
    if row is None or row.deleted:
        return ABSENT
    return EXPIRED if has_expired(view, row, point) else row


def current(view, point: Point) -> list:
    """The row of each key that has one."""
    return [row for card in CARDS if (row := latest(view, card, point)) not in (ABSENT, EXPIRED)]


def versions(view, point: Point, key: str | None = None, value: int | None = None) -> list:
    """The version of each event that counts. With a key, those of them that name this value of it."""
    rows = view.history.rows
    # No event changes its card. Up to revision 5, each shop has its own latest version of an event, too.
    if key == "card" or (key and view.shape.revision < 6):
        rows = [row for row in rows if row.key(key) == value]
    last = {event_of(view.shape, row): row for row in visible(view, point, rows)}
    return [row for row in last.values() if not key or row.key(key) == value]


def events(view, point: Point, key: str | None = None, value: int | None = None) -> list:
    """Those of these versions that are no deletions."""
    return [row for row in versions(view, point, key, value) if not row.deleted]


def counted(view, key: str, value: int | None, point: Point) -> Events | None:
    """The events of a key, or `None` for a null key."""
    if value is None:
        return None
    has_id = view.shape.identity == "id"
    found = ((row.time, row.values["pid"], row.values["amount"]) for row in events(view, point, key, value))
    return tuple((time, (has_id and pid) or "", pid, amount) for time, pid, amount in found)


@_remembered
def windows(of_key: Events | None, time: int) -> dict:
    """The aggregates of `by_card` or `by_shop`."""
    if of_key is None:
        return dict.fromkeys(windows((), time), ABSENT)
    newest_first = sorted(of_key, key=lambda event: (*event[:2], event[3] or 0), reverse=True)
    found = {}
    for days in WINDOW_DAYS:
        rows = [(pid, amount) for at, _, pid, amount in newest_first if time - days * DAY_US <= at < time]
        amounts = [amount for _, amount in rows if amount is not None]
        found[f"count_{days}d"] = len(rows)
        found[f"sum_{days}d"] = sum(amount for amount in amounts if amount > 0)
        found[f"max_{days}d"] = max(amounts, default=None)
        found[f"ids_{days}d"] = len({pid for pid, _ in rows} - {None})
        found[f"last_{days}d"] = amounts[:3] or None
    return found


@_remembered
def habits(of_key: Events | None, time: int, pay: definitions.Shape = PLAIN_PAY, only: tuple[str, ...] = ()) -> dict:
    """The aggregates of `habits`, or `only` some. Just those of peers depend on the order of events."""
    aggregates = habits_of(pay)
    if of_key is None:
        return dict.fromkeys((aggregate.name for aggregate in aggregates), ABSENT)
    paid = [(at, tie, amount) for at, tie, _, amount in of_key if amount is not None]
    peers = [(at, tie, -inf if amount is None else int(fmod(amount, PEER_MODULUS))) for at, tie, _, amount in of_key]
    with_nulls = [(at, None if peer == -inf else peer) for at, _, peer in sorted(peers, reverse=True)]
    of_peers = [(at, peer) for at, peer in with_nulls if peer is not None]
    columns = {
        "amount": [(at, amount) for at, _, amount in paid],
        "pid": [(at, pid) for at, _, pid, _ in of_key if pid is not None],
        definitions.HOURS: [(at, at // (DAY_US // 24)) for at, *_ in of_key],
        definitions.SCORE: [(at, SCORES[pid]) for at, _, pid, _ in of_key if pid in SCORES],
    }

    def inputs(aggregate) -> list[tuple]:
        if aggregate.where:
            return [(at, amount) for at, _, pid, amount in of_key if amount is not None and pid in RATED_WELL]
        return with_nulls if aggregate.keeps_nulls else columns.get(aggregate.value, of_peers)

    wanted = [one for one in aggregates if not only or one.name in only]
    return {one.name: value_at(one, inputs(one), time, pa.int64()) for one in wanted}


@_remembered
def groups(of_key: Events | None, time: int) -> dict:
    """The aggregates of `groups`."""
    if of_key is None:
        return dict.fromkeys((aggregate.name for aggregate in GROUPS), ABSENT)
    by_pid = [(at, (pid, amount)) for at, _, pid, amount in of_key]
    by_peer = [(at, (int(fmod(amount, PEER_MODULUS)), 1)) for at, _, _, amount in of_key if amount is not None]
    prices = [(at, _price(amount)) for at, _, _, amount in of_key if amount is not None]

    def value(aggregate):
        if not aggregate.by:
            return value_at(aggregate, prices, time, pa.decimal128(38, definitions.PRICE_SCALE))
        return value_at(aggregate, by_pid if aggregate.by == "pid" else by_peer, time, pa.int64())

    return {one.name: value(one) for one in GROUPS}


def _price(amount: int) -> Decimal:
    """The remainder has the sign of the amount, as in SQL."""
    return Decimal(amount) % definitions.PRICE_MODULUS


def visited(of_key: Events | None, time: int) -> list[int]:
    """The list of cards that the map `visits` stands for."""
    counts = groups(of_key or (), time)["visits_3d"] or []
    return [int(card) for card, times in counts for _ in range(times)]


def pools(limits, of_key: Events | None, point: Point) -> dict:
    """Each pool of the amounts of the cards in the list `peers`, and of those in the map `visits`."""
    peers, found = habits(of_key or (), point.time, only=("peers_all",))["peers_all"], {}
    for kind, cards in ("list", peers or []), ("map", visited(of_key, point.time)):
        rows = [latest(limits, card, point) for card in cards]
        amounts = [row.values["amount"] for row in rows if row not in (ABSENT, EXPIRED)]
        for pool in POOLS:
            found[f"{kind}_{pool}__{limits.shape.amount_name}"] = (
                pool_of(pool, amounts, pa.int64()) if cards else ABSENT
            )
    return found


def lists(limits, cards: list[int] | str | None, point: Point) -> dict:
    """The amounts and embeddings of a list of cards, and their averages."""
    columns = [prefix + name for name in (limits.shape.amount_name, "emb") for prefix in ("peers__", "pooled__")]
    if cards in (None, ABSENT):
        return dict.fromkeys(columns, ABSENT)
    rows = [latest(limits, card, point) for card in cards]
    found = [{} if row in (ABSENT, EXPIRED) else row.values for row in rows]
    amounts, vectors = ([values.get(feature) for values in found] for feature in ("amount", "emb"))
    (average,) = pooled([None if amount is None else [amount] for amount in amounts]) or [None]
    return dict(zip(columns, (amounts, average, vectors, pooled(vectors)), strict=True))


def last_refresh(view, point: Point):
    """The refresh that counts, if there is one."""
    visible = filter(point.sees, view.history.rows)
    return max(visible, key=lambda one: (one.time, one.known, one.commit), default=None)


def derived(view, point: Point) -> dict:
    """The value, or `EXPIRED`, of each key in the refresh that counts."""
    refresh = last_refresh(view, point)
    if refresh is None:
        return {}
    result = point.result(view, refresh)
    return dict.fromkeys(result, EXPIRED) if has_expired(view, refresh, point) else result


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
        "pay__history": [row for row in visible(pay, point, pay.history.rows) if not row.deleted],
    }[profile_table]
    if pay.shape.has_profile_window:
        oldest, youngest = (days * DAY_US for days in definitions.PROFILE_WINDOW_DAYS)
        rows = [row for row in rows if youngest <= point.time - row.time <= oldest]
    totals = {card: sum(row.values["amount"] or 0 for row in rows if row.card == card) for card in CARDS}
    return {card: total for card, total in totals.items() if total % 3}


def features(service, entity: dict, point: Point) -> dict:
    """The answer of a service, with `ABSENT` and `EXPIRED` in the place of values."""
    answer, of_keys = {}, {}
    for name in SERVICES[service.name]:
        if name in INPUTS:
            found = {DERIVED_FEATURE[name]: derived(service.views[name], point).get(entity["card"], ABSENT)}
        elif name.startswith("by_"):
            key = name.removeprefix("by_")
            of_keys[key] = counted(service.views["pay"], key, entity[key], point)
            found = windows(of_keys[key], point.time)
        else:
            view = service.views[name]
            row = latest(view, entity["card"], point)
            found = {
                column: row if row in (ABSENT, EXPIRED) else row.values.get(feature)
                for feature, (column, _) in view.shape.features().items()
            }
        if service.name == definitions.CONSUMING_SERVICE:
            shared = definitions.shared_features(service.views["limits"].shape)
            found = {column: found[column] for column in shared[name]}
        answer |= {f"{name}__{column}": value for column, value in found.items()}
    if "paid" in entity:
        limit = answer[f"limits__{service.views['limits'].shape.amount_name}"]
        risk = entity["paid"] * limit + answer["by_card__sum_30d"] if isinstance(limit, int) else None
        answer["risk"] = risk if risk is not None and -(2**63) <= risk < 2**63 else None
        only = ("spent_all", "peers_all") if service.name == "cards" else ()
        found = habits(of_keys["card"], point.time, service.views["pay"].shape, only)
        answer["stamp"] = None if entity["card"] is None else point.time + found["spent_all"] - entity["card"]
        if service.name == "cards":
            answer |= lists(service.views["limits"], found["peers_all"], point)
        else:
            answer |= {f"habits__{column}": value for column, value in found.items()}
        if service.views["pay"].shape.has_groups and service.name == "cards":
            answer |= pools(service.views["limits"], of_keys["card"], point)
        elif service.views["pay"].shape.has_groups:
            answer |= {f"groups__{column}": value for column, value in groups(of_keys["card"], point.time).items()}
    return answer


def added(service, label: dict, point: Point, target: Target | None) -> dict:
    """The columns that a training set adds to a label."""
    return nulled(features(service, label, point) | ({"later": target.value(label, point)} if target else {}))


def joined(service, labels: list[dict], mode: str, snapshot: int, target: Target | None = None) -> list[dict]:
    """The rows of a training set."""
    return [label | added(service, label, Point(label["time"], mode, snapshot), target) for label in labels]


def nulled(answer: dict) -> dict:
    """An answer without its statuses."""
    return {column: None if value in (ABSENT, EXPIRED) else value for column, value in answer.items()}
