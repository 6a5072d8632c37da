//! Groups rows by key: sorts the distinct keys, and lists the rows of each.
//!
//! Keys are sorted by words of 16 bytes: the bucket, the first ten byte positions at which any keys of the set differ,
//! and the row. Integers, dates and numbered names differ in few bytes, so comparing the words is usually enough.
//! Otherwise the whole keys are compared.

use std::hint::black_box;

use super::{EncodedKeys, KeyRef, KeyTable, key_lookup::KEYS_AT_ONCE};
use crate::{Error, Result};

/// Rows grouped by key. The rows of key `n` are `rows[starts[n]..starts[n + 1]]`, in ascending order.
#[derive(Debug, Clone)]
pub(crate) struct KeyGroups {
    pub(crate) keys: KeyTable,
    pub(crate) starts: Vec<u32>,
    pub(crate) rows: Vec<u32>,
}

/// The number of key bytes in a word.
const PREFIX_BYTES: usize = 10;
const ROW_BITS: u32 = u32::BITS;
/// The least average number of words in the bins that are sorted by comparisons.
const BIN_WORDS: usize = 4;

impl KeyGroups {
    /// Groups rows by their keys.
    ///
    /// # Errors
    /// There are more than `u32::MAX` keys, or the distinct keys have more than `u32::MAX` bytes.
    pub(crate) fn of(keys: &EncodedKeys) -> Result<Self> {
        let (actual, limit) = (keys.len() as u64, u64::from(u32::MAX));
        if actual > limit {
            return Err(Error::LimitExceeded { what: "rows of a run or spine", actual, limit });
        }
        let (rows, starts) = sorted_rows(keys);
        let mut distinct = KeyTable::with_capacity(starts.len() - 1);
        for some in starts.chunks(KEYS_AT_ONCE) {
            // The keys are far apart. Reading many before the first is used lets the processor overlap these reads.
            let first_rows = some.iter().filter_map(|start| rows.get(*start as usize));
            let key_of =
                |row: &u32| keys.get(*row as usize).expect("invariant: the sorted rows belong to keys");
            let found: Vec<KeyRef<'_>> = first_rows.map(key_of).collect();
            black_box(found.iter().filter_map(|key| key.bytes.last()).fold(0_u8, |all, byte| all ^ byte));
            found.into_iter().try_for_each(|key| distinct.push(key))?;
        }
        Ok(Self { keys: distinct, starts, rows })
    }

    /// Groups rows whose keys are given by their numbers. Each of `keys` has a row, and some can be equal. The rows of a key are in
    /// ascending order.
    ///
    /// # Errors
    /// Those of [`Self::of`].
    pub(super) fn of_numbers(keys: &EncodedKeys, numbers: &[u32]) -> Result<Self> {
        let Self { keys, starts, rows: order } = Self::of(keys)?;
        // The position of each numbered key among the distinct ones.
        let (mut positions, mut position) = (vec![0_u32; order.len()], 0_u32);
        for (end, number) in (1_u32..).zip(order) {
            *number_of(&mut positions, number) = position;
            position += u32::from(starts.get(position as usize + 1) == Some(&end));
        }
        let of_rows: Vec<u32> = numbers.iter().map(|number| *number_of(&mut positions, *number)).collect();
        let starts = starts_of(of_rows.iter().copied(), keys.len());
        let (mut next, mut rows) = (starts.clone(), vec![0_u32; of_rows.len()]);
        for (row, position) in (0..).zip(of_rows) {
            let place = rows.get_mut(count_up(&mut next, position) as usize);
            *place.expect("invariant: every row was counted") = row;
        }
        Ok(Self { keys, starts, rows })
    }

    /// Returns each key with its rows.
    pub(crate) fn groups(&self) -> impl Iterator<Item = (KeyRef<'_>, &[u32])> {
        let rows = self.starts.array_windows().map(|[start, end]| {
            let rows = self.rows.get(*start as usize..*end as usize);
            rows.expect("invariant: the rows of each key end where those of the next one start")
        });
        self.keys.iter().zip(rows)
    }

    /// Returns the rows of each key for reordering.
    pub(crate) fn groups_mut(&mut self) -> impl Iterator<Item = &mut [u32]> {
        let mut rest = self.rows.as_mut_slice();
        self.starts.array_windows().map(move |[start, end]| {
            let (group, tail) = std::mem::take(&mut rest).split_at_mut((end - start) as usize);
            rest = tail;
            group
        })
    }
}

