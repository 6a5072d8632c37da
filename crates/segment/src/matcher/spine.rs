//! The keys and times to match. They are sorted once and shared by all runs, and by all views with these keys.
//!
//! Spines usually have many rows per key. So keys are numbered, and only distinct ones are sorted. The rows are then counted, and
//! put behind those of the keys before. If several spines have the same rows, these are sorted by time first, so that the rows of each
//! key come in order.

use std::ops::Range;

use lineate_types::{EntityKey, TimestampUs};

use super::spine_keys::{NO_KEY, SpineKeys, row_number};
use crate::{
    Error, Result,
    run::{KeyRef, KeyTable, distinct_keys::DistinctKeys, group::KeyGroups},
};

/// Probes sorted by (bucket, key bytes, time), with deduplicated keys. Probe `n` belongs to input row `rows()[n]`.
/// Rows with a null key have no probe and no answer.
#[derive(Debug, Clone)]
pub struct Spine {
    keys: KeyTable,
    starts: Vec<u32>,
    times: Vec<i64>,
    rows: Vec<u32>,
}

/// The time of each row of a spine.
#[derive(Debug)]
pub struct SpineTimes(Vec<(TimestampUs, u32)>);

/// Why a distinct key has a place.
const DISTINCT: &str = "invariant: every distinct key is sorted once";
/// Why a row and its list exist.
const LISTED: &str = "invariant: each row is in one list";

/// A contiguous part of a spine: whole keys.
#[derive(Debug, Clone)]
pub struct SpinePart<'a> {
    spine: &'a Spine,
    keys: Range<usize>,
}

impl SpineTimes {
    /// Takes the times in the order of the rows.
    ///
    /// # Errors
    /// There are more than `u32::MAX` rows.
    pub fn new(times: &[TimestampUs]) -> Result<Self> {
        row_number(times.len())?;
        Ok(Self(times.iter().copied().zip(0..).collect()))
    }

    /// Sorts the rows by time. This makes it quicker to sort several spines.
    pub fn sort(&mut self) {
        self.0.sort_unstable();
    }
}

impl Spine {
    /// Sorts keys and their times. `keys` and `times` must have the same length.
    ///
    /// # Errors
    /// The lengths differ, there are more than `u32::MAX` rows, or the distinct keys have more than `u32::MAX` bytes.
    pub fn new(keys: &[Option<EntityKey>], times: &[TimestampUs]) -> Result<Self> {
        let mut encoded = SpineKeys::default();
        for key in keys {
            encoded.push_key(key.as_ref().map(EntityKey::as_bytes))?;
        }
        Self::of(&[&encoded], &SpineTimes::new(times)?)
    }

    /// Sorts encoded keys with the times of their rows. The rows of each part follow those of the part before.
    ///
    /// # Errors
    /// There are not as many times as rows, or more than `u32::MAX` bytes of distinct keys.
    pub fn of(parts: &[&SpineKeys], times: &SpineTimes) -> Result<Self> {
        let SpineTimes(times) = times;
        let (keys, places) = sort_keys(parts, times.len())?;
        let (starts, mut probes) = group_by_place(&places, times, keys.len());
        let mut rest = probes.as_mut_slice();
        for [start, end] in starts.array_windows() {
            let (of_key, tail) = std::mem::take(&mut rest).split_at_mut((end - start) as usize);
            rest = tail;
            of_key.sort_unstable();
        }
        let (times, rows) = probes.into_iter().unzip();
        Ok(Self { keys, starts, times, rows })
    }

    /// Like [`Self::of`], for lists of consecutive rows with one time. Each is given as that time and its length.
    ///
    /// # Errors
    /// Those of [`Self::of`], or there are more than `u32::MAX` rows.
    pub fn of_lists(parts: &[&SpineKeys], lists: impl Iterator<Item = (TimestampUs, usize)>) -> Result<Self> {
        let (mut sorted, mut length) = (Vec::<(i64, u32, u32)>::new(), 0_usize);
        for (time, more) in lists.filter(|(_, more)| *more > 0) {
            sorted.push((time.0, row_number(length)?, row_number(length + more)?));
            length += more;
        }
        sorted.sort_unstable();
        let (keys, places) = sort_keys(parts, length)?;
        // Each loop jumps around in only one array, so that the processor overlaps its cache misses.
        let mut probes: Vec<u32> = Vec::with_capacity(length);
        for (_, start, end) in &sorted {
            probes.extend_from_slice(places.get(*start as usize..*end as usize).expect(LISTED));
        }
        drop(places);
        let (starts, mut next) = starts_of_places(&probes, keys.len());
        for place in &mut probes {
            if let Some(next) = next.get_mut(*place as usize) {
                *place = *next;
                *next += 1;
            }
        }
        // At first, these have the position of a list in the high half, and a row in the low half.
        let mut times = vec![0_i64; starts.last().map_or(0, |end| *end as usize)];
        let mut probes = probes.into_iter();
        for ((_, start, end), list) in sorted.iter().zip(0_i64..) {
            for (row, probe) in (*start..*end).zip(probes.by_ref()) {
                // `NO_KEY` is beyond all probes.
                if let Some(word) = times.get_mut(probe as usize) {
                    *word = (list << u32::BITS) | i64::from(row);
                }
            }
        }
        let rows: Vec<u32> = times.iter().map(|word| *word as u32).collect();
        let of_lists: Vec<i64> = sorted.iter().map(|(time, ..)| *time).collect();
        for word in &mut times {
            *word = *of_lists.get((*word >> u32::BITS) as u32 as usize).expect(LISTED);
        }
        Ok(Self { keys, starts, times, rows })
    }

