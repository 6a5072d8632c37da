//! Compares, sorts and groups floats and intervals by their values.
//!
//! The engine compares their representations. A NaN with the sign bit, which 0 / 0 has on x86-64, is less than all numbers. Intervals are
//! compared field by field, so 48 hours are less than a day. Here equal values get the same representation before they are compared.
//! Columns that are only selected keep their bits.

use std::sync::Arc;

use arrow::{
    array::{Array, ArrayRef, AsArray, IntervalMonthDayNanoArray, make_array},
    compute::cast,
    datatypes::{
        DataType, Float32Type, Float64Type, Int64Type, IntervalMonthDayNano, IntervalMonthDayNanoType,
        IntervalUnit,
    },
};
use datafusion::{
    common::{Column, DFSchema, ScalarValue, exec_datafusion_err, tree_node::Transformed},
    error::Result as EngineResult,
    logical_expr::{
        Aggregate, BinaryExpr, ColumnarValue, Distinct, Expr, ExprSchemable, LogicalPlan, Operator,
        Projection, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Subquery,
        expr_rewriter::NamePreserver,
    },
    optimizer::{ApplyOrder, OptimizerConfig, OptimizerRule},
};

use super::{
    alternatives, compared, keeping_name,
    kernel::{ANY, Kernel},
    replace,
    times::per_second,
};
use crate::corrections::relational::correlated_columns;

const INTERVAL: DataType = DataType::Interval(IntervalUnit::MonthDayNano);
const SECOND_NS: i64 = 1_000_000_000;
const DAY_NS: i128 = 86_400_000_000_000;
/// As in PostgreSQL and DuckDB.
const MONTH_DAYS: i128 = 30;
/// The functions and aggregates that compare their arguments, or the items of these.
const COMPARING: [&str; 23] = [
    "approx_distinct",
    "greatest",
    "least",
    "nullif",
    "min",
    "max",
    "median",
    "percentile_cont",
    "array_min",
    "array_max",
    "array_sort",
    "array_distinct",
    "array_has",
    "array_has_any",
    "array_has_all",
    "array_position",
    "array_positions",
    "array_remove",
    "array_remove_n",
    "array_remove_all",
    "array_union",
    "array_intersect",
    "array_except",
];

/// Gives all NaNs the same bits, drops the sign of zero, and turns each 24 hours of an interval into a day.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Canonical {
    /// For values that can be in the result.
    Value,
    /// For values that are only compared. It also turns months into days.
    Key,
}

/// Makes the operands canonical that a part compares.
pub(super) fn correct(mut part: Expr, first: &DataType, schema: &DFSchema) -> EngineResult<Expr> {
    match &mut part {
        Expr::AggregateFunction(call) => {
            let (form, given) = (Canonical::for_function(call.func.name(), first), &mut call.params);
            if given.distinct || COMPARING.contains(&call.func.name()) {
                form.apply(&mut given.args, schema)?;
            }
            // With `DISTINCT`, the order must be the same expression as the argument.
            let of_order = if given.distinct { form } else { Canonical::Key };
            of_order.apply(given.order_by.iter_mut().map(|key| &mut key.expr), schema)?;
        }
        Expr::WindowFunction(call) => {
            if call.params.distinct || COMPARING.contains(&call.fun.name()) {
                Canonical::for_function(call.fun.name(), first).apply(&mut call.params.args, schema)?;
            }
            let order = call.params.order_by.iter_mut().map(|key| &mut key.expr);
            Canonical::Key.apply(order.chain(&mut call.params.partition_by), schema)?;
        }
        _ if !is_ambiguous(first) => {}
        Expr::ScalarFunction(call) if *first == INTERVAL => {
            let Some(choice) = Choice::named(call.name()) else { return Ok(part) };
            call.func = Arc::new(ScalarUDF::new_from_impl(choice));
        }
        Expr::ScalarFunction(call) if COMPARING.contains(&call.name()) => {
            Canonical::for_function(call.name(), first).apply(&mut call.args, schema)?;
        }
        Expr::InSubquery(test) => with_subquery(&mut test.expr, &mut test.subquery, schema)?,
        Expr::SetComparison(test) => with_subquery(&mut test.expr, &mut test.subquery, schema)?,
        // No NaN equals a number. Zero is left out, because the optimizer can put it into a list, in which -0.0 is not found.
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Eq | Operator::NotEq, right })
            if is_number(left) || is_number(right) => {}
        // The engine can only make a join of a correlated aggregate if its key is a plain column. See `LateKeys`.
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Eq, right })
            if first.is_floating() && (left.contains_outer() || right.contains_outer()) => {}
        other => Canonical::Key.apply(compared(other), schema)?,
    }
    Ok(part)
}

