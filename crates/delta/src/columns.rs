//! The columns of a table: their types in the Delta protocol and in its Parquet files.
//!
//! Nothing is lost. Delta has no type for a uuid, so it is text in a copy, and bytes in a segment. A vector becomes an array, a `uint64`
//! a decimal, and a duration its microseconds.

use std::sync::Arc;

use arrow::{
    array::{
        Array, ArrayRef, AsArray, FixedSizeListArray, ListArray, MapArray, RecordBatch, RecordBatchOptions,
        StringArray, StringBuilder, StructArray,
    },
    compute::cast,
    datatypes::{DataType as ArrowType, Field, FieldRef, Fields, Schema, SchemaRef, TimeUnit},
};
use serde_json::{Value, json};
use uuid::{Uuid, fmt::Hyphenated};

use crate::{Error, Result};

/// The columns of a table.
#[derive(Debug)]
pub(crate) struct Columns {
    /// As they are written to Parquet files.
    pub(crate) written: SchemaRef,
    /// As the log describes them: JSON.
    pub(crate) described: String,
}

impl Columns {
    /// # Errors
    /// Delta has nothing like one of the types.
    pub(crate) fn of(schema: &Schema) -> Result<Self> {
        let written = written_fields(schema.fields())?;
        Ok(Self { described: described(&written)?, written: Arc::new(Schema::new(written)) })
    }

    /// Converts rows to what is written.
    ///
    /// # Errors
    /// They have other columns.
    pub(crate) fn convert(&self, rows: &RecordBatch) -> Result<RecordBatch> {
        let columns = self.written.fields().iter().zip(rows.columns());
        let columns = columns.map(|(field, column)| convert(column, field.data_type()));
        let options = RecordBatchOptions::new().with_row_count(Some(rows.num_rows()));
        let columns = columns.collect::<Result<Vec<_>>>()?;
        Ok(RecordBatch::try_new_with_options(self.written.clone(), columns, &options)?)
    }
}

/// Describes the columns of Parquet files as the log does: JSON.
///
/// # Errors
/// Delta has nothing like one of the types.
pub(crate) fn described(fields: &Fields) -> Result<String> {
    Ok(json!({"type": "struct", "fields": described_fields(fields)?}).to_string())
}

fn written_fields(fields: &Fields) -> Result<Fields> {
    fields.iter().map(written_field).collect()
}

/// The field without extensions, which other programs may not know.
fn written_field(field: &FieldRef) -> Result<FieldRef> {
    let data_type = match field.data_type() {
        ArrowType::FixedSizeBinary(16) => ArrowType::Utf8,
        ArrowType::UInt64 => ArrowType::Decimal128(20, 0),
        ArrowType::Duration(TimeUnit::Microsecond) => ArrowType::Int64,
        ArrowType::List(element) => ArrowType::List(written_field(element)?),
        ArrowType::FixedSizeList(element, length) => {
            ArrowType::FixedSizeList(written_field(element)?, *length)
        }
        ArrowType::Map(entries, is_sorted) => ArrowType::Map(written_field(entries)?, *is_sorted),
        ArrowType::Struct(fields) => ArrowType::Struct(written_fields(fields)?),
        other => other.clone(),
    };
    Ok(Arc::new(Field::new(field.name(), data_type, field.is_nullable())))
}

fn described_fields(fields: &Fields) -> Result<Vec<Value>> {
    let describe = |field: &FieldRef| -> Result<Value> {
        let data_type = described_type(field.data_type())?;
        Ok(json!({"name": field.name(), "type": data_type, "nullable": field.is_nullable(), "metadata": {}}))
    };
    fields.iter().map(describe).collect()
}

