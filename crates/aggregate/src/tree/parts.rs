//! The summaries of a large fold by ranges of event times, so that a late row only has its own range read again.

use std::ops::Range;

use super::{
    fold::FoldedTotals,
    memory::{block_bytes, vector_bytes},
    row::FOREVER,
};

/// A part of a fold that lacks rows. Internal.
#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OutdatedPart {
    /// Its event times.
    pub times: Range<i64>,
    changed_at: u64,
}

/// Parts in the order of their times. There is at least one, and the first has no start.
#[derive(Debug)]
pub(super) struct FoldParts {
    parts: Vec<FoldPart>,
    /// Counts the rows that were missed.
    clock: u64,
    /// The earliest `outdated_from` of a part.
    pub(super) outdated_from: i64,
    /// The memory of the totals of all parts.
    totals_bytes: usize,
}

#[derive(Debug)]
struct FoldPart {
    /// It has the event times from here to the start of the next part.
    start: i64,
    totals: FoldedTotals,
    /// When the first row that it lacks becomes visible. It is right for earlier lookups.
    outdated_from: i64,
    /// The clock of the last row that it lacks, or 0.
    changed_at: u64,
}

impl FoldParts {
    pub(super) fn new(first: FoldedTotals) -> Self {
        let mut parts = Self { parts: Vec::new(), clock: 0, outdated_from: FOREVER, totals_bytes: 0 };
        parts.push(i64::MIN, first);
        parts
    }

    pub(super) fn push(&mut self, start: i64, totals: FoldedTotals) {
        self.totals_bytes += totals.bytes();
        self.parts.push(FoldPart { start, totals, outdated_from: FOREVER, changed_at: 0 });
    }

    pub(super) fn count(&self) -> usize {
        self.parts.len()
    }

    /// The memory of boxed parts.
    pub(super) fn bytes(&self) -> usize {
        block_bytes(size_of::<Self>()) + vector_bytes(&self.parts) + self.totals_bytes
    }

    /// The totals of each part, the latest first.
    pub(super) fn totals(&self) -> Vec<&FoldedTotals> {
        self.parts.iter().rev().map(|part| &part.totals).collect()
    }

    /// The position of the part with an event time.
    pub(super) fn position(&self, time: i64) -> usize {
        self.parts.partition_point(|part| part.start <= time) - 1
    }

    /// Changes the totals of the part with an event time.
    pub(super) fn update(&mut self, time: i64, change: impl FnOnce(&mut FoldedTotals)) {
        let totals = &mut self.part_mut(time).totals;
        let before = totals.bytes();
        change(totals);
        let after = totals.bytes();
        self.totals_bytes = self.totals_bytes + after - before;
    }

    /// Notes that the part with an event time lacks a row.
    pub(super) fn miss(&mut self, time: i64, visible_at: i64) {
        self.clock += 1;
        self.outdated_from = self.outdated_from.min(visible_at);
        let clock = self.clock;
        let part = self.part_mut(time);
        part.outdated_from = part.outdated_from.min(visible_at);
        part.changed_at = clock;
    }

    /// The parts that are wrong for a lookup at a time. `end` is that of the last part.
    pub(super) fn outdated(&self, at: i64, end: i64) -> Vec<OutdatedPart> {
        let outdated = self.parts.iter().enumerate().filter(|(_, part)| part.outdated_from <= at);
        outdated.filter_map(|(position, _)| self.describe(position, end)).collect()
    }

    /// Whether a part still has the same times, was not replaced, and has missed no further row.
    pub(super) fn is_unchanged(&self, part: &OutdatedPart, end: i64) -> bool {
        self.describe(self.position(part.times.start), end).as_ref() == Some(part)
    }

    /// Replaces the part that has a start.
    pub(super) fn replace(&mut self, start: i64, mut new: Self) {
        let position = self.position(start);
        new.part_mut(i64::MIN).start = start;
        self.totals_bytes += new.totals_bytes;
        for old in self.parts.splice(position..=position, new.parts) {
            self.totals_bytes -= old.totals.bytes();
        }
        self.outdated_from = self.parts.iter().map(|part| part.outdated_from).fold(FOREVER, i64::min);
    }

    fn describe(&self, position: usize, end: i64) -> Option<OutdatedPart> {
        let part = self.parts.get(position)?;
        let end = self.parts.get(position + 1).map_or(end, |next| next.start);
        Some(OutdatedPart { times: part.start..end, changed_at: part.changed_at })
    }

    fn part_mut(&mut self, time: i64) -> &mut FoldPart {
        let position = self.position(time);
        self.parts.get_mut(position).expect("invariant: the first part has no start")
    }
}
