//! The wrong simplifications of `DataFusion` 55, which the first revision keeps. Each runs before the present simplifier of the engine.

use std::sync::Arc;

use arrow::{
    array::{ArrayRef, AsArray, StringArray},
    compute::cast,
    datatypes::{DECIMAL128_MAX_PRECISION, DECIMAL256_MAX_PRECISION, DataType, Float64Type, Int64Type},
};
use datafusion::{
    common::{
        DFSchema, ScalarValue,
        tree_node::{Transformed, TreeNode},
    },
    error::Result as EngineResult,
    logical_expr::{
        BinaryExpr, Cast, Expr, ExprSchemable, Operator, TryCast, binary_expr, lit,
        utils::{conjunction, split_binary, split_conjunction},
    },
};

use crate::corrections::{
    released::comparisons::{constant, constants, without_casts},
    scalar::{kernel::Kernel, replace, varies},
};

/// The engine compares a column with the items of a list one by one if it has at most so many.
const SHORT_LIST: usize = 3;

/// Makes the mistakes in a coerced expression.
pub(super) fn simplify(expression: Expr, schema: &DFSchema) -> EngineResult<Transformed<Expr>> {
    expression.transform_up(|part| {
        let changed = mistaken(&part, schema).or_else(|| without_casts(&part, schema, |_, _| true));
        Ok(changed.map_or(Transformed::no(part), Transformed::yes))
    })
}

/// Makes -0.0 differ from 0.0 in the lists after `IN` that were searched by their bits. It runs after the simplifier, which makes lists.
pub(super) fn compare_bits(expression: Expr, schema: &DFSchema) -> EngineResult<Transformed<Expr>> {
    expression.transform_up(|mut part| {
        let Expr::InList(test) = &mut part else { return Ok(Transformed::no(part)) };
        let is_short =
            test.list.len() == 1 || (test.list.len() <= SHORT_LIST && test.expr.try_as_col().is_some());
        if is_short || !test.expr.get_type(schema).is_ok_and(|found| found.is_floating()) {
            return Ok(Transformed::no(part));
        }
        for value in test.list.iter_mut().chain([test.expr.as_mut()]) {
            replace(value, |value| Bits.call(value));
        }
        Ok(Transformed::yes(part))
    })
}

fn mistaken(part: &Expr, schema: &DFSchema) -> Option<Expr> {
    match part {
        // The pattern was searched as a regular expression. `.*?` matches like `.*`, but is not simplified.
        Expr::SimilarTo(test) => {
            let operator = if test.negated { Operator::RegexNotMatch } else { Operator::RegexMatch };
            let pattern = if matches_all(&test.pattern) { lit(".*?") } else { (*test.pattern).clone() };
            let pattern = pattern.cast_to(&test.expr.get_type(schema).ok()?, schema).ok()?;
            Some(binary_expr((*test.expr).clone(), operator, pattern))
        }
        Expr::ScalarFunction(call) if call.name() == "regexp_like" => match call.args.as_slice() {
            [text, pattern] if matches_all(pattern) && varies(text) => Some(text.clone().is_not_null()),
            _ => None,
        },
        Expr::Cast(Cast { expr, field }) | Expr::TryCast(TryCast { expr, field })
            if field.data_type().is_string() =>
        {
            let text = FirstDigits::for_value(expr, schema)?.call((**expr).clone());
            text.cast_to(field.data_type(), schema).ok()
        }
        Expr::Negative(value) if is_and_or(value) && varies(value) => Some(negated(value)),
        Expr::BinaryExpr(both) => of_operator(both, schema),
        _ => None,
    }
}

fn of_operator(BinaryExpr { left, op, right }: &BinaryExpr, schema: &DFSchema) -> Option<Expr> {
    let zero = || ScalarValue::new_zero(&left.get_type(schema).ok()?).ok().map(lit);
    let minus_one = || ScalarValue::new_negative_one(&left.get_type(schema).ok()?).ok().map(lit);
    let is_never_null = |value: &Expr| value.nullable(schema).is_ok_and(|is_nullable| !is_nullable);
    // A minus was taken for the complement of all bits.
    let is_complement = || {
        let negates = |one: &Expr, other: &Expr| matches!(one, Expr::Negative(value) if **value == *other);
        (negates(left, right) || negates(right, left)) && varies(left) && is_never_null(left)
    };
    match op {
        Operator::RegexMatch | Operator::RegexIMatch if matches_all(right) && varies(left) => {
            Some((**left).clone().is_not_null())
        }
        Operator::Modulo => {
            let divisor = constant(right).filter(|divisor| divisor.data_type().is_decimal())?;
            let is_one = ScalarValue::new_one(&divisor.data_type()).is_ok_and(|one| one == divisor);
            if is_one && varies(left) && is_never_null(left) { zero() } else { None }
        }
        Operator::BitwiseXor if left == right && varies(left) => zero(),
        Operator::BitwiseXor
            if let Some(rest) = without_term(left, right).or_else(|| without_term(right, left)) =>
        {
            Some(rest)
        }
        Operator::BitwiseAnd if is_complement() => zero(),
        Operator::BitwiseOr | Operator::BitwiseXor if is_complement() => minus_one(),
        Operator::Or => of_disjoint_lists(left, right),
        _ => None,
    }
}

