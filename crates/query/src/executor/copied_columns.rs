//! Finds the columns of views whose values a query passes on, unchanged apart from casts.
//!
//! Unlike in `derivation`, columns that only select rows do not count. In doubt, a column has no origins.

use datafusion::{
    common::DFSchema,
    logical_expr::{Distinct, Expr, JoinType, LogicalPlan, utils::grouping_set_to_exprlist},
};

use super::{derivation::scanned, separate_keys::place_of};
use crate::protocol::Sources;

/// For each column of a plan, the columns of views that together have all its values. Empty if it may have others.
pub(super) fn origins(plan: &LogicalPlan) -> Vec<Sources> {
    let width = plan.schema().fields().len();
    let inputs: Vec<Vec<Sources>> = plan.inputs().into_iter().map(origins).collect();
    let first = inputs.first().cloned().unwrap_or_default();
    let of = |expression: &Expr, input: &LogicalPlan| of_expression(expression, input.schema(), &first);
    let mut columns: Vec<Sources> = match plan {
        LogicalPlan::TableScan(scan) => scanned(scan).unwrap_or_default(),
        LogicalPlan::Filter(_)
        | LogicalPlan::SubqueryAlias(_)
        | LogicalPlan::Sort(_)
        | LogicalPlan::Limit(_)
        | LogicalPlan::Window(_)
        | LogicalPlan::Distinct(Distinct::All(_)) => first,
        LogicalPlan::Projection(projection) => {
            projection.expr.iter().map(|column| of(column, &projection.input)).collect()
        }
        LogicalPlan::Distinct(Distinct::On(distinct)) => {
            distinct.select_expr.iter().map(|column| of(column, &distinct.input)).collect()
        }
        LogicalPlan::Aggregate(aggregate) => {
            let groups = grouping_set_to_exprlist(&aggregate.group_expr).unwrap_or_default();
            groups.into_iter().map(|group| of(group, &aggregate.input)).collect()
        }
        LogicalPlan::Union(_) => (0..width)
            .map(|place| {
                any_of(inputs.iter().map(|input| input.get(place).cloned().unwrap_or_default()).collect())
            })
            .collect(),
        LogicalPlan::Join(join) => match join.join_type {
            JoinType::Inner | JoinType::Left | JoinType::Right | JoinType::Full => inputs.concat(),
            JoinType::LeftSemi | JoinType::LeftAnti | JoinType::LeftMark => first,
            JoinType::RightSemi | JoinType::RightAnti | JoinType::RightMark => {
                inputs.last().cloned().unwrap_or_default()
            }
        },
        _ => Vec::new(),
    };
    // The results of aggregates and windows come last.
    columns.resize(width, Sources::new());
    columns
}

fn of_expression(expression: &Expr, schema: &DFSchema, columns: &[Sources]) -> Sources {
    match expression {
        Expr::Column(column) => {
            place_of(schema, column).and_then(|place| columns.get(place)).cloned().unwrap_or_default()
        }
        Expr::Alias(alias) => of_expression(&alias.expr, schema, columns),
        Expr::Cast(cast) => of_expression(&cast.expr, schema, columns),
        Expr::ScalarFunction(call) if call.name() == "coalesce" => {
            any_of(call.args.iter().map(|argument| of_expression(argument, schema, columns)).collect())
        }
        _ => Sources::new(),
    }
}

/// The origins of a value that is one of several.
fn any_of(choices: Vec<Sources>) -> Sources {
    if choices.iter().any(Sources::is_empty) {
        Sources::new()
    } else {
        choices.into_iter().flatten().collect()
    }
}
