//! What is read of the history of a view, to show where the time of a training set goes.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use arrow::datatypes::Schema;
use lineate_segment::{
    Segment,
    run::RowSource,
    segment::{ReadCounts, SegmentInfo},
};
use lineate_types::Hash;

/// Counts reads of the segments of one view.
#[derive(Debug, Default)]
pub struct HistoryReads {
    counts: Arc<ReadCounts>,
    /// For each segment that was opened, the number of its pages with wanted columns.
    segments: Mutex<BTreeMap<Hash, u64>>,
}

impl HistoryReads {
    /// Returns the number of segments that could have wanted rows.
    pub fn segments(&self) -> u64 {
        self.lock().len() as u64
    }

    /// Returns the number of all their pages with wanted columns.
    pub fn pages(&self) -> u64 {
        self.lock().values().sum()
    }

    /// Returns what was read of them.
    pub fn counts(&self) -> &ReadCounts {
        &self.counts
    }

    /// Returns the same segment, whose reads are counted. `columns` are wanted besides the times.
    pub(super) fn of(&self, segment: &Segment, columns: &Schema) -> Arc<dyn RowSource> {
        let SegmentInfo { segment: hash, .. } = segment.info();
        self.lock().entry(*hash).or_insert_with(|| segment.pages(columns));
        Arc::new(segment.counting(&self.counts))
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Hash, u64>> {
        self.segments.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
