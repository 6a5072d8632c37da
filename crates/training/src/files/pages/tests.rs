//! The Parquet library reads what is written here, and would have written the same statistics.

use std::{slice, sync::Arc};

use arrow::{
    array::{
        ArrayData, AsArray, Float64Array, Int64Array, ListArray, MapArray, RecordBatch, StringArray,
        StructArray, UInt64Array, make_array,
    },
    buffer::{Buffer, OffsetBuffer},
    compute::concat_batches,
    datatypes::{Field, SchemaRef, TimeUnit},
};
use bytes::Bytes;
use parquet::{
    arrow::{
        ArrowWriter,
        arrow_reader::{ArrowReaderOptions, ParquetRecordBatchReaderBuilder},
    },
    basic::{Compression, ZstdLevel},
    file::metadata::{ColumnChunkMetaData, PageIndexPolicy, ParquetMetaDataReader},
};
use proptest::{collection::vec, prelude::*, sample::select};

use super::*;
use crate::files::{PAGE_BYTES, settings};

/// Zeros, NaNs, infinities and the extremes of integers. Types of four bytes take the upper half.
const SPECIAL: [u64; 8] =
    [0, 1 << 63, u64::MAX, u64::MAX >> 1, 0x7ff0 << 48, 0xfff0 << 48, 0x7f80 << 48, 0xff80 << 48];

/// Describes the values of a column.
#[derive(Debug, Clone)]
struct Column {
    data_type: DataType,
    rows: usize,
    distinct: u64,
    /// This many rows in a row have the same value.
    run: usize,
    /// `None` if the column is required.
    null_percent: Option<u64>,
    seed: u64,
}

impl Column {
    fn schema(&self) -> SchemaRef {
        schema_of(&self.data_type, self.null_percent.is_some())
    }

    /// The values, as a slice that does not begin at a whole byte of its bitmap.
    fn values(&self) -> ArrayRef {
        let rows = 0..self.rows + 3;
        let words = rows.clone().map(|row| self.word(row));
        let words = match self.data_type.primitive_width() {
            Some(4) => Buffer::from_vec(words.map(|word| (word >> 32) as u32).collect::<Vec<u32>>()),
            _ => Buffer::from_vec(words.collect::<Vec<u64>>()),
        };
        let is_valid = |row: usize, percent: u64| mix(!self.seed ^ row as u64) % 100 >= percent;
        let nulls: Option<NullBuffer> =
            self.null_percent.map(|percent| rows.clone().map(|row| is_valid(row, percent)).collect());
        let data = ArrayData::builder(self.data_type.clone()).len(rows.len()).add_buffer(words).nulls(nulls);
        make_array(data.build().expect("an array")).slice(3, self.rows)
    }

    fn word(&self, row: usize) -> u64 {
        let number = mix(self.seed ^ (row / self.run) as u64) % self.distinct + self.seed % 8;
        SPECIAL.get(number as usize).copied().unwrap_or_else(|| mix(number))
    }
}

