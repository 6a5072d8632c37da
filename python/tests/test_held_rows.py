"""A held row keeps its place in the order of writes, and an erasure keeps the labels of others."""

import datetime
import itertools
import random
import threading
from concurrent.futures import ThreadPoolExecutor

import pyarrow as pa
import pytest
from program import Lineate

pytestmark = pytest.mark.filterwarnings("ignore::lineate.DataWarning")
D1, D2, D3 = (datetime.datetime(2024, 1, day, tzinfo=datetime.timezone.utc) for day in (1, 2, 3))
TIME = pa.timestamp("us", "UTC")
COLUMNS = pa.schema({"id": "int64", "ts": TIME, "known": TIME, "pid": "string", "n": "int64", "__deleted": "bool"})
ENTITIES = """project: main
entities: [{name: card, keys: [{name: id, type: int64}]}, {name: shop, keys: [{name: m, type: int64}]}]
"""
NUMBERS = itertools.count()


def row(n, pid="a", known=D1, deleted=False, card=1):
    return {"id": card, "ts": D1, "known": known, "pid": pid, "n": n, "__deleted": deleted}


class Payments:
    """A new view that holds amounts from 100 on."""

    def __init__(self, store, identity="[pid]"):
        self.store, self.identity, self.name, self.type = store, identity, f"pay{next(NUMBERS)}", "int32"
        self.define(100)

    def define(self, limit):
        view = f"""views:
- {{name: {self.name}, entity: card, event_time: ts, created_time: known, identity: {self.identity},
   features: [{{name: pid, type: string}}, {{name: n, type: {self.type}}}],
   rules: [{{name: small, check: n < {limit}, else: hold}}]}}"""
        self.store.apply(ENTITIES + view, yes=True, quiet=True)

    def push(self, *rows):
        self.store.push(self.name, pa.Table.from_pylist(list(rows), COLUMNS))

    def ingest(self, *rows):
        self.store.ingest(self.name, pa.Table.from_pylist(list(rows), COLUMNS), again=True)

    def discard(self, deletion, rules=None):
        self.store.push(f"{self.name}_held", deletion | {"__deleted": True, "broken_rules": rules})

    def release(self, limit=10_000):
        self.define(limit)
        return self.store.fill(self.name, from_view=f"{self.name}_held")

    def amounts(self):
        table = self.name if self.identity == "null" else f"{self.name}__events"
        return sorted(self.store.sql(f"SELECT n FROM {table}").to_arrow()["n"].to_pylist())


@pytest.mark.parametrize("identity", ["[pid]", "[]", "row", "null"])
def test_releasing_everything_gives_what_no_rule_would_have(shared, identity):
    chance, held, free = random.Random(identity), Payments(shared, identity), Payments(shared, identity)
    free.define(10_000)
    for step in range(9):
        rows, now = [], datetime.datetime.now(datetime.timezone.utc)
        for _ in range(150):
            pid, known = chance.choice(["a", "a", "b", None]), chance.choice([D1, D2, None, now])
            deleted = identity != "row" and pid is not None and chance.random() < 0.15
            rows.append(row(chance.randrange(12) * 25, pid, known, deleted, chance.randrange(20) + step * 7))
        for view in (held, free):
            (view.ingest if step % 2 and identity != "row" else view.push)(*rows)
        if step % 3 == 1:
            held.release(200)
            held.define(100)
    assert held.amounts() != free.amounts()
    held.release()
    assert held.amounts() == free.amounts()
    assert held.release() == 0


def test_a_correction_wins_that_was_known_before_the_release_and_arrives_after_it(shared):
    pay = Payments(shared)
    pay.push(row(2000, known=None))
    correction = row(20, known=datetime.datetime.now(datetime.timezone.utc))
    pay.release()
    pay.push(correction)
    assert pay.amounts() == [20]


