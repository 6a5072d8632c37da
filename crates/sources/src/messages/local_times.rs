//! Gives decoded rows of Avro the right type for Debezium's DATETIME: a time without a zone if their view states one, and otherwise UTC.
//!
//! The reader only marks such fields, because a rejected row is kept decoded, and its view can get a zone before the retry.

use std::sync::Arc;

use arrow::{
    array::{Array, ArrayData, RecordBatch, StructArray},
    datatypes::{DataType, Field, FieldRef, Fields},
    error::ArrowError,
};

/// The key in the metadata of a field whose times have no zone in their database.
pub const LOCAL_TIME: &str = "lineate.local_time";

/// The same rows, in which the fields with [`LOCAL_TIME`] have no zone if their view has one, and are in UTC otherwise.
///
/// # Errors
/// The arrays do not fit their types.
pub fn with_local_times(rows: &RecordBatch, has_zone: bool) -> Result<RecordBatch, ArrowError> {
    let fields = rows.schema_ref().fields().iter().map(|field| retyped_field(field, has_zone));
    let fields: Fields = fields.collect();
    if fields == *rows.schema_ref().fields() {
        return Ok(rows.clone());
    }
    let data = retyped_data(StructArray::from(rows.clone()).to_data(), &DataType::Struct(fields))?;
    Ok(RecordBatch::from(StructArray::from(data)))
}

fn retyped_field(field: &FieldRef, has_zone: bool) -> FieldRef {
    let data_type = match field.data_type() {
        DataType::Timestamp(unit, _) if field.metadata().contains_key(LOCAL_TIME) => {
            DataType::Timestamp(*unit, (!has_zone).then(|| "+00:00".into()))
        }
        DataType::Struct(fields) => {
            DataType::Struct(fields.iter().map(|field| retyped_field(field, has_zone)).collect())
        }
        DataType::List(item) => DataType::List(retyped_field(item, has_zone)),
        DataType::Map(entries, is_sorted) => DataType::Map(retyped_field(entries, has_zone), *is_sorted),
        _ => return Arc::clone(field),
    };
    Arc::new(Field::clone(field).with_data_type(data_type))
}

/// Keeps all numbers as they are. A cast would make null of those beyond the calendar, such as `infinity`.
fn retyped_data(data: ArrayData, data_type: &DataType) -> Result<ArrayData, ArrowError> {
    if data.data_type() == data_type {
        return Ok(data);
    }
    let fields: &[FieldRef] = match data_type {
        DataType::Struct(fields) => fields,
        DataType::List(inner) | DataType::Map(inner, _) => std::slice::from_ref(inner),
        _ => &[],
    };
    let children = data.child_data().iter().zip(fields);
    let children = children.map(|(child, field)| retyped_data(child.clone(), field.data_type()));
    let children = children.collect::<Result<_, _>>()?;
    data.into_builder().data_type(data_type.clone()).child_data(children).build()
}
