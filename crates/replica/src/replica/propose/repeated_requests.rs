//! Finds the answers of retried requests.
//!
//! The state machine ignores a repeated command and returns the original answer. But a retried request may need uploads
//! that no longer exist, or hours of work before it proposes its command. So requests look for an earlier answer first.

use lineate_state::{Refusal, codec, command::Reply, sessions::Verdict};
use lineate_types::Requester;

use crate::{Result, api::Answered, replica::Replica};

impl Replica {
    /// Returns true if a request is the next one of its session after all that was acknowledged, or has no session. Unlike
    /// [`Self::answer_if_repeated`], this does not wait for commands in flight, so an earlier attempt can be among them.
    ///
    /// # Errors
    /// Returns an error if this node is not the leader.
    pub async fn is_unanswered(&self, requester: &Requester) -> Result<bool> {
        let Requester { principal, position } = requester;
        let Some(position) = position else { return Ok(true) };
        let agent = self.commands.agent(principal).await?;
        self.commands.read().await?;
        let verdict = self.state.sessions.read().check(agent, position);
        Ok(matches!(verdict, Ok(Verdict::Next)))
    }

    /// Returns the original answer of a retried request, or `None` if the request is new. `is_answer` checks that a
    /// reply belongs to this type of request.
    ///
    /// # Errors
    /// Returns an error if the request was rejected the first time, if it is not the next one of its session, if its
    /// number was used for another type of request, or if this node is not the leader.
    pub async fn answer_if_repeated(
        &self,
        requester: &Requester,
        is_answer: impl FnOnce(&Reply) -> bool,
    ) -> Result<Option<Answered>> {
        let Requester { principal, position } = requester;
        let Some(position) = position else { return Ok(None) };
        let agent = self.commands.agent(principal).await?;
        self.commands.read_now().await?;
        let verdict = self.state.sessions.read().check(agent, position)?;
        let Verdict::Repeated(reply) = verdict else { return Ok(None) };
        match codec::decode("reply", &reply)? {
            Reply::Refused(refusal) => Err(refusal.into()),
            reply if is_answer(&reply) => Ok(Some(Answered { reply, repeated: true })),
            _ => {
                Err(Refusal::SequenceReused { session: position.session, sequence: position.sequence }.into())
            }
        }
    }
}
