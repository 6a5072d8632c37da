//! Decides which rows a fill of values copies, in which order, and with which created times.
//!
//! A copy is committed last, so it outranks every row of its key and event time that was not created later. The rows that it must not
//! hide are therefore copied after it. Then each event has the same version as before at any time, and the key has the same latest row.

use std::collections::HashMap;

use lineate_types::TimestampUs;

/// One of the rows with the same key and event time. Slices of them are in ascending order of rank.
#[derive(Debug, Clone, Copy)]
pub(super) struct RowVersion<'a> {
    /// Its position in its batch.
    pub(super) row: usize,
    /// `None` if it is an event of its own.
    pub(super) id: Option<&'a [u8]>,
    /// The created time by which it ranks.
    pub(super) ranks_at: Option<TimestampUs>,
    /// The time from which it counts. It is later than `ranks_at` for a pushed correction in a view with a delay.
    pub(super) known_at: Option<TimestampUs>,
    pub(super) is_deleted: bool,
    pub(super) can_be_copied: bool,
    pub(super) gets_values: bool,
}

/// A position among the versions, and the created time of the copy.
pub(super) type PlannedCopy = (usize, Option<TimestampUs>);

/// Removes the versions that never count, because a greater one of their event is known as early.
pub(super) fn remove_replaced(versions: &mut Vec<RowVersion<'_>>) {
    if versions.len() < 2 {
        return;
    }
    let mut earliest: HashMap<&[u8], Option<TimestampUs>> = HashMap::new();
    versions.reverse();
    versions.retain(|version| {
        let Some(id) = version.id else { return true };
        // Before revision 6, an event is moved to another second key by a deletion and a new row. That deletion must stay above the
        // copies of earlier versions.
        let is_late_deletion = version.is_deleted && version.known_at > version.ranks_at;
        let counts = earliest.get(id).is_none_or(|greater| {
            version.known_at < *greater || (is_late_deletion && version.known_at == *greater)
        });
        if counts {
            earliest.insert(id, version.known_at);
        }
        counts
    });
    versions.reverse();
}

/// Returns the copies in the order in which they are written, or `None` if one is needed of a row that cannot be copied.
pub(super) fn plan_copies(versions: &[RowVersion<'_>]) -> Option<Vec<PlannedCopy>> {
    let mut by_time: Vec<(usize, &RowVersion<'_>)> = versions.iter().enumerate().collect();
    by_time.sort_by_key(|(_, version)| version.known_at);
    let mut copies: Vec<PlannedCopy> = Vec::new();
    let is_hidden = |version: &RowVersion<'_>, copies: &[PlannedCopy]| {
        copies.last().is_some_and(|(_, created)| *created >= version.ranks_at)
    };
    let mut latest = 0;
    for known_together in by_time.chunk_by(|left, right| left.1.known_at == right.1.known_at) {
        // Copy what changes, and what an earlier copy would hide. No copy replaces an event without an id.
        for &(position, version) in known_together {
            latest = position.max(latest);
            if version.gets_values || (version.id.is_some() && is_hidden(version, &copies)) {
                copies.push((position, version.known_at));
            }
        }
        // The latest row of the key at this time must stay on top, even if it was known earlier.
        let is_on_top = copies.last().is_some_and(|(position, _)| *position == latest);
        if !is_on_top && is_hidden(versions.get(latest)?, &copies) {
            copies.push((latest, known_together.first()?.1.known_at));
        }
    }
    let is_possible = copies
        .iter()
        .all(|(position, _)| versions.get(*position).is_some_and(|version| version.can_be_copied));
    is_possible.then_some(copies)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const IDS: [Option<&[u8]>; 4] = [Some(&[1]), Some(&[2]), Some(&[3]), None];

    /// The greatest known row of an event, or of all events without `id`, and whether it lacks its values. Later rows win ties.
    fn winner(rows: &[RowVersion<'_>], id: Option<&[u8]>, at: i64) -> Option<(usize, bool)> {
        let known = rows.iter().filter(|row| row.known_at <= Some(TimestampUs(at)));
        let of_event = known.filter(|row| id.is_none() || row.id == id);
        of_event.max_by_key(|row| row.ranks_at).map(|row| (row.row, row.gets_values))
    }

    proptest! {
        #[test]
        fn the_same_rows_win_at_any_time_and_have_their_values(
            drawn in prop::collection::vec((0..4_usize, 0..3_i64, 0..3_i64, any::<bool>()), 1..9)
        ) {
            let mut stored = Vec::new();
            for (row, (id, created, late_by, is_matched)) in drawn.into_iter().enumerate() {
                stored.push(RowVersion {
                    row,
                    id: IDS[id],
                    ranks_at: Some(TimestampUs(created)),
                    known_at: Some(TimestampUs(created + late_by)),
                    is_deleted: !is_matched && row < 4,
                    can_be_copied: IDS[id].is_some(),
                    gets_values: is_matched && IDS[id].is_some(),
                });
            }
            stored.sort_by_key(|row| row.ranks_at);
            let mut versions = stored.clone();
            remove_replaced(&mut versions);
            let Some(copies) = plan_copies(&versions) else {
                prop_assert!(stored.iter().any(|row| row.id.is_none()));
                return Ok(());
            };
            let mut filled = stored.clone();
            for (position, created) in copies {
                filled.push(RowVersion { ranks_at: created, known_at: created, gets_values: false, ..versions[position] });
            }
            for id in IDS {
                for at in 0..5 {
                    prop_assert_eq!(winner(&filled, id, at), winner(&stored, id, at).map(|(row, _)| (row, false)));
                }
            }
        }
    }
}
