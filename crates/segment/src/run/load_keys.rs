//! The keys of a bulk load.
//!
//! Most rows have a key that earlier rows had. So a [`KeyEncoder`] numbers the first keys, and a row only gets the number of its key. The
//! key is found once per row, and its bucket is computed once per key.

use arrow::array::RecordBatch;
use lineate_types::{Bucket, limits};

use super::{
    EncodedKeys, HashedKey, KeyRef,
    distinct_keys::DistinctKeys,
    encoded_keys::{encode_key, key_columns},
};
use crate::{Result, schema::ViewSchema};

/// Finds the keys of one batch after the other. It remembers the first keys of the load.
#[derive(Debug)]
pub struct KeyEncoder {
    known: DistinctKeys,
    /// For each known key, its number among those of its range of buckets.
    in_ranges: Vec<u32>,
    /// The number of known keys of each range.
    of_ranges: [u32; limits::BUCKET_RANGES as usize],
    /// The known keys as integers, if they have a single column of integers. Otherwise, this is empty.
    integers: Vec<i64>,
    /// The known key that was found last.
    last: u32,
    /// The memory use up to which keys are remembered.
    most_bytes: usize,
}

/// The keys of a batch, in row order. The encoder has the bytes of those that it remembers.
#[derive(Debug)]
pub struct BatchKeys {
    places: Vec<Place>,
    /// The keys that the encoder does not remember.
    others: EncodedKeys,
}

/// Where the key of a row is.
#[derive(Debug, Clone, Copy)]
enum Place {
    /// The number of a known key of the encoder.
    Known(u32),
    /// A position in [`BatchKeys::others`].
    Other(u32),
}

/// The key of a row to sort.
#[derive(Debug, Clone, Copy)]
pub struct RowKey<'k> {
    keys: &'k EncodedKeys,
    /// The position of the key in `keys`.
    position: usize,
    number: Option<u32>,
}

/// The default memory use up to which an encoder remembers more keys.
const KNOWN_BYTES: usize = 16 * 1024 * 1024;

impl Default for KeyEncoder {
    fn default() -> Self {
        Self::remembering(KNOWN_BYTES)
    }
}

impl KeyEncoder {
    /// Creates an encoder that remembers keys until they use some bytes of memory.
    fn remembering(most_bytes: usize) -> Self {
        Self {
            known: DistinctKeys::default(),
            in_ranges: Vec::new(),
            of_ranges: [0; limits::BUCKET_RANGES as usize],
            integers: Vec::new(),
            last: 0,
            most_bytes,
        }
    }

    /// Finds the keys of a canonical batch. All batches must be of the same view version.
    ///
    /// # Errors
    /// The batch is not canonical, or a key is too long.
    pub fn encode(&mut self, batch: &RecordBatch, schema: &ViewSchema) -> Result<BatchKeys> {
        // No key is null, so either all known keys are integers, or none.
        schema.check(batch)?;
        let columns = key_columns(batch, schema)?;
        let integers = columns.integers();
        let mut keys =
            BatchKeys { places: Vec::with_capacity(batch.num_rows()), others: EncodedKeys::default() };
        let mut bytes = Vec::new();
        for row in 0..batch.num_rows() {
            let integer = integers.and_then(|integers| integers.get(row)).copied();
            let likely = integer.and_then(|integer| self.likely(|number| self.is_integer(number, integer)));
            let number = if likely.is_some() {
                likely
            } else {
                bytes.clear();
                encode_key(&columns, row, &mut bytes)?;
                self.number_of(&bytes, integer)
            };
            keys.places.push(match number {
                Some(number) => {
                    self.last = number;
                    Place::Known(number)
                }
                None => {
                    let position = keys.others.len() as u32;
                    keys.others.push(KeyRef { bucket: Bucket::of_key(&bytes), bytes: &bytes });
                    Place::Other(position)
                }
            });
        }
        Ok(keys)
    }

    /// Returns the buckets of the keys of a batch, in row order.
    pub fn buckets(&self, keys: &BatchKeys) -> impl Iterator<Item = Bucket> {
        keys.places.iter().map(move |place| {
            let (keys, position) = self.entry(keys, *place);
            *keys.buckets().get(position).expect("invariant: every place has a key")
        })
    }

    /// Returns the key of a row of a batch, for a sorter that may get all rows of the load.
    pub fn key<'k>(&'k self, keys: &'k BatchKeys, row: usize) -> RowKey<'k> {
        self.row_key(keys, row, |number| number)
    }

