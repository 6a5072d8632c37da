//! Counts the labels in which two training sets differ.

use arrow::row::{RowConverter, SortField};
use lineate_node::Node;
use lineate_types::Hash;

use crate::{Error, Result, spine::StoredSpine};

/// The labels that only one of two training sets has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LabelChanges {
    /// How many the left one has.
    pub only_left: u64,
    /// How many the right one has.
    pub only_right: u64,
}

/// Counts the labels that only one of two stored spines has. Equal labels count as often as they occur. Returns `None` if the columns
/// differ or have a type that cannot be compared. Needs 16 bytes of memory per label. Calls `on_read` with the number of labels of
/// each batch.
///
/// # Errors
/// A spine is missing or damaged.
pub fn compare_labels(
    node: &Node,
    left: &Hash,
    right: &Hash,
    mut on_read: impl FnMut(usize),
) -> Result<Option<LabelChanges>> {
    let blobs = node.files().blobs().as_ref();
    [left, right].into_iter().try_for_each(|spine| node.files().ensure_intact(spine))?;
    let (left, right) = (StoredSpine::open(blobs, left)?, StoredSpine::open(blobs, right)?);
    let columns = |spine: &StoredSpine| -> Vec<_> {
        let fields = spine.schema().fields().iter();
        fields.map(|field| (field.name().clone(), field.data_type().clone())).collect()
    };
    if columns(&left) != columns(&right) {
        return Ok(None);
    }
    let (left, right) = (digests(&left, &mut on_read)?, digests(&right, &mut on_read)?);
    Ok(left.zip(right).map(|(left, right)| only_in_one(&left, &right)))
}

/// The hash prefixes of all labels, in ascending order.
fn digests(spine: &StoredSpine, on_read: &mut impl FnMut(usize)) -> Result<Option<Vec<u128>>> {
    let fields = spine.schema().fields().iter();
    let fields: Vec<SortField> = fields.map(|field| SortField::new(field.data_type().clone())).collect();
    if !RowConverter::supports_fields(&fields) {
        return Ok(None);
    }
    let columns: Vec<usize> = (0..fields.len()).collect();
    let failed = |cause: arrow::error::ArrowError| Error::Spine(cause.to_string());
    let converter = RowConverter::new(fields).map_err(failed)?;
    let mut digests = Vec::new();
    for window in spine.windows() {
        for batch in spine.read(&window, &columns)? {
            let rows = converter.convert_columns(batch?.columns()).map_err(failed)?;
            digests.extend(rows.iter().map(|row| digest(row.as_ref())));
            on_read(rows.num_rows());
        }
    }
    digests.sort_unstable();
    Ok(Some(digests))
}

fn digest(label: &[u8]) -> u128 {
    let hash = Hash::of(label);
    hash.as_bytes().first_chunk().map_or(0, |start| u128::from_le_bytes(*start))
}

/// Counts the items that are in only one of two ascending lists.
fn only_in_one(left: &[u128], right: &[u128]) -> LabelChanges {
    let (mut left, mut right) = (left.iter().peekable(), right.iter().peekable());
    let mut changes = LabelChanges::default();
    loop {
        match (left.peek(), right.peek()) {
            (None, None) => return changes,
            (Some(one), Some(other)) if one == other => {
                left.next();
                right.next();
            }
            (Some(one), other) if other.is_none_or(|other| one < other) => {
                changes.only_left += 1;
                left.next();
            }
            _ => {
                changes.only_right += 1;
                right.next();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_labels_count_as_often_as_they_occur() {
        let found = only_in_one(&[1, 1, 3, 4], &[1, 2, 3, 3, 5, 6]);
        assert_eq!(found, LabelChanges { only_left: 2, only_right: 4 });
        assert_eq!(only_in_one(&[], &[7]), LabelChanges { only_left: 0, only_right: 1 });
        assert_eq!(only_in_one(&[7], &[7]), LabelChanges::default());
    }
}
