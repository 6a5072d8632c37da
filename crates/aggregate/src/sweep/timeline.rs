//! The events of one key and input, and a window that slides over them.

use std::ops::Range;

use arrow::buffer::NullBuffer;

use super::{
    accumulators::Accumulator,
    versions::{Event, NEVER},
};

/// The events that an input does not skip, in ascending order of rank.
#[derive(Debug, Default)]
pub(super) struct Timeline {
    times: Vec<i64>,
    rows: Vec<u32>,
    /// Windows share their bounds: those of other inputs are often the same, and one with an offset ends where another starts.
    /// Only the first `searches` are about these events.
    searched: Vec<Search>,
    searches: usize,
    /// In the order of their labels. Most keys have none.
    changes: Vec<Change>,
    /// Whether each event counts, while a window slides over changes.
    counting: Vec<bool>,
}

/// Some ascending times, and how many events are before each.
#[derive(Debug, Default)]
struct Search {
    bounds: Vec<i64>,
    positions: Vec<usize>,
}

/// An event begins or ceases to count for another reason than its time.
#[derive(Debug, Clone, Copy)]
pub(super) struct Change {
    /// The position of the first label that sees the change.
    label: u32,
    pub(super) event: usize,
    pub(super) enters: bool,
}

impl Timeline {
    /// Replaces the events by those whose rows are not null.
    pub(super) fn fill(&mut self, events: &[Event], nulls: Option<&NullBuffer>) {
        self.times.clear();
        self.rows.clear();
        self.changes.clear();
        self.searches = 0;
        if nulls.is_none() && events.iter().all(|event| event.from_label == 0 && event.until_label == NEVER) {
            self.times.extend(events.iter().map(|event| event.time));
            return self.rows.extend(events.iter().map(|event| event.row));
        }
        for event in
            events.iter().filter(|event| nulls.is_none_or(|nulls| nulls.is_valid(event.row as usize)))
        {
            let position = self.times.len();
            if event.from_label != 0 {
                self.changes.push(Change { label: event.from_label, event: position, enters: true });
            }
            if event.until_label != NEVER {
                self.changes.push(Change { label: event.until_label, event: position, enters: false });
            }
            self.times.push(event.time);
            self.rows.push(event.row);
        }
        self.changes.sort_unstable_by_key(|change| change.label);
    }

    /// The row of each event.
    pub(super) fn rows(&self) -> &[u32] {
        &self.rows
    }

    /// The time of each event.
    pub(super) fn times(&self) -> &[i64] {
        &self.times
    }

    /// Replaces `values` by the value of each event in a column.
    pub(super) fn gather<T: Copy>(&self, column: &[T], values: &mut Vec<T>) {
        let value =
            |row: &u32| *column.get(*row as usize).expect("invariant: versions refer to rows of the columns");
        values.clear();
        values.extend(self.rows.iter().map(value));
    }

    /// Replaces `windows` by the events in the window of each label, given its first time and the first time after it.
    pub(super) fn find_windows(
        &mut self,
        starts: impl Iterator<Item = i64>,
        ends: impl Iterator<Item = i64>,
        windows: &mut Vec<Range<usize>>,
    ) {
        let [starts, ends] = [self.search(starts), self.search(ends)]
            .map(|search| &self.searched.get(search).expect(SEARCHED).positions);
        windows.clear();
        windows.extend(starts.iter().zip(ends).map(|(start, end)| *start.min(end)..*end));
    }

    /// Returns the position of the search for some bounds in `searched`.
    fn search(&mut self, bounds: impl Iterator<Item = i64>) -> usize {
        if self.searches == self.searched.len() {
            self.searched.push(Search::default());
        }
        let (known, spare) = self.searched.split_at_mut(self.searches);
        let new = spare.first_mut().expect(SEARCHED);
        new.bounds.clear();
        new.bounds.extend(bounds);
        let is_same =
            |known: &Search| known.bounds.first() == new.bounds.first() && known.bounds == new.bounds;
        if let Some(search) = known.iter().position(is_same) {
            return search;
        }
        new.positions.clear();
        new.positions.extend(positions(&self.times, new.bounds.iter().copied()));
        self.searches += 1;
        self.searches - 1
    }

    pub(super) fn has_changes(&self) -> bool {
        !self.changes.is_empty()
    }

