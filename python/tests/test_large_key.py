"""A key with too many values to count in memory is answered from disk, with the same result."""

import collections
import datetime
import urllib.request

import lineate
import pyarrow as pa
import pytest
from lineate import Aggregates, Entity, Service, TopK, View
from program import serving

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore::lineate.DataWarning")]


def misses(server):
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(f"http://{server.address}/metrics") as page:
        lines = page.read().decode().splitlines()
    return sum(float(line.split()[-1]) for line in lines if line.startswith("lineate_cache_misses_total"))


def test_the_top_values_of_a_large_key_come_from_disk(tmp_path):
    items = [number % 50_000 for number in range(120_000)] + [7, 7, 31_000]
    start = datetime.datetime.now(datetime.UTC) - datetime.timedelta(hours=1)
    times = [start + datetime.timedelta(milliseconds=number) for number in range(len(items))]
    counts = collections.Counter(items)
    top = sorted(counts, key=lambda item: (-counts[item], item))[:3]
    user = Entity("user", {"user_id": "int64"})
    clicks = View("clicks", user, event_time="at", identity="row", features={"item": "int64"})
    habits = Aggregates("habits", user, clicks, {"top": TopK("item", k=3, over="1d")})
    with serving(tmp_path) as server, lineate.connect(server.address) as store:
        store.apply(Service("model", [habits]), quiet=True)
        store.push("clicks", pa.table({"user_id": [1] * len(items), "at": times, "item": items}))
        for _ in range(3):
            before = misses(server)
            assert store.get("model", {"user_id": 1})[0]["habits__top_1d"] == top
            assert misses(server) > before
