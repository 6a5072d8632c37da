//! The memory of nulls. A null vector takes as much as any other, so a few bytes of input can become gigabytes.

use lineate_types::{DataType, limits};

/// The least memory of one value in a canonical column.
pub(crate) fn null_bytes(data_type: &DataType) -> u64 {
    match data_type {
        DataType::Vector { double, length } => u64::from(*length) * if *double { 8 } else { 4 },
        DataType::Struct(fields) => fields.iter().map(|field| null_bytes(&field.data_type)).sum(),
        DataType::Bool => 1,
        _ => 4,
    }
}

/// The most rows of a batch that is read from text, if each takes so many bytes.
pub(crate) fn batch_rows(row_bytes: u64) -> usize {
    ((limits::INTAKE_BATCH_BYTES as u64 / row_bytes.max(1)) as usize).clamp(1, limits::INTAKE_BATCH_ROWS)
}
