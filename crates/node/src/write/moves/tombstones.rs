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
    kind: TombstoneKind,
}

/// What a row says about its version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum TombstoneKind {
    /// It is a tombstone itself.
    Deletion,
    /// It does not count under this key, but its commit has values of the event.
    Moved,
    /// It moves the event back within one commit. This row deletes nothing: it repeats the version, to outrank the tombstone before it.
    Returned,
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
    // A version without a created time ties with one that states the time of their commit, which may not be known yet. So all
    // versions of such a commit are treated as tied.
    let undated = versions.iter().filter(|version| version.rank.created_time.is_none());
    let undated_commits: BTreeSet<_> = undated.map(|version| version.rank.commit_time).collect();
    let times = |version: &EventVersion| {
        let Rank { created_time, commit_time, .. } = version.rank;
        (created_time.filter(|_| !undated_commits.contains(&commit_time)), commit_time)
    };
    let mut versions: Vec<&EventVersion> = versions.iter().collect();
    versions.sort_by_key(|version| (times(version), version.rank.ordinal));
    for (key, under) in named {
        let has_key = |version: &EventVersion| version.second_key.as_deref() == Some(key);
        let counts = |version: &EventVersion| has_key(version) && !version.is_deleted;
        let counting = versions.iter().filter(|version| counts(version)).count();
        // Versions with equal times are known together, and the last one wins, or the one before if an erasure removes it.
        for tied in versions.chunk_by(|one, next| times(one) == times(next)) {
            let is_pending = tied[0].rank.commit_time == PENDING;
            if !is_pending && known.contains(key) {
                continue;
            }
            // The first tombstone is for the first version without the key that has something to hide. It outranks all copied
            // rows, so each later version needs a row after it.
            let only_counts_here = tied.iter().filter(|version| counts(version)).count() == counting;
            let has_one_time =
                tied.iter().all(|version| version.rank.created_time == tied[0].rank.created_time);
            let from_first = tied
                .iter()
                .copied()
                .skip_while(|version| only_counts_here && has_one_time && !counts(version));
            let needed = from_first.skip_while(|version| has_key(version));
            let returns = needed.clone().any(counts);
            for version in needed {
                // The kind `Deletion` has lower ordinals, so it could not outrank a returned version.
                let kind = if counts(version) {
                    TombstoneKind::Returned
                } else if version.is_deleted && !returns {
                    TombstoneKind::Deletion
                } else {
                    TombstoneKind::Moved
                };
                add(Tombstone { version: version.row, under, kind }, is_pending)?;
            }
        }
    }
    Ok(())
}

/// Makes stored rows of a copy from those of its original. A tombstone has all values of its version, including the key that this
/// names, so that an erasure by any key removes both or neither. Ordinals ascend from `first_ordinal` above the least one of their kind.
pub(super) fn tombstone_rows(
    events: &RecordBatch,
    tombstones: &[Tombstone],
    first_ordinal: i64,
    copy: &ViewDefinition,
) -> Result<RecordBatch> {
    let count = tombstones.len();
    let versions = UInt32Array::from_iter_values(tombstones.iter().map(|tombstone| tombstone.version));
    let under = UInt32Array::from_iter_values(tombstones.iter().map(|tombstone| tombstone.under));
    let named_keys = EventCopy::named_keys(&copy.keys);
    let deleted: Vec<bool> =
        tombstones.iter().map(|tombstone| tombstone.kind != TombstoneKind::Returned).collect();
    let ordinal = |(position, tombstone): (usize, &Tombstone)| {
        let least = if tombstone.kind == TombstoneKind::Deletion {
            Rank::MOVED_ORDINAL / 2
        } else {
            Rank::MOVED_ORDINAL
        };
        least + first_ordinal + position as i64
    };
    let stored = ViewSchema::of(copy).stored(true);
    let mut columns: Vec<ArrayRef> = Vec::new();
    for (position, field) in stored.fields().iter().enumerate() {
        let name = field.name().as_str();
        let named = named_keys.iter().zip(&copy.keys).find(|(named, _)| named.name.as_str() == name);
        let source = events.column_by_name(named.map_or(name, |(_, key)| key.name.as_str()));
        let column: ArrayRef = match (name, source) {
            (DELETED_COLUMN, _) => Arc::new(BooleanArray::from(deleted.clone())),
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
        assert_eq!(missing(&[7, 7, 8].map(|key| (PENDING, Some(key))), false), [(7, 2)]);
        assert_eq!(missing(&[7, 8, 7].map(|key| (PENDING, Some(key))), false), [(7, 1), (7, 2), (8, 2)]);
    }

    #[test]
    fn the_last_version_that_an_erasure_leaves_counts_under_its_key_alone() {
        // All keys of four versions, all ways to divide them into two commits, and all erasures.
        for case in 0..81 * 4 * 16_u32 {
            let keys = [1, 3, 9, 27].map(|digit: u32| (case / digit % 3) as u8);
            let commit = |row: u32| TimestampUs(i64::from(row > case / 81 % 4));
            let stays = |row: u32| (case / (81 * 4)) & (1 << row) == 0;
            let written: Vec<_> = (0..4).map(|row| (commit(row), Some(keys[row as usize]))).collect();
            let added = missing(&written, true);
            let last = (0..4).rfind(|row| stays(*row));
            for key in 0..3 {
                let has_key = |row: &u32| keys[*row as usize] == key;
                let of_key = added.iter().filter(|(under, _)| *under == key).map(|(_, row)| *row);
                let rows = (0..4).filter(has_key).chain(of_key);
                let winner = rows.filter(|row| stays(*row)).max_by_key(|row| commit(*row));
                assert_eq!(winner.filter(has_key), last.filter(has_key), "case {case}");
            }
        }
    }
}
