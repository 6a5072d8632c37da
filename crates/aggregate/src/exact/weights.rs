//! The decay of many times at once, for sweeps. The results are those of [`Decay::term`] and [`DecayedSum`](super::DecayedSum) in every bit.

use std::ops::Range;

use super::{Decay, RunningTotals, Term, decayed::VANISHING, exp2::exp2_of_each};
use crate::Scalar;

/// Terms that are further apart than so many half-lives never fit into running totals.
const TOTALED_HALF_LIVES: u64 = 64;

/// Some ascending times, each as its whole half-lives since 1970 and a factor for the rest.
#[derive(Debug, Default)]
pub(crate) struct Weights {
    half_lives: Vec<i64>,
    factors: Vec<f64>,
    /// Of events, each factor times the value.
    products: Vec<f64>,
}

impl Weights {
    /// Replaces the times by those of events. [`Self::set_values`] must follow.
    pub(crate) fn set_events(&mut self, decay: Decay, times: &[i64]) {
        self.fill(decay, times, 1.0);
    }

    /// Replaces the times by those of labels.
    pub(crate) fn set_labels(&mut self, decay: Decay, times: &[i64]) {
        self.fill(decay, times, -1.0);
    }

    /// Gives each event a value.
    #[inline]
    pub(crate) fn set_values(&mut self, values: impl Iterator<Item = f64>) {
        self.products.clear();
        self.products.extend(self.factors.iter().zip(values).map(|(factor, value)| factor * value));
    }

    /// The term of each event.
    pub(crate) fn terms(&self) -> impl Iterator<Item = Term> {
        self.products
            .iter()
            .zip(&self.half_lives)
            .map(|(product, half_lives)| Term::of(*product, *half_lives))
    }

    /// Fills totals with the terms of the events, and returns the half-lives that they are relative to. `None` if they do not fit.
    pub(crate) fn sum_up(&self, totals: &mut RunningTotals) -> Option<i64> {
        let origin = self.half_lives.first().copied().unwrap_or(0);
        if self.half_lives.last().is_some_and(|last| last.abs_diff(origin) > TOTALED_HALF_LIVES) {
            return None;
        }
        let events = self.products.iter().zip(&self.half_lives);
        totals
            .fill_floats(events.map(|(product, half_lives)| (*product, (half_lives - origin) as i32)))
            .then_some(origin)
    }

    /// Calls `answer` with the result of each label, given the events in its window and what [`Self::sum_up`] made of all events.
    #[inline]
    pub(crate) fn results(
        &self,
        totals: &RunningTotals,
        origin: i64,
        windows: &[Range<usize>],
        mut answer: impl FnMut(Scalar),
    ) {
        for ((factor, half_lives), events) in self.factors.iter().zip(&self.half_lives).zip(windows) {
            // A label before the origin has no events.
            let scale = origin.saturating_sub(*half_lives).clamp(VANISHING, 0);
            answer(Scalar::Float64(totals.sum(events).finite.rounded(scale as i32) * factor));
        }
    }

    fn fill(&mut self, decay: Decay, mut times: &[i64], sign: f64) {
        let length = decay.half_life_us;
        self.half_lives.clear();
        self.factors.clear();
        // A division of integers is slow, so the times in one half-life share it.
        while let Some(&first) = times.first() {
            let rest = first.rem_euclid(length);
            let count = times.iter().take_while(|time| time.abs_diff(first) < length.abs_diff(rest)).count();
            let (same, later) = times.split_at(count);
            self.half_lives.extend(std::iter::repeat_n(first.div_euclid(length), count));
            self.factors.extend(same.iter().map(|time| (time - first + rest) as f64));
            times = later;
        }
        self.factors.iter_mut().for_each(|factor| *factor = sign * (*factor / length as f64));
        exp2_of_each(&mut self.factors);
    }
}
