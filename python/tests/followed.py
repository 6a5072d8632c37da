"""Views that follow a table, for the tests of PostgreSQL and Delta sources."""

import contextlib
import subprocess
import time

import lineate
import pytest
import yaml
from program import DEADLINE_S, binary


@contextlib.contextmanager
def store_with(directory, *connections):
    """A store whose project `shop` may use these connections."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("LINEATE_BIN", str(binary()))
        with lineate.open(directory, connections=[{"projects": ["shop"], **one} for one in connections]) as store:
            yield store


class Followed:
    """A view with the key `id` and the event time `at`, and a service of the same name. `with` pauses it in the end."""

    def __init__(self, store, name, source, features, **view):
        self.store, self.name = store, name
        # Waiting for a source makes it look at once.
        self.source, self.view = {"every": "1h", **source}, view
        self.define(features)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.store.pause_source(self.name)

    def define(self, features, empty=True):
        """Each feature has a type, or a dictionary of settings."""
        settings = {name: kind if isinstance(kind, dict) else {"type": kind} for name, kind in features.items()}
        columns = [{"name": name, **others} for name, others in settings.items()]
        view = {"name": self.name, "entity": "thing", "event_time": "at", "features": columns, "source": self.source}
        document = {
            "project": "shop",
            "entities": [{"name": "thing", "keys": [{"name": "id", "type": "int64"}]}],
            "views": [view | self.view],
            "services": [{"name": self.name, "features": [f"{self.name}.{name}" for name in features]}],
        }
        self.store.apply(yaml.safe_dump(document), quiet=True, yes=True, empty=empty)

    def wait(self):
        return self.store.wait_for_source(self.name, timeout=DEADLINE_S)

    def status(self):
        [status] = [status for status in self.store.sources() if status.view == self.name]
        return status

    def until(self, is_reached):
        """Waits for a status, and returns it."""
        deadline = time.monotonic() + DEADLINE_S
        while not is_reached(status := self.status()):
            assert time.monotonic() < deadline, status
            with contextlib.suppress(lineate.LineateError):
                self.store.wait_for_source(self.name, timeout=0.2)
        return status

    def watch(self, is_reached):
        """Waits until a function returns something true. Unlike `until`, this does not make the source look sooner."""
        deadline = time.monotonic() + DEADLINE_S
        while not is_reached():
            assert time.monotonic() < deadline, self.status()
            time.sleep(0.05)

    def error(self, state):
        """Waits for a state, and returns its error."""
        return self.until(lambda status: status.state == state).error

    @contextlib.contextmanager
    def paused(self):
        """A new reader starts afterwards."""
        self.store.pause_source(self.name)
        yield
        self.store.resume_source(self.name)

    def erase(self, key):
        words = ["erase", "--entity", f"thing={key}", "--order", "ticket", "--yes"]
        subprocess.run([binary(), "--addr", self.store.address, *words], check=True, timeout=DEADLINE_S)

    def accept_gap(self):
        return self.store.resume_source(self.name, accept_gap=True)

    def values(self, feature, ids):
        """What lookups return once the source has caught up."""
        self.wait()
        return self.store.get(self.name, {"id": list(ids)}).to_dict()[f"{self.name}__{feature}"]

    def history(self, *columns):
        """All rows that were written once the source has caught up, sorted."""
        self.wait()
        rows = self.store.history(self.name).to_arrow().to_pylist()
        return sorted(tuple(row[column] for column in columns) for row in rows)

    def rejected(self):
        return self.store.sql(f"SELECT * FROM shop.{self.name}_rejected ORDER BY place").to_arrow().to_pylist()
