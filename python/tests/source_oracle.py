"""Changes a table of another system at random, and checks after each step that a view equals a query of that system.

To test another system, implement `System`, and call `follow_random_changes`.
"""

import abc
import contextlib
import datetime as dt
import json
from collections.abc import Iterable
from pathlib import Path
from random import Random
from typing import Any, Literal

import lineate
import pyarrow as pa
from program import DEADLINE_S, serving

Row = dict[str, Any]
Shape = Literal["states", "events"]

# `event` identifies a row, and `id` is the key of its entity. In a table of states, they are equal.
SCHEMA = pa.schema({"event": pa.int64(), "id": pa.int64(), "at": pa.timestamp("us", "UTC"), "amount": pa.int64()})
KEYS = range(12)
CHANGES = ("insert", "update", "delete", "duplicate", "overwrite", "restore", "add_column")


class System(abc.ABC):
    """An empty table with the columns of `SCHEMA`. Rows are given with these; added columns are its own business."""

    connection: dict[str, Any]
    """Without `name` and `projects`."""
    source: dict[str, Any]
    """Without `connection`."""
    variables: dict[str, str] = {}
    """What the server needs in its environment."""
    has_primary_key = False
    """Then no row is appended twice."""
    created_time: str | None = "known_at"
    """That of the view. If the table has this column, updates leave it as it is."""

    @abc.abstractmethod
    def query(self) -> list[Row]:
        """All its rows, as its own reader returns them. Added columns are only checked if they are included."""

    @abc.abstractmethod
    def insert(self, rows: list[Row]) -> None:
        """Appends rows."""

    @abc.abstractmethod
    def update(self, row: Row) -> None:
        """Gives these values to all rows with this `event`."""

    @abc.abstractmethod
    def delete(self, event: int) -> None:
        """Deletes all rows with this `event`."""

    @abc.abstractmethod
    def overwrite(self, rows: list[Row]) -> None:
        """Replaces all rows."""

    @abc.abstractmethod
    def add_column(self, name: str) -> None:
        """Adds a column of integers."""

    def view_settings(self) -> dict[str, Any]:
        """What else a view needs to read it."""
        return {}

    def checkpoint(self) -> Any:
        """What `restore` needs to return to the present rows."""
        return self.query()

    def restore(self, checkpoint: Any) -> None:
        """Returns to earlier rows."""
        self.overwrite(checkpoint)


def follow_random_changes(
    system: System, shape: Shape, directory: Path, seed: int, steps: int, changes_per_step: int = 1
) -> None:
    """Every nine changes have each kind of change, a kill and an erasure. The store is made in `directory`."""
    random = Random(seed)
    table = RandomTable(system, shape, random)
    table.insert(6)
    with contextlib.closing(CheckedView(system, shape, directory)) as view:
        view.start()
        view.define()
        view.check(table)
        pending: list[str] = []
        for step in range(steps):
            for _ in range(changes_per_step):
                pending = pending or random.sample([*CHANGES, "kill", "erase"], len(CHANGES) + 2)
                action = pending.pop()
                print(f"seed {seed}, step {step}: {action}")
                if action == "kill":
                    table.change("overwrite")
                    view.kill_while_reading(random.uniform(0.001, 0.3))
                elif action == "add_column":
                    view.add_feature(table.add_column())
                elif action == "erase":
                    view.erase(table.choose_erased_key())
                else:
                    table.change(action)
            view.check(table)


