"""The same rows, sent by every route, are stored with equal bits or refused by all.

Only NaN differs: it is null in a pandas data frame. `LINEATE_SEED` chooses other rows.
"""

import datetime
import itertools
import json
import math
import os
import random
import struct
import uuid
from dataclasses import dataclass
from decimal import Decimal

import lineate
import pyarrow as pa
import pytest
from program import serving
from routes import ASKING, EPOCH, TIME, WRITING, Document, Refused, Routes, Rows

pytestmark = pytest.mark.filterwarnings("ignore::lineate.DataWarning")

SEED = int(os.environ.get("LINEATE_SEED", "1"))
REPLAY = f"repeat it with LINEATE_SEED={SEED}"
ROWS = 24
UTC = datetime.UTC
UTC_US = pa.timestamp("us", "UTC")
NOON = datetime.datetime(2024, 1, 1, 12, tzinfo=UTC)
ENTITY = lineate.Entity("thing", {"id": "int64"})
KEYS = itertools.count()
REFUSED = "refused"


def single(number: float) -> float:
    return struct.unpack("f", struct.pack("f", number))[0]


def any_float(chance: random.Random, layout: str) -> float:
    (number,) = struct.unpack(layout, chance.randbytes(struct.calcsize(layout)))
    return number if math.isfinite(number) else 0.5


def any_text(chance: random.Random) -> str:
    return "".join(chance.choices('ab ,"\\\n\r\t\0{}é✓𝄞', k=chance.randrange(8)))


def any_time(chance: random.Random) -> datetime.datetime:
    seconds = chance.randrange(-62_135_596_800, 253_402_300_800)
    return EPOCH + datetime.timedelta(seconds=seconds, microseconds=chance.choice([0, chance.randrange(10**6)]))


@dataclass
class Kind:
    """A type, values at its edges, and how to make others."""

    type: str
    arrow: pa.DataType
    edges: list
    any: object

    def values(self, chance: random.Random) -> list:
        values = [None, *self.edges]
        values += [self.any(chance) for _ in range(ROWS - len(values))]
        return chance.sample(values, ROWS)


def some(chance: random.Random, name: str) -> list:
    """A few values of a kind, some of them null."""
    kind = KINDS[name]
    return [chance.choice([None, chance.choice(kind.edges), kind.any(chance)]) for _ in range(chance.randrange(4))]


ODD = [0.0, -0.0, math.nan, math.inf, -math.inf]
TEXTS = ["", " ", "NaN", "null", "007", "1.0", "true", '{"a": 1}', "2024-01-01", '{"__lineate": "bytes:"}']
DOCUMENTS = ['{"a": [1, null]}', '"text"', "12", "1.10", "true", "[]", "123456789012345678901234567890"]
TIMES = [EPOCH, EPOCH - datetime.timedelta(microseconds=1), datetime.datetime(1965, 5, 1, tzinfo=UTC)]
TIMES += [datetime.datetime(1, 1, 1, tzinfo=UTC), datetime.datetime(9999, 12, 31, 23, 59, 59, tzinfo=UTC)]
KINDS = {
    "flag": Kind("bool", pa.bool_(), [True, False], lambda chance: chance.random() < 0.5),
    "small": Kind("int32", pa.int32(), [-(2**31), 2**31 - 1, 0], lambda chance: chance.getrandbits(31)),
    "large": Kind("int64", pa.int64(), [-(2**63), 2**63 - 1, 2**53 + 1], lambda chance: chance.getrandbits(63)),
    "single": Kind(
        "float32",
        pa.float32(),
        [*ODD, *map(single, [0.1, 1e-45, 3.4028235e38, 7.038531e-26, 1e20])],
        lambda chance: any_float(chance, "f"),
    ),
    "real": Kind(
        "float64",
        pa.float64(),
        [*ODD, 5e-324, 1.7976931348623157e308, 0.9452706955539223, 1e23],
        lambda chance: chance.choice([chance.random(), any_float(chance, "d")]),
    ),
    "words": Kind("string", pa.string(), TEXTS, any_text),
    "raw": Kind("bytes", pa.binary(), [b"", b"gold", b"\0\xff"], lambda chance: chance.randbytes(5)),
    "instant": Kind("timestamp", UTC_US, TIMES, any_time),
    "birthday": Kind("date", pa.date32(), [time.date() for time in TIMES], lambda chance: any_time(chance).date()),
    "token": Kind("uuid", pa.uuid(), [uuid.UUID(int=0)], lambda chance: uuid.UUID(int=chance.getrandbits(128))),
    "document": Kind(
        "json", pa.string(), [*map(Document, DOCUMENTS)], lambda chance: Document(json.dumps([any_text(chance)]))
    ),
    "money": Kind(
        "decimal(38,9)",
        pa.decimal128(38, 9),
        [Decimal(text) for text in ("0", "1.10", "-0.000000001", f"{'9' * 29}.{'9' * 9}")],
        lambda chance: Decimal(f"{chance.getrandbits(120)}e-9"),
    ),
    "counts": Kind("list<int64>", pa.list_(pa.int64()), [[], [None, 2**60 + 3]], lambda chance: some(chance, "large")),
    "reals": Kind("list<float64>", pa.list_(pa.float64()), [ODD], lambda chance: some(chance, "real")),
    "instants": Kind("list<timestamp>", pa.list_(UTC_US), [TIMES], lambda chance: some(chance, "instant")),
    "blobs": Kind(
        "map<string,bytes>",
        pa.map_(pa.string(), pa.binary()),
        [{}, {"b": b"1", "a": None}],
        lambda chance: {any_text(chance): value for value in some(chance, "raw")},
    ),
    "place": Kind(
        "struct<n:int64,names:list<string>>",
        pa.struct({"n": pa.int64(), "names": pa.list_(pa.string())}),
        [{"n": None, "names": None}],
        lambda chance: {"n": chance.getrandbits(63), "names": some(chance, "words")},
    ),
    "embedding": Kind(
        "vector<float32,3>",
        pa.list_(pa.float32(), 3),
        [[-0.0, math.inf, single(0.1)]],
        lambda chance: [any_float(chance, "f") for _ in range(3)],
    ),
}


