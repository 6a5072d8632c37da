//! `/` of decimals, which failed if the dividend overflowed with the places that it needs. Arrow 60 divides it digit by digit instead.

use arrow::{
    compute::{is_null, kernels::numeric, nullif},
    datatypes::{DECIMAL128_MAX_PRECISION, DECIMAL256_MAX_PRECISION, DataType, Field, FieldRef},
};
use datafusion::{
    common::{DFSchema, ScalarValue, utils::take_function_args},
    error::Result as EngineResult,
    logical_expr::{
        BinaryExpr, ColumnarValue, Expr, ExprSchemable, Operator, ReturnFieldArgs, ScalarFunctionArgs,
        ScalarUDF, ScalarUDFImpl, Signature,
    },
};

use super::comparisons::constant;
use crate::corrections::scalar::{decimals::scale_of, kernel::ANY};

/// Returns `None` unless a coerced part is such a quotient, and its dividend can overflow.
pub(super) fn with_overflow(part: &Expr, schema: &DFSchema) -> Option<Expr> {
    let Expr::BinaryExpr(BinaryExpr { left, op: Operator::Divide, right }) = part else { return None };
    let divisor = right.get_type(schema).ok().filter(DataType::is_decimal)?;
    let (dividend, result) = (left.get_type(schema).ok()?, part.get_type(schema).ok()?);
    let (free_digits, whole) = match dividend {
        DataType::Decimal128(digits, _) => {
            (DECIMAL128_MAX_PRECISION - digits, DataType::Decimal128(DECIMAL128_MAX_PRECISION, 0))
        }
        DataType::Decimal256(digits, _) => {
            (DECIMAL256_MAX_PRECISION - digits, DataType::Decimal256(DECIMAL256_MAX_PRECISION, 0))
        }
        _ => return None,
    };
    let places = u8::try_from(scale_of(&result) - scale_of(&dividend) + scale_of(&divisor)).ok()?;
    // The optimizer drops a division by one.
    if places <= free_digits
        || constant(right).is_some_and(|value| ScalarValue::new_one(&divisor).is_ok_and(|one| one == value))
    {
        return None;
    }
    let factor = ScalarValue::try_from_string(format!("1{}", "0".repeat(places.into())), &whole).ok()?;
    Some(
        ScalarUDF::new_from_impl(Quotient { factor, result }).call(vec![(**left).clone(), (**right).clone()]),
    )
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Quotient {
    /// The power of ten by which the dividend was multiplied.
    factor: ScalarValue,
    result: DataType,
}

impl ScalarUDFImpl for Quotient {
    fn name(&self) -> &str {
        "released_quotient"
    }

    fn signature(&self) -> &Signature {
        &ANY
    }

    fn return_type(&self, _: &[DataType]) -> EngineResult<DataType> {
        Ok(self.result.clone())
    }

    fn return_field_from_args(&self, arguments: ReturnFieldArgs<'_>) -> EngineResult<FieldRef> {
        let is_nullable = arguments.arg_fields.iter().any(|operand| operand.is_nullable());
        Ok(Field::new(self.name(), self.result.clone(), is_nullable).into())
    }

    fn invoke_with_args(&self, arguments: ScalarFunctionArgs) -> EngineResult<ColumnarValue> {
        let rows = arguments.number_rows;
        let [dividends, divisors] = take_function_args(self.name(), arguments.args)?;
        let (dividends, divisors) = (dividends.into_array(rows)?, divisors.into_array(rows)?);
        let divided = nullif(&dividends, &is_null(&divisors)?)?;
        numeric::mul(&divided, &self.factor.to_scalar()?)?;
        Ok(numeric::div(&dividends, &divisors)?.into())
    }
}
