//! The slow part of a lookup of aggregates: reads the events of keys from runs, row files and segments.
//!
//! A lookup of now gives the keys their trees back, and answers from them. It reserves the entries before it takes the runs, so every event
//! is in these runs or is offered by the apply thread. For keys that get no tree, and for the past, the aggregates are computed as for
//! training sets. One thread at a time reads a large key, and other lookups wait for its tree.

use std::{
    ops::RangeInclusive,
    sync::Arc,
    time::{Duration, Instant},
};

use lineate_replica::{Error, Result, read::HistoryRuns};
use lineate_segment::{
    matcher::{Spine, Visibility},
    run::KeyRef,
    segment::SegmentInfo,
};
use lineate_types::{Bucket, EntityKey, TimestampUs, limits};

use super::reader::{Room, TreeReader, by_key, find_rows};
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
/// How long a lookup waits for the readers of large keys in all. Its own sweep would take about as long, and slow them.
const READER_WAIT: Duration = Duration::from_secs(10);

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
            let deadline = Instant::now() + READER_WAIT;
            for (keys, found) in distinct.chunks(KEPT_AT_ONCE).zip(found.chunks_mut(KEPT_AT_ONCE)) {
                self.keep_trees(table, keys, &(moment.at..=moment.at))?;
                for (key, row) in keys.iter().zip(found) {
                    *row = self.find_once_read(table, *key, moment.at, deadline)?;
                }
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

    /// Answers from the tree of a key, after waiting for its reader. If a change or a late row has overtaken that reader, one of the
    /// waiting lookups mends the tree, and the others wait again.
    fn find_once_read(
        &self,
        table: &EventTable,
        key: KeyRef<'_>,
        at: TimestampUs,
        deadline: Instant,
    ) -> Result<Option<PackedRow>> {
        let hash = self.hot().hash(key.bytes);
        loop {
            let has_waited = table.await_reader(key.bytes, hash, deadline);
            let row = table.find(key.bytes, hash, at, None);
            if row.is_some()
                || !has_waited
                || !table.read().is_large(key.bytes, hash)
                || Instant::now() >= deadline
            {
                return Ok(row);
            }
            self.keep_trees(table, &[key], &(at..=at))?;
        }
    }

    /// Gives distinct keys in ascending order trees that answer some upcoming lookups, as far as they fit.
    pub(super) fn keep_trees(
        &self,
        table: &EventTable,
        keys: &[KeyRef<'_>],
        upcoming: &RangeInclusive<TimestampUs>,
    ) -> Result<()> {
        keys.iter().try_for_each(|key| self.renew_parts(table, *key, upcoming))?;
        let entry_bytes: usize = keys.iter().map(|key| bytes_of_empty_entry(key.bytes)).sum();
        self.hot().make_room_for_entries(entry_bytes, *upcoming.start());
        self.read_anew(table, keys, Room::ForMiss, |key, hash| table.write().reserve(key, hash))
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
    ) -> Result<()> {
        let reserve = |key: &[u8], hash| table.write().reserve_again(key, hash, change);
        let outcomes = keys.chunks(KEPT_AT_ONCE).map(|keys| self.read_anew(table, keys, Room::Made, reserve));
        outcomes.fold(Ok(()), Result::and)
    }

    /// Gives new trees to those of some ascending keys that `reserve` takes, given a key and its hash. Goes on after an error.
    ///
    /// A key with a large tree is reserved and read by itself. So lookups wait for that key alone, and threads share the work.
    pub(super) fn read_anew(
        &self,
        table: &EventTable,
        keys: &[KeyRef<'_>],
        room: Room,
        reserve: impl Fn(&[u8], u64) -> Option<u64>,
    ) -> Result<()> {
        let hash = |key: &KeyRef<'_>| self.hot().hash(key.bytes);
        let (large, small): (Vec<KeyRef<'_>>, Vec<KeyRef<'_>>) =
            keys.iter().partition(|key| table.read().is_large(key.bytes, hash(key)));
        let read = |keys: &[KeyRef<'_>]| {
            let reserved: Vec<_> =
                keys.iter().filter_map(|key| Some((*key, reserve(key.bytes, hash(key))?))).collect();
            self.read_reserved(table, &reserved, room)
        };
        large.chunks(1).map(read).fold(read(&small), Result::and)
    }

    /// Keeps the events of some ascending keys, and ends their reservations.
    fn read_reserved(&self, table: &EventTable, reserved: &[(KeyRef<'_>, u64)], room: Room) -> Result<()> {
        let Some((_, last)) = reserved.last() else { return Ok(()) };
        let mut outcome = Ok(());
        // One range of buckets at a time, so that only some of the segments are open.
        for of_range in reserved.chunk_by(|one, next| one.0.bucket.range() == next.0.bucket.range()) {
            let keys: Vec<KeyRef<'_>> = of_range.iter().map(|(key, _)| *key).collect();
            let unfit = self.read_keys(table, &keys, Origin::Read(*last), room);
            for (key, reservation) in of_range {
                let has_all = unfit.as_ref().is_ok_and(|unfit| !unfit.contains(key));
                table.write().release(key.bytes, self.hot().hash(key.bytes), *reservation, has_all);
            }
            table.announce_release();
            outcome = outcome.and(unfit.map(drop));
        }
        outcome
    }

    /// Returns the runs and segments with all events of some ascending keys from an event time on, and the files that stand for some of
    /// the segments. A pin must protect them until they are open.
    fn event_sources(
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

    /// Gives the table the trees of some ascending keys. Returns the keys that do not fit.
    fn read_keys<'k>(
        &self,
        table: &EventTable,
        keys: &[KeyRef<'k>],
        origin: Origin,
        room: Room,
    ) -> Result<Vec<KeyRef<'k>>> {
        // The bounds of the folding only grow, so sources that are chosen before it have all that it needs.
        let oldest = table.read().oldest_needed();
        let pin = self.replica.blobs.pin();
        let (mut runs, segments, files) = self.event_sources(table, keys, oldest)?;
        let local = files.read(keys, |_| false);
        runs.extend(local.runs.iter().map(|run| Arc::new(run.clone()) as _));
        let mut rows = Vec::new();
        for (position, run) in runs.iter().enumerate() {
            find_rows(run.as_ref(), position, keys, &mut rows)?;
        }

        // A segment is only opened for the keys that no row file has.
        for info in &segments {
            let searched = keys_in(info, keys).1.iter().copied().filter(|key| !local.cover(*key, info));
            let (searched, found_before): (Vec<_>, _) = (searched.collect(), rows.len());
            if !searched.is_empty() {
                let segment = self.replica.blobs.open_segment(info)?;
                find_rows(segment.as_ref(), runs.len(), &searched, &mut rows)?;
                if rows.len() > found_before {
                    runs.push(segment);
                }
            }
        }
        drop(pin);
        let reader = TreeReader::new(self, table, &runs, self.folding_to_read(table));
        reader.read_trees(&by_key(&mut rows).collect::<Vec<_>>(), origin, room)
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
