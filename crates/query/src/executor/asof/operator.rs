//! The operator that joins. The query engine sorts its inputs.

use std::{fmt, sync::Arc};

use arrow::datatypes::{Schema, SchemaRef};
use datafusion::{
    common::{internal_err, tree_node::TreeNodeRecursion},
    error::{DataFusionError, Result as EngineResult},
    execution::TaskContext,
    physical_expr::{
        EquivalenceProperties, LexOrdering, OrderingRequirements, PhysicalExpr, PhysicalSortExpr,
    },
    physical_plan::{
        DisplayAs, DisplayFormatType, Distribution, ExecutionPlan, InputDistributionRequirements,
        Partitioning, PlanProperties, SendableRecordBatchStream,
        execution_plan::{Boundedness, EmissionType},
        metrics::{BaselineMetrics, ExecutionPlanMetricsSet, MetricsSet, RecordOutput},
        stream::RecordBatchStreamAdapter,
    },
};
use futures::stream;

use super::merge::Merge;

/// One of the tables.
#[derive(Debug, Clone)]
pub(super) struct Side {
    pub(super) input: Arc<dyn ExecutionPlan>,
    /// The keys, then the time.
    pub(super) order: Vec<PhysicalSortExpr>,
}

/// Adds the closest row of the right table to each row of the left one.
#[derive(Debug)]
pub(super) struct AsofJoinExec {
    left: Side,
    right: Side,
    /// Whether rows with equal times do not match.
    is_strict: bool,
    properties: Arc<PlanProperties>,
    metrics: ExecutionPlanMetricsSet,
}

impl AsofJoinExec {
    pub(super) fn new(left: Side, right: Side, is_strict: bool) -> Self {
        let properties = PlanProperties::new(
            EquivalenceProperties::new(joined(&left.input.schema(), &right.input.schema())),
            Partitioning::UnknownPartitioning(1),
            EmissionType::Incremental,
            Boundedness::Bounded,
        );
        let (properties, metrics) = (Arc::new(properties), ExecutionPlanMetricsSet::new());
        Self { left, right, is_strict, properties, metrics }
    }

    fn sides(&self) -> [&Side; 2] {
        [&self.left, &self.right]
    }
}

/// The columns of both tables. Those of the right one can be null.
fn joined(left: &Schema, right: &Schema) -> SchemaRef {
    let right = right.fields().iter().map(|field| Arc::new(field.as_ref().clone().with_nullable(true)));
    Arc::new(Schema::new(left.fields().iter().cloned().chain(right).collect::<Vec<_>>()))
}

impl DisplayAs for AsofJoinExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("AsofJoinExec: on=[")?;
        for (position, (left, right)) in self.left.order.iter().zip(&self.right.order).enumerate() {
            let comma = if position == 0 { "" } else { ", " };
            write!(f, "{comma}({}, {})", left.expr, right.expr)?;
        }
        f.write_str("]")
    }
}

impl ExecutionPlan for AsofJoinExec {
    fn name(&self) -> &'static str {
        super::OPERATOR
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        self.sides().map(|side| &side.input).into()
    }

    fn input_distribution_requirements(&self) -> InputDistributionRequirements {
        InputDistributionRequirements::new(vec![Distribution::SinglePartition; 2])
    }

    fn required_input_ordering(&self) -> Vec<Option<OrderingRequirements>> {
        let order =
            |side: &Side| LexOrdering::new(side.order.iter().cloned()).map(OrderingRequirements::from);
        self.sides().map(order).into()
    }

    fn apply_expressions(
        &self,
        visit: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> EngineResult<TreeNodeRecursion>,
    ) -> EngineResult<TreeNodeRecursion> {
        for sorted in self.sides().into_iter().flat_map(|side| &side.order) {
            if visit(&sorted.expr)? == TreeNodeRecursion::Stop {
                return Ok(TreeNodeRecursion::Stop);
            }
        }
        Ok(TreeNodeRecursion::Continue)
    }

    fn with_new_children(
        self: Arc<Self>,
        children: Vec<Arc<dyn ExecutionPlan>>,
    ) -> EngineResult<Arc<dyn ExecutionPlan>> {
        let [left, right] = children.as_slice() else { return internal_err!("a join has two inputs") };
        let with = |side: &Side, input: &Arc<dyn ExecutionPlan>| Side {
            input: input.clone(),
            order: side.order.clone(),
        };
        Ok(Arc::new(Self::new(with(&self.left, left), with(&self.right, right), self.is_strict)))
    }

    fn execute(&self, part: usize, context: Arc<TaskContext>) -> EngineResult<SendableRecordBatchStream> {
        let metrics = BaselineMetrics::new(&self.metrics, part);
        let schema = self.schema();
        let merge = Merge::new(&self.left, &self.right, self.is_strict, schema.clone(), &context)?;
        let rows = stream::try_unfold((merge, metrics), |(mut merge, metrics)| async move {
            let batch = merge.next().await?;
            Ok::<_, DataFusionError>(batch.map(|batch| (batch.record_output(&metrics), (merge, metrics))))
        });
        Ok(Box::pin(RecordBatchStreamAdapter::new(schema, rows)))
    }

    fn metrics(&self) -> Option<MetricsSet> {
        Some(self.metrics.clone_inner())
    }
}
