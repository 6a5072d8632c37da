//! The exact sum of values that lose half of their weight in each half-life (`docs/design/windows.md#decay`).
//!
//! The term of an event doubles with each half-life since 1970, which no exponent could hold. So time is cut into *eras* of [`ERA`]
//! half-lives, and a term is relative to the start of its era. A window touches at most two eras, which follow each other. So one sum
//! for the even eras and one for the odd ones tell them apart. Terms of any eras can be added and subtracted, but only those of one
//! window have a result.

use lineate_types::AggregateFunction;

use super::{Number, Sum, exp2::exp2, scaled::Whole};
use crate::Scalar;

/// The half-lives in an era.
const ERA: i64 = AggregateFunction::HALF_LIVES;
/// Any sum times two to this power rounds to zero.
pub(super) const VANISHING: i64 = -10_000;
/// If the exponent of a term exceeds that of its sum by so much, the sum makes room.
const CROWDED: i32 = 48;

/// How the values of an input decay.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Decay {
    pub(super) half_life_us: i64,
    /// Whether each value is taken as 1.
    pub(crate) is_count: bool,
}

/// What an event adds to a sum. It does not depend on the time of a label.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Term {
    number: Number,
    is_odd: bool,
}

/// The exact sum of some terms.
#[derive(Debug, Clone, Default)]
pub(crate) struct DecayedSum {
    even: Sum,
    odd: Sum,
}

impl Decay {
    /// `None` unless the function has a half-life. That must be positive.
    pub(crate) fn of(function: AggregateFunction) -> Option<Self> {
        let is_count = matches!(function, AggregateFunction::DecayedCount { .. });
        function.half_life().map(|half_life| Self { half_life_us: half_life.0, is_count })
    }

    /// Whether an event has the same weight in both.
    pub(crate) fn has_half_life_of(self, other: Self) -> bool {
        self.half_life_us == other.half_life_us
    }

    /// The term of a value with an event time.
    #[inline]
    pub(crate) fn term(self, value: f64, time: i64) -> Term {
        let (half_lives, fraction) = self.split(time);
        Term::of(value * exp2(fraction), half_lives)
    }

    /// The whole half-lives up to a time, and the fraction of the next.
    #[inline]
    fn split(self, time: i64) -> (i64, f64) {
        let rest = time.rem_euclid(self.half_life_us);
        (time.div_euclid(self.half_life_us), rest as f64 / self.half_life_us as f64)
    }
}

impl Term {
    /// `product * 2^half_lives`.
    #[inline]
    pub(super) fn of(product: f64, half_lives: i64) -> Self {
        let number = Number::of_float(product).doubled(half_lives.rem_euclid(ERA) as i32);
        Self { number, is_odd: half_lives.div_euclid(ERA) & 1 != 0 }
    }
}

impl DecayedSum {
    #[inline]
    pub(crate) fn add_term(&mut self, term: Term) {
        let sum = self.sum_of(term);
        // Terms grow with time, and those that have left a sliding window leave zeros. With these, it would overflow into slow digits.
        if let Number::Finite { exponent, .. } = term.number
            && exponent - sum.finite.exponent >= CROWDED
            && sum.finite.whole != 0
        {
            let zeros = sum.finite.whole.trailing_zeros();
            sum.finite.whole >>= zeros;
            sum.finite.exponent += zeros as i32;
        }
        sum.add(term.number);
    }

    /// Removes a term that was added.
    #[inline]
    pub(crate) fn subtract_term(&mut self, term: Term) {
        self.sum_of(term).subtract(term.number);
    }

    /// Adds all terms of another sum.
    #[inline]
    pub(crate) fn merge(&mut self, other: &Self) {
        self.even.merge(&other.even);
        self.odd.merge(&other.odd);
    }

    /// How many of its sums have overflowed into digits.
    pub(crate) fn overflows(&self) -> usize {
        usize::from(self.even.finite.overflow.is_some()) + usize::from(self.odd.finite.overflow.is_some())
    }

    /// The result at the time of a label, if it has the terms of a window that ends at `end`.
    #[inline]
    pub(crate) fn result(&self, decay: Decay, label: i64, end: i64) -> Scalar {
        let era = end.div_euclid(decay.half_life_us).div_euclid(ERA);
        let (newer, older) = if era & 1 != 0 { (&self.odd, &self.even) } else { (&self.even, &self.odd) };
        Scalar::Float64(match (newer.not_finite(), older.not_finite()) {
            (Some(one), Some(other)) if one.to_bits() != other.to_bits() => f64::NAN,
            (Some(only), _) | (None, Some(only)) => only,
            (None, None) => {
                let (half_lives, fraction) = decay.split(label);
                let scale = (era * ERA).saturating_sub(half_lives).max(VANISHING);
                rounded(newer, older, scale as i32) * exp2(-fraction)
            }
        })
    }

    #[inline]
    fn sum_of(&mut self, term: Term) -> &mut Sum {
        if term.is_odd { &mut self.odd } else { &mut self.even }
    }
}

/// Returns the float that is nearest to `(newer + older * 2^-ERA) * 2^scale`.
#[inline]
fn rounded(newer: &Sum, older: &Sum, scale: i32) -> f64 {
    let (newer, older, lower) = (&newer.finite, &older.finite, ERA as i32);
    if newer.overflow.is_none() && older.overflow.is_none() {
        let mut both = newer.clone();
        both.add(older.whole, older.exponent - lower);
        return both.rounded(scale);
    }
    let mut digits = newer.digits();
    older.whole.add_to(&mut digits, older.exponent - lower);
    if let Some(overflow) = &older.overflow {
        digits.merge_lowered(overflow, lower);
    }
    digits.rounded_times(scale)
}
