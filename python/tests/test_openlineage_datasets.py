"""Datasets with several names, and events without a run, sent with the client of OpenLineage."""

import itertools
import json
import urllib.error
import urllib.parse
import urllib.request
import uuid

import pytest
import stock
from marquez_client import MarquezClient
from marquez_client.errors import APIError
from openlineage.client.event_v2 import (
    Dataset,
    DatasetEvent,
    InputDataset,
    Job,
    JobEvent,
    OutputDataset,
    Run,
    RunEvent,
    RunState,
)
from openlineage.client.facet_v2 import (
    dataset_version_dataset,
    documentation_dataset,
    documentation_job,
    schema_dataset,
    symlinks_dataset,
)
from openlineage.client.transport.http import ApiKeyTokenProvider
from program import Lineate, serving
from test_openlineage import above, client, get, size

LAKE = "s3://lake"
PRODUCER = "https://example.com/jobs"


def at(minute: int) -> str:
    return f"2026-03-01T{minute // 60:02}:{minute % 60:02}:00Z"


def also(*names: str, kind: str = "TABLE") -> dict:
    identifiers = [symlinks_dataset.Identifier(LAKE, name, kind) for name in names]
    return {"symlinks": symlinks_dataset.SymlinksDatasetFacet(identifiers)}


def version(name: str) -> dict:
    return {"version": dataset_version_dataset.DatasetVersionDatasetFacet(name)}


def schema(*names: str) -> dict:
    return {"schema": schema_dataset.SchemaDatasetFacet([schema_dataset.SchemaDatasetFacetFields(n) for n in names])}


def ran(job: str, minute: int, reads=None, writes=None, facets=None, project="shop") -> list[RunEvent]:
    """The events of a run of one minute."""
    common = {
        "run": Run(str(uuid.uuid4())),
        "job": Job(project, job),
        "inputs": [InputDataset(LAKE, reads, facets=facets or {})] if reads else [],
        "outputs": [OutputDataset(LAKE, writes, facets=facets or {})] if writes else [],
        "producer": PRODUCER,
    }
    states = enumerate((RunState.START, RunState.COMPLETE), minute)
    return [RunEvent(eventTime=at(time), eventType=state, **common) for time, state in states]


def described(name: str, minute: int, facets: dict) -> list[DatasetEvent]:
    return [DatasetEvent(eventTime=at(minute), dataset=Dataset(LAKE, name, facets=facets), producer=PRODUCER)]


def declared(job: str, minute: int, reads: str, writes: str, facets=None, project="shop") -> list[JobEvent]:
    about = Job(project, job, {"documentation": documentation_job.DocumentationJobFacet(f"makes {writes}")})
    data = {"inputs": [InputDataset(LAKE, reads)], "outputs": [OutputDataset(LAKE, writes, facets=facets or {})]}
    return [JobEvent(eventTime=at(minute), job=about, producer=PRODUCER, **data)]


def send(server, *groups, token: str | None = None) -> None:
    jobs = client(server, **({"auth": ApiKeyTokenProvider({"api_key": token})} if token else {}))
    for one in itertools.chain(*groups):
        jobs.emit(one)


def writers(server, job: str, *options: str) -> set[str]:
    """The other runs in the trace of the newest run of a job."""
    titles = {title.partition("/")[2] for title in above(server, job, "run", *options).values()}
    return {title for title in titles if not title.startswith(f"{job}@")}


def jobs_around(server, node: str) -> set[str]:
    """The jobs that edges connect with a node in the graph of Marquez."""
    graph = {one["id"]: one for one in get(server, "lineage", nodeId=node)["graph"]}
    reached = [node if node in graph else next(iter(graph))]
    for one in reached:
        ends = {end for edge in graph[one]["inEdges"] + graph[one]["outEdges"] for end in edge.values()}
        reached += ends - set(reached)
    return {one.removeprefix("job:shop:") for one in reached if one.startswith("job:")}


def marquez(server) -> MarquezClient:
    return MarquezClient(f"http://{server.address}")


def fields(server, name: str) -> list[str]:
    return [field["name"] for field in marquez(server).get_dataset(LAKE, name)["fields"]]


def erase(server, record: str) -> None:
    server.client.json("erase", record, "--yes")


