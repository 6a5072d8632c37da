//! Bounds what an operator makes in one step. The memory pool does not count batches, and operators make them of [`BATCH_ROWS`] rows,
//! however long the values are. So one value of 1 MiB would become 8 GiB in a join.
//!
//! A guard before the operator estimates what it would make of each batch. It splits the batch if that helps, and fails otherwise. It also
//! asks the [breaker](super::breaker), which bounds the sum of all steps. [Windows](super::windows) check the rows that they keep.

use std::{fmt, iter, ops::Range, sync::Arc, time::Instant};

use arrow::{
    array::{RecordBatch, UInt64Array},
    compute::take_record_batch,
    datatypes::Schema,
};
use datafusion::{
    common::{
        JoinSide, JoinType, internal_err,
        tree_node::{Transformed, TreeNodeRecursion},
    },
    error::{DataFusionError, Result as EngineResult},
    execution::{SendableRecordBatchStream, TaskContext},
    physical_expr::expressions::Column,
    physical_plan::{
        DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties,
        aggregates::{AggregateExec, AggregateMode},
        filter::FilterExec,
        joins::{HashJoinExec, NestedLoopJoinExec, utils::JoinFilter},
        projection::ProjectionExec,
        recursive_query::RecursiveQueryExec,
        replace_children_if_necessary,
        scalar_subquery::ScalarSubqueryExec,
        stream::RecordBatchStreamAdapter,
        unnest::{ListUnnest, UnnestExec},
        windows::{BoundedWindowAggExec, WindowAggExec},
    },
};
use futures::{StreamExt, TryStreamExt, stream};
use lineate_types::limits;
use tokio::task::yield_now;

use super::{
    breaker::{SMALL_BYTES, Watch},
    sizes::{Expression, Size, Value, item_count, width},
};
use crate::{Error, asof, error::passed_on, settings::BATCH_ROWS};

/// Bytes that an operator may make of one batch.
pub(super) const BATCH_BYTES: usize = limits::SQL_MEMORY_BYTES / 2;
/// Bytes of a row that can be copied to all rows of a batch.
pub(super) const COPIED_BYTES: usize = BATCH_BYTES / BATCH_ROWS;
/// Bytes that an operator makes in one step, if its batches can be split.
const STEP_BYTES: usize = 64 * 1024 * 1024;
/// What a new group counts for an aggregate that keeps an object for each group, such as `nth_value`.
const ACCUMULATOR_BYTES: usize = 4 * 1024;
/// A sort computes the keys of several batches at once, if they have fewer bytes (`sort_in_place_threshold_bytes`).
const SORTED_AT_ONCE_BYTES: usize = 1024 * 1024;

type Plan = Arc<dyn ExecutionPlan>;

/// What a guard demands of the rows for an operator.
#[derive(Debug, Clone)]
enum Rule {
    /// It handles each batch alone. So batches are split into steps of [`STEP_BYTES`].
    Steps(Size),
    /// The same for `unnest`, which copies this size for each item of these lists.
    StepsOfItems(Size, Vec<ListUnnest>),
    /// It can copy a row to a whole batch. So a row has at most [`COPIED_BYTES`].
    Copied(Size),
    /// It can collect consecutive rows into a full batch. So these have at most [`BATCH_BYTES`].
    Collected(Size),
    /// It can collect any rows. So those with more than [`COPIED_BYTES`] have at most [`BATCH_BYTES`] together.
    Reordered(Size),
}

/// The rows that a rule counts together.
#[derive(Default)]
struct Seen {
    rows: usize,
    /// Of their batches.
    input_bytes: usize,
    /// Of what is made of them.
    bytes: usize,
}

/// Passes rows on that satisfy some rules, as long as the process has enough memory.
#[derive(Debug)]
struct MemoryGuardExec {
    input: Plan,
    rules: Vec<Rule>,
}

/// Adds guards to the inputs of an operator.
///
/// # Errors
/// The query engine refuses the new inputs.
pub(super) fn guarded(plan: Plan) -> EngineResult<Transformed<Plan>> {
    let mut inputs: Vec<Plan> = Vec::new();
    for (position, input) in plan.children().into_iter().cloned().enumerate() {
        let schema = input.schema();
        let mut rules = rules(&plan, position, &schema)?;
        if let Some(projection) = input.downcast_ref::<ProjectionExec>() {
            let is_computed = |position: usize| {
                projection.expr().get(position).is_some_and(|made| !made.expr.is::<Column>())
            };
            rules.push(Rule::Collected(Size::of_columns(&schema, is_computed)));
        }
        rules.retain(|rule| !rule.size().is_zero());
        // The breaker sees all rows where they are made: by tables, joins, `unnest` and expressions.
        let makes_rows =
            input.children().len() != 1 || input.is::<UnnestExec>() || input.is::<ProjectionExec>();
        if makes_rows || !rules.is_empty() {
            inputs.push(Arc::new(MemoryGuardExec { input, rules }));
        } else {
            inputs.push(input);
        }
    }
    // Without inputs, the operator would be replaced all the same.
    if inputs.is_empty() {
        return Ok(Transformed::no(plan));
    }
    Ok(Transformed::yes(replace_children_if_necessary(plan, inputs)?))
}

