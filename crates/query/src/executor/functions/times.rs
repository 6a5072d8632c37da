//! Tables at a time: `view FOR SYSTEM_TIME AS OF time`, which is `as_of('view', time)`, and `latest_at('view', time)`.

use std::sync::Arc;

use arrow::datatypes::DataType;
use datafusion::{
    catalog::{TableFunctionArgs, TableFunctionImpl, TableProvider},
    common::{DFSchema, ScalarValue, TableReference},
    error::Result as EngineResult,
    execution::SessionState,
    logical_expr::{
        Expr, LogicalPlanBuilder,
        expr::Placeholder,
        lit,
        planner::{PlannedRelation, RelationPlanner, RelationPlannerContext, RelationPlanning},
    },
    sql::sqlparser::ast::{TableFactor, TableVersion},
};
use lineate_segment::schema::timestamp_type;
use lineate_types::TimestampUs;

use crate::{
    Error, Result,
    error::passed_on,
    executor::{session::Session, table::Table},
    protocol::{TableRef, Time},
};

pub(super) const AS_OF: &str = "as_of";
pub(super) const LATEST_AT: &str = "latest_at";

/// Adds the functions and the syntax to the state of a query.
///
/// # Errors
/// The query engine refuses them.
pub(super) fn register(state: &mut SessionState, session: &Arc<Session>) -> Result<()> {
    for name in [AS_OF, LATEST_AT] {
        state.register_udtf(name, Arc::new(TableAt { name, session: session.clone() }));
    }
    Ok(state.register_relation_planner(Arc::new(TimesOfTables))?)
}

/// One of the functions.
#[derive(Debug)]
struct TableAt {
    name: &'static str,
    session: Arc<Session>,
}

impl TableAt {
    fn call(&self, arguments: &[Expr]) -> Result<Arc<Table>> {
        let [Expr::Literal(table, _), time] = arguments else { return Err(self.misused()) };
        let table = TableReference::parse_str(table.try_as_str().flatten().ok_or_else(|| self.misused())?);
        let time = self.time(time)?;
        let time = if self.name == AS_OF { Time::AsOf(time) } else { Time::LatestAt(time) };
        Table::open(&self.session, TableRef::Earlier { table: self.session.qualified(&table), time })
    }

    fn misused(&self) -> Error {
        let usage = match self.name {
            AS_OF => "view FOR SYSTEM_TIME AS OF time",
            _ => "latest_at('view', time)",
        };
        Error::Invalid(format!("write `{usage}`, with a constant time"))
    }

    /// A constant time. It is needed before the statement is planned, so parameters are replaced here.
    fn time(&self, argument: &Expr) -> Result<TimestampUs> {
        let value = match argument {
            Expr::Literal(value, _) => value,
            // The columns of a statement are the same at any time.
            Expr::Placeholder(_) if self.session.parameters.is_empty() => return Ok(self.session.present),
            Expr::Placeholder(Placeholder { id, .. }) => {
                let number = id.strip_prefix('$').and_then(|number| number.parse::<usize>().ok());
                let value = number.and_then(|number| self.session.parameters.get(number.checked_sub(1)?));
                value.ok_or_else(|| self.misused())?
            }
            _ => return Err(self.misused()),
        };
        match value.cast_to(&timestamp_type()) {
            Ok(ScalarValue::TimestampMicrosecond(Some(micros), _)) if !is_number(&value.data_type()) => {
                Ok(TimestampUs(micros))
            }
            _ => Err(Error::Invalid(format!(
                "`{value}` is not a time; write `2026-01-31 12:00:00` or `now()`"
            ))),
        }
    }
}

/// Numbers could be seconds or microseconds.
fn is_number(data_type: &DataType) -> bool {
    data_type.is_numeric() || data_type.is_null()
}

impl TableFunctionImpl for TableAt {
    fn call_with_args(&self, arguments: TableFunctionArgs<'_, '_>) -> EngineResult<Arc<dyn TableProvider>> {
        Ok(self.call(arguments.exprs()).map_err(passed_on)?)
    }
}

/// Plans tables with a time. Without this, the query engine would ignore the time.
#[derive(Debug)]
struct TimesOfTables;

impl RelationPlanner for TimesOfTables {
    fn plan_relation(
        &self,
        relation: TableFactor,
        planner: &mut dyn RelationPlannerContext,
    ) -> EngineResult<RelationPlanning> {
        let (name, alias, version) = match relation {
            TableFactor::Table { name, alias, version: Some(version), .. } => (name, alias, version),
            other => return Ok(RelationPlanning::Original(Box::new(other))),
        };
        let time = match version {
            TableVersion::ForSystemTimeAsOf(time) | TableVersion::TimestampAsOf(time) => time,
            other => {
                let hint = "write `FOR SYSTEM_TIME AS OF time`, `AT (SNAPSHOT => 'training set')`, or `view@v2` \
                            for a version";
                return Err(passed_on(Error::Invalid(format!("`{other}` is not supported; {hint}"))));
            }
        };
        let name = planner.object_name_to_table_reference(name)?;
        let time = planner.sql_to_expr(time, &DFSchema::empty())?;
        let arguments = vec![lit(name.to_quoted_string()), time];
        let table = planner.context_provider().get_table_function_source(AS_OF, arguments)?;
        let plan = LogicalPlanBuilder::scan(name, table, None)?.build()?;
        Ok(RelationPlanning::Planned(Box::new(PlannedRelation::new(plan, alias))))
    }
}
