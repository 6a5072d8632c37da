"""`lineate.spark` with real PySpark, whose executors are processes of their own. `with_spark.py` runs this file."""

import contextlib
import datetime
import json
import os
import re
import signal
import subprocess
import sys
import threading
import time
import urllib.request
import uuid
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import installed
import lineate
import lineate.spark
import manual
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import stock
from lineate import _buckets, _parts, _patience, _wire
from lineate._change import UPLOAD
from lineate.errors import lost_connection
from node_usage import measured
from oracle.compare import compare
from program import DEADLINE_S, ROOT, Lineate, running_cluster, serving
from pyspark import TaskContext
from pyspark.sql import SparkSession
from pyspark.sql import functions as F
from source_servers import S3

pytestmark = pytest.mark.filterwarnings("ignore::lineate.DataWarning")
SLOTS = 8
"""The loads and joins that a node runs at a time."""
SETTINGS = {
    "spark.driver.host": "127.0.0.1",
    "spark.ui.enabled": "false",
    "spark.ui.showConsoleProgress": "false",
    "spark.log.level": "error",
    "spark.databricks.delta.snapshotPartitions": 1,
    "spark.sql.shuffle.partitions": "2",
    "spark.sql.session.timeZone": "Asia/Tokyo",
}
PAYMENTS = """
project: bank
entities:
  - {name: card, keys: [{name: card_id, type: string}]}
  - {name: merchant, keys: [{name: merchant_id, type: int64}]}
views:
  - name: payments
    entity: card
    event_time: at
    identity: row
    features: [{name: merchant_id, type: int64}, {name: amount, type: float64}]
  - name: card_stats
    entity: card
    events: payments
    aggregates:
      - {name: spent, sum: amount, over: [1d, 7d]}
      - {name: usual, avg: amount, over: [7d]}
      - {name: last, last_k: merchant_id, k: 3, over: [7d]}
  - {name: merchant_stats, entity: merchant, events: payments, aggregates: [{name: paid, count: "*", over: [1d]}]}
services:
  - name: fraud
    features: ["card_stats.*", "merchant_stats.*"]
    request: [{name: amount, type: float64}]
    on_demand: [{name: ratio, expression: amount / card_stats__usual_7d}]
"""
RELATED = """
project: bank
views:
  - name: habits
    entity: card
    events: payments
    aggregates:
      - {name: visits, count: "*", by: merchant_id, over: [7d]}
      - {name: spent, sum: amount, by: merchant_id, over: [7d]}
services:
  - name: related
    features:
      - habits.*
      - {view: merchant_stats, as: total, keys: {merchant_id: habits.visits_7d}, pool: sum}
      - {view: merchant_stats, as: mix, keys: {merchant_id: habits.visits_7d}, pool: histogram}
    on_demand: [{name: most, expression: array_max(map_values(habits__spent_7d))}]
"""
START_S, PERIOD_S, CARDS = 1_704_067_200, 30 * 86_400, 2_000

TYPES = stock.FEATURES | {
    "count": ("uint64", pa.uint64(), [0, 2**64 - 1, None]),
    "wait": ("duration", pa.duration("us"), [-1, 2**62, None]),
    "waits": ("map<string,duration>", pa.map_(pa.string(), pa.duration("us")), [[("a", 1), ("b", None)], [], None]),
    "lot": (
        "struct<cost:decimal(9,2),ids:list<uuid>,ages:list<duration>>",
        pa.struct({"cost": pa.decimal128(9, 2), "ids": pa.list_(pa.binary(16)), "ages": pa.list_(pa.duration("us"))}),
        [{"cost": 1, "ids": [bytes(range(16)), None], "ages": [5]}, {"cost": None, "ids": None, "ages": []}, None],
    ),
}
KEYS = {"id": "uuid", "site": "uint64"}