/// Undoes [`correct`] for an operand that is a float.
pub(super) fn with_raw_floats(part: Expr, schema: &DFSchema) -> EngineResult<Transformed<Expr>> {
    if let Expr::ScalarFunction(call) = &part
        && let (Some(_), [value]) = (Canonical::of(&part), call.args.as_slice())
        && value.get_type(schema)?.is_floating()
    {
        return Ok(Transformed::yes(value.clone()));
    }
    Ok(Transformed::no(part))
}

/// Makes the keys of a sort, a join or groups canonical.
pub(super) fn in_operator(mut plan: LogicalPlan, schema: &DFSchema) -> EngineResult<LogicalPlan> {
    match &mut plan {
        LogicalPlan::Sort(sort) => {
            Canonical::Key.apply(sort.expr.iter_mut().map(|key| &mut key.expr), schema)?
        }
        LogicalPlan::Join(join) => {
            Canonical::Key.apply(join.on.iter_mut().map(|(left, _)| left), join.left.schema())?;
            Canonical::Key.apply(join.on.iter_mut().map(|(_, right)| right), join.right.schema())?;
        }
        // These wait for `LateKeys`.
        LogicalPlan::Aggregate(Aggregate { input, .. }) | LogicalPlan::Distinct(Distinct::All(input))
            if returns_correlated(input)? => {}
        LogicalPlan::Aggregate(groups) => {
            groups.group_expr = Canonical::Value.named(std::mem::take(&mut groups.group_expr), schema)?;
        }
        // All expressions of an `ASOF JOIN` are keys.
        LogicalPlan::Extension(_) => {
            let change =
                |mut key: Expr| Canonical::Key.apply([&mut key], schema).map(|()| Transformed::yes(key));
            return Ok(plan.map_expressions(change)?.data);
        }
        LogicalPlan::Distinct(Distinct::All(rows)) => Canonical::Value.project(rows)?,
        LogicalPlan::Distinct(Distinct::On(distinct)) => {
            let order = distinct.sort_expr.iter_mut().flatten().map(|key| &mut key.expr);
            Canonical::Key.apply(order.chain(&mut distinct.on_expr), schema)?;
        }
        _ => {}
    }
    Ok(plan)
}

/// Applies [`in_operator`] to the joins and groups that the optimizer makes of subqueries.
#[derive(Debug)]
pub(in crate::corrections) struct LateKeys;

impl OptimizerRule for LateKeys {
    fn name(&self) -> &str {
        "late_keys"
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        Some(ApplyOrder::BottomUp)
    }

    fn rewrite(&self, plan: LogicalPlan, _: &dyn OptimizerConfig) -> EngineResult<Transformed<LogicalPlan>> {
        let schema = match &plan {
            LogicalPlan::Aggregate(groups) => groups.input.schema().clone(),
            LogicalPlan::Join(join) => join.schema.clone(),
            _ => return Ok(Transformed::no(plan)),
        };
        in_operator(plan, &schema).map(Transformed::yes)
    }
}

fn with_subquery(value: &mut Expr, rows: &mut Subquery, schema: &DFSchema) -> EngineResult<()> {
    Canonical::Key.apply([value], schema)?;
    if returns_correlated(&rows.subquery)? {
        let columns = rows.subquery.schema().iter().map(|column| Expr::from(column).alias("#value"));
        let renamed = Projection::try_new(columns.collect(), rows.subquery.clone())?;
        rows.subquery = Arc::new(LogicalPlan::Projection(renamed));
    }
    Canonical::Key.project(&mut rows.subquery)
}

/// Whether rows have a column that would be made canonical, and is compared with the outer query. The engine adds such a column to all
/// lists and groups, so no other value can have its name.
fn returns_correlated(rows: &LogicalPlan) -> EngineResult<bool> {
    let is_returned = |compared: &Column| {
        let is_in_scope = rows.inputs().iter().any(|input| input.schema().has_column(compared));
        rows.schema().iter().any(|(table, field)| {
            // An alias in between changes its table.
            let is_same_table = !is_in_scope || table == compared.relation.as_ref();
            *field.name() == compared.name && is_same_table && is_ambiguous(field.data_type())
        })
    };
    Ok(correlated_columns(rows)?.iter().any(is_returned))
}

