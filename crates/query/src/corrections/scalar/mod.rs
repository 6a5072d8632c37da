//! Corrects operators, casts and functions of single values, in two steps.
//!
//! [`choose_types`] sees operands as they were written, and can change the type of an expression. [`correct_values`] sees them with the
//! casts that the engine has added, and keeps all types.

mod arithmetic;
mod bits;
mod constants;
pub(super) mod decimals;
pub(super) mod exact_arithmetic;
mod exact_constants;
mod far_times;
mod final_types;
mod float_literals;
mod interval_parts;
pub(super) mod kernel;
mod local_clocks;
mod long_numbers;
mod magnitudes;
mod mixed_numbers;
mod names;
mod nullif;
mod ordering;
mod overloads;
mod patterns;
#[cfg(test)]
mod recorded_revisions;
mod retyped;
mod simplifier;
#[cfg(test)]
mod tests;
mod text_numbers;
mod times;

pub(super) use arithmetic::chain_of;
use arrow::datatypes::DataType;
use datafusion::{
    common::{
        DFSchema,
        tree_node::{Transformed, TreeNode, TreeNodeRecursion, TreeNodeRewriter},
    },
    config::ConfigOptions,
    error::Result as EngineResult,
    logical_expr::{
        Expr, ExprSchemable, LogicalPlan, Operator, binary_expr,
        expr_rewriter::NamePreserver,
        planner::{ExprPlanner, PlannerResult, RawBinaryExpr},
        utils::merge_schema,
    },
    optimizer::{AnalyzerRule, analyzer::type_coercion::TypeCoercionRewriter},
    sql::sqlparser::ast::BinaryOperator,
};
pub(crate) use far_times::is_far;
pub(crate) use local_clocks::follows_local_clock;
use long_numbers::LongNumber;
pub(crate) use long_numbers::keep_digits;
pub(super) use magnitudes::can_outgrow;
pub(crate) use mixed_numbers::has_float;
pub(crate) use names::with_written_names;
pub(super) use names::without_added_calls;
pub(super) use ordering::LateKeys;
pub(super) use overloads::overloaded;
pub(crate) use retyped::without_needless_signs;
pub(super) use retyped::{is_length, retyped};
pub(super) use text_numbers::is_json_field;
pub(crate) use text_numbers::{with_compared_numbers, with_numbers_of_checker};
pub(super) use times::{UTC, as_in_checker, is_utc, part_and_value, per_second};

use super::{Rules, released};

type Rewritten = EngineResult<Transformed<Expr>>;

/// Applies [`choose_types`] to a plan.
#[derive(Debug)]
pub(super) struct ChooseTypes(pub(super) Rules);

/// Does what [`correct_values`] does to a plan whose types are coerced.
#[derive(Debug)]
pub(super) struct CorrectValues(pub(super) Rules);

/// Operands are also widened while a statement is planned, because `VALUES`, labels and prepared statements keep the types they get then.
impl ExprPlanner for ChooseTypes {
    fn plan_binary_op(
        &self,
        mut written: RawBinaryExpr,
        schema: &DFSchema,
    ) -> EngineResult<PlannerResult<RawBinaryExpr>> {
        if let Some(number) = long_numbers::planned(&written) {
            return Ok(PlannerResult::Planned(number));
        }
        let operator = match written.op {
            BinaryOperator::Plus => Operator::Plus,
            BinaryOperator::Minus => Operator::Minus,
            BinaryOperator::Multiply => Operator::Multiply,
            BinaryOperator::Divide => {
                written.right = exact_constants::divisor(written.right);
                for operand in [&mut written.left, &mut written.right] {
                    replace(operand, |operand| retyped::in_quotient(operand, schema, self.0));
                }
                Operator::Divide
            }
            BinaryOperator::BitwiseXor => {
                bits::refuse_power([&written.left, &written.right], schema)?;
                return Ok(PlannerResult::Original(written));
            }
            _ => return Ok(PlannerResult::Original(written)),
        };
        // The arguments of table functions are computed while the statement is planned.
        if schema.fields().is_empty()
            && [&written.left, &written.right].into_iter().all(arithmetic::is_integer_constant)
        {
            return Ok(PlannerResult::Planned(arithmetic::checked(
                binary_expr(written.left, operator, written.right),
                &DataType::Int64,
                self.0,
            )));
        }
        if decimals::is_rounded(&written.left, operator, &written.right, schema) {
            return decimals::rounded(written.left, operator, written.right, schema, self.0)
                .map(PlannerResult::Planned);
        }
        let (left, right) = arithmetic::widened(written.left, operator, written.right, schema);
        Ok(PlannerResult::Original(RawBinaryExpr { op: written.op, left, right }))
    }
}

