"""Sends all histories to some views of one store, and judges each combination of a history and a view."""

import contextlib
import json
import time
from collections import defaultdict
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

import confluent_kafka
import lineate
import pyarrow as pa
from program import DEADLINE_S, Lineate, serving

from .histories import DAY, HISTORIES, Change, Subject
from .routes import Debezium, Load, Push, Route, Systems, Topic, Upsert

STEPS = 3
DELAY_AND_SETTLE_S = 1.1


@dataclass
class Cell:
    """What a view has answered for a history."""

    route: Route
    history: str
    has_options: bool
    lookups: list[int]
    labels: list[int]
    """The values of labels at the times of the lookups."""
    early_label: int
    """The value of a label between the first row's created time and its write."""
    notices: list[str]
    """Those of its own writes after the first step. A later move also has those of its view's first move."""

    def __str__(self) -> str:
        values = f"lookups {self.lookups}, labels {self.early_label} and {self.labels}"
        return f"{self.route.view}, {self.history}: {self.fault()}; {values}; notices {self.notices}"

    def fault(self) -> str | None:
        """What is wrong, if anything."""
        expected = self._expected_lookups()
        if self.history.startswith("erase"):
            is_right = self.lookups == expected and [self.early_label, *self.labels] == [0, 0, *expected[1:]]
            return None if is_right or self._looks_like_a_return() else "an erased person is misjudged"
        if any(wanted not in (None, found) for wanted, found in zip(expected, self.lookups, strict=True)):
            return "a lookup is wrong"
        if self.labels != self.lookups and not self._is_a_late_first_version():
            return "a label differs from its lookup"
        return None if self.early_label == self._expected_early_label() else "an early label is wrong"

    def _expected_early_label(self) -> int:
        # A row without a created time counts from its arrival, and one of Debezium from its time in the database.
        if self.route.times == "absent" or isinstance(self.route, Debezium):
            return 0
        # Each message of a topic is a write of its own, so the second one is a change.
        return 50 if self.history == "two in one write" and isinstance(self.route, Topic) else 100

    def _expected_lookups(self) -> list[int | None]:
        route = self.route
        expected = list(HISTORIES[route.kind][self.history].lookups)
        if self.history == "repeat the first":
            # A table has gone back to the row. A message is known to be old by its place or its created time.
            is_old = isinstance(route, Debezium) or (route.times == "raised" and not isinstance(route, Upsert))
            expected[2] = 100 if route.is_table else 70 if is_old else None
        if self.history == "reinsert" and route.kind == "states" and not route.is_ordered:
            # A row from before the deletion looks like a late one.
            expected[2] = None
        return expected

    def _is_a_late_first_version(self) -> bool:
        """Whether a new row says that it was known long ago. Earlier labels then get it, as the rule says."""
        route = self.route
        repeats_created_time = route.kind == "states" and route.times == "fixed" and not route.knows_old_row
        return self.history == "late" and (route.times == "delay" or repeats_created_time)

    def _looks_like_a_return(self) -> bool:
        """Whether nothing tells the old row from that of a person who has come back after an ordinary erasure."""
        route = self.route
        states_its_age = route.kind == "events" and route.times == "fixed"
        return self.history == "erase, move" and not (self.has_options or states_its_age or route.knows_old_row)


@contextlib.contextmanager
def running_systems(directory: Path, database: str | None = None) -> Iterator[tuple[Systems, Lineate]]:
    """A server with connections to a folder, to the mock broker of librdkafka, and perhaps to a database."""
    lake = directory / "lake"
    lake.mkdir()
    producer = confluent_kafka.Producer({"test.mock.num.brokers": 1, "log_level": 0})
    (broker,) = producer.list_topics("any", timeout=DEADLINE_S).brokers.values()
    connections = [
        {"name": "lake", "url": lake.as_uri()},
        {"name": "broker", "kafka": f"{broker.host}:{broker.port}", "allow": ["*"]},
    ]
    if database:
        (directory / "uri").write_text(f"{database}?sslmode=disable")
        secrets = {"uri": str(directory / "uri")}
        connections.append({"name": "database", "database": "postgresql", "allow": ["*"], "secret_files": secrets})
    settings = {"connections": [connection | {"projects": ["p"]} for connection in connections]}
    (directory / "server.yaml").write_text(json.dumps(settings))
    with serving(directory, LINEATE_CONFIG="server.yaml") as server, lineate.connect(server.address) as store:
        yield Systems(store, lake, producer, database), server.client


