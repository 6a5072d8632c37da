//! Counts the rows of a file that have no event time. One such row is a mistake, but thousands mean that the column is the time of
//! something that has not always happened, such as `closed_at`.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use arrow::array::RecordBatch;
use lineate_types::phrase;

use crate::{Error, Result};

/// How many batches are read after the refusal, only to count.
const COUNTED_BATCHES: usize = 1_000;

/// The number of converted rows without an event time. Clones share it.
#[derive(Debug, Clone, Default)]
pub(crate) struct MissingTimes(Arc<AtomicU64>);

impl MissingTimes {
    pub(crate) fn add(&self, rows: usize) {
        self.0.fetch_add(rows as u64, Ordering::Relaxed);
    }

    /// Passes batches on. If one is refused for a null in `time_column`, reads on, and adds the count and the remedy to that error.
    pub(super) fn counted_in(
        self,
        mut batches: impl Iterator<Item = Result<RecordBatch>>,
        time_column: String,
    ) -> impl Iterator<Item = Result<RecordBatch>> {
        std::iter::from_fn(move || match batches.next()? {
            Err(Error::NullValue { place, line, column, hint })
                if column == time_column && hint.is_empty() =>
            {
                let bound = if read_to_end(&mut batches) { "" } else { "at least " };
                let rows = match self.0.load(Ordering::Relaxed) {
                    1 => "1 row has".to_owned(),
                    rows => format!("{rows} rows have"),
                };
                let why = phrase!(
                    "must not be null; {bound}{rows} no event time; leave out such rows, as with `dropna(subset=\"{column}\")` in pandas"
                );
                Some(Err(Error::Value { place, line, column, why }))
            }
            other => Some(other),
        })
    }
}

/// Whether a batch was refused for a null. Its reader is then at the next batch, and can go on.
pub(crate) fn is_null_refusal(error: &Error) -> bool {
    matches!(error, Error::NullValue { .. })
}

/// Returns false if another error or the limit came first.
fn read_to_end(batches: &mut impl Iterator<Item = Result<RecordBatch>>) -> bool {
    for _ in 0..COUNTED_BATCHES {
        match batches.next() {
            None => return true,
            Some(Err(error)) if !is_null_refusal(&error) => return false,
            Some(_) => {}
        }
    }
    false
}
