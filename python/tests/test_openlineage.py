"""Jobs report to a store with the client of OpenLineage, as it is."""

import datetime
import gzip
import itertools
import json
import urllib.error
import urllib.parse
import urllib.request
import uuid
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
import stock
from marquez_client import MarquezClient
from marquez_client.errors import APIError
from openlineage.client import OpenLineageClient
from openlineage.client.event_v2 import Dataset, DatasetEvent, InputDataset, Job, OutputDataset, Run, RunEvent, RunState
from openlineage.client.facet_v2 import (
    column_lineage_dataset,
    dataset_version_dataset,
    execution_parameters_run,
    job_type_job,
    lifecycle_state_change_dataset,
    parent_run,
    processing_engine_run,
    schema_dataset,
    source_code_location_job,
)
from openlineage.client.serde import Serde
from openlineage.client.transport.http import ApiKeyTokenProvider, HttpCompression, HttpConfig, HttpTransport
from program import Lineate, serving

DATABASE = "postgres://db:5432"
EVENTS = Path(__file__).with_name("events")
TIMES = (f"2026-03-01T10:{second // 60:02}:{second % 60:02}Z" for second in range(3_600))


def client(server, **options) -> OpenLineageClient:
    retry = {"total": 0}
    config = HttpConfig(url=f"http://{server.address}", timeout=60, retry=retry, **options)
    return OpenLineageClient(transport=HttpTransport(config))


def event(
    state: RunState, job: str, run: str, inputs=(), outputs=(), job_facets=None, run_facets=None, namespace="prod"
) -> RunEvent:
    return RunEvent(
        eventTime=next(TIMES),
        eventType=state,
        run=Run(run, run_facets or {}),
        job=Job(namespace, job, job_facets or {}),
        inputs=[name if isinstance(name, InputDataset) else InputDataset(DATABASE, name) for name in inputs],
        outputs=[name if isinstance(name, OutputDataset) else OutputDataset(DATABASE, name) for name in outputs],
        producer="https://example.com/jobs",
    )


def post(server, body: bytes, path: str = "", **headers: str) -> int:
    url = f"http://{server.address}/api/v1/lineage{path}"
    request = urllib.request.Request(url, body, {"Content-Type": "application/json", **headers})
    try:
        with urllib.request.urlopen(request, timeout=60) as answer:
            return answer.status
    except urllib.error.HTTPError as refusal:
        return refusal.code


def size(server) -> int:
    return server.client.json("ledger", "checkpoint")["size"]


def ancestors(server, node: str) -> set[str]:
    """What a node was made from: the locations of data, and the titles of all else."""
    nodes = server.client.json("trace", node)["nodes"]
    return {node.get("note", node["title"]) for node in nodes}


def test_jobs_fill_the_gap_above_the_files(served, tmp_path):
    load, clean = str(uuid.uuid4()), str(uuid.uuid4())
    jobs = client(served, compression=HttpCompression.GZIP)
    jobs.emit(event(RunState.START, "Load-Orders", load, ["shop.orders"]))
    jobs.emit(event(RunState.COMPLETE, "Load-Orders", load, ["shop.orders"], ["lake.orders"]))
    source = column_lineage_dataset.InputField(DATABASE, "lake.orders", "amount")
    columns = {"total": column_lineage_dataset.Fields([source])}
    totals = OutputDataset(
        DATABASE, "lake.totals", facets={"columnLineage": column_lineage_dataset.ColumnLineageDatasetFacet(columns)}
    )
    # What is declared at the start was written when the run is complete.
    jobs.emit(event(RunState.START, "totals", clean, ["lake.orders"], [totals]))
    jobs.emit(event(RunState.COMPLETE, "totals", clean))

    sales = tmp_path / "sales.csv"
    sales.write_text("sku,site,at,sold\nsku0,7,2013-06-01T00:00:00Z,3\n")
    loaded = served.client.json("ingest", "sales", sales, "--run", clean)
    made_from = ancestors(served, loaded["record"])
    orders = {f"{DATABASE}/{name}" for name in ("shop.orders", "lake.orders")}
    assert orders | {"run:shop/load_orders@v1", "run:shop/totals@v1"} <= made_from
    assert f"{DATABASE}/lake.totals" not in made_from

    written = served.client.json("trace", "run:totals", "--down")["nodes"]
    lake = next(node["id"] for node in written if node.get("note") == f"{DATABASE}/lake.totals")
    edges = served.client.json("trace", lake)["edges"]
    assert [edge["role"] for edge in edges if edge.get("certainty") == "claimed"] == ["was_derived_from"]


def test_an_event_says_who_ran_what(served):
    parent, run = str(uuid.uuid4()), str(uuid.uuid4())
    link = parent_run.ParentRunFacet(parent_run.Run(parent), parent_run.Job("prod", "Nightly"))
    parameters = [execution_parameters_run.ExecutionParameter(key="day", value="2026-03-01")]
    location = source_code_location_job.SourceCodeLocationJobFacet("git", "https://example.com/jobs", version="abc123")
    client(served).emit(
        event(
            RunState.RUNNING,
            "score",
            run,
            job_facets={"sourceCodeLocation": location},
            run_facets={
                "parent": link,
                "processing_engine": processing_engine_run.ProcessingEngineRunFacet("4.1", "Spark"),
                "executionParameters": execution_parameters_run.ExecutionParametersRunFacet(parameters),
            },
        )
    )
    runs = {run["job"]: run for run in served.client.json("run", "list")["runs"]}
    score = runs["score"]
    assert (score["id"], score["state"], score["parent"]) == (run, "running", "run:shop/nightly@v1")
    assert (score["code"], score["environment"]) == ("abc123", "Spark 4.1")
    assert score["parameters"] == {"day": "2026-03-01"}


