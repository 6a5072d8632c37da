//! Exact counts of distinct values: a value is in a window if its newest event is.
//!
//! The index describes the final versions. A lookup for which some versions are not settled corrects the count for their values only. So
//! a read point that lags costs a few searches for each row that it does not see yet, however many events the key has.

use super::{
    leaf::{LEAF_ROWS, Leaf},
    multiset::Multiset,
    node::Node,
    row::{Layout, Row},
    shape::{Fingerprint, InputShape},
};

/// The final versions that have a value for one input.
#[derive(Debug, Default)]
pub(super) struct ValueIndex {
    /// Their values and event times.
    events: Multiset<(Fingerprint, i64)>,
    /// For each value, the time of its newest event.
    newest: Multiset<i64>,
}

/// The times of the newest events of the values at the time of one lookup.
pub(super) struct NewestTimes<'a> {
    of_final_versions: &'a Multiset<i64>,
    /// For values with versions that are not settled, the time in the index and the one that holds for the lookup.
    corrections: Vec<(Option<i64>, Option<i64>)>,
}

/// A version that is final but does not count yet, or that counts but will be replaced.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Unsettled {
    value: Fingerprint,
    time: i64,
    is_final: bool,
}

impl ValueIndex {
    pub(super) fn bytes(&self) -> usize {
        self.events.bytes() + self.newest.bytes()
    }

    pub(super) fn insert(&mut self, value: Fingerprint, time: i64) {
        let before = self.times(value).next();
        self.events.insert((value, time));
        self.replace_newest(before, before.max(Some(time)));
    }

    pub(super) fn remove(&mut self, value: Fingerprint, time: i64) {
        let before = self.times(value).next();
        self.events.remove((value, time));
        let after = self.times(value).next();
        self.replace_newest(before, after);
    }

    /// Prepares the counts of a lookup at `at` for windows that begin at `start` or later.
    pub(super) fn at(
        &self,
        layout: &Layout,
        input: &InputShape,
        root: &Node,
        start: i64,
        at: i64,
    ) -> NewestTimes<'_> {
        let mut unsettled = Vec::new();
        root.for_each_row(layout, &|node| node.settled > at && node.last >= start, &mut |row: Row<'_>| {
            let span = row.span();
            if span.is_final() != span.contains(at)
                && let Some(value) = input.fingerprint(row)
            {
                unsettled.push(Unsettled { value, time: row.time(), is_final: span.is_final() });
            }
        });
        unsettled.sort_unstable_by(|a, b| b.cmp(a));
        let of_values = unsettled.chunk_by(|a, b| a.value == b.value);
        let corrections = of_values.filter_map(|versions| self.correction(versions)).collect();
        NewestTimes { of_final_versions: &self.newest, corrections }
    }

    /// `versions` have one value, and descend in time.
    fn correction(&self, versions: &[Unsettled]) -> Option<(Option<i64>, Option<i64>)> {
        let mut times = self.times(versions.first()?.value).peekable();
        let indexed = times.peek().copied();
        let mut invisible = versions.iter().filter(|version| version.is_final).map(|version| version.time);
        let visible = times.find(|time| invisible.next() != Some(*time));
        let to_be_replaced = versions.iter().find(|version| !version.is_final).map(|version| version.time);
        Some((indexed, visible.max(to_be_replaced)))
    }

    /// The event times of a value, from the newest.
    fn times(&self, value: Fingerprint) -> impl Iterator<Item = i64> {
        // No event has the greatest time, because it could never count.
        let end = self.events.count_below((value, i64::MAX));
        let events = (0..end).rev().map_while(|index| self.events.get(index));
        events.map_while(move |(other, time)| (other == value).then_some(time))
    }

    fn replace_newest(&mut self, before: Option<i64>, after: Option<i64>) {
        if before == after {
            return;
        }
        if let Some(time) = before {
            self.newest.remove(time);
        }
        if let Some(time) = after {
            self.newest.insert(time);
        }
    }
}

impl NewestTimes<'_> {
    /// The number of distinct values in the window that begins at `start`.
    pub(super) fn count_since(&self, start: i64) -> usize {
        let indexed = self.of_final_versions.len() - self.of_final_versions.count_below(start);
        let wrong = self.corrections.iter().filter(|(indexed, _)| *indexed >= Some(start)).count();
        let right = self.corrections.iter().filter(|(_, actual)| *actual >= Some(start)).count();
        indexed + right - wrong
    }
}

/// The number of distinct values in a tree that is one leaf, and so has no index.
pub(super) fn count_in_leaf(layout: &Layout, input: &InputShape, leaf: &Leaf, start: i64, at: i64) -> usize {
    let rows = leaf.rows(layout).rev().take_while(|row| row.time() >= start);
    let found = rows.filter(|row| row.span().contains(at)).filter_map(|row| input.fingerprint(row));
    let mut buffer = [Fingerprint::default(); LEAF_ROWS];
    let len = buffer.iter_mut().zip(found).map(|(place, value)| *place = value).count();
    let (values, _) = buffer.split_at_mut(len);
    values.sort_unstable();
    values.chunk_by(|a, b| a == b).count()
}
