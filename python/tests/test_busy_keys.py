"""Large keys, whose windows are answered from the summaries of parts: lookups equal a count in Python."""

import bisect
import datetime
import os
import random
import signal
import time
import uuid

import lineate
import pyarrow as pa
import pytest
from program import running_cluster, serving
from test_cluster_values import Cluster, connected
from test_derived_views import eventually
from test_package_spread import metric

pytestmark = pytest.mark.filterwarnings("ignore::lineate.DataWarning")
DAY_US, SECOND_US = 86_400_000_000, 1_000_000
WINDOW_DAYS = (2, 30)
DEFINITIONS = """project: default
entities: [{name: shop, keys: [{name: shop, type: int64}]}]
views:
- {name: sales, entity: shop, event_time: ts, identity: [id],
   features: [{name: id, type: int64}, {name: cents, type: int64}]}
- {name: stats, entity: shop, events: sales, aggregates: [%s]}
services: [{name: s, features: ["stats.*"]}]
"""
SUMMARIZED = "{name: n, count: '*', over: [2d, 30d]}, {name: took, sum: cents, over: [2d, 30d]}"
EPOCH = datetime.datetime.fromtimestamp(0, datetime.UTC)


class Sales:
    """The events of one shop by their times, which are also their ids."""

    def __init__(self):
        self.cents = {}
        self.random = random.Random(1)

    def draw(self, times_us):
        """New events or corrections at some times, as a table."""
        drawn = {time_us: self.random.randrange(10_000) for time_us in times_us}
        self.cents |= drawn
        times = pa.array(drawn, pa.timestamp("us", "UTC"))
        return pa.table({"shop": [1] * len(drawn), "ts": times, "id": list(drawn), "cents": list(drawn.values())})

    def around_the_bounds(self, each_day):
        """So many events around the start of each window that it crosses a part every few seconds."""
        now_us = time.time_ns() // 1000
        starts = [now_us - days * DAY_US for days in WINDOW_DAYS]
        dense = [start + self.random.randrange(300 * SECOND_US) for start in starts for _ in range(20_000)]
        return self.draw(dense + [now_us - self.random.randrange(30 * DAY_US) for _ in range(30 * each_day)])

    def check(self, store):
        features = store.get("s", {"shop": 1})
        at_us, times = (features.as_of - EPOCH) // datetime.timedelta(microseconds=1), sorted(self.cents)
        (found,) = features.to_arrow().to_pylist()
        for days in WINDOW_DAYS:
            within = times[bisect.bisect_left(times, at_us - days * DAY_US) : bisect.bisect_left(times, at_us)]
            expected = (len(within), sum(self.cents[one] for one in within))
            assert (found[f"stats__n_{days}d"], found[f"stats__took_{days}d"]) == expected


@pytest.mark.long
def test_three_nodes_answer_from_parts_while_events_are_pushed_and_the_leader_is_killed(tmp_path):
    sales = Sales()
    with running_cluster(tmp_path) as started:
        cluster = Cluster(tmp_path, started)
        alive = list(cluster.nodes)
        with connected(cluster.follower()) as store:
            store.apply(DEFINITIONS % SUMMARIZED, quiet=True)
            store.ingest("sales", sales.around_the_bounds(each_day=300))
        for round_number in range(40):
            if round_number == 15:
                leader = cluster.leader()
                os.kill(cluster.processes[leader], signal.SIGKILL)
                del alive[leader]
                eventually(lambda: alive[0].run("get", "s", "--entity", "shop=1").code, lambda code: code == 0)

            # Fresh events, late ones and corrections. The corrections are mostly in parts near a bound.
            now_us = time.time_ns() // 1000
            late = [now_us - sales.random.randrange(31 * DAY_US) for _ in range(3)]
            corrected = sales.random.sample(sorted(sales.cents), 3)
            with connected(alive[round_number % len(alive)]) as store:
                store.push("sales", sales.draw([now_us - SECOND_US, *late, *corrected]))
            for node in alive:
                with connected(node) as store:
                    sales.check(store)


def test_a_key_that_exceeds_the_cache_as_rows_is_answered_from_memory_after_a_restart(tmp_path):
    sales = Sales()
    with serving(tmp_path) as server, lineate.connect(server.address) as store:
        store.apply(DEFINITIONS % SUMMARIZED, quiet=True)
        store.ingest("sales", sales.around_the_bounds(each_day=100))
        sales.check(store)
    with serving(tmp_path, LINEATE_CACHE_BYTES="1MiB") as server, lineate.connect(server.address) as store:
        sales.check(store)
        store.push("sales", sales.draw(sales.random.sample(sorted(sales.cents), 3)))
        sales.check(store)
    assert "do not fit" not in (tmp_path / "server.log").read_text()