@pytest.mark.long
@pytest.mark.parametrize("order", ["wr", "rw", "wrs", "wsr", "rws", "rsw", "swr", "srw"])
@pytest.mark.parametrize("written", ["path", "table"])
def test_a_dataset_is_written_under_one_name_and_read_under_another(served, order, written):
    """Writer, reader and symlink arrive in any order. Without an event of its own, the symlink comes with the path."""
    path, table, writer, reader = (f"{name}_{written}_{order}" for name in ("path", "table", "writer", "reader"))
    facets = {path: {} if "s" in order else also(table), table: {}}
    writes, reads = (path, table) if written == "path" else (table, path)
    events = {
        "w": ran(writer, 10, writes=writes, facets=facets[writes]),
        "r": ran(reader, 20, reads=reads, facets=facets[reads]),
        "s": described(path, 30, also(table)),
    }
    send(served, *(events[letter] for letter in order))
    assert writers(served, reader) == {f"{writer}@v1"}
    for node in (f"job:shop:{writer}", f"job:shop:{reader}", f"dataset:{LAKE}:{path}", f"dataset:{LAKE}:{table}"):
        assert jobs_around(served, node) == {writer, reader}, node
    for name in (path, table):
        assert marquez(served).get_dataset(LAKE, name)["name"] == name
        newest = marquez(served).list_dataset_versions(LAKE, name)["versions"]
        assert str(events["w"][0].run.runId) in [(one["createdByRun"] or {}).get("id") for one in newest]
    recorded = size(served)
    send(served, *(events[letter] for letter in order))
    assert size(served) == recorded, "each of them counts once"
    send(served, ran(f"later_{reader}", 40, reads=reads))
    assert writers(served, f"later_{reader}") == {f"{writer}@v1"}


def test_a_late_symlink_gives_each_reader_the_version_of_its_time(served):
    send(served, ran("too_early", 0, reads="days"))
    send(served, ran("daily", 10, writes="days/", facets=version("1")), ran("first", 20, reads="days"))
    send(served, ran("daily", 30, writes="days/", facets=version("2")), ran("second", 40, reads="days"))
    send(served, ran("travel", 50, reads="days", facets=version("1")), described("days/", 60, also("days")))
    found = {job: writers(served, job) for job in ("too_early", "first", "second", "travel")}
    assert found == {"too_early": set(), "first": {"daily@v1"}, "second": {"daily@v2"}, "travel": {"daily@v1"}}
    send(served, ran("travel", 70, reads="days", facets=version("2")))
    assert writers(served, "travel") == {"daily@v2"}


@pytest.mark.parametrize("kind", ["TABLE", "LOCATION"])
def test_a_table_that_moves_does_not_make_its_paths_one_dataset(served, kind):
    old, new, table = (f"{name}_{kind.lower()}" for name in ("old", "new", "moved"))
    send(served, ran(f"early_{old}", 30, reads=old))
    for minute, path in ((10, old), (20, new)):
        name, other = (path, table) if kind == "TABLE" else (table, path)
        send(served, described(name, minute, also(other, kind=kind)), ran(f"fill_{path}", minute, writes=path))
    send(served, ran(f"read_{old}", 30, reads=old), ran(f"read_{table}", 30, reads=table))
    assert writers(served, f"read_{old}") == writers(served, f"early_{old}") == {f"fill_{old}@v1"}
    assert writers(served, f"read_{table}") == {f"fill_{new}@v1"}


def sources(server, minute: int, *names: str) -> list[set[str]]:
    """The writers that a new reader of each name traces to."""
    found = []
    for name in names:
        send(server, ran("probe", minute, reads=name))
        found.append(writers(server, "probe"))
    return found


@pytest.mark.long
def test_a_name_leaves_the_path_that_reports_without_it(served):
    events = [
        ran("on_p1", 10, writes="p1", facets=also("orders")),
        ran("on_p1_by_name", 12, writes="orders"),
        ran("on_p2", 20, writes="p2", facets=also("orders")),
    ]
    send(served, *events)
    assert sources(served, 25, "orders", "p1") == [{"on_p2@v1"}, {"on_p1_by_name@v1"}]
    send(served, ran("backup", 30, writes="p1", facets=also("orders_backup")))
    assert sources(served, 35, "orders", "orders_backup") == [{"on_p2@v1"}, {"backup@v1"}]
    send(served, ran("by_name", 40, writes="orders"))
    recorded = size(served)
    send(served, *events)
    assert size(served) == recorded
    send(served, described("p1", 15, also("orders")))
    expected = [{"by_name@v1"}, {"by_name@v1"}, {"backup@v1"}, {"backup@v1"}]
    assert sources(served, 45, "orders", "p2", "orders_backup", "p1") == expected, "a late report moves nothing back"
    send(served, described("p3", 50, also("orders")), described("p1", 50, also()))
    assert sources(served, 55, "orders", "p2", "orders_backup") == [set(), {"by_name@v1"}, set()]


