//! What callers add to the graph: links between nodes, and approvals.

use lineate_ledger::{
    Record,
    record::{self, Certainty, Role},
};
use lineate_node::{Approved, api};
use lineate_proto::v1::{Approval, ApproveRequest, Link, LinkRequest};
use lineate_state::level::Level;
use lineate_types::{Fingerprint, Hash, NodeRef, Requester, SessionPosition};

use super::{message, note};
use crate::{
    App, Error, Result, blocking,
    messages::{self, parse},
};

/// What a link can say: what leads from a node to one that it came from, or from a run to what it made.
const LINK_ROLES: [Role; 9] = [
    Role::WasDerivedFrom,
    Role::Used,
    Role::WasGeneratedBy,
    Role::Generated,
    Role::WasRevisionOf,
    Role::HadMember,
    Role::HadPlan,
    Role::SpecializationOf,
    Role::About,
];

/// Links two nodes.
///
/// # Errors
/// A node does not exist, or the caller lacks the role in its project.
pub async fn link(app: &App, request: LinkRequest) -> Result<Link> {
    let requester = parse::requester(app.principal(), request.position)?;
    let columns = request
        .columns
        .into_iter()
        .map(|link| record::ColumnLink { column: link.column, source: link.source });
    let role = parse::word("relation", &request.role, &LINK_ROLES, Role::WasDerivedFrom)?;
    let own = |node: &str| app.own_node(&parse::node(node)?);
    let (from, to) = (own(&request.from)?, own(&request.to)?);
    let link = api::LinkRequest {
        from,
        role,
        to,
        columns: columns.collect(),
        certainty: parse::word("certainty", &request.certainty, &Certainty::ALL, Certainty::Claimed)?,
        foreign: parse::foreign_metadata(request.foreign),
    };
    let id = app.node().records().link(requester, link).await?;
    let app = app.clone();
    let linked = move || {
        let recorded = app.node().meta().read().ledger().record(&id)?;
        let Some(Record::Link(link)) = recorded else {
            return Err(Error::Stopped(format!("link {id} is missing after it was recorded")));
        };
        let notes = (note(&app, link.from), note(&app, link.to));
        let meta = app.node().meta().read();
        let node = |id, note| meta.ledger().graph().node(id).map(|node| message(&node, note));
        Ok(Link {
            from: node(link.from, notes.0),
            role: link.role.to_string(),
            to: node(link.to, notes.1),
            record: id.to_string(),
            checkpoint: Some(messages::newest_checkpoint(meta.ledger())),
        })
    };
    blocking(linked).await
}

/// Records that the caller approves a node.
///
/// # Errors
/// It does not exist, or the caller lacks the role in its project.
pub async fn approve(app: &App, request: ApproveRequest) -> Result<Approval> {
    let ApproveRequest { node, note, position } = request;
    let (requester, node) =
        (parse::requester(app.principal(), position)?, app.own_node(&parse::node(&node)?)?);
    record_approval(app, requester, &node, &note).await
}

/// A random idempotency key for [`approve_once`].
#[doc(hidden)]
pub fn new_approval_key() -> String {
    uuid::Uuid::new_v4().to_string()
}

/// Like [`approve`], for a form, which has no session. A repetition with the same key, node and note returns the first approval.
///
/// # Errors
/// Those of [`approve`].
#[doc(hidden)]
pub async fn approve_once(app: &App, node: &str, note: &str, key: &str) -> Result<Approval> {
    let wanted = app.own_node(&parse::node(node)?)?;
    let mut requester = Requester::from(app.principal());
    let has_keyed_sessions = app.node().meta().read().level() >= Level::KEYED_SESSIONS;
    if has_keyed_sessions && !key.is_empty() {
        // The key is not stored, so the fingerprint says nothing about the note.
        let secret = Hash::of(format!("approval {node}\n{key}").as_bytes());
        let fingerprint = Fingerprint::of(secret.as_bytes(), note.as_bytes());
        let (session, epoch) = app.node().writes().keyed_session(app.principal(), fingerprint).await?;
        requester.position = Some(SessionPosition { session, epoch, sequence: 1, fingerprint });
    }
    record_approval(app, requester, &wanted, note).await
}

async fn record_approval(app: &App, requester: Requester, node: &NodeRef, note: &str) -> Result<Approval> {
    let Approved { node, record } = app.node().records().approve(requester, node, note).await?;
    let app = app.clone();
    let approved = move || {
        let note = super::note(&app, node);
        let meta = app.node().meta().read();
        Ok(Approval {
            node: meta.ledger().graph().node(node).map(|node| message(&node, note)),
            record: record.to_string(),
            checkpoint: Some(messages::newest_checkpoint(meta.ledger())),
        })
    };
    blocking(approved).await
}