class RandomTable:
    """Chooses the changes. The rows of an erased key stay in the table, but it gets no new ones."""

    def __init__(self, system: System, shape: Shape, random: Random) -> None:
        self.system = system
        self.shape = shape
        self.random = random
        self.erased: set[int] = set()
        self.checkpoints: list[Any] = []
        self.events_before_column: dict[str, set[int]] = {}
        self.last_number = 0
        self.start = dt.datetime.now(dt.UTC).replace(microsecond=0)

    def rows(self) -> list[Row]:
        """One for each identity."""
        by_event = {row["event"]: {name: row[name] for name in SCHEMA.names} for row in self.system.query()}
        return [by_event[event] for event in sorted(by_event)]

    def insert(self, count: int) -> None:
        if rows := self._new_rows(count):
            self.system.insert(rows)

    def change(self, kind: str) -> None:
        rows = self.rows()
        # A state that has left a table and enters it again is a person who has come back.
        may_repeat = [row for row in rows if self.shape == "events" or row["id"] not in self.erased]
        if may_repeat == rows:
            self.checkpoints.append(self.system.checkpoint())
        if kind == "update":
            self.system.update(self._changed(self.random.choice(rows)))
        elif kind == "delete" and len(rows) > 1:
            self.system.delete(self.random.choice(rows)["event"])
        elif kind == "duplicate" and may_repeat and not self.system.has_primary_key:
            self.system.insert(self.random.choices(may_repeat, k=2))
        elif kind == "overwrite":
            first, *others = self.random.sample(rows, max(1, len(rows) - 2))
            self.system.overwrite([self._changed(first), *others, *self._new_rows(2)])
        elif kind == "restore" and len(self.checkpoints) > 1:
            self.system.restore(self.random.choice(self.checkpoints[:-1]))
        else:
            self.insert(2)

    def add_column(self) -> str:
        """Adds a column and a row that has it, and returns its name."""
        name = f"added_{self._number()}"
        self.events_before_column[name] = {row["event"] for row in self.rows()}
        self.system.add_column(name)
        # Restoring an earlier table would drop the column.
        self.checkpoints.clear()
        self.change("insert")
        return name

    def choose_erased_key(self) -> int:
        """Half of the keys are never erased."""
        present = [row["id"] for row in self.rows() if row["id"] % 2]
        key = self.random.choice(present or [1])
        self.erased.add(key)
        if self.shape == "states":
            self.checkpoints.clear()
        return key

    def _number(self) -> int:
        self.last_number += 1
        return self.last_number

    def _values(self) -> Row:
        age = dt.timedelta(hours=self.random.randrange(48, 480))
        return {"at": self.start - age, "amount": self.random.randrange(1, 1_000_000)}

    def _new_rows(self, count: int) -> list[Row]:
        keys = [key for key in KEYS if key not in self.erased]
        if self.shape == "events":
            chosen = self.random.choices(keys[:5], k=count)
            return [{"event": self._number(), "id": key, **self._values()} for key in chosen]
        free = sorted(set(keys) - {row["id"] for row in self.rows()})
        return [{"event": key, "id": key, **self._values()} for key in self.random.sample(free, min(count, len(free)))]

    def _changed(self, row: Row) -> Row:
        """An event can also move to another time or key."""
        if self.shape == "states":
            return row | self._values()
        [other] = self._new_rows(1)
        column = self.random.choice(["amount", "amount", "at", "id"])
        return row | {column: other[column]}


