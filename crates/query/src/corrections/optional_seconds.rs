//! Lets constant times end with their minutes, as in `'2024-03-01 12:30'`. The query engine needs seconds, so they are added.
//!
//! A text with a type is completed in the statement, because the arguments of tables are computed while it is planned. Only the plan shows
//! which other texts and parameters are times.
//!
//! Deliberately absent: texts in columns, for which `to_timestamp` takes a format.

use std::ops::ControlFlow;

use arrow::datatypes::DataType;
use datafusion::{
    common::tree_node::{Transformed, TreeNode},
    error::Result as EngineResult,
    logical_expr::{Cast, Expr, LogicalPlan, expr_rewriter::NamePreserver, lit},
    optimizer::{ApplyOrder, OptimizerConfig, OptimizerRule},
    sql::{
        parser::Statement,
        sqlparser::ast::{self, Value, ValueWithSpan},
    },
};

use crate::walk::visit_expressions_mut;

/// Returns a time with its seconds, or `None` if the text is not a time that lacks them.
pub(crate) fn with_seconds(text: &str) -> Option<String> {
    const SHAPE: &str = "0000-00-00 00:00";
    let (start, zone) = text.split_at_checked(SHAPE.len())?;
    let fits = |(byte, shape): (u8, u8)| match shape {
        b'0' => byte.is_ascii_digit(),
        b' ' => b" Tt".contains(&byte),
        _ => byte == shape,
    };
    let ends = zone.is_empty() || zone.starts_with(['Z', 'z', '+', '-', ' ']);
    (ends && start.bytes().zip(SHAPE.bytes()).all(fits)).then(|| format!("{start}:00{zone}"))
}

/// Completes the texts that a statement calls times.
pub(crate) fn add_seconds(statement: &mut Statement) {
    match statement {
        Statement::Statement(statement) => {
            let _: ControlFlow<()> = visit_expressions_mut(statement, |expression| {
                if let Some(Value::SingleQuotedString(text)) = time_in(expression).map(|time| &mut time.value)
                    && let Some(complete) = with_seconds(text)
                {
                    *text = complete;
                }
                ControlFlow::Continue(())
            });
        }
        Statement::Explain(explain) => add_seconds(&mut explain.statement),
        // They are refused.
        Statement::CopyTo(_) | Statement::CreateExternalTable(_) | Statement::Reset(_) => {}
    }
}

/// The constant of `TIMESTAMP '…'`, of a cast to a time, or before `AT TIME ZONE`.
fn time_in(expression: &mut ast::Expr) -> Option<&mut ValueWithSpan> {
    let inner = match expression {
        ast::Expr::TypedString(ast::TypedString {
            data_type: ast::DataType::Timestamp(..), value, ..
        }) => {
            return Some(value);
        }
        ast::Expr::Cast { expr, data_type: ast::DataType::Timestamp(..), .. } => expr,
        ast::Expr::AtTimeZone { timestamp, .. } => timestamp,
        _ => return None,
    };
    if let ast::Expr::Value(value) = inner.as_mut() { Some(value) } else { None }
}

/// Completes the texts that a plan converts to times. It must come before the rules of the engine, which convert them.
#[derive(Debug)]
pub(crate) struct OptionalSeconds;

impl OptimizerRule for OptionalSeconds {
    fn name(&self) -> &str {
        "optional_seconds"
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        Some(ApplyOrder::BottomUp)
    }

    fn rewrite(&self, plan: LogicalPlan, _: &dyn OptimizerConfig) -> EngineResult<Transformed<LogicalPlan>> {
        let names = NamePreserver::new(&plan);
        let complete = |expression: Expr| {
            // Names take long to compute.
            if !expression.exists(|part| Ok(completed(part).is_some()))? {
                return Ok(Transformed::no(expression));
            }
            let name = names.save(&expression);
            let changed = complete_times(expression)?;
            Ok(changed.update_data(|expression| name.restore(expression)))
        };
        plan.map_expressions(|expression| match expression {
            // Each of its members is a column with a name.
            Expr::GroupingSet(_) => expression.map_children(complete),
            _ => complete(expression),
        })
    }
}

/// Completes the texts that an expression converts to times.
pub(super) fn complete_times(expression: Expr) -> EngineResult<Transformed<Expr>> {
    expression.transform_up(|part| Ok(completed(&part).map_or(Transformed::no(part), Transformed::yes)))
}

/// The same cast with seconds, if it converts a text without them to a time.
fn completed(part: &Expr) -> Option<Expr> {
    let Expr::Cast(Cast { expr, field }) = part else { return None };
    let (Expr::Literal(value, _), DataType::Timestamp(..)) = (expr.as_ref(), field.data_type()) else {
        return None;
    };
    let text = with_seconds(value.try_as_str()??)?;
    Some(Expr::Cast(Cast::new_from_field(Box::new(lit(text)), field.clone())))
}
