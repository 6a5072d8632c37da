//! Segments that every later release must be able to read (`docs/formats/segment.md`). They are in `tests/testdata`,
//! and contain keys and features of every type. One is from a bulk load, and one is from compaction.
//!
//! If a new release of the Parquet library writes different bytes, keep these files and add new ones.

use std::{env, fs, path::PathBuf};

use arrow::array::{Array, ArrayRef, RecordBatch};
use bytes::Bytes;
use lineate_intake::{ForeignFile, Intake};
use lineate_segment::{
    Segment, SegmentInfo,
    logical_hash::TableHasher,
    matcher::Visibility,
    run::{KeyRef, RowSource, RunSorter, SortedRun},
    schema::ViewSchema,
    segment::CommitSource,
};
use lineate_storage::blob::{BlobStore, MemBlobs};
use lineate_types::{ClockCorrections, Feature, KeyColumn, KeyType, MatchMode, TimestampUs, ViewDefinition};

use super::{assert_bits_equal, write};
use crate::fixture::{name, view};

const FEATURES: [(&str, &str); 19] = [
    ("bo", "bool"),
    ("i32", "int32"),
    ("i64", "int64"),
    ("f32", "float32"),
    ("f64", "float64"),
    ("st", "string"),
    ("by", "bytes"),
    ("ti", "timestamp"),
    ("da", "date"),
    ("uu", "uuid"),
    ("js", "json"),
    ("de", "decimal(38,9)"),
    ("li", "list<int64>"),
    ("lj", "list<json>"),
    ("ma", "map<string,list<float64>>"),
    ("sr", "struct<a:int64,b:struct<c:string,d:uuid>>"),
    ("sl", "list<struct<a:string>>"),
    ("ve", "vector<float32,2>"),
    ("vd", "vector<float64,2>"),
];

/// Creates four rows of three keys: a row with all values, a row with nulls, a correction and a tombstone.
const ROWS: &str = r#"
{"k_bool":true,"k_int64":-7,"k_string":"JFK","k_bytes":"/w==","k_date":"2013-06-01","k_timestamp":"1us","k_uuid":"123e4567-e89b-12d3-a456-426614174000","happened":"2013-06-01T12:00:00Z","known":"2013-06-01T12:15:00Z","bo":true,"i32":-1,"i64":9007199254740993,"f32":0.5,"f64":-0.0,"st":"é","by":"/w==","ti":"1us","da":"2013-06-01","uu":"123e4567-e89b-12d3-a456-426614174000","js":{"b" : 1.0},"de":"-1.5","li":[1,null],"lj":[{"x":1},null],"ma":{"z":[1.5,null],"a":null},"sr":{"a":1,"b":{"c":null,"d":"123e4567-e89b-12d3-a456-426614174001"}},"sl":[{"a":"x"},null],"ve":[1,2.5],"vd":[-1,0.25]}
{"k_bool":false,"k_int64":9,"k_string":"","k_bytes":"","k_date":"-1d","k_timestamp":"-1us","k_uuid":"00000000-0000-0000-0000-000000000000","happened":"1969-12-31T23:59:59.999999Z","known":null,"bo":null,"i32":null,"i64":null,"f32":null,"f64":null,"st":null,"by":null,"ti":null,"da":null,"uu":null,"js":null,"de":null,"li":null,"lj":null,"ma":null,"sr":null,"sl":null,"ve":null,"vd":null}
{"k_bool":true,"k_int64":-7,"k_string":"JFK","k_bytes":"/w==","k_date":"2013-06-01","k_timestamp":"1us","k_uuid":"123e4567-e89b-12d3-a456-426614174000","happened":"2013-06-01T12:00:00Z","known":"2013-06-02T00:00:00Z","bo":false,"i32":2147483647,"i64":-9223372036854775808,"f32":"NaN","f64":"-Infinity","st":"","by":"","ti":"-1us","da":"-1d","uu":"00000000-0000-0000-0000-000000000000","js":"text","de":"99999999999999999999999999999.999999999","li":[],"lj":[],"ma":{},"sr":{"a":null,"b":null},"sl":[],"ve":["NaN",-0.0],"vd":[1e-300,"Infinity"]}
{"k_bool":true,"k_int64":-7,"k_string":"LGA","k_bytes":"AA==","k_date":"2013-06-01","k_timestamp":"1us","k_uuid":"123e4567-e89b-12d3-a456-426614174000","happened":"2013-06-01T13:00:00Z","known":null,"__deleted":true}
"#;

