"""Views follow Delta tables and folders of Parquet that Spark changes. Spark's own queries are the oracle."""

import datetime as dt
import functools
import json
import secrets
import select
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import installed
import pytest
from environments import environment
from program import DEADLINE_S
from source_oracle import Row, Shape, System, follow_random_changes

pytestmark = pytest.mark.filterwarnings("ignore::lineate.DataWarning")

RunStatement = Callable[[str], list[Row]]

DELTA = "io.delta:delta-spark_4.3_2.13:4.5.0"
SHARDS = 2


@pytest.fixture(scope="module")
def spark(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RunStatement]:
    installed.required("java")
    tool = environment("spark")
    jars = ",".join(map(str, installed.jars("delta-spark", DELTA).glob("*.jar")))
    command = [tool.program("python"), Path(__file__).with_name("spark_statements.py"), jars]
    directory = tmp_path_factory.mktemp("spark")
    log = directory / "log"
    with log.open("w") as errors:
        streams = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": errors, "text": True}
        process = subprocess.Popen(command, cwd=directory, env=tool.variables(SPARK_LOCAL_IP="127.0.0.1"), **streams)

    def run(statement: str) -> list[Row]:
        assert process.poll() is None, "Spark has ended in an earlier test"
        print(statement, file=process.stdin, flush=True)
        is_readable, _, _ = select.select([process.stdout], [], [], DEADLINE_S)
        if not is_readable:
            # Its late answer would be taken for that of the next statement.
            process.kill()
            process.wait()
            pytest.fail(f"no answer within {DEADLINE_S} s: {statement}\n{log.read_text()[-8000:]}")
        answer = process.stdout.readline()
        assert answer.startswith("["), f"{statement}\n{answer}{log.read_text()[-8000:]}"
        return json.loads(answer)

    yield run
    try:
        process.communicate(timeout=DEADLINE_S)
    finally:
        process.kill()


class SparkTable(System):
    """It is partitioned by `shard`, which follows from `event`."""

    def __init__(self, spark: RunStatement, lake: Path, using: str) -> None:
        self.spark = spark
        # Queries are slow, so their answers are kept until the next change.
        self.ask = functools.cache(spark)
        self.name = f"table_{secrets.token_hex(4)}"
        self.path = lake / "followed"
        self.connection = {"url": lake.as_uri()}
        self.added_columns: list[str] = []
        columns = "event long, id long, at timestamp, amount long, shard int"
        self.change(f"CREATE TABLE {self.name} ({columns}) USING {using} PARTITIONED BY (shard) LOCATION '{self.path}'")

    def change(self, statement: str) -> None:
        self.ask.cache_clear()
        self.spark(statement)

    def write(self, mode: str, rows: list[Row]) -> None:
        columns = ", ".join(["event", "id", "at", "amount", "shard", *self.added_columns])
        template = "({event}, {id}, timestamp '{at}', {amount}, {shard}" + ", 1" * len(self.added_columns) + ")"
        values = ", ".join(template.format(**row, shard=row["event"] % SHARDS) for row in rows)
        self.change(f"INSERT {mode} {self.name} ({columns}) VALUES {values}")

    def query(self) -> list[Row]:
        rows = self.ask(f"SELECT event, id, unix_seconds(at) AS at, amount FROM {self.name}")
        return [row | {"at": dt.datetime.fromtimestamp(row["at"], dt.UTC)} for row in rows]

    def insert(self, rows: list[Row]) -> None:
        self.write("INTO", rows)

    def overwrite(self, rows: list[Row]) -> None:
        self.write("OVERWRITE", rows)

    def add_column(self, name: str) -> None:
        self.change(f"ALTER TABLE {self.name} ADD COLUMN {name} long")
        self.added_columns.append(name)


class SparkDeltaTable(SparkTable):
    def __init__(self, spark: RunStatement, lake: Path, properties: str, **source: str) -> None:
        super().__init__(spark, lake, f"delta TBLPROPERTIES (delta.checkpointInterval = 5, {properties})")
        self.source = {"delta": "followed", **source}

    def update(self, row: Row) -> None:
        values = "id = {id}, at = timestamp '{at}', amount = {amount}".format(**row)
        self.change(f"UPDATE {self.name} SET {values} WHERE event = {row['event']}")

    def delete(self, event: int) -> None:
        self.change(f"DELETE FROM {self.name} WHERE event = {event}")

    def checkpoint(self) -> tuple[int, list[str]]:
        version = max(int(entry.stem) for entry in self.path.glob("_delta_log/*[0-9].json"))
        return version, list(self.added_columns)

    def restore(self, checkpoint: tuple[int, list[str]]) -> None:
        """It also removes the columns that were added since."""
        version, added_columns = checkpoint
        self.change(f"RESTORE TABLE {self.name} TO VERSION AS OF {version}")
        self.added_columns = list(added_columns)


class SparkFolder(SparkTable):
    """An update or a deletion overwrites one partition, whose files get new names."""

    def __init__(self, spark: RunStatement, lake: Path) -> None:
        super().__init__(spark, lake, "parquet")
        self.source = {"files": "followed/**/*.parquet", "changes": "mirror"}

    def view_settings(self) -> dict[str, Any]:
        """Spark's default timestamps state no zone."""
        return {"naive_times": "utc"}

    def update(self, row: Row) -> None:
        self._rewrite_partition(row["event"], [row if old["event"] == row["event"] else old for old in self.query()])

    def delete(self, event: int) -> None:
        self._rewrite_partition(event, [row for row in self.query() if row["event"] != event])

    def _rewrite_partition(self, event: int, all_rows: list[Row]) -> None:
        rows = [row for row in all_rows if row["event"] % SHARDS == event % SHARDS]
        if not rows:
            # A dynamic overwrite cannot empty a partition.
            self.overwrite(all_rows)
            return
        self.spark("SET spark.sql.sources.partitionOverwriteMode = dynamic")
        self.overwrite(rows)
        self.spark("RESET spark.sql.sources.partitionOverwriteMode")


def test_events_equal_a_delta_table_with_a_change_feed(spark: RunStatement, tmp_path: Path) -> None:
    table = SparkDeltaTable(spark, tmp_path / "lake", "delta.enableChangeDataFeed = true")
    follow_random_changes(table, "events", tmp_path, seed=3, steps=9)


def test_states_equal_a_mirrored_delta_table_with_deletion_vectors(spark: RunStatement, tmp_path: Path) -> None:
    table = SparkDeltaTable(spark, tmp_path / "lake", "delta.enableDeletionVectors = true", changes="mirror")
    follow_random_changes(table, "states", tmp_path, seed=5, steps=9)


@pytest.mark.parametrize(("shape", "seed"), [("events", 3), ("states", 5)])
def test_a_view_equals_a_mirrored_folder(spark: RunStatement, tmp_path: Path, shape: Shape, seed: int) -> None:
    follow_random_changes(SparkFolder(spark, tmp_path / "lake"), shape, tmp_path, seed, steps=9)
