"""The short form of `benches/ageing.py`. It counts records, files and bytes read instead of measuring times."""

import shutil
from pathlib import Path

import pytest
from program import ROOT, module_of

pytestmark = pytest.mark.filterwarnings("ignore::lineate.DataWarning")
# What background work can read during an operation.
NOISE_BYTES = 64 * 1024


def test_an_erasure_adds_few_records_for_many_loads(tmp_path: Path) -> None:
    reports = module_of(ROOT / "benches/ageing_ratios.py").measure_erasures(tmp_path, erasures=3, loads=24)
    assert all(0 < report.records <= 12 for report in reports), reports


@pytest.mark.long
def test_a_plan_to_erase_does_not_read_a_pack_again_for_each_path(tmp_path: Path) -> None:
    ratios = module_of(ROOT / "benches/ageing_ratios.py")
    with ratios.measured_server(tmp_path) as server:
        server.apply(ratios.user_view("sales"))
        # One after the other, so that each has a file of texts to pack.
        server.load_unchecked("sales", ((f"{n}.csv", f"id,ts,x,unused{n}\n".encode()) for n in range(140)))
        assert server.count("system.loads") == 140
        server.wait_until_idle(1.5)
        server.wait_for_scrubber()
        # The pack has about 30 KB.
        assert server.cost(server.command, "erase --entity user=5 --plan").read_bytes < 2_000_000


@pytest.mark.long
def test_a_governed_log_does_not_read_its_earlier_predictions(tmp_path: Path) -> None:
    new, *later = module_of(ROOT / "benches/ageing_ratios.py").measure_governed_log(tmp_path, rounds=4)
    assert all(cost.read_bytes <= new.read_bytes + NOISE_BYTES for cost in later), (new, later)


@pytest.mark.long
@pytest.mark.skipif(not shutil.which("faketime"), reason="skip[no-faketime]: faketime is not installed")
def test_late_weeks_cost_what_early_ones_did_and_a_new_model_is_certified(tmp_path: Path) -> None:
    years = module_of(ROOT / "benches/ageing_years.py")
    store = years.AgeingStore(tmp_path, retention_days=14, loads_a_day=12)
    store.create()
    weeks = [store.pass_week() for _ in range(12)]
    # In both periods, the retention removes as many rows as arrive, and one sweep runs.
    early = weeks[3:6]
    late = weeks[9:]
    weeks_between = 6
    loads_between = weeks_between * 7 * store.loads_a_day
    growth = {name: late[-1].sizes[name] - size for name, size in early[-1].sizes.items()}

    assert growth["rows of sales"] == 0
    # A load and its file have a record each. All other work must not depend on the number of loads.
    assert 0 < growth["ledger records"] - 2 * loads_between <= 150 * weeks_between, growth
    assert growth["files"] < loads_between / 2, growth
    for operation in ("load", "refresh", "check", f"{years.USERS} predictions", "request to erase"):
        early_bytes = sum(week.costs[operation].read_bytes for week in early)
        late_bytes = sum(week.costs[operation].read_bytes for week in late)
        assert late_bytes <= 1.5 * early_bytes + NOISE_BYTES, operation

    store.release_model()