def test_an_event_counts_once_and_in_any_order(served):
    run = str(uuid.uuid4())
    first, last = (
        Serde.to_json(event(state, "daily", run, ["t"], outputs)).encode()
        for state, outputs in ((RunState.START, []), (RunState.COMPLETE, ["t"]))
    )
    assert post(served, last) == 201
    once = size(served)
    assert post(served, last) == 201
    assert size(served) == once
    assert post(served, first) == 201
    # Only the event: the run goes on reading the version that it read before, and not the one that it wrote.
    assert size(served) == once + 1
    state = next(run["state"] for run in served.client.json("run", "list")["runs"] if run["job"] == "daily")
    assert state == "completed"
    assert post(served, b"[" + first + b"," + last + b"]", "/batch") == 204
    assert post(served, b"[" + first + b",{}]", "/batch") == 200
    assert size(served) == once + 1


def below(server, job: str) -> dict[str, str]:
    """The data that the newest run of a job wrote: its ids and names."""
    nodes = server.client.json("trace", f"run:{job}", "--down")["nodes"]
    return {node["id"]: node["note"].removeprefix(f"{DATABASE}/") for node in nodes if node["kind"] == "source"}


def above(server, job: str, kind: str, *options: str) -> dict[str, str]:
    """What the newest run of a job was made from, of one kind: ids and titles."""
    runs = server.client.json("run", "list", *options)["runs"]
    last = next(run["last_event"] for run in runs if run["job"] == job)
    nodes = server.client.json("trace", last, *options)["nodes"]
    return {node["id"]: node["title"] for node in nodes if node["kind"] == kind}


def test_a_table_that_is_dropped_gets_no_version(served):
    def changed(name: str, change: str) -> OutputDataset:
        facet = lifecycle_state_change_dataset.LifecycleStateChangeDatasetFacet(
            lifecycle_state_change_dataset.LifecycleStateChange(change)
        )
        return OutputDataset(DATABASE, name, facets={"lifecycleStateChange": facet})

    run = str(uuid.uuid4())
    declared = [changed("tidy.old", "DROP"), changed("tidy.again", "DROP"), "tidy.staging"]
    written = ["tidy.old", changed("tidy.again", "CREATE"), changed("tidy.staging", "DROP"), "tidy.new"]
    client(served).emit(event(RunState.START, "tidy", run, outputs=declared))
    client(served).emit(event(RunState.COMPLETE, "tidy", run, outputs=written))
    assert set(below(served, "tidy").values()) == {"tidy.again", "tidy.new"}


def test_outputs_do_not_depend_on_the_order_of_events(served):
    jobs = client(served)
    for number, order in enumerate(itertools.permutations(range(3))):
        job, run = f"late{number}", str(uuid.uuid4())
        events = (
            event(RunState.START, job, run, outputs=[f"{job}.declared"]),
            event(RunState.RUNNING, job, run),
            event(RunState.COMPLETE, job, run, outputs=[f"{job}.written"]),
        )
        for place in order:
            jobs.emit(events[place])
        assert sorted(below(served, job).values()) == [f"{job}.declared", f"{job}.written"], order
    for number, order in enumerate(itertools.permutations(range(2))):
        job, run = f"failed{number}", str(uuid.uuid4())
        events = (event(RunState.START, job, run, outputs=["never"]), event(RunState.FAIL, job, run, outputs=["never"]))
        for place in order:
            jobs.emit(events[place])
        assert below(served, job) == {}, order


def typed(processing: str | None) -> dict:
    """The facets of a job that says how it processes its data."""
    return {"jobType": job_type_job.JobTypeJobFacet(processing, "SPARK")} if processing else {}


def origins(server, table: str) -> set[str]:
    """The jobs whose version of a table a new run reads."""
    client(server).emit(event(RunState.COMPLETE, "reader", str(uuid.uuid4()), [table]))
    runs = above(server, "reader", "run").values()
    return {title.removeprefix("run:shop/").split("@")[0] for title in runs} - {"reader"}


@pytest.mark.parametrize("processing", ["BATCH", pytest.param(None, marks=pytest.mark.long)])
@pytest.mark.parametrize("end", [RunState.FAIL, pytest.param(RunState.ABORT, marks=pytest.mark.long)])
def test_a_run_that_fails_is_not_the_origin_of_a_table(served, processing, end):
    jobs, table = client(served), f"orders.{processing}.{end.value}"
    jobs.emit(event(RunState.COMPLETE, "good", str(uuid.uuid4()), outputs=[table]))
    states = (RunState.START, RunState.RUNNING, RunState.RUNNING, end, RunState.OTHER)
    for order in ((0, 1, 1, 3), (0, 1, 2, 3, 4), (1, 0, 3), (1, 3, 0), (3, 2, 1, 0), (4, 3), (0, 3, 1, 3)):
        run = str(uuid.uuid4())
        events = [event(state, "bad", run, outputs=[table], job_facets=typed(processing)) for state in states]
        for place in order:
            jobs.emit(events[place])
        assert origins(served, table) == {"good"}, order
        if processing or order == (0, 1, 1, 3):
            assert below(served, "bad") == {}, order


@pytest.mark.parametrize("processing", ["BATCH", None])
def test_a_batch_job_has_written_when_it_is_complete(served, processing):
    jobs, run, table = client(served), str(uuid.uuid4()), f"bills.{processing}"
    jobs.emit(event(RunState.COMPLETE, "good", str(uuid.uuid4()), outputs=[table]))
    jobs.emit(event(RunState.START, "slow", run, job_facets=typed(processing)))
    jobs.emit(event(RunState.RUNNING, "slow", run, outputs=[table]))
    assert origins(served, table) == {"good"}
    jobs.emit(event(RunState.COMPLETE, "slow", run))
    assert origins(served, table) == {"slow"}
    # What it wrote stays if a repetition in the same run fails.
    jobs.emit(event(RunState.FAIL, "slow", run))
    assert origins(served, table) == {"slow"}


