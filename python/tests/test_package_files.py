"""Directories, patterns and options about files in the package."""

import dataclasses
import io
import os
import sys
import zipfile
from datetime import UTC, datetime

import lineate
import pytest
from lineate._paths import sources_of

pytestmark = pytest.mark.filterwarnings("ignore::lineate.DataWarning")

GERMAN = lineate.FileOptions(date_order="dmy", time_zone="Europe/Berlin", nulls=["-"])
NOON = datetime(2024, 4, 3, 10, tzinfo=UTC)


def write(root, names, text=""):
    for name in names.split():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)


def test_paths_stand_for_the_same_files_as_in_the_program(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    write(tmp_path, "t/b.csv t/a.csv t/_SUCCESS t/.a.crc t/_temporary/c.csv t/_d=1/e.csv t/f/g/h.gz x[1]/i.csv")
    write(tmp_path, "empty/_SUCCESS delta/_delta_log/0.json ice/metadata/v1.metadata.json notes/README.txt loop/l.csv")
    write(tmp_path, "delta/k.parquet")
    os.symlink(".", "loop/again")
    for path, files in {
        "t": "t/_d=1/e.csv t/a.csv t/b.csv t/f/g/h.gz",
        "t/**": "t/_d=1/e.csv t/a.csv t/b.csv t/f/g/h.gz",
        "t/**/*.csv": "t/_d=1/e.csv t/a.csv t/b.csv",
        "x[1]/*.csv": "x[1]/i.csv",
        "loop/**/*.csv": "loop/l.csv",
    }.items():
        assert [source.name for source in sources_of([path])] == files.split()
    refused = {"t/*.json": "no file matches", "empty": "has no files", "delta/*": "Delta", "ice": "Iceberg"}
    for path, message in (refused | {"notes": "README.txt", "loop": "remove the link", "": "empty"}).items():
        with pytest.raises(lineate.LineateError, match=message):
            sources_of([path])


def test_options_and_partitions_on_every_route(opened, tmp_path, monkeypatch):
    write(tmp_path, "t/city=Bonn/p.csv t/city=Kiel/p.csv", "ts;x;note\n03.04.2024 12:00;1,5;-\n13.04.2024 12:00;2;a\n")
    view, service = lineate.infer(tmp_path / "t", "v", keys="city", files=GERMAN)
    assert (view.files.time_zone, view.files.nulls) == ("Europe/Berlin", ("-",))
    opened.apply(view, service, quiet=True)
    assert opened.view("v").files == view.files
    assert opened.plan(str(view).replace("entities:", "project: main\nentities:")).changes == opened.plan(view).changes
    assert opened.plan_ingest("v", tmp_path / "t").rows == 4
    assert opened.ingest("v", f"{tmp_path}/t/*/*.csv") == 4

    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(b"city;ts;x;note\nUlm;04.03.2024 12:00;3;-\n")))
    assert opened.ingest("v", "-", files=dataclasses.replace(GERMAN, date_order="mdy")) == 1
    row = {"city": "Hof", "ts": NOON, "x": 4.0}
    with pytest.raises(lineate.InvalidError, match="allow_absent=True"):
        opened.push("v", row)
    assert opened.push("v", row, allow_absent=True) == 1

    write(tmp_path, "l/city=Bonn/p.csv l/city=Hof/p.csv l/city=Ulm/p.csv", "ts;y\n03.04.2024 12:00;1\n")
    with pytest.raises(lineate.InvalidError, match="date_order") as refusal:
        opened.training_set(tmp_path / "l", service, time="ts", files=lineate.FileOptions(time_zone="UTC"))
    assert "--" not in str(refusal.value)
    rows = opened.training_set(tmp_path / "l", service, files=GERMAN).to_arrow().to_pydict()
    assert (rows["ts"], rows["v__x"], rows["v__note"]) == ([NOON] * 3, [1.5, 4.0, 3.0], [None] * 3)
    with pytest.raises(lineate.InvalidError, match="Mars"):
        opened.ingest("v", tmp_path / "t", files=lineate.FileOptions(time_zone="Mars"))


def write_workbook(path, **sheets):
    """A workbook whose sheets have the fields of these lines as texts."""
    relations = "http://schemas.openxmlformats.org/officeDocument/2006/relationships"

    def links(kind, targets):
        each = (f'<Relationship Id="{name}" Type="{relations}/{kind}" Target="{name}.xml"/>' for name in targets)
        return f"<Relationships>{''.join(each)}</Relationships>"

    with zipfile.ZipFile(path, "w") as book:
        listed = "".join(f'<sheet name="{name}" r:id="{name}"/>' for name in sheets)
        book.writestr("xl/workbook.xml", f'<workbook xmlns:r="{relations}"><sheets>{listed}</sheets></workbook>')
        book.writestr("_rels/.rels", links("officeDocument", ["xl/workbook"]))
        book.writestr("xl/_rels/workbook.xml.rels", links("worksheet", sheets))
        for name, lines in sheets.items():
            cells = ([f'<c t="inlineStr"><is><t>{text}</t></is></c>' for text in line.split(",")] for line in lines)
            rows = "".join(f"<row>{''.join(row)}</row>" for row in cells)
            book.writestr(f"xl/{name}.xml", f"<worksheet><sheetData>{rows}</sheetData></worksheet>")


def test_each_sheet_of_a_workbook_is_loaded_once(opened, tmp_path):
    book, header = tmp_path / "sales.xlsx", "city,Date,Time,x"
    may_rows = [header, "Bonn,2024-05-01,10:00,$1", "Total,,,$1"]
    write_workbook(book, May=may_rows, June=[header, "Ulm,2024-06-01,9:00,$2"])
    with pytest.raises(lineate.InvalidError, match=r'files=FileOptions\(sheet="June"\)'):
        lineate.infer(book, "sheets", keys="city")
    june, may = lineate.FileOptions(sheet="June"), lineate.FileOptions(sheet="May", skip_footer=1)
    view, _ = lineate.infer(book, "sheets", keys="city", files=june)
    opened.apply(view, quiet=True)
    assert opened.view("sheets").files.date_and_time == "Date,Time"
    for files in (june, may, june):
        opened.ingest("sheets", book, files=files)
    rows = opened.sql("SELECT x, CAST(extract(hour FROM date) AS INT) AS hour FROM sheets__history ORDER BY x")
    assert rows.to_arrow().to_pydict() == {"x": [1, 2], "hour": [10, 9]}


def test_advice_names_what_python_takes(tmp_path):
    write(tmp_path, "rates.csv", "date,rate\n2024-01-01,1.5\n2024-01-02,2.5\n")
    with pytest.raises(lineate.InvalidError, match="`no_key=True`"):
        lineate.infer(tmp_path / "rates.csv", "rates")
    view, _ = lineate.infer(tmp_path / "rates.csv", "rates", no_key=True)
    assert (view.entity.keys, view.features) == ({}, {"rate": "float64"})