class CheckedView:
    """A server with the view `followed`, and the values that it had after each step."""

    def __init__(self, system: System, shape: Shape, directory: Path) -> None:
        self.system = system
        self.shape = shape
        self.directory = directory
        self.features = ["followed.amount"] if shape == "states" else ["recent.total_30d", "recent.count_30d"]
        self.labels: dict[tuple[int, dt.datetime], tuple] = {}
        self.added_features: list[str] = []
        self.running = contextlib.ExitStack()

    def start(self) -> None:
        connection = {"name": "other", "projects": ["shop"], **self.system.connection}
        (self.directory / "server.yaml").write_text(json.dumps({"connections": [connection]}))
        variables = {"LINEATE_CONFIG": "server.yaml", **self.system.variables}
        self.server = self.running.enter_context(serving(self.directory, **variables))
        self.store = self.running.enter_context(lineate.connect(self.server.address))

    def close(self) -> None:
        self.running.close()

    def define(self) -> None:
        added = [{"name": name, "type": "int64"} for name in self.added_features]
        view = {
            "name": "followed",
            "entity": "thing",
            "created_time": self.system.created_time,
            "features": [{"name": "event", "type": "int64"}, {"name": "amount", "type": "int64"}, *added],
            "source": {"connection": "other", **self.system.source},
            **self.system.view_settings(),
        }
        if self.shape == "states":
            views = [view | {"event_time": "seen_at", "from": {"seen_at": "__timestamp"}}]
        else:
            total = {"name": "total", "sum": "amount", "over": ["30d"]}
            count = {"name": "count", "count": "*", "over": ["30d"]}
            windows = {"name": "recent", "entity": "thing", "events": "followed", "aggregates": [total, count]}
            views = [view | {"event_time": "at", "identity": ["event"]}, windows]
        document = {
            "project": "shop",
            "entities": [{"name": "thing", "keys": [{"name": "id", "type": "int64"}]}],
            "views": views,
            "services": [{"name": "served", "features": self.features}],
        }
        self.server.client.json("apply", "-", "--yes", stdin=json.dumps(document))

    def add_feature(self, column: str) -> None:
        """The source first reads the rows without it, so that the replay has something to fill."""
        self.system.query()  # A connector between the table and the source catches up here.
        self.store.wait_for_source("followed", timeout=DEADLINE_S)
        self.added_features.append(column)
        self.define()
        self.store.replay_source("followed", yes=True)

    def kill_while_reading(self, seconds: float) -> None:
        with contextlib.suppress(lineate.TimedOutError):
            self.store.wait_for_source("followed", timeout=seconds)
        self.server.kill()
        self.close()
        self.start()

    def erase(self, key: int) -> None:
        self.server.client.json("erase", "--entity", f"thing={key}", "--order", "ticket", "--yes")
        self.labels |= {label: self._values_of([]) for label in self.labels if label[0] == key}

    def check(self, table: RandomTable) -> None:
        rows = [row for row in table.rows() if row["id"] not in table.erased]
        expected = [self._values_of(row for row in rows if row["id"] == key) for key in KEYS]

        # Lookups equal the table.
        found = (self._caught_up(), self._wrong_rows(table))
        assert found == (expected, []), f"lookups: {found} instead of {expected}; {rows} {self.store.sources()}"

        # So do labels of this moment, and all earlier ones have kept their values.
        now = dt.datetime.now(dt.UTC)
        self.labels |= {(key, now): values for key, values in zip(KEYS, expected, strict=True)}
        labels = [{"id": key, "event_timestamp": at} for key, at in self.labels]
        columns = self.store.training_set(labels, "served").to_arrow().to_pydict()
        found_labels = zip(columns["id"], columns["event_timestamp"], strict=True)
        trained = dict(zip(found_labels, self._features_in(columns), strict=True))
        for label, values in self.labels.items():
            # A training set leaves out the labels of a key from before its erasure.
            found = trained.get(label, values) if label[0] in table.erased else trained[label]
            assert found == values, f"at {now}, the label {label} has {found} instead of {values}"

    def _caught_up(self) -> list[tuple]:
        self.store.wait_for_source("followed", timeout=DEADLINE_S)
        return self._features_in(self.store.get("served", {"id": list(KEYS)}).to_dict())

    def _wrong_rows(self, table: RandomTable) -> list[Row]:
        """The view's rows that the table lacks. Lookups show neither added features nor a move within a window."""
        in_table = [row for row in self.system.query() if row["id"] not in table.erased]
        columns = ["event", *self.added_features, *(["at"] if self.shape == "events" else [])]
        # No message of a topic says that earlier rows have got the default of a new column.
        unsent = table.events_before_column if "topic" in self.system.source else {}

        def equals(stored: Row, row: Row) -> bool:
            known = [name for name in columns if name in row and row["event"] not in unsent.get(name, ())]
            return all(stored[name] == row[name] for name in known)

        view = "followed__events" if self.shape == "events" else "followed"
        in_view = self.store.sql(f"SELECT * FROM {view}").to_arrow().to_pylist()
        return [stored for stored in in_view if not any(equals(stored, row) for row in in_table)]

    def _features_in(self, columns: dict[str, list]) -> list[tuple]:
        return list(zip(*(columns[feature.replace(".", "__")] for feature in self.features), strict=True))

    def _values_of(self, rows_of_key: Iterable[Row]) -> tuple:
        amounts = [row["amount"] for row in rows_of_key]
        if self.shape == "events":
            return sum(amounts), len(amounts)
        return (amounts[0] if amounts else None,)
