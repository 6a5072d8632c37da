//! Computes the `SELECT` list only for the rows that pass `WHERE`.
//!
//! The engine moves a list below a filter if that leaves fewer columns. Then a row that is not selected can fail the query, by an overflow
//! or a division by zero.

use std::sync::Arc;

use datafusion::{
    common::tree_node::{Transformed, TreeNode},
    config::ConfigOptions,
    error::Result as EngineResult,
    physical_expr::expressions::Column,
    physical_optimizer::{
        PhysicalOptimizerRule, filter_pushdown::FilterPushdown, optimizer::PhysicalOptimizer,
        projection_pushdown::ProjectionPushdown,
    },
    physical_plan::{
        ExecutionPlan,
        filter::FilterExec,
        projection::{ProjectionExec, remove_unnecessary_projections},
    },
};

use super::fixed_lambdas::FixedLambdas;

/// The physical rules of the engine, with replacements for those that move lists and conditions.
pub(crate) fn physical_rules() -> Vec<Arc<dyn PhysicalOptimizerRule + Send + Sync>> {
    let mut rules = PhysicalOptimizer::new().rules;
    for rule in &mut rules {
        if rule.name() == ProjectionPushdown::new().name() {
            *rule = Arc::new(FixedLambdas(Arc::new(FiltersFirst)));
        } else if rule.name().starts_with(FilterPushdown::new().name()) {
            *rule = Arc::new(FixedLambdas(rule.clone()));
        }
    }
    rules
}

#[derive(Debug)]
struct FiltersFirst;

impl PhysicalOptimizerRule for FiltersFirst {
    fn optimize(
        &self,
        plan: Arc<dyn ExecutionPlan>,
        config: &ConfigOptions,
    ) -> EngineResult<Arc<dyn ExecutionPlan>> {
        // The rule of the engine also speeds up nested loop joins, in a step that cannot be called alone.
        if !plan.exists(|operator| Ok(operator.downcast_ref::<FilterExec>().is_some()))? {
            return ProjectionPushdown::new().optimize(plan, config);
        }
        let moved = plan.transform_down(|operator| match computes_after_filter(&operator) {
            true => Ok(Transformed::no(operator)),
            false => remove_unnecessary_projections(operator),
        })?;
        Ok(moved.data)
    }

    fn name(&self) -> &str {
        "filters_first"
    }

    fn schema_check(&self) -> bool {
        true
    }
}

/// Looks through consecutive lists, because the engine merges and moves them in one step.
fn computes_after_filter(mut operator: &Arc<dyn ExecutionPlan>) -> bool {
    let mut computes = false;
    while let Some(list) = operator.downcast_ref::<ProjectionExec>() {
        computes |= list.expr().iter().any(|item| item.expr.downcast_ref::<Column>().is_none());
        operator = list.input();
    }
    computes && operator.downcast_ref::<FilterExec>().is_some()
}
