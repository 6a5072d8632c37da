//! Decides which rows a key and event time has after a replay, and which of them must be written.

use std::collections::{BTreeMap, BTreeSet};

use lineate_node::Result;
use lineate_types::{Action, Problem, phrase};
use minicbor::{Decode, Encode};

use super::{
    ReplayedRows,
    pairing::PairedRow,
    summaries::{Digest, MessageRow, RowSummary, Standing, StoredRow},
};

/// A row that the view may have after the replay. It has a message, a stored row, or both.
#[derive(Debug, Clone, Copy, Encode, Decode)]
pub(super) struct PlannedRow {
    #[n(0)]
    pub(super) row: RowSummary,
    #[n(1)]
    pub(super) message: Option<MessageRow>,
    #[n(2)]
    pub(super) stored: Option<StoredRow>,
    /// Whether this only notes that a live row has to go, since no further row could hide it.
    #[n(3)]
    pub(super) is_removed: bool,
}

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct ReplayRules {
    /// The time of day at which the source began to be read.
    pub(super) began: i64,
    /// Whether the source compares its table with the view, and so deletes misplaced rows itself.
    pub(super) compares: bool,
    /// Whether created times follow from event times.
    pub(super) has_delay: bool,
    /// Whether rows go if `where` leaves out their messages.
    pub(super) removes_excluded: bool,
}

impl PlannedRow {
    pub(super) fn kept(stored: StoredRow) -> Self {
        Self { row: stored.row, message: None, stored: Some(stored), is_removed: false }
    }

    /// `arrival` is `None` in a view without created times.
    pub(super) fn added(message: MessageRow, arrival: Option<i64>) -> Self {
        let row = RowSummary { created: message.row.created.or(arrival), ..message.row };
        Self { row, message: Some(message), stored: None, is_removed: false }
    }

    /// The row that replaces a stored one, and the removal of that if it is needed.
    pub(super) fn replacing(message: MessageRow, pair: &PairedRow) -> (Self, Option<Self>) {
        let old = pair.stored.row;
        let stated = message.row.created;
        let created = if stated.is_none() || stated == pair.stated {
            old.created
        } else if pair.stated.is_none() || pair.stated == old.created {
            // The definition takes the created time from elsewhere now.
            stated
        } else {
            // It also did, but this is a correction that counted from its arrival.
            stated.max(old.created)
        };
        let row = RowSummary { created, ..message.row };
        let is_hidden = row.identity() == old.identity()
            && created == old.created
            && (old.id.is_some() || row.content == old.content);
        let must_go = pair.stored.standing == Standing::Live && !is_hidden;
        let removal = must_go.then(|| Self { is_removed: true, ..Self::kept(pair.stored) });
        (Self { row, message: Some(message), stored: Some(pair.stored), is_removed: false }, removal)
    }

    pub(super) fn is_unchanged(&self) -> bool {
        self.stored.is_some_and(|stored| {
            stored.standing == Standing::Live
                && stored.row.content == self.row.content
                && stored.row.created == self.row.created
        })
    }

    /// The order in which rows were written. New ones are last.
    fn written(&self) -> (i64, i64) {
        let number = self.message.map_or(0, |message| message.number as i64);
        self.stored.map_or((i64::MAX, number), |stored| (stored.committed, stored.ordinal))
    }

    fn is_kept(&self) -> bool {
        self.message.is_none() && !self.is_removed
    }
}

