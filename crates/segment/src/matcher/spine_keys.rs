//! The keys of consecutive rows of a spine.
//!
//! Spines usually have many rows per key, and several views can share key columns. So the values of each column are numbered once, and
//! a key is a combination of these numbers. Only distinct keys are encoded, and hashed for their buckets.

use std::{collections::HashMap, convert::identity, hash::Hash};

use arrow::{
    array::{Array, ArrayRef, AsArray},
    datatypes::Int64Type,
};
use foldhash::quality::RandomState;
use lineate_types::{Bucket, EntityKey, KeyType, KeyValue};

use crate::{
    Error, Result,
    run::{EncodedKeys, KeyRef, distinct_keys::DistinctKeys},
    schema::EntityKeys,
    text_numbers::TextNumbers,
};

/// The number for rows with a null key. There are fewer than `u32::MAX` rows.
pub(super) const NO_KEY: u32 = u32::MAX;

/// The numbers of values, in order of first occurrence. They do not depend on the hashes, which differ from process to process,
/// so that labels cannot be chosen to collide.
type Numbers<T> = HashMap<T, u32, RandomState>;

/// The values of a key column of consecutive rows, which are numbered.
#[derive(Debug)]
pub struct NumberedColumn<'a> {
    /// The distinct values, in the order of their numbers.
    values: Vec<KeyValue<'a>>,
    /// For each row, the number of its value, or [`NO_KEY`] if it is null.
    rows: Vec<u32>,
}

/// The keys of consecutive rows of a spine. Several threads can each encode a part of the rows.
#[derive(Debug, Default)]
pub struct SpineKeys {
    pub(super) distinct: DistinctKeys,
    /// For each row, the number of its key, or [`NO_KEY`].
    pub(super) rows: Vec<u32>,
}

impl<'a> NumberedColumn<'a> {
    /// Numbers the values of some arrays, whose rows follow each other.
    ///
    /// # Errors
    /// An array does not have the canonical Arrow type.
    pub fn new(arrays: impl IntoIterator<Item = &'a ArrayRef>, key_type: KeyType) -> Result<Self> {
        let mut column = Self { values: Vec::new(), rows: Vec::new() };
        let mut texts = TextNumbers::<&'a [u8]>::default();
        let mut integers: Numbers<i64> = Numbers::default();
        let mut others: Numbers<KeyValue<'a>> = Numbers::default();
        for array in arrays {
            let keys = EntityKeys::new(&[(array, key_type)])?;
            column.rows.reserve(array.len());
            // The usual types have loops of their own, because a `KeyValue` is slow to hash and to compare.
            match key_type {
                KeyType::String => {
                    let values = array.as_string::<i32>().iter();
                    column.add(values, |text: &'a str| texts.number_of(text.as_bytes()), KeyValue::String);
                }
                KeyType::Int64 => {
                    let values = array.as_primitive::<Int64Type>().iter();
                    column.add(values, |integer| number_in(&mut integers, integer), KeyValue::Int64);
                }
                _ => column.add(keys.first_column(), |value| number_in(&mut others, value), identity),
            }
        }
        Ok(column)
    }

    /// Adds the values of the next rows. `number_of` must return the next number for a new value.
    fn add<T: Copy>(
        &mut self,
        values: impl Iterator<Item = Option<T>>,
        mut number_of: impl FnMut(T) -> u32,
        key_value: impl Fn(T) -> KeyValue<'a>,
    ) {
        for value in values {
            let number = value.map_or(NO_KEY, &mut number_of);
            if number as usize == self.values.len() {
                self.values.extend(value.map(&key_value));
            }
            self.rows.push(number);
        }
    }

    /// Returns the value of a row, which must exist and not be null.
    fn value(&self, row: usize) -> KeyValue<'a> {
        let number = self.rows.get(row).and_then(|number| self.values.get(*number as usize));
        *number.expect("invariant: a row with a key has all its values")
    }
}