@pytest.fixture(scope="module", autouse=True)
def s3(tmp_path_factory):
    """SeaweedFS, and the variables for it and for Spark in this process and in all that it starts."""
    settings = tmp_path_factory.mktemp("settings")
    (settings / "spark-defaults.conf").write_text("".join(f"{name} {value}\n" for name, value in SETTINGS.items()))
    variables = {"SPARK_LOCAL_IP": "127.0.0.1", "SPARK_CONF_DIR": str(settings), "PYSPARK_PYTHON": sys.executable}
    # Packages go here. In the user's home, Spark fails if Maven has fetched the description of one without its JAR.
    variables["SPARK_SUBMIT_OPTS"] = f"-Duser.home={installed.TOOLS / 'ivy'}"
    with S3() as server, pytest.MonkeyPatch.context() as patch:
        for name, value in (server.env | variables).items():
            patch.setenv(name, value)
        yield server


@pytest.fixture(scope="module")
def spark(s3):
    """Two executors, which run more tasks at a time than a node has slots."""
    session = SparkSession.builder.master(f"local-cluster[2,{SLOTS // 2 + 1},1024]").getOrCreate()
    yield session
    session.stop()


class Cluster:
    """Three nodes. One that is killed is started again."""

    def __init__(self, directory, started, store):
        self.program = Lineate(directory, ("--addr", store.address))
        self.addresses, self.processes, self.store = started["addresses"], started["processes"], store
        self.nodes = [(process, directory / f"cluster/node-{at}") for at, process in enumerate(self.processes, 1)]

    def kill_leader(self):
        members = self.store._client.connection.read("Admin.Status", _wire.StatusRequest()).members
        (leader,) = (member.node for member in members if member.leads)
        os.kill(self.processes[leader - 1], signal.SIGKILL)

    def wait_for_leader(self):
        """In tests, an election can take longer than a client retries. No read is answered without a leader."""
        until(lambda: self.program.run("show").code == 0)


@pytest.fixture
def cluster(tmp_path):
    with running_cluster(tmp_path) as started, lineate.connect(",".join(started["addresses"])) as store:
        store.apply(PAYMENTS, quiet=True)
        yield Cluster(tmp_path, started, store)


@pytest.fixture
def store(tmp_path):
    with serving(tmp_path) as server, lineate.connect(server.address) as connected:
        connected.apply(PAYMENTS, quiet=True)
        yield connected


def payments(spark, rows, seed, partitions=4):
    """A third of them have one card and one merchant."""

    def number(name, below):
        return F.pmod(F.xxhash64("id", F.lit(f"{name} {seed}")), F.lit(below))

    def skewed(name, below):
        return F.when(number("hot", 3) == 0, 0).otherwise(number(name, below))

    return spark.range(0, rows, 1, partitions).select(
        "id",
        F.concat(F.lit("c"), skewed("card", CARDS)).alias("card_id"),
        F.timestamp_seconds(START_S + number("at", PERIOD_S)).alias("at"),
        skewed("merchant", 50).alias("merchant_id"),
        (number("amount", 10**6) / 997).alias("amount"),
    )


def assert_equal(expected, found):
    result = compare(expected, found, most=2)
    assert result.equal, "\n".join(map(str, result.differences))


def until(is_ready):
    deadline = time.monotonic() + 5 * DEADLINE_S
    while not is_ready():
        assert time.monotonic() < deadline
        time.sleep(0.05)


def failed_tasks(spark):
    """On all executors, also on those that have died."""
    context = spark.sparkContext._jsc.sc()
    context.listenerBus().waitUntilEmpty()
    summaries = context.statusStore().executorList(False)
    return sum(summaries.apply(at).failedTasks() for at in range(summaries.size()))


def executors(spark):
    """The processes of the executors, which the JVM of this session has started."""
    tasks = Path(f"/proc/{spark.sparkContext._gateway.proc.pid}/task")
    children = [int(child) for listed in tasks.glob("*/children") for child in listed.read_text().split()]
    return [child for child in children if b"ExecutorBackend" in Path(f"/proc/{child}/cmdline").read_bytes()]


def names_in(s3, url):
    from pyarrow.fs import FileSelector

    listed = s3.fs.get_file_info(FileSelector(url.removeprefix("s3://"), allow_not_found=True))
    return sorted(info.base_name for info in listed)