    /// The events that do not count until they enter.
    pub(super) fn late_events(&self) -> impl Iterator<Item = usize> {
        self.changes.iter().filter(|change| change.enters).map(|change| change.event)
    }

    /// For each label, the changes that it is the first to see.
    pub(super) fn changes(&self) -> impl Iterator<Item = &[Change]> {
        by_label(&self.changes)
    }

    /// Calls `answer` for each window, when the accumulator has the values of the events that count in it. There is one of `values` for
    /// each event. The accumulator is empty before and after.
    #[inline]
    pub(super) fn slide<A: Accumulator>(
        &mut self,
        values: &[A::Value],
        windows: &[Range<usize>],
        accumulator: &mut A,
        answer: impl FnMut(&mut A),
    ) {
        match self.has_changes() {
            false => slide_on_time(values, windows, accumulator, answer),
            true => self.slide_over_changes(values, windows, accumulator, answer),
        }
    }

    fn slide_over_changes<A: Accumulator>(
        &mut self,
        values: &[A::Value],
        windows: &[Range<usize>],
        accumulator: &mut A,
        mut answer: impl FnMut(&mut A),
    ) {
        let mut counting = std::mem::take(&mut self.counting);
        counting.clear();
        counting.resize(values.len(), true);
        self.late_events().for_each(|event| *counting.get_mut(event).expect(EVENT) = false);
        let mut held = 0..0;
        for (window, changes) in windows.iter().zip(self.changes()) {
            for Change { event, enters, .. } in changes {
                *counting.get_mut(*event).expect(EVENT) = *enters;
                match (values.get(*event).filter(|_| held.contains(event)), enters) {
                    (Some(value), true) => accumulator.add(*value),
                    (Some(value), false) => accumulator.subtract(*value),
                    (None, _) => {}
                }
            }
            if window.start < held.end {
                counted(values, &counting, held.start..window.start)
                    .for_each(|value| accumulator.subtract(value));
            } else {
                accumulator.clear(counted(values, &counting, held.clone()));
            }
            counted(values, &counting, held.end.max(window.start)..window.end)
                .for_each(|value| accumulator.add(value));
            held = window.clone();
            answer(accumulator);
        }
        accumulator.clear(counted(values, &counting, held));
        self.counting = counting;
    }
}

const SEARCHED: &str = "invariant: there is an entry for each search";
const EVENT: &str =
    "invariant: windows only move forward, and they and changes refer to events of the timeline";

#[inline]
fn slide_on_time<A: Accumulator>(
    values: &[A::Value],
    windows: &[Range<usize>],
    accumulator: &mut A,
    mut answer: impl FnMut(&mut A),
) {
    let of = |events: Range<usize>| values.get(events).expect(EVENT).iter().copied();
    let mut held = 0..0;
    for window in windows {
        if window.start < held.end {
            of(held.start..window.start).for_each(|value| accumulator.subtract(value));
        } else {
            accumulator.clear(of(held.clone()));
        }
        of(held.end.max(window.start)..window.end).for_each(|value| accumulator.add(value));
        held = window.clone();
        answer(accumulator);
    }
    accumulator.clear(of(held));
}

/// The values of those of some events that count.
fn counted<T: Copy>(values: &[T], counting: &[bool], events: Range<usize>) -> impl Iterator<Item = T> {
    let values = values.get(events.clone()).expect(EVENT).iter().zip(counting.get(events).expect(EVENT));
    values.filter(|(_, counts)| **counts).map(|(value, _)| *value)
}

fn by_label(mut changes: &[Change]) -> impl Iterator<Item = &[Change]> {
    (0..).map(move |label| {
        let (seen, later) =
            changes.split_at(changes.iter().take_while(|change| change.label == label).count());
        changes = later;
        seen
    })
}

/// Returns how many of the sorted `times` are before each of some ascending bounds.
fn positions(times: &[i64], bounds: impl Iterator<Item = i64>) -> impl Iterator<Item = usize> {
    /// Events that are skipped at a time. Within a stride, they are counted without branches.
    const STRIDE: usize = 8;
    let mut rest = times;
    bounds.map(move |bound| {
        while let Some((_, later)) =
            rest.split_first_chunk::<STRIDE>().filter(|([.., last], _)| *last < bound)
        {
            rest = later;
        }
        (_, rest) = rest.split_at(rest.iter().take(STRIDE).filter(|time| **time < bound).count());
        times.len() - rest.len()
    })
}
