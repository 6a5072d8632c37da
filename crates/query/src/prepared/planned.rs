//! Statements that the query engine plans.

use std::sync::Arc;

use arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use datafusion::{
    catalog::default_table_source::source_as_provider,
    common::tree_node::TreeNodeRecursion,
    execution::{SendableRecordBatchStream, SessionState},
    logical_expr::{Expr, LogicalPlan},
    physical_plan::execute_stream,
};
use lineate_node::sql::PlannedQuery;
use lineate_types::limits;

use crate::{
    Error, Result,
    catalog::Schemas,
    functions::{self, Snapshots},
    operator_limits::Breaker,
    plan_checks,
    session::Session,
    statement::Parsed,
    tables::ViewTable,
};

/// A statement that is planned for one session.
pub(crate) struct Planned {
    session: Arc<Session>,
    state: SessionState,
    plan: LogicalPlan,
    /// How many values the statement needs.
    parameters: usize,
}

impl Planned {
    /// Plans a statement, starting from a state without tables.
    ///
    /// # Errors
    /// It is invalid or too large, does more than reading, or names a table that the caller may not read.
    pub(super) async fn new(session: Arc<Session>, mut state: SessionState, parsed: Parsed) -> Result<Self> {
        let Parsed { statement, parameters } = parsed;
        state.config_mut().options_mut().catalog.default_schema.clone_from(&session.schema);
        state.register_catalog_list(Arc::new(Schemas::new(session.clone())));
        let snapshots = Snapshots::find(&session, &statement).await?;
        functions::register(&mut state, &session, snapshots)?;
        state.mark_start_execution();
        let plan = state.statement_to_plan(statement).await?;
        plan_checks::check(&plan)?;
        Ok(Self { session, state, plan, parameters })
    }

    /// The columns of the result and the types of the parameters.
    ///
    /// # Errors
    /// The statement has an error that is only found when it is optimized.
    pub(super) async fn describe(self) -> Result<PlannedQuery> {
        let (parameters, up_to) = (self.parameter_types()?, self.session.up_to);
        let columns = match self.session.parameters.is_empty() && self.parameters > 0 {
            true => self.plan.schema().inner().clone(),
            false => {
                let (state, plan) = self.with_values()?;
                columns_of(&state, plan).await?
            }
        };
        Ok(PlannedQuery { columns, parameters, up_to })
    }

    /// Begins to compute the rows.
    ///
    /// # Errors
    /// Values for parameters are missing, or the disk cannot be examined.
    pub(super) async fn start(self) -> Result<SendableRecordBatchStream> {
        let served = self.session.served.clone();
        let (mut state, plan) = self.with_values()?;
        Breaker::watch(state.config_mut());
        if only_selects(&plan)? {
            // A large view is read in parts anyway. For few rows, more tasks cost more than the condition. Without them, nothing can spill.
            state.config_mut().options_mut().optimizer.enable_round_robin_repartition = false;
        } else {
            let free = served.run(|node| node.data_dir().available_bytes()).await?;
            let disk_bytes = free.map_err(lineate_node::Error::from)? / 2;
            let disk = &state.runtime_env().disk_manager;
            disk.set_max_temp_directory_size(disk_bytes.min(limits::SQL_DISK_BYTES))?;
            state.config_mut().options_mut().execution.collect_statistics = has_joins(&plan)?;
        }
        let plan = state.create_physical_plan(&plan).await?;
        Ok(execute_stream(plan, state.task_ctx())?)
    }

    /// Replaces the parameters by their values.
    fn with_values(self) -> Result<(SessionState, LogicalPlan)> {
        let values = self.session.parameters.clone();
        if values.len() != self.parameters {
            let (wanted, given) = (self.parameters, values.len());
            return Err(Error::Invalid(format!(
                "the statement has {wanted} parameters, but got {given} values"
            )));
        }
        let plan = if values.is_empty() { self.plan } else { self.plan.with_param_values(values)? };
        Ok((self.state, plan))
    }

    fn parameter_types(&self) -> Result<SchemaRef> {
        let mut known = self.plan.get_parameter_fields()?;
        let fields = (1..=self.parameters).map(|number| {
            let name = format!("${number}");
            let field = known.remove(&name).flatten();
            Field::new(name, field.map_or(DataType::Null, |field| field.data_type().clone()), true)
        });
        Ok(Arc::new(Schema::new(fields.collect::<Vec<_>>())))
    }
}

/// The columns with which the rows of a plan are sent.
async fn columns_of(state: &SessionState, plan: LogicalPlan) -> Result<SchemaRef> {
    // The optimizers can change the type of a computed column, and whether it can be null. Only the physical plan knows both.
    if !only_selects(&plan)? {
        return Ok(state.create_physical_plan(&plan).await?.schema());
    }
    let analyzed = state.analyzer().execute_and_check(plan, state.config_options(), |_, _| {})?;
    Ok(analyzed.schema().inner().clone())
}

/// Whether a plan only selects rows and columns of one view, such as a row by its key. Its columns are those of the view, however it is
/// optimized.
fn only_selects(plan: &LogicalPlan) -> Result<bool> {
    let mut selects = true;
    plan.apply_with_subqueries(|operator| {
        selects &= match operator {
            LogicalPlan::Projection(projection) => projection.expr.iter().all(is_column),
            LogicalPlan::Filter(_) | LogicalPlan::Limit(_) | LogicalPlan::SubqueryAlias(_) => true,
            LogicalPlan::TableScan(scan) => source_as_provider(&scan.source)?.is::<ViewTable>(),
            _ => false,
        };
        Ok(if selects { TreeNodeRecursion::Continue } else { TreeNodeRecursion::Stop })
    })?;
    Ok(selects)
}

/// Whether a plan has a join, or a subquery that can become one.
fn has_joins(plan: &LogicalPlan) -> Result<bool> {
    let mut joins = false;
    plan.apply_with_subqueries(|operator| {
        joins |= matches!(operator, LogicalPlan::Join(_) | LogicalPlan::Subquery(_));
        Ok(if joins { TreeNodeRecursion::Stop } else { TreeNodeRecursion::Continue })
    })?;
    Ok(joins)
}

fn is_column(expression: &Expr) -> bool {
    match expression {
        Expr::Alias(alias) => is_column(&alias.expr),
        other => matches!(other, Expr::Column(_)),
    }
}
