//! Finds the held rows that tombstones have ended: the receipts of releases, and the deletions with which users discard rows
//! (`docs/rules.md#discard-a-held-row`).

use std::collections::{BTreeMap, HashMap};

use arrow::array::Array;
use lineate_types::TimestampUs;

use super::{
    rivals::Rivals,
    row::{Kind, Row},
};

/// What earlier commands have done with a held row.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Past {
    Nothing,
    Discarded,
    /// A release has found it replaced. It is due again if its later rivals are withdrawn.
    Dropped,
    Released(TimestampUs),
}

/// Returns the past of each row. The rows have the same key and event time, and are in the order of writing.
pub(super) fn pasts(rows: &[&Row], rivals: &Rivals) -> Vec<Past> {
    // The number of receipts by their values, and then by their release.
    let mut receipts = HashMap::<_, BTreeMap<_, usize>>::new();
    for row in rows {
        if let Kind::Receipt { up_to, is_view_read } = row.kind {
            let release = (row.rank.commit_time, up_to, is_view_read);
            *receipts.entry(row.values).or_default().entry(release).or_default() += 1;
        }
    }
    let past = |(row, is_discarded): (&&Row, bool)| {
        let mut past = Past::Nothing;
        // Equal versions of an event share their receipts. An event of its own uses one up.
        let needed = usize::from(row.event.id.is_none());
        let has_receipts = row.kind == Kind::Held && !(is_discarded && needed > 0);
        for (release, count) in receipts.get_mut(&row.values).filter(|_| has_receipts).into_iter().flatten() {
            let (at, up_to, is_view_read) = *release;
            if row.rank.commit_time <= up_to && *count > 0 {
                *count -= needed;
                if !is_view_read || rivals.has_commit(row, at) {
                    return Past::Released(at);
                }
                past = Past::Dropped;
            }
        }
        if is_discarded { Past::Discarded } else { past }
    };
    rows.iter().zip(discarded(rows)).map(past).collect()
}

/// Returns for each row whether it is discarded.
fn discarded(rows: &[&Row]) -> Vec<bool> {
    let mut is_discarded = vec![false; rows.len()];
    if rows.iter().all(|row| row.kind != Kind::Discard) {
        return is_discarded;
    }
    let (mut by_values, mut by_id) = (HashMap::<_, Vec<_>>::new(), HashMap::<_, Vec<_>>::new());
    for (position, row) in rows.iter().copied().enumerate() {
        if row.kind == Kind::Held {
            by_values.entry(row.values).or_default().push((position, row));
            by_id.entry(row.event.id).or_default().push((position, row));
        }
        if row.kind != Kind::Discard {
            continue;
        }
        let mut named: Vec<(usize, &Row)> = match (by_values.get_mut(&row.values), row.event.id) {
            (Some(equal), Some(_)) => std::mem::take(equal),
            // Equal rows without an id are different events.
            (Some(equal), None) => equal.pop().into_iter().collect(),
            (None, Some(_)) => by_id.get(&row.event.id).cloned().unwrap_or_default(),
            (None, None) => by_id.values().flatten().copied().filter(|(_, held)| agrees(held, row)).collect(),
        };
        let created = row.rank.created_time;
        if created.is_some() && named.iter().any(|(_, held)| held.rank.created_time == created) {
            named.retain(|(_, held)| held.rank.created_time <= created);
        }
        for (position, _) in named {
            is_discarded.get_mut(position).into_iter().for_each(|mark| *mark = true);
        }
    }
    is_discarded
}

/// Whether a held row has all values that a deletion states.
fn agrees(held: &Row, deletion: &Row) -> bool {
    held.features.iter().zip(deletion.features.iter()).all(|(own, stated)| {
        stated.is_null(deletion.index) || *stated.slice(deletion.index, 1) == *own.slice(held.index, 1)
    })
}