def test_a_set_equals_dataset_create_although_an_executor_and_the_leader_are_killed(spark, s3, cluster):
    store, output = cluster.store, f"{s3.bucket()}/sets/fraud"
    assert lineate.spark.ingest(store, "payments", payments(spark, 100_000, 1).drop("id")) == 100_000
    labels, failures = payments(spark, 120_000, 2), failed_tasks(spark)
    options = {"time": "at", "split": "key:80,10,10", "targets": {"next": lineate.Target("card_stats.spent_1d", "1d")}}
    with ThreadPoolExecutor() as threads:
        job = threads.submit(
            lineate.spark.training_set, store, labels, "fraud", output=output, part_rows=2500, **options
        )
        until(lambda: job.done() or len(names_in(s3, output)) > 8)
        cluster.kill_leader()
        os.kill(executors(spark)[0], signal.SIGKILL)
        assert not job.done() and len(names_in(s3, output)) < 60
        cluster.wait_for_leader()
        later = {"card_id": "c0", "at": "2024-01-15T00:00:00Z", "merchant_id": 1, "amount": 1e6}
        with lineate.connect(store.address) as other:
            other.ingest("payments", later)
        made = job.result()
    assert failed_tasks(spark) > failures and store.datasets() == ["bank/fraud@v1"]

    pq.write_table(labels.toArrow(), cluster.program.directory / "labels.parquet")
    words = ("--service", "fraud", "--time", "at", "--split", options["split"], "--snapshot", made.snapshot.isoformat())
    target = ("--target", "next=card_stats.spent_1d+1d")
    cluster.program.json("dataset", "create", "one", "--spine", "labels.parquet", *words, *target)
    whole = store.dataset("one")
    assert all(match.filled for match in whole.matches.values()) and made.matches == whole.matches
    assert_equal(whole.to_arrow(), made.to_arrow().sort_by("id"))
    for read in (made, "dataset:one"):
        assert_equal(whole.to_arrow(), lineate.spark.read(spark, store, read).toArrow().sort_by("id"))
    assert lineate.spark.read(spark, store, made.split("test")).count() == whole.split_rows["test"]

    parts = _parts.listing(store._client, made.name).parts
    assert names_in(s3, output) == sorted(["_lineate.json", *(part.name for part in parts)])
    # Both views are equally large, so the store can choose either key. Its frequent value is divided, too.
    assert max(part.rows for part in parts) <= 2500 and len(parts) < 90
    tables = [pq.read_table(f"{output[5:]}/{part.name}", filesystem=s3.fs) for part in parts]
    orders = [
        pa.concat_arrays([_buckets.buckets([table[key].combine_chunks()], [kind]) for table in tables]).to_pylist()
        for key, kind in (("card_id", "string"), ("merchant_id", "int64"))
    ]
    assert any(order == sorted(order) and len(set(order)) > 40 for order in orders)

    report = lineate.spark.verify(spark, store, made)
    assert report and report.checks["parts checked"] == len(parts)
    assert lineate.spark.verify(spark, store, "fraud", parts=3).checks["parts not checked"] == len(parts) - 3
    assert lineate.spark.verify(spark, store, whole)
    assert cluster.program.run("dataset", "verify", "fraud", "--parts", "2").code == 0
    missing, changed = (f"{output[5:]}/{part.name}" for part in parts[:2])
    s3.fs.delete_file(missing)
    with s3.fs.open_output_stream(changed) as file:
        file.write(bytes(parts[1].bytes))
    report = lineate.spark.verify(spark, store, made)
    assert not report and [finding.subject for finding in report.findings] == [part.name for part in parts[:2]]
    with pytest.raises(Exception, match="is missing|was changed"):
        lineate.spark.read(spark, store, made).collect()


def test_groups_and_their_maps_as_keys_equal_a_whole_set(spark, cluster, tmp_path):
    store, labels = cluster.store, payments(spark, 3000, 2).select("id", "card_id", "at")
    store.apply(RELATED, quiet=True)
    lineate.spark.ingest(store, "payments", payments(spark, 20_000, 1).drop("id"))

    made = lineate.spark.training_set(store, labels, "related", time="at", output=tmp_path / "set", part_rows=500)

    whole = store.training_set(labels.toArrow(), "related", time="at", name="whole").to_arrow()
    assert all(0 < whole[name].null_count < len(whole) / 2 for name in made.features)
    assert_equal(whole, made.to_arrow().sort_by("id"))
    assert_equal(whole, lineate.spark.read(spark, store, made).toArrow().sort_by("id"))
    assert lineate.spark.verify(spark, store, made)