/// A segment with its key index, its manifest entry, and the logical hash of its rows.
struct Kept {
    file: &'static str,
    commit: CommitSource,
    manifest: &'static str,
    logical: &'static str,
}

/// What releases up to 0.19 wrote.
const EARLIER: [Kept; 2] = [
    Kept {
        file: "segment-v1-loaded",
        commit: CommitSource::Manifest,
        manifest: "8d582096d823959298562f80d25ee4f2b17a2301a916680334331f04dbca3da1fa086c192617582047f93c867bda5d991275746965f744e2ec092b17bb2b06cab1b765a3045e713c1901ec0704030119013819016a82201b0004de174f20b400821b0004de16ae31f9001b0004de208778c000820080",
        logical: "b3:30de3e97459046786e9fb92e41c430cfb0e542116f07d05b1a42a7730d972501",
    },
    Kept {
        file: "segment-v1-merged",
        commit: CommitSource::Column,
        manifest: "8d58203d17990e2661dafa2845bbb9308854b6c0a7e3487d84aac1f1a6a0e4d22c3b2f1927445820850627966dbcbc82a395eb4d2996f7663b4ee6227f5a745f9a2f4ceb68f1b2d31901ec0704030119013819016a82201b0004de174f20b400821b0004de16ae31f9001b0004de208778c000820281821b0004de208778c0001b0004de208778c000",
        logical: "b3:21ec41e3041e68f7a04668733e16239258540f5a95673cb65e633e382c2e1f9b",
    },
];

/// What this release writes. Its floats have the total order of IEEE 754.
const NEWEST: [Kept; 2] = [
    Kept {
        file: "segment-v1-loaded-total-order",
        commit: CommitSource::Manifest,
        manifest: "8d58200f76b5d02fba5ba695be25f27ca2954f30231177ecf8f8e86a0bdee63bc8e69e1925d95820ff72f078adc74b9664ecbde77a85c906a55473b81327fd7255106789580ed1361901ec0704030119013819016a82201b0004de174f20b400821b0004de16ae31f9001b0004de208778c000820080",
        logical: "b3:30de3e97459046786e9fb92e41c430cfb0e542116f07d05b1a42a7730d972501",
    },
    Kept {
        file: "segment-v1-merged-total-order",
        commit: CommitSource::Column,
        manifest: "8d58202d2a475ee12d95ac39a4416f675401128695e02c6f0967604d954ae25a2fff351927055820a9600e53083137a952d89ab633e316825c6df11c0bb99ccb38dc2ded516489411901ec0704030119013819016a82201b0004de174f20b400821b0004de16ae31f9001b0004de208778c000820281821b0004de208778c0001b0004de208778c000",
        logical: "b3:21ec41e3041e68f7a04668733e16239258540f5a95673cb65e633e382c2e1f9b",
    },
];

/// The commit time of all rows.
const COMMITTED: TimestampUs = TimestampUs(1_370_131_200_000_000);

fn kept_view() -> ViewDefinition {
    let key = |key_type: KeyType| KeyColumn { name: name(&format!("k_{key_type}")), key_type };
    let feature = |(column, text): (&str, &str)| Feature::new(name(column), text.parse().expect(text));
    ViewDefinition {
        keys: KeyType::ALL.into_iter().filter(|key_type| *key_type != KeyType::UInt64).map(key).collect(),
        features: FEATURES.map(feature).into(),
        ..view(true)
    }
}

/// Returns the sorted rows of a bulk load.
fn kept_run(view: &ViewDefinition) -> SortedRun {
    let file = ForeignFile::from_bytes("rows.ndjson", Bytes::from_static(ROWS.as_bytes()));
    let mut sorter = RunSorter::new(ViewSchema::of(view));
    for batch in Intake::new(view).open(&file).expect("opens") {
        let batch = batch.expect("rows");
        // The ordinals of a bulk load.
        sorter.push(&batch, (0..batch.num_rows()).map(|row| (1 << 62) + row as i64)).expect("small");
    }
    sorter.finish(COMMITTED).expect("small")
}

