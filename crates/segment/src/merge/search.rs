//! Marks the latest row of each key in some runs. If the marks of some of them are known, it visits only the keys of the others.

use std::{ops::Range, sync::Arc};

use arrow::{array::BooleanBufferBuilder, buffer::BooleanBuffer};
use lineate_types::TimestampUs;

use super::{MarkedRows, RowsOfKey, RowsOfRun};
use crate::{
    Result, SegmentInfo,
    matcher::{Outcome, ReadTime, Visibility},
    run::{KeyRef, RowSource, RunKeys, WantedTimes},
    segment::TimeRange,
    versions::RowOrder,
};

/// Asks for the row of each key that answers a lookup.
#[derive(Debug, Clone)]
pub struct Search<'a> {
    /// The buckets of the keys, end exclusive. The keys and times of their rows must fit into memory.
    pub buckets: Range<u16>,
    /// How the rows of a key are compared.
    pub order: RowOrder,
    /// The time of the lookup.
    pub at: TimestampUs,
    /// The rows that it sees.
    pub visibility: &'a Visibility,
    /// A key is left out if its latest row has another event time.
    pub event_times: TimeRange,
}

/// Goes through the keys of a run, and changes its marks.
struct Cursor<'k> {
    keys: &'k RunKeys,
    position: usize,
    /// The key at the position.
    key: Option<KeyRef<'k>>,
    /// Whether its marks were known, so that only the keys of other runs matter.
    is_known: bool,
    first: u32,
    marks: BooleanBufferBuilder,
}