/// Returns the entry of a key in a list with one number per key.
fn number_of(numbers: &mut [u32], key: u32) -> &mut u32 {
    numbers.get_mut(key as usize).expect("invariant: the list has a number for each key")
}

/// Increments the number of a key, and returns the previous value.
fn count_up(numbers: &mut [u32], key: u32) -> u32 {
    let number = number_of(numbers, key);
    *number += 1;
    *number - 1
}

/// Returns where each of so many groups starts if items are sorted by their groups, and then the end.
fn starts_of(groups_of_items: impl Iterator<Item = u32>, groups: usize) -> Vec<u32> {
    let mut starts = vec![0_u32; groups + 1];
    for group in groups_of_items {
        count_up(&mut starts, group);
    }
    let mut start = 0;
    for count in &mut starts {
        start += std::mem::replace(count, start);
    }
    starts
}

/// Returns the row numbers, sorted by bucket, key bytes and row. Also returns where each key starts among them, and then the end.
fn sorted_rows(keys: &EncodedKeys) -> (Vec<u32>, Vec<u32>) {
    let prefix = Prefix::of(keys);
    let mut words = Vec::with_capacity(keys.len());
    words.extend((0_u32..).zip(keys.iter()).map(|(row, key)| prefix.word(key, row)));
    let words = sorted(words);
    let row_of = |word: &u128| (*word & u128::from(u32::MAX)) as u32;
    let mut rows: Vec<u32> = words.iter().map(row_of).collect();
    let key_of = |row: &u32| keys.get(*row as usize);
    let are_alike = |a: &u128, b: &u128| a >> ROW_BITS == b >> ROW_BITS;
    if !prefix.decides {
        let mut rest = rows.as_mut_slice();
        for alike in words.chunk_by(are_alike) {
            let (alike, tail) = std::mem::take(&mut rest).split_at_mut(alike.len());
            rest = tail;
            // The sort must be stable, to keep the order of the rows of a key.
            if !alike.is_sorted_by_key(key_of) {
                alike.sort_by_key(key_of);
            }
        }
    }
    // Each place is written, and only kept if a key starts there. A branch would often be mispredicted.
    let (mut starts, mut count) = (vec![0_u32; rows.len() + 1], u32::from(!rows.is_empty()));
    let pairs = words.array_windows::<2>().zip(rows.array_windows::<2>());
    for (place, ([before, word], [row_before, row])) in (1_u32..).zip(pairs) {
        *number_of(&mut starts, count) = place;
        let is_same = match prefix.decides {
            true => are_alike(before, word),
            false => are_alike(before, word) && key_of(row_before) == key_of(row),
        };
        count += u32::from(!is_same);
    }
    starts.truncate(count as usize);
    starts.push(rows.len() as u32);
    starts.shrink_to_fit();
    (rows, starts)
}

/// Sorts words. Their high bits are evenly distributed, so these divide them into small bins first.
fn sorted(words: Vec<u128>) -> Vec<u128> {
    let (least, most) =
        words.iter().fold((u128::MAX, 0_u128), |(least, most), word| (least.min(*word), most.max(*word)));
    let bits = (words.len() / BIN_WORDS).max(2).ilog2();
    let shift = (u128::BITS - most.saturating_sub(least).leading_zeros()).saturating_sub(bits);
    let bin_of = |word: &u128| ((word - least) >> shift) as u32;
    let starts = starts_of(words.iter().map(bin_of), 1 << bits);
    let (mut next, mut binned) = (starts.clone(), vec![0_u128; words.len()]);
    for word in words {
        let place = binned.get_mut(count_up(&mut next, bin_of(&word)) as usize);
        *place.expect("invariant: every word was counted") = word;
    }
    for [start, end] in starts.array_windows::<2>() {
        let bin = binned.get_mut(*start as usize..*end as usize);
        bin.expect("invariant: each bin ends where the next one starts").sort_unstable();
    }
    binned
}

/// The byte positions that are compared first. Their order, with zeros after the end of a key, never contradicts the
/// order of the keys, because all keys are equal at the positions in between.
struct Prefix {
    /// The positions, in ascending order.
    positions: Vec<usize>,
    /// Whether keys with equal bytes at these positions are always equal.
    decides: bool,
}

