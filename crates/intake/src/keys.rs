//! Converts the columns of a lookup request.

use std::sync::Arc;

use arrow::{
    array::{Array, ArrayRef, AsArray, RecordBatch, RecordBatchOptions},
    datatypes::{DataType as ArrowType, Field, Schema},
};
use lineate_segment::schema::arrow_field;
use lineate_types::{DataType, ErrorCode, KeyType, Name, Notice, NoticeCode, phrase};

use crate::{
    Error, Notices, Result,
    arrow_columns::{ConversionOptions, convert, unpack},
    conversion_error::{ConversionError, RowNumbers, hint},
    dialect, pandas_types,
    text::Builder,
};

/// Converts the key columns of a batch to their canonical types. Nulls are kept. A text column can contain keys of any
/// type, which are parsed like the fields of a CSV file. Without `naive_times_are_utc`, timestamps without a zone are
/// rejected.
///
/// # Errors
/// A column is missing, or a value cannot be converted without loss.
pub fn convert_keys(
    entities: &RecordBatch,
    keys: &[(Name, KeyType)],
    naive_times_are_utc: bool,
) -> Result<RecordBatch> {
    let columns = keys.iter().map(|(name, key_type)| (name, key_type.data_type()));
    converted(entities, columns, naive_times_are_utc, ErrorCode::MissingKey, &Notices::default())
}

/// Like [`convert_keys`], for the columns that a request has beside its keys. They can have any type.
///
/// # Errors
/// A column is missing, or a value cannot be converted without loss.
pub fn convert_columns<'n>(
    entities: &RecordBatch,
    wanted: impl ExactSizeIterator<Item = (&'n Name, DataType)>,
    naive_times_are_utc: bool,
) -> Result<RecordBatch> {
    convert_request(entities, wanted, naive_times_are_utc).map(|(columns, _)| columns)
}

/// Like [`convert_columns`], with the notices about values that a data frame of labels would not have.
///
/// # Errors
/// A column is missing, or a value cannot be converted without loss.
pub fn convert_request<'n>(
    entities: &RecordBatch,
    wanted: impl ExactSizeIterator<Item = (&'n Name, DataType)>,
    naive_times_are_utc: bool,
) -> Result<(RecordBatch, Vec<Notice>)> {
    let notices = Notices::default();
    let columns = converted(entities, wanted, naive_times_are_utc, ErrorCode::MissingRequestData, &notices)?;
    let mut notices = notices.of_file("");
    // Other notices would be repeated with every lookup.
    notices.retain(|notice| notice.code == NoticeCode::NanKept);
    Ok((columns, notices))
}

/// `missing` is the code of the error about a missing column.
fn converted<'n>(
    entities: &RecordBatch,
    wanted: impl ExactSizeIterator<Item = (&'n Name, DataType)>,
    naive_times_are_utc: bool,
    missing: ErrorCode,
    notices: &Notices,
) -> Result<RecordBatch> {
    let mut fields: Vec<Arc<Field>> = Vec::with_capacity(wanted.len());
    let mut columns: Vec<ArrayRef> = Vec::with_capacity(wanted.len());
    for (name, data_type) in wanted {
        let (position, field) = entities.schema_ref().column_with_name(name.as_str()).ok_or_else(|| {
            let schema = entities.schema_ref();
            let present = schema.fields().iter().map(|field| field.name().as_str());
            Error::MissingColumn {
                column: name.to_string(),
                expected: data_type.to_string(),
                owner: "the request".into(),
                hint: phrase!("; every row needs all columns{}", hint(name.as_str(), present)),
                code: missing,
            }
        })?;
        let options = ConversionOptions {
            naive_times_are_utc,
            reports_naive_times: false,
            may_round: true,
            column: name.as_str(),
            dialect: &dialect::EXACT,
            notices,
        };
        let values = pandas_types::check_converted(field, name.as_str(), notices)
            .and_then(|()| convert_column(entities.column(position), &data_type, options));
        columns.push(values.map_err(|error| error.of_column(name.as_str(), RowNumbers::From(0)))?);
        fields.push(Arc::new(arrow_field(name.as_str(), &data_type, true)));
    }
    notices.check_epochs()?;
    let row_count = RecordBatchOptions::new().with_row_count(Some(entities.num_rows()));
    Ok(RecordBatch::try_new_with_options(Arc::new(Schema::new(fields)), columns, &row_count)?)
}

/// Converts a column of a lookup, in which text can stand for every type.
pub(crate) fn convert_column(
    column: &ArrayRef,
    data_type: &DataType,
    options: ConversionOptions<'_>,
) -> std::result::Result<ArrayRef, ConversionError> {
    let column = unpack(column)?;
    let is_text = matches!(data_type, DataType::String | DataType::Json);
    match column.data_type() {
        ArrowType::Utf8 | ArrowType::LargeUtf8 | ArrowType::Utf8View if !is_text => {
            read_text(&convert(&column, &DataType::String, options)?, data_type, options)
        }
        _ => convert(&column, data_type, options),
    }
}

fn read_text(
    column: &ArrayRef,
    data_type: &DataType,
    options: ConversionOptions<'_>,
) -> std::result::Result<ArrayRef, ConversionError> {
    let texts = column.as_string::<i32>();
    let mut builder = Builder::new(data_type, options);
    for row in 0..texts.len() {
        if texts.is_null(row) {
            builder.push_null();
            continue;
        }
        let text = texts.value(row);
        if text.is_empty() && *data_type != DataType::Bytes {
            return Err(ConversionError::value(row, format!("expected {data_type}, found an empty text")));
        }
        builder.push_cell(text, true).map_err(|error| ConversionError::value(row, error.why))?;
    }
    builder.finish().map_err(|cause| ConversionError::value(0, cause.to_string()))
}
