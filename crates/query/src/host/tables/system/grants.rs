//! `system.grants`: the changes of access in the ledger, for auditors. The ledger can be large, so it is read one part after the other.

use std::collections::BTreeMap;

use lineate_ledger::{
    Commitment, Record,
    record::{Access, AccessAction, Kind, ScopedRole},
};
use lineate_node::Node;
use lineate_types::{DurationUs, Hash, Name, TimestampUs};

use super::{
    PAGE_ROWS, Page, SystemTable,
    values::{
        ColumnType::{Text, Time},
        Row, row,
    },
};
use crate::{Result, host::session::Session};

/// One row for each role that was granted or revoked, and for each change of a share or of how a project is governed.
pub(super) const GRANTS: SystemTable = SystemTable {
    name: "grants",
    columns: &[
        ("time", Time),
        ("caller", Text),
        ("action", Text),
        ("role", Text),
        ("project", Text),
        ("changed_by", Text),
        ("services", Text),
        ("expires", Time),
        ("keep", Text),
        ("record", Text),
        ("view", Text),
        ("shared_with", Text),
        ("features", Text),
    ],
    read: |session, node| grants(session, node, None),
};

/// A record of access.
struct Change {
    record: Hash,
    /// The real time of the change.
    time: TimestampUs,
    access: Access,
}

fn grants(session: &Session, node: &Node, from: Option<u64>) -> Page {
    // The caller can have lost its role since the query was planned.
    match session.check_auditor().and_then(|()| changes(node, from.unwrap_or_default())) {
        Ok((changes, next)) => Page::part(rows(session, node, &changes), next, grants),
        Err(error) => Page { rows: Err(error), next: None },
    }
}

/// The changes among some entries from a position on, and the position of the next entry. There is none after the last one.
fn changes(node: &Node, from: u64) -> Result<(Vec<Change>, Option<u64>)> {
    let meta = node.meta().read();
    let ledger = meta.ledger();
    let (mut changes, mut rows, mut next) = (Vec::new(), 0, None);
    for entry in ledger.graph().entries_from(from).take(PAGE_ROWS) {
        next = Some(entry.seq + 1);
        if entry.kind == Kind::Access
            && let Record::Access(access) = ledger.record_of(&entry)?
            && access.action != AccessAction::Reader
        {
            rows += access.roles.len();
            let time = access.granted_at.unwrap_or(ledger.clock_corrections().time_of(entry.commit_time));
            changes.push(Change { record: entry.record, time, access });
        }
        if rows >= PAGE_ROWS {
            break;
        }
    }
    Ok((changes, next))
}

/// The rows that an auditor may see. Reads names from disk.
fn rows(session: &Session, node: &Node, changes: &[Change]) -> Vec<Row> {
    let mut names: BTreeMap<Commitment, String> = BTreeMap::new();
    let mut name =
        |agent: Commitment| names.entry(agent).or_insert_with(|| node.texts().shown_text(agent)).clone();
    let mut rows = Vec::new();
    for Change { record, time, access } in changes {
        let shared = access.shared.as_ref();
        let about = shared.map(|shared| &shared.project).or(access.governed.as_ref());
        let audits_consumer = shared.is_some_and(|shared| session.may_audit(Some(&shared.with)));
        let without_role = access.roles.is_empty().then_some(None);
        for scoped in access.roles.iter().map(Some).chain(without_role) {
            let project = scoped.map_or(about, |scoped: &ScopedRole| scoped.project.as_ref());
            // A role for all projects also applies in those of this auditor.
            let is_everywhere = scoped.is_some() && project.is_none();
            if !is_everywhere && !audits_consumer && !session.may_audit(project) {
                continue;
            }
            let services: Vec<&str> =
                scoped.iter().flat_map(|scoped| &scoped.services).map(Name::as_str).collect();
            let (caller, changed_by) = (access.caller.map(&mut name), name(access.principal));
            let features =
                shared.map(|shared| shared.features.iter().map(Name::as_str).collect::<Vec<_>>().join(", "));
            rows.push(row![
                *time,
                caller,
                access.action.as_str(),
                scoped.map(|scoped| scoped.role.as_str()),
                project,
                changed_by,
                (!services.is_empty()).then(|| services.join(", ")),
                access.expires,
                access.keep_us.map(DurationUs),
                *record,
                shared.map(|shared| &shared.view),
                shared.map(|shared| &shared.with),
                features,
            ]);
        }
    }
    rows
}
