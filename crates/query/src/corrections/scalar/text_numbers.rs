//! Compares a number in a text, such as a field of JSON, by its value. This begins with the sixth revision.
//!
//! The engine converts a text to the type of the number beside it. So `'7.5'` fails beside an integer, and is rounded beside a decimal. No
//! type holds every number of JSON, so all operands become [keys](NumberKey) instead. This applies to any text but a constant, because a
//! field of JSON is a plain text once it has passed through a subquery or another feature.
//!
//! `added_sql.py` in `lineate-evidence` repeats [`compare_as_numbers`].

use std::{borrow::Cow, sync::Arc};

use arrow::{
    array::{ArrayRef, AsArray, Int64Array, StringArray},
    compute,
    datatypes::DataType,
};
use datafusion::{
    common::{
        DFSchema, exec_datafusion_err, exec_err,
        tree_node::{Transformed, TreeNode},
        utils::take_function_args,
    },
    error::Result as EngineResult,
    logical_expr::{Expr, ExprSchemable, LogicalPlan, Operator, Projection, cast, lit},
};

use super::{alternatives, compared, kernel::Kernel, replace};
use crate::additions::{
    self,
    function::{Function, Parameter},
};

/// The functions behind `->`, which leave a string in its quotes, and those behind `->>`.
const JSON_VALUES: [&str; 2] = ["json_field", "json_extract"];
const JSON_TEXTS: [&str; 2] = ["json_field_string", "json_extract_string"];
/// Makes the power of ten of any number positive, with at most 11 digits.
const POWER_OFFSET: i64 = 50_000_000_000;

/// Whether a value of JSON precedes another one (-1), equals it (0) or follows it (1). Statements cannot call it.
static FIELD_ORDER: Function = Function {
    name: "field_order",
    usage: "`field_order` takes two values of JSON",
    parameters: &[Parameter::Text, Parameter::Text],
    result: |_| DataType::Int64,
    compute: order_fields,
};

#[derive(Clone, Copy, PartialEq, Eq)]
enum OperandKind {
    Text,
    /// Null, or a text in quotes. The engine converts it once, so `id = '7'` still finds a row by its key.
    Constant,
    /// An integer or a decimal.
    Exact,
    Float,
    /// A call that returns either a text or an exact number, such as `coalesce(doc ->> 'a', 0)`.
    Choice,
    Other,
}

impl OperandKind {
    fn of(operand: &Expr, schema: &DFSchema) -> Self {
        if is_choice(operand, schema) {
            return Self::Choice;
        }
        match operand.get_type(schema) {
            Ok(found) if found.is_null() || (found.is_string() && is_constant(operand)) => Self::Constant,
            Ok(found) if found.is_string() => Self::Text,
            Ok(found) if found.is_integer() || found.is_decimal() => Self::Exact,
            Ok(found) if found.is_floating() => Self::Float,
            _ => Self::Other,
        }
    }
}

/// Corrects all comparisons of an expression, by the types that their operands have before they are coerced.
pub(crate) fn with_compared_numbers(planned: Expr, schema: &DFSchema) -> EngineResult<Expr> {
    Ok(planned.transform_down(|part| Ok(Transformed::yes(compare_as_numbers(part, schema))))?.data)
}

/// Corrects only those comparisons that the checker of certificates is sure to find. It misses `ANY` and `ALL`, which the engine plans as
/// comparisons with the least or the greatest item.
pub(crate) fn with_numbers_of_checker(planned: Expr, schema: &DFSchema) -> EngineResult<Expr> {
    let corrected = planned.transform_down(|mut part| {
        let is_missed = compared(&mut part).iter().any(|operand| calls(operand, &["array_min", "array_max"]));
        Ok(Transformed::yes(if is_missed { part } else { compare_as_numbers(part, schema) }))
    });
    Ok(corrected?.data)
}

/// Whether a part is a call of `->` or `->>`, or of their functions.
pub(in crate::corrections) fn is_json_field(part: &Expr) -> bool {
    calls(part, &JSON_VALUES) || calls(part, &JSON_TEXTS)
}

/// Corrects a comparison with a [choice](OperandKind::Choice). That must precede the coercion of its operands, which casts the text.
pub(super) fn compare_choices(mut part: Expr, schema: &DFSchema) -> Expr {
    let has_choice = compared(&mut part).iter().any(|operand| is_choice(operand, schema));
    if has_choice { compare_as_numbers(part, schema) } else { part }
}

