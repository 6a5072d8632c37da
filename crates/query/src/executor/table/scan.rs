//! The operator that reads tables. Its threads are blocking ones, so that computing goes on while it waits for a disk or the host.

use std::{
    fmt,
    sync::{Arc, atomic::Ordering},
};

use arrow::array::RecordBatch;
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

use super::{source::Source, statistics};
use crate::{error::passed_on, protocol::ScanSize};

/// Batches of a part that are read before they are needed. With only one, threads wait for each other more often.
/// More make queries no faster.
const READ_AHEAD: usize = 8;

/// Reads a table.
#[derive(Debug, Clone)]
pub(crate) struct ScanExec {
    source: Arc<Source>,
    limit: Option<usize>,
    /// Of all parts together. Nothing is exact.
    statistics: Statistics,
    properties: Arc<PlanProperties>,
    metrics: ExecutionPlanMetricsSet,
}

impl ScanExec {
    pub(super) fn new(source: Source, limit: Option<usize>) -> Self {
        let (ScanSize { parts, rows, statistics }, schema) = (&source.info.size, source.schema.clone());
        let rows = rows.map(|rows| usize::try_from(rows).unwrap_or(usize::MAX));
        let statistics = match statistics {
            Some(known) => statistics::for_planner(&schema, known),
            None => Statistics::new_unknown(&schema)
                .with_num_rows(rows.map_or(Precision::Absent, Precision::Inexact)),
        };
        // Buckets are not hash partitions: the query engine has another hash.
        let partitioning = Partitioning::UnknownPartitioning(*parts);
        let properties = PlanProperties::new(
            EquivalenceProperties::new(schema),
            partitioning,
            EmissionType::Incremental,
            Boundedness::Bounded,
        );
        let properties = Arc::new(properties.with_scheduling_type(SchedulingType::Cooperative));
        Self {
            source: Arc::new(source),
            limit,
            statistics,
            properties,
            metrics: ExecutionPlanMetricsSet::new(),
        }
    }

    /// Notes that no operator reads this scan: its rows are the result.
    pub(crate) fn make_result(&self) {
        self.source.is_result.store(true, Ordering::Relaxed);
    }

    /// The rows of a part. Reading begins when the first ones are wanted.
    fn rows(&self, part: usize) -> SendableRecordBatchStream {
        let (source, limit) = (self.source.clone(), self.limit);
        let (schema, metrics) = (self.schema(), BaselineMetrics::new(&self.metrics, part));
        let begin = {
            let schema = schema.clone();
            move || {
                let mut reading = RecordBatchReceiverStreamBuilder::new(schema, READ_AHEAD);
                let sender = reading.tx();
                reading.spawn_blocking(move || {
                    let mut take = |batch: RecordBatch| {
                        if batch.num_rows() > 0 {
                            // If this fails, the sender is closed.
                            let _ = sender.blocking_send(Ok(batch.record_output(&metrics)));
                        }
                        if sender.is_closed() { Err(NodeError::Cancelled.into()) } else { Ok(()) }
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

impl DisplayAs for ScanExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ScanExec: {}", self.source.info.shown)?;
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
            for (name, number) in [("pages_read", reads.pages), ("bytes_read", reads.bytes)] {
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
