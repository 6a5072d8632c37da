//! The values of a column of any scalar type as bytes. Two values are the same if their bytes are.

use arrow::{
    array::{Array, AsArray},
    buffer::{BooleanBuffer, Buffer, OffsetBuffer},
    datatypes::DataType as ArrowType,
};

use crate::{Error, Result};

/// The values of a column, as Arrow stores them. A boolean is one byte. Shares the memory of the column.
#[derive(Debug, Clone)]
pub(crate) enum ValueBytes {
    Bits(BooleanBuffer),
    Fixed { bytes: Buffer, width: usize },
    Variable { bytes: Buffer, offsets: OffsetBuffer<i32> },
}

impl ValueBytes {
    /// # Errors
    /// The column has lists, maps or structs.
    pub(crate) fn of(column: &dyn Array) -> Result<Self> {
        Ok(match column.data_type() {
            ArrowType::Boolean => Self::Bits(column.as_boolean().values().clone()),
            ArrowType::Utf8 => {
                let texts = column.as_string::<i32>();
                Self::Variable { bytes: texts.values().clone(), offsets: texts.offsets().clone() }
            }
            ArrowType::Binary => {
                let values = column.as_binary::<i32>();
                Self::Variable { bytes: values.values().clone(), offsets: values.offsets().clone() }
            }
            ArrowType::FixedSizeBinary(_) => {
                let values = column.as_fixed_size_binary();
                Self::Fixed { bytes: values.values().clone(), width: values.value_length() as usize }
            }
            other => {
                let data = column.to_data();
                let Some((width, bytes)) = other.primitive_width().zip(data.buffers().first()) else {
                    return Err(Error::Mismatch(format!("a column of type {other} has no single values")));
                };
                Self::Fixed { bytes: bytes.slice(data.offset() * width), width }
            }
        })
    }

    /// Returns the bytes of a row of the column. Those of a null are meaningless.
    #[inline]
    pub(crate) fn get(&self, row: usize) -> &[u8] {
        let value = match self {
            Self::Bits(bits) => return if bits.value(row) { &[1] } else { &[0] },
            Self::Fixed { bytes, width } => bytes.get(row * width..(row + 1) * width),
            Self::Variable { bytes, offsets } => match offsets.get(row..row + 2) {
                Some([start, end]) => bytes.get(*start as usize..*end as usize),
                _ => None,
            },
        };
        value.expect("invariant: callers pass rows of the column")
    }
}
