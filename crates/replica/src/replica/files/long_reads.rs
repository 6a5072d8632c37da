//! Counts the snapshots that are being read, such as those of training sets. Compaction waits a little for them, because both need
//! the disk and the processors.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

/// The long reads of a node. Clones share the count.
#[derive(Debug, Clone, Default)]
pub struct LongReads(Arc<AtomicUsize>);

/// A read in progress.
#[derive(Debug)]
pub struct LongRead(Arc<AtomicUsize>);

impl LongReads {
    /// Counts a read until the returned value is dropped.
    pub fn begin(&self) -> LongRead {
        self.0.fetch_add(1, Ordering::Relaxed);
        LongRead(self.0.clone())
    }

    /// Returns true if a read is in progress.
    pub fn are_any(&self) -> bool {
        self.0.load(Ordering::Relaxed) > 0
    }
}

impl Drop for LongRead {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}
