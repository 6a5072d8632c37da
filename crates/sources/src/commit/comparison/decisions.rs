//! Decides what to write, in one pass over the sorted digests of a table and its view (`docs/mirrors.md`).
//!
//! Invariant: each write outranks the stored row that it replaces, so the next comparison finds nothing.

use std::mem;

use super::digests::{PRESENT, RowDigest, RowSide};

/// As the least time of a [`PlannedWrite`], it changes nothing.
pub(super) const OWN_TIME: i64 = i64::MIN;
/// The most new rows of a group that wait to learn whether they have moved.
const WAITING_ROWS: usize = 1_024;

/// How one view version is compared. Times are in microseconds.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct DecisionRules {
    /// When the differences were made or seen.
    pub(super) at: i64,
    /// Whether what the table lacks is deleted.
    pub(super) deletes: bool,
    /// Whether the latest row of a key in the table must win over later stored ones.
    pub(super) restores_latest: bool,
    /// Whether repeated and unchanged rows are written, too.
    pub(super) writes_all: bool,
    /// Whether the order of the table's rows has a meaning.
    pub(super) is_ordered: bool,
    pub(super) has_events: bool,
    pub(super) has_created_time: bool,
    pub(super) is_timed_by_source: bool,
    /// Only the newest version passes held rows on.
    pub(super) holds_rows: bool,
    /// Unchanged rows that the source has stamped up to then are written again.
    pub(super) renews_until: Option<i64>,
    /// Rows with earlier event times are beyond the `ttl`.
    pub(super) expired_before: Option<i64>,
    /// A cursor has read the rows that were created before then. So if such a row seems new, an update has changed its keys or time.
    pub(super) moved_before: Option<i64>,
}

/// A row of the table to write, or a row of the view to delete.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct PlannedWrite {
    pub(super) side: RowSide,
    pub(super) position: i64,
    pub(super) least_event_time: i64,
    pub(super) least_created_time: i64,
}

/// Takes digests in ascending order.
#[derive(Default)]
pub(super) struct DifferenceFinder {
    rules: DecisionRules,
    previous: Option<RowDigest>,
    slot: SlotVersions,
    group: GroupProgress,
    /// The caller empties it after each digest.
    pub(super) writes: Vec<PlannedWrite>,
    /// The stored rows that count, and that the table lacks.
    pub(super) vanished: u64,
    /// Those of them that cannot be deleted.
    pub(super) vanished_anonymous: u64,
    /// When the first row expires that stands in for a later one.
    pub(super) restored_until: Option<i64>,
    /// Whether the table has different rows for one key of which neither is later.
    pub(super) has_ties: bool,
}

/// The version that counts on each side.
#[derive(Default)]
struct SlotVersions {
    stored: Option<RowDigest>,
    held: Option<RowDigest>,
    table: Option<RowDigest>,
    /// When the first stored version was known.
    first_known: Option<i64>,
    stored_rows: u64,
    held_rows: u64,
    table_rows: u64,
}

/// What the earlier slots of a group had.
#[derive(Default)]
struct GroupProgress {
    latest_stored: Option<RowDigest>,
    latest_in_table: Option<RowDigest>,
    /// The latest stored row, if it is later than all of the table.
    unmatched: Option<RowDigest>,
    /// The table's rows that have no stored version.
    new_rows: Vec<RowDigest>,
    /// When an event with this id was last deleted. A new row that was created by then has moved, too.
    deleted_at: Option<i64>,
    /// Whether these take the place of a stored row with another key or time.
    has_moved: bool,
}

impl DifferenceFinder {
    pub(super) fn new(rules: DecisionRules) -> Self {
        Self { rules, ..Self::default() }
    }

    pub(super) fn push(&mut self, row: RowDigest) {
        match self.previous {
            Some(previous) if previous.group != row.group => self.end_group(),
            Some(previous) if previous.slot != row.slot => self.end_slot(),
            _ => {}
        }
        self.previous = Some(row);
        match row.side {
            RowSide::View => {
                self.slot.stored = Some(row);
                self.slot.first_known = self.slot.first_known.or(Some(row.known));
                self.slot.stored_rows += u64::from(!row.is_deleted);
            }
            RowSide::HeldView => {
                self.slot.held = Some(row);
                self.slot.held_rows += 1;
            }
            RowSide::Table => self.push_table_row(row),
            RowSide::Origin => {}
        }
    }