def test_outputs_of_a_batch_job_count_in_any_event_and_order(served):
    jobs = client(served)
    for number, order in enumerate(itertools.permutations(range(3))):
        job, run = f"batch{number}", str(uuid.uuid4())
        states = (RunState.START, RunState.RUNNING, RunState.COMPLETE)
        events = [event(one, job, run, outputs=[f"{job}.{one.value}"], job_facets=typed("BATCH")) for one in states]
        for place in order * 2:
            jobs.emit(events[place])
        assert sorted(below(served, job).values()) == sorted(f"{job}.{state.value}" for state in states), order


def test_a_streaming_job_writes_while_it_runs(served):
    jobs, run = client(served), str(uuid.uuid4())
    jobs.emit(event(RunState.START, "flink", run, outputs=["topic"], job_facets=typed("STREAMING")))
    assert origins(served, "topic") == set()
    jobs.emit(event(RunState.RUNNING, "flink", run))
    assert origins(served, "topic") == {"flink"}
    jobs.emit(event(RunState.ABORT, "flink", run))
    assert origins(served, "topic") == {"flink"}
    # Without the facet, it shows in the events.
    for job, states in (("bare", [RunState.RUNNING]), ("steady", [RunState.START, RunState.RUNNING, RunState.RUNNING])):
        run = str(uuid.uuid4())
        for state in states:
            jobs.emit(event(state, job, run, outputs=["topic"]))
        assert origins(served, "topic") == {job}


def test_a_run_never_reads_what_it_wrote_itself(served):
    run = str(uuid.uuid4())
    jobs = client(served)
    jobs.emit(event(RunState.COMPLETE, "rewrite", run, outputs=["ledger"]))
    jobs.emit(event(RunState.START, "rewrite", run, ["ledger"]))
    written, read = below(served, "rewrite").keys(), above(served, "rewrite", "source").keys()
    assert len(written) == len(read) == 1 and written != read
    jobs.emit(event(RunState.COMPLETE, "audit", str(uuid.uuid4()), ["ledger"]))
    assert written <= above(served, "audit", "source").keys()


def test_a_run_reads_what_was_written_before_it_began(served):
    """Also if its start is reported before the end of the run that wrote it, as dbt does it, which reports everything at the end."""
    jobs = client(served)

    def runs(reader: str) -> set[str]:
        return set(above(served, reader, "run").values())

    for number in (1, 2):
        collect, total = str(uuid.uuid4()), str(uuid.uuid4())
        events = [
            event(RunState.START, "collect", collect, outputs=["collected"]),
            event(RunState.COMPLETE, "collect", collect),
            event(RunState.START, "total", total, ["collected"]),
            event(RunState.COMPLETE, "total", total),
        ]
        for place in (0, 2, 1, 3, 2):
            jobs.emit(events[place])
        assert runs("total") == {f"run:shop/collect@v{number}", f"run:shop/total@v{number}"}

    collect, glance = str(uuid.uuid4()), str(uuid.uuid4())
    jobs.emit(event(RunState.START, "collect", collect, outputs=["collected"]))
    jobs.emit(event(RunState.START, "glance", glance, ["collected"]))
    jobs.emit(event(RunState.COMPLETE, "collect", collect))
    jobs.emit(event(RunState.COMPLETE, "glance", glance, ["collected"]))
    assert runs("glance") == {"run:shop/collect@v2", "run:shop/glance@v1"}


def test_a_version_that_is_known_at_the_end_is_found(served):
    def at(kind: type, version: str):
        facet = dataset_version_dataset.DatasetVersionDatasetFacet(datasetVersion=version)
        return kind(DATABASE, "iceberg", facets={"version": facet})

    jobs, run = client(served), str(uuid.uuid4())
    jobs.emit(event(RunState.START, "append", run, outputs=[at(OutputDataset, "5")]))
    jobs.emit(event(RunState.RUNNING, "append", run))
    jobs.emit(event(RunState.COMPLETE, "append", run, outputs=[at(OutputDataset, "6")]))
    jobs.emit(event(RunState.COMPLETE, "read_new", str(uuid.uuid4()), [at(InputDataset, "6")]))
    jobs.emit(event(RunState.COMPLETE, "read_old", str(uuid.uuid4()), [at(InputDataset, "5")]))
    assert "run:shop/append@v1" in above(served, "read_new", "run").values()
    assert "run:shop/append@v1" not in above(served, "read_old", "run").values()


def test_the_datasets_of_an_event_are_written_together(served):
    def files() -> int:
        return sum(path.is_file() for path in (served.directory / "store").rglob("*"))

    before, count = files(), 1_000
    client(served).emit(event(RunState.COMPLETE, "wide", str(uuid.uuid4()), [f"part{part}" for part in range(count)]))
    # Each file is a sync of its own.
    assert files() - before < count / 2


@pytest.mark.long
def test_an_event_reads_no_more_than_the_first_ones(tmp_path):
    def progress(run: str) -> bytes:
        return Serde.to_json(event(RunState.RUNNING, "stream", run, ["clicks"], ["sessions"])).encode()

    stock.prepare(Lineate(tmp_path))
    with serving(tmp_path, LINEATE_LOG="lineate=debug") as server:

        def read_for_events(run: str, count: int) -> int:
            before = server.reports_read()
            assert {post(server, progress(run)) for _ in range(count)} == {201}
            return server.reports_read() - before

        new, old = (str(uuid.uuid4()) for _ in range(2))
        with ThreadPoolExecutor(16) as pool:
            assert set(pool.map(lambda sent: post(server, sent), [progress(old) for _ in range(200)])) == {201}
        for run in (new, old):
            read_for_events(run, 2)
        assert 0 < read_for_events(old, 5) <= 2 * read_for_events(new, 5)


