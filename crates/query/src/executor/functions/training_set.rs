//! `training_set((SELECT …), 'service', 'time')` joins labels with the features of a service, like a training set that is not stored.

use std::sync::Arc;

use datafusion::{
    catalog::default_table_source::provider_as_source,
    common::{DFSchema, TableReference},
    error::Result as EngineResult,
    logical_expr::{
        Expr, LogicalPlan, LogicalPlanBuilder,
        planner::{PlannedRelation, RelationPlanner, RelationPlannerContext, RelationPlanning},
    },
    sql::sqlparser::ast::{self, FunctionArg, FunctionArgExpr, TableFactor},
};

use crate::{
    Error, Result,
    error::passed_on,
    executor::{session::Session, table::Table},
    plan_checks,
    protocol::TableRef,
};

pub(super) const TRAINING_SET: &str = "training_set";

/// The name of the time if there is none.
const TIME_COLUMN: &str = "event_timestamp";

/// Plans calls of the function. The query engine has no functions that take tables.
#[derive(Debug)]
pub(super) struct TrainingSets(pub(super) Arc<Session>);

impl RelationPlanner for TrainingSets {
    fn plan_relation(
        &self,
        relation: TableFactor,
        planner: &mut dyn RelationPlannerContext,
    ) -> EngineResult<RelationPlanning> {
        let (alias, arguments) = match relation {
            TableFactor::Table { name, alias, args: Some(arguments), .. }
                if name.to_string().eq_ignore_ascii_case(TRAINING_SET) =>
            {
                (alias, arguments.args)
            }
            other => return Ok(RelationPlanning::Original(Box::new(other))),
        };
        let mut arguments = arguments.into_iter();
        let Some(FunctionArg::Unnamed(FunctionArgExpr::Expr(ast::Expr::Subquery(subquery)))) =
            arguments.next()
        else {
            return Err(misused());
        };
        let labels = TableFactor::Derived { lateral: false, subquery, alias: None, sample: None };
        let labels = planner.plan(labels)?;
        let names = arguments.map(|argument| text(argument, planner)).collect::<EngineResult<Vec<_>>>()?;
        let (service, time_column) = match names.as_slice() {
            [service] => (service, TIME_COLUMN),
            [service, time_column] => (service, time_column.as_str()),
            _ => return Err(misused()),
        };
        let table = self.join(labels, service, time_column).map_err(passed_on)?;
        let plan =
            LogicalPlanBuilder::scan(TRAINING_SET, provider_as_source(Arc::new(table)), None)?.build()?;
        Ok(RelationPlanning::Planned(Box::new(PlannedRelation::new(plan, alias))))
    }
}

impl TrainingSets {
    fn join(&self, labels: LogicalPlan, service: &str, time_column: &str) -> Result<Table> {
        let Self(session) = self;
        // The labels are planned on their own, so values for the statement do not reach them.
        let labels = match session.parameters.as_slice() {
            [] => labels,
            values => labels.with_param_values(values.to_vec())?,
        };
        plan_checks::check(&labels)?;
        let service = session.qualified(&TableReference::parse_str(service));
        Table::joined(session, TableRef::Joined { service, time_column: time_column.to_owned() }, labels)
    }
}

/// A constant text.
fn text(argument: FunctionArg, planner: &mut dyn RelationPlannerContext) -> EngineResult<String> {
    let FunctionArg::Unnamed(FunctionArgExpr::Expr(expression)) = argument else { return Err(misused()) };
    match planner.sql_to_expr(expression, &DFSchema::empty())? {
        Expr::Literal(value, _) => value.try_as_str().flatten().map(ToOwned::to_owned).ok_or_else(misused),
        _ => Err(misused()),
    }
}

fn misused() -> datafusion::error::DataFusionError {
    let usage = format!("write `{TRAINING_SET}((SELECT …), 'service', 'time column')`");
    passed_on(Error::Invalid(usage))
}
