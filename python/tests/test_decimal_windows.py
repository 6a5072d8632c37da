"""Windows and pools of decimals with up to 38 digits. Each route has the results of Python's fractions in every bit."""

import datetime
import json
import random
import tarfile
from collections.abc import Iterator
from decimal import Decimal
from fractions import Fraction

import lineate
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq
import pytest
from bank import HOUR, TICK, TIME, assert_equal
from oracle import definitions
from oracle.lists import POOLS
from oracle.tables import Load
from oracle.training_set import training_set
from program import ROOT, Lineate, Server, module_of, serving
from stock import UTC_US, unmarked

pytestmark = pytest.mark.filterwarnings("ignore::lineate.DataWarning")

TYPES = {"wei": (38, 0), "rate": (38, 9), "share": (38, 38), "long": (19, 4), "price": (12, 2)}
"""The precision and the scale of each column of decimals."""
EXPRESSIONS = {
    "line": "price * quantity",
    "filled": "coalesce(price, 0)",
    "large": "CASE WHEN quantity > 2 THEN price ELSE 0 END",
    "square": "long * long",
}
FUNCTIONS = [
    *({"function": name, "over": ["9h", "all"]} for name in ("sum", "avg", "variance", "min", "max")),
    *({"function": name, "over": ["2d"], "by": "article"} for name in ("sum", "avg", "min", "max")),
    {"function": "sum", "over": ["1d"], "offset": ["3h"], "where": "quantity > 1"},
    {"function": "sum", "over": ["2d"], "half_life": "5h"},
    {"function": "percentile", "over": ["2d"], "at": 0.8},
    {"function": "last_k", "over": ["all"], "k": 3},
    {"function": "distinct", "over": ["2d"]},
    {"function": "mode", "over": ["2d"]},
    {"function": "top_k", "over": ["2d"], "k": 3},
    {"function": "histogram", "over": ["2d"], "k": 9},
]
BUYERS, ARTICLES, HOURS = 4, 6, 120
ENTITIES = pa.table({"buyer": range(BUYERS + 1)})
DECIMALS = {name: pa.decimal128(*kind) for name, kind in TYPES.items()}
TIMES = {"at": UTC_US, "known_at": UTC_US}
SALE = pa.schema(
    dict.fromkeys(("buyer", "sale", "article", "quantity"), pa.int64()) | TIMES | DECIMALS | {"__deleted": pa.bool_()}
)
ARTICLE = pa.schema({"article": pa.int64()} | TIMES | DECIMALS | {"tiers": pa.list_(DECIMALS["rate"])})


def aggregates() -> list[dict]:
    """Each function of each column, and the arithmetic ones of each expression, whose precision differs in DuckDB."""
    found = [
        {"name": "bought", "count": "*", "by": "article", "over": ["2d"]},
        {"name": "latest", "last_k": "article", "k": 3, "over": ["2d"]},
        {"name": "prices", "count": "*", "by": "price", "over": ["2d"]},
        {"name": "rates", "sum": "wei", "by": "rate", "over": ["2d"]},
    ]
    for name, value in ({name: name for name in TYPES} | EXPRESSIONS).items():
        for number, settings in enumerate(FUNCTIONS if name in TYPES else FUNCTIONS[:3]):
            options = dict(settings)
            function = options.pop("function")
            found.append({"name": f"{name}_{function}{number}", function: value} | options)
    return found


def document() -> dict:
    def features(**others: str) -> list[dict]:
        decimals = {name: f"decimal({precision},{scale})" for name, (precision, scale) in TYPES.items()}
        return [{"name": name, "type": kind} for name, kind in (others | decimals).items()]

    times = {"event_time": "at", "created_time": "known_at"}
    sales = {"identity": ["sale"], "features": features(sale="int64", article="int64", quantity="int64")}
    pools = [
        {"view": "articles", "as": f"{keys[:6]}_{pool}", "keys": {"article": f"stats.{keys}"}, "pool": pool}
        | {"features": [*TYPES, "tiers"] if pool == "avg" else list(TYPES)}
        for keys in ("bought_2d", "latest_2d")
        for pool in POOLS
    ]
    return {
        "project": "shop",
        "entities": [{"name": name, "keys": [{"name": name, "type": "int64"}]} for name in ("buyer", "article")],
        "views": [
            {"name": "sales", "entity": "buyer"} | times | sales,
            {"name": "articles", "entity": "article", "features": features(tiers="list<decimal(38,9)>")} | times,
            {"name": "stats", "entity": "buyer", "events": "sales", "aggregates": aggregates()},
        ],
        "services": [{"name": "money", "features": ["stats.*", *pools]}],
    }


