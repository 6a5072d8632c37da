//! Reads those parts of a large fold again that late rows have outdated.
//!
//! The parts are noted before the runs are taken. So each row is in these runs, or is offered later and outdates its part again.

use std::{ops::Range, slice};

use lineate_aggregate::tree::EventTree;
use lineate_replica::{
    Error, Result,
    read::{EventPlan, HistoryRuns},
};
use lineate_segment::run::{KeyRef, WantedTimes};
use lineate_types::TimestampUs;

use super::{BYTES_AT_ONCE, EVENTS_AT_ONCE, event_row, stored_batch};
use crate::{lookup::Online, table::EventTable};

/// How often a lookup reads parts that writes outdate meanwhile. After that, it sweeps over all events of the key.
const ATTEMPTS: usize = 4;
/// The memory for the rows of one part. If they need more, the whole key is read anew, which folds in steps.
const PART_BYTES: usize = 32 * 1024 * 1024;

impl Online {
    /// Replaces the parts of the fold of a key that are outdated at a time.
    pub(super) fn renew_parts(&self, table: &EventTable, key: KeyRef<'_>, at: TimestampUs) -> Result<()> {
        let hash = self.hot().hash(key.bytes);
        for _ in 0..ATTEMPTS {
            let outdated = table
                .read()
                .outdated(key.bytes, hash, at)
                .map(|(stamp, tree)| (stamp, tree.outdated_parts(at)));
            let Some((stamp, parts)) = outdated else { break };
            let pin = self.replica.blobs.pin();
            let (mut runs, segments, _) = self.event_sources(table, &[key], TimestampUs::MIN)?;
            for info in &segments {
                let times = &info.event_times;
                if parts.iter().any(|part| times.min.0 < part.times.end && part.times.start <= times.max.0) {
                    runs.push(self.replica.blobs.open_segment(info)?);
                }
            }
            drop(pin);
            for part in &parts {
                // Another lookup can have replaced it by now.
                let is_awaited = table
                    .read()
                    .outdated(key.bytes, hash, at)
                    .is_some_and(|(now, tree)| now == stamp && tree.awaits(part));
                if is_awaited {
                    let folded = self.fold_part(table, &runs, key, &part.times, at)?;
                    table.write().replace_part(key.bytes, hash, stamp, part, folded);
                }
            }
        }
        Ok(())
    }

    /// Folds the rows of a key that have some event times, outside of the table. `None` if there are too many.
    fn fold_part(
        &self,
        table: &EventTable,
        runs: &HistoryRuns,
        key: KeyRef<'_>,
        wanted: &Range<i64>,
        settled_by: TimestampUs,
    ) -> Result<Option<EventTree>> {
        let visibility = table.visibility(self.present().corrections);
        let withdrawn = table.withdrawn();
        let mut tree = EventTree::default();
        for run in runs {
            let of_key = run.key_rows(&[key])?.pop().unwrap_or_default();
            let around = EventPlan::rows_around(run.as_ref(), of_key, wanted, &visibility)?;
            let step = (BYTES_AT_ONCE / run.row_bytes(&table.columns).max(1)).clamp(1, EVENTS_AT_ONCE);
            for start in around.clone().step_by(step) {
                // The times tell which rows belong to the part.
                let next = start..around.end.min(start.saturating_add(step as u32));
                let times = run.row_times(slice::from_ref(&next), WantedTimes::All)?;
                if times.event.len() != next.len() {
                    return Err(Error::Corrupt("a segment lacks the times of some of its rows".to_owned()));
                }
                let mut rows: Vec<u32> = Vec::new();
                let mut events = Vec::new();
                for (entry, number) in next.enumerate() {
                    let rank = times.rank(entry);
                    if wanted.contains(&rank.event_time.0) && !withdrawn.has(rank.commit_time) {
                        events.push(event_row(table, &visibility, rows.len(), rank, times.is_deleted(entry)));
                        rows.push(number);
                    }
                }
                if rows.is_empty() {
                    continue;
                }
                // Only their values are read.
                let batch = stored_batch(table, run.as_ref(), &rows)?;
                for event in events {
                    tree.offer(&table.shape, &batch, event);
                }
                if tree.bytes() > PART_BYTES {
                    return Ok(None);
                }
            }
        }
        tree.fold(&table.shape, TimestampUs::MAX, settled_by);
        Ok(Some(tree))
    }
}
