//! The slow part of a lookup of aggregates: reads the events of keys from runs, row files and segments.
//!
//! A lookup of now gives the keys their trees back, and answers from them. It reserves the entries before it takes the runs, so every event
//! is in these runs or is offered by the apply thread. For keys that get no tree, and for the past, the aggregates are computed as for
//! training sets.

use std::sync::Arc;

use lineate_replica::{Error, Result, read::HistoryRuns};
use lineate_segment::{
    matcher::{Spine, Visibility},
    run::{KeyRef, RowSource, WantedTimes},
    segment::SegmentInfo,
};
use lineate_types::{Bucket, EntityKey, TimestampUs, limits};

use super::rows_from;
use crate::{
    lookup::{Online, RowCopies, Size, stored_rows::may_have, touched::keys_in},
    moment::Moment,
    row::PackedRow,
    row_files::{Basis, UsableFiles},
    table::{EventTable, Origin, bytes_of_empty_entry},
};

/// The most rows of a run that are sorted while the rows of the state are locked.
const SORTED_LOCKED: usize = 4_096;
/// The keys that get their trees at a time. Later ones may evict them.
const KEPT_AT_ONCE: usize = 128;

enum EventSource {
    Run(Arc<dyn RowSource>),
    Segment(SegmentInfo),
}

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
        let mut found: RowCopies = vec![None; distinct.len()];
        if moment.is_now {
            for (keys, found) in distinct.chunks(KEPT_AT_ONCE).zip(found.chunks_mut(KEPT_AT_ONCE)) {
                self.keep_and_find(table, keys, found, moment)?;
            }
        }
        let mut others: Vec<_> = distinct.iter().zip(&mut found).filter(|(_, row)| row.is_none()).collect();
        let oldest = table.plan.windows().earliest(moment.at);
        // One range of buckets at a time, so that only some of the segments are open.
        let of_ranges = others.chunk_by_mut(|one, next| one.0.bucket.range() == next.0.bucket.range());
        for some in of_ranges.flat_map(|keys| keys.chunks_mut(limits::LOAD_KEYS)) {
            let keys: Vec<KeyRef<'_>> = some.iter().map(|(key, _)| **key).collect();
            let _pin = self.replica.blobs.pin();
            let (mut runs, segments, _) = self.event_sources(table, &keys, oldest)?;
            for info in &segments {
                runs.push(self.replica.blobs.open_segment(info)?);
            }
            let rows = sweep(table, &runs, &keys, moment)?;
            some.iter_mut().zip(rows).for_each(|((_, place), row)| **place = Some(row));
        }
        let row = |key: &KeyRef<'_>| -> Result<Option<PackedRow>> {
            let row = distinct.binary_search(key).ok().and_then(|position| found.get(position)?.as_ref());
            size.add(row)?;
            row.cloned().map(Some).ok_or_else(|| Error::Internal("a key that was read has no result".into()))
        };
        wanted.iter().map(row).collect()
    }

    /// Gives distinct keys in ascending order their trees, as far as they fit, and computes the aggregates of those that have one then.
    fn keep_and_find(
        &self,
        table: &EventTable,
        keys: &[KeyRef<'_>],
        found: &mut [Option<PackedRow>],
        moment: &Moment,
    ) -> Result<()> {
        if table.folds() {
            keys.iter().try_for_each(|key| self.renew_parts(table, *key, moment.at))?;
        }
        let entry_bytes: usize = keys.iter().map(|key| bytes_of_empty_entry(key.bytes)).sum();
        self.hot().make_room_for_entries(entry_bytes, moment.at);
        let reserve = |key: &KeyRef<'_>| table.write().reserve(key.bytes, self.hot().hash(key.bytes));
        let reserved: Vec<_> = keys.iter().filter_map(|key| Some((*key, reserve(key)?))).collect();
        self.read_reserved(table, &reserved, moment)?;
        for (key, row) in keys.iter().zip(found) {
            *row = table.find(key.bytes, self.hot().hash(key.bytes), moment.at, None);
        }
        Ok(())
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
        for keys in keys.chunks(KEPT_AT_ONCE) {
            let reserve =
                |key: &KeyRef<'_>| table.write().reserve_again(key.bytes, self.hot().hash(key.bytes), change);
            let reserved: Vec<_> = keys.iter().filter_map(|key| Some((*key, reserve(key)?))).collect();
            outcome = outcome.and(self.read_reserved(table, &reserved, moment));
        }
        outcome
    }

    /// Keeps the events of some ascending keys, and ends their reservations.
    pub(super) fn read_reserved(
        &self,
        table: &EventTable,
        reserved: &[(KeyRef<'_>, u64)],
        moment: &Moment,
    ) -> Result<()> {
        let Some((_, last)) = reserved.last() else { return Ok(()) };
        let keys: Vec<KeyRef<'_>> = reserved.iter().map(|(key, _)| *key).collect();
        let kept = match table.folds() {
            true => self.fold_events(table, &keys, *last, moment.at),
            false => self.keep_events(table, &keys, Origin::Read(*last), moment.at),
        };
        for (key, reservation) in reserved {
            let has_all = kept.as_ref().is_ok_and(|kept| kept.binary_search(key).is_ok());
            table.write().release(key.bytes, self.hot().hash(key.bytes), *reservation, has_all);
        }
        kept.map(drop)
    }

    /// Returns the runs and segments with all events of some ascending keys from an event time on, and the files that stand for some of
    /// the segments. A pin must protect them until they are open.
    pub(super) fn event_sources(
        &self,
        table: &EventTable,
        keys: &[KeyRef<'_>],
        oldest: TimestampUs,
    ) -> Result<(HistoryRuns, Vec<SegmentInfo>, UsableFiles)> {
        let (mut runs, mut large): (HistoryRuns, Vec<_>) = (Vec::new(), Vec::new());
        let (segments, files) = {
            let rows = self.replica.rows();
            let Some(history) = rows.history(table.read_history) else { return Ok(Default::default()) };
            for (_, run) in history.unsealed() {
                match run.rows.sort_keys(keys.iter().copied(), SORTED_LOCKED)? {
                    Some(sorted) => runs.push(Arc::new(sorted)),
                    None => large.push(run.rows.unsorted()),
                }
            }
            let segments = history.sealed.values().map(|sealed| &sealed.segment);
            let segments = segments.filter(|info| info.event_times.max >= oldest && may_have(info, keys));
            let basis = Basis::of_events(&table.columns);
            let files =
                self.usable_files(table.table_id(), &rows, &basis, |file| file.contents.from <= oldest);
            (segments.cloned().collect(), files)
        };
        for run in large {
            runs.push(Arc::new(run.sort()?));
        }
        Ok((runs, segments, files))
    }

    /// Offers all events of those of some ascending keys that fit, and returns these keys.
    fn keep_events<'k>(
        &self,
        table: &EventTable,
        keys: &[KeyRef<'k>],
        origin: Origin,
        now: TimestampUs,
    ) -> Result<Vec<KeyRef<'k>>> {
        let oldest = table.read().oldest_needed();
        let _pin = self.replica.blobs.pin();
        let (runs, segments, files) = self.event_sources(table, keys, oldest)?;
        let local = files.read(keys, |_| false);
        let runs = runs.into_iter().chain(local.runs.iter().map(|run| Arc::new(run.clone()) as _));
        // Each with the keys that are searched in it. Segments are opened one at a time.
        let mut sources: Vec<_> = runs.map(|run| (EventSource::Run(run), keys.to_vec())).collect();
        for info in segments {
            let open = keys_in(&info, keys).1.iter().copied().filter(|key| !local.cover(*key, &info));
            let open: Vec<_> = open.collect();
            if !open.is_empty() {
                sources.push((EventSource::Segment(info), open));
            }
        }
        let open = |source: &EventSource| -> Result<Arc<dyn RowSource>> {
            Ok(match source {
                EventSource::Run(run) => run.clone(),
                EventSource::Segment(info) => self.replica.blobs.open_segment(info)?,
            })
        };
        let mut events = vec![0; keys.len()];
        for (source, searched) in &mut sources {
            let held = open(source)?.keys_for(searched, WantedTimes::All)?;
            searched.retain(|key| {
                let count = held.keys().find(*key).map_or(0, |at| rows_from(&held, at, oldest).len());
                if let Some(events) = keys.binary_search(key).ok().and_then(|at| events.get_mut(at)) {
                    *events += count;
                }
                count > 0
            });
        }
        let (mut fitting, mut bytes) = (Vec::new(), 0);
        for (key, events) in keys.iter().zip(events) {
            if self.hot().make_room_for_events(bytes + table.bytes_of(events), now) {
                bytes += table.bytes_of(events);
                fitting.push(*key);
            }
        }
        for (source, mut searched) in sources {
            searched.retain(|key| fitting.binary_search(key).is_ok());
            if !searched.is_empty() {
                let source = open(&source)?;
                let held = source.keys_for(&searched, WantedTimes::All)?;
                let positions = searched.iter().filter_map(|key| held.keys().find(*key));
                self.merge_events(table, source.as_ref(), &held, positions, origin)?;
            }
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
        late_changes: moment.late_changes.clone(),
        ..table.visibility(moment.corrections.clone())
    };
    let aggregates = table.selected_plan().sweep(runs, &labels.whole(), &visibility)?;
    table.pack(keys.iter().map(|key| key.bytes), &aggregates, moment.at)
}
