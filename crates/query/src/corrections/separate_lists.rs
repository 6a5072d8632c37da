//! Keeps the optimizer from combining the lists after `IN` where that changes the result.
//!
//! It treats two lists for the same value as sets (DataFusion 55.3). That is wrong in two cases:
//! - An item is null or no constant. `a IN (b, 1) AND a IN (2, 3)` would be false even if `a` and `b` are 2.
//! - The value is null. `a NOT IN (1, 2) OR a NOT IN (3, 4)` would be true for it, instead of unknown.
//!
//! So such a condition becomes the argument of a function that returns it, and that the optimizer knows nothing about. This misses lists
//! that only meet after other parts were simplified; `scalar::late_lists` finds those.

use std::sync::{Arc, LazyLock};

use arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::{
    common::{
        tree_node::{Transformed, TreeNode, TreeNodeRecursion},
        utils::take_function_args,
    },
    error::Result as EngineResult,
    logical_expr::{
        BinaryExpr, ColumnarValue, Expr, LogicalPlan, Operator, ReturnFieldArgs, ScalarFunctionArgs,
        ScalarUDF, ScalarUDFImpl, Signature, Volatility, expr_rewriter::NamePreserver,
    },
    optimizer::{ApplyOrder, OptimizerConfig, OptimizerRule},
};

/// The name of the function in plans. Statements cannot call it.
const NAME: &str = "as_written";

static AS_WRITTEN: LazyLock<ScalarUDF> =
    LazyLock::new(|| AsWritten(Signature::exact(vec![DataType::Boolean], Volatility::Immutable)).into());

/// Applies [`separate_lists`] to a plan. It must come before the rules of the engine, because each of their passes can bring lists together.
#[derive(Debug)]
pub(crate) struct SeparateLists;

impl OptimizerRule for SeparateLists {
    fn name(&self) -> &str {
        "separate_lists"
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        Some(ApplyOrder::BottomUp)
    }

    fn rewrite(&self, plan: LogicalPlan, _: &dyn OptimizerConfig) -> EngineResult<Transformed<LogicalPlan>> {
        let names = NamePreserver::new(&plan);
        let separate = |expression: Expr| {
            // Most expressions have no list, and their names take long to compute.
            if !expression.exists(|part| Ok(can_make_list(part)))? {
                return Ok(Transformed::no(expression));
            }
            let name = names.save(&expression);
            Ok(separate_lists(expression)?.update_data(|expression| name.restore(expression)))
        };
        let is_filter = matches!(plan, LogicalPlan::Filter(_));
        plan.map_expressions(|expression| match expression {
            // A filter treats false and null alike, so its terms may be combined. Scans need to see each of them.
            _ if is_filter => map_terms(expression, &separate_lists),
            // Each of its members is a column with a name.
            Expr::GroupingSet(_) => expression.map_children(separate),
            _ => separate(expression),
        })
    }
}

/// Changes each of the conditions that are joined by `AND`.
///
/// # Errors
/// Those of `change`.
pub(crate) fn map_terms(
    condition: Expr,
    change: &impl Fn(Expr) -> EngineResult<Transformed<Expr>>,
) -> EngineResult<Transformed<Expr>> {
    condition.transform_down(|part| match part {
        Expr::BinaryExpr(BinaryExpr { op: Operator::And, .. }) => Ok(Transformed::no(part)),
        term => change(term).map(|term| Transformed { tnr: TreeNodeRecursion::Jump, ..term }),
    })
}

/// Hides the lists that the optimizer must not combine.
///
/// # Errors
/// The expression is invalid.
pub(crate) fn separate_lists(expression: Expr) -> EngineResult<Transformed<Expr>> {
    let hidden = |condition: Expr| AS_WRITTEN.call(vec![condition]);
    expression.transform_up(|part| {
        Ok(match part {
            // An earlier pass hid it. If that is still needed, this pass does it again. Its items can have become constants.
            Expr::ScalarFunction(call) if call.name() == NAME => {
                let [condition] = take_function_args(NAME, call.args)?;
                Transformed::yes(condition)
            }
            // `a = ANY([1, b])`, which becomes a list.
            Expr::ScalarFunction(call)
                if call.name() == "array_has" && call.args.first().is_some_and(varies) =>
            {
                Transformed::yes(hidden(Expr::ScalarFunction(call)))
            }
            Expr::InList(test) if !test.list.iter().all(is_value) => match test.list.as_slice() {
                // The optimizer makes it `IN (SELECT …)`.
                [Expr::ScalarSubquery(_)] => Transformed::no(Expr::InList(test)),
                // A join can use this as its key.
                [item] if !test.negated => Transformed::yes(Expr::eq(*test.expr, item.clone())),
                _ => Transformed::yes(hidden(Expr::InList(test))),
            },
            Expr::BinaryExpr(both) if can_lose_all_items(&both) => {
                Transformed::yes(Expr::BinaryExpr(BinaryExpr { right: hidden(*both.right).into(), ..both }))
            }
            other => Transformed::no(other),
        })
    })
}