@pytest.mark.parametrize(
    ("deletion", "rules", "left"),
    [
        (row(None, "a", None), None, [600, 700, 700]),
        (row(500, "a", D3), "small", [600, 700, 700]),
        (row(500, "a", D1), None, [600, 700, 700]),
        (row(700, None, D2), "small", [500, 600, 700]),
        (row(700, None, None), None, [500, 600]),
        (row(None, None, None), None, []),
    ],
)
def test_a_deletion_discards_the_held_rows_that_it_names(shared, deletion, rules, left):
    pay = Payments(shared)
    pay.push(row(500, "a", D2), row(600, "b", D2), row(700, None, D2), row(700, None, D2))
    pay.discard(deletion, rules)
    pay.release()
    assert pay.amounts() == left


def test_a_fill_keeps_the_places_of_rows_and_a_discard_reaches_earlier_versions(shared):
    pay = Payments(shared, "null")
    pay.push(row(50), row(2, card=2), row(3, card=3))
    pay.push(row(600), row(700, card=2))
    pay.type = "int64"
    pay.define(10)
    pay.push(row(800, card=3))
    shared.fill(pay.name)
    for card in (2, 3):
        pay.discard(row(None, None, None, card=card))
    pay.release()
    assert pay.amounts() == [2, 3, 600]


def test_a_row_is_due_again_if_its_replacement_or_its_release_is_withdrawn(opened):
    pay = Payments(opened)
    pay.push(row(500))
    pay.ingest(row(5))
    assert (pay.release(), pay.amounts()) == (0, [5])
    for load in ("load:l1", "load:l4"):
        opened.withdraw(load, yes=True)
        assert (pay.amounts(), pay.release(), pay.release(), pay.amounts()) == ([], 1, 0, [500])


@pytest.mark.parametrize("first", [0, 5_000], ids=["corrections", "other rows"])
def test_pushes_during_a_release_win_and_do_not_starve_it(shared, first):
    pay, done = Payments(shared, "null"), threading.Event()
    pay.ingest(*(row(500, card=card) for card in range(5_000)))

    def write():
        for count in itertools.count(1):
            pay.push(row(1, card=first + count))
            if done.is_set():
                return count

    with ThreadPoolExecutor() as pool:
        pushed = pool.submit(write)
        try:
            assert pay.release() > 0
        finally:
            done.set()
    assert pay.amounts().count(1) == pushed.result()


SHOPS = """views:
- {name: pay, entity: card, event_time: ts, identity: row, features: [{name: m, type: int64}, {name: n, type: int64}],
   rules: [{name: small, check: n < 100, else: hold}, {name: positive, check: n > 0, else: reject}]}
- {name: stats, entity: shop, events: pay, aggregates: [{name: took, sum: n, over: [7d]}]}
services:
- name: s
  features: [pay.n, pay.m, {view: stats, keys: {m: pay.m}}]
  on_demand: [{name: twice, expression: pay__n * 2}]
"""


def test_erasing_a_shop_keeps_the_labels_of_cards_and_holds_none_of_its_rows(place: Lineate):
    def csv(name, *lines):
        return place.write(name, "\n".join(lines).replace("@", "2024-01-0").replace("!", "T00:00:00Z"))

    place.json("apply", place.write("p.yaml", ENTITIES + SHOPS))
    place.json("ingest", "pay", csv("pay.csv", "id,ts,m,n", "1,@2!,77,10", "2,@2!,88,20"))
    for name, labels in {"before": ["1,@1!", "2,@3!"], "after": ["1,@3!", "2,@3!"]}.items():
        spine = csv("labels.csv", "id,event_timestamp", *labels)
        place.json("dataset", "create", name, "--spine", spine, "--service", "s")
    for how in (["--plan"], ["--order", "request", "--yes"]):
        assert place.json("erase", "--entity", "shop=77", *how)["datasets"] == [{"name": "main/after@v1", "rows": 0}]
    left = place.run("sql", "SELECT id, pay__n, pay__m, stats__took_7d, twice FROM after__dataset", "--csv")
    assert left.stdout.split()[1:] == ["1,,,,", "2,20,88,20,40"]
    assert place.json("dataset", "verify", "before")["verified"]
    place.verified()

    late = csv("late.csv", "id,ts,m,n", "1,@2!,77,500", "1,@2!,77,-1", "3,@2!,88,5")
    for way in ("push", "ingest"):
        said = str(place.json(way, "pay", late)["notices"])
        assert "erased" in said and "held in" not in said
    assert place.rows() == 3, "three events, and no held row"