fn path(file: &str, extension: &str) -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/testdata").join(file).with_extension(extension)
}

fn read(file: &str, extension: &str) -> Vec<u8> {
    fs::read(path(file, extension)).expect("is kept")
}

fn write_made(made: &MemBlobs, info: &SegmentInfo, file: &str) {
    for (extension, hash) in [("parquet", info.segment), ("keys", info.key_index)] {
        fs::write(path(file, extension), made.read(&hash).expect("just written")).expect("writes");
    }
}

fn columns(batch: &RecordBatch) -> Vec<&ArrayRef> {
    batch.columns().iter().filter(|column| column.null_count() < column.len()).collect()
}

/// To write the files again, set `UPDATE_EXPECT`.
#[test]
fn rows_of_every_type_are_written_as_the_stored_bytes() {
    let view = kept_view();
    for Kept { file, commit, manifest, .. } in NEWEST {
        let made = MemBlobs::new();
        let info = write(&made, &view, &kept_run(&view), commit);
        if env::var_os("UPDATE_EXPECT").is_some() {
            write_made(&made, &info, file);
        }
        assert_eq!(made.read(&info.segment).expect("just written"), read(file, "parquet"), "{file}");
        assert_eq!(made.read(&info.key_index).expect("just written"), read(file, "keys"), "{file}");
        let entry = minicbor::to_vec(&info).expect("encodes");
        let entry = hex::encode(&entry);
        assert_eq!(entry, manifest, "{file}");
    }
}

fn bytes(hex: &str) -> Vec<u8> {
    (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).expect("hex")).collect()
}

#[test]
fn stored_segments_can_be_read() {
    let view = kept_view();
    let run = kept_run(&view);
    for Kept { file, commit, manifest, logical } in EARLIER.into_iter().chain(NEWEST) {
        let info: SegmentInfo = minicbor::decode(&bytes(manifest)).expect("an entry");
        let info = match commit {
            CommitSource::Manifest => info.committed_at(COMMITTED),
            CommitSource::Column => info,
        };
        let blobs = MemBlobs::new();
        for extension in ["parquet", "keys"] {
            let mut writer = blobs.writer().expect("room");
            writer.write_all(&read(file, extension)).expect("room");
            writer.finish().expect("room");
        }
        let kept = Segment::open(&blobs, &info).expect("a segment of version 1");

        // Compare all rows, bit for bit.
        let stored = ViewSchema::of(&view).stored(true);
        let found = kept.gather(&[0, 1, 2, 3], &stored).expect("readable");
        assert_bits_equal(&found, &run.gather(&[0, 1, 2, 3], &stored).expect("in memory"));
        assert_eq!(columns(&found).len(), found.num_columns(), "a value in every column");

        // Compare the logical hash of the columns in the file.
        let written = ViewSchema::of(&view).stored(commit == CommitSource::Column);
        assert_eq!(*kept.stored_schema().fields(), *written.fields());
        let mut hasher = TableHasher::new(&written).expect("every type has a hash");
        hasher.update(&kept.gather(&[0, 1, 2, 3], &written).expect("readable")).expect("the same columns");
        assert_eq!(hasher.finish().to_string(), logical, "{file}");

        // Look up every key in the index.
        let visibility = Visibility {
            mode: MatchMode::Event,
            default_mode: MatchMode::Event,
            snapshot: TimestampUs::MAX,
            ttl: None,
            corrections: ClockCorrections::default(),
            withdrawals: lineate_types::Withdrawals::default(),
            late_changes: Default::default(),
        };
        let keys = run.run_keys();
        assert_eq!(kept.keys().expect("readable").keys(), keys.keys());
        for (position, key) in keys.keys().iter().enumerate() {
            let key = lineate_types::EntityKey::from_bytes(key.bytes.to_vec()).expect("a key");
            assert_eq!(KeyRef::of(&key), keys.keys().get(position).expect("there"));
            let found = kept.find(&key, TimestampUs::MAX, &visibility).expect("readable").expect("there");
            let last = keys.rows_of(position).end - 1;
            assert_eq!((found.row as usize, found.rank), (last, keys.rank(last)));
        }
    }
}