/// The rules for the input of an operator at a position.
fn rules(plan: &Plan, position: usize, input: &Schema) -> EngineResult<Vec<Rule>> {
    let is_first = position == 0;
    if let Some(join) = plan.downcast_ref::<HashJoinExec>() {
        let keys: Vec<&Expression> =
            join.on().iter().map(|(left, right)| if is_first { left } else { right }).collect();
        return Ok(vec![Rule::Copied(joined(input, is_first, *join.join_type(), &keys, join.filter()))]);
    }
    if let Some(join) = plan.downcast_ref::<NestedLoopJoinExec>() {
        return Ok(vec![Rule::Copied(joined(input, is_first, *join.join_type(), &[], join.filter()))]);
    }
    if let Some(unnest) = plan.downcast_ref::<UnnestExec>() {
        return Ok(unnested(unnest, input));
    }
    // The first input of these is not copied. The keys of `ASOF JOIN` have the guards of its sorts.
    if plan.is::<ScalarSubqueryExec>() || plan.name() == asof::OPERATOR {
        return Ok(vec![Rule::Copied(Size::of_columns(input, |_| !is_first))]);
    }
    if plan.name().ends_with("JoinExec") || plan.is::<RecursiveQueryExec>() {
        return Ok(vec![Rule::Copied(Size::of_columns(input, |_| true))]);
    }
    let copies = match plan.downcast_ref::<AggregateExec>() {
        Some(stage) => match stage.mode() {
            // It can keep its keys and arguments for each grouping set. The memory pool counts them after the batch.
            AggregateMode::Partial | AggregateMode::Single | AggregateMode::SinglePartitioned => {
                stage.group_expr().groups().len().max(1)
            }
            // These read states, and compute no expressions.
            AggregateMode::Final | AggregateMode::FinalPartitioned | AggregateMode::PartialReduce => {
                return Ok(Vec::new());
            }
        },
        // It can return a column many times, and later operators copy each.
        None => usize::from(plan.is::<ProjectionExec>()),
    };
    let mut size = Size::default();
    plan.apply_expressions(&mut |expression| {
        size.add_expression(expression, input, copies);
        Ok(TreeNodeRecursion::Continue)
    })?;
    if let Some(stage) = plan.downcast_ref::<AggregateExec>()
        && !stage.group_expr().is_empty()
    {
        // Each row can begin a group in each set.
        for _ in stage.aggr_expr().iter().filter(|function| !function.groups_accumulator_supported()) {
            size.add(Value::Constant(ACCUMULATOR_BYTES), copies);
        }
    }
    let is_window = plan.is::<WindowAggExec>() || plan.is::<BoundedWindowAggExec>();
    if copies > 0 || is_window || plan.is::<FilterExec>() {
        return Ok(vec![Rule::Steps(size)]);
    }
    // Such as sorts and merges.
    Ok(vec![Rule::Collected(size.clone()), Rule::Reordered(size)])
}

/// What a join makes of a row of one of its inputs, for each row that it compares with it.
fn joined(
    input: &Schema,
    is_left: bool,
    kind: JoinType,
    keys: &[&Expression],
    filter: Option<&JoinFilter>,
) -> Size {
    // Other joins return a row at most once, so they only copy what they compare.
    let copies_all = matches!(kind, JoinType::Inner | JoinType::Left | JoinType::Right | JoinType::Full);
    let side = if is_left { JoinSide::Left } else { JoinSide::Right };
    let compared = filter.map(JoinFilter::column_indices).unwrap_or_default();
    // Keys are columns: the planner computes them before the join.
    let is_compared = |position: usize| {
        let mut columns = keys.iter().filter_map(|key| key.downcast_ref::<Column>());
        columns.any(|key| key.index() == position)
            || compared.iter().any(|column| column.side == side && column.index == position)
    };
    let mut size = Size::of_columns(input, |position| copies_all || is_compared(position));
    if let Some(filter) = filter {
        let position =
            |at: usize| compared.get(at).filter(|column| column.side == side).map(|column| column.index);
        size.add(Value::of(filter.expression(), filter.schema(), &position), 0);
    }
    size
}