/// Corrects a comparison of a text with an exact number, or of fields of JSON with each other.
pub(super) fn compare_as_numbers(mut part: Expr, schema: &DFSchema) -> Expr {
    let is_ordering = match &part {
        Expr::BinaryExpr(both) => {
            matches!(both.op, Operator::Lt | Operator::LtEq | Operator::Gt | Operator::GtEq)
        }
        other => matches!(other, Expr::Between(_)),
    };
    let operands = compared(&mut part);
    let are_fields = operands.iter().all(|operand| calls(operand, &JSON_VALUES));
    // After `->>`, equality stays that of texts: the strings "007" and "7" are different ids.
    if is_ordering && !are_fields && operands.iter().all(|operand| is_json_field(operand)) {
        compare_with_first(operands);
        return part;
    }
    let kinds: Vec<OperandKind> = operands.iter().map(|operand| OperandKind::of(operand, schema)).collect();
    let needs_keys = are_fields || mixes_text_and_exact(&kinds);
    for (operand, kind) in operands.into_iter().zip(&kinds) {
        if needs_keys {
            convert(operand, schema, &|value| NumberKey { allows_text: are_fields }.call(value));
        } else if *kind == OperandKind::Choice && kinds.contains(&OperandKind::Float) {
            convert(operand, schema, &|value| cast(value, DataType::Float64));
        }
    }
    part
}

/// Turns `a < b` into `0 < field_order(b, a)`, and likewise both bounds of `BETWEEN`. Keys would not do, because the order depends on both.
fn compare_with_first(fields: Vec<&mut Expr>) {
    let mut fields = fields.into_iter();
    let Some(first) = fields.next() else { return };
    let first = with_quotes(std::mem::replace(first, lit(0_i64)));
    for field in fields {
        replace(field, |other| FIELD_ORDER.registered().call(vec![with_quotes(other), first.clone()]));
    }
}

/// Turns `->>` into `->`, whose result tells a string from a number.
fn with_quotes(mut field: Expr) -> Expr {
    if let Expr::ScalarFunction(call) = &mut field {
        let name = call.name().trim_end_matches("_string").to_owned();
        if let Some(quoting) = additions::functions().find(|function| function.name() == name) {
            call.func = quoting;
        }
    }
    field
}

fn order_fields(arguments: &[ArrayRef]) -> EngineResult<ArrayRef> {
    let [lefts, rights] = take_function_args("field_order", arguments)?;
    let pairs = lefts.as_string::<i32>().iter().zip(rights.as_string::<i32>().iter());
    let orders = pairs.map(|pair| match pair {
        (None | Some("null"), _) | (_, None | Some("null")) => Ok(None),
        (Some(left), Some(right)) => order_of(left, right).map(Some),
    });
    Ok(Arc::new(orders.collect::<EngineResult<Int64Array>>()?))
}

/// Two strings have the order of texts even if they look like numbers, as a postcode or a year can.
fn order_of(left: &str, right: &str) -> EngineResult<i64> {
    let are_strings = left.starts_with('"') && right.starts_with('"');
    let left = without_quotes(left)?;
    let right = without_quotes(right)?;
    let keys = if are_strings { None } else { key_of(&left).zip(key_of(&right)) };
    let order = keys.map_or_else(|| left.cmp(&right), |(left_key, right_key)| left_key.cmp(&right_key));
    Ok(order as i64)
}

fn without_quotes(value: &str) -> EngineResult<Cow<'_, str>> {
    if !value.starts_with('"') {
        return Ok(Cow::Borrowed(value));
    }
    let text = serde_json::from_str::<String>(value)
        .map_err(|cause| exec_datafusion_err!("a text is not JSON: {cause}"))?;
    Ok(Cow::Owned(text))
}

/// Corrects `IN (SELECT …)` with a text on one side and an exact number on the other.
pub(super) fn compare_with_subquery(mut part: Expr, schema: &DFSchema) -> EngineResult<Expr> {
    let Expr::InSubquery(test) = &mut part else { return Ok(part) };
    let rows = Arc::clone(&test.subquery.subquery);
    let Some(column) = rows.schema().columns().into_iter().next().map(Expr::Column) else { return Ok(part) };
    let kinds = [OperandKind::of(&test.expr, schema), OperandKind::of(&column, rows.schema())];
    if mixes_text_and_exact(&kinds) {
        let key = |value: Expr| NumberKey { allows_text: false }.call(value);
        convert(&mut test.expr, schema, &key);
        let keys = Projection::try_new(vec![key(column).alias("__number_key")], rows)?;
        test.subquery.subquery = Arc::new(LogicalPlan::Projection(keys));
    }
    Ok(part)
}

/// Whether the engine would convert a text among some operands to an integer or a decimal.
fn mixes_text_and_exact(kinds: &[OperandKind]) -> bool {
    use OperandKind::{Choice, Exact, Float, Other, Text};
    let has = |kind: OperandKind| kinds.contains(&kind);
    let is_mixed = has(Choice) || (has(Text) && has(Exact));
    is_mixed && !has(Float) && !has(Other)
}

