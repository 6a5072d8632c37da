//! Refuses clauses that the engine parses and then ignores, and makes joins with `USING` plannable.

use std::{mem, ops::ControlFlow};

use datafusion::sql::{
    parser::Statement,
    sqlparser::ast::{Expr, PipeOperator, Query, Select, SelectItem, TableFactor, VisitMut, VisitorMut},
};

use super::using::{self, Scope};
use crate::{Error, Result};

/// Returns the scopes that have such joins.
pub(super) fn prepare(statement: &mut Statement) -> Result<Vec<Scope>> {
    let mut clauses = Clauses::default();
    match statement {
        Statement::Statement(statement) => match statement.visit(&mut clauses) {
            ControlFlow::Continue(()) => Ok(clauses.finished),
            ControlFlow::Break((clause, advice)) => {
                Err(Error::Invalid(format!("{clause} is not supported; {advice}")))
            }
        },
        Statement::Explain(explain) => prepare(&mut explain.statement),
        // They are refused later.
        Statement::CopyTo(_) | Statement::CreateExternalTable(_) | Statement::Reset(_) => Ok(Vec::new()),
    }
}

#[derive(Default)]
struct Clauses {
    current: Scope,
    around: Vec<Scope>,
    finished: Vec<Scope>,
}

impl VisitorMut for Clauses {
    /// A clause, and what to write instead.
    type Break = (&'static str, &'static str);

    fn post_visit_query(&mut self, query: &mut Query) -> ControlFlow<Self::Break> {
        let loses_keys =
            |step: &PipeOperator| matches!(step, PipeOperator::Join(join) if using::is_outer(join));
        if query.pipe_operators.iter().any(loses_keys) {
            return ControlFlow::Break(("an outer join with USING or NATURAL after `|>`", "write `ON`"));
        }
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expression: &mut Expr) -> ControlFlow<Self::Break> {
        if let Expr::Identifier(name) = expression {
            self.current.bare_names.push(name.clone());
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_select(&mut self, _: &mut Select) -> ControlFlow<Self::Break> {
        self.around.push(mem::take(&mut self.current));
        ControlFlow::Continue(())
    }

    fn post_visit_select(&mut self, select: &mut Select) -> ControlFlow<Self::Break> {
        if !select.connect_by.is_empty() {
            return ControlFlow::Break(("CONNECT BY", "write `WITH RECURSIVE`"));
        }
        for item in &select.projection {
            if let SelectItem::Wildcard(options) | SelectItem::QualifiedWildcard(_, options) = item
                && options.opt_ilike.is_some()
            {
                return ControlFlow::Break(("`* ILIKE`", "name the columns"));
            }
        }
        using::group_by_keys(select, &self.current.bare_names);
        select.from.iter_mut().for_each(|tables| using::nest(tables, &mut self.current));
        let scope = self.around.pop().map(|outer| mem::replace(&mut self.current, outer));
        self.finished.extend(scope.filter(|scope| !scope.joins.is_empty()));
        ControlFlow::Continue(())
    }

    fn post_visit_table_factor(&mut self, factor: &mut TableFactor) -> ControlFlow<Self::Break> {
        match factor {
            TableFactor::Table { with_ordinality: true, .. } => {
                ControlFlow::Break(("WITH ORDINALITY", "write `row_number() OVER (ORDER BY …)`"))
            }
            TableFactor::Table { partitions, .. } if !partitions.is_empty() => {
                ControlFlow::Break(("PARTITION after a table", "write `WHERE`"))
            }
            TableFactor::NestedJoin { table_with_joins, .. } => {
                using::nest(table_with_joins, &mut self.current);
                ControlFlow::Continue(())
            }
            _ => ControlFlow::Continue(()),
        }
    }
}
