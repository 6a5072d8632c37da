//! Makes `ASOF JOIN` plannable. The query engine lets others plan relations, but not joins. So `a ASOF JOIN b JOIN c` is read as
//! `(a ASOF JOIN b) JOIN c`, which means the same.

use std::{mem, ops::ControlFlow};

use datafusion::sql::{
    parser::Statement,
    sqlparser::ast::{Join, JoinOperator, Select, TableFactor, TableWithJoins, VisitorMut},
};

use crate::walk;

/// Puts parentheses around each `ASOF JOIN` of a statement.
pub(super) fn nest_asof_joins(statement: &mut Statement) {
    match statement {
        Statement::Statement(statement) => {
            // This visitor never breaks off.
            let _: ControlFlow<()> = walk::visit_mut(statement, &mut Nesting);
        }
        Statement::Explain(explain) => nest_asof_joins(&mut explain.statement),
        // They are refused.
        Statement::CopyTo(_)
        | Statement::CreateExternalTable(_)
        | Statement::CreateExternalCatalog(_)
        | Statement::Reset(_) => {}
    }
}

struct Nesting;

/// What it makes is not visited again, because it visits the inner parts first.
impl VisitorMut for Nesting {
    type Break = ();

    fn post_visit_select(&mut self, select: &mut Select) -> ControlFlow<()> {
        select.from.iter_mut().for_each(nest);
        ControlFlow::Continue(())
    }

    fn post_visit_table_factor(&mut self, factor: &mut TableFactor) -> ControlFlow<()> {
        if let TableFactor::NestedJoin { table_with_joins, .. } = factor {
            nest(table_with_joins);
        }
        ControlFlow::Continue(())
    }
}

fn nest(tables: &mut TableWithJoins) {
    let is_asof = |join: &Join| matches!(join.join_operator, JoinOperator::AsOf { .. });
    if !tables.joins.iter().any(is_asof) {
        return;
    }
    let mut nested = TableWithJoins { relation: tables.relation.clone(), joins: Vec::new() };
    for join in mem::take(&mut tables.joins) {
        let is_complete = is_asof(&join);
        nested.joins.push(join);
        if is_complete {
            let relation = TableFactor::NestedJoin { table_with_joins: Box::new(nested), alias: None };
            nested = TableWithJoins { relation, joins: Vec::new() };
        }
    }
    *tables = nested;
}

#[cfg(test)]
mod tests {
    use crate::statement::parse;

    #[test]
    fn an_asof_join_becomes_a_relation() {
        let nested = |sql: &str| parse(sql).expect(sql).statement.to_string();
        let joined = "a ASOF JOIN b MATCH_CONDITION (a.t >= b.t)";
        assert_eq!(
            nested(&format!("SELECT * FROM x, {joined} ON a.k = b.k JOIN c ON a.k = c.k")),
            format!("SELECT * FROM x, ({joined} ON a.k = b.k) JOIN c ON a.k = c.k")
        );
        assert_eq!(
            nested(&format!(
                "EXPLAIN SELECT * FROM (SELECT 1 FROM {joined}) WHERE x IN (SELECT 2 FROM {joined})"
            )),
            format!("EXPLAIN SELECT * FROM (SELECT 1 FROM ({joined})) WHERE x IN (SELECT 2 FROM ({joined}))")
        );
        let others = "SELECT * FROM a JOIN b ON a.k = b.k";
        assert_eq!(nested(others), others);
    }
}
