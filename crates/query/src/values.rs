//! Single values in a statement: its parameters, and the keys that it names.

use arrow::{
    array::{Array, ArrayRef, RecordBatch},
    datatypes::DataType,
};
use datafusion::common::ScalarValue;
use lineate_segment::run::column_bytes;
use lineate_types::{EntityKey, KeyType, KeyValue, TimestampUs, ViewDefinition, limits};

use crate::{Error, Result};

/// The values of some parameters.
///
/// # Errors
/// There are several rows of them, one is too large, or it has an unsupported type.
pub(crate) fn parameters(parameters: Option<&RecordBatch>) -> Result<Vec<ScalarValue>> {
    let Some(parameters) = parameters else { return Ok(Vec::new()) };
    if parameters.num_rows() != 1 {
        let rows = parameters.num_rows();
        return Err(Error::Invalid(format!("the parameters have {rows} rows, but a query takes one")));
    }
    let value = |(column, number): (&ArrayRef, usize)| {
        if !is_parameter(column.data_type()) {
            return Err(Error::Invalid(format!(
                "parameter ${number} has the type {}, but it must be a single value, or a list of such values",
                column.data_type()
            )));
        }
        let (bytes, most) = (column_bytes(column), limits::SQL_TEXT_BYTES);
        if bytes > most {
            return Err(Error::Invalid(format!(
                "parameter ${number} has {bytes} bytes, but at most {most} are allowed"
            )));
        }
        Ok(ScalarValue::try_from_array(column, 0)?)
    };
    parameters.columns().iter().zip(1..).map(value).collect()
}

/// The entity that some columns with their values name. `None` unless they are exactly the keys of the view, with their types.
pub(crate) fn entity_key(view: &ViewDefinition, values: &[(String, ScalarValue)]) -> Option<EntityKey> {
    if values.len() != view.keys.len() {
        return None;
    }
    let mut parts = Vec::with_capacity(values.len());
    for key in &view.keys {
        let (_, value) = values.iter().find(|(column, _)| column == key.name.as_str())?;
        parts.push(key_value(key.key_type, value)?);
    }
    EntityKey::encode(&parts).ok()
}

/// A constant as the value of a key. `None` if it has another type, or is null.
pub(crate) fn key_value(key_type: KeyType, value: &ScalarValue) -> Option<KeyValue<'_>> {
    match (key_type, value) {
        (KeyType::Bool, ScalarValue::Boolean(Some(value))) => Some(KeyValue::Bool(*value)),
        (KeyType::Int64, ScalarValue::Int64(Some(value))) => Some(KeyValue::Int64(*value)),
        (KeyType::UInt64, ScalarValue::UInt64(Some(value))) => Some(KeyValue::UInt64(*value)),
        (
            KeyType::String,
            ScalarValue::Utf8(Some(value))
            | ScalarValue::LargeUtf8(Some(value))
            | ScalarValue::Utf8View(Some(value)),
        ) => Some(KeyValue::String(value)),
        (KeyType::Bytes, ScalarValue::Binary(Some(value)) | ScalarValue::LargeBinary(Some(value))) => {
            Some(KeyValue::Bytes(value))
        }
        (KeyType::Date, ScalarValue::Date32(Some(days))) => Some(KeyValue::Date(*days)),
        (KeyType::Timestamp, ScalarValue::TimestampMicrosecond(Some(micros), _)) => {
            Some(KeyValue::Timestamp(TimestampUs(*micros)))
        }
        (KeyType::Uuid, ScalarValue::FixedSizeBinary(_, Some(value))) => {
            value.as_slice().try_into().ok().map(KeyValue::Uuid)
        }
        _ => None,
    }
}

/// Whether a parameter can have a type. Some values in lists take no bytes, but memory as soon as a statement converts them.
fn is_parameter(data_type: &DataType) -> bool {
    let is_item = |item: &DataType| {
        let is_sized = matches!(
            item,
            DataType::Null
                | DataType::Dictionary(..)
                | DataType::RunEndEncoded(..)
                | DataType::FixedSizeBinary(17..)
        );
        !item.is_nested() && !is_sized
    };
    match data_type {
        DataType::List(item) | DataType::LargeList(item) | DataType::FixedSizeList(item, _) => {
            is_item(item.data_type())
        }
        DataType::Dictionary(_, values) => is_item(values),
        DataType::RunEndEncoded(..) => false,
        other => !other.is_nested(),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::{
        array::{ListArray, NullArray, StringArray},
        buffer::OffsetBuffer,
        datatypes::Field,
    };

    use super::*;

    #[test]
    fn parameters_take_as_much_memory_as_they_have_bytes() {
        let values = |column: ArrayRef| parameters(RecordBatch::try_from_iter([("1", column)]).ok().as_ref());
        let list = |items: ArrayRef| {
            let item = Arc::new(Field::new_list_field(items.data_type().clone(), true));
            Arc::new(ListArray::new(item, OffsetBuffer::from_lengths([items.len()]), items, None)) as ArrayRef
        };
        let text: ArrayRef = Arc::new(StringArray::from(vec!["JFK"]));
        assert_eq!(values(text.clone()).expect("a text").len(), 1);
        assert_eq!(values(list(text.clone())).expect("a list").len(), 1);
        let nulls: ArrayRef = Arc::new(NullArray::new(500_000_000));
        let large: ArrayRef = Arc::new(StringArray::from(vec!["x".repeat(limits::SQL_TEXT_BYTES + 1)]));
        for (column, why) in
            [(list(nulls), "single value"), (list(list(text)), "single value"), (large, "bytes")]
        {
            let refusal = values(column).expect_err(why).to_string();
            assert!(refusal.contains(why), "{refusal}");
        }
    }
}
