"""The predictions that a bad file of a watched folder has changed, after its repair."""

from pathlib import Path

import lineate
import pytest
from followed import Followed, store_with

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore::lineate.DataWarning")]

TOTALS = """
project: shop
views: [{name: sums, entity: thing, events: v, aggregates: [{name: n, sum: n, over: [all]}]}]
services: [{name: totals, features: [sums.n_all]}]
"""


@pytest.mark.parametrize(
    ("identity", "repaired", "steps"),
    [
        (["n"], "part-1", "withdraw follow"),
        (["n"], "part-1", "follow doubted withdraw"),
        (["n"], "part-1", "follow replace_all"),
        (["n"], "part-1", "withdraw still_cut follow outdated withdraw_repair"),
        (["n"], "part-1", "still_cut withdraw follow outdated withdraw_second"),
        (["n"], "part-1", "withdraw next_day doubted replace"),
        (["n"], "part-1", "withdraw follow_with_other doubted replace doubted withdraw_repair replace"),
        (["n"], "fixed", "withdraw warned replace replace"),
        (["n"], "fixed", "withdraw_all warned replace_all"),
        ("row", "part-1-fixed", "withdraw follow doubted replace"),
        ("row", "part-1-fixed", "withdraw follow withdraw_repair replace_rest"),
    ],
)
def test_a_repair_counts_once_in_place_of_the_bad_file(
    tmp_path: Path, identity: str | list[str], repaired: str, steps: str
) -> None:
    folder = tmp_path / "lake" / "v"
    folder.mkdir(parents=True)

    def put(name: str, *keys: int, into: Path = folder, day: int = 1) -> Path:
        path = into / f"{name}.csv"
        path.write_text("id,at,n\n" + "".join(f"{key},2024-01-0{day}T00:00:00Z,{key}0\n" for key in keys))
        return path

    good, repair = put("part-0", 1), put(repaired, 2, 3, into=tmp_path)
    put("part-1", 2)  # It was cut off before the row of key 3.
    with store_with(tmp_path / "store", {"name": "lake", "url": folder.parent.as_uri()}) as store:
        source = {"connection": "lake", "files": "v", "changes": "append"}
        view = Followed(store, "v", source, {"n": "int64"}, identity=identity)
        store.apply(TOTALS, quiet=True)
        model = store.register_model("risk")
        right, wrong = {1: 10, 2: 20, 3: 30}, {}

        def score(name: str) -> None:
            view.wait()
            features, log = store.get("totals", {"id": list(right)}), store.log_predictions(model)
            log.add(features, [0.5] * 3, ids=[f"{name}-{key}" for key in right])
            log.close()
            served = zip(right, features.to_dict()["sums__n_all"], strict=True)
            wrong.update({f"{name}-{key}": right[key] for key, n in served if n != right[key]})

        def follow_with_other() -> None:
            with view.paused():
                put(repaired, 2, 3)
                put("part-10", 4)

        def warned() -> None:
            with pytest.warns(lineate.DataWarning, match="compared with no replacement"):
                store.changed_predictions("load:l1")

        def doubted() -> None:
            warned()
            assert "may repair this load" in str(store.changed_predictions("load:l1").incomplete)

        def outdated() -> None:
            assert "has a later version" in str(store.changed_predictions("load:l1").incomplete)

        actions = {
            "withdraw": lambda: store.withdraw("load:l1", file="part-1.csv", yes=True),
            "withdraw_all": lambda: store.withdraw("load:l1", yes=True),
            "withdraw_repair": lambda: store.withdraw("load:l3", file=repair.name, yes=True),
            "follow": lambda: put(repaired, 2, 3),
            "follow_with_other": follow_with_other,
            "still_cut": lambda: put("part-1", 2, 4),
            "withdraw_second": lambda: store.withdraw("load:l2", yes=True),
            "outdated": outdated,
            "next_day": lambda: put("part-1", 4, day=2),
            "replace": lambda: store.ingest("v", repair, replace="load:l1", yes=True),
            "replace_all": lambda: store.ingest("v", [good, repair], replace="load:l1", yes=True),
            "replace_rest": lambda: store.ingest("v", [good, repair], replace="load:l2", yes=True),
            "warned": warned,
            "doubted": doubted,
        }
        score("first")
        for number, step in enumerate(steps.split()):
            actions[step]()
            score(str(number))

        found = store.changed_predictions("load:l1")
        assert {row["prediction_id"]: row["sums__n_all"] for row in found.corrected.to_pylist()} == wrong
        assert not found.incomplete and not found.undecided
        assert "no replacement" not in str(found.warnings)


@pytest.mark.parametrize("is_stated", [False, True])
def test_a_repair_that_is_dated_by_its_arrival_gives_no_all_clear(tmp_path: Path, is_stated: bool) -> None:
    folder = tmp_path / "lake" / "v"
    folder.mkdir(parents=True)

    def put(path: Path, keys: list[int], known: str | None) -> Path:
        column, cell = ("", "") if known is None else (",known", f",{known}")
        path.write_text(f"id,at,n{column}\n" + "".join(f"{key},2024-01-01T00:00:00Z,{key}0{cell}\n" for key in keys))
        return path

    known = "2024-01-02T00:00:00Z" if is_stated else None
    put(folder / "day.csv", [2], known)  # It was cut off before the row of key 3.
    with store_with(tmp_path / "store", {"name": "lake", "url": folder.parent.as_uri()}) as store:
        source = {"connection": "lake", "files": "v", "changes": "append"}
        view = Followed(store, "v", source, {"n": "int64"}, created_time="known")
        view.wait()
        log = store.log_predictions(store.register_model("risk"))
        log.add(store.get("v", {"id": 3}), [0.5])
        log.close()
        store.withdraw("load:l1", yes=True)
        put(folder / "day.csv", [2, 3], known)
        view.wait()
        doubts = store.changed_predictions("load:l1").incomplete
        if not is_stated:
            store.ingest("v", put(tmp_path / "day.csv", [2, 3], ""), replace="load:l2", yes=True)

        found = store.changed_predictions("load:l1")
        assert (found.corrected["v__n"].to_pylist(), found.incomplete) == ([30], [])
        assert ("dated by their arrival" in str(doubts)) != is_stated