impl AnalyzerRule for ChooseTypes {
    fn name(&self) -> &str {
        "choose_types"
    }

    fn analyze(&self, plan: LogicalPlan, _: &ConfigOptions) -> EngineResult<LogicalPlan> {
        if self.0.revision.keeps_floats() {
            return final_types::FinalTypes::new(self.0).of(plan);
        }
        // Recomputing a schema is slow for wide tables, so it starts with the first operator that can change a type.
        let mut has_new_types = false;
        let typed = plan.transform_up_with_subqueries(|operator| {
            let schema = merge_schema(&operator.inputs());
            let typed = map_computed(operator, |expression| choose_types(expression, &schema, self.0))?;
            has_new_types |= match typed.data {
                LogicalPlan::Union(_) => true,
                LogicalPlan::Filter(_) => false,
                _ => typed.transformed,
            };
            if !has_new_types {
                return Ok(typed);
            }
            with_new_schema(typed.data, &schema).map(Transformed::yes)
        });
        Ok(typed?.data)
    }
}

impl AnalyzerRule for CorrectValues {
    fn name(&self) -> &str {
        "correct_values"
    }

    fn analyze(&self, plan: LogicalPlan, _: &ConfigOptions) -> EngineResult<LogicalPlan> {
        // A corrected column can differ in whether it is nullable.
        let mut has_new_columns = false;
        let mut has_durations = false;
        let corrected = plan.transform_up_with_subqueries(|operator| {
            let schema = merge_schema(&operator.inputs());
            let corrected = map_computed(operator, |expression| {
                let (schema, operand_types) = (&schema, Vec::new());
                expression.rewrite(&mut Corrector { schema, rules: self.0, has_durations, operand_types })
            })?;
            has_durations |= self.0.revision.corrects_interval_parts()
                && interval_parts::converts_duration(&corrected.data, &schema)?;
            has_new_columns |= corrected.transformed && !matches!(corrected.data, LogicalPlan::Filter(_));
            let ordered = ordering::in_operator(corrected.data, &schema)?;
            Ok(Transformed::yes(if has_new_columns { ordered.recompute_schema()? } else { ordered }))
        });
        Ok(corrected?.data)
    }
}

/// Coerces an operator whose inputs have these columns, and finds its own again.
fn with_new_schema(plan: LogicalPlan, inputs: &DFSchema) -> EngineResult<LogicalPlan> {
    TypeCoercionRewriter::new(inputs).coerce_plan(plan)?.recompute_schema()
}

/// Converts operands to types in which the result is right, and coerces the rest as the engine does.
pub(super) fn choose_types(expression: Expr, schema: &DFSchema, rules: Rules) -> Rewritten {
    expression.transform_down_up(
        |mut part| {
            if rules.revision.compares_text_as_numbers() {
                part = text_numbers::compare_choices(part, schema);
            }
            if rules.revision.computes_exactly() {
                exact_arithmetic::mark_written_cast(&mut part);
            }
            float_literals::narrow(part, schema, rules)
        },
        |part| {
            let coerce = |part| choose_operand_types(part, schema, rules);
            let typed = match rules.revision.computes_exactly() {
                true => exact_arithmetic::correct(part, schema, |part| {
                    retyped::resolve(
                        retyped::keep_places(local_clocks::correct(part, schema, coerce)?),
                        schema,
                    )
                }),
                false => coerce(part),
            };
            typed.map(Transformed::yes)
        },
    )
}

