"""A run records the views that it reads, so the lineage of what it makes reaches their files."""

import asyncio
import copy
import datetime as dt
import itertools
import warnings
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import lineate
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from lineate import Entity, Service, View, aio, runs
from program import Lineate, serving

PRODUCT = Entity("product", {"id": "int64"})
NOW = dt.datetime.now(dt.UTC)
THEN = NOW - dt.timedelta(days=1)
KEYS = {"id": [1, 2]}
LABELS = pa.table({**KEYS, "event_timestamp": [NOW] * 2})
SCORES = pa.table({**KEYS, "at": [THEN] * 2, "score": [5, 9]})
NUMBERS = itertools.count()

pytestmark = pytest.mark.filterwarnings("ignore::lineate.DataWarning")


@pytest.fixture
def job(shared, tmp_path):
    """The names of a view with one loaded file, and of an empty view to compute. Each has a service of its name."""
    number = next(NUMBERS)
    reviews = View(f"reviews{number}", PRODUCT, {"score": "int64"}, event_time="at")
    mood = View(f"mood{number}", PRODUCT, {"score": "int64"}, event_time="at")
    shared.apply(Service(reviews.name, [reviews]), Service(mood.name, [mood]), quiet=True)
    pq.write_table(SCORES, tmp_path / "reviews.parquet")
    load = shared.ingest(reviews, tmp_path / "reviews.parquet")
    return SimpleNamespace(reviews=reviews.name, mood=mood.name, load=load, directory=tmp_path)


def predict(store, service):
    """Registers a model of a service, and logs two predictions. Returns the model and their ids."""
    model = store.register_model(service, datasets=[store.training_set(LABELS, service)])
    log = store.log_predictions(model)
    ids = log.add(store.get(model, KEYS), [0.1, 0.9])
    log.close()
    return model, ids


def loads_behind(store, node):
    return {one.title.replace("main/", "") for one in store.trace(node, all_loads=True).nodes if one.kind == "load"}


def assert_reaches_the_file(store, job):
    model, ids = predict(store, job.mood)
    assert job.load.node in loads_behind(store, model)
    (feature,) = store.explain(ids[0]).features.values()
    assert any(file.endswith("reviews.parquet") for file in feature.files), feature
    assert sorted(store.recall_predictions(job.load).predictions["prediction_id"].to_pylist()) == sorted(ids)
    plan = store.withdraw(job.load, plan=True)
    assert (plan.models, plan.possibly_affected) == ([model.node], [])


def inputs_of(run):
    return sorted(one.node.partition(":")[0] for one in run._message.inputs)


def in_thread(read):
    with ThreadPoolExecutor() as pool:
        return pool.submit(read).result()


READS = {
    "sql": lambda store, job: store.sql(f"SELECT * FROM {job.reviews}").to_pandas(),
    "first batch": lambda store, job: next(store.sql(f"SELECT * FROM {job.reviews}").batches(rows=1)),
    "history": lambda store, job: store.history(job.reviews).to_arrow(),
    "export": lambda store, job: store.export(job.reviews, job.directory / "all.parquet"),
    "batch": lambda store, job: store.get_batch(job.reviews),
    "preview": lambda store, job: store.preview(LABELS, service=job.reviews),
    "profile": lambda store, job: store.profile(job.reviews),
    "stream": lambda store, job: pa.table(store.history(job.reviews)),
    "thread": lambda store, job: in_thread(store.history(job.reviews).to_arrow),
}


@pytest.mark.parametrize("route", READS)
def test_what_a_run_loads_leads_to_the_file_that_it_read(shared, job, route):
    with shared.run("mood", code=""):
        READS[route](shared, job)
        shared.ingest(job.mood, SCORES)
    assert_reaches_the_file(shared, job)


@pytest.mark.parametrize("container", [iter, list])
def test_queries_that_are_chunks_of_a_load_lead_to_the_file_without_a_run(shared, job, container):
    queries = [shared.sql(f"SELECT id, at, score FROM {job.reviews} WHERE id = {key}") for key in (1, 2)]
    assert shared.ingest(job.mood, container([SCORES[:0], *queries])) == 2
    assert_reaches_the_file(shared, job)


def test_queries_that_are_chunks_of_labels_lead_to_the_file_without_a_run(shared, job):
    statement = f"SELECT id, now() AS event_timestamp, score FROM {job.reviews} WHERE id = "
    training = shared.training_set((shared.sql(f"{statement}{key}") for key in (1, 2)), job.mood)
    assert job.load.node in loads_behind(shared, training)


@pytest.mark.parametrize("route", ["sql", "history", "batch"])
def test_the_asynchronous_client_records_its_reads(shared, job, route):
    async def compute():
        store = aio.AsyncStore(shared)
        async with store.run("mood", code=""):
            if route == "sql":
                await store.sql(f"SELECT * FROM {job.reviews}").to_arrow()
            elif route == "history":
                assert [batch async for batch in store.history(job.reviews).batches()]
            else:
                await store.get_batch(job.reviews, KEYS)
            await store.ingest(job.mood, SCORES)

    asyncio.run(compute())
    assert_reaches_the_file(shared, job)