impl SpineKeys {
    /// Encodes the keys of some rows. `columns` are their key columns in declared order.
    ///
    /// # Errors
    /// A key is too long.
    pub fn of(columns: &[&NumberedColumn<'_>]) -> Result<Self> {
        let mut numbered = columns.iter().map(|column| &column.rows);
        let first = numbered.next().cloned().unwrap_or_default();
        let rows = numbered.fold(first, |rows, column| combine(&rows, column));
        let (mut keys, mut bytes) = (EncodedKeys::default(), Vec::new());
        for (row, number) in rows.iter().enumerate() {
            // A new key has the next number.
            if *number as usize == keys.len() {
                bytes.clear();
                EntityKey::encode_into(columns.iter().map(|column| column.value(row)), &mut bytes)?;
                keys.push(KeyRef { bucket: Bucket::of_key(&bytes), bytes: &bytes });
            }
        }
        let mut distinct = DistinctKeys::default();
        distinct.numbers_of(keys.iter());
        Ok(Self { distinct, rows })
    }

    /// The keys of some rows for an entity without key columns. They are all the same.
    ///
    /// # Errors
    /// There are more than `u32::MAX` rows.
    pub fn without_columns(rows: usize) -> Result<Self> {
        let (key, mut keys) = (EntityKey::encode(&[])?, Self::default());
        (0..rows).try_for_each(|_| keys.push_key(Some(key.as_bytes())))?;
        Ok(keys)
    }

    /// Adds the next row, given the canonical bytes of its key. `None` is a null key.
    ///
    /// # Errors
    /// There are more than `u32::MAX` rows.
    pub fn push_key(&mut self, key: Option<&[u8]>) -> Result<()> {
        row_number(self.rows.len())?;
        let number = key.map_or(NO_KEY, |bytes| self.distinct.number_of(bytes, || Bucket::of_key(bytes)));
        self.rows.push(number);
        Ok(())
    }
}

/// Numbers the combinations of two numbers in each row. A row without one of them has none.
fn combine(first: &[u32], second: &[u32]) -> Vec<u32> {
    let mut numbers: Numbers<u64> = Numbers::default();
    let rows = first.iter().zip(second).map(|(first, second)| match (*first, *second) {
        (NO_KEY, _) | (_, NO_KEY) => NO_KEY,
        (first, second) => number_in(&mut numbers, (u64::from(first) << u32::BITS) | u64::from(second)),
    });
    rows.collect()
}

/// Returns the number of a value, and adds it if it is new.
#[inline]
fn number_in<T: Hash + Eq>(numbers: &mut Numbers<T>, value: T) -> u32 {
    let next = numbers.len() as u32;
    *numbers.entry(value).or_insert(next)
}

/// Checks that rows can be counted in 32 bits.
pub(super) fn row_number(row: usize) -> Result<u32> {
    u32::try_from(row).map_err(|_| Error::LimitExceeded {
        what: "rows of a run or spine",
        actual: row as u64,
        limit: u64::from(u32::MAX),
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::array::{Int64Array, StringArray};
    use lineate_types::TimestampUs;
    use proptest::prelude::*;

    use super::*;
    use crate::matcher::{Spine, SpineTimes};

    fn integer() -> impl Strategy<Value = Option<i64>> {
        prop::option::weighted(0.9, 0..4_i64)
    }

    fn text() -> impl Strategy<Value = Option<&'static str>> {
        prop::option::weighted(
            0.9,
            prop::sample::select(vec!["", "\0", "a", "ab", "b", "a long key", "a long one"]),
        )
    }

    /// Splits an array into some with so many rows each, at most.
    fn split(array: &ArrayRef, rows: usize) -> Vec<ArrayRef> {
        let starts = (0..array.len()).step_by(rows);
        starts.map(|start| array.slice(start, rows.min(array.len() - start))).collect()
    }

    proptest! {
        #[test]
        fn keys_of_columns_are_those_of_their_rows(
            rows in prop::collection::vec((integer(), text()), 0..60),
            array_rows in 1..70_usize,
        ) {
            let integers: Int64Array = rows.iter().map(|(integer, _)| *integer).collect();
            let texts: StringArray = rows.iter().map(|(_, text)| *text).collect();
            let (integers, texts): (ArrayRef, ArrayRef) = (Arc::new(integers), Arc::new(texts));
            let (integer, text) = ((&integers, KeyType::Int64), (&texts, KeyType::String));
            let times: Vec<TimestampUs> = (0..rows.len() as i64).map(|row| TimestampUs(row % 7)).collect();
            for columns in [vec![integer], vec![text], vec![text, integer], vec![text, integer, text]] {
                let arrays: Vec<Vec<ArrayRef>> =
                    columns.iter().map(|(array, _)| split(array, array_rows)).collect();
                let numbered = arrays.iter().zip(&columns);
                let numbered = numbered.map(|(arrays, (_, key_type))| NumberedColumn::new(arrays, *key_type));
                let numbered = numbered.collect::<Result<Vec<_>>>().expect("canonical");
                let keys = SpineKeys::of(&numbered.iter().collect::<Vec<_>>()).expect("short");
                let found = Spine::of(&[&keys], &SpineTimes::new(&times).expect("few"));
                let found = found.expect("as many times as keys");
                let expected = EntityKeys::new(&columns).expect("canonical").all().expect("short");
                let expected = Spine::new(&expected, &times).expect("as many times as keys");
                prop_assert_eq!(found.keys(), expected.keys());
                prop_assert_eq!((found.times(), found.rows()), (expected.times(), expected.rows()));
            }
        }
    }
}
