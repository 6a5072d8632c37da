//! Golden bytes and properties of stored tables (`docs/formats/training-set-files.md`). Files of earlier releases can
//! be read.

use std::{env, fmt::Write as _, fs, path::PathBuf};

use arrow::{
    array::{
        ArrayRef, BinaryViewArray, BooleanArray, Date32Array, Date64Array, Decimal128Array, Decimal256Array,
        DictionaryArray, DurationMillisecondArray, FixedSizeBinaryArray, FixedSizeListArray, Float16Array,
        Float32Array, Float64Array, Int8Array, Int64Array, IntervalDayTimeArray, IntervalMonthDayNanoArray,
        IntervalYearMonthArray, LargeListArray, LargeStringArray, ListArray, ListViewArray, MapArray,
        MapBuilder, NullArray, RecordBatch, RunArray, StringArray, StringBuilder, StructArray,
        Time32SecondArray, Time64NanosecondArray, TimestampMicrosecondArray, TimestampNanosecondArray,
        TimestampSecondArray, UInt64Array,
    },
    buffer::Buffer,
    datatypes::{
        DataType, Field, Float32Type, Int32Type, Int64Type, IntervalDayTime, IntervalMonthDayNano, i256,
    },
};
use expect_test::expect;
use lineate_segment::logical_hash::{ColumnHasher, logical_type_text};
use lineate_storage::blob::MemBlobs;
use lineate_types::HasKind;
use parquet::file::metadata::ParquetMetaDataReader;

use super::*;

/// The golden tables and their hashes: three rows, with a column of every type that spines and features can have.
const KEPT: [(&str, &str); 4] = [
    ("training-set-v1.parquet", "b3:a6c69e710dd7511e80d28ef4082c518a3ccfad39287f376aa7fc1d0a88644a66"),
    (
        "training-set-v1-sampled.parquet",
        "b3:212f5b58c2fc1ca6306397206ea7e295a0f2dd7a8ba9cc010c4240ab3a8147e2",
    ),
    ("training-set-v1-direct.parquet", "b3:be8a9e1fb7e20447b1e293cb19a6b64e168f16ecdde9452c9c461fc350e68fa9"),
    NEWEST,
];
/// What this release writes.
const NEWEST: (&str, &str) = (
    "training-set-v1-total-order.parquet",
    "b3:69633ab215b647b7a5486bdd628d1504c64d4757fc67f8acc6812cb2b4251c41",
);

fn kept_path(name: &str) -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/testdata").join(name)
}

/// Returns a map column from text to float64 with three rows.
fn map() -> MapArray {
    let mut builder = MapBuilder::new(None, StringBuilder::new(), arrow::array::Float64Builder::new());
    builder.keys().append_value("z");
    builder.values().append_value(1.5);
    builder.keys().append_value("a");
    builder.values().append_null();
    for valid in [true, false, true] {
        builder.append(valid).expect("as many keys as values");
    }
    builder.finish()
}

