//! Tables in a temporary directory, written as an export writes them.

mod linked;

use std::{
    fs::{self, File},
    path::Path,
    sync::Arc,
};

use arrow::{
    array::{ArrayRef, AsArray, Int64Array, RecordBatch, StringArray},
    datatypes::Int64Type,
};
use lineate_delta::{Error, NewVersion, Plan, Replacement, RowRange, Source, Table, Vacuumed, vacuum};
use lineate_types::DurationUs;
use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;
use serde_json::{Value, json};

fn source() -> Source {
    Source { store: "s".into(), view: "p/v".into(), content: "c".into() }
}

fn rows(numbers: &[i64]) -> RecordBatch {
    let columns: [(&str, ArrayRef); 2] = [
        ("number", Arc::new(Int64Array::from(numbers.to_vec()))),
        ("text", Arc::new(StringArray::from(vec!["x"; numbers.len()]))),
    ];
    RecordBatch::try_from_iter(columns).expect("equal lengths")
}

/// A version in which the files of a plan have these rows, each file all of them.
fn written(directory: &Path, source: Source, plan: &Plan, numbers: &[i64], up_to_us: i64) -> NewVersion {
    let (table, rows) = (Table::open(directory).expect("opens"), rows(numbers));
    let mut next = NewVersion::begin(table, source, &rows.schema(), up_to_us).expect("begins");
    for replacement in &plan.replacements {
        let files = replacement.new.iter().filter_map(|range| {
            let mut file = next.file(*range).expect("begins");
            file.write(&rows).expect("writes");
            file.finish().expect("finishes")
        });
        let files = files.collect();
        next.replace(replacement, files);
    }
    next
}

/// Adds rows that were committed after those of the table.
fn add(directory: &Path, numbers: &[i64], up_to_us: i64) -> NewVersion {
    let range = RowRange::committed(Table::open(directory).expect("opens").up_to_us(), up_to_us);
    let added = Replacement { new: vec![range], rows: numbers.len() as u64, ..Replacement::default() };
    written(directory, source(), &Plan { replacements: vec![added] }, numbers, up_to_us)
}

/// The numbers in the newest version.
fn numbers(directory: &Path) -> Vec<i64> {
    let files = Table::open(directory).expect("opens").files_of(&source()).expect("a copy of the view");
    let mut numbers = Vec::new();
    for held in files {
        let file = File::open(directory.join(&held.path)).expect("is there");
        let reader = ParquetRecordBatchReaderBuilder::try_new(file).expect("Parquet").build().expect("reads");
        let before = numbers.len();
        for batch in reader {
            numbers.extend(batch.expect("decodes").column(0).as_primitive::<Int64Type>().values());
        }
        assert_eq!((numbers.len() - before) as u64, held.rows);
    }
    numbers
}

fn names(directory: &Path) -> Vec<String> {
    let entries = fs::read_dir(directory).expect("lists");
    let names = entries.map(|entry| entry.expect("an entry").file_name().to_string_lossy().into_owned());
    let mut names: Vec<String> = names.filter(|name| !name.starts_with("_delta_log")).collect();
    names.sort_unstable();
    names
}

#[test]
fn rows_are_added_and_files_are_replaced() {
    let place = tempfile::tempdir().expect("temporary directory");
    let directory = place.path().join("tables/v");
    assert_eq!(Table::open(&directory).expect("opens").version(), None);
    assert!(!place.path().join("tables").exists(), "opening creates nothing");
    assert_eq!(add(&directory, &[1, 2, 3], 10).commit().expect("commits"), Some(0));
    assert_eq!(add(&directory, &[4], 20).commit().expect("commits"), Some(1));
    assert_eq!(
        (numbers(&directory), Table::open(&directory).expect("opens").up_to_us()),
        (vec![1, 2, 3, 4], 20)
    );

    // The store has one row less of the first file.
    let files = Table::open(&directory).expect("opens").files_of(&source()).expect("a copy of the view");
    let plan = Plan::update(&files, &[2, 1], RowRange::committed(20, 30), 0);
    let next = written(&directory, source(), &plan, &[1, 3], 30);
    assert_eq!(numbers(&directory), [1, 2, 3, 4], "nothing changes before the commit");
    assert_eq!(next.commit().expect("commits"), Some(2));
    assert_eq!(numbers(&directory), [1, 3, 4]);

    let log = fs::read_to_string(directory.join("_delta_log/00000000000000000002.json")).expect("is there");
    let lines: Vec<Value> = log.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();
    let kinds: Vec<&str> =
        lines.iter().filter_map(|line| line.as_object()?.keys().next().map(String::as_str)).collect();
    assert_eq!(kinds, ["commitInfo", "txn", "remove", "add"]);
    assert_eq!(lines[3]["add"]["tags"]["lineate.range"], "0..10 0-1024");

    let kept = vacuum(&directory, DurationUs(60_000_000)).expect("looks");
    assert_eq!((kept, names(&directory).len()), (Vacuumed::default(), 4), "three files and a lock");
    let first = directory.join("_delta_log/00000000000000000000.json");
    let has_bounds = || fs::read_to_string(&first).expect("is there").contains("minValues");
    assert!(has_bounds());
    assert_eq!(vacuum(&directory, DurationUs(0)).expect("deletes").files, 1);
    assert_eq!(numbers(&directory), [1, 3, 4]);
    // The bounds are values of rows, which may have been erased.
    assert!(!has_bounds());
    let last = fs::read_to_string(directory.join("_delta_log/00000000000000000002.json")).expect("is there");
    assert_eq!(last, log, "files that are part of the table keep their bounds");
}

