//! Reads complete and damaged files of every format.

use std::sync::Arc;

use arrow::{
    array::{ArrayRef, AsArray, BooleanArray, DictionaryArray, Float64Array, RecordBatch, StringArray},
    compute::concat_batches,
    datatypes::{Int32Type, TimestampMicrosecondType},
    ipc::{
        CompressionType,
        writer::{FileWriter, IpcWriteOptions, StreamWriter},
    },
};
use bytes::Bytes;
use expect_test::expect;
use lineate_intake::{FileFormat, ForeignFile, Intake};
use lineate_segment::run::batch_bytes;
use lineate_types::{ErrorKind, HasKind, NoticeCode, limits};
use parquet::{
    arrow::ArrowWriter,
    basic::{Compression, ZstdLevel},
    file::{
        metadata::{ParquetMetaDataReader, ParquetMetaDataWriter},
        properties::{EnabledStatistics, WriterProperties},
    },
};

use super::{table, times, weather};

fn rows(count: usize) -> RecordBatch {
    let keys: ArrayRef =
        Arc::new(StringArray::from_iter_values((0..count).map(|row| format!("K{}", row % 7))));
    let at = times((0..count as i64).map(Some).collect());
    let temp: ArrayRef =
        Arc::new(Float64Array::from_iter((0..count).map(|row| (row % 3 > 0).then_some(row as f64 / 8.0))));
    table(vec![("at", at.clone()), ("known", at), ("origin", keys), ("temp", temp)])
}

pub(super) fn parquet(batch: &RecordBatch) -> Bytes {
    let properties = WriterProperties::builder().set_max_row_group_row_count(Some(10_000)).build();
    let mut bytes = Vec::new();
    let mut writer = ArrowWriter::try_new(&mut bytes, batch.schema(), Some(properties)).expect("a writer");
    writer.write(batch).expect("written");
    writer.close().expect("closed");
    bytes.into()
}

pub(super) fn arrow_file(batch: &RecordBatch) -> Bytes {
    let options = IpcWriteOptions::default().try_with_compression(Some(CompressionType::LZ4_FRAME));
    let mut bytes = Vec::new();
    let mut writer = FileWriter::try_new_with_options(&mut bytes, batch.schema_ref(), options.expect("lz4"))
        .expect("a writer");
    writer.write(batch).expect("written");
    writer.finish().expect("closed");
    drop(writer);
    bytes.into()
}

pub(super) fn arrow_stream(batch: &RecordBatch) -> Bytes {
    let options = IpcWriteOptions::default().try_with_compression(Some(CompressionType::ZSTD));
    let mut bytes = Vec::new();
    let mut writer =
        StreamWriter::try_new_with_options(&mut bytes, batch.schema_ref(), options.expect("zstd"))
            .expect("a writer");
    writer.write(batch).expect("written");
    writer.finish().expect("closed");
    drop(writer);
    bytes.into()
}

fn read(bytes: Bytes) -> Result<Vec<RecordBatch>, lineate_intake::Error> {
    let file = ForeignFile::from_bytes("rows", bytes);
    Intake::new(&weather(&[("temp", "float64")])).open(&file)?.collect()
}

#[test]
fn every_format_returns_equal_rows_in_limited_batches() {
    let foreign = rows(40_000);
    let intake = Intake::new(&weather(&[("temp", "float64")]));
    let expected = intake.convert(&foreign, 0).expect("rows");
    for (bytes, format) in [
        (parquet(&foreign), FileFormat::Parquet),
        (arrow_file(&foreign), FileFormat::ArrowFile),
        (arrow_stream(&foreign), FileFormat::ArrowStream),
    ] {
        assert_eq!(ForeignFile::from_bytes("rows", bytes.clone()).format().expect("known"), format);
        let batches = read(bytes).expect("rows");
        assert!(batches.iter().all(|batch| batch.num_rows() <= 16_384), "{format}");
        assert_eq!(concat_batches(&expected.schema(), &batches).expect("one schema"), expected, "{format}");
    }
}

