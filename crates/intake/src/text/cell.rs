//! Parses CSV fields into columns.

use serde_json::value::RawValue;

use super::{
    builder::{Builder, Column, ValueError},
    duration::duration,
    value,
};
use crate::conversion_error::excerpt;

impl Builder {
    /// Appends a field in its plain spelling, or a time in any. An empty field is null, unless it is quoted and the column has text or bytes.
    pub(crate) fn push_cell(&mut self, text: &str, quoted: bool) -> Result<(), ValueError> {
        let may_be_empty = quoted && matches!(self.column, Column::String(_) | Column::Bytes(_));
        if text.is_empty() && !may_be_empty {
            self.push_null();
            return Ok(());
        }
        let Self { column, options, .. } = self;
        match column {
            Column::Bool(values) => values.append_value(value::bool(text)?),
            Column::Int32(values) => values.append_value(options.integer(text, "int32")?),
            Column::Int64(values) => values.append_value(options.integer(text, "int64")?),
            Column::UInt64(values) => values.append_value(options.integer(text, "uint64")?),
            Column::Duration(values) => values.append_value(duration(text)?),
            Column::Float32(values) => values.append_value(options.float(text, "float32")?),
            Column::Float64(values) => values.append_value(options.float(text, "float64")?),
            Column::String(values) => values.append_value(text),
            Column::Json(values) => {
                value::check_json(text)?;
                values.append_value(text);
            }
            Column::Bytes(values) => values.append_value(value::bytes(text)?),
            Column::Timestamp(values) => values.append_value(options.timestamp(text)?),
            Column::Date(values) => values.append_value(options.date(text)?),
            Column::Uuid(values) => {
                values.append_value(value::uuid(text)?).map_err(|cause| cause.to_string())?;
            }
            Column::Decimal { values, precision, scale } => {
                values.append_value(value::decimal(text, *precision, *scale)?);
            }
            Column::List { .. } | Column::Map { .. } | Column::Struct { .. } | Column::Vector { .. } => {
                let raw: &RawValue = serde_json::from_str(text)
                    .map_err(|cause| format!("expected JSON, found {}: {cause}", excerpt(text)))?;
                return self.push_json(raw);
            }
        }
        Ok(())
    }
}
