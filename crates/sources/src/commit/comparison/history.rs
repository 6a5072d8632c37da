//! Decides what makes the history of a view answer like a table that has the whole history (`docs/design/apis.md#feast`).
//!
//! A mirror keeps the past that its table lacks. Here, such a row gets a deletion with its times. If that would hide an earlier row, its
//! commits are rewritten without it instead. Invariant: after the writes and the rewrite, the next comparison finds nothing.

use std::{collections::BTreeSet, mem};

use lineate_types::{TimestampUs, Withdrawals};

use super::digests::{RowDigest, RowSide};

/// The most held versions of one key and event time that are not held again.
const HELD_VERSIONS: usize = 65_536;
/// The created time in the slot of a row that has none.
pub(super) const UNDATED: i64 = i64::MIN;

/// How the history of one view version is compared. Times are in microseconds.
#[derive(Debug, Clone, Default)]
pub(super) struct HistoryRules {
    /// The table has all rows from this event time on.
    pub(super) first: i64,
    /// The last event time, inclusive.
    pub(super) last: i64,
    /// The last event time that can get a deletion. One in the future would hide the rows that arrive until then.
    pub(super) deletes_until: i64,
    /// Only the newest version passes held rows on.
    pub(super) holds_rows: bool,
    /// Whether the commit time stands in for a created time that is null.
    pub(super) dates_by_commit: bool,
    /// The commit times of fills and rewrites. Their rows count as what their originals were.
    pub(super) fills: BTreeSet<i64>,
    /// Those of the rewrites and the fills of values. Both copy rows of their own history.
    pub(super) rewrites: BTreeSet<i64>,
    /// The rows that readers skip. They only tell where their copies are from.
    pub(super) hidden: Withdrawals,
}

/// The rows that only a rewrite can remove.
#[derive(Debug, Clone, Copy)]
pub(super) struct LostRows {
    pub(super) count: u64,
    pub(super) first_commit: i64,
    pub(super) last_commit: i64,
}

/// What becomes of a row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RowFate {
    /// A row of the table is stored.
    Written,
    /// A stored row gets a deletion.
    Deleted,
    /// A stored row is copied if its commit is rewritten.
    Kept,
}

/// Takes digests in ascending order, whose slots are event times and created times.
pub(super) struct HistoryFinder<'a> {
    rules: &'a HistoryRules,
    previous: Option<RowDigest>,
    slot: SlotRows,
    event: EventProgress,
    /// Whether one of the key's rows so far stays, and has values.
    has_earlier_row: bool,
    /// The caller empties it after each digest.
    pub(super) decided: Vec<(RowFate, RowDigest)>,
    pub(super) lost: Option<LostRows>,
    /// Whether a row before the first event time could change the result.
    pub(super) needs_earlier_rows: bool,
}

/// The last rows with one key, event time and created time.
#[derive(Default, Clone, Copy)]
struct SlotRows {
    stored: Option<RowDigest>,
    loaded: Option<RowDigest>,
    table: Option<RowDigest>,
    /// The first commit that readers see.
    first_commit: Option<i64>,
    /// The last row that is of no rewrite.
    original: Option<RowDigest>,
    /// The commit before that row's, even if readers skip it.
    replaced_commit: Option<i64>,
    /// The last commit, even if readers skip it.
    last_commit: Option<i64>,
    /// The last row in an origin that is of no fill.
    in_origin: Option<RowDigest>,
    had_values: bool,
}

/// What the slots of one key and event time had so far.
#[derive(Default)]
struct EventProgress {
    held_values: BTreeSet<i64>,
    /// The slot without a created time. Copies of its rows can have one.
    undated: SlotRows,
    /// Whether the table has a row with a created time. As in Feast, that replaces one without.
    has_dated_row: bool,
    /// Whether the table's row without a created time is stored with one.
    has_dated_copy: bool,
}