/// Does [`choose_types`] for a part whose operands have theirs.
fn choose_operand_types(mut part: Expr, schema: &DFSchema, rules: Rules) -> EngineResult<Expr> {
    if rules.revision.compares_text_as_numbers() {
        part = text_numbers::compare_as_numbers(part, schema);
        part = text_numbers::compare_with_subquery(part, schema)?;
    }
    let part =
        if rules.revision.keeps_digits() { exact_constants::as_decimals(part, schema, rules)? } else { part };
    let part = arithmetic::choose_types(part, schema, rules)?;
    let part = decimals::compare_as_doubles(part, schema);
    let part = if rules.revision.keeps_floats() { mixed_numbers::as_floats(part, schema)? } else { part };
    let part = times::compare_clocks(part, schema)?;
    let part = if rules.revision.compares_far_times() {
        far_times::compare_microseconds(part, schema)?
    } else {
        part
    };
    let part = overloads::resolve(part, schema)?;
    Ok(released::coerce(part, schema)?.data)
}

/// Replaces the parts that the engine would compute or simplify wrongly.
pub(super) fn correct_values(expression: Expr, schema: &DFSchema, rules: Rules) -> Rewritten {
    expression.rewrite(&mut Corrector { schema, rules, has_durations: false, operand_types: Vec::new() })
}

/// Undoes the corrections that only matter for rare values, and names these values. `None` if it has no such corrections.
pub(super) fn without_rare_corrections(corrected: Expr, schema: &DFSchema) -> Option<(Expr, &'static str)> {
    let floats = corrected.transform_up(|part| ordering::with_raw_floats(part, schema)).ok()?;
    let integers = floats.data.transform_up(|part| Ok(arithmetic::unchecked(part))).ok()?;
    let values = match (floats.transformed, integers.transformed) {
        (true, true) => "for NaN, -0.0 or an overflow",
        (true, false) => "for NaN or -0.0",
        (false, true) => "for an overflow",
        (false, false) => return None,
    };
    Some((integers.data, values))
}

struct Corrector<'s> {
    schema: &'s DFSchema,
    rules: Rules,
    /// Whether a column with intervals can have been made of durations.
    has_durations: bool,
    /// For each part around the current one, the type of its first operand. It is noted on the way down, because the engine is slow to find
    /// the type of nested functions.
    operand_types: Vec<Option<DataType>>,
}

impl TreeNodeRewriter for Corrector<'_> {
    type Node = Expr;

    fn f_down(&mut self, part: Expr) -> Rewritten {
        if let Some(number) = LongNumber::of(&part) {
            self.operand_types.push(None);
            return Ok(Transformed::yes(Expr::Literal(number.value()?, None)));
        }
        let mut first = None;
        if let Expr::BinaryExpr(both) = &part {
            // Both operands are of one kind by now, and the right one is the short one in a chain.
            first = Some(both.right.get_type(self.schema)?);
        } else {
            part.apply_children(|operand| {
                first = Some(operand.get_type(self.schema)?);
                Ok(TreeNodeRecursion::Stop)
            })?;
        }
        self.operand_types.push(first);
        Ok(Transformed::no(part))
    }

    fn f_up(&mut self, part: Expr) -> Rewritten {
        let part = exact_arithmetic::without_mark(part);
        let Some(first) = self.operand_types.pop().flatten() else { return Ok(Transformed::no(part)) };
        let part = ordering::correct(part, &first, self.schema)?;
        let part = patterns::correct(part, &first)?;
        let part = if self.rules.revision.corrects_interval_parts() {
            interval_parts::correct(part, self.schema, self.has_durations)?
        } else {
            part
        };
        let part = times::correct(part, &first, self.schema)?;
        let part = decimals::correct(part, &first, self.rules);
        let part = simplifier::protect(part, &first);
        Ok(Transformed::yes(arithmetic::checked(part, &first, self.rules)))
    }
}

