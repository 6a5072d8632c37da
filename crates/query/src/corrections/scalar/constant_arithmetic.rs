//! Computes arithmetic on constants exactly, if its result is compared with a decimal. As doubles, `0.06 + 0.01` is less than 0.07, so
//! `discount <= 0.06 + 0.01` would lose the rows with that discount.
//!
//! No revision has this correction, because it would change the values of stored definitions. Ad hoc queries get it, including those
//! of checks and monitors, and `apply` warns about a definition that it would change.

use arrow::datatypes::DECIMAL128_MAX_PRECISION;
use bigdecimal::{BigDecimal, Zero};
use datafusion::{
    common::{DFSchema, ScalarValue, tree_node::Transformed},
    logical_expr::{Expr, ExprSchemable, Operator},
};

use super::{
    alternatives, chain_of, compared,
    exact_constants::is_long_decimal,
    long_numbers::{DOUBLE_DIGITS, LongNumber, as_written},
    mixed_numbers::arguments,
};

/// Corrects the operands that a part compares. They are not coerced yet.
pub(crate) fn correct(mut part: Expr, schema: &DFSchema) -> Transformed<Expr> {
    let is_nullif = matches!(&part, Expr::ScalarFunction(call) if call.name() == "nullif");
    let operands = if is_nullif { arguments(&mut part) } else { compared(&mut part) };
    // Types are slow to find, so this is asked first.
    if !operands.iter().flat_map(|operand| choices(operand)).any(is_arithmetic) {
        return Transformed::no(part);
    }
    // The first operand is compared with each of the others. A float on either side keeps the arithmetic of floats.
    let is_float = |operand: &&mut Expr| has_computed_float(operand, schema);
    if is_float(&operands[0])
        || operands[1..].iter().all(is_float)
        || !operands.iter().any(|it| is_decimal(it, schema))
    {
        return Transformed::no(part);
    }
    // Decimals could overflow where floats do not: as the result of `nullif`, or beside a bound such as 1e100.
    let is_huge =
        |it: &Expr| LongNumber::of(it).is_some_and(|it| it.digits().whole > DECIMAL128_MAX_PRECISION.into());
    let is_long = |it: &Expr| it.get_type(schema).is_ok_and(|found| is_long_decimal(&found));
    let needs_digits =
        !is_nullif && operands.iter().any(|it| is_long(it)) && !operands.iter().any(|it| is_huge(it));
    let is_changed = operands.into_iter().fold(false, |changed, it| make_exact(it, needs_digits) | changed);
    Transformed::new_transformed(part, is_changed)
}

/// Whether a value is arithmetic on constants that [`correct`] can replace.
pub(crate) fn is_arithmetic(value: &Expr) -> bool {
    results(value).is_some()
}

/// The values that an operand can return: those of a `CASE`, a `coalesce` and the like, or else the operand itself.
fn choices(operand: &Expr) -> Vec<&Expr> {
    match alternatives(operand) {
        none if none.is_empty() => vec![operand],
        some => some.into_iter().flat_map(choices).collect(),
    }
}

/// Whether an operand returns decimals, and no floats except constants. Until it is coerced, a `CASE` has the type of its first branch.
fn is_decimal(operand: &Expr, schema: &DFSchema) -> bool {
    choices(operand).iter().any(|choice| choice.get_type(schema).is_ok_and(|found| found.is_decimal()))
        && !has_computed_float(operand, schema)
}

/// Whether an operand can return a float that is no constant.
fn has_computed_float(operand: &Expr, schema: &DFSchema) -> bool {
    let mut computed = choices(operand).into_iter().filter(|choice| Constant::of_whole(choice).is_none());
    computed.any(|choice| choice.get_type(schema).is_ok_and(|found| found.is_floating()))
}

/// Replaces the arithmetic among the [`choices`] of an operand by its exact result, and returns whether it changed something.
///
/// A right double is only replaced with `needs_digits`: a long decimal would be rounded to be compared with a computed double.
fn make_exact(operand: &mut Expr, needs_digits: bool) -> bool {
    match results(operand) {
        Some((exact, computed)) if exact != computed || needs_digits => {
            *operand = as_written(exact);
            true
        }
        _ if alternatives(operand).is_empty() => false,
        _ => arguments(operand).into_iter().fold(false, |changed, it| make_exact(it, false) | changed),
    }
}

