//! Approvals of nodes of the lineage graph.

use std::collections::BTreeSet;

use lineate_replica::Replica;
use lineate_state::command::{ApproveFor, Command, Reply};
use lineate_types::{Hash, Name, NodeRef, Requester};

use crate::{Error, Result};

/// A recorded approval.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Approved {
    /// The record that is approved.
    pub node: Hash,
    /// The record of the approval.
    pub record: Hash,
}

/// Records that a principal approves a node, with a note. `for_alias` is the alias that a model version is approved for, with the agents of
/// the principal's groups.
///
/// # Errors
/// Returns an error if the node does not exist or is an agent, or if there is an alias and the node is no model version.
pub(crate) async fn approve(
    replica: &Replica,
    requester: &Requester,
    wanted: &NodeRef,
    note: &str,
    for_alias: Option<(Name, BTreeSet<Hash>)>,
) -> Result<Approved> {
    let node = replica.meta().resolve(wanted)?.id;
    let answered = match replica
        .answer_if_repeated(requester, |reply| matches!(reply, Reply::Recorded { .. }))
        .await?
    {
        Some(answered) => answered,
        None => {
            let texts = replica.commands.store_texts(&requester.principal, &[note.as_bytes()]).await?;
            let [note] = *texts.commitments() else {
                return Err(Error::Internal("a text has no commitment".into()));
            };
            let approve = match for_alias {
                Some((alias, groups)) => Command::ApproveFor(ApproveFor { model: node, alias, note, groups }),
                None => Command::Approve { about: node, note },
            };
            replica.commands.propose_with_texts(texts, requester.position, approve).await?
        }
    };
    match answered.reply {
        Reply::Recorded { record } => Ok(Approved { node, record }),
        other => Err(Error::Internal(format!("unexpected reply {other:?}"))),
    }
}