def test_ten_times_the_labels_take_no_more_memory_or_disk(spark, cluster, tmp_path):
    lineate.spark.ingest(cluster.store, "payments", payments(spark, 100_000, 1).drop("id"))

    def usage(name, rows):
        labels = payments(spark, rows, 2)
        with measured(cluster.nodes) as usages:
            made = lineate.spark.training_set(cluster.store, labels, "fraud", output=tmp_path / name, part_rows=10_000)
        assert len(made) == rows
        print(f"{rows:,} labels, {made._message.parts.bytes:,} bytes in parts: {usages}")
        return usages, made._message.parts.bytes

    usage("warm", 150_000)
    (few, _), (many, size) = usage("few", 150_000), usage("many", 1_500_000)
    for before, after in zip(few, many, strict=True):
        # Which tasks meet on a node is chance, and a log or a database grows in steps.
        assert after.memory < 1.25 * before.memory
        assert after.disk < before.disk + size / 10


def sabotaged(frame, marks, *, always=False):
    """The first attempt of each odd partition fails. `marks` gets a file for each attempt."""

    def task(batches):
        context = TaskContext.get()
        Path(marks, f"{context.partitionId()}-{context.taskAttemptId()}").touch()
        yield from batches
        if context.partitionId() % 2 and (always or not context.attemptNumber()):
            raise RuntimeError("sabotaged")

    marks.mkdir()
    return frame.mapInArrow(task, frame.schema)


def test_failed_tasks_lose_and_double_nothing(spark, store, tmp_path, monkeypatch):
    rows = payments(spark, 1000, 1)
    with pytest.raises(Exception, match="sabotaged"):
        lineate.spark.ingest(store, "payments", sabotaged(rows, tmp_path / "always", always=True))
    assert store.history("payments").to_arrow().num_rows == 0

    # These fail after their upload, or after writing their part.
    results = lineate.spark._tasks.results

    def failing_late(frame, work):
        def late(batches):
            found = work(batches)
            if not TaskContext.get().attemptNumber():
                raise RuntimeError("sabotaged")
            return found

        return results(frame, late)

    monkeypatch.setattr(lineate.spark._tasks, "results", failing_late)
    with pytest.warns(lineate.DataWarning, match="`id`") as said:
        assert lineate.spark.ingest(store, "payments", sabotaged(rows, tmp_path / "once"), once="monday") == 1000
    assert len(said) == 1 and len(list((tmp_path / "once").iterdir())) == 8
    loaded = store.history("payments").to_arrow(columns=rows.columns[1:])
    assert_equal(rows.drop("id").toArrow().sort_by("at"), loaded.sort_by("at"))

    # These labels differ each time that they are computed.
    changing = rows.withColumn("draw", F.udf(lambda: uuid.uuid4().hex).asNondeterministic()())
    changing = changing.withColumn("now", F.current_timestamp()).limit(900)
    made = lineate.spark.training_set(store, changing, "fraud", time="at", output=tmp_path / "set", part_rows=400)
    ids = pq.read_table(tmp_path / "set")["id"].to_pylist()
    assert len(ids) == len(set(ids)) == 900 and made.verify()


def reversed_after(spark, killed):
    """1,000 payments. Once the file `killed` exists, each partition gives its ids to its cards in reverse."""

    def task(batches):
        ids = pa.Table.from_batches(batches)["id"].to_pylist()
        yield pa.record_batch({"id": ids[::-1] if killed.exists() else ids, "card": ids})

    rows = spark.range(0, 1000, 1, 4).mapInArrow(task, "id long, card long")
    others = "timestamp'2024-01-01 00:00:00Z' AS at", "card AS merchant_id", "2.5D AS amount"
    return rows.selectExpr("struct(id) AS payment", "concat('c', card) AS card_id", *others)