fn columns() -> Vec<(&'static str, ArrayRef)> {
    let time = |values: Vec<Option<i64>>| TimestampMicrosecondArray::from(values).with_timezone("UTC");
    let halves = Float16Array::new(Buffer::from_slice_ref([0x3c00_u16, 0x8000, 0x7e01]).into(), None);
    let dictionary: DictionaryArray<Int32Type> = vec![Some("a"), None, Some("a")].into_iter().collect();
    let structure = StructArray::from(vec![
        (
            Arc::new(Field::new("Odd \"Name\"", DataType::Int64, true)),
            Arc::new(Int64Array::from(vec![Some(1), None, Some(3)])) as ArrayRef,
        ),
        (
            Arc::new(Field::new("b", DataType::Utf8, true)),
            Arc::new(StringArray::from(vec![None, Some("x"), Some("")])) as ArrayRef,
        ),
    ]);
    let lists = [Some(vec![Some(1), None]), None, Some(vec![])];
    let vectors = [Some(vec![Some(1.0), Some(-0.0)]), None, Some(vec![Some(f32::NAN), Some(2.5)])];
    let fixed = [[7_u8; 4], [0; 4], [255; 4]];
    vec![
        ("event_timestamp", Arc::new(time(vec![Some(1), Some(-1), Some(1_370_088_000_000_000)]))),
        ("Label of the row", Arc::new(BooleanArray::from(vec![Some(true), None, Some(false)]))),
        ("i8", Arc::new(Int8Array::from(vec![Some(-1), None, Some(127)]))),
        ("u64", Arc::new(UInt64Array::from(vec![Some(u64::MAX), None, Some(0)]))),
        ("i64", Arc::new(Int64Array::from(vec![Some(i64::MIN), None, Some(9_007_199_254_740_993)]))),
        ("f16", Arc::new(halves)),
        ("f32", Arc::new(Float32Array::from(vec![Some(f32::from_bits(0x7fc0_beef)), None, Some(0.1)]))),
        ("f64", Arc::new(Float64Array::from(vec![Some(-0.0), None, Some(f64::NEG_INFINITY)]))),
        ("text", Arc::new(StringArray::from(vec![Some("é"), None, Some("")]))),
        ("large_text", Arc::new(LargeStringArray::from(vec![Some("é"), None, Some("")]))),
        ("bytes", Arc::new(BinaryViewArray::from(vec![Some(&b"\xff\x00"[..]), None, Some(b"")]))),
        ("fixed", Arc::new(FixedSizeBinaryArray::try_from_iter(fixed.into_iter()).expect("of one size"))),
        ("dictionary", Arc::new(dictionary)),
        ("date", Arc::new(Date32Array::from(vec![Some(15_857), None, Some(-1)]))),
        ("date64", Arc::new(Date64Array::from(vec![Some(86_400_000), None, Some(0)]))),
        ("naive", Arc::new(TimestampSecondArray::from(vec![Some(1), None, Some(-1)]))),
        (
            "zoned",
            Arc::new(
                TimestampNanosecondArray::from(vec![Some(1), None, Some(-1)]).with_timezone("Europe/Berlin"),
            ),
        ),
        ("time32", Arc::new(Time32SecondArray::from(vec![Some(1), None, Some(86_399)]))),
        ("time64", Arc::new(Time64NanosecondArray::from(vec![Some(1), None, Some(86_399)]))),
        ("duration", Arc::new(DurationMillisecondArray::from(vec![Some(1), None, Some(-1)]))),
        (
            "decimal",
            Arc::new(
                Decimal128Array::from(vec![Some(-15), None, Some(1)])
                    .with_precision_and_scale(38, 9)
                    .expect("a decimal"),
            ),
        ),
        (
            "wide_decimal",
            Arc::new(
                Decimal256Array::from(vec![Some(i256::from_i128(-15)), None, Some(i256::MINUS_ONE)])
                    .with_precision_and_scale(50, 2)
                    .expect("a decimal"),
            ),
        ),
        ("nothing", Arc::new(NullArray::new(3))),
        ("list", Arc::new(ListArray::from_iter_primitive::<Int64Type, _, _>(lists.clone()))),
        ("large_list", Arc::new(LargeListArray::from_iter_primitive::<Int64Type, _, _>(lists))),
        ("map", Arc::new(map())),
        ("struct", Arc::new(structure)),
        (
            "weather__vector",
            Arc::new(FixedSizeListArray::from_iter_primitive::<Float32Type, _, _>(vectors, 2)),
        ),
    ]
}

fn table() -> RecordBatch {
    RecordBatch::try_from_iter_with_nullable(
        columns().into_iter().enumerate().map(|(position, (name, column))| (name, column, position > 0)),
    )
    .expect("a table")
}

/// Stores rows as a table with one row group.
pub(crate) fn store(blobs: &MemBlobs, batches: &[RecordBatch]) -> crate::Result<BlobInfo> {
    let schema = batches[0].schema();
    let mut table = TableWriter::new(blobs, schema.clone())?;
    let mut group = table.row_group()?;
    for (position, field) in schema.fields().iter().enumerate() {
        let mut column = ColumnEncoder::new(field);
        batches.iter().try_for_each(|batch| column.write(batch.column(position)))?;
        group.push(column.finish()?)?;
    }
    group.finish()?;
    let (info, rows) = table.finish()?;
    assert_eq!(rows, batches.iter().map(|batch| batch.num_rows() as u64).sum::<u64>());
    Ok(info)
}

