"""Training sets with aggregates: their lineage, that nothing leaked, and what late events would change."""

import importlib
import math
import subprocess
import sys

import cbor2
import lineate
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from bank import HOUR, KEYS, MODES, TIME
from oracle.compare import compare
from program import DEADLINE_S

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


@pytest.mark.parametrize(("service", "mode"), [*(("fraud", mode) for mode in MODES), ("home", "known")])
def test_the_certificate_accepts_a_right_training_set(certificate, service, mode):
    directory = certificate(service, mode)
    line = [sys.executable, directory / "leaks.py"]
    ended = subprocess.run(line, capture_output=True, text=True, timeout=DEADLINE_S, check=False)
    assert ended.returncode == 0, ended.stdout + ended.stderr
    assert "payments@v1: 250 rows are those that the ledger recorded" in ended.stdout
    said = "no value is from after the time of its label" if mode == "event" else "every value was known at the time"
    for name in pq.read_schema(directory / "rows.parquet").names[len(KEYS[service]) + 1 :]:
        assert f"{name}: {said}" in ended.stdout


@pytest.mark.parametrize(("service", "rounded"), [("fraud", "card_stats__spent_7d"), ("home", "home__p90_7d")])
def test_the_certificate_finds_leaks_although_the_ledger_has_their_hashes(
    bank, certificate, monkeypatch, capsys, service, rounded
):
    """Late events count as if they had been known in time. In one column, only the last bit of one value is wrong."""
    directory = certificate(service, "known")
    monkeypatch.syspath_prepend(directory)
    leaks = importlib.import_module("leaks")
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
    monkeypatch.setattr(leaks, "HERE", directory)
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
