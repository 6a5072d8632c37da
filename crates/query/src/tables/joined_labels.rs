//! Labels from a query, joined with the features of a service.

use std::{fmt, sync::Arc, time::Duration};

use arrow::{
    array::{RecordBatch, RecordBatchOptions},
    compute::{cast, concat_batches},
    datatypes::{DataType, Field, Schema, SchemaRef},
};
use datafusion::{
    catalog::{Session as EngineSession, TableProvider},
    error::Result as EngineResult,
    execution::{SendableRecordBatchStream, TaskContext},
    logical_expr::{Expr, LogicalPlan, TableType},
    physical_plan::{ExecutionPlan, execute_stream},
};
use futures::StreamExt;
use lineate_node::ServicePlan;
use lineate_segment::{run::batch_bytes, segment::ReadCounts};
use lineate_training::{LabelJoin, joined_schema, labels_at_once};
use lineate_types::limits;
use tokio::{runtime::Handle, time::timeout};

use crate::{
    Result,
    scan::{ScanExec, Source, Take},
    session::Session,
};

/// How long labels may take before this looks whether they are still wanted.
const PATIENCE: Duration = Duration::from_millis(100);

/// Labels with their features.
#[derive(Debug)]
pub(crate) struct JoinedLabels {
    session: Arc<Session>,
    labels: LogicalPlan,
    labels_schema: SchemaRef,
    service: Arc<ServicePlan>,
    time_column: String,
    schema: SchemaRef,
}

impl JoinedLabels {
    /// Resolves the columns.
    ///
    /// # Errors
    /// The labels lack a key or the time.
    pub(crate) fn new(
        session: &Arc<Session>,
        labels: LogicalPlan,
        service: Arc<ServicePlan>,
        time_column: &str,
    ) -> Result<Self> {
        let fields = labels.schema().fields().iter();
        let fields = fields.map(|field| Field::new(field.name(), joined_type(field.data_type()), true));
        let labels_schema = Arc::new(Schema::new(fields.collect::<Vec<_>>()));
        let schema = joined_schema(&service, &labels_schema, time_column)?;
        let (session, time_column) = (session.clone(), time_column.to_owned());
        Ok(Self { session, labels, labels_schema, service, time_column, schema })
    }
}

/// The type of a column of labels. The join does not know all types for text.
fn joined_type(data_type: &DataType) -> DataType {
    match data_type {
        DataType::Utf8View => DataType::Utf8,
        DataType::BinaryView => DataType::Binary,
        other => other.clone(),
    }
}

impl JoinedLabels {
    async fn plan(
        &self,
        engine: &dyn EngineSession,
        columns: Vec<usize>,
        _: &[Expr],
        limit: Option<usize>,
    ) -> EngineResult<ScanExec> {
        let schema = Arc::new(self.schema.project(&columns)?);
        let source = JoinedSource {
            session: self.session.clone(),
            labels: engine.create_physical_plan(&self.labels).await?,
            labels_schema: self.labels_schema.clone(),
            context: engine.task_ctx(),
            service: self.service.clone(),
            time_column: self.time_column.clone(),
            columns,
            reads: Arc::default(),
        };
        Ok(ScanExec::new(Arc::new(source), schema, 1, None, limit))
    }
}

impl TableProvider for JoinedLabels {
    fn schema(&self) -> SchemaRef {
        self.schema.clone()
    }

    fn table_type(&self) -> TableType {
        TableType::Temporary
    }

    scan_with_plan!(JoinedLabels);
}

/// Some columns of labels with their features.
struct JoinedSource {
    session: Arc<Session>,
    labels: Arc<dyn ExecutionPlan>,
    labels_schema: SchemaRef,
    context: Arc<TaskContext>,
    service: Arc<ServicePlan>,
    time_column: String,
    columns: Vec<usize>,
    reads: Arc<ReadCounts>,
}

impl JoinedSource {
    /// Takes labels until there are enough to join. `None` after the last ones.
    ///
    /// # Errors
    /// They cannot be computed, or `take` fails.
    fn next_labels(
        &self,
        labels: &mut SendableRecordBatchStream,
        take: &mut Take<'_>,
    ) -> Result<Option<RecordBatch>> {
        let wanted = labels_at_once(&self.service);
        let (mut batches, mut rows, mut bytes) = (Vec::new(), 0, 0);
        while rows < wanted && bytes < limits::INTAKE_BATCH_BYTES {
            // This is a thread of queries that may block, and the labels are computed on the others.
            let computing = async { timeout(PATIENCE, labels.next()).await };
            let Ok(next) = Handle::current().block_on(computing) else {
                // Fails if the result is not read any more.
                take(RecordBatch::new_empty(self.labels_schema.clone()))?;
                continue;
            };
            let Some(batch) = next else { break };
            let batch = self.converted(&batch?)?;
            rows += batch.num_rows();
            bytes += batch_bytes(&batch);
            batches.push(batch);
        }
        if rows == 0 {
            return Ok(None);
        }
        Ok(Some(concat_batches(&self.labels_schema, &batches).map_err(lineate_node::Error::from)?))
    }

    /// The optimizer can choose other types for text than the statement has.
    fn converted(&self, labels: &RecordBatch) -> Result<RecordBatch> {
        let columns = labels.columns().iter().zip(self.labels_schema.fields());
        let columns = columns.map(|(column, field)| cast(column, field.data_type()));
        let columns = columns.collect::<Result<Vec<_>, _>>().map_err(lineate_node::Error::from)?;
        let options = RecordBatchOptions::new().with_row_count(Some(labels.num_rows()));
        let converted = RecordBatch::try_new_with_options(self.labels_schema.clone(), columns, &options);
        Ok(converted.map_err(lineate_node::Error::from)?)
    }
}

impl Source for JoinedSource {
    fn read(&self, _: usize, limit: Option<usize>, take: &mut Take<'_>) -> Result<()> {
        let mut left = limit.unwrap_or(usize::MAX);
        let Session { served, up_to, .. } = self.session.as_ref();
        let (node, service, up_to) = (served.node.clone(), self.service.clone(), *up_to);
        let (time_column, reads) = (self.time_column.clone(), self.reads.clone());
        let join = served
            .wait(async move { LabelJoin::open(&node, service, &time_column, up_to, &reads).await })??;
        let mut labels = execute_stream(self.labels.clone(), self.context.clone())?;
        let mut first_row = 0;
        while left > 0
            && let Some(batch) = self.next_labels(&mut labels, take)?
        {
            let batch = batch.slice(0, batch.num_rows().min(left));
            left -= batch.num_rows();
            join.join(&batch, first_row, &self.columns, &mut |rows| Ok(take(rows)?))?;
            first_row += batch.num_rows() as u64;
        }
        Ok(())
    }

    fn reads(&self) -> Option<&ReadCounts> {
        Some(&self.reads)
    }
}

/// What `EXPLAIN` shows: `flights/delays@v2, joined with labels`.
impl fmt::Display for JoinedSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let service = &self.service.service;
        write!(f, "{}/{service}, joined with labels", service.project)
    }
}

impl fmt::Debug for JoinedSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
