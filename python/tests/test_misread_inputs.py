"""Inputs that look ordinary, but would give wrong values: they are read correctly, reported or refused."""

import dataclasses
import gzip
import os
from datetime import datetime
from pathlib import Path

import lineate
import pandas as pd
import pyarrow as pa
import pytest
from loaded_before import TIME, write
from program import Lineate, environment

pytestmark = pytest.mark.filterwarnings("ignore::lineate.DataWarning")
THING = lineate.Entity("thing", {"id": "int64"})
URL = "s3://bucket/rows.parquet"
ROW = {"id": 1, "ts": TIME, "x": 1}


@pytest.fixture(autouse=True)
def program(shared, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    return Lineate(tmp_path, ("--addr", shared.address))


def define(store, name, features=None, **more):
    view = lineate.View(name, THING, features or {"x": "int64"}, event_time="ts", **more)
    store.apply(lineate.Service(name, [view]), quiet=True, yes=True)
    return view


def stored(store, view, column):
    return store.history(view).to_arrow().sort_by("id")[column].to_pylist()


def test_padded_gzip_is_read_and_a_wide_zstd_window_is_not_called_damage(shared):
    define(shared, "packed")
    text = b"id,ts,x\n1,2024-01-01T00:00:00Z,5\n"
    first, second = gzip.compress(text), gzip.compress(b"2,2024-01-01T00:00:00Z,6\n")
    # A frame with a window of 2 GiB, and one block that is not compressed.
    wide = bytes.fromhex("28b52ffd00a8") + (len(text) << 3 | 1).to_bytes(3, "little") + text
    for content, why in ((first + bytes(512) + second, "zeros between its members"), (wide, "zstd -d --long=31")):
        Path("rows").write_bytes(content)
        with pytest.raises(lineate.InvalidError, match=why):
            shared.ingest("packed", "rows")
    Path("rows").write_bytes(first + second + bytes(100_000))
    shared.ingest("packed", "rows")
    assert stored(shared, "packed", "x") == [5, 6]


def test_every_path_of_the_package_refuses_urls(shared):
    define(shared, "urls")
    made = shared.training_set([ROW], "urls")
    model = shared.register_model("m", {"weights": b"1"}, datasets=[made])
    with shared.run("job") as run:
        for take in (
            lineate.open,
            shared.apply,
            shared.plan,
            made.save,
            model.download,
            run.base_model,
            shared.document(model, "ml-test-score").save,
            lambda path: lineate.infer(path, "v"),
            lambda path: lineate.connect(shared.address, tls_ca=path),
            lambda path: lineate.connect(shared.address, tls_cert=path),
            lambda path: lineate.connect(shared.address, tls_key=path),
            lambda path: lineate.connect(shared.address, token=f"@{path}"),
            lambda path: shared.ingest("urls", [path]),
            lambda path: shared.plan_ingest("urls", path),
            lambda path: shared.fill("urls", values=path),
            lambda path: shared.export("urls", path),
            lambda path: shared.training_set(path, "urls"),
            lambda path: shared.register_model("m", path),
            lambda path: shared.register_model("m", {"weights": path}),
            lambda path: shared.evaluate(model, made, path, label="x"),
        ):
            # No library knows this scheme, so nothing leaves the machine if the check fails.
            for path in ("lake://bucket/rows.parquet", Path("lake://bucket")):
                with pytest.raises(lineate.InvalidError, match="is a URL"):
                    take(path)
    shared.export("urls", Path("by_pyarrow.parquet").absolute().as_uri())
    assert os.listdir() == ["by_pyarrow.parquet"]


def test_arguments_variables_and_settings_refuse_urls(place):
    runs = [place.run("apply", URL, "--format", "json"), place.run("verify", "--token", f"@{URL}")]
    assert runs[0].error()["kind"] == "invalid"
    for name in ("CONFIG", "DATA_DIR", "SIGNING_KEY", "TLS_CA", "TLS_CERT", "TLS_KEY"):
        runs.append(place.run("init", env=environment(**{f"LINEATE_{name}": URL})))
    for setting in (
        "data_dir: URL",
        *(f"tls: {{{name}: URL}}" for name in ("certificate", "key", "authority")),
        "signing: {keys: [URL]}",
        "signing: {last_signed: URL}",
        "alerts: [{url: none, secret_file: URL}]",
    ):
        write({"server.yaml": setting.replace("URL", f'"{URL}"')})
        runs.append(place.run("serve", "--config", "server.yaml", "--listen", "127.0.0.1:0"))
    assert [run for run in runs if run.code == 0 or "is a URL" not in run.stderr] == []
    assert os.listdir() == ["server.yaml"]


@pytest.mark.parametrize(("log", "name"), [("_delta_log/0.json", "Delta"), ("metadata/v1.metadata.json", "Iceberg")])
def test_nothing_inside_a_table_with_a_log_is_read(shared, program, log, name):
    define(shared, "lake")
    write({f"t/{log}": "", "t/a/b/0.json": pd.Series(ROW).to_json()})
    os.symlink("t/a/b/0.json", "link.json")
    for path in ("t/a", "t/a/b/0.json", "*/a/**/*.json", "link.json"):
        assert name in program.refused("push", "lake", path)
        with pytest.raises(lineate.InvalidError, match=name):
            shared.ingest("lake", path)
    assert name in dataclasses.replace(program, directory=Path("t/a/b")).refused("ingest", "lake", "0.json")


def test_other_metadata_above_a_file_is_no_table(shared, program):
    define(shared, "described")
    write({"metadata/report.pdf.metadata.json": "{}", "rows/0.json": pd.Series(ROW).to_json()})
    assert shared.ingest("described", "rows") == program.json("push", "described", "rows")["rows"] == 1


def test_a_change_feed_is_refused_unless_the_view_keeps_its_changes(shared):
    define(shared, "feed")
    rows = [ROW, ROW | {"_change_type": "delete"}]
    write({"a.csv": f"id,ts,x,METADATA$ACTION\n1,{TIME},1,DELETE\n"})
    write({"_change_type=delete/a.csv": f"id,ts,x\n1,{TIME},1\n"})
    for data in (rows, pa.Table.from_pylist(rows[1:]), "a.csv", "_change_type=delete"):
        with pytest.raises(lineate.InvalidError, match="change feed"):
            shared.ingest("feed", data)
    for take in (lambda: shared.push("feed", rows), lambda: lineate.infer(rows, "v")):
        with pytest.raises(lineate.InvalidError, match="change feed"):
            take()
    define(shared, "changes", {"kind": lineate.Feature("string", "_change_type")})
    assert shared.ingest("changes", rows[1:]) == 1


def test_an_empty_file_is_refused_if_its_format_is_never_empty(shared, program):
    define(shared, "parts")
    write({"a.csv": f"id,ts,x\n1,{TIME},1\n", "none.json": ""})
    assert shared.ingest("parts", ["a.csv", "none.json"]) == 1
    for name in ("b.parquet", "b.ARROW", "b.csv.gz"):
        write({name: ""})
        assert "is empty" in program.refused("push", "parts", name)
        with pytest.raises(lineate.InvalidError, match=f"{name}.*is empty"):
            shared.ingest("parts", ["a.csv", name])
        with pytest.raises(lineate.InvalidError, match=f"{name}.*is empty"):
            shared.training_set(["a.csv", name], "parts")


@pytest.mark.parametrize(("separator", "rows_before"), [(",", 0), ("\t", 0), ("|", 1500)])
def test_a_decimal_comma_in_one_column_decides_the_others(shared, separator, rows_before):
    view = define(shared, f"marks_{ord(separator)}", {"amount": "float64", "visits": "float64"})
    lines = ["id ts amount visits", *[f"1 {TIME} 5 1.234"] * rows_before, f'2 {TIME} "12,50" 1.234']
    write({"a.csv": "\n".join(lines).replace(" ", separator)})
    shared.ingest(view, "a.csv")
    assert set(stored(shared, view, "visits")) == {1234}


def test_doubtful_points_and_centuries_are_reported(shared):
    define(
        shared, "doubts", {"visits": "float64", "born": "date"}, files=lineate.FileOptions(time_formats=["%m/%d/%y"])
    )
    write({"a.csv": f'id,ts,ids,visits,born\n1,{TIME},"12,50",1.234,7/21/68\n'})
    with pytest.warns(lineate.DataWarning, match="`visits`.*decimal commas"):
        shared.plan_ingest("doubts", "a.csv")
    with pytest.warns(lineate.DataWarning, match="`born`.*in the future"):
        shared.ingest("doubts", "a.csv")


@pytest.mark.parametrize("start", ["#", "# of row", "Statement\n#"])
def test_a_header_can_begin_like_a_comment(start):
    write({"a.csv": f"{start};account;date;amount;unit;shop\n1;A;2/20/19;1,50;EUR;x\n2;B;2/20/19;2,50;EUR;y\n"})
    view, _ = lineate.infer("a.csv", "v", keys="account", files=lineate.FileOptions(time_formats=["%m/%d/%y"]))
    assert view.event_time == "date"


@pytest.mark.parametrize(
    ("name", "zone", "day", "after", "known"),
    [
        ("long_day", "America/New_York", "2024-11-03", "1d", "2024-11-04T00:00-05:00"),
        ("short_day", "America/New_York", "2024-03-10", "1d", "2024-03-11T00:00-04:00"),
        ("hours", "America/New_York", "2024-11-03", "6h", "2024-11-03T05:00-05:00"),
        ("months", "Europe/Berlin", "2024-10-01", "1mo", "2024-11-01T00:00+01:00"),
        ("no_midnight", "America/Havana", "2024-03-09", "1d", "2024-03-10T01:00-04:00"),
        ("two_midnights", "America/Havana", "2024-11-02", "1d", "2024-11-03T00:00-04:00"),
    ],
)
def test_created_times_are_counted_in_the_zone_of_the_view(shared, program, name, zone, day, after, known):
    files = lineate.FileOptions(time_zone=zone)
    define(shared, name, created_time="ts + 3d", files=files)
    shared.ingest(name, ROW | {"ts": day})
    define(shared, name, created_time=f"ts + {after}", files=files)
    assert shared.fill(name) == 0
    shared.ingest(name, ROW | {"id": 2, "ts": day})
    shared.push(name, ROW | {"id": 3, "ts": day})
    program.json("push", name, stdin=f"id,ts,x\n4,{day},1\n")
    assert stored(shared, name, "known_at") == [datetime.fromisoformat(known)] * 4


def test_a_long_day_does_not_leak_if_only_the_request_has_a_zone(shared, program):
    define(shared, "stated", created_time="ts + 1d")
    for key, command in enumerate(["ingest", "push"]):
        run = program.run(
            command, "stated", "-", "--time-zone", "Europe/Berlin", stdin=f"id,ts,x\n{key},2024-10-27,1\n"
        )
        assert "`time_zone`" in run.stdout + run.stderr
    assert stored(shared, "stated", "known_at") == [datetime.fromisoformat("2024-10-28T00:00+01:00")] * 2


@pytest.mark.parametrize("kind", ["timedelta64[ns]", "duration[ms][pyarrow]", object])
def test_durations_for_integers_need_a_unit(shared, kind):
    define(shared, "waits")
    frame = pd.DataFrame([ROW | {"x": pd.Timedelta(minutes=1)}]).astype({"x": kind})
    with pytest.raises(lineate.InvalidError, match=r"pd.Timedelta\(seconds=1\)") as refusal:
        shared.ingest("waits", frame)
    assert "to_numeric" not in str(refusal.value)
    assert shared.push("waits", frame.assign(x=frame["x"] / pd.Timedelta(seconds=1))) == 1
    assert set(stored(shared, "waits", "x")) == {60}