/// The rules for `unnest`. It makes a row for each item, and can do so for all items of a batch at once.
fn unnested(unnest: &UnnestExec, input: &Schema) -> Vec<Rule> {
    let lists = unnest.list_column_indices();
    if lists.is_empty() {
        return Vec::new();
    }
    // While the outer level of one list is unnested, the other lists are copied.
    let copies_lists = lists.len() > 1 && lists.iter().any(|list| list.depth > 1);
    let is_copied =
        |position: usize| copies_lists || lists.iter().all(|list| list.index_in_input_schema != position);
    let copied = Size::of_columns(input, is_copied);
    let mut of_item = copied.clone();
    let row_bytes = unnest.schema().fields().iter().map(|field| width(field.data_type())).sum();
    of_item.add(Value::Constant(row_bytes), 1);
    vec![Rule::Copied(copied), Rule::StepsOfItems(of_item, lists.to_vec())]
}

impl Rule {
    fn size(&self) -> &Size {
        let (Self::Steps(size)
        | Self::StepsOfItems(size, _)
        | Self::Copied(size)
        | Self::Collected(size)
        | Self::Reordered(size)) = self;
        size
    }

    /// The bytes that the operator makes of some rows.
    fn bytes(&self, batch: &RecordBatch, rows: &Range<usize>) -> usize {
        let Self::StepsOfItems(size, lists) = self else { return self.size().bytes(batch.columns(), rows) };
        let of_row = |row: Range<usize>| {
            // Flat lists are put side by side, but each outer item of a nested one gets all of them.
            let (mut flat, mut nested) = (1, 1_usize);
            for list in lists {
                let column = batch.columns().get(list.index_in_input_schema);
                let items = column.map_or(0, |column| item_count(column.as_ref(), &row, list.depth)).max(1);
                if list.depth > 1 {
                    nested = nested.saturating_mul(items);
                } else {
                    flat = items.max(flat);
                }
            }
            size.bytes(batch.columns(), &row).saturating_mul(flat).saturating_mul(nested)
        };
        rows.clone().map(|row| of_row(row..row + 1)).fold(0, usize::saturating_add)
    }

    /// Splits a batch into parts of at most so many bytes, or of one row. Returns them in their order, with their bytes.
    fn split(&self, batch: &RecordBatch, most_bytes: usize) -> Vec<(Range<usize>, usize)> {
        let mut parts = Vec::new();
        let mut open: Vec<Range<usize>> = iter::once(0..batch.num_rows()).collect();
        while let Some(rows) = open.pop() {
            let bytes = self.bytes(batch, &rows);
            if rows.len() <= 1 || bytes <= most_bytes {
                parts.push((rows, bytes));
            } else {
                let half = rows.start + rows.len() / 2;
                open.extend([half..rows.end, rows.start..half]);
            }
        }
        parts
    }

    /// The bytes of a batch with copies of the longest row, if that is too much for a small query. Otherwise 0.
    fn large_copy_bytes(&self, batch: &RecordBatch) -> usize {
        const SHORT_ROW_BYTES: usize = SMALL_BYTES as usize / BATCH_ROWS;
        if !matches!(self, Self::Copied(_)) {
            return 0;
        }
        let parts = self.split(batch, SHORT_ROW_BYTES).into_iter().map(|(_, bytes)| bytes);
        parts.filter(|bytes| *bytes > SHORT_ROW_BYTES).max().unwrap_or(0).saturating_mul(BATCH_ROWS)
    }

