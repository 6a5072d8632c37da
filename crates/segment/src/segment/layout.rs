//! The writer settings of the Parquet file: encodings, compression, pages, row groups, metadata.

use std::io;

use arrow::{
    array::RecordBatch,
    datatypes::{DataType as ArrowType, SchemaRef},
};
use lineate_types::limits;
use parquet::{
    arrow::ArrowWriter,
    basic::{Compression, Encoding},
    errors::ParquetError,
    file::{
        metadata::{ColumnChunkMetaData, RowGroupMetaData},
        properties::{EnabledStatistics, WriterProperties, WriterPropertiesBuilder, WriterVersion},
    },
    schema::types::ColumnPath,
};

use crate::schema::{COMMIT_TIME_COLUMN, ORDINAL_COLUMN, ViewSchema};

/// The version of the segment format. It is stored in the metadata of the file, with the key `FORMAT_KEY`.
pub const SEGMENT_FORMAT_VERSION: &str = "1";
/// The metadata key of the format version.
pub(super) const FORMAT_KEY: &str = "lineate.format";
/// The metadata key for the number of the history.
pub(super) const HISTORY_KEY: &str = "lineate.history";
/// The metadata key for the range of buckets, such as `0-63`.
pub(super) const BUCKETS_KEY: &str = "lineate.buckets";
/// The metadata key for the number of rows.
pub(super) const ROWS_KEY: &str = "lineate.rows";
/// The metadata key for the location of the commit times: `column` or `manifest`.
pub(super) const COMMIT_KEY: &str = "lineate.commit_time";
/// The metadata key for the names of the key columns in order, separated by commas.
pub(super) const KEYS_KEY: &str = "lineate.keys";
/// The metadata key for the name of the event time column.
pub(super) const EVENT_TIME_KEY: &str = "lineate.event_time";
/// The metadata key for the name of the created time column, if there is one.
pub(super) const CREATED_TIME_KEY: &str = "lineate.created_time";
/// The metadata key for the range of event times in microseconds, such as `0..9`.
pub(super) const EVENT_TIMES_KEY: &str = "lineate.event_times_us";

/// The `created_by` field of Parquet. It does not contain the release, so that equal rows produce equal bytes.
const CREATED_BY: &str = "lineate version 1.0.0";
/// The maximum size of the dictionary of a feature column. A point lookup reads the whole dictionary.
const PAYLOAD_DICTIONARY_BYTES: usize = 16 * 1024;
/// The maximum size of a page with large values.
const PAGE_BYTES: usize = 1024 * 1024;

/// Returns the writer properties for rows with a stored schema. `page` are the first rows. They determine which columns are
/// compressed: reading a column takes longer if it is, so that must save at least an eighth of its size. Without any
/// compression, texts and repeated values would be several times larger.
///
/// # Errors
/// The rows cannot be written as Parquet.
pub(super) fn properties(
    schema: &ViewSchema,
    stored: &SchemaRef,
    page: &RecordBatch,
) -> Result<WriterProperties, ParquetError> {
    let compressed = compressed(schema, stored);
    if page.num_rows() < limits::SEGMENT_PAGE_ROWS {
        return Ok(compressed.build());
    }
    let mut sample = ArrowWriter::try_new(io::sink(), stored.clone(), Some(compressed.clone().build()))?;
    sample.write(page)?;
    let sample = sample.finish()?;
    let saves_little = |column: &&ColumnChunkMetaData| {
        column.compressed_size() > column.uncompressed_size() - column.uncompressed_size() / 8
    };
    let columns = sample.row_groups().iter().flat_map(RowGroupMetaData::columns).filter(saves_little);
    let settings = columns.fold(compressed, |settings, column| {
        settings.set_column_compression(column.column_path().clone(), Compression::UNCOMPRESSED)
    });
    Ok(settings.build())
}

/// Returns the properties for compressing every column.
fn compressed(schema: &ViewSchema, stored: &SchemaRef) -> WriterPropertiesBuilder {
    let mut builder = WriterProperties::builder()
        .set_writer_version(WriterVersion::PARQUET_1_0)
        .set_created_by(CREATED_BY.to_owned())
        .set_compression(Compression::LZ4_RAW)
        .set_dictionary_enabled(false)
        .set_statistics_enabled(EnabledStatistics::Chunk)
        .set_write_batch_size(limits::SEGMENT_PAGE_ROWS)
        .set_data_page_row_count_limit(limits::SEGMENT_PAGE_ROWS)
        .set_data_page_size_limit(PAGE_BYTES)
        .set_max_row_group_row_count(Some(limits::SEGMENT_ROW_GROUP_ROWS))
        .set_max_row_group_bytes(Some(limits::SEGMENT_ROW_GROUP_BYTES));
    for (position, field) in stored.fields().iter().enumerate() {
        let column = ColumnPath::from(field.name().as_str());
        let is_time = position == schema.event_time()
            || Some(position) == schema.created_time()
            || [COMMIT_TIME_COLUMN, ORDINAL_COLUMN].contains(&field.name().as_str());
        builder = if is_time {
            time_column(builder, column)
        } else if schema.key_columns().contains(&position) {
            key_column(builder, column, field.data_type())
        } else if matches!(field.data_type(), ArrowType::Utf8 | ArrowType::Binary) {
            builder
                .set_column_dictionary_enabled(column.clone(), true)
                .set_column_dictionary_page_size_limit(column, PAYLOAD_DICTIONARY_BYTES)
        } else {
            builder
        };
    }
    builder
}

fn time_column(builder: WriterPropertiesBuilder, column: ColumnPath) -> WriterPropertiesBuilder {
    builder
        .set_column_encoding(column.clone(), Encoding::DELTA_BINARY_PACKED)
        .set_column_statistics_enabled(column, EnabledStatistics::Page)
}

/// The rows of a key are contiguous, so dictionary indices have long runs, which compress well.
fn key_column(
    builder: WriterPropertiesBuilder,
    column: ColumnPath,
    data_type: &ArrowType,
) -> WriterPropertiesBuilder {
    builder
        .set_column_dictionary_enabled(column.clone(), *data_type != ArrowType::Boolean)
        .set_column_statistics_enabled(column, EnabledStatistics::Page)
}