@pytest.mark.long
@pytest.mark.parametrize("kind", ["TABLE", "LOCATION"])
def test_a_renamed_table_keeps_its_data_and_frees_its_name(served, kind):
    path, draft, live = (f"{name}_{kind.lower()}" for name in ("q1", "t_tmp", "live"))

    def named(table: str) -> tuple[str, dict]:
        return (path, also(table)) if kind == "TABLE" else (table, also(path, kind=kind))

    (first, symlink), (second, renamed) = named(draft), named(live)
    send(served, ran(f"before_{live}", 5, reads=live), ran(f"build_{path}", 10, writes=first, facets=symlink))
    send(served, ran(f"between_{live}", 13, reads=live), ran(f"old_{live}", 15, writes=live))
    send(served, described(second, 20, renamed))
    assert sources(served, 25, live, draft) == [{f"build_{path}@v1"}, set()]
    assert writers(served, f"before_{live}") == writers(served, f"between_{live}") == set()
    send(served, ran(f"next_{draft}", 30, writes=draft))
    assert sources(served, 35, live, path, draft) == [{f"build_{path}@v1"}] * 2 + [{f"next_{draft}@v1"}]


@pytest.mark.long
def test_a_name_of_many_paths_stands_for_the_one_that_was_written_last(served):
    send(served, *(ran(f"day{day}", 2 * day, writes=f"t/d={day}", facets=also("t")) for day in range(20)))
    send(served, ran("rewrite", 50, writes="t/d=0", facets=also("t")))
    assert sources(served, 60, "t", "t/d=19") == [{"rewrite@v1"}, {"day19@v1"}]
    recorded = size(served)
    send(served, ran("rewrite", 70, writes="t/d=0"))
    plain, recorded = size(served) - recorded, size(served)
    send(served, ran("rewrite", 80, writes="t/d=0", facets=also("t")))
    assert size(served) - recorded == plain, "a report that changes nothing is not recorded"


def test_a_table_can_move_while_runs_read_it(served):
    send(served, ran("stock_up", 10, writes="s1", facets=also("stock")))
    slow = [ran("by_table", 20, reads="stock"), ran("by_path", 20, reads="s1", facets=also("stock"))]
    move = ran("move", 30, writes="s2", facets=also("stock"))
    for event in move:
        event.inputs = [InputDataset(LAKE, "stock")]
    for _, end in slow:
        end.eventTime = at(40)
    send(served, [start for start, _ in slow], move, [end for _, end in slow])
    assert [writers(served, job) for job in ("by_table", "by_path", "move")] == [{"stock_up@v1"}] * 3
    assert sources(served, 50, "stock") == [{"move@v1", "stock_up@v1"}]


@pytest.mark.long
def test_one_job_or_dataset_is_shown_without_reading_unrelated_ones(tmp_path):
    stock.prepare(Lineate(tmp_path))
    with serving(tmp_path, LINEATE_LOG="lineate=debug") as server:
        send(server, ran("own", 10, writes="own/", facets=also("own")), declared("view", 20, "own", "seen"))
        send(server, described("lone", 0, schema("id")))
        lake = f"namespaces/{urllib.parse.quote(LAKE, safe='')}/datasets"
        paths = [f"{lake}/{name}" for name in ("own", "seen", "lone")]
        paths += [f"namespaces/shop/jobs/{name}" for name in ("own", "view")]
        nodes = ("job:shop:own", "job:shop:view", f"dataset:{LAKE}:seen")

        def asked(path: str, **query) -> tuple[dict, int]:
            before = server.reports_read()
            return get(server, path, **query), server.reports_read() - before

        def answers() -> list[tuple[dict, int]]:
            return [*map(asked, paths), *(asked("lineage", nodeId=node, depth=1) for node in nodes)]

        before = answers()
        for n in range(10):
            send(server, described(f"d{n}", 0, also(f"e{n}")), declared(f"j{n}", 0, f"d{n}", f"o{n}"))
            send(server, ran(f"r{n}", 0, writes=f"w{n}"))
        assert answers() == before and all(reads for _, reads in before)


