//! The encoded keys of many rows in one buffer, with their buckets.

use std::ops::Range;

use arrow::array::RecordBatch;
use lineate_types::Bucket;

use super::{KeyRef, key_lookup::KEYS_AT_ONCE};
use crate::{
    Error, Result,
    schema::{EntityKeys, ViewSchema},
};

/// Keys in the order of their rows, with their buckets.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EncodedKeys {
    bytes: Vec<u8>,
    /// The end of each key in `bytes`.
    ends: Vec<usize>,
    buckets: Vec<Bucket>,
}

impl EncodedKeys {
    /// Encodes the keys of a canonical batch, in row order.
    ///
    /// # Errors
    /// A key column has another Arrow type or holds a null, or a key is too long.
    pub fn of(batch: &RecordBatch, schema: &ViewSchema) -> Result<Self> {
        Self::with_buckets(batch, schema, |keys, buckets| {
            buckets.extend(keys.iter().map(|key| Bucket::of_key(key)))
        })
    }

    /// Like [`Self::of`]. `add_buckets` gets up to [`KEYS_AT_ONCE`] keys at a time, and must add the bucket of each.
    pub(super) fn with_buckets(
        batch: &RecordBatch,
        schema: &ViewSchema,
        mut add_buckets: impl FnMut(&[&[u8]], &mut Vec<Bucket>),
    ) -> Result<Self> {
        let (columns, rows) = (key_columns(batch, schema)?, batch.num_rows());
        let (mut bytes, mut ends, mut buckets) =
            (Vec::new(), Vec::with_capacity(rows), Vec::with_capacity(rows));
        for first in (0..rows).step_by(KEYS_AT_ONCE) {
            let mut start = bytes.len();
            for row in first..rows.min(first + KEYS_AT_ONCE) {
                encode_key(&columns, row, &mut bytes)?;
                ends.push(bytes.len());
            }
            let key = |end: &usize| bytes.get(std::mem::replace(&mut start, *end)..*end).unwrap_or_default();
            add_buckets(&ends.iter().skip(first).map(key).collect::<Vec<_>>(), &mut buckets);
        }
        Ok(Self { bytes, ends, buckets })
    }

    /// Encodes the keys of some rows, in ascending order, whose buckets and total size are known. `batches` have all rows, each with the
    /// number of its first one.
    pub(super) fn of_rows(
        batches: impl Iterator<Item = (u32, RecordBatch)>,
        schema: &ViewSchema,
        mut rows: &[u32],
        buckets: &[Bucket],
        key_bytes: usize,
    ) -> Result<Self> {
        let (mut bytes, mut ends) = (Vec::with_capacity(key_bytes), Vec::with_capacity(rows.len()));
        for (first, batch) in batches {
            let (here, later) =
                rows.split_at(rows.partition_point(|row| ((row - first) as usize) < batch.num_rows()));
            let columns = key_columns(&batch, schema)?;
            for row in here {
                encode_key(&columns, (row - first) as usize, &mut bytes)?;
                ends.push(bytes.len());
            }
            rows = later;
            if rows.is_empty() {
                break;
            }
        }
        Ok(Self { bytes, ends, buckets: buckets.to_vec() })
    }

    /// Appends the key of the next row.
    pub fn push(&mut self, key: KeyRef<'_>) {
        self.bytes.extend_from_slice(key.bytes);
        self.ends.push(self.bytes.len());
        self.buckets.push(key.bucket);
    }

    /// Returns the number of keys.
    pub fn len(&self) -> usize {
        self.ends.len()
    }

    /// Returns true if there are no keys.
    pub fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    /// Returns the key of a row.
    #[inline]
    pub fn get(&self, row: usize) -> Option<KeyRef<'_>> {
        let end = *self.ends.get(row)?;
        let start = match row.checked_sub(1) {
            Some(before) => *self.ends.get(before)?,
            None => 0,
        };
        Some(KeyRef { bucket: *self.buckets.get(row)?, bytes: self.bytes.get(start..end)? })
    }

    /// Returns all keys in row order.
    pub fn iter(&self) -> impl Iterator<Item = KeyRef<'_>> {
        self.between(0, &self.ends, &self.buckets)
    }

    /// Returns the keys of a range of rows, or `None` if it is out of range.
    pub(crate) fn range(&self, rows: Range<usize>) -> Option<impl Iterator<Item = KeyRef<'_>>> {
        let start = match rows.start.checked_sub(1) {
            Some(before) => *self.ends.get(before)?,
            None => 0,
        };
        Some(self.between(start, self.ends.get(rows.clone())?, self.buckets.get(rows)?))
    }

    /// Returns consecutive keys. The first one starts at `start`.
    fn between<'k>(
        &'k self,
        start: usize,
        ends: &'k [usize],
        buckets: &'k [Bucket],
    ) -> impl Iterator<Item = KeyRef<'k>> {
        let starts = std::iter::once(start).chain(ends.iter().copied());
        starts.zip(ends).zip(buckets).map(|((start, end), bucket)| KeyRef {
            bucket: *bucket,
            bytes: self.bytes.get(start..*end).expect("invariant: each key ends where the next one starts"),
        })
    }

    /// Returns the buckets of all keys in row order.
    pub fn buckets(&self) -> &[Bucket] {
        &self.buckets
    }

    /// Returns the memory use in bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.bytes.capacity()
            + self.ends.capacity() * size_of::<usize>()
            + self.buckets.capacity() * size_of::<Bucket>()
    }
}

/// Returns the key columns of a canonical batch.
///
/// # Errors
/// A column has another Arrow type.
pub(super) fn key_columns<'a>(batch: &'a RecordBatch, schema: &ViewSchema) -> Result<EntityKeys<'a>> {
    let columns: Vec<_> =
        batch.columns().iter().zip(schema.keys()).map(|(column, key)| (column, key.key_type)).collect();
    EntityKeys::of_rows(&columns, batch.num_rows())
}

/// Appends the key of a row to `bytes`.
///
/// # Errors
/// A part of the key is null, or it is too long.
#[inline]
pub(super) fn encode_key(columns: &EntityKeys<'_>, row: usize, bytes: &mut Vec<u8>) -> Result<()> {
    match columns.encode_into(row, bytes)? {
        true => Ok(()),
        false => Err(Error::Invalid(format!("row {} has a null key", row + 1))),
    }
}
