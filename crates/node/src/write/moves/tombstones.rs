//! Decides which tombstones the versions of an event need in a copy, and makes their rows.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use arrow::{
    array::{ArrayRef, BooleanArray, Int64Array, RecordBatch, UInt32Array, new_null_array},
    compute::take,
};
use lineate_segment::{
    Rank,
    schema::{DELETED_COLUMN, ORDINAL_COLUMN, ViewSchema},
};
use lineate_types::{EventCopy, ViewDefinition};

use super::PENDING;
use crate::Result;

/// A row of the original.
pub(super) struct EventVersion {
    /// Its position in its batch.
    pub(super) row: u32,
    pub(super) rank: Rank,
    pub(super) is_deleted: bool,
    /// The key of the copy that it names.
    pub(super) second_key: Option<Vec<u8>>,
}

/// A row that a copy needs. Versions are given by their positions in a batch of the original.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Tombstone {
    /// The version that it stands for.
    version: u32,
    /// A version that names the key under which it goes.
    under: u32,
    /// Whether the version is a tombstone itself.
    is_deletion: bool,
}

/// Passes on the tombstones that a copy lacks for one event, each with whether its version is pending. The versions are in ascending
/// order of their stored ranks. Unless the copy is new, it has all that the committed versions need among themselves.
pub(super) fn missing_tombstones(
    versions: &[EventVersion],
    is_new_copy: bool,
    mut add: impl FnMut(Tombstone, bool) -> Result<()>,
) -> Result<()> {
    // Find the keys under which the event can count, and those that the copy has it under already.
    let mut named: BTreeMap<&[u8], u32> = BTreeMap::new();
    let mut known: BTreeSet<&[u8]> = BTreeSet::new();
    for version in versions.iter().filter(|version| !version.is_deleted) {
        let Some(key) = version.second_key.as_deref() else { continue };
        named.insert(key, version.row);
        if !is_new_copy && version.rank.commit_time != PENDING {
            known.insert(key);
        }
    }
    let times = |version: &EventVersion| (version.rank.created_time, version.rank.commit_time);
    for (key, under) in named {
        // Versions with equal times are known together, and the last one wins. A tombstone has a greater ordinal than all copied
        // rows, so only those after the last version with the key may have one.
        for tied in versions.chunk_by(|one, next| times(one) == times(next)) {
            for version in tied.iter().rev().take_while(|version| version.second_key.as_deref() != Some(key))
            {
                let is_pending = version.rank.commit_time == PENDING;
                if is_pending || !known.contains(key) {
                    add(
                        Tombstone { version: version.row, under, is_deletion: version.is_deleted },
                        is_pending,
                    )?;
                }
            }
        }
    }
    Ok(())
}

/// Makes stored rows of a copy from those of its original. A tombstone has all values of its version, including the key that this
/// names, so that an erasure by any key removes both or neither.
pub(super) fn tombstone_rows(
    events: &RecordBatch,
    tombstones: &[Tombstone],
    copy: &ViewDefinition,
) -> Result<RecordBatch> {
    let count = tombstones.len();
    let versions = UInt32Array::from_iter_values(tombstones.iter().map(|tombstone| tombstone.version));
    let under = UInt32Array::from_iter_values(tombstones.iter().map(|tombstone| tombstone.under));
    let named_keys = EventCopy::named_keys(&copy.keys);
    // A write that is repeated can add a tombstone again, and no two rows may have the same rank.
    let random = (uuid::Uuid::new_v4().as_u64_pair().1 % (1 << 60)).cast_signed();
    let ordinal = |(position, tombstone): (usize, &Tombstone)| {
        let least = if tombstone.is_deletion { Rank::MOVED_ORDINAL / 2 } else { Rank::MOVED_ORDINAL };
        least + random + position as i64
    };
    let stored = ViewSchema::of(copy).stored(true);
    let mut columns: Vec<ArrayRef> = Vec::new();
    for (position, field) in stored.fields().iter().enumerate() {
        let name = field.name().as_str();
        let named = named_keys.iter().zip(&copy.keys).find(|(named, _)| named.name.as_str() == name);
        let source = events.column_by_name(named.map_or(name, |(_, key)| key.name.as_str()));
        let column: ArrayRef = match (name, source) {
            (DELETED_COLUMN, _) => Arc::new(BooleanArray::from(vec![true; count])),
            (ORDINAL_COLUMN, _) => {
                Arc::new(Int64Array::from_iter_values(tombstones.iter().enumerate().map(ordinal)))
            }
            (_, Some(keys)) if position < copy.keys.len() => take(keys, &under, None)?,
            (_, Some(values)) => take(values, &versions, None)?,
            (_, None) => new_null_array(field.data_type(), count),
        };
        columns.push(column);
    }
    Ok(RecordBatch::try_new(stored, columns)?)
}

#[cfg(test)]
mod tests {
    use lineate_types::TimestampUs;

    use super::*;

    /// Takes the commit time and the key of each version. Returns the key and the version of each tombstone.
    fn missing(written: &[(TimestampUs, Option<u8>)], is_new_copy: bool) -> Vec<(u8, u32)> {
        let mut versions = Vec::new();
        for (row, &(commit_time, key)) in (0_u32..).zip(written) {
            let rank =
                Rank { event_time: TimestampUs(0), created_time: None, commit_time, ordinal: row.into() };
            versions.push(EventVersion {
                row,
                rank,
                is_deleted: false,
                second_key: key.map(|key| vec![key]),
            });
        }
        let mut found = Vec::new();
        missing_tombstones(&versions, is_new_copy, |tombstone, _| {
            found.push((written[tombstone.under as usize].1.expect("names a key"), tombstone.version));
            Ok(())
        })
        .expect("nothing fails");
        found
    }

    #[test]
    fn each_key_gets_the_versions_that_it_lacks() {
        let first = (TimestampUs(1), Some(7));
        let moved = (TimestampUs(2), Some(8));
        assert!(missing(&[first, (PENDING, Some(7))], false).is_empty());
        assert_eq!(missing(&[first, (PENDING, None)], false), [(7, 1)]);
        assert_eq!(missing(&[first, (PENDING, Some(8))], false), [(7, 1), (8, 0)]);
        assert_eq!(missing(&[first, moved, (PENDING, Some(7))], false), [(8, 2)]);
        assert_eq!(missing(&[first, moved], true), [(7, 1), (8, 0)]);
    }

    #[test]
    fn the_last_version_of_a_commit_wins() {
        assert_eq!(missing(&[7, 8, 7].map(|key| (PENDING, Some(key))), false), [(8, 2)]);
    }
}