fn described_type(data_type: &ArrowType) -> Result<Value> {
    let name = match data_type {
        ArrowType::Boolean => "boolean",
        ArrowType::Int32 => "integer",
        ArrowType::Int64 | ArrowType::Duration(TimeUnit::Microsecond) => "long",
        ArrowType::UInt64 => "decimal(20,0)",
        ArrowType::Float32 => "float",
        ArrowType::Float64 => "double",
        ArrowType::Utf8 => "string",
        ArrowType::Binary | ArrowType::FixedSizeBinary(16) => "binary",
        ArrowType::Date32 => "date",
        ArrowType::Timestamp(TimeUnit::Microsecond, Some(_)) => "timestamp",
        ArrowType::Decimal128(precision, scale) => return Ok(format!("decimal({precision},{scale})").into()),
        ArrowType::List(element) | ArrowType::FixedSizeList(element, _) => {
            let element_type = described_type(element.data_type())?;
            let contains_null = element.is_nullable();
            return Ok(json!({"type": "array", "elementType": element_type, "containsNull": contains_null}));
        }
        ArrowType::Map(entries, _) => return described_map(entries),
        ArrowType::Struct(fields) => {
            return Ok(json!({"type": "struct", "fields": described_fields(fields)?}));
        }
        other => return Err(no_type(other)),
    };
    Ok(name.into())
}

fn described_map(entries: &FieldRef) -> Result<Value> {
    match entries.data_type() {
        ArrowType::Struct(fields) => match fields.as_ref() {
            [key, value] => Ok(json!({
                "type": "map",
                "keyType": described_type(key.data_type())?,
                "valueType": described_type(value.data_type())?,
                "valueContainsNull": value.is_nullable(),
            })),
            _ => Err(no_type(entries.data_type())),
        },
        other => Err(no_type(other)),
    }
}

fn no_type(data_type: &ArrowType) -> Error {
    Error::Rows(format!("Delta has no type like {data_type}"))
}

/// Converts a column to the type of [`written_field`].
fn convert(column: &ArrayRef, to: &ArrowType) -> Result<ArrayRef> {
    if column.data_type() == to {
        return Ok(column.clone());
    }
    let nulls = column.nulls().cloned();
    let converted: ArrayRef = match (column.data_type(), to) {
        (ArrowType::FixedSizeBinary(16), ArrowType::Utf8) => Arc::new(uuid_texts(column)?),
        (ArrowType::UInt64, ArrowType::Decimal128(..)) | (ArrowType::Duration(_), ArrowType::Int64) => {
            cast(column, to)?
        }
        (ArrowType::List(_), ArrowType::List(element)) => {
            let list = column.as_list::<i32>();
            let values = convert(list.values(), element.data_type())?;
            Arc::new(ListArray::try_new(element.clone(), list.offsets().clone(), values, nulls)?)
        }
        (ArrowType::FixedSizeList(..), ArrowType::FixedSizeList(element, length)) => {
            let values = convert(column.as_fixed_size_list().values(), element.data_type())?;
            Arc::new(FixedSizeListArray::try_new(element.clone(), *length, values, nulls)?)
        }
        (ArrowType::Map(..), ArrowType::Map(entries, is_sorted)) => {
            let map = column.as_map();
            let whole: ArrayRef = Arc::new(map.entries().clone());
            let converted = convert(&whole, entries.data_type())?.as_struct().clone();
            let offsets = map.offsets().clone();
            Arc::new(MapArray::try_new(entries.clone(), offsets, converted, nulls, *is_sorted)?)
        }
        (ArrowType::Struct(_), ArrowType::Struct(fields)) => {
            let parts = column.as_struct().columns().iter().zip(fields);
            let parts = parts.map(|(part, field)| convert(part, field.data_type()));
            Arc::new(StructArray::try_new(fields.clone(), parts.collect::<Result<Vec<_>>>()?, nulls)?)
        }
        (found, expected) => {
            return Err(Error::Rows(format!("a column is of type {found}; expected {expected}")));
        }
    };
    Ok(converted)
}

fn uuid_texts(column: &ArrayRef) -> Result<StringArray> {
    let uuids = column.as_fixed_size_binary();
    let mut texts = StringBuilder::with_capacity(uuids.len(), uuids.len() * Hyphenated::LENGTH);
    let mut text = [0; Hyphenated::LENGTH];
    for bytes in uuids {
        match bytes {
            None => texts.append_null(),
            Some(bytes) => {
                let uuid = Uuid::from_slice(bytes).map_err(|cause| Error::Rows(cause.to_string()))?;
                texts.append_value(uuid.hyphenated().encode_lower(&mut text));
            }
        }
    }
    Ok(texts.finish())
}

#[cfg(test)]
mod tests {
    use arrow::{
        array::{FixedSizeBinaryArray, Int64Array},
        buffer::{NullBuffer, OffsetBuffer},
    };
    use expect_test::expect;

