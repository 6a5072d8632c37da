//! The slow part of a lookup of aggregates: computes them from runs and segments, as training sets do.
//!
//! A lookup of now also gives the keys their trees back, if they fit. It reserves the entries before it takes the runs, so every event
//! is in these runs or is offered by the apply thread.

use std::sync::Arc;

use lineate_replica::{Error, Result, read::HistoryRuns};
use lineate_segment::{
    matcher::{Spine, Visibility},
    run::{KeyRef, WantedTimes},
    segment::SegmentInfo,
};
use lineate_types::{Bucket, EntityKey, TimestampUs, limits};

use super::rows_from;
use crate::{
    lookup::{Online, RowCopies, Size, stored_rows::may_have},
    moment::Moment,
    row::PackedRow,
    table::{EventTable, Origin},
};

/// The most rows of a run that are sorted while the rows of the state are locked.
const SORTED_LOCKED: usize = 4_096;

impl Online {
    /// Computes the aggregates of each key. The result has the same order.
    ///
    /// # Errors
    /// Returns an error if this program cannot compile a value or a filter, or if a segment is missing or damaged.
    pub(in crate::lookup) fn read_aggregates(
        &self,
        table: &EventTable,
        keys: &[(&[u8], u64)],
        moment: &Moment,
        size: &Size,
    ) -> Result<RowCopies> {
        table.compile()?;
        let wanted: Vec<KeyRef<'_>> =
            keys.iter().map(|(bytes, _)| KeyRef { bucket: Bucket::of_key(bytes), bytes }).collect();
        let mut distinct = wanted.clone();
        distinct.sort_unstable();
        distinct.dedup();
        let mut found = Vec::with_capacity(distinct.len());
        // One range of buckets at a time, so that only some of the segments are open.
        let of_ranges = distinct.chunk_by(|one, next| one.bucket.range() == next.bucket.range());
        for some in of_ranges.flat_map(|keys| keys.chunks(limits::LOAD_KEYS)) {
            found.extend(self.read_and_keep(table, some, moment)?);
        }
        let row = |key: &KeyRef<'_>| -> Result<Option<PackedRow>> {
            let row = distinct.binary_search(key).ok().and_then(|position| found.get(position));
            size.add(row)?;
            row.cloned().map(Some).ok_or_else(|| Error::Internal("a key that was read has no result".into()))
        };
        wanted.iter().map(row).collect()
    }

    /// Computes the aggregates of distinct keys in ascending order, and keeps their events if the lookup is about now.
    fn read_and_keep(
        &self,
        table: &EventTable,
        keys: &[KeyRef<'_>],
        moment: &Moment,
    ) -> Result<Vec<PackedRow>> {
        let mut reserved = Vec::new();
        if moment.is_now {
            self.hot().make_room_for_keys(keys.len(), moment.at);
            let reserve = |key: &KeyRef<'_>| table.write().reserve(key.bytes, self.hot().hash(key.bytes));
            reserved.extend(keys.iter().filter_map(|key| Some((*key, reserve(key)?))));
        }
        self.read_reserved(table, keys, &reserved, moment, |runs| sweep(table, runs, keys, moment))
    }

    /// Gives those of some ascending keys that have a tree from before the change with a clock a new one.
    ///
    /// # Errors
    /// Returns an error if a segment is missing or damaged. The keys have no trees then.
    pub(in crate::lookup) fn read_events_again(
        &self,
        table: &EventTable,
        keys: &[KeyRef<'_>],
        change: u64,
        moment: &Moment,
    ) -> Result<()> {
        let mut outcome = Ok(());
        // One range of buckets at a time, so that only some of the segments are open.
        for keys in keys.chunk_by(|one, next| one.bucket.range() == next.bucket.range()) {
            let reserve =
                |key: &KeyRef<'_>| table.write().reserve_again(key.bytes, self.hot().hash(key.bytes), change);
            let reserved: Vec<_> = keys.iter().filter_map(|key| Some((*key, reserve(key)?))).collect();
            let keys: Vec<KeyRef<'_>> = reserved.iter().map(|(key, _)| *key).collect();
            if !keys.is_empty() {
                outcome = outcome.and(self.read_reserved(table, &keys, &reserved, moment, |_| Ok(())));
            }
        }
        outcome
    }

    /// Calls `read` with the runs of some keys, keeps the events of those that are reserved, and ends their reservations.
    fn read_reserved<T>(
        &self,
        table: &EventTable,
        keys: &[KeyRef<'_>],
        reserved: &[(KeyRef<'_>, u64)],
        moment: &Moment,
        read: impl FnOnce(&HistoryRuns) -> Result<T>,
    ) -> Result<T> {
        let oldest = moment.at.saturating_sub(table.plan.windows().longest());
        let oldest = oldest.min(table.read().oldest_needed());
        let mut kept = Vec::new();
        let rows = self.event_runs(table, keys, oldest).and_then(|runs| {
            let rows = read(&runs)?;
            kept = self.keep_events(table, &runs, reserved, moment.at)?;
            Ok(rows)
        });
        for (key, reservation) in reserved {
            let has_all = kept.binary_search(key).is_ok();
            table.write().release(key.bytes, self.hot().hash(key.bytes), *reservation, has_all);
        }
        rows
    }

    /// Returns the runs and segments with all events of some keys from an event time on. The keys must ascend.
    fn event_runs(
        &self,
        table: &EventTable,
        keys: &[KeyRef<'_>],
        oldest: TimestampUs,
    ) -> Result<HistoryRuns> {
        let (mut runs, mut large): (HistoryRuns, Vec<_>) = (Vec::new(), Vec::new());
        // Protects the segments from removal until they are open.
        let _pin = self.replica.blobs.pin();
        let segments: Vec<SegmentInfo> = {
            let rows = self.replica.rows();
            let Some(history) = rows.history(table.read_history) else { return Ok(runs) };
            for (_, run) in history.unsealed() {
                match run.rows.sort_keys(keys.iter().copied(), SORTED_LOCKED)? {
                    Some(sorted) => runs.push(Arc::new(sorted)),
                    None => large.push(run.rows.unsorted()),
                }
            }
            let segments = history.sealed.values().map(|sealed| &sealed.segment);
            segments.filter(|info| info.event_times.max >= oldest && may_have(info, keys)).cloned().collect()
        };
        for run in large {
            runs.push(Arc::new(run.sort()?));
        }
        for info in &segments {
            runs.push(self.replica.blobs.open_segment(info)?);
        }
        Ok(runs)
    }

    /// Offers all events of those of some reserved keys that fit, and returns these keys. The keys must ascend.
    fn keep_events<'k>(
        &self,
        table: &EventTable,
        runs: &HistoryRuns,
        reserved: &[(KeyRef<'k>, u64)],
        now: TimestampUs,
    ) -> Result<Vec<KeyRef<'k>>> {
        let Some((_, last_reservation)) = reserved.last() else { return Ok(Vec::new()) };
        let keys: Vec<KeyRef<'k>> = reserved.iter().map(|(key, _)| *key).collect();
        let oldest = table.read().oldest_needed();
        let mut events = vec![0; keys.len()];
        for run in runs {
            let held = run.keys_for(&keys, WantedTimes::All)?;
            for (key, events) in keys.iter().zip(&mut events) {
                *events += held.keys().find(*key).map_or(0, |at| rows_from(&held, at, oldest).len());
            }
        }
        let (mut fitting, mut bytes) = (Vec::new(), 0);
        for (key, events) in keys.into_iter().zip(events) {
            if self.hot().make_room_for_events(bytes + table.bytes_of(events), now) {
                bytes += table.bytes_of(events);
                fitting.push(key);
            }
        }
        for run in runs.iter().filter(|_| !fitting.is_empty()) {
            let held = run.keys_for(&fitting, WantedTimes::All)?;
            let positions = fitting.iter().filter_map(|key| held.keys().find(*key));
            self.merge_events(table, run.as_ref(), &held, positions, Origin::Read(*last_reservation))?;
        }
        Ok(fitting)
    }
}

/// Computes the aggregates of distinct keys in ascending order, which is also the order of their probes.
fn sweep(
    table: &EventTable,
    runs: &HistoryRuns,
    keys: &[KeyRef<'_>],
    moment: &Moment,
) -> Result<Vec<PackedRow>> {
    let owned = keys.iter().map(|key| EntityKey::from_bytes(key.bytes.to_vec()).map(Some));
    let owned = owned.collect::<std::result::Result<Vec<_>, _>>().map_err(lineate_segment::Error::from)?;
    let labels = Spine::new(&owned, &vec![moment.at; keys.len()])?;
    let visibility = Visibility {
        mode: moment.mode.unwrap_or(table.default_mode),
        snapshot: moment.as_of,
        withdrawals: table.withdrawn().until(moment.as_of),
        ..table.visibility(moment.corrections.clone())
    };
    let aggregates = table.plan.sweep(runs, &labels.whole(), &visibility)?;
    table.pack(keys.iter().map(|key| key.bytes), &aggregates, moment.at)
}
