//! Builds the trees of keys from all runs at once, outside the lock of their table.
//!
//! An event can only be folded when all its versions are there, and any run can have one. So the rows of a key are merged by their event
//! times. Small keys are read together. A large one is read a few pages at a time, always on in the run that is furthest behind.

use std::{ops::Range, slice, sync::Arc};

use lineate_aggregate::tree::{EventBatch, EventRow, Folding, TreeBuilder};
use lineate_replica::{Error, Result, read::EventPlan};
use lineate_segment::{
    matcher::Visibility,
    run::{KeyRef, RowSource, WantedTimes},
};
use lineate_types::{TimestampUs, Withdrawals, limits};

use super::{BYTES_AT_ONCE, EVENTS_AT_ONCE, event_row, stored_batch};
use crate::{
    lookup::Online,
    table::{EventTable, KeyedTree, Origin},
};

/// The rows of a key in one of the runs of a reader.
#[derive(Clone)]
pub(super) struct KeyRows<'k> {
    pub(super) key: KeyRef<'k>,
    pub(super) run: usize,
    /// Not empty.
    pub(super) rows: Range<u32>,
}

/// Whether other entries are evicted for the trees of a reader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Room {
    /// They are.
    Made,
    /// They are, but a large key whose events have no summaries may have to miss several times first.
    ForMiss,
    /// Small keys only get memory that is free.
    Spare,
}

/// Reads events from some runs.
pub(super) struct TreeReader<'a> {
    online: &'a Online,
    table: &'a EventTable,
    runs: &'a [Arc<dyn RowSource>],
    folding: Folding,
    /// Earlier events are in no window.
    oldest: i64,
    now: TimestampUs,
    visibility: Visibility,
    withdrawn: Withdrawals,
    /// The most rows whose values are read at a time.
    at_once: usize,
}

/// The events among some ranges of rows of one run.
#[derive(Default)]
struct Events {
    /// Their values. `None` if there are no events.
    batch: Option<EventBatch>,
    rows: Vec<EventRow>,
    /// For each range, where its events end in `rows`.
    ends: Vec<usize>,
    /// The event time of the last row, also if that is no such event.
    last_time: i64,
    /// The time of the latest commit of an event.
    last_commit: TimestampUs,
}

/// How far the rows of a large key in one run are read.
struct Cursor<'r> {
    run: &'r dyn RowSource,
    unread: Range<u32>,
    /// No unread row is before this event time.
    from: i64,
    /// The events that were read last, and how many of them were passed on.
    events: Events,
    passed: usize,
}

impl<'a> TreeReader<'a> {
    pub(super) fn new(
        online: &'a Online,
        table: &'a EventTable,
        runs: &'a [Arc<dyn RowSource>],
        folding: Folding,
    ) -> Self {
        let row_bytes = runs.iter().map(|run| run.row_bytes(&table.columns)).fold(1, usize::max);
        let present = online.present();
        Self {
            online,
            table,
            runs,
            oldest: if table.has_lifetime() { i64::MIN } else { folding.windows_from },
            folding,
            now: present.at,
            visibility: table.visibility(present.corrections),
            withdrawn: table.withdrawn(),
            at_once: (BYTES_AT_ONCE / row_bytes).clamp(1, EVENTS_AT_ONCE),
        }
    }

    /// Gives the table the trees of some ascending keys, each given by all its rows. Returns the keys that surely get none.
    pub(super) fn read_trees<'k>(
        &self,
        keys: &[&[KeyRows<'k>]],
        origin: Origin,
        room: Room,
    ) -> Result<Vec<KeyRef<'k>>> {
        let (mut unfit, mut small, mut small_rows) = (Vec::new(), Vec::new(), 0);
        let mut wanted = Vec::with_capacity(keys.len());
        for of_key in keys {
            let Some(key) = key_of(of_key) else { continue };
            let hash = self.online.hot().hash(key.bytes);
            // A table that lacks keys only takes those that it has.
            if !self.table.read().takes(key.bytes, hash, origin) {
                continue;
            }
            if room == Room::ForMiss
                && !self.table.read().is_large(key.bytes, hash)
                && !self.is_admitted(of_key)?
            {
                unfit.push(key);
                continue;
            }
            // Before any key is read, so that the lookups of all large ones wait.
            if matches!(origin, Origin::Read(_))
                && count_rows(of_key) > self.table.shape.part_sizes().large_key
            {
                self.table.write().note_large(key.bytes, hash);
            }
            wanted.push(of_key);
        }

        for of_key in wanted {
            let rows = count_rows(of_key);
            if rows > self.at_once {
                unfit.extend(self.read_large(of_key, origin)?);
                continue;
            }
            if small_rows + rows > self.at_once {
                unfit.extend(self.read_small(&std::mem::take(&mut small), origin, room)?);
                small_rows = 0;
            }
            small.push(*of_key);
            small_rows += rows;
        }
        unfit.extend(self.read_small(&small, origin, room)?);
        Ok(unfit)
    }

