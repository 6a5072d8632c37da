//! Corrects joins, aggregates, frames and subqueries that `DataFusion` 56.1 computes wrongly. Only queries have them.
//!
//! Invariant: a statement that the engine answers correctly keeps its rows, and the names and order of its columns.
//!
//! `cases.txt` has statements for each module that the engine alone gets wrong. If it gets those of a module right, delete the module.

mod aggregates;
mod computed_keys;
mod correlated;
mod filters_first;
mod fixed_lambdas;
mod frames;
mod same_names;
mod set_comparisons;
mod set_operations;
mod syntax;
#[cfg(test)]
mod tests;
mod using;

use std::sync::Arc;

pub(super) use aggregates::aggregate_functions;
pub(super) use computed_keys::{has_merged_keys, map_own_operators};
pub(super) use correlated::{correlated_columns, is_correlated};
use datafusion::{
    common::tree_node::Transformed,
    config::ConfigOptions,
    error::{DataFusionError, Result as EngineResult},
    execution::SessionState,
    logical_expr::{Expr, LogicalPlan, expr_rewriter::NamePreserver},
    optimizer::AnalyzerRule,
    sql::parser::Statement,
};
pub(super) use filters_first::physical_rules;
use lineate_types::Revision;
pub(super) use same_names::{SameNames, confused_names};
pub(super) use using::without_added_tables;

use super::released;
use crate::{Error, Result, error::passed_on};

/// The first rule of the analyzer, so that the expressions which it writes are coerced and corrected like any other.
pub(super) const BEFORE_COERCION: Rewrites = Rewrites {
    name: "operators_before_coercion",
    rewrites: &[using::remove_marker, correlated::correct, frames::read_offsets],
};

/// The rule of the analyzer that needs the final types.
pub(super) const AFTER_COERCION: Rewrites = Rewrites {
    name: "operators_after_coercion",
    rewrites: &[frames::order_dates_as_times, set_operations::count_rows],
};

/// The rule of the analyzer that needs the final conditions.
pub(super) const AFTER_CORRECTIONS: Rewrites =
    Rewrites { name: "operators_after_corrections", rewrites: &[computed_keys::correct] };

/// Takes the place of [`AFTER_CORRECTIONS`] in the second revision.
pub(super) const AFTER_CORRECTIONS_MERGING_KEYS: Rewrites =
    Rewrites { rewrites: &[computed_keys::correct_merging_keys], ..AFTER_CORRECTIONS };

/// Lets the keys that [`AFTER_CORRECTIONS`] has added reach their joins.
pub(super) const PASS_KEYS: Rewrites = Rewrites { name: "pass_keys", rewrites: &[computed_keys::pass_keys] };

/// The last rule of the analyzer, in all revisions.
pub(super) const RENAME_COMPARED: Rewrites =
    Rewrites { name: "rename_compared", rewrites: &[set_comparisons::rename_columns] };

/// Prepares a statement, and the copy of the state that plans it.
///
/// # Errors
/// It has a clause that the engine would ignore.
pub(crate) fn prepare(revision: Revision, state: &mut SessionState, statement: &mut Statement) -> Result<()> {
    syntax::check_windows(statement)?;
    if revision.corrects_sql() {
        let scopes = syntax::prepare(statement, revision.keeps_floats())?;
        state.register_relation_planner(Arc::new(using::UsingJoins::new(scopes)))?;
    }
    released::prepare(state, statement)
}

type Rewritten<T> = EngineResult<Transformed<T>>;

/// Applies functions to each operator of a plan, from the leaves up. None of them changes the columns of an operator.
#[derive(Debug)]
pub(super) struct Rewrites {
    pub(super) name: &'static str,
    pub(super) rewrites: &'static [fn(LogicalPlan) -> Rewritten<LogicalPlan>],
}

impl AnalyzerRule for Rewrites {
    fn name(&self) -> &str {
        self.name
    }

    fn analyze(&self, plan: LogicalPlan, _: &ConfigOptions) -> EngineResult<LogicalPlan> {
        let all =
            |operator| self.rewrites.iter().try_fold(Transformed::no(operator), Transformed::transform_data);
        Ok(plan.transform_up_with_subqueries(all)?.data)
    }
}

/// Rewrites the expressions of an operator. Their columns keep their names.
pub(super) fn map_named(
    plan: LogicalPlan,
    rewrite: impl Fn(Expr) -> Rewritten<Expr>,
) -> Rewritten<LogicalPlan> {
    let names = NamePreserver::new(&plan);
    plan.map_expressions(|expression| {
        let name = names.save(&expression);
        Ok(rewrite(expression)?.update_data(|new| name.restore(new)))
    })
}

fn refused(why: impl Into<String>) -> DataFusionError {
    passed_on(Error::Invalid(why.into()))
}
