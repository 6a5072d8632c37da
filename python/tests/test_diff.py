"""`diff` shows a difference in data, or says that there may be one, also where both sides name the same records."""

from datetime import UTC, datetime, timedelta

import pyarrow as pa
import pytest
from program import serving
from test_derived_views import eventually
from test_impact import PLAIN, Project, day, paid

pytestmark = pytest.mark.filterwarnings("ignore::lineate.DataWarning")

UNRECORDED = "a run or link names it as an input, but not the rows that it read"
ONE_SIDE = "which only one side may have read"


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with serving(tmp_path_factory.mktemp("diff")) as running:
        yield running


@pytest.fixture
def p(server, request) -> Project:
    name = request.node.name.removeprefix("test_")[:40].rstrip("_")
    return Project(server, name, [PLAIN % ("pay", "")], {"s": "[pay.amount]"})


def joined(p: Project, name: str = "s", **options):
    return p.store.training_set(pa.table({"id": [1, 2], "at": [day(20)] * 2}), "s", time="at", name=name, **options)


def caveats(p: Project, left: str, right: str) -> set[str]:
    """The same in Python, the command and the console, and in both directions."""
    found = p.store.diff(left, right)
    report, text = p.program.json("diff", left, right), p.program.run("diff", left, right, "--format", "text").stdout
    page = p.page("differences", left=found.left, right=found.right)
    assert (found.incomplete, report["incomplete"]) == (None, None)
    assert len(report["caveats"]) == len(found.caveats) == len(p.store.diff(right, left).caveats)
    for line, one in zip(found.caveats, report["caveats"], strict=True):
        assert line.endswith(one["text"]) and f"? {line}" in text and line in str(found) and one["text"] in page
    assert not found.caveats or "no difference" not in page
    return {line.replace(f"{p.name}/", "") for line in found.caveats}


def erase(p: Project, card: int) -> None:
    p.program.json("erase", "--entity", f"card={card}", "--order", "request", "--yes")


def test_an_erasure_between_two_sets_is_named(p):
    load = p.program.json("show", p.load("pay", paid(1, 1, 5), paid(2, 1, 6), paid(3, 1, 7)))["title"]
    taken = f"load:{load.rpartition('/')[2]}: an erasure took 1 row from it, {ONE_SIDE}"
    joined(p), joined(p)
    assert caveats(p, "dataset:s@v1", "dataset:s@v2") == set()
    erase(p, 3)
    joined(p), joined(p)
    assert caveats(p, "dataset:s@v2", "dataset:s@v3") == {taken}
    assert caveats(p, "dataset:s@v1", "dataset:s@v2") == caveats(p, "dataset:s@v3", "dataset:s@v4") == set()
    erase(p, 2)
    lost = "an erasure took its hashes, so its values were not compared"
    assert caveats(p, "dataset:s@v3", "dataset:s@v4") == {f"dataset:s@v3: {lost}", f"dataset:s@v4: {lost}"}
    assert not p.store.diff("dataset:s@v3", "dataset:s@v3")


def test_an_erasure_in_the_set_of_two_models_is_named(p):
    p.load("pay", paid(1, 1, 5), paid(2, 1, 6))
    made = joined(p)
    for _ in range(2):
        p.store.register_model("m", datasets=[made])
    erase(p, 2)
    p.store.register_model("m", datasets=[made])
    assert caveats(p, "model:m@v1", "model:m@v2") == set()
    assert "no difference" in p.page("differences", left=f"model:{p.name}/m@v1", right=f"model:{p.name}/m@v2")
    assert caveats(p, "model:m@v2", "model:m@v3") == {f"dataset:s@v1: an erasure took 1 row from it, {ONE_SIDE}"}


def test_a_base_model_is_compared_with_what_was_made_from_it(p):
    p.load("pay", paid(1, 1, 5), paid(2, 1, 6))
    made = joined(p)
    p.run("m", made.node)
    p.run("first", "model:m@v1")
    erase(p, 2)
    p.run("m", made.node, "model:m@v1")
    p.run("tuned", made.node, "model:m@v1")
    p.run("second", "model:m@v2")
    taken = {f"dataset:s@v1: an erasure took 1 row from it, {ONE_SIDE}"}
    assert caveats(p, "model:m@v1", "model:m@v2") == taken
    assert caveats(p, "model:m@v1", "model:tuned") == taken
    assert caveats(p, "model:first", "model:second") == taken
    p.run("resumed", made.node, "run:m@v1")
    assert caveats(p, "run:m@v1", "run:resumed") == taken
    assert not p.store.diff("model:m@v2", "model:m@v2") and not p.store.diff("run:m@v2", "run:m@v2")