    /// Passes the events of a key that have some times to a builder, in the order of their times. Returns false as soon as `goes_on` does,
    /// which is given the memory of the tree so far.
    pub(super) fn stream(
        &self,
        of_key: &[KeyRows<'_>],
        times: &Range<i64>,
        builder: &mut TreeBuilder<'_>,
        mut goes_on: impl FnMut(usize) -> bool,
    ) -> Result<bool> {
        let times = times.start.max(self.oldest)..times.end;
        let mut cursors = Vec::with_capacity(of_key.len());
        for KeyRows { run, rows, .. } in of_key {
            let run = self.run(*run);
            let unread = EventPlan::rows_around(run, rows.clone(), &times, &self.visibility)?;
            let from = run.event_times().map_or(i64::MIN, |held| held.min.0);
            cursors.push(Cursor { run, unread, from, events: Events::default(), passed: 0 });
        }
        let step = (self.at_once / cursors.len().max(1)).max(self.at_once.min(limits::SEGMENT_PAGE_ROWS));

        // The cursor that is furthest behind has passed on all that it has read.
        while let Some(cursor) =
            cursors.iter_mut().filter(|cursor| cursor.has_unread()).min_by_key(|cursor| cursor.from)
        {
            let next =
                cursor.unread.start..cursor.unread.end.min(cursor.unread.start.saturating_add(step as u32));
            cursor.unread.start = next.end;
            cursor.events = self.read_events(cursor.run, slice::from_ref(&next), &times)?;
            (cursor.from, cursor.passed) = (cursor.events.last_time, 0);
            builder.settle_by(cursor.events.last_commit);

            let unread = cursors.iter().filter(|cursor| cursor.has_unread());
            let complete_until = unread.map(|cursor| cursor.from).min().unwrap_or(i64::MAX);
            let complete: Vec<_> =
                cursors.iter_mut().filter_map(|cursor| cursor.pass_until(complete_until)).collect();
            push_in_order(builder, &complete);
            cursors.retain(|cursor| cursor.has_unread() || cursor.passed < cursor.events.rows.len());
            if !goes_on(builder.bytes()) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Reads ascending keys together. Returns those for which no room can be made.
    fn read_small<'k>(&self, keys: &[&[KeyRows<'k>]], origin: Origin, room: Room) -> Result<Vec<KeyRef<'k>>> {
        let mut ranges = vec![Vec::new(); self.runs.len()];
        for KeyRows { run, rows, .. } in keys.iter().copied().flatten() {
            ranges.get_mut(*run).expect(RUN).push(rows.clone());
        }
        let (mut builder, mut of_runs) = (self.builder(), Vec::with_capacity(ranges.len()));
        for (run, ranges) in ranges.iter().enumerate() {
            let events = self.read_events(self.run(run), ranges, &(self.oldest..i64::MAX))?;
            builder.settle_by(events.last_commit);
            of_runs.push(events);
        }

