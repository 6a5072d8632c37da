//! The keys of a bulk load.
//!
//! Most rows have a key that earlier rows had. So a [`KeyEncoder`] numbers the first keys, and a row only gets the number of its key. The
//! key is found once per row, and its bucket is computed once per key.

use arrow::array::{Array, RecordBatch};
use lineate_types::{Bucket, limits};

use super::{
    EncodedKeys, HashedKey, KeyRef,
    encoded_keys::{encode_key, key_columns},
    key_lookup::{KEYS_AT_ONCE, KeyLookup},
    word_keys::WordKeys,
};
use crate::{Result, schema::ViewSchema};

/// Finds the keys of one batch after the other. It remembers the first keys of the load.
#[derive(Debug)]
pub struct KeyEncoder {
    /// For each known key: its number, bucket and length, and then its bytes. So one read from memory gets all that a row needs.
    entries: Vec<u8>,
    /// Where the entry of each known key begins.
    offsets: KeyLookup,
    /// The known keys if they are 64-bit values. `entries` is empty then.
    words: WordKeys,
    /// The number of known keys of each range.
    of_ranges: [u32; limits::BUCKET_RANGES as usize],
    /// The memory use up to which keys are remembered.
    most_bytes: usize,
}

/// The keys of a batch, in row order.
#[derive(Debug)]
pub struct BatchKeys {
    buckets: Vec<Bucket>,
    /// The size of each key when it is encoded.
    lengths: Vec<u16>,
    /// The number of each key among the known ones of its range of buckets, or [`UNKNOWN`].
    numbers: Vec<u32>,
}

/// The key of a row to sort.
#[derive(Debug, Clone, Copy)]
pub struct RowKey<'k> {
    keys: &'k BatchKeys,
    /// The position of the key in `keys`.
    position: usize,
    number: Option<u32>,
}

/// The default memory use up to which an encoder remembers more keys.
const KNOWN_BYTES: usize = 16 * 1024 * 1024;
/// The size of a key with one 64-bit value: the version, the type and the value (`docs/formats/key.md`).
const WORD_KEY_BYTES: usize = 10;
/// The number of a key that is not remembered.
const UNKNOWN: u32 = u32::MAX;
const _: () = assert!(limits::KEY_BYTES <= u16::MAX as usize, "an entry has two bytes for the length");

impl Default for KeyEncoder {
    fn default() -> Self {
        Self::remembering(KNOWN_BYTES)
    }
}

impl KeyEncoder {
    /// Creates an encoder that remembers keys until they use some bytes of memory.
    fn remembering(most_bytes: usize) -> Self {
        let of_ranges = [0; limits::BUCKET_RANGES as usize];
        let words = WordKeys::new(most_bytes);
        Self { entries: Vec::new(), offsets: KeyLookup::default(), words, of_ranges, most_bytes }
    }

    /// Finds the keys of a canonical batch. All batches must be of the same view version.
    ///
    /// # Errors
    /// The batch is not canonical, or a key is too long.
    pub fn encode(&mut self, batch: &RecordBatch, schema: &ViewSchema) -> Result<BatchKeys> {
        schema.check(batch)?;
        if let Some([column]) = batch.columns().get(schema.key_columns())
            && column.data_type().primitive_width() == Some(size_of::<u64>())
            && let [values] = column.to_data().buffers()
        {
            return self.encode_words(values.typed_data(), batch, schema);
        }
        let mut numbers = Vec::with_capacity(batch.num_rows());
        let keys = EncodedKeys::with_buckets(batch, schema, |keys, buckets| {
            let keys: Vec<HashedKey<'_>> = keys.iter().map(|bytes| HashedKey::of(bytes)).collect();
            let found = self.offsets.find_most(&keys, |offset| entry(&self.entries, offset).1.bytes);
            for (offset, key) in found.into_iter().zip(keys) {
                let (number, bucket) = match offset {
                    Some(offset) => self.known(offset),
                    None => self.find_or_add(key),
                };
                numbers.push(number);
                buckets.push(bucket);
            }
        })?;
        Ok(BatchKeys { numbers, ..BatchKeys::without_numbers(&keys) })
    }

    /// Like [`Self::encode`], if these are the values of the only key column. Only the keys that are not known are encoded.
    fn encode_words(
        &mut self,
        values: &[u64],
        batch: &RecordBatch,
        schema: &ViewSchema,
    ) -> Result<BatchKeys> {
        let (columns, rows) = (key_columns(batch, schema)?, values.len());
        let (mut numbers, mut buckets) = (Vec::with_capacity(rows), Vec::with_capacity(rows));
        let (mut missing, mut bytes) = (Vec::with_capacity(KEYS_AT_ONCE), Vec::new());
        for some in values.chunks(KEYS_AT_ONCE) {
            self.words.prefetch(some);
            for value in some {
                let (number, bucket) = self.words.find(*value).unwrap_or((UNKNOWN, Bucket(0)));
                if number == UNKNOWN {
                    encode_key(&columns, numbers.len(), &mut bytes)?;
                    missing.push((numbers.len(), *value));
                }
                numbers.push(number);
                buckets.push(bucket);
            }
            let of_missing = bytes.chunks(WORD_KEY_BYTES).map(Bucket::of_key);
            for ((row, value), bucket) in missing.drain(..).zip(of_missing) {
                let found = numbers.get_mut(row).zip(buckets.get_mut(row));
                let (of_row, bucket_of_row) = found.expect("invariant: the row was added");
                (*of_row, *bucket_of_row) = (self.find_or_add_word(value, bucket), bucket);
            }
            bytes.clear();
        }
        Ok(BatchKeys { buckets, lengths: vec![WORD_KEY_BYTES as u16; rows], numbers })
    }