/// For arithmetic on constants: the double that names its exact result, and the one that the engine computes. `None` if no double names the
/// result, or if the engine uses no doubles for it.
fn results(value: &Expr) -> Option<(f64, f64)> {
    if !matches!(value, Expr::BinaryExpr(_) | Expr::Negative(_)) {
        return None;
    }
    let Constant { exact, double, is_float } = Constant::of_whole(value)?;
    let is_short = exact.normalized().digits() <= DOUBLE_DIGITS as u64;
    Some((nearest_double(&exact)?, double)).filter(|_| is_float && is_short)
}

/// The value of an expression that has only numbers and the four basic operators.
struct Constant {
    exact: BigDecimal,
    /// What doubles give.
    double: f64,
    /// Whether the engine computes it with doubles. Integers and decimals are exact without this correction.
    is_float: bool,
}

impl Constant {
    /// Bounds the recursion, and keeps the search in a long chain of operators linear.
    const MOST_DEPTH: u32 = 32;

    fn of_whole(value: &Expr) -> Option<Self> {
        Self::of(value, Self::MOST_DEPTH)
    }

    fn of(value: &Expr, depth: u32) -> Option<Self> {
        let depth = depth.checked_sub(1)?;
        let (text, is_float) = match value {
            Expr::Literal(ScalarValue::Float64(Some(number)), _) => (number.to_string(), true),
            Expr::Literal(number, _) if number.data_type().is_integer() => (number.to_string(), false),
            // A parameter can be a decimal.
            Expr::Literal(ScalarValue::Decimal128(Some(digits), _, scale @ 0..), _) => {
                (format!("{digits}e-{scale}"), false)
            }
            Expr::Negative(negated) => {
                let Self { exact, double, is_float } = Self::of(negated, depth)?;
                return Some(Self { exact: -exact, double: -double, is_float });
            }
            Expr::BinaryExpr(both) => {
                let right = Self::of(&both.right, depth)?;
                return Self::of(&both.left, depth)?.combined(both.op, &right);
            }
            // Without `FROM`, the planner has already made a call of arithmetic on integers.
            Expr::ScalarFunction(call) => {
                let mut steps = chain_of(value)?.iter().zip(&call.args[1..]);
                let first = Self::of(&call.args[0], depth)?;
                return steps.try_fold(first, |left, (operator, right)| {
                    left.combined(*operator, &Self::of(right, depth)?)
                });
            }
            _ => return None,
        };
        Some(Self { exact: text.parse().ok()?, double: text.parse().ok()?, is_float })
    }

    fn combined(&self, operator: Operator, right: &Self) -> Option<Self> {
        let is_float = self.is_float || right.is_float;
        let (exact, double) = match operator {
            Operator::Plus => (&self.exact + &right.exact, self.double + right.double),
            Operator::Minus => (&self.exact - &right.exact, self.double - right.double),
            Operator::Multiply => (&self.exact * &right.exact, self.double * right.double),
            Operator::Divide if !right.exact.is_zero() => {
                let quotient = &self.exact / &right.exact;
                // An endless quotient is cut. Without a float, only a whole one is exact: integers drop the fraction, and decimals round it.
                let is_exact = &quotient * &right.exact == self.exact && (is_float || quotient.is_integer());
                (is_exact.then_some(quotient)?, self.double / right.double)
            }
            _ => return None,
        };
        // A result must have no more digits than a decimal. This also bounds the work of the next operator.
        let (exact, most) = (exact.normalized(), DECIMAL128_MAX_PRECISION);
        if exact.digits() > most.into()
            || exact.order_of_magnitude() >= most.into()
            || exact.order_of_magnitude() < f64::MIN_10_EXP.into()
        {
            return None;
        }
        // Without a float the engine is exact, and only rounds when it converts the result.
        Some(Self { double: if is_float { double } else { nearest_double(&exact)? }, exact, is_float })
    }
}

fn nearest_double(exact: &BigDecimal) -> Option<f64> {
    exact.to_string().parse().ok()
}
