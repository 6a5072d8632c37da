//! Training sets whose rows stay outside the store (`docs/design/training.md#training-sets-in-parts`).
//!
//! [`begin_parts`] fixes what is joined in a [`Ticket`]. Any node joins some labels with it, and returns their file with a receipt.
//! [`commit_parts`] records the files of some receipts as one training set, and stores a sample.
//!
//! Invariants:
//! - labels are read, split and joined by the code of all training sets, so a row has the same values in either;
//! - a node keeps nothing of a part, and no state between the steps;
//! - only files that a node of this store has joined with one ticket are recorded together, each once;
//! - no reader takes the sample for the training set: all but monitors and erasures call [`refuse_parts`].

mod begin;
mod commit;
mod join;
mod memory;
mod signed;
mod ticket;
mod verify;

use lineate_node::Node;
use lineate_state::{command::FileDraft, meta::DatasetState};
use lineate_types::Hash;

pub use self::{
    begin::{BegunParts, PartsRequest, begin_parts},
    commit::{PartsToCommit, commit_parts},
    join::{JoinedPart, join_part},
    ticket::Ticket,
    verify::verify_part,
};
use crate::{Error, Result, row_erasure::title};
pub(crate) use commit::JoinedParts;

/// The digits of its hash in the name of a file.
const NAME_DIGITS: usize = 32;
/// The name of the labels of a request in errors and notices.
const LABELS: &str = "the labels";

/// A file of a training set in parts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Part(pub FileDraft);

impl Part {
    /// Its name in the directory of the training set.
    pub fn name(&self) -> String {
        format!("part-{}.parquet", self.0.physical.to_hex().chars().take(NAME_DIGITS).collect::<String>())
    }
}

/// Refuses a training set in parts or without rows, for a caller that needs all its rows.
///
/// # Errors
/// It is in parts, or its rows were removed.
pub fn refuse_parts(dataset: &DatasetState) -> Result<()> {
    if dataset.draft.parts.is_some() {
        return Err(Error::InParts(title(dataset)));
    }
    crate::removed_rows::refuse(dataset)
}

/// Returns the files of a training set in parts, in the order of its rows. Blocks.
///
/// # Errors
/// It is not in parts, or their hashes were erased or are damaged.
pub fn list_parts(node: &Node, dataset: &DatasetState) -> Result<Vec<Part>> {
    let Some(parts) = &dataset.draft.parts else {
        crate::removed_rows::refuse(dataset)?;
        return Err(Error::Invalid(format!(
            "dataset {} is not in parts: the store has its rows",
            title(dataset)
        )));
    };
    let corrupt = |why: &str| lineate_node::Error::Corrupt(format!("dataset {}: {why}", title(dataset)));
    let recorded = node.meta().read().ledger().record(&dataset.record).map_err(lineate_node::Error::from)?;
    if !matches!(recorded, Some(lineate_ledger::Record::Dataset(record)) if record.parts.as_ref() == Some(parts))
    {
        return Err(corrupt("its record is missing, or has other parts").into());
    }
    let hashes: Vec<Hash> =
        node.texts().open_hashes(parts.hashes)?.ok_or_else(|| Error::HashesErased(title(dataset)))?;
    if hashes.len() != parts.files.len() {
        return Err(corrupt("its record commits to another number of parts").into());
    }
    let files = hashes.into_iter().zip(&parts.files);
    Ok(files
        .map(|(physical, file)| Part(FileDraft { physical, bytes: file.bytes, rows: file.rows }))
        .collect())
}
