"""Python clients that push and look up rows during a drill, and what they saw."""

import itertools
import os
import threading
import time
from collections.abc import Callable
from contextlib import suppress

import lineate

from deployed.network import sh, until
from deployed.release import BALANCED

LONGEST_SILENCE_S = 10
PAUSE_S = 0.25


def stored_keys() -> list[int]:
    return sorted(lineate.connect(project="p").sql("SELECT k FROM v__history").to_pandas()["k"])


class Client(threading.Thread):
    def __init__(self, name: str, call: Callable[[], None]) -> None:
        super().__init__(name=name, daemon=True)
        self.call, self.ended = call, threading.Event()
        self.answered_at, self.silence_s = time.monotonic(), 0.0
        self.errors: list[str] = []

    def run(self) -> None:
        while not self.ended.wait(PAUSE_S):
            try:
                self.call()
            except lineate.LineateError as error:
                self.errors.append(repr(error)[:200])
            else:
                self.silence_s = max(self.silence_s, time.monotonic() - self.answered_at)
                self.answered_at = time.monotonic()


class Clients:
    def __init__(self, *, balanced: bool) -> None:
        self.acknowledged = [0]
        self.misses: list[str] = []
        """The goals that were missed. A drill goes on after them, to report all."""
        self._keys, self._clients = itertools.count(1), []
        self._add("push")
        self._add("get")
        if balanced:
            self._add("get stale", stale="10m")
            self._add("push balanced", BALANCED)
            self._add("get balanced", BALANCED)
            self._add("get balanced 500ms", BALANCED, timeout="500ms")
            self._add("get balanced stale", BALANCED, stale="10m")
        for client in self._clients:
            client.answered_at = time.monotonic()
            client.start()

    def _add(self, name: str, address: str | None = None, timeout: str | None = None, stale: str | None = None) -> None:
        # Three take each step in turn, so that the balancer gives each node one of them.
        stores = [lineate.connect(address, project="p", timeout=timeout) for _ in range(3 if address else 1)]
        calls = [self._call(name, store, stale) for store in stores]
        for call in 2 * calls:
            with suppress(lineate.LineateError):
                call()
        self._clients += [Client(name, call) for call in calls]

    def _call(self, name: str, store: lineate.Store, stale: str | None) -> Callable[[], None]:
        def push() -> None:
            key = next(self._keys)
            store.push("v", {"k": key, "ts": "2024-01-01T00:00:00Z", "x": key})
            self.acknowledged.append(key)

        def get() -> None:
            key = self.acknowledged[-1]
            if store.get("s", {"k": key}, stale=stale)[0]["v__x"] != key and not stale:
                self.misses.append(f"{name} missed the acknowledged row {key}")

        return push if name.startswith("push") else get

    def judge(self, title: str, *, has_majority: bool = True, is_planned: bool = False) -> None:
        """Judges the time since the last call. A planned change must cause no error at default timeouts."""
        print(f"{title} (load average {os.getloadavg()[0]:.1f})")
        for name, group in itertools.groupby(self._clients, lambda client: client.name):
            silence_s, errors = 0.0, []
            for client in group:
                silence_s = max(silence_s, client.silence_s, time.monotonic() - client.answered_at)
                errors += client.errors
                client.silence_s, client.errors = 0.0, []
            seen = f"{name:18} {silence_s:4.1f} s without an answer, {len(errors)} errors"
            print(f"  {seen}")
            is_late = silence_s >= LONGEST_SILENCE_S and (has_majority or "stale" in name)
            if is_late or (errors and is_planned and "500ms" not in name):
                self.misses.append(f"{title}: {seen} {errors[-1:]}")

    def wait_for_answers(self) -> None:
        now = time.monotonic()
        until(lambda: all(client.answered_at > now for client in self._clients))

    def finish(self) -> None:
        for client in self._clients:
            client.ended.set()
        for client in self._clients:
            client.join(60)
        keys = stored_keys()
        assert not set(self.acknowledged) - set(keys), "acknowledged rows are lost"
        assert len(keys) == len(set(keys)), "rows are doubled"
        sh("lineate cluster compare")
        print(f"{len(self.acknowledged)} rows were acknowledged, and none is lost or doubled")
        assert not self.misses, "\n".join(self.misses)
