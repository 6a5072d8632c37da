//! Reads those parts of a large key again that late rows have outdated, or that the bound of a window enters.
//!
//! The parts are noted before the runs are taken. So each row is in these runs, or is offered later and outdates its part again.

use std::{
    ops::{Range, RangeInclusive},
    sync::Arc,
};

use lineate_aggregate::tree::{OutdatedPart, TreeBuilder};
use lineate_replica::{Result, read::HistoryRuns};
use lineate_segment::run::KeyRef;
use lineate_types::TimestampUs;

use super::reader::{TreeReader, find_rows};
use crate::{
    lookup::{Online, stored_rows::may_have},
    table::{EventTable, OutdatedKey},
};

/// How often parts are read that change meanwhile. After that, a lookup sweeps over all events of the key.
const ATTEMPTS: usize = 4;

impl Online {
    /// Replaces the parts of a key that some upcoming lookups cannot use. If that is most of them, the key loses its tree instead.
    pub(super) fn renew_parts(
        &self,
        table: &EventTable,
        key: KeyRef<'_>,
        upcoming: &RangeInclusive<TimestampUs>,
    ) -> Result<()> {
        let hash = self.hot().hash(key.bytes);
        if table.read().outdated(key.bytes, hash, upcoming).is_none() {
            return Ok(());
        }
        let _turn = table.take_turn(hash);
        for _ in 0..ATTEMPTS {
            let outdated = table.read().outdated(key.bytes, hash, upcoming);
            let Some(OutdatedKey { stamp, folding, parts }) = outdated else { break };
            let Some(parts) = parts else {
                table.write().drop_tree(key.bytes, hash, stamp);
                break;
            };

            let (runs, mut rows) = (self.runs_of_parts(table, key, &parts)?, Vec::new());
            for (position, run) in runs.iter().enumerate() {
                find_rows(run.as_ref(), position, &[key], &mut rows)?;
            }
            let reader = TreeReader::new(self, table, &runs, folding.clone());
            for part in &parts {
                let mut builder = TreeBuilder::for_part(&table.shape, folding.clone());
                reader.stream(&rows, &part.times, &mut builder, |_| true)?;
                let folded = builder.finish();
                table.write().replace_part(key.bytes, hash, stamp, part, folded);
                self.hot().make_room_to_grow(0, *upcoming.start());
            }
        }
        Ok(())
    }

    /// Opens the runs and segments that can have rows of some ascending parts of a key.
    fn runs_of_parts(
        &self,
        table: &EventTable,
        key: KeyRef<'_>,
        parts: &[OutdatedPart],
    ) -> Result<HistoryRuns> {
        let overlap = |times: Range<i64>| {
            let first = parts.partition_point(|part| part.times.end <= times.start);
            parts.get(first).is_some_and(|part| part.times.start < times.end)
        };
        // Protects the segments from removal until they are open.
        let _pin = self.replica.blobs.pin();
        let (unsealed, segments): (Vec<_>, Vec<_>) = {
            let rows = self.replica.rows();
            let Some(history) = rows.history(table.read_history) else { return Ok(Vec::new()) };
            let unsealed = history.unsealed().map(|(_, run)| &run.rows);
            let unsealed = unsealed
                .filter(|run| run.earliest_event_time().is_some_and(|first| overlap(first.0..i64::MAX)));
            let segments = history.sealed.values().map(|sealed| &sealed.segment).filter(|info| {
                may_have(info, &[key])
                    && overlap(info.event_times.min.0..info.event_times.max.0.saturating_add(1))
            });
            (unsealed.map(|run| run.unsorted()).collect(), segments.cloned().collect())
        };

        let mut runs = HistoryRuns::new();
        for run in unsealed {
            runs.push(Arc::new(run.sort_key(key, |time| overlap(time.0..time.0.saturating_add(1)))?));
        }
        for info in &segments {
            runs.push(self.replica.blobs.open_segment(info)?);
        }
        Ok(runs)
    }
}