/// `(a NOT IN (1, 2) AND ok) OR (a NOT IN (3, 4) AND ok)` was `ok`, even if `a` is null.
fn of_disjoint_lists(left: &Expr, right: &Expr) -> Option<Expr> {
    let of_right = split_conjunction(right);
    if of_right.len() < 2 {
        return None;
    }
    let (common, own): (Vec<_>, Vec<_>) =
        split_conjunction(left).into_iter().partition(|term| of_right.contains(term));
    let other: Vec<_> = of_right.into_iter().filter(|term| !common.contains(term)).collect();
    let ([Expr::InList(one)], [Expr::InList(other)]) = (&own[..], &other[..]) else { return None };
    let (first, second) = (constants(&one.list)?, constants(&other.list)?);
    let are_disjoint = first.iter().all(|item| !second.contains(item));
    if !(one.negated && other.negated && one.expr == other.expr && are_disjoint) {
        return None;
    }
    conjunction(common.into_iter().cloned())
}

/// `a ^ b ^ a` was `b`, even if `a` is null. Returns `None` unless a chain of `^` has the term once.
fn without_term(chain: &Expr, term: &Expr) -> Option<Expr> {
    let (equal, rest): (Vec<_>, Vec<_>) =
        split_binary(chain, Operator::BitwiseXor).into_iter().partition(|other| *other == term);
    if equal.len() == 1 && varies(term) {
        rest.into_iter().cloned().reduce(|one, other| one ^ other)
    } else {
        None
    }
}

fn is_and_or(value: &Expr) -> bool {
    matches!(value, Expr::BinaryExpr(BinaryExpr { op: Operator::BitwiseAnd | Operator::BitwiseOr, .. }))
}

/// `-(a & b)` was `-a | -b`.
fn negated(value: &Expr) -> Expr {
    match value {
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::BitwiseAnd, right }) => {
            negated(left) | negated(right)
        }
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::BitwiseOr, right }) => {
            negated(left) & negated(right)
        }
        Expr::Negative(positive) => (**positive).clone(),
        other => -other.clone(),
    }
}

fn matches_all(pattern: &Expr) -> bool {
    constant(pattern).is_some_and(|pattern| pattern.try_as_str().flatten() == Some(".*"))
}

/// Prints no more digits of a decimal than its type has. Arithmetic can exceed those, and then the last digits were left out.
#[derive(Debug, PartialEq, Eq, Hash)]
struct FirstDigits {
    precision: u8,
    scale: u8,
}

impl FirstDigits {
    /// Returns `None` unless a value is a decimal whose type could not grow.
    fn for_value(value: &Expr, schema: &DFSchema) -> Option<Self> {
        match value.get_type(schema).ok()? {
            DataType::Decimal128(precision @ DECIMAL128_MAX_PRECISION, scale)
            | DataType::Decimal256(precision @ DECIMAL256_MAX_PRECISION, scale) => {
                Some(Self { precision, scale: u8::try_from(scale).ok()? })
            }
            _ => None,
        }
    }

    fn cut(&self, text: &str) -> String {
        let mut digits = text.replace('.', "");
        let length = usize::from(self.precision) + usize::from(text.starts_with('-'));
        if digits.len() <= length || text.trim_start_matches('-').starts_with('0') {
            return text.to_owned();
        }
        digits.truncate(length);
        if self.scale > 0 {
            digits.insert(length - usize::from(self.scale), '.');
        }
        digits
    }
}

impl Kernel for FirstDigits {
    const NAME: &'static str = "as_released";
    const IS_UNNAMED: bool = true;

    fn return_type(&self, _: &DataType) -> DataType {
        DataType::Utf8
    }

    fn compute(&self, values: &ArrayRef) -> EngineResult<ArrayRef> {
        let texts = cast(values, &DataType::Utf8)?;
        let cut = texts.as_string::<i32>().iter().map(|text| text.map(|text| self.cut(text)));
        Ok(Arc::new(cut.collect::<StringArray>()))
    }
}

/// The bits of a float.
#[derive(Debug, PartialEq, Eq, Hash)]
struct Bits;

impl Kernel for Bits {
    const NAME: &'static str = "bits";

    fn return_type(&self, _: &DataType) -> DataType {
        DataType::Int64
    }

    fn compute(&self, values: &ArrayRef) -> EngineResult<ArrayRef> {
        let doubles = cast(values, &DataType::Float64)?;
        let bits = |value: f64| value.to_bits().cast_signed();
        Ok(Arc::new(doubles.as_primitive::<Float64Type>().unary::<_, Int64Type>(bits)))
    }
}
