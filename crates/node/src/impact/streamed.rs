//! Finds the rows that the offsets of a topic stand for.
//!
//! One write of a source feeds all live versions of its view, and the views of held rows and rejected messages. Each of them seals its own
//! run, with its own record of the offsets. So a question about one such record is about all these seals.

use lineate_ledger::{
    Record,
    graph::{Direction, Relation},
    record::{Kind, Role},
};
use lineate_state::{
    catalog::{sources::rejects_of, watches::holds_rows_of},
    command::WithdrawnRows,
    meta::{Meta, Withdrawal},
};
use lineate_types::{Hash, Name, TimestampUs, ViewDefinition};

use crate::Result;

/// The writes that a record of offsets describes.
#[derive(Debug)]
pub struct StreamedRows {
    /// The project of the view.
    pub project: Name,
    /// The view that has the source.
    pub view: Name,
    /// The first commit time.
    pub first: TimestampUs,
    /// The last commit time, inclusive.
    pub last: TimestampUs,
    /// The seal that names the record.
    pub seal: Hash,
    /// The other seals with rows from these commits. They can have further rows.
    pub others: Vec<Hash>,
}

/// Returns `None` unless the record is the source of a seal.
///
/// # Errors
/// The record of a seal is damaged.
pub fn streamed_from(meta: &Meta, source: Hash) -> Result<Option<StreamedRows>> {
    let ledger = meta.ledger();
    if ledger.entry(&source).is_none_or(|entry| entry.kind != Kind::Source) {
        return Ok(None);
    }
    let is_seal = |user: &Relation| {
        (user.kind, user.role, user.is_learned) == (Kind::Seal, Role::WasDerivedFrom, false)
    };
    let found = ledger.graph().relations(source, Direction::Down, ledger.size()).find(is_seal);
    let Some(Relation { far: own, .. }) = found else { return Ok(None) };
    let Some(Record::Seal(seal)) = ledger.record(&own)? else { return Ok(None) };
    let views = || meta.catalog().every_view().filter(|view| view.project == seal.project);
    let written = views().find(|view| meta.view_record(view.id) == Some(seal.view));
    let Some(view) = written.and_then(|view| Name::new(view_with_source(view)).ok()) else { return Ok(None) };
    let fed = views().filter(|other| view_with_source(other) == view.as_str());
    let (first, last) = (seal.first_commit, seal.last_commit);
    // These are the seals that a withdrawal of the commits would reach.
    let mut others = meta.records_withdrawn_by(&Withdrawal {
        at: TimestampUs::MAX,
        rows: WithdrawnRows::Pushed { views: Vec::new(), first, last },
        spans: fed.map(|other| (other.history, Vec::new())).collect(),
        record: None,
        kind: None,
    })?;
    others.retain(|other| *other != own);
    Ok(Some(StreamedRows { project: seal.project.clone(), view, first, last, seal: own, others }))
}

/// The name of the view whose source writes to this one.
fn view_with_source(view: &ViewDefinition) -> &str {
    holds_rows_of(view).or_else(|| rejects_of(view)).unwrap_or(view.name.as_str())
}
