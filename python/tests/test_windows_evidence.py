"""Training sets with aggregates: their lineage, that nothing leaked, and what late events would change."""

import dataclasses
import datetime
import decimal
import functools
import math
import random
import subprocess
import sys
import uuid

import cbor2
import lineate
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from bank import HOUR, KEYS, MODES, TIME
from oracle.compare import compare
from program import DEADLINE_S, module_of

pytestmark = pytest.mark.filterwarnings("ignore::lineate.DataWarning")


@pytest.fixture(scope="module")
def certificate(bank):
    """Returns the directory with the certificate of a training set."""

    def certificate(service: str, mode: str):
        directory = bank.server.directory / f"{service}_{mode}"
        if not directory.exists():
            bank.store.training_set(bank.labels(service), service, name=directory.name, mode=mode)
            bank.program.json("dataset", "certify", directory.name, "--output", directory)
        return directory

    return certificate


@pytest.fixture
def script():
    """Returns the script of a certificate as a module, which saves the start of a process."""
    return lambda directory: module_of(directory / "leaks.py")


def test_the_script_of_a_certificate_needs_nothing_but_its_directory(certificate):
    line = [sys.executable, certificate("home", "known") / "leaks.py"]
    ended = subprocess.run(line, capture_output=True, text=True, timeout=DEADLINE_S, check=False)
    assert ended.returncode == 0, ended.stdout + ended.stderr
    assert "home__p90_7d: every value was known at the time of its label" in ended.stdout


@pytest.mark.parametrize("mode", MODES)
def test_the_certificate_accepts_a_right_training_set(certificate, script, capsys, mode):
    directory = certificate("fraud", mode)
    leaks = script(directory)
    assert leaks.check(leaks.Evidence((directory / "evidence.cbor").read_bytes())) == 0
    printed = capsys.readouterr().out
    assert "payments@v1: 250 rows are those that the ledger recorded" in printed
    said = "no value is from after the time of its label" if mode == "event" else "every value was known at the time"
    for name in pq.read_schema(directory / "rows.parquet").names[len(KEYS["fraud"]) + 1 :]:
        assert f"{name}: {said}" in printed


@pytest.mark.parametrize(("service", "rounded"), [("fraud", "card_stats__spent_7d"), ("home", "home__p90_7d")])
def test_the_certificate_finds_leaks_although_the_ledger_has_their_hashes(
    bank, certificate, script, monkeypatch, capsys, service, rounded
):
    """Late events count as if they had been known in time. In one column, only the last bit of one value is wrong."""
    directory = certificate(service, "known")
    leaks = script(directory)
    right = pq.read_table(directory / "rows.parquet")
    values = right[rounded].to_pylist()
    place = next(place for place, value in enumerate(values) if value and math.isfinite(value))
    values[place] = math.nextafter(values[place], 0)
    leaking = bank.expected(service, bank.labels(service), "event")
    leaking = leaking.set_column(leaking.column_names.index(rounded), rounded, pa.array(values))

    evidence = leaks.Evidence((directory / "evidence.cbor").read_bytes())
    hashes = cbor2.loads(evidence.texts[evidence.dataset[13]])
    for position, column in enumerate(evidence.dataset[11]):
        hashes[1][position] = leaks.column_hash(column[1], leaking[column[0]])
    evidence.texts[evidence.dataset[13]] = cbor2.dumps(hashes)
    monkeypatch.setattr(
        pq, "read_table", lambda path: leaking if path.name == "rows.parquet" else pq.ParquetFile(path).read()
    )
    wrong = compare(right, leaking).differing_cells
    assert leaks.check(evidence) == len(wrong) > 2
    printed = capsys.readouterr().out
    assert f"{rounded}: 1 values are not what was known then, the first in row {place + 1}\n" in printed
    for name, count in wrong.items():
        assert f"{name}: {count} values are not what was known then" in printed


def test_a_model_is_traced_to_the_files_of_events_and_their_columns(bank):
    made = bank.store.training_set(bank.labels("fraud"), "fraud")
    model = bank.store.register_model("traced", datasets=[made])
    nodes = bank.store.trace(model).nodes
    views = {node.title for node in nodes if node.kind == "view"}
    assert views == {f"view:bank/{name}@v1" for name in ("card_stats", "merchant_stats", "payments")}
    files = sorted(node.note.rpartition("/")[2] for node in nodes if node.kind == "source")
    assert files == ["labels", "payments-0.parquet", "payments-1.parquet"]
    assert [node.rows for node in nodes if node.kind == "seal"] == [50]
    assert "model:bank/traced@v1" in bank.program.run("trace", "--file", "payments-0.parquet").stdout
    edges = bank.program.json("trace", "view:card_stats")["edges"]
    (link,) = (edge["link"] for edge in edges if edge.get("link") not in (None, edge["from"]))
    columns = bank.program.json("show", link)["fields"]["columns"]
    assert [one["source"] for one in columns if one["column"] == "spent_3h"] == ["amount", "paid_at"]
    assert [one["source"] for one in columns if one["column"] == "paid_web_1d"] == ["channel", "paid_at"]


