//! How a column moves with time within its training set. Served values may continue that movement.

use std::{collections::BTreeSet, ops::RangeInclusive};

use super::{
    Tally,
    calendar::{DatedNumber, may_be_part_of_date},
    mode, shares,
};
use crate::{Bins, Counts, bins::Shape, drift::LEAST_WINDOWS};

/// A trend needs this correlation of the windows' times and mean ranks, and this t statistic.
const LEAST_CORRELATION: f64 = 0.6;
const LEAST_T: f64 = 5.0;
/// With few windows, the mean rank must also move so far.
const LEAST_MOVE: f64 = 0.1;
/// From this correlation on, a column is not expected to return to its early values.
const STRICT_CORRELATION: f64 = 0.95;
/// A distance may grow so many times as fast as the mean rank. A shifted exponential distribution has 2.
const DISTANCE_PER_RANK: f64 = 3.0;
/// A number that has turned more often has shown its whole cycle.
const MOST_TURNS: usize = 3;
/// A part of a date stays below this multiple of its greatest value in the training set.
const CALENDAR_FACTOR: f64 = 50.0;

#[derive(Debug)]
pub(super) enum Course {
    /// Its windows show all that is to be expected. That includes complete cycles.
    Steady,
    /// It rises or falls, as a lifetime total does.
    Trend(Trend),
    /// The rows of a window share their value, and more values are to come, as for the month.
    Calendar,
    /// The rows of a window share a number that is no part of a date, such as an interest rate. It has the first and the last window.
    SharedLevel { first: i64, last: i64 },
}

#[derive(Debug)]
pub(super) struct Trend {
    /// The change of the mean rank, from 0 to 1, per window.
    slope: f64,
    first: i64,
    last: i64,
    /// If the trend is strict, the greatest distance against it in the later half of the windows.
    late_setback: Option<f64>,
}

impl Course {
    /// `windows` are those with values, ascending. `numbers` has the usual value of each, if the column has numbers.
    pub(super) fn of(
        bins: &Bins,
        whole: &Counts,
        windows: &[(i64, &Counts)],
        numbers: &[DatedNumber],
    ) -> Self {
        let is_learnable = windows.len() >= LEAST_WINDOWS && has_cycled(bins, windows);
        if depends_only_on_time(whole, windows) && !is_learnable {
            return match windows {
                [(first, _), .., (last, _)] if !may_be_part_of_date(numbers) => {
                    Self::SharedLevel { first: *first, last: *last }
                }
                _ => Self::Calendar,
            };
        }
        // Two values, such as those of a flag, are ordered either way.
        let is_flag =
            matches!(&bins.shape, Shape::Values { values, is_complete: true, .. } if values.len() == 2);
        let is_ordered = bins.kind.is_ordered() || is_flag;
        Trend::of(whole, windows).filter(|_| is_ordered).map_or(Self::Steady, Self::Trend)
    }

    /// The numbers that a window may have, unless they are those between the extremes.
    pub(super) fn plausible(&self, bins: &Bins, window: i64) -> Option<RangeInclusive<f64>> {
        let Shape::Ranges { edges, .. } = &bins.shape else { return None };
        let ends = |skipped: usize| {
            let (low, high) = edges.get(skipped).zip(edges.iter().nth_back(skipped))?;
            Some((bins.kind.number(*low), bins.kind.number(*high)))
        };
        let (least, greatest) = ends(0)?;
        match self {
            Self::Steady => None,
            Self::Calendar => {
                let most = CALENDAR_FACTOR * least.abs().max(greatest.abs());
                Some(-most..=most)
            }
            Self::SharedLevel { first, last } => {
                let spans = (window - first) as f64 / (last - first) as f64;
                let growth = 2.0 * (greatest - least) * spans.max(1.0);
                Some(least - growth..=greatest + growth)
            }
            Self::Trend(Trend { slope, first, last, .. }) => {
                // One outlier must not widen the range.
                let (low, high) = ends(usize::from(edges.len() > 20))?;
                let spans = (window - first) as f64 / (last - first) as f64;
                let growth = 2.0 * (high - low) * spans.max(1.0);
                Some(if *slope > 0.0 { least..=high + growth } else { low - growth..=greatest })
            }
        }
    }
}