    /// Must also follow the last digest.
    pub(super) fn end_group(&mut self) {
        self.end_slot();
        self.replace_unmatched();
        self.write_new_rows();
        self.group = GroupProgress::default();
    }

    fn push_table_row(&mut self, row: RowDigest) {
        self.slot.table_rows += 1;
        if row.is_anonymous {
            // Equal events are counted. One that was released is among the stored and the held ones.
            if self.rules.writes_all || self.slot.table_rows > self.slot.stored_rows.max(self.slot.held_rows)
            {
                self.write(row, OWN_TIME, OWN_TIME);
            }
            return;
        }
        if let Some(rival) = self.slot.table {
            self.has_ties |= rival.rank == row.rank && rival.values != row.values;
            let stored = if row.slot[0] == PRESENT { self.group.latest_stored } else { self.slot.stored };
            let is_settled = stored.is_some_and(|stored| stored.values == rival.values)
                || (rival.is_erased && stored.is_none_or(|stored| stored.is_deleted));
            if self.rules.writes_all {
                self.write(rival, OWN_TIME, OWN_TIME);
            } else if is_settled && rival.rank == row.rank && !self.rules.is_ordered {
                // Otherwise, duplicates would take turns whenever the table is read in another order.
                return;
            }
        }
        self.slot.table = Some(row);
    }

    fn end_slot(&mut self) {
        let mut slot = mem::take(&mut self.slot);
        let Some(last) = self.previous else { return };
        if last.is_anonymous {
            if slot.stored.is_some_and(|stored| !stored.is_stopped) {
                let lacking = slot.stored_rows.saturating_sub(slot.table_rows);
                self.vanished += lacking;
                self.vanished_anonymous += lacking;
            }
            return;
        }
        if !self.rules.has_events {
            self.follow_key(&mut slot, last.slot[0]);
        } else if let Some(deletion) = slot.stored.filter(|stored| stored.is_deleted) {
            self.group.deleted_at = self.group.deleted_at.max(Some(deletion.known));
        }
        // An event is gone if its last version is erased. But a held or future version has not replaced the stored one yet.
        let erased = slot.table.take_if(|row| row.is_erased);
        if erased.is_some_and(|row| row.is_stopped || row.known > self.rules.at) {
            return;
        }
        match (slot.table, slot.stored) {
            (Some(row), _) => self.write_if_changed(row, &slot),
            (None, Some(event)) if self.rules.has_events && !event.is_deleted && !event.is_stopped => {
                self.vanished += 1;
                if self.rules.deletes {
                    self.group.has_moved = true;
                    self.write(event, OWN_TIME, self.rules.at.max(event.known));
                }
            }
            _ => {}
        }
    }

    /// Without an identity, a row only counts until the next one of its key. So stored rows that the table lacks stay as the past,
    /// unless a lookup returns them now or later.
    fn follow_key(&mut self, slot: &mut SlotVersions, time: i64) {
        if time == PRESENT {
            slot.stored = self.group.latest_stored;
        } else if time > self.rules.at && !self.rules.is_timed_by_source {
            self.replace_unmatched();
        }
        self.group.latest_stored = slot.stored.or(self.group.latest_stored);
        let Some(row) = slot.table else {
            self.group.unmatched = slot.stored.or(self.group.unmatched);
            return;
        };
        self.group.latest_in_table = Some(row);
        // An update has moved the event time forward, and left the created time as it was.
        let replaced = self.group.unmatched.take();
        let keeps_created_time = replaced.is_some_and(|replaced| row.known <= replaced.known);
        self.group.has_moved |= self.rules.deletes && slot.stored.is_none() && keeps_created_time;
    }

