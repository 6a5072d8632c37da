//! Finds the held rows that users have discarded with deletions (`docs/rules.md#discard-a-held-row`).

use std::collections::HashMap;

use arrow::array::Array;

use super::fates::{Kind, Row};

/// Returns for each row whether it is discarded. The rows have the same key and event time, and are in the order of writing.
pub(super) fn discarded(rows: &[&Row]) -> Vec<bool> {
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
