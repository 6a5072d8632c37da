//! Caches the disk usage of a store, because measuring it scans all files.

use std::{
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

use lineate_storage::{DataDir, DiskUsage, Result};

/// The maximum age of a result.
const AGE: Duration = Duration::from_secs(10);
/// A result is also kept for this many times the duration of its scan. This bounds the share of time spent scanning,
/// however many files there are.
const AGE_PER_SCAN: u32 = 50;

/// The cached disk usage.
#[derive(Debug, Default)]
pub struct DiskUse {
    last: Mutex<Option<Scan>>,
}

#[derive(Debug, Clone, Copy)]
struct Scan {
    begun: Instant,
    took: Duration,
    found: DiskUsage,
}

impl DiskUse {
    /// Returns the disk usage, which may be a little old, and the current free space. May scan all files.
    ///
    /// # Errors
    /// Returns an error if the files cannot be read.
    pub fn get(&self, dir: &DataDir) -> Result<DiskUsage> {
        // The lock is held during the scan, so that concurrent callers share the result.
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(scan) = last.filter(Scan::is_fresh) {
            return Ok(DiskUsage { available_bytes: dir.available_bytes()?, ..scan.found });
        }
        let begun = Instant::now();
        let found = dir.usage()?;
        *last = Some(Scan { begun, took: begun.elapsed(), found });
        Ok(found)
    }
}

impl Scan {
    fn is_fresh(&self) -> bool {
        self.begun.elapsed() < AGE.max(self.took.saturating_mul(AGE_PER_SCAN))
    }
}
