//! Chooses the columns that say what a row is about.
//!
//! A column with the name of a key is one. Without such a name, the values must prove it, because a wrong key is worse than none: with what a
//! model predicts as the key, labels would get the rows of others. So either the keys distinguish all rows of the same time, although by
//! chance they would not, or each row has an id of its own.
//!
//! An id of each row, such as an order number, is a poor key if the rows have different times: no later row has the same one.

use std::cmp::Reverse;

use super::rows::Counted;

/// One in this many rows may have the same key and time as another one, because corrections are rows, too.
pub(super) const ROWS_PER_REPEAT: u64 = 20;
/// Of columns with names of keys, the first one is a key. But if another one has this many times as many values, it is a kind or a status.
const TIMES_AS_MANY: u64 = 10;
/// By chance, there must be at least this many rows with the same key and time as another one. Then it proves something if there is none.
const BY_CHANCE: u64 = 5;

/// Returns the keys. `named` are the columns with names of keys. `None` if there is no key without doubt.
pub(super) fn choose(counted: &Counted, named: &[usize], others: &[usize]) -> Option<Vec<usize>> {
    let rows = counted.rows() as u64;
    let (ids, named): (Vec<usize>, Vec<usize>) =
        named.iter().copied().partition(|at| counted.entities(&[*at]) == rows);
    let id = ids.first().map(|at| vec![*at]);
    let is_one_time = counted.repeated(&[]) + 1 == rows;
    if is_one_time && id.is_some() {
        return id;
    }
    by_name(counted, &named, others)
        .or_else(|| by_values(counted, &[], others))
        .or(id)
        .or_else(|| others.iter().copied().find(|at| counted.has_ids(*at)).map(|at| vec![at]))
}

fn by_name(counted: &Counted, named: &[usize], others: &[usize]) -> Option<Vec<usize>> {
    let values = |at: &usize| counted.entities(&[*at]);
    let most = named.iter().map(values).max()?;
    let first = named.iter().copied().find(|at| values(at) * TIMES_AS_MANY > most)?;
    let corrections = counted.rows() as u64 / ROWS_PER_REPEAT;
    let keys = extended(counted, vec![first], named, corrections);
    match counted.repeated(&keys) > corrections {
        true => by_values(counted, &keys, others).or(Some(keys)),
        false => Some(keys),
    }
}

/// Adds columns that distinguish all rows with the same keys and time. If their values had nothing to do with the times, one in so many of
/// these rows as there are values would have the same as another one.
fn by_values(counted: &Counted, keys: &[usize], others: &[usize]) -> Option<Vec<usize>> {
    let before = counted.repeated(keys);
    let is_no_chance = |added: &[usize]| before >= BY_CHANCE * counted.entities(added);
    let others: Vec<usize> = others.iter().copied().filter(|at| is_no_chance(&[*at])).collect();
    let mut all = extended(counted, keys.to_vec(), &others, 0);
    if counted.repeated(&all) > 0 {
        return None;
    }
    // An amount distinguishes many rows, so it is often added first. With the right columns, it is not needed.
    let mut added = all.split_off(keys.len());
    added.sort_by_cached_key(|at| Reverse(counted.entities(&[*at])));
    for at in added.clone() {
        let without: Vec<usize> = added.iter().copied().filter(|other| *other != at).collect();
        if counted.repeated(&[keys, without.as_slice()].concat()) == 0 {
            added = without;
        }
    }
    is_no_chance(&added).then(|| [keys, added.as_slice()].concat())
}

/// Adds the columns that distinguish the most rows of the same time, until at most `enough` have the same keys and time as another one.
pub(super) fn extended(
    counted: &Counted,
    mut keys: Vec<usize>,
    columns: &[usize],
    enough: u64,
) -> Vec<usize> {
    let mut repeated = counted.repeated(&keys);
    while repeated > enough {
        let left = columns.iter().copied().filter(|at| !keys.contains(at));
        let rated = left.map(|at| {
            let with = [keys.as_slice(), &[at]].concat();
            (counted.repeated(&with), counted.entities(&[at]), at)
        });
        match rated.min() {
            Some((fewer, _, best)) if fewer < repeated => {
                keys.push(best);
                repeated = fewer;
            }
            _ => break,
        }
    }
    keys
}
