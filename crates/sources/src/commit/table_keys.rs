//! Remembers which keys a table has, also in the rows that `where` leaves out and that `deleted` turns into deletions.
//!
//! After a change of these conditions, `max_drift` excuses a key that goes only if the table still has a row for it. The keys are in a
//! Bloom filter, so their memory is bounded, and a mistake can only excuse a key. It excuses about 1 in 5,000 lost keys of a table with
//! a million keys, and 1 in 15 of one with 20 million.

use arrow::array::{ArrayRef, RecordBatch};
use lineate_node::{Result, api::Messages};
use lineate_segment::schema::EntityKeys;
use lineate_types::{EntityKey, Hash, KeyType, ViewDefinition};
use tokio::task::spawn_blocking;

use super::SourceWriter;
use crate::messages::Converted;

/// The size of the filter, which is 16 MiB.
const BITS: usize = 1 << 27;

/// The keys of a table.
pub(super) struct TableKeys {
    bytes: Vec<u8>,
}

impl TableKeys {
    fn new() -> Self {
        Self { bytes: vec![0; BITS / 8] }
    }

    /// Whether the table has a row for a key, or seems to.
    pub(super) fn may_have(&self, key: &EntityKey) -> bool {
        let is_set = |(byte, mask): (usize, u8)| self.bytes.get(byte).is_some_and(|bits| bits & mask != 0);
        places(fingerprint(key.as_bytes())).into_iter().all(is_set)
    }

    fn add(&mut self, rows: &RecordBatch, view: &ViewDefinition) -> Result<()> {
        for (byte, mask) in fingerprints(rows, view)?.into_iter().flat_map(places) {
            *self.bytes.get_mut(byte).expect("invariant: places are below the number of bits") |= mask;
        }
        Ok(())
    }
}

impl SourceWriter<'_> {
    /// Returns an empty set if `max_drift` needs the keys of the next reading, because the conditions of the source have changed.
    pub(super) fn begin_table_keys(&self) -> Option<TableKeys> {
        let has_new_conditions = self.remembered_drift().is_some_and(|state| state.has_new_conditions);
        (has_new_conditions && self.stored.source.max_drift.is_some()).then(TableKeys::new)
    }

    /// Adds the keys of the rows that `where` leaves out.
    pub(super) async fn add_unselected_keys(&self, keys: &mut TableKeys, messages: &Messages) -> Result<()> {
        if self.stored.source.filter.is_none() {
            return Ok(());
        }
        let (replica, now) = (self.node.replica(), self.node.time().now());
        let erased = replica.erased_keys().await?.of_view(replica, &self.targets.newest);
        let (targets, messages) = (self.targets.clone(), messages.clone());
        let converting = spawn_blocking(move || {
            let unselected = targets.converter.unselected_rows(messages)?;
            targets.converter.convert(&[unselected], &erased, now)
        });
        self.add_converted_keys(keys, &converting.await??)
    }

    /// Adds the keys of some rows as each version has them, and those of the rejected rows.
    pub(super) fn add_converted_keys(&self, keys: &mut TableKeys, converted: &Converted) -> Result<()> {
        self.views().zip(&converted.rows).try_for_each(|(view, rows)| keys.add(rows, view))?;
        converted.rejected_keys.iter().try_for_each(|(_, key)| keys.add(key, &self.targets.newest))
    }
}

/// The fingerprints of the keys of rows, whose first columns they are.
pub(super) fn fingerprints(rows: &RecordBatch, view: &ViewDefinition) -> Result<Vec<u128>> {
    let columns: Vec<(&ArrayRef, KeyType)> =
        rows.columns().iter().zip(view.keys.iter().map(|key| key.key_type)).collect();
    let (keys, mut key) = (EntityKeys::of_rows(&columns, rows.num_rows())?, Vec::new());
    let of_row = |row| {
        key.clear();
        keys.encode_into(row, &mut key)?;
        Ok(fingerprint(&key))
    };
    (0..rows.num_rows()).map(of_row).collect()
}

/// The same for one encoded key.
fn fingerprint(key: &[u8]) -> u128 {
    Hash::of(key).as_bytes().first_chunk().map_or(0, |half| u128::from_le_bytes(*half))
}

/// The two bits of a key, each as the position of a byte and a mask.
fn places(fingerprint: u128) -> [(usize, u8); 2] {
    [fingerprint, fingerprint >> u64::BITS].map(|half| {
        let bit = half as usize % BITS;
        (bit / 8, 1 << (bit % 8))
    })
}
