//! `nullif` of a decimal and a float. They are compared as floats, like with `=`, but the result keeps all digits of the decimal.

use arrow::{
    array::{AsArray, BooleanArray},
    compute::{cast, nullif},
    datatypes::{DataType, Float64Type},
};
use datafusion::{
    common::utils::take_function_args,
    error::Result as EngineResult,
    logical_expr::{ColumnarValue, Expr, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature},
};

use super::{
    decimals::{COMPARED_SCALE, scale_of},
    kernel::ANY,
};
use crate::corrections::released::divide;

/// Takes the decimal and the float.
pub(super) fn of_decimal(arguments: Vec<Expr>) -> Expr {
    ScalarUDF::new_from_impl(NullIfFloat).call(arguments)
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct NullIfFloat;

impl ScalarUDFImpl for NullIfFloat {
    fn name(&self) -> &str {
        "nullif_float"
    }

    fn signature(&self) -> &Signature {
        &ANY
    }

    fn return_type(&self, arguments: &[DataType]) -> EngineResult<DataType> {
        let [decimal, _] = take_function_args(self.name(), arguments)?;
        Ok(decimal.clone())
    }

    fn invoke_with_args(&self, arguments: ScalarFunctionArgs) -> EngineResult<ColumnarValue> {
        let rows = arguments.number_rows;
        let [decimals, floats] = take_function_args(self.name(), arguments.args)?;
        let (decimals, floats) = (decimals.into_array(rows)?, floats.into_array(rows)?);
        let is_long = scale_of(decimals.data_type()) >= COMPARED_SCALE;
        let digits = if is_long { cast(&decimals, &DataType::Utf8)? } else { divide(&decimals)? };
        let rounded = cast(&cast(&digits, floats.data_type())?, &DataType::Float64)?;
        let floats = cast(&floats, &DataType::Float64)?;
        let pairs = rounded.as_primitive::<Float64Type>().iter().zip(floats.as_primitive::<Float64Type>());
        let are_equal: BooleanArray = pairs.map(|(one, other)| Some(one == other)).collect();
        Ok(nullif(&decimals, &are_equal)?.into())
    }
}