@dataclass
class Case:
    """A value of another type than its column, and what is stored."""

    column: str
    value: object
    stored: object = REFUSED
    arrow: pa.DataType | None = None
    unlike: tuple[str, ...] = ()
    """Routes in whose format it would be another value."""

    def __repr__(self) -> str:
        return f"{self.value!r} for {KINDS[self.column].type}"


AS_TEXT = ("csv", "ndjson", "feast")
CASES = [
    Case("flag", 1, unlike=("ingest csv", "ingest ndjson", "labels csv", "labels ndjson")),
    Case("small", 2**31),
    Case("large", 2**63, arrow=pa.uint64()),
    Case("large", True),
    Case("large", 1.5),
    Case("large", -0.0, 0),
    Case("large", 2.0**53 + 2),
    Case("large", math.inf),
    Case("large", Decimal("7.00"), 7),
    Case("single", 0.1, single(0.1)),
    Case("single", 2**24 + 1),
    Case("single", 1e39),
    # Its digits are nearer to another float32 than the float64 of these digits is.
    Case("single", 7.038531e-26, struct.unpack(">f", bytes.fromhex("15ae43fd"))[0]),
    Case("real", 2**53, 2.0**53),
    Case("real", 2**53 + 1),
    Case("real", Decimal("1.10"), 1.1, pa.decimal128(38, 18)),
    Case("real", "many"),
    Case("words", 7, unlike=("csv",)),
    Case("words", 1.5, unlike=("csv",)),
    Case("words", math.inf, unlike=AS_TEXT),
    Case("words", b"gold", unlike=AS_TEXT),
    Case("raw", "gold", unlike=(*AS_TEXT, "lookup", "dictionaries", "push each")),
    Case("instant", NOON.replace(tzinfo=None)),
    Case("instant", NOON.astimezone(datetime.timezone(datetime.timedelta(hours=9))), NOON),
    Case("instant", "2024-01-01T12:00:00.0000001Z", NOON, unlike=("lookup", "flight sql")),
    Case("instant", 1_704_110_400_000, NOON),
    Case("instant", 157_766_400_000, datetime.datetime(1975, 1, 1, tzinfo=UTC)),
    Case("instant", 202_401_131_000),
    Case("instant", 1_704_110_400.5, NOON.replace(microsecond=500_000)),
    Case("birthday", NOON),
    Case("birthday", NOON.replace(hour=0), NOON.date(), unlike=("feast write",)),
    Case("token", "00000000-0000-0000-0000-000000000007", uuid.UUID(int=7)),
    Case("token", "7"),
    Case("document", Document('{"a": ')),
    Case("document", 12, "12"),
    Case("money", 0.1, Decimal("0.100000000")),
    Case("money", "1.25", Decimal("1.250000000")),
    Case("money", Decimal("0.0000000001")),
    Case("counts", [1.5]),
    Case("place", {"n": 1, "names": [], "more": 2}),
    Case("embedding", [1.0, 2.0]),
    Case("embedding", [0.1, 0.123456789, 3.0], [single(0.1), single(0.123456789), 3.0]),
]


def bits(value, nan_is_null: bool = False):
    """A value that only equals the same one."""
    match value:
        case float():
            return None if nan_is_null and math.isnan(value) else struct.pack(">d", value).hex()
        case dict():
            return [bits(pair, nan_is_null) for pair in value.items()]
        case list() | tuple():
            return [bits(inner, nan_is_null) for inner in value]
    return value