def test_a_batch_from_before_the_run_counts_when_its_rows_are_read(shared, job):
    batch = shared.get_batch(job.reviews)
    with shared.run("mood", code=""):
        batch.to_arrow()
        shared.ingest(job.mood, SCORES)
    assert_reaches_the_file(shared, job)


def test_a_history_that_is_loaded_without_a_run_keeps_its_lineage(shared, job):
    shared.ingest(job.mood, shared.history(job.reviews))
    assert_reaches_the_file(shared, job)


def test_a_preview_of_new_aggregates_reads_their_events(shared, job):
    clicks = View(f"{job.reviews}_clicks", PRODUCT, {"score": "int64"}, event_time="at", identity="row")
    shared.apply(clicks, quiet=True)
    job.load = shared.ingest(clicks, job.directory / "reviews.parquet")
    sums = lineate.Aggregates(f"{job.reviews}_sums", PRODUCT, clicks, {"total": lineate.Sum("score", over="7d")})
    with shared.run("mood", code=""):
        shared.preview(LABELS, sums)
        shared.ingest(job.mood, SCORES)
    assert_reaches_the_file(shared, job)


def test_a_batch_of_the_past_has_the_loads_that_were_served_then(shared, job):
    served_at = shared.get(job.reviews, KEYS).as_of
    shared.withdraw(job.load, yes=True)
    later = shared.ingest(job.reviews, [{"id": 1, "at": THEN, "score": 0}])
    with shared.run("mood", code=""):
        assert shared.get_batch(job.reviews, KEYS, at=served_at).to_arrow().column(-1).to_pylist() == [5, 9]
        made = shared.ingest(job.mood, SCORES)
    assert loads_behind(shared, made.node) & {job.load.node, later.node} == {job.load.node}


def test_a_batch_can_be_copied_although_it_knows_its_store(shared, job):
    batch = shared.get_batch(job.reviews, KEYS)
    assert copy.deepcopy([batch])[0].to_arrow() == batch.to_arrow()


def test_lookups_name_their_service_once(shared, job):
    with shared.run("mood", code="") as run:
        shared.get(job.reviews, KEYS)
        last_event = run._message.last_event
        shared.get(job.reviews, KEYS)
        assert (inputs_of(run), run._message.last_event) == (["service"], last_event)
        shared.ingest(job.mood, SCORES)
    model, _ = predict(shared, job.mood)
    assert shared.recall_predictions(job.load).undecided.num_rows == 2
    assert model.node in [one.node for one in shared.withdraw(job.load, plan=True).possibly_affected]


def test_a_failed_read_records_nothing_and_a_repeated_one_nothing_more(shared, job):
    with shared.run("mood", code="") as run:
        for failing in (f"SELECT nothing FROM {job.reviews}", f"SELECT 1 / (score - 9) FROM {job.reviews}"):
            with pytest.raises(lineate.LineateError):
                shared.sql(failing).to_arrow()
        with pytest.raises(lineate.LineateError):
            shared.get_batch(job.reviews, {"other": [1]})
        shared.sql("SELECT * FROM system.views").to_arrow()
        assert inputs_of(run) == []

        query = shared.sql(f"SELECT * FROM {job.reviews}")
        query.to_arrow()
        query.to_arrow()
        run.inputs(query)
        shared.ingest(job.mood, query)
        assert inputs_of(run) == ["run"]


def test_a_load_after_the_read_is_no_input(shared, job):
    with shared.run("mood", code=""):
        shared.history(job.reviews).to_arrow()
        later = shared.ingest(job.reviews, [{"id": 1, "at": NOW, "score": 0}])
        shared.ingest(job.mood, SCORES)
    predict(shared, job.mood)
    assert shared.recall_predictions(later).all_clear


def test_after_many_reads_a_run_names_the_view(shared, job, monkeypatch):
    monkeypatch.setattr(runs, "_RECORDED_READS", 2)
    with shared.run("mood", code="") as run:
        for score in range(5):
            last = shared.ingest(job.reviews, [{"id": 1, "at": THEN, "score": score}])
            shared.history(job.reviews).to_arrow()
        shared.ingest(job.mood, SCORES)
    assert inputs_of(run) == ["run", "run", "view"]
    predict(shared, job.mood)
    assert not shared.recall_predictions(last).all_clear


@pytest.mark.parametrize("is_read_first", [True, False])
def test_rows_that_a_run_pushes_are_no_all_clear(shared, job, is_read_first):
    with shared.run("mood", code=""):
        shared.get(job.mood, KEYS)
        shared.push(job.mood, SCORES)
        query = shared.sql(f"SELECT * FROM {job.reviews}")
        shared.push(job.mood, query.to_arrow() if is_read_first else query)
    predict(shared, job.mood)
    assert not shared.recall_predictions(job.load).all_clear