#[test]
fn a_file_of_deletions_needs_no_features() {
    let keys = rows(3).project(&[0, 1, 2]).expect("keys and times");
    let with_marks = |marks: Vec<Option<bool>>| {
        let mut columns: Vec<(&str, ArrayRef)> =
            ["at", "known", "origin"].into_iter().zip(keys.columns().iter().cloned()).collect();
        let marks: ArrayRef = Arc::new(BooleanArray::from(marks));
        columns.push(("__deleted", marks));
        table(columns)
    };
    let deletions = with_marks(vec![Some(true); 3]);
    for bytes in [parquet(&deletions), arrow_file(&deletions), arrow_stream(&deletions)] {
        let batches = read(bytes).expect("deletions");
        let [batch] = batches.as_slice() else { panic!("expected one batch") };
        assert_eq!((batch.column(3).null_count(), batch.column(4).as_boolean().true_count()), (3, 3));
    }
    let error =
        read(parquet(&with_marks(vec![Some(true), None, Some(true)]))).expect_err("a row without temp");
    expect!["rows: column `temp` (float64) of view `weather@v1` is missing; every row needs all columns; only deletions need no features, and row 2 is not one"]
        .assert_eq(&error.to_string());
}

#[test]
fn files_on_disk_and_in_memory_return_equal_rows() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("rows.csv");
    std::fs::write(&path, parquet(&rows(100))).expect("written");
    let file = ForeignFile::open(&path).expect("there");
    let batches =
        Intake::new(&weather(&[("temp", "float64")])).open(&file).expect("parquet, whatever its name");
    assert_eq!(batches.map(|batch| batch.expect("rows").num_rows()).sum::<usize>(), 100);
    let absent = ForeignFile::open(&directory.path().join("absent")).expect_err("absent").to_string();
    assert!(absent.contains("absent: cannot be opened:"), "{absent}");
    assert!(ForeignFile::open(directory.path()).is_err());
}

#[test]
fn truncated_files_are_rejected() {
    let foreign = rows(300);
    for (whole, step) in [(parquet(&foreign), 7), (arrow_file(&foreign), 7), (arrow_stream(&foreign), 3)] {
        assert!(read(whole.clone()).is_ok());
        // Without any bytes it is a file without rows.
        for length in (step..whole.len()).step_by(step) {
            let error = read(whole.slice(..length)).expect_err("truncated");
            assert_eq!(error.kind(), ErrorKind::Invalid, "{length}: {error}");
        }
    }
    let error = |bytes: Bytes| read(bytes).expect_err("truncated").to_string();
    expect!["rows: the parquet file is truncated"].assert_eq(&error(parquet(&foreign).slice(..1_000)));
    expect!["rows: the arrow file is truncated"].assert_eq(&error(arrow_file(&foreign).slice(..1_000)));
    expect!["rows: the arrow stream is truncated: its end-of-stream marker is missing"]
        .assert_eq(&error(arrow_stream(&foreign).slice(..1_000)));
}

/// Changes the footer of a Parquet file, so that each row group declares `missing` more rows than it has.
fn with_missing_rows(whole: &Bytes, missing: i64) -> Bytes {
    let metadata = ParquetMetaDataReader::new().parse_and_finish(whole).expect("whole");
    let groups = metadata.row_groups().iter().map(|group| {
        let rows = group.num_rows() + missing;
        group.clone().into_builder().set_num_rows(rows).build().expect("a row group")
    });
    let groups = groups.collect();
    let metadata = metadata.into_builder().set_row_groups(groups).build();
    let (before, length) = whole.split_at(whole.len() - 8);
    let length = u32::from_le_bytes(*length.first_chunk().expect("eight bytes"));
    let mut bytes = before[..before.len() - length as usize].to_vec();
    ParquetMetaDataWriter::new(&mut bytes, &metadata).finish().expect("written");
    bytes.into()
}

#[test]
fn a_parquet_file_with_missing_rows_is_rejected() {
    let whole = parquet(&rows(300));
    assert!(read(with_missing_rows(&whole, 0)).is_ok());
    expect!["rows: the parquet file is damaged: it declares 305 rows, but has 300"]
        .assert_eq(&read(with_missing_rows(&whole, 5)).expect_err("rows are missing").to_string());
}

