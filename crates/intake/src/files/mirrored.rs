//! Prepares an intake for files whose rows become the messages of a source.

use std::sync::Arc;

use arrow::array::{ArrayRef, TimestampMicrosecondArray};
use lineate_types::DataType;

use crate::Intake;

impl Intake {
    /// Returns the same intake for a file of a mirrored folder. The source sets missing created times later, and also the columns that
    /// are taken from `time_of_source`, which get a placeholder here.
    #[must_use]
    pub fn for_mirror(self, time_of_source: &str) -> Self {
        let placeholder: ArrayRef =
            Arc::new(TimestampMicrosecondArray::from(vec![0_i64]).with_timezone("UTC"));
        let intake = self.without_deriving_created_times().known_at(None).allowing_schema_changes();
        let mut columns = intake.columns().to_vec();
        for column in &mut columns {
            if column.source.as_deref() == Some(time_of_source) && column.data_type == DataType::Timestamp {
                column.is_derived = true;
                column.in_path = Some(placeholder.clone());
            }
        }
        intake.with_columns(columns)
    }
}
