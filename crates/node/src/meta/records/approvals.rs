//! Approvals of nodes of the lineage graph.

use lineate_replica::Replica;
use lineate_state::command::{Command, Reply};
use lineate_types::{Hash, NodeRef, Requester};

use crate::{Error, Result};

/// A recorded approval.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Approved {
    /// The record that is approved.
    pub node: Hash,
    /// The record of the approval.
    pub record: Hash,
}

/// Records that a principal approves a node, with a note.
///
/// # Errors
/// Returns an error if the node does not exist or is an agent.
pub(crate) async fn approve(
    replica: &Replica,
    requester: &Requester,
    wanted: &NodeRef,
    note: &str,
) -> Result<Approved> {
    let node = replica.meta().resolve(wanted)?.id;
    let answered =
        match replica.answer_if_repeated(requester, |reply| matches!(reply, Reply::Recorded { .. })).await? {
            Some(answered) => answered,
            None => {
                let texts = replica.commands.store_texts(&requester.principal, &[note.as_bytes()]).await?;
                let [note] = *texts.commitments() else {
                    return Err(Error::Internal("a text has no commitment".into()));
                };
                let approve = Command::Approve { about: node, note };
                replica.commands.propose_with_texts(texts, requester.position, approve).await?
            }
        };
    match answered.reply {
        Reply::Recorded { record } => Ok(Approved { node, record }),
        other => Err(Error::Internal(format!("unexpected reply {other:?}"))),
    }
}
