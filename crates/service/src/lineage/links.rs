//! What callers add to the graph: links between nodes, and approvals.

use lineate_ledger::{
    Record,
    record::{self, Certainty, Role},
};
use lineate_node::{Approved, api};
use lineate_proto::v1::{Approval, ApproveForRequest, ApproveRequest, Link, LinkRequest};
use lineate_types::{AccessRole, Fingerprint, Hash, Name, NodeRef, Requester, SessionPosition};

use super::{approvals, message, note};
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
    let (requester, node) = (parse::requester(app.principal(), position)?, approvable(app, &node)?);
    answer(app, app.node().records().approve(requester, &node, &note).await?).await
}

/// Records that the caller approves a model version for an alias.
///
/// # Errors
/// There is no such version, or the caller has neither the role `write` nor `audit` in its project.
pub async fn approve_for(app: &App, request: ApproveForRequest) -> Result<Approval> {
    let ApproveForRequest { node, alias, note, position } = request;
    let (requester, node) = (parse::requester(app.principal(), position)?, approvable(app, &node)?);
    record_for_alias(app, requester, &node, &alias, &note).await
}

/// A random idempotency key for [`approve_once`].
pub fn new_approval_key() -> String {
    uuid::Uuid::new_v4().to_string()
}

/// Like [`approve`], for a form, which has no session. With an `alias`, like [`approve_for`]. A repetition with the same key and
/// fields returns the first approval.
///
/// # Errors
/// Those of [`approve`].
pub async fn approve_once(app: &App, node: &str, alias: &str, note: &str, key: &str) -> Result<Approval> {
    let wanted = approvable(app, node)?;
    let mut requester = Requester::from(app.principal());
    if !key.is_empty() {
        // The key is not stored, so the fingerprint says nothing about the note.
        let secret = Hash::of(format!("approval {node} {alias}\n{key}").as_bytes());
        let fingerprint = Fingerprint::of(secret.as_bytes(), note.as_bytes());
        let (session, epoch) = app.node().writes().keyed_session(app.principal(), fingerprint).await?;
        requester.position = Some(SessionPosition { session, epoch, sequence: 1, fingerprint });
    }
    match alias {
        "" => answer(app, app.node().records().approve(requester, &wanted, note).await?).await,
        _ => record_for_alias(app, requester, &wanted, alias, note).await,
    }
}

/// The node that a text means, if the caller may write or audit in its project.
fn approvable(app: &App, text: &str) -> Result<NodeRef> {
    let wanted = parse::node(text)?;
    // Several projects can have a file. Those in which the caller writes come first.
    let refusal = match app.with_role(AccessRole::Write).own_node(&wanted) {
        Ok(own) => return Ok(own),
        Err(refusal) => refusal,
    };
    let Ok(readable) = app.with_role(AccessRole::Read).own_node(&wanted) else { return Err(refusal) };
    let project = app.node().meta().read().resolve(&readable)?.project;
    let Some(project) = project else { return Err(refusal) };
    app.require_write_or_audit(&project)?;
    // The default project can change until the name is resolved again.
    Ok(match readable {
        NodeRef::Named { kind, name, .. } => NodeRef::Named { kind, project: Some(project), name },
        NodeRef::Alias { model, alias, .. } => NodeRef::Alias { project: Some(project), model, alias },
        other => other,
    })
}

async fn record_for_alias(
    app: &App,
    requester: Requester,
    wanted: &NodeRef,
    alias: &str,
    note: &str,
) -> Result<Approval> {
    let alias = Name::new(alias).map_err(|cause| Error::Invalid(format!("alias {cause}")))?;
    // The newest version, or that of an alias, can become one that the approver has not seen.
    let can_move = match wanted {
        NodeRef::Named { name, .. } => name.version.is_none(),
        other => matches!(other, NodeRef::Alias { .. }),
    };
    let node = app.node().meta().read().resolve(wanted)?;
    let is_version = node.kind == Some(record::Kind::Model) && !can_move;
    let Some((project, model)) = node.project.zip(node.name).filter(|_| is_version) else {
        let why = "only a model version can be approved for an alias; name it with its number, such as model:risk@v2";
        return Err(Error::Invalid(why.to_owned()));
    };
    let reader = app.clone();
    let groups = blocking(move || approvals::approving_groups(&reader, &project, &model)).await?;
    answer(app, app.node().records().approve_for(requester, node.id, alias, note, groups).await?).await
}

async fn answer(app: &App, Approved { node, record }: Approved) -> Result<Approval> {
    let app = app.clone();
    let approved = move || {
        let note = super::note(&app, node);
        let (recorded, warning) = approvals::with_warning(&app, &record)?;
        let meta = app.node().meta().read();
        Ok(Approval {
            recorded: Some(recorded),
            warning: warning.unwrap_or_default(),
            node: meta.ledger().graph().node(node).map(|node| message(&node, note)),
            record: record.to_string(),
            checkpoint: Some(messages::newest_checkpoint(meta.ledger())),
        })
    };
    blocking(approved).await
}
