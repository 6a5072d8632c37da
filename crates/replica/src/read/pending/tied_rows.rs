//! Finds the rows that were written while older ones were copied, and that the copies would hide just by being committed later.

use std::{collections::BTreeMap, ops::Range, sync::Arc};

use lineate_segment::{
    run::{KeyRef, RunKeys, WantedTimes},
    segment::SegmentInfo,
};
use lineate_types::{BucketRange, TimestampUs, ViewDefinition, limits};

use super::{open, overlapping};
use crate::{
    Result,
    read::{RowRange, ViewRows},
    replica::Replica,
};

/// The rows that a view got within some time. One of them ties with a copy that has its key and times.
pub struct TiedRows<'a> {
    /// The view version.
    pub view: &'a ViewDefinition,
    /// The rows have a greater commit time.
    pub after: TimestampUs,
    /// Their greatest commit time.
    pub up_to: TimestampUs,
    /// Whether different created times break a tie.
    pub by_created_time: bool,
}

impl TiedRows<'_> {
    /// Counts those that tie with a row of some segments that are not committed yet. Blocks.
    ///
    /// # Errors
    /// A segment is missing or damaged.
    pub fn with_pending(&self, replica: &Replica, copies: &[SegmentInfo]) -> Result<u64> {
        let (written, mut tied) = (self.written(replica)?, 0);
        for buckets in BucketRange::all().map(|range| range.buckets()) {
            let mut runs = Vec::new();
            for run in written.runs_in(&buckets) {
                runs.push(run.keys_in(buckets.clone())?);
            }
            let mut unmatched = BTreeMap::<_, u64>::new();
            for run in &runs {
                self.visit(run, &buckets, self.after.0 + 1..self.next_commit().0, |row| {
                    *unmatched.entry(row).or_default() += 1
                });
            }
            let mut keys: Vec<KeyRef<'_>> = unmatched.keys().map(|(key, ..)| *key).collect();
            keys.dedup();
            if keys.is_empty() {
                continue;
            }
            let mut copy_keys = Vec::new();
            for run in open(replica, &overlapping(copies, &buckets), self.next_commit())? {
                copy_keys.push(run.keys_for(&keys, WantedTimes::All)?);
            }
            let commit = self.next_commit().0;
            for run in &copy_keys {
                self.visit(run, &buckets, commit..commit + 1, |row| {
                    tied += unmatched.remove(&row).unwrap_or(0)
                });
            }
        }
        Ok(tied)
    }

    /// Passes on the key and the compared times of each row in some buckets and commits.
    fn visit<'r>(
        &self,
        run: &'r RunKeys,
        buckets: &Range<u16>,
        commits: Range<i64>,
        mut take: impl FnMut((KeyRef<'r>, TimestampUs, Option<TimestampUs>)),
    ) {
        for (position, key) in
            run.keys().iter().enumerate().filter(|(_, key)| buckets.contains(&key.bucket.0))
        {
            for entry in run.rows_of(position).filter(|entry| commits.contains(&run.commit_time(*entry).0)) {
                take((key, run.event_time(entry), run.created_time(entry).filter(|_| self.by_created_time)));
            }
        }
    }

    fn next_commit(&self) -> TimestampUs {
        TimestampUs(self.up_to.0 + 1)
    }

    fn written(&self, replica: &Replica) -> Result<ViewRows> {
        let range = RowRange { after: self.after, up_to: self.up_to, buckets: 0..limits::BUCKETS };
        ViewRows::open_range(replica, Arc::new(self.view.clone()), &range)
    }
}
