//! Approvals with the names behind them, and whether a new one counts for a gate.

use std::collections::BTreeSet;

use lineate_ledger::{Commitment, Entry, Record, record::Assertion};
use lineate_proto::v1::RecordedApproval;
use lineate_state::meta::Meta;
use lineate_types::{Hash, Name, Principal, TimestampUs, limits};

use crate::{App, Error, Result};

/// The most characters of a note in a list of approvals.
const NOTE_CHARACTERS: usize = 1_000;

/// The approvals of a record up to a commit time, oldest first; of very many, the first ones. The caller must have checked the role in
/// its project. Blocks.
pub(crate) fn as_of(app: &App, node: &Hash, as_of: Option<TimestampUs>) -> Result<Vec<RecordedApproval>> {
    let (mut approvals, authors) = {
        let meta = app.node().meta().read();
        let (ledger, mut approvals) = (meta.ledger(), Vec::new());
        let graph = ledger.graph();
        let is_wanted = |entry: &Entry| {
            as_of.is_none_or(|as_of| entry.commit_time <= as_of)
                && graph
                    .node(entry.record)
                    .is_some_and(|node| node.detail.as_deref() == Some(Assertion::APPROVAL))
        };
        for entry in graph.assertions_about(node).filter(is_wanted).take(limits::SHOWN_RECORDS) {
            if let Record::Assertion(approval) = ledger.record_of(&entry)? {
                approvals.push((entry, approval));
            }
        }
        let authors = if approvals.is_empty() { BTreeSet::new() } else { meta.authors(node) };
        (approvals, authors)
    };
    let replaced: BTreeSet<Hash> = approvals.iter().filter_map(|(_, approval)| approval.replaces).collect();
    approvals.retain(|(entry, approval)| approval.value.is_some() && !replaced.contains(&entry.record));
    Ok(approvals.iter().map(|(entry, approval)| message(app, entry, approval, &authors)).collect())
}

/// The approval with a record, and a warning if it does not do what its approver probably expects. Blocks.
pub(super) fn with_warning(app: &App, record: &Hash) -> Result<(RecordedApproval, Option<String>)> {
    let (entry, approval, authors, warning) = {
        let meta = app.node().meta().read();
        let ledger = meta.ledger();
        let (Some(entry), Some(Record::Assertion(approval))) = (ledger.entry(record), ledger.record(record)?)
        else {
            return Err(Error::Stopped(format!("approval {record} is missing after it was recorded")));
        };
        let (authors, warning) = (meta.authors(&approval.about), warning(&meta, &entry, &approval)?);
        (entry, approval, authors, warning)
    };
    Ok((message(app, &entry, &approval, &authors), warning))
}

/// The agents of the caller's groups that are approvers of a gate of a model. Blocks.
pub(crate) fn approving_groups(app: &App, project: &Name, model: &Name) -> Result<BTreeSet<Hash>> {
    let (catalog, mut agents) = (app.catalog(), BTreeSet::new());
    let is_approver = |agent: &Hash| {
        let aliases = catalog.aliases_with_approvers(project, model);
        aliases.into_iter().any(|alias| catalog.approvers(project, model, alias).contains(agent))
    };
    for group in app.caller().groups() {
        agents.extend(app.node().access().agent(&Principal(group.clone()))?.filter(is_approver));
    }
    Ok(agents)
}

fn message(app: &App, entry: &Entry, approval: &Assertion, authors: &BTreeSet<Hash>) -> RecordedApproval {
    let shown = |text: Commitment| app.node().texts().shown_text(text);
    let matched = approval.review.iter().flat_map(|review| &review.approvers);
    let mut approvers: Vec<String> = matched.copied().map(shown).collect();
    approvers.sort();
    RecordedApproval {
        record: entry.record.to_string(),
        principal: shown(approval.principal),
        commit_time_us: app.time_us(entry.commit_time),
        alias: approval.approved_alias().map(Name::to_string).unwrap_or_default(),
        approvers,
        note: approval.value.map(shown).map(shortened).unwrap_or_default(),
        self_approved: authors.contains(&approval.principal.0),
    }
}

fn warning(meta: &Meta, entry: &Entry, approval: &Assertion) -> Result<Option<String>> {
    let Some(Record::Model(model)) = meta.ledger().record(&approval.about)? else { return Ok(None) };
    let aliases = meta.catalog().aliases_with_approvers(&model.project, &model.name);
    let Some(alias) = approval.approved_alias().filter(|alias| aliases.contains(alias)) else {
        return Ok(aliases.first().map(|alias| {
            format!(
                "this approval does not count for the gate of `{alias}`, because it is not for that alias"
            )
        }));
    };
    let approvers = meta.catalog().approvers(&model.project, &model.name, alias);
    if let Some(objection) = meta.objection_to(entry, approval, approvers)? {
        return Ok(Some(format!(
            "this approval does not count for the gate of `{alias}`, because {objection}"
        )));
    }
    let unbound =
        "the version was registered without files, so this approval does not fix which files are deployed";
    Ok(model.artifact.is_none().then(|| unbound.to_owned()))
}

fn shortened(mut note: String) -> String {
    if let Some((end, _)) = note.char_indices().nth(NOTE_CHARACTERS) {
        note.truncate(end);
        note.push('…');
    }
    note
}
