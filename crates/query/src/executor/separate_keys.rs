//! Proves that the query of a derived view keeps entities apart: each row of its result depends only on input rows with one key.
//!
//! The proof goes from the tables to the result, and knows which columns still have that key. It fails at every operator and expression
//! that it has no rule for. The plan is not optimized yet, so the answer only changes with the query.

use std::collections::BTreeSet;

use datafusion::{
    catalog::default_table_source::source_as_provider,
    common::{Column, DFSchema, tree_node::TreeNodeRecursion},
    logical_expr::{
        BinaryExpr, Distinct, Expr, Join, JoinType, LogicalPlan, Operator, TableScan,
        utils::{grouping_set_to_exprlist, split_conjunction},
    },
};

use super::table::Table;

/// The rows of an operator, if each depends only on input rows with one key.
#[derive(Clone)]
struct Separate {
    /// The names of the columns of this key, in the views.
    key: BTreeSet<String>,
    /// For each column of the operator, the column of the key that it is equal to in all rows.
    columns: Vec<Option<String>>,
}

/// For each column of the result, the key column of the views that it passes on unchanged. Empty if a row may depend on several keys.
pub(super) fn passed_keys(plan: &LogicalPlan) -> Vec<Option<String>> {
    separate(plan).map(|rows| rows.columns).unwrap_or_default()
}

fn separate(plan: &LogicalPlan) -> Option<Separate> {
    if let LogicalPlan::TableScan(scan) = plan {
        return scanned(scan);
    }
    let inputs: Vec<Separate> = plan.inputs().into_iter().map(separate).collect::<Option<_>>()?;
    let first = inputs.first()?;
    if has_subquery(plan) || inputs.iter().any(|input| input.key != first.key) {
        return None;
    }
    let schema = plan.inputs().first()?.schema().clone();
    let passed = |expressions: &[Expr]| -> Vec<Option<String>> {
        expressions.iter().map(|expression| first.key_of(&schema, expression)).collect()
    };
    let mut columns = match plan {
        LogicalPlan::Filter(_) | LogicalPlan::SubqueryAlias(_) => first.columns.clone(),
        LogicalPlan::Sort(sort) if sort.fetch.is_none() => first.columns.clone(),
        LogicalPlan::Projection(projection) => passed(&projection.expr),
        // `ROLLUP`, `CUBE` and `GROUPING SETS` also have groups without some of their columns.
        LogicalPlan::Aggregate(aggregate)
            if !aggregate.group_expr.iter().any(|group| matches!(group, Expr::GroupingSet(_))) =>
        {
            // An expression that is repeated has only one column.
            let distinct: Vec<Expr> =
                grouping_set_to_exprlist(&aggregate.group_expr).ok()?.into_iter().cloned().collect();
            Some(passed(&distinct)).filter(|groups| first.is_whole_key(groups))?
        }
        LogicalPlan::Window(window) => {
            let is_by_key = |function: &Expr| match without_alias(function) {
                Expr::WindowFunction(call) => first.is_whole_key(&passed(&call.params.partition_by)),
                _ => false,
            };
            window.window_expr.iter().all(is_by_key).then(|| first.columns.clone())?
        }
        LogicalPlan::Distinct(Distinct::All(_)) if first.is_whole_key(&first.columns) => {
            first.columns.clone()
        }
        LogicalPlan::Distinct(Distinct::On(distinct)) if first.is_whole_key(&passed(&distinct.on_expr)) => {
            passed(&distinct.select_expr)
        }
        LogicalPlan::Union(_) => {
            let in_all = |(place, key): (usize, &Option<String>)| {
                key.clone().filter(|_| inputs.iter().all(|input| input.columns.get(place) == Some(key)))
            };
            first.columns.iter().enumerate().map(in_all).collect()
        }
        // A key is no list, so it is only repeated.
        LogicalPlan::Unnest(unnest) => unnest
            .dependency_indices
            .iter()
            .map(|place| first.columns.get(*place).cloned().flatten())
            .collect(),
        LogicalPlan::Join(join) => joined(join, first, inputs.get(1)?)?,
        _ => return None,
    };
    // The results of aggregates and windows come last.
    columns.resize(plan.schema().fields().len(), None);
    Some(Separate { key: first.key.clone(), columns })
}

