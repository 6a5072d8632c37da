//! Exact running totals. The sum of a window is the difference of two of them, however many windows there are.

use std::ops::Range;

use super::{Number, Sum};

/// The sums of the first numbers of a sequence, in units of `2^exponent`.
#[derive(Debug, Default)]
pub(crate) struct RunningTotals {
    totals: Vec<i128>,
    exponent: i32,
}

impl RunningTotals {
    /// Replaces the sequence. Returns false if a number is not finite, or if the totals might not fit into 128 bits.
    #[inline]
    pub(crate) fn fill(&mut self, numbers: impl ExactSizeIterator<Item = Number> + Clone) -> bool {
        let (mut least, mut greatest) = (i32::MAX, i32::MIN);
        for number in numbers.clone() {
            match number {
                Number::Finite { whole: 0, .. } => {}
                Number::Finite { exponent, .. } => {
                    (least, greatest) = (least.min(exponent), greatest.max(exponent));
                }
                _ => return false,
            }
        }
        let (least, greatest) = if least > greatest { (0, 0) } else { (least, greatest) };
        // Each number has 64 bits, and the bits of the length are left for carries.
        if greatest.abs_diff(least) >= (numbers.len() as u64).leading_zeros() {
            return false;
        }
        let mut total = 0;
        self.exponent = least;
        self.totals.clear();
        self.totals.push(total);
        self.totals.extend(numbers.map(|number| {
            if let Number::Finite { whole, exponent } = number {
                // Only a zero can have another shift than the check above allows.
                total += i128::from(whole) << ((exponent - least) & 63);
            }
            total
        }));
        true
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

    #[test]
    fn totals_are_exact_or_refused_at_any_distance_of_the_exponents() {
        let mut accepted = Vec::new();
        for (distance, whole) in (0..130).flat_map(|distance| [(distance, i64::MIN), (distance, i64::MAX)]) {
            let mut numbers = [Number::Finite { whole, exponent: distance - 7 }; 7];
            numbers[..2].copy_from_slice(&[Number::Finite { whole: 3, exponent: -7 }, Number::of_float(0.0)]);
            let (mut totals, mut sum) = (RunningTotals::default(), Sum::default());
            if totals.fill(numbers.into_iter()) {
                accepted.push(distance);
                numbers.into_iter().for_each(|number| sum.add(number));
                assert_eq!(totals.sum(&(0..7)).total(&DataType::Float64), sum.total(&DataType::Float64));
            }
        }
        assert_eq!(accepted.last(), Some(&60));
        assert!(!RunningTotals::default().fill([Number::Nan].into_iter()));
    }
}
