//! Exact running totals. The sum of a window is the difference of two of them, however many windows there are.

use std::ops::Range;

use super::Sum;

const FRACTION_BITS: u32 = 52;
/// The biased exponent of infinities and NaNs.
const NOT_FINITE: i32 = 0x7ff;
/// The biased exponent of the floats whose last bit is worth 1.
const WHOLE: i32 = 1075;

/// The sums of the first numbers of a sequence, in units of `2^exponent`.
#[derive(Debug, Default)]
pub(crate) struct RunningTotals {
    totals: Vec<i128>,
    exponent: i32,
}

impl RunningTotals {
    /// Replaces the sequence by integers.
    pub(crate) fn fill_integers(&mut self, integers: &[i64]) {
        self.fill(0, integers.iter().copied().map(i128::from));
    }

    /// Replaces the sequence by floats, each of which is doubled some times. Returns false if one is not finite, or if the totals might
    /// not fit into 128 bits.
    #[inline]
    pub(crate) fn fill_floats(&mut self, floats: impl ExactSizeIterator<Item = (f64, i32)> + Clone) -> bool {
        // Neither loop has a branch.
        let biased = |float: f64| (float.to_bits() >> FRACTION_BITS) as i32 & NOT_FINITE;
        let (mut least, mut greatest, mut is_finite) = (i32::MAX, i32::MIN, true);
        for (float, doublings) in floats.clone() {
            let exponent = biased(float).max(1) + doublings;
            least = least.min(if float == 0.0 { i32::MAX } else { exponent });
            greatest = greatest.max(if float == 0.0 { i32::MIN } else { exponent });
            is_finite &= biased(float) != NOT_FINITE;
        }
        let (least, greatest) = if least > greatest { (WHOLE, WHOLE) } else { (least, greatest) };
        // Each number has less than 64 bits, and the bits of the length are left for carries.
        if !is_finite || greatest.abs_diff(least) >= (floats.len() as u64).leading_zeros() {
            return false;
        }
        let numbers = floats.map(|(float, doublings)| {
            let fraction = (float.to_bits() & ((1 << FRACTION_BITS) - 1)) as i64;
            let size = fraction | i64::from(biased(float) != 0) << FRACTION_BITS;
            let whole = if float.is_sign_negative() { -size } else { size };
            // Only a zero can have another shift than the check above allows.
            let factor = 1_i64 << ((biased(float).max(1) + doublings - least) & 63);
            i128::from(whole) * i128::from(factor)
        });
        self.fill(least - WHOLE, numbers);
        true
    }

    #[inline]
    fn fill(&mut self, exponent: i32, numbers: impl ExactSizeIterator<Item = i128>) {
        self.exponent = exponent;
        // Totals of a longer sequence stay behind those of this one. The first is always zero.
        if self.totals.len() <= numbers.len() {
            self.totals.resize(numbers.len() + 1, 0);
        }
        let mut total = 0;
        for (place, number) in self.totals.split_at_mut(1).1.iter_mut().zip(numbers) {
            total += number;
            *place = total;
        }
    }

    /// The sum of some numbers of the sequence.
    #[inline]
    pub(crate) fn sum(&self, numbers: &Range<usize>) -> Sum {
        let total = |end| *self.totals.get(end).expect("invariant: ranges are those of the sequence");
        Sum::scaled(total(numbers.end) - total(numbers.start), self.exponent)
    }
}

#[cfg(test)]
mod tests {
    use lineate_types::DataType;

    use super::*;
    use crate::exact::Number;

    #[test]
    fn totals_are_exact_or_refused_at_any_distance_of_the_exponents() {
        let (mut accepted, mut totals) = (Vec::new(), RunningTotals::default());
        let sizes = [2.0 - f64::EPSILON, f64::EPSILON - 2.0, f64::from_bits(5), -f64::MIN_POSITIVE];
        for (distance, size) in (0..130).flat_map(|distance| sizes.map(|size| (distance, size))) {
            let mut floats = [(size, distance); 7];
            floats[..3].copy_from_slice(&[(size, 0), (0.0, 0), (-0.0, 200)]);
            if totals.fill_floats(floats.into_iter()) {
                accepted.push(distance);
                for range in [0..7, 0..1, 1..3, 2..5] {
                    let mut sum = Sum::default();
                    for (float, doublings) in &floats[range.clone()] {
                        sum.add(Number::of_float(*float).doubled(*doublings));
                    }
                    assert_eq!(totals.sum(&range).total(&DataType::Float64), sum.total(&DataType::Float64));
                }
            }
        }
        assert_eq!(accepted.last(), Some(&60));
        for float in [f64::NAN, f64::NEG_INFINITY] {
            assert!(!totals.fill_floats([(float, 0)].into_iter()));
        }
    }
}
