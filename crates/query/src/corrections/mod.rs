//! What SQL means: the types, settings and rewrites that queries, on-demand features, windows and rules share.
//!
//! Every workaround for a wrong result of the query engine (DataFusion 56.1) is in this folder. Each has a test which shows that the
//! engine alone is still wrong. If that test fails after an update, delete the workaround, and keep the released values in [`released`].
//!
//! Invariants:
//! - a plan and a single expression go through the same steps in the same order;
//! - a correction never changes the name of a column;
//! - the values of a released revision never change. [`first_revision`] has the rules that only it uses. The second one
//!   lacks two corrections of subqueries: [`relational::SameNames`], and telling `a + b` from `a - b` in keys. See [`Revision`] for what the
//!   later ones add.

mod first_revision;
pub(crate) mod relational;
mod released;
mod scalar;
pub(crate) mod syntax;
pub(crate) mod warnings;

use std::sync::Arc;

use datafusion::{
    common::{
        DFSchema,
        tree_node::{Transformed, TreeNode, TreeNodeRecursion},
    },
    execution::{SessionState, SessionStateBuilder, SessionStateDefaults},
    logical_expr::{Expr, LogicalPlan, Operator, ScalarUDF, simplify::SimplifyContext},
    optimizer::{
        AnalyzerRule, OptimizerRule,
        analyzer::{resolve_grouping_function::ResolveGroupingFunction, type_coercion::TypeCoercion},
        simplify_expressions::ExprSimplifier,
    },
    prelude::SessionConfig,
};
use lineate_types::Revision;
pub(crate) use released::{check_calendar, rows_with_whole_microseconds, with_whole_microseconds};
use scalar::decimals::is_rounded_call;
pub(crate) use scalar::{
    follows_local_clock, has_float, has_length, has_long_number, is_far, keep_digits, with_compared_numbers,
    with_numbers_of_checker, with_written_names, without_needless_signs,
};

use crate::{Result, additions, type_limits::TypeLimits};

/// How SQL is read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Rules {
    pub(crate) revision: Revision,
    /// Whether quotients and averages of decimals have 256 bits. Such rules are used after 128 bits were too few.
    pub(crate) is_wide: bool,
}

impl Rules {
    /// The ordinary rules of a revision.
    pub(crate) fn of(revision: Revision) -> Self {
        Self { revision, is_wide: false }
    }

    /// Whether `%` and the conversion of doubles are also corrected for decimals of 256 bits.
    fn correct_256_bits(self) -> bool {
        self.is_wide || self.revision.computes_with_256_bits()
    }
}

/// An engine for statements, with these settings and functions.
pub(crate) fn for_statements(
    rules: Rules,
    config: SessionConfig,
    functions: Vec<Arc<ScalarUDF>>,
) -> SessionStateBuilder {
    let revision = rules.revision;
    let engine = for_expressions(rules, config, functions)
        .with_window_functions(SessionStateDefaults::default_window_functions());
    if !revision.corrects_sql() {
        return first_revision::for_statements(engine, rules);
    }
    let engine = engine
        .with_aggregate_functions(relational::aggregate_functions(rules))
        .with_physical_optimizer_rules(relational::physical_rules());
    let mut own: Vec<Arc<dyn OptimizerRule + Send + Sync>> = Vec::new();
    let after_corrections = if revision.tells_subquery_keys_apart() {
        own.push(Arc::new(relational::SameNames));
        relational::AFTER_CORRECTIONS
    } else {
        relational::AFTER_CORRECTIONS_MERGING_KEYS
    };
    let optimizer = [own, released::optimizer_rules(revision), vec![Arc::new(scalar::LateKeys)]].concat();
    let mut analyzer: Vec<Arc<dyn AnalyzerRule + Send + Sync>> = vec![
        Arc::new(released::RECURSIVE_TYPES),
        Arc::new(ResolveGroupingFunction::new()),
        Arc::new(relational::BEFORE_COERCION),
        Arc::new(scalar::ChooseTypes(rules)),
        Arc::new(TypeCoercion::new()),
        Arc::new(relational::AFTER_COERCION),
        Arc::new(scalar::CorrectValues(rules)),
        Arc::new(released::RestoreValues(revision)),
        Arc::new(after_corrections),
        Arc::new(relational::PASS_KEYS),
        Arc::new(relational::RENAME_COMPARED),
    ];
    if !revision.keeps_floats() {
        analyzer.insert(1, Arc::new(released::MixedValues));
    }
    if !revision.corrects_rare_forms() {
        analyzer.insert(1, Arc::new(released::HIDE_OFFSETS));
    }
    engine.with_optimizer_rules(optimizer).with_analyzer_rules(analyzer)
}