impl Search<'_> {
    /// Whether the result is the same without a segment. An expired row hides only rows that have expired, too.
    pub(super) fn ignores(&self, segment: &SegmentInfo) -> bool {
        let Self { buckets, at, visibility, .. } = self;
        segment.last_bucket.0 < buckets.start
            || buckets.end <= segment.first_bucket.0
            || *at < segment.event_times.min
            || visibility.outcome(segment.event_times.max, false, *at) == Outcome::Expired
            || (!visibility.uses_commit_time() && segment.is_withdrawn(&visibility.withdrawals))
    }

    /// Whether all rows of a segment are visible.
    pub(super) fn sees_all(&self, segment: &SegmentInfo) -> bool {
        let Self { at, visibility, .. } = self;
        let Some(commits) = segment.commit_times() else { return false };
        let is_committed = visibility.corrections.time_of(commits.max) <= *at;
        // The commit time stands for a missing created time.
        let is_created = is_committed && segment.created_times.is_none_or(|times| times.max <= *at);
        commits.max <= visibility.snapshot
            && segment.event_times.max <= *at
            && (is_created || !visibility.uses_created_time())
            && (is_committed || !visibility.uses_commit_time())
            && !segment.has_withdrawn(&visibility.withdrawals)
    }

    /// Returns for each run its rows that are the latest visible ones of their keys, even if they are tombstones or have expired.
    /// `known` has that result for some of the runs alone. All rows of those must be visible, unless none is marked.
    pub(super) fn mark(
        &self,
        runs: &[&dyn RowSource],
        known: &[Option<MarkedRows>],
    ) -> Result<Vec<MarkedRows>> {
        let mut all: Vec<MarkedRows> =
            known.iter().map(|marked| marked.clone().unwrap_or_else(MarkedRows::none)).collect();
        let (places, keys): (Vec<usize>, Vec<Arc<RunKeys>>) =
            self.read_keys(runs, known)?.into_iter().unzip();
        let cursors = places.iter().zip(&keys).map(|(place, keys)| match known.get(*place) {
            Some(Some(marked)) => Cursor::with_marks(keys, marked),
            _ => Cursor::without_marks(keys, self.positions(keys)),
        });
        let mut cursors: Vec<Cursor<'_>> = cursors.collect();
        self.visit_keys(&keys, &mut cursors);
        for (place, mut cursor) in places.into_iter().zip(cursors) {
            *all.get_mut(place).expect("invariant: `known` has an entry for each run") =
                MarkedRows::trimmed(cursor.first, &cursor.marks.finish());
        }
        Ok(all)
    }

    /// Removes the marks of tombstones, of expired rows, and of those with other event times. `segment` describes the run, if it is one.
    pub(super) fn keep_wanted(
        &self,
        run: &dyn RowSource,
        segment: Option<&SegmentInfo>,
        marked: MarkedRows,
    ) -> Result<MarkedRows> {
        let is_wanted = |time: TimestampUs, is_deleted: bool| {
            self.visibility.outcome(time, is_deleted, self.at) == Outcome::Live
                && (self.event_times.min..=self.event_times.max).contains(&time)
        };
        let are_all_wanted = |info: &SegmentInfo| {
            is_wanted(info.event_times.min, info.tombstones > 0) && is_wanted(info.event_times.max, false)
        };
        if marked.marks.is_empty() || segment.is_some_and(are_all_wanted) {
            return Ok(marked);
        }
        let times =
            run.row_times(std::slice::from_ref(&marked.span()), WantedTimes::ToSee(self.visibility))?;
        let kept = BooleanBuffer::collect_bool(marked.marks.len(), |bit| {
            marked.marks.value(bit)
                && times
                    .event
                    .get(bit)
                    .is_some_and(|time| is_wanted(TimestampUs(*time), times.is_deleted(bit)))
        });
        Ok(MarkedRows::trimmed(marked.first, &kept))
    }

    /// Reads the keys of the runs whose marks are not known, and finds them in the runs that have marks. Returns them with the places of
    /// their runs, in the order of these.
    fn read_keys(
        &self,
        runs: &[&dyn RowSource],
        known: &[Option<MarkedRows>],
    ) -> Result<Vec<(usize, Arc<RunKeys>)>> {
        let (mut read, mut with_marks) = (Vec::new(), Vec::new());
        for (place, (run, marked)) in runs.iter().zip(known).enumerate() {
            match marked {
                None => read.push((place, run.keys_in(self.buckets.clone())?)),
                Some(marked) if marked.marks.is_empty() => {}
                Some(_) => with_marks.push((place, *run)),
            }
        }
        if with_marks.is_empty() {
            return Ok(read);
        }
        let mut listed: Vec<KeyRef<'_>> = Vec::new();
        for (_, keys) in &read {
            listed.extend(self.positions(keys).filter_map(|position| keys.keys().get(position)));
        }
        if listed.is_empty() {
            return Ok(Vec::new());
        }
        listed.sort();
        listed.dedup();
        let mut found = Vec::new();
        for (place, run) in with_marks {
            found.push((place, run.keys_for(&listed, WantedTimes::All)?));
        }
        found.extend(read);
        found.sort_by_key(|(place, _)| *place);
        Ok(found)
    }

    /// The positions of the keys in the buckets. Runs may return more keys than they are asked for.
    fn positions(&self, keys: &RunKeys) -> Range<usize> {
        keys.keys().first_of_bucket(self.buckets.start)..keys.keys().first_of_bucket(self.buckets.end)
    }

    fn visit_keys(&self, keys: &[Arc<RunKeys>], cursors: &mut [Cursor<'_>]) {
        let mut rows = RowsOfKey { parts: Vec::new() };
        loop {
            let least =
                cursors.iter().filter(|cursor| !cursor.is_known).filter_map(|cursor| cursor.key).min();
            let Some(key) = least.filter(|key| key.bucket.0 < self.buckets.end) else { return };
            rows.parts.clear();
            for (run, cursor) in cursors.iter_mut().enumerate() {
                if cursor.is_known && cursor.key.is_some_and(|own| own < key) {
                    cursor.move_to(cursor.keys.keys().lower_bound(cursor.position, key));
                }
                if cursor.key == Some(key) {
                    let position = cursor.position;
                    rows.parts.push(RowsOfRun { run, key: position, entries: cursor.keys.rows_of(position) });
                    cursor.move_to(position + 1);
                }
            }
            let Some(latest) = rows.latest(self.order, keys, ReadTime::at(self.at), self.visibility) else {
                continue;
            };
            for part in &rows.parts {
                let cursor = cursors.get_mut(part.run).expect("invariant: each part comes from a cursor");
                if part.run == latest.run {
                    cursor.set(latest.row, true);
                } else if cursor.is_known {
                    for entry in part.entries.clone() {
                        cursor.set(cursor.keys.row_number(part.key, entry), false);
                    }
                }
            }
        }
    }
}

impl<'k> Cursor<'k> {
    fn with_marks(keys: &'k RunKeys, marked: &MarkedRows) -> Self {
        let mut marks = BooleanBufferBuilder::new(marked.marks.len());
        marks.append_buffer(&marked.marks);
        Self { keys, position: 0, key: keys.keys().get(0), is_known: true, first: marked.first, marks }
    }

    /// Has a bit for each row of the keys at some positions. These rows are consecutive.
    fn without_marks(keys: &'k RunKeys, positions: Range<usize>) -> Self {
        let position = positions.start;
        let (first, rows) = match positions.is_empty() {
            true => (0, 0),
            false => {
                let entry = keys.rows_of(position).start;
                (keys.row_number(position, entry), keys.rows_of(positions.end - 1).end - entry)
            }
        };
        let mut marks = BooleanBufferBuilder::new(rows);
        marks.append_n(rows, false);
        Self { keys, position, key: keys.keys().get(position), is_known: false, first, marks }
    }

    fn move_to(&mut self, position: usize) {
        let keys: &'k RunKeys = self.keys;
        (self.position, self.key) = (position, keys.keys().get(position));
    }

    /// A row without a bit is never marked.
    fn set(&mut self, row: u32, is_marked: bool) {
        let bit = row.checked_sub(self.first).map(|bit| bit as usize);
        if let Some(bit) = bit.filter(|bit| *bit < self.marks.len()) {
            self.marks.set_bit(bit, is_marked);
        }
    }
}