def test_a_dataset_is_known_before_a_job_reads_it(served):
    dataset = DatasetEvent(eventTime=next(TIMES), dataset=Dataset("s3://bucket", "raw"), producer="https://example.com")
    client(served).emit(dataset)
    before = size(served)
    client(served).emit(dataset)
    assert size(served) == before


def test_what_is_no_event_is_refused(unharmed, served):
    before = size(served)
    for body in (b"", b"{}", b"[]", b'{"eventTime": 1}', b'{"eventTime": "2026-03-01T10:00:00Z"}', b"\xff" * 100):
        assert post(served, body) == 400, body
    bomb = gzip.compress(b" " * 2**24)
    assert post(served, bomb, **{"Content-Encoding": "gzip"}) == 400
    assert post(served, b"{}", **{"Content-Encoding": "br"}) == 400
    assert size(served) == before


def test_a_reader_cannot_report(tmp_path):
    stock.prepare(Lineate(tmp_path))
    with serving(tmp_path) as server:
        admin = server.client.json("access", "grant", "admin", "--role", "operate")["token"]
        options = ("--project", "shop", "--token", admin)
        callers = (("ann", "read"), ("bob", "write"))
        tokens = {
            name: server.client.json("access", "grant", name, "--role", role, *options)["token"] for name, role in callers
        }
        report = event(RunState.START, "job", str(uuid.uuid4()))
        with pytest.raises(Exception, match="403"):
            client(server, auth=ApiKeyTokenProvider({"api_key": tokens["ann"]})).emit(report)
        client(server, auth=ApiKeyTokenProvider({"api_key": tokens["bob"]})).emit(report)
        runs = server.client.json("run", "list", "--token", admin)["runs"]
        assert [run["job"] for run in runs] == ["job"]


def test_jobs_of_two_projects_share_the_name_of_a_dataset_and_no_lineage(tmp_path):
    store = Lineate(tmp_path)
    stock.prepare(store)
    store.write("lab.yaml", "project: lab\nentities: [{name: u, keys: [{name: k, type: string}]}]\n")
    store.json("apply", "lab.yaml")
    with serving(tmp_path) as server:
        admin = server.client.json("access", "grant", "admin", "--role", "operate")["token"]

        def grant(name: str, project: str) -> str:
            words = ("access", "grant", name, "--role", "write", "--project", project, "--token", admin)
            return server.client.json(*words)["token"]

        def report(token: str, project: str, job: str, inputs=(), outputs=()) -> set[str]:
            """Reports a run, and returns the runs that its trace has."""
            auth = ApiKeyTokenProvider({"api_key": token})
            sent = event(RunState.COMPLETE, job, str(uuid.uuid4()), inputs, outputs, namespace=project)
            client(server, auth=auth).emit(sent)
            return set(above(server, job, "run", "--token", token).values())

        ann, bob = grant("ann", "shop"), grant("bob", "lab")
        report(ann, "shop", "fill", outputs=["orders"])
        assert report(bob, "lab", "study", ["orders"]) == {"run:lab/study@v1"}
        assert report(bob, "lab", "study", ["orders"]) == {"run:lab/study@v2"}
        assert report(ann, "shop", "bill", ["orders"]) == {"run:shop/bill@v1", "run:shop/fill@v1"}
        assert report(admin, "lab", "compare", ["orders"]) == {"run:lab/compare@v1", "run:shop/fill@v1"}

        def refusal(job: str) -> tuple[int, str]:
            """Why the graph of a job in the other project is not shown."""
            url = f"http://{server.address}/api/v1/lineage?nodeId=job:shop:{job}"
            with pytest.raises(urllib.error.HTTPError) as refused:
                urllib.request.urlopen(urllib.request.Request(url, headers={"Authorization": f"Bearer {bob}"}))
            return refused.value.code, refused.value.read().decode()

        # The answer does not tell which jobs there are.
        assert refusal("fill") == refusal("fil") and refusal("fill")[0] == 403

        def read(token: str, path: str) -> dict:
            url = f"http://{server.address}/api/v1/{path}"
            request = urllib.request.Request(url, headers={"Authorization": f"Bearer {token}"})
            with urllib.request.urlopen(request, timeout=60) as answer:
                return json.load(answer)

        versions = f"namespaces/{urllib.parse.quote(DATABASE, safe='')}/datasets/orders/versions"
        (of_shop,), (of_lab,) = (read(token, versions)["versions"] for token in (ann, bob))
        assert of_lab["createdByRun"] is None
        assert {one["job"]["name"] for one in read(ann, "events/lineage")["events"]} == {"fill", "bill"}
        assert [read(token, "stats/jobs?period=DAY")[-1]["count"] for token in (ann, admin)] == [2, 4]
        with pytest.raises(urllib.error.HTTPError, match="404"):
            read(bob, "namespaces/shop/jobs/fill/versions")
        with pytest.raises(urllib.error.HTTPError, match="403"):
            read(bob, f"jobs/runs/{of_shop['createdByRun']['id']}/facets?type=run")


def get(server, path: str, **query: str | list[str]) -> dict:
    """What the pages of Marquez ask for, and its client does not."""
    url = f"http://{server.address}/api/v1/{path}?{urllib.parse.urlencode(query, doseq=True)}"
    with urllib.request.urlopen(url, timeout=60) as answer:
        return json.load(answer)