def test_recall_names_the_columns_that_late_events_change(bank):
    made = {service: bank.store.training_set(bank.labels(service), service, name=f"late_{service}") for service in KEYS}
    model = bank.store.register_model("recalled", datasets=[made["fraud"]])
    since = bank.store.get("home", {"card_id": "c0"}).as_of
    bank.write("payments", bank.payments(20))
    recalled = bank.program.json("recall", "view:payments", "--since", since.isoformat())
    assert recalled["rows"] == 20
    for service, training_set in made.items():
        rows = training_set.to_arrow()
        changed = compare(rows, bank.expected(service, rows.select([*KEYS[service], TIME]))).differing_cells
        (found,) = (one for one in recalled["datasets"] if f"late_{service}@" in one["dataset"])
        assert {column["name"]: column["changed"] for column in found["columns"]} == changed != {}
        assert found["models"] == ([model.node] if service == "fraud" else [])
        assert training_set.verify().verified


def test_labels_at_the_times_of_their_rows_are_pointed_to_windows(bank):
    rows = [{"card_id": "c0", TIME: bank.end - hours * HOUR, "count": hours} for hours in range(20)]
    counts = lineate.View("counts", "card", {"count": "int64"})
    bank.store.apply(counts, lineate.Service("counted", [counts]), quiet=True)
    bank.store.push(counts, rows)
    with pytest.warns(lineate.DataWarning, match="exactly the event time.*window"):
        bank.store.training_set(pa.Table.from_pylist(rows).drop_columns("count"), "counted")


@pytest.mark.parametrize("identity", ["row", []], ids=str)
def test_the_certificate_knows_all_types_and_renamed_features(bank, script, tmp_path, identity):
    name, day = f"of_{identity or 'times'}", datetime.date(2024, 1, 1)
    columns = {
        "weight": ("float32", pa.float32(), [0.1, -0.0, math.inf, 3e38, None]),
        "units": ("int64", pa.int64(), [2**63 - 1, 2**53 + 1, -7, None]),
        "cost": ("decimal(18,3)", pa.decimal128(18, 3), [decimal.Decimal("-0.001"), 10**14, None]),
        "day": ("date", pa.date32(), [day, day.replace(year=1969), None]),
        "batch": ("uuid", pa.uuid(), [uuid.UUID(int=1).bytes, uuid.UUID(int=2).bytes, None]),
        "is_new": ("bool", pa.bool_(), [True, False, None]),
    }
    chance = random.Random(1)
    rows = {"card_id": ["c0", "c1"] * 30, TIME: [bank.ago(chance.randrange(24)) for _ in range(60)]}
    rows |= {column: pa.array(chance.choices(values, k=60), kind) for column, (_, kind, values) in columns.items()}
    events = lineate.View(name, "card", {column: words for column, (words, _, _) in columns.items()})
    bank.store.apply(events, quiet=True)
    bank.store.ingest(events, pa.table(rows))

    renamed = dict(events.features)
    renamed["mass"] = lineate.Feature(renamed.pop("weight"), was="weight")
    takes = {
        lineate.Sum: ("mass", "units", "cost"),
        lineate.Avg: ("mass", "units"),
        lineate.Variance: ("mass", "units"),
        lineate.Min: ("mass", "cost", "day"),
        lineate.Distinct: ("mass", "batch", "is_new"),
        functools.partial(lineate.Percentile, at=0.5): ("mass", "units"),
        functools.partial(lineate.LastK, k=2): ("mass", "cost", "day", "batch"),
    }
    aggregates = [function(column, over="3h") for function, of in takes.items() for column in of]
    aggregates += [lineate.Count(over="9h", for_each={"is_new": [True, False]})]
    aggregates += [lineate.Count(over="9h", for_each={"units": [-7]})]
    events = dataclasses.replace(events, features=renamed, identity=identity)
    stats = lineate.Aggregates(f"{name}_stats", "card", events, {f"f{n}": one for n, one in enumerate(aggregates)})
    bank.store.apply(stats, lineate.Service(name, [stats]), quiet=True, yes=True)
    made = bank.store.training_set(pa.table(rows).select(["card_id", TIME]), name)
    assert all(len(set(map(repr, column.to_pylist()))) > 1 for column in made.to_arrow().columns)

    bank.program.json("dataset", "certify", name, "--output", tmp_path / name)
    leaks = script(tmp_path / name)
    assert leaks.check(leaks.Evidence((tmp_path / name / "evidence.cbor").read_bytes())) == 0
