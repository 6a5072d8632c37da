//! Tables of hard links, as a node keeps them.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
};

use arrow::{
    array::Array,
    datatypes::{DataType as ArrowType, Field},
};
use lineate_delta::{LinkedFile, Links};
use lineate_types::{DurationUs, TimestampUs};
use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::source;

const HOUR: DurationUs = DurationUs(3_600_000_000);
const AT_ONCE: DurationUs = DurationUs(0);

/// A directory with files to link, and a table.
struct Store(TempDir);

impl Store {
    fn new() -> Self {
        let store = Self(tempfile::tempdir().expect("a directory"));
        fs::create_dir(store.table()).expect("creates");
        store
    }

    fn table(&self) -> PathBuf {
        self.0.path().join("table")
    }

    fn log(&self) -> PathBuf {
        self.table().join("_delta_log")
    }

    /// A file that contains its name. Nothing here reads it as Parquet.
    fn file(&self, name: &str, load_time: Option<i64>) -> LinkedFile {
        let target = self.0.path().join(name);
        fs::write(&target, name).expect("writes");
        let (bytes, load_time) = (name.len() as u64, load_time.map(TimestampUs));
        LinkedFile { name: name.to_owned(), target, bytes, rows: 1, load_time }
    }

    fn update(&self, files: &[&LinkedFile], keep_unused: DurationUs) -> u64 {
        let columns = vec![Field::new("id", ArrowType::FixedSizeBinary(16), false)].into();
        let files = files.iter().copied().cloned().collect();
        let links = Links { source: source(), columns, files, up_to_us: 9 };
        links.update(&self.table(), keep_unused).expect("updates")
    }

    /// The contents of all links, sorted.
    fn linked(&self) -> Vec<String> {
        let partitions = children(&self.table()).into_iter().filter(|path| *path != self.log());
        let links = partitions.flat_map(|partition| children(&partition));
        let mut contents: Vec<String> = links.map(|link| fs::read_to_string(link).expect("reads")).collect();
        contents.sort_unstable();
        contents
    }

    /// The actions of a kind in the entry of a version.
    fn actions(&self, version: u64, kind: &str) -> Vec<Value> {
        let entry = fs::read_to_string(self.log().join(format!("{version:020}.json"))).expect("reads");
        let actions = entry.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
        actions.filter_map(|action| action.get(kind).cloned()).collect()
    }
}

fn children(directory: &Path) -> Vec<PathBuf> {
    fs::read_dir(directory).expect("lists").map(|entry| entry.expect("an entry").path()).collect()
}