impl<'a> HistoryFinder<'a> {
    pub(super) fn new(rules: &'a HistoryRules) -> Self {
        Self {
            rules,
            previous: None,
            slot: SlotRows::default(),
            event: EventProgress::default(),
            has_earlier_row: false,
            decided: Vec::new(),
            lost: None,
            needs_earlier_rows: false,
        }
    }

    pub(super) fn push(&mut self, row: RowDigest) {
        match self.previous {
            Some(previous) if previous.group != row.group => self.end_key(),
            Some(previous) if previous.event_time != row.event_time => self.end_event(),
            Some(previous) if previous.slot != row.slot => self.end_slot(),
            _ => {}
        }
        self.previous = Some(row);
        match row.side {
            RowSide::View => self.push_stored(row),
            RowSide::HeldView if self.event.held_values.len() < HELD_VERSIONS => {
                self.event.held_values.insert(row.values);
            }
            RowSide::Table if self.is_in_range(row) => self.slot.table = Some(row),
            RowSide::Origin if !self.rules.fills.contains(&row.rank[1]) => {
                self.slot.in_origin = Some(row);
            }
            RowSide::HeldView | RowSide::Table | RowSide::Origin => {}
        }
    }

    /// Must also follow the last digest.
    pub(super) fn end_key(&mut self) {
        self.end_event();
        self.has_earlier_row = false;
    }

    fn push_stored(&mut self, row: RowDigest) {
        let commit = row.rank[1];
        self.slot.had_values |= !row.is_deleted;
        if row.is_own {
            self.slot.loaded = Some(row);
        }
        let previous = self.slot.last_commit.replace(commit);
        if !self.rules.rewrites.contains(&commit) {
            self.slot.original = Some(row);
            if previous != Some(commit) {
                self.slot.replaced_commit = previous;
            }
        }
        if self.rules.hidden.has(TimestampUs(commit)) {
            return;
        }
        self.slot.first_commit = self.slot.first_commit.or(Some(commit));
        // A pushed row without a created time still counts for the labels before its correction.
        if let Some(earlier) = self.slot.stored.replace(row)
            && self.rules.dates_by_commit
            && earlier.known < row.known
            && !earlier.is_own
        {
            self.decided.push((RowFate::Kept, earlier));
        }
    }

    fn end_slot(&mut self) {
        let slot = mem::take(&mut self.slot);
        if self.previous.is_some_and(|row| row.slot[1] == UNDATED) {
            self.event.undated = slot;
            self.has_earlier_row |= self.rules.dates_by_commit && slot.table.or(slot.stored).is_some();
            if !self.rules.dates_by_commit {
                self.decide(&slot);
            }
            return;
        }
        self.event.has_dated_row |= slot.table.is_some();
        if let Some(stored) = slot.stored
            && self.rules.dates_by_commit
            && !self.event.has_dated_row
            && self.event.undated.table.is_some_and(|row| row.values == stored.values)
        {
            self.event.has_dated_copy = true;
            self.keep(stored);
        } else {
            self.decide(&slot);
        }
    }

    fn end_event(&mut self) {
        self.end_slot();
        if self.rules.dates_by_commit {
            let mut slot = self.event.undated;
            if self.event.has_dated_row || (self.event.has_dated_copy && slot.stored.is_none()) {
                slot.table = None;
            }
            self.decide(&slot);
        }
        self.event = EventProgress::default();
    }

    fn decide(&mut self, slot: &SlotRows) {
        if let Some(row) = slot.table {
            self.has_earlier_row |= !row.is_deleted;
            if self.is_missing(row, slot) {
                self.decided.push((RowFate::Written, row));
            }
        }
        let Some(stored) = slot.stored else { return };
        // The deletion of a lost row can hide an added one, also from beyond the range.
        let is_later_deletion = stored.is_deleted && slot.had_values && stored.event_time > self.rules.last;
        let is_lacking = slot.table.is_none() && (self.is_in_range(stored) || is_later_deletion);
        if is_lacking && self.is_from_table(slot) {
            self.remove(stored, slot);
        } else {
            self.keep(stored);
        }
    }