/// Whether equal values of a type can have different representations.
fn is_ambiguous(data_type: &DataType) -> bool {
    match data_type {
        DataType::List(item) | DataType::LargeList(item) | DataType::FixedSizeList(item, _) => {
            is_ambiguous(item.data_type())
        }
        DataType::Struct(fields) => fields.iter().any(|field| is_ambiguous(field.data_type())),
        other => matches!(other, DataType::Float32 | DataType::Float64) || *other == INTERVAL,
    }
}

/// Whether a value is a constant number, and neither NaN nor zero.
fn is_number(value: &Expr) -> bool {
    match value {
        Expr::Cast(cast) => is_number(&cast.expr),
        Expr::Literal(ScalarValue::Float64(Some(number)), _) => number.abs() > 0.0,
        other => matches!(other, Expr::Literal(ScalarValue::Int64(number), _) if *number != Some(0)),
    }
}

/// Whether an interval can be the difference of two times, or another duration.
pub(super) fn is_duration(interval: &Expr, schema: &DFSchema) -> bool {
    match interval {
        Expr::Cast(cast) => matches!(cast.expr.get_type(schema), Ok(DataType::Duration(_))),
        Expr::BinaryExpr(sum) => is_duration(&sum.right, schema) || is_duration(&sum.left, schema),
        Expr::Negative(inner) => is_duration(inner, schema),
        other => alternatives(other).into_iter().any(|term| is_duration(term, schema)),
    }
}

impl Canonical {
    fn for_function(name: &str, first: &DataType) -> Self {
        let orders_intervals = *first == INTERVAL && ["min", "max"].contains(&name);
        if orders_intervals || name == "count" { Self::Key } else { Self::Value }
    }

    fn apply<'e>(
        self,
        operands: impl IntoIterator<Item = &'e mut Expr>,
        schema: &DFSchema,
    ) -> EngineResult<()> {
        for operand in operands {
            if !is_ambiguous(&operand.get_type(schema)?) {
                continue;
            }
            replace(operand, |value| match value.unalias() {
                Expr::Cast(cast) => match cast.expr.get_type(schema) {
                    Ok(exact) if exact.is_integer() || exact.is_decimal() => Expr::Cast(cast),
                    // The cast would fail beyond 292 years.
                    Ok(DataType::Duration(_)) if *cast.field.data_type() == INTERVAL => self.call(*cast.expr),
                    _ => self.call(Expr::Cast(cast)),
                },
                Expr::ScalarFunction(call) if call.name() == Self::NAME => Expr::ScalarFunction(call),
                other => self.call(other),
            });
        }
        Ok(())
    }

    fn named(self, columns: Vec<Expr>, schema: &DFSchema) -> EngineResult<Vec<Expr>> {
        let names = NamePreserver::new_for_projection();
        let change = |mut column: Expr| self.apply([&mut column], schema).map(|()| Transformed::yes(column));
        columns.into_iter().map(|column| Ok(keeping_name(column, &names, &change)?.data)).collect()
    }

    /// Makes all columns of some rows canonical.
    fn project(self, rows: &mut Arc<LogicalPlan>) -> EngineResult<()> {
        let schema = rows.schema();
        if schema.fields().iter().any(|field| is_ambiguous(field.data_type())) {
            let (columns, input) = match rows.as_ref() {
                LogicalPlan::Projection(list) => (list.expr.clone(), list.input.clone()),
                _ => (schema.iter().map(Expr::from).collect(), rows.clone()),
            };
            *rows = Arc::new(LogicalPlan::Projection(Projection::try_new(
                self.named(columns, input.schema())?,
                input,
            )?));
        }
        Ok(())
    }
}

impl Kernel for Canonical {
    const NAME: &'static str = "canonical";

    fn return_type(&self, argument: &DataType) -> DataType {
        if matches!(argument, DataType::Duration(_)) { INTERVAL } else { argument.clone() }
    }

