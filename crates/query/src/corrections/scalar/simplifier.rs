//! Hides expressions from the rules of the optimizer that would change their values. Conditions that scans and joins need stay visible.

use arrow::{
    array::ArrayRef,
    datatypes::{DataType, TimeUnit},
};
use datafusion::{
    common::{
        DFSchema, ScalarValue,
        tree_node::{Transformed, TreeNode, TreeNodeRecursion},
    },
    error::Result as EngineResult,
    logical_expr::{
        BinaryExpr, Case, Cast, Expr, ExprSchemable, LogicalPlan, Operator, TryCast,
        expr_rewriter::NamePreserver,
        lit,
        simplify::{ExprSimplifyResult, SimplifyContext},
    },
    optimizer::{ApplyOrder, OptimizerConfig, OptimizerRule, simplify_expressions::ExprSimplifier},
};

use super::{
    Rewritten, compared, contains, keeping_name,
    kernel::Kernel,
    replace,
    times::{is_utc, per_second},
};
use crate::corrections::separate_lists::{has_outer_values, varies};

/// Returns its argument.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct Opaque;

impl Kernel for Opaque {
    const NAME: &'static str = "opaque";

    fn compute(&self, values: &ArrayRef) -> EngineResult<ArrayRef> {
        Ok(values.clone())
    }
}

/// Hides a part, if the optimizer would simplify it wrongly.
pub(super) fn protect(part: Expr, first: &DataType, schema: &DFSchema) -> EngineResult<Expr> {
    Ok(match part {
        // This cast fails for a value that it would change.
        Expr::Cast(ref cast) if first.is_integer() && cast.field.data_type().is_integer() => part,
        // In a comparison with a constant, the cast would be dropped.
        Expr::Cast(Cast { ref expr, ref field }) | Expr::TryCast(TryCast { ref expr, ref field })
            if expr.as_literal().is_none() && changes_values(first, field.data_type()) =>
        {
            Opaque.call(part)
        }
        Expr::Case(mut case @ Case { expr: None, .. }) => {
            let branches = case.when_then_expr.iter().flat_map(|(when, then)| [when, then]);
            let is_guard = branches.skip(1).chain(&case.else_expr).any(|guarded| can_fail(guarded));
            let can_be_condition = |then: &Expr| {
                !then.any_column_refs() || matches!(then.get_type(schema), Ok(DataType::Boolean))
            };
            if is_guard
                && case
                    .when_then_expr
                    .iter()
                    .map(|(_, then)| then)
                    .chain(&case.else_expr)
                    .all(|then| can_be_condition(then))
            {
                keep_branches(&mut case);
            }
            Expr::Case(case)
        }
        // They become a `CASE`.
        Expr::ScalarFunction(ref call)
            if call.func.short_circuits() && part.get_type(schema)? == DataType::Boolean =>
        {
            match call.func.simplify(call.args.clone(), &SimplifyContext::builder().build())? {
                ExprSimplifyResult::Simplified(case @ Expr::Case(_)) => protect(case, first, schema)?,
                _ => part,
            }
        }
        other if matches!(first, DataType::Timestamp(..)) => keep_fractions(other, schema),
        other => other,
    })
}

/// Hides a time that is compared with a finer constant. The optimizer would cut the constant to the unit of the time.
fn keep_fractions(mut part: Expr, schema: &DFSchema) -> Expr {
    let (times, constants): (Vec<_>, Vec<_>) =
        compared(&mut part).into_iter().partition(|operand| varies(operand));
    for time in times.into_iter().filter(|time| matches!(time, Expr::Cast(_) | Expr::TryCast(_))) {
        let unit = coarsest_unit(time, schema);
        if unit != TimeUnit::Nanosecond && constants.iter().any(|constant| is_finer(constant, unit)) {
            replace(time, |time| Opaque.call(time));
        }
    }
    part
}