def test_symlinks_can_form_chains_and_cycles_and_have_a_bound(served):
    for name, others in (("a", ("a", "b")), ("b", ("c",)), ("c", ("a",)), ("fork", ("hive", "glue"))):
        send(served, described(name, 0, also(*others)))
    send(served, ran("ring", 10, writes="a"), ran("of_ring", 20, reads="c"))
    send(served, ran("in_hive", 10, writes="hive"), ran("of_glue", 20, reads="glue"))
    assert (writers(served, "of_ring"), writers(served, "of_glue")) == ({"ring@v1"}, {"in_hive@v1"})

    before = size(served)
    send(served, described("many", 0, also(*(f"name{number}" for number in range(1_000)))))
    assert size(served) == before + 2
    send(served, *(described(f"link{number}", 0, also(f"link{number + 1}")) for number in range(17)))
    send(served, ran("chain", 10, writes="link0"), ran("near", 20, reads="link15"), ran("far", 20, reads="link16"))
    assert (writers(served, "near"), writers(served, "far")) == ({"chain@v1"}, set())


def test_a_symlink_that_is_erased_no_longer_counts(served):
    send(served, ran("mistaken", 10, writes="left", facets=also("right")))
    (symlink,) = marquez(served).get_dataset(LAKE, "right")["lineateRecords"]
    erase(served, symlink)
    send(served, ran("of_right", 20, reads="right"))
    assert writers(served, "of_right") == set()


def test_symlinks_and_descriptions_stay_in_their_projects(tmp_path):
    store = Lineate(tmp_path)
    stock.prepare(store)
    store.json("apply", store.write("lab.yaml", "project: lab\nentities: [{name: u, keys: [{name: k, type: string}]}]"))
    with serving(tmp_path) as server:
        admin = server.client.json("access", "grant", "admin", "--role", "operate")["token"]
        ann, bob = (
            server.client.json("access", "grant", name, "--role", "write", "--project", project, "--token", admin)[
                "token"
            ]
            for name, project in (("ann", "shop"), ("bob", "lab"))
        )

        def read(token: str, path: str) -> str:
            url = f"http://{server.address}/api/v1/{path}"
            request = urllib.request.Request(url, headers={"Authorization": f"Bearer {token}"})
            with urllib.request.urlopen(request, timeout=60) as answer:
                return answer.read().decode()

        send(server, ran("before", 20, reads="table", project="lab"), token=bob)
        send(server, ran("secret", 10, writes="secret_path", facets=also("table")), token=admin)
        send(server, described("table", 30, schema("secret")), declared("secret_job", 30, "table", "secret"), token=ann)
        send(server, ran("after", 40, reads="table", project="lab"), token=bob)
        assert writers(server, "before", "--token", bob) == writers(server, "after", "--token", bob) == set()
        table = f"namespaces/{urllib.parse.quote(LAKE, safe='')}/datasets/table"
        for path in (table, f"lineage?nodeId=dataset:{LAKE}:table", "jobs", "search?q="):
            assert "secret" in read(ann, path) and "secret" not in read(bob, path), path

        send(server, ran("fill", 50, writes="prices"), token=ann)
        send(server, ran("redirect", 55, writes="junk", facets=also("prices", "table"), project="lab"), token=bob)
        send(server, ran("bill", 60, reads="prices"), ran("report", 60, reads="junk"), token=ann)
        assert (writers(server, "bill", "--token", ann), writers(server, "report", "--token", ann)) == (
            {"fill@v1"},
            set(),
        )
        with pytest.raises(Exception, match="403"):
            send(server, declared("intrude", 70, "a", "b"), token=bob)


