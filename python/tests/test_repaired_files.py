"""The predictions that a bad file of a watched folder has changed, after its repair."""

from pathlib import Path

import pytest
from followed import Followed, store_with

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore::lineate.DataWarning")]

TOTALS = """
project: shop
views: [{name: sums, entity: thing, events: v, aggregates: [{name: n, sum: n, over: [all]}]}]
services: [{name: totals, features: [sums.n_all]}]
"""


@pytest.mark.parametrize(("identity", "repaired"), [(["n"], "part-1"), ("row", "part-1-fixed")])
def test_a_repair_is_named_until_it_replaces_the_load_and_then_counts_once(
    tmp_path: Path, identity: str | list[str], repaired: str
) -> None:
    folder = tmp_path / "lake" / "v"
    folder.mkdir(parents=True)

    def put(name: str, *keys: int) -> Path:
        path = folder / f"{name}.csv"
        path.write_text("id,at,n\n" + "".join(f"{key},2024-01-01T00:00:00Z,{key}0\n" for key in keys))
        return path

    good = put("part-0", 1)
    put("part-1", 2)  # It was cut off before the row of key 3.
    with store_with(tmp_path / "store", {"name": "lake", "url": folder.parent.as_uri()}) as store:
        source = {"connection": "lake", "files": "v", "changes": "append"}
        view = Followed(store, "v", source, {"n": "int64"}, identity=identity)
        store.apply(TOTALS, quiet=True)
        model = store.register_model("risk")

        def score(name: str) -> None:
            view.wait()
            log = store.log_predictions(model)
            log.add(store.get("totals", {"id": [3]}), [0.5], ids=[name])
            log.close()

        score("harmed")
        store.withdraw("load:l1", file="part-1.csv", yes=True)
        put("part-10", 4)
        view.wait()
        assert store.changed_predictions("load:l1").all_clear

        repair = put(repaired, 2, 3)
        score("unharmed")
        [why] = store.changed_predictions("load:l1").incomplete
        assert f"{repaired}.csv of load:l4 may repair" in why

        store.withdraw("load:l4", file=repair.name, yes=True)
        store.ingest("v", [good, repair], replace="load:l2", yes=True)
        found = store.changed_predictions("load:l1")
        assert found.corrected.to_pylist() == [{"prediction_id": "harmed", "id": 3, "sums__n_all": 30}]
        assert not found.incomplete and not found.undecided