def test_marquez_clients_see_the_graph(served):
    run = str(uuid.uuid4())
    client(served).emit(event(RunState.COMPLETE, "refine", run, ["ore"], ["metal"]))
    marquez = MarquezClient(f"http://{served.address}")
    assert {"shop", DATABASE} <= {namespace["name"] for namespace in marquez.list_namespaces()["namespaces"]}
    job = marquez.get_job("shop", "refine")
    assert (job["latestRun"]["id"], job["latestRun"]["state"]) == (run, "COMPLETED")
    assert job["inputs"] == [{"namespace": DATABASE, "name": "ore"}]
    assert "refine" in [job["name"] for job in marquez.list_jobs("shop")["jobs"]]
    assert [run["id"] for run in marquez.list_job_runs("shop", "refine")["runs"]] == [run]
    assert marquez.get_job_run(run)["state"] == "COMPLETED"
    assert marquez.get_dataset(DATABASE, "metal") in marquez.list_datasets(DATABASE)["datasets"]

    (found,) = get(served, "search", q="META")["results"]
    ore, metal, refine = f"dataset:{DATABASE}:ore", f"dataset:{DATABASE}:metal", "job:shop:refine"
    assert found["nodeId"] == metal
    for node in (ore, metal, refine):
        graph = {node["id"]: node for node in get(served, "lineage", nodeId=node, depth="2")["graph"]}
        assert graph[refine]["inEdges"] == [{"origin": ore, "destination": refine}]
        assert graph[refine]["outEdges"] == [{"origin": refine, "destination": metal}]
    with pytest.raises(urllib.error.HTTPError, match="404"):
        get(served, "lineage", nodeId="dataset:none:none")

    client(served).emit(event(RunState.FAIL, "polish", str(uuid.uuid4()), ["metal"]))
    graph = {node["id"]: node["data"] for node in get(served, "lineage", nodeId=metal, depth="2")["graph"]}
    states = {job: graph[f"job:shop:{job}"]["latestRun"]["state"] for job in ("refine", "polish")}
    assert states == {"refine": "COMPLETED", "polish": "FAILED"}


def test_marquez_clients_see_sources_and_tags(served):
    client(served).emit(event(RunState.COMPLETE, "draw", str(uuid.uuid4()), ["well"]))
    marquez = MarquezClient(f"http://{served.address}")
    source = marquez.get_source(marquez.get_dataset(DATABASE, "well")["sourceName"])
    assert (source["type"], source["connectionUrl"]) == ("POSTGRES", DATABASE)
    assert source in marquez.list_sources()["sources"]
    with pytest.raises(APIError):
        marquez.get_source("shop")
    assert marquez.list_tags() == {"tags": []}


@pytest.mark.long
def test_marquez_pages_filter_jobs_and_searches(served):
    client(served).emit(event(RunState.FAIL, "sieve_a", str(uuid.uuid4()), ["sieve_b"]))
    client(served).emit(event(RunState.RUNNING, "sieve_c", str(uuid.uuid4())))

    def names(path: str, field: str, **query: str | list[str]) -> list[str]:
        return [one["name"] for one in get(served, path, **query)[field] if one["name"].startswith("sieve")]

    for path in ("jobs", "namespaces/shop/jobs"):
        assert names(path, "jobs", lastRunStates="FAILED") == ["sieve_a"]
        assert names(path, "jobs", lastRunStates=["FAILED", "RUNNING"]) == ["sieve_a", "sieve_c"]
    assert names("search", "results", q="sieve") == ["sieve_a", "sieve_b", "sieve_c"]
    assert names("search", "results", q="sieve", filter="JOB", sort="UPDATE_AT") == ["sieve_c", "sieve_a"]
    assert names("search", "results", q="sieve", namespace=DATABASE) == ["sieve_b"]


def test_marquez_pages_list_the_events_of_a_period(served):
    run = str(uuid.uuid4())
    states = (RunState.START, RunState.RUNNING, RunState.RUNNING, RunState.COMPLETE)
    sent = [json.loads(Serde.to_json(event(state, "tick", run))) for state in states]
    assert post(served, json.dumps(sent[::-1]).encode(), "/batch") == 204
    period = {"after": sent[0]["eventTime"], "before": sent[3]["eventTime"]}
    assert get(served, "events/lineage", **period) == {"totalCount": 3, "events": sent[2::-1]}
    page = get(served, "events/lineage", **period, sortDirection="asc", limit="1", offset="2")
    assert page == {"totalCount": 3, "events": [sent[2]]}
    with pytest.raises(urllib.error.HTTPError, match="400"):
        get(served, "events/lineage", after="yesterday")


def test_marquez_pages_follow_late_and_erased_events(tmp_path):
    stock.prepare(Lineate(tmp_path))
    now = datetime.datetime.now(datetime.UTC)
    with serving(tmp_path) as server:

        def shown() -> tuple[list[str], int, int]:
            page, bars = get(server, "events/lineage"), get(server, "stats/lineage-events", period="DAY")
            return [one["job"]["name"] for one in page["events"]], page["totalCount"], sum(bar["start"] for bar in bars)

        for job, hours, expected in (("knead", 2, ["knead"]), ("weigh", 3, ["knead", "weigh"])):
            one = event(RunState.START, job, str(uuid.uuid4()))
            one.eventTime = (now - datetime.timedelta(hours=hours)).isoformat()
            client(server).emit(one)
            assert shown() == (expected, len(expected), len(expected))
        server.client.json("erase", "run:knead@v1", "--yes")
        assert shown() == (["weigh"], 1, 1)