    /// Returns the number of probes.
    pub fn len(&self) -> usize {
        self.rows.len()
    }

    /// Returns true if there are no probes.
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Returns the distinct keys.
    pub fn keys(&self) -> &KeyTable {
        &self.keys
    }

    /// Returns the input row of each probe.
    pub fn rows(&self) -> &[u32] {
        &self.rows
    }

    /// Returns the time of each probe in microseconds.
    pub fn times(&self) -> &[i64] {
        &self.times
    }

    /// Returns the whole spine as a part.
    pub fn whole(&self) -> SpinePart<'_> {
        SpinePart { spine: self, keys: 0..self.keys.len() }
    }

    /// Returns the probes whose keys are in a range of buckets, end exclusive.
    pub fn buckets(&self, buckets: Range<u16>) -> SpinePart<'_> {
        let start = self.keys.first_of_bucket(buckets.start);
        let end = self.keys.first_of_bucket(buckets.end).max(start);
        SpinePart { spine: self, keys: start..end }
    }

    /// Returns the probes of the key at a position.
    pub(super) fn probes_of(&self, position: usize) -> Range<usize> {
        self.start_of(position)..self.start_of(position + 1)
    }

    /// Returns the times of some probes.
    pub(super) fn times_of(&self, probes: Range<usize>) -> &[i64] {
        self.times.get(probes).expect("invariant: every probe has a time")
    }

    /// Returns the first probe of the key at a position. Behind the last key, this is the number of probes.
    fn start_of(&self, position: usize) -> usize {
        let start = self.starts.get(position);
        *start.expect("invariant: there is a start for each key, and one more") as usize
    }
}

impl<'a> SpinePart<'a> {
    /// Returns the whole spine.
    pub fn spine(&self) -> &'a Spine {
        self.spine
    }

    /// Returns the positions of the keys in the spine.
    pub fn keys(&self) -> Range<usize> {
        self.keys.clone()
    }

    /// Returns the positions of the probes in the spine.
    pub fn probes(&self) -> Range<usize> {
        self.spine.start_of(self.keys.start)..self.spine.start_of(self.keys.end)
    }

    /// Returns each key with the times of its probes, in the order of the probes.
    pub fn times_of_keys(&self) -> impl Iterator<Item = (KeyRef<'a>, &'a [i64])> + use<'a> {
        let Self { spine, keys } = self.clone();
        keys.filter_map(move |key| Some((spine.keys.get(key)?, spine.times_of(spine.probes_of(key)))))
    }

    /// Returns the input row of each probe.
    pub fn rows(&self) -> &'a [u32] {
        self.spine.rows.get(self.probes()).expect("invariant: every probe has a row")
    }

    /// Returns the time of each probe in microseconds.
    pub fn times(&self) -> &'a [i64] {
        self.spine.times_of(self.probes())
    }
}

/// Returns the distinct keys in their order, and the [`places_of_rows`]. There must be as many rows as `times`.
fn sort_keys(parts: &[&SpineKeys], times: usize) -> Result<(KeyTable, Vec<u32>)> {
    let rows = parts.iter().map(|part| part.rows.len()).sum::<usize>();
    if rows != times {
        return Err(Error::Invalid(format!(
            "a spine must have as many times as keys; found {rows} keys and {times} times"
        )));
    }
    let mut distinct = DistinctKeys::default();
    let numbers = parts.iter().map(|part| distinct.numbers_of(part.distinct.keys().iter()));
    let numbers = numbers.collect::<Vec<Vec<u32>>>();
    let groups = KeyGroups::of(distinct.keys())?;
    let places = places_of_rows(parts, &numbers, &groups.rows);
    Ok((groups.keys, places))
}

/// Returns the place of the key of each row among the sorted keys, or [`NO_KEY`]. `numbers` are the numbers of the keys of each
/// part, and `sorted` are all numbers in the order of the keys.
fn places_of_rows(parts: &[&SpineKeys], numbers: &[Vec<u32>], sorted: &[u32]) -> Vec<u32> {
    let mut place_of = vec![NO_KEY; sorted.len()];
    for (place, number) in (0..).zip(sorted) {
        *place_of.get_mut(*number as usize).expect(DISTINCT) = place;
    }
    let mut places = Vec::with_capacity(parts.iter().map(|part| part.rows.len()).sum());
    for (part, numbers) in parts.iter().zip(numbers) {
        let of_part: Vec<u32> =
            numbers.iter().map(|number| *place_of.get(*number as usize).expect(DISTINCT)).collect();
        places.extend(part.rows.iter().map(|key| of_part.get(*key as usize).copied().unwrap_or(NO_KEY)));
    }
    places
}