    /// Checks a batch. If the rule splits it, it replaces `steps`. An operator has at most one such rule.
    fn check(&self, batch: &RecordBatch, seen: &mut Seen, steps: &mut Vec<Range<usize>>) -> EngineResult<()> {
        let all = 0..batch.num_rows();
        let largest =
            |parts: &[(Range<usize>, usize)]| parts.iter().map(|(_, bytes)| *bytes).max().unwrap_or(0);
        let (what, added) = match self {
            Self::Steps(_) | Self::StepsOfItems(..) => {
                let parts = self.split(batch, STEP_BYTES);
                *steps = parts.iter().map(|(rows, _)| rows.clone()).collect();
                return within("the values that are made of one row", largest(&parts), BATCH_BYTES);
            }
            Self::Copied(_) => {
                let bytes = largest(&self.split(batch, COPIED_BYTES));
                if bytes <= COPIED_BYTES {
                    return Ok(());
                }
                return Err(passed_on(Error::Invalid(format!(
                    "a join, `unnest`, a subquery or a recursion would copy {bytes} bytes of texts and lists for a row, but at most \
                     {COPIED_BYTES} are allowed; shorten them first, or select long columns last, with `WHERE key IN (SELECT …)`"
                ))));
            }
            Self::Collected(_) => {
                if seen.rows >= BATCH_ROWS && seen.input_bytes >= SORTED_AT_ONCE_BYTES {
                    *seen = Seen::default();
                }
                seen.rows += all.len();
                seen.input_bytes = seen.input_bytes.saturating_add(batch.get_array_memory_size());
                ("the computed texts and lists of one batch of rows", self.bytes(batch, &all))
            }
            Self::Reordered(_) => {
                let parts = self.split(batch, COPIED_BYTES).into_iter().map(|(_, bytes)| bytes);
                let long = parts.filter(|bytes| *bytes > COPIED_BYTES).fold(0, usize::saturating_add);
                ("the long texts and lists that are computed to order rows", long)
            }
        };
        seen.bytes = seen.bytes.saturating_add(added);
        within(what, seen.bytes, BATCH_BYTES)
    }
}

/// Copies some rows. Operators would count all buffers of the batch for each slice.
fn copied(batch: &RecordBatch, rows: Range<usize>) -> EngineResult<RecordBatch> {
    if rows.len() == batch.num_rows() {
        return Ok(batch.clone());
    }
    if batch.num_columns() == 0 {
        return Ok(batch.slice(rows.start, rows.len()));
    }
    Ok(take_record_batch(batch, &UInt64Array::from_iter_values(rows.start as u64..rows.end as u64))?)
}

/// Returns a step. If it is large, the query can end before it. Otherwise, the query engine only pauses after many batches.
async fn paused(step: EngineResult<RecordBatch>, is_large: bool) -> EngineResult<RecordBatch> {
    if is_large {
        yield_now().await;
    }
    step
}

/// # Errors
/// Some values could have more bytes than are allowed.
pub(super) fn within(what: &str, bytes: usize, most: usize) -> EngineResult<()> {
    if bytes <= most {
        return Ok(());
    }
    let why = format!(
        "{what} could have {bytes} bytes, but at most {most} are allowed; use fewer or shorter values"
    );
    Err(passed_on(Error::Invalid(why)))
}

impl DisplayAs for MemoryGuardExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl ExecutionPlan for MemoryGuardExec {
    fn name(&self) -> &'static str {
        "MemoryGuardExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        self.input.properties()
    }

    fn children(&self) -> Vec<&Plan> {
        vec![&self.input]
    }

    fn apply_expressions(
        &self,
        _: &mut dyn FnMut(&Expression) -> EngineResult<TreeNodeRecursion>,
    ) -> EngineResult<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn with_new_children(self: Arc<Self>, children: Vec<Plan>) -> EngineResult<Plan> {
        let [input] = children.as_slice() else { return internal_err!("this operator has one input") };
        Ok(Arc::new(Self { input: input.clone(), rules: self.rules.clone() }))
    }

    fn execute(&self, part: usize, context: Arc<TaskContext>) -> EngineResult<SendableRecordBatchStream> {
        let watch = context.session_config().get_extension::<Watch>();
        let watch_of_copies = watch.clone();
        let mut rules: Vec<(Rule, Seen)> =
            self.rules.iter().map(|rule| (rule.clone(), Seen::default())).collect();
        let rows = self.input.execute(part, context)?.map(move |batch| {
            let batch = batch?;
            let mut steps: Vec<Range<usize>> = iter::once(0..batch.num_rows()).collect();
            for (rule, seen) in &mut rules {
                rule.check(&batch, seen, &mut steps)?;
                // A join can make a huge batch of few rows. The guard after it would be too late, if many queries do so.
                if let Some(watch) = watch_of_copies.as_ref().filter(|watch| watch.is_small()) {
                    watch.check(rule.large_copy_bytes(&batch), Instant::now())?;
                }
            }
            let is_split = steps.len() > 1;
            let parts = stream::iter(steps.into_iter().map(move |rows| copied(&batch, rows)));
            Ok::<_, DataFusionError>(parts.then(move |part| paused(part, is_split)))
        });
        let rows = rows.try_flatten().map(move |batch: EngineResult<RecordBatch>| {
            let batch = batch?;
            if let Some(watch) = &watch {
                watch.check(batch.get_array_memory_size(), Instant::now())?;
            }
            Ok::<_, DataFusionError>(batch)
        });
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), rows)))
    }
}