/// Returns the name, the type and the logical hash of every column.
fn hashes(batches: &[RecordBatch]) -> Vec<(String, String, Hash)> {
    let schema = batches[0].schema();
    let hashes = schema.fields().iter().enumerate().map(|(position, field)| {
        let mut hasher = ColumnHasher::new(field).expect("every type has a hash");
        batches.iter().for_each(|batch| hasher.update(batch.column(position)).expect("of the schema"));
        (field.name().clone(), logical_type_text(field).expect("every type has a text"), hasher.finish())
    });
    hashes.collect()
}

/// Set `UPDATE_EXPECT` to rewrite the golden file. If a release of the Parquet library writes other bytes, keep the old
/// file, and add the new one beside it.
#[test]
fn golden_bytes_of_a_table() {
    let made = MemBlobs::new();
    let info = store(&made, &[table()]).expect("room");
    let bytes = made.read(&info.hash).expect("just written");
    let (name, hash) = NEWEST;
    if env::var_os("UPDATE_EXPECT").is_some() {
        fs::write(kept_path(name), &bytes).expect("writes");
    }
    assert_eq!(bytes, fs::read(kept_path(name)).expect("is kept"));
    assert_eq!(info.hash.to_string(), hash);
}

#[test]
fn golden_tables_can_be_read() {
    for (name, hash) in KEPT {
        let blobs = MemBlobs::new();
        let info = blobs.put(&fs::read(kept_path(name)).expect("is kept")).expect("room");
        assert_eq!(info.hash.to_string(), hash);
        let TableReader { schema, batches: rows } =
            read_table(&blobs, &info.hash, None, None).expect("a table");
        let rows: Vec<RecordBatch> = rows.map(|batch| batch.expect("rows")).collect();
        let expected = table().schema();
        assert_eq!(schema.fields().len(), expected.fields().len());
        for (field, expected) in schema.fields().iter().zip(expected.fields()) {
            match field.data_type() {
                // The parts of a map have the names that Arrow gave them when the file was written.
                found @ DataType::Map(..) => assert!(found.equals_datatype(expected.data_type()), "{name}"),
                _ => assert_eq!(field, expected, "{name}"),
            }
        }
        assert_eq!(hashes(&rows), hashes(&[table()]), "bit for bit");
    }
}

