//! Takes the snapshot of a training set in parts, and says how to divide its labels.

use std::{slice, sync::Arc};

use bytes::Bytes;
use lineate_intake::ForeignFile;
use lineate_node::{Cancellation, Node, ServicePlan, ViewPlan, api::OnProgress};
use lineate_segment::row_bytes::least_row_bytes;
use lineate_state::meta::COMPUTED_CONTRACT_VERSION;
use lineate_types::{FileOptions, Hash, KeyType, MatchMode, Name, TimestampUs, VersionedName, limits};

use super::{
    LABELS,
    signed::Signer,
    ticket::{Ticket, last_removal},
};
use crate::{
    Result, Targets,
    columns::spine_intake,
    create::histories,
    join::label_bytes,
    row_erasure::{erased_keys_for, finish_row_erasures},
    split::Split,
    targets::with_targets,
    time_column,
    worker::Worker,
};

/// The bytes of the labels' own columns that are assumed for each.
const LABEL_BYTES: u64 = 64;

/// The training set to make in parts.
pub struct PartsRequest {
    /// The project; `None` means the only one.
    pub project: Option<Name>,
    /// The name.
    pub name: Name,
    /// The service.
    pub service: VersionedName,
    /// An Arrow stream with the columns of the labels.
    pub labels: Bytes,
    /// As in [`DatasetRequest`](crate::DatasetRequest).
    pub time_column: String,
    /// The mode; `None` means the default of each view.
    pub mode: Option<MatchMode>,
    /// The snapshot; `None` means now.
    pub snapshot: Option<TimestampUs>,
    /// The rule by which the labels are split.
    pub split: Option<String>,
    /// The columns to compute from later rows.
    pub targets: Targets,
}

/// How to join the parts.
pub struct BegunParts {
    /// The signed [`Ticket`].
    pub ticket: Vec<u8>,
    /// The service.
    pub plan: Arc<ServicePlan>,
    /// The snapshot.
    pub snapshot: TimestampUs,
    /// The column with the label times.
    pub time_column: String,
    /// The most labels that a part should have.
    pub part_rows: u64,
    /// The columns of the labels with the key of the largest view.
    pub bucket_keys: Vec<(Name, KeyType)>,
}

/// Checks the columns of the labels, and takes the snapshot.
///
/// # Errors
/// The labels do not fit the service, the split or a target is invalid, or a node runs a release without training sets in parts.
pub async fn begin_parts(node: &Node, request: PartsRequest) -> Result<BegunParts> {
    let beginner = node.clone();
    node.tasks().work(|cancellation| begin(beginner, request, cancellation)).await
}

async fn begin(node: Node, request: PartsRequest, cancellation: Cancellation) -> Result<BegunParts> {
    let PartsRequest { project, name, service, labels, time_column, mode, snapshot, split, targets } =
        request;
    let plan = node.definitions().live_service_plan(project.as_ref(), &service)?;
    node.definitions().check_revision(&plan.service, &service)?;
    let split = split.map(|rule| Split::parse(&rule, &plan)).transpose()?;
    let mut targets = targets.resolve(&node, node.meta().read().catalog(), &plan)?;
    let read = with_targets(&plan, &targets);
    // Their next step would make the ticket void.
    if !node.erasures().row_eraser().unfinished().is_empty() {
        finish_row_erasures(&node).await?;
    }
    let erased = erased_keys_for(&node, &read).await?;
    let last_removal = read.views.iter().filter_map(|plan| last_removal(&node, &plan.view)).max();
    let snapshot = node.reads().snapshot(snapshot, &histories(&read)).await?;
    let corrections = node.time().clock_corrections();
    targets.iter_mut().try_for_each(|target| target.end_at(corrections.time_of(snapshot.at())))?;
    let mut ticket = Ticket {
        id: Hash::of(uuid::Uuid::new_v4().as_bytes()),
        project: plan.service.project.clone(),
        name,
        service: plan.service.name.clone(),
        service_version: plan.service.version,
        mode,
        snapshot: snapshot.at(),
        applied_index: snapshot.applied_index(),
        time_column,
        split: split.as_ref().map(Split::to_string),
        targets: targets.into_iter().map(|target| target.draft).collect(),
        contract_version: COMPUTED_CONTRACT_VERSION,
        erasure_changes: erased.erasures().changes(),
        clock_corrections: corrections.len() as u64,
        last_removal,
        log_id: node.meta().read().ledger().log_id(),
    };
    let progress: OnProgress = Arc::new(|_| ());
    let worker =
        Worker { node, plan, snapshot, mode, corrections, is_verification: false, progress, cancellation };
    let describe = move || {
        let labels = ForeignFile::from_bytes(LABELS, labels);
        if ticket.time_column.is_empty() {
            let open = || Ok(vec![labels.clone()]);
            ticket.time_column = time_column::choose(&worker.plan, &FileOptions::default(), open)?.0;
        }
        let labels = spine_intake(&read, &ticket.time_column)?.open_all(slice::from_ref(&labels))?;
        split.iter().try_for_each(|_| Split::schema(labels.schema()).map(drop))?;
        let row_bytes = label_bytes(&worker)?.max(least_row_bytes(&read.output)) + LABEL_BYTES;
        Ok(BegunParts {
            ticket: Signer::of_tickets(&worker.node)?.sign(&ticket),
            snapshot: ticket.snapshot,
            time_column: ticket.time_column,
            part_rows: (limits::PART_BYTES as u64 / 2 / row_bytes)
                .clamp(1, limits::TRAINING_WINDOW_ROWS as u64),
            bucket_keys: bucket_keys(&worker.node, &worker.plan),
            plan: worker.plan.clone(),
        })
    };
    tokio::task::spawn_blocking(describe).await?
}

/// The key columns of the view with the most rows, among those whose keys are in the labels.
fn bucket_keys(node: &Node, plan: &ServicePlan) -> Vec<(Name, KeyType)> {
    let rows = node.rows().read();
    let rows_of = |plan: &&ViewPlan| -> u64 {
        let segments =
            rows.history(plan.view.read_history()).into_iter().flat_map(|rows| rows.sealed.values());
        segments.map(|sealed| sealed.segment.rows).sum()
    };
    let keyed = plan.views.iter().filter(|plan| plan.key_features.is_empty() && !plan.key_columns.is_empty());
    let Some(largest) = keyed.max_by_key(rows_of) else { return Vec::new() };
    largest.key_columns.iter().cloned().zip(largest.view.keys.iter().map(|key| key.key_type)).collect()
}
