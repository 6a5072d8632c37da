//! The slow part of a lookup: reads the rows of keys that the hot table does not know, from runs in memory and from segments.
//!
//! Every row committed at or below the time of the lookup is in a run that is read first, or in a segment that is read afterwards. Some
//! may be in both, which changes nothing. What is read is added to the hot table. Rows that are written meanwhile reach the entries
//! that were reserved before.
//!
//! Segments with later event times are searched first, and a key is not searched for in those that cannot have its winner. Nor is it in
//! those that its row file stands for.

use std::{cmp::Reverse, sync::Arc};

use arrow::array::{ArrayRef, RecordBatch};
use lineate_replica::{Error, Result};
use lineate_segment::{
    matcher::{Candidate, Visibility},
    run::{HashedKey, KeyRef, RowSource, RunKeys},
    segment::SegmentInfo,
    versions::RowOrder,
};
use lineate_state::rows::{History, StreamRun};
use lineate_types::{Bucket, TimestampUs, limits};

use super::{Online, Size, touched::keys_in};
use crate::{
    moment::Moment,
    row::{PackedRow, RowHeader, RowLayout},
    row_files::{Basis, UsableFiles},
    skyline::{Contender, FOREVER, LOOKBACK, Skyline},
    table::{HotHistory, HotRows, KeyRows, Winner},
};

/// The keys that are read first. Rows are only counted once they are read, so their size decides how many follow at a time.
const FIRST_KEYS: usize = 128;
/// The bytes of the rows that are read at a time, roughly.
const READ_BYTES: usize = 16 * 1024 * 1024;

/// The position of a row: the number of its run or segment, and the row.
type Place = (usize, u32);

/// A key to read, with its hash in the hot table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct WantedKey<'k> {
    key: KeyRef<'k>,
    hash: u64,
}

/// What rows are read for.
struct Reading<'a> {
    layout: Arc<RowLayout>,
    order: RowOrder,
    visibility: &'a Visibility,
    moment: &'a Moment,
    /// Row files lack the winners before this time.
    not_before: TimestampUs,
}

