//! Bounds the batches of texts and lists that a query computes. The memory pool does not count batches, and operators make them of
//! [`BATCH_ROWS`] rows, however long the values are. So one value of 1 MiB becomes 8 GiB in a join.
//!
//! Stored values that are only passed on are not checked. `docs/sql.md` lists what else is not.

use std::{fmt, iter, ops::Range, sync::Arc};

use arrow::{
    array::{RecordBatch, UInt64Array},
    compute::take_record_batch,
};
use datafusion::{
    common::{internal_err, tree_node::TreeNodeRecursion},
    error::{DataFusionError, Result as EngineResult},
    execution::{SendableRecordBatchStream, TaskContext},
    physical_expr::{PhysicalExpr, expressions::Column, window::SlidingAggregateWindowExpr},
    physical_plan::{
        DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties,
        aggregates::{AggregateExec, AggregateMode},
        filter::FilterExec,
        projection::ProjectionExec,
        recursive_query::RecursiveQueryExec,
        replace_children_if_necessary,
        scalar_subquery::ScalarSubqueryExec,
        stream::RecordBatchStreamAdapter,
        unnest::UnnestExec,
        windows::{BoundedWindowAggExec, WindowAggExec, WindowExpr},
    },
};
use futures::{StreamExt, TryStreamExt, stream};
use lineate_types::limits;

use super::sizes::{Size, can_be_long, value_bytes};
use crate::{Error, aggregate_limits::listed_copies, error::passed_on, settings::BATCH_ROWS};

/// Bytes of the computed values of one batch.
const BATCH_BYTES: usize = limits::SQL_MEMORY_BYTES / 2;
/// Bytes of the computed values of a row that can be copied to all rows of a batch.
const COPIED_BYTES: usize = BATCH_BYTES / BATCH_ROWS;
/// Bytes that expressions are estimated to make in one step.
const STEP_BYTES: usize = 64 * 1024 * 1024;

type Plan = Arc<dyn ExecutionPlan>;

/// What happens to the rows of an operator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Destination {
    /// They are the result, whose batches are counted.
    Client,
    /// Other operators can collect them into full batches.
    Batches,
    /// Other operators can copy a row many times.
    Copies,
}

#[derive(Debug, Clone)]
enum Guard {
    /// Splits batches, so that the next operator computes few long values at a time.
    Steps(Size),
    /// Fails if a row has more than [`COPIED_BYTES`].
    EachRow(Size),
    /// Fails if the copies of these values have more than [`BATCH_BYTES`] for so many consecutive rows.
    Together { values: Vec<(Arc<dyn PhysicalExpr>, usize)>, rows: usize },
}

/// Passes rows on that satisfy a guard.
#[derive(Debug)]
struct LongValuesExec {
    input: Plan,
    guard: Guard,
}

/// The rows that are counted together.
#[derive(Default)]
struct Seen {
    rows: usize,
    bytes: usize,
}

/// Adds guards around the operators that compute texts or lists.
///
/// # Errors
/// The query engine refuses the new inputs of an operator.
pub(super) fn guarded(plan: Plan, destination: Destination) -> EngineResult<Plan> {
    let mut inputs = Vec::new();
    for (position, input) in plan.children().into_iter().enumerate() {
        let below = guarded(input.clone(), destination_of_input(&plan, position, destination))?;
        inputs.push(with_guard(below, guard_of_input(&plan, input)?));
    }
    let guard = guard_of_output(&plan, destination);
    Ok(with_guard(replace_children_if_necessary(plan, inputs)?, guard))
}

fn with_guard(input: Plan, guard: Option<Guard>) -> Plan {
    match guard {
        Some(guard) => Arc::new(LongValuesExec { input, guard }),
        None => input,
    }
}

fn destination_of_input(plan: &Plan, position: usize, of_output: Destination) -> Destination {
    let copies = plan.name().ends_with("JoinExec")
        || plan.is::<UnnestExec>()
        || plan.is::<RecursiveQueryExec>()
        || windows(plan).is_some()
        // Its first input is the main query.
        || (plan.is::<ScalarSubqueryExec>() && position > 0);
    let has_long_columns = plan.schema().fields().iter().any(|field| can_be_long(field.data_type()));
    if copies || (of_output == Destination::Copies && has_long_columns) {
        Destination::Copies
    } else {
        Destination::Batches
    }
}

