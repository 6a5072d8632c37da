//! Rare texts that are no longer served. Their groups hide that, since each group loses about the same share.
//!
//! Only the absence of a text counts, and only if the window has enough independent rows to expect it. A service may predict many times for
//! each user, so the number of distinct texts says nothing by itself.

use super::rare::Sampled;

/// The latest windows of the training set, in which the presence of a text is noted.
pub(super) const RECENT: usize = u64::BITS as usize;
/// A text is expected if its chance of being absent is below e to the minus this.
const LEAST_SURPRISE: f64 = 5.0;
/// With fewer rows in a mean window of the training set, a text that pauses, such as a shop at weekends, looks like a regular one.
const LEAST_ROWS: f64 = 3.0;

/// The rows that each sampled text has in the recent windows.
#[derive(Debug)]
pub(super) struct ExpectedTexts(Vec<Expected>);

#[derive(Debug)]
struct Expected {
    rows: u32,
    /// Whether no more windows lack it than their sizes explain.
    is_regular: bool,
}

/// Shares of the rows with sampled texts.
#[derive(Debug, Default)]
pub(super) struct Loss {
    /// Those of the expected texts that are absent, less what new texts have taken over.
    pub(super) lost: f64,
    /// Those of the texts that are expected.
    pub(super) expected: f64,
}

impl ExpectedTexts {
    /// `sizes` are the numbers of values in the recent windows.
    pub(super) fn of<'a>(texts: impl Iterator<Item = &'a Sampled>, sizes: &[u64]) -> Self {
        let all = sizes.iter().sum::<u64>().max(1) as f64;
        let expected = |text: &Sampled| {
            let rows = f64::from(text.recent_rows);
            let chances = sizes.iter().map(|size| (1.0 - *size as f64 / all).powf(rows));
            let (mean, variance) =
                chances.fold((0.0_f64, 0.0_f64), |sums, p| (sums.0 + p, sums.1 + p * (1.0 - p)));
            let absent = sizes.len() as f64 - f64::from(text.recent_windows.count_ones());
            let is_regular =
                rows >= LEAST_ROWS * sizes.len() as f64 && absent <= (mean + 3.0 * variance.sqrt()).round();
            Expected { rows: text.recent_rows, is_regular }
        };
        Self(texts.map(expected).collect())
    }

    /// No rows for each text.
    pub(super) fn no_rows(&self) -> Vec<u32> {
        vec![0; self.0.len()]
    }

    /// `served` has the rows of each text in a window, and `new` those of sampled texts that the training set lacks.
    pub(super) fn loss(&self, served: &[u32], new: u64) -> Loss {
        let pairs =
            || self.0.iter().zip(served).map(|(text, rows)| (text, f64::from(text.rows), f64::from(*rows)));
        let trained: f64 = pairs().map(|(_, trained, _)| trained).sum();
        let present: Vec<(f64, f64)> = pairs()
            .filter(|(_, trained, rows)| trained * rows > 0.0)
            .map(|(_, trained, rows)| (trained, rows))
            .collect();
        if present.is_empty() {
            return Loss::default();
        }
        let known: f64 = present.iter().map(|(_, rows)| rows).sum();
        let surprise_per_row = (known / dispersion(&present) / trained).ln_1p();
        let (mut loss, mut unknown) = (Loss::default(), new as f64);
        for (text, own, rows) in pairs() {
            unknown += if text.rows == 0 { rows } else { 0.0 };
            if text.is_regular && surprise_per_row * own >= LEAST_SURPRISE {
                loss.expected += own / trained;
                loss.lost += if rows > 0.0 { 0.0 } else { own / trained };
            }
        }
        Loss { lost: (loss.lost - unknown / (known + unknown)).max(0.0), ..loss }
    }
}

/// How many served rows count as one independent row: Pearson's dispersion of pairs of trained and served rows, without the part that
/// comes from the noise of the training set.
fn dispersion(pairs: &[(f64, f64)]) -> f64 {
    let (trained, served) = pairs.iter().fold((0.0, 0.0), |sums, pair| (sums.0 + pair.0, sums.1 + pair.1));
    let ratio = served / trained;
    let squares: f64 = pairs.iter().map(|(trained, served)| (served - ratio * trained).powi(2)).sum();
    (squares / served - ratio).max(1.0)
}
