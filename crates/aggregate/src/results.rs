//! The results of aggregates: single values, and the columns that they are collected in.

use arrow::{
    array::{ArrayData, ArrayRef, NullBufferBuilder, make_array},
    buffer::{BooleanBuffer, Buffer, MutableBuffer},
    datatypes::DataType as ArrowType,
};
use lineate_segment::schema::arrow_type;
use lineate_types::DataType;

use crate::{Error, Result};

/// The result of an aggregate, unless it is a list.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Scalar {
    /// There is no value.
    Null,
    /// An integer, a timestamp or a duration in microseconds, or a date in days.
    Integer(i64),
    /// The digits of a decimal.
    Decimal(i128),
    /// A `float32`.
    Float32(f32),
    /// A `float64`.
    Float64(f64),
}

/// Collects the results of one aggregate.
#[derive(Debug)]
pub(crate) struct ResultColumn {
    data_type: ArrowType,
    /// The bytes of a scalar.
    width: usize,
    /// The scalars, or the values of all lists.
    values: MutableBuffer,
    /// Where each list starts among the values, and finally the end.
    list_starts: Vec<usize>,
    /// Where the bytes of each value of a list start, and finally the end.
    value_starts: Vec<usize>,
    nulls: NullBufferBuilder,
}

impl ResultColumn {
    /// An empty column for results of a type, with room for some rows.
    pub(crate) fn new(data_type: &DataType, rows: usize) -> Self {
        let data_type = arrow_type(data_type);
        let width = data_type.primitive_width().unwrap_or(0);
        let starts = || if width == 0 { vec![0] } else { Vec::new() };
        Self {
            data_type,
            width,
            values: MutableBuffer::with_capacity(rows * width),
            list_starts: starts(),
            value_starts: starts(),
            nulls: NullBufferBuilder::new(rows),
        }
    }

    /// Appends to a column of scalars.
    #[inline(always)]
    pub(crate) fn push(&mut self, value: Scalar) {
        self.nulls.append(!matches!(value, Scalar::Null));
        match value {
            Scalar::Null => self.values.extend_zeros(self.width),
            Scalar::Integer(value) if self.width == 4 => self.values.push(value as i32),
            Scalar::Integer(value) => self.values.push(value),
            Scalar::Decimal(value) => self.values.push(value),
            Scalar::Float32(value) => self.values.push(value),
            Scalar::Float64(value) => self.values.push(value),
        }
    }

    /// Appends to a column of lists. The values are given as `ValueBytes` returns them. Without any, the list is null.
    pub(crate) fn push_list<'v>(&mut self, values: impl IntoIterator<Item = &'v [u8]>) {
        let before = self.value_starts.len();
        for value in values {
            self.values.extend_from_slice(value);
            self.value_starts.push(self.values.len());
        }
        self.list_starts.push(self.value_starts.len() - 1);
        self.nulls.append(self.value_starts.len() > before);
    }

    /// # Errors
    /// The lists are too large, or the results do not have the type of the column.
    pub(crate) fn finish(mut self) -> Result<ArrayRef> {
        let column =
            ArrayData::builder(self.data_type.clone()).len(self.nulls.len()).nulls(self.nulls.finish());
        let ArrowType::List(element) = &self.data_type else {
            return Ok(make_array(column.add_buffer(self.values.into()).align_buffers(true).build()?));
        };
        let buffers = match element.data_type() {
            ArrowType::Boolean => {
                vec![self.values.iter().map(|byte| *byte != 0).collect::<BooleanBuffer>().into_inner()]
            }
            ArrowType::Utf8 | ArrowType::Binary => vec![offsets(&self.value_starts)?, self.values.into()],
            _ => vec![self.values.into()],
        };
        let values = ArrayData::builder(element.data_type().clone()).len(self.value_starts.len() - 1);
        let values = values.buffers(buffers).align_buffers(true).build()?;
        Ok(make_array(column.add_buffer(offsets(&self.list_starts)?).add_child_data(values).build()?))
    }
}

fn offsets(starts: &[usize]) -> Result<Buffer> {
    let offsets = starts.iter().map(|start| i32::try_from(*start).map_err(|_| Error::ListsTooLarge));
    Ok(Buffer::from_vec(offsets.collect::<Result<Vec<i32>>>()?))
}
