//! Makes a double of a choice between a decimal and a float, as in `coalesce(price, estimate)`. This begins with the third revision.
//!
//! The engine rounds the float to 15 places, and fails for NaN and for large values. A constant is left to it, so that
//! `coalesce(price, 0.0)` stays exact.

use arrow::datatypes::DataType;
use datafusion::{
    common::DFSchema,
    error::Result as EngineResult,
    logical_expr::{Expr, ExprSchemable, cast},
};

use super::replace;

/// Functions that return one of their arguments.
const CHOICES: [&str; 6] = ["coalesce", "nvl", "nvl2", "nullif", "greatest", "least"];

/// Converts the decimals among the values of which a part returns one, if another one is a float.
pub(super) fn beside_floats(mut part: Expr, schema: &DFSchema) -> EngineResult<Expr> {
    let values: Vec<&mut Expr> = match &mut part {
        Expr::ScalarFunction(call) if CHOICES.contains(&call.name()) => {
            // The first argument of `nvl2` is only tested.
            let tested = usize::from(call.name() == "nvl2");
            call.args.iter_mut().skip(tested).collect()
        }
        Expr::Case(case) => {
            let results = case.when_then_expr.iter_mut().map(|(_, then)| then).chain(&mut case.else_expr);
            results.map(AsMut::as_mut).collect()
        }
        _ => Vec::new(),
    };
    let types = values.iter().map(|value| value.get_type(schema)).collect::<EngineResult<Vec<_>>>()?;
    if values.iter().zip(&types).any(|(value, found)| found.is_floating() && value.as_literal().is_none()) {
        for (value, _) in values.into_iter().zip(types).filter(|(_, found)| found.is_decimal()) {
            replace(value, |decimal| cast(decimal, DataType::Float64));
        }
    }
    Ok(part)
}
