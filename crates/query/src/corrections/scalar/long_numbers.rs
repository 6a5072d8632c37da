//! Keeps the digits of a written number that a double would round. This begins with the fourth revision.
//!
//! The planner makes a double of each number beyond 64 bits, or with a point or an exponent. Here a whole number is a decimal. Any other
//! stays a double, but knows its digits until [`super::constants`] has seen what stands beside it.

use std::{ops::ControlFlow, sync::Arc};

use arrow::datatypes::{DECIMAL128_MAX_PRECISION, DataType, Field, FieldRef};
use datafusion::{
    common::{ScalarValue, plan_err},
    error::Result as EngineResult,
    logical_expr::{
        ColumnarValue, Expr, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
        Volatility, lit, planner::RawBinaryExpr,
    },
    sql::{
        parser::Statement,
        sqlparser::ast::{
            self, BinaryOperator, NamedWindowExpr, UnaryOperator, Value, VisitorMut, WindowFrameBound,
            WindowSpec, WindowType,
        },
    },
};

use super::{constants::Digits, decimals::digits_of};
use crate::walk;

/// The operator that takes a number through the planner. No statement can have it.
const CARRIER: &str = "long number";
/// A double holds every number with so many digits.
pub(super) const DOUBLE_DIGITS: usize = 15;
/// Numbers with a greater exponent are beyond all types.
const MOST_EXPONENT: u16 = 400;

/// Replaces the long numbers of a statement by a form for [`planned`].
pub(crate) fn keep_digits(statement: &mut Statement) {
    match statement {
        Statement::Explain(explain) => keep_digits(&mut explain.statement),
        Statement::Statement(statement) => {
            let _: ControlFlow<()> = walk::visit_mut(statement, &mut KeepDigits);
        }
        Statement::CopyTo(_)
        | Statement::CreateExternalTable(_)
        | Statement::CreateExternalCatalog(_)
        | Statement::Reset(_) => {}
    }
}

/// The number that [`keep_digits`] has put into an operator.
pub(super) fn planned(written: &RawBinaryExpr) -> Option<Expr> {
    if !matches!(&written.op, BinaryOperator::Custom(name) if name == CARRIER) {
        return None;
    }
    LongNumber::read(written.left.as_literal()?.try_as_str()??).map(LongNumber::call)
}

struct KeepDigits;

impl VisitorMut for KeepDigits {
    type Break = ();

    fn pre_visit_expr(&mut self, part: &mut ast::Expr) -> ControlFlow<()> {
        if let Some(text) = long_text(part) {
            *part = ast::Expr::BinaryOp {
                left: Box::new(text),
                op: BinaryOperator::Custom(CARRIER.to_owned()),
                right: Box::new(ast::Expr::value(Value::Null)),
            };
        }
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, part: &mut ast::Expr) -> ControlFlow<()> {
        match part {
            ast::Expr::Function(ast::Function { over: Some(WindowType::WindowSpec(window)), .. }) => {
                restore_offsets(window);
            }
            // The planner makes a struct of a tuple, unless it begins with an operator.
            ast::Expr::Tuple(values)
                if matches!(
                    values.first(),
                    Some(ast::Expr::BinaryOp { op: BinaryOperator::Custom(_), .. })
                ) =>
            {
                *part = ast::Expr::Struct { values: std::mem::take(values), fields: Vec::new() };
            }
            _ => {}
        }
        ControlFlow::Continue(())
    }

    fn post_visit_select(&mut self, select: &mut ast::Select) -> ControlFlow<()> {
        for window in &mut select.named_window {
            if let NamedWindowExpr::WindowSpec(window) = &mut window.1 {
                restore_offsets(window);
            }
        }
        ControlFlow::Continue(())
    }
}

/// The planner takes no operator as the offset of a frame, and reads its digits by itself.
fn restore_offsets(window: &mut WindowSpec) {
    let Some(frame) = &mut window.window_frame else { return };
    for bound in [&mut frame.start_bound].into_iter().chain(&mut frame.end_bound) {
        if let WindowFrameBound::Preceding(Some(offset)) | WindowFrameBound::Following(Some(offset)) = bound
            && let ast::Expr::BinaryOp { left, op: BinaryOperator::Custom(_), .. } = offset.as_ref()
            && let ast::Expr::Value(ast::ValueWithSpan { value: Value::SingleQuotedString(text), .. }) =
                left.as_ref()
            && !text.starts_with('-')
        {
            **offset = ast::Expr::value(Value::Number(text.clone(), false));
        }
    }
}

/// A long number in quotes.
fn long_text(part: &ast::Expr) -> Option<ast::Expr> {
    let (sign, number) = match part {
        ast::Expr::UnaryOp { op: UnaryOperator::Minus, expr } => ("-", expr.as_ref()),
        other => ("", other),
    };
    let ast::Expr::Value(ast::ValueWithSpan { value: Value::Number(digits, _), .. }) = number else {
        return None;
    };
    if digits.len() <= DOUBLE_DIGITS && !digits.contains(['e', 'E']) {
        return None;
    }
    let text = format!("{sign}{digits}");
    LongNumber::read(&text).map(|_| ast::Expr::value(Value::SingleQuotedString(text)))
}

