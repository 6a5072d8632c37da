//! Takes `NULL` out of the lists after `IN`.
//!
//! The optimizer combines such lists like sets, and forgets that a null makes the result unknown for all other values (DataFusion 55.3).
//! So `a IN (1, 2) AND a IN (1, NULL)` would be false for 2, and its negation true.

use datafusion::{
    common::{DFSchema, ScalarValue, config::ConfigOptions, tree_node::Transformed},
    error::Result as EngineResult,
    logical_expr::{Expr, expr_rewriter::FunctionRewrite, lit},
};

/// Writes `a IN (1, NULL)` as `a IN (1) OR NULL`. It does not see nulls that are only computed later, such as by a cast.
#[derive(Debug)]
pub(super) struct NullItems;

impl FunctionRewrite for NullItems {
    fn name(&self) -> &str {
        "NullItems"
    }

    fn rewrite(&self, expression: Expr, _: &DFSchema, _: &ConfigOptions) -> EngineResult<Transformed<Expr>> {
        let is_null = |item: &Expr| matches!(item, Expr::Literal(value, _) if value.is_null());
        let mut test = match expression {
            Expr::InList(test) if test.list.iter().any(is_null) => test,
            other => return Ok(Transformed::no(other)),
        };
        test.list.retain(|item| !is_null(item));
        let unknown = lit(ScalarValue::Boolean(None));
        Ok(Transformed::yes(match (test.list.is_empty(), test.negated) {
            (true, _) => unknown,
            (false, true) => Expr::InList(test).and(unknown),
            (false, false) => Expr::InList(test).or(unknown),
        }))
    }
}
