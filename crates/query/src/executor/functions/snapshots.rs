//! Tables at the snapshot of a training set: `view AT (SNAPSHOT => 'late@v1')`.

use std::sync::Arc;

use datafusion::{
    catalog::default_table_source::provider_as_source,
    common::TableReference,
    error::Result as EngineResult,
    logical_expr::{
        LogicalPlanBuilder,
        planner::{PlannedRelation, RelationPlanner, RelationPlannerContext, RelationPlanning},
    },
    sql::sqlparser::ast::{
        Expr, FunctionArg, FunctionArgExpr, FunctionArguments, TableFactor, TableVersion, Value,
    },
};

use crate::{
    error::passed_on,
    executor::{session::Session, table::Table},
    protocol::{TableRef, Time},
};

/// Plans tables with a snapshot.
#[derive(Debug)]
pub(super) struct Snapshots(pub(super) Arc<Session>);

impl RelationPlanner for Snapshots {
    fn plan_relation(
        &self,
        relation: TableFactor,
        planner: &mut dyn RelationPlannerContext,
    ) -> EngineResult<RelationPlanning> {
        let Self(session) = self;
        let (dataset, name, alias) = match (dataset_of(&relation).map(TableReference::parse_str), relation) {
            (Some(dataset), TableFactor::Table { name, alias, .. }) => (dataset, name, alias),
            (_, other) => return Ok(RelationPlanning::Original(Box::new(other))),
        };
        let name = planner.object_name_to_table_reference(name)?;
        let (table, time) = (session.qualified(&name), Time::Snapshot(session.qualified(&dataset)));
        let table = Table::open(session, TableRef::Earlier { table, time }).map_err(passed_on)?;
        let plan = LogicalPlanBuilder::scan(name, provider_as_source(table), None)?.build()?;
        Ok(RelationPlanning::Planned(Box::new(PlannedRelation::new(plan, alias))))
    }
}

/// The name in `table AT (SNAPSHOT => 'name')`. `None` for any other table.
fn dataset_of(table: &TableFactor) -> Option<&str> {
    let TableFactor::Table { version: Some(TableVersion::Function(Expr::Function(at))), args: None, .. } =
        table
    else {
        return None;
    };
    let FunctionArguments::List(list) = &at.args else { return None };
    let [FunctionArg::Named { name, arg: FunctionArgExpr::Expr(Expr::Value(value)), .. }] =
        list.args.as_slice()
    else {
        return None;
    };
    let Value::SingleQuotedString(dataset) = &value.value else { return None };
    let is_snapshot =
        at.name.to_string().eq_ignore_ascii_case("at") && name.value.eq_ignore_ascii_case("snapshot");
    is_snapshot.then_some(dataset.as_str())
}