def with_a_lost_executor(spark, marks, tasks, first_finishes):
    """As `_tasks.results`. When the tasks of the first job have read their rows, an executor is killed.

    The first task is on the other one. It finishes at once, or after Spark has computed the lost rows again.
    """
    results, killed = lineate.spark._tasks.results, marks / "killed"

    def waiting(work, batches):
        def until_marked(name):
            while not (marks / name).exists():
                time.sleep(0.05)

        partition, batches = TaskContext.get().partitionId(), list(batches)
        if killed.exists():
            (marks / "again").touch()
            until_marked("first")
            return work(iter(batches))
        found = work(iter(batches))
        # The parent is the daemon that an executor has for Python.
        executor = Path(f"/proc/{os.getppid()}/stat").read_text().split()[3]
        (marks / f"task-{partition}-{executor}").touch()
        if partition or not first_finishes:
            until_marked("again")
        if not partition:
            (marks / "first").touch()
        return found

    def losing(frame, work):
        if killed.exists():
            return results(frame, work)
        with ThreadPoolExecutor() as threads:
            job = threads.submit(results, frame, lambda batches: waiting(work, batches))
            try:
                until(lambda: job.done() or len(list(marks.glob("task-*"))) == tasks)
                places = [int(mark.name.split("-")[2]) for mark in sorted(marks.glob("task-*"))]
                (other,) = set(executors(spark)) & set(places) - {places[0]}
                killed.touch()
                os.kill(other, signal.SIGKILL)
                until(job.done)
                return job.result()
            finally:
                for name in ("again", "first"):
                    (marks / name).touch()

    marks.mkdir()
    # Those that were killed are replaced. The driver counts, too.
    until(lambda: spark.sparkContext._jsc.sc().getExecutorMemoryStatus().size() == 3)
    return losing


@pytest.fixture
def without_checksums(spark):
    """The defaults of Spark 4.1. A job must leave the settings as they are."""
    names = [f"spark.sql.shuffle.orderIndependentChecksum.{name}" for name in ("enabled", "enableFullRetryOnMismatch")]
    for name in names:
        spark.conf.set(name, "false")
    before = spark.conf.getAll
    yield
    after = spark.conf.getAll
    for name in names:
        spark.conf.unset(name)
    assert after == before


@pytest.mark.usefixtures("without_checksums")
def test_labels_that_change_after_an_executor_is_lost_are_refused(spark, store, tmp_path, monkeypatch):
    # As with push-based shuffles, for which Spark ignores its checksums.
    monkeypatch.setattr(lineate.spark._tasks, "_CHECKSUMS", ())
    monkeypatch.setattr(lineate.spark._tasks, "results", with_a_lost_executor(spark, tmp_path / "marks", 4, True))
    labels = reversed_after(spark, tmp_path / "marks/killed")
    with pytest.raises(lineate.ConflictError, match="got other rows.* to files"):
        made = lineate.spark.training_set(store, labels, "fraud", output=tmp_path / "set", part_rows=400)
        pytest.fail(f"{len(made)} labels have {len(made.to_arrow().flatten()['payment.id'].unique())} different ids")
    assert not list((tmp_path / "set").glob("*.parquet")) and store.datasets() == []


@pytest.mark.usefixtures("without_checksums")
def test_a_load_whose_rows_change_behind_a_running_task_is_refused(spark, store, tmp_path, monkeypatch):
    monkeypatch.setattr(lineate.spark._tasks, "results", with_a_lost_executor(spark, tmp_path / "marks", 4, False))
    rows = reversed_after(spark, tmp_path / "marks/killed").withColumn("amount", F.col("payment.id").cast("double"))
    with pytest.raises(lineate.ConflictError, match="got other rows.* to files"):
        count = lineate.spark.ingest(store, "payments", rows.drop("payment").repartition(4, "card_id"))
        pytest.fail(f"{count} rows have {len(store.history('payments').to_arrow()['amount'].unique())} different ids")
    assert store.history("payments").to_arrow().num_rows == 0


