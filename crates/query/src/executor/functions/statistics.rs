//! `profile((SELECT …))` describes each column of a query, and `drift((SELECT …), (SELECT …))` compares the columns of two.

mod columns;
mod rows;

use std::sync::Arc;

use arrow::datatypes::SchemaRef;
use datafusion::{
    catalog::{Session as EngineSession, TableProvider, default_table_source::provider_as_source},
    error::Result as EngineResult,
    execution::{SendableRecordBatchStream, TaskContext},
    logical_expr::{
        Expr, LogicalPlan, LogicalPlanBuilder, TableType,
        planner::{PlannedRelation, RelationPlanner, RelationPlannerContext, RelationPlanning},
    },
    physical_plan::{
        ExecutionPlan,
        stream::RecordBatchStreamAdapter,
        streaming::{PartitionStream, StreamingTableExec},
    },
    sql::sqlparser::ast::{self, FunctionArg, FunctionArgExpr, TableFactor},
};
use futures::{FutureExt, future::BoxFuture, stream};

use crate::{Error, error::passed_on, executor::session::Session, plan_checks};

pub(super) const PROFILE: &str = "profile";
pub(super) const DRIFT: &str = "drift";

/// Plans calls of both functions.
#[derive(Debug)]
pub(super) struct StatisticsFunctions(pub(super) Arc<Session>);

/// The result of a call: one row for each column.
#[derive(Debug)]
pub(in crate::executor) struct Statistics {
    /// The query, or the reference and the current one. They are planned on their own.
    pub(in crate::executor) queries: Vec<LogicalPlan>,
    schema: SchemaRef,
}

/// Computes that result.
#[derive(Debug)]
struct Computation {
    queries: Vec<Arc<dyn ExecutionPlan>>,
    schema: SchemaRef,
}

impl RelationPlanner for StatisticsFunctions {
    fn plan_relation(
        &self,
        relation: TableFactor,
        planner: &mut dyn RelationPlannerContext,
    ) -> EngineResult<RelationPlanning> {
        let is_known = |name: &ast::ObjectName| {
            [PROFILE, DRIFT].iter().any(|own| name.to_string().eq_ignore_ascii_case(own))
        };
        let (name, alias, arguments) = match relation {
            TableFactor::Table { name, alias, args: Some(arguments), .. } if is_known(&name) => {
                (name.to_string().to_ascii_lowercase(), alias, arguments.args)
            }
            other => return Ok(RelationPlanning::Original(Box::new(other))),
        };
        let (Self(session), refused) = (self, |why: String| passed_on(Error::Invalid(why)));
        if session.is_derived {
            return Err(refused(format!("a derived view cannot use `{name}`")));
        }
        let (count, schema, usage) = match name.as_str() {
            PROFILE => {
                (1, rows::profile_schema(), "write `profile((SELECT * FROM table))`, with both parentheses")
            }
            _ => (
                2,
                rows::drift_schema(),
                "write `drift((SELECT * FROM reference), (SELECT * FROM current))`, each in parentheses",
            ),
        };
        let mut queries = Vec::new();
        for argument in arguments {
            let FunctionArg::Unnamed(FunctionArgExpr::Expr(ast::Expr::Subquery(subquery))) = argument else {
                return Err(refused(usage.to_owned()));
            };
            let query =
                planner.plan(TableFactor::Derived { lateral: false, subquery, alias: None, sample: None })?;
            let query = match session.parameters.as_slice() {
                [] => query,
                values => query.with_param_values(values.to_vec())?,
            };
            plan_checks::check(&query).map_err(passed_on)?;
            queries.push(query);
        }
        if queries.len() != count {
            return Err(refused(usage.to_owned()));
        }
        let plan = LogicalPlanBuilder::scan(
            name,
            provider_as_source(Arc::new(Statistics { queries, schema })),
            None,
        )?
        .build()?;
        Ok(RelationPlanning::Planned(Box::new(PlannedRelation::new(plan, alias))))
    }
}

impl Statistics {
    fn plan<'a>(
        &'a self,
        engine: &'a dyn EngineSession,
        columns: Option<&'a [usize]>,
    ) -> BoxFuture<'a, EngineResult<Arc<dyn ExecutionPlan>>> {
        let planning = async move {
            let mut queries = Vec::new();
            for query in &self.queries {
                queries.push(engine.create_physical_plan(query).await?);
            }
            let part: Arc<dyn PartitionStream> =
                Arc::new(Computation { queries, schema: self.schema.clone() });
            let operator =
                StreamingTableExec::try_new(self.schema.clone(), vec![part], columns, [], false, None)?;
            Ok(Arc::new(operator) as Arc<dyn ExecutionPlan>)
        };
        planning.boxed()
    }
}

impl TableProvider for Statistics {
    fn schema(&self) -> SchemaRef {
        self.schema.clone()
    }

    fn table_type(&self) -> TableType {
        TableType::Temporary
    }

    // Without `async_trait`, for the same reason as in `Table`.
    fn scan<'a, 'b, 'c, 'd, 'e>(
        &'a self,
        engine: &'b dyn EngineSession,
        columns: Option<&'c [usize]>,
        _: &'d [Expr],
        _: Option<usize>,
    ) -> BoxFuture<'e, EngineResult<Arc<dyn ExecutionPlan>>>
    where
        'a: 'e,
        'b: 'e,
        'c: 'e,
        'd: 'e,
    {
        self.plan(engine, columns)
    }
}

impl PartitionStream for Computation {
    fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    fn execute(&self, context: Arc<TaskContext>) -> SendableRecordBatchStream {
        let queries = self.queries.clone();
        let computing = async move {
            Ok(match queries.as_slice() {
                [reference, current] => {
                    rows::of_drift(&columns::compare(reference, current, &context).await?)?
                }
                queries => {
                    let query = queries.first().expect("invariant: a call has one or two queries");
                    rows::of_profiles(&columns::profile(query, &context).await?)?
                }
            })
        };
        Box::pin(RecordBatchStreamAdapter::new(self.schema.clone(), stream::once(computing.boxed())))
    }
}