    fn compute(&self, values: &ArrayRef) -> EngineResult<ArrayRef> {
        // Adding 0.0 changes only -0.0.
        Ok(match values.data_type() {
            DataType::Float32 => {
                let canonical = |value: f32| if value.is_nan() { f32::NAN } else { value + 0.0 };
                Arc::new(values.as_primitive::<Float32Type>().unary::<_, Float32Type>(canonical))
            }
            DataType::Float64 => {
                let canonical = |value: f64| if value.is_nan() { f64::NAN } else { value + 0.0 };
                Arc::new(values.as_primitive::<Float64Type>().unary::<_, Float64Type>(canonical))
            }
            DataType::Duration(unit) => {
                let (counts, unit_ns) = (cast(values, &DataType::Int64)?, SECOND_NS / per_second(*unit));
                let canonical = |count: i64| interval(0, i128::from(count) * i128::from(unit_ns));
                Arc::new(
                    counts
                        .as_primitive::<Int64Type>()
                        .try_unary::<_, IntervalMonthDayNanoType, _>(canonical)?,
                )
            }
            DataType::Interval(IntervalUnit::MonthDayNano) => {
                let canonical = |value: IntervalMonthDayNano| match self {
                    Self::Key => interval(0, length_ns(value)),
                    Self::Value => {
                        interval(value.months, length_ns(IntervalMonthDayNano { months: 0, ..value }))
                    }
                };
                let intervals = values.as_primitive::<IntervalMonthDayNanoType>();
                Arc::new(intervals.try_unary::<_, IntervalMonthDayNanoType, _>(canonical)?)
            }
            _ => {
                let lists = values.to_data();
                let items = lists.child_data().iter().map(|items| match is_ambiguous(items.data_type()) {
                    true => Ok(self.compute(&make_array(items.clone()))?.to_data()),
                    false => Ok(items.clone()),
                });
                let items = items.collect::<EngineResult<_>>()?;
                make_array(lists.into_builder().child_data(items).build()?)
            }
        })
    }
}

fn length_ns(value: IntervalMonthDayNano) -> i128 {
    (i128::from(value.months) * MONTH_DAYS + i128::from(value.days)) * DAY_NS + i128::from(value.nanoseconds)
}

/// Days and nanoseconds get the same sign, so comparing them in turn compares the lengths.
fn interval(months: i32, rest_ns: i128) -> EngineResult<IntervalMonthDayNano> {
    let days = i32::try_from(rest_ns / DAY_NS)
        .map_err(|_| exec_datafusion_err!("an interval of more than {} days cannot be compared", i32::MAX))?;
    Ok(IntervalMonthDayNano::new(months, days, (rest_ns % DAY_NS) as i64))
}

/// A function that chooses an interval by its length, and returns it as it is: a month stays a month.
#[derive(Debug, PartialEq, Eq, Hash)]
enum Choice {
    Greatest,
    Least,
    NullIf,
}

impl Choice {
    fn named(name: &str) -> Option<Self> {
        [Self::Greatest, Self::Least, Self::NullIf].into_iter().find(|choice| choice.name() == name)
    }
}

impl ScalarUDFImpl for Choice {
    fn name(&self) -> &str {
        match self {
            Self::Greatest => "greatest",
            Self::Least => "least",
            Self::NullIf => "nullif",
        }
    }

    fn signature(&self) -> &Signature {
        &ANY
    }

    fn return_type(&self, _: &[DataType]) -> EngineResult<DataType> {
        Ok(INTERVAL)
    }

    fn invoke_with_args(&self, arguments: ScalarFunctionArgs) -> EngineResult<ColumnarValue> {
        let rows = arguments.number_rows;
        let columns = arguments
            .args
            .into_iter()
            .map(|column| column.into_array(rows))
            .collect::<EngineResult<Vec<_>>>()?;
        let chosen = (0..rows).map(|row| {
            let mut values = columns.iter().map(|column| {
                column.is_valid(row).then(|| column.as_primitive::<IntervalMonthDayNanoType>().value(row))
            });
            match self {
                Self::Greatest => values.flatten().max_by_key(|value| length_ns(*value)),
                Self::Least => values.flatten().min_by_key(|value| length_ns(*value)),
                Self::NullIf => {
                    let (first, second) = (values.next()?, values.next()?);
                    first.filter(|_| first.map(length_ns) != second.map(length_ns))
                }
            }
        });
        Ok(ColumnarValue::Array(Arc::new(chosen.collect::<IntervalMonthDayNanoArray>())))
    }
}