def test_a_set_is_compared_with_one_that_took_its_labels(p):
    p.load("pay", paid(1, 1, 5), paid(2, 1, 6))
    joined(p, "a")
    p.load("pay", paid(1, 2, 7))
    p.store.training_set(p.store.sql('SELECT id, "at" FROM a__dataset'), "s", time="at", name="b")
    assert caveats(p, "dataset:a", "dataset:b") == {"dataset:b@v1: its values differ from dataset:a@v1 in pay__amount"}


def test_unsealed_pushes_between_two_runs_are_named(p):
    p.load("pay", paid(1, 1, 5))
    p.run("m", "view:pay")
    p.store.push("pay", [paid(1, 2, 6)])
    p.run("m", "service:s")
    pushed = f"view:pay@v1: rows were pushed to it that have no record yet, {ONE_SIDE}"
    named = {f"view:pay@v1: {UNRECORDED}", f"service:s@v1: {UNRECORDED}"}
    assert caveats(p, "model:m@v1", "model:m@v2") == named | {pushed}
    assert caveats(p, "run:m@v1", "run:m@v2") == named | {pushed}


def test_queries_of_the_same_rows_are_not_taken_as_equal(p):
    p.load("pay", paid(1, 1, 5), paid(2, 1, 6))
    for card in (1, 2):
        p.run("m", p.store.sql(f"SELECT * FROM pay WHERE id = {card}"))
    why = "a query records neither its statement nor its result, so the result was not compared"
    assert caveats(p, "model:m@v1", "model:m@v2") == {f"run:sql@v1: {why}", f"run:sql@v2: {why}"}
    # A training set has the hashes of the result.
    for _ in range(2):
        p.store.training_set(p.store.sql("SELECT id, ts AS at FROM pay ORDER BY id"), "s", time="at", name="s")
    assert caveats(p, "dataset:s@v1", "dataset:s@v2") == set()


def test_parts_of_a_seal_and_withdrawals_are_named(p):
    p.store.push("pay", [paid(1, 1, 5)])
    between = p.store.get("s", {"id": 1}).as_of
    p.store.push("pay", [paid(2, 1, 6)])
    joined(p), joined(p, snapshot=between), joined(p, "other", snapshot=between)
    (part,) = caveats(p, "dataset:s@v1", "dataset:s@v2")
    assert part.startswith("seal") and part.endswith("one side may have read before all of its rows were pushed")
    values = "dataset:other@v1: its values differ from dataset:s@v1 in pay__amount"
    assert caveats(p, "dataset:s@v1", "dataset:other") == {part, values}
    assert caveats(p, "dataset:s@v2", "dataset:other") == set()

    p.store.withdraw("view:pay", since=between, yes=True)
    joined(p)
    assert caveats(p, "dataset:s@v1", "dataset:s@v3") == {f"view:pay@v1: rows were withdrawn from it, {ONE_SIDE}"}
    mark = f"dataset:{p.name}/s@v1: made from withdrawn pushes to view:{p.name}/pay"
    assert p.store.diff("dataset:s@v1", "dataset:s@v3").withdrawals == [mark]

    load = p.program.json("show", p.load("pay", paid(1, 2, 7)))["title"]
    joined(p)
    p.store.withdraw(load, yes=True)
    assert f"! {load}: withdrawn" in p.program.run("diff", "dataset:s@v3", "dataset:s@v4", "--format", "text").stdout


def test_a_removed_set_is_not_taken_as_equal(p):
    p.load("pay", paid(1, 1, 5))
    first, second = (p.program.json("show", joined(p).node)["id"] for _ in range(2))
    p.store.remove("dataset:s@v1", yes=True)
    removed = f"dataset:{p.name}/s@v1: it was removed, so its values were not compared"
    assert p.store.diff(first, second).caveats == [removed]


def test_a_retention_between_two_sets_is_named(p):
    p.load("pay", paid(1, 1, 5), {"id": 2, "ts": datetime.now(UTC) - timedelta(days=1), "amount": 6})
    joined(p)
    view = PLAIN % ("pay", ", ttl: 30d, retention: 30d")
    p.store.apply(f"project: {p.name}\nviews: [{view}]\nservices: [{{name: s, features: [pay.amount]}}]", yes=True)
    p.store.retire("service:s@v1", yes=True)
    eventually(lambda: p.store.history("pay").to_arrow().num_rows, lambda rows: rows == 1)
    joined(p)
    assert caveats(p, "dataset:s@v1", "dataset:s@v2") == {f"view:pay@v1: its retention has removed rows, {ONE_SIDE}"}