#[test]
fn of_two_exports_at_the_same_time_one_begins_again() {
    let directory = tempfile::tempdir().expect("temporary directory");
    let (first, second) = (add(directory.path(), &[1], 10), add(directory.path(), &[1, 2], 20));
    assert_eq!(second.commit().expect("commits"), Some(0));
    assert_eq!(first.commit().expect("is told"), None);
    assert_eq!(numbers(directory.path()), [1, 2]);
    assert_eq!(names(directory.path()).len(), 2, "one file and a lock");
}

#[test]
fn an_interrupted_export_changes_nothing_and_leaves_nothing_for_ever() {
    let directory = tempfile::tempdir().expect("temporary directory");
    add(directory.path(), &[1], 10).commit().expect("commits");
    let before = names(directory.path());
    drop(add(directory.path(), &[2], 20));
    assert_eq!((numbers(directory.path()), names(directory.path())), (vec![1], before.clone()));

    // What a killed process leaves, and a file of another program.
    for name in ["lineate-1.parquet", ".lineate-2.part", "notes.txt"] {
        fs::write(directory.path().join(name), "x").expect("writes");
    }
    let running = add(directory.path(), &[2], 20);
    assert_eq!(
        vacuum(directory.path(), DurationUs(0)).expect("looks").files,
        0,
        "they could be of that export"
    );
    assert_eq!(running.commit().expect("commits"), Some(1));
    assert_eq!(vacuum(directory.path(), DurationUs(0)).expect("deletes"), Vacuumed { files: 2, bytes: 2 });
    assert_eq!(numbers(directory.path()), [1, 2]);
    assert!(directory.path().join("notes.txt").exists());
}

#[test]
fn other_tables_are_replaced_only_on_request() {
    let directory = tempfile::tempdir().expect("temporary directory");
    add(directory.path(), &[1], 10).commit().expect("commits");
    let table = || Table::open(directory.path()).expect("opens");
    for other in [Source { view: "p/w".into(), ..source() }, Source { store: "t".into(), ..source() }] {
        let refused = table().check_is_of(&other).expect_err("other rows").to_string();
        assert!(refused.contains("--force"), "{refused}");
    }
    // A changed view replaces its own rows.
    let changed = Source { content: "d".into(), ..source() };
    table().check_is_of(&changed).expect("the same view");
    assert_eq!(table().files_of(&changed), None);
    let plan = Plan::anew(table().paths(), 20, 1);
    written(directory.path(), changed.clone(), &plan, &[7], 20).commit().expect("commits");
    assert_eq!(table().files_of(&changed).map(|files| files.len()), Some(1));
    assert_eq!(table().files_of(&source()), None);
}

#[test]
fn all_rows_are_written_again_if_another_program_removed_some() {
    let directory = tempfile::tempdir().expect("temporary directory");
    add(directory.path(), &[1, 2], 10).commit().expect("commits");
    add(directory.path(), &[3], 20).commit().expect("commits");
    let table = || Table::open(directory.path()).expect("opens");
    let first = table().files_of(&source()).expect("a copy of the view").remove(0).path;
    let removed = json!({"remove": {"path": first, "dataChange": true}}).to_string();
    fs::write(directory.path().join("_delta_log/00000000000000000002.json"), removed).expect("writes");
    assert_eq!(table().files_of(&source()), None);

    let plan = Plan::anew(table().paths(), 30, 3);
    let all = written(directory.path(), source(), &plan, &[1, 2, 3], 30);
    assert_eq!(all.commit().expect("commits"), Some(3));
    assert_eq!(numbers(directory.path()), [1, 2, 3]);
}

#[test]
fn what_another_program_needs_is_not_broken() {
    let directory = tempfile::tempdir().expect("temporary directory");
    let refused = || Table::open(directory.path()).expect_err("is refused");
    fs::write(directory.path().join("thesis.txt"), "x").expect("writes");
    assert!(matches!(refused(), Error::NoTable { .. }));
    let log = directory.path().join("_delta_log");
    fs::create_dir(&log).expect("creates");
    let entry = |version: u64| log.join(format!("{version:020}.json"));
    fs::write(entry(0), "{\"protocol\":{\"minReaderVersion\":3,\"minWriterVersion\":7}}\n").expect("writes");
    assert!(refused().to_string().contains("version 3 for readers and 7 for writers"));
    fs::write(entry(0), "{\"add\":").expect("writes");
    assert!(matches!(refused(), Error::Damaged { .. }));
    fs::rename(entry(0), entry(5)).expect("renames");
    assert!(refused().to_string().contains("removed version 0 from its log"));
}
