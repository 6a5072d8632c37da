//! What an auditor needs of a project beside the system tables, and archives and reports as single files.

pub mod downloads;

use std::collections::BTreeSet;

use lineate_ledger::{
    Record,
    graph::{Direction, Node},
    record::{Kind, Role},
};
use lineate_state::catalog::watches::ApprovalCheck;
use lineate_types::{DurationUs, Hash, Name, TimestampUs};

use crate::{App, Result};

/// A version of a model that cannot get an alias without an approval.
pub struct WaitingApproval {
    /// Such as `model:credit/risk@v2`.
    pub model: String,
    /// The alias whose gate has approvers.
    pub alias: Name,
    /// When the version was registered.
    pub created: TimestampUs,
    /// Why no approval counts.
    pub reason: String,
}

/// An erasure in the ledger.
pub struct RecordedErasure {
    /// Its record.
    pub record: Hash,
    /// When it was recorded.
    pub time: TimestampUs,
    /// How many rows one load, seal or training set has lost. `None` if only texts were erased.
    pub rows: Option<u64>,
    /// What has lost them. A load or seal comes after its view. Empty if the name of a caller was erased.
    pub from: Vec<Node>,
    /// Its order; empty if it has none.
    pub reason: String,
    /// Who asked for it.
    pub principal: String,
}

/// Since when a project is governed, and how long its reads are kept. `None` if it is not governed.
///
/// # Errors
/// The caller does not audit the project.
pub fn governance(app: &App, project: &Name) -> Result<Option<(TimestampUs, DurationUs)>> {
    app.require_audit(project)?;
    let projects = app.node().access().governed();
    Ok(projects.get(project).map(|governed| (governed.since, DurationUs(governed.keep_us))))
}

/// The versions that lack the approval for an alias, and are newer than the version that has the alias. The newest is first. Blocks.
///
/// # Errors
/// The caller does not audit the project, or a record is damaged.
pub fn waiting_approvals(app: &App, project: &Name) -> Result<Vec<WaitingApproval>> {
    app.require_audit(project)?;
    let names: BTreeSet<Name> = {
        let meta = app.node().meta().read();
        let here = meta.models().filter(|model| model.draft.project == *project);
        here.map(|model| model.draft.name.clone()).collect()
    };
    let (catalog, mut waiting) = (app.catalog(), Vec::new());
    for name in &names {
        for alias in catalog.aliases_with_approvers(project, name) {
            let versions = app.node().meta().read().model_versions(project, name).to_vec();
            for model in versions.iter().rev().take_while(|model| !model.aliases.contains(alias)) {
                let check = app.node().meta().read().check_approval(model, alias, None)?;
                if let ApprovalCheck::Missing(reason) = check {
                    waiting.push(WaitingApproval {
                        model: format!("model:{project}/{name}@v{}", model.version),
                        alias: alias.clone(),
                        created: app.time_of(model.created),
                        reason,
                    });
                }
            }
        }
    }
    waiting.sort_by_key(|approval| std::cmp::Reverse(approval.created));
    Ok(waiting)
}

/// A range of the erasures of a project, counted from the newest, and the number of all. Unlike `system.erasures`, it has those that
/// were done at once. Blocks.
///
/// # Errors
/// The caller does not audit the project, or a record is damaged.
pub fn erasures(
    app: &App,
    project: &Name,
    range: std::ops::Range<usize>,
) -> Result<(Vec<RecordedErasure>, usize)> {
    app.require_audit(project)?;
    let mut entries: Vec<_> = app.node().meta().read().ledger().entries_of(Kind::Erasure).collect();
    entries.retain(|entry| {
        let node = app.node().meta().read().ledger().graph().node(entry.record);
        node.is_some_and(|node| node.project.as_ref() == Some(project))
    });
    let mut found = Vec::new();
    for entry in entries.iter().rev().take(range.end).skip(range.start) {
        let record = app.node().meta().read().ledger().record_of(entry)?;
        if let Record::Erasure(erasure) = record {
            let view = app.records().neighbour(erasure.about, Direction::Up, Role::SpecializationOf);
            let from = view.into_iter().chain([erasure.about]).filter_map(|id| app.records().node(id));
            found.push(RecordedErasure {
                record: entry.record,
                time: app.time_of(entry.commit_time),
                rows: erasure.rows,
                from: from.filter(|node| node.kind.is_some() && app.may_see(node)).collect(),
                reason: erasure.order.map(|order| app.node().texts().shown_text(order)).unwrap_or_default(),
                principal: app.node().texts().shown_text(erasure.principal),
            });
        }
    }
    Ok((found, entries.len()))
}