/// Changes the expressions of an operator that are not just columns or constants. They keep their names.
pub(super) fn map_computed(
    plan: LogicalPlan,
    change: impl Fn(Expr) -> Rewritten,
) -> EngineResult<Transformed<LogicalPlan>> {
    let names = NamePreserver::new(&plan);
    plan.map_expressions(|expression| match expression {
        Expr::Column(_) | Expr::Literal(..) => Ok(Transformed::no(expression)),
        _ => keeping_name(expression, &names, &change),
    })
}

fn keeping_name(expression: Expr, names: &NamePreserver, change: &impl Fn(Expr) -> Rewritten) -> Rewritten {
    // Each of its members is a column with a name.
    if matches!(expression, Expr::GroupingSet(_)) {
        return expression.map_children(|member| keeping_name(member, names, change));
    }
    let name = names.save(&expression);
    Ok(change(expression)?.update_data(|changed| name.restore(changed)))
}

pub(super) fn is_comparison(operator: Operator) -> bool {
    use Operator::{Eq, Gt, GtEq, IsDistinctFrom, IsNotDistinctFrom, Lt, LtEq, NotEq};
    matches!(operator, Eq | NotEq | Lt | LtEq | Gt | GtEq | IsDistinctFrom | IsNotDistinctFrom)
}

/// The operands that a part compares with each other, without returning one of them.
pub(super) fn compared(part: &mut Expr) -> Vec<&mut Expr> {
    match part {
        Expr::BinaryExpr(both) if is_comparison(both.op) => vec![&mut both.left, &mut both.right],
        Expr::Between(range) => vec![&mut range.expr, &mut range.low, &mut range.high],
        Expr::InList(test) => [test.expr.as_mut()].into_iter().chain(&mut test.list).collect(),
        Expr::Case(case) if case.expr.is_some() => {
            let candidates = case.when_then_expr.iter_mut().map(|(when, _)| when);
            case.expr.iter_mut().chain(candidates).map(AsMut::as_mut).collect()
        }
        _ => Vec::new(),
    }
}

/// The operands of which a part returns one. Empty if it computes a new value.
fn alternatives(part: &Expr) -> Vec<&Expr> {
    match part {
        Expr::Case(case) => case
            .when_then_expr
            .iter()
            .map(|(_, then)| then)
            .chain(&case.else_expr)
            .map(AsRef::as_ref)
            .collect(),
        Expr::ScalarFunction(call)
            if ["coalesce", "nvl", "nullif", "greatest", "least"].contains(&call.name()) =>
        {
            call.args.iter().collect()
        }
        _ => Vec::new(),
    }
}

/// Whether a planned expression has a number that a double would round.
pub(crate) fn has_long_number(planned: &Expr) -> bool {
    contains(planned, is_long_number)
}

/// Whether an expression has a length or a position that was unsigned up to the sixth revision.
pub(crate) fn has_length(expression: &Expr) -> bool {
    contains(expression, is_length)
}

pub(super) fn is_long_number(part: &Expr) -> bool {
    LongNumber::of(part).is_some()
}

/// Whether an expression has a wanted part.
pub(super) fn contains(expression: &Expr, is_wanted: impl Fn(&Expr) -> bool) -> bool {
    matches!(expression.exists(|part| Ok(is_wanted(part))), Ok(true))
}

/// Whether an expression has a column, also of a query around it, or the parameter of a lambda.
pub(super) fn varies(expression: &Expr) -> bool {
    contains(expression, |part| {
        matches!(part, Expr::Column(_) | Expr::OuterReferenceColumn(..) | Expr::LambdaVariable(_))
    })
}

pub(super) fn replace(operand: &mut Expr, change: impl FnOnce(Expr) -> Expr) {
    *operand = change(std::mem::take(operand));
}