/// Returns the rows of one place that count. Lowers `rewritten_from` to the first commit with a row that has to go.
///
/// # Errors
/// An event would move away from its correction.
pub(super) fn settle(
    mut rows: Vec<PlannedRow>,
    rules: ReplayRules,
    rewritten_from: &mut Option<i64>,
) -> Result<Vec<PlannedRow>> {
    drop_outranked_rows(&mut rows);
    rows.sort_unstable_by_key(|one| (one.row.id, one.written()));
    let mut counting = Vec::new();
    for versions in rows.chunk_by(|one, next| one.row.id.is_some() && one.row.id == next.row.id) {
        let removed: Vec<&PlannedRow> = versions.iter().filter(|one| one.is_removed).collect();
        let removed_times: BTreeSet<Option<i64>> = removed.iter().map(|one| one.row.created).collect();
        let last_removed = removed.last().map(|one| one.written());
        let has_left = !removed.is_empty() && versions.iter().all(|one| one.message.is_none());
        let last_stored = versions.iter().rfind(|one| one.stored.is_some() && !one.is_removed);
        // After an earlier replay, the last stored row can be the copy of any version.
        let stored_messages =
            versions.iter().filter(|one| one.stored.is_some()).filter_map(|one| one.message);
        let last_stored_message = stored_messages.map(|message| message.number).max();
        let mut by_time: BTreeMap<Option<i64>, PlannedRow> = BTreeMap::new();
        for mut one in versions.iter().copied() {
            // The other versions of an event that has moved would count in its place, and so would those that a removed row has hidden.
            let is_later = Some(one.written()) > last_removed;
            if one.is_kept() && has_left && is_later && !rules.compares {
                return Err(Problem::invalid(phrase!(
                    "a row would go, or get other keys or times, but it has a later correction or deletion that the source lacks; withdraw that \
                     ({withdraw}), replay, and then write it again with the new keys and times";
                    withdraw = Action::command_withdraw()
                )).into());
            }
            let was_hidden = !is_later && removed_times.contains(&one.row.created);
            if one.is_removed || (one.is_kept() && (has_left || was_hidden)) {
                let committed = one.written().0;
                *rewritten_from = Some(rewritten_from.map_or(committed, |first| first.min(committed)));
                continue;
            }

            // A message that was never stored must not outrank what may be its correction, nor the duplicate that a comparison chose.
            let number = one.message.map(|message| message.number);
            let may_follow =
                |last: &PlannedRow| rules.compares || last.message.is_none() || last_stored_message > number;
            if one.stored.is_none() && last_stored.is_some_and(may_follow) {
                continue;
            }

            // A delay only dates the first version. A correction counts from its arrival.
            let is_dated_anew = one.stored.is_none_or(|stored| stored.row.created != one.row.created);
            let follows_another =
                by_time.values().next().is_some_and(|first| first.written().0 < one.written().0);
            if rules.has_delay && is_dated_anew && follows_another {
                let arrival = one.stored.map_or(rules.began, |stored| stored.committed);
                one.row.created = one.row.created.max(Some(arrival));
            }
            by_time.insert(one.row.created, one);
        }
        counting.extend(by_time.into_values());
    }
    Ok(counting)
}

/// Removes erased events and the held rows of a mirror, with the versions that they outrank and that the view lacks.
fn drop_outranked_rows(rows: &mut Vec<PlannedRow>) {
    let rank = |one: &PlannedRow| (one.row.created, one.written());
    let mut highest_rivals = BTreeMap::new();
    for one in rows.iter().filter(|one| one.message.is_some_and(|message| message.only_outranks)) {
        let own = rank(one);
        let highest = highest_rivals.entry(one.row.id).or_insert(own);
        *highest = own.max(*highest);
    }
    rows.retain(|one| {
        one.stored.is_some() || highest_rivals.get(&one.row.id).is_none_or(|rival| rank(one) > *rival)
    });
}

/// Counts the settled rows of one place, and returns those that must be written.
pub(super) fn rows_to_write(
    mut rows: Vec<PlannedRow>,
    rules: ReplayRules,
    rewritten_from: Option<i64>,
    counts: &mut ReplayedRows,
) -> Vec<PlannedRow> {
    // A message can stand for several versions of its row. It counts once, and only as unchanged if they all are.
    let mut counted = BTreeSet::new();
    let changed = rows.iter().filter(|one| !one.is_unchanged());
    for one in changed.chain(rows.iter().filter(|one| one.is_unchanged())) {
        let is_live = one.stored.is_some_and(|stored| stored.standing == Standing::Live);
        if is_live && one.message.is_some_and(|message| !counted.insert(message.number)) {
            continue;
        }
        match one.stored {
            Some(stored) if one.is_kept() => counts.kept += u64::from(stored.committed < rules.began),
            Some(_) if one.is_unchanged() => counts.unchanged += 1,
            Some(stored) if stored.standing == Standing::Live => counts.replaced += 1,
            Some(stored) if stored.standing == Standing::Withdrawn => counts.returned += 1,
            _ => counts.added += 1,
        }
    }
    let is_needed = |one: &PlannedRow| {
        !one.is_unchanged() || rewritten_from.is_some_and(|first| first <= one.written().0)
    };
    // A copy wins ties, so the other events of its times are copied with it, and a lookup returns the same one as before.
    let times: BTreeSet<Option<i64>> =
        rows.iter().filter(|one| is_needed(one)).map(|one| one.row.created).collect();
    rows.retain(|one| is_needed(one) || (one.row.id.is_some() && times.contains(&one.row.created)));
    rows
}