impl Trend {
    /// Fits a line to the mean ranks of the windows.
    fn of(whole: &Counts, windows: &[(i64, &Counts)]) -> Option<Self> {
        let &[(first, _), _, .., (last, _)] = windows else { return None };
        let ranks: Vec<f64> =
            cumulative(whole).zip(shares(whole)).map(|(up_to, own)| up_to - own / 2.0).collect();
        let mean_rank =
            |counts: &Counts| shares(counts).zip(&ranks).map(|(share, rank)| share * rank).sum::<f64>();
        let times = centred(windows.iter().map(|(number, _)| (number - first) as f64).collect());
        let levels = centred(windows.iter().map(|(_, counts)| mean_rank(counts)).collect());
        let slope = dot(&times, &levels) / dot(&times, &times);
        let explained = slope * dot(&times, &levels) / dot(&levels, &levels);
        let is_trend = explained >= LEAST_CORRELATION.powi(2)
            && explained * (windows.len() - 2) as f64 >= LEAST_T.powi(2) * (1.0 - explained)
            && (windows.len() >= LEAST_WINDOWS || slope.abs() * (last - first) as f64 >= LEAST_MOVE);
        let late = windows.iter().skip(windows.len() / 2).map(|(_, counts)| shift(whole, counts, -slope));
        let late_setback = late.reduce(f64::max).filter(|_| explained >= STRICT_CORRELATION.powi(2));
        is_trend.then_some(Self { slope, first, last, late_setback })
    }

    /// The distance along the trend and that against it, each with what is usual for it.
    pub(super) fn distances(&self, whole: &Counts, served: &Tally, usual: f64) -> [(f64, f64); 2] {
        let elapsed = (served.window - self.first.midpoint(self.last)).max(0) as f64;
        let along = usual + DISTANCE_PER_RANK * self.slope.abs() * elapsed;
        let against = self.late_setback.filter(|_| served.window > self.last).unwrap_or(usual);
        [
            (shift(whole, &served.counts, self.slope), along.min(1.0)),
            (shift(whole, &served.counts, -self.slope), against),
        ]
    }
}

/// Whether the rows of a window agree much more than those of the whole. A window can have two values, since local days are not those of UTC.
fn depends_only_on_time(whole: &Counts, windows: &[(i64, &Counts)]) -> bool {
    let has_few = |counts: &Counts| shares(counts).filter(|share| *share > 0.01).count() <= 2;
    let within: Vec<f64> = windows.iter().filter_map(|(_, counts)| impurity(counts)).collect();
    within.len() > 1
        && windows.iter().all(|(_, counts)| has_few(counts))
        && impurity(whole)
            .is_some_and(|overall| within.iter().sum::<f64>() < 0.6 * overall * within.len() as f64)
}

/// The chance that two different rows are in different bins.
fn impurity(counts: &Counts) -> Option<f64> {
    let values = counts.values() as f64;
    (values > 1.0)
        .then(|| (1.0 - shares(counts).map(|share| share * share).sum::<f64>()) * values / (values - 1.0))
}

fn has_cycled(bins: &Bins, windows: &[(i64, &Counts)]) -> bool {
    let mut modes: Vec<usize> = windows.iter().map(|(_, counts)| mode(counts)).collect();
    modes.dedup();
    if !bins.kind.is_ordered() {
        return modes.iter().collect::<BTreeSet<_>>().len() < modes.len();
    }
    let mut rises: Vec<bool> = modes.iter().zip(modes.iter().skip(1)).map(|(from, to)| from < to).collect();
    rises.dedup();
    rises.len() > MOST_TURNS + 1
}

/// The one-sided Kolmogorov-Smirnov distance: towards greater values if `direction` is positive.
fn shift(whole: &Counts, window: &Counts, direction: f64) -> f64 {
    cumulative(whole).zip(cumulative(window)).map(|(p, q)| (p - q) * direction.signum()).fold(0.0, f64::max)
}

fn cumulative(counts: &Counts) -> impl Iterator<Item = f64> {
    let values = counts.values().max(1) as f64;
    counts.bins.iter().scan(0_u64, move |sum, count| {
        *sum += count;
        Some(*sum as f64 / values)
    })
}

fn centred(numbers: Vec<f64>) -> Vec<f64> {
    let mean = numbers.iter().sum::<f64>() / numbers.len() as f64;
    numbers.into_iter().map(|number| number - mean).collect()
}

fn dot(left: &[f64], right: &[f64]) -> f64 {
    left.iter().zip(right).map(|(left, right)| left * right).sum()
}