impl Prefix {
    fn of(keys: &EncodedKeys) -> Self {
        let first = keys.get(0).map_or(&[] as &[u8], |key| key.bytes);
        let mut differences = vec![0_u8; first.len()];
        let (mut shortest, mut longest) = (first.len(), first.len());
        for key in keys.iter() {
            shortest = shortest.min(key.bytes.len());
            longest = longest.max(key.bytes.len());
            for ((difference, byte), expected) in differences.iter_mut().zip(key.bytes).zip(first) {
                *difference |= byte ^ expected;
            }
        }
        let differs = |position: &usize| {
            *position >= shortest || differences.get(*position).is_some_and(|difference| *difference != 0)
        };
        let positions: Vec<usize> = (0..longest).filter(differs).take(PREFIX_BYTES + 1).collect();
        let decides = positions.len() <= PREFIX_BYTES && shortest == longest;
        Self { positions: positions.into_iter().take(PREFIX_BYTES).collect(), decides }
    }

    fn word(&self, key: KeyRef<'_>, row: u32) -> u128 {
        let byte_at = |position: &usize| key.bytes.get(*position).copied().unwrap_or(0);
        let bytes = self.positions.iter().map(byte_at);
        let prefix = bytes.fold(u128::from(key.bucket.0), |word, byte| word << 8 | u128::from(byte));
        prefix << ROW_BITS | u128::from(row)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use lineate_types::Bucket;
    use proptest::prelude::*;

    use super::*;
    use crate::run::distinct_keys::DistinctKeys;

    /// Generates keys that often have a common prefix. Some are longer than a word, others shorter.
    fn key() -> impl Strategy<Value = (u16, Vec<u8>)> {
        let bytes = prop_oneof![
            prop::collection::vec(0..2_u8, 0..4),
            prop::collection::vec(0..2_u8, 11..14),
            (0..3_u8, 0..3_u8).prop_map(|(a, b)| [vec![1, a], vec![7; 12], vec![b]].concat()),
        ];
        (0..3_u16, bytes)
    }

    proptest! {
        #[test]
        fn rows_are_grouped_like_in_an_ordered_map(
            rows in prop_oneof![
                prop::collection::vec(key(), 0..60),
                prop::collection::vec((0..2_u16, prop::collection::vec(0..2_u8, 12)), 0..60),
            ],
        ) {
            let mut keys = EncodedKeys::default();
            let mut expected: BTreeMap<KeyRef<'_>, Vec<u32>> = BTreeMap::new();
            for (row, (bucket, bytes)) in (0..).zip(&rows) {
                let key = KeyRef { bucket: Bucket(*bucket), bytes };
                keys.push(key);
                expected.entry(key).or_default().push(row);
            }
            let mut groups = KeyGroups::of(&keys).expect("few keys");
            prop_assert!(groups.keys.iter().eq(expected.keys().copied()));
            let grouped: Vec<Vec<u32>> = groups.groups_mut().map(|group| group.to_vec()).collect();
            prop_assert_eq!(grouped, expected.into_values().collect::<Vec<_>>());
        }

        #[test]
        fn rows_are_grouped_alike_by_keys_and_by_numbers(rows in prop::collection::vec(key(), 0..60)) {
            let (mut keys, mut distinct, mut numbers) =
                (EncodedKeys::default(), DistinctKeys::default(), Vec::new());
            for (_, bytes) in &rows {
                let bucket = Bucket(bytes.len() as u16 % 3);
                keys.push(KeyRef { bucket, bytes });
                numbers.push(distinct.number_of(bytes, || bucket));
            }
            let by_keys = KeyGroups::of(&keys).expect("few keys");
            // Each key has one number, or one for each of its rows.
            for (numbered, numbers) in [(distinct.keys(), numbers), (&keys, (0..rows.len() as u32).collect())] {
                let by_numbers = KeyGroups::of_numbers(numbered, &numbers).expect("few keys");
                prop_assert_eq!(&by_numbers.keys, &by_keys.keys);
                prop_assert_eq!((&by_numbers.starts, &by_numbers.rows), (&by_keys.starts, &by_keys.rows));
            }
        }
    }
}
