//! The types that a driver gets. Arrow's JDBC driver misreads some of those that all others take as they are.
//!
//! Values of parameters are never converted to the announced types. So a client that sends finer ones keeps every digit.

use std::sync::Arc;

use arrow::{
    array::{RecordBatch, RecordBatchOptions},
    compute::cast,
    datatypes::{DataType, Field, FieldRef, Schema, SchemaRef, TimeUnit},
    error::ArrowError,
};
use futures::StreamExt;
use lineate_node::sql::CAST_TO_TIME;
use lineate_service::{Error, streams::RowStream};
use tonic::{Status, metadata::MetadataMap};

/// The keys of Flight SQL in the metadata of a column.
const PRECISION: &str = "ARROW:FLIGHT:SQL:PRECISION";
const SCALE: &str = "ARROW:FLIGHT:SQL:SCALE";
/// The digits of the greatest `uint64`.
const UINT64_DIGITS: u8 = 20;

/// What kind of client a request is from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::flight) enum Driver {
    /// JDBC, or another client in Java. They have the same user agent.
    Java,
    Other,
}

impl Driver {
    /// Without a user agent, a client may be JDBC.
    pub(in crate::flight) fn of(headers: &MetadataMap) -> Self {
        match headers.get("user-agent").and_then(|agent| agent.to_str().ok()) {
            Some(agent) if !agent.contains("grpc-java") => Self::Other,
            _ => Self::Java,
        }
    }

    /// The parameters of a statement as they are announced.
    pub(super) fn parameters(self, parameters: SchemaRef) -> SchemaRef {
        self.mapped(parameters, parameter)
    }

    /// The columns of a table or of a result as they are sent.
    pub(super) fn columns(self, columns: SchemaRef) -> SchemaRef {
        self.mapped(columns, column)
    }

    /// Converts a result to [`Self::columns`]. No value changes.
    pub(super) fn rows(self, rows: RowStream) -> RowStream {
        if self == Self::Other {
            return rows;
        }
        let schema = self.columns(rows.schema);
        let columns = schema.clone();
        let batches = rows.batches.map(move |batch| {
            converted(&batch?, &columns).map_err(|cause| Status::from(Error::Segment(cause.into())))
        });
        RowStream { schema, batches: batches.boxed() }
    }

    fn mapped(self, schema: SchemaRef, field: fn(&FieldRef) -> FieldRef) -> SchemaRef {
        if self == Self::Other {
            return schema;
        }
        let fields: Vec<FieldRef> = schema.fields().iter().map(field).collect();
        Arc::new(Schema::new_with_metadata(fields, schema.metadata().clone()))
    }
}

/// Converts times of day to nanoseconds, since the query engine compares none of different units.
///
/// # Errors
/// Arrow cannot convert a value.
pub(super) fn comparable(parameters: &RecordBatch) -> Result<RecordBatch, ArrowError> {
    let fields = parameters.schema_ref().fields().iter().map(|field| match field.data_type() {
        DataType::Time32(_) => Arc::new(retyped(field, DataType::Time64(TimeUnit::Nanosecond))),
        _ => field.clone(),
    });
    converted(parameters, &Arc::new(Schema::new(fields.collect::<Vec<FieldRef>>())))
}

/// JDBC writes its own number into whichever type is announced: milliseconds for times, days for dates, and the low bits of integers.
fn parameter(field: &FieldRef) -> FieldRef {
    let data_type = match field.data_type() {
        _ if field.metadata().contains_key(CAST_TO_TIME) => DataType::Timestamp(TimeUnit::Millisecond, None),
        DataType::Timestamp(_, zone) => DataType::Timestamp(TimeUnit::Millisecond, zone.clone()),
        DataType::Time32(_) | DataType::Time64(_) => DataType::Time32(TimeUnit::Millisecond),
        DataType::Date64 => DataType::Date32,
        other if other.is_integer() && *other != DataType::UInt64 => DataType::Int64,
        // It can bind no value to these.
        DataType::Duration(_) | DataType::Interval(_) | DataType::Utf8View | DataType::Null => DataType::Utf8,
        DataType::BinaryView => DataType::Binary,
        DataType::Dictionary(_, values) => return parameter(&retyped(field, values.as_ref().clone()).into()),
        DataType::List(item) | DataType::LargeList(item) | DataType::FixedSizeList(item, _) => {
            DataType::List(parameter(item))
        }
        other => other.clone(),
    };
    retyped(field, data_type).into()
}

fn column(field: &FieldRef) -> FieldRef {
    let data_type = match field.data_type() {
        // JDBC would shift the instant by the offset of the zone.
        DataType::Timestamp(unit, Some(_)) => DataType::Timestamp(*unit, Some("UTC".into())),
        // It would read the upper half of their values as negative.
        DataType::UInt8 | DataType::UInt16 | DataType::UInt32 => DataType::Int64,
        DataType::UInt64 => DataType::Decimal128(UINT64_DIGITS, 0),
        DataType::Map(entries, is_sorted) => DataType::Map(map_entries(entries), *is_sorted),
        DataType::List(item) => DataType::List(column(item)),
        DataType::LargeList(item) => DataType::LargeList(column(item)),
        DataType::FixedSizeList(item, length) => DataType::FixedSizeList(column(item), *length),
        DataType::Struct(fields) => DataType::Struct(fields.iter().map(column).collect()),
        other => other.clone(),
    };
    let mut metadata = field.metadata().clone();
    if let DataType::Decimal128(precision, scale) | DataType::Decimal256(precision, scale) = &data_type {
        metadata
            .extend([(PRECISION.to_owned(), precision.to_string()), (SCALE.to_owned(), scale.to_string())]);
    }
    retyped(field, data_type).with_metadata(metadata).into()
}

/// Java finds the two parts of an entry by their names.
fn map_entries(entries: &FieldRef) -> FieldRef {
    let DataType::Struct(parts) = entries.data_type() else { return entries.clone() };
    let named =
        parts.iter().zip(["key", "value"]).map(|(part, name)| column(part).as_ref().clone().with_name(name));
    retyped(entries, DataType::Struct(named.collect())).into()
}

fn retyped(field: &Field, data_type: DataType) -> Field {
    field.clone().with_data_type(data_type)
}

fn converted(rows: &RecordBatch, schema: &SchemaRef) -> Result<RecordBatch, ArrowError> {
    let columns = rows.columns().iter().zip(schema.fields());
    let columns = columns.map(|(column, field)| cast(column, field.data_type())).collect::<Result<_, _>>()?;
    let options = RecordBatchOptions::new().with_row_count(Some(rows.num_rows()));
    RecordBatch::try_new_with_options(schema.clone(), columns, &options)
}