    fn is_missing(&self, row: RowDigest, slot: &SlotRows) -> bool {
        let is_equal = |other: RowDigest| other.values == row.values;
        if slot.stored.is_some_and(is_equal) {
            return false;
        }
        if row.is_stopped {
            return self.rules.holds_rows && !self.event.held_values.contains(&row.values);
        }
        // A pushed correction stays until the table changes its row. A filled row can lack features.
        let is_pushed =
            |original: RowDigest| !original.is_own && !self.rules.fills.contains(&original.rank[1]);
        !(slot.stored.is_some() && slot.original.is_some_and(is_pushed) && slot.loaded.is_some_and(is_equal))
    }

    fn keep(&mut self, stored: RowDigest) {
        self.has_earlier_row |= !stored.is_deleted;
        self.decided.push((RowFate::Kept, stored));
    }

    fn remove(&mut self, stored: RowDigest, slot: &SlotRows) {
        if !self.has_earlier_row && stored.event_time <= self.rules.deletes_until {
            self.needs_earlier_rows = true;
            self.decided.push((if stored.is_deleted { RowFate::Kept } else { RowFate::Deleted }, stored));
            return;
        }
        let last_commit = stored.rank[1];
        let first_commit = slot.first_commit.unwrap_or(last_commit);
        let lost = self.lost.get_or_insert(LostRows { count: 0, first_commit, last_commit });
        lost.count += 1;
        lost.first_commit = lost.first_commit.min(first_commit);
        lost.last_commit = lost.last_commit.max(last_commit);
    }

    fn is_in_range(&self, row: RowDigest) -> bool {
        (self.rules.first..=self.rules.last).contains(&row.event_time)
    }

    fn is_from_table(&self, slot: &SlotRows) -> bool {
        // Feast's own engine pushes what it has read from an offline copy, and a fill brings that back.
        let is_refilled = slot.original.zip(slot.replaced_commit).is_some_and(|(original, replaced)| {
            let commit = original.rank[1];
            let mut hidden = self.rules.hidden.spans().iter();
            self.rules.fills.contains(&commit)
                && !hidden.any(|span| span.at.0 <= commit && (span.first.0..=span.last.0).contains(&replaced))
        });
        if is_refilled && slot.loaded.is_some_and(|row| !row.is_deleted) {
            return true;
        }
        let undated = &self.event.undated;
        let original = match slot.original.or(undated.original) {
            Some(row) if self.rules.fills.contains(&row.rank[1]) => slot.in_origin.or(undated.in_origin),
            row => row,
        };
        original.is_some_and(|row| row.is_own)
    }
}

#[cfg(test)]
mod tests {
    use lineate_types::WithdrawnSpan;

    use super::*;

    /// An event time, a created time and a value, which is zero for a deletion.
    type Row = [i64; 3];

    const TTL: i64 = 2;

    #[derive(Default)]
    struct StoredHistory {
        rules: HistoryRules,
        own_loads: BTreeSet<i64>,
        /// The rows of each commit time.
        commits: Vec<Vec<Row>>,
    }

    impl StoredHistory {
        fn rows(&self) -> impl Iterator<Item = (Row, i64)> {
            self.commits
                .iter()
                .zip(0_i64..)
                .flat_map(|(rows, commit)| rows.iter().map(move |row| (*row, commit)))
        }

        fn compare(&self, table: &[Row]) -> (Vec<(RowFate, RowDigest)>, Option<LostRows>) {
            let of_view = self.rows().map(|(row, commit)| (RowSide::View, row, commit));
            let all = of_view.chain(table.iter().map(|row| (RowSide::Table, *row, 0)));
            let digests =
                all.zip(0_i64..).map(|((side, [event_time, created, values], commit), position)| RowDigest {
                    slot: [event_time, created],
                    side,
                    rank: [created, commit, position],
                    values,
                    event_time,
                    is_deleted: values == 0,
                    is_own: side == RowSide::View && self.own_loads.contains(&commit),
                    ..RowDigest::default()
                });
            let mut digests: Vec<RowDigest> = digests.collect();
            digests.sort_by_key(|row| row.to_words());
            let mut finder = HistoryFinder::new(&self.rules);
            for row in digests {
                finder.push(row);
            }
            finder.end_key();
            (finder.decided, finder.lost)
        }