@pytest.mark.long
def test_marquez_pages_list_events_behind_many_later_ones(tmp_path):
    stock.prepare(Lineate(tmp_path))
    runs = [str(uuid.uuid4()) for _ in range(16)]
    first, *of_runs = (json.loads(Serde.to_json(event(RunState.RUNNING, "tick", run))) for run in (runs[0], *runs))
    batches = [[one | {"eventTime": f"2026-03-02T00:00:00.{number:06}Z"} for number in range(626)] for one in of_runs]
    with serving(tmp_path) as server:
        assert post(server, json.dumps(first).encode()) == 201
        # Small batches, since a request has a deadline.
        parts = [batch[at : at + 20] for at in range(0, 626, 20) for batch in batches]
        with ThreadPoolExecutor(16) as pool:
            assert set(pool.map(lambda part: post(server, json.dumps(part).encode(), "/batch"), parts)) == {204}
        page = get(server, "events/lineage", sortDirection="asc", limit="1")
        assert page == {"totalCount": 10_017, "events": [first]}


def test_marquez_pages_draw_the_last_day_and_week(tmp_path):
    stock.prepare(Lineate(tmp_path))
    now = datetime.datetime.now(datetime.UTC)
    sent = [(RunState.START, 3), (RunState.COMPLETE, 3), (RunState.START, 72), (RunState.FAIL, 72), (RunState.ABORT, 240)]
    with serving(tmp_path) as server:
        for state, hours in sent:
            one = event(state, f"job{hours}", str(uuid.uuid4()), ["in"], [f"out{hours}"])
            one.eventTime = (now - datetime.timedelta(hours=hours)).isoformat()
            client(server).emit(one)
        for period, bars, expected in (("DAY", 24, [1, 1, 0, 0]), ("WEEK", 7, [2, 1, 1, 0])):
            query = {"period": period, "timezone": "Asia/Kathmandu"}
            events = get(server, "stats/lineage-events", **query)
            assert [sum(bar[kind] for bar in events) for kind in ("start", "complete", "fail", "abort")] == expected
            (bar,) = (bar for bar in events if bar["complete"])
            start, end = (datetime.datetime.fromisoformat(bar[bound]) for bound in ("startInterval", "endInterval"))
            assert start <= now - datetime.timedelta(hours=3) < end
            assert start.minute == (15 if period == "WEEK" else 0)
            for chart, count in (("jobs", 3), ("datasets", 2), ("sources", 1)):
                counts = [bar["count"] for bar in get(server, f"stats/{chart}", **query)]
                assert (len(counts), counts[0], counts[-1]) == (bars, 0, count), chart
        with pytest.raises(urllib.error.HTTPError, match="400"):
            get(server, "stats/jobs", period="WEEK", timezone="Atlantis")


def test_marquez_clients_see_how_long_a_run_took(served):
    run = str(uuid.uuid4())
    start, end = (event(state, "boil", run) for state in (RunState.START, RunState.COMPLETE))
    client(served).emit(end)
    client(served).emit(start)
    shown = MarquezClient(f"http://{served.address}").get_job_run(run)
    times = [one.eventTime.replace("Z", ".000000Z") for one in (start, end)]
    assert [shown["startedAt"], shown["endedAt"], shown["durationMs"]] == [*times, 1_000]


def test_a_job_has_a_version_for_each_set_of_datasets(served):
    runs = [str(uuid.uuid4()) for _ in range(3)]
    for run, inputs in zip(runs, (["malt"], ["malt"], ["hops", "malt"]), strict=True):
        client(served).emit(event(RunState.COMPLETE, "brew", run, inputs, ["beer"]))
    client(served).emit(event(RunState.FAIL, "brew", str(uuid.uuid4()), ["rice"]))
    path = "namespaces/shop/jobs/brew/versions"
    newer, older = get(served, path)["versions"]
    assert [[one["name"] for one in version["inputs"]] for version in (older, newer)] == [["malt"], ["hops", "malt"]]
    assert [older["latestRun"]["id"], newer["latestRun"]["id"]] == runs[1:]
    assert get(served, f"{path}/{older['version']}") == older
    for unknown in (f"{path}/{runs[0]}", "namespaces/shop/jobs/none/versions"):
        with pytest.raises(urllib.error.HTTPError, match="404"):
            get(served, unknown)


def test_marquez_clients_see_the_fields_of_a_dataset(served):
    def schema(*names: str) -> dict:
        fields = [schema_dataset.SchemaDatasetFacetFields(name, "INT") for name in names]
        return {"schema": schema_dataset.SchemaDatasetFacet(fields)}

    def names(dataset: dict) -> list[str]:
        return [field["name"] for field in dataset["fields"]]

    columns = {"fine": column_lineage_dataset.Fields([column_lineage_dataset.InputField(DATABASE, "grain", "kg")])}
    lineage = {"columnLineage": column_lineage_dataset.ColumnLineageDatasetFacet(columns)}
    for written in (["fine"], ["fine", "coarse"]):
        run = str(uuid.uuid4())
        grain = InputDataset(DATABASE, "grain", facets=schema("kg"))
        flour = OutputDataset(DATABASE, "flour", facets=schema(*written) | lineage)
        client(served).emit(event(RunState.START, "mill", run, [grain], [flour]))
        client(served).emit(event(RunState.COMPLETE, "mill", run))
    marquez = MarquezClient(f"http://{served.address}")
    shown = marquez.get_dataset(DATABASE, "flour")
    assert shown["fields"][0] == {"name": "fine", "type": "INT", "description": None, "tags": []}
    source = {"namespace": DATABASE, "dataset": "grain", "field": "kg"}
    assert shown["columnLineage"] == [{"name": "fine", "inputFields": [source]}]
    assert names(shown) == names(shown["facets"]["schema"]) == ["fine", "coarse"]
    versions = marquez.list_dataset_versions(DATABASE, "flour")["versions"]
    assert [names(version) for version in versions] == [["fine", "coarse"], ["fine"]]
    graph = {node["data"]["name"]: node["data"] for node in get(served, "lineage", nodeId="job:shop:mill")["graph"]}
    assert (names(graph["grain"]), names(graph["flour"])) == (["kg"], ["fine", "coarse"])

    served.client.json("erase", "run:mill@v2", "--yes")
    assert all("coarse" not in json.dumps(one) for one in marquez.list_datasets(DATABASE, 10_000)["datasets"])


