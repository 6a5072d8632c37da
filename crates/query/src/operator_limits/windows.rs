//! Windows whose rows count as memory of queries. They compute their arguments and results for all rows that they keep at once, so
//! these are bounded before.

use std::{
    fmt,
    sync::{Arc, Mutex, PoisonError},
};

use arrow::{
    array::{Array, ArrayRef, RecordBatch},
    datatypes::{DataType, Field},
};
use datafusion::{
    common::{ScalarValue, tree_node::TreeNodeRecursion},
    error::{DataFusionError, Result as EngineResult},
    execution::{
        SendableRecordBatchStream, TaskContext,
        memory_pool::{MemoryConsumer, MemoryReservation},
    },
    functions_window::nth_value::first_value_udwf,
    logical_expr::{
        ColumnarValue, Volatility, WindowFrame, WindowFrameBound, WindowFrameUnits, WindowFunctionDefinition,
        create_udf,
    },
    physical_expr::{
        PhysicalExpr, ScalarFunctionExpr, expressions::Column, window::SlidingAggregateWindowExpr,
    },
    physical_plan::{
        DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties,
        metrics::{BaselineMetrics, ExecutionPlanMetricsSet, MetricsSet, RecordOutput},
        replace_children_if_necessary,
        stream::RecordBatchStreamAdapter,
        windows::{BoundedWindowAggExec, WindowAggExec, WindowExpr, create_window_expr},
    },
};
use futures::{StreamExt, TryStreamExt, stream};
use lineate_segment::run::{batch_bytes, column_bytes};
use lineate_types::limits;

use super::{
    long_values::within,
    pausing::{PausingExec, Reader},
    sizes::{Size, Value, can_be_long, width},
};
use crate::{aggregate_limits::listed_copies, error::passed_on, scan::part_of, settings::BATCH_ROWS};

/// The column of the function that counts.
const COUNTED: &str = "counted";

/// A `WindowAggExec`, which keeps all rows, or a [`BoundedWindowAggExec`], which keeps those that its windows still need.
#[derive(Debug)]
pub(super) struct CountedWindows {
    windows: Arc<dyn ExecutionPlan>,
    metrics: ExecutionPlanMetricsSet,
}

/// Counts the rows that the windows of one thread keep, and bounds what they make of them.
#[derive(Debug)]
pub(super) struct Kept {
    memory: MemoryReservation,
    /// What is made to compute the arguments and keys.
    computed: Size,
    /// The results that a row can cause. Each other row can get them too.
    results: Size,
    /// The bytes of the results that have a fixed size, for one row.
    fixed_bytes: usize,
    seen: Mutex<Seen>,
}

/// All rows so far.
#[derive(Debug, Default)]
struct Seen {
    rows: usize,
    computed_bytes: usize,
    /// The most that one of them had of `results`.
    longest_bytes: usize,
}

impl Kept {
    fn new(windows: &Arc<dyn ExecutionPlan>, memory: MemoryReservation) -> EngineResult<Self> {
        let bounded = windows.downcast_ref::<BoundedWindowAggExec>().map(BoundedWindowAggExec::window_expr);
        let functions = bounded.or(windows.downcast_ref::<WindowAggExec>().map(WindowAggExec::window_expr));
        // The columns of the input come first, so expressions find them here.
        let schema = windows.schema();
        let (mut computed, mut results, mut fixed_bytes) = (Size::default(), Size::default(), 0);
        windows.apply_expressions(&mut |expression| {
            computed.add_expression(expression, &schema, 0);
            Ok(TreeNodeRecursion::Continue)
        })?;
        for function in functions.unwrap_or_default() {
            let result = function.field()?;
            fixed_bytes += width(result.data_type());
            if !can_be_long(result.data_type()) {
                continue;
            }
            let sliding = function.as_any().downcast_ref::<SlidingAggregateWindowExpr>();
            let name = sliding.map(|sliding| sliding.get_aggregate_expr().fun().name());
            let copies = name.and_then(|name| listed_copies(name, function.get_window_frame())).unwrap_or(1);
            for argument in function.expressions() {
                results.add(Value::of(&argument, &schema, &Some), copies);
            }
        }
        Ok(Self { memory, computed, results, fixed_bytes, seen: Mutex::default() })
    }

    /// Counts more rows of windows that keep all of them.
    ///
    /// # Errors
    /// They need too much memory.
    pub(super) fn add(&self, batch: &RecordBatch) -> EngineResult<()> {
        // In the end, they are copied into one batch.
        self.memory.try_grow(2 * batch_bytes(batch))?;
        self.check(batch.columns(), batch.num_rows(), true)
    }

    /// Counts the rows that are kept of one partition, instead of those before.
    fn replace(&self, columns: &[ArrayRef]) -> EngineResult<()> {
        // While rows are added, there are two copies.
        self.memory.try_resize(2 * columns.iter().map(column_bytes).sum::<usize>())?;
        self.check(columns, columns.first().map_or(0, |column| column.len()), false)
    }

    fn check(&self, columns: &[ArrayRef], rows: usize, keeps_all: bool) -> EngineResult<()> {
        let mut seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        if !self.results.is_zero() {
            let of_rows = (0..rows).map(|row| self.results.bytes(columns, &(row..row + 1)));
            seen.longest_bytes = of_rows.fold(seen.longest_bytes, usize::max);
        }
        let before = if keeps_all { seen.computed_bytes } else { 0 };
        seen.computed_bytes = before.saturating_add(self.computed.bytes(columns, &(0..rows)));
        seen.rows = seen.rows.saturating_add(rows);
        // The results for the partitions of one batch are made together.
        let at_once = if keeps_all { seen.rows } else { seen.rows.min(BATCH_ROWS).max(rows) };
        let results = seen.longest_bytes.saturating_add(self.fixed_bytes).saturating_mul(at_once);
        let bytes = results.saturating_add(seen.computed_bytes);
        within("the arguments and results of a window", bytes, limits::SQL_MEMORY_BYTES)
    }
}

