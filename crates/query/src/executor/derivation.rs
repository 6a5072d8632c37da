//! Checks the query of a derived view, and finds the columns of views that each column of its result depends on.
//!
//! A column depends on those that it is computed from, and on all that decide which rows there are: in conditions, joins, groups and
//! orders. In doubt, a column is included. The plan is not optimized yet, so this only changes with the query.

use std::collections::HashMap;

use datafusion::{
    catalog::default_table_source::source_as_provider,
    common::{
        Column, DFSchema, TableReference,
        tree_node::{TreeNode, TreeNodeRecursion},
    },
    error::{DataFusionError, Result as EngineResult},
    logical_expr::{Distinct, Expr, JoinType, LogicalPlan, TableScan, Volatility},
};

use super::table::Table;
use crate::{
    Error, Result, error::passed_on, expression::OF_RELEASE, protocol::Sources, statement::INFORMATION_SCHEMA,
};

/// The most pairs of a column and a source that are sent to the host. A definition can have fewer.
const LINKS: usize = 65_536;

/// What the rows of an operator depend on.
#[derive(Default)]
struct Lineage {
    /// For each column, what its values are computed from.
    columns: Vec<Sources>,
    /// What decides which rows there are.
    rows: Sources,
}

/// The columns that the expressions of an operator can name.
struct Scope<'s> {
    by_name: HashMap<String, Vec<(Option<TableReference>, Sources)>>,
    /// That of the query around it, if it is in a subquery.
    outer: Option<&'s Scope<'s>>,
}

/// Returns the sources of each column of a plan.
///
/// # Errors
/// It is not a query, reads the tables of the SQL standard, or could have another result for the same rows and time.
pub(super) fn sources(plan: &LogicalPlan) -> Result<Vec<Sources>> {
    let Lineage { columns, rows } = lineage(plan, None)?;
    if columns.iter().map(|column| column.union(&rows).count()).sum::<usize>() > LINKS {
        return Err(Error::Invalid("its columns depend on too many others; split the view".to_owned()));
    }
    Ok(columns.iter().map(|column| column | &rows).collect())
}

/// Returns what any column of a plan depends on. `None` if that is not known, or too much to send.
pub(super) fn all_sources(plan: &LogicalPlan) -> Option<Sources> {
    let Lineage { columns, mut rows } = lineage(plan, None).ok()?;
    rows.extend(columns.into_iter().flatten());
    (rows.len() <= LINKS).then_some(rows)
}

fn lineage(plan: &LogicalPlan, outer: Option<&Scope<'_>>) -> EngineResult<Lineage> {
    let mut scope = Scope { by_name: HashMap::new(), outer };
    let (mut inputs, mut rows) = (Vec::new(), Sources::new());
    for input in plan.inputs() {
        // The right side of a lateral join can name the columns of the left one.
        let is_right = !inputs.is_empty() && matches!(plan, LogicalPlan::Join(_));
        let below = lineage(input, if is_right { Some(&scope) } else { outer })?;
        scope.add(input.schema(), &below.columns);
        rows.extend(below.rows);
        inputs.push(below.columns);
    }
    let mut computed = Vec::new();
    plan.apply_expressions(|expression| {
        computed.push(scope.sources(expression)?);
        Ok(TreeNodeRecursion::Continue)
    })?;
    let mut own = of_operator(plan, inputs, computed)?;
    own.rows.extend(rows);
    Ok(own)
}