    /// Like [`Self::find_or_add`], for a key that is a 64-bit value.
    #[inline]
    fn find_or_add_word(&mut self, value: u64, bucket: Bucket) -> u32 {
        if let Some((number, _)) = self.words.find(value) {
            return number;
        }
        let number = *self.keys_of_range(bucket);
        if self.words.add(value, number, bucket) { self.next_number(bucket) } else { UNKNOWN }
    }

    /// Returns the number for a new key.
    fn next_number(&mut self, bucket: Bucket) -> u32 {
        let of_range = self.keys_of_range(bucket);
        std::mem::replace(of_range, *of_range + 1)
    }

    /// The number of known keys in the range of a bucket.
    fn keys_of_range(&mut self, bucket: Bucket) -> &mut u32 {
        let of_range = self.of_ranges.get_mut(usize::from(bucket.range().0));
        of_range.expect("invariant: every bucket is in one of the ranges")
    }

    /// Returns the number and the bucket in an entry.
    fn known(&self, offset: u32) -> (u32, Bucket) {
        let (number, key) = entry(&self.entries, offset);
        (number, key.bucket)
    }

    /// Returns the number and the bucket of a key that is probably new. Remembers it if there is space for it.
    fn find_or_add(&mut self, key: HashedKey<'_>) -> (u32, Bucket) {
        let bucket = Bucket::of_key(key.bytes());
        // A sorter does not mind if a known key comes without its number.
        if self.entries.capacity() + self.offsets.bytes() >= self.most_bytes {
            return (UNKNOWN, bucket);
        }
        if let Some(offset) = self.offsets.find(key, |offset| entry(&self.entries, offset).1.bytes) {
            return self.known(offset);
        }
        let (bytes, number, offset) = (key.bytes(), self.next_number(bucket), self.entries.len() as u32);
        self.entries.extend(number.to_le_bytes());
        self.entries.extend(bucket.0.to_le_bytes());
        self.entries.extend((bytes.len() as u16).to_le_bytes());
        self.entries.extend_from_slice(bytes);
        self.offsets.insert(key, offset, |offset| entry(&self.entries, offset).1.bytes);
        (number, bucket)
    }
}

/// Returns the number and the key of the entry at an offset.
#[inline]
fn entry(entries: &[u8], offset: u32) -> (u32, KeyRef<'_>) {
    let entry = || {
        let (&[n0, n1, n2, n3, b0, b1, l0, l1], rest) =
            entries.get(offset as usize..)?.split_first_chunk()?;
        let bytes = rest.get(..usize::from(u16::from_le_bytes([l0, l1])))?;
        Some((
            u32::from_le_bytes([n0, n1, n2, n3]),
            KeyRef { bucket: Bucket(u16::from_le_bytes([b0, b1])), bytes },
        ))
    };
    entry().expect("invariant: offsets are those of whole entries")
}

impl BatchKeys {
    /// Keys of which none has a number.
    pub(super) fn without_numbers(keys: &EncodedKeys) -> Self {
        let lengths = keys.iter().map(|key| key.bytes.len() as u16).collect();
        Self { buckets: keys.buckets().to_vec(), lengths, numbers: vec![UNKNOWN; keys.len()] }
    }

    /// Returns the buckets of the keys, in row order.
    pub fn buckets(&self) -> impl Iterator<Item = Bucket> {
        self.buckets.iter().copied()
    }

    /// Returns the key of a row, for a sorter that may get all rows of the load.
    pub fn key(&self, row: usize) -> RowKey<'_> {
        let key = self.key_of_range(row);
        let range = u32::from(key.bucket_and_bytes().0.range().0);
        RowKey { number: key.number.map(|number| number * u32::from(limits::BUCKET_RANGES) + range), ..key }
    }

    /// Returns the key of a row, for a sorter that only gets rows of one range of buckets. Its numbers are smaller than those of
    /// [`Self::key`].
    #[inline]
    pub fn key_of_range(&self, row: usize) -> RowKey<'_> {
        let number = *self.numbers.get(row).expect("invariant: every row has a key");
        RowKey { keys: self, position: row, number: (number != UNKNOWN).then_some(number) }
    }
}

impl RowKey<'_> {
    /// A small number, if the key has one. Keys with the same number are equal.
    #[inline]
    pub(super) fn number(&self) -> Option<usize> {
        self.number.map(|number| number as usize)
    }

    /// Returns the bucket, and the size of the encoded key.
    #[inline]
    pub(super) fn bucket_and_bytes(&self) -> (Bucket, usize) {
        let found = self.keys.buckets.get(self.position).zip(self.keys.lengths.get(self.position));
        let (bucket, length) = found.expect("invariant: it was made for a key that exists");
        (*bucket, usize::from(*length))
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
            revision: lineate_types::Revision::FIRST,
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
                prop_assert!(found.buckets().eq(expected.buckets().iter().copied()));
                let numbered = (0..rows.num_rows()).map(|row| found.key(row));
                let described = expected.iter().map(|key| (key.bucket, key.bytes.len()));
                prop_assert!(numbered.map(|key| key.bucket_and_bytes()).eq(described));
                let numbered = (0..rows.num_rows()).map(|row| (found.key(row), first + row as i64));
                all.push_keyed(&rows, numbered).expect("small");
                all_plain.push(&rows, (0..rows.num_rows()).map(|row| first + row as i64)).expect("small");
                for (row, key) in expected.iter().enumerate() {
                    let (sorter, plain) =
                        ranges.entry(key.bucket.range()).or_insert_with(|| (new_sorter(), new_sorter()));
                    let (one, ordinal) = (rows.slice(row, 1), first + row as i64);
                    let numbered = [(found.key_of_range(row), ordinal)];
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
