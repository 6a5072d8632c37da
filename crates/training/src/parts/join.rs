//! Joins the labels of one part in memory.

use bytes::Bytes;
use lineate_intake::ForeignFile;
use lineate_node::{Cancellation, Node, ServicePlan, api::OnProgress, notice_of_erased};
use lineate_storage::blob::BlobStore;
use lineate_types::{Notice, limits};

use super::{
    LABELS, Part,
    memory::SmallBlobs,
    signed::Signer,
    ticket::{Receipt, Ticket, hash_of_columns},
};
use crate::{
    Error, Result,
    columns::{describe, spine_intake},
    entity_labels::ErasedLabels,
    files::{FileSizes, OutputFiles},
    join::{Hashed, Join},
    spine::{LabelRules, StoredSpine, store_spine},
    split::Split,
    targets::{TargetJoin, with_targets},
    worker::Worker,
};

/// The key in the metadata of a file whose random value makes its hash, and so its name, differ from that of every other.
const ATTEMPT_KEY: &str = "lineate.part";

/// A part that was joined.
pub struct JoinedPart {
    /// Its file.
    pub part: Part,
    /// The bytes of that.
    pub content: Bytes,
    /// For [`commit_parts`](super::commit_parts).
    pub receipt: Vec<u8>,
    /// How labels were converted or left out, and which expressions failed.
    pub notices: Vec<Notice>,
}

/// Joins labels, which are an Arrow stream. It proposes no command, so any node can do it.
///
/// # Errors
/// The labels do not fit the service or are too many, a segment is damaged, or the parts of the ticket can no longer be recorded.
pub async fn join_part(
    node: &Node,
    ticket: Ticket,
    labels: Bytes,
    progress: OnProgress,
) -> Result<JoinedPart> {
    let listed =
        node.tasks().list_work("training set", Some(ticket.project.clone()), ticket.name.to_string());
    let (joiner, progress) = (node.clone(), listed.following(progress));
    node.tasks().work(|cancellation| join(joiner, ticket, labels, progress, cancellation)).await
}

async fn join(
    node: Node,
    ticket: Ticket,
    labels: Bytes,
    progress: OnProgress,
    cancellation: Cancellation,
) -> Result<JoinedPart> {
    let snapshot = node.reads().snapshot_of_other_node(ticket.snapshot, ticket.applied_index).await?;
    let reader = node.clone();
    let erased = tokio::task::spawn_blocking(move || reader.erasures().read_erased_keys()).await??;
    ticket.check_unchanged(&node, &erased)?;
    let (plan, targets, corrections) =
        (ticket.plan(&node)?, ticket.targets(&node)?, node.time().clock_corrections());
    let (read, pinned) = (with_targets(&plan, &targets), (snapshot.at(), &corrections));
    let rules = LabelRules {
        erased: ErasedLabels::erased(&read, &erased),
        targets: TargetJoin::open(&node, targets, &ticket.time_column, pinned, &progress, &cancellation)
            .await?,
        split: ticket.split.as_ref().map(|rule| Split::parse(rule, &plan)).transpose()?,
    };
    let mode = ticket.mode;
    let worker =
        Worker { node, plan, snapshot, mode, corrections, is_verification: false, progress, cancellation };
    let joining = tokio::task::spawn_blocking(move || {
        let blobs = SmallBlobs::new(limits::PART_BYTES);
        match join_in(&blobs, &worker, &ticket, &read, rules, labels) {
            Err(_) if blobs.is_exceeded() => {
                Err(Error::PartTooLarge(format!("a part has at most {} MiB", limits::PART_BYTES >> 20)))
            }
            joined => joined,
        }
    });
    joining.await?
}

/// `read` is the service with the targets.
fn join_in(
    blobs: &dyn BlobStore,
    worker: &Worker,
    ticket: &Ticket,
    read: &ServicePlan,
    rules: LabelRules,
    labels: Bytes,
) -> Result<JoinedPart> {
    let (intake, bytes) = (spine_intake(read, &ticket.time_column)?, labels.len() as u64);
    let labels = intake.open_all(&[ForeignFile::from_bytes(LABELS, labels)])?;
    let size = worker.window_size(limits::TRAINING_WINDOW_ROWS)?;
    let spine = store_spine(worker, labels, rules, &ticket.time_column, size, bytes, blobs)?;
    if spine.draft.rows > limits::TRAINING_WINDOW_ROWS as u64 {
        return Err(Error::PartTooLarge(format!(
            "a part has at most {} labels",
            limits::TRAINING_WINDOW_ROWS
        )));
    }
    ticket.check_rows_are_kept(&worker.node, read, spine.earliest)?;
    let join = Join::of(worker, StoredSpine::open(blobs, &spine.draft.physical)?, &spine.draft);
    let mut files = OutputFiles::new(blobs, join.schema().clone(), FileSizes::Whole);
    files.tables(1)?.iter_mut().for_each(|table| table.note(ATTEMPT_KEY, uuid::Uuid::new_v4().to_string()));
    let joined = join.run("joining", Hashed::Nothing, spine.sorted, Some(&mut files))?;
    let file = files.finish()?.0.pop().expect("invariant: a part is one file");
    let features = worker.plan.output.fields().iter().map(|field| describe(field));
    let columns = spine.columns.into_iter().map(|(column, _)| Ok(column)).chain(features);
    let receipt = Receipt {
        ticket: ticket.id,
        file,
        columns: hash_of_columns(&columns.collect::<Result<Vec<_>>>()?),
        matches: joined.found.iter().map(|found| (found.filled, found.expired)).collect(),
        split: spine.draft.split.map(|split| split.rows).unwrap_or_default(),
        earliest: spine.earliest,
        latest: Some(spine.latest),
    };
    let mut notices = intake.notices().of_file("");
    notices.extend(worker.plan.failure_notices());
    notices.extend(notice_of_erased("", spine.left_out));
    let (content, receipt) = (blobs.read(&file.physical)?, Signer::of_receipts(&worker.node)?.sign(&receipt));
    Ok(JoinedPart { part: Part(file), content, receipt, notices })
}
