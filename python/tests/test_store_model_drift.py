"""`max_drift` in the model of the store, between restarts, backups and restores."""

from random import Random

import pytest
from store_model import runs
from store_model.drift import OF_DRIFT, CompareAccounts, ExportAccounts, PromoteSpending, ResumeAccounts
from store_model.operations import Backup, Restart, Restore
from test_store_model import effects_of

pytestmark = pytest.mark.filterwarnings("ignore::lineate.DataWarning")

CENTS, OTHER_FEATURE = (1000, 1), (1, 1000)


def run_with_comparisons(operations) -> runs.Run:
    shape = {"has_extra": False, "has_created": True}
    setup = runs.Setup(shape | {"ttl_days": 3}, shape | {"identity": "id"}, "pay__events", "256MiB", has_drift=True)
    compared = [step for operation in operations for step in (operation, CompareAccounts())]
    run = runs._run(setup, lambda _: enumerate(compared))
    if run.error:
        raise AssertionError(run.text()) from run.error
    return run


def test_a_mirror_with_max_drift_equals_the_model():
    run = run_with_comparisons(
        [
            ExportAccounts(200, CENTS),
            ExportAccounts(200),
            PromoteSpending(),
            ExportAccounts(190, OTHER_FEATURE),
            ExportAccounts(120),
            Backup(),
            Restart(kill=True),
            ResumeAccounts(accepts=False),
            ExportAccounts(120, CENTS),
            ResumeAccounts(accepts=True),
            ResumeAccounts(accepts=True),
            ExportAccounts(120, CENTS, null_share=0.6),
            Restore(),
            ExportAccounts(200),
            ResumeAccounts(accepts=False),
        ]
    )
    assert [effect for effect in effects_of(OF_DRIFT) if not run.effects[effect]] == []


@pytest.mark.long
@pytest.mark.parametrize("seed", [1, 2])
def test_random_exports_and_acceptances_equal_the_model(seed):
    random = Random(seed)
    operations = [ExportAccounts(200), PromoteSpending()]
    for _ in range(15):
        operations.append(ExportAccounts.draw(random))
        others = [Restart(kill=True), Backup(), Restore(), ExportAccounts.draw(random), None, None]
        operations += filter(None, [random.choice(others), ResumeAccounts(accepts=random.random() < 0.7)])
    assert run_with_comparisons(operations).effects["ResumeAccounts", "accepted"]
