//! Statements that the query engine plans.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::ControlFlow,
    sync::Arc,
    time::Duration,
};

use arrow::{
    datatypes::{DataType, Field, Schema, SchemaRef},
    temporal_conversions::timestamp_us_to_datetime,
};
use datafusion::{
    catalog::default_table_source::source_as_provider,
    common::tree_node::TreeNodeRecursion,
    execution::{SessionState, TaskContext},
    logical_expr::{Expr, LogicalPlan, TableScan},
    physical_plan::ExecutionPlan,
    sql::{parser::Statement, sqlparser::ast},
};
use lineate_node::sql::{CAST_TO_TIME, QueryDoubts};
use lineate_types::{LOST_FRACTION, Name, QUERY_WARNINGS, ViewId};

use super::{
    catalog::Schemas, derivation, functions, separate_keys, session::Session, table::Table, wildcard,
};
use crate::{
    Error, Result, additions,
    corrections::{
        Rules, can_get_quotients, has_float, has_quotients, relational,
        warnings::{self, DividedLength},
        with_written_names,
    },
    plan_checks,
    protocol::{Averages, Sources},
    statement::{self, Parsed},
    walk,
};

/// A statement that is planned for one session.
pub(super) struct Planned {
    session: Arc<Session>,
    state: SessionState,
    plan: LogicalPlan,
    /// How many values the statement needs.
    parameters: usize,
    /// The parameters that are cast to a time, such as `$1`.
    cast_to_time: BTreeSet<String>,
    /// What each column depends on, if it is the query of a derived view.
    pub(super) sources: Option<Vec<Sources>>,
}

impl Planned {
    /// Plans a statement, starting from a state without tables.
    ///
    /// # Errors
    /// It is invalid or too large, does more than reading, or names a table that the caller may not read.
    pub(super) async fn new(session: Arc<Session>, mut state: SessionState, sql: &str) -> Result<Self> {
        let Parsed { mut statement, parameters } = statement::parse_in(sql, session.revision)?;
        additions::rewrite_statement(&mut statement, session.revision)?;
        let cast_to_time = cast_to_time(&statement);
        state.config_mut().options_mut().catalog.default_schema.clone_from(&session.schema);
        state.register_catalog_list(Arc::new(Schemas(session.clone())));
        functions::register(&mut state, &session)?;
        relational::prepare(session.revision, &mut state, &mut statement)?;
        state.mark_start_execution();
        // `now()` is in whole microseconds, like the times of labels.
        if let Some(now) = &mut state.execution_props_mut().query_execution_start_time {
            *now -= Duration::from_nanos(u64::from(now.timestamp_subsec_nanos() % 1_000));
        }
        if session.is_derived {
            if parameters > 0 {
                return Err(Error::Invalid(
                    "a derived view has no parameters; `now()` is its time".to_owned(),
                ));
            }
            // The query engine counts nanoseconds. Beyond their range, `now()` would be null.
            let now = timestamp_us_to_datetime(session.present.0).map(|now| now.and_utc());
            let now = now.filter(|now| now.timestamp_nanos_opt().is_some());
            let now = now.ok_or_else(|| Error::Invalid("times in SQL begin in the year 1678".to_owned()))?;
            state.execution_props_mut().query_execution_start_time = Some(now);
        }
        let plan = wildcard::plan(&state, statement).await?;
        plan_checks::check(&plan)?;
        let sources = session.is_derived.then(|| derivation::sources(&plan)).transpose()?;
        Ok(Self { session, state, plan: with_written_names(plan)?, parameters, cast_to_time, sources })
    }

    /// The columns of the result.
    ///
    /// # Errors
    /// The statement has an error that is only found when it is optimized.
    pub(super) async fn columns(self) -> Result<SchemaRef> {
        if self.session.parameters.is_empty() && self.parameters > 0 {
            return Ok(self.columns_without_values());
        }
        let is_derived = self.session.is_derived;
        let (state, plan) = self.with_values()?;
        if is_derived && only_selects(&plan)? {
            // Only this tells the host which times are scanned. A failure is reported when the query runs.
            drop(state.create_physical_plan(&plan).await);
        }
        columns_of(&state, plan).await
    }

    /// The columns as they were planned, except for those that are floats before or after their analysis.
    fn columns_without_values(self) -> SchemaRef {
        let planned = self.plan.schema().inner().clone();
        let analyzed =
            self.state.analyzer().execute_and_check(self.plan, self.state.config_options(), |_, _| {});
        let Ok(analyzed) = analyzed else { return planned };
        let fields = planned.fields().iter().zip(analyzed.schema().fields()).map(|(planned, last)| {
            let chosen =
                if has_float(last.data_type()) || has_float(planned.data_type()) { last } else { planned };
            planned.as_ref().clone().with_data_type(chosen.data_type().clone())
        });
        Arc::new(Schema::new_with_metadata(fields.collect::<Vec<_>>(), planned.metadata().clone()))
    }