    /// Returns the key of a row of a batch, for a sorter that only gets rows of one range of buckets. Its numbers are smaller than those
    /// of [`Self::key`].
    pub fn key_of_range<'k>(&'k self, keys: &'k BatchKeys, row: usize) -> RowKey<'k> {
        let in_range = |number: u32| self.in_ranges.get(number as usize);
        self.row_key(keys, row, |number| *in_range(number).expect("invariant: every known key is in a range"))
    }

    fn row_key<'k>(&'k self, keys: &'k BatchKeys, row: usize, number: impl Fn(u32) -> u32) -> RowKey<'k> {
        let place = *keys.places.get(row).expect("invariant: every row has a key");
        let number = match place {
            Place::Known(known) => Some(number(known)),
            Place::Other(_) => None,
        };
        let (keys, position) = self.entry(keys, place);
        RowKey { keys, position, number }
    }

    /// Returns the keys that contain the one at a place, and its position there.
    fn entry<'k>(&'k self, keys: &'k BatchKeys, place: Place) -> (&'k EncodedKeys, usize) {
        match place {
            Place::Known(number) => (self.known.keys(), number as usize),
            Place::Other(position) => (&keys.others, position as usize),
        }
    }

    /// Returns the key that the next row probably has, if `is_it` returns true for it. Files often have the same keys in the same order
    /// again and again, or all rows of a key one after the other.
    fn likely(&self, is_it: impl Fn(usize) -> bool) -> Option<u32> {
        [self.last.saturating_add(1), self.last].into_iter().find(|number| is_it(*number as usize))
    }

    fn is_integer(&self, number: usize, integer: i64) -> bool {
        self.integers.get(number) == Some(&integer)
    }

    fn is_key(&self, number: usize, bytes: &[u8]) -> bool {
        self.known.keys().get(number).is_some_and(|key| key.bytes == bytes)
    }

    /// Returns the number of a key that is not a [likely](Self::likely) integer. Returns `None` if it is new and there is no space for it.
    fn number_of(&mut self, bytes: &[u8], integer: Option<i64>) -> Option<u32> {
        if integer.is_none()
            && let Some(likely) = self.likely(|number| self.is_key(number, bytes))
        {
            return Some(likely);
        }
        let key = HashedKey::of(bytes);
        if let Some(known) = self.known.find(key) {
            return Some(known);
        }
        if self.known.memory_bytes() >= self.most_bytes {
            return None;
        }
        let bucket = Bucket::of_key(bytes);
        let of_range = self.of_ranges.get_mut(usize::from(bucket.range().0));
        let of_range = of_range.expect("invariant: every bucket is in one of the ranges");
        self.in_ranges.push(*of_range);
        *of_range += 1;
        self.integers.extend(integer);
        Some(self.known.add(key, bucket))
    }
}

impl<'k> RowKey<'k> {
    /// A key without a number.
    pub(super) fn new(keys: &'k EncodedKeys, position: usize) -> Self {
        Self { keys, position, number: None }
    }

    /// A small number, if the key has one. Keys with the same number are equal.
    pub(super) fn number(&self) -> Option<usize> {
        self.number.map(|number| number as usize)
    }

