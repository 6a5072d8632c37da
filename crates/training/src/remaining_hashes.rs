//! Hashes what an erasure leaves of a training set, so that it can still be verified.
//!
//! Invariant: the new files only get hashes if those that they were copied from match the ledger. So an erasure hides no damage.

use lineate_node::Node;
use lineate_segment::logical_hash::ColumnHasher;
use lineate_state::{command::DatasetErasure, meta::DatasetState};
use lineate_types::Hash;

use crate::{Error, Result, spine::StoredSpine, verify::recorded_hashes};

/// Returns the hashes of the columns, the spine and the files that a step leaves. `None` if the store cannot vouch for them, which must not
/// stop the erasure. Blocks.
pub(crate) fn of(node: &Node, dataset: &DatasetState, step: &DatasetErasure) -> Option<Vec<Hash>> {
    if !dataset.has_stored_rows() {
        return None;
    }
    match check_files(node, dataset).and_then(|()| hash_files(node, step)) {
        Ok(hashes) => Some(hashes),
        Err(Error::HashesErased(_) | Error::ValuesErased(_) | Error::RowsErased { .. }) => None,
        Err(error) => {
            tracing::warn!(%error, dataset = %dataset.record, "an erasure leaves a training set without hashes");
            None
        }
    }
}

fn check_files(node: &Node, dataset: &DatasetState) -> Result<()> {
    let (_, recorded) = recorded_hashes(node, dataset)?;
    if !dataset.draft.files.iter().map(|file| file.physical).eq(recorded) {
        return Err(Error::Output("the ledger commits to other files".to_owned()));
    }
    for file in dataset.files() {
        node.files().prefer_intact(&file);
        node.files().blobs().verify(&file)?;
    }
    Ok(())
}

/// Reads one batch of one column at a time.
fn hash_files(node: &Node, step: &DatasetErasure) -> Result<Vec<Hash>> {
    let mut hashers: Vec<ColumnHasher> = Vec::new();
    for file in &step.files {
        let table = StoredSpine::open(node.files().blobs().as_ref(), &file.physical)?;
        if hashers.is_empty() {
            for field in table.schema().fields() {
                hashers.push(ColumnHasher::new(field)?);
            }
        }
        for window in table.windows() {
            for (column, hasher) in hashers.iter_mut().enumerate() {
                for batch in table.read(&window, &[column])? {
                    hasher.update(batch?.column(0))?;
                }
            }
        }
    }
    if hashers.is_empty() {
        return Err(Error::Output("there are no stored rows".to_owned()));
    }
    let of_columns = hashers.into_iter().map(|hasher| hasher.finish());
    Ok(of_columns.chain([step.spine.physical]).chain(step.files.iter().map(|file| file.physical)).collect())
}
