//! Batches that are known to be canonical, with their schema.

use arrow::array::RecordBatch;

use super::ViewSchema;
use crate::Result;

/// A batch that is canonical for a version of a view. Code that receives one need not check it again.
#[derive(Debug, Clone)]
pub struct CanonicalRows {
    batch: RecordBatch,
    schema: ViewSchema,
}

impl CanonicalRows {
    /// Checks the columns of a batch with [`ViewSchema::check`].
    ///
    /// # Errors
    /// The batch is not canonical. The message contains the first wrong column.
    pub fn check(batch: RecordBatch, schema: &ViewSchema) -> Result<Self> {
        schema.check(&batch)?;
        Ok(Self { batch, schema: schema.clone() })
    }

    /// Returns the rows. Their columns are those of [`CanonicalRows::schema`].
    pub fn batch(&self) -> &RecordBatch {
        &self.batch
    }

    /// Returns the schema of the view version.
    pub fn schema(&self) -> &ViewSchema {
        &self.schema
    }

    /// Returns the rows without the schema.
    pub fn into_batch(self) -> RecordBatch {
        self.batch
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::array::{ArrayRef, BooleanArray, Int64Array, TimestampMicrosecondArray};
    use lineate_types::{HistoryId, KeyColumn, KeyType, Name, ViewDefinition, ViewId};

    use super::*;

    #[test]
    fn only_canonical_rows_are_accepted_and_stay_unchanged() {
        let name = |text: &str| Name::new(text).expect("a name");
        let schema = ViewSchema::of(&ViewDefinition {
            id: ViewId(1),
            history: HistoryId(1),
            project: name("p"),
            name: name("v"),
            version: 1,
            entity: name("e"),
            keys: vec![KeyColumn { name: name("k"), key_type: KeyType::Int64 }],
            event_time: name("at"),
            created_time: None,
            ttl: None,
            retention: None,
            identity: None,
            computation: None,
            files: None,
            naive_times_are_utc: false,
            sources: None,
            features: Vec::new(),
            revision: lineate_types::Revision::FIRST,
        });
        let columns: Vec<ArrayRef> = vec![
            Arc::new(Int64Array::from(vec![7])),
            Arc::new(TimestampMicrosecondArray::from(vec![1]).with_timezone("UTC")),
            Arc::new(BooleanArray::from(vec![false])),
        ];
        let batch = RecordBatch::try_new(schema.arrow().clone(), columns).expect("canonical");
        let rows = CanonicalRows::check(batch.clone(), &schema).expect("canonical");
        assert_eq!((rows.batch(), rows.schema().arrow()), (&batch, schema.arrow()));
        assert_eq!(rows.into_batch(), batch);
        assert!(CanonicalRows::check(batch.project(&[1, 0, 2]).expect("columns"), &schema).is_err());
    }
}