#[test]
fn a_file_without_rows_is_noticed() {
    let texts = ["", " \n\n", "origin,at,known,temp\n"].map(Bytes::from);
    for bytes in texts.into_iter().chain([parquet(&rows(0)), arrow_file(&rows(0)), arrow_stream(&rows(0))]) {
        let file = ForeignFile::from_bytes("rows", bytes);
        let mut batches = Intake::new(&weather(&[("temp", "float64")])).open(&file).expect("opens");
        assert!(batches.next().is_none());
        let notices = batches.notices();
        assert_eq!(notices.iter().map(|notice| notice.code).collect::<Vec<_>>(), [NoticeCode::NoRows]);
    }
}

#[test]
fn files_of_other_formats_are_refused() {
    let error = |bytes: Bytes| read(bytes).expect_err("refused").to_string();
    expect!["rows: the text cannot be read: its gzip data is truncated or damaged: unexpected end of file"]
        .assert_eq(&error(Bytes::from_static(b"\x1f\x8b\x08\x00")));
    expect![[r#"rows: the file is a json array of other things than objects; write one object a row, in pandas with `orient="records"`"#]]
        .assert_eq(&error(Bytes::from_static(b" [[1]]")));
    expect!["rows: the file is of an unknown file format; expected parquet, arrow, avro, json, csv or xlsx"]
        .assert_eq(&error(Bytes::from_static(b"\x7fELF\x02\x01\x01\x00")));
    expect![[
        r#"rows: line 1 is not valid UTF-8 at byte 2; save the file as UTF-8, in Excel as "CSV UTF-8"; if all of it has another encoding, name that, such as `--encoding windows-1252`"#
    ]]
    .assert_eq(&error(Bytes::from_static(b"a\xe9,\xc3\xa9\n")));
}

#[test]
fn columns_are_checked_before_any_row_is_returned() {
    let file = ForeignFile::from_bytes("rows.parquet", parquet(&rows(10)));
    let open = |view| {
        Intake::new(&view)
            .open(&file)
            .and_then(|mut rows| rows.next().transpose())
            .expect_err("columns")
            .to_string()
    };
    expect!["rows.parquet: column `tmp` (float64) of view `weather@v1` is missing; every row needs all columns; did you mean `temp`? `--column tmp=temp` says so"]
        .assert_eq(&open(weather(&[("tmp", "float64")])));
    expect!["rows.parquet: column `temp`: expected string, found float64"]
        .assert_eq(&open(weather(&[("temp", "string")])));
}

#[test]
fn value_errors_contain_file_row_and_column() {
    let mut view = weather(&[("temp", "float64")]);
    view.created_time = None;
    let keys: ArrayRef =
        Arc::new(StringArray::from_iter((0..20_000).map(|row| (row != 19_999).then(|| format!("K{row}")))));
    let at = times((0..20_000).map(Some).collect());
    let temp: ArrayRef = Arc::new(Float64Array::from(vec![0.5; 20_000]));
    let bytes = parquet(&table(vec![("origin", keys), ("at", at), ("temp", temp)]));
    let file = ForeignFile::from_bytes("rows.parquet", bytes);
    let mut batches = Intake::new(&view).open(&file).expect("the columns fit");
    let error = batches.by_ref().find_map(Result::err).expect("a null key");
    expect!["rows.parquet: row 20000, column `origin`: must not be null"].assert_eq(&error.to_string());
    assert!(batches.next().is_none(), "nothing comes after an error");
}

/// 20,000 equal rows of 900 kB: 18 GB in a file of less than 100 kB.
#[test]
fn a_tiny_file_with_huge_rows_is_rejected_early() {
    const ROWS: usize = 20_000;
    let texts = StringArray::from(vec!["a".repeat(900_000)]);
    let texts = DictionaryArray::<Int32Type>::new(vec![0; ROWS].into(), Arc::new(texts));
    let keys: ArrayRef = Arc::new(StringArray::from(vec!["JFK"; ROWS]));
    let at = times(vec![Some(0); ROWS]);
    let batch = table(vec![("at", at.clone()), ("known", at), ("origin", keys), ("temp", Arc::new(texts))]);
    for (name, bytes) in [("arrow", arrow_file(&batch)), ("stream", arrow_stream(&batch))] {
        assert!(bytes.len() < 100_000, "{} bytes", bytes.len());
        let limit = limits::intake_bytes(bytes.len() as u64) as usize;
        assert!(limit < 512 * 1024 * 1024, "{limit} bytes");
        let file = ForeignFile::from_bytes("rows", bytes);
        let mut taken = 0;
        let mut batches = Intake::new(&weather(&[("temp", "string")])).open(&file).expect("opens");
        let error = loop {
            match batches.next().expect("not the end") {
                Ok(batch) => taken += batch_bytes(&batch),
                Err(error) => break error,
            }
        };
        assert!(taken <= limit, "{name}: {taken} bytes were taken");
        assert_eq!(error.kind(), ErrorKind::Invalid);
        assert!(error.to_string().contains("split it into several files"), "{name}: {error}");
    }
}

/// 300 texts of 1 MB, which compress to almost nothing.
#[test]
fn a_decompression_bomb_is_rejected_before_decoding() {
    const ROWS: usize = 300;
    let texts: ArrayRef = Arc::new(StringArray::from(vec!["a".repeat(1_000_000); ROWS]));
    let keys: ArrayRef = Arc::new(StringArray::from(vec!["JFK"; ROWS]));
    let at = times(vec![Some(0); ROWS]);
    let batch = table(vec![("at", at.clone()), ("known", at), ("origin", keys), ("temp", texts)]);
    let properties = WriterProperties::builder()
        .set_dictionary_enabled(false)
        .set_statistics_enabled(EnabledStatistics::None)
        .set_compression(Compression::ZSTD(ZstdLevel::default()))
        .build();
    let mut bytes = Vec::new();
    let mut writer = ArrowWriter::try_new(&mut bytes, batch.schema(), Some(properties)).expect("a writer");
    writer.write(&batch).expect("written");
    writer.close().expect("closed");
    assert!(bytes.len() < 65_536, "{} bytes", bytes.len());
    let file = ForeignFile::from_bytes("rows.parquet", Bytes::from(bytes));
    let error = Intake::new(&weather(&[("temp", "string")])).open(&file).expect_err("rejected").to_string();
    assert!(error.contains("bytes of a decompressed row group"), "{error}");
}

/// Twenty texts of 36 kB in a dictionary: a small file, but 295 MB of rows.
#[test]
fn long_rows_are_read_in_small_batches() {
    const ROWS: usize = 8_192;
    let rows = |from: usize, to: usize| {
        let text = |row: usize| char::from(b'a' + (row % 20) as u8).to_string().repeat(36_000);
        let texts: ArrayRef = Arc::new(StringArray::from_iter_values((from..to).map(text)));
        let keys: ArrayRef = Arc::new(StringArray::from(vec!["JFK"; to - from]));
        let at = times((from as i64..to as i64).map(Some).collect());
        table(vec![("at", at.clone()), ("known", at), ("origin", keys), ("temp", texts)])
    };
    for statistics in [true, false] {
        // Older writers store no statistics, so the metadata does not reveal the length of the values.
        let enabled = if statistics { EnabledStatistics::Chunk } else { EnabledStatistics::None };
        let properties = WriterProperties::builder().set_statistics_enabled(enabled).build();
        let mut bytes = Vec::new();
        let mut writer =
            ArrowWriter::try_new(&mut bytes, rows(0, 1).schema(), Some(properties)).expect("a writer");
        for from in (0..ROWS).step_by(512) {
            writer.write(&rows(from, from + 512)).expect("written");
        }
        writer.close().expect("closed");
        assert!(bytes.len() < 4 * 1024 * 1024, "{} bytes", bytes.len());
        let file = ForeignFile::from_bytes("rows.parquet", Bytes::from(bytes));
        let mut read = 0;
        for batch in Intake::new(&weather(&[("temp", "string")])).open(&file).expect("opens") {
            let batch = batch.expect("readable");
            let bytes = batch_bytes(&batch);
            assert!(bytes <= 96 * 1024 * 1024, "{bytes} bytes at once");
            let keys = batch.column_by_name("at").expect("there").as_primitive::<TimestampMicrosecondType>();
            assert_eq!(keys.value(0), read as i64);
            read += batch.num_rows();
        }
        assert_eq!(read, ROWS);
    }
}