#[test]
fn table_has_these_properties() {
    let blobs = MemBlobs::new();
    let rows = |rows: std::ops::Range<i64>| {
        let time = TimestampMicrosecondArray::from_iter_values(rows.clone()).with_timezone("UTC");
        let number = Float64Array::from_iter_values(rows.clone().map(|row| (row as f64).sqrt()));
        let text = StringArray::from_iter_values(rows.clone().map(|row| format!("{}", row % 7)));
        let long = StringArray::from_iter_values(rows.map(|row| format!("{row:0100}")));
        let columns: [(&str, ArrayRef); 4] = [
            ("at", Arc::new(time)),
            ("number", Arc::new(number)),
            ("text", Arc::new(text)),
            ("long", Arc::new(long)),
        ];
        RecordBatch::try_from_iter(columns).expect("a table")
    };
    let whole = store(&blobs, &[rows(0..65_537)]).expect("room");
    let parts: Vec<RecordBatch> =
        (0..10).map(|part| rows(part * 6_554..65_537.min((part + 1) * 6_554))).collect();
    let some = read_table(&blobs, &whole.hash, None, Some(20_000..50_001)).expect("a table");
    let some: Vec<RecordBatch> = some.batches.map(|batch| batch.expect("rows")).collect();
    assert_eq!(hashes(&some), hashes(&[rows(20_000..50_001)]));
    let mut text = String::new();
    let mut line = |of: &str, is: &dyn std::fmt::Debug| writeln!(text, "{of}: {is:?}").expect("memory");
    let bytes = blobs.read(&whole.hash).expect("just written");
    let metadata = ParquetMetaDataReader::new()
        .with_page_index_policy(PageIndexPolicy::Optional)
        .parse_and_finish(&bytes)
        .expect("a Parquet file");
    let file = metadata.file_metadata();
    line("version", &file.version());
    line("created by", &file.created_by());
    line(
        "metadata",
        &file.key_value_metadata().expect("some").iter().map(|pair| &pair.key).collect::<Vec<_>>(),
    );
    let groups = metadata.row_groups();
    line("rows of the row groups", &groups.iter().map(|group| group.num_rows()).collect::<Vec<_>>());
    for (position, column) in groups[0].columns().iter().enumerate() {
        line("column", &column.column_path().string());
        line("  compression", &column.compression());
        line("  encodings", &column.encodings().collect::<Vec<_>>());
        line("  statistics", &column.statistics().is_some());
        line("  bloom filter", &column.bloom_filter_offset().is_some());
        line("  statistics of pages", &column.column_index_offset().is_some());
        let pages =
            metadata.page_index().and_then(|index| index.offset_index(0, position)).expect("an offset index");
        line(
            "  first rows of pages",
            &pages.page_locations().iter().map(|page| page.first_row_index).collect::<Vec<_>>(),
        );
    }
    expect![[r#"
        version: 1
        created by: Some("lineate")
        metadata: ["ARROW:schema"]
        rows of the row groups: [65537]
        column: "at"
          compression: ZSTD(ZstdLevel(1))
          encodings: [RLE, DELTA_BINARY_PACKED]
          statistics: true
          bloom filter: false
          statistics of pages: false
          first rows of pages: [0, 20480, 40960, 61440]
        column: "number"
          compression: UNCOMPRESSED
          encodings: [PLAIN, RLE]
          statistics: true
          bloom filter: false
          statistics of pages: false
          first rows of pages: [0, 20480, 40960, 61440]
        column: "text"
          compression: ZSTD(ZstdLevel(1))
          encodings: [PLAIN, RLE, RLE_DICTIONARY]
          statistics: true
          bloom filter: false
          statistics of pages: false
          first rows of pages: [0, 20480, 40960, 61440]
        column: "long"
          compression: ZSTD(ZstdLevel(1))
          encodings: [PLAIN]
          statistics: true
          bloom filter: false
          statistics of pages: false
          first rows of pages: [0, 10240, 20480, 30720, 40960, 51200, 61440]
    "#]]
    .assert_eq(&text);
    // Page boundaries depend on the batches. So the bytes can differ, but not the values.
    let hashes_of = |info: BlobInfo| {
        let rows = read_table(&blobs, &info.hash, None, None).expect("a table").batches;
        hashes(&rows.map(|batch| batch.expect("rows")).collect::<Vec<_>>())
    };
    assert_eq!(hashes_of(store(&blobs, &parts).expect("room")), hashes_of(whole));
}

#[test]
fn a_few_first_rows_do_not_decide_how_a_column_is_encoded() {
    let texts = |rows: Range<usize>| {
        let texts = StringArray::from_iter_values(rows.map(|row| format!("text {}", row % 1_000)));
        RecordBatch::try_from_iter([("text", Arc::new(texts) as ArrayRef)]).expect("a table")
    };
    let blobs = MemBlobs::new();
    // Only the last batch has equal texts.
    let batches = [texts(0..64), texts(64..320), texts(320..20_000)];
    let bytes = blobs.read(&store(&blobs, &batches).expect("room").hash).expect("just written");
    let metadata = ParquetMetaDataReader::new().parse_and_finish(&bytes).expect("a Parquet file");
    let column = metadata.row_group(0).column(0);
    assert!(column.dictionary_page_offset().is_some(), "{:?}", column.encodings().collect::<Vec<_>>());
}

#[test]
fn pages_of_floats_do_not_depend_on_the_batches() {
    let floats = Float64Array::from_iter_values((0..50_000_u32).map(|row| f64::from(row % 100)));
    let rows = RecordBatch::try_from_iter([("x", Arc::new(floats) as ArrayRef)]).expect("a table");
    let blobs = MemBlobs::new();
    let first_rows_of_pages = |batches: &[RecordBatch]| -> Vec<i64> {
        let bytes = blobs.read(&store(&blobs, batches).expect("room").hash).expect("just written");
        let reader = ParquetMetaDataReader::new().with_page_index_policy(PageIndexPolicy::Optional);
        let metadata = reader.parse_and_finish(&bytes).expect("a Parquet file");
        let pages =
            metadata.page_index().and_then(|index| index.offset_index(0, 0)).expect("an offset index");
        pages.page_locations().iter().map(|page| page.first_row_index).collect()
    };
    assert_eq!(first_rows_of_pages(&[rows.slice(0, 7_000), rows.slice(7_000, 43_000)]), [0, 20_480, 40_960]);
    assert_eq!(first_rows_of_pages(&[rows]), [0, 20_480, 40_960]);
}

/// Tests the types of spines that the golden table does not contain.
#[test]
fn other_spine_types_round_trip_or_are_rejected() {
    let list_view = ListViewArray::from_iter_primitive::<Int64Type, _, _>([Some(vec![Some(1)]), None]);
    let runs: RunArray<Int32Type> = vec![Some("a"), None].into_iter().collect();
    let empty = StructArray::new_empty_fields(2, None);
    let cases: [(&str, ArrayRef); 6] = [
        ("interval(year_month)", Arc::new(IntervalYearMonthArray::from(vec![Some(1), None]))),
        (
            "interval(day_time)",
            Arc::new(IntervalDayTimeArray::from(vec![Some(IntervalDayTime::MINUS_ONE), None])),
        ),
        (
            "interval(month_day_nano)",
            Arc::new(IntervalMonthDayNanoArray::from(vec![Some(IntervalMonthDayNano::ONE), None])),
        ),
        ("list view", Arc::new(list_view)),
        ("run-end encoded", Arc::new(runs)),
        ("struct<>", Arc::new(empty)),
    ];
    let mut text = String::new();
    for (name, column) in cases {
        let table = RecordBatch::try_from_iter_with_nullable([("x", column, true)]).expect("a table");
        let blobs = MemBlobs::new();
        let what = match store(&blobs, std::slice::from_ref(&table)) {
            Err(error) => format!("{:?}: {error}", error.kind()),
            Ok(info) => {
                let TableReader { schema, batches: rows } =
                    read_table(&blobs, &info.hash, None, None).expect("a table");
                let rows: Vec<RecordBatch> = rows.map(|batch| batch.expect("rows")).collect();
                let same_type = schema == table.schema();
                assert_eq!(hashes(&rows), hashes(&[table]), "{name}");
                if same_type { "comes back".to_owned() } else { format!("comes back as {}", schema.field(0)) }
            }
        };
        writeln!(text, "{name}: {what}").expect("memory");
    }
    expect![[r#"
        interval(year_month): comes back
        interval(day_time): comes back
        interval(month_day_nano): Invalid: the table cannot be written as Parquet: NYI: Attempting to write an Arrow interval type MonthDayNano to parquet that is not yet implemented
        list view: comes back
        run-end encoded: comes back as Field { "x": nullable Utf8 }
        struct<>: Invalid: the table cannot be written as Parquet: Arrow: Parquet does not support writing empty structs
    "#]].assert_eq(&text);
}

#[test]
fn long_rows_are_read_in_small_batches() {
    assert_eq!(batch_rows(0), READ_ROWS);
    assert_eq!(batch_rows(512), READ_ROWS);
    assert_eq!(batch_rows(3_100), 10_824);
    assert_eq!(batch_rows(limits::ROW_BYTES as u64), 32);
    assert_eq!(batch_rows(u64::MAX), 1);
}

#[test]
fn batches_of_stored_tables_fit_into_a_cache() {
    assert_eq!(cached_rows(0), READ_ROWS);
    assert_eq!(cached_rows(224), 4_681);
    assert_eq!(cached_rows(5_000), WIDE_ROWS);
    assert_eq!(cached_rows(limits::ROW_BYTES as u64), 32);
    assert_eq!(cached_rows(u64::MAX), 1);
}
