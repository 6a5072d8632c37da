//! Verifies one part: its bytes against the record, and its values against a new join of its labels.

use bytes::Bytes;
use lineate_node::{Cancellation, Node, api::OnProgress};
use lineate_segment::logical_hash::ColumnHasher;
use lineate_state::{command::SpineDraft, meta::DatasetState};
use lineate_storage::blob::{BlobStore, MemBlobs};
use lineate_types::Hash;

use super::{Part, list_parts, title};
use crate::{
    Error, FileCheck, Result, VerifyReport,
    join::Join,
    spine::StoredSpine,
    threads,
    verify::{Repetition, check_contract},
};

/// Checks that some bytes are a part of a training set, which has the values that its labels get. In the report, the training set has only
/// this file and its rows.
///
/// # Errors
/// There is no such part, its hash was erased, or values differ because rows were erased or removed. Other bytes and other differences are
/// in the report.
pub async fn verify_part(
    node: &Node,
    dataset: DatasetState,
    number: usize,
    content: Bytes,
    progress: OnProgress,
) -> Result<VerifyReport> {
    check_contract(&dataset)?;
    let listed = node.tasks().list_work("verification", Some(dataset.draft.project.clone()), title(&dataset));
    let (verifier, progress) = (node.clone(), listed.following(progress));
    let verify = |cancellation: Cancellation| async move {
        let repetition = Repetition::open(&verifier, &dataset, progress, cancellation).await?;
        tokio::task::spawn_blocking(move || compare(&repetition, dataset, number, content)).await?
    };
    node.tasks().work(verify).await
}

fn compare(
    repetition: &Repetition,
    mut dataset: DatasetState,
    number: usize,
    content: Bytes,
) -> Result<VerifyReport> {
    let parts = list_parts(&repetition.worker.node, &dataset)?;
    let Some(&Part(file)) = parts.get(number) else {
        return Err(Error::Invalid(format!(
            "dataset {} has {} parts, from number 0",
            title(&dataset),
            parts.len()
        )));
    };
    let blobs = MemBlobs::new();
    let found = blobs.put(&content)?.hash;
    drop(content);
    (dataset.draft.rows, dataset.draft.files) = (file.rows, vec![file]);
    // Only a file that a node has written is decoded.
    if found != file.physical {
        let fault = Some(format!("its bytes hash to {found}, so it is damaged or another file"));
        dataset.draft.rows = 0;
        return Ok(repetition.report(
            dataset,
            Vec::new(),
            vec![FileCheck { physical: file.physical, fault }],
        ));
    }
    let table = StoredSpine::open(&blobs, &found)?;
    let positions: Vec<usize> = (0..table.schema().fields().len()).collect();
    if positions.len() != dataset.draft.columns.len() {
        return Err(Error::Output(format!("part {number} has other columns than the record")));
    }
    let hashes = threads::spread(threads::available(), &positions, |column| hash_column(&table, *column))?;
    let labels = SpineDraft { rows: file.rows, ..dataset.draft.spine.clone() };
    let join = Join::of(&repetition.worker, table.first_columns(labels.columns as usize), &labels);
    let columns = repetition.compare(&dataset, &join, hashes)?;
    Ok(repetition.report(dataset, columns, vec![FileCheck { physical: file.physical, fault: None }]))
}

fn hash_column(table: &StoredSpine, column: usize) -> Result<Hash> {
    let mut hasher = ColumnHasher::new(table.schema().field(column))?;
    for window in table.windows() {
        for batch in table.read(&window, &[column])? {
            hasher.update(batch?.column(0))?;
        }
    }
    Ok(hasher.finish())
}
