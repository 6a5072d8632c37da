//! `system.erasures`: the requests to erase rows before a deadline. It shows neither keys nor their tags.

use lineate_ledger::Commitment;
use lineate_node::Node;
use lineate_state::rows::ErasureRequest;
use lineate_types::TimestampUs;

use super::{
    PAGE_ROWS, Page, SystemTable,
    values::{
        ColumnType::{Number, Text, Time},
        row,
    },
};
use crate::host::session::Session;

/// One row for each request and entity.
pub(super) const ERASURES: SystemTable = SystemTable {
    name: "erasures",
    columns: &[
        ("project", Text),
        ("entity", Text),
        ("keys", Number),
        ("state", Text),
        ("requested", Time),
        ("deadline", Time),
        ("done", Time),
        ("reason", Text),
        ("requested_by", Text),
        ("record", Text),
    ],
    read: |session, node| requests(session, node, None),
};

/// Reads texts from disk.
fn requests(session: &Session, node: &Node, first: Option<u64>) -> Page {
    let now = node.time().now();
    let erasures = node.rows().read().erasures().clone();
    let mut rows = Vec::new();
    let mut next = None;
    for (number, request) in erasures.requests().starting_at(first.unwrap_or_default()).take(PAGE_ROWS) {
        next = Some(number + 1);
        if session.may_read(Some(&request.project)) {
            rows.push(row![
                &request.project,
                &request.entity,
                request.keys,
                state(request, now),
                request.requested,
                request.deadline,
                request.done,
                node.texts().shown_text(Commitment(request.order)),
                node.texts().shown_text(Commitment(request.agent)),
                request.record,
            ]);
        }
    }
    Page::part(rows, next, requests)
}

fn state(request: &ErasureRequest, now: TimestampUs) -> &'static str {
    if request.done.is_some() {
        "done"
    } else if request.is_overdue(now) {
        "overdue"
    } else if request.erasure.is_some() {
        "running"
    } else {
        "waiting"
    }
}
