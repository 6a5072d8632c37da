//! The operator that reads tables. Its threads are blocking ones, so that computing goes on while it waits for a disk.

use std::{fmt, sync::Arc};

use arrow::{
    array::{RecordBatch, UInt64Array},
    compute::take_record_batch,
    datatypes::SchemaRef,
};
use datafusion::{
    common::{Statistics, internal_err, stats::Precision, tree_node::TreeNodeRecursion},
    error::Result as EngineResult,
    execution::TaskContext,
    physical_expr::{EquivalenceProperties, PhysicalExpr},
    physical_plan::{
        DisplayAs, DisplayFormatType, ExecutionPlan, Partitioning, PlanProperties, SendableRecordBatchStream,
        StatisticsArgs,
        coop::make_cooperative,
        execution_plan::{Boundedness, EmissionType, SchedulingType},
        metrics::{
            BaselineMetrics, Count, ExecutionPlanMetricsSet, Metric, MetricValue, MetricsSet, RecordOutput,
        },
        stream::{RecordBatchReceiverStreamBuilder, RecordBatchStreamAdapter},
    },
};
use futures::{StreamExt, stream};
use lineate_node::Error as NodeError;
use lineate_segment::segment::ReadCounts;

use crate::{Result, error::passed_on, settings::BATCH_ROWS};

/// Batches of a part that are read before they are needed.
const READ_AHEAD: usize = 1;

/// Takes rows. It fails if nothing reads them any more.
pub(crate) type Take<'t> = dyn FnMut(RecordBatch) -> lineate_node::Result<()> + 't;

/// Rows that a scan reads, in one or more parts. Shown by `EXPLAIN`.
pub(crate) trait Source: fmt::Debug + fmt::Display + Send + Sync + 'static {
    /// Reads the rows of a part, at most `limit`. Blocks. Must end when `take` fails.
    ///
    /// # Errors
    /// The rows cannot be read, or `take` fails.
    fn read(&self, part: usize, limit: Option<usize>, take: &mut Take<'_>) -> Result<()>;

    /// What was read of segments so far, for all parts. `None` if the rows are elsewhere.
    fn reads(&self) -> Option<&ReadCounts> {
        None
    }
}

/// Reads a table.
#[derive(Debug, Clone)]
pub(crate) struct ScanExec {
    source: Arc<dyn Source>,
    limit: Option<usize>,
    /// Of all parts together. Nothing is exact.
    statistics: Statistics,
    properties: Arc<PlanProperties>,
    metrics: ExecutionPlanMetricsSet,
}

impl ScanExec {
    /// `rows` is the approximate number of rows, if it is known.
    pub(crate) fn new(
        source: Arc<dyn Source>,
        schema: SchemaRef,
        parts: usize,
        rows: Option<u64>,
        limit: Option<usize>,
    ) -> Self {
        let rows = rows.map(|rows| usize::try_from(rows).unwrap_or(usize::MAX));
        let statistics = Statistics::new_unknown(&schema)
            .with_num_rows(rows.map_or(Precision::Absent, Precision::Inexact));
        // Buckets are not hash partitions: the query engine has another hash.
        let partitioning = Partitioning::UnknownPartitioning(parts);
        let properties = PlanProperties::new(
            EquivalenceProperties::new(schema),
            partitioning,
            EmissionType::Incremental,
            Boundedness::Bounded,
        );
        let properties = Arc::new(properties.with_scheduling_type(SchedulingType::Cooperative));
        Self { source, limit, statistics, properties, metrics: ExecutionPlanMetricsSet::new() }
    }

    /// The same scan, of which more is known than the number of rows.
    pub(crate) fn with_statistics(self, statistics: Statistics) -> Self {
        Self { statistics, ..self }
    }

