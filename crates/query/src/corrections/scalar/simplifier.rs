//! Hides casts from the rule of the optimizer that would change their values. Conditions that scans and joins need stay visible.

use arrow::{array::ArrayRef, datatypes::DataType};
use datafusion::{
    error::Result as EngineResult,
    logical_expr::{Cast, Expr, TryCast},
};

use super::{kernel::Kernel, times::is_utc};

/// Returns its argument.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct Opaque;

impl Kernel for Opaque {
    const NAME: &'static str = "opaque";

    fn compute(&self, values: &ArrayRef) -> EngineResult<ArrayRef> {
        Ok(values.clone())
    }
}

/// Hides a part, if the optimizer would simplify it wrongly.
pub(super) fn protect(part: Expr, first: &DataType) -> Expr {
    match &part {
        // This cast fails for a value that it would change.
        Expr::Cast(cast) if first.is_integer() && cast.field.data_type().is_integer() => part,
        // In a comparison with a constant, the cast could be dropped, such as that of `TRY_CAST(big AS DECIMAL(5, 0))`.
        Expr::Cast(Cast { expr, field }) | Expr::TryCast(TryCast { expr, field })
            if expr.as_literal().is_none() && changes_values(first, field.data_type()) =>
        {
            Opaque.call(part)
        }
        _ => part,
    }
}

/// Whether a cast between types that the optimizer takes for whole numbers can change a value.
fn changes_values(from: &DataType, to: &DataType) -> bool {
    match (from, to, digits(from), digits(to)) {
        (DataType::Timestamp(_, None), DataType::Timestamp(_, Some(zone)), ..) => !is_utc(zone),
        (_, _, Some((whole, fraction)), Some((new_whole, new_fraction))) => {
            let can_overflow =
                to.is_integer() && from != to && (new_whole == whole || to.is_unsigned_integer());
            new_whole < whole || new_fraction < fraction || can_overflow
        }
        (time, _, None, Some(_)) | (_, time, Some(_), None) => matches!(time, DataType::Timestamp(..)),
        _ => false,
    }
}

/// The most digits of an exact number before and after the point.
fn digits(number: &DataType) -> Option<(i16, i8)> {
    use DataType::{
        Decimal32, Decimal64, Decimal128, Int8, Int16, Int32, Int64, UInt8, UInt16, UInt32, UInt64,
    };
    Some(match number {
        Int8 | UInt8 => (3, 0),
        Int16 | UInt16 => (5, 0),
        Int32 | UInt32 => (10, 0),
        Int64 => (19, 0),
        UInt64 => (20, 0),
        Decimal32(all, scale) | Decimal64(all, scale) | Decimal128(all, scale) => {
            (i16::from(*all) - i16::from(*scale), *scale)
        }
        _ => return None,
    })
}
