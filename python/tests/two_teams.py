"""Two projects with an entity and a view of the same names. `crm` shares some of its features with `fraud`."""

import contextlib
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

import lineate
import pyarrow as pa
from program import Lineate

PRIVATE = "zqprivate"
"""Is in the name and in each value of what `crm` does not share."""

OWNER = f"""
project: crm
entities: [{{name: customer, keys: [{{name: id, type: int64}}]}}]
views:
  - name: profile
    entity: customer
    event_time: at
    features: [{{name: tenure, type: int64}}, {{name: {PRIVATE}_note, type: string}}]
  - name: calls
    entity: customer
    event_time: at
    identity: row
    features: [{{name: {PRIVATE}_topic, type: string}}]
  - name: contact
    entity: customer
    events: calls
    aggregates: [{{name: calls, count: "*", where: "{PRIVATE}_topic <> '{PRIVATE}'", over: [3650d]}}]
"""
CONSUMER = """
project: fraud
entities: [{name: customer, keys: [{name: id, type: int64}]}]
views: [{name: profile, entity: customer, event_time: at, features: [{name: tenure, type: int64}]}]
services:
  - {name: risk, features: [crm/profile.tenure, crm/contact.calls_3650d, {view: profile, as: own}]}
  - {name: borrowed, features: [crm/profile.tenure]}
"""
KEYS = [101, 102, 103]
LABELS = pa.table({"id": KEYS, "event_timestamp": [datetime(2024, 6, 1, tzinfo=UTC)] * 3, "bad": [0, 1, 0]})


@dataclass
class Teams:
    """An operator of the store, and one of each project. `store` and `token` are the consumer's."""

    admin: Lineate
    owner: Lineate
    consumer: Lineate
    store: lineate.Store
    token: str
    load: str

    def unshare(self) -> None:
        self.owner.json("access", "unshare", "crm/profile", "--with", "fraud")


def ingest(program: Lineate, view: str, columns: str, values: str, day: str = "2024-01-01") -> str:
    """Loads the same values for all keys, and returns the title of the load."""
    rows = f"id,at,{columns}\n" + "".join(f"{key},{day}T00:00:00Z,{values}\n" for key in KEYS)
    load = program.json("ingest", view, program.write("rows.csv", rows))
    return f"load:{view.split('/')[0]}/l{load['load_id']}"


@contextlib.contextmanager
def two_teams(directory: Path, address: str) -> Iterator[Teams]:
    """Each service of `fraud` has a training set and a live model of its name, and a prediction for each key."""

    def granted(by: Lineate, *words: str) -> Lineate:
        token = by.json("access", "grant", *words, "--role", "operate")["token"]
        return Lineate(directory, ("--addr", address, "--token", token))

    admin = granted(Lineate(directory, ("--addr", address)), "admin")
    owner, consumer = granted(admin, "owner", "--project", "crm"), granted(admin, "consumer", "--project", "fraud")
    admin.json("apply", admin.write("crm.yaml", OWNER))
    load = ingest(owner, "crm/profile", f"tenure,{PRIVATE}_note", f"7,{PRIVATE}")
    ingest(owner, "crm/calls", f"{PRIVATE}_topic", f"{PRIVATE}-debt")
    owner.json("access", "share", "crm/profile", "--with", "fraud", "--features", "tenure")
    owner.json("access", "share", "crm/contact", "--with", "fraud", "--features", "calls_3650d")
    consumer.json("apply", consumer.write("fraud.yaml", CONSUMER))
    admin.json("access", "govern", "crm", "--keep", "400d")
    ingest(consumer, "fraud/profile", "tenure", "1")
    token = consumer.target[-1]
    with lineate.connect(address, token=token, project="fraud") as store:
        for name in ("risk", "borrowed"):
            model = store.register_model(name, datasets=[store.training_set(LABELS, name, name=f"{name}_set")])
            store.promote(model, "production")
            log = store.log_predictions(model)
            log.add(store.get(name, {"id": KEYS}), [0.25, 0.5, 0.75], ids=[f"{name}{key}" for key in KEYS])
            log.close()
        yield Teams(admin, owner, consumer, store, token, load)
