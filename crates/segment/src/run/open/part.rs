//! New rows of an open run, for storing it incrementally.

use arrow::{array::RecordBatch, compute::concat_batches};
use lineate_types::TimestampUs;

use crate::{
    Error, Result,
    run::batches::{batch_bytes, have_same_columns},
};

/// Consecutive rows of an open run, in commit order.
#[derive(Debug, Clone, PartialEq)]
pub struct RunPart {
    /// Canonical rows of one view version.
    pub rows: RecordBatch,
    /// The commits of the rows, in order. Their row counts add up to that of the batch.
    pub commits: Vec<PartCommit>,
}

/// Consecutive rows of one commit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PartCommit {
    /// The number of rows, at least one.
    pub rows: u32,
    /// The commit time.
    pub commit_time: TimestampUs,
    /// The ordinal of the first row.
    pub first_ordinal: u32,
}

impl RunPart {
    /// Groups consecutive parts that have the same columns, and at most `most_bytes` together. A larger part is alone in its group.
    pub fn group(parts: Vec<Self>, most_bytes: usize) -> Vec<Vec<Self>> {
        let (mut groups, mut bytes): (Vec<Vec<Self>>, usize) = (Vec::new(), 0);
        for part in parts {
            let own_bytes = batch_bytes(&part.rows);
            let is_alike = |other: &Self| have_same_columns(&other.rows, &part.rows);
            match groups.last_mut() {
                Some(group) if bytes + own_bytes <= most_bytes && group.last().is_some_and(is_alike) => {
                    bytes += own_bytes;
                    group.push(part);
                }
                _ => {
                    bytes = own_bytes;
                    groups.push(vec![part]);
                }
            }
        }
        groups
    }

    /// Joins the parts of a [group](Self::group).
    ///
    /// # Errors
    /// There are no parts, or they have different columns.
    pub fn join(group: &[Self]) -> Result<Self> {
        let first = group.first().ok_or_else(|| Error::Invalid("there are no parts to join".into()))?;
        let rows = concat_batches(first.rows.schema_ref(), group.iter().map(|part| &part.rows))?;
        let mut commits: Vec<PartCommit> = Vec::new();
        for commit in group.iter().flat_map(|part| &part.commits) {
            match commits.last_mut() {
                Some(last) if last.commit_time == commit.commit_time => last.rows += commit.rows,
                _ => commits.push(*commit),
            }
        }
        Ok(Self { rows, commits })
    }

    /// Checks that the commits are in ascending order and cover all rows.
    pub(super) fn check(&self) -> Result<()> {
        let rows: u64 = self.commits.iter().map(|commit| u64::from(commit.rows)).sum();
        let ends_before = |a: &PartCommit, b: &PartCommit| {
            (a.commit_time, u64::from(a.first_ordinal) + u64::from(a.rows))
                <= (b.commit_time, u64::from(b.first_ordinal))
        };
        let ascend = self.commits.is_sorted_by(ends_before);
        let fit = self
            .commits
            .iter()
            .all(|commit| commit.rows > 0 && commit.first_ordinal.checked_add(commit.rows).is_some());
        match rows == self.rows.num_rows() as u64 && ascend && fit {
            true => Ok(()),
            false => Err(Error::Invalid(format!(
                "the commits of a part must be in ascending order and have {} rows in total, not {rows}",
                self.rows.num_rows()
            ))),
        }
    }
}
