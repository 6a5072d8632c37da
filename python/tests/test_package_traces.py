"""Traces that can be read, the lineage of queries, and retiring and removing what is old."""

import asyncio
import datetime as dt
import re

import lineate
import pytest
from lineate import Entity, Service, View, _wire, aio
from program import Lineate

CARD = Entity("card", {"id": "int64"})
START = dt.datetime(2024, 1, 1, tzinfo=dt.UTC)
LABELS = [{"id": 1, "event_timestamp": START + dt.timedelta(days=400)}]
LOADS = 66
"""More than a collection has."""

pytestmark = pytest.mark.filterwarnings("ignore::lineate.DataWarning")


def row(day, **features):
    return {"id": 1, "ts": START + dt.timedelta(days=day), **(features or {"x": float(day)})}


def define(store, name, features=("x",)):
    """A view, and a service of the same name."""
    view = View(name, CARD, dict.fromkeys(features, "float64"), event_time="ts")
    store.apply(view, Service(name, [view]), quiet=True, yes=True)


def titles(store, node, kind, **options):
    return {one.title for one in store.trace(node, **options).nodes if one.kind == kind}


@pytest.fixture
def program(shared, tmp_path):
    return Lineate(tmp_path, ("--addr", shared.address))


@pytest.fixture(scope="module")
def model(shared):
    """Trained on daily loads, with the training set made inside of its run. Nine loads have a run."""
    define(shared, "daily")
    for day in range(LOADS):
        if day < 9:
            with shared.run("etl", code="c"):
                shared.ingest("daily", row(day), name=f"day-{day}")
        else:
            shared.ingest("daily", row(day), name=f"day-{day}")
    with shared.run("train", parameters={"trees": 1}) as run:
        shared.training_set(LABELS, "daily")
        run.parameters(trees=2)
        return run.model("daily", {"f": b"x"})


@pytest.mark.long
def test_the_loads_of_a_view_are_one_line_or_all_in_order(shared, program, model):
    for tree in (str(shared.trace(model)), program.run("trace", "model:daily").stdout):
        assert re.search(rf"{LOADS} loads of main/daily@v1  {LOADS} rows  first l\d+ on ", tree), tree
        assert f"{LOADS} sources  {LOADS} rows  first day-0, last day-{LOADS - 1}" in tree
        assert "9 runs of main/etl  first v1" in tree and "lists each" in tree
        assert len(tree.splitlines()) < 16 and "collection" not in tree
    for tree in (str(shared.trace(model, all_loads=True)), program.run("trace", "model:daily", "--all").stdout):
        assert re.findall(r"day-(\d+)", tree) == [str(day) for day in range(LOADS)]
        assert "collection" not in tree and "lists each" not in tree
    down = str(shared.trace("view:daily", down=True))
    assert f"{LOADS} loads of main/daily@v1" in down and "model:main/daily@v1" in down and "collection" not in down
    kinds = [node["kind"] for node in program.json("trace", "model:daily")["nodes"]]
    assert (kinds.count("load"), kinds.count("collection")) == (LOADS, 2)


def test_the_picture_runs_one_way_and_folds_loads(shared, model):
    picture = shared.trace(model)._repr_html_()
    x = {title: int(left) for title, left in re.findall(r"<title>([^<]*)\n[^<]*</title><rect x=.(\d+)", picture)}
    loads, sources = f"{LOADS} loads", f"{LOADS} sources"
    assert x[sources] == x["9 runs of main/etl"] < x[loads]
    by_kind = dict(re.findall(r"\n(\w+), [^<]*</title><rect x=.(\d+)", picture))
    order = [int(by_kind[kind]) for kind in ("view", "load", "dataset", "model")]
    assert order == sorted(set(order)) and order[2] < x["main/train@v1"] < order[3]
    assert picture.count("<rect") == 9
    assert shared.trace(model, all_loads=True)._repr_html_().count("<rect") > 2 * LOADS


def test_show_has_a_run_as_it_is_now(program, model):
    for node in ("model:daily", "run:train"):
        text = program.run("show", node).stdout
        assert re.search(r"state +completed", text) and "trees=2" in text and "more lines, see" in text, text
        assert not any(blemish in text for blemish in ("\\u{", "started", "run_event", "trees=1")), text
    shown = program.json("show", "model:daily")
    assert (shown["run_state"], shown["related"][0]["fields"]["state"]) == ("completed", "started")