impl Online {
    /// Reads the row of each key, given with its hash. The result has the same order. If the lookup is about now, adds what it reads to the
    /// hot table; `visibility` must be that of the table then.
    ///
    /// # Errors
    /// Returns an error if a segment is missing or damaged.
    pub(super) fn read_rows(
        &self,
        history: &HotHistory,
        keys: &[(&[u8], u64)],
        visibility: &Visibility,
        moment: &Moment,
        size: &Size,
    ) -> Result<Vec<Option<PackedRow>>> {
        let wanted = keys.iter().map(|(key, hash)| WantedKey {
            key: KeyRef { bucket: Bucket::of_key(key), bytes: key },
            hash: *hash,
        });
        let wanted: Vec<WantedKey<'_>> = wanted.collect();
        let mut distinct = wanted.clone();
        distinct.sort_unstable();
        distinct.dedup();
        // Each row, and whether it was returned already.
        let mut found: Vec<(Option<PackedRow>, bool)> = Vec::with_capacity(distinct.len());
        let (mut unread, mut at_once) = (distinct.as_slice(), FIRST_KEYS);
        while !unread.is_empty() {
            let (some, rest) = unread.split_at(at_once.min(unread.len()));
            let rows = self.read_distinct(history, some, visibility, moment)?;
            rows.iter().try_for_each(|row| size.add(row.as_ref()))?;
            (unread, at_once) = (rest, keys_after(&rows));
            found.extend(rows.into_iter().map(|row| (row, false)));
        }
        let row = |key: &WantedKey<'_>| -> Result<Option<PackedRow>> {
            let position = distinct.binary_search(key).ok();
            let Some((row, is_repeated)) = position.and_then(|position| found.get_mut(position)) else {
                return Err(Error::Internal("a key that was read has no result".into()));
            };
            if std::mem::replace(is_repeated, true) {
                size.add(row.as_ref())?;
            }
            Ok(row.clone())
        };
        wanted.iter().map(row).collect()
    }

    /// Reads those of some ascending keys anew that have an entry from before the change with a clock.
    ///
    /// # Errors
    /// Returns an error if a segment is missing or damaged. The rows of the keys are unknown then.
    pub(super) fn read_rows_again(
        &self,
        history: &HotHistory,
        keys: &[KeyRef<'_>],
        change: u64,
        moment: &Moment,
    ) -> Result<()> {
        let wanted = keys.iter().map(|key| WantedKey { key: *key, hash: self.hot().hash(key.bytes) });
        let forgotten = wanted.filter(|wanted| history.write().forget(wanted.key.bytes, wanted.hash, change));
        let (forgotten, visibility): (Vec<_>, _) =
            (forgotten.collect(), history.visibility(moment.corrections.clone()));
        let (mut unread, mut at_once) = (forgotten.as_slice(), FIRST_KEYS);
        while !unread.is_empty() {
            let (some, rest) = unread.split_at(at_once.min(unread.len()));
            (unread, at_once) = (rest, keys_after(&self.read_distinct(history, some, &visibility, moment)?));
        }
        Ok(())
    }

    /// Reads the rows of distinct keys in ascending order.
    fn read_distinct(
        &self,
        history: &HotHistory,
        keys: &[WantedKey<'_>],
        visibility: &Visibility,
        moment: &Moment,
    ) -> Result<Vec<Option<PackedRow>>> {
        let (reservation, withdrawn) = if moment.is_now {
            self.hot().make_room_for_entries(keys.len() * HotRows::KEY_BYTES, moment.at);
            // Under one lock, because the reservation tells which withdrawals an entry was read without.
            let mut table = history.write();
            let reservation =
                table.reserve(keys.iter().map(|wanted| (wanted.key.bytes, wanted.hash)), moment.at);
            (Some(reservation), table.coverage().withdrawn().rows.clone())
        } else {
            (None, history.withdrawn())
        };
        let visibility = Visibility { withdrawals: withdrawn.until(moment.as_of), ..visibility.clone() };
        let visibility = &if moment.is_now { visibility } else { visibility.at_time(moment.at) };
        let refs: Vec<KeyRef<'_>> = keys.iter().map(|wanted| wanted.key).collect();
        let pin = self.replica.blobs.pin();
        let (reading, found, mut segments, files) = {
            let rows = self.replica.rows();
            let of_history = rows.history(history.id);
            // After locking the rows, so that the layout has the columns of all of them.
            let layout = history.layout();
            let basis = Basis::of_rows(layout.schema(), history.default_mode, &visibility.corrections);
            let files = self.usable_files(history.table_id(), &rows, &basis, |file| {
                let contents = &file.contents;
                moment.is_now && contents.from <= moment.at && contents.only_lacks(&visibility.withdrawals)
            });
            let not_before = files.iter().map(|file| file.contents.from).max().unwrap_or(TimestampUs::MIN);
            let reading = Reading { layout, order: history.order, visibility, moment, not_before };
            let segments = of_history.into_iter().flat_map(|history| history.sealed.values());
            let segments = segments.map(|sealed| sealed.segment.clone()).filter(|info| may_have(info, &refs));
            let segments: Vec<SegmentInfo> = segments.collect();
            let in_memory = rows_in_memory(of_history, &refs, &reading)?;
            (reading, in_memory, segments, files)
        };
        segments.retain(|info| !info.is_withdrawn(&visibility.withdrawals));
        segments.sort_by_key(|info| Reverse(info.event_times.max));
        // Keys of neighbouring buckets are read together, so that only some of the segments must be open at a time.
        let parts = segments.len().div_ceil(self.replica.blobs.segments_at_once()).max(1);
        let part_of = |key: &KeyRef<'_>| usize::from(key.bucket.0) * parts / usize::from(limits::BUCKETS);
        let mut sealed = Vec::with_capacity(keys.len());
        for part in refs.chunk_by(|one, next| part_of(one) == part_of(next)) {
            let in_memory = found.iter().skip(sealed.len()).take(part.len());
            let floors = in_memory.map(|(rows, _)| match rows.at(reading.earliest()) {
                Winner::Row(row) => row.event_time(),
                Winner::Nothing | Winner::Unknown => TimestampUs::MIN,
            });
            let searched = self.search_segments(&files, &segments, part, floors.collect(), &reading)?;
            sealed.extend(rows_in_segments(&searched, part, &reading)?);
        }
        drop(pin);
        let found: Vec<KeyRows> = found
            .into_iter()
            .zip(sealed)
            .map(|((mut rows, from), (sealed, sealed_from))| {
                rows.merge(sealed, moment.at);
                if moment.is_now {
                    // Before that, one of them lacks rows that won then.
                    rows.begin_at(from.max(sealed_from));
                }
                rows
            })
            .collect();
        let rows = found.iter().map(|rows| match rows.at(moment.at) {
            Winner::Row(row) => Ok(Some(row.clone())),
            Winner::Nothing => Ok(None),
            Winner::Unknown => Err(Error::Internal("the rows of a key were not read up to now".into())),
        });
        let rows = rows.collect::<Result<Vec<_>>>()?;
        // A lookup from before a withdrawal has read rows that the table must not have.
        if let Some(reservation) = reservation.filter(|_| visibility.withdrawals == withdrawn) {
            self.keep(history, keys, found, reservation, moment);
        }
        Ok(rows)
    }

    /// Finds the keys and times of some ascending keys in the files and segments that can have their winners. The segments descend by their
    /// latest event time. A row with an event time below the floor of its key is outranked by one that is visible all along.
    fn search_segments(
        &self,
        files: &UsableFiles,
        segments: &[SegmentInfo],
        keys: &[KeyRef<'_>],
        mut floors: Vec<TimestampUs>,
        reading: &Reading<'_>,
    ) -> Result<Vec<Searched>> {
        let mut searched: Vec<Searched> = Vec::new();
        // A row that was withdrawn since has displaced others, which only the segments have.
        let local = files.read(keys, |commit_time| !reading.visibility.includes(commit_time));
        for run in &local.runs {
            let held = run.keys()?;
            keys.iter().zip(&mut floors).for_each(|(key, floor)| reading.raise(floor, &held, *key));
            searched.push((Arc::new(run.clone()), held));
        }
        for info in segments {
            let (first, keys) = keys_in(info, keys);
            let open = keys.iter().zip(floors.iter_mut().skip(first));
            let open =
                open.filter(|(key, floor)| **floor <= info.event_times.max && !local.cover(**key, info));
            let open: Vec<_> = open.collect();
            if open.is_empty() {
                continue;
            }
            let segment = self.replica.blobs.open_segment(info)?;
            let held = segment.keys_of(open.iter().map(|(key, _)| **key))?;
            open.into_iter().for_each(|(key, floor)| reading.raise(floor, &held, *key));
            searched.push((segment, held));
        }
        Ok(searched)
    }

    /// Adds rows to the hot table, as far as there is room.
    fn keep(
        &self,
        history: &HotHistory,
        keys: &[WantedKey<'_>],
        found: Vec<KeyRows>,
        reservation: u64,
        moment: &Moment,
    ) {
        for (wanted, rows) in keys.iter().zip(found) {
            if self.hot().make_room(rows.bytes(), moment.at) {
                history.write().merge(rows, wanted.hash, reservation, moment.at);
            }
        }
    }
}

/// How many keys are read next, after some that had these rows.
fn keys_after(rows: &[Option<PackedRow>]) -> usize {
    let longest = rows.iter().flatten().map(PackedRow::bytes).fold(1, usize::max);
    (READ_BYTES / longest).clamp(FIRST_KEYS, limits::LOAD_KEYS)
}

/// Whether a segment may have rows of some keys, which ascend.
pub(super) fn may_have(info: &SegmentInfo, keys: &[KeyRef<'_>]) -> bool {
    !keys_in(info, keys).1.is_empty()
}

/// A segment or the rows of files, and the keys and times that were read from it.
type Searched = (Arc<dyn RowSource>, Arc<RunKeys>);

/// The rows of a key, and the time from which on they determine the winner.
type RowsFrom = (KeyRows, TimestampUs);

/// Reads the rows of keys in the runs in memory.
fn rows_in_memory(
    history: Option<&History>,
    keys: &[KeyRef<'_>],
    reading: &Reading<'_>,
) -> Result<Vec<RowsFrom>> {
    let Reading { visibility, .. } = reading;
    let runs: Vec<&StreamRun> =
        history.into_iter().flat_map(|history| history.unsealed()).map(|(_, run)| run).collect();
    let skyline = |key: &KeyRef<'_>| {
        let key = HashedKey::of(key.bytes);
        reading.skyline(|from, most| {
            let parts = runs.iter().enumerate().map(|(number, run)| {
                let rows =
                    reading
                        .order
                        .descending(run.rows.descending(key), &visibility.corrections, |row| row.rank);
                let rows = rows.filter(|row| visibility.includes(row.rank.commit_time));
                let contender = |row: Candidate| Contender {
                    visible_at: visibility.visible_at(&row.rank),
                    rank: row.rank,
                    deleted: row.deleted,
                    place: (number, row.row),
                };
                Skyline::of(rows.map(contender), from, FOREVER, most)
            });
            Skyline::merge(
                parts.collect(),
                |rank| reading.order.key(rank, &reading.visibility.corrections),
                from,
                most,
            )
        })
    };
    let skylines: Vec<Skyline<Place>> = keys.iter().map(skyline).collect();
    let gather = |run: usize, rows: &[u32]| match runs.get(run) {
        Some(run) => Ok(run.rows.gather(rows, reading.layout.schema())?),
        None => Err(Error::Internal(format!("there is no run {run}"))),
    };
    reading.pack(keys, skylines, runs.len(), gather)
}

/// Reads the rows of distinct keys in segments. The keys must be in ascending order.
fn rows_in_segments(
    segments: &[Searched],
    keys: &[KeyRef<'_>],
    reading: &Reading<'_>,
) -> Result<Vec<RowsFrom>> {
    let skyline = |key: &KeyRef<'_>| {
        reading.skyline(|from, most| {
            let parts = segments.iter().enumerate().filter_map(|(number, (_, run))| {
                let position = run.keys().find(*key)?;
                let rows = Skyline::of_run(run, position, reading.order, reading.visibility, from, most);
                Some(rows.map(|row| (number, row)))
            });
            Skyline::merge(
                parts.collect(),
                |rank| reading.order.key(rank, &reading.visibility.corrections),
                from,
                most,
            )
        })
    };
    let skylines: Vec<Skyline<Place>> = keys.iter().map(skyline).collect();
    let gather = |segment: usize, rows: &[u32]| match segments.get(segment) {
        Some((segment, _)) => Ok(segment.gather(rows, reading.layout.schema())?),
        None => Err(Error::Internal(format!("there is no segment {segment}"))),
    };
    reading.pack(keys, skylines, segments.len(), gather)
}

impl Reading<'_> {
    /// The earliest time for which the winner is read.
    fn earliest(&self) -> TimestampUs {
        let at = self.moment.at;
        if self.moment.is_now { at.saturating_sub(LOOKBACK).max(self.not_before) } else { at }
    }

    /// Raises the floor of a key to the event time of its highest row in a run that is visible all along.
    fn raise(&self, floor: &mut TimestampUs, held: &RunKeys, key: KeyRef<'_>) {
        let rows = held.keys().find(key).into_iter().flat_map(|position| held.rows_of(position).rev());
        let visible = rows.map(|index| held.rank(index)).find(|rank| {
            self.visibility.includes(rank.commit_time) && self.visibility.visible_at(rank) <= self.earliest()
        });
        *floor = visible.map_or(*floor, |rank| rank.event_time.max(*floor));
    }

    /// The rows of a key that are needed. If a past time is requested, that is the winning row.
    fn skyline(&self, of_runs: impl Fn(TimestampUs, usize) -> Skyline<Place>) -> Skyline<Place> {
        match self.moment.is_now {
            true => Skyline::around(self.moment.at, |from| {
                of_runs(from.max(self.not_before), limits::CACHED_ROWS_PER_KEY)
            }),
            false => of_runs(self.moment.at, 1),
        }
    }

    /// Reads the values of rows and packs them. Reads each of the sources only once.
    fn pack(
        &self,
        keys: &[KeyRef<'_>],
        skylines: Vec<Skyline<Place>>,
        sources: usize,
        gather: impl Fn(usize, &[u32]) -> Result<RecordBatch>,
    ) -> Result<Vec<RowsFrom>> {
        let mut packed: Vec<Vec<PackedRow>> = vec![Vec::new(); keys.len()];
        let mut add = |key: usize, row: PackedRow| {
            if let Some(rows) = packed.get_mut(key) {
                rows.push(row);
            }
        };
        for source in 0..sources {
            let mut rows: Vec<(usize, u32, RowHeader<'_>)> = Vec::new();
            for (number, (key, skyline)) in keys.iter().zip(&skylines).enumerate() {
                for row in skyline.rows.iter().filter(|row| row.place.0 == source) {
                    let header =
                        RowHeader::new(key.bytes, row.rank, row.deleted, self.order, self.visibility);
                    match row.deleted {
                        true => add(number, PackedRow::tombstone(&header)),
                        false => rows.push((number, row.place.1, header)),
                    }
                }
            }
            if rows.is_empty() {
                continue;
            }
            // In the order of events, a later winner can be an earlier row of its source.
            rows.sort_unstable_by_key(|(_, place, _)| *place);
            let places: Vec<u32> = rows.iter().map(|(_, place, _)| *place).collect();
            let batch = gather(source, &places)?;
            let columns: Vec<Option<&ArrayRef>> = batch.columns().iter().map(Some).collect();
            let headers: Vec<_> = rows.iter().enumerate().map(|(row, (.., header))| (row, *header)).collect();
            let values = self.layout.pack(&columns, &headers)?;
            rows.iter().zip(values).for_each(|((number, ..), row)| add(*number, row));
        }
        let rows = keys.iter().zip(skylines).zip(packed).map(|((key, skyline), mut rows)| {
            rows.sort_unstable_by_key(PackedRow::visible_at);
            // Rows that became visible earlier count as visible from the start of the skyline on.
            let is_whole = skyline.rows.front().is_none_or(|first| first.visible_at > skyline.from);
            (KeyRows::of(key.bytes, rows, skyline.until, is_whole), skyline.from)
        });
        Ok(rows.collect())
    }
}