def test_large_keys_without_summaries_do_not_evict_each_other_at_every_miss(tmp_path):
    shops, events, now_us = 8, 20_000, time.time_ns() // 1000
    rows = [(shop, number) for shop in range(shops) for number in range(events)]
    sales = {
        "shop": [shop for shop, _ in rows],
        "ts": pa.array([now_us - DAY_US - number * SECOND_US for _, number in rows], pa.timestamp("us", "UTC")),
        "id": [number for _, number in rows],
        "cents": [number % (shop + 1) for shop, number in rows],
    }
    with serving(tmp_path, LINEATE_CACHE_BYTES="4MiB") as server, lineate.connect(server.address) as store:
        store.apply(DEFINITIONS % "{name: sizes, distinct: cents, over: [7d]}", quiet=True)
        store.ingest("sales", pa.table(sales))

        def growth(name, asked):
            before = metric(server.address, name)
            for shop in asked:
                assert store.get("s", {"shop": shop}).to_arrow()["stats__sizes_7d"].to_pylist() == [shop + 1]
            return metric(server.address, name) - before

        eventually(lambda: growth("lineate_cache_evictions_total", range(shops)), lambda evicted: evicted > 0)
        assert growth("lineate_cache_evictions_total", [*range(shops)] * 4) <= shops
        for shop in range(shops):
            growth("lineate_cache_misses_total", [shop] * 8)
            assert growth("lineate_cache_misses_total", [shop]) == 0


@pytest.mark.parametrize(
    ("more", "says"),
    [
        ("", ["needs only about 2 bytes for each that is older than 1d: 0.1 MiB in all", "all served views share"]),
        (
            ", {name: sizes, distinct: cents, over: [7d]}",
            ["for each that is older than 7d: 0.9 MiB in all", "`sizes_7d` has no summary, so even a key with more"],
        ),
    ],
)
def test_the_plan_says_what_large_keys_need(tmp_path, more, says):
    with serving(tmp_path) as server, lineate.connect(server.address) as store:
        store.apply(DEFINITIONS % "{name: n, count: '*', over: [2d]}", quiet=True)
        store.ingest("sales", Sales().around_the_bounds(each_day=1))
        definitions = server.client.write("next.yaml", DEFINITIONS % (SUMMARIZED + more))
        plan = " ".join(server.client.run("apply", definitions, "--plan").stdout.split())
    assert [words for words in says if words not in plan] == [], plan
    assert ("has no summary" in plan) == bool(more)


def test_all_entities_of_windows_are_those_with_an_event_that_counts(tmp_path):
    day, first_day = datetime.timedelta(days=1), datetime.datetime(2024, 1, 1, tzinfo=datetime.UTC)
    kinds = ("bool", "int64", "uint64", "string", "bytes", "date", "timestamp", "uuid")
    keys = ", ".join(f"{{name: k_{kind}, type: {kind}}}" for kind in kinds)

    def key(number):
        moment = first_day - number * day
        values = (number % 2 == 0, -number, 2**64 - 1 - number, f"é\0{number}", bytes([0, number]), moment.date())
        values += (moment, uuid.UUID(int=number))
        return {f"k_{kind}": value for kind, value in zip(kinds, values, strict=True)}

    def events(numbers, days):
        return [key(number) | {"ts": first_day + days * day, "id": 1} for number in numbers]

    with serving(tmp_path) as server, lineate.connect(server.address) as store:
        store.apply(
            f"""project: default
entities: [{{name: thing, keys: [{keys}]}}]
views:
- {{name: uses, entity: thing, event_time: ts, identity: [id], features: [{{name: id, type: int64}}]}}
- {{name: stats, entity: thing, events: uses, aggregates: [{{name: n, count: '*', over: [all]}}]}}
services: [{{name: s, features: ["stats.*"]}}]
""",
            quiet=True,
        )
        store.ingest("uses", events([1, 2], 0))
        store.ingest("uses", events([2, 3], 1) + events([4], 5))
        store.withdraw(store.ingest("uses", events([5], 0)), reason="a mistake", yes=True)
        store.push("uses", events([1, 6], 2))

        for days, counts in ((0.5, {1: 1, 2: 1}), (3, {1: 2, 2: 2, 3: 1, 6: 1}), (6, {1: 2, 2: 2, 3: 1, 4: 1, 6: 1})):
            found = store.get_batch("s", at=first_day + days * day).to_arrow().sort_by([("k_int64", "descending")])
            assert found.to_pylist() == [key(number) | {"stats__n_all": count} for number, count in counts.items()]