def rows_of(columns: dict[str, list], types: dict[str, pa.DataType]) -> Rows:
    """Complete rows, with keys that no other rows have."""
    count = len(next(iter(columns.values())))
    keys = {"id": list(itertools.islice(KEYS, count)), TIME: [NOON] * count}
    return Rows(keys | columns, {"id": pa.int64(), TIME: UTC_US} | types)


def is_nested(column: str) -> bool:
    """An on-demand feature cannot return such values."""
    return "<" in KINDS[column].type


def definitions(name: str, columns: list[str]) -> list:
    """A view, a service that reads it, and one that returns the values of its requests."""
    types = {column: KINDS[column].type for column in columns}
    view, other = lineate.View(name, ENTITY, types), lineate.View("other", ENTITY, {"x": "bool"})
    on_demand = {f"same_{column}": f"{column} IS NULL" if is_nested(column) else column for column in columns}
    return [
        view,
        lineate.Service(name, [view]),
        lineate.Service(f"{name}_asked", [other], request=types, on_demand=on_demand),
    ]


@pytest.fixture(scope="module")
def routes(tmp_path_factory):
    directory = tmp_path_factory.mktemp("routes")
    with serving(directory) as server:
        found = Routes(server.address, directory)
        narrow = [one for name in KINDS for one in definitions(name, [name])]
        other = lineate.View("other", ENTITY, {"x": "bool"})
        found.store.apply(other, *definitions("wide", list(KINDS)), *narrow, quiet=True)
        yield found
        found.close()


def stored(routes: Routes, route: str, view: str, rows: Rows) -> dict[str, list]:
    """The features that the store has, or computes from requests, after it got these rows."""
    if route in WRITING:
        routes.write(route, view, rows)
        found, prefix = routes.store.get(view, {"id": rows.columns["id"]}).to_arrow(), f"{view}__"
    else:
        # A training set has the converted labels.
        found, prefix = routes.read_back(route, f"{view}_asked", rows), "same_" if "lookup" in route else ""
    names = [name for name in rows.columns if name in KINDS and not (is_nested(name) and "lookup" in route)]
    return {name: found[prefix + name].to_pylist() for name in names}


def outcome(routes: Routes, route: str, case: Case):
    rows = rows_of({case.column: [case.value]}, {case.column: case.arrow or pa.array([case.value]).type})
    try:
        return bits(stored(routes, route, case.column, rows)[case.column][0])
    except Refused:
        assert (
            routes.store.get(case.column, {"id": rows.columns["id"]}).status(0, f"{case.column}__{case.column}")
            == "absent"
        )
        return REFUSED


@pytest.mark.parametrize("route", [*WRITING, *ASKING])
def test_values_of_every_type_keep_their_bits(routes, route):
    chance = random.Random(SEED)
    columns = {name: kind.values(chance) for name, kind in KINDS.items()}
    found = stored(routes, route, "wide", rows_of(columns, {name: kind.arrow for name, kind in KINDS.items()}))
    assert len(found) >= sum(not is_nested(name) for name in KINDS)
    for name, values in found.items():
        assert bits(values) == bits(columns[name], nan_is_null="pandas" in route), f"`{name}`; {REPLAY}"


def chosen(chance: random.Random, case: Case) -> list[str]:
    """The routes for one value. Training sets take longest, so it is sent as labels in only one form."""
    unlike = (*case.unlike, "lookup") if is_nested(case.column) else case.unlike
    names = [name for name in (*WRITING, *ASKING) if not any(word in name for word in unlike)]
    labels = [name for name in names if name.startswith("labels")]
    return [name for name in names if name not in labels] + [chance.choice(labels)]


@pytest.mark.parametrize("case", CASES, ids=repr)
def test_a_value_of_another_type_is_converted_or_refused_by_all(routes, case):
    found = {route: outcome(routes, route, case) for route in chosen(random.Random(f"{SEED} {case}"), case)}
    assert found == dict.fromkeys(found, bits(case.stored)), REPLAY


@pytest.mark.parametrize("column", ["large", "single", "small", "real", "money"])
def test_any_number_gets_the_same_bits_or_is_refused_by_all(routes, column):
    chance = random.Random(f"{SEED} {column}")
    whole = chance.choice([1, -1]) * 2 ** chance.randrange(63) + chance.randrange(-1, 2)
    fraction = Decimal(f"{chance.getrandbits(chance.randrange(1, 80))}e-{chance.randrange(1, 20)}")
    for number in (whole, chance.choice([fraction, float(fraction), float(whole)])):
        case = Case(column, number)
        found = {route: outcome(routes, route, case) for route in chosen(chance, case)}
        assert len(set(found.values())) == 1, f"{case}: {found}; {REPLAY}"
