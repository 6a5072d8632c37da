//! `training_set((SELECT …), 'service', 'time')` joins labels with the features of a service, like a training set that is not stored.

use std::sync::Arc;

use datafusion::{
    catalog::default_table_source::provider_as_source,
    common::{DFSchema, TableReference},
    config::ConfigOptions,
    error::Result as EngineResult,
    execution::SessionState,
    logical_expr::{
        Expr, LogicalPlan, LogicalPlanBuilder, Projection, cast,
        planner::{PlannedRelation, RelationPlanner, RelationPlannerContext, RelationPlanning},
    },
    optimizer::Analyzer,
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
pub(super) struct TrainingSets {
    session: Arc<Session>,
    analyzer: Analyzer,
    options: Arc<ConfigOptions>,
}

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
    pub(super) fn new(session: Arc<Session>, state: &SessionState) -> Self {
        Self { session, analyzer: state.analyzer().clone(), options: state.config().options().clone() }
    }

    fn join(&self, labels: LogicalPlan, service: &str, time_column: &str) -> Result<Table> {
        let session = &self.session;
        // The labels are planned on their own, so values for the statement do not reach them.
        let labels = match session.parameters.as_slice() {
            [] => labels,
            values => labels.with_param_values(values.to_vec())?,
        };
        plan_checks::check(&labels)?;
        let labels = self.with_final_types(labels)?;
        let service = session.qualified(&TableReference::parse_str(service));
        Table::joined(session, TableRef::Joined { service, time_column: time_column.to_owned() }, labels)
    }

    /// Makes labels declare the types that they will have. While it is planned, a `CASE` or a `UNION` has the type of its first branch,
    /// and the values of the others would be cut to it.
    fn with_final_types(&self, labels: LogicalPlan) -> EngineResult<LogicalPlan> {
        // Parameters may lack their values yet. Any other error comes again when the labels are computed.
        let Ok(analyzed) = self.analyzer.execute_and_check(labels.clone(), &self.options, |_, _| {}) else {
            return Ok(labels);
        };
        let pairs = || labels.schema().iter().zip(analyzed.schema().fields());
        if pairs().all(|((_, planned), last)| planned.data_type() == last.data_type()) {
            return Ok(labels);
        }
        let columns = pairs().map(|((table, planned), last)| {
            let value = cast(Expr::from((table, planned)), last.data_type().clone());
            value.alias_qualified(table.cloned(), planned.name())
        });
        let columns = columns.collect();
        Projection::try_new(columns, Arc::new(labels)).map(LogicalPlan::Projection)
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