    /// Returns the bytes and the bucket.
    pub(super) fn get(&self) -> KeyRef<'k> {
        self.keys.get(self.position).expect("invariant: it was made for a key that exists")
    }
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeMap, sync::Arc};

    use arrow::array::{ArrayRef, BooleanArray, Int64Array, StringArray, TimestampMicrosecondArray};
    use lineate_types::{
        BucketRange, HistoryId, KeyColumn, KeyType, Name, TimestampUs, ViewDefinition, ViewId,
    };
    use proptest::prelude::*;

    use super::*;
    use crate::run::{RowSource, RunSorter, SortedRun};

    /// A view with an integer as key, or with a text and an integer.
    fn schema(has_text: bool) -> ViewSchema {
        let name = |text: &str| Name::new(text).expect("a name");
        let text = has_text.then(|| KeyColumn { name: name("t"), key_type: KeyType::String });
        let integer = KeyColumn { name: name("k"), key_type: KeyType::Int64 };
        ViewSchema::of(&ViewDefinition {
            id: ViewId(1),
            history: HistoryId(1),
            project: name("p"),
            name: name("v"),
            version: 1,
            entity: name("e"),
            keys: text.into_iter().chain([integer]).collect(),
            event_time: name("at"),
            created_time: None,
            ttl: None,
            retention: None,
            identity: None,
            computation: None,
            files: None,
            naive_times_are_utc: false,
            sources: None,
            features: Vec::new(),
        })
    }

    /// Rows with these keys. Their event times descend, and some are equal.
    fn batch(keys: &[i64], schema: &ViewSchema) -> RecordBatch {
        let texts = StringArray::from_iter_values(keys.iter().map(|key| "x".repeat(*key as usize % 3)));
        let text = (schema.keys().len() > 1).then(|| Arc::new(texts) as ArrayRef);
        let times = (0..keys.len() as i64).map(|row| -row / 2);
        let others: [ArrayRef; 3] = [
            Arc::new(Int64Array::from(keys.to_vec())),
            Arc::new(TimestampMicrosecondArray::from_iter_values(times).with_timezone("UTC")),
            Arc::new(BooleanArray::from(vec![false; keys.len()])),
        ];
        let columns = text.into_iter().chain(others).collect();
        RecordBatch::try_new(schema.arrow().clone(), columns).expect("canonical")
    }

    /// Keys in an order that repeats, with all rows of a key one after the other, or without any order.
    fn keys() -> impl Strategy<Value = Vec<i64>> {
        let pattern = prop_oneof![
            (1..40_i64, 0..200_i64)
                .prop_map(|(keys, rows)| (0..rows).map(|row| row % keys).collect::<Vec<i64>>()),
            (1..9_i64, 0..200_i64)
                .prop_map(|(rows_of_key, rows)| (0..rows).map(|row| row / rows_of_key).collect::<Vec<i64>>()),
            prop::collection::vec(0..40_i64, 0..60),
        ];
        prop::collection::vec(pattern, 0..4).prop_map(|parts: Vec<Vec<i64>>| parts.concat())
    }

    fn assert_equal(found: &SortedRun, expected: &SortedRun, schema: &ViewSchema) {
        assert_eq!(found.run_keys(), expected.run_keys());
        let rows: Vec<u32> = (0..expected.rows() as u32).collect();
        let gather = |run: &SortedRun| run.gather(&rows, schema.arrow()).expect("there");
        assert_eq!(gather(found), gather(expected));
    }

    proptest! {
        #[test]
        fn numbered_keys_are_those_of_the_rows(
            keys in keys(),
            has_text in any::<bool>(),
            batch_rows in 1..70_usize,
            most_bytes in prop_oneof![Just(0), 0..3_000_usize, Just(KNOWN_BYTES)],
        ) {
            let schema = schema(has_text);
            let mut encoder = KeyEncoder::remembering(most_bytes);
            let new_sorter = || RunSorter::new(schema.clone());
            // All rows in one sorter, and a sorter for each range; both with numbered keys and without.
            let (mut all, mut all_plain) = (new_sorter(), new_sorter());
            let mut ranges: BTreeMap<BucketRange, (RunSorter, RunSorter)> = BTreeMap::new();
            for (first, keys) in (0_i64..).step_by(batch_rows).zip(keys.chunks(batch_rows)) {
                let rows = batch(keys, &schema);
                let found = encoder.encode(&rows, &schema).expect("short");
                let expected = EncodedKeys::of(&rows, &schema).expect("short");
                prop_assert!(encoder.buckets(&found).eq(expected.buckets().iter().copied()));
                let numbered = (0..rows.num_rows()).map(|row| encoder.key(&found, row));
                prop_assert!(numbered.map(|key| key.get()).eq(expected.iter()));
                let numbered = (0..rows.num_rows()).map(|row| (encoder.key(&found, row), first + row as i64));
                all.push_keyed(&rows, numbered).expect("small");
                all_plain.push(&rows, (0..rows.num_rows()).map(|row| first + row as i64)).expect("small");
                for (row, key) in expected.iter().enumerate() {
                    let (sorter, plain) =
                        ranges.entry(key.bucket.range()).or_insert_with(|| (new_sorter(), new_sorter()));
                    let (one, ordinal) = (rows.slice(row, 1), first + row as i64);
                    let numbered = [(encoder.key_of_range(&found, row), ordinal)];
                    sorter.push_keyed(&one, numbered.into_iter()).expect("small");
                    plain.push(&one, [ordinal].into_iter()).expect("small");
                }
            }
            let both = ranges.into_values().chain([(all, all_plain)]);
            for (found, expected) in both {
                let [found, expected] =
                    [found, expected].map(|sorter| sorter.finish(TimestampUs(1)).expect("small"));
                assert_equal(&found, &expected, &schema);
            }
        }
    }
}
