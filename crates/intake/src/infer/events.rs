//! Recognises raw events, such as purchases or clicks, and finds what tells them apart.
//!
//! Without an identity, of the rows with the same keys and time only one counts. That is right for corrections, and loses events. Rows are
//! taken for events if they come at irregular times of day, or if more of them share their keys and time than corrections explain.

use super::{
    keys::{ROWS_PER_REPEAT, extended},
    rows::Counted,
};

/// Fewer gaps between the rows of keys do not show that they are irregular.
const LEAST_GAPS: usize = 20;
/// A column with fewer values is a kind or a status, and not who acts.
const LEAST_ACTORS: u64 = 20;

/// What tells apart the events with the same keys and time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Identity {
    /// The values of the columns at these positions.
    Columns(Vec<usize>),
    /// Nothing does, so each row is an event.
    Row,
}

/// Returns a better key for events than `keys`: the first of the `named` columns whose values recur at irregular times. Most rows have a
/// combination of it and `keys` of their own, as of a user and a film, so no later row would have these together.
pub(super) fn actor(counted: &Counted, keys: &[usize], named: &[usize]) -> Option<usize> {
    named.iter().copied().take_while(|at| keys != [*at]).find(|at| {
        let both = [keys, &[*at]].concat();
        counted.entities(&[*at]) >= LEAST_ACTORS
            && 2 * counted.entities(&both) > counted.rows() as u64
            && is_irregular(counted, &[*at])
            && (keys.contains(at) || !is_attribute(counted, keys, &both))
    })
}

/// Returns the identity of the rows, if they are events. `ids` are the other columns with names of keys.
pub(super) fn identity(
    counted: &Counted,
    keys: &[usize],
    ids: &[usize],
    has_created_time: bool,
) -> Option<Identity> {
    let (rows, repeated) = (counted.rows() as u64, counted.repeated(keys));
    let is_one_time = counted.repeated(&[]) + 1 == rows;
    let is_stream = is_irregular(counted, keys);
    if is_one_time || (repeated == 0 && !is_stream) {
        return None;
    }
    if let Some(id) = ids.iter().copied().find(|at| counted.entities(&[*at]) == rows) {
        return Some(Identity::Columns(vec![id]));
    }
    if repeated == 0 {
        // Later rows can have the time of another one. A column that seldom changes for a key would not tell them apart.
        let varies = |at: &usize| 2 * counted.entities(&[keys, &[*at]].concat()) > rows;
        return ids.iter().copied().find(varies).map(|id| Identity::Columns(vec![id]));
    }
    let mut all = extended(counted, keys.to_vec(), ids, 0);
    let left = counted.repeated(&all);
    let added = all.split_off(keys.len());
    let are_events = is_stream || repeated > rows / ROWS_PER_REPEAT;
    match () {
        () if left == 0 => Some(Identity::Columns(added)),
        // The created time says which of the remaining rows correct others.
        () if has_created_time => (are_events && !added.is_empty()).then_some(Identity::Columns(added)),
        () => are_events.then_some(Identity::Row),
    }
}

/// Whether `keys` recur, and mostly with the same value in the column that `both` adds, as a customer does with a country.
fn is_attribute(counted: &Counted, keys: &[usize], both: &[usize]) -> bool {
    let unchanged = counted.gaps(both).len();
    unchanged >= LEAST_GAPS && 2 * unchanged > counted.gaps(keys).len()
}

/// Whether keys have several rows, at times of day, and with long and short gaps between them. Measurements have one usual gap.
fn is_irregular(counted: &Counted, keys: &[usize]) -> bool {
    let gaps = counted.gaps(keys);
    let quartile = |which: usize| gaps.get(gaps.len() * which / 4).copied();
    counted.have_time_of_day()
        && gaps.len() >= LEAST_GAPS.max(counted.entities(keys) as usize)
        && quartile(1).zip(quartile(3)).is_some_and(|(short, long)| long > short.saturating_mul(2))
}
