//! Keeps each lambda in the operator for which it was planned.
//!
//! The engine numbers the parameter of a lambda like a column after the last one, and keeps that number if it moves the lambda to an
//! operator with more columns. Then the lambda fails, or reads the column instead if that has the name of its parameter.

use std::sync::Arc;

use datafusion::{
    common::tree_node::{TreeNode, TreeNodeRecursion},
    config::ConfigOptions,
    error::Result as EngineResult,
    physical_expr::{PhysicalExpr, expressions::LambdaExpr},
    physical_optimizer::PhysicalOptimizerRule,
    physical_plan::ExecutionPlan,
};

/// A rule that moves expressions. It skips plans with a lambda.
#[derive(Debug)]
pub(super) struct FixedLambdas(pub(super) Arc<dyn PhysicalOptimizerRule + Send + Sync>);

impl PhysicalOptimizerRule for FixedLambdas {
    fn optimize(
        &self,
        plan: Arc<dyn ExecutionPlan>,
        config: &ConfigOptions,
    ) -> EngineResult<Arc<dyn ExecutionPlan>> {
        if plan.exists(has_lambda)? { Ok(plan) } else { self.0.optimize(plan, config) }
    }

    fn name(&self) -> &str {
        self.0.name()
    }

    fn schema_check(&self) -> bool {
        self.0.schema_check()
    }
}

fn has_lambda(operator: &Arc<dyn ExecutionPlan>) -> EngineResult<bool> {
    let mut found = false;
    operator.apply_expressions(&mut |expression: &Arc<dyn PhysicalExpr>| {
        found |= expression.exists(|part| Ok(part.downcast_ref::<LambdaExpr>().is_some()))?;
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(found)
}