/// Whether an operator is a list, or one from which the optimizer makes lists.
fn can_make_list(part: &Expr) -> bool {
    match part {
        Expr::ScalarFunction(call) => call.name() == "array_has",
        Expr::BinaryExpr(both) => both.op == Operator::Or,
        other => matches!(other, Expr::InList(_) | Expr::Not(_)),
    }
}

/// Whether an expression has columns, also those of a query around it, or the parameter of a lambda.
pub(super) fn varies(expression: &Expr) -> bool {
    expression.any_column_refs() || has_outer_values(expression)
}

/// Whether an expression has a column of a query around it, or the parameter of a lambda.
pub(super) fn has_outer_values(expression: &Expr) -> bool {
    let is_outer = |part: &Expr| matches!(part, Expr::OuterReferenceColumn(..) | Expr::LambdaVariable(_));
    matches!(expression.exists(|part| Ok(is_outer(part))), Ok(true))
}

/// Whether an item is a constant that is not null.
fn is_value(item: &Expr) -> bool {
    match item {
        Expr::Literal(value, _) => !value.is_null(),
        // It is computed before lists are combined.
        Expr::Cast(cast) => is_value(&cast.expr),
        _ => false,
    }
}

/// Whether the optimizer can make one empty list of the two sides of `AND` or `OR`.
fn can_lose_all_items(both: &BinaryExpr) -> bool {
    let BinaryExpr { left, op, right } = both;
    let is_union = || *op == Operator::Or && has_no_negation(left) && has_no_negation(right);
    // The right side comes first, because it is the short one in a long chain.
    op.is_logic_operator()
        && list_value(right).is_some_and(|value| list_value(left) == Some(value))
        && !is_union()
}

/// Whether a condition only has `IN`, `=` and `OR`.
fn has_no_negation(condition: &Expr) -> bool {
    match condition {
        Expr::InList(test) => !test.negated,
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Or, right }) => {
            has_no_negation(right) && has_no_negation(left)
        }
        other => matches!(other, Expr::BinaryExpr(BinaryExpr { op: Operator::Eq, .. })),
    }
}

/// The value before `IN`, if the optimizer can make a list of a condition. It does so for `a = 1 OR a = 2`, for example.
fn list_value(condition: &Expr) -> Option<&Expr> {
    match condition {
        Expr::InList(test) => Some(&test.expr),
        Expr::Not(negated) => list_value(negated),
        Expr::BinaryExpr(BinaryExpr { left, op, right }) if op.is_logic_operator() => {
            let value = |side| compared_value(side).or_else(|| list_value(side));
            // The optimizer drops a constant side, or the whole condition.
            if !varies(right) {
                return list_value(left);
            }
            let of_right = value(right)?;
            value(left).map_or_else(|| !varies(left), |of_left| of_left == of_right).then_some(of_right)
        }
        _ => None,
    }
}

/// What is compared with a constant, as in `a = 1` or `a <> 1`.
fn compared_value(condition: &Expr) -> Option<&Expr> {
    let Expr::BinaryExpr(BinaryExpr { left, op: Operator::Eq | Operator::NotEq, right }) = condition else {
        return None;
    };
    match (varies(left), varies(right)) {
        (true, false) => Some(left),
        (false, true) => Some(right),
        _ => None,
    }
}

/// The function that returns its argument.
#[derive(Debug, PartialEq, Eq, Hash)]
struct AsWritten(Signature);

impl ScalarUDFImpl for AsWritten {
    fn name(&self) -> &str {
        NAME
    }

    fn signature(&self) -> &Signature {
        &self.0
    }

    fn return_type(&self, _: &[DataType]) -> EngineResult<DataType> {
        Ok(DataType::Boolean)
    }

    fn return_field_from_args(&self, arguments: ReturnFieldArgs<'_>) -> EngineResult<FieldRef> {
        let [condition] = take_function_args(NAME, arguments.arg_fields)?;
        Ok(Arc::new(Field::new(NAME, DataType::Boolean, condition.is_nullable())))
    }

    fn invoke_with_args(&self, arguments: ScalarFunctionArgs) -> EngineResult<ColumnarValue> {
        let [condition] = take_function_args(NAME, arguments.args)?;
        Ok(condition)
    }
}

#[cfg(test)]
mod tests {
    use datafusion::prelude::{col, lit};

    use super::*;

    #[test]
    fn conditions_that_joins_and_scans_need_stay_visible() {
        let is = |column: &str, value: i64| col(column).eq(lit(value));
        let among = |column: &str| col(column).in_list(vec![lit(1), lit(2)], false);
        for condition in [
            among("a").and(among("b")),
            among("a").or(among("a")).or(is("a", 3).or(is("a", 4))),
            is("a", 1).and(is("b", 2)).or(is("a", 2).and(is("b", 1))),
            among("a").and(col("b").eq(col("c")).and(among("a"))),
        ] {
            assert_eq!(separate_lists(condition.clone()).expect("is valid").data, condition);
        }
        let key = separate_lists(col("a").in_list(vec![col("b")], false)).expect("is valid").data;
        assert_eq!(key, col("a").eq(col("b")));
    }
}