class Shop:
    """A server with a load and a push of sales, of which some are late, corrected or deleted."""

    def __init__(self, server: Server, store: lineate.Store) -> None:
        self.server, self.store, self.loads = server, store, {}
        # Rows are whole hours before this, so no window gains or loses one in the next hour.
        self.end = unmarked(datetime.datetime.now(datetime.UTC) - TICK)
        self.chance, self.sent = random.Random(38), []
        self.file = server.client.write("shop.yaml", json.dumps(document()))
        store.apply(self.file, quiet=True)
        articles = [self.article(number, age) for number in range(ARTICLES - 1) for age in (HOURS, 30)]
        self.write("articles", pa.Table.from_pylist(articles, ARTICLE), store.ingest)
        for write, count in ((store.ingest, 250), (store.push, 80)):
            self.write("sales", pa.Table.from_pylist([self.sale() for _ in range(count)], SALE), write)

    def number(self, precision: int, scale: int) -> Decimal:
        """The greatest value, one of any length, or a short one that repeats."""
        chance = self.chance
        sizes = [10**precision - 1, chance.randrange(10 ** chance.randint(1, precision)), chance.randrange(4)]
        return Decimal(f"{chance.choice([-1, 1]) * chance.choice(sizes)}e-{scale}")

    def decimals(self) -> dict:
        return {name: self.number(*kind) if self.chance.random() < 0.9 else None for name, kind in TYPES.items()}

    def article(self, number: int, age: int) -> dict:
        times = dict.fromkeys(TIMES, self.end - age * HOUR)
        return {"article": number, "tiers": [self.number(*TYPES["rate"]) for _ in range(2)]} | times | self.decimals()

    def sale(self) -> dict:
        chance = self.chance
        if self.sent and chance.random() < 0.3:
            row, delay = chance.choice(self.sent) | chance.choice([self.decimals(), {"__deleted": True}]), 5
        else:
            # The first buyer has more sales than a leaf of a tree holds.
            row = {"buyer": int(BUYERS * chance.random() ** 3), "sale": len(self.sent), "__deleted": False}
            row |= {"article": chance.randrange(ARTICLES), "quantity": chance.choice([1, 2, 3, 2**63 - 1])}
            row |= {"at": self.end - chance.randrange(HOURS) * HOUR} | self.decimals()
            delay = 0
            self.sent.append(row)
        return row | {"known_at": min(self.end, row["at"] + (delay + chance.choice([0, 0, 1, 30])) * HOUR)}

    def write(self, view: str, rows: pa.Table, write) -> None:
        """Writes rows in one commit, and tells the oracle about them."""
        loads = self.loads.setdefault(view, [])
        path = self.server.directory / f"{view}-{len(loads)}.parquet"
        pq.write_table(rows, path)
        write(view, rows, past="restate")
        commits = self.store.history(view).to_arrow()["__commit_time"].cast(pa.int64())
        loads.append(Load((path,), max(commits.to_pylist())))

    def labels(self, *times: datetime.datetime) -> pa.Table:
        return pa.Table.from_pylist([entity | {TIME: time} for time in times for entity in ENTITIES.to_pylist()])

    def expected(self, labels: pa.Table) -> pa.Table:
        return training_set(definitions.load(self.file, "money"), labels, self.loads, "known", engine="brute")

    def check_lookup(self, at: datetime.datetime | None = None) -> None:
        found = self.store.get("money", ENTITIES, at=at, mode=at and "known")
        assert_equal(self.expected(self.labels(at or found.as_of)).drop_columns(["buyer", TIME]), found.to_arrow())


@pytest.fixture(scope="module")
def shop(tmp_path_factory) -> Iterator[Shop]:
    with serving(tmp_path_factory.mktemp("shop")) as server, lineate.connect(server.address) as store:
        yield Shop(server, store)