/// Groups rows by their keys and event time.
pub(super) fn by_place(rows: Vec<PlannedRow>) -> impl Iterator<Item = Vec<PlannedRow>> {
    let mut places: BTreeMap<Digest, Vec<PlannedRow>> = BTreeMap::new();
    for one in rows {
        places.entry(one.row.place).or_insert_with(|| Vec::with_capacity(1)).push(one);
    }
    places.into_values()
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: Option<Digest> = Some((0, 0));

    fn stored(id: Option<Digest>, time: i64) -> StoredRow {
        let row = RowSummary { id, created: Some(time), ..RowSummary::default() };
        StoredRow { row, committed: time, ..StoredRow::default() }
    }

    fn replaced(stored: StoredRow, place: u64) -> Vec<PlannedRow> {
        let row =
            RowSummary { place: (place, 0), id: stored.row.id, content: (1, 1), ..RowSummary::default() };
        let message = MessageRow { row, ..MessageRow::default() };
        let (new, removal) = PlannedRow::replacing(message, &PairedRow { message: 0, stated: None, stored });
        removal.into_iter().chain([new]).collect()
    }

    /// The created times of the written rows, and the first commit that is rewritten.
    fn outcome(rows: Vec<PlannedRow>) -> Result<(Vec<i64>, Option<i64>)> {
        let rules = ReplayRules::default();
        let mut first = None;
        let mut settled = Vec::new();
        for place in by_place(rows) {
            settled.extend(settle(place, rules, &mut first)?);
        }
        let written = rows_to_write(settled, rules, first, &mut ReplayedRows::default());
        Ok((written.iter().filter_map(|one| one.row.created).collect(), first))
    }

    #[test]
    fn each_version_keeps_its_time_and_a_later_correction_stays() {
        let rows = [
            replaced(stored(ID, 10), 0),
            replaced(stored(ID, 20), 0),
            vec![PlannedRow::kept(stored(ID, 30))],
        ];
        assert_eq!(outcome(rows.concat()).unwrap(), (vec![10, 20], None));
    }

    #[test]
    fn a_duplicate_that_was_never_stored_does_not_replace_the_row_that_counts() {
        let message = |number: u64| MessageRow {
            number,
            row: RowSummary { id: ID, ..RowSummary::default() },
            ..MessageRow::default()
        };
        let paired = |number: u64, row: StoredRow| PlannedRow {
            message: Some(message(number)),
            ..PlannedRow::kept(row)
        };
        let is_added = |number: u64, compares: bool| {
            let copy = StoredRow { committed: 30, ..stored(ID, 10) };
            let rows = vec![
                paired(1, copy),
                paired(3, stored(ID, 20)),
                PlannedRow::added(message(number), Some(40)),
            ];
            let rules = ReplayRules { compares, ..ReplayRules::default() };
            settle(rows, rules, &mut None).unwrap().iter().any(|one| one.stored.is_none())
        };
        assert!(!is_added(2, false));
        assert!(is_added(4, false));
        assert!(!is_added(4, true));
    }

    #[test]
    fn events_without_ids_are_rewritten_from_the_first_changed_one() {
        let others = vec![PlannedRow::kept(stored(None, 10)), PlannedRow::kept(stored(None, 30))];
        assert_eq!(
            outcome([others, replaced(stored(None, 20), 0)].concat()).unwrap(),
            (vec![20, 30], Some(20))
        );
    }

    #[test]
    fn a_moved_event_leaves_no_version_behind() {
        let with_version =
            |time: i64| [replaced(stored(ID, 20), 1), vec![PlannedRow::kept(stored(ID, time))]].concat();
        assert_eq!(outcome(with_version(10)).unwrap(), (vec![20], Some(10)));
        assert!(outcome(with_version(30)).is_err());
    }
}
