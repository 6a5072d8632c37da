//! The four types of numbers in Parquet, and their statistics.

use arrow::datatypes::ArrowNativeType;
use parquet::file::statistics::{Statistics, ValueStatistics};

/// A physical type of Parquet that is compared as a signed number.
pub(super) trait Number: ArrowNativeType {
    const LOWEST: Self;
    const HIGHEST: Self;
    /// The second zero of floats. `None` for integers.
    const NEGATIVE_ZERO: Option<Self>;
    const STATISTICS: fn(ValueStatistics<Self>) -> Statistics;

    /// Differs for values that are stored differently.
    fn bits(self) -> u64;
}

/// Counts the NaNs, which a reader needs to know beside the bounds. Integers have none.
pub(super) fn count_nans<T: Number>(values: &[T]) -> u64 {
    values.iter().filter(|value| value.partial_cmp(value).is_none()).count() as u64
}

/// The least and the greatest of some numbers, without NaN. If there are none, `min` is greater than `max`.
///
/// The footer of the library declares the total order of IEEE 754 for floats, in which -0.0 is less than 0.0.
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

        // The comparisons above take both zeros for equal. Telling them apart there would slow every value.
        if let Some(negative_zero) = T::NEGATIVE_ZERO {
            for (bound, outer_zero) in [(&mut self.min, negative_zero), (&mut self.max, T::default())] {
                let is_inner_zero = *bound == outer_zero && bound.bits() != outer_zero.bits();
                if is_inner_zero && values.iter().any(|value| value.bits() == outer_zero.bits()) {
                    *bound = outer_zero;
                }
            }
        }
    }

    /// The statistics of a column chunk. It has no bounds if all its values are null or NaN.
    pub(super) fn statistics(&self, nulls: u64, nans: u64) -> Statistics {
        let has_values = self.min <= self.max;
        let (min, max) = (has_values.then_some(self.min), has_values.then_some(self.max));
        let statistics = ValueStatistics::new(min, max, None, Some(nulls), false)
            .with_nan_count(T::NEGATIVE_ZERO.map(|_| nans));
        // Old readers compare all numbers as signed ones, which is right for these.
        (T::STATISTICS)(statistics.with_backwards_compatible_min_max(true))
    }
}

impl Number for i32 {
    const LOWEST: Self = Self::MIN;
    const HIGHEST: Self = Self::MAX;
    const NEGATIVE_ZERO: Option<Self> = None;
    const STATISTICS: fn(ValueStatistics<Self>) -> Statistics = Statistics::Int32;

    fn bits(self) -> u64 {
        u64::from(self.cast_unsigned())
    }
}

impl Number for i64 {
    const LOWEST: Self = Self::MIN;
    const HIGHEST: Self = Self::MAX;
    const NEGATIVE_ZERO: Option<Self> = None;
    const STATISTICS: fn(ValueStatistics<Self>) -> Statistics = Statistics::Int64;

    fn bits(self) -> u64 {
        self.cast_unsigned()
    }
}

impl Number for f32 {
    const LOWEST: Self = Self::NEG_INFINITY;
    const HIGHEST: Self = Self::INFINITY;
    const NEGATIVE_ZERO: Option<Self> = Some(-0.0);
    const STATISTICS: fn(ValueStatistics<Self>) -> Statistics = Statistics::Float;

    fn bits(self) -> u64 {
        u64::from(self.to_bits())
    }
}

impl Number for f64 {
    const LOWEST: Self = Self::NEG_INFINITY;
    const HIGHEST: Self = Self::INFINITY;
    const NEGATIVE_ZERO: Option<Self> = Some(-0.0);
    const STATISTICS: fn(ValueStatistics<Self>) -> Statistics = Statistics::Double;

    fn bits(self) -> u64 {
        self.to_bits()
    }
}