    /// Covers a stored row with the table's latest row before it, or else with a deletion.
    fn replace_unmatched(&mut self) {
        let Some(stored) = self.group.unmatched.take() else { return };
        let latest = self.group.latest_in_table;
        let is_unknown = stored.is_stopped || latest.is_some_and(|row| row.is_stopped);
        // The later event time must not revive an expired row.
        let latest = latest.filter(|row| Some(row.event_time) >= self.rules.expired_before);
        if let Some((row, expired_before)) = latest.zip(self.rules.expired_before)
            && self.rules.deletes
            && !row.is_deleted
        {
            let until = self.rules.at.saturating_add(row.event_time.saturating_sub(expired_before));
            self.restored_until = Some(self.restored_until.map_or(until, |first| first.min(until)));
        }
        if is_unknown || stored.values == latest.map_or(0, |row| row.values) {
            return;
        }
        self.vanished += u64::from(!stored.is_deleted);
        let DecisionRules { at, deletes, restores_latest, has_created_time, is_timed_by_source, .. } =
            self.rules;
        if deletes || (restores_latest && self.group.latest_in_table.is_some()) {
            // A created time keeps the write from earlier labels. Then it can keep the event time, and hides no row that comes later.
            let keeps_event_time = has_created_time && !is_timed_by_source;
            let event_time = if keeps_event_time { stored.event_time } else { at.max(stored.event_time) };
            let created_time = if event_time > stored.event_time { at } else { at.max(stored.known) };
            self.group.has_moved = true;
            self.write(latest.unwrap_or(stored), event_time, created_time);
        }
    }

    fn write_if_changed(&mut self, row: RowDigest, slot: &SlotVersions) {
        let DecisionRules { at, writes_all, has_events, holds_rows, renews_until, .. } = self.rules;
        let is_present = row.slot[0] == PRESENT;

        // A row is held once, unless another version was written in between.
        let is_held_already = slot.held.is_some_and(|held| {
            held.values == row.values && slot.stored.is_none_or(|stored| stored.rank[1] <= held.rank[1])
        });
        if row.is_stopped && (!holds_rows || (is_held_already && !writes_all)) {
            return;
        }

        // A first version keeps its times, unless it turns out to have moved.
        let Some(stored) = slot.stored else {
            let deletes_nothing = row.is_deleted && (has_events || is_present);
            if deletes_nothing && !writes_all {
                return;
            }
            if row.known != OWN_TIME && Some(row.known) < self.rules.moved_before {
                self.write(row, OWN_TIME, at);
            } else {
                self.group.new_rows.push(row);
            }
            if self.group.new_rows.len() >= WAITING_ROWS {
                self.write_new_rows();
            }
            return;
        };

        // Neither an unchanged row nor a late one from a table of all versions replaces anything.
        let is_due =
            is_present && !row.is_deleted && renews_until.is_some_and(|until| stored.event_time <= until);
        let is_earlier_version = writes_all && row.known != OWN_TIME && Some(row.known) < slot.first_known;
        if (stored.values == row.values && !is_due) || (is_earlier_version && !row.is_deleted) {
            if writes_all {
                self.write(row, OWN_TIME, OWN_TIME);
            }
            return;
        }

        // A change keeps its created time only if that has advanced.
        let event_time = if is_present { at.max(stored.event_time) } else { OWN_TIME };
        let wins = event_time > stored.event_time || row.known > stored.known;
        self.write(row, event_time, if wins { OWN_TIME } else { at.max(stored.known) });
    }

    fn write_new_rows(&mut self) {
        for row in mem::take(&mut self.group.new_rows) {
            let was_deleted = row.known != OWN_TIME && Some(row.known) <= self.group.deleted_at;
            let has_moved = self.group.has_moved || (self.rules.deletes && was_deleted);
            self.write(row, OWN_TIME, if has_moved { self.rules.at } else { OWN_TIME });
        }
    }

