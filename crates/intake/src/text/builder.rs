//! Builds a canonical column value by value.

use std::sync::Arc;

use arrow::{
    array::{
        ArrayBuilder, ArrayRef, BinaryBuilder, BooleanBuilder, Date32Builder, Decimal128Builder,
        DurationMicrosecondBuilder, FixedSizeBinaryBuilder, FixedSizeListArray, Float32Builder,
        Float64Builder, Int32Builder, Int64Builder, ListArray, MapArray, NullBufferBuilder, StringBuilder,
        StructArray, TimestampMicrosecondBuilder, UInt64Builder,
    },
    buffer::OffsetBuffer,
    datatypes::Field as ArrowField,
};
use lineate_segment::schema::{arrow_field, arrow_type, entries_field, entries_fields, struct_fields};
use lineate_types::{DataType, Field, Phrase, limits};

use super::options::TextOptions;
use crate::{Error, Result, arrow_columns::ConversionOptions, null_size::null_bytes};

/// A value is invalid. Contains its position inside the column.
#[derive(Debug)]
pub(crate) struct ValueError {
    /// The path inside the column, such as `.field` or `[3]`; empty for the column itself.
    pub path: String,
    pub why: Phrase,
}

impl From<Phrase> for ValueError {
    fn from(why: Phrase) -> Self {
        Self { path: String::new(), why }
    }
}

impl From<String> for ValueError {
    fn from(why: String) -> Self {
        Phrase::from(why).into()
    }
}

impl ValueError {
    /// Converts the error of a child to one of its parent.
    pub(super) fn inside(self, step: &str) -> Self {
        Self { path: format!("{step}{}", self.path), why: self.why }
    }
}

/// A builder for a column of any type.
#[derive(Debug)]
pub(crate) struct Builder {
    pub(super) column: Column,
    pub(super) options: TextOptions,
    /// The least memory of one value.
    pub(super) null_bytes: u64,
}

#[derive(Debug)]
pub(super) enum Column {
    Bool(BooleanBuilder),
    Int32(Int32Builder),
    Int64(Int64Builder),
    UInt64(UInt64Builder),
    Duration(DurationMicrosecondBuilder),
    Float32(Float32Builder),
    Float64(Float64Builder),
    String(StringBuilder),
    Json(StringBuilder),
    Bytes(BinaryBuilder),
    Timestamp(TimestampMicrosecondBuilder),
    Date(Date32Builder),
    Uuid(FixedSizeBinaryBuilder),
    Decimal { values: Decimal128Builder, precision: u8, scale: u8 },
    List { element_type: DataType, elements: Box<Builder>, lengths: Lengths },
    Map { value_type: DataType, keys: StringBuilder, values: Box<Builder>, lengths: Lengths },
    Struct { fields: Vec<Field>, columns: Vec<Builder>, nulls: NullBufferBuilder },
    Vector { double: bool, length: u32, elements: Box<Builder>, nulls: NullBufferBuilder },
}

/// The lengths of lists or maps.
#[derive(Debug)]
pub(super) struct Lengths {
    lengths: Vec<usize>,
    /// Their sum.
    elements: usize,
    nulls: NullBufferBuilder,
}

impl Lengths {
    fn new() -> Self {
        Self { lengths: Vec::new(), elements: 0, nulls: NullBufferBuilder::new(0) }
    }

    /// Checks that the column has room for the elements of another list, before they are built.
    pub(super) fn check_room(&self, length: usize, elements: &Builder) -> std::result::Result<(), String> {
        let limit = limits::INTAKE_COLUMN_BYTES as u64;
        if elements.null_bytes.saturating_mul((self.elements + length) as u64) <= limit {
            return Ok(());
        }
        Err(format!(
            "the elements up to here take more than {limit} bytes, even if they are null; leave out null elements"
        ))
    }

    pub(super) fn push(&mut self, length: usize) {
        self.elements += length;
        self.lengths.push(length);
        self.nulls.append_non_null();
    }

    fn push_null(&mut self) {
        self.lengths.push(0);
        self.nulls.append_null();
    }

    fn offsets(&mut self) -> OffsetBuffer<i32> {
        self.elements = 0;
        OffsetBuffer::from_lengths(std::mem::take(&mut self.lengths))
    }
}

