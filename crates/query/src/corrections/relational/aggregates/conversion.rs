//! Lets the engine compute an aggregate in a type in which it is right, and converts the result back.
//!
//! Sums wrap around, so they get more bits than any number of rows needs, and only the result must fit. Averages of decimals are cut off,
//! so they get more digits.

use std::sync::Arc;

use arrow::{
    array::{ArrayRef, AsArray, BooleanArray},
    compute::{CastOptions, cast_with_options},
    datatypes::{
        DECIMAL128_MAX_PRECISION, DECIMAL256_MAX_PRECISION, DataType, Decimal128Type, Decimal256Type,
        Int64Type, IntervalMonthDayNano, IntervalMonthDayNanoType, IntervalUnit, i256,
    },
};
use datafusion::{
    common::ScalarValue,
    error::{DataFusionError, Result as EngineResult},
    logical_expr::{Accumulator, EmitTo, GroupsAccumulator},
};

use crate::corrections::{
    relational::refused,
    scalar::decimals::{median_type, narrowed, quotient_type},
};

/// The engine adds ten digits for a sum of decimals, if it has room for them.
const SUMMED_DIGITS: u8 = DECIMAL128_MAX_PRECISION - 10;
/// Where the days and months of an interval are in one number. Each part has 40 spare bits.
const DAYS_SHIFT: u8 = 104;
const MONTHS_SHIFT: u8 = 176;

/// Converts values to a type.
type Convert = fn(&ArrayRef, &DataType) -> EngineResult<ArrayRef>;

#[derive(Debug)]
pub(super) struct Conversion {
    pub(super) inner_type: DataType,
    argument: Convert,
    result: Convert,
}

/// An accumulator whose first argument and result are converted. Its state is not.
#[derive(Debug)]
pub(super) struct Converted<A> {
    pub(super) inner: A,
    pub(super) conversion: Conversion,
    pub(super) result_type: DataType,
}

impl Conversion {
    /// The conversion that a function needs for a first argument, after coercion.
    pub(super) fn of(function: &str, values: &DataType) -> Option<Self> {
        use DataType::{Decimal128, Decimal256, Duration, Float32, Float64, Int64, Interval, UInt64};
        let new =
            |inner_type, argument: Convert, result: Convert| Some(Self { inner_type, argument, result });
        let widest = |scale| Decimal256(DECIMAL256_MAX_PRECISION, scale);
        match (function, values) {
            ("sum", Int64 | UInt64) | ("sum" | "avg", Duration(_)) => new(Decimal128(20, 0), widen, narrow),
            ("sum", &Decimal128(digits, scale)) if digits > SUMMED_DIGITS => new(widest(scale), cast, narrow),
            ("sum", Interval(IntervalUnit::MonthDayNano)) => new(widest(0), pack_intervals, unpack_intervals),
            ("avg" | "median", Decimal128(..) | Decimal256(..)) => {
                let result = if function == "avg" { quotient_type(values) } else { median_type(values) };
                let (Decimal128(_, scale) | Decimal256(_, scale)) = result else { return None };
                new(widest(scale), cast, narrowed)
            }
            ("percentile_cont", Float32) => new(Float64, cast, cast),
            _ => None,
        }
    }

    /// Like [`Self::of`], for the first revision. Its median of decimals is cut off toward zero, and that of the engine toward the lower value.
    pub(super) fn in_first_revision(function: &str, values: &DataType) -> Option<Self> {
        let ("median", DataType::Decimal128(_, scale)) = (function, values) else { return None };
        let inner_type = DataType::Decimal256(DECIMAL256_MAX_PRECISION, scale + 1);
        Some(Self { inner_type, argument: cast, result: without_last_place })
    }
}

impl<A> Converted<A> {
    fn arguments(&self, values: &[ArrayRef]) -> EngineResult<Vec<ArrayRef>> {
        let mut converted = values.to_vec();
        if let Some(first) = converted.first_mut() {
            *first = (self.conversion.argument)(first, &self.conversion.inner_type)?;
        }
        Ok(converted)
    }
}

impl Accumulator for Converted<Box<dyn Accumulator>> {
    fn update_batch(&mut self, values: &[ArrayRef]) -> EngineResult<()> {
        self.inner.update_batch(&self.arguments(values)?)
    }

    fn retract_batch(&mut self, values: &[ArrayRef]) -> EngineResult<()> {
        self.inner.retract_batch(&self.arguments(values)?)
    }

    fn supports_retract_batch(&self) -> bool {
        self.inner.supports_retract_batch()
    }

    fn evaluate(&mut self) -> EngineResult<ScalarValue> {
        let result = (self.conversion.result)(&self.inner.evaluate()?.to_array()?, &self.result_type)?;
        ScalarValue::try_from_array(&result, 0)
    }