    fn write(&mut self, row: RowDigest, least_event_time: i64, least_created_time: i64) {
        if self.rules.holds_rows || !row.is_stopped {
            self.writes.push(PlannedWrite {
                side: row.side,
                position: row.position,
                least_event_time,
                least_created_time,
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::{collection, prelude::*};

    use super::*;

    /// A row of the only key. The value zero is a deletion.
    #[derive(Debug, Clone, Copy)]
    struct ModelRow {
        time: i64,
        created: i64,
        value: i64,
    }

    /// Appends the differences to the stored rows, and returns their number.
    fn compare(stored: &mut Vec<ModelRow>, table: &[ModelRow], rules: DecisionRules) -> usize {
        let mut words = Vec::new();
        for (side, rows) in [(RowSide::View, stored.as_slice()), (RowSide::Table, table)] {
            for (position, row) in (0..).zip(rows) {
                let is_present = rules.is_timed_by_source && side == RowSide::Table;
                let digest = RowDigest {
                    slot: [if is_present { PRESENT } else { row.time }, 0],
                    side,
                    rank: [row.created, 0, 0],
                    position,
                    values: row.value,
                    event_time: row.time,
                    known: row.created,
                    is_deleted: row.value == 0,
                    ..RowDigest::default()
                };
                assert_eq!(RowDigest::from_words(digest.to_words()), digest);
                words.push(digest.to_words());
            }
        }
        words.sort_unstable();
        let mut finder = DifferenceFinder::new(rules);
        for digest in words {
            finder.push(RowDigest::from_words(digest));
        }
        finder.end_group();
        for write in &finder.writes {
            let position = write.position as usize;
            let row = if write.side == RowSide::Table {
                table[position]
            } else {
                ModelRow { value: 0, ..stored[position] }
            };
            let created = if rules.has_created_time { row.created.max(write.least_created_time) } else { 0 };
            stored.push(ModelRow { time: row.time.max(write.least_event_time), created, ..row });
        }
        finder.writes.len()
    }

    /// The values of the events that a label sees, or that of the latest row.
    fn answer(rows: &[ModelRow], label: i64, has_events: bool) -> Vec<i64> {
        let mut visible: Vec<&ModelRow> =
            rows.iter().filter(|row| row.time.max(row.created) <= label).collect();
        visible.sort_by_key(|row| row.created);
        let mut by_time = BTreeMap::new();
        for row in visible {
            by_time.insert(row.time, row.value);
        }
        let count = if has_events { usize::MAX } else { 1 };
        by_time.into_values().rev().take(count).filter(|value| *value != 0).collect()
    }

    proptest! {
        #[test]
        fn a_view_equals_its_table_and_keeps_its_past(
            tables in collection::vec(collection::btree_map(0..6_i64, 0..4_i64, 0..5), 1..8),
            has_events in any::<bool>(),
            has_created_time in any::<bool>(),
        ) {
            let mut stored: Vec<ModelRow> = Vec::new();
            for (at, values) in (25..).zip(tables) {
                // Half of the times are in the future.
                let table: Vec<ModelRow> = values
                    .into_iter()
                    .map(|(day, value)| ModelRow { time: 10 * day, created: 0, value })
                    .collect();
                let rules =
                    DecisionRules { at, deletes: true, has_events, has_created_time, ..DecisionRules::default() };
                let before = stored.clone();
                compare(&mut stored, &table, rules);
                for label in at..60 {
                    prop_assert_eq!(answer(&stored, label, has_events), answer(&table, label, has_events));
                }
                let inserts = table.iter().any(|row| before.iter().all(|old| old.time != row.time));
                if has_created_time && !inserts {
                    for label in 0..at {
                        prop_assert_eq!(answer(&stored, label, has_events), answer(&before, label, has_events));
                    }
                }
                prop_assert_eq!(compare(&mut stored, &table, rules), 0);
            }
        }
    }

    #[test]
    fn duplicates_do_not_take_turns_and_old_rows_are_renewed() {
        let mut stored = Vec::new();
        for (at, values, written) in [(10, [1, 2], 1), (14, [2, 1], 0), (15, [2, 1], 1), (16, [1, 2], 0)] {
            let rules = DecisionRules {
                at,
                deletes: true,
                is_timed_by_source: true,
                renews_until: Some(at - 5),
                ..DecisionRules::default()
            };
            let table = values.map(|value| ModelRow { time: at, created: 0, value });
            assert_eq!(compare(&mut stored, &table, rules), written);
            assert_eq!(answer(&stored, at, false), [2]);
        }
    }

    #[test]
    fn an_older_row_takes_the_place_of_a_deleted_one_until_it_expires() {
        let older = ModelRow { time: 1, created: 1, value: 7 };
        let mut stored = vec![older, ModelRow { time: 8, created: 8, value: 9 }];
        for (at, written, values) in [(10, 1, vec![7]), (12, 1, vec![]), (13, 0, vec![])] {
            let rules = DecisionRules {
                at,
                deletes: true,
                has_created_time: true,
                expired_before: Some(at - 10),
                ..DecisionRules::default()
            };
            assert_eq!(compare(&mut stored, &[older], rules), written);
            assert_eq!(answer(&stored, at, false), values);
        }
    }

    #[test]
    fn a_cursor_keeps_a_moved_event_from_earlier_labels() {
        let mut stored = Vec::new();
        let rules = DecisionRules {
            at: 10,
            has_events: true,
            has_created_time: true,
            moved_before: Some(5),
            ..DecisionRules::default()
        };
        let moved = ModelRow { time: 2, created: 1, value: 7 };
        compare(&mut stored, &[moved, ModelRow { time: 3, created: 6, value: 8 }], rules);
        assert_eq!(answer(&stored, 9, true), [8]);
        assert_eq!(answer(&stored, 10, true), [8, 7]);
    }

    #[test]
    fn a_deleted_event_that_returns_at_another_time_counts_from_then() {
        for time in [1, 3] {
            let mut stored = vec![ModelRow { time: 2, created: 2, value: 7 }];
            let rules = DecisionRules {
                at: 10,
                deletes: true,
                has_events: true,
                has_created_time: true,
                ..DecisionRules::default()
            };
            compare(&mut stored, &[], rules);
            compare(
                &mut stored,
                &[ModelRow { time, created: 2, value: 8 }],
                DecisionRules { at: 20, ..rules },
            );
            assert_eq!([9, 19, 20].map(|label| answer(&stored, label, true)), [vec![7], vec![], vec![8]]);
        }
    }

    #[test]
    fn an_erased_version_keeps_out_those_that_it_has_replaced() {
        let stored = RowDigest { values: 7, ..RowDigest::default() };
        let plain = RowDigest { side: RowSide::Table, ..stored };
        let erased = RowDigest { values: 9, is_erased: true, ..plain };
        let written = |rows: &[RowDigest], is_ordered: bool| -> Vec<RowSide> {
            let rules =
                DecisionRules { deletes: true, has_events: true, is_ordered, ..DecisionRules::default() };
            let mut finder = DifferenceFinder::new(rules);
            for row in rows {
                finder.push(RowDigest::from_words(row.to_words()));
            }
            finder.end_group();
            finder.writes.iter().map(|write| write.side).collect()
        };
        assert!(written(&[plain, erased], true).is_empty());
        assert_eq!(written(&[erased, plain], true), [RowSide::Table]);
        assert_eq!(written(&[stored, plain, erased], true), [RowSide::View]);
        assert!(written(&[stored, plain, RowDigest { is_stopped: true, ..erased }], true).is_empty());
        assert!(written(&[stored, plain, RowDigest { known: 1, ..erased }], true).is_empty());
        for [one, other] in [[plain, erased], [erased, plain]] {
            assert!(written(&[one, other], false).is_empty());
            assert!(written(&[stored, one, other], false).is_empty());
        }
    }

    #[test]
    fn a_moved_event_counts_once_for_every_label() {
        let mut stored = vec![ModelRow { time: 1, created: 1, value: 7 }];
        let rules = DecisionRules {
            at: 10,
            deletes: true,
            has_events: true,
            has_created_time: true,
            ..DecisionRules::default()
        };
        compare(&mut stored, &[ModelRow { time: 2, created: 1, value: 8 }], rules);
        assert_eq!([9, 10].map(|label| answer(&stored, label, true)), [[7], [8]]);
    }
}