@pytest.mark.parametrize("version", ["0.9.0", "0.17.0", "0.18.0"])
def test_a_run_of_a_package_that_recorded_no_reads_prevents_an_all_clear(opened, tmp_path, monkeypatch, version):
    monkeypatch.setattr(runs, "environment", lambda: f"Python 3.11.7\nlineate=={version}\nnumpy==0.1.0")
    store, views = opened, [View(name, PRODUCT, {"score": "int64"}, event_time="at") for name in ("reviews", "mood")]
    store.apply(views[0], Service("mood", [views[1]]), quiet=True)
    with store.run("earlier", code=""):
        store.ingest("mood", SCORES[:1])
    bad = store.ingest("reviews", SCORES)
    with store.run("mood", code="") as run:
        store.ingest("mood", SCORES)
    log = store.log_predictions(store.register_model("m"))
    ids = log.add(store.get("mood", KEYS), [0.1, 0.9])
    log.close()
    store.withdraw(bad, yes=True)
    with store.run("later", code=""):
        store.ingest("mood", SCORES[1:])

    for found in (store.recall_predictions(bad), store.changed_predictions(bad)):
        assert [reason.split()[0] for reason in found.incomplete] == ([] if version == "0.18.0" else [run.node])

    # The advice of the answer lets a recall follow the run.
    Lineate(tmp_path, ("--addr", store.address)).json("link", run.node, "view:reviews", "--role", "used")
    found = store.recall_predictions(bad)
    assert sorted(found.undecided["prediction_id"].to_pylist()) == sorted(ids) and run.node not in repr(found)


@pytest.mark.parametrize("recorded_reads", [100, 0])
def test_a_lookup_of_the_past_has_the_loads_that_were_served_then(shared, job, monkeypatch, recorded_reads):
    monkeypatch.setattr(runs, "_RECORDED_READS", recorded_reads)
    served_at = shared.get(job.reviews, KEYS).as_of
    shared.withdraw(job.load, yes=True)
    with shared.run("mood", code=""):
        assert shared.get(job.reviews, KEYS, at=served_at).to_arrow().column(-1).to_pylist() == [5, 9]
        shared.ingest(job.mood, SCORES)
    predict(shared, job.mood)
    assert not shared.recall_predictions(job.load).all_clear


def test_the_labels_of_a_preview_are_an_input_but_no_training_data(shared, job):
    labelled = shared.training_set(LABELS, job.reviews)
    with shared.run("train", code="") as run:
        shared.preview(shared.sql(f"SELECT id, event_timestamp FROM {job.reviews}__dataset"), service=job.mood)
        model = run.model(job.mood)
        assert model.datasets == [] and job.load.node in loads_behind(shared, model)
        labelled.to_arrow()
        assert run.model(job.mood).datasets == [labelled.name]


def test_rows_that_only_another_connection_may_read_are_loaded_with_a_warning(tmp_path):
    with serving(tmp_path) as server:
        token = server.client.json("access", "grant", "admin", "--role", "operate")["token"]
        words = ("--token", token, "access", "grant", "ann", "--role", "write", "--project", "ours")
        with lineate.connect(server.address, project="theirs", token=token) as theirs:
            theirs.apply(View("reviews", PRODUCT, {"score": "int64"}, event_time="at"), quiet=True)
            theirs.ingest("reviews", SCORES)
            with lineate.connect(server.address, project="ours", token=token) as admin:
                admin.apply(View("mood", PRODUCT, {"score": "int64"}, event_time="at"), quiet=True)
            with lineate.connect(server.address, project="ours", token=server.client.json(*words)["token"]) as ours:
                history = theirs.history("reviews")
                with pytest.warns(lineate.DataWarning, match="lacks where these rows were read"):
                    assert ours.ingest("mood", history) == 2

                # In a run, the view that may be named is recorded, and the other one is tried once.
                both = theirs.sql("SELECT count(*) FROM reviews, ours.mood")
                with ours.run("mood", code="") as run, pytest.warns(lineate.DataWarning) as said:
                    both.to_arrow()
                    assert ours.ingest("mood", history, again=True) == 2
                (lacking,) = [str(one.message) for one in said if "lacks" in str(one.message)]
                assert "view:theirs/reviews" in lacking and loads_behind(ours, run) == {"load:ours/l2"}


def test_a_model_without_a_training_set_is_told_what_the_process_has_read(shared, job):
    training = shared.training_set(LABELS, job.reviews)
    training.to_arrow()
    with shared.run("train", code="") as run:
        with pytest.warns(lineate.DataWarning, match="has no training set") as said:
            assert run.model(job.mood).datasets == []
        assert f'`run.inputs("{training.node}", role="training")`' in str(said[0].message)
        run.inputs(training.node, role="training")
        with warnings.catch_warnings(action="error", category=lineate.DataWarning):
            assert run.model(job.mood).datasets == [training.name]


def test_a_model_of_other_inputs_needs_no_training_set(opened):
    opened.apply(View("reviews", PRODUCT, {"score": "int64"}, event_time="at"), quiet=True)
    with opened.run("train", code="") as run:
        with pytest.warns(lineate.DataWarning, match="or monitored; read its rows inside the `with` block$"):
            run.model("mood")
        opened.history("reviews").to_arrow()
        with warnings.catch_warnings(action="error", category=lineate.DataWarning):
            run.model("mood")
