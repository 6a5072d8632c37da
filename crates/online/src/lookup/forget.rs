//! Takes withdrawn and erased rows out of the hot tables (`docs/design/lookups.md#changes`).
//!
//! An entry has dropped the rows that win again, so the keys that a change has touched are read anew. They are found in the changed
//! segments, so the work does not depend on the size of the table.

use std::ops::Range;

use foldhash::HashMap;
use lineate_replica::Result;
use lineate_segment::{
    run::{KeyRef, RowSource, RunKeys},
    segment::SegmentInfo,
};
use lineate_types::{Bucket, BucketRange, TimestampUs, Withdrawals, limits};

use super::{
    Online,
    fill::{Filling, bucket_steps},
    touched::has_row_in,
};
use crate::{
    moment::Moment,
    table::{Replacement, Source, Table, ranges_of},
};

impl Online {
    /// Reads the keys with rows in some spans of commit times anew.
    pub(super) fn forget_withdrawn(&self, filling: &Filling<'_>, spans: &Withdrawals) -> Result<()> {
        let mut sources = Vec::new();
        if let Some(history) = self.replica.rows().history(filling.table.read_history()) {
            for (_, run) in history.unsealed() {
                if !spans.touching(run.summary.first_commit, run.summary.last_commit).is_empty() {
                    sources.push(Source::Run(run.rows.unsorted()));
                }
            }
            let segments = history.sealed.iter().filter(|(_, sealed)| sealed.segment.has_withdrawn(spans));
            sources.extend(segments.map(|(number, _)| Source::Segment(*number)));
        }
        self.visit_sources(filling, &sources)
    }

    /// Does so for some keys of a run or a segment.
    pub(super) fn forget_withdrawn_keys(
        &self,
        filling: &Filling<'_>,
        spans: &Withdrawals,
        keys: &RunKeys,
        positions: Range<usize>,
    ) {
        let touched = positions.filter(|position| has_row_in(keys, *position, spans));
        let mut touched: Vec<KeyRef<'_>> = touched.filter_map(|position| keys.keys().get(position)).collect();
        if let Table::Rows(history) = filling.table {
            touched.retain(|key| history.read().has_withdrawn(key.bytes, self.hot().hash(key.bytes)));
        }
        self.read_again(filling, &touched);
    }

    /// Reads the keys anew that have lost rows by an erasure.
    pub(super) fn forget_erased(&self, filling: &Filling<'_>, replacement: &Replacement) -> Result<()> {
        for range in BucketRange::all().filter(|range| filling.ranges.contains(*range)) {
            let before = replacement.before.iter().map(|info| (info, 1));
            let all = before.chain(replacement.after.iter().map(|info| (info, -1)));
            let segments: Vec<_> = all.filter(|(info, _)| ranges_of(info).contains(range)).collect();
            let rows = segments.iter().map(|(info, _)| info.share_of(&range.buckets()).len() as u64).sum();
            for buckets in bucket_steps(range.buckets(), rows) {
                if filling.stop.is_cancelled() {
                    return Ok(());
                }
                let mut lost: HashMap<Vec<u8>, i64> = HashMap::default();
                for (info, sign) in &segments {
                    let keys = self.replica.blobs.open_segment(info)?.keys_in(buckets.clone())?;
                    let table = keys.keys();
                    for position in table.first_of_bucket(buckets.start)..table.first_of_bucket(buckets.end) {
                        let Some(key) = table.get(position) else { continue };
                        *lost.entry(key.bytes.to_vec()).or_default() +=
                            sign * keys.rows_of(position).len() as i64;
                    }
                }
                let touched = lost.iter().filter(|(_, rows)| **rows != 0);
                let mut touched: Vec<_> =
                    touched.map(|(bytes, _)| KeyRef { bucket: Bucket::of_key(bytes), bytes }).collect();
                touched.sort_unstable();
                self.read_again(filling, &touched);
            }
        }
        Ok(())
    }

    /// Fails if a segment of a table is lost, because nothing tells then which of its entries have erased rows.
    pub(super) fn check_segments(&self, filling: &Filling<'_>) -> Result<()> {
        // Protects the segments from removal until they are open.
        let _pin = self.replica.blobs.pin();
        let segments: Vec<SegmentInfo> = {
            let rows = self.replica.rows();
            let history = rows.history(filling.table.read_history());
            let sealed = history.into_iter().flat_map(|history| history.sealed.values());
            sealed.map(|sealed| sealed.segment.clone()).collect()
        };
        let mut own = segments.iter().filter(|info| !ranges_of(info).common(filling.ranges).is_empty());
        own.try_for_each(|info| self.replica.blobs.open_segment(info).map(drop))
    }

    /// Drops the rows that a retention has removed, one shard at a time.
    pub(super) fn forget_removed(&self, table: &Table) {
        match table {
            Table::Rows(history) => {
                let shards = history.read().shards();
                (0..shards).for_each(|shard| history.write().drop_removed(shard));
            }
            Table::Events(table) => {
                let (shards, now) = (table.read().shards(), self.present().at);
                (0..shards).for_each(|shard| table.write().drop_removed(shard, now));
            }
        }
    }

    /// Drops the rows of those of some ascending keys that have an entry from before the change, and reads what they have now.
    fn read_again(&self, filling: &Filling<'_>, keys: &[KeyRef<'_>]) {
        for some in keys.chunks(limits::LOAD_KEYS).take_while(|_| !filling.stop.is_cancelled()) {
            // With all withdrawals, also if the clock of this node is behind.
            let moment = Moment { as_of: TimestampUs::MAX, ..self.present() };
            let read = match filling.table {
                Table::Rows(history) => self.read_rows_again(history, some, filling.clock, &moment),
                Table::Events(table) => self.read_events_again(table, some, filling.clock),
            };
            if let Err(error) = read {
                // They are unknown now, so their next lookup reads them.
                tracing::debug!(history = %filling.table.read_history(), %error, "failed to read changed keys");
            }
        }
    }
}