def test_a_load_of_a_query_leads_to_the_rows_that_it_read(shared, program, model):
    define(shared, "total")
    shared.push("daily", row(100))
    statement = "SELECT id, max(ts) AS ts,\n  sum(x) AS x FROM daily__history GROUP BY id"
    query = shared.sql(statement)
    assert query.to_arrow()["x"].to_pylist() == [sum(range(LOADS)) + 100]
    # A query keeps the moment at which it was first used.
    shared.ingest("daily", row(101), name="late")
    runs = program.json("run", "list")
    shared.plan_ingest("total", query)
    program.json("ingest", "total", "--sql", statement, "--plan")
    assert program.json("run", "list") == runs

    assert shared.ingest("total", query) == 1
    assert shared.get("total", {"id": 1}).to_arrow()["total__x"].to_pylist() == [sum(range(LOADS)) + 100]
    trace = shared.trace(shared.training_set(LABELS, "total"))
    kinds = [node.kind for node in trace.nodes]
    assert (kinds.count("load"), kinds.count("seal")) == (LOADS + 1, 1)
    assert "view:main/daily@v1" in trace.tree and " ".join(statement.split()) in trace.tree
    assert "late" not in {node.note for node in trace.nodes}

    load = f"load:l{program.json('ingest', 'total', '--sql', statement)['load_id']}"
    assert "late" in {node.note for node in shared.trace(load).nodes}
    assert load.replace(":", ":main/") in titles(shared, "view:daily", "load", down=True)
    with pytest.raises(lineate.LineateError, match="[Dd]ivide by zero"):
        shared.ingest("total", shared.sql("SELECT id, ts, 1 / (id - 1) AS x FROM daily__history"))
    assert shared.verify(load)

    for earlier in (
        "daily AT (SNAPSHOT => 'daily')",
        f"daily FOR SYSTEM_TIME AS OF '{shared.dataset('daily').snapshot.isoformat()}'",
    ):
        load = program.json("ingest", "total", "--sql", f"SELECT id, ts, x FROM {earlier}")["load_id"]
        kinds = [node.kind for node in shared.trace(f"load:l{load}").nodes]
        assert (kinds.count("load"), kinds.count("seal")) == (LOADS + 1, 0), earlier


def test_labels_of_a_query_lead_to_what_it_read_and_keep_the_service_of_a_model(shared, program, model):
    define(shared, "other")
    shared.ingest("other", row(1))
    labels = "SELECT id, event_timestamp FROM daily__dataset"
    with shared.run("again") as run:
        shared.training_set(shared.sql(labels), "other")
        made = run.model("other")
    assert titles(shared, made, "dataset") == {"dataset:main/other@v1", "dataset:main/daily@v1"}
    assert shared.get(made, {"id": 1}).to_arrow()["other__x"].to_pylist() == [1.0]

    joined = "SELECT * FROM training_set((SELECT id, now() AT TIME ZONE 'UTC' AS event_timestamp FROM other), 'daily')"
    program.json("run", "start", "by_hand")
    program.json("dataset", "create", "joined", "--service", "other", "--spine-sql", joined, "--run", "by_hand")
    assert titles(shared, "dataset:joined", "service") == {"service:main/other@v1", "service:main/daily@v1"}
    assert "run:main/by_hand@v1" in titles(shared, "dataset:joined", "run")

    async def by_key():
        store = aio.AsyncStore(shared)
        return await store.training_set(store.sql("SELECT id, ts FROM daily WHERE id = 1"), "other", name="one")

    assert "view:main/daily@v1" in titles(shared, asyncio.run(by_key()), "view")
    query = shared.sql("SELECT id, ts FROM daily")
    with shared.run("frames") as run:
        run.inputs(query)
        framed = shared.training_set(query.to_pandas(), "other", name="framed")
    assert "view:main/daily@v1" in titles(shared, framed, "view")


