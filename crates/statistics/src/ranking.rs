//! How well the outputs of a model order the rows of groups, such as the candidates of each request. A label is the relevance of its row.
//!
//! Rows with equal outputs share their places, so each metric is the mean over all their orders, as in scikit-learn's `ndcg_score`
//! (McSherry and Najork, 2008). All groups weigh the same, and one without a relevant row counts as 0.
//!
//! Invariant: no bit of a result depends on the order of the rows or of the groups.

use crate::metrics::{Measured, Pair, sorted_mean};

/// The mean normalised discounted cumulative gain of the first `k` rows of each group. The gain of a row is its label.
///
/// # Errors
/// A label is negative or too large, or the order matters in no group.
pub fn ndcg(groups: impl Iterator<Item = Vec<Pair>>, k: u32) -> Measured {
    let discount = |place: usize| 1.0 / (place as f64 + 2.0).log2();
    over_groups(groups, |rows| {
        rows.sort_unstable_by(|left, right| right.0.total_cmp(&left.0));
        let first = rows.iter().take(k as usize).enumerate();
        let best: f64 = first.map(|(place, (label, _))| label * discount(place)).sum();
        if best.is_finite() { gain(rows, k, discount) / best } else { f64::NAN }
    })
}

/// The mean share of a group's relevant rows that are among its first `k`. A row is relevant if its label is above 0.
///
/// # Errors
/// A label is negative, or the order matters in no group.
pub fn recall(groups: impl Iterator<Item = Vec<Pair>>, k: u32) -> Measured {
    over_groups(groups, |rows| {
        rows.iter_mut().for_each(|(label, _)| *label = f64::from(u8::from(*label > 0.0)));
        let relevant: f64 = rows.iter().map(|(label, _)| label).sum();
        gain(rows, k, |_| 1.0) / relevant
    })
}

/// The mean of a metric, which is only computed for groups with a relevant row.
fn over_groups(groups: impl Iterator<Item = Vec<Pair>>, metric: impl Fn(&mut [Pair]) -> f64) -> Measured {
    let (mut values, mut order_matters) = (Vec::new(), false);
    for mut rows in groups {
        if rows.iter().any(|(label, _)| *label < 0.0) {
            return Err("it needs labels that are not negative");
        }
        order_matters |= rows.first().is_some_and(|(first, _)| rows.iter().any(|(label, _)| label != first));
        let has_relevant = rows.iter().any(|(label, _)| *label > 0.0);
        values.push(if has_relevant { metric(&mut rows) } else { 0.0 });
    }
    // Every model would get the same value, and so would pass any comparison with the current one.
    if !order_matters {
        return Err("no group has rows with different labels, so all orders are equally good");
    }
    Some(sorted_mean(values)).filter(|mean| mean.is_finite()).ok_or("the labels are too large for a float")
}

/// Orders rows by their outputs, and sums the labels in the first `k` places, each with the weight of its place.
fn gain(rows: &mut [Pair], k: u32, weight: impl Fn(usize) -> f64) -> f64 {
    rows.sort_unstable_by(|left, right| right.1.total_cmp(&left.1).then(right.0.total_cmp(&left.0)));
    let (mut sum, mut place) = (0.0_f64, 0_usize);
    for tied in rows.chunk_by(|(_, left), (_, right)| left == right) {
        let end = (place + tied.len()).min(k as usize);
        if place >= end {
            break;
        }
        let labels: f64 = tied.iter().map(|(label, _)| label).sum();
        sum += labels * (place..end).map(&weight).sum::<f64>() / tied.len() as f64;
        place = end;
    }
    sum
}