fn guard_of_input(plan: &Plan, input: &Plan) -> EngineResult<Option<Guard>> {
    if let Some(functions) = windows(plan) {
        let values: Vec<_> = functions.iter().flat_map(listed_values).collect();
        // This operator returns all rows in one batch.
        let rows = if plan.is::<WindowAggExec>() { usize::MAX } else { BATCH_ROWS };
        return Ok((!values.is_empty()).then_some(Guard::Together { values, rows }));
    }
    // The other stages of an aggregate read states, and compute no expressions.
    let is_first_stage = plan.downcast_ref::<AggregateExec>().is_some_and(|stage| {
        matches!(
            stage.mode(),
            AggregateMode::Partial | AggregateMode::Single | AggregateMode::SinglePartitioned
        )
    });
    if !(is_first_stage || plan.is::<ProjectionExec>() || plan.is::<FilterExec>()) {
        return Ok(None);
    }
    let (mut size, columns) = (Size::default(), input.schema());
    plan.apply_expressions(&mut |expression| {
        size.add_computed(expression, &columns);
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok((!size.is_zero()).then_some(Guard::Steps(size)))
}

fn guard_of_output(plan: &Plan, destination: Destination) -> Option<Guard> {
    let schema = plan.schema();
    let columns = schema.fields().iter().enumerate();
    let long: Vec<_> = columns
        .filter(|(position, field)| can_be_long(field.data_type()) && computes(plan, *position))
        .collect();
    match destination {
        _ if long.is_empty() => None,
        Destination::Copies => {
            Some(Guard::EachRow(Size::of_columns(long.iter().map(|(position, _)| *position))))
        }
        // The memory pool has counted the values of aggregates, and windows have a guard before them.
        Destination::Batches if plan.is::<ProjectionExec>() => {
            let mut values: Vec<(Arc<dyn PhysicalExpr>, usize)> = Vec::new();
            for (position, field) in long {
                let column: Arc<dyn PhysicalExpr> = Arc::new(Column::new(field.name(), position));
                values.push((column, 1));
            }
            Some(Guard::Together { values, rows: BATCH_ROWS })
        }
        Destination::Batches | Destination::Client => None,
    }
}

/// Whether an operator computes its column at a position, instead of passing it on.
fn computes(plan: &Plan, position: usize) -> bool {
    if let Some(projection) = plan.downcast_ref::<ProjectionExec>() {
        return projection.expr().get(position).is_some_and(|column| !column.expr.is::<Column>());
    }
    if let Some(stage) = plan.downcast_ref::<AggregateExec>() {
        // These return states, which only the next stage reads.
        return !matches!(stage.mode(), AggregateMode::Partial | AggregateMode::PartialReduce);
    }
    windows(plan).is_some_and(|functions| position + functions.len() >= plan.schema().fields().len())
}

/// The functions of an operator that computes windows.
fn windows(plan: &Plan) -> Option<&[Arc<dyn WindowExpr>]> {
    let bounded = plan.downcast_ref::<BoundedWindowAggExec>().map(BoundedWindowAggExec::window_expr);
    bounded.or_else(|| plan.downcast_ref::<WindowAggExec>().map(WindowAggExec::window_expr))
}

/// The arguments of a function that lists the rows of a window, each with the number of lists that it is in.
fn listed_values(function: &Arc<dyn WindowExpr>) -> Vec<(Arc<dyn PhysicalExpr>, usize)> {
    let sliding = function.as_any().downcast_ref::<SlidingAggregateWindowExpr>();
    let name = sliding.map(|sliding| sliding.get_aggregate_expr().fun().name());
    let Some(copies) = name.and_then(|name| listed_copies(name, function.get_window_frame())) else {
        return Vec::new();
    };
    function.expressions().into_iter().map(|argument| (argument, copies)).collect()
}

impl Guard {
    /// Returns the parts in which a batch is passed on, in their order.
    fn parts(&self, batch: &RecordBatch, seen: &mut Seen) -> EngineResult<Vec<Range<usize>>> {
        let all = 0..batch.num_rows();
        match self {
            Self::Steps(size) => {
                let parts = split(size, batch, STEP_BYTES);
                let most = parts.iter().map(|rows| size.bytes(batch, rows)).max().unwrap_or_default();
                within("the texts and lists that are computed for one row could have", most, BATCH_BYTES)?;
                return Ok(parts);
            }
            Self::EachRow(size) => {
                let parts = split(size, batch, COPIED_BYTES);
                let most = parts.iter().map(|rows| size.bytes(batch, rows)).max().unwrap_or_default();
                let what =
                    "a join, a window, `unnest`, a subquery or a recursion would copy computed values of";
                within(what, most, COPIED_BYTES)?;
            }
            Self::Together { values, rows } => {
                if seen.rows >= *rows {
                    *seen = Seen::default();
                }
                seen.rows += all.len();
                for (value, copies) in values {
                    let column = value.evaluate(batch)?.into_array(all.len())?;
                    let bytes = value_bytes(column.as_ref(), &all).saturating_mul(*copies);
                    seen.bytes = seen.bytes.saturating_add(bytes);
                }
                within(
                    "the computed texts and lists of one batch of rows would have",
                    seen.bytes,
                    BATCH_BYTES,
                )?;
            }
        }
        Ok(iter::once(all).collect())
    }
}

/// Splits a batch into parts that have at most so many bytes, or only one row.
fn split(size: &Size, batch: &RecordBatch, most_bytes: usize) -> Vec<Range<usize>> {
    let mut parts = Vec::new();
    let mut open: Vec<Range<usize>> = iter::once(0..batch.num_rows()).collect();
    while let Some(rows) = open.pop() {
        if rows.len() <= 1 || size.bytes(batch, &rows) <= most_bytes {
            parts.push(rows);
        } else {
            let half = rows.start + rows.len() / 2;
            open.extend([half..rows.end, rows.start..half]);
        }
    }
    parts
}

/// Copies some rows. Operators would count all buffers of the batch for each slice.
fn copied(batch: &RecordBatch, rows: Range<usize>) -> EngineResult<RecordBatch> {
    if rows.len() == batch.num_rows() || batch.num_columns() == 0 {
        return Ok(batch.slice(rows.start, rows.len()));
    }
    Ok(take_record_batch(batch, &UInt64Array::from_iter_values(rows.start as u64..rows.end as u64))?)
}

fn within(what: &str, bytes: usize, most: usize) -> EngineResult<()> {
    if bytes <= most {
        return Ok(());
    }
    Err(passed_on(Error::Invalid(format!("{what} {bytes} bytes, but at most {most} are allowed"))))
}

impl DisplayAs for LongValuesExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl ExecutionPlan for LongValuesExec {
    fn name(&self) -> &'static str {
        "LongValuesExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        self.input.properties()
    }

    fn children(&self) -> Vec<&Plan> {
        vec![&self.input]
    }

    fn apply_expressions(
        &self,
        _: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> EngineResult<TreeNodeRecursion>,
    ) -> EngineResult<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn with_new_children(self: Arc<Self>, children: Vec<Plan>) -> EngineResult<Plan> {
        let [input] = children.as_slice() else { return internal_err!("this operator has one input") };
        Ok(Arc::new(Self { input: input.clone(), guard: self.guard.clone() }))
    }

    fn execute(&self, part: usize, context: Arc<TaskContext>) -> EngineResult<SendableRecordBatchStream> {
        let (guard, mut seen) = (self.guard.clone(), Seen::default());
        let rows = self.input.execute(part, context)?.map(move |batch| {
            let batch = batch?;
            let parts = guard.parts(&batch, &mut seen)?;
            Ok::<_, DataFusionError>(stream::iter(parts.into_iter().map(move |rows| copied(&batch, rows))))
        });
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), rows.try_flatten())))
    }
}