#[test]
fn the_time_of_a_load_is_in_the_log_and_in_the_path() {
    let store = Store::new();
    let (loaded, pushed) = (store.file("loaded", Some(1_000_001)), store.file("pushed", None));
    assert_eq!(store.update(&[&loaded, &pushed], HOUR), 0);
    assert_eq!(store.update(&[&loaded, &pushed], HOUR), 0, "nothing has changed");
    let added = store.actions(0, "add");
    assert_eq!(added[0]["path"], "__load_time=1970-01-01T00%253A00%253A01.000001Z/loaded.parquet");
    assert_eq!(added[0]["partitionValues"], json!({"__load_time": "1970-01-01T00:00:01.000001Z"}));
    assert_eq!(added[0]["stats"], r#"{"numRecords":1}"#);
    assert_eq!(added[1]["path"], "__load_time=__HIVE_DEFAULT_PARTITION__/pushed.parquet");
    assert_eq!(added[1]["partitionValues"], json!({"__load_time": null}));
    assert_eq!(store.actions(0, "metaData")[0]["partitionColumns"], json!(["__load_time"]));

    fs::write(&loaded.target, "shared").expect("writes");
    let link = store.table().join("__load_time=1970-01-01T00%3A00%3A01.000001Z/loaded.parquet");
    assert_eq!(fs::read_to_string(link).expect("reads"), "shared", "it is no copy");
}

#[test]
fn replaced_files_stay_for_readers_until_they_must_go() {
    let store = Store::new();
    let (old, new) = (store.file("old", Some(1)), store.file("new", None));
    store.update(&[&old], HOUR);
    fs::remove_file(&old.target).expect("removes");
    for _ in 0..2 {
        assert_eq!(store.update(&[&new], HOUR), 1);
        assert_eq!(store.linked(), ["new", "old"]);
    }
    assert_eq!(store.actions(1, "remove").len(), 1);
    assert_eq!(store.update(&[&new], AT_ONCE), 1);
    assert_eq!(store.linked(), ["new"]);
    assert_eq!(children(&store.table()).len(), 2, "the log and one partition");
}

#[test]
fn a_link_follows_a_file_that_was_repaired() {
    let store = Store::new();
    let file = store.file("whole", None);
    fs::write(&file.target, "who").expect("writes");
    store.update(&[&file], HOUR);
    fs::remove_file(&file.target).expect("removes");
    assert_eq!(store.update(&[&store.file("whole", None)], HOUR), 0);
    assert_eq!(store.linked(), ["whole"]);
}

#[test]
fn a_table_starts_over_if_it_is_damaged_or_has_rows_of_others() {
    let foreign =
        json!({"add": {"path": "other/rows", "size": 1, "modificationTime": 1, "dataChange": true}});
    for entry in [foreign.to_string(), "damaged".to_owned()] {
        let store = Store::new();
        let file = store.file("ours", None);
        store.update(&[&file], HOUR);
        fs::create_dir(store.table().join("other")).expect("creates");
        fs::write(store.table().join("other/rows"), "theirs").expect("writes");
        fs::write(store.log().join(format!("{:020}.json", 1)), entry).expect("writes");
        assert_eq!(store.update(&[&file], HOUR), 0);
        assert_eq!(store.linked(), ["ours"]);
    }
}

#[test]
fn an_update_that_was_interrupted_before_its_entry_leaves_nothing() {
    let store = Store::new();
    let (first, second) = (store.file("first", None), store.file("second", Some(1)));
    store.update(&[&first], HOUR);
    store.update(&[&first, &second], HOUR);
    fs::rename(store.log().join(format!("{:020}.json", 1)), store.table().join(".lineate-1.part"))
        .expect("renames");
    assert_eq!(store.update(&[&first], HOUR), 0);
    assert_eq!(store.linked(), ["first"]);
}

#[test]
fn the_log_keeps_two_checkpoints_and_the_entries_since() {
    let store = Store::new();
    let (steady, early, other) =
        (store.file("steady", Some(1)), store.file("early", None), store.file("other", None));
    store.update(&[&steady, &early], HOUR);
    for version in 1..=201_u64 {
        let files = if version.is_multiple_of(2) { vec![&steady] } else { vec![&steady, &other] };
        assert_eq!(store.update(&files, HOUR), version);
    }
    // Versions 100 to 201, two checkpoints, and the file that names the last one.
    assert_eq!(children(&store.log()).len(), 102 + 2 + 1);
    assert_eq!(store.update(&[&steady, &other], HOUR), 201);
    assert_eq!(store.linked(), ["early", "other", "steady"], "the time of a removal outlasts its entry");

    let checkpoint = File::open(store.log().join(format!("{:020}.checkpoint.parquet", 200))).expect("opens");
    let mut reader =
        ParquetRecordBatchReaderBuilder::try_new(checkpoint).expect("Parquet").build().expect("reads");
    let actions = reader.next().expect("has rows").expect("reads");
    let count =
        |kind: &str| actions.num_rows() - actions.column_by_name(kind).expect("a column").null_count();
    assert_eq!(["protocol", "metaData", "txn", "add", "remove"].map(count), [1, 1, 1, 1, 2]);
}

#[test]
fn a_table_keeps_the_link_of_a_lost_file_and_follows_the_others() {
    let store = Store::new();
    let (lost, new) = (store.file("lost", None), store.file("new", None));
    store.update(&[&lost], HOUR);
    fs::remove_file(&lost.target).expect("removes");
    assert_eq!(store.update(&[&lost, &new], HOUR), 1);
    assert_eq!(store.linked(), ["lost", "new"]);
}

#[test]
fn a_table_whose_log_is_no_text_starts_over() {
    let store = Store::new();
    let file = store.file("a", None);
    store.update(&[&file], HOUR);
    fs::write(store.log().join(format!("{:020}.json", 0)), [0xff]).expect("writes");
    assert_eq!(store.update(&[&file], HOUR), 0);
    assert_eq!(store.actions(0, "add").len(), 1);
}