def test_labels_whose_number_changes_are_refused(spark, store, tmp_path, monkeypatch):
    results, counted = lineate.spark._tasks.results, tmp_path / "counted"

    def shrinking(batches):
        return (batch.slice(int(counted.exists())) for batch in batches)

    def after_counting(frame, work):
        counted.touch()
        return results(frame, work)

    monkeypatch.setattr(lineate.spark._tasks, "results", after_counting)
    labels = payments(spark, 100, 1, partitions=1)
    with pytest.raises(lineate.ConflictError, match="counted 100 labels and then computed 99"):
        lineate.spark.training_set(store, labels.mapInArrow(shrinking, labels.schema), "fraud", output=tmp_path / "set")
    assert not list((tmp_path / "set").glob("*.parquet")) and store.datasets() == []


def test_a_job_that_fails_raises_the_error_of_the_server_and_leaves_nothing(spark, store, tmp_path):
    labels = payments(spark, 1000, 1)
    timeless = labels.withColumn("at", F.when(F.col("id") != 500, F.col("at")))
    for wrong, kind, why in (
        (timeless, lineate.InvalidError, "`at`"),
        (labels.drop("card_id"), lineate.MissingKeyError, "card_id"),
        (labels.limit(0), lineate.InvalidError, "no labels"),
        (labels.toArrow(), lineate.WrongTypeError, "DataFrame"),
    ):
        with pytest.raises(kind, match=why):
            lineate.spark.training_set(store, wrong, "fraud", output=tmp_path / "set", part_rows=700)
        assert not list((tmp_path / "set").glob("*.parquet")) and store.datasets() == []
    assert len(lineate.spark.training_set(store, labels, "fraud", output=tmp_path / "set")) == 1000


def test_equal_partitions_are_all_loaded_and_a_name_is_loaded_once(spark, store):
    row = "'c' AS card_id", "timestamp'2024-01-01 00:00:00Z' AS at", "1L AS merchant_id", "2.5D AS amount"
    equal = spark.range(0, 4, 1, 4).selectExpr(*row)
    assert [lineate.spark.ingest(store, "payments", equal) for _ in range(2)] == [4, 4]
    first = lineate.spark.ingest(store, "payments", equal, once="monday")
    with pytest.warns(lineate.DataWarning, match="has a load named `monday`"):
        again = lineate.spark.ingest(store, "payments", equal.union(equal), once="monday")
    assert (first, again, again.already_loaded, again.node) == (4, 0, True, first.node)
    assert lineate.spark.ingest(store, "payments", equal, once="tuesday") == 4
    assert lineate.spark.ingest(store, "payments", equal.limit(0)) == 0
    at = datetime.datetime(2024, 1, 1, 1, tzinfo=datetime.UTC)
    found = store.get("fraud", {"card_id": "c", "merchant_id": 1, "amount": 1.0}, at=at, mode="event")
    assert found.to_arrow()["merchant_stats__paid_1d"].to_pylist() == [16]


def test_tasks_run_again_if_the_leader_dies_with_their_uploads(spark, cluster, monkeypatch):
    send, rounds = _patience.PatientChange.send, []

    def after_a_death(*arguments):
        rounds.append(rounds or cluster.kill_leader())
        return send(*arguments)

    monkeypatch.setattr(_patience.PatientChange, "send", after_a_death)
    assert lineate.spark.ingest(cluster.store, "payments", payments(spark, 5000, 1).drop("id")) == 5000
    assert len(rounds) == 2 and lineate.spark.read(spark, cluster.store, "view:payments").count() == 5000


def test_a_load_takes_effect_once_if_its_answer_and_its_uploads_are_lost(spark, store, monkeypatch):
    connection, rows = store._client.connection, payments(spark, 10, 1, partitions=1).drop("id")
    follow, faults, without_uploads = connection.follow, [], lineate.NotFoundError("the upload is unknown")
    without_uploads._remedy = UPLOAD

    def faulty(*arguments, **options):
        """The first request takes effect. When it is repeated, the server has lost its uploads."""
        if len(faults) == 2:
            follow(*arguments, **options)
        if faults:
            raise faults.pop()
        return follow(*arguments, **options)

    monkeypatch.setattr(connection, "follow", faulty)
    faults += [without_uploads, lost_connection("lost")]
    with pytest.warns(lineate.DataWarning, match="has one load named `monday`; an answer was lost, so it may be this"):
        named = lineate.spark.ingest(store, "payments", rows, once="monday")
    faults += [without_uploads, lost_connection("lost")]
    unnamed = lineate.spark.ingest(store, "payments", rows)
    assert (named, named.already_loaded, unnamed, unnamed.already_loaded, faults) == (0, True, 10, False, [])
    assert store.history("payments").to_arrow().num_rows == 20