def test_training_sets_and_their_certificates(shop: Shop, capsys) -> None:
    labels = shop.labels(*(shop.end - hours * HOUR for hours in range(0, HOURS, 11)))
    made = shop.store.training_set(labels, "money", name="history", mode="known")
    rows = made.to_arrow()
    assert_equal(shop.expected(labels), rows)
    assert made.verify().verified

    # Sums overflow, and have values again later. The mean is known all along.
    of_first_buyer = rows.filter(pc.equal(rows["buyer"], 0)).sort_by(TIME)
    overflows = "".join("x" if total is None else "." for total in of_first_buyer["stats__wei_sum0_9h"].to_pylist())
    assert ".x" in overflows and "x." in overflows, overflows
    assert of_first_buyer["stats__wei_avg1_all"].null_count == 0

    directory = shop.server.directory / "certificate"
    shop.server.client.json("dataset", "certify", "history", "--output", directory)
    leaks = module_of(directory / "leaks.py")
    assert leaks.check(leaks.Evidence((directory / "evidence.cbor").read_bytes())) == 0
    assert capsys.readouterr().out.count("every value was known at the time") == len(made.features)


def test_lookups_from_memory_and_from_disk(shop: Shop) -> None:
    # The first lookup of a key can read it into memory. One at an earlier time reads the disk.
    for at in (None, None, shop.end - 70 * HOUR):
        shop.check_lookup(at)


def test_corrections_reach_the_summaries_in_memory(shop: Shop) -> None:
    shop.store.get("money", ENTITIES)
    shop.write("sales", pa.Table.from_pylist([shop.sale() for _ in range(60)], SALE), shop.store.push)
    shop.check_lookup()


def test_results_without_the_oracle(shared: lineate.Store) -> None:
    """A product that overflows is null, and so is skipped. The mean of equal prices is that price."""
    payer, greatest = lineate.Entity("payer", {"id": "int64"}), Decimal("9" * 36 + ".99")
    fees = lineate.View("fees", payer, {"fee": "decimal(38,2)", "times": "int64"}, event_time="ts", identity="row")
    functions = {"total": lineate.Sum, "mean": lineate.Avg, "spread": lineate.Variance, "most": lineate.Max}
    features = {name: function("fee * times", over="7d", step="1d") for name, function in functions.items()}
    shared.apply(lineate.Service("charged", [lineate.Aggregates("fee", payer, fees, features)]), quiet=True)
    paid = {
        1: [(Decimal("0.05"), 2)] * 3,
        2: [(greatest, 1), (Decimal("0.01"), 1)],
        3: [(greatest, 1), (greatest, 1), (greatest, -1)],
        4: [(Decimal("6" + "0" * 35), 2), (greatest, 1000), (Decimal("1.25"), 1)],
    }
    now = datetime.datetime.now(datetime.UTC)
    rows = [{"id": key, "fee": fee, "times": times} for key, of_key in paid.items() for fee, times in of_key]
    shared.ingest(fees, [row | {"ts": now - 48 * HOUR} for row in rows])
    size = Fraction(greatest)
    expected = [
        [Decimal("0.30"), 0.1, 0.0, Decimal("0.10")],
        [None, 5e35, float(((size - Fraction(1, 100)) / 2) ** 2), greatest],
        [greatest, float(size / 3), float(size**2 * 8 / 9), greatest],
        [Decimal("1.25"), 1.25, 0.0, Decimal("1.25")],
    ]
    assert [list(shared.get("charged", {"id": key})[0].values()) for key in paid] == expected
    made = shared.training_set([{"id": key, TIME: now} for key in paid], "charged")
    assert [list(row.values()) for row in made.to_arrow(columns=made.features).to_pylist()] == expected


def test_a_view_of_an_earlier_revision_gains_such_windows_with_its_upgrade(place: Lineate) -> None:
    with tarfile.open(ROOT / "crates/lineate/tests/fixtures/revision-3.tar.gz") as archive:
        archive.extractall(place.directory, filter="data")
    gained = "{name: wei, sum: wei, over: [all]}, {name: mean, avg: 'coalesce(price, 0)', over: [all]}"
    text = (place.directory / "shop.yaml").read_text().replace("over: [36500d]}", f"over: [36500d]}}, {gained}")
    place.json("apply", place.write("shop.yaml", text), "--yes", "--upgrade")

    one, two = (found["features"] for found in place.json("get", "churn", "--entity=id=1", "--entity=id=2")["entities"])
    assert [one["recent__wei_all"]["value"], two["recent__mean_all"]["value"]] == [str(10**30), 19.25]
    # The third revision has rounded a float beside a decimal.
    assert one["recent__paid_36500d"]["value"] == [1e-20]
