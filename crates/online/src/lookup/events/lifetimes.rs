//! Reads the keys of a view with `over: all`, whose old events must never all be in memory.
//!
//! An event can only be folded when all its versions are there, and any run can have one. So a key is read from all runs at once, a few
//! rows at a time and in the order of their times, and its tree folds what lies behind all of them.

use std::{ops::Range, slice, sync::Arc};

use lineate_replica::{Error, Result, read::EventPlan};
use lineate_segment::{
    matcher::Visibility,
    run::{KeyRef, RowSource, RunKeys, WantedTimes},
};
use lineate_types::{TimestampUs, Withdrawals, limits};

use super::{BYTES_AT_ONCE, EVENTS_AT_ONCE, event_row, rows_from};
use crate::{
    lookup::Online,
    table::{EventTable, KeyedEvent, Origin},
};

/// A load adds at most so many old rows of a key to its tree, where they wait to be folded. With more, the key is read anew.
const FEW_OLD_ROWS: usize = 64;
/// The same for a key whose fold has parts. Rows behind that fold outdate their parts.
const FEW_OLD_ROWS_OF_LARGE_KEY: usize = 8_192;
/// A load leaves at most so many outdated parts of a key to the next lookup. With more, the key is read anew.
const FEW_OUTDATED_PARTS: usize = 8;
/// Rows that are not folded yet take about this fraction of the memory, at most.
const UNFOLDED_SHARE: usize = 32;
/// The fewest rows that are read from a run at a time.
const FEWEST_ROWS: usize = 16;

/// Reads reserved keys from some runs.
struct Reader<'a> {
    online: &'a Online,
    table: &'a EventTable,
    runs: Vec<Arc<dyn RowSource>>,
    reservation: u64,
    visibility: Visibility,
    withdrawn: Withdrawals,
    /// The rows that are offered before a fold.
    at_once: usize,
    /// Now, or the latest commit that was read. Rows that were just loaded must fold too, even if the clock of this node is behind.
    settled_by: TimestampUs,
}

/// A key with its rows in each run.
struct KeyRows<'k> {
    key: KeyRef<'k>,
    of_runs: Vec<Range<u32>>,
}

impl Online {
    /// Like [`Self::merge_events`], for a table that folds and the change with a clock.
    pub(in crate::lookup) fn merge_folded(
        &self,
        table: &EventTable,
        source: &dyn RowSource,
        keys: &RunKeys,
        positions: Range<usize>,
        change: u64,
    ) -> Result<()> {
        let (mut offered, mut read) = (Vec::new(), Vec::new());
        for position in positions {
            let Some(key) = keys.keys().get(position) else { continue };
            let (trees, rows) = (table.read(), keys.rows_of(position));
            let old = rows_from(keys, position, trees.oldest_single()).start - rows.start;
            let can_extend = || {
                let hash = self.hot().hash(key.bytes);
                (old <= FEW_OLD_ROWS && trees.can_extend(key.bytes, hash, keys.event_time(rows.start)))
                    || (old <= FEW_OLD_ROWS_OF_LARGE_KEY && trees.has_parts(key.bytes, hash))
            };
            // The first fill goes from new segments to old ones, so its rows would get behind the fold.
            match old == 0 || (!trees.coverage().is_new() && can_extend()) {
                true => offered.push(position),
                false => read.push(key),
            }
        }
        self.merge_events(table, source, keys, offered.iter().copied(), Origin::Change(change))?;
        // A few rows can be spread over the whole past of a key, which a lookup should not have to read.
        for key in offered.into_iter().filter_map(|position| keys.keys().get(position)) {
            let outdated = table.read().count_outdated_parts(key.bytes, self.hot().hash(key.bytes));
            if outdated > FEW_OUTDATED_PARTS {
                read.push(key);
            }
        }
        read.sort_unstable();
        for some in read.chunks(limits::LOAD_KEYS) {
            let reserve = |key: &KeyRef<'_>| {
                table.write().reserve_for_change(key.bytes, self.hot().hash(key.bytes), change)
            };
            let reserved: Vec<_> = some.iter().filter_map(|key| Some((*key, reserve(key)?))).collect();
            if let Err(error) = self.read_reserved(table, &reserved, &self.present()) {
                // Another segment may be lost. These keys are unknown now, so their next lookup reports it.
                tracing::debug!(history = %table.read_history, %error, "failed to read keys for their lifetimes");
            }
        }
        Ok(())
    }

    /// Offers and folds all events of those of some ascending keys that fit, and returns these keys. They were reserved by `reservation`.
    pub(super) fn fold_events<'k>(
        &self,
        table: &EventTable,
        keys: &[KeyRef<'k>],
        reservation: u64,
        now: TimestampUs,
    ) -> Result<Vec<KeyRef<'k>>> {
        let mut kept = Vec::with_capacity(keys.len());
        // One range of buckets at a time, so that only some of the segments are open.
        for keys in keys.chunk_by(|one, next| one.bucket.range() == next.bucket.range()) {
            let pin = self.replica.blobs.pin();
            let (mut runs, segments, _) = self.event_sources(table, keys, TimestampUs::MIN)?;
            for info in &segments {
                runs.push(self.replica.blobs.open_segment(info)?);
            }
            drop(pin);
            let row_bytes = runs.iter().map(|run| run.row_bytes(&table.columns)).fold(1, usize::max);
            let fitting = self.hot().capacity_bytes() / UNFOLDED_SHARE / table.bytes_of(1).max(row_bytes);
            let mut reader = Reader {
                online: self,
                table,
                runs,
                reservation,
                visibility: table.visibility(self.present().corrections),
                withdrawn: table.withdrawn(),
                at_once: fitting.min(BYTES_AT_ONCE / row_bytes).clamp(FEWEST_ROWS, EVENTS_AT_ONCE),
                settled_by: now,
            };
            reader.read(keys, &mut kept)?;
        }
        Ok(kept)
    }
}

