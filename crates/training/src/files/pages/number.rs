//! The four types of numbers in Parquet, and their statistics.

use arrow::datatypes::ArrowNativeType;
use parquet::file::statistics::{Statistics, ValueStatistics};

/// A physical type of Parquet that is compared as a signed number.
pub(super) trait Number: ArrowNativeType {
    const LOWEST: Self;
    const HIGHEST: Self;
    /// Equal to zero. Floats have two zeros, and this one is negative.
    const LOWER_ZERO: Self;
    const STATISTICS: fn(ValueStatistics<Self>) -> Statistics;

    /// Differs for values that are stored differently.
    fn bits(self) -> u64;
}

/// The least and the greatest of some numbers, without NaN. If there are none, `min` is greater than `max`.
pub(super) struct Bounds<T> {
    min: T,
    max: T,
}

/// The numbers that are compared side by side.
const LANES: usize = 8;

impl<T: Number> Bounds<T> {
    /// The bounds of no numbers.
    pub(super) fn new() -> Self {
        Self { min: T::HIGHEST, max: T::LOWEST }
    }

    /// Widens the bounds.
    pub(super) fn include(&mut self, values: &[T]) {
        // Comparisons with NaN are false.
        let lesser = |min: T, value: T| if value < min { value } else { min };
        let greater = |max: T, value: T| if value > max { value } else { max };
        // With a single bound, each comparison would wait for the one before.
        let (mut mins, mut maxs) = ([self.min; LANES], [self.max; LANES]);
        let (groups, rest) = values.as_chunks::<LANES>();
        for group in groups {
            for ((min, max), value) in mins.iter_mut().zip(&mut maxs).zip(group) {
                (*min, *max) = (lesser(*min, *value), greater(*max, *value));
            }
        }
        self.min = mins.iter().chain(rest).copied().fold(self.min, lesser);
        self.max = maxs.iter().chain(rest).copied().fold(self.max, greater);
    }

    /// The statistics of a column chunk. Parquet requires that a bound of zero includes both zeros.
    pub(super) fn statistics(&self, nulls: u64) -> Statistics {
        let (zero, has_values) = (T::default(), self.min <= self.max);
        let min = has_values.then_some(if self.min == zero { T::LOWER_ZERO } else { self.min });
        let max = has_values.then_some(if self.max == zero { zero } else { self.max });
        let statistics = ValueStatistics::new(min, max, None, Some(nulls), false);
        // Old readers compare all numbers as signed ones, which is right for these.
        (T::STATISTICS)(statistics.with_backwards_compatible_min_max(true))
    }
}

impl Number for i32 {
    const LOWEST: Self = Self::MIN;
    const HIGHEST: Self = Self::MAX;
    const LOWER_ZERO: Self = 0;
    const STATISTICS: fn(ValueStatistics<Self>) -> Statistics = Statistics::Int32;

    fn bits(self) -> u64 {
        u64::from(self.cast_unsigned())
    }
}

impl Number for i64 {
    const LOWEST: Self = Self::MIN;
    const HIGHEST: Self = Self::MAX;
    const LOWER_ZERO: Self = 0;
    const STATISTICS: fn(ValueStatistics<Self>) -> Statistics = Statistics::Int64;

    fn bits(self) -> u64 {
        self.cast_unsigned()
    }
}

impl Number for f32 {
    const LOWEST: Self = Self::NEG_INFINITY;
    const HIGHEST: Self = Self::INFINITY;
    const LOWER_ZERO: Self = -0.0;
    const STATISTICS: fn(ValueStatistics<Self>) -> Statistics = Statistics::Float;

    fn bits(self) -> u64 {
        u64::from(self.to_bits())
    }
}

impl Number for f64 {
    const LOWEST: Self = Self::NEG_INFINITY;
    const HIGHEST: Self = Self::INFINITY;
    const LOWER_ZERO: Self = -0.0;
    const STATISTICS: fn(ValueStatistics<Self>) -> Statistics = Statistics::Double;

    fn bits(self) -> u64 {
        self.to_bits()
    }
}
