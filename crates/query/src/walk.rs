//! Walks over syntax trees, compiled once for all visitors.
//!
//! sqlparser's walk is generic over its visitor, and covers hundreds of types. Each visitor or closure that is passed to it directly gets a
//! copy of all that code. These functions pass it only two types, which call the real visitor through a trait object.

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    Expr, GroupByExpr, Ident, ObjectName, OrderBy, OrderByExpr, Query, Select, Statement, TableFactor,
    ValueWithSpan, Visit, VisitMut, Visitor, VisitorMut,
};

/// Shows a visitor each part of a tree, until it breaks off.
pub(crate) fn visit(tree: &impl Visit, visitor: &mut dyn Visitor<Break = ()>) -> ControlFlow<()> {
    tree.visit(&mut DynamicVisitor(visitor))
}

/// Like [`visit`], for a visitor that changes the tree.
pub(crate) fn visit_mut(
    tree: &mut impl VisitMut,
    visitor: &mut dyn VisitorMut<Break = ()>,
) -> ControlFlow<()> {
    tree.visit(&mut DynamicVisitorMut(visitor))
}

/// Calls `inspect` with each expression, before its operands.
pub(crate) fn visit_expressions<B>(
    tree: &impl Visit,
    mut inspect: impl FnMut(&Expr) -> ControlFlow<B>,
) -> ControlFlow<B> {
    let mut outcome = ControlFlow::Continue(());
    let keep_outcome = |part: &Expr| inspect(part).map_break(|value| outcome = ControlFlow::Break(value));
    let _ = visit(tree, &mut ExpressionVisitor(keep_outcome));
    outcome
}

/// Calls `rewrite` with each expression, after its operands.
pub(crate) fn visit_expressions_mut<B>(
    tree: &mut impl VisitMut,
    mut rewrite: impl FnMut(&mut Expr) -> ControlFlow<B>,
) -> ControlFlow<B> {
    let mut outcome = ControlFlow::Continue(());
    let keep_outcome = |part: &mut Expr| rewrite(part).map_break(|value| outcome = ControlFlow::Break(value));
    let _ = visit_mut(tree, &mut ExpressionVisitor(keep_outcome));
    outcome
}

struct ExpressionVisitor<F>(F);

impl<F: FnMut(&Expr) -> ControlFlow<()>> Visitor for ExpressionVisitor<F> {
    type Break = ();

    fn pre_visit_expr(&mut self, part: &Expr) -> ControlFlow<()> {
        (self.0)(part)
    }
}

impl<F: FnMut(&mut Expr) -> ControlFlow<()>> VisitorMut for ExpressionVisitor<F> {
    type Break = ();

    fn post_visit_expr(&mut self, part: &mut Expr) -> ControlFlow<()> {
        (self.0)(part)
    }
}

struct DynamicVisitor<'a>(&'a mut dyn Visitor<Break = ()>);

struct DynamicVisitorMut<'a>(&'a mut dyn VisitorMut<Break = ()>);

/// Implements both traits by passing each call on. Clippy fails if a later sqlparser has a method that is not listed.
macro_rules! forward_visits {
    ($($part:ty: $($method:ident),+;)+) => {
        #[deny(clippy::missing_trait_methods)]
        impl Visitor for DynamicVisitor<'_> {
            type Break = ();

            $($(fn $method(&mut self, part: &$part) -> ControlFlow<()> {
                self.0.$method(part)
            })+)+
        }

        #[deny(clippy::missing_trait_methods)]
        impl VisitorMut for DynamicVisitorMut<'_> {
            type Break = ();

            $($(fn $method(&mut self, part: &mut $part) -> ControlFlow<()> {
                self.0.$method(part)
            })+)+
        }
    };
}

forward_visits! {
    Expr: pre_visit_expr, post_visit_expr;
    GroupByExpr: pre_visit_group_by, post_visit_group_by;
    Ident: pre_visit_ident, post_visit_ident;
    ObjectName: pre_visit_relation, post_visit_relation;
    OrderBy: pre_visit_order_by, post_visit_order_by;
    OrderByExpr: pre_visit_order_by_expr, post_visit_order_by_expr;
    Query: pre_visit_query, post_visit_query;
    Select: pre_visit_select, post_visit_select;
    Statement: pre_visit_statement, post_visit_statement;
    TableFactor: pre_visit_table_factor, post_visit_table_factor;
    ValueWithSpan: pre_visit_value, post_visit_value;
}
