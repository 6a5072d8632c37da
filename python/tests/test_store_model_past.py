"""Sequences of `store_model` for the dating of changes, `past`, `unique_ids` and erasures for good."""

from collections import Counter

import pytest
from store_model import runs
from store_model.operations import (
    Admit,
    Backup,
    ChangeRules,
    ChoosePast,
    Compare,
    Erase,
    GoLive,
    Join,
    Load,
    Push,
    Release,
    Restart,
    Restore,
    Verify,
    Withdraw,
)
from store_model.watched_files import Pause, Resume, WriteFile
from test_store_model_decisions import SHAPES, effects, paid, replay

pytestmark = pytest.mark.filterwarnings("ignore::lineate.DataWarning")

COMPARE = Compare(0, ["lookups", "tables", "exports", "held_rows", "training_sets"])
WITH_CREATED_TIMES = pytest.mark.parametrize("times", ["dated", "delayed"])


def order(card: int, amount: int | None, **more: object) -> dict:
    """A row that states the time which a delay would give it."""
    return paid(card, amount, shop=71, time=-4, created=-3) | more


@WITH_CREATED_TIMES
def test_kept_and_restated_changes_equal_the_model(times: str) -> None:
    operations = [
        Load("pay", [order(card, 10 + card) for card in (1, 2, 3, 4)], None),
        Push("pay", [order(1, 21), order(2, 12), order(3, 80), order(4, None, deleted=True)]),
        Push("pay", [order(1, 21), order(2, 12)]),
        Push("pay", [order(2, 12)]),
        Push("pay", [order(1, 31), order(1, 32, created=-2), order(2, 22, created=-2)]),
        Load("pay", [order(4, 44)], None, "restate"),
        COMPARE,
        ChoosePast("pay", "keep"),
        Load("pay", [order(2, None, deleted=True), order(2, 52, time=-5), order(4, 54)], None),
        Push("pay", [order(4, 64)], "restate"),
        Release("pay", 85),
        Restart(kill=True),
        Withdraw(8, "pay"),
        COMPARE,
        Verify(),
    ]

    run = replay(operations, times)

    assert {"dated", "repeated", "left out"} <= effects(run, Push).keys()
    assert "restated" in effects(run, Push)
    assert {"restated", "superseded a dated row", "dated"} <= effects(run, Load).keys()
    assert "released" in effects(run, Release)


@pytest.mark.parametrize(
    "times", ["dated", *(pytest.param(name, marks=pytest.mark.long) for name in ("undated", "delayed"))]
)
def test_live_rows_equal_the_model(times: str) -> None:
    operations = [
        Load("pay", [order(card, 10 + card) for card in (1, 2)], None),
        GoLive("pay"),
        Load("pay", [order(1, 21, created=-2), order(3, 13), order(2, 22, time=-3, created=-2, pid="b")], None),
        Push("pay", [order(1, 11), order(2, None, time=-3, created=-2, pid="b", deleted=True)]),
        COMPARE,
        Restart(kill=True),
        Withdraw(3, "pay"),
        COMPARE,
        Verify(),
    ]

    run = replay(operations, times)

    # Only a stated created time tells an old row from a change back.
    assert ("left out" in effects(run, Push)) == (times == "dated")


def test_a_held_row_with_a_later_time_outranks_a_passing_change() -> None:
    operations = [
        Push("pay", [order(1, 11)]),
        Push("pay", [order(1, 21), order(1, 80, created=-2)]),
        Release("pay", 85),
        COMPARE,
    ]

    run = replay(operations)

    assert "dated" in effects(run, Push)
    assert "released" in effects(run, Release)


def test_a_change_is_stored_although_a_later_file_replaces_it() -> None:
    operations = [
        WriteFile("a", [order(1, 11)], -1),
        Pause(),
        WriteFile("b", [order(1, 21)], -1),
        WriteFile("c", [order(1, 31, created=-2)], -1),
        Resume(),
        COMPARE,
    ]

    run = replay(operations, source={"view": "pay"})

    assert {"dated", "superseded a dated row"} <= effects(run, Resume).keys()


def test_a_restore_erases_again_from_a_training_set_that_needs_an_expression() -> None:
    operations = [
        Push("pay", [paid(1, 10), paid(2, 20)]),
        Join(0, "event", "cards"),
        Backup(),
        Erase("card", 2),
        Restore(),
        COMPARE,
        Verify(),
    ]

    run = replay(operations)

    assert "joined" in effects(run, Join)
    assert effects(run, Restore)


def test_an_erasure_for_good_lasts_through_a_restore_until_the_admission() -> None:
    def fresh(name: str) -> list[dict]:
        return [paid(1, 10, time=name, pid=name), paid(2, 20, shop=71, time=name, pid=name)]

    operations = [
        Push("pay", fresh("first")),
        Backup(),
        Erase("card", 1, for_good=True),
        Erase("shop", 71, for_good=True),
        Push("pay", fresh("erased")),
        Restore(),
        Load("pay", fresh("restored"), None),
        Join(0, "event", "both"),
        Admit("card", 1),
        Admit("shop", 71),
        Push("pay", fresh("erased") + fresh("admitted")),
        COMPARE,
        Verify(),
    ]

    run = replay(operations)

    assert [effects(run, Push)[effect] for effect in ("erased", "written")] == [4, 4]
    assert effects(run, Admit) == {"admitted": 2}


@pytest.mark.long
@pytest.mark.parametrize(("times", "has_unique_ids"), [("dated", False), ("delayed", False), ("dated", True)])
def test_many_random_versions_equal_the_model(times: str, has_unique_ids: bool) -> None:
    shape = SHAPES[times] | {"has_extra": False}
    setup = runs.Setup(shape, shape | {"identity": "id"}, "pay__events", "256MiB")

    first = [ChoosePast("pay", "keep", has_unique_ids)]
    if has_unique_ids:
        # The model does not know how a held row is dated beside the moves of its event.
        first.append(ChangeRules("pay", 1000, 1000))

    run = runs.explore_writes(setup, 1, 40, first)

    if run.error:
        raise AssertionError(run.text()) from run.error
    reached = Counter(effect for _, effect in run.effects)
    wanted = ["dated", "left out", "restated", *["moved"] * has_unique_ids]
    assert [effect for effect in wanted if not reached[effect]] == []
