//! Decides what makes the history of a view answer like a table that has the whole history (`docs/design/apis.md#feast`).
//!
//! A mirror keeps the past that its table lacks. Here, such a row is covered: a copy of its key's previous row, or a deletion, is written
//! with its times. Invariant: the next comparison finds nothing, unless a copied row has expired by then.

use std::{collections::BTreeSet, mem};

use super::{
    decisions::{OWN_TIME, PlannedWrite},
    digests::{RowDigest, RowSide},
};

/// The most held versions of one key and event time that are not held again.
const HELD_VERSIONS: usize = 65_536;

/// How the history of one view version is compared. Times are in microseconds.
#[derive(Debug, Clone, Default)]
pub(super) struct HistoryRules {
    /// The table has all rows from this event time on.
    pub(super) first: i64,
    /// The last event time, inclusive.
    pub(super) last: i64,
    pub(super) now: i64,
    pub(super) ttl: Option<i64>,
    /// Only the newest version passes held rows on.
    pub(super) holds_rows: bool,
    /// The commit times of earlier loads of the table. Only their rows are covered.
    pub(super) own_loads: BTreeSet<i64>,
    /// The commit times of fills. Their rows count as what they were in their origin.
    pub(super) fills: BTreeSet<i64>,
}

/// Takes digests in ascending order, whose slots are event times and created times.
pub(super) struct HistoryFinder<'a> {
    rules: &'a HistoryRules,
    previous: Option<RowDigest>,
    slot: SlotRows,
    event: EventProgress,
    /// The key's latest row so far that is in the table, or did not come from it.
    standing: Option<RowDigest>,
    /// The key's latest row so far if it stands in for an earlier one, and when that one expires.
    expiring: Option<(RowDigest, i64)>,
    /// Rows of either side to write. The caller empties it after each digest.
    pub(super) writes: Vec<PlannedWrite>,
    /// Stored rows to write as deletions. The caller empties it, too.
    pub(super) deletions: Vec<PlannedWrite>,
    /// Whether a row before the first event time could change the result.
    pub(super) needs_earlier_rows: bool,
}

/// The last rows with one key, event time and created time.
#[derive(Default)]
struct SlotRows {
    stored: Option<RowDigest>,
    loaded: Option<RowDigest>,
    table: Option<RowDigest>,
}

/// What the slots of one key and event time had so far.
#[derive(Default)]
struct EventProgress {
    held_values: BTreeSet<i64>,
    is_loaded_in_origin: bool,
    is_pushed_in_origin: bool,
    /// What is written unless another slot follows.
    pending: Option<PlannedWrite>,
}

