//! The bins of percentiles: all values that round to the same eight significant bits share one.

use crate::{
    Scalar,
    words::{WordType, word_of_float},
};

const SIGNIFICANT_BITS: u32 = 8;

/// Returns the bin of a value, which is the word of the rounded value. So bins have the order of their values. Ties go to the even
/// value, and a NaN stays as it is.
#[inline]
pub(crate) fn bin_of(value: f64) -> i64 {
    let size = value.abs().to_bits();
    // A subnormal float has fewer than 53 bits.
    let dropped =
        (u64::BITS - size.leading_zeros()).min(f64::MANTISSA_DIGITS).saturating_sub(SIGNIFICANT_BITS);
    if dropped == 0 || !value.is_finite() {
        return word_of_float(value);
    }
    let below_half = (1 << (dropped - 1)) - 1;
    let rounded = (size + below_half + (size >> dropped & 1)) >> dropped << dropped;
    word_of_float(f64::from_bits(rounded).copysign(value))
}

/// The result of a percentile that lies in a bin.
#[inline]
pub(crate) fn value_of(bin: i64) -> Scalar {
    WordType::Float64.scalar(bin)
}

/// The rank of a percentile among `count` values, from 1.
#[inline]
pub(crate) fn rank_of(millionths: u32, count: u64) -> u64 {
    let (millions, rest) = (count / 1_000_000, count % 1_000_000);
    (millions * u64::from(millionths) + (rest * u64::from(millionths)).div_ceil(1_000_000)).max(1)
}