/// A number without a sign, written without an exponent and without needless zeros.
fn plain(number: &str) -> Option<String> {
    let (mantissa, exponent) = number.split_once(['e', 'E']).unwrap_or((number, "0"));
    let exponent = exponent.parse::<i16>().ok().filter(|it| it.unsigned_abs() <= MOST_EXPONENT)?;
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let zeros = "0".repeat(exponent.unsigned_abs().into());
    let digits = format!("{zeros}{whole}{fraction}{zeros}");
    let point = (zeros.len() + whole.len()).checked_add_signed(exponent.into())?;
    let (whole, fraction) = digits.split_at_checked(point)?;
    let whole = Some(whole.trim_start_matches('0')).filter(|it| !it.is_empty()).unwrap_or("0");
    Some(format!("{whole}.{}", fraction.trim_end_matches('0')).trim_end_matches('.').to_owned())
}

/// A function without arguments, whose value is a number as it was written.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct LongNumber {
    /// Its sign and its digits.
    text: String,
    /// Whether it was written without a point and an exponent.
    pub(super) is_whole: bool,
    /// What the planner calls a double, so that columns keep their names.
    name: String,
    signature: Signature,
}

impl LongNumber {
    /// `None` if the planner keeps the value of a number.
    fn read(written: &str) -> Option<Self> {
        let (sign, number) = written.strip_prefix('-').map_or(("", written), |number| ("-", number));
        let is_whole = number.bytes().all(|byte| byte.is_ascii_digit());
        let (digits, double) = (plain(number)?, number.parse::<f64>().ok()?);
        let is_kept = match is_whole {
            true => written.parse::<i64>().is_ok() || written.parse::<u64>().is_ok(),
            false => digits == digits_of(double),
        };
        (!is_kept).then(|| Self::new(format!("{sign}{digits}"), is_whole))
    }

    fn new(text: String, is_whole: bool) -> Self {
        let name = format!("Float64({text})");
        Self { text, is_whole, name, signature: Signature::nullary(Volatility::Immutable) }
    }

    /// The number that a part is.
    pub(super) fn of(part: &Expr) -> Option<&Self> {
        let Expr::ScalarFunction(call) = part else { return None };
        call.func.inner().downcast_ref()
    }

    fn call(self) -> Expr {
        ScalarUDF::new_from_impl(self).call(Vec::new())
    }

    pub(super) fn negated(&self) -> Expr {
        let text = self.text.strip_prefix('-').map_or_else(|| format!("-{}", self.text), str::to_owned);
        Self::new(text, self.is_whole).call()
    }

    pub(super) fn text(&self) -> &str {
        &self.text
    }

    pub(super) fn digits(&self) -> Digits {
        Digits { is_rounded: !self.is_whole, ..Digits::of_text(&self.text) }
    }

    /// Whether it has more digits than it takes to name its double. 1e30 has not, although that double is a little greater.
    pub(super) fn has_extra_digits(&self) -> bool {
        self.text != self.double().to_string()
    }

    fn double(&self) -> f64 {
        self.text.parse().expect("invariant: `read` has parsed it")
    }

    pub(super) fn as_double(&self) -> Expr {
        lit(self.double())
    }

    /// `None` if no decimal holds it.
    pub(super) fn as_decimal(&self) -> Option<Expr> {
        ScalarValue::from(self.text.as_str()).cast_to(&self.digits().decimal()?).ok().map(lit)
    }

    fn data_type(&self) -> DataType {
        match self.digits().decimal().filter(|_| self.is_whole) {
            Some(DataType::Decimal128(..)) => DataType::Decimal128(DECIMAL128_MAX_PRECISION, 0),
            other => other.unwrap_or(DataType::Float64),
        }
    }

    /// Its value, if nothing beside it has chosen a type.
    pub(super) fn value(&self) -> EngineResult<ScalarValue> {
        match self.data_type() {
            DataType::Float64 if self.is_whole => plan_err!(
                "a whole number has at most 76 digits; for a DOUBLE, write it with an exponent, as in 1e80"
            ),
            DataType::Float64 => Ok(self.double().into()),
            decimal => ScalarValue::from(self.text.as_str()).cast_to(&decimal),
        }
    }
}

impl ScalarUDFImpl for LongNumber {
    fn name(&self) -> &str {
        &self.name
    }

    fn schema_name(&self, _: &[Expr]) -> EngineResult<String> {
        Ok(self.name.clone())
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[DataType]) -> EngineResult<DataType> {
        Ok(self.data_type())
    }

    fn return_field_from_args(&self, _: ReturnFieldArgs<'_>) -> EngineResult<FieldRef> {
        Ok(Arc::new(Field::new(&self.name, self.data_type(), false)))
    }

    fn invoke_with_args(&self, _: ScalarFunctionArgs) -> EngineResult<ColumnarValue> {
        self.value().map(ColumnarValue::Scalar)
    }
}
