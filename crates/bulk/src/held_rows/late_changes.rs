//! Releases a pushed correction into a view with a delay with the time of its push. With the delay, it would repair the past.

use std::collections::HashMap;

use lineate_types::TimestampUs;

use super::{
    Decision, Fate,
    columns::Event,
    rivals::Rivals,
    row::{Kind, Row},
    tombstones::Past,
};

/// Dates the corrections among the rows of one key and event time, which are in the order of writing.
pub(super) fn date_corrections(rows: &[&Row], pasts: &[Past], rivals: &Rivals, decisions: &mut [Decision]) {
    if rows.iter().all(|row| row.pushed_at.is_none()) {
        return;
    }
    let mut first_held: HashMap<Event, TimestampUs> = HashMap::new();
    for row in rows.iter().filter(|row| row.kind == Kind::Held) {
        first_held.entry(row.event).or_insert(row.rank.commit_time);
    }
    // The least created time among the later held rows of each event that keep theirs. A correction must not overtake them.
    let mut least_later: HashMap<Event, TimestampUs> = HashMap::new();
    for ((row, past), decision) in rows.iter().zip(pasts).zip(decisions).rev() {
        if decision.fate != Fate::Due || row.event.id.is_none() {
            continue;
        }
        let Some(pushed_at) = row.pushed_at else {
            let least = least_later.entry(row.event).or_insert(TimestampUs::MAX);
            *least = row.released_created.unwrap_or(TimestampUs::MAX).min(*least);
            continue;
        };
        let is_correction = rivals.has_earlier(row)
            || first_held.get(&row.event).is_some_and(|first| *first < row.rank.commit_time);
        if !is_correction || least_later.get(&row.event).is_some_and(|least| *least <= pushed_at) {
            continue;
        }
        decision.created_time = Some(pushed_at);
        if rivals.has_later_up_to(row, pushed_at) {
            decision.fate = if matches!(past, Past::Dropped) { Fate::Gone } else { Fate::Replaced };
        }
    }
}