    /// Whether it has quotients or averages that could be computed with more bits.
    pub(super) fn can_widen(&self) -> Result<bool> {
        if !self.session.revision.corrects_sql() {
            return Ok(false);
        }
        if !can_get_quotients(&self.plan)? {
            return has_quotients(&self.plan);
        }
        let (plan, values) = (self.plan.clone(), self.session.parameters.clone());
        let bound = if values.is_empty() { Ok(plan) } else { plan.with_param_values(values) };
        let analyzed = bound.and_then(|plan| {
            self.state.analyzer().execute_and_check(plan, self.state.config_options(), |_, _| {})
        });
        // A failure is reported when the operators are planned.
        has_quotients(analyzed.as_ref().unwrap_or(&self.plan))
    }

    /// The operators that compute the rows, with so much space for temporary files.
    ///
    /// # Errors
    /// Values for parameters are missing, or a table cannot be opened.
    pub(super) async fn physical(
        self,
        disk_bytes: u64,
    ) -> Result<(Arc<dyn ExecutionPlan>, Arc<TaskContext>)> {
        let (mut state, plan) = self.with_values()?;
        state.runtime_env().disk_manager.set_max_temp_directory_size(disk_bytes)?;
        if only_selects(&plan)? {
            // A large view is read in parts anyway. For few rows, more tasks cost more than the condition.
            state.config_mut().options_mut().optimizer.enable_round_robin_repartition = false;
        } else {
            state.config_mut().options_mut().execution.collect_statistics = has_joins(&plan)?;
        }
        Ok((state.create_physical_plan(&plan).await?, state.task_ctx()))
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

    /// What the author of a derived view should know about its operators.
    pub(super) fn warnings(&self) -> Result<QueryDoubts> {
        let analyzed = self.state.analyzer().execute_and_check(
            self.plan.clone(),
            self.state.config_options(),
            |_, _| {},
        )?;
        let mut found = warnings::of_plan(&analyzed)?;
        found.pitfalls.extend(warnings::of_ordered_fields(&self.plan)?);
        found.pitfalls.extend(warnings::of_lost_digits(
            &self.plan,
            Rules::of(self.session.revision),
            true,
            averages_of,
        )?);
        Ok(found)
    }

    /// What the author of an ad hoc query should know. These are only the warnings of results that are probably wrong.
    /// Returns them as entries for the metadata of its columns.
    pub(super) fn ad_hoc_warnings(&self) -> Result<Vec<(String, String)>> {
        let rules = Rules::of(self.session.revision);
        let (mut plans, mut lost_digits) = (vec![self.plan.clone()], None);
        let mut divided_lengths: Option<DividedLength> = None;
        while let Some(plan) = plans.pop() {
            lost_digits = lost_digits.or(warnings::of_lost_digits(&plan, rules, false, averages_of)?);
            divided_lengths = divided_lengths.or(warnings::of_divided_lengths(&plan, rules)?);
            plans.extend(queries_in_arguments(&plan)?);
        }

        let of_lengths = divided_lengths.map(|divided| divided.warning().to_owned());
        let lines: Vec<String> = lost_digits.into_iter().chain(of_lengths).collect();
        let mut entries = Vec::new();
        if !lines.is_empty() {
            entries.push((QUERY_WARNINGS.to_owned(), lines.join("\n")));
        }
        if let Some(divided @ DividedLength::LosesFraction) = divided_lengths {
            entries.push((LOST_FRACTION.to_owned(), divided.warning().to_owned()));
        }
        Ok(entries)
    }

    /// See [`super::copied_columns::origins`].
    pub(super) fn origins(&self) -> Vec<Sources> {
        super::copied_columns::origins(&self.plan)
    }

    /// See [`separate_keys::passed_keys`].
    pub(super) fn passed_keys(&self) -> Vec<Option<String>> {
        separate_keys::passed_keys(&self.plan)
    }

    /// The numbers of the tables that it reads, each with the columns that it reads of a view. No columns stand for all.
    pub(super) fn tables(&self) -> Result<BTreeMap<usize, Vec<String>>> {
        tables_of(&self.plan)
    }

    /// The types of the parameters. An unknown one is text, because JDBC can bind nothing to null. Any type can be sent for it.
    pub(super) fn parameter_types(&self) -> Result<SchemaRef> {
        let mut known = self.plan.get_parameter_fields()?;
        self.plan.apply_with_subqueries(|plan| {
            if let LogicalPlan::Limit(limit) = plan {
                for count in limit.skip.iter().chain(&limit.fetch) {
                    if let Expr::Placeholder(placeholder) = count.as_ref() {
                        known.insert(
                            placeholder.id.clone(),
                            Some(Field::new("", DataType::Int64, true).into()),
                        );
                    }
                }
            }
            Ok(TreeNodeRecursion::Continue)
        })?;
        let fields = (1..=self.parameters).map(|number| {
            let name = format!("${number}");
            match known.remove(&name).flatten() {
                Some(field) => Field::new(name, field.data_type().clone(), true),
                None if self.cast_to_time.contains(&name) => Field::new(name, DataType::Utf8, true)
                    .with_metadata([(CAST_TO_TIME.to_owned(), String::new())]),
                None => Field::new(name, DataType::Utf8, true),
            }
        });
        Ok(Arc::new(Schema::new(fields.collect::<Vec<_>>())))
    }
}

/// The parameters that a statement casts to a time.
fn cast_to_time(statement: &Statement) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    if let Statement::Statement(statement) = statement {
        let _: ControlFlow<()> = walk::visit_expressions(statement.as_ref(), |expression| {
            if let ast::Expr::Cast { expr, data_type: ast::DataType::Timestamp(..), .. } = expression
                && let ast::Expr::Value(ast::ValueWithSpan { value: ast::Value::Placeholder(name), .. }) =
                    expr.as_ref()
            {
                names.insert(name.clone());
            }
            ControlFlow::Continue(())
        });
    }
    names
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

/// The queries that a plan passes to functions such as `training_set` and `profile`. They are not among its subqueries.
fn queries_in_arguments(plan: &LogicalPlan) -> Result<Vec<LogicalPlan>> {
    let mut queries = Vec::new();
    plan.apply_with_subqueries(|operator| {
        if let LogicalPlan::TableScan(scan) = operator
            && let Ok(provider) = source_as_provider(&scan.source)
        {
            queries.extend(provider.downcast_ref::<Table>().and_then(Table::labels).cloned());
            let statistics = provider.downcast_ref::<functions::Statistics>();
            queries.extend(statistics.into_iter().flat_map(|statistics| &statistics.queries).cloned());
        }
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(queries)
}

fn averages_of(scan: &TableScan) -> Averages {
    let provider = source_as_provider(&scan.source).ok();
    let table = provider.as_ref().and_then(|provider| provider.downcast_ref::<Table>());
    table.map(Table::averages).cloned().unwrap_or_default()
}

/// Whether a plan only selects rows and columns of one view, such as a row by its key. Its columns are those of the view, however it is
/// optimized.
fn only_selects(plan: &LogicalPlan) -> Result<bool> {
    let mut selects = true;
    plan.apply_with_subqueries(|operator| {
        selects &= match operator {
            LogicalPlan::Projection(projection) => projection.expr.iter().all(is_column),
            LogicalPlan::Filter(_) | LogicalPlan::Limit(_) | LogicalPlan::SubqueryAlias(_) => true,
            LogicalPlan::TableScan(scan) => {
                source_as_provider(&scan.source)?.downcast_ref::<Table>().is_some_and(Table::is_view)
            }
            _ => false,
        };
        Ok(if selects { TreeNodeRecursion::Continue } else { TreeNodeRecursion::Stop })
    })?;
    Ok(selects)
}

/// The numbers of the tables that a plan reads, also in the arguments of functions. A view has the columns that the result depends on,
/// unless these are unknown, or include all its features.
fn tables_of(plan: &LogicalPlan) -> Result<BTreeMap<usize, Vec<String>>> {
    let (mut plans, mut read) = (vec![plan.clone()], Some(Sources::new()));
    // For a view, its id and the names of its features.
    let mut tables: BTreeMap<usize, Option<(ViewId, Vec<Name>)>> = BTreeMap::new();
    while let Some(plan) = plans.pop() {
        read = read.and_then(|known| Some(&known | &derivation::all_sources(&plan)?));
        plans.extend(queries_in_arguments(&plan)?);
        plan.apply_with_subqueries(|operator| {
            if let LogicalPlan::TableScan(scan) = operator
                && let Ok(provider) = source_as_provider(&scan.source)
                && let Some(table) = provider.downcast_ref::<Table>()
            {
                let view = table
                    .view()
                    .map(|view| (view.id, view.features.iter().map(|one| one.name.clone()).collect()));
                tables.insert(table.number(), view);
            }
            Ok(TreeNodeRecursion::Continue)
        })?;
    }
    let columns_of = |(view, features): (ViewId, Vec<Name>)| {
        let of_view = read.iter().flatten().filter(|(source, _)| *source == view);
        let columns: BTreeSet<&str> = of_view.map(|(_, column)| column.as_str()).collect();
        let reads_all = features.iter().all(|feature| columns.contains(feature.as_str()));
        if reads_all { Vec::new() } else { columns.into_iter().map(str::to_owned).collect() }
    };
    Ok(tables.into_iter().map(|(number, view)| (number, view.map(columns_of).unwrap_or_default())).collect())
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