impl CountedWindows {
    pub(super) fn new(windows: Arc<dyn ExecutionPlan>) -> Self {
        Self { windows, metrics: ExecutionPlanMetricsSet::new() }
    }

    /// The operator that computes the windows. It can have one column more than this one, after those of its input.
    fn counting(&self, kept: &Arc<Kept>) -> EngineResult<Arc<dyn ExecutionPlan>> {
        let paused = |input: &Arc<dyn ExecutionPlan>, reader: Reader| -> Arc<dyn ExecutionPlan> {
            Arc::new(PausingExec { input: input.clone(), reader })
        };
        let Some(windows) = self.windows.downcast_ref::<BoundedWindowAggExec>() else {
            let inputs = self.windows.children().into_iter();
            let inputs = inputs.map(|input| paused(input, Reader::WindowsOverAll(kept.clone())));
            return replace_children_if_necessary(self.windows.clone(), inputs.collect());
        };
        let (functions, order) = (with_count(windows, kept)?, windows.input_order_mode.clone());
        let input = paused(windows.input(), Reader::Windows);
        Ok(Arc::new(BoundedWindowAggExec::try_new(functions, input, order, false)?))
    }
}

/// The functions of some windows, and one that counts the memory of the rows that are kept for them. Only functions see these rows. The
/// result of this one is always null. It is the first, so that it fails before the others are computed.
fn with_count(windows: &BoundedWindowAggExec, kept: &Arc<Kept>) -> EngineResult<Vec<Arc<dyn WindowExpr>>> {
    let mut functions = windows.window_expr().to_vec();
    // Functions without arguments, such as `row_number`, need no other rows.
    let Some(other) = windows.window_expr().iter().find(|function| !function.expressions().is_empty()) else {
        return Ok(functions);
    };
    let kept = kept.clone();
    let count = move |columns: &[ColumnarValue]| -> EngineResult<ColumnarValue> {
        kept.replace(&ColumnarValue::values_to_arrays(columns)?)?;
        Ok(ColumnarValue::Scalar(ScalarValue::Boolean(None)))
    };
    let count = create_udf(COUNTED, Vec::new(), DataType::Boolean, Volatility::Volatile, Arc::new(count));
    let schema = windows.input().schema();
    let columns = schema.fields().iter().enumerate();
    let columns = columns.map(|(position, column)| -> Arc<dyn PhysicalExpr> {
        Arc::new(Column::new(column.name(), position))
    });
    let result = Arc::new(Field::new(COUNTED, DataType::Boolean, true));
    let count: Arc<dyn PhysicalExpr> = Arc::new(ScalarFunctionExpr::new(
        COUNTED,
        Arc::new(count),
        columns.collect(),
        result,
        Arc::default(),
    ));
    let current_row = || WindowFrameBound::CurrentRow;
    let counting = create_window_expr(
        &WindowFunctionDefinition::WindowUDF(first_value_udwf()),
        COUNTED.to_owned(),
        &[count],
        other.partition_by(),
        other.order_by(),
        Arc::new(WindowFrame::new_bounds(WindowFrameUnits::Rows, current_row(), current_row())),
        schema,
        false,
        false,
        None,
    )?;
    functions.insert(0, counting);
    Ok(functions)
}

impl DisplayAs for CountedWindows {
    fn fmt_as(&self, format: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.windows.fmt_as(format, f)
    }
}

impl ExecutionPlan for CountedWindows {
    fn name(&self) -> &'static str {
        "CountedWindows"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        self.windows.properties()
    }

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        self.windows.children()
    }

    fn apply_expressions(
        &self,
        visit: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> EngineResult<TreeNodeRecursion>,
    ) -> EngineResult<TreeNodeRecursion> {
        self.windows.apply_expressions(visit)
    }

    fn with_new_children(
        self: Arc<Self>,
        children: Vec<Arc<dyn ExecutionPlan>>,
    ) -> EngineResult<Arc<dyn ExecutionPlan>> {
        Ok(Arc::new(Self::new(replace_children_if_necessary(self.windows.clone(), children)?)))
    }

    fn execute(&self, part: usize, context: Arc<TaskContext>) -> EngineResult<SendableRecordBatchStream> {
        let memory = MemoryConsumer::new(self.windows.name()).register(context.memory_pool());
        let kept = Arc::new(Kept::new(&self.windows, memory)?);
        let metrics = BaselineMetrics::new(&self.metrics, part);
        let counting = self.counting(&kept)?;
        let (all, shown) = (counting.schema().fields().len(), self.schema().fields().len());
        let of_input = self.children().first().map_or(0, |input| input.schema().fields().len());
        let columns: Vec<usize> = (0..all).filter(|position| all == shown || *position != of_input).collect();
        let rows = counting.execute(part, context)?.map(move |batch| {
            // They count until the result is dropped.
            let _counted = &kept;
            let batch = batch?.project(&columns)?;
            // One batch can have all rows.
            let parts = (0..batch.num_rows()).step_by(BATCH_ROWS);
            let parts = parts.map(move |first| part_of(&batch, first).map_err(passed_on));
            Ok::<_, DataFusionError>(stream::iter(parts))
        });
        let rows = rows.try_flatten().map_ok(move |batch| batch.record_output(&metrics));
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), rows)))
    }

    fn metrics(&self) -> Option<MetricsSet> {
        Some(self.metrics.clone_inner())
    }
}