fn is_choice(operand: &Expr, schema: &DFSchema) -> bool {
    // `CASE` and `nvl` already return texts if one of their values is a text.
    if !calls(operand, &["coalesce", "nullif", "greatest", "least"]) {
        return false;
    }
    let kinds: Vec<OperandKind> =
        alternatives(operand).into_iter().map(|value| OperandKind::of(value, schema)).collect();
    mixes_text_and_exact(&kinds)
}

fn is_constant(operand: &Expr) -> bool {
    match operand {
        Expr::Cast(converted) => is_constant(&converted.expr),
        Expr::Alias(alias) => is_constant(&alias.expr),
        other => matches!(other, Expr::Literal(..) | Expr::Placeholder(_)),
    }
}

fn calls(operand: &Expr, functions: &[&str]) -> bool {
    matches!(operand, Expr::ScalarFunction(call) if functions.contains(&call.name()))
}

/// Converts an operand, or each argument of a choice.
fn convert(operand: &mut Expr, schema: &DFSchema, conversion: &dyn Fn(Expr) -> Expr) {
    if !is_choice(operand, schema) {
        replace(operand, conversion);
    } else if let Expr::ScalarFunction(call) = operand {
        for argument in &mut call.args {
            convert(argument, schema, conversion);
        }
    }
}

/// Turns numbers, and texts with numbers, into texts that have the order of these numbers.
#[derive(Debug, PartialEq, Eq, Hash)]
struct NumberKey {
    /// Whether other texts follow all numbers, instead of failing.
    allows_text: bool,
}

impl Kernel for NumberKey {
    const NAME: &'static str = "number_key";

    fn return_type(&self, _: &DataType) -> DataType {
        DataType::Utf8
    }

    fn compute(&self, values: &ArrayRef) -> EngineResult<ArrayRef> {
        let key = |text: &str| -> EngineResult<String> {
            match key_of(text) {
                Some(key) => Ok(key),
                None if self.allows_text => Ok(format!("3{text}")),
                None => exec_err!(
                    "a text that is compared with a number is not a number; write `TRY_CAST(… AS DOUBLE)` to make it null"
                ),
            }
        };
        let texts = compute::cast(values.as_ref(), &DataType::Utf8)?;
        let keys = texts.as_string::<i32>().iter().map(|text| text.map(key).transpose());
        Ok(Arc::new(keys.collect::<EngineResult<StringArray>>()?))
    }
}

/// The sign of a number (0, 1 or 2), its power of ten, and its significant digits. `None` if the text is not a number.
fn key_of(text: &str) -> Option<String> {
    let number = text.trim_ascii();
    let unsigned = number.strip_prefix(['-', '+']).unwrap_or(number);
    let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
    let exponent = exponent.parse::<i32>().ok()?;
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let digits = [whole, fraction].concat();
    if digits.is_empty() || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let significant = digits.trim_start_matches('0');
    if significant.is_empty() {
        return Some("1".to_owned());
    }
    let power = POWER_OFFSET + i64::from(exponent) + significant.len() as i64 - fraction.len() as i64;
    let magnitude = format!("{power}{}", significant.trim_end_matches('0'));
    if !number.starts_with('-') {
        return Some(format!("2{magnitude}"));
    }
    // Negative numbers have the opposite order. The `~` follows all digits, so that -1 follows -1.5.
    let inverted: String = magnitude.bytes().map(|digit| char::from(b'9' - digit + b'0')).collect();
    Some(format!("0{inverted}~"))
}

#[cfg(test)]
mod tests {
    use super::key_of;

    #[test]
    fn keys_have_the_order_of_their_numbers() {
        let mut numbers: Vec<(i128, String)> = Vec::new();
        for digits in [0, 1, 9, 10, 15, 19, 100, 101, 1 << 53, (1 << 53) + 1, i128::from(u64::MAX)] {
            for (sign, factor) in [("", 1_i128), ("-", -1), (" +0", 1)] {
                let hundredths = factor * digits;
                numbers.push((hundredths, format!("{sign}{}.{:02}", digits / 100, digits % 100)));
                numbers.push((hundredths * 10, format!("{sign}{digits}e-1")));
                numbers.push((hundredths * 100, format!("{sign}{digits}")));
                numbers.push((hundredths * 1000, format!("{sign}{digits}.0E+1")));
            }
        }
        for (left, left_text) in &numbers {
            for (right, right_text) in &numbers {
                let found = key_of(left_text).expect(left_text).cmp(&key_of(right_text).expect(right_text));
                assert_eq!(found, left.cmp(right), "{left_text} and {right_text}");
            }
        }
        for text in ["", ".", "-", "--1", "1e", "e1", "1.2.3", "NaN", "true", "\"1\"", "1e9999999999"] {
            assert_eq!(key_of(text), None, "{text}");
        }
    }
}