    /// The rows of a part. Reading begins when the first ones are wanted.
    pub(crate) fn rows(&self, part: usize) -> SendableRecordBatchStream {
        let (source, limit) = (self.source.clone(), self.limit);
        let (schema, metrics) = (self.schema(), BaselineMetrics::new(&self.metrics, part));
        let begin = {
            let schema = schema.clone();
            move || {
                let mut reading = RecordBatchReceiverStreamBuilder::new(schema, READ_AHEAD);
                let sender = reading.tx();
                reading.spawn_blocking(move || {
                    let mut take = |batch: RecordBatch| {
                        for first in (0..batch.num_rows()).step_by(BATCH_ROWS) {
                            let part = part_of(&batch, first)?.record_output(&metrics);
                            // If this fails, the sender is closed.
                            let _ = sender.blocking_send(Ok(part));
                        }
                        if sender.is_closed() { Err(NodeError::Cancelled) } else { Ok(()) }
                    };
                    match source.read(part, limit, &mut take) {
                        // The rest of the rows is not needed.
                        Err(_) if sender.is_closed() => Ok(()),
                        read => read.map_err(passed_on),
                    }
                });
                reading.build()
            }
        };
        // A join reads its second input after the first one. Until then it occupies no thread.
        let rows = stream::once(async move { begin() }).flatten();
        make_cooperative(Box::pin(RecordBatchStreamAdapter::new(schema, rows)))
    }
}

/// The rows of a batch from `first` on, at most [`BATCH_ROWS`]. Operators that keep them count their memory, so they do not share that of
/// other rows.
pub(crate) fn part_of(batch: &RecordBatch, first: usize) -> lineate_node::Result<RecordBatch> {
    let rows = BATCH_ROWS.min(batch.num_rows() - first);
    if rows == batch.num_rows() || batch.num_columns() == 0 {
        return Ok(batch.slice(first, rows));
    }
    let wanted = UInt64Array::from_iter_values(first as u64..(first + rows) as u64);
    Ok(take_record_batch(batch, &wanted)?)
}

impl DisplayAs for ScanExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ScanExec: {}", self.source)?;
        let columns: Vec<String> =
            self.schema().fields().iter().map(|field| field.name().to_owned()).collect();
        write!(f, ", columns=[{}]", columns.join(", "))?;
        match self.limit {
            Some(limit) => write!(f, ", limit={limit}"),
            None => Ok(()),
        }
    }
}

impl ExecutionPlan for ScanExec {
    fn name(&self) -> &'static str {
        "ScanExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        Vec::new()
    }

    fn apply_expressions(
        &self,
        _: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> EngineResult<TreeNodeRecursion>,
    ) -> EngineResult<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn with_new_children(
        self: Arc<Self>,
        children: Vec<Arc<dyn ExecutionPlan>>,
    ) -> EngineResult<Arc<dyn ExecutionPlan>> {
        if children.is_empty() { Ok(self) } else { internal_err!("a scan has no children") }
    }

    fn execute(&self, part: usize, _: Arc<TaskContext>) -> EngineResult<SendableRecordBatchStream> {
        Ok(self.rows(part))
    }

    fn metrics(&self) -> Option<MetricsSet> {
        let mut metrics = self.metrics.clone_inner();
        if let Some(reads) = self.source.reads() {
            for (name, number) in [("pages_read", reads.pages()), ("bytes_read", reads.bytes())] {
                let count = Count::new();
                count.add(usize::try_from(number).unwrap_or(usize::MAX));
                metrics.push(Arc::new(Metric::new(MetricValue::Count { name: name.into(), count }, None)));
            }
        }
        Some(metrics)
    }

    fn statistics_from_inputs(
        &self,
        _: &[Arc<Statistics>],
        wanted: &StatisticsArgs,
    ) -> EngineResult<Arc<Statistics>> {
        let parts = self.properties.output_partitioning().partition_count().max(1);
        let parts = if wanted.partition().is_some() { parts } else { 1 };
        let rows = self.statistics.num_rows.map(|rows| rows / parts);
        let bytes = self.statistics.total_byte_size.map(|bytes| bytes / parts);
        Ok(Arc::new(self.statistics.clone().with_num_rows(rows).with_total_byte_size(bytes)))
    }

    fn with_fetch(&self, limit: Option<usize>) -> Option<Arc<dyn ExecutionPlan>> {
        Some(Arc::new(Self { limit, metrics: ExecutionPlanMetricsSet::new(), ..self.clone() }))
    }

    fn fetch(&self) -> Option<usize> {
        self.limit
    }
}
