//! How far some rows are from their reference, and how far is too far.

use crate::{Bins, Counts, bins::Shape};

/// What stands for a share of zero in `psi`.
const LEAST_SHARE: f64 = 0.0001;
/// No limit is lower.
const LEAST_LIMIT: f64 = 0.1;
/// Fewer windows do not show what is usual.
pub(crate) const LEAST_WINDOWS: usize = 14;
/// The percentile of the windows that counts as usual.
const USUAL_PERCENT: usize = 98;

/// How two counts in the same bins differ. A statistic is `None` if one side lacks what it needs.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub struct Drift {
    /// The greatest difference of the cumulative shares of ordered values, or of the shares of texts.
    pub distance: Option<f64>,
    /// The difference of the missing shares.
    pub missing: Option<f64>,
    /// The share of values beyond the extremes of the reference, or of new texts if it has few.
    pub outside: Option<f64>,
    /// The population stability index.
    pub psi: Option<f64>,
    /// The Jensen-Shannon divergence in bits.
    pub js: Option<f64>,
}

impl Drift {
    /// Compares the counts of current rows with those from which the bins were made.
    pub fn of(bins: &Bins, reference: &Counts, current: &Counts) -> Self {
        let mut drift = Self::watched(bins, reference, current);
        if drift.distance.is_none() {
            return drift;
        }
        let (groups, labels) = bins.deciles();
        let [p, q] = [reference, current].map(|counts| {
            let mut grouped = vec![0; labels.len()];
            for (group, count) in groups.iter().zip(&counts.bins) {
                grouped.get_mut(*group).into_iter().for_each(|sum| *sum += count);
            }
            shares(&grouped)
        });
        let (p, q): (Vec<f64>, Vec<f64>) = p.into_iter().zip(q).filter(|(p, q)| p + q > 0.0).unzip();
        drift.psi = Some(without_zeros(&p).zip(without_zeros(&q)).map(|(p, q)| (p - q) * (p / q).ln()).sum());
        let bits =
            |own: f64, other: f64| if own > 0.0 { own * (2.0 * own / (own + other)).log2() } else { 0.0 };
        drift.js =
            Some(p.iter().zip(&q).map(|(p, q)| (bits(*p, *q) + bits(*q, *p)) / 2.0).sum::<f64>().max(0.0));
        drift
    }

    /// Like [`Self::of`], with only `distance`, `missing` and `outside`.
    pub fn watched(bins: &Bins, reference: &Counts, current: &Counts) -> Self {
        let share =
            |counts: &Counts| (counts.rows() > 0).then(|| counts.missing as f64 / counts.rows() as f64);
        let missing = share(reference).zip(share(current)).map(|(before, now)| (before - now).abs());
        let only_missing = Self { missing, ..Self::default() };
        if reference.values() == 0 || current.values() == 0 {
            return only_missing;
        }
        let (before, now) = (reference.values() as f64, current.values() as f64);
        let difference = |(p, q): (u64, u64)| (p as f64 / before - q as f64 / now).abs();
        let pairs = reference.bins.iter().copied().zip(current.bins.iter().copied());
        let [first, last] =
            [current.bins.first(), current.bins.last()].map(|count| count.copied().unwrap_or(0));
        let (distance, outside) = match &bins.shape {
            Shape::Ranges { .. } => {
                let cumulative = pairs.scan((0, 0), |sums, (p, q)| {
                    *sums = (sums.0 + p, sums.1 + q);
                    Some(*sums)
                });
                (cumulative.map(difference).reduce(f64::max), Some(first + last))
            }
            Shape::Values { is_complete, .. } => {
                (pairs.map(difference).reduce(f64::max), is_complete.then_some(last))
            }
            Shape::Whole => (None, None),
        };
        Self { distance, outside: outside.map(|rows| rows as f64 / now), ..only_missing }
    }
}

fn shares(counts: &[u64]) -> Vec<f64> {
    let all = counts.iter().sum::<u64>() as f64;
    counts.iter().map(|count| *count as f64 / all).collect()
}

fn without_zeros(shares: &[f64]) -> impl Iterator<Item = f64> {
    let least = shares.iter().copied().filter(|share| *share > 0.0).fold(1.0, f64::min);
    let zero = if least <= LEAST_SHARE { least / 1e6 } else { LEAST_SHARE };
    shares.iter().map(move |share| if *share > 0.0 { *share } else { zero })
}

/// What a statistic usually is at most, given its value in each window of the reference. `None` if there are too few.
pub fn usual(mut of_windows: Vec<f64>) -> Option<f64> {
    of_windows.sort_unstable_by(f64::total_cmp);
    let rank = (USUAL_PERCENT * of_windows.len()).div_ceil(100);
    of_windows.get(rank.checked_sub(1)?).copied().filter(|_| of_windows.len() >= LEAST_WINDOWS)
}

/// The limit of a statistic: what is usual, and what chance adds to samples of these sizes once in a thousand times.
pub fn limit(usual: f64, reference: u64, current: u64) -> f64 {
    let chance = (2000_f64.ln() / 2.0 * (1.0 / reference as f64 + 1.0 / current as f64)).sqrt();
    LEAST_LIMIT.max(usual + chance)
}
