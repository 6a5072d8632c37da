//! Syntax that the parser reads wrongly, or that the planner ignores.

use std::ops::ControlFlow;

use datafusion::sql::{
    parser::Statement,
    sqlparser::{
        ast::{Expr, TableFactor, Visit, Visitor},
        dialect::{Dialect, GenericDialect, Precedence},
        keywords::Keyword::{DISTINCT, FROM, IS, NOT},
        parser::{Parser, ParserError},
    },
};

use crate::{Error, Result};

/// Parses `IS [NOT] DISTINCT FROM`, if that comes next. The parser would take a following `AND` or `OR` into the right operand.
pub(crate) fn distinct_from(parser: &mut Parser<'_>, left: &Expr) -> Option<Result<Expr, ParserError>> {
    let operator = if parser.parse_keywords(&[IS, DISTINCT, FROM]) {
        Expr::IsDistinctFrom
    } else if parser.parse_keywords(&[IS, NOT, DISTINCT, FROM]) {
        Expr::IsNotDistinctFrom
    } else {
        return None;
    };
    let precedence = GenericDialect.prec_value(Precedence::And);
    Some(parser.parse_subexpr(precedence).map(|right| operator(left.clone().into(), right.into())))
}

/// Refuses `TABLESAMPLE`, for which the engine returns all rows.
///
/// # Errors
/// The statement has it.
pub(crate) fn refuse_samples(statement: &Statement) -> Result<()> {
    match statement {
        Statement::Explain(explain) => refuse_samples(&explain.statement),
        Statement::Statement(statement) if statement.visit(&mut FindSample).is_break() => Err(Error::Invalid(
            "TABLESAMPLE is not supported; write `WHERE random() < 0.1`, or `WHERE id % 10 = 0` for the same rows each time".to_owned(),
        )),
        _ => Ok(()),
    }
}

struct FindSample;

impl Visitor for FindSample {
    type Break = ();

    fn pre_visit_table_factor(&mut self, table: &TableFactor) -> ControlFlow<()> {
        match table {
            TableFactor::Table { sample: Some(_), .. } | TableFactor::Derived { sample: Some(_), .. } => {
                ControlFlow::Break(())
            }
            _ => ControlFlow::Continue(()),
        }
    }
}
