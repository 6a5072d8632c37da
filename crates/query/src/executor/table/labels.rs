//! Computes the labels of `training_set`, as many at a time as the host joins at once.

use std::{sync::Arc, time::Duration};

use arrow::{
    array::RecordBatch,
    compute::concat_batches,
    datatypes::{Field, Schema, SchemaRef},
};
use datafusion::{
    catalog::Session as EngineSession,
    error::Result as EngineResult,
    execution::{SendableRecordBatchStream, TaskContext},
    logical_expr::LogicalPlan,
    physical_plan::{ExecutionPlan, execute_stream},
};
use futures::{StreamExt, stream::Fuse};
use lineate_segment::row_bytes::least_row_bytes;
use lineate_types::limits;
use tokio::{runtime::Handle, time::timeout};

use super::source::Take;
use crate::{Result, executor::plain, value_sizes::rows_bytes};

/// How long labels may take before this looks whether they are still wanted.
const PATIENCE: Duration = Duration::from_millis(100);
/// Labels are added to those that are joined at once in steps of at most this size, or one by one.
const STEP_BYTES: usize = limits::INTAKE_BATCH_BYTES / 8;

/// A query of its own, so that its rows keep their order.
pub(super) struct Labels {
    plan: Arc<dyn ExecutionPlan>,
    schema: SchemaRef,
    context: Arc<TaskContext>,
    at_once: usize,
    /// The least size of a label after the host has converted it. A null can become a long vector.
    converted_bytes: usize,
}

/// Labels that are being computed.
pub(super) struct Computing<'l> {
    labels: &'l Labels,
    batches: Fuse<SendableRecordBatchStream>,
    /// Those of the last batch that were not taken yet.
    rest: RecordBatch,
}

/// The columns with which labels are joined.
pub(super) fn schema_of(labels: &LogicalPlan) -> SchemaRef {
    let fields = labels.schema().fields().iter();
    let fields = fields.map(|field| Field::new(field.name(), field.data_type().clone(), true));
    plain::schema(&Schema::new(fields.collect::<Vec<_>>()))
}

impl Labels {
    /// `joined` are the columns of their table, which begin with those of the labels.
    pub(super) async fn plan(
        engine: &dyn EngineSession,
        labels: &LogicalPlan,
        joined: &Schema,
        at_once: usize,
    ) -> EngineResult<Self> {
        let (plan, schema) = (engine.create_physical_plan(labels).await?, schema_of(labels));
        let converted: Vec<_> = joined.fields().iter().take(schema.fields().len()).cloned().collect();
        let converted_bytes = least_row_bytes(&Schema::new(converted)) as usize;
        Ok(Self { plan, schema, context: engine.task_ctx(), at_once, converted_bytes })
    }

    pub(super) fn start(&self) -> Result<Computing<'_>> {
        let batches = execute_stream(self.plan.clone(), self.context.clone())?.fuse();
        Ok(Computing { labels: self, batches, rest: RecordBatch::new_empty(self.schema.clone()) })
    }
}

impl Computing<'_> {
    /// Takes labels until there are enough to join, or `most`. `None` after the last ones. Blocks. While it waits, `take` gets no rows.
    ///
    /// # Errors
    /// They cannot be computed, or `take` fails.
    pub(super) fn next(&mut self, most: usize, take: &mut Take<'_>) -> Result<Option<RecordBatch>> {
        let (mut batches, mut rows, mut bytes) = (Vec::new(), 0, 0);
        let wanted = self.labels.at_once.min(most);
        while rows < wanted && bytes < limits::INTAKE_BATCH_BYTES && self.fill(take)? {
            let mut count = self.rest.num_rows().min(wanted - rows);
            while count > 1 && self.bytes_of(count) > STEP_BYTES {
                count /= 2;
            }
            (rows, bytes) = (rows + count, bytes + self.bytes_of(count));
            batches.push(self.rest.slice(0, count));
            self.rest = self.rest.slice(count, self.rest.num_rows() - count);
        }
        Ok((rows > 0).then(|| concat_batches(&self.labels.schema, &batches)).transpose()?)
    }

    /// Computes more labels if none are left. Returns false at the end.
    fn fill(&mut self, take: &mut Take<'_>) -> Result<bool> {
        while self.rest.num_rows() == 0 {
            let computing = async { timeout(PATIENCE, self.batches.next()).await };
            match Handle::current().block_on(computing) {
                // Fails if the result is not read any more.
                Err(_) => take(self.rest.clone())?,
                Ok(Some(batch)) => self.rest = plain::batch(&batch?, &self.labels.schema)?,
                Ok(None) => return Ok(false),
            }
        }
        Ok(true)
    }

    /// The size of the next labels in the host.
    fn bytes_of(&self, count: usize) -> usize {
        rows_bytes(&self.rest, &(0..count)).max(count * self.labels.converted_bytes)
    }
}