/// An engine that plans single expressions for [`simplified`].
pub(crate) fn for_expressions(
    rules: Rules,
    mut config: SessionConfig,
    mut functions: Vec<Arc<ScalarUDF>>,
) -> SessionStateBuilder {
    let mut planners = SessionStateDefaults::default_expr_planners();
    planners.insert(0, Arc::new(released::ZonesAsCasts));
    functions = functions.into_iter().map(released::with_released_types).collect();
    if rules.revision.corrects_sql() {
        // Otherwise `now()` and `TIMESTAMPTZ` have no zone, and `AT TIME ZONE` takes them for local times.
        config.options_mut().execution.time_zone =
            Some(scalar::UTC.parse().expect("invariant: UTC is a zone"));
        planners.insert(0, Arc::new(scalar::ChooseTypes(rules)));
        functions =
            functions.into_iter().map(|stock| scalar::overloaded(stock, config.options(), rules)).collect();
    }
    if rules.revision.computes_exactly() {
        functions = functions.into_iter().map(scalar::retyped).collect();
    }
    functions.extend(additions::functions());
    SessionStateBuilder::new()
        .with_config(config)
        .with_type_planner(Arc::new(TypeLimits))
        .with_expr_planners(planners)
        .with_scalar_functions(functions)
        .with_higher_order_functions(SessionStateDefaults::default_higher_order_functions())
}

/// Does to one expression what the analyzer and the optimizer do to those of a statement.
///
/// # Errors
/// Its types do not fit, or it has a form whose value would be wrong.
pub(crate) fn simplified(
    rules: Rules,
    engine: &SessionState,
    planned: Expr,
    schema: &DFSchema,
) -> Result<Expr> {
    let context = SimplifyContext::builder()
        .with_schema(Arc::new(schema.clone()))
        .with_config_options(engine.config().options().clone());
    let simplifier = ExprSimplifier::new(context.build());
    if rules.revision == Revision::CHECKER {
        let read = planned.transform_up(|part| scalar::as_in_checker(part, schema).map(Transformed::yes))?;
        return first_revision::with_mistakes(&simplifier, read.data, schema);
    }
    if !rules.revision.corrects_sql() {
        return first_revision::simplified(&simplifier, planned, schema);
    }
    let typed = scalar::choose_types(planned, schema, rules)?.data;
    let corrected = scalar::correct_values(typed, schema, rules)?.data;
    Ok(simplifier.simplify(released::restore_values(corrected, schema, rules.revision)?)?)
}

/// Whether [wide](Rules::is_wide) rules could give a value for a row for which a planned expression fails.
///
/// # Errors
/// Its types do not fit.
pub(crate) fn can_need_wide_rules(rules: Rules, planned: Expr, schema: &DFSchema) -> Result<bool> {
    if !rules.revision.computes_with_256_bits() || !planned.exists(|part| Ok(is_rounded_call(part)))? {
        return Ok(false);
    }
    Ok(scalar::can_outgrow(&scalar::choose_types(planned, schema, rules)?.data, schema)?)
}

/// Whether a plan has a quotient or an average of decimals.
///
/// # Errors
/// It cannot be visited.
pub(crate) fn has_quotients(plan: &LogicalPlan) -> Result<bool> {
    let mut found = false;
    plan.apply_with_subqueries(|operator| {
        let has_decimals = || operator.schema().fields().iter().any(|field| field.data_type().is_decimal());
        operator.apply_expressions(|expression| {
            found |= expression
                .exists(|part| Ok(is_rounded_call(part) || (is_average(part) && has_decimals())))?;
            Ok(TreeNodeRecursion::Continue)
        })
    })?;
    Ok(found)
}

/// Whether a plan divides or averages, and has values that can turn out to be decimals when it is analyzed.
///
/// # Errors
/// It cannot be visited.
pub(crate) fn can_get_quotients(plan: &LogicalPlan) -> Result<bool> {
    let (mut divides, mut has_late_types) = (false, false);
    plan.apply_with_subqueries(|operator| {
        has_late_types |= matches!(operator, LogicalPlan::Union(_));
        operator.apply_expressions(|expression| {
            expression.apply(|part| {
                divides |= is_average(part);
                divides |= matches!(part, Expr::BinaryExpr(both) if both.op == Operator::Divide);
                has_late_types |= matches!(part, Expr::Case(_) | Expr::Placeholder(_));
                Ok(TreeNodeRecursion::Continue)
            })
        })
    })?;
    Ok(divides && has_late_types)
}

fn is_average(part: &Expr) -> bool {
    match part {
        Expr::AggregateFunction(call) => call.func.name() == "avg",
        Expr::WindowFunction(call) => call.fun.name() == "avg",
        _ => false,
    }
}

/// An error message of the planner, without the functions and tables that corrections have added.
pub(crate) fn as_written(message: &str) -> String {
    relational::without_added_tables(&scalar::without_added_calls(message))
}

/// Names the values for which an expression differs in two revisions, if it only differs for rare ones. `engine` is that of the first.
pub(crate) fn rare_difference(
    engine: &SessionState,
    first: &Expr,
    latest: Expr,
    schema: &DFSchema,
) -> Option<&'static str> {
    let (plain, values) = scalar::without_rare_corrections(latest, schema)?;
    (simplified(Rules::of(Revision::FIRST), engine, plain, schema).ok()? == *first).then_some(values)
}
