//! The canonical columns of a view version and their positions.

use std::{ops::Range, sync::Arc};

use arrow::{
    array::RecordBatch,
    datatypes::{DataType as ArrowType, Field, FieldRef, Schema, SchemaRef, TimeUnit},
};
use lineate_types::{KeyColumn, Name, ViewDefinition};

use super::arrow_type::arrow_field;
use crate::{Error, Result};

/// The boolean column with the tombstone marks, in foreign data and in canonical batches.
pub const DELETED_COLUMN: &str = "__deleted";
/// The commit time of stored rows, unless it is in the manifest.
pub const COMMIT_TIME_COLUMN: &str = "__commit_time";
/// The position of a stored row in its commit.
pub const ORDINAL_COLUMN: &str = "__ordinal";

/// Returns the Arrow type of all times: microseconds with the zone `UTC`.
pub fn timestamp_type() -> ArrowType {
    ArrowType::Timestamp(TimeUnit::Microsecond, Some("UTC".into()))
}

/// The canonical Arrow schema of a view version.
///
/// Columns, in order: the keys as declared, the event time, the created time and the stated time if the view has them,
/// the features as declared, and [`DELETED_COLUMN`]. Keys, event time and the tombstone mark are never null. Clones share the columns.
#[derive(Debug, Clone)]
pub struct ViewSchema {
    arrow: SchemaRef,
    keys: Arc<[KeyColumn]>,
    created_time: Option<usize>,
    stated_time: Option<usize>,
    features: Range<usize>,
}

impl ViewSchema {
    /// Returns the schema of a view version.
    pub fn of(view: &ViewDefinition) -> Self {
        let mut fields: Vec<Field> = Vec::new();
        for key in &view.keys {
            fields.push(arrow_field(key.name.as_str(), &key.key_type.data_type(), false));
        }
        fields.push(Field::new(view.event_time.as_str(), timestamp_type(), false));
        let mut add_time = |name: &Name| {
            fields.push(Field::new(name.as_str(), timestamp_type(), true));
            fields.len() - 1
        };
        let created_time = view.created_time.as_ref().map(&mut add_time);
        let stated_time = view.stated_time().map(add_time);
        let first_feature = fields.len();
        for feature in &view.features {
            fields.push(arrow_field(feature.column.as_str(), &feature.data_type, true));
        }
        let features = first_feature..fields.len();
        fields.push(Field::new(DELETED_COLUMN, ArrowType::Boolean, false));
        Self {
            arrow: Arc::new(Schema::new(fields)),
            keys: view.keys.as_slice().into(),
            created_time,
            stated_time,
            features,
        }
    }

    /// Returns the Arrow schema.
    pub fn arrow(&self) -> &SchemaRef {
        &self.arrow
    }

    /// Returns the keys in declared order. They are the first columns.
    pub fn keys(&self) -> &[KeyColumn] {
        &self.keys
    }

    /// Returns the positions of the key columns.
    pub fn key_columns(&self) -> Range<usize> {
        0..self.keys.len()
    }

    /// Returns the position of the event time.
    pub fn event_time(&self) -> usize {
        self.keys.len()
    }

    /// Returns the position of the created time, if the view has one.
    pub fn created_time(&self) -> Option<usize> {
        self.created_time
    }

    /// Returns the position of the [stated time](ViewDefinition::stated_time), if the view has one. It follows the created time.
    pub fn stated_time(&self) -> Option<usize> {
        self.stated_time
    }

    /// Returns the positions of the features, in declared order.
    pub fn features(&self) -> Range<usize> {
        self.features.clone()
    }

    /// Returns the position of the tombstone mark, which is the last column.
    pub fn deleted(&self) -> usize {
        self.features.end
    }

    /// Returns the position of a feature's column.
    pub fn feature(&self, name: &Name) -> Option<usize> {
        let mut features = self.feature_fields().iter();
        features.position(|field| field.name() == name.as_str()).map(|at| at + self.features.start)
    }

    /// Returns the features in declared order.
    pub fn feature_fields(&self) -> &[FieldRef] {
        let features = self.arrow.fields().get(self.features());
        features.expect("invariant: `of` computed this range")
    }

    /// Returns the schema of stored rows: the canonical columns, [`COMMIT_TIME_COLUMN`] unless the commit time is in
    /// the manifest, and [`ORDINAL_COLUMN`].
    pub fn stored(&self, commit_time: bool) -> SchemaRef {
        let commit_time = commit_time.then(|| Field::new(COMMIT_TIME_COLUMN, timestamp_type(), false));
        let ordinal = Field::new(ORDINAL_COLUMN, ArrowType::Int64, false);
        let columns = self.arrow.fields().iter().map(|field| field.as_ref().clone());
        Arc::new(Schema::new(columns.chain(commit_time).chain([ordinal]).collect::<Vec<_>>()))
    }

    /// Checks that a batch is canonical: it must have these columns in this order, with these types, and without nulls
    /// in columns that are not nullable. Field metadata is ignored, except for extensions.
    ///
    /// # Errors
    /// The batch is not canonical. The message contains the first wrong column.
    pub fn check(&self, batch: &RecordBatch) -> Result<()> {
        let expected = self.arrow.fields();
        if batch.num_columns() != expected.len() {
            return Err(Error::Invalid(format!(
                "expected a canonical batch with {} columns, found {}",
                expected.len(),
                batch.num_columns()
            )));
        }
        let columns = expected.iter().zip(batch.schema_ref().fields()).zip(batch.columns());
        for ((expected, found), column) in columns {
            if expected.name() != found.name() || expected.data_type() != found.data_type() {
                return Err(Error::Invalid(format!(
                    "expected column `{}` of type {}, found `{}` of type {}",
                    expected.name(),
                    expected.data_type(),
                    found.name(),
                    found.data_type()
                )));
            }
            if !expected.is_nullable() && column.null_count() > 0 {
                return Err(Error::Invalid(format!("column `{}` must not be null", expected.name())));
            }
        }
        Ok(())
    }
}