def refusals(store):
    """How many requests it has refused for a limit."""
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(f"http://{store.address}/metrics") as page:
        return sum(map(int, re.findall(r"Join.*ResourceExhausted.* (\d+)$", page.read().decode(), re.M)))


def test_tasks_wait_for_a_busy_server(spark, store, tmp_path, monkeypatch):
    lineate.spark.ingest(store, "payments", payments(spark, 1000, 1).drop("id"))
    results, is_over, failures = lineate.spark._tasks.results, threading.Event(), failed_tasks(spark)

    def occupy():
        """A request has its slot while the server waits for its labels."""
        while not is_over.is_set():
            with contextlib.suppress(lineate.LineateError):
                list(store._client.connection.stream("Parts.Join", iter(is_over.wait, True)))

    def on_a_full_server(frame, work):
        with ThreadPoolExecutor(SLOTS + 1) as threads:
            for _ in range(SLOTS):
                threads.submit(occupy)
            job = threads.submit(results, frame, work)
            try:
                until(lambda: job.done() or refusals(store) >= 5 * SLOTS)
            finally:
                is_over.set()
            return job.result()

    monkeypatch.setattr(lineate.spark._tasks, "results", on_a_full_server)
    made = lineate.spark.training_set(store, payments(spark, 3000, 2), "fraud", output=tmp_path / "set", part_rows=200)
    assert len(made) == 3000 and refusals(store) >= 5 * SLOTS and failed_tasks(spark) == failures


def with_every_type(store):
    """The views `every` and `copy`, the rows of the first, and a service with a duration as request data."""
    entity = lineate.Entity("item", KEYS)
    types = {name: words for name, (words, _, _) in TYPES.items()}
    views = [lineate.View(name, entity, types, event_time="at") for name in ("every", "copy")]
    store.apply(*views, quiet=True)
    service = {"name": "every", "features": ["every.*"], "request": [{"name": "age", "type": "duration"}]}
    service["on_demand"] = [{"name": "is_new", "expression": "age IS NULL"}]
    store.apply(json.dumps({"project": "main", "services": [service]}), quiet=True)
    keys = {"id": [str(uuid.UUID(int=row)) for row in range(3)], "site": pa.array([2**64 - 1] * 3, pa.uint64())}
    values = {name: stock.column(kind, some) for name, (_, kind, some) in TYPES.items()}
    store.ingest("every", pa.table(keys | {"at": stock.times([stock.START_US + row for row in range(3)])} | values))


def test_every_type_is_read_and_taken_back(spark, tmp_path, monkeypatch):
    monkeypatch.setattr(lineate.spark._read, "_VIEW_PARTITION_ROWS", 0.1)
    with lineate.open(tmp_path / "store") as store:

        def history(view):
            return store.history(view).to_arrow().sort_by("at").drop_columns("__commit_time")

        with_every_type(store)
        expected = history("every")
        with store.run("copy") as run:
            frame = lineate.spark.read(spark, store, "view:every")
        assert "every@v1" in repr(store.trace(run))
        store.ingest("every", expected.slice(0, 1))
        types = dict(frame.dtypes)
        converted = [types[name] for name in ("id", "site", "extra", "embedding", "wait")]
        assert converted == ["string", "decimal(20,0)", "string", "array<float>", "bigint"]
        assert frame.rdd.getNumPartitions() == 32

        frame = frame.persist()
        with pytest.warns(lineate.DataWarning, match="`wait`: whole numbers for durations are read as microseconds"):
            assert lineate.spark.ingest(store, "copy", frame.drop("__commit_time")) == 3
        assert repr(history("copy").to_pylist()) == repr(expected.to_pylist())

        labels = frame.select("id", "site", "at", F.col("wait").alias("age"), F.col("lot").alias("my.lot"), "waits")
        made = lineate.spark.training_set(store, labels, "every", output=tmp_path / "set")
        found = made.to_arrow().sort_by("at")
        assert found["age"] == expected["wait"] and made.verify()
        features = found.select(made.features[:-1]).rename_columns(list(TYPES))
        assert repr(features.to_pylist()) == repr(expected.select(list(TYPES)).to_pylist())
        read = lineate.spark.read(spark, store, "dataset:every@v1").select("id", *made.features[:-1])
        assert repr(sorted(map(tuple, read.collect()))) == repr(
            sorted(map(tuple, frame.select("id", *TYPES).collect()))
        )


