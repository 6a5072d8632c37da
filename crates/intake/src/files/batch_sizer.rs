//! Determines how many rows to read or convert at once.
//!
//! The size of rows in memory is usually not known in advance: a dictionary stores a long value once, however many rows
//! have it. So the first batch is small, and later ones grow as long as the rows are short.

use lineate_types::limits;

/// Rows of the first batch.
const FIRST_ROWS: usize = 64;
/// The maximum growth from one batch to the next.
const GROWTH: usize = 4;

/// The number of rows of the next batch. It only depends on earlier rows, so it is deterministic.
#[derive(Debug)]
pub(super) struct BatchSizer {
    rows: usize,
    most_rows: usize,
    taken: u64,
    /// The number of rows to read before batches may grow again. It doubles, so that rows of varying length do not
    /// change the size all the time.
    grows_at: u64,
}

impl BatchSizer {
    /// Starts with a small batch. No batch gets more than `most_rows`.
    pub(super) fn new(most_rows: usize) -> Self {
        let most_rows = most_rows.clamp(1, limits::INTAKE_BATCH_ROWS);
        Self { rows: FIRST_ROWS.min(most_rows), most_rows, taken: 0, grows_at: 0 }
    }

    /// Starts with a batch of this many rows, because their size is known.
    pub(super) fn of_known_size(rows: usize) -> Self {
        let sizer = Self::new(rows);
        Self { rows: sizer.most_rows, ..sizer }
    }

    /// Skips the small batches if the next rows are short, on average.
    pub(super) fn foresee(&mut self, row_bytes: u64) {
        if row_bytes.saturating_mul((self.most_rows * GROWTH) as u64) <= limits::INTAKE_BATCH_BYTES as u64 {
            self.rows = self.most_rows;
        }
    }

    /// Returns the number of rows to read next.
    pub(super) fn rows(&self) -> usize {
        self.rows
    }

    /// Records the size of rows that were read, and adapts the next batch.
    pub(super) fn record(&mut self, rows: usize, bytes: usize) {
        self.taken += rows as u64;
        if bytes > limits::INTAKE_BATCH_BYTES {
            // The first rows always fit, because the size of a row is limited.
            self.shrink_to((limits::INTAKE_BATCH_BYTES / (bytes / rows.max(1)).max(1)).max(FIRST_ROWS));
        } else if rows >= self.rows
            && self.taken >= self.grows_at
            && bytes.saturating_mul(GROWTH) <= limits::INTAKE_BATCH_BYTES
        {
            self.rows = self.rows.saturating_mul(GROWTH).min(self.most_rows);
        }
    }

    /// Reduces the next batch after one of `than` rows was too large. Returns false if it had only one row.
    pub(super) fn shrink(&mut self, than: usize) -> bool {
        if than <= 1 {
            return false;
        }
        self.shrink_to(than / GROWTH);
        true
    }

    fn shrink_to(&mut self, rows: usize) {
        self.rows = rows.clamp(1, self.rows);
        self.grows_at = self.taken.saturating_mul(2);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn steps(sizer: &mut BatchSizer, row_bytes: usize, steps: usize) -> Vec<usize> {
        let step = |_| {
            let rows = sizer.rows();
            sizer.record(rows, rows * row_bytes);
            rows
        };
        (0..steps).map(step).collect()
    }

    #[test]
    fn batches_grow_for_short_rows_and_shrink_for_long_ones() {
        let mut sizer = BatchSizer::new(usize::MAX);
        assert_eq!(steps(&mut sizer, 100, 6), [64, 256, 1_024, 4_096, 16_384, 16_384]);
        assert_eq!(steps(&mut sizer, 1024 * 1024, 3), [16_384, 64, 64]);
        assert_eq!(steps(&mut BatchSizer::new(usize::MAX), 36_000, 4), [64, 256, 1_024, 1_024]);
        assert_eq!(steps(&mut BatchSizer::new(10), 1, 2), [10, 10]);
        assert_eq!(steps(&mut BatchSizer::of_known_size(usize::MAX), 100, 2), [16_384, 16_384]);
        assert_eq!(steps(&mut BatchSizer::of_known_size(1_000), 60_000, 2), [1_000, 1_000]);
    }

    #[test]
    fn only_short_rows_skip_the_small_batches() {
        for (row_bytes, expected) in [(100, 16_384), (1_024, 16_384), (1_025, 64), (u64::MAX, 64)] {
            let mut sizer = BatchSizer::new(usize::MAX);
            sizer.foresee(row_bytes);
            assert_eq!(sizer.rows(), expected, "{row_bytes}");
        }
    }

    #[test]
    fn the_batch_size_settles_if_row_lengths_vary() {
        let mut sizer = BatchSizer::new(usize::MAX);
        let mut changes = 0;
        for step in 0..10_000 {
            let rows = sizer.rows();
            let row_bytes = if step % 2 == 0 { 10 } else { 100_000 };
            sizer.record(rows, rows * row_bytes);
            changes += usize::from(sizer.rows() != rows);
        }
        assert!(changes < 60, "{changes} changes");
    }

    #[test]
    fn batches_that_are_too_large_shrink_to_one_row() {
        let mut sizer = BatchSizer::new(usize::MAX);
        let mut tries = 0;
        while sizer.shrink(sizer.rows()) {
            tries += 1;
        }
        assert_eq!((sizer.rows(), tries), (1, 3));
    }
}