    use super::*;

    #[test]
    fn every_type_has_one_in_delta() {
        let time = ArrowType::Timestamp(TimeUnit::Microsecond, Some("UTC".into()));
        let uuid = ArrowType::FixedSizeBinary(16);
        let vector = |length| {
            ArrowType::FixedSizeList(Arc::new(Field::new("item", ArrowType::Float32, false)), length)
        };
        let fields = vec![
            Field::new("key", ArrowType::Int64, false),
            Field::new("at", time, false),
            Field::new("id", uuid.clone(), true),
            Field::new("cost", ArrowType::Decimal128(12, 2), true),
            Field::new("ids", ArrowType::List(Arc::new(Field::new("item", uuid, true))), true),
            Field::new("embedding", vector(3), true),
        ];
        let columns = Columns::of(&Schema::new(fields)).expect("known types");
        let described: Value = serde_json::from_str(&columns.described).expect("JSON");
        let types: Vec<String> = described["fields"]
            .as_array()
            .expect("fields")
            .iter()
            .map(|field| field["type"].to_string())
            .collect();
        expect![[r#"
            "long"
            "timestamp"
            "string"
            "decimal(12,2)"
            {"type":"array","elementType":"string","containsNull":true}
            {"type":"array","elementType":"float","containsNull":false}
        "#]]
        .assert_eq(&(types.join("\n") + "\n"));
        let unknown = Columns::of(&Schema::new(vec![Field::new("x", ArrowType::UInt8, true)]));
        assert!(unknown.expect_err("no such type").to_string().contains("UInt8"));
    }

    #[test]
    fn uuids_are_text_wherever_they_are() {
        let uuid = Uuid::from_u128(7);
        let ids = || {
            let values = [Some(uuid.as_bytes().to_vec()), None, Some(vec![255; 16])].into_iter();
            FixedSizeBinaryArray::try_from_sparse_iter_with_size(values, 16).expect("16 bytes each")
        };
        let item = Arc::new(Field::new("item", ArrowType::FixedSizeBinary(16), true));
        let nulls = Some(NullBuffer::from(vec![true, false, true]));
        let lists = ListArray::new(item, OffsetBuffer::from_lengths([2, 0, 1]), Arc::new(ids()), nulls);
        let part = Field::new("id", ArrowType::FixedSizeBinary(16), true);
        let structs = StructArray::new(vec![part].into(), vec![Arc::new(ids())], None);
        let map_entries = StructArray::new(
            vec![
                Field::new("keys", ArrowType::Utf8, false),
                Field::new("values", ArrowType::FixedSizeBinary(16), true),
            ]
            .into(),
            vec![Arc::new(StringArray::from(vec!["a", "b", "c"])), Arc::new(ids())],
            None,
        );
        let entries = Arc::new(Field::new("entries", map_entries.data_type().clone(), false));
        let offsets = OffsetBuffer::from_lengths([1, 1, 1]);
        let maps = MapArray::new(entries, offsets, map_entries, None, false);
        let columns: [(&str, ArrayRef); 4] = [
            ("number", Arc::new(Int64Array::from(vec![1, 2, 3]))),
            ("lists", Arc::new(lists)),
            ("structs", Arc::new(structs)),
            ("maps", Arc::new(maps)),
        ];
        let rows = RecordBatch::try_from_iter(columns).expect("equal lengths");
        let rows = rows.slice(1, 2);
        let converted = Columns::of(rows.schema_ref()).expect("known").convert(&rows).expect("converts");

        let expected = StringArray::from(vec![None, Some("ffffffff-ffff-ffff-ffff-ffffffffffff")]);
        assert_eq!(converted.column(0).as_ref(), rows.column(0).as_ref());
        assert_eq!(converted.column(2).as_struct().column(0).as_string::<i32>(), &expected);
        let lists = converted.column(1).as_list::<i32>();
        assert!(lists.is_null(0));
        assert_eq!(lists.value(1).as_string::<i32>().value(0), "ffffffff-ffff-ffff-ffff-ffffffffffff");
        let last = converted.column(3).as_map().value(1);
        assert_eq!(last.column(1).as_string::<i32>().value(0), "ffffffff-ffff-ffff-ffff-ffffffffffff");
    }
}