def test_tasks_get_the_token_and_the_certificates_of_the_driver(spark, tmp_path):
    Lineate(tmp_path, ()).json("cluster", "certificates", "--nodes", "1", "--name", "127.0.0.1", "--output", "certs")
    (tmp_path / "tls.yaml").write_text("tls: {certificate: certs/node-1.pem, key: certs/node-1.key}")
    with serving(tmp_path, LINEATE_CONFIG="tls.yaml") as server:
        authority, file = tmp_path / "certs/authority.pem", tmp_path / "token"
        program = Lineate(tmp_path, ("--addr", server.address, "--tls-ca", str(authority)))
        token = program.json("access", "grant", "admin", "--role", "operate")["token"]
        file.write_text(token)
        with lineate.connect(server.address, project="bank", token=f"@{file}", tls_ca=authority) as store:
            store.apply(PAYMENTS, quiet=True)
            file.unlink()
            assert lineate.spark.ingest(store, "payments", payments(spark, 100, 1).drop("id")) == 100
            frame = lineate.spark.read(spark, store, "view:payments")
            authority.unlink()
            assert frame.count() == 100
            assert token not in frame._jdf.queryExecution().toString() + repr(spark.conf.getAll)


def test_the_page_about_spark_prints_what_it_shows(tmp_path):
    reader = manual.Reader(tmp_path)
    reader.follow(ROOT / "docs/training-sets.md")
    with manual.Terminal(tmp_path / "training-sets", reader.programs) as terminal:
        for step in manual.steps((ROOT / "docs/models/spark.md").read_text()):
            printed = terminal.run(step)
            assert step.shown is None or manual.agrees(step.shown, printed), printed


def test_the_command_of_the_manual_reads_delta_tables(tmp_path):
    page = (ROOT / "docs/integrate/exports.md").read_text()
    (script,) = re.findall(r'```python title="weather.py"\n(.*?)```', page, re.S)
    (block,) = re.findall(r"```console\n(\$ spark-submit .*?)```", page, re.S)
    (step,) = manual.commands(block, 0)
    reader = manual.Reader(tmp_path)
    reader.follow(ROOT / "docs/start/cli.md")
    place = Lineate(tmp_path / "start-cli", ("--data-dir", "tour"))
    place.json("export", "weather", "--as", "delta", "--output", "tables/weather")

    def submitted(script):
        place.write("weather.py", script)
        run = subprocess.run(
            ["bash", "-c", step.text], cwd=place.directory, capture_output=True, text=True, timeout=900
        )
        assert run.returncode == 0, run.stdout[-4000:] + run.stderr[-4000:]
        return run.stdout

    assert manual.agrees(step.shown, submitted(script))

    with lineate.open(place.directory / "store") as store:
        with_every_type(store)
    Lineate(place.directory).json("export", "every", "--as", "delta", "--output", "tables/every")
    place.json("export", "weather", "--as", "delta", "--in-place")
    printed = submitted(f"""{script}
import glob, lineate, lineate.spark
print("in place:", spark.read.format("delta").load(*glob.glob("tour/delta/*")).count())
table = spark.read.format("delta").load("tables/every").drop("__ordinal")
with lineate.open("store") as store:
    frame = lineate.spark.read(spark, store, "view:every")
    assert table.dtypes == frame.dtypes
    assert repr(table.sort("id").collect()) == repr(frame.sort("id").collect())
print("columns:", len(table.columns))
""")
    assert printed.endswith(f"in place: 4\ncolumns: {len(TYPES) + 5}\n")
