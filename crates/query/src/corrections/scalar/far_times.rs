//! Compares times with constants such as `'9999-12-31'`. The engine would compare nanoseconds, which only reach from 1677 to 2262.

use arrow::{
    array::ArrayRef,
    compute,
    datatypes::{DataType, TimeUnit},
};
use datafusion::{
    common::{DFSchema, exec_err},
    error::Result as EngineResult,
    logical_expr::{Expr, ExprSchemable, cast},
};

use super::{compared, kernel::Kernel, replace};

/// Whether a text begins with a date in a year that nanoseconds do not reach.
pub(crate) fn is_far(text: &str) -> bool {
    let Some((year, rest)) = text.split_once('-') else { return false };
    year.len() == 4
        && rest.as_bytes().get(2) == Some(&b'-')
        && year.parse::<u16>().is_ok_and(|year| !(1677..=2262).contains(&year))
}

/// Converts the operands of a comparison to microseconds, if one is a time and one is a far constant.
pub(super) fn compare_microseconds(mut part: Expr, schema: &DFSchema) -> EngineResult<Expr> {
    let operands = compared(&mut part);
    if !operands.iter().any(|operand| is_far_constant(operand)) {
        return Ok(part);
    }
    let types = operands.iter().map(|operand| operand.get_type(schema)).collect::<EngineResult<Vec<_>>>()?;
    let Some(DataType::Timestamp(_, zone)) =
        types.iter().find(|found| matches!(found, DataType::Timestamp(..)))
    else {
        return Ok(part);
    };
    let in_unit = |text: Expr, unit: TimeUnit| cast(text, DataType::Timestamp(unit, zone.clone()));
    for (operand, found) in operands.into_iter().zip(&types) {
        replace(operand, |value| match found {
            DataType::Timestamp(TimeUnit::Nanosecond, _) => Microseconds.call(value),
            DataType::Date32 => cast(value, DataType::Timestamp(TimeUnit::Microsecond, None)),
            _ if !found.is_string() => value,
            _ if is_far_constant(&value) => in_unit(value, TimeUnit::Microsecond),
            _ => Microseconds.call(in_unit(value, TimeUnit::Nanosecond)),
        });
    }
    Ok(part)
}

fn is_far_constant(value: &Expr) -> bool {
    match value {
        Expr::Cast(converted) => is_far_constant(&converted.expr),
        other => other.as_literal().and_then(|constant| constant.try_as_str().flatten()).is_some_and(is_far),
    }
}

/// A cast to microseconds that fails if it would drop digits.
#[derive(Debug, PartialEq, Eq, Hash)]
struct Microseconds;

impl Kernel for Microseconds {
    const NAME: &'static str = "in_microseconds";

    fn return_type(&self, argument: &DataType) -> DataType {
        match argument {
            DataType::Timestamp(_, zone) => DataType::Timestamp(TimeUnit::Microsecond, zone.clone()),
            other => other.clone(),
        }
    }

    fn compute(&self, times: &ArrayRef) -> EngineResult<ArrayRef> {
        let coarse = compute::cast(times.as_ref(), &self.return_type(times.data_type()))?;
        match compute::cast(coarse.as_ref(), times.data_type())?.to_data() == times.to_data() {
            true => Ok(coarse),
            false => exec_err!(
                "a time with nanoseconds cannot be compared with one before 1677 or after 2262; cast it to TIMESTAMPTZ(6)"
            ),
        }
    }
}