/// The coarsest unit that a time has before or after its casts.
fn coarsest_unit(time: &Expr, schema: &DFSchema) -> TimeUnit {
    let Ok(DataType::Timestamp(own, _)) = time.get_type(schema) else { return TimeUnit::Nanosecond };
    match time {
        Expr::Cast(Cast { expr, .. }) | Expr::TryCast(TryCast { expr, .. }) => {
            own.min(coarsest_unit(expr, schema))
        }
        _ => own,
    }
}

/// Whether a constant time can lie between two steps of a unit.
fn is_finer(constant: &Expr, unit: TimeUnit) -> bool {
    // `now()` is not known yet, but it is in whole microseconds, like the start of 1970.
    let any_now = (unit == TimeUnit::Microsecond).then(Default::default);
    let context = SimplifyContext::builder().with_query_execution_start_time(any_now).build();
    match ExprSimplifier::new(context).simplify(constant.clone()) {
        Ok(Expr::Literal(ScalarValue::TimestampNanosecond(Some(time_ns), _), _)) => {
            time_ns % (per_second(TimeUnit::Nanosecond) / per_second(unit)) != 0
        }
        _ => unit != TimeUnit::Microsecond,
    }
}

/// Writes `CASE true WHEN …`. The optimizer turns the other form into `AND` and `OR`, which compute all branches for all rows.
fn keep_branches(case: &mut Case) {
    case.expr = Some(lit(true).into());
}

fn can_fail(value: &Expr) -> bool {
    contains(value, |part| match part {
        Expr::BinaryExpr(both) => both.op.is_numerical_operators() || is_regex(both.op),
        Expr::Cast(cast) => cast.expr.as_literal().is_none(),
        other => matches!(other, Expr::ScalarFunction(_)),
    })
}

/// Whether a cast between types that the optimizer takes for whole numbers can change a value.
fn changes_values(from: &DataType, to: &DataType) -> bool {
    match (from, to, digits(from), digits(to)) {
        (DataType::Timestamp(_, None), DataType::Timestamp(_, Some(zone)), ..) => !is_utc(zone),
        (_, _, Some((whole, fraction)), Some((new_whole, new_fraction))) => {
            let can_overflow =
                to.is_integer() && from != to && (new_whole == whole || to.is_unsigned_integer());
            new_whole < whole || new_fraction < fraction || can_overflow
        }
        (time, _, None, Some(_)) | (_, time, Some(_), None) => matches!(time, DataType::Timestamp(..)),
        _ => false,
    }
}

/// The most digits of an exact number before and after the point.
fn digits(number: &DataType) -> Option<(i16, i8)> {
    use DataType::{
        Decimal32, Decimal64, Decimal128, Int8, Int16, Int32, Int64, UInt8, UInt16, UInt32, UInt64,
    };
    Some(match number {
        Int8 | UInt8 => (3, 0),
        Int16 | UInt16 => (5, 0),
        Int32 | UInt32 => (10, 0),
        Int64 => (19, 0),
        UInt64 => (20, 0),
        Decimal32(all, scale) | Decimal64(all, scale) | Decimal128(all, scale) => {
            (i16::from(*all) - i16::from(*scale), *scale)
        }
        _ => return None,
    })
}

/// Applies [`late_lists`] before each pass of the optimizer, because a pass can merge the expressions of several operators.
#[derive(Debug)]
pub(in crate::corrections) struct LateLists;

impl OptimizerRule for LateLists {
    fn name(&self) -> &str {
        "late_lists"
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        Some(ApplyOrder::BottomUp)
    }

    fn rewrite(&self, plan: LogicalPlan, _: &dyn OptimizerConfig) -> EngineResult<Transformed<LogicalPlan>> {
        let names = NamePreserver::new(&plan);
        let is_filter = matches!(plan, LogicalPlan::Filter(_) | LogicalPlan::TableScan(_));
        let of_join = if let LogicalPlan::Join(join) = &plan { join.filter.clone() } else { None };
        plan.map_expressions(|expression| {
            if !contains(&expression, |part| items(part) > 0) {
                Ok(Transformed::no(expression))
            } else if is_filter || of_join.as_ref() == Some(&expression) {
                in_filter(expression)
            } else {
                keeping_name(expression, &names, &late_lists)
            }
        })
    }
}