        let (hot, mut next_ranges) = (self.online.hot(), vec![0; of_runs.len()]);
        let (mut trees, mut unfit, mut of_runs_of_key) =
            (Vec::with_capacity(keys.len()), Vec::new(), Vec::new());
        for of_key in keys {
            let Some(key) = key_of(of_key) else { continue };
            of_runs_of_key.clear();
            for KeyRows { run, .. } in *of_key {
                let next_range = next_ranges.get_mut(*run).expect(RUN);
                of_runs_of_key.extend(of_runs.get(*run).expect(RUN).of_range(*next_range));
                *next_range += 1;
            }
            push_in_order(&mut builder, &of_runs_of_key);
            let tree = KeyedTree { key: key.bytes, hash: hot.hash(key.bytes), tree: builder.finish() };
            match room {
                Room::Spare => trees.push(tree),
                Room::Made | Room::ForMiss if hot.make_room_for_events(tree.tree.bytes(), self.now) => {
                    hot.add_trees(self.table, vec![tree], origin, self.now);
                }
                Room::Made | Room::ForMiss => unfit.push(key),
            }
        }
        hot.add_trees(self.table, trees, origin, self.now);
        Ok(unfit)
    }

    /// Reads one key, whose tree counts against the cache while it grows. Returns the key if it does not fit.
    fn read_large<'k>(&self, of_key: &[KeyRows<'k>], origin: Origin) -> Result<Option<KeyRef<'k>>> {
        let Some(key) = key_of(of_key) else { return Ok(None) };
        let (hot, table) = (self.online.hot(), self.table);
        // So a key that cannot fit evicts nothing, however often it is looked up.
        if !hot.make_room_for_events(self.least_bytes(of_key)?, self.now) {
            return Ok(Some(key));
        }

        let (hash, mut loan, mut builder) = (hot.hash(key.bytes), hot.lend(), self.builder());
        let goes_on = |bytes: usize| {
            let is_taken = table.read().takes(key.bytes, hash, origin);
            is_taken && hot.grow_loan(&mut loan, bytes, self.now)
        };
        if !self.stream(of_key, &(i64::MIN..i64::MAX), &mut builder, goes_on)? {
            return Ok(Some(key));
        }
        let tree = KeyedTree { key: key.bytes, hash, tree: builder.finish() };
        drop(loan);
        hot.add_trees(table, vec![tree], origin, self.now);
        Ok(None)
    }

    /// Whether a key that a lookup has missed gets a tree. Only one with many events that no summary can stand for may have to wait.
    fn is_admitted(&self, of_key: &[KeyRows<'_>]) -> Result<bool> {
        let shape = &self.table.shape;
        if count_rows(of_key) <= shape.part_sizes().large_key || shape.unsummarized().is_empty() {
            return Ok(true);
        }
        let singles = self.rows_since(of_key, self.folding.singles_from)?;
        Ok(singles <= shape.part_sizes().large_key
            || self.online.hot().admits_tree(self.table.bytes_of(singles)))
    }

    /// About how many rows a key has from an event time on.
    fn rows_since(&self, of_key: &[KeyRows<'_>], time: i64) -> Result<usize> {
        let of_run = |KeyRows { run, rows, .. }: &KeyRows<'_>| {
            EventPlan::rows_since(self.run(*run), rows.clone(), TimestampUs(time), &self.visibility)
        };
        of_key.iter().map(of_run).sum()
    }

    /// Estimates the memory of a large key from below: the events that must stay rows, and the parts of the others in the windows.
    fn least_bytes(&self, of_key: &[KeyRows<'_>]) -> Result<usize> {
        let rows_since = |time: i64| self.rows_since(of_key, time);
        let recent = rows_since(self.folding.recent_from)?.min(self.table.shape.part_sizes().recent);
        let singles = rows_since(self.folding.singles_from)?.max(recent);
        let folded = rows_since(self.folding.windows_from)?.saturating_sub(singles);
        Ok(self.table.bytes_of(singles) + folded * self.table.shape.bytes_per_folded_event() / 2)
    }

    /// Reads the events with some times among ascending ranges of rows, each of one key.
    fn read_events(&self, run: &dyn RowSource, ranges: &[Range<u32>], wanted: &Range<i64>) -> Result<Events> {
        if ranges.is_empty() {
            return Ok(Events::default());
        }
        let mut joined = ranges.to_vec();
        joined.dedup_by(|next, kept| {
            let follows = kept.end == next.start;
            if follows {
                kept.end = next.end;
            }
            follows
        });
        let times = run.row_times(&joined, WantedTimes::All)?;
        let (row_count, mut first_entry) = (times.event.len(), 0);

        // The times tell which rows are wanted. Only their values are read.
        let (mut numbers, mut rows) = (Vec::with_capacity(row_count), Vec::with_capacity(row_count));
        let (mut ends, mut last_commit) = (Vec::with_capacity(ranges.len()), TimestampUs::MIN);
        for range in ranges {
            let entries = first_entry..first_entry + range.len();
            if !times.event.get(entries.clone()).is_some_and(<[i64]>::is_sorted) {
                return Err(Error::Corrupt(
                    "the times of a key in a segment are missing or out of order".to_owned(),
                ));
            }
            first_entry = entries.end;
            for (number, entry) in range.clone().zip(entries) {
                let rank = times.rank(entry);
                if wanted.contains(&rank.event_time.0) && !self.withdrawn.has(rank.commit_time) {
                    last_commit = last_commit.max(rank.commit_time);
                    rows.push(event_row(
                        self.table,
                        &self.visibility,
                        numbers.len(),
                        rank,
                        times.is_deleted(entry),
                    ));
                    numbers.push(number);
                }
            }
            ends.push(rows.len());
        }
        let batch = (!rows.is_empty()).then(|| stored_batch(self.table, run, &numbers)).transpose()?;
        let last_time = times.event.last().copied().unwrap_or(i64::MIN);
        let last_commit =
            batch.as_ref().map_or(last_commit, |_| self.visibility.corrections.time_of(last_commit));
        Ok(Events { batch, rows, ends, last_time, last_commit })
    }

    fn builder(&self) -> TreeBuilder<'a> {
        TreeBuilder::new(&self.table.shape, self.folding.clone())
    }

    fn run(&self, position: usize) -> &'a dyn RowSource {
        self.runs.get(position).expect(RUN).as_ref()
    }
}