def test_a_retired_service_is_not_fed_and_its_training_sets_stay(shared, program):
    define(shared, "old", ("x", "y"))
    shared.ingest("old", row(1, x=1.0, y=1.0))
    learned = shared.training_set(LABELS, "old")
    shared.promote(shared.register_model("old", datasets=[learned]), "production")
    define(shared, "old")
    with pytest.raises(lineate.InvalidError, match=re.escape('`store.retire("view:old@v1")`')):
        shared.ingest("old", row(2))
    with pytest.raises(lineate.ConflictError, match="serves model:old@v1, which has the alias `production`"):
        shared.retire("view:old@v1", yes=True)
    shared.remove("model:old@production", yes=True)
    with pytest.raises(lineate.ConflictError, match=r"`cascade=True` removes them, too; `store.retire\("):
        shared.remove("service:old@v1", yes=True)
    for node, why in [("view:old@v2", "always gets them"), ("dataset:old", "name a service")]:
        with pytest.raises(lineate.LineateError, match=why):
            shared.retire(node, yes=True)
    with pytest.raises(lineate.ConflictError, match="was not confirmed"):
        shared.retire("service:old@v1")
    assert "use --yes" in program.run("retire", "service:old@v1").stderr
    assert shared.retire("service:old", plan=True) == ["service:main/old@v1", "service:main/old@v2"]

    retired = program.json("retire", "view:old@v1", "--yes")
    assert retired["retired"] == ["service:main/old@v1"] and "old@v1 gets no more rows" in retired["effects"][0]
    assert shared.ingest("old", row(2)) == 1 and shared.history("old@v1").to_arrow().num_rows == 1
    assert learned.verify() and shared.verify("model:old") and shared.dataset("old").to_arrow().num_rows == 1
    assert "(retired)" in str(shared.trace("model:old")) and program.json("show", "service:old@v1")["retired"]
    joined = "SELECT * FROM training_set((SELECT id, event_timestamp FROM old__dataset), 'old@v1')"
    for ask in (
        lambda: shared.get("model:old", {"id": 1}),
        lambda: shared.training_set(LABELS, "old@v1"),
        lambda: shared.sql(joined).to_arrow(),
    ):
        with pytest.raises(lineate.LineateError, match="old@v1 is retired, and answers no more; use old@v2"):
            ask()

    assert shared.retire("service:old", yes=True) == ["service:main/old@v2"]
    define(shared, "old")
    assert "main/old@v3" in shared.services()
    assert shared.get("old", {"id": 1}).to_arrow()["old__x"].to_pylist() == [2.0]


def test_a_cascade_removes_what_it_showed_and_nothing_else(shared, program):
    define(shared, "scratch")
    shared.ingest("scratch", row(1))
    shared.promote(shared.register_model("scratch", datasets=[shared.training_set(LABELS, "scratch")]), "trial")
    everything = [f"{kind}:main/scratch@v1" for kind in ("view", "service", "dataset", "model")]
    everything.append("model:main/scratch@trial")
    assert program.json("remove", "view:scratch", "--cascade", "--plan")["removed"] == everything

    shared.training_set(LABELS, "scratch")
    request = _wire.RemoveRequest(node="view:scratch", cascade=True, confirmed=everything)
    with pytest.raises(lineate.ConflictError, match="nothing was removed: dataset:main/scratch@v2 would be, too"):
        shared._client.change("Lineage.Remove", request)
    views = set(shared.views())
    assert shared.remove("view:scratch", cascade=True, yes=True) == [*everything, "dataset:main/scratch@v2"]
    assert views - set(shared.views()) == {"main/scratch@v1"} and "main/scratch@v2" not in shared.datasets()

    with lineate.connect(shared.address, project="sandbox") as sandbox:
        define(sandbox, "v")
        sandbox.apply(View("w", Entity("thing", {"k": "int64"}), {"x": "int64"}), quiet=True)
        assert sandbox.remove("entity:thing", cascade=True, yes=True) == ["view:sandbox/w@v1", "entity:sandbox/thing"]
        with pytest.raises(lineate.ConflictError, match="main is the default project"):
            sandbox.remove("project:main", cascade=True, yes=True)
        planned = sandbox.remove("project:sandbox", cascade=True, plan=True)
        assert planned == ["view:sandbox/v@v1", "service:sandbox/v@v1", "project:sandbox"]
        assert sandbox.remove("project:sandbox", cascade=True, yes=True) == planned
    assert views - set(shared.views()) == {"main/scratch@v1"} and shared.verify()


@pytest.mark.long
def test_a_folded_tree_covers_more_records_than_a_page(opened, tmp_path):
    define(opened, "busy")
    for load in range(40):
        folder = tmp_path / f"load-{load}"
        folder.mkdir()
        for key in range(load * 256, (load + 1) * 256):
            (folder / f"{key}.csv").write_text(f"id,ts,x\n{key},{START.isoformat()},1.5\n")
        opened.ingest("busy", folder)
    assert "not complete: 10000 nodes" in str(opened.trace("view:busy", all_loads=True))
    tree = str(opened.trace("view:busy"))
    assert "10,240 sources  10,240 rows" in tree and "not complete" not in tree, tree
    names = ["busy", *(f"other{number}" for number in range(60))]
    views = [View(name, CARD, {"x": "float64"}, event_time="ts") for name in names]
    opened.apply(Service("wide", views), quiet=True, yes=True)
    totals = str(opened.trace("service:wide"))
    assert len(totals.splitlines()) < 10, totals
    for expected in ("61 views", "40 loads of main/busy", "10,240 sources of main/busy  10,240 rows"):
        assert expected in totals, totals