/// Keeps lists after `IN` apart that could meet once the conditions between them are simplified. If the optimizer combines two lists into
/// an empty one, the result is true or false for null, too.
pub(in crate::corrections) fn late_lists(expression: Expr) -> Rewritten {
    expression.transform_up(|mut part| {
        match &mut part {
            Expr::BinaryExpr(both) if both.op.is_logic_operator() && can_meet(both) => {
                replace(&mut both.right, |right| Opaque.call(right))
            }
            Expr::Case(case @ Case { expr: None, .. }) if has_several_lists(case) => keep_branches(case),
            _ => return Ok(Transformed::no(part)),
        }
        Ok(Transformed::yes(part))
    })
}

/// A filter treats false and null alike. So its `AND` can stay, unless it is below another operator such as `NOT`.
fn in_filter(condition: Expr) -> Rewritten {
    condition.transform_down(|part| match &part {
        Expr::BinaryExpr(both)
            if both.op == Operator::And || (both.op == Operator::Or && !can_meet(both)) =>
        {
            Ok(Transformed::no(part))
        }
        _ => late_lists(part).map(|term| Transformed { tnr: TreeNodeRecursion::Jump, ..term }),
    })
}

/// Whether both sides of `AND` or `OR` can become lists for one value, from which items are then removed.
fn can_meet(both: &BinaryExpr) -> bool {
    let can_lose_items =
        |side: &Expr| visible_items(side) >= LIST && (both.op == Operator::And || contains(side, can_negate));
    // The right side comes first, because it is the short one in a long chain.
    can_lose_items(&both.right)
        && can_lose_items(&both.left)
        && (has_outer_values(&both.right) || !both.left.column_refs().is_disjoint(&both.right.column_refs()))
}

fn has_several_lists(case: &Case) -> bool {
    let parts = case.when_then_expr.iter().flat_map(|(when, then)| [when, then]).chain(&case.else_expr);
    parts.filter(|part| visible_items(part) >= LIST).count() > 1
}

fn can_negate(part: &Expr) -> bool {
    match part {
        Expr::InList(test) => test.negated,
        // As in `(a IN (1, 2)) = false`.
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Eq, right }) => {
            visible_items(left) + visible_items(right) > 0
        }
        Expr::BinaryExpr(both) => both.op == Operator::NotEq,
        other => matches!(other, Expr::Not(_) | Expr::Case(_)),
    }
}

/// So many comparisons can become a list.
const LIST: usize = 2;

/// Counts the comparisons that the optimizer can see, until there are enough for a list.
fn visible_items(condition: &Expr) -> usize {
    let mut count = 0;
    let counted = condition.apply(|part| {
        count += items(part);
        Ok(match part {
            _ if count >= LIST => TreeNodeRecursion::Stop,
            Expr::ScalarFunction(call) if call.name() == Opaque::NAME => TreeNodeRecursion::Jump,
            _ => TreeNodeRecursion::Continue,
        })
    });
    counted.map_or(LIST, |_| count)
}

fn items(part: &Expr) -> usize {
    match part {
        Expr::InList(_) => LIST,
        Expr::ScalarFunction(call) if ["array_has", "regexp_like"].contains(&call.name()) => LIST,
        Expr::BinaryExpr(both) if is_regex(both.op) => LIST,
        Expr::BinaryExpr(BinaryExpr { op: Operator::Eq | Operator::NotEq, .. })
        | Expr::Like(_)
        | Expr::Between(_) => 1,
        _ => 0,
    }
}

fn is_regex(operator: Operator) -> bool {
    matches!(
        operator,
        Operator::RegexMatch | Operator::RegexIMatch | Operator::RegexNotMatch | Operator::RegexNotIMatch
    )
}