/// Counts the rows of each place, of which there is one for each of the `keys`. Returns where each place starts, once with the end of the
/// last one and once without.
fn starts_of_places(places: &[u32], keys: usize) -> (Vec<u32>, Vec<u32>) {
    let mut next = vec![0_u32; keys];
    for place in places {
        if let Some(rows) = next.get_mut(*place as usize) {
            *rows += 1;
        }
    }
    let mut starts = Vec::with_capacity(keys + 1);
    let mut start = 0;
    for rows in &mut next {
        starts.push(start);
        start += std::mem::replace(rows, start);
    }
    starts.push(start);
    (starts, next)
}

/// Puts the time and the number of each row behind those of the places before, in the order of `times`. Returns where each place starts,
/// and finally the end.
fn group_by_place(places: &[u32], times: &[(TimestampUs, u32)], keys: usize) -> (Vec<u32>, Vec<(i64, u32)>) {
    let (starts, mut next) = starts_of_places(places, keys);
    let mut probes = vec![(0, 0); starts.last().map_or(0, |end| *end as usize)];
    for (time, row) in times {
        let place = *places.get(*row as usize).expect("invariant: there are as many keys as times");
        if let Some(next) = next.get_mut(place as usize) {
            *probes.get_mut(*next as usize).expect("invariant: every row was counted") = (time.0, *row);
            *next += 1;
        }
    }
    (starts, probes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_are_sorted_like_their_rows() {
        let mut keys = SpineKeys::default();
        for key in [Some("b"), None, Some("b"), Some("a"), Some("b"), Some("a"), Some("b"), None] {
            keys.push_key(key.map(str::as_bytes)).expect("few");
        }
        let lists = [(5, 3_usize), (9, 0), (-2, 2), (5, 3)].map(|(time, rows)| (TimestampUs(time), rows));
        let times = SpineTimes::new(&[5, 5, 5, -2, -2, 5, 5, 5].map(TimestampUs)).expect("few");
        let expected = Spine::of(&[&keys], &times).expect("as many times as keys");
        let found = Spine::of_lists(&[&keys], lists.into_iter()).expect("as many times as keys");
        assert_eq!((found.keys(), &found.starts), (expected.keys(), &expected.starts));
        assert_eq!((found.times(), found.rows()), (expected.times(), expected.rows()));
        assert!(Spine::of_lists(&[&keys], lists.into_iter().skip(1)).is_err(), "a list is missing");
        assert!(Spine::of_lists(&[], std::iter::empty()).expect("no rows").is_empty());
    }

    #[test]
    fn rows_are_sorted_alike_in_one_part_and_in_several() {
        let keys = [Some("b"), Some("a"), None, Some("b"), Some("c"), Some("a"), Some("b"), None];
        let mut times = SpineTimes::new(&[5, 2, 9, 1, 7, 2, 5, 0].map(TimestampUs)).expect("few");
        let spine = |lengths: &[usize], times: &SpineTimes| {
            let mut keys = keys.iter();
            let parts = lengths.iter().map(|length| {
                let mut part = SpineKeys::default();
                for key in keys.by_ref().take(*length) {
                    part.push_key(key.map(str::as_bytes)).expect("few");
                }
                part
            });
            let parts: Vec<SpineKeys> = parts.collect();
            Spine::of(&parts.iter().collect::<Vec<_>>(), times)
        };
        let whole = spine(&[8], &times).expect("as many times as keys");
        let mut answered: Vec<(&str, i64, u32)> = Vec::new();
        for (position, key) in whole.keys().iter().enumerate() {
            for probe in whole.probes_of(position) {
                let key = std::str::from_utf8(key.bytes).expect("text");
                answered.push((key, whole.times()[probe], whole.rows()[probe]));
            }
        }
        // Their order depends on the buckets of the keys.
        answered.sort_unstable();
        let expected = [("a", 2, 1), ("a", 2, 5), ("b", 1, 3), ("b", 5, 0), ("b", 5, 6), ("c", 7, 4)];
        assert_eq!(answered, expected);
        assert!(spine(&[7], &times).is_err(), "a key is missing");
        times.sort();
        for lengths in [&[8][..], &[4, 4], &[1, 0, 6, 1]] {
            let parts = spine(lengths, &times).expect("as many times as keys");
            assert_eq!(parts.keys(), whole.keys());
            assert_eq!((parts.times(), parts.rows()), (whole.times(), whole.rows()));
            assert_eq!(parts.starts, whole.starts);
        }
    }
}