impl Builder {
    /// Creates a builder for a type.
    pub(crate) fn new(data_type: &DataType, options: ConversionOptions<'_>) -> Self {
        let child = |data_type: &DataType| Box::new(Self::new(data_type, options));
        let column = match data_type {
            DataType::Bool => Column::Bool(BooleanBuilder::new()),
            DataType::Int32 => Column::Int32(Int32Builder::new()),
            DataType::Int64 => Column::Int64(Int64Builder::new()),
            DataType::UInt64 => Column::UInt64(UInt64Builder::new()),
            DataType::Duration => Column::Duration(DurationMicrosecondBuilder::new()),
            DataType::Float32 => Column::Float32(Float32Builder::new()),
            DataType::Float64 => Column::Float64(Float64Builder::new()),
            DataType::String => Column::String(StringBuilder::new()),
            DataType::Json => Column::Json(StringBuilder::new()),
            DataType::Bytes => Column::Bytes(BinaryBuilder::new()),
            DataType::Timestamp => Column::Timestamp(TimestampMicrosecondBuilder::new().with_timezone("UTC")),
            DataType::Date => Column::Date(Date32Builder::new()),
            DataType::Uuid => Column::Uuid(FixedSizeBinaryBuilder::new(16)),
            DataType::Decimal { precision, scale } => Column::Decimal {
                values: Decimal128Builder::new().with_data_type(arrow_type(data_type)),
                precision: *precision,
                scale: *scale,
            },
            DataType::List(element) => Column::List {
                element_type: element.as_ref().clone(),
                elements: child(element),
                lengths: Lengths::new(),
            },
            DataType::Map(value) => Column::Map {
                value_type: value.as_ref().clone(),
                keys: StringBuilder::new(),
                values: child(value),
                lengths: Lengths::new(),
            },
            DataType::Struct(fields) => Column::Struct {
                fields: fields.clone(),
                columns: fields.iter().map(|field| *child(&field.data_type)).collect(),
                nulls: NullBufferBuilder::new(0),
            },
            DataType::Vector { double, length } => Column::Vector {
                double: *double,
                length: *length,
                elements: child(if *double { &DataType::Float64 } else { &DataType::Float32 }),
                nulls: NullBufferBuilder::new(0),
            },
        };
        Self { column, options: options.into(), null_bytes: null_bytes(data_type) }
    }

    /// Appends a null.
    pub(crate) fn push_null(&mut self) {
        match &mut self.column {
            Column::Bool(values) => values.append_null(),
            Column::Int32(values) => values.append_null(),
            Column::Int64(values) => values.append_null(),
            Column::UInt64(values) => values.append_null(),
            Column::Duration(values) => values.append_null(),
            Column::Float32(values) => values.append_null(),
            Column::Float64(values) => values.append_null(),
            Column::String(values) | Column::Json(values) => values.append_null(),
            Column::Bytes(values) => values.append_null(),
            Column::Timestamp(values) => values.append_null(),
            Column::Date(values) => values.append_null(),
            Column::Uuid(values) => values.append_null(),
            Column::Decimal { values, .. } => values.append_null(),
            Column::List { lengths, .. } | Column::Map { lengths, .. } => lengths.push_null(),
            Column::Struct { columns, nulls, .. } => {
                columns.iter_mut().for_each(Self::push_null);
                nulls.append_null();
            }
            Column::Vector { length, elements, nulls, .. } => {
                for _ in 0..*length {
                    elements.push_zero();
                }
                nulls.append_null();
            }
        }
    }

    /// Appends a zero. Null vectors have zeros as elements.
    fn push_zero(&mut self) {
        match &mut self.column {
            Column::Float32(values) => values.append_value(0.0),
            Column::Float64(values) => values.append_value(0.0),
            _ => {}
        }
    }

    /// Returns the column and resets the builder.
    ///
    /// # Errors
    /// The children do not match their parent. This would be a bug.
    pub(crate) fn finish(&mut self) -> Result<ArrayRef> {
        Ok(match &mut self.column {
            Column::Bool(values) => ArrayBuilder::finish(values),
            Column::Int32(values) => ArrayBuilder::finish(values),
            Column::Int64(values) => ArrayBuilder::finish(values),
            Column::UInt64(values) => ArrayBuilder::finish(values),
            Column::Duration(values) => ArrayBuilder::finish(values),
            Column::Float32(values) => ArrayBuilder::finish(values),
            Column::Float64(values) => ArrayBuilder::finish(values),
            Column::String(values) | Column::Json(values) => ArrayBuilder::finish(values),
            Column::Bytes(values) => ArrayBuilder::finish(values),
            Column::Timestamp(values) => {
                self.options.end_times();
                ArrayBuilder::finish(values)
            }
            Column::Date(values) => {
                self.options.end_times();
                ArrayBuilder::finish(values)
            }
            Column::Uuid(values) => ArrayBuilder::finish(values),
            Column::Decimal { values, .. } => ArrayBuilder::finish(values),
            Column::List { element_type, elements, lengths } => {
                let field = Arc::new(arrow_field("item", element_type, true));
                let elements = elements.finish()?;
                Arc::new(ListArray::try_new(field, lengths.offsets(), elements, lengths.nulls.finish())?)
            }
            Column::Map { value_type, keys, values, lengths } => {
                let columns = vec![ArrayBuilder::finish(keys), values.finish()?];
                let entries = StructArray::try_new(entries_fields(value_type), columns, None)?;
                let field = Arc::new(entries_field(value_type));
                let nulls = lengths.nulls.finish();
                Arc::new(MapArray::try_new(field, lengths.offsets(), entries, nulls, false)?)
            }
            Column::Struct { fields, columns, nulls } => {
                let columns = columns.iter_mut().map(Self::finish).collect::<Result<Vec<_>>>()?;
                Arc::new(StructArray::try_new(struct_fields(fields), columns, nulls.finish())?)
            }
            Column::Vector { double, length, elements, nulls } => {
                let element = if *double { DataType::Float64 } else { DataType::Float32 };
                let field = Arc::new(ArrowField::new("item", arrow_type(&element), false));
                let length =
                    i32::try_from(*length).map_err(|_| Error::Invalid("a vector too long".into()))?;
                let elements = elements.finish()?;
                Arc::new(FixedSizeListArray::try_new(field, length, elements, nulls.finish())?)
            }
        })
    }
}
