//! Plans `SELECT *` of one table without listing its columns.
//!
//! The query engine replaces `*` by the names of all columns, and each of its passes searches the schema for each name.
//! That takes as long as the square of their number. Such a list changes nothing, so the statement is planned with an empty one, which is
//! then taken out of the plan.
//!
//! Deliberately absent: joins, subqueries, groups and computed orders. There, `*` does not stand for the input as it is, or other
//! operators refer to the list.

use std::sync::Arc;

use datafusion::{
    execution::SessionState,
    logical_expr::{Limit, LogicalPlan, Sort},
    sql::{
        parser::Statement,
        sqlparser::ast::{self, Expr, OrderByKind, Query, SetExpr, TableFactor},
    },
};

use crate::{Error, Result};

/// Plans a statement.
///
/// # Errors
/// It is invalid, or names a table that the caller may not read.
pub(super) async fn plan(state: &SessionState, mut statement: Statement) -> Result<LogicalPlan> {
    if !remove_wildcard(&mut statement) {
        return Ok(state.statement_to_plan(statement).await?);
    }
    let plan = without_lists(state.statement_to_plan(statement).await?);
    plan.ok_or_else(|| Error::internal("the plan of `SELECT *` has an unexpected operator"))
}

/// Empties the list of a statement that selects whole rows. Returns false for any other statement.
fn remove_wildcard(statement: &mut Statement) -> bool {
    let Statement::Statement(statement) = statement else { return false };
    let ast::Statement::Query(query) = statement.as_mut() else { return false };
    if !selects_whole_rows(query) {
        return false;
    }
    let SetExpr::Select(select) = query.body.as_mut() else { return false };
    select.projection.clear();
    true
}

/// Whether a query has the form `SELECT * FROM table [WHERE …] [ORDER BY columns] [LIMIT …]`.
fn selects_whole_rows(query: &Query) -> bool {
    let Some(select) = query.body.as_select() else { return false };
    let Some(table @ TableFactor::Table { .. }) = select.from.first().map(|from| &from.relation) else {
        return false;
    };
    let is_column = |key: &Expr| matches!(key, Expr::Identifier(_) | Expr::CompoundIdentifier(_));
    let is_by_columns = query.order_by.as_ref().is_none_or(|order| match &order.kind {
        OrderByKind::Expressions(keys) => keys.iter().all(|key| is_column(&key.expr)),
        OrderByKind::All(_) => false,
    });
    let condition =
        select.selection.as_ref().map(|condition| format!(" WHERE {condition}")).unwrap_or_default();
    let order = query.order_by.as_ref().map(|order| format!(" {order}")).unwrap_or_default();
    let limit = query.limit_clause.as_ref().map(ToString::to_string).unwrap_or_default();
    // Anything else, such as a join or `EXCEPT`, would be in the text.
    is_by_columns && query.to_string() == format!("SELECT * FROM {table}{condition}{order}{limit}")
}

/// Removes the empty list from a plan, and the list of the columns by which it sorts.
fn without_lists(plan: LogicalPlan) -> Option<LogicalPlan> {
    let below = |input: Arc<LogicalPlan>| without_lists(Arc::unwrap_or_clone(input)).map(Arc::new);
    match plan {
        LogicalPlan::Limit(limit) => Some(LogicalPlan::Limit(Limit { input: below(limit.input)?, ..limit })),
        LogicalPlan::Sort(sort) => Some(LogicalPlan::Sort(Sort { input: below(sort.input)?, ..sort })),
        LogicalPlan::Projection(list) => match Arc::unwrap_or_clone(list.input) {
            sort @ LogicalPlan::Sort(_) => without_lists(sort),
            rows => Some(rows),
        },
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::statement::parse;

    #[test]
    fn only_a_wildcard_that_stands_for_whole_rows_is_removed() {
        for (sql, is_removed) in [
            ("select * from t", true),
            ("SELECT * FROM p.t AS u WHERE a > $1 ORDER BY u.a DESC NULLS LAST, b LIMIT 3 OFFSET 1", true),
            ("SELECT * FROM latest_at('t', '2013-06-01') LIMIT 1", true),
            ("SELECT * FROM t FOR SYSTEM_TIME AS OF now()", true),
            ("SELECT *, a FROM t", false),
            ("SELECT * EXCEPT (a) FROM t", false),
            ("SELECT DISTINCT * FROM t", false),
            ("SELECT * FROM t, u", false),
            ("SELECT * FROM t JOIN u USING (a)", false),
            ("SELECT * FROM t GROUP BY ALL", false),
            ("SELECT * FROM t ORDER BY 1", false),
            ("SELECT * FROM t ORDER BY max(a)", false),
            ("SELECT * FROM t |> LIMIT 1", false),
            ("WITH t AS (SELECT 1 AS a) SELECT * FROM t", false),
        ] {
            assert_eq!(remove_wildcard(&mut parse(sql).expect(sql).statement), is_removed, "{sql}");
        }
    }
}
