//! Keeps corrections out of the names of result columns, and out of errors. For errors, and the `FILTER` and `ORDER BY` of a call, the
//! engine does not ask functions how they want to be named.

use std::{cmp::Reverse, sync::Arc};

use datafusion::{
    common::tree_node::{Transformed, TreeNode, TreeNodeRecursion},
    error::Result as EngineResult,
    logical_expr::{Expr, LogicalPlan, Projection, binary_expr},
};

use super::{arithmetic, decimals, kernel::Kernel, long_numbers::LongNumber};

/// The functions of corrections, and what stands between their arguments in a message. The name of a chain does not show its operators.
const ADDED_CALLS: [(&str, &str); 17] = [
    ("rounded_quotient", " /"),
    ("released_quotient", " /"),
    ("rounded_product", " *"),
    ("checked_arithmetic", " …"),
    ("as_released", ","),
    ("canonical", ","),
    ("digits", ","),
    ("exact_arithmetic", " …"),
    ("in_microseconds", ","),
    ("in_zone", ","),
    ("number_key", ","),
    ("opaque", ","),
    ("printable", ","),
    ("shift_in_zone", " +"),
    ("translate_pattern", ","),
    ("whole", ","),
    ("widen", ","),
];

/// Renames the columns of a plan that is not analyzed yet, if they show a correction.
pub(crate) fn with_written_names(plan: LogicalPlan) -> EngineResult<LogicalPlan> {
    let schema = plan.schema().clone();
    let is_in_a_name = |text: &str| schema.fields().iter().any(|field| field.name().contains(text));
    if !is_in_a_name(" FILTER (") && !is_in_a_name(" [") {
        return Ok(plan);
    }
    let mut texts: Vec<(String, String)> = Vec::new();
    plan.apply_with_subqueries(|operator| {
        operator.apply_expressions(|expression| {
            for clause in clauses(expression) {
                let written = clause.clone().transform_up(|part| Ok(as_written(part)))?;
                texts.extend(written.transformed.then(|| (clause.to_string(), written.data.to_string())));
            }
            Ok(TreeNodeRecursion::Continue)
        })
    })?;
    if texts.is_empty() {
        return Ok(plan);
    }
    // One clause can be a part of another.
    texts.sort_by_key(|(shown, _)| Reverse(shown.len()));
    let columns = schema.iter().map(|(table, field)| {
        let name = texts
            .iter()
            .fold(field.name().clone(), |name, (shown, written)| name.replace(shown.as_str(), written));
        Expr::from((table, field)).alias_qualified(table.cloned(), name)
    });
    Projection::try_new(columns.collect(), Arc::new(plan)).map(LogicalPlan::Projection)
}

/// An error message with `a / b` in place of `rounded_quotient(a, b)`, and likewise for the other functions.
pub(in crate::corrections) fn without_added_calls(message: &str) -> String {
    let mut text = String::new();
    // For each open bracket of such a call, its operator and where its current argument starts.
    let mut open: Vec<Option<(&str, usize)>> = Vec::new();
    for character in message.replace("checked_negate(", "-(").chars() {
        match (character, open.last().copied().flatten()) {
            ('(' | '[', _) => {
                let start = text.trim_end_matches(|last: char| last.is_alphanumeric() || last == '_').len();
                let call =
                    ADDED_CALLS.iter().find(|(name, _)| character == '(' && text.get(start..) == Some(*name));
                open.push(call.map(|(_, operator)| (*operator, start)));
                match call {
                    Some(_) => text.truncate(start),
                    None => text.push(character),
                }
            }
            (',' | ')', Some((operator, start))) => {
                open.pop();
                if text.get(start..).is_some_and(|argument| argument.contains(' ')) {
                    text.insert(start, '(');
                    text.push(')');
                }
                if character == ',' {
                    text.push_str(operator);
                    // A space follows the comma.
                    open.push(Some((operator, text.len() + 1)));
                }
            }
            (')' | ']', None) => {
                open.pop();
                text.push(character);
            }
            _ => text.push(character),
        }
    }
    text
}

/// The filter and the sort keys of an aggregate or a window function.
fn clauses(expression: &Expr) -> Vec<&Expr> {
    let (filter, order) = match expression {
        Expr::Alias(alias) => return clauses(&alias.expr),
        Expr::AggregateFunction(call) => (&call.params.filter, &call.params.order_by),
        Expr::WindowFunction(call) => (&call.params.filter, &call.params.order_by),
        _ => return Vec::new(),
    };
    order.iter().map(|key| &key.expr).chain(filter.as_deref()).collect()
}

/// Undoes what [`super::ChooseTypes`] does while a statement is planned.
fn as_written(part: Expr) -> Transformed<Expr> {
    if let Some(number) = LongNumber::of(&part).filter(|number| !number.has_extra_digits()) {
        return Transformed::yes(number.as_double());
    }
    let Expr::ScalarFunction(call) = &part else { return Transformed::no(part) };
    match (decimals::rounded_operator(&call.func), call.args.as_slice()) {
        (Some(operator), [left, right]) => {
            Transformed::yes(binary_expr(left.clone(), operator, right.clone()))
        }
        (None, [value]) if call.name() == arithmetic::Widen::NAME => Transformed::yes(value.clone()),
        _ => arithmetic::unchecked(part),
    }
}