fn scanned(scan: &TableScan) -> Option<Separate> {
    let provider = source_as_provider(&scan.source).ok().filter(|_| scan.fetch.is_none())?;
    let view = provider.downcast_ref::<Table>()?.view()?;
    let key: BTreeSet<String> = view.keys.iter().map(|key| key.name.to_string()).collect();
    let columns = scan.projected_schema.fields().iter().map(|field| key.get(field.name()).cloned()).collect();
    (!key.is_empty()).then_some(Separate { key, columns })
}

/// The columns of a join that only matches rows with the same key.
fn joined(join: &Join, left: &Separate, right: &Separate) -> Option<Vec<Option<String>>> {
    let conditions = join.filter.iter().flat_map(split_conjunction).filter_map(|condition| match condition {
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Eq, right }) => {
            Some((left.as_ref(), right.as_ref()))
        }
        _ => None,
    });
    let pairs = join.on.iter().map(|(one, other)| (one, other)).chain(conditions);
    let same_key = |(one, other): (&Expr, &Expr)| {
        let key = left.key_of(join.left.schema(), one)?;
        (key == right.key_of(join.right.schema(), other)?).then_some(key)
    };
    let equal: Vec<Option<String>> =
        pairs.flat_map(|(one, other)| [(one, other), (other, one)]).map(same_key).collect();
    // In a condition, a name that both sides have could mean either one.
    let is_ambiguous = |condition: &Expr| {
        let is_in_both = |column: &&Column| {
            [&join.left, &join.right].into_iter().all(|side| place_of(side.schema(), column).is_some())
        };
        condition.column_refs().iter().any(is_in_both)
    };
    if join.null_aware || !left.is_whole_key(&equal) || join.filter.iter().any(is_ambiguous) {
        return None;
    }
    // A side that need not match has nulls instead of its key.
    let nulls = |side: &Separate| vec![None; side.columns.len()];
    Some(match join.join_type {
        JoinType::Inner => [left.columns.clone(), right.columns.clone()].concat(),
        JoinType::Left => [left.columns.clone(), nulls(right)].concat(),
        JoinType::Right => [nulls(left), right.columns.clone()].concat(),
        JoinType::LeftSemi | JoinType::LeftAnti => left.columns.clone(),
        JoinType::RightSemi | JoinType::RightAnti => right.columns.clone(),
        JoinType::Full | JoinType::LeftMark | JoinType::RightMark => return None,
    })
}

impl Separate {
    /// The column of the key that an expression over these rows is.
    fn key_of(&self, schema: &DFSchema, expression: &Expr) -> Option<String> {
        let Expr::Column(column) = without_alias(expression) else { return None };
        self.columns.get(place_of(schema, column)?)?.clone()
    }

    /// Whether rows that agree in these columns have the same key.
    fn is_whole_key(&self, columns: &[Option<String>]) -> bool {
        self.key.iter().all(|name| columns.iter().flatten().any(|column| column == name))
    }
}

/// `None` unless exactly one column has this table and name.
pub(super) fn place_of(schema: &DFSchema, column: &Column) -> Option<usize> {
    let mut same = schema
        .iter()
        .enumerate()
        .filter(|(_, (table, field))| *table == column.relation.as_ref() && *field.name() == column.name);
    let (place, _) = same.next()?;
    same.next().is_none().then_some(place)
}

fn without_alias(expression: &Expr) -> &Expr {
    match expression {
        Expr::Alias(alias) => without_alias(&alias.expr),
        other => other,
    }
}

/// Whether an expression of this operator reads other rows.
fn has_subquery(plan: &LogicalPlan) -> bool {
    !matches!(plan.apply_subqueries(|_| Ok(TreeNodeRecursion::Stop)), Ok(TreeNodeRecursion::Continue))
}
