//! The key that signs checkpoints.

use lineate_replica::Replica;
use lineate_state::command::{Command, Reply, SigningKeyDraft};
use lineate_types::{Hash, Requester};

use crate::{Error, Result};

/// Records the key that signs checkpoints from now on. Returns the id of the record.
///
/// # Errors
/// Returns an error if another key was chosen since the draft was made.
pub(crate) async fn use_signing_key(
    replica: &Replica,
    requester: &Requester,
    key: SigningKeyDraft,
) -> Result<Hash> {
    let earlier =
        replica.answer_if_repeated(requester, |reply| matches!(reply, Reply::Recorded { .. })).await?;
    let answered = match earlier {
        Some(answered) => answered,
        None => {
            let command = Command::UseSigningKey(key);
            replica.commands.propose(&requester.principal, requester.position, command).await?
        }
    };
    match answered.reply {
        Reply::Recorded { record } => Ok(record),
        other => Err(Error::Internal(format!("unexpected reply {other:?}"))),
    }
}