/// What one operator makes of the columns of its inputs, and of its own expressions.
fn of_operator(
    plan: &LogicalPlan,
    inputs: Vec<Vec<Sources>>,
    mut computed: Vec<Sources>,
) -> EngineResult<Lineage> {
    let (width, below) = (plan.schema().fields().len(), inputs.concat());
    // The columns, and then what decides about rows.
    let (columns, deciding) = match plan {
        LogicalPlan::TableScan(scan) => (scanned(scan)?, computed),
        LogicalPlan::Projection(_) => (computed, Vec::new()),
        LogicalPlan::Window(_) => ([below, computed].concat(), Vec::new()),
        LogicalPlan::Aggregate(aggregate) => {
            let results = computed.split_off(aggregate.group_expr.len());
            ([vec![Sources::new(); width.saturating_sub(results.len())], results].concat(), computed)
        }
        LogicalPlan::Distinct(Distinct::On(distinct)) => {
            let first = distinct.on_expr.len();
            (computed.drain(first..first + distinct.select_expr.len()).collect(), computed)
        }
        LogicalPlan::Distinct(Distinct::All(_)) => (below.clone(), below),
        LogicalPlan::Union(_) => {
            let column = |at| inputs.iter().filter_map(|input| input.get(at)).flatten().cloned().collect();
            ((0..width).map(column).collect(), computed)
        }
        LogicalPlan::Unnest(unnest) => {
            let column = |at: &usize| below.get(*at).cloned().unwrap_or_default();
            (unnest.dependency_indices.iter().map(column).collect(), computed)
        }
        LogicalPlan::Join(join) if matches!(join.join_type, JoinType::LeftSemi | JoinType::LeftAnti) => {
            (inputs.into_iter().next().unwrap_or_default(), computed)
        }
        LogicalPlan::Join(join) if matches!(join.join_type, JoinType::RightSemi | JoinType::RightAnti) => {
            (inputs.into_iter().next_back().unwrap_or_default(), computed)
        }
        LogicalPlan::Explain(_) | LogicalPlan::Analyze(_) | LogicalPlan::Show(_) => {
            return Err(refused("a derived view is the result of a `SELECT`".to_owned()));
        }
        // Each round can move values to other columns.
        LogicalPlan::RecursiveQuery(_) => (vec![Sources::new(); width], below),
        _ if below.len() == width => (below, computed),
        _ => (vec![Sources::new(); width], [below, computed].concat()),
    };
    Ok(Lineage { columns, rows: deciding.into_iter().flatten().collect() })
}

/// The columns of a table. Those of a series of numbers have no sources.
pub(super) fn scanned(scan: &TableScan) -> EngineResult<Vec<Sources>> {
    if scan.table_name.schema() == Some(INFORMATION_SCHEMA) {
        return Err(refused(format!("a derived view reads only views, not `{}`", scan.table_name)));
    }
    let provider = source_as_provider(&scan.source).ok();
    let view = provider.and_then(|provider| Some(provider.downcast_ref::<Table>()?.view()?.id));
    let fields = scan.projected_schema.fields().iter();
    Ok(fields.map(|field| view.map(|view| (view, field.name().clone())).into_iter().collect()).collect())
}

impl Scope<'_> {
    fn add(&mut self, schema: &DFSchema, columns: &[Sources]) {
        for ((table, field), sources) in schema.iter().zip(columns) {
            self.by_name.entry(field.name().clone()).or_default().push((table.cloned(), sources.clone()));
        }
    }

    fn sources(&self, expression: &Expr) -> EngineResult<Sources> {
        let mut found = Sources::new();
        expression.apply(|part| {
            let (subquery, returns_values) = match part {
                Expr::Exists(exists) => (&exists.subquery, false),
                Expr::InSubquery(within) => (&within.subquery, true),
                Expr::SetComparison(comparison) => (&comparison.subquery, true),
                Expr::ScalarSubquery(subquery) => (subquery, true),
                other => return self.add_named(other, &mut found).map(|()| TreeNodeRecursion::Continue),
            };
            let Lineage { columns, rows } = lineage(&subquery.subquery, Some(self))?;
            found.extend(rows);
            found.extend(columns.into_iter().filter(|_| returns_values).flatten());
            Ok(TreeNodeRecursion::Continue)
        })?;
        Ok(found)
    }

    /// Adds the sources of a part of an expression if it is a column, and checks it if it is a function.
    fn add_named(&self, part: &Expr, found: &mut Sources) -> EngineResult<()> {
        match part {
            Expr::Column(column) => self.add_column(column, found),
            Expr::OuterReferenceColumn(_, column) => {
                for scope in std::iter::successors(self.outer, |scope| scope.outer) {
                    scope.add_column(column, found);
                }
            }
            Expr::ScalarFunction(call)
                if call.func.signature().volatility == Volatility::Volatile
                    || OF_RELEASE.contains(&call.name()) =>
            {
                return Err(refused(format!(
                    "`{}` does not always return the same, so a refresh could not be repeated; for a sample, compare a hash of the key, as in `md5_number_lower(CAST(id AS TEXT)) % 10 = 0`",
                    call.name()
                )));
            }
            _ => {}
        }
        Ok(())
    }

    fn add_column(&self, column: &Column, found: &mut Sources) {
        for (table, sources) in self.by_name.get(&column.name).into_iter().flatten() {
            if column.relation.as_ref().zip(table.as_ref()).is_none_or(|(named, is)| named.resolved_eq(is)) {
                found.extend(sources.iter().cloned());
            }
        }
    }
}

fn refused(why: String) -> DataFusionError {
    passed_on(Error::Invalid(why))
}