        fn load(&mut self, table: &[Row]) {
            let written = self.compare(table).0.into_iter().filter(|(fate, _)| *fate != RowFate::Kept);
            self.own_loads.insert(self.commits.len() as i64);
            self.commits.push(written.map(row_of).collect());
            let (mut kept, Some(lost)) = self.compare(table) else { return };
            kept.retain(|(_, row)| (lost.first_commit..=lost.last_commit).contains(&row.rank[1]));
            let [first, last, at] =
                [lost.first_commit, lost.last_commit, self.commits.len() as i64].map(TimestampUs);
            self.rules.hidden =
                self.rules.hidden.with(self.rules.hidden.rest_of(WithdrawnSpan { first, last, at }));
            self.rules.rewrites.insert(at.0);
            self.commits.push(kept.into_iter().map(row_of).collect());
        }
    }

    fn row_of((fate, row): (RowFate, RowDigest)) -> Row {
        [row.slot[0], row.slot[1], if fate == RowFate::Deleted { 0 } else { row.values }]
    }

    fn value_at(rows: impl Iterator<Item = Row>, time: i64, known: i64) -> i64 {
        let live = rows.filter(|row| (time - TTL..=time).contains(&row[0]) && row[1] <= known);
        live.max_by_key(|row| (row[0], row[1])).map_or(0, |row| row[2])
    }

    #[test]
    fn a_row_that_a_fill_has_repeated_is_removed_also_after_a_rewrite() {
        let rows: [Row; 3] = [[1, 1, 1], [2, 2, 2], [3, 3, 3]];
        let rules = HistoryRules { last: 99, fills: BTreeSet::from([1]), ..HistoryRules::default() };
        let mut history = StoredHistory { rules, ..StoredHistory::default() };
        history.load(&rows);
        history.commits.push(rows.to_vec());
        history.load(&rows[..2]);
        assert_eq!(history.compare(&rows[..1]).1.map(|lost| lost.count), Some(1));
    }

    #[test]
    fn a_history_answers_like_its_last_table_and_the_pushed_rows() {
        let rows: [Row; 7] = [[0, 5, 1], [1, 1, 2], [1, 1, 3], [1, 7, 4], [2, 2, 5], [5, 5, 6], [7, 3, 7]];
        let pushed: Row = [6, 6, 8];
        let table = |bits: usize| -> Vec<Row> {
            (0..rows.len()).filter(|row| (bits >> row) & 1 == 1).map(|row| rows[row]).collect()
        };
        for first in 0..128 {
            for second in (0..128).step_by(5) {
                let rules = HistoryRules { last: 99, deletes_until: 99, ..HistoryRules::default() };
                let mut history = StoredHistory { rules, ..StoredHistory::default() };
                history.load(&table(first));
                history.commits.push(vec![pushed]);
                for table in [second, first, first & second].map(table) {
                    history.load(&table);
                    let (decided, lost) = history.compare(&table);
                    assert!(lost.is_none() && decided.iter().all(|(fate, _)| *fate == RowFate::Kept));
                    for (time, known) in (0..11_i64).flat_map(|time| [(time, time), (time, i64::MAX)]) {
                        let live = history
                            .rows()
                            .filter(|(_, commit)| !history.rules.hidden.has(TimestampUs(*commit)));
                        let expected = value_at(table.iter().copied().chain([pushed]), time, known);
                        let found = value_at(live.map(|(row, _)| row), time, known);
                        assert_eq!(found, expected, "at {time}: {table:?} {:?}", history.commits);
                    }
                }
            }
        }
    }
}
