"""`accounts`, a mirrored folder with `max_drift` and enough keys for it (`docs/mirrors.md#stop-a-broken-table`).

The model computes each statistic from all values. Only its own service and model read the view. Restarts and restores
reach it like the other views.
"""

import json
from bisect import bisect_right
from collections.abc import Iterator
from random import Random

import lineate
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from .comparisons import expect
from .model import Accounts
from .operations import operation
from .session import Session
from .watched_files import WAIT_S

LIMIT, ACCEPTED_MARGIN, LEAST_KEYS = 0.3, 0.05, 100
FEATURES = ("spend", "visits")
"""The model reads only the first one."""
ALL_KEYS = range(200)
DEFINITIONS = {
    "project": "bank",
    "entities": [{"name": "account", "keys": [{"name": "account", "type": "int64"}]}],
    "views": [
        {
            "name": "accounts",
            "entity": "account",
            "event_time": "seen_at",
            "from": {"seen_at": "__timestamp"},
            "features": [{"name": name, "type": "int64"} for name in FEATURES],
            "source": {"connection": "exports", "files": "*.parquet", "changes": "mirror", "max_drift": LIMIT},
        }
    ],
    "services": [{"name": "spending", "features": ["accounts.spend"]}, {"name": "whole", "features": ["accounts.*"]}],
}
WORDS = {"deleted": "it would delete", "distance": "`spend` would move", "missing": "missing values in `spend`"}
"""How a stop names each statistic."""


@operation(0, "written", "stopped", "waited")
class ExportAccounts:
    """Writes the keys below a number. Their amounts are multiplied by a factor, and a share of them is null."""

    keys: int
    factors: tuple[int, int] = (1, 1)
    null_share: float = 0.0

    @classmethod
    def draw(cls, random: Random) -> "ExportAccounts":
        """No statistic between two of these exports is near the limit."""
        factors = random.choice([1, 1, 1000]), random.choice([1, 1000])
        return cls(random.choice([200, 200, 190, 120, 60]), factors, random.choice([0, 0, 0, 0.6]))

    def run(self, session: Session) -> Iterator[str]:
        random = Random(session.operation)
        rows = {}
        for key in range(self.keys):
            # Each stretch of twenty keys has nearly the same amounts, so leaving out some keys moves no feature.
            spend, visits = ((1 + key % 20 * 10 + random.randrange(3)) * factor for factor in self.factors)
            rows[key] = {"spend": None if key * 7 % 200 < self.null_share * 200 else spend, "visits": visits}
        schema = pa.schema({name: pa.int64() for name in ("account", *FEATURES)})
        table = pa.Table.from_pylist([{"account": key, **row} for key, row in rows.items()], schema)
        pq.write_table(table, session.exports / "part")
        (session.exports / "part").replace(session.exports / "all.parquet")
        session.exported_accounts = rows
        if not session.model.accounts:
            session.store.apply(json.dumps(DEFINITIONS), yes=True, quiet=True)
            session.model.accounts = Accounts()
        yield from _follow(session)


@operation(0, "promoted")
class PromoteSpending:
    def run(self, session: Session) -> Iterator[str]:
        spine = pa.table({"account": [0], "event_timestamp": pa.array([session.now()], pa.timestamp("us", "UTC"))})
        session.store.training_set(spine, "spending", name="spent")
        session.server.client.json("model", "register", "churn", "--dataset", "spent")
        session.server.client.json("model", "promote", "churn@v1", "production")
        session.model.accounts.has_live_model = True
        yield "promoted"


@operation(0, "accepted", "accepted too little", "went on after a repair", "stopped again")
class ResumeAccounts:
    """Resumes the source if it is stopped or paused."""

    accepts: bool

    def run(self, session: Session) -> Iterator[str]:
        accounts = session.model.accounts
        if not accounts.shown and not accounts.is_paused:
            return
        was_stopped = bool(accounts.shown)
        if was_stopped:
            accounts.accepted = accounts.shown if self.accepts else {}
        accounts.shown, accounts.is_paused = {}, False
        try:
            gap = session.store.resume_source("accounts", accept_gap=self.accepts)
            expect("drift", "whether something was accepted", bool(gap), was_stopped and self.accepts)
        except lineate.ConflictError as error:
            expect("drift", "the refusal of a resumption", "stays stopped" in str(error), not self.accepts)
        is_written = "written" in list(_follow(session))
        if was_stopped:
            of_repair = ("stopped again", "went on after a repair")
            effects = ("accepted too little", "accepted") if self.accepts else of_repair
            yield effects[is_written]


@operation(0, "compared")
class CompareAccounts:
    def run(self, session: Session) -> Iterator[str]:
        accounts = session.model.accounts
        found = session.store.get("whole", {"account": list(ALL_KEYS)}).to_dict()
        for name in FEATURES:
            wanted = [accounts.served.get(key, {}).get(name) for key in ALL_KEYS]
            expect("drift", f"the served values of {name}", found[f"accounts__{name}"], wanted)
        (status,) = (status for status in session.store.sources() if status.view == "accounts")
        named = {statistic for statistic, words in WORDS.items() if words in (status.error or "")}
        expect("drift", "the statistics that the status shows", named, set(accounts.shown))
        expect("drift", "whether the source is stopped", status.state == "stopped", bool(accounts.shown))
        is_named = "churn@production" in (status.error or "")
        expect("drift", "whether the live model is named", is_named, bool(accounts.shown) and accounts.has_live_model)
        yield "compared"


OF_DRIFT = (ExportAccounts, PromoteSpending, ResumeAccounts, CompareAccounts)


def _follow(session: Session) -> Iterator[str]:
    """Lets the source and the model read the export, unless they are stopped or paused."""
    accounts, exported = session.model.accounts, session.exported_accounts
    if accounts.shown or accounts.is_paused:
        yield "waited"
        return
    excesses = _excesses(accounts, exported)
    if any(value > accounts.accepted.get(name, -1) + ACCEPTED_MARGIN for name, value in excesses.items()):
        with pytest.raises(lineate.ConflictError, match="max_drift"):
            session.store.wait_for_source("accounts", timeout=WAIT_S)
        accounts.shown, accounts.accepted = excesses, {}
        yield "stopped"
    else:
        session.store.wait_for_source("accounts", timeout=WAIT_S)
        accounts.served, accounts.accepted = exported, {}
        yield "written"


def _excesses(accounts: Accounts, exported: dict[int, dict]) -> dict[str, float]:
    if len(accounts.served) < LEAST_KEYS:
        return {}
    statistics = {"deleted": len(accounts.served.keys() - exported.keys()) / len(accounts.served)}
    if accounts.has_live_model:
        sides = [[row["spend"] for row in rows.values()] for rows in (accounts.served, exported)]
        old, new = (sorted(value for value in side if value is not None) for side in sides)
        statistics["missing"] = abs(len(old) / len(sides[0]) - len(new) / len(sides[1]))
        statistics["distance"] = max(
            abs(bisect_right(old, value) / len(old) - bisect_right(new, value) / len(new)) for value in old + new
        )
    return {name: value for name, value in statistics.items() if value > LIMIT}