const RUN: &str = "invariant: the rows of keys name the runs of their reader";

impl Events {
    /// The events of one of the ranges.
    fn of_range(&self, range: usize) -> Option<(&EventBatch, &[EventRow])> {
        let start = range.checked_sub(1).map_or(Some(&0), |before| self.ends.get(before))?;
        Some((self.batch.as_ref()?, self.rows.get(*start..*self.ends.get(range)?)?))
    }
}

impl Cursor<'_> {
    fn has_unread(&self) -> bool {
        !self.unread.is_empty()
    }

    /// Passes on the events up to a time, inclusive. `None` if there are none.
    fn pass_until(&mut self, time: i64) -> Option<(&EventBatch, &[EventRow])> {
        let rest = self.events.rows.get(self.passed..)?;
        let (due, _) = rest.split_at(rest.partition_point(|event| event.rank.event_time.0 <= time));
        self.passed += due.len();
        self.events.batch.as_ref().zip(Some(due).filter(|due| !due.is_empty()))
    }
}

/// Sorts the rows of keys, and returns those of each key.
pub(super) fn by_key<'r, 'k>(rows: &'r mut [KeyRows<'k>]) -> impl Iterator<Item = &'r [KeyRows<'k>]> {
    // This sort merges the ascending pieces.
    rows.sort_by_key(|rows| rows.key);
    rows.chunk_by(|one, next| one.key == next.key)
}

pub(super) fn key_of<'k>(of_key: &[KeyRows<'k>]) -> Option<KeyRef<'k>> {
    of_key.first().map(|rows| rows.key)
}

/// How many rows a key has in all runs.
pub(super) fn count_rows(of_key: &[KeyRows<'_>]) -> usize {
    of_key.iter().map(|rows| rows.rows.len()).sum()
}

/// Appends the rows that a run has of some ascending keys.
pub(super) fn find_rows<'k>(
    run: &dyn RowSource,
    position: usize,
    keys: &[KeyRef<'k>],
    found: &mut Vec<KeyRows<'k>>,
) -> Result<()> {
    let held = keys.iter().zip(run.key_rows(keys)?).filter(|(_, rows)| !rows.is_empty());
    found.extend(held.map(|(key, rows)| KeyRows { key: *key, run: position, rows }));
    Ok(())
}

/// Merges the events of one key in some runs by their times.
fn push_in_order(builder: &mut TreeBuilder<'_>, of_runs: &[(&EventBatch, &[EventRow])]) {
    if let [(batch, events)] = of_runs {
        return events.iter().for_each(|event| builder.push(batch, *event));
    }
    let all = of_runs.iter().flat_map(|(batch, events)| events.iter().map(move |event| (*batch, event)));
    let mut all: Vec<(&EventBatch, &EventRow)> = all.collect();
    all.sort_by_key(|(_, event)| event.rank.event_time);
    all.into_iter().for_each(|(batch, event)| builder.push(batch, *event));
}