impl<'a> HistoryFinder<'a> {
    pub(super) fn new(rules: &'a HistoryRules) -> Self {
        Self {
            rules,
            previous: None,
            slot: SlotRows::default(),
            event: EventProgress::default(),
            standing: None,
            expiring: None,
            writes: Vec::new(),
            deletions: Vec::new(),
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
        let is_loaded = self.rules.own_loads.contains(&row.rank[1]);
        match row.side {
            RowSide::View => {
                self.slot.stored = Some(row);
                self.slot.loaded = is_loaded.then_some(row).or(self.slot.loaded);
            }
            RowSide::HeldView if self.event.held_values.len() < HELD_VERSIONS => {
                self.event.held_values.insert(row.values);
            }
            RowSide::Table if self.is_in_range(row) => {
                self.slot.table = Some(row);
            }
            RowSide::Origin => {
                self.event.is_loaded_in_origin |= is_loaded;
                self.event.is_pushed_in_origin |= !is_loaded && !self.is_filled(row);
            }
            RowSide::HeldView | RowSide::Table => {}
        }
    }

    /// Must also follow the last digest.
    pub(super) fn end_key(&mut self) {
        self.end_event();
        self.expire_before(i64::MAX);
        self.standing = None;
    }

    fn end_event(&mut self) {
        self.end_slot();
        self.writes.extend(mem::take(&mut self.event).pending);
    }

    fn end_slot(&mut self) {
        let SlotRows { stored, loaded, mut table } = mem::take(&mut self.slot);
        let held = table.take_if(|row| row.is_stopped);
        if let Some(row) = held
            && self.rules.holds_rows
            && !self.event.held_values.contains(&row.values)
            && stored.is_none_or(|stored| stored.values != row.values)
        {
            self.writes.push(planned(row, OWN_TIME, OWN_TIME));
        }
        let Some(row) = table.or(stored) else { return };
        self.expire_before(row.event_time);
        self.event.pending = None;
        if table.is_some() {
            self.write_if_changed(row, stored, loaded);
        } else if held.is_none() && self.is_in_range(row) && self.is_from_table(row) {
            self.cover(row);
        } else {
            self.standing = Some(row);
        }
    }

    fn write_if_changed(&mut self, row: RowDigest, stored: Option<RowDigest>, loaded: Option<RowDigest>) {
        let is_equal = |other: RowDigest| other.values == row.values;
        let write = planned(row, OWN_TIME, OWN_TIME);
        self.standing = Some(row);
        match stored {
            Some(stored) if is_equal(stored) => {}
            // A pushed correction stays until the table changes its row.
            Some(stored) if !self.is_filled(stored) && loaded.is_some_and(is_equal) => {
                self.standing = Some(stored);
            }
            // Once it is stored, a row without a created time is in the slot of its commit time.
            None if row.slot[1] == OWN_TIME => self.event.pending = Some(write),
            _ => self.writes.push(write),
        }
    }

    /// Makes reads return what they would without a stored row.
    fn cover(&mut self, stored: RowDigest) {
        self.needs_earlier_rows |= self.standing.is_none();
        let [event_time, created_time] = stored.slot;
        let ttl = self.rules.ttl;
        let expiry =
            |row: RowDigest| ttl.map_or(i64::MAX, |ttl| row.event_time.saturating_add(ttl).saturating_add(1));
        let mut standing = self.standing.filter(|row| !row.is_deleted && event_time < expiry(*row));
        self.expiring = standing.filter(|row| row.event_time < event_time).map(|row| (stored, expiry(row)));
        // A copy must not be known earlier than its original.
        if let Some(row) = standing.take_if(|row| row.slot[1] > created_time) {
            self.event.pending = Some(planned(row, event_time, row.slot[1]));
        }
        match standing {
            Some(row) if row.values != stored.values => {
                self.writes.push(planned(row, event_time, created_time))
            }
            None if !stored.is_deleted => self.deletions.push(planned(stored, OWN_TIME, created_time)),
            _ => {}
        }
    }

    /// Ends a copy when its original has expired. A deletion in the future would hide the rows that arrive until then.
    fn expire_before(&mut self, next_event_time: i64) {
        if let Some((stored, expiry)) = self.expiring.take()
            && expiry < next_event_time
            && expiry <= self.rules.now.min(self.rules.last)
        {
            self.deletions.push(planned(stored, expiry, OWN_TIME));
        }
    }

    fn is_in_range(&self, row: RowDigest) -> bool {
        (self.rules.first..=self.rules.last).contains(&row.event_time)
    }

    fn is_filled(&self, stored: RowDigest) -> bool {
        self.rules.fills.contains(&stored.rank[1])
    }

    fn is_from_table(&self, stored: RowDigest) -> bool {
        self.rules.own_loads.contains(&stored.rank[1])
            || (self.is_filled(stored) && self.event.is_loaded_in_origin && !self.event.is_pushed_in_origin)
    }
}

fn planned(row: RowDigest, least_event_time: i64, least_created_time: i64) -> PlannedWrite {
    PlannedWrite { side: row.side, position: row.position, least_event_time, least_created_time }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An event time, a created time and a value, which is zero for a deletion.
    type Row = [i64; 3];

    const LOADED: i64 = 1;
    const PUSHED: i64 = 2;
    const TTL: i64 = 2;

    /// Adds the differences to rows with their commit times, and returns their number.
    fn load(stored: &mut Vec<(Row, i64)>, table: &[Row]) -> usize {
        let own_loads = BTreeSet::from([LOADED]);
        let rules = HistoryRules { last: 99, now: 99, ttl: Some(TTL), own_loads, ..HistoryRules::default() };
        let of_view = stored.iter().map(|(row, commit)| (RowSide::View, *row, *commit));
        let all: Vec<_> = of_view.chain(table.iter().map(|row| (RowSide::Table, *row, 0))).collect();
        let digests =
            all.iter().zip(0..).map(|(&(side, [event_time, created, values], commit), position)| RowDigest {
                slot: [event_time, created],
                side,
                rank: [position, commit, 0],
                position,
                values,
                event_time,
                is_deleted: values == 0,
                ..RowDigest::default()
            });
        let mut digests: Vec<RowDigest> = digests.collect();
        digests.sort_by_key(|row| row.to_words());
        let mut finder = HistoryFinder::new(&rules);
        for row in digests {
            finder.push(row);
        }
        finder.end_key();
        for (writes, factor) in [(&finder.writes, 1), (&finder.deletions, 0)] {
            for write in writes {
                let (_, [event, created, value], _) = all[write.position as usize];
                let row = [
                    event.max(write.least_event_time),
                    created.max(write.least_created_time),
                    value * factor,
                ];
                stored.push((row, LOADED));
            }
        }
        finder.writes.len() + finder.deletions.len()
    }

    fn value_at(rows: impl Iterator<Item = Row>, time: i64) -> i64 {
        let live = rows.filter(|row| (time - TTL..=time).contains(&row[0]));
        live.max_by_key(|row| (row[0], row[1])).map_or(0, |row| row[2])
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
                let mut stored = vec![(pushed, PUSHED)];
                for table in [first, second, first].map(table) {
                    load(&mut stored, &table);
                    assert_eq!(load(&mut stored, &table), 0, "{table:?} {stored:?}");
                    for time in 0..11 {
                        let expected = value_at(table.iter().copied().chain([pushed]), time);
                        let found = value_at(stored.iter().map(|(row, _)| *row), time);
                        assert_eq!(found, expected, "at {time}: {table:?} {stored:?}");
                    }
                }
            }
        }
    }
}
