//! Values that the training set has in every window, and that are no longer served. A rare one moves no distance.

use std::cmp::Reverse;

use super::{course::Course, mode};
use crate::{Bins, Counts, bins::Shape};

/// Numbers with more edges are not taken for categories.
const MOST_CODES: usize = 64;
/// A value is absent if it has less than this part of its expected rows.
const ABSENT_PART: f64 = 0.05;
/// Chance loses a value of a column in one of so many windows.
const ODDS: f64 = 100.0;

/// The values whose absence says something, the most frequent ones first.
#[derive(Debug)]
pub(super) struct RegularValues(Vec<Selection>);

#[derive(Debug, Clone, Copy)]
enum Selection {
    Bin(usize),
    /// All but the most frequent value, such as the amounts that are not zero.
    Except(usize),
    /// All but the window's own most frequent value. They are absent if the column is stuck at any value.
    Variety,
}

impl RegularValues {
    pub(super) fn of(bins: &Bins, whole: &Counts, windows: &[(i64, &Counts)], course: &Course) -> Self {
        let between_edges: u64 = whole.bins.iter().step_by(2).sum();
        let categories = match (&bins.shape, course) {
            (Shape::Whole, _) | (_, Course::Calendar | Course::SharedLevel { .. }) => return Self(Vec::new()),
            (Shape::Values { values, .. }, _) => values.len(),
            (Shape::Ranges { edges, .. }, Course::Steady)
                if edges.len() <= MOST_CODES && between_edges <= whole.values() / 100 =>
            {
                whole.bins.len()
            }
            (Shape::Ranges { .. }, _) => 0,
        };
        let mut all: Vec<Selection> = (0..categories).map(Selection::Bin).collect();
        // For a flag, this would repeat the bin of its rarer value.
        if categories == 0 || whole.bins.iter().filter(|rows| **rows > 0).count() > 2 {
            all.push(Selection::Except(mode(whole)));
        }
        // A trend can take all values into one bin.
        if matches!(course, Course::Steady) && Selection::Variety.share(whole) > 0.5 {
            all.push(Selection::Variety);
        }
        all.retain(|values| values.rows(whole) > 0 && values.is_regular(whole, windows));
        // A trend may also use up what it has been reducing.
        all.retain(|values| matches!(course, Course::Steady) || !values.is_shrinking(windows));
        all.sort_by_key(|values| Reverse(values.rows(whole)));
        Self(all)
    }

    /// The share that the lost values have in the training set.
    pub(super) fn lost_share(&self, whole: &Counts, served: &Counts) -> f64 {
        // If both have one distribution, each row with a value is in the training set with the chance n / (n + m).
        let surprise_per_row = (served.values() as f64 / whole.values() as f64).ln_1p();
        let (mut chance, mut of_bins, mut of_rest) = (0.0_f64, 0.0_f64, 0.0_f64);
        for values in &self.0 {
            chance += (-surprise_per_row * values.rows(whole) as f64).exp();
            if chance * ODDS > 1.0 {
                break;
            }
            let share = values.share(whole);
            if values.is_absent(share, served) {
                match values {
                    Selection::Bin(_) => of_bins += share,
                    Selection::Except(_) | Selection::Variety => of_rest = of_rest.max(share),
                }
            }
        }
        of_bins.max(of_rest)
    }
}

/// For a number with a trend and many values, the share of the late windows' values that differ from their most frequent one. It is lost if
/// all served values are equal, which the bins cannot show, since a trend can take all values into one of them. Zero for other columns.
pub(super) fn variety_of_trend(bins: &Bins, windows: &[(i64, &Counts)], course: &Course) -> f64 {
    let has_many = matches!(&bins.shape, Shape::Ranges { edges, .. } if edges.len() > MOST_CODES);
    let late = || windows.iter().skip(windows.len() / 2);
    let varied: u64 = late().map(|(_, counts)| Selection::Variety.rows(counts)).sum();
    let values: u64 = late().map(|(_, counts)| counts.values()).sum();
    match has_many && matches!(course, Course::Trend(_)) && 2 * varied > values {
        true => varied as f64 / values as f64,
        false => 0.0,
    }
}

impl Selection {
    fn rows(self, counts: &Counts) -> u64 {
        match self {
            Self::Bin(bin) => counts.bins.get(bin).copied().unwrap_or(0),
            Self::Except(bin) => counts.values() - Self::Bin(bin).rows(counts),
            Self::Variety => Self::Except(mode(counts)).rows(counts),
        }
    }

    fn share(self, counts: &Counts) -> f64 {
        self.rows(counts) as f64 / counts.values() as f64
    }

    fn is_absent(self, expected_share: f64, window: &Counts) -> bool {
        self.share(window) < ABSENT_PART * expected_share
    }

    /// Whether the later half of the windows has a lower share than the earlier one.
    fn is_shrinking(self, windows: &[(i64, &Counts)]) -> bool {
        let shares = || windows.iter().map(|(_, counts)| self.share(counts));
        let half = windows.len() / 2;
        shares().rev().take(half).sum::<f64>() < shares().take(half).sum::<f64>()
    }

    /// Whether no more windows lack the values than their sizes explain, within three standard deviations.
    fn is_regular(self, whole: &Counts, windows: &[(i64, &Counts)]) -> bool {
        let share = self.share(whole);
        let absent = windows.iter().filter(|(_, counts)| self.is_absent(share, counts)).count();
        let expected: f64 =
            windows.iter().map(|(_, counts)| (1.0 - share).powf(counts.values() as f64)).sum();
        absent as f64 <= (expected + 3.0 * expected.sqrt()).round()
    }
}