def test_marquez_clients_see_the_columns_of_an_earlier_version(served):
    for source in ("gross", "net"):
        columns = {"sum": column_lineage_dataset.Fields([column_lineage_dataset.InputField(DATABASE, "pay", source)])}
        facets = {"columnLineage": column_lineage_dataset.ColumnLineageDatasetFacet(columns)}
        wages = OutputDataset(DATABASE, "wages", facets=facets)
        client(served).emit(event(RunState.COMPLETE, "payroll", str(uuid.uuid4()), ["pay"], [wages]))
    marquez = MarquezClient(f"http://{served.address}")
    versions = marquez.list_dataset_versions(DATABASE, "wages")["versions"]
    for version, source in zip(versions, ("net", "gross"), strict=True):
        graph = marquez.get_column_lineage_by_dataset(DATABASE, "wages", version=version["version"])["graph"]
        assert {node["data"]["field"] for node in graph} == {"sum", source}
        of_field = marquez.get_column_lineage_by_dataset_field(DATABASE, "wages", "sum", version=version["version"])
        assert of_field["graph"] == graph
    with pytest.raises(APIError):
        marquez.get_column_lineage_by_dataset(DATABASE, "wages", version=str(uuid.uuid4()))


def test_marquez_clients_see_the_versions_of_a_dataset(served):
    runs = [str(uuid.uuid4()) for _ in range(2)]
    client(served).emit(event(RunState.COMPLETE, "taste", str(uuid.uuid4()), ["cellar/wine"]))
    for run in runs:
        client(served).emit(event(RunState.COMPLETE, "press", run, outputs=["cellar/wine"]))
    marquez = MarquezClient(f"http://{served.address}")
    newest, older, first = marquez.list_dataset_versions(DATABASE, "cellar/wine")["versions"]
    assert [older["createdByRun"]["id"], newest["createdByRun"]["id"], first["createdByRun"]] == [*runs, None]
    assert marquez.list_dataset_versions(DATABASE, "cellar/wine", 1, 1) == {"totalCount": 3, "versions": [older]}
    assert marquez.get_dataset_version(DATABASE, "cellar/wine", str(uuid.UUID(older["version"]))) == older
    with pytest.raises(APIError):
        marquez.get_dataset_version(DATABASE, "cellar/wine", runs[0])

    served.client.write("labels.csv", "sku,site,event_timestamp\nsku0,7,2013-06-02T00:00:00Z\n")
    served.client.json("dataset", "create", "vintage", "--spine", "labels.csv", "--service", "shelf")
    assert marquez.list_dataset_versions("lineate", "dataset:shop/vintage")["totalCount"] == 1


def test_marquez_clients_see_the_newest_facets_of_a_run(served):
    def engine(version: str) -> dict:
        return {"processing_engine": processing_engine_run.ProcessingEngineRunFacet(version, "Spark")}

    def facets(part: str) -> dict:
        url = f"http://{served.address}/api/v1/jobs/runs/{run}/facets?type={part}"
        with urllib.request.urlopen(url, timeout=60) as answer:
            return json.load(answer)["facets"]

    run = str(uuid.uuid4())
    code = {"sourceCodeLocation": source_code_location_job.SourceCodeLocationJobFacet("git", "https://example.com/a")}
    start = event(RunState.START, "cut", run, job_facets=code, run_facets=engine("4.0"))
    client(served).emit(event(RunState.COMPLETE, "cut", run, run_facets=engine("4.1")))
    client(served).emit(start)
    assert facets("run")["processing_engine"]["version"] == "4.1"
    assert facets("JOB")["sourceCodeLocation"]["url"] == "https://example.com/a"
    with pytest.raises(urllib.error.HTTPError, match="400"):
        facets("inputs")


def test_a_recorded_run_of_airflow_is_its_lineage(tmp_path):
    events = (EVENTS / "recorded" / "airflow.ndjson").read_bytes().splitlines()
    stock.prepare(Lineate(tmp_path))
    with serving(tmp_path) as server:
        assert [post(server, one) for one in events] == [201] * 8
        recorded = size(server)
        assert [post(server, one) for one in events] == [201] * 8
        assert post(server, b"[" + b",".join(reversed(events)) + b"]", "/batch") == 204
        assert size(server) == recorded, "each of them counts once"

        runs = server.client.json("run", "list", "--all")["runs"]
        assert {run["id"] for run in runs} == {json.loads(one)["run"]["runId"] for one in events}
        assert {run["environment"] for run in runs} == {"Airflow 3.1.3"}
        dag = "run:shop/shop@v1"
        assert {run["job"]: (run["state"], run["parent"], len(run["outputs"])) for run in runs} == {
            "shop": ("failed", None, 0),
            "shop_clean": ("completed", dag, 1),
            "shop_total": ("completed", dag, 1),
            "shop_report": ("failed", dag, 0),
        }, "the task that failed names an output, but did not write it"

        tables = "postgres://localhost:54329/shop.public."
        nodes = server.client.json("trace", "run:shop_clean", "--down")["nodes"]
        made = {node["note"]: node["id"] for node in nodes if "note" in node}
        assert set(made) == {f"{tables}clean_orders", f"{tables}totals"}
        totals = made[f"{tables}totals"]
        assert {f"{tables}orders", f"{tables}clean_orders"} <= ancestors(server, totals)
        (link,) = (one["fields"] for one in server.client.json("show", totals)["related"] if one["kind"] == "link")
        assert link["columns"] == [{"column": "day", "source": "day"}, {"column": "total", "source": "amount"}]


