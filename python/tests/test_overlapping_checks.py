"""Runs of one check that overlap."""

import time
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime

import lineate

# The series only makes a run last, so that the next one begins meanwhile.
DEFINITIONS = """
project: main
entities: [{name: shop, keys: [{name: id, type: int64}]}]
views: [{name: sales, entity: shop, event_time: sold_at, features: [{name: amount, type: int64}]}]
checks:
  - name: positive
    every: 365d
    fails: >-
      SELECT 1 FROM sales HAVING min(amount) + (SELECT min(value % 7) FROM generate_series(1, 5000000)) < 0
"""


def test_a_failure_is_recorded_although_an_earlier_run_passes_meanwhile(opened: lineate.Store):
    def sell(amount):
        opened.push("sales", [{"id": 1, "sold_at": datetime.now(UTC), "amount": amount}])

    opened.apply(DEFINITIONS, quiet=True)
    sell(1)
    began = time.monotonic()
    assert opened.check("positive")
    seconds_of_a_run = time.monotonic() - began

    with ThreadPoolExecutor(1) as pool:
        earlier = pool.submit(opened.check, "positive")
        time.sleep(seconds_of_a_run / 6)
        sell(-1)
        assert not opened.check("positive")
        earlier.result()
    recorded = opened.sql("""SELECT state FROM check_results WHERE "check" = 'positive'""")
    assert recorded.to_arrow()["state"].to_pylist() == ["failed"]