    fn state(&mut self) -> EngineResult<Vec<ScalarValue>> {
        self.inner.state()
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> EngineResult<()> {
        self.inner.merge_batch(states)
    }

    fn size(&self) -> usize {
        size_of_val(self) + self.inner.size()
    }
}

impl GroupsAccumulator for Converted<Box<dyn GroupsAccumulator>> {
    fn update_batch(
        &mut self,
        values: &[ArrayRef],
        groups: &[usize],
        filter: Option<&BooleanArray>,
        group_count: usize,
    ) -> EngineResult<()> {
        self.inner.update_batch(&self.arguments(values)?, groups, filter, group_count)
    }

    fn convert_to_state(
        &self,
        values: &[ArrayRef],
        filter: Option<&BooleanArray>,
    ) -> EngineResult<Vec<ArrayRef>> {
        self.inner.convert_to_state(&self.arguments(values)?, filter)
    }

    fn evaluate(&mut self, groups: EmitTo) -> EngineResult<ArrayRef> {
        (self.conversion.result)(&self.inner.evaluate(groups)?, &self.result_type)
    }

    fn state(&mut self, groups: EmitTo) -> EngineResult<Vec<ArrayRef>> {
        self.inner.state(groups)
    }

    fn merge_batch(&mut self, states: &[ArrayRef], groups: &[usize], group_count: usize) -> EngineResult<()> {
        self.inner.merge_batch(states, groups, group_count)
    }

    fn size(&self) -> usize {
        self.inner.size()
    }
}

/// Fails if a value does not fit.
fn cast(values: &ArrayRef, to: &DataType) -> EngineResult<ArrayRef> {
    Ok(cast_with_options(values, to, &CastOptions { safe: false, ..CastOptions::default() })?)
}

fn widen(values: &ArrayRef, to: &DataType) -> EngineResult<ArrayRef> {
    if values.data_type() == &DataType::UInt64 {
        return cast(values, to);
    }
    let wide =
        cast(values, &DataType::Int64)?.as_primitive::<Int64Type>().unary::<_, Decimal128Type>(i128::from);
    Ok(Arc::new(wide.with_data_type(to.clone())))
}

fn narrow(sums: &ArrayRef, to: &DataType) -> EngineResult<ArrayRef> {
    match to {
        DataType::Duration(_) => cast(&cast(sums, &DataType::Int64).map_err(|_| too_long())?, to),
        _ => cast(sums, to).map_err(|_| {
            let wider = if to.is_integer() { "`DECIMAL(38, 0)` or `DOUBLE`" } else { "`DOUBLE`" };
            refused(format!("overflow: a `sum` does not fit into {to}; cast its argument to {wider}"))
        }),
    }
}

fn too_long() -> DataFusionError {
    refused("overflow: a `sum` of durations is too long; add up `extract(epoch FROM …)` instead")
}

fn pack_intervals(values: &ArrayRef, to: &DataType) -> EngineResult<ArrayRef> {
    let packed = values.as_primitive::<IntervalMonthDayNanoType>().unary::<_, Decimal256Type>(pack);
    Ok(Arc::new(packed.with_data_type(to.clone())))
}

fn pack(interval: IntervalMonthDayNano) -> i256 {
    (i256::from(interval.months) << MONTHS_SHIFT)
        + (i256::from(interval.days) << DAYS_SHIFT)
        + i256::from(interval.nanoseconds)
}

fn unpack_intervals(sums: &ArrayRef, _: &DataType) -> EngineResult<ArrayRef> {
    let unpack = |sum: i256| {
        // Each part takes the lowest bits that are left. If one does not fit, packing them again shows it.
        let mut interval = IntervalMonthDayNano::new(0, 0, sum.as_i128() as i64);
        interval.days = ((sum - pack(interval)) >> DAYS_SHIFT).as_i128() as i32;
        interval.months = ((sum - pack(interval)) >> MONTHS_SHIFT).as_i128() as i32;
        if pack(interval) == sum { Ok(interval) } else { Err(too_long()) }
    };
    Ok(Arc::new(sums.as_primitive::<Decimal256Type>().try_unary::<_, IntervalMonthDayNanoType, _>(unpack)?))
}

fn without_last_place(medians: &ArrayRef, to: &DataType) -> EngineResult<ArrayRef> {
    let shorten = |digits: i256| (digits / i256::from(10)).as_i128();
    let short = medians.as_primitive::<Decimal256Type>().unary::<_, Decimal128Type>(shorten);
    Ok(Arc::new(short.with_data_type(to.clone())))
}