impl Reader<'_> {
    /// Reads ascending keys, and appends those that fit to `kept`. Small keys are read together.
    fn read<'k>(&mut self, keys: &[KeyRef<'k>], kept: &mut Vec<KeyRef<'k>>) -> Result<()> {
        let of_runs = self.runs.iter().map(|run| Ok(run.key_rows(keys)?.into_iter()));
        let mut of_runs = of_runs.collect::<Result<Vec<_>>>()?;
        let (mut small, mut small_rows) = (Vec::new(), 0);
        for &key in keys {
            let rows = of_runs.iter_mut().map(|rows| rows.next().expect("invariant: each key has a range"));
            let rows = KeyRows { key, of_runs: rows.collect() };
            let count: usize = rows.of_runs.iter().map(Range::len).sum();
            if small_rows + count > self.at_once {
                self.read_small(&std::mem::take(&mut small))?;
                small_rows = 0;
            }
            if count <= self.at_once {
                small.push(rows);
                small_rows += count;
            } else if !self.read_large(rows)? {
                continue;
            }
            kept.push(key);
        }
        self.read_small(&small)
    }

    fn read_small(&mut self, keys: &[KeyRows<'_>]) -> Result<()> {
        for run in 0..self.runs.len() {
            let rows = keys.iter().filter_map(|key| Some((key.key, key.of_runs.get(run)?.clone())));
            self.offer(run, &rows.filter(|(_, rows)| !rows.is_empty()).collect::<Vec<_>>())?;
        }
        keys.iter().for_each(|key| self.fold(key.key, TimestampUs::MAX));
        Ok(())
    }

    /// Always reads on in the run that is furthest behind. Returns false if the key does not fit, or has lost its reservation.
    fn read_large(&mut self, KeyRows { key, of_runs }: KeyRows<'_>) -> Result<bool> {
        let (hot, table) = (self.online.hot(), self.table);
        let (oldest, mut recent) = (table.read().oldest_single(), 0);
        // For each run with unread rows: a time that none of them is before, its position, and the rows.
        let mut unread = Vec::new();
        for (position, (run, rows)) in self.runs.iter().zip(of_runs).enumerate() {
            if !rows.is_empty() {
                recent += EventPlan::rows_since(run.as_ref(), rows.clone(), oldest, &self.visibility)?;
                unread.push((run.event_times().map_or(TimestampUs::MIN, |times| times.min), position, rows));
            }
        }
        if !hot.make_room_for_events(table.bytes_of(recent), self.settled_by) {
            return Ok(false);
        }
        let step = (self.at_once / unread.len().max(1)).max(FEWEST_ROWS) as u32;
        while let Some((from, run, rows)) = unread.iter_mut().min_by_key(|(from, ..)| *from) {
            if !table.read().takes(key.bytes, hot.hash(key.bytes), Origin::Read(self.reservation)) {
                return Ok(false);
            }
            let next = rows.start..rows.end.min(rows.start.saturating_add(step));
            rows.start = next.end;
            *from = self.offer(*run, slice::from_ref(&(key, next)))?.unwrap_or(*from);
            unread.retain(|(.., rows)| !rows.is_empty());
            self.fold(key, unread.iter().map(|(from, ..)| *from).min().unwrap_or(TimestampUs::MAX));
        }
        Ok(true)
    }

    /// Offers some rows of ascending keys in the run at a position. No range may be empty. Returns the event time of the last row.
    fn offer(&mut self, run: usize, keys: &[(KeyRef<'_>, Range<u32>)]) -> Result<Option<TimestampUs>> {
        let Some(run) = self.runs.get(run).filter(|_| !keys.is_empty()) else { return Ok(None) };
        let ranges: Vec<Range<u32>> = keys.iter().map(|(_, rows)| rows.clone()).collect();
        let times = run.row_times(&ranges, WantedTimes::All)?;
        if times.event.len() != ranges.iter().map(Range::len).sum::<usize>() {
            return Err(Error::Corrupt("a segment lacks the times of some of its rows".to_owned()));
        }
        let (mut rows, mut events, mut entries) = (Vec::new(), Vec::new(), 0..times.event.len());
        for (key, of_key) in keys {
            let hash = self.online.hot().hash(key.bytes);
            for (number, entry) in of_key.clone().zip(entries.by_ref()) {
                let rank = times.rank(entry);
                if !self.withdrawn.has(rank.commit_time) {
                    self.settled_by =
                        self.settled_by.max(self.visibility.corrections.time_of(rank.commit_time));
                    let row =
                        event_row(self.table, &self.visibility, rows.len(), rank, times.is_deleted(entry));
                    events.push(KeyedEvent { key: key.bytes, hash, row });
                    rows.push(number);
                }
            }
        }
        self.online.offer_stored(self.table, run.as_ref(), &rows, &events, Origin::Read(self.reservation))?;
        Ok(times.event.last().copied().map(TimestampUs))
    }

    /// Folds the old events of a key, all of whose rows before a time were offered.
    fn fold(&self, key: KeyRef<'_>, before: TimestampUs) {
        let hash = self.online.hot().hash(key.bytes);
        self.table.write().fold(key.bytes, hash, self.reservation, before, self.settled_by);
    }
}