class HistoryTable:
    """The histories of one kind, in views of that kind. Each history has a key of its own.

    With `has_options`, the views have `past: keep` and `unique_ids`, and erasures are for good.
    """

    def __init__(self, systems: Systems, program: Lineate, routes: list[Route], *, has_options: bool) -> None:
        self.systems, self.program, self.routes, self.has_options = systems, program, routes, has_options
        self.histories = HISTORIES[routes[0].kind]
        self.keys = {name: key for key, name in enumerate(self.histories)}
        self.start = datetime.now(UTC).replace(microsecond=0) - 3 * DAY
        self.subjects = {
            (route, name): Subject(key, self.start, raises_created_time=route.times == "raised")
            for route in routes
            for name, key in self.keys.items()
        }
        self.notices: dict[tuple[Route, str], list[str]] = defaultdict(list)

    def run(self) -> list[Cell]:
        store, keys = self.systems.store, list(self.keys.values())
        lookups = []
        for step in range(STEPS):
            self._take_step(step)
            lookups.append(store.get("s", {"id": keys}))

        # The labels of erased people are left out of a training set, and so count as 0.
        times = [self.start + DAY / 2, *(lookup.as_of for lookup in lookups)]
        spine = pa.table({"id": keys * len(times), "event_timestamp": [at for at in times for _ in keys]})
        joined = store.training_set(spine, "s").to_arrow().to_pylist()
        rows = {(row["id"], row["event_timestamp"]): row for row in joined}

        cells = []
        for route, name in self.subjects:
            key, column = self.keys[name], route.feature.replace(".", "__")
            served = [lookup[key][column] or 0 for lookup in lookups]
            early_label, *labels = (rows.get((key, at), {}).get(column) or 0 for at in times)
            cells.append(Cell(route, name, self.has_options, served, labels, early_label, self.notices[route, name]))
        return cells

    def _take_step(self, step: int) -> None:
        # A table that is compared must be found without the key once, after its admission as after an erasure.
        if self.has_options and self._erase(step, "admit", "--admit"):
            self._settle()

        if step == 1 and "move" in self.histories and not self.has_options:
            self._move_first()

        # A source needs its table when it is defined, and the other routes need their view.
        for route in self._sources():
            changes = [change for of_history in self._changes(route, step).values() for change in of_history]
            route.send(changes, [row for name in self.histories for row in self.subjects[route, name].rows.values()])
        if step == 0:
            self._define()
        for route in (route for route in self.routes if isinstance(route, Push)):
            self._write(route, step)
        self._settle()

        if self._erase(step, "erase", *["--for-good"] * self.has_options):
            self._settle()

    def _move_first(self) -> None:
        """Gives `move` a write of its own where it makes a second event. A notice needs most ids to have moved."""
        routes = [route for route in self.routes if not route.is_ordered]
        for route in routes:
            changes = self.subjects[route, "move"].step(self.histories["move"].second)
            if isinstance(route, Push):
                self.notices[route, "move"] += route.write(changes)
            else:
                route.send(changes, [])
        self._settle()

        for route in routes:
            # The next batch of a source replaces its notices.
            if route.source():
                self.notices[route, "move"] += self.systems.store.wait_for_source(route.view, DEADLINE_S).notices
            # A user is warned once. Only a load has to say it each time.
            if not isinstance(route, Load):
                self.notices[route, "move and back"] += self.notices[route, "move"]
            # A topic can end a batch between a deletion and the new row, which is then a new event with a known id.
            if isinstance(route, Topic):
                self.notices[route, "delete, move"] += self.notices[route, "move"]

    def _changes(self, route: Route, step: int) -> dict[str, list[Change]]:
        """Takes a step in each history that has not taken it yet."""
        subjects = {name: self.subjects[route, name] for name in self.histories}
        waiting = {name: subject for name, subject in subjects.items() if len(subject.steps) == step}
        return {name: subject.step(self.histories[name].actions(step)) for name, subject in waiting.items()}

    def _write(self, route: Push, step: int) -> None:
        changes = self._changes(route, step)
        if step == 0:
            route.write([change for of_history in changes.values() for change in of_history])
            return
        for name in filter(changes.get, changes):
            self.notices[route, name] += route.write(changes[name])

    def _define(self) -> None:
        definitions = {
            "project": "p",
            "entities": [{"name": "e", "keys": [{"name": "id", "type": "int64"}]}],
            "views": [view for route in self.routes for view in route.definitions(has_options=self.has_options)],
            "services": [{"name": "s", "features": [route.feature for route in self.routes]}],
        }
        self.program.json("apply", "-", stdin=json.dumps(definitions))

    def _erase(self, step: int, action: str, *flags: str) -> bool:
        """Names the keys whose history has this action now. Returns whether there are any."""
        keys = [self.keys[name] for name, history in self.histories.items() if action in history.actions(step)]
        if keys:
            self.program.json("erase", *(f"--entity=e={key}" for key in keys), "--order", "request", "--yes", *flags)
        return bool(keys)

    def _sources(self) -> Iterable[Route]:
        return (route for route in self.routes if route.source())

    def _settle(self) -> None:
        assert self.systems.producer.flush(DEADLINE_S) == 0
        time.sleep(DELAY_AND_SETTLE_S)
        store = self.systems.store
        with ThreadPoolExecutor(len(self.routes)) as pool:
            list(pool.map(lambda route: store.wait_for_source(route.view, timeout=DEADLINE_S), self._sources()))
