//! Refuses clauses that the engine parses and then ignores, and makes joins with `USING` plannable.

use std::{mem, ops::ControlFlow};

use datafusion::sql::{
    parser::Statement,
    sqlparser::ast::{
        Expr, PipeOperator, Query, Select, SelectItem, SetExpr, TableFactor, UnaryOperator, Visit, Visitor,
        VisitorMut, WindowSpec, WindowType,
    },
};

use super::using::{self, Scope};
use crate::{Error, Result, walk};

/// Returns the scopes that have such joins. See [`double_cast`] for `doubles_casts`.
pub(super) fn prepare(statement: &mut Statement, doubles_casts: bool) -> Result<Vec<Scope>> {
    let mut clauses = Clauses { doubles_casts, ..Clauses::default() };
    match statement {
        Statement::Statement(statement) => {
            let _: ControlFlow<()> = walk::visit_mut(statement, &mut clauses);
            clauses.refusal.map_or(Ok(clauses.finished), Err)
        }
        Statement::Explain(explain) => prepare(&mut explain.statement, doubles_casts),
        // They are refused later.
        Statement::CopyTo(_)
        | Statement::CreateExternalTable(_)
        | Statement::CreateExternalCatalog(_)
        | Statement::Reset(_) => Ok(Vec::new()),
    }
}

/// Refuses a window that extends a named one where the engine does not look the name up. All revisions do.
///
/// # Errors
/// The statement has one.
pub(super) fn check_windows(statement: &Statement) -> Result<()> {
    match statement {
        Statement::Explain(explain) => check_windows(&explain.statement),
        Statement::Statement(statement) if walk::visit(statement, &mut FindIgnoredWindow).is_break() => {
            Err(Error::Invalid(
                "a window after `DISTINCT ON` or `|>` cannot extend a named one; write its `PARTITION BY` and `ORDER BY` out".to_owned(),
            ))
        }
        _ => Ok(()),
    }
}

struct FindIgnoredWindow;

impl Visitor for FindIgnoredWindow {
    type Break = ();

    fn pre_visit_query(&mut self, query: &Query) -> ControlFlow<()> {
        find_extended_window(&query.pipe_operators)
    }

    fn pre_visit_select(&mut self, select: &Select) -> ControlFlow<()> {
        find_extended_window(&select.distinct)
    }
}

fn find_extended_window(clause: &impl Visit) -> ControlFlow<()> {
    walk::visit_expressions(clause, |part| match part {
        Expr::Function(call)
            if matches!(call.over, Some(WindowType::WindowSpec(WindowSpec { window_name: Some(_), .. }))) =>
        {
            ControlFlow::Break(())
        }
        _ => ControlFlow::Continue(()),
    })
}

/// Writes a cast twice, if the planner can put one of its own around it. The outer one can then be removed when the types are final.
fn double_cast(value: &mut Expr) {
    match value {
        // The planner drops a plus sign.
        Expr::Nested(inner) | Expr::UnaryOp { op: UnaryOperator::Plus, expr: inner } => double_cast(inner),
        Expr::Cast { .. } => {
            let written = value.clone();
            if let Expr::Cast { expr, .. } = value {
                **expr = written;
            }
        }
        _ => {}
    }
}

/// Applies [`double_cast`] to `VALUES`, and to the list of the recursive part of a query.
fn double_casts(rows: &mut SetExpr, is_recursive: bool) {
    match rows {
        SetExpr::Values(values) if !is_recursive => {
            values.rows.iter_mut().flat_map(|row| &mut row.content).for_each(double_cast);
        }
        SetExpr::SetOperation { left, right, .. } if !is_recursive => {
            double_casts(left, false);
            double_casts(right, false);
        }
        SetExpr::Query(query) if is_recursive => double_casts(&mut query.body, true),
        SetExpr::Select(select) if is_recursive => {
            for item in &mut select.projection {
                if let SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } = item {
                    double_cast(expr);
                }
            }
        }
        _ => {}
    }
}

#[derive(Default)]
struct Clauses {
    doubles_casts: bool,
    current: Scope,
    around: Vec<Scope>,
    finished: Vec<Scope>,
    /// Why the walk broke off.
    refusal: Option<Error>,
}

impl Clauses {
    fn refuse(&mut self, clause: &str, advice: &str) -> ControlFlow<()> {
        self.refusal = Some(Error::Invalid(format!("{clause} is not supported; {advice}")));
        ControlFlow::Break(())
    }
}

impl VisitorMut for Clauses {
    type Break = ();

    fn post_visit_query(&mut self, query: &mut Query) -> ControlFlow<Self::Break> {
        if self.doubles_casts {
            double_casts(&mut query.body, false);
            for table in query.with.iter_mut().filter(|with| with.recursive).flat_map(|it| &mut it.cte_tables)
            {
                if let SetExpr::SetOperation { right, .. } = table.query.body.as_mut() {
                    double_casts(right, true);
                }
            }
        }
        let loses_keys =
            |step: &PipeOperator| matches!(step, PipeOperator::Join(join) if using::is_outer(join));
        if query.pipe_operators.iter().any(loses_keys) {
            return self.refuse("an outer join with USING or NATURAL after `|>`", "write `ON`");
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
            return self.refuse("CONNECT BY", "write `WITH RECURSIVE`");
        }
        for item in &select.projection {
            if let SelectItem::Wildcard(options) | SelectItem::QualifiedWildcard(_, options) = item
                && options.opt_ilike.is_some()
            {
                return self.refuse("`* ILIKE`", "name the columns");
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
                self.refuse("WITH ORDINALITY", "write `row_number() OVER (ORDER BY …)`")
            }
            TableFactor::Table { partitions, .. } if !partitions.is_empty() => {
                self.refuse("PARTITION after a table", "write `WHERE`")
            }
            TableFactor::NestedJoin { table_with_joins, .. } => {
                using::nest(table_with_joins, &mut self.current);
                ControlFlow::Continue(())
            }
            _ => ControlFlow::Continue(()),
        }
    }
}
