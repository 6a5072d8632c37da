//! Runs: rows of one history in the order of (bucket, key bytes, rank).
//!
//! Rows arrive with commands ([`PreparedRows`], which are linked into an [`OpenRun`]) or in bulk ([`RunSorter`]). Both
//! become a [`SortedRun`], which is written as a segment. For matching, all of them provide [`RunKeys`].

pub(crate) mod batches;
pub(crate) mod distinct_keys;
mod encoded_keys;
pub(crate) mod group;
mod key_hash;
mod key_lookup;
mod key_table;
mod keys;
mod load_keys;
mod open;
mod prepared;
mod rank_columns;
mod sorted;
mod sorter;
mod word_keys;

use std::{ops::Range, sync::Arc};

use arrow::{
    array::RecordBatch,
    datatypes::{FieldRef, SchemaRef},
};

use crate::{Result, segment::TimeRange};

pub use batches::{batch_bytes, column_bytes, take_rows};
pub use encoded_keys::EncodedKeys;
pub use key_hash::HashedKey;
pub use key_table::{KeyRef, KeyTable};
pub use keys::{CommitTimes, CreatedTimes, RowTimes, RunKeys, WantedTimes};
pub use load_keys::{BatchKeys, KeyEncoder, RowKey};
pub use open::{OpenRun, PartCommit, RunPart, UnsortedRun};
pub use prepared::{KeyedRow, PreparedRows};
pub use sorted::SortedRun;
pub use sorter::RunSorter;

/// A sorted run in memory or in a segment. Matching reads its keys, then the columns of the winning rows.
pub trait RowSource: Send + Sync {
    /// The keys and times of the whole run.
    ///
    /// # Errors
    /// The run cannot be read.
    fn keys(&self) -> Result<Arc<RunKeys>>;

    /// The keys and times of at least the rows in a range of buckets, end exclusive. This allows matching one range at
    /// a time, without the keys of the whole run in memory. A run in memory returns all of them.
    ///
    /// # Errors
    /// The run cannot be read.
    fn keys_in(&self, buckets: Range<u16>) -> Result<Arc<RunKeys>> {
        let _ = buckets;
        self.keys()
    }

    /// Returns the keys and at least the wanted times of at least the rows of some keys, which must be distinct and in ascending
    /// order. This reads little if there are few keys. A run in memory returns everything.
    ///
    /// # Errors
    /// The run cannot be read.
    fn keys_for(&self, keys: &[KeyRef<'_>], wanted: WantedTimes<'_>) -> Result<Arc<RunKeys>> {
        let _ = (keys, wanted);
        self.keys()
    }

    /// Leaves out some of the ascending keys that the run lacks. This is for callers that ask often, and mostly for new keys.
    fn possible_keys<'k>(&self, keys: &[KeyRef<'k>]) -> Vec<KeyRef<'k>> {
        keys.to_vec()
    }

    /// Returns the rows of each of some keys, which must be distinct and in ascending order. The range of a missing key is empty.
    ///
    /// # Errors
    /// The run cannot be read.
    fn key_rows(&self, keys: &[KeyRef<'_>]) -> Result<Vec<Range<u32>>> {
        Ok(self.keys()?.key_rows(keys))
    }

    /// Returns exactly the keys in a range of buckets, and the rows of each. A segment reads only its key index.
    ///
    /// # Errors
    /// The run cannot be read.
    fn keys_with_rows(&self, buckets: Range<u16>) -> Result<(KeyTable, Vec<Range<u32>>)> {
        let held = self.keys_in(buckets.clone())?;
        let positions = held.keys().first_of_bucket(buckets.start)..held.keys().first_of_bucket(buckets.end);
        let mut keys = KeyTable::with_capacity(positions.len());
        positions
            .clone()
            .filter_map(|position| held.keys().get(position))
            .try_for_each(|key| keys.push(key))?;
        Ok((keys, positions.map(|position| held.rows_in_run(position)).collect()))
    }

    /// Returns at least the wanted times of exactly some rows. The ranges must not be empty, and be in ascending order.
    ///
    /// # Errors
    /// A row does not exist, or the run cannot be read.
    fn row_times(&self, rows: &[Range<u32>], wanted: WantedTimes<'_>) -> Result<RowTimes> {
        let _ = wanted;
        self.keys()?.times().select(rows)
    }

    /// Returns the range of the event times, if it is known without reading the run.
    fn event_times(&self) -> Option<TimeRange> {
        None
    }

    /// Returns all columns of the run, over all versions of the view.
    fn columns(&self) -> Vec<FieldRef>;

    /// Returns the approximate average size of a row, counting the columns of `schema`. Missing columns count as zero.
    fn row_bytes(&self, schema: &SchemaRef) -> usize;

    /// Gathers some rows with the columns of `schema`, which are matched by name. `rows` must be in ascending order
    /// and may repeat. A nullable column is null in rows that were written without it.
    ///
    /// # Errors
    /// A row does not exist, a column has another type or is missing and not nullable, or the run cannot be read.
    fn gather(&self, rows: &[u32], schema: &SchemaRef) -> Result<RecordBatch>;
}