def test_a_recorded_run_of_spark_is_its_lineage(tmp_path):
    events = (EVENTS / "recorded" / "spark.ndjson").read_bytes().splitlines()
    stock.prepare(Lineate(tmp_path))
    with serving(tmp_path) as server:
        assert [post(server, one) for one in events] == [201] * 9
        recorded = size(server)
        assert post(server, b"[" + b",".join(reversed(events)) + b"]", "/batch") == 204
        assert size(server) == recorded, "each of them counts once"

        runs = {run["id"]: run for run in server.client.json("run", "list", "--all")["runs"]}
        in_order = dict.fromkeys(json.loads(one)["run"]["runId"] for one in events)
        application, *statements = (runs.pop(run) for run in in_order)
        assert not runs and (application["state"], application["outputs"]) == ("completed", [])
        parent = f"run:shop/{application['job']}@v1"
        found = [(run["state"], run["environment"], run["parent"], len(run["inputs"])) for run in statements]
        assert found == [("completed", "spark 3.3.4", parent, inputs) for inputs in (0, 0, 2)]

        # The last statement names its table in four events, and writes one version of it.
        (table,) = below(server, statements[-1]["job"])
        assert {f"run:shop/{run['job']}@v1" for run in statements} <= ancestors(server, table)
        marquez = MarquezClient(f"http://{server.address}")
        graph = marquez.get_column_lineage_by_dataset("file", "/tmp/cll_test/tbl1")["graph"]
        sources = {
            (node["data"]["field"], source["dataset"].removeprefix("/tmp/cll_test/"), source["field"])
            for node in graph
            for source in node["data"]["inputFields"]
        }
        expected = {("ident", "cll_source1", "a"), ("trans", "cll_source1", "b"), ("agg", "cll_source2", "c")}
        assert sources == expected, "columns that only join, filter or group are no sources"


def handwritten_events() -> list[bytes]:
    """Events written by hand in the form of Airflow, Spark and dbt, of data that all three of them work on."""
    files = [EVENTS / "handwritten" / f"{name}.ndjson" for name in ("airflow", "spark", "dbt")]
    return [line for file in files for line in file.read_bytes().splitlines()]


def test_handwritten_events_of_three_tools_are_one_lineage(served):
    events = handwritten_events()
    assert [post(served, one) for one in events] == [201] * len(events)
    recorded = size(served)
    assert post(served, b"[" + b",".join(reversed(events)) + b"]", "/batch") == 204
    assert size(served) == recorded, "each of them counts once"

    runs = {run["job"]: run for run in served.client.json("run", "list", "--all")["runs"]}
    copied, built = runs["shop_daily_copy_orders"], runs["shop_main_shop_daily_totals_build_run"]
    assert (copied["code"], copied["environment"]) == ("4be1c0a", "Airflow 3.0.6")
    assert (copied["parent"], built["parent"]) == ("run:shop/shop_daily@v1", "run:shop/dbt_run_shop@v1")
    assert {copied["state"], built["state"], runs["clean_orders"]["state"]} == {"completed"}

    made = served.client.json("trace", f"run:{built['job']}", "--down")["nodes"]
    totals = next(node["id"] for node in made if node.get("note") == "duckdb://warehouse.duckdb/shop.main.daily_totals")
    lake = {f"s3://shop-lake/{name}/orders" for name in ("raw", "clean")}
    assert lake | {"postgres://shop-db:5432/shop.public.orders"} <= ancestors(served, totals)
    links = [one["fields"] for one in served.client.json("show", totals)["related"] if one["kind"] == "link"]
    assert links[0]["columns"] == [{"column": "day", "source": "day"}, {"column": "total", "source": "amount"}]


def test_marquez_clients_see_where_columns_come_from(served):
    assert post(served, b"[" + b",".join(handwritten_events()) + b"]", "/batch") == 204
    marquez = MarquezClient(f"http://{served.address}")
    warehouse = ("duckdb://warehouse.duckdb", "shop.main.daily_totals")
    orders = ("postgres://shop-db:5432", "shop.public.orders")
    raw, clean = "datasetField:s3://shop-lake:raw/orders", "datasetField:s3://shop-lake:clean/orders"
    total, amount = (":".join(["datasetField", *dataset]) for dataset in (warehouse, orders))
    graph = marquez.get_column_lineage_by_dataset_field(*warehouse, "total")["graph"]
    path = [f"{total}:total", f"{clean}:amount", f"{raw}:amount", f"{amount}:amount"]
    assert {node["id"] for node in graph} == set(path)
    edges = {(node["id"], edge["destination"]) for node in graph for edge in node["inEdges"]}
    assert edges == set(itertools.pairwise(path))
    down = marquez.get_column_lineage_by_dataset_field(*orders, "amount", with_downstream=True)["graph"]
    assert {node["id"] for node in down} == set(path)
    whole = marquez.get_column_lineage_by_dataset(*warehouse, depth=1)["graph"]
    assert {node["id"] for node in whole} == {f"{total}:total", f"{total}:day", f"{clean}:amount", f"{clean}:day"}
    job = marquez.get_column_lineage_by_job("shop", "shop_main_shop_daily_totals_build_run", depth=1)["graph"]
    assert job == whole
    with pytest.raises(APIError):
        marquez.get_column_lineage_by_dataset("none", "none")