def test_a_changed_schema_shows_and_is_no_version(served):
    about = {"documentation": documentation_dataset.DocumentationDatasetFacet("all guests")}
    first, second = described("guests", 0, schema("id") | about), described("guests", 20, schema("id", "mail"))
    send(served, first)
    assert fields(served, "guests") == ["id"]
    send(served, ran("invite", 10, writes="guests", facets=schema("id", "name")))
    assert fields(served, "guests") == ["id", "name"]
    send(served, second, described("guests", 15, schema("late")))
    shown = marquez(served).get_dataset(LAKE, "guests")
    assert (fields(served, "guests"), shown["description"]) == (["id", "mail"], "all guests")
    assert shown in marquez(served).list_datasets(LAKE, limit=1_000)["datasets"]
    recorded = size(served)
    send(served, first, second)
    assert size(served) == recorded

    send(served, ran("greet", 30, reads="guests"))
    assert writers(served, "greet") == {"invite@v1"}
    assert len(marquez(served).list_dataset_versions(LAKE, "guests")["versions"]) == 2
    erase(served, shown["lineateRecords"][-1])
    assert fields(served, "guests") == ["late"]
    gone = documentation_dataset.DocumentationDatasetFacet("", deleted=True)
    send(served, described("guests", 40, {"documentation": gone}))
    assert marquez(served).get_dataset(LAKE, "guests")["description"] is None
    served.client.verified()


def test_a_job_that_was_only_described_has_not_run(served):
    view = declared("Top-View", 20, "visits", "top", schema("page"))
    send(served, ran("count", 10, writes="visits/", facets=also("visits")), view, declared("chart", 20, "top", "png"))
    job = marquez(served).get_job("shop", "top_view")
    assert (job["latestRun"], job["latestRuns"], job["description"]) == (None, [], "makes top")
    assert (job["inputs"], job["outputs"]) == tuple([{"namespace": LAKE, "name": name}] for name in ("visits", "top"))
    assert fields(served, "top") == ["page"]
    assert "top_view" not in [run["job"] for run in served.client.json("run", "list", "--all")["runs"]]
    with pytest.raises(APIError):
        marquez(served).list_dataset_versions(LAKE, "top")
    for node in ("job:shop:count", "job:shop:top_view", f"dataset:{LAKE}:png"):
        assert jobs_around(served, node) == {"count", "top_view", "chart"}, node
    recorded = size(served)
    send(served, view)
    assert size(served) == recorded
    send(served, ran("look", 30, reads="top"))
    assert writers(served, "look") == set()

    send(served, declared("Top-View", 25, "visits", "best"))
    assert jobs_around(served, f"dataset:{LAKE}:png") == {"chart"}
    older, newer = marquez(served).get_job("shop", "top_view")["lineateRecords"]
    erase(served, older)
    assert marquez(served).get_job("shop", "top_view")["description"] == "makes best"
    erase(served, newer)
    with pytest.raises(APIError):
        marquez(served).get_job("shop", "top_view")


def test_the_later_of_a_run_and_a_description_says_what_a_job_writes(served):
    def outputs() -> list[str]:
        return [one["name"] for one in marquez(served).get_job("shop", "both")["outputs"]]

    send(served, ran("both", 10, writes="as_run"), declared("both", 5, "any", "as_before"))
    assert outputs() == ["as_run"]
    send(served, declared("both", 20, "any", "as_planned"))
    assert outputs() == ["as_planned"]
    assert len(marquez(served).list_job_runs("shop", "both")["runs"]) == 1


def batch(server, events: list) -> dict:
    url = f"http://{server.address}/api/v1/lineage/batch"
    request = urllib.request.Request(url, json.dumps(events).encode(), {"Content-Type": "application/json"})
    with urllib.request.urlopen(request, timeout=60) as answer:
        return json.load(answer)


def test_a_batch_that_fails_as_a_whole_has_a_status_of_the_specification(served):
    answer = batch(served, [{}, 7])
    assert (answer["status"], answer["summary"]["successful"], answer["summary"]["failed"]) == ("partial_success", 0, 2)


def test_a_new_store_keeps_events(tmp_path):
    with serving(tmp_path) as server:
        empty = size(server)
        wrong = {"eventTime": at(0), "run": {"runId": "7"}, "job": {"namespace": "n", "name": "j"}}
        assert batch(server, [wrong, {"eventTime": at(0)}])["summary"]["failed"] == 2
        assert size(server) == empty, "what is refused defines no project"
        send(server, ran("write", 10, writes="t"), ran("read", 20, reads="t"))
        assert writers(server, "read") == {"write@v1"}