/// SplitMix64.
fn mix(number: u64) -> u64 {
    let number = number.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let number = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let number = (number ^ (number >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    number ^ (number >> 31)
}

fn columns() -> impl Strategy<Value = Column> {
    let types = select(vec![
        DataType::Int32,
        DataType::Int64,
        DataType::Float32,
        DataType::Float64,
        DataType::Date32,
        DataType::Timestamp(TimeUnit::Second, None),
        DataType::Timestamp(TimeUnit::Microsecond, Some("UTC".into())),
    ]);
    let rows = prop_oneof![
        1..20_usize,
        20..2_000_usize,
        PAGE_ROWS - 1..PAGE_ROWS + 2,
        2 * PAGE_ROWS..2 * PAGE_ROWS + 9
    ];
    let distinct = select(vec![1_u64, 2, 3, 17, 300, 5_000, 1 << 40]);
    let run = select(vec![1_usize, 1, 7, 8, 13, 1_000]);
    let null_percent = select(vec![None, Some(0_u64), Some(1), Some(50), Some(99), Some(100)]);
    (types, rows, distinct, run, null_percent, any::<u64>()).prop_map(
        |(data_type, rows, distinct, run, null_percent, seed)| Column {
            data_type,
            rows,
            distinct,
            run,
            null_percent,
            seed,
        },
    )
}

fn schema_of(data_type: &DataType, is_nullable: bool) -> SchemaRef {
    Arc::new(Schema::new(vec![Field::new("x", data_type.clone(), is_nullable)]))
}

/// With and without a dictionary, and with and without compression.
fn all_settings() -> Vec<WriterProperties> {
    let compressions = [Compression::UNCOMPRESSED, Compression::ZSTD(ZstdLevel::default())];
    let with = |has_dictionary: bool| {
        compressions.map(|compression| {
            settings().set_dictionary_enabled(has_dictionary).set_compression(compression).build()
        })
    };
    [false, true].into_iter().flat_map(with).collect()
}

/// Also with differences, if the values are integers.
fn settings_for(data_type: &DataType) -> Vec<WriterProperties> {
    let delta = settings().set_dictionary_enabled(false).set_encoding(Encoding::DELTA_BINARY_PACKED).build();
    all_settings().into_iter().chain((!data_type.is_floating()).then_some(delta)).collect()
}

/// A file with one column.
fn written(schema: &SchemaRef, settings: &WriterProperties, parts: &[ArrayRef]) -> Bytes {
    let file = ArrowWriter::try_new(Vec::<u8>::new(), schema.clone(), Some(settings.clone()));
    let (mut file, _) = file.and_then(ArrowWriter::into_serialized_writer).expect("a file");
    let mut group = file.next_row_group().expect("a row group");
    for mut chunk in writers(schema, settings).expect("a supported type").expect("written here") {
        parts.iter().for_each(|part| chunk.write(part).expect("of the type"));
        let (pages, described) = chunk.finish().expect("compresses");
        group.append_column(&pages, described).expect("is as described");
    }
    group.close().expect("has its column");
    Bytes::from(file.into_inner().expect("memory"))
}

fn written_by_library(rows: &RecordBatch, settings: &WriterProperties) -> Bytes {
    let mut file =
        ArrowWriter::try_new(Vec::<u8>::new(), rows.schema(), Some(settings.clone())).expect("a file");
    file.write(rows).expect("of the schema");
    Bytes::from(file.into_inner().expect("memory"))
}

/// Reads the rows from `first` on. Pages are found by the offset index if `policy` reads it, and else by their headers.
fn read(file: &Bytes, policy: PageIndexPolicy, first: usize) -> RecordBatch {
    let options = ArrowReaderOptions::new().with_offset_index_policy(policy);
    let builder =
        ParquetRecordBatchReaderBuilder::try_new_with_options(file.clone(), options).expect("a Parquet file");
    let schema = builder.schema().clone();
    let batches = builder.with_offset(first).build().expect("reads");
    let batches: Vec<RecordBatch> = batches.map(|batch| batch.expect("decodes")).collect();
    concat_batches(&schema, &batches).expect("alike")
}

fn chunk_of(file: &Bytes) -> ColumnChunkMetaData {
    let metadata = ParquetMetaDataReader::new().parse_and_finish(file).expect("a Parquet file");
    metadata.row_group(0).column(0).clone()
}

/// The bounds as bytes, so that the two zeros differ, and the numbers of nulls, NaNs and values.
fn statistics_of(file: &Bytes) -> String {
    let chunk = chunk_of(file);
    let statistics = chunk.statistics().expect("statistics");
    let (nulls, nans) = (statistics.null_count_opt(), statistics.nan_count_opt().unwrap_or(0));
    // Bounds are optional, and only the library makes them of NaNs.
    let has_numbers = nulls.unwrap_or(0) + nans < chunk.num_values().unsigned_abs();
    let bounds = has_numbers.then(|| (statistics.min_bytes_opt(), statistics.max_bytes_opt()));
    format!("{bounds:?} {nulls:?} {nans} {:?}", chunk.definition_level_histogram())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]

    #[test]
    fn the_library_reads_every_value_bit_for_bit(column in columns(), cuts in vec(0..3 * PAGE_ROWS, 1..5)) {
        let (schema, values) = (column.schema(), column.values());
        let rows = RecordBatch::try_new(schema.clone(), vec![values.clone()]).expect("a table");
        let first = cuts[0] % column.rows;
        let mut ends: Vec<usize> = cuts.iter().map(|cut| cut % column.rows).chain([0, column.rows]).collect();
        ends.sort_unstable();
        let parts: Vec<ArrayRef> = ends.windows(2).map(|part| values.slice(part[0], part[1] - part[0])).collect();
        for settings in settings_for(&column.data_type) {
            let file = written(&schema, &settings, &parts);
            // Arrow compares the bytes of floats.
            prop_assert!(read(&file, PageIndexPolicy::Skip, 0) == rows);
            prop_assert!(read(&file, PageIndexPolicy::Required, first) == rows.slice(first, column.rows - first));
            prop_assert!(file == written(&schema, &settings, slice::from_ref(&values)), "the parts matter");
            prop_assert_eq!(statistics_of(&file), statistics_of(&written_by_library(&rows, &settings)));
        }
    }
}

/// Cuts so many elements into lists of up to `longest`. Some of the nulls have elements.
fn lists_of(elements: usize, longest: u64, is_nullable: bool) -> (OffsetBuffer<i32>, Option<NullBuffer>) {
    let (mut lengths, mut left) = (vec![0], elements);
    while left > 0 {
        lengths.push(left.min((mix(lengths.len() as u64) % (longest + 1)) as usize));
        left -= lengths[lengths.len() - 1];
    }
    let nulls =
        is_nullable.then(|| (0..lengths.len() as u64).map(|row| !mix(!row).is_multiple_of(7)).collect());
    (OffsetBuffer::from_lengths(lengths), nulls)
}

fn assert_is_read(values: &ArrayRef, is_nullable: bool, settings: &WriterProperties) {
    let (schema, values) = (schema_of(values.data_type(), is_nullable), values.slice(1, values.len() - 1));
    let rows = RecordBatch::try_new(schema.clone(), vec![values.clone()]).expect("a table");
    let (first, rest) = (values.len() / 3 * 2, values.len() - values.len() / 3 * 2);
    let file = written(&schema, settings, &[values.slice(0, first), values.slice(first, rest)]);
    assert!(read(&file, PageIndexPolicy::Skip, 0) == rows);
    assert!(read(&file, PageIndexPolicy::Required, first) == rows.slice(first, rest));
    assert!(file == written(&schema, settings, slice::from_ref(&values)), "the parts matter");
    let (ours, theirs) = (chunk_of(&file), chunk_of(&written_by_library(&rows, settings)));
    let nulls = |chunk: &ColumnChunkMetaData| chunk.statistics().expect("statistics").null_count_opt();
    assert_eq!((ours.num_values(), nulls(&ours)), (theirs.num_values(), nulls(&theirs)));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn the_library_reads_every_list(column in columns(), longest in select(vec![1_u64, 3, 40]), is_nullable: bool) {
        let (offsets, nulls) = lists_of(column.rows, longest, is_nullable);
        let element = Field::new_list_field(column.data_type.clone(), column.null_percent.is_some());
        let lists: ArrayRef = Arc::new(ListArray::new(element.into(), offsets, column.values(), nulls));
        for settings in settings_for(&column.data_type).iter().step_by(2) {
            assert_is_read(&lists, is_nullable, settings);
        }
    }
}

#[test]
fn the_library_reads_every_map() {
    // In the second case, the dictionary becomes full. In the first, pages end by their levels.
    for (entries, distinct, is_nullable) in [(4 * PAGE_ROWS, 20, true), (2 * PAGE_ROWS, 1 << 40, false)] {
        let counts: Int64Array = (0..entries as i64).map(|row| (row % 11 > 0).then_some(row % 50)).collect();
        let both = StructArray::from(vec![
            (Arc::new(Field::new("key", DataType::Utf8, false)), texts(entries, distinct, 64, 0)),
            (Arc::new(Field::new("value", DataType::Int64, true)), Arc::new(counts) as ArrayRef),
        ]);
        let (offsets, nulls) = lists_of(entries, 9, is_nullable);
        let field = Field::new("entries", both.data_type().clone(), false);
        let maps: ArrayRef = Arc::new(MapArray::new(field.into(), offsets, both, nulls, false));
        assert_is_read(&maps, is_nullable, &settings().set_dictionary_enabled(true).build());
    }
}

/// Texts of up to `longest` bytes, as a slice that does not begin at a whole byte of its bitmap.
fn texts(rows: usize, distinct: u64, longest: usize, null_percent: u64) -> ArrayRef {
    let text = |row: u64| {
        let number = mix(row) % distinct;
        let mut text = format!("{:016x}", mix(number)).repeat(longest.div_ceil(16));
        text.truncate(longest - (number as usize % 12).min(longest));
        (mix(!row) % 100 >= null_percent).then_some(text)
    };
    let texts: StringArray = (0..rows as u64 + 3).map(text).collect();
    Arc::new(texts.slice(3, rows))
}

#[test]
fn the_library_reads_every_text() {
    let cases: [(ArrayRef, bool); 6] = [
        (texts(1, 1, 0, 0), false),
        (texts(100, 5, 3, 100), true),
        (texts(PAGE_ROWS, 300, 11, 0), false),
        (texts(2 * PAGE_ROWS + 9, 300, 11, 50), true),
        // The dictionary becomes full, and plain pages end before they have all their rows.
        (texts(3 * PAGE_ROWS, 1 << 40, 64, 1), true),
        (texts(3 * PAGE_ROWS, 1 << 40, 64, 0), false),
    ];
    for (values, is_nullable) in cases {
        let schema = schema_of(&DataType::Utf8, is_nullable);
        let rows = RecordBatch::try_new(schema.clone(), vec![values.clone()]).expect("a table");
        let (first, rest) = (values.len() / 3, values.len() - values.len() / 3);
        for settings in all_settings().iter().filter(|settings| settings.dictionary_enabled(&"x".into())) {
            let file = written(&schema, settings, &[values.slice(0, first), values.slice(first, rest)]);
            assert!(read(&file, PageIndexPolicy::Skip, 0) == rows);
            assert!(read(&file, PageIndexPolicy::Required, first) == rows.slice(first, rest));
            assert!(file == written(&schema, settings, slice::from_ref(&values)), "the parts matter");
            assert_eq!(statistics_of(&file), statistics_of(&written_by_library(&rows, settings)));
            let text_bytes: usize = values.as_string::<i32>().iter().flatten().map(str::len).sum();
            assert_eq!(chunk_of(&file).unencoded_byte_array_data_bytes(), Some(text_bytes as i64));
        }
    }
}

#[test]
fn long_texts_make_no_large_dictionary_and_no_bounds() {
    let schema = schema_of(&DataType::Utf8, true);
    let file = written(&schema, &settings().build(), &[texts(3_000, 1 << 40, 1_000, 0)]);
    let chunk = chunk_of(&file);
    let dictionary_bytes = chunk.data_page_offset() - chunk.dictionary_page_offset().expect("a dictionary");
    assert!((PAGE_BYTES..PAGE_BYTES + 1_100).contains(&(dictionary_bytes as usize)), "{dictionary_bytes}");
    assert_eq!(chunk.statistics().expect("statistics").min_bytes_opt(), None);
}

#[test]
fn a_column_can_be_empty() {
    let values: ArrayRef = Arc::new(Float64Array::from(Vec::<f64>::new()));
    let schema = schema_of(values.data_type(), true);
    for settings in all_settings() {
        let file = written(&schema, &settings, slice::from_ref(&values));
        assert_eq!(chunk_of(&file).num_values(), 0);
        assert_eq!(read(&file, PageIndexPolicy::Skip, 0).num_rows(), 0);
    }
}

#[test]
fn pages_are_plain_once_the_dictionary_is_full() {
    let fitting = PAGE_BYTES / size_of::<i64>();
    let values = (0..2 * fitting as i64).map(|row| (row % 10 > 0).then_some(row));
    let values: ArrayRef = Arc::new(values.collect::<Int64Array>());
    let schema = schema_of(values.data_type(), true);
    let file = written(&schema, &settings().set_dictionary_enabled(true).build(), slice::from_ref(&values));
    let chunk = chunk_of(&file);
    let dictionary_bytes = chunk.data_page_offset() - chunk.dictionary_page_offset().expect("a dictionary");
    assert!((PAGE_BYTES..PAGE_BYTES + 64).contains(&(dictionary_bytes as usize)), "{dictionary_bytes}");
    let rows = RecordBatch::try_new(schema, vec![values]).expect("a table");
    assert!(read(&file, PageIndexPolicy::Required, 0) == rows);
}

#[test]
fn other_types_and_encodings_are_left_to_the_library() {
    let is_written = |data_type: DataType, settings: &WriterProperties| {
        writers(&schema_of(&data_type, true), settings).expect("a supported type").is_some()
    };
    let (plain, delta) = (settings().build(), settings().set_encoding(Encoding::DELTA_BINARY_PACKED).build());
    assert!(is_written(DataType::Int64, &plain));
    assert!(is_written(DataType::Int64, &delta) && !is_written(DataType::Float64, &delta));
    let list = |element| DataType::new_list(element, true);
    assert!(is_written(list(DataType::Int64), &plain) && !is_written(list(list(DataType::Int64)), &plain));
    assert!(!is_written(DataType::UInt64, &plain));
    assert!(is_written(DataType::Utf8, &settings().set_dictionary_enabled(true).build()));
    assert!(!is_written(DataType::Utf8, &settings().set_dictionary_enabled(false).build()));
}

#[test]
fn values_that_do_not_fit_the_column_are_rejected() {
    let schema = schema_of(&DataType::Int64, false);
    let mut numbers =
        writers(&schema, &settings().build()).expect("a supported type").expect("numbers").remove(0);
    let wrong: [ArrayRef; 3] = [
        Arc::new(Int64Array::from(vec![Some(1), None])),
        Arc::new(UInt64Array::from(vec![1_u64])),
        Arc::new(StringArray::from(vec!["1"])),
    ];
    assert!(wrong.iter().all(|values| numbers.write(values).is_err()));
}
